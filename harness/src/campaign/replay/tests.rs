//! Replays of simulated runs that have ended during a fault.

use serde_json::{Value as Json, json};
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::journal;
use tribunal_results::verdict::active_faults::ActiveFaults;
use tribunal_results::{FaultSpan, ResultClass};

use super::*;
use crate::run::Measuring;
use crate::run::simulation::{Case, SIMULATED_FAULTS, SimulatedRun, Simulation};

const ONE_READ: &str = r#"{"format":"tribunal-history","version":1,"nodes":["n1"]}
{"index":0,"time":100000000,"process":0,"node":"n1","type":"invoke","f":"read","key":1}
"#;

#[test]
fn the_preparation_is_not_part_of_the_schedule() {
    let history = journal::read(ONE_READ.as_bytes()).unwrap().history;
    assert_eq!(workload_start(&history, &RunInfo::default()), 100_000_000);
    let info = RunInfo {
        phases: vec![("connect".into(), 7.0), ("preparation".into(), 250.5)],
        ..RunInfo::default()
    };
    assert_eq!(workload_start(&history, &info), 350_500_000);
}

/// A model, and a short plan with only this fault.
fn plan_fault(fault: FaultType) -> (Simulation, Plan) {
    let simulation = Simulation::new(Case::correct_with(fault));
    let mut plan = simulation.load_suite();
    plan.nemesis
        .faults
        .retain(|entry| entry.fault_type() == fault);
    plan.time.0 = Duration::from_secs(3);
    (simulation, plan)
}

fn read_case(run: &SimulatedRun) -> ReplayCase {
    ReplayCase::read(run.dir.clone(), run.plan.clone()).unwrap()
}

fn find_first_fault(run: &SimulatedRun) -> FaultSpan {
    let mut spans = run.history.fault_spans().into_iter();
    spans.find(|span| span.skipped.is_none()).unwrap()
}

/// Cuts the stored history behind an event of a fault, as a kill, a full disk or `--fail-fast` would.
fn cut_history(run: &SimulatedRun, id: u64, phase: &str, change: impl Fn(&mut Json)) {
    let text = std::fs::read_to_string(run.dir.history()).unwrap();
    let mut kept = String::new();
    for line in text.lines() {
        let mut event: Json = serde_json::from_str(line).unwrap();
        if event["value"]["id"] == id && event["value"]["phase"] == phase {
            change(&mut event["value"]);
            std::fs::write(run.dir.history(), format!("{kept}{event}\n")).unwrap();
            return;
        }
        kept += &format!("{line}\n");
    }
    panic!("fault {id} has no event `{phase}`");
}

/// Checks that the last step of the run is `fault`, that a replay repeats it, and that it is missed otherwise.
fn assert_replayed(simulation: &Simulation, run: &SimulatedRun, fault: &FaultSpan, ending: &str) {
    let (case, label) = (read_case(run), format!("{}, {ending}", fault.fault));
    let steps = json!(case.executed.steps);
    let last = steps.as_array().unwrap().last().expect(&label);
    assert_eq!(last["injection"]["what"], fault.what, "{label}");
    let trial = simulation.run(case.again(), Measuring::Nothing).history;
    assert_eq!(
        case.describe_missed_faults(&trial).unwrap(),
        None,
        "{label}"
    );
    let doubt = case.describe_missed_faults(&History::default()).unwrap();
    assert!(doubt.is_some(), "{label}");
}

#[test]
#[ignore = "slow"]
fn a_begun_fault_is_replayed_however_the_run_has_ended() {
    for kind in SIMULATED_FAULTS.into_iter().chain([FaultType::Command]) {
        let (simulation, plan) = plan_fault(kind);
        let run = simulation.run(plan.clone(), Measuring::Nothing);
        let fault = find_first_fault(&run);
        for phase in ["healed", "heal", "injected", "inject"] {
            cut_history(&run, fault.id, phase, |_| ());
            assert_replayed(&simulation, &run, &fault, phase);
            let history = record::history(&run.dir.history()).unwrap().history;
            let active = ActiveFaults::among(&history.fault_spans());
            assert_eq!(active.0.contains_key(kind.name()), phase != "healed");
        }

        // Earlier releases recorded the choices only after the injection.
        cut_history(&run, fault.id, "inject", |event| {
            event["injection"] = Json::Null
        });
        let case = read_case(&run);
        let trial = simulation.run(case.again(), Measuring::Nothing);
        assert_eq!(find_first_fault(&trial).fault, fault.fault);
        let doubt = case.describe_missed_faults(&trial.history).unwrap();
        assert!(doubt.unwrap().contains(&fault.what), "{kind:?}");

        // Ctrl-C, SIGTERM and the time limit of a command all stop a run in this way.
        let stop = Duration::from_nanos(fault.from) + Duration::from_millis(1);
        let stopped = simulation
            .clone()
            .stopping_at(stop)
            .run(plan, Measuring::Nothing);
        assert_eq!(stopped.verdict.class, ResultClass::Interrupted, "{kind:?}");
        cut_history(&stopped, fault.id, "healed", |_| ());
        assert_replayed(&simulation, &stopped, &fault, "stopped");
    }
}

#[test]
fn a_command_that_was_retried_after_the_time_of_the_run_is_replayed() {
    let (simulation, mut plan) = plan_fault(FaultType::Command);
    plan.nemesis.quiet = serde_json::from_value(json!("1h")).unwrap();
    let run = simulation.run(plan, Measuring::Nothing);
    let fault = find_first_fault(&run);
    assert!(Duration::from_nanos(fault.from - read_case(&run).load_start) > run.plan.time.0);
    cut_history(&run, fault.id, "inject", |_| ());
    assert_replayed(&simulation, &run, &fault, "retried");
}
