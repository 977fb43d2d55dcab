//! Which links the system has used, over which ports, and how long it has waited on them.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use tribunal_results::{Nanos, NodeId};

use super::control::Fabric;
use super::links::link::{Port, Transport};
use super::links::waits::LinkWaits;
use crate::lock_mutex;

/// A link on which `from` has opened a connection or sent a datagram.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsedLink {
    pub from: NodeId,
    pub to: NodeId,
    /// The ports at `to`.
    pub ports: BTreeSet<Port>,
}

impl Fabric {
    /// The links that have been used so far.
    pub fn used_links(&self) -> Vec<UsedLink> {
        let links = self.links.iter().map(|((from, to), link)| UsedLink {
            from: from.clone(),
            to: to.clone(),
            ports: lock_mutex(&link.ports).clone(),
        });
        links.filter(|link| !link.ports.is_empty()).collect()
    }

    /// The waits and silences on the links that have carried data, in the time of a clock that now shows `now`.
    pub fn list_waits(&self, now: Nanos) -> Vec<LinkWaits> {
        let used = (self.links.iter()).filter(|(_, link)| link.counters().bytes_forwarded > 0);
        let waits = used.map(|((from, to), link)| {
            let log = lock_mutex(&link.waits);
            LinkWaits {
                from: from.clone(),
                to: to.clone(),
                has_requests: !lock_mutex(&link.ports).is_empty(),
                waits: log.list_waits(now),
                silences: log.list_silences(now),
            }
        });
        waits.collect()
    }

    /// Records a connection on a link without sockets.
    pub fn mark_used(&self, from: &NodeId, to: &NodeId) {
        let pair = (from.clone(), to.clone());
        if let Some((link, address)) = self.links.get(&pair).zip(self.addresses.get(&pair)) {
            link.record_port(Transport::Tcp, address.port());
        }
    }

    /// The node to which the proxy at this address leads.
    pub fn proxied_node(&self, address: SocketAddr) -> Option<&NodeId> {
        let mut addresses = self.addresses.iter();
        addresses.find_map(|((_, to), known)| (*known == address).then_some(to))
    }

    /// Whether a proxy has connected to the node from this port.
    pub fn has_dialled_from(&self, port: u16, node: &str) -> bool {
        let gates = self.gates.get(node);
        gates.is_some_and(|gates| lock_mutex(&gates.source_ports).contains(&port))
    }
}
