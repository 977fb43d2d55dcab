//! What all steps of a run share: its inputs besides the plan, its outcome, and the timing of its phases.
//!
//! | module | what it does |
//! |---|---|
//! | `execution` | the state of a run, from its directory to its report |
//! | `environment` | what one recording sees of the run, and its interface to the machine of the nodes |
//! | `recorded`, `requests` | the outcome of a recording, and its request log |
//! | `directory` | the run directory, with the plan and `run.json` |
//! | [`leftovers`] | finds and removes what killed runs have left behind |
//! | [`status`], [`logging`] | the progress display, and the log |

pub(crate) mod directory;
pub(super) mod environment;
pub(super) mod execution;
pub mod leftovers;
pub mod logging;
pub(super) mod recorded;
pub(super) mod requests;
pub mod status;

use std::path::PathBuf;
use std::sync::Mutex;

use anyhow::Context as _;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::watch;
use tribunal_nemesis::fabric::switch::PrivateNetwork;
use tribunal_results::RunVerdict;
use tribunal_results::run::{RunDir, RunInfo};

use crate::program::clock::RunClock;
use crate::program::{lock, new_runtime};

const FABRIC_THREADS_MAX: usize = 2;

/// The inputs of a run besides its plan.
#[derive(Clone)]
pub struct RunContext {
    /// Where run directories go: `<out>/<suite>/<run>`.
    pub out: PathBuf,
    /// The command line, for the record.
    pub command: Vec<String>,
    /// The command that repeats the run.
    pub reproduce: String,
    pub profile: Option<String>,
    /// Becomes true when the user interrupts the run.
    pub stop: watch::Receiver<bool>,
    /// Whether to pause all nodes at the first anomaly.
    pub fail_fast: bool,
    /// The tokio runtime that forwards network traffic between nodes.
    pub fabric: Handle,
    /// The network namespace of this process, which a network switch needs, or why there is none.
    pub private: Result<PrivateNetwork, String>,
}

/// A finished run, whatever its result.
#[derive(Debug)]
pub struct RunOutcome {
    pub dir: RunDir,
    pub info: RunInfo,
    pub verdict: RunVerdict,
    /// Whether the nodes were paused at the first anomaly.
    pub frozen: bool,
}

/// The runtimes of a controller. Traffic between nodes has its own threads, so that it never delays
/// the scheduler, which drives clients and takes timestamps on a single thread.
#[derive(Debug)]
pub struct ControllerRuntimes {
    /// The runtime that forwards network traffic between nodes.
    pub fabric: Runtime,
    /// The runtime for all other tasks. They run on the thread that calls `block_on`.
    pub scheduler: Runtime,
}

impl ControllerRuntimes {
    pub fn start() -> anyhow::Result<Self> {
        // Threads wake each other for every message, which pays only if they have cores to themselves.
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let fabric = Builder::new_multi_thread()
            .worker_threads((cores / 2).clamp(1, FABRIC_THREADS_MAX))
            .thread_name("fabric")
            .enable_all()
            .build()
            .context("cannot start threads")?;
        let scheduler = new_runtime()?;
        Ok(Self { fabric, scheduler })
    }
}

#[derive(Debug)]
pub(super) struct PhaseTimer {
    clock: RunClock,
    /// The name of each phase, and its length in milliseconds.
    phases: Mutex<Vec<(String, f64)>>,
}

impl PhaseTimer {
    pub(super) fn start() -> Self {
        Self {
            clock: RunClock::start(),
            phases: Mutex::default(),
        }
    }

    pub(super) async fn measure<T>(&self, name: &str, phase: impl Future<Output = T>) -> T {
        let started_at = self.clock.now();
        let result = phase.await;
        let millis = to_millis(self.clock.now() - started_at);
        lock(&self.phases).push((name.into(), millis));
        result
    }

    pub(super) fn phases(&self) -> Vec<(String, f64)> {
        lock(&self.phases).clone()
    }

    /// Adds phases that were measured elsewhere.
    pub(super) fn add_phases(&self, phases: Vec<(String, f64)>) {
        lock(&self.phases).extend(phases);
    }

    /// Stores the phase durations and the overhead in `info`. Overhead is all time except the
    /// workload and the operations after it.
    pub(super) fn write_to_info(&self, info: &mut RunInfo) {
        info.phases = self.phases();
        let millis_in = |phase: &str| {
            let entry = info.phases.iter().find(|(name, _)| name == phase);
            entry.map_or(0.0, |(_, millis)| *millis)
        };
        let useful_ms = millis_in("workload") + millis_in("recovery") + millis_in("finale");
        info.overhead_ms = (to_millis(self.clock.now()) - useful_ms).max(0.0);
    }
}

#[expect(
    clippy::cast_precision_loss,
    reason = "the lost precision is far below what a report shows"
)]
fn to_millis(nanos: u64) -> f64 {
    (nanos / 1_000) as f64 / 1e3
}

/// Runs `work`, or returns `None` if the user stops the run first.
pub(super) async fn unless_stopped<T>(
    stop: &mut watch::Receiver<bool>,
    work: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        biased;
        // If the sender is gone, this branch is disabled.
        Ok(_) = stop.wait_for(|stopped| *stopped) => None,
        output = work => Some(output),
    }
}
