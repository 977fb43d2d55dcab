//! `assertions`: none of the system's own assertions was violated.

use tribunal_results::assertion::{Assertion, AssertionLine, AssertionTally, OUTPUT_VARIABLE};
use tribunal_results::history::times::LOG_DELAY_MAX;
use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::verdict::reasons::LOST_EVIDENCE;
use tribunal_results::verdict::symptom::SymptomDetail;
use tribunal_results::{Anomaly, NodeLog, NodeState, RunRecord, Scalar, Verdict};

use crate::checker::{Budget, define_checker};
use crate::findings::explain;

define_checker! {
    AssertionsChecker, "assertions";
    about: "no assertion in the source of the system was violated (in the format of Antithesis' SDKs)",
    anomalies: &["assertion-violated", "unreachable-reached"],
    blind_to: "assertions that were never evaluated; repeated violations, since SDKs report only the \
               first",
    check: check_record,
}

/// The maximum length of an assertion's quoted details, in characters.
const QUOTED_MAX: usize = 300;

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let mut tally = AssertionTally::default();
    let (mut anomalies, mut problems, mut omissions) = (Vec::new(), Vec::new(), Vec::new());
    for log in &record.logs {
        for line in log.lines.iter().filter_map(|line| AssertionLine::of(line)) {
            tally.add(&line);
            anomalies.extend(describe_violation(record, log, &line).map(|anomaly| {
                let node = log.node.clone();
                (anomaly, Some(SymptomDetail::Assertion { node }))
            }));
            let with_node = |text: &str| format!("{} {text}", log.node);
            problems.extend(line.problem.as_deref().map(with_node));
            omissions.extend(line.omission().map(with_node));
        }
    }
    anomalies.sort_by_key(|(anomaly, _)| anomaly.span);
    let total = anomalies.len() as u64;
    // A suite that keeps the output for itself did not ask for this check.
    let is_redirected = omissions.iter().any(|text| text.ends_with(OUTPUT_VARIABLE));
    let mut verdict = if !anomalies.is_empty() {
        anomalies.truncate(ANOMALIES_LISTED_MAX);
        Verdict::with_symptoms(NAME, anomalies, total)
    } else if !problems.is_empty() {
        Verdict::unknown(NAME, LOST_EVIDENCE, problems.join("; "))
    } else if tally.is_empty() && !is_redirected {
        Verdict::unknown(NAME, "vacuous", "no node has assertions")
    } else {
        let assertions = explain::pluralize(tally.len(), "assertion");
        Verdict::valid(NAME, format!("{assertions}, none violated"))
    };
    problems.extend(omissions);
    if !problems.is_empty() {
        verdict = verdict.with_gap(Gap::new(GapKind::Unchecked, problems.join("; ")));
    }
    verdict.figure("assertions", tally.len())
}

fn describe_violation(record: &RunRecord, log: &NodeLog, line: &AssertionLine) -> Option<Anomaly> {
    let assertion = line.assertion.as_ref().filter(|it| it.is_violated())?;
    let Assertion {
        message, location, ..
    } = assertion;
    let (name, problem) = match assertion.assert_type.as_str() {
        "reachability" => ("unreachable-reached", "reached unreachable code"),
        _ => ("assertion-violated", "violated its assertion"),
    };
    let at = explain::format_seconds(line.time);
    let mut facts = Vec::from_iter((!location.file.is_empty()).then(|| {
        let place = format!("{}:{}", location.file, location.begin_line);
        match location.function.as_str() {
            "" => format!("The assertion is at {place}."),
            function => format!("The assertion is at {place}, in `{function}`."),
        }
    }));
    facts.extend(describe_restart(record, log, line));
    if !assertion.details.is_null() {
        let details = assertion.details.to_string();
        let quoted: String = details.chars().take(QUOTED_MAX).collect();
        facts.push(format!("Details from the system: {quoted}"));
    }
    Some(Anomaly {
        name: name.into(),
        sentence: format!("{} {problem} at {at}: {message}", log.node),
        key: Some(Scalar::from(message.as_str())),
        calls: Vec::new(),
        facts,
        span: (line.time.saturating_sub(LOG_DELAY_MAX), line.time),
    })
}

/// A sentence that says how long before the assertion `line` its node was last restarted; `None` if
/// the node had not been restarted.
fn describe_restart(record: &RunRecord, log: &NodeLog, line: &AssertionLine) -> Option<String> {
    let events = record.history.node_events().iter();
    let starts = events.filter(|(_, it)| it.node == log.node && it.state == NodeState::Starting);
    let before = starts
        .map(|(time, _)| *time)
        .filter(|time| *time <= line.time);
    let last = before.skip(1).last()?;
    let ago = (line.time - last) / 1_000_000;
    Some(format!("{} had been restarted {ago} ms before.", log.node))
}
