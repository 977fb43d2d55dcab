//! The addresses of one switch: a network `10.x.0.0/16`.
//!
//! | address | owner |
//! |---|---|
//! | `10.x.0.i` | node i |
//! | `10.x.1.i` | an alias of node i, by which the controller bypasses the rules |
//! | `10.x.254.1` | the controller and its clients |
//! | `10.x.255.1` | the controller's source address in packets that bypass the rules |
//!
//! The switch rewrites a packet from the controller to `10.x.1.i` as one from `10.x.255.1` to
//! `10.x.0.i`, and reverses this for replies. Source and destination change by the same amount in
//! opposite directions, so all checksums stay valid (the idea of RFC 6296).

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU8, Ordering};

use super::packet::Packet;

/// Maximum number of nodes on one switch.
pub(super) const NODES_MAX: usize = 254;
/// The TCP port on which every node listens.
const PORT: u16 = 21_000;
/// Values of the third octet; see the table above.
const NODE: u8 = 0;
const ALIAS: u8 = 1;
const CLIENTS: u8 = 254;
const CONTROL: u8 = 255;
/// The lowest value of `x` in `10.x.0.0/16`. `OCTETS` is the number of values that `x` can take.
const OCTETS_FROM: u8 = 64;
const OCTETS: u8 = 128;

/// The destination of a packet. Port 0 is the controller, and port i is node i.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PacketRoute {
    /// Forward the packet to this switch port, and apply the link's rules.
    Link(usize),
    /// Forward the packet to this switch port, bypassing all rules.
    Control(usize),
}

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

    /// The address on which the node with this number listens. Nodes are numbered from 1.
    pub(super) const fn listen_address(self, node_number: usize) -> SocketAddr {
        SocketAddr::new(std::net::IpAddr::V4(self.port_address(node_number)), PORT)
    }

    /// The address at which the controller reaches the node with this number, bypassing all rules.
    pub(super) const fn probe_address(self, node_number: usize) -> SocketAddr {
        let alias = self.host_address(ALIAS, node_number as u8);
        SocketAddr::new(std::net::IpAddr::V4(alias), PORT)
    }

    /// Decides where a packet goes, and translates its addresses; `None` drops it.
    pub(super) fn route_packet(
        self,
        source_port: usize,
        packet: &mut Packet<'_>,
    ) -> Option<PacketRoute> {
        let [ten, octet, third, host] = packet.destination().octets();
        if (ten, octet) != (10, self.octet) {
            return None;
        }
        match (source_port, third) {
            (_, NODE) if host > 0 => Some(PacketRoute::Link(usize::from(host))),
            (1.., CLIENTS) if host == 1 => Some(PacketRoute::Link(0)),
            // Translate the addresses of a status probe (this arm) or of its reply (the next arm).
            // The third octets change by +1 and -1, so the checksums stay valid.
            (0, ALIAS) if host > 0 => {
                packet.set_addresses(self.host_address(CONTROL, 1), self.host_address(NODE, host));
                Some(PacketRoute::Control(usize::from(host)))
            }
            (1.., CONTROL) if host == 1 => {
                packet.set_addresses(
                    self.host_address(ALIAS, source_port as u8),
                    self.host_address(CLIENTS, 1),
                );
                Some(PacketRoute::Control(0))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fabric::switch::packet::tests::udp_packet;

    const NET: Subnet = Subnet { octet: 70 };

    fn route_datagram(from: usize, source: Ipv4Addr, destination: Ipv4Addr) -> Option<PacketRoute> {
        let mut bytes = udp_packet(source, destination, b"hello");
        NET.route_packet(from, &mut Packet::parse(&mut bytes).unwrap())
    }

    #[test]
    fn packets_go_by_their_destination() {
        let (clients, n2) = (NET.port_address(0), NET.port_address(2));
        assert_eq!(route_datagram(0, clients, n2), Some(PacketRoute::Link(2)));
        assert_eq!(route_datagram(2, n2, clients), Some(PacketRoute::Link(0)));
        assert_eq!(
            route_datagram(1, NET.port_address(1), n2),
            Some(PacketRoute::Link(2))
        );
        let elsewhere = [
            [10, 71, 0, 2],
            [192, 168, 0, 1],
            [10, 70, 0, 0],
            [10, 70, 9, 9],
        ];
        for destination in elsewhere {
            assert_eq!(
                route_datagram(1, n2, destination.into()),
                None,
                "{destination:?}"
            );
        }
        // Only the controller may bypass the rules.
        assert_eq!(
            route_datagram(1, NET.port_address(1), NET.host_address(ALIAS, 2)),
            None
        );
    }

    #[test]
    fn switches_of_one_process_have_networks_of_their_own() {
        assert_ne!(Subnet::allocate(), Subnet::allocate());
    }
}
