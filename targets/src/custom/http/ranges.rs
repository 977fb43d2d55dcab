//! Lists that report their extent with status 206 or `Content-Range` (RFC 9110, 14.4), as in PostgREST.

use hyper::header;

use super::connection::HttpResponse;

impl HttpResponse {
    /// The first position, the one after the last, and the total. `None` if any is unknown.
    fn content_range(&self) -> Option<(u64, u64, u64)> {
        let text = self.headers.get(header::CONTENT_RANGE)?.to_str().ok()?;
        // The unit is often left out.
        let (range, total) = text.rsplit([' ', '=']).next()?.split_once('/')?;
        let total = total.parse().ok()?;
        if range == "*" {
            return Some((total, total, total));
        }
        let (first, last) = range.split_once('-')?;
        let end = last.parse::<u64>().ok()?.saturating_add(1);
        Some((first.parse().ok()?, end, total))
    }

    /// Whether the response says that it has only a part of the items.
    pub(super) fn is_partial(&self) -> bool {
        match self.content_range() {
            Some((first, end, total)) => end.saturating_sub(first) < total,
            None => self.status == 206,
        }
    }

    pub(super) fn has_later_items(&self) -> bool {
        self.content_range()
            .is_some_and(|(_, end, total)| end < total)
    }
}
