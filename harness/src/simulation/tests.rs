use std::collections::BTreeMap;
use std::ops::Range;

use super::case::Case;
use super::machine::Simulation;
use crate::program::clock::RunClock;

fn check_seeds(seeds: Range<u64>) {
    let (clock, mut simulated) = (RunClock::start(), 0);
    let (mut counts, mut mistakes) = (BTreeMap::<_, u32>::new(), 0);
    for seed in seeds.clone() {
        let run = Simulation::new(Case::draw(seed)).run_suite();
        simulated += run.history.end().unwrap().time;
        let defect = format!("{:?}", run.case.defect);
        *counts
            .entry(format!(
                "{defect}: expected {:?}, found {:?}",
                run.expectation(),
                run.verdict.class
            ))
            .or_default() += 1;
        mistakes += run
            .find_mistake(false)
            .inspect(|it| println!("{it}"))
            .into_iter()
            .count();
    }
    let rate = (seeds.end - seeds.start) as f64 * 1e9 / clock.now() as f64;
    println!(
        "{counts:#?}\nseeds {seeds:?}: {rate:.1} runs per second, {} times real time",
        simulated / clock.now()
    );
    assert_eq!(mistakes, 0, "to repeat a seed, see CONTRIBUTING.md");
}

#[test]
fn a_sample_of_models_is_judged_correctly() {
    check_seeds(0..30);
}

#[test]
#[ignore = "long: simulates 2,000 runs"]
fn fresh_seeds_are_judged_correctly() {
    let variable = |name| {
        std::env::var(name)
            .ok()
            .map(|it| it.parse::<u64>().unwrap())
    };
    let first = variable("SIMULATION_SEED")
        .unwrap_or_else(|| jiff::Timestamp::now().as_second().unsigned_abs());
    check_seeds(first..first + variable("SIMULATION_RUNS").unwrap_or(2_000));
}
