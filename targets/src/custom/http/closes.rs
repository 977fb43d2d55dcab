//! Tracks when faults close connections. A client cannot tell that from the end of a body without a length.

use std::sync::atomic::{AtomicU64, Ordering};

// Shared by all runs of a process. A close elsewhere only makes a call indeterminate.
static BEGUN: AtomicU64 = AtomicU64::new(0);
static ENDED: AtomicU64 = AtomicU64::new(0);

/// While this exists, a fault may close connections.
#[derive(Debug)]
#[must_use]
pub struct InjectedClose(());

impl InjectedClose {
    /// Call this before the first connection can close.
    pub fn begin() -> Self {
        BEGUN.fetch_add(1, Ordering::SeqCst);
        Self(())
    }
}

impl Drop for InjectedClose {
    fn drop(&mut self) {
        ENDED.fetch_add(1, Ordering::SeqCst);
    }
}

/// Returns a function that says whether a fault may have closed a connection since this call.
#[cfg(feature = "http")]
pub(super) fn watch_closes() -> impl Fn() -> bool {
    let ended = ENDED.load(Ordering::SeqCst);
    move || BEGUN.load(Ordering::SeqCst) != ended
}
