//! `durability`: after all faults are healed, every node comes to show the acknowledged writes.
//!
//! Causal consistency, logs and isolation levels without real time allow a read to be arbitrarily
//! stale, so a store that loses all its data satisfies them. This checker bounds the staleness at the
//! end of a run by the time limit for recovery.

use tribunal_results::{Anomaly, RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::findings::explain;
use crate::run::read_back::final_reads::{
    FinalRead, FinalReads, by_node, exceeds_limit, without_final_reads,
};
use crate::run::read_back::{ReadAttempt, ReadBackGoal, WrittenObject};

define_checker! {
    DurabilityChecker, "durability";
    about: "after all faults are healed, every node that answers comes to show the acknowledged writes",
    anomalies: &["never-visible"],
    blind_to: "a lost write of a register, if another write that is not causally earlier remains",
    check: check_record,
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let reads = FinalReads::of(&record.history, ReadBackGoal::Visible);
    let Some(reads) = reads.filter(|_| record.recovery.is_some()) else {
        return without_final_reads(NAME, record);
    };
    let (mut lost, mut undecided, mut visible) = (Vec::new(), None, 0);
    for (object, attempts) in reads.objects() {
        let mut is_visible = attempts.iter().any(|it| it.1 == ReadAttempt::Complete);
        for attempts in by_node(attempts).into_values() {
            let is_progress = |it: &FinalRead<'_>| {
                matches!(it.1, ReadAttempt::Complete | ReadAttempt::Partial(_))
            };
            let stale = attempts.rsplit(is_progress).next().unwrap_or_default();
            let Some(anomaly) = describe(&reads, object, stale) else {
                continue;
            };
            is_visible = false;
            if exceeds_limit(record, anomaly.span) {
                lost.push(anomaly);
                break;
            }
            // The machine stalled, or the node stopped answering before the limit.
            undecided.get_or_insert(anomaly);
        }
        visible += usize::from(is_visible);
    }
    let total = lost.len() as u64;
    let verdict = if total > 0 {
        Verdict::invalid(NAME, lost, total)
    } else if let Some(anomaly) = undecided {
        let text = format!(
            "too few answers came in time to decide: {}",
            anomaly.sentence
        );
        Verdict::unknown(NAME, "not-answering", text)
    } else {
        let written = explain::count(reads.objects().count(), "written object");
        let text = format!("{visible} of {written} showed their acknowledged writes");
        Verdict::valid(NAME, text)
    };
    verdict.figure("objects-visible", visible)
}

/// Describes the reads of one node that lack a write; `None` if there are none.
fn describe(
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
    // The read may have taken effect as early as its invocation.
    let span = (
        first.invoked.time,
        last.invoked.time.max(first.invoked.time),
    );
    Some(Anomaly {
        name: "never-visible".into(),
        sentence: format!(
            "{object} lacks an acknowledged write: {}, but reads{} still did not show it at {}, \
             after retries for {}",
            reads.describe_write(write),
            explain::place(last),
            explain::seconds(span.1),
            explain::seconds(span.1 - span.0),
        ),
        key: Some(object.key().clone()),
        calls: Vec::new(),
        facts: vec![
            format!("{}.", explain::returned(last)),
            "All faults had been healed, and all nodes were ready.".into(),
        ],
        span,
    })
}
