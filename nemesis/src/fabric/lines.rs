//! Links without sockets. The caller transports the messages (one line of text each), and the
//! fabric only decides whether and when each message arrives.
//!
//! A partition drops messages, as in a datagram network. Retransmission is up to the nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::watch;
use tribunal_results::NodeId;
use tribunal_targets::target::namespace::NetworkNamespace;
use tribunal_targets::target::network::{CLIENTS, Network, Way};

use super::control::{Fabric, FabricOptions, FabricTraffic, LinkFactory};
use super::links::link::DirectedLink;
use super::links::way::MessageWay;

impl Fabric {
    /// Opens a fabric that only decides whether and when messages between `endpoints` arrive. The
    /// caller transports the messages. Nodes know each other by `addresses`, but the fabric does
    /// not listen on these addresses.
    ///
    /// # Errors
    /// Fails if the timer thread cannot be started.
    pub fn open_lines(
        options: FabricOptions,
        endpoints: &[NodeId],
        addresses: &[(NodeId, SocketAddr)],
        seed: u64,
    ) -> std::io::Result<Arc<Self>> {
        // An endpoint is a node if it has an address; clients and services have none.
        let is_node = |id: &NodeId| addresses.iter().any(|(node, _)| node == id);
        let is_service = |id: &&NodeId| ***id != *CLIENTS && !is_node(id);
        let factory = LinkFactory::new(options, endpoints.to_vec(), seed)?;
        let links = factory.link_all(endpoints);
        let mut link_addresses: BTreeMap<DirectedLink, SocketAddr> = BTreeMap::new();
        for (from, to) in links.keys() {
            if let Some((_, address)) = addresses.iter().find(|(id, _)| id == to) {
                link_addresses.insert((from.clone(), to.clone()), *address);
            }
        }
        Ok(Arc::new(Self {
            addresses: link_addresses,
            links,
            is_framed: true,
            traffic: FabricTraffic::Lines,
            services: endpoints.iter().filter(is_service).cloned().collect(),
            stop: watch::Sender::new(false),
            servers: std::sync::Mutex::default(),
            gates: BTreeMap::new(),
            switch: None,
            mirrors: None,
            requests: Arc::default(),
        }))
    }
}

impl Network for Fabric {
    fn way(&self, from: &NodeId, to: &NodeId) -> Option<Arc<dyn Way>> {
        let link = self.links.get(&(from.clone(), to.clone()))?;
        Some(Arc::new(MessageWay::new(link)))
    }

    fn control_namespace(&self) -> Option<Arc<NetworkNamespace>> {
        Some(self.mirrors.as_ref()?.control_namespace())
    }
}

#[cfg(test)]
#[path = "lines_tests.rs"]
mod tests;
