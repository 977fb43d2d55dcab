//! A node: forwards requests to the owners of a key, and keeps the entries it owns.

use std::collections::{BTreeMap, BTreeSet};

use const_fnv1a_hash::fnv1a_hash_str_64;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::{Answer, NodeId, Operation, Scalar};

use super::entries::CacheEntries;
use super::{Bug, Options};
use crate::node::wire::{Message, MessageBody, WireError, operation};
use crate::node::{HandlerResult, Input, MILLISECOND, Machine, Nanos, Outbox, Status, deliver};

/// The maximum number of pending requests or changes. Beyond it, the oldest is dropped.
const PENDING_MAX: usize = 10_000;
/// The maximum number of keys for which a node remembers the stamp (sequence number) of the latest
/// write or delete.
const KEYS_MAX: usize = 100_000;
const SCALAR_BYTES_MAX: usize = 64 << 10;

/// A log record. Only restarts are logged; the entries of a cache are not durable.
#[derive(Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "kebab-case")]
enum CacheLogRecord {
    Started,
}

#[derive(Debug)]
struct ForwardedRequest {
    client: NodeId,
    msg_id: Option<u64>,
    operation: Operation,
}

/// A write or delete that some owners of the key have not acknowledged yet. `requester` is the node
/// that received the client's request, and `number` identifies the request on that node.
#[derive(Debug)]
struct PendingChange {
    requester: NodeId,
    number: u64,
    missing: BTreeSet<NodeId>,
}

#[derive(Debug, Default)]
pub(super) struct CacheNode {
    id: NodeId,
    nodes: Vec<NodeId>,
    ttl: Nanos,
    bug: Option<Bug>,
    /// The connected peers. Messages to other peers would be lost.
    linked: BTreeSet<NodeId>,
    ring: HashRing,
    entries: CacheEntries,
    /// For each key, the stamp (sequence number) of the latest write or delete applied on this node.
    latest_stamps: BTreeMap<Scalar, u64>,
    starts: u64,
    /// The counter for request numbers and stamps. It keeps increasing across restarts.
    next: u64,
    requests: BTreeMap<u64, ForwardedRequest>,
    changes: BTreeMap<u64, PendingChange>,
}

impl CacheNode {
    pub(super) fn new(id: NodeId, nodes: Vec<NodeId>, options: Options, bug: Option<Bug>) -> Self {
        Self {
            id,
            ttl: options.ttl_ms.saturating_mul(MILLISECOND),
            bug,
            ring: HashRing::new(&nodes, options.replicas, bug),
            nodes,
            entries: CacheEntries::new(options.capacity, bug),
            ..Self::default()
        }
    }

    fn next_sequence_number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn handle_client(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        let operation = operation::parse(body)?;
        operation::check_size(&operation, SCALAR_BYTES_MAX)?;
        let request = ForwardedRequest {
            client: src.clone(),
            msg_id: body.msg_id(),
            operation: operation.clone(),
        };
        match operation {
            Operation::Read { key } => self.read_or_forward(request, &key, now, out),
            Operation::Write { key, value } => {
                self.write_or_forward(request, &key, Some(value), now, out)
            }
            Operation::Custom { name, value } => {
                let key: Scalar = serde_json::from_value(value["key"].clone()).map_err(|e| {
                    WireError::malformed(format!("operation {name} needs a valid `key`: {e}"))
                })?;
                match &*name {
                    "delete" => self.write_or_forward(request, &key, None, now, out),
                    "inspect" => {
                        let answer = Answer::Custom(self.inspection_report(&key));
                        request.reply_to_client(&answer, out);
                        Ok(())
                    }
                    _ => Err(WireError::not_supported(&name)),
                }
            }
            other => Err(WireError::not_supported(other.kind().name())),
        }
    }

    /// Builds the result of `inspect`: the key's owners, and this node's size and last eviction.
    fn inspection_report(&self, key: &Scalar) -> Json {
        let evicted = self.entries.last_eviction;
        json!({
            "node": &*self.id,
            "owners": self.ring.owners(key),
            "replicas": self.ring.replicas,
            "bytes": self.entries.actual_bytes(),
            "capacity": self.entries.capacity,
            "evicted-used": evicted.map(|e| e.last_used),
            "oldest-used": evicted.map(|e| e.oldest_kept),
        })
    }

    /// Returns the owners of a key, or a definite error if it has none.
    fn require_owners(&self, key: &Scalar) -> Result<Vec<NodeId>, WireError> {
        match self.ring.owners(key) {
            owners if owners.is_empty() => Err(WireError::unavailable("no node owns this key")),
            owners => Ok(owners),
        }
    }

    /// Fails if `node` is not connected. Nothing has been sent yet, so the error is definite.
    fn check_connected(&self, node: &NodeId) -> Result<(), WireError> {
        match *node == self.id || self.linked.contains(node) {
            true => Ok(()),
            false => Err(WireError::unavailable(format!("no connection to {node}"))),
        }
    }

    /// Stores a request until its result arrives, and returns the number that identifies it.
    fn track_request(&mut self, request: ForwardedRequest) -> u64 {
        let number = self.next_sequence_number();
        self.requests.insert(number, request);
        if self.requests.len() > PENDING_MAX {
            self.requests.pop_first();
        }
        number
    }

    fn read_or_forward(
        &mut self,
        request: ForwardedRequest,
        key: &Scalar,
        now: Nanos,
        out: &mut Outbox,
    ) -> Result<(), WireError> {
        let owners = self.require_owners(key)?;
        if owners.contains(&self.id) {
            let value = self.entries.get(key, now);
            request.reply_to_client(&Answer::Value(value), out);
            return Ok(());
        }
        // Any owner may answer a read, so spread reads over them.
        let turn = usize::try_from(self.next % owners.len() as u64).unwrap_or_default();
        if let Some(owner) = owners.get(turn) {
            self.check_connected(owner)?;
            let fetch = MessageBody::new("fetch").with("number", self.track_request(request));
            out.send(owner, fetch.with("key", json!(key)));
        }
        Ok(())
    }

    fn write_or_forward(
        &mut self,
        request: ForwardedRequest,
        key: &Scalar,
        value: Option<Scalar>,
        now: Nanos,
        out: &mut Outbox,
    ) -> Result<(), WireError> {
        // All writes and deletes of a key go through its first owner, which orders them by
        // assigning increasing sequence numbers (stamps).
        let owners = self.require_owners(key)?;
        if let Some(first) = owners.first() {
            self.check_connected(first)?;
        }
        let number = self.track_request(request);
        match owners.first() {
            Some(first) if *first != self.id => {
                let change = MessageBody::new("change").with("number", number);
                out.send(
                    first,
                    change.with("key", json!(key)).with("value", json!(value)),
                );
            }
            _ => self.replicate_change(&self.id.clone(), number, key, value, now, out),
        }
        Ok(())
    }

    /// Handles a write or delete (`value` is `None`) as the first owner of `key`: assigns it a
    /// stamp, applies it locally, and sends it to the other owners.
    fn replicate_change(
        &mut self,
        requester: &NodeId,
        request_number: u64,
        key: &Scalar,
        value: Option<Scalar>,
        now: Nanos,
        out: &mut Outbox,
    ) {
        let stamp = self.next_sequence_number();
        let mut missing: BTreeSet<NodeId> = self.ring.owners(key).into_iter().collect();
        missing.remove(&self.id);
        if self.bug == Some(Bug::StaleAfterDelete) && value.is_none() {
            missing.clear();
        }
        let put = MessageBody::new("put")
            .with("number", stamp)
            .with("stamp", stamp)
            .with("key", json!(key))
            .with("value", json!(value));
        for owner in &missing {
            out.send(owner, put.clone());
        }
        self.apply_change(stamp, key, value, now);
        let change = PendingChange {
            requester: requester.clone(),
            number: request_number,
            missing,
        };
        self.changes.insert(stamp, change);
        if self.changes.len() > PENDING_MAX {
            self.changes.pop_first();
        }
        self.reply_if_replicated(stamp, out);
    }

    /// Applies a change, unless a later change of that key has been applied already.
    fn apply_change(&mut self, stamp: u64, key: &Scalar, value: Option<Scalar>, now: Nanos) {
        if self.latest_stamps.get(key).is_some_and(|&s| s >= stamp) {
            return;
        }
        if self.latest_stamps.len() >= KEYS_MAX && !self.latest_stamps.contains_key(key) {
            // The table of stamps is full, so this node could not recognise a delayed older write
            // of this key. Drop the entry instead: a cache miss is safe, but a stale value is not.
            return self.entries.remove(key);
        }
        self.latest_stamps.insert(key.clone(), stamp);
        match value {
            Some(value) => self.entries.put(key, value, now.saturating_add(self.ttl)),
            None => self.entries.remove(key),
        }
    }

    /// Acknowledges the write or delete with this stamp if every owner has applied it. From then
    /// on, no read can return the old value.
    fn reply_if_replicated(&mut self, stamp: u64, out: &mut Outbox) {
        let change = self.changes.get(&stamp);
        let done = change.is_some_and(|c| c.missing.is_empty());
        if let Some(change) = done.then(|| self.changes.remove(&stamp)).flatten() {
            match change.requester == self.id {
                true => self.complete_write(change.number, out),
                false => {
                    let changed = MessageBody::new("changed").with("number", change.number);
                    out.send(&change.requester, changed);
                }
            }
        }
    }

    fn complete_write(&mut self, request_number: u64, out: &mut Outbox) {
        if let Some(request) = self.requests.remove(&request_number) {
            let answer = match request.operation {
                Operation::Custom { .. } => Answer::Custom(Json::Null),
                _ => Answer::Done,
            };
            request.reply_to_client(&answer, out);
        }
    }

    fn handle_peer(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        let number: u64 = body.field("number")?;
        match body.kind() {
            "fetch" => {
                let value = self.entries.get(&body.field("key")?, now);
                let fetched = MessageBody::new("fetched").with("number", number);
                out.send(src, fetched.with("value", json!(value)));
            }
            "fetched" => {
                let value: Option<Scalar> = body.field("value")?;
                if let Some(request) = self.requests.remove(&number) {
                    request.reply_to_client(&Answer::Value(value), out);
                }
            }
            "change" => {
                let (key, value) = (body.field("key")?, body.field("value")?);
                self.replicate_change(src, number, &key, value, now, out);
            }
            "put" => {
                let (key, value) = (body.field("key")?, body.field("value")?);
                self.apply_change(body.field("stamp")?, &key, value, now);
                out.send(src, MessageBody::new("put_ok").with("number", number));
            }
            "put_ok" => {
                if let Some(change) = self.changes.get_mut(&number) {
                    change.missing.remove(src);
                }
                self.reply_if_replicated(number, out);
            }
            "changed" => self.complete_write(number, out),
            _ => {}
        }
        Ok(())
    }
}

impl ForwardedRequest {
    fn reply_to_client(&self, answer: &Answer, out: &mut Outbox) {
        let reply = operation::reply(&self.operation, answer);
        out.send(&self.client, reply.in_reply(self.msg_id));
    }
}

impl Machine for CacheNode {
    fn recover(&mut self, record: &[u8]) -> serde_json::Result<()> {
        let CacheLogRecord::Started = serde_json::from_slice(record)?;
        self.starts += 1;
        Ok(())
    }

    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox) {
        match input {
            Input::Start => {
                self.starts += 1;
                // The restart count in the high bits keeps new stamps above all earlier ones.
                self.next = self.starts << 40;
                out.persist(&CacheLogRecord::Started);
            }
            Input::Message(message) => {
                let is_peer = self.nodes.contains(&message.src);
                let handlers = [Self::handle_peer, Self::handle_client];
                deliver(self, &message, is_peer, now, out, handlers);
            }
            Input::Link { peer, up: true } => drop(self.linked.insert(peer)),
            Input::Link { peer, up: false } => drop(self.linked.remove(&peer)),
            Input::Timer(_) => {}
        }
    }

    fn status(&self, _now: Nanos) -> Status {
        let (bytes, capacity) = (self.entries.actual_bytes(), self.entries.capacity);
        let ready = self.linked.len() + 1 == self.nodes.len();
        Status::new(
            ready,
            "replica",
            format!("{bytes} of {capacity} bytes used"),
        )
    }
}

const VIRTUAL_NODES: u32 = 16;

/// The owners of each key, by consistent hashing (Karger et al., STOC 1997).
///
/// Each node has several points (virtual nodes) on a ring. A key belongs to the first nodes
/// clockwise from its hash.
#[derive(Debug, Default)]
pub(super) struct HashRing {
    points: BTreeMap<u64, NodeId>,
    replicas: usize,
    bug: Option<Bug>,
}

impl HashRing {
    /// Creates a ring with `replicas` owners per key, or fewer if there are not enough nodes.
    pub(super) fn new(nodes: &[NodeId], replicas: usize, bug: Option<Bug>) -> Self {
        let points = nodes.iter().flat_map(|node| {
            let point = move |n| (ring_position(&format!("{node}/{n}")), node.clone());
            (0..VIRTUAL_NODES).map(point)
        });
        Self {
            points: points.collect(),
            replicas: replicas.min(nodes.len()),
            bug,
        }
    }

    /// The nodes that store a key, in ring order. The first one orders the key's writes.
    pub(super) fn owners(&self, key: &Scalar) -> Vec<NodeId> {
        let position = ring_position(&key.to_string());
        let mut clockwise: Vec<&NodeId> =
            self.points.range(position..).map(|point| point.1).collect();
        if self.bug != Some(Bug::RingNoWrap) {
            // Wrap around from the largest hash to the smallest.
            clockwise.extend(self.points.range(..position).map(|point| point.1));
        }
        let mut owners: Vec<NodeId> = Vec::new();
        for node in clockwise {
            // Several virtual nodes of one node count as one replica.
            let is_duplicate = owners.contains(node) && self.bug != Some(Bug::ReplicasCollapse);
            if !is_duplicate && owners.len() < self.replicas {
                owners.push(node.clone());
            }
        }
        owners
    }
}

/// FNV-1a followed by the MurmurHash3 finalizer, which spreads similar short strings apart.
fn ring_position(text: &str) -> u64 {
    let hash = fnv1a_hash_str_64(text);
    let hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    let hash = (hash ^ (hash >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    hash ^ (hash >> 33)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(count: usize) -> Vec<NodeId> {
        (1..=count).map(|n| format!("n{n}").into()).collect()
    }

    fn keys() -> impl Iterator<Item = Scalar> {
        (0..2_000).map(|n| format!("k{n}").into())
    }

    #[test]
    fn replicas_are_on_distinct_nodes_and_evenly_spread() {
        let ring = HashRing::new(&nodes(5), 2, None);
        let mut key_counts: BTreeMap<NodeId, usize> = BTreeMap::new();
        for key in keys() {
            let owners = ring.owners(&key);
            assert!(owners.len() == 2 && owners[0] != owners[1], "{key}");
            owners
                .into_iter()
                .for_each(|node| *key_counts.entry(node).or_default() += 1);
        }
        assert!(
            key_counts.len() == 5 && key_counts.values().all(|n| *n > 300),
            "{key_counts:?}"
        );
    }

    #[test]
    fn adding_a_node_moves_keys_only_to_that_node() {
        let (few, more) = (
            HashRing::new(&nodes(4), 1, None),
            HashRing::new(&nodes(5), 1, None),
        );
        let moved = |key: &Scalar| few.owners(key) != more.owners(key);
        for key in keys().filter(moved) {
            assert_eq!(&*more.owners(&key)[0], "n5");
        }
        let count = keys().filter(moved).count();
        assert!((200..700).contains(&count), "{count}");
    }

    #[test]
    fn with_fewer_nodes_than_replicas_every_node_owns_every_key() {
        let ring = HashRing::new(&nodes(2), 3, None);
        assert!(keys().all(|key| ring.owners(&key).len() == 2));
    }
}
