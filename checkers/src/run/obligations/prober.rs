//! Decides during a run what to probe and what to wait for, so that each obligation can be judged.

use std::sync::Arc;

use tribunal_results::history::replica::ReplicaRound;
use tribunal_results::history::usage::CallUsage;
use tribunal_results::{EventBody, HistoryEvent, Nanos, NodeId, NodeState, Operation, Outcome};

use super::asking::{ASK_DELAY, MissingKinds};
use super::ledger::WrittenObject;
use super::obligation::{Obligations as _, Wait, Waiter};
use super::policy::{ProbeOptions, RecoveryPolicy};
use super::probes::{Probe, ProbeRound, ProbeScope, Target};
use super::recent::RecentObjects;
use super::roles::is_transferable;
use super::suspicion::Suspicion;
use super::tracker::ProgressTracker;

/// How many recent objects a round probes beside the workload. Without the workload, twice as many.
const SAMPLE_SIZE: usize = 8;

/// Follows a run, and schedules its probes.
#[derive(Debug)]
pub struct Prober {
    tracker: ProgressTracker,
    options: ProbeOptions,
    recent: RecentObjects,
    round: ProbeRound,
    /// Since when a sample is due, which waits for the current round.
    sample_due: Option<Nanos>,
    /// Whether a fault has asked for a sample in this quiet period.
    has_sampled: bool,
    /// Whether the system was recovering when that fault last asked.
    was_recovering: bool,
    /// Until when writes were withheld after a crash. Only then can they show that they work again.
    withheld_until: Nanos,
    /// Who waited last, and since when.
    last_wait: (Waiter, Nanos),
    /// Whether the last cancelled round had found an obligation overdue.
    was_overdue: bool,
}

impl Prober {
    /// Starts with all nodes ready, and no fault active.
    pub fn new(policy: RecoveryPolicy, options: ProbeOptions) -> Self {
        let tracker = ProgressTracker::new(policy);
        Self {
            recent: RecentObjects::new(Arc::clone(&tracker.policy), options),
            tracker,
            options,
            round: ProbeRound::new(ProbeScope::Sample, 0),
            sample_due: None,
            has_sampled: false,
            was_recovering: false,
            withheld_until: 0,
            last_wait: (Waiter::NextFault, 0),
            was_overdue: false,
        }
    }

    /// The state of the obligations.
    pub const fn tracker(&self) -> &ProgressTracker {
        &self.tracker
    }

    /// Records the next event, with all that is known so far about the usage of its call.
    pub fn observe_with_usage(&mut self, event: &HistoryEvent, usage: CallUsage) {
        let (was_quiet, now) = (self.tracker.period.is_some(), event.time);
        if self.is_probing_crash() {
            self.withheld_until = now.min(self.recent.deadline());
        }
        self.tracker.observe_with(event, usage, |tracker, call| {
            self.recent.end_call(call);
            self.round.end_call(call, tracker);
        });
        match &event.body {
            EventBody::Invoke(operation) => self.recent.begin_call(operation),
            EventBody::Node(change) => {
                self.recent.observe_node(now, change);
                if change.state == NodeState::Killed {
                    self.begin_round(ProbeScope::Crash, now);
                }
            }
            _ => {}
        }
        if was_quiet != self.tracker.period.is_some() && self.round.scope.is_beside_load() {
            // A scheduled fault does not wait, so the first sample begins with the period.
            (self.sample_due, self.has_sampled) = ((!was_quiet).then_some(now), false);
            if self.round.scope == ProbeScope::Sample {
                self.round = ProbeRound::new(ProbeScope::Sample, now);
            }
        }
        self.round.prune(&self.tracker);
        self.begin_due_sample();
    }

    /// Records a sample of the replicas.
    pub fn observe_replicas(&mut self, round: &ReplicaRound) {
        self.tracker.observe_replicas(round);
    }

    fn begin_due_sample(&mut self) {
        let is_free = !self.round.is_running() && self.round.overdue_since.is_none();
        if let Some(since) = self.sample_due.take_if(|_| is_free)
            && self.options.delays_faults
        {
            self.begin_round(ProbeScope::Sample, since);
        }
    }

    /// Replaces the current round of probes. Answers to calls from `since` on need not be repeated.
    pub fn begin_round(&mut self, scope: ProbeScope, since: Nanos) {
        let (objects, policy) = (&self.tracker.owed.objects, &self.tracker.policy);
        let is_of_kind = |index: &usize, test: fn(&WrittenObject) -> bool| {
            objects.all[*index].built_in.as_ref().is_none_or(test)
        };
        let recent = self
            .recent
            .reads()
            .filter_map(|read| objects.indexes.get(read).copied());
        let replaceable = recent
            .clone()
            .filter(|index| is_of_kind(index, WrittenObject::is_register));
        let indexes: Vec<usize> = match scope {
            ProbeScope::Crash => replaceable.take(SAMPLE_SIZE).collect(),
            ProbeScope::Recent => replaceable.take(2 * SAMPLE_SIZE).collect(),
            ProbeScope::Sample => {
                let failing = objects
                    .suspects
                    .iter()
                    .copied()
                    .filter(|index| objects.all[*index].has_outage());
                let recent = recent
                    .filter(|_| policy.allows_stale_reads())
                    .take(SAMPLE_SIZE);
                // A log would be read from its start each time. Its deliveries are background work.
                let sample = failing.take(SAMPLE_SIZE).chain(recent);
                sample
                    .filter(|index| is_of_kind(index, |object| !object.is_log()))
                    .collect()
            }
            ProbeScope::All => (0..objects.all.len())
                .filter(|index| {
                    objects.all[*index].acknowledged.is_some() || policy.agreement.is_some()
                })
                .collect(),
        };
        let locks = (0..self.tracker.owed.locks.all.len()).filter(|_| scope == ProbeScope::All);
        // The workload's final operations may have written, which outdates its earlier reads.
        let written = objects
            .all
            .iter()
            .take_while(|_| scope == ProbeScope::All)
            .filter_map(|object| object.acknowledged);
        let since = written
            .max()
            .map_or(since, |last| since.max(last).max(objects.last_write));
        (self.round, self.sample_due) = (ProbeRound::new(scope, since), None);
        for target in indexes
            .into_iter()
            .map(Target::Object)
            .chain(locks.map(Target::Lock))
        {
            self.round.add(target, &self.tracker);
        }
        self.round.prune(&self.tracker);
    }

    /// Drops the remaining probes, so that the workload's final operations run undisturbed.
    pub fn cancel_round(&mut self) {
        self.was_overdue = self.round.overdue_since.is_some();
        (self.round, self.sample_due) = (ProbeRound::new(ProbeScope::All, 0), None);
    }

    /// The next probe, at one of the nodes for which a client is available.
    pub fn next_probe(&self, now: Nanos, has_client: impl Fn(&NodeId) -> bool) -> Option<Probe> {
        self.round.next(now, has_client, &self.tracker)
    }

    /// Records that a process is about to invoke the probe that was returned last.
    pub fn begin_probe(&mut self, probe: &Probe, process: u64) {
        self.round.begin(probe, process);
    }

    /// When the round last finished a probe; `None` if it has ended.
    pub fn round_progress(&self) -> Option<Nanos> {
        (self.round.is_running() && !self.has_lost_node()).then_some(self.round.progress_at)
    }

    /// If the round has found an obligation overdue, when its probes began.
    pub const fn overdue_since(&self) -> Option<Nanos> {
        self.round.overdue_since
    }

    /// Whether anything other than a lock was written.
    pub const fn has_objects(&self) -> bool {
        !self.tracker.owed.objects.all.is_empty()
    }

    /// Whether the run can no longer pass.
    pub fn is_decided(&self) -> bool {
        self.has_lost_node() || self.tracker.has_violation()
    }

    /// Whether no fault is active, but an operation has long been failing.
    pub fn has_open_outage(&self) -> bool {
        !self.tracker.disruptions.has_active_fault()
            && self.tracker.owed.operations.has_open_outage()
    }

    /// Whether the run has failed, and no call has been answered for so long that final reads are futile.
    pub fn is_system_dead(&self) -> bool {
        let unanswered = self.tracker.owed.service.unanswered.as_ref();
        (self.was_overdue || self.tracker.has_violation())
            && unanswered.is_some_and(|it| it.duration() >= self.tracker.policy.limit)
    }

    /// Whether a node is gone for good.
    pub const fn has_lost_node(&self) -> bool {
        self.tracker.disruptions.has_lost_node()
    }

    fn is_probing_crash(&self) -> bool {
        self.round.scope == ProbeScope::Crash && self.round.is_running()
    }

    /// Sets whether each write to a register must be read before the next one.
    pub const fn read_each_write(&mut self, is_on: bool) {
        self.recent.reads_each_write = is_on;
    }

    /// The read to invoke instead of a write that could hide the loss of an earlier one.
    pub fn find_replacement(&self, operation: &Operation, now: Nanos) -> Option<Operation> {
        self.recent
            .find_replacement(operation, self.is_probing_crash(), now)
    }

    /// The update to invoke instead of this one, for an object that may be jammed. The workload would
    /// otherwise move on to other objects before the deadline.
    pub fn find_retry(&self, operation: &Operation, now: Nanos) -> Option<Operation> {
        let tracker = &self.tracker;
        let is_judged = tracker.policy.demands_progress && tracker.period.is_some();
        let retry = is_judged.then(|| tracker.owed.operations.find_retry(operation, now))??;
        self.find_replacement(&retry, now)
            .is_none()
            .then_some(retry)
    }

    /// The read that shows what a call has written, if it wrote anything but a log.
    pub fn find_read(&self, operation: &Operation, outcome: &Outcome) -> Option<Operation> {
        let mut objects = self
            .tracker
            .policy
            .objects_written_by(operation, outcome)
            .into_iter();
        Some(
            objects
                .find(|it| it.1.as_ref().is_none_or(|it| !it.is_log()))?
                .0,
        )
    }

    /// The outage that has lasted longest without a fault, if it would be a violation at its deadline.
    pub fn find_suspicion(&self, now: Nanos) -> Option<Suspicion> {
        self.tracker.find_suspicion(now)
    }

    /// Whether such a write must wait, if it cannot be replaced.
    pub fn delays(&self, operation: &Operation, now: Nanos) -> bool {
        self.is_probing_crash() && self.recent.delays(operation, now)
    }

    /// Whether only the operations of the workload can show that the system has recovered.
    pub fn needs_load(&self, now: Nanos) -> bool {
        if self.tracker.disruptions.has_active_fault() {
            return (self.tracker.owed.majority.as_ref()).is_some_and(|it| it.has_window());
        }
        self.is_recovering(Waiter::NextFault, 0, now)
    }

    /// Whether the suite demands a serving majority, and the effects of this injected fault are not
    /// recorded yet.
    pub fn awaits_fault_events(&self, fault: u64) -> bool {
        (self.tracker.owed.majority.as_ref()).is_some_and(|it| !it.has_observed(fault))
    }

    /// Whether the faults that were due to end at `since` must stay active, because a heal could hide
    /// that the connected majority has stalled.
    pub fn awaits_majority(&self, since: Nanos, now: Nanos) -> bool {
        let majority = self.tracker.owed.majority.as_ref();
        majority.is_some_and(|it| it.is_awaited_since(since, now, &self.tracker.stalls))
            && !self.is_decided()
    }

    /// Whether the load that was due to end at `since` must go on, so that other clients can show whether
    /// one hangs.
    pub fn awaits_call(&self, since: Nanos, now: Nanos) -> bool {
        let wait = self.tracker.describe_wait(Waiter::EndOfLoad, since, now);
        wait.is_some_and(|wait| self.tracker.owed.calls.has_undecided_call(&wait))
    }

    /// Whether `waiter`, which has been waiting since `since`, must go on waiting for an obligation.
    pub fn poll_wait(&mut self, waiter: Waiter, since: Nanos, now: Nanos) -> bool {
        self.last_wait = (waiter, since);
        let is_healed = self
            .tracker
            .period
            .as_ref()
            .is_some_and(|period| period.follows_fault());
        let is_recovering = self.is_recovering(waiter, since, now);
        if waiter == Waiter::NextFault && is_healed {
            // During an outage, the workload may have left an object that it could not read.
            let has_left_object = self.was_recovering
                && !is_recovering
                && self.tracker.owed.objects.has_unreadable_object();
            if !self.has_sampled || has_left_object {
                (self.sample_due, self.has_sampled) = (Some(now), true);
                self.begin_due_sample();
            }
            self.was_recovering = is_recovering;
        }
        let is_patient = waiter == Waiter::NextFault
            && self.options.delays_faults
            && !self.tracker.has_violation();
        let awaits_state = is_patient
            && (self.round_progress().is_some() || self.replicas_awaited_since(now).is_some());
        awaits_state || (self.is_probing_crash() && now < self.recent.deadline()) || is_recovering
    }

    fn describe_wait(&self, waiter: Waiter, since: Nanos, now: Nanos) -> Option<Wait<'_>> {
        let since = since.max(self.withheld_until);
        Some(Wait {
            delays_faults: self.options.delays_faults,
            ..self.tracker.describe_wait(waiter, since, now)?
        })
    }

    fn is_recovering(&self, waiter: Waiter, since: Nanos, now: Nanos) -> bool {
        self.tracker
            .is_awaiting(self.describe_wait(waiter, since, now), waiter)
    }

    /// The kinds of operations that the workload must invoke now, out of turn.
    pub fn find_missing_kinds(&self, now: Nanos) -> MissingKinds {
        let (waiter, since) = self.last_wait;
        let wait = self.describe_wait(waiter, since, now).filter(|wait| {
            !self.is_probing_crash()
                && now >= wait.period.start.max(self.withheld_until) + ASK_DELAY
        });
        wait.map(|wait| MissingKinds::find(&self.tracker, self.options.needs, &wait))
            .unwrap_or_default()
    }

    /// Whether the workload must pause, so that lagging replicas can either catch up or be seen to have
    /// stopped. It does not while an operation is awaited, whose outage would seem to last meanwhile.
    pub fn pauses_load(&self, now: Nanos) -> bool {
        let (waiter, since) = self.last_wait;
        self.round.watches_progress
            && self.round.overdue_since.is_none()
            && self.round_progress().is_some()
            && (self.describe_wait(waiter, since, now))
                .is_some_and(|wait| !self.tracker.owed.operations.is_awaited(&wait))
    }

    /// From when a read proves a loss, if replicas agree on a state that lacks an update.
    pub fn settle_deadline(&self) -> Nanos {
        let (progress, policy) = (&self.tracker.owed.objects.progress, &self.tracker.policy);
        if progress.last_advance > progress.idle_since {
            return progress
                .last_advance
                .saturating_add(progress.stall_limit(policy.lag_limit()));
        }
        progress
            .idle_since
            .saturating_add(policy.agreement.unwrap_or(0))
    }

    /// Whether a newly opened client must invoke this operation, because that of the process may be stuck.
    pub fn needs_new_client(&self, process: u64, operation: &Operation, now: Nanos) -> bool {
        let owed = &self.tracker.owed;
        owed.clients.is_due_for_replacement(process, operation, now)
            || (owed.majority.as_ref())
                .is_some_and(|it| it.is_client_stuck(process, operation, now))
    }

    /// Whether this kept client has failed for so long that a new one must take its place.
    pub fn is_client_broken(&self, client: u64) -> bool {
        self.tracker
            .owed
            .kept_clients
            .is_due_for_replacement(client)
    }

    /// Whether a request has waited for a free lock for so long that longer waits may show a violation.
    pub const fn has_seen_sleeper(&self) -> bool {
        self.tracker.owed.locks.has_seen_sleeper
    }

    /// Whether the workload must skip this request. Newcomers would hide that a waiter is never woken.
    pub fn is_reserved(&self, operation: &Operation, now: Nanos) -> bool {
        self.tracker.period.is_some()
            && Self::is_transferable(operation)
            && self.tracker.owed.locks.is_reserved(operation, now)
    }

    /// Whether any client can make this call, since it continues no hold and no subscription.
    pub fn is_transferable(operation: &Operation) -> bool {
        is_transferable(operation)
    }

    /// The replaced clients that should try this operation again at this node.
    pub fn list_broken_clients(&self, node: &NodeId, operation: &Operation) -> Vec<u64> {
        self.tracker.owed.kept_clients.list_retries(node, operation)
    }

    /// Since when the run has been waiting for replicas to catch up; `None` if it need not wait.
    pub fn replicas_awaited_since(&self, now: Nanos) -> Option<Nanos> {
        let tracker = &self.tracker;
        let since =
            tracker
                .owed
                .replicas
                .awaited_since(tracker.period.as_ref(), &tracker.stalls, now);
        since.filter(|_| self.options.delays_faults && !self.has_lost_node())
    }
}
