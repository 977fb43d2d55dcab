//! Local web pages for browsing the runs of an output directory.
//!
//! Everything is rendered on the server from the files of the runs. Nothing is written, and no other
//! host is contacted. Templates escape whatever a file contains, and pages may only load what this
//! server provides (content security policy).
//!
//! The socket is bound to loopback, but any website can make a visitor's browser send requests to
//! it. With a host name that resolves to 127.0.0.1 (DNS rebinding), it could even read the
//! responses. So the server only answers requests whose `Host` header names this machine.
//!
//! | module | what it does |
//! |---|---|
//! | `run_cache` | reads the runs, and rereads one only when its files change |
//! | `list` | the list of runs, filtered and paged |
//! | `failures` | recent failures |
//! | `searches` | the list of searches, and their reports |
//! | `run` | a run and its files |
//! | `saved_page` | the report of a run or a search, with links to the other pages |
//! | `operations`, `indexes`, `words` | all operations of a run, fetched as they come into view, and filtered |
//! | `live`, `live_status`, `live_checks` | a run in progress, what its history shows so far, and its streaming check |
//! | `trends`, `chart` | the results of each test over time |
//! | `compare` | two runs side by side |

mod chart;
mod compare;
mod failures;
mod indexes;
mod list;
mod live;
mod live_checks;
mod live_status;
mod operations;
mod run;
mod run_cache;
mod saved_page;
mod searches;
mod trends;
mod words;

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use askama::Template;
use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use self::indexes::IndexCache;
use self::live_checks::LiveChecks;
use self::run_cache::RunCache;
use self::trends::LatencyCache;

struct ServerState {
    run_cache: RunCache,
    indexes: IndexCache,
    latencies: LatencyCache,
    watchers: Arc<Semaphore>,
    live_checks: LiveChecks,
}

type SharedServerState = Arc<ServerState>;

/// Serves the runs below `out`, which must be a canonical path, until the future is dropped.
pub(crate) async fn serve(listener: TcpListener, out: PathBuf) -> anyhow::Result<()> {
    let site = Arc::new(ServerState {
        run_cache: RunCache::new(out),
        indexes: IndexCache::default(),
        latencies: LatencyCache::default(),
        watchers: Arc::new(Semaphore::new(live::WATCHERS_MAX)),
        live_checks: LiveChecks::default(),
    });
    // Read the runs now, so that the first request is fast.
    let ahead = Arc::clone(&site);
    tokio::task::spawn_blocking(move || ahead.run_cache.refreshed_runs().len());
    axum::serve(listener, router(site))
        .await
        .context("cannot accept connections any more")
}

fn router(site: SharedServerState) -> Router {
    Router::new()
        .route("/", get(list::show_run_list))
        .route("/style.css", get(serve_stylesheet))
        .route("/run/{suite}/{name}", get(run::show_run))
        .route(
            "/run/{suite}/{name}/file/report.html",
            get(run::serve_report),
        )
        .route("/run/{suite}/{name}/file/{*path}", get(run::serve_run_file))
        .route("/live.js", get(live::serve_live_script))
        .route("/run/{suite}/{name}/live", get(live::show_live_run))
        .route("/run/{suite}/{name}/events", get(live::serve_status_events))
        .route("/searches", get(searches::show_searches))
        .route("/out/searches/{name}", get(searches::serve_search_report))
        .route(
            "/out/{suite}/{name}/report.html",
            get(searches::redirect_to_run),
        )
        .route("/trends", get(trends::show_trends))
        .route("/compare", get(compare::show_comparison))
        .route("/operations.js", get(operations::serve_timeline_script))
        .route(
            "/run/{suite}/{name}/operations",
            get(operations::show_operations),
        )
        .route(
            "/run/{suite}/{name}/frame.json",
            get(operations::serve_frame),
        )
        .route(
            "/run/{suite}/{name}/window.json",
            get(operations::serve_window),
        )
        .route(
            "/run/{suite}/{name}/call.json",
            get(operations::serve_operation),
        )
        .fallback(async || PageError::NotFound("there is no such page".into()))
        .layer(from_fn(check_request))
        .with_state(site)
}

async fn serve_stylesheet() -> Response {
    const STYLES: [&str; 2] = [
        tribunal_results::report::html::STYLE,
        include_str!("../../templates/serve/serve.css"),
    ];
    text_response("text/css; charset=utf-8", STYLES.concat())
}

fn text_response(content_type: &'static str, body: impl Into<String>) -> Response {
    let mut response = body.into().into_response();
    let content_type = HeaderValue::from_static(content_type);
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    response
}

fn html_response(page: &impl Template) -> Result<Response, PageError> {
    let page = page
        .render()
        .map_err(|e| PageError::Failed(e.to_string()))?;
    Ok(text_response("text/html; charset=utf-8", page))
}

/// Runs blocking work on another thread.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, PageError> + Send + 'static,
) -> Result<T, PageError> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|e| PageError::Failed(e.to_string()))?
}

/// Our pages may load styles, scripts and data from this server only.
const PAGE_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; \
     connect-src 'self'; img-src data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// Rejects other hosts and methods, and adds security headers.
async fn check_request(request: Request, next: Next) -> Response {
    let host = request.headers().get(header::HOST);
    if !host
        .and_then(|h| h.to_str().ok())
        .is_some_and(is_loopback_host)
    {
        let reason = "refused: the Host header is not this machine; open http://127.0.0.1 or \
                   http://localhost with the port\n";
        return (StatusCode::MISDIRECTED_REQUEST, reason).into_response();
    }
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let reason = "refused: only GET and HEAD are allowed\n";
        return (StatusCode::METHOD_NOT_ALLOWED, reason).into_response();
    }
    let mut response = next.run(request).await;
    add_security_headers(response.headers_mut());
    response
}

fn add_security_headers(headers: &mut HeaderMap) {
    // Files of a run set their own policy, which must not be replaced.
    let policy = HeaderValue::from_static(PAGE_POLICY);
    headers
        .entry(header::CONTENT_SECURITY_POLICY)
        .or_insert(policy);
    for (name, value) in [
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

/// Whether a `Host` header is `localhost` or a loopback address.
fn is_loopback_host(host: &str) -> bool {
    // Strip the port. An IPv6 address is in brackets, and contains colons itself.
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    };
    name.eq_ignore_ascii_case("localhost")
        || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PageError {
    NotFound(String),
    BadRequest(String),
    Busy(String),
    Failed(String),
}

#[derive(Template)]
#[template(path = "serve/error.html")]
struct ErrorPage {
    title: &'static str,
    reason: String,
}

impl IntoResponse for PageError {
    fn into_response(self) -> Response {
        let (status, title, reason) = match self {
            Self::NotFound(reason) => (StatusCode::NOT_FOUND, "Not found", reason),
            Self::BadRequest(reason) => (StatusCode::BAD_REQUEST, "Bad request", reason),
            Self::Busy(reason) => (StatusCode::SERVICE_UNAVAILABLE, "Too many requests", reason),
            Self::Failed(reason) => (StatusCode::INTERNAL_SERVER_ERROR, "Cannot be shown", reason),
        };
        match html_response(&ErrorPage { title, reason }) {
            Ok(page) => (status, page).into_response(),
            Err(_) => (StatusCode::INTERNAL_SERVER_ERROR, title).into_response(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::is_loopback_host;

    #[test]
    fn only_names_of_this_machine_are_answered() {
        for host in [
            "localhost",
            "LOCALHOST:80",
            "127.0.0.1",
            "127.8.9.1:8642",
            "[::1]:8642",
        ] {
            assert!(is_loopback_host(host), "{host}");
        }
        for host in [
            "",
            "evil.example",
            "localhost.evil.example",
            "127.0.0.1.evil.example:80",
            "10.0.0.1",
            "[fe80::1]",
            "0.0.0.0",
            "2130706433",
        ] {
            assert!(!is_loopback_host(host), "{host}");
        }
    }
}
