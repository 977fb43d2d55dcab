//! Descriptions of calls for people.

mod faults;
pub(crate) mod meanwhile;

use std::fmt::Display;

use tribunal_results::position::EventPosition;
use tribunal_results::{Call, EventStamp, Nanos, OperationKind, Outcome};

/// How much of each end of a long answer is shown.
const ANSWER_END_CHARS: usize = 80;

/// The longest error text that a sentence quotes, in characters.
pub(crate) const ERROR_LENGTH_MAX: usize = 200;

/// A call by its client and its invocation: `p3's txn at 0.120 s (event 17)`. Many may begin
/// within a millisecond; the event is its own.
pub(crate) fn name(call: &Call) -> String {
    let when = seconds(call.invoked.time);
    let event = match EventPosition::of(call.invoked.time) {
        Some(_) => String::new(),
        None => format!(" (event {})", call.event()),
    };
    let what = match call.operation.kind() {
        OperationKind::TableTxn => OperationKind::Txn,
        kind => kind,
    };
    format!("p{}'s {what} at {when}{event}", call.process)
}

/// The client: `p4`, or `the beginning` for calls before the history.
fn client(call: &Call) -> String {
    match call.process {
        Call::BEFORE => "the beginning".to_owned(),
        process => format!("p{process}"),
    }
}

/// A time in seconds with three decimals: `12.402 s`; with more if it is less than a millisecond.
/// In a history without times, the position in its file: `line 12`.
pub(crate) fn seconds(nanos: Nanos) -> String {
    if let Some(position) = EventPosition::of(nanos) {
        return position.to_string();
    }
    let millis = nanos / 1_000_000;
    match (millis, nanos) {
        (0, 0) => "0 s".to_owned(),
        (0, _) => format!("0.{nanos:09}").trim_end_matches('0').to_owned() + " s",
        _ => format!("{}.{:03} s", millis / 1000, millis % 1000),
    }
}

/// Nanoseconds in milliseconds, with three decimals.
pub(crate) fn milliseconds(nanos: Nanos) -> f64 {
    (nanos / 1000) as f64 / 1000.0
}

/// The node in brackets, with a space before; empty if the client has no fixed node.
pub(crate) fn place(call: &Call) -> String {
    call.node
        .as_ref()
        .map(|node| format!(" ({node})"))
        .unwrap_or_default()
}

/// When the call ended; its invocation if the record ends first.
pub(crate) fn ended(call: &Call) -> Nanos {
    call.completed.unwrap_or(call.invoked).time
}

/// The call with its answer, to begin a sentence: `p4's read k7 → 3`.
pub(crate) fn whose(call: &Call) -> String {
    format!("{}'s {}{}", client(call), call.operation, answer(call))
}

/// The answer, with an arrow and a space before; empty if it has no value.
fn answer(call: &Call) -> String {
    let answer = match &call.outcome {
        Outcome::Ok(answer) => answer.to_string(),
        Outcome::Fail(_) => "refused".into(),
        Outcome::Info(_) => "unknown".into(),
    };
    let answer = shortened(answer);
    let arrow = if answer.is_empty() { "" } else { " → " };
    format!("{arrow}{answer}")
}

/// Keeps both ends of a long answer: the newest elements of a list are at its end.
fn shortened(answer: String) -> String {
    let head = answer.char_indices().nth(ANSWER_END_CHARS);
    let tail = answer.char_indices().nth_back(ANSWER_END_CHARS);
    let Some(((head, _), (tail, _))) = head.zip(tail) else {
        return answer;
    };
    let cut = answer[..head].rfind(", ").unwrap_or(head);
    let resumed = answer[tail..].find(", ").map_or(tail, |at| tail + at);
    if head + ANSWER_END_CHARS > tail {
        return answer;
    }
    format!("{}, …{}", &answer[..cut], &answer[resumed..])
}

/// What a read returned: `p4 read k7 → 3 at 12.402 s (n2)`; or when another operation returned.
pub(crate) fn done(call: &Call) -> String {
    if call.operation.kind() != OperationKind::Read {
        return returned(call);
    }
    format!(
        "{} {}{} at {}{}",
        client(call),
        call.operation,
        answer(call),
        seconds(ended(call)),
        place(call)
    )
}

/// When a call returned, and its answer: `p4's read k7 → 3 returned at 12.402 s (n2)`.
pub(crate) fn returned(call: &Call) -> String {
    let verb = match (call.operation.kind(), call.is_ok()) {
        (OperationKind::Write, true) => "was acknowledged",
        _ => "returned",
    };
    let (when, place) = (seconds(ended(call)), place(call));
    format!("{} {verb} at {when}{place}", whose(call))
}

/// When a call was acknowledged: `p1's write k7 = 5 was acknowledged at 11.980 s (n1)`.
pub(crate) fn acknowledged(call: &Call) -> String {
    let when = seconds(ended(call));
    format!(
        "{}'s {} was acknowledged at {when}{}",
        client(call),
        call.operation,
        place(call)
    )
}

/// When a call was invoked: `p1's write k7 = 5 was invoked at 11.930 s (n1)`.
pub(crate) fn invoked(call: &Call) -> String {
    let when = seconds(call.invoked.time);
    format!(
        "{}'s {} was invoked at {when}{}",
        client(call),
        call.operation,
        place(call)
    )
}

/// When it began: `p1's write k7 = 5 began at 11.930 s (n1)`.
pub(crate) fn began(call: &Call) -> String {
    let (when, place) = (seconds(call.invoked.time), place(call));
    format!("{} began at {when}{place}", whose(call))
}

/// How long it took: `p1's write k7 = 5 began at 11.930 s (n1) and returned at 11.980 s`.
pub(crate) fn lasted(call: &Call) -> String {
    format!("{} and returned at {}", began(call), seconds(ended(call)))
}

/// `1 key`, `2 keys`.
pub(crate) fn count(n: usize, noun: &str) -> String {
    if n == 1 {
        format!("1 {noun}")
    } else {
        format!("{n} {noun}s")
    }
}

/// Says that no order of the `total` calls of an anomaly explains an answer.
pub(crate) fn impossible_in_any_order(total: usize, object: impl Display) -> String {
    match total {
        0 | 1 => format!("which no operation on {object} explains"),
        _ => format!("which is impossible in every order of these {total} operations on {object}"),
    }
}

/// `is` or `are`.
pub(crate) const fn are(n: usize) -> &'static str {
    if n == 1 { "is" } else { "are" }
}

/// The events and the span of an anomaly's calls. What was there before the history has no event.
pub(crate) fn extent(calls: &[&Call]) -> (Vec<u64>, (Nanos, Nanos)) {
    let own = || calls.iter().filter(|call| call.is_recorded());
    let mut events: Vec<u64> = own().map(|call| call.event()).collect();
    events.sort_unstable();
    events.dedup();
    // Of a history without times, the events.
    let time = |call: &Call, stamp: EventStamp| match EventPosition::of(stamp.time) {
        Some(_) => stamp.index - call.moved,
        None => stamp.time,
    };
    let from = own().map(|call| time(call, call.invoked)).min();
    let to = own().map(|call| time(call, call.completed.unwrap_or(call.invoked)));
    let to = to.max();
    (events, (from.unwrap_or_default(), to.unwrap_or_default()))
}
