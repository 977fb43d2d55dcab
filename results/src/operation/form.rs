//! The JSON forms of operations and answers, which `FORMAT.md` lists.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json, json};

use super::{Answer, LockGrant, Operation, OperationKind};
use crate::Scalar;
use crate::operation::micro::{MicroOp, ReadObservation, TransactionStep as _, difference};
use crate::operation::table::TableStep;
use crate::text::FastJsonParser;

impl Operation {
    /// The argument as the `value` of an `invoke` event; `None` if there is none.
    pub fn value(&self) -> Option<Json> {
        Some(match self {
            Self::Write { value, .. }
            | Self::Append { value, .. }
            | Self::Add { value, .. }
            | Self::Remove { value, .. }
            | Self::Contains { value, .. }
            | Self::Enqueue { value, .. }
            | Self::Push { value, .. } => json!(value),
            Self::Increment { by, .. } => json!(by),
            Self::AcquirePermits { permits, .. } => json!({ "permits": permits }),
            Self::ReleasePermits { permits, token, .. } => match token {
                Some(token) => json!({ "permits": permits, "token": token }),
                None => json!({ "permits": permits }),
            },
            Self::Transfer {
                from, to, amount, ..
            } => json!({ "from": from, "to": to, "amount": amount }),
            Self::Cas { from, to, .. } => json!([from, to]),
            Self::Acquire { ticket, .. } => json!({ "ticket": (*ticket)? }),
            Self::Renew { token, .. } | Self::Release { token, .. } => match *token {
                LockGrant::NO_TOKEN => return None,
                token => json!({ "token": token }),
            },
            Self::GuardedWrite { value, token, .. } => json!({ "value": value, "token": token }),
            Self::Txn { micros } => json!(asked(micros)),
            Self::TableTxn { steps } => {
                json!(steps.iter().map(TableStep::asked).collect::<Vec<_>>())
            }
            Self::Custom { name, value } => json!({ "name": name, "value": value }),
            _ => return None,
        })
    }

    /// Parses the operation of an `invoke` event: the inverse of [`kind`](Self::kind),
    /// [`key`](Self::key) and [`value`](Self::value).
    ///
    /// # Errors
    /// Names the part that is missing or has a wrong form.
    pub fn parse(
        kind: OperationKind,
        key: Option<Scalar>,
        value: Option<Json>,
    ) -> Result<Self, String> {
        Self::of(kind, key, value.as_ref().map(EventValue::Tree))
    }

    pub(crate) fn of(
        kind: OperationKind,
        key: Option<Scalar>,
        value: Option<EventValue<'_>>,
    ) -> Result<Self, String> {
        let form = EventValueParser { kind, value };
        match kind {
            OperationKind::Txn => {
                let micros: Vec<MicroOp> = form.plain()?;
                if !micros.iter().all(|micro| micro.answers(micro)) {
                    return Err("a read that is asked for has seen nothing yet: null".into());
                }
                Ok(Self::Txn { micros })
            }
            OperationKind::TableTxn => {
                let steps: Vec<TableStep> = form.whole()?;
                if !steps.iter().all(|step| step.answers(step)) {
                    return Err("a select that is asked for has found nothing yet: null".into());
                }
                Ok(Self::TableTxn { steps })
            }
            OperationKind::Custom => Ok(Self::Custom {
                name: form.field("name")?,
                value: form.field::<Option<Json>>("value")?.unwrap_or(Json::Null),
            }),
            _ => {
                let key = key.ok_or_else(|| format!("a {kind} needs a key"))?;
                Self::of_object(key, &form)
            }
        }
    }

    #[rustfmt::skip]
    fn of_object(key: Scalar, form: &EventValueParser<'_>) -> Result<Self, String> {
        Ok(match form.kind {
            OperationKind::Read => Self::Read { key },
            OperationKind::Request => Self::Request { lock: key },
            OperationKind::TryAcquire => Self::TryAcquire { lock: key },
            OperationKind::Elements => Self::Elements { key },
            OperationKind::Members => Self::Members { key },
            OperationKind::Count => Self::Count { key },
            OperationKind::Dequeue => Self::Dequeue { key },
            OperationKind::Drain => Self::Drain { key },
            OperationKind::Pop => Self::Pop { key },
            OperationKind::Generate => Self::Generate { key },
            OperationKind::Balances => Self::Balances { key },
            OperationKind::Advance => Self::Advance { key },
            OperationKind::Rows => Self::Rows { key },
            OperationKind::Write => Self::Write { key, value: form.plain()? },
            OperationKind::Append => Self::Append { key, value: form.plain()? },
            OperationKind::Add => Self::Add { key, value: form.plain()? },
            OperationKind::Remove => Self::Remove { key, value: form.plain()? },
            OperationKind::Contains => Self::Contains { key, value: form.plain()? },
            OperationKind::Enqueue => Self::Enqueue { key, value: form.plain()? },
            OperationKind::Push => Self::Push { key, value: form.plain()? },
            OperationKind::Increment => Self::Increment { key, by: form.whole()? },
            OperationKind::Cas => {
                let (from, to) = form.plain()?;
                Self::Cas { key, from, to }
            }
            OperationKind::Acquire => {
                let ticket = form.value.map(|_| form.field("ticket")).transpose()?;
                Self::Acquire { lock: key, ticket }
            }
            OperationKind::Renew if form.is_empty() => Self::Renew { lock: key, token: LockGrant::NO_TOKEN },
            OperationKind::Renew => Self::Renew { lock: key, token: form.field("token")? },
            OperationKind::Release if form.is_empty() => Self::Release { lock: key, token: LockGrant::NO_TOKEN },
            OperationKind::Release => Self::Release { lock: key, token: form.field("token")? },
            OperationKind::GuardedWrite => {
                Self::GuardedWrite { key, value: form.scalar_field("value")?, token: form.field("token")? }
            }
            OperationKind::AcquirePermits => Self::AcquirePermits { key, permits: form.field("permits")? },
            OperationKind::ReleasePermits => {
                let (permits, token) = (form.field("permits")?, form.field("token")?);
                Self::ReleasePermits { key, permits, token }
            }
            OperationKind::Transfer => {
                let (from, to) = (form.scalar_field("from")?, form.scalar_field("to")?);
                Self::Transfer { key, from, to, amount: form.field("amount")? }
            }
            OperationKind::Txn | OperationKind::TableTxn | OperationKind::Custom => return Err(format!("a {} has no key", form.kind)),
        })
    }

    /// Whether the `value` of a completion is the argument of this operation.
    pub(crate) fn repeats(&self, value: EventValue<'_>) -> bool {
        let quickly = match self {
            Self::Write { value: own, .. }
            | Self::Append { value: own, .. }
            | Self::Add { value: own, .. }
            | Self::Remove { value: own, .. }
            | Self::Enqueue { value: own, .. }
            | Self::Push { value: own, .. } => match value {
                EventValue::Text(text) => is_scalar(text, own),
                EventValue::Int(n) => *own == Scalar::Int(n),
                EventValue::Tree(_) => false,
            },
            _ => false,
        };
        quickly || {
            let same = Self::of(self.kind(), self.key().cloned(), Some(value));
            same.is_ok_and(|same| same == *self)
        }
    }

    /// The answer as the `value` of the operation's `ok` event. For [`Answer::Done`], this is the
    /// argument, as in Jepsen.
    pub fn answer_value(&self, answer: &Answer) -> Option<Json> {
        match answer {
            Answer::Done => self.value(),
            Answer::Value(value) => Some(json!(value)),
            Answer::Ticket(ticket) => Some(json!({ "ticket": ticket })),
            Answer::Grant(grant) if grant.token == LockGrant::NO_TOKEN => {
                Some(json!({ "lease_ms": grant.lease_ms }))
            }
            Answer::Grant(grant) => Some(json!(grant)),
            Answer::Flag(yes) => Some(json!(yes)),
            Answer::Values(values) => Some(json!(values)),
            Answer::Balances(accounts) => Some(json!(accounts)),
            Answer::Row(row) => Some(json!(row)),
            Answer::Rows(rows) => Some(json!(rows)),
            Answer::Txn(micros) => Some(json!(micros)),
            Answer::TableTxn(steps) => Some(json!(steps)),
            Answer::Custom(value) => Some(value.clone()),
        }
    }

    /// Parses the answer of a system to this operation: the inverse of
    /// [`answer_value`](Self::answer_value).
    ///
    /// Workloads write only integers and texts. So a document in an answer is taken for a mistake of
    /// the client, and not for a value that nobody wrote. Identifiers may be documents.
    ///
    /// # Errors
    /// Names the part that is missing or has a wrong form.
    pub fn parse_answer(&self, value: Option<Json>) -> Result<Answer, String> {
        let answer = self.answer(value.as_ref().map(EventValue::Tree))?;
        if let (Self::Custom { name, value }, Answer::Custom(answer)) = (self, &answer) {
            super::log::check_answer(name, value, answer)?;
        }
        match first_document(&answer) {
            Some(document) if self.kind() != OperationKind::Generate => Err(format!(
                "value of a {}: found {document}, expected an integer of 64 bits or a text",
                self.kind()
            )),
            _ => Ok(answer),
        }
    }

    pub(crate) fn answer(&self, value: Option<EventValue<'_>>) -> Result<Answer, String> {
        let kind = self.kind();
        let form = EventValueParser { kind, value };
        Ok(match self {
            Self::Read { .. } | Self::Dequeue { .. } | Self::Pop { .. } => {
                Answer::Value(match value {
                    None | Some(EventValue::Tree(Json::Null) | EventValue::Text("null")) => None,
                    Some(_) => Some(form.plain()?),
                })
            }
            Self::Request { .. } => Answer::Ticket(form.field("ticket")?),
            Self::Acquire { .. }
            | Self::TryAcquire { .. }
            | Self::Renew {
                token: LockGrant::NO_TOKEN,
                ..
            } => form.grant()?,
            Self::Renew { .. } => Answer::Grant(form.whole()?),
            Self::Write { .. }
            | Self::Cas { .. }
            | Self::Release { .. }
            | Self::Append { .. }
            | Self::GuardedWrite { .. }
            | Self::Increment { .. }
            | Self::Enqueue { .. }
            | Self::Push { .. }
            | Self::ReleasePermits { .. }
            | Self::Transfer { .. } => Answer::Done,
            Self::Add { .. } | Self::Remove { .. } => {
                form.flag().map_or(Answer::Done, Answer::Flag)
            }
            Self::AcquirePermits { .. } => match form.field::<Option<u64>>("token")? {
                Some(_) => Answer::Grant(form.whole()?),
                None => Answer::Done,
            },
            Self::Contains { .. } => Answer::Flag(form.whole()?),
            Self::Elements { .. } | Self::Members { .. } | Self::Drain { .. } => match value {
                Some(EventValue::Text(text)) if text != "null" => Answer::Values(form.plain()?),
                _ => Answer::Values(form.collection()?),
            },
            Self::Count { .. } => Answer::Value(Some(Scalar::Int(form.whole()?))),
            Self::Generate { .. } if form.is_empty() => {
                return Err("a generate needs a value".into());
            }
            Self::Generate { .. } => Answer::Value(Some(form.whole()?)),
            Self::Balances { .. } => Answer::Balances(form.collection()?),
            Self::Advance { .. } => Answer::Row(form.whole()?),
            Self::Rows { .. } => Answer::Rows(form.collection()?),
            Self::Txn { micros } => {
                let answered: Vec<MicroOp> = form.plain()?;
                match difference(&answered, micros) {
                    Some(difference) => return Err(difference),
                    None => Answer::Txn(answered),
                }
            }
            Self::TableTxn { steps } => {
                let answered: Vec<TableStep> = form.whole()?;
                match difference(&answered, steps) {
                    Some(difference) => return Err(difference),
                    None => Answer::TableTxn(answered),
                }
            }
            Self::Custom { .. } => Answer::Custom(match value {
                None => Json::Null,
                Some(_) => form.whole()?,
            }),
        })
    }
}

fn first_document(answer: &Answer) -> Option<&str> {
    fn among<'a>(values: impl IntoIterator<Item = &'a Scalar>) -> Option<&'a str> {
        values.into_iter().find_map(Scalar::document)
    }
    match answer {
        Answer::Value(value) => among(value),
        Answer::Values(values) => among(values),
        Answer::Balances(accounts) => among(accounts.iter().map(|(account, _)| account)),
        Answer::Txn(micros) => micros.iter().find_map(|micro| match micro {
            MicroOp::Read { seen, .. } => match seen {
                ReadObservation::Nothing => None,
                ReadObservation::Value(value) => value.document(),
                ReadObservation::List(values) => among(values),
            },
            _ => None,
        }),
        Answer::TableTxn(steps) => steps.iter().find_map(|step| match step {
            TableStep::Select { rows, .. } => among(rows.iter().flatten()),
            _ => None,
        }),
        _ => None,
    }
}

fn asked(micros: &[MicroOp]) -> Vec<MicroOp> {
    micros.iter().map(MicroOp::asked).collect()
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum EventValue<'a> {
    Tree(&'a Json),
    /// The JSON text in a line, which can often be parsed without a tree.
    Text(&'a str),
    Int(i64),
}

/// Parses the `value` of an event. Errors name the operation.
struct EventValueParser<'a> {
    kind: OperationKind,
    value: Option<EventValue<'a>>,
}

impl EventValueParser<'_> {
    fn whole<T: DeserializeOwned>(&self) -> Result<T, String> {
        let read = match self.value {
            None => return Err(format!("a {} needs a value", self.kind)),
            Some(EventValue::Tree(tree)) => T::deserialize(tree),
            Some(EventValue::Text(text)) => serde_json::from_str(text),
            Some(EventValue::Int(n)) => T::deserialize(Json::from(n)),
        };
        read.map_err(|e| format!("value of a {}: {e}", self.kind))
    }

    /// Like [`whole`](Self::whole), but tries the fast parser first.
    fn plain<T: DeserializeOwned + FastParse>(&self) -> Result<T, String> {
        let quickly = match self.value {
            Some(EventValue::Text(text)) => parse_fast(text),
            Some(EventValue::Int(n)) => T::of_integer(n),
            _ => None,
        };
        quickly.map_or_else(|| self.whole(), Ok)
    }

    /// A list or a map. Null is an empty one, since Go writes nil slices and maps as null.
    fn collection<T: DeserializeOwned + Default>(&self) -> Result<T, String> {
        match self.value {
            Some(EventValue::Tree(Json::Null) | EventValue::Text("null")) => Ok(T::default()),
            _ => self.whole(),
        }
    }

    const fn is_empty(&self) -> bool {
        match self.value {
            None | Some(EventValue::Tree(Json::Null)) => true,
            Some(EventValue::Text(text)) => matches!(text.as_bytes(), b"null"),
            Some(EventValue::Tree(_) | EventValue::Int(_)) => false,
        }
    }

    /// Parses the answer to a lock request: a token, a lease, both or nothing.
    fn grant(&self) -> Result<Answer, String> {
        if self.is_empty() {
            return Ok(Answer::Done);
        }
        if let Ok(grant) = self.whole() {
            return Ok(Answer::Grant(grant));
        }
        let fields: Map<String, Json> = self.whole()?;
        let given = |name| fields.get(name).filter(|value| !value.is_null());
        let lease_ms = given("lease_ms")
            .map(|_| self.field("lease_ms"))
            .transpose()?;
        match (given("token"), lease_ms) {
            (Some(token), lease_ms) if token.is_u64() => Ok(Answer::Grant(LockGrant {
                token: self.field("token")?,
                lease_ms: lease_ms.unwrap_or(LockGrant::UNLIMITED),
            })),
            (Some(_), _) => Err(format!(
                "value.token of a {}: must be a whole number that grows with each grant; leave out \
                 any other, which the client has to remember",
                self.kind
            )),
            (None, Some(lease_ms)) => Ok(Answer::Grant(LockGrant {
                token: LockGrant::NO_TOKEN,
                lease_ms,
            })),
            // The answer only repeats the request.
            (None, None)
                if fields
                    .keys()
                    .all(|name| name == "ticket" || name == "token") =>
            {
                Ok(Answer::Done)
            }
            (None, None) => Err(format!(
                "value of a {}: has neither `token` nor `lease_ms`; leave it out if the lock has \
                 neither",
                self.kind
            )),
        }
    }

    fn flag(&self) -> Option<bool> {
        match self.value? {
            EventValue::Tree(tree) => tree.as_bool(),
            EventValue::Text(text) => text.parse().ok(),
            EventValue::Int(_) => None,
        }
    }

    fn scalar_field(&self, name: &str) -> Result<Scalar, String> {
        let value: Option<Scalar> = self.field(name)?;
        value.ok_or_else(|| format!("value.{name} of a {} is missing", self.kind))
    }

    fn field<T: DeserializeOwned>(&self, name: &str) -> Result<T, String> {
        let read: Json;
        let field = match self.value {
            None => None,
            Some(EventValue::Tree(tree)) => tree.get(name),
            Some(EventValue::Text(_) | EventValue::Int(_)) => {
                read = self.whole()?;
                read.get(name)
            }
        };
        T::deserialize(field.unwrap_or(&Json::Null))
            .map_err(|e| format!("value.{name} of a {}: {e}", self.kind))
    }
}

/// A value that [`FastJsonParser`] can read without a tree. What it refuses may still be valid.
pub(crate) trait FastParse: Sized {
    fn take(text: &mut FastJsonParser<'_>) -> Option<Self>;

    fn of_integer(_integer: i64) -> Option<Self> {
        None
    }

    /// Estimates the number of elements from the rest of a list's text; 0 if that takes long.
    fn count(_rest: &[u8]) -> usize {
        0
    }
}

fn parse_fast<T: FastParse>(text: &str) -> Option<T> {
    let mut text = FastJsonParser::new(text);
    let value = T::take(&mut text)?;
    text.skip_blanks();
    text.is_done().then_some(value)
}

/// Whether a text is this value, without escapes or blanks.
#[inline]
fn is_scalar(text: &str, value: &Scalar) -> bool {
    let mut text = FastJsonParser::new(text);
    let is_same = match value {
        Scalar::Int(n) => text.integer() == Some(*n),
        Scalar::Text(own) => text.string() == Some(own),
    };
    is_same && text.is_done()
}

impl FastParse for Scalar {
    #[inline]
    fn take(text: &mut FastJsonParser<'_>) -> Option<Self> {
        text.skip_blanks();
        match text.next()? {
            b'"' => text.string().map(Self::from),
            _ => text.integer().map(Self::Int),
        }
    }

    #[inline]
    fn of_integer(integer: i64) -> Option<Self> {
        Some(Self::Int(integer))
    }

    fn count(rest: &[u8]) -> usize {
        let end = memchr::memchr(b']', rest).unwrap_or(rest.len());
        1 + memchr::memchr_iter(b',', &rest[..end]).count()
    }
}

impl<T: FastParse> FastParse for Vec<T> {
    fn take(text: &mut FastJsonParser<'_>) -> Option<Self> {
        text.token(b'[')?;
        if text.takes(b']') {
            return Some(Self::new());
        }
        let mut values = Self::with_capacity(T::count(text.rest()));
        loop {
            values.push(T::take(text)?);
            if !text.takes(b',') {
                text.token(b']')?;
                values.shrink_to_fit();
                return Some(values);
            }
        }
    }
}

impl<A: FastParse, B: FastParse> FastParse for (A, B) {
    fn take(text: &mut FastJsonParser<'_>) -> Option<Self> {
        text.token(b'[')?;
        let first = A::take(text)?;
        text.token(b',')?;
        let second = B::take(text)?;
        text.token(b']').map(|()| (first, second))
    }
}

impl FastParse for ReadObservation {
    fn take(text: &mut FastJsonParser<'_>) -> Option<Self> {
        text.skip_blanks();
        match text.next()? {
            b'n' => text.rest().starts_with(b"null").then(|| {
                text.skip(4);
                Self::Nothing
            }),
            b'[' => Vec::take(text).map(Self::List),
            _ => Scalar::take(text).map(Self::Value),
        }
    }
}

impl FastParse for MicroOp {
    fn take(text: &mut FastJsonParser<'_>) -> Option<Self> {
        text.token(b'[')?;
        let (reads, appends) = match text.string()? {
            "r" => (true, false),
            "append" => (false, true),
            "w" => (false, false),
            _ => return None,
        };
        text.token(b',')?;
        let key = Scalar::take(text)?;
        text.token(b',')?;
        let micro = match (reads, appends) {
            (true, _) => Self::Read {
                key,
                seen: ReadObservation::take(text)?,
            },
            (_, true) => Self::Append {
                key,
                value: Scalar::take(text)?,
            },
            _ => Self::Write {
                key,
                value: Scalar::take(text)?,
            },
        };
        text.token(b']').map(|()| micro)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(value: Json) -> Result<Answer, String> {
        let lock = "a".into();
        Operation::TryAcquire { lock }.parse_answer(Some(value))
    }

    #[test]
    fn the_holder_of_a_lock_is_told_what_the_lock_has() {
        let token = |lease_ms| Ok(Answer::Grant(LockGrant { token: 7, lease_ms }));
        assert_eq!(told(json!({ "token": 7, "lease_ms": 500 })), token(500));
        assert_eq!(told(json!({ "token": 7 })), token(LockGrant::UNLIMITED));
        let lease = Ok(Answer::Grant(LockGrant {
            token: LockGrant::NO_TOKEN,
            lease_ms: 500,
        }));
        assert_eq!(told(json!({ "lease_ms": 500 })), lease);
        assert_eq!(told(json!({ "token": null, "lease_ms": 500 })), lease);
        for nothing in [json!(null), json!({}), json!({ "token": null })] {
            assert_eq!(told(nothing), Ok(Answer::Done));
        }
    }

    #[test]
    fn what_is_no_grant_is_refused_with_what_would_be_right() {
        for (value, words) in [
            (json!({ "lease": 500 }), "`lease_ms`"),
            (
                json!({ "token": "d5f1", "lease_ms": 500 }),
                "leave out any other",
            ),
            (json!({ "lease_ms": "500" }), "value.lease_ms"),
            (json!(true), "value of a try-acquire"),
        ] {
            let error = told(value.clone()).unwrap_err();
            assert!(error.contains(words), "{value}: {error}");
        }
    }

    #[test]
    fn a_release_without_a_token_is_of_what_the_client_holds() {
        let parse = |value| Operation::parse(OperationKind::Release, Some("a".into()), value);
        let own = Operation::Release {
            lock: "a".into(),
            token: LockGrant::NO_TOKEN,
        };
        assert_eq!(parse(None), Ok(own.clone()));
        assert_eq!(parse(Some(Json::Null)), Ok(own.clone()));
        assert_eq!(own.value(), None);
        assert!(parse(Some(json!({ "tokn": 7 }))).is_err());
    }
}
