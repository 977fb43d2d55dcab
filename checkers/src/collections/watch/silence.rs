//! Finds sessions that stay silent while they lack an acknowledged write.
//!
//! A *wait* is a series of successful receives without a new event, while a write is owed. It continues
//! if the system closes the subscription and the subscriber resumes. Only its time since the last
//! disturbance counts, less the stalls of the machine.

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::history::endpoint::CLIENTS;
use tribunal_results::history::fault_type::FaultEffect;
use tribunal_results::history::timeline::{Disturbances, Periods};
use tribunal_results::history::times::STALL_RECORDING_DELAY;
use tribunal_results::operation::watch::{Delivery, EventOrder, Notice, Subscription};
use tribunal_results::{Call, FaultSpan, History, Nanos};

use super::changes::finding;
use super::parse::{EventStream, owed_since};
use super::writes::{DueWrite, WriteIndex, happened_by};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain::{end_time, format_seconds, node_suffix};

/// What a session has received, and the oldest write that it lacks.
struct Backlog<'c, 'f, 'a> {
    writes: &'c WriteIndex<'f, 'a>,
    promise: &'f Subscription,
    owed_since: u64,
    /// The due writes before this index are received or not owed.
    next: usize,
    values: FxHashSet<u64>,
    /// The highest position of each key, and under `None` of all.
    reached: FxHashMap<Option<&'f str>, u64>,
    /// For each key, the index by which all its received events had happened.
    horizons: FxHashMap<&'f str, u64>,
    /// When the newest received put began. The connection still worked after that.
    alive_at: Nanos,
}

impl<'c, 'f, 'a> Backlog<'c, 'f, 'a> {
    fn new(writes: &'c WriteIndex<'f, 'a>, streams: &[&'f EventStream<'a>]) -> Self {
        let (promise, owed_since) = (&streams[0].subscription, owed_since(streams));
        let next = writes.due.partition_point(|due| {
            due.write.acknowledged() < owed_since
                && (promise.after.is_none() || due.highest <= promise.after)
        });
        Self {
            writes,
            promise,
            owed_since,
            next,
            values: FxHashSet::default(),
            reached: FxHashMap::default(),
            horizons: FxHashMap::default(),
            alive_at: 0,
        }
    }

    /// Returns whether the notice ends a wait. A repeated event does not.
    fn add(&mut self, receive: &Call, notice: &'f Notice) -> bool {
        let Some((key, value)) = notice.content() else {
            return !notice.is_idle();
        };
        let put = self.writes.put(value);
        let key = key.or(put.map(|put| &*put.key)).unwrap_or_default();
        let horizon = self.horizons.entry(key).or_default();
        *horizon = happened_by(put, receive).max(*horizon);
        self.alive_at = self
            .alive_at
            .max(put.map_or(0, |put| put.call.invoked.time));
        let mut is_new = true;
        if let Some(position) = notice.position().filter(|_| self.writes.is_numbered) {
            is_new = self.reached.get(&Some(key)) < Some(&position);
            for lane in [None, Some(key)] {
                let reached = self.reached.entry(lane).or_default();
                *reached = position.max(*reached);
            }
        }
        value.map_or(is_new, |value| self.values.insert(value))
    }

    fn lacks(&self, due: &DueWrite<'f, 'a>) -> bool {
        let (key, invoked) = (&*due.write.key, due.write.call.invoked.index);
        let is_owed = match due.position.zip(self.promise.after) {
            Some((position, after)) => position > after,
            None => invoked > self.owed_since,
        };
        let is_latest = self.promise.delivery == Delivery::Latest;
        let lane = (is_latest || self.promise.order == EventOrder::PerKey).then_some(key);
        let is_passed = match due.position {
            Some(position) => self.reached.get(&lane) >= Some(&position),
            None => is_latest && self.horizons.get(key) > Some(&invoked),
        };
        is_owed
            && !is_passed
            && due
                .write
                .value
                .is_none_or(|value| !self.values.contains(&value))
    }

    /// The oldest missing write among those acknowledged before `index`.
    fn find_oldest(&mut self, index: u64) -> Option<&'c DueWrite<'f, 'a>> {
        loop {
            let due = self
                .writes
                .due
                .get(self.next)
                .filter(|due| due.write.acknowledged() < index)?;
            if self.lacks(due) {
                return Some(due);
            }
            self.next += 1;
        }
    }
}

pub(super) struct SilenceCheck<'a> {
    history: &'a History,
    faults: Vec<FaultSpan>,
    pub(super) disturbances: Periods,
    severing: Periods,
    /// How many subscriptions were given up after a fault may have severed their connection.
    pub(super) severed: usize,
    /// The reason code and the description of the first wait that is neither a violation nor harmless.
    pub(super) undecided: Option<(&'static str, String)>,
}

impl<'a> SilenceCheck<'a> {
    pub(super) fn new(history: &'a History) -> Self {
        let mut faults = history.fault_spans();
        faults.retain(|fault| fault.skipped.is_none());
        let severing = faults.iter().filter(|fault| {
            fault.fault_type().has(FaultEffect::StrandsConnections) && fault.strikes(CLIENTS)
        });
        let severing = severing.map(FaultSpan::period);
        Self {
            history,
            disturbances: Disturbances::of(history).all,
            severing: Periods::new(severing.collect()),
            faults,
            severed: 0,
            undecided: None,
        }
    }

    /// Returns the first wait of a session that is too long. Unless it `is_ended`, the session must also
    /// have caught up when the history ends.
    pub(super) fn find_stall<'f>(
        &mut self,
        writes: &WriteIndex<'f, 'a>,
        streams: &[&'f EventStream<'a>],
        is_ended: bool,
    ) -> Option<ProvenFinding<'a>> {
        let (mut backlog, mut wait) = (Backlog::new(writes, streams), None);
        let describe = |due: &DueWrite<'_, '_>| {
            let (subscriber, write) = (
                streams[0].subscription.subscriber,
                &due.write.call.operation,
            );
            format!("subscriber {subscriber} still lacked {write}")
        };
        for stream in streams {
            wait = wait.filter(|_| stream.follows_close);
            for (receive, range) in &stream.receives {
                let mut has_news = false;
                for (_, notice) in &stream.notices[range.clone()] {
                    has_news |= backlog.add(receive, notice);
                }
                let Some(due) = backlog
                    .find_oldest(receive.invoked.index)
                    .filter(|_| !has_news)
                else {
                    wait = None;
                    continue;
                };
                let is_abandoned = stream
                    .overdue
                    .is_some_and(|call| call.invoked == receive.invoked);
                let end = end_time(receive);
                if !self
                    .severing
                    .is_calm(backlog.alive_at.max(stream.call.invoked.time), end)
                {
                    self.severed += usize::from(is_abandoned);
                    wait = None;
                    continue;
                }
                wait =
                    wait.filter(|first: &&Call| self.disturbances.is_calm(first.invoked.time, end));
                let first = *wait.get_or_insert(*receive);
                if self.is_too_long(stream, [first, receive], is_abandoned) {
                    return Some(self.describe_stall(streams[0], due, [first, receive]));
                }
                if is_abandoned {
                    let has_stalled = self.history.stood_still(first.invoked.time, end) > 0;
                    let code = if has_stalled {
                        "machine-stood-still"
                    } else {
                        "unsettled"
                    };
                    let text = format!(
                        "{} at {}, but faults or stalls of this machine shortened its wait; repeat the run",
                        describe(due),
                        format_seconds(end)
                    );
                    self.undecided.get_or_insert((code, text));
                }
            }
        }
        if !is_ended && let Some(due) = backlog.find_oldest(u64::MAX) {
            self.undecided.get_or_insert((
                "unsettled",
                format!("{} when the history ended", describe(due)),
            ));
        }
        None
    }

    fn is_too_long(
        &self,
        stream: &EventStream<'_>,
        [first, last]: [&Call; 2],
        is_abandoned: bool,
    ) -> bool {
        let (from, to) = (first.invoked.time, last.invoked.time);
        let stalled = || self.history.stood_still(from, to);
        let Some(limit) = stream
            .subscription
            .catch_up_ms
            .map(|ms| ms.saturating_mul(1_000_000))
        else {
            return is_abandoned
                && self.disturbances.is_calm(stream.call.invoked.time, to)
                && stalled() == 0;
        };
        let recorded_until = self.history.end().map_or(0, |end| end.time);
        let excess = to.saturating_sub(from).checked_sub(limit);
        (is_abandoned || recorded_until.saturating_sub(to) >= STALL_RECORDING_DELAY)
            && excess.is_some_and(|excess| excess >= stalled())
    }

    fn describe_stall(
        &self,
        stream: &EventStream<'a>,
        due: &DueWrite<'_, 'a>,
        [first, last]: [&'a Call; 2],
    ) -> ProvenFinding<'a> {
        let healed = self.faults.iter().filter_map(|fault| fault.to);
        let last_fault = healed.filter(|time| *time <= first.invoked.time).max();
        let last_fault = last_fault.map_or(String::new(), |time| {
            format!("; the last fault was healed at {}", format_seconds(time))
        });
        let sentence = format!(
            "subscriber {subscriber}{node} received no new event from {from} to {to}, although it was \
             subscribed and lacked the acknowledged {write}{last_fault}",
            subscriber = stream.subscription.subscriber,
            node = node_suffix(last),
            from = format_seconds(first.invoked.time),
            to = format_seconds(end_time(last)),
            write = due.write.call.operation,
        );
        finding(
            sentence,
            [stream.call, due.write.call, first, last]
                .into_iter()
                .chain(due.source),
        )
    }
}
