//! The journal of messages between nodes: when each was sent, and delivered or lost.
//!
//! A [`FabricJournal`] joins two sources after the nodes have stopped. Nodes record the order of
//! their events and their logical clocks ([`stamp`]). The fabric records when each message was
//! sent, delivered or lost.
//!
//! If the controller itself routes the messages of a target, it writes a [`LineJournal`] during the
//! run. Its events have no clocks, and a node's steps are in the order in which its messages were
//! routed.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::path::Path;
use std::sync::Mutex;

use rustc_hash::FxHashMap;
use serde::Deserialize;
use serde_json::{Map, Value as Json};
use tribunal_nemesis::fabric::Tap;
use tribunal_results::history::journal::index::NameInterner;
use tribunal_results::history::message::{
    ClockReadings, MessageAction, MessageAlteration, MessageEvent, MessageJournalWriter,
    MessageLoss,
};
use tribunal_results::report::text::clip;
use tribunal_results::run::RunDir;
use tribunal_results::text::unquoted;
use tribunal_results::{Nanos, NodeId};
use tribunal_targets::node::stamp::{self, StampedEvent};

use crate::program::clock::RunClock;
use crate::program::lock;

/// How many messages a [`FabricJournal`] tracks. Later ones have no delivery times.
const FABRIC_MESSAGES_MAX: usize = 1 << 22;
const LINE_MESSAGES_MAX: u64 = 1 << 20;
const FLUSH_BYTES: usize = 1 << 16;
/// The maximum length, in characters, of the key or payload that is shown in a message's description.
const SUMMARY_CHARS_MAX: usize = 60;
/// The limits of the search for a key in a message's body: the nesting depth, and the number of
/// elements per list.
const DEPTH_MAX: u32 = 8;
const ELEMENTS_MAX: usize = 8;
/// The fields that hold the payload in those Maelstrom messages that have no key.
const PAYLOAD_FIELDS: [&str; 5] = ["element", "message", "delta", "echo", "txn"];

#[derive(Debug)]
struct JournalFile {
    writer: MessageJournalWriter,
    file: BufWriter<File>,
}

impl JournalFile {
    fn create(path: &Path, nodes: &[NodeId]) -> io::Result<Self> {
        let names = nodes.iter().map(ToString::to_string).collect();
        Ok(Self {
            writer: MessageJournalWriter::new(names)?,
            file: BufWriter::new(File::create(path)?),
        })
    }

    fn append(&mut self, event: &MessageEvent, description: Option<&str>) -> io::Result<()> {
        match description {
            Some(description) => self.writer.append_named(event, description)?,
            None => self.writer.append(event)?,
        }
        self.flush_if_more_than(FLUSH_BYTES)
    }

    fn flush_if_more_than(&mut self, bytes: usize) -> io::Result<()> {
        if self.writer.pending() > bytes {
            self.file.write_all(&self.writer.take())?;
        }
        Ok(())
    }

    fn finish(&mut self) -> io::Result<()> {
        self.flush_if_more_than(0)?;
        self.file.flush()
    }
}

/// What the fabric observes of messages during a run.
#[derive(Debug)]
pub(super) struct FabricJournal {
    clock: RunClock,
    nodes: Vec<NodeId>,
    observed: Mutex<ObservedMessages>,
}

#[derive(Debug, Default)]
struct ObservedMessages {
    messages: FxHashMap<u64, ObservedMessage>,
    /// Messages that the fabric changed, with the time and how.
    alterations: Vec<(u64, Nanos, &'static str)>,
    descriptions: NameInterner,
    /// How many messages were sent after [`FABRIC_MESSAGES_MAX`] was reached, and so have no times.
    untimed: u64,
}

#[derive(Clone, Copy, Debug)]
struct ObservedMessage {
    to: u32,
    description: u32,
    sent: Nanos,
    end: Option<(Nanos, ObservedDelivery)>,
}

#[derive(Clone, Copy, Debug)]
enum ObservedDelivery {
    Delivered,
    Lost(&'static str),
}

impl FabricJournal {
    pub(super) fn new(nodes: &[NodeId], clock: RunClock) -> Self {
        Self {
            clock,
            nodes: nodes.to_vec(),
            observed: Mutex::default(),
        }
    }

    /// Writes the file, when the nodes have stopped.
    pub(super) fn write(&self, dir: &RunDir) -> io::Result<()> {
        let observed = lock(&self.observed);
        if observed.untimed > 0 {
            tracing::warn!(
                "the journal has no times for the last {} messages",
                observed.untimed
            );
        }
        let mut file = JournalFile::create(&dir.messages(), &self.nodes)?;
        let mut nodes = Vec::new();
        for (node_index, id) in self.nodes.iter().enumerate() {
            let events =
                stamp::read_events(&dir.node(id).join("data"), self.nodes.len(), node_index)?;
            nodes.push(observed.assign_times(events).peekable());
        }
        // Merges the events of all nodes by time.
        while let Some((_, node)) = (0..nodes.len())
            .filter_map(|index| Some((nodes.get_mut(index)?.peek()?.0, index)))
            .min()
        {
            let next = nodes.get_mut(node).and_then(Iterator::next);
            if let Some((time, event)) = next {
                observed.write_event(&mut file, node as u32, time, event)?;
            }
        }
        for &(message, time, how) in &observed.alterations {
            let how = how.into();
            let alteration = MessageAlteration { message, time, how };
            file.writer.altered(&alteration)?;
            file.flush_if_more_than(FLUSH_BYTES)?;
        }
        file.finish()
    }

    fn record_delivery(&self, message: u64, end: ObservedDelivery) {
        let now = self.clock.now();
        if let Some(message) = lock(&self.observed).messages.get_mut(&message) {
            message.end = Some((now, end));
        }
    }
}

impl ObservedMessages {
    /// Pairs each event of a node with the time that the fabric observed. An event that was not
    /// observed gets the time of the previous one.
    fn assign_times(
        &self,
        events: impl Iterator<Item = StampedEvent>,
    ) -> impl Iterator<Item = (Nanos, StampedEvent)> {
        let mut last = 0;
        events.map(move |event| {
            let message = self.messages.get(&event.stamp.message);
            let time = match (message, event.sent) {
                (Some(message), true) => Some(message.sent),
                (Some(message), false) => message.end.map(|(time, _)| time),
                (None, _) => None,
            };
            // Times must not decrease, or the merge would reorder this node's events.
            last = time.unwrap_or(last).max(last);
            (last, event)
        })
    }

    fn write_event(
        &self,
        file: &mut JournalFile,
        node: u32,
        time: Nanos,
        event: StampedEvent,
    ) -> io::Result<()> {
        let StampedEvent { stamp, sent, step } = event;
        let message = self.messages.get(&stamp.message);
        let action = match sent {
            true => MessageAction::Send {
                message: stamp.message,
                to: message.map(|message| message.to),
            },
            false => MessageAction::Receive {
                message: stamp.message,
            },
        };
        let clocks = ClockReadings {
            lamport: Some(stamp.lamport),
            vector: Some(stamp.vector.into()),
            ..ClockReadings::default()
        };
        let event = MessageEvent {
            node,
            step,
            time,
            act: action,
            clocks,
        };
        if !sent {
            return file.append(&event, None);
        }
        let description =
            message.map(|sent_message| self.descriptions.name(sent_message.description));
        file.append(&event, description)?;
        let (lost, reason) = match message.map(|message| message.end) {
            Some(Some((time, ObservedDelivery::Lost(reason)))) => (time, reason),
            None if self.messages.len() < FABRIC_MESSAGES_MAX => (time, "it never left its node"),
            _ => return Ok(()),
        };
        Ok(file.writer.lost(&MessageLoss {
            message: stamp.message,
            time: lost,
            why: reason.into(),
        })?)
    }
}

impl Tap for FabricJournal {
    fn sent(&self, _from: &NodeId, to: &NodeId, line: &[u8]) -> Option<u64> {
        let body = serde_json::from_slice::<ObservedLine>(line).ok()?.body;
        let number = body.get("clocks")?.get("message")?.as_u64()?;
        let to = self.nodes.iter().position(|node| node == to)? as u32;
        let now = self.clock.now();
        let mut observed = lock(&self.observed);
        if observed.messages.len() == FABRIC_MESSAGES_MAX {
            observed.untimed += 1;
            return None;
        }
        let message = ObservedMessage {
            to,
            description: observed.descriptions.number(&describe_message(&body)),
            sent: now,
            end: None,
        };
        observed.messages.insert(number, message);
        Some(number)
    }

    fn delivered(&self, message: u64) {
        self.record_delivery(message, ObservedDelivery::Delivered);
    }

    fn lost(&self, message: u64, reason: &'static str) {
        self.record_delivery(message, ObservedDelivery::Lost(reason));
    }

    fn altered(&self, message: u64, how: &'static str) {
        let now = self.clock.now();
        let mut observed = lock(&self.observed);
        if observed.alterations.len() < FABRIC_MESSAGES_MAX {
            observed.alterations.push((message, now, how));
        }
    }
}

#[derive(Deserialize)]
struct ObservedLine {
    body: Map<String, Json>,
}

/// Describes a message by its type and the first key or payload in it, such as `store k3 = 5`.
fn describe_message(body: &Map<String, Json>) -> String {
    let kind = body.get("type").and_then(Json::as_str).unwrap_or_default();
    // The journal separates the message type from the rest by a space, so the type must not contain
    // one.
    let kind = kind.replace(' ', "-");
    let payload = || PAYLOAD_FIELDS.iter().find_map(|field| body.get(*field));
    let object = find_key_summary(body, DEPTH_MAX).or_else(|| payload().map(unquoted));
    match object {
        Some(object) => format!("{kind} {}", clip(&object, SUMMARY_CHARS_MAX)),
        None => kind,
    }
}

fn find_key_summary(body: &Map<String, Json>, depth: u32) -> Option<String> {
    let named = |name: &str| {
        body.get(name)
            .filter(|value| value.is_string() || value.is_number())
    };
    if let Some(key) = named("key").or_else(|| named("lock")).map(unquoted) {
        return Some(match (named("value"), named("from"), named("to")) {
            (Some(value), ..) => format!("{key} = {}", unquoted(value)),
            (None, Some(from), Some(to)) => {
                format!("{key}: {} → {}", unquoted(from), unquoted(to))
            }
            _ => key,
        });
    }
    body.values()
        .find_map(|value| find_nested_summary(value, depth))
}

fn find_nested_summary(value: &Json, depth: u32) -> Option<String> {
    let depth = depth.checked_sub(1)?;
    match value {
        Json::Object(fields) => find_key_summary(fields, depth),
        Json::Array(list) => {
            let mut first = list.iter().take(ELEMENTS_MAX);
            first.find_map(|element| find_nested_summary(element, depth))
        }
        _ => None,
    }
}

/// The journal of a run whose messages the controller routes.
#[derive(Debug)]
pub(super) struct LineJournal {
    clock: RunClock,
    endpoints: Vec<NodeId>,
    writer: Mutex<LineJournalWriter>,
}

#[derive(Debug)]
struct LineJournalWriter {
    file: JournalFile,
    /// The receiver of each message, indexed by message number.
    receivers: Vec<u32>,
    steps: Vec<u64>,
    /// How many messages were left out because the journal had reached its size limit.
    omitted: u64,
    error: Option<io::Error>,
}

#[derive(Deserialize)]
struct CarriedLine<'a> {
    #[serde(borrow, default)]
    src: Cow<'a, str>,
    body: Map<String, Json>,
}

impl LineJournal {
    /// Creates the file. The last endpoint stands for all clients.
    pub(super) fn create(path: &Path, endpoints: &[NodeId], clock: RunClock) -> io::Result<Self> {
        let writer = LineJournalWriter {
            file: JournalFile::create(path, endpoints)?,
            receivers: Vec::new(),
            steps: vec![0; endpoints.len()],
            omitted: 0,
            error: None,
        };
        Ok(Self {
            clock,
            endpoints: endpoints.to_vec(),
            writer: Mutex::new(writer),
        })
    }

    /// Flushes the remaining events.
    ///
    /// # Errors
    /// If anything could not be written, now or before.
    pub(super) fn finish(&self) -> io::Result<()> {
        let mut writer = lock(&self.writer);
        if writer.omitted > 0 {
            tracing::warn!("the journal omits the last {} messages", writer.omitted);
        }
        writer.file.finish()?;
        writer.error.take().map_or(Ok(()), Err)
    }

    fn endpoint_index(&self, endpoint: &NodeId) -> Option<u32> {
        let index = self.endpoints.iter().position(|known| known == endpoint)?;
        u32::try_from(index).ok()
    }
}

impl LineJournalWriter {
    fn record_event(
        &mut self,
        node: u32,
        time: Nanos,
        action: MessageAction,
        description: Option<&str>,
    ) {
        let steps = self.steps.get_mut(node as usize);
        let step = steps.map_or(0, |steps| std::mem::replace(steps, *steps + 1));
        let event = MessageEvent {
            node,
            step,
            time,
            act: action,
            clocks: ClockReadings::default(),
        };
        let result = self.file.append(&event, description);
        self.keep_first_error(result);
    }

    fn keep_first_error(&mut self, result: io::Result<()>) {
        if let Err(error) = result {
            self.error.get_or_insert(error);
        }
    }
}

impl Tap for LineJournal {
    fn sent(&self, from: &NodeId, to: &NodeId, line: &[u8]) -> Option<u64> {
        let (node, receiver) = (self.endpoint_index(from)?, self.endpoint_index(to)?);
        let line: CarriedLine<'_> = serde_json::from_slice(line).ok()?;
        // The sender that a message names must match its endpoint. Clients are exempt: they all
        // share the last endpoint, but each has its own name.
        let is_own = *line.src == **from || node + 1 == self.endpoints.len() as u32;
        let mut description = describe_message(&line.body);
        if !is_own {
            description.push_str(" (in the name of another)");
        }
        let now = self.clock.now();
        let mut writer = lock(&self.writer);
        let message = writer.receivers.len() as u64;
        if message == LINE_MESSAGES_MAX {
            writer.omitted += 1;
            return None;
        }
        writer.receivers.push(receiver);
        let to = Some(receiver);
        let action = MessageAction::Send { message, to };
        writer.record_event(node, now, action, Some(&description));
        Some(message)
    }

    fn delivered(&self, message: u64) {
        let now = self.clock.now();
        let mut writer = lock(&self.writer);
        let index = usize::try_from(message).ok();
        if let Some(receiver) = index.and_then(|index| writer.receivers.get(index).copied()) {
            writer.record_event(receiver, now, MessageAction::Receive { message }, None);
        }
    }

    fn lost(&self, message: u64, reason: &'static str) {
        let (time, reason) = (self.clock.now(), reason.into());
        let mut writer = lock(&self.writer);
        let loss = MessageLoss {
            message,
            time,
            why: reason,
        };
        let result = writer.file.writer.lost(&loss);
        writer.keep_first_error(result.map_err(Into::into));
    }

    fn altered(&self, message: u64, how: &'static str) {
        let (time, how) = (self.clock.now(), how.into());
        let mut writer = lock(&self.writer);
        let alteration = MessageAlteration { message, time, how };
        let result = writer.file.writer.altered(&alteration);
        writer.keep_first_error(result.map_err(Into::into));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribunal_results::history::message;

    #[test]
    fn a_message_is_described_by_its_first_object() {
        let bodies = [
            (r#"{"type":"store","key":"k3","value":5}"#, "store k3 = 5"),
            (r#"{"type":"query","key":7,"value":null}"#, "query 7"),
            (
                r#"{"type":"append","term":2,"entries":[{"op":{"key":"a"}},{"key":"b"}]}"#,
                "append a",
            ),
            (r#"{"type":"two words","entries":[]}"#, "two-words"),
            (
                r#"{"type":"append","entries":[[2,[["n1",7,5,{"write":{"key":"k1","value":4}}]]]]}"#,
                "append k1 = 4",
            ),
            (
                r#"{"type":"cas","key":"k1","from":4,"to":5}"#,
                "cas k1: 4 → 5",
            ),
            (r#"{"type":"broadcast","message":8}"#, "broadcast 8"),
            (
                r#"{"type":"txn","txn":[["r",9,null],["append",9,1]]}"#,
                r#"txn [["r",9,null],["append",9,1]]"#,
            ),
            (r#"{"type":"deep","a":[[[[[[[[{"key":"b"}]]]]]]]]}"#, "deep"),
        ];
        for (body, description) in bodies {
            assert_eq!(
                describe_message(&serde_json::from_str(body).unwrap()),
                description
            );
        }
    }

    #[test]
    fn a_line_journal_reads_back_with_descriptions_and_losses() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("messages.jsonl");
        let ends = ["n1", "n2", "clients"].map(NodeId::from);
        let journal = LineJournal::create(&path, &ends, RunClock::start()).unwrap();
        let line = br#"{"id":1,"src":"c7","dest":"n1","body":{"type":"read"}}"#;
        let request = journal.sent(&ends[2], &ends[0], line).unwrap();
        journal.delivered(request);
        let relayed = journal.sent(&ends[0], &ends[1], line).unwrap();
        journal.altered(relayed, "it was duplicated");
        journal.delivered(relayed);
        journal.delivered(relayed);
        let lost = journal.sent(&ends[1], &ends[0], br#"{"src":"n2","body":{"type":"ok"}}"#);
        journal.lost(lost.unwrap(), "the link was cut");
        assert_eq!(journal.sent(&"n9".into(), &ends[0], line), None);
        journal.finish().unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(text.contains("read (in the name of another)"), "{text}");
        assert!(text.contains("the link was cut"), "{text}");
        let messages = message::read(text.as_bytes()).unwrap();
        assert_eq!(messages.events.len(), 6);
        assert_eq!(messages.losses.len(), 1);
    }
}
