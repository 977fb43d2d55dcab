//! Kills a child process when this one ends.

use nix::errno::Errno;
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

#[cfg(target_os = "linux")]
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

#[cfg(not(target_os = "linux"))]
fn set_death_signal(_: Pid) -> Result<(), Errno> {
    Ok(())
}
