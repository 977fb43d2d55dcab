//! Names the files of its first start that a node lost before it failed to start.

use serde_json::Value as Json;
use tribunal_results::history::fault::LOST_SETUP;
use tribunal_results::text::join;
use tribunal_results::{Anomaly, History, Nanos, NodeId, NodeState};

const FILES_MAX: usize = 3;

/// Describes such a loss of the anomaly's node, if the node names the file or never started again.
pub(super) fn describe_lost_setup(history: &History, anomaly: &Anomaly) -> Option<String> {
    let words = anomaly
        .sentence
        .split(|c: char| !c.is_alphanumeric() && !"._-".contains(c));
    let words = Vec::from_iter(words);
    let spans = history.fault_spans();
    // A logged crash has no time.
    let mut earlier = spans
        .iter()
        .rev()
        .filter(|it| anomaly.span.1 == 0 || it.from <= anomaly.span.1);
    earlier.find_map(|span| {
        let is_subject = |node: &&NodeId| words.first().is_some_and(|it| **it == ***node);
        let node = span.nodes.iter().find(is_subject)?;
        let files = span.proof.iter().flat_map(|it| list_files(it, node));
        let (named, others): (Vec<&str>, Vec<&str>) = files.partition(|file| words.iter().any(|it| file.rsplit('/').next() == Some(*it)));
        let has_started = has_started_since(history, node, span.from);
        let files = if named.is_empty() && !has_started { others } else { named };
        let more = if files.len() > FILES_MAX { ", …" } else { "" };
        (!files.is_empty()).then(|| {
            format!(
                "{} damaged {}{more}, which {node} wrote at its first start and did not make durable. If \
                 the system need not survive that, set `durable_setup: true`.",
                span.fault, join(files.iter().take(FILES_MAX).map(|it| format!("`{it}`")), ", ")
            )
        })
    })
}

/// A node may listen before it reads its files, so one that has clients must also have served them.
fn has_started_since(history: &History, node: &NodeId, since: Nanos) -> bool {
    let mut events = history.node_events().iter();
    let ready =
        events.find(|(time, it)| *time > since && it.node == *node && it.state == NodeState::Ready);
    let mut calls = history
        .calls()
        .iter()
        .filter(|it| it.node.as_ref() == Some(node))
        .peekable();
    ready.is_some_and(|(time, _)| {
        calls.peek().is_none() || calls.any(|it| it.is_ok() && it.invoked.time > *time)
    })
}

/// A proof has a part for each node, or for each crash of a sequence.
fn list_files<'a>(proof: &'a Json, node: &str) -> Vec<&'a str> {
    let crashes = proof["crashes"].as_array().into_iter().flatten();
    let lists = crashes
        .map(|it| &it[LOST_SETUP][node])
        .chain([&proof[node][LOST_SETUP]]);
    lists
        .filter_map(Json::as_array)
        .flatten()
        .filter_map(Json::as_str)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribunal_results::history::journal;

    #[test]
    fn a_lost_file_is_named_unless_the_node_started_without_it() {
        let loss = r#"{"format":"tribunal-history","version":2,"nodes":["n1"]}
{"index":0,"time":1,"process":"nemesis","type":"invoke","f":"lose-unsynced","value":{"id":0,"nodes":["n1"],"phase":"inject"}}
{"index":1,"time":2,"process":"nemesis","type":"info","f":"lose-unsynced","value":{"id":0,"nodes":["n1"],"phase":"injected","proof":{"n1":{"lost_setup":["pid","a/key"]}}}}
"#;
        let ready = r#"{"index":2,"time":3,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"ready"}}
"#;
        let describe = |rest: &str, sentence: &str| {
            let history = journal::read(format!("{loss}{rest}").as_bytes())
                .unwrap()
                .history;
            let anomaly = Anomaly {
                sentence: sentence.into(),
                ..Anomaly::default()
            };
            describe_lost_setup(&history, &anomaly).unwrap_or_default()
        };
        assert!(describe("", "n1 exited").contains("`pid`, `a/key`"));
        assert!(describe(ready, "n1 exited: bad key").contains("damaged `a/key`,"));
        assert_eq!(describe(ready, "n1 exited"), "");
        assert_eq!(describe("", "n2 exited"), "");
    }
}
