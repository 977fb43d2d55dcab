//! `lamport-clocks`: Lamport's clock condition over the message journal.
//!
//! Every node's clock increases from event to event, and a message is received at a later time than
//! it was sent. So no two events of a node have the same time, and time and node together order all
//! events. The converse is not required: an event with a smaller time need not have happened
//! before.

use tribunal_results::{RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::clocks::trace::scalar::ScalarClock;
use crate::clocks::trace::{self, CausalTrace, ClockFindings, EventIndex};

earlier_names!(clocks::lamport_clocks);

define_checker! {
    LamportClocksChecker, "lamport-clocks";
    about: "Lamport clocks increase at every event of a node and from send to receipt; by exactly \
        one, if that is assumed (Lamport 1978)",
    anomalies: &[
        "lamport-clock-not-rising",
        "lamport-clock-not-after-send",
        "lamport-clock-not-exact",
    ],
    blind_to: "events that were recorded without their clocks, or not at all",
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
    trace::judge(record, NAME, "Lamport clocks", |trace| {
        let mut findings = ClockFindings::default();
        CLOCK.check(trace, &mut findings);
        if record.assume.clocks_exact && findings.total == 0 {
            exact(trace, &mut findings);
        }
        findings
    })
}

/// Lamport's rule: one more than the larger of the node's last time and that of the send.
fn exact(trace: &CausalTrace<'_>, findings: &mut ClockFindings) {
    let time = |place: EventIndex| trace.event(place)?.clocks.lamport;
    for &place in &trace.order {
        let Some(is) = time(place) else { continue };
        let causes = [trace.previous(place), trace.sending(place)];
        let known = causes.into_iter().flatten().map(time);
        let Some(largest) = known.collect::<Option<Vec<u64>>>() else {
            continue;
        };
        let due = largest
            .into_iter()
            .max()
            .map_or(1, |time| time.saturating_add(1));
        findings.compared += 1;
        if is != due {
            findings.add(|| {
                let name = trace.name(place);
                let sentence = format!("the Lamport clock at {name} is {is} instead of {due}");
                let mut facts: Vec<String> = causes
                    .into_iter()
                    .flatten()
                    .map(|cause| {
                        let was = time(cause).unwrap_or_default();
                        format!("The Lamport clock was {was} after {}.", trace.name(cause))
                    })
                    .collect();
                facts.push(format!("It was {is} after {name}, not one more than that."));
                trace.anomaly("lamport-clock-not-exact", &[place], sentence, facts)
            });
        }
    }
}
