//! `protocol`: nodes follow the message protocol that they speak with the controller.

use tribunal_results::history::assumptions::ProtocolErrorPolicy;
use tribunal_results::record::VIOLATION;
use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::{Anomaly, NodeLog, RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::findings::explain;

define_checker! {
    ProtocolChecker, "protocol";
    about: "nodes print only protocol messages, addressed to known receivers; other output is a \
            violation only if the run treats protocol errors as violations",
    anomalies: &["protocol-violation"],
    blind_to: "valid messages of the wrong type",
    check: check_record,
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let Some(protocol) = record.assume.protocol else {
        let text = "the nodes use no known protocol";
        return Verdict::unknown(NAME, "vacuous", text);
    };
    let anomalies: Vec<Anomaly> = record.logs.iter().flat_map(find_violations).collect();
    let total = anomalies.len();
    let verdict = match (anomalies.first(), protocol) {
        (Some(_), ProtocolErrorPolicy::Strict) => {
            let listed = anomalies.into_iter().take(ANOMALIES_LISTED_MAX).collect();
            Verdict::invalid(NAME, listed, total as u64)
        }
        (Some(first), ProtocolErrorPolicy::Told) => {
            let times = explain::pluralize(total, "time");
            let text = format!(
                "the protocol was violated {times}, which this run tolerates; first: \
                 {first_violation}",
                first_violation = first.sentence,
            );
            Verdict::valid(NAME, text)
        }
        (None, _) => Verdict::valid(NAME, "no protocol errors"),
    };
    verdict.figure("violations", total)
}

/// Whether a log line reports a violation of the protocol.
pub fn is_violation(line: &str) -> bool {
    violation_text(line).is_some()
}

fn violation_text(line: &str) -> Option<&str> {
    let (before, text) = line.rsplit_once(VIOLATION)?;
    // A report of a violation usually starts its log line. But if the node's own output did not end
    // with a newline, the report is appended to that output.
    (before.is_empty() || text.starts_with(" line ")).then(|| text.trim())
}

fn find_violations(log: &NodeLog) -> impl Iterator<Item = Anomaly> {
    let to_anomaly = |line: &String| {
        let text = violation_text(line)?;
        Some(Anomaly {
            name: "protocol-violation".into(),
            sentence: format!("{} broke the protocol: {text}", log.node),
            key: None,
            calls: Vec::new(),
            facts: vec!["This line was ignored; later lines were processed.".into()],
            span: (0, 0),
        })
    };
    log.lines.iter().filter_map(to_anomaly)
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
    fn a_protocol_error_is_reported_but_is_a_violation_only_if_strict() {
        let lines = [
            "started",
            "protocol violation: line 3, 0.100 s: a blank line",
        ];
        let lenient = judge(Some(ProtocolErrorPolicy::Told), &lines);
        assert_eq!(lenient.validity, Validity::Valid);
        assert!(
            lenient.summary.contains("1 time") && lenient.summary.contains("line 3"),
            "{lenient:?}"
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
