//! Formats texts for messages, and holds the tokenizer that the parsers of this crate share.
//! `cut` shortens a text without exposing a part of a secret. `output` prepares the output of
//! a node for quoting, and `logged_error` selects the error in it.

pub mod cut;
pub mod logged_error;
pub mod output;
pub(crate) mod tokenizer;

use std::borrow::Cow;
use std::fmt::Display;

use serde_json::Value as Json;

/// At most `max` characters of a text, with an ellipsis if some were left out.
pub fn clip(text: &str, max: usize) -> Cow<'_, str> {
    match text.char_indices().nth(max) {
        None => Cow::Borrowed(text),
        Some((end, _)) => Cow::Owned(cut::keep_range(text, 0..end) + "…"),
    }
}

/// Begins the line of a message that quotes a node's error, before the node's last output.
pub const LOGGED_ERROR: &str = "logged error: ";

/// Whether a line is one of the ulimits or kernel settings with which MariaDB ends a crash report.
pub fn is_machine_detail(line: &str) -> bool {
    let starts_with =
        |prefixes: &[&str]| prefixes.iter().any(|it| line.trim_start().starts_with(it));
    starts_with(&["Resource Limits", "Core pattern:", "Kernel version:"])
        || (starts_with(&["Max ", "Limit "]) && line.trim().contains("  "))
}

/// The lines of a message that a headline shows. The stored message keeps all, since known issues match it.
pub fn headline_lines(text: &str) -> impl DoubleEndedIterator<Item = &str> + Clone {
    let has_error = text.contains(LOGGED_ERROR);
    text.lines()
        .filter(move |line| !(has_error && (line.trim().is_empty() || is_machine_detail(line))))
}

/// Reduces a message that ends with a node's output to its first line, its [`LOGGED_ERROR`] and the user's
/// stack frame, or else its last line.
pub fn summarize_output(text: &str) -> String {
    let mut lines = headline_lines(text).map(str::trim);
    let first = lines.next();
    let error = lines.clone().find(|line| line.starts_with(LOGGED_ERROR));
    let rest = Vec::from_iter(lines);
    let frame = error.and(output::find_own_frame(&rest));
    let last = frame
        .map_or(rest.last(), |at| rest.get(at))
        .copied()
        .filter(|last| error.is_none_or(|it| !it.contains(*last)));
    join([first, error, last].into_iter().flatten(), " … ")
}

/// The longest prefix of a text that has at most `max` bytes.
pub fn byte_prefix(text: &str, max: usize) -> &str {
    let mut ends = (0..=max.min(text.len())).rev();
    ends.find_map(|end| text.get(..end)).unwrap_or_default()
}

/// Whether the name of a suite or run may contain this character. Unicode's identifiers have the
/// letters, digits and combining marks of all scripts, but no spaces, slashes or direction overrides.
pub fn is_name_character(c: char) -> bool {
    unicode_ident::is_xid_continue(c) || "-+.".contains(c)
}

/// Formats a JSON value, without quotes if it is a string.
pub fn unquoted(value: &Json) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// Like [`unquoted`], but returns `None` for null.
pub fn non_null_text(value: &Json) -> Option<String> {
    (!value.is_null()).then(|| unquoted(value))
}

/// Formats the items, with a separator between them.
pub fn join(items: impl IntoIterator<Item = impl Display>, separator: &str) -> String {
    let texts: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    texts.join(separator)
}

/// Formats the items as in a sentence: `a, b and c`.
pub fn join_with_and(items: &[impl Display]) -> String {
    match items {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", join(first, ", ")),
        _ => join(items, ""),
    }
}

/// Lists the first `max` items, and counts the others: `a, b and 3 more`.
pub fn list_first(items: impl IntoIterator<Item = impl Display>, max: usize) -> String {
    let mut items = items.into_iter();
    let shown = join(items.by_ref().take(max), ", ");
    match items.count() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
