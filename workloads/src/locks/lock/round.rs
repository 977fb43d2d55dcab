//! One round of the lock workload, in which one thread acquires and releases a lock: the round's
//! random choices, and the thread's actions while it holds the lock.

use std::collections::VecDeque;

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use tribunal_checkers::locks::losses::LOCK_LOST;
use tribunal_results::history::holds::HeldUntil;
use tribunal_results::{
    Answer, LockGrant, Nanos, Operation, OperationKind, Outcome, Reason, Scalar,
};

use super::Options;
use crate::generator::TurnRng;
use crate::locks::latency::GrantLatency;
use crate::locks::stall::draw_stall_leases;

/// Stands in for a lease that a stall cannot outlast, in nanoseconds. It is short enough that waiting
/// clients do not time out.
const SHORT_STALL: f64 = 200e6;

#[derive(Debug)]
pub(super) struct LockRoundParameters {
    pub(super) options: Options,
    /// Whether locks have a queue. Otherwise each thread retries until it gets one.
    pub(super) queued: bool,
    /// The names of the locks. The last lock is occasionally held for longer than one lease.
    pub(super) locks: Vec<Scalar>,
    /// Further locks, each with the time that it rests between two rounds.
    pub(super) idle_locks: Vec<(Scalar, Nanos)>,
    /// In milliseconds.
    pub(super) stalled_lease_max: u64,
    pub(super) may_write: bool,
    /// Whether a thread may try to release another thread's lock even if that lock was granted
    /// without a token.
    pub(super) steals_tokenless: bool,
    /// Whether a re-entered lock is released once too often. The system must refuse that, and does
    /// not if its count is too high.
    pub(super) probes_entry_count: bool,
    /// In milliseconds.
    pub(super) abandoned_lease_max: u64,
    pub(super) clients_may_renew: bool,
    pub(super) latency: GrantLatency,
    pub(super) replaces_orphans: bool,
}

/// The random choices for one round of acquiring, holding and releasing a lock. They are made
/// before the round begins.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct LockRoundPlan {
    pub(super) lock: usize,
    /// If set, the thread tries to release another thread's lock instead of acquiring one. This
    /// random number selects the lock.
    pub(super) stranger: Option<u64>,
    /// Use `try-acquire` instead of queueing.
    pub(super) uses_try: bool,
    /// Whether to wait until some lock is uncontended before sending `try-acquire`.
    pub(super) waits_for_free_lock: bool,
    /// How long to hold the lock. 0 stands for the minimum of the option `hold`, and 1 for its
    /// maximum.
    length: f64,
    /// How long to hold the lock if it is held beyond its first lease, as a multiple of the lease
    /// duration.
    leases: f64,
    renew: bool,
    reenter: bool,
    abandon: bool,
    /// How long to pause after the round. 0 stands for the minimum of the option `rest`, and 1 for
    /// its maximum.
    rest: f64,
    pub(super) stall: Option<StallPlan>,
}

/// The random choices for a critical section in which the holder stalls.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct StallPlan {
    /// The last action before the stall, and its time in leases.
    action: HolderAction,
    action_at: f64,
    /// The length of the stall, in leases.
    leases: f64,
    /// Whether the stall ends as soon as the next holder is at work.
    meets_successor: bool,
    renews_late: bool,
}

impl StallPlan {
    fn draw(rng: &mut Pcg64Mcg) -> Self {
        let actions = [
            HolderAction::Write,
            HolderAction::Renew,
            HolderAction::Enter,
        ];
        Self {
            action: actions[rng.random_range(0..actions.len())],
            action_at: rng.random_range(0.1..0.8),
            leases: draw_stall_leases(rng),
            meets_successor: rng.random_ratio(2, 3),
            renews_late: rng.random_ratio(2, 3),
        }
    }

    /// Like [`LockRoundPlan::schedule_hold`].
    fn schedule(
        &self,
        parameters: &LockRoundParameters,
        grant: ReceivedGrant,
    ) -> Vec<(f64, HolderAction)> {
        use HolderAction::{Enter, Leave, LeaveInner, Renew, Write};
        let options = &parameters.options;
        let is_enabled = |action| match action {
            Write => options.guarded_writes > 0,
            Renew => options.renew_share > 0.0,
            Enter => options.reenter_share > 0.0 && grant.token.is_some(),
            _ => true,
        };
        let lease = if grant.lease_ms <= parameters.stalled_lease_max {
            millis_to_nanos(grant.lease_ms) as f64
        } else {
            SHORT_STALL
        };
        // A renewal or re-entry may start a new lease, for which the run must have time.
        let is_extended = self.action != Write
            && is_enabled(self.action)
            && 2.0 * lease <= millis_to_nanos(parameters.stalled_lease_max) as f64;
        let start = if is_extended {
            lease * self.action_at
        } else {
            0.0
        };
        let end = start + lease * self.leases;
        let mut script = vec![(0.0, Write)];
        script.extend(is_extended.then_some((start, self.action)));
        script.push((end, Write));
        script.extend(self.renews_late.then_some((end, Renew)));
        script.extend((is_extended && self.action == Enter).then_some((end, LeaveInner)));
        script.push((end, Leave));
        script.retain(|(_, action)| is_enabled(*action));
        script
    }
}

impl LockRoundPlan {
    pub(super) fn draw(parameters: &LockRoundParameters, turn_rng: &TurnRng) -> Self {
        let options = &parameters.options;
        let mut rng = turn_rng.draws();
        let mut happens = |share: f64| rng.random::<f64>() < share;
        let stranger = happens(options.stranger_share);
        let uses_try = happens(options.try_share);
        let (renew, reenter) = (happens(options.renew_share), happens(options.reenter_share));
        let abandon = happens(options.abandon_share);
        Self {
            lock: options.skew.draw_index(parameters.locks.len(), &mut rng),
            stranger: stranger.then_some(rng.random()),
            uses_try,
            waits_for_free_lock: rng.random(),
            length: rng.random(),
            leases: rng.random_range(1.3..1.6),
            renew,
            reenter,
            abandon,
            rest: rng.random(),
            stall: rng
                .random_bool(options.stall_share)
                .then(|| StallPlan::draw(&mut rng)),
        }
    }

    /// The pause after the critical section, in nanoseconds.
    pub(super) fn rest_nanos(&self, parameters: &LockRoundParameters) -> Nanos {
        Nanos::try_from(parameters.options.rest.at(self.rest).as_nanos()).unwrap_or(Nanos::MAX)
    }

    /// Plans the thread's actions while it holds the lock. Returns each action with its time, in
    /// nanoseconds after the grant. Unless the lock is abandoned, it is released well before its
    /// lease expires.
    fn schedule_hold(
        &self,
        parameters: &LockRoundParameters,
        grant: ReceivedGrant,
        lease_nanos: f64,
    ) -> Vec<(f64, HolderAction)> {
        // Limit the hold time to 80 % of the lease, so that the lease does not expire before the
        // release.
        let length = (parameters.options.hold.at(self.length).as_nanos() as f64)
            .max(parameters.latency.hold_min() as f64)
            .min(lease_nanos * 0.8);
        let fenced = grant.token.is_some();
        let mut script = schedule_writes(parameters, length);
        if self.renew {
            script.push((length * 0.5, HolderAction::Renew));
        }
        if self.reenter && fenced {
            script.extend([
                (length * 0.2, HolderAction::Enter),
                (length * 0.4, HolderAction::LeaveInner),
            ]);
            // After the inner release, the thread must still hold the lock. Further guarded writes
            // reveal it if the lock was released too early.
            if parameters.may_write {
                script.extend([0.7, 0.95].map(|share| (length * share, HolderAction::Write)));
            }
        }
        let is_abandoned = self.abandon && grant.lease_ms <= parameters.abandoned_lease_max;
        if is_abandoned && parameters.clients_may_renew {
            script.push((length + lease_nanos * 1.25, HolderAction::LeaveLate));
        }
        if !is_abandoned {
            script.push((length, HolderAction::Leave));
        } else if parameters.may_write {
            // The lock is abandoned. Write once more after the lease has expired, when the fencing
            // token may be stale.
            script.push((lease_nanos * 1.2, HolderAction::Write));
        }
        script.sort_by(|a, b| a.0.total_cmp(&b.0));
        script
    }

    /// Like `schedule_hold`, but the thread renews the lease and holds the lock for longer than one
    /// lease.
    fn schedule_long_hold(
        &self,
        parameters: &LockRoundParameters,
        lease_nanos: f64,
    ) -> Vec<(f64, HolderAction)> {
        let length = lease_nanos * self.leases;
        let mut script = schedule_writes(parameters, length);
        // The lock is held for at most 1.6 lease periods, so two renewals keep the lease from
        // expiring.
        script.extend([0.6, 1.2].map(|leases| (lease_nanos * leases, HolderAction::Renew)));
        script.push((length, HolderAction::Leave));
        script.sort_by(|a, b| a.0.total_cmp(&b.0));
        script
    }

    /// Like `schedule_long_hold`, for about twice as long. An indeterminate call ends a hold, so the thread
    /// writes only at the end. It renews often enough to meet a deposed leader, or seldom enough to miss an
    /// election.
    fn schedule_renewals(
        &self,
        parameters: &LockRoundParameters,
        lease_nanos: f64,
    ) -> Vec<(f64, HolderAction)> {
        let length = lease_nanos * 1.8 * self.leases;
        let period = lease_nanos * (0.25 + self.length / 2.0);
        let times = (1..).map(|number| f64::from(number) * period);
        let renewals = times.take_while(|time| *time < length);
        let mut script = Vec::from_iter(renewals.map(|time| (time, HolderAction::Renew)));
        let writes = parameters.options.guarded_writes;
        script.extend(std::iter::repeat_n((length, HolderAction::Write), writes));
        script.push((length, HolderAction::Leave));
        script
    }
}

/// How long a holder keeps its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HoldLength {
    Short,
    /// See the option `long_share`.
    BeyondLease,
    /// See the option `long_locks`.
    SeveralLeases,
}

/// Spreads the guarded writes evenly over a critical section that lasts `hold_nanos`.
fn schedule_writes(parameters: &LockRoundParameters, hold_nanos: f64) -> Vec<(f64, HolderAction)> {
    let count = parameters.options.guarded_writes;
    let shares = (1..=count).map(|i| i as f64 / (count + 1) as f64);
    shares
        .map(|share| (hold_nanos * share, HolderAction::Write))
        .collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReceivedGrant {
    pub(super) token: Option<u64>,
    pub(super) lease_ms: u64,
}

impl ReceivedGrant {
    /// Extracts the grant from the answer to `acquire` or `try-acquire`.
    pub(super) const fn from_answer(answer: &Answer) -> Self {
        let (token, lease_ms) = match answer {
            Answer::Grant(grant) => (grant.fencing(), grant.lease_ms),
            _ => (None, LockGrant::UNLIMITED),
        };
        Self { token, lease_ms }
    }
}

pub(super) const fn release_operation(lock: Scalar, token: Option<u64>) -> Operation {
    let token = token_or_sentinel(token);
    Operation::Release { lock, token }
}

/// Returns the fencing token, or a sentinel value if the lock was granted without a token.
const fn token_or_sentinel(token: Option<u64>) -> u64 {
    match token {
        Some(token) => token,
        None => LockGrant::NO_TOKEN,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HolderAction {
    Write,
    Renew,
    Enter,
    /// Releases the inner, re-entrant acquisition. The thread still holds the lock afterwards.
    LeaveInner,
    Leave,
    /// Releases an abandoned lock, which a library would otherwise renew for ever.
    LeaveLate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HolderStep {
    at: Nanos,
    action: HolderAction,
}

/// The pause before retrying a release that did not reach the lock manager.
const RETRY_PAUSE: Nanos = 50_000_000;
/// Without a lease, the retries outlast a restart, with growing pauses. With one, there is a single retry.
const RETRIES_MAX: u32 = 20;

/// A lock that a thread believes it holds, and the thread's remaining actions.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct HeldLock {
    pub(super) lock: Scalar,
    pub(super) token: Option<u64>,
    /// When the lease ends, as far as the holder knows.
    lease_end: Nanos,
    /// The re-entry count: acquisitions that are not released yet.
    entries: u32,
    script: VecDeque<HolderStep>,
    release_retries: u32,
    /// Whether nothing but a release frees the lock while its client lives.
    needs_release: bool,
    probes_entry_count: bool,
    owes_extra_release: bool,
    stall: Option<StallPlan>,
}

impl HeldLock {
    /// Records a newly granted lock, and schedules the holder's actions according to `plan`.
    pub(super) fn new(
        plan: &LockRoundPlan,
        parameters: &LockRoundParameters,
        lock: Scalar,
        grant: ReceivedGrant,
        now: Nanos,
        length: HoldLength,
    ) -> Self {
        let lease = millis_to_nanos(grant.lease_ms);
        let mut script = match (plan.stall, length) {
            (Some(stall), _) => stall.schedule(parameters, grant),
            _ if length == HoldLength::Short || grant.lease_ms == LockGrant::UNLIMITED => {
                plan.schedule_hold(parameters, grant, lease as f64)
            }
            (_, HoldLength::SeveralLeases) => plan.schedule_renewals(parameters, lease as f64),
            _ => plan.schedule_long_hold(parameters, lease as f64),
        };
        // A guarded write needs a fencing token.
        if grant.token.is_none() {
            script.retain(|(_, action)| *action != HolderAction::Write);
        }
        let step = |(after, action): &(f64, HolderAction)| HolderStep {
            at: now + *after as Nanos,
            action: *action,
        };
        Self {
            lock,
            token: grant.token,
            lease_end: now.saturating_add(lease),
            entries: 1,
            script: script.iter().map(step).collect(),
            release_retries: 0,
            needs_release: matches!(
                parameters.options.held_until,
                HeldUntil::Release | HeldUntil::Session
            ),
            probes_entry_count: parameters.probes_entry_count,
            owes_extra_release: false,
            stall: plan.stall,
        }
    }

    /// Drops the late release of an abandoned lock. Returns whether there was one.
    pub(super) fn cancel_late_release(&mut self) -> bool {
        let is_planned = self
            .script
            .back()
            .is_some_and(|step| step.action == HolderAction::LeaveLate);
        is_planned && self.script.pop_back().is_some()
    }

    /// When the holder plans its last action.
    pub(super) fn planned_end(&self) -> Option<Nanos> {
        self.script.back().map(|step| step.at)
    }

    /// Ends a stall that waits for the next holder. Returns whether there was one.
    pub(super) fn meet_successor(&mut self, now: Nanos) -> bool {
        let is_waiting = self.stall.is_some_and(|stall| stall.meets_successor)
            && self
                .script
                .front()
                .is_some_and(|step| step.at > now && step.action != HolderAction::Enter);
        if is_waiting {
            self.script.iter_mut().for_each(|step| step.at = now);
        }
        is_waiting
    }

    pub(super) fn is_finished(&self) -> bool {
        self.entries == 0 || self.script.is_empty()
    }

    pub(super) fn is_lease_valid(&self, now: Nanos) -> bool {
        !self.is_finished() && now < self.lease_end
    }

    /// Returns the time at which the holder's next action is due, or `None` if the round is over.
    /// If `closing` is set, the workload is ending, so the release is due immediately.
    pub(super) fn next_step_time(&self, closing: bool) -> Option<Nanos> {
        if closing {
            Some(0)
        } else {
            self.script.front().map(|step| step.at)
        }
    }

    /// Returns the operation for the holder's next action. If that is a write under the fencing
    /// token, it writes `value`.
    pub(super) fn next_operation(&self, closing: bool, value: Scalar) -> Option<Operation> {
        let action = if closing {
            HolderAction::Leave
        } else {
            self.script.front()?.action
        };
        let lock = self.lock.clone();
        Some(match (action, self.token) {
            (HolderAction::Write, token) => Operation::GuardedWrite {
                key: lock,
                value,
                token: token?,
            },
            (HolderAction::Renew, token) => Operation::Renew {
                lock,
                token: token_or_sentinel(token),
            },
            (HolderAction::Enter, _) => Operation::Acquire { lock, ticket: None },
            (HolderAction::LeaveInner | HolderAction::Leave | HolderAction::LeaveLate, token) => {
                release_operation(lock, token)
            }
        })
    }

    /// Removes the invoked action from the remaining actions. If the lock is released early, all
    /// actions that were planned before the release are removed too.
    pub(super) fn record_invocation(&mut self, operation: &Operation) {
        while let Some(step) = self.script.pop_front() {
            let leaves = matches!(step.action, HolderAction::LeaveInner | HolderAction::Leave);
            if leaves || operation.kind() != OperationKind::Release {
                break;
            }
        }
    }

    /// Updates the holder's remaining actions after one of its operations succeeded or definitely
    /// failed.
    pub(super) fn record_completion(
        &mut self,
        operation: &Operation,
        outcome: &Outcome,
        now: Nanos,
    ) {
        match (operation, outcome) {
            (Operation::Release { .. }, Outcome::Ok(_)) => {
                self.entries = self.entries.saturating_sub(1);
                if self.entries == 0 && std::mem::take(&mut self.owes_extra_release) {
                    self.skip_to_release(now);
                    (self.lease_end, self.release_retries) = (now, RETRIES_MAX);
                }
            }
            (Operation::Release { .. }, Outcome::Fail(reason)) => {
                let is_insistent = self.needs_release && is_unavailable(reason);
                if is_rejected_by_manager(reason)
                    || self.release_retries >= if is_insistent { RETRIES_MAX } else { 1 }
                {
                    self.script.clear();
                } else {
                    self.release_retries += 1;
                    self.script.push_front(HolderStep {
                        at: now + RETRY_PAUSE * Nanos::from(self.release_retries),
                        action: HolderAction::Leave,
                    });
                }
            }
            (_, Outcome::Ok(Answer::Grant(grant))) => {
                self.lease_end = now.saturating_add(millis_to_nanos(grant.lease_ms));
                if let Operation::Acquire { .. } = operation {
                    self.entries += 1;
                    self.owes_extra_release = self.probes_entry_count;
                }
            }
            // A stalled holder tries each of its late operations, since each has its own check.
            (Operation::GuardedWrite { .. }, Outcome::Fail(reason))
                if self.stall.is_some() && reason.code != LOCK_LOST => {}
            // If the lock manager rejects an operation, the thread has lost the lock. Skip to the
            // final release.
            (_, Outcome::Fail(reason)) if is_rejected_by_manager(reason) => {
                self.skip_to_release(now)
            }
            // The re-entry failed, so there is no inner hold to release.
            (Operation::Acquire { .. }, Outcome::Fail(_)) => {
                self.script
                    .retain(|step| step.action != HolderAction::LeaveInner);
            }
            // A write succeeded, or an operation had no effect. Neither changes the state of the
            // held lock.
            _ => {}
        }
    }

    /// Replaces the remaining steps by one final release.
    fn skip_to_release(&mut self, at: Nanos) {
        (self.entries, self.owes_extra_release) = (1, false);
        self.script = VecDeque::from([HolderStep {
            at,
            action: HolderAction::Leave,
        }]);
    }
}

const fn millis_to_nanos(ms: u64) -> Nanos {
    ms.saturating_mul(1_000_000)
}

fn is_unavailable(reason: &Reason) -> bool {
    ["no-connection", "not-sent"].contains(&&*reason.code)
        || matches!(reason.http_status(), Some(429 | 503))
}

/// Whether the lock manager refused the request, as opposed to never receiving it.
pub(super) fn is_rejected_by_manager(reason: &Reason) -> bool {
    matches!(
        reason.code.as_str(),
        "precondition-failed" | "temporarily-unavailable" | LOCK_LOST
    )
}
