//! A small emulated computer whose clock counts instructions, so that what happens inside depends on
//! its image and its input alone.
//!
//! QEMU emulates one CPU. Its clock advances with each instruction, and skips idle time. All data
//! that the machine reads is in its memory. Nothing in it can observe the host: no real time, no
//! randomness, no other load.
//!
//! So no device may wait for the host. During a run, a process of the lowest priority keeps the CPU
//! busy, so that QEMU skips no time.
//!
//! | module | what it does |
//! |---|---|
//! | [`emulator`] | finds QEMU, and controls the machine that it emulates |
//! | [`console`] | reads a machine's output, and detects hangs |
//! | [`kernel`] | finds or downloads a kernel and its modules |
//! | [`lookups`], [`selection`] | which files programs look up, and which of them the machine gets |
//! | [`image`], [`archive`] | the files in the machine, and how they are packed |
//! | [`snapshot`] | saved machines, from which runs start |
//! | [`session`] | one run of a machine, and a shell in it |
//! | [`work`] | the tasks that the host sends to the machine |
//! | [`guest`] | the machine's init process |
//! | [`devices`] | the devices through which the guest reaches the host |

pub(crate) mod archive;
mod console;
#[cfg(target_arch = "x86_64")]
mod devices;
pub(crate) mod emulator;
#[cfg(target_arch = "x86_64")]
mod guest;
pub(crate) mod image;
pub(crate) mod kernel;
#[cfg(target_arch = "x86_64")]
mod lookups;
pub(crate) mod selection;
pub(crate) mod session;
pub(crate) mod snapshot;
pub(crate) mod work;

use std::fs::File;
use std::io::{self, BufReader};

/// Opens the port on which the guest receives the host's commands.
pub(crate) fn open_commands() -> io::Result<BufReader<File>> {
    File::open(work::COMMANDS).map(BufReader::new)
}

#[cfg(target_arch = "x86_64")]
pub(crate) use self::{
    guest::{BusyProcess, next_work},
    lookups::record_lookups,
};

/// Not supported on this platform.
#[cfg(not(target_arch = "x86_64"))]
pub(crate) fn record_lookups<T: Send>(
    _: impl Fn(&std::path::Path) -> bool,
    _: impl FnOnce() -> T + Send,
) -> io::Result<(T, selection::FileLookups)> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Runs the first process of the machine. Returns only if this process is not the first.
#[cfg(target_arch = "x86_64")]
pub(crate) fn run_guest_init(work: &str) -> u8 {
    guest::run_init(work)
}

#[cfg(not(target_arch = "x86_64"))]
pub(crate) fn next_work() -> anyhow::Result<work::GuestWork> {
    anyhow::bail!("this is not the deterministic machine")
}

#[cfg(not(target_arch = "x86_64"))]
#[derive(Debug)]
pub(crate) struct BusyProcess;

#[cfg(not(target_arch = "x86_64"))]
impl BusyProcess {
    pub(crate) fn begin() -> anyhow::Result<Self> {
        anyhow::bail!("this is not the deterministic machine")
    }

    pub(crate) const fn process(&self) -> u32 {
        0
    }
}

#[cfg(not(target_arch = "x86_64"))]
pub(crate) fn run_guest_init(_: &str) -> u8 {
    1
}
