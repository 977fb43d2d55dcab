//! Redlock, as its author describes it (S. Sanfilippo, "Distributed locks with Redis", 2014). A
//! client holds a lock if it set the lock's key on a majority of independent instances before the
//! keys expire.
//!
//! The client relies on the lock for the keys' time to live, minus the time that it took to set the
//! keys, minus the possible clock drift. An attempt that does not reach a majority deletes its
//! keys. The value stored in the keys identifies one acquisition. These values are not ordered, so
//! they are not fencing tokens.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use redis::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tribunal_results::{Answer, LockGrant, NodeId, Operation, Outcome, Reason};

use super::connection::RedisConnection;
use crate::target::{Client, ClientSpec, Failure, Pending};

/// The counter for lock values, which are unique within this process and also serve as tickets.
static NEXT_VALUE: AtomicU64 = AtomicU64::new(1);

/// The timeout of a request to one instance is the lock's time to live divided by this number.
const INSTANCE_TIMEOUT_DIVISOR: u32 = 20;
/// The allowance for clock drift: a fraction of the lock's time to live, plus a constant duration.
const DRIFT: (f64, Duration) = (0.01, Duration::from_millis(2));

/// Deletes a key if it has this value.
const UNLOCK: &[u8] = b"if redis.call('get', KEYS[1]) == ARGV[1] then \
    return redis.call('del', KEYS[1]) else return 0 end";
/// A Lua script that resets a key's time to live, if the key has the given value.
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

    fn majority_size(&self) -> usize {
        self.instances.len() / 2 + 1
    }

    /// Sends a command to all instances concurrently, each with a short timeout, and counts their
    /// replies.
    async fn collect_votes(&mut self, command: RedlockCommand, lock: &str, value: u64) -> Votes {
        let (ttl, limit) = (self.ttl, self.ttl / INSTANCE_TIMEOUT_DIVISOR);
        let mut requests = JoinSet::new();
        for (index, (_, address, connection)) in self.instances.iter_mut().enumerate() {
            let (address, connection) = (*address, connection.take());
            let lock = format!("lock/{lock}");
            requests.spawn(async move {
                let voting = request_vote(connection, address, command, &lock, value, ttl);
                (index, timeout(limit, voting).await.ok().flatten())
            });
        }
        let mut votes = Votes::default();
        while let Some(joined) = requests.join_next().await {
            // An instance that timed out or failed counts as neither yes nor no. Its connection is
            // dropped, so a late reply cannot be mistaken for another.
            let Ok((index, Some((connection, yes)))) = joined else {
                continue;
            };
            votes.yes += usize::from(yes);
            votes.no += usize::from(!yes);
            if let Some((_, _, slot)) = self.instances.get_mut(index) {
                *slot = Some(connection);
            }
        }
        votes
    }

    /// Sets or extends the lock's key on all instances. If a majority succeeds in time, returns a
    /// grant with the lock's remaining validity.
    async fn try_lock_majority(
        &mut self,
        command: RedlockCommand,
        lock: &str,
        value: u64,
    ) -> Result<LockGrant, Reason> {
        let start = Instant::now();
        let votes = self.collect_votes(command, lock, value).await;
        // The keys began to expire when they were set, so the time spent voting is already used up.
        let drift = self.ttl.mul_f64(DRIFT.0) + DRIFT.1;
        let validity = self.ttl.saturating_sub(start.elapsed() + drift);
        if votes.yes >= self.majority_size() && !validity.is_zero() {
            return Ok(LockGrant {
                token: value,
                lease_ms: u64::try_from(validity.as_millis()).unwrap_or(u64::MAX),
            });
        }
        let (yes, total) = (votes.yes, self.instances.len());
        let text = format!(
            "{yes} of {total} instances granted the lock, with {validity:?} of validity left"
        );
        // Checkers treat `precondition-failed` as proof that the lock is lost. So report it only if
        // so many instances explicitly declined the renewal that the rest cannot form a majority. A
        // timeout proves nothing.
        let is_lost =
            matches!(command, RedlockCommand::Extend) && total - votes.no < self.majority_size();
        match is_lost {
            true => Err(Reason::new("precondition-failed", text)),
            false => Err(Reason::new("temporarily-unavailable", text)),
        }
    }

    async fn acquire_lock(&mut self, lock: &str) -> Outcome {
        let value = NEXT_VALUE.fetch_add(1, Ordering::Relaxed);
        match self
            .try_lock_majority(RedlockCommand::Lock, lock, value)
            .await
        {
            Ok(grant) => Outcome::Ok(Answer::Grant(grant)),
            Err(reason) => {
                // A client holds the lock only if it has counted a majority itself, so this failure
                // is definite. Keys that remain on some instances merely delay other clients until
                // the keys expire.
                self.collect_votes(RedlockCommand::Unlock, lock, value)
                    .await;
                Outcome::Fail(reason)
            }
        }
    }

    async fn renew_lock(&mut self, lock: &str, value: u64) -> Outcome {
        match self
            .try_lock_majority(RedlockCommand::Extend, lock, value)
            .await
        {
            Ok(grant) => Outcome::Ok(Answer::Grant(grant)),
            Err(reason) => Outcome::Fail(reason),
        }
    }

    async fn release_lock(&mut self, lock: &str, value: u64) -> Outcome {
        let votes = self
            .collect_votes(RedlockCommand::Unlock, lock, value)
            .await;
        // Only a majority shows that the client still held the lock: a key may linger on a minority
        // while another client holds it. The release definitely failed only if every instance
        // replied that it deleted nothing.
        match votes {
            Votes { yes, .. } if yes >= self.majority_size() => Outcome::Ok(Answer::Done),
            Votes { no, .. } if no == self.instances.len() => Outcome::Fail(Reason::new(
                "precondition-failed",
                "no instance has the lock with this token",
            )),
            _ => Outcome::Info(Reason::new("no-majority", format!("{votes:?}"))),
        }
    }

    async fn execute_operation(&mut self, operation: &Operation) -> Outcome {
        match operation {
            Operation::Request { .. } => {
                let ticket = NEXT_VALUE.fetch_add(1, Ordering::Relaxed);
                Outcome::Ok(Answer::Ticket(ticket))
            }
            Operation::Acquire {
                lock,
                ticket: Some(_),
            } => self.acquire_lock(&lock.to_string()).await,
            Operation::Renew { lock, token } => self.renew_lock(&lock.to_string(), *token).await,
            Operation::Release { lock, token } => {
                self.release_lock(&lock.to_string(), *token).await
            }
            _ => Failure::unsupported(operation).outcome(operation),
        }
    }
}

fn keep_if_usable(connection: RedisConnection) -> Option<RedisConnection> {
    connection.is_usable().then_some(connection)
}

/// Sends a command to one instance. Returns the connection, and whether the command succeeded;
/// `None` after an error.
async fn request_vote(
    connection: Option<RedisConnection>,
    address: SocketAddr,
    command: RedlockCommand,
    lock: &str,
    value: u64,
    ttl: Duration,
) -> Option<(RedisConnection, bool)> {
    let mut connection = match connection.and_then(keep_if_usable) {
        Some(connection) => connection,
        None => RedisConnection::open(address).await.ok()?,
    };
    let (lock, value) = (lock.as_bytes(), value.to_string());
    let (value, ttl) = (value.as_bytes(), ttl.as_millis().to_string());
    let arguments: &[&[u8]] = match command {
        RedlockCommand::Lock => &[b"SET", lock, value, b"NX", b"PX", ttl.as_bytes()],
        RedlockCommand::Extend => &[b"EVAL", EXTEND, b"1", lock, value, ttl.as_bytes()],
        RedlockCommand::Unlock => &[b"EVAL", UNLOCK, b"1", lock, value],
    };
    let reply = connection.request(arguments).await.ok()?;
    let yes = match reply {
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
        Box::pin(self.execute_operation(operation))
    }
}
