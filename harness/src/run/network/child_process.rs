//! Records a run on the switch or with mirrored ports, although the controller is not in a private network.
//!
//! A process can enter such a network only at its start, and never leave it. So a child process records into
//! the run's directory, and the controller judges that record as usual.

use std::io::Write as _;
use std::process::Stdio;

use anyhow::Context as _;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use tokio::process::Command;
use tribunal_nemesis::fabric::FabricKind;

use crate::program::child::die_with_parent;
use crate::program::secrets;
use crate::program::temporary::{PRIVATE, TemporaryName, TemporaryPath};
use crate::run::context::environment::ActiveRun;
use crate::run::context::recorded::{RecordedRun, RecordingKind};
use crate::run::context::unless_stopped;
use crate::suite::plan_to_yaml;

/// What the child process prints.
#[derive(Serialize, Deserialize)]
pub(super) struct ChildReport {
    pub(super) recorded: RecordedRun,
    pub(super) phases: Vec<(String, f64)>,
}

/// Records a plan that needs a private network, in a child process.
pub(super) async fn record_in_child(run: ActiveRun<'_>, kind: RecordingKind) -> RecordedRun {
    match run.status.hide_during(run_child(run, kind)).await {
        Ok(report) => {
            run.phases.add_phases(report.phases);
            report.recorded
        }
        Err(error) => {
            let mut recorded = RecordedRun::from_error(&error);
            // A signal may have ended the child before it could handle it.
            if *run.context.stop.borrow() {
                recorded.ending.error = None;
                recorded.ending.interrupted = true;
            }
            recorded
        }
    }
}

async fn run_child(run: ActiveRun<'_>, kind: RecordingKind) -> anyhow::Result<ChildReport> {
    let name = TemporaryName {
        suffix: ".yaml",
        ..TemporaryName::HIDDEN
    };
    let (mut file, plan) = TemporaryPath::create_file(run.dir.path(), name, PRIVATE)?;
    file.write_all(plan_to_yaml(run.plan)?.as_bytes())?;
    let (_, report) = TemporaryPath::create_file(run.dir.path(), TemporaryName::HIDDEN, PRIVATE)?;
    let mut command = Command::new(run.plan.parts.program()?);
    command.arg("record-in-child");
    command.args([run.dir.path(), &plan, &report]);
    for (flag, is_set) in [
        ("--switch", run.plan.fabric == FabricKind::Switch),
        ("--baseline", kind == RecordingKind::Baseline),
        ("--quiet", run.status.is_quiet()),
        ("--fail-fast", run.context.fail_fast),
    ] {
        command.args(is_set.then_some(flag));
    }
    command.envs(secrets::defined_variables());
    command.stdout(Stdio::null()).kill_on_drop(true);
    die_with_parent(&mut command);
    let mut child = command
        .spawn()
        .context("cannot start the recording process")?;
    let status = match unless_stopped(&mut run.context.stop.clone(), child.wait()).await {
        Some(status) => status?,
        None => {
            if let Some(pid) = child.id().and_then(|pid| i32::try_from(pid).ok()) {
                // The child may have exited already.
                let _ignored = kill(Pid::from_raw(pid), Signal::SIGTERM);
            }
            child.wait().await?
        }
    };
    crate::record::read_json(&report)
        .with_context(|| format!("the recording process ended without a result ({status})"))
}
