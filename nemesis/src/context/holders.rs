//! The interface through which faults strike the process of a lock's holder.

use std::time::Duration;

use tribunal_results::history::holds::HolderStrike;
use tribunal_targets::Pending;

use super::FaultContext;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HolderAction {
    Pause,
    Kill,
    Partition,
}

/// Each method acts on the client that is paused under `token`.
pub trait HolderControl: Send + Sync {
    /// Fails with the reason why this client cannot be struck.
    fn strike(
        &self,
        token: u64,
        action: HolderAction,
        overlap_max: Option<Duration>,
        context: &FaultContext,
    ) -> Result<HolderStrike, String>;

    /// Pauses a holder until another client waits for its lock, and strikes that one.
    fn strike_waiter<'a>(
        &'a self,
        token: u64,
        action: HolderAction,
        context: &'a FaultContext,
    ) -> Pending<'a, Result<HolderStrike, String>>;

    /// Waits until another client has the lock, for as long as a lease or a session may last.
    fn wait_for_successor(&self, token: u64) -> Pending<'_, ()>;

    /// Lets the client continue while its successor holds the lock. Also returns how long it was struck.
    fn restore(&self, token: u64) -> Pending<'_, Option<(HolderStrike, Duration)>>;
}
