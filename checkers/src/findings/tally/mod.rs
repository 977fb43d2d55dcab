//! Helpers for checkers that count and compare elements instead of searching for an order. They
//! group calls by object, rank findings, and build lists of limited length.

mod elements;
mod incremental;
mod lists;
mod registers;

pub(crate) use elements::{ElementCalls, SetCalls};
pub(crate) use incremental::{ObjectFold, PerObjectFold};
pub(crate) use lists::{ElementListing, quantiles_json, truncated_json_list};
pub(crate) use registers::{GroupRead, GroupReads, first_accessed_value};
use rustc_hash::FxHashMap;
use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::verdict::proof::ProvenAnomaly;
use tribunal_results::{Call, History, OperationKind, Scalar, Verdict};

use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;

pub(crate) type ObjectCalls<'a> = (&'a Scalar, Vec<&'a Call>);

/// Groups the calls of these kinds by key, in order of each key's first call.
pub(crate) fn group_by_key<'a>(
    history: &'a History,
    kinds: &[OperationKind],
) -> Vec<ObjectCalls<'a>> {
    let mut indices: FxHashMap<&Scalar, usize> = FxHashMap::default();
    let mut objects: Vec<ObjectCalls<'a>> = Vec::new();
    let mut last = 0;
    for call in history.calls() {
        let Some(key) = call.operation.key() else {
            continue;
        };
        if !kinds.contains(&call.operation.kind()) {
            continue;
        }
        // Consecutive calls often have the same key. Comparing with the previous key first avoids a
        // hash lookup.
        if objects.get(last).is_none_or(|(before, _)| *before != key) {
            last = *indices.entry(key).or_insert_with(|| {
                objects.push((key, Vec::new()));
                objects.len() - 1
            });
        }
        if let Some((_, calls)) = objects.get_mut(last) {
            calls.push(call);
        }
    }
    objects
}

/// The event index of a call's completion, after which it can no longer take effect; `u64::MAX` if
/// the call is indeterminate.
pub(crate) fn effect_deadline(call: &Call) -> u64 {
    call.returned().unwrap_or(u64::MAX)
}

/// Returns a clause that says who read a whole object, when, and on which node, such as `p4 read s
/// at 0.070 s (n2)`. The result is left out because it can be long.
pub(crate) fn describe_read(call: &Call) -> String {
    let object = call.operation.key().map(|key| format!(" {key}"));
    let (process, object) = (call.process, object.unwrap_or_default());
    let time = explain::format_seconds(explain::end_time(call));
    let node = explain::node_suffix(call);
    format!("p{process} read{object} at {time}{node}")
}

/// Returns a clause that says when and on which node a call failed, such as `p2's add 2 to s was
/// refused at 0.040 s (n3)`.
pub(crate) fn describe_refusal(call: &Call) -> String {
    let time = explain::format_seconds(explain::end_time(call));
    let (process, operation) = (call.process, &call.operation);
    let node = explain::node_suffix(call);
    format!("p{process}'s {operation} was refused at {time}{node}")
}

/// Collects the violations that a checker finds. It counts all of them by anomaly name, but keeps
/// descriptions of only the first few with each name.
pub(crate) struct RankedFindings {
    names: &'static [&'static str],
    counts: Vec<u64>,
    listed: Vec<(usize, ProvenAnomaly)>,
}

impl RankedFindings {
    /// Creates an empty collection. Anomalies are listed in the order of `names`, so put the
    /// clearest first.
    pub(crate) fn new(names: &'static [&'static str]) -> Self {
        Self {
            names,
            counts: vec![0; names.len()],
            listed: Vec::new(),
        }
    }

    /// Counts a finding, and describes it if it is among the first of its kind.
    pub(crate) fn add<'c>(
        &mut self,
        name: &'static str,
        describe: impl FnOnce() -> ProvenFinding<'c>,
    ) {
        let rank = self.names.iter().position(|known| *known == name);
        let rank = rank.unwrap_or_default();
        let Some(count) = self.counts.get_mut(rank) else {
            return;
        };
        *count += 1;
        // The limit applies to each anomaly name separately, so that many findings of one kind do
        // not displace those of a more informative kind.
        if *count <= ANOMALIES_LISTED_MAX as u64 {
            self.listed.push((rank, describe().into_anomaly(name)));
        }
    }

    pub(crate) fn anomaly_count(&self, name: &str) -> u64 {
        let at = self.names.iter().position(|known| *known == name);
        at.and_then(|at| self.counts.get(at)).copied().unwrap_or(0)
    }

    /// Returns an invalid verdict that lists the findings. If there are no findings, returns the
    /// verdict that `otherwise` computes.
    pub(crate) fn into_verdict_or(
        self,
        checker: &str,
        otherwise: impl FnOnce() -> Verdict,
    ) -> Verdict {
        let total = self.counts.iter().sum();
        if total == 0 {
            return otherwise();
        }
        let mut listed = self.listed;
        listed.sort_by_key(|(rank, _)| *rank);
        let anomalies = listed.into_iter().map(|(_, anomaly)| anomaly).collect();
        Verdict::proven(checker, anomalies, total)
    }
}
