//! The hosts of a fabric with mirrors: their namespaces, and the ports that their kernels may assign.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use tribunal_results::NodeId;
use tribunal_results::text::join;
use tribunal_targets::target::namespace::NetworkNamespace;
use tribunal_targets::target::network::CLIENTS;

use crate::fabric::address::NetworkAddress;
use crate::fabric::switch::{add_loopback_alias, create_network};

/// The host from which the controller makes its own requests. No node can have this name.
pub(super) const CONTROLLER: &str = "the controller";
/// The ports that kernels assign to sockets that ask for none.
pub(super) const EPHEMERAL_PORTS: RangeInclusive<u16> = 32_768..=65_535;

/// The nodes whose ports are mirrored.
#[derive(Clone, Debug, Default)]
pub struct MirrorLayout {
    /// All nodes of the run.
    pub nodes: Vec<MirroredNode>,
    /// Ports that the nodes may open, and that no kernel must therefore assign to another socket.
    pub expected_ports: BTreeSet<u16>,
}

/// A node whose ports are mirrored.
#[derive(Clone, Debug)]
pub struct MirroredNode {
    /// Its name.
    pub id: NodeId,
    /// The address at which it serves clients.
    pub listen: SocketAddr,
}

impl MirrorLayout {
    pub(in crate::fabric) fn endpoint_names(&self) -> Vec<NodeId> {
        let nodes = self.nodes.iter().map(|node| node.id.clone());
        nodes.chain([CLIENTS.into(), CONTROLLER.into()]).collect()
    }
}

#[derive(Debug)]
pub(super) struct Host {
    pub(super) name: NodeId,
    pub(super) namespace: Arc<NetworkNamespace>,
    /// Where it serves clients, if it is a node.
    pub(super) listen: Option<SocketAddr>,
}

impl Host {
    /// Creates the hosts. That of the clients is the network of this process.
    pub(super) fn create_all(layout: &MirrorLayout) -> io::Result<Vec<Arc<Self>>> {
        let names = layout.endpoint_names();
        let share = EPHEMERAL_PORTS.len() / names.len();
        let mut hosts = Vec::new();
        for (index, name) in names.into_iter().enumerate() {
            let namespace = if *name == *CLIENTS {
                NetworkNamespace::of_this_thread()?
            } else {
                let created = create_network(|| Ok(()));
                created
                    .map_err(|refusal| io::Error::other(refusal.cause_and_remedy()))?
                    .0
            };
            namespace.visit(add_loopback_alias)?;
            let host = Self {
                name,
                namespace: Arc::new(namespace),
                listen: layout.nodes.get(index).map(|node| node.listen),
            };
            // Each host gets its own share, so that any port that it is assigned is free on the others.
            let first = usize::from(*EPHEMERAL_PORTS.start()) + index * share;
            host.configure(
                "ip_local_port_range",
                &format!("{first} {}", first + share - 1),
            );
            hosts.push(Arc::new(host));
        }
        Ok(hosts)
    }

    /// Keeps the host's kernel from assigning these ports.
    pub(super) fn reserve_ports(&self, ports: &BTreeSet<u16>) {
        self.configure("ip_local_reserved_ports", &join(ports, ","));
    }

    /// A container may have `/proc/sys` read-only. Mirrors then collide more often, which is reported.
    fn configure(&self, setting: &str, value: &str) {
        let path = format!("/proc/sys/net/ipv4/{setting}");
        if let Err(error) = self.namespace.visit(|| std::fs::write(&path, value)) {
            tracing::warn!("cannot set {path} for {}: {error}", self.name);
        }
    }

    pub(super) fn address(&self, address: SocketAddr) -> NetworkAddress {
        NetworkAddress {
            address,
            namespace: Some(Arc::clone(&self.namespace)),
        }
    }
}
