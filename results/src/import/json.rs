//! A parser of JSON (RFC 8259) that keeps positions and reads one value at a time.
//!
//! It returns EDN values: a JSON object becomes a map with string keys, and an array becomes a
//! vector. Integers keep all their digits. An object with duplicate field names is rejected.

use std::collections::BTreeMap;
use std::io::BufRead;

use super::edn::{EdnError, EdnForm, EdnValue, OrderedFloat, TextPosition, build_map};
use super::input::{CharacterReader, Notation, error_at};

/// The deepest nesting that is accepted, which limits the recursion.
const DEPTH_MAX: usize = 128;

#[derive(Clone, Copy, PartialEq, Eq)]
enum JsonContext {
    /// The reader is between top-level values that are not in an array, and so are not separated by
    /// commas.
    Stream,
    ListStart,
    AfterElement,
    AfterComma,
}

/// Iterates over top-level values, and over the elements of a top-level array. Stops after an error.
pub(super) struct JsonReader<'a> {
    input: CharacterReader<'a>,
    context: JsonContext,
}

impl Iterator for JsonReader<'_> {
    type Item = Result<EdnForm, EdnError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.input.has_ended() {
            return None;
        }
        let value = self.read_top_level_value();
        self.input.finish_form(value)
    }
}

impl<'a> JsonReader<'a> {
    pub(super) fn new(file: &'a mut dyn BufRead) -> Self {
        Self {
            input: CharacterReader::from_reader(file),
            context: JsonContext::Stream,
        }
    }

    fn skip_blanks(&mut self) {
        while let Some(' ' | '\n' | '\r' | '\t') = self.input.peek() {
            self.input.begin_form();
            self.input.bump();
        }
    }

    /// Tries to parse the next value from the buffered text with `read`, which returns the value
    /// and its length. The value must be ASCII and on one line. If `read` fails, only separators
    /// are consumed.
    pub(super) fn try_fast_parser<T>(
        &mut self,
        read: impl FnOnce(&[u8], TextPosition) -> Option<(T, usize)>,
    ) -> Option<T> {
        // On a syntax error, the next call to `read_top_level_value` finds it again and reports it.
        if self.input.has_ended() || !self.seek_next_value().unwrap_or(false) {
            return None;
        }
        let (element, length) = read(self.input.buffered_bytes(), self.input.position())?;
        self.input.skip_ascii(length);
        self.mark_value_read();
        Some(element)
    }

    fn read_top_level_value(&mut self) -> Result<Option<EdnForm>, EdnError> {
        if !self.seek_next_value()? {
            return Ok(None);
        }
        self.mark_value_read();
        self.read_value().map(Some)
    }

    fn mark_value_read(&mut self) {
        if self.context != JsonContext::Stream {
            self.context = JsonContext::AfterElement;
        }
    }

    /// Advances to the next top-level value, and returns whether there is one. Idempotent.
    fn seek_next_value(&mut self) -> Result<bool, EdnError> {
        loop {
            self.input.begin_form();
            self.skip_blanks();
            self.context = match (self.context, self.input.peek()) {
                (JsonContext::Stream, None) => return Ok(false),
                (JsonContext::Stream, Some('[')) => JsonContext::ListStart,
                (JsonContext::ListStart | JsonContext::AfterElement, Some(']')) => {
                    JsonContext::Stream
                }
                (JsonContext::AfterElement, Some(',')) => JsonContext::AfterComma,
                (JsonContext::AfterElement, Some(_)) => {
                    return self.input.syntax_error("expected , or ]");
                }
                (JsonContext::ListStart | JsonContext::AfterElement, None) => {
                    return self
                        .input
                        .syntax_error("unexpected end of file, expected ]");
                }
                (JsonContext::AfterComma, _)
                | (JsonContext::Stream | JsonContext::ListStart, Some(_)) => return Ok(true),
            };
            self.input.bump();
        }
    }

    fn read_value(&mut self) -> Result<EdnForm, EdnError> {
        self.skip_blanks();
        let place = self.input.position();
        let value = match self.input.peek() {
            Some('{') => EdnValue::Map(self.read_object()?),
            Some('[') => EdnValue::Vector(self.read_array()?),
            Some('"') => EdnValue::Text(self.input.read_string(Notation::Json)?),
            Some('-' | '0'..='9') => {
                let value = self.input.read_token(|c| !is_number_char(c), parse_number);
                value.or_else(|reason| error_at(place, reason))?
            }
            Some('a'..='z') => self.input.read_token(
                |c| !c.is_ascii_alphanumeric(),
                |word| match word {
                    "null" => Ok(EdnValue::Nil),
                    "true" => Ok(EdnValue::Bool(true)),
                    "false" => Ok(EdnValue::Bool(false)),
                    _ => error_at(place, "expected value"),
                },
            )?,
            Some(_) => return self.input.syntax_error("expected value"),
            None => {
                return self
                    .input
                    .syntax_error("unexpected end of file, expected a value");
            }
        };
        Ok(EdnForm { value, place })
    }

    /// Consumes a comma or the closing bracket. Returns whether it was the bracket.
    fn read_separator(&mut self, close: char) -> Result<bool, EdnError> {
        self.skip_blanks();
        match self.input.peek() {
            Some(c) if c == close || c == ',' => {
                self.input.bump();
                Ok(c == close)
            }
            None => self
                .input
                .syntax_error(format!("unexpected end of file, expected {close}")),
            Some(_) => self.input.syntax_error(format!("expected , or {close}")),
        }
    }

    /// Consumes the opening bracket, and the closing one if it follows. Returns whether the
    /// collection is empty.
    fn open_collection(&mut self, close: char) -> Result<bool, EdnError> {
        self.input.enter_nested(DEPTH_MAX)?;
        self.input.bump();
        self.skip_blanks();
        let is_closed = self.input.peek() == Some(close);
        if is_closed {
            self.input.bump();
        }
        Ok(is_closed)
    }

    fn read_array(&mut self) -> Result<Vec<EdnForm>, EdnError> {
        let mut forms = Vec::new();
        let mut closed = self.open_collection(']')?;
        while !closed {
            forms.push(self.read_value()?);
            closed = self.read_separator(']')?;
        }
        self.input.leave_nested();
        Ok(forms)
    }

    fn read_object(&mut self) -> Result<BTreeMap<EdnValue, EdnForm>, EdnError> {
        let mut fields = Vec::new();
        let mut closed = self.open_collection('}')?;
        while !closed {
            self.skip_blanks();
            let place = self.input.position();
            if self.input.peek() != Some('"') {
                return self.input.syntax_error("expected a quoted field name");
            }
            let name = EdnValue::Text(self.input.read_string(Notation::Json)?);
            self.skip_blanks();
            if self.input.peek() != Some(':') {
                return self.input.syntax_error("expected :");
            }
            self.input.bump();
            fields.push((EdnForm { value: name, place }, self.read_value()?));
            closed = self.read_separator('}')?;
        }
        self.input.leave_nested();
        build_map(fields).or_else(|place| error_at(place, "duplicate field name in an object"))
    }
}

const fn is_number_char(c: char) -> bool {
    matches!(c, '0'..='9' | '+' | '-' | '.' | 'e' | 'E')
}

/// Parses a JSON number. `text` consists of characters that may occur in numbers, but need not be a
/// valid number.
fn parse_number(text: &str) -> Result<EdnValue, String> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, Some(exponent)),
        None => (unsigned, None),
    };
    let exponent = exponent.map(|e| e.strip_prefix(['+', '-']).unwrap_or(e));
    let (integer, fraction) = match mantissa.split_once('.') {
        Some((integer, fraction)) => (integer, Some(fraction)),
        None => (mantissa, None),
    };
    let is_digits = |t: &str| !t.is_empty() && t.bytes().all(|b| b.is_ascii_digit());
    // RFC 8259 forbids leading zeros, and requires digits before and after a decimal point.
    let is_valid = is_digits(integer)
        && (integer == "0" || !integer.starts_with('0'))
        && fraction.is_none_or(is_digits)
        && exponent.is_none_or(is_digits);
    if !is_valid {
        return Err(format!("{text} is not a valid number"));
    }
    if fraction.is_none() && exponent.is_none() {
        let exact = |_| EdnValue::Exact(text.to_owned());
        return Ok(text.parse().map_or_else(exact, EdnValue::Int));
    }
    match text.parse::<f64>() {
        Ok(float) if float.is_finite() => Ok(EdnValue::Float(OrderedFloat(float))),
        _ => Err(format!("the number {text} is out of range")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_all(text: &str) -> Result<Vec<EdnForm>, EdnError> {
        JsonReader::new(&mut text.as_bytes()).collect()
    }

    #[test]
    fn accepts_the_same_texts_as_serde_json() {
        let texts = [
            "0",
            "-0",
            "12",
            "-1.5e+3",
            "1E400",
            "9223372036854775808",
            "01",
            "1.",
            ".5",
            "+1",
            "-",
            "1e",
            "true",
            "truex",
            "nul",
            "null",
            "\"a\\u00e9\\ud83d\\ude00\"",
            "\"\\ud83d\"",
            "\"\\ude00\"",
            "\"\\x\"",
            "\"\t\"",
            "\"",
            "[]",
            "[1,]",
            "[,]",
            "[1 2]",
            "[1,2",
            "{}",
            "{\"a\":1}",
            "{\"a\":1,}",
            "{\"a\" 1}",
            "{a:1}",
            "{\"a\":{\"b\":[null,false]}}",
            "",
            "]",
            "NaN",
            "'a'",
            "{\"a\":}",
        ];
        for text in texts {
            // Nest twice, since the reader splits a top-level array into its elements.
            let wrapped = format!("[[{text}]]");
            let expected = serde_json::from_str::<serde_json::Value>(&wrapped);
            assert_eq!(
                parse_all(&wrapped).is_ok(),
                expected.is_ok(),
                "{text}: {expected:?}"
            );
        }
    }

    #[test]
    fn nesting_is_bounded() {
        let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
        assert!(parse_all(&nested(DEPTH_MAX + 1)).is_ok());
        assert!(parse_all(&nested(DEPTH_MAX + 2)).is_err());
        assert!(parse_all(&"[".repeat(100_000)).is_err());
        assert!(parse_all("{\"a\":1,\"a\":1}").is_err());
    }
}
