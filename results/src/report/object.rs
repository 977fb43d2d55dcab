//! The history of an anomaly's object: the nearest operations on it, and each node's last answer.

use std::collections::{BTreeMap, HashSet};

use super::RunReport;
use super::scale::truncate_to_width;
use super::text::instant;
use crate::history::EventStamp;
use crate::{Anomaly, Answer, Call, Operation, Outcome, Scalar};

/// Candidates for how many neighboring calls to draw around an anomaly. They are tried in order
/// until the drawing fits the page.
pub(super) const NEIGHBOR_COUNTS: [usize; 4] = [22, 16, 10, 6];
/// The maximum number of nodes whose last answer is listed.
const NODES_MAX: usize = 12;
/// The maximum width of an answer or a node's name, in pixels.
const LABEL_WIDTH_MAX: f64 = 500.0;

pub(super) struct LastAnswer {
    pub node: String,
    pub answer: String,
    pub at: String,
    /// Whether the nodes' last answers disagree.
    pub differs: bool,
}

fn touches_key(operation: &Operation, key: &Scalar) -> bool {
    match operation {
        Operation::Txn { micros } => micros.iter().any(|micro| micro.key() == key),
        other => other.key() == Some(key),
    }
}

pub(super) fn count_calls(report: &RunReport<'_>, key: &Scalar) -> usize {
    let calls = report.history.calls().iter();
    calls
        .filter(|call| touches_key(&call.operation, key))
        .count()
}

/// The values of a register or a collection that a call has passed or got.
fn list_values(call: &Call) -> impl Iterator<Item = &Scalar> {
    let passed = match &call.operation {
        Operation::Write { value, .. }
        | Operation::Add { value, .. }
        | Operation::Enqueue { value, .. } => [Some(value), None],
        Operation::Cas { from, to, .. } => [Some(from), Some(to)],
        _ => [None, None],
    };
    let got = match &call.outcome {
        Outcome::Ok(Answer::Value(value)) => value.as_slice(),
        Outcome::Ok(Answer::Values(values)) => values,
        _ => &[],
    };
    passed.into_iter().flatten().chain(got)
}

/// What a call on the object says about an anomaly, from the most to the least.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Relevance {
    /// It wrote or saw one of the anomaly's values, between its first and last call.
    SharesValue,
    MayMatter,
    Failed,
}

/// The other calls on an anomaly's object, by their relevance, and then nearest to the anomaly first.
/// An indeterminate update may take effect at any later time, so it counts as still running.
pub(super) fn nearest_calls<'a>(
    report: &RunReport<'a>,
    key: &Scalar,
    anomaly: &Anomaly,
    calls: &[&'a Call],
) -> Vec<&'a Call> {
    let values: HashSet<_> = calls.iter().flat_map(|call| list_values(call)).collect();
    let first = calls.first().map_or(0, |call| call.invoked.index);
    let (_, anomaly_time) = anomaly.span;
    let last = calls
        .iter()
        .map(|call| last_event_stamp(call).index)
        .max()
        .unwrap_or(0);
    let distance = |call: &&Call| {
        let may_still_apply =
            call.operation.kind().mutates() && matches!(call.outcome, Outcome::Info(_));
        let since = if may_still_apply {
            0
        } else {
            anomaly_time.saturating_sub(last_event_stamp(call).time)
        };
        let gap = since.max(call.invoked.time.saturating_sub(anomaly_time));
        let is_between = last_event_stamp(call).index >= first && call.invoked.index <= last;
        let relevance = match call.outcome {
            Outcome::Fail(_) => Relevance::Failed,
            _ if is_between && list_values(call).any(|value| values.contains(value)) => {
                Relevance::SharesValue
            }
            _ => Relevance::MayMatter,
        };
        // Break ties by event order, which also works for records without times.
        (relevance, gap, last_event_stamp(call).index.abs_diff(last))
    };
    let all_calls = report.history.calls().iter();
    let is_other = |call: &&Call| !calls.iter().any(|own| own.invoked == call.invoked);
    let others = all_calls
        .filter(|call| touches_key(&call.operation, key))
        .filter(is_other);
    let mut nearest: Vec<&Call> = others.collect();
    let [count_max, ..] = NEIGHBOR_COUNTS;
    if nearest.len() > count_max {
        // Select in linear time, and sort only the few calls that remain.
        nearest.select_nth_unstable_by_key(count_max, distance);
        nearest.truncate(count_max);
    }
    nearest.sort_by_key(distance);
    nearest
}

fn last_event_stamp(call: &Call) -> EventStamp {
    call.completed.unwrap_or(call.invoked)
}

/// Each node's answer to the last successful read of `key` that it received.
pub(super) fn last_reads_by_node(report: &RunReport<'_>, key: &Scalar) -> Vec<LastAnswer> {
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
            node: truncate_to_width(node, LABEL_WIDTH_MAX),
            answer: truncate_to_width(&answer.to_string(), LABEL_WIDTH_MAX),
            at: completed.map(|end| instant(end.time)).unwrap_or_default(),
            differs,
        })
        .collect()
}
