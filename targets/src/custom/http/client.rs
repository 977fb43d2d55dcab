//! The client that sends the requests of the suite.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use http_body_util::Full;
use hyper::Request;
use hyper::body::Bytes;
use serde_json::Value as Json;
use tribunal_results::operation::watch::WatchOperation;
use tribunal_results::{Answer, Operation, Outcome, Reason};

use super::connection::HttpConnection;
use super::events::{self, ServerEvents, receive_notices};
use super::fill::OperationVariables;
use super::{HttpApi, HttpOperation};
use crate::target::{Client, ClientSpec, Failure, Pending, unknown};

/// How many redirects `subscribe` follows; the limit of the Fetch standard.
const REDIRECTS_MAX: usize = 20;

struct HttpClient {
    api: Arc<HttpApi>,
    connection: HttpConnection,
    process: u64,
    address: SocketAddr,
    authority: String,
    /// The subscription, which has a connection of its own.
    events: Option<ServerEvents>,
    learned_types: events::LearnedTypes,
}

/// Connects to a node. Sends nothing, so a paused or partitioned node is noticed only by the first
/// request.
///
/// # Errors
/// The connection or the TLS handshake failed.
pub async fn open(api: Arc<HttpApi>, spec: &ClientSpec) -> Result<Box<dyn Client>, Reason> {
    open_with_authority(api, spec, None).await
}

/// Like [`open`]. HTTPS verifies the host of `authority` (`HOST:PORT`) if given, and otherwise the
/// node's IP address.
pub(crate) async fn open_with_authority(
    api: Arc<HttpApi>,
    spec: &ClientSpec,
    authority: Option<String>,
) -> Result<Box<dyn Client>, Reason> {
    let address = spec.address;
    let no_connection =
        |e| Reason::new("no-connection", format!("{} at {address}: {e}", spec.node));
    let authority = authority.unwrap_or_else(|| address.to_string());
    let connection = connect(&api, address, &authority).await;
    Ok(Box::new(HttpClient {
        api,
        connection: connection.map_err(no_connection)?,
        process: spec.process,
        address,
        authority,
        events: None,
        learned_types: Arc::default(),
    }))
}

async fn connect(
    api: &HttpApi,
    address: SocketAddr,
    authority: &str,
) -> io::Result<HttpConnection> {
    match &api.tls {
        Some(tls) => HttpConnection::open_tls(address, authority, tls).await,
        None => HttpConnection::open(address).await,
    }
}

impl HttpClient {
    async fn execute_operation(&mut self, operation: &Operation) -> Outcome {
        let api = Arc::clone(&self.api);
        let own = match operation {
            Operation::Custom { name, .. } => api.operations.get(name),
            _ => None,
        };
        match (WatchOperation::of(operation), own) {
            (Some(WatchOperation::Receive { .. }), None) => {
                return receive_notices(&mut self.events).await;
            }
            (Some(WatchOperation::Subscribe(subscription)), Some(call)) => {
                let position = subscription.after.map(|after| after.to_string());
                let cursor = subscription.last_event_id.or(position);
                let subscribed = self.subscribe(call, operation, cursor.as_deref()).await;
                return subscribed.unwrap_or_else(|failure| Outcome::Fail(failure.reason()));
            }
            _ => {}
        }
        let Some(call) = own.or_else(|| api.operations.get(operation.kind().name())) else {
            let text = format!("the suite defines no request for {operation}");
            return Outcome::Fail(Reason::new("not-supported", text));
        };
        let result = match self.build_request(call, operation) {
            Ok(request) => self.connection.send_request(request).await,
            Err(error) => Err(Failure::not_sent(error)),
        };
        match result {
            Ok(reply) if own.is_some() => call.custom_outcome(operation, reply.status, &reply.body),
            Ok(reply) => call.response_to_outcome(operation, reply.status, &reply.body),
            Err(failure) => failure.outcome(operation),
        }
    }

    /// Requests server-sent events. A failure is definite, because it closes the stream's connection.
    async fn subscribe(
        &mut self,
        call: &HttpOperation,
        operation: &Operation,
        cursor: Option<&str>,
    ) -> Result<Outcome, Failure> {
        self.events = None;
        // In a path, a missing start position is empty, not `null`.
        let mut filled = operation.clone();
        if let Operation::Custom { value, .. } = &mut filled
            && value["after"].is_null()
        {
            value["after"] = cursor.unwrap_or_default().into();
        }
        let mut request = self
            .build_request(call, &filled)
            .map_err(Failure::not_sent)?;
        events::add_headers(request.headers_mut(), cursor)?;
        let mut redirects = 0..REDIRECTS_MAX;
        let (connection, response) = loop {
            let mut connection = connect(&self.api, self.address, &self.authority)
                .await
                .map_err(Failure::not_sent)?;
            let response = connection.begin_request(request.clone()).await?;
            if redirects.next().is_none() || !events::follow_redirect(&mut request, &response)? {
                break (connection, response);
            }
        };
        let status = response.status().as_u16();
        if status != 200 {
            let outcome = call.custom_outcome(operation, status, &[]);
            let reason = outcome.reason().cloned();
            return Err(Failure::Refused(
                reason.unwrap_or_else(|| Reason::new(format!("status-{status}"), "")),
            ));
        }
        events::check_content_type(response.headers())?;
        let pointer = call.value.as_deref().unwrap_or_default();
        self.events = Some(ServerEvents::new(
            connection,
            response.into_body(),
            pointer,
            Arc::clone(&self.learned_types),
        ));
        Ok(Outcome::Ok(Answer::Custom(Json::Null)))
    }

    fn build_request(
        &self,
        call: &HttpOperation,
        operation: &Operation,
    ) -> Result<Request<Full<Bytes>>, String> {
        let variables = OperationVariables {
            operation,
            process: self.process,
        };
        let body = call.body.as_deref().map(|body| variables.body(body));
        let body = body.transpose()?;
        let request = self.connection.request_builder().method(call.method.name());
        let mut request = request.uri(variables.path(&call.path)?);
        for (name, value) in &self.api.headers {
            if let Some(value) = variables.header(value)? {
                request = request.header(name, value);
            }
        }
        let body = Full::new(Bytes::from(body.unwrap_or_default()));
        request.body(body).map_err(|e| e.to_string())
    }
}

impl Client for HttpClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(self.execute_operation(operation))
    }

    fn is_usable(&mut self) -> bool {
        self.events.is_some() || !self.connection.is_closed()
    }
}

impl HttpOperation {
    /// Like [`response_to_outcome`](Self::response_to_outcome), for an operation that the suite
    /// defines. Its result is the whole body by default, and a client error is a refusal.
    pub(super) fn custom_outcome(
        &self,
        operation: &Operation,
        status: u16,
        body: &[u8],
    ) -> Outcome {
        /// A timeout and throttling say nothing about the state of the object.
        const NOT_REFUSALS: [u16; 2] = [408, 429];
        let document = || match String::from_utf8_lossy(body).trim() {
            "" => Json::Null,
            text => serde_json::from_str(text).unwrap_or_else(|_| text.into()),
        };
        let is_listed = [&self.ok, &self.absent, &self.fail]
            .iter()
            .any(|it| it.contains(&status));
        if !is_listed && (400..500).contains(&status) && !NOT_REFUSALS.contains(&status) {
            let answer = serde_json::json!({ "status": status, "body": document() });
            return Outcome::Fail(Reason::refusal(&answer));
        }
        let is_whole_body = self.value.is_none() && self.answer.is_none();
        match self.response_to_outcome(operation, status, body) {
            Outcome::Ok(_) if is_whole_body && !self.absent.contains(&status) => {
                Outcome::Ok(Answer::Custom(document()))
            }
            outcome => outcome,
        }
    }

    /// Whether this status of a release or renewal says that the client does not hold the lock.
    fn is_not_held(&self, status: u16) -> bool {
        /// Conflict, Gone and Precondition Failed describe the lock. Other failures may come from a
        /// follower or a proxy that does not know it.
        const DEFAULT_STATUSES: [u16; 3] = [409, 410, 412];
        if self.absent.is_empty() {
            self.fail.contains(&status) && DEFAULT_STATUSES.contains(&status)
        } else {
            self.absent.contains(&status)
        }
    }

    /// Converts the HTTP status and body of a response to the outcome of `operation`.
    pub(super) fn response_to_outcome(
        &self,
        operation: &Operation,
        status: u16,
        body: &[u8],
    ) -> Outcome {
        let text = || String::from_utf8_lossy(body).trim().to_owned();
        let excerpt = || text().chars().take(200).collect::<String>();
        let reason = || Reason::new(format!("status-{status}"), excerpt());
        if matches!(
            operation,
            Operation::Release { .. } | Operation::Renew { .. }
        ) && self.is_not_held(status)
        {
            return Outcome::Fail(Reason::new("precondition-failed", reason().to_string()));
        }
        // Only the suite knows which statuses are definite. Any status that it does not list is
        // indeterminate: a 500 or a redirect may follow a write that took effect.
        if self.fail.contains(&status) {
            return Outcome::Fail(reason());
        }
        let value = match &self.value {
            _ if self.absent.contains(&status) => Some(match operation {
                // A counter that was never incremented is 0.
                Operation::Count { .. } => 0.into(),
                _ => Json::Null,
            }),
            _ if !self.ok.contains(&status) => return unknown(operation, reason()),
            None => self.answer.clone(),
            Some(pointer) => {
                let document =
                    serde_json::from_slice(body).unwrap_or_else(|_| Json::String(text()));
                match document.pointer(pointer) {
                    Some(field) => Some(field.clone()),
                    None => {
                        let text =
                            format!("the response body has no value at {pointer}: {}", excerpt());
                        return unknown(operation, Reason::new("bad-answer", text));
                    }
                }
            }
        };
        match operation.parse_answer(value) {
            Ok(answer) => Outcome::Ok(answer),
            // The status reported success, so an unreadable result cannot make a mutation `fail`.
            Err(error) => unknown(operation, Reason::new("bad-answer", error)),
        }
    }
}
