//! Reassembles the bytes of TCP connections for their [`Conversation`], and holds packets for faults.
//!
//! The connections stay between the two kernels. A held segment is therefore not acknowledged, and its
//! sender retransmits it. The copies wait behind it, and the receiver discards them.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::oneshot::error::TryRecvError;
use tribunal_results::NodeId;

use super::flows::{FLOWS_MAX, FlowKey};
use super::packet::{Packet, TcpSegment, flag};
use crate::fabric::decision::{Closing, PendingDecision};
use crate::fabric::links::answers::AnswerDetector;
use crate::fabric::links::link::Link;
use crate::fabric::links::reply_wait::ReplyWait;
use crate::fabric::requests::{Conversation, RequestObserver, Speaker};
use crate::lock_mutex;
use crate::points::Site;

/// The number of packets that wait behind a held one. Further ones are dropped, and retransmitted.
const HELD_PACKETS_MAX: usize = 64;
/// The number of bytes of one direction that are kept while an earlier segment is missing.
const EARLY_BYTES_MAX: usize = 4 << 20;
/// A short segment counts as this long, since the work for each grows with their number.
const SEGMENT_COST_MIN: usize = 1024;

/// One direction of a connection.
#[derive(Debug, Default)]
struct Reassembler {
    /// The sequence number of the first byte that is missing.
    next: u32,
    early: Vec<(u32, Vec<u8>)>,
    has_ended: bool,
}

impl Reassembler {
    /// Returns the part of a segment that continues the stream, or `None` if a gap precedes it.
    fn advance<'a>(&mut self, sequence: u32, payload: &'a [u8]) -> Option<&'a [u8]> {
        let known = usize::try_from(self.next.wrapping_sub(sequence) as i32).ok()?;
        let new = payload.get(known..).unwrap_or_default();
        self.next = self.next.wrapping_add(new.len() as u32);
        Some(new)
    }

    /// Passes each byte to `consume` once, in order. Returns `false` if too many are waiting for a gap.
    fn add_segment(
        &mut self,
        sequence: u32,
        payload: &[u8],
        mut consume: impl FnMut(&[u8]),
    ) -> bool {
        let Some(new) = self.advance(sequence, payload) else {
            self.early.push((sequence, payload.to_vec()));
            return self
                .early
                .iter()
                .map(|(_, bytes)| bytes.len().max(SEGMENT_COST_MIN))
                .sum::<usize>()
                < EARLY_BYTES_MAX;
        };
        consume(new);
        let mut early = std::mem::take(&mut self.early);
        early.sort_by_key(|(sequence, _)| sequence.wrapping_sub(self.next) as i32);
        early
            .retain(|(sequence, bytes)| self.advance(*sequence, bytes).map(&mut consume).is_none());
        self.early = early;
        true
    }
}

#[derive(Debug)]
struct TrackedStream {
    conversation: Conversation,
    /// The index of the client among the ends of the [`FlowKey`].
    client_end: usize,
    directions: [Reassembler; 2],
    is_accepted: bool,
    answers: AnswerDetector,
    wait: ReplyWait,
    /// The sequence number that follows all that the server has sent, whether it arrived or not.
    server_next: u32,
}

/// The packets of one direction that wait for a fault.
#[derive(Debug)]
pub(super) struct HeldPackets {
    pub(super) key: FlowKey,
    pub(super) client_end: usize,
    pub(super) ports: (usize, usize),
    pub(super) packets: Vec<Vec<u8>>,
    speaker: Speaker,
    decision: PendingDecision,
}

#[derive(Debug)]
pub(super) struct StreamTable {
    observer: Arc<RequestObserver>,
    /// The node at each port.
    names: Vec<NodeId>,
    streams: HashMap<FlowKey, TrackedStream>,
    held: Vec<HeldPackets>,
}

impl StreamTable {
    pub(super) fn new(observer: Arc<RequestObserver>, names: Vec<NodeId>) -> Self {
        Self {
            observer,
            names,
            streams: HashMap::new(),
            held: Vec::new(),
        }
    }

    /// Shows a segment on the link `forward` to its connection's [`AnswerDetector`]. This must precede the
    /// link's rules, so that the retransmission of a dropped segment is not taken for new.
    pub(super) fn detect_answer(
        &mut self,
        packet: &Packet<'_>,
        segment: &TcpSegment,
        (forward, reverse): (&Link, &Link),
    ) {
        let (key, end) = FlowKey::from_segment(packet, segment);
        let (Some(stream), length) = (self.streams.get_mut(&key), packet.tcp_payload().len())
        else {
            return;
        };
        let new_bytes = segment.next.wrapping_sub(stream.server_next).cast_signed();
        if end == stream.client_end {
            if length > 0 {
                stream.answers.record_request(&reverse.sender);
            }
        } else if !stream.is_accepted {
            (stream.answers, stream.server_next) =
                (AnswerDetector::new(&forward.sender), segment.next);
        } else if length > 0 && new_bytes > 0 {
            stream.server_next = segment.next;
            // Only bytes that have passed the switch can have been acknowledged.
            let (node, length) = (&forward.sender, length.min(new_bytes as usize));
            let measure = || {
                Some(
                    node.read_queues(segment.source_port, segment.destination_port)?
                        .unacknowledged,
                )
            };
            stream.answers.record_reply(node, length, measure);
        }
    }

    /// Shows a segment on the link `forward` to its connection's [`ReplyWait`], before the link's rules. If
    /// those may drop or delay packets, the times would be those of the kernel's retransmissions, so only the
    /// waits for a paused node are measured.
    pub(super) fn time_wait(
        &mut self,
        packet: &Packet<'_>,
        segment: &TcpSegment,
        forward: &Link,
        reverse: &Link,
    ) {
        let (payload, rule) = (packet.tcp_payload(), forward.current_rule());
        if !payload.is_empty() && !rule.cut {
            lock_mutex(&forward.waits).record_arrival();
        }
        let (key, end) = FlowKey::from_segment(packet, segment);
        let Some(stream) = self.streams.get_mut(&key) else {
            return;
        };
        let is_close = segment.has_flag(flag::FIN) || segment.has_flag(flag::RST);
        let is_impaired = !rule.is_transparent() || !reverse.current_rule().is_transparent();
        if end != stream.client_end && !payload.is_empty() {
            stream.wait.record_reply();
        } else if is_impaired || (end != stream.client_end && is_close) {
            stream.wait.cancel();
        } else if is_close {
            stream.wait.record_close(forward);
        } else if !payload.is_empty() && segment.sequence == stream.directions[end].next {
            (stream.wait).record_request(forward, reverse, payload, || None);
        }
    }

    /// Follows a packet from one port to another. Returns `true` if it must not be forwarded now.
    pub(super) fn intercept(
        &mut self,
        ports: (usize, usize),
        packet: &Packet<'_>,
        segment: &TcpSegment,
    ) -> bool {
        let (key, end) = FlowKey::from_segment(packet, segment);
        if let Some(held) = self
            .held
            .iter_mut()
            .find(|held| (held.key, held.ports) == (key, ports))
        {
            if held.packets.len() < HELD_PACKETS_MAX {
                held.packets.push(packet.bytes().to_vec());
            }
            return true;
        }
        if segment.is_syn() {
            self.open_stream(ports, packet, segment);
        }
        let Some(stream) = self.streams.get_mut(&key) else {
            return false;
        };
        let (client_end, direction) = (stream.client_end, &mut stream.directions[end]);
        let speaker = if end == client_end {
            Speaker::Client
        } else {
            Speaker::Server
        };
        if segment.has_flag(flag::SYN) && !stream.is_accepted {
            (direction.next, stream.is_accepted) = (segment.next, speaker == Speaker::Server);
        }
        let (payload, mut decision) = (packet.tcp_payload(), None);
        // The receiver cannot use early segments before this one, so holding it holds them, too.
        let hear = |bytes: &[u8]| {
            let pending = stream.conversation.hear(speaker, bytes, decision.is_none());
            decision = decision.take().or(pending);
        };
        let is_followed =
            payload.is_empty() || direction.add_segment(segment.sequence, payload, hear);
        direction.has_ended |= segment.has_flag(flag::FIN);
        if !is_followed {
            stream
                .conversation
                .mark_unsupported("too many packets arrived out of order");
        }
        if !is_followed
            || segment.has_flag(flag::RST)
            || stream.directions.iter().all(|side| side.has_ended)
        {
            self.forget(key);
        }
        let Some(decision) = decision else {
            return false;
        };
        let packets = vec![packet.bytes().to_vec()];
        self.held.push(HeldPackets {
            key,
            client_end,
            ports,
            packets,
            speaker,
            decision,
        });
        true
    }

    fn open_stream(
        &mut self,
        (from, to): (usize, usize),
        packet: &Packet<'_>,
        segment: &TcpSegment,
    ) {
        let (key, client_end) = FlowKey::from_segment(packet, segment);
        // After a retransmitted SYN, the server's first sequence number may not be sent again.
        let known = self.streams.get(&key);
        if known.is_some_and(|stream| stream.directions[client_end].next == segment.next) {
            return;
        }
        let site = Site {
            from: Some(self.names[from].clone()),
            node: self.names[to].clone(),
        };
        let server = std::net::SocketAddr::from((packet.destination(), segment.destination_port));
        let conversation = Conversation::new(&self.observer, site, server.into());
        if self.streams.len() >= FLOWS_MAX {
            return conversation.mark_unsupported("too many connections were open");
        }
        let stream = TrackedStream {
            conversation,
            client_end,
            directions: Default::default(),
            is_accepted: false,
            answers: AnswerDetector::default(),
            wait: ReplyWait::default(),
            server_next: 0,
        };
        self.streams.insert(key, stream);
    }

    pub(super) fn forget(&mut self, key: FlowKey) {
        self.streams.remove(&key);
    }

    pub(super) const fn has_held_packets(&self) -> bool {
        !self.held.is_empty()
    }

    /// Takes packets about which a fault has decided. If they are to be discarded, also returns the
    /// bytes that the client gets before its connection closes.
    pub(super) fn pop_decided(&mut self) -> Option<(HeldPackets, Option<Closing>)> {
        let decisions = self.held.iter_mut().map(|held| held.decision.try_recv());
        let (index, decision) = decisions
            .enumerate()
            .find(|(_, decision)| !matches!(decision, Err(TryRecvError::Empty)))?;
        let held = self.held.remove(index);
        if let Some(stream) = self
            .streams
            .get_mut(&held.key)
            .filter(|_| decision.is_err())
        {
            stream.conversation.resume(held.speaker);
        }
        Some((held, decision.ok()))
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;
    use rand::seq::SliceRandom as _;

    use super::super::packet::{TcpEndpoint, build_segment};
    use super::*;

    #[test]
    fn overlapping_segments_in_any_order_yield_each_byte_once() {
        let (rng, sent) = (&mut crate::rng::stream(1, &[]), Vec::from_iter(0..200u8));
        for _ in 0..200 {
            let first = u32::MAX - rng.random_range(0..300);
            let starts = (0..200).step_by(10).chain((0..200).step_by(37));
            let mut ranges = Vec::from_iter(
                starts.map(|start: usize| start..(start + rng.random_range(10..30)).min(200)),
            );
            ranges.shuffle(rng);
            let mut reassembler = Reassembler {
                next: first,
                ..Reassembler::default()
            };
            let mut received = Vec::new();
            for range in ranges {
                let sequence = first.wrapping_add(range.start as u32);
                assert!(reassembler.add_segment(sequence, &sent[range], |bytes| {
                    received.extend_from_slice(bytes)
                }));
            }
            assert_eq!(received, sent);
        }
    }

    #[test]
    fn a_retransmitted_syn_keeps_its_stream() {
        let mut table = StreamTable::new(Arc::default(), vec!["a".into(), "b".into()]);
        let address = std::net::Ipv4Addr::LOCALHOST;
        let ends = [1, 2].map(|port| TcpEndpoint { address, port });
        for (from, flags) in [(0, flag::SYN), (1, flag::SYN | flag::ACK), (0, flag::SYN)] {
            let mut bytes = build_segment((ends[from], ends[1 - from]), flags, (7, 0), b"");
            let packet = Packet::parse(&mut bytes).unwrap();
            assert!(!table.intercept((from, 1 - from), &packet, &packet.tcp_segment().unwrap()));
        }
        let stream = table.streams.values().next().unwrap();
        assert!(stream.directions.iter().all(|side| side.next == 8));
    }
}
