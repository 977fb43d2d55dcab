//! An adversary that keeps `paxos-kv` from ever deciding, though nothing fails.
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
use tribunal_targets::node::{Input, MILLISECOND, Machine, Outbox};
use tribunal_targets::reference;
use tribunal_targets::wire::{Message, MessageBody};

use super::world::node_spec;

earlier_names!(explore::adversary);

const NODES: usize = 3;
/// Clocks advance by this much between deliveries.
const STEP: Nanos = MILLISECOND;
/// After this many steps, the simulation is considered stuck.
const STEPS_MAX: u64 = 1_000_000;

/// What happened until the adversary stopped, and how long the decision took afterwards.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AdversaryOutcome {
    /// Ballots in which a node became the leader.
    pub leaders: u64,
    /// Messages that were delivered.
    pub delivered: u64,
    /// Messages that were still held back; all others had arrived.
    pub held: usize,
    /// The longest time that a message was held back, in milliseconds.
    pub held_longest: u64,
    /// Slots that a node knew to be chosen.
    pub chosen: u64,
    /// Writes that were acknowledged.
    pub answered: usize,
    /// The time from the end of the adversary until a write was acknowledged, in milliseconds.
    pub decided_after_ms: u64,
}

/// Lets the adversary play until this many leaders were elected, and then stops it.
///
/// # Errors
/// If a node cannot be created, or nothing happens any more.
pub fn keep_undecided(leaders: u64) -> anyhow::Result<AdversaryOutcome> {
    let mut stage = AdversarySimulation::new()?;
    while stage.outcome.leaders < leaders {
        stage.advance(true)?;
        stage.write_at_leader();
    }
    let so_far = AdversaryOutcome {
        held: stage.under_way.len(),
        ..stage.outcome.clone()
    };
    let end = stage.step;
    while stage.outcome.answered == so_far.answered {
        stage.advance(false)?;
        stage.write_at_leader();
    }
    let decided_after_ms = stage.step - end;
    Ok(AdversaryOutcome {
        decided_after_ms,
        ..so_far
    })
}

/// A message that was not delivered yet, and the step in which it was sent.
struct MessageInFlight {
    message: Message,
    since: u64,
}

struct ScheduledNode {
    machine: Box<dyn Machine>,
    timers: BTreeMap<(Nanos, u64), u64>,
    /// The highest ballot of all `prepare` messages that have reached the node.
    prepared: Option<BallotNumber>,
    /// Whether it was the leader after its last input.
    led: bool,
}

/// Round and node.
type BallotNumber = (u64, NodeId);

#[derive(Default)]
struct AdversarySimulation {
    actors: BTreeMap<NodeId, ScheduledNode>,
    under_way: VecDeque<MessageInFlight>,
    step: u64,
    timers: u64,
    asked: u64,
    outcome: AdversaryOutcome,
}

impl AdversarySimulation {
    fn new() -> anyhow::Result<Self> {
        let ids: Vec<NodeId> = (1..=NODES).map(|n| format!("n{n}").into()).collect();
        let mut stage = Self::default();
        for id in &ids {
            let spec = node_spec(id, &ids, &json!({ "election_ms": 50 }));
            let machine = reference::machine("paxos-kv", &spec);
            let actor = ScheduledNode {
                machine: machine.context("no machine for the adversary's nodes")?,
                timers: BTreeMap::new(),
                prepared: None,
                led: false,
            };
            stage.actors.insert(id.clone(), actor);
        }
        for id in &ids {
            stage.act(id, Input::Start);
        }
        Ok(stage)
    }

    fn now(&self) -> Nanos {
        self.step * STEP
    }

    /// Delivers all messages that may be delivered, and advances the clocks.
    fn advance(&mut self, adversary: bool) -> anyhow::Result<()> {
        while let Some(at) = self.next_delivery(adversary) {
            if let Some(under_way) = self.under_way.remove(at) {
                self.deliver(under_way);
            }
        }
        self.step += 1;
        anyhow::ensure!(self.step < STEPS_MAX, "nothing happens any more");
        for id in self.actors.keys().cloned().collect::<Vec<_>>() {
            self.fire_timers(&id);
        }
        Ok(())
    }

    /// The first message that is not held back.
    fn next_delivery(&self, adversary: bool) -> Option<usize> {
        let goes = |under_way: &MessageInFlight| !adversary || !self.holds_back(&under_way.message);
        self.under_way.iter().position(goes)
    }

    /// Whether the message is from a leader, and its receiver knows no higher ballot yet.
    fn holds_back(&self, message: &Message) -> bool {
        let of_leader = matches!(message.body.kind(), "accept" | "heartbeat" | "chosen");
        let ballot: Option<BallotNumber> = message.body.field("ballot").ok();
        let actor = self.actors.get(&message.dest);
        of_leader && actor.is_none_or(|actor| actor.prepared <= ballot)
    }

    fn deliver(&mut self, MessageInFlight { message, since }: MessageInFlight) {
        let outcome = &mut self.outcome;
        outcome.delivered += 1;
        outcome.held_longest = outcome.held_longest.max(self.step - since);
        let dest = message.dest.clone();
        if message.body.kind() == "prepare"
            && let Some(actor) = self.actors.get_mut(&dest)
        {
            let ballot: Option<BallotNumber> = message.body.field("ballot").ok();
            actor.prepared = actor.prepared.take().max(ballot);
        }
        self.act(&dest, Input::Message(message));
    }

    fn fire_timers(&mut self, id: &NodeId) {
        let now = self.now();
        while let Some(actor) = self.actors.get_mut(id)
            && let Some(due) = actor.timers.first_entry()
            && due.key().0 <= now
        {
            let timer = due.remove();
            self.act(id, Input::Timer(timer));
        }
    }

    fn act(&mut self, id: &NodeId, input: Input) {
        let now = self.now();
        let Some(actor) = self.actors.get_mut(id) else {
            return;
        };
        let mut out = Outbox::default();
        actor.machine.step(input, now, &mut out);
        let status = actor.machine.status(now);
        let leads = status.role == "leader";
        self.outcome.leaders += u64::from(leads && !std::mem::replace(&mut actor.led, leads));
        actor.led = leads;
        for (at, timer) in out.timers {
            self.timers += 1;
            actor.timers.insert((at, self.timers), timer);
        }
        for (dest, body) in out.messages {
            self.sent(id, dest, body);
        }
    }

    fn sent(&mut self, src: &NodeId, dest: NodeId, body: MessageBody) {
        let chosen: Option<u64> = body.field("chosen").ok();
        self.outcome.chosen = self.outcome.chosen.max(chosen.unwrap_or_default());
        if !self.actors.contains_key(&dest) {
            self.outcome.answered += usize::from(body.kind() == "write_ok");
            return;
        }
        let src = src.clone();
        let message = Message { src, dest, body };
        let since = self.step;
        self.under_way.push_back(MessageInFlight { message, since });
    }

    /// Sends a write to each leader, so that there is something to decide.
    fn write_at_leader(&mut self) {
        let leaders = self.actors.iter().filter(|(_, actor)| actor.led);
        for id in leaders.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.asked += 1;
            let body = MessageBody::new("write")
                .with("key", "x")
                .with("value", self.asked)
                .with("msg_id", self.asked);
            let message = Message {
                src: format!("c{}", self.asked).into(),
                dest: id.clone(),
                body,
            };
            self.act(&id, Input::Message(message));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADERS: u64 = if cfg!(debug_assertions) { 50 } else { 200 };

    #[test]
    fn with_every_message_delivered_and_no_node_failed_nothing_is_decided_until_the_adversary_stops()
     {
        let undecided = keep_undecided(LEADERS).unwrap();
        assert_eq!((undecided.chosen, undecided.answered), (0, 0));
        assert!(undecided.delivered > LEADERS * 4, "{undecided:?}");
        // Only messages of the latest leaders are still held back.
        assert!(undecided.held_longest < 1_000, "{undecided:?}");
        assert!((undecided.held as u64) < LEADERS, "{undecided:?}");
        // The time of a few elections.
        assert!(undecided.decided_after_ms < 1_000, "{undecided:?}");
    }

    #[test]
    fn without_an_adversary_a_leader_decides_at_once() {
        let undecided = keep_undecided(0).unwrap();
        assert!(undecided.decided_after_ms < 200, "{undecided:?}");
    }
}
