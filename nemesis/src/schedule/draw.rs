//! The seeded mix: which fault comes when, and for how long. Each turn has its own random stream.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::{RngExt, SeedableRng as _};
use rand_pcg::Pcg64Mcg;
use tokio::time::{Instant, sleep_until};

use super::NemesisPlan;
use crate::chance::stream;
use crate::fault::{Fault, InjectionChooser};
use crate::locked;

/// How often a fault without effect is injected again.
const AGAIN_MAX: u32 = 2;

/// A mix in progress. Several tasks may take turns from it.
pub(super) struct FaultMix {
    pub(super) plan: NemesisPlan,
    entries: Vec<Arc<MixedFault>>,
    seed: u64,
    draws: Mutex<FaultMixState>,
}

#[derive(Default)]
struct FaultMixState {
    round: u64,
    left: VecDeque<FaultTurn>,
    last: Option<Instant>,
}

impl FaultMix {
    pub(super) fn new(plan: NemesisPlan, seed: u64) -> Self {
        Self {
            entries: entries(&plan),
            plan,
            seed,
            draws: Mutex::default(),
        }
    }

    /// The next turn of the round, or the first of the next; none if there are no faults.
    pub(super) fn next(&self) -> Option<FaultTurn> {
        let mut draws = locked(&self.draws);
        if draws.left.is_empty() {
            draws.left = turns(&self.plan, &self.entries, self.seed, draws.round).into();
            draws.round += 1;
        }
        draws.left.pop_front()
    }

    pub(super) fn put_back(&self, turn: FaultTurn) {
        locked(&self.draws).left.push_front(turn);
    }

    /// Waits until `interval` has passed since the last drawn fault began.
    pub(super) async fn wait_for_interval(&self, interval: Duration) {
        loop {
            let due = {
                let mut draws = locked(&self.draws);
                let (now, last) = (Instant::now(), draws.last);
                match last.map(|last| last + interval).filter(|due| *due > now) {
                    Some(due) => due,
                    None => {
                        draws.last = Some(now);
                        return;
                    }
                }
            };
            sleep_until(due).await;
        }
    }
}

/// One fault of the plan, under a label that is unique in it.
pub(super) struct MixedFault {
    pub(super) label: String,
    pub(super) fault: &'static dyn Fault,
    pub(super) choose: InjectionChooser,
}

/// What one entry does in one round.
#[derive(Clone)]
pub(super) struct FaultTurn {
    pub(super) entry: Arc<MixedFault>,
    place: u64,
    pub(super) quiet: Duration,
    pub(super) interval: Duration,
    pub(super) hold: Duration,
    /// Drawn from the plan's `probability`.
    pub(super) happens: bool,
    pub(super) rng: Pcg64Mcg,
    /// How often it was already injected in this round.
    before: u32,
}

impl FaultTurn {
    /// The same fault with other choices, in place of one that had no effect.
    pub(super) fn again(mut self) -> Option<Self> {
        self.before += 1;
        self.rng = Pcg64Mcg::seed_from_u64(self.rng.random());
        (self.before <= AGAIN_MAX).then_some(self)
    }
}

/// The plan's valid faults, with numbers for those of one name.
fn entries(plan: &NemesisPlan) -> Vec<Arc<MixedFault>> {
    let mut seen: BTreeMap<&str, usize> = BTreeMap::new();
    let mut entries = Vec::new();
    for wanted in &plan.faults {
        let (fault, choose) = match plan.configured(wanted) {
            Ok(configured) => configured,
            Err(e) => {
                tracing::error!("the fault {:?} is left out: {e}", wanted.fault);
                continue;
            }
        };
        let number = seen.entry(&wanted.fault).or_default();
        entries.push(Arc::new(MixedFault {
            label: format!("{}#{number}", wanted.fault),
            fault,
            choose,
        }));
        *number += 1;
    }
    entries
}

fn turns(plan: &NemesisPlan, entries: &[Arc<MixedFault>], seed: u64, round: u64) -> Vec<FaultTurn> {
    let round = round.to_string();
    let mut turns: Vec<FaultTurn> = entries
        .iter()
        .map(|entry| {
            let mut rng = stream(seed, &["nemesis", &round, &entry.label]);
            // A stream of its own, so that plans without these options draw as in earlier versions.
            let mut more = stream(seed, &["nemesis", &round, &entry.label, "more"]);
            let interval = plan.interval.map(|range| range.at(more.random()));
            FaultTurn {
                entry: Arc::clone(entry),
                // Sorting by random numbers shuffles, and keeps the order when one is added.
                place: rng.random(),
                quiet: plan.quiet.at(rng.random()),
                interval: interval.unwrap_or_default(),
                hold: plan.hold.at(rng.random()),
                happens: more.random::<f64>() < plan.probability,
                rng,
                before: 0,
            }
        })
        .collect();
    turns.sort_by_key(|turn| turn.place);
    turns
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::plan::plan;
    use serde_json::{Value as Json, json};
    use tribunal_results::options::DurationRange;

    /// The choices of the first two rounds.
    fn choices(faults: Json, seed: u64) -> Vec<(String, Duration, Duration, u64)> {
        let plan = plan(faults);
        let entries = entries(&plan);
        (0..2)
            .flat_map(|round| turns(&plan, &entries, seed, round))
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
    fn a_fault_that_is_there_twice_draws_twice() {
        let twice = choices(json!([{"type": "kill"}, {"type": "kill"}]), 1);
        assert_ne!(twice[0].0, twice[1].0);
        assert_ne!(twice[0].3, twice[1].3);
    }

    #[test]
    fn so_many_turns_happen_as_the_probability_says_and_the_rest_is_drawn_as_without_it() {
        let mut plan = plan(json!([{"type": "kill"}, {"type": "pause"}]));
        let happen = |plan: &NemesisPlan| {
            let entries = entries(plan);
            let turns = (0..500).flat_map(|round| turns(plan, &entries, 1, round));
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
