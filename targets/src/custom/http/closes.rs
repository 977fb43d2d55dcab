//! Counts the connections that faults close with a FIN. A client cannot tell that from the end of a
//! body without a length.

use std::sync::atomic::{AtomicU64, Ordering};

/// Shared by all runs of a process. A close elsewhere only makes a call indeterminate.
static INJECTED_CLOSES: AtomicU64 = AtomicU64::new(0);

/// Must be called before a fault closes a connection whose server stays alive.
pub fn note_injected_close() {
    INJECTED_CLOSES.fetch_add(1, Ordering::SeqCst);
}

#[cfg(feature = "http")]
pub(super) fn count_injected_closes() -> u64 {
    INJECTED_CLOSES.load(Ordering::SeqCst)
}
