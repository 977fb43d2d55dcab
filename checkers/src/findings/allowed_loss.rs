//! The updates that faults may lose under the assumption `may_lose_ms`, for every checker that obeys it.

use tribunal_results::history::endpoint::CLIENTS;
use tribunal_results::history::fault_type::{FaultEffect, FaultReach};
use tribunal_results::history::timeline::FaultLog;
use tribunal_results::verdict::gap::{ALLOWED_LOSS, Gap, GapKind};
use tribunal_results::{Assumptions, Call, FaultSpan, History, Nanos, Validity, Verdict};

use super::explain::{end_time, pluralize};

/// What a checker has found missing, and excused.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ExcusedLosses {
    Updates(usize),
    /// A counter or a register does not show how many of its updates are missing.
    Objects(usize),
}

#[derive(Debug, Default)]
pub(crate) struct AllowedLoss {
    /// How long before a fault an update may be lost.
    age: Nanos,
    /// The start and the heal of each fault that can lose updates; empty if nothing may be lost.
    faults: Vec<(Nanos, Nanos)>,
}

/// The periods of the faults that can cause a crash or a failover. Routine actions and faults on the links
/// of clients cannot, and neither can delays in a system of one node.
fn list_losing_faults(history: &History) -> Vec<(Nanos, Nanos)> {
    let mut nodes = history.node_events().iter().map(|(_, event)| &event.node);
    let has_one_node = (nodes.next()).is_some_and(|first| nodes.all(|node| node == first));
    let is_harmless = |span: &FaultSpan| {
        let mut links = span.links.iter();
        let spares_nodes = span.fault_type().reach() == FaultReach::Links
            && !span.links.is_empty()
            && links.all(|(from, to)| **from == *CLIENTS || **to == *CLIENTS);
        span.is_routine()
            || spares_nodes
            || (has_one_node && span.fault_type().has(FaultEffect::OnlyDelays))
    };
    let log = FaultLog::of(history);
    let losing = (log.spans().iter()).filter(|span| span.may_have_acted() && !is_harmless(span));
    losing.map(FaultSpan::period).collect()
}

impl AllowedLoss {
    pub(crate) fn of(history: &History, assume: &Assumptions) -> Self {
        assume.may_lose_ms.map_or_else(Self::default, |ms| Self {
            age: ms.saturating_mul(1_000_000),
            faults: list_losing_faults(history),
        })
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.faults.is_empty()
    }

    /// The start of the first fault that may lose an update, which had taken effect by `applied`.
    pub(crate) fn find_fault(&self, update: &Call, applied: Nanos) -> Option<Nanos> {
        let faults = self.faults.iter().filter(|(start, heal)| {
            start.saturating_sub(self.age) <= applied && update.invoked.time <= *heal
        });
        faults.map(|(start, _)| *start).min()
    }

    /// Whether a fault can explain that a read lacks this update.
    pub(crate) fn excuses(&self, update: &Call, applied: Nanos, read: &Call) -> bool {
        self.find_fault(update, applied)
            .is_some_and(|start| start <= end_time(read))
    }

    /// Adds to a verdict the losses that it has excused, and what the assumption leaves untested.
    pub(crate) fn qualify(
        &self,
        verdict: Verdict,
        history: &History,
        losses: ExcusedLosses,
    ) -> Verdict {
        if self.is_empty() {
            return verdict;
        }
        let (lost, description) = match losses {
            ExcusedLosses::Updates(count) => (count, pluralize(count, "lost update")),
            ExcusedLosses::Objects(count) => (
                count,
                format!("lost updates of {}", pluralize(count, "object")),
            ),
        };
        let losses = (lost > 0).then(|| {
            let text = format!("`may_lose_ms` excused {description}");
            Gap::new(GapKind::Unchecked, text).with_subject(ALLOWED_LOSS)
        });
        let is_valid = verdict.validity == Validity::Valid;
        let gaps = losses.into_iter().chain(self.find_shortfall(history));
        verdict
            .figure("excused-count", lost)
            .with_gaps(gaps.filter(|_| is_valid))
    }

    /// A pass needs an update that had to survive, and that was old enough at the end to show it.
    fn find_shortfall(&self, history: &History) -> Option<Gap> {
        let first_protected = (history.calls().iter())
            .filter(|call| call.is_ok() && !call.operation.is_read_only())
            .filter(|update| self.find_fault(update, end_time(update)).is_none())
            .map(end_time)
            .min();
        let last_fault = self.faults.iter().map(|(start, _)| *start).max()?;
        let end = history.calls().iter().map(end_time).max()?;
        let gap = match first_protected {
            Some(time) if time < last_fault => return None,
            Some(time) if time.saturating_add(self.age) <= end => Gap::new(
                GapKind::InsufficientEvidence,
                "`may_lose_ms` allows the loss of every update before the last fault",
            ),
            _ => Gap::new(
                GapKind::InsufficientEvidence,
                "`may_lose_ms` allows the loss of every update, except those at the very end",
            )
            .required(),
        };
        Some(
            gap.with_subject(ALLOWED_LOSS)
                .with_remedy("lower `may_lose_ms`, or leave more time before a fault"),
        )
    }
}
