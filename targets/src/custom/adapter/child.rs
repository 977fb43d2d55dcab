//! The operating-system process of an adapter, and the end of its standard error.

use std::io;
use std::ops::Deref;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::watch;
use tokio::time::timeout;
use tribunal_results::Reason;
use tribunal_results::history::usage::ADAPTER_ENDED;
use tribunal_results::text::cut;

use crate::target::lock_mutex;
use crate::target::output::PacedReader;
use crate::target::reaper::{PendingReaper, Reaper};

/// How many bytes at the end of an adapter's standard error are kept for error messages.
const STDERR_TAIL_MAX: usize = 1024;
/// How long to wait for the rest of the standard error after the adapter has ended.
const STDERR_DRAIN_TIMEOUT: Duration = Duration::from_millis(200);

/// The operating-system process of an adapter. Dropping this value kills the process and its
/// descendants.
#[derive(Debug)]
pub struct AdapterProcess {
    /// The reaper, if there is one, or else the adapter.
    child: Mutex<Child>,
    reaper: Option<Reaper>,
    group: Option<Pid>,
}

impl AdapterProcess {
    pub(super) fn spawn(
        argv: &[String],
        env: &[(String, String)],
    ) -> io::Result<(Self, (ChildStdin, ChildStdout), StderrTail)> {
        let (program, args) = argv
            .split_first()
            .ok_or_else(|| io::Error::other("the adapter's command is empty"))?;
        let mut command = Command::new(program);
        command
            .args(args)
            .envs(crate::target::no_proxy::variables())
            .envs(env.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            // Start the adapter in its own process group, so that killing the group also kills the
            // adapter's child processes.
            .process_group(0)
            .kill_on_drop(true);
        let reaper = PendingReaper::insert(&mut command)?;
        let mut child = command
            .spawn()
            .map_err(|e| io::Error::new(e.kind(), format!("cannot start {program}: {e}")))?;
        let missing = || io::Error::other("cannot open the adapter's standard streams");
        let stdin = child.stdin.take().ok_or_else(missing)?;
        let stdout = child.stdout.take().ok_or_else(missing)?;
        let stderr = child.stderr.take().ok_or_else(missing)?;
        let stderr = StderrTail::collect(stderr);
        let reaper = reaper.map(PendingReaper::connect).transpose()?;
        let group = reaper.as_ref().map(Reaper::first_process).or(child.id());
        let life = Self {
            group: group.map(|id| Pid::from_raw(id.cast_signed())),
            reaper,
            child: Mutex::new(child),
        };
        Ok((life, (stdin, stdout), stderr))
    }

    pub(super) fn pid(&self) -> Option<u32> {
        Some(self.group?.as_raw().cast_unsigned())
    }

    /// Kills the process, and lets its reaper exit.
    pub(super) fn dismiss(&self) {
        self.kill();
        self.reaper.iter().for_each(Reaper::dismiss);
    }

    /// Kills the process and its group. The reaper then kills its other descendants.
    pub fn kill(&self) {
        let has_ended = self.has_ended();
        // The group id may be reused once its leader has been reaped.
        if let Some(group) = self.group.filter(|_| !has_ended) {
            // The group may be gone already.
            let _ = killpg(group, Signal::SIGKILL);
        }
    }

    /// Whether the process has exited.
    pub fn has_ended(&self) -> bool {
        (self.reaper.as_ref()).map_or_else(|| self.has_child_exited(), Reaper::has_program_ended)
    }

    /// A reaper stays until it is dismissed, if the adapter has left shared memory.
    pub(super) fn has_child_exited(&self) -> bool {
        let mut child = lock_mutex(&self.child);
        !matches!(child.try_wait(), Ok(None))
    }
}

impl Drop for AdapterProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Kills the process when it is dropped, although the pool may still hold a reference to it.
#[derive(Debug)]
pub(super) struct OwnedProcess(pub(super) Arc<AdapterProcess>);

impl Deref for OwnedProcess {
    type Target = AdapterProcess;

    fn deref(&self) -> &AdapterProcess {
        &self.0
    }
}

impl Drop for OwnedProcess {
    fn drop(&mut self) {
        self.0.kill();
    }
}

/// Enough of an adapter's standard error to mask its last [`STDERR_TAIL_MAX`] bytes.
#[derive(Debug)]
pub(super) struct StderrTail(watch::Receiver<Vec<u8>>);

impl StderrTail {
    fn collect(stderr: ChildStderr) -> Self {
        let (sender, receiver) = watch::channel(Vec::new());
        tokio::spawn(async move {
            let mut reader = PacedReader::new(stderr);
            while let Ok(Some(chunk)) = reader.read_chunk().await {
                sender.send_modify(|tail| {
                    tail.extend_from_slice(chunk);
                    tail.drain(..tail.len().saturating_sub(STDERR_TAIL_MAX + cut::MARGIN));
                });
            }
        });
        Self(receiver)
    }

    pub(super) async fn describe_exit(&self) -> Reason {
        // Wait only briefly for the rest: child processes of the adapter may keep the pipe open.
        let mut tail = self.0.clone();
        let end_of_file = async { while tail.changed().await.is_ok() {} };
        let _all = timeout(STDERR_DRAIN_TIMEOUT, end_of_file).await;
        let text = match cut::keep_tail(&self.0.borrow(), STDERR_TAIL_MAX).trim() {
            "" => "the adapter exited without output on standard error".to_owned(),
            tail => format!("the adapter exited; its standard error ends with: {tail}"),
        };
        Reason::new(ADAPTER_ENDED, text)
    }
}
