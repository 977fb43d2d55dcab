//! Tests of the switchboard, with scripted links.

use std::sync::Mutex;
use std::time::Duration;

use super::super::envelope::WireLogFilter;
use super::*;
use crate::custom::maelstrom::service;
use crate::node::table_rows;

/// Links that apply a given list of delivery outcomes, and record what happens to lines.
#[derive(Default)]
struct Scripted {
    fates: Mutex<Vec<Fate>>,
    lost: Mutex<Vec<&'static str>>,
    left: Mutex<Vec<u64>>,
}

struct ScriptedWay(Arc<Scripted>);

impl Way for ScriptedWay {
    fn enter(&self, _: &[u8]) -> Fate {
        let mut fates = self.0.fates.lock().unwrap();
        match fates.is_empty() {
            true => at_once(),
            false => fates.remove(0),
        }
    }

    fn leave(&self, fate: &Fate, _: usize) -> bool {
        self.0.left.lock().unwrap().push(fate.turn);
        true
    }

    fn lose(&self, _: &Fate, reason: &'static str) {
        self.0.lost.lock().unwrap().push(reason);
    }
}

struct Ways(Arc<Scripted>);

impl Network for Ways {
    fn way(&self, _: &NodeId, _: &NodeId) -> Option<Arc<dyn Way>> {
        Some(Arc::new(ScriptedWay(Arc::clone(&self.0))))
    }
}

fn at_once() -> Fate {
    delayed_by(0, 0)
}

fn delayed_by(turn: u64, millis: u64) -> Fate {
    Fate {
        turn,
        arrives: Some(Duration::from_millis(millis)),
        ..Fate::default()
    }
}

struct Fixture {
    board: Switchboard,
    script: Arc<Scripted>,
    dir: tempfile::TempDir,
}

impl Fixture {
    /// Two running nodes, and the services.
    fn new(is_fifo: bool, fates: Vec<Fate>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let script = Arc::new(Scripted {
            fates: Mutex::new(fates),
            ..Scripted::default()
        });
        let nodes = ["n1", "n2"].map(|id| {
            let log = ProtocolErrorLog::new(&dir.path().join(id), Instant::now());
            (NodeId::from(id), log)
        });
        let services =
            service::NAMES.map(|name| (name.into(), service::create_service(name, 1).unwrap()));
        let ways = Ways(Arc::clone(&script));
        let all = WireLogFilter {
            sent: true,
            received: true,
        };
        let log = WireLog::new(&dir.path().join("network.log"), all, Instant::now());
        let mut board = Switchboard::new(nodes.into(), services.into(), &ways, is_fifo, log);
        for id in ["n1", "n2"] {
            let index = board.find_endpoint(id).unwrap();
            board.node_input_mut(index).unwrap().incarnation = 1;
        }
        Self { board, script, dir }
    }

    fn print_line(&mut self, node: &str, number: u64, line: &str) {
        let index = self.board.find_endpoint(node).unwrap();
        self.board.route_output_line(index, number, line.as_bytes());
    }

    /// The input that a node has not read yet.
    fn take_input(&mut self, node: &str) -> String {
        let index = self.board.find_endpoint(node).unwrap();
        let bytes = std::mem::take(&mut self.board.node_input_mut(index).unwrap().bytes);
        String::from_utf8(bytes).unwrap()
    }

    fn violations(&self, node: &str) -> String {
        std::fs::read_to_string(self.dir.path().join(node)).unwrap()
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "the test sleeps until the next message is due"
    )]
    fn deliver_all(&mut self) {
        while let Some(due) = self.board.next_due_time() {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            self.board.deliver_due_messages();
        }
    }
}

fn to_n2(n: u64) -> String {
    format!(r#"{{"src":"n1","dest":"n2","body":{{"n":{n}}}}}"#)
}

/// The numbers of the messages in these lines.
fn numbers(lines: &str) -> Vec<u64> {
    let number = |line: &str| {
        let rest = line.split_once("\"n\":").unwrap().1;
        rest.trim_end_matches('}').parse().unwrap()
    };
    lines.lines().map(number).collect()
}

#[test]
fn a_request_reaches_its_node_and_the_answer_its_client() {
    let mut fixture = Fixture::new(false, Vec::new());
    let n1 = fixture.board.find_endpoint("n1").unwrap();
    let (client, mut answers) = fixture.board.add_client(false);
    fixture
        .board
        .send_request(client, n1, "n1", r#"{"type":"read","msg_id":1}"#);
    assert_eq!(
        fixture.take_input("n1"),
        "{\"id\":0,\"src\":\"c0\",\"dest\":\"n1\",\"body\":{\"type\":\"read\",\"msg_id\":1}}\n"
    );
    let big = r#"{"in_reply_to":1,"value":18446744073709551616}"#;
    fixture.print_line(
        "n1",
        1,
        &format!(r#"{{"src":"n1","dest":"c0","body":{big}}}"#),
    );
    assert_eq!(&*answers.try_recv().unwrap(), big);
    assert_eq!(fixture.violations("n1"), "");
}

#[test]
fn messages_to_unknown_destinations_are_logged_and_later_ones_delivered() {
    let mut fixture = Fixture::new(false, Vec::new());
    let (client, _answers) = fixture.board.add_client(false);
    fixture.board.remove_client(client);
    for (number, dest) in [(1, "c0"), (2, "c1"), (3, "n7"), (4, "clients")] {
        fixture.print_line(
            "n1",
            number,
            &format!(r#"{{"src":"n1","dest":"{dest}","body":{{}}}}"#),
        );
    }
    fixture.print_line("n1", 5, &to_n2(5));
    assert_eq!(numbers(&fixture.take_input("n2")), [5]);
    let log = fixture.violations("n1");
    let lines: Vec<&str> = log.lines().collect();
    assert_eq!(lines.len(), 4, "{log}");
    for (line, text) in lines.iter().zip([
        "c0, which has disconnected",
        "\"c1\"",
        "\"n7\"",
        "\"clients\"",
    ]) {
        assert!(line.contains(text), "{line}");
    }
    assert_eq!(
        *fixture.script.lost.lock().unwrap(),
        ["the client has disconnected"]
    );
}

#[test]
fn a_node_may_forward_a_request_with_the_clients_src() {
    let mut fixture = Fixture::new(false, Vec::new());
    let (_, mut answers) = fixture.board.add_client(false);
    fixture.print_line("n1", 1, r#"{"src":"c0","dest":"n2","body":{"n":1}}"#);
    assert!(fixture.take_input("n2").contains("\"src\":\"c0\""));
    fixture.print_line("n2", 1, r#"{"src":"n2","dest":"c0","body":{"n":2}}"#);
    assert!(answers.try_recv().is_ok());
    assert_eq!(fixture.violations("n1"), "");
}

#[test]
fn messages_overtake_each_other_by_their_latencies() {
    let mut fixture = Fixture::new(
        false,
        vec![delayed_by(1, 30), delayed_by(2, 10), delayed_by(3, 20)],
    );
    (1..=4).for_each(|n| fixture.print_line("n1", n, &to_n2(n)));
    fixture.deliver_all();
    assert_eq!(numbers(&fixture.take_input("n2")), [4, 2, 3, 1]);
}

#[test]
fn fifo_links_keep_the_order_except_for_held_messages() {
    let held = Fate {
        is_held: true,
        ..delayed_by(2, 40)
    };
    let mut fixture = Fixture::new(true, vec![delayed_by(1, 20), held, delayed_by(3, 10)]);
    (1..=4).for_each(|n| fixture.print_line("n1", n, &to_n2(n)));
    fixture.deliver_all();
    assert_eq!(numbers(&fixture.take_input("n2")), [1, 3, 4, 2]);
}

#[test]
fn a_lost_message_never_comes_and_a_doubled_one_twice() {
    let doubled = Fate {
        again: Some(Duration::from_millis(5)),
        ..at_once()
    };
    let mut fixture = Fixture::new(false, vec![Fate::default(), doubled]);
    (1..=2).for_each(|n| fixture.print_line("n1", n, &to_n2(n)));
    fixture.deliver_all();
    assert_eq!(numbers(&fixture.take_input("n2")), [2, 2]);
}

#[test]
fn messages_to_a_dead_or_stalled_process_are_lost() {
    let mut fixture = Fixture::new(false, Vec::new());
    let n2 = fixture.board.find_endpoint("n2").unwrap();
    fixture.board.node_input_mut(n2).unwrap().incarnation = 0;
    fixture.print_line("n1", 1, &to_n2(1));
    fixture.board.node_input_mut(n2).unwrap().incarnation = 2;
    fixture.board.node_input_mut(n2).unwrap().bytes = vec![0; INPUT_BYTES_MAX];
    fixture.print_line("n1", 2, &to_n2(2));
    let lost = fixture.script.lost.lock().unwrap();
    assert_eq!(lost.len(), 2, "{lost:?}");
    assert!(
        lost[0].contains("is not running") && lost[1].contains("does not read"),
        "{lost:?}"
    );
}

#[test]
fn services_reply_to_the_sender() {
    let mut fixture = Fixture::new(false, Vec::new());
    let table = r#"
        lin-kv | {"type":"write","key":"x","value":5,"msg_id":1} | "type":"write_ok","in_reply_to":1
        lin-kv | {"type":"read","key":"x","msg_id":2} | "in_reply_to":2,"value":5
        lin-tso | {"type":"ts","msg_id":3} | "in_reply_to":3,"ts":0
        lin-tso | {"type":"ts","msg_id":4} | "in_reply_to":4,"ts":1
        seq-kv | {"type":"read","key":"x","msg_id":5} | "in_reply_to":5,"code":20"#;
    for (number, [service, body, expected]) in (1..).zip(table_rows(table)) {
        let line = format!(r#"{{"src":"n1","dest":"{service}","body":{body}}}"#);
        fixture.print_line("n1", number, &line);
        let input = fixture.take_input("n1");
        assert!(input.contains(expected), "{expected}: {input}");
    }
}

#[test]
fn messages_are_written_down_in_full_when_sent_and_when_received() {
    let lost = Fate {
        arrives: None,
        ..at_once()
    };
    let mut fixture = Fixture::new(false, vec![at_once(), lost]);
    for text in ["hello", "dropped"] {
        let line = format!(r#"{{"src":"n1","dest":"n2","body":{{"type":"{text}"}}}}"#);
        fixture.print_line("n1", 1, &line);
    }
    let log = std::fs::read_to_string(fixture.dir.path().join("network.log")).unwrap();
    let without_time = |line: &str| line.split_once(' ').unwrap().1.to_owned();
    let lines: Vec<String> = log.lines().map(without_time).collect();
    let line = |direction: &str, id: u64, text: &str| {
        format!(r#"{direction} {{"id":{id},"src":"n1","dest":"n2","body":{{"type":"{text}"}}}}"#)
    };
    assert_eq!(
        lines,
        [
            line("send", 0, "hello"),
            line("recv", 0, "hello"),
            line("send", 1, "dropped")
        ]
    );
}
