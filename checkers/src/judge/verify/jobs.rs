//! Verifies what the anomalies of missing jobs claim beyond their proofs, which only show that one read
//! lacks the job.

use rustc_hash::FxHashSet;
use tribunal_results::{Answer, Call, Operation, Outcome};

use super::facts::FactCheck;
use super::{AnomalyClaim, VerificationError, effect_deadline, refute_unless};

pub(super) const ANOMALIES: [&str; 3] = ["lost-job", "stalled-jobs", "vanished-job"];

pub(super) fn check_missing_job(claim: &AnomalyClaim<'_>) -> Result<(), VerificationError> {
    let [first, read] = claim.calls[..] else {
        return Err(VerificationError::refuted(
            "the anomaly must list two calls",
        ));
    };
    let is_final = FactCheck::new(claim.record, claim.index).is_final_read(read);
    refute_unless(is_final, "the read was invoked before the wait had ended")?;
    if claim.name() == "vanished-job" {
        return Ok(());
    }
    let calls = claim.history().calls();
    let mut ran = FxHashSet::default();
    for call in calls {
        if let (Operation::Members { key }, Outcome::Ok(Answer::Values(jobs))) =
            (&call.operation, &call.outcome)
        {
            ran.extend(jobs.iter().map(|job| (key, job)));
        }
    }
    // The first submission of each job that ran.
    let mut submissions: Vec<&Call> = Vec::new();
    for call in calls.iter().filter(|call| !call.is_fail()) {
        if let Operation::Add { key, value } = &call.operation
            && ran.remove(&(key, value))
        {
            submissions.push(call);
        }
    }
    refute_unless(
        submissions
            .iter()
            .all(|add| add.operation != first.operation),
        "a read lists the job",
    )?;
    let is_overtaken = submissions
        .iter()
        .any(|add| add.invoked.index > effect_deadline(first));
    refute_unless(
        is_overtaken == (claim.name() == "lost-job"),
        "the anomaly is wrong about whether later jobs ran",
    )
}
