//! Pauses the deterministic machine at an instant of the run's history, so that the host can
//! inspect it, or fork many runs from there, each with its own seed.
//!
//! Every run in the machine calls [`on_event`] at each event, so a paused run has executed exactly
//! what an uninterrupted one does up to that point.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use nix::sys::signal::{Signal, kill, raise};
use nix::unistd::Pid;
use tokio::sync::watch;
use tribunal_nemesis::schedule::NemesisChange;
use tribunal_results::Nanos;

use crate::program::lock;
use crate::vm;
use crate::vm::work::{GuestWork, RunPart};

/// Gives a new seed to a part of the run that makes random choices.
pub(in crate::run) type ReseedCallback = Box<dyn Fn(&NemesisChange) + Send>;

static BREAKPOINT_TIME: AtomicU64 = AtomicU64::new(Nanos::MAX);
/// The [`RunPart`] that ends at the breakpoint. It determines whether the run then forks, ends
/// early or pauses.
static PART: AtomicU8 = AtomicU8::new(RunPart::REST.0);
static ON_RESEED: Mutex<Vec<ReseedCallback>> = Mutex::new(Vec::new());
/// Stops the clients and faults of this run.
static STOP: OnceLock<Arc<watch::Sender<bool>>> = OnceLock::new();

/// Sets the breakpoint to `work.until`, the instant at which this part of the run ends.
pub(in crate::run) fn set_breakpoint(work: &GuestWork) {
    BREAKPOINT_TIME.store(work.until, Ordering::Relaxed);
    PART.store(work.part.0, Ordering::Relaxed);
}

/// Sets the signal that ends the run early.
pub(in crate::run) fn set_stop_signal(stop: Arc<watch::Sender<bool>>) {
    STOP.get_or_init(|| stop);
}

pub(in crate::run) fn add_reseed_callback(callback: ReseedCallback) {
    let mut callbacks = lock(&ON_RESEED);
    callbacks.push(callback);
}

/// Called after an event was recorded at `time`. Triggers the breakpoint once its instant is reached.
pub(in crate::run) fn on_event(time: Nanos) {
    if time < BREAKPOINT_TIME.load(Ordering::Relaxed) {
        return;
    }
    // Trigger only once: the user may resume the processes.
    BREAKPOINT_TIME.store(Nanos::MAX, Ordering::Relaxed);
    match RunPart(PART.load(Ordering::Relaxed)) {
        RunPart::UNTIL_FORK => continue_as_fork(),
        RunPart::CUT_SHORT => {
            if let Some(stop) = STOP.get() {
                stop.send_replace(true);
            }
        }
        _ => stop_all_processes(),
    }
}

/// Fetches the next work from the host, and continues the run with its seed and faults.
fn continue_as_fork() {
    let next = vm::next_work().and_then(|next| {
        let change = NemesisChange {
            seed: next.seed,
            nemesis: serde_json::from_str(&next.plan)?,
        };
        Ok((next, change))
    });
    match next {
        Ok((next, change)) => {
            let callbacks = lock(&ON_RESEED);
            callbacks.iter().for_each(|reseed| reseed(&change));
            set_breakpoint(&next);
        }
        Err(error) => {
            note!("error: {error:#}");
            // Continuing with the old seed would record a run that was never requested.
            let _ignored = raise(Signal::SIGKILL);
        }
    }
}

fn stop_all_processes() {
    // Pid -1 means all processes except this one and init.
    let _others = kill(Pid::from_raw(-1), Signal::SIGSTOP);
    // Stop this process too. The machine's init process notices that, and opens the shell for the
    // host.
    let _this = raise(Signal::SIGSTOP);
}
