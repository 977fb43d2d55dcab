//! Saves the measurements of runs as a baseline, and compares later runs with it.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use tribunal_results::gates::{FIGURES, GateMetric, MetricUnit};
use tribunal_results::report::text::listed;
use tribunal_results::run::RunInfo;
use tribunal_results::{ResultClass, shift};

use crate::campaign::recorded::RecordedRun;
use crate::judge::show;

const FORMAT: &str = "tribunal-baseline";
const VERSION: u32 = 1;
/// Values that are kept of each metric: those of the latest runs.
const VALUES_MAX: usize = 200;
/// Smaller differences between shares count as equal, unless the metric has its own tolerance.
const SHARE_FLOOR: f64 = 0.005;
/// Metrics of the load. They are shown, and compared only if they have their own tolerance.
const TOLD_ONLY: [&str; 6] = [
    // Operations that are not ok count in `fail_rate` and `info_rate`.
    "ok_rate",
    "faults",
    "overlap",
    "cross_observations",
    "concurrency",
    "final_reads",
];

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Baseline {
    format: String,
    version: u32,
    /// The version of Tribunal that did the runs.
    pub tribunal: String,
    pub machine: BTreeMap<String, String>,
    pub plans: Vec<PlanMetrics>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlanMetrics {
    /// Metrics are only comparable under the same conditions.
    pub what: PlanConditions,
    pub runs: u64,
    /// One value for each run that measured the metric.
    pub figures: BTreeMap<String, Vec<f64>>,
}

#[derive(Clone, Debug, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct PlanConditions {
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
    /// Operations per second that were asked for. Unknown in runs of older versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<f64>,
}

impl PlanConditions {
    fn of(info: &RunInfo) -> Self {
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

    /// Lists the differences: `time 5 s then, 10 s now`. Unknown values are no difference.
    pub fn changes(&self, now: &Self) -> Vec<String> {
        let none = || "none".to_owned();
        let bug = |what: &Self| what.bug.clone().unwrap_or_else(none);
        let time = |what: &Self| what.time_ms.map(|ms| format!("{} s", ms as f64 / 1_000.0));
        let rate = |what: &Self| what.rate.map(|rate| format!("{rate}/s"));
        let count = |count: usize| Some(count.to_string());
        let both = |of: &dyn Fn(&Self) -> Option<String>| Some((of(self)?, of(now)?));
        let fields = [
            ("target", both(&|what| Some(what.target.clone()))),
            ("bug", both(&|what| Some(bug(what)))),
            ("workload", both(&|what| Some(what.workload.clone()))),
            ("nodes", both(&|what| count(what.nodes))),
            ("clients", both(&|what| count(what.clients))),
            ("faults", both(&|what| Some(listed(&what.faults, "+")))),
            ("time", both(&time)),
            ("rate", both(&rate)),
        ];
        let changed = fields.into_iter().filter_map(|(name, both)| {
            let (then, now) = both.filter(|(then, now)| then != now)?;
            Some(format!("{name} {then} then, {now} now"))
        });
        changed.collect()
    }

    pub fn name(&self) -> String {
        format!("{}/{}", self.suite, self.plan)
    }
}

/// Whether metrics can be compared: the run finished, and neither found nor expected anything.
pub fn counts(run: &RecordedRun) -> bool {
    let ended = matches!(run.class(), ResultClass::Pass | ResultClass::Regression);
    ended && run.verdict.as_ref().is_some_and(|v| v.expected.is_empty())
}

impl Baseline {
    /// Collects the metrics of all runs that [count](counts).
    pub fn of(runs: &[RecordedRun]) -> Self {
        let mut counted: Vec<&RecordedRun> = runs.iter().filter(|run| counts(run)).collect();
        counted.sort_by(|a, b| b.info.started.cmp(&a.info.started));
        let latest = counted.first().map(|run| &run.info);
        let mut plans: Vec<PlanMetrics> = Vec::new();
        for run in &counted {
            let what = PlanConditions::of(&run.info);
            match plans.iter_mut().find(|plan| plan.what == what) {
                Some(plan) => plan.add(run),
                None => plans.push(PlanMetrics::first(what, run)),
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

    /// Fails if the file is no baseline, or of another version.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let shown = path.display();
        let read: Self = show::read_json(path).with_context(|| {
            format!("{shown} is not a baseline; `tribunal compare --save {shown} RUN…` writes one")
        })?;
        ensure!(read.format == FORMAT, "{shown} is not a baseline");
        ensure!(
            read.version == VERSION,
            "{shown} is of version {}, and this Tribunal reads {VERSION}; save it anew",
            read.version
        );
        Ok(read)
    }

    pub fn write(&self, path: &Path) -> anyhow::Result<()> {
        let mut json = serde_json::to_vec_pretty(self)?;
        json.push(b'\n');
        let folder = path.parent().unwrap_or(Path::new("."));
        tribunal_results::run::RunDir::at(folder)
            .write(path, &json)
            .with_context(|| format!("cannot write {}", path.display()))
    }
}

impl PlanMetrics {
    fn first(what: PlanConditions, run: &RecordedRun) -> Self {
        let (runs, figures) = (0, BTreeMap::new());
        let mut plan = Self {
            what,
            runs,
            figures,
        };
        plan.add(run);
        plan
    }

    fn add(&mut self, run: &RecordedRun) {
        let Some(verdict) = &run.verdict else { return };
        self.runs += 1;
        for figure in &FIGURES {
            let values = self.figures.entry(figure.name.into()).or_default();
            if values.len() < VALUES_MAX {
                values.extend((figure.of)(&verdict.evidence));
            }
        }
    }

    fn values(&self, figure: &GateMetric) -> &[f64] {
        self.figures.get(figure.name).map_or(&[], Vec::as_slice)
    }
}

/// How much metrics may get worse, relative to the baseline.
#[derive(Clone, Debug, PartialEq)]
pub struct NoiseTolerance {
    /// For metrics without an entry in `of`.
    pub all: f64,
    pub of: BTreeMap<String, f64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ComparisonOutcome {
    /// It is not worse, or within the tolerance.
    Held,
    /// It is worse by more than the tolerance.
    Worse,
    /// It was measured in the baseline, but not now.
    Lost,
    /// It is shown only, since it measures the load.
    Told,
}

#[derive(Clone, Debug)]
pub struct MetricComparison {
    pub figure: &'static GateMetric,
    /// Its median in the baseline.
    pub then: f64,
    pub now: Option<f64>,
    /// The 95 % confidence interval of the increase, in the metric's unit; `None` with few runs.
    pub interval: Option<(f64, f64)>,
    pub fate: ComparisonOutcome,
}

/// Compares all metrics of the baseline. A metric is worse if its median is, by more than the
/// tolerance, and if the confidence interval, where there is one, shows a change for the worse.
pub fn compare(
    then: &PlanMetrics,
    now: &PlanMetrics,
    noise: &NoiseTolerance,
) -> Vec<MetricComparison> {
    let one = |figure: &'static GateMetric| {
        let (old, new) = (then.values(figure), now.values(figure));
        let (was, is) = (shift::median(old)?, shift::median(new));
        let interval = shift::interval(old, new);
        let own = noise.of.get(figure.name).copied();
        let fate = match is {
            None => ComparisonOutcome::Lost,
            Some(_) if own.is_none() && TOLD_ONLY.contains(&figure.name) => ComparisonOutcome::Told,
            Some(is) => {
                let floor = match (own, figure.unit) {
                    (None, MetricUnit::Share) => SHARE_FLOOR,
                    _ => 0.0,
                };
                let may = (own.unwrap_or(noise.all) * was.abs()).max(floor);
                let (worse, surely) = match (figure.more_is_better, interval) {
                    (true, interval) => (was - is, interval.is_none_or(|(_, high)| high < 0.0)),
                    (false, interval) => (is - was, interval.is_none_or(|(low, _)| low > 0.0)),
                };
                match worse > may && surely {
                    true => ComparisonOutcome::Worse,
                    false => ComparisonOutcome::Held,
                }
            }
        };
        Some(MetricComparison {
            figure,
            then: was,
            now: is,
            interval,
            fate,
        })
    };
    FIGURES.iter().filter_map(one).collect()
}

impl MetricComparison {
    pub const fn sign(&self) -> &'static str {
        match self.fate {
            ComparisonOutcome::Held => "✓",
            ComparisonOutcome::Worse => "✗",
            ComparisonOutcome::Lost => "?",
            ComparisonOutcome::Told => "·",
        }
    }

    pub fn now(&self) -> String {
        self.now
            .map_or("not measured".into(), |now| self.figure.unit.show(now))
    }

    /// Formats the change: `+12 % (+8 % to +15 %)`.
    pub fn words(&self) -> String {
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
        fate_with(figure, then, now, &[])
    }

    fn fate_with(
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
    fn what_gets_worse_by_more_than_noise_is_worse_in_its_own_direction() {
        assert_eq!(fate("latency_p99", &[1.0], &[1.09]), Held);
        assert_eq!(fate("latency_p99", &[1.0], &[1.2]), Worse);
        assert_eq!(fate("latency_p99", &[1.0], &[0.2]), Held);
        assert_eq!(fate("ok_operations", &[100.0], &[80.0]), Worse);
        assert_eq!(fate("ok_operations", &[100.0], &[200.0]), Held);
        assert_eq!(fate("ok_operations", &[100.0], &[91.0]), Held);
    }

    #[test]
    fn what_is_not_as_it_was_is_told_and_what_is_not_known_is_no_difference() {
        let then = measured("latency_p99", &[1.0]).what;
        assert!(then.changes(&then).is_empty());
        let now = PlanConditions {
            time_ms: Some(10_000),
            rate: Some(50.0),
            nodes: 5,
            faults: vec!["kill".into(), "pause".into()],
            ..then.clone()
        };
        let told = [
            "nodes 3 then, 5 now",
            "faults none then, kill+pause now",
            "time 5 s then, 10 s now",
        ];
        assert_eq!(then.changes(&now), told);
    }

    #[test]
    fn a_median_that_may_be_chance_is_not_worse() {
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
    fn small_shares_of_nothing_are_noise_unless_it_is_said_otherwise() {
        assert_eq!(fate("fail_rate", &[0.0], &[0.004]), Held);
        assert_eq!(fate("fail_rate", &[0.0], &[0.006]), Worse);
        let own = [("fail_rate", 0.1)];
        assert_eq!(fate_with("fail_rate", &[0.0], &[0.004], &own), Worse);
    }

    #[test]
    fn what_says_how_much_was_done_is_told_and_what_is_missing_is_lost() {
        assert_eq!(fate("faults", &[9.0], &[1.0]), Told);
        assert_eq!(
            fate_with("faults", &[9.0], &[1.0], &[("faults", 0.1)]),
            Worse
        );
        assert_eq!(fate("recovery_p99", &[9.0], &[]), Lost);
    }
}
