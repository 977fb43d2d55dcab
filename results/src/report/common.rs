//! What all contradictions of a run have in common, where that is striking.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Anomaly, Call, History, Nanos, NodeId, NodeState, RunVerdict};

/// A pattern needs at least this many contradictions.
const CONTRADICTIONS_MIN: usize = 3;
/// A pattern that is more probable by chance is not reported.
const CHANCE_MAX: f64 = 0.05;
/// Restarts longer ago are ignored.
const SHORTLY: Nanos = 1_000_000_000;

/// One line about all contradictions, or nothing. Every part of it is true of each of them, and would
/// seldom be if they were spread like the operations of the run. It says nothing of causes.
///
/// `verdict` tells each contradiction [once](RunVerdict::once).
pub fn of(verdict: &RunVerdict, history: &History) -> Option<String> {
    if !is_worthwhile(verdict) {
        return None;
    }
    let found: Vec<&Anomaly> = verdict.anomalies().collect();
    let counted = verdict.verdicts.iter().map(|of| of.anomalies_total);
    let counted = counted.fold(0, u64::saturating_add);
    let is_whole = counted <= found.len() as u64;
    let all = match is_whole {
        true => format!("all {} contradictions", found.len()),
        false => format!("all {} listed contradictions", found.len()),
    };
    let last = |anomaly: &&Anomaly| {
        let calls = anomaly.calls.iter();
        let calls = calls.filter_map(|&index| history.call_at(index));
        calls.max_by_key(|call| call.invoked)
    };
    let last: Option<Vec<&Call>> = found.iter().map(last).collect();
    let parts = [
        // Checkers go through the keys one by one, so the first that are listed share one anyway.
        key(&found, history)
            .filter(|_| is_whole)
            .map(|key| format!("are about {key}")),
        last.as_ref()
            .and_then(|last| node(last, history))
            .map(|node| format!("end with a call that {node} answered")),
        last.as_ref().and_then(|last| restart(last, history)),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    (!parts.is_empty()).then(|| format!("{all} {}", parts.join(", and ")))
}

/// Whether there are enough contradictions for a pattern.
pub fn is_worthwhile(verdict: &RunVerdict) -> bool {
    verdict.anomalies().count() >= CONTRADICTIONS_MIN
}

/// Whether it is striking that all of `count` are among `some` of `total`.
fn is_striking(count: usize, some: usize, total: usize) -> bool {
    let share = some as f64 / total.max(1) as f64;
    some > 0 && share.powf(count as f64) <= CHANCE_MAX
}

/// The key that all are about.
fn key(found: &[&Anomaly], history: &History) -> Option<String> {
    let key = found.first()?.key.as_ref()?;
    let keys = history.calls().iter();
    let keys: Vec<_> = keys.filter_map(|call| call.operation.key()).collect();
    let on_it = keys.iter().filter(|other| **other == key).count();
    let is_common = found
        .iter()
        .all(|anomaly| anomaly.key.as_ref() == Some(key));
    (is_common && is_striking(found.len(), on_it, keys.len())).then(|| key.to_string())
}

/// The node that answered the last call of all.
fn node<'a>(last: &[&'a Call], history: &History) -> Option<&'a NodeId> {
    let node = last.first()?.node.as_ref()?;
    let is_its = |call: &&Call| call.is_ok() && call.node.as_ref() == Some(node);
    let answered = history.calls().iter().filter(|call| call.is_ok());
    let by_it = answered.clone().filter(is_its).count();
    let is_striking = is_striking(last.len(), by_it, answered.count());
    (is_striking && last.iter().all(is_its)).then_some(node)
}

/// Which nodes were restarted shortly before the last call of each. What follows a single restart
/// counts once: one wrong state shows in many answers.
fn restart(last: &[&Call], history: &History) -> Option<String> {
    let mut restarts: BTreeMap<&NodeId, Vec<Nanos>> = BTreeMap::new();
    for (time, event) in history.node_events() {
        if event.state == NodeState::Starting {
            restarts.entry(&event.node).or_default().push(*time);
        }
    }
    // The first start is none.
    let restarts = restarts.iter().map(|(node, times)| (node, times.get(1..)));
    let of_node = |(node, times): (&&NodeId, Option<&[Nanos]>)| {
        let latest = |call: &Call| {
            let before = times?.partition_point(|time| *time <= call.invoked.time);
            times?.get(before.checked_sub(1)?).copied()
        };
        let gap = |call: &Call| latest(call).map(|restart| call.invoked.time - restart);
        let gaps: Option<Vec<Nanos>> = last.iter().map(|call| gap(call)).collect();
        let longest = gaps?.into_iter().max().filter(|gap| *gap <= SHORTLY)?;
        let different: BTreeSet<_> = last.iter().map(|call| latest(call)).collect();
        let calls = history.calls().iter();
        let as_soon = calls.filter(|call| gap(call).is_some_and(|gap| gap <= longest));
        let is_striking = is_striking(different.len(), as_soon.count(), history.calls().len());
        is_striking.then(|| (longest, node.to_string()))
    };
    let (gaps, nodes): (Vec<Nanos>, Vec<String>) = restarts.filter_map(of_node).unzip();
    // Rounded up, so that it is true of all.
    let ms = (gaps.into_iter().max()? / 100_000_000 + 1) * 100;
    let restart = if nodes.len() > 1 {
        "restarts"
    } else {
        "a restart"
    };
    let nodes = nodes.join(" and ");
    Some(format!("came less than {ms} ms after {restart} of {nodes}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Verdict, journal};

    /// Reads of `(key, node)`, one every 100 ms, and restarts of n1, in milliseconds.
    fn history(reads: &[(&str, &str)], restarts: &[u64]) -> History {
        let mut events = Vec::new();
        for time in [&[1], restarts].concat() {
            let start = r#""process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"starting"}"#;
            events.push((time, start.to_owned()));
        }
        for (at, (key, node)) in reads.iter().enumerate() {
            let time = 100 * at as u64 + 100;
            let call = format!(r#""process":{at},"node":"{node}","f":"read","key":"{key}""#);
            events.push((time, format!(r#"{call},"type":"invoke""#)));
            events.push((time + 1, format!(r#"{call},"type":"ok","value":null"#)));
        }
        events.sort();
        let mut text = r#"{"format":"tribunal-history","version":2,"nodes":["n1"]}"#.to_owned();
        for (index, (time, event)) in events.iter().enumerate() {
            text += &format!("\n{{\"index\":{index},\"time\":{time}000000,{event}}}");
        }
        journal::read(text.as_bytes()).unwrap().history
    }

    /// What the reads at these places have in common, if each is a contradiction.
    fn common(history: &History, places: &[usize], total: u64) -> Option<String> {
        let anomaly = |place: &usize| {
            let call = &history.calls()[*place];
            Anomaly {
                name: "stale-read".into(),
                key: call.operation.key().cloned(),
                calls: vec![call.invoked.index],
                ..Anomaly::default()
            }
        };
        let found = places.iter().map(anomaly).collect();
        let verdict = RunVerdict {
            verdicts: vec![Verdict::invalid("linearizable", found, total)],
            ..RunVerdict::default()
        };
        of(&verdict, history)
    }

    #[test]
    fn one_key_or_node_of_several_is_striking() {
        let reads = [("a", "n1"), ("b", "n2"), ("c", "n3"), ("d", "n1")].repeat(4);
        let history = history(&reads, &[]);
        let told = |places: &[usize], total| common(&history, places, total);
        let both = "all 3 contradictions are about c, and end with a call that n3 answered";
        assert_eq!(told(&[2, 6, 10], 0).as_deref(), Some(both));
        let listed = "all 3 listed contradictions end with a call that n3 answered";
        assert_eq!(told(&[2, 6, 10], 7).as_deref(), Some(listed));
        // Not all, and too few.
        assert_eq!(told(&[2, 6, 9], 0), None);
        assert_eq!(told(&[2, 6], 0), None);
        // Half of all calls go to n1.
        assert_eq!(told(&[0, 3, 4, 7], 0), None);
    }

    #[test]
    fn the_only_key_and_node_are_not_striking() {
        let history = history(&[("a", "n1"); 9], &[]);
        assert_eq!(common(&history, &[1, 2, 3, 4, 5], 0), None);
    }

    #[test]
    fn restarts_are_striking_if_few_calls_follow_one() {
        let reads = [("a", "n1"), ("b", "n2")].repeat(20);
        let few = history(&reads, &[590, 1690, 2790]);
        let told = "all 3 contradictions came less than 100 ms after a restart of n1";
        assert_eq!(common(&few, &[5, 16, 27], 0).as_deref(), Some(told));
        // The first start of a node is no restart.
        assert_eq!(common(&history(&reads, &[]), &[0, 1, 2], 0), None);
        // Every call follows one.
        let many: Vec<u64> = (1..40).map(|n| n * 100 - 10).collect();
        assert_eq!(common(&history(&reads, &many), &[5, 16, 27], 0), None);
    }
}
