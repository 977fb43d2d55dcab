//! Jepsen's text logs (`history.txt`, `jepsen.log` or console output), which Porcupine's tests use. An event is a
//! line `process :type :f value`, with or without the name of a logger before it.

use std::io::BufRead;

use super::assemble::HistoryAssembler;
use super::edn::{EdnReader, EdnValue};
use super::entry::{ImportedEvent, client_of, name_of};
use super::input::TextLineReader;
use super::{FileHead, FileLocation, FormatReader, ImportError, ImportFormat};
use crate::history::event::EventType;

pub(super) static FORMAT: ImportFormat = ImportFormat {
    name: "porcupine",
    about: "Jepsen's text log, as Porcupine's etcd tests: `process :type :f value` a line",
    detect,
    read: FormatReader::Entries(read),
};

/// What the names of Jepsen's loggers begin with.
const LOGGER: &str = "jepsen.";
const LOG_LEVELS: [&str; 5] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR"];

fn detect(head: &FileHead<'_>) -> bool {
    let is_of_jepsen = |line: &str| {
        let line = TextLogLine::of(line);
        line.kind().is_some() || line.is_logged
    };
    let other = head.text.starts_with(['{', '[', '(', '#', ';']);
    !other && (head.text.lines().any(is_of_jepsen) || head.is_named(".log"))
}

fn read(input: &mut dyn BufRead, assembly: &mut HistoryAssembler) -> Result<(), ImportError> {
    let mut lines = TextLineReader::of(input);
    let mut others = 0_u64;
    // Messages of loggers and texts of errors may have several lines, which can look like anything.
    let mut may_continue = false;
    while let Some((number, text)) = lines.next()? {
        let line = TextLogLine::of(text);
        if line.is_event(may_continue) {
            let event = line.event(number);
            let event =
                event.map_err(|reason| ImportError::wrong(FileLocation::Line(number), reason))?;
            may_continue = line.is_logged || event.client.is_none() || event.error != EdnValue::Nil;
            assembly.take(&event)?;
        } else if !text.trim().is_empty() {
            may_continue |= line.is_logged;
            others += 1;
        }
    }
    if others > 0 {
        assembly.note(format!("skipped lines that are not events: {others}"));
    }
    Ok(())
}

/// A line, split as if it were an event.
struct TextLogLine<'a> {
    /// Whether it began with the name of a logger.
    is_logged: bool,
    process: &'a str,
    kind: &'a str,
    rest: &'a str,
}

impl<'a> TextLogLine<'a> {
    fn of(line: &'a str) -> Self {
        let message = message(line);
        let (process, rest) = word(message.unwrap_or(line));
        let (kind, rest) = word(rest);
        Self {
            is_logged: message.is_some(),
            process,
            kind,
            rest,
        }
    }

    fn kind(&self) -> Option<EventType> {
        self.kind.strip_prefix(':').and_then(EventType::from_name)
    }

    /// Whether it is an event, or a damaged one: skipping that could hide a violation.
    fn is_event(&self, may_continue: bool) -> bool {
        let has_process = self.process.parse::<u64>().is_ok() || self.process.ends_with("nemesis");
        match (has_process, self.kind().is_some()) {
            (true, true) => true,
            (false, false) => false,
            (true, false) if self.is_logged => self.kind.is_empty() || self.kind.starts_with(':'),
            (false, true) if self.is_logged => true,
            _ => !may_continue,
        }
    }

    fn event(&self, line: u64) -> Result<ImportedEvent, String> {
        let kind = self
            .kind()
            .ok_or("the second word must be :invoke, :ok, :fail or :info")?;
        let client = match self.process {
            "nemesis" | ":nemesis" => None,
            process => {
                let number = process
                    .parse()
                    .map_err(|_| format!("{process:?} is no process"))?;
                client_of(&EdnValue::Int(number))?
            }
        };
        let text = if client.is_some() { self.rest } else { "" };
        let mut reader = EdnReader::new(text);
        let mut form = || {
            let form = reader.next().transpose().map_err(|e| e.reason)?;
            Ok::<_, String>(form.map_or(EdnValue::Nil, |form| form.value))
        };
        let (f, value) = (form()?, form()?);
        let rest: String = text.chars().skip(reader.characters_read()).collect();
        let may_have_error =
            matches!(kind, EventType::Fail | EventType::Info) || rest.starts_with('\t');
        let error = match edn_form(&rest) {
            Some(error) => error,
            // Jepsen prints an error as it is, without quotes.
            None if may_have_error => EdnValue::Text(rest.trim().to_owned()),
            None => return Err("more than process, type, f, value and error".into()),
        };
        Ok(ImportedEvent {
            at: FileLocation::Line(line),
            client,
            kind,
            f: name_of(&f).unwrap_or_default().to_owned().into(),
            value,
            time: None,
            index: None,
            error,
            others: Vec::new(),
        })
    }
}

/// The message in a line of a logger: `INFO [thread] jepsen.util: …` or `INFO jepsen.util - …`.
fn message(line: &str) -> Option<&str> {
    let (before, name) = line.split_once(LOGGER)?;
    let has_level = before
        .split_whitespace()
        .any(|word| LOG_LEVELS.contains(&word));
    // An error in an event may name a class of Jepsen, too.
    let is_in_event = before.split_whitespace().any(|word| word.starts_with(':'));
    let is_logger = !is_in_event && (has_level || name.starts_with("util"));
    let (_, message) = word(name);
    is_logger.then(|| message.trim_start().strip_prefix("- ").unwrap_or(message))
}

/// The only form in a text, or nil if it is blank; `None` if it is anything else.
fn edn_form(text: &str) -> Option<EdnValue> {
    let mut forms = EdnReader::new(text);
    let first = forms.next().transpose().ok()?;
    forms
        .next()
        .is_none()
        .then(|| first.map_or(EdnValue::Nil, |form| form.value))
}

fn word(text: &str) -> (&str, &str) {
    let text = text.trim_start();
    text.split_once(char::is_whitespace).unwrap_or((text, ""))
}
