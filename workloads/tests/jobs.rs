//! The eventual set against a simulated worker, in virtual time.

use serde_json::{Value as Json, json};
use tribunal_results::{Answer, Nanos, Operation, OperationKind, Outcome, Scalar};
use tribunal_workloads::generator::simulate::{self, SimulatedRequest, SimulationOutcome};
use tribunal_workloads::{WorkloadContext, find};

const MS: Nanos = 1_000_000;
const END: Nanos = 5_000 * MS;
const CATCH_UP_MS: u64 = 8_000;

/// Runs a worker that takes 50 ms for a job. Returns the number of jobs, and the length of the final wait.
fn run(delivery: &str, lost_job: Option<i64>) -> (usize, Nanos) {
    let options: Json =
        json!({ "eventual": true, "delivery": delivery, "catch_up_ms": CATCH_UP_MS });
    let context = WorkloadContext {
        clients: 5,
        nodes: 1,
        available: OperationKind::ALL.to_vec(),
        time_limit: END,
        rate: 4_000.0,
        seed: 1,
    };
    let mut program = find("set").unwrap().program(&options, &context).unwrap();
    let mut jobs: Vec<(Scalar, Scalar, Nanos)> = Vec::new();
    let mut system = |request: &SimulatedRequest| {
        let answer = if let Operation::Add { key, value } = &request.operation {
            let start = jobs.last().map_or(0, |job| job.2).max(request.time);
            if lost_job.map(Scalar::Int).as_ref() != Some(value) {
                jobs.push((key.clone(), value.clone(), start + 50 * MS));
            }
            Answer::Done
        } else {
            let ran = jobs.iter().filter(|(key, _, end)| {
                Some(key) == request.operation.key() && *end <= request.time
            });
            Answer::Values(ran.map(|(_, job, _)| job.clone()).collect())
        };
        (MS, Outcome::Ok(answer))
    };
    let main = simulate::run(&mut *program.main, context.clients, &mut system);
    let finale = simulate::run_from(&mut *program.finale, context.clients, END, &mut system);
    assert_eq!(main.end, SimulationOutcome::Exhausted);
    assert_eq!(finale.end, SimulationOutcome::Exhausted);
    let last_read = finale.steps.last().unwrap().asked.time;
    assert!(jobs.iter().all(|(_, _, end)| *end <= last_read));
    (jobs.len(), last_read - END)
}

#[test]
fn submissions_keep_pace_with_the_worker_even_after_a_loss() {
    for lost_job in [None, Some(1)] {
        let (jobs, _) = run("at-least-once", lost_job);
        assert!((100..200).contains(&jobs), "{jobs}");
    }
}

#[test]
fn the_wait_ends_early_unless_a_job_is_missing_or_must_not_run_again() {
    assert!(run("at-least-once", None).1 < CATCH_UP_MS * MS);
    assert!(run("at-least-once", Some(1)).1 > CATCH_UP_MS * MS);
    assert!(run("exactly-once", None).1 > CATCH_UP_MS * MS);
}
