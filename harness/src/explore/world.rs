//! Nodes, connections and clients in virtual time.

mod leader_adversary;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use serde_json::Value as Json;
use tribunal_results::{Nanos, NodeId, Operation, Outcome, Reason};
use tribunal_targets::NodeSpec;
use tribunal_targets::node::wire::{Message, MessageBody};
use tribunal_targets::node::{Input, MILLISECOND, Machine, MemberChange, NO_FSYNC, Outbox, Status};
use tribunal_targets::reference::client;
use tribunal_targets::target::unknown;
use tribunal_workloads::generator::simulate::{SimulatedRequest, SimulatedSystem};

use self::leader_adversary::LeaderAdversary;
use super::case::{Case, node_spec, option_error};
use super::faults::{self, DOWNTIME, MessageDelivery, MessageFaults, SimulatedFault};

/// If crashes are enabled, a node crashes during one in this many of its steps, on average.
const STEPS_PER_CRASH: u32 = 4_000;

/// An event in the simulation's queue. Nodes are identified by index; the index after the last node
/// stands for all clients.
enum ScheduledEvent {
    /// A message arrives. The connection number tells whether the connection was reset since the
    /// message was sent.
    Delivery {
        from: usize,
        to: usize,
        connection: u64,
        message: Message,
    },
    Reply {
        msg_id: u64,
        body: MessageBody,
    },
    Timeout {
        msg_id: u64,
    },
    Timer {
        node: usize,
        incarnation: u64,
        id: u64,
    },
    Fault(SimulatedFault),
    Start {
        node: usize,
    },
    Connect {
        from: usize,
        to: usize,
    },
}

struct SimulatedNode {
    id: NodeId,
    /// `None` while it is down.
    machine: Option<Box<dyn Machine>>,
    log: Vec<Vec<u8>>,
    /// Incremented by each crash, which invalidates the node's timers.
    incarnation: u64,
    started_at: Nanos,
    paused_until: Nanos,
}

impl SimulatedNode {
    const fn new(id: NodeId) -> Self {
        Self {
            id,
            machine: None,
            log: Vec::new(),
            incarnation: 0,
            started_at: 0,
            paused_until: 0,
        }
    }
}

/// A connection in one direction. Its messages arrive in order.
#[derive(Clone, Copy, Default)]
struct SimulatedConnection {
    number: u64,
    up: bool,
    last_arrival: Nanos,
    held_until: Nanos,
    extra_latency: Nanos,
}

struct PendingOperation {
    thread: usize,
    process: u64,
    node: usize,
    operation: Operation,
}

pub(super) struct World<'c> {
    case: &'c Case,
    rng: Pcg64Mcg,
    messages: MessageFaults,
    /// Whether a node may crash in the middle of a step, after only some of its log writes and
    /// messages.
    crashes: bool,
    changes_members: bool,
    adversary: Option<LeaderAdversary>,
    /// Whether all faults have ended.
    is_healed: bool,
    now: Nanos,
    nodes: Vec<SimulatedNode>,
    connections: BTreeMap<(usize, usize), SimulatedConnection>,
    /// Events by time. The counter breaks ties, which keeps the order deterministic.
    queue: BTreeMap<(Nanos, u64), ScheduledEvent>,
    counter: u64,
    pending: HashMap<u64, PendingOperation>,
    /// The number of operations that each client thread has invoked.
    operation_counts: HashMap<usize, u64>,
    /// The context that each process sends with its requests.
    contexts: HashMap<u64, Json>,
    completions: VecDeque<(usize, Nanos, Outcome)>,
    /// Why a node could not recover from its own log.
    failure: Option<anyhow::Error>,
}

impl<'c> World<'c> {
    /// Schedules the start of all nodes, and the faults. The adversary adds more as they run.
    pub(super) fn new(case: &'c Case, seed: u64, with_adversary: bool) -> anyhow::Result<Self> {
        let mut rng = Pcg64Mcg::seed_from_u64(seed);
        let allowed = case.allowed_faults();
        let faults = faults::random_schedule(&mut rng, &allowed, case.nodes, case.time);
        let messages = MessageFaults::random(&mut rng, &allowed);
        let nodes = (0..case.nodes).map(|n| SimulatedNode::new(format!("n{}", n + 1).into()));
        let mut world = Self {
            case,
            rng,
            messages,
            crashes: allowed.contains(&"kill"),
            changes_members: allowed.contains(&"add-node"),
            adversary: with_adversary.then(LeaderAdversary::default),
            is_healed: false,
            now: 0,
            nodes: nodes.collect(),
            connections: BTreeMap::new(),
            queue: BTreeMap::new(),
            counter: 0,
            pending: HashMap::new(),
            operation_counts: HashMap::new(),
            contexts: HashMap::new(),
            completions: VecDeque::new(),
            failure: None,
        };
        for node in 0..case.nodes {
            // Created once here, so that a wrong option is reported as an error.
            world.build_machine(node)?;
            world.schedule(0, ScheduledEvent::Start { node });
        }
        for (at, fault) in faults {
            world.schedule_fault(at, fault);
        }
        Ok(world)
    }

    /// Fails if a node could not recover from its own log.
    pub(super) fn check_recovery(self) -> anyhow::Result<()> {
        self.failure.map_or(Ok(()), Err)
    }

    pub(super) fn node_ids(&self) -> Vec<NodeId> {
        self.nodes.iter().map(|node| node.id.clone()).collect()
    }

    /// Heals all faults. Returns the time at which the final operations may start: `settle` after
    /// the last pause or delay expires.
    pub(super) fn heal_all_faults(&mut self, settle: Nanos) -> Nanos {
        self.queue
            .retain(|_, event| !matches!(event, ScheduledEvent::Fault(_)));
        let pauses = self.nodes.iter().map(|node| node.paused_until);
        let holds = self.connections.values().map(|c| c.held_until);
        let healed_at = pauses.chain(holds).fold(self.now, Nanos::max);
        self.is_healed = true;
        self.heal_all_links();
        // The final operations number their processes from 0 again, and must not inherit the
        // contexts of earlier processes.
        self.contexts.clear();
        healed_at + settle
    }

    fn schedule(&mut self, time: Nanos, event: ScheduledEvent) {
        self.counter += 1;
        self.queue.insert((time, self.counter), event);
    }

    fn schedule_fault(&mut self, time: Nanos, fault: SimulatedFault) {
        self.schedule(time, ScheduledEvent::Fault(fault));
    }

    /// Samples the latency of a message: under 2 ms, but up to 60 ms for one message in 20.
    fn random_latency(&mut self) -> Nanos {
        match self.rng.random_range(0..20) {
            0 => self.rng.random_range(1..60) * MILLISECOND,
            _ => self.rng.random_range(50_000..2_000_000),
        }
    }

    fn run_until(&mut self, time: Nanos) {
        while let Some((&(at, _), _)) = self.queue.first_key_value()
            && at <= time
        {
            self.now = at;
            if let Some((_, event)) = self.queue.pop_first() {
                self.handle_event(event);
            }
        }
        self.now = time;
    }

    fn handle_event(&mut self, event: ScheduledEvent) {
        match event {
            // A paused node receives its messages and timers when it resumes.
            ScheduledEvent::Delivery { to, .. } | ScheduledEvent::Timer { node: to, .. }
                if self.nodes[to].paused_until > self.now =>
            {
                self.schedule(self.nodes[to].paused_until, event);
            }
            ScheduledEvent::Delivery {
                from,
                to,
                connection,
                message,
            } => {
                // A message that was in flight when its connection was reset may still arrive.
                let is_from_node = from < self.nodes.len();
                let is_stale = is_from_node && self.connection(from, to).number != connection;
                if !is_stale || self.rng.random::<bool>() {
                    self.step_node(to, Input::Message(message));
                }
            }
            ScheduledEvent::Reply { msg_id, body } => {
                if let Some(pending) = self.pending.remove(&msg_id) {
                    if let Some(context) = body.json(client::CONTEXT) {
                        self.contexts.insert(pending.process, context.clone());
                    }
                    let outcome = client::outcome(&pending.operation, &body);
                    self.completions
                        .push_back((pending.thread, self.now, outcome));
                }
            }
            ScheduledEvent::Timeout { msg_id } => self.complete_indeterminate(msg_id, "timeout"),
            ScheduledEvent::Timer {
                node,
                incarnation,
                id,
            } => {
                if self.nodes[node].incarnation == incarnation {
                    self.step_node(node, Input::Timer(id));
                }
            }
            ScheduledEvent::Fault(fault) if self.should_skip_fault(fault) => {}
            ScheduledEvent::Fault(fault) => self.inject_fault(fault),
            ScheduledEvent::Start { node } => self.start_node(node),
            ScheduledEvent::Connect { from, to } => self.connect(from, to),
        }
    }

    fn inject_fault(&mut self, fault: SimulatedFault) {
        match fault {
            SimulatedFault::Crash { node, down } => self.crash_node(node, down),
            // Do not extend a pause: newer events would overtake the events that are already queued
            // for the end of the current pause.
            SimulatedFault::Pause { node, until } => {
                let paused_until = &mut self.nodes[node].paused_until;
                if *paused_until <= self.now {
                    *paused_until = until;
                }
            }
            SimulatedFault::Hold { from, to, until } => {
                self.connection(from, to).held_until = until
            }
            SimulatedFault::Isolate { node, until } => {
                for other in self.other_nodes(node) {
                    self.connection(node, other).held_until = until;
                    self.connection(other, node).held_until = until;
                }
            }
            SimulatedFault::Reset { from, to } => self.reset_connection(from, to),
            SimulatedFault::ChangeMembers { via, node, add } => self.change_members(via, node, add),
            SimulatedFault::Disconnect { node } => self.isolate_node(node),
            SimulatedFault::Reconnect { node } => self.reconnect_node(node),
            SimulatedFault::CutLink { node, other } => self.partition_link(node, other),
            SimulatedFault::HealLink { node, other } => self.heal_link(node, other),
        }
    }

    /// Asks node `via` to add `node` to the cluster, or to remove it if `add` is false. Node `via`
    /// may reject the request.
    fn change_members(&mut self, via: usize, node: usize, add: bool) {
        let change = self.case.target.reference().and_then(|r| r.change_members);
        let Some(change) = change else {
            return;
        };
        let member = self.nodes[node].id.clone();
        let message = Message {
            src: "nemesis".into(),
            dest: self.nodes[via].id.clone(),
            body: change(&match add {
                true => MemberChange::Add(member),
                false => MemberChange::Remove(member),
            }),
        };
        self.step_node(via, Input::Message(message));
    }

    /// Creates the machine of a node, and replays its log.
    fn build_machine(&self, node: usize) -> anyhow::Result<Box<dyn Machine>> {
        let spec = NodeSpec {
            bug: self.case.bug.map(|bug| bug.name.to_owned()),
            ..node_spec(&self.nodes[node].id, &self.node_ids(), &self.case.options)
        };
        let target = self.case.target;
        let reference = target.reference().ok_or_else(|| {
            let name = target.name();
            anyhow::anyhow!("{name} has no state machine: its `Target::reference` returns `None`")
        })?;
        let options = (reference.configure)(&spec.options).map_err(option_error)?;
        let mut machine = options.machine(&spec).map_err(option_error)?;
        for record in &self.nodes[node].log {
            machine.recover(record)?;
        }
        Ok(machine)
    }

    fn start_node(&mut self, node: usize) {
        match self.build_machine(node) {
            Ok(machine) => self.nodes[node].machine = Some(machine),
            Err(error) => return self.failure = Some(error),
        }
        self.nodes[node].started_at = self.now;
        self.step_node(node, Input::Start);
        self.attack_after_restart(node);
        for to in self.other_nodes(node) {
            self.schedule(self.now, ScheduledEvent::Connect { from: node, to });
        }
    }

    /// The status that a node reports, or `None` while it is down.
    fn node_status(&self, node: usize) -> Option<Status> {
        let node = &self.nodes[node];
        let machine = node.machine.as_ref()?;
        Some(machine.status(self.now - node.started_at))
    }

    fn other_nodes(&self, node: usize) -> impl Iterator<Item = usize> + use<> {
        (0..self.nodes.len()).filter(move |other| *other != node)
    }

    fn connection(&mut self, from: usize, to: usize) -> &mut SimulatedConnection {
        self.connections.entry((from, to)).or_default()
    }

    fn connect(&mut self, from: usize, to: usize) {
        let is_reachable = self.nodes[to].machine.is_some();
        if self.nodes[from].machine.is_none() || self.connection(from, to).up {
            return;
        }
        if !is_reachable {
            return self.schedule(self.now + DOWNTIME, ScheduledEvent::Connect { from, to });
        }
        let now = self.now;
        let connection = self.connection(from, to);
        connection.up = true;
        connection.number += 1;
        connection.last_arrival = now;
        let peer = self.nodes[to].id.clone();
        self.step_node(from, Input::Link { peer, up: true });
    }

    fn reset_connection(&mut self, from: usize, to: usize) {
        let connection = self.connection(from, to);
        if !std::mem::replace(&mut connection.up, false) {
            return;
        }
        connection.number += 1;
        self.schedule(self.now + DOWNTIME, ScheduledEvent::Connect { from, to });
        let peer = self.nodes[to].id.clone();
        self.step_node(from, Input::Link { peer, up: false });
    }

    fn crash_node(&mut self, node: usize, downtime: Nanos) {
        let entry = &mut self.nodes[node];
        if entry.machine.take().is_none() {
            return;
        }
        entry.incarnation += 1;
        entry.paused_until = 0;
        // A crash also simulates a power failure. With the no-fsync bug nothing was synced, so the
        // whole log is lost.
        if self.case.bug.is_some_and(|bug| bug.name == NO_FSYNC) {
            entry.log.clear();
        }
        for peer in self.other_nodes(node) {
            self.reset_connection(peer, node);
            self.connection(node, peer).up = false;
            self.connection(node, peer).number += 1;
        }
        let at_node = self
            .pending
            .iter()
            .filter(|(_, pending)| pending.node == node);
        let mut lost: Vec<u64> = at_node.map(|(msg_id, _)| *msg_id).collect();
        // The map's order is random, and the schedule must depend on the seed alone.
        lost.sort_unstable();
        for msg_id in lost {
            self.complete_indeterminate(msg_id, "connection-lost");
        }
        self.schedule(self.now + downtime, ScheduledEvent::Start { node });
    }

    /// Completes an operation whose outcome the client will never learn.
    fn complete_indeterminate(&mut self, msg_id: u64, code: &str) {
        if let Some(pending) = self.pending.remove(&msg_id) {
            let outcome = unknown(&pending.operation, Reason::new(code, ""));
            self.completions
                .push_back((pending.thread, self.now, outcome));
        }
    }

    /// Feeds one input to a node and applies the effects. The node may crash part-way through.
    fn step_node(&mut self, node: usize, input: Input) {
        let entry = &mut self.nodes[node];
        let (incarnation, started_at) = (entry.incarnation, entry.started_at);
        let Some(machine) = &mut entry.machine else {
            return;
        };
        let mut outbox = Outbox::default();
        machine.step(input, self.now - started_at, &mut outbox);
        // The node may crash before all records are durable, or before all messages are sent.
        let may_crash = self.crashes && !self.is_healed;
        let crashes = may_crash && self.rng.random_range(0..STEPS_PER_CRASH) == 0;
        if crashes {
            self.truncate_effects(&mut outbox);
        }
        let should_disconnect = self.attack_after_step(node, &outbox);
        let log = &mut self.nodes[node].log;
        if let Some(compacted) = outbox.compacted.take() {
            *log = compacted;
        }
        log.append(&mut outbox.records);
        for (dest, body) in outbox.messages {
            self.send_message(node, &dest, body);
        }
        for (at, id) in outbox.timers {
            self.schedule(
                started_at + at,
                ScheduledEvent::Timer {
                    node,
                    incarnation,
                    id,
                },
            );
        }
        if crashes {
            self.crash_node(node, DOWNTIME);
        }
        if should_disconnect {
            self.isolate_node(node);
        }
    }

    /// Simulates a crash during a step by keeping only a prefix of its effects.
    fn truncate_effects(&mut self, outbox: &mut Outbox) {
        let records = self.rng.random_range(0..=outbox.records.len());
        let mut durable = records == outbox.records.len();
        if outbox.compacted.is_some() && self.rng.random::<bool>() {
            (outbox.compacted, durable) = (None, false);
            outbox.records.clear();
        }
        outbox.records.truncate(records);
        let messages = self.rng.random_range(0..=outbox.messages.len());
        // The runtime syncs all records before it sends any message.
        outbox.messages.truncate(messages * usize::from(durable));
    }

    fn send_message(&mut self, from: usize, dest: &NodeId, body: MessageBody) {
        let arrival = self.now + self.random_latency();
        let Some(to) = self.nodes.iter().position(|node| node.id == *dest) else {
            if let Some(msg_id) = body.in_reply_to() {
                self.schedule(arrival, ScheduledEvent::Reply { msg_id, body });
            }
            return;
        };
        let message = Message {
            src: self.nodes[from].id.clone(),
            dest: dest.clone(),
            body,
        };
        let delivery = match self.is_healed {
            true => MessageDelivery::RELIABLE,
            false => self.messages.sample_delivery(&mut self.rng),
        };
        for copy in std::iter::repeat_n(message, delivery.copies) {
            let late = delivery.may_reorder && self.rng.random_range(0..20) == 0;
            let extra = self.random_latency() * u64::from(late) * 20;
            self.schedule_delivery(from, to, copy, arrival + extra, delivery.may_reorder);
        }
    }

    /// Schedules the arrival of a message. Drops the message if the connection is down.
    fn schedule_delivery(
        &mut self,
        from: usize,
        to: usize,
        message: Message,
        arrival: Nanos,
        may_reorder: bool,
    ) {
        let connection = self.connection(from, to);
        if !connection.up {
            return;
        }
        let mut at = (arrival + connection.extra_latency).max(connection.held_until + 1);
        if !may_reorder {
            // Like TCP: a message never arrives before an earlier one of its connection.
            at = at.max(connection.last_arrival + 1);
            connection.last_arrival = at;
        }
        let connection = connection.number;
        let event = ScheduledEvent::Delivery {
            from,
            to,
            connection,
            message,
        };
        let unblocked = match &mut self.adversary {
            Some(adversary) => adversary.hold_if_partitioned(from, to, event),
            None => Some(event),
        };
        if let Some(event) = unblocked {
            self.schedule(at, event);
        }
    }
}

impl SimulatedSystem for &mut World<'_> {
    fn ask(&mut self, request: &SimulatedRequest) -> Option<(Nanos, Outcome)> {
        self.run_until(request.time);
        let nth = self.operation_counts.entry(request.thread).or_default();
        let moves_after = self.case.ops_before_node_switch();
        let node = tribunal_workloads::node_of(request.thread, *nth, moves_after, self.nodes.len());
        *nth += 1;
        let latency = self.random_latency();
        if self.nodes[node].machine.is_none() {
            return Some((latency, Outcome::Fail(Reason::new("refused", ""))));
        }
        self.counter += 1;
        let msg_id = self.counter;
        let pending = PendingOperation {
            thread: request.thread,
            process: request.process,
            node,
            operation: request.operation.clone(),
        };
        self.pending.insert(msg_id, pending);
        let body = client::request(&request.operation, Duration::from_nanos(self.case.timeout));
        let body = client::in_context(body, self.contexts.get(&request.process));
        let message = Message {
            src: format!("c{}", request.process).into(),
            dest: self.nodes[node].id.clone(),
            body: body.with("msg_id", msg_id),
        };
        // The request may arrive long after the client has given up.
        let event = ScheduledEvent::Delivery {
            from: self.nodes.len(),
            to: node,
            connection: 0,
            message,
        };
        self.schedule(self.now + latency, event);
        self.schedule(
            self.now + self.case.timeout,
            ScheduledEvent::Timeout { msg_id },
        );
        None
    }

    fn late(&mut self, now: Nanos) -> Option<(usize, Nanos, Outcome)> {
        self.run_until(now);
        self.completions.pop_front()
    }

    fn wakes_at(&self) -> Option<Nanos> {
        // If no operation is in progress, the simulation need not advance until the next request.
        let (&(at, _), _) = self.queue.first_key_value()?;
        (!self.pending.is_empty()).then_some(at)
    }
}
