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
//! | `setuid` | restarts a setuid program whose privileges tracing would take |
//! | `elf` | reads the vDSO and the symbols of programs |
//! | `stub` | the machine code |
//! | `control` | keeps the pages of a node equal, and sums up their evidence |
//! | `page` | reads and writes one page |
//!
//! Limits: x86-64 Linux. Programs that make raw system calls are not affected, which is detected,
//! since the stub counts the readings that it skews. Kernel timers are not skewed.

#[cfg(target_arch = "x86_64")]
mod control;
#[cfg(target_arch = "x86_64")]
mod elf;
#[cfg(target_arch = "x86_64")]
mod page;
#[cfg(target_arch = "x86_64")]
mod patch;
#[cfg(target_arch = "x86_64")]
mod setuid;
#[cfg(target_arch = "x86_64")]
mod stub;
#[cfg(test)]
#[cfg(target_arch = "x86_64")]
mod tests;
#[cfg(target_arch = "x86_64")]
mod tracee;
#[cfg(target_arch = "x86_64")]
mod tracer;

#[cfg(target_arch = "x86_64")]
pub(crate) use self::tracee::request_delay;
#[cfg(not(target_arch = "x86_64"))]
pub(crate) use self::unsupported::request_delay;
#[cfg(not(target_arch = "x86_64"))]
pub(super) use self::unsupported::{ClockControl, PendingClocks};
#[cfg(target_arch = "x86_64")]
pub(super) use self::{control::ClockControl, tracer::PendingClocks};

/// On other architectures, clocks cannot be skewed.
#[cfg(not(target_arch = "x86_64"))]
mod unsupported {
    use std::convert::Infallible;
    use std::process::Command;

    use tribunal_nemesis::context::clocks::{ClockCoverage, ClockReading, Skew};

    /// A placeholder for platforms without clock faults. No value of this type can exist.
    #[derive(Debug)]
    pub(crate) struct ClockControl(Infallible);

    impl ClockControl {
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

    pub(crate) struct PendingClocks(Infallible);

    impl PendingClocks {
        pub(crate) fn trace(_: &mut Command, _: Option<&Skew>) -> Result<Self, String> {
            Err("clock faults require x86-64 Linux".into())
        }

        pub(crate) fn wait(self) -> Result<ClockControl, String> {
            match self.0 {}
        }
    }
}
