//! A node: forwards requests to the owners of a key, and keeps the entries it owns.

use std::collections::{BTreeMap, BTreeSet};

use const_fnv1a_hash::fnv1a_hash_str_64;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::{Answer, NodeId, Operation, Scalar};

use super::entries::CacheEntries;
use super::{Bug, Options};
use crate::node::wire::{Message, MessageBody, WireError, operation};
use crate::node::{Input, MILLISECOND, Machine, Nanos, Outbox, Status, deliver};

/// The most pending requests. One more drops the oldest.
const UNDER_WAY_MAX: usize = 10_000;
/// The most keys of which a node remembers the last write.
const KEYS_MAX: usize = 100_000;
const SCALAR_BYTES_MAX: usize = 64 << 10;

/// The log. It does not contain the entries, since this is a cache.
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

/// A change that not all owners have applied yet, with the requesting node and its number.
#[derive(Debug)]
struct PendingChange {
    asker: NodeId,
    number: u64,
    missing: BTreeSet<NodeId>,
}

#[derive(Debug, Default)]
pub(super) struct CacheNode {
    id: NodeId,
    nodes: Vec<NodeId>,
    ttl: Nanos,
    bug: Option<Bug>,
    /// The connected nodes. Messages to others would be lost.
    linked: BTreeSet<NodeId>,
    ring: HashRing,
    entries: CacheEntries,
    /// The number of the last change of each key at this node.
    latest: BTreeMap<Scalar, u64>,
    starts: u64,
    /// The next number for requests and changes. It is larger than all numbers before a restart.
    next: u64,
    asked: BTreeMap<u64, ForwardedRequest>,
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

    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn serve(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> Result<(), WireError> {
        let Message { src, body, .. } = message;
        let operation = operation::parse(body)?;
        operation::check_size(&operation, SCALAR_BYTES_MAX)?;
        let asked = ForwardedRequest {
            client: src.clone(),
            msg_id: body.msg_id(),
            operation: operation.clone(),
        };
        match operation {
            Operation::Read { key } => self.read(asked, &key, now, out),
            Operation::Write { key, value } => self.ask(asked, &key, Some(value), now, out),
            Operation::Custom { name, value } => {
                let key: Scalar = serde_json::from_value(value["key"].clone())
                    .map_err(|e| WireError::malformed(format!("{name} needs a key: {e}")))?;
                match &*name {
                    "delete" => self.ask(asked, &key, None, now, out),
                    "inspect" => {
                        let answer = Answer::Custom(self.inspect(&key));
                        asked.answer(&answer, out);
                        Ok(())
                    }
                    _ => Err(WireError::not_supported(&name)),
                }
            }
            other => Err(WireError::not_supported(other.kind().name())),
        }
    }

    /// The state of the node and of a key, for `inspect`.
    fn inspect(&self, key: &Scalar) -> Json {
        let evicted = self.entries.last;
        json!({
            "node": &*self.id,
            "owners": self.ring.owners(key),
            "replicas": self.ring.replicas,
            "bytes": self.entries.bytes(),
            "capacity": self.entries.capacity,
            "evicted-used": evicted.map(|e| e.used),
            "oldest-used": evicted.map(|e| e.oldest_kept),
        })
    }

    fn owners(&self, key: &Scalar) -> Result<Vec<NodeId>, WireError> {
        match self.ring.owners(key) {
            owners if owners.is_empty() => Err(WireError::unavailable("no node owns this key")),
            owners => Ok(owners),
        }
    }

    /// Refuses a request that would be lost, before anything is sent.
    fn check_linked(&self, node: &NodeId) -> Result<(), WireError> {
        match *node == self.id || self.linked.contains(node) {
            true => Ok(()),
            false => Err(WireError::unavailable(format!("no connection to {node}"))),
        }
    }

    fn pass_on(&mut self, asked: ForwardedRequest) -> u64 {
        let number = self.number();
        self.asked.insert(number, asked);
        if self.asked.len() > UNDER_WAY_MAX {
            self.asked.pop_first();
        }
        number
    }

    fn read(
        &mut self,
        asked: ForwardedRequest,
        key: &Scalar,
        now: Nanos,
        out: &mut Outbox,
    ) -> Result<(), WireError> {
        let owners = self.owners(key)?;
        if owners.contains(&self.id) {
            let value = self.entries.get(key, now);
            asked.answer(&Answer::Value(value), out);
            return Ok(());
        }
        let turn = usize::try_from(self.next % owners.len() as u64).unwrap_or_default();
        if let Some(owner) = owners.get(turn) {
            self.check_linked(owner)?;
            let fetch = MessageBody::new("fetch").with("number", self.pass_on(asked));
            out.send(owner, fetch.with("key", json!(key)));
        }
        Ok(())
    }

    fn ask(
        &mut self,
        asked: ForwardedRequest,
        key: &Scalar,
        value: Option<Scalar>,
        now: Nanos,
        out: &mut Outbox,
    ) -> Result<(), WireError> {
        let owners = self.owners(key)?;
        if let Some(first) = owners.first() {
            self.check_linked(first)?;
        }
        let number = self.pass_on(asked);
        match owners.first() {
            Some(first) if *first != self.id => {
                let change = MessageBody::new("change").with("number", number);
                out.send(
                    first,
                    change.with("key", json!(key)).with("value", json!(value)),
                );
            }
            _ => self.change(&self.id.clone(), number, key, value, now, out),
        }
        Ok(())
    }

    /// Applies a change as the first owner of a key, and sends it to the others.
    fn change(
        &mut self,
        asker: &NodeId,
        number: u64,
        key: &Scalar,
        value: Option<Scalar>,
        now: Nanos,
        out: &mut Outbox,
    ) {
        let stamp = self.number();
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
        self.take(stamp, key, value, now);
        let change = PendingChange {
            asker: asker.clone(),
            number,
            missing,
        };
        self.changes.insert(stamp, change);
        if self.changes.len() > UNDER_WAY_MAX {
            self.changes.pop_first();
        }
        self.settle(stamp, out);
    }

    /// Applies a change, unless a later one of that key was applied before.
    fn take(&mut self, stamp: u64, key: &Scalar, value: Option<Scalar>, now: Nanos) {
        if self.latest.get(key).is_some_and(|latest| *latest >= stamp) {
            return;
        }
        if self.latest.len() >= KEYS_MAX && !self.latest.contains_key(key) {
            // A missing entry is better than one that might be outdated.
            return self.entries.remove(key);
        }
        self.latest.insert(key.clone(), stamp);
        match value {
            Some(value) => self.entries.put(key, value, now.saturating_add(self.ttl)),
            None => self.entries.remove(key),
        }
    }

    /// Answers a change when every owner has applied it.
    fn settle(&mut self, stamp: u64, out: &mut Outbox) {
        let change = self.changes.get(&stamp);
        let done = change.is_some_and(|c| c.missing.is_empty());
        if let Some(change) = done.then(|| self.changes.remove(&stamp)).flatten() {
            match change.asker == self.id {
                true => self.changed(change.number, out),
                false => {
                    let changed = MessageBody::new("changed").with("number", change.number);
                    out.send(&change.asker, changed);
                }
            }
        }
    }

    fn changed(&mut self, number: u64, out: &mut Outbox) {
        if let Some(asked) = self.asked.remove(&number) {
            let answer = match asked.operation {
                Operation::Custom { .. } => Answer::Custom(Json::Null),
                _ => Answer::Done,
            };
            asked.answer(&answer, out);
        }
    }

    fn hear(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> Result<(), WireError> {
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
                if let Some(asked) = self.asked.remove(&number) {
                    asked.answer(&Answer::Value(value), out);
                }
            }
            "change" => {
                let (key, value) = (body.field("key")?, body.field("value")?);
                self.change(src, number, &key, value, now, out);
            }
            "put" => {
                let (key, value) = (body.field("key")?, body.field("value")?);
                self.take(body.field("stamp")?, &key, value, now);
                out.send(src, MessageBody::new("put_ok").with("number", number));
            }
            "put_ok" => {
                if let Some(change) = self.changes.get_mut(&number) {
                    change.missing.remove(src);
                }
                self.settle(number, out);
            }
            "changed" => self.changed(number, out),
            _ => {}
        }
        Ok(())
    }
}

impl ForwardedRequest {
    fn answer(&self, answer: &Answer, out: &mut Outbox) {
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
                self.next = self.starts << 40;
                out.persist(&CacheLogRecord::Started);
            }
            Input::Message(message) => {
                let is_peer = self.nodes.contains(&message.src);
                deliver(self, &message, is_peer, now, out, [Self::hear, Self::serve]);
            }
            Input::Link { peer, up: true } => drop(self.linked.insert(peer)),
            Input::Link { peer, up: false } => drop(self.linked.remove(&peer)),
            Input::Timer(_) => {}
        }
    }

    fn status(&self, _now: Nanos) -> Status {
        let (bytes, capacity) = (self.entries.bytes(), self.entries.capacity);
        let ready = self.linked.len() + 1 == self.nodes.len();
        Status::new(ready, "replica", format!("{bytes} of {capacity} bytes"))
    }
}

const POINTS: u32 = 16;

/// The owners of each key, by consistent hashing (Karger et al., STOC 1997).
///
/// Each node has many points on a ring. The next nodes after a key's point own it.
#[derive(Debug, Default)]
pub(super) struct HashRing {
    points: BTreeMap<u64, NodeId>,
    replicas: usize,
    bug: Option<Bug>,
}

impl HashRing {
    /// A ring on which each key has `replicas` replicas, as far as there are nodes.
    pub(super) fn new(nodes: &[NodeId], replicas: usize, bug: Option<Bug>) -> Self {
        let points = nodes.iter().flat_map(|node| {
            let point = move |n| (hash(&format!("{node}/{n}")), node.clone());
            (0..POINTS).map(point)
        });
        Self {
            points: points.collect(),
            replicas: replicas.min(nodes.len()),
            bug,
        }
    }

    pub(super) fn owners(&self, key: &Scalar) -> Vec<NodeId> {
        let at = hash(&key.to_string());
        let mut around: Vec<&NodeId> = self.points.range(at..).map(|point| point.1).collect();
        if self.bug != Some(Bug::RingNoWrap) {
            around.extend(self.points.range(..at).map(|point| point.1));
        }
        let mut owners: Vec<NodeId> = Vec::new();
        for node in around {
            // Several points of one node are only one replica.
            let again = owners.contains(node) && self.bug != Some(Bug::ReplicasCollapse);
            if !again && owners.len() < self.replicas {
                owners.push(node.clone());
            }
        }
        owners
    }
}

/// FNV-1a with the finalizer of MurmurHash3, which parts similar short texts.
fn hash(text: &str) -> u64 {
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
    fn each_key_has_its_replicas_on_different_nodes_and_each_node_its_share() {
        let ring = HashRing::new(&nodes(5), 2, None);
        let mut kept: BTreeMap<NodeId, usize> = BTreeMap::new();
        for key in keys() {
            let owners = ring.owners(&key);
            assert!(owners.len() == 2 && owners[0] != owners[1], "{key}");
            owners
                .into_iter()
                .for_each(|node| *kept.entry(node).or_default() += 1);
        }
        assert!(
            kept.len() == 5 && kept.values().all(|n| *n > 300),
            "{kept:?}"
        );
    }

    #[test]
    fn a_node_more_takes_keys_from_others_and_moves_no_others() {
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
    fn fewer_nodes_than_replicas_keep_everything() {
        let ring = HashRing::new(&nodes(2), 3, None);
        assert!(keys().all(|key| ring.owners(&key).len() == 2));
    }
}
