//! Finds the outcome of an operation in a response, as the suite describes it.

use hyper::header::HeaderMap;
use serde_json::{Value as Json, json};
use tribunal_results::operation::reply::{ReplyShape, ReplySource};
use tribunal_results::{Answer, Operation, Outcome, Reason};

use super::config::RequestConfig;
use super::variables::{ResponseVariables, parse_body, select_value};
use crate::target::{quote_start, too_deep_reason, unknown};

/// These say nothing about the state of the object: a timeout, wrong routing, throttling,
/// and the codes of gateways for a call that was cut off and may have had its effect.
const NOT_REFUSALS: [u16; 7] = [408, 421, 425, 429, 444, 460, 499];
/// Conflict, Gone and Precondition Failed describe a lock. Other failures may come from a follower or a
/// proxy that does not know it.
const NOT_HELD: [u16; 3] = [409, 410, 412];
/// With Locked, the statuses with which a server refuses an update.
const CONFLICTS: [u16; 4] = [409, 410, 412, 423];
/// The maximum length of a quoted body, in characters.
const QUOTED_MAX: usize = 200;

pub(super) struct HttpReply<'a> {
    pub(super) status: u16,
    /// The path of the request.
    pub(super) path: &'a str,
    pub(super) headers: &'a HeaderMap,
    pub(super) body: &'a [u8],
}

impl HttpReply<'_> {
    fn text(&self) -> String {
        String::from_utf8_lossy(self.body).trim().to_owned()
    }

    fn reason(&self) -> Reason {
        Reason::new(
            format!("status-{}", self.status),
            quote_start(&self.text(), QUOTED_MAX),
        )
    }

    fn select(&self, pointer: &str) -> Result<Json, String> {
        let document = serde_json::from_slice(self.body).unwrap_or_else(|_| self.text().into());
        select_value(&document, pointer).ok_or_else(|| {
            format!(
                "the response body has no value at {pointer}: {}",
                self.reason().text
            )
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StatusMeaning {
    Success,
    Absent,
    Refused,
    Failed,
    /// Only the suite knows which statuses are definite: a 500 or a redirect may follow a write that took effect.
    Unlisted,
}

fn may_be_refusal(status: u16) -> bool {
    (400..500).contains(&status) && !NOT_REFUSALS.contains(&status)
}

impl RequestConfig {
    /// `is_custom` says whether the suite defines the operation.
    fn read_status(&self, operation: &Operation, is_custom: bool, status: u16) -> StatusMeaning {
        let [ok, absent, fail, refused] =
            [&self.ok, &self.absent, &self.fail, &self.refused].map(|it| it.contains(&status));
        let is_refusal = match operation {
            Operation::Release { .. } | Operation::Renew { .. } => {
                absent
                    || (self.absent.is_empty()
                        && self.refused.is_empty()
                        && fail
                        && NOT_HELD.contains(&status))
            }
            _ if is_custom => !(ok || absent || fail) && may_be_refusal(status),
            _ => {
                absent && !fail && status >= 400 && ReplyShape::of(operation.kind()).is_refusable()
            }
        };
        if refused || is_refusal {
            StatusMeaning::Refused
        } else if fail {
            StatusMeaning::Failed
        } else if absent {
            StatusMeaning::Absent
        } else if ok {
            StatusMeaning::Success
        } else {
            StatusMeaning::Unlisted
        }
    }

    /// Whether the outcome depends on the body of a response with this status.
    pub(super) fn needs_body(&self, operation: &Operation, is_custom: bool, status: u16) -> bool {
        match (self.read_status(operation, is_custom, status), &self.answer) {
            // A model sees the body of a refusal.
            (StatusMeaning::Refused, _) => is_custom,
            (StatusMeaning::Success, _) if self.value.is_some() => true,
            (StatusMeaning::Success, Some(answer)) => answer.to_string().contains("body"),
            (StatusMeaning::Success, None) => ReplyShape::of(operation.kind()) == ReplyShape::Data,
            _ => false,
        }
    }

    pub(super) fn selection_source(&self) -> ReplySource {
        ReplySource::Selected {
            has_refusal_status: !self.refused.is_empty()
                || self.fail.iter().any(|it| CONFLICTS.contains(it)),
        }
    }

    pub(super) fn read_response(
        &self,
        operation: &Operation,
        is_custom: bool,
        reply: &HttpReply<'_>,
    ) -> Outcome {
        match self.read_status(operation, is_custom, reply.status) {
            StatusMeaning::Refused if is_custom => Outcome::Fail(Reason::refusal(
                &json!({ "status": reply.status, "body": parse_body(reply.body) }),
            )),
            StatusMeaning::Refused => Outcome::Fail(Reason::new(
                Reason::PRECONDITION_FAILED,
                reply.reason().to_string(),
            )),
            StatusMeaning::Failed => Outcome::Fail(reply.reason()),
            StatusMeaning::Unlisted => unknown(operation, reply.reason()),
            StatusMeaning::Absent => {
                let initial = match operation {
                    Operation::Count { .. } => 0.into(),
                    Operation::Contains { .. } => false.into(),
                    _ => Json::Null,
                };
                operation.read_reply(Some(initial), ReplySource::Acknowledged)
            }
            StatusMeaning::Success => self
                .read_success(operation, reply)
                .unwrap_or_else(|error| unknown(operation, Reason::new("bad-answer", error))),
        }
    }

    fn read_success(
        &self,
        operation: &Operation,
        reply: &HttpReply<'_>,
    ) -> Result<Outcome, String> {
        let mut source = self.selection_source();
        if let Some(pointer) = &self.value {
            let value = reply.select(pointer)?;
            if self.answer.is_none() {
                return Ok(operation.read_reply(Some(value), source));
            }
            // The data comes from `answer`, so the value must decide by itself.
            match operation.read_reply(
                Some(value),
                ReplySource::Selected {
                    has_refusal_status: false,
                },
            ) {
                Outcome::Ok(_) => source = ReplySource::Acknowledged,
                other => return Ok(other),
            }
        }
        let Some(template) = &self.answer else {
            return Ok(read_whole_body(operation, reply.body));
        };
        let variables = ResponseVariables {
            path: reply.path,
            headers: reply.headers,
            body: parse_body(reply.body),
        };
        let mut answer = template.clone();
        variables.fill_answer(&mut answer)?;
        if answer == *template {
            source = ReplySource::Acknowledged;
        }
        Ok(operation.read_reply(Some(answer), source))
    }
}

/// Without `value` and `answer`, the status confirms an update, and the body is the result of any other operation.
fn read_whole_body(operation: &Operation, body: &[u8]) -> Outcome {
    if ReplyShape::of(operation.kind()) != ReplyShape::Data {
        return Outcome::Ok(Answer::Done);
    }
    match serde_json::from_slice(body) {
        Err(error) if error.to_string().starts_with("recursion limit") => {
            unknown(operation, too_deep_reason())
        }
        parsed => {
            let value = parsed.unwrap_or_else(|_| parse_body(body));
            operation.read_reply(Some(value), ReplySource::Acknowledged)
        }
    }
}
