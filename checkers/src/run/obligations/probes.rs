//! Schedules the probes of objects and locks. A probe is repeated until its obligation is met or overdue.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tribunal_results::history::times::DEADLINE_MARGIN;
use tribunal_results::{Nanos, NodeId, Operation, Outcome};

use super::attempt::is_timeout;
use super::ledger::{ReadAttempt, ReadBackGoal, WrittenObject};
use super::lock_probes::{
    begin_lock_probe, continue_lock_probe, has_owed_operations, with_unique_value,
};
use super::objects::{NodeView, Object};
use super::obligation::{CompletedCall, MILLISECOND};
use super::streak::Streak;
use super::tracker::ProgressTracker;
use crate::consistency::replicas::progress::CATCH_UP_FACTOR;

/// The pause before a retry grows with the outage, within these bounds.
const PAUSE_MIN: Nanos = 20 * MILLISECOND;
const PAUSE_MAX: Nanos = 400 * MILLISECOND;
/// The same while replicas catch up, which many reads would slow down.
const CATCH_UP_PAUSE_MAX: Nanos = 1_000 * MILLISECOND;
/// How often a node is asked for an object that it need not return, as a follower need not.
const OPTIONAL_ATTEMPTS: u32 = 2;
/// A node is not asked for such objects any more after this many slow failures in a row.
const SLOW_FAILURES_MAX: u32 = 4;
const SLOW_FAILURE: Nanos = 250 * MILLISECOND;
/// A task that neither succeeds nor proves an outage is given up after this many times its deadline.
const GIVE_UP_FACTOR: u64 = 3;

/// What a round of probes covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeScope {
    /// After a crash: the last objects that a write would replace, at any node.
    Crash,
    /// Between two faults: objects whose reads were failed or stale, and the last ones if they may be stale.
    Sample,
    /// Before the workload continues after the last fault: the last objects that it could replace.
    Recent,
    /// At the end: every object at every node, and every lock.
    All,
}

impl ProbeScope {
    pub(super) const fn is_beside_load(self) -> bool {
        matches!(self, Self::Crash | Self::Sample)
    }
}

/// An operation that tests an obligation.
#[derive(Clone, Debug)]
pub struct Probe {
    pub operation: Operation,
    pub node: NodeId,
    pub not_before: Nanos,
    /// The client that must send it, because it holds the lock or a ticket.
    pub process: Option<u64>,
    task: Task,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Object(usize),
    Lock(usize),
}

/// The probing of one target at one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Task {
    not_before: Nanos,
    target: Target,
    /// For a log: the offset of the next poll.
    offset: u64,
    /// The first attempt in this quiet period, and the failures in a row.
    started: Option<Nanos>,
    failures: u32,
}

impl Task {
    const fn new(target: Target) -> Self {
        Self {
            not_before: 0,
            target,
            offset: 0,
            started: None,
            failures: 0,
        }
    }
}

#[derive(Debug, Default)]
struct NodeQueue {
    fresh: VecDeque<Task>,
    retries: BTreeSet<Task>,
    /// The targets of the tasks that are queued or outstanding.
    targets: BTreeSet<Target>,
    /// The time that failures have cost since the last answer, and the slow ones in a row.
    wasted: Nanos,
    slow_failures: u32,
}

impl NodeQueue {
    /// The refusals of a follower must not last so long that they look like an outage with this `limit`.
    const fn is_worth_asking(&self, limit: Nanos) -> bool {
        self.slow_failures < SLOW_FAILURES_MAX && self.wasted < limit / 2
    }

    const fn record(&mut self, has_failed: bool, duration: Nanos) {
        (self.wasted, self.slow_failures) = match (has_failed, duration >= SLOW_FAILURE) {
            (false, _) => (0, 0),
            (true, false) => (self.wasted + duration + PAUSE_MIN, 0),
            (true, true) => (self.wasted + duration, self.slow_failures + 1),
        };
    }
}

/// A task that a client has begun. That of a lock takes several calls.
#[derive(Debug)]
struct ActiveTask {
    task: Task,
    node: NodeId,
    next: Option<Operation>,
    planned: Vec<Operation>,
}

/// One round of probes.
#[derive(Debug)]
pub(super) struct ProbeRound {
    pub(super) scope: ProbeScope,
    /// Answers to calls since this time count, also those of the workload.
    pub(super) since: Nanos,
    queues: BTreeMap<NodeId, NodeQueue>,
    active: BTreeMap<u64, ActiveTask>,
    last_failure: Option<Nanos>,
    /// Whether an object has lagged for so long that the round watches all objects for progress.
    pub(super) watches_progress: bool,
    /// When the last task ended.
    pub(super) progress_at: Nanos,
    /// The start of an outage that has exceeded its deadline. That decides the run, and ends the round.
    pub(super) overdue_since: Option<Nanos>,
}

impl ProbeRound {
    pub(super) const fn new(scope: ProbeScope, since: Nanos) -> Self {
        Self {
            scope,
            since,
            queues: BTreeMap::new(),
            active: BTreeMap::new(),
            last_failure: None,
            watches_progress: false,
            progress_at: since,
            overdue_since: None,
        }
    }

    /// Queues the target at each node that does not have it yet. A lock goes to one node at a time, since
    /// its probes would block each other.
    pub(super) fn add(&mut self, target: Target, tracker: &ProgressTracker) {
        let nodes = match target {
            Target::Object(index) => tracker
                .owed
                .objects
                .nodes_of(&tracker.owed.objects.all[index]),
            Target::Lock(index) => tracker
                .policy
                .nodes
                .chunks(1)
                .cycle()
                .nth(index)
                .unwrap_or_default(),
        };
        for node in nodes {
            let queue = self.queues.entry(node.clone()).or_default();
            if queue.targets.insert(target) {
                queue.fresh.push_back(Task::new(target));
            }
        }
    }

    pub(super) fn is_running(&self) -> bool {
        !self.active.is_empty()
            || (self.overdue_since.is_none()
                && self.queues.values().any(|queue| !queue.targets.is_empty()))
    }

    /// The next probe at one of the nodes for which a client is available.
    pub(super) fn next(
        &self,
        now: Nanos,
        has_client: impl Fn(&NodeId) -> bool,
        tracker: &ProgressTracker,
    ) -> Option<Probe> {
        let probe = |operation, node: &NodeId, task: Task, process| Probe {
            operation,
            node: node.clone(),
            not_before: task.not_before,
            process,
            task,
        };
        let mut active = self.active.iter();
        let continued = active.find_map(|(process, active)| {
            Some(probe(
                with_unique_value(active.next.clone()?, tracker),
                &active.node,
                active.task,
                Some(*process),
            ))
        });
        // Beside the workload, several probes could tie up all clients.
        let is_under_load = self.scope.is_beside_load();
        if continued.is_some()
            || self.overdue_since.is_some()
            || (is_under_load && !self.active.is_empty())
        {
            return continued;
        }
        let tasks = self.queues.iter().filter_map(|(node, queue)| {
            // Retries go first, so that an outage is proven without a timeout for each object.
            let retry = queue.retries.first();
            let task = retry
                .filter(|task| {
                    task.not_before <= now && (task.failures > 0 || !self.watches_progress)
                })
                .or(queue.fresh.front())
                .or(retry)?;
            // Nodes that fail take turns, but not after each call, which would need a new connection.
            has_client(node).then_some((
                task.not_before.max(now),
                queue.wasted.div_ceil(PAUSE_MAX),
                node,
                *task,
            ))
        });
        let (not_before, _, node, task) = tasks.min()?;
        let operation = match task.target {
            Target::Object(index) => tracker.owed.objects.all[index].probe(task.offset),
            Target::Lock(index) => begin_lock_probe(&tracker.owed.locks.all[index], tracker),
        };
        let pause_end = self
            .last_failure
            .filter(|_| is_under_load)
            .map_or(0, |time| time + PAUSE_MIN);
        Some(Probe {
            not_before: not_before.max(pause_end),
            ..probe(operation, node, task, None)
        })
    }

    pub(super) fn begin(&mut self, probe: &Probe, process: u64) {
        if let Some(active) = self.active.get_mut(&process) {
            active.next = None;
        } else if let Some(queue) = self.queues.get_mut(&probe.node) {
            if !queue.retries.remove(&probe.task) {
                queue.fresh.pop_front();
            }
            let (task, node) = (probe.task, probe.node.clone());
            self.active.insert(
                process,
                ActiveTask {
                    task,
                    node,
                    next: None,
                    planned: Vec::new(),
                },
            );
        }
    }

    /// Records any completion, after the obligations have seen it.
    pub(super) fn end_call(&mut self, call: &CompletedCall<'_>, tracker: &ProgressTracker) {
        let Some(mut active) = self.active.remove(&call.process) else {
            return;
        };
        if let Target::Lock(index) = active.task.target {
            let lock = &tracker.owed.locks.all[index];
            let wanted = tracker.owed.locks.wanted_permits(lock, self.since);
            active.next = continue_lock_probe(call, &mut active.planned, wanted, tracker);
        }
        if active.next.is_some() {
            self.active.insert(call.process, active);
        } else {
            self.retry(active.task, call, tracker);
        }
    }

    fn schedule_retry(&self, task: &mut Task, call: &CompletedCall<'_>, has_failed: bool) {
        task.failures = if has_failed && call.period.is_some() {
            task.failures + 1
        } else {
            0
        };
        task.started = call.period.map(|period| {
            task.started
                .filter(|time| *time >= period.start)
                .unwrap_or(call.invoked)
        });
        let waited = task.started.map_or(0, |start| call.completed - start);
        let is_catching_up = self.watches_progress && !has_failed;
        let pause_max = if is_catching_up {
            CATCH_UP_PAUSE_MAX
        } else {
            PAUSE_MAX
        };
        task.not_before = call.completed + (waited / 2).clamp(PAUSE_MIN, pause_max);
    }

    /// Queues the task again, unless it is done.
    fn retry(&mut self, mut task: Task, call: &CompletedCall<'_>, tracker: &ProgressTracker) {
        let has_failed = call
            .outcome
            .reason()
            .is_some_and(|reason| reason.refusal_answer().is_none());
        self.schedule_retry(&mut task, call, has_failed);
        let queue = self.queues.entry(call.node.clone()).or_default();
        queue.record(has_failed, call.completed - call.invoked);
        self.last_failure = has_failed.then_some(call.completed);
        let mut node = call.node;
        match task.target {
            Target::Object(index) => {
                let object = &tracker.owed.objects.all[index];
                let view = object.views.get(node).filter(|_| !has_failed);
                if let Some(ReadAttempt::Partial(offset)) = view.and_then(|view| view.attempt) {
                    (task, self.progress_at) = (
                        Task {
                            offset,
                            ..Task::new(task.target)
                        },
                        call.completed,
                    );
                }
                self.reopen_on_difference(object, task);
                let lag = object
                    .lag_at(node)
                    .map_or(0, |(from, to)| to.saturating_sub(from));
                if lag > tracker.policy.limit / 4 {
                    self.watch_progress(call.completed, tracker);
                }
            }
            Target::Lock(index) => {
                queue.targets.remove(&task.target);
                // This node may be a follower.
                let nodes = &tracker.policy.nodes;
                node = nodes
                    .iter()
                    .skip_while(|other| *other != call.node)
                    .nth(1)
                    .or(nodes.first())
                    .unwrap_or(node);
                if matches!(call.outcome, Outcome::Info(reason) if is_timeout(reason)) {
                    task.not_before = tracker
                        .owed
                        .locks
                        .retry_time(&tracker.owed.locks.all[index], call.completed)
                        + PAUSE_MIN;
                }
            }
        }
        let is_open = self.is_open(&task, node, tracker);
        if is_open && self.is_overdue(&task, call, tracker) {
            self.overdue_since = self.overdue_since.or(task.started);
        }
        let queue = self.queues.entry(node.clone()).or_default();
        if is_open {
            queue.targets.insert(task.target);
            queue.retries.insert(task);
        } else {
            queue.targets.remove(&task.target);
            self.progress_at = call.completed;
        }
    }

    /// Adds all objects that may lag. Replicas may be working on a backlog of any of them.
    fn watch_progress(&mut self, now: Nanos, tracker: &ProgressTracker) {
        if self.scope == ProbeScope::Crash
            || std::mem::replace(&mut self.watches_progress, true)
            || self.scope == ProbeScope::All
        {
            return;
        }
        self.since = now;
        let objects = &tracker.owed.objects;
        for (index, object) in objects.all.iter().enumerate() {
            let is_log = object.built_in.as_ref().is_some_and(WrittenObject::is_log);
            if !is_log && !objects.is_settled(object) {
                self.add(Target::Object(index), tracker);
            }
        }
    }

    /// A difference between nodes needs further reads at those that have answered.
    fn reopen_on_difference(&mut self, object: &Object, task: Task) {
        for (other, _) in object
            .views
            .iter()
            .filter(|(_, view)| view.error.is_none() && object.disagreement().is_some())
        {
            let queue = self.queues.entry(other.clone()).or_default();
            if queue.targets.insert(task.target) {
                queue.retries.insert(task);
            }
        }
    }

    /// Drops the next tasks of each node while other calls have made them unnecessary.
    pub(super) fn prune(&mut self, tracker: &ProgressTracker) {
        while let Some((node, task)) = self.queues.iter().find_map(|(node, queue)| {
            let mut next = queue.retries.first().into_iter().chain(queue.fresh.front());
            next.find(|task| !self.is_open(task, node, tracker))
                .map(|task| (node.clone(), *task))
        }) {
            let queue = self.queues.entry(node).or_default();
            if !queue.retries.remove(&task) {
                queue.fresh.pop_front();
            }
            queue.targets.remove(&task.target);
        }
    }

    /// Whether another probe at this node is needed.
    fn is_open(&self, task: &Task, node: &NodeId, tracker: &ProgressTracker) -> bool {
        let object = match task.target {
            Target::Lock(index) => {
                let (locks, lock) = (&tracker.owed.locks, &tracker.owed.locks.all[index]);
                return locks.is_open(lock, self.since)
                    || (has_owed_operations(tracker) && locks.can_be_granted(lock, self.since));
            }
            Target::Object(index) => &tracker.owed.objects.all[index],
        };
        let has_answered =
            |view: &NodeView| view.error.is_none() && view.answered >= Some((self.since, 0));
        if !object.views.values().any(has_answered) {
            return task.failures < OPTIONAL_ATTEMPTS
                || (object.acknowledged.is_some() && object.failures.is_some());
        }
        if self.scope == ProbeScope::Crash
            || (self.scope != ProbeScope::All && !tracker.policy.allows_stale_reads())
        {
            return false;
        }
        let must_agree =
            self.scope != ProbeScope::Recent || tracker.policy.goal == ReadBackGoal::Visible;
        match object.views.get(node) {
            Some(NodeView {
                stale: Some((_, write)),
                ..
            }) if *write <= self.since => true,
            Some(view) if has_answered(view) => {
                matches!(view.attempt, Some(ReadAttempt::Partial(_)))
                    || (must_agree
                        && object.disagreement().is_some()
                        && object.acknowledged <= Some(self.since))
            }
            _ => {
                task.failures < OPTIONAL_ATTEMPTS
                    && self
                        .queues
                        .get(node)
                        .is_none_or(|queue| queue.is_worth_asking(tracker.policy.limit))
            }
        }
    }

    /// Whether to stop probing the task's lock or object after `call`. That is so once its failures
    /// prove an outage as long as the deadline, or probing has taken several times the deadline.
    fn is_overdue(&self, task: &Task, call: &CompletedCall<'_>, tracker: &ProgressTracker) -> bool {
        let Some(start) = task.started else {
            return false;
        };
        let policy = &tracker.policy;
        let deadline = policy.limit.saturating_add(DEADLINE_MARGIN);
        let probing_time = tracker.stalls.running_time((start, call.completed));
        match task.target {
            Target::Lock(index) => {
                let locks = &tracker.owed.locks;
                let failures = locks.all[index].failures.as_ref();
                let lease = locks.awaited_lease().unwrap_or(0);
                proven_outage(failures, &policy.nodes, start, tracker) >= deadline
                    || probing_time / GIVE_UP_FACTOR >= deadline.saturating_add(lease)
            }
            Target::Object(index) => {
                let objects = &tracker.owed.objects;
                let object = &objects.all[index];
                let failures = object.failures.as_ref();
                // An object that can be read but returns old data is not in an outage. Wait for it
                // while replication advances, up to a multiple of the allowed lag.
                if failures.is_none()
                    && let Some((lag_start, lag_end)) = object.lag_at(call.node)
                {
                    let lag_deadline = policy.lag_limit().max(DEADLINE_MARGIN);
                    return self.has_replication_stopped(lag_start, lag_end, tracker)
                        || probing_time / CATCH_UP_FACTOR >= lag_deadline;
                }
                proven_outage(failures, objects.nodes_of(object), start, tracker) >= deadline
                    || probing_time / GIVE_UP_FACTOR >= deadline
            }
        }
    }

    /// Whether replication has stood still for too long while an object lagged from `lag_start` to
    /// `lag_end`. Only the time since the last advance of any replica counts.
    fn has_replication_stopped(
        &self,
        lag_start: Nanos,
        lag_end: Nanos,
        tracker: &ProgressTracker,
    ) -> bool {
        let objects = &tracker.owed.objects;
        let stall_start = lag_start
            .max(objects.progress.watched_since)
            .max(objects.progress.last_advance);
        let time_without_progress = tracker.stalls.running_time((stall_start, lag_end));
        time_without_progress >= tracker.policy.lag_limit()
            && time_without_progress >= objects.stall_time().saturating_add(DEADLINE_MARGIN)
    }
}

/// The length of the outage that a streak of failures proves after `since`. It proves none until
/// each of `nodes` has failed, because another node might have answered.
fn proven_outage(
    failures: Option<&Streak>,
    nodes: &[NodeId],
    since: Nanos,
    tracker: &ProgressTracker,
) -> Nanos {
    let Some(streak) = failures.filter(|streak| streak.has_tried(nodes)) else {
        return 0;
    };
    let (first_failure, last_failure) = streak.span;
    tracker
        .stalls
        .running_time((first_failure.max(since), last_failure))
}
