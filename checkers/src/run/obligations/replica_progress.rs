//! `replica-progress`: no member stays at one position while another is ahead and no fault is active.

use tribunal_results::{RunRecord, Verdict};

use super::outage::REPLICA_STUCK;
use super::policy::RecoveryPolicy;
use super::replicas::ReplicaCatchUp;
use super::tracker::ProgressTracker;
use super::verdict::judge_violations;
use crate::checker::{Budget, define_checker};
use crate::run::replica_rounds::parse_rounds;

define_checker! {
    ReplicaProgressChecker, "replica-progress";
    about: "after each fault and at the end, every member reaches the `applied` position of the others (liveness)",
    anomalies: &[REPLICA_STUCK],
    blind_to: "replicas that advance slowly, and those that a scheduled fault cures before the time limit",
    check: check_record,
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let (rounds, unknown) = parse_rounds(NAME, record);
    let policy = RecoveryPolicy {
        has_read_back: false,
        ..RecoveryPolicy::of_record(record)
    };
    let tracker = ProgressTracker::from_record(record, &rounds, policy);
    if let Some(verdict) = judge_violations(NAME, Vec::new(), record, &tracker).or(unknown) {
        return verdict;
    }
    let verdict = match (
        tracker.owed.replicas.final_since.is_some(),
        &tracker.owed.replicas.catch_up,
    ) {
        (true, ReplicaCatchUp::Complete) => {
            Verdict::valid(NAME, "every member that reports a position caught up")
        }
        (true, ReplicaCatchUp::Behind(node)) => {
            let text = format!(
                "{node} had not caught up at the end, but was not proven to be stuck; raise `recovery`"
            );
            Verdict::unknown(NAME, "unsettled", text)
        }
        (true, ReplicaCatchUp::Silent(node)) => Verdict::unknown(
            NAME,
            "not-answering",
            format!("{node} did not report its position at the end"),
        ),
        _ => Verdict::unknown(
            NAME,
            "unsettled",
            "the record ends before all replicas were ready and idle",
        ),
    };
    verdict.with_gaps(tracker.owed.replicas.find_hazard())
}
