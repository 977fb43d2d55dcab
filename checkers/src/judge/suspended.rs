//! Leaves an exceeded age undecided if the controller was suspended meanwhile.
//!
//! No update crosses a link during a suspension, and a node's clock may stand still while the machine
//! sleeps. So the recorded age of a value says nothing about the system.

use tribunal_results::history::suspensions::{MACHINE_STALLED, Suspensions};
use tribunal_results::verdict::proof::ProvenAnomaly;
use tribunal_results::{History, Verdict};

/// The anomalies that compare an age with `staleness_ms`.
const AGE_ANOMALIES: [&str; 3] = ["expired-value", "stale-element", "too-stale"];

/// Makes a verdict unknown if all of its anomalies are about values that were too old, and overlap
/// a time in which the machine was suspended. Any other verdict is returned unchanged.
pub(super) fn withdraw_suspended_ages(history: &History, verdict: Verdict) -> Verdict {
    let Some(first) = verdict.anomalies.first() else {
        return verdict;
    };
    let suspensions = Suspensions::of(history);
    let is_explained = |anomaly: &ProvenAnomaly| {
        let (start, end) = anomaly.span;
        AGE_ANOMALIES.contains(&anomaly.name.as_str()) && suspensions.intersects(start, end)
    };
    if !verdict.anomalies.iter().all(is_explained) {
        return verdict;
    }
    let reason = Suspensions::explain(&first.sentence);
    Verdict::unknown(&verdict.checker, MACHINE_STALLED, reason)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};
    use tribunal_results::history::journal::{self, JournalHeader, JournalWriter};
    use tribunal_results::{RunRecord, Validity};

    use crate::checker::{Budget, Checker};
    use crate::collections::cache::CacheChecker;
    use crate::collections::set_full::SetFullChecker;
    use crate::consistency::staleness::StalenessChecker;

    /// A call with its argument and its result.
    struct Step {
        second: u64,
        name: &'static str,
        argument: Json,
        result: Json,
    }

    fn update(second: u64, name: &'static str, value: u64) -> Step {
        Step {
            second,
            name,
            argument: json!(value),
            result: json!(value),
        }
    }

    fn read(second: u64, result: Json) -> Step {
        Step {
            second,
            name: if result.is_array() { "members" } else { "read" },
            argument: Json::Null,
            result,
        }
    }

    /// Ages may be one second. The controller is suspended for the five seconds before `resumed`.
    fn build_record(steps: &[Step], resumed: u64) -> RunRecord {
        let mut events = vec![json!({
            "time": resumed * 1_000_000_000, "process": "nemesis", "type": "info", "f": "machine",
            "value": { "what": "processor", "lasted": 5_000_000_000_u64 },
        })];
        for step in steps {
            for (kind, delay, value) in [("invoke", 0, &step.argument), ("ok", 1, &step.result)] {
                events.push(json!({
                    "time": step.second * 1_000_000_000 + delay, "process": 0, "node": "n1",
                    "type": kind, "f": step.name, "key": "k", "value": value,
                }));
            }
        }
        events.sort_by_key(|event| event["time"].as_u64());
        let header = JournalHeader::new(None, vec!["n1".into()]);
        let mut bytes = JournalWriter::new(&header).unwrap().take();
        for (index, mut event) in events.into_iter().enumerate() {
            event["index"] = json!(index);
            bytes.extend(format!("{event}\n").bytes());
        }
        let mut record = RunRecord {
            history: journal::read(bytes.as_slice()).unwrap().history,
            ..RunRecord::default()
        };
        record.assume.staleness_ms = Some(1000);
        record
    }

    #[test]
    fn only_an_age_that_spans_a_suspension_is_undecided() {
        let stale = [
            update(10, "write", 1),
            update(11, "write", 2),
            read(20, json!(1)),
        ];
        let missing = [
            update(10, "add", 1),
            read(20, json!([])),
            read(21, json!([1])),
        ];
        let invented = [
            update(10, "write", 1),
            read(20, json!(1)),
            read(21, json!(7)),
        ];
        let cases: [(&dyn Checker, &[Step], Validity); 4] = [
            (&CacheChecker, &invented[..2], Validity::Unknown),
            (&StalenessChecker, &stale, Validity::Unknown),
            (&SetFullChecker, &missing, Validity::Unknown),
            (&CacheChecker, &invented, Validity::Invalid),
        ];
        for (checker, steps, if_spanned) in cases {
            let (before, after) = (Validity::Invalid, Validity::Invalid);
            for (resumed, expected) in [(6, before), (19, if_spanned), (30, after)] {
                let verdict =
                    crate::judge(checker, &build_record(steps, resumed), Budget::default());
                assert_eq!(verdict.validity, expected, "{resumed}: {verdict:?}");
            }
        }
    }
}
