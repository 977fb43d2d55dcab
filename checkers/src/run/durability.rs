//! `durability`: after all faults are healed, every node eventually shows the acknowledged writes.
//!
//! Causal consistency, logs and isolation levels without real time allow a read to be arbitrarily
//! stale, so a store that loses all its data satisfies them. This checker bounds the staleness at the
//! end of a run by the time limit for recovery.

use tribunal_results::{Anomaly, RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::findings::explain;
use crate::run::read_back::final_reads::{
    FinalRead, FinalReads, exceeds_recovery_limit, group_by_node, no_final_reads_verdict,
};
use crate::run::read_back::{ReadAttempt, ReadBackGoal, WrittenObject};

define_checker! {
    DurabilityChecker, "durability";
    about: "after all faults are healed, every node that answers eventually shows the acknowledged writes",
    anomalies: &["never-visible"],
    blind_to: "a lost register write, if the register holds a concurrent or later write instead",
    check: check_record,
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let reads = FinalReads::from_history(&record.history, ReadBackGoal::Visible);
    let Some(reads) = reads.filter(|_| record.recovery.is_some()) else {
        return no_final_reads_verdict(NAME, record);
    };
    let (mut lost, mut undecided, mut visible) = (Vec::new(), None, 0);
    for (object, attempts) in reads.objects() {
        let mut is_visible = attempts.iter().any(|it| it.1 == ReadAttempt::Complete);
        for attempts in group_by_node(attempts).into_values() {
            let is_progress = |it: &FinalRead<'_>| {
                matches!(it.1, ReadAttempt::Complete | ReadAttempt::Partial(_))
            };
            // A node that is still catching up is not at fault. So only the reads after the last
            // one that showed progress count towards the time limit.
            let stale = attempts.rsplit(is_progress).next().unwrap_or_default();
            let Some(anomaly) = describe_stale_reads(&reads, object, stale) else {
                continue;
            };
            is_visible = false;
            if exceeds_recovery_limit(record, anomaly.span) {
                lost.push(anomaly);
                break;
            }
            // The reads do not cover the whole time limit, because this machine stalled or the node
            // stopped answering. So the write is not provably lost.
            undecided.get_or_insert(anomaly);
        }
        visible += usize::from(is_visible);
    }
    let total = lost.len() as u64;
    let verdict = if total > 0 {
        Verdict::invalid(NAME, lost, total)
    } else if let Some(anomaly) = undecided {
        let text = format!(
            "too few reads completed in time to decide: {symptom}",
            symptom = anomaly.sentence,
        );
        Verdict::unknown(NAME, "not-answering", text)
    } else {
        let written = explain::pluralize(reads.objects().count(), "written object");
        let text = format!("{visible} of {written} showed their acknowledged writes");
        if visible < reads.objects().count() {
            Verdict::unknown(NAME, "insufficient", format!("only {text}"))
        } else {
            Verdict::valid(NAME, text)
        }
    };
    verdict.figure("objects-visible", visible)
}

/// Describes the reads of one node that lack a write; `None` if there are none.
fn describe_stale_reads(
    reads: &FinalReads<'_>,
    object: &WrittenObject,
    attempts: &[FinalRead<'_>],
) -> Option<Anomaly> {
    let mut stale = attempts.iter().filter_map(|(call, attempt)| match attempt {
        ReadAttempt::Lacks(write) => Some((*call, *write)),
        _ => None,
    });
    let first = stale.clone().next()?.0;
    let (last, write) = stale.next_back()?;
    // Use the invocation times of the reads, because a read may have observed the state as early as
    // that.
    let span = (
        first.invoked.time,
        last.invoked.time.max(first.invoked.time),
    );
    Some(Anomaly {
        name: "never-visible".into(),
        sentence: format!(
            "{object} lacks an acknowledged write: {write_acknowledged}, but reads{at_node} still \
             did not show it at {time}, after retries for {duration}",
            write_acknowledged = reads.describe_write(write),
            at_node = explain::node_suffix(last),
            time = explain::format_seconds(span.1),
            duration = explain::format_seconds(span.1 - span.0),
        ),
        key: Some(object.key().clone()),
        calls: Vec::new(),
        facts: vec![
            format!("{}.", explain::describe_return(last)),
            "All faults had been healed, and all nodes were ready.".into(),
        ],
        span,
    })
}
