//! Runs the steps of a schedule, and waits for the events at which they strike and end.

use std::sync::Arc;
use std::time::Duration;

use rand_pcg::Pcg64Mcg;
use tokio::sync::{OwnedRwLockWriteGuard, watch};
use tokio::time::{Instant, timeout};
use tribunal_results::NodeId;
use tribunal_results::history::times::REACTION_MAX;
use tribunal_results::options::{HumanDuration, OptionError};
use tribunal_targets::Pending;

use super::{FaultTiming, InjectionSource, NemesisChanges, NemesisRunner};
use crate::fault::{Injection, InjectionChooser, RegisteredFault};
use crate::faults::aim::NodeSelector;
use crate::faults::process::refreshed;
use crate::rng::stream;
use crate::schedule::awaited::AwaitedState;
use crate::schedule::fault_plan::{FaultPlan, Victims};
use crate::schedule::reach::find_effective_stream;
use crate::schedule::step::{StepAction, StepStart};
use crate::schedule::step_event::{AwaitedEvents, EventRole, SystemState};
use crate::schedule::time_limits::run_unless_stopped;
use crate::schedule::timeline::{PendingStrike, StoppedClock};
use crate::schedule::triggers::NemesisChange;
use crate::schedule::waiters::EventSource;

/// What later steps can know of a step.
#[derive(Default)]
pub(super) struct StepProgress {
    victim: Option<NodeId>,
    has_ended: bool,
}

/// A step that has begun.
pub(in crate::schedule) struct RunningStep<'a> {
    pub(super) id: u64,
    pub(super) pending: Option<PendingStrike<'a>>,
    clock: Option<StoppedClock<'a>>,
    turn: Option<Arc<OwnedRwLockWriteGuard<()>>>,
    /// The node at which `await` has aimed its fault.
    victim: Option<NodeId>,
    until: AwaitedEvents,
    /// Set while the fault has begun, but `until` has not occurred.
    waiting_since: Option<Instant>,
}

impl RunningStep<'_> {
    /// Lets the schedule go on. Describes a wait that has ended without its event.
    pub(super) fn end_wait(&mut self) -> Option<String> {
        self.clock = None;
        let time = self.waiting_since?.elapsed();
        Some(format!(
            "it ended after {time:.1?}, without the awaited reaction"
        ))
    }
}

impl NemesisRunner {
    /// Runs one scheduled step: waits for its start, injects its fault and heals it.
    pub(super) async fn run_step(
        self: Arc<Self>,
        number: usize,
        changes: NemesisChanges,
        stop: watch::Receiver<bool>,
    ) {
        if let Err(e) = self.try_step(number, changes, stop).await {
            tracing::error!("step {number} of the schedule is skipped because it is invalid: {e}");
            self.progress[number].send_modify(|it| it.has_ended = true);
        }
    }

    /// Waits for the start of the step with index `number`, and runs its fault. Returns early if
    /// the run stops or the plan is replaced first. Fails if the step's events or options are
    /// invalid.
    async fn try_step(
        &self,
        number: usize,
        mut changes: NemesisChanges,
        mut stop: watch::Receiver<bool>,
    ) -> Result<(), OptionError> {
        let step = &self.plan.schedule[number];
        let pending = self.triggers.timeline.track_step(number);
        let start_events = step.events(EventRole::When)?;
        let strike_events = step.events(EventRole::Await)?;
        let until = step.events(EventRole::Until)?;
        // A change that replaces the plan cancels the steps that have not started yet.
        let replaces_plan = |change: &Option<NemesisChange>| {
            change
                .as_ref()
                .is_some_and(|change| change.nemesis.is_some())
        };
        tokio::select! {
            biased;
            _ = stop.wait_for(|stopped| *stopped) => return Ok(()),
            Ok(_) = changes.wait_for(replaces_plan) => return Ok(()),
            () = self.wait_for_start(number, &start_events) => {}
        }
        // A strike at the first start of a node has already happened, before the schedule began.
        if matches!(&step.act, StepAction::Given { injection } if injection.is_at_first_start()) {
            return Ok(());
        }
        let seed = changes
            .borrow()
            .as_ref()
            .map_or(self.seed, |change| change.seed);
        let rng = stream(seed, &["schedule", &number.to_string()]);
        let mut running = RunningStep {
            id: number as u64,
            pending: Some(pending),
            clock: None,
            turn: None,
            victim: None,
            until,
            waiting_since: None,
        };
        let (fault, source) = self
            .prepare_step(&strike_events, &mut running, rng, &mut stop)
            .await?;
        if step.has_until() {
            self.pause_others(&mut running, &mut stop).await;
        }
        let HumanDuration(hold) = step.hold;
        let timing = FaultTiming::held_for(hold);
        self.run_fault(fault, source, timing, Some(running), &mut stop)
            .await;
        self.progress[number].send_modify(|progress| progress.has_ended = true);
        self.restore_dropped_members().await;
        Ok(())
    }

    /// Waits for the time or the trigger of a step, and then for the `events` under its key `when`.
    /// Never returns if those do not occur within their time limit, so that the step never starts.
    async fn wait_for_start(&self, number: usize, events: &AwaitedEvents) {
        let step = &self.plan.schedule[number];
        match &step.start {
            StepStart::At(HumanDuration(time)) => self.triggers.timeline.wait_until(*time).await,
            StepStart::When(_) => self.triggers.wait_for_trigger(number).await,
        }
        // A new fault would restart an ongoing outage's deadline, so `auto` faults wait for its
        // end.
        let is_from_auto = step.drawn_fault().is_some_and(|fault| fault.is_from_auto());
        if is_from_auto && !step.has_await() {
            self.triggers.wait_out_open_outage().await;
        }
        if events.is_empty() {
            return;
        }
        let occurred = self
            .wait_for_events(number as u64, EventRole::When, events, &[])
            .await;
        if occurred.is_none() {
            std::future::pending().await
        }
    }

    async fn pause_others<'a>(
        &'a self,
        step: &mut RunningStep<'a>,
        stop: &mut watch::Receiver<bool>,
    ) {
        step.clock = Some(self.triggers.timeline.stop_clock());
        run_unless_stopped(stop, async { step.turn = Some(self.take_turn().await) }).await;
    }

    /// Waits for the end of the random faults, and keeps further ones from starting.
    async fn take_turn(&self) -> Arc<OwnedRwLockWriteGuard<()>> {
        let mut shared = self.turn_of_steps.lock().await;
        let turn = match shared.upgrade() {
            Some(turn) => turn,
            None => Arc::new(Arc::clone(&self.turns).write_owned().await),
        };
        *shared = Arc::downgrade(&turn);
        turn
    }

    /// The victim of the nearest step before `id` with this fault; `None` if that was skipped.
    async fn wait_for_step(&self, id: u64, (source, fault): (EventSource, &str)) -> Option<NodeId> {
        let mut earlier = self.plan.schedule.iter().take(id as usize);
        let mut progress =
            self.progress[earlier.rposition(|it| it.act.fault() == fault)?].subscribe();
        let is_due = |it: &StepProgress| {
            it.has_ended || (source == EventSource::Struck && it.victim.is_some())
        };
        progress.wait_for(is_due).await.ok()?.victim.clone()
    }

    /// Waits for the events of `await`, and returns the node and the description of the last.
    async fn wait_for_strike<'a>(
        &'a self,
        events: &AwaitedEvents,
        running: &mut RunningStep<'a>,
        stop: &mut watch::Receiver<bool>,
    ) -> Option<(NodeId, String)> {
        // By default, the wait for an earlier step has no time limit.
        let first = events
            .references()
            .next()
            .filter(|it| events.sources().next() == Some(it.0));
        if let Some(reference) = first.filter(|_| events.time_limit().is_none()) {
            run_unless_stopped(stop, async {
                drop(self.wait_for_step(running.id, reference).await)
            })
            .await;
        }
        if events.has_state() {
            self.pause_others(running, stop).await;
        }
        let wait = self.wait_for_events(running.id, EventRole::Await, events, &[]);
        let mut event = None;
        run_unless_stopped(stop, async { event = wait.await }).await;
        event
    }

    /// Waits for the `events` of a step that has begun, if any. Returns its fault, and a source
    /// that aims at the node of the events. If they did not occur, the source skips the fault
    /// instead.
    async fn prepare_step<'a>(
        &'a self,
        events: &AwaitedEvents,
        running: &mut RunningStep<'a>,
        rng: Pcg64Mcg,
        stop: &mut watch::Receiver<bool>,
    ) -> Result<(&'static dyn RegisteredFault, InjectionSource), OptionError> {
        let step = &self.plan.schedule[running.id as usize];
        let fault = self.plan.require_fault(step.act.fault(), "type")?;
        let entry = match &step.act {
            StepAction::Given { injection } => {
                return Ok((
                    fault,
                    InjectionSource::Given(refreshed(injection, &self.context)),
                ));
            }
            StepAction::Drawn(entry) => entry.without_events(),
        };
        if events.is_empty() {
            let (_, choose) = self.plan.configure_fault(&entry)?;
            // For a fault that `auto` chose, prefer a draw with which it can have an effect.
            let rng = if entry.is_from_auto() {
                find_effective_stream(fault, &choose, &self.context, &rng).unwrap_or(rng)
            } else {
                rng
            };
            return Ok((fault, InjectionSource::Drawn(choose, rng)));
        }
        let start = Instant::now();
        let Some((node, event_text)) = self.wait_for_strike(events, running, stop).await else {
            let reason = format!(
                "the awaited event did not occur within {:.1?}",
                start.elapsed()
            );
            // An outage may have prevented the event. Let it end first, because even a skipped
            // fault would restart its deadline.
            if entry.is_from_auto() {
                run_unless_stopped(stop, self.triggers.wait_out_open_outage()).await;
            }
            let skip: InjectionChooser = Arc::new(move |_, _| Err(reason.clone()));
            return Ok((fault, InjectionSource::Drawn(skip, rng)));
        };
        let source = self.aim_at_event(fault, entry, node, &event_text, running, rng)?;
        Ok((fault, source))
    }

    /// Makes the `node` where a step's awaited event occurred the victim, unless `entry` selects
    /// victims itself or the fault cannot strike a given node. Adds the event to the injection's
    /// description.
    fn aim_at_event(
        &self,
        fault: &dyn RegisteredFault,
        mut entry: FaultPlan,
        node: NodeId,
        event_text: &str,
        running: &mut RunningStep<'_>,
        mut rng: Pcg64Mcg,
    ) -> Result<InjectionSource, OptionError> {
        let occasion = format!(", as {node} {event_text}");
        let selector = NodeSelector::Given(vec![node.to_string()]);
        if let Some(victims) = Victims::for_scope(fault.profile().scope, selector)
            && entry.victims() == Victims::Any
        {
            entry = entry.aimed_at(&victims);
            running.victim = Some(node);
        }
        let (_, choose) = self.plan.configure_fault(&entry)?;
        let choose_with_occasion: InjectionChooser = Arc::new(move |context, rng| {
            let mut injection = choose(context, rng)?;
            injection.what += &occasion;
            Ok(injection)
        });
        // A `Drawn` source first asks the nodes for their roles, which would take too long while the
        // victim is held at its event. So the injection is chosen here, if that works without roles.
        if running.victim.is_some()
            && let Ok(injection) =
                choose_with_occasion(&self.context.without_completed_nodes(), &mut rng)
        {
            return Ok(InjectionSource::Given(injection));
        }
        Ok(InjectionSource::Drawn(choose_with_occasion, rng))
    }

    /// Waits for the events of `until`, and lets the schedule go on.
    pub(super) async fn wait_for_end(
        &self,
        step: &mut RunningStep<'_>,
        injection: &Injection,
        disabled: Vec<NodeId>,
    ) {
        let _clock = step.clock.take();
        let victims = step.victim.clone().map_or(disabled, |node| vec![node]);
        if let Some(progress) = self.progress.get(step.id as usize) {
            progress
                .send_modify(|it| it.victim = victims.first().or(injection.nodes.first()).cloned());
        }
        if step.until.is_empty() {
            return;
        }
        step.waiting_since = Some(Instant::now());
        let wait = self.wait_for_events(step.id, EventRole::Until, &step.until, &victims);
        if wait.await.is_some() {
            step.waiting_since = None;
        }
    }

    async fn wait_for_events(
        &self,
        id: u64,
        role: EventRole,
        events: &AwaitedEvents,
        victims: &[NodeId],
    ) -> Option<(NodeId, String)> {
        let default_limit = match role {
            EventRole::When => Duration::MAX,
            EventRole::Await if !events.has_state() => self.context.recovery,
            EventRole::Await | EventRole::Until => REACTION_MAX,
        };
        let wait_for_state = |state| -> Pending<'_, _> {
            Box::pin(async move {
                match state {
                    AwaitedState::Step(source, fault) => {
                        self.wait_for_step(id, (source, &fault)).await
                    }
                    AwaitedState::System(state @ SystemState::FailsOver, _) => {
                        self.triggers.wait_for_state(state, victims).await
                    }
                    AwaitedState::System(state, watched) => {
                        self.recovering.wait_for_recovery(&self.context).await;
                        self.triggers.wait_for_progress().await;
                        self.triggers.wait_for_state(state, &watched).await
                    }
                }
            })
        };
        let wait = events.wait(role, &self.context, &self.triggers.waiters, &wait_for_state);
        timeout(events.time_limit().unwrap_or(default_limit), wait)
            .await
            .ok()?
    }
}
