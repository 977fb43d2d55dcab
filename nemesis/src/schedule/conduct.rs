//! Runs the faults of a plan, and reports each of their phases. `random` runs the random faults, `steps`
//! waits for the events of a step, and `retries` gives the operator's work that has failed another chance.

mod random;
mod retries;
mod steps;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use rand::RngExt as _;
use rand_pcg::Pcg64Mcg;
use serde_json::json;
use tokio::sync::{Mutex, OwnedRwLockWriteGuard, RwLock, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tribunal_results::history::operator::KnownMembers;
use tribunal_results::{FaultEvent, FaultPhase, NodeId};

use self::retries::FailedWork;
use self::steps::{RunningStep, StepProgress};
use super::NemesisPlan;
use super::admission::{AdmissionOutcome, FaultAdmission, FaultClaim, RecoveringNodes};
use super::draw::FaultMix;
use super::events::{UnfinishedStrike, event_after_inject, event_before_inject};
use super::observed::TrafficObserver;
use super::time_limits::{
    choose_with_timeout, heal_with_timeout, inject_with_timeout, run_unless_stopped,
};
use super::timeline::PendingStrike;
use super::triggers::{FaultPermit, NemesisChange, StepTriggers};
use crate::context::FaultContext;
use crate::fault::{
    AimedFault, HealOutcome, Injection, InjectionChooser, InjectionOutcome, RegisteredFault,
    Requirement, Strike,
};
use crate::faults::process::add_shortfall;
use crate::points::AimSettings;

/// A fault that is held for less than this counts as healed at once.
const INSTANT_HOLD_MAX: Duration = Duration::from_millis(50);

/// Injects and heals faults until `stop` is true or its sender is dropped. A plan without random
/// faults ends after its last step. Active faults are healed and reported before this returns.
///
/// A random fault that had no effect is retried with other choices, at most twice.
///
/// Each fault reports four events with the same id, in the order of [`FaultPhase`]. Scheduled steps
/// have ids from 0 in the order of the plan, and random faults get the following ids. A skipped or
/// abandoned fault is healed immediately, and never counts as having taken effect.
///
/// A fault that panics or exceeds its time limit is abandoned. If that happens during healing,
/// [`heal_all`](super::heal_all) runs instead. The receiver of `report` must be drained (or dropped) until this
/// returns.
pub async fn conduct(
    plan: &NemesisPlan,
    context: &FaultContext,
    seed: u64,
    report: &mpsc::Sender<FaultEvent>,
    triggers: Arc<StepTriggers>,
    stop: watch::Receiver<bool>,
) {
    observe_points(plan, context);
    triggers.timeline.start(plan);
    let mut changes = triggers.subscribe_changes();
    let runner = Arc::new(NemesisRunner::new(plan, context, seed, report, triggers));
    let mut tasks = JoinSet::new();
    for step in 0..plan.schedule.len() {
        tasks.spawn(Arc::clone(&runner).run_step(step, changes.clone(), stop.clone()));
    }
    // The plan may have changed before the schedule began.
    let planned = FaultMix::new(plan.clone(), seed);
    let mut mix =
        Arc::new(runner.apply_plan_change(&planned, changes.borrow_and_update().as_ref()));
    loop {
        // Spawn as many tasks as there may be concurrent random faults. After a plan change, the
        // old tasks finish their current fault and exit.
        let concurrency = match mix.plan.faults.is_empty() {
            true => 0,
            false => mix.plan.overlap,
        };
        for _ in 0..concurrency {
            let mix = Arc::clone(&mix);
            tasks.spawn(Arc::clone(&runner).run_random_faults(mix, changes.clone(), stop.clone()));
        }
        if !wait_for_plan_change(&mut tasks, &mut changes).await {
            return runner.retry_failed_work().await;
        }
        mix = Arc::new(runner.apply_plan_change(&mix, changes.borrow_and_update().as_ref()));
    }
}

/// Lets the faults and steps of a plan observe the run.
fn observe_points(plan: &NemesisPlan, context: &FaultContext) {
    let faults = plan.kinds().filter_map(|name| plan.fault(name));
    faults.for_each(|fault| fault.observe(context));
    for step in &plan.schedule {
        step.valid_events().observe(context);
    }
}

/// Returns `true` once the plan changes, or `false` once all tasks have exited.
async fn wait_for_plan_change(tasks: &mut JoinSet<()>, changes: &mut NemesisChanges) -> bool {
    loop {
        let joined = tokio::select! {
            biased;
            Ok(()) = changes.changed() => return true,
            joined = tasks.join_next() => joined,
        };
        match joined {
            // A panic ends only that task. Any fault that it left active is healed at the end of
            // the run.
            Some(Err(e)) => tracing::error!("a task of the fault schedule failed: {e}"),
            Some(Ok(())) => {}
            None => return false,
        }
    }
}

type NemesisChanges = watch::Receiver<Option<NemesisChange>>;

#[derive(Clone)]
pub(super) enum InjectionSource {
    /// A recorded injection.
    Given(Injection),
    /// The fault chooses an injection with its own random stream.
    Drawn(InjectionChooser, Pcg64Mcg),
}

impl InjectionSource {
    /// A seed from the injection's random stream, which stays unchanged.
    fn draw_seed(&self) -> Option<u64> {
        match self {
            Self::Drawn(_, rng) => Some(rng.clone().random()),
            Self::Given(_) => None,
        }
    }
}

/// The durations that the schedule passes to one run of a fault.
#[derive(Clone, Copy)]
pub(super) struct FaultTiming {
    /// How long the schedule has just waited for nodes to recover.
    recovery: Duration,
    /// How long the fault stays active.
    hold: Duration,
}

impl FaultTiming {
    /// The timing of a fault that follows no wait for recovery.
    pub(super) const fn held_for(hold: Duration) -> Self {
        Self {
            recovery: Duration::ZERO,
            hold,
        }
    }
}

/// A fault whose targets have been chosen.
struct ChosenFault<'a> {
    /// The injection, or the reason why the fault must be skipped.
    injection: Result<Injection, String>,
    /// Counts the fault as active. A skipped fault has none.
    permit: Option<FaultPermit<'a>>,
}

impl ChosenFault<'_> {
    const fn skipped(reason: String) -> Self {
        Self {
            injection: Err(reason),
            permit: None,
        }
    }
}

pub(super) struct NemesisRunner {
    pub(super) plan: NemesisPlan,
    pub(super) context: FaultContext,
    seed: u64,
    report: mpsc::Sender<FaultEvent>,
    triggers: Arc<StepTriggers>,
    admission: FaultAdmission,
    recovering: RecoveringNodes,
    failed: FailedWork,
    progress: Vec<watch::Sender<StepProgress>>,
    /// Random faults would end a fault that waits for the system, or hide the reaction. So each of them
    /// holds a read lock, and the waiting steps share the write lock.
    turns: Arc<RwLock<()>>,
    turn_of_steps: Mutex<Weak<OwnedRwLockWriteGuard<()>>>,
    pub(super) next_id: AtomicU64,
}

impl NemesisRunner {
    pub(super) fn new(
        plan: &NemesisPlan,
        context: &FaultContext,
        seed: u64,
        report: &mpsc::Sender<FaultEvent>,
        triggers: Arc<StepTriggers>,
    ) -> Self {
        Self {
            context: context.clone(),
            seed,
            report: report.clone(),
            triggers,
            admission: FaultAdmission::new(plan.budget),
            recovering: RecoveringNodes::default(),
            failed: FailedWork::new(plan, seed),
            progress: plan
                .schedule
                .iter()
                .map(|_| watch::Sender::default())
                .collect(),
            turns: Arc::default(),
            turn_of_steps: Mutex::default(),
            next_id: AtomicU64::new(plan.schedule.len() as u64),
            plan: plan.clone(),
        }
    }

    /// Applies a plan change, and returns the new mix of random faults.
    fn apply_plan_change(&self, mix: &FaultMix, change: Option<&NemesisChange>) -> FaultMix {
        let seed = change.map_or(self.seed, |change| change.seed);
        let Some(nemesis) = change.and_then(|change| change.nemesis.clone()) else {
            return FaultMix::new(mix.plan.clone(), seed);
        };
        self.admission.set_budget(nemesis.budget);
        let own = self.plan.own.clone();
        FaultMix::new(NemesisPlan { own, ..nemesis }, seed)
    }

    /// Chooses, injects, holds and heals one fault, and reports each phase. Returns whether it took
    /// effect, or `None` if it was skipped or abandoned. `step` is set for a step of the schedule.
    pub(super) async fn run_fault(
        &self,
        fault: &'static dyn RegisteredFault,
        source: InjectionSource,
        timing: FaultTiming,
        mut step: Option<RunningStep<'_>>,
        stop: &mut watch::Receiver<bool>,
    ) -> Option<bool> {
        let pending = step.as_mut().and_then(|step| step.pending.take());
        let step_id = step.as_ref().map(|step| step.id);
        let settings = self.aim_settings(fault, &source, timing, step_id);
        let id = step_id.unwrap_or_else(|| self.next_id.fetch_add(1, Ordering::Relaxed));
        let chosen = self.choose_and_admit(fault, &source, id, stop).await?;
        let strikes_unused = (chosen.injection.as_ref())
            .is_ok_and(|chosen| self.context.strikes_unused_groups(chosen));
        let preparing = self.prepare_strike(fault, chosen.injection, settings, stop);
        let Some(strike) = preparing.await else {
            self.admission.release_claim(id);
            return None;
        };
        // Later steps are postponed while a fault waits for its effect.
        let _schedule_pause = fault
            .waits_for_effect()
            .then(|| self.triggers.timeline.stop_clock());
        let mut observer = TrafficObserver::new(&self.context.fabric, &self.report);

        let injecting = self.inject(fault, id, strike, pending);
        let (injection, outcome) = self.run_phase(fault, id, &[], injecting).await;
        let (injection, is_active) = (injection.as_ref(), outcome.is_active());
        let is_skipped = matches!(outcome, InjectionOutcome::Skipped(_));
        let base_event = event_before_inject(fault, id, injection);
        let injected_event = event_after_inject(&base_event, injection, outcome);
        self.failed.record_attempts(fault, &source, &injected_event);
        self.report_event(injected_event).await;

        if is_active && let Some(injection) = injection {
            observer.begin_hold(&base_event);
            let held = self.keep_active(fault, injection, id, timing.hold, step.as_mut());
            run_unless_stopped(stop, held).await;
        }
        let unfinished_wait = step.as_mut().and_then(RunningStep::end_wait);

        self.report_event(observer.into_heal_event(&base_event))
            .await;
        let mut healed = self.heal(fault, id, injection, is_skipped).await;
        if let Some(description) = &unfinished_wait {
            add_shortfall(&mut healed.proof, description);
        }
        if strikes_unused && is_active {
            healed.mark_if_unused(&base_event.nodes, &self.context);
        }
        // Only now may another fault start on the same nodes and links.
        self.admission.release_claim(id);
        drop(chosen.permit);
        let took_effect = healed.bit && is_active;
        self.report_event(FaultEvent {
            phase: FaultPhase::Healed,
            bit: Some(took_effect),
            proof: healed.proof,
            ..base_event
        })
        .await;
        if !is_active {
            // Wait anyway, so that the following faults do not start earlier.
            run_unless_stopped(stop, sleep(timing.hold)).await;
            return None;
        }
        Some(took_effect)
    }

    /// The settings with which an aimed fault picks its point. Only steps have a `step_id`.
    fn aim_settings(
        &self,
        fault: &dyn RegisteredFault,
        source: &InjectionSource,
        timing: FaultTiming,
        step_id: Option<u64>,
    ) -> AimSettings {
        AimSettings {
            seed: source.draw_seed().unwrap_or(self.seed),
            recovery: timing.recovery,
            is_random: step_id.is_none(),
            follows_event: step_id.is_some_and(|id| self.follows_event(id)),
            is_healed_at_once: timing.hold < INSTANT_HOLD_MAX,
            // Only a fault from which nothing has to recover runs in bursts.
            is_cheap: fault.as_aimed().and_then(AimedFault::burst).is_some(),
        }
    }

    /// Heals a fault, and then tracks the recovery of the nodes that it disabled. A skipped fault
    /// is healed too, since its injection may have stopped halfway, but its nodes are not tracked.
    async fn heal(
        &self,
        fault: &'static dyn RegisteredFault,
        id: u64,
        injection: Option<&Injection>,
        is_skipped: bool,
    ) -> HealOutcome {
        let Some(injection) = injection else {
            return HealOutcome::default();
        };
        let disabled = fault.disables(injection, &self.context);
        let healing = heal_with_timeout(fault, injection, &self.context);
        let healed = self.run_phase(fault, id, &disabled, healing).await;
        if !is_skipped {
            self.recovering.track_recovery(&disabled, &self.context);
        }
        healed
    }

    /// Runs `work`, which injects or heals the fault `id`. A change of members counts against the
    /// disruption budget only during such work, so it claims the nodes `to_disable` before the
    /// work, and releases all its disabled nodes afterwards.
    async fn run_phase<T>(
        &self,
        fault: &dyn RegisteredFault,
        id: u64,
        to_disable: &[NodeId],
        work: impl Future<Output = T>,
    ) -> T {
        let changes_members = fault.requires() == Some(Requirement::Members);
        if !changes_members {
            return work.await;
        }
        if !to_disable.is_empty() {
            self.admission.set_disabled(id, to_disable).await;
        }
        // Like other steps that wait for the system, a change with `await` postpones the later steps.
        let step = self.plan.schedule.get(id as usize);
        let has_await = step.is_some_and(|step| step.has_await());
        let _schedule_pause = has_await.then(|| self.triggers.timeline.stop_clock());
        let output = work.await;
        self.admission.set_disabled(id, &[]).await;
        output
    }

    fn follows_event(&self, step: u64) -> bool {
        let step = self.plan.schedule.get(step as usize);
        step.is_some_and(|it| it.has_await() && !it.stops_schedule())
    }

    /// Waits for the step's `until` event, and then for `hold` or the fault's own minimum, which
    /// may extend the workload. Ends early if a conflicting fault must start, or if faults are
    /// suspended.
    async fn keep_active(
        &self,
        fault: &dyn RegisteredFault,
        injection: &Injection,
        id: u64,
        hold: Duration,
        step: Option<&mut RunningStep<'_>>,
    ) {
        // A fault that waits for its effect, such as the lease of the next holder, ends with that
        // effect, even if `hold` is longer.
        let hold = if fault.waits_for_effect() {
            Duration::ZERO
        } else {
            hold
        };
        let required = fault.required_time(injection, &self.context);
        let (hold_min, workload_extension) = required.unwrap_or_default();
        self.triggers.timeline.extend_workload(workload_extension);
        // The steps have the lowest ids, and the random faults follow.
        let random_fault_id = (id >= self.plan.schedule.len() as u64).then_some(id);
        let held = async {
            if let Some(step) = step {
                self.wait_for_end(step, injection, fault.disables(injection, &self.context))
                    .await;
            }
            self.triggers
                .wait_for_heal(hold.max(hold_min), random_fault_id)
                .await;
        };
        tokio::select! {
            biased;
            _ = async { tokio::join!(held, fault.wait_for_effect(injection, &self.context)) } => {}
            () = self.admission.wait_for_preemption(id) => {}
            () = self.triggers.wait_for_suspension() => {}
        }
    }

    /// Makes a chosen injection ready to run; an aimed fault first waits for a node to reach its
    /// point. `Some(Err(reason))` skips the fault. `None` means that the run stopped or suspended
    /// faults.
    async fn prepare_strike(
        &self,
        fault: &'static dyn RegisteredFault,
        chosen: Result<Injection, String>,
        settings: AimSettings,
        stop: &mut watch::Receiver<bool>,
    ) -> Option<Result<Strike, String>> {
        let injection = match chosen {
            Ok(injection) => injection,
            Err(reason) => return Some(Err(reason)),
        };
        let Some(aimed) = fault.as_aimed() else {
            let context = self.context.clone();
            let strike = Strike::new(injection.clone(), |_| async move {
                fault.inject(&injection, &context).await
            });
            return Some(Ok(strike));
        };
        tokio::select! {
            biased;
            _ = stop.wait_for(|stopped| *stopped) => None,
            () = self.triggers.wait_for_suspension() => None,
            strike = aimed.aim(&injection, &self.context, settings) => Some(strike),
        }
    }

    /// Reports that a fault begins, and runs its `strike`. If that is an error, the fault is
    /// skipped for that reason. Returns the injection as it was carried out, if any, and the
    /// outcome.
    async fn inject(
        &self,
        fault: &dyn RegisteredFault,
        id: u64,
        strike: Result<Strike, String>,
        pending: Option<PendingStrike<'_>>,
    ) -> (Option<Injection>, InjectionOutcome) {
        if let Some(pending) = &pending {
            pending.begin_strike();
        }
        self.context.end_warm_up();
        self.context.end_stale_excuses();
        // The run may end before any further event, so this first one has all that a replay needs.
        let planned = strike
            .as_ref()
            .ok()
            .map(|strike| strike.injection.borrow().clone());
        let mut event = event_before_inject(fault, id, planned.as_ref());
        event.injection = json!(planned);
        if let Some(members) = self.context.current_members() {
            event.proof = json!(KnownMembers { members });
        }
        self.report_event(event).await;
        let strike = match strike {
            Ok(strike) => strike,
            Err(reason) => return (None, InjectionOutcome::Skipped(reason)),
        };
        let timeline = &self.triggers.timeline;
        // The timeline extends the workload if an injection into nodes is slow. Aimed faults do not
        // need that, because they limit their own waits to fit into the workload.
        if fault.profile().strikes_nodes() && fault.as_aimed().is_none() {
            timeline.begin_injection(id);
        }
        // This guard reports the progress of the strike if the task is aborted during it.
        let unfinished = UnfinishedStrike::new(fault, id, &strike, &self.report);
        let (injection, outcome) = inject_with_timeout(fault, strike, &self.context).await;
        unfinished.dismiss();
        timeline.end_injection(id);
        (Some(injection), outcome)
    }

    /// Chooses the fault's targets, and waits until the budget allows the fault and faults are not
    /// suspended. Returns `None` if the run stops first.
    async fn choose_and_admit(
        &self,
        fault: &'static dyn RegisteredFault,
        source: &InjectionSource,
        id: u64,
        stop: &mut watch::Receiver<bool>,
    ) -> Option<ChosenFault<'_>> {
        loop {
            // Choose again after each wait, since roles and running nodes may have changed.
            let injection = match self.choose_injection(fault, source).await {
                Ok(injection) => injection,
                Err(reason) => return Some(ChosenFault::skipped(reason)),
            };
            let claim = FaultClaim::new(fault, &injection, &self.context);
            let outcome = tokio::select! {
                biased;
                _ = stop.wait_for(|stopped| *stopped) => return None,
                outcome = self.admission.admit_or_wait(id, claim) => outcome,
            };
            match outcome {
                AdmissionOutcome::Admitted => {}
                AdmissionOutcome::Refused(reason) => return Some(ChosenFault::skipped(reason)),
                AdmissionOutcome::Retry => continue,
            }
            // Nodes that still recover from earlier faults count against the budget, too.
            if self.admission.must_await(id, &self.recovering) {
                let recovery = self.recovering.wait_for_recovery(&self.context);
                if !run_unless_stopped(stop, recovery).await {
                    self.admission.release_claim(id);
                    return None;
                }
            }
            if let Some(permit) = self.triggers.try_acquire_permit() {
                return Some(ChosenFault {
                    injection: Ok(injection),
                    permit: Some(permit),
                });
            }
            // Faults are suspended. Release the reserved nodes and links while waiting, so that they
            // do not block other faults.
            self.admission.release_claim(id);
            if !run_unless_stopped(stop, self.triggers.wait_for_resumption()).await {
                return None;
            }
        }
    }

    async fn choose_injection(
        &self,
        fault: &'static dyn RegisteredFault,
        source: &InjectionSource,
    ) -> Result<Injection, String> {
        match source {
            InjectionSource::Given(injection) => Ok(injection.clone()),
            InjectionSource::Drawn(choose, rng) => {
                let choose = self.admission.spare_quorums(fault, choose);
                // The RNG is cloned, so that the number of earlier tries does not affect the choice.
                choose_with_timeout(&choose, &self.context, rng.clone()).await
            }
        }
    }

    /// Reports an event. Errors are ignored, because faults must be healed even without a receiver.
    async fn report_event(&self, event: FaultEvent) {
        let _ = self.report.send(event).await;
    }
}

#[cfg(test)]
#[path = "conduct_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "step_tests.rs"]
mod step_tests;

#[cfg(test)]
#[path = "unfinished_tests.rs"]
mod unfinished_tests;
