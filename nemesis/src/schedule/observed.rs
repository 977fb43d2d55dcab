//! Records the traffic that a fault should have prevented, for the audit of the run.

use std::collections::BTreeMap;

use serde_json::json;
use tokio::sync::mpsc::Sender;
use tribunal_results::history::fault::ObservedTraffic;
use tribunal_results::history::fault_type::FaultEffect;
use tribunal_results::{FaultEvent, FaultPhase};

use crate::fabric::Fabric;

/// The fabric's counters at the beginning of a fault.
pub(super) struct TrafficObserver<'a> {
    fabric: &'a Fabric,
    start: ObservedTraffic,
    report: &'a Sender<FaultEvent>,
    /// The fault, while it is being held.
    held: Option<FaultEvent>,
}

impl<'a> TrafficObserver<'a> {
    /// Begins before the injection, since some faults restart their nodes within it.
    pub(super) fn new(fabric: &'a Fabric, report: &'a Sender<FaultEvent>) -> Self {
        let start = ObservedTraffic {
            answers_while_down: fabric.answers_while_down(),
            ..ObservedTraffic::default()
        };
        Self {
            fabric,
            start,
            report,
            held: None,
        }
    }

    /// Also observes the links that are cut from now on. It goes by the record, not by the links' rules.
    pub(super) fn begin_hold(&mut self, event: &FaultEvent) {
        self.held = Some(event.clone());
        if event.fault_type().has(FaultEffect::CutsLinks) {
            self.start.deliveries_while_cut = self.fabric.deliveries(&event.links);
        }
    }

    pub(super) fn into_heal_event(mut self, event: &FaultEvent) -> FaultEvent {
        self.held = None;
        heal_event(event, &self.measure(event))
    }

    /// The traffic of the fault's nodes and links since the beginning.
    fn measure(&self, event: &FaultEvent) -> ObservedTraffic {
        let mut answers = self.fabric.answers_while_down();
        answers.retain(|node, _| event.nodes.contains(node));
        let deliveries = self.fabric.deliveries(&event.links);
        ObservedTraffic {
            answers_while_down: increases(&self.start.answers_while_down, answers),
            deliveries_while_cut: increases(&self.start.deliveries_while_cut, deliveries),
        }
    }
}

/// `--fail-fast` aborts the nemesis at an anomaly, which a node that escaped its fault may have caused.
impl Drop for TrafficObserver<'_> {
    fn drop(&mut self) {
        let Some(event) = &self.held else { return };
        let traffic = self.measure(event);
        if !traffic.answers_while_down.is_empty() {
            let _record_may_have_ended = self.report.try_send(heal_event(event, &traffic));
        }
    }
}

fn heal_event(event: &FaultEvent, traffic: &ObservedTraffic) -> FaultEvent {
    FaultEvent {
        phase: FaultPhase::Heal,
        proof: json!((*traffic != ObservedTraffic::default()).then_some(traffic)),
        ..event.clone()
    }
}

fn increases<K: Ord>(start: &BTreeMap<K, u64>, mut end: BTreeMap<K, u64>) -> BTreeMap<K, u64> {
    end.retain(|key, count| {
        *count = start.get(key).map_or(0, |start| *count - start);
        *count > 0
    });
    end
}
