//! Counts the traffic that faults should prevent.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tribunal_results::NodeId;

use super::control::Fabric;
use super::links::link::DirectedLink;

impl Fabric {
    /// Notes that all processes of a node have stopped, or that they are about to run again. `tables` is the
    /// directory in `/proc` with the socket tables of its network namespace.
    pub fn set_node_down(&self, node: &str, is_down: bool, tables: &Path) {
        // In a shared network namespace, another node may be the one that answers.
        let is_down = is_down && !self.has_shared_namespace(node);
        let links = self.links.iter().filter(|((from, _), _)| **from == *node);
        links.for_each(|(_, link)| link.sender.set_down(is_down, tables));
    }

    fn has_shared_namespace(&self, node: &str) -> bool {
        let networks = self
            .switch
            .iter()
            .flat_map(|switch| switch.networks.values());
        self.home(node).is_some_and(|own| {
            networks
                .filter(|it| Arc::ptr_eq(&it.namespace, &own.namespace))
                .count()
                > 1
        })
    }

    pub(crate) fn answers_while_down(&self) -> BTreeMap<NodeId, u64> {
        let mut answers = BTreeMap::new();
        for ((from, _), link) in &self.links {
            *answers.entry(from.clone()).or_default() += link.sender.answers();
        }
        answers
    }

    pub(crate) fn deliveries(&self, links: &[DirectedLink]) -> BTreeMap<String, u64> {
        let links = links
            .iter()
            .filter_map(|ends| self.links.get_key_value(ends));
        links
            .map(|((from, to), link)| (format!("{from}→{to}"), link.deliveries.load(Relaxed)))
            .collect()
    }
}
