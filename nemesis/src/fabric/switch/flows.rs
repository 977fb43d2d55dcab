//! Tracks the sequence numbers of TCP connections through the switch, so that both ends can be reset.

use std::collections::{BTreeSet, HashMap};

use super::packet::{Packet, TcpEndpoint, TcpSegment, build_reset, build_segment, flag};
use crate::fabric::decision::{Closing, Ending};

/// Maximum number of tracked connections. Untracked ones cannot be reset.
pub(super) const FLOWS_MAX: usize = 65_536;

/// The two endpoints of a TCP connection. They are sorted, so that both directions have the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct FlowKey([TcpEndpoint; 2]);

impl FlowKey {
    /// Returns the key of the segment's connection, and the index (0 or 1) of the sending endpoint
    /// within that key.
    pub(super) fn from_segment(packet: &Packet<'_>, segment: &TcpSegment) -> (Self, usize) {
        let socket = |address, port| TcpEndpoint { address, port };
        let from = socket(packet.source(), segment.source_port);
        let to = socket(packet.destination(), segment.destination_port);
        if from < to {
            (Self([from, to]), 0)
        } else {
            (Self([to, from]), 1)
        }
    }
}

/// Identifies a TCP connection. The generation number distinguishes it from earlier connections
/// between the same endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct FlowId {
    pub(super) ends: FlowKey,
    generation: u64,
}

#[derive(Clone, Copy, Debug)]
struct Flow {
    generation: u64,
    /// The switch port of each end.
    ports: [usize; 2],
    /// The next sequence number that each end will send.
    next: [u32; 2],
    ended: [bool; 2],
    accepted: bool,
    reset: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SegmentAction {
    Pass,
    /// Forward the segment, a SYN that opens a new connection.
    Opens(FlowId),
    /// Forward the segment, the first SYN-ACK of its connection.
    Accepts,
    /// Drop the segment because its connection was reset, and answer the sender with this RST.
    Answer(Vec<u8>),
}

pub(super) type PacketDelivery = (usize, Vec<u8>);

#[derive(Debug, Default)]
pub(super) struct FlowTable {
    flows: HashMap<FlowKey, Flow>,
    generations: u64,
}

impl FlowTable {
    /// Updates the table for a segment from port `from` to port `to`. Returns what to do with it.
    pub(super) fn track_segment(
        &mut self,
        from: usize,
        to: usize,
        packet: &Packet<'_>,
    ) -> SegmentAction {
        let Some(segment) = packet.tcp_segment() else {
            return SegmentAction::Pass;
        };
        let (ends, end) = FlowKey::from_segment(packet, &segment);
        if segment.is_syn() {
            return self.track_syn(ends, end, (from, to), &segment);
        }
        let Some(flow) = self.flows.get_mut(&ends) else {
            return SegmentAction::Pass;
        };
        // An endpoint has reset the connection itself, so there is nothing left to track.
        if segment.has_flag(flag::RST) {
            self.flows.remove(&ends);
            return SegmentAction::Pass;
        }
        if flow.reset {
            // TCP accepts an RST only at the expected sequence number, which is the one that the
            // sender has just acknowledged.
            let [from, to] = [ends.0[1 - end], ends.0[end]];
            return SegmentAction::Answer(build_reset(
                from,
                to,
                segment.acknowledged,
                segment.next,
            ));
        }
        if segment.has_flag(flag::SYN) && !flow.accepted {
            flow.accepted = true;
            flow.next[end] = segment.next;
            return SegmentAction::Accepts;
        }
        // Take the maximum, because retransmissions carry older sequence numbers.
        flow.next[end] = later_sequence(flow.next[end], segment.next);
        flow.ended[end] |= segment.has_flag(flag::FIN);
        SegmentAction::Pass
    }

    fn track_syn(
        &mut self,
        key: FlowKey,
        sender_index: usize,
        link: (usize, usize),
        segment: &TcpSegment,
    ) -> SegmentAction {
        if let Some(flow) = self.flows.get(&key)
            && !flow.reset
            && flow.next[sender_index] == segment.next
        {
            // A retransmitted SYN, not a new connection.
            return SegmentAction::Pass;
        }
        // Evict closed and reset connections only when the table is full. Until then, late segments
        // of a reset connection are still answered with an RST.
        if self.flows.len() >= FLOWS_MAX {
            self.flows
                .retain(|_, flow| !flow.reset && flow.ended != [true; 2]);
        }
        if self.flows.len() >= FLOWS_MAX {
            return SegmentAction::Pass;
        }
        self.generations += 1;
        let (from, to) = link;
        let mut flow = Flow {
            generation: self.generations,
            ports: if sender_index == 0 {
                [from, to]
            } else {
                [to, from]
            },
            next: [0; 2],
            ended: [false; 2],
            accepted: false,
            reset: false,
        };
        flow.next[sender_index] = segment.next;
        self.flows.insert(key, flow);
        SegmentAction::Opens(FlowId {
            ends: key,
            generation: self.generations,
        })
    }

    /// Returns the live connections between two ports, whichever side opened them.
    pub(super) fn connections_between(&self, port_a: usize, port_b: usize) -> Vec<FlowId> {
        let live_flow = |(ends, flow): (&FlowKey, &Flow)| {
            let is_on_link = flow.ports == [port_a, port_b] || flow.ports == [port_b, port_a];
            let is_live = is_on_link && !flow.reset && flow.ended != [true; 2];
            is_live.then_some(FlowId {
                ends: *ends,
                generation: flow.generation,
            })
        };
        self.flows.iter().filter_map(live_flow).collect()
    }

    /// Returns the connections whose end at the switch port `port` has one of these TCP ports.
    pub(super) fn connections_from(&self, port: usize, tcp_ports: &BTreeSet<u16>) -> Vec<FlowId> {
        let own = self.flows.iter().filter(|(ends, flow)| {
            (0..2).any(|end| flow.ports[end] == port && tcp_ports.contains(&ends.0[end].port))
        });
        own.map(|(ends, flow)| FlowId {
            ends: *ends,
            generation: flow.generation,
        })
        .collect()
    }

    /// Ends a connection as a proxy would: the client gets `last_bytes` and the `ending`, and the server an RST.
    pub(super) fn close_connection(
        &mut self,
        key: FlowKey,
        client: usize,
        Closing { last_bytes, ending }: &Closing,
    ) -> Vec<PacketDelivery> {
        let Some(flow) = self.flows.get_mut(&key).filter(|flow| !flow.reset) else {
            return Vec::new();
        };
        flow.reset = true;
        let (FlowKey(ends), server, next) = (key, 1 - client, flow.next);
        let last = build_segment(
            (ends[server], ends[client]),
            match ending {
                Ending::Close => flag::FIN | flag::ACK,
                Ending::Reset | Ending::Silence => flag::ACK,
            },
            (next[server], next[client]),
            last_bytes,
        );
        let reset = build_reset(ends[client], ends[server], next[client], next[server]);
        let mut packets = vec![(flow.ports[client], last), (flow.ports[server], reset)];
        if *ending == Ending::Reset {
            let sequence = next[server].wrapping_add(last_bytes.len() as u32);
            packets.push((
                flow.ports[client],
                build_reset(ends[server], ends[client], sequence, next[client]),
            ));
        }
        packets
    }

    /// Marks a connection as reset. Returns an RST for each end, or nothing if the connection is
    /// already gone.
    pub(super) fn reset_connection(&mut self, connection: FlowId) -> Vec<PacketDelivery> {
        let FlowId { ends, generation } = connection;
        let Some(flow) = self.flows.get_mut(&ends) else {
            return Vec::new();
        };
        // Compare generations, so that a scheduled reset does not affect a newer connection between
        // the same endpoints.
        if flow.generation != generation || flow.reset {
            return Vec::new();
        }
        flow.reset = true;
        let FlowKey([a, b]) = ends;
        let [at_a, at_b] = flow.ports;
        // Each end gets an RST forged from its peer, with the peer's next sequence number.
        vec![
            (at_a, build_reset(b, a, flow.next[1], flow.next[0])),
            (at_b, build_reset(a, b, flow.next[0], flow.next[1])),
        ]
    }
}

/// Builds the packet that tells the sender that nothing listens at the destination.
pub(super) fn build_rejection(packet: &Packet<'_>) -> Option<Vec<u8>> {
    match packet.tcp_segment() {
        Some(segment) if segment.is_syn() => build_refusal_reset(packet),
        _ => packet.build_port_unreachable(),
    }
}

/// Builds the RST that refuses a connection attempt.
pub(super) fn build_refusal_reset(attempt: &Packet<'_>) -> Option<Vec<u8>> {
    let segment = attempt.tcp_segment()?;
    let (FlowKey(ends), end) = FlowKey::from_segment(attempt, &segment);
    Some(build_reset(ends[1 - end], ends[end], 0, segment.next))
}

/// Returns the later of two sequence numbers, allowing for wraparound.
const fn later_sequence(a: u32, b: u32) -> u32 {
    if (b.wrapping_sub(a) as i32) > 0 { b } else { a }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: TcpEndpoint = TcpEndpoint {
        address: std::net::Ipv4Addr::new(10, 70, 254, 1),
        port: 40_000,
    };
    const NODE: TcpEndpoint = TcpEndpoint {
        address: std::net::Ipv4Addr::new(10, 70, 0, 2),
        port: 21_000,
    };

    /// The node's initial sequence number, in the upper half of the range.
    const ISN: u32 = 3_000_000_200;

    /// Feeds a segment of the client (port 0) or the node (port 2) to the table.
    fn send_segment(
        flows: &mut FlowTable,
        from_client: bool,
        flags: u8,
        at: (u32, u32),
        data: &[u8],
    ) -> SegmentAction {
        let (sockets, ports) = if from_client {
            ((CLIENT, NODE), (0, 2))
        } else {
            ((NODE, CLIENT), (2, 0))
        };
        let mut bytes = build_segment(sockets, flags, at, data);
        flows.track_segment(ports.0, ports.1, &Packet::parse(&mut bytes).unwrap())
    }

    /// A connection on which the client has sent 5 bytes and the node 3.
    fn established_flow() -> (FlowTable, FlowId) {
        let mut flows = FlowTable::default();
        let SegmentAction::Opens(connection) =
            send_segment(&mut flows, true, flag::SYN, (100, 0), b"")
        else {
            panic!("not opened");
        };
        let answer = flag::SYN | flag::ACK;
        let fate = send_segment(&mut flows, false, answer, (ISN, 101), b"");
        assert_eq!(fate, SegmentAction::Accepts);
        let again = send_segment(&mut flows, false, answer, (ISN, 101), b"");
        assert_eq!(again, SegmentAction::Pass);
        send_segment(&mut flows, true, flag::ACK, (101, ISN + 1), b"hello");
        send_segment(&mut flows, false, flag::ACK, (ISN + 1, 106), b"abc");
        (flows, connection)
    }

    fn reset_target(delivery: &PacketDelivery) -> (usize, u32) {
        let mut bytes = delivery.1.clone();
        let segment = Packet::parse(&mut bytes).unwrap().tcp_segment().unwrap();
        assert!(segment.has_flag(flag::RST));
        (delivery.0, segment.sequence)
    }

    #[test]
    fn a_segment_after_a_reset_gets_an_rst_at_its_acknowledged_number() {
        let (mut flows, connection) = established_flow();
        flows.reset_connection(connection);
        let fate = send_segment(&mut flows, true, flag::ACK, (106, ISN + 7), b"more");
        let SegmentAction::Answer(bytes) = fate else {
            panic!("{fate:?}");
        };
        let to = Packet::parse(&mut bytes.clone()).unwrap().destination();
        assert_eq!(to, CLIENT.address);
        assert_eq!(reset_target(&(0, bytes)), (0, ISN + 7));
    }

    #[test]
    fn reconnecting_from_the_same_port_is_a_new_connection() {
        let (mut flows, old) = established_flow();
        flows.reset_connection(old);
        let fate = send_segment(&mut flows, true, flag::SYN, (900, 0), b"");
        assert!(matches!(fate, SegmentAction::Opens(_)), "{fate:?}");
        assert_eq!(
            send_segment(&mut flows, true, flag::SYN, (900, 0), b""),
            SegmentAction::Pass
        );
        assert!(flows.reset_connection(old).is_empty());
        assert_eq!(flows.connections_between(0, 2).len(), 1);
    }

    #[test]
    fn a_connection_that_has_ended_is_not_reset() {
        let (mut flows, _) = established_flow();
        send_segment(&mut flows, true, flag::FIN | flag::ACK, (106, ISN + 4), b"");
        assert_eq!(flows.connections_between(0, 2).len(), 1);
        send_segment(
            &mut flows,
            false,
            flag::FIN | flag::ACK,
            (ISN + 4, 107),
            b"",
        );
        assert!(flows.connections_between(0, 2).is_empty());
        let (mut flows, _) = established_flow();
        send_segment(&mut flows, false, flag::RST, (ISN + 4, 0), b"");
        assert!(flows.connections_between(0, 2).is_empty());
    }

    #[test]
    fn sequence_numbers_wrap() {
        assert_eq!(later_sequence(5, u32::MAX), 5);
        assert_eq!(later_sequence(u32::MAX, 5), 5);
        assert_eq!(later_sequence(7, 9), 9);
    }
}
