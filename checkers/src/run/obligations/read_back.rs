//! `read-back`: every object with an acknowledged write can be read, and every lock can be acquired.

use std::collections::BTreeSet;

use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{NodeId, Reason, RunRecord, Verdict};

pub use super::ledger::{ReadAttempt, ReadBackGoal, WriteId, WriteLedger, WrittenObject};
use super::objects::{Object, Objects};
use super::outage::{LEAKED_LOCK, SLEEPING_WAITER, describe_last_error};
use super::policy::RecoveryPolicy;
use super::tracker::ProgressTracker;
use super::verdict::judge_objects;
use crate::checker::{Budget, define_checker};
use crate::findings::explain::pluralize;
use crate::history::followers::find_follower_refusals;
use crate::run::evidence;

define_checker! {
    ReadBackChecker, "read-back";
    about: "after each fault, every object with an acknowledged write can be read, and every lock \
        that nobody can hold is granted (liveness)",
    anomalies: &["unreadable", LEAKED_LOCK, SLEEPING_WAITER],
    blind_to: "whether the results are correct; nodes that refuse to read an object that another node returns",
    check: check_record,
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    judge(
        record,
        &ProgressTracker::from_record(record, &[], RecoveryPolicy::of_record(record)),
    )
}

/// Describes each object whose last read at some node failed with another code than the `usual` ones.
fn describe_failures(all: &Objects, objects: &[&Object], usual: &BTreeSet<&str>) -> Vec<String> {
    let failures = objects
        .iter()
        .map(|object| describe_failure(object, all.nodes_of(object), usual));
    failures.flatten().collect()
}

fn describe_failure(object: &Object, nodes: &[NodeId], usual: &BTreeSet<&str>) -> Option<String> {
    let is_unusual = |reason: &Reason| !usual.contains(&*reason.code);
    let mut views = object
        .views
        .iter()
        .filter(|(node, _)| nodes.is_empty() || nodes.contains(node));
    let (node, view) = views.find(|(_, view)| view.error.as_ref().is_some_and(is_unusual))?;
    Some(format!(
        "{} at {node}{}",
        object.name(),
        describe_last_error(view.error.as_ref())
    ))
}

pub(super) fn judge(record: &RunRecord, tracker: &ProgressTracker) -> Verdict {
    let (objects, locks, healed) = (
        &tracker.owed.objects,
        &tracker.owed.locks,
        tracker.disruptions.healed_at(),
    );
    let written = objects
        .all
        .iter()
        .filter(|object| object.acknowledged.is_some());
    let (read, unread): (Vec<_>, Vec<_>) =
        written.partition(|object| objects.final_views(object, healed).next().is_some());
    let partly_read = describe_failures(objects, &read, &find_follower_refusals(&record.history));
    let failing = describe_failures(objects, &unread, &BTreeSet::new());
    let read_count = read.len()
        + locks
            .all
            .iter()
            .filter(|lock| lock.has_answered_since(healed))
            .count();
    let total = read.len() + unread.len() + locks.all.len();
    let summary = format!(
        "{read_count} of {} read back",
        pluralize(total, "written object")
    );
    let example = failing
        .first()
        .map(|text| format!(", for example of {text}"))
        .unwrap_or_default();
    let shortfall = (read_count < total)
        .then(|| format!("only {summary}, so a loss could go unnoticed{example}"));
    let verdict = judge_objects(NAME, record, tracker).unwrap_or_else(|| match shortfall {
        Some(_) if read_count + failing.len() == 0 && lacks_final_operations(record) => {
            Verdict::inapplicable(NAME, "see the checker `evidence`")
        }
        // A suite does not promise that its own reads apply to every object.
        Some(text)
            if tracker.policy.object_reads.is_none()
                || unread.iter().any(|object| object.has_failed_due_read()) =>
        {
            Verdict::unknown(NAME, "insufficient", text)
        }
        _ => {
            // Another node has returned these objects.
            let partial = partly_read.first().map(|first| {
                format!(
                    "the final reads of {} failed at some nodes, for example {first}",
                    pluralize(partly_read.len(), "object")
                )
            });
            let gaps = shortfall
                .into_iter()
                .chain(partial)
                .map(|text| Gap::new(GapKind::UnprovenObligation, text));
            let unreadable = tracker
                .policy
                .object_reads
                .iter()
                .flat_map(|reads| reads.gaps());
            let of_locks = locks.gaps(healed, &tracker.stalls);
            Verdict::valid(NAME, summary).with_gaps(gaps.chain(unreadable).chain(of_locks))
        }
    });
    verdict
        .figure("objects-written", total)
        .figure("objects-read", read_count)
        .figure("objects-failing", failing.len())
        .figure("objects-failing-at-some-nodes", partly_read.len())
}

/// Whether `evidence` rejects the run because it ended before its final operations.
fn lacks_final_operations(record: &RunRecord) -> bool {
    record.is_run && evidence::gather(record).final_reads < record.floor.final_reads
}
