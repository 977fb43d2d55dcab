//! For checkers that count: operations by object, ranked findings, and limited lists.

mod elements;
mod follow;
mod lists;
mod registers;

pub(crate) use elements::{ElementCalls, SetCalls};
pub(crate) use follow::{ObjectFold, PerObjectFold};
pub(crate) use lists::{ElementListing, bounded, quantiles};
pub(crate) use registers::{GroupRead, GroupReads, first_value};
use rustc_hash::FxHashMap;
use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::verdict::proof::ProvenAnomaly;
use tribunal_results::{Call, History, OperationKind, Scalar, Verdict};

use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;

pub(crate) type ObjectCalls<'a> = (&'a Scalar, Vec<&'a Call>);

/// The calls of these kinds by object, in the order of the objects' first calls.
pub(crate) fn by_key<'a>(history: &'a History, kinds: &[OperationKind]) -> Vec<ObjectCalls<'a>> {
    let mut places: FxHashMap<&Scalar, usize> = FxHashMap::default();
    let mut objects: Vec<ObjectCalls<'a>> = Vec::new();
    let mut last = 0;
    for call in history.calls() {
        let Some(key) = call.operation.key() else {
            continue;
        };
        if !kinds.contains(&call.operation.kind()) {
            continue;
        }
        if objects.get(last).is_none_or(|(before, _)| *before != key) {
            last = *places.entry(key).or_insert_with(|| {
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

/// Index of the event after which a call can no longer take effect; the maximum if it is unknown.
pub(crate) fn end(call: &Call) -> u64 {
    call.returned().unwrap_or(u64::MAX)
}

/// A read of a whole object, without the answer, which may be long: `p4 read s at 0.070 s (n2)`.
pub(crate) fn read(call: &Call) -> String {
    let object = call.operation.key().map(|key| format!(" {key}"));
    format!(
        "p{} read{} at {}{}",
        call.process,
        object.unwrap_or_default(),
        explain::seconds(explain::ended(call)),
        explain::place(call)
    )
}

/// When a call was refused: `p2's add 2 to s was refused at 0.040 s (n3)`.
pub(crate) fn refused(call: &Call) -> String {
    let when = explain::seconds(explain::ended(call));
    format!(
        "p{}'s {} was refused at {when}{}",
        call.process,
        call.operation,
        explain::place(call)
    )
}

/// The contradictions found: the count of each kind, and the first ones in full.
pub(crate) struct RankedFindings {
    names: &'static [&'static str],
    counts: Vec<u64>,
    listed: Vec<(usize, ProvenAnomaly)>,
}

impl RankedFindings {
    /// No findings. The names are sorted by how clear a proof they are.
    pub(crate) fn new(names: &'static [&'static str]) -> Self {
        Self {
            names,
            counts: vec![0; names.len()],
            listed: Vec::new(),
        }
    }

    /// Counts a finding, and describes it if it is among the first of its kind.
    pub(crate) fn add<'c>(&mut self, name: &'static str, tell: impl FnOnce() -> ProvenFinding<'c>) {
        let rank = self.names.iter().position(|known| *known == name);
        let rank = rank.unwrap_or_default();
        let Some(count) = self.counts.get_mut(rank) else {
            return;
        };
        *count += 1;
        if *count <= ANOMALIES_LISTED_MAX as u64 {
            self.listed.push((rank, tell().into_anomaly(name)));
        }
    }

    pub(crate) fn count(&self, name: &str) -> u64 {
        let at = self.names.iter().position(|known| *known == name);
        at.and_then(|at| self.counts.get(at)).copied().unwrap_or(0)
    }

    /// Invalid if anything was found, otherwise the given verdict.
    pub(crate) fn verdict(self, checker: &str, otherwise: impl FnOnce() -> Verdict) -> Verdict {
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
