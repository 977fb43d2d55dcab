//! The list of searches, and their reports.

use std::fs;
use std::path::{Path, PathBuf};

use askama::Template;
use axum::extract::{Path as Segments, State};
use axum::response::{Redirect, Response};
use serde::Deserialize;
use tribunal_results::ResultClass;
use tribunal_results::report::text::sign;
use tribunal_targets::custom::http::fill::percent_encode;

use super::run_cache::{BYTES_MAX, RunId, SEARCHES, is_plain_name, read_json};
use super::{PageError, SharedServerState, html_response, run_blocking, saved_page};

const SEARCHES_MAX: usize = 200;
const REPORT_POLICY: &str =
    "default-src 'none'; style-src 'unsafe-inline'; img-src data:; frame-ancestors 'none'";

/// The fields of a search's JSON report that the list shows.
#[derive(Deserialize)]
struct SearchOverview {
    suite: String,
    class: ResultClass,
    claim: String,
    runs: SearchRunCounts,
    gaps: Vec<serde::de::IgnoredAny>,
}

#[derive(Deserialize)]
struct SearchRunCounts {
    total: u64,
    passed: u64,
}

#[derive(Template)]
#[template(path = "serve/searches.html")]
struct SearchListPage {
    searches: Vec<(String, SearchOverview)>,
}

/// `None` if a symbolic link leads outside the output directory.
fn find_file(out: &Path, name: &str) -> Option<PathBuf> {
    let path = out.join(SEARCHES).join(name).canonicalize().ok()?;
    let file = path.metadata().ok()?;
    (is_plain_name(name) && path.starts_with(out) && file.is_file() && file.len() <= BYTES_MAX)
        .then_some(path)
}

pub(super) async fn show_searches(
    State(site): State<SharedServerState>,
) -> Result<Response, PageError> {
    run_blocking(move || {
        let out = site.run_cache.out_dir();
        let mut files = Vec::from_iter(
            fs::read_dir(out.join(SEARCHES))
                .into_iter()
                .flatten()
                .flatten(),
        );
        files.sort_by_cached_key(|file| file.metadata().and_then(|it| it.modified()).ok());
        let searches = files.iter().rev().filter_map(|file| {
            let name = file.file_name().into_string().ok()?;
            Some((
                name.strip_suffix(".json")?.to_owned(),
                read_json(&find_file(out, &name)?)?,
            ))
        });
        html_response(&SearchListPage {
            searches: searches.take(SEARCHES_MAX).collect(),
        })
    })
    .await
}

pub(super) async fn serve_search_report(
    State(site): State<SharedServerState>,
    Segments(name): Segments<String>,
) -> Result<Response, PageError> {
    run_blocking(move || {
        let file = find_file(site.run_cache.out_dir(), &format!("{name}.html"));
        let file = file.ok_or_else(|| PageError::NotFound("there is no such search".into()))?;
        saved_page::serve(&file, None, REPORT_POLICY)
    })
    .await
}

/// The report of a search links to its runs by their relative paths on disk.
pub(super) async fn redirect_to_run(
    Segments((suite, name)): Segments<(String, String)>,
) -> Redirect {
    Redirect::to(&format!(
        "/run/{}/file/report.html",
        RunId { suite, name }.path()
    ))
}

impl SearchListPage {
    fn link(&self, name: &str) -> String {
        format!("/out/searches/{}", percent_encode(name))
    }
}

impl SearchOverview {
    fn sign(&self) -> &'static str {
        sign(self.class)
    }
}
