//! Shortens texts for messages, and holds the tokenizer that the parsers of this crate share.

pub(crate) mod tokenizer;

use std::borrow::Cow;

/// At most `max` characters of a text, with an ellipsis if some were left out.
pub fn clip(text: &str, max: usize) -> Cow<'_, str> {
    match text.char_indices().nth(max) {
        None => Cow::Borrowed(text),
        Some((end, _)) => Cow::Owned(format!("{}…", text.get(..end).unwrap_or_default())),
    }
}
