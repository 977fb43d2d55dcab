//! The operations of the workload `watch`. A position is a revision, and a feed is a prefix of keys.

use std::net::SocketAddr;

use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use serde_json::{Value as Json, json};
use tribunal_results::Answer;
use tribunal_results::operation::watch::{Notice, Subscription, WatchOperation};

use super::gateway::{Gateway, decode_base64, encode_base64, parse_integer};
use crate::custom::http::connection::HttpConnection;
use crate::custom::http::events::NoticeSource;
use crate::target::Failure;

/// The longest response of a watch. etcd sends up to 1,000 revisions at once.
const LINE_MAX: usize = 16 << 20;

fn feed_key(feed: &str, key: &str) -> String {
    encode_base64(format!("watch/{feed}/{key}"))
}

/// Performs a put, a delete or a compaction.
pub(super) async fn write(
    gateway: &mut Gateway,
    operation: &WatchOperation,
) -> Result<Answer, Failure> {
    let (path, request) = match operation {
        WatchOperation::Put { feed, key, value } => (
            "/v3/kv/put",
            json!({ "key": feed_key(feed, key), "value": encode_base64(value.to_string()) }),
        ),
        WatchOperation::Delete { feed, key } => {
            ("/v3/kv/deleterange", json!({ "key": feed_key(feed, key) }))
        }
        WatchOperation::Compact { position, .. } => (
            "/v3/kv/compaction",
            json!({ "revision": position.to_string() }),
        ),
        _ => return Err(Failure::unsupported(&operation.to_operation())),
    };
    let response = gateway.post_json(path, &request).await?;
    // The delete of a key that does not exist has no revision of its own.
    let has_event = matches!(operation, WatchOperation::Put { .. })
        || parse_integer(response.get("deleted")) > Some(0);
    Ok(Answer::Custom(json!(
        parse_integer(response.pointer("/header/revision")).filter(|_| has_event)
    )))
}

/// The responses of one watch, each a line of JSON.
pub(super) struct WatchStream {
    body: Incoming,
    buffer: Vec<u8>,
    /// The notices that came with the first response.
    first: Option<Vec<Json>>,
    _connection: HttpConnection,
}

impl WatchStream {
    pub(super) async fn open(
        address: SocketAddr,
        subscription: &Subscription,
    ) -> Result<Self, Failure> {
        let feed = &subscription.feed;
        let mut body = json!({ "create_request": {
            "key": feed_key(feed, ""),
            // `0` follows `/` in ASCII.
            "range_end": encode_base64(format!("watch/{feed}0")),
            "start_revision": subscription.after.map_or(0, |after| after.saturating_add(1)).to_string(),
            "progress_notify": subscription.progress,
        }})
        .to_string();
        // Over HTTP/1.1, the gateway reads no further requests once it has answered.
        if subscription.progress {
            body += "\n{\"progress_request\":{}}";
        }
        let mut connection = HttpConnection::open(address)
            .await
            .map_err(Failure::not_sent)?;
        let request = connection.request_builder().method("POST").uri("/v3/watch");
        let request = request
            .body(Full::new(Bytes::from(body)))
            .map_err(Failure::not_sent)?;
        let body = connection.begin_request(request).await?.into_body();
        let mut stream = Self {
            body,
            buffer: Vec::new(),
            first: None,
            _connection: connection,
        };
        let created = stream
            .next_response()
            .await
            .filter(|it| it["result"]["created"] == true);
        let created = created.ok_or_else(|| Failure::not_sent("etcd did not create the watch"))?;
        let refusal = || {
            Failure::not_sent(format!(
                "etcd refused the watch: {}",
                created["result"]["cancel_reason"]
            ))
        };
        stream.first = Some(to_notices(&created).ok_or_else(refusal)?);
        Ok(stream)
    }

    async fn next_response(&mut self) -> Option<Json> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                return serde_json::from_slice(&line).ok();
            }
            let frame = self
                .body
                .frame()
                .await?
                .ok()
                .filter(|_| self.buffer.len() < LINE_MAX)?;
            self.buffer.extend_from_slice(frame.data_ref()?);
        }
    }
}

impl NoticeSource for WatchStream {
    async fn next_notices(&mut self) -> Option<Vec<Json>> {
        match self.first.take() {
            Some(notices) => Some(notices),
            None => to_notices(&self.next_response().await?),
        }
    }
}

/// Converts a response; `None` if it ends the watch with an error.
fn to_notices(response: &Json) -> Option<Vec<Json>> {
    let result = response.get("result")?;
    if parse_integer(result.get("compact_revision")) > Some(0) {
        return Some(vec![Notice::Compacted.to_json()]);
    }
    match (
        result["events"].as_array(),
        parse_integer(result.pointer("/header/revision")),
    ) {
        _ if result["canceled"] == true => None,
        (Some(events), _) => Some(events.iter().map(to_event).collect()),
        _ if result["created"] == true => Some(Vec::new()),
        (None, revision) => Some(vec![json!({ "progress": revision })]),
    }
}

fn to_event(event: &Json) -> Json {
    let text = |field: &str| {
        String::from_utf8_lossy(&decode_base64(&event["kv"][field]).unwrap_or_default())
            .into_owned()
    };
    let (position, key) = (parse_integer(event["kv"].get("mod_revision")), text("key"));
    let key = key.rsplit('/').next();
    match event["type"] == "DELETE" {
        true => json!({ "position": position, "key": key, "deleted": true }),
        false => {
            json!({ "position": position, "key": key, "value": text("value").parse::<u64>().ok() })
        }
    }
}
