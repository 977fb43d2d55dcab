//! Sends the requests of the probe one by one, and quotes the last ones if a response is wrong.

use std::time::Duration;

use tribunal_results::Reason;
use tribunal_results::operation::resource::ResourceOperation::{
    self, Create, Delete, DeleteIfMatch, Put, Read, RetryCreate,
};
use tribunal_results::text::join;

use super::layout::{IdSource, ResourceLayout, VALUE_MAX, find_id_fields, split_location};
use super::requests::{ResourceArguments, ResourceExchange, ResourceSender};
use crate::custom::http::resource_config::ID;
use crate::target::Failure;

/// How many requests an error quotes.
const QUOTED_EXCHANGES: usize = 3;
/// How many fields of a response are tried as the id.
const ID_FIELDS_MAX: usize = 8;
/// The pause before a request is repeated. It doubles each time.
const FIRST_PAUSE: Duration = Duration::from_millis(25);
/// For how long a request is repeated after a conflict, after another temporary error, and if the server
/// asks for it. Rate limits are usually per second or per minute.
const CONFLICT_WAIT: Duration = Duration::from_millis(400);
const ERROR_WAIT: Duration = Duration::from_secs(3);
const THROTTLED_WAIT: Duration = Duration::from_secs(70);
/// How often a write is repeated if it is redirected without an effect.
const REDIRECT_RETRIES: u32 = 3;
/// The statuses with which servers report a missing resource.
const ABSENT_STATUSES: [u16; 4] = [400, 403, 404, 410];

/// Whether a status reports an overload or a gateway's error. The request may have taken effect.
const fn is_temporary(status: u16) -> bool {
    matches!(status, 408 | 421 | 425 | 444 | 460 | 499 | 502..=504 | 507 | 509 | 520..)
}

/// A resource as a GET has shown it.
pub(super) type ResourceVersion = ResourceArguments;

pub(super) struct ProbeScript<'a> {
    pub(super) sender: ResourceSender<'a>,
    pub(super) layout: ResourceLayout,
    /// The optional operations that depend on what is being tried.
    pub(super) subject: Vec<ResourceOperation>,
    name: &'a str,
    value_count: u64,
    transcript: Vec<String>,
    /// Whether the last request was repeated after an attempt that may have taken effect.
    has_indeterminate_attempt: bool,
}

impl<'a> ProbeScript<'a> {
    pub(super) fn new(sender: ResourceSender<'a>, name: &'a str) -> Self {
        Self {
            layout: ResourceLayout::new(sender.config, name),
            sender,
            subject: Vec::new(),
            name,
            value_count: 0,
            transcript: Vec::new(),
            has_indeterminate_attempt: false,
        }
    }

    pub(super) fn disagreement(&self, problem: &str) -> Failure {
        let last = &self.transcript[self.transcript.len().saturating_sub(QUOTED_EXCHANGES)..];
        let remedy = match join(&self.subject, ", ").as_str() {
            "" => "check the options of `client.http`".into(),
            names => format!("to test the rest, add `except: [{names}]` to `client.http.resource`"),
        };
        Failure::Refused(Reason::new(
            ResourceOperation::PROBE,
            format!("{problem}\n{}\n{remedy}", last.join("\n")),
        ))
    }

    /// Repeats a request that has met a temporary error, and returns the last response.
    async fn send_with_retries(
        &mut self,
        kind: ResourceOperation,
        arguments: &ResourceArguments,
    ) -> Result<ResourceExchange, Failure> {
        let (mut waited, mut backoff) = (Duration::ZERO, FIRST_PAUSE);
        self.has_indeterminate_attempt = false;
        loop {
            let exchange = self
                .sender
                .send_operation(&self.layout, kind, arguments)
                .await?;
            let wait_max = match exchange.status {
                _ if exchange.status == 429 || exchange.retry_after.is_some() => THROTTLED_WAIT,
                status if is_temporary(status) => ERROR_WAIT,
                409 | 423 => CONFLICT_WAIT,
                _ => Duration::ZERO,
            };
            let pause = exchange.retry_after.unwrap_or_default().max(backoff);
            waited = waited.saturating_add(pause);
            if waited > wait_max {
                return Ok(exchange);
            }
            self.has_indeterminate_attempt |= is_temporary(exchange.status);
            tokio::time::sleep(pause).await;
            backoff = ERROR_WAIT.min(2 * backoff);
        }
    }

    /// Sends a request that should succeed. The caller must check the effect of a write that is redirected.
    pub(super) async fn send_valid_step(
        &mut self,
        kind: ResourceOperation,
        arguments: &ResourceArguments,
    ) -> Result<ResourceExchange, Failure> {
        let mut retries = 0..REDIRECT_RETRIES;
        loop {
            let mut exchange = self.send_step(kind, arguments).await?;
            // A repeated write may be refused because its first attempt has succeeded.
            let is_uncertain = exchange.is_redirect() || self.has_indeterminate_attempt;
            if exchange.is_success() || kind.is_read_only() || !is_uncertain {
                return Ok(exchange);
            }
            let is_post = matches!(kind, Create | RetryCreate);
            if is_post && !exchange.is_redirect() {
                // Without an id, no GET can decide this. The probe starts again with new values.
                let quoted = self.transcript.pop().unwrap_or_default();
                return Err(Failure::Unknown(Reason::new(
                    "unavailable",
                    format!("\n{quoted}"),
                )));
            }
            let has_effect = !is_post && self.find_effect(kind, arguments).await?;
            let leads_to_page = matches!(exchange.status, 302 | 303);
            if has_effect || (leads_to_page && (is_post || retries.next().is_none())) {
                exchange.accept_write();
            }
            if exchange.is_success() || !leads_to_page {
                return Ok(exchange);
            }
            tokio::time::sleep(FIRST_PAUSE).await;
        }
    }

    /// Whether a GET shows the effect of a write. The layout may not be known yet.
    async fn find_effect(
        &mut self,
        kind: ResourceOperation,
        written: &ResourceArguments,
    ) -> Result<bool, Failure> {
        let read = self.send_step(Read, written).await?;
        // The caller reads again, and an error must still quote the write.
        self.transcript.pop();
        if matches!(kind, Delete | DeleteIfMatch) {
            return Ok(ABSENT_STATUSES.contains(&read.status));
        }
        Ok(read.is_success()
            && self
                .layout
                .find_value_field(&read.body, written.value)
                .is_some())
    }

    pub(super) async fn send_step(
        &mut self,
        kind: ResourceOperation,
        arguments: &ResourceArguments,
    ) -> Result<ResourceExchange, Failure> {
        let exchange = self.send_with_retries(kind, arguments).await?;
        let one_line = |text: &str| join(text.split_whitespace(), " ");
        let location = exchange
            .location
            .as_ref()
            .filter(|_| exchange.status >= 300);
        let headers = [("ETag", exchange.etag.as_ref()), ("Location", location)];
        let headers = headers
            .iter()
            .filter_map(|(name, value)| Some(format!(" ({name}: {})", (*value)?)));
        let response = format!(
            "{}{} {}",
            exchange.status,
            join(headers, ""),
            exchange.excerpt()
        );
        let quoted = format!(
            "  > {}\n  < {}",
            one_line(&exchange.request),
            one_line(&response)
        );
        if is_temporary(exchange.status) {
            return Err(Failure::Unknown(Reason::new(
                "unavailable",
                format!("\n{quoted}"),
            )));
        }
        self.transcript.push(quoted);
        // A throttled or broken operation must not be left out as one that the server lacks.
        if exchange.status == 429 {
            let text = format!(
                "the server limits the rate of requests too much; raise that limit for the test\n{}",
                self.transcript.pop().unwrap_or_default()
            );
            return Err(Failure::Refused(Reason::new(
                ResourceOperation::PROBE,
                text,
            )));
        }
        if exchange.status == 500 && !self.subject.is_empty() {
            return Err(self.disagreement("the server returned status 500"));
        }
        Ok(exchange)
    }

    /// Arguments that write a new value to this version.
    pub(super) fn next_version(&mut self, version: &ResourceVersion) -> ResourceArguments {
        self.value_count += 1;
        ResourceArguments {
            value: VALUE_MAX - self.value_count,
            ..version.clone()
        }
    }

    pub(super) fn unused_resource(&mut self) -> ResourceArguments {
        let id = format!("p{}{}", self.value_count, self.name);
        self.next_version(&ResourceVersion {
            id,
            ..ResourceVersion::default()
        })
    }

    /// Fails unless a GET returns this value.
    pub(super) async fn expect_value(
        &mut self,
        expected: &ResourceArguments,
    ) -> Result<ResourceVersion, Failure> {
        let read = self.send_step(Read, expected).await?;
        if !read.is_success()
            || self.layout.read_value(&self.layout.value, &read.body) != expected.value
        {
            let sent = self.layout.offset + expected.value;
            return Err(self.disagreement(&format!(
                "GET does not return {sent}, the last value that was accepted"
            )));
        }
        Ok(ResourceVersion {
            etag: read.etag,
            ..expected.clone()
        })
    }

    pub(super) async fn expect_absence(
        &mut self,
        resource: &ResourceArguments,
    ) -> Result<(), Failure> {
        let read = self.send_step(Read, resource).await?;
        match read.status {
            status if ABSENT_STATUSES.contains(&status) => {
                self.layout.absence = read.error_pattern(&resource.id);
                Ok(())
            }
            _ => Err(self.disagreement("GET does not report a deleted resource as missing")),
        }
    }

    /// Looks for the value in the response to a GET, and returns whether it is there.
    pub(super) async fn locate_value(
        &mut self,
        written: &ResourceArguments,
    ) -> Result<bool, Failure> {
        let read = self.send_step(Read, written).await?;
        let field = self
            .layout
            .find_value_field(&read.body, written.value)
            .filter(|_| read.is_success());
        Ok(field.map(|field| self.layout.value = field).is_some())
    }

    async fn send_creation(&mut self) -> Result<(ResourceArguments, ResourceExchange), Failure> {
        let arguments = self.unused_resource();
        let exchange = self
            .send_valid_step(self.sender.config.creation(), &arguments)
            .await?;
        match exchange.is_success() {
            true => Ok((arguments, exchange)),
            false => Err(self.disagreement(
                "creating a resource must return status 200, 201 or 204, or redirect to it",
            )),
        }
    }

    pub(super) async fn create_resource(&mut self) -> Result<ResourceVersion, Failure> {
        let (mut created, exchange) = self.send_creation().await?;
        if self.sender.config.creation() == Create {
            created.id = exchange
                .created_id(&self.layout.id)
                .ok_or_else(|| self.disagreement("the response has no id"))?;
        }
        self.expect_value(&created).await
    }

    /// Finds the path of a new resource, and its value in the response to a GET.
    pub(super) async fn locate_resources(&mut self) -> Result<(), Failure> {
        let first = match self.send_creation().await {
            Err(Failure::Refused(reason))
                if reason.code == ResourceOperation::PROBE
                    && self.sender.config.idempotency_key =>
            {
                self.layout.quotes_key = true;
                self.send_creation().await?
            }
            result => result?,
        };
        if self.sender.config.creation() == Put {
            self.locate_value(&first.0).await?;
            return self.expect_value(&first.0).await.map(drop);
        }
        // The id of one resource may be equal to another field by chance.
        let second = self.send_creation().await?;
        let mut error = None;
        'candidates: for (source, item) in self.list_item_candidates(&first.1) {
            (self.layout.id, self.layout.item) = (source, item);
            for (arguments, exchange) in [&second, &first] {
                let id = exchange.created_id(&self.layout.id).unwrap_or_default();
                if id.is_empty()
                    || !self
                        .locate_value(&ResourceArguments {
                            id,
                            ..arguments.clone()
                        })
                        .await?
                {
                    error.get_or_insert_with(|| {
                        self.disagreement(
                            "GET does not return a new resource; if its path is wrong, set `item`",
                        )
                    });
                    continue 'candidates;
                }
            }
            return Ok(());
        }
        Err(error
            .unwrap_or_else(|| self.disagreement("the response has neither `Location` nor an id")))
    }

    fn list_item_candidates(&self, created: &ResourceExchange) -> Vec<(IdSource, String)> {
        let config = self.sender.config;
        let stated = config.item.as_ref().map(|item| item.0.clone());
        let (path, query) = config
            .path
            .0
            .split_at(config.path.0.find('?').unwrap_or(config.path.0.len()));
        let paths = match &stated {
            Some(item) => vec![item.clone()],
            None if path.ends_with('/') => {
                vec![format!("{path}{ID}/{query}"), format!("{path}{ID}{query}")]
            }
            None => vec![format!("{path}/{ID}{query}")],
        };
        let location = created.location.as_deref().and_then(split_location);
        let mut candidates =
            Vec::from_iter(location.map(|(item, _)| (IdSource::Location, stated.unwrap_or(item))));
        for pointer in find_id_fields(&created.body)
            .into_iter()
            .take(ID_FIELDS_MAX)
        {
            candidates.extend(
                paths
                    .iter()
                    .map(|item| (IdSource::Field(pointer.clone()), item.clone())),
            );
        }
        candidates
    }
}
