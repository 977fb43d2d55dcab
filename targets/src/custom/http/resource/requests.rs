//! The request of each operation on a resource, and what its response means.

use std::time::{Duration, SystemTime};

use serde::Deserialize;
use serde_json::{Value as Json, json};
use tribunal_results::operation::client_failure::ClientFailure;
use tribunal_results::operation::resource::ResourceOperation::{self, *};
use tribunal_results::text::unquoted;
use tribunal_results::{Operation, Reason, template};

use super::layout::{IdSource, ResourceLayout, VALUE_MAX, split_location, text_at};
use crate::custom::http::config::HeaderTemplates;
use crate::custom::http::connection::{BodyState, HttpResponse};
use crate::custom::http::pages::find_continuation;
use crate::custom::http::resource_config::{ID, ResourceConfig};
use crate::custom::http::sender::{RequestSender, RequestTemplate};
use crate::custom::http::variables::ResponseVariables;
use crate::target::{Failure, quote_start};

/// The maximum length of a body in an error.
const QUOTED_MAX: usize = 300;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ResourceArguments {
    pub(super) id: String,
    pub(super) value: u64,
    pub(super) etag: Option<String>,
    pub(super) old: Json,
}

/// A request with its response.
pub(super) struct ResourceExchange {
    /// For messages. Variables of the login are not filled in.
    pub(super) request: String,
    pub(super) status: u16,
    pub(super) etag: Option<String>,
    pub(super) location: Option<String>,
    /// Whether the request has succeeded. Status 202 promises nothing.
    is_success: bool,
    /// How long the server asks the client to wait.
    pub(super) retry_after: Option<Duration>,
    /// Whether a list announces a further page.
    has_more: bool,
    pub(super) body: Json,
}

pub(super) struct ResourceSender<'a> {
    pub(super) sender: &'a mut RequestSender,
    pub(super) config: &'a ResourceConfig,
    pub(super) process: u64,
}

impl ResourceConfig {
    /// The method, path and body of an operation.
    fn request_parts<'a>(
        &'a self,
        layout: &'a ResourceLayout,
        kind: ResourceOperation,
    ) -> (&'a str, &'a str, Option<&'a str>) {
        let (path, body) = (self.path.0.as_str(), Some(self.body.0.as_str()));
        match kind {
            Create | RetryCreate => ("POST", path, body),
            Put | PutIfAbsent if self.creation() == Put => ("PUT", path, body),
            Put | PutIfAbsent | Update | UpdateIfMatch => {
                let body = self.update_body.as_ref().unwrap_or(&self.body);
                (layout.update_method, &layout.item, Some(&body.0))
            }
            Read | ReadIfChanged => ("GET", &layout.item, None),
            Delete | DeleteIfMatch => ("DELETE", &layout.item, None),
            List => {
                let parent = path.split_once(ID).and_then(|(start, _)| start.rfind('/'));
                let parent = parent.map_or(path, |end| &path[..end.max(1)]);
                (
                    "GET",
                    self.list.as_ref().map_or(parent, |list| &list.0),
                    None,
                )
            }
        }
    }

    const fn condition_header(
        &self,
        kind: ResourceOperation,
    ) -> Option<(&'static str, &'static str)> {
        match kind {
            // Some servers accept only a UUID.
            Create | RetryCreate if self.idempotency_key => Some((
                "Idempotency-Key",
                "00000000-0000-4000-8000-000{{args.value}}",
            )),
            PutIfAbsent => Some(("If-None-Match", "*")),
            ReadIfChanged => Some(("If-None-Match", "{{args.etag}}")),
            UpdateIfMatch | DeleteIfMatch => Some(("If-Match", "{{args.etag}}")),
            _ => None,
        }
    }
}

impl ResourceSender<'_> {
    /// Whether a GET shows the effect of a write. If not, the write may still have had one.
    ///
    /// Values are unique, so no other write can have stored this one. Another client may have deleted
    /// the resource, but the model lets the deletion of a missing resource succeed.
    pub(super) async fn confirm_write(
        &mut self,
        layout: &ResourceLayout,
        (kind, arguments): (ResourceOperation, &ResourceArguments),
        write: &ResourceExchange,
    ) -> bool {
        let id = match kind {
            Create | RetryCreate => write.created_id(&layout.id),
            _ => Some(arguments.id.clone()),
        };
        let Some(id) = id else { return false };
        let written = ResourceArguments {
            id,
            ..arguments.clone()
        };
        let read = self.send_operation(layout, Read, &written).await;
        read.and_then(|read| read.to_result(layout, Read, &written))
            .is_ok_and(|result| match kind {
                Delete | DeleteIfMatch => result["value"].is_null(),
                _ => result["value"] == written.value,
            })
    }

    pub(super) async fn send_operation(
        &mut self,
        layout: &ResourceLayout,
        kind: ResourceOperation,
        arguments: &ResourceArguments,
    ) -> Result<ResourceExchange, Failure> {
        if arguments.value > VALUE_MAX {
            let text = format!("a run can write at most {VALUE_MAX} values");
            return Err(Failure::not_sent(
                ClientFailure::InvalidRequest.describe(text),
            ));
        }
        let (method, path, body) = self.config.request_parts(layout, kind);
        let (mut headers, mut shown) = (HeaderTemplates::new(), format!("{method} {path}"));
        if let Some((name, text)) = self.config.condition_header(kind) {
            let quote = if layout.quotes_key && method == "POST" {
                "\""
            } else {
                ""
            };
            let text = format!("{quote}{text}{quote}");
            headers.insert(name.into(), text.clone());
            shown += &format!(" ({name}: {text})");
        }
        if let Some(body) = body {
            let mut common = self.sender.endpoint.api.headers.keys();
            if !common.any(|name| name.eq_ignore_ascii_case("content-type")) {
                let is_json = body.trim_start().starts_with(['{', '[']) && !body.starts_with("{{");
                let media_type = if is_json {
                    "application/json"
                } else {
                    "text/plain"
                };
                headers.insert("Content-Type".into(), media_type.into());
            }
            shown += &format!(" {}", quote_start(body, QUOTED_MAX));
        }
        let values = json!({ "id": arguments.id, "value": layout.offset + arguments.value, "etag": arguments.etag });
        let shown =
            template::substitute(&shown, |name| text_at(&values, &name.replace("args.", "/")));
        let operation = Operation::custom(kind.to_string(), values);
        let template = RequestTemplate {
            method,
            path,
            body,
            headers: Some(&headers),
            operation: Some(&operation),
            process: self.process,
        };
        self.send_template(layout, (kind, shown), template).await
    }

    async fn send_template(
        &mut self,
        layout: &ResourceLayout,
        (kind, shown): (ResourceOperation, String),
        template: RequestTemplate<'_>,
    ) -> Result<ResourceExchange, Failure> {
        let request = self.sender.build_request(template, None)?;
        let (path, response) = self.sender.send_request(request).await?;
        if response.status == 401 {
            self.sender.expire_login(response.status)?;
        }
        let needs_body = match kind {
            Create | RetryCreate => {
                response.status < 400 && matches!(layout.id, IdSource::Field(_))
            }
            _ => kind.is_read_only() && matches!(response.status, 200..300 | 400 | 403),
        };
        if needs_body {
            response.confirm_body()?;
        }
        Ok(ResourceExchange::new(
            layout,
            (kind, shown),
            &path,
            &response,
        ))
    }
}

/// A number of seconds, or a date (RFC 9110, 10.2.3).
fn parse_retry_after(text: &str, now: SystemTime) -> Option<Duration> {
    if let Ok(seconds) = text.parse() {
        return Duration::try_from_secs_f64(seconds).ok();
    }
    let date = httpdate::parse_http_date(text).ok()?;
    Some(date.duration_since(now).unwrap_or_default())
}

/// The words of a text that are the same for all resources.
fn keep_fixed_words(text: &str, id: &str) -> String {
    let text = if id.is_empty() {
        text.into()
    } else {
        text.replace(id, "0")
    };
    let words = text.split(|c: char| !c.is_alphanumeric() && c != '-');
    words
        .filter(|word| !word.contains(char::is_numeric))
        .collect()
}

impl ResourceExchange {
    #[expect(
        clippy::disallowed_methods,
        reason = "`Retry-After` may be a calendar date"
    )]
    fn new(
        layout: &ResourceLayout,
        (kind, request): (ResourceOperation, String),
        path: &str,
        response: &HttpResponse,
    ) -> Self {
        let (status, parts) = (response.status, ResponseVariables::new(path, response));
        // Only its whole body shows whether the response to a write describes a later write.
        let has_usable_etag = kind.is_read_only() || response.body_state == BodyState::Complete;
        let header = |name: &str| text_at(&parts.find_value(name)?, "");
        Self {
            request,
            status,
            etag: header("header.ETag").filter(|_| has_usable_etag),
            location: header("header.Location"),
            is_success: matches!(status, 200 | 201 | 203..=205) || (kind == List && status == 206),
            // Some rate limiters add this header to every response.
            retry_after: header("header.Retry-After")
                .filter(|_| matches!(status, 429 | 503))
                .and_then(|text| parse_retry_after(&text, SystemTime::now())),
            has_more: kind == List
                && (response.is_partial()
                    || find_continuation(&parts, "", &layout.list.items).is_some()),
            body: parts.body,
        }
    }

    pub(super) const fn is_success(&self) -> bool {
        self.is_success
    }

    pub(super) const fn is_redirect(&self) -> bool {
        matches!(self.status, 300..=303 | 307 | 308)
    }

    /// Counts a write as a success despite its status. The ETag of such a response may be that of any version.
    pub(super) fn accept_write(&mut self) {
        (self.is_success, self.etag) = (true, None);
    }

    pub(super) fn excerpt(&self) -> String {
        match &self.body {
            Json::Null => String::new(),
            body => quote_start(&unquoted(body), QUOTED_MAX),
        }
    }

    /// Tells errors with the same status apart, since some servers report a missing resource with 400 or 403.
    pub(super) fn error_pattern(&self, id: &str) -> (u16, String) {
        (self.status, keep_fixed_words(&self.excerpt(), id))
    }

    /// The response to a write may show a later write, and then has the ETag of that.
    fn has_own_etag(&self, layout: &ResourceLayout, written: u64) -> bool {
        let shown = layout.read_value(&layout.value, &self.body).as_u64();
        layout.has_write_etags && shown.is_none_or(|shown| shown == written)
    }

    pub(super) fn created_id(&self, source: &IdSource) -> Option<String> {
        match source {
            IdSource::Location => Some(split_location(self.location.as_ref()?)?.1),
            IdSource::Field(pointer) => text_at(&self.body, pointer),
        }
    }

    pub(super) fn to_result(
        &self,
        layout: &ResourceLayout,
        kind: ResourceOperation,
        arguments: &ResourceArguments,
    ) -> Result<Json, Failure> {
        let lacks = |part: &str| {
            Failure::bad_answer(format!("the response has no {part}: {}", self.excerpt()))
        };
        let mut result = match (kind, self.status) {
            (Read | ReadIfChanged, status)
                if matches!(status, 404 | 410)
                    || (status >= 400 && self.error_pattern(&arguments.id) == layout.absence) =>
            {
                return Ok(json!({ "value": null }));
            }
            (ReadIfChanged, 304) => {
                let mut result = json!({ "status": 304, "value": arguments.old });
                if self.etag.is_some() && self.etag != arguments.etag {
                    result["current_etag"] = json!(self.etag);
                }
                return Ok(result);
            }
            _ if !self.is_success() => return Err(self.to_failure(kind)),
            (Read | ReadIfChanged, _) => {
                json!({ "value": layout.read_value(&layout.value, &self.body) })
            }
            (List, _) => {
                let mut result = layout
                    .read_list(&self.body, &arguments.id)
                    .ok_or_else(|| lacks("list"))?;
                if self.has_more {
                    result["more"] = true.into();
                }
                return Ok(result);
            }
            (Create | RetryCreate, _) => {
                return Ok(
                    json!({ "id": self.created_id(&layout.id).ok_or_else(|| lacks("id"))? }),
                );
            }
            (Put | PutIfAbsent | Update | UpdateIfMatch, _)
                if self.has_own_etag(layout, arguments.value) =>
            {
                json!({ "value": arguments.value })
            }
            _ => return Ok(json!({})),
        };
        if let Some(etag) = &self.etag {
            result["etag"] = etag.as_str().into();
        }
        Ok(result)
    }

    /// Only a refusal says something about the resource. A conflict may be one between transactions.
    fn to_failure(&self, kind: ResourceOperation) -> Failure {
        let refusal = |status: u16| Failure::Refused(Reason::refusal(&json!({ "status": status })));
        let reason = Reason::new(format!("status-{}", self.status), self.excerpt());
        match (kind, self.status) {
            (Update | UpdateIfMatch | Delete | DeleteIfMatch, 404 | 410) => refusal(404),
            (PutIfAbsent | UpdateIfMatch | DeleteIfMatch, 412) => refusal(412),
            (_, 401 | 409 | 412 | 421 | 423 | 425 | 428 | 429) => Failure::Refused(reason),
            // Even after the write, some servers answer an exception with 400, and gateways a timeout with 408 or 503.
            _ => Failure::Unknown(reason),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_a_delay_or_a_date() {
        let now = httpdate::parse_http_date("Fri, 31 Dec 1999 23:59:50 GMT").unwrap();
        for (text, seconds) in [
            ("120", Some(120)),
            ("Fri, 31 Dec 1999 23:59:59 GMT", Some(9)),
            ("Fri, 31 Dec 1999 23:00:00 GMT", Some(0)),
            ("Friday, 31-Dec-99 23:59:59 GMT", Some(9)),
            ("Fri Dec 31 23:59:59 1999", Some(9)),
            ("-1", None),
            ("1e99", None),
            ("soon", None),
        ] {
            assert_eq!(
                parse_retry_after(text, now),
                seconds.map(Duration::from_secs),
                "{text}"
            );
        }
    }
}
