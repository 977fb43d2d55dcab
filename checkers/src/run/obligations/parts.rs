//! Finds single keys and clients for which an operation keeps failing while it works for the others,
//! as with a dead shard, or a client library that never reconnects.

use std::collections::BTreeMap;
use std::fmt;

use tribunal_results::history::times::OFFER_TIME;
use tribunal_results::{Nanos, Operation, Scalar};

use super::attempt::Attempt;
use super::obligation::{Invocation, Wait};
use super::streak::Streak;

/// How often a failing key is written again, if the workload has moved on to other keys.
const RETRY_INTERVAL: Nanos = 50_000_000;
/// It takes this many failures in a row to suspect a client, and this many to prove the outage of a part.
/// One is enough to suspect a key, which the workload may never write again.
pub(super) const SUSPECT_FAILURES: u64 = 3;
const PROVING_FAILURES: u64 = 20;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Key(Scalar),
    Client(u64),
}

impl Part {
    /// The parts of a call that must work. That a key can be read is an obligation of its own.
    pub(super) fn of_call(process: u64, operation: &Operation) -> impl Iterator<Item = Self> {
        use Operation::{Add, Enqueue, Increment, Write};
        let is_plain_write = matches!(
            operation,
            Write { .. } | Add { .. } | Increment { .. } | Enqueue { .. }
        );
        let key = operation.key().filter(|_| is_plain_write).cloned();
        key.map(Self::Key)
            .into_iter()
            .chain([Self::Client(process)])
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(key) => write!(f, "key {key}"),
            Self::Client(process) => write!(f, "client p{process}"),
        }
    }
}

/// The parts whose last attempt in this quiet period failed.
#[derive(Debug, Default)]
pub(super) struct FailingParts {
    pub(super) streaks: BTreeMap<Part, Streak>,
    /// When each process invoked its outstanding write, which may hang.
    pub(super) writes: BTreeMap<u64, Nanos>,
    /// The completion of the last failure of a suspect part.
    last_failure: Option<Nanos>,
}

impl FailingParts {
    pub(super) fn begin_call(&mut self, call: &Invocation<'_>) {
        if call.is_quiet
            && matches!(
                Part::of_call(call.process, call.operation).next(),
                Some(Part::Key(_))
            )
        {
            self.writes.insert(call.process, call.time);
        }
    }

    /// Records an attempt, and returns the proven streak that it ends.
    pub(super) fn observe(
        &mut self,
        part: &Part,
        (invoked, completed): (Nanos, Nanos),
        attempt: Attempt<'_>,
    ) -> Option<Streak> {
        match attempt {
            Attempt::Failed(reason) => {
                let streak = self.streaks.entry(part.clone());
                let streak = streak.or_insert_with(|| Streak::new(invoked));
                streak.extend(invoked, reason);
                if is_suspect((part, streak)) {
                    self.last_failure = Some(completed);
                }
                None
            }
            Attempt::Succeeded | Attempt::Declined => self.streaks.remove(part).filter(is_proven),
            Attempt::Uninformative => None,
        }
    }

    pub(super) fn proven(&self) -> impl Iterator<Item = (&Part, &Streak)> {
        self.streaks.iter().filter(|(_, streak)| is_proven(streak))
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = (&Part, &Streak)> {
        self.streaks
            .iter()
            .filter(|(part, _)| matches!(part, Part::Key(_)))
    }

    pub(super) fn is_awaited(&self, wait: &Wait<'_>) -> bool {
        let is_retried = |last| {
            wait.expects_attempt(last)
                || (self.keys().next().is_some()
                    && self
                        .writes
                        .values()
                        .any(|invoked| *invoked < last + OFFER_TIME))
        };
        (wait.delays_faults && self.writes.values().any(|invoked| *invoked < wait.since))
            || (self.streaks.iter().any(is_suspect) && self.last_failure.is_some_and(is_retried))
    }

    /// Redirects a write to the key that has failed longest, if that is due for another attempt.
    pub(super) fn redirect(&self, operation: &mut Operation, now: Nanos) {
        use Operation::{Add, Enqueue, Increment, Write};
        if let Some((Part::Key(failing), streak)) =
            self.keys().min_by_key(|(_, streak)| streak.span.0)
            && now >= streak.span.1 + RETRY_INTERVAL
            && let Write { key, .. } | Add { key, .. } | Increment { key, .. } | Enqueue { key, .. } =
                operation
        {
            key.clone_from(failing);
        }
    }
}

const fn is_suspect((part, streak): (&Part, &Streak)) -> bool {
    matches!(part, Part::Key(_)) || streak.failures >= SUSPECT_FAILURES
}

pub(super) const fn is_proven(streak: &Streak) -> bool {
    streak.failures >= PROVING_FAILURES
}
