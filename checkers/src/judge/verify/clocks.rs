//! Clocks: the events that an anomaly names, and their past, walked backwards.

use rustc_hash::FxHashMap;
use tribunal_results::message::{MessageAction, MessageEvent};
use tribunal_results::verdict::proof::{Fact, FactKind, Proof};
use tribunal_results::{Anomaly, MessageJournal, RunRecord, Scalar};

use super::{VerificationError, ensure};

/// What the message journal shows.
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

/// Derives the contradiction from the events that the facts name, such as `n1#4`.
pub(super) fn contradiction(
    record: &RunRecord,
    journal: &MessagesByNode<'_>,
    anomaly: &Anomaly,
) -> Result<Proof, VerificationError> {
    let mut names: Vec<String> = Vec::new();
    let mut events: Vec<&MessageEvent> = Vec::new();
    let facts = anomaly.facts.iter();
    for word in facts.flat_map(|fact| fact.split_whitespace()) {
        let word = word.trim_end_matches([',', '.', ':']);
        if let Some(event) = journal.named(word)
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
            same && journal.falls(name, first, second)
        }
        [first, second] if name.ends_with("-not-after-send") => {
            journal.causes(second).any(|cause| cause == *first)
                && sends(first).is_some()
                && journal.falls(name, first, second)
        }
        [.., event] if name == "lamport-clock-not-exact" => journal.inexact(event),
        [event] if name.starts_with("hybrid-clock") => drifts(record, name, event),
        [event] => journal.miscounts(name, event),
        [first, second] => journal.misjudges(name, first, second),
        [cause, effect, early, late] if name == "delivered-before-cause" => {
            let delivers = |event: &MessageEvent, sent: &MessageEvent| {
                matches!((event.act, sent.act), (MessageAction::Deliver { message: a },
                    MessageAction::Send { message: b, .. }) if a == b)
            };
            let order = early.node == late.node && early.step < late.step;
            let caused = journal.precedes(cause, effect);
            order && delivers(early, effect) && delivers(late, cause) && caused
        }
        _ => {
            return Err(VerificationError::unable(
                "the facts do not name the events",
            ));
        }
    };
    ensure(holds, "the events do not contradict each other")?;
    let names: Vec<Scalar> = names.into_iter().map(Scalar::from).collect();
    Ok(Proof::impossible(
        Fact::new(FactKind::Clocks, []).values(&names),
    ))
}

/// The number of the message that an event sends.
const fn sends(event: &MessageEvent) -> Option<u64> {
    match event.act {
        MessageAction::Send { message, .. } => Some(message),
        _ => None,
    }
}

fn drifts(record: &RunRecord, name: &str, event: &MessageEvent) -> bool {
    let (Some(hybrid), Some(physical)) = (event.clocks.hybrid, event.clocks.physical) else {
        return false;
    };
    let allowed = record
        .assume
        .hybrid_drift_ms
        .map(|ms| ms.saturating_mul(1_000_000));
    match name {
        "hybrid-clock-behind" => hybrid.wall < physical,
        _ => allowed.is_some_and(|allowed| hybrid.wall.saturating_sub(physical) > allowed),
    }
}

/// The message journal, with the events of each node in its order.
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
            if let Some(message) = sends(event) {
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

    fn of_node(&self, node: u32) -> &[&'a MessageEvent] {
        self.nodes.get(node as usize).map_or(&[], Vec::as_slice)
    }

    /// The event that people call `n1#4`.
    fn named(&self, name: &str) -> Option<&'a MessageEvent> {
        let (node, step) = name.rsplit_once('#')?;
        let mut nodes = self.messages.nodes.iter();
        let node = nodes.position(|name| **name == *node)?;
        let (events, step) = (self.nodes.get(node)?, step.parse().ok()?);
        let at = events
            .binary_search_by_key(&step, |event| event.step)
            .ok()?;
        events.get(at).copied()
    }

    /// How many events of its node come before an event.
    fn rank(&self, event: &MessageEvent) -> usize {
        let events = self.of_node(event.node);
        events.partition_point(|other| other.step < event.step)
    }

    /// The event before it at its node.
    fn previous(&self, event: &MessageEvent) -> Option<&'a MessageEvent> {
        let at = self.rank(event).checked_sub(1)?;
        self.of_node(event.node).get(at).copied()
    }

    /// The sending of the message that an event receives or delivers.
    fn sending(&self, event: &MessageEvent) -> Option<&'a MessageEvent> {
        match event.act {
            MessageAction::Receive { message } | MessageAction::Deliver { message } => {
                self.sent.get(&message).copied()
            }
            _ => None,
        }
    }

    /// The event before it at its node, and the sending of its message.
    fn causes(&self, event: &MessageEvent) -> impl Iterator<Item = &'a MessageEvent> {
        let both = [self.previous(event), self.sending(event)];
        both.into_iter().flatten()
    }

    /// How many events of each node happened before an event, with the event itself.
    fn past(&self, event: &MessageEvent) -> Vec<usize> {
        let mut counts = vec![0; self.nodes.len()];
        let mut open = vec![event];
        while let Some(event) = open.pop() {
            let until = self.rank(event) + 1;
            if let Some(known) = counts.get_mut(event.node as usize).filter(|n| **n < until) {
                let new = self.of_node(event.node).get(*known..until);
                *known = until;
                let new = new.unwrap_or_default().iter();
                open.extend(new.filter_map(|event| self.sending(event)));
            }
        }
        counts
    }

    fn precedes(&self, first: &MessageEvent, second: &MessageEvent) -> bool {
        let past = self.past(second);
        let count = past.get(first.node as usize);
        count.is_some_and(|count| self.rank(first) < *count)
    }

    fn falls(&self, name: &str, first: &MessageEvent, second: &MessageEvent) -> bool {
        let (first, second) = (&first.clocks, &second.clocks);
        if name.starts_with("lamport") {
            let pair = first.lamport.zip(second.lamport);
            return pair.is_some_and(|(a, b)| a >= b);
        }
        let pair = first.hybrid.zip(second.hybrid);
        pair.is_some_and(|(a, b)| a >= b)
    }

    fn inexact(&self, event: &MessageEvent) -> bool {
        let times = self.causes(event).map(|event| event.clocks.lamport);
        let largest: Option<Vec<u64>> = times.collect();
        let due = largest.map(|times| times.into_iter().max().unwrap_or(0) + 1);
        due.zip(event.clocks.lamport)
            .is_some_and(|(due, is)| due != is)
    }

    /// Whether an exact clock counts fewer or more events of some node than happened.
    fn miscounts(&self, name: &str, event: &MessageEvent) -> bool {
        let counts = self.past(event);
        let Some(clock) = event.clocks.vector.as_deref() else {
            return false;
        };
        let mut pairs = clock
            .iter()
            .copied()
            .zip(counts.iter().map(|count| *count as u64));
        match name {
            "missed-causality" => pairs.any(|(is, due)| is < due),
            "false-causality" => pairs.any(|(is, due)| is > due),
            _ => false,
        }
    }

    /// Whether the clocks of two events say something else of their order than messages do.
    fn misjudges(&self, name: &str, first: &MessageEvent, second: &MessageEvent) -> bool {
        let vectors = first
            .clocks
            .vector
            .as_deref()
            .zip(second.clocks.vector.as_deref());
        let Some((before, after)) = vectors else {
            return false;
        };
        let said = before.iter().zip(after).all(|(a, b)| a <= b);
        let happened = self.precedes(first, second);
        match name {
            "missed-causality" => happened && !said,
            "false-causality" => said && !happened && self.ticked(first),
            _ => false,
        }
    }

    fn ticked(&self, event: &MessageEvent) -> bool {
        let own = |event: &MessageEvent| {
            let vector = event.clocks.vector.as_deref()?;
            vector.get(event.node as usize).copied()
        };
        let was = self.previous(event).map_or(Some(0), own);
        was.zip(own(event)).is_some_and(|(was, is)| is > was)
    }
}
