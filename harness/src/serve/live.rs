//! Shows a run that is still going on, by server-sent events from its history.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::fs::File;
use std::io::{BufReader, Seek as _, SeekFrom};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, State};
use axum::response::sse::{Event as Told, Sse};
use axum::response::{IntoResponse as _, Response};
use futures_core::Stream;
use serde::Serialize;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tribunal_results::event::{EventBody, EventType};
use tribunal_results::journal::skim::{SkimmedLine, skim};
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::verdict::OutcomeCounts;
use tribunal_results::{FaultEvent, Nanos};

use super::operations::with_report_scripts;
use super::shelf::{PartialVerdict, RunOverview};
use super::{Refusal, SharedServerState, html, reading, run};
use crate::judge::show;
use crate::judge::streaming::FileGrowthWatcher;
use crate::run::leftovers;
use crate::run::recorder::ClusterState;

/// The shortest time between two updates.
const INTERVAL: Duration = Duration::from_millis(250);
/// After this time without a change, check whether the run still goes on.
const QUIET: Duration = Duration::from_secs(2);
/// Seconds for which rates are shown.
const SECONDS: usize = 120;
const SECOND: Nanos = 1_000_000_000;
/// Faults that are shown behind the rates, at most; the latest.
const FAULTS_MAX: usize = 200;
pub(super) const WATCHERS_MAX: usize = 16;

#[derive(Template)]
#[template(path = "serve/live.html")]
struct LiveRunPage {
    run: Arc<RunOverview>,
}

/// `/run/SUITE/NAME/live`
pub(super) async fn page(
    State(site): State<SharedServerState>,
    Path((suite, name)): Path<(String, String)>,
) -> Result<Response, Refusal> {
    let (_, run) = run::named(site, suite, name).await?;
    html(&LiveRunPage { run })
}

/// `/live.js`: the scripts of the report, and the one that draws what is told.
pub(super) async fn script() -> Response {
    with_report_scripts(include_str!("../../templates/serve/live.js"))
}

/// When a fault was in force.
#[derive(Debug, Serialize)]
struct FaultStretch {
    #[serde(skip)]
    id: u64,
    what: String,
    /// `None` for a fault that is not Tribunal's.
    colour: Option<String>,
    from: Nanos,
    /// `None` while it is in force.
    to: Option<Nanos>,
}

#[derive(Debug, Default, Serialize)]
struct LiveRunStatus {
    /// Time of the last event.
    time: Nanos,
    /// How long operations are invoked, if known.
    of: Option<Nanos>,
    total: OutcomeCounts,
    outstanding: u64,
    /// The most operations that were in progress at once.
    most: u64,
    /// The second to which the first entry of `rates` belongs.
    since: u64,
    /// Operations that completed in each second: ok, fail, info.
    rates: VecDeque<[u64; 3]>,
    #[serde(flatten)]
    cluster: ClusterState,
    injected: u64,
    /// Of the seconds that are shown.
    stretches: VecDeque<FaultStretch>,
    /// The first contradiction, as soon as a checker finds it.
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
            SkimmedLine::Client(glance) => {
                let time = glance.stamp.time;
                match glance.kind {
                    EventType::Invoke => {
                        self.outstanding += 1;
                        self.most = self.most.max(self.outstanding);
                    }
                    ended => self.complete(time, usize::from(ended.outcome_number())),
                }
                time
            }
            SkimmedLine::Nemesis(event) => {
                self.cluster.see(event.time, &event.body);
                if let EventBody::Fault(fault) = &event.body {
                    self.follow_fault(event.time, fault);
                }
                event.time
            }
        };
        self.time = self.time.max(time);
    }

    fn follow_fault(&mut self, time: Nanos, event: &FaultEvent) {
        let is_active = self.cluster.active.contains_key(&event.id);
        let mut open = self.stretches.iter_mut().filter(|it| it.to.is_none());
        match open.find(|it| it.id == event.id) {
            Some(stretch) if !is_active => stretch.to = Some(time),
            None if is_active => {
                self.injected += 1;
                self.stretches.push_back(FaultStretch {
                    id: event.id,
                    what: event.description().to_owned(),
                    colour: show::colours().remove(&event.fault),
                    from: time,
                    to: None,
                });
            }
            _ => {}
        }
        let is_shown = |it: &FaultStretch| it.to.is_none_or(|to| to >= self.since * SECOND);
        self.stretches.retain(is_shown);
        while self.stretches.len() > FAULTS_MAX {
            self.stretches.pop_front();
        }
    }

    fn complete(&mut self, time: Nanos, outcome: usize) {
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
        while self.since + (self.rates.len() as u64) <= second {
            self.rates.push_back([0; 3]);
            if self.rates.len() > SECONDS {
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
    news: LiveRunStatus,
}

impl HistoryTailReader {
    fn of(dir: RunDir) -> Self {
        let info = show::read_json::<RunInfo>(&dir.info()).ok();
        let of = info.and_then(|info| Some(info.time_ms? * 1_000_000));
        let news = LiveRunStatus {
            of,
            ..LiveRunStatus::default()
        };
        Self { dir, at: 0, news }
    }

    fn advance(&mut self) -> std::io::Result<()> {
        // Check this before reading the last bytes, so that none are missed.
        let judged = show::read_json::<PartialVerdict>(&self.dir.verdict()).ok();
        let is_on = leftovers::is_on(&self.dir);
        let mut file = match File::open(self.dir.history()) {
            Ok(file) => file,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound && is_on => return Ok(()),
            Err(e) => return Err(e),
        };
        file.seek(SeekFrom::Start(self.at))?;
        let news = &mut self.news;
        let input = BufReader::with_capacity(1 << 16, file);
        self.at = skim(input, self.at, |_, line| news.add_line(line))?;
        news.over = judged.is_some() || !is_on;
        if let Some(judged) = judged {
            (news.reason, news.claim) = (judged.reason, judged.claim);
        }
        Ok(())
    }
}

/// `/run/SUITE/NAME/events`: sends the status of the run whenever it changes, until the run ends.
pub(super) async fn events(
    State(site): State<SharedServerState>,
    Path((suite, name)): Path<(String, String)>,
) -> Result<Response, Refusal> {
    let permit = Arc::clone(&site.watchers).try_acquire_owned();
    let permit =
        permit.map_err(|_| Refusal::Busy(format!("{WATCHERS_MAX} look already; close a page")))?;
    let (suite_too, name_too, shared) = (suite.clone(), name.clone(), Arc::clone(&site));
    let found = reading(move || {
        let (dir, _) = run::find(&shared, suite_too, name_too)?;
        Ok(HistoryTailReader::of(dir))
    });
    let tail = found.await?;
    let (tell, told) = mpsc::channel(2);
    tokio::spawn(async move {
        if let Err(e) = follow(tail, &site, (suite, name), &tell, permit).await {
            tracing::debug!("a live view ended: {e:#}");
        }
    });
    Ok(Sse::new(EventStream(told)).into_response())
}

async fn follow(
    mut tail: HistoryTailReader,
    site: &SharedServerState,
    id: (String, String),
    tell: &mpsc::Sender<Told>,
    _permit: OwnedSemaphorePermit,
) -> anyhow::Result<()> {
    let history = tail.dir.history();
    let mut growth = None;
    let check = site.live_checks.of(&tail.dir);
    let mut found = check.found();
    loop {
        if growth.is_none() {
            growth = FileGrowthWatcher::of(&history).ok();
        }
        let (site, id) = (Arc::clone(site), id.clone());
        tail = tokio::task::spawn_blocking(move || -> anyhow::Result<HistoryTailReader> {
            tail.advance()?;
            let (_, run) = run::find(&site, id.0, id.1).map_err(|_| anyhow::anyhow!("gone"))?;
            (tail.news.class, tail.news.sign) = (run.class_name(), run.sign());
            Ok(tail)
        })
        .await??;
        tail.news.found.clone_from(&found.borrow_and_update());
        let news = Told::default().event("news").json_data(&tail.news)?;
        tell.send(news).await?;
        if tail.news.over {
            return Ok(());
        }
        tokio::select! {
            () = tell.closed() => return Ok(()),
            Ok(()) = found.changed() => {}
            () = changed(growth.as_mut()) => {}
        }
    }
}

/// Waits until the history grows, but neither too briefly nor for ever.
async fn changed(growth: Option<&mut FileGrowthWatcher>) {
    tokio::time::sleep(INTERVAL).await;
    if let Some(growth) = growth {
        // After a timeout, the caller checks whether the run still goes on.
        let _quiet = tokio::time::timeout(QUIET, growth.next()).await;
    }
}

struct EventStream(mpsc::Receiver<Told>);

impl Stream for EventStream {
    type Item = Result<Told, Infallible>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(cx).map(|told| told.map(Ok))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribunal_results::NodeState;

    #[test]
    fn what_is_told_is_what_the_history_says_so_far() {
        let text = r#"{"index":0,"time":0,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"starting"}}
{"index":0,"time":1,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"ready"}}
{"index":1,"time":1000000000,"process":0,"type":"invoke","f":"read","key":"k"}
{"index":2,"time":1100000000,"process":1,"type":"invoke","f":"read","key":"k"}
{"index":3,"time":1200000000,"process":0,"type":"ok","f":"read","key":"k","value":1}
{"index":4,"time":1300000000,"process":"nemesis","type":"invoke","f":"kill","value":{"id":0,"phase":"inject","nodes":["n1"]}}
{"index":5,"time":1300000001,"process":"nemesis","type":"info","f":"kill","value":{"id":0,"phase":"injected","nodes":["n1"],"what":"kill n1"}}
{"index":6,"time":3400000000,"process":1,"type":"fail","f":"read","key":"k","error":{"code":"refused"}}
"#;
        let mut news = LiveRunStatus::default();
        let mut take = |text: &str| {
            skim(text.as_bytes(), 0, |_, line| news.add_line(line)).unwrap();
        };
        take(text);
        take(
            r#"{"index":7,"time":3500000000,"process":"nemesis","type":"info","f":"kill","value":{"id":0,"phase":"healed","bit":true}}
"#,
        );
        assert_eq!(
            (news.total.ok, news.total.fail, news.outstanding),
            (1, 1, 0)
        );
        assert_eq!(
            (news.since, news.rates.as_slices().0),
            (1, &[[1, 0, 0], [0; 3], [0, 1, 0]][..])
        );
        let cluster = news.cluster;
        assert_eq!((cluster.active.len(), news.injected), (0, 1));
        assert_eq!(cluster.nodes["n1"], NodeState::Ready);
    }
}
