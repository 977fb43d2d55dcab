//! The order of the commands of a test template.

use std::collections::BTreeSet;

use serde_json::json;
use tribunal_results::operation::test_command::{TestCommand, TestCommandEnd, TestCommandKind};
use tribunal_results::{Nanos, OperationKind, Outcome};
use tribunal_workloads::generator::simulate::{self, SimulatedRequest, SimulationOutcome};
use tribunal_workloads::{SystemFacts, WorkloadContext, find};

const COMMANDS: [&str; 7] = [
    "first_a",
    "parallel_driver_b",
    "parallel_driver_c",
    "serial_driver_d",
    "anytime_e",
    "eventually_f",
    "singleton_driver_g",
];

/// The commands of a run, with when each began and ended.
fn simulate_commands(seed: u64) -> Vec<(String, Nanos, Nanos)> {
    let mut system = SystemFacts::default();
    system.test_commands = COMMANDS.map(str::to_owned).to_vec();
    let context = WorkloadContext {
        clients: 4,
        nodes: 1,
        available: vec![OperationKind::Custom],
        time_limit: 1_000_000_000,
        rate: 400.0,
        seed,
    };
    let workload = find("test-template").unwrap();
    let options = json!({});
    let first = workload.preparation(&options, &context, &system).unwrap();
    let all = workload.program_for(&options, &context, &system).unwrap();
    let mut commands = Vec::new();
    for mut generator in [first, all.main, all.finale] {
        let answer = |request: &SimulatedRequest| {
            let end = TestCommandEnd {
                exit: Some(0),
                said: String::new(),
            };
            let latency = 5_000_000 + request.time * 7 % 90_000_000;
            (latency, Outcome::Ok(end.answer()))
        };
        let trace = simulate::run(&mut generator, context.clients, answer);
        assert_eq!(trace.end, SimulationOutcome::Exhausted);
        commands.extend(trace.steps.iter().map(|step| {
            let command = TestCommand::of(&step.asked.operation).unwrap().command;
            (command, step.asked.time, step.ended.as_ref().unwrap().0)
        }));
    }
    commands
}

#[test]
fn commands_run_beside_each_other_only_where_they_allow_it() {
    use TestCommandKind::{Anytime, ParallelDriver, SingletonDriver};
    let mut seen = BTreeSet::new();
    for seed in 0..30 {
        let all = simulate_commands(seed);
        let (first, last) = (&all[0], all.last().unwrap());
        assert_eq!(
            (first.0.as_str(), last.0.as_str()),
            ("first_a", "eventually_f")
        );
        let load: Vec<_> = all[1..all.len() - 1]
            .iter()
            .map(|(name, from, to)| (TestCommandKind::of(name).unwrap(), *from, *to))
            .collect();
        for (i, one) in load.iter().enumerate() {
            for other in &load[i + 1..] {
                let overlap = one.1 < other.2 && other.1 < one.2;
                let kinds = [one.0, other.0];
                let allowed = kinds.contains(&Anytime) || kinds == [ParallelDriver; 2];
                assert!(!overlap || allowed, "{one:?} {other:?}");
            }
        }
        let drivers = load.iter().filter(|entry| entry.0 != Anytime).count();
        let is_single = load.iter().any(|entry| entry.0 == SingletonDriver);
        assert_eq!(is_single, drivers == 1);
        seen.extend(all.into_iter().map(|entry| entry.0));
    }
    assert_eq!(seen.len(), COMMANDS.len());
}
