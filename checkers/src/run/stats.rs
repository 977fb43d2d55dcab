//! `stats`: every kind of operation that was tried succeeded at least once.

use std::collections::BTreeMap;

use tribunal_results::history::timeline::FaultLog;
use tribunal_results::operation::client_failure::ClientFailure;
use tribunal_results::record::REFUSALS;
use tribunal_results::verdict::OutcomeCounts;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::verdict::reasons::LOST_EVIDENCE;
use tribunal_results::{Call, History, OperationKind, Outcome, Reason, RunRecord, Verdict};

use super::errors::find_gaps;
use super::unclear_answers::{
    find_ambiguous_answers, find_contradicted_refusals, find_missing_objects,
};
use super::uses::find_untested_uses;
use crate::checker::{Budget, define_checker};
use crate::findings::explain;

define_checker! {
    StatsChecker, "stats";
    about: "every kind of operation that was invoked succeeded at least once",
    anomalies: &[],
    blind_to: "whether the results are correct",
    check: check_record,
}

const REASONS_LISTED_MAX: usize = 3;
/// The maximum length of a quoted error, in characters.
const REASON_LENGTH_MAX: usize = 200;
/// The error code for answers in an unknown format.
const BAD_ANSWER: &str = "bad-answer";
/// The error code for output of an adapter that is not an answer.
const ADAPTER_PROTOCOL: &str = "adapter-protocol";
/// The error code for operations that the client does not support.
const UNSUPPORTED: &str = "not-supported";

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let counts = counts(&record.history);
    let total: u64 = counts.values().map(|counts| counts.total()).sum();
    let never: Vec<String> = counts
        .iter()
        .filter(|(_, counts)| counts.ok == 0)
        .map(|(kind, counts)| format!("{kind} (0 of {})", counts.total()))
        .collect();
    let errors = ErrorCounts::from_history(&record.history, |_| true);
    let malformed = counts.iter().find_map(|(kind, counts)| {
        let malformed =
            ErrorCounts::from_history(&record.history, |other| other == *kind).count(BAD_ANSWER);
        let text = format!("{malformed} of {} answers to {kind}", counts.total());
        (malformed > counts.ok).then_some(text)
    });
    let mut verdict = if counts.is_empty() {
        Verdict::unknown(NAME, "vacuous", "no operation was invoked")
    } else if !never.is_empty() {
        Verdict::unknown(
            NAME,
            "insufficient",
            describe_unsuccessful(&record.history, &counts, &never),
        )
    } else if let Some(malformed) = malformed {
        let example = errors.format_example(BAD_ANSWER).unwrap_or_default();
        let text = format!("{malformed} had an invalid format: {example}");
        Verdict::unknown(NAME, "insufficient", text)
    } else if let Some(verdict) = judge_unparsable_answers(record) {
        verdict
    } else {
        let operations = explain::pluralize(total as usize, "operation");
        let kinds = explain::pluralize(counts.len(), "kind");
        let common_error = errors.most_common().into_iter().next();
        let common_error = common_error.map_or(String::new(), |common_error| {
            format!("; most common error: {common_error}")
        });
        Verdict::valid(
            NAME,
            format!("{operations} of {kinds}, each successful at least once{common_error}"),
        )
    };
    if let Some(example) = errors.format_example(BAD_ANSWER) {
        verdict = verdict.figure("bad-answers", example);
    }
    let verdict = add_refusals(verdict, &record.history)
        .with_gaps(find_gaps(record))
        .with_gaps(find_untested_uses(&record.history))
        .with_gaps(find_ambiguous_answers(&record.history))
        .with_gaps(find_missing_objects(&record.history))
        .with_gaps(find_contradicted_refusals(&record.history));
    let unparsable = errors.count(BAD_ANSWER) + errors.count(ADAPTER_PROTOCOL);
    let verdict = add_client_problems(verdict, &record.history, unparsable as usize);
    add_outcome_figures(verdict, counts).figure("operations", total)
}

/// Names the operations that `never` succeeded, with their errors.
fn describe_unsuccessful(
    history: &History,
    counts: &BTreeMap<OperationKind, OutcomeCounts>,
    never: &[String],
) -> String {
    let mut text = format!("never successful: {}", never.join(", "));
    let is_never = |kind| counts.get(&kind).is_some_and(|counts| counts.ok == 0);
    let reasons = ErrorCounts::from_history(history, is_never).most_common();
    if !reasons.is_empty() {
        text += &format!("; errors: {}", reasons.join("; "));
    }
    let unknown = counts.iter().filter(|(kind, counts)| {
        ErrorCounts::from_history(history, |other| other == **kind).count(UNSUPPORTED)
            == counts.total()
    });
    let unknown: Vec<&str> = unknown.map(|(kind, _)| kind.name()).collect();
    if !unknown.is_empty() {
        text += &format!(
            "; the client does not support {}: list the supported operations in its `operations`",
            unknown.join(", ")
        );
    }
    text
}

/// Mentions unparsable answers and killed adapters. The other checkers allow for their calls, which
/// are indeterminate.
fn add_client_problems(mut verdict: Verdict, history: &History, unparsable: usize) -> Verdict {
    let mut problems = Vec::from_iter(
        (unparsable > 0).then(|| explain::pluralize(unparsable, "unparsable answer")),
    );
    let reasons = history
        .calls()
        .iter()
        .filter_map(|call| call.outcome.reason());
    if let killed @ 1.. = reasons
        .filter(|reason| ClientFailure::of(reason) == Some(ClientFailure::KilledAdapter))
        .count()
    {
        let adapters = explain::pluralize(killed, "adapter");
        let remedy = match history.fault_events().next() {
            None => "; raise `timeout` if calls may take that long",
            Some(_) => "",
        };
        problems.push(format!(
            "{adapters} had to be killed because a call did not return in time{remedy}"
        ));
        verdict = verdict.figure("adapters-killed", killed as u64);
    }
    verdict.with_gaps(
        problems
            .into_iter()
            .map(|text| Gap::new(GapKind::Unchecked, text)),
    )
}

fn add_refusals(verdict: Verdict, history: &History) -> Verdict {
    let calls = history.calls().iter();
    match calls.filter(|call| call.outcome.is_refusal()).count() {
        0 => verdict,
        count => verdict.figure(REFUSALS, count),
    }
}

fn add_outcome_figures(
    mut verdict: Verdict,
    counts: BTreeMap<OperationKind, OutcomeCounts>,
) -> Verdict {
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

/// Describes the unparsable answers that may hide a violation; `None` if there are none. While a
/// fault can truncate or corrupt answers, they say no more than a timeout does.
fn judge_unparsable_answers(record: &RunRecord) -> Option<Verdict> {
    let faults = FaultLog::of(&record.history);
    let overlaps_fault = |call: &Call| {
        faults
            .reaching(call)
            .any(|span| span.fault_type().can_damage_answers())
    };
    let mut unexplained = record.history.calls().iter().filter_map(|call| {
        let (Outcome::Fail(reason) | Outcome::Info(reason)) = &call.outcome else {
            return None;
        };
        (is_unparsable(call) && !overlaps_fault(call)).then_some((call, reason))
    });
    // If each looks like an absent value or an error, the suite only lacks a line.
    let mut calls = unexplained.clone().map(|(call, _)| call);
    let is_recognized = calls.all(|call| !record.history.doubts(call).is_empty());
    let code = if is_recognized {
        "insufficient"
    } else {
        LOST_EVIDENCE
    };
    let (call, reason) = unexplained.next()?;
    let answers = explain::pluralize(1 + unexplained.count(), "unparsable answer");
    let text: String = reason.to_string().chars().take(REASON_LENGTH_MAX).collect();
    let text = format!(
        "{answers} that no fault explains; the first was for {operation} at {time}: {text}",
        operation = call.operation,
        time = explain::format_seconds(call.invoked.time),
    );
    Some(Verdict::unknown(NAME, code, text))
}

/// Whether a call got an answer that the client could not parse.
pub fn is_unparsable(call: &Call) -> bool {
    matches!(&call.outcome, Outcome::Fail(reason) | Outcome::Info(reason)
        if [BAD_ANSWER, ADAPTER_PROTOCOL].contains(&&*reason.code))
}

/// Maps each error code to its number of occurrences and to the first error with that code.
struct ErrorCounts<'h>(BTreeMap<&'h str, (u64, &'h Reason)>);

impl<'h> ErrorCounts<'h> {
    fn from_history(history: &'h History, wanted: impl Fn(OperationKind) -> bool) -> Self {
        let mut errors = BTreeMap::new();
        for call in history.calls() {
            if let (true, Outcome::Fail(reason) | Outcome::Info(reason)) =
                (wanted(call.operation.kind()), &call.outcome)
                && !history.usage(call).is_given_up(&call.outcome)
            {
                errors.entry(&*reason.code).or_insert((0, reason)).0 += 1;
            }
        }
        Self(errors)
    }

    fn count(&self, code: &str) -> u64 {
        self.0.get(code).map_or(0, |(count, _)| *count)
    }

    fn format_example(&self, code: &str) -> Option<String> {
        let (count, reason) = self.0.get(code)?;
        let text: String = reason.to_string().chars().take(REASON_LENGTH_MAX).collect();
        Some(format!("{count} × {text}"))
    }

    /// The most common errors, each with its count and an example.
    fn most_common(&self) -> Vec<String> {
        let mut codes: Vec<&str> = self.0.keys().copied().collect();
        codes.sort_by_key(|code| std::cmp::Reverse(self.count(code)));
        let top = codes.into_iter().take(REASONS_LISTED_MAX);
        top.filter_map(|code| self.format_example(code)).collect()
    }
}

/// Counts the outcomes of each kind of operation that was invoked.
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

    fn summary_for(errors: &[&str]) -> String {
        verdict_for(errors).summary
    }

    /// The verdict for a history of writes that failed with these error codes.
    fn verdict_for(errors: &[&str]) -> Verdict {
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
            tribunal_results::history::journal::read(text.as_bytes())
                .unwrap()
                .history,
        );
        StatsChecker.check(&record, Budget::default())
    }

    #[test]
    fn an_operation_that_never_succeeds_is_reported_with_its_most_common_errors() {
        let errors = [
            "refused", "refused", "odd", "timeout", "timeout", "timeout", "rare",
        ];
        assert_eq!(
            summary_for(&errors),
            "never successful: write (0 of 7); errors: 3 × timeout: as seen at 3; \
             2 × refused: as seen at 0; 1 × odd: as seen at 2"
        );
    }

    #[test]
    fn an_unsupported_operation_is_reported_with_advice() {
        let summary = summary_for(&["not-supported"]);
        assert!(
            summary.ends_with(
                "the client does not support write: list the supported operations in its `operations`"
            ),
            "{summary}"
        );
    }

    #[test]
    fn only_a_fault_that_can_damage_answers_explains_a_garbled_one() {
        let delays = [
            "hold",
            "hold-request",
            "stall",
            "pause-holder",
            "pause",
            "clock-jump",
        ];
        for fault in delays
            .into_iter()
            .chain(["kill", "reset", "command", "ours"])
        {
            let text = r#"{"format":"tribunal-history","version":2,"nodes":["n1"]}
{"index":0,"time":0,"process":"nemesis","type":"invoke","f":"FAULT","value":{"id":0,"phase":"inject"}}
{"index":1,"time":1,"process":0,"type":"invoke","f":"read","key":"k"}
{"index":2,"time":2,"process":0,"type":"info","f":"read","key":"k","error":{"code":"bad-answer","text":"?"}}
"#;
            let journal =
                tribunal_results::history::journal::read(text.replace("FAULT", fault).as_bytes());
            let unexplained = judge_unparsable_answers(&journal.unwrap().history.into());
            assert_eq!(unexplained.is_some(), delays.contains(&fault), "{fault}");
        }
    }

    #[test]
    fn refusals_are_counted_apart_and_as_failures() {
        let figures = verdict_for(&[Reason::REFUSAL, "refused"]).figures;
        assert_eq!(figures[REFUSALS], 1);
        assert_eq!(figures["write-fail"], 2);
    }
}
