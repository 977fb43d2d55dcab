//! Something that stopped working in a quiet period.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::{Anomaly, Call, Nanos, Reason};

use super::periods::{QuietPeriod, Stalls};
use crate::findings::explain::{ERROR_LENGTH_MAX, format_seconds};

pub(super) const NOT_SERVING: &str = "not-serving";

#[derive(Clone, Debug)]
pub(super) struct Outage {
    pub(super) anomaly: &'static str,
    /// What stopped, such as "`write` stopped working at n1: 40 attempts failed".
    pub(super) symptom: String,
    pub(super) last_error: Option<Reason>,
    /// The time for which the symptom was observed.
    pub(super) span: (Nanos, Nanos),
    /// The part of that time for which nothing but an outage can explain it.
    pub(super) proven: Option<(Nanos, Nanos)>,
    pub(super) limit: Nanos,
    pub(super) period: QuietPeriod,
    /// Whether it ended without the help of another fault.
    pub(super) has_recovered: bool,
}

impl Outage {
    pub(super) const fn duration(&self) -> Nanos {
        self.span.1.saturating_sub(self.span.0)
    }

    pub(super) fn is_violation(&self, stalls: &Stalls) -> bool {
        self.proven
            .is_some_and(|span| stalls.running_time(span) >= self.limit)
    }

    pub(super) fn describe(&self) -> String {
        format!(
            "{symptom} from {from} to {to} (limit {limit}), although {start}{error}",
            symptom = self.symptom,
            from = format_seconds(self.span.0),
            to = format_seconds(self.span.1),
            limit = format_seconds(self.limit),
            start = self.period.describe_start(),
            error = describe_last_error(self.last_error.as_ref()),
        )
    }

    pub(super) fn to_anomaly(&self) -> Anomaly {
        let mut facts = vec![
            "This is a liveness failure, not a wrong result.".to_owned(),
            "No fault was active in that time, and every node was ready.".to_owned(),
        ];
        if self.has_recovered {
            facts.push("It worked again afterwards, too late.".to_owned());
        }
        Anomaly {
            name: self.anomaly.into(),
            sentence: self.describe(),
            key: None,
            calls: Vec::new(),
            facts,
            span: self.span,
        }
    }
}

/// The last error of each node, if their codes differ. Followers only refer to the leader, whose error
/// says what is wrong.
pub(super) fn describe_differing_errors<'h>(
    failures: impl Iterator<Item = &'h Call>,
) -> Vec<String> {
    let errors = failures.filter_map(|call| call.node.as_ref().zip(call.outcome.reason()));
    let mut last = BTreeMap::new();
    last.extend(errors);
    let codes = BTreeSet::from_iter(last.values().map(|reason| &reason.code));
    let describe = |(node, reason)| {
        format!(
            "Calls at {node} failed{}",
            describe_last_error(Some(reason))
        )
    };
    last.into_iter()
        .filter(|_| codes.len() > 1)
        .map(describe)
        .collect()
}

/// The end of a sentence about an outage.
pub(super) fn describe_last_error(reason: Option<&Reason>) -> String {
    let shorten = |text: &str| text.chars().take(ERROR_LENGTH_MAX).collect::<String>();
    match reason {
        None => String::new(),
        // This suggests a bug in the client rather than in the system.
        Some(reason) if reason.code == "bad-answer" => {
            format!("; answers were malformed: {}", shorten(&reason.text))
        }
        Some(reason) => format!("; last error: {}", shorten(&reason.to_string())),
    }
}
