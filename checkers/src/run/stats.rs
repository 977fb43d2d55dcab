//! `stats`: every kind of operation that was tried succeeded at least once.

use std::collections::BTreeMap;

use tribunal_results::reasons::LOST_EVIDENCE;
use tribunal_results::record::CAVEAT;
use tribunal_results::verdict::OutcomeCounts;
use tribunal_results::{Call, History, Nanos, OperationKind, Outcome, Reason, RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::findings::explain;

earlier_names!(run::stats);

define_checker! {
    StatsChecker, "stats";
    about: "every kind of operation that was invoked succeeded at least once",
    anomalies: &[],
    blind_to: "whether the answers are correct",
    check: check_record,
}

const REASONS_TOLD_MAX: usize = 3;
/// The longest text of an error, in characters.
const REASON_LENGTH_MAX: usize = 200;
/// The error code for answers in an unknown format.
const REFUSED: &str = "bad-answer";
/// The error code for output of an adapter that is not an answer.
const ADAPTER_PROTOCOL: &str = "adapter-protocol";
/// The error code for operations that the client does not know.
const UNSUPPORTED: &str = "not-supported";

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let counts = counts(&record.history);
    let total: u64 = counts.values().map(|counts| counts.total()).sum();
    let never: Vec<String> = counts
        .iter()
        .filter(|(_, counts)| counts.ok == 0)
        .map(|(kind, counts)| format!("{kind} (0 of {})", counts.total()))
        .collect();
    let errors = ErrorCounts::of(&record.history, |_| true);
    let refused = counts.iter().find_map(|(kind, counts)| {
        let refused = ErrorCounts::of(&record.history, |one| one == *kind).count(REFUSED);
        let text = format!("{refused} of {} answers to {kind}", counts.total());
        (refused > counts.ok).then_some(text)
    });
    let mut verdict = if counts.is_empty() {
        Verdict::unknown(NAME, "vacuous", "no operation was invoked")
    } else if !never.is_empty() {
        let is_never = |kind| counts.get(&kind).is_some_and(|counts| counts.ok == 0);
        let text = match ErrorCounts::of(&record.history, is_never).told().join("; ") {
            why if why.is_empty() => String::new(),
            why => format!("; errors: {why}"),
        };
        let unknown = counts.iter().filter(|(kind, counts)| {
            let errors = ErrorCounts::of(&record.history, |one| one == **kind);
            errors.count(UNSUPPORTED) == counts.total()
        });
        let unknown: Vec<&str> = unknown.map(|(kind, _)| kind.name()).collect();
        let advice = match unknown.is_empty() {
            true => String::new(),
            false => format!(
                "; the client does not support {}: list all that it does in its `operations`",
                unknown.join(", ")
            ),
        };
        let text = format!("never successful: {}{text}{advice}", never.join(", "));
        Verdict::unknown(NAME, "insufficient", text)
    } else if let Some(refused) = refused {
        let example = errors.example(REFUSED).unwrap_or_default();
        let text = format!("{refused} had an invalid format: {example}");
        Verdict::unknown(NAME, "insufficient", text)
    } else if let Some(text) = unexplained_answers(record) {
        Verdict::unknown(NAME, LOST_EVIDENCE, text)
    } else {
        let operations = explain::count(total as usize, "operation");
        let kinds = explain::count(counts.len(), "kind");
        let why = errors.told().into_iter().next();
        let why = why.map_or(String::new(), |why| format!("; most common error: {why}"));
        Verdict::valid(
            NAME,
            format!("{operations} of {kinds}, each successful at least once{why}"),
        )
    };
    if let Some(example) = errors.example(REFUSED) {
        verdict = verdict.figure("bad-answers", example);
    }
    if let count @ 1.. = errors.count(REFUSED) + errors.count(ADAPTER_PROTOCOL) {
        verdict = verdict.figure(CAVEAT, explain::count(count as usize, "unparsable answer"));
    }
    with_counts(verdict, counts).figure("operations", total)
}

fn with_counts(mut verdict: Verdict, counts: BTreeMap<OperationKind, OutcomeCounts>) -> Verdict {
    for (kind, counts) in counts {
        for (outcome, count) in [
            ("ok", counts.ok),
            ("fail", counts.fail),
            ("info", counts.info),
        ] {
            verdict = verdict.figure(&format!("{kind}-{outcome}"), count);
        }
    }
    verdict
}

/// Describes the unparsable answers that arrived while no fault was in force. A fault can cut an
/// answer off or corrupt it; without one, the answer may be the wrong value that we look for.
fn unexplained_answers(record: &RunRecord) -> Option<String> {
    let faults = record.history.fault_spans();
    let overlaps_fault = |call: &Call| {
        let end = call.completed.map_or(Nanos::MAX, |stamp| stamp.time);
        let mut injected = faults.iter().filter(|span| span.skipped.is_none());
        injected.any(|span| span.from <= end && span.to.is_none_or(|to| call.invoked.time <= to))
    };
    let mut unexplained = record.history.calls().iter().filter_map(|call| {
        let (Outcome::Fail(reason) | Outcome::Info(reason)) = &call.outcome else {
            return None;
        };
        let is_unparsable = [REFUSED, ADAPTER_PROTOCOL].contains(&&*reason.code);
        (is_unparsable && !overlaps_fault(call)).then_some((call, reason))
    });
    let (call, reason) = unexplained.next()?;
    let answers = explain::count(1 + unexplained.count(), "unparsable answer");
    let text: String = reason.to_string().chars().take(REASON_LENGTH_MAX).collect();
    Some(format!(
        "{answers} while no fault was in force, first to {} at {}: {text}",
        call.operation,
        explain::seconds(call.invoked.time)
    ))
}

/// Why operations did not succeed: the count of each error code, with its first message.
struct ErrorCounts<'h>(BTreeMap<&'h str, (u64, &'h Reason)>);

impl<'h> ErrorCounts<'h> {
    fn of(history: &'h History, wanted: impl Fn(OperationKind) -> bool) -> Self {
        let mut errors = BTreeMap::new();
        for call in history.calls() {
            if let (true, Outcome::Fail(reason) | Outcome::Info(reason)) =
                (wanted(call.operation.kind()), &call.outcome)
            {
                errors.entry(&*reason.code).or_insert((0, reason)).0 += 1;
            }
        }
        Self(errors)
    }

    fn count(&self, code: &str) -> u64 {
        self.0.get(code).map_or(0, |(count, _)| *count)
    }

    fn example(&self, code: &str) -> Option<String> {
        let (count, reason) = self.0.get(code)?;
        let words: String = reason.to_string().chars().take(REASON_LENGTH_MAX).collect();
        Some(format!("{count} × {words}"))
    }

    /// The most common errors, each with its count and an example.
    fn told(&self) -> Vec<String> {
        let mut codes: Vec<&str> = self.0.keys().copied().collect();
        codes.sort_by_key(|code| std::cmp::Reverse(self.count(code)));
        let told = codes.into_iter().take(REASONS_TOLD_MAX);
        told.filter_map(|code| self.example(code)).collect()
    }
}

/// Outcomes by kind of operation, of the kinds that were invoked.
pub fn counts(history: &History) -> BTreeMap<OperationKind, OutcomeCounts> {
    let mut by_kind: BTreeMap<OperationKind, OutcomeCounts> = BTreeMap::new();
    for call in history.calls() {
        let counts = by_kind.entry(call.operation.kind()).or_default();
        match call.outcome {
            Outcome::Ok(_) => counts.ok += 1,
            Outcome::Fail(_) => counts.fail += 1,
            Outcome::Info(_) => counts.info += 1,
        }
    }
    by_kind
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Checker;

    /// What is said of writes that all failed so.
    fn told(errors: &[&str]) -> String {
        let mut text = String::from(r#"{"format":"tribunal-history","version":2,"nodes":["n1"]}"#);
        for (i, code) in errors.iter().enumerate() {
            let event = |index: usize, kind: &str, error: &str| {
                format!(
                    r#"
{{"index":{index},"time":{index},"process":{i},"node":"n1","type":"{kind}","f":"write","key":"k","value":{i}{error}}}"#
                )
            };
            text += &event(2 * i, "invoke", "");
            let error = format!(r#","error":{{"code":"{code}","text":"as seen at {i}"}}"#);
            text += &event(2 * i + 1, "fail", &error);
        }
        text.push('\n');
        let record = RunRecord::from(
            tribunal_results::journal::read(text.as_bytes())
                .unwrap()
                .history,
        );
        StatsChecker.check(&record, Budget::default()).summary
    }

    #[test]
    fn what_never_succeeds_is_told_with_its_commonest_reasons() {
        let errors = [
            "refused", "refused", "odd", "timeout", "timeout", "timeout", "rare",
        ];
        assert_eq!(
            told(&errors),
            "never successful: write (0 of 7); errors: 3 × timeout: as seen at 3; \
             2 × refused: as seen at 0; 1 × odd: as seen at 2"
        );
    }

    #[test]
    fn what_the_client_does_not_support_is_told_with_where_to_say_so() {
        let told = told(&["not-supported"]);
        assert!(
            told.ends_with(
                "the client does not support write: list all that it does in its `operations`"
            ),
            "{told}"
        );
    }
}
