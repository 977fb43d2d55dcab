//! Decides where a packet goes.
//!
//! A node may have several addresses, but has only one port, so the rules of its links apply to all
//! of them. A packet to an address that the sender cannot reach is rejected before any rule sees it:
//! the attempt fails at once, and no fault counts it as affected traffic.

use std::collections::HashMap;
use std::net::Ipv4Addr;

use tribunal_targets::node::service::network::NAME_SERVER;
use tribunal_targets::node::service::network::layout::NodeLayout;

use super::packet::Packet;
use super::subnet::Subnet;

/// The destination of a packet. Port 0 is the controller; the other ports are nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PacketRoute {
    /// Forward the packet to this switch port, and apply the link's rules.
    Link(usize),
    /// Forward the packet to this switch port, bypassing all rules.
    Control(usize),
    NameServer,
    Unreachable,
}

#[derive(Debug)]
pub(super) struct RoutingTable {
    subnet: Subnet,
    /// The layout of the node at port `i` is at index `i - 1`.
    layouts: Vec<NodeLayout>,
    /// The port that has each address.
    ports: HashMap<Ipv4Addr, usize>,
    /// The port and the node's address behind each address of a status probe.
    probes: HashMap<Ipv4Addr, (usize, Ipv4Addr)>,
}

impl RoutingTable {
    /// Creates the table for nodes at the ports from 1.
    pub(super) fn new(subnet: Subnet, layouts: Vec<NodeLayout>) -> Self {
        let mut ports = HashMap::from([(subnet.port_address(0), 0)]);
        let mut probes = HashMap::new();
        for (port, layout) in (1..).zip(&layouts) {
            let first = subnet.listen_address(port, layout);
            let addresses = layout.addresses.iter().map(|it| it.addr());
            ports.extend(addresses.chain([first]).map(|address| (address, port)));
            probes.insert(subnet.probe_address(port), (port, first));
        }
        Self {
            subnet,
            layouts,
            ports,
            probes,
        }
    }

    /// Decides where a packet from the port `from` goes. Translates the addresses of a status probe
    /// and of its reply.
    pub(super) fn route_packet(&self, from: usize, packet: &mut Packet<'_>) -> PacketRoute {
        let (subnet, destination) = (self.subnet, packet.destination());
        if let Some(&to) = self.ports.get(&destination) {
            let layout = |port: usize| self.layouts.get(port.checked_sub(1)?);
            return match layout(from).zip(layout(to)) {
                Some((from, to)) if !from.can_reach(to, destination) => PacketRoute::Unreachable,
                // The controller is on every network.
                _ => PacketRoute::Link(to),
            };
        }
        match (from, self.probes.get(&destination)) {
            (0, Some(&(to, address))) => {
                packet.set_addresses(subnet.control_address(), address);
                PacketRoute::Control(to)
            }
            (1.., _) if destination == subnet.control_address() => {
                packet.set_addresses(subnet.probe_address(from), subnet.port_address(0));
                PacketRoute::Control(0)
            }
            _ if destination == NAME_SERVER => PacketRoute::NameServer,
            _ => PacketRoute::Unreachable,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fabric::switch::packet::tests::udp_packet;

    fn route(table: &RoutingTable, from: usize, destination: Ipv4Addr) -> PacketRoute {
        let mut bytes = udp_packet(table.subnet.port_address(from), destination, b"hello");
        table.route_packet(from, &mut Packet::parse(&mut bytes).unwrap())
    }

    fn layout(addresses: &[&str]) -> NodeLayout {
        let mut layout = NodeLayout::default();
        layout.addresses = addresses.iter().map(|it| it.parse().unwrap()).collect();
        layout
    }

    #[test]
    fn packets_go_by_their_destination() {
        let subnet = Subnet::allocate();
        let table = RoutingTable::new(subnet, vec![NodeLayout::default(); 2]);
        for (from, to) in [(0, 2), (2, 0), (1, 2)] {
            let address = subnet.port_address(to);
            assert_eq!(route(&table, from, address), PacketRoute::Link(to));
        }
        let probe = subnet.probe_address(2);
        assert_eq!(route(&table, 0, probe), PacketRoute::Control(2));
        // Only the controller may bypass the rules.
        for address in [probe, subnet.port_address(3), [192, 168, 0, 1].into()] {
            assert_eq!(route(&table, 1, address), PacketRoute::Unreachable);
        }
    }

    #[test]
    fn nodes_reach_only_the_addresses_on_their_networks() {
        let layouts = vec![
            layout(&["172.18.0.2/16"]),
            layout(&["172.18.0.3/16", "172.19.0.3/16"]),
            layout(&["172.19.0.4/16"]),
        ];
        let table = RoutingTable::new(Subnet::allocate(), layouts);
        for (from, address, expected) in [
            (1, [172, 18, 0, 3], PacketRoute::Link(2)),
            (3, [172, 19, 0, 3], PacketRoute::Link(2)),
            (0, [172, 19, 0, 3], PacketRoute::Link(2)),
            (1, [172, 19, 0, 3], PacketRoute::Unreachable),
            (1, [172, 19, 0, 4], PacketRoute::Unreachable),
        ] {
            assert_eq!(route(&table, from, address.into()), expected, "{address:?}");
        }
    }
}
