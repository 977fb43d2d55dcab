//! Computes lower bounds on the staleness of reads.
//!
//! A write has taken effect once it is acknowledged or a read of its value has completed. Suppose a
//! read returns write A, and write B was invoked after A had taken effect. Then B follows A in
//! every order. If B had also taken effect before the read was invoked, the read is one version
//! behind, and stale by the time in between. Any other write may precede A or follow the read, so
//! counting all such B gives the largest bounds that hold in every order.
//!
//! A read of a set or list is stale by the elements that it lacks, except those that a client may
//! have removed. Such a read cannot have taken effect before the invocation of any add whose
//! element it returns, which can raise the bound.

use rustc_hash::FxHashMap;
use tribunal_results::{Call, EventStamp, Nanos, Scalar};

use super::{ReplicaObservation, ReplicatedObject, added_value, removed_value};

/// Evidence that an update had taken effect no later than a particular event of the history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EffectProof<'a> {
    /// The acknowledged update itself, or a read of its value.
    pub(crate) call: &'a Call,
    pub(crate) by: EventStamp,
}

/// A written value or an added element.
#[derive(Debug)]
pub(crate) struct UpdateVersion<'a> {
    /// The first call that may have written the value or added the element.
    pub(crate) update: &'a Call,
    /// The earliest evidence that the update took effect; `None` if it may never have taken effect.
    pub(crate) effect: Option<EffectProof<'a>>,
}

#[derive(Debug)]
pub(crate) struct StaleRead<'a> {
    pub(crate) read: &'a Call,
    /// Evidence that the write of the returned value had taken effect. `None` if the read returned
    /// the initial value, and for sets and lists.
    pub(crate) old: Option<EffectProof<'a>>,
    /// The first update that the read misses.
    pub(crate) missed: &'a Call,
    /// Evidence that `missed` had taken effect.
    pub(crate) effect: EffectProof<'a>,
    /// A lower bound on the number of missed updates.
    pub(crate) behind: usize,
    /// A lower bound on the time since `missed` took effect.
    pub(crate) age: Nanos,
}

#[derive(Debug, Default)]
pub(crate) struct ObjectStaleness<'a> {
    pub(crate) judged: usize,
    /// The number of reads that were not judged, because their value cannot be traced to exactly
    /// one update.
    pub(crate) ambiguous: usize,
    pub(crate) stale: Vec<StaleRead<'a>>,
}

/// The updates of an object, indexed by value.
pub(crate) struct UpdateVersions<'a> {
    /// The versions in order of invocation, excluding failed updates and removals. A register has
    /// one version per write. A set or list has one per element that no client may have removed.
    pub(crate) all: Vec<UpdateVersion<'a>>,
    index_by_value: FxHashMap<&'a Scalar, Option<usize>>,
}

impl<'a> UpdateVersions<'a> {
    /// Collects the updates, with the earliest evidence that each took effect.
    pub(crate) fn new(object: &ReplicatedObject<'a>, is_register: bool) -> Self {
        let mut versions = Self {
            all: Vec::new(),
            index_by_value: FxHashMap::default(),
        };
        let possible = || object.updates.iter().filter(|update| !update.is_fail());
        // First mark the elements that a client may have removed, because a read that lacks one of
        // them is not stale.
        let removed = possible().filter_map(|update| removed_value(update));
        versions
            .index_by_value
            .extend(removed.map(|element| (element, None)));
        for update in possible() {
            if let Some(value) = added_value(update) {
                versions.add_update(value, update, is_register);
            }
        }
        for (read, state) in &object.reads {
            if let ReplicaObservation::Value(Some(value)) = state {
                versions.record_read(value, read);
            }
            for element in state.elements() {
                versions.record_read(element, read);
            }
        }
        versions
    }

    /// The index of the unique update that introduces a value.
    pub(crate) fn update_index(&self, value: &Scalar) -> Option<usize> {
        self.index_by_value.get(value).copied().flatten()
    }

    /// The earliest point at which a read can have taken effect: after its own invocation and those
    /// of the updates that it returns.
    fn earliest_read_point(&self, read: &Call, returned_values: &[&Scalar]) -> EventStamp {
        let versions = returned_values
            .iter()
            .filter_map(|value| self.all.get(self.update_index(value)?));
        let invoked = versions.map(|version| version.update.invoked);
        invoked.fold(read.invoked, EventStamp::max)
    }

    fn add_update(&mut self, value: &'a Scalar, update: &'a Call, is_register: bool) {
        let by = update.completed.filter(|_| update.is_ok());
        let effect = by.map(|by| EffectProof { call: update, by });
        match self.index_by_value.get_mut(value) {
            // The set or list element is already known. If it was added before, keep the earliest
            // evidence that it took effect. If a client may have removed it, ignore it.
            Some(index) if !is_register => {
                if let Some(version) = index.and_then(|index| self.all.get_mut(index)) {
                    keep_earlier_proof(&mut version.effect, effect);
                }
                return;
            }
            // The value is written twice, so a read of it has no unique source.
            Some(index) => *index = None,
            None => {
                self.index_by_value.insert(value, Some(self.all.len()));
            }
        }
        self.all.push(UpdateVersion { update, effect });
    }

    fn record_read(&mut self, value: &Scalar, read: &'a Call) {
        let Some(by) = read.completed else { return };
        let index = self.update_index(value);
        if let Some(version) = index.and_then(|index| self.all.get_mut(index))
            && version.update.invoked.index < by.index
        {
            keep_earlier_proof(&mut version.effect, Some(EffectProof { call: read, by }));
        }
    }
}

fn keep_earlier_proof<'a>(known: &mut Option<EffectProof<'a>>, other: Option<EffectProof<'a>>) {
    if let Some(other) = other
        && known.is_none_or(|known| other.by < known.by)
    {
        *known = Some(other);
    }
}

/// The staleness of the reads of a register.
pub(crate) fn register_staleness<'a>(
    object: &ReplicatedObject<'a>,
    versions: &UpdateVersions<'a>,
) -> ObjectStaleness<'a> {
    let first = first_effect_per_suffix(&versions.all);
    let mut staleness = ObjectStaleness::default();
    let mut since = Vec::new();
    for (read, state) in &object.reads {
        let old = match state {
            ReplicaObservation::Value(None) => None,
            ReplicaObservation::Value(Some(value)) => {
                let index = versions.update_index(value);
                let Some(version) = index.and_then(|index| versions.all.get(index)) else {
                    staleness.ambiguous += 1;
                    continue;
                };
                version.effect
            }
            _ => continue,
        };
        staleness.judged += 1;
        // Find the index `from` of the first update that was invoked after the returned value had
        // taken effect. That update and all later ones are newer than the returned value in every
        // order.
        let after =
            |v: &UpdateVersion<'_>| old.is_some_and(|old| v.update.invoked.index <= old.by.index);
        let from = versions.all.partition_point(after);
        if let Some(Some((missed, effect))) = first.get(from)
            && effect.by.index < read.invoked.index
        {
            since.push(from);
            staleness.stale.push(StaleRead {
                read,
                old,
                missed,
                effect: *effect,
                behind: 0,
                age: read.invoked.time.saturating_sub(effect.by.time),
            });
        }
    }
    count_missed_versions(&versions.all, &since, &mut staleness.stale);
    staleness
}

/// Returns a list whose entry `i` is the update in `versions[i..]` that is known to have taken
/// effect first, together with the call that proves this.
fn first_effect_per_suffix<'a>(
    versions: &[UpdateVersion<'a>],
) -> Vec<Option<(&'a Call, EffectProof<'a>)>> {
    let mut first: Vec<Option<(&Call, EffectProof<'_>)>> = vec![None; versions.len()];
    let mut best: Option<(&Call, EffectProof<'_>)> = None;
    for (version, slot) in versions.iter().zip(&mut first).rev() {
        if let Some(effect) = version.effect
            && best.is_none_or(|(_, known)| effect.by < known.by)
        {
            best = Some((version.update, effect));
        }
        *slot = best;
    }
    first
}

/// Sets the number of missed updates of each stale read. For `stale[i]`, this counts the updates in
/// `versions[since[i]..]` that had taken effect when the read was invoked. Sweeps in time order
/// with a Fenwick tree (Fenwick 1994).
fn count_missed_versions(
    versions: &[UpdateVersion<'_>],
    since: &[usize],
    stale: &mut [StaleRead<'_>],
) {
    if stale.is_empty() {
        return;
    }
    let mut effects: Vec<(u64, usize)> = versions
        .iter()
        .enumerate()
        .filter_map(|(at, version)| Some((version.effect?.by.index, at)))
        .collect();
    effects.sort_unstable();
    let mut effects = effects.into_iter().peekable();
    let mut tree = vec![0_usize; versions.len() + 1];
    let mut done = 0;
    // Stale reads are in order of invocation, so each update is inserted into the Fenwick tree only
    // once, when the sweep passes the time at which it took effect.
    for (read, &since) in stale.iter_mut().zip(since) {
        while let Some((_, at)) = effects.next_if(|(by, _)| *by < read.read.invoked.index) {
            done += 1;
            let mut index = at + 1;
            while let Some(sum) = tree.get_mut(index) {
                *sum += 1;
                index += index.isolate_lowest_one();
            }
        }
        // The versions before index `since` are not newer than the returned one. Count those that
        // had taken effect with a prefix sum, and subtract them.
        let (mut before, mut index) = (0, since);
        while index > 0 {
            before += tree.get(index).copied().unwrap_or(0);
            index &= index - 1;
        }
        read.behind = done - before;
    }
}

/// The staleness of the reads of a set or list.
pub(crate) fn collection_staleness<'a>(
    object: &ReplicatedObject<'a>,
    versions: &UpdateVersions<'a>,
) -> ObjectStaleness<'a> {
    let mut effects: Vec<(&Scalar, &Call, EffectProof<'_>)> = versions
        .all
        .iter()
        .filter_map(|version| {
            Some((
                added_value(version.update)?,
                version.update,
                version.effect?,
            ))
        })
        .collect();
    effects.sort_by_key(|(_, _, effect)| effect.by);
    let mut staleness = ObjectStaleness::default();
    for (read, state) in &object.reads {
        let mut shown = state.elements().to_vec();
        shown.sort_unstable();
        shown.dedup();
        staleness.judged += 1;
        let from = versions.earliest_read_point(read, &shown);
        // Count the elements that the read lacks although they had been added before `from`, the
        // earliest point at which the read can have taken effect.
        let due = effects.partition_point(|(_, _, effect)| effect.by < from);
        let in_time = |element: &&&Scalar| {
            let version = versions
                .update_index(element)
                .and_then(|at| versions.all.get(at));
            let effect = version.and_then(|version| version.effect);
            effect.is_some_and(|effect| effect.by < from)
        };
        let behind = due - shown.iter().filter(in_time).count();
        let missing = |(element, ..): &&(&Scalar, _, _)| shown.binary_search(element).is_err();
        if behind > 0
            && let Some((_, missed, effect)) = effects.iter().find(missing)
        {
            staleness.stale.push(StaleRead {
                read,
                old: None,
                missed,
                effect: *effect,
                behind,
                age: from.time.saturating_sub(effect.by.time),
            });
        }
    }
    staleness
}
