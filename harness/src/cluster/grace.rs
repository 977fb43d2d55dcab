//! How long a node may take to exit after its stop signal, before it gets SIGKILL.

use std::time::Duration;

use nix::sys::signal::Signal;
use procfs_core::FromRead as _;
use procfs_core::process::Status;

use super::node::ClusterNode;
use super::process_status::TerminationCause;

/// The grace period when nothing depends on a clean exit, or none is expected.
pub(super) const SHORT_GRACE: Duration = Duration::from_secs(3);
/// The longest grace period of a Compose service at the end of the run.
const STOP_GRACE_MAX: Duration = Duration::from_secs(30);

impl ClusterNode {
    /// Call this before the node's processes get the signal: many ignore it once they shut down.
    pub(super) fn grace_period(
        &self,
        cause: TerminationCause,
        pids: impl IntoIterator<Item = u32>,
    ) -> Duration {
        let own = self.settings.stop_grace;
        if cause == TerminationCause::Stop {
            return own.map_or(SHORT_GRACE, |grace| grace.min(STOP_GRACE_MAX));
        }
        let signal = self.settings.stop_signal.unwrap_or(Signal::SIGTERM as i32);
        let has_expired = self.status.borrow().past.expired_grace.is_some();
        let limit = if has_expired || pids.into_iter().all(|pid| ignores_signal(pid, signal)) {
            SHORT_GRACE
        } else {
            self.context.patience.max(SHORT_GRACE)
        };
        own.map_or(limit, |grace| grace.min(limit))
    }

    /// Keeps the outcome of a graceful stop for the fault's proof, and for the next grace period.
    pub(super) fn record_grace(&self, grace: Duration, has_expired: bool) {
        let expired = Some(grace).filter(|grace| has_expired && !grace.is_zero());
        if expired.is_some() {
            tracing::info!(
                "{} did not exit within {grace:?}, and gets SIGKILL",
                self.id()
            );
        }
        self.status
            .send_modify(|status| status.past.expired_grace = expired);
    }
}

fn ignores_signal(pid: u32, number: i32) -> bool {
    Status::from_file(format!("/proc/{pid}/status"))
        .is_ok_and(|status| status.sigign >> (number - 1) & 1 == 1)
}
