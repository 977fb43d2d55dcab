//! Tells replicas that are still catching up from replicas that have stopped.
//!
//! While nothing is written, a replica *advances* if it returns a state of an object that it has not
//! returned before. An advance on any object counts for all, because they may share one backlog. Replicas
//! have *stopped* if none has advanced for the time limit, and for several of their longest pauses.

use std::hash::{BuildHasher as _, Hash};

use rustc_hash::{FxBuildHasher, FxHashMap, FxHashSet};
use tribunal_results::history::times::USUAL_LAG;
use tribunal_results::{Nanos, Operation, RunRecord, Verdict};

use super::{
    ReplicaObservation, ReplicatedObject, added_value, group_by_object, node_name, removed_value,
    settle,
};
use crate::findings::explain::{end_time, format_seconds};

const PAUSE_FACTOR: u64 = 3;
/// A run waits for advancing replicas up to this many times the time limit.
pub const CATCH_UP_FACTOR: u64 = 10;

#[derive(Debug, Default)]
pub(crate) struct ReplicaProgress {
    /// When the last update ended, or the last fault.
    pub(crate) idle_since: Nanos,
    /// The hashes of the states that each replica of each object has returned since.
    states: FxHashMap<u64, FxHashSet<u64>>,
    /// When the last of these replicas was first read. Only later reads can show its advance.
    pub(crate) watched_since: Nanos,
    pub(crate) last_advance: Nanos,
    longest_pause: Nanos,
}

impl ReplicaProgress {
    /// Records an update or a heal.
    pub(crate) fn restart(&mut self, time: Nanos) {
        if time > self.idle_since {
            *self = Self {
                idle_since: time,
                watched_since: time,
                last_advance: self.last_advance,
                ..Self::default()
            };
        }
    }

    /// Records a read, in the order of completions.
    pub(crate) fn record_read<S: Hash>(
        &mut self,
        replica: impl Hash,
        state: impl FnOnce() -> S,
        (invoked, completed): (Nanos, Nanos),
    ) {
        if invoked < self.idle_since.saturating_add(USUAL_LAG) {
            return;
        }
        let states = self
            .states
            .entry(FxBuildHasher.hash_one(replica))
            .or_default();
        if !states.insert(FxBuildHasher.hash_one(state())) {
            return;
        }
        if states.len() == 1 {
            self.watched_since = completed;
        } else {
            let pause = completed.saturating_sub(self.last_advance.max(self.idle_since));
            (self.last_advance, self.longest_pause) = (completed, self.longest_pause.max(pause));
        }
    }

    /// For how long no replica may advance before they have stopped.
    pub(crate) fn stall_limit(&self, limit: Nanos) -> Nanos {
        limit.max(self.longest_pause.saturating_mul(PAUSE_FACTOR))
    }
}

/// Whether a replica has changed in a way that no late update explains: after the object's last update, it
/// has lost an element that nobody removed, or shown a value or a count that the updates cannot give.
fn has_moved_away(object: &ReplicatedObject<'_>) -> bool {
    let updates = || {
        object
            .updates
            .iter()
            .copied()
            .filter(|call| !call.is_fail())
    };
    let idle_since = updates().map(end_time).max().unwrap_or(0);
    let removed = FxHashSet::from_iter(updates().filter_map(removed_value));
    let written = FxHashSet::from_iter(updates().filter_map(added_value));
    let (mut lowest, mut highest) = (0, 0);
    for call in updates() {
        if let Operation::Increment { by, .. } = call.operation {
            (lowest, highest) = (
                lowest + i128::from(by.min(0)),
                highest + i128::from(by.max(0)),
            );
        }
    }
    let mut previous: FxHashMap<&str, &ReplicaObservation<'_>> = FxHashMap::default();
    let mut reads = object
        .reads
        .iter()
        .filter(|(call, _)| call.invoked.time >= idle_since);
    reads.any(|(call, state)| {
        let earlier = previous.insert(node_name(call), state);
        earlier.is_some_and(|earlier| {
            earlier != state
                && match state {
                    ReplicaObservation::Value(value) => {
                        value.is_some_and(|it| !written.contains(it))
                    }
                    ReplicaObservation::Count(count) => {
                        !(lowest..=highest).contains(&i128::from(*count))
                    }
                    ReplicaObservation::Set(elements) | ReplicaObservation::List(elements) => {
                        let kept = FxHashSet::from_iter(elements);
                        let mut earlier = earlier.elements().iter();
                        earlier.any(|it| !kept.contains(it) && !removed.contains(it))
                    }
                }
        })
    })
}

/// The verdict for a run that gave up waiting while its replicas still advanced; `None` for other records.
pub(crate) fn judge_unfinished_wait(checker: &str, record: &RunRecord) -> Option<Verdict> {
    let settle = record.assume.settle_ms.saturating_mul(1_000_000);
    let limit = record.recovery?.max(settle);
    let objects = group_by_object(&record.history);
    let mut progress = ReplicaProgress::default();
    progress.restart(settle::last_heal_time(&record.history).ok()?);
    let mut reads = Vec::new();
    for object in &objects {
        if has_moved_away(object) {
            return None;
        }
        progress.restart(settle::settle_time(object, 0, 0)?);
        reads.extend(&object.reads);
    }
    reads.sort_by_key(|(call, _)| end_time(call));
    for (call, state) in &reads {
        let span = (call.invoked.time, end_time(call));
        progress.record_read((node_name(call), &call.operation), || state, span);
    }
    let end = end_time(reads.last()?.0);
    // A record that ends sooner comes from a fixed pause, for which `settle_ms` is the promise.
    let has_waited = end.saturating_sub(progress.idle_since) > limit.saturating_mul(2);
    let is_advancing = progress.last_advance > progress.idle_since
        && end - progress.last_advance < progress.stall_limit(limit);
    (has_waited && is_advancing).then(|| {
        let text = format!(
            "the replicas were still catching up when the wait ended, {} after the last update or fault (last advance at {}); {CATCH_UP_REMEDY}",
            format_seconds(end - progress.idle_since),
            format_seconds(progress.last_advance),
        );
        Verdict::unknown(checker, "unsettled", text)
    })
}

pub(crate) const CATCH_UP_REMEDY: &str = "lower `rate`, or raise `recovery`";

/// Withholds a verdict that reports only lost elements, if they may still have been on their way.
pub(crate) fn unless_catching_up(verdict: Verdict, record: &RunRecord) -> Verdict {
    let mut names = verdict.anomalies.iter().map(|anomaly| &anomaly.name);
    if verdict.anomalies.is_empty() || names.any(|name| name != "lost-element") {
        return verdict;
    }
    judge_unfinished_wait(&verdict.checker, record).unwrap_or(verdict)
}
