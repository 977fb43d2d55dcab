//! The TCP ports of a service, in the order in which clients prefer them.

use serde_json::Value as Json;

use super::scalar_text;

/// The default ports of debuggers and reload servers: Delve, JDWP, debugpy, Node.js, Xdebug, rdbg
/// and LiveReload. They often listen long before the application does.
const DEBUGGER_PORTS: [u16; 11] = [
    2345, 40000, 5005, 5678, 5858, 9229, 9230, 9003, 12345, 24678, 35729,
];
/// Ports that usually accompany a service's main port: SSH, TLS, metrics and clustering.
const SECONDARY_PORTS: [u16; 9] = [22, 443, 4369, 5671, 8443, 9090, 9100, 9443, 9464];
/// The maximum number of ports that a readiness probe tries.
const PORTS_MAX: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ServicePorts {
    /// The ports, starting with the one that clients most likely use. Debuggers are left out, unless
    /// there is no other port.
    pub(super) ranked: Vec<u16>,
    /// Whether the service is unready until it listens. An exposed port promises nothing: a worker
    /// inherits it from the image that it shares with a server.
    pub(super) is_required: bool,
}

impl ServicePorts {
    pub(super) fn new(published: Vec<u16>, exposed: Vec<u16>) -> Self {
        let is_required = published.iter().any(|port| !is_debugger(port));
        let declared = match is_required {
            true => published,
            false => [published, exposed].concat(),
        };
        Self {
            ranked: rank_ports(declared),
            is_required,
        }
    }

    /// Adds the image's `ExposedPorts`, unless the service declares a port for its application.
    pub(super) fn inherit_from_image(&mut self, exposed: &Json) {
        if self.ranked.iter().all(is_debugger) {
            let entries = exposed.as_object().into_iter().flatten();
            let ranges = entries.filter_map(|(entry, _)| parse_entry(entry).ok());
            let mut ports: Vec<u16> = ranges.flatten().collect();
            ports.sort_unstable();
            self.ranked = rank_ports([self.ranked.clone(), ports].concat());
        }
    }

    pub(super) fn describe(&self) -> Option<String> {
        let (first, others) = self.ranked.split_first()?;
        let others: Vec<String> = others.iter().map(u16::to_string).collect();
        Some(match others.is_empty() {
            true => format!("port {first}"),
            false => format!(
                "port {first} (if nothing listens there: {})",
                others.join(", ")
            ),
        })
    }
}

fn is_debugger(port: &u16) -> bool {
    DEBUGGER_PORTS.contains(port)
}

fn rank_ports(mut ports: Vec<u16>) -> Vec<u16> {
    if !ports.iter().all(is_debugger) {
        ports.retain(|port| !is_debugger(port));
    }
    // The sort is stable, so the file's order decides among equals.
    ports.sort_by_key(|port| SECONDARY_PORTS.contains(port));
    let mut ranked = Vec::new();
    for port in ports {
        if ranked.len() < PORTS_MAX && !ranked.contains(&port) {
            ranked.push(port);
        }
    }
    ranked
}

/// The container's TCP ports in the value of `ports` or `expose`.
pub(super) fn parse_list(list: &Json) -> Result<Vec<u16>, String> {
    let mut ports = Vec::new();
    for entry in list.as_array().into_iter().flatten() {
        let target = scalar_text(entry.get("target").unwrap_or(entry)).unwrap_or_default();
        ports.extend(match entry["protocol"].as_str() {
            Some(protocol) => parse_entry(&format!("{target}/{protocol}"))?,
            None => parse_entry(&target)?,
        });
    }
    Ok(ports)
}

/// The container's TCP ports in an entry such as `80`, `8080:80`, `100-102/tcp` or `53/udp`.
fn parse_entry(entry: &str) -> Result<Vec<u16>, String> {
    let (mapping, protocol) = entry.split_once('/').unwrap_or((entry, "tcp"));
    let range = mapping.rsplit(':').next().unwrap_or(mapping);
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    match (first.parse::<u16>(), last.parse::<u16>()) {
        (Ok(first), Ok(last)) if first <= last => Ok(match protocol.eq_ignore_ascii_case("tcp") {
            true => (first..=last).take(PORTS_MAX).collect(),
            false => Vec::new(),
        }),
        _ => Err(format!("`{entry}` is not a port or a range of ports")),
    }
}
