//! The thread of a switch: reads packets from the ports, applies the rules of their links, and
//! passes them on.
//!
//! A single thread handles all ports, so packets of a link stay in order unless a rule reorders
//! them. Without a rule, a packet is written straight from the read buffer. While a link has
//! per-packet faults or a bandwidth limit, segmentation offload is disabled at its sending end.
//! Otherwise, dropping one offloaded packet would drop up to 44 TCP segments.

use std::collections::HashMap;
use std::io::{ErrorKind, Read};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::time::TimeSpec;
use tokio::sync::watch;
use tokio::time::Instant;

use super::client_filter::ClientFilter;
use super::device::{LoopbackSender, Tun};
use super::flows::{FlowId, FlowTable, SegmentAction, build_refusal_reset, build_rejection};
use super::names::{DNS_PORT, NameServer};
use super::packet::{BYTES_MAX, PREFIX, Packet};
use super::routing::{PacketRoute, RoutingTable};
use super::streams::StreamTable;
use crate::fabric::links::link::{Link, Transport, add_count};
use crate::fabric::links::rule::LinkRule;
use crate::fabric::links::timer::DelayQueue;

/// Packets read from one port before the next port is served.
const BURST: usize = 32;
/// Maximum queued bytes on one link, and on all links together.
const LINK_BYTES_MAX: usize = 32 * 1024 * 1024;
const BYTES_WAITING_MAX: usize = 256 * 1024 * 1024;
/// The extra delay of a reordered packet.
const REORDER_DELAY: Duration = Duration::from_millis(10);
/// How often the thread checks whether a fault has decided about held packets.
const HELD_POLL_INTERVAL: Duration = Duration::from_millis(1);

struct LinkTraffic {
    link: Arc<Link>,
    changes: watch::Receiver<LinkRule>,
    abort: watch::Receiver<()>,
    rule: LinkRule,
    queued_bytes: usize,
    /// The delivery time of the most recently queued packet, not counting packets that are delayed
    /// for reordering.
    last_due: Option<Instant>,
    passed: u64,
}

impl LinkTraffic {
    fn new(link: Arc<Link>) -> Self {
        let changes = link.subscribe_to_rule();
        let rule = *changes.borrow();
        Self {
            abort: link.subscribe_to_abort(),
            link,
            changes,
            rule,
            queued_bytes: 0,
            last_due: None,
            passed: 0,
        }
    }

    fn has_per_packet_rules(&self) -> bool {
        self.rule.bandwidth.is_some() || !self.rule.packets.is_none()
    }

    /// Whether packets pass unchanged and without delay.
    fn is_passthrough(&self) -> bool {
        self.queued_bytes == 0 && self.rule.is_transparent() && !self.has_per_packet_rules()
    }

    /// Returns the time at which a packet of this size may be delivered, or `None` if it may be
    /// delivered immediately. That time is never earlier than the delivery time of the previous
    /// queued packet.
    fn next_due_time(&mut self, byte_count: usize) -> Option<Instant> {
        let now = Instant::now();
        let mut due = now;
        if let Some(bandwidth) = &self.rule.bandwidth
            && let Some(passed) = self.link.reserve_bandwidth(bandwidth, byte_count, now)
        {
            add_count(&self.link.tally.bytes_throttled, byte_count);
            due = passed;
        }
        if !self.rule.delay.is_zero() {
            add_count(&self.link.tally.bytes_delayed, byte_count);
            due += self.link.draw_delay(&self.rule.delay);
        }
        // Jitter must not reorder packets: none is due before its queued predecessor.
        if let Some(last) = self.last_due.filter(|_| self.queued_bytes > 0) {
            due = due.max(last);
        }
        (due > now || self.queued_bytes > 0).then_some(due)
    }
}

/// The source port and the destination port of a directed link through the switch.
type PortPair = (usize, usize);

struct QueuedPacket {
    ports: PortPair,
    bytes: Vec<u8>,
    /// Set if the packet is delayed for reordering: the number of packets that the link had
    /// delivered when this packet was queued.
    delivered_before: Option<u64>,
}

enum SwitchEvent {
    Deliver(QueuedPacket),
    /// Resets a connection, because it has been open for as long as the link's reset rule allows.
    Reset(PortPair, FlowId),
}

/// The name server of each port that has one, and the way back for its replies.
pub(super) type NameServers = HashMap<usize, (NameServer, LoopbackSender)>;

pub(super) struct SwitchEngine {
    routes: RoutingTable,
    name_servers: NameServers,
    tuns: Arc<[Tun]>,
    /// Indexed by source port, then by destination port.
    traffic: Vec<Vec<Option<LinkTraffic>>>,
    flows: FlowTable,
    streams: StreamTable,
    filter: ClientFilter,
    queue: DelayQueue<SwitchEvent>,
    /// Queued bytes of all links.
    queued_bytes: usize,
}

impl SwitchEngine {
    /// Creates an engine with one port per TUN device. `link` returns the link between two ports.
    pub(super) fn new(
        routes: RoutingTable,
        name_servers: NameServers,
        (streams, filter): (StreamTable, ClientFilter),
        tuns: Vec<Tun>,
        link: impl Fn(usize, usize) -> Option<Arc<Link>>,
    ) -> Self {
        let ports = 0..tuns.len();
        let traffic = ports.clone().map(|from| {
            let to = ports.clone().map(|to| link(from, to).map(LinkTraffic::new));
            to.collect()
        });
        let engine = Self {
            routes,
            name_servers,
            traffic: traffic.collect(),
            tuns: tuns.into(),
            flows: FlowTable::default(),
            streams,
            filter,
            queue: DelayQueue::default(),
            queued_bytes: 0,
        };
        (0..engine.traffic.len()).for_each(|from| engine.update_offload(from));
        engine
    }

    /// Runs until the other end of `wake` is closed. A byte on `wake` signals a rule change.
    pub(super) fn run_event_loop(mut self, wake: &UnixStream) {
        // Lower the timer slack from its default of 50 µs, to keep delays precise.
        if let Err(e) = nix::sys::prctl::set_timerslack(1) {
            tracing::warn!(
                "cannot lower the timer slack of the switch thread; delays will be less precise: {e}"
            );
        }
        let tuns = Arc::clone(&self.tuns);
        let ready = PollFlags::POLLIN;
        // Entry 0 is the wake-up socket; entry `1 + i` belongs to `ports[i]`.
        let mut poll_fds = vec![PollFd::new(wake.as_fd(), ready)];
        poll_fds.extend(tuns.iter().map(|tun| PollFd::new(tun.as_fd(), ready)));
        let mut ports: Vec<usize> = (0..tuns.len()).collect();
        let mut buffer = vec![0; BYTES_MAX];
        loop {
            // Sleep until the next queued event, or indefinitely if there is none.
            let due = self
                .queue
                .next_due()
                .map(|due| due.saturating_duration_since(Instant::now()));
            let poll = self
                .streams
                .has_held_packets()
                .then_some(HELD_POLL_INTERVAL);
            let wait = due
                .into_iter()
                .chain(poll)
                .min()
                .map(TimeSpec::from_duration);
            match ppoll(&mut poll_fds, wait, None) {
                Ok(_) | Err(nix::errno::Errno::EINTR) => {}
                Err(e) => return tracing::error!("the switch cannot wait for packets: {e}"),
            }
            // Apply rule changes before reading, so that they cover this batch of packets.
            if has_poll_events(&poll_fds[0]) {
                if !drain_wakeups(wake) {
                    return;
                }
                self.refresh_all_rules();
            }
            let mut lost = None;
            for (i, &port) in ports.iter().enumerate() {
                if has_poll_events(&poll_fds[1 + i])
                    && let Err(e) = self.forward_from_port(port, &mut buffer)
                {
                    tracing::error!(
                        "the switch cannot read from port {port} and stops polling it: {e}"
                    );
                    lost = Some(i);
                }
            }
            // Stop polling a failed port, or the loop would spin on its error.
            if let Some(i) = lost {
                ports.remove(i);
                poll_fds.remove(1 + i);
            }
            self.process_due_events();
            self.process_held_packets();
        }
    }

    /// Forwards the packets that faults have released, and closes the connections of discarded ones.
    fn process_held_packets(&mut self) {
        while let Some((mut held, closing)) = self.streams.pop_decided() {
            let Some(closing) = closing else {
                for bytes in &mut held.packets {
                    self.route_packet(held.ports.0, bytes);
                }
                continue;
            };
            self.streams.forget(held.key);
            for (port, bytes) in self
                .flows
                .close_connection(held.key, held.client_end, &closing)
            {
                self.write_to_port(port, &bytes);
            }
        }
    }

    fn forward_from_port(&mut self, port: usize, buffer: &mut [u8]) -> std::io::Result<()> {
        for _ in 0..BURST {
            match self.tuns[port].read_packet(buffer) {
                Ok(n) => self.route_packet(port, &mut buffer[..n]),
                Err(e) if e.kind() == ErrorKind::WouldBlock => break,
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }

    fn route_packet(&mut self, from: usize, bytes: &mut [u8]) {
        let Some(mut packet) = Packet::parse(bytes) else {
            return;
        };
        match self.routes.route_packet(from, &mut packet) {
            PacketRoute::Control(to) => self.write_to_port(to, packet.bytes()),
            PacketRoute::Link(to) => {
                // A packet may be read before the notification of a rule change arrives, so reload
                // the rule here too.
                self.refresh_rule((from, to));
                if let Some(packet) = self.apply_connection_rules((from, to), packet) {
                    self.apply_packet_rules((from, to), packet);
                }
            }
            PacketRoute::NameServer => self.answer_query(from, &packet),
            PacketRoute::Unreachable => {
                if let Some(rejection) = build_rejection(&packet) {
                    self.write_to_port(from, &rejection);
                }
            }
        }
    }

    fn answer_query(&mut self, port: usize, packet: &Packet<'_>) {
        let Some((server, sender)) = self.name_servers.get_mut(&port) else {
            return;
        };
        let reply = match packet.udp_datagram() {
            Some((DNS_PORT, query)) => {
                (server.answer(query)).and_then(|reply| packet.build_udp_reply(&reply))
            }
            _ => build_rejection(packet),
        };
        if let Some(Err(e)) = reply.map(|reply| sender.send(&reply, packet.source())) {
            tracing::warn!("the name server at port {port} cannot reply: {e}");
        }
    }

    /// Applies the rules that partition links, refuse connections and reset connections. Returns
    /// the packet if it may be forwarded.
    fn apply_connection_rules<'a>(
        &mut self,
        ports: PortPair,
        packet: Packet<'a>,
    ) -> Option<Packet<'a>> {
        let (from, to) = ports;
        let traffic = self.traffic[from][to].as_ref()?;
        let tally = &traffic.link.tally;
        let segment = packet.tcp_segment();
        if segment.is_some_and(|it| self.filter.drops(ports, &it)) {
            return None;
        }
        let is_syn = segment.is_some_and(|segment| segment.is_syn());
        if let Some((port, _)) = packet.udp_datagram() {
            traffic.link.record_port(Transport::Udp, port);
        }
        if let Some((segment, reverse)) = segment.zip(self.traffic[to][from].as_ref()) {
            let links = (&*traffic.link, &*reverse.link);
            self.streams.detect_answer(&packet, &segment, links);
            self.streams
                .time_wait(&packet, &segment, &traffic.link, &reverse.link);
        }
        // Just drop the packet: the sender's kernel retransmits it after the partition is healed.
        if traffic.rule.cut {
            add_count(&tally.bytes_held, packet.len());
            add_count(&tally.attempts_while_cut, usize::from(is_syn));
            return None;
        }
        if is_syn && traffic.rule.refuse {
            add_count(&tally.refused, 1);
            let refusal = build_refusal_reset(&packet)?;
            self.write_to_port(from, &refusal);
            return None;
        }
        // Held packets must not count as sent, or a reset would have the wrong sequence number.
        if segment.is_some_and(|segment| self.streams.intercept(ports, &packet, &segment)) {
            return None;
        }
        match self.flows.track_segment(from, to, &packet) {
            SegmentAction::Pass => Some(packet),
            SegmentAction::Accepts => {
                // A SYN-ACK travels from the acceptor to the opener, so the connection is counted
                // on the reverse link.
                let opener = self.traffic[to][from].as_ref()?;
                add_count(&opener.link.tally.opened, 1);
                (opener.link).record_port(Transport::Tcp, segment?.source_port);
                Some(packet)
            }
            SegmentAction::Opens(connection) => {
                // A reset rule in either direction applies to the whole connection.
                for ports in [(from, to), (to, from)] {
                    self.schedule_reset(ports, connection);
                }
                Some(packet)
            }
            SegmentAction::Answer(reset) => {
                self.write_to_port(from, &reset);
                None
            }
        }
    }

    /// Schedules the reset of a new connection, if the link's rule demands it.
    fn schedule_reset(&mut self, ports: PortPair, connection: FlowId) {
        let rule = self.traffic[ports.0][ports.1]
            .as_ref()
            .map(|traffic| traffic.rule);
        if let Some(age) = rule.and_then(|rule| rule.reset) {
            let event = SwitchEvent::Reset(ports, connection);
            self.queue.push(Instant::now() + age, event);
        }
    }

    fn apply_packet_rules(&mut self, ports: PortPair, mut packet: Packet<'_>) {
        let Some(traffic) = self.traffic[ports.0][ports.1].as_mut() else {
            return;
        };
        if traffic.is_passthrough() {
            return self.deliver_packet(ports, packet.bytes());
        }
        let (link, packets) = (Arc::clone(&traffic.link), traffic.rule.packets);
        // Apply loss first, then corruption, then duplication. A duplicate of a corrupted packet is
        // therefore corrupted too.
        if link.sample_bool(packets.loss) {
            return add_count(&link.tally.packets_lost, 1);
        }
        if link.sample_bool(packets.corruption) && packet.flip_payload_bit(link.random_u64()) {
            add_count(&link.tally.packets_corrupted, 1);
        }
        let is_late = link.sample_bool(packets.reordering);
        self.deliver_or_enqueue(ports, packet.bytes(), is_late);
        if link.sample_bool(packets.duplication) {
            add_count(&link.tally.packets_duplicated, 1);
            self.deliver_or_enqueue(ports, packet.bytes(), false);
        }
    }

    /// Delivers a packet now, or queues it until it is due. With `is_reordered`, the packet gets an
    /// extra delay, during which later packets may overtake it.
    fn deliver_or_enqueue(&mut self, ports: PortPair, bytes: &[u8], is_reordered: bool) {
        let Some(traffic) = self.traffic[ports.0][ports.1].as_mut() else {
            return;
        };
        let due = traffic.next_due_time(bytes.len() - PREFIX);
        let (due, delivered_before) = match due {
            due if is_reordered => {
                // `last_due` stays unchanged, so the following packets can overtake this one.
                let due = due.unwrap_or_else(Instant::now) + REORDER_DELAY;
                (due, Some(traffic.passed))
            }
            None => return self.deliver_packet(ports, bytes),
            Some(due) => {
                traffic.last_due = Some(due);
                (due, None)
            }
        };
        if traffic.queued_bytes + bytes.len() > LINK_BYTES_MAX
            || self.queued_bytes > BYTES_WAITING_MAX
        {
            // Tail drop, as in a real switch with full buffers.
            return;
        }
        self.queued_bytes += bytes.len();
        // Do not count a reordered packet in the link's queue, or later packets would wait behind it.
        traffic.queued_bytes += if is_reordered { 0 } else { bytes.len() };
        let bytes = bytes.to_vec();
        let queued = QueuedPacket {
            ports,
            bytes,
            delivered_before,
        };
        self.queue.push(due, SwitchEvent::Deliver(queued));
    }

    fn process_due_events(&mut self) {
        if self.queue.next_due().is_none() {
            return;
        }
        let now = Instant::now();
        while let Some(event) = self.queue.pop_due(now) {
            match event {
                SwitchEvent::Deliver(queued) => self.deliver_queued(queued),
                SwitchEvent::Reset(ports, connection) => {
                    // The rule may have been cleared since the reset was scheduled.
                    let rule = self.traffic[ports.0][ports.1]
                        .as_ref()
                        .map(|traffic| traffic.rule);
                    if rule.is_some_and(|rule| rule.reset.is_some()) {
                        self.reset_connection(ports, connection);
                    }
                }
            }
        }
    }

    fn deliver_queued(&mut self, queued: QueuedPacket) {
        let QueuedPacket {
            ports,
            bytes,
            delivered_before,
        } = queued;
        self.queued_bytes -= bytes.len();
        self.refresh_rule(ports);
        let Some(traffic) = self.traffic[ports.0][ports.1].as_mut() else {
            return;
        };
        let tally = &traffic.link.tally;
        match delivered_before {
            None => traffic.queued_bytes -= bytes.len(),
            Some(before) => add_count(
                &tally.packets_overtaken,
                usize::from(traffic.passed > before),
            ),
        }
        // A partition also drops packets that were queued before it began.
        if traffic.rule.cut {
            return add_count(&tally.bytes_held, bytes.len() - PREFIX);
        }
        self.deliver_packet(ports, &bytes);
    }

    fn deliver_packet(&mut self, ports: PortPair, bytes: &[u8]) {
        if let Some(traffic) = self.traffic[ports.0][ports.1].as_mut() {
            traffic.passed += 1;
            traffic.link.record_delivery(bytes.len() - PREFIX);
        }
        self.write_to_port(ports.1, bytes);
    }

    /// Writes a packet to a port. If the kernel rejects it, it is lost, as in a real network.
    fn write_to_port(&self, port: usize, bytes: &[u8]) {
        if let Some(Err(e)) = self.tuns.get(port).map(|tun| tun.write_packet(bytes)) {
            tracing::trace!(
                "the switch dropped a packet because writing to port {port} failed: {e}"
            );
        }
    }

    /// Applies a change of the link's rule, if there is one.
    fn refresh_rule(&mut self, ports: PortPair) {
        let Some(traffic) = self.traffic[ports.0][ports.1].as_mut() else {
            return;
        };
        if !traffic.changes.has_changed().unwrap_or(false) {
            return;
        }
        traffic.rule = *traffic.changes.borrow_and_update();
        let rule = traffic.rule;
        if traffic.queued_bytes > 0
            && !traffic.rule.cut
            && rule.delay.is_zero()
            && rule.bandwidth.is_none()
        {
            // The new rule has no delay, so the packets that the old rule queued are due now.
            traffic.last_due = None;
            self.queue.make_due(
                Instant::now(),
                |event| matches!(event, SwitchEvent::Deliver(queued) if queued.ports == ports),
            );
        }
        self.update_offload(ports.0);
        // Reset existing connections immediately. `schedule_reset` handles connections that open
        // later.
        if rule.reset.is_some() {
            for connection in self.flows.connections_between(ports.0, ports.1) {
                self.reset_connection(ports, connection);
            }
        }
    }

    fn refresh_all_rules(&mut self) {
        for (port, bytes) in self.filter.refresh(&mut self.flows) {
            self.write_to_port(port, &bytes);
        }
        let ports = 0..self.tuns.len();
        for from in ports.clone() {
            for to in ports.clone() {
                self.apply_abort((from, to));
                self.refresh_rule((from, to));
            }
        }
    }

    /// Resets the link's connections if they were aborted.
    fn apply_abort(&mut self, ports: PortPair) {
        if let Some(traffic) = self.traffic[ports.0][ports.1].as_mut()
            && traffic.abort.has_changed().unwrap_or(true)
        {
            let next = traffic.link.subscribe_to_abort();
            let _confirmation = std::mem::replace(&mut traffic.abort, next);
            for connection in self.flows.connections_between(ports.0, ports.1) {
                self.reset_connection(ports, connection);
            }
        }
    }

    /// Enables segmentation offload at a port. Disables it instead if a rule on one of the port's
    /// outgoing links must see each TCP segment as a separate packet.
    fn update_offload(&self, port: usize) {
        let single = self.traffic[port]
            .iter()
            .flatten()
            .any(LinkTraffic::has_per_packet_rules);
        if let Err(e) = self.tuns[port].set_segmentation_offload(!single) {
            tracing::warn!("cannot change segmentation offload at port {port}: {e}");
        }
    }

    fn reset_connection(&mut self, ports: PortPair, connection: FlowId) {
        let deliveries = self.flows.reset_connection(connection);
        if !deliveries.is_empty() {
            self.streams.forget(connection.ends);
        }
        if let Some(traffic) = &self.traffic[ports.0][ports.1] {
            add_count(
                &traffic.link.tally.reset,
                usize::from(!deliveries.is_empty()),
            );
        }
        for (port, bytes) in deliveries {
            self.write_to_port(port, &bytes);
        }
    }
}

/// Whether there is something to read, or an error.
fn has_poll_events(poll_fd: &PollFd<'_>) -> bool {
    poll_fd.any().unwrap_or(true)
}

/// Reads and discards all pending bytes from the wake-up socket. Returns `false` if the socket's
/// other end is closed.
fn drain_wakeups(mut wake: &UnixStream) -> bool {
    let mut wakeups = [0; 64];
    match wake.read(&mut wakeups) {
        Ok(0) => false,
        Ok(_) => true,
        Err(e) => e.kind() == ErrorKind::WouldBlock || e.kind() == ErrorKind::Interrupted,
    }
}
