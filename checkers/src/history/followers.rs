//! Recognizes the errors with which followers refuse reads, in the system's own words.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::{History, Nanos, Outcome};

/// How often a node must refuse an object, and never return it, to be one of its followers.
const REFUSALS_MIN: usize = 3;

/// These say that a node is down or broken.
const OUTAGE_CODES: [&str; 3] = ["no-connection", "status-500", "crash"];

/// The codes with which a node kept refusing an object that another node served, before the first fault.
/// A node that has accepted an update of the object is no follower.
pub(crate) fn find_follower_refusals(history: &History) -> BTreeSet<&str> {
    let first_fault = history.fault_events().next();
    let end = first_fault.map_or(Nanos::MAX, |(time, _)| time);
    let calls = history.calls().iter();
    let (mut servers, mut refusals) = (BTreeMap::new(), BTreeMap::new());
    for call in calls.filter(|call| call.completed.is_some_and(|stamp| stamp.time < end)) {
        let (key, node) = (call.operation.key(), call.node.as_ref());
        let servers: &mut BTreeSet<_> = servers.entry(key).or_default();
        match &call.outcome {
            Outcome::Ok(_) => drop(servers.insert(node)),
            Outcome::Fail(reason)
                if call.operation.is_read_only()
                    && !servers.is_empty()
                    && !OUTAGE_CODES.contains(&&*reason.code) =>
            {
                *refusals.entry((key, node, &*reason.code)).or_insert(0) += 1;
            }
            _ => {}
        }
    }
    let routine = refusals.into_iter().filter(|((key, node, _), count)| {
        *count >= REFUSALS_MIN && servers.get(key).is_some_and(|it| !it.contains(node))
    });
    routine.map(|((.., code), _)| code).collect()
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
}
