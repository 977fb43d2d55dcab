//! Interprets a drain that answers with a status instead of its elements.
//!
//! Older tests of Jepsen log each dequeue of a drain, and end the drain with `:exhausted`. The drain
//! itself then took nothing, and saw the queue empty. Without such dequeues, or with another status,
//! the file does not show which elements it took, so it is indeterminate.

use rustc_hash::FxHashMap;

use super::edn::EdnValue;
use super::event::ImportedEvent;
use super::value::{as_elements, as_name, as_pair, as_tuple, parse_scalar};
use crate::history::event::EventType;
use crate::{Answer, Call, Operation, Outcome, Reason, Scalar};

const EMPTY_STATUSES: [&str; 3] = ["exhausted", "empty", "drained"];

#[derive(Debug, Default)]
pub(super) struct DrainTracker {
    /// The invocation index of each queue's latest dequeue, unless that ended with an error.
    latest_dequeues: FxHashMap<Scalar, u64>,
    indeterminate: u64,
}

impl DrainTracker {
    /// Records the completion of `call`. Returns its outcome if it is a drain with a status.
    pub(super) fn record_completion(
        &mut self,
        call: &Call,
        event: &ImportedEvent,
    ) -> Option<Outcome> {
        match &call.operation {
            Operation::Dequeue { key } => {
                // Clients also report `:exhausted` if they give up after a timeout.
                if has_error(key, event) {
                    self.latest_dequeues.remove(key);
                } else {
                    self.latest_dequeues.insert(key.clone(), call.invoked.index);
                }
                None
            }
            Operation::Drain { key } if event.kind == EventType::Ok => {
                let status = find_status(key, &event.value)?;
                let latest = self.latest_dequeues.get(key);
                if is_empty_status(status) && latest.is_some_and(|at| *at > call.invoked.index) {
                    return Some(Outcome::Ok(Answer::Values(Vec::new())));
                }
                self.indeterminate += 1;
                Some(Outcome::Info(Reason::new(
                    "unknown",
                    "the drain does not list its elements",
                )))
            }
            _ => None,
        }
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
