//! An anomaly may depend on the suite's claim that a response means "no effect".

use tribunal_results::text::clip;
use tribunal_results::{Anomaly, History};

use crate::findings::explain::ERROR_LENGTH_MAX;

/// Names the HTTP response for which one of the anomaly's updates counts as failed, if another of its
/// calls succeeded and so may have seen that update.
pub(super) fn describe_declared_failure(history: &History, anomaly: &Anomaly) -> Option<String> {
    let events = anomaly.calls.iter();
    let calls = events.filter_map(|event| history.call_at(*event));
    if !calls.clone().any(|call| call.is_ok()) {
        return None;
    }
    let mut failed = calls.filter(|call| call.is_fail() && !call.operation.is_read_only());
    failed.find_map(|call| {
        let reason = call.outcome.reason()?;
        reason.code.starts_with("status-").then(|| {
            format!(
                "p{}'s {} counts as failed because of its response ({}). If that response does not rule \
                 out an effect, the suite must list it in `info`, and not in `fail`.",
                call.process,
                call.operation,
                clip(&reason.to_string(), ERROR_LENGTH_MAX)
            )
        })
    })
}

#[cfg(test)]
mod tests {
    use tribunal_results::history::journal;

    use super::*;

    fn describe(write_type: &str, code: &str, calls: &[u64]) -> Option<String> {
        let text = format!(
            r#"{{"format":"tribunal-history","version":2,"nodes":["n1"]}}
{{"index":0,"time":1,"process":0,"type":"invoke","f":"write","key":"k","value":1}}
{{"index":1,"time":2,"process":0,"type":"{write_type}","f":"write","key":"k","value":1,"error":{{"code":"{code}","text":"leadership lost"}}}}
{{"index":2,"time":3,"process":1,"type":"invoke","f":"read","key":"k"}}
{{"index":3,"time":4,"process":1,"type":"ok","f":"read","key":"k","value":1}}
"#
        );
        let history = journal::read(text.as_bytes()).unwrap().history;
        let anomaly = Anomaly {
            calls: calls.to_vec(),
            ..Anomaly::default()
        };
        describe_declared_failure(&history, &anomaly)
    }

    #[test]
    fn only_a_response_that_the_suite_calls_definite_is_named() {
        let fact = describe("fail", "status-200", &[0, 2]).unwrap();
        assert!(fact.contains("(status-200: leadership lost)"), "{fact}");
        assert_eq!(describe("info", "status-200", &[0, 2]), None);
        assert_eq!(describe("fail", "no-connection", &[0, 2]), None);
        assert_eq!(describe("fail", "precondition-failed", &[0, 2]), None);
        assert_eq!(describe("fail", "status-200", &[0]), None);
    }
}
