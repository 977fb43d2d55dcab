//! Verifies clock anomalies by walking backwards from the events that they mention.

use rustc_hash::FxHashMap;
use tribunal_results::history::message::{MessageAction, MessageEvent};
use tribunal_results::verdict::proof::{Fact, FactKind, Proof};
use tribunal_results::{Anomaly, MessageJournal, RunRecord, Scalar};

use super::{VerificationError, refute_unless};

/// The anomalies that are based on the message journal.
pub(super) const ANOMALIES: [&str; 10] = [
    "lamport-clock-not-rising",
    "lamport-clock-not-after-send",
    "lamport-clock-not-exact",
    "hybrid-clock-not-rising",
    "hybrid-clock-not-after-send",
    "hybrid-clock-behind",
    "hybrid-clock-ahead",
    "missed-causality",
    "false-causality",
    "delivered-before-cause",
];

/// Proves the anomaly from the events that its facts mention, such as `n1#4`.
pub(super) fn prove_clock_anomaly(
    record: &RunRecord,
    journal: &MessagesByNode<'_>,
    anomaly: &Anomaly,
) -> Result<Proof, VerificationError> {
    let mut names: Vec<String> = Vec::new();
    let mut events: Vec<&MessageEvent> = Vec::new();
    let facts = anomaly.facts.iter();
    for word in facts.flat_map(|fact| fact.split_whitespace()) {
        let word = word.trim_end_matches([',', '.', ':']);
        if let Some(event) = journal.find_event(word)
            && !events.contains(&event)
        {
            names.push(word.to_owned());
            events.push(event);
        }
    }
    let name = anomaly.name.as_str();
    let holds = match events.as_slice() {
        [first, second] if name.ends_with("-not-rising") => {
            let same = first.node == second.node && first.step < second.step;
            same && journal.fails_to_increase(name, first, second)
        }
        [first, second] if name.ends_with("-not-after-send") => {
            journal.direct_causes(second).any(|cause| cause == *first)
                && sent_message(first).is_some()
                && journal.fails_to_increase(name, first, second)
        }
        [.., event] if name == "lamport-clock-not-exact" => journal.is_lamport_time_inexact(event),
        [event] if name.starts_with("hybrid-clock") => violates_drift_bounds(record, name, event),
        [event] => journal.miscounts_causal_past(name, event),
        [first, second] => journal.clocks_misorder_events(name, first, second),
        [cause, effect, early, late] if name == "delivered-before-cause" => {
            let delivers = |event: &MessageEvent, sent: &MessageEvent| {
                matches!((event.act, sent.act), (MessageAction::Deliver { message: a },
                    MessageAction::Send { message: b, .. }) if a == b)
            };
            let order = early.node == late.node && early.step < late.step;
            let caused = journal.happens_before(cause, effect);
            order && delivers(early, effect) && delivers(late, cause) && caused
        }
        _ => {
            return Err(VerificationError::unable(
                "cannot tell from the anomaly's description which message events it is about",
            ));
        }
    };
    refute_unless(holds, "the events do not contradict each other")?;
    let names: Vec<Scalar> = names.into_iter().map(Scalar::from).collect();
    Ok(Proof::impossible(
        Fact::new(FactKind::Clocks, []).values(&names),
    ))
}

/// The number of the message that an event sends.
const fn sent_message(event: &MessageEvent) -> Option<u64> {
    match event.act {
        MessageAction::Send { message, .. } => Some(message),
        _ => None,
    }
}

fn violates_drift_bounds(record: &RunRecord, anomaly_name: &str, event: &MessageEvent) -> bool {
    let (Some(hybrid), Some(physical)) = (event.clocks.hybrid, event.clocks.physical) else {
        return false;
    };
    let allowed = record
        .assume
        .hybrid_drift_ms
        .map(|ms| ms.saturating_mul(1_000_000));
    match anomaly_name {
        "hybrid-clock-behind" => hybrid.wall < physical,
        _ => allowed.is_some_and(|allowed| hybrid.wall.saturating_sub(physical) > allowed),
    }
}

/// The message journal, with each node's events in order.
pub(super) struct MessagesByNode<'a> {
    messages: &'a MessageJournal,
    nodes: Vec<Vec<&'a MessageEvent>>,
    sent: FxHashMap<u64, &'a MessageEvent>,
}

impl<'a> MessagesByNode<'a> {
    pub(super) fn new(messages: &'a MessageJournal) -> Self {
        let mut nodes = vec![Vec::new(); messages.nodes.len()];
        let mut sent = FxHashMap::default();
        for event in &messages.events {
            if let Some(events) = nodes.get_mut(event.node as usize) {
                events.push(event);
            }
            if let Some(message) = sent_message(event) {
                sent.insert(message, event);
            }
        }
        for events in &mut nodes {
            events.sort_by_key(|event: &&MessageEvent| event.step);
        }
        Self {
            messages,
            nodes,
            sent,
        }
    }

    fn node_events(&self, node: u32) -> &[&'a MessageEvent] {
        self.nodes.get(node as usize).map_or(&[], Vec::as_slice)
    }

    /// Looks up an event by a name such as `n1#4`.
    fn find_event(&self, name: &str) -> Option<&'a MessageEvent> {
        let (node, step) = name.rsplit_once('#')?;
        let mut nodes = self.messages.nodes.iter();
        let node = nodes.position(|name| **name == *node)?;
        let (events, step) = (self.nodes.get(node)?, step.parse().ok()?);
        let at = events
            .binary_search_by_key(&step, |event| event.step)
            .ok()?;
        events.get(at).copied()
    }

    /// The number of earlier events at the same node.
    fn position_at_node(&self, event: &MessageEvent) -> usize {
        let events = self.node_events(event.node);
        events.partition_point(|other| other.step < event.step)
    }

    /// The previous event at the same node.
    fn previous_event(&self, event: &MessageEvent) -> Option<&'a MessageEvent> {
        let at = self.position_at_node(event).checked_sub(1)?;
        self.node_events(event.node).get(at).copied()
    }

    /// The send event of the message that an event receives or delivers.
    fn send_event(&self, event: &MessageEvent) -> Option<&'a MessageEvent> {
        match event.act {
            MessageAction::Receive { message } | MessageAction::Deliver { message } => {
                self.sent.get(&message).copied()
            }
            _ => None,
        }
    }

    /// The direct causes of an event: its predecessor at the node, and the send of its message.
    fn direct_causes(&self, event: &MessageEvent) -> impl Iterator<Item = &'a MessageEvent> {
        let causes = [self.previous_event(event), self.send_event(event)];
        causes.into_iter().flatten()
    }

    /// For each node, the number of its events in the causal past of `event`, including that event.
    fn causal_past(&self, event: &MessageEvent) -> Vec<usize> {
        let mut counts = vec![0; self.nodes.len()];
        let mut open = vec![event];
        while let Some(event) = open.pop() {
            let until = self.position_at_node(event) + 1;
            if let Some(known) = counts.get_mut(event.node as usize).filter(|n| **n < until) {
                // At each node, the causal past is a prefix of that node's events. When the prefix
                // grows, only the receipts among the newly added events still have to be followed
                // to their sends.
                let new = self.node_events(event.node).get(*known..until);
                *known = until;
                let new = new.unwrap_or_default().iter();
                open.extend(new.filter_map(|event| self.send_event(event)));
            }
        }
        counts
    }

    fn happens_before(&self, first: &MessageEvent, second: &MessageEvent) -> bool {
        let past = self.causal_past(second);
        let count = past.get(first.node as usize);
        count.is_some_and(|count| self.position_at_node(first) < *count)
    }

    fn fails_to_increase(
        &self,
        anomaly_name: &str,
        first: &MessageEvent,
        second: &MessageEvent,
    ) -> bool {
        let (first, second) = (&first.clocks, &second.clocks);
        if anomaly_name.starts_with("lamport") {
            let pair = first.lamport.zip(second.lamport);
            return pair.is_some_and(|(a, b)| a >= b);
        }
        let pair = first.hybrid.zip(second.hybrid);
        pair.is_some_and(|(a, b)| a >= b)
    }

    fn is_lamport_time_inexact(&self, event: &MessageEvent) -> bool {
        let times = self.direct_causes(event).map(|event| event.clocks.lamport);
        let largest: Option<Vec<u64>> = times.collect();
        let expected = largest.map(|times| times.into_iter().max().unwrap_or(0) + 1);
        expected
            .zip(event.clocks.lamport)
            .is_some_and(|(expected, actual)| expected != actual)
    }

    /// Whether the vector clock of an event counts fewer events of some node than are in its causal
    /// past (for `missed-causality`), or more (for `false-causality`).
    fn miscounts_causal_past(&self, anomaly_name: &str, event: &MessageEvent) -> bool {
        let counts = self.causal_past(event);
        let Some(clock) = event.clocks.vector.as_deref() else {
            return false;
        };
        let mut pairs = clock
            .iter()
            .copied()
            .zip(counts.iter().map(|count| *count as u64));
        match anomaly_name {
            "missed-causality" => pairs.any(|(actual, expected)| actual < expected),
            "false-causality" => pairs.any(|(actual, expected)| actual > expected),
            _ => false,
        }
    }

    /// Whether the vector clocks of two events disagree with their true causal order.
    fn clocks_misorder_events(
        &self,
        anomaly_name: &str,
        first: &MessageEvent,
        second: &MessageEvent,
    ) -> bool {
        let vectors = first
            .clocks
            .vector
            .as_deref()
            .zip(second.clocks.vector.as_deref());
        let Some((before, after)) = vectors else {
            return false;
        };
        let clocks_ordered = before.iter().zip(after).all(|(a, b)| a <= b);
        let happened_before = self.happens_before(first, second);
        match anomaly_name {
            "missed-causality" => happened_before && !clocks_ordered,
            "false-causality" => {
                clocks_ordered && !happened_before && self.increments_own_entry(first)
            }
            _ => false,
        }
    }

    fn increments_own_entry(&self, event: &MessageEvent) -> bool {
        let own = |event: &MessageEvent| {
            let vector = event.clocks.vector.as_deref()?;
            vector.get(event.node as usize).copied()
        };
        let previous = self.previous_event(event).map_or(Some(0), own);
        previous
            .zip(own(event))
            .is_some_and(|(previous, actual)| actual > previous)
    }
}
