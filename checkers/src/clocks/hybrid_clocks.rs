//! `hybrid-clocks`: the rules of hybrid logical clocks over the message journal.
//!
//! A hybrid clock satisfies the clock condition, like a Lamport clock. In addition, it is never
//! behind its node's physical clock, and is ahead of it by at most the allowed drift.

use tribunal_results::history::message::HybridTimestamp;
use tribunal_results::{RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::clocks::trace::scalar::ScalarClock;
use crate::clocks::trace::{self, CausalTrace, ClockFindings};
use crate::findings::explain::to_milliseconds;

define_checker! {
    HybridClocksChecker, "hybrid-clocks";
    about: "hybrid logical clocks increase at every event of a node and from send to receipt; they \
            never lag the physical clock, and lead it by at most the allowed drift (Kulkarni et \
            al. 2014)",
    anomalies: &[
        "hybrid-clock-not-rising",
        "hybrid-clock-not-after-send",
        "hybrid-clock-behind",
        "hybrid-clock-ahead",
    ],
    blind_to: "clock drift, unless physical clocks were recorded and `hybrid_drift_ms` is set",
    check: check_record,
}

const CLOCK: ScalarClock<HybridTimestamp> = ScalarClock {
    read: |event| event.clocks.hybrid,
    show: |time| format!("({}, {})", time.wall, time.logical),
    noun: "hybrid clock",
    not_rising: "hybrid-clock-not-rising",
    not_after: "hybrid-clock-not-after-send",
};

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let drift_ms = record.assume.hybrid_drift_ms;
    trace::judge_trace(record, NAME, "hybrid clocks", |trace| {
        let mut findings = ClockFindings::default();
        CLOCK.check_clock_condition(trace, &mut findings);
        check_drift(trace, drift_ms, &mut findings);
        findings
    })
}

fn check_drift(trace: &CausalTrace<'_>, drift_ms: Option<u64>, findings: &mut ClockFindings) {
    // If `hybrid_drift_ms` is not set, a hybrid clock may be arbitrarily far ahead of the physical
    // clock. Only one that is behind can then be reported.
    let bound = drift_ms.map_or(u64::MAX, |ms| ms.saturating_mul(1_000_000));
    for &index in &trace.order {
        let clocks = trace.event(index).map(|event| &event.clocks);
        let pair = clocks.and_then(|clocks| Some((clocks.hybrid?, clocks.physical?)));
        let Some((hybrid, physical)) = pair else {
            continue;
        };
        findings.compared += 1;
        let (anomaly, offset, rule) = if hybrid.wall < physical {
            let offset = physical - hybrid.wall;
            (
                "hybrid-clock-behind",
                offset,
                "a hybrid clock must never lag behind the physical clock",
            )
        } else if hybrid.wall - physical > bound {
            let offset = hybrid.wall - physical;
            (
                "hybrid-clock-ahead",
                offset,
                "a hybrid clock must not lead the physical clock by more than the allowed drift",
            )
        } else {
            continue;
        };
        findings.add(|| {
            let name = trace.event_name(index);
            let side = match hybrid.wall < physical {
                true => "behind",
                false => "ahead of",
            };
            let ms = to_milliseconds(offset);
            let sentence =
                format!("the hybrid clock at {name} is {ms} ms {side} its physical clock");
            let facts = vec![
                format!(
                    "The hybrid clock was {} after {name}.",
                    (CLOCK.show)(hybrid)
                ),
                format!("The physical clock of its node was {physical} then: {rule}."),
            ];
            trace.build_anomaly(anomaly, &[index], sentence, facts)
        });
    }
}
