//! Run-time control of a schedule: fires triggers, suspends faults, and changes the plan.

use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tribunal_results::NodeId;

use super::plan::NemesisPlan;
use super::step::StepStart;
use super::step_event::SystemState;
use super::timeline::Timeline;
use super::waiters::{EventReceiver, EventSource, EventWaiters};

/// How often a random fault that is due asks whether the system has recovered.
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Knows whether the system serves its clients again.
pub trait ProgressSource: std::fmt::Debug + Send + Sync {
    /// Whether the next random fault should go on waiting, after it has waited for this long.
    fn delays_next_fault(&self, waited: Duration) -> bool;

    /// Whether the random fault with this id should stay active, after it has outlasted its hold by
    /// this long.
    fn delays_heal(&self, _fault: u64, _waited: Duration) -> bool {
        false
    }

    /// The node with which the system has reached a state in the time `waited`, or `None` if it never will.
    /// `nodes` are those that may serve, or the victims of a failover.
    fn poll_state(
        &self,
        _state: SystemState,
        _nodes: &[NodeId],
        _waited: Duration,
    ) -> Poll<Option<NodeId>> {
        Poll::Ready(None)
    }

    /// Whether a further fault could cure an outage that may never end by itself.
    fn has_open_outage(&self) -> bool {
        false
    }

    /// Whether the aimed fault with this coverage label has recurring points that are not covered.
    fn has_due_points(&self, _label: &str) -> bool {
        false
    }
}

/// The run-time state of the triggers of a plan's steps. The harness reports events to it with
/// [`report`](Self::report).
#[derive(Debug, Default)]
pub struct StepTriggers {
    armed: Vec<Option<EventReceiver>>,
    change: watch::Sender<Option<NemesisChange>>,
    quiet: watch::Sender<QuietPeriod>,
    progress: OnceLock<Arc<dyn ProgressSource>>,
    pub(super) timeline: Timeline,
    pub(super) waiters: EventWaiters,
    /// The sources of the events that steps await.
    sources: Vec<EventSource>,
}

/// A fault-free period that a test command requested.
#[derive(Debug, Default)]
struct QuietPeriod {
    until: Option<Instant>,
    /// Faults that have begun and are not healed yet.
    active_faults: usize,
}

impl QuietPeriod {
    fn is_active(&self) -> bool {
        self.until.is_some_and(|until| Instant::now() < until)
    }
}

/// Counts a fault as active until this guard is dropped.
pub(super) struct FaultPermit<'a>(&'a watch::Sender<QuietPeriod>);

impl Drop for FaultPermit<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|quiet| quiet.active_faults -= 1);
    }
}

/// A change of the nemesis during a run. Active faults are not affected.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NemesisChange {
    /// The seed for all later random choices.
    pub seed: u64,
    /// A replacement plan. If it is given, future random faults come from this plan, and scheduled
    /// steps that have not started are cancelled.
    pub nemesis: Option<NemesisPlan>,
}

impl StepTriggers {
    /// Arms the triggers of a plan's steps.
    pub fn of(plan: &NemesisPlan) -> Self {
        let mut triggers = Self::default();
        for step in &plan.schedule {
            let waiter = match &step.start {
                StepStart::At(_) => None,
                StepStart::When(trigger) => trigger.to_event().ok().and_then(|it| it.to_waiter()),
            };
            triggers.sources.extend(
                waiter
                    .iter()
                    .map(|it| it.source)
                    .chain(step.valid_events().sources()),
            );
            triggers
                .armed
                .push(waiter.map(|it| triggers.waiters.add(it)));
        }
        triggers
    }

    /// Lets steps be postponed by up to `delay_max` while recorded aimed faults wait for their points.
    #[must_use]
    pub const fn with_delay_max(mut self, delay_max: Duration) -> Self {
        self.timeline.delay_max = delay_max;
        self
    }

    /// How much longer than planned the workload should last, as far as is known now.
    pub fn overtime(&self) -> Duration {
        self.timeline.overtime()
    }

    /// Makes random faults wait until the system has recovered. Only the first call has an effect.
    pub fn await_progress_of(&self, source: Arc<dyn ProgressSource>) {
        let _ = self.progress.set(source);
    }

    /// Waits until the system has recovered, so that the next fault cannot hide or cure what the last
    /// one broke. Returns at once while another fault is active.
    pub(super) async fn wait_for_progress(&self) {
        let Some(source) = self.progress.get() else {
            return;
        };
        let since = Instant::now();
        while self.quiet.borrow().active_faults == 0 && source.delays_next_fault(since.elapsed()) {
            sleep(PROGRESS_POLL_INTERVAL).await;
        }
    }

    /// Pauses the schedule until an open outage has ended, or is a violation.
    pub(super) async fn wait_out_open_outage(&self) {
        if self.progress.get().is_some_and(|it| it.has_open_outage()) {
            let _clock = self.timeline.stop_clock();
            self.wait_for_progress().await;
        }
    }

    /// Waits for `hold`. A random fault then stays active for as long as its heal could hide a stall.
    pub(super) async fn wait_for_heal(&self, hold: Duration, random_fault: Option<u64>) {
        sleep(hold).await;
        let Some((source, fault)) = self.progress.get().zip(random_fault) else {
            return;
        };
        let since = Instant::now();
        while source.delays_heal(fault, since.elapsed()) {
            sleep(PROGRESS_POLL_INTERVAL).await;
        }
    }

    /// See [`ProgressSource::poll_state`].
    pub(super) async fn wait_for_state(
        &self,
        state: SystemState,
        nodes: &[NodeId],
    ) -> Option<NodeId> {
        let (source, since) = (self.progress.get()?, Instant::now());
        loop {
            if let Poll::Ready(node) = source.poll_state(state, nodes, since.elapsed()) {
                return node;
            }
            sleep(PROGRESS_POLL_INTERVAL).await;
        }
    }

    /// How long the schedule has been paused so far.
    pub fn stopped_time(&self) -> Duration {
        self.timeline.stopped_time()
    }

    /// Sleeps for `time` from the start of the schedule, and for as long as that is paused.
    pub async fn sleep_on_schedule(&self, time: Duration) {
        let start = Instant::now();
        loop {
            let passed = start.elapsed().saturating_sub(self.timeline.stopped_time());
            if passed >= time {
                return;
            }
            sleep(time - passed).await;
        }
    }

    pub(super) fn has_due_points(&self, label: &str) -> bool {
        self.progress
            .get()
            .is_some_and(|source| source.has_due_points(label))
    }

    /// Applies a new seed, and optionally a new plan, to all future faults.
    pub fn change(&self, change: NemesisChange) {
        self.change.send_modify(|latest| {
            // A new seed must not discard faults that the schedule has not picked up yet.
            let nemesis = change.nemesis.or_else(|| latest.take()?.nemesis);
            *latest = Some(NemesisChange { nemesis, ..change });
        });
    }

    /// Heals all active faults, and returns once they are healed. No fault starts for `duration`
    /// after that.
    pub async fn suspend_faults(&self, duration: Duration) {
        let extend = || {
            let until = Instant::now().checked_add(duration);
            self.quiet
                .send_modify(|quiet| quiet.until = quiet.until.max(until));
        };
        extend();
        let is_healed = |quiet: &QuietPeriod| quiet.active_faults == 0 || !quiet.is_active();
        // Cannot fail: `self` owns the sender.
        let _ = self.quiet.subscribe().wait_for(is_healed).await;
        // Restart the fault-free period, so that the time spent on healing does not count towards
        // `duration`.
        extend();
    }

    /// Returns a permit to start a fault, or `None` if faults are suspended.
    pub(super) fn try_acquire_permit(&self) -> Option<FaultPermit<'_>> {
        // Check for a suspension and count the fault under the same lock, so that no fault can
        // start just as a suspension begins.
        let is_permitted = self.quiet.send_if_modified(|quiet| {
            let is_permitted = !quiet.is_active();
            quiet.active_faults += usize::from(is_permitted);
            is_permitted
        });
        is_permitted.then(|| FaultPermit(&self.quiet))
    }

    /// Waits until faults are suspended.
    pub(super) async fn wait_for_suspension(&self) {
        let _ = self
            .quiet
            .subscribe()
            .wait_for(QuietPeriod::is_active)
            .await;
    }

    /// Sleeps until the current suspension is due to end. The caller must recheck, since it may
    /// have been extended.
    pub(super) async fn wait_for_resumption(&self) {
        let until = self.quiet.borrow().until;
        if let Some(until) = until {
            sleep_until(until).await;
        }
    }

    pub(super) fn subscribe_changes(&self) -> watch::Receiver<Option<NemesisChange>> {
        self.change.subscribe()
    }

    /// Whether a step waits for acknowledged operations, or for other events of the history.
    pub fn want_operations(&self) -> bool {
        self.wants(&[
            EventSource::Ok,
            EventSource::Operation,
            EventSource::Restart,
        ])
    }

    /// Whether a step waits for the status of nodes.
    pub fn want_status(&self) -> bool {
        self.wants(&[EventSource::Leader, EventSource::Status, EventSource::Role])
    }

    /// Whether a step waits for log lines.
    pub fn want_lines(&self) -> bool {
        self.wants(&[EventSource::Log])
    }

    fn wants(&self, sources: &[EventSource]) -> bool {
        self.sources.iter().any(|it| sources.contains(it))
    }

    /// Reports an event at a node, with the text that patterns are matched against. Never blocks.
    pub fn report(&self, source: EventSource, node: &str, name: &str) {
        self.waiters.report(source, node, name);
    }

    /// Waits until the step's trigger has fired. Returns at once if the step has none.
    pub(super) async fn wait_for_trigger(&self, step: usize) {
        if let Some(Some(armed)) = self.armed.get(step) {
            // The sender is dropped only after it has fired.
            let _ = armed.clone().wait_for(Option::is_some).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::time::timeout;

    use super::*;

    fn triggers(when: serde_json::Value) -> StepTriggers {
        let step = json!({"when": when, "hold": "1s", "type": "kill"});
        let plan = NemesisPlan {
            schedule: vec![serde_json::from_value(step).unwrap()],
            ..NemesisPlan::default()
        };
        StepTriggers::of(&plan)
    }

    async fn has_fired(triggers: &StepTriggers) -> bool {
        timeout(Duration::from_millis(1), triggers.wait_for_trigger(0))
            .await
            .is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_count_trigger_fires_after_exactly_that_many_operations() {
        let triggers = triggers(json!({"ok": "write", "count": 412}));
        assert!(triggers.want_operations() && !triggers.want_status() && !triggers.want_lines());
        for _ in 0..411 {
            triggers.report(EventSource::Ok, "", "write");
            triggers.report(EventSource::Ok, "", "read");
        }
        assert!(!has_fired(&triggers).await);
        triggers.report(EventSource::Ok, "", "write");
        assert!(has_fired(&triggers).await);
        triggers.report(EventSource::Ok, "", "write");
        assert!(has_fired(&triggers).await, "what was seen stays seen");
    }

    #[tokio::test(start_paused = true)]
    async fn leader_and_log_triggers_match_by_node() {
        let leads = triggers(json!({"leader": "n2"}));
        leads.report(EventSource::Leader, "n1", "n1");
        assert!(!has_fired(&leads).await);
        leads.report(EventSource::Leader, "n2", "n2");
        assert!(has_fired(&leads).await);
        let prints = triggers(json!({"log": "prepared*7", "node": "n1"}));
        for (node, line) in [("n2", "prepared 7"), ("n1", "7 prepared"), ("n1", "ready")] {
            prints.report(EventSource::Log, node, line);
        }
        assert!(!has_fired(&prints).await);
        prints.report(EventSource::Log, "n1", "12: prepared transaction 7 of p4");
        assert!(has_fired(&prints).await);
    }

    #[tokio::test(start_paused = true)]
    async fn status_triggers_match_by_node_and_log_triggers_count_lines() {
        let status = triggers(json!({"status": "leader*ballot 3", "node": "n2"}));
        assert!(status.want_status() && !status.want_operations() && !status.want_lines());
        for (node, text) in [("n1", "leader: ballot 3"), ("n2", "leader: ballot 2")] {
            status.report(EventSource::Status, node, text);
            status.report(EventSource::Log, "n2", "leader: ballot 3");
        }
        assert!(!has_fired(&status).await);
        status.report(EventSource::Status, "n2", "leader: ballot 3");
        assert!(has_fired(&status).await);
        let third = triggers(json!({"log": "elected", "count": 3}));
        assert!(third.want_lines() && !third.want_operations() && !third.want_status());
        for node in ["n1", "n2"] {
            third.report(EventSource::Log, node, "n2 is elected");
            third.report(EventSource::Log, node, "n2 is not");
            assert!(!has_fired(&third).await);
        }
        third.report(EventSource::Log, "n3", "n3 is elected");
        assert!(has_fired(&third).await);
    }
}
