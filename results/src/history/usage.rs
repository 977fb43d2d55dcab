//! How a call used its client: whether it could wait, was cancelled, or went through a client that is kept.
//!
//! Most calls have no usage. So files store it in the optional field `usage` of an event, and a [`History`]
//! keeps it beside its calls, where it takes no memory for the others.

use std::fmt;
use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::{Call, History};
use crate::options::HumanDuration;
use crate::{Nanos, Operation, Outcome};

/// The code of a call that ended because it was cancelled.
pub const CANCELLED: &str = "cancelled";
/// The code of a wait for a lock that Tribunal gave up, since it could show nothing any more.
pub const ABANDONED: &str = "abandoned";
/// The code of a call whose adapter has exited by itself.
pub const ADAPTER_ENDED: &str = "adapter-ended";

/// How a call used its client. An invocation has the first three fields, and a completion the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CallUsage {
    /// How long the call may wait for its lock, in milliseconds.
    #[serde(skip_serializing_if = "is_zero")]
    pub wait_ms: u64,
    /// Whether it asks for a shared hold, which excludes only exclusive ones.
    #[serde(rename = "shared", skip_serializing_if = "Not::not")]
    pub is_shared: bool,
    /// When to cancel it, as a fraction of the time that such a call takes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cancel: Option<f64>,
    /// Whether it was still running when it was cancelled. It may have completed nevertheless.
    #[serde(rename = "cancelled", skip_serializing_if = "Not::not")]
    pub is_cancelled: bool,
    /// The number of its client, if the run keeps clients from one process to the next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<u64>,
    /// Whether that client ended with this call.
    #[serde(rename = "closed", skip_serializing_if = "Not::not")]
    pub is_closed: bool,
}

const fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl CallUsage {
    pub fn is_plain(&self) -> bool {
        *self == Self::default()
    }

    /// The fields that are known at the invocation.
    #[must_use]
    pub fn requested(self) -> Self {
        Self::default().with_request(self)
    }

    /// The other fields.
    #[must_use]
    pub fn reported(self) -> Self {
        self.with_request(Self::default())
    }

    #[must_use]
    pub(super) const fn with_request(self, request: Self) -> Self {
        Self {
            wait_ms: request.wait_ms,
            is_shared: request.is_shared,
            cancel: request.cancel,
            ..self
        }
    }

    /// The client that lives on after this call, with whatever the call has left in it.
    pub fn kept_client(&self) -> Option<u64> {
        self.client.filter(|_| !self.is_closed)
    }

    /// Whether the cancellation ended the call, which then says nothing about the system.
    pub fn is_interrupted(&self, outcome: &Outcome) -> bool {
        self.is_cancelled && outcome.reason().is_some_and(|it| it.code == CANCELLED)
    }

    /// Whether the run itself has ended the call.
    pub fn is_given_up(&self, outcome: &Outcome) -> bool {
        self.is_interrupted(outcome) || outcome.reason().is_some_and(|it| it.code == ABANDONED)
    }

    /// The time for which it may wait, in nanoseconds.
    pub const fn wait(&self) -> Nanos {
        self.wait_ms.saturating_mul(1_000_000)
    }

    /// The operation, followed by this usage in parentheses.
    pub fn label(&self, operation: &Operation) -> String {
        match self.to_string().as_str() {
            "" => operation.to_string(),
            usage => format!("{operation} ({usage})"),
        }
    }
}

impl fmt::Display for CallUsage {
    /// Such as `shared, may wait 4s, cancelled, client 2`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            self.is_shared.then(|| "shared".to_owned()),
            (self.wait_ms > 0).then(|| format!("may wait {}", HumanDuration::millis(self.wait_ms))),
            self.is_cancelled.then(|| CANCELLED.to_owned()),
            self.client.map(|number| format!("client {number}")),
        ];
        formatter.write_str(&crate::text::join(parts.into_iter().flatten(), ", "))
    }
}

#[doc(hidden)]
impl History {
    pub fn usage(&self, call: &Call) -> CallUsage {
        let found = self
            .usages
            .get(&call.event())
            .filter(|_| call.is_recorded());
        found.copied().unwrap_or_default()
    }

    /// Whether any call has a usage.
    pub fn has_usages(&self) -> bool {
        !self.usages.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::super::journal::{self, JournalHeader, JournalWriter, index};
    use super::*;
    use crate::{EventBody, HistoryEvent, Process, Reason};

    #[test]
    fn a_usage_survives_the_file_and_stays_with_its_call() {
        let usage = CallUsage {
            wait_ms: 1_500,
            is_shared: true,
            cancel: Some(0.25),
            is_cancelled: true,
            client: Some(2),
            is_closed: true,
        };
        let acquire = Operation::TryAcquire { lock: "a".into() };
        let ended = EventBody::Complete(acquire.clone(), Outcome::Info(Reason::new(CANCELLED, "")));
        let mut writer = JournalWriter::new(&JournalHeader::new(None, Vec::new())).unwrap();
        for (process, body, usage) in [
            (0, EventBody::Invoke(acquire.clone()), CallUsage::default()),
            (1, EventBody::Invoke(acquire.clone()), usage),
            (1, ended.clone(), usage),
            (0, ended, CallUsage::default()),
        ] {
            let event = HistoryEvent {
                index: writer.next_index(),
                time: 0,
                process: Process::Client(process),
                node: None,
                body,
            };
            writer.append_with_notes(&event, usage.into()).unwrap();
        }
        let file = writer.take();
        assert_eq!(String::from_utf8_lossy(&file).matches("usage").count(), 2);
        let history = journal::read(file.as_slice()).unwrap().history;
        let history = history.preceded_by(vec![acquire.clone()]).only(|_| true);
        let usages = Vec::from_iter(history.calls().iter().map(|it| history.usage(it)));
        assert_eq!(usages, [CallUsage::default(), CallUsage::default(), usage]);
        let mut events = 0;
        index::skim(file.as_slice(), 0, |_, _| events += 1).unwrap();
        assert_eq!(events, 4);
        assert_eq!(
            usage.label(&acquire),
            "try-acquire a (shared, may wait 1500ms, cancelled, client 2)"
        );
    }
}
