//! Measures how long acknowledged updates take to become visible at each node.
//!
//! The latency runs from the acknowledgement of an update to the completion of the node's first
//! read that returns it. An update that a node never returned may have been overwritten or never
//! read, so these latencies are only figures and do not affect the verdict.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;
use serde_json::{Value as Json, json};
use tribunal_results::Nanos;

use super::stale::UpdateVersions;
use super::{ReplicaObservation, ReplicatedObject};
use crate::findings::explain::to_milliseconds;

/// The visibility latencies of each node, in nanoseconds.
#[derive(Debug, Default)]
pub(crate) struct VisibilityLatencies<'a>(BTreeMap<&'a str, Vec<Nanos>>);

impl<'a> VisibilityLatencies<'a> {
    /// Adds the latencies of an object's updates.
    pub(crate) fn add_object(
        &mut self,
        object: &ReplicatedObject<'a>,
        versions: &UpdateVersions<'a>,
    ) {
        let mut seen: FxHashMap<&str, Vec<Option<Nanos>>> = FxHashMap::default();
        for (read, state) in &object.reads {
            let (Some(node), Some(end)) = (read.node.as_deref(), read.completed) else {
                continue;
            };
            let first = seen
                .entry(node)
                .or_insert_with(|| vec![None; versions.all.len()]);
            let value = match state {
                ReplicaObservation::Value(value) => *value,
                _ => None,
            };
            for value in state.elements().iter().copied().chain(value) {
                let index = versions.update_index(value);
                if let Some(slot) = index.and_then(|index| first.get_mut(index)) {
                    *slot = Some(slot.map_or(end.time, |time| time.min(end.time)));
                }
            }
        }
        for (node, first) in seen {
            let delays = self.0.entry(node).or_default();
            for (version, seen) in versions.all.iter().zip(first) {
                if let (Some(seen), Some(end), true) =
                    (seen, version.update.completed, version.update.is_ok())
                {
                    delays.push(seen.saturating_sub(end.time));
                }
            }
        }
    }

    /// Returns a JSON summary with, for each node, the number of updates that became visible there
    /// and their latencies in milliseconds.
    pub(crate) fn into_json(self) -> Json {
        let summarize = |(node, mut delays): (&str, Vec<Nanos>)| {
            delays.sort_unstable();
            let figures = json!({
                "seen": delays.len(),
                "p50": to_milliseconds(percentile_with_zeros(&delays, 0, 50)),
                "p99": to_milliseconds(percentile_with_zeros(&delays, 0, 99)),
                "max": to_milliseconds(delays.last().copied().unwrap_or(0)),
            });
            (node.to_owned(), figures)
        };
        Json::Object(self.0.into_iter().map(summarize).collect())
    }
}

/// The nearest-rank percentile of a sample that consists of `zeros` zeros followed by `sorted`.
pub(crate) fn percentile_with_zeros(sorted: &[Nanos], zeros: usize, percent: usize) -> Nanos {
    let rank = ((sorted.len() + zeros) * percent).div_ceil(100);
    let at = rank.checked_sub(zeros + 1);
    at.and_then(|at| sorted.get(at)).copied().unwrap_or(0)
}
