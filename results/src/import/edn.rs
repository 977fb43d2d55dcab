//! A parser of EDN (<https://github.com/edn-format/edn>), as Clojure prints it.
//!
//! It reads one form at a time, so a file may be larger than the memory. Beyond the specification it
//! accepts what Clojure writes into histories: `##Inf`, ratios, hexadecimal, octal and radix
//! integers. It refuses metadata, regular expressions and namespaced maps.

mod atom;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::BufRead;

use super::input::{CharacterReader, Notation};
use crate::text::ENDS_TOKEN;
use atom::{atom, digits, hexadecimal};
pub(super) use atom::{common, common_name};

/// The deepest nesting that is accepted, which limits the recursion.
pub const DEPTH_MAX: usize = 512;

/// Initial capacity of a map: events usually have this many fields.
const FIELDS: usize = 8;

/// A position in a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TextPosition {
    /// From 1.
    pub line: u32,
    /// From 1, in characters.
    pub column: u32,
}

impl fmt::Display for TextPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}

/// Why text is not EDN, and where.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {reason}")]
pub struct EdnError {
    /// Where the error was noticed.
    pub place: TextPosition,
    /// The error, in a phrase.
    pub reason: String,
}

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
    /// An integer that fits into 64 bits, with or without its `N`.
    Int(i64),
    /// Any other exact number, as text: a larger integer, a ratio, a decimal with its `M`.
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
    /// `#tag value`, without its hash.
    Tagged(String, Box<EdnForm>),
}

/// A value with its position, which comparisons ignore.
#[derive(Clone, Debug)]
pub struct EdnForm {
    /// The value itself.
    pub value: EdnValue,
    /// The position of its first character.
    pub place: TextPosition,
}

impl EdnForm {
    /// A value whose position is not needed.
    pub(crate) const fn nowhere(value: EdnValue) -> Self {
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
    /// The elements so far of all lists that are open. One vector for all saves allocations.
    forms: Vec<EdnForm>,
    /// The closing bracket of the list whose elements are returned one by one.
    within: Option<char>,
}

impl Iterator for EdnReader<'_> {
    type Item = Result<EdnForm, EdnError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.input.has_ended() {
            return None;
        }
        let form = self.form(None);
        self.input.report(form)
    }
}

impl<'a> EdnReader<'a> {
    /// Reads a text in memory.
    pub const fn new(text: &'a str) -> Self {
        Self::of(CharacterReader::of_text(text))
    }

    /// Reads a file, of which it holds one form at a time.
    pub fn of_file(file: &'a mut dyn BufRead) -> Self {
        Self::of(CharacterReader::of_file(file))
    }

    const fn of(input: CharacterReader<'a>) -> Self {
        Self {
            input,
            forms: Vec::new(),
            within: None,
        }
    }

    /// The next form, or the next element of a vector or list at the top level.
    pub fn element(&mut self) -> Option<Result<EdnForm, EdnError>> {
        self.element_or_vector(|_| false)
    }

    /// Like [`element`](Self::element), but a vector that begins with a process is returned whole.
    pub(super) fn event(&mut self) -> Option<Result<EdnForm, EdnError>> {
        self.element_or_vector(|first| matches!(first, '0'..='9' | ':'))
    }

    /// The number of characters that were read of the current line.
    pub(super) const fn characters_read(&self) -> usize {
        self.input.place().column as usize - 1
    }

    /// `is_whole` gets the first character of a vector's first element.
    fn element_or_vector(
        &mut self,
        is_whole: fn(char) -> bool,
    ) -> Option<Result<EdnForm, EdnError>> {
        while !self.input.has_ended() {
            self.skip_blanks();
            let close = match self.input.peek() {
                Some('[') if self.within.is_none() => ']',
                Some('(') if self.within.is_none() => ')',
                _ => {
                    let form = self.form(self.within);
                    if self.within.is_some() && matches!(form, Ok(None)) {
                        self.within = None;
                        continue;
                    }
                    return self.input.report(form);
                }
            };
            let place = self.input.place();
            self.input.bump();
            self.skip_blanks();
            if self.input.peek().is_some_and(is_whole) {
                let value = self.rest_of_sequence(close).map(EdnValue::Vector);
                return self
                    .input
                    .report(value.map(|value| Some(EdnForm { value, place })));
            }
            self.within = Some(close);
        }
        None
    }

    /// Lets `read` parse the next element from the text in sight. It returns the element with its
    /// length, of ASCII characters in one line. If it refuses, only blanks are taken.
    pub(super) fn element_by<T>(
        &mut self,
        read: impl FnOnce(&[u8], TextPosition) -> Option<(T, usize)>,
    ) -> Option<T> {
        if self.input.has_ended() {
            return None;
        }
        self.skip_blanks();
        let (element, length) = read(self.input.in_sight(), self.input.place())?;
        self.input.skip(length);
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

    /// Reads the next form; `None` at the closing bracket, or at the end without one.
    fn form(&mut self, close: Option<char>) -> Result<Option<EdnForm>, EdnError> {
        loop {
            self.skip_blanks();
            let Some(c) = self.input.peek() else {
                return match close {
                    None => Ok(None),
                    Some(close) => {
                        let reason = format!("unexpected end of file, expected {close}");
                        self.input.wrong(reason)
                    }
                };
            };
            if Some(c) == close {
                self.input.bump();
                return Ok(None);
            }
            if c != '#' || !self.input.starts_with(b"#_") {
                return self.value(c).map(Some);
            }
            let place = self.input.place();
            self.input.bump();
            self.input.bump();
            self.required_form(place, "#_")?;
        }
    }

    /// Reads the form that must follow a prefix, which begins at `place`.
    fn required_form(&mut self, place: TextPosition, prefix: &str) -> Result<EdnForm, EdnError> {
        self.input.enter(DEPTH_MAX)?;
        let form = self.form(None)?;
        self.input.leave();
        form.map_or_else(|| wrong(place, format!("nothing follows {prefix}")), Ok)
    }

    fn value(&mut self, first: char) -> Result<EdnForm, EdnError> {
        let place = self.input.place();
        let word = self.input.word(|byte| ENDS_TOKEN[usize::from(byte)]);
        if let Some((length, value)) = word.and_then(|word| Some((word.len(), common(word)?))) {
            self.input.skip(length);
            return Ok(EdnForm { value, place });
        }
        let value = match first {
            '(' => EdnValue::List(self.sequence(')')?),
            '[' => EdnValue::Vector(self.sequence(']')?),
            '{' => EdnValue::Map(self.map()?),
            '"' => EdnValue::Text(self.input.quoted(Notation::Edn)?),
            '\\' => self.character()?,
            '#' => self.dispatch()?,
            ')' | ']' | '}' => return self.input.wrong(format!("{first} closes nothing")),
            '^' => return self.input.wrong("metadata (^) is not EDN"),
            _ => {
                let value = self.input.token(ends_token, atom);
                value.or_else(|reason| wrong(place, reason))?
            }
        };
        Ok(EdnForm { value, place })
    }

    /// Reads a collection, whose opening bracket is next.
    fn sequence(&mut self, close: char) -> Result<Vec<EdnForm>, EdnError> {
        self.input.bump();
        self.rest_of_sequence(close)
    }

    fn rest_of_sequence(&mut self, close: char) -> Result<Vec<EdnForm>, EdnError> {
        self.input.enter(DEPTH_MAX)?;
        let begun = self.forms.len();
        loop {
            self.input.integers(|number, place| {
                let value = EdnValue::Int(number);
                self.forms.push(EdnForm { value, place });
            });
            match self.form(Some(close))? {
                Some(form) => self.forms.push(form),
                None => break,
            }
        }
        self.input.leave();
        Ok(self.forms.split_off(begun))
    }

    /// Reads a map to its end, and only then checks its keys.
    fn map(&mut self) -> Result<BTreeMap<EdnValue, EdnForm>, EdnError> {
        let place = self.input.place();
        self.input.bump();
        self.input.enter(DEPTH_MAX)?;
        let mut fields = Vec::with_capacity(FIELDS);
        while let Some(key) = self.form(Some('}'))? {
            let Some(value) = self.form(Some('}'))? else {
                return wrong(place, "a map with a key that has no value");
            };
            fields.push((key, value));
        }
        self.input.leave();
        map(fields).or_else(|place| wrong(place, "a map with the same key twice"))
    }

    fn set(&mut self) -> Result<BTreeSet<EdnValue>, EdnError> {
        let mut set = BTreeSet::new();
        for form in self.sequence('}')? {
            if !set.insert(form.value) {
                return wrong(form.place, "a set with the same element twice");
            }
        }
        Ok(set)
    }

    /// Reads what begins with `#`.
    fn dispatch(&mut self) -> Result<EdnValue, EdnError> {
        let place = self.input.place();
        self.input.bump();
        match self.input.peek() {
            Some('{') => return self.set().map(EdnValue::Set),
            Some('#') => {
                self.input.bump();
                return self.input.token(ends_token, |name| match name {
                    "Inf" => Ok(EdnValue::Float(OrderedFloat(f64::INFINITY))),
                    "-Inf" => Ok(EdnValue::Float(OrderedFloat(f64::NEG_INFINITY))),
                    "NaN" => Ok(EdnValue::Float(OrderedFloat(f64::NAN))),
                    other => wrong(place, format!("##{other} is not EDN")),
                });
            }
            _ => {}
        }
        match self.input.token(ends_token, atom) {
            Ok(EdnValue::Symbol(tag)) => {
                let form = self.required_form(place, "a tag")?;
                Ok(EdnValue::Tagged(tag, Box::new(form)))
            }
            _ => wrong(place, "# must be followed by { or _ or a tag"),
        }
    }

    /// Reads `\c`, `\newline`, `\u0041` or `\o101`; its backslash is next.
    fn character(&mut self) -> Result<EdnValue, EdnError> {
        let place = self.input.place();
        self.input.bump();
        let Some(first) = self.input.bump().filter(|c| !c.is_whitespace()) else {
            return wrong(place, "no character follows the backslash");
        };
        let more = match ends_token(first) {
            true => String::new(),
            false => self.input.token(ends_token, str::to_owned),
        };
        let more = more.as_str();
        let code = match first {
            _ if more.is_empty() => Some(first),
            'u' if more.len() == 4 => hexadecimal(more).and_then(char::from_u32),
            'o' if more.len() <= 3 => digits(more, 8)
                .and_then(|code| u8::try_from(code).ok())
                .map(char::from),
            _ => NAMED
                .iter()
                .find(|(name, _)| name.strip_prefix(first) == Some(more))
                .map(|&(_, c)| c),
        };
        code.map(EdnValue::Char).map_or_else(
            || wrong(place, format!("\\{first}{more} is no character")),
            Ok,
        )
    }
}

const NAMED: [(&str, char); 6] = [
    ("newline", '\n'),
    ("return", '\r'),
    ("space", ' '),
    ("tab", '\t'),
    ("formfeed", '\u{c}'),
    ("backspace", '\u{8}'),
];

/// A map of these keys and values, or the position of the first key that occurs twice.
pub(super) fn map(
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

pub(super) fn wrong<T>(place: TextPosition, reason: impl Into<String>) -> Result<T, EdnError> {
    let reason = reason.into();
    Err(EdnError { place, reason })
}

fn is_blank(c: char) -> bool {
    match c.is_ascii() {
        true => matches!(c, ' ' | ',' | '\t'..='\r'),
        false => c.is_whitespace(),
    }
}

fn ends_token(c: char) -> bool {
    match c.is_ascii() {
        true => ENDS_TOKEN[c as usize],
        false => c.is_whitespace(),
    }
}
