//! Finds the parts of a response that may mean something else than the suite says.
//!
//! A doubt changes no outcome. The history stores it, and a violation must hold under both readings.
//! So a doubt can only turn a violation into a gap, and never into a pass.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::body_pattern::{BodyPattern, is_blank};
use super::body_words::{
    BodyField, MESSAGE_MAX, describe_value, find_failure, has_cluster_word, has_error_word,
    is_prose, list_fields, says_absent,
};
use super::reply::ReplyShape;
use super::{Operation, OperationKind};

/// The most doubts about one answer.
const DOUBTS_MAX: usize = 4;

/// What an answer may mean instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DoubtKind {
    /// The value that was read may stand for no value.
    Absence,
    /// The answer may report an error, after which an update may or may not take effect.
    Failure,
    /// The answer may say that the update had no effect.
    Refusal,
}

/// A part of a response whose meaning the suite does not state.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Doubt {
    /// What it may mean.
    pub kind: DoubtKind,
    /// That part of the response's body.
    pub answer: BodyPattern,
}

#[doc(hidden)]
impl Operation {
    /// The doubts about a response that counts as a success of this operation. `pointer` is where the suite
    /// finds the result or the flag in the body, if it says so.
    pub fn find_doubts(&self, body: &Json, pointer: Option<&str>) -> Vec<Doubt> {
        let doubts = match ReplyShape::of(self.kind()) {
            // A model sees the whole answer.
            _ if self.kind() == OperationKind::Custom => Vec::new(),
            ReplyShape::Data => {
                Vec::from_iter(self.doubt_result(body, pointer.unwrap_or_default()))
            }
            _ => {
                let is_word = |pointer| {
                    body.pointer(pointer)
                        .and_then(message_of)
                        .is_some_and(is_prose)
                };
                self.doubt_update(body, pointer.is_some_and(|pointer| !is_word(pointer)))
            }
        };
        let doubts = doubts.into_iter();
        doubts.map(|doubt| doubt.for_any_key(self)).collect()
    }

    /// What a body may mean that has no valid result of this operation at `pointer`.
    pub fn guess_meaning(&self, body: &Json, pointer: &str) -> Option<Doubt> {
        let pointer = selected_part(pointer);
        let absence = match body.pointer(pointer) {
            Some(value) => is_placeholder(value).then(|| describe_value(pointer, value)),
            None => {
                let missing = pointer.to_owned();
                Some(BodyPattern::Missing { missing }).filter(|gap| gap.matches(body, pointer))
            }
        };
        let failure = find_failure(body, pointer).map(|answer| DoubtKind::Failure.about(answer));
        let absence = absence.filter(|_| self.may_find_nothing());
        let doubt = failure.or(absence.map(|answer| DoubtKind::Absence.about(answer)))?;
        Some(doubt.for_any_key(self))
    }

    /// Whether the operation has a result for an object that does not exist, or is empty.
    fn may_find_nothing(&self) -> bool {
        use OperationKind::{Contains, Count, Dequeue, Drain, Elements, Members, Pop, Read};
        matches!(
            self.kind(),
            Read | Elements | Contains | Members | Count | Dequeue | Drain | Pop
        )
    }

    fn doubt_result(&self, body: &Json, pointer: &str) -> Option<Doubt> {
        use OperationKind::{Count, Dequeue, Generate, Pop, Read};
        let pointer = selected_part(pointer);
        let value = body.pointer(pointer)?;
        let is_error = message_of(value).is_some_and(|text| {
            let is_message =
                is_prose(text) && (text.trim().contains(' ') || has_cluster_word(text));
            (is_message || has_error_word(text)) && !says_absent(value)
        });
        if is_error || (self.kind() == Generate && *value == "") {
            return Some(DoubtKind::Failure.about(describe_value(pointer, value)));
        }
        if !is_placeholder(value) {
            return None;
        }
        if let Some(failure) = find_failure(body, pointer) {
            return Some(DoubtKind::Failure.about(failure));
        }
        let may_be_absent = match self.kind() {
            Read | Dequeue | Pop => !value.is_null(),
            Count => is_number(value, -1),
            _ => false,
        };
        may_be_absent.then(|| DoubtKind::Absence.about(describe_value(pointer, value)))
    }

    /// `has_flag` says whether the suite selects a flag, which then decides about refusals.
    fn doubt_update(&self, body: &Json, has_flag: bool) -> Vec<Doubt> {
        let shape = ReplyShape::of(self.kind());
        let own = [self.key().map(|key| serde_json::json!(key)), self.value()];
        let mut fields = list_fields(body, 2);
        let is_alone = fields.len() <= 2;
        fields.retain(|field| !own.iter().flatten().any(|echo| echo == field.value));
        let is_confirmed = fields.iter().any(BodyField::confirms_success);
        // An error says more than the flag beside it, and the first doubt is the one that is shown.
        fields.sort_by_key(|field| !field.reports_error());
        let classify = |field: &BodyField<'_>| {
            let is_remark = is_confirmed && field.is_message();
            if (field.reports_error() && !is_remark) || field.denies_success(shape) {
                Some(DoubtKind::Failure)
            } else {
                (!has_flag && field.may_refuse(is_alone)).then_some(DoubtKind::Refusal)
            }
        };
        let doubts = fields
            .iter()
            .filter_map(|field| Some(classify(field)?.about(field.to_pattern())));
        let mut distinct = Vec::new();
        for doubt in doubts {
            if distinct.len() < DOUBTS_MAX && !distinct.contains(&doubt) {
                distinct.push(doubt);
            }
        }
        distinct
    }
}

/// The part of a body from which a pointer selects, which for one with `*` is the list before it.
fn selected_part(pointer: &str) -> &str {
    pointer.split("/*").next().unwrap_or_default()
}

fn message_of(value: &Json) -> Option<&str> {
    value.as_str().filter(|text| text.len() <= MESSAGE_MAX)
}

fn is_number(value: &Json, number: i64) -> bool {
    *value == number || value.as_str().and_then(|text| text.parse().ok()) == Some(number)
}

/// Whether servers return such a value in place of a missing one. No workload writes words.
fn is_placeholder(value: &Json) -> bool {
    is_blank(value)
        || is_number(value, 0)
        || is_number(value, -1)
        || message_of(value).is_some_and(|text| is_prose(text) || says_absent(value))
}

impl DoubtKind {
    pub const fn about(self, answer: BodyPattern) -> Doubt {
        Doubt { kind: self, answer }
    }
}

impl Doubt {
    fn for_any_key(self, operation: &Operation) -> Self {
        self.kind.about(self.answer.for_any_key(operation.key()))
    }

    /// Says which line of the suite would state the meaning of this answer to an operation.
    pub fn advise(&self, operation: &str, kind: OperationKind) -> String {
        let (answer, shape) = (&self.answer, ReplyShape::of(kind));
        let add = |option: &str| format!("add `{option}: [{answer}]` to `{operation}`");
        match self.kind {
            DoubtKind::Absence if matches!(answer, BodyPattern::Missing { .. }) => {
                format!(
                    "correct `value`; or if that means no value, {}",
                    add("absent")
                )
            }
            DoubtKind::Absence => format!("if that means no value, {}", add("absent")),
            _ if shape == ReplyShape::Data => format!(
                "if that is an error without an effect, {}, or `absent` if it means no value",
                add("fail")
            ),
            _ if shape.is_refusable() && (answer.is_blank() || self.kind == DoubtKind::Refusal) => {
                format!(
                    "if that means that its precondition failed, {}, or else `info`",
                    add("refused")
                )
            }
            // Users paste this line, and a wrong `fail` would cause false violations.
            _ => format!("{}, or `fail` if that guarantees no effect", add("info")),
        }
    }
}
