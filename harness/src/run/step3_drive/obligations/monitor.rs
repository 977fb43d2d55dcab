//! Follows the history while it is recorded, and makes the next random fault wait until every
//! obligation is met or overdue. That fault could otherwise cure or hide what the last one broke.
//!
//! A key whose write failed gets further writes. A fault also waits up to `timeout` for an
//! outstanding operation whose kind has never succeeded.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Poll;
use std::time::Duration;

use tokio::time::sleep;
use tribunal_checkers::run::recovery::Waiter;
use tribunal_nemesis::FaultContext;
use tribunal_nemesis::schedule::{CoverageGoal, ProgressSource, SystemState};
use tribunal_results::history::points::CoverageTracker;
use tribunal_results::history::timeline::Timeline;
use tribunal_results::history::usage::CallUsage;
use tribunal_results::{HistoryEvent, Nanos, NodeId};

use super::evidence::EvidenceTracker;
use crate::cluster::Nodes;
use crate::program::clock::{RunClock, nanos};
use crate::program::lock;
use crate::run::context::status::StatusDisplay;
use crate::run::recorder::HistoryObserver;
use crate::run::step3_drive::driver::Steering;
use crate::suite::plan::Plan;

/// How often the time limits of starting nodes are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A shorter outage is usually an election.
const SUSPICIOUS_OUTAGE: Duration = Duration::from_secs(5);
/// How long the next fault waits for any operation to succeed after an aimed one.
const OBSERVATION_WAIT: Duration = Duration::from_secs(1);
/// How long a heal waits for the events of its own injection, which other tasks record.
const RECORDING_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(in crate::run) struct ObligationMonitor {
    pub(in crate::run) steering: Arc<Steering>,
    coverage: Mutex<CoverageTracker>,
    coverage_goals: Vec<CoverageGoal>,
    evidence: Mutex<EvidenceTracker>,
    /// Only if a step may wait for it.
    timeline: Option<Mutex<Timeline>>,
    longest_failover: Mutex<Duration>,
    pub(in crate::run) clock: RunClock,
    pub(in crate::run) wait_max: Duration,
    /// Whether the run looks for a certain anomaly, which another must not keep it from.
    has_expectation: bool,
    is_main_phase: AtomicBool,
    overtime_start: OnceLock<Nanos>,
}

impl ObligationMonitor {
    pub(in crate::run) fn new(plan: &Plan, clock: RunClock) -> Arc<Self> {
        Arc::new(Self {
            steering: Arc::new(Steering::new(plan, clock)),
            coverage: Mutex::default(),
            coverage_goals: plan.nemesis.coverage_goals(),
            evidence: Mutex::new(EvidenceTracker::new(plan)),
            timeline: (plan.nemesis.schedule.iter().any(|it| it.stops_schedule()))
                .then(Mutex::default),
            longest_failover: Mutex::default(),
            clock,
            wait_max: plan.recovery_wait_max(),
            has_expectation: !plan.expect.is_empty(),
            is_main_phase: AtomicBool::new(true),
            overtime_start: OnceLock::new(),
        })
    }

    /// Whether a violation is certain, so that no further deadline is worth waiting for.
    pub(in crate::run) fn has_failed(&self) -> bool {
        !self.has_expectation && self.steering.prober().is_decided()
    }

    pub(in crate::run) fn is_system_dead(&self) -> bool {
        !self.has_expectation && self.steering.prober().is_system_dead()
    }

    /// How long the workload may last for the sake of coverage, as far as is known now.
    pub(in crate::run) fn coverage_time(&self) -> Duration {
        if self.steering.prober().has_lost_node() {
            return Duration::ZERO;
        }
        let coverage = lock(&self.coverage);
        let limits = self.coverage_goals.iter().filter_map(|goal| {
            goal.within.filter(|_| {
                !coverage.attempted.contains(&goal.fault) || coverage.has_due_points(&goal.label)
            })
        });
        limits.max().unwrap_or_default()
    }

    /// How much longer than its `time` the workload may last for the sake of evidence.
    pub(in crate::run) fn evidence_overtime(&self) -> Duration {
        let (mut prober, mut evidence) = (self.steering.prober(), lock(&self.evidence));
        if prober.is_decided() || !self.is_main_phase.load(Ordering::Relaxed) {
            return Duration::ZERO;
        }
        let now = self.clock.now();
        let overtime = evidence.poll_overtime(now);
        prober.read_each_write(evidence.is_making_up());
        // The end of the workload heals all faults.
        let since = *self.overtime_start.get_or_init(|| now);
        if prober.awaits_majority(since, now) || prober.awaits_call(since, now) {
            return overtime.max(self.wait_max);
        }
        overtime
    }

    /// A deposed leader may lose its writes only when it steps down, so the final reads must come later. It
    /// gets as long as its peers took to replace it.
    pub(in crate::run) fn step_down_overtime(&self) -> Duration {
        let is_open = self
            .timeline
            .iter()
            .any(|it| !lock(it).leaders.has_single_leader());
        *lock(&self.longest_failover) * u32::from(is_open)
    }

    /// Waits out the [overtime](Self::evidence_overtime) that begins now.
    pub(in crate::run) async fn wait_for_evidence(&self) {
        let since = self.clock.now();
        while self.clock.now() - since < nanos(self.evidence_overtime()) {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// For how long the run has been waiting for replicas to catch up; `None` if it need not wait.
    pub(in crate::run) fn replica_waiting_time(&self) -> Option<Duration> {
        let now = self.clock.now();
        let since = self.steering.prober().replicas_awaited_since(now)?;
        Some(Duration::from_nanos(now.saturating_sub(since)))
            .filter(|waited| *waited < self.wait_max)
    }

    /// Whether `waiter` should go on waiting, after it has waited for this long.
    pub(in crate::run) fn poll_wait(&self, waiter: Waiter, waited: Duration) -> bool {
        let now = self.clock.now();
        waited < self.wait_max
            && self
                .steering
                .prober()
                .poll_wait(waiter, now.saturating_sub(nanos(waited)), now)
    }

    pub(in crate::run) fn end_main_phase(&self) {
        self.is_main_phase.store(false, Ordering::Relaxed);
        self.steering.prober().read_each_write(false);
    }

    /// Whether clients must not be idle, because only their operations can show a recovery.
    pub(in crate::run) fn needs_load(&self) -> bool {
        !self.is_main_phase.load(Ordering::Relaxed)
            || lock(&self.coverage).has_unobserved_strike()
            || self.steering.prober().needs_load(self.clock.now())
    }

    /// Shows the outage whose deadline the run is waiting for, with a countdown, or else a change of members
    /// that does not advance.
    pub(in crate::run) async fn show_suspicions(
        &self,
        status: &StatusDisplay,
        faults: &FaultContext,
    ) -> ! {
        let mut is_shown = false;
        loop {
            sleep(Duration::from_secs(1)).await;
            let found = self.steering.prober().find_suspicion(self.clock.now());
            let line = found.filter(|it| it.lasted >= nanos(SUSPICIOUS_OUTAGE)).map(|it| {
                let [lasted, left] = [it.lasted, it.left].map(|it| Duration::from_nanos(it).as_secs());
                format!("{} for {lasted} s without a fault; a violation in {left} s unless it recovers", it.symptom)
            });
            let line = line.or_else(|| faults.describe_stalled_change());
            match (&line, is_shown) {
                (None, false) => {}
                (Some(line), false) => status.warn(line),
                (line, true) => status.update_warning(line.as_deref().unwrap_or_default()),
            }
            is_shown = line.is_some();
        }
    }

    /// Records each node that does not become ready in time, before another fault can cure it.
    pub(in crate::run) async fn report_late_nodes(
        self: Arc<Self>,
        cluster: Arc<dyn Nodes>,
        recovery: Duration,
    ) {
        let limit = nanos(cluster.recovery_limit(recovery));
        loop {
            sleep(POLL_INTERVAL).await;
            let late = self
                .steering
                .prober()
                .tracker()
                .find_late_nodes(limit, self.clock.now());
            for (node, waited) in late {
                cluster.mark_unresponsive(&node, Duration::from_nanos(waited));
            }
        }
    }
}

impl HistoryObserver for ObligationMonitor {
    fn observe(&self, event: &HistoryEvent, usage: CallUsage) {
        self.steering.observe(event, usage);
        lock(&self.coverage).observe(event);
        lock(&self.evidence).observe(event);
        self.timeline.iter().for_each(|it| lock(it).observe(event));
    }
}

impl ProgressSource for ObligationMonitor {
    fn delays_next_fault(&self, waited: Duration) -> bool {
        // After the main phase, no overtime is left that a fault could take.
        if self.is_main_phase.load(Ordering::Relaxed) && lock(&self.evidence).needs_calm() {
            return true;
        }
        lock(&self.evidence).observe_wait(waited);
        self.poll_wait(Waiter::NextFault, waited)
            || (waited < OBSERVATION_WAIT && lock(&self.coverage).has_unobserved_strike())
    }

    fn delays_heal(&self, fault: u64, waited: Duration) -> bool {
        let (prober, now) = (self.steering.prober(), self.clock.now());
        let since = now.saturating_sub(nanos(waited));
        (waited < RECORDING_WAIT && prober.awaits_fault_events(fault))
            || (waited < self.wait_max && prober.awaits_majority(since, now))
    }

    fn poll_state(
        &self,
        state: SystemState,
        nodes: &[NodeId],
        waited: Duration,
    ) -> Poll<Option<NodeId>> {
        let is_decided = self.steering.prober().is_decided();
        let Some(timeline) = self.timeline.as_ref().filter(|_| !is_decided) else {
            return Poll::Ready(None);
        };
        let since = self.clock.now().saturating_sub(nanos(waited));
        let node = match state {
            SystemState::Serves => lock(timeline).find_server(nodes, since),
            SystemState::FailsOver => lock(timeline).find_successor(nodes, since),
        };
        if state == SystemState::FailsOver && node.is_some() {
            let mut longest = lock(&self.longest_failover);
            *longest = waited.max(*longest);
        }
        node.map_or(Poll::Pending, |node| Poll::Ready(Some(node)))
    }

    fn has_open_outage(&self) -> bool {
        self.steering.prober().has_open_outage()
    }

    fn has_due_points(&self, label: &str) -> bool {
        lock(&self.coverage).has_due_points(label)
    }
}
