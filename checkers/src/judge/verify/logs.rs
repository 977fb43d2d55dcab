//! Verifies contradictions between custom operations: logs, echoes and test commands.

use serde_json::Value as Json;
use tribunal_results::operation::test_command::TestCommand;
use tribunal_results::{Call, Operation, RunRecord, Scalar};

use super::answers::custom_answer;
use super::effect_deadline;

/// An offset and its message, as a call reports them.
type ReportedMessage<'a> = (u64, &'a Json);

/// Whether the responses to these custom operations contradict each other or their own requests.
/// `key` is the log that the contradiction is about, if any.
pub(super) fn are_results_contradictory(
    record: &RunRecord,
    key: Option<&Scalar>,
    calls: &[&Call],
) -> bool {
    let key = key.map(ToString::to_string).unwrap_or_default();
    let history = record.history.calls();
    match calls {
        [call] if is_custom_operation(call, "echo") => {
            custom_answer(call).is_some_and(|answer| Some(answer) != custom_arguments(call))
        }
        [call] if is_custom_operation(call, TestCommand::OPERATION) => {
            let end = custom_answer(call).and_then(|answer| answer.get("exit"));
            end.is_some_and(|code| code != 0)
        }
        [call] => is_log_response_invalid(history, call, &key),
        [first, second] => {
            let is_skipped = |source: &Call, poll: &Call| {
                let mut reported = reported_messages(source, &key).into_iter();
                reported.any(|reported| skips_offset(poll, &key, reported.0))
            };
            let has_decrease = |first: &Call, second: &Call| {
                let both = (
                    reported_messages(first, &key),
                    reported_messages(second, &key),
                );
                let are_sent =
                    is_custom_operation(first, "send") && is_custom_operation(second, "send");
                let are_sequential =
                    first.process == second.process && first.invoked < second.invoked;
                are_sent
                    && are_sequential
                    && both.0.first().map(|it| it.0) > both.1.first().map(|it| it.0)
            };
            let is_unsent = |send: &Call, poll: &Call| {
                is_custom_operation(send, "send") && has_phantom_message(history, poll, &key)
            };
            have_offset_conflict(first, second, &key)
                || [(first, second), (second, first)]
                    .into_iter()
                    .any(|(first, second)| {
                        is_skipped(first, second)
                            || has_decrease(first, second)
                            || is_unsent(first, second)
                    })
        }
        _ => false,
    }
}

/// Whether the response to a single call is impossible for the log `key`: its offsets are out of
/// order or in conflict, or it reports a commit or a message that no client can have made.
fn is_log_response_invalid(history: &[Call], call: &Call, key: &str) -> bool {
    let offsets: Vec<u64> = reported_messages(call, key)
        .iter()
        .map(|reported| reported.0)
        .collect();
    let has_decrease = offsets.windows(2).any(|pair| pair[0] >= pair[1]);
    let is_early = offsets
        .iter()
        .any(|offset| *offset < requested_offset(call, key));
    let is_unordered = is_custom_operation(call, "poll") && (has_decrease || is_early);
    let reported = offset_for_log(custom_answer(call), key);
    let reported = reported.filter(|_| is_custom_operation(call, "list-committed-offsets"));
    let is_uncommitted = reported.is_some_and(|offset| {
        offset > 0
            && !history
                .iter()
                .any(|second| may_have_committed(second, key, offset, call))
    });
    is_unordered
        || is_uncommitted
        || has_phantom_message(history, call, key)
        || have_offset_conflict(call, call, key)
}

/// Whether a poll returned a message that no client had begun to send.
fn has_phantom_message(history: &[Call], poll: &Call, key: &str) -> bool {
    let may_send = |call: &Call, message: &Json| {
        !call.is_fail()
            && call.invoked.index < effect_deadline(poll)
            && is_send_of(call, key, message)
    };
    let is_unsent = |message: &Json| !history.iter().any(|call| may_send(call, message));
    is_custom_operation(poll, "poll")
        && reported_messages(poll, key)
            .iter()
            .any(|(_, message)| is_unsent(message))
}

/// Whether one offset holds two messages, or one message has two offsets.
fn have_offset_conflict(first: &Call, second: &Call, key: &str) -> bool {
    let (first, second) = (
        reported_messages(first, key),
        reported_messages(second, key),
    );
    let mut pairs = first
        .iter()
        .flat_map(|a| second.iter().map(move |b| (a, b)));
    // Offsets and messages must correspond one to one.
    pairs.any(|(a, b)| (a.0 == b.0) != (a.1 == b.1))
}

const fn custom_arguments(call: &Call) -> Option<&Json> {
    match &call.operation {
        Operation::Custom { value, .. } => Some(value),
        _ => None,
    }
}

fn is_custom_operation(call: &Call, expected_name: &str) -> bool {
    matches!(&call.operation, Operation::Custom { name, .. } if name == expected_name)
}

/// Whether a JSON string or number is the name of this log.
fn matches_log_key(json: &Json, key: &str) -> bool {
    match json {
        Json::String(text) => text == key,
        number => key.parse().is_ok_and(|key: Json| *number == key),
    }
}

/// The messages of the log `key` that a call reports, each with its offset: the message of an
/// acknowledged send, or the messages that a poll returned.
fn reported_messages<'a>(call: &'a Call, key: &str) -> Vec<ReportedMessage<'a>> {
    let Some((arguments, answer)) = custom_arguments(call).zip(custom_answer(call)) else {
        return Vec::new();
    };
    if is_custom_operation(call, "send") {
        let of_key = arguments
            .get("key")
            .is_some_and(|log| matches_log_key(log, key));
        let offset = answer.get("offset").and_then(Json::as_u64);
        let reported = offset.zip(arguments.get("msg")).filter(|_| of_key);
        return reported.into_iter().collect();
    }
    let messages = answer
        .get("msgs")
        .and_then(|logs| logs.get(key)?.as_array());
    let pair = |pair: &'a Json| Some((pair.get(0)?.as_u64()?, pair.get(1)?));
    let polled = messages.filter(|_| is_custom_operation(call, "poll"));
    polled.into_iter().flatten().filter_map(pair).collect()
}

/// Whether a call tries to send this message to this log, regardless of its outcome.
fn is_send_of(call: &Call, key: &str, message: &Json) -> bool {
    let arguments = custom_arguments(call).filter(|_| is_custom_operation(call, "send"));
    arguments.is_some_and(|arguments| {
        arguments
            .get("key")
            .is_some_and(|log| matches_log_key(log, key))
            && arguments.get("msg") == Some(message)
    })
}

fn offset_for_log(json: Option<&Json>, key: &str) -> Option<u64> {
    json?.get("offsets")?.get(key)?.as_u64()
}

/// The offset from which a poll requested the log.
fn requested_offset(poll: &Call, key: &str) -> u64 {
    offset_for_log(custom_arguments(poll), key).unwrap_or(0)
}

/// Whether a poll skipped an offset: the poll started at or before that offset and returned a later
/// message, but no message at that offset.
fn skips_offset(poll: &Call, key: &str, offset: u64) -> bool {
    let polled = reported_messages(poll, key);
    is_custom_operation(poll, "poll")
        && requested_offset(poll, key) <= offset
        && polled.iter().any(|reported| reported.0 > offset)
        && polled.iter().all(|reported| reported.0 != offset)
}

/// Whether `call` may have committed `offset`, or a later offset, before the
/// `list-committed-offsets` call `listing` returned.
fn may_have_committed(call: &Call, key: &str, offset: u64, listing: &Call) -> bool {
    let arguments = custom_arguments(call)
        .filter(|_| is_custom_operation(call, "commit-offsets") && !call.is_fail());
    call.invoked.index < effect_deadline(listing)
        && offset_for_log(arguments, key).is_some_and(|committed| committed >= offset)
}
