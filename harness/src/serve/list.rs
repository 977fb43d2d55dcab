//! The list of runs: filtered and paged on the server.

use std::collections::BTreeSet;
use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use serde::Deserialize;
use tribunal_results::report::text::{self, count, duration};
use tribunal_targets::custom::http::fill::percent_encode;

use super::failures::{self, FailureGroup};
use super::run_cache::{RunOverview, RunsByTest};
use super::{PageError, SharedServerState, html_response, run_blocking};

const PAGE_SIZE: usize = 100;
/// Maximum number of choices that a filter offers.
const CHOICES_MAX: usize = 500;
const CLASSES: [&str; 9] = [
    "pass",
    "violation",
    "inconclusive",
    "insufficient",
    "regression",
    "harness-error",
    "interrupted",
    "running",
    "unreadable",
];

/// The filters and the page number of the run list. An empty filter accepts all runs.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct RunListQuery {
    class: String,
    suite: String,
    target: String,
    /// Search words, all of which must occur in a run's description.
    q: String,
    /// The page number, counted from 1.
    page: usize,
}

impl RunListQuery {
    fn matches(&self, run: &RunOverview, words: &[String]) -> bool {
        let accepts = |query: &str, name: &str| query.is_empty() || query == name;
        self.matches_class(run)
            && accepts(&self.suite, &run.info.suite)
            && accepts(&self.target, &run.info.target)
            && (words.is_empty() || contains_words(run, words))
    }

    fn matches_class(&self, run: &RunOverview) -> bool {
        self.class.is_empty() || self.class == run.class_name()
    }

    /// The address of a page with the same filters.
    fn page_url(&self, page: usize) -> String {
        let mut address = format!("/?page={page}");
        for (name, value) in [
            ("class", &self.class),
            ("suite", &self.suite),
            ("target", &self.target),
            ("q", &self.q),
        ] {
            if !value.is_empty() {
                address.push_str(&format!("&{name}={}", percent_encode(value)));
            }
        }
        address
    }
}

fn contains_words(run: &RunOverview, words: &[String]) -> bool {
    let info = &run.info;
    let text = [
        run.id.suite.as_str(),
        &run.id.name,
        &info.plan,
        &run.target(),
        &info.workload,
        &info.faults.join(" "),
        &info.seed.to_string(),
        &info.started,
        &run.verdict.reason,
        &run.verdict.claim,
        run.class_name(),
    ]
    .join("\n")
    .to_lowercase();
    words.iter().all(|word| text.contains(word.as_str()))
}

struct RunListRow {
    run: Arc<RunOverview>,
    took: String,
    started: String,
    /// The URL of the page that compares this run with another run of the same test.
    compared: Option<String>,
}

/// A tab above the run list: the number of runs with one result class, and the URL that lists them.
struct ResultClassTab {
    name: &'static str,
    count: String,
    address: String,
    chosen: bool,
}

#[derive(Template)]
#[template(path = "serve/list.html")]
struct RunListPage {
    place: String,
    query: RunListQuery,
    /// The groups of recent failures. Empty unless this is the first page of the unfiltered list.
    failures: Vec<FailureGroup>,
    rows: Vec<RunListRow>,
    tabs: Vec<ResultClassTab>,
    suites: Vec<String>,
    targets: Vec<String>,
    found: String,
    all: String,
    from: usize,
    to: usize,
    previous: Option<String>,
    next: Option<String>,
}

/// Serves `/`: the filtered list of runs.
pub(super) async fn show_run_list(
    State(site): State<SharedServerState>,
    query: Result<Query<RunListQuery>, axum::extract::rejection::QueryRejection>,
) -> Result<Response, PageError> {
    let Query(query) = query.map_err(|e| PageError::BadRequest(e.body_text()))?;
    let page = run_blocking(move || {
        Ok(build_list_page(
            site.run_cache.refreshed_runs(),
            query,
            site.run_cache.out_dir().display().to_string(),
        ))
    })
    .await?;
    html_response(&page)
}

fn build_list_page(runs: Vec<Arc<RunOverview>>, query: RunListQuery, place: String) -> RunListPage {
    let names = |field: fn(&RunOverview) -> &String| {
        let names: BTreeSet<&String> = runs.iter().map(|run| field(run)).collect();
        names
            .into_iter()
            .filter(|n| !n.is_empty())
            .take(CHOICES_MAX)
            .cloned()
            .collect()
    };
    let (suites, targets) = (names(|run| &run.info.suite), names(|run| &run.info.target));
    let words: Vec<String> = query
        .q
        .to_lowercase()
        .split_whitespace()
        .map(str::to_owned)
        .collect();
    // The tabs count the runs of every class, so apply all filters but the class first.
    let any = RunListQuery {
        class: String::new(),
        ..query.clone()
    };
    let matching: Vec<_> = runs.iter().filter(|run| any.matches(run, &words)).collect();
    let tabs = class_tabs(&matching, &query);
    let of_class = matching.into_iter().filter(|run| query.matches_class(run));
    let found: Vec<_> = of_class.collect();
    let pages = found.len().div_ceil(PAGE_SIZE).max(1);
    // A missing or too large page number shows the nearest page.
    let page = query.page.clamp(1, pages);
    let from = (page - 1) * PAGE_SIZE;
    let tests = group_by_test(&runs);
    let rows = found.iter().skip(from).take(PAGE_SIZE);
    let rows: Vec<RunListRow> = rows.map(|run| build_row(run, &tests)).collect();
    let is_unfiltered = query.page_url(1) == RunListQuery::default().page_url(1) && page == 1;
    RunListPage {
        place,
        failures: match is_unfiltered {
            true => failures::group_failures(&tests),
            false => Vec::new(),
        },
        previous: (page > 1).then(|| query.page_url(page - 1)),
        next: (page < pages).then(|| query.page_url(page + 1)),
        query,
        from: if rows.is_empty() { 0 } else { from + 1 },
        to: from + rows.len(),
        rows,
        tabs,
        suites,
        targets,
        found: count(found.len() as u64),
        all: count(runs.len() as u64),
    }
}

/// A tab for all runs, and one for each class.
fn class_tabs(runs: &[&Arc<RunOverview>], query: &RunListQuery) -> Vec<ResultClassTab> {
    let tab = |name: &'static str, class: &str, count: usize| ResultClassTab {
        name,
        count: text::count(count as u64),
        address: RunListQuery {
            class: class.into(),
            ..query.clone()
        }
        .page_url(1),
        chosen: class == query.class,
    };
    let classes = CLASSES.into_iter().map(|class| {
        let of_class = runs.iter().filter(|run| run.class_name() == class);
        tab(class, class, of_class.count())
    });
    let classes = classes.filter(|tab| tab.count != "0" || tab.chosen);
    std::iter::once(tab("all", "", runs.len()))
        .chain(classes)
        .collect()
}

fn group_by_test(runs: &[Arc<RunOverview>]) -> RunsByTest<'_> {
    let mut tests = RunsByTest::new();
    for run in runs.iter().filter(|run| !run.info.plan.is_empty()) {
        let test = (run.info.suite.as_str(), run.info.plan.as_str());
        tests.entry(test).or_default().push(run);
    }
    tests
}

/// Chooses the run of the same test to compare `run` with: the latest earlier run with a different
/// result class, or else an adjacent run.
fn comparison_partner<'a>(
    run: &RunOverview,
    tests: &RunsByTest<'a>,
) -> Option<&'a Arc<RunOverview>> {
    let same = tests.get(&(run.info.suite.as_str(), run.info.plan.as_str()))?;
    let at = same.iter().position(|other| other.id == run.id)?;
    let (newer, older) = (same.get(..at)?, same.get(at + 1..)?);
    let other_class = older
        .iter()
        .find(|other| other.class_name() != run.class_name());
    let near = older.first().or(newer.last());
    other_class.or(near).copied()
}

fn build_row(run: &Arc<RunOverview>, tests: &RunsByTest<'_>) -> RunListRow {
    let started = run
        .info
        .started
        .get(..19)
        .map(|text| text.replace('T', " "));
    let named = |run: &RunOverview| percent_encode(&format!("{}/{}", run.id.suite, run.id.name));
    let compared = comparison_partner(run, tests);
    RunListRow {
        compared: compared.map(|other| format!("/compare?run={}&run={}", named(other), named(run))),
        took: match run.took_ms() {
            ms if ms > 0.0 => duration((ms * 1e6) as u64),
            _ => "–".into(),
        },
        started: started.unwrap_or_else(|| run.info.started.clone()),
        run: Arc::clone(run),
    }
}
