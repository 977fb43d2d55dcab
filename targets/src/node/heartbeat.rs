//! A failure detector that pings peers. It may suspect a slow peer, so nodes use it only to report
//! readiness and to reject requests early.

use std::collections::BTreeMap;

use tribunal_results::NodeId;

use super::machine::{Input, MILLISECOND, Nanos, Outbox};
use crate::node::wire::MessageBody;

/// The id of the heartbeat's timer. Machines number their own timers from 0 and ignore this one.
pub const HEARTBEAT_TIMER: u64 = u64::MAX;
const PING_INTERVAL: Nanos = 100 * MILLISECOND;
/// A peer that has not answered for this long is suspected to be down. The timeout spans several
/// ping intervals. It is shorter than a client's request timeout, so that a node can reject a
/// request with a definite error before the client times out.
const PEER_TIMEOUT: Nanos = 500 * MILLISECOND;

/// Pings a set of peers and records when each last answered.
#[derive(Debug, Default)]
pub struct Heartbeat {
    peers: Vec<NodeId>,
    last_pong: BTreeMap<NodeId, Nanos>,
}

impl Heartbeat {
    /// Creates a heartbeat that pings `peers`. Each is suspected to be down until its first pong.
    pub const fn new(peers: Vec<NodeId>) -> Self {
        Self {
            peers,
            last_pong: BTreeMap::new(),
        }
    }

    /// Creates the heartbeat of the node `id`, which pings all other `nodes`.
    pub fn among(id: &NodeId, nodes: &[NodeId]) -> Self {
        Self::new(nodes.iter().filter(|node| *node != id).cloned().collect())
    }

    /// Sends pings when they are due, and records pongs and connection changes. Call it with every
    /// input, before the machine handles that input.
    pub fn step(&mut self, input: &Input, now: Nanos, out: &mut Outbox) {
        match input {
            Input::Start | Input::Timer(HEARTBEAT_TIMER) => self.beat(now, out),
            Input::Message(message) if message.body.kind() == "pong" => {
                self.record_pong(&message.src, now);
            }
            Input::Link { peer, up } => self.link(peer, *up, out),
            Input::Message(_) | Input::Timer(_) => {}
        }
    }

    /// Pings all peers, and sets the timer for the next round.
    pub fn beat(&self, now: Nanos, out: &mut Outbox) {
        for peer in &self.peers {
            out.send(peer, MessageBody::new("ping"));
        }
        out.timer(now + PING_INTERVAL, HEARTBEAT_TIMER);
    }

    /// Records that a peer answered a ping.
    pub fn record_pong(&mut self, peer: &NodeId, now: Nanos) {
        if self.peers.contains(peer) {
            self.last_pong.insert(peer.clone(), now);
        }
    }

    /// Forgets the peer's last pong because its connection came up or went down. If the connection
    /// is up, pings the peer at once.
    pub fn link(&mut self, peer: &NodeId, up: bool, out: &mut Outbox) {
        self.last_pong.remove(peer);
        if up && self.peers.contains(peer) {
            out.send(peer, MessageBody::new("ping"));
        }
    }

    /// Whether the peer has answered a ping within the last 500 ms.
    pub fn is_alive(&self, peer: &NodeId, now: Nanos) -> bool {
        self.last_pong
            .get(peer)
            .is_some_and(|&at| now.saturating_sub(at) < PEER_TIMEOUT)
    }

    /// The number of peers for which [`is_alive`](Self::is_alive) holds.
    pub fn alive(&self, now: Nanos) -> usize {
        let alive = self.peers.iter().filter(|peer| self.is_alive(peer, now));
        alive.count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::wire::Message;

    #[test]
    fn a_peer_is_alive_from_its_pong_until_timeout_or_disconnect() {
        let mut heartbeat = Heartbeat::among(&"n1".into(), &["n1".into(), "n2".into()]);
        let mut out = Outbox::default();
        let pong = |src: &str| {
            let body = MessageBody::new("pong");
            Input::Message(Message::new(src, "n1", body))
        };
        let link = |up| Input::Link {
            peer: "n2".into(),
            up,
        };
        assert_eq!(heartbeat.alive(0), 0);
        heartbeat.step(&pong("n2"), 0, &mut out);
        heartbeat.step(&pong("n9"), 0, &mut out);
        assert_eq!(heartbeat.alive(PEER_TIMEOUT - 1), 1);
        assert_eq!(heartbeat.alive(PEER_TIMEOUT), 0);
        heartbeat.step(&pong("n2"), PEER_TIMEOUT, &mut out);
        heartbeat.step(&link(false), PEER_TIMEOUT, &mut out);
        assert_eq!(heartbeat.alive(PEER_TIMEOUT), 0);
        assert!(out.messages.is_empty());
        heartbeat.step(&link(true), PEER_TIMEOUT, &mut out);
        assert_eq!(out.messages.len(), 1);
    }
}
