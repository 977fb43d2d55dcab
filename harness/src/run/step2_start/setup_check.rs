//! Decides whether a system works at all, before the first fault. Faults can show nothing on one that
//! serves no call, accepts no write, or answers each call of one operation with an error.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tribunal_results::{Nanos, NodeId, Operation, Outcome, Reason};

use crate::program::clock::nanos;
use crate::program::lock;
use crate::suite::plan::{Plan, WorkloadType};

/// The errors that mean a mistake in the suite or the adapter, which no election cures.
#[rustfmt::skip]
const PERMANENT_ERRORS: [&str; 9] = [
    "bad-answer", "adapter-protocol", "not-supported", "status-400", "status-401", "status-404",
    "status-405", "status-415", Reason::AMBIGUOUS_ANSWER,
];
/// How long a system may give only those errors.
const PERMANENT_ERROR_TIME: Duration = Duration::from_secs(3);
/// These errors are no answer to a particular request, or mark an optional operation.
#[rustfmt::skip]
const UNSPECIFIC_ERRORS: [&str; 6] = [
    "timeout", Reason::NEVER_RETURNED, "no-connection", "connection-lost", "not-sent", "not-supported",
];
/// An operation counts as failing after this many errors without a success.
const OPERATION_FAILURES_MIN: u64 = 3;
/// Half of a long run may pass until the system serves, up to this limit.
const WARM_UP_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub(in crate::run) struct FailedCall {
    pub(in crate::run) node: Option<NodeId>,
    pub(in crate::run) operation: Operation,
    pub(in crate::run) reason: Reason,
}

/// The calls that a system has failed since its start.
#[derive(Clone, Debug)]
pub(in crate::run) struct SetupFailure {
    /// Whether other operations than writes were served.
    pub(in crate::run) has_served: bool,
    /// Whether the system works, except for the operation of the example.
    pub(in crate::run) is_partial: bool,
    pub(in crate::run) failures: u64,
    pub(in crate::run) duration: Duration,
    pub(in crate::run) may_be_starting: bool,
    /// The last call with the rarest error. Followers only refer to the leader, whose error says more.
    pub(in crate::run) example: FailedCall,
}

#[derive(Debug, Default)]
struct FailedCalls {
    count: u64,
    first_at: Option<Nanos>,
    last_at: Nanos,
    has_transient_error: bool,
    /// The last failure at each node.
    last: Vec<FailedCall>,
}

impl FailedCalls {
    fn add(&mut self, call: FailedCall, now: Nanos) {
        self.count += 1;
        self.last_at = now;
        self.first_at.get_or_insert(now);
        self.has_transient_error |= !PERMANENT_ERRORS.contains(&&*call.reason.code);
        self.last.retain(|other| other.node != call.node);
        self.last.push(call);
    }

    fn example(&self) -> Option<&FailedCall> {
        let count = |call: &&FailedCall| {
            let others = self.last.iter();
            others.filter(|other| other.reason == call.reason).count()
        };
        self.last.iter().rev().min_by_key(count)
    }
}

#[derive(Debug, Default)]
struct SetupState {
    has_served: bool,
    has_written: bool,
    has_had_fault: bool,
    calls: FailedCalls,
    writes: FailedCalls,
    /// The errors of each built-in operation; `None` once it has worked.
    operations: BTreeMap<&'static str, Option<FailedCalls>>,
    last_failure: Nanos,
    first_write_end: Option<Nanos>,
}

impl SetupState {
    /// The failures that keep the system from counting as working.
    fn failures(&self) -> Option<&FailedCalls> {
        self.general_failures().or_else(|| {
            let mut failing = self.operations.values().flatten();
            failing.find(|it| !self.has_had_fault && it.count >= OPERATION_FAILURES_MIN)
        })
    }

    fn record_operation(
        &mut self,
        node: Option<&NodeId>,
        (operation, outcome): (&Operation, &Outcome),
        now: Nanos,
    ) {
        let entry = self
            .operations
            .entry(operation.kind().name())
            .or_insert_with(|| Some(FailedCalls::default()));
        // A rejected update may be a correct answer, as for a lock that is taken.
        let is_rejected = matches!(outcome, Outcome::Fail(_)) && !operation.is_read_only();
        match outcome.reason() {
            Some(reason) if UNSPECIFIC_ERRORS.contains(&&*reason.code) => {}
            Some(reason) if !is_rejected && !is_about_data(reason) => {
                if let Some(failures) = entry {
                    let call = FailedCall {
                        node: node.cloned(),
                        operation: operation.clone(),
                        reason: reason.clone(),
                    };
                    failures.add(call, now);
                }
            }
            _ => *entry = None,
        }
    }

    /// The failures of all calls, or of all writes.
    fn general_failures(&self) -> Option<&FailedCalls> {
        let failures = if self.has_served {
            &self.writes
        } else {
            &self.calls
        };
        (!self.has_written && !self.has_had_fault && failures.count > 0).then_some(failures)
    }
}

#[derive(Debug)]
pub(in crate::run) struct SetupCheck {
    /// How long a system that is ready may take to serve, as for its first election.
    limit: Duration,
    state: Mutex<SetupState>,
}

impl SetupCheck {
    /// The check for a system that the suite itself sets up. Test commands have their own checker.
    pub(in crate::run) fn for_plan(plan: &Plan) -> Option<Self> {
        let is_checked = plan.has_own_client()
            && plan.deterministic.is_none()
            && plan.workload.kind() != WorkloadType::TestTemplate;
        let warm_up = (plan.time.0 / 2).min(WARM_UP_MAX).max(plan.recovery.0);
        is_checked.then(|| Self::new(warm_up.max(plan.timeout.0.saturating_mul(2))))
    }

    fn new(limit: Duration) -> Self {
        Self {
            limit,
            state: Mutex::default(),
        }
    }

    pub(in crate::run) fn record(
        &self,
        node: Option<&NodeId>,
        (operation, outcome): (&Operation, &Outcome),
        (now, has_had_fault): (Nanos, bool),
    ) {
        let (mut state, is_write) = (lock(&self.state), !operation.is_read_only());
        state.has_had_fault = has_had_fault;
        if is_write {
            state.first_write_end.get_or_insert(now);
        }
        // While nothing can be written, an error says nothing about one operation.
        if !has_had_fault
            && (state.has_written || outcome.reason().is_none())
            && !matches!(operation, Operation::Custom { .. })
        {
            state.record_operation(node, (operation, outcome), now);
        }
        match outcome.reason() {
            _ if state.has_written || has_had_fault => {}
            None => (state.has_served, state.has_written) = (true, is_write),
            // The application may refuse the user's own operations, but not all of them.
            Some(reason)
                if is_about_data(reason)
                    && (state.has_served || reason.code != Reason::REFUSAL) =>
            {
                state.has_served = true
            }
            Some(reason) => {
                let call = FailedCall {
                    node: node.cloned(),
                    operation: operation.clone(),
                    reason: reason.clone(),
                };
                if is_write {
                    state.writes.add(call.clone(), now);
                }
                state.calls.add(call, now);
                if state.failures().is_some() {
                    state.last_failure = now;
                }
            }
        }
    }

    /// Whether calls have been failing since the start, and no fault can be the cause.
    pub(in crate::run) fn is_failing(&self) -> bool {
        lock(&self.state).failures().is_some()
    }

    /// If calls are failing, until when the system may begin to work.
    pub(in crate::run) fn deadline(&self) -> Option<Nanos> {
        let state = lock(&self.state);
        let failures = state.failures()?;
        let may_change = if state.has_written {
            // The objects may not exist yet.
            failures
                .last
                .iter()
                .any(|it| it.reason.code == "status-404")
        } else {
            state.has_served
        };
        let limit = match failures.has_transient_error || may_change {
            true => self.limit,
            false => self.limit.min(PERMANENT_ERROR_TIME),
        };
        Some(failures.first_at?.saturating_add(nanos(limit)))
    }

    /// When the last call failed before the system worked; 0 if none did.
    pub(in crate::run) fn last_failure(&self) -> Nanos {
        lock(&self.state).last_failure
    }

    /// When the first write ended. A cluster that is still forming may hold writes until then, even if it
    /// serves reads.
    pub(in crate::run) fn first_write_end(&self) -> Option<Nanos> {
        lock(&self.state).first_write_end
    }

    pub(in crate::run) fn failure(&self) -> Option<SetupFailure> {
        let state = lock(&self.state);
        let failures = state.failures()?;
        Some(SetupFailure {
            has_served: state.has_served,
            is_partial: state.has_written,
            failures: failures.count,
            duration: Duration::from_nanos(failures.last_at - failures.first_at?),
            may_be_starting: failures.has_transient_error && !state.has_written,
            example: failures.example()?.clone(),
        })
    }
}

/// Whether the error is an answer that depends on the data, and not on the node.
pub(in crate::run) fn is_about_data(reason: &Reason) -> bool {
    [Reason::REFUSAL, "precondition-failed", "lock-lost"].contains(&&*reason.code)
}

#[cfg(test)]
mod tests {
    use tribunal_results::Answer;

    use super::*;

    const SECOND: Nanos = 1_000_000_000;

    /// The second at which the check gives up on a read and a write per second. `error` gives the
    /// outcome of each, by its second and by whether it writes.
    fn gives_up_at(
        fault_at: u64,
        error: impl Fn(u64, bool) -> Option<&'static str>,
    ) -> Option<u64> {
        let check = SetupCheck::new(Duration::from_secs(10));
        (0..30).find(|second| {
            let key = || "k".into();
            let write = Operation::Write {
                key: key(),
                value: 1.into(),
            };
            for operation in [Operation::Read { key: key() }, write] {
                let outcome = match error(*second, !operation.is_read_only()) {
                    Some(code) => Outcome::Fail(Reason::new(code, "")),
                    None => Outcome::Ok(Answer::Done),
                };
                let moment = (second * SECOND, *second >= fault_at);
                check.record(None, (&operation, &outcome), moment);
            }
            check.deadline().is_some_and(|end| end <= second * SECOND)
        })
    }

    #[test]
    fn an_operation_that_never_works_is_broken() {
        let reads_fail = |code: &'static str, until: u64| {
            gives_up_at(99, |second, is_write| {
                (!is_write && second < until).then_some(code)
            })
        };
        assert_eq!(reads_fail("status-400", 99), Some(4));
        assert_eq!(reads_fail("status-500", 99), Some(11));
        assert_eq!(reads_fail("status-404", 8), None);
        assert_eq!(reads_fail("timeout", 99), None);
    }

    #[test]
    fn only_a_system_that_never_works_without_faults_is_broken() {
        assert_eq!(gives_up_at(99, |_, _| Some("status-404")), Some(3));
        assert_eq!(gives_up_at(99, |_, _| Some("status-503")), Some(10));
        let read_only = |_, is_write: bool| is_write.then_some("status-405");
        assert_eq!(gives_up_at(99, read_only), Some(10));
        assert_eq!(gives_up_at(5, read_only), None);
        let elects_late = |second, _| (second < 9).then_some("status-503");
        assert_eq!(gives_up_at(99, elects_late), None);
        let works_once = |second, _| (second > 0).then_some("status-404");
        assert_eq!(gives_up_at(99, works_once), None);
        assert_eq!(gives_up_at(99, |_, _| Some(Reason::REFUSAL)), Some(10));
        let refuses_writes = |_, is_write: bool| is_write.then_some(Reason::REFUSAL);
        assert_eq!(gives_up_at(99, refuses_writes), None);
    }
}
