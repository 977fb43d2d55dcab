//! Shows a run in progress, by server-sent events from its history.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufReader, Seek as _, SeekFrom};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, State};
use axum::response::sse::{Event as SseEvent, Sse};
use axum::response::{IntoResponse as _, Response};
use futures_core::Stream;
use serde::Serialize;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tribunal_results::history::event::{EventBody, EventType};
use tribunal_results::history::journal::index::{SkimmedLine, skim};
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::verdict::OutcomeCounts;
use tribunal_results::{FaultEvent, Nanos};

use super::operations::with_report_scripts;
use super::run_cache::{PartialVerdict, RunOverview};
use super::{PageError, SharedServerState, html_response, run, run_blocking};
use crate::judge::streaming::FileGrowthWatcher;
use crate::record;
use crate::run::leftovers;
use crate::run::recorder::ClusterState;

/// The shortest time between two updates.
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);
/// After this time without a change, check whether the run is still active.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of most recent seconds for which the chart shows operation rates.
const SECONDS_SHOWN: usize = 120;
const SECOND: Nanos = 1_000_000_000;
/// Maximum number of faults that are drawn in the background of the chart. The latest faults are
/// kept.
const FAULTS_MAX: usize = 200;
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

/// The interval in which a fault was active.
#[derive(Debug, Serialize)]
struct FaultInterval {
    #[serde(skip)]
    id: u64,
    what: String,
    /// The colour in which the fault is drawn; `None` if it is not one of Tribunal's built-in faults.
    colour: Option<String>,
    from: Nanos,
    /// When the fault was healed; `None` while it is active.
    to: Option<Nanos>,
}

#[derive(Debug, Default, Serialize)]
struct LiveRunStatus {
    /// Time of the last event.
    time: Nanos,
    /// The planned duration of the workload, if known.
    of: Option<Nanos>,
    total: OutcomeCounts,
    outstanding: u64,
    /// The peak number of concurrent operations.
    most: u64,
    /// The second to which the first entry of `rates` belongs.
    since: u64,
    /// Operations that completed in each second: ok, fail, info.
    rates: VecDeque<[u64; 3]>,
    #[serde(flatten)]
    cluster: ClusterState,
    injected: u64,
    /// The faults within the seconds that are shown.
    stretches: VecDeque<FaultInterval>,
    /// The description of the first anomaly, as soon as a checker finds it.
    found: Option<String>,
    over: bool,
    class: &'static str,
    sign: &'static str,
    reason: String,
    claim: String,
}

impl LiveRunStatus {
    fn add_line(&mut self, line: SkimmedLine<'_>) {
        let time = match line {
            SkimmedLine::Client(summary) => {
                let time = summary.stamp.time;
                match summary.kind {
                    EventType::Invoke => {
                        self.outstanding += 1;
                        self.most = self.most.max(self.outstanding);
                    }
                    ended => self.add_completion(time, usize::from(ended.outcome_number())),
                }
                time
            }
            SkimmedLine::Nemesis(event) => {
                self.cluster.see(event.time, &event.body);
                if let EventBody::Fault(fault) = &event.body {
                    self.track_fault(event.time, fault);
                }
                event.time
            }
        };
        self.time = self.time.max(time);
    }

    fn track_fault(&mut self, time: Nanos, event: &FaultEvent) {
        let is_active = self.cluster.active.contains_key(&event.id);
        let mut open = self.stretches.iter_mut().filter(|it| it.to.is_none());
        match open.find(|it| it.id == event.id) {
            Some(stretch) if !is_active => stretch.to = Some(time),
            None if is_active => {
                self.injected += 1;
                self.stretches.push_back(FaultInterval {
                    id: event.id,
                    what: event.description().to_owned(),
                    colour: record::colours().remove(&event.fault),
                    from: time,
                    to: None,
                });
            }
            _ => {}
        }
        let is_shown = |it: &FaultInterval| it.to.is_none_or(|to| to >= self.since * SECOND);
        self.stretches.retain(is_shown);
        while self.stretches.len() > FAULTS_MAX {
            self.stretches.pop_front();
        }
    }

    fn add_completion(&mut self, time: Nanos, outcome: usize) {
        self.outstanding = self.outstanding.saturating_sub(1);
        match outcome {
            0 => self.total.ok += 1,
            1 => self.total.fail += 1,
            _ => self.total.info += 1,
        }
        let second = time / SECOND;
        if self.rates.is_empty() {
            self.since = second;
        }
        // Slide the window up to this second; seconds without completions count as zero.
        while self.since + (self.rates.len() as u64) <= second {
            self.rates.push_back([0; 3]);
            if self.rates.len() > SECONDS_SHOWN {
                self.rates.pop_front();
                self.since += 1;
            }
        }
        if let Some(count) = self.rates.back_mut().and_then(|rate| rate.get_mut(outcome)) {
            *count += 1;
        }
    }
}

struct HistoryTailReader {
    dir: RunDir,
    at: u64,
    status: LiveRunStatus,
}

impl HistoryTailReader {
    fn new(dir: RunDir) -> Self {
        let info = record::read_json::<RunInfo>(&dir.info()).ok();
        let of = info.and_then(|info| Some(info.time_ms? * 1_000_000));
        let status = LiveRunStatus {
            of,
            ..LiveRunStatus::default()
        };
        Self { dir, at: 0, status }
    }

    /// Adds the history lines that were appended since the last call to the status.
    fn read_new_events(&mut self) -> std::io::Result<()> {
        // Check whether the run has ended before reading, so that no bytes written just before its
        // end are missed.
        let judged = record::read_json::<PartialVerdict>(&self.dir.verdict()).ok();
        let is_on = leftovers::is_on(&self.dir);
        let mut file = match File::open(self.dir.history()) {
            Ok(file) => file,
            // An active run may not have created its history yet.
            Err(e) if e.kind() == std::io::ErrorKind::NotFound && is_on => return Ok(()),
            Err(e) => return Err(e),
        };
        file.seek(SeekFrom::Start(self.at))?;
        let status = &mut self.status;
        let input = BufReader::with_capacity(1 << 16, file);
        self.at = skim(input, self.at, |_, line| status.add_line(line))?;
        status.over = judged.is_some() || !is_on;
        if let Some(judged) = judged {
            (status.reason, status.claim) = (judged.reason, judged.claim);
        }
        Ok(())
    }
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
    let history = tail.dir.history();
    let mut growth = None;
    let check = site.live_checks.get_or_start(&tail.dir);
    let mut found = check.subscribe();
    loop {
        // The history may not exist yet, so keep trying to watch it.
        if growth.is_none() {
            growth = FileGrowthWatcher::of(&history).ok();
        }
        let (site, id) = (Arc::clone(site), id.clone());
        tail = tokio::task::spawn_blocking(move || -> anyhow::Result<HistoryTailReader> {
            tail.read_new_events()?;
            let (_, run) = run::find_run(&site, id.0, id.1)
                .map_err(|_| anyhow::anyhow!("the run was deleted"))?;
            (tail.status.class, tail.status.sign) = (run.class_name(), run.sign());
            Ok(tail)
        })
        .await??;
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

#[cfg(test)]
mod tests {
    use super::*;
    use tribunal_results::NodeState;

    #[test]
    fn the_status_reflects_the_history_so_far() {
        let text = r#"{"index":0,"time":0,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"starting"}}
{"index":0,"time":1,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"ready"}}
{"index":1,"time":1000000000,"process":0,"type":"invoke","f":"read","key":"k"}
{"index":2,"time":1100000000,"process":1,"type":"invoke","f":"read","key":"k"}
{"index":3,"time":1200000000,"process":0,"type":"ok","f":"read","key":"k","value":1}
{"index":4,"time":1300000000,"process":"nemesis","type":"invoke","f":"kill","value":{"id":0,"phase":"inject","nodes":["n1"]}}
{"index":5,"time":1300000001,"process":"nemesis","type":"info","f":"kill","value":{"id":0,"phase":"injected","nodes":["n1"],"what":"kill n1"}}
{"index":6,"time":3400000000,"process":1,"type":"fail","f":"read","key":"k","error":{"code":"refused"}}
"#;
        let mut status = LiveRunStatus::default();
        let mut take = |text: &str| {
            skim(text.as_bytes(), 0, |_, line| status.add_line(line)).unwrap();
        };
        take(text);
        take(
            r#"{"index":7,"time":3500000000,"process":"nemesis","type":"info","f":"kill","value":{"id":0,"phase":"healed","bit":true}}
"#,
        );
        assert_eq!(
            (status.total.ok, status.total.fail, status.outstanding),
            (1, 1, 0)
        );
        assert_eq!(
            (status.since, status.rates.as_slices().0),
            (1, &[[1, 0, 0], [0; 3], [0, 1, 0]][..])
        );
        let cluster = status.cluster;
        assert_eq!((cluster.active.len(), status.injected), (0, 1));
        assert_eq!(cluster.nodes["n1"], NodeState::Ready);
    }
}
