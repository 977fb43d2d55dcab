//! Undoes the escapes of JSON within any text. An encoder may escape any character of a secret.

use std::ops::Range;

/// JSON may be quoted within JSON.
const LEVELS_MAX: usize = 3;

pub(super) struct UnescapedText {
    pub(super) text: String,
    /// For each byte and for the end, the offset in the original.
    offsets: Vec<usize>,
}

impl UnescapedText {
    /// The text after each round of unescaping that changes it.
    pub(super) fn levels_of(text: &str) -> impl Iterator<Item = Self> {
        let first = Self::decode(text, |offset| offset);
        std::iter::successors(first, |it| {
            Self::decode(&it.text, |offset| it.offsets[offset])
        })
        .take(LEVELS_MAX)
    }

    fn decode(escaped: &str, locate: impl Fn(usize) -> usize) -> Option<Self> {
        escaped.find('\\')?;
        let (mut text, mut offsets, mut at) = (String::new(), Vec::new(), 0);
        while let Some(next) = escaped[at..].chars().next() {
            // The lengths of `\/`, of `\u002f`, and of a surrogate pair.
            let mut lengths = [2, 6, 12].into_iter().filter(|_| next == '\\');
            let decoded = lengths.find_map(|length| {
                Some((
                    serde_json::from_str(&format!("\"{}\"", escaped.get(at..at + length)?)).ok()?,
                    length,
                ))
            });
            let (character, length) = decoded.unwrap_or((next, next.len_utf8()));
            text.push(character);
            offsets.resize(text.len(), locate(at));
            at += length;
        }
        offsets.push(locate(at));
        (text != escaped).then_some(Self { text, offsets })
    }

    /// Where a part of the text is in the original.
    pub(super) fn locate(&self, range: Range<usize>) -> Range<usize> {
        self.offsets[range.start]..self.offsets[range.end]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_escaped_form_is_located() {
        let secret = "a/b+é😀";
        for form in [
            r"a\/b+é😀",
            r"a/b\u002B\u00e9\ud83d\ude00",
            r"a\\\/b\\u002bé😀",
        ] {
            let text = format!(r"\q\u12 \n{form}\");
            let found = UnescapedText::levels_of(&text).find_map(|it| {
                it.text
                    .find(secret)
                    .map(|at| it.locate(at..at + secret.len()))
            });
            assert_eq!(&text[found.unwrap()], form);
        }
    }
}
