//! `protocol`: nodes follow the protocol between them and the controller.

use tribunal_results::assumptions::ProtocolErrorPolicy;
use tribunal_results::record::VIOLATION;
use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::{Anomaly, NodeLog, RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::findings::explain;

earlier_names!(run::protocol);

define_checker! {
    ProtocolChecker, "protocol";
    about: "nodes print nothing but messages to known receivers; anything else is a violation only \
        if the run says so",
    anomalies: &["protocol-violation"],
    blind_to: "valid messages of the wrong type",
    check: check_record,
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let Some(protocol) = record.assume.protocol else {
        let text = "the nodes use no known protocol";
        return Verdict::unknown(NAME, "vacuous", text);
    };
    let found: Vec<Anomaly> = record.logs.iter().flat_map(violations).collect();
    let total = found.len();
    let verdict = match (found.first(), protocol) {
        (Some(_), ProtocolErrorPolicy::Strict) => {
            let listed = found.into_iter().take(ANOMALIES_LISTED_MAX).collect();
            Verdict::invalid(NAME, listed, total as u64)
        }
        (Some(first), ProtocolErrorPolicy::Told) => {
            let times = explain::count(total, "time");
            let text = format!(
                "broken {times}, which this run allows; first, {}",
                first.sentence
            );
            Verdict::valid(NAME, text)
        }
        (None, _) => Verdict::valid(NAME, "no protocol errors"),
    };
    verdict.figure("violations", total)
}

/// Whether a log line reports a violation of the protocol.
pub fn is_violation(line: &str) -> bool {
    description(line).is_some()
}

fn description(line: &str) -> Option<&str> {
    let (before, text) = line.rsplit_once(VIOLATION)?;
    // The report follows the node's own output if that did not end with a newline.
    (before.is_empty() || text.starts_with(" line ")).then(|| text.trim())
}

fn violations(log: &NodeLog) -> impl Iterator<Item = Anomaly> {
    let told = |line: &String| {
        let what = description(line)?;
        Some(Anomaly {
            name: "protocol-violation".into(),
            sentence: format!("{} broke the protocol: {what}", log.node),
            key: None,
            calls: Vec::new(),
            facts: vec!["This line was ignored; later lines were processed.".into()],
            span: (0, 0),
        })
    };
    log.lines.iter().filter_map(told)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Checker;
    use tribunal_results::{Assumptions, Validity};

    fn judge(protocol: Option<ProtocolErrorPolicy>, lines: &[&str]) -> Verdict {
        let record = RunRecord {
            logs: vec![NodeLog {
                node: "n2".into(),
                lines: lines.iter().map(|line| (*line).to_owned()).collect(),
            }],
            assume: Assumptions {
                protocol,
                ..Assumptions::default()
            },
            ..RunRecord::default()
        };
        ProtocolChecker.check(&record, Budget::default())
    }

    #[test]
    fn what_broke_it_is_told_and_is_a_violation_only_where_that_is_asked_for() {
        let lines = [
            "started",
            "protocol violation: line 3, 0.100 s: a blank line",
        ];
        let told = judge(Some(ProtocolErrorPolicy::Told), &lines);
        assert_eq!(told.validity, Validity::Valid);
        assert!(
            told.summary.contains("1 time") && told.summary.contains("line 3"),
            "{told:?}"
        );
        let strict = judge(Some(ProtocolErrorPolicy::Strict), &lines);
        assert_eq!(strict.validity, Validity::Invalid);
        assert!(
            strict.anomalies[0]
                .sentence
                .starts_with("n2 broke the protocol: line 3")
        );
        assert_eq!(
            judge(Some(ProtocolErrorPolicy::Strict), &["ok"]).validity,
            Validity::Valid
        );
        assert_eq!(judge(None, &[]).validity, Validity::Unknown);
    }
}
