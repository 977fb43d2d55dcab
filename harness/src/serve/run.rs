//! Shows a run: its result and its files.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use askama::Template;
use axum::extract::{Path as Segments, Request, State};
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use tower_http::services::ServeFile;
use tribunal_results::report::text::count;
use tribunal_results::run::RunDir;
use walkdir::WalkDir;

use super::shelf::{RunId, RunOverview, encoded, is_plain};
use super::{Refusal, SharedServerState, html, reading, trends};

/// Files that are listed, at most.
const FILES_MAX: usize = 500;
/// Levels of subdirectories that are listed.
const DEPTH_MAX: usize = 5;
/// The policy for all files but the report: in a browser, they may do nothing.
const NOTHING: &str = "default-src 'none'; sandbox";

struct RunFile {
    name: String,
    link: String,
    size: String,
    what: &'static str,
}

#[derive(Template)]
#[template(path = "serve/run.html")]
struct RunPage {
    run: Arc<RunOverview>,
    trend: String,
    has_report: bool,
    has_history: bool,
    total: [String; 3],
    files: Vec<RunFile>,
    cut: bool,
}

pub(super) fn find(
    site: &SharedServerState,
    suite: String,
    name: String,
) -> Result<(RunDir, Arc<RunOverview>), Refusal> {
    let id = RunId { suite, name };
    let found = site.shelf.find(&id);
    found.ok_or_else(|| Refusal::Missing(format!("there is no run {}/{}", id.suite, id.name)))
}

/// Like [`find`], but does not block.
pub(super) async fn named(
    site: SharedServerState,
    suite: String,
    name: String,
) -> Result<(RunDir, Arc<RunOverview>), Refusal> {
    reading(move || find(&site, suite, name)).await
}

/// `/run/SUITE/NAME`
pub(super) async fn page(
    State(site): State<SharedServerState>,
    Segments((suite, name)): Segments<(String, String)>,
) -> Result<Response, Refusal> {
    let page = reading(move || {
        let (dir, run) = find(&site, suite, name)?;
        Ok(run_page(&dir, run))
    });
    html(&page.await?)
}

fn run_page(dir: &RunDir, run: Arc<RunOverview>) -> RunPage {
    let mut found = list_files(dir.path());
    let cut = found.len() > FILES_MAX;
    found.truncate(FILES_MAX);
    let total = run.verdict.evidence.total;
    RunPage {
        trend: trends::address(&run.info.suite, &run.info.plan),
        has_report: dir.report().exists(),
        has_history: dir.history().exists(),
        total: [total.ok, total.fail, total.info].map(count),
        files: found
            .iter()
            .map(|(path, bytes)| file_row(path, *bytes))
            .collect(),
        run,
        cut,
    }
}

/// Lists the files below a directory with their sizes, by name and without links. One more than
/// [`FILES_MAX`] shows that the list is incomplete.
fn list_files(root: &Path) -> Vec<(PathBuf, u64)> {
    WalkDir::new(root)
        .max_depth(DEPTH_MAX + 1)
        .sort_by_key(|entry| (entry.file_type().is_dir(), entry.file_name().to_owned()))
        .into_iter()
        .flatten()
        .filter(|entry| entry.file_type().is_file())
        .filter_map(|entry| {
            let path = entry.path().strip_prefix(root).ok()?.to_owned();
            Some((path, entry.metadata().map_or(0, |file| file.len())))
        })
        .take(FILES_MAX + 1)
        .collect()
}

fn file_row(path: &Path, bytes: u64) -> RunFile {
    let name = path.display().to_string();
    let parts: Vec<String> = path
        .iter()
        .map(|part| encoded(&part.to_string_lossy()))
        .collect();
    RunFile {
        what: what(&name),
        link: parts.join("/"),
        size: size(bytes),
        name,
    }
}

fn what(name: &str) -> &'static str {
    match name {
        "report.html" => "to look at",
        "history.jsonl" => "what happened, an event a line",
        "messages.jsonl" => "what the nodes sent each other",
        "verdict.json" => "what it came to",
        "run.json" => "what was run, on what",
        "plan.yaml" => "every choice; a suite that repeats the run",
        "replay.yaml" => "what was executed; a suite",
        "shrunk.yaml" => "the least of it that still fails; a suite",
        "junit.xml" => "for CI",
        "summary.md" => "for pull requests",
        "tribunal.log" => "what the controller logged",
        _ if name.ends_with("/stderr") => "what the node wrote",
        _ => "",
    }
}

pub(super) fn size(bytes: u64) -> String {
    match bytes {
        0..1_000 => format!("{bytes} B"),
        1_000..1_000_000 => format!("{:.1} kB", bytes as f64 / 1e3),
        1_000_000..1_000_000_000 => format!("{:.1} MB", bytes as f64 / 1e6),
        _ => format!("{:.1} GB", bytes as f64 / 1e9),
    }
}

/// `/run/SUITE/NAME/file/PATH`: a file as it is. Only the report is served as a page.
pub(super) async fn file(
    State(site): State<SharedServerState>,
    Segments((suite, name, path)): Segments<(String, String, String)>,
    request: Request,
) -> Result<Response, Refusal> {
    let is_report = path == "report.html";
    let path = reading(move || {
        let (dir, _) = find(&site, suite, name)?;
        inside(&dir, &path).ok_or_else(|| Refusal::Missing(format!("the run has no file {path}")))
    });
    let path = path.await?;
    let kind = if is_report {
        "text/html; charset=utf-8"
    } else {
        "text/plain; charset=utf-8"
    };
    let served = ServeFile::new(path).try_call(request).await;
    let mut response = served
        .map_err(|e| Refusal::Failed(e.to_string()))?
        .into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    // The report has its own policy, which forbids network access.
    let policy = if is_report {
        "frame-ancestors 'none'"
    } else {
        NOTHING
    };
    headers.insert(
        header::CONTENT_SECURITY_POLICY,
        HeaderValue::from_static(policy),
    );
    Ok(response)
}

/// A regular file of a run. `None` if the path leads out of the run, by name or by link.
fn inside(dir: &RunDir, path: &str) -> Option<PathBuf> {
    if !path.split('/').all(is_plain) {
        return None;
    }
    let path = dir.path().join(path).canonicalize().ok()?;
    (path.starts_with(dir.path()) && path.is_file()).then_some(path)
}
