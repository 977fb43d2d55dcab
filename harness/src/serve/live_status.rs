//! The status of a run as its history shows it so far, for runs that have no verdict.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufReader, Seek as _, SeekFrom};
use std::os::unix::fs::MetadataExt as _;

use serde::Serialize;
use tribunal_results::history::event::{EventBody, EventType};
use tribunal_results::history::journal::index::{SkimmedLine, skim};
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::verdict::OutcomeCounts;
use tribunal_results::{FaultEvent, Nanos, NodeId};

use super::PageError;
use super::run_cache::{PartialVerdict, RunOverview};
use crate::record;
use crate::run::leftovers;
use crate::run::recorder::ClusterState;

/// Number of most recent seconds for which the chart shows operation rates.
const SECONDS_SHOWN: usize = 120;
const SECOND: Nanos = 1_000_000_000;
/// Maximum number of faults that are drawn in the background of the chart. The latest faults are
/// kept.
const FAULTS_MAX: usize = 200;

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
pub(super) struct LiveRunStatus {
    /// Time of the last event.
    time: Nanos,
    /// The planned duration of the workload, if known.
    of: Option<Nanos>,
    /// When the workload began.
    first_call: Option<Nanos>,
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
    pub(super) found: Option<String>,
    /// The nodes that are paused because the run has stopped at its first anomaly.
    frozen: Vec<NodeId>,
    pub(super) over: bool,
    /// Where to go when the run is over.
    next_page: String,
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
                self.first_call.get_or_insert(time);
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
                match &event.body {
                    EventBody::Fault(fault) => self.track_fault(event.time, fault),
                    EventBody::Node(node) if node.is_freeze() => {
                        self.frozen.push(node.node.clone())
                    }
                    _ => {}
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

    /// `None` if the run is gone. A search deletes most runs that pass.
    pub(super) fn set_run(&mut self, run: Option<&RunOverview>) {
        let Some(run) = run else {
            (self.over, self.next_page) = (true, "/".into());
            return;
        };
        (self.class, self.sign) = (run.class_name(), run.sign());
        self.next_page = run.main_page().1;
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

pub(super) struct HistoryTailReader {
    pub(super) dir: RunDir,
    /// The history, with its inode number. It stays open, so that no other file gets that number.
    file: Option<(u64, File)>,
    at: u64,
    pub(super) status: LiveRunStatus,
}

impl HistoryTailReader {
    pub(super) fn new(dir: RunDir) -> Self {
        let info = record::read_json::<RunInfo>(&dir.info()).ok();
        let of = info.and_then(|info| Some(info.time_ms? * 1_000_000));
        let status = LiveRunStatus {
            of,
            ..LiveRunStatus::default()
        };
        Self {
            dir,
            file: None,
            at: 0,
            status,
        }
    }

    pub(super) fn inode(&self) -> Option<u64> {
        self.file.as_ref().map(|(inode, _)| *inode)
    }

    /// Adds the history lines that were appended since the last call to the status. Starts again if the
    /// history was replaced, as that of a baseline is.
    pub(super) fn read_new_events(&mut self) -> std::io::Result<()> {
        // Check whether the run has ended before reading, so that no bytes written just before its
        // end are missed. A verdict is not enough: the page then opens the report, which comes later.
        let is_over = !leftovers::is_on(&self.dir) || self.dir.report().exists();
        let judged = record::read_json::<PartialVerdict>(&self.dir.verdict()).ok();
        let current = match File::open(self.dir.history()) {
            Ok(file) => Some((file.metadata()?.ino(), file)),
            // A run may not have created its history yet, or may have ended before that.
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => None,
            Err(e) => return Err(e),
        };
        if current.as_ref().map(|(inode, _)| *inode) != self.inode() {
            *self = Self::new(self.dir.clone());
            self.file = current;
        }
        self.status.over = is_over;
        let Some((_, file)) = &mut self.file else {
            return Ok(());
        };
        file.seek(SeekFrom::Start(self.at))?;
        let status = &mut self.status;
        let input = BufReader::with_capacity(1 << 16, file);
        self.at = skim(input, self.at, |_, line| status.add_line(line))?;
        if let Some(judged) = judged {
            (status.reason, status.claim) = (judged.reason, judged.claim);
        }
        Ok(())
    }
}

/// The outcomes of a run's calls. Without a verdict they are counted in its history, in which the calls
/// that an ended run has left open are indeterminate.
pub(super) fn count_outcomes(dir: &RunDir, run: &RunOverview) -> Result<OutcomeCounts, PageError> {
    if dir.verdict().exists() {
        return Ok(run.verdict.evidence.total);
    }
    let mut reader = HistoryTailReader::new(dir.clone());
    (reader.read_new_events())
        .map_err(|error| PageError::Failed(format!("cannot read the history: {error}")))?;
    let mut status = reader.status;
    status.total.info += if status.over { status.outstanding } else { 0 };
    Ok(status.total)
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
        assert_eq!(status.first_call, Some(SECOND));
        let cluster = status.cluster;
        assert_eq!((cluster.active.len(), status.injected), (0, 1));
        assert_eq!(cluster.nodes["n1"], NodeState::Ready);
    }
}
