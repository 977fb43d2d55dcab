//! Stops everything in the deterministic machine at an instant of the run's history, so that the
//! host can inspect it, or let many runs continue from there, each with its own seed.
//!
//! Every run in the machine calls [`reach`] at each event, so a run that is stopped has done
//! exactly what an uninterrupted one does until then.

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
pub(super) type ReseedCallback = Box<dyn Fn(&NemesisChange) + Send>;

static INSTANT: AtomicU64 = AtomicU64::new(Nanos::MAX);
/// The [`RunPart`] that ends at the instant, which decides what happens then.
static PART: AtomicU8 = AtomicU8::new(RunPart::REST.0);
static ON_RESEED: Mutex<Vec<ReseedCallback>> = Mutex::new(Vec::new());
/// Ends the clients and faults of this run.
static STOP: OnceLock<Arc<watch::Sender<bool>>> = OnceLock::new();

/// Sets the instant at which this work ends, in the deterministic machine.
pub(super) fn set_end(work: &GuestWork) {
    INSTANT.store(work.until, Ordering::Relaxed);
    PART.store(work.part.0, Ordering::Relaxed);
}

/// Sets what ends the run early.
pub(super) fn set_stop(stop: Arc<watch::Sender<bool>>) {
    STOP.get_or_init(|| stop);
}

pub(super) fn on_reseed(callback: ReseedCallback) {
    let mut all = lock(&ON_RESEED);
    all.push(callback);
}

/// An event was recorded at this time: from the instant on, everything is stopped.
pub(super) fn reach(time: Nanos) {
    if time < INSTANT.load(Ordering::Relaxed) {
        return;
    }
    // Only once: a person may let everything continue.
    INSTANT.store(Nanos::MAX, Ordering::Relaxed);
    match RunPart(PART.load(Ordering::Relaxed)) {
        RunPart::BEFORE => continue_as_next_run(),
        RunPart::CUT_SHORT => {
            if let Some(stop) = STOP.get() {
                stop.send_replace(true);
            }
        }
        _ => stop_all_processes(),
    }
}

fn continue_as_next_run() {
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
            set_end(&next);
        }
        Err(error) => {
            note!("error: {error:#}");
            // With the old seed, this would be a run that nobody asked for.
            let _ended = raise(Signal::SIGKILL);
        }
    }
}

fn stop_all_processes() {
    // All but this process and the first one: none runs before it is stopped.
    let _others = kill(Pid::from_raw(-1), Signal::SIGSTOP);
    // The first process takes over from here.
    let _this = raise(Signal::SIGSTOP);
}
