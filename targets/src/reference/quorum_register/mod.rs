//! A register replicated on every node: linearizable, and available while a majority is up.
//!
//! The multi-writer algorithm of Attiya, Bar-Noy and Dolev ("Sharing memory robustly in
//! message-passing systems", JACM 1995; with many writers after Lynch and Shvartsman, 1997).
//! A request has two phases. The query phase asks a majority for their newest version. In the store
//! phase, a write stores its value at a majority under a higher timestamp; a read writes back the
//! version that it found, so that no later read can return an older one. Each phase first contacts
//! only as many replicas as a majority needs, in rotation, and the rest only after a timeout.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_results::{NodeId, OperationKind, Scalar};

use crate::node::heartbeat::{HEARTBEAT_TIMER, Heartbeat};
use crate::node::wire::{ErrorCode, Message, MessageBody, WireError};
use crate::node::{
    HandlerResult, Input, MILLISECOND, Machine, NO_FSYNC, Nanos, NodeOptions, NodeSpec, Outbox,
    ReferenceTarget, Status, TopologyShape, configure, deliver,
};
use crate::reference::target::{CRASHES, DISK_FAULTS, faults, planted_bugs};

/// The `quorum-register` target.
pub static TARGET: ReferenceTarget = ReferenceTarget {
    name: "quorum-register",
    about: "multi-writer register with majority quorums (the ABD algorithm)",
    claims: "linearizable reads and writes; available while a majority is up",
    operations: &[OperationKind::Read, OperationKind::Write],
    survives: faults!(CRASHES, &["tear"], DISK_FAULTS),
    shape: TopologyShape::Mesh,
    bugs: Bug::ALL,
    configure: configure::<Options>,
    change_members: None,
};

#[derive(Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct Options {
    /// The format of messages and log records. `2` selects the new one; anything else, even an
    /// unexpanded `{{version}}`, selects the original.
    format: String,
}

impl Default for Options {
    fn default() -> Self {
        Self { format: "1".into() }
    }
}

planted_bugs! {
    { workload: "register", anomalies: &["stale-read", "not-linearizable"] }
    // This bug shows only while the writer's node alone has stored a new version: a read at that
    // node returns the version, but a later read at another node does not. To expose it, the link
    // from the writer's node to the other node must be slow, and all other links fast.
    NoWriteBack {
        name: "no-write-back",
        about: "a read does not write its value back to a majority before it answers",
        faults: &["delay"],
    }
    ReadOne {
        name: "read-one",
        about: "a read asks only the node's own replica",
    }
    // This bug shows only if all nodes that have stored a write lose power simultaneously.
    NoFsync {
        name: NO_FSYNC,
        about: "a node answers before its log is synced to disk",
        faults: &["lose-unsynced"],
    }
    // This bug shows only during a rolling upgrade, since nodes of the same software version
    // understand each other.
    MixedFormats {
        name: "mixed-formats",
        about: "an upgraded node replies in the new format to old nodes, which misread it",
        faults: &["upgrade"],
    }
}

impl NodeOptions for Options {
    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<Self>())
    }

    fn machine(&self, spec: &NodeSpec) -> Result<Box<dyn Machine>, OptionError> {
        let (id, peers) = (spec.id.clone(), spec.others());
        Ok(Box::new(QuorumRegisterNode {
            uses_next_format: self.format == "2",
            ..QuorumRegisterNode::new(id, peers, Bug::from_spec(spec))
        }))
    }
}

/// How many requests may be in progress; further ones are refused.
const REQUESTS_MAX: usize = 10_000;
const KEYS_MAX: usize = 1_000_000;
/// After this time without a majority, the request is sent to all replicas that have not answered.
const RETRANSMIT_AFTER: Nanos = 100 * MILLISECOND;
/// A request without a majority after this time is dropped without a reply: its client has timed
/// out, and treats the outcome as indeterminate.
const REQUEST_TIMEOUT: Nanos = 5_000 * MILLISECOND;

#[derive(Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "kebab-case")]
enum QuorumRegisterLogRecord {
    Started,
    Adopted {
        key: Scalar,
        version: TimestampedValue,
    },
    /// The same as `Adopted`, in the new log format. The old software version can read this record
    /// too, so a node can be downgraded.
    Kept {
        key: Scalar,
        at: (u64, NodeId),
        value: Scalar,
    },
}

/// A node: a replica, and the coordinator of its own clients' requests.
#[derive(Debug, Default)]
struct QuorumRegisterNode {
    id: NodeId,
    peers: Vec<NodeId>,
    bug: Option<Bug>,
    /// Whether this node runs the new software version, which has different record and reply formats.
    uses_next_format: bool,
    replica: QuorumReplica,
    heartbeat: Heartbeat,
    /// The number of earlier starts. It is part of the request numbers, so that answers to requests
    /// from before a restart do not count.
    starts: u64,
    next: u64,
    requests: BTreeMap<u64, QuorumRequest>,
}

impl QuorumRegisterNode {
    fn new(id: NodeId, peers: Vec<NodeId>, bug: Option<Bug>) -> Self {
        Self {
            heartbeat: Heartbeat::among(&id, &peers),
            id,
            peers,
            bug,
            ..Self::default()
        }
    }

    fn majority_size(&self) -> usize {
        self.peers.len().div_ceil(2) + 1
    }

    fn handle_client(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        let (key, operation) = QuorumRequest::parse(body)?;
        self.begin_request(src.clone(), body.msg_id(), key, operation, now, out)
    }

    fn handle_peer(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        match body.kind() {
            "query" => {
                let answer =
                    MessageBody::new("query_ok").with("request", body.field::<u64>("request")?);
                let understands = body.field::<Option<bool>>("next")? == Some(true);
                let reply_in_next =
                    self.uses_next_format && (understands || self.bug == Some(Bug::MixedFormats));
                let answer = match self.replica.newest_version(&body.field("key")?) {
                    Some(version) if reply_in_next => version.encode_new_format_into(answer),
                    Some(version) => version.encode_old_format_into(answer),
                    None => answer,
                };
                out.send(src, answer);
            }
            "store" => {
                let number: u64 = body.field("request")?;
                if let Some(version) = TimestampedValue::decode_old_format(body)? {
                    // Acknowledge the store even if its version is older than the local one. The
                    // sender only needs to know that this replica has that version or a newer one.
                    self.store_and_log_version(&body.field("key")?, &version, out);
                    out.send(src, MessageBody::new("store_ok").with("request", number));
                }
            }
            "query_ok" => {
                let version = match self.uses_next_format {
                    true => TimestampedValue::decode_either_format(body)?,
                    false => TimestampedValue::decode_old_format(body)?,
                };
                self.advance_request(body.field("request")?, now, out, |r| {
                    r.record_query_reply(src, version)
                });
            }
            "store_ok" => self.advance_request(body.field("request")?, now, out, |r| {
                r.record_store_ack(src)
            }),
            _ => {}
        }
        Ok(())
    }

    /// Stores a version if it is newer than the local one. It is durable before any message about
    /// it is sent.
    fn store_and_log_version(
        &mut self,
        key: &Scalar,
        version: &TimestampedValue,
        out: &mut Outbox,
    ) {
        if !self.replica.store_if_newer(key, version) {
            return;
        }
        let key = key.clone();
        let TimestampedValue { at, value } = version.clone();
        out.persist(&match self.uses_next_format {
            true => QuorumRegisterLogRecord::Kept {
                key,
                at: (at.counter, at.node),
                value,
            },
            false => QuorumRegisterLogRecord::Adopted {
                key,
                version: TimestampedValue { at, value },
            },
        });
    }

    fn begin_request(
        &mut self,
        client: NodeId,
        msg_id: Option<u64>,
        key: Scalar,
        operation: RegisterOperation,
        now: Nanos,
        out: &mut Outbox,
    ) -> Result<(), WireError> {
        if self.requests.len() >= REQUESTS_MAX || self.replica.key_count() >= KEYS_MAX {
            return Err(WireError::unavailable(
                "the limit on pending requests or on stored keys is reached",
            ));
        }
        let request = QuorumRequest {
            client,
            msg_id,
            key,
            operation,
            phase: QuorumPhase::Query(Vec::new()),
            answered: BTreeSet::from([self.id.clone()]),
            deadline: now + REQUEST_TIMEOUT,
        };
        if self.bug == Some(Bug::ReadOne) && request.operation == RegisterOperation::Read {
            out.send(
                &request.client,
                request.client_reply(self.replica.newest_version(&request.key)),
            );
            return Ok(());
        }
        let number = self.next;
        self.next += 1;
        self.send_to_quorum(number, &request, now, out);
        out.timer(now + RETRANSMIT_AFTER, number);
        self.requests.insert(number, request);
        self.advance_request(number, now, out, |_| {});
        Ok(())
    }

    /// Sends the message for the request's current phase to just enough peers to form a majority
    /// with this node. The choice of peers rotates from request to request, and prefers peers that
    /// answer heartbeats.
    fn send_to_quorum(
        &self,
        request_number: u64,
        request: &QuorumRequest,
        now: Nanos,
        out: &mut Outbox,
    ) {
        let turn =
            usize::try_from(request_number % self.peers.len().max(1) as u64).unwrap_or_default();
        let (later, first) = self.peers.split_at(turn);
        let mut peers: Vec<&NodeId> = first.iter().chain(later).collect();
        peers.sort_by_key(|peer| !self.heartbeat.is_alive(peer, now));
        for peer in peers.into_iter().take(self.majority_size() - 1) {
            out.send(peer, self.phase_message(request_number, request));
        }
    }

    /// Builds the message for the request's current phase. A node that runs the new software
    /// version flags its queries, so that it gets replies in the new format.
    fn phase_message(&self, request_number: u64, request: &QuorumRequest) -> MessageBody {
        let message = request.replica_message(request_number);
        match (&request.phase, self.uses_next_format) {
            (QuorumPhase::Query(_), true) => message.with("next", true),
            _ => message,
        }
    }

    fn send_to_remaining(&self, request_number: u64, request: &QuorumRequest, out: &mut Outbox) {
        for peer in self.peers.iter().filter(|p| !request.answered.contains(*p)) {
            out.send(peer, self.phase_message(request_number, request));
        }
    }

    /// Runs `update` on a request to record a replica's response. Once a majority has responded,
    /// starts the next phase or replies to the client.
    fn advance_request(
        &mut self,
        request_number: u64,
        now: Nanos,
        out: &mut Outbox,
        update: impl FnOnce(&mut QuorumRequest),
    ) {
        let Some(mut request) = self.requests.remove(&request_number) else {
            return;
        };
        update(&mut request);
        while request.answered.len() >= self.majority_size() {
            match self.decide_next_phase(&request) {
                Ok(version) => {
                    // Store the version locally before sending it. Otherwise this node could crash
                    // with the version at a minority, later query a majority that lacks it, and
                    // reuse its timestamp for another value.
                    self.store_and_log_version(&request.key, &version, out);
                    request.phase = QuorumPhase::Store(version);
                    request.answered = BTreeSet::from([self.id.clone()]);
                    self.send_to_quorum(request_number, &request, now, out);
                }
                Err(answer) => return out.send(&request.client, answer),
            }
        }
        self.requests.insert(request_number, request);
    }

    /// Decides what follows once a majority has answered the request's current phase. Returns `Ok`
    /// with the version to store in the next phase, or `Err` with the final reply to the client
    /// (which may be a success).
    fn decide_next_phase(&self, request: &QuorumRequest) -> Result<TimestampedValue, MessageBody> {
        let others = match &request.phase {
            QuorumPhase::Store(version) => return Err(request.client_reply(Some(version))),
            QuorumPhase::Query(others) => others,
        };
        // Read the local replica last. A write then sees the timestamps that concurrent writes at
        // this node have chosen in the meantime, and picks a higher one.
        let own = self.replica.newest_version(&request.key);
        let versions = others.iter().map(Option::as_ref).chain([own]);
        // Any two majorities overlap, so this is at least as new as every completed write.
        let newest = versions.flatten().max_by_key(|v| &v.at);
        let unanimous = others.iter().all(|version| version.as_ref() == own);
        match (&request.operation, newest) {
            (RegisterOperation::Write(value), newest) => Ok(self.new_version(newest, value)),
            (RegisterOperation::Read, None) => Err(request.client_reply(None)),
            (RegisterOperation::Read, newest) if self.bug == Some(Bug::NoWriteBack) => {
                Err(request.client_reply(newest))
            }
            // A majority already has this version, so the write-back can be skipped.
            (RegisterOperation::Read, newest) if unanimous => Err(request.client_reply(newest)),
            // Write back before replying. The version may be at a minority only, and a later read
            // could otherwise return an older value.
            (RegisterOperation::Read, Some(newest)) => Ok(newest.clone()),
        }
    }

    /// Creates a version with a timestamp above `newest`. The node id breaks ties between writers.
    fn new_version(&self, newest: Option<&TimestampedValue>, value: &Scalar) -> TimestampedValue {
        TimestampedValue {
            at: Timestamp {
                counter: newest.map_or(1, |version| version.at.counter.saturating_add(1)),
                node: self.id.clone(),
            },
            value: value.clone(),
        }
    }

    fn retry_or_expire(&mut self, request_number: u64, now: Nanos, out: &mut Outbox) {
        match self.requests.get(&request_number) {
            Some(request) if now < request.deadline => {
                self.send_to_remaining(request_number, request, out);
                out.timer(now + RETRANSMIT_AFTER, request_number);
            }
            _ => drop(self.requests.remove(&request_number)),
        }
    }
}

impl Machine for QuorumRegisterNode {
    fn recover(&mut self, record: &[u8]) -> serde_json::Result<()> {
        match serde_json::from_slice(record)? {
            QuorumRegisterLogRecord::Started => self.starts += 1,
            QuorumRegisterLogRecord::Adopted { key, version } => {
                let _is_newer = self.replica.store_if_newer(&key, &version);
            }
            QuorumRegisterLogRecord::Kept { key, at, value } => {
                let (counter, node) = at;
                let at = Timestamp { counter, node };
                let _is_newer = self
                    .replica
                    .store_if_newer(&key, &TimestampedValue { at, value });
            }
        }
        Ok(())
    }

    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox) {
        self.heartbeat.step(&input, now, out);
        match input {
            Input::Start => {
                out.persist(&QuorumRegisterLogRecord::Started);
                self.next = self.starts << 40;
            }
            Input::Message(message) => {
                let is_peer = self.peers.contains(&message.src);
                let handlers = [Self::handle_peer, Self::handle_client];
                deliver(self, &message, is_peer, now, out, handlers);
            }
            Input::Timer(HEARTBEAT_TIMER) | Input::Link { .. } => {}
            Input::Timer(number) => self.retry_or_expire(number, now, out),
        }
    }

    fn status(&self, now: Nanos) -> Status {
        let alive = self.heartbeat.alive(now) + 1;
        let detail = format!("{alive} of {} replicas are reachable", self.peers.len() + 1);
        Status::new(alive >= self.majority_size(), "replica", detail)
    }
}

#[derive(Clone, Debug, PartialEq)]
enum RegisterOperation {
    Read,
    Write(Scalar),
}

#[derive(Clone, Debug)]
enum QuorumPhase {
    /// The query phase, with the versions that the other replicas have reported so far.
    Query(Vec<Option<TimestampedValue>>),
    Store(TimestampedValue),
}

#[derive(Clone, Debug)]
struct QuorumRequest {
    client: NodeId,
    msg_id: Option<u64>,
    key: Scalar,
    operation: RegisterOperation,
    phase: QuorumPhase,
    /// The replicas that have answered in this phase, including this node.
    answered: BTreeSet<NodeId>,
    deadline: Nanos,
}

impl QuorumRequest {
    fn parse(body: &MessageBody) -> Result<(Scalar, RegisterOperation), WireError> {
        let operation = match body.kind() {
            "read" => RegisterOperation::Read,
            "write" => RegisterOperation::Write(body.field("value")?),
            kind => return Err(WireError::not_supported(kind)),
        };
        Ok((body.field("key")?, operation))
    }

    fn replica_message(&self, request_number: u64) -> MessageBody {
        let body = match &self.phase {
            QuorumPhase::Query(_) => MessageBody::new("query"),
            QuorumPhase::Store(version) => {
                version.encode_old_format_into(MessageBody::new("store"))
            }
        };
        body.with("request", request_number)
            .with("key", json!(self.key))
    }

    /// Records the newest version of a replica. Answers that belong to another phase are ignored.
    fn record_query_reply(&mut self, replica: &NodeId, version: Option<TimestampedValue>) {
        if let QuorumPhase::Query(versions) = &mut self.phase
            && self.answered.insert(replica.clone())
        {
            versions.push(version);
        }
    }

    fn record_store_ack(&mut self, replica: &NodeId) {
        if matches!(self.phase, QuorumPhase::Store(_)) {
            self.answered.insert(replica.clone());
        }
    }

    /// Builds the reply to the client, given the version that was read or written.
    fn client_reply(&self, version: Option<&TimestampedValue>) -> MessageBody {
        let body = match (&self.operation, version) {
            (RegisterOperation::Write(_), _) => MessageBody::new("write_ok"),
            (RegisterOperation::Read, Some(version)) => {
                MessageBody::new("read_ok").with("value", json!(version.value))
            }
            (RegisterOperation::Read, None) => {
                let text = format!("nothing was written to {} yet", self.key);
                WireError::new(ErrorCode::KeyDoesNotExist, text).body()
            }
        };
        body.in_reply(self.msg_id)
    }
}

/// A timestamp that totally orders the writes of a key: by counter first, with ties broken by the
/// id of the writing node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Timestamp {
    counter: u64,
    node: NodeId,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct TimestampedValue {
    at: Timestamp,
    value: Scalar,
}

impl TimestampedValue {
    fn encode_old_format_into(&self, body: MessageBody) -> MessageBody {
        body.with("counter", self.at.counter)
            .with("node", &*self.at.node)
            .with("value", json!(self.value))
    }

    /// Encodes the version in the new format. An old node finds no `counter` field in it, and
    /// wrongly concludes that the key has no value.
    fn encode_new_format_into(&self, body: MessageBody) -> MessageBody {
        body.with("at", json!([self.at.counter, self.at.node]))
            .with("value", json!(self.value))
    }

    /// Decodes a version in either format.
    fn decode_either_format(body: &MessageBody) -> Result<Option<Self>, WireError> {
        let Some((counter, node)) = body.field("at")? else {
            return Self::decode_old_format(body);
        };
        Ok(Some(Self {
            at: Timestamp { counter, node },
            value: body.field("value")?,
        }))
    }

    /// Decodes a version in the original format. `None` if there is no `counter`, which means that
    /// the sender has no value yet.
    fn decode_old_format(body: &MessageBody) -> Result<Option<Self>, WireError> {
        let Some(counter) = body.field("counter")? else {
            return Ok(None);
        };
        let node = body.field("node")?;
        Ok(Some(Self {
            at: Timestamp { counter, node },
            value: body.field("value")?,
        }))
    }
}

/// The newest version of each key at one replica. The log has every version that it adopted.
#[derive(Debug, Default)]
struct QuorumReplica {
    versions: BTreeMap<Scalar, TimestampedValue>,
}

impl QuorumReplica {
    fn newest_version(&self, key: &Scalar) -> Option<&TimestampedValue> {
        self.versions.get(key)
    }

    /// Stores a version if it is newer than the current one. Returns whether it did.
    fn store_if_newer(&mut self, key: &Scalar, version: &TimestampedValue) -> bool {
        let is_newer = self
            .newest_version(key)
            .is_none_or(|own| own.at < version.at);
        if is_newer {
            self.versions.insert(key.clone(), version.clone());
        }
        is_newer
    }

    fn key_count(&self) -> usize {
        self.versions.len()
    }
}
