//! Decides linearizability for semaphores and mutexes in which a permit can be released only by the
//! process that acquired it.
//!
//! An acquire takes effect as late as possible: when it returns. A release takes effect as early as
//! possible: when it is called. The operations of one process do not overlap, so this keeps their
//! order, and at every instant each process holds as few permits as it can.
//!
//! A process makes no further calls after an indeterminate one. So it is safe to assume that an
//! indeterminate acquire never takes effect, and that an indeterminate release takes effect if the
//! process holds the permits.
//!
//! Permits with a lease can expire, so they need a search.

use rustc_hash::FxHashMap;
use tribunal_results::OperationKind;

use super::{
    ExactFinding, ExactOutcome, LinearizabilityMonitor, SentencePart, run_monitor, to_outcome,
};
use crate::history::normal::{DONE, OPEN, ObjectHistory, ObjectOperation};

/// The maximum number of calls in a counterexample.
const LISTED_MAX: usize = 100;

/// Checks whether a semaphore with owners is linearizable. Returns `None` if a call has a lease.
pub(super) fn check_owned_semaphore(object: &ObjectHistory, permits: u32) -> Option<ExactOutcome> {
    if object.rows().any(|row| row.answer != DONE) {
        return None;
    }
    let mut semaphore = OwnedSemaphoreMonitor::new(permits);
    run_monitor(&mut semaphore, object);
    let violation = semaphore.violation.and_then(|index| object.row(index));
    let finding = violation.map(|last| semaphore.explain_violation(object, &last));
    Some(to_outcome(finding))
}

struct OwnedSemaphoreMonitor {
    permits: u64,
    /// The minimum number of permits that each process holds.
    held: FxHashMap<u32, u64>,
    total_held: u64,
    /// The first operation without a linearization.
    violation: Option<usize>,
}

impl LinearizabilityMonitor for OwnedSemaphoreMonitor {
    fn called(&mut self, _object: &ObjectHistory, index: usize, row: &ObjectOperation) {
        if row.kind != OperationKind::ReleasePermits {
            return;
        }
        let permits = u64::from(row.argument);
        let held = self.held.entry(row.process).or_default();
        if *held >= permits {
            *held -= permits;
            self.total_held -= permits;
        } else if row.ret != OPEN {
            self.violation = Some(index);
        }
    }

    fn returned(&mut self, _object: &ObjectHistory, index: usize, row: &ObjectOperation) {
        if row.kind != OperationKind::AcquirePermits {
            return;
        }
        let permits = u64::from(row.argument);
        *self.held.entry(row.process).or_default() += permits;
        self.total_held += permits;
        // In every linearization at least `total_held` permits are held now, so if that exceeds the
        // limit, no linearization is valid.
        if self.total_held > self.permits {
            self.violation = Some(index);
        }
    }

    fn decided(&self) -> bool {
        self.violation.is_some()
    }
}

impl OwnedSemaphoreMonitor {
    fn new(permits: u32) -> Self {
        Self {
            permits: permits.into(),
            held: FxHashMap::default(),
            total_held: 0,
            violation: None,
        }
    }

    fn explain_violation(&self, object: &ObjectHistory, last: &ObjectOperation) -> ExactFinding {
        match last.kind {
            OperationKind::AcquirePermits => self.explain_acquire(object, last),
            _ => self.explain_release(last),
        }
    }

    /// Explains an acquire that exceeded the limit, and lists the acquires whose permits were still
    /// held.
    fn explain_acquire(&self, object: &ObjectHistory, last: &ObjectOperation) -> ExactFinding {
        let counts = [self.total_held, self.permits];
        let counts = counts.map(|count| SentencePart::Value(count.to_string()));
        ExactFinding::new(
            "not-linearizable",
            self.held_acquires(object, last),
            "{the_acquire}, although too few permits were free",
            [SentencePart::Whose(last.place)],
        )
        .with_fact(
            "{held_count} permits were held, but the limit is {permit_limit}",
            counts,
        )
    }

    /// Explains a release of more permits than the process held.
    fn explain_release(&self, last: &ObjectOperation) -> ExactFinding {
        let held = self.permits_held_by(last.process).to_string();
        ExactFinding::new(
            "not-linearizable",
            vec![last.place],
            "{the_release}, although this client held only {held_count} permits",
            [SentencePart::Whose(last.place), SentencePart::Value(held)],
        )
    }

    fn permits_held_by(&self, process: u32) -> u64 {
        self.held.get(&process).copied().unwrap_or_default()
    }

    /// Returns the history indices of the acquires whose permits are still held when `last`
    /// returns, latest first. Permits are interchangeable, so we assume that a process releases its
    /// oldest permits first.
    fn held_acquires(&self, object: &ObjectHistory, last: &ObjectOperation) -> Vec<u32> {
        let mut unexplained = self.held.clone();
        let mut is_held = |row: &ObjectOperation| {
            let unexplained = unexplained.entry(row.process).or_default();
            let is_granted = row.kind == last.kind && row.ret <= last.ret;
            let is_held = is_granted && row.argument > 0 && *unexplained > 0;
            *unexplained =
                unexplained.saturating_sub(if is_held { row.argument.into() } else { 0 });
            is_held
        };
        let held = ops_latest_first(object).filter(|row| is_held(row));
        held.map(|row| row.place).take(LISTED_MAX).collect()
    }
}

fn ops_latest_first(object: &ObjectHistory) -> impl Iterator<Item = ObjectOperation> + '_ {
    let indices = (0..object.len()).rev();
    indices.filter_map(|index| object.row(index))
}
