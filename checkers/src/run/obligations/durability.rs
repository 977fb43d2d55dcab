//! `durability`: every node eventually shows the acknowledged writes, and nodes that must converge do.
//!
//! Causal consistency, logs and isolation levels without real time allow a read to be arbitrarily
//! stale, so a store that loses all its data satisfies them. This checker bounds the staleness by the
//! time limit for recovery.

use tribunal_results::{RunRecord, Verdict};

use super::ledger::{ReadAttempt, ReadBackGoal};
use super::objects::Object;
use super::policy::RecoveryPolicy;
use super::tracker::ProgressTracker;
use super::verdict::judge_objects;
use crate::checker::{Budget, define_checker};
use crate::findings::explain::pluralize;

define_checker! {
    DurabilityChecker, "durability";
    about: "after each fault, every node that answers eventually shows the acknowledged writes",
    anomalies: &["never-visible"],
    blind_to: "a lost register write, if the register holds a concurrent or later write instead",
    check: check_record,
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let policy = RecoveryPolicy {
        goal: ReadBackGoal::Visible,
        ..RecoveryPolicy::of_record(record)
    };
    judge(record, &ProgressTracker::from_record(record, &[], policy))
}

pub(super) fn judge(record: &RunRecord, tracker: &ProgressTracker) -> Verdict {
    let objects = &tracker.owed.objects;
    let written = objects
        .all
        .iter()
        .filter(|object| object.acknowledged.is_some());
    let is_visible = |object: &&Object| {
        let mut attempts = objects
            .final_views(object, tracker.disruptions.healed_at())
            .map(|view| view.attempt);
        attempts
            .clone()
            .any(|attempt| attempt == Some(ReadAttempt::Complete))
            && !attempts.any(|attempt| matches!(attempt, Some(ReadAttempt::Lacks(_))))
    };
    let (visible, total) = (written.clone().filter(is_visible).count(), written.count());
    let verdict = judge_objects(NAME, record, tracker).unwrap_or_else(|| {
        let text = format!(
            "{visible} of {} showed their acknowledged writes",
            pluralize(total, "written object")
        );
        if visible < total {
            Verdict::unknown(NAME, "insufficient", format!("only {text}"))
        } else {
            Verdict::valid(NAME, text)
        }
    });
    verdict.figure("objects-visible", visible)
}
