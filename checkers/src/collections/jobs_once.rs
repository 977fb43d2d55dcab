//! `jobs-once`: no job runs twice. `members` lists a job once for each execution.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::verdict::proof::Proof;
use tribunal_results::{Call, Operation, RunRecord, Scalar, Verdict};

use super::jobs::wait_start;
use crate::checker::{Budget, define_checker};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain::{end_time, format_seconds};
use crate::findings::tally::{self, RankedFindings, SetCalls};

define_checker! {
    JobsOnceChecker, "jobs-once";
    about: "no job runs twice",
    anomalies: &["duplicate-job"],
    blind_to: "lost jobs, which `jobs` finds; executions that `members` does not list, or that follow the last \
        read; jobs that were submitted more than once",
    check: check_record,
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let wait = record.assume.settle_ms.saturating_mul(1_000_000);
    let deadline = wait_start(&record.history).saturating_add(wait);
    let mut findings = RankedFindings::new(&["duplicate-job"]);
    let (mut has_run, mut unread_key) = (false, None);
    for (key, calls) in tally::group_by_key(&record.history, &SetCalls::KINDS) {
        let set = SetCalls::from_calls(key, &calls);
        let submissions = count_jobs(calls.iter().filter_map(|call| match &call.operation {
            Operation::Add { value, .. } if !call.is_fail() => Some(value),
            _ => None,
        }));
        let mut reported = BTreeSet::new();
        for &(read, listed) in &set.reads {
            has_run |= !listed.is_empty();
            for (job, runs) in count_jobs(listed.iter()) {
                if runs > 1 && submissions.get(job) <= Some(&1) && reported.insert(job) {
                    findings.add("duplicate-job", || describe_duplicate(key, job, runs, read));
                }
            }
        }
        // A lease may expire long after every job has run once.
        if !submissions.is_empty()
            && set
                .reads
                .iter()
                .all(|(read, _)| read.invoked.time < deadline)
        {
            unread_key = unread_key.or(Some(key));
        }
    }
    findings.into_verdict_or(NAME, || match unread_key {
        Some(key) => {
            let text = format!("no read of {key} succeeded at the end of the wait, so a redelivery would go unnoticed");
            Verdict::unknown(NAME, "unsettled", text)
        }
        None if has_run => Verdict::valid(NAME, "no job ran twice"),
        None => Verdict::unknown(NAME, "vacuous", "no job ran"),
    })
}

fn count_jobs<'a>(jobs: impl Iterator<Item = &'a Scalar>) -> BTreeMap<&'a Scalar, usize> {
    let mut counts = BTreeMap::new();
    for job in jobs {
        *counts.entry(job).or_insert(0) += 1;
    }
    counts
}

fn describe_duplicate<'a>(
    key: &'a Scalar,
    job: &Scalar,
    runs: usize,
    read: &'a Call,
) -> ProvenFinding<'a> {
    let times = match runs {
        2 => "twice".to_owned(),
        _ => format!("{runs} times"),
    };
    let sentence = format!(
        "job {job} ran {times} by {}",
        format_seconds(end_time(read))
    );
    ProvenFinding::new(key, sentence, [read], Proof::repeated([read], job))
}
