//! Adds and removes members, with the suite's commands.

use std::io;
use std::net::SocketAddr;

use tribunal_results::NodeId;

use super::CommandSystem;
use crate::custom::command::members::{MemberOptions, name_members};
use crate::custom::command::template::TemplateVariables;
use crate::node::{MemberChange, NodeSpec};
use crate::target::lock_mutex;

impl CommandSystem {
    /// `None` also without a status, since no change could be confirmed.
    pub(super) fn member_options(&self) -> Option<&MemberOptions> {
        let mut groups = self.groups.iter();
        let options = &groups.find(|it| it.options.members.is_some())?.options;
        let has_status = options.status.is_some() || options.status_http.is_some();
        options.members.as_ref().filter(|_| has_status)
    }

    /// Runs the user's command `members.add` or `members.remove` for the `leader` at `address`.
    /// Does nothing if there is no command for adding, since a joining node then adds itself.
    pub(super) async fn request_change(
        &self,
        options: &MemberOptions,
        leader: &NodeId,
        address: SocketAddr,
        change: &MemberChange,
    ) -> io::Result<()> {
        let (option, argv, member) = match change {
            MemberChange::Add(member) => ("members.add", options.add.as_ref(), member),
            MemberChange::Remove(member) => ("members.remove", Some(&options.remove), member),
        };
        let Some(argv) = argv else {
            return Ok(());
        };
        let membership = self.members.values();
        let (leader_spec, version) = self.spec_and_version(leader)?;
        let member_spec = if let Some((joined_spec, _generation)) = membership.joined.get(member) {
            self.with_listen_ports(joined_spec)
        } else {
            let (started_spec, _version) = self.spec_and_version(member)?;
            started_spec
        };
        let is_container = self.node_options(leader).image.is_some();
        let variables = TemplateVariables {
            spec: &leader_spec,
            address: if is_container {
                leader_spec.listen
            } else {
                self.listen_address(leader, address)
            },
            member: Some((member, member_spec.listen)),
            version: version.as_deref(),
        };
        let filled_argv: Vec<String> = argv
            .iter()
            .map(|argument| variables.fill_with(argument, &membership))
            .collect::<Result<_, _>>()
            .map_err(io::Error::other)?;
        let command = self.command_for_node(leader, &filled_argv)?;
        command.for_option(option).perform().await.map(drop)
    }

    /// Replaces addresses by names in the members that a node has reported, when it was asked at `address`.
    pub(super) fn name_members(
        &self,
        members: &mut Option<Vec<NodeId>>,
        reporter: &NodeId,
        address: SocketAddr,
    ) {
        let Some(members) = members else { return };
        let own_addresses = |spec: &NodeSpec| {
            let addresses = spec.advertised.into_iter().chain([spec.listen]);
            Vec::from_iter(addresses.map(|it| (spec.id.clone(), it)))
        };
        let joined = self.members.values().joined.into_values();
        let mut addresses = Vec::from_iter(joined.flat_map(|(spec, _)| own_addresses(&spec)));
        for (node, started) in lock_mutex(&self.nodes).iter() {
            addresses.extend(own_addresses(&started.spec));
            if node == reporter {
                addresses.extend(started.spec.peers.iter().cloned());
            }
        }
        addresses.push((reporter.clone(), address));
        name_members(members, reporter, &addresses);
    }
}
