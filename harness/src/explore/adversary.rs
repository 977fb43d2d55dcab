//! A message scheduler (the adversary) that keeps `paxos-kv` from ever choosing a value, although
//! no node fails and no message is lost.
//!
//! Fischer, Lynch and Paterson ("Impossibility of Distributed Consensus with One Faulty Process",
//! JACM 1985) prove that no deterministic protocol for consensus in an asynchronous system that
//! tolerates one crash always decides: there is a schedule in which every message is delivered and
//! no node fails, but no value is ever chosen. Their adversary always delays the message that would
//! cause the decision, until it no longer does.
//!
//! For Paxos, such a schedule is a duel of proposers. The messages of a leader (`accept`,
//! `heartbeat`, `chosen`) are held back from each node until the `prepare` of a higher ballot has
//! reached that node; all others are delivered at once. The other nodes hear nothing, time out, and
//! send `prepare`. Then the old `accept` messages arrive, and are rejected because of the new
//! promise. So each leader has only its own vote, although every message arrives, clocks run, no
//! node fails, and no connection breaks.
//!
//! The theorem says that such a schedule exists, not that it is likely. As soon as messages are
//! delivered in the order in which they were sent, the other nodes hear the leader before they time
//! out, and it decides. Paxos is safe in both cases; it only gives up liveness.

use std::collections::{BTreeMap, VecDeque};

use anyhow::Context as _;
use serde_json::json;
use tribunal_results::{Nanos, NodeId};
use tribunal_targets::node::wire::{Message, MessageBody};
use tribunal_targets::node::{Input, MILLISECOND, Machine, Outbox};
use tribunal_targets::reference;

use super::case::node_spec;

const NODES: usize = 3;
/// Clocks advance by this much between deliveries.
const STEP: Nanos = MILLISECOND;
/// After this many steps, the simulation is considered stuck.
const STEPS_MAX: u64 = 1_000_000;

/// Statistics of the period in which the adversary was active, and the time to a decision afterwards.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AdversaryOutcome {
    /// Ballots in which a node became the leader.
    pub leaders: u64,
    /// Messages that were delivered.
    pub delivered: u64,
    /// The number of messages still held back when the adversary stopped. All others were delivered.
    pub held: usize,
    /// The longest time that a message was held back, in milliseconds.
    pub held_longest: u64,
    /// The number of log slots that some node knew to be chosen.
    pub chosen: u64,
    /// Writes that were acknowledged.
    pub answered: usize,
    /// The time from the end of the adversary until a write was acknowledged, in milliseconds.
    pub decided_after_ms: u64,
}

/// Runs the adversary until `leaders` leaders have been elected, then lets the cluster decide.
///
/// # Errors
/// If a node cannot be created, or the simulation gets stuck.
pub fn keep_undecided(leaders: u64) -> anyhow::Result<AdversaryOutcome> {
    let mut simulation = AdversarySimulation::new()?;
    while simulation.outcome.leaders < leaders {
        simulation.advance_one_step(true)?;
        simulation.send_write_to_leaders();
    }
    let under_attack = AdversaryOutcome {
        held: simulation.in_flight.len(),
        ..simulation.outcome.clone()
    };
    let end = simulation.step;
    while simulation.outcome.answered == under_attack.answered {
        simulation.advance_one_step(false)?;
        simulation.send_write_to_leaders();
    }
    let decided_after_ms = simulation.step - end;
    Ok(AdversaryOutcome {
        decided_after_ms,
        ..under_attack
    })
}

/// An undelivered message, with the step in which it was sent.
struct MessageInFlight {
    message: Message,
    sent_at: u64,
}

struct ScheduledNode {
    machine: Box<dyn Machine>,
    timers: BTreeMap<(Nanos, u64), u64>,
    /// The highest ballot of all `prepare` messages that have reached the node.
    prepared: Option<BallotNumber>,
    /// Whether it was the leader after its last input.
    is_leader: bool,
}

/// A Paxos ballot: the round number and the proposing node.
type BallotNumber = (u64, NodeId);

#[derive(Default)]
struct AdversarySimulation {
    nodes: BTreeMap<NodeId, ScheduledNode>,
    in_flight: VecDeque<MessageInFlight>,
    step: u64,
    timers: u64,
    writes_sent: u64,
    outcome: AdversaryOutcome,
}

impl AdversarySimulation {
    fn new() -> anyhow::Result<Self> {
        let ids: Vec<NodeId> = (1..=NODES).map(|n| format!("n{n}").into()).collect();
        let mut simulation = Self::default();
        for id in &ids {
            let spec = node_spec(id, &ids, &json!({ "election_ms": 50 }));
            let machine = reference::machine("paxos-kv", &spec);
            let node = ScheduledNode {
                machine: machine.context("cannot create the `paxos-kv` state machine")?,
                timers: BTreeMap::new(),
                prepared: None,
                is_leader: false,
            };
            simulation.nodes.insert(id.clone(), node);
        }
        for id in &ids {
            simulation.step_node(id, Input::Start);
        }
        Ok(simulation)
    }

    fn now(&self) -> Nanos {
        self.step * STEP
    }

    /// Delivers all messages that may be delivered, and advances the clocks.
    fn advance_one_step(&mut self, is_adversary_active: bool) -> anyhow::Result<()> {
        while let Some(index) = self.next_deliverable_index(is_adversary_active) {
            if let Some(in_flight) = self.in_flight.remove(index) {
                self.deliver(in_flight);
            }
        }
        self.step += 1;
        anyhow::ensure!(
            self.step < STEPS_MAX,
            "the simulation is stuck: it reached its step limit"
        );
        for id in self.nodes.keys().cloned().collect::<Vec<_>>() {
            self.fire_timers(&id);
        }
        Ok(())
    }

    /// The index of the first message that is not held back.
    fn next_deliverable_index(&self, is_adversary_active: bool) -> Option<usize> {
        let is_deliverable = |in_flight: &MessageInFlight| {
            !is_adversary_active || !self.should_delay(&in_flight.message)
        };
        self.in_flight.iter().position(is_deliverable)
    }

    /// Whether the adversary holds the message back: true if it is from a leader, and its receiver
    /// has not yet seen a higher ballot.
    fn should_delay(&self, message: &Message) -> bool {
        let is_from_leader = matches!(message.body.kind(), "accept" | "heartbeat" | "chosen");
        let ballot: Option<BallotNumber> = message.body.field("ballot").ok();
        let node = self.nodes.get(&message.dest);
        // Once the receiver has promised a higher ballot, it rejects the message, so delivery
        // can no longer cause a decision.
        is_from_leader && node.is_none_or(|node| node.prepared <= ballot)
    }

    fn deliver(&mut self, MessageInFlight { message, sent_at }: MessageInFlight) {
        let outcome = &mut self.outcome;
        outcome.delivered += 1;
        outcome.held_longest = outcome.held_longest.max(self.step - sent_at);
        let dest = message.dest.clone();
        if message.body.kind() == "prepare"
            && let Some(node) = self.nodes.get_mut(&dest)
        {
            let ballot: Option<BallotNumber> = message.body.field("ballot").ok();
            node.prepared = node.prepared.take().max(ballot);
        }
        self.step_node(&dest, Input::Message(message));
    }

    fn fire_timers(&mut self, id: &NodeId) {
        let now = self.now();
        while let Some(node) = self.nodes.get_mut(id)
            && let Some(due) = node.timers.first_entry()
            && due.key().0 <= now
        {
            let timer = due.remove();
            self.step_node(id, Input::Timer(timer));
        }
    }

    fn step_node(&mut self, id: &NodeId, input: Input) {
        let now = self.now();
        let Some(node) = self.nodes.get_mut(id) else {
            return;
        };
        let mut outbox = Outbox::default();
        node.machine.step(input, now, &mut outbox);
        let status = node.machine.status(now);
        let leads = status.role == "leader";
        self.outcome.leaders += u64::from(leads && !std::mem::replace(&mut node.is_leader, leads));
        node.is_leader = leads;
        for (deadline, timer) in outbox.timers {
            self.timers += 1;
            node.timers.insert((deadline, self.timers), timer);
        }
        for (dest, body) in outbox.messages {
            self.route_message(id, dest, body);
        }
    }

    fn route_message(&mut self, src: &NodeId, dest: NodeId, body: MessageBody) {
        let chosen: Option<u64> = body.field("chosen").ok();
        self.outcome.chosen = self.outcome.chosen.max(chosen.unwrap_or_default());
        if !self.nodes.contains_key(&dest) {
            self.outcome.answered += usize::from(body.kind() == "write_ok");
            return;
        }
        let src = src.clone();
        let message = Message { src, dest, body };
        let sent_at = self.step;
        self.in_flight
            .push_back(MessageInFlight { message, sent_at });
    }

    /// Sends a write to each leader, so that there is something to decide.
    fn send_write_to_leaders(&mut self) {
        let leaders = self.nodes.iter().filter(|(_, node)| node.is_leader);
        for id in leaders.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.writes_sent += 1;
            let body = MessageBody::new("write")
                .with("key", "x")
                .with("value", self.writes_sent)
                .with("msg_id", self.writes_sent);
            let message = Message {
                src: format!("c{}", self.writes_sent).into(),
                dest: id.clone(),
                body,
            };
            self.step_node(&id, Input::Message(message));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADERS: u64 = if cfg!(debug_assertions) { 50 } else { 200 };

    #[test]
    fn nothing_is_decided_until_the_adversary_stops() {
        let outcome = keep_undecided(LEADERS).unwrap();
        assert_eq!((outcome.chosen, outcome.answered), (0, 0));
        assert!(outcome.delivered > LEADERS * 4, "{outcome:?}");
        // Only messages of the latest leaders are still held back.
        assert!(outcome.held_longest < 1_000, "{outcome:?}");
        assert!((outcome.held as u64) < LEADERS, "{outcome:?}");
        // The time of a few elections.
        assert!(outcome.decided_after_ms < 1_000, "{outcome:?}");
    }

    #[test]
    fn without_an_adversary_a_leader_decides_at_once() {
        let outcome = keep_undecided(0).unwrap();
        assert!(outcome.decided_after_ms < 200, "{outcome:?}");
    }
}
