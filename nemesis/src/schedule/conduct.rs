//! Runs a plan's faults, and reports each phase of each.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand_pcg::Pcg64Mcg;
use serde_json::{Value as Json, json};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tribunal_results::{FaultEvent, FaultPhase};

use super::admission::{AdmissionOutcome, FaultAdmission, FaultClaim, RecoveringNodes};
use super::draw::FaultMix;
use super::step::{FaultPermit, NemesisChange, StepAction, StepStart, StepTriggers};
use super::{NemesisPlan, heal_all};
use crate::chance::stream;
use crate::fault::{Fault, HealOutcome, Injection, InjectionChooser, InjectionOutcome, LIMIT};
use crate::faults::process::refreshed;
use crate::field::FaultContext;

/// Injects and heals faults until `stop` is true or its sender is gone; without faults to draw
/// from, until the schedule is over. Faults in force are healed and reported before it returns.
///
/// A fault that had no effect is injected again with other choices, at most twice.
///
/// Each fault reports four events with one id, in the order of [`FaultPhase`]. A skipped fault is
/// healed at once and never counts as effective. The steps of the schedule have ids from 0, in the
/// order in which they are written; drawn faults follow. A fault that panics or takes longer than
/// 10 s is skipped, or, if that happens in healing, followed by [`heal_all`]. The receiver of
/// `report` must be drained (or dropped) until this returns.
pub async fn conduct(
    plan: &NemesisPlan,
    field: &FaultContext,
    seed: u64,
    report: &mpsc::Sender<FaultEvent>,
    cues: Arc<StepTriggers>,
    stop: watch::Receiver<bool>,
) {
    let mut changes = cues.changes();
    let conductor = Arc::new(NemesisRunner::new(plan, field, seed, report, cues));
    let mut parts = JoinSet::new();
    for step in 0..plan.schedule.len() {
        parts.spawn(Arc::clone(&conductor).step(step, changes.clone(), stop.clone()));
    }
    let mut mix = Arc::new(FaultMix::new(plan.clone(), seed));
    loop {
        let at_once = match mix.plan.faults.is_empty() {
            true => 0,
            false => mix.plan.overlap,
        };
        for _ in 0..at_once {
            let mix = Arc::clone(&mix);
            parts.spawn(Arc::clone(&conductor).draw(mix, changes.clone(), stop.clone()));
        }
        if !parts_end(&mut parts, &mut changes).await {
            return;
        }
        mix = Arc::new(conductor.changed(&mix, changes.borrow_and_update().as_ref()));
    }
}

/// Waits until all parts have ended (`false`), or the plan changes (`true`).
async fn parts_end(parts: &mut JoinSet<()>, changes: &mut NemesisChanges) -> bool {
    loop {
        let ended = tokio::select! {
            biased;
            Ok(()) = changes.changed() => return true,
            ended = parts.join_next() => ended,
        };
        match ended {
            // A panic ends only this part. What it broke is healed when the run settles.
            Some(Err(e)) => tracing::error!("a part of the schedule failed: {e}"),
            Some(Ok(())) => {}
            None => return false,
        }
    }
}

type NemesisChanges = watch::Receiver<Option<NemesisChange>>;

enum InjectionSource {
    /// Recorded earlier.
    Given(Injection),
    /// The fault chooses, with its own random stream.
    Drawn(InjectionChooser, Pcg64Mcg),
}

struct NemesisRunner {
    plan: NemesisPlan,
    field: FaultContext,
    seed: u64,
    report: mpsc::Sender<FaultEvent>,
    cues: Arc<StepTriggers>,
    book: FaultAdmission,
    recovering: RecoveringNodes,
    next_id: AtomicU64,
    began: Instant,
}

impl NemesisRunner {
    fn new(
        plan: &NemesisPlan,
        field: &FaultContext,
        seed: u64,
        report: &mpsc::Sender<FaultEvent>,
        cues: Arc<StepTriggers>,
    ) -> Self {
        Self {
            field: field.clone(),
            seed,
            report: report.clone(),
            cues,
            book: FaultAdmission::new(plan.budget, field.nodes.len()),
            recovering: RecoveringNodes::default(),
            next_id: AtomicU64::new(plan.schedule.len() as u64),
            began: Instant::now(),
            plan: plan.clone(),
        }
    }

    /// The mix to draw from after a change.
    fn changed(&self, mix: &FaultMix, change: Option<&NemesisChange>) -> FaultMix {
        let seed = change.map_or(self.seed, |change| change.seed);
        let Some(nemesis) = change.and_then(|change| change.nemesis.clone()) else {
            return FaultMix::new(mix.plan.clone(), seed);
        };
        self.book.limit(nemesis.budget);
        let own = self.plan.own.clone();
        FaultMix::new(NemesisPlan { own, ..nemesis }, seed)
    }

    /// One step of the schedule, from its moment until it is healed.
    async fn step(
        self: Arc<Self>,
        number: usize,
        mut changes: NemesisChanges,
        mut stop: watch::Receiver<bool>,
    ) {
        let Some(step) = self.plan.schedule.get(number) else {
            return;
        };
        let begins = async {
            match &step.start {
                StepStart::At(time) => sleep_until(self.began + time.0).await,
                StepStart::When(_) => self.cues.met(number).await,
            }
        };
        let has_other_faults =
            |change: &Option<NemesisChange>| change.as_ref().is_some_and(|it| it.nemesis.is_some());
        tokio::select! {
            biased;
            _ = stop.wait_for(|stopped| *stopped) => return,
            Ok(_) = changes.wait_for(has_other_faults) => return,
            () = begins => {}
        }
        let chosen = match &step.act {
            StepAction::Given { injection } => {
                let choice = InjectionSource::Given(refreshed(injection, &self.field));
                let fault = self.plan.known(&injection.fault, "injection.fault");
                fault.map(|fault| (fault, choice))
            }
            StepAction::Drawn(wanted) => {
                let seed = changes.borrow().as_ref().map_or(self.seed, |it| it.seed);
                let rng = stream(seed, &["schedule", &number.to_string()]);
                let configured = self.plan.configured(wanted);
                configured.map(|(fault, choose)| (fault, InjectionSource::Drawn(choose, rng)))
            }
        };
        match chosen {
            Ok((fault, choice)) => {
                self.perform(fault, choice, step.hold.0, Some(number as u64), &mut stop)
                    .await;
            }
            Err(e) => tracing::error!("step {number} of the schedule is left out: {e}"),
        }
    }

    /// Draws and performs one fault after another, until the plan changes.
    async fn draw(
        self: Arc<Self>,
        mix: Arc<FaultMix>,
        mut changes: NemesisChanges,
        mut stop: watch::Receiver<bool>,
    ) {
        while let Some(turn) = mix.next() {
            let quiet = async {
                sleep(turn.quiet).await;
                self.recovering.done(&self.field).await;
                mix.wait_for_interval(turn.interval).await;
            };
            tokio::select! {
                biased;
                _ = stop.wait_for(|stopped| *stopped) => return,
                Ok(()) = changes.changed() => return,
                () = quiet => {}
            }
            if !turn.happens {
                unless_stopped(&mut stop, sleep(turn.hold)).await;
                continue;
            }
            let choice = InjectionSource::Drawn(Arc::clone(&turn.entry.choose), turn.rng.clone());
            let effect = self.perform(turn.entry.fault, choice, turn.hold, None, &mut stop);
            if effect.await == Some(false)
                && let Some(again) = turn.again()
            {
                mix.put_back(again);
            }
        }
    }

    /// Runs one fault from injection to healing, and returns whether it hit anything; `None` if it
    /// was skipped. Without an `id` it gets the next one.
    async fn perform(
        &self,
        fault: &'static dyn Fault,
        choice: InjectionSource,
        hold: Duration,
        id: Option<u64>,
        stop: &mut watch::Receiver<bool>,
    ) -> Option<bool> {
        let (resolved, id, permit) = self.admit(fault, choice, id, stop).await?;
        let injection = resolved.as_ref().ok();
        let event = first_event(fault, id, injection);
        self.send(event.clone()).await;
        let injected = match &resolved {
            Ok(injection) => inject(fault, injection, &self.field).await,
            Err(reason) => InjectionOutcome::Skipped(reason.clone()),
        };
        let is_skipped = matches!(injected, InjectionOutcome::Skipped(_));
        self.send(injected_event(&event, injection, injected)).await;
        if !is_skipped {
            let held = async {
                tokio::select! {
                    () = sleep(hold) => {}
                    () = self.book.told_to_end(id) => {}
                    () = self.cues.suspended() => {}
                }
            };
            unless_stopped(stop, held).await;
        }
        self.send(FaultEvent {
            phase: FaultPhase::Heal,
            ..event.clone()
        })
        .await;
        // Skipped faults too: they may have been interrupted halfway.
        let healed = match injection {
            Some(injection) => heal(fault, injection, &self.field).await,
            None => HealOutcome::default(),
        };
        if let Some(injection) = injection.filter(|_| !is_skipped) {
            let hit = fault.disables(injection, &self.field);
            self.recovering.add(&hit, &self.field);
        }
        self.book.leave(id);
        drop(permit);
        self.send(FaultEvent {
            phase: FaultPhase::Healed,
            bit: Some(healed.bit && !is_skipped),
            proof: healed.proof,
            ..event
        })
        .await;
        if is_skipped {
            // Wait anyway: a skipped fault must not speed up the others.
            unless_stopped(stop, sleep(hold)).await;
            return None;
        }
        Some(healed.bit)
    }

    /// Chooses what the fault hits, and waits for the budget and the end of a suspension; `None` if stopped before.
    async fn admit(
        &self,
        fault: &'static dyn Fault,
        choice: InjectionSource,
        id: Option<u64>,
        stop: &mut watch::Receiver<bool>,
    ) -> Option<(Result<Injection, String>, u64, Option<FaultPermit<'_>>)> {
        let id = id.unwrap_or_else(|| self.next_id.fetch_add(1, Ordering::Relaxed));
        loop {
            let injection = match &choice {
                InjectionSource::Given(injection) => Ok(injection.clone()),
                InjectionSource::Drawn(choose, rng) => {
                    resolve(choose, &self.field, rng.clone()).await
                }
            };
            let Ok(injection) = injection else {
                return Some((injection, id, None));
            };
            let claim = FaultClaim::of(fault, &injection, &self.field);
            let mut answer = AdmissionOutcome::Later;
            let asked = async { answer = self.book.admit(id, claim).await };
            if !unless_stopped(stop, asked).await {
                return None;
            }
            match answer {
                AdmissionOutcome::Admitted => {
                    if let Some(permit) = self.cues.permit_fault() {
                        return Some((Ok(injection), id, Some(permit)));
                    }
                    self.book.leave(id);
                    if !unless_stopped(stop, self.cues.resumed()).await {
                        return None;
                    }
                }
                AdmissionOutcome::Refused(reason) => return Some((Err(reason), id, None)),
                AdmissionOutcome::Later => {}
            }
        }
    }

    /// Reports an event. Errors are ignored: faults must be healed even if nobody receives events.
    async fn send(&self, event: FaultEvent) {
        let _ = self.report.send(event).await;
    }
}

/// Runs `work`; returns `false` if stopped before it ends.
async fn unless_stopped(stop: &mut watch::Receiver<bool>, work: impl Future<Output = ()>) -> bool {
    tokio::select! {
        biased;
        // An error means that the sender is gone.
        _ = stop.wait_for(|stopped| *stopped) => false,
        () = work => true,
    }
}

fn first_event(fault: &dyn Fault, id: u64, injection: Option<&Injection>) -> FaultEvent {
    FaultEvent {
        fault: fault.name().to_owned(),
        id,
        phase: FaultPhase::Inject,
        nodes: injection.map(|i| i.nodes.clone()).unwrap_or_default(),
        links: injection.map(|i| i.links.clone()).unwrap_or_default(),
        what: injection.map(|i| i.what.clone()).unwrap_or_default(),
        skipped: None,
        proof: Json::Null,
        bit: None,
        injection: Json::Null,
    }
}

fn injected_event(
    event: &FaultEvent,
    injection: Option<&Injection>,
    injected: InjectionOutcome,
) -> FaultEvent {
    let mut event = event.clone();
    event.phase = FaultPhase::Injected;
    event.injection = json!(injection);
    match injected {
        InjectionOutcome::Installed(proof) => event.proof = proof,
        InjectionOutcome::Skipped(reason) => event.skipped = Some(reason),
    }
    event
}

/// Lets a fault choose; the error says why it can hit nothing.
async fn resolve(
    choose: &InjectionChooser,
    field: &FaultContext,
    mut rng: Pcg64Mcg,
) -> Result<Injection, String> {
    let (choose, field) = (Arc::clone(choose), field.look().await);
    let resolved = async move { choose(&field, &mut rng) };
    guard("choosing what to break", resolved).await?
}

async fn inject(
    fault: &'static dyn Fault,
    injection: &Injection,
    field: &FaultContext,
) -> InjectionOutcome {
    let (injection, field) = (injection.clone(), field.clone());
    guard("injecting", async move {
        fault.inject(&injection, &field).await
    })
    .await
    .unwrap_or_else(InjectionOutcome::Skipped)
}

/// Heals the fault; if that fails, heals everything with [`heal_all`].
async fn heal(
    fault: &'static dyn Fault,
    injection: &Injection,
    field: &FaultContext,
) -> HealOutcome {
    let (injection, theirs) = (injection.clone(), field.clone());
    let healed = guard(
        "healing",
        async move { fault.heal(&injection, &theirs).await },
    );
    match healed.await {
        Ok(healed) => healed,
        Err(problem) => HealOutcome {
            bit: false,
            proof: json!({ "problem": problem, "left": heal_all(field).await }),
        },
    }
}

/// How long cancelled work may take to end.
const LET_GO: Duration = Duration::from_secs(1);

/// Runs `work` in its own task, for at most [`LIMIT`], so that a fault that hangs or panics does
/// not end the run. The error says that `what` panicked or took too long.
pub(super) async fn guard<T: Send + 'static>(
    what: &str,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, String> {
    let mut task = tokio::spawn(work);
    match timeout(LIMIT, &mut task).await {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(e)) if e.is_panic() => {
            let words = e.into_panic();
            let words = words
                .downcast_ref::<String>()
                .map(String::as_str)
                .or_else(|| words.downcast_ref::<&str>().copied())
                .unwrap_or("without words");
            tracing::error!("{what} panicked: {words}");
            Err(format!("{what} panicked: {words}"))
        }
        Ok(Err(_)) => Err(format!("{what} was cancelled")),
        Err(_) => {
            task.abort();
            // The caller heals next, whether or not the task has ended.
            let _ = timeout(LET_GO, task).await;
            tracing::error!("{what} took longer than {LIMIT:?}");
            Err(format!("{what} took longer than {LIMIT:?}"))
        }
    }
}

#[cfg(test)]
#[path = "conduct_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "step_tests.rs"]
mod step_tests;
