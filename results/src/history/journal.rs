//! The history file: JSON Lines, append-only, readable after any crash.
//!
//! The first line is a [`JournalHeader`], each further line an event. [`JournalWriter`] turns events
//! into bytes, and its caller decides when to write them. [`read`] accepts a file that ends within a
//! line, as after a kill. An [`index`] finds the operations of a long history in its file.

pub mod index;
mod plain;

use std::io::{BufRead, Read};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

use crate::Assumptions;
use crate::history::event::{EventLine, HistoryEvent, process_of};
use crate::history::ignored::IgnoredFields;
use crate::history::long::LongHistory;
use crate::history::{History, HistoryBuilder};
use plain::FastLineReader;

earlier_names!(history::journal);

/// The `format` in the first line.
pub const FORMAT: &str = "tribunal-history";
/// The version of the format that this crate writes. It also reads all earlier versions.
pub const VERSION: u32 = 2;
/// The longest line that is accepted, in bytes.
pub const LINE_BYTES_MAX: usize = 16 << 20;

/// A history with more calls than this is kept in compact form, if it can be.
pub(crate) const LONG: usize = 1 << 20;

/// The first line of a history file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[schemars(title = "Tribunal history header")]
pub struct JournalHeader {
    /// Always `tribunal-history`.
    pub format: String,
    /// Version of the format.
    pub version: u32,
    /// When the run began, in UTC, as ISO 8601; the origin of all times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// The nodes, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// What the checkers have to be told; the usual if absent.
    #[serde(default, skip_serializing_if = "Assumptions::is_default")]
    pub assume: Assumptions,
}

impl JournalHeader {
    /// A header of the current version.
    pub fn new(origin: Option<String>, nodes: Vec<String>) -> Self {
        Self {
            format: FORMAT.into(),
            version: VERSION,
            origin,
            nodes,
            assume: Assumptions::default(),
        }
    }
}

/// Turns events into the bytes of a history file.
#[derive(Debug)]
pub struct JournalWriter {
    pending: Vec<u8>,
    next: u64,
}

impl JournalWriter {
    /// Begins a file with its header.
    pub fn new(header: &JournalHeader) -> serde_json::Result<Self> {
        let mut pending = Vec::new();
        append_line(&mut pending, header)?;
        Ok(Self { pending, next: 0 })
    }

    /// The index that the next event must have.
    pub const fn next_index(&self) -> u64 {
        self.next
    }

    /// Adds an event, whose index must be [`next_index`](Self::next_index).
    ///
    /// # Errors
    /// If the event has no JSON form (it always has one). Then nothing is added.
    pub fn append(&mut self, event: &HistoryEvent) -> serde_json::Result<()> {
        append_line(&mut self.pending, &event.to_line())?;
        self.next = event.index.saturating_add(1);
        Ok(())
    }

    /// The number of bytes that [`take`](Self::take) would return.
    pub fn pending_bytes(&self) -> usize {
        self.pending.len()
    }

    /// Returns the complete lines that were not returned before.
    pub fn take(&mut self) -> Vec<u8> {
        let room = Vec::with_capacity(self.pending.capacity().min(1 << 20));
        std::mem::replace(&mut self.pending, room)
    }
}

/// Appends a JSON object as a line. After an error, nothing is appended.
pub(crate) fn append_line(text: &mut Vec<u8>, line: &impl Serialize) -> serde_json::Result<()> {
    let length = text.len();
    let written = serde_json::to_writer(&mut *text, line);
    match written {
        Ok(()) => text.push(b'\n'),
        Err(_) => text.truncate(length),
    }
    written
}

#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say what happened")]
pub enum ReadError {
    #[error("cannot read the history: {0}")]
    Io(#[from] std::io::Error),
    #[error("line {line}: {reason}")]
    Line { line: u64, reason: String },
}

/// The content of a history file.
#[derive(Debug)]
#[expect(missing_docs, reason = "the types say what they are")]
pub struct Journal {
    pub header: JournalHeader,
    pub history: History,
    /// Whether the last line was incomplete, as after a kill, and was ignored.
    pub truncated: bool,
}

/// Reads a history file.
///
/// # Errors
/// The first line that does not fit the format. An incomplete last line is ignored instead.
pub fn read(input: impl BufRead) -> Result<Journal, ReadError> {
    read_longer(input, usize::MAX).map(|read| read.journal)
}

/// Reads a history file. If it has more than a million calls, all on registers, they are returned in
/// compact form, and not in the journal.
///
/// # Errors
/// As [`read`].
pub fn read_long(input: impl BufRead) -> Result<(Journal, Option<LongHistory>), ReadError> {
    read_longer(input, LONG).map(|read| (read.journal, read.long))
}

/// What [`read_longer`] returns.
pub(crate) struct ReadJournal {
    pub(crate) journal: Journal,
    pub(crate) long: Option<LongHistory>,
    pub(crate) ignored_fields: IgnoredFields,
}

/// The same for a history with more than `long` calls.
pub(crate) fn read_longer(input: impl BufRead, long: usize) -> Result<ReadJournal, ReadError> {
    let mut reader = JournalReader::default();
    reader.take_all(input, |builder| builder.compact(long))?;
    reader.finish_long()
}

/// Reads a history file piece by piece, while it may still be written.
#[derive(Debug, Default)]
pub struct JournalReader {
    header: Option<JournalHeader>,
    builder: HistoryBuilder,
    plain: FastLineReader,
    /// The beginning of a line whose end was not read yet.
    begun: Vec<u8>,
    /// The number of complete lines so far.
    lines: u64,
    ignored_fields: IgnoredFields,
}

impl JournalReader {
    /// Reads a whole file, with something to do now and then.
    fn take_all(
        &mut self,
        mut input: impl BufRead,
        meanwhile: impl Fn(&mut HistoryBuilder),
    ) -> Result<(), ReadError> {
        loop {
            let bytes = input.fill_buf()?;
            if bytes.is_empty() {
                return Ok(());
            }
            let taken = bytes.len();
            self.take(bytes)?;
            input.consume(taken);
            meanwhile(&mut self.builder);
        }
    }

    /// Reads the next bytes of the file, which may end within a line.
    ///
    /// # Errors
    /// The first line that does not fit the format.
    pub fn take(&mut self, bytes: &[u8]) -> Result<(), ReadError> {
        let Some(last) = memchr::memrchr(b'\n', bytes) else {
            return self.begin(bytes);
        };
        let (mut lines, begun) = bytes.split_at(last + 1);
        if !self.begun.is_empty() {
            let length = memchr::memchr(b'\n', lines).unwrap_or(last);
            let mut line = std::mem::take(&mut self.begun);
            line.extend_from_slice(lines.get(..length).unwrap_or_default());
            self.lines(&line)?;
            line.clear();
            self.begun = line;
            lines = lines.get(length + 1..).unwrap_or_default();
        }
        self.lines(lines)?;
        self.begin(begun)
    }

    /// Keeps the beginning of a line until the rest of it is read.
    fn begin(&mut self, bytes: &[u8]) -> Result<(), ReadError> {
        self.begun.extend_from_slice(bytes);
        self.lines += 1;
        bounded(self.begun.len()).map_err(|reason| self.wrong(reason))?;
        self.lines -= 1;
        Ok(())
    }

    /// Reads complete lines. The last may lack its line end.
    fn lines(&mut self, lines: &[u8]) -> Result<(), ReadError> {
        let text = text(lines);
        let mut at = 0;
        while let Some(rest @ [_, ..]) = lines.get(at..) {
            self.lines += 1;
            let length = self.first(rest, text.get(at..).unwrap_or_default());
            at += 1 + length.map_err(|reason| self.wrong(reason))?;
        }
        Ok(())
    }

    /// Reads the first line and returns its length. `text` has the lines that are UTF-8.
    #[inline(always)]
    fn first(&mut self, lines: &[u8], text: &str) -> Result<usize, String> {
        if self.header.is_some()
            && let Some(length) = self.plain.take(text, &mut self.builder)
        {
            return bounded(length);
        }
        let length = bounded(memchr::memchr(b'\n', lines).unwrap_or(lines.len()))?;
        self.line(lines.get(..length).unwrap_or_default())?;
        Ok(length)
    }

    /// The header; `None` until the first line was read.
    pub const fn header(&self) -> Option<&JournalHeader> {
        self.header.as_ref()
    }

    /// The history so far.
    pub const fn history(&self) -> &History {
        self.builder.history()
    }

    /// Ends the reading. A last line without an end is read if it is complete JSON.
    ///
    /// # Errors
    /// If there is no header, or a complete last line does not fit the format.
    pub fn finish(self) -> Result<Journal, ReadError> {
        self.finish_long().map(|read| read.journal)
    }

    fn finish_long(mut self) -> Result<ReadJournal, ReadError> {
        let begun = std::mem::take(&mut self.begun);
        self.lines += 1;
        let truncated = !begun.is_empty() && !is_whole(&begun);
        if !truncated && !begun.is_empty() || self.header.is_none() {
            let read = match begun.is_empty() {
                true => Err("empty; a history begins with its header".into()),
                false => self.line(&begun),
            };
            read.map_err(|reason| self.wrong(reason))?;
        }
        let Some(header) = self.header.take() else {
            return Err(self.wrong("no header".into()));
        };
        let (history, long) = self.builder.finish_long();
        let journal = Journal {
            header,
            history,
            truncated,
        };
        Ok(ReadJournal {
            journal,
            long,
            ignored_fields: self.ignored_fields,
        })
    }

    /// Reads a line by the complete parser.
    fn line(&mut self, line: &[u8]) -> Result<(), String> {
        if self.header.is_none() {
            self.header = Some(header(line)?);
            return Ok(());
        }
        if line.iter().all(u8::is_ascii_whitespace) {
            return Ok(());
        }
        let line: EventLine =
            parse(line).or_else(|reason| self.without_other_fields(line).unwrap_or(Err(reason)))?;
        let process = process_of(&line.process)?;
        let event = HistoryEvent::from_line(line, self.builder.outstanding(process))?;
        self.builder.push(event).map_err(|e| e.reason)
    }

    /// Parses a line without the fields that the format does not have; `None` if there are none.
    fn without_other_fields(&mut self, line: &[u8]) -> Option<Result<EventLine, String>> {
        let fields: Map<String, Json> = serde_json::from_slice(line).ok()?;
        let is_known = |(name, _): &(String, Json)| EventLine::FIELDS.contains(&name.as_str());
        let (known, other): (Map<String, Json>, Map<String, Json>) =
            fields.into_iter().partition(is_known);
        for name in other.keys() {
            // Without a misspelled `value`, a read would seem to have found nothing.
            let is_meant =
                |field: &&&str| !known.contains_key(**field) && is_misspelling(name, field);
            if let Some(field) = EventLine::FIELDS.iter().find(is_meant) {
                return Some(Err(format!(
                    "unknown field `{name}`; did you mean `{field}`?"
                )));
            }
            self.ignored_fields
                .add(name, format_args!("line {}", self.lines));
        }
        (!other.is_empty())
            .then(|| EventLine::deserialize(Json::Object(known)).map_err(|e| e.to_string()))
    }

    const fn wrong(&self, reason: String) -> ReadError {
        ReadError::Line {
            line: self.lines,
            reason,
        }
    }
}

#[derive(PartialEq, Eq)]
pub(crate) enum LineTermination {
    Newline,
    /// The file ended within the line, as after a kill.
    Cut,
    /// There was no further line.
    Nothing,
}

pub(crate) struct BoundedLineReader<'a, R: ?Sized> {
    input: &'a mut R,
    number: u64,
}

impl<'a, R: BufRead + ?Sized> BoundedLineReader<'a, R> {
    pub(crate) const fn new(input: &'a mut R) -> Self {
        Self { input, number: 0 }
    }

    pub(crate) const fn number(&self) -> u64 {
        self.number
    }

    /// Reads the next line without its line end.
    pub(crate) fn next(&mut self, line: &mut Vec<u8>) -> Result<LineTermination, ReadError> {
        line.clear();
        self.number += 1;
        let limit = LINE_BYTES_MAX as u64 + 1;
        let read = Read::take(&mut *self.input, limit).read_until(b'\n', line)?;
        if line.last() == Some(&b'\n') {
            line.pop();
            return Ok(LineTermination::Newline);
        }
        if read > LINE_BYTES_MAX {
            return Err(self.wrong(format!("longer than {LINE_BYTES_MAX} bytes")));
        }
        Ok(if read == 0 {
            LineTermination::Nothing
        } else {
            LineTermination::Cut
        })
    }

    /// An error in the line that was read last.
    pub(crate) fn wrong(&self, reason: String) -> ReadError {
        ReadError::Line {
            line: self.number,
            reason,
        }
    }
}

/// The lines before the first that is not UTF-8.
fn text(lines: &[u8]) -> &str {
    // It is faster to check all lines at once.
    str::from_utf8(lines).unwrap_or_else(|error| {
        let valid = lines.get(..error.valid_up_to()).unwrap_or_default();
        let whole = memchr::memrchr(b'\n', valid).map_or(0, |last| last + 1);
        str::from_utf8(&valid[..whole]).unwrap_or_default()
    })
}

fn is_misspelling(name: &str, field: &str) -> bool {
    field.len() > 2 && strsim::damerau_levenshtein(&name.to_lowercase(), field) <= 1
}

fn bounded(length: usize) -> Result<usize, String> {
    match length {
        ..=LINE_BYTES_MAX => Ok(length),
        _ => Err(format!("longer than {LINE_BYTES_MAX} bytes")),
    }
}

fn header(line: &[u8]) -> Result<JournalHeader, String> {
    let header: JournalHeader = parse(line)
        .map_err(|reason| format!("{reason}; the first line must be the header of a {FORMAT}"))?;
    if header.format != FORMAT {
        return Err(format!(
            "format is {:?}; the first line must say \"format\":\"{FORMAT}\"",
            header.format
        ));
    }
    if header.version > VERSION || header.version == 0 {
        let version = header.version;
        return Err(format!(
            "version {version}; this program reads up to {VERSION}"
        ));
    }
    Ok(header)
}

/// Whether a line without a line end is complete: part of a JSON object is not valid JSON.
pub(crate) fn is_whole(line: &[u8]) -> bool {
    let blank = line.iter().all(u8::is_ascii_whitespace);
    blank || serde_json::from_slice::<serde::de::IgnoredAny>(line).is_ok()
}

/// Parses the JSON of one line. Errors name the column only, since serde_json always names line 1.
pub(crate) fn parse<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    serde_json::from_slice(bytes).map_err(|e| {
        let text = e.to_string();
        let place = format!(" at line {} column {}", e.line(), e.column());
        match text.strip_suffix(&place) {
            Some(what) => format!("{what}, at column {}", e.column()),
            None => text,
        }
    })
}
