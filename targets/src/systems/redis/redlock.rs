//! Redlock, as its author describes it (S. Sanfilippo, "Distributed locks with Redis", 2014). A
//! client holds a lock if it set the lock's key on a majority of independent instances before the
//! keys expire.
//!
//! The client relies on the lock for the duration of the keys, less the time that it took to set
//! them, less the possible drift of clocks. An attempt without a majority deletes its keys. Values
//! identify holds, but are not ordered, so they are no fencing tokens.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use redis::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tribunal_results::{Answer, LockGrant, NodeId, Operation, Outcome, Reason};

use super::connection::RedisConnection;
use crate::target::{Client, ClientSpec, Failure, Pending};

/// The values of locks, which are unique here, and also serve as tickets.
static NEXT_VALUE: AtomicU64 = AtomicU64::new(1);

/// The timeout of one instance: a short part of the lock's duration.
const INSTANCE_SHARE: u32 = 20;
/// The possible drift of clocks: a share of the lock's duration, plus a constant.
const DRIFT: (f64, Duration) = (0.01, Duration::from_millis(2));

/// Deletes a key if it has this value.
const UNLOCK: &[u8] = b"if redis.call('get', KEYS[1]) == ARGV[1] then \
    return redis.call('del', KEYS[1]) else return 0 end";
/// Extends the life of a key if it has this value.
const EXTEND: &[u8] = b"if redis.call('get', KEYS[1]) == ARGV[1] then \
    return redis.call('pexpire', KEYS[1], ARGV[2]) else return 0 end";

#[derive(Clone, Copy, Debug)]
enum RedlockCommand {
    Lock,
    Extend,
    Unlock,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Votes {
    yes: usize,
    no: usize,
}

pub(super) struct Redlock {
    instances: Vec<(NodeId, SocketAddr, Option<RedisConnection>)>,
    ttl: Duration,
}

impl Redlock {
    /// Creates a client without connections. It connects when it needs to.
    pub(super) fn new(spec: &ClientSpec, ttl: Duration) -> Self {
        let nodes = spec.nodes.iter();
        Self {
            instances: nodes.map(|(id, at)| (id.clone(), *at, None)).collect(),
            ttl,
        }
    }

    fn majority(&self) -> usize {
        self.instances.len() / 2 + 1
    }

    /// Sends a request to all instances at once, with a short timeout for each.
    async fn ask(&mut self, ask: RedlockCommand, lock: &str, value: u64) -> Votes {
        let (ttl, within) = (self.ttl, self.ttl / INSTANCE_SHARE);
        let mut asked = JoinSet::new();
        for (place, (_, address, connection)) in self.instances.iter_mut().enumerate() {
            let (address, connection) = (*address, connection.take());
            let lock = format!("lock/{lock}");
            asked.spawn(async move {
                let voting = vote(connection, address, ask, &lock, value, ttl);
                (place, timeout(within, voting).await.ok().flatten())
            });
        }
        let mut votes = Votes::default();
        while let Some(joined) = asked.join_next().await {
            let Ok((place, Some((connection, yes)))) = joined else {
                continue;
            };
            votes.yes += usize::from(yes);
            votes.no += usize::from(!yes);
            if let Some((_, _, kept)) = self.instances.get_mut(place) {
                *kept = Some(connection);
            }
        }
        votes
    }

    /// Sets or extends the keys. Returns what is left of the lock's duration if a majority did.
    async fn hold(
        &mut self,
        ask: RedlockCommand,
        lock: &str,
        value: u64,
    ) -> Result<LockGrant, Reason> {
        let began = Instant::now();
        let votes = self.ask(ask, lock, value).await;
        let drift = self.ttl.mul_f64(DRIFT.0) + DRIFT.1;
        let left = self.ttl.saturating_sub(began.elapsed() + drift);
        if votes.yes >= self.majority() && !left.is_zero() {
            return Ok(LockGrant {
                token: value,
                lease_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX),
            });
        }
        let (yes, all) = (votes.yes, self.instances.len());
        let text = format!("{yes} of {all} instances granted it, {left:?} before its end");
        // Checkers take `precondition-failed` for proof that the lock is lost. Silence is no proof.
        let is_lost = matches!(ask, RedlockCommand::Extend) && all - votes.no < self.majority();
        match is_lost {
            true => Err(Reason::new("precondition-failed", text)),
            false => Err(Reason::new("temporarily-unavailable", text)),
        }
    }

    async fn acquire(&mut self, lock: &str) -> Outcome {
        let value = NEXT_VALUE.fetch_add(1, Ordering::Relaxed);
        match self.hold(RedlockCommand::Lock, lock, value).await {
            Ok(grant) => Outcome::Ok(Answer::Grant(grant)),
            Err(reason) => {
                self.ask(RedlockCommand::Unlock, lock, value).await;
                Outcome::Fail(reason)
            }
        }
    }

    async fn renew(&mut self, lock: &str, value: u64) -> Outcome {
        match self.hold(RedlockCommand::Extend, lock, value).await {
            Ok(grant) => Outcome::Ok(Answer::Grant(grant)),
            Err(reason) => Outcome::Fail(reason),
        }
    }

    async fn release(&mut self, lock: &str, value: u64) -> Outcome {
        let votes = self.ask(RedlockCommand::Unlock, lock, value).await;
        match votes {
            Votes { yes: 1.., .. } => Outcome::Ok(Answer::Done),
            Votes { no, .. } if no == self.instances.len() => {
                Outcome::Fail(Reason::new("precondition-failed", "no instance has it"))
            }
            _ => Outcome::Info(Reason::new("no-answer", format!("{votes:?}"))),
        }
    }

    async fn perform(&mut self, operation: &Operation) -> Outcome {
        match operation {
            Operation::Request { .. } => {
                let ticket = NEXT_VALUE.fetch_add(1, Ordering::Relaxed);
                Outcome::Ok(Answer::Ticket(ticket))
            }
            Operation::Acquire {
                lock,
                ticket: Some(_),
            } => self.acquire(&lock.to_string()).await,
            Operation::Renew { lock, token } => self.renew(&lock.to_string(), *token).await,
            Operation::Release { lock, token } => self.release(&lock.to_string(), *token).await,
            _ => Failure::unsupported(operation).outcome(operation),
        }
    }
}

fn usable(connection: RedisConnection) -> Option<RedisConnection> {
    connection.is_usable().then_some(connection)
}

/// The answer of one instance, with the connection if it can be used again.
async fn vote(
    connection: Option<RedisConnection>,
    address: SocketAddr,
    ask: RedlockCommand,
    lock: &str,
    value: u64,
    ttl: Duration,
) -> Option<(RedisConnection, bool)> {
    let mut connection = match connection.and_then(usable) {
        Some(connection) => connection,
        None => RedisConnection::open(address).await.ok()?,
    };
    let (lock, value) = (lock.as_bytes(), value.to_string());
    let (value, ttl) = (value.as_bytes(), ttl.as_millis().to_string());
    let words: &[&[u8]] = match ask {
        RedlockCommand::Lock => &[b"SET", lock, value, b"NX", b"PX", ttl.as_bytes()],
        RedlockCommand::Extend => &[b"EVAL", EXTEND, b"1", lock, value, ttl.as_bytes()],
        RedlockCommand::Unlock => &[b"EVAL", UNLOCK, b"1", lock, value],
    };
    let said = connection.ask(words).await.ok()?;
    let yes = match said {
        Value::Okay => true,
        Value::Int(n) => n == 1,
        // Another client holds the lock.
        Value::Nil => false,
        _ => return None,
    };
    Some((connection, yes))
}

impl Client for Redlock {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(self.perform(operation))
    }
}
