//! Leaves a missed deadline undecided if the nodes mostly waited for a CPU meanwhile.
//!
//! Deadlines already exclude that waiting time. But a node's own timers keep running in it, so elections
//! and requests may time out again and again, however long the system gets. That takes long
//! waits, and not only many short ones. The controller's own timer shows these, since it is then late too.

use tribunal_results::history::suspensions::MACHINE_STALLED;
use tribunal_results::verdict::proof::ProvenAnomaly;
use tribunal_results::{MachineStall, Reason, RunRecord, Verdict};

use crate::findings::explain::format_seconds;

/// The anomalies that say only that something did not happen in time.
const DEADLINE_ANOMALIES: [&str; 11] = [
    "leaked-lock",
    Reason::NEVER_RETURNED,
    "never-visible",
    "not-recovered",
    "not-serving",
    "replica-stuck",
    "sleeping-waiter",
    "stalled-jobs",
    "stalled-subscriber",
    "stuck-client",
    "unreadable",
];

/// Makes a verdict unknown if all of its anomalies are missed deadlines, and nodes waited for a CPU for
/// more than half of each, while the controller stalled at least once. Any other verdict is returned unchanged.
pub(crate) fn withdraw_starved_deadlines(record: &RunRecord, verdict: Verdict) -> Verdict {
    let explain = |anomaly: &ProvenAnomaly| {
        if !DEADLINE_ANOMALIES.contains(&anomaly.name.as_str()) {
            return None;
        }
        // Some anomalies have only the time at which their deadline passed.
        let (start, end) = anomaly.span;
        let start = start.min(end.saturating_sub(record.recovery.unwrap_or_default()));
        let history = &record.history;
        let starved = history.standstills_covered(start, end, |stall| !stall.is_of_machine());
        let is_late_timer = |stall: &MachineStall| stall.what == MachineStall::PROCESSOR;
        let has_long_waits = history.standstills_covered(start, end, is_late_timer) > 0;
        (has_long_waits && starved > (end - start) / 2).then(|| {
            format!(
                "nodes waited for a CPU for {} of {}, which may make their own timeouts expire; run the \
                 test with more free CPUs, or with fewer nodes or clients. Symptom: {}",
                format_seconds(starved),
                format_seconds(end - start),
                anomaly.sentence
            )
        })
    };
    let reasons: Option<Vec<String>> = verdict.anomalies.iter().map(explain).collect();
    match reasons.and_then(|reasons| reasons.into_iter().next()) {
        Some(reason) => Verdict::unknown(&verdict.checker, MACHINE_STALLED, reason),
        None => verdict,
    }
}

#[cfg(test)]
mod tests {
    use tribunal_results::history::journal;
    use tribunal_results::{Anomaly, Nanos, Validity};

    use super::*;

    const SECOND: Nanos = 1_000_000_000;

    /// Judges anomalies that last from `start` to 60 s, after a stall of `resource` for a second, and
    /// `starved` seconds in which nodes waited for a CPU.
    fn judge(names: &[&str], start: u64, resource: &str, starved: u64) -> Validity {
        let text = format!(
            r#"{{"format":"tribunal-history","version":2,"nodes":["n1"]}}
{{"index":0,"time":59000000000,"process":"nemesis","type":"info","f":"machine","value":{{"what":"{resource}","lasted":1000000000}}}}
{{"index":1,"time":60000000000,"process":"nemesis","type":"info","f":"machine","value":{{"what":"nodes","lasted":{starved}000000000}}}}
"#
        );
        let record = RunRecord {
            history: journal::read(text.as_bytes()).unwrap().history,
            recovery: Some(10 * SECOND),
            ..RunRecord::default()
        };
        let anomalies = names.iter().map(|name| Anomaly {
            name: (*name).into(),
            span: (start * SECOND, 60 * SECOND),
            ..Anomaly::default()
        });
        let verdict = Verdict::invalid("some", anomalies.collect(), names.len() as u64);
        withdraw_starved_deadlines(&record, verdict).validity
    }

    #[test]
    fn only_a_deadline_in_which_nodes_were_mostly_starved_is_undecided() {
        for name in DEADLINE_ANOMALIES {
            assert!(crate::catalogue::glossary::find(name).is_some(), "{name}");
            assert_eq!(judge(&[name], 10, "processor", 36), Validity::Unknown);
            assert_eq!(judge(&[name], 10, "processor", 24), Validity::Invalid);
            assert_eq!(judge(&[name], 10, "disk", 36), Validity::Invalid);
            assert_eq!(judge(&[name], 60, "processor", 6), Validity::Unknown);
            assert_eq!(judge(&[name], 60, "processor", 4), Validity::Invalid);
            let with_wrong_answer = [name, "missing-event"];
            assert_eq!(
                judge(&with_wrong_answer, 10, "processor", 36),
                Validity::Invalid
            );
        }
    }
}
