//! What a run needs from its nodes, besides what faults do to them.

use std::net::SocketAddr;
use std::time::Duration;

use tribunal_nemesis::{Pending, Processes};
use tribunal_results::NodeId;

use super::error::ClusterError;
use super::processes::Cluster;

/// The methods of the same names in [`Cluster`] have the details. The defaults suit plain servers.
pub(crate) trait Nodes: Processes {
    fn ids(&self) -> &[NodeId];

    fn address(&self, node: &str) -> Option<SocketAddr>;

    fn has_roles(&self, node: &str) -> bool;

    fn mark_unresponsive(&self, node: &str, time_allowed: Duration);

    fn wait_all_ready(&self, within: Duration) -> Pending<'_, Result<(), ClusterError>>;

    fn extend_setups(&self, _is_selected: &dyn Fn(&NodeId) -> bool) {}

    fn recovery_limit(&self, recovery: Duration) -> Duration {
        recovery
    }

    fn begin_settling(&self) {}

    fn longest_probation(&self) -> Duration {
        Duration::ZERO
    }

    fn wait_stable(&self, within: Duration) -> Pending<'_, Result<(), ClusterError>> {
        self.wait_all_ready(within)
    }
}

impl Nodes for Cluster {
    fn ids(&self) -> &[NodeId] {
        self.ids()
    }

    fn address(&self, node: &str) -> Option<SocketAddr> {
        self.address(node)
    }

    fn has_roles(&self, node: &str) -> bool {
        self.has_roles(node)
    }

    fn mark_unresponsive(&self, node: &str, time_allowed: Duration) {
        self.mark_unresponsive(node, time_allowed);
    }

    fn wait_all_ready(&self, within: Duration) -> Pending<'_, Result<(), ClusterError>> {
        Box::pin(self.wait_ready(self.ids(), within))
    }

    fn extend_setups(&self, is_selected: &dyn Fn(&NodeId) -> bool) {
        self.extend_setups(is_selected);
    }

    fn recovery_limit(&self, recovery: Duration) -> Duration {
        self.recovery_limit(recovery)
    }

    fn begin_settling(&self) {
        self.begin_settling();
    }

    fn longest_probation(&self) -> Duration {
        self.longest_probation()
    }

    fn wait_stable(&self, within: Duration) -> Pending<'_, Result<(), ClusterError>> {
        Box::pin(self.wait_stable(within))
    }
}
