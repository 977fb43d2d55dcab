//! The node's log: lines on standard error, which the harness keeps.
//!
//! Suites can start a fault on these lines (`when: { log: … }`), so their wording must not change.

use std::io::{self, Write as _};

/// Writes one line to standard error, prefixed with a timestamp that reports rely on. The harness
/// searches the log for signs of a crash, so `text` must avoid text like "panicked at". Write errors
/// are ignored, since a full disk must not stop the node.
pub(super) fn log_line(text: &str) {
    let _ = writeln!(io::stderr(), "{:.6} {text}", jiff::Timestamp::now());
}

/// Passes on a line of a child process. Write errors are ignored.
pub(crate) fn forward_line(text: &str) {
    let _ = writeln!(io::stderr(), "{text}");
}
