//! Detects stalls of this machine, so that they are not blamed on the system under test.
//!
//! A timer of the controller that fires late shows that the processors were busy; a slow append to
//! a file on the run's disk shows that the disk was. The kernel also counts how long nodes waited
//! for a processor ([`StarvationTracker`]). Stalls go into the record, and do not count towards
//! time limits.

use std::fs::File;
use std::io::Write as _;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::AbortHandle;
use tribunal_results::fault::covered;
use tribunal_results::run::RunDir;
use tribunal_results::{EventBody, MachineStall, Nanos, Process};

use crate::program::clock::{nanos, rest};
use crate::program::lock;
use crate::run::cluster::{Cluster, StarvationTracker};
use crate::run::recorder::Recorder;

/// How often timer and disk are probed.
const PROBE_EVERY: Duration = Duration::from_millis(200);
/// Shorter delays are normal for a loaded machine or a slow disk.
const STALL_MIN: Duration = Duration::from_millis(500);
/// The shortest pause between two measurements of starvation.
const MEASURE_EVERY: Duration = Duration::from_millis(500);
/// Stalls extend a time limit at most to this multiple.
const EXTENSION_MAX: u32 = 4;

/// Watches this machine until it is dropped.
#[derive(Debug)]
pub struct StallMonitor {
    recorder: Arc<Recorder>,
    probes: [Arc<StallProbe>; 2],
    timer: AbortHandle,
    /// Dropping this ends the thread that probes the disk.
    _disk: Sender<()>,
    /// Dropping the sender ends the thread that measures starvation.
    nodes: Option<(Arc<StarvationMonitor>, Sender<()>)>,
}

#[derive(Debug)]
struct StarvationMonitor {
    recorder: Arc<Recorder>,
    seen: Mutex<(StarvationTracker, StarvationPeriods)>,
}

#[derive(Debug, Default)]
struct StarvationPeriods {
    past: Vec<(Nanos, Nanos)>,
    /// Starvation that is not in the record yet.
    unrecorded: Nanos,
}

impl StarvationMonitor {
    /// Measures the time since the last call, and returns all periods, with short ones together.
    fn measure(&self, is_last: bool) -> Vec<(Nanos, Nanos)> {
        let mut seen = lock(&self.seen);
        let (starvation, starved) = &mut *seen;
        let now = self.recorder.clock().now();
        let lasted = starvation.look(now);
        if lasted > 0 {
            starved.past.push((now - lasted.min(now), now));
            starved.unrecorded += lasted;
        }
        if starved.unrecorded >= nanos(STALL_MIN) || (is_last && starved.unrecorded > 0) {
            let lasted = std::mem::take(&mut starved.unrecorded);
            record(&self.recorder, MachineStall::NODES, lasted);
        }
        starved.past.clone()
    }
}

/// Notices when a repeated action takes too long.
#[derive(Debug)]
struct StallProbe {
    what: &'static str,
    recorder: Arc<Recorder>,
    seen: Mutex<StallPeriods>,
}

#[derive(Debug, Default)]
struct StallPeriods {
    /// When the current action should be done; `None` between two actions.
    due: Option<Nanos>,
    /// Beginning and end of each stall.
    past: Vec<(Nanos, Nanos)>,
}

impl StallProbe {
    fn new(what: &'static str, recorder: &Arc<Recorder>) -> Arc<Self> {
        Arc::new(Self {
            what,
            recorder: Arc::clone(recorder),
            seen: Mutex::default(),
        })
    }

    fn begin(&self, takes: Duration) {
        lock(&self.seen).due = Some(self.recorder.clock().now() + nanos(takes));
    }

    fn end(&self) {
        let now = self.recorder.clock().now();
        let mut seen = lock(&self.seen);
        let Some(period) = seen.due.take().and_then(|due| stall(due, now)) else {
            return;
        };
        seen.past.push(period);
        drop(seen);
        let lasted = period.1 - period.0;
        tracing::warn!("the {} stalled for {} ms", self.what, lasted / 1_000_000);
        record(&self.recorder, self.what, lasted);
    }

    /// All stalls, with the current one.
    fn periods(&self, now: Nanos) -> Vec<(Nanos, Nanos)> {
        let seen = lock(&self.seen);
        let open = seen.due.and_then(|due| stall(due, now));
        seen.past.iter().copied().chain(open).collect()
    }
}

fn record(recorder: &Recorder, what: &str, lasted: Nanos) {
    let what = what.into();
    let stall = MachineStall { what, lasted };
    recorder.record(Process::Nemesis, None, EventBody::Machine(stall));
}

/// The stall between the time when something was due and now, if it is long enough to count.
fn stall(due: Nanos, now: Nanos) -> Option<(Nanos, Nanos)> {
    (now >= due + nanos(STALL_MIN)).then_some((due, now))
}

impl StallMonitor {
    /// Begins to watch the processors, and the disk of the run directory.
    pub fn watch(recorder: &Arc<Recorder>, dir: &RunDir) -> std::io::Result<Self> {
        let [processor, disk] = ["processor", "disk"].map(|what| StallProbe::new(what, recorder));
        // The file has no name, and is removed when it is closed.
        let file = tempfile::tempfile_in(dir.path())?;
        let (stop_disk, ended) = channel::<()>();
        let probe = Arc::clone(&disk);
        // A write to a stalled disk cannot be interrupted, so nobody waits for this thread.
        std::thread::Builder::new()
            .name("disk-pulse".into())
            .spawn(move || {
                while ended.recv_timeout(PROBE_EVERY) == Err(RecvTimeoutError::Timeout) {
                    probe.begin(Duration::ZERO);
                    let written = append(&file);
                    probe.end();
                    if let Err(e) = written {
                        tracing::warn!("cannot monitor the disk any longer: {e}");
                        return;
                    }
                }
            })?;
        let probe = Arc::clone(&processor);
        let timer = tokio::spawn(async move {
            loop {
                probe.begin(PROBE_EVERY);
                tokio::time::sleep(PROBE_EVERY).await;
                probe.end();
            }
        });
        Ok(Self {
            recorder: Arc::clone(recorder),
            probes: [processor, disk],
            timer: timer.abort_handle(),
            _disk: stop_disk,
            nodes: None,
        })
    }

    /// Begins to measure how long the nodes of a cluster wait for a processor.
    pub fn watch_nodes(&mut self, cluster: &Arc<Cluster>) -> std::io::Result<()> {
        let starvation = StarvationTracker::of(cluster, self.now());
        let monitor = Arc::new(StarvationMonitor {
            recorder: Arc::clone(&self.recorder),
            seen: Mutex::new((starvation, StarvationPeriods::default())),
        });
        let (stop, ended) = channel::<()>();
        self.nodes = Some((Arc::clone(&monitor), stop));
        std::thread::Builder::new()
            .name("starvation".into())
            .spawn(move || {
                let (clock, mut pause) = (monitor.recorder.clock(), MEASURE_EVERY);
                while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                    let begun = clock.now();
                    monitor.measure(false);
                    pause = rest(MEASURE_EVERY, clock.now() - begun);
                }
            })?;
        Ok(())
    }

    pub fn now(&self) -> Nanos {
        self.recorder.clock().now()
    }

    /// How much of `bound` is left since `from`, without stalls, up to [`EXTENSION_MAX`] times.
    pub fn left(&self, from: Nanos, bound: Duration) -> Duration {
        let (now, stalled) = self.stalled_since(from);
        let due = (from + nanos(bound) + stalled).min(from + nanos(bound * EXTENSION_MAX));
        Duration::from_nanos(due.saturating_sub(now))
    }

    /// How much time has passed since `from`, without stalls.
    pub fn had(&self, from: Nanos) -> Duration {
        let (now, stalled) = self.stalled_since(from);
        Duration::from_nanos(now.saturating_sub(from).saturating_sub(stalled))
    }

    /// The time now, and for how long the machine has stalled since `from`.
    fn stalled_since(&self, from: Nanos) -> (Nanos, Nanos) {
        let nodes = self.nodes.as_ref();
        let mut periods = nodes.map_or_else(Vec::new, |(monitor, _)| monitor.measure(false));
        let now = self.now();
        periods.extend(self.probes.iter().flat_map(|probe| probe.periods(now)));
        (now, covered(periods, from, now))
    }
}

impl Drop for StallMonitor {
    fn drop(&mut self) {
        self.timer.abort();
        if let Some((monitor, _)) = &self.nodes {
            monitor.measure(true);
        }
        for probe in &self.probes {
            probe.end();
        }
    }
}

fn append(mut file: &File) -> std::io::Result<()> {
    file.write_all(b"tribunal")?;
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribunal_results::journal::{self, JournalHeader};

    fn recorder() -> (tempfile::TempDir, Arc<Recorder>) {
        let dir = tempfile::tempdir().unwrap();
        let header = JournalHeader::new(None, vec!["n1".into()]);
        let path = dir.path().join("history.jsonl");
        let recorder =
            Recorder::create(&path, &header, crate::program::clock::RunClock::start()).unwrap();
        (dir, Arc::new(recorder))
    }

    #[tokio::test]
    async fn a_runtime_that_stood_still_is_on_the_record_and_its_time_is_given_back() {
        let (dir, recorder) = recorder();
        let run = RunDir::at(dir.path());
        let stalls = StallMonitor::watch(&recorder, &run).unwrap();
        // The first tick has begun.
        tokio::time::sleep(Duration::from_millis(20)).await;
        let since = stalls.now();
        // Nothing else runs on this thread: for the runtime the processors are gone.
        #[expect(
            clippy::disallowed_methods,
            reason = "standing still is what is tested"
        )]
        std::thread::sleep(Duration::from_millis(1_000));
        // 1,000 ms have passed of 1,500, but about 800 of them did not count.
        let left = stalls.left(since, Duration::from_millis(1_500));
        assert!(left > Duration::from_millis(1_100), "{left:?}");
        assert!(left < Duration::from_millis(1_500), "{left:?}");
        // At most four times the bound in all, and it is over.
        let none = stalls.left(since, Duration::from_millis(200));
        assert!(none.is_zero(), "{none:?}");
        drop(stalls);
        let last = recorder.clock().now();
        recorder.close().unwrap();
        let file = std::fs::read(run.history()).unwrap();
        let history = journal::read(file.as_slice()).unwrap().history;
        let still = history.stood_still(0, last);
        assert!((500_000_000..last).contains(&still), "{still} of {last}");
    }

    #[test]
    fn what_is_late_by_little_is_no_standstill_and_what_has_not_ended_is_one() {
        let (_dir, recorder) = recorder();
        let probe = StallProbe::new("disk", &recorder);
        probe.begin(Duration::ZERO);
        probe.end();
        let now = recorder.clock().now();
        assert_eq!(probe.periods(now), []);
        probe.begin(Duration::ZERO);
        let begun = lock(&probe.seen).due.unwrap();
        assert_eq!(probe.periods(begun + 499_000_000), []);
        let later = begun + 3_000_000_000;
        assert_eq!(probe.periods(later), [(begun, later)]);
        probe.end();
        assert_eq!(probe.periods(later), []);
    }
}
