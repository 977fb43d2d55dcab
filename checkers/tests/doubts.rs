//! A violation must hold whatever the answers mean that the suite does not describe.

use serde_json::Value as Json;
use tribunal_checkers::{Budget, find, judge};
use tribunal_results::history::journal::{self, JournalHeader, JournalWriter};
use tribunal_results::history::notes::CallNotes;
use tribunal_results::operation::reply::{ReplyShape, ReplySource};
use tribunal_results::verdict::gap_tally::WRONG_ANSWERS;
use tribunal_results::{
    Answer, EventBody, HistoryEvent, Operation, OperationKind, Outcome, Process, RunRecord,
    Validity, Verdict,
};

/// Each call has its process, its operation, its argument, and the body of its response. Calls do not overlap.
fn record(calls: &str) -> RunRecord {
    let mut writer = JournalWriter::new(&JournalHeader::new(None, Vec::new())).unwrap();
    for call in calls.split(';') {
        let words = Vec::from_iter(call.trim().splitn(4, ' '));
        let parse = |text: &str| serde_json::from_str::<Json>(text).ok();
        let kind = OperationKind::from_name(words[1]).unwrap();
        let operation = Operation::parse(kind, Some("k".into()), parse(words[2])).unwrap();
        let body = parse(words[3]).unwrap_or_else(|| words[3].into());
        let pointer = body.get("value").map(|_| "/value");
        let outcome = match ReplyShape::of(kind) {
            ReplyShape::Data => {
                let value = body.pointer(pointer.unwrap_or_default()).cloned();
                operation.read_reply(value, ReplySource::Acknowledged)
            }
            _ => Outcome::Ok(Answer::Done),
        };
        let notes = CallNotes {
            doubts: operation.find_doubts(&body, pointer),
            ..CallNotes::default()
        };
        let invocation = EventBody::Invoke(operation.clone());
        for body in [invocation, EventBody::Complete(operation, outcome)] {
            let event = HistoryEvent {
                index: writer.next_index(),
                time: writer.next_index() * 1_000_000,
                process: Process::Client(words[0].parse().unwrap()),
                node: None,
                body,
            };
            writer.append_with_notes(&event, notes.clone()).unwrap();
        }
    }
    let history = journal::read(writer.take().as_slice()).unwrap().history;
    RunRecord {
        is_run: true,
        ..history.into()
    }
}

fn verdict_of(checker: &str, record: &RunRecord) -> Verdict {
    judge(find(checker).unwrap(), record, Budget::default())
}

/// The checker, the calls, and the line that the verdict suggests. Without doubts, each is a violation.
const WITHDRAWN: &str = r#"
    linearizable | 0 read - ""; 0 write 1 OK; 0 read - 1 | `absent: [{ is: "" }]` to `read`
    linearizable | 0 read - {"value":0}; 0 write 0 OK | `absent: [{ at: /value, is: 0 }]`
    linearizable | 0 read - Key k1 not found | `absent: [{ contains: "not found" }]`
    linearizable | 0 read - Error: no rows in result set | `absent: [
    linearizable | 0 write 1 OK; 0 read - not the leader | `fail: [{ is: "not the leader" }]` to `read`
    linearizable | 0 write 1 OK; 0 read - please hold on | `fail: [{ is: "please hold on" }]`
    linearizable | 0 write 1 OK; 0 read - {"value":null,"error":"busy"} | `fail: [{ at: /error, is: "busy" }]`
    linearizable | 0 write 1 {"ok":true}; 0 write 2 {"ok":false}; 0 read - 1 | `info: [{ at: /ok, is: false }]` to `write`
    linearizable | 0 write 1 OK; 0 write 2 ErrWrongLeader; 0 read - 1 | `info: [{ is: "ErrWrongLeader" }]`
    linearizable | 0 write 1 {"code":0}; 0 write 2 {"code":503}; 0 read - 1 | `info: [{ at: /code, is: 503 }]`
    linearizable | 0 write 1 true; 0 write 2 null; 0 read - 1 | `info: [{ is: null }]`
    linearizable | 0 write 1 null; 0 cas [2,3] false; 0 read - 1 | `refused: [{ is: false }]` to `cas`
    linearizable | 0 write 1 {}; 0 cas [2,3] {"swapped":false} | `refused: [{ at: /swapped, is: false }]`
    linearizable | 0 write 1 {}; 0 cas [1,2] 1; 0 cas [1,3] 0 | `refused: [{ is: 0 }]`
    linearizable | 0 append 1 true; 0 append 2 false; 0 elements - [1] | `info: [{ is: false }]` to `append`
    linearizable | 0 write 1 true; 0 write 2 true; 0 write 3 false; 0 read - 3; 0 write 4 true; 0 write 5 false; 0 read - 4 | `info: [{ is: false }]`
    linearizable | 0 write 1 OK; 0 write 2 {"redirect":"127.0.0.1:8001"}; 0 read - 1 | at: /redirect
    linearizable | 0 write 1 OK; 0 read - NOTLEADER | `fail: [{ is: "NOTLEADER" }]`
    linearizable | 0 write 1 OK; 0 read - {"value":null,"error":{"code":"busy","id":"a1"}} | at: /error/code
    linearizable | 0 enqueue 1 OK; 0 dequeue - 1; 0 dequeue - "" | `absent: [{ is: "" }]` to `dequeue`
    linearizable | 0 enqueue 1 OK; 0 enqueue 2 queue is full; 0 dequeue - 1; 0 dequeue - null | to `enqueue`
    linearizable | 0 pop - EMPTY | `absent: [{ is: "EMPTY" }]` to `pop`
    linearizable | 0 add 1 OK; 0 contains 1 {"value":false,"error":"busy"} | to `contains`
    set-full | 0 add 1 {"ok":true}; 0 add 2 {"ok":false}; 0 members - [1] | to `add`
    set-full | 0 add 1 OK; 0 members - [1]; 0 members - {"value":[],"error":"no leader"} | to `members`
    counter | 0 increment 1 true; 0 increment 1 false; 0 count - 1 | to `increment`
    counter | 0 count - -1; 0 increment 1 OK; 0 count - 1 | `absent: [{ is: -1 }]` to `count`
    counter | 0 increment 1 OK; 0 count - {"value":0,"error":"busy"} | to `count`
    total-queue | 0 enqueue 1 true; 0 enqueue 2 false; 0 drain - [1] | to `enqueue`
    unique-ids | 0 generate - 1; 0 generate - busy; 0 generate - busy | to `generate`
    mutual-exclusion | 0 try-acquire - true; 1 try-acquire - false; 1 release - false; 0 release - true | `refused: [{ is: false }]`
    mutual-exclusion | 0 try-acquire - {"granted":true}; 1 try-acquire - {"granted":false}; 1 release - {}; 0 release - {} | `refused: [{ at: /granted, is: false }]`
    mutual-exclusion | 0 try-acquire - acquired; 1 try-acquire - held; 1 release - OK; 0 release - OK | `refused: [{ is: "held" }]`"#;

/// These hold under both readings, or the history shows what the answer means.
const VIOLATIONS: &str = r#"
    linearizable | 0 read - ""; 0 write 1 OK; 0 read - ""
    linearizable | 0 write 1 OK; 0 read - garbage
    linearizable | 0 read - 7
    linearizable | 0 write 0 OK; 0 write 1 OK; 0 read - 0
    linearizable | 0 write 1 OK; 0 read - {"value":null,"error":"no such key"}
    linearizable | 0 write 1 null; 0 write 2 null; 0 read - null
    linearizable | 0 write 1 {}; 0 read - 1; 0 write 2 {}; 0 read - 1; 0 write 3 OK
    linearizable | 0 write 1 false; 0 read - 1; 0 write 2 false; 0 read - 1; 0 write 3 true
    linearizable | 0 write 1 true; 0 write 2 false; 0 write 3 true; 0 read - 1
    linearizable | 0 write 1 OK; 0 cas [2,3] false; 0 cas [2,4] true
    linearizable | 0 write 1 {"ok":true,"msg":"by the leader"}; 0 read - 1; 0 write 2 {"ok":true,"msg":"sent to the leader"}; 0 read - 2; 0 write 3 {"ok":true,"msg":"by the leader"}; 0 read - 2
    linearizable | 0 write 1 OK; 0 read - {"value":null,"state":"leader"}
    linearizable | 0 enqueue 1 OK; 0 dequeue - ""
    linearizable | 0 enqueue 1 OK; 0 dequeue - 1; 0 dequeue - ""; 0 dequeue - 1
    set-full | 0 add 1 {"ok":true}; 0 add 2 {"ok":false}; 0 members - []
    counter | 0 increment 1 null; 0 count - 1; 0 increment 1 null; 0 count - 1
    counter | 0 increment 1 true; 0 increment 1 false; 0 count - 0
    counter | 0 increment 1 OK; 0 count - -1
    mutual-exclusion | 0 try-acquire - {}; 1 try-acquire - {}; 1 release - {}; 0 release - {}
    mutual-exclusion | 0 try-acquire - true; 1 try-acquire - false; 1 release - false; 2 try-acquire - true; 2 release - true; 0 release - true"#;

fn rows(table: &str) -> impl Iterator<Item = Vec<&str>> {
    let lines = table.trim().lines();
    lines.map(|line| line.trim().split(" | ").collect())
}

#[test]
fn a_violation_that_needs_the_literal_reading_is_a_required_gap() {
    for row in rows(WITHDRAWN) {
        let (record, checker) = (record(row[1]), find(row[0]).unwrap());
        let literal = checker.check(&record, Budget::default());
        assert_eq!(literal.validity, Validity::Invalid, "{row:?}");
        let verdict = verdict_of(row[0], &record);
        assert_eq!(verdict.validity, Validity::Unknown, "{row:?}");
        assert!(verdict.summary.contains(row[2]), "{row:?}: {verdict:?}");
        let gap = &verdict.gaps[0];
        assert!(gap.is_required && gap.subject.as_deref() == Some(WRONG_ANSWERS));
    }
}

#[test]
fn a_violation_under_both_readings_stays() {
    for row in rows(VIOLATIONS) {
        let verdict = verdict_of(row[0], &record(row[1]));
        assert_eq!(verdict.validity, Validity::Invalid, "{row:?}: {verdict:?}");
    }
}

#[test]
fn the_start_of_a_history_does_not_show_that_an_answer_is_the_only_one() {
    let start = RunRecord {
        is_run: false,
        ..record("0 write 1 null; 0 read - null")
    };
    let verdict = verdict_of("linearizable", &start);
    assert_eq!(verdict.validity, Validity::Unknown);
}
