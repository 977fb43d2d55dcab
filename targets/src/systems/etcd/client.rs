//! A client of one node: turns operations into requests to the gateway, and answers into outcomes.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::json;
use tribunal_results::operation::watch::WatchOperation;
use tribunal_results::{Answer, Operation, Outcome, Reason, Scalar};

use super::gateway::{EtcdLock, Gateway, encode_base64, lease_of};
use super::watch::{self, WatchStream};
use super::{EtcdOptions, EtcdReadMode, SetUpdateMode};
use crate::custom::http::events::receive_notices;
use crate::systems::to_json_bytes;
use crate::target::{Client, ClientSpec, Failure, Pending};

pub(super) struct EtcdClient {
    gateway: Gateway,
    address: SocketAddr,
    options: EtcdOptions,
    timeout: Duration,
    watch: Option<WatchStream>,
}

pub(super) async fn open_client(
    options: EtcdOptions,
    spec: &ClientSpec,
) -> Result<Box<dyn Client>, Reason> {
    let (node, address) = (&spec.node, spec.address);
    let no_connection = |e| Reason::new("no-connection", format!("{node} at {address}: {e}"));
    Ok(Box::new(EtcdClient {
        gateway: Gateway::open(address).await.map_err(no_connection)?,
        address,
        options,
        timeout: spec.timeout,
        watch: None,
    }))
}

fn precondition_failed(message: impl Into<String>) -> Failure {
    Failure::Refused(Reason::new("precondition-failed", message))
}

fn register_key(key: &Scalar) -> String {
    format!("register/{key}")
}

fn set_key(key: &Scalar) -> String {
    format!("set/{key}")
}

/// Parses a stored value. Fails if it is not in the format that clients write.
fn parse_stored_value<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(bytes).map_err(|e| {
        let text = format!("{e}: {}", String::from_utf8_lossy(bytes));
        Failure::bad_answer(text)
    })
}

impl EtcdClient {
    async fn execute_operation(&mut self, operation: &Operation) -> Outcome {
        let result = match operation {
            Operation::Read { key } => self.read_register(key).await,
            Operation::Write { key, value } => {
                let put = self
                    .gateway
                    .put_key(&register_key(key), &to_json_bytes(value))
                    .await;
                put.map(|()| Answer::Done)
            }
            Operation::Cas { key, from, to } => self.compare_and_set(key, from, to).await,
            Operation::Members { key } => self.read_set(key).await.map(Answer::Values),
            Operation::Add { key, value } => self.add_to_set(key, value).await,
            Operation::Request { lock } => {
                let joined = self
                    .gateway
                    .join_queue(&lock.to_string(), self.options.lease_ttl)
                    .await;
                joined.map(Answer::Ticket)
            }
            Operation::Acquire {
                lock,
                ticket: Some(lease),
            } => self.acquire_and_confirm(lock, *lease).await,
            Operation::Renew { token, .. } => self.renew_lease(*token).await,
            Operation::Release { lock, token } => {
                let unlocked = self
                    .gateway
                    .release_lock(&lock.to_string(), lease_of(*token))
                    .await;
                unlocked.and_then(|was_held| match was_held {
                    true => Ok(Answer::Done),
                    false => Err(precondition_failed("the lock's lease no longer existed")),
                })
            }
            _ => match WatchOperation::of(operation) {
                Some(WatchOperation::Receive { .. }) => {
                    return receive_notices(&mut self.watch).await;
                }
                Some(WatchOperation::Subscribe(subscription)) => {
                    self.watch = None;
                    let opened = WatchStream::open(self.address, &subscription).await;
                    let opened = opened.map(|stream| self.watch = Some(stream));
                    opened
                        .map(|()| Answer::Custom(json!(null)))
                        .map_err(into_definite_failure)
                }
                Some(write) => watch::write(&mut self.gateway, &write).await,
                None => Err(Failure::unsupported(operation)),
            },
        };
        result.map_or_else(|failure| failure.outcome(operation), Outcome::Ok)
    }

    async fn read_register(&mut self, key: &Scalar) -> Result<Answer, Failure> {
        let serializable = self.options.reads == EtcdReadMode::Serializable;
        let value = self
            .gateway
            .read_key(&register_key(key), serializable)
            .await?;
        let value = value.map(|bytes| parse_stored_value(&bytes)).transpose()?;
        Ok(Answer::Value(value))
    }

    async fn compare_and_set(
        &mut self,
        key: &Scalar,
        from: &Scalar,
        to: &Scalar,
    ) -> Result<Answer, Failure> {
        let key = register_key(key);
        let expected = encode_base64(to_json_bytes(from));
        let compare = json!({ "key": encode_base64(&key), "target": "VALUE", "result": "EQUAL", "value": expected });
        match self
            .gateway
            .put_key_if(compare, &key, &to_json_bytes(to))
            .await?
        {
            true => Ok(Answer::Done),
            // etcd evaluated the comparison and skipped the put, so this is a definite failure.
            false => Err(precondition_failed(format!(
                "the current value is not {from}"
            ))),
        }
    }

    async fn read_set(&mut self, key: &Scalar) -> Result<Vec<Scalar>, Failure> {
        let serializable = self.options.reads == EtcdReadMode::Serializable;
        match self.gateway.read_key(&set_key(key), serializable).await? {
            Some(bytes) => parse_stored_value(&bytes),
            None => Ok(Vec::new()),
        }
    }

    async fn acquire_and_confirm(&mut self, lock: &Scalar, lease: u64) -> Result<Answer, Failure> {
        let held = self.acquire_lock(&lock.to_string(), Some(lease)).await?;
        let grant = self.gateway.confirm_lock(&held, self.options.trust).await?;
        Ok(Answer::Grant(grant))
    }

    /// Acquires a lock. If the request is indeterminate, revokes its lease on a new connection.
    async fn acquire_lock(&mut self, lock: &str, queued: Option<u64>) -> Result<EtcdLock, Failure> {
        let locked = self
            .gateway
            .request_lock(lock, queued, &self.options, self.timeout)
            .await;
        let (lease, reason) = match locked {
            Ok(held) => return Ok(held),
            Err((lease, Failure::Unknown(reason))) => (lease, reason),
            Err((_, refused)) => return Err(refused),
        };
        let Ok(gateway) = Gateway::open(self.address).await else {
            return Err(Failure::Unknown(reason));
        };
        self.gateway = gateway;
        // A lock cannot outlive its lease. Once the lease is revoked, the client neither holds the
        // lock nor can get it later, so the failure is definite.
        Err(match self.gateway.revoke_lease(lease).await {
            Ok(_) => Failure::Refused(reason),
            Err(_) => Failure::Unknown(reason),
        })
    }

    async fn renew_lease(&mut self, token: u64) -> Result<Answer, Failure> {
        let remaining = self.gateway.renew_lease(lease_of(token)).await?;
        let ttl =
            remaining.ok_or_else(|| precondition_failed("the lock's lease no longer exists"))?;
        Ok(Answer::Grant(tribunal_results::LockGrant {
            token,
            lease_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
        }))
    }

    /// Adds an element under the lock of its set. Only the final write changes the set, so every
    /// earlier failure is definite.
    async fn add_to_set(&mut self, key: &Scalar, value: &Scalar) -> Result<Answer, Failure> {
        let lock = set_key(key);
        let held = self
            .acquire_lock(&lock, None)
            .await
            .map_err(into_definite_failure)?;
        let result = self.add_under_lock(&held, key, value).await;
        // After an indeterminate write the connection is unusable, so the lock is not released. It
        // is freed when its lease expires.
        if !matches!(result, Err(Failure::Unknown(_))) {
            // If the lock cannot be released, its lease expires.
            let _ = self.gateway.release_lock(&lock, held.lease).await;
        }
        result
    }

    async fn add_under_lock(
        &mut self,
        held: &EtcdLock,
        key: &Scalar,
        value: &Scalar,
    ) -> Result<Answer, Failure> {
        let mut members = self.read_set(key).await.map_err(into_definite_failure)?;
        tokio::time::sleep(self.options.think.0).await;
        members.push(value.clone());
        let (key, members) = (set_key(key), to_json_bytes(&members));
        let written = match self.options.guard {
            SetUpdateMode::Lock => self.gateway.put_key(&key, &members).await.map(|()| true),
            SetUpdateMode::Fenced => {
                // The lock's key exists, with a creation revision above 0, exactly while it is held.
                let compare = json!({
                    "key": encode_base64(&held.key), "target": "CREATE", "result": "GREATER",
                    "create_revision": "0",
                });
                self.gateway.put_key_if(compare, &key, &members).await
            }
        };
        match written? {
            true => Ok(Answer::Done),
            false => {
                let text = "the lock was lost before the write";
                Err(Failure::Refused(Reason::new("lock-lost", text)))
            }
        }
    }
}

/// Marks a failure as definite. Use only for requests that precede the operation's write.
fn into_definite_failure(failure: Failure) -> Failure {
    Failure::Refused(failure.reason())
}

impl Client for EtcdClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(self.execute_operation(operation))
    }

    fn is_usable(&mut self) -> bool {
        self.watch.is_some() || self.gateway.is_usable()
    }
}
