//! Saves the measurements of runs as a baseline, and compares later runs with it.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use tribunal_results::ResultClass;
use tribunal_results::report::text::listed;
use tribunal_results::run::RunInfo;
use tribunal_results::statistics;
use tribunal_results::verdict::gates::{FIGURES, GateMetric, MetricUnit};

use crate::campaign::recorded::RecordedRun;
use crate::program::paths::write_atomically;
use crate::record;

const FORMAT: &str = "tribunal-baseline";
const VERSION: u32 = 1;
/// Maximum number of values that a baseline keeps per metric. The values of the latest runs are kept.
const VALUES_MAX: usize = 200;
/// Minimum absolute tolerance for metrics that are fractions, such as `fail_rate`. It does not
/// apply to a metric for which the user set a tolerance.
const SHARE_TOLERANCE_MIN: f64 = 0.005;
/// Metrics that describe the load rather than the system's performance. They are compared with the
/// baseline only if the user sets a tolerance for them by name.
const INFORMATIONAL_METRICS: [&str; 6] = [
    // A drop in `ok_rate` already shows as an increase in `fail_rate` or `info_rate`.
    "ok_rate",
    "faults",
    "overlap",
    "cross_observations",
    "concurrency",
    "final_reads",
];

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Baseline {
    format: String,
    version: u32,
    /// The version of Tribunal that recorded the runs.
    pub tribunal: String,
    pub machine: BTreeMap<String, String>,
    pub plans: Vec<PlanMetrics>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PlanMetrics {
    /// The conditions under which the plan ran. Metrics are only comparable if these are equal.
    pub what: PlanConditions,
    pub runs: u64,
    /// The values of each metric, by its name: one value for each run that measured the metric.
    pub figures: BTreeMap<String, Vec<f64>>,
}

#[derive(Clone, Debug, PartialEq, PartialOrd, Serialize, Deserialize)]
pub(crate) struct PlanConditions {
    pub suite: String,
    pub plan: String,
    pub target: String,
    pub bug: Option<String>,
    pub workload: String,
    pub nodes: usize,
    pub clients: usize,
    pub faults: Vec<String>,
    /// The duration of the workload. Unknown in runs of older versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_ms: Option<u64>,
    /// Requested operations per second. Unknown in runs of older versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<f64>,
}

impl PlanConditions {
    fn from_run(info: &RunInfo) -> Self {
        Self {
            suite: info.suite.clone(),
            plan: info.plan.clone(),
            target: info.target.clone(),
            bug: info.bug.clone(),
            workload: info.workload.clone(),
            nodes: info.nodes.len(),
            clients: info.clients,
            faults: info.faults.clone(),
            time_ms: info.time_ms,
            rate: info.rate,
        }
    }

    /// Describes each condition that differs between `self` (the baseline) and `now`, such as `time
    /// 5 s then, 10 s now`. Conditions that either side did not record are ignored.
    pub(crate) fn changes(&self, now: &Self) -> Vec<String> {
        let none = || "none".to_owned();
        let bug = |conditions: &Self| conditions.bug.clone().unwrap_or_else(none);
        let time = |conditions: &Self| {
            conditions
                .time_ms
                .map(|ms| format!("{} s", ms as f64 / 1_000.0))
        };
        let rate = |conditions: &Self| conditions.rate.map(|rate| format!("{rate}/s"));
        let count = |count: usize| Some(count.to_string());
        // A field is compared only if both sides know it; older baselines lack some.
        let both = |field: &dyn Fn(&Self) -> Option<String>| Some((field(self)?, field(now)?));
        let fields = [
            (
                "target",
                both(&|conditions| Some(conditions.target.clone())),
            ),
            ("bug", both(&|conditions| Some(bug(conditions)))),
            (
                "workload",
                both(&|conditions| Some(conditions.workload.clone())),
            ),
            ("nodes", both(&|conditions| count(conditions.nodes))),
            ("clients", both(&|conditions| count(conditions.clients))),
            (
                "faults",
                both(&|conditions| Some(listed(&conditions.faults, "+"))),
            ),
            ("time", both(&time)),
            ("rate", both(&rate)),
        ];
        let changed = fields.into_iter().filter_map(|(name, both)| {
            let (then, now) = both.filter(|(then, now)| then != now)?;
            Some(format!("{name} {then} then, {now} now"))
        });
        changed.collect()
    }

    pub(crate) fn name(&self) -> String {
        format!("{}/{}", self.suite, self.plan)
    }
}

/// Whether a run's metrics are comparable: it finished, and neither found nor expected anomalies.
pub(crate) fn counts(run: &RecordedRun) -> bool {
    let ended = matches!(run.class(), ResultClass::Pass | ResultClass::Regression);
    ended && run.verdict.as_ref().is_some_and(|v| v.expected.is_empty())
}

impl Baseline {
    /// Collects the metrics of all runs that [count](counts).
    pub(crate) fn of(runs: &[RecordedRun]) -> Self {
        let mut counted: Vec<&RecordedRun> = runs.iter().filter(|run| counts(run)).collect();
        // Latest first, because `PlanMetrics::add_run` drops values beyond `VALUES_MAX`.
        counted.sort_by(|a, b| b.info.started.cmp(&a.info.started));
        let latest = counted.first().map(|run| &run.info);
        let mut plans: Vec<PlanMetrics> = Vec::new();
        for run in &counted {
            let conditions = PlanConditions::from_run(&run.info);
            match plans.iter_mut().find(|plan| plan.what == conditions) {
                Some(plan) => plan.add_run(run),
                None => plans.push(PlanMetrics::new(conditions, run)),
            }
        }
        plans.sort_by(|a, b| a.what.partial_cmp(&b.what).unwrap_or(Ordering::Equal));
        Self {
            format: FORMAT.into(),
            version: VERSION,
            tribunal: latest.map(|info| info.version.clone()).unwrap_or_default(),
            machine: latest.map(|info| info.machine.clone()).unwrap_or_default(),
            plans,
        }
    }

    /// Reads a baseline. Fails if the file is not one, or has another format version.
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        let shown = path.display();
        let baseline: Self = record::read_json(path).with_context(|| {
            format!(
                "{shown} has no saved metrics; `tribunal compare --save {shown} RUN…` writes them"
            )
        })?;
        ensure!(baseline.format == FORMAT, "{shown} has no saved metrics");
        ensure!(
            baseline.version == VERSION,
            "{shown} has format version {}, but this Tribunal reads {VERSION}; save it again",
            baseline.version
        );
        Ok(baseline)
    }

    pub(crate) fn write(&self, path: &Path) -> anyhow::Result<()> {
        let mut json = serde_json::to_vec_pretty(self)?;
        json.push(b'\n');
        write_atomically(path, json).with_context(|| format!("cannot write {}", path.display()))
    }
}

impl PlanMetrics {
    fn new(conditions: PlanConditions, run: &RecordedRun) -> Self {
        let (runs, figures) = (0, BTreeMap::new());
        let mut plan = Self {
            what: conditions,
            runs,
            figures,
        };
        plan.add_run(run);
        plan
    }

    fn add_run(&mut self, run: &RecordedRun) {
        let Some(verdict) = &run.verdict else { return };
        self.runs += 1;
        for figure in &FIGURES {
            let values = self.figures.entry(figure.name.into()).or_default();
            if values.len() < VALUES_MAX {
                values.extend((figure.of)(&verdict.evidence));
            }
        }
    }

    fn metric_values(&self, figure: &GateMetric) -> &[f64] {
        self.figures.get(figure.name).map_or(&[], Vec::as_slice)
    }
}

/// How much metrics may get worse, relative to the baseline.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct NoiseTolerance {
    /// The default tolerance, as a fraction of the baseline. It applies to metrics without an entry
    /// in `of`.
    pub all: f64,
    pub of: BTreeMap<String, f64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ComparisonOutcome {
    /// The metric is not worse, or is within the tolerance.
    Held,
    /// The metric is worse by more than the tolerance.
    Worse,
    /// The metric was measured in the baseline, but not now.
    Lost,
    /// The metric describes the load, so it is shown but not compared.
    Told,
}

#[derive(Clone, Debug)]
pub(crate) struct MetricComparison {
    pub figure: &'static GateMetric,
    /// The median in the baseline.
    pub then: f64,
    pub now: Option<f64>,
    /// The 95 % confidence interval of the increase over the baseline, in the metric's unit; `None`
    /// if there are too few runs to compute one.
    pub interval: Option<(f64, f64)>,
    pub fate: ComparisonOutcome,
}

/// Compares all metrics of the baseline. A metric is worse if its median worsened by more than the
/// tolerance and the confidence interval, if there is one, confirms the direction.
pub(crate) fn compare(
    baseline: &PlanMetrics,
    current: &PlanMetrics,
    noise: &NoiseTolerance,
) -> Vec<MetricComparison> {
    let compare_metric = |figure: &'static GateMetric| {
        let (old, new) = (
            baseline.metric_values(figure),
            current.metric_values(figure),
        );
        let (old_median, new_median) = (statistics::median(old)?, statistics::median(new));
        let interval = statistics::interval(old, new);
        let own_tolerance = noise.of.get(figure.name).copied();
        let outcome = match new_median {
            None => ComparisonOutcome::Lost,
            Some(_) if own_tolerance.is_none() && INFORMATIONAL_METRICS.contains(&figure.name) => {
                ComparisonOutcome::Told
            }
            Some(new_median) => {
                // A relative tolerance would be zero at a baseline of 0 %, so metrics that are
                // fractions also get an absolute minimum tolerance.
                let min_tolerance = match (own_tolerance, figure.unit) {
                    (None, MetricUnit::Share) => SHARE_TOLERANCE_MIN,
                    _ => 0.0,
                };
                let tolerance =
                    (own_tolerance.unwrap_or(noise.all) * old_median.abs()).max(min_tolerance);
                // With too few runs for an interval, the medians alone decide.
                let (worsening, is_significant) = match (figure.more_is_better, interval) {
                    (true, interval) => (
                        old_median - new_median,
                        interval.is_none_or(|(_, high)| high < 0.0),
                    ),
                    (false, interval) => (
                        new_median - old_median,
                        interval.is_none_or(|(low, _)| low > 0.0),
                    ),
                };
                match worsening > tolerance && is_significant {
                    true => ComparisonOutcome::Worse,
                    false => ComparisonOutcome::Held,
                }
            }
        };
        Some(MetricComparison {
            figure,
            then: old_median,
            now: new_median,
            interval,
            fate: outcome,
        })
    };
    FIGURES.iter().filter_map(compare_metric).collect()
}

impl MetricComparison {
    /// The symbol that marks the outcome in tables.
    pub(crate) const fn sign(&self) -> &'static str {
        match self.fate {
            ComparisonOutcome::Held => "✓",
            ComparisonOutcome::Worse => "✗",
            ComparisonOutcome::Lost => "?",
            ComparisonOutcome::Told => "·",
        }
    }

    /// Formats the current median with its unit, or `not measured`.
    pub(crate) fn now(&self) -> String {
        self.now
            .map_or("not measured".into(), |now| self.figure.unit.show(now))
    }

    /// Formats the change from the baseline with its confidence interval, such as `+12 % (+8 % to
    /// +15 %)`.
    pub(crate) fn words(&self) -> String {
        let Some(now) = self.now else {
            return String::new();
        };
        let share = |by: f64| match self.then == 0.0 {
            true if by == 0.0 => "±0".into(),
            true => format!("+{}", self.figure.unit.show(by)),
            false => format!("{:+.1} %", 100.0 * by / self.then.abs()),
        };
        let change = share(now - self.then);
        match self.interval {
            None => change,
            Some((low, high)) => format!("{change} ({} to {})", share(low), share(high)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ComparisonOutcome::{Held, Lost, Told, Worse};
    use super::*;

    fn measured(figure: &str, values: &[f64]) -> PlanMetrics {
        PlanMetrics {
            what: PlanConditions {
                suite: "s".into(),
                plan: "p".into(),
                target: "t".into(),
                bug: None,
                workload: "w".into(),
                nodes: 3,
                clients: 6,
                faults: Vec::new(),
                time_ms: Some(5_000),
                rate: None,
            },
            runs: values.len() as u64,
            figures: [(figure.to_owned(), values.to_vec())].into(),
        }
    }

    fn fate(figure: &str, then: &[f64], now: &[f64]) -> ComparisonOutcome {
        outcome_with(figure, then, now, &[])
    }

    fn outcome_with(
        figure: &str,
        then: &[f64],
        now: &[f64],
        own: &[(&str, f64)],
    ) -> ComparisonOutcome {
        let noise = NoiseTolerance {
            all: 0.1,
            of: own
                .iter()
                .map(|(name, by)| ((*name).to_owned(), *by))
                .collect(),
        };
        let changes = compare(&measured(figure, then), &measured(figure, now), &noise);
        assert_eq!(changes.len(), 1);
        changes[0].fate
    }

    #[test]
    fn a_metric_is_worse_only_beyond_the_tolerance_in_its_bad_direction() {
        assert_eq!(fate("latency_p99", &[1.0], &[1.09]), Held);
        assert_eq!(fate("latency_p99", &[1.0], &[1.2]), Worse);
        assert_eq!(fate("latency_p99", &[1.0], &[0.2]), Held);
        assert_eq!(fate("ok_operations", &[100.0], &[80.0]), Worse);
        assert_eq!(fate("ok_operations", &[100.0], &[200.0]), Held);
        assert_eq!(fate("ok_operations", &[100.0], &[91.0]), Held);
    }

    #[test]
    fn changed_conditions_are_listed_and_unknown_ones_ignored() {
        let then = measured("latency_p99", &[1.0]).what;
        assert!(then.changes(&then).is_empty());
        let now = PlanConditions {
            time_ms: Some(10_000),
            rate: Some(50.0),
            nodes: 5,
            faults: vec!["kill".into(), "pause".into()],
            ..then.clone()
        };
        let expected = [
            "nodes 3 then, 5 now",
            "faults none then, kill+pause now",
            "time 5 s then, 10 s now",
        ];
        assert_eq!(then.changes(&now), expected);
    }

    #[test]
    fn an_insignificant_change_is_not_worse() {
        let then = [1.0, 1.1, 1.2, 1.3, 3.0];
        assert_eq!(fate("latency_p99", &then, &[1.0, 1.1, 1.5, 1.6, 3.0]), Held);
        assert_eq!(
            fate("latency_p99", &then, &[4.0, 4.1, 4.2, 4.3, 4.4]),
            Worse
        );
        // The interval shows a change for the worse, but within the tolerance.
        let close = [1.00, 1.01, 1.02, 1.03, 1.04];
        let now = close.map(|value| value + 0.05);
        assert_eq!(fate("latency_p99", &close, &now), Held);
    }

    #[test]
    fn small_shares_are_noise_unless_a_tolerance_is_given() {
        assert_eq!(fate("fail_rate", &[0.0], &[0.004]), Held);
        assert_eq!(fate("fail_rate", &[0.0], &[0.006]), Worse);
        let own = [("fail_rate", 0.1)];
        assert_eq!(outcome_with("fail_rate", &[0.0], &[0.004], &own), Worse);
    }

    #[test]
    fn load_metrics_are_informational_and_missing_metrics_are_lost() {
        assert_eq!(fate("faults", &[9.0], &[1.0]), Told);
        assert_eq!(
            outcome_with("faults", &[9.0], &[1.0], &[("faults", 0.1)]),
            Worse
        );
        assert_eq!(fate("recovery_p99", &[9.0], &[]), Lost);
    }
}
