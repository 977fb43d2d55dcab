//! Interprets a drain that answers with a status instead of its elements.
//!
//! Older tests of Jepsen log each dequeue of a drain, and end the drain with `:exhausted`. The drain
//! itself then took nothing, and saw the queue empty. Without such dequeues, or with another status,
//! the file does not show which elements it took, so it is indeterminate.
//!
//! Jepsen's early test of RabbitMQ logs only the completions of these dequeues, and repeats the drain's
//! invocation between them. Their elements become the drain's answer.

use rustc_hash::FxHashMap;

use super::edn::EdnValue;
use super::event::{ClientId, ImportedEvent};
use super::value::{as_elements, as_name, as_pair, as_tuple, parse_scalar};
use crate::history::event::EventType;
use crate::{Answer, Call, Operation, Outcome, Reason, Scalar};

const EMPTY_STATUSES: [&str; 3] = ["exhausted", "empty", "drained"];

#[derive(Debug, Default)]
pub(super) struct DrainTracker {
    /// The invocation index of each client's latest dequeue, unless that ended with an error.
    latest_dequeues: FxHashMap<ClientId, u64>,
    /// The elements that each client's open drain has logged without invocations.
    elements: FxHashMap<ClientId, Vec<Scalar>>,
    indeterminate: u64,
}

/// The client of the dequeues that a drain logs under its own process, which is still busy.
pub(super) fn drain_client_of(client: &ClientId) -> ClientId {
    ClientId::Name(format!("the drain of {client}"))
}

impl DrainTracker {
    pub(super) fn add_element(&mut self, client: &ClientId, element: Option<Scalar>) {
        self.elements
            .entry(client.clone())
            .or_default()
            .extend(element);
    }

    pub(super) fn has_elements(&self, client: &ClientId) -> bool {
        self.elements.contains_key(client)
    }

    pub(super) fn count_open_elements(&self) -> u64 {
        self.elements.values().map(|it| it.len() as u64).sum()
    }

    /// Records the completion of `call`. Returns its outcome if it is a drain with a status.
    pub(super) fn record_completion(
        &mut self,
        (client, call): (&ClientId, &Call),
        event: &ImportedEvent,
    ) -> Result<Option<Outcome>, String> {
        match &call.operation {
            // Clients also report `:exhausted` if they give up after a timeout.
            Operation::Dequeue { key } if has_error(key, event) => {
                self.latest_dequeues.remove(client)
            }
            Operation::Dequeue { .. } => self
                .latest_dequeues
                .insert(client.clone(), call.invoked.index),
            Operation::Drain { key } => {
                let status = find_status(key, &event.value).filter(|_| event.kind == EventType::Ok);
                return self.end_drain((client, call), status.map(is_empty_status));
            }
            _ => None,
        };
        Ok(None)
    }

    fn end_drain(
        &mut self,
        (client, call): (&ClientId, &Call),
        is_empty: Option<bool>,
    ) -> Result<Option<Outcome>, String> {
        let latest = self.latest_dequeues.get(&drain_client_of(client));
        let has_dequeues = latest.is_some_and(|at| *at > call.invoked.index);
        Ok(Some(match (self.elements.remove(client), is_empty) {
            (Some(elements), Some(true)) => Outcome::Ok(Answer::Values(elements)),
            (Some(_), _) => {
                return Err(format!(
                    "the drain of {client} logs its elements, so it must end as :ok with :exhausted"
                ));
            }
            (None, None) => return Ok(None),
            (None, Some(true)) if has_dequeues => Outcome::Ok(Answer::Values(Vec::new())),
            (None, Some(_)) => {
                self.indeterminate += 1;
                Outcome::Info(Reason::new(
                    "unknown",
                    "the drain does not list its elements",
                ))
            }
        }))
    }

    pub(super) fn warning_note(&self) -> Option<String> {
        let count = self.indeterminate;
        (count > 0)
            .then(|| format!("drains that are indeterminate, since they list no elements: {count}"))
    }
}

fn has_error(key: &Scalar, event: &ImportedEvent) -> bool {
    match event.kind {
        EventType::Fail if event.error != EdnValue::Nil => !is_empty_status(&event.error),
        EventType::Fail => !find_status(key, &event.value).is_none_or(is_empty_status),
        kind => kind == EventType::Info,
    }
}

fn is_empty_status(status: &EdnValue) -> bool {
    as_name(status).is_some_and(|name| EMPTY_STATUSES.contains(&name))
}

/// The value of a completion without its key; `None` if it is nil or a list.
pub(super) fn find_status<'a>(key: &Scalar, value: &'a EdnValue) -> Option<&'a EdnValue> {
    let status = match as_pair(value) {
        Some((first, second)) => {
            let has_key = parse_scalar(first).is_ok_and(|first| first == *key);
            // An untagged pair may also be two elements.
            let is_status = as_tuple(value).is_some()
                || matches!(second, EdnValue::Keyword(_))
                || is_empty_status(second);
            (has_key && is_status).then_some(second)?
        }
        None => value,
    };
    (*status != EdnValue::Nil && as_elements(status).is_none()).then_some(status)
}
