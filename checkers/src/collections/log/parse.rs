//! Parses the operations on logs and their answers from JSON.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;
use serde::Deserialize;
use serde_json::Value as Json;
use tribunal_results::{Answer, Call, History, Operation, Outcome, Scalar};

pub(crate) type OffsetMessage = (u64, Json);

#[derive(Debug)]
pub(crate) enum LogOperation {
    /// A send of a message to a log, with the assigned offset if the send was acknowledged.
    Send {
        key: Scalar,
        message: Json,
        offset: Option<u64>,
    },
    /// For each polled log: its key, the requested offset, and the returned messages.
    Poll(Vec<(Scalar, u64, Vec<OffsetMessage>)>),
    /// Offsets that a client committed.
    Commit(BTreeMap<Scalar, u64>),
    /// Offsets that the system reports as committed.
    Committed(BTreeMap<Scalar, u64>),
}

#[derive(Deserialize)]
struct SendArguments {
    key: Scalar,
    msg: Json,
}

#[derive(Deserialize)]
struct SendAnswer {
    offset: u64,
}

/// A JSON map from each log to an offset. It may be null, because Go clients encode an empty map
/// that way. Negative offsets are ignored.
#[derive(Deserialize)]
struct OffsetsByLog {
    offsets: Option<BTreeMap<Scalar, Option<i64>>>,
}

#[derive(Deserialize)]
struct PollAnswer {
    msgs: Option<BTreeMap<Scalar, Option<Vec<OffsetMessage>>>>,
}

fn from_json<T: for<'de> Deserialize<'de>>(json: &Json) -> Option<T> {
    T::deserialize(json).ok()
}

fn non_negative_offsets(offsets: OffsetsByLog) -> BTreeMap<Scalar, u64> {
    let valid = |(key, offset): (Scalar, Option<i64>)| Some((key, u64::try_from(offset?).ok()?));
    let offsets = offsets.offsets.into_iter().flatten();
    offsets.filter_map(valid).collect()
}

impl LogOperation {
    /// Parses a call; `None` if it is not about logs, or its answer has an unknown format.
    pub(super) fn from_call(call: &Call) -> Option<Self> {
        Self::parse(&call.operation, &call.outcome)
    }

    /// The offset that a poll requests for each log; empty for other operations.
    pub(crate) fn polled_offsets(operation: &Operation) -> BTreeMap<Scalar, u64> {
        match operation {
            Operation::Custom { name, value } if name == "poll" => from_json(value)
                .map(non_negative_offsets)
                .unwrap_or_default(),
            _ => BTreeMap::new(),
        }
    }

    pub(crate) fn parse(operation: &Operation, outcome: &Outcome) -> Option<Self> {
        let Operation::Custom { name, value } = operation else {
            return None;
        };
        let answer = match outcome {
            Outcome::Ok(Answer::Custom(answer)) => Some(answer),
            _ => None,
        };
        match name.as_str() {
            "send" => {
                let SendArguments { key, msg } = from_json(value)?;
                let offset = answer
                    .and_then(from_json::<SendAnswer>)
                    .map(|reply| reply.offset);
                Some(Self::Send {
                    key,
                    message: msg,
                    offset,
                })
            }
            "poll" => {
                let requested = non_negative_offsets(from_json(value)?);
                let reply: PollAnswer = from_json(answer?)?;
                let from = |key: &Scalar| requested.get(key).copied().unwrap_or(0);
                let logs = reply.msgs.into_iter().flatten();
                let polled =
                    logs.map(|(key, log)| (key.clone(), from(&key), log.unwrap_or_default()));
                Some(Self::Poll(polled.collect()))
            }
            "commit-offsets" => Some(Self::Commit(non_negative_offsets(from_json(value)?))),
            "list-committed-offsets" => {
                Some(Self::Committed(non_negative_offsets(from_json(answer?)?)))
            }
            _ => None,
        }
    }
}

/// Returns a description of the parse error if the answer to a custom operation is malformed.
pub(super) fn answer_format_error(call: &Call) -> Option<String> {
    let Outcome::Ok(Answer::Custom(answer)) = &call.outcome else {
        return None;
    };
    call.operation.parse_answer(Some(answer.clone())).err()
}

/// The log and the message of a `send`, if the message is a number or a string.
pub(crate) fn sent_message(call: &Call) -> Option<(Scalar, Scalar)> {
    match LogOperation::from_call(call)? {
        LogOperation::Send { key, message, .. } => Some((key, from_json(&message)?)),
        _ => None,
    }
}

/// The messages that a `poll` returned, each with its log. Only numbers and strings are included.
pub(crate) fn polled_messages(call: &Call) -> Vec<(Scalar, Scalar)> {
    let Some(LogOperation::Poll(logs)) = LogOperation::from_call(call) else {
        return Vec::new();
    };
    let messages = logs.iter().flat_map(|(key, _, messages)| {
        let scalars = messages
            .iter()
            .filter_map(|(_, message)| from_json(message));
        scalars.map(|message| (key.clone(), message))
    });
    messages.collect()
}

/// Counts the polls that returned a message which another client had sent.
pub(crate) fn count_cross_client_polls(history: &History) -> u64 {
    let mut senders: FxHashMap<String, u64> = FxHashMap::default();
    let mut count = 0;
    for call in history.calls() {
        match LogOperation::from_call(call) {
            Some(LogOperation::Send { message, .. }) => {
                senders.insert(message.to_string(), call.process);
            }
            Some(LogOperation::Poll(logs)) => {
                let mut messages = logs.iter().flat_map(|(_, _, messages)| messages);
                let is_from_other_client = |(_, message): &OffsetMessage| {
                    let sender = senders.get(&message.to_string());
                    sender.is_some_and(|sender| *sender != call.process)
                };
                count += u64::from(messages.any(is_from_other_client));
            }
            _ => {}
        }
    }
    count
}
