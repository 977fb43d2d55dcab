//! A fast tokenizer for JSON as nearly all programs write it, for parsers that know which token to
//! expect.
//!
//! It rejects anything unusual, such as strings with escapes, and the caller then falls back to a
//! general parser. After a rejection the position is undefined, unless a method says otherwise.

/// The maximum nesting depth of a JSON value that `skip_value` accepts.
const DEPTH_MAX: u32 = 16;
/// Any number with this many digits fits into 64 bits.
const DIGITS_MAX: usize = 19;
/// A 64-bit word with the value 1 in each of its bytes.
const LOW_BITS: u64 = u64::MAX / 255;
/// A word with the highest bit of each byte set.
const HIGH_BITS: u64 = LOW_BITS << 7;

/// A lookup table of the bytes that end an EDN token or an unquoted JSON token.
pub(crate) const ENDS_TOKEN: [bool; 256] = {
    let mut table = [false; 256];
    let bytes = b" ,\t\n\x0b\x0c\r\";^()[]{}\\";
    let mut i = 0;
    while i < bytes.len() {
        table[bytes[i] as usize] = true;
        i += 1;
    }
    table
};

/// A cursor over JSON text, which holds the text and the byte offset of the next token.
pub(crate) struct FastJsonParser<'a> {
    text: &'a str,
    offset: usize,
}

impl<'a> FastJsonParser<'a> {
    pub(crate) const fn new(text: &'a str) -> Self {
        Self { text, offset: 0 }
    }

    #[inline]
    pub(crate) const fn offset(&self) -> usize {
        self.offset
    }

    #[inline]
    pub(crate) const fn rewind_to(&mut self, offset: usize) {
        self.offset = offset;
    }

    #[inline(always)]
    pub(crate) fn remaining_bytes(&self) -> &'a [u8] {
        self.text.as_bytes().get(self.offset..).unwrap_or_default()
    }

    #[inline(always)]
    pub(crate) const fn is_at_end(&self) -> bool {
        self.offset == self.text.len()
    }

    #[inline(always)]
    pub(crate) fn is_at_line_end(&self) -> bool {
        matches!(self.peek(), None | Some(b'\n'))
    }

    #[inline(always)]
    pub(crate) const fn skip_bytes(&mut self, bytes: usize) {
        self.offset += bytes;
    }

    #[inline(always)]
    pub(crate) fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.offset).copied()
    }

    #[inline(always)]
    pub(crate) fn skip_blanks(&mut self) {
        while let Some(b' ' | b'\t' | b'\r') = self.peek() {
            self.offset += 1;
        }
    }

    /// Skips whitespace and consumes `token` if it comes next. Returns whether it did.
    #[inline(always)]
    pub(crate) fn eat(&mut self, token: u8) -> bool {
        self.skip_blanks();
        let is_match = self.peek() == Some(token);
        self.offset += usize::from(is_match);
        is_match
    }

    /// Like [`eat`](Self::eat), but returns `None` if `token` is not next.
    #[inline(always)]
    pub(crate) fn expect(&mut self, token: u8) -> Option<()> {
        self.eat(token).then_some(())
    }

    /// Consumes `characters` if they come next. Returns whether they did.
    #[inline(always)]
    pub(crate) fn eat_bytes<const N: usize>(&mut self, characters: &[u8; N]) -> bool {
        let is_match = self.remaining_bytes().first_chunk() == Some(characters);
        self.offset += if is_match { N } else { 0 };
        is_match
    }

    /// Consumes a field prefix such as `,"time":` and any whitespace after it. A space may follow
    /// the comma. If another field comes next, the position does not change.
    #[inline(always)]
    pub(crate) fn eat_field_prefix<const N: usize>(&mut self, prefix: &[u8; N]) -> Option<()> {
        let rest = self.remaining_bytes();
        if rest.first_chunk() == Some(prefix) {
            self.offset += N;
            self.skip_blanks();
            return Some(());
        }
        match rest.get(1) {
            Some(b' ') => self.eat_prefix_with_space(prefix),
            _ => None,
        }
    }

    fn eat_prefix_with_space(&mut self, prefix: &[u8]) -> Option<()> {
        let (first, name) = prefix.split_first()?;
        let [before, b' ', rest @ ..] = self.remaining_bytes() else {
            return None;
        };
        (before == first && rest.starts_with(name)).then(|| self.offset += prefix.len() + 1)?;
        self.skip_blanks();
        Some(())
    }

    #[inline(always)]
    pub(crate) fn read_unsigned(&mut self) -> Option<u64> {
        let digits = self.remaining_bytes();
        let (mut number, mut length) = (0_u64, 0);
        while let Some(digit @ b'0'..=b'9') = digits.get(length) {
            let digit = u64::from(digit - b'0');
            // Overflow is harmless: a number with too many digits is rejected below.
            number = number.wrapping_mul(10).wrapping_add(digit);
            length += 1;
        }
        self.offset += length;
        let has_leading_zero = length > 1 && digits.first() == Some(&b'0');
        ((1..=DIGITS_MAX).contains(&length) && !has_leading_zero).then_some(number)
    }

    #[inline]
    pub(crate) fn read_integer(&mut self) -> Option<i64> {
        if self.peek() != Some(b'-') {
            return self.read_unsigned()?.try_into().ok();
        }
        self.offset += 1;
        let number: i64 = self.read_unsigned()?.try_into().ok()?;
        // General JSON parsers read -0 as a float.
        (number != 0).then_some(-number)
    }

    /// Reads a string without escapes.
    #[inline(always)]
    pub(crate) fn read_string(&mut self) -> Option<&'a str> {
        self.expect(b'"')?;
        let (from, rest) = (self.offset, self.remaining_bytes());
        let length = unescaped_length(rest)?;
        self.offset = from + length + 1;
        (rest.get(length) == Some(&b'"')).then(|| self.text.get(from..from + length))?
    }

    /// Skips any value within one line and returns its text, which may not be valid JSON.
    pub(crate) fn skip_value(&mut self) -> Option<&'a str> {
        self.skip_blanks();
        let (from, mut depth) = (self.offset, 0_u32);
        loop {
            let mut rest = self.remaining_bytes().iter();
            // Jump to the next structural byte. A comma ends the value only at the top level.
            let plain = match depth {
                0 => rest.position(|byte| matches!(byte, b',') || is_structural(*byte)),
                _ => rest.position(|byte| is_structural(*byte)),
            };
            self.offset += plain?;
            match self.peek()? {
                b'"' => {
                    self.offset +=
                        1 + quoted_string_length(self.text.as_bytes().get(self.offset + 1..)?)?
                }
                b'[' | b'{' => depth += 1,
                b']' | b'}' if depth > 0 => depth -= 1,
                _ => break,
            }
            if depth > DEPTH_MAX {
                return None;
            }
            self.offset += 1;
        }
        let value = self.text.get(from..self.offset)?.trim_ascii_end();
        (!value.is_empty()).then_some(value)
    }
}

/// The number of bytes before the first quote, backslash or control character.
#[inline]
fn unescaped_length(text: &[u8]) -> Option<usize> {
    // Test eight bytes at once. Subtracting `bound` from each byte sets the high bit of those below
    // it. A borrow can only affect later bytes, so the lowest set bit marks the first match.
    let below = |word: u64, bound: u64| word.wrapping_sub(LOW_BITS * bound) & !word & HIGH_BITS;
    let mut offset = 0;
    while let Some(word) = text.get(offset..).and_then(<[u8]>::first_chunk) {
        let word = u64::from_le_bytes(*word);
        // XOR turns the wanted byte into zero, the only value below 1.
        let quote = below(word ^ (LOW_BITS * u64::from(b'"')), 1);
        let escape = below(word ^ (LOW_BITS * u64::from(b'\\')), 1);
        let matches = quote | escape | below(word, u64::from(b' '));
        if matches != 0 {
            return Some(offset + (matches.trailing_zeros() / 8) as usize);
        }
        offset += 8;
    }
    // Fewer than eight bytes remain.
    let is_end = |byte: &u8| matches!(byte, b'"' | b'\\' | ..b' ');
    Some(offset + text.get(offset..)?.iter().position(is_end)?)
}

/// Whether a byte is a bracket or a quote, or ends the line.
#[inline]
const fn is_structural(byte: u8) -> bool {
    /// A lookup table for this test. It needs one memory load instead of six comparisons.
    const STRUCTURAL: [bool; 256] = {
        let mut table = [false; 256];
        table[b'"' as usize] = true;
        table[b'[' as usize] = true;
        table[b']' as usize] = true;
        table[b'{' as usize] = true;
        table[b'}' as usize] = true;
        table[b'\n' as usize] = true;
        table
    };
    STRUCTURAL[byte as usize]
}

/// The length of a string up to its closing quote, which must be in the same line.
fn quoted_string_length(content: &[u8]) -> Option<usize> {
    let mut offset = 0;
    loop {
        match content.get(offset)? {
            b'"' => return Some(offset),
            b'\n' => return None,
            b'\\' if content.get(offset + 1) != Some(&b'\n') => offset += 2,
            _ => offset += 1,
        }
    }
}

#[cfg(test)]
pub(crate) mod testing {
    /// Corrupts texts at random, with a fixed seed.
    pub(crate) struct Mutator {
        random: u64,
        bytes: &'static [u8],
    }

    impl Mutator {
        pub(crate) const fn new(bytes: &'static [u8]) -> Self {
            Self { random: 7, bytes }
        }

        pub(crate) fn random_below(&mut self, bound: usize) -> usize {
            let product = self.random.wrapping_mul(6_364_136_223_846_793_005);
            self.random = product.wrapping_add(1_442_695_040_888_963_407);
            (self.random >> 33) as usize % bound
        }

        /// Removes, inserts or replaces from 1 to `count_max` bytes.
        pub(crate) fn mutate(&mut self, text: &mut Vec<u8>, count_max: usize) {
            for _ in 0..=self.random_below(count_max) {
                let position = self.random_below(text.len());
                let byte = self.bytes[self.random_below(self.bytes.len())];
                match self.random_below(3) {
                    0 => drop(text.remove(position)),
                    1 => text.insert(position, byte),
                    _ => text[position] = byte,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::FastJsonParser;

    /// Reads a number, and returns it with the rest of the text.
    fn read_unsigned(text: &str) -> (Option<u64>, &str) {
        let mut text = FastJsonParser::new(text);
        let number = text.read_unsigned();
        (
            number,
            str::from_utf8(text.remaining_bytes()).unwrap_or_default(),
        )
    }

    #[test]
    fn numbers_of_any_length_are_taken_wherever_the_text_ends() {
        let digits = "1234567890123456789";
        for length in 1..=digits.len() {
            let text = &digits[..length];
            for after in ["", ",", "}\n", ", \"and more\"", "/:;`é0", "\u{7f}000000"] {
                let read = format!("{text}{after}");
                assert_eq!(read_unsigned(&read), (text.parse().ok(), after), "{read}");
            }
        }
        for invalid in [
            "",
            "x",
            "-1",
            "00",
            "01234567",
            "01234567890",
            "12345678901234567890",
        ] {
            assert_eq!(read_unsigned(invalid).0, None, "{invalid}");
        }
        assert_eq!(read_unsigned("0,12345678"), (Some(0), ",12345678"));
    }

    #[test]
    fn integers_are_those_of_json() {
        let integer = |text| FastJsonParser::new(text).read_integer();
        assert_eq!(integer("-5"), Some(-5));
        assert_eq!(integer("9223372036854775807"), Some(i64::MAX));
        for invalid in ["-0", "9223372036854775808", "--1", "-"] {
            assert_eq!(integer(invalid), None, "{invalid}");
        }
    }
}
