//! The networks, addresses and host names of a service.
//!
//! | module | what it does |
//! |---|---|
//! | `networks` | reads the networks of a project, and gives each a subnet |
//! | `read` | reads the keys of a service |
//! | [`layout`] | assigns addresses to the nodes of a run, and lists the names that each can resolve |

pub mod layout;
mod networks;
mod read;
#[cfg(test)]
mod tests;

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};

use self::networks::ProjectNetwork;

/// The address of the name server in each container, as in Docker.
pub const NAME_SERVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

/// The networks, addresses and host names of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NetworkSettings {
    mode: NetworkMode,
    service: String,
    project: String,
    /// In order of preference. Clients reach the service on the first network.
    attachments: Vec<Attachment>,
    container_name: Option<String>,
    hostname: Option<String>,
    /// The default host name, without the number of the replica.
    hostname_stem: String,
    domainname: Option<String>,
    /// Names that only this service resolves, as (alias, service).
    links: Vec<(String, String)>,
    /// Entries of `/etc/hosts`. The address `None` stands for `host-gateway`.
    extra_hosts: Vec<(String, Option<IpAddr>)>,
    /// The servers in `dns` that the project itself can run. No others can be reached.
    name_servers: Vec<Ipv4Addr>,
    search_domains: Vec<String>,
    resolver_options: Vec<String>,
    /// Differences from Docker, for `--dry-run`.
    notes: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum NetworkMode {
    /// The node is not part of a Compose project: it reaches all nodes at their switch addresses.
    #[default]
    Switch,
    /// The service has an address on each of its networks.
    Attached,
    /// `network_mode: none`.
    Isolated,
    /// `network_mode: host`. All such services share one namespace, which stands for the host.
    Host,
    /// `network_mode: service:NAME`.
    SharedWith(String),
}

/// The connection of a service to a network.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Attachment {
    network: ProjectNetwork,
    fixed_address: Option<Ipv4Addr>,
    aliases: Vec<String>,
}

impl NetworkSettings {
    /// Describes the settings for `--dry-run`, one line each.
    pub fn describe(&self) -> Vec<String> {
        let mut lines = match &self.mode {
            NetworkMode::Switch => Vec::new(),
            NetworkMode::Attached => self.attachments.iter().map(Attachment::describe).collect(),
            NetworkMode::Isolated => vec!["network: none; only clients reach it".to_owned()],
            NetworkMode::Host => vec![
                "network: a private stand-in for the host's, shared by all services that use it; \
                 network faults cannot separate them"
                    .to_owned(),
            ],
            NetworkMode::SharedWith(owner) => vec![format!(
                "network: that of {owner}; only network faults on {owner} affect it"
            )],
        };
        let hostname = self.hostname.iter();
        lines.extend(hostname.map(|name| format!("host name: {name}")));
        let links = self.links.iter();
        lines.extend(links.map(|(alias, service)| format!("link: {alias} is {service}")));
        lines.extend(
            self.extra_hosts
                .iter()
                .map(|(name, address)| match address {
                    Some(address) => format!("extra host: {name} is {address}"),
                    None => format!(
                        "extra host: {name} refuses connections; a run cannot reach the host"
                    ),
                }),
        );
        lines.extend(self.notes.iter().cloned());
        lines
    }

    /// The host name of a node of this service.
    pub fn hostname(&self, node: &str) -> String {
        match (&self.hostname, &self.mode) {
            (Some(name), _) => name.clone(),
            (None, NetworkMode::Switch) => node.replace('.', "-"),
            (None, _) => format!("{}-n{}", self.hostname_stem, replica_number(node)),
        }
    }

    /// The NIS domain name of the container.
    pub fn domainname(&self) -> Option<&str> {
        self.domainname.as_deref()
    }

    /// The content of `/etc/resolv.conf` in the container.
    pub fn resolv_conf(&self) -> String {
        let mut text = String::new();
        // Writing to a string cannot fail.
        if !self.search_domains.is_empty() {
            let _infallible = writeln!(text, "search {}", self.search_domains.join(" "));
        }
        for server in [&NAME_SERVER].into_iter().chain(&self.name_servers) {
            let _infallible = writeln!(text, "nameserver {server}");
        }
        let mut options: Vec<&str> = self.resolver_options.iter().map(String::as_str).collect();
        if !options.iter().any(|option| option.starts_with("ndots:")) {
            options.push("ndots:0");
        }
        text + "options " + &options.join(" ") + "\n"
    }

    /// The container's name. Only the first replica can have the one in `container_name`.
    fn container_name(&self, node: &str) -> String {
        match (&self.container_name, replica_number(node)) {
            (Some(name), 1) => name.clone(),
            (_, number) => format!("{}-{}-{number}", self.project, self.service),
        }
    }

    /// The names of the node's own line in `/etc/hosts`, the longer one first.
    fn own_names(&self, node: &str) -> Vec<String> {
        let mut name = self.hostname(node);
        if let Some(domain) = &self.domainname {
            name = format!("{name}.{domain}");
        }
        let first_label = name.split_once('.').map(|(label, _)| label.to_owned());
        [name].into_iter().chain(first_label).collect()
    }
}

impl Attachment {
    fn describe(&self) -> String {
        let mut line = format!("network: {} ({})", self.network.name, self.network.subnet);
        if let Some(address) = self.fixed_address {
            line += &format!(" at {address}");
        }
        if !self.aliases.is_empty() {
            line += &format!(" as {}", self.aliases.join(", "));
        }
        line
    }
}

/// The number in a node's name, such as 2 in `db.n2`.
fn replica_number(node: &str) -> usize {
    let number = node.rsplit_once(".n").map(|(_, number)| number.parse());
    number.and_then(Result::ok).unwrap_or(1)
}

/// The entries of a mapping. Any other value has none.
fn entries(value: &serde_json::Value) -> impl Iterator<Item = (&String, &serde_json::Value)> {
    value.as_object().into_iter().flatten()
}
