//! The checkers of jobs against their definitions, on simulated queues whose executions are known.

use std::collections::BTreeSet;

use tribunal_checkers::{Budget, confirmed, find};
use tribunal_results::{
    Answer, EventBody, History, HistoryEvent, Operation, Outcome, Process, Reason, RunRecord,
    Scalar, Verdict,
};

use crate::files::{cases, record};
use crate::random::Lcg;

/// Job `n` is submitted in second `n`. Both keys are read in every second, after the submission.
const JOBS: u64 = 4;
const WAIT: u64 = 10;

#[derive(Debug)]
struct Job {
    id: u64,
    outcome: Outcome,
    runs: Vec<u64>,
    is_erased_at_end: bool,
}

fn random_job(id: u64, end: u64, rng: &mut Lcg) -> Job {
    let (outcome, share) = match rng.below(8) {
        0 if id + 1 < JOBS => (Outcome::Fail(Reason::new("refused", "")), 20),
        1 => (Outcome::Info(Reason::new("timeout", "")), 50),
        _ => (Outcome::Ok(Answer::Done), 80),
    };
    let count = u64::from(rng.percent(share)) + u64::from(rng.percent(5));
    let runs = (0..count).map(|_| id + rng.below(end - id)).collect();
    Job {
        id,
        outcome,
        runs,
        is_erased_at_end: rng.percent(5),
    }
}

fn listed_times(job: &Job, second: u64, end: u64) -> usize {
    let is_erased = job.is_erased_at_end && second == end;
    job.runs
        .iter()
        .filter(|run| **run <= second && !is_erased)
        .count()
}

fn simulate(jobs: &[Job], end: u64) -> RunRecord {
    let int = |number: u64| Scalar::Int(number as i64);
    let mut events = Vec::new();
    let mut call = |second: u64, operation: Operation, outcome: Outcome| {
        let process = events.len() as u64;
        for body in [
            EventBody::Invoke(operation.clone()),
            EventBody::Complete(operation, outcome),
        ] {
            let index = events.len() as u64;
            let time = second * 1_000_000_000 + index;
            events.push(HistoryEvent {
                index,
                time,
                process: Process::Client(process),
                node: Some("n1".into()),
                body,
            });
        }
    };
    for second in 0..=end {
        if let Some(job) = jobs.get(second as usize) {
            call(
                second,
                Operation::Add {
                    key: int(job.id % 2),
                    value: int(job.id),
                },
                job.outcome.clone(),
            );
        }
        for key in 0..2 {
            let own = jobs.iter().filter(|job| job.id % 2 == key);
            let listed = own.flat_map(|job| vec![int(job.id); listed_times(job, second, end)]);
            call(
                second,
                Operation::Members { key: int(key) },
                Outcome::Ok(Answer::Values(listed.collect())),
            );
        }
    }
    let mut record = RunRecord {
        history: History::from_events(events).unwrap(),
        ..RunRecord::default()
    };
    record.assume.settle_ms = WAIT * 1000;
    record
}

/// The anomalies that `jobs` must report, or else its reason for not deciding.
fn expected_results(jobs: &[Job], end: u64, has_waited: bool) -> BTreeSet<&'static str> {
    let ran = jobs.iter().filter(|job| !job.runs.is_empty());
    let (unexpected, ran): (Vec<&Job>, Vec<&Job>) =
        ran.partition(|job| matches!(job.outcome, Outcome::Fail(_)));
    let is_busy = ran
        .iter()
        .any(|job| job.runs.iter().all(|run| 4 * (end - run) < WAIT));
    let mut missing = BTreeSet::new();
    missing.extend(
        ran.iter()
            .any(|job| job.is_erased_at_end)
            .then_some("vanished-job"),
    );
    for job in jobs {
        if job.runs.is_empty() && matches!(job.outcome, Outcome::Ok(_)) {
            let is_overtaken = ran.iter().any(|other| other.id > job.id);
            missing.insert(if is_overtaken {
                "lost-job"
            } else {
                "stalled-jobs"
            });
        }
    }
    let undecided = if missing.is_empty() {
        ran.is_empty().then_some("vacuous")
    } else {
        Some(if has_waited { "undrained" } else { "unsettled" })
    };
    let mut results = if has_waited && !is_busy {
        missing
    } else {
        BTreeSet::new()
    };
    results.extend(unexpected.first().map(|_| "unexpected-job"));
    if results.is_empty() {
        results.extend(undecided);
    }
    results
}

fn judge(checker: &str, record: &RunRecord) -> Verdict {
    let verdict = confirmed(
        record,
        find(checker).unwrap().check(record, Budget::default()),
    );
    for figure in ["unconfirmed", "not-verified"] {
        assert!(!verdict.figures.contains_key(figure), "{verdict:#?}");
    }
    verdict
}

fn results(verdict: &Verdict) -> BTreeSet<&str> {
    let names = verdict
        .anomalies
        .iter()
        .map(|anomaly| anomaly.name.as_str());
    names
        .chain(verdict.unknown.iter().map(|reason| reason.code.as_str()))
        .collect()
}

#[test]
fn verdicts_agree_with_the_definitions() {
    let mut covered = BTreeSet::new();
    for seed in 0..600 {
        let mut rng = Lcg::new(seed);
        let end = WAIT + rng.below(12);
        let has_waited = end >= JOBS - 1 + WAIT;
        let jobs: Vec<Job> = (0..JOBS).map(|id| random_job(id, end, &mut rng)).collect();
        let record = simulate(&jobs, end);
        let expected = expected_results(&jobs, end, has_waited);
        assert_eq!(
            results(&judge("jobs", &record)),
            expected,
            "seed {seed}: {jobs:?}"
        );
        let once = match jobs.iter().map(|job| job.runs.len()).max() {
            Some(2) => Some("duplicate-job"),
            _ if !has_waited => Some("unsettled"),
            Some(0) => Some("vacuous"),
            _ => None,
        };
        assert_eq!(
            results(&judge("jobs-once", &record)),
            BTreeSet::from_iter(once),
            "seed {seed}: {jobs:?}"
        );
        covered.extend(expected.into_iter().chain(once));
    }
    covered.remove("vacuous");
    assert_eq!(covered.len(), 7, "{covered:?}");
}

fn fixture(checker: &str, name: &str) -> RunRecord {
    let (cases, name) = (cases(), format!("{checker}/{name}"));
    record(cases.iter().find(|case| case.name == name).unwrap())
}

#[test]
fn results_name_the_job_and_state_the_facts() {
    for (checker, name, text) in [
        (
            "jobs",
            "lost-job",
            "job 1 was accepted at 0.110 s, and never ran, although later jobs did",
        ),
        (
            "jobs",
            "stalled-jobs",
            "no new job has run since 0.310 s, with 1 job outstanding",
        ),
        (
            "jobs",
            "backlog",
            "jobs were still completing when the wait ended",
        ),
        ("jobs-once", "duplicate-job", "job 1 ran twice"),
    ] {
        let summary = judge(checker, &fixture(checker, name)).summary;
        assert!(summary.contains(text), "{summary}");
    }
}

#[test]
fn the_verifier_refutes_a_wrong_name_and_a_short_wait() {
    for (name, settle_ms) in [("stalled-jobs", 1_000), ("lost-job", 5_000)] {
        let mut record = fixture("jobs", "lost-job");
        let mut verdict = judge("jobs", &record);
        verdict.anomalies[0].name = name.into();
        record.assume.settle_ms = settle_ms;
        assert_eq!(
            confirmed(&record, verdict).unknown.unwrap().code,
            "self-check"
        );
    }
}
