//! The message journal: the messages between nodes, and the logical clocks of the nodes.
//!
//! It consists of JSON Lines, which `FORMAT.md` documents. Each event belongs to a node, and `step`
//! orders the events of that node. The lines may be in any order, so nodes can write the journal, or a
//! proxy that reads the timestamps in their messages. [`read`] accepts an incomplete last line.

use std::collections::HashMap;
use std::io::BufRead;

use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

use crate::history::journal::index::NameInterner;
use crate::history::journal::{
    BoundedLineReader, LineTermination, ReadError, append_line, is_whole, parse,
};
use crate::{Nanos, NodeId};

earlier_names!(history::message);

/// The `format` in the first line.
pub const FORMAT: &str = "tribunal-messages";
/// The version of the format that this crate writes and reads.
pub const VERSION: u32 = 1;
/// The highest number of nodes in a journal.
pub const NODES_MAX: usize = 1024;
/// The highest number of lines in a journal.
pub const LINES_MAX: u64 = 1 << 25;

/// A hybrid logical clock (Kulkarni et al. 2014). Ordered as such clocks are: by `wall` first.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema,
)]
#[serde(into = "(u64, u64)", from = "(u64, u64)")]
#[schemars(with = "(u64, u64)")]
pub struct HybridTimestamp {
    /// The largest physical time known, in nanoseconds.
    pub wall: Nanos,
    /// Counts events within it.
    pub logical: u64,
}

impl From<(u64, u64)> for HybridTimestamp {
    fn from((wall, logical): (u64, u64)) -> Self {
        Self { wall, logical }
    }
}

impl From<HybridTimestamp> for (u64, u64) {
    fn from(clock: HybridTimestamp) -> Self {
        (clock.wall, clock.logical)
    }
}

/// The clocks of a node right after an event; `None` for clocks that it does not have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockReadings {
    /// The Lamport clock.
    pub lamport: Option<u64>,
    /// The vector clock, with one entry for each of [`MessageJournal::nodes`].
    pub vector: Option<Box<[u64]>>,
    /// The hybrid logical clock.
    pub hybrid: Option<HybridTimestamp>,
    /// The physical clock, in nanoseconds since an origin that all nodes share.
    pub physical: Option<Nanos>,
}

/// The action of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(
    missing_docs,
    reason = "`message` is the number of the message, unique in the journal"
)]
pub enum MessageAction {
    /// The node sends a message.
    Send {
        message: u64,
        /// The receiver's place in [`MessageJournal::nodes`]; `None` for a broadcast.
        to: Option<u32>,
    },
    /// A message arrives, more than once if it was duplicated.
    Receive { message: u64 },
    /// The node delivers a message to its application, perhaps after a delay.
    Deliver { message: u64 },
    /// An event without a message.
    Local,
}

/// An event of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageEvent {
    /// The node's place in [`MessageJournal::nodes`].
    pub node: u32,
    /// Orders the events of this node. Gaps are allowed.
    pub step: u64,
    /// When it was recorded.
    pub time: Nanos,
    /// What the node did.
    pub act: MessageAction,
    /// The node's clocks after the event.
    pub clocks: ClockReadings,
}

/// The loss of a message, or of a copy of it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say what they are")]
pub struct MessageLoss {
    pub message: u64,
    pub time: Nanos,
    pub why: String,
}

/// A change to a message that still arrived, or to a copy of it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say what they are")]
pub struct MessageAlteration {
    pub message: u64,
    pub time: Nanos,
    pub how: String,
}

/// The content of a message journal. Only the form of each line was checked; checkers do the rest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageJournal {
    /// The nodes, in the order in which vector clocks list them.
    pub nodes: Vec<NodeId>,
    /// The events of all nodes, in the order in which they were recorded.
    pub events: Vec<MessageEvent>,
    /// The lost messages, in the order in which they were recorded.
    pub losses: Vec<MessageLoss>,
    /// Messages that were duplicated, changed or delayed, in the order in which they were recorded.
    pub alterations: Vec<MessageAlteration>,
    /// The kinds of messages, for people.
    pub kinds: MessageKinds,
}

/// The number of distinct texts about messages that are kept.
const TEXTS_MAX: usize = 1 << 20;

/// Descriptions of messages for people: their kinds and their objects, if the journal has them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageKinds {
    texts: NameInterner,
    /// The number of each message's text.
    of: FxHashMap<u64, u32>,
}

impl MessageKinds {
    /// The kind of a message; `None` if the journal does not have it.
    pub fn of(&self, message: u64) -> Option<&str> {
        let text = self.text(message)?;
        Some(text.split_once(' ').map_or(text, |(kind, _)| kind))
    }

    /// The object of a message and its value, such as `k3 = 5`; empty if the journal does not have it.
    pub fn about(&self, message: u64) -> &str {
        let about = self.text(message).and_then(|text| text.split_once(' '));
        about.map_or("", |(_, about)| about)
    }

    fn text(&self, message: u64) -> Option<&str> {
        self.of.get(&message).map(|text| self.texts.name(*text))
    }

    fn note(&mut self, message: u64, text: &str) {
        if self.texts.len() <= TEXTS_MAX || self.texts.find(text).is_some() {
            self.of.insert(message, self.texts.number(text));
        }
    }
}

/// The first line of a message journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[schemars(title = "Tribunal message journal header")]
pub struct MessageJournalHeader {
    /// Always `tribunal-messages`.
    pub format: String,
    /// Version of the format.
    pub version: u32,
    /// The nodes, in the order in which vector clocks list them.
    pub nodes: Vec<String>,
}

/// The `type` of a line.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum MessageType {
    /// A node sent a message.
    Send,
    /// A message arrived.
    Receive,
    /// A message was handed on to the application.
    Deliver,
    /// Something that concerns no message.
    #[default]
    Local,
    /// A message was lost on its way; no event of a node.
    Drop,
    /// A message was doubled, changed or held back on its way; no event of a node.
    Alter,
}

/// The JSON object of a line, field by field.
#[derive(Clone, Debug, Default, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(title = "Tribunal message journal event")]
pub struct MessageLine {
    /// Nanoseconds since the run's origin.
    pub time: Nanos,
    /// What happened.
    #[serde(rename = "type")]
    pub kind: MessageType,
    /// The node that did it; absent of `drop` and `alter`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Its position in the node's own order; absent of `drop` and `alter`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<u64>,
    /// The message's number; absent of `local`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<u64>,
    /// With `send`: the receiver; absent if all are meant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// With `send`: the kind of message, for people; after a blank, what it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub what: Option<String>,
    /// The node's Lamport clock after the event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lamport: Option<u64>,
    /// Its vector clock, one entry for each node of the header.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vector: Option<Box<[u64]>>,
    /// Its hybrid logical clock: physical part in nanoseconds, and counter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hybrid: Option<HybridTimestamp>,
    /// Its physical clock, in nanoseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub physical: Option<Nanos>,
    /// With `drop`: why it was lost. With `alter`: what was done to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

/// Turns events into the bytes of a message journal.
#[derive(Debug)]
pub struct MessageJournalWriter {
    nodes: Vec<String>,
    pending: Vec<u8>,
}

impl MessageJournalWriter {
    /// Begins a file with its header.
    pub fn new(nodes: Vec<String>) -> serde_json::Result<Self> {
        let header = MessageJournalHeader {
            format: FORMAT.into(),
            version: VERSION,
            nodes,
        };
        let mut pending = Vec::new();
        append_line(&mut pending, &header)?;
        Ok(Self {
            nodes: header.nodes,
            pending,
        })
    }

    /// Adds an event.
    ///
    /// # Errors
    /// If the event has no JSON form (it always has one). Then nothing is added.
    pub fn append(&mut self, event: &MessageEvent) -> serde_json::Result<()> {
        self.add(event, None)
    }

    /// Adds the sending of a message: its kind, and perhaps its object, as in `write k3 = 5`.
    pub fn append_named(&mut self, event: &MessageEvent, what: &str) -> serde_json::Result<()> {
        self.add(event, (!what.is_empty()).then(|| what.to_owned()))
    }

    fn add(&mut self, event: &MessageEvent, what: Option<String>) -> serde_json::Result<()> {
        let name = |at: u32| self.nodes.get(at as usize).cloned();
        let (kind, message, to) = match event.act {
            MessageAction::Send { message, to } => {
                (MessageType::Send, Some(message), to.and_then(name))
            }
            MessageAction::Receive { message } => (MessageType::Receive, Some(message), None),
            MessageAction::Deliver { message } => (MessageType::Deliver, Some(message), None),
            MessageAction::Local => (MessageType::Local, None, None),
        };
        let line = MessageLine {
            time: event.time,
            kind,
            node: name(event.node),
            step: Some(event.step),
            message,
            to,
            what,
            lamport: event.clocks.lamport,
            vector: event.clocks.vector.clone(),
            hybrid: event.clocks.hybrid,
            physical: event.clocks.physical,
            why: None,
        };
        append_line(&mut self.pending, &line)
    }

    /// Adds the loss of a message.
    pub fn lost(&mut self, loss: &MessageLoss) -> serde_json::Result<()> {
        self.on_its_way(MessageType::Drop, loss.message, loss.time, &loss.why)
    }

    /// Adds the change of a message.
    pub fn altered(&mut self, alteration: &MessageAlteration) -> serde_json::Result<()> {
        let MessageAlteration { message, time, how } = alteration;
        self.on_its_way(MessageType::Alter, *message, *time, how)
    }

    fn on_its_way(
        &mut self,
        kind: MessageType,
        message: u64,
        time: Nanos,
        why: &str,
    ) -> serde_json::Result<()> {
        let line = MessageLine {
            time,
            kind,
            message: Some(message),
            why: Some(why.to_owned()),
            ..MessageLine::default()
        };
        append_line(&mut self.pending, &line)
    }

    /// The number of bytes that [`take`](Self::take) would return.
    pub const fn pending(&self) -> usize {
        self.pending.len()
    }

    /// Returns the complete lines that were not returned before.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.pending)
    }
}

/// Reads a message journal. An incomplete last line is ignored.
///
/// # Errors
/// The first line that does not fit the format or exceeds [`LINES_MAX`].
pub fn read(mut input: impl BufRead) -> Result<MessageJournal, ReadError> {
    let mut lines = BoundedLineReader::new(&mut input);
    let mut buffer = Vec::new();
    let first = lines.next(&mut buffer)?;
    if first == LineTermination::Nothing {
        return Err(lines.wrong("empty; a message journal begins with its header".into()));
    }
    let header = parse(&buffer).and_then(check_header);
    let header = header.map_err(|reason| lines.wrong(reason))?;
    let mut builder = MessageJournalBuilder::new(header).map_err(|reason| lines.wrong(reason))?;
    let mut cut = first == LineTermination::Cut;
    while !cut {
        match lines.next(&mut buffer)? {
            LineTermination::Nothing => break,
            LineTermination::Cut if !is_whole(&buffer) => cut = true,
            LineTermination::Newline | LineTermination::Cut
                if buffer.iter().all(u8::is_ascii_whitespace) => {}
            LineTermination::Newline | LineTermination::Cut if lines.number() > LINES_MAX => {
                return Err(lines.wrong(format!("more than {LINES_MAX} lines")));
            }
            LineTermination::Newline | LineTermination::Cut => parse(&buffer)
                .and_then(|line| builder.push(line))
                .map_err(|reason| lines.wrong(reason))?,
        }
    }
    Ok(builder.messages)
}

fn check_header(header: MessageJournalHeader) -> Result<MessageJournalHeader, String> {
    if header.format != FORMAT {
        let format = header.format;
        return Err(format!(
            "format is {format:?}; the first line must say \"format\":\"{FORMAT}\""
        ));
    }
    if header.version != VERSION {
        let version = header.version;
        return Err(format!("version {version}; this program reads {VERSION}"));
    }
    if header.nodes.len() > NODES_MAX {
        return Err(format!("more than {NODES_MAX} nodes"));
    }
    Ok(header)
}

struct MessageJournalBuilder {
    places: HashMap<String, u32>,
    messages: MessageJournal,
}

impl MessageJournalBuilder {
    fn new(header: MessageJournalHeader) -> Result<Self, String> {
        let mut places = HashMap::new();
        let mut nodes = Vec::new();
        for (at, name) in (0..).zip(header.nodes) {
            nodes.push(NodeId::from(name.as_str()));
            if let Some(name) = places.insert(name.clone(), at).map(|_| name) {
                return Err(format!("the node {name} is named twice"));
            }
        }
        let messages = MessageJournal {
            nodes,
            ..MessageJournal::default()
        };
        Ok(Self { places, messages })
    }

    fn place(&self, name: &str) -> Result<u32, String> {
        let place = self.places.get(name).copied();
        place.ok_or_else(|| format!("the header names no node {name}"))
    }

    fn push(&mut self, line: MessageLine) -> Result<(), String> {
        if line.kind == MessageType::Drop {
            let (message, time, why) = on_its_way(line)?;
            self.messages
                .losses
                .push(MessageLoss { message, time, why });
            return Ok(());
        }
        if line.kind == MessageType::Alter {
            let (message, time, how) = on_its_way(line)?;
            let alteration = MessageAlteration { message, time, how };
            self.messages.alterations.push(alteration);
            return Ok(());
        }
        let node = line.node.as_deref().ok_or("an event needs a node")?;
        let node = self.place(node)?;
        let to = line.to.as_deref().map(|to| self.place(to)).transpose()?;
        if to.is_some() && line.kind != MessageType::Send {
            return Err("only a send has a receiver".into());
        }
        if line.why.is_some() {
            return Err("only a drop and an alter have a reason".into());
        }
        let entries = line.vector.as_ref().map(|vector| vector.len());
        if let Some(entries) = entries.filter(|&n| n != self.messages.nodes.len()) {
            let nodes = self.messages.nodes.len();
            return Err(format!("a vector of {entries} entries for {nodes} nodes"));
        }
        let act = match (line.kind, line.message) {
            (MessageType::Send, Some(message)) => MessageAction::Send { message, to },
            (MessageType::Receive, Some(message)) => MessageAction::Receive { message },
            (MessageType::Deliver, Some(message)) => MessageAction::Deliver { message },
            (MessageType::Local, None) => MessageAction::Local,
            (MessageType::Local, Some(_)) => return Err("a local event has no message".into()),
            _ => return Err("the message's number is missing".into()),
        };
        if let (MessageAction::Send { message, .. }, Some(what)) = (act, line.what) {
            self.messages.kinds.note(message, &what);
        }
        self.messages.events.push(MessageEvent {
            node,
            step: line.step.ok_or("an event needs its step")?,
            time: line.time,
            act,
            clocks: ClockReadings {
                lamport: line.lamport,
                vector: line.vector,
                hybrid: line.hybrid,
                physical: line.physical,
            },
        });
        Ok(())
    }
}

/// Parses a loss or a change: the number of the message, the time and the reason.
fn on_its_way(line: MessageLine) -> Result<(u64, Nanos, String), String> {
    let clocks = line.lamport.is_some()
        || line.vector.is_some()
        || line.hybrid.is_some()
        || line.physical.is_some();
    if line.node.is_some() || line.step.is_some() || line.to.is_some() || clocks {
        return Err("a drop or alter has a time, a message and a reason only".into());
    }
    let message = line.message.ok_or("the message's number is missing")?;
    Ok((message, line.time, line.why.unwrap_or_default()))
}
