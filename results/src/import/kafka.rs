//! Translates Jepsen's and Maelstrom's `kafka` workload to the operations of the checker `log`.
//!
//! A poll in these histories does not say where it began. A consumer continues each log after the last
//! message that it got, for as long as the log stays assigned to it, so the offset can be derived.
//! Where it cannot, the poll is taken to begin at its first message, which hides no message that it
//! returned and claims no gap.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;
use serde_json::{Map, Value as Json, json};

use super::edn::EdnValue;
use super::entry::{ClientId, ImportedEvent, SEEK_TO_BEGINNING, name_of};
use super::value::{elements, integer, pair, register_value, to_json};
use crate::history::event::EventType;
use crate::{Answer, Operation, Outcome, Reason};

const SEND: &str = "send";
const POLL: &str = "poll";

/// A step such as `[:send key message]` or `[:poll]`: its name and its arguments.
type LogStep<'a> = (&'a str, Vec<&'a EdnValue>);

/// The steps of an operation; `None` unless all of them send or poll.
fn steps(value: &EdnValue) -> Option<Vec<LogStep<'_>>> {
    let steps = elements(value)?.into_iter().map(|step| {
        let mut parts = elements(step)?.into_iter();
        let name = name_of(parts.next()?).filter(|name| [SEND, POLL].contains(name))?;
        Some((name, parts.collect()))
    });
    steps.collect()
}

pub(super) fn is_log_operation(f: &str, value: &EdnValue) -> bool {
    matches!(f, SEND | POLL | "txn") && steps(value).is_some_and(|steps| !steps.is_empty())
}

pub(super) fn is_on_log(operation: &Operation) -> bool {
    matches!(operation, Operation::Custom { name, .. } if name == SEND || name == POLL)
}

pub(super) fn is_poll(operation: &Operation) -> bool {
    matches!(operation, Operation::Custom { name, .. } if name == POLL)
}

/// The operation of an invocation; `None` for a transaction of several steps, which `log` cannot judge.
pub(super) fn operation(value: &EdnValue) -> Result<Option<Operation>, String> {
    match steps(value).as_deref() {
        Some([(POLL, _)]) => Ok(Some(poll(&BTreeMap::new()))),
        Some([(_, arguments)]) => match arguments.as_slice() {
            [key, message] => Ok(Some(send(key, message))),
            _ => Err("a send must be [[:send key message]]".into()),
        },
        _ => Ok(None),
    }
}

fn send(key: &EdnValue, message: &EdnValue) -> Operation {
    Operation::Custom {
        name: SEND.into(),
        value: json!({ "key": log_name(key), "msg": to_json(message) }),
    }
}

fn poll(offsets: &BTreeMap<String, u64>) -> Operation {
    Operation::Custom {
        name: POLL.into(),
        value: json!({ "offsets": offsets }),
    }
}

/// Maelstrom writes the name of a log as a number in some events, and as a text in others.
fn log_name(key: &EdnValue) -> String {
    register_value(key).to_string()
}

/// Splits `[offset message]`.
fn placed(value: &EdnValue) -> Result<(u64, &EdnValue), String> {
    let (offset, message) = pair(value).ok_or("expected [offset message]")?;
    let offset = integer(offset).map_err(|e| format!("an offset that is {e}"))?;
    let offset = u64::try_from(offset).map_err(|_| format!("the negative offset {offset}"))?;
    Ok((offset, message))
}

/// For each consumer, the logs that are assigned to it, with the next offset if that is known.
#[derive(Debug, Default)]
pub(super) struct LogConsumers {
    positions: FxHashMap<ClientId, BTreeMap<String, Option<u64>>>,
    /// How often each operation of a consumer was invoked.
    skipped: BTreeMap<String, u64>,
    /// Whether a send or a poll has succeeded.
    has_logs: bool,
}

impl LogConsumers {
    /// Takes an event that changes a consumer but no log. Returns false for all other events.
    pub(super) fn reassign(&mut self, client: &ClientId, event: &ImportedEvent) -> bool {
        match event.f.as_ref() {
            "assign" if event.kind == EventType::Ok => {
                let before = self.positions.remove(client).unwrap_or_default();
                let logs = elements(&event.value).unwrap_or_default().into_iter();
                let positions = logs.map(log_name).map(|log| {
                    let kept = before.get(&log).copied().flatten();
                    let from_start = event.has_flag(SEEK_TO_BEGINNING).then_some(0);
                    (log, from_start.or(kept))
                });
                self.positions.insert(client.clone(), positions.collect());
            }
            "assign" if event.kind == EventType::Invoke => {}
            // After `subscribe`, the broker moves logs between consumers at any time.
            "assign" | "subscribe" | "crash" | "debug-topic-partitions" => self.forget(client),
            _ => return false,
        }
        if event.kind == EventType::Invoke {
            *self.skipped.entry(event.f.to_string()).or_default() += 1;
        }
        true
    }

    /// The operations that [`reassign`](Self::reassign) took, by name, if the history has no logs.
    /// They are then unknown operations of another workload.
    pub(super) fn unrelated(&self) -> impl Iterator<Item = (&String, &u64)> {
        self.skipped.iter().filter(|_| !self.has_logs)
    }

    /// Forgets the positions of a consumer, which an operation may have moved.
    pub(super) fn forget(&mut self, client: &ClientId) {
        self.positions.remove(client);
    }

    /// The outcome of a successful completion, and the operation with the offsets of a poll.
    pub(super) fn complete(
        &mut self,
        client: &ClientId,
        invoked: &Operation,
        value: &EdnValue,
    ) -> Result<(Operation, Outcome), String> {
        self.has_logs = true;
        let steps = steps(value).unwrap_or_default();
        let step = match steps.as_slice() {
            [(name, arguments)] => Some((*name, arguments.as_slice())),
            _ => None,
        };
        let is_poll = is_poll(invoked);
        match step {
            Some((POLL, [] | [EdnValue::Nil])) if is_poll => self.polled(client, []),
            Some((POLL, [EdnValue::Map(logs)])) if is_poll => {
                self.polled(client, logs.iter().map(|(log, form)| (log, &form.value)))
            }
            Some((SEND, [_, result])) if matches!(pair(result), Some((EdnValue::Nil, _))) => {
                let reason = Reason::new("no-offset", "the send has no offset");
                Ok((invoked.clone(), Outcome::Info(reason)))
            }
            Some((SEND, [key, result])) => {
                let (offset, message) = placed(result).map_err(|e| format!("a send: {e}"))?;
                let completed = send(key, message);
                if completed != *invoked {
                    return Err(format!("invoked as {invoked}, but {completed} completes"));
                }
                Ok((
                    completed,
                    Outcome::Ok(Answer::Custom(json!({ "offset": offset }))),
                ))
            }
            _ => Err(
                "expected [[:send key [offset message]]] or [[:poll {key [[offset message] …]}]]"
                    .into(),
            ),
        }
    }

    fn polled<'a>(
        &mut self,
        client: &ClientId,
        logs: impl IntoIterator<Item = (&'a EdnValue, &'a EdnValue)>,
    ) -> Result<(Operation, Outcome), String> {
        let (mut offsets, mut answer) = (BTreeMap::new(), Map::new());
        for (log, messages) in logs {
            let log = log_name(log);
            let messages = elements(messages)
                .unwrap_or_default()
                .into_iter()
                .map(placed);
            let messages: Result<Vec<_>, _> = messages.collect();
            let messages = messages.map_err(|e| format!("a poll of log {log}: {e}"))?;
            let returned = || messages.iter().map(|(offset, _)| *offset);
            let (Some(first), Some(last)) = (returned().min(), returned().max()) else {
                continue;
            };
            let position = self
                .positions
                .get_mut(client)
                .and_then(|it| it.get_mut(&log));
            let from = position.and_then(|position| position.replace(last + 1));
            offsets.insert(log.clone(), from.unwrap_or(first));
            let messages = messages
                .iter()
                .map(|(offset, it)| json!([offset, to_json(it)]));
            answer.insert(log, messages.collect::<Json>());
        }
        Ok((
            poll(&offsets),
            Outcome::Ok(Answer::Custom(json!({ "msgs": answer }))),
        ))
    }
}
