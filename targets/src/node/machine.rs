//! A node as a state machine without I/O, and a reference target as plain data. The runtime feeds
//! the machine inputs and carries out its outputs; tests do the same step by step.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};
use tribunal_results::options::{OptionError, decode};
use tribunal_results::{Assumptions, NodeId, OperationKind};

use super::wire::{Message, MessageBody, WireError};
use super::{MemberChange, NodeSpec, PlantedBug, Status, TopologyShape};

earlier_names!(node::machine);

/// Nanoseconds of one monotonic clock that starts with the node's process.
pub type Nanos = u64;

/// Nanoseconds in a millisecond.
pub const MILLISECOND: Nanos = 1_000_000;

/// An event that a machine handles.
#[derive(Clone, Debug)]
pub enum Input {
    /// The node starts. Every record of its log has gone through [`Machine::recover`].
    Start,
    /// A message arrived.
    Message(Message),
    /// A timer of the machine is due.
    Timer(u64),
    /// Its own connection to a peer came up or went down. A message sent while it is down is
    /// dropped, like a datagram; one sent while it is up may still be lost.
    Link {
        /// The peer.
        peer: NodeId,
        /// Whether there is a connection now.
        up: bool,
    },
}

/// The logic of a node.
pub trait Machine: Send {
    /// Restores one record that was persisted before a restart. Records come in order.
    ///
    /// # Errors
    /// The record is whole, but not one of this machine's.
    fn recover(&mut self, record: &[u8]) -> serde_json::Result<()>;

    /// Handles `input` at the time `now`. Nothing else changes the machine.
    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox);

    /// Receives the time of day, in nanoseconds since 1970, before each step. It may jump, or never
    /// come, as in some tests.
    fn wall(&mut self, _wall: Nanos) {}

    /// Returns the node's status.
    fn status(&self, now: Nanos) -> Status;
}

/// Handles a message for a machine.
///
/// # Errors
/// The request is refused or malformed.
pub type MessageHandler<M> = fn(&mut M, &Message, Nanos, &mut Outbox) -> Result<(), WireError>;

/// Passes a message to a machine: the first handler gets those of peers, the second one those of
/// clients, which are told of errors. Answers pings.
pub fn deliver<M>(
    machine: &mut M,
    message: &Message,
    from_peer: bool,
    now: Nanos,
    out: &mut Outbox,
    [hear, serve]: [MessageHandler<M>; 2],
) {
    if from_peer && message.body.kind() == "ping" {
        return out.send(&message.src, MessageBody::new("pong"));
    }
    let part = if from_peer { hear } else { serve };
    run_handler(message, from_peer, out, |out| {
        part(machine, message, now, out)
    });
}

/// Handles a message for a machine, given its sender and its body.
///
/// # Errors
/// The request is refused or malformed.
pub type BodyHandler<M> =
    fn(&mut M, &NodeId, &MessageBody, Nanos, &mut Outbox) -> Result<(), WireError>;

/// Like [`deliver`], for a machine that answers pings itself.
pub fn receive<M>(
    machine: &mut M,
    message: &Message,
    from_peer: bool,
    now: Nanos,
    out: &mut Outbox,
    [hear, serve]: [BodyHandler<M>; 2],
) {
    let handler = if from_peer { hear } else { serve };
    run_handler(message, from_peer, out, |out| {
        handler(machine, &message.src, &message.body, now, out)
    });
}

/// Runs a handler, and sends its error to a client. Peers get none: they could echo it.
fn run_handler(
    message: &Message,
    from_peer: bool,
    out: &mut Outbox,
    handle: impl FnOnce(&mut Outbox) -> Result<(), WireError>,
) {
    let Message { src, body, .. } = message;
    if body.kind() == "error" {
        return;
    }
    if let Err(error) = handle(out)
        && !from_peer
    {
        out.send(src, error.body().in_reply(body.msg_id()));
    }
}

/// The effects that a machine requests. The runtime sends the messages only after the records are
/// durable, so everything that a message promises survives a crash.
#[derive(Debug, Default)]
pub struct Outbox {
    /// Records that replace the whole log so far; `records` follow them.
    pub compacted: Option<Vec<Vec<u8>>>,
    /// Records to persist, in order.
    pub records: Vec<Vec<u8>>,
    /// Messages to send, in order, each with its receiver.
    pub messages: Vec<(NodeId, MessageBody)>,
    /// Timers to set: the time, and the number that [`Input::Timer`] returns.
    pub timers: Vec<(Nanos, u64)>,
}

impl Outbox {
    /// Adds a record to the log. It is durable before any message leaves.
    pub fn persist(&mut self, record: &impl Serialize) {
        self.records.push(json!(record).to_string().into_bytes());
    }

    /// Replaces the log, and all records added to it so far, by shorter ones. After a crash there
    /// is either the old log or the new one.
    pub fn compact<R: Serialize>(&mut self, records: impl IntoIterator<Item = R>) {
        self.records.clear();
        let bytes = |record| json!(record).to_string().into_bytes();
        self.compacted = Some(records.into_iter().map(bytes).collect());
    }

    /// Sends a message. A client gets it on the connection on which it last spoke.
    pub fn send(&mut self, dest: &NodeId, body: MessageBody) {
        self.messages.push((dest.clone(), body));
    }

    /// Removes the first message that the node `id` sent to itself, without a network.
    pub fn to_itself(&mut self, id: &NodeId) -> Option<Message> {
        let place = self.messages.iter().position(|(dest, _)| dest == id)?;
        let (dest, body) = self.messages.remove(place);
        let src = id.clone();
        Some(Message { src, dest, body })
    }

    /// Requests [`Input::Timer`] with `id` at the time `at` or soon after, never before. Timers
    /// cannot be cancelled: a machine ignores those that it no longer needs.
    pub fn timer(&mut self, at: Nanos, id: u64) {
        self.timers.push((at, id));
    }
}

/// A target whose nodes are this program itself. Fields without a description are the methods of
/// [`Target`](crate::target::Target) with the same names.
#[allow(missing_docs, reason = "they are described where the methods are")]
pub struct ReferenceTarget {
    pub name: &'static str,
    pub about: &'static str,
    pub claims: &'static str,
    pub operations: &'static [OperationKind],
    pub survives: &'static [&'static str],
    pub shape: TopologyShape,
    pub bugs: &'static [PlantedBug],
    /// Parses the options: [`configure`] for their type.
    pub configure: fn(&Json) -> Result<Box<dyn NodeOptions>, OptionError>,
    /// The request that adds or removes a member, if the target supports that.
    pub change_members: Option<fn(&MemberChange) -> MessageBody>,
}

/// The options of a reference target.
pub trait NodeOptions {
    /// Sets what checkers may assume.
    fn assume(&self, _assume: &mut Assumptions) {}

    /// Creates a node's machine. The planted bug in `spec`, if any, is one of the target's.
    ///
    /// # Errors
    /// The path and nature of the first option that does not fit the node.
    fn machine(&self, spec: &NodeSpec) -> Result<Box<dyn Machine>, OptionError>;
}

/// Reads options of type `T`.
///
/// # Errors
/// The path and nature of the first wrong option.
pub fn configure<T>(options: &Json) -> Result<Box<dyn NodeOptions>, OptionError>
where
    T: NodeOptions + DeserializeOwned + 'static,
{
    decode::<T>(options).map(|options| Box::new(options) as Box<dyn NodeOptions>)
}
