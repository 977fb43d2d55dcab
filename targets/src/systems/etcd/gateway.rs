//! The v3 JSON gateway: requests to etcd, and what their failures mean.
//!
//! In the JSON form of protocol buffers, bytes are base64, 64-bit integers are strings, and zero or
//! empty fields are omitted. Every answer has a header with the store's revision.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_body_util::Full;
use hyper::body::Bytes;
use serde_json::{Value as Json, json};
use tokio::time::{Instant, timeout};
use tribunal_results::{LockGrant, Reason};

use super::{EtcdOptions, LockProof};
use crate::custom::http::connection::{HttpConnection, HttpResponse};
use crate::target::Failure;
use crate::target::quote_start;

/// How many characters of an invalid answer an error quotes.
const QUOTED_MAX: usize = 200;

/// The gRPC status codes of requests that had no effect: invalid argument, not found, permission
/// denied, failed precondition, out of range, unauthenticated. Others, such as *unavailable* (the
/// leader was lost, the request timed out), may follow a proposal that still commits.
const DEFINITE_CODES: [u64; 6] = [3, 5, 7, 9, 11, 16];
/// The reason code for gRPC's *not found*: the lease does not exist.
const NO_LEASE: &str = "etcd-5";

#[derive(Debug)]
pub(super) struct Gateway {
    connection: HttpConnection,
    /// Whether a response is still outstanding. If so, the connection must not be reused, since the
    /// late response could be mistaken for that of another request.
    is_lost: bool,
}

pub(super) fn encode_base64(bytes: impl AsRef<[u8]>) -> String {
    STANDARD.encode(bytes)
}

pub(super) fn decode_base64(field: &Json) -> Option<Vec<u8>> {
    STANDARD.decode(field.as_str()?).ok()
}

/// Parses an integer field of a response. An omitted field is 0.
pub(super) fn parse_integer(field: Option<&Json>) -> Option<u64> {
    match field {
        None => Some(0),
        Some(Json::String(text)) => text.parse().ok(),
        Some(number) => number.as_u64(),
    }
}

/// Returns the body of a successful answer, or classifies the error as definite or indeterminate.
fn parse_response(reply: &HttpResponse) -> Result<Json, Failure> {
    let quoted = || {
        let text = String::from_utf8_lossy(&reply.body);
        quote_start(text.trim(), QUOTED_MAX)
    };
    let bad_answer = || Failure::bad_answer(quoted());
    let response: Json = serde_json::from_slice(&reply.body).map_err(|_| bad_answer())?;
    // Streaming RPCs wrap their answers, and may report an error with the status 200.
    let error = response.get("error").filter(|error| error.is_object());
    let status = error.unwrap_or(&response);
    let code = status.get("code").or(status.get("grpc_code"));
    if error.is_some() || reply.status != 200 {
        let code = code.and_then(Json::as_u64).ok_or_else(bad_answer)?;
        let reason = Reason::new(format!("etcd-{code}"), quoted());
        return Err(match DEFINITE_CODES.contains(&code) {
            true => Failure::Refused(reason),
            false => Failure::Unknown(reason),
        });
    }
    let body = response.get("result").unwrap_or(&response);
    // Without a header, the answer is not from etcd and confirms nothing.
    let has_header = body.get("header").is_some_and(Json::is_object);
    has_header.then(|| body.clone()).ok_or_else(bad_answer)
}

impl Gateway {
    /// Connects without sending anything.
    pub(super) async fn open(address: SocketAddr) -> std::io::Result<Self> {
        let connection = HttpConnection::open(address).await?;
        Ok(Self {
            connection,
            is_lost: false,
        })
    }

    /// Sends a request, and returns the content of a successful answer.
    pub(super) async fn post_json(&mut self, path: &str, body: &Json) -> Result<Json, Failure> {
        let request = (self.connection.request_builder().method("POST").uri(path))
            .body(Full::new(Bytes::from(body.to_string())))
            .map_err(Failure::not_sent)?;
        // Set before the await, so that it stays set if the future is dropped.
        self.is_lost = true;
        let response = parse_response(&self.connection.send_request(request).await?);
        self.is_lost = false;
        response
    }

    /// Sends a GET, and returns the JSON body. Used for `/health` and `/version`.
    pub(super) async fn get_json(&mut self, path: &str) -> std::io::Result<Json> {
        let reply = self.connection.send_get(path).await?;
        Ok(serde_json::from_slice(&reply.body)?)
    }

    pub(super) fn is_usable(&self) -> bool {
        !self.is_lost && !self.connection.is_closed()
    }

    /// Reads a key. The read is linearizable and goes through a quorum, unless `serializable` is
    /// set, in which case the node answers from its local data.
    pub(super) async fn read_key(
        &mut self,
        key: &str,
        serializable: bool,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let request = json!({ "key": encode_base64(key), "serializable": serializable });
        let response = self.post_json("/v3/kv/range", &request).await?;
        let bad_answer = || Failure::bad_answer(&response);
        let Some(entry) = response.pointer("/kvs/0") else {
            // The response has no value. Report the key as missing only if the field `count`
            // confirms that no key matched.
            return match parse_integer(response.get("count")) {
                Some(0) => Ok(None),
                _ => Err(bad_answer()),
            };
        };
        let value = match entry.get("value") {
            None => Some(Vec::new()),
            Some(value) => decode_base64(value),
        };
        value.map(Some).ok_or_else(bad_answer)
    }

    /// Whether a key existed at this revision of the store.
    pub(super) async fn existed_at(&mut self, key: &str, revision: u64) -> Result<bool, Failure> {
        let request = json!({ "key": encode_base64(key), "revision": revision.to_string() });
        let response = self.post_json("/v3/kv/range", &request).await?;
        Ok(parse_integer(response.get("count")) != Some(0))
    }

    pub(super) async fn put_key(&mut self, key: &str, value: &[u8]) -> Result<(), Failure> {
        let request = json!({ "key": encode_base64(key), "value": encode_base64(value) });
        self.post_json("/v3/kv/put", &request).await.map(drop)
    }

    /// Writes a value if a comparison holds, and returns whether it did.
    pub(super) async fn put_key_if(
        &mut self,
        compare: Json,
        key: &str,
        value: &[u8],
    ) -> Result<bool, Failure> {
        let put = json!({ "key": encode_base64(key), "value": encode_base64(value) });
        let request = json!({ "compare": [compare], "success": [{ "request_put": put }] });
        let response = self.post_json("/v3/kv/txn", &request).await?;
        // `succeeded` is omitted when it is false.
        Ok(response.get("succeeded") == Some(&Json::Bool(true)))
    }
}

/// The fraction of an operation's timeout that may be spent waiting for a lock. The remaining time
/// is reserved for revoking the lease if the lock is not granted.
const LOCK_WAIT_FRACTION: f64 = 0.6;

/// A lock that etcd's Lock RPC has reported as acquired. Each contender creates a key prefixed with
/// the lock's name. The client with the oldest such key holds the lock until its lease ends.
///
/// Its fencing token is the revision of the grant, followed by the digits of the lease id. The key's
/// name is derived from that id, so the lock can be released over any connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EtcdLock {
    pub(super) lease: u64,
    /// The etcd key that exists for as long as this client holds the lock.
    pub(super) key: String,
    /// The store's revision at which the lock was granted, because no older contender's key existed.
    revision: u64,
    /// When the operation began.
    requested_at: Instant,
    ttl: Duration,
}

/// Clients choose their lease ids up to this limit, so that they fit into tokens.
const LEASE_ID_MAX: u64 = 999_999;
static LEASE_COUNT: AtomicU64 = AtomicU64::new(0);

pub(super) const fn lease_of(token: u64) -> u64 {
    token % (LEASE_ID_MAX + 1)
}

fn lock_name(lock: &str) -> String {
    format!("lock/{lock}")
}

fn lock_key(lock: &str, lease: u64) -> String {
    format!("{}/{lease:x}", lock_name(lock))
}

/// The revision at which the lock was granted, if the answer grants it to this key.
fn grant_revision(response: &Json, key: &str) -> Option<u64> {
    let granted = decode_base64(response.get("key")?)? == key.as_bytes();
    parse_integer(response.pointer("/header/revision")).filter(|revision| granted && *revision > 0)
}

impl Gateway {
    /// Joins the queue of a lock as the Lock RPC would, which later finds this key. Returns the new lease.
    pub(super) async fn join_queue(&mut self, lock: &str, ttl: u64) -> Result<u64, Failure> {
        let (lease, _) = self
            .grant_lease(ttl)
            .await
            .map_err(|it| Failure::Refused(it.reason()))?;
        let request =
            json!({ "key": encode_base64(lock_key(lock, lease)), "lease": lease.to_string() });
        self.post_json("/v3/kv/put", &request).await?;
        Ok(lease)
    }

    /// Waits for the lock, with the `queued` lease or a new one. `limit` is the operation's timeout. An error
    /// includes the lease id: after an indeterminate failure, the client may hold or still get the
    /// lock until that lease ends.
    pub(super) async fn request_lock(
        &mut self,
        lock: &str,
        queued: Option<u64>,
        options: &EtcdOptions,
        limit: Duration,
    ) -> Result<EtcdLock, (u64, Failure)> {
        let requested_at = Instant::now();
        let granted = match queued {
            Some(lease) => Ok((lease, Duration::from_secs(options.lease_ttl))),
            None => self.grant_lease(options.lease_ttl).await,
        };
        // The lock is not requested without a lease, so any failure here is definite.
        let (lease, ttl) = granted.map_err(|it| (0, Failure::Refused(it.reason())))?;
        let request = json!({ "name": encode_base64(lock_name(lock)), "lease": lease.to_string() });
        let key = lock_key(lock, lease);
        let waiting = self.post_json("/v3/lock/lock", &request);
        let failure = match timeout(limit.mul_f64(LOCK_WAIT_FRACTION), waiting).await {
            Ok(Ok(response)) => match grant_revision(&response, &key) {
                Some(revision) => {
                    return Ok(EtcdLock {
                        lease,
                        key,
                        revision,
                        requested_at,
                        ttl,
                    });
                }
                None => Failure::bad_answer(&response),
            },
            Ok(Err(failure)) => failure,
            Err(_) => {
                // The request is still queued at the server and may yet be granted, so this is
                // indeterminate until the caller revokes the lease.
                let text = format!("the lock was not granted within {limit:?}");
                Failure::Unknown(Reason::new("temporarily-unavailable", text))
            }
        };
        Err((lease, failure))
    }

    async fn grant_lease(&mut self, ttl: u64) -> Result<(u64, Duration), Failure> {
        let id = 1 + LEASE_COUNT.fetch_add(1, Ordering::Relaxed) % LEASE_ID_MAX;
        let request = json!({ "ID": id.to_string(), "TTL": ttl.to_string() });
        let response = self.post_json("/v3/lease/grant", &request).await?;
        let bad_answer = || Failure::bad_answer(&response);
        match (
            parse_integer(response.get("ID")),
            parse_integer(response.get("TTL")),
        ) {
            (Some(lease @ 1..), Some(ttl @ 1..)) => Ok((lease, Duration::from_secs(ttl))),
            _ => Err(bad_answer()),
        }
    }

    /// Renews a lease, and returns its new time to live; `None` if the lease no longer exists.
    pub(super) async fn renew_lease(&mut self, lease: u64) -> Result<Option<Duration>, Failure> {
        let request = json!({ "ID": lease.to_string() });
        let response = match self.post_json("/v3/lease/keepalive", &request).await {
            Err(failure) if failure.code() == NO_LEASE => return Ok(None),
            response => response?,
        };
        match parse_integer(response.get("TTL")) {
            Some(0) => Ok(None),
            Some(ttl) => Ok(Some(Duration::from_secs(ttl))),
            None => Err(Failure::bad_answer(response)),
        }
    }

    /// Revokes a lease, which releases everything held with it. Returns whether it still existed.
    pub(super) async fn revoke_lease(&mut self, lease: u64) -> Result<bool, Failure> {
        let request = json!({ "ID": lease.to_string() });
        match self.post_json("/v3/lease/revoke", &request).await {
            Ok(_) => Ok(true),
            Err(failure) if failure.code() == NO_LEASE => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    /// Releases a lock, and returns whether it was held until then.
    pub(super) async fn release_lock(&mut self, lock: &str, lease: u64) -> Result<bool, Failure> {
        let request = json!({ "key": encode_base64(lock_key(lock, lease)) });
        self.post_json("/v3/lock/unlock", &request).await?;
        // Unlock succeeds even if the lock was lost, so only the revocation shows whether it was
        // held. No failure is definite here, because the unlock may have freed the lock.
        let revoked = self.revoke_lease(lease).await;
        revoked.map_err(|failure| Failure::Unknown(failure.reason()))
    }

    /// Renews the lease of a lock that etcd has just reported as acquired, and returns a grant that
    /// says how long the client may rely on the lock. Like the checkers, it measures that duration
    /// from the start of the operation.
    ///
    /// If the lease has already expired, the result is normally a failure: the client was merely
    /// too slow to renew it. The exception is a false grant, where the store's history shows that
    /// the lock's key did not exist at the revision of the grant. If `trust` is
    /// [`LockProof::Answer`], a false grant is returned as a success, since a client that trusts
    /// etcd's response would use the lock.
    pub(super) async fn confirm_lock(
        &mut self,
        held: &EtcdLock,
        trust: LockProof,
    ) -> Result<LockGrant, Failure> {
        let waited = held.requested_at.elapsed();
        let grant_for = |ttl: Duration| LockGrant {
            token: held
                .revision
                .saturating_mul(LEASE_ID_MAX + 1)
                .saturating_add(held.lease),
            lease_ms: u64::try_from((waited + ttl).as_millis()).unwrap_or(u64::MAX),
        };
        if let Some(ttl) = self.renew_lease(held.lease).await? {
            return Ok(grant_for(ttl));
        }
        let was_false_grant =
            trust == LockProof::Answer && !self.existed_at(&held.key, held.revision).await?;
        match was_false_grant {
            true => Ok(grant_for(held.ttl)),
            false => {
                let text = "etcd granted the lock, but its lease no longer exists";
                Err(Failure::Refused(Reason::new("lease-expired", text)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_reply(status: u16, body: &str) -> Result<Json, Failure> {
        parse_response(&HttpResponse {
            status,
            headers: hyper::HeaderMap::new(),
            body: Bytes::copy_from_slice(body.as_bytes()),
            body_state: crate::custom::http::connection::BodyState::Complete,
        })
    }

    #[test]
    fn only_definite_codes_are_refusals() {
        let error = |code| format!(r#"{{"error":"no","message":"no","code":{code}}}"#);
        for code in [3, 5, 9] {
            let response = parse_reply(400, &error(code));
            assert!(
                matches!(response, Err(Failure::Refused(ref r)) if r.code == format!("etcd-{code}")),
                "{response:?}"
            );
        }
        for code in [2, 4, 8, 10, 13, 14] {
            let response = parse_reply(503, &error(code));
            assert!(matches!(response, Err(Failure::Unknown(_))), "{response:?}");
        }
        let stream = r#"{"error":{"grpc_code":5,"http_code":404,"message":"lease not found"}}"#;
        assert_eq!(parse_reply(200, stream).unwrap_err().code(), NO_LEASE);
    }

    #[test]
    fn integers_are_texts_and_left_out_if_zero() {
        assert_eq!(parse_integer(None), Some(0));
        assert_eq!(
            parse_integer(Some(&json!("7587863548921241856"))),
            Some(7_587_863_548_921_241_856)
        );
        assert_eq!(parse_integer(Some(&json!("-1"))), None);
        assert_eq!(parse_integer(Some(&json!({}))), None);
    }
}
