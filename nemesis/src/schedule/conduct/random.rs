//! Runs the random faults of a plan, one turn after another.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _};
use rand_pcg::Pcg64Mcg;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{FaultTiming, InjectionSource, NemesisChanges, NemesisRunner};
use crate::fault::AimedFault;
use crate::points::SERVING_TIME_MAX;
use crate::schedule::draw::{FaultMix, FaultTurn};
use crate::schedule::reach::find_effective_stream;
use crate::schedule::time_limits::run_unless_stopped;

/// The pause after a turn whose fault cannot act anywhere. Without it, a plan that has no quiet
/// times would loop busily.
const IDLE_TURN_PAUSE: Duration = Duration::from_millis(50);

impl NemesisRunner {
    /// Runs the random faults of `mix` one after another, until the plan changes or the run stops.
    pub(super) async fn run_random_faults(
        self: Arc<Self>,
        mix: Arc<FaultMix>,
        mut changes: NemesisChanges,
        mut stop: watch::Receiver<bool>,
    ) {
        let start = Instant::now();
        let mut tried_faults = BTreeSet::new();
        while let Some(mut turn) = mix.next_turn(|label| self.triggers.has_due_points(label)) {
            let ready = async {
                sleep(turn.quiet).await;
                // A step that waits for the system takes the write lock to keep random faults out.
                let turn_lock = self.turns.read().await;
                let recovery = self.wait_until_ready(&mix, &turn).await;
                (turn_lock, recovery)
            };
            let (_turn_lock, recovery) = tokio::select! {
                biased;
                _ = stop.wait_for(|stopped| *stopped) => return,
                Ok(()) = changes.changed() => return,
                waited = ready => waited,
            };
            let fault = turn.entry.fault;
            let mut is_injected = turn.happens;
            if is_injected && fault.waits_for_effect() {
                // Waiting for the effect pauses the schedule. So the fault is repeated only while the
                // schedule has been paused for at most half of the time.
                let is_first_try = tried_faults.insert(fault.name());
                is_injected = is_first_try || 2 * self.triggers.stopped_time() <= start.elapsed();
            }
            if !is_injected {
                // Still wait for the fault's duration, so that a lower `probability` lowers the
                // rate of faults.
                run_unless_stopped(&mut stop, sleep(turn.hold)).await;
                continue;
            }
            // A fault that `auto` chose is only injected where it can have an effect.
            if turn.entry.is_from_auto {
                let choose = &turn.entry.choose;
                let Some(rng) = find_effective_stream(fault, choose, &self.context, &turn.rng)
                else {
                    // The fault cannot act anywhere now. It gets another turn in the next round.
                    if !run_unless_stopped(&mut stop, sleep(IDLE_TURN_PAUSE)).await {
                        return;
                    }
                    continue;
                };
                turn.rng = rng;
            }
            self.run_turn(&mix, turn, recovery, &mut stop).await;
            self.restore_dropped_members().await;
        }
    }

    /// Waits until the system has recovered and the plan's interval has passed. Returns how long
    /// an aimed fault should still let the nodes serve: the time of the recovery, unless it was spent here.
    async fn wait_until_ready(&self, mix: &FaultMix, turn: &FaultTurn) -> Duration {
        let waiting_since = Instant::now();
        self.recovering.wait_for_recovery(&self.context).await;
        let mut recovery = waiting_since.elapsed();
        self.triggers.wait_for_progress().await;
        if mix.plan.overlap > 1 && turn.entry.fault.as_aimed().is_some() {
            // The fault would wait with its nodes claimed, which would block the overlapping
            // faults. So wait here instead, before the claim.
            sleep(recovery.min(SERVING_TIME_MAX)).await;
            recovery = Duration::ZERO;
        }
        mix.wait_for_interval(turn.interval).await;
        recovery
    }

    /// Runs the fault of a turn, once or as a burst, and lets `mix` decide whether to repeat the turn.
    async fn run_turn(
        &self,
        mix: &FaultMix,
        mut turn: FaultTurn,
        recovery: Duration,
        stop: &mut watch::Receiver<bool>,
    ) {
        let fault = turn.entry.fault;
        if let Some(duration) = fault.as_aimed().and_then(AimedFault::burst)
            && mix.plan.interval.is_none()
        {
            let took_effect = self.run_burst(&mut turn, duration, stop).await;
            if took_effect {
                mix.repeat_turn(turn, took_effect);
            }
            return;
        }
        let source = InjectionSource::Drawn(Arc::clone(&turn.entry.choose), turn.rng.clone());
        let timing = FaultTiming {
            recovery,
            hold: turn.hold,
        };
        if let Some(took_effect) = self.run_fault(fault, source, timing, None, stop).await {
            mix.repeat_turn(turn, took_effect);
        }
    }

    /// Repeats a fault for about `duration`. Pauses and returns `false` as soon as it has no
    /// effect.
    async fn run_burst(
        &self,
        turn: &mut FaultTurn,
        duration: Duration,
        stop: &mut watch::Receiver<bool>,
    ) -> bool {
        let end = Instant::now() + duration;
        let timing = FaultTiming::held_for(Duration::ZERO);
        while Instant::now() < end {
            let rng = Pcg64Mcg::seed_from_u64(turn.rng.random());
            let source = InjectionSource::Drawn(Arc::clone(&turn.entry.choose), rng);
            let took_effect = self
                .run_fault(turn.entry.fault, source, timing, None, stop)
                .await;
            if took_effect != Some(true) {
                run_unless_stopped(stop, sleep(turn.hold)).await;
                return false;
            }
        }
        true
    }
}
