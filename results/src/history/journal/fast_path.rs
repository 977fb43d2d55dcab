//! A fast parser for most lines of a history file: events of clients, with their fields in the order
//! of `FORMAT.md` and without escapes in strings.
//!
//! It rejects all other lines, including invalid ones. The general parser of
//! [`EventLine`](crate::history::event::EventLine) then reads the line and reports any error.

use std::borrow::Cow;
use std::sync::Arc;

use rustc_hash::FxHashSet;

use crate::history::event::EventType;
use crate::history::{EventStamp, HistoryBuilder};
use crate::operation::EventValue;
use crate::text::tokenizer::FastJsonParser;
use crate::{Answer, Operation, OperationKind, Outcome, Reason, Scalar};

/// The maximum number of distinct key and node names that are interned, which bounds memory use.
const NAMES_MAX: usize = 1 << 16;
/// The longest text of a [`LinePattern`], in bytes.
const PATTERN_BYTES: usize = 32;
const PATTERNS_MAX: usize = 64;

/// An invocation or completion of a client, parsed without its argument or answer.
#[derive(Clone, Debug, PartialEq)]
#[expect(
    missing_docs,
    reason = "fields with self-explanatory names need no docs"
)]
pub struct SkimmedClientEvent<'a> {
    pub stamp: EventStamp,
    pub process: u64,
    /// The node to which the client is bound, if any.
    pub node: Option<Cow<'a, str>>,
    /// The event's type: `invoke`, `ok`, `fail` or `info`.
    pub kind: EventType,
    pub f: OperationKind,
    /// The key of the object, if the operation has one.
    pub key: Option<Scalar>,
}

#[derive(Debug, Default)]
pub(super) struct FastLineReader {
    /// Interned names of keys and nodes.
    names: FxHashSet<Arc<str>>,
    /// A cache of the combinations of the fields `type` and `f` seen so far, as raw text. A history
    /// has only a few combinations, so most lines match one without being parsed.
    patterns: Vec<LinePattern>,
}

/// The exact text of one combination of the fields `type` and `f`. Its bytes are packed into two
/// integers for fast comparison.
#[derive(Clone, Copy, Debug)]
struct LinePattern {
    /// The packed bytes of a text such as `,"type":"ok","f":"read"`.
    text: [u128; 2],
    /// A bit mask that selects the first `length` bytes of `text`.
    mask: [u128; 2],
    length: usize,
    kind: EventType,
    f: OperationKind,
}

/// The fields of a line. The value is not parsed yet.
struct LineFields<'a> {
    stamp: EventStamp,
    process: u64,
    node: Option<&'a str>,
    kind: EventType,
    f: OperationKind,
    key: Option<LineKey<'a>>,
    value: Option<EventValue<'a>>,
    error: Option<(&'a str, &'a str)>,
}

/// A key that borrows from the text of a line. It is copied only for an invocation; a completion's
/// key is merely compared.
#[derive(Clone, Copy)]
enum LineKey<'a> {
    Int(i64),
    Text(&'a str),
}

impl LineKey<'_> {
    fn matches(self, scalar: &Scalar) -> bool {
        match (self, scalar) {
            (Self::Int(n), Scalar::Int(other)) => n == *other,
            (Self::Text(text), Scalar::Text(other)) => *text == **other,
            _ => false,
        }
    }
}

impl FastLineReader {
    /// Parses the first line of `lines`, adds its event to `builder`, and returns the line's length
    /// in bytes. Returns `None`, with `builder` unchanged, if the line needs the general parser.
    pub(super) fn try_add_line(
        &mut self,
        lines: &str,
        builder: &mut HistoryBuilder,
    ) -> Option<usize> {
        let (fields, length) = self.parse_fields(lines)?;
        match fields.kind {
            EventType::Invoke => self.add_invocation(&fields, builder)?,
            _ => Self::add_completion(&fields, builder)?,
        }
        Some(length)
    }

    /// Parses a line, but skips its value. Returns `None` if the line needs the general parser.
    pub(super) fn skim_line<'a>(&mut self, line: &'a [u8]) -> Option<SkimmedClientEvent<'a>> {
        let (fields, _) = self.parse_fields(str::from_utf8(line).ok()?)?;
        Some(SkimmedClientEvent {
            stamp: fields.stamp,
            process: fields.process,
            node: fields.node.map(Cow::Borrowed),
            kind: fields.kind,
            f: fields.f,
            key: fields.key.map(|key| self.intern_key(key)),
        })
    }

    fn add_invocation(
        &mut self,
        fields: &LineFields<'_>,
        builder: &mut HistoryBuilder,
    ) -> Option<()> {
        let LineFields { process, value, .. } = *fields;
        let key = fields.key.map(|key| self.intern_key(key));
        let kind = fields.f;
        let operation = Operation::from_event(kind, key, value).ok()?;
        // Invalid invocation: leave the error message to the general parser.
        if fields.error.is_some() || (value.is_some() && kind.has_no_arguments()) {
            return None;
        }
        let node = fields.node.map(|node| self.intern_name(node));
        builder
            .add_invocation(process, node, operation, fields.stamp)
            .ok()
    }

    fn add_completion(fields: &LineFields<'_>, builder: &mut HistoryBuilder) -> Option<()> {
        let LineFields {
            process,
            value,
            error,
            ..
        } = *fields;
        // These checks must agree with `parse_client_body` in `event.rs`. The tests below compare
        // both parsers.
        let call = builder.outstanding_call(process)?;
        let operation = &call.operation;
        let is_same_key = match (operation.key(), fields.key) {
            (Some(invoked_key), Some(key)) => key.matches(invoked_key),
            (None, None) => true,
            _ => false,
        };
        if operation.kind() != fields.f || !is_same_key {
            return None;
        }
        let repeats = || value.is_none_or(|value| operation.matches_argument(value));
        let reason = || match error {
            Some((code, text)) => Reason::new(code, text),
            None => Reason::unspecified(),
        };
        let outcome = match fields.kind {
            EventType::Ok if error.is_some() => return None,
            EventType::Ok => match operation.parse_event_answer(value).ok()? {
                Answer::Done if !repeats() => return None,
                answer => Outcome::Ok(answer),
            },
            _ if !repeats() => return None,
            EventType::Fail => Outcome::Fail(reason()),
            EventType::Info | EventType::Invoke => Outcome::Info(reason()),
        };
        builder
            .add_completion(process, None, outcome, fields.stamp)
            .ok()
    }

    fn intern_key(&mut self, key: LineKey<'_>) -> Scalar {
        match key {
            LineKey::Int(n) => Scalar::Int(n),
            LineKey::Text(name) => Scalar::Text(self.intern_name(name)),
        }
    }

    fn intern_name(&mut self, name: &str) -> Arc<str> {
        if let Some(known) = self.names.get(name) {
            return Arc::clone(known);
        }
        let interned: Arc<str> = name.into();
        // Beyond the limit, names are no longer shared, so the table cannot grow without bound.
        if self.names.len() < NAMES_MAX {
            self.names.insert(Arc::clone(&interned));
        }
        interned
    }

    /// Parses the fields of the first line of `lines`. Returns the fields and the line's length in
    /// bytes.
    #[inline(always)]
    fn parse_fields<'a>(&mut self, lines: &'a str) -> Option<(LineFields<'a>, usize)> {
        let mut text = FastJsonParser::new(lines);
        text.eat_field_prefix(b"{\"index\":")?;
        let index = text.read_unsigned()?;
        text.eat_field_prefix(b",\"time\":")?;
        let time = text.read_unsigned()?;
        text.eat_field_prefix(b",\"process\":")?;
        let process = text.read_unsigned()?;
        let node = text
            .eat_field_prefix(b",\"node\":")
            .and_then(|()| text.read_string());
        let (kind, f) = self.match_type_and_function(&mut text)?;
        let key = match text.eat_field_prefix(b",\"key\":") {
            Some(()) => Some(parse_key(&mut text)?),
            None => None,
        };
        let value = match text.eat_field_prefix(b",\"value\":") {
            Some(()) => Some(parse_value(&mut text)?),
            None => None,
        };
        let error = match text.eat_field_prefix(b",\"error\":") {
            Some(()) => Some(parse_error_field(&mut text)?),
            None => None,
        };
        text.expect(b'}')?;
        text.skip_blanks();
        let fields = LineFields {
            stamp: EventStamp { index, time },
            process,
            node,
            kind,
            f,
            key,
            value: value.filter(|value| !matches!(value, EventValue::Text("null"))),
            error,
        };
        text.is_at_line_end().then(|| (fields, text.offset()))
    }

    /// Parses the fields `type` and `f`, usually by one comparison with a known pattern.
    #[inline(always)]
    fn match_type_and_function(
        &mut self,
        text: &mut FastJsonParser<'_>,
    ) -> Option<(EventType, OperationKind)> {
        // Near the end of the buffer there are too few bytes to compare with a pattern.
        let Some(prefix) = text.remaining_bytes().first_chunk() else {
            return parse_type_and_function(text);
        };
        let words = pack_into_words(prefix);
        if let Some(pattern) = self.patterns.iter().find(|known| known.matches(words)) {
            text.skip_bytes(pattern.length);
            return Some((pattern.kind, pattern.f));
        }
        // Cache miss: parse the fields, and remember their text for the following lines.
        let before = text.remaining_bytes().len();
        let (kind, f) = parse_type_and_function(text)?;
        let length = before - text.remaining_bytes().len();
        if length <= prefix.len() && self.patterns.len() < PATTERNS_MAX {
            let mask = std::array::from_fn(|i| u8::from(i < length) * u8::MAX);
            let mask = pack_into_words(&mask);
            self.patterns.push(LinePattern {
                text: [words[0] & mask[0], words[1] & mask[1]],
                mask,
                length,
                kind,
                f,
            });
        }
        Some((kind, f))
    }
}

impl LinePattern {
    #[inline]
    const fn matches(&self, words: [u128; 2]) -> bool {
        let difference = [words[0] ^ self.text[0], words[1] ^ self.text[1]];
        (difference[0] & self.mask[0]) | (difference[1] & self.mask[1]) == 0
    }
}

#[inline]
fn pack_into_words(bytes: &[u8; PATTERN_BYTES]) -> [u128; 2] {
    let (words, _) = bytes.as_chunks();
    [0, 1].map(|i| words.get(i).map_or(0, |word| u128::from_le_bytes(*word)))
}

fn parse_type_and_function(text: &mut FastJsonParser<'_>) -> Option<(EventType, OperationKind)> {
    text.eat_field_prefix(b",\"type\":")?;
    let kind = EventType::from_name(text.read_string()?)?;
    text.eat_field_prefix(b",\"f\":")?;
    Some((kind, OperationKind::from_name(text.read_string()?)?))
}

#[inline(always)]
fn parse_key<'a>(text: &mut FastJsonParser<'a>) -> Option<LineKey<'a>> {
    match text.peek()? {
        b'"' => text.read_string().map(LineKey::Text),
        _ => text.read_unsigned()?.try_into().ok().map(LineKey::Int),
    }
}

#[inline(always)]
fn parse_value<'a>(text: &mut FastJsonParser<'a>) -> Option<EventValue<'a>> {
    let start = text.offset();
    // Most values are small integers, so parse those directly. Any other value stays text.
    if let Some(b'0'..=b'9') = text.peek() {
        let number = text.read_unsigned().and_then(|n| i64::try_from(n).ok());
        if let (Some(number), Some(b',' | b'}')) = (number, text.peek()) {
            return Some(EventValue::Int(number));
        }
        text.rewind_to(start);
    }
    text.skip_value().map(EventValue::Text)
}

fn parse_error_field<'a>(text: &mut FastJsonParser<'a>) -> Option<(&'a str, &'a str)> {
    text.eat_field_prefix(b"{\"code\":")?;
    let code = text.read_string()?;
    let message = match text.eat_field_prefix(b",\"text\":") {
        Some(()) => text.read_string()?,
        None => "",
    };
    text.expect(b'}')?;
    Some((code, message))
}

#[cfg(test)]
mod tests {
    use super::super::JournalReader;
    use crate::text::tokenizer::testing::Mutator;

    /// Sample events: each invocation is followed by its completion.
    const CALLS: &str = include_str!("calls.txt");

    fn sample_lines(spaced: bool) -> Vec<String> {
        let mut lines = vec![r#"{"format":"tribunal-history","version":2}"#.to_owned()];
        for (index, fields) in CALLS.lines().enumerate() {
            let node = [r#""node":"n1","#, ""][index / 2 % 2];
            let process = index / 2;
            let line =
                format!(r#"{{"index":{index},"time":{index},"process":{process},{node}{fields}}}"#);
            lines.push(match spaced {
                true => line.replace("\":", "\": ").replace(",\"", ", \""),
                false => line,
            });
        }
        lines
    }

    /// Asserts that both parsers agree on `lines`. Returns how many lines the fast parser accepted.
    fn compare_parsers(lines: impl IntoIterator<Item = Vec<u8>>) -> usize {
        let (mut fast, mut slow) = (JournalReader::default(), JournalReader::default());
        let mut accepted = 0;
        for line in lines {
            let line = line.as_slice();
            let text = String::from_utf8_lossy(line);
            if slow.header.is_none() {
                fast.parse_line_slowly(line).unwrap();
                slow.parse_line_slowly(line).unwrap();
                continue;
            }
            let expected = slow.parse_line_slowly(line);
            // The fast parser must not read into the next line.
            let lines = [line, b"\n,1]\"}}\n"].concat();
            let lines = str::from_utf8(&lines).unwrap_or_default();
            let actual = match fast.fast_reader.try_add_line(lines, &mut fast.builder) {
                Some(length) => {
                    accepted += 1;
                    assert_eq!(length, line.len(), "{text}");
                    Ok(())
                }
                None => fast.parse_line_slowly(line),
            };
            assert_eq!(actual, expected, "{text}");
            assert_eq!(fast.history(), slow.history(), "{text}");
        }
        accepted
    }

    #[test]
    fn fast_parser_accepts_every_operation_and_agrees_with_general_parser() {
        for spaced in [false, true] {
            let lines = sample_lines(spaced);
            let length = lines.len();
            let lines = lines.into_iter().map(String::into_bytes);
            assert_eq!(compare_parsers(lines), length - 1);
        }
    }

    #[test]
    fn a_completion_repeats_its_own_invocation_and_no_earlier_one() {
        let lines = [
            r#"{"format":"tribunal-history","version":2}"#,
            r#"{"index":0,"time":0,"process":0,"type":"invoke","f":"write","key":1,"value":5}"#,
            r#"{"index":1,"time":1,"process":0,"type":"ok","f":"write","key":1,"value":5}"#,
            // The fast parser refuses fields in another order.
            r#"{"time":2,"index":2,"process":0,"type":"invoke","f":"write","key":1,"value":7}"#,
            r#"{"index":3,"time":3,"process":0,"type":"ok","f":"write","key":1,"value":5}"#,
        ];
        assert_eq!(compare_parsers(lines.map(Vec::from)), 2);
    }

    #[test]
    fn a_value_that_goes_on_in_the_next_line_is_refused() {
        let lines = [
            r#"{"format":"tribunal-history","version":2}"#,
            r#"{"index":0,"time":0,"process":0,"type":"invoke","f":"elements","key":1}"#,
            r#"{"index":1,"time":1,"process":0,"type":"ok","f":"elements","key":1,"value":[1,"#,
            "2]}\n",
        ];
        let refused = JournalReader::default().take(lines.join("\n").as_bytes());
        let reason = refused.unwrap_err().to_string();
        assert!(reason.starts_with("line 3: "), "{reason}");
    }

    #[test]
    fn parsers_agree_on_corrupted_lines() {
        let mut mutator = Mutator::new(br#"{}[]",:\ 019-.eantruflsk"#);
        let intact = sample_lines(false);
        for _ in 0..4_000 {
            let i = 1 + mutator.random_below(intact.len() - 1);
            // Begins with the invocation, if the line is a completion.
            let from = i - (i - 1) % 2;
            let mut lines = vec![intact[0].clone().into_bytes()];
            for (index, line) in intact[from..=i].iter().enumerate() {
                let old_index = format!(r#""index":{}"#, from - 1 + index);
                let line = line.replace(&old_index, &format!(r#""index":{index}"#));
                lines.push(line.into_bytes());
            }
            mutator.mutate(lines.last_mut().unwrap(), 3);
            compare_parsers(lines);
        }
    }
}
