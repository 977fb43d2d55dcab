//! The fast parser for events in EDN. See [`jepsen`](super::jepsen).

use std::borrow::Cow;

use super::edn::{EdnForm, EdnValue, TextPosition, intern_common_name, parse_common_token};

use super::fast_event::{DEPTH_MAX, EventFields, ParsedEvent, set_once};
use super::input::parse_plain_integer;
use super::value;
use crate::history::event::EventType;
use crate::text::tokenizer::ENDS_TOKEN;
use crate::{MicroOp, ReadObservation, Scalar};

const EVENT_TAG: &[u8] = b"#jepsen.history.Op";
const TUPLE_TAG: &str = "jepsen.independent/tuple";

pub(super) fn parse_event(text: &[u8], place: TextPosition) -> Option<(ParsedEvent, usize)> {
    let mut text = FastEdnParser { text, offset: 0 };
    if text.text.starts_with(EVENT_TAG) {
        text.offset = EVENT_TAG.len();
    }
    text.expect(b'{')?;
    let mut fields = EventFields::default();
    while !text.eat(b'}') {
        match text.read_word()? {
            b":index" => set_once(&mut fields.index, text.read_integer()?),
            b":time" => set_once(&mut fields.time, text.read_integer()?),
            b":process" => set_once(&mut fields.process, text.read_integer()?),
            b":type" => {
                let name = text.read_word()?.strip_prefix(b":")?;
                set_once(
                    &mut fields.kind,
                    EventType::from_name(str::from_utf8(name).ok()?)?,
                )
            }
            b":f" => set_once(&mut fields.f, parse_keyword_name(text.read_word()?)?),
            b":value" if fields.is_txn() && text.is_next_byte(b'[') => {
                fields.set_steps(text.read_steps()?)
            }
            b":value" => set_once(&mut fields.value, text.read_value(0)?),
            b":error" => set_once(&mut fields.error, text.read_value(0)?),
            _ => None,
        }?;
    }
    Some((fields.into_event(place)?, text.offset))
}

/// Returns a keyword's name without the colon. Returns `None` unless it is a well-known name, or
/// consists only of ASCII letters, digits and hyphens.
fn parse_keyword_name(word: &[u8]) -> Option<Cow<'static, str>> {
    let name = word.strip_prefix(b":")?;
    if let Some(name) = intern_common_name(name) {
        return Some(name.into());
    }
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'-';
    let name = str::from_utf8(name).ok()?;
    let plain = !name.is_empty() && name.as_bytes().iter().all(is_plain);
    plain.then(|| name.to_owned().into())
}

struct FastEdnParser<'a> {
    text: &'a [u8],
    offset: usize,
}

impl<'a> FastEdnParser<'a> {
    #[inline]
    fn peek(&self) -> Option<u8> {
        self.text.get(self.offset).copied()
    }

    /// Skips blanks, and returns whether `byte` comes next.
    #[inline]
    fn is_next_byte(&mut self, byte: u8) -> bool {
        while let Some(b' ' | b',') = self.peek() {
            self.offset += 1;
        }
        self.peek() == Some(byte)
    }

    /// Skips blanks and consumes the byte `expected` if it comes next. Returns whether it did.
    #[inline]
    fn eat(&mut self, expected: u8) -> bool {
        let is_next = self.is_next_byte(expected);
        self.offset += usize::from(is_next);
        is_next
    }

    #[inline]
    fn expect(&mut self, expect: u8) -> Option<()> {
        self.eat(expect).then_some(())
    }

    #[inline]
    fn read_word(&mut self) -> Option<&'a [u8]> {
        while let Some(b' ' | b',') = self.peek() {
            self.offset += 1;
        }
        let rest = self.text.get(self.offset..)?;
        let length = rest
            .iter()
            .position(|byte| ENDS_TOKEN[usize::from(*byte)] || !byte.is_ascii_graphic())?;
        self.offset += length;
        rest.get(..length)
    }

    /// Reads a plain decimal integer. If none comes next, returns `None` and consumes nothing.
    #[inline]
    fn read_integer(&mut self) -> Option<i64> {
        let mut offset = self.offset;
        while let Some(b' ' | b',') = self.text.get(offset) {
            offset += 1;
        }
        let (number, length) = parse_plain_integer(self.text.get(offset..)?)?;
        offset += length;
        // Without a delimiter, this is the start of another token, such as `1.5` or `1N`.
        if !matches!(self.text.get(offset), Some(b' ' | b',' | b']' | b'}')) {
            return None;
        }
        self.offset = offset;
        Some(number)
    }

    fn read_atom(&mut self) -> Option<EdnValue> {
        let word = self.read_word()?;
        if let Some(value) = parse_common_token(word) {
            return Some(value);
        }
        parse_keyword_name(word).map(|name| EdnValue::Keyword(name.into_owned()))
    }

    /// Reads a string without escapes.
    fn read_string(&mut self) -> Option<&'a str> {
        self.expect(b'"')?;
        let rest = self.text.get(self.offset..)?;
        let plain = |byte: &u8| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\');
        let length = rest.iter().position(|byte| !plain(byte))?;
        (rest.get(length) == Some(&b'"')).then_some(())?;
        self.offset += length + 1;
        str::from_utf8(rest.get(..length)?).ok()
    }

    /// Reads a value that consists of vectors, strings, integers, keywords and tuples.
    fn read_value(&mut self, depth: u32) -> Option<EdnValue> {
        if depth > DEPTH_MAX {
            return None;
        }
        if self.is_next_byte(b'"') {
            return self
                .read_string()
                .map(|text| EdnValue::Text(text.to_owned()));
        }
        if self.eat(b'[') {
            let mut forms = Vec::new();
            while !self.eat(b']') {
                forms.push(EdnForm::unlocated(self.read_value(depth + 1)?));
            }
            return Some(EdnValue::Vector(forms));
        }
        if self.eat(b'#') {
            // There must be no blank between the hash and the tag.
            let tag = self.text.get(self.offset..)?;
            (tag.starts_with(TUPLE_TAG.as_bytes()) && self.read_word()? == TUPLE_TAG.as_bytes())
                .then_some(())?;
            let tagged = Box::new(EdnForm::unlocated(self.read_value(depth + 1)?));
            return Some(EdnValue::Tagged(TUPLE_TAG.into(), tagged));
        }
        self.read_atom()
    }

    fn read_steps(&mut self) -> Option<Vec<MicroOp>> {
        self.expect(b'[')?;
        let mut steps = Vec::new();
        while !self.eat(b']') {
            steps.push(self.read_step()?);
        }
        // The history keeps these lists, so avoid spare capacity.
        let mut exact = Vec::with_capacity(steps.len());
        exact.append(&mut steps);
        Some(exact)
    }

    fn read_step(&mut self) -> Option<MicroOp> {
        self.expect(b'[')?;
        let name = self.read_word()?;
        let key = self.read_scalar()?;
        let step = match name {
            b":r" if self.eat(b'[') => MicroOp::Read {
                key,
                seen: ReadObservation::List(self.read_scalars()?),
            },
            b":r" => MicroOp::Read {
                key,
                seen: self.read_observation()?,
            },
            b":append" => MicroOp::Append {
                key,
                value: self.read_scalar()?,
            },
            b":w" => MicroOp::Write {
                key,
                value: self.read_scalar()?,
            },
            _ => return None,
        };
        self.expect(b']').map(|()| step)
    }

    /// Reads the result of a read step if that result is nil or a single value, as opposed to a list.
    fn read_observation(&mut self) -> Option<ReadObservation> {
        let start = self.offset;
        if self.read_word() == Some(b"nil") {
            return Some(ReadObservation::Nothing);
        }
        self.offset = start;
        self.read_scalar().map(ReadObservation::Value)
    }

    /// Reads a list, whose opening bracket was consumed.
    fn read_scalars(&mut self) -> Option<Vec<Scalar>> {
        let rest = self.text.get(self.offset..)?;
        let end = memchr::memchr(b']', rest)?;
        // Estimate the number of elements from the number of spaces.
        let blanks = memchr::memchr_iter(b' ', rest.get(..end)?).count();
        let mut scalars = Vec::with_capacity(if end == 0 { 0 } else { blanks + 1 });
        while !self.eat(b']') {
            scalars.push(self.read_scalar()?);
        }
        Some(scalars)
    }

    #[inline]
    fn read_scalar(&mut self) -> Option<Scalar> {
        match self.read_integer() {
            Some(number) => Some(Scalar::Int(number)),
            // Pass the depth limit as the current depth, so that `read_value` rejects any nested
            // value.
            None => value::parse_scalar(&self.read_value(DEPTH_MAX)?).ok(),
        }
    }
}
