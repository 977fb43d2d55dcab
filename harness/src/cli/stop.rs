//! Runs commands until Ctrl-C or SIGTERM, or SIGHUP when the terminal is closed.

use anyhow::Context as _;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use super::exit;
pub(super) use crate::program::runtime;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopRequest {
    /// SIGINT or SIGTERM.
    ToEnd,
    /// SIGHUP. The shell and the kernel both send it, so a second one has no effect.
    HungUp,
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
    /// Must be called in a runtime.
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
            _ = self.interrupt.recv() => StopRequest::ToEnd,
            _ = self.terminate.recv() => StopRequest::ToEnd,
            _ = hang_up => StopRequest::HungUp,
        }
    }
}

/// Whether this process was started with SIGHUP ignored, which is the first bit of the mask.
fn ignores_hang_up() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & 1 == 1)
}

/// Returns a value that turns true at the first signal, when `says` is printed. A second SIGINT or
/// SIGTERM ends the program at once. Must be called in a runtime.
pub(super) fn on_signal(says: &'static str) -> std::io::Result<watch::Receiver<bool>> {
    on_signal_with(move || note!("stopping: {says}"))
}

/// Like [`on_signal`], but calls `tell` at the first signal.
pub(super) fn on_signal_with(
    tell: impl Fn() + Send + 'static,
) -> std::io::Result<watch::Receiver<bool>> {
    let mut signals = SignalStreams::new()?;
    let (stop, stopped) = watch::channel(false);
    tokio::spawn(async move {
        loop {
            let asked = signals.next().await;
            match (*stop.borrow(), asked) {
                (true, StopRequest::ToEnd) => quit(),
                (true, StopRequest::HungUp) => continue,
                (false, _) => tell(),
            }
            stop.send_replace(true);
        }
    });
    Ok(stopped)
}

/// Ends the controller at once; its guard kills the nodes.
#[expect(
    clippy::disallowed_methods,
    reason = "the user asked a second time to end at once"
)]
fn quit() -> ! {
    std::process::exit(i32::from(exit::INTERRUPTED))
}

/// Runs `work`, which is told when the user wants to stop. Returns whether that happened.
pub(super) fn block_on(
    says: &'static str,
    work: impl AsyncFnOnce(&mut watch::Receiver<bool>),
) -> anyhow::Result<bool> {
    runtime()?.block_on(async {
        let mut stop = on_signal(says).context("cannot listen for signals")?;
        work(&mut stop).await;
        Ok(*stop.borrow())
    })
}
