//! Skews the clocks of a single process.
//!
//! Programs read the time through the *vDSO*, a small library that the kernel maps into every
//! process. At exec, before the new program's first instruction, its private copy is patched: a
//! stub is written into the zero padding at the end, and `clock_gettime`, `gettimeofday` and `time`
//! start with a jump to it. The stub makes the system call, and adds the skew that it reads from a
//! page of its own. The controller changes this page through `/proc/PID/mem`.
//!
//! | module | what it does |
//! |---|---|
//! | `patch` | stops a process at its exec, patches its vDSO, and continues it |
//! | `stub` | the machine code |
//! | `page` | reads and writes the page |
//!
//! Limits: x86-64 Linux. A later `exec` gets a fresh vDSO, and programs that make raw system calls
//! are not affected. Both cases are detected, since the stub counts the readings that it skews.
//! Kernel timers are not skewed.

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod page;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod patch;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod stub;
#[cfg(test)]
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod tests;

#[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
pub(super) use self::unsupported::{ClockControl, patch_clocks, request_tracing};
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
pub(super) use self::{page::ClockControl, patch::patch_clocks, patch::request_tracing};

/// On other systems, clocks cannot be skewed.
#[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
mod unsupported {
    use tribunal_nemesis::context::clocks::{ClockReading, Skew};

    /// A placeholder for platforms without clock faults. No value of this type can exist.
    #[derive(Debug)]
    pub(crate) struct ClockControl(std::convert::Infallible);

    impl ClockControl {
        pub(crate) fn set(&self, _: Option<&Skew>) -> Result<ClockReading, String> {
            match self.0 {}
        }

        pub(crate) fn read(&self) -> Result<ClockReading, String> {
            match self.0 {}
        }
    }

    pub(crate) fn request_tracing() {}

    pub(crate) fn patch_clocks(_: u32, _: Option<&Skew>) -> Result<ClockControl, String> {
        Err("clock faults require x86-64 Linux".into())
    }
}
