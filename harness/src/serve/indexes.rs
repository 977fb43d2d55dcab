//! Caches the indexes of recently viewed histories, each built once on its own thread. An index
//! sorts operations into *lanes*, the rows of the timeline. Within a lane, the operations of a time
//! interval are found by binary search.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufReader};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use serde_json::Value as Json;
use tokio::sync::watch;
use tribunal_results::history::journal::index::{IndexedOperation, JournalIndex};
use tribunal_results::report::RunReport;
use tribunal_results::report::window::{self, lane_count};
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::{Nanos, ResultClass, RunVerdict};

use super::PageError;
use super::words::OperationWords;
use crate::program::lock;
use crate::record;

const CACHED_MAX: usize = 3;
/// How long a request waits for an index to be built. After that, the response reports the progress
/// of the build instead.
const WAIT: Duration = Duration::from_millis(400);

#[derive(Debug)]
pub(super) struct OperationsIndex {
    pub timeline: Timeline,
    /// The data of the timeline, without operations.
    pub frame: Json,
    /// The index positions of the operations that are part of anomalies. These are shown at every
    /// zoom level.
    pub pinned: Vec<u32>,
}

type IndexBuildResult = Option<Result<Arc<OperationsIndex>, String>>;

/// The cached index of a history. It is valid until the file changes, or the run is judged.
struct CachedIndex {
    path: std::path::PathBuf,
    stamp: Option<(SystemTime, u64)>,
    read: Arc<AtomicU64>,
    built: watch::Receiver<IndexBuildResult>,
}

pub(super) enum IndexState {
    Ready(Arc<OperationsIndex>),
    /// The bytes read so far, and the total.
    Reading(u64, u64),
}

/// Which index of a growing history a request needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    Current,
    /// The one with which its page was loaded, if that is still cached.
    Cached,
}

/// A cache of indexes. The least recently used one is evicted first.
#[derive(Default)]
pub(super) struct IndexCache(Mutex<VecDeque<CachedIndex>>);

impl IndexCache {
    /// Returns the index of a run, or the progress of its build if that takes longer than `WAIT`.
    /// Starts a build if the index is missing or stale.
    pub(super) async fn get_or_wait(
        &self,
        dir: &RunDir,
        freshness: Freshness,
    ) -> Result<IndexState, PageError> {
        let (read, mut built, length) = self.find_or_build(dir, freshness)?;
        let waited = tokio::time::timeout(WAIT, built.wait_for(Option::is_some)).await;
        match waited {
            // The build continues in the background, and the page polls again.
            Err(_) => Ok(IndexState::Reading(read.load(Ordering::Relaxed), length)),
            Ok(Ok(built)) => match built.as_ref() {
                Some(Ok(loaded)) => Ok(IndexState::Ready(Arc::clone(loaded))),
                Some(Err(reason)) => Err(PageError::Failed(reason.clone())),
                None => Err(PageError::Failed("the history index was not built".into())),
            },
            Ok(Err(_)) => Err(PageError::Failed("the history could not be indexed".into())),
        }
    }

    /// Finds the index of a history, or starts to build it. Returns the counter of bytes read, a
    /// channel for the result, and the file's length.
    fn find_or_build(
        &self,
        dir: &RunDir,
        freshness: Freshness,
    ) -> Result<(Arc<AtomicU64>, watch::Receiver<IndexBuildResult>, u64), PageError> {
        let path = dir.history();
        let file = std::fs::metadata(&path)
            .map_err(|_| PageError::NotFound("the run has no history yet".into()))?;
        // The history is complete before the run is judged.
        let changed = std::fs::metadata(dir.report()).and_then(|report| report.modified());
        let stamp = changed
            .or(file.modified())
            .ok()
            .map(|time| (time, file.len()));
        let mut slots = lock(&self.0);
        let at = slots.iter().position(|slot| slot.path == path);
        // Removing the entry and pushing it back marks it as the most recently used.
        let cached = at.and_then(|at| slots.remove(at));
        // Do not restart a build when the history grows, or it might never finish.
        let is_usable = |slot: &CachedIndex| {
            freshness == Freshness::Cached || slot.stamp == stamp || slot.built.borrow().is_none()
        };
        let slot = match cached.filter(is_usable) {
            Some(slot) => slot,
            None => start_building(dir.clone(), stamp),
        };
        let handle = (Arc::clone(&slot.read), slot.built.clone(), file.len());
        slots.push_back(slot);
        while slots.len() > CACHED_MAX {
            slots.pop_front();
        }
        Ok(handle)
    }
}

fn start_building(dir: RunDir, stamp: Option<(SystemTime, u64)>) -> CachedIndex {
    let read = Arc::new(AtomicU64::new(0));
    let (done, built) = watch::channel(None);
    let slot = CachedIndex {
        path: dir.history(),
        stamp,
        read: Arc::clone(&read),
        built,
    };
    tokio::task::spawn_blocking(move || {
        let loaded = build_index(&dir, &read);
        done.send_replace(Some(loaded.map(Arc::new).map_err(|e| format!("{e:#}"))));
    });
    slot
}

fn build_index(dir: &RunDir, bytes_read: &AtomicU64) -> anyhow::Result<OperationsIndex> {
    let path = dir.history();
    let info: RunInfo = record::read_json(&dir.info())?;
    let timeline = Timeline::read(&path, info, bytes_read)
        .with_context(|| format!("cannot read {}", path.display()))?;
    let (index, info) = (&timeline.index, &timeline.info);
    let verdict = record::read_json(&dir.verdict()).unwrap_or_else(|_| placeholder_verdict());
    let verdict = record::for_display(info, &verdict)?;
    let logs = record::read_timed_logs(dir, &info.nodes[..info.nodes.len().min(100)]);
    let colours = record::colours();
    let report = RunReport {
        futures: &[],
        info,
        verdict: &verdict.once().verdict,
        history: &index.nemesis,
        messages: None,
        logs: &logs,
        plan_yaml: "",
        colours: &colours,
        cutting: &record::list_cutting_faults(&[]),
    };
    let mut frame = window::frame(&report)?;
    frame["end"] = index.end.into();
    frame["lanes"] = timeline.lanes.len().into();
    frame["series"] = completion_histogram(index);
    frame["total"] = index.entries.len().into();
    frame["cut"] = index.cut.into();
    let calls = verdict.anomalies().flat_map(|anomaly| &anomaly.calls);
    let pinned = calls
        .take(10_000)
        .filter_map(|call| index.place(*call))
        .collect();
    Ok(OperationsIndex {
        timeline,
        frame,
        pinned,
    })
}

fn placeholder_verdict() -> RunVerdict {
    RunVerdict {
        class: ResultClass::Interrupted,
        ..RunVerdict::default()
    }
}

/// Counts the operations that completed in each time bucket, for the overview of the timeline.
fn completion_histogram(index: &JournalIndex) -> Json {
    const BUCKETS: u64 = 240;
    let width = index.end / BUCKETS + 1;
    let mut counts = [const { [0_u64; BUCKETS as usize] }; 3];
    for entry in &index.entries {
        let at = usize::try_from(entry.until / width).unwrap_or(0);
        let count = counts
            .get_mut(usize::from(entry.outcome))
            .and_then(|buckets| buckets.get_mut(at));
        if let Some(count) = count {
            *count += 1;
        }
    }
    let [ok, fail, info] = counts.map(|buckets| buckets.to_vec());
    serde_json::json!({"width": width, "kinds": {"all": {"ok": ok, "fail": fail, "info": info}}})
}

#[derive(Debug, Default)]
pub(super) struct OperationLane {
    /// Positions in the index, ascending.
    pub ids: Vec<u32>,
    /// For each operation, the latest end time among it and all earlier operations of the lane.
    /// Unlike the end times themselves, this is sorted, which allows binary search.
    pub max_ends: Vec<Nanos>,
}

#[derive(Debug)]
pub(super) struct Timeline {
    pub index: JournalIndex,
    pub lanes: Vec<OperationLane>,
    pub info: RunInfo,
    /// Collected for the first filter.
    pub words: OnceLock<OperationWords>,
}

impl Timeline {
    /// Indexes a run's history. Reports its progress by updating `bytes_read`.
    pub(super) fn read(path: &Path, info: RunInfo, bytes_read: &AtomicU64) -> io::Result<Self> {
        let input = BufReader::with_capacity(1 << 18, File::open(path)?);
        let index = JournalIndex::read(input, |at| bytes_read.store(at, Ordering::Relaxed))?;
        let count = lane_count(
            info.clients,
            index.entries.iter().map(|entry| entry.process),
        );
        let count = usize::try_from(count).unwrap_or(1);
        let mut lanes: Vec<OperationLane> = std::iter::repeat_with(OperationLane::default)
            .take(count)
            .collect();
        for (place, entry) in (0..).zip(&index.entries) {
            if let Some(lane) = lanes.get_mut(lane_index(entry, count)) {
                let before = lane.max_ends.last().copied().unwrap_or(0);
                lane.ids.push(place);
                lane.max_ends.push(before.max(entry.until));
            }
        }
        Ok(Self {
            index,
            lanes,
            info,
            words: OnceLock::new(),
        })
    }

    pub(super) fn lane_number(&self, entry: &IndexedOperation) -> u64 {
        lane_index(entry, self.lanes.len()) as u64
    }
}

fn lane_index(entry: &IndexedOperation, lanes: usize) -> usize {
    usize::try_from(entry.process % lanes.max(1) as u64).unwrap_or(0)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A history of this many operations by four clients. Every fifth fails and every seventh is
    /// unknown, after 900 ns; the others succeed after 500 ns. The last one never completes.
    pub(in super::super) fn history(operations: u64) -> tempfile::NamedTempFile {
        use std::io::Write as _;
        let mut file = tempfile::NamedTempFile::new().unwrap();
        let mut text =
            String::from("{\"format\":\"tribunal-history\",\"version\":1,\"nodes\":[\"n1\"]}\n");
        text += r#"{"index":0,"time":5,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"ready"}}"#;
        text += "\n";
        for n in 0..operations {
            let (index, time) = (1 + 2 * n, 1_000 + n * 1_000);
            let mut line = |index: u64, time: u64, kind: &str| {
                text += &format!(
                    "{{\"index\":{index},\"time\":{time},\"process\":{},\"node\":\"n1\",\"type\":\"{kind}\",\"f\":\"write\",\"key\":\"k{}\",\"value\":{n}}}\n",
                    n % 4 + if n % 7 == 6 { 100 + n * 4 } else { 0 },
                    n % 10
                );
            };
            line(index, time, "invoke");
            if n + 1 < operations {
                let kind = if n % 7 == 6 {
                    "info"
                } else if n % 5 == 4 {
                    "fail"
                } else {
                    "ok"
                };
                line(index + 1, time + if kind == "ok" { 500 } else { 900 }, kind);
            }
        }
        file.write_all(text.as_bytes()).unwrap();
        file
    }

    pub(in super::super) fn read_timeline(file: &Path, clients: usize) -> Timeline {
        let info = RunInfo {
            clients,
            ..RunInfo::default()
        };
        Timeline::read(file, info, &AtomicU64::new(0)).unwrap()
    }

    #[test]
    fn clients_share_the_lanes_that_there_are() {
        let file = history(20);
        let timeline = |clients| read_timeline(file.path(), clients);
        let four = timeline(4);
        assert_eq!((four.lanes.len(), four.index.end), (4, 20_000));
        let lanes = four.lanes.iter().map(|lane| lane.ids.len());
        assert_eq!(lanes.sum::<usize>(), 20);
        for lane in &four.lanes {
            assert!(lane.ids.is_sorted() && lane.max_ends.is_sorted());
        }
        assert_eq!(timeline(2).lanes.len(), 2);
    }
}
