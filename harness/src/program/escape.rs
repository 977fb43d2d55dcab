//! Keeps printed text from acting on a terminal or a CI runner.
//!
//! Any message may quote another program, so `terminal` escapes all of them. Tribunal's own styles
//! pass because they carry a random mark, which is removed before they are printed.

use std::borrow::Cow;
use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write};
use std::sync::LazyLock;

use anstyle::Style;
use serde::de::IgnoredAny;
use tribunal_results::report::text::visible;

/// The start of a terminal's control sequence.
const CSI: &str = "\u{1b}[";
/// What precedes `[command` for GitHub, Azure and TeamCity, anywhere in a line.
const COMMAND_PREFIXES: [&str; 3] = ["##", "##vso", "##teamcity"];
/// A command begins with this many letters, unlike the shell's pattern in `${name##[a-z]}`.
const COMMAND_LETTERS_MIN: usize = 3;
/// An opening bracket within a string of JSON or EDN.
const ENCODED_BRACKET: &str = r"\u005b";

/// The mark is a parameter of the sequence, so that a marked style still has no width.
static MARKED_CSI: LazyLock<String> =
    LazyLock::new(|| format!("{CSI}{:020};", RandomState::new().hash_one(0_u8)));

/// A style that reaches the terminal: `{style}` begins it, and `{style:#}` ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OutputStyle(pub(crate) Style);

impl fmt::Display for OutputStyle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let codes = if f.alternate() {
            format!("{:#}", self.0)
        } else {
            self.0.to_string()
        };
        f.write_str(&mark_styles(&codes))
    }
}

/// Lets the styles in a text that a library has rendered reach the terminal.
pub(crate) fn mark_styles(text: &str) -> String {
    let mut parts = text.split(CSI);
    let mut marked = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_style = part
            .trim_start_matches(|c: char| c.is_ascii_digit() || c == ';')
            .starts_with('m');
        marked += if is_style { MARKED_CSI.as_str() } else { CSI };
        marked += part;
    }
    marked
}

/// Escapes control characters other than newlines, tabs and marked styles, and commands such as
/// `##[error]`. A JSON document keeps its value.
pub(super) fn escape_text(text: &str) -> String {
    let is_json = text.starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(text).is_ok();
    let parts = text.split(MARKED_CSI.as_str());
    Vec::from_iter(parts.map(|part| escape_unstyled(part, is_json))).join(CSI)
}

fn escape_unstyled(text: &str, is_json: bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        let end = at + c.len_utf8();
        match c {
            '[' if is_command_bracket(&text[..at], &text[end..]) => {
                escaped += if is_json { ENCODED_BRACKET } else { r"\[" };
            }
            '\n' | '\t' | ' '..='~' => escaped.push(c),
            '\r' if text[end..].starts_with('\n') => {}
            _ => match visible(&text[at..end]) {
                Cow::Owned(_) if is_json => escaped += &format!("\\u{:04x}", u32::from(c)),
                shown => escaped.push_str(&shown),
            },
        }
    }
    escaped
}

fn is_command_bracket(before: &str, after: &str) -> bool {
    COMMAND_PREFIXES
        .iter()
        .any(|prefix| before.ends_with(prefix))
        && after.bytes().take_while(u8::is_ascii_alphabetic).count() >= COMMAND_LETTERS_MIN
}

/// Escapes commands such as `::error::`, which count only at the start of a line. This must be the last
/// step, since wrapping and the removal of styles change how lines start.
pub(super) fn escape_line_starts(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        let (indent, rest) = line.split_at(
            line.find(|c: char| c.is_ascii_graphic())
                .unwrap_or_default(),
        );
        escaped += indent;
        if rest.strip_prefix("::").is_some_and(|it| it.contains("::")) {
            escaped.push('\\');
        }
        escaped += rest;
    }
    escaped
}

/// Encodes the bracket of `##[` in a stream of JSON or EDN, where it can only be part of a string.
pub(crate) struct EscapingWriter<W> {
    output: W,
    last_bytes: [u8; 2],
}

impl<W> EscapingWriter<W> {
    pub(crate) const fn new(output: W) -> Self {
        Self {
            output,
            last_bytes: [0; 2],
        }
    }
}

impl<W: Write> Write for EscapingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut escaped = Vec::with_capacity(bytes.len());
        for &byte in bytes {
            if byte == b'[' && self.last_bytes == *b"##" {
                escaped.extend_from_slice(ENCODED_BRACKET.as_bytes());
            } else {
                escaped.push(byte);
            }
            self.last_bytes = [self.last_bytes[1], byte];
        }
        self.output.write_all(&escaped).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;

    fn escape(text: &str) -> String {
        escape_line_starts(&escape_text(text))
    }

    #[test]
    fn only_marked_styles_pass() {
        let bold = OutputStyle(Style::new().bold());
        assert_eq!(
            escape(&format!("{bold}a\u{1b}[1m{bold:#}")),
            "\u{1b}[1ma\\u{1b}[1m\u{1b}[0m"
        );
        assert_eq!(escape(&mark_styles("\u{1b}[2J")), r"\u{1b}[2J");
    }

    #[test]
    fn commands_become_text() {
        for (text, expected) in [
            ("a\r\n \t::error::b", "a\n \t\\::error::b"),
            ("a\r::error::b", r"a\r::error::b"),
            (
                "a ###[error]b ##vso[task.x]",
                r"a ###\[error]b ##vso\[task.x]",
            ),
            ("\u{1b}]0;a\u{7}\u{9b}", r"\u{1b}]0;a\u{7}\u{9b}"),
        ] {
            assert_eq!(escape(text), expected);
            // A parent process prints the messages of its children again.
            assert_eq!(escape(expected), expected);
        }
        let ordinary = "::1 is down\nstd::io::Error é ${name##[a-z]}\n";
        assert_eq!(escape(ordinary), ordinary);
    }

    #[test]
    fn json_keeps_its_value() {
        let value = json!(["##[error]\n::error::\u{1b}\u{7f}\u{9b}\u{202e}"]);
        let mut writer = EscapingWriter::new(Vec::<u8>::new());
        for byte in value.to_string().bytes() {
            writer.write_all(&[byte]).unwrap();
        }
        let printed = escape(&format!("{value:#}\n"));
        assert!(printed.is_ascii(), "{printed}");
        for text in [printed, String::from_utf8(writer.output).unwrap()] {
            assert!(!text.contains("##["), "{text}");
            assert_eq!(serde_json::from_str::<Json>(&text).unwrap(), value);
        }
    }
}
