//! The one place that cuts text from other programs. It masks secrets as it cuts, because a part of a
//! secret cannot be recognized later.

use std::ops::Range;
use std::sync::OnceLock;

/// A reader with bounded memory must pass this many bytes more than it keeps, so that a secret
/// which spans the cut is still whole.
pub const MARGIN: usize = 16 << 10;

/// Returns a range of a text, in which each secret that overlaps the range is masked.
pub type RangeMasker = fn(&str, Range<usize>) -> String;

static MASKER: OnceLock<RangeMasker> = OnceLock::new();

/// Lets the harness, which knows the secrets, mask every cut in this process. Only the first call counts.
pub fn set_masker(masker: RangeMasker) {
    MASKER.get_or_init(|| masker);
}

/// The first `max` bytes, with secrets masked.
pub fn keep_head(bytes: &[u8], max: usize) -> String {
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(max.saturating_add(MARGIN))]);
    let end = (0..=max.min(text.len())).rfind(|at| text.is_char_boundary(*at));
    keep_range(&text, 0..end.unwrap_or_default())
}

/// The last `max` bytes, with secrets masked.
pub fn keep_tail(bytes: &[u8], max: usize) -> String {
    let skipped = bytes.len().saturating_sub(max.saturating_add(MARGIN));
    let text = String::from_utf8_lossy(&bytes[skipped..]);
    let start = (text.len().saturating_sub(max)..text.len()).find(|at| text.is_char_boundary(*at));
    keep_range(&text, start.unwrap_or(text.len())..text.len())
}

pub(super) fn keep_range(text: &str, range: Range<usize>) -> String {
    match MASKER.get() {
        Some(mask) => mask(text, range),
        None => text[range].to_owned(),
    }
}
