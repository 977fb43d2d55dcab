//! The message journal: the messages between nodes, and the logical clocks of the nodes.
//!
//! The format is JSON Lines, documented in `FORMAT.md`. Each event belongs to a node, and `step`
//! orders the events of that node. Lines may be in any order, so either the nodes or a proxy that
//! reads the timestamps in their messages can write the journal. [`read`] accepts a truncated last
//! line.

use std::collections::HashMap;
use std::io::BufRead;

use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

use crate::history::journal::index::NameInterner;
use crate::history::journal::{
    BoundedLineReader, LineTermination, ReadError, append_json_line, is_complete_json,
    parse_json_line,
};
use crate::{Nanos, NodeId};

/// The value of the field `format` in the header line of a message journal.
pub const FORMAT: &str = "tribunal-messages";
/// The version of the format that this crate writes and reads.
pub const VERSION: u32 = 1;
/// The maximum number of nodes in a journal.
pub const NODES_MAX: usize = 1024;
/// The maximum number of lines in a journal.
pub const LINES_MAX: u64 = 1 << 25;

/// A timestamp of a hybrid logical clock (Kulkarni et al. 2014). Ordered by `wall`, then `logical`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema,
)]
#[serde(into = "(u64, u64)", from = "(u64, u64)")]
#[schemars(with = "(u64, u64)")]
pub struct HybridTimestamp {
    /// The largest physical clock reading that the node has seen, in nanoseconds.
    pub wall: Nanos,
    /// Orders events that have the same `wall`.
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
    reason = "the field `message` needs no docs: it is always the message's unique number"
)]
pub enum MessageAction {
    /// The node sends a message.
    Send {
        message: u64,
        /// The receiver's index in [`MessageJournal::nodes`]; `None` for a broadcast.
        to: Option<u32>,
    },
    /// The node receives a message. A message that the network duplicated is received more than once.
    Receive { message: u64 },
    /// The node delivers a message to its application, perhaps after a delay.
    Deliver { message: u64 },
    /// An event without a message.
    Local,
}

/// An event of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageEvent {
    /// The node's index in [`MessageJournal::nodes`].
    pub node: u32,
    /// The event's sequence number among the events of its node. The numbers increase, but need not
    /// be consecutive.
    pub step: u64,
    /// When it was recorded.
    pub time: Nanos,
    /// What the node did.
    pub act: MessageAction,
    /// The node's clocks after the event.
    pub clocks: ClockReadings,
}

/// A record that the network lost a message, or one copy of a duplicated or broadcast message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    missing_docs,
    reason = "fields with self-explanatory names need no docs"
)]
pub struct MessageLoss {
    pub message: u64,
    pub time: Nanos,
    pub why: String,
}

/// A record that the network duplicated, changed or delayed a message, or a copy of one, without
/// losing it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    missing_docs,
    reason = "fields with self-explanatory names need no docs"
)]
pub struct MessageAlteration {
    pub message: u64,
    pub time: Nanos,
    pub how: String,
}

/// The content of a message journal. Only its syntax is validated; checkers verify the rest.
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
    /// Human-readable descriptions of the messages.
    pub kinds: MessageKinds,
}

/// The maximum number of distinct message descriptions.
const TEXTS_MAX: usize = 1 << 20;

/// Human-readable descriptions of messages: their kinds and subjects, if the journal has them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageKinds {
    texts: NameInterner,
    /// Maps each message to its description in `texts`.
    text_numbers: FxHashMap<u64, u32>,
}

impl MessageKinds {
    /// The kind of a message; `None` if the journal does not have it.
    pub fn of(&self, message: u64) -> Option<&str> {
        let text = self.description(message)?;
        Some(text.split_once(' ').map_or(text, |(kind, _)| kind))
    }

    /// The key and value that a message concerns, such as `k3 = 5`; empty if the journal does not
    /// record them.
    pub fn about(&self, message: u64) -> &str {
        let about = self
            .description(message)
            .and_then(|text| text.split_once(' '));
        about.map_or("", |(_, about)| about)
    }

    fn description(&self, message: u64) -> Option<&str> {
        self.text_numbers
            .get(&message)
            .map(|text| self.texts.name(*text))
    }

    fn insert_description(&mut self, message: u64, text: &str) {
        // Once the table of descriptions is full, no new text is added. A message then gets a
        // description only if the same text is already in the table.
        if self.texts.len() <= TEXTS_MAX || self.texts.find(text).is_some() {
            self.text_numbers.insert(message, self.texts.number(text));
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
    /// A message was delivered to the application.
    Deliver,
    /// A local event, which involves no message.
    #[default]
    Local,
    /// The network lost a message. This event belongs to no node.
    Drop,
    /// The network duplicated, changed or delayed a message. This event belongs to no node.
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
    /// The node at which the event occurred; absent for `drop` and `alter`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The event's position in that node's own order; absent for `drop` and `alter`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<u64>,
    /// The message's number; absent for `local`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<u64>,
    /// With `send`: the receiver; absent for a broadcast.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// With `send`: the kind of message, optionally followed by a space and its subject.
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

/// Serializes events into a buffer for a message journal.
#[derive(Debug)]
pub struct MessageJournalWriter {
    nodes: Vec<String>,
    pending: Vec<u8>,
}

impl MessageJournalWriter {
    /// Creates a writer whose buffer starts with the header.
    pub fn new(nodes: Vec<String>) -> serde_json::Result<Self> {
        let header = MessageJournalHeader {
            format: FORMAT.into(),
            version: VERSION,
            nodes,
        };
        let mut pending = Vec::new();
        append_json_line(&mut pending, &header)?;
        Ok(Self {
            nodes: header.nodes,
            pending,
        })
    }

    /// Adds an event.
    ///
    /// # Errors
    /// If serialization fails, which should never happen. Nothing is added then.
    pub fn append(&mut self, event: &MessageEvent) -> serde_json::Result<()> {
        self.append_event(event, None)
    }

    /// Adds a send event with a description: the message's kind and optional subject, as in `write
    /// k3 = 5`.
    pub fn append_named(
        &mut self,
        event: &MessageEvent,
        description: &str,
    ) -> serde_json::Result<()> {
        self.append_event(
            event,
            (!description.is_empty()).then(|| description.to_owned()),
        )
    }

    fn append_event(
        &mut self,
        event: &MessageEvent,
        description: Option<String>,
    ) -> serde_json::Result<()> {
        let name = |index: u32| self.nodes.get(index as usize).cloned();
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
            what: description,
            lamport: event.clocks.lamport,
            vector: event.clocks.vector.clone(),
            hybrid: event.clocks.hybrid,
            physical: event.clocks.physical,
            why: None,
        };
        append_json_line(&mut self.pending, &line)
    }

    /// Buffers a `drop` event, which records that the network lost a message.
    pub fn lost(&mut self, loss: &MessageLoss) -> serde_json::Result<()> {
        self.append_network_event(MessageType::Drop, loss.message, loss.time, &loss.why)
    }

    /// Buffers an `alter` event, which records that the network changed a message.
    pub fn altered(&mut self, alteration: &MessageAlteration) -> serde_json::Result<()> {
        let MessageAlteration { message, time, how } = alteration;
        self.append_network_event(MessageType::Alter, *message, *time, how)
    }

    fn append_network_event(
        &mut self,
        kind: MessageType,
        message: u64,
        time: Nanos,
        reason: &str,
    ) -> serde_json::Result<()> {
        let line = MessageLine {
            time,
            kind,
            message: Some(message),
            why: Some(reason.to_owned()),
            ..MessageLine::default()
        };
        append_json_line(&mut self.pending, &line)
    }

    /// The number of bytes that [`take`](Self::take) would return.
    pub const fn pending(&self) -> usize {
        self.pending.len()
    }

    /// Removes and returns the buffered lines, which are always complete.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.pending)
    }
}

/// Reads a message journal. An incomplete last line is ignored.
///
/// # Errors
/// If a line does not fit the format, or the journal has more than [`LINES_MAX`] lines.
pub fn read(mut input: impl BufRead) -> Result<MessageJournal, ReadError> {
    let mut lines = BoundedLineReader::new(&mut input);
    let mut buffer = Vec::new();
    let first = lines.read_line(&mut buffer)?;
    if first == LineTermination::EndOfFile {
        return Err(lines.error_at_line(
            "the file is empty; a message journal must start with a header line".into(),
        ));
    }
    let header = parse_json_line(&buffer).and_then(check_header);
    let header = header.map_err(|reason| lines.error_at_line(reason))?;
    let mut builder =
        MessageJournalBuilder::new(header).map_err(|reason| lines.error_at_line(reason))?;
    let mut is_truncated = first == LineTermination::Truncated;
    while !is_truncated {
        match lines.read_line(&mut buffer)? {
            LineTermination::EndOfFile => break,
            LineTermination::Truncated if !is_complete_json(&buffer) => is_truncated = true,
            LineTermination::Newline | LineTermination::Truncated
                if buffer.iter().all(u8::is_ascii_whitespace) => {}
            LineTermination::Newline | LineTermination::Truncated
                if lines.line_number() > LINES_MAX =>
            {
                return Err(
                    lines.error_at_line(format!("the journal has more than {LINES_MAX} lines"))
                );
            }
            LineTermination::Newline | LineTermination::Truncated => parse_json_line(&buffer)
                .and_then(|line| builder.add_line(line))
                .map_err(|reason| lines.error_at_line(reason))?,
        }
    }
    Ok(builder.messages)
}

fn check_header(header: MessageJournalHeader) -> Result<MessageJournalHeader, String> {
    if header.format != FORMAT {
        let format = header.format;
        return Err(format!(
            "format is {format:?}; the first line must contain \"format\":\"{FORMAT}\""
        ));
    }
    if header.version != VERSION {
        let version = header.version;
        return Err(format!(
            "unsupported format version {version}; this release of Tribunal reads version {VERSION}"
        ));
    }
    if header.nodes.len() > NODES_MAX {
        return Err(format!("the header lists more than {NODES_MAX} nodes"));
    }
    Ok(header)
}

struct MessageJournalBuilder {
    node_indexes: HashMap<String, u32>,
    messages: MessageJournal,
}

impl MessageJournalBuilder {
    fn new(header: MessageJournalHeader) -> Result<Self, String> {
        let mut node_indexes = HashMap::new();
        let mut nodes = Vec::new();
        for (index, name) in (0..).zip(header.nodes) {
            nodes.push(NodeId::from(name.as_str()));
            if let Some(name) = node_indexes.insert(name.clone(), index).map(|_| name) {
                return Err(format!("the header lists node {name} twice"));
            }
        }
        let messages = MessageJournal {
            nodes,
            ..MessageJournal::default()
        };
        Ok(Self {
            node_indexes,
            messages,
        })
    }

    fn node_index(&self, name: &str) -> Result<u32, String> {
        let index = self.node_indexes.get(name).copied();
        index.ok_or_else(|| format!("node {name} is not listed in the header"))
    }

    fn add_line(&mut self, line: MessageLine) -> Result<(), String> {
        if line.kind == MessageType::Drop {
            let (message, time, reason) = parse_network_event(line)?;
            self.messages.losses.push(MessageLoss {
                message,
                time,
                why: reason,
            });
            return Ok(());
        }
        if line.kind == MessageType::Alter {
            let (message, time, how) = parse_network_event(line)?;
            let alteration = MessageAlteration { message, time, how };
            self.messages.alterations.push(alteration);
            return Ok(());
        }
        let node = line.node.as_deref().ok_or("missing field `node`")?;
        let node = self.node_index(node)?;
        let to = line
            .to
            .as_deref()
            .map(|to| self.node_index(to))
            .transpose()?;
        if to.is_some() && line.kind != MessageType::Send {
            return Err("`to` is allowed only in send events".into());
        }
        if line.why.is_some() {
            return Err("`why` is allowed only in drop and alter events".into());
        }
        let entries = line.vector.as_ref().map(|vector| vector.len());
        if let Some(entries) = entries.filter(|&n| n != self.messages.nodes.len()) {
            let nodes = self.messages.nodes.len();
            return Err(format!(
                "the vector clock has {entries} entries, but there are {nodes} nodes"
            ));
        }
        let action = match (line.kind, line.message) {
            (MessageType::Send, Some(message)) => MessageAction::Send { message, to },
            (MessageType::Receive, Some(message)) => MessageAction::Receive { message },
            (MessageType::Deliver, Some(message)) => MessageAction::Deliver { message },
            (MessageType::Local, None) => MessageAction::Local,
            (MessageType::Local, Some(_)) => {
                return Err("`message` is not allowed in local events".into());
            }
            _ => return Err("missing field `message`".into()),
        };
        if let (MessageAction::Send { message, .. }, Some(description)) = (action, line.what) {
            self.messages
                .kinds
                .insert_description(message, &description);
        }
        self.messages.events.push(MessageEvent {
            node,
            step: line.step.ok_or("missing field `step`")?,
            time: line.time,
            act: action,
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

/// Parses a `drop` or `alter` line into its message number, time and reason.
fn parse_network_event(line: MessageLine) -> Result<(u64, Nanos, String), String> {
    let has_clocks = line.lamport.is_some()
        || line.vector.is_some()
        || line.hybrid.is_some()
        || line.physical.is_some();
    if line.node.is_some() || line.step.is_some() || line.to.is_some() || has_clocks {
        return Err("drop and alter events must not have `node`, `step`, `to` or clocks".into());
    }
    let message = line.message.ok_or("missing field `message`")?;
    Ok((message, line.time, line.why.unwrap_or_default()))
}
