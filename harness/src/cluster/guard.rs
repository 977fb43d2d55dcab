//! The guard: a small process that kills every node when the controller ends, even by SIGKILL.
//!
//! The controller holds the write end of a pipe that is the guard's stdin. If the pipe closes
//! without the line `done`, the guard kills every process group that it watches, and every process
//! with the run's marker in its environment, until none is left. Its stdout is the socket that
//! reserves the run's [`AddressBlock`](super::AddressBlock), so no other run can take the block
//! until then. The guard leads its own session and ignores terminal signals.
//!
//! Commands that start processes outside of a run have a [`CleanupGuard`]: the same guard, without
//! a block.
//!
//! The first line on the pipe is `run MARKER`. `+GROUP` and `-GROUP` watch and forget a process
//! group. `*PATH` names a run whose logs to mask when all processes are gone, unless `alive`
//! follows. The secrets arrive as JSON arrays.
//!
//! However the run ends, the guard removes its files in `/dev/shm`, and names on stderr those that it leaves.
//!
//! The guard waits for reapers instead of killing them, since only they can find all their descendants.
//! It also spares the guard and the sweeper of a trial that it kills, which clean up after that trial.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, PipeWriter, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::sys::signal::{SigHandler, Signal, signal};
use nix::unistd::setsid;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;
use tribunal_results::run::RunDir;

use super::error::ClusterError;
use super::ownership::RUN_VARIABLE;
use super::procfs::{self, kill_group, kill_process};
use super::shared_files::SharedFiles;
use crate::program::{lock, secrets, terminal};
use crate::record::seal::{mark_unmasked, seal_output};

/// The guard prints this on stderr when it is ready, followed by the path of its executable.
const READY_PREFIX: &str = "watching as ";
/// Begins the note about a file that a run may have created, but did not remove.
pub(crate) const LEFT_BEHIND: &str = "not removed, since the run may not own it: ";
/// The timeout for the guard to start, and to exit.
const GUARD_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of rounds in which the guard kills remaining processes. With the pause
/// between rounds, they take three seconds in all.
const ROUNDS: usize = 150;
const PAUSE_MS: u16 = 20;

#[derive(Debug)]
pub(super) struct GuardProcess {
    pipe: Arc<Mutex<Option<PipeWriter>>>,
    process: Mutex<Option<Child>>,
}

impl GuardProcess {
    /// Runs `program` with the subcommand `guard`, and waits until the guard is ready. The guard
    /// keeps `lock`, the socket that reserves the run's addresses, open until it exits.
    pub(super) async fn spawn(
        program: &Path,
        marker: &str,
        lock: OwnedFd,
    ) -> Result<Self, ClusterError> {
        let failed = |reason: String| ClusterError::Guard {
            program: program.to_owned(),
            reason,
        };
        let (mut process, mut pipe) =
            spawn_guard(program, lock).map_err(|error| failed(error.to_string()))?;
        let greeting = match timeout(GUARD_TIMEOUT, read_first_line(&mut process)).await {
            Ok(greeting) => greeting,
            Err(_) => format!("it did not answer within {GUARD_TIMEOUT:?}"),
        };
        let Some(executable) = greeting.strip_prefix(READY_PREFIX).map(Path::new) else {
            let _ = process.start_kill();
            return Err(failed(greeting));
        };
        // `program` may be a bare name or a wrapper script. Printing garbles a path that is not UTF-8.
        let executable = if executable.is_file() {
            executable
        } else {
            program
        };
        super::reaper::enable(executable).map_err(|error| failed(error.to_string()))?;
        writeln!(pipe, "run {marker}").map_err(|error| failed(error.to_string()))?;
        Ok(Self {
            pipe: Arc::new(Mutex::new(Some(pipe))),
            process: Mutex::new(Some(process)),
        })
    }

    /// Tells the guard to kill this process group if the controller dies.
    pub(super) fn watch_group(&self, group: u32) {
        self.send_line(&format!("+{group}\n"));
    }

    /// Stops watching a process group. Must be called once the group is gone, since its id may be
    /// reused.
    pub(super) fn unwatch_group(&self, group: u32) {
        self.send_line(&format!("-{group}\n"));
    }

    /// Tells the guard to finish and mask the logs of the run if the controller dies, and marks them as
    /// unmasked until then.
    pub(super) fn seal_after_death(&self, dir: &RunDir) -> io::Result<()> {
        secrets::share_secrets(Arc::downgrade(&self.pipe));
        self.send_path('*', dir.path());
        mark_unmasked(dir)
    }

    fn send_path(&self, command: char, directory: &Path) {
        let path = std::path::absolute(directory).unwrap_or_default();
        // The pipe protocol is line-based text, so a path must be UTF-8 and have no newline.
        if let Some(path) = path.to_str().filter(|path| !path.contains('\n')) {
            self.send_line(&format!("{command}{path}\n"));
        }
    }

    /// Closes the pipe, which makes the guard kill all remaining processes.
    pub(super) fn close_pipe(&self) {
        if let Some(mut pipe) = lock(&self.pipe).take()
            && !std::thread::panicking()
        {
            // This process masks the files itself.
            let _guard_may_have_exited = pipe.write_all(b"alive\n");
        }
    }

    /// Tells the guard that all nodes have stopped, and waits for it to exit. Returns an error
    /// message if the guard failed.
    pub(super) async fn dismiss(&self) -> Option<String> {
        self.send_line("done\n");
        self.clean_up_and_wait().await
    }

    /// Makes the guard kill all remaining processes, and waits for it to exit. Returns its error,
    /// if any.
    async fn clean_up_and_wait(&self) -> Option<String> {
        self.close_pipe();
        let mut process = lock(&self.process).take()?;
        let exit = async {
            report_left_files(&mut process).await;
            process.wait().await
        };
        match timeout(GUARD_TIMEOUT, exit).await {
            Ok(Ok(status)) if status.success() => None,
            Ok(Ok(status)) => Some(format!("the guard process exited early: {status}")),
            Ok(Err(error)) => Some(format!("cannot wait for the guard process: {error}")),
            Err(_) => {
                let _ = process.kill().await;
                Some(format!(
                    "the guard process did not exit within {GUARD_TIMEOUT:?} and was killed"
                ))
            }
        }
    }

    /// Writes a line to the guard's pipe. A failure is only logged, since waiting for the guard
    /// reports it later.
    fn send_line(&self, line: &str) {
        // The pipe is unlocked before logging, which locks the secrets.
        let written = lock(&self.pipe)
            .as_mut()
            .map(|pipe| pipe.write_all(line.as_bytes()));
        if let Some(Err(error)) = written {
            tracing::warn!("cannot send {line:?} to the guard process: {error}");
        }
    }
}

/// Kills the processes that a Tribunal subcommand starts outside of a run. The clean-up happens when
/// this guard is ended or dropped, and also when Tribunal is killed.
#[derive(Debug)]
pub struct CleanupGuard {
    guard: GuardProcess,
    id: String,
}

impl CleanupGuard {
    /// Starts the guard.
    ///
    /// # Errors
    /// If it cannot be started.
    pub async fn start() -> Result<Self, ClusterError> {
        let id = format!("command-{}-0", std::process::id());
        let failed = |cause| ClusterError::Prepare {
            path: "/dev/null".into(),
            cause,
        };
        let program = std::env::current_exe().map_err(failed)?;
        let null = File::open("/dev/null").map_err(failed)?;
        let marker = format!("{RUN_VARIABLE}={id}");
        let guard = GuardProcess::spawn(&program, &marker, null.into()).await?;
        Ok(Self { guard, id })
    }

    /// The environment variable and value that each guarded process must have.
    pub fn mark(&self) -> (String, String) {
        (RUN_VARIABLE.into(), self.id.clone())
    }

    /// Kills the guarded processes now. Returns an error message if the guard failed.
    pub async fn end(self) -> Option<String> {
        self.guard.clean_up_and_wait().await
    }
}

#[expect(
    unsafe_code,
    reason = "`pre_exec` is needed to start a session and ignore signals in the child"
)]
fn spawn_guard(program: &Path, lock: OwnedFd) -> io::Result<(Child, PipeWriter)> {
    let (stdin, pipe) = io::pipe()?;
    let mut command = Command::new(program);
    command
        .arg("guard")
        .current_dir("/")
        .env_remove(RUN_VARIABLE);
    command
        .stdin(stdin)
        .stdout(Stdio::from(lock))
        .stderr(Stdio::piped());
    // SAFETY: only async-signal-safe calls (setsid, sigaction) on constants, and no allocation.
    unsafe {
        command.pre_exec(|| {
            setsid()?;
            for ignored in [
                Signal::SIGINT,
                Signal::SIGTERM,
                Signal::SIGHUP,
                Signal::SIGQUIT,
            ] {
                signal(ignored, SigHandler::SigIgn)?;
            }
            Ok(())
        });
    }
    Ok((command.spawn()?, pipe))
}

async fn read_first_line(process: &mut Child) -> String {
    let Some(stderr) = process.stderr.as_mut() else {
        return String::new();
    };
    let mut line = String::new();
    let mut stderr = BufReader::new(stderr.take(4096));
    match stderr.read_line(&mut line).await {
        Ok(0) => "it exited without output".into(),
        Ok(_) => line.trim_end().into(),
        Err(error) => error.to_string(),
    }
}

async fn report_left_files(process: &mut Child) {
    let Some(stderr) = process.stderr.take() else {
        return;
    };
    let mut lines = BufReader::new(stderr).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        tracing::warn!("{line}");
        note!("{line}");
    }
}

/// Runs the guard: `tribunal guard`. To be called before any thread is started.
pub fn guard_main() -> ExitCode {
    let executable = std::env::current_exe().unwrap_or_default();
    // Without inotify, no file is known to be the run's, and all stay.
    let (mut shared_files, mut tracker) = (SharedFiles::watch().ok(), None);
    terminal::print_diagnostic(format_args!("{READY_PREFIX}{}", executable.display()));
    let mut watched = CleanupTargets::default();
    let is_dismissed = read_whole_lines(io::stdin().lock()).any(|line| {
        watched.apply_command(&line);
        if let Some(marker) = &watched.marker
            && let Some(files) = shared_files.take()
        {
            tracker = files.track(marker.clone()).ok();
        }
        line == "done"
    });
    let mut code = ExitCode::SUCCESS;
    if !is_dismissed {
        code = watched.clean_up();
        watched
            .unmasked
            .iter()
            .for_each(|path| seal_output(&RunDir::at(path)));
    }
    for path in tracker.into_iter().flat_map(|it| it.clean_up()) {
        terminal::print_diagnostic(format_args!("{LEFT_BEHIND}{}", path.display()));
    }
    code
}

/// Leaves out a line that the controller was killed in. A part of a command could name the processes
/// of others.
fn read_whole_lines(mut input: impl BufRead) -> impl Iterator<Item = String> {
    std::iter::from_fn(move || {
        let mut line = String::new();
        input.read_line(&mut line).ok()?;
        (line.pop() == Some('\n')).then_some(line)
    })
}

#[derive(Debug, Default, PartialEq, Eq)]
struct CleanupTargets {
    marker: Option<String>,
    groups: BTreeSet<u32>,
    unmasked: BTreeSet<PathBuf>,
}

impl CleanupTargets {
    /// Applies one line of the pipe protocol. Ignores the groups 0 and 1, which `killpg` takes for
    /// the caller's group and for all processes.
    fn apply_command(&mut self, line: &str) {
        let group = |text: &str| text.parse().ok().filter(|&group| group > 1);
        if let Some(marker) = line.strip_prefix("run ") {
            self.marker = Some(marker.to_owned());
        } else if let Some(group) = line.strip_prefix('+').and_then(group) {
            self.groups.insert(group);
        } else if let Some(group) = line.strip_prefix('-').and_then(group) {
            self.groups.remove(&group);
        } else if let Some(path) = line.strip_prefix('*').map(Path::new)
            && path.is_absolute()
        {
            self.unmasked.insert(path.to_owned());
        } else if line == "alive" {
            self.unmasked.clear();
        } else if line.starts_with('[') {
            secrets::receive_secrets(line);
        }
    }

    /// Kills the watched processes repeatedly, until two consecutive rounds find none. A single
    /// round can miss a process that is forking.
    fn clean_up(&self) -> ExitCode {
        let mut clean_rounds = 0;
        for _ in 0..ROUNDS {
            clean_rounds = if self.run_cleanup_round() {
                clean_rounds + 1
            } else {
                0
            };
            if clean_rounds == 2 {
                return ExitCode::SUCCESS;
            }
            let _ = nix::poll::poll(&mut [], PAUSE_MS);
        }
        ExitCode::FAILURE
    }

    /// Kills all remaining processes. Returns true if no process was left.
    fn run_cleanup_round(&self) -> bool {
        for &group in &self.groups {
            kill_group(group);
        }
        let marked = self
            .marker
            .as_deref()
            .map(procfs::processes_with_env)
            .unwrap_or_default();
        for &pid in &marked {
            if !procfs::is_reaper(pid) && !procfs::is_cleanup_process(pid) {
                kill_process(pid);
            }
        }
        let mut groups = self.groups.iter();
        marked.is_empty() && groups.all(|&group| procfs::group_members(group).is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_watched_until_they_are_gone() {
        let mut watched = CleanupTargets::default();
        for line in ["run X=1", "+20", "+30", "-20"] {
            watched.apply_command(line);
        }
        assert_eq!(watched.marker.as_deref(), Some("X=1"));
        assert_eq!(watched.groups, BTreeSet::from([30]));
    }

    #[test]
    fn no_part_of_a_line_is_a_command() {
        let commands = "run X=command-12-0\n+2345\n*/runs/a\n";
        for end in 0..=commands.len() {
            let sent = &commands[..end];
            let lines = Vec::from_iter(read_whole_lines(sent.as_bytes()));
            let whole = commands.lines().take(sent.matches('\n').count());
            assert_eq!(lines, Vec::from_iter(whole), "{sent:?}");
        }
    }

    #[test]
    fn lines_that_would_hit_others_are_ignored() {
        let mut watched = CleanupTargets::default();
        for line in ["+0", "+1", "+-1", "+", "", "7", "*", "*here"] {
            watched.apply_command(line);
        }
        assert_eq!(watched, CleanupTargets::default());
    }
}
