//! The interface of a reference node: a state machine without I/O. The runtime feeds it inputs and
//! carries out its outputs; tests do the same step by step. [`ReferenceTarget`] describes a target
//! made of such nodes.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};
use tribunal_results::options::{OptionError, OptionsSchema, decode};
use tribunal_results::{Assumptions, NodeId, OperationKind};

use super::wire::{Message, MessageBody, WireError};
use super::{MemberChange, NodeSpec, PlantedBug, Status, TopologyShape};

/// Nanoseconds on a monotonic clock that starts with the node's process.
pub type Nanos = u64;

/// Nanoseconds in a millisecond.
pub const MILLISECOND: Nanos = 1_000_000;

/// An event that a machine handles.
#[derive(Clone, Debug)]
pub enum Input {
    /// The node starts. All records of its log have been passed to [`Machine::recover`].
    Start,
    /// A message arrived.
    Message(Message),
    /// A timer of the machine is due.
    Timer(u64),
    /// The outgoing connection to a peer came up or went down. A message sent while it is down is
    /// dropped, like a datagram; one sent while it is up may still be lost.
    Link {
        /// The peer.
        peer: NodeId,
        /// Whether there is a connection now.
        up: bool,
    },
}

/// The protocol logic of a node, as a state machine that does no I/O.
pub trait Machine: Send {
    /// Restores one record that was persisted before a restart. Records come in order.
    ///
    /// # Errors
    /// The record passed its checksum, but this machine cannot parse it.
    fn recover(&mut self, record: &[u8]) -> serde_json::Result<()>;

    /// Handles `input` at the time `now`. The state of a running machine changes only here.
    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox);

    /// Receives the wall-clock time, in nanoseconds since 1970, before each step. The time may
    /// jump, and some tests never provide it.
    fn wall(&mut self, _wall: Nanos) {}

    /// Reports whether the node can serve clients at the time `now`, its role and its leader.
    fn status(&self, now: Nanos) -> Status;

    /// If the node replicates a log: how many entries it has applied, and the hash of its state.
    #[doc(hidden)]
    fn applied_state(&self) -> Option<(u64, u64)> {
        None
    }
}

/// The result of handling a message. An error is sent back if the sender is a client.
pub(crate) type HandlerResult = Result<(), WireError>;

/// A machine's method that handles one incoming message.
///
/// # Errors
/// The request is refused or malformed.
pub type MessageHandler<M> = fn(&mut M, &Message, Nanos, &mut Outbox) -> Result<(), WireError>;

/// Dispatches a message to `on_peer` if it is from another node, or to `on_client` otherwise. A
/// peer's `ping` is answered here and reaches neither handler. If the handler fails, its error is
/// sent back only to a client.
pub fn deliver<M>(
    machine: &mut M,
    message: &Message,
    from_peer: bool,
    now: Nanos,
    out: &mut Outbox,
    [on_peer, on_client]: [MessageHandler<M>; 2],
) {
    if from_peer && message.body.kind() == "ping" {
        return out.send(&message.src, MessageBody::new("pong"));
    }
    let handler = if from_peer { on_peer } else { on_client };
    run_handler(message, from_peer, out, |out| {
        handler(machine, message, now, out)
    });
}

/// A machine's method that handles one incoming message, given as its sender and its body.
///
/// # Errors
/// The request is refused or malformed.
pub type BodyHandler<M> =
    fn(&mut M, &NodeId, &MessageBody, Nanos, &mut Outbox) -> Result<(), WireError>;

/// Dispatches a message to `on_peer` or `on_client`. Unlike [`deliver`], it passes a `ping` to the
/// handler too, instead of answering it.
pub fn receive<M>(
    machine: &mut M,
    message: &Message,
    from_peer: bool,
    now: Nanos,
    out: &mut Outbox,
    [on_peer, on_client]: [BodyHandler<M>; 2],
) {
    let handler = if from_peer { on_peer } else { on_client };
    run_handler(message, from_peer, out, |out| {
        handler(machine, &message.src, &message.body, now, out)
    });
}

/// Runs a handler and sends its error to the client. Peers get no errors, since two nodes could
/// bounce them back and forth forever.
fn run_handler(
    message: &Message,
    from_peer: bool,
    out: &mut Outbox,
    handle: impl FnOnce(&mut Outbox) -> Result<(), WireError>,
) {
    let Message { src, body, .. } = message;
    // Never reply to an error, which could start an endless exchange.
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
    /// Timers to set: the deadline, and the id that [`Input::Timer`] will carry.
    pub timers: Vec<(Nanos, u64)>,
}

impl Outbox {
    /// Appends a record to the log. It is durable before any message is sent.
    pub fn persist(&mut self, record: &impl Serialize) {
        self.records.push(json!(record).to_string().into_bytes());
    }

    /// Replaces the whole log, including records still in this outbox, with `records`. The
    /// replacement is atomic: a crash leaves either the old log or the new one.
    pub fn compact<R: Serialize>(&mut self, records: impl IntoIterator<Item = R>) {
        self.records.clear();
        let encode = |record| json!(record).to_string().into_bytes();
        self.compacted = Some(records.into_iter().map(encode).collect());
    }

    /// Sends a message. A client receives it on the connection that it used last.
    pub fn send(&mut self, dest: &NodeId, body: MessageBody) {
        self.messages.push((dest.clone(), body));
    }

    /// Removes and returns the first message that node `id` addressed to itself, so that the node
    /// can handle the message without the network.
    pub fn to_itself(&mut self, id: &NodeId) -> Option<Message> {
        let position = self.messages.iter().position(|(dest, _)| dest == id)?;
        let (dest, body) = self.messages.remove(position);
        let src = id.clone();
        Some(Message { src, dest, body })
    }

    /// Sets a timer: the machine receives [`Input::Timer`] with `id` at the time `at` or soon
    /// after, never before. Timers cannot be cancelled, so a machine must ignore those that it no
    /// longer needs.
    pub fn timer(&mut self, at: Nanos, id: u64) {
        self.timers.push((at, id));
    }
}

/// Describes a built-in target, whose nodes are run by the `tribunal` executable itself. The
/// undocumented fields correspond to those of [`TargetFacts`](crate::target::TargetFacts) with the
/// same names.
#[allow(
    missing_docs,
    reason = "fields need no docs: the fields of `TargetFacts` with the same names have them"
)]
pub struct ReferenceTarget {
    pub name: &'static str,
    pub about: &'static str,
    pub claims: &'static str,
    pub operations: &'static [OperationKind],
    pub survives: &'static [&'static str],
    pub shape: TopologyShape,
    pub bugs: &'static [PlantedBug],
    /// Parses the target's JSON options. Set this field to [`configure::<T>`](configure), where `T`
    /// is the target's options type.
    pub configure: fn(&Json) -> Result<Box<dyn NodeOptions>, OptionError>,
    /// Builds the request that adds or removes a member, if the target supports membership changes.
    pub change_members: Option<fn(&MemberChange) -> MessageBody>,
}

/// The options of a reference target.
pub trait NodeOptions {
    /// Records in `assume` the guarantees that checkers may rely on with these options.
    fn assume(&self, _assume: &mut Assumptions) {}

    /// Whether nodes report their log position and the hash of their state.
    #[doc(hidden)]
    fn has_replica_report(&self) -> bool {
        false
    }

    /// Describes the options for editors and the reference. Every built-in target must do so.
    #[doc(hidden)]
    fn options_schema(&self) -> Option<OptionsSchema> {
        None
    }

    /// Creates the state machine of the node that `spec` describes. The caller has already checked
    /// that `spec.bug`, if set, names a planted bug of this target.
    ///
    /// # Errors
    /// Fails if an option is invalid for this node. The error names the option and the reason.
    fn machine(&self, spec: &NodeSpec) -> Result<Box<dyn Machine>, OptionError>;
}

/// Parses a target's JSON options as a `T`, for [`ReferenceTarget::configure`].
///
/// # Errors
/// Fails if an option is invalid. The error names the option and the reason.
pub fn configure<T>(options: &Json) -> Result<Box<dyn NodeOptions>, OptionError>
where
    T: NodeOptions + DeserializeOwned + 'static,
{
    decode::<T>(options).map(|options| Box::new(options) as Box<dyn NodeOptions>)
}
