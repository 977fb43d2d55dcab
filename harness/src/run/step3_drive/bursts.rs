//! Interrupts the main phase of a workload with the idle periods of its option `bursts`.

use std::cell::{Cell, OnceCell};

use tribunal_results::{Nanos, Operation, OperationKind};
use tribunal_workloads::generator::{Completion, Generator, GeneratorContext, Offer, Proposal};

use crate::program::clock::nanos;
use crate::suite::plan::Bursts;
use crate::suite::plan::{Plan, WorkloadType};

/// A workload whose clock stands still while it is idle, so that it has nothing to catch up on.
pub(super) struct BurstyLoad<F> {
    workload: Box<dyn Generator>,
    /// The lengths of a busy and an idle period; `None` if the load is steady.
    periods: Option<(Nanos, Nanos)>,
    /// Whether clients must work even in an idle period.
    is_needed: F,
    started_at: OnceCell<Nanos>,
    idle_since: Cell<Option<Nanos>>,
    /// The total length of the idle periods that have ended.
    skipped: Cell<Nanos>,
}

/// The lengths of the busy and the idle period, in that order, if the load comes in bursts.
pub(super) fn find_periods(plan: &Plan) -> Option<(Nanos, Nanos)> {
    let Bursts { busy, idle } = plan.workload.common.bursts?;
    let policy = plan.recovery_policy();
    let mut outage_limit = policy.limit;
    // The `watch` workload pauses only its writers, so its idle periods need not fit `catch_up`.
    if plan.workload.kind() != WorkloadType::Watch
        && let Some(catch_up) = policy.catch_up
    {
        outage_limit = outage_limit.min(catch_up);
    }
    // An idle period lasts at most half of the limit. Otherwise, one failure before it and one
    // after it could look like a single outage that exceeds the limit.
    let idle_max = outage_limit / 2;
    Some((nanos(busy.0), nanos(idle.0).min(idle_max)))
}

impl<F: Fn() -> bool> BurstyLoad<F> {
    pub(super) fn new(workload: Box<dyn Generator>, plan: &Plan, is_needed: F) -> Self {
        Self {
            workload,
            // The `watch` workload applies the periods itself, to its writers.
            periods: find_periods(plan).filter(|_| plan.workload.kind() != WorkloadType::Watch),
            is_needed,
            started_at: OnceCell::new(),
            idle_since: Cell::new(None),
            skipped: Cell::new(0),
        }
    }

    fn is_idle(&self, elapsed: Nanos) -> bool {
        self.periods
            .is_some_and(|(busy, idle)| elapsed % busy.saturating_add(idle) >= busy)
            && !(self.is_needed)()
    }

    fn workload_context<'c>(&self, context: &GeneratorContext<'c>) -> GeneratorContext<'c> {
        GeneratorContext {
            time: self.idle_since.get().unwrap_or(context.time) - self.skipped.get(),
            ..context.clone()
        }
    }
}

/// Whether the client then has a lock, which could expire while it is idle.
fn opens_session(operation: &Operation) -> bool {
    use OperationKind::{Acquire, AcquirePermits, Request, TryAcquire};
    matches!(
        operation.kind(),
        Request | Acquire | TryAcquire | AcquirePermits
    )
}

impl<F: Fn() -> bool + Send> Generator for BurstyLoad<F> {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let now = context.time;
        if self.is_idle(now - *self.started_at.get_or_init(|| now)) {
            self.idle_since.set(self.idle_since.get().or(Some(now)));
            // The driver asks again every few milliseconds.
            return Offer::Pending;
        }
        if let Some(since) = self.idle_since.take() {
            self.skipped.set(self.skipped.get() + now - since);
        }
        let mut offer = self.workload.offer(&self.workload_context(context));
        if let Offer::Invoke(proposal) = &mut offer {
            proposal.at = proposal.at.saturating_add(self.skipped.get());
        }
        offer
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        self.periods = self.periods.filter(|_| !opens_session(&proposal.operation));
        let context = self.workload_context(context);
        self.workload.taken(&context, proposal, route);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        let context = self.workload_context(context);
        self.workload.completed(&context, completion, route);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tribunal_results::Scalar;
    use tribunal_workloads::generator::{ClientThreads, FromFn, Stagger};

    use super::*;

    const SECOND: Nanos = 1_000_000_000;

    /// The virtual seconds in which a load of one operation a second invokes one.
    fn invocations(operation: Operation, idle: &str, is_needed: bool) -> Vec<u64> {
        let mut plan = Plan::default();
        plan.workload.common.bursts =
            serde_json::from_value(json!({ "busy": "2s", "idle": idle })).unwrap();
        let workload = Box::new(Stagger::every(SECOND, FromFn::repeat(operation)));
        let mut load = BurstyLoad::new(workload, &plan, || is_needed);
        let (threads, mut seconds) = (ClientThreads::new(1), Vec::new());
        for second in 0..8 {
            let context = GeneratorContext {
                time: second * SECOND,
                threads: &threads,
                range: 0..1,
            };
            while let Offer::Invoke(proposal) = load.offer(&context)
                && proposal.at <= context.time
            {
                load.taken(&context, &proposal, &proposal.route);
                seconds.push(second);
            }
        }
        seconds
    }

    #[test]
    fn idle_periods_are_bounded_and_leave_no_backlog() {
        let read = || Operation::Read {
            key: Scalar::Int(1),
        };
        assert_eq!(invocations(read(), "3s", false), [0, 1, 5, 6]);
        assert_eq!(invocations(read(), "60s", false), [0, 1, 7]);
        assert_eq!(invocations(read(), "3s", true).len(), 8);
        let acquire = Operation::TryAcquire {
            lock: Scalar::Int(1),
        };
        assert_eq!(invocations(acquire, "3s", false).len(), 8);
    }
}
