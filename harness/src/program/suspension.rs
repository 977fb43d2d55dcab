//! The time in which this process could work: without Ctrl-Z, SIGSTOP, or a sleep of the machine.
//!
//! The time limits of commands that run trials count only this time. A single run uses its own clock, and
//! records such periods as stalls.

use std::io;
use std::sync::Mutex;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use tokio::time::Instant;
use tribunal_results::Nanos;
use tribunal_results::history::times::STALL_MIN;
use tribunal_targets::target::clock::time_asleep;

use super::clock::nanos;
use super::lock;

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

static STOPS: Mutex<StopDetector> = Mutex::new(StopDetector {
    last_beat: None,
    total: Duration::ZERO,
});

/// A process cannot catch SIGSTOP, so it finds its stops as gaps between heartbeats.
#[derive(Debug)]
struct StopDetector {
    /// `None` without a [`Heartbeat`].
    last_beat: Option<Instant>,
    total: Duration,
}

impl StopDetector {
    /// Returns the current time. Every reader beats, since it may wake before the heartbeat's thread.
    fn beat(&mut self) -> Instant {
        let now = Instant::now();
        if let Some(last_beat) = &mut self.last_beat {
            let gap = now - std::mem::replace(last_beat, now);
            if gap >= HEARTBEAT_INTERVAL + STALL_MIN {
                self.total += gap;
            }
        }
        now
    }
}

/// Stops of this process are detected until this is dropped.
#[derive(Debug)]
pub(crate) struct Heartbeat {
    /// Dropping this ends the thread.
    _sender: Sender<()>,
}

impl Heartbeat {
    pub(crate) fn start() -> io::Result<Self> {
        let (sender, dropped) = channel();
        std::thread::Builder::new()
            .name("heartbeat".into())
            .spawn(move || {
                while dropped.recv_timeout(HEARTBEAT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    lock(&STOPS).beat();
                }
            })?;
        lock(&STOPS).last_beat = Some(Instant::now());
        Ok(Self { _sender: sender })
    }
}

impl Drop for Heartbeat {
    fn drop(&mut self) {
        lock(&STOPS).last_beat = None;
    }
}

/// The current time on a clock that stands still while this process is suspended. It is not for timers.
pub(crate) fn active_now() -> Instant {
    let mut stops = lock(&STOPS);
    // Tokio's clock already leaves out a sleep of the machine.
    stops.beat() - stops.total
}

/// A total that grows with each suspension of this process.
pub(crate) fn time_suspended() -> Duration {
    let mut stops = lock(&STOPS);
    stops.beat();
    stops.total + time_asleep()
}

/// Measures a duration with [`active_now`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct ActiveClock(Instant);

impl ActiveClock {
    pub(crate) fn start() -> Self {
        Self(active_now())
    }

    pub(crate) fn elapsed(&self) -> Duration {
        active_now() - self.0
    }

    /// Nanoseconds since the start.
    pub(crate) fn now(&self) -> Nanos {
        nanos(self.elapsed())
    }
}
