//! The envelope of a message, `{id?, src, dest, body}`. The body is passed on byte for byte.

use std::borrow::Cow;
use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::Path;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use tokio::time::Instant;
use tribunal_results::record::VIOLATION;
use tribunal_results::text::clip;

/// The maximum length of one line of a node's output, in bytes. A longer line is dropped.
pub(super) const LINE_BYTES_MAX: usize = 16 << 20;

/// The maximum number of characters of an invalid line that an error message quotes.
const QUOTED_MAX: usize = 120;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Envelope<'a> {
    #[serde(default, rename = "id")]
    _id: Option<IgnoredAny>,
    #[serde(borrow)]
    pub(super) src: Cow<'a, str>,
    #[serde(borrow)]
    pub(super) dest: Cow<'a, str>,
    #[serde(borrow)]
    pub(super) body: &'a RawValue,
}

/// What is wrong with a line, and a hint at the cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProtocolError {
    pub(super) description: String,
    pub(super) hint: &'static str,
}

impl<'a> Envelope<'a> {
    /// Parses a line, given without its newline.
    pub(super) fn parse_line(line: &'a [u8]) -> Result<Self, ProtocolError> {
        let error = |description, hint| Err(ProtocolError { description, hint });
        if line.trim_ascii().is_empty() {
            let hint = "print exactly one newline after each message";
            return error("a blank line".to_owned(), hint);
        }
        let read: Result<Self, _> = serde_json::from_slice(line);
        let message = match read {
            Ok(message) => message,
            Err(e) if e.is_data() => {
                let hint = "a message is {\"src\", \"dest\", \"body\"}, where `src` and `dest` are strings";
                return error(format!("not a message ({e}): {}", line_excerpt(line)), hint);
            }
            Err(e) => {
                let hint = "print only messages to stdout, one per line; print logs to stderr";
                return error(format!("not JSON ({e}): {}", line_excerpt(line)), hint);
            }
        };
        match message.body.get().starts_with('{') {
            true => Ok(message),
            false => error(
                format!("the message body is not an object: {}", line_excerpt(line)),
                "the body must be an object with a `type`",
            ),
        }
    }
}

/// Truncates a line to [`QUOTED_MAX`] characters, for error messages.
pub(super) fn line_excerpt(line: &[u8]) -> String {
    clip(&String::from_utf8_lossy(line), QUOTED_MAX).into_owned()
}

/// Writes a complete message into `line`, followed by a newline, and returns the byte range of the
/// body within `line`. The field `id` is written first, since some nodes parse messages strictly.
pub(super) fn write_envelope(
    line: &mut Vec<u8>,
    id: u64,
    [src, dest]: [&str; 2],
    body: &str,
) -> std::ops::Range<usize> {
    line.clear();
    line.extend_from_slice(b"{\"id\":");
    line.extend_from_slice(id.to_string().as_bytes());
    for (name, value) in [("src", src), ("dest", dest)] {
        line.extend_from_slice(b",\"");
        line.extend_from_slice(name.as_bytes());
        line.extend_from_slice(b"\":");
        push_json_string(line, value);
    }
    line.extend_from_slice(b",\"body\":");
    let start = line.len();
    line.extend_from_slice(body.as_bytes());
    let end = line.len();
    line.extend_from_slice(b"}\n");
    start..end
}

fn push_json_string(line: &mut Vec<u8>, text: &str) {
    let plain = |byte: u8| byte >= b' ' && byte != b'"' && byte != b'\\';
    // Names rarely need escaping, so skip the JSON serializer when they do not.
    if text.bytes().all(plain) {
        line.push(b'"');
        line.extend_from_slice(text.as_bytes());
        line.push(b'"');
    } else {
        line.extend_from_slice(serde_json::Value::from(text).to_string().as_bytes());
    }
}

/// How many errors are described in full. Further ones are only counted.
const DESCRIBED_MAX: u64 = 1_000;

/// The log file for one node's protocol errors. An error does not stop the node's later messages
/// from being delivered.
#[derive(Debug)]
pub(super) struct ProtocolErrorLog {
    file: Option<File>,
    since: Instant,
    count: u64,
}

impl ProtocolErrorLog {
    /// Creates a log that appends to the file at `path`. Its timestamps are relative to `since`.
    pub(super) fn new(path: &Path, since: Instant) -> Self {
        let file = OpenOptions::new().create(true).append(true).open(path);
        Self {
            file: file.ok(),
            since,
            count: 0,
        }
    }

    /// Records a protocol error that was found in line `number` of the node's output.
    pub(super) fn log_error(&mut self, number: u64, error: &ProtocolError) {
        self.count += 1;
        let at = self.since.elapsed().as_secs_f64();
        let ProtocolError { description, hint } = error;
        let text = match self.count {
            ..=DESCRIBED_MAX => {
                format!("{VIOLATION} line {number}, {at:.3} s: {description} (hint: {hint})\n")
            }
            // Logging the count only at powers of two keeps the file small.
            _ if self.count.is_power_of_two() => {
                format!("{VIOLATION} {} until line {number}\n", self.count)
            }
            _ => return,
        };
        // The harness reserves disk space for this log. If writing fails anyway, the run goes on.
        let _written = self.file.as_mut().map(|f| f.write_all(text.as_bytes()));
    }
}

/// The maximum size of the log, in bytes. Later messages are not logged.
const BYTES_MAX: usize = 64 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct WireLogFilter {
    pub(super) sent: bool,
    pub(super) received: bool,
}

/// A log of complete messages, in the order in which they were sent and received.
#[derive(Debug)]
pub(super) struct WireLog {
    filter: WireLogFilter,
    file: Option<File>,
    since: Instant,
    bytes_left: usize,
}

impl WireLog {
    /// Creates the log, and its file at `path` unless `filter` excludes all messages. Timestamps
    /// are relative to `since`.
    pub(super) fn new(path: &Path, filter: WireLogFilter, since: Instant) -> Self {
        let file = (filter != WireLogFilter::default()).then(|| File::create(path).ok());
        Self {
            filter,
            file: file.flatten(),
            since,
            bytes_left: BYTES_MAX,
        }
    }

    pub(super) fn log_sent(&mut self, line: &[u8]) {
        if self.filter.sent {
            self.append_entry("send", line);
        }
    }

    pub(super) fn log_received(&mut self, line: &[u8]) {
        if self.filter.received {
            self.append_entry("recv", line);
        }
    }

    fn append_entry(&mut self, direction: &str, line: &[u8]) {
        let Some(file) = &mut self.file else {
            return;
        };
        let at = self.since.elapsed().as_secs_f64();
        let mut text = format!("{at:.6} {direction} ").into_bytes();
        text.extend_from_slice(line.trim_ascii_end());
        text.push(b'\n');
        let is_last = text.len() > self.bytes_left;
        if is_last {
            text = format!("… log truncated at {BYTES_MAX} bytes\n").into_bytes();
        }
        self.bytes_left = self.bytes_left.saturating_sub(text.len());
        if file.write_all(&text).is_err() || is_last {
            self.file = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_passes_as_it_was_written_whatever_the_size_of_its_numbers() {
        let body = r#"{"type":"x", "big": 123456789012345678901234567890, "f": 1.50}"#;
        let text = format!(r#"{{"src":"n1","dest":"n2","body":{body}}}"#);
        let message = Envelope::parse_line(text.as_bytes()).unwrap();
        let mut line = b"scrap".to_vec();
        let at = write_envelope(
            &mut line,
            7,
            [&message.src, &message.dest],
            message.body.get(),
        );
        assert_eq!(&line[at], body.as_bytes());
        let expected = format!("{{\"id\":7,\"src\":\"n1\",\"dest\":\"n2\",\"body\":{body}}}\n");
        assert_eq!(String::from_utf8(line).unwrap(), expected);
    }

    #[test]
    fn names_are_escaped() {
        let mut line = Vec::new();
        write_envelope(&mut line, 0, ["a\"b", "n1"], "{}");
        assert_eq!(
            String::from_utf8(line).unwrap(),
            "{\"id\":0,\"src\":\"a\\\"b\",\"dest\":\"n1\",\"body\":{}}\n"
        );
    }

    #[test]
    fn each_bad_line_is_reported_with_a_hint() {
        for (line, description, hint) in [
            ("", "blank", "newline"),
            ("  \t", "blank", "newline"),
            ("starting up", "not JSON", "stderr"),
            (r#"{"src":"n1","dest":"#, "not JSON", "stderr"),
            (
                r#"{"src":"n1","dest":"c1","body":{},"to":1}"#,
                "unknown field `to`",
                "src",
            ),
            (r#"{"src":"n1","body":{}}"#, "missing field `dest`", "src"),
            (
                r#"{"src":1,"dest":"c1","body":{}}"#,
                "not a message",
                "strings",
            ),
            (
                r#"{"src":"n1","dest":"c1","body":3}"#,
                "not an object",
                "object",
            ),
            ("[]", "not a message", "src"),
        ] {
            let error = Envelope::parse_line(line.as_bytes()).unwrap_err();
            assert!(error.description.contains(description), "{line}: {error:?}");
            assert!(error.hint.contains(hint), "{line}: {error:?}");
        }
        let long = "x".repeat(1000);
        assert!(
            Envelope::parse_line(long.as_bytes())
                .unwrap_err()
                .description
                .len()
                < 300
        );
    }

    #[test]
    fn an_id_of_the_nodes_own_does_not_matter() {
        assert!(Envelope::parse_line(br#"{"id":"x","src":"n1","dest":"c1","body":{}}"#).is_ok());
    }
}
