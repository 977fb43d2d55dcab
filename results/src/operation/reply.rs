//! What a system's reply to an operation means. HTTP clients, adapters and scripts share this reading.

use serde_json::{Map, Value as Json};

use super::{Answer, LockGrant, Operation, OperationKind, Outcome, Reason};
use crate::Scalar;
use crate::text::clip;

/// The maximum length of a quoted value, in characters.
const QUOTED_MAX: usize = 200;
/// Fields that say whether a request has worked. Like all words here, they can only make a reply unclear.
#[rustfmt::skip]
const OUTCOME_FIELDS: [&str; 8] = ["ok", "success", "succeeded", "accepted", "applied", "swapped", "released", "renewed"];
/// The same for a request for a lock. After a release, they are rightly false.
const GRANT_FIELDS: [&str; 3] = ["acquired", "granted", "locked"];
const ERROR_FIELDS: [&str; 2] = ["error", "errors"];
/// The only words that confirm an update, unless refusals have a status.
#[rustfmt::skip]
pub(super) const CONFIRMATIONS: [&str; 9] = ["ok", "success", "done", "created", "updated", "stored", "added", "removed", "deleted"];

/// Which replies confirm an operation, which refuse it, and which data they carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyShape {
    /// The result itself, so that no value is a flag.
    Data,
    /// The acknowledgement of an update that every state of the object allows.
    Update,
    /// Like `Update`, but a boolean says whether the set has changed.
    SetUpdate,
    /// A flag that says whether the state of the object allowed the update.
    Conditional,
    /// Like `Conditional`, or else a token and a lease.
    Grant,
}

impl ReplyShape {
    pub const fn of(kind: OperationKind) -> Self {
        use OperationKind as K;
        match kind {
            K::Read
            | K::Elements
            | K::Contains
            | K::Members
            | K::Count
            | K::Dequeue
            | K::Drain
            | K::Pop
            | K::Generate
            | K::Balances
            | K::Advance
            | K::Rows
            | K::Txn
            | K::TableTxn
            | K::Request
            | K::Custom => Self::Data,
            K::Write | K::Append | K::Increment | K::Enqueue | K::Push => Self::Update,
            K::Add | K::Remove => Self::SetUpdate,
            K::Cas | K::Release | K::ReleasePermits | K::GuardedWrite | K::Transfer => {
                Self::Conditional
            }
            K::Acquire | K::TryAcquire | K::Renew | K::AcquirePermits => Self::Grant,
        }
    }

    /// Whether a correct system refuses the operation in some states of its object.
    pub const fn is_refusable(self) -> bool {
        matches!(self, Self::Conditional | Self::Grant)
    }
}

/// What is known about a reply before its value is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplySource {
    /// An adapter's `ok`, or a status that the suite lists as a success. Null stands for no value.
    Acknowledged,
    /// A part of a response that the suite selects.
    Selected {
        /// Whether the suite names a status for refusals, so that the value need not be a flag.
        has_refusal_status: bool,
    },
}

/// What a reply says about the effect of an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    Confirmed,
    Refused,
    Unclear,
}

#[doc(hidden)]
impl Operation {
    /// Whether a correct system serves this operation in every state of its object. A set may refuse to remove
    /// an element that it lacks.
    pub fn is_unconditional(&self) -> bool {
        use OperationKind::{Add, Custom, TableTxn, Txn};
        let kind = self.kind();
        ReplyShape::of(kind) == ReplyShape::Update
            || kind == Add
            || (self.is_read_only() && !matches!(kind, Txn | TableTxn | Custom))
    }

    /// The outcome of this operation, given the value of a reply that reports no error.
    pub fn read_reply(&self, value: Option<Json>, source: ReplySource) -> Outcome {
        let shape = ReplyShape::of(self.kind());
        let shown = value.as_ref().unwrap_or(&Json::Null);
        let quote = || clip(&shown.to_string(), QUOTED_MAX).into_owned();
        match self.read_effect(shown, source) {
            Effect::Confirmed => {}
            Effect::Refused => {
                return Outcome::Fail(Reason::new(Reason::PRECONDITION_FAILED, quote()));
            }
            Effect::Unclear => {
                let text = format!(
                    "{} neither confirms nor refuses the {}",
                    quote(),
                    self.kind()
                );
                return Outcome::Info(Reason::new(Reason::AMBIGUOUS_ANSWER, text));
            }
        }
        let answer = match shape {
            ReplyShape::Grant if parse_flag(shown).is_some() => Ok(Answer::Done),
            _ => self.parse_answer(value.map(|it| self.normalize(it))),
        };
        answer.map_or_else(|error| self.unreadable(error), Outcome::Ok)
    }

    /// The reply reported no error, so an update may have taken effect.
    fn unreadable(&self, error: String) -> Outcome {
        let reason = Reason::new("bad-answer", error);
        if self.kind().mutates() {
            Outcome::Info(reason)
        } else {
            Outcome::Fail(reason)
        }
    }

    fn read_effect(&self, value: &Json, source: ReplySource) -> Effect {
        use Effect::{Confirmed, Refused, Unclear};
        use ReplyShape::{Conditional, Data, Grant, SetUpdate, Update};
        let confirmed_if = |is_clear: bool| if is_clear { Confirmed } else { Unclear };
        let is_acknowledged = source == ReplySource::Acknowledged;
        let is_zero = *value == 0 || *value == "0";
        let has_refusal_status = source
            == ReplySource::Selected {
                has_refusal_status: true,
            };
        let fields = value.as_object().into_iter().flat_map(Map::values);
        let has_denial = fields
            .chain(value.as_array().into_iter().flatten())
            .any(|it| *it == false);
        let terms = || {
            ["token", "lease_ms"]
                .into_iter()
                .filter_map(|it| value.get(it))
        };
        match (ReplyShape::of(self.kind()), parse_flag(value)) {
            (Data, _) | (_, Some(true)) => Confirmed,
            _ if value.is_null() => confirmed_if(is_acknowledged),
            (shape, _) if reports_failure(value, shape) => Unclear,
            // This may mean "not stored", but also "not new".
            (Update, Some(false)) if !is_zero => Unclear,
            // Adapters pass on what their libraries return, such as the number of new fields.
            (Update | SetUpdate, _) if is_acknowledged => Confirmed,
            (Update | SetUpdate, Some(false)) => Unclear,
            // A library may return a count of changes, or an error code.
            (Conditional, _) if is_zero && is_acknowledged => Unclear,
            _ if is_zero && self.may_leave_zero() => Unclear,
            (_, Some(false)) => Refused,
            _ if is_empty_list(value) => Unclear,
            (Grant, _) if !is_acknowledged && terms().map(Json::is_null).min() == Some(true) => {
                Unclear
            }
            _ if has_refusal_status => Confirmed,
            (Update | SetUpdate, None) => {
                let mut statuses = ["status", "result"].iter().filter_map(|it| value.get(it));
                let may_be_error = |it| self.may_be_error(it);
                confirmed_if(!(has_denial || may_be_error(value) || statuses.any(may_be_error)))
            }
            (Grant, None) if terms().any(|it| !it.is_null()) => {
                confirmed_if(is_acknowledged || !(has_denial || terms().any(Json::is_null)))
            }
            (Conditional | Grant, None) => confirmed_if(is_acknowledged && !has_denial),
        }
    }

    /// Whether a value may name an error, and not be a version or the object's new state.
    fn may_be_error(&self, value: &Json) -> bool {
        match value {
            _ if self.value().as_ref() == Some(value) => false,
            Json::Number(number) => {
                number.as_f64() < Some(0.0) && self.kind() != OperationKind::Increment
            }
            Json::String(text) => {
                !text.contains(|it: char| it.is_ascii_digit())
                    && !CONFIRMATIONS.iter().any(|it| text.eq_ignore_ascii_case(it))
            }
            _ => false,
        }
    }

    /// Whether 0 may be the state of the object, and not a count of changes.
    fn may_leave_zero(&self) -> bool {
        match self {
            Self::Cas { from, to, .. } => [from, to].contains(&&Scalar::Int(0)),
            Self::GuardedWrite { value, .. } => *value == Scalar::Int(0),
            Self::Transfer { .. } | Self::AcquirePermits { .. } | Self::ReleasePermits { .. } => {
                true
            }
            _ => false,
        }
    }

    /// Converts a value to its form in histories.
    fn normalize(&self, mut value: Json) -> Json {
        match (self, &mut value) {
            (Self::Custom { .. } | Self::Generate { .. }, _) => {}
            (Self::Count { .. }, count) => restore_number(count),
            (Self::Contains { .. }, flag) => {
                *flag = parse_flag(flag).map_or(flag.clone(), Json::Bool)
            }
            (Self::Balances { .. }, Json::Array(accounts)) => {
                let pairs = accounts.iter_mut().filter_map(Json::as_array_mut);
                pairs.flatten().for_each(restore_number);
            }
            (_, Json::Object(fields)) => fields.values_mut().for_each(restore_number),
            _ => {}
        }
        if let (Self::Renew { token, .. }, Json::Object(fields)) = (self, &mut value)
            && *token != LockGrant::NO_TOKEN
        {
            fields.retain(|_, it| !it.is_null());
            fields.entry("token").or_insert((*token).into());
        }
        value
    }
}

/// Whether a field of the reply contradicts its success.
fn reports_failure(value: &Json, shape: ReplyShape) -> bool {
    value
        .as_object()
        .into_iter()
        .flatten()
        .any(|(name, field)| {
            let is_unset = field.is_null() || parse_flag(field) == Some(false);
            if ERROR_FIELDS
                .iter()
                .any(|known| name.eq_ignore_ascii_case(known))
            {
                !(is_unset || *field == "" || is_empty_list(field))
            } else {
                is_unset && is_outcome_field(name, shape)
            }
        })
}

/// Whether a field of this name says if the request has worked.
pub(super) fn is_outcome_field(name: &str, shape: ReplyShape) -> bool {
    let is_in = |names: &[&str]| names.iter().any(|known| name.eq_ignore_ascii_case(known));
    is_in(&OUTCOME_FIELDS) || (shape == ReplyShape::Grant && is_in(&GRANT_FIELDS))
}

fn is_empty_list(value: &Json) -> bool {
    value.as_array().is_some_and(Vec::is_empty)
}

/// Systems say whether an update took effect with a boolean, or with the number of changed rows.
pub(super) fn parse_flag(value: &Json) -> Option<bool> {
    match value {
        Json::Bool(flag) => Some(*flag),
        _ if *value == 1 || *value == "1" => Some(true),
        _ if *value == 0 || *value == "0" => Some(false),
        Json::String(text) => text.to_ascii_lowercase().parse().ok(),
        _ => None,
    }
}

/// Replaces the text of an integer by that integer.
pub fn restore_number(value: &mut Json) {
    if let Some(text) = value.as_str()
        && let Ok(number) = text.parse::<serde_json::Number>()
        && !number.is_f64()
        && number.to_string() == text
    {
        *value = number.into();
    }
}
