//! The addresses of one switch: a network `10.x.0.0/16`.
//!
//! | address | owner |
//! |---|---|
//! | `10.x.0.i` | the node at port i, unless it has addresses on the networks of a Compose project |
//! | `10.x.1.i` | an alias of that node, by which the controller bypasses the rules |
//! | `10.x.254.1` | the controller and its clients |
//! | `10.x.255.1` | the controller's source address in packets that bypass the rules |
//!
//! The switch rewrites a packet from the controller to `10.x.1.i` as one from `10.x.255.1` to the
//! node's first address, and reverses this for replies.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU8, Ordering};

use tribunal_targets::node::service::network::layout::NodeLayout;

/// Maximum number of nodes on one switch.
pub(super) const NODES_MAX: usize = 254;
/// The TCP port on which every node listens.
pub(super) const PORT: u16 = 21_000;
/// Values of the third octet; see the table above.
const NODE: u8 = 0;
const ALIAS: u8 = 1;
const CLIENTS: u8 = 254;
const CONTROL: u8 = 255;
/// The lowest value of `x` in `10.x.0.0/16`. `OCTETS` is the number of values that `x` can take.
const OCTETS_FROM: u8 = 64;
const OCTETS: u8 = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Subnet {
    octet: u8,
}

impl Subnet {
    /// Returns the next subnet in round-robin order, so that several switches in one process use
    /// different addresses.
    pub(super) fn allocate() -> Self {
        static USED: AtomicU8 = AtomicU8::new(0);
        let used = USED.fetch_add(1, Ordering::Relaxed);
        Self {
            octet: OCTETS_FROM + used % OCTETS,
        }
    }

    /// Returns the next subnet in which no node has an address from its layout. Packets are routed
    /// by their exact destination, so the subnet may be part of a larger network of the nodes.
    pub(super) fn allocate_apart_from(layouts: &[NodeLayout]) -> Option<Self> {
        let is_free = |subnet: &Self| {
            let mut addresses = layouts.iter().flat_map(|layout| &layout.addresses);
            !addresses.any(|it| it.addr().octets().starts_with(&[10, subnet.octet]))
        };
        let first = Self::allocate().octet - OCTETS_FROM;
        let octets = (0..OCTETS).map(|step| OCTETS_FROM + (first + step) % OCTETS);
        octets.map(|octet| Self { octet }).find(is_free)
    }

    pub(super) const fn netmask() -> Ipv4Addr {
        Ipv4Addr::new(255, 255, 0, 0)
    }

    const fn host_address(self, third_octet: u8, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, self.octet, third_octet, host)
    }

    pub(super) const fn port_address(self, port: usize) -> Ipv4Addr {
        match port {
            0 => self.host_address(CLIENTS, 1),
            node => self.host_address(NODE, node as u8),
        }
    }

    /// The address at which clients reach the node at this port.
    pub(super) fn listen_address(self, port: usize, layout: &NodeLayout) -> Ipv4Addr {
        let first = layout.addresses.first();
        first.map_or(self.port_address(port), |address| address.addr())
    }

    /// The address at which the controller reaches the node at this port, bypassing all rules.
    pub(super) const fn probe_address(self, port: usize) -> Ipv4Addr {
        self.host_address(ALIAS, port as u8)
    }

    /// The source address that nodes see in packets that bypass the rules.
    pub(super) const fn control_address(self) -> Ipv4Addr {
        self.host_address(CONTROL, 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn switches_of_one_process_have_networks_of_their_own() {
        assert_ne!(Subnet::allocate(), Subnet::allocate());
    }

    #[test]
    fn the_subnet_avoids_the_addresses_of_nodes() {
        let mut layout = NodeLayout::default();
        let octets = (OCTETS_FROM..OCTETS_FROM + OCTETS).filter(|octet| *octet != 77);
        let addresses = octets.map(|octet| format!("10.{octet}.0.2/24").parse().unwrap());
        layout.addresses = addresses.collect();
        let subnet = Subnet::allocate_apart_from(&[layout]);
        assert_eq!(subnet, Some(Subnet { octet: 77 }));
    }
}
