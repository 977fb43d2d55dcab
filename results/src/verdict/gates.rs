//! Gates: thresholds that a suite sets for the metrics of a run. A violated gate does not mean that
//! the system is incorrect. The result is *regression*, or *insufficient* if the metric could not
//! be measured.
//!
//! Only a run that would otherwise pass can become a regression.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::options::HumanDuration;
use crate::text::unquoted;
use crate::verdict::{Evidence, RecoveryTimes};

/// The unit of a metric, which defines how thresholds are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricUnit {
    /// A whole number, such as `2000`.
    Count,
    /// A fraction from 0 to 1, written as `2%` or `0.02`.
    Share,
    /// A duration. It is written with a unit, such as `5s`, and stored in seconds.
    Time,
}

/// A metric of a run for which a suite can set a gate.
#[derive(Clone, Copy, Debug)]
pub struct GateMetric {
    /// The name in suites.
    pub name: &'static str,
    /// A description in a few words.
    pub about: &'static str,
    /// The unit of its values and thresholds.
    pub unit: MetricUnit,
    /// Whether higher values are better.
    pub more_is_better: bool,
    /// Computes the value; `None` if there was nothing to measure.
    pub of: fn(&Evidence) -> Option<f64>,
}

const fn new_metric(
    name: &'static str,
    about: &'static str,
    unit: MetricUnit,
    more_is_better: bool,
    measure: fn(&Evidence) -> Option<f64>,
) -> GateMetric {
    GateMetric {
        name,
        about,
        unit,
        more_is_better,
        of: measure,
    }
}

/// All metrics.
pub const FIGURES: [GateMetric; 14] = [
    new_metric(
        "ok_operations",
        "operations that took effect",
        MetricUnit::Count,
        true,
        |e| Some(e.total.ok as f64),
    ),
    new_metric(
        "ok_rate",
        "fraction of operations that took effect",
        MetricUnit::Share,
        true,
        |e| ratio_if_any(e.total.ok, e.total.total()),
    ),
    new_metric(
        "fail_rate",
        "fraction of operations that failed",
        MetricUnit::Share,
        false,
        |e| ratio_if_any(e.total.fail, e.total.total()),
    ),
    new_metric(
        "info_rate",
        "fraction of operations with an indeterminate outcome",
        MetricUnit::Share,
        false,
        |e| ratio_if_any(e.total.info, e.total.total()),
    ),
    new_metric(
        "availability",
        "fraction of operations that were answered, among those that overlapped no fault",
        MetricUnit::Share,
        true,
        |e| e.calm.as_ref()?.share(),
    ),
    new_metric(
        "latency_p50",
        "median latency of operations that took effect",
        MetricUnit::Time,
        false,
        |e| e.latency.map(|latency| nanos_to_seconds(latency.median)),
    ),
    new_metric(
        "latency_p99",
        "99th percentile of the latency of operations that took effect",
        MetricUnit::Time,
        false,
        |e| e.latency.map(|latency| nanos_to_seconds(latency.p99)),
    ),
    new_metric(
        "recovery_median",
        "median recovery time, for the slowest kind of fault",
        MetricUnit::Time,
        false,
        |e| slowest_recovery(e, |recovery| recovery.median),
    ),
    new_metric(
        "recovery_p99",
        "99th percentile of the recovery time, for the slowest kind of fault",
        MetricUnit::Time,
        false,
        |e| slowest_recovery(e, |recovery| recovery.p99),
    ),
    new_metric(
        "faults",
        "faults that took effect",
        MetricUnit::Count,
        true,
        |e| Some(e.faults_bitten.values().sum::<u64>() as f64),
    ),
    new_metric(
        "overlap",
        "fraction of operations that overlapped a fault",
        MetricUnit::Share,
        true,
        |e| (e.total.total() > 0).then_some(e.overlap),
    ),
    new_metric(
        "cross_observations",
        "answers that showed another client's effect",
        MetricUnit::Count,
        true,
        |e| Some(e.cross_observations as f64),
    ),
    new_metric(
        "concurrency",
        "peak number of concurrent operations",
        MetricUnit::Count,
        true,
        |e| Some(e.concurrency_peak as f64),
    ),
    new_metric(
        "final_reads",
        "final reads that were answered",
        MetricUnit::Count,
        true,
        |e| Some(e.final_reads as f64),
    ),
];

fn ratio_if_any(part: u64, total: u64) -> Option<f64> {
    (total > 0).then(|| part as f64 / total as f64)
}

fn nanos_to_seconds(nanos: u64) -> f64 {
    nanos as f64 / 1e9
}

/// Applies `statistic` to the recovery times of each kind of fault, and returns the largest result
/// in seconds. Returns `None` if recovery could not be measured for some kind of fault.
fn slowest_recovery(evidence: &Evidence, statistic: fn(&RecoveryTimes) -> u64) -> Option<f64> {
    let mut kinds = evidence.recoveries.values();
    // A kind of fault without a measurement might be the slowest one. Taking the maximum of only
    // the other kinds could then wrongly pass a gate.
    if kinds.any(|recovery| recovery.measured == 0) {
        return None;
    }
    evidence
        .recoveries
        .values()
        .map(statistic)
        .max()
        .map(nanos_to_seconds)
}

/// Finds a metric by its name.
pub fn find(name: &str) -> Option<&'static GateMetric> {
    FIGURES.iter().find(|figure| figure.name == name)
}

impl MetricUnit {
    /// Parses a threshold.
    ///
    /// # Errors
    /// If `value` does not fit the unit. The message shows a valid example.
    pub fn read(self, value: &Json) -> Result<f64, String> {
        let invalid = || {
            let form = match self {
                Self::Count => "a whole number, such as 2000",
                Self::Share => "a fraction, such as 2% or 0.02",
                Self::Time => "a length of time, such as 5s",
            };
            format!("{value} is not {form}")
        };
        match (self, value) {
            (Self::Count, Json::Number(n)) => n.as_u64().map(|n| n as f64).ok_or_else(invalid),
            (Self::Share, Json::Number(n)) => {
                let share = n.as_f64().filter(|share| (0.0..=1.0).contains(share));
                share.ok_or_else(invalid)
            }
            (Self::Share, Json::String(text)) => {
                let number = text.trim().strip_suffix('%').map(str::trim);
                let percent = number.and_then(|number| number.parse::<f64>().ok());
                let share = percent.map(|percent| percent / 100.0);
                share
                    .filter(|share| (0.0..=1.0).contains(share))
                    .ok_or_else(invalid)
            }
            (Self::Time, Json::String(text)) => HumanDuration::parse(text)
                .map(|time| time.0.as_secs_f64())
                .map_err(|_| invalid()),
            _ => Err(invalid()),
        }
    }

    /// Formats a value with its unit.
    pub fn show(self, value: f64) -> String {
        match self {
            Self::Count => format!("{value:.0}"),
            Self::Share => format!("{:.2} %", value * 100.0),
            Self::Time if value < 1.0 => format!("{:.2} ms", value * 1e3),
            Self::Time => format!("{value:.2} s"),
        }
    }
}

/// The thresholds for one metric, as written in the suite.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Gate {
    /// The minimum allowed value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min: Option<Json>,
    /// The maximum allowed value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<Json>,
}

/// The gates of a run, by the names of their metrics.
pub type Gates = BTreeMap<String, Gate>;

/// The result of one gate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct GateOutcome {
    /// The name of the metric.
    pub figure: String,
    /// The metric's value: a count, a fraction from 0 to 1, or seconds. Null if it could not be
    /// measured.
    pub value: Option<f64>,
    /// The thresholds, as written in the suite.
    pub gate: Gate,
    /// Whether the gate was met. Null if the metric could not be measured.
    pub met: Option<bool>,
}

/// Compares the evidence of a run with its gates.
pub fn judge(gates: &Gates, evidence: &Evidence) -> Vec<GateOutcome> {
    let evaluate = |(name, gate): (&String, &Gate)| {
        let figure = find(name);
        let value = figure.and_then(|figure| (figure.of)(evidence));
        let met = figure.zip(value).and_then(|(figure, value)| {
            let bound =
                |text: &Option<Json>| text.as_ref().map(|text| figure.unit.read(text)).transpose();
            let (min, max) = (bound(&gate.min).ok()?, bound(&gate.max).ok()?);
            Some(min.is_none_or(|min| value >= min) && max.is_none_or(|max| value <= max))
        });
        GateOutcome {
            figure: name.clone(),
            value,
            gate: gate.clone(),
            met,
        }
    };
    gates.iter().map(evaluate).collect()
}

impl GateOutcome {
    /// Returns the symbol for this result: `✓` if the gate was met, `✗` if it was violated, and `?`
    /// if the metric could not be measured.
    pub const fn sign(&self) -> &'static str {
        match self.met {
            Some(true) => "✓",
            Some(false) => "✗",
            None => "?",
        }
    }

    /// Describes the result by the metric's name, its value and its thresholds, for example
    /// `info_rate 3.10 % (at most 2%)`.
    pub fn words(&self) -> String {
        let unit = find(&self.figure).map(|figure| figure.unit);
        let value = match (self.value, unit) {
            (Some(value), Some(unit)) => unit.show(value),
            _ => "not measured".into(),
        };
        let bounds = [("at least", &self.gate.min), ("at most", &self.gate.max)];
        let bounds: Vec<String> = bounds
            .iter()
            .filter_map(|(word, bound)| Some(format!("{word} {}", unquoted(bound.as_ref()?))))
            .collect();
        format!("{} {value} ({})", self.figure, bounds.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::{AnswerCounts, OutcomeCounts};
    use serde_json::json;

    fn evidence() -> Evidence {
        Evidence {
            total: OutcomeCounts {
                ok: 970,
                fail: 0,
                info: 30,
            },
            calm: Some(AnswerCounts {
                asked: 200,
                answered: 199,
            }),
            recoveries: [("kill", 2_000_000_000), ("pause", 6_000_000_000)]
                .map(|(name, p99)| {
                    let recovery = RecoveryTimes {
                        measured: 3,
                        p99,
                        ..RecoveryTimes::default()
                    };
                    (name.to_owned(), recovery)
                })
                .into(),
            ..Evidence::default()
        }
    }

    fn met(figure: &str, gate: Json) -> Option<bool> {
        let gate: Gate = serde_json::from_value(gate).unwrap();
        let gates = Gates::from([(figure.to_owned(), gate)]);
        judge(&gates, &evidence())[0].met
    }

    #[test]
    fn a_gate_is_met_up_to_its_threshold() {
        assert_eq!(met("ok_operations", json!({"min": 970})), Some(true));
        assert_eq!(met("ok_operations", json!({"min": 971})), Some(false));
        assert_eq!(met("info_rate", json!({"max": "3%"})), Some(true));
        assert_eq!(met("info_rate", json!({"max": 0.029})), Some(false));
        assert_eq!(met("availability", json!({"min": "99.5%"})), Some(true));
        assert_eq!(met("availability", json!({"min": "99.6 %"})), Some(false));
        let between = json!({"min": 900, "max": 960});
        assert_eq!(met("ok_operations", between), Some(false));
    }

    #[test]
    fn the_worst_kind_of_fault_decides_about_recovery() {
        assert_eq!(met("recovery_p99", json!({"max": "6s"})), Some(true));
        assert_eq!(met("recovery_p99", json!({"max": "5s"})), Some(false));
    }

    #[test]
    fn unmeasured_metric_is_neither_met_nor_missed() {
        assert_eq!(met("latency_p99", json!({"max": "1h"})), None);
        assert_eq!(met("no_such_figure", json!({"min": 0})), None);
    }

    #[test]
    fn a_threshold_has_the_unit_of_its_figure() {
        for (unit, invalid) in [
            (MetricUnit::Count, json!("5s")),
            (MetricUnit::Count, json!(-1)),
            (MetricUnit::Share, json!("2")),
            (MetricUnit::Share, json!(2)),
            (MetricUnit::Share, json!("101%")),
            (MetricUnit::Time, json!(5)),
            (MetricUnit::Time, json!("5")),
        ] {
            assert!(unit.read(&invalid).is_err(), "{unit:?} {invalid}");
        }
        assert_eq!(MetricUnit::Time.read(&json!("250ms")), Ok(0.25));
    }
}
