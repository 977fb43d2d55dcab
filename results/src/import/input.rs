//! Buffered input: characters with their positions for the EDN and JSON parsers, and lines for
//! simpler formats.
//!
//! Some errors are not syntax errors: reading fails, the text is not UTF-8, or a form is too long.
//! The parser then sees the end of the text, and [`CharacterReader::finish_form`] replaces the
//! parser's error with the real one.

use std::borrow::Cow;
use std::fmt;
use std::io::BufRead;

use super::{FileLocation, ImportError};
use crate::history::journal::{BoundedLineReader, LineTermination, ReadError};
use crate::text::tokenizer::ENDS_TOKEN;

/// The maximum length of a form, in bytes. Events are far shorter.
pub const FORM_BYTES_MAX: usize = 16 << 20;

/// The number of bytes that are read at a time.
const WINDOW_BYTES: usize = 64 << 10;

/// Any number with this many digits fits into 63 bits.
const DIGITS_MAX: usize = 18;

/// A position in a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TextPosition {
    /// The line, from 1.
    pub line: u32,
    /// The column in characters, from 1.
    pub column: u32,
}

impl fmt::Display for TextPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}

/// A syntax error and its position.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {reason}")]
pub struct EdnError {
    /// Where the error was noticed.
    pub place: TextPosition,
    /// The error, in a phrase.
    pub reason: String,
}

pub(super) fn error_at<T>(place: TextPosition, reason: impl Into<String>) -> Result<T, EdnError> {
    let reason = reason.into();
    Err(EdnError { place, reason })
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Notation {
    Edn,
    Json,
}

pub(super) struct CharacterReader<'a> {
    window: Cow<'a, [u8]>,
    /// The byte offset of the next character in `window`, the buffered part of the input.
    offset: usize,
    /// The byte offset in `window` at which the current form would exceed [`FORM_BYTES_MAX`].
    end: usize,
    source: Option<&'a mut dyn BufRead>,
    line: u32,
    /// The current column minus `offset`. Storing the difference avoids an update for most
    /// characters: it changes only at newlines, at multi-byte characters and when the buffer is
    /// refilled.
    column: i64,
    input_error: Option<EdnError>,
    depth: usize,
    has_ended: bool,
}

impl fmt::Debug for CharacterReader<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = self.position();
        f.debug_struct("Input").field("place", &place).finish()
    }
}

impl<'a> CharacterReader<'a> {
    pub(super) const fn from_text(text: &'a str) -> Self {
        Self {
            window: Cow::Borrowed(text.as_bytes()),
            offset: 0,
            end: FORM_BYTES_MAX,
            source: None,
            line: 1,
            column: 1,
            input_error: None,
            depth: 0,
            has_ended: false,
        }
    }

    pub(super) fn from_reader(source: &'a mut dyn BufRead) -> Self {
        Self {
            window: Cow::Owned(Vec::with_capacity(WINDOW_BYTES)),
            source: Some(source),
            ..CharacterReader::from_text("")
        }
    }

    pub(super) const fn position(&self) -> TextPosition {
        self.position_ahead(0)
    }

    /// The position of the character that is `bytes` ASCII characters ahead, in the same line.
    const fn position_ahead(&self, bytes: usize) -> TextPosition {
        let column = self.column + (self.offset + bytes) as i64;
        let highest = u32::MAX as i64;
        TextPosition {
            line: self.line,
            column: if column < highest {
                column as u32
            } else {
                u32::MAX
            },
        }
    }

    /// Restarts the [`FORM_BYTES_MAX`] limit at the current position. Does nothing inside another
    /// form.
    pub(super) const fn begin_form(&mut self) {
        if self.depth == 0 {
            self.end = self.offset + FORM_BYTES_MAX;
        }
    }

    /// Increases the nesting depth, and fails if it exceeds `depth_max`.
    pub(super) fn enter_nested(&mut self, depth_max: usize) -> Result<(), EdnError> {
        self.depth += 1;
        if self.depth > depth_max {
            return self.syntax_error(format!("values are nested deeper than {depth_max} levels"));
        }
        Ok(())
    }

    pub(super) const fn leave_nested(&mut self) {
        self.depth -= 1;
    }

    pub(super) fn syntax_error<T>(&self, reason: impl Into<String>) -> Result<T, EdnError> {
        error_at(self.position(), reason)
    }

    /// Whether the text ended, or an error was reported.
    pub(super) const fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Turns a parser's result into an iterator item. A pending input error takes precedence.
    pub(super) fn finish_form<T>(
        &mut self,
        form: Result<Option<T>, EdnError>,
    ) -> Option<Result<T, EdnError>> {
        let form = self.input_error.take().map_or(form, Err).transpose();
        self.has_ended = !matches!(form, Some(Ok(_)));
        form
    }

    /// Whether the input continues with `bytes`, of which there may be at most four.
    pub(super) fn starts_with(&mut self, bytes: &[u8]) -> bool {
        self.fill_window(bytes.len());
        self.unread_bytes().starts_with(bytes)
    }

    /// The next character; `None` at the end.
    #[inline]
    pub(super) fn peek(&mut self) -> Option<char> {
        match self.window.get(self.offset) {
            Some(&byte) if byte.is_ascii() && self.offset < self.end => Some(char::from(byte)),
            _ => self.peek_slow_path(),
        }
    }

    #[inline]
    pub(super) fn bump(&mut self) -> Option<char> {
        let c = self.peek()?;
        self.offset += c.len_utf8();
        if c == '\n' {
            self.line = self.line.saturating_add(1);
            self.column = 1 - self.offset as i64;
        } else if !c.is_ascii() {
            // Columns count characters, but `offset` counts bytes.
            self.column -= c.len_utf8() as i64 - 1;
        }
        Some(c)
    }

    /// Returns the bytes before the next delimiter, without consuming them. Returns `None` if the
    /// delimiter is not buffered yet, or if a newline or a non-ASCII character comes first.
    #[inline]
    pub(super) fn peek_word(&self, is_delimiter: impl Fn(u8) -> bool) -> Option<&[u8]> {
        let ahead = self.buffered_bytes();
        let stops = |byte: &u8| is_delimiter(*byte) || *byte == b'\n' || !byte.is_ascii();
        let length = ahead.iter().position(stops)?;
        let (word, rest) = ahead.split_at_checked(length)?;
        rest.first()
            .is_some_and(|byte| is_delimiter(*byte))
            .then_some(word)
    }

    /// Consumes the characters before the next delimiter, and parses them with `parse`.
    #[inline]
    pub(super) fn read_token<T>(
        &mut self,
        is_delimiter: impl Fn(char) -> bool,
        parse: impl FnOnce(&str) -> T,
    ) -> T {
        let word = self.peek_word(|byte| is_delimiter(char::from(byte)));
        if let Some(word) = word.and_then(|word| str::from_utf8(word).ok()) {
            let (length, parsed) = (word.len(), parse(word));
            self.skip_ascii(length);
            return parsed;
        }
        // Slow path: the token is not ASCII, or continues beyond the window.
        let mut word = String::new();
        while let Some(c) = self.peek().filter(|c| !is_delimiter(*c)) {
            word.push(c);
            self.bump();
        }
        parse(&word)
    }

    /// The buffered bytes that have not been consumed yet, up to the length limit of the current
    /// form.
    #[inline]
    pub(super) fn buffered_bytes(&self) -> &[u8] {
        let end = self.end.min(self.window.len());
        self.window.get(self.offset..end).unwrap_or_default()
    }

    /// Consumes a run of plain decimal integers in an EDN list, and calls `visit` with each.
    #[inline]
    pub(super) fn read_integers(&mut self, mut visit: impl FnMut(i64, TextPosition)) {
        let ahead = self.buffered_bytes();
        let mut consumed = 0;
        loop {
            let mut start = consumed;
            while let Some(b' ' | b',') = ahead.get(start) {
                start += 1;
            }
            let Some((number, length)) = ahead.get(start..).and_then(parse_plain_integer) else {
                break;
            };
            let end = start + length;
            // Stop unless a delimiter follows in the buffer. Otherwise the digits may be the start
            // of a longer token, such as `1.5`, or may continue after the next refill.
            if !ahead
                .get(end)
                .is_some_and(|byte| ENDS_TOKEN[usize::from(*byte)])
            {
                break;
            }
            visit(number, self.position_ahead(start));
            consumed = end;
        }
        self.offset += consumed;
    }

    #[inline]
    pub(super) fn skip_blanks(&mut self) {
        while self.offset < self.end && matches!(self.window.get(self.offset), Some(b' ' | b',')) {
            self.offset += 1;
        }
    }

    /// Whether the next character is already buffered and starts a token: it is printable ASCII,
    /// and does not start a comment.
    #[inline]
    pub(super) fn is_at_word(&self) -> bool {
        let next = self
            .window
            .get(self.offset)
            .filter(|_| self.offset < self.end);
        matches!(next, Some(b'!'..=b'~')) && next != Some(&b';')
    }

    /// Skips `byte_count` bytes, which must be buffered, ASCII and free of newlines.
    #[inline]
    pub(super) const fn skip_ascii(&mut self, byte_count: usize) {
        self.offset += byte_count;
    }

    fn unread_bytes(&self) -> &[u8] {
        self.window.get(self.offset..).unwrap_or_default()
    }

    #[cold]
    fn peek_slow_path(&mut self) -> Option<char> {
        if self.input_error.is_some() {
            return None;
        }
        if self.offset >= self.end {
            self.set_input_error(format!("the value is longer than {FORM_BYTES_MAX} bytes"));
            return None;
        }
        // A UTF-8 character has at most four bytes.
        self.fill_window(4);
        let bytes = self.unread_bytes();
        let chunk = bytes.get(..4).unwrap_or(bytes).utf8_chunks().next()?;
        let first = chunk.valid().chars().next();
        if first.is_none() {
            self.set_input_error("invalid UTF-8".to_owned());
        }
        first
    }

    /// Reads more input until the buffer has at least `min_unread` unread bytes, or the text ends.
    fn fill_window(&mut self, min_unread: usize) {
        while self.unread_bytes().len() < min_unread && self.input_error.is_none() {
            let Some(source) = &mut self.source else {
                return;
            };
            let window = self.window.to_mut();
            // Drop the consumed bytes from the buffer, and adjust all offsets into the buffer
            // accordingly.
            let consumed = self.offset.min(window.len());
            window.drain(..consumed);
            self.offset -= consumed;
            self.end = self.end.saturating_sub(consumed);
            self.column += consumed as i64;
            let kept = window.len();
            window.resize(kept + WINDOW_BYTES, 0);
            let read = source.read(window.get_mut(kept..).unwrap_or_default());
            window.truncate(kept + read.as_ref().map_or(0, |read| *read));
            match read {
                Ok(0) => self.source = None,
                Ok(_) => {}
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
                Err(e) => self.set_input_error(format!("cannot read the rest of the file: {e}")),
            }
        }
    }

    fn set_input_error(&mut self, reason: String) {
        let place = self.position();
        self.input_error = Some(EdnError { place, reason });
    }

    /// Reads a string, whose opening quote is next.
    pub(super) fn read_string(&mut self, notation: Notation) -> Result<String, EdnError> {
        let start = self.position();
        self.bump();
        let mut text = String::new();
        let plain = self.peek_word(|byte| matches!(byte, b'"' | b'\\' | ..b' '));
        if let Some(plain) = plain.and_then(|plain| str::from_utf8(plain).ok()) {
            text.push_str(plain);
            self.skip_ascii(text.len());
        }
        loop {
            let place = self.position();
            match self.bump() {
                None => return error_at(start, "unterminated string"),
                Some('"') => return Ok(text),
                Some('\\') => text.push(self.read_escape(notation, place)?),
                Some(c) if c < ' ' && notation == Notation::Json => {
                    return error_at(place, "unescaped control character in a string");
                }
                Some(c) => text.push(c),
            }
        }
    }

    /// Reads an escape sequence, whose backslash was at `place`.
    fn read_escape(&mut self, notation: Notation, place: TextPosition) -> Result<char, EdnError> {
        Ok(match (self.bump(), notation) {
            (Some('b'), _) => '\u{8}',
            (Some('f'), _) => '\u{c}',
            (Some('n'), _) => '\n',
            (Some('r'), _) => '\r',
            (Some('t'), _) => '\t',
            (Some(c @ ('"' | '\\')), _) => c,
            (Some('u'), _) => return self.read_unicode_escape(place),
            (Some('/'), Notation::Json) => '/',
            (Some(first @ '0'..='7'), Notation::Edn) => self.read_octal_escape(first),
            (_, Notation::Edn) => return error_at(place, "invalid EDN escape sequence"),
            (_, Notation::Json) => return error_at(place, "invalid JSON escape sequence"),
        })
    }

    /// Reads the rest of an octal escape of one to three digits, given its first digit. Returns the
    /// character that it encodes.
    fn read_octal_escape(&mut self, first: char) -> char {
        let mut code = first.to_digit(8).unwrap_or_default();
        while let Some(digit) = self.peek().and_then(|c| c.to_digit(8)) {
            // An octal escape encodes one byte, so a further digit is an ordinary character.
            if code * 8 + digit > 0o377 {
                break;
            }
            code = code * 8 + digit;
            self.bump();
        }
        char::from_u32(code).unwrap_or_default()
    }

    /// Reads the digits of a `\uXXXX` escape. If they are a high surrogate, also reads the escape
    /// with the low surrogate that must follow.
    fn read_unicode_escape(&mut self, place: TextPosition) -> Result<char, EdnError> {
        let mut code = self.read_hex_escape(place)?;
        if (0xd800..0xdc00).contains(&code) && self.starts_with(b"\\u") {
            self.bump();
            self.bump();
            let low = self.read_hex_escape(place)?;
            if !(0xdc00..0xe000).contains(&low) {
                return error_at(place, "unpaired UTF-16 surrogate");
            }
            code = 0x10000 + ((code - 0xd800) << 10) + (low - 0xdc00);
        }
        char::from_u32(code).map_or_else(|| error_at(place, "unpaired UTF-16 surrogate"), Ok)
    }

    fn read_hex_escape(&mut self, place: TextPosition) -> Result<u32, EdnError> {
        let mut code = 0;
        for _ in 0..4 {
            let Some(digit) = self.peek().and_then(|c| c.to_digit(16)) else {
                return error_at(place, "\\u needs four hexadecimal digits");
            };
            code = code * 16 + digit;
            self.bump();
        }
        Ok(code)
    }
}

/// Parses a plain decimal integer, and returns it with its length. Rejects leading zeros and
/// numbers that might overflow.
#[inline(always)]
pub(super) fn parse_plain_integer(text: &[u8]) -> Option<(i64, usize)> {
    let is_negative = text.first() == Some(&b'-');
    let first = usize::from(is_negative);
    let (mut number, mut offset) = (0_i64, first);
    while let Some(digit @ b'0'..=b'9') = text.get(offset) {
        let digit = i64::from(digit - b'0');
        // Overflow is harmless: a number with too many digits is rejected below.
        number = number.wrapping_mul(10).wrapping_add(digit);
        offset += 1;
    }
    let digits = offset - first;
    let has_leading_zero = digits > 1 && text.get(first) == Some(&b'0');
    if !(1..=DIGITS_MAX).contains(&digits) || has_leading_zero {
        return None;
    }
    Some((if is_negative { -number } else { number }, offset))
}

/// Reads the lines of a text, each of limited length.
pub(super) struct TextLineReader<'a> {
    lines: BoundedLineReader<'a, dyn BufRead + 'a>,
    line: Vec<u8>,
}

impl<'a> TextLineReader<'a> {
    pub(super) fn new(input: &'a mut (dyn BufRead + 'a)) -> Self {
        Self {
            lines: BoundedLineReader::new(input),
            line: Vec::new(),
        }
    }

    /// Returns the number of the next line, from 1, and its text without the line ending; `None` at
    /// the end of the file.
    pub(super) fn read_line(&mut self) -> Result<Option<(u64, &str)>, ImportError> {
        let invalid = |line, reason: String| ImportError::invalid(FileLocation::Line(line), reason);
        match self.lines.read_line(&mut self.line) {
            Ok(LineTermination::EndOfFile) => return Ok(None),
            Ok(LineTermination::Newline | LineTermination::Truncated) => {}
            Err(ReadError::Io(error)) => return Err(error.into()),
            Err(ReadError::Line { line, reason }) => return Err(invalid(line, reason)),
        }
        let number = self.lines.line_number();
        let line =
            str::from_utf8(&self.line).map_err(|_| invalid(number, "invalid UTF-8".into()))?;
        Ok(Some((number, line.strip_suffix('\r').unwrap_or(line))))
    }
}
