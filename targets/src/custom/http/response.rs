//! Finds the outcome of an operation in a response, as the suite describes it.

use hyper::header::HeaderMap;
use serde_json::{Value as Json, json};
use tribunal_results::operation::body_pattern::BodyPattern;
use tribunal_results::operation::body_words::{find_failure, is_about_cluster};
use tribunal_results::operation::doubt::{Doubt, DoubtKind};
use tribunal_results::operation::reply::{ReplyShape, ReplySource};
use tribunal_results::{Answer, Operation, OperationKind, Outcome, Reason};

use super::config::RequestConfig;
use super::fill::{fill_pointer, plain_name, sole_variable};
use super::response_list::{BodyRule, ResponseList};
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
const BAD_ANSWER: &str = "bad-answer";

/// What a response says about its operation.
pub(super) struct ResponseReading {
    pub(super) outcome: Outcome,
    /// The parts of the body whose meaning the suite does not state.
    pub(super) doubts: Vec<Doubt>,
}

impl From<Outcome> for ResponseReading {
    fn from(outcome: Outcome) -> Self {
        Self {
            outcome,
            doubts: Vec::new(),
        }
    }
}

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

    pub(super) fn reason(&self) -> Reason {
        Reason::new(
            format!("status-{}", self.status),
            quote_start(&self.text(), QUOTED_MAX),
        )
    }

    /// The body as JSON, or else as text. An empty body is an empty text.
    fn document(&self) -> Json {
        serde_json::from_slice(self.body).unwrap_or_else(|_| self.text().into())
    }

    fn select(&self, pointer: &str) -> Result<Json, String> {
        select_value(&self.document(), pointer).ok_or_else(|| {
            format!(
                "the response body has no value at {pointer}: {}",
                self.reason().text
            )
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResponseMeaning {
    Success,
    Absent,
    Refused,
    Failed,
    /// Only the suite knows which statuses are definite: a 500 or a redirect may follow a write that took effect.
    Indeterminate,
}

fn may_be_refusal(status: u16) -> bool {
    (400..500).contains(&status) && !NOT_REFUSALS.contains(&status)
}

impl RequestConfig {
    /// `is_custom` says whether the suite defines the operation.
    fn read_status(&self, operation: &Operation, is_custom: bool, status: u16) -> ResponseMeaning {
        let [absent, fail, refused, info] = self
            .response_lists()
            .map(|(_, list)| list.has_status(status));
        let ok = self.ok.contains(&status);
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
        if info {
            ResponseMeaning::Indeterminate
        } else if refused || is_refusal {
            ResponseMeaning::Refused
        } else if fail {
            ResponseMeaning::Failed
        } else if absent {
            ResponseMeaning::Absent
        } else if ok {
            ResponseMeaning::Success
        } else {
            ResponseMeaning::Indeterminate
        }
    }

    /// The patterns of a list that apply to responses with this status.
    fn patterns_for<'a>(
        &'a self,
        list: &'a ResponseList,
        status: u16,
    ) -> impl Iterator<Item = &'a BodyPattern> {
        let applies = move |rule: &&BodyRule| match rule.status {
            Some(own) => own == status,
            None => self.ok.contains(&status),
        };
        list.bodies().filter(applies).map(|rule| &rule.pattern)
    }

    fn has_patterns_for(&self, status: u16) -> bool {
        let mut lists = self.response_lists().into_iter();
        lists.any(|(_, list)| self.patterns_for(list, status).next().is_some())
    }

    /// The meaning that the suite gives to the body of a response. If it gives several, the one that claims
    /// least applies.
    pub(super) fn read_listed_body(
        &self,
        operation: &Operation,
        reply: &HttpReply<'_>,
    ) -> Result<Option<ResponseMeaning>, String> {
        if !self.has_patterns_for(reply.status) {
            return Ok(None);
        }
        let (body, mut hidden_error) = (reply.document(), None);
        for (list, meaning) in [
            (&self.info, ResponseMeaning::Indeterminate),
            (&self.fail, ResponseMeaning::Failed),
            (&self.refused, ResponseMeaning::Refused),
            (&self.absent, ResponseMeaning::Absent),
        ] {
            for pattern in self.patterns_for(list, reply.status) {
                let pointer = fill_pointer(pattern.pointer(), operation)?;
                if !pattern.matches(&body, &pointer) {
                    continue;
                }
                if meaning != ResponseMeaning::Absent {
                    return Ok(Some(meaning));
                }
                // Errors lack fields too, have default values in the others, and may not find a leader.
                let is_hidden = |error: &BodyPattern| {
                    pattern.is_blank() || (is_about_cluster(error) && !is_about_cluster(pattern))
                };
                match find_failure(&body, &pointer).filter(is_hidden) {
                    Some(error) => hidden_error = Some(error),
                    None => return Ok(Some(meaning)),
                }
            }
        }
        match hidden_error {
            Some(error) => Err(describe_error(operation, error)),
            None => Ok(None),
        }
    }

    /// Whether the outcome depends on the body of a response with this status.
    pub(super) fn needs_body(&self, operation: &Operation, is_custom: bool, status: u16) -> bool {
        match (self.read_status(operation, is_custom, status), &self.answer) {
            _ if self.has_patterns_for(status) => true,
            // A model sees the body of a refusal.
            (ResponseMeaning::Refused, _) => is_custom,
            (ResponseMeaning::Success, _) if self.value.is_some() => true,
            (ResponseMeaning::Success, Some(answer)) => answer.to_string().contains("body"),
            (ResponseMeaning::Success, None) => {
                ReplyShape::of(operation.kind()) == ReplyShape::Data
            }
            _ => false,
        }
    }

    pub(super) fn selection_source(&self) -> ReplySource {
        ReplySource::Selected {
            has_refusal_status: !self.refused.is_empty()
                || self
                    .fail
                    .statuses()
                    .any(|status| CONFLICTS.contains(&status)),
        }
    }

    pub(super) fn read_response(
        &self,
        operation: &Operation,
        is_custom: bool,
        reply: &HttpReply<'_>,
    ) -> ResponseReading {
        let meaning = match self.read_listed_body(operation, reply) {
            Ok(Some(ResponseMeaning::Absent))
                if ReplyShape::of(operation.kind()).is_refusable() =>
            {
                ResponseMeaning::Refused
            }
            Ok(Some(meaning)) => meaning,
            Ok(None) => self.read_status(operation, is_custom, reply.status),
            Err(error) => return unknown(operation, Reason::new(BAD_ANSWER, error)).into(),
        };
        let outcome = match meaning {
            ResponseMeaning::Refused if is_custom => Outcome::Fail(Reason::refusal(
                &json!({ "status": reply.status, "body": parse_body(reply.body) }),
            )),
            ResponseMeaning::Refused => Outcome::Fail(Reason::new(
                Reason::PRECONDITION_FAILED,
                reply.reason().to_string(),
            )),
            ResponseMeaning::Failed => Outcome::Fail(reply.reason()),
            ResponseMeaning::Indeterminate => unknown(operation, reply.reason()),
            ResponseMeaning::Absent => {
                let initial = match operation {
                    Operation::Count { .. } => 0.into(),
                    Operation::Contains { .. } => false.into(),
                    _ => Json::Null,
                };
                operation.read_reply(Some(initial), ReplySource::Acknowledged)
            }
            ResponseMeaning::Success => return self.read_unlisted_body(operation, reply),
        };
        outcome.into()
    }

    /// Takes a body literally, and notes what else it may mean.
    fn read_unlisted_body(&self, operation: &Operation, reply: &HttpReply<'_>) -> ResponseReading {
        let mut outcome = self
            .read_success(operation, reply)
            .unwrap_or_else(|error| unknown(operation, Reason::new(BAD_ANSWER, error)));
        let mut doubts = Vec::new();
        if operation.kind() != OperationKind::Custom {
            let pointer = self.result_pointer(operation);
            match &mut outcome {
                Outcome::Ok(_) if self.may_doubt(operation, reply, pointer.is_some()) => {
                    doubts = operation.find_doubts(&reply.document(), pointer.as_deref());
                }
                Outcome::Fail(reason) | Outcome::Info(reason) if reason.code == BAD_ANSWER => {
                    let pointer = pointer.unwrap_or_default();
                    if let Some(guess) = operation.guess_meaning(&reply.document(), &pointer) {
                        reason.text =
                            format!("{}; {}", describe_guess(operation, &guess), reason.text);
                        doubts.push(guess);
                    }
                }
                _ => {}
            }
        }
        ResponseReading { outcome, doubts }
    }

    /// The place of the result or the flag in the body, if the suite names one.
    fn result_pointer(&self, operation: &Operation) -> Option<String> {
        if let Some(pointer) = &self.value {
            return fill_pointer(pointer, operation).ok();
        }
        let variable = plain_name(sole_variable(self.answer.as_ref()?.as_str()?)?);
        Some(variable.strip_prefix("body")?.replace('.', "/"))
    }

    fn may_doubt(&self, operation: &Operation, reply: &HttpReply<'_>, has_pointer: bool) -> bool {
        let shape = ReplyShape::of(operation.kind());
        if reply.body.trim_ascii().is_empty() {
            // An empty body is the usual confirmation, unless the suite knows no other kind of response.
            shape.is_refusable() && self.refused.is_empty() && self.fail.is_empty()
        } else {
            shape != ReplyShape::Data || has_pointer || self.answer.is_none()
        }
    }

    fn read_success(
        &self,
        operation: &Operation,
        reply: &HttpReply<'_>,
    ) -> Result<Outcome, String> {
        let mut source = self.selection_source();
        if let Some(pointer) = &self.value {
            let value = reply.select(&fill_pointer(pointer, operation)?)?;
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

/// Names a part of a body, and the line that would state its meaning.
fn describe_guess(operation: &Operation, guess: &Doubt) -> String {
    let advice = guess.advise(operation.name(), operation.kind());
    format!("got {} ({advice})", guess.answer.describe())
}

/// The same for the part of a body that reports an error.
pub(super) fn describe_error(operation: &Operation, error: BodyPattern) -> String {
    describe_guess(operation, &DoubtKind::Failure.about(error))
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
