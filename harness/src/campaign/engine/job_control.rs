//! Stops the trials at Ctrl-Z, and continues them with this process.
//!
//! Each trial has its own process group, which the terminal's signals do not reach. As in a single run, its
//! nodes keep running, and it records the stop as a stall.

use std::sync::atomic::{AtomicI32, Ordering};

use nix::errno::Errno;
use nix::libc;
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, killpg, raise, sigaction};
use nix::unistd::Pid;

const FREE: i32 = 0;

/// The process groups of the running trials. A signal handler can neither lock nor allocate. A trial that
/// finds no free slot runs on during a stop.
static GROUPS: [AtomicI32; 1024] = [const { AtomicI32::new(FREE) }; 1024];

/// Makes a trial's process group stop with this process, until this is dropped.
pub(super) struct TrialGroup(&'static AtomicI32);

impl TrialGroup {
    pub(super) fn register(leader: u32) -> Option<Self> {
        let claim = |slot: &&AtomicI32| {
            let group = leader.cast_signed();
            (slot.compare_exchange(FREE, group, Ordering::SeqCst, Ordering::SeqCst)).is_ok()
        };
        GROUPS.iter().find(claim).map(Self)
    }
}

impl Drop for TrialGroup {
    fn drop(&mut self) {
        self.0.store(FREE, Ordering::SeqCst);
    }
}

/// Handles SIGTSTP until it is dropped. Tokio could not remove its handler, and the same process may then
/// execute runs itself.
pub(super) struct JobControl {
    previous: SigAction,
}

impl JobControl {
    pub(super) fn install() -> nix::Result<Self> {
        let previous = set_action(&stop_action())?;
        // A parent that has the signal ignored would not continue this process.
        if matches!(previous.handler(), SigHandler::SigIgn) {
            set_action(&previous)?;
        }
        Ok(Self { previous })
    }
}

impl Drop for JobControl {
    fn drop(&mut self) {
        let _was_valid_before = set_action(&self.previous);
    }
}

/// While the handler runs, the signal has its default action again, and is not blocked.
fn stop_action() -> SigAction {
    SigAction::new(
        SigHandler::Handler(stop_with_trials),
        SaFlags::SA_RESTART | SaFlags::SA_RESETHAND | SaFlags::SA_NODEFER,
        SigSet::empty(),
    )
}

#[expect(
    unsafe_code,
    reason = "`sigaction` is unsafe because the handler can interrupt any code"
)]
fn set_action(action: &SigAction) -> nix::Result<SigAction> {
    // SAFETY: the handler is either the one that was installed before, or `stop_with_trials`, which only
    // reads atomics and makes async-signal-safe calls (killpg, raise, sigaction).
    unsafe { sigaction(Signal::SIGTSTP, action) }
}

extern "C" fn stop_with_trials(_: libc::c_int) {
    let errno = Errno::last_raw();
    signal_trials(Signal::SIGSTOP);
    // This returns after SIGCONT. Unlike SIGSTOP, it does nothing if no shell could continue this process.
    let _cannot_fail = raise(Signal::SIGTSTP);
    let _was_valid_before = set_action(&stop_action());
    signal_trials(Signal::SIGCONT);
    Errno::set_raw(errno);
}

fn signal_trials(signal: Signal) {
    let groups = GROUPS.iter().map(|slot| slot.load(Ordering::SeqCst));
    for group in groups.filter(|group| *group != FREE) {
        let _may_have_exited = killpg(Pid::from_raw(group), signal);
    }
}
