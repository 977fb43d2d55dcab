//! Forks of a deterministic run: they repeat it up to an instant, and differ from then on.

use std::time::Duration;

use rand::RngExt as _;
use tribunal_nemesis::schedule::NemesisPlan;
use tribunal_results::Nanos;
use tribunal_results::options::HumanDuration;
use tribunal_results::report::text::instant;

use super::generator::ScenarioGenerator;
use crate::campaign::scenario::describe_faults;
use crate::program::clock::nanos;
use crate::suite::plan::{Fork, Plan};

/// Number of runs that continue from each fork point. They all start from the same snapshot.
pub(super) const RUNS_PER_FORK: usize = 6;
/// How long before a rare behaviour a run is forked, in seconds.
const FORK_LEAD: (f64, f64) = (0.005, 0.5);
const FORKS_MAX: usize = 4;

/// Draws runs that leave `plan` shortly before `moment`, each with its description. There are none if
/// the plan has too many earlier forks.
pub(super) fn draw_forks(
    mut plan: Plan,
    moment: Nanos,
    generator: &mut ScenarioGenerator<'_>,
) -> Vec<(Plan, String)> {
    let lead = generator.sampler.log_uniform("fork lead", FORK_LEAD);
    let at = Duration::from_nanos(moment).saturating_sub(Duration::from_secs_f64(lead));
    // Suites have a resolution of microseconds.
    let at = HumanDuration(Duration::from_micros(at.as_micros() as u64));
    let forks = &mut plan.deterministic.get_or_insert_default().forks;
    // Later forks belong to the part of the run that the new one replaces.
    forks.retain(|fork| fork.at < at);
    if at.0.is_zero() || forks.len() >= FORKS_MAX {
        return Vec::new();
    }
    // Starting the nodes differently would change the history before the fork.
    let needs = plan.faults_including_forks().needs();
    let draw_fork = |_| {
        let keeps_faults = generator.sampler.one_in("same faults", 4);
        let kinds = generator.draw_kinds(|kind| {
            !keeps_faults && kind.requirement.is_none_or(|need| needs.contains(&need))
        });
        let nemesis = (!kinds.is_empty()).then(|| NemesisPlan {
            schedule: Vec::new(),
            ..generator.draw_random_faults(&kinds).0
        });
        let faults = nemesis.as_ref().map_or_else(
            || "the same faults with a new seed".to_owned(),
            describe_faults,
        );
        let (mut plan, seed) = (
            plan.clone(),
            u64::from(generator.sampler.rng.random::<u32>()),
        );
        plan.deterministic
            .get_or_insert_default()
            .forks
            .push(Fork { at, seed, nemesis });
        (
            plan,
            format!("forked at {}: {faults}", instant(nanos(at.0))),
        )
    };
    (0..RUNS_PER_FORK).map(draw_fork).collect()
}
