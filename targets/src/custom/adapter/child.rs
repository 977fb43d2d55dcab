//! The operating-system process of an adapter, and its standard error.

use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::fs::{File, OpenOptions};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::watch;
use tokio::time::timeout;
use tribunal_results::Reason;
use tribunal_results::history::usage::ADAPTER_ENDED;
use tribunal_results::text::cut;
use tribunal_results::text::logged_error::find_final_error;

use crate::target::lock_mutex;
use crate::target::output::PacedReader;
use crate::target::reaper::{PendingReaper, Reaper};

/// The file in the directory of the clients that gets the standard error of all adapters.
pub const ADAPTER_LOG: &str = "adapters.log";
/// How many bytes at the end of an adapter's standard error are quoted in error messages.
const STDERR_TAIL_MAX: usize = 1024;
/// How many are searched for the message of a crash, which the stacks of all threads may follow.
const STDERR_SEARCHED_MAX: usize = 256 << 10;
/// A longer line is logged in parts.
const LINE_BYTES_MAX: usize = 64 << 10;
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
        log: Option<PathBuf>,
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
        let stderr = StderrTail::collect(stderr, log);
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

/// Appends whole lines to a file that all adapters share, so that their output does not mix within a line.
struct SharedLog {
    path: PathBuf,
    file: Option<File>,
    unfinished_line: Vec<u8>,
}

impl SharedLog {
    async fn open(path: &Path) -> io::Result<File> {
        tokio::fs::create_dir_all(path.with_file_name("")).await?;
        OpenOptions::new()
            .append(true)
            .create(true)
            .open(path)
            .await
    }

    async fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.unfinished_line.extend_from_slice(bytes);
        let end = match self.unfinished_line.iter().rposition(|byte| *byte == b'\n') {
            Some(at) => at + 1,
            None if self.unfinished_line.len() > LINE_BYTES_MAX => self.unfinished_line.len(),
            None => return Ok(()),
        };
        let lines = Vec::from_iter(self.unfinished_line.drain(..end));
        let file = match &mut self.file {
            Some(file) => file,
            closed => closed.insert(Self::open(&self.path).await?),
        };
        file.write_all(&lines).await?;
        file.flush().await
    }
}

/// Enough of an adapter's standard error to mask its last [`STDERR_SEARCHED_MAX`] bytes.
#[derive(Debug)]
pub(super) struct StderrTail(watch::Receiver<Vec<u8>>);

impl StderrTail {
    fn collect(stderr: ChildStderr, log: Option<PathBuf>) -> Self {
        const KEPT: usize = STDERR_SEARCHED_MAX + cut::MARGIN;
        let (sender, receiver) = watch::channel(Vec::new());
        let mut log = log.map(|path| SharedLog {
            path,
            file: None,
            unfinished_line: Vec::new(),
        });
        tokio::spawn(async move {
            let mut reader = PacedReader::new(stderr);
            while let Ok(Some(chunk)) = reader.read_chunk().await {
                sender.send_modify(|tail| {
                    tail.extend_from_slice(chunk);
                    // Moving the bytes for each chunk would cost too much.
                    if tail.len() > 2 * KEPT {
                        tail.drain(..tail.len() - KEPT);
                    }
                });
                if let Some(log) = &mut log {
                    // Keep reading if the disk is full: the adapter would otherwise block.
                    let _lost = log.append(chunk).await;
                }
            }
            if let Some(mut log) = log.filter(|log| !log.unfinished_line.is_empty()) {
                let _lost = log.append(b"\n").await;
            }
        });
        Self(receiver)
    }

    pub(super) async fn describe_exit(&self) -> Reason {
        // Wait only briefly for the rest: child processes of the adapter may keep the pipe open.
        let mut tail = self.0.clone();
        let end_of_file = async { while tail.changed().await.is_ok() {} };
        let _all = timeout(STDERR_DRAIN_TIMEOUT, end_of_file).await;
        let text = match quote_end(&self.0.borrow()).trim() {
            "" => "the adapter exited without output on standard error".to_owned(),
            tail => format!("the adapter exited; its standard error ends with: {tail}"),
        };
        Reason::new(ADAPTER_ENDED, text)
    }
}

/// The end of the output. If a long stack trace has pushed a crash out of that, the start of the crash.
fn quote_end(output: &[u8]) -> String {
    let text = cut::keep_tail(output, STDERR_SEARCHED_MAX);
    let lines = Vec::from_iter(text.lines());
    let crash = find_final_error(&lines).map(|at| lines[at..].join("\n"));
    match crash.filter(|crash| crash.len() > STDERR_TAIL_MAX) {
        Some(crash) => {
            let start = cut::keep_head(crash.as_bytes(), STDERR_TAIL_MAX);
            let whole_lines = start.rsplit_once('\n').map_or(&*start, |(lines, _)| lines);
            format!("{whole_lines}\n  …")
        }
        None => cut::keep_tail(output, STDERR_TAIL_MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_crash_keeps_its_message_and_the_log_gets_whole_lines() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("clients").join(ADAPTER_LOG);
        for (script, expected) in [
            (
                "echo 'panic: nil map'; echo 'goroutine 1:'; yes 'main.f()' | head -n 900",
                "panic: nil map",
            ),
            (
                "echo 'java.lang.Error: deep'; yes '\tat A.b(A.java:1)' | head -n 900",
                "Error: deep",
            ),
            (
                "echo 'KeyError: handled'; yes served | head -n 200; printf bye",
                "served\nbye",
            ),
        ] {
            let command = ["sh", "-c", &format!("exec >&2; {script}")].map(str::to_owned);
            let (_process, _, mut stderr) =
                AdapterProcess::spawn(&command, &[], Some(log.clone())).unwrap();
            while stderr.0.changed().await.is_ok() {}
            let text = stderr.describe_exit().await.text;
            assert!(
                text.contains(expected) && text.len() < 2 * STDERR_TAIL_MAX,
                "{text}"
            );
        }
        let text = std::fs::read_to_string(log).unwrap();
        assert_eq!(
            (text.lines().count(), text.ends_with("bye\n")),
            (2005, true)
        );
    }
}
