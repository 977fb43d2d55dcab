//! The time for which an obligation was not met.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::history::timeline::is_served;
use tribunal_results::{Anomaly, Call, History, Nanos, Reason, Scalar};

use super::periods::{QuietPeriod, Stalls};
use crate::findings::explain::{ERROR_LENGTH_MAX, describe_ack, end_time, format_seconds};

pub(super) const NOT_SERVING: &str = "not-serving";
pub(super) const LEAKED_LOCK: &str = "leaked-lock";
pub(super) const SLEEPING_WAITER: &str = "sleeping-waiter";
pub(super) const STUCK_CLIENT: &str = "stuck-client";
/// The anomaly of a replica that stands still.
pub const REPLICA_STUCK: &str = "replica-stuck";

/// What an obligation is about, which decides how its violation is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    System,
    Call,
    /// A kind of operation, or of background work.
    Operation,
    /// Access to an object or a lock.
    Object,
    /// Access to a lock, after a call on it was cancelled.
    Leak,
    /// A request that waits for a free lock.
    Waiter,
    /// A kept client, while another one works.
    Client,
    /// What nodes show of an object.
    Content,
    /// The same, if the workload's own checker compares the nodes at the end.
    Convergence,
    Replica,
    /// The connected majority, while faults are active.
    Majority,
}

impl Subject {
    pub(super) const fn checker(self) -> &'static str {
        match self {
            Self::System
            | Self::Call
            | Self::Operation
            | Self::Convergence
            | Self::Majority
            | Self::Client => "recovery",
            Self::Object | Self::Leak | Self::Waiter => "read-back",
            Self::Content => "durability",
            Self::Replica => "replica-progress",
        }
    }

    const fn anomaly(self) -> &'static str {
        match self {
            Self::System | Self::Operation | Self::Convergence | Self::Majority => NOT_SERVING,
            Self::Call => Reason::NEVER_RETURNED,
            Self::Object => "unreadable",
            Self::Leak => LEAKED_LOCK,
            Self::Waiter => SLEEPING_WAITER,
            Self::Client => STUCK_CLIENT,
            Self::Content => "never-visible",
            Self::Replica => REPLICA_STUCK,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Outage {
    pub(super) subject: Subject,
    pub(super) key: Option<Scalar>,
    /// When the write or grant that the report should name was acknowledged.
    pub(super) write: Option<Nanos>,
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
    /// An outage that is proven for all of `span`, and has not ended.
    pub(super) fn new(
        subject: Subject,
        symptom: String,
        span: (Nanos, Nanos),
        limit: Nanos,
        period: &QuietPeriod,
    ) -> Self {
        Self {
            subject,
            key: None,
            write: None,
            symptom,
            last_error: None,
            span,
            proven: Some(span),
            limit,
            period: period.clone(),
            has_recovered: false,
        }
    }

    pub(super) const fn duration(&self) -> Nanos {
        self.span.1.saturating_sub(self.span.0)
    }

    /// Whether the next fault, or the end of the attempts, came well before the deadline.
    pub(super) fn is_cut_short(&self) -> bool {
        self.period.end.is_some_and(|end| {
            end.saturating_sub(self.span.0) < self.limit || self.duration() < self.limit / 2
        })
    }

    /// Whether the absence of a node may explain it.
    pub(super) fn may_lack_quorum(&self) -> bool {
        self.period.lacks_node && !matches!(self.subject, Subject::Content | Subject::Convergence)
    }

    pub(super) fn is_overdue(&self, stalls: &Stalls) -> bool {
        self.proven
            .is_some_and(|span| stalls.running_time(span) >= self.limit)
    }

    pub(super) fn is_violation(&self, stalls: &Stalls) -> bool {
        self.is_overdue(stalls) && !self.may_lack_quorum()
    }

    pub(super) fn describe(&self) -> String {
        format!(
            "{symptom} from {from} to {to} (limit {limit}), although {start}{error}",
            symptom = self.symptom,
            from = format_seconds(self.span.0),
            to = format_seconds(self.span.1),
            limit = format_seconds(self.limit),
            start = match self.subject {
                Subject::Majority => "only a minority was down or cut off".to_owned(),
                _ => self.period.describe_start(),
            },
            error = describe_last_error(self.last_error.as_ref()),
        )
    }

    pub(super) fn to_anomaly(&self, history: &History) -> Anomaly {
        let calls = history.calls().iter();
        let is_write = |call: &&Call| {
            call.is_ok() && !call.operation.is_read_only() && Some(end_time(call)) == self.write
        };
        let mut facts = Vec::from_iter(
            calls
                .clone()
                .find(is_write)
                .map(|call| format!("{}.", describe_ack(call))),
        );
        if self.subject != Subject::Content {
            facts.push("This is a liveness failure, not a wrong result.".to_owned());
        }
        let conditions = match self.subject {
            Subject::Majority => "Its nodes were ready, and reached each other and the clients.",
            _ => "No fault was active in that time, and every node was ready.",
        };
        facts.push(conditions.to_owned());
        if matches!(self.subject, Subject::System | Subject::Operation) {
            let is_within =
                |call: &&Call| call.invoked.time >= self.span.0 && end_time(call) <= self.span.1;
            facts.extend(describe_differing_errors(
                calls
                    .filter(is_within)
                    .filter(|call| !is_served(&call.outcome)),
            ));
        }
        if self.has_recovered {
            facts.push("It worked again afterwards, too late.".to_owned());
        }
        Anomaly {
            name: self.subject.anomaly().into(),
            sentence: self.describe(),
            key: self.key.clone(),
            calls: Vec::new(),
            facts,
            span: self.span,
        }
    }
}

/// The last error of each node, if their codes differ. Followers only refer to the leader, whose error
/// says what is wrong.
fn describe_differing_errors<'h>(failures: impl Iterator<Item = &'h Call>) -> Vec<String> {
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
