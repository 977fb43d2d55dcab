//! Serves the report of a run or a search, with links to the other pages. The file has none, since it
//! is also read without a server.

use std::fs::File;
use std::io::{Read as _, read_to_string};
use std::path::Path;

use askama::Template;
use axum::http::{HeaderValue, header};
use axum::response::Response;

use super::run_cache::{BYTES_MAX, RunId};
use super::{PageError, text_response};

#[derive(Template)]
#[template(path = "serve/saved_page_links.html")]
struct Links<'a> {
    run: Option<&'a RunId>,
}

pub(super) fn serve(
    file: &Path,
    run: Option<&RunId>,
    policy: &'static str,
) -> Result<Response, PageError> {
    let read = || -> anyhow::Result<String> {
        let page = read_to_string(File::open(file)?.take(BYTES_MAX + 1))?;
        anyhow::ensure!(page.len() as u64 <= BYTES_MAX, "it is too large");
        Ok(page.replacen("<body>", &format!("<body>{}", Links { run }.render()?), 1))
    };
    let page = read()
        .map_err(|error| PageError::Failed(format!("cannot read {}: {error}", file.display())))?;
    let mut response = text_response("text/html; charset=utf-8", page);
    let policy = HeaderValue::from_static(policy);
    (response.headers_mut()).insert(header::CONTENT_SECURITY_POLICY, policy);
    Ok(response)
}
