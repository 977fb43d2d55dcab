//! The clock condition for clocks with totally ordered times: if one event happens before another,
//! its time is smaller.
//!
//! By transitivity, it suffices to compare consecutive events of a node, and each send with its
//! receipt. Events without a recorded time are skipped.

use tribunal_results::history::message::MessageEvent;

use super::{CausalTrace, ClockFindings, EventIndex};

pub(crate) struct ScalarClock<T> {
    /// Returns the clock's time at an event, if it was recorded.
    pub(crate) read: fn(&MessageEvent) -> Option<T>,
    pub(crate) show: fn(T) -> String,
    pub(crate) noun: &'static str,
    /// The name of the anomaly to report if a node's clock did not increase between two of its
    /// events.
    pub(crate) not_rising: &'static str,
    /// The name of the anomaly to report if the clock at a receipt is not later than at the send.
    pub(crate) not_after: &'static str,
}

impl<T: Ord + Copy> ScalarClock<T> {
    /// Reports each event whose time is not later than that of its node's previous event, or of its
    /// send.
    pub(crate) fn check_clock_condition(
        &self,
        trace: &CausalTrace<'_>,
        findings: &mut ClockFindings,
    ) {
        let mut last: Vec<Option<(EventIndex, T)>> = vec![None; trace.by_node.len()];
        for &index in &trace.order {
            let Some(event) = trace.event(index) else {
                continue;
            };
            let Some(time) = (self.read)(event) else {
                continue;
            };
            // Rule 1: the clock increases along the events of a node.
            let last = last.get_mut(event.node as usize);
            if let Some((previous, earlier)) = last.and_then(|last| last.replace((index, time))) {
                findings.compared += 1;
                if earlier >= time {
                    findings.add(|| {
                        self.describe_non_increase(trace, (previous, earlier), (index, time))
                    });
                }
            }
            // Rule 2: a receipt has a later time than its send.
            let sending = trace.send_event(index);
            let sent = sending.and_then(|at| Some((at, (self.read)(trace.event(at)?)?)));
            if let Some((sending, earlier)) = sent {
                findings.compared += 1;
                if earlier >= time {
                    findings.add(|| {
                        self.describe_early_receipt(trace, (sending, earlier), (index, time))
                    });
                }
            }
        }
    }

    fn describe_non_increase(
        &self,
        trace: &CausalTrace<'_>,
        (previous, earlier): (EventIndex, T),
        (index, time): (EventIndex, T),
    ) -> tribunal_results::Anomaly {
        let (previous_name, name) = (trace.event_name(previous), trace.event_name(index));
        let (earlier, later) = ((self.show)(earlier), (self.show)(time));
        let sentence = format!(
            "the {} did not increase from {previous_name} to {name}: it was {earlier}, then {later}",
            self.noun
        );
        let facts = vec![
            format!("{previous_name} comes before {name} at the same node."),
            format!("The {} was {earlier} after {previous_name}.", self.noun),
            format!("The {} was {later} after {name}.", self.noun),
        ];
        trace.build_anomaly(self.not_rising, &[previous, index], sentence, facts)
    }

    fn describe_early_receipt(
        &self,
        trace: &CausalTrace<'_>,
        (sending, earlier): (EventIndex, T),
        (index, time): (EventIndex, T),
    ) -> tribunal_results::Anomaly {
        let (sent, name) = (trace.event_name(sending), trace.event_name(index));
        let (earlier, later) = ((self.show)(earlier), (self.show)(time));
        let sentence = format!(
            "the {} is {later} when {name} receives a message, but was already {earlier} when {sent} \
             sent it",
            self.noun
        );
        let facts = vec![
            format!("{sent} sends the message that {name} receives."),
            format!("The {} was {earlier} after {sent}.", self.noun),
            format!(
                "The {} was {later} after {name}, but must be later than at the send.",
                self.noun
            ),
        ];
        trace.build_anomaly(self.not_after, &[sending, index], sentence, facts)
    }
}
