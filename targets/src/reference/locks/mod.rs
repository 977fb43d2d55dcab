//! Locks with a queue, leases and fencing tokens on one node, shared by the lock targets.
//!
//! | module | contents |
//! |---|---|
//! | this file | planted bugs, the lease option, requests, and relays |
//! | `lock` | the state of one lock |
//! | `table` | all locks of a node, with their timers and log records |

mod lock;
#[cfg(test)]
pub(crate) mod stage;
mod table;

use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_results::{NodeId, Scalar};

use crate::node::heartbeat::Heartbeat;
use crate::node::wire::{ErrorCode, Message, MessageBody, WireError};
use crate::node::{Input, MILLISECOND, Machine, Nanos, NodeSpec, Outbox, Status};
use crate::reference::target::{DAY_MS, int_in_range, planted_bugs};

pub(crate) use lock::{ClaimedLock, LockRules, RequestOrigin};
pub(crate) use table::{LOCKS_MAX, LockTable, ticket_reply};

const WAIT_MS_DEFAULT: u64 = 1_000;
const WAIT_MS_MAX: u64 = 60_000;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum LockServiceRequest {
    Lock(Scalar, LockAction),
    /// A write to a resource that checks fencing tokens.
    GuardedWrite {
        key: Scalar,
        token: u64,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum LockAction {
    Request,
    Acquire { ticket: u64, wait: Nanos },
    Enter,
    TryAcquire,
    Renew { token: u64 },
    Release { token: u64 },
}

impl LockServiceRequest {
    pub(crate) fn parse(body: &MessageBody) -> Result<Self, WireError> {
        let action = match body.kind() {
            "request" => LockAction::Request,
            "acquire" => match body.field("ticket")? {
                Some(ticket) => LockAction::Acquire {
                    ticket,
                    wait: parse_wait_time(body)?,
                },
                None => LockAction::Enter,
            },
            "try_acquire" => LockAction::TryAcquire,
            "renew" => LockAction::Renew {
                token: body.field("token")?,
            },
            "release" => LockAction::Release {
                token: body.field("token")?,
            },
            "guarded_write" => {
                // The value is required, but never read: only the token matters.
                body.field::<Scalar>("value")?;
                return Ok(Self::GuardedWrite {
                    key: body.field("key")?,
                    token: body.field("token")?,
                });
            }
            kind => return Err(WireError::not_supported(kind)),
        };
        Ok(Self::Lock(body.field("lock")?, action))
    }

    /// Parses a request into its lock and action. Rejects `try_acquire` and `guarded_write` as
    /// unsupported.
    pub(crate) fn parse_basic_action(
        body: &MessageBody,
    ) -> Result<(Scalar, LockAction), WireError> {
        match Self::parse(body)? {
            Self::Lock(lock, action) if action != LockAction::TryAcquire => Ok((lock, action)),
            _ => Err(WireError::not_supported(body.kind())),
        }
    }
}

fn parse_wait_time(body: &MessageBody) -> Result<Nanos, WireError> {
    let wait_ms: Option<u64> = body.field("wait_ms")?;
    Ok(wait_ms.unwrap_or(WAIT_MS_DEFAULT).min(WAIT_MS_MAX) * MILLISECOND)
}

/// The machine of every node except the coordinator. It forwards requests and replies and stores
/// nothing. It never retries a request, since that could execute it twice.
#[derive(Debug)]
pub(crate) struct RelayNode {
    nodes: Vec<NodeId>,
    coordinator: NodeId,
    heartbeat: Heartbeat,
}

/// Extracts the client request from a message to the coordinator, sent directly or through a relay.
/// Answers pings from relays. Returns `None` if the message is not a request.
pub(crate) fn extract_request(
    message: Message,
    nodes: &[NodeId],
    out: &mut Outbox,
) -> Option<(RequestOrigin, MessageBody)> {
    let Message { src, body, .. } = message;
    let from_relay = nodes.contains(&src);
    match body.kind() {
        "error" => None,
        "ping" if from_relay => {
            out.send(&src, MessageBody::new("pong"));
            None
        }
        "relay" if from_relay => {
            let (client, inner) = (body.field("client").ok()?, body.field("body").ok()?);
            Some((RequestOrigin::new(client, Some(src), &inner), inner))
        }
        _ if from_relay => None,
        _ => Some((RequestOrigin::new(src, None, &body), body)),
    }
}

impl RelayNode {
    /// Creates the relay for a node; `None` for the first node, which is the coordinator.
    pub(crate) fn from_spec(spec: &NodeSpec) -> Option<Self> {
        let first = spec.nodes.first().filter(|first| **first != spec.id)?;
        Some(Self::new(&spec.id, spec.nodes.clone(), first.clone()))
    }

    pub(crate) fn new(id: &NodeId, nodes: Vec<NodeId>, coordinator: NodeId) -> Self {
        Self {
            nodes,
            heartbeat: Heartbeat::among(id, std::slice::from_ref(&coordinator)),
            coordinator,
        }
    }

    fn handle_message(&mut self, message: Message, now: Nanos, out: &mut Outbox) {
        let Message { src, body, .. } = message;
        match body.kind() {
            "relay_ok" if src == self.coordinator => {
                if let (Ok(client), Ok(inner)) = (body.field("client"), body.field("body")) {
                    out.send(&client, inner);
                }
            }
            "error" => {}
            _ if self.nodes.contains(&src) => {}
            _ => self.relay_request(&src, body, now, out),
        }
    }

    /// Forwards a request. If the coordinator is unreachable, rejects it with a definite error.
    fn relay_request(&self, client: &NodeId, body: MessageBody, now: Nanos, out: &mut Outbox) {
        if self.heartbeat.is_alive(&self.coordinator, now) {
            let relayed = MessageBody::new("relay")
                .with("client", &**client)
                .with("body", body);
            return out.send(&self.coordinator, relayed);
        }
        // Not "temporarily unavailable": the coordinator uses that code for a lock that is taken,
        // and a request that was never sent says nothing about the lock.
        let text = format!("no connection to {}", self.coordinator);
        let error = WireError::new(ErrorCode::Abort, text);
        out.send(client, error.body().in_reply(body.msg_id()));
    }
}

impl Machine for RelayNode {
    fn recover(&mut self, _record: &[u8]) -> serde_json::Result<()> {
        Ok(())
    }

    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox) {
        self.heartbeat.step(&input, now, out);
        if let Input::Message(message) = input {
            self.handle_message(message, now, out);
        }
    }

    fn status(&self, now: Nanos) -> Status {
        let ready = self.heartbeat.is_alive(&self.coordinator, now);
        Status {
            ready,
            role: "relay".to_owned(),
            leader: Some(self.coordinator.clone()),
            detail: match ready {
                true => String::new(),
                false => format!("{} does not answer", self.coordinator),
            },
            ..Status::default()
        }
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct LeaseOptions {
    /// How long a lock is held unless it is renewed, in milliseconds.
    #[serde(deserialize_with = "int_in_range::<1, DAY_MS, _, _>")]
    lease_ms: u64,
}

impl Default for LeaseOptions {
    fn default() -> Self {
        Self { lease_ms: 1_500 }
    }
}

impl LeaseOptions {
    pub(crate) const fn lease(&self) -> Nanos {
        self.lease_ms * MILLISECOND
    }
}

planted_bugs! {
    { workload: "lock", anomalies: &["double-hold"] }
    DoubleGrant {
        name: "double-grant",
        about: "the head of the queue is sometimes granted a lock that is still held",
    }
    LifoQueue {
        name: "lifo-queue",
        about: "the newest ticket is granted first",
        anomalies: &["overtaking"],
    }
    // A restart also loses the queue, so a workload that checks the order of grants cannot be used
    // for this bug.
    ForgetOnRestart {
        name: "forget-on-restart",
        about: "a restarted coordinator treats every lock as free",
        workload: "fenced-mutex",
        faults: &["kill"],
    }
    TokenReuse {
        name: "token-reuse",
        about: "every third grant reuses the previous token",
        anomalies: &["token-not-monotonic"],
    }
    ReleaseByAnyone {
        name: "release-by-anyone",
        about: "anyone can release a lock, with any token",
        anomalies: &["foreign-release", "double-hold"],
    }
    LeaseIgnoresRenewal {
        name: "lease-ignores-renewal",
        about: "a renewal is acknowledged but does not extend the lease",
    }
    ReentrantLeak {
        name: "reentrant-leak",
        about: "a re-entrant lock that was acquired twice is freed by the first release",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_time_is_capped() {
        let body = MessageBody::new("acquire")
            .with("lock", "a")
            .with("ticket", 1)
            .with("wait_ms", u64::MAX);
        let wait = WAIT_MS_MAX * MILLISECOND;
        let expected =
            LockServiceRequest::Lock("a".into(), LockAction::Acquire { ticket: 1, wait });
        assert_eq!(LockServiceRequest::parse(&body), Ok(expected));
    }
}
