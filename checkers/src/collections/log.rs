//! `log`: a log contains each acknowledged message at exactly one offset, and nothing else.
//!
//! The operations and properties are those of Maelstrom's `kafka` workload
//! (<https://github.com/jepsen-io/maelstrom>, `doc/workloads.md`): `send`, `poll`, `commit-offsets`
//! and `list-committed-offsets`. Offsets may have gaps.

mod parse;
mod topics;

use tribunal_results::{RunRecord, Verdict};

use self::topics::LogTopics;
use crate::checker::{Budget, define_checker};
use crate::findings::explain;
use crate::findings::tally::RankedFindings;

use self::parse::answer_format_error;
pub(crate) use self::parse::{
    LogOperation, count_cross_client_polls, polled_messages, sent_message,
};

define_checker! {
    LogChecker, "log";
    about: "each acknowledged message stays in its log at one offset, and no poll skips it \
        (Maelstrom's `kafka`)",
    anomalies: &ANOMALIES,
    blind_to: "committed offsets that move backwards",
    check: check_record,
}

const ANOMALIES: [&str; 8] = [
    "lost-message",
    "skipped-message",
    "phantom-message",
    "inconsistent-offset",
    "duplicate-message",
    "unordered-poll",
    "offset-went-back",
    "phantom-commit",
];

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let mut findings = RankedFindings::new(&ANOMALIES);
    let topics = LogTopics::from_history(&record.history);
    topics.find_anomalies(&mut findings);
    let (sent, polled, unread) = topics.message_counts();
    let unparsable = || {
        record
            .history
            .calls()
            .iter()
            .filter_map(answer_format_error)
    };
    let verdict = findings.into_verdict_or(NAME, || match (sent, polled) {
        _ if unparsable().next().is_some() => unparsable_verdict(unparsable()),
        (0, _) => Verdict::unknown(NAME, "vacuous", "no message was acknowledged"),
        (_, 0) => Verdict::unknown(NAME, "vacuous", "no message was polled"),
        _ if unread > 0 => {
            let text = format!(
                "{messages} never polled, so a loss would go unnoticed",
                messages = explain::pluralize(unread, "acknowledged message"),
            );
            Verdict::unknown(NAME, "vacuous", text)
        }
        _ => {
            let sent = explain::pluralize(sent, "message");
            Verdict::valid(NAME, format!("{sent} acknowledged, none lost"))
        }
    });
    verdict
        .figure("acknowledged", sent)
        .figure("polled", polled)
        .figure("unread", unread)
}

/// Returns the verdict for a history in which some answers cannot be parsed. `answers` yields a
/// description of each. The verdict is unknown, because such an answer could hide a violation.
fn unparsable_verdict(mut answers: impl Iterator<Item = String>) -> Verdict {
    let first = answers.next().unwrap_or_default();
    let count = explain::pluralize(answers.count() + 1, "answer");
    let text = format!("cannot parse {count}; the first is the {first}");
    Verdict::unknown(NAME, "unsupported", text)
}
