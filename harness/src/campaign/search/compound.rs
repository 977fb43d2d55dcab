//! Draws schedules in which faults meet before the system has recovered, which random faults never do.
//!
//! ```text
//! delay       ├───────────┤ ├─────────────┤  ├──────────────┤
//! transfer     ├┤ ├┤  ├┤ ├┤├┤  ├┤ ├┤   ├┤ ├┤ ├┤  ├┤├┤  ├┤ ├┤
//! kill             ├───┤           ├──┤                  ├───┤
//! load     ─────────────────────────────────────────────────┤
//! ```
//!
//! Each fault repeats at its own pace, so that the faults meet in many orders. The last occurrence of
//! each lasts until the load ends.

use std::time::Duration;

use rand::RngExt as _;
use rand_pcg::Pcg64Mcg;
use serde_json::json;
use tribunal_nemesis::schedule::{FaultPlan, ScheduleStep, StepAction, StepStart};
use tribunal_results::options::HumanDuration;

use super::faults::{describe_fault, is_degrading, log_uniform};
use crate::campaign::shrink::start_time;

/// The mean time from one occurrence of a fault to the next, in seconds. The range covers the usual
/// election timeouts.
const PERIOD: (f64, f64) = (0.15, 3.0);
/// The share of that time for which the fault lasts.
const DUTY: (f64, f64) = (0.15, 0.8);
/// The same for a fault under which the system keeps working.
const DEGRADED_PERIOD: (f64, f64) = (0.5, 4.0);
const DEGRADED_DUTY: (f64, f64) = (0.6, 1.0);
/// The longest delay of a message or sync, in seconds.
const LATENCY: (f64, f64) = (0.02, 0.6);
const OCCURRENCES_MAX: usize = 200;
/// The load runs for this many seconds first, so that the checkers learn what works without faults.
const WARM_UP: f64 = 0.5;

/// Returns steps for a load that lasts for `time`, and their description.
pub(super) fn draw_compound_steps(
    faults: &[FaultPlan],
    time: Duration,
    rng: &mut Pcg64Mcg,
) -> (Vec<ScheduleStep>, String) {
    let (mut steps, mut descriptions) = (Vec::new(), Vec::new());
    for fault in faults {
        let fault = draw_intensity(fault, rng);
        let (period, duty) = if is_degrading(&fault.fault) {
            (DEGRADED_PERIOD, DEGRADED_DUTY)
        } else {
            (PERIOD, DUTY)
        };
        let period = log_uniform(period, rng).min(time.as_secs_f64() / 2.0);
        let hold = period * rng.random_range(duty.0..duty.1);
        let mut end = time.as_secs_f64();
        for number in 0..OCCURRENCES_MAX {
            let length = hold * rng.random_range(0.5..1.5);
            if end - length < WARM_UP && number > 0 {
                break;
            }
            steps.push(ScheduleStep {
                start: StepStart::At(duration(end - length)),
                hold: duration(length),
                act: StepAction::Drawn(fault.clone()),
            });
            end -= length + (period - hold) * rng.random_range(0.0..2.0);
        }
        descriptions.push(format!(
            "{} every {}",
            describe_fault(&fault),
            duration(period)
        ));
    }
    steps.sort_by_key(start_time);
    (steps, descriptions.join(" with "))
}

/// Draws the options of a fault that `auto` chose. Which delays matter depends on the system's timeouts.
fn draw_intensity(fault: &FaultPlan, rng: &mut Pcg64Mcg) -> FaultPlan {
    let latency = log_uniform(LATENCY, rng);
    let range = |share: f64| {
        json!(format!(
            "{}..{}",
            duration(share * latency),
            duration(latency)
        ))
    };
    let probability = (
        "probability",
        json!(f64::from(rng.random_range(1..=5)) / 10.0),
    );
    let shared = ("shared", json!(true));
    let options = match fault.fault.as_str() {
        _ if !fault.is_from_auto() => Vec::new(),
        "delay" => vec![shared, ("by", range(0.0))],
        "slow-fsync" => vec![("by", range(0.5))],
        "stall" => vec![shared, probability, ("time", json!(duration(latency)))],
        "reordering" | "duplication" => vec![shared, probability, ("by", json!(duration(latency)))],
        "omission" => vec![shared, probability],
        "partition" if rng.random() => vec![("connections", json!("reset"))],
        _ => Vec::new(),
    };
    let mut fault = fault.clone();
    for (name, value) in options {
        fault.options[name] = value;
    }
    fault
}

fn duration(seconds: f64) -> HumanDuration {
    HumanDuration::millis(((1000.0 * seconds) as u64).max(1))
}
