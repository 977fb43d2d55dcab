//! Reads histories that other tools recorded. `FORMAT.md` describes the formats under *Other
//! formats*.
//!
//! To add a format, write a file with an [`ImportFormat`] and add a row to [`FORMATS`].
//!
//! | module | what it does |
//! |---|---|
//! | `decode` | undoes compression and UTF-16 |
//! | `jepsen` (with `fast_edn`), `porcupine`, `awdit`, `dbcop` | the formats |
//! | [`edn`], `json`, `input` | parsers that keep positions |
//! | `entry`, `value`, `words`, `objects` | what Jepsen's events, values and operations mean |
//! | `kafka` | the operations of Jepsen's and Maelstrom's `kafka` workload |
//! | `skipped` | counts what is ignored |
//! | `assemble`, `sessions` | build the history from events, or from sessions without times |

mod assemble;
mod awdit;
mod dbcop;
mod decode;
pub mod edn;
pub(crate) mod entry;
mod fast_edn;
mod input;
mod jepsen;
mod json;
mod kafka;
pub(crate) mod objects;
mod porcupine;
mod sessions;
mod skipped;
pub(crate) mod value;
pub(crate) mod words;

use std::fmt;
use std::io::BufRead;

use crate::history::journal::{self, ReadError};
use crate::history::long::LongHistory;
use crate::history::position::EventPosition;
use crate::{Assumptions, History, InitialState, Nanos};
use assemble::HistoryAssembler;
pub use input::FORM_BYTES_MAX;
pub use objects::ImportedObjectKind;
pub(crate) use value::is_word;

earlier_names!(import);

/// A file format for histories.
#[derive(Debug)]
pub struct ImportFormat {
    /// The name on the command line.
    pub name: &'static str,
    /// A description in one line.
    pub about: &'static str,
    detect: fn(&FileHead<'_>) -> bool,
    read: FormatReader,
}

#[derive(Debug)]
enum FormatReader {
    Whole(fn(&mut dyn BufRead) -> Result<ImportedHistory, ImportError>),
    /// For events that mean what Jepsen's mean.
    Entries(fn(&mut dyn BufRead, &mut HistoryAssembler) -> Result<(), ImportError>),
}

/// Every format. The first whose `detect` accepts a file is used.
pub static FORMATS: [&ImportFormat; 7] = [
    &JSONL,
    &dbcop::FORMAT,
    &awdit::PLUME,
    &awdit::AWDIT,
    &porcupine::FORMAT,
    &jepsen::JSON,
    &jepsen::EDN,
];

static JSONL: ImportFormat = ImportFormat {
    name: "jsonl",
    about: "Tribunal's own: a header, then one JSON object a line",
    detect: detect_jsonl,
    read: FormatReader::Whole(read_jsonl),
};

fn detect_jsonl(head: &FileHead<'_>) -> bool {
    let first = head.text.lines().next().unwrap_or_default();
    // Other tools also use this file name, but their first line is an event.
    let event = first.contains("\"type\"");
    head.is_named(".jsonl") && !event || first.contains(&format!("\"{}\"", journal::FORMAT))
}

fn read_jsonl(input: &mut dyn BufRead) -> Result<ImportedHistory, ImportError> {
    read_journal(input, usize::MAX).map(|(imported, _)| imported)
}

/// Reads our own format. A history of more than `long` calls may be returned in compact form.
fn read_journal(
    input: &mut dyn BufRead,
    long: usize,
) -> Result<(ImportedHistory, Option<LongHistory>), ImportError> {
    let read = journal::read_longer(input, long).map_err(ImportError::Journal)?;
    let journal = read.journal;
    let mut notes: Vec<String> = read.ignored_fields.notes().collect();
    if journal.truncated {
        notes.push("the last line is cut off and left out".to_owned());
    }
    let imported = ImportedHistory {
        history: journal.history,
        assume: journal.header.assume,
        notes,
        timed: true,
        ..ImportedHistory::default()
    };
    Ok((imported, read.long))
}

/// Finds a format by its name.
pub fn find(name: &str) -> Option<&'static ImportFormat> {
    FORMATS.into_iter().find(|format| format.name == name)
}

/// A history, with what its checkers and its user have to know about the import.
#[derive(Debug, Default)]
pub struct ImportedHistory {
    /// The operations, and what the nemesis did if the format has it.
    pub history: History,
    /// What is assumed about its objects and clocks.
    pub assume: Assumptions,
    /// What was ignored or changed, in one sentence each.
    pub notes: Vec<String>,
    /// Whether the events are in real-time order. If not, only the order within each process counts.
    pub timed: bool,
    /// Whether unknown operations of clients were ignored. They may have changed what others read.
    pub partial: bool,
    /// The initial state that the format implies. Reads of it are reads of nothing in the history.
    pub implied: Option<InitialState>,
    /// The positions of the events in the file, if it has no times.
    pub places: EventPositions,
    /// What shows that reads may lag.
    pub marks: EventualMarks,
}

/// What the histories of Maelstrom's eventually consistent workloads have, and ours do not record.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct EventualMarks {
    /// Whether elements were added by `:broadcast`.
    pub has_broadcasts: bool,
    /// When the first operation with `:final?` was invoked; 0 if the file has no times.
    pub final_reads_from: Option<Nanos>,
}

impl ImportedHistory {
    /// Whether the file gives the times of events.
    pub const fn has_times(&self) -> bool {
        self.timed && self.places.places.is_empty()
    }

    /// Replaces missing times by positions in the file: verdicts then name lines.
    pub fn name_places(&mut self) {
        self.places.name(&mut self.history);
    }
}

/// The position of each event in a file without times.
#[derive(Clone, Debug, Default)]
pub struct EventPositions {
    /// By the index of the event.
    places: Vec<(u64, StoredPosition)>,
    /// Whether events share a line. Then their numbers identify them.
    has_shared_lines: bool,
}

#[derive(Clone, Copy, Debug)]
struct StoredPosition {
    line: Option<u64>,
    event: u64,
}

impl EventPositions {
    /// Adds the `event`-th event of the file. Indexes must increase.
    fn note(&mut self, index: u64, at: FileLocation, event: u64) {
        let line = match at {
            FileLocation::Line(line) => Some(line),
            FileLocation::Place(place) => Some(place.line.into()),
            FileLocation::Byte(_) => None,
        };
        let shares = |(_, last): &(u64, StoredPosition)| last.line == line && last.event != event;
        self.has_shared_lines |= line.is_none() || self.places.last().is_some_and(shares);
        self.places.push((index, StoredPosition { line, event }));
    }

    /// Replaces the times of a history by positions.
    fn name(&self, history: &mut History) {
        history.set_times(|index| {
            let at = self
                .places
                .binary_search_by_key(&index, |(index, _)| *index);
            let (_, place) = self.places.get(at.ok()?)?;
            let position = match place.line.filter(|_| !self.has_shared_lines) {
                Some(line) => EventPosition::Line(line),
                None => EventPosition::Event(place.event),
            };
            Some(position.as_time())
        });
    }
}

/// The place of an error in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileLocation {
    /// The number of a line, from 1.
    Line(u64),
    /// A line and a column.
    Place(edn::TextPosition),
    /// The number of a byte, from 0.
    Byte(u64),
}

impl fmt::Display for FileLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(n) => write!(f, "line {n}"),
            Self::Place(place) => place.fmt(f),
            Self::Byte(n) => write!(f, "byte {n}"),
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say what happened")]
pub enum ImportError {
    #[error("cannot read it: {0}")]
    Io(#[from] std::io::Error),
    #[error("it is empty: there is no event to judge")]
    Empty,
    #[error("it is packed with {0}: unpack it first")]
    Packed(&'static str),
    #[error("it begins like no known format; name one of {}", names())]
    Unrecognised,
    #[error("{at}: {reason}")]
    Wrong { at: FileLocation, reason: String },
    #[error(transparent)]
    Journal(ReadError),
}

impl From<edn::EdnError> for ImportError {
    fn from(error: edn::EdnError) -> Self {
        Self::wrong(FileLocation::Place(error.place), error.reason)
    }
}

impl ImportError {
    fn wrong(at: FileLocation, reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self::Wrong { at, reason }
    }
}

fn names() -> String {
    FORMATS.map(|format| format.name).join(", ")
}

/// The beginning of a file, by which its format is detected.
struct FileHead<'a> {
    bytes: &'a [u8],
    text: &'a str,
    name: Option<&'a str>,
}

impl FileHead<'_> {
    /// Whether the file's name has this ending, before `.gz`.
    fn is_named(&self, ending: &str) -> bool {
        let unpacked = |name: &str| name.strip_suffix(".gz").unwrap_or(name).ends_with(ending);
        self.name.is_some_and(unpacked)
    }
}

/// Reads a history. If no format is given, it is detected from the first bytes and the name.
///
/// # Errors
/// If no format accepts the file, or the content does not fit the format.
pub fn read(
    input: impl BufRead,
    name: Option<&str>,
    format: Option<&ImportFormat>,
) -> Result<ImportedHistory, ImportError> {
    read_as(input, name, format, None)
}

/// Like [`read`], for a file in which all objects of `:read` and `:add` are of the given kind.
///
/// # Errors
/// As [`read`], and if an event does not fit that kind.
pub fn read_as(
    input: impl BufRead,
    name: Option<&str>,
    format: Option<&ImportFormat>,
    object: Option<ImportedObjectKind>,
) -> Result<ImportedHistory, ImportError> {
    let (mut whole, format) = open(input, name, format)?;
    format.read(&mut whole, object)
}

/// Like [`read_as`], but a history of Tribunal's with more than a million operations, all on registers,
/// is returned in compact form.
///
/// # Errors
/// As [`read_as`].
pub fn read_long_as(
    input: impl BufRead,
    name: Option<&str>,
    format: Option<&ImportFormat>,
    object: Option<ImportedObjectKind>,
) -> Result<(ImportedHistory, Option<LongHistory>), ImportError> {
    let (mut whole, format) = open(input, name, format)?;
    if format.name != JSONL.name {
        return Ok((format.read(&mut whole, object)?, None));
    }
    read_journal(&mut whole, journal::LONG)
}

/// The unpacked file, and its format.
fn open<'a, R: BufRead + 'a>(
    input: R,
    name: Option<&str>,
    format: Option<&'a ImportFormat>,
) -> Result<(impl BufRead + use<'a, R>, &'a ImportFormat), ImportError> {
    let decode::DecodedFile { head, whole } = decode::decode(input)?;
    let format = match format {
        Some(format) => format,
        None if head.is_empty() => return Err(ImportError::Empty),
        None => detect(&head, name).ok_or(ImportError::Unrecognised)?,
    };
    Ok((whole, format))
}

impl ImportFormat {
    fn read(
        &self,
        whole: &mut dyn BufRead,
        object: Option<ImportedObjectKind>,
    ) -> Result<ImportedHistory, ImportError> {
        match self.read {
            FormatReader::Whole(read) => read(whole),
            FormatReader::Entries(read) => {
                let mut assembly = HistoryAssembler::new(object);
                read(whole, &mut assembly)?;
                assembly.finish()
            }
        }
    }
}

/// Detects a format from the first bytes of a file and its name.
pub fn detect(bytes: &[u8], name: Option<&str>) -> Option<&'static ImportFormat> {
    let valid = match std::str::from_utf8(bytes) {
        Ok(_) => bytes.len(),
        // The last character may be incomplete.
        Err(e) => e.valid_up_to(),
    };
    let text = bytes.get(..valid).and_then(|b| str::from_utf8(b).ok());
    let text = text.unwrap_or_default().trim_start();
    let head = FileHead { bytes, text, name };
    FORMATS.into_iter().find(|format| (format.detect)(&head))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(bytes: &[u8], name: Option<&str>) -> Option<&'static str> {
        detect(bytes, name).map(|format| format.name)
    }

    #[test]
    fn formats_are_told_by_their_first_bytes() {
        let header = br#"{"format":"tribunal-history","version":1}"#;
        assert_eq!(told(header, None), Some("jsonl"));
        assert_eq!(told(header, Some("history.json")), Some("jsonl"));
        let log = b"INFO  jepsen.util - 0\t:invoke\t:read\tnil\n";
        assert_eq!(told(log, None), Some("porcupine"));
        assert_eq!(told(b"0 :invoke :read nil", None), Some("porcupine"));
        assert_eq!(told(b"[{\"type\": \"invoke\"", None), Some("jepsen-json"));
        assert_eq!(told(b" {\"process\": 1", None), Some("jepsen-json"));
        assert_eq!(told(b"[{:type :invoke", None), Some("jepsen-edn"));
        assert_eq!(told(b"; mine\n{:f :read}", None), Some("jepsen-edn"));
        assert_eq!(
            told(b"#jepsen.history.Op{:f :read}", None),
            Some("jepsen-edn")
        );
    }

    #[test]
    fn a_name_tells_what_first_bytes_do_not() {
        assert_eq!(told(b"", Some("history.jsonl")), Some("jsonl"));
        assert_eq!(told(b"[]", Some("history.edn")), Some("jepsen-edn"));
        assert_eq!(told(b"[]", Some("history.json")), Some("jepsen-json"));
        assert_eq!(told(b"", Some("etcd.log")), Some("porcupine"));
        assert_eq!(told(b"", None), None);
        assert_eq!(told(b"[]", None), None);
        assert_eq!(told(b"\xff\xfe\x00", Some("history")), None);
        assert_eq!(told(b"hello world", Some("notes.txt")), None);
    }

    #[test]
    fn bytes_that_are_not_utf_8_are_refused_with_their_line() {
        let error = read(&b"{:type :info :process :nemesis}\n\xff"[..], None, None).unwrap_err();
        assert_eq!(error.to_string(), "line 2, column 1: not UTF-8");
    }
}
