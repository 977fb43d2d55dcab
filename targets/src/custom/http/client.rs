//! The client that sends the requests of the suite.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde_json::Value as Json;
use tribunal_results::operation::watch::WatchOperation;
use tribunal_results::{Answer, Operation, Outcome, Reason, Scalar};

use super::config::{HttpConfig, REFUSABLE_OPERATIONS, RequestConfig};
use super::events::{self, ServerEvents, receive_notices};
use super::released::HttpApi;
use super::resource::{ResourceLayout, perform_resource_call};
use super::sender::{HttpEndpoint, REDIRECTS_MAX, RequestSender, RequestTemplate};
use super::variables::{ResponseVariables, parse_body, select_value};
use crate::target::exchanges::note_response;
use crate::target::{
    Client, ClientSpec, Failure, Pending, SharedLogin, quote_start, too_deep_reason, unknown,
};

/// An operation that follows pages may take this multiple of the timeout.
const PAGES_TIMEOUT_FACTOR: u32 = 10;
/// These say nothing about the state of the object: a timeout, wrong routing, throttling,
/// and the codes of gateways for a call that was cut off and may have had its effect.
const NOT_REFUSALS: [u16; 7] = [408, 421, 425, 429, 444, 460, 499];

/// What the clients of a run have learned about the system.
#[derive(Debug, Default)]
pub(crate) struct HttpRunState {
    /// Whether a client has added text to a set. Built-in workloads add only numbers.
    has_text_elements: AtomicBool,
    resource_layout: OnceLock<ResourceLayout>,
}

struct HttpClient {
    shared: Arc<HttpRunState>,
    sender: RequestSender,
    process: u64,
    timeout: Duration,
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
    let endpoint = HttpEndpoint {
        api: Arc::new(HttpConfig::from(Arc::unwrap_or_clone(api))),
        address: spec.address,
        authority: None,
        has_login: false,
    };
    open_endpoint(endpoint, Arc::default(), spec).await
}

pub(crate) async fn open_endpoint(
    endpoint: HttpEndpoint,
    shared: Arc<HttpRunState>,
    spec: &ClientSpec,
) -> Result<Box<dyn Client>, Reason> {
    let no_connection = |e| {
        Reason::new(
            "no-connection",
            format!("{} at {}: {e}", spec.node, spec.address),
        )
    };
    Ok(Box::new(HttpClient {
        shared,
        sender: RequestSender {
            connection: endpoint.connect().await.map_err(no_connection)?,
            endpoint: Arc::new(endpoint),
            login: SharedLogin::default(),
        },
        process: spec.process,
        timeout: spec.timeout,
        events: None,
        learned_types: Arc::default(),
    }))
}

impl HttpEndpoint {
    /// The name under which the suite describes the request of an operation.
    fn request_name<'a>(&self, operation: &'a Operation) -> &'a str {
        match operation {
            Operation::Custom { name, .. } if self.api.operations.contains_key(name) => name,
            _ => operation.kind().name(),
        }
    }

    /// Paths, forms and object keys have no types, so the system may return numbers as text.
    fn restore_numbers(&self, elements: &mut [Scalar]) {
        let body = self
            .api
            .operations
            .get("add")
            .and_then(|add| add.body.as_deref());
        let members = self.api.operations.get("members");
        let lists_keys = members
            .and_then(|call| call.value.as_deref())
            .is_some_and(|pointer| pointer.ends_with("*~"));
        if body.is_some_and(|body| body.contains("json:value")) && !lists_keys {
            return;
        }
        for element in elements {
            if let Scalar::Text(text) = element
                && let Ok(number) = text.parse::<i64>()
                && number.to_string() == **text
            {
                *element = Scalar::Int(number);
            }
        }
    }

    fn next_page_path(&self, operation: &Operation) -> Option<&str> {
        self.api
            .operations
            .get(self.request_name(operation))?
            .next
            .as_deref()
    }
}

impl HttpClient {
    async fn execute_operation(&mut self, operation: &Operation) -> Outcome {
        let api = Arc::clone(&self.sender.endpoint.api);
        if let Some(resource) = &api.resource {
            let layout = &self.shared.resource_layout;
            let result = perform_resource_call(
                &mut self.sender,
                (resource, layout),
                operation,
                (self.process, self.timeout),
            );
            return match result.await {
                Ok(result) => Outcome::Ok(Answer::Custom(result)),
                Err(failure) => failure.outcome(operation),
            };
        }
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
        if matches!(
            operation,
            Operation::Add {
                value: Scalar::Text(_),
                ..
            }
        ) {
            self.shared.has_text_elements.store(true, Ordering::Relaxed);
        }
        let mut outcome = self.send_call(call, operation, own.is_some()).await;
        if let (Operation::Members { .. }, Ok(Outcome::Ok(Answer::Values(elements)))) =
            (operation, &mut outcome)
            && !self.shared.has_text_elements.load(Ordering::Relaxed)
        {
            self.sender.endpoint.restore_numbers(elements);
        }
        outcome.unwrap_or_else(|failure| failure.outcome(operation))
    }

    async fn send_call(
        &mut self,
        call: &RequestConfig,
        operation: &Operation,
        is_custom: bool,
    ) -> Result<Outcome, Failure> {
        let endpoint = Arc::clone(&self.sender.endpoint);
        let template = call.request_template(operation, self.process);
        let request = self.sender.build_request(template, None)?;
        let (path, response) = self.sender.send_request(request).await?;
        let status = call.effective_status(response.status);
        self.check_login(call, status)?;
        if call.needs_body(operation, is_custom, status) {
            response.confirm_body()?;
        }
        let has_value = call.ok.contains(&status) && !call.absent.contains(&status);
        let value = match (endpoint.next_page_path(operation), call.answer.clone()) {
            (Some(next), _) if has_value => {
                let next = RequestTemplate {
                    path: next,
                    ..template
                };
                // The first request may have had an effect, whatever happens to the later ones.
                self.sender
                    .read_list(call, next, (path, response))
                    .await
                    .map_err(Failure::Unknown)?
            }
            (_, Some(mut answer)) if has_value && call.is_confirmed(&response.body) => {
                ResponseVariables::new(&path, &response)
                    .fill_answer(&mut answer)
                    .map_err(Failure::bad_answer)?;
                answer
            }
            _ => {
                let outcome = if is_custom {
                    call.custom_outcome(operation, status, &response.body)
                } else {
                    call.response_to_outcome(operation, status, &response.body)
                };
                // A checker would report the other items as lost.
                let must_be_whole = status != response.status
                    || matches!(
                        outcome,
                        Outcome::Ok(Answer::Values(_) | Answer::Balances(_) | Answer::Rows(_))
                    );
                if has_value && must_be_whole && response.is_partial() {
                    return Err(Failure::bad_answer(
                        "the response has only a part of the list; raise the page size, or set `next`",
                    ));
                }
                return Ok(outcome);
            }
        };
        operation
            .parse_answer(Some(value))
            .map(Outcome::Ok)
            .map_err(Failure::bad_answer)
    }

    /// Fails if the status says that the login has expired. That is no refusal by the application's
    /// logic, and the request "has not been applied" (RFC 9110, 15.5.2).
    fn check_login(&self, call: &RequestConfig, status: u16) -> Result<(), Failure> {
        let has_expired = match status {
            401 => !call.ok.contains(&status) && !call.absent.contains(&status),
            302 | 303 | 403 => call.fail.contains(&status),
            _ => false,
        };
        match has_expired {
            true => self.sender.expire_login(status),
            false => Ok(()),
        }
    }

    /// Requests server-sent events. A failure is definite, because it closes the stream's connection.
    async fn subscribe(
        &mut self,
        call: &RequestConfig,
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
        let endpoint = Arc::clone(&self.sender.endpoint);
        let template = call.request_template(&filled, self.process);
        let mut request = self.sender.build_request(template, None)?;
        events::add_headers(request.headers_mut(), cursor)?;
        let mut redirects = 0..REDIRECTS_MAX;
        let (connection, response) = loop {
            let mut connection = endpoint.connect().await.map_err(Failure::not_sent)?;
            let response = connection.begin_request(request.clone()).await?;
            if redirects.next().is_none() || !events::follow_redirect(&mut request, &response)? {
                break (connection, response);
            }
        };
        let status = response.status().as_u16();
        note_response(&[status.to_string().as_bytes()]);
        self.check_login(call, status)?;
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
}

impl Client for HttpClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(self.execute_operation(operation))
    }

    fn is_usable(&mut self) -> bool {
        (self.events.is_some() || !self.sender.connection.is_closed()) && !self.sender.needs_login()
    }

    fn time_for(&self, operation: &Operation) -> Option<Duration> {
        self.sender.endpoint.next_page_path(operation)?;
        Some(self.timeout.saturating_mul(PAGES_TIMEOUT_FACTOR))
    }

    fn log_in(&mut self, login: SharedLogin) -> Pending<'_, Result<(), Reason>> {
        self.sender.login = login;
        Box::pin(async move {
            match self.sender.needs_login() {
                true => self.sender.perform_login(self.process).await,
                false => Ok(()),
            }
        })
    }
}

fn returns_data(operation: &Operation) -> bool {
    !operation.kind().mutates()
        || matches!(
            operation,
            Operation::Dequeue { .. }
                | Operation::Pop { .. }
                | Operation::Drain { .. }
                | Operation::Generate { .. }
                | Operation::Txn { .. }
        )
}

impl RequestConfig {
    fn request_template<'a>(
        &'a self,
        operation: &'a Operation,
        process: u64,
    ) -> RequestTemplate<'a> {
        RequestTemplate {
            method: &self.method.0,
            path: &self.path,
            body: self.body.as_deref(),
            headers: Some(&self.headers),
            operation: Some(operation),
            process,
        }
    }

    /// Like [`response_to_outcome`](Self::response_to_outcome), for an operation that the suite
    /// defines. Its result is the whole body by default, and a client error is a refusal.
    pub(super) fn custom_outcome(
        &self,
        operation: &Operation,
        status: u16,
        body: &[u8],
    ) -> Outcome {
        let document = || parse_body(body);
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
                match serde_json::from_slice(body) {
                    Err(error) if error.to_string().starts_with("recursion limit") => {
                        unknown(operation, too_deep_reason())
                    }
                    parsed => Outcome::Ok(Answer::Custom(parsed.unwrap_or_else(|_| document()))),
                }
            }
            outcome => outcome,
        }
    }

    /// Whether the outcome depends on the body of a response with this status.
    fn needs_body(&self, operation: &Operation, is_custom: bool, status: u16) -> bool {
        if self.absent.contains(&status) || self.fail.contains(&status) {
            return false;
        }
        if !self.ok.contains(&status) {
            // A model sees the body of a refusal.
            return is_custom && (400..500).contains(&status) && !NOT_REFUSALS.contains(&status);
        }
        match &self.answer {
            _ if self.value.is_some() => true,
            Some(answer) => answer.to_string().contains("body"),
            None => is_custom || returns_data(operation),
        }
    }

    /// Whether the body has `true` at `value`, if that is given.
    fn is_confirmed(&self, body: &[u8]) -> bool {
        self.value.as_deref().is_none_or(|pointer| {
            select_value(&parse_body(body), pointer) == Some(Json::Bool(true))
        })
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
        let excerpt = || quote_start(&text(), 200);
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
            None if self.answer.is_none() && returns_data(operation) => Some(parse_body(body)),
            None => self.answer.clone(),
            Some(pointer) => {
                let document =
                    serde_json::from_slice(body).unwrap_or_else(|_| Json::String(text()));
                let is_refusable = REFUSABLE_OPERATIONS.contains(&operation.kind().name());
                let field = select_value(&document, pointer);
                let is_applied = field.as_ref().filter(|_| is_refusable).and_then(parse_flag);
                match field {
                    _ if is_applied == Some(true) => self.answer.clone(),
                    Some(zero) if (zero == 0 || zero == "0") && swaps_zero(operation) => {
                        return unknown(
                            operation,
                            Reason::new("ambiguous-answer", "0 may be a count or the value"),
                        );
                    }
                    _ if is_applied == Some(false) => {
                        return Outcome::Fail(Reason::new("precondition-failed", excerpt()));
                    }
                    Some(_) if self.answer.is_some() => {
                        let text = format!("expected true or false at {pointer}: {}", excerpt());
                        return unknown(operation, Reason::new("bad-answer", text));
                    }
                    Some(field) => Some(field),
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

/// Servers say whether an update took effect with a boolean, or with the number of changed rows.
fn parse_flag(value: &Json) -> Option<bool> {
    match value
        .to_string()
        .trim_matches('"')
        .to_ascii_lowercase()
        .as_str()
    {
        "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}

fn swaps_zero(operation: &Operation) -> bool {
    matches!(operation, Operation::Cas { from, to, .. } if [from, to].contains(&&Scalar::Int(0)))
}
