//! What a run is given besides its plan, what it returns, and how long its phases take.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::watch;
use tribunal_nemesis::fabric::switch::PrivateNetwork;
use tribunal_results::RunVerdict;
use tribunal_results::run::{RunDir, RunInfo};

use super::standstill::ReseedCallback;
use super::status::StatusDisplay;
use crate::program::clock::RunClock;
use crate::program::runtime;
use crate::suite::plan::Plan;

const FABRIC_THREADS: usize = 2;

/// What a run is given besides its plan.
pub struct RunContext {
    /// Where run directories go: `<out>/<suite>/<run>`.
    pub out: PathBuf,
    /// The command line, for the record.
    pub command: Vec<String>,
    /// The command that repeats the run.
    pub reproduce: String,
    pub profile: Option<String>,
    /// Turns true when the user wants to stop.
    pub stop: watch::Receiver<bool>,
    /// Whether to pause all nodes at the first anomaly.
    pub fail_fast: bool,
    /// The runtime that carries bytes between nodes.
    pub fabric: Handle,
    /// The network namespace of this process, which a network switch needs, or why there is none.
    pub private: Result<PrivateNetwork, String>,
}

#[derive(Clone, Copy)]
pub(super) struct ActiveRun<'a> {
    pub(super) plan: &'a Plan,
    pub(super) dir: &'a RunDir,
    pub(super) context: &'a RunContext,
    pub(super) status: &'a StatusDisplay,
    /// What is appended to all keys, after a hyphen.
    pub(super) key_suffix: Option<&'a str>,
}

/// Lets the deterministic machine change a run while it goes on.
pub(super) trait RunHooks {
    /// The nodes are ready. May return another plan for the rest of the run.
    fn ready(&self) -> anyhow::Result<Option<Plan>>;
    /// Registers a part of the run that makes random choices.
    fn on_reseed(&self, callback: ReseedCallback);
}

impl RunHooks for () {
    fn ready(&self) -> anyhow::Result<Option<Plan>> {
        Ok(None)
    }

    fn on_reseed(&self, _: ReseedCallback) {}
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

/// The runtimes of a controller. Bytes between nodes have threads of their own, so that they never
/// delay the scheduler, which drives clients and takes timestamps on a single thread.
#[derive(Debug)]
pub struct ControllerRuntimes {
    /// Carries bytes between nodes.
    pub fabric: Runtime,
    /// Does everything else, on the thread that blocks on it.
    pub scheduler: Runtime,
}

impl ControllerRuntimes {
    pub fn start() -> anyhow::Result<Self> {
        let fabric = Builder::new_multi_thread()
            .worker_threads(FABRIC_THREADS)
            .thread_name("fabric")
            .enable_all()
            .build()
            .context("cannot start threads")?;
        let scheduler = runtime()?;
        Ok(Self { fabric, scheduler })
    }
}

#[derive(Debug)]
pub(super) struct PhaseTimer {
    clock: RunClock,
    /// The name of each phase, and its length in milliseconds.
    phases: Vec<(String, f64)>,
}

impl PhaseTimer {
    pub(super) fn start() -> Self {
        Self {
            clock: RunClock::start(),
            phases: Vec::new(),
        }
    }

    pub(super) async fn during<T>(&mut self, name: &str, phase: impl Future<Output = T>) -> T {
        let from = self.clock.now();
        let result = phase.await;
        self.phases.push((name.into(), ms(self.clock.now() - from)));
        result
    }

    pub(super) fn into_phases(self) -> Vec<(String, f64)> {
        self.phases
    }

    /// Adds phases that were measured elsewhere.
    pub(super) fn add(&mut self, phases: Vec<(String, f64)>) {
        self.phases.extend(phases);
    }

    /// Writes the phases into the record. Overhead is the time outside the planned time.
    pub(super) fn finish(self, info: &mut RunInfo, workload: Duration) {
        let took = |phase: &str| {
            let found = self.phases.iter().find(|(name, _)| name == phase);
            found.map_or(0.0, |(_, took)| *took)
        };
        let useful = took("workload").min(workload.as_secs_f64() * 1e3) + took("finale");
        info.overhead_ms = (ms(self.clock.now()) - useful).max(0.0);
        info.phases = self.phases;
    }
}

#[expect(clippy::cast_precision_loss, reason = "a report shows three digits")]
fn ms(nanos: u64) -> f64 {
    (nanos / 1_000) as f64 / 1e3
}
