//! Runs commands until Ctrl-C, SIGTERM, or the SIGHUP of a closed terminal.

use anyhow::Context as _;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use super::exit;
pub(super) use crate::program::new_runtime;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopRequest {
    /// SIGINT or SIGTERM.
    Terminate,
    /// SIGHUP. When a terminal closes, both the shell and the kernel send it, so a second SIGHUP
    /// does not force an immediate exit.
    HangUp,
}

/// The signals that ask the program to end.
#[derive(Debug)]
pub(super) struct SignalStreams {
    interrupt: Signal,
    terminate: Signal,
    /// `None` if SIGHUP is ignored, as `nohup` does.
    hang_up: Option<Signal>,
}

impl SignalStreams {
    /// Installs the signal handlers. Must be called in a tokio runtime.
    pub(super) fn new() -> std::io::Result<Self> {
        let hang_up = (!ignores_hang_up()).then(|| signal(SignalKind::hangup()));
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hang_up: hang_up.transpose()?,
        })
    }

    pub(super) async fn next(&mut self) -> StopRequest {
        let hang_up = async {
            match &mut self.hang_up {
                Some(signal) => signal.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.interrupt.recv() => StopRequest::Terminate,
            _ = self.terminate.recv() => StopRequest::Terminate,
            _ = hang_up => StopRequest::HangUp,
        }
    }
}

/// Whether this process was started with SIGHUP ignored, as under `nohup`. SIGHUP is the lowest bit
/// of the mask of ignored signals.
fn ignores_hang_up() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & 1 == 1)
}

/// Returns a flag that turns true at the first signal, and prints `message` then. A second SIGINT
/// or SIGTERM exits at once. Must be called in a runtime.
pub(super) fn watch_stop_signals(message: &'static str) -> std::io::Result<watch::Receiver<bool>> {
    watch_stop_signals_with(move || note!("stopping: {message}"))
}

/// Like [`watch_stop_signals`], but calls `on_stop` at the first signal.
pub(super) fn watch_stop_signals_with(
    on_stop: impl Fn() + Send + 'static,
) -> std::io::Result<watch::Receiver<bool>> {
    let mut signals = SignalStreams::new()?;
    let (stop, stopped) = watch::channel(false);
    tokio::spawn(async move {
        loop {
            let request = signals.next().await;
            match (*stop.borrow(), request) {
                (true, StopRequest::Terminate) => exit_immediately(),
                (true, StopRequest::HangUp) => continue,
                (false, _) => on_stop(),
            }
            stop.send_replace(true);
        }
    });
    Ok(stopped)
}

/// Returns a flag that turns true at the first signal. For a child process, which gets a Ctrl-C from both
/// the terminal and its parent, and is killed when that parent exits.
pub(super) fn watch_first_stop_signal() -> std::io::Result<watch::Receiver<bool>> {
    let mut signals = SignalStreams::new()?;
    let (stop, stopped) = watch::channel(false);
    tokio::spawn(async move {
        loop {
            signals.next().await;
            stop.send_replace(true);
        }
    });
    Ok(stopped)
}

/// Exits this process immediately, without cleanup. The separate guard process then kills the nodes.
#[expect(
    clippy::disallowed_methods,
    reason = "exiting without cleanup is intended after a second Ctrl-C"
)]
fn exit_immediately() -> ! {
    std::process::exit(i32::from(exit::INTERRUPTED))
}

/// Runs `work` with a flag that turns true at a stop signal. Returns whether such a signal arrived.
pub(super) fn block_on_with_stop(
    message: &'static str,
    work: impl AsyncFnOnce(&mut watch::Receiver<bool>),
) -> anyhow::Result<bool> {
    new_runtime()?.block_on(async {
        let mut stop = watch_stop_signals(message).context("cannot listen for signals")?;
        work(&mut stop).await;
        Ok(*stop.borrow())
    })
}
