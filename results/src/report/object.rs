//! The history of the object that a contradiction is about: the operations on it that are closest,
//! and what each node answered last.

use std::collections::BTreeMap;

use super::RunReport;
use super::contradiction::AnomalyDrawing;
use super::text::{clip, instant};
use crate::history::EventStamp;
use crate::{Anomaly, Call, Operation, Outcome, Scalar};

/// How many other calls are drawn; fewer if these are too wide for a page.
pub(super) const AROUND: [usize; 4] = [22, 16, 10, 6];
/// The most nodes whose last answer is listed.
const NODES_MAX: usize = 12;
/// The longest answer, in characters.
const ANSWER_MAX: usize = 60;

/// The history of an object, as far as it is drawn.
pub(super) struct ObjectStrip {
    pub key: String,
    pub drawings: Vec<AnomalyDrawing>,
    /// Of several nodes, what each answered last; empty if only one was asked.
    pub answers: Vec<LastAnswer>,
}

pub(super) struct LastAnswer {
    pub node: String,
    pub answer: String,
    pub at: String,
    /// Whether another node answered something else last.
    pub differs: bool,
}

fn is_on(operation: &Operation, key: &Scalar) -> bool {
    match operation {
        Operation::Txn { micros } => micros.iter().any(|micro| micro.key() == key),
        other => other.key() == Some(key),
    }
}

/// The other calls on the object of a contradiction, as many as are drawn at most: the closest to the
/// moment when it showed come first. One of unknown end may still take effect at any time.
pub(super) fn nearest<'a>(
    report: &RunReport<'a>,
    key: &Scalar,
    anomaly: &Anomaly,
    calls: &[&'a Call],
) -> Vec<&'a Call> {
    let (_, moment) = anomaly.span;
    let last = calls.iter().map(|call| end(call).index).max().unwrap_or(0);
    let distance = |call: &&Call| {
        let is_open = call.operation.kind().mutates() && matches!(call.outcome, Outcome::Info(_));
        let since = if is_open {
            0
        } else {
            moment.saturating_sub(end(call).time)
        };
        let apart = since.max(call.invoked.time.saturating_sub(moment));
        // Records without times have the order of events.
        (apart, end(call).index.abs_diff(last))
    };
    let all = report.history.calls().iter();
    let is_other = |call: &&Call| !calls.iter().any(|own| own.invoked == call.invoked);
    let others = all
        .filter(|call| is_on(&call.operation, key))
        .filter(is_other);
    let mut near: Vec<&Call> = others.collect();
    let [most, ..] = AROUND;
    if near.len() > most {
        near.select_nth_unstable_by_key(most, distance);
        near.truncate(most);
    }
    near.sort_by_key(distance);
    near
}

fn end(call: &Call) -> EventStamp {
    call.completed.unwrap_or(call.invoked)
}

/// What each node answered to the last read of an object that was sent to it.
pub(super) fn last_answers(report: &RunReport<'_>, key: &Scalar) -> Vec<LastAnswer> {
    let mut last = BTreeMap::new();
    for call in report.history.calls() {
        let is_read = !call.operation.kind().mutates() && call.operation.key() == Some(key);
        if let (true, Some(node), Outcome::Ok(answer)) = (is_read, &call.node, &call.outcome) {
            last.insert(node, (answer, call.completed));
        }
    }
    if last.len() < 2 {
        return Vec::new();
    }
    let differs = {
        let mut answers = last.values().map(|(answer, _)| answer);
        let first = answers.next();
        answers.any(|answer| Some(answer) != first)
    };
    let nodes = last.into_iter().take(NODES_MAX);
    nodes
        .map(|(node, (answer, completed))| LastAnswer {
            node: clip(node, ANSWER_MAX).into_owned(),
            answer: clip(&answer.to_string(), ANSWER_MAX).into_owned(),
            at: completed.map(|end| instant(end.time)).unwrap_or_default(),
            differs,
        })
        .collect()
}
