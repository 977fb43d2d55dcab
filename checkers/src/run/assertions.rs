//! `assertions`: what the system asserts about itself was never violated.

use tribunal_results::assertion::{Assertion, AssertionLine, AssertionTally};
use tribunal_results::reasons::LOST_EVIDENCE;
use tribunal_results::record::CAVEAT;
use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::{Anomaly, Nanos, NodeLog, NodeState, RunRecord, Scalar, Verdict};

use crate::checker::{Budget, define_checker};
use crate::findings::explain;

define_checker! {
    AssertionsChecker, "assertions";
    about: "no assertion in the source of the system was violated (in the format of Antithesis' SDKs)",
    anomalies: &["assertion-violated", "unreachable-reached"],
    blind_to: "assertions that were never evaluated; how often one was violated, since SDKs only write \
        the first time",
    check: check_record,
}

/// How long it may take until a line is seen, in nanoseconds.
const SEEN_WITHIN: Nanos = 50_000_000;
/// How much of an assertion's details is quoted, in characters.
const QUOTED_MAX: usize = 300;

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let mut tally = AssertionTally::default();
    let (mut found, mut problems, mut omissions) = (Vec::new(), Vec::new(), Vec::new());
    for log in &record.logs {
        for line in log.lines.iter().filter_map(|line| AssertionLine::of(line)) {
            tally.add(&line);
            found.extend(violation(record, log, &line));
            let of_node = |text: &str| format!("{} {text}", log.node);
            problems.extend(line.problem.as_deref().map(of_node));
            omissions.extend(line.omission().map(of_node));
        }
    }
    found.sort_by_key(|anomaly: &Anomaly| anomaly.span);
    let total = found.len() as u64;
    let mut verdict = if !found.is_empty() {
        found.truncate(ANOMALIES_LISTED_MAX);
        Verdict::invalid(NAME, found, total)
    } else if !problems.is_empty() {
        Verdict::unknown(NAME, LOST_EVIDENCE, problems.join("; "))
    } else if tally.is_empty() {
        Verdict::unknown(NAME, "vacuous", "no node has assertions")
    } else {
        let all = explain::count(tally.len(), "assertion");
        Verdict::valid(NAME, format!("{all}, none violated"))
    };
    problems.extend(omissions);
    if !problems.is_empty() {
        verdict = verdict.figure(CAVEAT, problems.join("; "));
    }
    verdict.figure("assertions", tally.len())
}

fn violation(record: &RunRecord, log: &NodeLog, line: &AssertionLine) -> Option<Anomaly> {
    let assertion = line.assertion.as_ref().filter(|it| it.is_violated())?;
    let Assertion {
        message, location, ..
    } = assertion;
    let (name, what) = match assertion.assert_type.as_str() {
        "reachability" => ("unreachable-reached", "reached what is never to be reached"),
        _ => ("assertion-violated", "violated its assertion"),
    };
    let at = explain::seconds(line.time);
    let mut facts = vec![format!(
        "It is in {}:{}, in `{}`.",
        location.file, location.begin_line, location.function
    )];
    facts.extend(restarted(record, log, line));
    if !assertion.details.is_null() {
        let details = assertion.details.to_string();
        let quoted: String = details.chars().take(QUOTED_MAX).collect();
        facts.push(format!("The system says: {quoted}"));
    }
    Some(Anomaly {
        name: name.into(),
        sentence: format!("{} {what} at {at}: {message}", log.node),
        key: Some(Scalar::from(message.as_str())),
        calls: Vec::new(),
        facts,
        span: (line.time.saturating_sub(SEEN_WITHIN), line.time),
    })
}

/// When the node had started last, if not for the first time.
fn restarted(record: &RunRecord, log: &NodeLog, line: &AssertionLine) -> Option<String> {
    let events = record.history.node_events().iter();
    let starts = events.filter(|(_, it)| it.node == log.node && it.state == NodeState::Starting);
    let before = starts
        .map(|(time, _)| *time)
        .filter(|time| *time <= line.time);
    let last = before.skip(1).last()?;
    let ago = (line.time - last) / 1_000_000;
    Some(format!(
        "{} had been started again {ago} ms before.",
        log.node
    ))
}
