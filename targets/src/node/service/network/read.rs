//! Reads the network keys of a service from the resolved project.

use std::cmp::Reverse;
use std::net::{IpAddr, Ipv4Addr};

use serde_json::Value as Json;

use super::networks::{
    BRIDGE, HOST, ProjectNetwork, ProjectNetworks, network_name, parse_field, read_networks,
};
use super::{Attachment, NetworkMode, NetworkSettings, entries};
use crate::node::service::refusal::KeyRefusal;

/// The kernel's limit on the length of a host name and of a domain name.
const NAME_BYTES_MAX: usize = 64;
/// Leaves room for the suffixes of a default host name in one DNS label of 63 bytes.
const STEM_BYTES_MAX: usize = 48;
/// The value in `extra_hosts` that stands for the host's address.
const HOST_GATEWAY: &str = "host-gateway";

struct ServiceReader<'a> {
    project: &'a Json,
    name: &'a str,
    service: &'a Json,
    networks: ProjectNetworks,
    refusals: &'a mut Vec<KeyRefusal>,
    notes: Vec<String>,
}

impl NetworkSettings {
    /// Reads the settings of the service `name`, and adds what it cannot reproduce to `refusals`.
    pub(in crate::node::service) fn read(
        project: &Json,
        name: &str,
        refusals: &mut Vec<KeyRefusal>,
    ) -> Self {
        let owner = find_namespace_owner(project, name).unwrap_or_else(|reason| {
            let key = "network_mode";
            refusals.push(KeyRefusal { key, reason });
            name
        });
        if owner == name {
            return ServiceReader::new(project, name, refusals).read();
        }
        // As in Docker, the service also has the owner's host name, `hosts` and `resolv.conf`. The
        // owner reports its own refusals.
        let settings = ServiceReader::new(project, owner, &mut Vec::new()).read();
        Self {
            mode: NetworkMode::SharedWith(owner.to_owned()),
            service: name.to_owned(),
            hostname: Some(settings.hostname(".n1")),
            notes: Vec::new(),
            ..settings
        }
    }
}

/// Follows `network_mode: service:NAME` to the service whose network namespace `name` uses.
fn find_namespace_owner<'a>(project: &'a Json, name: &'a str) -> Result<&'a str, String> {
    let services = || entries(&project["services"]);
    let mut owner = name;
    for _ in 0..=services().count() {
        let mode = network_mode(&project["services"][owner]);
        let next = match mode.split_once(':') {
            Some(("service", wanted)) => services().find(|(name, _)| *name == wanted),
            Some(("container", wanted)) => {
                services().find(|(_, service)| service["container_name"] == wanted)
            }
            _ => return Ok(owner),
        };
        let Some((next, _)) = next else {
            return Err(format!(
                "`{mode}` is not part of the project; add it as a service, and use `service:NAME`"
            ));
        };
        owner = next;
    }
    Err("the services use each other's networks in a cycle; give one its own".to_owned())
}

fn network_mode(service: &Json) -> &str {
    service["network_mode"].as_str().unwrap_or_default()
}

/// The texts of a list, or a single text.
fn texts(value: &Json) -> impl Iterator<Item = &str> {
    let list = value.as_array().into_iter().flatten();
    list.chain([value]).filter_map(Json::as_str)
}

/// The entries of `extra_hosts`, as (name, address). Compose prints a list; Podman keeps a mapping.
fn extra_host_entries(service: &Json) -> Vec<(&str, &str)> {
    let hosts = &service["extra_hosts"];
    let listed = texts(hosts).map(|entry| {
        let split = entry.split_once('=').or_else(|| entry.split_once(':'));
        split.unwrap_or((entry, ""))
    });
    let mapped = entries(hosts)
        .flat_map(|(name, addresses)| texts(addresses).map(|address| (name.as_str(), address)));
    listed.chain(mapped).collect()
}

/// Whether the text can be written as one word of `/etc/hosts` or `/etc/resolv.conf`.
fn is_word(text: &str) -> bool {
    !text.is_empty() && !text.contains(|c: char| c.is_whitespace() || c.is_control() || c == '#')
}

/// Derives a DNS label from the service's name, such that `STEM-nK` names no other service or node.
fn hostname_stem(project: &Json, name: &str) -> String {
    let label = |name: &str| {
        let words = name.split(|c: char| !c.is_ascii_alphanumeric());
        let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
        let mut label = words.join("-").to_ascii_lowercase();
        label.truncate(STEM_BYTES_MAX);
        label
    };
    let stem = label(name);
    let names: Vec<&String> = entries(&project["services"]).map(|it| it.0).collect();
    let is_ambiguous = |other: &&String| match label(other).strip_prefix(&stem) {
        Some("") => *other != name,
        Some(rest) => (rest.strip_prefix("-n")).is_some_and(|it| it.parse::<usize>().is_ok()),
        None => false,
    };
    if !stem.is_empty() && !names.iter().any(is_ambiguous) {
        return stem;
    }
    // No label has two hyphens in a row, so this stem differs from all others.
    let position = names.iter().position(|other| *other == name);
    format!("s{}--{stem}", position.unwrap_or_default() + 1)
}

impl<'a> ServiceReader<'a> {
    fn new(project: &'a Json, name: &'a str, refusals: &'a mut Vec<KeyRefusal>) -> Self {
        Self {
            project,
            name,
            service: &project["services"][name],
            networks: read_networks(project),
            refusals,
            notes: Vec::new(),
        }
    }

    fn read(mut self) -> NetworkSettings {
        let (mode, attachments) = self.read_mode();
        let mut search_domains = self.read_words("dns_search");
        // As in Docker, `.` stands for no search domain.
        search_domains.retain(|domain| domain != ".");
        NetworkSettings {
            service: self.name.to_owned(),
            project: self.project["name"].as_str().unwrap_or_default().to_owned(),
            container_name: self.read_words("container_name").pop(),
            hostname: self.read_kernel_name("hostname"),
            hostname_stem: hostname_stem(self.project, self.name),
            domainname: self.read_kernel_name("domainname"),
            links: self.read_links(),
            extra_hosts: self.read_extra_hosts(),
            name_servers: self.read_name_servers(&attachments),
            resolver_options: self.read_words("dns_opt"),
            search_domains,
            mode,
            attachments,
            notes: self.notes,
        }
    }

    fn refuse(&mut self, key: &'static str, reason: String) {
        self.refusals.push(KeyRefusal { key, reason });
    }

    fn other_services(&self) -> impl Iterator<Item = (&'a String, &'a Json)> + use<'a> {
        let own = self.name;
        entries(&self.project["services"]).filter(move |(name, _)| *name != own)
    }

    fn read_words(&mut self, key: &'static str) -> Vec<String> {
        let words = texts(&self.service[key]).filter(|text| !text.is_empty());
        let (valid, invalid): (Vec<&str>, Vec<&str>) = words.partition(|text| is_word(text));
        for text in invalid {
            self.refuse(key, format!("{text:?} must not contain spaces or `#`"));
        }
        valid.into_iter().map(str::to_owned).collect()
    }

    fn read_kernel_name(&mut self, key: &'static str) -> Option<String> {
        let name = self.read_words(key).pop()?;
        if name.len() > NAME_BYTES_MAX {
            let reason = format!("`{name}` is too long: Linux allows {NAME_BYTES_MAX} bytes");
            self.refuse(key, reason);
        }
        Some(name)
    }

    fn read_mode(&mut self) -> (NetworkMode, Vec<Attachment>) {
        let (mode, network) = match network_mode(self.service) {
            "" => return (NetworkMode::Attached, self.read_attachments()),
            "none" => return (NetworkMode::Isolated, Vec::new()),
            "bridge" | "default" => (NetworkMode::Attached, BRIDGE),
            "host" => {
                self.check_host_is_unused();
                (NetworkMode::Host, HOST)
            }
            // `find_namespace_owner` has refused it.
            mode if mode.starts_with("service:") || mode.starts_with("container:") => {
                return (NetworkMode::Isolated, Vec::new());
            }
            mode => {
                let reason = format!("`{mode}` is not supported; list it under `networks`");
                self.refuse("network_mode", reason);
                return (NetworkMode::Isolated, Vec::new());
            }
        };
        let attachment = self.find_network(network).map(|network| Attachment {
            network,
            fixed_address: None,
            aliases: Vec::new(),
        });
        let attachment = attachment.map_err(|reason| self.refuse("network_mode", reason));
        (mode, attachment.into_iter().collect())
    }

    /// The stand-in for the host is not connected to other networks. That is exact only if no
    /// service communicates with this one through the host.
    fn check_host_is_unused(&mut self) {
        let uses_host = |service: &Json| {
            let has_ports = service["ports"].as_array().is_some_and(|it| !it.is_empty());
            let hosts = extra_host_entries(service);
            has_ports || hosts.iter().any(|(_, address)| *address == HOST_GATEWAY)
        };
        let mut others = self.other_services();
        let user = others.find(|(_, it)| network_mode(it) != "host" && uses_host(it));
        if let Some((user, _)) = user {
            let reason = format!(
                "a run cannot use the host's network, through which this service and `{user}` may \
                 communicate; remove `network_mode: host`, and connect to services by their names"
            );
            self.refuse("network_mode", reason);
        }
    }

    fn find_network(&self, name: &str) -> Result<ProjectNetwork, String> {
        let network = self.networks.get(name).cloned();
        network.unwrap_or_else(|| Err("it is not defined".to_owned()))
    }

    fn read_attachments(&mut self) -> Vec<Attachment> {
        let listed = entries(&self.service["networks"]);
        let mut listed: Vec<(&str, &Json)> = listed.map(|(k, v)| (k.as_str(), v)).collect();
        if listed.is_empty() {
            listed.push(("default", &Json::Null));
        }
        // Clients use the first network. A service may listen only on its fixed address, and Docker
        // publishes no port on an internal network.
        listed.sort_by_key(|(key, options)| {
            let priority = |field: &str| Reverse(options[field].as_i64().unwrap_or_default());
            (
                priority("gw_priority"),
                priority("priority"),
                options["ipv4_address"].is_null(),
                self.project["networks"][*key]["internal"] == true,
            )
        });
        let mut attachments: Vec<Attachment> = Vec::new();
        for (key, options) in listed {
            match self.read_attachment(key, options) {
                // Two keys may name the same network.
                Ok(new) if attachments.iter().any(|it| it.network == new.network) => {}
                Ok(new) => attachments.push(new),
                Err(reason) => self.refuse("networks", format!("network `{key}`: {reason}")),
            }
            self.note_differences(key, options);
        }
        attachments
    }

    fn read_attachment(&self, key: &str, options: &Json) -> Result<Attachment, String> {
        let name = network_name(self.project, key);
        if [HOST, "none"].contains(&name.as_str()) {
            return Err(format!("use `network_mode: {name}` instead"));
        }
        if self.project["networks"][key]["enable_ipv4"] == false {
            return Err("a run carries only IPv4; remove `enable_ipv4: false`".to_owned());
        }
        for field in ["ipv6_address", "link_local_ips"] {
            if texts(&options[field]).any(|text| !text.is_empty()) {
                return Err(format!("`{field}` is not supported; use `ipv4_address`"));
            }
        }
        let network = self.find_network(&name)?;
        let fixed_address = parse_field(options, "ipv4_address")?;
        if let Some(address) = fixed_address {
            self.check_fixed_address(key, &network, address)?;
        }
        let aliases = texts(&options["aliases"]).filter(|alias| is_word(alias));
        Ok(Attachment {
            network,
            fixed_address,
            aliases: aliases.map(str::to_owned).collect(),
        })
    }

    fn check_fixed_address(
        &self,
        key: &str,
        network: &ProjectNetwork,
        address: Ipv4Addr,
    ) -> Result<(), String> {
        if !network.can_assign(address) {
            return Err(format!(
                "choose an address in {} other than the gateway's, not {address}",
                network.subnet
            ));
        }
        let counts = [&self.service["scale"], &self.service["deploy"]["replicas"]];
        if counts.iter().any(|count| count.as_u64() > Some(1)) {
            return Err(format!(
                "replicas cannot share the address {address}; remove `ipv4_address`"
            ));
        }
        let has_address = |service: &Json| {
            parse_field(&service["networks"][key], "ipv4_address") == Ok(Some(address))
        };
        match self.other_services().find(|(_, other)| has_address(other)) {
            Some((other, _)) => Err(format!("`{other}` has the address {address}, too")),
            None => Ok(()),
        }
    }

    fn note_differences(&mut self, key: &str, options: &Json) {
        let network = &self.project["networks"][key];
        let is_external = network["external"] == true || network["external"].is_object();
        let driver = network["driver"].as_str().unwrap_or(BRIDGE);
        let differences = [
            (is_external, "is external, but has only this project"),
            (network["enable_ipv6"] == true, "carries only IPv4"),
            (driver != BRIDGE, "is a bridge, whatever its `driver`"),
            (
                options["mac_address"].is_string(),
                "has no hardware addresses",
            ),
            (
                options["interface_name"].is_string(),
                "is on `eth0`, whatever its `interface_name`",
            ),
        ];
        let differences = differences.into_iter().filter(|(applies, _)| *applies);
        (self.notes).extend(differences.map(|(_, note)| format!("note: network {key} {note}")));
    }

    fn read_links(&mut self) -> Vec<(String, String)> {
        let links = self.read_words("links");
        let links = links.iter().map(|link| {
            let (service, alias) = link.split_once(':').unwrap_or((link, link));
            (alias.to_owned(), service.to_owned())
        });
        links.collect()
    }

    fn read_extra_hosts(&mut self) -> Vec<(String, Option<IpAddr>)> {
        let mut hosts = Vec::new();
        for (name, text) in extra_host_entries(self.service) {
            let address = text.trim_matches(['[', ']']).parse().ok();
            if is_word(name) && (address.is_some() || text == HOST_GATEWAY) {
                hosts.push((name.to_owned(), address));
            } else {
                let reason = format!("expected `NAME=ADDRESS`, but found {name:?} and {text:?}");
                self.refuse("extra_hosts", reason);
            }
        }
        hosts
    }

    fn read_name_servers(&mut self, attachments: &[Attachment]) -> Vec<Ipv4Addr> {
        let is_inside = |address: &Ipv4Addr| {
            let mut subnets = attachments.iter().map(|it| it.network.subnet);
            address.is_loopback() || subnets.any(|subnet| subnet.contains(address))
        };
        let mut servers = Vec::new();
        for text in texts(&self.service["dns"]) {
            match text.parse::<Ipv4Addr>().ok().filter(is_inside) {
                Some(super::NAME_SERVER) => {}
                Some(address) => servers.push(address),
                None => (self.notes).push(format!(
                    "note: the name server {text} is outside the run, and is never asked"
                )),
            }
        }
        servers
    }
}
