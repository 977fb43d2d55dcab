//! Moves a plan from proxies to the switch. `run::network` decides when.

use tribunal_nemesis::fabric::FabricKind;
use tribunal_nemesis::schedule::EventSource;
use tribunal_results::NodeId;
use tribunal_targets::target::shape::Hosting;

use super::plan::{Plan, Setting, node_names};

impl Plan {
    fn works_on_switch(&self, fault: &str) -> bool {
        let fault = self.nemesis.fault(fault);
        fault.is_none_or(|fault| fault.works_on(FabricKind::Switch))
    }

    pub(crate) fn is_setup_step(&self, node: &str) -> bool {
        self.shape().group_of(node).is_setup_step
    }

    /// The nodes that still run when faults begin.
    pub(crate) fn list_peers(&self) -> Vec<NodeId> {
        let nodes = node_names(self).into_iter();
        nodes
            .filter(|it| !self.is_setup_step(it))
            .map(Into::into)
            .collect()
    }

    /// Whether the plan has faults that must reach the traffic between its nodes.
    pub(crate) fn breaks_peer_links(&self) -> bool {
        let mut faults = self
            .nemesis
            .kinds()
            .filter_map(|name| self.nemesis.fault(name));
        self.hosting() == Hosting::Commands
            && node_names(self).len() > 1
            && (faults.any(|fault| fault.profile().strikes_links())
                || self.nemesis.awaits(EventSource::Sends)
                || self.nemesis.awaits(EventSource::Receives))
    }

    /// Whether the suite leaves the fabric open, and asks for nothing that only proxies can do.
    pub(crate) fn may_use_switch(&self) -> bool {
        // The faults of `auto` are no obstacle, since `move_to_switch` drops those that need proxies.
        let mut listed = self.nemesis.clone();
        listed.faults.retain(|entry| !entry.is_from_auto());
        self.fabric == FabricKind::Proxy
            && !self.origin.is_stated(Setting::Fabric)
            && self.hosting() == Hosting::Commands
            && self.deterministic.is_none()
            && !self.messages
            && listed.kinds().all(|fault| self.works_on_switch(fault))
    }

    /// Makes the switch the plan's fabric. Drops the faults that do not work on it, and adds those that
    /// `auto` chooses only there, after the other faults of `auto`.
    pub(crate) fn move_to_switch(&mut self) {
        self.fabric = FabricKind::Switch;
        let mut faults = std::mem::take(&mut self.nemesis.faults);
        faults.retain(|entry| self.works_on_switch(&entry.fault));
        let after_auto = faults.partition_point(|entry| entry.is_from_auto());
        faults.splice(after_auto..after_auto, self.origin.switch_faults.clone());
        self.nemesis.faults = faults;
    }
}
