//! The results, latencies and recovery times of each test (a plan of a suite) from run to run.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use serde::Deserialize;
use tribunal_results::history::event::EventType;
use tribunal_results::history::journal::index::JournalIndex;
use tribunal_results::report::latency_quantiles;
use tribunal_results::report::text::{counted, duration};
use tribunal_results::run::RunDir;
use tribunal_results::statistics::proof::MeasuredRate;
use tribunal_results::{Nanos, ResultClass};
use tribunal_targets::custom::http::fill::percent_encode;

use super::chart::{self, Chart};
use super::run_cache::RunOverview;
use super::{PageError, SharedServerState, html_response, run_blocking};
use crate::program::lock;

const TESTS_MAX: usize = 500;
/// Maximum number of results per test that the list shows.
const STRIP_MAX: usize = 60;
/// Maximum number of runs in a chart.
const RUNS_MAX: usize = 400;
/// Number of most recent runs over which the moving failure rate is computed.
const RECENT_RUNS: usize = 20;
/// Limits on the number and total size of histories that are read for latencies, newest first.
const READ_MAX: usize = 100;
const READ_BYTES_MAX: u64 = 256 << 20;

/// The test to show; all tests if empty.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct TrendQuery {
    suite: String,
    plan: String,
}

struct TestTrend {
    suite: String,
    plan: String,
    link: String,
    runs: Vec<Arc<RunOverview>>,
    failures: MeasuredRate,
    unknown: MeasuredRate,
}

impl TestTrend {
    fn new((suite, plan): (String, String), mut runs: Vec<Arc<RunOverview>>) -> Self {
        runs.reverse();
        let link = trend_url(&suite, &plan);
        Self {
            suite,
            plan,
            link,
            failures: measure_rate(&runs, has_failed),
            unknown: measure_rate(&runs, is_undecided),
            runs,
        }
    }

    fn counted(&self) -> String {
        counted(self.runs.len() as u64, "run")
    }

    fn strip(&self) -> &[Arc<RunOverview>] {
        let from = self.runs.len().saturating_sub(STRIP_MAX);
        self.runs.get(from..).unwrap_or_default()
    }

    /// The recovery time in the latest run that measured one.
    fn recovery(&self) -> String {
        let last = self.runs.iter().rev().find_map(|run| slowest_recovery(run));
        last.map_or("–".into(), duration)
    }
}

pub(super) fn trend_url(suite: &str, plan: &str) -> String {
    format!(
        "/trends?suite={}&plan={}",
        percent_encode(suite),
        percent_encode(plan)
    )
}

/// Whether a run found a violation or a regression; `None` if it has no verdict.
fn has_failed(run: &RunOverview) -> Option<bool> {
    match run.sampled_class()? {
        ResultClass::Violation | ResultClass::Regression => Some(true),
        ResultClass::Pass => Some(false),
        _ => None,
    }
}

/// Whether a run ended without a clear verdict; `None` if it did not finish.
fn is_undecided(run: &RunOverview) -> Option<bool> {
    match run.sampled_class()? {
        ResultClass::Inconclusive | ResultClass::Insufficient => Some(true),
        ResultClass::Pass | ResultClass::Violation | ResultClass::Regression => Some(false),
        _ => None,
    }
}

/// Returns the fraction of runs for which `classify` returns true. Runs for which it returns `None`
/// are not counted.
fn measure_rate(
    runs: &[Arc<RunOverview>],
    classify: fn(&RunOverview) -> Option<bool>,
) -> MeasuredRate {
    let (mut hits, mut trials) = (0, 0);
    for hit in runs.iter().filter_map(|run| classify(run)) {
        (hits, trials) = (hits + u64::from(hit), trials + 1);
    }
    MeasuredRate::of(hits, trials)
}

/// Returns the largest of the run's median recovery times, of which there is one for each fault type.
fn slowest_recovery(run: &RunOverview) -> Option<u64> {
    let recoveries = run.verdict.evidence.recoveries.values();
    recoveries
        .filter(|times| times.measured > 0)
        .map(|times| times.median)
        .max()
}

fn format_rate(rate: &MeasuredRate) -> String {
    if rate.trials == 0 {
        return "–".into();
    }
    format!(
        "{:.1} % ({:.1}–{:.1} %)",
        rate.hits as f64 / rate.trials as f64 * 100.0,
        rate.low * 100.0,
        rate.high * 100.0
    )
}

#[derive(Template)]
#[template(path = "serve/trends.html")]
struct TrendListPage {
    tests: Vec<TestTrend>,
    cut: usize,
}

#[derive(Template)]
#[template(path = "serve/trend.html")]
struct TrendPage {
    test: TestTrend,
    charts: Vec<Chart>,
    drawn: usize,
    latencies: usize,
}

/// `/trends`: all tests, or one.
pub(super) async fn show_trends(
    State(site): State<SharedServerState>,
    query: Result<Query<TrendQuery>, axum::extract::rejection::QueryRejection>,
) -> Result<Response, PageError> {
    let Query(query) = query.map_err(|e| PageError::BadRequest(e.body_text()))?;
    run_blocking(move || {
        let mut tests = BTreeMap::<(String, String), Vec<Arc<RunOverview>>>::new();
        for run in site.run_cache.refreshed_runs() {
            let test = (run.info.suite.clone(), run.info.plan.clone());
            tests.entry(test).or_default().push(run);
        }
        let test_key = (query.suite, query.plan);
        if test_key == (String::new(), String::new()) {
            let cut = tests.len().saturating_sub(TESTS_MAX);
            let tests = tests.into_iter().take(TESTS_MAX);
            let tests = tests
                .map(|(test, runs)| TestTrend::new(test, runs))
                .collect();
            return html_response(&TrendListPage { tests, cut });
        }
        let found = tests.remove_entry(&test_key);
        let found = found.ok_or_else(|| PageError::NotFound("there is no run of that test".into()));
        let (test, runs) = found?;
        html_response(&build_trend_page(&site, TestTrend::new(test, runs)))
    })
    .await
}

fn build_trend_page(site: &SharedServerState, test: TestTrend) -> TrendPage {
    let runs = test
        .runs
        .get(test.runs.len().saturating_sub(RUNS_MAX)..)
        .unwrap_or_default();
    let latencies = recent_latencies(site, runs);
    let p50: Vec<_> = latencies
        .iter()
        .map(|latency| latency.map(|l| l.p50))
        .collect();
    let p99: Vec<_> = latencies
        .iter()
        .map(|latency| latency.map(|l| l.p99))
        .collect();
    let measured = p50.iter().flatten().count();
    let recoveries: Vec<_> = runs.iter().map(|run| slowest_recovery(run)).collect();
    let classify_all = |classify: fn(&RunOverview) -> Option<bool>| -> Vec<Option<bool>> {
        test.runs.iter().map(|run| classify(run)).collect()
    };
    let charts = vec![
        chart::rate_chart(
            "Failure rate",
            "violations and regressions among the runs with a verdict",
            &classify_all(has_failed),
            RECENT_RUNS,
            runs,
        ),
        chart::rate_chart(
            "Unknown rate",
            "inconclusive and insufficient runs among those that finished",
            &classify_all(is_undecided),
            RECENT_RUNS,
            runs,
        ),
        chart::duration_chart(
            "Latency",
            "of successful operations",
            &[("p50", p50), ("p99", p99)],
            runs,
        ),
        chart::duration_chart(
            "Recovery",
            "median time until affected nodes served again, for the fault type with the slowest recovery",
            &[("median", recoveries)],
            runs,
        ),
    ];
    TrendPage {
        charts,
        drawn: runs.len(),
        latencies: measured,
        test,
    }
}

/// The latencies of the newest runs, within the limits for reading.
fn recent_latencies(
    site: &SharedServerState,
    runs: &[Arc<RunOverview>],
) -> Vec<Option<LatencyPercentiles>> {
    let mut found = vec![None; runs.len()];
    let (mut left, mut bytes) = (READ_MAX, READ_BYTES_MAX);
    for (run, slot) in runs.iter().zip(&mut found).rev() {
        let dir = RunDir::at(
            site.run_cache
                .out_dir()
                .join(&run.id.suite)
                .join(&run.id.name),
        );
        let length = std::fs::metadata(dir.history()).map_or(0, |file| file.len());
        let Some(rest) = bytes.checked_sub(length) else {
            break;
        };
        if left == 0 {
            break;
        }
        (left, bytes) = (left - 1, rest);
        *slot = site.latencies.get_or_read(&dir.history());
    }
    found
}

/// Histories with more bytes than this are not read.
pub(super) const BYTES_MAX: u64 = 64 << 20;
/// Maximum number of runs whose latencies are cached.
const CACHED_MAX: usize = 20_000;

/// Latency percentiles of a run's successful (`ok`) operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LatencyPercentiles {
    pub p50: Nanos,
    pub p99: Nanos,
}

type CachedLatencies = HashMap<PathBuf, (Option<SystemTime>, u64, Option<LatencyPercentiles>)>;

#[derive(Default)]
pub(super) struct LatencyCache(Mutex<CachedLatencies>);

impl LatencyCache {
    /// Returns the latency percentiles of a history; `None` if no operation was ok, or the file is
    /// too large. Blocks while it reads the file.
    pub(super) fn get_or_read(&self, history: &Path) -> Option<LatencyPercentiles> {
        let file = std::fs::metadata(history).ok()?;
        let (time, length) = (file.modified().ok(), file.len());
        let known = lock(&self.0).get(history).copied();
        if let Some((then, was, latency)) = known
            && (then, was) == (time, length)
        {
            return latency;
        }
        // The lock is not held while reading, so that other requests are not blocked.
        let latency = (length <= BYTES_MAX)
            .then(|| read_latencies(history))
            .flatten();
        let mut cache = lock(&self.0);
        if cache.len() >= CACHED_MAX {
            cache.clear();
        }
        cache.insert(history.to_owned(), (time, length, latency));
        latency
    }
}

fn read_latencies(history: &Path) -> Option<LatencyPercentiles> {
    let input = BufReader::with_capacity(1 << 17, File::open(history).ok()?);
    let index = JournalIndex::read(input, |_| ()).ok()?;
    let ok = EventType::Ok.outcome_number();
    let succeeded = index.entries.iter().filter(|entry| entry.outcome == ok);
    let durations = succeeded.map(|entry| entry.until - entry.from);
    let [p50, _, p99, _] = latency_quantiles(durations).ok()??;
    Some(LatencyPercentiles { p50, p99 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ok_operations_count() {
        let file = super::super::indexes::tests::history(50);
        let latencies = LatencyCache::default();
        let found = latencies.get_or_read(file.path()).unwrap();
        assert_eq!(found, LatencyPercentiles { p50: 500, p99: 500 });
        assert_eq!(latencies.get_or_read(Path::new("/nowhere")), None);
    }
}
