//! The addresses and host names that containers see.

use std::fmt::Write as _;

use tribunal_results::NodeId;

use super::CommandSystem;
use crate::custom::command::groups::group_of;
use crate::custom::command::template::TemplateVariables;
use crate::node::service::network::layout::{NetworkMember, NodeLayout, lay_out, render_hosts};
use crate::target::System;

impl CommandSystem {
    /// The network of each node, in the order of `nodes`.
    ///
    /// # Errors
    /// A network of the Compose project has too few addresses.
    pub(super) fn lay_out_network(&self, nodes: &[NodeId]) -> Result<Vec<NodeLayout>, String> {
        let services: Vec<_> = nodes.iter().map(|node| self.service(node)).collect();
        let members = nodes.iter().zip(&services).map(|(node, service)| {
            let options = self.node_options(node);
            NetworkMember {
                node,
                group: group_of(node).unwrap_or(node),
                aliases: &options.aliases,
                is_container: options.image.is_some(),
                settings: &service.network,
            }
        });
        lay_out(&members.collect::<Vec<_>>())
    }

    /// The content of `/etc/hosts` in a container. Outside a Compose project, it has the group, name
    /// and aliases of each node.
    pub(super) fn render_hosts_file(&self, variables: &TemplateVariables<'_>) -> String {
        let spec = variables.spec;
        // The same layout succeeded when the run opened its network.
        let nodes = Vec::from_iter(variables.nodes_with_spare().map(|(id, _)| id.clone()));
        let layouts = self.lay_out_network(&nodes).unwrap_or_default();
        let mut layouts = nodes.iter().zip(&layouts);
        if let Some((node, layout)) = layouts.find(|(node, _)| **node == spec.id)
            && let Some(hosts_file) = render_hosts(&self.service(node).network, node, layout)
        {
            return hosts_file;
        }
        let mut hosts_file = "127.0.0.1 localhost\n".to_owned();
        for (id, address) in variables.nodes_with_spare() {
            let group = group_of(id).unwrap_or(id);
            let aliases = self.node_options(id).aliases.join(" ");
            // Writing to a string cannot fail.
            let _infallible = writeln!(hosts_file, "{} {group} {id} {aliases}", address.ip());
        }
        hosts_file
    }
}
