//! History files round-trip, and malformed files are rejected.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use serde_json::{Value as Json, json};
use tribunal_results::history::event::{EventBody, HistoryEvent, Process};
use tribunal_results::history::fault::{
    FaultEvent, FaultPhase, LeaderEvent, MachineStall, NodeEvent, NodeState,
};
use tribunal_results::history::journal::{Journal, JournalHeader, JournalWriter, ReadError, read};
use tribunal_results::{
    Answer, History, LockGrant, MicroOp, NodeId, Operation, OperationKind, Outcome,
    ReadObservation, Reason, Scalar, TableRow, TableStep,
};

const CLIENTS: u64 = 3;

/// Texts that break careless writers: quotes, line ends, controls, markup, any Unicode.
fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        "[a-z]{0,4}",
        any::<String>(),
        Just("\u{0}\r\n\t\u{7f}\u{2028}\"\\'".to_owned()),
        Just("</script><script>alert(1)</script>".to_owned()),
        Just("🦀\u{202e}é".to_owned()),
    ]
}

fn scalar() -> impl Strategy<Value = Scalar> {
    prop_oneof![
        any::<i64>().prop_map(Scalar::Int),
        prop_oneof![Just(i64::MIN), Just(i64::MAX), Just(0), Just(1 << 53)].prop_map(Scalar::Int),
        text().prop_map(Scalar::from),
    ]
}

fn any_json() -> impl Strategy<Value = Json> {
    let leaf = prop_oneof![
        Just(Json::Null),
        any::<bool>().prop_map(Json::from),
        any::<i64>().prop_map(Json::from),
        any::<u64>().prop_map(Json::from),
        any::<f64>().prop_map(Json::from),
        text().prop_map(Json::from),
    ];
    leaf.prop_recursive(3, 12, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Json::from),
            vec((text(), inner), 0..4)
                .prop_map(|fields| Json::Object(fields.into_iter().collect())),
        ]
    })
}

/// Generates a transaction step as it is invoked.
fn step() -> impl Strategy<Value = MicroOp> {
    (scalar(), scalar(), 0..3_u8).prop_map(|(key, value, kind)| match kind {
        0 => MicroOp::Append { key, value },
        1 => MicroOp::Write { key, value },
        _ => MicroOp::Read {
            key,
            seen: ReadObservation::Nothing,
        },
    })
}

fn seen() -> impl Strategy<Value = ReadObservation> {
    prop_oneof![
        Just(ReadObservation::Nothing),
        scalar().prop_map(ReadObservation::Value),
        vec(scalar(), 0..4).prop_map(ReadObservation::List),
    ]
}

/// The completed form of a step, given the result of a read.
fn answered(step: &MicroOp, seen: &ReadObservation) -> MicroOp {
    match step {
        MicroOp::Read { key, .. } => MicroOp::Read {
            key: key.clone(),
            seen: seen.clone(),
        },
        other => other.clone(),
    }
}

fn operation() -> impl Strategy<Value = Operation> {
    let parts = (
        scalar(),
        scalar(),
        scalar(),
        any::<Option<u64>>(),
        any::<u64>(),
    );
    let steps = vec(step(), 0..4);
    (
        parts,
        text(),
        any_json(),
        steps,
        0..OperationKind::ALL.len(),
    )
        .prop_map(|((key, a, b, ticket, token), name, value, micros, kind)| {
            let lock = key.clone();
            match OperationKind::ALL[kind] {
                OperationKind::Read => Operation::Read { key },
                OperationKind::Write => Operation::Write { key, value: a },
                OperationKind::Cas => Operation::Cas {
                    key,
                    from: a,
                    to: b,
                },
                OperationKind::Request => Operation::Request { lock },
                OperationKind::Acquire => Operation::Acquire { lock, ticket },
                OperationKind::TryAcquire => Operation::TryAcquire { lock },
                OperationKind::Renew if ticket.is_none() => Operation::Renew {
                    lock,
                    token: LockGrant::NO_TOKEN,
                },
                OperationKind::Renew => Operation::Renew { lock, token },
                OperationKind::Release if ticket.is_none() => Operation::Release {
                    lock,
                    token: LockGrant::NO_TOKEN,
                },
                OperationKind::Release => Operation::Release { lock, token },
                OperationKind::GuardedWrite => Operation::GuardedWrite {
                    key,
                    value: a,
                    token,
                },
                OperationKind::Append => Operation::Append { key, value: a },
                OperationKind::Elements => Operation::Elements { key },
                OperationKind::Add => Operation::Add { key, value: a },
                OperationKind::Remove => Operation::Remove { key, value: a },
                OperationKind::Contains => Operation::Contains { key, value: a },
                OperationKind::Members => Operation::Members { key },
                OperationKind::Increment => Operation::Increment {
                    key,
                    by: token as i64,
                },
                OperationKind::Count => Operation::Count { key },
                OperationKind::Enqueue => Operation::Enqueue { key, value: a },
                OperationKind::Dequeue => Operation::Dequeue { key },
                OperationKind::Drain => Operation::Drain { key },
                OperationKind::Push => Operation::Push { key, value: a },
                OperationKind::Pop => Operation::Pop { key },
                OperationKind::AcquirePermits => Operation::AcquirePermits {
                    key,
                    permits: token as u32,
                },
                OperationKind::ReleasePermits => Operation::ReleasePermits {
                    key,
                    permits: token as u32,
                    token: ticket,
                },
                OperationKind::Generate => Operation::Generate { key },
                OperationKind::Transfer => Operation::Transfer {
                    key,
                    from: a,
                    to: b,
                    amount: token as i64,
                },
                OperationKind::Balances => Operation::Balances { key },
                OperationKind::Advance => Operation::Advance { key },
                OperationKind::Rows => Operation::Rows { key },
                OperationKind::Txn => Operation::Txn { micros },
                OperationKind::TableTxn => {
                    let steps = micros.into_iter().map(table_step);
                    Operation::TableTxn {
                        steps: steps.collect(),
                    }
                }
                OperationKind::Custom => Operation::Custom { name, value },
            }
        })
}

/// Maps a step on an object to a step on a table.
fn table_step(micro: MicroOp) -> TableStep {
    match micro {
        MicroOp::Read { key: class, .. } => TableStep::Select { class, rows: None },
        MicroOp::Append { key: class, value } => TableStep::Insert { class, row: value },
        MicroOp::Write { key: class, value } => TableStep::Delete { class, row: value },
    }
}

/// Random material for answers. Each operation picks the parts that it needs.
#[derive(Clone, Debug)]
struct Answers {
    value: Option<Scalar>,
    numbers: (u64, u64),
    seen: Vec<ReadObservation>,
    any: Json,
}

impl Answers {
    fn some(&self) -> Scalar {
        self.value.clone().unwrap_or_else(|| 7.into())
    }

    fn row(&self) -> TableRow {
        let (value, timestamp) = self.numbers;
        TableRow {
            value: value as i64,
            timestamp,
        }
    }

    fn to(&self, operation: &Operation) -> Answer {
        let (token, lease_ms) = self.numbers;
        if let Operation::Txn { micros } = operation {
            let seen = self.seen.iter().cycle();
            let steps = micros.iter().zip(seen);
            return Answer::Txn(steps.map(|(step, seen)| answered(step, seen)).collect());
        }
        if let Operation::TableTxn { steps } = operation {
            let rows = vec![self.some(); token as usize % 3];
            let answered = |step: &TableStep| match step {
                TableStep::Select { class, .. } => TableStep::Select {
                    class: class.clone(),
                    rows: Some(rows.clone()),
                },
                other => other.clone(),
            };
            return Answer::TableTxn(steps.iter().map(answered).collect());
        }
        match operation.kind() {
            OperationKind::Read | OperationKind::Dequeue | OperationKind::Pop => {
                Answer::Value(self.value.clone())
            }
            OperationKind::Count => Answer::Value(Some((token as i64).into())),
            OperationKind::Generate => Answer::Value(Some(self.some())),
            OperationKind::Contains => Answer::Flag(token % 2 == 0),
            OperationKind::Add | OperationKind::Remove if token % 3 > 0 => {
                Answer::Flag(token % 3 == 1)
            }
            OperationKind::AcquirePermits if token % 2 == 0 => {
                Answer::Grant(LockGrant { token, lease_ms })
            }
            OperationKind::Elements | OperationKind::Members | OperationKind::Drain => {
                Answer::Values(vec![self.some(); token as usize % 3])
            }
            OperationKind::Balances => {
                Answer::Balances(vec![(self.some(), Some(lease_ms as i64)), (1.into(), None)])
            }
            OperationKind::Advance => Answer::Row(self.row()),
            OperationKind::Rows => Answer::Rows(vec![self.row(); token as usize % 3]),
            OperationKind::Request => Answer::Ticket(token),
            OperationKind::Acquire | OperationKind::TryAcquire if token % 3 == 0 => Answer::Done,
            OperationKind::Acquire | OperationKind::TryAcquire if token % 3 == 1 => {
                Answer::Grant(LockGrant {
                    token: LockGrant::NO_TOKEN,
                    lease_ms,
                })
            }
            OperationKind::Renew
                if matches!(
                    operation,
                    Operation::Renew {
                        token: LockGrant::NO_TOKEN,
                        ..
                    }
                ) =>
            {
                match token % 2 {
                    0 => Answer::Done,
                    _ => Answer::Grant(LockGrant {
                        token: LockGrant::NO_TOKEN,
                        lease_ms,
                    }),
                }
            }
            OperationKind::Acquire | OperationKind::TryAcquire | OperationKind::Renew => {
                Answer::Grant(LockGrant { token, lease_ms })
            }
            OperationKind::Custom => Answer::Custom(self.any.clone()),
            _ => Answer::Done,
        }
    }
}

/// One step of a run. Its effect depends on which operations are outstanding.
#[derive(Clone, Debug)]
enum Step {
    Client(u64, Box<Operation>, Answers, u8, Reason, Option<NodeId>),
    Fault(Box<FaultEvent>),
    Node(NodeEvent),
    Machine(MachineStall),
    Leader(LeaderEvent),
}

fn node_id() -> impl Strategy<Value = NodeId> {
    text().prop_map(NodeId::from)
}

fn client_step() -> impl Strategy<Value = Step> {
    let answers = (
        proptest::option::of(scalar()),
        any::<(u64, u64)>(),
        vec(seen(), 1..4),
        any_json(),
    )
        .prop_map(|(value, numbers, seen, any)| Answers {
            value,
            numbers,
            seen,
            any,
        });
    let reason = (text(), text()).prop_map(|(code, text)| Reason::new(code, text));
    let node = proptest::option::of(node_id());
    (0..CLIENTS, operation(), answers, 0..3_u8, reason, node)
        .prop_map(|(slot, o, a, end, r, n)| Step::Client(slot, Box::new(o), a, end, r, n))
}

fn fault_step() -> impl Strategy<Value = Step> {
    use FaultPhase::{Heal, Healed, Inject, Injected};
    let phase = prop_oneof![Just(Inject), Just(Injected), Just(Heal), Just(Healed)];
    let reserved = ["node", "leader", "machine"];
    let name = text().prop_filter("reserved", move |name| !reserved.contains(&&**name));
    let aims = (vec(node_id(), 0..3), vec((node_id(), node_id()), 0..3));
    let more = (
        proptest::option::of(text()),
        any_json(),
        any::<Option<bool>>(),
        any_json(),
    );
    (name, any::<u64>(), phase, aims, text(), more).prop_map(
        |(fault, id, phase, (nodes, links), what, (skipped, proof, bit, injection))| {
            Step::Fault(Box::new(FaultEvent {
                fault,
                id,
                phase,
                nodes,
                links,
                what,
                skipped,
                proof,
                bit,
                injection,
            }))
        },
    )
}

fn node_step() -> impl Strategy<Value = Step> {
    use NodeState::{Died, Killed, Paused, Ready, Starting, Stopped, Unresponsive};
    let states = vec![Starting, Ready, Paused, Killed, Died, Unresponsive, Stopped];
    (
        node_id(),
        proptest::sample::select(states),
        any::<Option<u32>>(),
        text(),
    )
        .prop_map(|(node, state, pid, detail)| {
            Step::Node(NodeEvent {
                node,
                state,
                pid,
                detail,
                had: None,
            })
        })
}

fn machine_stall() -> impl Strategy<Value = Step> {
    (text(), any::<u64>()).prop_map(|(what, lasted)| Step::Machine(MachineStall { what, lasted }))
}

fn leader_step() -> impl Strategy<Value = Step> {
    (node_id(), any::<bool>(), text()).prop_map(|(node, leads, detail)| {
        Step::Leader(LeaderEvent {
            node,
            leads,
            detail,
        })
    })
}

/// Generates well-formed events: all operations and outcomes, faults, nodes, leaders and stalls.
fn events() -> impl Strategy<Value = Vec<HistoryEvent>> {
    let step = prop_oneof![
        6 => client_step(),
        1 => fault_step(),
        1 => node_step(),
        1 => leader_step(),
        1 => machine_stall(),
    ];
    let pause = prop_oneof![Just(0), 0..5_000_000_u64, any::<u64>()];
    vec((step, pause), 0..25).prop_map(performed)
}

fn performed(steps: Vec<(Step, u64)>) -> Vec<HistoryEvent> {
    let mut processes: Vec<u64> = (0..CLIENTS).collect();
    let mut open: Vec<Option<Operation>> = vec![None; CLIENTS as usize];
    let mut time = 0_u64;
    let mut events = Vec::new();
    for (step, pause) in steps {
        time = time.saturating_add(pause);
        let (process, node, body) = match step {
            Step::Client(slot, operation, answers, end, reason, node) => {
                let at = slot as usize;
                let process = Process::Client(processes[at]);
                let body = match open[at].take() {
                    None => {
                        open[at] = Some((*operation).clone());
                        EventBody::Invoke(*operation)
                    }
                    Some(asked) => {
                        let outcome = match end {
                            0 => Outcome::Ok(answers.to(&asked)),
                            1 => Outcome::Fail(reason),
                            _ => {
                                processes[at] += CLIENTS;
                                Outcome::Info(reason)
                            }
                        };
                        EventBody::Complete(asked, outcome)
                    }
                };
                (process, node, body)
            }
            Step::Fault(fault) => (Process::Nemesis, None, EventBody::Fault(*fault)),
            Step::Node(node) => (Process::Nemesis, None, EventBody::Node(node)),
            Step::Machine(still) => (Process::Nemesis, None, EventBody::Machine(still)),
            Step::Leader(leader) => (Process::Nemesis, None, EventBody::Leader(leader)),
        };
        let index = events.len() as u64;
        events.push(HistoryEvent {
            index,
            time,
            process,
            node,
            body,
        });
    }
    events
}

fn written(events: &[HistoryEvent]) -> Vec<u8> {
    let header = JournalHeader::new(Some("2026-11-22T21:04:09Z".into()), vec!["n1".into()]);
    let mut writer = JournalWriter::new(&header).unwrap();
    for event in events {
        assert_eq!(writer.next_index(), event.index);
        writer.append(event).unwrap();
    }
    writer.take()
}

fn history(events: &[HistoryEvent]) -> History {
    History::from_events(events.iter().cloned()).unwrap()
}

proptest! {

    #[test]
    fn written_history_round_trips(events in events()) {
        let Journal { header, history: found, truncated } = read(&written(&events)[..]).unwrap();
        prop_assert_eq!(header.nodes, ["n1"]);
        prop_assert!(!truncated);
        prop_assert_eq!(found, history(&events));
    }

    #[test]
    fn a_file_cut_anywhere_holds_the_history_up_to_there(
        events in events(),
        cuts in vec(any::<Index>(), 12),
    ) {
        let bytes = written(&events);
        let header = bytes.iter().position(|b| *b == b'\n').unwrap();
        for cut in cuts {
            let cut = cut.index(bytes.len() + 1);
            let part = &bytes[..cut];
            // A line that lacks only its newline still counts.
            let whole = bytes.get(cut) == Some(&b'\n');
            let lines = part.iter().filter(|b| **b == b'\n').count() + usize::from(whole);
            if cut < header {
                let error = read(part).unwrap_err();
                prop_assert!(matches!(error, ReadError::Line { line: 1, .. }), "{}", error);
                continue;
            }
            let journal = read(part).unwrap();
            prop_assert_eq!(journal.truncated, !whole && part.last() != Some(&b'\n'));
            prop_assert_eq!(journal.history, history(&events[..lines.saturating_sub(1)]));
        }
    }

    #[test]
    fn a_damaged_file_is_read_or_refused_with_the_line(
        events in events(),
        damage in vec((any::<Index>(), any::<u8>(), 0..4_u8), 1..6),
    ) {
        let mut bytes = written(&events);
        for (at, byte, how) in damage {
            let at = at.index(bytes.len());
            match how {
                0 => bytes[at] = byte,
                1 => bytes.insert(at, byte),
                2 => { bytes.remove(at); }
                _ => { let tail = bytes[at..].to_vec(); bytes.extend(tail); }
            }
        }
        let lines = bytes.split(|b| *b == b'\n').count() as u64;
        if let Err(error) = read(&bytes[..]) {
            let ReadError::Line { line, reason } = error else {
                return Err(TestCaseError::fail("not a line's error"));
            };
            prop_assert!((1..=lines).contains(&line) && !reason.is_empty());
        }
    }

    #[test]
    fn garbage_after_the_header_is_refused_with_the_line(garbage in vec(any::<u8>(), 0..200)) {
        let mut bytes = written(&[]);
        bytes.extend(&garbage);
        match read(&bytes[..]) {
            Ok(journal) => prop_assert!(journal.history.calls().is_empty()),
            Err(error) => {
                let named = matches!(error, ReadError::Line { line: 2.., .. });
                prop_assert!(named, "{}", error);
            }
        }
    }
}

/// The error of a file with these lines after its header.
fn refused(lines: &[Json]) -> (u64, String) {
    let mut file = String::from_utf8(written(&[])).unwrap();
    for line in lines {
        file.push_str(&line.to_string());
        file.push('\n');
    }
    match read(file.as_bytes()) {
        Err(ReadError::Line { line, reason }) => (line, reason),
        other => panic!("{other:?}"),
    }
}

fn invoke(index: u64, process: u64) -> Json {
    json!({"index": index, "time": index, "process": process, "type": "invoke",
           "f": "write", "key": "k", "value": 5})
}

/// The same event with some fields changed.
fn with(mut line: Json, fields: Json) -> Json {
    let fields = fields.as_object().unwrap().clone();
    line.as_object_mut().unwrap().extend(fields);
    line
}

fn done(index: u64, process: u64) -> Json {
    with(invoke(index, process), json!({"type": "ok"}))
}

#[track_caller]
fn assert_refused(lines: &[Json], at_line: u64, because: &str) {
    let (line, reason) = refused(lines);
    assert_eq!(line, at_line, "{reason}");
    assert!(reason.contains(because), "{reason}");
}

#[test]
fn a_history_that_breaks_a_rule_of_processes_is_refused() {
    assert_refused(
        &[invoke(0, 1), invoke(1, 1)],
        3,
        "p1 invokes an operation while its previous one is still outstanding",
    );
    assert_refused(&[done(0, 1)], 2, "a completion without an invocation");
    assert_refused(
        &[invoke(0, 1), done(1, 2)],
        3,
        "a completion without an invocation",
    );
    let unknown = with(
        invoke(1, 1),
        json!({"type": "info", "error": {"code": "timeout"}}),
    );
    assert_refused(
        &[invoke(0, 1), unknown.clone(), invoke(2, 1)],
        4,
        "after an indeterminate operation",
    );
    let late = with(unknown.clone(), json!({"index": 2, "time": 2}));
    assert_refused(
        &[invoke(0, 1), unknown, late],
        4,
        "a completion without an invocation",
    );
}

#[test]
fn a_history_whose_order_is_broken_is_refused() {
    assert_refused(&[invoke(1, 1)], 2, "expected index 0, found 1");
    assert_refused(
        &[invoke(0, 1), invoke(2, 2)],
        3,
        "expected index 1, found 2",
    );
    assert_refused(
        &[invoke(0, 1), invoke(0, 2)],
        3,
        "expected index 1, found 0",
    );
    let early = with(invoke(1, 2), json!({"time": 4}));
    let first = with(invoke(0, 1), json!({"time": 5}));
    assert_refused(&[first, early], 3, "time runs backwards, from 5 ns to 4 ns");
}

#[test]
fn a_completion_of_something_else_is_refused() {
    let other = |fields| [invoke(0, 1), with(done(1, 1), fields)];
    assert_refused(
        &other(json!({"f": "read"})),
        3,
        "a write was invoked, but the completion is for a read",
    );
    assert_refused(&other(json!({"key": "l"})), 3, "a different key");
    assert_refused(&other(json!({"value": 6})), 3, "a different value");
    let failed = json!({"type": "fail", "value": 6, "error": {"code": "refused"}});
    assert_refused(&other(failed), 3, "a different value");
}

#[test]
fn a_line_that_is_no_event_is_refused() {
    let changed = |fields| [with(invoke(0, 1), fields)];
    assert_refused(
        &changed(json!({"f": "explode"})),
        2,
        "unknown operation \"explode\"",
    );
    assert_refused(
        &changed(json!({"type": "maybe"})),
        2,
        "unknown variant `maybe`",
    );
    assert_refused(
        &changed(json!({"process": "p1"})),
        2,
        "process must be a number",
    );
    assert_refused(
        &changed(json!({"process": -1})),
        2,
        "process must be a number",
    );
    assert_refused(&changed(json!({"key": null})), 2, "a write needs a key");
    assert_refused(&changed(json!({"value": 1e30})), 2, "would lose digits");
    assert_refused(
        &changed(json!({"error": {"code": "x"}})),
        2,
        "only in events of type fail or info",
    );
    assert_refused(
        &changed(json!({"f": "read"})),
        2,
        "of a read must not have a value",
    );
    assert_refused(&[json!([1, 2])], 2, "invalid");
}

#[test]
fn a_transaction_of_the_wrong_form_is_refused() {
    let txn = |value: Json| json!({"index": 0, "time": 0, "process": 1, "type": "invoke", "f": "txn", "value": value});
    let refused = |value: Json, because: &str| assert_refused(&[txn(value)], 2, because);
    refused(json!([["x", "k", 1]]), "unknown step \"x\"");
    refused(json!([["append", "k", null]]), "needs a value");
    refused(json!([["r", "k", 1]]), "must be null in an invocation");
    refused(json!([["r", "k"]]), "invalid length");
    refused(json!([["r", "k", 1.5]]), "must be null in an invocation");
    let asked = txn(json!([["r", 7, null], ["w", "k", 1]]));
    for (answer, because) in [
        (
            json!([["r", 7, 7], ["w", "k", 2]]),
            "differ from those of the invoked transaction",
        ),
        (
            json!([["r", 7, 7]]),
            "differ from those of the invoked transaction: 1, not 2",
        ),
        (
            json!([["r", "7", 7], ["w", "k", 1]]),
            "has the text \"7\", not the number 7",
        ),
        (
            json!([["r", 7, 7], ["w", "k", "1"]]),
            "has the text \"1\", not the number 1",
        ),
    ] {
        let answer = json!({"index": 1, "type": "ok", "value": answer});
        assert_refused(&[asked.clone(), with(asked.clone(), answer)], 3, because);
    }
}

#[test]
fn an_event_of_the_nemesis_of_the_wrong_form_is_refused() {
    let nemesis = |fields| {
        let event = json!({"index": 0, "time": 0, "process": "nemesis", "type": "info"});
        [with(event, fields)]
    };
    let state = json!({"f": "node", "value": {"state": "ready"}});
    assert_refused(&nemesis(state), 2, "a node event needs the field `node`");
    let state = json!({"f": "node", "node": "n1", "value": {"state": "asleep"}});
    assert_refused(&nemesis(state), 2, "unknown variant `asleep`");
    let fault = json!({"f": "kill", "value": {"phase": "injected"}});
    assert_refused(&nemesis(fault), 2, "missing field `id`");
    let fault = json!({"f": "kill", "value": {"id": 1, "phase": "inject"}});
    assert_refused(&nemesis(fault), 2, "`type` must be invoke");
}

#[test]
fn a_file_that_is_no_history_is_refused_at_its_first_line() {
    for (file, because) in [
        ("", "empty"),
        ("\n", "must be the header"),
        ("{\"index\":0}\n", "must be the header"),
        (
            "{\"format\":\"other\",\"version\":1}\n",
            "format is \"other\"",
        ),
        (
            "{\"format\":\"tribunal-history\",\"version\":3}\n",
            "reads versions 1 to 2",
        ),
        (
            "{\"format\":\"tribunal-history\",\"version\":0}\n",
            "reads versions 1 to 2",
        ),
        ("\u{feff}{}\n", "must be the header"),
    ] {
        match read(file.as_bytes()) {
            Err(ReadError::Line { line: 1, reason }) => {
                assert!(reason.contains(because), "{file:?}: {reason}");
            }
            other => panic!("{file:?}: {other:?}"),
        }
    }
}

#[test]
fn errors_name_the_column_within_the_line() {
    let mut file = written(&[]);
    file.extend(b"{\"index\":0,,\n");
    let error = read(&file[..]).unwrap_err().to_string();
    assert_eq!(error, "line 2: key must be a string, at column 12");
}

#[test]
fn fault_healed_twice_ends_at_its_first_healing() {
    let fault = |index, phase, bit| HistoryEvent {
        index,
        time: index * 10,
        process: Process::Nemesis,
        node: None,
        body: EventBody::Fault(FaultEvent {
            fault: "kill".into(),
            id: 0,
            phase,
            nodes: vec![],
            links: vec![],
            what: String::new(),
            skipped: None,
            proof: Json::Null,
            bit,
            injection: Json::Null,
        }),
    };
    let spans = history(&[
        fault(0, FaultPhase::Inject, None),
        fault(1, FaultPhase::Healed, Some(true)),
        fault(2, FaultPhase::Healed, Some(false)),
    ])
    .fault_spans();
    assert_eq!(spans.len(), 1);
    assert_eq!(
        (spans[0].from, spans[0].to, spans[0].bit),
        (0, Some(10), Some(true))
    );
}
