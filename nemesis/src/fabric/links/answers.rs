//! Notices that a node answers on a connection while it is supposed to be killed or paused.
//!
//! Bytes alone prove nothing, because the kernel still sends what the node wrote earlier. But it sends
//! such a backlog in large pieces, and only its end is short. So a node is running if it gives several
//! short answers in a row, each after a new request, or sends anything on a new connection.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

/// Less than a full TCP segment.
const SHORT_BYTES_MAX: usize = 1400;
/// The end of a backlog, and a last write that Nagle's algorithm has held back.
const EXCUSED_ANSWERS: u8 = 2;

/// The outages of a link's sender, and what it has answered during them.
#[derive(Debug, Default)]
pub(crate) struct SenderOutages {
    /// Counts the beginnings and the ends, so it is odd during an outage.
    changes: AtomicU64,
    answers: AtomicU64,
}

impl SenderOutages {
    pub(crate) fn set_down(&self, is_down: bool) {
        let change = |count: u64| ((count % 2 == 1) != is_down).then_some(count + 1);
        let _unchanged = self.changes.fetch_update(SeqCst, SeqCst, change);
    }

    pub(crate) fn answers(&self) -> u64 {
        self.answers.load(SeqCst)
    }

    fn current(&self) -> Option<u64> {
        Some(self.changes.load(SeqCst)).filter(|count| count % 2 == 1)
    }
}

/// Follows one connection to a node.
#[derive(Debug, Default)]
pub(crate) struct AnswerDetector {
    /// The outage to which the other fields refer.
    outage: Option<u64>,
    is_new_connection: bool,
    has_request: bool,
    short_answers: u8,
}

impl AnswerDetector {
    /// Must be called before the node can accept the connection.
    pub(crate) fn new(node: &SenderOutages) -> Self {
        Self {
            outage: node.current(),
            is_new_connection: true,
            has_request: true,
            short_answers: 0,
        }
    }

    /// Starts afresh if the outage has changed. Returns whether the node is down.
    fn follow_outage(&mut self, node: &SenderOutages) -> bool {
        let outage = node.current();
        if outage != self.outage {
            *self = Self {
                outage,
                ..Self::default()
            };
        }
        outage.is_some()
    }

    /// Notes bytes for the node. Returns whether they begin a request during an outage.
    pub(crate) fn record_request(&mut self, node: &SenderOutages) -> bool {
        self.follow_outage(node) && !std::mem::replace(&mut self.has_request, true)
    }

    /// Notes that the node sent `length` new bytes, where there was room for `limit`.
    pub(crate) fn record_reply(&mut self, node: &SenderOutages, length: usize, limit: usize) {
        if !self.follow_outage(node) {
            return;
        }
        let is_answer = std::mem::take(&mut self.has_request);
        self.short_answers = if length < limit.min(SHORT_BYTES_MAX) {
            self.short_answers.saturating_add(is_answer.into())
        } else {
            0
        };
        if is_answer && (self.is_new_connection || self.short_answers > EXCUSED_ANSWERS) {
            node.answers.fetch_add(1, SeqCst);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_answers_that_no_backlog_explains_count() {
        // `[` and `]` enclose an outage, `c` connects, `?` is a request, `s` and `L` are short and long replies.
        for (events, expected) in [
            ("c?s?s?s?s", 0),
            ("c[?s?s?s?s]", 2),
            ("c?[sssss]", 0),
            ("c[?L?s?L?s?L?s?s]", 0),
            ("c[?s?s][?s?s]", 0),
            ("[c?LL]", 1),
            ("[c?]s", 0),
            ("[c?][s]", 0),
        ] {
            let (node, mut detector) = (SenderOutages::default(), AnswerDetector::default());
            for event in events.chars() {
                match event {
                    '[' | ']' => node.set_down(event == '['),
                    'c' => detector = AnswerDetector::new(&node),
                    '?' => _ = detector.record_request(&node),
                    's' => detector.record_reply(&node, 100, 512),
                    _ => detector.record_reply(&node, 512, 512),
                }
            }
            assert_eq!(node.answers(), expected, "{events}");
        }
    }
}
