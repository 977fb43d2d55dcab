//! Which networks a plan can use, and how it moves from proxies to the switch. `run::network` decides when.

use tribunal_nemesis::fabric::FabricKind;
use tribunal_nemesis::schedule::EventSource;
use tribunal_results::NodeId;
use tribunal_targets::target::shape::Hosting;

use super::error::SuiteProblem;
use super::locate::ValuePath;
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
            && !self.shape().has_literal_ports
            && self.deterministic.is_none()
            && !self.messages
            && listed.kinds().all(|fault| self.works_on_switch(fault))
    }

    /// Why the plan cannot have the mirrored ports or the views of the project that its target asks for.
    pub(super) fn find_localhost_conflict(&self, needs_own_address: bool) -> Option<SuiteProblem> {
        let shape = self.shape();
        if self.deterministic.is_some() && (shape.has_literal_ports || shape.has_project_views) {
            let title =
                "the deterministic machine supports neither `client_ports` nor `working_dir`";
            return Some(SuiteProblem::new(title).at(ValuePath::default().key("target")));
        }
        let works_with_proxies = |name: &&str| {
            let fault = self.nemesis.fault(name);
            fault.is_none_or(|fault| fault.works_on(FabricKind::Proxy))
        };
        let packet_fault = self.nemesis.kinds().find(|name| !works_with_proxies(name));
        let (field, cause) = match packet_fault {
            _ if !shape.has_literal_ports => return None,
            _ if self.fabric == FabricKind::Switch => ("fabric", "`fabric: switch`".to_owned()),
            _ if needs_own_address => (
                "target",
                "a container, `port`, or a server that needs the switch".to_owned(),
            ),
            Some(fault) => (
                "nemesis",
                format!("the fault `{fault}`, which needs the switch"),
            ),
            None => return None,
        };
        let problem = SuiteProblem::new(format!("`client_ports` cannot be combined with {cause}"));
        let help = "leave one out; on the switch, all nodes have one `command` with {{node.host}}";
        Some(problem.help(help).at(ValuePath::default().key(field)))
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
