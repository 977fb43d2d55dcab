//! An index of a feed's writes by value and by time, for the checks that need no positions.

use rustc_hash::FxHashMap;
use tribunal_results::Call;

use super::changes::FeedChanges;
use super::parse::{Feed, FeedWrite};

/// An acknowledged write that must have an event: a put, or a delete with a position.
pub(super) struct DueWrite<'f, 'a> {
    pub(super) write: &'f FeedWrite<'a>,
    pub(super) position: Option<u64>,
    /// The call that shows the position.
    pub(super) source: Option<&'a Call>,
    /// The highest position among the writes up to this one.
    pub(super) highest: Option<u64>,
}

pub(super) struct WriteIndex<'f, 'a> {
    pub(super) puts: FxHashMap<u64, &'f FeedWrite<'a>>,
    /// In the order of acknowledgment.
    pub(super) due: Vec<DueWrite<'f, 'a>>,
    /// Whether positions describe the order of the feed.
    pub(super) is_numbered: bool,
}

impl<'f, 'a> WriteIndex<'f, 'a> {
    pub(super) fn new(feed: &'f Feed<'a>, changes: Option<&FeedChanges<'f, 'a>>) -> Self {
        let mut writes: Vec<_> = feed
            .writes
            .iter()
            .filter(|write| write.call.is_ok())
            .collect();
        writes.sort_by_key(|write| write.acknowledged());
        let mut highest = None;
        let due = writes.into_iter().filter_map(|write| {
            let (position, source) = changes
                .and_then(|changes| changes.position_of(write))
                .unzip();
            highest = highest.max(position);
            (position.is_some() || write.value.is_some()).then_some(DueWrite {
                write,
                position,
                source,
                highest,
            })
        });
        Self {
            puts: feed
                .writes
                .iter()
                .filter_map(|write| Some((write.value?, write)))
                .collect(),
            due: due.collect(),
            is_numbered: changes.is_some(),
        }
    }

    pub(super) fn put(&self, value: Option<u64>) -> Option<&'f FeedWrite<'a>> {
        self.puts.get(&value?).copied()
    }
}

/// The index by which a received event had happened: when its put was acknowledged, or it arrived.
pub(super) fn happened_by(put: Option<&FeedWrite<'_>>, receive: &Call) -> u64 {
    let arrived = receive.returned().unwrap_or(u64::MAX);
    put.map_or(arrived, |put| put.acknowledged().min(arrived))
}
