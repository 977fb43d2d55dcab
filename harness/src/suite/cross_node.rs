//! Which plans get extra clients that ask the other nodes after an update.

use tribunal_checkers::run::read_back::ReadBackGoal;
use tribunal_results::history::holds::HeldUntil;
use tribunal_results::{NodeId, OperationKind};
use tribunal_targets::target::shape::Hosting;

use super::plan::{Plan, Setting, WorkloadType, client_nodes, spare_node};

pub(crate) const READERS_PER_NODE: usize = 3;
/// One more client sends updates.
pub(crate) const CLIENTS_PER_NODE: usize = READERS_PER_NODE + 1;
/// Each client may be a process.
const NODES_MAX: usize = 9;

impl Plan {
    fn may_try_locks(&self) -> bool {
        self.supported_operations()
            .contains(&OperationKind::TryAcquire)
            && self.workload.settings().try_share != Some(0.0)
    }

    /// Whether a stale answer would be a violation, and further clients change nothing else.
    fn can_use_cross_node_reads(&self) -> bool {
        use WorkloadType::{Counter, Custom, Lock, Mutex, Other, Register, Set};
        let is_suitable = match self.workload.kind() {
            // A request that times out may keep any other lock for a long time.
            Lock | Mutex | Other if self.takes_locks() => {
                self.held_until() == HeldUntil::Lease && self.may_try_locks()
            }
            Register | Set | Counter | Other => {
                self.read_back_goal() == Some(ReadBackGoal::Readable)
            }
            // A client's own objects may be current only at its node.
            Custom => {
                self.object_reads().is_some()
                    && (self.custom_options()).is_some_and(|it| !it.has_objects_per_client())
            }
            _ => false,
        };
        is_suitable
            && !self.workload.settings().is_eventual
            && self.parts.workloads.is_empty()
            && self.hosting() != Hosting::Embedded
            && client_nodes(self).len() > 1
    }

    /// Turns on `cross_node_reads` by default for `nemesis: auto`. Its extra clients add load, so it stays
    /// off if the suite states the load, or needs a fixed one for gates or the deterministic machine.
    pub(super) fn derive_cross_node_reads(&mut self) {
        let is_open = |setting| !self.origin.is_stated(setting);
        if self.origin.is_auto
            && is_open(Setting::Clients)
            && is_open(Setting::Rate)
            && self.gates.is_empty()
            && self.deterministic.is_none()
            && self.workload.common.cross_node_reads.is_none()
            && self.can_use_cross_node_reads()
        {
            self.workload.common.cross_node_reads = Some(true);
        }
    }

    /// The nodes that get extra clients for cross-node reads; empty if those are off. Sessions refer to
    /// these nodes by their position in the list.
    pub(crate) fn list_cross_read_nodes(&self) -> Vec<NodeId> {
        let is_enabled = self.workload.common.cross_node_reads == Some(true);
        if !is_enabled || !self.can_use_cross_node_reads() {
            return Vec::new();
        }
        let nodes = client_nodes(self).into_iter();
        nodes
            .chain(self.spare_for_clients())
            .take(NODES_MAX)
            .collect()
    }

    /// Whether the suite asks for them, although they do not apply.
    pub(crate) fn lacks_cross_node_reads(&self) -> bool {
        self.workload.states_cross_node_reads() && !self.can_use_cross_node_reads()
    }

    /// The spare node, if clients can use it.
    pub(crate) fn spare_for_clients(&self) -> Option<NodeId> {
        spare_node(self).map(NodeId::from).filter(|node| {
            self.system()
                .is_some_and(|system| system.serves_clients(node))
        })
    }

    /// The clients of the workload, and the extra ones.
    pub(crate) fn count_all_clients(&self) -> usize {
        self.clients + CLIENTS_PER_NODE * self.list_cross_read_nodes().len()
    }
}
