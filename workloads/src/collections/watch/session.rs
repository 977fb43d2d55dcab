//! How far a subscriber has come, across the subscriptions that resume each other.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::operation::watch::{Delivery, Notice, position_of_id};

use super::feed::FeedState;

#[derive(Debug, Default)]
pub(super) struct SessionProgress {
    /// The session is not owed the events up to this position.
    floor: Option<u64>,
    /// It is owed the puts above this value. `None` while its start may lie in the future.
    floor_value: Option<u64>,
    /// Its start, or else the highest position of an event.
    highest: Option<u64>,
    last_event_id: Option<String>,
    /// The position of the last event of each key.
    reached: BTreeMap<String, u64>,
    /// For each key, the highest value that has arrived or, with `latest`, may have been replaced.
    reached_values: BTreeMap<String, u64>,
    values: BTreeSet<u64>,
}

impl SessionProgress {
    pub(super) fn new(after: Option<u64>, feed: &FeedState) -> Self {
        Self {
            floor: after.or(feed.head()),
            floor_value: after.is_none().then(|| feed.last_value()),
            highest: after,
            ..Self::default()
        }
    }

    /// The position and the id with which the session resumes; `None` if it cannot.
    pub(super) fn cursor(&self, feed: &FeedState) -> Option<(Option<u64>, Option<String>)> {
        match &self.last_event_id {
            Some(id) => (!id.is_empty()).then(|| (position_of_id(id), Some(id.clone()))),
            None => (self.highest.is_some() && !feed.is_opaque()).then_some((self.highest, None)),
        }
    }

    pub(super) fn has_events(&self) -> bool {
        !self.values.is_empty()
    }

    /// Whether it still waits at a start that has turned out not to be a position.
    pub(super) const fn has_void_start(&self, feed: &FeedState) -> bool {
        self.floor_value.is_none() && feed.is_opaque()
    }

    /// Returns whether the notice is a new event.
    pub(super) fn add(&mut self, notice: &Notice, feed: &FeedState, delivery: Delivery) -> bool {
        if let Notice::EventId(id) = notice {
            self.last_event_id = Some(id.clone());
        }
        let Some((key, value)) = notice.content() else {
            return false;
        };
        let put = value.and_then(|value| feed.puts.get(&value));
        let key = key.or(put.map(|put| &*put.key)).unwrap_or_default();
        let position = notice.position().filter(|_| !feed.is_opaque());
        if position.is_none() || position > self.floor {
            self.floor_value.get_or_insert(feed.last_value());
        }
        let reached_value = match delivery {
            Delivery::Latest => put
                .and_then(|put| put.concurrent_until)
                .unwrap_or(feed.last_value()),
            _ => value.unwrap_or(0),
        };
        raise(&mut self.reached_values, key, reached_value);
        self.highest = self.highest.max(position);
        let is_new = position.is_none_or(|position| raise(&mut self.reached, key, position));
        value.map_or(is_new, |value| self.values.insert(value))
    }

    /// Whether the session lacks the last known write of a key.
    pub(super) fn is_behind(&self, feed: &FeedState) -> bool {
        let lacks = |heads: &BTreeMap<String, u64>, reached: &BTreeMap<String, u64>, floor| {
            heads
                .iter()
                .any(|(key, head)| Some(*head) > floor && reached.get(key) < Some(head))
        };
        let lacks_position = feed.head() > self.highest.max(self.floor)
            || lacks(&feed.heads, &self.reached, self.floor);
        (lacks_position && !feed.is_opaque())
            || (self.floor_value.is_some()
                && lacks(&feed.acknowledged, &self.reached_values, self.floor_value))
    }
}

/// Raises the entry of `key` to `number`. Returns whether it was lower.
fn raise(entries: &mut BTreeMap<String, u64>, key: &str, number: u64) -> bool {
    let is_higher = entries.get(key) < Some(&number);
    if is_higher {
        entries.insert(key.to_owned(), number);
    }
    is_higher
}
