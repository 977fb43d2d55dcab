//! Prepares a child process: it ends with this one, and need not share its limits.

use nix::errno::Errno;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::{Pid, getpid};
use tokio::process::Command;

/// Makes the kernel kill the child when the thread that spawns it exits, for whatever reason.
#[expect(
    unsafe_code,
    reason = "`pre_exec` is needed to set the child's parent-death signal"
)]
pub(crate) fn die_with_parent(command: &mut Command) {
    let parent = getpid();
    // SAFETY: only async-signal-safe calls (prctl, getppid) on copied numbers, and no allocation.
    unsafe {
        command.pre_exec(move || {
            set_death_signal(parent)?;
            Ok(())
        });
    }
}

/// Frees the child from this process's limit on address space. Node and Go reserve far more than
/// they use, and would not start.
#[expect(
    unsafe_code,
    reason = "`pre_exec` is needed to change only the child's limit"
)]
pub(crate) fn lift_memory_limit(command: &mut Command) {
    // SAFETY: only async-signal-safe calls (getrlimit, setrlimit), and no allocation.
    unsafe {
        command.pre_exec(|| {
            let (_, hard_limit) = getrlimit(Resource::RLIMIT_AS)?;
            Ok(setrlimit(Resource::RLIMIT_AS, hard_limit, hard_limit)?)
        });
    }
}

fn set_death_signal(parent: Pid) -> Result<(), Errno> {
    nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL)?;
    // If the parent exited before the call above, the signal never comes. In a new PID namespace,
    // `getppid` returns 0, because the parent is outside it.
    let current_parent = nix::unistd::getppid();
    if current_parent == parent || current_parent.as_raw() == 0 {
        Ok(())
    } else {
        Err(Errno::ESRCH)
    }
}
