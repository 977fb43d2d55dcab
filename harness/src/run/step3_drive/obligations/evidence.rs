//! Decides whether more time can give a run the evidence that it lacks.
//!
//! A run is *starved* if the machine stalled for a tenth of `time`, and under half of the planned
//! operations succeeded (`rate` × `time`, at most 1,000). It then makes up for them, for up to 3
//! times the shorter of `time` and `recovery`, and at most `overtime`. Once it has its evidence,
//! faults stop, and each write to a register is read before the next. Runs with `auto`, `schedule`,
//! `gates` or `expect` are not extended. A run that stays starved reports a gap. Lock workloads and
//! test templates never count as starved.

use std::collections::BTreeMap;
use std::time::Duration;

use tribunal_results::history::fault_type::FaultEffect;
use tribunal_results::verdict::EvidenceFloor;
use tribunal_results::{EventBody, FaultPhase, History, HistoryEvent, Nanos};

use crate::judge::plan_gaps::WorkGoal;
use crate::suite::plan::Plan;

/// A run with more events does not lack cross-observations for want of time.
const EVENTS_MAX: usize = 4_000;
/// More time does not help an operation or a fault that was tried this often in vain.
const OPERATION_TRIES_MAX: u64 = 30;
const FAULT_TRIES_MAX: u64 = 6;
/// The overtime grows by the longest wait of a fault at most this many times.
const REFUNDED_WAITS_MAX: usize = 8;
/// A starved run is extended by at most this many times the shorter of `time` and `recovery`.
const MAKE_UP_TIME_FACTOR: u32 = 3;
const CHECK_INTERVAL: Nanos = 250_000_000;

#[derive(Debug, Default)]
struct Tries {
    total: u64,
    successful: u64,
}

/// The numbers of all tries, and of the successful ones.
fn sum_tries(kinds: &BTreeMap<String, Tries>) -> (u64, u64) {
    kinds
        .values()
        .fold((0, 0), |sum, it| (sum.0 + it.total, sum.1 + it.successful))
}

/// The work that a starved run makes up for, and the longest time for that.
#[derive(Clone, Copy, Debug)]
struct MakeUpGoal {
    work: WorkGoal,
    time_max: Duration,
}

impl MakeUpGoal {
    /// The goal if a busy machine starves the run; `None` if the plan allows no extension.
    fn of(plan: &Plan) -> Option<Self> {
        // Gates and schedules are written for the planned duration, which must therefore not change.
        let has_fixed_duration = !plan.gates.is_empty() || !plan.nemesis.schedule.is_empty();
        // With `auto`, the missing work is left to further runs.
        if has_fixed_duration || plan.nemesis.has_auto_faults() || !plan.expect.is_empty() {
            return None;
        }
        let shorter_time = plan.time.0.min(plan.recovery.0);
        Some(Self {
            work: WorkGoal::of(plan)?,
            time_max: shorter_time.saturating_mul(MAKE_UP_TIME_FACTOR),
        })
    }
}

/// The operations that a custom workload declares, except for its final ones.
fn declared_main_operations(plan: &Plan) -> Vec<String> {
    let Some(options) = plan.custom_options() else {
        return Vec::new();
    };
    let spec = options.spec(&History::default());
    spec.declared
        .iter()
        .filter(|name| !spec.finals.contains(*name))
        .cloned()
        .collect()
}

/// How many times the longest wait of a fault is added to the overtime, so that waiting does not cost
/// other faults their turn. Only the waits for leases and for changes of members are long.
fn count_refunded_waits(plan: &Plan) -> u32 {
    let faults = &plan.nemesis.faults;
    let changes_voters = faults
        .iter()
        .any(|entry| entry.fault_type().has(FaultEffect::ChangesVoters));
    if plan.takes_locks() || changes_voters {
        faults.len().min(REFUNDED_WAITS_MAX) as u32
    } else {
        0
    }
}

#[derive(Debug)]
pub(super) struct EvidenceTracker {
    floor: EvidenceFloor,
    /// Whether some fault must take effect, even if the floor asks for none of each kind.
    needs_any_fault: bool,
    /// A step that waits postpones the end of the run, so it must not wait for that end.
    has_schedule: bool,
    operations: BTreeMap<String, Tries>,
    faults: BTreeMap<String, Tries>,
    calls: Vec<HistoryEvent>,
    /// When to check next; `None` once waiting has become needless.
    next_check: Option<Nanos>,
    overtime: Option<Duration>,
    make_up_goal: Option<MakeUpGoal>,
    stalled: Nanos,
    /// Decided at the planned end.
    is_starved: Option<bool>,
    /// The longest wait of a fault. Leases and changes of members must not use up the time of the other
    /// kinds of fault.
    longest_wait: Duration,
    change_began: Option<Nanos>,
    refunded_waits: u32,
}

impl EvidenceTracker {
    pub(super) fn new(plan: &Plan) -> Self {
        let random_faults = &plan.nemesis.faults;
        Self {
            floor: plan.evidence.clone(),
            // Only random faults are worth waiting for, since more time adds no steps to a schedule.
            needs_any_fault: plan.nemesis.has_auto_faults() && !random_faults.is_empty(),
            has_schedule: !plan.nemesis.schedule.is_empty(),
            operations: declared_main_operations(plan)
                .into_iter()
                .map(|name| (name, Tries::default()))
                .collect(),
            faults: random_faults
                .iter()
                .map(|entry| (entry.fault.clone(), Tries::default()))
                .collect(),
            calls: Vec::new(),
            // The first check is due at once.
            next_check: Some(0),
            overtime: plan.workload.common.overtime.map(|time| time.0),
            make_up_goal: MakeUpGoal::of(plan),
            stalled: 0,
            is_starved: None,
            longest_wait: Duration::ZERO,
            change_began: None,
            refunded_waits: count_refunded_waits(plan),
        }
    }

    pub(super) fn observe(&mut self, event: &HistoryEvent) {
        if matches!(event.body, EventBody::Invoke(_) | EventBody::Complete(..))
            && self.calls.len() < EVENTS_MAX
        {
            self.calls.push(HistoryEvent {
                index: self.calls.len() as u64,
                ..event.clone()
            });
        }
        if let EventBody::Fault(fault) = &event.body
            && fault.fault_type().has(FaultEffect::ChangesVoters)
        {
            let began = *self.change_began.get_or_insert(event.time);
            self.observe_wait(Duration::from_nanos(event.time - began));
            self.change_began
                .take_if(|_| fault.phase == FaultPhase::Healed);
        }
        let (tries, is_success) = match &event.body {
            EventBody::Complete(operation, outcome)
                if outcome
                    .reason()
                    .is_some_and(|it| it.http_status() == Some(429)) =>
            {
                self.operations
                    .entry(operation.name().to_owned())
                    .or_default();
                return;
            }
            EventBody::Complete(operation, outcome) => (
                Some(
                    self.operations
                        .entry(operation.name().to_owned())
                        .or_default(),
                ),
                outcome.reason().is_none(),
            ),
            EventBody::Fault(fault)
                if fault.phase == FaultPhase::Healed || fault.skipped.is_some() =>
            {
                (self.faults.get_mut(&fault.fault), fault.bit == Some(true))
            }
            EventBody::Machine(stall) => {
                self.stalled += stall.lasted;
                return;
            }
            _ => return,
        };
        if let Some(tries) = tries {
            (tries.total, tries.successful) =
                (tries.total + 1, tries.successful + u64::from(is_success));
        }
    }

    pub(super) fn observe_wait(&mut self, waited: Duration) {
        self.longest_wait = self.longest_wait.max(waited);
    }

    fn successes(&self) -> u64 {
        self.operations.values().map(|tries| tries.successful).sum()
    }

    /// The overtime in which a starved run may make up for its missing operations. `None` if the run is
    /// not starved, has caught up, or has had no success at all.
    fn make_up_time(&self) -> Option<Duration> {
        let MakeUpGoal { work, time_max } = self.make_up_goal?;
        let successes = self.successes();
        if self.is_starved != Some(true) || successes == 0 || successes >= work.operations {
            return None;
        }
        Some(time_max.min(self.overtime.unwrap_or(Duration::MAX)))
    }

    /// Whether the run goes on only for the operations that a busy machine has cost it.
    pub(super) fn is_making_up(&self) -> bool {
        self.next_check.is_none() && self.make_up_time().is_some()
    }

    /// How long the workload may last beyond its planned end, to gain evidence or to make up for a busy
    /// machine. The first call decides whether the run is starved.
    pub(super) fn poll_overtime(&mut self, now: Nanos) -> Duration {
        if self.next_check.is_some_and(|time| time <= now) {
            self.next_check = self.can_gain_evidence().then_some(now + CHECK_INTERVAL);
        }
        if self.is_starved.is_none()
            && let Some(goal) = self.make_up_goal
        {
            self.is_starved = Some(goal.work.is_starved(self.successes(), self.stalled));
        }
        let is_awaiting_evidence = self.next_check.is_some();
        let for_evidence = if is_awaiting_evidence {
            let refund = self.longest_wait * self.refunded_waits;
            self.overtime.unwrap_or_default().saturating_add(refund)
        } else {
            Duration::ZERO
        };
        for_evidence.max(self.make_up_time().unwrap_or_default())
    }

    /// Whether further faults would only take the overtime that operations need.
    pub(super) fn needs_calm(&self) -> bool {
        self.is_making_up()
            || (!self.has_schedule && self.next_check > Some(0) && !self.lacks_faults())
    }

    fn lacks_faults(&self) -> bool {
        let (injected, effective) = sum_tries(&self.faults);
        let is_lacking = |it: &Tries| {
            it.successful < self.floor.faults_of_each && it.total - it.successful < FAULT_TRIES_MAX
        };
        self.faults.values().any(is_lacking)
            || (self.needs_any_fault && effective == 0 && injected < FAULT_TRIES_MAX)
    }

    fn can_gain_evidence(&self) -> bool {
        let (calls, successes) = sum_tries(&self.operations);
        if successes == 0 {
            return calls < OPERATION_TRIES_MAX;
        }
        let lacks_observations = || {
            let history = History::from_events(self.calls.clone());
            history.is_ok_and(|history| {
                tribunal_checkers::gather(&history.into()).cross_observations
                    < self.floor.cross_observations
            })
        };
        // An operation that depends on a broken one is never invoked.
        let is_promising = |tries: &Tries| {
            tries.total < OPERATION_TRIES_MAX && (tries.total > 0 || self.calls.len() < EVENTS_MAX)
        };
        successes < self.floor.ok_operations
            || self
                .operations
                .values()
                .any(|tries| tries.successful == 0 && is_promising(tries))
            || self.lacks_faults()
            || (self.calls.len() < EVENTS_MAX && lacks_observations())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_random_faults_are_worth_waiting_for() {
        for (nemesis, expected) in [
            ("faults: [{ type: kill,", true),
            ("schedule: [{ at: 1s, type: kill,", false),
        ] {
            let mut plan =
                Plan::from_yaml(&format!("nemesis: {{ {nemesis} chosen_by: auto }}] }}"));
            (
                plan.evidence.faults_of_each,
                plan.evidence.cross_observations,
            ) = (0, 0);
            let mut tracker = EvidenceTracker::new(&plan);
            tracker.operations.insert(
                "read".into(),
                Tries {
                    total: 99,
                    successful: 99,
                },
            );
            assert_eq!(tracker.can_gain_evidence(), expected, "{nemesis}");
        }
    }
}
