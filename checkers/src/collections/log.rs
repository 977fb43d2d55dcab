//! `log`: a log contains each acknowledged message at exactly one offset, and nothing else.
//!
//! The operations are those of Maelstrom's `kafka` workload, whose properties these are
//! (<https://github.com/jepsen-io/maelstrom>, `doc/workloads.md`): `send`, `poll`,
//! `commit-offsets` and `list-committed-offsets`. Offsets may have gaps.

mod account;
mod speech;

use tribunal_results::{RunRecord, Verdict};

use self::account::LogTopics;
use crate::checker::{Budget, define_checker};
use crate::findings::explain;
use crate::findings::tally::RankedFindings;

use self::speech::shape_error;
pub(crate) use self::speech::{LogOperation, cross_polls, polled, sent};

earlier_names!(collections::log);

define_checker! {
    LogChecker, "log";
    about: "each acknowledged message stays in its log at one offset, and no poll skips it \
        (Maelstrom's `kafka`)",
    anomalies: &ANOMALIES,
    blind_to: "commits that were overwritten by older ones",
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
    let account = LogTopics::of(&record.history);
    account.judge(&mut findings);
    let (sent, polled, unread) = account.figures();
    let strange = || record.history.calls().iter().filter_map(shape_error);
    let verdict = findings.verdict(NAME, || match (sent, polled) {
        _ if strange().next().is_some() => unreadable(strange()),
        (0, _) => Verdict::unknown(NAME, "vacuous", "no message was acknowledged"),
        (_, 0) => Verdict::unknown(NAME, "vacuous", "no message was polled"),
        _ if unread > 0 => {
            let text = format!(
                "{} never polled, so a loss would go unnoticed",
                explain::count(unread, "acknowledged message")
            );
            Verdict::unknown(NAME, "vacuous", text)
        }
        _ => {
            let sent = explain::count(sent, "message");
            Verdict::valid(NAME, format!("{sent} acknowledged, none lost"))
        }
    });
    verdict
        .figure("acknowledged", sent)
        .figure("polled", polled)
        .figure("unread", unread)
}

/// Answers in an unknown format may contradict the others.
fn unreadable(mut answers: impl Iterator<Item = String>) -> Verdict {
    let first = answers.next().unwrap_or_default();
    let count = explain::count(answers.count() + 1, "answer");
    let text = format!("{count} in an unknown format, such as the {first}");
    Verdict::unknown(NAME, "unsupported", text)
}
