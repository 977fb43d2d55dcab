//! The list of runs: filtered and paged on the server.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use serde::Deserialize;
use tribunal_results::report::text::{self, count, duration};

use super::failures::{self, FailureGroup};
use super::shelf::{RunOverview, encoded};
use super::{Refusal, SharedServerState, html, reading};

const PAGE: usize = 100;
/// Entries of a filter that are offered, at most.
const CHOICES_MAX: usize = 500;
const CLASSES: [&str; 8] = [
    "pass",
    "violation",
    "inconclusive",
    "insufficient",
    "harness-error",
    "interrupted",
    "running",
    "unreadable",
];

/// Empty filters accept all runs.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct RunListQuery {
    class: String,
    suite: String,
    target: String,
    /// All of these words must occur in what is known of a run.
    q: String,
    /// Counted from 1.
    page: usize,
}

impl RunListQuery {
    fn takes(&self, run: &RunOverview, words: &[String]) -> bool {
        let is = |asked: &str, name: &str| asked.is_empty() || asked == name;
        self.is_of_class(run)
            && is(&self.suite, &run.info.suite)
            && is(&self.target, &run.info.target)
            && (words.is_empty() || contains_words(run, words))
    }

    fn is_of_class(&self, run: &RunOverview) -> bool {
        self.class.is_empty() || self.class == run.class_name()
    }

    /// The address of a page with the same filters.
    fn address(&self, page: usize) -> String {
        let mut address = format!("/?page={page}");
        for (name, value) in [
            ("class", &self.class),
            ("suite", &self.suite),
            ("target", &self.target),
            ("q", &self.q),
        ] {
            if !value.is_empty() {
                address.push_str(&format!("&{name}={}", encoded(value)));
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
    /// The address that compares it with another run of the same test.
    compared: Option<String>,
}

/// The number of runs with a class, and the address of their list.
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
    asked: RunListQuery,
    /// Only of the unfiltered list.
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

/// `/`: the list.
pub(super) async fn page(
    State(site): State<SharedServerState>,
    asked: Result<Query<RunListQuery>, axum::extract::rejection::QueryRejection>,
) -> Result<Response, Refusal> {
    let Query(asked) = asked.map_err(|e| Refusal::Wrong(e.body_text()))?;
    let page = reading(move || {
        Ok(list_page(
            site.shelf.runs(),
            asked,
            site.shelf.out().display().to_string(),
        ))
    })
    .await?;
    html(&page)
}

fn list_page(runs: Vec<Arc<RunOverview>>, asked: RunListQuery, place: String) -> RunListPage {
    let names = |of: fn(&RunOverview) -> &String| {
        let names: BTreeSet<&String> = runs.iter().map(|run| of(run)).collect();
        names
            .into_iter()
            .filter(|n| !n.is_empty())
            .take(CHOICES_MAX)
            .cloned()
            .collect()
    };
    let (suites, targets) = (names(|run| &run.info.suite), names(|run| &run.info.target));
    let words: Vec<String> = asked
        .q
        .to_lowercase()
        .split_whitespace()
        .map(str::to_owned)
        .collect();
    let any = RunListQuery {
        class: String::new(),
        ..asked.clone()
    };
    let alike: Vec<_> = runs.iter().filter(|run| any.takes(run, &words)).collect();
    let tabs = tabs(&alike, &asked);
    let of_class = alike.into_iter().filter(|run| asked.is_of_class(run));
    let found: Vec<_> = of_class.collect();
    let pages = found.len().div_ceil(PAGE).max(1);
    let page = asked.page.clamp(1, pages);
    let from = (page - 1) * PAGE;
    let tests = tests(&runs);
    let rows = found.iter().skip(from).take(PAGE);
    let rows: Vec<RunListRow> = rows.map(|run| row(run, &tests)).collect();
    let is_whole = asked.address(1) == RunListQuery::default().address(1) && page == 1;
    RunListPage {
        place,
        failures: match is_whole {
            true => failures::groups(&tests),
            false => Vec::new(),
        },
        previous: (page > 1).then(|| asked.address(page - 1)),
        next: (page < pages).then(|| asked.address(page + 1)),
        asked,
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
fn tabs(runs: &[&Arc<RunOverview>], asked: &RunListQuery) -> Vec<ResultClassTab> {
    let tab = |name: &'static str, class: &str, count: usize| ResultClassTab {
        name,
        count: text::count(count as u64),
        address: RunListQuery {
            class: class.into(),
            ..asked.clone()
        }
        .address(1),
        chosen: class == asked.class,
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

/// By suite and plan, the newest run first.
pub(super) type RunsByTest<'a> = HashMap<(&'a str, &'a str), Vec<&'a Arc<RunOverview>>>;

fn tests(runs: &[Arc<RunOverview>]) -> RunsByTest<'_> {
    let mut tests = RunsByTest::new();
    for run in runs.iter().filter(|run| !run.info.plan.is_empty()) {
        let test = (run.info.suite.as_str(), run.info.plan.as_str());
        tests.entry(test).or_default().push(run);
    }
    tests
}

/// The run to compare with: the latest earlier one of another class, or the next one.
fn other<'a>(run: &RunOverview, tests: &RunsByTest<'a>) -> Option<&'a Arc<RunOverview>> {
    let same = tests.get(&(run.info.suite.as_str(), run.info.plan.as_str()))?;
    let at = same.iter().position(|other| other.id == run.id)?;
    let (newer, older) = (same.get(..at)?, same.get(at + 1..)?);
    let otherwise = older
        .iter()
        .find(|other| other.class_name() != run.class_name());
    let near = older.first().or(newer.last());
    otherwise.or(near).copied()
}

fn row(run: &Arc<RunOverview>, tests: &RunsByTest<'_>) -> RunListRow {
    let started = run
        .info
        .started
        .get(..19)
        .map(|text| text.replace('T', " "));
    let named = |run: &RunOverview| encoded(&format!("{}/{}", run.id.suite, run.id.name));
    let compared = other(run, tests);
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
