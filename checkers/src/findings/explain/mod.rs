//! Human-readable descriptions of calls.

use std::fmt::Display;
use std::ops::Range;

use tribunal_results::history::EventPosition;
use tribunal_results::{Call, EventStamp, Nanos, OperationKind, Outcome};

/// When a long answer is shortened, this many characters are kept at its start, and as many at its
/// end.
const ANSWER_END_CHARS: usize = 80;
/// The most bytes of brackets and their labels that are kept of the middle of a long answer.
const STRUCTURE_BYTES_MAX: usize = 160;

/// The longest error text that a sentence quotes, in characters.
pub(crate) const ERROR_LENGTH_MAX: usize = 200;

/// Identifies a call by its client and invocation: `p3's txn at 0.120 s (event 17)`. The event
/// number distinguishes calls that start within the same millisecond.
pub(crate) fn call_name(call: &Call) -> String {
    let time = format_seconds(call.invoked.time);
    let event = match EventPosition::of(call.invoked.time) {
        Some(_) => String::new(),
        None => format!(" (event {})", call.event()),
    };
    let shown_kind = match call.operation.kind() {
        OperationKind::TableTxn => OperationKind::Txn,
        kind => kind,
    };
    format!("p{}'s {shown_kind} at {time}{event}", call.process)
}

/// The display name of a call's client: `p4`, or `the beginning` for calls that set up the initial
/// state.
pub(crate) fn client_name(call: &Call) -> String {
    match call.process {
        Call::BEFORE => "the beginning".to_owned(),
        process => format!("p{process}"),
    }
}

/// Formats a time in seconds with three decimals (`12.402 s`), or with more decimals if it is below
/// a millisecond. In a history without timestamps, `nanos` encodes the event's position in its
/// file, and that position is shown instead (`line 12`).
pub(crate) fn format_seconds(nanos: Nanos) -> String {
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

/// Converts nanoseconds to milliseconds, with three decimals.
pub(crate) fn to_milliseconds(nanos: Nanos) -> f64 {
    (nanos / 1000) as f64 / 1000.0
}

/// Returns the name of the call's node in parentheses after a space, for appending to a sentence.
/// Returns an empty string if the client has no fixed node.
pub(crate) fn node_suffix(call: &Call) -> String {
    call.node
        .as_ref()
        .map(|node| format!(" ({node})"))
        .unwrap_or_default()
}

/// The completion time of a call, or its invocation time if the record ends first.
pub(crate) fn end_time(call: &Call) -> Nanos {
    call.completed.unwrap_or(call.invoked).time
}

/// Formats a call with its result, as the subject of a sentence: `p4's read k7 → 3`.
pub(crate) fn call_with_result(call: &Call) -> String {
    format!(
        "{}'s {}{}",
        client_name(call),
        call.operation,
        answer_suffix(call)
    )
}

/// `refused`, with the application's answer: `refused (status 409: "taken")`.
pub(crate) fn describe_refusal(answer: &serde_json::Value) -> String {
    let detail = match (answer["status"].as_u64(), answer.get("body")) {
        _ if answer.is_null() => return "refused".into(),
        (Some(status), Some(body)) if body.is_null() => format!("status {status}"),
        (Some(status), Some(body)) => format!("status {status}: {body}"),
        _ => answer.to_string(),
    };
    format!("refused ({})", elide_middle(detail))
}

/// Returns an arrow followed by the call's result, for appending to the text of its operation, such
/// as ` → 3`. Returns an empty string if the call succeeded without returning a value.
fn answer_suffix(call: &Call) -> String {
    let answer = match &call.outcome {
        Outcome::Ok(answer) => answer.to_string(),
        Outcome::Fail(reason) => describe_refusal(&reason.refusal_answer().unwrap_or_default()),
        Outcome::Info(_) => "unknown".into(),
    };
    let answer = elide_middle(answer);
    let arrow = if answer.is_empty() { "" } else { " → " };
    format!("{arrow}{answer}")
}

/// Elides the middle of a long answer. The end is kept because it holds a list's newest elements.
pub(crate) fn elide_middle(answer: String) -> String {
    let head = answer.char_indices().nth(ANSWER_END_CHARS);
    let tail = answer.char_indices().nth_back(ANSWER_END_CHARS);
    let Some(((head, _), (tail, _))) = head.zip(tail) else {
        return answer;
    };
    let cut = answer[..head].rfind(',').unwrap_or(head);
    let resumed = answer[tail..].find(',').map_or(tail, |at| tail + at);
    if head + ANSWER_END_CHARS > tail {
        return answer;
    }
    // JSON has no space after a comma.
    let space = if answer[cut..].starts_with(", ") {
        " "
    } else {
        ""
    };
    let (mut text, middle) = (answer[..cut].to_owned(), &answer[cut..resumed]);
    let mut kept = find_unmatched_brackets(middle);
    if kept.iter().map(Range::len).sum::<usize>() > STRUCTURE_BYTES_MAX {
        return format!("{text},{space}…");
    }
    kept.push(middle.len()..middle.len());
    let mut end = 0;
    for range in kept {
        let omitted = &middle[end..range.start];
        if matches!(omitted, "" | ",") {
            text += omitted;
        } else {
            if omitted.starts_with(',') {
                text.extend([",", space]);
            }
            text += if omitted.ends_with(',') {
                "…,"
            } else {
                "…"
            };
        }
        end = range.end;
        text += &middle[range];
    }
    text + &answer[resumed..]
}

/// The brackets without a partner, in order, each opening one with its label. Omitting them would join two lists.
fn find_unmatched_brackets(text: &str) -> Vec<Range<usize>> {
    let (mut closing, mut opening, mut label) = (Vec::new(), Vec::new(), 0);
    for (at, mark) in text.match_indices(['[', '{', ']', '}', ',']) {
        let end = at + mark.len();
        if matches!(mark, "[" | "{") {
            opening.push(label..end);
        } else if mark != "," && opening.pop().is_none() {
            closing.push(at..end);
        }
        label = end;
    }
    closing.append(&mut opening);
    closing
}

/// Describes who made a call, what it returned, when, and on which node. A read gets the short form
/// `p4 read k7 → 3 at 12.402 s (n2)`; other calls are passed to [`describe_return`].
pub(crate) fn describe_result(call: &Call) -> String {
    if call.operation.kind() != OperationKind::Read {
        return describe_return(call);
    }
    format!(
        "{} {}{} at {}{}",
        client_name(call),
        call.operation,
        answer_suffix(call),
        format_seconds(end_time(call)),
        node_suffix(call)
    )
}

/// Returns a clause that says what a call returned, when, and on which node, such as `p4's read k7
/// → 3 returned at 12.402 s (n2)`.
pub(crate) fn describe_return(call: &Call) -> String {
    let verb = match (call.operation.kind(), call.is_ok()) {
        (OperationKind::Write, true) => "was acknowledged",
        _ => "returned",
    };
    let (time, place) = (format_seconds(end_time(call)), node_suffix(call));
    format!("{} {verb} at {time}{place}", call_with_result(call))
}

/// Returns a clause that says when and on which node a call was acknowledged, such as `p1's write
/// k7 = 5 was acknowledged at 11.980 s (n1)`.
pub(crate) fn describe_ack(call: &Call) -> String {
    let (client, operation) = (client_name(call), &call.operation);
    let (time, node) = (format_seconds(end_time(call)), node_suffix(call));
    format!("{client}'s {operation} was acknowledged at {time}{node}")
}

/// Returns a clause that says when and on which node a call was invoked, such as `p1's write k7 = 5
/// was invoked at 11.930 s (n1)`.
pub(crate) fn describe_invoke(call: &Call) -> String {
    let (client, operation) = (client_name(call), &call.operation);
    let (time, node) = (format_seconds(call.invoked.time), node_suffix(call));
    format!("{client}'s {operation} was invoked at {time}{node}")
}

/// Returns a clause that says when and on which node a call began. Unlike [`describe_invoke`], it
/// includes the call's result, as in `p4's read k7 → 3 began at 11.930 s (n1)`.
pub(crate) fn describe_start(call: &Call) -> String {
    let (time, place) = (format_seconds(call.invoked.time), node_suffix(call));
    format!("{} began at {time}{place}", call_with_result(call))
}

/// Returns a clause that says when a call began and when it returned, such as `p1's write k7 = 5
/// began at 11.930 s (n1) and returned at 11.980 s`.
pub(crate) fn describe_interval(call: &Call) -> String {
    let (call_began, return_time) = (describe_start(call), format_seconds(end_time(call)));
    format!("{call_began} and returned at {return_time}")
}

/// Formats the number `n` followed by the noun, which gets a plural `s` unless `n` is 1.
/// Unlike reports, verdicts write numbers without thousands separators.
pub(crate) fn pluralize(n: usize, noun: &str) -> String {
    if n == 1 {
        format!("1 {noun}")
    } else {
        format!("{n} {noun}s")
    }
}

/// A relative clause that says that a result cannot be explained by any order of `total` operations
/// on `object`: `which is impossible in every order of these 3 operations on k7`.
pub(crate) fn no_valid_order_clause(total: usize, object: impl Display) -> String {
    match total {
        0 | 1 => format!("which no operation on {object} explains"),
        _ => format!("which is impossible in every order of these {total} operations on {object}"),
    }
}

/// Returns the verb that agrees with a subject of `n` things: `is` for one, otherwise `are`.
pub(crate) const fn is_or_are(n: usize) -> &'static str {
    if n == 1 { "is" } else { "are" }
}

/// The event numbers and the time span of an anomaly's calls. Calls that set up the initial state
/// have no event and are skipped.
pub(crate) fn events_and_span(calls: &[&Call]) -> (Vec<u64>, (Nanos, Nanos)) {
    let recorded = || calls.iter().filter(|call| call.is_recorded());
    let mut events: Vec<u64> = recorded().map(|call| call.event()).collect();
    events.sort_unstable();
    events.dedup();
    // If the history has no timestamps, express the span in event numbers instead.
    let time = |call: &Call, stamp: EventStamp| match EventPosition::of(stamp.time) {
        Some(_) => stamp.index - call.moved,
        None => stamp.time,
    };
    let from = recorded().map(|call| time(call, call.invoked)).min();
    let to = recorded().map(|call| time(call, call.completed.unwrap_or(call.invoked)));
    let to = to.max();
    (events, (from.unwrap_or_default(), to.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_of_two_keys_are_never_joined() {
        let [x, y] = ["1", "2"].map(|it| [it; 100].join(", "));
        let text = elide_middle(format!("{{r x → [{x}], r y → [{y}]}}"));
        assert!(text.contains("1, …], r y → […, 2"), "{text}");
        let text = elide_middle(format!("{{r x → [{x}], r z → [3], r y → [{y}]}}"));
        assert!(text.contains("1, …], …, r y → […, 2"), "{text}");
    }

    #[test]
    fn a_long_list_is_cut_between_its_elements() {
        for separator in [",", ", "] {
            let text = elide_middle(["123456"; 100].join(separator));
            let mut elements: Vec<&str> = text.split(separator).collect();
            elements.dedup();
            assert_eq!(elements, ["123456", "…", "123456"]);
        }
    }
}
