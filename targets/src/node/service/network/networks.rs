//! The networks of a project. Each has its own subnet: the one that it declares, or else the next
//! free one of Docker's default pool.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use ipnet::{IpNet, Ipv4Net};
use serde_json::Value as Json;

use super::entries;

/// The names of Docker's predefined networks, on which containers do not resolve each other.
pub(super) const BRIDGE: &str = "bridge";
pub(super) const HOST: &str = "host";
/// Ranges in which a container cannot have an address.
const RESERVED: [Ipv4Net; 3] = [
    Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 8),
    Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8),
    Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 3),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProjectNetwork {
    /// The name that Docker gives the network, such as `shop_default`.
    pub(super) name: String,
    pub(super) subnet: Ipv4Net,
    /// The part of the subnet from which addresses are assigned.
    pub(super) range: Ipv4Net,
    /// The host's address in Docker. No node has it, so it refuses connections.
    pub(super) gateway: Ipv4Addr,
}

impl ProjectNetwork {
    fn new(name: &str, subnet: Ipv4Net) -> Self {
        Self {
            name: name.to_owned(),
            subnet,
            range: subnet,
            gateway: subnet.hosts().next().unwrap_or(subnet.addr()),
        }
    }

    /// Whether the containers on the network resolve each other's names.
    pub(super) fn has_names(&self) -> bool {
        ![BRIDGE, HOST].contains(&self.name.as_str())
    }

    /// Whether a container may have this address.
    pub(super) fn can_assign(&self, address: Ipv4Addr) -> bool {
        let reserved = [self.subnet.network(), self.subnet.broadcast(), self.gateway];
        self.subnet.contains(&address) && !reserved.contains(&address)
    }
}

/// The networks of a project by their names in Docker, or the reason why one cannot be created.
pub(super) type ProjectNetworks = BTreeMap<String, Result<ProjectNetwork, String>>;

/// Docker's name for the network that the project calls `key`.
pub(super) fn network_name(project: &Json, key: &str) -> String {
    let network = &project["networks"][key];
    let name = network["name"].as_str();
    match name.or(network["external"]["name"].as_str()) {
        Some(name) => name.to_owned(),
        None if network["external"] == true => key.to_owned(),
        None => format!("{}_{key}", project["name"].as_str().unwrap_or_default()),
    }
}

/// Reads the predefined networks, and those that services use. The result depends only on the
/// project, so all services agree on it.
pub(super) fn read_networks(project: &Json) -> ProjectNetworks {
    let used = entries(&project["services"]).flat_map(|(_, it)| entries(&it["networks"]));
    let keys = ["default"].into_iter();
    let keys = keys.chain(used.map(|(key, _)| key.as_str()));
    let mut networks = ProjectNetworks::new();
    let mut undeclared = vec![BRIDGE.to_owned()];
    for key in keys {
        let name = network_name(project, key);
        if networks.contains_key(&name) {
            continue;
        }
        match read_declared(project, key, &name).transpose() {
            Some(declared) => {
                let checked = declared.and_then(|network| check_disjoint(network, &networks));
                networks.insert(name, checked);
            }
            None => undeclared.push(name),
        }
    }
    undeclared.push(HOST.to_owned());
    for name in undeclared {
        if !networks.contains_key(&name) {
            let mut pool = default_pool().map(|subnet| ProjectNetwork::new(&name, subnet));
            let free = pool.find_map(|network| check_disjoint(network, &networks).ok());
            let full = || "no private subnet is left for it; declare smaller subnets".to_owned();
            networks.insert(name, free.ok_or_else(full));
        }
    }
    networks
}

fn default_pool() -> impl Iterator<Item = Ipv4Net> {
    let subnet = |octets: [u8; 4], prefix| Ipv4Net::new_assert(octets.into(), prefix);
    let large = (17..32).map(move |n| subnet([172, n, 0, 0], 16));
    let small = (0..16).map(move |n| subnet([192, 168, n * 16, 0], 20));
    let spare = (0..=255).map(move |n| subnet([10, 0, n, 0], 24));
    large.chain(small).chain(spare)
}

fn overlaps(a: Ipv4Net, b: Ipv4Net) -> bool {
    a.contains(&b) || b.contains(&a)
}

fn check_disjoint(
    network: ProjectNetwork,
    others: &ProjectNetworks,
) -> Result<ProjectNetwork, String> {
    let mut others = others.values().flatten();
    match others.find(|other| overlaps(other.subnet, network.subnet)) {
        None => Ok(network),
        Some(other) => Err(format!(
            "its subnet {} overlaps that of {}; give each network its own",
            network.subnet, other.name
        )),
    }
}

/// Reads a network whose IPv4 subnet the project determines; `None` if it leaves that open.
fn read_declared(project: &Json, key: &str, name: &str) -> Result<Option<ProjectNetwork>, String> {
    let configs = project["networks"][key]["ipam"]["config"].as_array();
    for config in configs.into_iter().flatten() {
        let Some(IpNet::V4(subnet)) = parse_field(config, "subnet")? else {
            continue;
        };
        let mut network = new_checked(name, subnet)?;
        let range: Option<Ipv4Net> = parse_field(config, "ip_range")?;
        network.range = range.map_or(network.range, |range| range.trunc());
        network.gateway = parse_field(config, "gateway")?.unwrap_or(network.gateway);
        if !subnet.contains(&network.range) {
            return Err(format!("`ip_range` must be within its subnet {subnet}"));
        }
        return Ok(Some(network));
    }
    // The subnet of an external network is not in the project. Take the smallest one, of at least
    // 256 addresses, that holds all its fixed addresses.
    let services = entries(&project["services"]);
    let fixed = services.filter_map(|(_, it)| it["networks"][key]["ipv4_address"].as_str());
    let fixed: Vec<Ipv4Addr> = fixed.filter_map(|text| text.parse().ok()).collect();
    let Some(&first) = fixed.first() else {
        return Ok(None);
    };
    let mut subnets = (8..=24).rev().map(|bits| Ipv4Net::new_assert(first, bits));
    let subnet = subnets.find(|subnet| fixed.iter().all(|address| subnet.contains(address)));
    let subnet = subnet.ok_or("its fixed addresses are not in one subnet; declare it in `ipam`")?;
    new_checked(name, subnet).map(Some)
}

fn new_checked(name: &str, subnet: Ipv4Net) -> Result<ProjectNetwork, String> {
    let subnet = subnet.trunc();
    if subnet.prefix_len() > 30 || RESERVED.iter().any(|range| overlaps(*range, subnet)) {
        return Err(format!(
            "containers cannot have addresses in {subnet}; use a subnet such as 172.28.0.0/24"
        ));
    }
    Ok(ProjectNetwork::new(name, subnet))
}

/// Parses an address or a subnet; `None` if the field is missing or empty.
pub(super) fn parse_field<T: std::str::FromStr>(
    mapping: &Json,
    field: &str,
) -> Result<Option<T>, String> {
    let text = mapping[field].as_str().filter(|text| !text.is_empty());
    let parse = |text: &str| {
        text.parse()
            .map_err(|_| format!("`{text}` is not a valid `{field}`"))
    };
    text.map(parse).transpose()
}
