//! Sets the exit code for an abort, which usually means that memory ran out.
//!
//! A failed allocation raises SIGABRT, whose exit status says nothing about the run. The signal
//! handler instead exits with the code that reflects the results obtained so far.

use std::sync::atomic::{AtomicU8, Ordering};

use nix::libc;
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};

use tribunal_results::ResultClass;

/// The exit code to use if the program aborts now.
static EXIT_CODE: AtomicU8 = AtomicU8::new(ResultClass::HarnessError.exit_code());

/// The message that is printed on an abort. It is a constant, since a signal handler cannot safely
/// format text.
const MESSAGE: &[u8] =
    b"error: Tribunal was aborted, most likely because it ran out of memory; raise \
the limit (`--memory`, or `judge: memory` in a suite), or check a shorter history\n";

/// Installs the handler for SIGABRT.
#[expect(
    unsafe_code,
    reason = "`sigaction` is unsafe because the handler can interrupt any code"
)]
pub(crate) fn install_abort_handler() -> nix::Result<()> {
    let handler = SigHandler::Handler(handle_abort);
    let action = SigAction::new(handler, SaFlags::empty(), SigSet::empty());
    // SAFETY: the handler only calls write and _exit, which are async-signal-safe, on constants.
    unsafe { sigaction(Signal::SIGABRT, &action) }.map(drop)
}

pub(crate) fn set_abort_exit_code(code: u8) {
    EXIT_CODE.store(code, Ordering::Relaxed);
}

pub(crate) fn abort_exit_code() -> u8 {
    EXIT_CODE.load(Ordering::Relaxed)
}

#[expect(
    unsafe_code,
    reason = "a signal handler must call the raw, async-signal-safe `write` and `_exit`"
)]
extern "C" fn handle_abort(_: libc::c_int) {
    // SAFETY: the buffer is a constant, and a closed descriptor only makes the call fail.
    unsafe { libc::write(libc::STDERR_FILENO, MESSAGE.as_ptr().cast(), MESSAGE.len()) };
    // SAFETY: `_exit` takes no pointer and does not return.
    unsafe { libc::_exit(i32::from(EXIT_CODE.load(Ordering::Relaxed))) }
}
