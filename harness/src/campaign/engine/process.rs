//! Runs each trial in its own process.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::Command;
use tokio::sync::watch;

use super::job_control::{JobControl, TrialGroup};
use super::jobs::processor_count;
use super::trial::{Execution, NOT_BEGUN, TrialExecutor, TrialRequest, TrialResult};
use crate::cluster::CleanupGuard;
use crate::cluster::guard::LEFT_BEHIND;
use crate::cluster::procfs::count_runnable_threads;
use crate::program::child::die_with_parent;
use crate::program::secrets;
use crate::program::suspension::{Heartbeat, time_suspended};
use crate::program::temporary::{TemporaryName, TemporaryPath};
use crate::suite::{self, plan::Plan};

pub(crate) struct ProcessExecutor {
    /// Holds the runs that are kept.
    out: PathBuf,
    /// Holds temporary suites and runs.
    scratch: TemporaryPath,
    guard: CleanupGuard,
    _job_control: JobControl,
    _heartbeat: Heartbeat,
}

impl ProcessExecutor {
    pub(crate) async fn start(out: &Path) -> anyhow::Result<Self> {
        let guard = CleanupGuard::start().await?;
        let scratch = TemporaryPath::create_directory(out, TemporaryName::HIDDEN)
            .with_context(|| format!("cannot create a directory in {}", out.display()))?;
        let out = out.to_owned();
        Ok(Self {
            out,
            scratch,
            guard,
            _job_control: JobControl::install().context("cannot listen for Ctrl-Z")?,
            _heartbeat: Heartbeat::start().context("cannot start a thread")?,
        })
    }

    pub(crate) async fn end(self) {
        if let Some(problem) = self.guard.end().await {
            tracing::warn!("{problem}");
        }
    }

    /// Returns the trial's temporary folder, and all its arguments.
    fn prepare(&self, request: TrialRequest) -> anyhow::Result<(TemporaryPath, Vec<OsString>)> {
        let folder = TemporaryPath::create_directory(&self.scratch, TemporaryName::HIDDEN)
            .context("cannot create a temporary directory")?;
        let (mut arguments, file) = (request.arguments, folder.join("trial.yaml"));
        if let Some(plan) = &request.plan {
            write_plan(&file, plan)?;
            arguments.insert(0, file.into());
        }
        let out = if request.is_disposable {
            &*folder
        } else {
            &self.out
        };
        arguments.extend(["--format", "json", "--quiet", "--out"].map(OsString::from));
        arguments.push(out.into());
        Ok((folder, arguments))
    }
}

impl TrialExecutor for ProcessExecutor {
    fn time_suspended(&self) -> Duration {
        time_suspended()
    }

    fn measure_load(&self) -> usize {
        count_runnable_threads() / processor_count()
    }

    fn execute(
        &self,
        request: TrialRequest,
        stop: watch::Receiver<bool>,
    ) -> Pin<Box<dyn Future<Output = Execution> + Send>> {
        let (prepared, mark) = (self.prepare(request), self.guard.mark());
        Box::pin(async move {
            match prepared {
                Ok((folder, arguments)) => {
                    (run_tribunal(arguments, mark, stop).await, Some(folder))
                }
                Err(error) => (Err(format!("{error:#}")), None),
            }
        })
    }
}

/// Writes a plan as a suite of one run.
pub(crate) fn write_plan(file: &Path, plan: &Plan) -> anyhow::Result<()> {
    let yaml = suite::plan_to_yaml(plan).context("cannot serialize the plan as YAML")?;
    std::fs::write(file, yaml).with_context(|| format!("cannot write {}", file.display()))
}

/// The kernel kills the child if the future is dropped, or the calling thread ends. The guard kills
/// the descendants that have inherited this `mark`.
async fn run_tribunal(
    arguments: Vec<OsString>,
    mark: (String, String),
    mut stop: watch::Receiver<bool>,
) -> TrialResult {
    let program = std::env::current_exe();
    let program = program.map_err(|e| format!("cannot find the path of this executable: {e}"))?;
    let mut command = Command::new(program);
    command
        .arg("run")
        .args(arguments)
        .envs(secrets::defined_variables())
        .envs([mark]);
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    // In its own process group, the child does not receive the terminal's Ctrl-C.
    command.stderr(Stdio::piped()).process_group(0);
    command.kill_on_drop(true);
    die_with_parent(&mut command);
    let child = command.spawn();
    let child = child.map_err(|e| format!("cannot start the run: {e}"))?;
    let pid = child.id();
    let _group = pid.and_then(TrialGroup::register);
    let output = child.wait_with_output();
    tokio::pin!(output);
    let output = tokio::select! {
        output = &mut output => output,
        true = async { stop.wait_for(|is_set| *is_set).await.is_ok() } => {
            if let Some(pid) = pid.and_then(|pid| i32::try_from(pid).ok()) {
                // The child may have exited already.
                let _ignored = kill(Pid::from_raw(pid), Signal::SIGTERM);
            }
            output.await
        }
    };
    let output = output.map_err(|e| format!("cannot wait for the run: {e}"))?;
    let text = String::from_utf8_lossy(&output.stderr);
    for line in text.lines().filter(|it| it.starts_with(LEFT_BEHIND)) {
        note!("{line}");
    }
    // The signal arrived before the child had installed its handler.
    if output.stdout.is_empty() && output.status.signal() == Some(Signal::SIGTERM as i32) {
        return Err(NOT_BEGUN.to_owned());
    }
    serde_json::from_slice(&output.stdout).map_err(|_| {
        // Without a result, the error or else the last line of standard error is the best explanation.
        let error = text.lines().rfind(|line| line.starts_with("error"));
        let last = error.or_else(|| text.lines().rfind(|line| !line.trim().is_empty()));
        last.unwrap_or("the run exited without any output")
            .to_owned()
    })
}
