//! Lets setuid programs such as `sudo` work in a run without root.
//!
//! The kernel ignores the setuid and setgid bits of a program that an unprivileged user traces. So
//! such a process repeats its exec after the tracer has detached, and has the machine's clocks.

use std::ffi::{CStr, OsStr};
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use nix::libc;
use nix::unistd::{getegid, geteuid};

use super::tracee::Tracee;
use crate::cluster::trace_stops::status_field;

const WORD: usize = size_of::<u64>();

/// If tracing has cost a new program its privileges, returns the arguments of an `execve` that
/// starts it again. They are all on its initial stack (System V ABI for x86-64, section 3.4.1).
pub(super) fn repeat_exec_arguments(
    process: Tracee,
    memory: &File,
    stack: u64,
) -> Option<[u64; 6]> {
    if geteuid().is_root() {
        return None;
    }
    let dir = Path::new("/proc").join(process.0.to_string());
    let program = fs::metadata(dir.join("exe")).ok()?;
    let changes_ids = program.mode() & libc::S_ISUID != 0 && program.uid() != geteuid().as_raw()
        || program.mode() & libc::S_ISGID != 0 && program.gid() != getegid().as_raw();
    // The bits have no effect anyway with `no_new_privs`, or in a user namespace of one user.
    if !changes_ids
        || status_field(process.0, "NoNewPrivs")? != "0"
        || fs::read_to_string(dir.join("uid_map"))
            .ok()?
            .ends_with(" 1\n")
    {
        return None;
    }
    let vector = fs::read(dir.join("auxv")).ok()?;
    let (entries, _) = vector.as_chunks::<WORD>().0.as_chunks::<2>();
    let is_path = |[kind, _]: &&[[u8; WORD]; 2]| u64::from_le_bytes(*kind) == libc::AT_EXECFN;
    let path_address = u64::from_le_bytes(entries.iter().find(is_path)?[1]);
    let mut path = [0; libc::PATH_MAX as usize];
    memory.read_at(&mut path, path_address).ok()?;
    let path = OsStr::from_bytes(CStr::from_bytes_until_nul(&path).ok()?.to_bytes());
    // The path may instead name a script, or a descriptor that the exec has closed.
    let named = fs::metadata(dir.join("cwd").join(path)).ok()?;
    if (named.dev(), named.ino()) != (program.dev(), program.ino()) {
        return None;
    }
    let mut count = [0; WORD];
    memory.read_exact_at(&mut count, stack).ok()?;
    let arguments = stack + WORD as u64;
    let environment = arguments + (u64::from_le_bytes(count) + 1) * WORD as u64;
    Some([path_address, arguments, environment, 0, 0, 0])
}
