//! The addresses of the nodes of a run, and the names that each node can resolve.
//!
//! The layout is a pure function of the nodes' settings. The switch and the containers' `/etc/hosts`
//! therefore agree on it, and a node keeps its addresses when it restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;

use super::networks::ProjectNetwork;
use super::{Attachment, NetworkMode, NetworkSettings, replica_number};

/// The first lines of `/etc/hosts` in every Docker container.
const LOCAL_HOSTS: &str = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n\
    fe00::0\tip6-localnet\nff00::0\tip6-mcastprefix\nff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n";

/// A node, with the settings that determine its addresses and names.
#[derive(Clone, Debug)]
pub(crate) struct NetworkMember<'a> {
    pub(crate) node: &'a str,
    pub(crate) group: &'a str,
    /// The names that the suite adds.
    pub(crate) aliases: &'a [String],
    pub(crate) is_container: bool,
    pub(crate) settings: &'a NetworkSettings,
}

/// The network of one node. By default, a node has the address that the switch assigns, reaches all
/// nodes, and has no name server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeLayout {
    /// The index of the node whose network namespace this node uses, if it has none of its own.
    /// That node always has its own.
    pub owner: Option<usize>,
    /// The node's address on each of its networks. Clients use the first. If there is none, the
    /// switch assigns one.
    pub addresses: Vec<Ipv4Net>,
    /// Whether the node reaches no other node.
    pub is_isolated: bool,
    /// What the node's name server answers; `None` if it has no name server.
    pub zone: Option<NameZone>,
}

/// The names that one node can resolve.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NameZone {
    /// The addresses of each name. Names are in lower case.
    pub addresses: BTreeMap<String, Vec<NodeAddress>>,
    /// The result of a reverse lookup of each address.
    pub names: BTreeMap<NodeAddress, String>,
    /// Whether `resolv.conf` lists further name servers, which may know other names.
    pub has_fallback: bool,
}

/// An address of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeAddress {
    /// An address on a network of a Compose project.
    Network(Ipv4Addr),
    /// The address that the switch assigns to the node with this index.
    Switch(usize),
}

impl NodeLayout {
    /// Whether this node may send packets to another node's `address`.
    pub fn can_reach(&self, other: &Self, address: Ipv4Addr) -> bool {
        let is_on_network = self.addresses.iter().any(|own| own.contains(&address));
        !self.is_isolated && !other.is_isolated && (is_on_network || self.addresses.is_empty())
    }

    /// The other node's address on the first network that both nodes are on.
    pub fn shared_address(&self, other: &Self) -> Option<Ipv4Addr> {
        self.addresses.iter().find_map(|own| other.address_in(own))
    }

    fn address_in(&self, subnet: &Ipv4Net) -> Option<Ipv4Addr> {
        let mut addresses = self.addresses.iter().map(Ipv4Net::addr);
        addresses.find(|address| subnet.contains(address))
    }
}

/// Lays out the network of each member, in the same order.
///
/// # Errors
/// A network has too few addresses.
pub(crate) fn lay_out(members: &[NetworkMember<'_>]) -> Result<Vec<NodeLayout>, String> {
    let attachments = members.iter().flat_map(|it| &it.settings.attachments);
    let mut taken: BTreeSet<Ipv4Addr> = attachments.filter_map(|it| it.fixed_address).collect();
    let mut layouts = Vec::new();
    for (index, member) in members.iter().enumerate() {
        let mut layout = NodeLayout::default();
        let find = |is_owner: &dyn Fn(&NetworkSettings) -> bool| {
            members.iter().position(|other| is_owner(other.settings))
        };
        let first_on_host = || find(&|other| other.mode == NetworkMode::Host);
        match &member.settings.mode {
            NetworkMode::Switch | NetworkMode::Attached => {}
            NetworkMode::Isolated => layout.is_isolated = true,
            NetworkMode::Host => layout.owner = first_on_host().filter(|owner| *owner != index),
            NetworkMode::SharedWith(service) => {
                let owner = find(&|other| other.service == *service).ok_or_else(|| {
                    format!(
                        "{} uses the network of {service}, which has no node",
                        member.node
                    )
                })?;
                layout.owner = match members[owner].settings.mode {
                    NetworkMode::Host => first_on_host(),
                    _ => Some(owner),
                };
            }
        }
        if layout.owner.is_none() {
            let attachments = member.settings.attachments.iter();
            let addresses = attachments.map(|it| assign_address(member.node, it, &mut taken));
            layout.addresses = addresses.collect::<Result<_, _>>()?;
        }
        layouts.push(layout);
    }
    for index in 0..layouts.len() {
        if let Some(owner) = layouts[index].owner {
            layouts[index].addresses = layouts[owner].addresses.clone();
            layouts[index].is_isolated = layouts[owner].is_isolated;
        }
    }
    for (index, member) in members.iter().enumerate() {
        if member.is_container && !layouts[index].is_isolated {
            layouts[index].zone = Some(build_zone(members, &layouts, index));
        }
    }
    Ok(layouts)
}

/// Returns the fixed address, or else the lowest free one. If a suite adds replicas to a service,
/// the first keeps the fixed address.
fn assign_address(
    node: &str,
    attachment: &Attachment,
    taken: &mut BTreeSet<Ipv4Addr>,
) -> Result<Ipv4Net, String> {
    let network = &attachment.network;
    let fixed = (attachment.fixed_address).filter(|_| replica_number(node) == 1);
    let mut range = ipnet::Ipv4AddrRange::new(network.range.network(), network.range.broadcast());
    let address = fixed.or_else(|| range.find(|it| network.can_assign(*it) && taken.insert(*it)));
    let address = address.ok_or_else(|| {
        format!(
            "the network {} has no address left for {node} in {}; declare a larger subnet",
            network.name, network.range
        )
    })?;
    // The prefix is that of a valid subnet.
    Ok(Ipv4Net::new_assert(address, network.subnet.prefix_len()))
}

/// Names with their addresses, from one source, such as one network.
#[derive(Default)]
struct NameScope(BTreeMap<String, Vec<NodeAddress>>);

impl NameScope {
    fn add(&mut self, name: &str, address: NodeAddress) {
        let addresses = self.0.entry(name.to_ascii_lowercase()).or_default();
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
}

impl NameZone {
    /// Adds the names that no earlier scope has. As in Docker, the first scope that knows a name
    /// gives all its addresses.
    fn add_scope(&mut self, scope: NameScope) {
        for (name, addresses) in scope.0 {
            self.addresses.entry(name).or_insert(addresses);
        }
    }
}

fn build_zone(members: &[NetworkMember<'_>], layouts: &[NodeLayout], index: usize) -> NameZone {
    let settings = members[index].settings;
    let mut zone = NameZone {
        has_fallback: !settings.name_servers.is_empty(),
        ..NameZone::default()
    };
    let mut scope = NameScope::default();
    for (position, (member, layout)) in members.iter().zip(layouts).enumerate() {
        if settings.mode == NetworkMode::Switch {
            let address = NodeAddress::Switch(position);
            let hostname = member.settings.hostname(member.node);
            let names = [member.group, member.node, &hostname].into_iter();
            let names = names.chain(member.aliases.iter().map(String::as_str));
            names.for_each(|name| scope.add(name, address));
            zone.names.insert(address, member.node.to_owned());
        } else if let Some(address) = layouts[index].shared_address(layout) {
            let links = settings.links.iter();
            for (alias, service) in links.filter(|(_, to)| *to == member.settings.service) {
                scope.add(alias, NodeAddress::Network(address));
                scope.add(service, NodeAddress::Network(address));
            }
        }
    }
    zone.add_scope(scope);
    let networks = settings.attachments.iter().map(|it| &it.network);
    for network in networks.filter(|network| network.has_names()) {
        add_network_names(&mut zone, network, members, layouts);
    }
    zone
}

fn add_network_names(
    zone: &mut NameZone,
    network: &ProjectNetwork,
    members: &[NetworkMember<'_>],
    layouts: &[NodeLayout],
) {
    let mut scope = NameScope::default();
    for (member, layout) in members.iter().zip(layouts) {
        let Some(address) = layout.address_in(&network.subnet).map(NodeAddress::Network) else {
            continue;
        };
        let settings = member.settings;
        let mut names = vec![member.node.to_owned()];
        names.extend_from_slice(member.aliases);
        // Docker has no names for a container that uses another's network.
        if layout.owner.is_none() {
            let container = settings.container_name(member.node);
            (zone.names).insert(address, format!("{container}.{}", network.name));
            names.extend([container, settings.service.clone()]);
            names.push(settings.hostname(member.node));
            names.extend(settings.own_names(member.node).into_iter().take(1));
            let attachments = settings.attachments.iter();
            let attachments = attachments.filter(|it| it.network == *network);
            names.extend(attachments.flat_map(|it| it.aliases.iter().cloned()));
        }
        for name in names {
            scope.add(&name, address);
            scope.add(&format!("{name}.{}", network.name), address);
        }
    }
    zone.add_scope(scope);
}

/// Renders `/etc/hosts` of a node of a Compose project; `None` for any other node.
///
/// Besides Docker's lines, the file lists the names that stand for exactly one other node, for
/// programs that cannot query a name server. Names of replicas are left to the name server, which
/// rotates them.
pub(crate) fn render_hosts(
    settings: &NetworkSettings,
    node: &str,
    layout: &NodeLayout,
) -> Option<String> {
    if settings.mode == NetworkMode::Switch {
        return None;
    }
    let mut text = LOCAL_HOSTS.to_owned();
    let mut add_line = |address: IpAddr, names: &str| {
        // Writing to a string cannot fail.
        let _infallible = writeln!(text, "{address}\t{names}");
    };
    let gateway = settings.attachments.first().map(|it| it.network.gateway);
    for (name, address) in &settings.extra_hosts {
        // A container without a network has no route to any gateway.
        let gateway = gateway.unwrap_or(Ipv4Addr::new(172, 17, 0, 1));
        add_line(address.unwrap_or(gateway.into()), name);
    }
    let own_names = settings.own_names(node);
    let extra_names = settings.extra_hosts.iter().map(|(name, _)| name);
    let local_names = extra_names.chain(&own_names).map(String::as_str);
    let local_names: Vec<&str> = local_names.chain(["localhost"]).collect();
    for (address, names) in layout
        .zone
        .iter()
        .flat_map(|zone| unique_names(zone, &local_names))
    {
        if !layout.addresses.iter().any(|own| own.addr() == address) {
            add_line(address.into(), &names.join(" "));
        }
    }
    // Scripts take the container's address from the last line.
    for own in &layout.addresses {
        add_line(own.addr().into(), &own_names.join(" "));
    }
    Some(text)
}

/// The names of each address that have no other address, except those in `excluded`. The result of a
/// reverse lookup comes first, because resolvers return the first name of a line.
fn unique_names<'a>(zone: &'a NameZone, excluded: &[&str]) -> BTreeMap<Ipv4Addr, Vec<&'a str>> {
    let mut lines: BTreeMap<Ipv4Addr, Vec<&str>> = BTreeMap::new();
    for (name, addresses) in &zone.addresses {
        if let [only @ NodeAddress::Network(address)] = addresses.as_slice()
            && !excluded.iter().any(|it| it.eq_ignore_ascii_case(name))
        {
            let reverse = zone.names.get(only).map(String::as_str);
            let line = lines.entry(*address);
            let line = line.or_insert_with(|| reverse.into_iter().collect());
            // Leave out the form `NAME.NETWORK`, which would double the length of the line.
            let last_label = |name: &'a str| name.rsplit_once('.').map(|(_, label)| label);
            if last_label(name).is_none() || last_label(name) != reverse.and_then(last_label) {
                line.push(name);
            }
        }
    }
    lines
}
