//! Jepsen's text logs (`history.txt`, `jepsen.log` or console output), which Porcupine's tests use. An event is a
//! line `process :type :f value`, with or without a prefix.

use std::io::BufRead;

use super::assemble::HistoryAssembler;
use super::edn::{EdnReader, EdnValue};
use super::event::{ImportedEvent, parse_client};
use super::input::TextLineReader;
use super::log_prefix::{
    TimestampOrder, is_process, parse_event_time, split_event, split_first_word,
    strip_logger_prefix,
};
use super::value::as_name;
use super::{FileHead, FileLocation, FormatReader, ImportError, ImportFormat};
use crate::history::event::EventType;

pub(super) static FORMAT: ImportFormat = ImportFormat {
    name: "porcupine",
    about: "Jepsen's text log, as in Porcupine's etcd tests: `process :type :f value` per line",
    detect: detect_text_log,
    read: FormatReader::Entries(read_text_log),
};

fn detect_text_log(head: &FileHead<'_>) -> bool {
    let is_jepsen_line = |line: &str| {
        let line = TextLogLine::from_line(line);
        line.event_type().is_some() || line.is_logged
    };
    // A bracket may also open a timestamp or a tag.
    if let Some((tag, _)) = head
        .text
        .strip_prefix('[')
        .and_then(|text| text.split_once(']'))
        && !tag.contains(['{', '[', '(', '"', ';', '\n'])
        && !tag.split_whitespace().any(|word| word.starts_with(':'))
    {
        return head.text.lines().any(is_jepsen_line);
    }
    let is_structured = head.text.starts_with(['{', '[', '(', '#', ';']);
    !is_structured && (head.text.lines().any(is_jepsen_line) || head.has_extension(".log"))
}

fn read_text_log(
    input: &mut dyn BufRead,
    assembler: &mut HistoryAssembler,
) -> Result<(), ImportError> {
    let mut lines = TextLineReader::new(input);
    let mut skipped = 0_u64;
    let mut has_calls = false;
    let mut clock = TimestampOrder::default();
    // Log messages and error texts may span several lines, which can look like anything.
    let mut may_continue = false;
    while let Some((number, text)) = lines.read_line()? {
        let line = TextLogLine::from_line(text);
        if line.is_event(may_continue) {
            let event = line.parse_event(number);
            let event =
                event.map_err(|reason| ImportError::invalid(FileLocation::Line(number), reason))?;
            if event.client.is_some() {
                has_calls = true;
                clock
                    .check_timestamp(line.prefix)
                    .map_err(|reason| ImportError::invalid(event.at, reason))?;
            }
            may_continue = line.is_logged || event.client.is_none() || event.error != EdnValue::Nil;
            assembler.add_event(&event)?;
        } else if !text.trim().is_empty() {
            may_continue |= line.is_logged;
            skipped += 1;
        }
    }
    if !has_calls {
        let reason = "the log has no events of clients; expected lines like `0 :invoke :read nil`";
        return Err(ImportError::invalid(FileLocation::Line(1), reason));
    }
    if skipped > 0 {
        assembler.add_note(format!("skipped lines that are not events: {skipped}"));
    }
    Ok(())
}

/// A line, split as if it were an event.
struct TextLogLine<'a> {
    /// Whether the line began with a logger prefix, such as `INFO jepsen.util -`.
    is_logged: bool,
    /// The text before the process, without the prefix of Jepsen's logger. That logger writes in
    /// order, even if its clock is set back.
    prefix: &'a str,
    time: Option<i64>,
    process: &'a str,
    kind: &'a str,
    rest: &'a str,
}

impl<'a> TextLogLine<'a> {
    fn from_line(line: &'a str) -> Self {
        let message = strip_logger_prefix(line);
        let text = message.unwrap_or(line);
        let (stamp, event) = split_event(text, message.is_some()).unwrap_or(("", text));
        let (process, rest) = split_first_word(event);
        let (kind, rest) = split_first_word(rest);
        Self {
            is_logged: message.is_some() || !stamp.is_empty(),
            prefix: stamp,
            time: parse_event_time(stamp),
            process,
            kind,
            rest,
        }
    }

    fn event_type(&self) -> Option<EventType> {
        self.kind.strip_prefix(':').and_then(EventType::from_name)
    }

    /// Whether the line is an event. Malformed events count too, since skipping one could hide a
    /// violation. `may_be_continuation` says whether the line could be the rest of a multi-line
    /// message.
    fn is_event(&self, may_be_continuation: bool) -> bool {
        let has_process = is_process(self.process);
        match (has_process, self.event_type().is_some()) {
            (true, true) => true,
            (false, false) => false,
            (true, false) if self.is_logged => self.kind.is_empty() || self.kind.starts_with(':'),
            (false, true) if self.is_logged => true,
            // The line has either a process or an event type, but not both. Treat it as a malformed
            // event, unless it could be the rest of a multi-line message.
            _ => !may_be_continuation,
        }
    }

    fn parse_event(&self, line: u64) -> Result<ImportedEvent, String> {
        let kind = self
            .event_type()
            .ok_or("the second word must be :invoke, :ok, :fail or :info")?;
        let client = match self.process {
            "nemesis" | ":nemesis" => None,
            process => {
                let number = process
                    .parse()
                    .map_err(|_| format!("{process:?} is not a valid process"))?;
                parse_client(&EdnValue::Int(number))?
            }
        };
        let text = if client.is_some() { self.rest } else { "" };
        let mut reader = EdnReader::new(text);
        let mut next_form = || {
            let form = reader.next().transpose().map_err(|e| e.reason)?;
            Ok::<_, String>(form.map_or(EdnValue::Nil, |form| form.value))
        };
        let (f, value) = (next_form()?, next_form()?);
        let rest: String = text.chars().skip(reader.characters_read()).collect();
        let may_have_error =
            matches!(kind, EventType::Fail | EventType::Info) || rest.starts_with('\t');
        let error = match parse_single_form(&rest) {
            Some(error) => error,
            // Jepsen prints an error as it is, without quotes.
            None if may_have_error => EdnValue::Text(rest.trim().to_owned()),
            None => {
                return Err(
                    "unexpected text after the fields process, type, f, value and error".into(),
                );
            }
        };
        Ok(ImportedEvent {
            at: FileLocation::Line(line),
            client,
            kind,
            f: as_name(&f).unwrap_or_default().to_owned().into(),
            value,
            time: self.time,
            index: None,
            error,
            others: Vec::new(),
        })
    }
}

/// Parses a text of exactly one form. Returns nil if it is blank, and `None` for anything else.
fn parse_single_form(text: &str) -> Option<EdnValue> {
    let mut forms = EdnReader::new(text);
    let first = forms.next().transpose().ok()?;
    forms
        .next()
        .is_none()
        .then(|| first.map_or(EdnValue::Nil, |next_form| next_form.value))
}
