//! The history file: JSON Lines, append-only, readable after any crash.
//!
//! The first line is a [`JournalHeader`], and each further line is an event. [`JournalWriter`]
//! serializes events, and its caller decides when to write the bytes. [`read`] accepts a truncated
//! last line, which a kill may leave. An [`index`] locates the operations of a long history in its
//! file.

mod fast_path;
pub mod index;

use std::io::{BufRead, Read};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

use crate::Assumptions;
use crate::history::event::{EventBody, EventLine, HistoryEvent, process_of};
use crate::history::ignored::IgnoredFields;
use crate::history::long::LongHistory;
use crate::history::notes::CallNotes;
use crate::history::{History, HistoryBuilder};
use fast_path::FastLineReader;

/// The value of the field `format` in the header line of a history file.
pub const FORMAT: &str = "tribunal-history";
/// The version of the format that this crate writes. It also reads all earlier versions.
pub const VERSION: u32 = 2;
/// The longest line that is accepted, in bytes.
pub const LINE_BYTES_MAX: usize = 16 << 20;

/// A history with more calls than this is stored as a compact [`LongHistory`], if all of its calls
/// are on registers.
pub(crate) const LONG_HISTORY_CALLS: usize = 1 << 20;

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
    /// What the checkers assume. If absent, the defaults apply.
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

/// Serializes events into a buffer for a history file.
#[derive(Debug)]
pub struct JournalWriter {
    pending: Vec<u8>,
    next: u64,
}

impl JournalWriter {
    /// Creates a writer whose buffer starts with the header.
    pub fn new(header: &JournalHeader) -> serde_json::Result<Self> {
        let mut pending = Vec::new();
        append_json_line(&mut pending, header)?;
        Ok(Self { pending, next: 0 })
    }

    /// The index that the next event must have.
    pub const fn next_index(&self) -> u64 {
        self.next
    }

    /// Adds an event, whose index must be [`next_index`](Self::next_index).
    ///
    /// # Errors
    /// If serialization fails, which should never happen. Nothing is added then.
    pub fn append(&mut self, event: &HistoryEvent) -> serde_json::Result<()> {
        self.append_with_notes(event, CallNotes::default())
    }

    /// Like [`append`](Self::append), for an event of a call with these notes.
    pub fn append_with_notes(
        &mut self,
        event: &HistoryEvent,
        notes: CallNotes,
    ) -> serde_json::Result<()> {
        #[derive(Serialize)]
        struct LineWithNotes {
            #[serde(flatten)]
            line: EventLine,
            #[serde(flatten)]
            notes: CallNotes,
        }
        let notes = match event.body {
            EventBody::Invoke(_) => notes.usage.requested().into(),
            _ => CallNotes {
                usage: notes.usage.reported(),
                ..notes
            },
        };
        let line = event.to_line();
        if notes.is_empty() {
            append_json_line(&mut self.pending, &line)?;
        } else {
            append_json_line(&mut self.pending, &LineWithNotes { line, notes })?;
        }
        self.next = event.index.saturating_add(1);
        Ok(())
    }

    /// The number of bytes that [`take`](Self::take) would return.
    pub fn pending_bytes(&self) -> usize {
        self.pending.len()
    }

    /// Removes and returns the buffered lines, which are always complete.
    pub fn take(&mut self) -> Vec<u8> {
        let buffer = Vec::with_capacity(self.pending.capacity().min(1 << 20));
        std::mem::replace(&mut self.pending, buffer)
    }
}

/// Appends `line` as JSON, with a newline. On error, the buffer is unchanged.
pub(crate) fn append_json_line(
    text: &mut Vec<u8>,
    line: &impl Serialize,
) -> serde_json::Result<()> {
    let length = text.len();
    let result = serde_json::to_writer(&mut *text, line);
    match result {
        Ok(()) => text.push(b'\n'),
        Err(_) => text.truncate(length),
    }
    result
}

#[derive(Debug, thiserror::Error)]
#[expect(
    missing_docs,
    reason = "variants need no docs: their error messages describe them"
)]
pub enum ReadError {
    #[error("cannot read the history: {0}")]
    Io(#[from] std::io::Error),
    #[error("line {line}: {reason}")]
    Line { line: u64, reason: String },
}

/// The content of a history file.
#[derive(Debug)]
#[expect(
    missing_docs,
    reason = "fields need no docs where their types are documented"
)]
pub struct Journal {
    pub header: JournalHeader,
    pub history: History,
    /// Whether the last line was incomplete, as after a kill, and was ignored.
    pub truncated: bool,
}

/// Reads a history file.
///
/// # Errors
/// If a line does not fit the format; the error names the first such line. An incomplete last line
/// is not an error, and is ignored.
pub fn read(input: impl BufRead) -> Result<Journal, ReadError> {
    read_with_compaction(input, usize::MAX).map(|read| read.journal)
}

/// A parsed history file. It includes the calls in compact form if the history is long, and counts
/// of the unknown fields that were ignored.
pub(crate) struct ReadJournal {
    pub(crate) journal: Journal,
    pub(crate) long: Option<LongHistory>,
    pub(crate) ignored_fields: IgnoredFields,
}

/// Like [`read`]. If the history has at least `long_threshold` calls, all on registers, they are
/// returned in compact form, and not in the journal.
pub(crate) fn read_with_compaction(
    input: impl BufRead,
    long_threshold: usize,
) -> Result<ReadJournal, ReadError> {
    let mut reader = JournalReader::default();
    reader.read_to_end_with(input, |builder| builder.compact_if_long(long_threshold))?;
    reader.finish_with_compact()
}

/// Reads a history file incrementally, even while it is still being written.
#[derive(Debug, Default)]
pub struct JournalReader {
    header: Option<JournalHeader>,
    builder: HistoryBuilder,
    fast_reader: FastLineReader,
    /// The start of a line whose newline has not been read yet.
    partial_line: Vec<u8>,
    /// The number of complete lines so far.
    lines: u64,
    ignored_fields: IgnoredFields,
}

impl JournalReader {
    /// Reads `input` to its end, and calls `after_chunk` each time a chunk of it has been parsed.
    fn read_to_end_with(
        &mut self,
        mut input: impl BufRead,
        after_chunk: impl Fn(&mut HistoryBuilder),
    ) -> Result<(), ReadError> {
        loop {
            let bytes = input.fill_buf()?;
            if bytes.is_empty() {
                return Ok(());
            }
            let length = bytes.len();
            self.take(bytes)?;
            input.consume(length);
            after_chunk(&mut self.builder);
        }
    }

    /// Reads the next bytes of the file, which may end within a line.
    ///
    /// # Errors
    /// If a line does not fit the format. The error names the first such line.
    pub fn take(&mut self, bytes: &[u8]) -> Result<(), ReadError> {
        let Some(last) = memchr::memrchr(b'\n', bytes) else {
            return self.buffer_partial_line(bytes);
        };
        let (mut lines, partial_line) = bytes.split_at(last + 1);
        // Only a line that spans chunks is copied. All others are parsed in place.
        if !self.partial_line.is_empty() {
            let length = memchr::memchr(b'\n', lines).unwrap_or(last);
            let mut line = std::mem::take(&mut self.partial_line);
            line.extend_from_slice(lines.get(..length).unwrap_or_default());
            self.parse_lines(&line)?;
            line.clear();
            self.partial_line = line;
            lines = lines.get(length + 1..).unwrap_or_default();
        }
        self.parse_lines(lines)?;
        self.buffer_partial_line(partial_line)
    }

    /// Buffers the start of a line until the rest of it arrives.
    fn buffer_partial_line(&mut self, bytes: &[u8]) -> Result<(), ReadError> {
        self.partial_line.extend_from_slice(bytes);
        // Count the incomplete line temporarily, so that an error about its length reports the
        // right line number.
        self.lines += 1;
        check_line_length(self.partial_line.len()).map_err(|reason| self.error_at_line(reason))?;
        self.lines -= 1;
        Ok(())
    }

    /// Parses complete lines. The last may lack its newline.
    fn parse_lines(&mut self, lines: &[u8]) -> Result<(), ReadError> {
        let text = valid_utf8_lines(lines);
        let mut offset = 0;
        while let Some(rest @ [_, ..]) = lines.get(offset..) {
            self.lines += 1;
            let length = self.parse_first_line(rest, text.get(offset..).unwrap_or_default());
            offset += 1 + length.map_err(|reason| self.error_at_line(reason))?;
        }
        Ok(())
    }

    /// Parses the first line of `lines`, and returns that line's length in bytes. `text` is the
    /// prefix of `lines` that is valid UTF-8.
    #[inline(always)]
    fn parse_first_line(&mut self, lines: &[u8], text: &str) -> Result<usize, String> {
        // Try the fast parser first. It changes nothing if it fails, so the general parser can
        // retry.
        if self.header.is_some()
            && let Some(length) = self.fast_reader.try_add_line(text, &mut self.builder)
        {
            return check_line_length(length);
        }
        let length = check_line_length(memchr::memchr(b'\n', lines).unwrap_or(lines.len()))?;
        self.parse_line_slowly(lines.get(..length).unwrap_or_default())?;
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

    /// Finishes reading. A last line without a newline is parsed if it is complete JSON.
    ///
    /// # Errors
    /// If there is no header, or a complete last line does not fit the format.
    pub fn finish(self) -> Result<Journal, ReadError> {
        self.finish_with_compact().map(|read| read.journal)
    }

    fn finish_with_compact(mut self) -> Result<ReadJournal, ReadError> {
        let partial_line = std::mem::take(&mut self.partial_line);
        self.lines += 1;
        // If the writer was killed, the last line may be truncated at any byte. Drop the line
        // unless it is complete JSON.
        let truncated = !partial_line.is_empty() && !is_complete_json(&partial_line);
        if !truncated && !partial_line.is_empty() || self.header.is_none() {
            let read = match partial_line.is_empty() {
                true => Err("the file is empty; a history must start with a header line".into()),
                false => self.parse_line_slowly(&partial_line),
            };
            read.map_err(|reason| self.error_at_line(reason))?;
        }
        let Some(header) = self.header.take() else {
            return Err(self.error_at_line("the header line is missing".into()));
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

    /// Parses the header, or else one event, with the general parser. Blank lines are skipped.
    fn parse_line_slowly(&mut self, line: &[u8]) -> Result<(), String> {
        if self.header.is_none() {
            self.header = Some(parse_header(line)?);
            return Ok(());
        }
        if line.iter().all(u8::is_ascii_whitespace) {
            return Ok(());
        }
        // Try to deserialize the line directly, which is fast but rejects unknown fields. If that
        // fails, parse it into a JSON tree, from which unknown fields can be removed.
        let (line, notes) = parse_event_line(line).or_else(|reason| {
            self.parse_ignoring_unknown_fields(line)
                .unwrap_or(Err(reason))
        })?;
        let process = process_of(&line.process)?;
        let event = HistoryEvent::from_line(line, self.builder.outstanding(process))?;
        (self.builder.push_with_notes(event, notes)).map_err(|e| e.reason)
    }

    /// Parses a line after removing its unknown fields. Returns `None` if it has none.
    fn parse_ignoring_unknown_fields(
        &mut self,
        line: &[u8],
    ) -> Option<Result<(EventLine, CallNotes), String>> {
        let fields: Map<String, Json> = serde_json::from_slice(line).ok()?;
        let is_known = |(name, _): &(String, Json)| {
            CallNotes::is_field(name) || EventLine::FIELDS.contains(&name.as_str())
        };
        let (known, unknown): (Map<String, Json>, Map<String, Json>) =
            fields.into_iter().partition(is_known);
        for name in unknown.keys() {
            // Reject likely typos: if a misspelled `value` were ignored, a read would seem to have
            // returned nothing.
            let is_intended =
                |field: &&&str| !known.contains_key(**field) && is_misspelling(name, field);
            if let Some(field) = EventLine::FIELDS.iter().find(is_intended) {
                return Some(Err(format!(
                    "unknown field `{name}`; did you mean `{field}`?"
                )));
            }
            self.ignored_fields
                .count_field(name, format_args!("line {}", self.lines));
        }
        (!unknown.is_empty()).then(|| split_notes(known))
    }

    const fn error_at_line(&self, reason: String) -> ReadError {
        ReadError::Line {
            line: self.lines,
            reason,
        }
    }
}

#[derive(PartialEq, Eq)]
pub(crate) enum LineTermination {
    Newline,
    /// The file ended in the middle of the line, as after a kill.
    Truncated,
    /// There are no more lines.
    EndOfFile,
}

pub(crate) struct BoundedLineReader<'a, R: ?Sized> {
    input: &'a mut R,
    number: u64,
}

impl<'a, R: BufRead + ?Sized> BoundedLineReader<'a, R> {
    pub(crate) const fn new(input: &'a mut R) -> Self {
        Self { input, number: 0 }
    }

    pub(crate) const fn line_number(&self) -> u64 {
        self.number
    }

    /// Reads the next line into `line`, without its newline. Returns how the line was terminated.
    pub(crate) fn read_line(&mut self, line: &mut Vec<u8>) -> Result<LineTermination, ReadError> {
        line.clear();
        self.number += 1;
        let limit = LINE_BYTES_MAX as u64 + 1;
        let read = Read::take(&mut *self.input, limit).read_until(b'\n', line)?;
        if line.last() == Some(&b'\n') {
            line.pop();
            return Ok(LineTermination::Newline);
        }
        if read > LINE_BYTES_MAX {
            return Err(
                self.error_at_line(format!("the line is longer than {LINE_BYTES_MAX} bytes"))
            );
        }
        Ok(if read == 0 {
            LineTermination::EndOfFile
        } else {
            LineTermination::Truncated
        })
    }

    /// Creates an error that refers to the line just read.
    pub(crate) fn error_at_line(&self, reason: String) -> ReadError {
        ReadError::Line {
            line: self.number,
            reason,
        }
    }
}

/// Returns the lines before the first one that is not valid UTF-8.
fn valid_utf8_lines(lines: &[u8]) -> &str {
    // Validating all lines in one call is faster than validating each line separately.
    str::from_utf8(lines).unwrap_or_else(|error| {
        let valid = lines.get(..error.valid_up_to()).unwrap_or_default();
        let end = memchr::memrchr(b'\n', valid).map_or(0, |last| last + 1);
        str::from_utf8(&valid[..end]).unwrap_or_default()
    })
}

fn is_misspelling(name: &str, field: &str) -> bool {
    // Skip very short field names: every one-letter name, for example, would count as a misspelling
    // of `f`.
    field.len() > 2 && strsim::damerau_levenshtein(&name.to_lowercase(), field) <= 1
}

fn check_line_length(length: usize) -> Result<usize, String> {
    match length {
        ..=LINE_BYTES_MAX => Ok(length),
        _ => Err(format!("the line is longer than {LINE_BYTES_MAX} bytes")),
    }
}

/// Parses the line of an event, which must have no unknown field.
fn parse_event_line(line: &[u8]) -> Result<(EventLine, CallNotes), String> {
    let plain = parse_json_line(line).map(|line| (line, CallNotes::default()));
    plain.or_else(|reason| match serde_json::from_slice::<Map<_, _>>(line) {
        Ok(fields) if fields.keys().any(|name| CallNotes::is_field(name)) => split_notes(fields),
        _ => Err(reason),
    })
}

fn split_notes(mut fields: Map<String, Json>) -> Result<(EventLine, CallNotes), String> {
    let notes = CallNotes::take_from(&mut fields)?;
    let line = EventLine::deserialize(Json::Object(fields)).map_err(|e| e.to_string())?;
    Ok((line, notes))
}

fn parse_header(line: &[u8]) -> Result<JournalHeader, String> {
    let header: JournalHeader = parse_json_line(line).map_err(|reason| {
        format!("{reason}; the first line must be the header of a {FORMAT} file")
    })?;
    if header.format != FORMAT {
        let found = &header.format;
        return Err(format!(
            "format is {found:?}; the first line must contain \"format\":\"{FORMAT}\""
        ));
    }
    if header.version > VERSION || header.version == 0 {
        let version = header.version;
        return Err(format!(
            "unsupported format version {version}; this release of Tribunal reads versions \
             1 to {VERSION}"
        ));
    }
    Ok(header)
}

/// Whether a line that lacks its newline is nevertheless complete. It is enough to check that the
/// line is valid JSON, since a truncated JSON object never is.
pub(crate) fn is_complete_json(line: &[u8]) -> bool {
    let blank = line.iter().all(u8::is_ascii_whitespace);
    blank || serde_json::from_slice::<serde::de::IgnoredAny>(line).is_ok()
}

/// Parses one line as JSON. Error messages give only the column, because serde_json sees a single
/// line and would always report line 1.
pub(crate) fn parse_json_line<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    serde_json::from_slice(bytes).map_err(|e| {
        let text = e.to_string();
        let suffix = format!(" at line {} column {}", e.line(), e.column());
        match text.strip_suffix(&suffix) {
            Some(message) => format!("{message}, at column {}", e.column()),
            None => text,
        }
    })
}
