//! `read-back`: after all faults are healed, every object with an acknowledged write can be read.
//!
//! | file | what it holds |
//! |---|---|
//! | `ledger.rs` | the written objects, and what a read of each has to show |
//! | `final_reads.rs` | the final reads of a history, by object |
//! | `stuck_locks.rs` | locks that outlive the process of their holder |

pub(crate) mod final_reads;
mod ledger;
mod stuck_locks;

use tribunal_results::record::CAVEAT;
use tribunal_results::{Anomaly, Call, Outcome, RunRecord, Verdict};

use self::final_reads::{
    FinalRead, FinalReads, exceeds_recovery_limit, group_by_node, no_final_reads_verdict,
};
pub use self::ledger::{ReadAttempt, ReadBackGoal, WriteId, WriteLedger, WrittenObject};
use super::stats::is_unparsable;
use crate::checker::{Budget, define_checker};
use crate::findings::explain;

define_checker! {
    ReadBackChecker, "read-back";
    about: "after all faults are healed, every object with an acknowledged write can be read \
        (liveness)",
    anomalies: &["unreadable"],
    blind_to: "whether the results are correct; nodes that refuse to read an object that another node returns",
    check: check_record,
}

#[derive(Default)]
struct ReadBackCounts {
    written: usize,
    read: usize,
    /// The number of objects that could be read at one node, but not at another.
    partly_read: usize,
    /// A description of the first failed read of an object that could be read at another node.
    first_failure: Option<String>,
    /// The number of objects whose final reads all failed.
    failing: usize,
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let reads = FinalReads::from_history(&record.history, ReadBackGoal::Readable);
    let Some(reads) = reads.filter(|_| record.recovery.is_some()) else {
        return no_final_reads_verdict(NAME, record);
    };
    let mut counts = ReadBackCounts::default();
    let (mut unreadable, mut undecided) = (Vec::new(), None);
    for (object, attempts) in reads.objects() {
        counts.written += 1;
        let nodes = group_by_node(attempts);
        let has_failed = |reads: &&Vec<FinalRead<'_>>| reads.last().is_some_and(is_failure);
        let failing_nodes = nodes.values().filter(has_failed).count();
        if failing_nodes < nodes.len() {
            counts.read += 1;
            counts.partly_read += usize::from(failing_nodes > 0);
            if counts.first_failure.is_none() {
                let failed = nodes.values().find(has_failed).and_then(|it| it.last());
                counts.first_failure = failed.and_then(|(call, _)| {
                    Some(format!(
                        "{object}{}: {}",
                        explain::node_suffix(call),
                        error_text(call)?
                    ))
                });
            }
            continue;
        }
        // Measure how long the object was unreadable from the failures since the last successful
        // read only.
        let failures = attempts.rsplit(|read| !is_failure(read)).next();
        let failures = failures.unwrap_or_default();
        let Some(anomaly) = describe_failures(&reads, object, failures) else {
            continue;
        };
        counts.failing += 1;
        // The system did answer, so the client may be to blame. `stats` keeps such a run from passing.
        if failures.last().is_some_and(|(call, _)| is_unparsable(call)) {
            continue;
        }
        if exceeds_recovery_limit(record, anomaly.span) {
            unreadable.push(anomaly);
        } else if failures.len() > 1 {
            undecided.get_or_insert(anomaly);
        }
    }
    for anomaly in stuck_locks::find_stuck_locks(record) {
        if !exceeds_recovery_limit(record, anomaly.span) {
            undecided.get_or_insert(anomaly);
        } else if unreadable.iter().all(|known| known.key != anomaly.key) {
            counts.failing += 1;
            unreadable.push(anomaly);
        }
    }
    let verdict = if counts.read + counts.failing == 0 && lacks_final_operations(record) {
        Verdict::valid(NAME, "nothing to check: see the checker `evidence`")
    } else {
        build_verdict(&counts, unreadable, undecided)
    };
    verdict
        .figure("objects-written", counts.written)
        .figure("objects-read", counts.read)
        .figure("objects-failing", counts.failing)
        .figure("objects-failing-at-some-nodes", counts.partly_read)
}

/// Whether `evidence` rejects the run because it ended before its final operations.
fn lacks_final_operations(record: &RunRecord) -> bool {
    record.is_run && super::evidence::gather(record).final_reads < record.floor.final_reads
}

fn is_failure(read: &FinalRead<'_>) -> bool {
    read.1 == ReadAttempt::Failed
}

fn build_verdict(
    counts: &ReadBackCounts,
    mut unreadable: Vec<Anomaly>,
    undecided: Option<Anomaly>,
) -> Verdict {
    let written = explain::pluralize(counts.written, "written object");
    if let Some(first) = unreadable.first_mut() {
        let fact = format!(
            "The final reads failed for {} of {written}.",
            counts.failing
        );
        first.facts.push(fact);
        let total = unreadable.len() as u64;
        return Verdict::invalid(NAME, unreadable, total);
    }
    if let Some(anomaly) = undecided {
        let text = format!(
            "the reads ended before the time limit for recovery had passed; until then, {symptom}",
            symptom = anomaly.sentence,
        );
        return Verdict::unknown(NAME, "not-answering", text);
    }
    let summary = format!("{} of {written} read back", counts.read);
    if counts.read < counts.written {
        let text = format!("only {summary}, so a loss could go unnoticed");
        return Verdict::unknown(NAME, "insufficient", text);
    }
    let verdict = Verdict::valid(NAME, summary);
    let Some(first) = &counts.first_failure else {
        return verdict;
    };
    // A follower may refuse reads. Another node has returned these objects.
    let objects = explain::pluralize(counts.partly_read, "object");
    let text =
        format!("the final reads of {objects} failed at some nodes; the first failure was {first}");
    verdict.figure(CAVEAT, text)
}

fn error_text(call: &Call) -> Option<String> {
    let (Outcome::Fail(error) | Outcome::Info(error)) = &call.outcome else {
        return None;
    };
    Some(
        error
            .to_string()
            .chars()
            .take(explain::ERROR_LENGTH_MAX)
            .collect(),
    )
}

/// Describes consecutive failed reads of an object; `None` if there are none.
fn describe_failures(
    reads: &FinalReads<'_>,
    object: &WrittenObject,
    failures: &[FinalRead<'_>],
) -> Option<Anomaly> {
    let (last, _) = failures.last()?;
    let error = error_text(last)?;
    let since = failures.iter().map(|(call, _)| call.invoked.time).min()?;
    let until = explain::end_time(last);
    let state = if object.is_lock() {
        "unusable"
    } else {
        "unreadable"
    };
    Some(Anomaly {
        name: "unreadable".into(),
        sentence: format!(
            "{object} stayed {state} after all faults were healed, although {write_acknowledged}; \
             {attempts} in {duration} failed, the last{at_node} with {error}",
            write_acknowledged = reads.describe_write(object.last_write()),
            attempts = explain::pluralize(failures.len(), "attempt"),
            duration = explain::format_seconds(until - since),
            at_node = explain::node_suffix(last),
        ),
        key: Some(object.key().clone()),
        calls: Vec::new(),
        facts: vec![format!(
            "The attempts lasted from {} to {}, and all nodes were ready.",
            explain::format_seconds(since),
            explain::format_seconds(until)
        )],
        span: (since, until),
    })
}
