//! Exported histories import unchanged, and operations that a format cannot express are rejected by
//! name.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use serde_json::Value as Json;
use tribunal_results::export::{self, ExportError, ExportedHistory};
use tribunal_results::history::event::{EventBody, HistoryEvent, Process};
use tribunal_results::history::fault::{FaultEvent, FaultPhase, LeaderEvent, NodeEvent, NodeState};
use tribunal_results::history::journal;
use tribunal_results::history::journal::JournalHeader;
use tribunal_results::import::edn::{EdnReader, EdnValue};
use tribunal_results::{
    Answer, Call, History, LockGrant, MicroOp, Operation, OperationKind, Outcome, ReadObservation,
    Reason, Scalar, TableRow, TableStep, import,
};

/// Generates keys and values that are hard to write, or that look like another type.
fn scalar() -> impl Strategy<Value = Scalar> {
    prop_oneof![
        any::<i64>().prop_map(Scalar::Int),
        "[a-z]{1,6}".prop_map(Scalar::from),
        Just(Scalar::from(
            "</script> ]]> \"\\\u{0}\u{1b}[31m\r\n\t\u{7f}\u{2028}🦀"
        )),
        Just(Scalar::from("nil")),
        Just(Scalar::from("17")),
    ]
}

/// Generates operations on one object, with possible answers.
fn of_object(object: usize, key: Scalar) -> BoxedStrategy<(Operation, Answer)> {
    let (k, value) = (key, scalar());
    let done = |operation| (operation, Answer::Done);
    match object {
        // A register.
        0 => (0..3_u8, value, scalar(), any::<bool>())
            .prop_map(move |(kind, value, to, there)| match kind {
                0 => done(Operation::Write {
                    key: k.clone(),
                    value,
                }),
                1 => done(Operation::Cas {
                    key: k.clone(),
                    from: value,
                    to,
                }),
                _ => (
                    Operation::Read { key: k.clone() },
                    Answer::Value(there.then_some(value)),
                ),
            })
            .boxed(),
        // A list.
        1 => (any::<bool>(), value, vec(scalar(), 0..4))
            .prop_map(move |(reads, value, values)| match reads {
                true => (
                    Operation::Elements { key: k.clone() },
                    Answer::Values(values),
                ),
                false => done(Operation::Append {
                    key: k.clone(),
                    value,
                }),
            })
            .boxed(),
        // A set.
        2 => (0..5_u8, value, vec(scalar(), 0..4), any::<bool>())
            .prop_map(move |(kind, value, values, yes)| match kind {
                0 => done(Operation::Add {
                    key: k.clone(),
                    value,
                }),
                1 => (
                    Operation::Add {
                        key: k.clone(),
                        value,
                    },
                    Answer::Flag(yes),
                ),
                2 => (
                    Operation::Remove {
                        key: k.clone(),
                        value,
                    },
                    Answer::Flag(yes),
                ),
                3 => (
                    Operation::Contains {
                        key: k.clone(),
                        value,
                    },
                    Answer::Flag(yes),
                ),
                _ => (
                    Operation::Members { key: k.clone() },
                    Answer::Values(values),
                ),
            })
            .boxed(),
        // A counter.
        3 => (any::<bool>(), any::<i64>())
            .prop_map(move |(reads, n)| match reads {
                true => (
                    Operation::Count { key: k.clone() },
                    Answer::Value(Some(Scalar::Int(n))),
                ),
                false => done(Operation::Increment {
                    key: k.clone(),
                    by: n,
                }),
            })
            .boxed(),
        // A bank.
        4 => (any::<bool>(), any::<(i64, i64, i64)>())
            .prop_map(move |(reads, (a, b, n))| match reads {
                true => (
                    Operation::Balances { key: k.clone() },
                    Answer::Balances(vec![(Scalar::Int(a), Some(n)), ("x".into(), None)]),
                ),
                false => done(Operation::Transfer {
                    key: k.clone(),
                    from: Scalar::Int(a),
                    to: Scalar::Int(b),
                    amount: n,
                }),
            })
            .boxed(),
        // A queue and a stack.
        5 => (0..5_u8, value, vec(scalar(), 0..4))
            .prop_map(move |(kind, value, values)| match kind {
                0 => done(Operation::Enqueue {
                    key: k.clone(),
                    value,
                }),
                1 => (
                    Operation::Dequeue { key: k.clone() },
                    Answer::Value(Some(value)),
                ),
                2 => (Operation::Drain { key: k.clone() }, Answer::Values(values)),
                3 => done(Operation::Push {
                    key: k.clone(),
                    value,
                }),
                _ => (Operation::Pop { key: k.clone() }, Answer::Value(None)),
            })
            .boxed(),
        // A mutex, and identifiers.
        6 => (0..3_u8, value)
            .prop_map(move |(kind, id)| match kind {
                0 => done(Operation::AcquirePermits {
                    key: k.clone(),
                    permits: 1,
                }),
                1 => done(Operation::ReleasePermits {
                    key: k.clone(),
                    permits: 1,
                    token: None,
                }),
                _ => (
                    Operation::Generate { key: k.clone() },
                    Answer::Value(Some(id)),
                ),
            })
            .boxed(),
        _ => vec((scalar(), scalar(), 0..4_u8, vec(scalar(), 0..3)), 0..5)
            .prop_map(transaction)
            .boxed(),
    }
}

fn transaction(steps: Vec<(Scalar, Scalar, u8, Vec<Scalar>)>) -> (Operation, Answer) {
    let answered = steps
        .into_iter()
        .map(|(key, value, kind, list)| match kind {
            0 => MicroOp::Append { key, value },
            1 => MicroOp::Write { key, value },
            2 => MicroOp::Read {
                key,
                seen: ReadObservation::Value(value),
            },
            _ => MicroOp::Read {
                key,
                seen: ReadObservation::List(list),
            },
        });
    let answered: Vec<MicroOp> = answered.collect();
    let micros = answered.iter().map(MicroOp::asked).collect();
    (Operation::Txn { micros }, Answer::Txn(answered))
}

fn reason() -> impl Strategy<Value = Reason> {
    let code = "[a-z][a-z-]{0,8}".prop_filter("a word", |code| !code.ends_with('-'));
    (code, prop_oneof![Just(String::new()), any::<String>()])
        // A text that looks like a code would be read as one, so do not generate it.
        .prop_filter("no code", |(_, text)| !text.starts_with(':'))
        .prop_map(|(code, text)| Reason::new(code, text))
}

type Step = ((Operation, Answer), u8, Reason, u64);

fn steps() -> impl Strategy<Value = Vec<Step>> {
    // Use one kind of object per file, since reads and adds do not name their data type.
    (0..8_usize, scalar()).prop_flat_map(|(object, key)| {
        vec(
            (of_object(object, key), 0..4_u8, reason(), 0..9_000_u64),
            0..30,
        )
    })
}

/// Two clients take turns: each invokes while the other's operation is outstanding.
fn performed(steps: Vec<Step>) -> History {
    let (mut events, mut time) = (Vec::new(), 0);
    let mut push = |pause, process, body| {
        time += pause;
        let index = events.len() as u64;
        events.push(HistoryEvent {
            index,
            time,
            process,
            node: None,
            body,
        });
    };
    let mut waiting: Option<(u64, Operation, Outcome)> = None;
    let mut numbers = [0, 1];
    for (n, ((operation, answer), end, reason, pause)) in steps.into_iter().enumerate() {
        let slot = n % 2;
        let process = numbers[slot];
        push(
            pause,
            Process::Client(process),
            EventBody::Invoke(operation.clone()),
        );
        if n % 5 == 4 {
            push(0, Process::Nemesis, nemesis(n));
        }
        if let Some((process, operation, outcome)) = waiting.take() {
            push(
                1,
                Process::Client(process),
                EventBody::Complete(operation, outcome),
            );
        }
        let outcome = match end {
            0 => Outcome::Fail(reason),
            1 => Outcome::Info(reason),
            _ => Outcome::Ok(answer),
        };
        numbers[slot] += if end == 1 { 2 } else { 0 };
        // The last operation stays outstanding.
        waiting = Some((process, operation, outcome));
    }
    History::from_events(events).unwrap()
}

fn nemesis(n: usize) -> EventBody {
    match n % 3 {
        0 => EventBody::Fault(FaultEvent {
            fault: "kill".into(),
            id: n as u64,
            phase: FaultPhase::Inject,
            nodes: vec!["n1".into()],
            links: Vec::new(),
            what: "kill n1".into(),
            skipped: None,
            proof: Json::Null,
            bit: None,
            injection: Json::Null,
        }),
        1 => EventBody::Node(NodeEvent {
            node: "n1".into(),
            state: NodeState::Killed,
            pid: None,
            detail: String::new(),
            had: None,
        }),
        _ => EventBody::Leader(LeaderEvent {
            node: "n2".into(),
            leads: true,
            detail: String::new(),
        }),
    }
}

fn exported(history: &History, format: &str) -> Result<Vec<u8>, ExportError> {
    let header = JournalHeader::new(None, vec!["n1".into()]);
    let mut bytes = Vec::new();
    let what = ExportedHistory {
        header: &header,
        history,
        clients: Some(2),
    };
    let format = export::find(format).unwrap();
    export::write(format, &mut bytes, &what)?;
    Ok(bytes)
}

/// The parts that must survive a round trip: everything but indexes, which count only client events
/// there.
fn summarize(history: &History) -> Vec<(u64, Operation, u64, Option<u64>, Outcome)> {
    let summarize = |call: &Call| {
        let mut outcome = call.outcome.clone();
        if let Outcome::Ok(Answer::Balances(accounts)) = &mut outcome {
            accounts.sort();
        }
        let completed = call.completed.map(|stamp| stamp.time);
        let operation = call.operation.clone();
        (
            call.process,
            operation,
            call.invoked.time,
            completed,
            outcome,
        )
    };
    history.calls().iter().map(summarize).collect()
}

/// The positions of all events relative to the client events.
fn order(history: &History) -> Vec<(usize, bool)> {
    let mut order: Vec<(u64, usize, bool)> = Vec::new();
    for (at, call) in history.calls().iter().enumerate() {
        order.push((call.invoked.index, at, false));
        order.extend(call.completed.map(|stamp| (stamp.index, at, true)));
    }
    order.sort_unstable();
    order.into_iter().map(|(_, at, ends)| (at, ends)).collect()
}

fn round_trips(history: &History, format: &str, reader: &str) -> Result<bool, TestCaseError> {
    let bytes = match exported(history, format) {
        Ok(bytes) => bytes,
        Err(ExportError::Inexpressible { .. }) => return Ok(false),
        Err(e) => return Err(TestCaseError::fail(e.to_string())),
    };
    let read = import::read(&bytes[..], None, import::find(reader));
    let read =
        read.map_err(|e| TestCaseError::fail(format!("{e}\n{}", String::from_utf8_lossy(&bytes))))?;
    prop_assert_eq!(summarize(&read.history), summarize(history));
    prop_assert_eq!(order(&read.history), order(history));
    Ok(true)
}

#[test]
fn exported_history_round_trips() {
    let came_back = std::cell::Cell::new(0);
    let mut runner = TestRunner::default();
    let done = runner.run(&steps(), |steps| {
        let history = performed(steps);
        let edn = round_trips(&history, "jepsen-edn", "jepsen-edn")?;
        let json = round_trips(&history, "elle-json", "jepsen-json")?;
        came_back.set(came_back.get() + u32::from(edn) + u32::from(json));
        let bytes = exported(&history, "jsonl").unwrap();
        prop_assert_eq!(journal::read(&bytes[..]).unwrap().history, history);
        Ok(())
    });
    done.unwrap();
    // Read-only histories are rejected, since their data type cannot be inferred.
    let all = 2 * runner.config().cases;
    assert!(came_back.get() > all / 2, "{} of {all}", came_back.get());
}

proptest! {
    #[test]
    fn a_trace_is_json_whatever_the_history(steps in steps()) {
        let history = performed(steps);
        let trace: Json = serde_json::from_slice(&exported(&history, "trace").unwrap()).unwrap();
        let slices = trace["traceEvents"].as_array().unwrap().iter();
        let calls = slices.filter(|e| e["ph"] == "X" && e["pid"] == 1);
        prop_assert_eq!(calls.count(), history.calls().len());
    }
}

fn one(operation: Operation, outcome: Outcome) -> History {
    let body = [
        EventBody::Invoke(operation.clone()),
        EventBody::Complete(operation, outcome),
    ];
    let events = body.into_iter().enumerate().map(|(at, body)| HistoryEvent {
        index: at as u64,
        time: at as u64 * 1_500,
        process: Process::Client(0),
        node: None,
        body,
    });
    History::from_events(events).unwrap()
}

/// Operations that Jepsen supports round-trip. All others are rejected by name.
#[test]
fn every_operation_round_trips_or_is_rejected_by_name() {
    let refused = [
        OperationKind::Request,
        OperationKind::Acquire,
        OperationKind::TryAcquire,
        OperationKind::Renew,
        OperationKind::Release,
        OperationKind::GuardedWrite,
        OperationKind::TableTxn,
        OperationKind::Custom,
    ];
    for kind in OperationKind::ALL {
        let history = with_type_hint(kind);
        for (format, reader) in [("jepsen-edn", "jepsen-edn"), ("elle-json", "jepsen-json")] {
            let came_back = round_trips(&history, format, reader).unwrap();
            assert_eq!(came_back, !refused.contains(&kind), "{kind} as {format}");
        }
        if refused.contains(&kind) {
            let error = exported(&history, "jepsen-edn").unwrap_err().to_string();
            let operation = operation_of(kind).to_string();
            assert!(
                error.contains("event 0") && error.contains(&operation),
                "{error}"
            );
        }
    }
}

/// Prepends an operation that reveals the object's data type.
fn with_type_hint(kind: OperationKind) -> History {
    let before = match kind {
        OperationKind::Elements => vec![OperationKind::Append],
        OperationKind::Count => vec![OperationKind::Increment],
        _ => Vec::new(),
    };
    let kinds = before.into_iter().chain([kind]);
    let bodies = kinds.flat_map(|kind| {
        let outcome = Outcome::Ok(answer_of(kind));
        [
            EventBody::Invoke(operation_of(kind)),
            EventBody::Complete(operation_of(kind), outcome),
        ]
    });
    let events = bodies.enumerate().map(|(at, body)| HistoryEvent {
        index: at as u64,
        time: at as u64,
        process: Process::Client(0),
        node: None,
        body,
    });
    History::from_events(events).unwrap()
}

#[rustfmt::skip]
fn operation_of(kind: OperationKind) -> Operation {
    let key: Scalar = match kind {
        OperationKind::Advance | OperationKind::Rows => "table".into(),
        _ => "k".into(),
    };
    let (value, lock, token) = (Scalar::Int(7), key.clone(), 3);
    match kind {
        OperationKind::Read => Operation::Read { key },
        OperationKind::Write => Operation::Write { key, value },
        OperationKind::Cas => Operation::Cas { key, from: value, to: 8.into() },
        OperationKind::Request => Operation::Request { lock },
        OperationKind::Acquire => Operation::Acquire { lock, ticket: Some(3) },
        OperationKind::TryAcquire => Operation::TryAcquire { lock },
        OperationKind::Renew => Operation::Renew { lock, token },
        OperationKind::Release => Operation::Release { lock, token },
        OperationKind::GuardedWrite => Operation::GuardedWrite { key, value, token },
        OperationKind::Append => Operation::Append { key, value },
        OperationKind::Elements => Operation::Elements { key },
        OperationKind::Add => Operation::Add { key, value },
        OperationKind::Remove => Operation::Remove { key, value },
        OperationKind::Contains => Operation::Contains { key, value },
        OperationKind::Members => Operation::Members { key },
        OperationKind::Increment => Operation::Increment { key, by: 5 },
        OperationKind::Count => Operation::Count { key },
        OperationKind::Enqueue => Operation::Enqueue { key, value },
        OperationKind::Dequeue => Operation::Dequeue { key },
        OperationKind::Drain => Operation::Drain { key },
        OperationKind::Push => Operation::Push { key, value },
        OperationKind::Pop => Operation::Pop { key },
        OperationKind::AcquirePermits => Operation::AcquirePermits { key, permits: 1 },
        OperationKind::ReleasePermits => Operation::ReleasePermits { key, permits: 1, token: None },
        OperationKind::Generate => Operation::Generate { key },
        OperationKind::Transfer => Operation::Transfer { key, from: 0.into(), to: 1.into(), amount: 2 },
        OperationKind::Balances => Operation::Balances { key },
        OperationKind::Advance => Operation::Advance { key },
        OperationKind::Rows => Operation::Rows { key },
        OperationKind::Txn => Operation::Txn { micros: vec![MicroOp::Append { key, value }] },
        OperationKind::TableTxn => Operation::TableTxn { steps: vec![TableStep::Insert { class: key, row: value }] },
        OperationKind::Custom => Operation::Custom { name: "put".into(), value: Json::Null },
    }
}

fn answer_of(kind: OperationKind) -> Answer {
    let row = TableRow {
        value: 1,
        timestamp: 2,
    };
    match kind {
        OperationKind::Read
        | OperationKind::Dequeue
        | OperationKind::Pop
        | OperationKind::Generate => Answer::Value(Some(7.into())),
        OperationKind::Count => Answer::Value(Some(7.into())),
        OperationKind::Elements | OperationKind::Members | OperationKind::Drain => {
            Answer::Values(vec![7.into()])
        }
        OperationKind::Contains => Answer::Flag(true),
        OperationKind::Balances => Answer::Balances(vec![(0.into(), Some(5)), (1.into(), None)]),
        OperationKind::Advance => Answer::Row(row),
        OperationKind::Rows => Answer::Rows(vec![row]),
        OperationKind::Request => Answer::Ticket(3),
        OperationKind::Acquire | OperationKind::TryAcquire | OperationKind::Renew => {
            Answer::Grant(LockGrant {
                token: 3,
                lease_ms: 9,
            })
        }
        OperationKind::Txn => Answer::Txn(vec![MicroOp::Append {
            key: "k".into(),
            value: 7.into(),
        }]),
        OperationKind::TableTxn => Answer::TableTxn(vec![TableStep::Insert {
            class: "k".into(),
            row: 7.into(),
        }]),
        OperationKind::Custom => Answer::Custom(Json::Null),
        _ => Answer::Done,
    }
}

#[test]
fn a_read_that_may_be_of_several_kinds_of_objects_is_refused() {
    let elements = Operation::Elements { key: "k".into() };
    let history = one(elements, Outcome::Ok(Answer::Values(vec![7.into()])));
    let error = exported(&history, "jepsen-edn").unwrap_err().to_string();
    assert!(error.contains("would be imported as members k"), "{error}");
}

#[test]
fn lossy_export_is_rejected_and_writes_nothing() {
    let fine = Outcome::Ok(Answer::Value(None));
    let read = Operation::Read {
        key: "\"quoted".into(),
    };
    let error = exported(&one(read, fine), "jepsen-edn")
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("event 0 (read \"quoted) cannot be written as jepsen-edn"),
        "{error}"
    );

    let permits = Operation::AcquirePermits {
        key: "s".into(),
        permits: 2,
    };
    let error = exported(&one(permits, Outcome::Ok(Answer::Done)), "elle-json").unwrap_err();
    assert!(error.to_string().contains("acquire 2 of s"), "{error}");

    let seen = Outcome::Fail(Reason::new("two words", ""));
    let write = Operation::Write {
        key: "k".into(),
        value: 1.into(),
    };
    let mut bytes = Vec::new();
    let (history, header) = (one(write, seen), JournalHeader::new(None, Vec::new()));
    let what = ExportedHistory {
        header: &header,
        history: &history,
        clients: None,
    };
    let format = export::find("jepsen-edn").unwrap();
    assert!(export::write(format, &mut bytes, &what).is_err());
    assert!(bytes.is_empty(), "{}", String::from_utf8_lossy(&bytes));
}

#[test]
fn edn_looks_as_jepsen_writes_it() {
    let micros = vec![
        MicroOp::Append {
            key: 1.into(),
            value: 2.into(),
        },
        MicroOp::Read {
            key: 1.into(),
            seen: ReadObservation::List(vec![2.into()]),
        },
    ];
    let asked = micros.iter().map(MicroOp::asked).collect();
    let history = one(
        Operation::Txn { micros: asked },
        Outcome::Ok(Answer::Txn(micros)),
    );
    let text = |format| String::from_utf8(exported(&history, format).unwrap()).unwrap();
    assert_eq!(
        text("jepsen-edn"),
        "{:index 0, :type :invoke, :process 0, :f :txn, :value [[:append 1 2] [:r 1 nil]], :time 0}\n\
         {:index 1, :type :ok, :process 0, :f :txn, :value [[:append 1 2] [:r 1 [2]]], :time 1500}\n"
    );
    assert_eq!(
        text("elle-json"),
        "[\n{\"index\": 0, \"type\": \"invoke\", \"process\": 0, \"f\": \"txn\", \"value\": [[\"append\",1,2],[\"r\",1,null]], \"time\": 0},\n\
         {\"index\": 1, \"type\": \"ok\", \"process\": 0, \"f\": \"txn\", \"value\": [[\"append\",1,2],[\"r\",1,[2]]], \"time\": 1500}\n]\n"
    );
}

/// Judges sequential operations as Knossos's `cas-register` does, according to its README and
/// command line: only `:type`, `:f` and `:value` count, a read of `nil` always fits, and an unknown
/// tag is an error.
fn knossos(edn: &[u8]) -> Result<bool, String> {
    let text = std::str::from_utf8(edn).unwrap();
    let mut held = EdnValue::Nil;
    for form in EdnReader::new(text) {
        let EdnValue::Map(event) = form.unwrap().value else {
            panic!("no event in {text}");
        };
        let field = |name: &str| {
            event
                .get(&EdnValue::Keyword(name.to_owned()))
                .map(|f| f.value.clone())
        };
        let value = field("value").unwrap_or(EdnValue::Nil);
        if let EdnValue::Tagged(tag, _) = value {
            return Err(format!("No reader function for tag {tag}"));
        }
        if field("type") != Some(EdnValue::Keyword("ok".into())) {
            continue;
        }
        match (field("f"), &value) {
            (Some(EdnValue::Keyword(f)), _) if f == "write" => held = value,
            (Some(EdnValue::Keyword(f)), EdnValue::Vector(both)) if f == "cas" => {
                if both[0].value != held {
                    return Ok(false);
                }
                held = both[1].value.clone();
            }
            _ if value == EdnValue::Nil || value == held => {}
            _ => return Ok(false),
        }
    }
    Ok(true)
}

/// Two registers that are used correctly, one after the other.
fn two_registers() -> History {
    let write = |key: &str, value: i64| {
        let (key, value) = (key.into(), value.into());
        (Operation::Write { key, value }, Answer::Done)
    };
    let cas = Operation::Cas {
        key: "k1".into(),
        from: 1.into(),
        to: 2.into(),
    };
    let read = |key: &str, value: i64| {
        let answer = Answer::Value(Some(value.into()));
        (Operation::Read { key: key.into() }, answer)
    };
    let done = [
        write("k1", 1),
        write("k2", 7),
        (cas, Answer::Done),
        read("k1", 2),
        read("k2", 7),
    ];
    let bodies = done.into_iter().flat_map(|(operation, answer)| {
        let end = EventBody::Complete(operation.clone(), Outcome::Ok(answer));
        [EventBody::Invoke(operation), end]
    });
    let events = bodies.enumerate().map(|(at, body)| HistoryEvent {
        index: at as u64,
        time: at as u64,
        process: Process::Client(0),
        node: None,
        body,
    });
    History::from_events(events).unwrap()
}

#[test]
fn knossos_judges_each_register_rightly_and_refuses_several_at_once() {
    let both = two_registers();
    assert_eq!(both.by_key().count(), 2);
    for (_, of_key) in both.by_key() {
        let edn = exported(&of_key, "jepsen-edn").unwrap();
        assert_eq!(knossos(&edn), Ok(true), "{}", String::from_utf8_lossy(&edn));
        let again = import::read(&edn[..], None, None).unwrap();
        assert_eq!(summarize(&again.history), summarize(&of_key));
    }
    let edn = exported(&both, "jepsen-edn").unwrap();
    assert!(knossos(&edn).is_err(), "{}", String::from_utf8_lossy(&edn));
}

#[test]
fn trace_has_faults_states_and_leaders() {
    let events = [
        EventBody::Invoke(Operation::Read { key: "k".into() }),
        nemesis(0),
        nemesis(1),
        nemesis(2),
    ];
    let events = events
        .into_iter()
        .enumerate()
        .map(|(at, body)| HistoryEvent {
            index: at as u64,
            time: at as u64 * 1_500,
            process: if at == 0 {
                Process::Client(4)
            } else {
                Process::Nemesis
            },
            node: None,
            body,
        });
    let history = History::from_events(events).unwrap();
    let trace: Json = serde_json::from_slice(&exported(&history, "trace").unwrap()).unwrap();
    let events = trace["traceEvents"].as_array().unwrap();
    let find = |ph: &str, name: &str| events.iter().find(|e| e["ph"] == ph && e["name"] == name);
    let read = find("X", "? read k").unwrap();
    assert_eq!(
        (
            read["tid"].as_u64(),
            read["ts"].as_f64(),
            read["dur"].as_f64()
        ),
        (Some(0), Some(0.0), Some(4.5))
    );
    assert_eq!(find("b", "kill n1").unwrap()["ts"], 1.5);
    assert_eq!(find("e", "kill n1").unwrap()["ts"], 4.5);
    assert_eq!(find("X", "killed").unwrap()["ts"], 3.0);
    assert_eq!(find("X", "leader").unwrap()["ts"], 4.5);
}
