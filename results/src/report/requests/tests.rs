//! Selections from the logs of a small shop with typical bugs. Times are in milliseconds.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use super::*;
use crate::history::request::{LoggedRequest, ObservedRequest, RequestKind, hash_value};
use crate::report::html;
use crate::run::RunInfo;
use crate::{
    Answer, EventBody, HistoryEvent, NodeEvent, NodeState, Operation, Outcome, Process, RunVerdict,
    Verdict,
};

const MS: u64 = 1_000_000;

/// A sender, a server and a connection.
type Connection = (&'static str, &'static str, u32);
const CLIENT: Connection = ("clients", "api.n1", 1);
const DB: [Connection; 3] = [
    ("api.n1", "db.n1", 2),
    ("api.n1", "db.n1", 3),
    ("api.n1", "db.n1", 4),
];
const CACHE: Connection = ("api.n1", "cache.n1", 5);
const WORKER: Connection = ("worker.n1", "db.n1", 6);
const PROVIDER: Connection = ("worker.n1", "provider.n1", 7);

#[derive(Default)]
struct Shop {
    events: Vec<(u64, Process, EventBody)>,
    log: RequestLog,
    sentence: &'static str,
}

impl Shop {
    fn call(&mut self, (start, end): (u64, u64), name: &str, value: Json, result: Json) {
        let operation = Operation::Custom {
            name: name.into(),
            value,
        };
        let completion =
            EventBody::Complete(operation.clone(), Outcome::Ok(Answer::Custom(result)));
        let process = Process::Client(start);
        self.events.extend([
            (start, process, EventBody::Invoke(operation)),
            (end, process, completion),
        ]);
    }

    fn kill(&mut self, time: u64, node: &str) {
        let event = NodeEvent {
            node: node.into(),
            state: NodeState::Killed,
            pid: None,
            detail: String::new(),
            had: None,
        };
        self.events
            .push((time, Process::Nemesis, EventBody::Node(event)));
    }

    fn send(
        &mut self,
        time: u64,
        (from, to, connection): Connection,
        name: &str,
        values: &str,
    ) -> &mut LoggedRequest {
        let kind = match name {
            "BEGIN" | "UPDATE stock" => RequestKind::Uncommitted,
            _ if name.starts_with("SELECT") || name.starts_with("GET") => RequestKind::Read,
            _ => RequestKind::Write,
        };
        let at = self
            .log
            .requests
            .partition_point(|request| request.sent <= time * MS);
        let request = LoggedRequest {
            sent: time * MS,
            answered: Some(time * MS + 1),
            from: from.into(),
            to: to.into(),
            connection,
            name: name.into(),
            kind,
            is_error: false,
            values: values.split_whitespace().map(str::to_owned).collect(),
            fault: None,
            released: None,
        };
        self.log.requests.insert(at, request);
        &mut self.log.requests[at]
    }

    fn order(&mut self, start: u64, connection: Connection, key: &str, id: u64) {
        self.call((start, start + 50), "order", json!(key), json!(id));
        self.send(start + 1, CLIENT, "POST /orders", key);
        self.send(start + 10, connection, "BEGIN", "");
        self.send(start + 20, connection, "SELECT stock", key);
        self.send(start + 30, connection, "UPDATE stock", &id.to_string());
        self.send(start + 31, connection, "COMMIT", "");
    }

    fn list_charges(&mut self) {
        let ids: Vec<u64> = (0..100).collect();
        self.call((9000, 9001), "charges", Json::Null, json!(ids));
    }

    fn history(&self) -> History {
        let mut events = self.events.clone();
        events.sort_by_key(|event| event.0);
        let events = (0..)
            .zip(events)
            .map(|(index, (time, process, body))| HistoryEvent {
                index,
                time: time * MS,
                process,
                node: None,
                body,
            });
        History::from_events(events).unwrap()
    }

    /// An anomaly that cites the calls with these start times.
    fn anomaly(&self, starts: &[u64]) -> Anomaly {
        let history = self.history();
        let calls = history
            .calls()
            .iter()
            .filter(|call| starts.contains(&call.process));
        Anomaly {
            name: "rule-violated".into(),
            sentence: self.sentence.into(),
            key: Some("k1".into()),
            calls: calls.map(|call| call.event()).collect(),
            span: (starts.first().unwrap_or(&1000) * MS, 9001 * MS),
            ..Anomaly::default()
        }
    }

    fn lines(&self, starts: &[u64]) -> Vec<String> {
        let drawn = draw_lines(&self.log, &self.history(), &self.anomaly(starts));
        drawn.unwrap_or_default().1
    }

    #[track_caller]
    fn assert_shows(&self, starts: &[u64], in_order: &[&str], absent: &str) {
        let text = self.lines(starts).join("\n");
        let mut rest = text.as_str();
        for &part in in_order {
            assert!(rest.contains(part), "{part} is missing or early:\n{text}");
            rest = rest.split_once(part).unwrap().1;
        }
        assert!(!text.contains(absent), "{text}");
    }
}

#[test]
fn overlapping_transactions_stand_side_by_side() {
    let mut shop = Shop::default();
    shop.order(0, DB[0], "k1", 41);
    shop.order(2, DB[1], "k1", 42);
    shop.order(4, DB[2], "k2", 43);
    let expected = [
        "api → db  conn 2  BEGIN, SELECT stock (k1)      api → db  conn 3  BEGIN, SELECT stock (k1)",
        "api → db  conn 2  UPDATE stock (41), COMMIT     api → db  conn 3  UPDATE stock (42), COMMIT",
    ];
    assert_eq!(shop.lines(&[0, 2]), expected);
    // The overlap is also found behind many calls that play no part.
    let later = [100, 200, 300, 400, 500];
    for start in later {
        shop.order(start, DB[0], "k1", start);
    }
    shop.assert_shows(&later, &["(41)", "(42)", "(500)"], "(300)");
}

#[test]
fn a_stale_read_shows_the_held_fill_of_an_uncited_call() {
    let mut shop = Shop::default();
    shop.call((0, 40), "price", json!("k1"), json!(70));
    shop.send(0, CLIENT, "POST /login", "");
    shop.send(1, DB[0], "SELECT products", "k1");
    let fill = shop.send(2, CACHE, "SET product:*", "k1 70");
    fill.fault = Some("held".into());
    fill.released = Some(30 * MS);
    shop.call((10, 20), "reprice", json!(["k1", 80]), Json::Null);
    shop.send(11, DB[1], "UPDATE products", "k1 80");
    shop.send(12, CACHE, "DEL product:*", "k1");
    shop.send(45, CACHE, "SET product:*", "k2 70");
    shop.call((50, 60), "price", json!("k1"), json!(70));
    shop.send(51, CACHE, "GET product:*", "k1");
    let expected = ["SELECT", "UPDATE", "DEL", "SET", "✗ held", "GET"];
    shop.assert_shows(&[10, 50], &expected, "k2");
}

#[test]
fn an_id_is_followed_to_the_worker_but_a_listing_is_not() {
    let mut shop = Shop::default();
    shop.order(0, DB[0], "k1", 41);
    shop.send(90, PROVIDER, "POST /charges", "39");
    shop.send(100, WORKER, "SELECT outbox", "");
    shop.send(101, PROVIDER, "POST /charges", "41").fault = Some("reply lost".into());
    shop.send(102, PROVIDER, "POST /charges", "41");
    shop.list_charges();
    let expected = [
        "COMMIT",
        "SELECT outbox",
        "(41)  ✗ reply lost",
        "POST /charges (41)",
    ];
    shop.assert_shows(&[0, 9000], &expected, "39");
}

#[test]
fn lost_work_shows_the_last_requests_before_the_next_crash() {
    let mut shop = Shop::default();
    shop.order(0, DB[0], "k1", 41);
    shop.send(100, WORKER, "UPDATE outbox", "");
    shop.kill(101, "worker.n1");
    shop.kill(200, "cache.n1");
    shop.list_charges();
    let expected = ["COMMIT", "UPDATE outbox", "worker.n1 was killed"];
    shop.assert_shows(&[0, 9000], &expected, "cache");
}

#[test]
fn an_id_that_is_also_part_of_a_timestamp_is_not_followed() {
    let mut shop = Shop::default();
    for (time, id) in [(10, 41), (3000, 70), (3100, 71)] {
        shop.call((time, time + 5), "enqueue", json!(id), Json::Null);
        shop.send(time + 1, CLIENT, "RPUSH jobs", &format!("{id} 41"));
    }
    shop.send(0, WORKER, "GET idle", "");
    let multi = "MULTI [HSET rq:worker:*, EXPIRE rq:worker:*, HSET rq:job:*, ZADD rq:wip:default]";
    for (time, name) in (20..).zip(["BLPOP jobs", "GET job", "GET state", multi]) {
        shop.send(time, WORKER, name, "");
    }
    shop.kill(30, "worker.n1");
    shop.send(3200, WORKER, "SET heartbeat", "41").fault = Some("then worker.n1 crashed".into());
    shop.kill(3201, "worker.n1");
    shop.assert_shows(&[10], &["RPUSH", "BLPOP", multi, "was killed"], "heartbeat");
}

#[test]
fn an_interrupted_call_shows_the_fault_of_its_own_node() {
    let mut shop = Shop::default();
    shop.order(0, DB[0], "k1", 41);
    // The call never completes.
    shop.events.pop();
    shop.send(35, WORKER, "SELECT jobs", "");
    shop.send(36, CACHE, "GET other", "").fault = Some("reply lost".into());
    shop.kill(41, "worker.n1");
    shop.assert_shows(&[0], &["COMMIT", "reply lost"], "worker");
    shop.kill(40, "api.n1");
    shop.assert_shows(&[0], &["COMMIT", "api.n1 was killed"], "worker");
}

#[test]
fn a_struck_commit_is_found_behind_many_steps() {
    let mut shop = Shop::default();
    shop.order(0, DB[0], "k1", 41);
    for time in 100..120 {
        shop.send(time, WORKER, &format!("INSERT t{time}"), "41");
    }
    shop.send(200, WORKER, "UPDATE stock", "41");
    shop.send(201, WORKER, "COMMIT", "").fault = Some("reply lost".into());
    shop.send(210, WORKER, "INSERT again", "41");
    shop.assert_shows(&[0], &["COMMIT  ✗ reply lost", "INSERT again"], "t100");
}

#[test]
fn a_final_read_is_replaced_by_the_origin_of_its_object() {
    let mut shop = Shop::default();
    shop.order(0, DB[0], "k1", 41);
    shop.send(100, WORKER, "UPDATE outbox", "");
    shop.kill(101, "worker.n1");
    shop.call((8000, 8010), "unpaid", Json::Null, json!(1));
    shop.send(8001, DB[0], "SELECT unpaid", "");
    assert!(shop.lines(&[8000]).is_empty());
    shop.sentence = "order 41 has 0 charges";
    shop.assert_shows(
        &[8000],
        &["COMMIT", "UPDATE outbox", "was killed"],
        "unpaid",
    );
}

#[test]
fn a_silent_link_is_shown_only_if_its_sender_fails() {
    for is_error in [true, false] {
        let mut shop = Shop::default();
        for time in 0..10 {
            shop.send(time, DB[0], "SELECT sessions", "");
            shop.send(time + 2000, CLIENT, "POST /orders", "").is_error = is_error;
        }
        let text = shop.lines(&[]).concat();
        assert_eq!(
            text.contains("api.n1 has sent no request to db.n1"),
            is_error,
            "{text}"
        );
    }
}

#[test]
fn a_stall_shows_the_requests_that_repeat_and_those_that_stopped() {
    for node in ["worker.n1", "db.n1"] {
        let mut shop = Shop::default();
        for turn in 0..50 {
            shop.send(turn * 10, WORKER, "SET lock", "");
            shop.send(turn * 10 + 1, WORKER, "SELECT outbox", "");
            shop.send(turn * 10 + 2000, WORKER, "SET lock", "");
        }
        shop.kill(500, node);
        let expected = [
            "SET lock",
            "was killed",
            "50 × SET lock",
            "has sent no SELECT outbox",
        ];
        shop.assert_shows(&[], &expected, "no SET");
        shop.send(3000, WORKER, "SELECT outbox", "");
        shop.assert_shows(&[], &["50 × SET lock"], "has sent no");
    }
}

#[test]
fn requests_are_shown_only_if_they_add_to_the_operations_and_within_bounds() {
    let mut shop = Shop::default();
    shop.call((0, 900), "price", json!("k1"), json!(70));
    shop.send(1, CLIENT, "GET /products/*", "k1");
    assert!(shop.lines(&[0]).is_empty());
    for time in 10..15 {
        shop.send(time, CACHE, "GET product:*", "k1");
    }
    assert_eq!(
        shop.lines(&[0]),
        ["api → cache  conn 5  5 × GET product:* (k1)"]
    );
    for time in 20..800 {
        shop.send(time, DB[0], &format!("SELECT t{time}"), "k1");
    }
    assert_eq!(shop.lines(&[0]).len(), 10);
}

#[test]
fn names_are_escaped_and_truncation_is_reported() {
    let mut shop = Shop::default();
    shop.order(0, DB[0], "k1", 41);
    shop.send(40, CACHE, "DEL <evil>\u{1b}", "k1");
    shop.log.dropped = 7;
    shop.assert_shows(&[0], &["DEL <evil>"], "\u{1b}");
    let verdict = RunVerdict {
        verdicts: vec![Verdict::invalid("some", vec![shop.anomaly(&[0])], 1)],
        ..RunVerdict::default()
    };
    let report = RunReport {
        info: &RunInfo::default(),
        verdict: &verdict,
        history: &shop.history(),
        messages: None,
        logs: &[],
        plan_yaml: "",
        colours: &BTreeMap::new(),
        cutting: &[],
        futures: &[],
    };
    let page = html::render_with_requests(&report, &shop.log).unwrap();
    for part in ["evil", "heuristic", "lacks 7 older requests"] {
        assert!(page.contains(part), "{part}");
    }
    assert!(!page.contains("<evil>"));
}

#[test]
fn only_values_of_the_history_are_stored() {
    let mut shop = Shop::default();
    shop.call(
        (0, 9),
        "order",
        json!({ "sku": "k1", "pin": "secret" }),
        json!([41]),
    );
    let words = ["sku", "k1", "token", "secret", "41", "k1"];
    let request = ObservedRequest {
        sent: 1,
        answered: None,
        from: "api.n1".into(),
        to: "db.n1".into(),
        connection: 1,
        name: "GET secret".into(),
        kind: RequestKind::Read,
        is_error: false,
        value_hashes: words.map(|word| hash_value(word.as_bytes())).into(),
        fault: Some("GET secret was held".into()),
        released: None,
    };
    let log = RequestLog::new(vec![request], 3, &shop.history(), |text| {
        text.replace("secret", "***")
    });
    assert_eq!(log.requests[0].values, ["k1", "41"]);
    let mut bytes = Vec::new();
    log.write(&mut bytes).unwrap();
    let text = String::from_utf8(bytes).unwrap();
    assert!(!text.contains("secret"), "{text}");
    assert_eq!(RequestLog::parse(&text).unwrap(), log);
    assert!(RequestLog::parse(&text.replace("\"version\":1", "\"version\":2")).is_err());
    assert!(RequestLog::parse(&text[..text.len() - 5]).is_err());
}
