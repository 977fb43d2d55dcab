//! The child's side of `child_process`: enters a private network, and records a plan.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tokio::sync::watch;
use tribunal_nemesis::fabric::switch::{self, PrivateNetwork};
use tribunal_results::run::{KEY_SUFFIX, RunDir, RunInfo};

use super::child_process::ChildReport;
use crate::program::pages::map_large_allocations;
use crate::program::secrets;
use crate::run::context::environment::ActiveRun;
use crate::run::context::logging;
use crate::run::context::recorded::{RecordedRun, RecordingKind, SetupStage};
use crate::run::context::requests;
use crate::run::context::status::StatusDisplay;
use crate::run::context::{ControllerRuntimes, PhaseTimer, RunContext};
use crate::run::recorder::redact;
use crate::run::recording::record_here;
use crate::run::step2_start::local::LocalMachine;
use crate::{record, suite};

/// Moves this process to a private network, or says why nodes cannot have literal ports on this machine.
pub(crate) fn enter_network_for_mirrors() -> Result<PrivateNetwork, String> {
    switch::enter_private_network().map_err(|refusal| {
        let reason = refusal.cause_and_remedy();
        format!("`client_ports` and `working_dir` are unavailable: {reason}")
    })
}

pub(crate) struct ChildRecording {
    pub(crate) dir: RunDir,
    pub(crate) plan: PathBuf,
    /// Otherwise, the nodes' ports are mirrored.
    pub(crate) needs_switch: bool,
    pub(crate) kind: RecordingKind,
    pub(crate) is_quiet: bool,
    pub(crate) fail_fast: bool,
}

impl ChildRecording {
    /// Enters a private network namespace, which requires a single-threaded process, records the plan,
    /// and writes the outcome to `report`. `watch_stop` creates the stop signal, inside a tokio runtime.
    pub(crate) fn run(
        &self,
        report: &Path,
        watch_stop: fn() -> std::io::Result<watch::Receiver<bool>>,
    ) -> anyhow::Result<()> {
        let phases = PhaseTimer::start();
        let entered = if self.needs_switch {
            switch::enter().map_err(|refusal| format!("{refusal:#}"))
        } else {
            enter_network_for_mirrors()
        };
        let recorded = match entered {
            Ok(private) => self
                .record(private, watch_stop, &phases)
                .unwrap_or_else(|error| RecordedRun::from_error(&error)),
            Err(refusal) => RecordedRun {
                stage: SetupStage::NoSwitch,
                ..RecordedRun::from_error(&anyhow::anyhow!(refusal))
            },
        };
        let outcome = ChildReport {
            recorded,
            phases: phases.phases(),
        };
        Ok(std::fs::write(report, serde_json::to_vec(&outcome)?)?)
    }

    /// Loads the plan, sets up logging and runtimes as a controller would, and runs steps 2 to 5. The
    /// result is masked, so that it can be passed to the parent process.
    fn record(
        &self,
        private: PrivateNetwork,
        watch_stop: fn() -> std::io::Result<watch::Receiver<bool>>,
        phases: &PhaseTimer,
    ) -> anyhow::Result<RecordedRun> {
        let plan = suite::load_recorded_to_run(&self.plan)?.context("the plan has no run")?;
        let dir = &self.dir;
        let info: RunInfo = record::read_json(&dir.info())?;
        secrets::mark_public(&dir.path().display().to_string());
        logging::start();
        logging::to_file(&dir.log());
        map_large_allocations();
        let ControllerRuntimes { fabric, scheduler } = ControllerRuntimes::start()?;
        let context = RunContext {
            out: dir.path().into(),
            command: Vec::new(),
            reproduce: String::new(),
            profile: None,
            stop: fabric.block_on(async { watch_stop() })?,
            fail_fast: self.fail_fast,
            fabric: fabric.handle().clone(),
            private: Ok(private),
        };
        let status = StatusDisplay::new(&plan.name, self.is_quiet);
        let run = ActiveRun {
            environment: &LocalMachine,
            plan: &plan,
            dir,
            context: &context,
            status: &status,
            phases,
            key_suffix: info.machine.get(KEY_SUFFIX).map(String::as_str),
            exchanges: None,
            startup_watcher: None,
        };
        let mut recorded = scheduler.block_on(record_here(run, self.kind));
        status.phase("done");
        // The hashes of requests must not leave this process, so it writes their log itself. The controller
        // deletes that log if the run passes.
        if !recorded.is_clean_baseline() {
            requests::write_log(dir, std::mem::take(&mut recorded.requests));
        }
        for exchange in &mut recorded.exchanges {
            exchange.request = redact::quote_masked(&exchange.request);
            exchange.response = redact::quote_masked(&exchange.response);
        }
        Ok(recorded)
    }
}
