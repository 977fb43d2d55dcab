//! Tells a paused thread from one that the clock tracer (`clocks`) holds for a moment.
//!
//! `/proc` shows the state `t` for both. A pause that took a brief stop for its own would leave
//! that process running, and a resume could wait forever for a node that keeps starting programs.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Mutex;

use nix::sys::signal::Signal;

use crate::program::lock;

/// The traced threads of all nodes that a signal has stopped.
static PAUSED_THREADS: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());

/// Records whether a signal has stopped a traced thread.
#[cfg(target_arch = "x86_64")]
pub(super) fn set_paused(thread: u32, is_paused: bool) {
    match is_paused {
        true => lock(&PAUSED_THREADS).insert(thread),
        false => lock(&PAUSED_THREADS).remove(&thread),
    };
}

/// A field of a thread's `/proc/TID/status`.
pub(super) fn status_field(thread: u32, name: &str) -> Option<String> {
    let status = std::fs::read(format!("/proc/{thread}/status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    let mut fields = status.lines().filter_map(|line| line.split_once(':'));
    let (_, value) = fields.find(|(field, _)| *field == name)?;
    Some(value.trim().to_owned())
}

/// Whether a thread of the process `controller` traces `thread`.
pub(super) fn is_traced_by(thread: u32, controller: u32) -> bool {
    status_field(thread, "TracerPid")
        .is_some_and(|tracer| Path::new(&format!("/proc/{controller}/task/{tracer}")).exists())
}

/// Corrects the state letter that `/proc` shows for a thread, if this process traces the thread.
pub(super) fn untraced_state(thread: u32, state: char) -> char {
    if !matches!(state, 't' | 'D') || !is_traced_by(thread, std::process::id()) {
        return state;
    }
    let is_paused = match state {
        't' => lock(&PAUSED_THREADS).contains(&thread),
        // The caller of `vfork` cannot stop while its child is paused before `exec`, which tracing
        // makes likely. With SIGSTOP pending, it stops before its next instruction.
        _ => status_field(thread, "ShdPnd")
            .and_then(|mask| u64::from_str_radix(&mask, 16).ok())
            .is_some_and(|mask| mask >> (Signal::SIGSTOP as u32 - 1) & 1 == 1),
    };
    if is_paused { 'T' } else { 'R' }
}
