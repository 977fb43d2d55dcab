//! Parses the operations on logs and their answers from JSON.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;
use serde::Deserialize;
use serde_json::Value as Json;
use tribunal_results::{Answer, Call, History, Operation, Outcome, Scalar};

pub(crate) type OffsetMessage = (u64, Json);

#[derive(Debug)]
pub(crate) enum LogOperation {
    /// A message, and its offset if it was acknowledged.
    Send {
        key: Scalar,
        message: Json,
        offset: Option<u64>,
    },
    /// What a poll returned of each log, with the requested offset.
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

/// Offsets by log. Go encodes an empty map or list as null. Negative offsets are ignored.
#[derive(Deserialize)]
struct OffsetsByLog {
    offsets: Option<BTreeMap<Scalar, Option<i64>>>,
}

#[derive(Deserialize)]
struct PollAnswer {
    msgs: Option<BTreeMap<Scalar, Option<Vec<OffsetMessage>>>>,
}

fn read<T: for<'de> Deserialize<'de>>(json: &Json) -> Option<T> {
    T::deserialize(json).ok()
}

fn known(offsets: OffsetsByLog) -> BTreeMap<Scalar, u64> {
    let known = |(key, offset): (Scalar, Option<i64>)| Some((key, u64::try_from(offset?).ok()?));
    let offsets = offsets.offsets.into_iter().flatten();
    offsets.filter_map(known).collect()
}

impl LogOperation {
    /// Parses a call; `None` if it is not about logs, or its answer has an unknown format.
    pub(super) fn of(call: &Call) -> Option<Self> {
        Self::parse(&call.operation, &call.outcome)
    }

    /// The offset from which a poll asks for each log; empty for other operations.
    pub(crate) fn polled_offsets(operation: &Operation) -> BTreeMap<Scalar, u64> {
        match operation {
            Operation::Custom { name, value } if name == "poll" => {
                read(value).map(known).unwrap_or_default()
            }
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
                let SendArguments { key, msg } = read(value)?;
                let offset = answer.and_then(read::<SendAnswer>).map(|told| told.offset);
                Some(Self::Send {
                    key,
                    message: msg,
                    offset,
                })
            }
            "poll" => {
                let asked = known(read(value)?);
                let told: PollAnswer = read(answer?)?;
                let from = |key: &Scalar| asked.get(key).copied().unwrap_or(0);
                let logs = told.msgs.into_iter().flatten();
                let seen =
                    logs.map(|(key, log)| (key.clone(), from(&key), log.unwrap_or_default()));
                Some(Self::Poll(seen.collect()))
            }
            "commit-offsets" => Some(Self::Commit(known(read(value)?))),
            "list-committed-offsets" => Some(Self::Committed(known(read(answer?)?))),
            _ => None,
        }
    }
}

/// What is wrong with the shape of an answer about logs, if anything is.
pub(super) fn shape_error(call: &Call) -> Option<String> {
    let Outcome::Ok(Answer::Custom(answer)) = &call.outcome else {
        return None;
    };
    call.operation.parse_answer(Some(answer.clone())).err()
}

/// The log and the message of a `send`, if that is a number or a text.
pub(crate) fn sent(call: &Call) -> Option<(Scalar, Scalar)> {
    match LogOperation::of(call)? {
        LogOperation::Send { key, message, .. } => Some((key, read(&message)?)),
        _ => None,
    }
}

/// The messages that a `poll` returned, each with its log, if they are numbers or texts.
pub(crate) fn polled(call: &Call) -> Vec<(Scalar, Scalar)> {
    let Some(LogOperation::Poll(logs)) = LogOperation::of(call) else {
        return Vec::new();
    };
    let messages = logs.iter().flat_map(|(key, _, messages)| {
        let scalars = messages.iter().filter_map(|(_, message)| read(message));
        scalars.map(|message| (key.clone(), message))
    });
    messages.collect()
}

/// How many polls returned a message that another client had sent.
pub(crate) fn cross_polls(history: &History) -> u64 {
    let mut senders: FxHashMap<String, u64> = FxHashMap::default();
    let mut crossings = 0;
    for call in history.calls() {
        match LogOperation::of(call) {
            Some(LogOperation::Send { message, .. }) => {
                senders.insert(message.to_string(), call.process);
            }
            Some(LogOperation::Poll(logs)) => {
                let mut messages = logs.iter().flat_map(|(_, _, messages)| messages);
                let is_others = |(_, message): &OffsetMessage| {
                    let sender = senders.get(&message.to_string());
                    sender.is_some_and(|sender| *sender != call.process)
                };
                crossings += u64::from(messages.any(is_others));
            }
            _ => {}
        }
    }
    crossings
}
