//! The option `members`, and the names of the members that a status lists.

use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_results::NodeId;
use tribunal_results::options::OptionError;
use tribunal_results::template;

use super::node_name::group_of;

/// How members are added and removed. In `add` and `remove`, the `member` variables refer to the
/// member, and the `node` variables to the leader, which receives the request.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct MemberOptions {
    /// The command that removes a member.
    pub(crate) remove: Vec<String>,
    /// The command that adds a member. Leave it out if a node that starts with `join` adds itself.
    pub(crate) add: Option<Vec<String>>,
    /// Replaces `command` for a node that joins without data. With it, Tribunal keeps a spare node,
    /// and `auto` changes members.
    pub(crate) join: Option<Vec<String>>,
    /// Whether a node is added before it starts, as in etcd.
    #[serde(default)]
    pub(crate) add_first: bool,
}

impl MemberOptions {
    /// Whether `add` hands out the address at which a joiner listens, which no proxy intercepts.
    pub(super) fn needs_own_address(&self) -> bool {
        let mut names = self
            .add
            .iter()
            .flatten()
            .flat_map(|it| template::variables(it));
        self.join.is_some() && names.any(|it| ["member.addr", "member.host"].contains(&it))
    }

    pub(super) fn check(&self) -> Result<(), OptionError> {
        match (&self.add, &self.join) {
            (None, None) => Err(OptionError::new(
                "members",
                "set `add`, `join` or both, so that a removed node can return",
            )),
            (None, _) | (_, None) if self.add_first => Err(OptionError::new(
                "members.add_first",
                "this option requires `add` and `join`",
            )),
            _ => Ok(()),
        }
    }
}

/// Replaces the addresses and URLs in the member list of the node `reporter` by the names of their
/// nodes, since a member may have no name until it has started. Other entries stay as they are.
pub(super) fn name_members(
    members: &mut [NodeId],
    reporter: &str,
    addresses: &[(NodeId, SocketAddr)],
) {
    let peers = || {
        let all = addresses.iter();
        all.filter(|(node, _)| group_of(node) == group_of(reporter))
    };
    for member in members {
        let rest = member.split_once("://").map_or(&**member, |it| it.1);
        let authority = rest.split('/').next().unwrap_or_default();
        let host = authority.split(':').next().unwrap_or_default();
        let find_only = |matches: &dyn Fn(&SocketAddr) -> bool| {
            let mut nodes = peers().filter(|it| matches(&it.1)).map(|it| &it.0);
            nodes.next().filter(|first| nodes.all(|it| it == *first))
        };
        let node = find_only(&|it| it.to_string() == authority)
            .or_else(|| find_only(&|it| it.ip().to_string() == host));
        if let Some(node) = node {
            *member = node.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_named_by_its_address_or_else_by_a_host_that_only_it_has() {
        let addresses = [
            ("n1", "10.0.0.1:21000"),
            ("n2", "10.0.0.2:21000"),
            ("n3", "10.0.0.2:21001"),
            ("web.n1", "10.0.0.9:80"),
        ]
        .map(|(node, address)| (node.into(), address.parse().unwrap()));
        for (listed, name) in [
            ("n2", "n2"),
            ("http://10.0.0.1:2380", "n1"),
            ("10.0.0.1", "n1"),
            ("tcp://10.0.0.2:21001/raft", "n3"),
            ("10.0.0.2:2380", "10.0.0.2:2380"),
            ("10.0.0.10", "10.0.0.10"),
            ("10.0.0.9:80", "10.0.0.9:80"),
        ] {
            let mut members = [listed.into()];
            name_members(&mut members, "n1", &addresses);
            assert_eq!(&*members[0], name);
        }
    }
}
