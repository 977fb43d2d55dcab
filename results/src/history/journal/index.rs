//! An index of the operations in a history file, for tools that show only parts of a long history.
//!
//! Each operation takes 72 bytes in the index. Its argument and answer are not stored. Instead, the
//! index has the file offsets of the operation's events, so that they can be read on demand.

use std::borrow::Cow;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::sync::Arc;

use rustc_hash::FxHashMap;
use serde::Serialize;

use super::fast_path::FastLineReader;
pub use super::fast_path::SkimmedClientEvent;
use super::{BoundedLineReader, LINE_BYTES_MAX, LineTermination, ReadError, parse_event_line};
use crate::history::event::{EventBody, EventLine, EventType, HistoryEvent, Process, process_of};
use crate::history::notes::CallNotes;
use crate::history::usage::CallUsage;
use crate::history::{EventStamp, History, HistoryBuilder};
use crate::{Nanos, Operation, OperationKind, Outcome, Reason, Scalar};

/// The maximum number of operations in an index.
pub const OPERATIONS_MAX: usize = 4_000_000;
/// The sentinel file offset for the completion of an operation that never completed.
const NO_OFFSET: u64 = u64::MAX;

/// The index entry of one operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(
    missing_docs,
    reason = "fields with self-explanatory names need no docs"
)]
pub struct IndexedOperation {
    pub index: u64,
    /// The index of the completion event in the history; 0 if the operation never completed.
    pub returned: u64,
    pub from: Nanos,
    /// The time at which the operation completed. If it never did, this is the time at which the
    /// history ends.
    pub until: Nanos,
    /// The byte offset of the invocation in the file.
    invocation_offset: u64,
    /// The byte offset of the completion in the file, or [`NO_OFFSET`].
    completion_offset: u64,
    pub process: u64,
    /// The operation's key, as its number in [`JournalIndex::keys`].
    pub key: u32,
    /// The node that the operation was sent to, as its number in [`JournalIndex::nodes`].
    pub node: u32,
    pub kind: OperationKind,
    /// The outcome of the operation: 0 for ok, 1 for fail, 2 for info.
    pub outcome: u8,
}

impl IndexedOperation {
    /// Reads the operation, how it used its client, and its outcome; `None` if the file has changed.
    pub fn read(&self, mut file: impl Read + Seek) -> Option<(Operation, CallUsage, Outcome)> {
        let (line, requested) = read_line_at(&mut file, self.invocation_offset)?;
        let EventBody::Invoke(operation) = HistoryEvent::from_line(line, None).ok()?.body else {
            return None;
        };
        let (outcome, reported) = match self.completion_offset {
            NO_OFFSET => (Outcome::Info(Reason::open()), CallUsage::default()),
            offset => {
                let (line, notes) = read_line_at(&mut file, offset)?;
                match HistoryEvent::from_line(line, Some(&operation)).ok()?.body {
                    EventBody::Complete(_, outcome) => (outcome, notes.usage),
                    _ => return None,
                }
            }
        };
        Some((operation, reported.with_request(requested.usage), outcome))
    }
}

fn read_line_at(file: &mut (impl Read + Seek), offset: u64) -> Option<(EventLine, CallNotes)> {
    file.seek(SeekFrom::Start(offset)).ok()?;
    let file = file.take(LINE_BYTES_MAX as u64);
    let mut line = Vec::new();
    let mut file = BufReader::with_capacity(1 << 10, file);
    file.read_until(b'\n', &mut line).ok()?;
    parse_event_line(&line).ok()
}

/// Assigns a number to each distinct name. The empty name is 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameInterner {
    list: Vec<Arc<str>>,
    numbers: FxHashMap<Arc<str>, u32>,
}

impl Default for NameInterner {
    fn default() -> Self {
        let mut names = Self {
            list: Vec::new(),
            numbers: FxHashMap::default(),
        };
        names.number("");
        names
    }
}

/// Serializes as the list of all names.
impl Serialize for NameInterner {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.list.serialize(serializer)
    }
}

impl NameInterner {
    /// Interns a name and returns its number.
    pub fn number(&mut self, name: &str) -> u32 {
        if let Some(&number) = self.numbers.get(name) {
            return number;
        }
        let number = u32::try_from(self.list.len()).unwrap_or(0);
        let name: Arc<str> = name.into();
        self.list.push(Arc::clone(&name));
        self.numbers.insert(name, number);
        number
    }

    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }

    /// Returns the name with this number, or an empty string if there is none.
    pub fn name(&self, number: u32) -> &str {
        self.list.get(number as usize).map_or("", |name| name)
    }

    /// The number of a name, if it occurs.
    pub fn find(&self, name: &str) -> Option<u32> {
        self.numbers.get(name).copied()
    }
}

/// The index of a history file.
#[derive(Debug, Default)]
#[expect(
    missing_docs,
    reason = "fields with self-explanatory names need no docs"
)]
pub struct JournalIndex {
    /// The operations in the order of invocation.
    pub entries: Vec<IndexedOperation>,
    pub keys: NameInterner,
    pub nodes: NameInterner,
    /// A history with the events of the nemesis only.
    pub nemesis: History,
    pub end: Nanos,
    /// Whether the index was truncated at [`OPERATIONS_MAX`] operations.
    pub cut: bool,
}

impl JournalIndex {
    /// Indexes a history file. Calls `on_progress` with the byte offset of each event.
    pub fn read(input: impl BufRead, mut on_progress: impl FnMut(u64)) -> io::Result<Self> {
        let mut builder = JournalIndexBuilder::default();
        skim(input, 0, |offset, line| {
            on_progress(offset);
            builder.add_line(offset, line);
        })?;
        let mut index = builder.index;
        index.nemesis = builder.nemesis.finish();
        // Operations that never completed last until the end of the record.
        for entry in &mut index.entries {
            entry.until = entry.until.min(index.end);
        }
        Ok(index)
    }

    /// Finds an operation by the index of its invocation, and returns its position in `entries`.
    pub fn place(&self, index: u64) -> Option<u32> {
        let position = self
            .entries
            .binary_search_by_key(&index, |e| e.index)
            .ok()?;
        u32::try_from(position).ok()
    }

    /// Returns the operation at `position` in `entries`; `None` if that is out of range.
    pub fn entry(&self, position: u32) -> Option<&IndexedOperation> {
        self.entries.get(position as usize)
    }
}

#[derive(Default)]
struct JournalIndexBuilder {
    index: JournalIndex,
    /// The position in `entries` of each client's outstanding operation.
    outstanding: FxHashMap<u64, usize>,
    nemesis: HistoryBuilder,
}

impl JournalIndexBuilder {
    fn add_line(&mut self, offset: u64, line: SkimmedLine<'_>) {
        let time = match line {
            SkimmedLine::Nemesis(event) => {
                let time = event.time;
                // The builder `nemesis` expects consecutive event indexes, but receives no client
                // events. Tell it to skip their indexes.
                self.nemesis.skip_to_index(event.index);
                // A nemesis event that would make the history malformed is left out of the index.
                let _refused = self.nemesis.push(event);
                time
            }
            SkimmedLine::Client(event) => {
                match event.kind {
                    EventType::Invoke => self.add_invocation(offset, &event),
                    _ => self.add_completion(offset, &event),
                }
                event.stamp.time
            }
        };
        self.index.end = self.index.end.max(time);
    }

    fn add_invocation(&mut self, offset: u64, event: &SkimmedClientEvent<'_>) {
        let index = &mut self.index;
        if index.entries.len() >= OPERATIONS_MAX {
            // The index is full, so drop this operation. Its completion will find no outstanding
            // entry, and will be ignored too.
            index.cut = true;
            return;
        }
        let key = match &event.key {
            None => 0,
            Some(Scalar::Text(text)) => index.keys.number(text),
            Some(Scalar::Int(n)) => index.keys.number(&n.to_string()),
        };
        self.outstanding.insert(event.process, index.entries.len());
        index.entries.push(IndexedOperation {
            index: event.stamp.index,
            returned: 0,
            from: event.stamp.time,
            until: Nanos::MAX,
            invocation_offset: offset,
            completion_offset: NO_OFFSET,
            process: event.process,
            key,
            node: index.nodes.number(event.node.as_deref().unwrap_or("")),
            kind: event.f,
            outcome: 2,
        });
    }

    fn add_completion(&mut self, offset: u64, event: &SkimmedClientEvent<'_>) {
        let position = self.outstanding.remove(&event.process);
        let Some(entry) = position.and_then(|position| self.index.entries.get_mut(position)) else {
            return;
        };
        (entry.returned, entry.until) = (event.stamp.index, event.stamp.time);
        entry.completion_offset = offset;
        entry.outcome = event.kind.outcome_number();
    }
}

/// An event in a history file. Arguments and answers of clients are skipped.
#[derive(Clone, Debug, PartialEq)]
pub enum SkimmedLine<'a> {
    /// The invocation or completion of an operation.
    Client(SkimmedClientEvent<'a>),
    /// A complete event of the nemesis.
    Nemesis(HistoryEvent),
}

/// Calls `visit` with each event and its byte offset in the file. `input` starts at `offset`. Lines
/// that are not events are ignored. Stops at a line that is too long or still incomplete, and
/// returns its offset, from which a later call can resume.
pub fn skim(
    mut input: impl BufRead,
    mut offset: u64,
    mut visit: impl FnMut(u64, SkimmedLine<'_>),
) -> io::Result<u64> {
    let (mut fast_reader, mut line) = (FastLineReader::default(), Vec::new());
    let mut lines = BoundedLineReader::new(&mut input);
    loop {
        match lines.read_line(&mut line) {
            Ok(LineTermination::Newline) => {}
            Ok(LineTermination::Truncated | LineTermination::EndOfFile)
            | Err(ReadError::Line { .. }) => {
                return Ok(offset);
            }
            Err(ReadError::Io(e)) => return Err(e),
        }
        let fast = fast_reader.skim_line(&line).map(SkimmedLine::Client);
        if let Some(skimmed) = fast.or_else(|| skim_with_general_parser(&line)) {
            visit(offset, skimmed);
        }
        offset += line.len() as u64 + 1;
    }
}

fn skim_with_general_parser(line: &[u8]) -> Option<SkimmedLine<'_>> {
    let (line, _) = parse_event_line(line).ok()?;
    match process_of(&line.process).ok()? {
        Process::Nemesis => Some(SkimmedLine::Nemesis(
            HistoryEvent::from_line(line, None).ok()?,
        )),
        Process::Client(process) => Some(SkimmedLine::Client(SkimmedClientEvent {
            stamp: EventStamp {
                index: line.index,
                time: line.time,
            },
            process,
            node: line.node.map(Cow::Owned),
            kind: line.kind,
            f: OperationKind::from_name(&line.f)?,
            key: line.key,
        })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HISTORY: &str = r#"{"format":"tribunal-history","version":2}
{"index":0,"time":5,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"ready"}}
{"index":1,"time":10,"process":0,"node":"n1","type":"invoke","f":"write","key":"k","value":1}
{"index":2,"time":11,"process":7,"type":"invoke","f":"read","key":4}
{"index":3,"time":12,"process":0,"node":"n1","type":"fail","f":"write","key":"k","error":{"code":"refused"}}
{"index":4,"time":13,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"died"}}
{"index":5,"time":14,"process":0,"node":"n1","type":"invoke","f":"write","key":"k","value":2}
"#;

    #[test]
    fn an_entry_takes_72_bytes() {
        assert_eq!(size_of::<IndexedOperation>(), 72);
    }

    #[test]
    fn operations_are_paired_and_read_again_from_the_file() {
        let mut bytes = 0;
        let index = JournalIndex::read(HISTORY.as_bytes(), |offset| bytes = offset).unwrap();
        assert!(HISTORY[bytes as usize..].starts_with("{\"index\":5,"));
        let summary =
            |entry: &IndexedOperation| (entry.from, entry.until, entry.returned, entry.outcome);
        let entries: Vec<_> = index.entries.iter().map(summary).collect();
        assert_eq!(entries, [(10, 12, 3, 1), (11, 14, 0, 2), (14, 14, 0, 2)]);
        let (first, second) = (index.entries[0], index.entries[1]);
        let names = [index.keys.name(first.key), index.keys.name(second.key)];
        assert_eq!(names, ["k", "4"]);
        assert_eq!(index.nodes.name(first.node), "n1");
        assert_eq!((index.place(2), index.place(3)), (Some(1), None));
        assert_eq!(index.nemesis.node_events().len(), 2);

        let (invocation, _, completion) = first.read(io::Cursor::new(HISTORY)).unwrap();
        assert_eq!(invocation.to_string(), "write k = 1");
        assert!(matches!(completion, Outcome::Fail(reason) if reason.code == "refused"));
        let (invocation, _, completion) = second.read(io::Cursor::new(HISTORY)).unwrap();
        assert_eq!(
            (invocation.to_string().as_str(), completion),
            ("read 4", Outcome::Info(Reason::open()))
        );
        assert_eq!(first.read(io::Cursor::new("another file")), None);
    }

    /// The events with their positions, and the position at which `skim` stopped.
    fn skim_text(text: &str) -> (Vec<(u64, String)>, u64) {
        let mut events = Vec::new();
        let end = skim(text.as_bytes(), 10, |offset, line| {
            events.push((offset, format!("{line:?}")));
        });
        (events, end.unwrap())
    }

    #[test]
    fn skim_stops_before_a_truncated_line() {
        let header = "{\"format\":\"tribunal-history\",\"version\":2}\n\n";
        let event = r#"{"index":0,"time":9,"process":2,"type":"invoke","f":"read","key":"k"}"#;
        let (events, end) = skim_text(&format!("{header}{event}\n{event}"));
        let begin = 10 + header.len() as u64;
        assert_eq!(
            events.iter().map(|entry| entry.0).collect::<Vec<_>>(),
            [begin]
        );
        assert_eq!(end, begin + event.len() as u64 + 1);
    }

    #[test]
    fn field_order_does_not_matter() {
        let usual = r#"{"index":3,"time":9,"process":2,"node":"n1","type":"ok","f":"read","key":"k","value":[{"x":1}]}"#;
        let other = r#"{"time":9,"index":3,"process":2,"node":"n\u0031","type":"ok","f":"read","key":"k","value":[{"x":1}]}"#;
        let (events, _) = skim_text(&format!("{usual}\n{other}\n"));
        assert_eq!(events[0].1, events[1].1);
        assert!(events[0].1.contains("\"n1\""), "{events:?}");
    }
}
