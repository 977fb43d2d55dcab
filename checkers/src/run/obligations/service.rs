//! The system serves some call after each fault, even if none has ever succeeded.

use std::collections::BTreeMap;
use std::sync::Arc;

use tribunal_results::history::timeline::is_served;
use tribunal_results::{Nanos, OperationKind, Outcome, Reason};

use super::attempt::is_unsent;
use super::obligation::{CompletedCall, Invocation, Obligations};
use super::outage::{Outage, Subject};
use super::periods::QuietPeriod;
use super::policy::RecoveryPolicy;
use super::roles::is_acquisition;
use super::streak::Streak;
use crate::findings::explain::{format_seconds, pluralize};

#[derive(Debug)]
pub(super) struct Service {
    pub(super) policy: Arc<RecoveryPolicy>,
    silence: Silence,
    /// The calls of quiet periods since the last answer.
    pub(super) unanswered: Option<Streak>,
    pub(super) last_answer: Option<Nanos>,
    /// How long the first answer of the last period took.
    pub(super) first_latency: Option<Nanos>,
}

/// The calls of a quiet period up to its first answer.
#[derive(Debug, Default)]
struct Silence {
    failures: Option<Streak>,
    /// Until the last period, clients may be waiting for the lock of one that crashed.
    failures_without_locks: Option<Streak>,
    failed_updates: Option<Streak>,
    /// Whether a server has answered a read with an error.
    has_refused_read: bool,
    last_indeterminate: Option<Nanos>,
    outstanding: BTreeMap<u64, Nanos>,
    answer: Option<(Nanos, Nanos)>,
}

impl Service {
    pub(super) fn new(policy: Arc<RecoveryPolicy>) -> Self {
        Self {
            policy,
            silence: Silence::default(),
            unanswered: None,
            last_answer: None,
            first_latency: None,
        }
    }

    /// A call that exceeds its timeout spent the rest on starting its client.
    fn clip(&self, invoked: Nanos, end: Nanos) -> Nanos {
        end.min(invoked.saturating_add(self.policy.timeout))
    }
}

/// Whether the error is how an adapter or an HTTP server says that a lock is taken.
fn means_busy(call: &CompletedCall<'_>, reason: &Reason) -> bool {
    matches!(call.outcome, Outcome::Fail(_))
        && call.operation.kind() == OperationKind::TryAcquire
        && (reason.code == "failed" || reason.code.starts_with("status-"))
}

impl Obligations for Service {
    fn begin_call(&mut self, call: &Invocation<'_>) {
        if call.is_quiet && self.silence.answer.is_none() && !is_acquisition(call.operation.kind())
        {
            self.silence.outstanding.insert(call.process, call.time);
        }
    }

    fn end_call(&mut self, call: &CompletedCall<'_>) -> Vec<Outage> {
        let end = self.clip(call.invoked, call.completed);
        let silence = &mut self.silence;
        silence.outstanding.remove(&call.process);
        match call.outcome.reason().filter(|_| !is_served(call.outcome)) {
            None => {
                (self.last_answer, self.unanswered) = (Some(call.completed), None);
                silence.answer = silence.answer.or(call.period.map(|_| (call.invoked, end)));
            }
            Some(_) if call.is_given_up() => {}
            Some(_) if call.is_busy_lock || call.is_claimed_lock => {
                self.unanswered = None;
                if silence.answer.is_none() {
                    (silence.failures, silence.failures_without_locks) = (None, None);
                }
            }
            Some(reason) => {
                let Some(period) = call.period else {
                    return Vec::new();
                };
                self.unanswered
                    .take_if(|streak| Some(streak.span.0) < period.last_heal);
                if Some(call.invoked) >= self.last_answer {
                    Streak::record(&mut self.unanswered, call, call.completed);
                }
                if silence.answer.is_none() && !is_unsent(reason) && !means_busy(call, reason) {
                    if let Outcome::Info(_) = call.outcome {
                        silence.last_indeterminate = Some(end);
                    }
                    Streak::record(&mut silence.failures, call, end);
                    if call.operation.is_read_only() {
                        silence.has_refused_read |= reason.code.starts_with("status-");
                    } else {
                        Streak::record(&mut silence.failed_updates, call, end);
                    }
                    if !is_acquisition(call.operation.kind()) {
                        Streak::record(&mut silence.failures_without_locks, call, end);
                    }
                }
            }
        }
        Vec::new()
    }

    fn end_period(&mut self, period: &QuietPeriod) -> Vec<Outage> {
        let silence = std::mem::take(&mut self.silence);
        let failures = match period.end {
            Some(_) => silence.failures_without_locks,
            None => silence.failures,
        };
        let pending = silence
            .outstanding
            .values()
            .filter(|_| silence.answer.is_none());
        let pending =
            pending.filter_map(|invoked| Some((*invoked, self.clip(*invoked, period.end?))));
        let count = pending.clone().count()
            + failures
                .as_ref()
                .map_or(0, |streak| streak.failures as usize);
        let spans = pending
            .chain(silence.answer)
            .chain(failures.as_ref().map(|streak| streak.span));
        let span = spans
            .reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
            .unwrap_or_default();
        let waited = span.1 - span.0;
        self.first_latency = silence
            .answer
            .filter(|_| period.follows_fault())
            .map(|_| waited);
        if waited < self.policy.limit || !period.follows_fault() || !self.policy.judges(period) {
            return Vec::new();
        }
        let symptom = match silence.answer {
            Some(_) => format!(
                "the first operation was acknowledged only {} later: clients waited",
                format_seconds(waited)
            ),
            None => format!("none of {} was acknowledged", pluralize(count, "operation")),
        };
        // Followers may reject everything, and the leader may have no client.
        let has_tried_all = |streak: &Streak| streak.has_tried(&self.policy.nodes);
        let has_failed_everywhere = silence.last_indeterminate >= Some(span.0 + waited / 2)
            || failures.as_ref().is_none_or(has_tried_all);
        // If nothing was ever written, the error of a read may only mean that its object is absent.
        let may_be_empty = self.last_answer.is_none()
            && silence.has_refused_read
            && !silence.failed_updates.as_ref().is_some_and(has_tried_all);
        let is_proven = has_failed_everywhere && !may_be_empty;
        vec![Outage {
            proven: is_proven.then_some(span),
            has_recovered: is_proven && silence.answer.is_some() && period.end.is_some(),
            last_error: failures.map(|streak| streak.last_error),
            ..Outage::new(Subject::System, symptom, span, self.policy.limit, period)
        }]
    }
}
