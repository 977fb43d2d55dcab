//! A parser of EDN (<https://github.com/edn-format/edn>), as Clojure prints it.
//!
//! It reads one form at a time, so a file may be larger than memory. In addition to the
//! specification, it accepts what Clojure writes into histories: `##Inf`, ratios, and hexadecimal,
//! octal and radix integers. It rejects metadata, regular expressions and namespaced maps.

mod atom;

use std::collections::{BTreeMap, BTreeSet};
use std::io::BufRead;

use super::input::{CharacterReader, Notation, error_at};
pub use super::input::{EdnError, TextPosition};
use crate::text::tokenizer::ENDS_TOKEN;
pub(super) use atom::{intern_common_name, parse_common_token};
use atom::{parse_atom, parse_digits, parse_hex};

/// The deepest nesting that is accepted, which limits the recursion.
pub const DEPTH_MAX: usize = 512;

/// Initial capacity of a map: events usually have this many fields.
const MAP_CAPACITY: usize = 8;

/// A floating-point number with a total order, in which NaN equals itself.
#[derive(Clone, Copy, Debug)]
pub struct OrderedFloat(pub f64);

impl Ord for OrderedFloat {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.total_cmp(&other.0)
    }
}

impl PartialOrd for OrderedFloat {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for OrderedFloat {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for OrderedFloat {}

/// An EDN value. The order in which maps and sets were written does not matter.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EdnValue {
    /// `nil`
    Nil,
    /// `true`, `false`
    Bool(bool),
    /// An integer that fits into 64 bits. It may have been written with the big-integer suffix `N`.
    Int(i64),
    /// Any other exact number, kept as text: a larger integer, a ratio, or a decimal with the
    /// suffix `M`.
    Exact(String),
    /// A floating-point number.
    Float(OrderedFloat),
    /// `\c`
    Char(char),
    /// `"text"`
    Text(String),
    /// `name`
    Symbol(String),
    /// `:name`, without its colon.
    Keyword(String),
    /// `(…)`
    List(Vec<EdnForm>),
    /// `[…]`
    Vector(Vec<EdnForm>),
    /// `{…}`
    Map(BTreeMap<EdnValue, EdnForm>),
    /// `#{…}`
    Set(BTreeSet<EdnValue>),
    /// `#tag value`. The tag is stored without the leading `#`.
    Tagged(String, Box<EdnForm>),
}

/// An EDN value with its position in the text. Comparisons ignore the position.
#[derive(Clone, Debug)]
pub struct EdnForm {
    /// The value itself.
    pub value: EdnValue,
    /// The position of its first character.
    pub place: TextPosition,
}

impl EdnForm {
    /// Wraps a value that has no position in a text.
    pub(crate) const fn unlocated(value: EdnValue) -> Self {
        let place = TextPosition { line: 0, column: 0 };
        Self { value, place }
    }
}

impl Ord for EdnForm {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.value.cmp(&other.value)
    }
}

impl PartialOrd for EdnForm {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for EdnForm {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

impl Eq for EdnForm {}

/// Reads the forms of a text one after the other. Ends after the first error.
#[derive(Debug)]
pub struct EdnReader<'a> {
    input: CharacterReader<'a>,
    /// The elements read so far of all lists that are still open, as one stack. Sharing one vector
    /// saves allocations.
    forms: Vec<EdnForm>,
    /// While the elements of a top-level list are being returned one by one: the bracket that will
    /// close that list.
    top_level_close: Option<char>,
}

impl Iterator for EdnReader<'_> {
    type Item = Result<EdnForm, EdnError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.input.has_ended() {
            return None;
        }
        let form = self.read_form(None);
        self.input.finish_form(form)
    }
}

impl<'a> EdnReader<'a> {
    /// Creates a reader for a text that is already in memory.
    pub const fn new(text: &'a str) -> Self {
        Self::from_input(CharacterReader::from_text(text))
    }

    /// Creates a reader that streams a file, with one form in memory at a time.
    pub fn of_file(file: &'a mut dyn BufRead) -> Self {
        Self::from_input(CharacterReader::from_reader(file))
    }

    const fn from_input(input: CharacterReader<'a>) -> Self {
        Self {
            input,
            forms: Vec::new(),
            top_level_close: None,
        }
    }

    /// The number of characters that were read of the current line.
    pub(super) const fn characters_read(&self) -> usize {
        self.input.position().column as usize - 1
    }

    /// Reads the next top-level form. A top-level list or vector is returned one element at a time,
    /// unless it starts with a process, since `[process type f value]` is a single event.
    pub(super) fn next_event(&mut self) -> Option<Result<EdnForm, EdnError>> {
        while !self.input.has_ended() {
            self.skip_blanks();
            if self.top_level_close.is_some() {
                let element = self.read_form(self.top_level_close);
                let has_list_ended = matches!(element, Ok(None));
                if !has_list_ended {
                    return self.input.finish_form(element);
                }
                self.top_level_close = None;
                continue;
            }
            let close = match self.input.peek() {
                Some('[') => ']',
                Some('(') => ')',
                _ => {
                    let form = self.read_form(None);
                    return self.input.finish_form(form);
                }
            };
            let place = self.input.position();
            self.input.bump();
            self.skip_blanks();
            // A process is a number, or a keyword such as `:nemesis`.
            let starts_with_process = matches!(self.input.peek(), Some('0'..='9' | ':'));
            if starts_with_process {
                let value = self.read_sequence_rest(close).map(EdnValue::Vector);
                let event = value.map(|value| Some(EdnForm { value, place }));
                return self.input.finish_form(event);
            }
            self.top_level_close = Some(close);
        }
        None
    }

    /// Tries to parse the next element from the buffered text with `read`, which returns the
    /// element and its length. The element must be ASCII and on one line. If `read` fails, only
    /// whitespace is consumed.
    pub(super) fn try_fast_parser<T>(
        &mut self,
        read: impl FnOnce(&[u8], TextPosition) -> Option<(T, usize)>,
    ) -> Option<T> {
        if self.input.has_ended() {
            return None;
        }
        self.skip_blanks();
        let (element, length) = read(self.input.buffered_bytes(), self.input.position())?;
        self.input.skip_ascii(length);
        Some(element)
    }

    fn skip_blanks(&mut self) {
        self.input.skip_blanks();
        self.input.begin_form();
        if self.input.is_at_word() {
            return;
        }
        let mut in_comment = false;
        while let Some(c) = self.input.peek() {
            in_comment = c != '\n' && (in_comment || c == ';');
            if !in_comment && !is_blank(c) {
                return;
            }
            self.input.begin_form();
            self.input.bump();
        }
    }

    /// Reads the next form. Returns `None` at the bracket `close`, or at the end of the text if
    /// `close` is `None`.
    fn read_form(&mut self, close: Option<char>) -> Result<Option<EdnForm>, EdnError> {
        loop {
            self.skip_blanks();
            let Some(c) = self.input.peek() else {
                return match close {
                    None => Ok(None),
                    Some(close) => {
                        let reason = format!("unexpected end of file, expected {close}");
                        self.input.syntax_error(reason)
                    }
                };
            };
            if Some(c) == close {
                self.input.bump();
                return Ok(None);
            }
            if c != '#' || !self.input.starts_with(b"#_") {
                return self.read_value(c).map(Some);
            }
            // `#_` discards the next form.
            let place = self.input.position();
            self.input.bump();
            self.input.bump();
            self.read_required_form(place, "#_")?;
        }
    }

    /// Reads the form that must follow a prefix, which begins at `place`.
    fn read_required_form(
        &mut self,
        place: TextPosition,
        prefix: &str,
    ) -> Result<EdnForm, EdnError> {
        // Prefixes can nest, as in `#_#_#_…`, so they count towards the depth limit too.
        self.input.enter_nested(DEPTH_MAX)?;
        let form = self.read_form(None)?;
        self.input.leave_nested();
        form.map_or_else(
            || error_at(place, format!("expected a form after {prefix}")),
            Ok,
        )
    }

    fn read_value(&mut self, first: char) -> Result<EdnForm, EdnError> {
        let place = self.input.position();
        // Fast path for nil, common keywords and small integers.
        let word = self.input.peek_word(|byte| ENDS_TOKEN[usize::from(byte)]);
        if let Some((length, value)) =
            word.and_then(|word| Some((word.len(), parse_common_token(word)?)))
        {
            self.input.skip_ascii(length);
            return Ok(EdnForm { value, place });
        }
        let value = match first {
            '(' => EdnValue::List(self.read_sequence(')')?),
            '[' => EdnValue::Vector(self.read_sequence(']')?),
            '{' => EdnValue::Map(self.read_map()?),
            '"' => EdnValue::Text(self.input.read_string(Notation::Edn)?),
            '\\' => self.read_character()?,
            '#' => self.read_hash_form()?,
            ')' | ']' | '}' => {
                return self
                    .input
                    .syntax_error(format!("unmatched closing {first}"));
            }
            '^' => return self.input.syntax_error("metadata (^) is not valid EDN"),
            _ => {
                let value = self.input.read_token(is_token_delimiter, parse_atom);
                value.or_else(|reason| error_at(place, reason))?
            }
        };
        Ok(EdnForm { value, place })
    }

    /// Reads a collection, whose opening bracket is next.
    fn read_sequence(&mut self, close: char) -> Result<Vec<EdnForm>, EdnError> {
        self.input.bump();
        self.read_sequence_rest(close)
    }

    fn read_sequence_rest(&mut self, close: char) -> Result<Vec<EdnForm>, EdnError> {
        self.input.enter_nested(DEPTH_MAX)?;
        let start = self.forms.len();
        loop {
            self.input.read_integers(|number, place| {
                let value = EdnValue::Int(number);
                self.forms.push(EdnForm { value, place });
            });
            match self.read_form(Some(close))? {
                Some(form) => self.forms.push(form),
                None => break,
            }
        }
        self.input.leave_nested();
        Ok(self.forms.split_off(start))
    }

    /// Reads a map. Duplicate keys are reported only after the whole map has been read.
    fn read_map(&mut self) -> Result<BTreeMap<EdnValue, EdnForm>, EdnError> {
        let place = self.input.position();
        self.input.bump();
        self.input.enter_nested(DEPTH_MAX)?;
        let mut fields = Vec::with_capacity(MAP_CAPACITY);
        while let Some(key) = self.read_form(Some('}'))? {
            let Some(value) = self.read_form(Some('}'))? else {
                return error_at(place, "map key without a value");
            };
            fields.push((key, value));
        }
        self.input.leave_nested();
        build_map(fields).or_else(|place| error_at(place, "duplicate key in a map"))
    }

    fn read_set(&mut self) -> Result<BTreeSet<EdnValue>, EdnError> {
        let mut set = BTreeSet::new();
        for form in self.read_sequence('}')? {
            if !set.insert(form.value) {
                return error_at(form.place, "duplicate element in a set");
            }
        }
        Ok(set)
    }

    /// Reads a form that starts with `#`: a set, a symbolic value or a tagged value.
    fn read_hash_form(&mut self) -> Result<EdnValue, EdnError> {
        let place = self.input.position();
        self.input.bump();
        match self.input.peek() {
            Some('{') => return self.read_set().map(EdnValue::Set),
            Some('#') => {
                self.input.bump();
                return self
                    .input
                    .read_token(is_token_delimiter, |name| match name {
                        "Inf" => Ok(EdnValue::Float(OrderedFloat(f64::INFINITY))),
                        "-Inf" => Ok(EdnValue::Float(OrderedFloat(f64::NEG_INFINITY))),
                        "NaN" => Ok(EdnValue::Float(OrderedFloat(f64::NAN))),
                        other => error_at(place, format!("##{other} is not valid EDN")),
                    });
            }
            _ => {}
        }
        match self.input.read_token(is_token_delimiter, parse_atom) {
            Ok(EdnValue::Symbol(tag)) => {
                let form = self.read_required_form(place, "a tag")?;
                Ok(EdnValue::Tagged(tag, Box::new(form)))
            }
            _ => error_at(place, "# must be followed by `{`, `_` or a tag name"),
        }
    }

    /// Reads `\c`, `\newline`, `\u0041` or `\o101`; its backslash is next.
    fn read_character(&mut self) -> Result<EdnValue, EdnError> {
        let place = self.input.position();
        self.input.bump();
        let Some(first) = self.input.bump().filter(|c| !c.is_whitespace()) else {
            return error_at(place, "expected a character after the backslash");
        };
        // A backslash and a delimiter, such as `\(`, form a complete character literal. Any other
        // character may start a longer literal, such as `\newline` or `\u0041`.
        let rest = match is_token_delimiter(first) {
            true => String::new(),
            false => self.input.read_token(is_token_delimiter, str::to_owned),
        };
        let rest = rest.as_str();
        let code = match first {
            _ if rest.is_empty() => Some(first),
            'u' if rest.len() == 4 => parse_hex(rest).and_then(char::from_u32),
            'o' if rest.len() <= 3 => parse_digits(rest, 8)
                .and_then(|code| u8::try_from(code).ok())
                .map(char::from),
            _ => NAMED_CHARACTERS
                .iter()
                .find(|(name, _)| name.strip_prefix(first) == Some(rest))
                .map(|&(_, c)| c),
        };
        code.map(EdnValue::Char).map_or_else(
            || error_at(place, format!("\\{first}{rest} is not a valid character")),
            Ok,
        )
    }
}

const NAMED_CHARACTERS: [(&str, char); 6] = [
    ("newline", '\n'),
    ("return", '\r'),
    ("space", ' '),
    ("tab", '\t'),
    ("formfeed", '\u{c}'),
    ("backspace", '\u{8}'),
];

/// Builds a map, or returns the position of the first duplicate key.
pub(super) fn build_map(
    fields: Vec<(EdnForm, EdnForm)>,
) -> Result<BTreeMap<EdnValue, EdnForm>, TextPosition> {
    let mut map = BTreeMap::new();
    for (key, value) in fields {
        if map.insert(key.value, value).is_some() {
            return Err(key.place);
        }
    }
    Ok(map)
}

fn is_blank(c: char) -> bool {
    match c.is_ascii() {
        true => matches!(c, ' ' | ',' | '\t'..='\r'),
        false => c.is_whitespace(),
    }
}

fn is_token_delimiter(c: char) -> bool {
    match c.is_ascii() {
        true => ENDS_TOKEN[c as usize],
        false => c.is_whitespace(),
    }
}
