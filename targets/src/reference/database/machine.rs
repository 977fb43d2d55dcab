//! A database node. It runs its clients' transactions on its own replica; the first node is also
//! the primary.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tribunal_results::{Answer, NodeId, Operation};

use super::front::LocalTransactions;
use super::primary::{CommitDecision, CommitRequest, DatabasePrimary, WriteSet};
use super::{Bug, Options};
use crate::node::heartbeat::{HEARTBEAT_TIMER, Heartbeat};
use crate::node::wire::{ErrorCode, Message, MessageBody, WireError, operation};
use crate::node::{HandlerResult, Input, MILLISECOND, Machine, Nanos, Outbox, Status, deliver};
use crate::reference::transaction::to_json;

/// How often a node asks the primary for commits that it may have missed.
const SYNC_INTERVAL: Nanos = 40 * MILLISECOND;
/// The id of the sync timer. A transaction's timer has the transaction's number as its id.
const SYNC_TIMER: u64 = u64::MAX - 1;
/// The primary compacts its log after it has logged this many aborted transactions.
const REFUSALS_MAX: usize = 20_000;

/// A log record. The primary logs the whole database. Other nodes log only how often they have
/// started.
#[derive(Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "kebab-case")]
enum DatabaseLogRecord {
    Started {
        times: u64,
    },
    /// Written by the primary: the nodes that are members of the database.
    Members {
        nodes: BTreeSet<NodeId>,
    },
    /// Written by the primary: this transaction of `node` committed, and created the next database
    /// version.
    Committed {
        node: NodeId,
        txn: u64,
        writes: WriteSet,
    },
    /// Written by the primary: this transaction of `node` was aborted, so a retransmitted commit
    /// request for it must be rejected too.
    Refused {
        node: NodeId,
        txn: u64,
    },
}

#[derive(Debug)]
pub(super) struct DatabaseNode {
    id: NodeId,
    nodes: Vec<NodeId>,
    leader: NodeId,
    primary: Option<DatabasePrimary>,
    front: LocalTransactions,
    heartbeat: Heartbeat,
    starts: u64,
    /// Whether this node is a member of the database; `None` until the primary has answered.
    is_member: Option<bool>,
    /// The database version that the primary reported in its first reply after this node started.
    /// This node serves no clients until its replica reaches that version, since they may already
    /// have seen newer data.
    catch_up_to: Option<u64>,
    refusals: usize,
}

impl DatabaseNode {
    pub(super) fn new(id: NodeId, nodes: Vec<NodeId>, options: &Options, bug: Option<Bug>) -> Self {
        let leader = nodes.first().cloned().unwrap_or_else(|| id.clone());
        let is_primary = leader == id;
        let members = nodes.len().saturating_sub(options.spares).max(1);
        let primary = is_primary.then(|| DatabasePrimary::new(nodes.iter().take(members).cloned()));
        Self {
            heartbeat: Heartbeat::among(&id, std::slice::from_ref(&leader)),
            front: LocalTransactions::new(options, bug),
            id,
            nodes,
            leader,
            primary,
            starts: 0,
            is_member: is_primary.then_some(true),
            catch_up_to: is_primary.then_some(0),
            refusals: 0,
        }
    }

    fn can_reach_primary(&self, now: Nanos) -> bool {
        self.primary.is_some() || self.heartbeat.is_alive(&self.leader, now)
    }

    fn is_caught_up_member(&self) -> bool {
        let newest = self.front.versions.newest;
        self.is_member == Some(true) && self.catch_up_to.is_some_and(|version| version <= newest)
    }

    fn handle_client(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        match body.kind() {
            "custom" => self.change_membership(src, body, out),
            _ => self.begin_transaction(src, body, now, out),
        }
    }

    fn begin_transaction(
        &mut self,
        client: &NodeId,
        body: &MessageBody,
        now: Nanos,
        out: &mut Outbox,
    ) -> Result<(), WireError> {
        if !self.is_caught_up_member() {
            let text = format!(
                "{} is not a database member, or is still catching up",
                self.id
            );
            return Err(WireError::unavailable(text));
        }
        let number =
            self.front
                .begin_transaction(client, body, self.can_reach_primary(now), now)?;
        self.advance_transaction(number, now, out);
        Ok(())
    }

    fn advance_transaction(&mut self, txn_number: u64, now: Nanos, out: &mut Outbox) {
        if let Some(request) = self.front.run_next_step(txn_number, now, out) {
            let body = MessageBody::new("certify")
                .with("txn", request.txn)
                .with("unchanged", to_json(&request.unchanged))
                .with("steps", to_json(&request.steps));
            out.send(&self.leader, body);
        }
    }

    fn handle_peer(&mut self, message: &Message, _: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        match body.kind() {
            "certify" if self.primary.is_some() => {
                let request = CommitRequest {
                    txn: body.field("txn")?,
                    unchanged: body.field("unchanged")?,
                    steps: body.field("steps")?,
                };
                self.certify_and_reply(src, &request, out);
            }
            "fetch" => self.handle_fetch(src, body.field("after")?, body.field("life")?, out),
            "certified" if *src == self.leader => {
                let (number, version) = (body.field("txn")?, body.field("version")?);
                self.front.mark_committed(number, version, out);
            }
            "refused" if *src == self.leader => {
                let code = ErrorCode::from_number(body.field("code")?).unwrap_or(ErrorCode::Abort);
                let error = WireError::new(code, body.field::<String>("text")?);
                self.front
                    .abort_transaction(body.field("txn")?, &error, out);
            }
            "commits" if *src == self.leader && self.primary.is_none() => {
                let newest = body.field("newest")?;
                // Only a reply to a fetch since the last restart shows how far to catch up. A
                // delayed reply from before the restart could report too old a version.
                if body.field::<Option<u64>>("life")? == Some(self.starts) {
                    self.is_member = Some(true);
                    self.catch_up_to.get_or_insert(newest);
                }
                let commits: Vec<WriteSet> = body.field("commits")?;
                if self
                    .front
                    .apply_commits(body.field("after")?, &commits, out)
                    < newest
                {
                    self.send_fetch(out);
                }
            }
            "outsider" if *src == self.leader => self.is_member = Some(false),
            _ => {}
        }
        Ok(())
    }

    fn send_fetch(&self, out: &mut Outbox) {
        let body = MessageBody::new("fetch").with("after", self.front.versions.newest);
        out.send(&self.leader, body.with("life", self.starts));
    }

    /// On the primary, sends `node` the commits that follow version `after`. If `node` is not a
    /// member of the database, replies with an `outsider` message instead.
    fn handle_fetch(&self, node: &NodeId, after: u64, incarnation: u64, out: &mut Outbox) {
        let Some(primary) = &self.primary else {
            return;
        };
        let body = match primary.members.contains(node) {
            false => MessageBody::new("outsider"),
            true => self
                .commits_message(after, &primary.commits_after(after))
                .with("life", incarnation),
        };
        out.send(node, body);
    }

    fn commits_message(&self, after: u64, commits: &[WriteSet]) -> MessageBody {
        MessageBody::new("commits")
            .with("after", after)
            .with("commits", to_json(&commits))
            .with("newest", self.front.versions.newest)
    }

    /// On the primary, decides on a commit request from `node`, logs the decision if necessary, and
    /// replies.
    fn certify_and_reply(&mut self, node: &NodeId, request: &CommitRequest, out: &mut Outbox) {
        let Some(primary) = &mut self.primary else {
            return;
        };
        let answer = match primary.certify_request(node, request, &self.front.versions) {
            // The transaction may have committed long ago, so no definite reply is safe.
            CommitDecision::Forgotten => return,
            CommitDecision::Committed(version) => {
                MessageBody::new("certified").with("version", version)
            }
            CommitDecision::Refused(error, must_persist) => {
                let (node, txn) = (node.clone(), request.txn);
                if must_persist {
                    out.persist(&DatabaseLogRecord::Refused {
                        node: node.clone(),
                        txn,
                    });
                    primary.record_refusal(node, txn);
                    self.refusals += 1;
                }
                MessageBody::new("refused")
                    .with("code", error.code.number())
                    .with("text", error.text)
            }
            CommitDecision::Commits(writes) => {
                let (node, txn) = (node.clone(), request.txn);
                let version = primary.record_commit(node.clone(), txn, writes.clone());
                // The commit point: this record is durable before any replica or client learns of
                // the commit.
                out.persist(&DatabaseLogRecord::Committed {
                    node,
                    txn,
                    writes: writes.clone(),
                });
                self.publish_commit(version, writes, out);
                MessageBody::new("certified").with("version", version)
            }
        };
        out.send(node, answer.with("txn", request.txn));
    }

    /// On the primary, applies a newly committed version to the local replica and sends it to all
    /// members.
    fn publish_commit(&mut self, version: u64, writes: WriteSet, out: &mut Outbox) {
        let (after, writes) = (version.saturating_sub(1), [writes]);
        self.front.apply_commits(after, &writes, out);
        let body = self.commits_message(after, &writes);
        let members = self.primary.iter().flat_map(|primary| &primary.members);
        for member in members.filter(|member| **member != self.id) {
            out.send(member, body.clone());
        }
    }

    fn change_membership(
        &mut self,
        client: &NodeId,
        body: &MessageBody,
        out: &mut Outbox,
    ) -> Result<(), WireError> {
        let operation = operation::parse(body)?;
        let Operation::Custom { name, value } = &operation else {
            return Err(WireError::not_supported(body.kind()));
        };
        let Some(primary) = &mut self.primary else {
            let text = format!("send membership changes to the primary, {}", self.leader);
            return Err(WireError::unavailable(text));
        };
        let node = value.get("node").and_then(|node| node.as_str());
        let node = self.nodes.iter().find(|known| Some(&***known) == node);
        let node =
            node.ok_or_else(|| WireError::malformed("`node` must name a node of the cluster"))?;
        match name.as_str() {
            "add-node" => drop(primary.members.insert(node.clone())),
            "remove-node" if *node == self.id => {
                return Err(WireError::precondition("the primary can't be removed"));
            }
            "remove-node" => drop(primary.members.remove(node)),
            other => return Err(WireError::not_supported(other)),
        }
        let nodes = primary.members.clone();
        let answer = Answer::Custom(json!({ "members": nodes }));
        out.persist(&DatabaseLogRecord::Members { nodes });
        let reply = operation::reply(&operation, &answer);
        out.send(client, reply.in_reply(body.msg_id()));
        Ok(())
    }

    fn start_node(&mut self, now: Nanos, out: &mut Outbox) {
        self.starts += 1;
        out.persist(&DatabaseLogRecord::Started { times: self.starts });
        // The primary deduplicates by transaction number, so numbers must not repeat after a restart.
        self.front.set_next_number(self.starts << 40);
        self.poll_primary(now, out);
    }

    /// Asks the primary for missing commits, and schedules the next poll. Does nothing on the
    /// primary.
    fn poll_primary(&self, now: Nanos, out: &mut Outbox) {
        if self.primary.is_none() {
            self.send_fetch(out);
            out.timer(now + SYNC_INTERVAL, SYNC_TIMER);
        }
    }

    fn compact_log_if_due(&mut self, out: &mut Outbox) {
        let Some(primary) = self
            .primary
            .as_ref()
            .filter(|_| self.refusals >= REFUSALS_MAX)
        else {
            return;
        };
        let started = DatabaseLogRecord::Started { times: self.starts };
        let nodes = primary.members.clone();
        let outcomes = primary
            .decided_transactions()
            .map(|(node, txn, writes)| match writes {
                Some(writes) => DatabaseLogRecord::Committed { node, txn, writes },
                None => DatabaseLogRecord::Refused { node, txn },
            });
        let first = [started, DatabaseLogRecord::Members { nodes }];
        out.compact(first.into_iter().chain(outcomes));
        self.refusals = 0;
    }
}

impl Machine for DatabaseNode {
    fn recover(&mut self, record: &[u8]) -> serde_json::Result<()> {
        let record = serde_json::from_slice(record)?;
        if let DatabaseLogRecord::Started { times } = record {
            self.starts = times;
        }
        let Some(primary) = &mut self.primary else {
            return Ok(());
        };
        match record {
            DatabaseLogRecord::Started { .. } => {}
            DatabaseLogRecord::Members { nodes } => primary.members = nodes,
            DatabaseLogRecord::Refused { node, txn } => {
                primary.record_refusal(node, txn);
                self.refusals += 1;
            }
            DatabaseLogRecord::Committed { node, txn, writes } => {
                let version = primary.record_commit(node, txn, writes.clone());
                self.front.versions.apply_commit(&writes, version);
            }
        }
        Ok(())
    }

    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox) {
        self.heartbeat.step(&input, now, out);
        match input {
            Input::Start => self.start_node(now, out),
            Input::Message(message) => {
                let is_peer = self.nodes.contains(&message.src);
                let handlers = [Self::handle_peer, Self::handle_client];
                deliver(self, &message, is_peer, now, out, handlers);
            }
            Input::Timer(SYNC_TIMER) => self.poll_primary(now, out),
            Input::Timer(HEARTBEAT_TIMER) | Input::Link { .. } => {}
            Input::Timer(number) => self.advance_transaction(number, now, out),
        }
        // The primary sends commit requests to itself; deliver them without the network.
        while let Some(message) = out.to_itself(&self.id) {
            self.handle_peer(&message, now, out).unwrap_or_default();
        }
        self.compact_log_if_due(out);
    }

    fn status(&self, now: Nanos) -> Status {
        let is_reachable = self.can_reach_primary(now);
        let version = self.front.versions.newest;
        Status {
            // A non-member (role `spare`) has no commits to catch up on, so it is ready as soon as
            // it can reach the primary.
            ready: is_reachable && (self.is_caught_up_member() || self.is_member == Some(false)),
            role: match (&self.primary, self.is_member) {
                (Some(_), _) => "primary".to_owned(),
                (None, Some(true)) => "replica".to_owned(),
                (None, _) => "spare".to_owned(),
            },
            leader: Some(self.leader.clone()),
            detail: match is_reachable {
                true => format!("version {version}"),
                false => format!("version {version}; primary {} is unreachable", self.leader),
            },
            members: self
                .primary
                .as_ref()
                .map(|primary| primary.members.iter().cloned().collect()),
        }
    }
}
