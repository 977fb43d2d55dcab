//! An index of the operations in a history file, for tools that show only parts of a long history.
//!
//! An entry takes 72 bytes. It has the positions of the operation's events in the file, from which
//! arguments and answers are read when they are shown.

use std::borrow::Cow;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::sync::Arc;

use rustc_hash::FxHashMap;
use serde::Serialize;

use super::plain::FastLineReader;
use super::{BoundedLineReader, LINE_BYTES_MAX, LineTermination, ReadError, parse};
use crate::history::event::{EventBody, EventLine, EventType, HistoryEvent, Process, process_of};
use crate::history::{EventStamp, History, HistoryBuilder};
use crate::{Nanos, Operation, OperationKind, Outcome, Scalar};

earlier_names!(history::journal::index);

/// The highest number of operations in an index.
pub const OPERATIONS_MAX: usize = 4_000_000;
/// Stands for the position of a missing completion.
const NOWHERE: u64 = u64::MAX;

/// The entry of one operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say what they are")]
pub struct IndexedOperation {
    pub index: u64,
    /// Index of the completion; 0 if there is none.
    pub returned: u64,
    pub from: Nanos,
    /// The time of the completion, or of the end of the record.
    pub until: Nanos,
    /// The position of the invocation in the file, in bytes.
    asked_at: u64,
    /// The position of the completion in the file, or [`NOWHERE`].
    ended_at: u64,
    pub process: u64,
    /// The number of the key in [`JournalIndex::keys`].
    pub key: u32,
    /// The number of the node in [`JournalIndex::nodes`].
    pub node: u32,
    pub kind: OperationKind,
    /// 0 ok, 1 fail, 2 info.
    pub outcome: u8,
}

impl IndexedOperation {
    /// Reads the operation and its outcome from the file; `None` if that has changed.
    pub fn read(&self, mut file: impl Read + Seek) -> Option<(Operation, Option<Outcome>)> {
        let asked = HistoryEvent::from_line(line_at(&mut file, self.asked_at)?, None).ok()?;
        let EventBody::Invoke(operation) = asked.body else {
            return None;
        };
        let ended = match self.ended_at {
            NOWHERE => None,
            at => line_at(&mut file, at)
                .and_then(|line| HistoryEvent::from_line(line, Some(&operation)).ok()),
        };
        match ended.map(|event| event.body) {
            Some(EventBody::Complete(_, outcome)) => Some((operation, Some(outcome))),
            _ => Some((operation, None)),
        }
    }
}

fn line_at(file: &mut (impl Read + Seek), at: u64) -> Option<EventLine> {
    file.seek(SeekFrom::Start(at)).ok()?;
    let file = file.take(LINE_BYTES_MAX as u64);
    let mut line = Vec::new();
    let mut file = BufReader::with_capacity(1 << 10, file);
    file.read_until(b'\n', &mut line).ok()?;
    parse(&line).ok()
}

/// Numbers distinct names; 0 is the empty name.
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

/// As the list of all names.
impl Serialize for NameInterner {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.list.serialize(serializer)
    }
}

impl NameInterner {
    /// The number of a name, which is added if it is new.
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

    /// The name with this number.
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
#[expect(missing_docs, reason = "the names say what they are")]
pub struct JournalIndex {
    /// The operations in the order of invocation.
    pub entries: Vec<IndexedOperation>,
    pub keys: NameInterner,
    pub nodes: NameInterner,
    /// A history with the events of the nemesis only.
    pub nemesis: History,
    pub end: Nanos,
    /// Whether operations beyond [`OPERATIONS_MAX`] are missing.
    pub cut: bool,
}

impl JournalIndex {
    /// Indexes a history file. Calls `told` with the position of each event.
    pub fn read(input: impl BufRead, mut told: impl FnMut(u64)) -> io::Result<Self> {
        let mut building = JournalIndexBuilder::default();
        skim(input, 0, |at, line| {
            told(at);
            building.take(at, line);
        })?;
        let mut index = building.index;
        index.nemesis = building.nemesis.finish();
        for entry in &mut index.entries {
            entry.until = entry.until.min(index.end);
        }
        Ok(index)
    }

    /// Finds an operation by the index of its invocation, and returns its place in `entries`.
    pub fn place(&self, index: u64) -> Option<u32> {
        let at = self
            .entries
            .binary_search_by_key(&index, |e| e.index)
            .ok()?;
        u32::try_from(at).ok()
    }

    /// The operation at a place in `entries`.
    pub fn entry(&self, place: u32) -> Option<&IndexedOperation> {
        self.entries.get(place as usize)
    }
}

#[derive(Default)]
struct JournalIndexBuilder {
    index: JournalIndex,
    /// The place of each client's outstanding operation.
    outstanding: FxHashMap<u64, usize>,
    nemesis: HistoryBuilder,
}

impl JournalIndexBuilder {
    fn take(&mut self, at: u64, line: SkimmedLine<'_>) {
        let time = match line {
            SkimmedLine::Nemesis(event) => {
                let time = event.time;
                self.nemesis.skip_to(event.index);
                // Events that break a rule are not shown.
                let _refused = self.nemesis.push(event);
                time
            }
            SkimmedLine::Client(event) => {
                match event.kind {
                    EventType::Invoke => self.invoke(at, &event),
                    _ => self.complete(at, &event),
                }
                event.stamp.time
            }
        };
        self.index.end = self.index.end.max(time);
    }

    fn invoke(&mut self, at: u64, event: &SkimmedClientEvent<'_>) {
        let index = &mut self.index;
        if index.entries.len() >= OPERATIONS_MAX {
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
            asked_at: at,
            ended_at: NOWHERE,
            process: event.process,
            key,
            node: index.nodes.number(event.node.as_deref().unwrap_or("")),
            kind: event.f,
            outcome: 2,
        });
    }

    fn complete(&mut self, at: u64, event: &SkimmedClientEvent<'_>) {
        let place = self.outstanding.remove(&event.process);
        let Some(entry) = place.and_then(|place| self.index.entries.get_mut(place)) else {
            return;
        };
        (entry.returned, entry.until) = (event.stamp.index, event.stamp.time);
        entry.ended_at = at;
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

/// The event of a client, without its value.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "the names say what they are")]
pub struct SkimmedClientEvent<'a> {
    pub stamp: EventStamp,
    pub process: u64,
    /// The node to which the client is bound, if any.
    pub node: Option<Cow<'a, str>>,
    /// An invocation, or the kind of completion.
    pub kind: EventType,
    pub f: OperationKind,
    /// The key of the object, if the operation has one.
    pub key: Option<Scalar>,
}

/// Calls `take` with each event and its position in the file. `input` begins at the position `at`.
/// Lines that are not events are ignored. Stops at a line that is too long or has no end yet, and
/// returns its position, from which a later call can continue.
pub fn skim(
    mut input: impl BufRead,
    mut at: u64,
    mut take: impl FnMut(u64, SkimmedLine<'_>),
) -> io::Result<u64> {
    let (mut plain, mut line) = (FastLineReader::default(), Vec::new());
    let mut lines = BoundedLineReader::new(&mut input);
    loop {
        match lines.next(&mut line) {
            Ok(LineTermination::Newline) => {}
            Ok(LineTermination::Cut | LineTermination::Nothing) | Err(ReadError::Line { .. }) => {
                return Ok(at);
            }
            Err(ReadError::Io(e)) => return Err(e),
        }
        let quick = plain.skim(&line).map(SkimmedLine::Client);
        if let Some(skimmed) = quick.or_else(|| parse_any_line(&line)) {
            take(at, skimmed);
        }
        at += line.len() as u64 + 1;
    }
}

fn parse_any_line(line: &[u8]) -> Option<SkimmedLine<'_>> {
    let line: EventLine = parse(line).ok()?;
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
        let index = JournalIndex::read(HISTORY.as_bytes(), |at| bytes = at).unwrap();
        assert!(HISTORY[bytes as usize..].starts_with("{\"index\":5,"));
        let of =
            |entry: &IndexedOperation| (entry.from, entry.until, entry.returned, entry.outcome);
        let entries: Vec<_> = index.entries.iter().map(of).collect();
        assert_eq!(entries, [(10, 12, 3, 1), (11, 14, 0, 2), (14, 14, 0, 2)]);
        let (first, second) = (index.entries[0], index.entries[1]);
        let names = [index.keys.name(first.key), index.keys.name(second.key)];
        assert_eq!(names, ["k", "4"]);
        assert_eq!(index.nodes.name(first.node), "n1");
        assert_eq!((index.place(2), index.place(3)), (Some(1), None));
        assert_eq!(index.nemesis.node_events().len(), 2);

        let (asked, ended) = first.read(io::Cursor::new(HISTORY)).unwrap();
        assert_eq!(asked.to_string(), "write k = 1");
        assert!(matches!(ended, Some(Outcome::Fail(reason)) if reason.code == "refused"));
        let (asked, ended) = second.read(io::Cursor::new(HISTORY)).unwrap();
        assert_eq!((asked.to_string().as_str(), ended), ("read 4", None));
        assert_eq!(first.read(io::Cursor::new("another file")), None);
    }

    /// The events with their positions, and the position at which `skim` stopped.
    fn lines(text: &str) -> (Vec<(u64, String)>, u64) {
        let mut seen = Vec::new();
        let end = skim(text.as_bytes(), 10, |at, line| {
            seen.push((at, format!("{line:?}")));
        });
        (seen, end.unwrap())
    }

    #[test]
    fn a_line_that_was_cut_off_waits_for_its_end() {
        let header = "{\"format\":\"tribunal-history\",\"version\":2}\n\n";
        let event = r#"{"index":0,"time":9,"process":2,"type":"invoke","f":"read","key":"k"}"#;
        let (seen, end) = lines(&format!("{header}{event}\n{event}"));
        let begin = 10 + header.len() as u64;
        assert_eq!(seen.iter().map(|it| it.0).collect::<Vec<_>>(), [begin]);
        assert_eq!(end, begin + event.len() as u64 + 1);
    }

    #[test]
    fn a_line_says_the_same_in_any_order_of_its_fields() {
        let usual = r#"{"index":3,"time":9,"process":2,"node":"n1","type":"ok","f":"read","key":"k","value":[{"x":1}]}"#;
        let other = r#"{"time":9,"index":3,"process":2,"node":"n\u0031","type":"ok","f":"read","key":"k","value":[{"x":1}]}"#;
        let (seen, _) = lines(&format!("{usual}\n{other}\n"));
        assert_eq!(seen[0].1, seen[1].1);
        assert!(seen[0].1.contains("\"n1\""), "{seen:?}");
    }
}
