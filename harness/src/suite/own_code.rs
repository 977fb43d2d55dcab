//! Whose code a plan tests: that of the nodes which the user starts, and the library of the adapter.
//!
//! A ready-made server and a step of the set-up are only its surroundings.

use std::collections::BTreeSet;

use tribunal_nemesis::FaultRequirement;
use tribunal_nemesis::faults::aim::NodeSelector;
use tribunal_nemesis::schedule::{FaultPlan, Victims};

use super::plan::Plan;

impl Plan {
    /// The groups that run the user's code. `None` unless there is a ready-made server beside that code.
    fn list_own_groups(&self) -> Option<Vec<String>> {
        let mut shape = self.shape();
        shape.groups.values().find(|group| group.is_ready_made)?;
        shape
            .groups
            .retain(|_, group| !group.is_ready_made && !group.is_setup_step);
        (shape.client.has_adapter || !shape.groups.is_empty())
            .then(|| shape.groups.into_keys().collect())
    }

    /// Whether the user's only code is in the clients.
    pub(crate) fn has_only_ready_made_servers(&self) -> bool {
        self.list_own_groups()
            .is_some_and(|groups| groups.is_empty())
    }

    /// Whether `auto` has chosen this fault, which tests only the inside of its victim.
    fn is_internal(&self, entry: &FaultPlan) -> bool {
        let needs =
            (self.nemesis.fault(&entry.fault)).and_then(|fault| fault.needs(&entry.options));
        entry.is_from_auto() && needs == Some(FaultRequirement::Disk)
    }

    /// Whether this entry can test nothing but the inside of ready-made servers.
    pub(crate) fn tests_only_servers(&self, entry: &FaultPlan) -> bool {
        self.is_internal(entry) && self.has_only_ready_made_servers()
    }

    /// The plan's faults, without those inside ready-made servers.
    pub(crate) fn list_faults_of_own_code(&self) -> Vec<FaultPlan> {
        let own_groups = self.list_own_groups();
        let restrict = |entry: &FaultPlan| match own_groups
            .as_ref()
            .filter(|_| self.is_internal(entry))
        {
            None => vec![entry.clone()],
            Some(groups) => {
                let groups = groups.iter().filter(|group| may_strike(entry, group));
                let selectors = groups
                    .map(|group| NodeSelector::Of(NodeSelector::Random.into(), group.clone()));
                Vec::from_iter(selectors.map(|selector| entry.aimed_at(&Victims::Nodes(selector))))
            }
        };
        self.nemesis.faults.iter().flat_map(restrict).collect()
    }

    /// The names of the faults that test only the inside of this group, if it is a ready-made server beside the
    /// user's code.
    pub(crate) fn list_faults_inside(&self, group: &str) -> BTreeSet<&str> {
        let is_server = self.list_own_groups().is_some()
            && (self.shape().groups.get(group)).is_some_and(|group| group.is_ready_made);
        let entries = self.nemesis.faults.iter();
        entries
            .filter(|entry| is_server && self.is_internal(entry) && may_strike(entry, group))
            .map(|entry| entry.fault.as_str())
            .collect()
    }
}

fn may_strike(entry: &FaultPlan, group: &str) -> bool {
    entry.victims().group().is_none_or(|aimed| aimed == group)
}
