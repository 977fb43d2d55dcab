//! Records the traffic that a fault should have prevented, for the audit of the run.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};
use tribunal_results::history::fault::ObservedTraffic;

use crate::fabric::Fabric;
use crate::fault::{Fault as _, Injection};
use crate::faults::network::partition::Partition;

/// The fabric's counters at the beginning of a fault.
pub(super) struct TrafficObserver<'a> {
    fabric: &'a Fabric,
    start: ObservedTraffic,
}

impl<'a> TrafficObserver<'a> {
    /// Begins before the injection, since some faults restart their nodes within it.
    pub(super) fn new(fabric: &'a Fabric) -> Self {
        let start = ObservedTraffic {
            answers_while_down: fabric.answers_while_down(),
            ..ObservedTraffic::default()
        };
        Self { fabric, start }
    }

    /// Also observes the links that are cut from now on. It goes by the record, not by the links' rules.
    pub(super) fn add_cut_links(&mut self, injection: &Injection) {
        if injection.fault == Partition.name() {
            self.start.deliveries_while_cut = self.fabric.deliveries(&injection.links);
        }
    }

    /// The traffic of the fault's nodes and links since the beginning, or null if there was none.
    pub(super) fn finish(self, injection: &Injection) -> Json {
        let mut answers = self.fabric.answers_while_down();
        answers.retain(|node, _| injection.nodes.contains(node));
        let deliveries = self.fabric.deliveries(&injection.links);
        let traffic = ObservedTraffic {
            answers_while_down: increases(&self.start.answers_while_down, answers),
            deliveries_while_cut: increases(&self.start.deliveries_while_cut, deliveries),
        };
        json!((traffic != ObservedTraffic::default()).then_some(traffic))
    }
}

fn increases<K: Ord>(start: &BTreeMap<K, u64>, mut end: BTreeMap<K, u64>) -> BTreeMap<K, u64> {
    end.retain(|key, count| {
        *count = start.get(key).map_or(0, |start| *count - start);
        *count > 0
    });
    end
}
