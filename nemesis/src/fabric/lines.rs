//! Links without sockets. The caller transports the messages (one line of text each), and the
//! fabric only decides whether and when each message arrives.
//!
//! A partition drops messages, as in a datagram network. Retransmission is up to the nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use tokio::sync::watch;
use tokio::time::Instant;
use tribunal_results::NodeId;
use tribunal_targets::target::network::{CLIENTS, Fate, Network, Way};

use super::control::{DirectedLink, Fabric, FabricOptions, FabricTraffic, LinkFactory};
use super::links::fate::MessageFaults;
use super::links::link::{Link, add_count};

/// The reason that is reported for messages that a partition drops.
const CUT: &str = "the link was cut";

#[derive(Debug)]
struct FabricLineLink {
    link: Arc<Link>,
    entered: AtomicU64,
    /// The highest sequence number delivered so far, to detect reordering.
    latest: AtomicU64,
}

impl FabricLineLink {
    fn notify_tap(&self, message_id: Option<u64>, notify: impl FnOnce(&dyn super::Tap, u64)) {
        if let (Some(tapped), Some(message_id)) = (&self.link.setup.tapped, message_id) {
            notify(&*tapped.tap, message_id);
        }
    }

    /// If a partition cuts the link, reports the message as lost and returns `true`.
    fn drop_if_cut(&self, delivery: &Fate, byte_count: usize) -> bool {
        let is_cut = self.link.current_rule().cut;
        if is_cut {
            add_count(&self.link.tally.bytes_held, byte_count);
            self.lose(delivery, CUT);
        }
        is_cut
    }
}

/// Applies the sampled corruption, duplication and reordering to `delivery`, which describes when
/// and how a message arrives.
fn apply_message_faults(faults: MessageFaults, delivery: &mut Fate) {
    if let Some((mut changed, _)) = faults.corruption {
        changed.truncate(changed.trim_ascii_end().len());
        delivery.altered = Some(changed);
    }
    let delay = delivery.arrives.unwrap_or_default();
    delivery.is_held = faults.held.is_some();
    delivery.again = faults.again.map(|extra| delay + extra);
    delivery.arrives = Some(delay + faults.held.unwrap_or_default());
}

impl Way for FabricLineLink {
    fn enter(&self, line: &[u8]) -> Fate {
        let (rule, link) = (self.link.current_rule(), &self.link);
        let tapped = link.setup.tapped.as_ref();
        let mut delivery = Fate {
            number: tapped.and_then(|tap| tap.report_sent(line)),
            turn: self.entered.fetch_add(1, Relaxed) + 1,
            ..Fate::default()
        };
        if self.drop_if_cut(&delivery, line.len()) {
            return delivery;
        }
        delivery.arrives = Some(std::time::Duration::ZERO);
        if !rule.may_delay() {
            return delivery;
        }
        // The delays add up: first the wait for bandwidth, then the latency, then any delay that
        // reorders the message.
        if let Some(bandwidth) = rule.bandwidth {
            let now = Instant::now();
            if let Some(passed) = link.reserve_bandwidth(&bandwidth, line.len(), now) {
                add_count(&link.tally.bytes_throttled, line.len());
                delivery.arrives = Some(passed.saturating_duration_since(now));
            }
        }
        if !rule.delay.is_zero() {
            add_count(&link.tally.bytes_delayed, line.len());
            let delay = link.draw_delay(&rule.delay);
            delivery.arrives = delivery.arrives.map(|arrives| arrives + delay);
        }
        if rule.messages.is_none() {
            return delivery;
        }
        let faults = link.draw_message_faults(&rule, line);
        link.record_message_faults(&faults, delivery.number);
        if faults.is_dropped {
            delivery.arrives = None;
        } else {
            apply_message_faults(faults, &mut delivery);
        }
        delivery
    }

    fn leave(&self, delivery: &Fate, bytes: usize) -> bool {
        // A partition also drops messages that were already in flight when it began.
        if self.drop_if_cut(delivery, bytes) {
            return false;
        }
        let tally = &self.link.tally;
        // If a message that was sent later has already been delivered, count a reordering.
        if self.latest.fetch_max(delivery.turn, Relaxed) > delivery.turn {
            add_count(&tally.overtook, 1);
        }
        self.link.record_delivery(bytes);
        self.notify_tap(delivery.number, |tap, number| tap.delivered(number));
        true
    }

    fn lose(&self, delivery: &Fate, reason: &'static str) {
        self.notify_tap(delivery.number, |tap, number| tap.lost(number, reason));
    }
}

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
        let pairs = endpoints
            .iter()
            .flat_map(|from| endpoints.iter().map(move |to| (from, to)));
        let mut link_addresses: BTreeMap<DirectedLink, SocketAddr> = BTreeMap::new();
        let mut links = BTreeMap::new();
        for (from, to) in pairs.filter(|(from, to)| from != to) {
            let pair: DirectedLink = (from.clone(), to.clone());
            if let Some((_, address)) = addresses.iter().find(|(id, _)| id == to) {
                link_addresses.insert(pair.clone(), *address);
            }
            links.insert(pair, Arc::new(factory.create_link(from, to)));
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
            requests: Arc::default(),
        }))
    }
}

impl Network for Fabric {
    fn way(&self, from: &NodeId, to: &NodeId) -> Option<Arc<dyn Way>> {
        let link = self.links.get(&(from.clone(), to.clone()))?;
        Some(Arc::new(FabricLineLink {
            link: Arc::clone(link),
            entered: AtomicU64::new(0),
            latest: AtomicU64::new(0),
        }))
    }
}

#[cfg(test)]
#[path = "lines_tests.rs"]
mod tests;
