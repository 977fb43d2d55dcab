//! Shows a run in progress, by server-sent events from its history.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, State};
use axum::response::sse::{Event as SseEvent, Sse};
use axum::response::{IntoResponse as _, Response};
use futures_core::Stream;
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};

use super::live_status::HistoryTailReader;
use super::operations::with_report_scripts;
use super::run_cache::RunOverview;
use super::{PageError, SharedServerState, html_response, run, run_blocking};
use crate::judge::streaming::FileGrowthWatcher;

/// The shortest time between two updates.
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);
/// After this time without a change, check whether the run is still active.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const WATCHERS_MAX: usize = 16;

#[derive(Template)]
#[template(path = "serve/live.html")]
struct LiveRunPage {
    run: Arc<RunOverview>,
}

/// Serves `/run/SUITE/NAME/live`: the page of a run in progress.
pub(super) async fn show_live_run(
    State(site): State<SharedServerState>,
    Path((suite, name)): Path<(String, String)>,
) -> Result<Response, PageError> {
    let (_, run) = run::find_run_async(site, suite, name).await?;
    html_response(&LiveRunPage { run })
}

/// `/live.js`: the report's scripts, and the one that draws the status updates.
pub(super) async fn serve_live_script() -> Response {
    with_report_scripts(include_str!("../../templates/serve/live.js"))
}

/// `/run/SUITE/NAME/events`: sends the status of the run whenever it changes, until the run ends.
pub(super) async fn serve_status_events(
    State(site): State<SharedServerState>,
    Path((suite, name)): Path<(String, String)>,
) -> Result<Response, PageError> {
    // The permit moves into the streaming task, and is released when that ends.
    let permit = Arc::clone(&site.watchers).try_acquire_owned();
    let permit = permit.map_err(|_| {
        PageError::Busy(format!(
            "{WATCHERS_MAX} live views are open already; close one"
        ))
    })?;
    let (suite_too, name_too, shared) = (suite.clone(), name.clone(), Arc::clone(&site));
    let found = run_blocking(move || {
        let (dir, _) = run::find_run(&shared, suite_too, name_too)?;
        Ok(HistoryTailReader::new(dir))
    });
    let tail = found.await?;
    let (sender, receiver) = mpsc::channel(2);
    tokio::spawn(async move {
        if let Err(e) = stream_status(tail, &site, (suite, name), &sender, permit).await {
            tracing::debug!("a live view ended: {e:#}");
        }
    });
    Ok(Sse::new(EventStream(receiver)).into_response())
}

async fn stream_status(
    mut tail: HistoryTailReader,
    site: &SharedServerState,
    id: (String, String),
    sender: &mpsc::Sender<SseEvent>,
    _permit: OwnedSemaphorePermit,
) -> anyhow::Result<()> {
    let (mut growth, mut check) = (None, None);
    let (_, mut found) = watch::channel(None);
    loop {
        let followed = tail.inode();
        let (shared, id) = (Arc::clone(site), id.clone());
        tail = tokio::task::spawn_blocking(move || -> anyhow::Result<HistoryTailReader> {
            tail.read_new_events()?;
            let run = run::find_run(&shared, id.0, id.1).ok();
            tail.status.set_run(run.as_ref().map(|(_, run)| &**run));
            Ok(tail)
        })
        .await??;
        if let Some(inode) = tail.inode().filter(|inode| Some(*inode) != followed) {
            growth = FileGrowthWatcher::of(&tail.dir.history()).ok();
            found = check
                .insert(site.live_checks.get_or_start(&tail.dir, inode))
                .subscribe();
        }
        tail.status.found.clone_from(&found.borrow_and_update());
        let update = SseEvent::default().event("news").json_data(&tail.status)?;
        sender.send(update).await?;
        if tail.status.over {
            return Ok(());
        }
        tokio::select! {
            () = sender.closed() => return Ok(()),
            Ok(()) = found.changed() => {}
            () = wait_for_growth(growth.as_mut()) => {}
        }
    }
}

/// Waits for the update interval, and then until the history grows or `IDLE_TIMEOUT` passes.
async fn wait_for_growth(growth: Option<&mut FileGrowthWatcher>) {
    tokio::time::sleep(UPDATE_INTERVAL).await;
    if let Some(growth) = growth {
        // After a timeout, the caller checks whether the run is still active.
        let _quiet = tokio::time::timeout(IDLE_TIMEOUT, growth.next()).await;
    }
}

struct EventStream(mpsc::Receiver<SseEvent>);

impl Stream for EventStream {
    type Item = Result<SseEvent, !>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(cx).map(|event| event.map(Ok))
    }
}
