//! Reads histories that other tools recorded. `FORMAT.md` describes the formats under *Other
//! formats*.
//!
//! To add a format, write a file with an [`ImportFormat`] and add a row to [`FORMATS`].
//!
//! | module | what it does |
//! |---|---|
//! | `decode` | undoes compression and UTF-16 |
//! | `jepsen` (with `fast_edn` and `fast_event`), `porcupine` (with `log_prefix`), `awdit`, `dbcop` | the formats |
//! | [`edn`], `json`, `input` | parsers that keep positions |
//! | `event`, `value`, `translate`, `objects` | what Jepsen's events, values and operations mean |
//! | `kafka` | the operations of Jepsen's and Maelstrom's `kafka` workload |
//! | `locks` | the owners, fences and re-entries of locks |
//! | `permits` | the permits that named clients certainly hold |
//! | `drains` | drains that answer with a status |
//! | `completions` | adds invocations to a file without any |
//! | `times` | sorts events whose times contradict their order |
//! | `skipped` | counts what is ignored |
//! | `assemble`, `sessions` | build the history from events, or from sessions without times |

mod assemble;
mod awdit;
mod completions;
mod dbcop;
mod decode;
mod drains;
pub mod edn;
pub(crate) mod event;
mod fast_edn;
mod fast_event;
mod input;
mod jepsen;
mod json;
mod kafka;
mod locks;
mod log_prefix;
pub(crate) mod objects;
mod permits;
mod porcupine;
mod sessions;
mod skipped;
mod times;
pub(crate) mod translate;
pub(crate) mod value;

pub use decode::decode_text;

use std::fmt;
use std::io::BufRead;

use crate::history::EventPosition;
use crate::history::journal::{self, ReadError};
use crate::history::long::LongHistory;
use crate::{Assumptions, History, InitialState, Nanos};
use assemble::HistoryAssembler;
pub use input::FORM_BYTES_MAX;
pub use locks::LockHistory;
pub use objects::ImportedObjectKind;
pub(crate) use value::is_portable_keyword;

/// A file format for histories.
#[derive(Debug)]
pub struct ImportFormat {
    /// The name on the command line.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    detect: fn(&FileHead<'_>) -> bool,
    read: FormatReader,
}

#[derive(Debug)]
enum FormatReader {
    /// A function that reads the whole file and builds the history without the assembler.
    Whole(fn(&mut dyn BufRead) -> Result<ImportedHistory, ImportError>),
    /// A function that parses Jepsen-style events and passes them to the assembler, which builds
    /// the history.
    Entries(fn(&mut dyn BufRead, &mut HistoryAssembler) -> Result<(), ImportError>),
}

/// All import formats. The first whose `detect` accepts a file is used.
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
    about: "Tribunal's own format: a header, then one JSON object per line",
    detect: detect_jsonl,
    read: FormatReader::Whole(read_jsonl),
};

fn detect_jsonl(head: &FileHead<'_>) -> bool {
    let first = head.text.lines().next().unwrap_or_default();
    // Other tools also use this file name, but their first line is an event.
    let is_event = first.contains("\"type\"");
    head.has_extension(".jsonl") && !is_event || first.contains(&format!("\"{}\"", journal::FORMAT))
}

fn read_jsonl(input: &mut dyn BufRead) -> Result<ImportedHistory, ImportError> {
    read_journal(input, usize::MAX).map(|(imported, _)| imported)
}

/// Reads Tribunal's own format. A history of more than `long_threshold` calls may be compacted.
fn read_journal(
    input: &mut dyn BufRead,
    long_threshold: usize,
) -> Result<(ImportedHistory, Option<LongHistory>), ImportError> {
    let read =
        journal::read_with_compaction(input, long_threshold).map_err(ImportError::Journal)?;
    let journal = read.journal;
    let mut notes: Vec<String> = read.ignored_fields.warning_notes().collect();
    if journal.truncated {
        notes.push("the last line is truncated and was ignored".to_owned());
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

/// An imported history, with the metadata that checkers and the user need.
#[derive(Debug, Default)]
pub struct ImportedHistory {
    /// The operations of the clients, and the events of the nemesis if the format records them.
    pub history: History,
    /// What is assumed about its objects and clocks.
    pub assume: Assumptions,
    /// Notes for the user about what the import ignored or changed, one sentence each.
    pub notes: Vec<String>,
    /// Whether the events are in real-time order. If not, only the order within each process counts.
    pub timed: bool,
    /// Whether unknown client operations were skipped. If so, the verdict is unreliable, since they
    /// may have changed values that other operations read.
    pub partial: bool,
    /// The initial state that the format implies. In `history`, reads of that state appear as reads
    /// of an absent key.
    pub implied: Option<InitialState>,
    /// The positions of the events in the file, if it has no times.
    pub places: EventPositions,
}

/// Markers of Maelstrom's eventually consistent workloads, which Tribunal's histories do not record.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct EventualMarks {
    /// Whether elements were added by `:broadcast`.
    pub has_broadcasts: bool,
    /// When the first operation with `:final?` was invoked; 0 if the file has no times.
    pub final_reads_from: Option<Nanos>,
}

impl ImportedHistory {
    /// Signs that the workload is only eventually consistent.
    pub const fn marks(&self) -> EventualMarks {
        self.places.marks
    }

    /// The history with Jepsen's `:acquire` and `:release` as operations of locks, if it has any.
    pub fn lock_history(&self) -> Option<LockHistory> {
        self.places.locks.lock_history(&self.history)
    }

    /// Whether the file gives the times of events.
    pub const fn has_times(&self) -> bool {
        self.timed && self.places.places.is_empty()
    }

    /// Replaces missing times with positions in the file, so that verdicts refer to lines.
    pub fn name_places(&mut self) {
        self.places.apply_to(&mut self.history);
    }
}

/// The position of each event in a file without times.
#[derive(Clone, Debug, Default)]
pub struct EventPositions {
    /// Sorted by event index.
    places: Vec<(u64, StoredPosition)>,
    /// Whether some events share a line or have none. If so, events are identified by their ordinal
    /// number in the file instead of their line.
    has_shared_lines: bool,
    /// Kept here, since a new field of [`ImportedHistory`] would break programs that construct one.
    marks: EventualMarks,
    /// Kept here for the same reason.
    locks: locks::LockAnswers,
}

#[derive(Clone, Copy, Debug)]
struct StoredPosition {
    line: Option<u64>,
    event: u64,
}

impl EventPositions {
    /// Records where the event with history index `index` is in the file. `ordinal` is the number
    /// of events that precede it there. `index` must increase from call to call.
    fn add_position(&mut self, index: u64, location: FileLocation, ordinal: u64) {
        let line = match location {
            FileLocation::Line(line) => Some(line),
            FileLocation::Place(place) => Some(place.line.into()),
            FileLocation::Byte(_) => None,
        };
        let shares_line =
            |(_, last): &(u64, StoredPosition)| last.line == line && last.event != ordinal;
        self.has_shared_lines |= line.is_none() || self.places.last().is_some_and(shares_line);
        self.places.push((
            index,
            StoredPosition {
                line,
                event: ordinal,
            },
        ));
    }

    /// Replaces the times of a history by positions.
    fn apply_to(&self, history: &mut History) {
        history.set_event_times(|index| {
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

/// A location in an imported file.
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
#[expect(
    missing_docs,
    reason = "variants need no docs: their error messages describe them"
)]
pub enum ImportError {
    #[error("cannot read the file: {0}")]
    Io(#[from] std::io::Error),
    #[error("the file is empty: there are no events to check")]
    Empty,
    #[error("the file is compressed with {0}; decompress it first")]
    Packed(&'static str),
    #[error("cannot detect the file's format; specify one of {}", format_names())]
    Unrecognised,
    #[error("{at}: {reason}")]
    Wrong { at: FileLocation, reason: String },
    #[error(transparent)]
    Journal(ReadError),
}

impl From<edn::EdnError> for ImportError {
    fn from(error: edn::EdnError) -> Self {
        Self::invalid(FileLocation::Place(error.place), error.reason)
    }
}

impl ImportError {
    fn invalid(at: FileLocation, reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self::Wrong { at, reason }
    }
}

fn format_names() -> String {
    FORMATS.map(|format| format.name).join(", ")
}

/// The beginning of a file, by which its format is detected.
struct FileHead<'a> {
    bytes: &'a [u8],
    text: &'a str,
    name: Option<&'a str>,
}

impl FileHead<'_> {
    /// Whether the file name ends with `extension`, ignoring a final `.gz`.
    fn has_extension(&self, extension: &str) -> bool {
        let unpacked = |name: &str| {
            name.strip_suffix(".gz")
                .unwrap_or(name)
                .ends_with(extension)
        };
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

/// Like [`read`], but `object` may state which kind of object the operations `:read` and
/// `:add` act on. Otherwise the kind is inferred.
///
/// # Errors
/// As [`read`], and if an event does not fit that kind.
pub fn read_as(
    input: impl BufRead,
    name: Option<&str>,
    format: Option<&ImportFormat>,
    object: Option<ImportedObjectKind>,
) -> Result<ImportedHistory, ImportError> {
    let (mut content, format) = decode_and_detect(input, name, format)?;
    format.read_history(&mut content, HistoryAssembler::new(object))
}

/// Like [`read`], but Jepsen's operations keep their names and values, as
/// [custom](crate::Operation::Custom) operations for a user's own model.
///
/// # Errors
/// As [`read`].
pub fn read_as_custom(
    input: impl BufRead,
    name: Option<&str>,
    format: Option<&ImportFormat>,
) -> Result<ImportedHistory, ImportError> {
    let (mut content, format) = decode_and_detect(input, name, format)?;
    format.read_history(&mut content, HistoryAssembler::for_custom_operations())
}

/// Like [`read_as`], but returns a long history in compact form. This applies to files in
/// Tribunal's own format with more than a million operations, all on registers.
///
/// # Errors
/// As [`read_as`].
pub fn read_long_as(
    input: impl BufRead,
    name: Option<&str>,
    format: Option<&ImportFormat>,
    object: Option<ImportedObjectKind>,
) -> Result<(ImportedHistory, Option<LongHistory>), ImportError> {
    let (mut content, format) = decode_and_detect(input, name, format)?;
    if format.name != JSONL.name {
        let assembler = HistoryAssembler::new(object);
        return Ok((format.read_history(&mut content, assembler)?, None));
    }
    read_journal(&mut content, journal::LONG_HISTORY_CALLS)
}

/// Decodes the input and determines its format.
fn decode_and_detect<'a, R: BufRead + 'a>(
    input: R,
    name: Option<&str>,
    format: Option<&'a ImportFormat>,
) -> Result<(impl BufRead + use<'a, R>, &'a ImportFormat), ImportError> {
    let decode::DecodedFile { head, content } = decode::decode_file(input)?;
    let format = match format {
        Some(format) => format,
        None if head.is_empty() => return Err(ImportError::Empty),
        None => detect(&head, name).ok_or(ImportError::Unrecognised)?,
    };
    Ok((content, format))
}

impl ImportFormat {
    fn read_history(
        &self,
        content: &mut dyn BufRead,
        mut assembler: HistoryAssembler,
    ) -> Result<ImportedHistory, ImportError> {
        match self.read {
            FormatReader::Whole(read) => read(content),
            FormatReader::Entries(read) => {
                read(content, &mut assembler)?;
                assembler.finish()
            }
        }
    }
}

/// Detects a format from the first bytes of a file and its name.
pub fn detect(bytes: &[u8], name: Option<&str>) -> Option<&'static ImportFormat> {
    let valid = match std::str::from_utf8(bytes) {
        Ok(_) => bytes.len(),
        // The first bytes of the file may end in the middle of a UTF-8 character.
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

    fn detect_name(bytes: &[u8], name: Option<&str>) -> Option<&'static str> {
        detect(bytes, name).map(|format| format.name)
    }

    #[test]
    fn formats_are_detected_by_their_first_bytes() {
        let header = br#"{"format":"tribunal-history","version":1}"#;
        assert_eq!(detect_name(header, None), Some("jsonl"));
        assert_eq!(detect_name(header, Some("history.json")), Some("jsonl"));
        let log = b"INFO  jepsen.util - 0\t:invoke\t:read\tnil\n";
        assert_eq!(detect_name(log, None), Some("porcupine"));
        assert_eq!(detect_name(b"0 :invoke :read nil", None), Some("porcupine"));
        assert_eq!(
            detect_name(b"[{\"type\": \"invoke\"", None),
            Some("jepsen-json")
        );
        assert_eq!(detect_name(b" {\"process\": 1", None), Some("jepsen-json"));
        assert_eq!(detect_name(b"[{:type :invoke", None), Some("jepsen-edn"));
        assert_eq!(detect_name(b"; mine\n{:f :read}", None), Some("jepsen-edn"));
        assert_eq!(
            detect_name(b"#jepsen.history.Op{:f :read}", None),
            Some("jepsen-edn")
        );
    }

    #[test]
    fn file_name_decides_if_first_bytes_do_not() {
        assert_eq!(detect_name(b"", Some("history.jsonl")), Some("jsonl"));
        assert_eq!(detect_name(b"[]", Some("history.edn")), Some("jepsen-edn"));
        assert_eq!(
            detect_name(b"[]", Some("history.json")),
            Some("jepsen-json")
        );
        assert_eq!(detect_name(b"", Some("etcd.log")), Some("porcupine"));
        assert_eq!(detect_name(b"", None), None);
        assert_eq!(detect_name(b"[]", None), None);
        assert_eq!(detect_name(b"\xff\xfe\x00", Some("history")), None);
        assert_eq!(detect_name(b"hello world", Some("notes.txt")), None);
    }

    #[test]
    fn bytes_that_are_not_utf_8_are_refused_with_their_line() {
        let error = read(&b"{:type :info :process :nemesis}\n\xff"[..], None, None).unwrap_err();
        assert_eq!(error.to_string(), "line 2, column 1: invalid UTF-8");
    }
}
