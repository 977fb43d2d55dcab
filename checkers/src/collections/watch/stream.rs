//! Compares the notices of one subscription with the changes of its feed.
//!
//! A *lane* is a sequence of changes whose order is promised: all changes of the feed, or those of one
//! key.

use std::collections::BTreeMap;

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::Call;
use tribunal_results::operation::watch::{Delivery, EventOrder, Notice, returned_position};

use super::changes::{Change, FeedChanges, finding};
use super::parse::EventStream;
use crate::findings::explain::node_suffix;
use crate::findings::tally::RankedFindings;

#[derive(Default)]
struct Lane<'f, 'a> {
    changes: Vec<&'f Change<'f, 'a>>,
    /// For each change, the latest invocation among the writes up to it.
    latest_invocations: Vec<u64>,
}

/// The lane of each key, and under `None` that of the whole feed.
pub(super) struct FeedLanes<'f, 'a>(BTreeMap<Option<&'f str>, Lane<'f, 'a>>);

impl<'f, 'a> FeedLanes<'f, 'a> {
    pub(super) fn new(changes: &'f FeedChanges<'f, 'a>) -> Self {
        let mut lanes: BTreeMap<_, Lane<'_, '_>> = BTreeMap::new();
        for change in changes.by_position.values() {
            for key in [None, Some(change.key)] {
                let lane = lanes.entry(key).or_default();
                let invoked = change.write.map_or(0, |write| write.invoked.index);
                let latest = lane
                    .latest_invocations
                    .last()
                    .map_or(invoked, |previous| invoked.max(*previous));
                lane.changes.push(change);
                lane.latest_invocations.push(latest);
            }
        }
        Self(lanes)
    }
}

/// A position that the subscriber has reached, and the call that delivered it.
type Mark<'a> = (u64, &'a Call);

#[derive(Clone, Copy)]
struct LaneProgress<'a> {
    /// The index of the first change that is owed, and that no notice has passed.
    next: usize,
    highest: Option<Mark<'a>>,
}

/// A subscription from the present starts at some moment during `subscribe`. With `exactly-once`, it is
/// owed everything from the first event of each lane on. Events of older writes may be a snapshot.
fn find_first_events<'f, 'a>(
    stream: &EventStream<'a>,
    changes: &FeedChanges<'f, 'a>,
) -> FxHashMap<Option<&'f str>, Mark<'a>> {
    let (mut firsts, subscription) = (FxHashMap::default(), &stream.subscription);
    if subscription.after.is_some() || subscription.delivery != Delivery::ExactlyOnce {
        return firsts;
    }
    for (call, position, ..) in stream.events() {
        let change = changes.by_position.get(&position);
        if let Some(change) =
            change.filter(|change| change.acknowledged() > Some(stream.call.invoked.index))
        {
            for key in [None, Some(change.key)] {
                firsts.entry(key).or_insert((position, call));
            }
        }
    }
    firsts
}

pub(super) struct StreamCheck<'c, 'f, 'a> {
    stream: &'c EventStream<'a>,
    changes: &'f FeedChanges<'f, 'a>,
    lanes: &'c FeedLanes<'f, 'a>,
    findings: &'c mut RankedFindings,
    /// The positions of all events in the subscription, including those still to come.
    ever_delivered: FxHashSet<u64>,
    /// See `find_first_events`.
    first_events: FxHashMap<Option<&'f str>, Mark<'a>>,
    delivered: FxHashMap<u64, &'a Call>,
    progress: FxHashMap<Option<&'f str>, LaneProgress<'a>>,
    /// The highest position of any event or progress notification so far.
    highest: Option<Mark<'a>>,
}

impl<'c, 'f, 'a> StreamCheck<'c, 'f, 'a> {
    pub(super) fn new(
        stream: &'c EventStream<'a>,
        changes: &'f FeedChanges<'f, 'a>,
        lanes: &'c FeedLanes<'f, 'a>,
        findings: &'c mut RankedFindings,
    ) -> Self {
        Self {
            stream,
            changes,
            lanes,
            findings,
            ever_delivered: stream.events().map(|(_, position, ..)| position).collect(),
            first_events: find_first_events(stream, changes),
            delivered: FxHashMap::default(),
            progress: FxHashMap::default(),
            highest: None,
        }
    }

    /// Reports the subscription's anomalies.
    pub(super) fn run(mut self) {
        for (call, notice) in &self.stream.notices {
            let position = match *notice {
                Notice::Event { position, .. } => {
                    self.check_event((position, call));
                    position
                }
                Notice::Progress(position) => {
                    self.check_progress((position, call));
                    position
                }
                _ => continue,
            };
            self.highest = self
                .highest
                .filter(|(higher, _)| *higher >= position)
                .or(Some((position, call)));
        }
        self.check_unplaced_puts();
    }

    const fn delivery(&self) -> Delivery {
        self.stream.subscription.delivery
    }

    fn report(
        &mut self,
        name: &'static str,
        text: String,
        calls: impl IntoIterator<Item = &'a Call>,
    ) {
        let EventStream {
            call,
            subscription,
            is_resumed,
            ..
        } = self.stream;
        let start = match (subscription.after, is_resumed) {
            (Some(after), true) => {
                format!("received event {after}, reconnected with cursor {after}")
            }
            (Some(after), false) => format!("subscribed after position {after}"),
            (None, _) => "subscribed".to_owned(),
        };
        let sentence = format!(
            "subscriber {}{} {start}, and then {text}",
            subscription.subscriber,
            node_suffix(call)
        );
        self.findings
            .add(name, || finding(sentence, calls.into_iter().chain([*call])));
    }

    /// The lanes in which the subscriber is owed every change.
    fn owed_lanes(
        &self,
    ) -> impl Iterator<Item = (Option<&'f str>, &'c Lane<'f, 'a>)> + use<'c, 'f, 'a> {
        let is_per_key = self.stream.subscription.order == EventOrder::PerKey;
        let (skipped, taken) = if is_per_key { (1, usize::MAX) } else { (0, 1) };
        self.lanes
            .0
            .iter()
            .skip(skipped)
            .take(taken)
            .map(|(key, lane)| (*key, lane))
    }

    /// The index of the first change that the subscription is owed. Without a start position, that is
    /// the first whose write began after the subscription did, or the lane's first event.
    fn first_owed(&self, key: Option<&'f str>, lane: &Lane<'_, '_>) -> usize {
        if let Some(after) = self.stream.subscription.after {
            return lane
                .changes
                .partition_point(|change| change.position <= after);
        }
        let subscribed = self.stream.call.returned();
        let later = lane
            .latest_invocations
            .partition_point(|invoked| Some(*invoked) < subscribed);
        let first = self
            .first_events
            .get(&key)
            .map_or(u64::MAX, |(position, _)| *position);
        later.min(
            lane.changes
                .partition_point(|change| change.position < first),
        )
    }

    fn progress_in(&mut self, key: Option<&'f str>, lane: &Lane<'_, '_>) -> &mut LaneProgress<'a> {
        let next = match self.progress.contains_key(&key) {
            true => 0,
            false => self.first_owed(key, lane),
        };
        self.progress.entry(key).or_insert(LaneProgress {
            next,
            highest: None,
        })
    }

    /// Moves past the changes of a lane up to `position`. Returns those that it passes.
    fn pass(
        &mut self,
        key: Option<&'f str>,
        lane: &'c Lane<'f, 'a>,
        position: u64,
    ) -> &'c [&'f Change<'f, 'a>] {
        let progress = self.progress_in(key, lane);
        let end = lane
            .changes
            .partition_point(|change| change.position <= position)
            .max(progress.next);
        let start = std::mem::replace(&mut progress.next, end);
        lane.changes.get(start..end).unwrap_or_default()
    }

    /// The calls that show that a change is owed.
    fn evidence_of(
        &self,
        change: &Change<'_, 'a>,
        key: Option<&'f str>,
        lane: &Lane<'_, 'a>,
    ) -> Vec<&'a Call> {
        let first = lane
            .changes
            .get(self.first_owed(key, lane))
            .filter(|_| self.stream.subscription.after.is_none());
        let first = first
            .into_iter()
            .flat_map(|initial| initial.write.into_iter().chain([initial.source]));
        let received = self.first_events.get(&key).map(|(_, call)| *call);
        first.chain(received).chain([change.source]).collect()
    }

    fn check_event(&mut self, (position, call): Mark<'a>) {
        let subscription = &self.stream.subscription;
        let is_exact = self.delivery() == Delivery::ExactlyOnce;
        let is_before_start = subscription.after.is_some_and(|after| position <= after);
        let first = self.delivered.insert(position, call);
        match first {
            Some(first) if is_exact => {
                return self.report(
                    "duplicate-event",
                    format!("received event {position} twice"),
                    [first, call],
                );
            }
            None if is_exact && is_before_start => {
                return self.report(
                    "early-event",
                    format!("received event {position}, from before its start"),
                    [call],
                );
            }
            Some(_) if self.delivery() == Delivery::AtLeastOnce => return,
            _ => {}
        }
        let Some(change) = self.changes.by_position.get(&position) else {
            return;
        };
        let key = (subscription.order == EventOrder::PerKey).then_some(change.key);
        let Some(lane) = self.lanes.0.get(&key) else {
            return;
        };
        let is_owed = |first: &&Change<'_, '_>| first.position <= position;
        if self.delivery() == Delivery::AtLeastOnce
            && !lane
                .changes
                .get(self.first_owed(key, lane))
                .is_some_and(is_owed)
        {
            return;
        }
        let highest = self.progress_in(key, lane).highest;
        if let Some((higher, earlier)) = highest.filter(|(higher, _)| *higher > position) {
            return self.report(
                "reordered-event",
                format!("received event {position} after event {higher}"),
                [earlier, call],
            );
        }
        self.progress_in(key, lane).highest = Some((position, call));
        let passed = self.pass(key, lane, position);
        let missing = passed
            .iter()
            .find(|change| !self.ever_delivered.contains(&change.position));
        if let Some(missing) = missing.filter(|_| self.delivery() != Delivery::Latest) {
            let previous =
                highest.map_or(String::new(), |(previous, _)| format!("{previous} and "));
            let text = format!(
                "received {previous}{position}; event {} ({}) is missing",
                missing.position,
                missing.describe()
            );
            self.report(
                "missing-event",
                text,
                self.evidence_of(missing, key, lane)
                    .into_iter()
                    .chain([call]),
            );
        }
    }

    fn check_progress(&mut self, (position, call): Mark<'a>) {
        let start = self
            .stream
            .subscription
            .after
            .map(|after| (after, self.stream.call));
        let reached = start
            .into_iter()
            .chain(self.highest)
            .find(|(higher, _)| *higher > position);
        if let Some((higher, earlier)) =
            reached.filter(|_| self.delivery() == Delivery::ExactlyOnce)
        {
            let text = format!(
                "was notified of progress up to {position}, although it had reached {higher}"
            );
            self.report("stale-progress", text, [earlier, call]);
        }
        for (key, lane) in self.owed_lanes().filter({
            let is_complete = self.delivery() != Delivery::Latest;
            move |_| is_complete
        }) {
            let passed = self.pass(key, lane, position);
            if let Some(missing) = passed
                .iter()
                .find(|change| !self.delivered.contains_key(&change.position))
            {
                let text = format!(
                    "was notified of progress up to {position} without having received event {} ({})",
                    missing.position,
                    missing.describe()
                );
                self.report(
                    "early-progress",
                    text,
                    self.evidence_of(missing, key, lane)
                        .into_iter()
                        .chain([call]),
                );
            }
        }
    }

    /// Looks for puts without a position that lie, in real time, between two received puts of a lane.
    fn check_unplaced_puts(&mut self) {
        let subscription = &self.stream.subscription;
        let mut lanes: BTreeMap<Option<&'f str>, Vec<(&'a Call, &'a Call)>> = BTreeMap::new();
        for (call, position, _, value) in self.stream.events() {
            let put = value.and_then(|value| self.changes.puts.get(&value));
            if let Some(put) = put.filter(|_| {
                Some(position) > subscription.after && self.delivery() != Delivery::Latest
            }) {
                let key = (subscription.order == EventOrder::PerKey).then_some(&*put.key);
                lanes.entry(key).or_default().push((put.call, call));
            }
        }
        lanes
            .iter()
            .for_each(|(key, puts)| self.check_unplaced_puts_of(*key, puts));
    }

    /// `puts` has the received puts of a lane, each with its `receive`.
    fn check_unplaced_puts_of(&mut self, key: Option<&'f str>, puts: &[(&'a Call, &'a Call)]) {
        let after = self.stream.subscription.after;
        // Without a start position, only the writes since the subscription began are owed.
        let subscribed = self.stream.call.returned().filter(|_| after.is_none());
        let is_exact = self.delivery() == Delivery::ExactlyOnce;
        let at_cursor = after.and_then(|cursor| self.changes.by_position.get(&cursor));
        let at_cursor =
            at_cursor.filter(|change| is_exact && key.is_none_or(|key| key == change.key));
        // A repeated event may belong to a write from before the start.
        let is_since_start =
            |put: &Call| is_exact || after == Some(0) || returned_position(&put.outcome) > after;
        let first = (puts.iter().copied())
            .chain(at_cursor.and_then(|change| Some((change.write?, change.source))))
            .filter(|(put, _)| put.is_ok() && is_since_start(put))
            .min_by_key(|(put, _)| put.returned());
        let first = first.filter(|_| after.is_some());
        let from = subscribed.or_else(|| first?.0.returned());
        let Some((from, (put, call))) =
            from.zip(puts.iter().max_by_key(|(put, _)| put.invoked.index))
        else {
            return;
        };
        if let Some(missing) = self
            .changes
            .unplaced_put_between(key, from, put.invoked.index)
        {
            let text = format!(
                "received a later write, but never {}, which was acknowledged",
                missing.call.operation
            );
            let first = first.into_iter().flat_map(|(put, call)| [put, call]);
            self.report(
                "missing-event",
                text,
                first.chain([missing.call, put, call]),
            );
        }
    }
}
