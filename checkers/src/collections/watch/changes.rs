//! Finds the position of each write, and reports events and positions that contradict the writes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use rustc_hash::FxHashMap;
use tribunal_results::Call;
use tribunal_results::operation::watch::{Delivery, EventOrder, returned_position};

use super::parse::{Feed, FeedWrite};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain::{describe_return, node_suffix};
use crate::findings::tally::RankedFindings;

/// A write at its position.
#[derive(Clone, Copy)]
pub(super) struct Change<'f, 'a> {
    pub(super) position: u64,
    pub(super) key: &'f str,
    pub(super) value: Option<u64>,
    /// The write, unless it is a delete that has not returned this position.
    pub(super) write: Option<&'a Call>,
    /// The call that shows the position: the write, or else a `receive`.
    pub(super) source: &'a Call,
}

impl Change<'_, '_> {
    pub(super) fn describe(&self) -> String {
        describe_write(Some(self.key), self.value)
    }

    /// The index at which the write was acknowledged, if it was.
    pub(super) fn acknowledged(&self) -> Option<u64> {
        self.write.filter(|write| write.is_ok())?.returned()
    }
}

pub(super) fn describe_write(key: Option<&str>, value: Option<u64>) -> String {
    match (key, value) {
        (Some(key), Some(value)) => format!("put {key} = {value}"),
        (None, Some(value)) => format!("put of {value}"),
        (key, None) => format!("delete {}", key.unwrap_or_default()),
    }
}

/// Builds a finding whose facts are its calls. The verifier derives the proof.
pub(super) fn finding<'a>(
    sentence: String,
    calls: impl IntoIterator<Item = &'a Call>,
) -> ProvenFinding<'a> {
    let mut calls: Vec<&Call> = calls.into_iter().collect();
    calls.sort_by_key(|call| call.invoked.index);
    calls.dedup_by_key(|call| call.invoked.index);
    let remarks = calls
        .iter()
        .map(|call| format!("{}.", describe_return(call)))
        .collect();
    let mut finding = ProvenFinding::new(None, sentence, calls, None);
    finding.remarks = remarks;
    finding
}

/// The changes of one feed.
pub(super) struct FeedChanges<'f, 'a> {
    pub(super) by_position: BTreeMap<u64, Change<'f, 'a>>,
    pub(super) puts: FxHashMap<u64, &'f FeedWrite<'a>>,
    /// The first known position of each put's value.
    positions: FxHashMap<u64, u64>,
    /// The first delete of each key that may have had an event at an unknown position.
    unplaced_deletes: FxHashMap<&'f str, &'a Call>,
    /// Whether a put may have several positions.
    may_repeat: bool,
    /// The acknowledged puts that nobody has received and that have no position, the latest invocation
    /// first: for each key, and under `None` for all. Each entry has that invocation, and the put that
    /// returned first among this one and those that began later.
    unplaced_puts: FxHashMap<Option<&'f str>, Vec<(u64, &'f FeedWrite<'a>)>>,
}

impl<'f, 'a> FeedChanges<'f, 'a> {
    pub(super) fn find(feed: &'f Feed<'a>, findings: &mut RankedFindings) -> Self {
        let mut subscriptions = feed.streams.iter().map(|stream| &stream.subscription);
        let is_global = subscriptions
            .clone()
            .all(|subscription| subscription.order == EventOrder::Global);
        let mut changes = Self {
            by_position: BTreeMap::new(),
            puts: (feed.writes.iter())
                .filter_map(|write| Some((write.value?, write)))
                .collect(),
            positions: FxHashMap::default(),
            unplaced_deletes: FxHashMap::default(),
            may_repeat: subscriptions
                .any(|subscription| subscription.delivery != Delivery::ExactlyOnce),
            unplaced_puts: FxHashMap::default(),
        };
        for write in &feed.writes {
            changes.add_write(write, findings);
        }
        for stream in &feed.streams {
            for event in stream.events() {
                changes.add_event(stream.subscription.subscriber, event, findings);
            }
        }
        changes.check_real_time(is_global, findings);
        changes.list_unplaced_puts(feed);
        changes
    }

    fn add_write(&mut self, write: &'f FeedWrite<'a>, findings: &mut RankedFindings) {
        let FeedWrite {
            call,
            ref key,
            value,
        } = *write;
        match returned_position(&call.outcome) {
            Some(position) => {
                let change = Change {
                    position,
                    key,
                    value,
                    write: Some(call),
                    source: call,
                };
                self.add_change(change, findings);
            }
            None if value.is_none() && !call.is_fail() => {
                self.unplaced_deletes.entry(key).or_insert(call);
            }
            None => {}
        }
    }

    fn add_event(
        &mut self,
        subscriber: usize,
        (source, position, key, value): (&'a Call, u64, Option<&'f str>, Option<u64>),
        findings: &mut RankedFindings,
    ) {
        let is_possible =
            |write: &Call| !write.is_fail() && Some(write.invoked.index) < source.returned();
        let explained = match value {
            Some(value) => (self.puts.get(&value))
                .filter(|put| is_possible(put.call) && key.is_none_or(|key| key == put.key))
                .map(|put| (&*put.key, Some(put.call))),
            None => {
                let placed = self
                    .by_position
                    .get(&position)
                    .filter(|change| (Some(change.key), change.value) == (key, None));
                let unplaced = key.and_then(|key| self.unplaced_deletes.get(key).copied());
                let mut candidates = placed
                    .and_then(|change| change.write)
                    .into_iter()
                    .chain(unplaced);
                key.filter(|_| candidates.any(is_possible))
                    .map(|key| (key, None))
            }
        };
        let Some((key, write)) = explained else {
            return findings.add("phantom-event", || {
                let (event, node) = (describe_write(key, value), node_suffix(source));
                let sentence = format!("subscriber {subscriber}{node} received event {position} ({event}), which no write explains");
                finding(sentence, [source])
            });
        };
        self.add_change(
            Change {
                position,
                key,
                value,
                write,
                source,
            },
            findings,
        );
    }

    fn add_change(&mut self, change: Change<'f, 'a>, findings: &mut RankedFindings) {
        let position = change.position;
        match self.by_position.entry(position) {
            Entry::Occupied(known)
                if (known.get().key, known.get().value) == (change.key, change.value) =>
            {
                return;
            }
            Entry::Occupied(known) => {
                let known = known.get();
                return findings.add("inconsistent-position", || {
                    let sentence = format!(
                        "position {position} has two events: {} and {}",
                        known.describe(),
                        change.describe()
                    );
                    finding(sentence, [known.source, change.source])
                });
            }
            Entry::Vacant(entry) => {
                entry.insert(change);
            }
        }
        let first = change
            .value
            .map(|value| *self.positions.entry(value).or_insert(position));
        let first = first.filter(|first| *first != position && !self.may_repeat);
        if let Some(first) = first.and_then(|first| self.by_position.get(&first)) {
            findings.add("inconsistent-position", || {
                let sentence = format!(
                    "{} has two positions, {} and {position}",
                    change.describe(),
                    first.position
                );
                finding(sentence, [first.source, change.source])
            });
        }
    }

    /// Checks that a write that began after another had returned has a higher position. A write with
    /// several positions counts with its lowest.
    fn check_real_time(&self, is_global: bool, findings: &mut RankedFindings) {
        let mut latest: FxHashMap<&str, (&Call, &Change<'_, '_>)> = FxHashMap::default();
        let mut seen = rustc_hash::FxHashSet::default();
        for change in self.by_position.values() {
            let Some(write) = change
                .write
                .filter(|write| seen.insert(write.invoked.index))
            else {
                continue;
            };
            let (other, lower) = latest
                .entry(if is_global { "" } else { change.key })
                .or_insert((write, change));
            // Where events repeat, a write may also have a lower position that no client has seen.
            let is_lowest = !self.may_repeat || returned_position(&write.outcome).is_some();
            if is_lowest
                && change
                    .acknowledged()
                    .is_some_and(|returned| returned < other.invoked.index)
            {
                findings.add("inconsistent-position", || {
                    let sentence = format!(
                        "{} has position {}, although it began after {} at position {} was acknowledged",
                        lower.describe(), lower.position, change.describe(), change.position
                    );
                    finding(sentence, [write, change.source, other, lower.source])
                });
            } else if write.invoked.index > other.invoked.index {
                (*other, *lower) = (write, change);
            }
        }
    }

    fn list_unplaced_puts(&mut self, feed: &'f Feed<'a>) {
        let is_unplaced = |put: &&FeedWrite<'_>| {
            put.call.is_ok()
                && put
                    .value
                    .is_some_and(|value| !self.positions.contains_key(&value))
        };
        // Going backwards lets each entry hold the first put to return among it and all later ones.
        for put in feed.writes.iter().rev().filter(is_unplaced) {
            for lane in [None, Some(&*put.key)] {
                let entries = self.unplaced_puts.entry(lane).or_default();
                let first = entries
                    .last()
                    .map(|(_, later)| *later)
                    .filter(|later| later.call.returned() < put.call.returned());
                entries.push((put.call.invoked.index, first.unwrap_or(put)));
            }
        }
    }

    /// Finds a put without a position that began after the event `from`, and returned before `to`.
    pub(super) fn unplaced_put_between(
        &self,
        key: Option<&'f str>,
        from: u64,
        to: u64,
    ) -> Option<&'f FeedWrite<'a>> {
        let entries = self.unplaced_puts.get(&key)?;
        let later = entries.partition_point(|(invoked, _)| *invoked >= from);
        let (_, put) = entries.get(later.checked_sub(1)?)?;
        (put.call.returned() < Some(to)).then_some(put)
    }

    /// The position of a write, with the call that shows it.
    pub(super) fn position_of(&self, write: &FeedWrite<'a>) -> Option<(u64, &'a Call)> {
        let returned =
            returned_position(&write.call.outcome).map(|position| (position, write.call));
        returned.or_else(|| {
            let change = self.by_position.get(self.positions.get(&write.value?)?)?;
            Some((change.position, change.source))
        })
    }
}
