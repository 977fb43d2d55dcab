//! The client that sends the requests of the suite.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde_json::Value as Json;
use tribunal_results::operation::doubt::Doubt;
use tribunal_results::operation::watch::WatchOperation;
use tribunal_results::{Answer, Operation, OperationKind, Outcome, Reason, Scalar};

use super::config::RequestConfig;
use super::events::{self, ServerEvents, receive_notices};
use super::fill::fill_pointer;
use super::resource::{ResourceLayout, perform_resource_call};
use super::response::{HttpReply, ResponseMeaning, ResponseReading};
use super::sender::{HttpEndpoint, REDIRECTS_MAX, RequestSender, RequestTemplate};
use crate::target::exchanges::note_response;
use crate::target::{Client, ClientSpec, Failure, Pending, SharedLogin};

/// An operation that follows pages may take this multiple of the timeout.
const PAGES_TIMEOUT_FACTOR: u32 = 10;

/// What the clients of a run have learned about the system.
#[derive(Debug, Default)]
pub(crate) struct HttpRunState {
    /// Whether a client has sent text as a value. Built-in workloads send numbers, except for large values.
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
    /// The doubts about the last answer.
    doubts: Vec<Doubt>,
}

/// Connects to a node. Sends nothing, so a paused or partitioned node is noticed only by the first
/// request.
///
/// # Errors
/// The connection or the TLS handshake failed.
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
        doubts: Vec::new(),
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

    /// Paths, forms, headers and object keys have no types, so the system may return numbers as text.
    fn restore_numbers(&self, read: OperationKind, elements: &mut [Scalar]) {
        let update = match read {
            OperationKind::Read => OperationKind::Write,
            OperationKind::Members => OperationKind::Add,
            OperationKind::Elements => OperationKind::Append,
            OperationKind::Dequeue | OperationKind::Drain => OperationKind::Enqueue,
            OperationKind::Pop => OperationKind::Push,
            _ => return,
        };
        let [update, read] = [update, read].map(|it| self.api.operations.get(it.name()));
        let sends_json = update
            .and_then(|it| it.body.as_deref())
            .is_some_and(|it| it.contains("json:value"));
        let reads_text = read.is_some_and(|call| {
            call.value.as_deref().is_some_and(|it| it.ends_with("*~"))
                || call
                    .answer
                    .as_ref()
                    .and_then(Json::as_str)
                    .is_some_and(|it| it.contains("header."))
        });
        if sends_json && !reads_text {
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
        if operation.value().is_some_and(|it| it.is_string()) {
            self.shared.has_text_elements.store(true, Ordering::Relaxed);
        }
        let mut outcome = self.send_call(call, operation, own.is_some()).await;
        let elements = match &mut outcome {
            _ if self.shared.has_text_elements.load(Ordering::Relaxed) => &mut [],
            Ok(Outcome::Ok(Answer::Values(elements))) => elements.as_mut_slice(),
            Ok(Outcome::Ok(Answer::Value(value))) => value.as_mut_slice(),
            _ => &mut [],
        };
        self.sender
            .endpoint
            .restore_numbers(operation.kind(), elements);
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
        let reply = HttpReply {
            status,
            path: &path,
            headers: &response.headers,
            body: &response.body,
        };
        let has_value = call.ok.contains(&status) && !call.absent.has_status(status);
        // An empty page may have a successor, so only the status can say that a list is absent.
        if let Some(next) = endpoint.next_page_path(operation).filter(|_| has_value)
            && matches!(
                call.read_listed_body(operation, &reply),
                Ok(None | Some(ResponseMeaning::Absent))
            )
        {
            let next = RequestTemplate {
                path: next,
                ..template
            };
            // The first request may have had an effect, whatever happens to the later ones.
            let list = self
                .sender
                .read_list(call, next, (path, response))
                .await
                .map_err(Failure::Unknown)?;
            return Ok(operation.read_reply(Some(list), call.selection_source()));
        }
        let ResponseReading { outcome, doubts } = call.read_response(operation, is_custom, &reply);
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
        self.doubts = doubts;
        Ok(outcome)
    }

    /// Fails if the status says that the login has expired. That is no refusal by the application's
    /// logic, and the request "has not been applied" (RFC 9110, 15.5.2).
    fn check_login(&self, call: &RequestConfig, status: u16) -> Result<(), Failure> {
        let has_expired = match status {
            401 => {
                !(call.ok.contains(&status)
                    || call.absent.mentions(status)
                    || call.refused.mentions(status)
                    || call.info.mentions(status))
            }
            302 | 303 | 403 => call.fail.has_status(status),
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
            let reply = HttpReply {
                status,
                path: "/",
                headers: response.headers(),
                body: &[],
            };
            let outcome = call.read_response(operation, true, &reply).outcome;
            let reason = outcome.reason().cloned();
            return Err(Failure::Refused(
                reason.unwrap_or_else(|| Reason::new(format!("status-{status}"), "")),
            ));
        }
        events::check_content_type(response.headers())?;
        let pointer = call.value.as_deref().unwrap_or_default();
        let pointer = fill_pointer(pointer, operation).map_err(Failure::bad_answer)?;
        self.events = Some(ServerEvents::new(
            connection,
            response.into_body(),
            &pointer,
            Arc::clone(&self.learned_types),
        ));
        Ok(Outcome::Ok(Answer::Custom(Json::Null)))
    }
}

impl Client for HttpClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(self.execute_operation(operation))
    }

    fn take_doubts(&mut self) -> Vec<Doubt> {
        std::mem::take(&mut self.doubts)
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
}
