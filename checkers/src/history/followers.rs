//! Recognizes the errors with which followers refuse reads and dequeues, in the system's own words.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tribunal_results::{History, Nanos, NodeId, OperationKind, Outcome, Scalar};

/// How often a node must refuse an object, and never return it, to be one of its followers.
const REFUSALS_MIN: usize = 3;

/// These say that a node is down or broken.
const OUTAGE_CODES: [&str; 3] = ["no-connection", "status-500", "crash"];

/// The codes with which a node refused an object that another node served.
///
/// A node must do so repeatedly before the first fault. If that time is too short, it must do so after the
/// last fault, with a code that some node gave before the first one, in a system whose objects have one server.
pub(crate) fn find_follower_refusals(history: &History) -> BTreeSet<&str> {
    let times = || history.fault_events().map(|(time, _)| time);
    let before = Answers::collect(history, 0..times().next().unwrap_or(Nanos::MAX));
    let after = Answers::collect(history, times().last().unwrap_or(Nanos::MAX)..Nanos::MAX);
    let mut servers = before.servers.values().chain(after.servers.values());
    let has_one_server = servers.all(|nodes| nodes.len() <= 1);
    let resumed =
        (after.find_refusals(1)).filter(|code| has_one_server && before.failures.contains(code));
    before.find_refusals(REFUSALS_MIN).chain(resumed).collect()
}

type Node<'a> = Option<&'a NodeId>;

/// How the nodes answered in one period.
#[derive(Default)]
struct Answers<'a> {
    /// The nodes at which any operation on an object succeeded.
    servers: BTreeMap<Option<&'a Scalar>, BTreeSet<Node<'a>>>,
    /// How often a node refused to read an object that had been served, by error code.
    refusals: BTreeMap<(Option<&'a Scalar>, Node<'a>, &'a str), usize>,
    /// The error codes of any operation. A failover changes the nodes that give them.
    failures: BTreeSet<&'a str>,
}

impl<'a> Answers<'a> {
    fn collect(history: &'a History, period: Range<Nanos>) -> Self {
        let mut answers = Self::default();
        let calls = history.calls().iter();
        for call in calls.filter(|call| call.completed.is_some_and(|it| period.contains(&it.time)))
        {
            let (key, node) = (call.operation.key(), call.node.as_ref());
            match &call.outcome {
                Outcome::Ok(_) => drop(answers.servers.entry(key).or_default().insert(node)),
                Outcome::Fail(reason) if !OUTAGE_CODES.contains(&&*reason.code) => {
                    answers.failures.insert(&reason.code);
                    let is_served = period.start > 0 || answers.servers.contains_key(&key);
                    let is_read = call.operation.is_read_only()
                        || call.operation.kind() == OperationKind::Dequeue;
                    if is_read && is_served {
                        *answers
                            .refusals
                            .entry((key, node, &reason.code))
                            .or_insert(0) += 1;
                    }
                }
                _ => {}
            }
        }
        answers
    }

    /// The codes of the nodes that refused an object at least `min` times, and never served it.
    fn find_refusals(&self, min: usize) -> impl Iterator<Item = &'a str> {
        let routine = self.refusals.iter().filter(move |((key, node, _), count)| {
            **count >= min && self.servers.get(key).is_some_and(|it| !it.contains(node))
        });
        routine.map(|((_, _, code), _)| *code)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tribunal_results::history::journal;

    use super::*;

    /// The refusals in reads of one key, each given by its node and its error code.
    fn refusals(reads: &[(&str, &str)]) -> Vec<String> {
        let header = json!({ "format": "tribunal-history", "version": 1, "nodes": ["n1", "n2"] });
        let mut text = format!("{header}\n");
        for (index, (node, code)) in (0..).step_by(2).zip(reads) {
            if *node == "fault" {
                for (index, kind, phase) in
                    [(index, "invoke", "inject"), (index + 1, "info", "injected")]
                {
                    let event = json!({ "index": index, "time": index, "process": "nemesis",
                        "type": kind, "f": "kill", "value": { "id": 0, "phase": phase } });
                    text += &format!("{event}\n");
                }
                continue;
            }
            let mut event = json!({ "index": index, "time": index, "process": 0, "node": node,
                "type": "invoke", "f": "read", "key": "k", "value": null });
            text += &format!("{event}\n");
            (event["index"], event["type"]) = (json!(index + 1), json!("ok"));
            if !code.is_empty() {
                (event["type"], event["error"]) = (json!("fail"), json!({ "code": code }));
            }
            text += &format!("{event}\n");
        }
        let history = journal::read(text.as_bytes()).unwrap().history;
        find_follower_refusals(&history)
            .into_iter()
            .map(Into::into)
            .collect()
    }

    #[test]
    fn only_a_node_that_never_returns_what_another_does_is_a_follower() {
        let (served, refused) = (("n1", ""), ("n2", "not-leader"));
        assert_eq!(
            refusals(&[served, refused, refused, refused]),
            ["not-leader"]
        );
        let down = ("n2", "status-500");
        for reads in [
            &[served, refused, refused][..],
            &[refused, refused, refused, served],
            &[served, refused, refused, refused, ("n2", "")],
            &[served, down, down, down],
        ] {
            assert_eq!(refusals(reads), [""; 0], "{reads:?}");
        }
    }

    #[test]
    fn a_refusal_after_faults_counts_only_if_a_node_refused_before_them() {
        let (served, refused, fault) = (("n1", ""), ("n2", "not-leader"), ("fault", ""));
        assert_eq!(refusals(&[refused, fault, refused, served]), ["not-leader"]);
        let failover = [served, refused, fault, ("n1", "not-leader"), ("n2", "")];
        assert_eq!(refusals(&failover), ["not-leader"]);
        for reads in [
            &[served, fault, served, refused, refused, refused][..],
            &[refused, fault, served, ("n2", "corrupt")],
            &[refused, served, ("n2", ""), fault, served, refused],
            &[refused, fault, refused],
        ] {
            assert_eq!(refusals(reads), [""; 0], "{reads:?}");
        }
    }
}
