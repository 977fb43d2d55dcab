//! Shows a run: its result and its files.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use askama::Template;
use axum::extract::{Path as Segments, Request, State};
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use tower_http::services::ServeFile;
use tribunal_results::report::text::count;
use tribunal_results::run::{RunDir, quoted};
use tribunal_targets::custom::http::fill::percent_encode;
use walkdir::WalkDir;

use super::run_cache::{RunId, RunOverview, is_plain_name};
use super::{
    PageError, SharedServerState, html_response, live_status, run_blocking, saved_page, trends,
};

/// Maximum number of files that are listed.
const FILES_MAX: usize = 500;
/// Levels of subdirectories that are listed.
const DEPTH_MAX: usize = 5;
/// The content security policy for the files of a run: it forbids everything.
const SANDBOX_POLICY: &str = "default-src 'none'; sandbox";

struct RunFile {
    name: String,
    link: String,
    size: String,
    description: &'static str,
}

#[derive(Template)]
#[template(path = "serve/run.html")]
struct RunPage {
    run: Arc<RunOverview>,
    trend: String,
    /// The run's directory, as a word of a command.
    directory: String,
    has_history: bool,
    total: [String; 3],
    files: Vec<RunFile>,
    cut: bool,
}

pub(super) fn find_run(
    site: &SharedServerState,
    suite: String,
    name: String,
) -> Result<(RunDir, Arc<RunOverview>), PageError> {
    let id = RunId { suite, name };
    let found = site.run_cache.find_run(&id);
    found.ok_or_else(|| PageError::NotFound(format!("there is no run {}/{}", id.suite, id.name)))
}

/// Like [`find_run`], but does not block.
pub(super) async fn find_run_async(
    site: SharedServerState,
    suite: String,
    name: String,
) -> Result<(RunDir, Arc<RunOverview>), PageError> {
    run_blocking(move || find_run(&site, suite, name)).await
}

/// Serves `/run/SUITE/NAME`: the result and the files of a run.
pub(super) async fn show_run(
    State(site): State<SharedServerState>,
    Segments((suite, name)): Segments<(String, String)>,
) -> Result<Response, PageError> {
    let page = run_blocking(move || {
        let (dir, run) = find_run(&site, suite, name)?;
        build_run_page(&dir, run)
    });
    html_response(&page.await?)
}

fn build_run_page(dir: &RunDir, run: Arc<RunOverview>) -> Result<RunPage, PageError> {
    let mut files = list_files(dir.path());
    let cut = files.len() > FILES_MAX;
    files.truncate(FILES_MAX);
    let total = live_status::count_outcomes(dir, &run)?;
    Ok(RunPage {
        trend: trends::trend_url(&run.info.suite, &run.info.plan),
        directory: quoted(&dir.path().display().to_string()),
        has_history: dir.history().exists(),
        total: [total.ok, total.fail, total.info].map(count),
        files: files
            .iter()
            .map(|(path, bytes)| file_row(path, *bytes))
            .collect(),
        run,
        cut,
    })
}

/// Lists the files below a directory with their sizes, sorted and without links. Returns up to one
/// more than [`FILES_MAX`], so that the caller can detect truncation.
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
        .map(|part| percent_encode(&part.to_string_lossy()))
        .collect();
    RunFile {
        description: describe_file(&name),
        link: parts.join("/"),
        size: format_size(bytes),
        name,
    }
}

fn describe_file(name: &str) -> &'static str {
    match name {
        "report.html" => "the report",
        "history.jsonl" => "the history, one event per line",
        "replicas.jsonl" => "the positions and hashes of replicas",
        "messages.jsonl" => "the messages between nodes",
        "requests.jsonl" => "the requests of clients and nodes",
        "verdict.json" => "the verdict",
        "fixed.json" => "the proof that its failure was fixed later",
        "run.json" => "the settings and the machine",
        "plan.yaml" => "a suite that repeats the run",
        "replay.yaml" => "a suite with the executed faults",
        "shrunk.yaml" => "the smallest suite that still fails",
        "junit.xml" => "the result as JUnit XML, for CI",
        "summary.md" => "a summary for pull requests",
        "tribunal.log" => "the controller's log",
        _ if name.ends_with("/stderr") => "the node's standard error",
        _ => "",
    }
}

pub(super) fn format_size(bytes: u64) -> String {
    match bytes {
        0..1_000 => format!("{bytes} B"),
        1_000..1_000_000 => format!("{:.1} kB", bytes as f64 / 1e3),
        1_000_000..1_000_000_000 => format!("{:.1} MB", bytes as f64 / 1e6),
        _ => format!("{:.1} GB", bytes as f64 / 1e9),
    }
}

/// Serves `/run/SUITE/NAME/file/report.html`, or leads to the page that a run without a report has.
pub(super) async fn serve_report(
    State(site): State<SharedServerState>,
    Segments((suite, name)): Segments<(String, String)>,
) -> Result<Response, PageError> {
    run_blocking(move || {
        let (dir, run) = find_run(&site, suite, name)?;
        if !run.has_report {
            return Ok(Redirect::to(&run.main_page().1).into_response());
        }
        let file = resolve_inside(&dir, "report.html")
            .ok_or_else(|| PageError::NotFound("the run has no report".into()))?;
        // The report has its own policy, which forbids network access.
        saved_page::serve(&file, Some(&run.id), "frame-ancestors 'none'")
    })
    .await
}

/// Serves `/run/SUITE/NAME/file/PATH`: a file of the run, unchanged. Nodes control what their files
/// contain, so it is always plain text.
pub(super) async fn serve_run_file(
    State(site): State<SharedServerState>,
    Segments((suite, name, path)): Segments<(String, String, String)>,
    request: Request,
) -> Result<Response, PageError> {
    let path = run_blocking(move || {
        let (dir, _) = find_run(&site, suite, name)?;
        resolve_inside(&dir, &path)
            .ok_or_else(|| PageError::NotFound(format!("the run has no file {path}")))
    });
    let served = ServeFile::new(path.await?).try_call(request).await;
    let mut response = served
        .map_err(|e| PageError::Failed(e.to_string()))?
        .into_response();
    for (name, value) in [
        (header::CONTENT_TYPE, "text/plain; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, SANDBOX_POLICY),
    ] {
        (response.headers_mut()).insert(name, HeaderValue::from_static(value));
    }
    Ok(response)
}

/// Resolves a regular file of a run. `None` if the path escapes the run, by name or by link.
fn resolve_inside(dir: &RunDir, path: &str) -> Option<PathBuf> {
    if !path.split('/').all(is_plain_name) {
        return None;
    }
    // Resolve symbolic links before comparing, since a node may have created one.
    let path = dir.path().join(path).canonicalize().ok()?;
    (path.starts_with(dir.path()) && path.is_file()).then_some(path)
}
