//! Skews the clocks of all processes of a node.
//!
//! Programs read the time through the *vDSO*, a small library that the kernel maps into every
//! process. At each exec, before the new program's first instruction, its private copy is patched:
//! a stub is written into the zero padding at the end, and `clock_gettime`, `gettimeofday` and
//! `time` start with a jump to it. The stub makes the system call, and adds the skew that it reads
//! from a page that the program shares with its forks and with the controller.
//!
//! To see every exec, a thread traces the node for as long as it runs. A seccomp notification on
//! `execve` would avoid that, but a signal can make the waiting call fail with `EINTR`, it needs
//! `no_new_privs` or root, and a process can have only one listener.
//!
//! Only tokio's `Child::wait` may wait for a traced node in a container: `try_wait` or `waitpid`
//! would take its ptrace stops.
//!
//! | module | what it does |
//! |---|---|
//! | `tracer` | follows the processes of a node, and passes their signals on |
//! | `tracee` | the ptrace requests and events of one thread |
//! | `patch` | patches the vDSO of a process that is stopped at its exec |
//! | `elf` | reads the vDSO and the symbols of programs |
//! | `stub` | the machine code |
//! | `control` | keeps the pages of a node equal, and sums up their evidence |
//! | `page` | reads and writes one page |
//! | `node_time` | how each clock differs from the machine's |
//! | `waits` | translates the deadlines that programs give the kernel |
//! | `translation` | edits the registers of their calls |
//! | `timed_call` | the system calls that take such a deadline |
//! | `timers` | the timers that wait for one |
//! | `rings` | the io_urings, whose deadlines cannot be translated |
//!
//! Limits: x86-64 Linux. Programs that make raw system calls are not affected, which is detected,
//! since the stub counts the readings that it skews. Relative timeouts are not skewed.

#[cfg(target_arch = "x86_64")]
mod control;
#[cfg(target_arch = "x86_64")]
mod elf;
#[cfg(target_arch = "x86_64")]
mod node_time;
#[cfg(target_arch = "x86_64")]
mod page;
#[cfg(target_arch = "x86_64")]
mod patch;
#[cfg(target_arch = "x86_64")]
mod rings;
#[cfg(target_arch = "x86_64")]
mod stub;
#[cfg(test)]
#[cfg(target_arch = "x86_64")]
mod tests;
#[cfg(target_arch = "x86_64")]
mod timed_call;
#[cfg(target_arch = "x86_64")]
mod timers;
#[cfg(target_arch = "x86_64")]
mod tracee;
#[cfg(target_arch = "x86_64")]
mod tracer;
#[cfg(target_arch = "x86_64")]
mod translation;
#[cfg(test)]
#[cfg(target_arch = "x86_64")]
mod wait_tests;
#[cfg(target_arch = "x86_64")]
mod waits;

#[cfg(target_arch = "x86_64")]
pub(crate) use self::tracee::request_delay;
#[cfg(not(target_arch = "x86_64"))]
pub(crate) use self::unsupported::request_delay;
#[cfg(not(target_arch = "x86_64"))]
pub(super) use self::unsupported::{ClockControl, PendingClocks, add_timed_calls, is_timed_call};
#[cfg(target_arch = "x86_64")]
pub(super) use self::{
    control::ClockControl,
    timed_call::{add_timed_calls, is_timed_call},
    tracer::PendingClocks,
};

/// On other architectures, clocks cannot be skewed.
#[cfg(not(target_arch = "x86_64"))]
mod unsupported {
    use std::process::Command;

    use tribunal_nemesis::context::clocks::{ClockCoverage, ClockReading, Skew};

    use crate::program::seccomp::{HeldSyscall, SyscallFilter};

    /// A placeholder for platforms without clock faults. No value of this type can exist.
    #[derive(Clone, Debug)]
    pub(crate) struct ClockControl(!);

    impl ClockControl {
        pub(crate) fn new() -> Result<Self, String> {
            Err("clock faults require x86-64 Linux".into())
        }

        pub(crate) fn serve_timed_call(&self, _: HeldSyscall) {
            match self.0 {}
        }

        pub(crate) fn set(&self, _: Option<&Skew>) -> Result<ClockReading, String> {
            match self.0 {}
        }

        pub(crate) fn read(&self) -> Result<ClockReading, String> {
            match self.0 {}
        }

        pub(crate) fn coverage(&self) -> Result<ClockCoverage, String> {
            match self.0 {}
        }
    }

    pub(crate) fn request_delay(_: nix::unistd::Pid, _: std::time::Duration) -> bool {
        false
    }

    pub(crate) fn add_timed_calls(_: &mut SyscallFilter) {}

    pub(crate) fn is_timed_call(_: nix::libc::c_long) -> bool {
        false
    }

    pub(crate) struct PendingClocks(!);

    impl PendingClocks {
        pub(crate) fn trace(_: &mut Command, clocks: &ClockControl) -> std::io::Result<Self> {
            match clocks.0 {}
        }

        pub(crate) fn wait(self) {
            match self.0 {}
        }
    }
}
