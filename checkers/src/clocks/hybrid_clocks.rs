//! `hybrid-clocks`: the rules of hybrid logical clocks over the message journal.
//!
//! Such a clock satisfies the clock condition, like a Lamport clock. It is never behind the
//! physical clock of its node, and no further ahead of it than clocks may differ.

use tribunal_results::message::HybridTimestamp;
use tribunal_results::{RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::clocks::trace::scalar::ScalarClock;
use crate::clocks::trace::{self, CausalTrace, ClockFindings};
use crate::findings::explain::milliseconds;

earlier_names!(clocks::hybrid_clocks);

define_checker! {
    HybridClocksChecker, "hybrid-clocks";
    about: "hybrid logical clocks increase at every event of a node and from send to receipt, are \
        never behind the physical clock, and ahead of it by no more than assumed (Kulkarni et \
        al. 2014)",
    anomalies: &[
        "hybrid-clock-not-rising",
        "hybrid-clock-not-after-send",
        "hybrid-clock-behind",
        "hybrid-clock-ahead",
    ],
    blind_to: "drift, if no physical clock was recorded or no limit is assumed",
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
    trace::judge(record, NAME, "hybrid clocks", |trace| {
        let mut findings = ClockFindings::default();
        CLOCK.check(trace, &mut findings);
        drift(trace, drift_ms, &mut findings);
        findings
    })
}

fn drift(trace: &CausalTrace<'_>, drift_ms: Option<u64>, findings: &mut ClockFindings) {
    let bound = drift_ms.map_or(u64::MAX, |ms| ms.saturating_mul(1_000_000));
    for &place in &trace.order {
        let clocks = trace.event(place).map(|event| &event.clocks);
        let pair = clocks.and_then(|clocks| Some((clocks.hybrid?, clocks.physical?)));
        let Some((hybrid, physical)) = pair else {
            continue;
        };
        findings.compared += 1;
        let (anomaly, apart, rule) = if hybrid.wall < physical {
            let apart = physical - hybrid.wall;
            ("hybrid-clock-behind", apart, "it must never be behind")
        } else if hybrid.wall - physical > bound {
            let apart = hybrid.wall - physical;
            ("hybrid-clock-ahead", apart, "that is more than allowed")
        } else {
            continue;
        };
        findings.add(|| {
            let name = trace.name(place);
            let side = match hybrid.wall < physical {
                true => "behind",
                false => "ahead of",
            };
            let ms = milliseconds(apart);
            let sentence =
                format!("the hybrid clock at {name} is {ms} ms {side} its physical clock");
            let facts = vec![
                format!(
                    "The hybrid clock was {} after {name}.",
                    (CLOCK.show)(hybrid)
                ),
                format!("The physical clock of its node was {physical} then: {rule}."),
            ];
            trace.anomaly(anomaly, &[place], sentence, facts)
        });
    }
}
