//! `lamport-clocks`: Lamport's clock condition over the message journal.
//!
//! Every node's clock must increase from event to event, and a message must be received at a later
//! time than it was sent. So no two events of a node have the same time, and the pair of time and
//! node orders all events totally. The converse of the clock condition is not required: an event
//! with a smaller time need not have happened before one with a larger time.

use tribunal_results::{RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::clocks::trace::scalar::ScalarClock;
use crate::clocks::trace::{self, CausalTrace, ClockFindings, EventIndex};

define_checker! {
    LamportClocksChecker, "lamport-clocks";
    about: "Lamport clocks increase at every event of a node and from send to receipt; if \
            `clocks_exact` is set, each increase must be exactly one (Lamport 1978)",
    anomalies: &[
        "lamport-clock-not-rising",
        "lamport-clock-not-after-send",
        "lamport-clock-not-exact",
    ],
    blind_to: "unrecorded events; events that were recorded without a clock value",
    check: check_record,
}

const CLOCK: ScalarClock<u64> = ScalarClock {
    read: |event| event.clocks.lamport,
    show: |time| time.to_string(),
    noun: "Lamport clock",
    not_rising: "lamport-clock-not-rising",
    not_after: "lamport-clock-not-after-send",
};

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    trace::judge_trace(record, NAME, "Lamport clocks", |trace| {
        let mut findings = ClockFindings::default();
        CLOCK.check_clock_condition(trace, &mut findings);
        // A clock that violates the clock condition would also fail the check for increments of
        // exactly one. Skip that check then, so that the error is not reported twice.
        if record.assume.clocks_exact && findings.total == 0 {
            check_exact_increments(trace, &mut findings);
        }
        findings
    })
}

/// Checks that the Lamport time of each event is exactly one more than the largest time of its
/// direct causes: the node's previous event and, for a received message, its send.
fn check_exact_increments(trace: &CausalTrace<'_>, findings: &mut ClockFindings) {
    let time = |index: EventIndex| trace.event(index)?.clocks.lamport;
    for &index in &trace.order {
        let Some(actual) = time(index) else { continue };
        let causes = [trace.previous_event(index), trace.send_event(index)];
        let cause_times = causes.into_iter().flatten().map(time);
        // The expected time is unknown if a direct cause has no recorded time.
        let Some(times) = cause_times.collect::<Option<Vec<u64>>>() else {
            continue;
        };
        let expected = times
            .into_iter()
            .max()
            .map_or(1, |time| time.saturating_add(1));
        findings.compared += 1;
        if actual != expected {
            findings.add(|| {
                let name = trace.event_name(index);
                let sentence =
                    format!("the Lamport clock at {name} is {actual} instead of {expected}");
                let mut facts: Vec<String> = causes
                    .into_iter()
                    .flatten()
                    .map(|cause| {
                        let earlier = time(cause).unwrap_or_default();
                        format!(
                            "The Lamport clock was {earlier} after {}.",
                            trace.event_name(cause)
                        )
                    })
                    .collect();
                facts.push(format!(
                    "It was {actual} after {name}, but should have been {expected}."
                ));
                trace.build_anomaly("lamport-clock-not-exact", &[index], sentence, facts)
            });
        }
    }
}
