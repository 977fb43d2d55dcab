//! Samples the order and timing of random faults from the seed. A *turn* is one occurrence of one
//! fault, and has its own random stream. A *round* has one turn for each fault of the plan.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::{RngExt, SeedableRng as _};
use rand_pcg::Pcg64Mcg;
use tokio::time::{Instant, sleep_until};

use super::NemesisPlan;
use crate::fault::{InjectionChooser, RegisteredFault};
use crate::lock_mutex;
use crate::profile::{FaultClass, FaultPriority};
use crate::rng::stream;

/// Maximum retries of a fault that had no effect.
const RETRIES_MAX: u32 = 2;
/// Maximum further turns in a round for an aimed fault that has uncovered points.
const REPETITIONS_MAX: u32 = 3;

/// The random sequence of faults of a running plan. Concurrent tasks take their next fault from it.
pub(super) struct FaultMix {
    pub(super) plan: NemesisPlan,
    entries: Vec<Arc<MixedFault>>,
    seed: u64,
    state: Mutex<FaultMixState>,
}

#[derive(Default)]
struct FaultMixState {
    round: u64,
    remaining: VecDeque<FaultTurn>,
    last: Option<Instant>,
}

impl FaultMix {
    pub(super) fn new(plan: NemesisPlan, seed: u64) -> Self {
        Self {
            entries: configure_faults(&plan),
            plan,
            seed,
            state: Mutex::default(),
        }
    }

    /// Returns the next random fault with its timing. Starts a new round if every fault has had its
    /// turn. Returns `None` if the plan has no random faults.
    pub(super) fn next_turn(&self, has_due_points: impl Fn(&str) -> bool) -> Option<FaultTurn> {
        let mut state = lock_mutex(&self.state);
        // The report of the last strike may still be on its way, so this is decided as late as possible.
        while state.remaining.front().is_some_and(|turn| {
            turn.repetitions > 0
                && !turn
                    .entry
                    .coverage_label
                    .as_deref()
                    .is_some_and(&has_due_points)
        }) {
            state.remaining.pop_front();
        }
        if state.remaining.is_empty() {
            state.remaining = draw_round(&self.plan, &self.entries, self.seed, state.round).into();
            state.round += 1;
        }
        state.remaining.pop_front()
    }

    /// Retries a fault that had no effect. An aimed one that had may get another turn at the end of the
    /// round, so that even a short run has each fault once.
    pub(super) fn repeat_turn(&self, mut turn: FaultTurn, took_effect: bool) {
        turn.rng = Pcg64Mcg::seed_from_u64(turn.rng.random());
        let mut state = lock_mutex(&self.state);
        if !took_effect && turn.retries < RETRIES_MAX {
            turn.retries += 1;
            state.remaining.push_front(turn);
        } else if took_effect && turn.repetitions < REPETITIONS_MAX && self.entries.len() > 1 {
            turn.repetitions += 1;
            state.remaining.push_back(turn);
        }
    }

    /// Waits until `interval` has passed since the previous random fault began.
    pub(super) async fn wait_for_interval(&self, interval: Duration) {
        // Recheck after sleeping: another task may have started a fault meanwhile.
        loop {
            let due = {
                let mut state = lock_mutex(&self.state);
                let (now, last) = (Instant::now(), state.last);
                match last.map(|last| last + interval).filter(|due| *due > now) {
                    Some(due) => due,
                    None => {
                        state.last = Some(now);
                        return;
                    }
                }
            };
            sleep_until(due).await;
        }
    }
}

/// A configured fault of the plan, with a label that is unique in the plan.
pub(super) struct MixedFault {
    pub(super) label: String,
    pub(super) fault: &'static dyn RegisteredFault,
    pub(super) choose: InjectionChooser,
    pub(super) is_from_auto: bool,
    /// `None` unless the fault is aimed.
    coverage_label: Option<String>,
}

/// One occurrence of a random fault, with its sampled timing. Each round has one for every fault of
/// the plan.
#[derive(Clone)]
pub(super) struct FaultTurn {
    pub(super) entry: Arc<MixedFault>,
    sort_key: u64,
    pub(super) quiet: Duration,
    pub(super) interval: Duration,
    pub(super) hold: Duration,
    /// Whether the fault is injected at all, sampled from the plan's `probability`.
    pub(super) happens: bool,
    pub(super) rng: Pcg64Mcg,
    /// The number of earlier attempts in this round without an effect, and with one.
    retries: u32,
    repetitions: u32,
}

/// Parses the options of the plan's faults, and skips invalid ones. Each gets a unique label such
/// as `kill#0`.
fn configure_faults(plan: &NemesisPlan) -> Vec<Arc<MixedFault>> {
    let mut seen: BTreeMap<&str, usize> = BTreeMap::new();
    let mut entries = Vec::new();
    for fault_plan in &plan.faults {
        let (fault, choose) = match plan.configure_fault(fault_plan) {
            Ok(configured) => configured,
            Err(e) => {
                tracing::error!("the fault {:?} is skipped: {e}", fault_plan.fault);
                continue;
            }
        };
        let number = seen.entry(&fault_plan.fault).or_default();
        entries.push(Arc::new(MixedFault {
            label: format!("{}#{number}", fault_plan.fault),
            fault,
            choose,
            is_from_auto: fault_plan.is_from_auto(),
            coverage_label: plan.coverage_goal(fault_plan).map(|goal| goal.label),
        }));
        *number += 1;
    }
    entries
}

/// Samples one round: one occurrence of each fault of the plan, in random order.
fn draw_round(
    plan: &NemesisPlan,
    entries: &[Arc<MixedFault>],
    seed: u64,
    round: u64,
) -> Vec<FaultTurn> {
    let (is_first, round) = (round == 0, round.to_string());
    let mut turns: Vec<FaultTurn> = entries
        .iter()
        .map(|entry| {
            let mut rng = stream(seed, &["nemesis", &round, &entry.label]);
            // Sample the plan's `interval` and `probability` from a separate random stream, so that
            // plans without these options make the same choices as in earlier versions of Tribunal.
            let mut options_rng = stream(seed, &["nemesis", &round, &entry.label, "more"]);
            let interval = plan.interval.map(|range| range.at(options_rng.random()));
            FaultTurn {
                entry: Arc::clone(entry),
                // Sorting by a random key shuffles the faults. Unlike an ordinary shuffle, it keeps
                // the relative order of the other faults when one is added to the plan.
                sort_key: rng.random(),
                quiet: plan.quiet.at(rng.random()),
                interval: interval.unwrap_or_default(),
                hold: plan.hold.at(rng.random()),
                happens: options_rng.random::<f64>() < plan.probability,
                rng,
                retries: 0,
                repetitions: 0,
            }
        })
        .collect();
    // A run with `auto` rarely finishes a round, so its first one begins with the faults that matter most.
    // No other fault stands in for a pause of lock holders.
    let priority = |entry: &MixedFault| match entry.fault.profile() {
        it if is_first && entry.is_from_auto => (it.class == FaultClass::ClientPause, it.priority),
        _ => (false, FaultPriority::High),
    };
    turns.sort_by_key(|turn| (Reverse(priority(&turn.entry)), turn.sort_key));
    turns
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::plan::plan_from_json;
    use serde_json::{Value as Json, json};
    use tribunal_results::options::DurationRange;

    /// The choices of the first two rounds.
    fn choices(faults: Json, seed: u64) -> Vec<(String, Duration, Duration, u64)> {
        let plan = plan_from_json(faults);
        let entries = configure_faults(&plan);
        (0..2)
            .flat_map(|round| draw_round(&plan, &entries, seed, round))
            .map(|mut t| (t.entry.label.clone(), t.quiet, t.hold, t.rng.random()))
            .collect()
    }

    #[test]
    fn adding_a_fault_does_not_change_the_others() {
        let two = json!([{"type": "kill"}, {"type": "delay"}]);
        let three = json!([{"type": "pause"}, {"type": "kill"}, {"type": "delay"}]);
        for seed in 0..20 {
            let mut of_three = choices(three.clone(), seed);
            of_three.retain(|(label, ..)| label != "pause#0");
            assert_eq!(choices(two.clone(), seed), of_three);
        }
        assert_ne!(choices(two.clone(), 1), choices(two, 2));
    }

    #[test]
    fn the_first_round_of_auto_begins_with_the_faults_that_matter_most() {
        let entry = |name| json!({ "type": name, "chosen_by": "auto" });
        for seed in 0..20 {
            let faults = json!(["throttle", "refuse", "partition", "hold"].map(entry));
            let labels = Vec::from_iter(choices(faults, seed).into_iter().map(|it| it.0));
            assert_eq!(
                labels[..4],
                ["hold#0", "partition#0", "refuse#0", "throttle#0"]
            );
        }
    }

    #[test]
    fn only_an_aimed_fault_with_due_points_gets_more_turns() {
        for (is_due, kills) in [(false, 5), (true, 2)] {
            let mix = FaultMix::new(
                plan_from_json(json!([{"type": "kill"}, {"type": "lose-reply"}])),
                1,
            );
            let mut count = 0;
            for _ in 0..10 {
                let turn = mix.next_turn(|_| is_due).unwrap();
                count += u32::from(turn.entry.label == "kill#0");
                mix.repeat_turn(turn, true);
            }
            assert_eq!(count, kills);
        }
    }

    #[test]
    fn a_fault_that_is_there_twice_draws_twice() {
        let twice = choices(json!([{"type": "kill"}, {"type": "kill"}]), 1);
        assert_ne!(twice[0].0, twice[1].0);
        assert_ne!(twice[0].3, twice[1].3);
    }

    #[test]
    fn probability_skips_turns_without_changing_other_choices() {
        let mut plan = plan_from_json(json!([{"type": "kill"}, {"type": "pause"}]));
        let happen = |plan: &NemesisPlan| {
            let entries = configure_faults(plan);
            let turns = (0..500).flat_map(|round| draw_round(plan, &entries, 1, round));
            turns.map(|t| (t.happens, t.hold)).collect::<Vec<_>>()
        };
        let all = happen(&plan);
        assert!(all.iter().all(|(happens, _)| *happens));
        (plan.probability, plan.interval) = (0.3, Some(DurationRange::millis(1, 9)));
        let some = happen(&plan);
        let count = some.iter().filter(|(happens, _)| *happens).count();
        assert!((240..360).contains(&count), "{count} of 1000");
        assert!(all.iter().zip(&some).all(|(a, b)| a.1 == b.1));
    }
}
