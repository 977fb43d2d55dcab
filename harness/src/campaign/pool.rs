//! Starts the runs of all campaigns, each in a process of its own, several at a time.

use std::ffi::OsString;
use std::future::Future;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::Deserialize;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tribunal_results::RunVerdict;
use tribunal_results::run::{RunDir, RunInfo};

use crate::program::child::die_with_parent;
use crate::program::secrets;
use crate::run::RunOutcome;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolControl {
    Begin,
    /// No new work is started; current work is finished.
    Finish,
    /// Current work is dropped.
    End,
}

/// Runs `jobs` futures at a time, and reports each when it is done, or panicked. The iterator is
/// asked only when there is room. When `stop` turns true, nothing new is started.
pub async fn run<F>(
    work: impl IntoIterator<Item = F>,
    jobs: usize,
    stop: &watch::Receiver<bool>,
    mut tell: impl FnMut(Result<F::Output, String>) -> PoolControl,
) where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let mut work = work.into_iter();
    let mut under_way = JoinSet::new();
    let mut begins = true;
    loop {
        while begins && under_way.len() < jobs.max(1) && !*stop.borrow() {
            match work.next() {
                Some(piece) => {
                    under_way.spawn(piece);
                }
                None => begins = false,
            }
        }
        let Some(joined) = under_way.join_next().await else {
            return;
        };
        match tell(joined.map_err(|e| e.to_string())) {
            PoolControl::Begin => {}
            PoolControl::Finish => begins = false,
            PoolControl::End => return,
        }
    }
}

/// Turns `end` true when `stop` does, for work that also ends for other reasons. Never returns.
pub async fn pass_on(mut stop: watch::Receiver<bool>, end: &watch::Sender<bool>) {
    // If the sender is gone, nobody can ask for an end.
    if stop.wait_for(|stopped| *stopped).await.is_ok() {
        end.send_replace(true);
    }
    std::future::pending().await
}

/// What `tribunal run --format json` prints of a run.
#[derive(Clone, Debug, Deserialize)]
pub struct RunOutput {
    pub run: RunInfo,
    pub verdict: RunVerdict,
    pub directory: PathBuf,
}

impl From<RunOutput> for RunOutcome {
    fn from(output: RunOutput) -> Self {
        Self {
            dir: RunDir::at(output.directory),
            info: output.run,
            verdict: output.verdict,
            frozen: false,
        }
    }
}

/// The error of a run that was stopped before it could handle the signal.
pub(crate) const NOT_BEGUN: &str = "stopped before it began";

/// Runs `tribunal` with these arguments in a process of its own, which is asked to end when `stop`
/// turns true. The kernel kills it if the future is dropped, or the calling thread ends.
pub async fn run_tribunal(
    args: impl IntoIterator<Item = OsString>,
    out: &Path,
    stop: Option<watch::Receiver<bool>>,
) -> Result<RunOutput, String> {
    let program = std::env::current_exe();
    let program = program.map_err(|e| format!("cannot find this program: {e}"))?;
    let mut command = Command::new(program);
    command.args(args).envs(secrets::variables());
    command.args(["--format", "json", "--quiet", "--out"]);
    command.arg(out);
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    command.stderr(Stdio::piped()).process_group(0);
    command.kill_on_drop(true);
    die_with_parent(&mut command);
    let child = command.spawn();
    let child = child.map_err(|e| format!("cannot start the run: {e}"))?;
    let pid = child.id();
    let output = child.wait_with_output();
    tokio::pin!(output);
    let output = tokio::select! {
        output = &mut output => output,
        () = told_to_stop(stop) => {
            if let Some(pid) = pid.and_then(|pid| i32::try_from(pid).ok()) {
                // It may have ended meanwhile.
                let _gone = kill(Pid::from_raw(pid), Signal::SIGTERM);
            }
            output.await
        }
    };
    let output = output.map_err(|e| format!("cannot wait for the run: {e}"))?;
    if output.stdout.is_empty() && output.status.signal() == Some(Signal::SIGTERM as i32) {
        return Err(NOT_BEGUN.to_owned());
    }
    serde_json::from_slice(&output.stdout).map_err(|_| {
        let text = String::from_utf8_lossy(&output.stderr);
        let last = text.lines().rfind(|line| !line.trim().is_empty());
        last.unwrap_or("the run printed nothing").to_owned()
    })
}

/// Completes when the value turns true; never if its sender is gone.
async fn told_to_stop(stop: Option<watch::Receiver<bool>>) {
    let told = match stop {
        Some(mut stop) => stop.wait_for(|stopped| *stopped).await.is_ok(),
        None => false,
    };
    if !told {
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    fn never() -> watch::Receiver<bool> {
        // Without a sender, the value stays false.
        watch::channel(false).1
    }

    /// Futures that record in `most` how many of them ever ran at the same time.
    fn counting(most: Arc<AtomicUsize>) -> impl Iterator<Item = impl Future<Output = usize>> {
        let now = Arc::new(AtomicUsize::new(0));
        (0..20).map(move |piece| {
            let (now, most) = (Arc::clone(&now), Arc::clone(&most));
            async move {
                most.fetch_max(1 + now.fetch_add(1, Ordering::SeqCst), Ordering::SeqCst);
                tokio::task::yield_now().await;
                now.fetch_sub(1, Ordering::SeqCst);
                piece
            }
        })
    }

    #[tokio::test]
    async fn all_work_is_done_and_never_more_at_once_than_allowed() {
        let most = Arc::new(AtomicUsize::new(0));
        let mut done = Vec::new();
        let tell = |piece: Result<usize, String>| {
            done.extend(piece);
            PoolControl::Begin
        };
        run(counting(Arc::clone(&most)), 3, &never(), tell).await;
        done.sort_unstable();
        assert_eq!(done, (0..20).collect::<Vec<_>>());
        assert_eq!(most.load(Ordering::SeqCst), 3);
    }

    #[tokio::test]
    async fn to_finish_waits_for_what_is_under_way_and_to_end_does_not() {
        let most = Arc::new(AtomicUsize::new(0));
        for (next, expected) in [(PoolControl::Finish, 3), (PoolControl::End, 1)] {
            let mut done = 0;
            let tell = |_: Result<usize, String>| {
                done += 1;
                next
            };
            run(counting(Arc::clone(&most)), 3, &never(), tell).await;
            assert_eq!(done, expected, "{next:?}");
        }
    }

    #[tokio::test]
    async fn nothing_is_begun_after_a_stop() {
        let (stop, stopped) = watch::channel(false);
        let mut done = 0;
        let most = Arc::new(AtomicUsize::new(0));
        let tell = |_: Result<usize, String>| {
            done += 1;
            stop.send_replace(true);
            PoolControl::Begin
        };
        run(counting(Arc::clone(&most)), 2, &stopped, tell).await;
        assert_eq!(done, 2);
    }
}
