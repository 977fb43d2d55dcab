//! Detects stalls of this machine, so that they are not blamed on the system under test.
//!
//! A late timer in the controller shows that the CPU was starved, that the controller was stopped, or
//! that the machine slept. A slow append to a file on the run's disk shows that the disk stalled. The
//! kernel also counts how long nodes waited for a CPU ([`StarvationTracker`]).
//! Stalls are recorded, and do not count towards time limits.

use std::fs::File;
use std::io::Write as _;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::AbortHandle;
use tribunal_results::history::fault::covered;
use tribunal_results::history::times::STALL_MIN;
use tribunal_results::run::RunDir;
use tribunal_results::{EventBody, MachineStall, Nanos, Process};

use crate::cluster::{Cluster, StarvationTracker};
use crate::program::clock::{nanos, rest};
use crate::program::lock;
use crate::run::recorder::Recorder;

/// How often timer and disk are probed.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// The shortest pause between two measurements of starvation.
const MEASURE_INTERVAL: Duration = Duration::from_millis(500);
/// Stalls can extend a time limit to at most this multiple of its original length.
const EXTENSION_MAX: u32 = 4;

/// Watches this machine until it is dropped.
#[derive(Debug)]
pub(crate) struct StallMonitor {
    recorder: Arc<Recorder>,
    probes: [Arc<StallProbe>; 2],
    timer: AbortHandle,
    /// Dropping this ends the thread that probes the disk.
    disk: Option<Sender<()>>,
    /// Dropping the sender ends the thread that measures starvation.
    nodes: Option<(Arc<StarvationMonitor>, Sender<()>)>,
}

#[derive(Debug)]
struct StarvationMonitor {
    recorder: Arc<Recorder>,
    state: Mutex<(StarvationTracker, StarvationPeriods)>,
}

#[derive(Debug, Default)]
struct StarvationPeriods {
    past: Vec<(Nanos, Nanos)>,
    /// Starvation that is not in the record yet.
    unrecorded: Nanos,
}

impl StarvationMonitor {
    /// Measures how long nodes were starved of CPU since the last call, and returns the start and
    /// end of all such periods so far. Short periods are recorded in the history only once they add
    /// up to [`STALL_MIN`], or if `is_last` is set.
    fn update_periods(&self, is_last: bool) -> Vec<(Nanos, Nanos)> {
        let mut state = lock(&self.state);
        let (starvation, starved) = &mut *state;
        let now = self.recorder.clock().now();
        let lasted = starvation.measure(now);
        if lasted > 0 {
            starved.past.push((now - lasted.min(now), now));
            starved.unrecorded += lasted;
        }
        if starved.unrecorded >= nanos(STALL_MIN) || (is_last && starved.unrecorded > 0) {
            let lasted = std::mem::take(&mut starved.unrecorded);
            record_stall(&self.recorder, MachineStall::NODES, lasted);
        }
        starved.past.clone()
    }
}

/// Notices when a repeated action takes too long.
#[derive(Debug)]
struct StallProbe {
    resource: &'static str,
    recorder: Arc<Recorder>,
    state: Mutex<StallPeriods>,
}

#[derive(Debug, Default)]
struct StallPeriods {
    /// When the current action should be done; `None` between two actions.
    due: Option<Nanos>,
    /// Beginning and end of each stall.
    past: Vec<(Nanos, Nanos)>,
}

impl StallProbe {
    fn new(resource: &'static str, recorder: &Arc<Recorder>) -> Arc<Self> {
        Arc::new(Self {
            resource,
            recorder: Arc::clone(recorder),
            state: Mutex::default(),
        })
    }

    fn start_action(&self, expected: Duration) {
        lock(&self.state).due = Some(self.recorder.clock().now() + nanos(expected));
    }

    fn finish_action(&self) {
        let now = self.recorder.clock().now();
        let mut state = lock(&self.state);
        let Some(period) = state.due.take().and_then(|due| stall_period(due, now)) else {
            return;
        };
        state.past.push(period);
        drop(state);
        let lasted = period.1 - period.0;
        tracing::warn!(
            "the {} stalled for {} ms",
            self.resource,
            lasted / 1_000_000
        );
        record_stall(&self.recorder, self.resource, lasted);
    }

    /// All stalls, including an ongoing one.
    fn periods(&self, now: Nanos) -> Vec<(Nanos, Nanos)> {
        let state = lock(&self.state);
        let ongoing = state.due.and_then(|due| stall_period(due, now));
        state.past.iter().copied().chain(ongoing).collect()
    }
}

/// What remains of a time limit. Stalls extend it, to at most [`EXTENSION_MAX`] times its length.
pub(in crate::run) fn time_left(limit: Duration, elapsed: Nanos, stalled: Nanos) -> Duration {
    let extended = limit.saturating_add(Duration::from_nanos(stalled));
    extended
        .min(limit.saturating_mul(EXTENSION_MAX))
        .saturating_sub(Duration::from_nanos(elapsed))
}

fn record_stall(recorder: &Recorder, resource: &str, lasted: Nanos) {
    let resource = resource.into();
    let stall = MachineStall {
        what: resource,
        lasted,
    };
    recorder.record(Process::Nemesis, None, EventBody::Machine(stall));
}

/// The period from `due` to `now`, if it is long enough to count as a stall.
fn stall_period(due: Nanos, now: Nanos) -> Option<(Nanos, Nanos)> {
    (now >= due + nanos(STALL_MIN)).then_some((due, now))
}

impl StallMonitor {
    /// Begins to watch the controller's timers.
    pub(crate) fn watch(recorder: &Arc<Recorder>) -> Self {
        let [processor, disk] =
            [MachineStall::PROCESSOR, "disk"].map(|resource| StallProbe::new(resource, recorder));
        let probe = Arc::clone(&processor);
        let timer = tokio::spawn(async move {
            loop {
                probe.start_action(PROBE_INTERVAL);
                tokio::time::sleep(PROBE_INTERVAL).await;
                probe.finish_action();
            }
        });
        Self {
            recorder: Arc::clone(recorder),
            probes: [processor, disk],
            timer: timer.abort_handle(),
            disk: None,
            nodes: None,
        }
    }

    /// Begins to watch the disk of the run directory.
    pub(crate) fn watch_disk(&mut self, dir: &RunDir) -> std::io::Result<()> {
        let [_, disk] = &self.probes;
        // The file has no name, and is removed when it is closed.
        let file = tempfile::tempfile_in(dir.path())?;
        let (stop_disk, stop_signal) = channel::<()>();
        let probe = Arc::clone(disk);
        // A write to a stalled disk cannot be interrupted, so this thread is never joined.
        std::thread::Builder::new()
            .name("disk-pulse".into())
            .spawn(move || {
                while stop_signal.recv_timeout(PROBE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    probe.start_action(Duration::ZERO);
                    let written = append_and_sync(&file);
                    probe.finish_action();
                    if let Err(e) = written {
                        tracing::warn!("cannot monitor the disk any longer: {e}");
                        return;
                    }
                }
            })?;
        self.disk = Some(stop_disk);
        Ok(())
    }

    /// Begins to measure how long the nodes of a cluster wait for a processor.
    pub(crate) fn watch_nodes(&mut self, cluster: &Arc<Cluster>) -> std::io::Result<()> {
        let starvation = StarvationTracker::of(cluster, self.now());
        let monitor = Arc::new(StarvationMonitor {
            recorder: Arc::clone(&self.recorder),
            state: Mutex::new((starvation, StarvationPeriods::default())),
        });
        let (stop, stop_signal) = channel::<()>();
        self.nodes = Some((Arc::clone(&monitor), stop));
        std::thread::Builder::new()
            .name("starvation".into())
            .spawn(move || {
                let (clock, mut pause) = (monitor.recorder.clock(), MEASURE_INTERVAL);
                while stop_signal.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                    let started_at = clock.now();
                    monitor.update_periods(false);
                    pause = rest(MEASURE_INTERVAL, clock.now() - started_at);
                }
            })?;
        Ok(())
    }

    pub(crate) fn now(&self) -> Nanos {
        self.recorder.clock().now()
    }

    /// The time remaining of the limit `bound`, which started at `from`. See [`time_left`].
    pub(crate) fn left(&self, from: Nanos, bound: Duration) -> Duration {
        let (now, stalled) = self.stalled_since(from);
        time_left(bound, now.saturating_sub(from), stalled)
    }

    /// The time since `from`, not counting stalls.
    pub(crate) fn elapsed_since(&self, from: Nanos) -> Duration {
        let (now, stalled) = self.stalled_since(from);
        Duration::from_nanos(now.saturating_sub(from).saturating_sub(stalled))
    }

    /// The time now, and for how long the machine has stalled since `from`.
    fn stalled_since(&self, from: Nanos) -> (Nanos, Nanos) {
        let nodes = self.nodes.as_ref();
        let mut periods = nodes.map_or_else(Vec::new, |(monitor, _)| monitor.update_periods(false));
        let now = self.now();
        periods.extend(self.probes.iter().flat_map(|probe| probe.periods(now)));
        // The periods of different probes may overlap, so take their union.
        (now, covered(periods, from, now))
    }
}

impl Drop for StallMonitor {
    fn drop(&mut self) {
        self.timer.abort();
        if let Some((monitor, _)) = &self.nodes {
            monitor.update_periods(true);
        }
        for probe in &self.probes {
            probe.finish_action();
        }
    }
}

fn append_and_sync(mut file: &File) -> std::io::Result<()> {
    file.write_all(b"tribunal")?;
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribunal_results::history::journal::{self, JournalHeader};

    fn recorder() -> (tempfile::TempDir, Arc<Recorder>) {
        let dir = tempfile::tempdir().unwrap();
        let header = JournalHeader::new(None, vec!["n1".into()]);
        let path = dir.path().join("history.jsonl");
        let recorder =
            Recorder::create(&path, &header, crate::program::clock::RunClock::start()).unwrap();
        (dir, Arc::new(recorder))
    }

    #[tokio::test]
    async fn a_stalled_runtime_is_recorded_and_extends_the_deadline() {
        let (dir, recorder) = recorder();
        let run = RunDir::at(dir.path());
        let stalls = StallMonitor::watch(&recorder);
        // The first tick has begun.
        tokio::time::sleep(Duration::from_millis(20)).await;
        let since = stalls.now();
        // Blocking the runtime's only thread looks like a starved CPU.
        #[expect(
            clippy::disallowed_methods,
            reason = "the test blocks the thread on purpose, to cause a stall"
        )]
        std::thread::sleep(Duration::from_millis(1_000));
        // 1,000 ms have passed of 1,500, but about 800 of them did not count.
        let left = stalls.left(since, Duration::from_millis(1_500));
        assert!(left > Duration::from_millis(1_100), "{left:?}");
        assert!(left < Duration::from_millis(1_500), "{left:?}");
        // The extension is capped at four times the bound, which has passed.
        let none = stalls.left(since, Duration::from_millis(200));
        assert!(none.is_zero(), "{none:?}");
        drop(stalls);
        let last = recorder.clock().now();
        recorder.close().unwrap();
        let file = std::fs::read(run.history()).unwrap();
        let history = journal::read(file.as_slice()).unwrap().history;
        let stalled = history.stood_still(0, last);
        assert!(
            (500_000_000..last).contains(&stalled),
            "{stalled} of {last}"
        );
    }

    #[test]
    fn a_short_delay_is_no_stall_but_an_ongoing_one_counts() {
        let (_dir, recorder) = recorder();
        let probe = StallProbe::new("disk", &recorder);
        probe.start_action(Duration::ZERO);
        probe.finish_action();
        let now = recorder.clock().now();
        assert_eq!(probe.periods(now), []);
        probe.start_action(Duration::ZERO);
        let started_at = lock(&probe.state).due.unwrap();
        assert_eq!(probe.periods(started_at + 499_000_000), []);
        let later = started_at + 3_000_000_000;
        assert_eq!(probe.periods(later), [(started_at, later)]);
        probe.finish_action();
        assert_eq!(probe.periods(later), []);
    }
}
