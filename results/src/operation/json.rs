//! The JSON forms of operations and answers, which `FORMAT.md` lists.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json, json};

use super::{Answer, LockGrant, Operation, OperationKind};
use crate::Scalar;
use crate::operation::micro::{MicroOp, ReadObservation, TransactionStep as _, describe_mismatch};
use crate::operation::table::TableStep;
use crate::text::tokenizer::FastJsonParser;

#[doc(hidden)]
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
            Self::Txn { micros } => json!(strip_read_results(micros)),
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
    /// If the key or the value is missing or malformed. The message says which.
    pub fn parse(
        kind: OperationKind,
        key: Option<Scalar>,
        value: Option<Json>,
    ) -> Result<Self, String> {
        Self::from_event(kind, key, value.as_ref().map(EventValue::Tree))
    }

    pub(crate) fn from_event(
        kind: OperationKind,
        key: Option<Scalar>,
        value: Option<EventValue<'_>>,
    ) -> Result<Self, String> {
        let parser = EventValueParser { kind, value };
        match kind {
            OperationKind::Txn => {
                let micros: Vec<MicroOp> = parser.parse_with_fast_path()?;
                // `matches_invocation` requires that the invoked step has no result, so comparing
                // each step with itself detects reads that carry one.
                if !micros.iter().all(|micro| micro.matches_invocation(micro)) {
                    return Err("the value of a read step must be null in an invocation".into());
                }
                Ok(Self::Txn { micros })
            }
            OperationKind::TableTxn => {
                let steps: Vec<TableStep> = parser.parse()?;
                if !steps.iter().all(|step| step.matches_invocation(step)) {
                    return Err("the rows of a select step must be null in an invocation".into());
                }
                Ok(Self::TableTxn { steps })
            }
            OperationKind::Custom => Ok(Self::Custom {
                name: parser.parse_field("name")?,
                value: parser
                    .parse_field::<Option<Json>>("value")?
                    .unwrap_or(Json::Null),
            }),
            _ => {
                let key = key.ok_or_else(|| format!("a {kind} needs a key"))?;
                Self::parse_keyed_operation(key, &parser)
            }
        }
    }

    #[rustfmt::skip]
    fn parse_keyed_operation(key: Scalar, parser: &EventValueParser<'_>) -> Result<Self, String> {
        Ok(match parser.kind {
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
            OperationKind::Write => Self::Write { key, value: parser.parse_with_fast_path()? },
            OperationKind::Append => Self::Append { key, value: parser.parse_with_fast_path()? },
            OperationKind::Add => Self::Add { key, value: parser.parse_with_fast_path()? },
            OperationKind::Remove => Self::Remove { key, value: parser.parse_with_fast_path()? },
            OperationKind::Contains => Self::Contains { key, value: parser.parse_with_fast_path()? },
            OperationKind::Enqueue => Self::Enqueue { key, value: parser.parse_with_fast_path()? },
            OperationKind::Push => Self::Push { key, value: parser.parse_with_fast_path()? },
            OperationKind::Increment => Self::Increment { key, by: parser.parse()? },
            OperationKind::Cas => {
                let (from, to) = parser.parse_with_fast_path()?;
                Self::Cas { key, from, to }
            }
            OperationKind::Acquire => {
                let ticket = parser.value.map(|_| parser.parse_field("ticket")).transpose()?;
                Self::Acquire { lock: key, ticket }
            }
            OperationKind::Renew if parser.is_absent_or_null() => Self::Renew { lock: key, token: LockGrant::NO_TOKEN },
            OperationKind::Renew => Self::Renew { lock: key, token: parser.parse_field("token")? },
            OperationKind::Release if parser.is_absent_or_null() => Self::Release { lock: key, token: LockGrant::NO_TOKEN },
            OperationKind::Release => Self::Release { lock: key, token: parser.parse_field("token")? },
            OperationKind::GuardedWrite => {
                Self::GuardedWrite { key, value: parser.parse_scalar_field("value")?, token: parser.parse_field("token")? }
            }
            OperationKind::AcquirePermits => Self::AcquirePermits { key, permits: parser.parse_field("permits")? },
            OperationKind::ReleasePermits => {
                let (permits, token) = (parser.parse_field("permits")?, parser.parse_field("token")?);
                Self::ReleasePermits { key, permits, token }
            }
            OperationKind::Transfer => {
                let (from, to) = (parser.parse_scalar_field("from")?, parser.parse_scalar_field("to")?);
                Self::Transfer { key, from, to, amount: parser.parse_field("amount")? }
            }
            OperationKind::Txn | OperationKind::TableTxn | OperationKind::Custom => return Err(format!("a {} has no key", parser.kind)),
        })
    }

    /// Whether the `value` of a completion is the argument of this operation.
    pub(crate) fn matches_argument(&self, value: EventValue<'_>) -> bool {
        let fast = match self {
            Self::Write { value: own, .. }
            | Self::Append { value: own, .. }
            | Self::Add { value: own, .. }
            | Self::Remove { value: own, .. }
            | Self::Enqueue { value: own, .. }
            | Self::Push { value: own, .. } => match value {
                EventValue::Text(text) => is_json_text_of(text, own),
                EventValue::Int(n) => *own == Scalar::Int(n),
                EventValue::Tree(_) => false,
            },
            _ => false,
        };
        // The fast comparison never reports a false match, but may miss a real one. If it finds no
        // match, parse the value and compare the parsed form.
        fast || {
            let parsed = Self::from_event(self.kind(), self.key().cloned(), Some(value));
            parsed.is_ok_and(|parsed| parsed == *self)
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
            Answer::Flag(flag) => Some(json!(flag)),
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
    /// Workloads write only integers and strings. Any other JSON value in an answer is therefore
    /// treated as a bug in the client, and not as a read of a value that was never written. The
    /// exception is generated identifiers, which may be any JSON value.
    ///
    /// # Errors
    /// If the value or one of its fields is missing or malformed. The message says which.
    pub fn parse_answer(&self, value: Option<Json>) -> Result<Answer, String> {
        let answer = self.parse_event_answer(value.as_ref().map(EventValue::Tree))?;
        if let (Self::Custom { name, value }, Answer::Custom(answer)) = (self, &answer) {
            super::log::check_answer_shape(name, value, answer)?;
        }
        match find_first_document(&answer) {
            Some(document) if self.kind() != OperationKind::Generate => Err(format!(
                "value of a {}: found {document}, expected an integer of 64 bits or a text",
                self.kind()
            )),
            _ => Ok(answer),
        }
    }

    pub(crate) fn parse_event_answer(
        &self,
        value: Option<EventValue<'_>>,
    ) -> Result<Answer, String> {
        let kind = self.kind();
        let parser = EventValueParser { kind, value };
        Ok(match self {
            Self::Read { .. } | Self::Dequeue { .. } | Self::Pop { .. } => {
                Answer::Value(match value {
                    None | Some(EventValue::Tree(Json::Null) | EventValue::Text("null")) => None,
                    Some(_) => Some(parser.parse_with_fast_path()?),
                })
            }
            Self::Request { .. } => Answer::Ticket(parser.parse_field("ticket")?),
            Self::Acquire { .. } | Self::TryAcquire { .. } => parser.parse_grant()?,
            // Without a lease, a renewal does not say how long the lock is held.
            Self::Renew { token, .. } if *token != LockGrant::NO_TOKEN => {
                match parser.parse_field::<Option<u64>>("lease_ms")? {
                    Some(_) => Answer::Grant(parser.parse()?),
                    None => parser.parse_grant().map(|_| Answer::Done)?,
                }
            }
            Self::Renew { .. } => parser.parse_grant()?,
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
                parser.as_bool().map_or(Answer::Done, Answer::Flag)
            }
            Self::AcquirePermits { .. } => parser.parse_permits()?,
            Self::Contains { .. } => Answer::Flag(parser.parse()?),
            Self::Elements { .. } | Self::Members { .. } | Self::Drain { .. } => match value {
                Some(EventValue::Text(text)) if text != "null" => {
                    Answer::Values(parser.parse_with_fast_path()?)
                }
                _ => Answer::Values(parser.parse_collection()?),
            },
            Self::Count { .. } => Answer::Value(Some(Scalar::Int(parser.parse()?))),
            Self::Generate { .. } if parser.is_absent_or_null() => {
                return Err("a generate needs a value".into());
            }
            Self::Generate { .. } => Answer::Value(Some(parser.parse()?)),
            Self::Balances { .. } => Answer::Balances(parser.parse_collection()?),
            Self::Advance { .. } => Answer::Row(parser.parse()?),
            Self::Rows { .. } => Answer::Rows(parser.parse_collection()?),
            Self::Txn { micros } => {
                let completed: Vec<MicroOp> = parser.parse_with_fast_path()?;
                describe_mismatch(&completed, micros).map_or(Ok(Answer::Txn(completed)), Err)?
            }
            Self::TableTxn { steps } => {
                let completed: Vec<TableStep> = parser.parse()?;
                describe_mismatch(&completed, steps).map_or(Ok(Answer::TableTxn(completed)), Err)?
            }
            Self::Custom { .. } => Answer::Custom(match value {
                None => Json::Null,
                Some(_) => parser.parse()?,
            }),
        })
    }
}

fn find_first_document(answer: &Answer) -> Option<&str> {
    fn find_document<'a>(values: impl IntoIterator<Item = &'a Scalar>) -> Option<&'a str> {
        values.into_iter().find_map(Scalar::document)
    }
    match answer {
        Answer::Value(value) => find_document(value),
        Answer::Values(values) => find_document(values),
        Answer::Balances(accounts) => find_document(accounts.iter().map(|(account, _)| account)),
        Answer::Txn(micros) => micros.iter().find_map(|micro| match micro {
            MicroOp::Read { seen, .. } => match seen {
                ReadObservation::Nothing => None,
                ReadObservation::Value(value) => value.document(),
                ReadObservation::List(values) => find_document(values),
            },
            _ => None,
        }),
        Answer::TableTxn(steps) => steps.iter().find_map(|step| match step {
            TableStep::Select { rows, .. } => find_document(rows.iter().flatten()),
            _ => None,
        }),
        _ => None,
    }
}

fn strip_read_results(micros: &[MicroOp]) -> Vec<MicroOp> {
    micros.iter().map(MicroOp::asked).collect()
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum EventValue<'a> {
    Tree(&'a Json),
    /// The value's raw JSON text, which can often be parsed without building a JSON tree.
    Text(&'a str),
    Int(i64),
}

/// Parses the `value` of an event. Error messages include the kind of operation.
struct EventValueParser<'a> {
    kind: OperationKind,
    value: Option<EventValue<'a>>,
}

impl EventValueParser<'_> {
    fn parse<T: DeserializeOwned>(&self) -> Result<T, String> {
        let parsed = match self.value {
            None => return Err(format!("a {} needs a value", self.kind)),
            Some(EventValue::Tree(tree)) => T::deserialize(tree),
            Some(EventValue::Text(text)) => serde_json::from_str(text),
            Some(EventValue::Int(n)) => T::deserialize(Json::from(n)),
        };
        parsed.map_err(|e| format!("value of a {}: {e}", self.kind))
    }

    /// Like [`parse`](Self::parse), but tries the fast parser first.
    fn parse_with_fast_path<T: DeserializeOwned + FastParse>(&self) -> Result<T, String> {
        let fast = match self.value {
            Some(EventValue::Text(text)) => try_parse_fast(text),
            Some(EventValue::Int(n)) => T::from_integer(n),
            _ => None,
        };
        fast.map_or_else(|| self.parse(), Ok)
    }

    /// Parses a list or a map. Null counts as empty, since Go writes nil slices and maps as null.
    fn parse_collection<T: DeserializeOwned + Default>(&self) -> Result<T, String> {
        match self.value {
            Some(EventValue::Tree(Json::Null) | EventValue::Text("null")) => Ok(T::default()),
            _ => self.parse(),
        }
    }

    const fn is_absent_or_null(&self) -> bool {
        match self.value {
            None | Some(EventValue::Tree(Json::Null)) => true,
            Some(EventValue::Text(text)) => matches!(text.as_bytes(), b"null"),
            Some(EventValue::Tree(_) | EventValue::Int(_)) => false,
        }
    }

    /// Parses the answer to a lock request: a token, a lease, both or nothing.
    fn parse_grant(&self) -> Result<Answer, String> {
        if self.is_absent_or_null() {
            return Ok(Answer::Done);
        }
        // The common case: both a token and a lease.
        if let Ok(grant) = self.parse() {
            return Ok(Answer::Grant(grant));
        }
        let fields: Map<String, Json> = self.parse()?;
        let non_null = |name| fields.get(name).filter(|value| !value.is_null());
        let lease_ms = non_null("lease_ms")
            .map(|_| self.parse_field("lease_ms"))
            .transpose()?;
        match (non_null("token"), lease_ms) {
            (Some(token), lease_ms) if token.is_u64() => Ok(Answer::Grant(LockGrant {
                token: self.parse_field("token")?,
                lease_ms: lease_ms.unwrap_or(LockGrant::UNLIMITED),
            })),
            (Some(_), _) => Err(format!(
                "value.token of a {}: must be an integer that increases with each grant; omit \
                 any other kind of token, and keep it in the client",
                self.kind
            )),
            (None, Some(lease_ms)) => Ok(Answer::Grant(LockGrant {
                token: LockGrant::NO_TOKEN,
                lease_ms,
            })),
            // The value only echoes the fields of the request, so it carries no information about
            // the grant.
            (None, None)
                if fields
                    .keys()
                    .all(|name| name == "ticket" || name == "token") =>
            {
                Ok(Answer::Done)
            }
            (None, None) => Err(format!(
                "value of a {}: expected `token` or `lease_ms`; omit the value if the lock has \
                 neither",
                self.kind
            )),
        }
    }

    /// Without a token or a lease, the answer to a request for permits repeats its argument.
    fn parse_permits(&self) -> Result<Answer, String> {
        let term = |name| self.parse_field::<Option<u64>>(name);
        match term("token")?.or(term("lease_ms")?) {
            Some(_) => self.parse_grant(),
            None => Ok(Answer::Done),
        }
    }

    fn as_bool(&self) -> Option<bool> {
        match self.value? {
            EventValue::Tree(tree) => tree.as_bool(),
            EventValue::Text(text) => text.parse().ok(),
            EventValue::Int(_) => None,
        }
    }

    fn parse_scalar_field(&self, name: &str) -> Result<Scalar, String> {
        let value: Option<Scalar> = self.parse_field(name)?;
        value.ok_or_else(|| format!("value.{name} of a {} is missing", self.kind))
    }

    fn parse_field<T: DeserializeOwned>(&self, name: &str) -> Result<T, String> {
        let read: Json;
        let field = match self.value {
            None => None,
            Some(EventValue::Tree(tree)) => tree.get(name),
            Some(EventValue::Text(_) | EventValue::Int(_)) => {
                read = self.parse()?;
                read.get(name)
            }
        };
        T::deserialize(field.unwrap_or(&Json::Null))
            .map_err(|e| format!("value.{name} of a {}: {e}", self.kind))
    }
}

/// A value that [`FastJsonParser`] can parse without a tree. Input that it rejects may still be
/// valid.
pub(crate) trait FastParse: Sized {
    fn parse_fast(text: &mut FastJsonParser<'_>) -> Option<Self>;

    fn from_integer(_integer: i64) -> Option<Self> {
        None
    }

    /// Estimates how many elements a JSON list has, from its unparsed text `_rest`. Returns 0 if
    /// there is no cheap estimate.
    fn estimate_count(_rest: &[u8]) -> usize {
        0
    }
}

fn try_parse_fast<T: FastParse>(text: &str) -> Option<T> {
    let mut text = FastJsonParser::new(text);
    let value = T::parse_fast(&mut text)?;
    text.skip_blanks();
    text.is_at_end().then_some(value)
}

/// Whether `text` is the JSON of `value`, without escapes or whitespace.
#[inline]
fn is_json_text_of(text: &str, value: &Scalar) -> bool {
    let mut text = FastJsonParser::new(text);
    let is_same = match value {
        Scalar::Int(n) => text.read_integer() == Some(*n),
        Scalar::Text(own) => text.read_string() == Some(own),
    };
    is_same && text.is_at_end()
}

impl FastParse for Scalar {
    #[inline]
    fn parse_fast(text: &mut FastJsonParser<'_>) -> Option<Self> {
        text.skip_blanks();
        match text.peek()? {
            b'"' => text.read_string().map(Self::from),
            _ => text.read_integer().map(Self::Int),
        }
    }

    #[inline]
    fn from_integer(integer: i64) -> Option<Self> {
        Some(Self::Int(integer))
    }

    fn estimate_count(rest: &[u8]) -> usize {
        let end = memchr::memchr(b']', rest).unwrap_or(rest.len());
        1 + memchr::memchr_iter(b',', &rest[..end]).count()
    }
}

impl<T: FastParse> FastParse for Vec<T> {
    fn parse_fast(text: &mut FastJsonParser<'_>) -> Option<Self> {
        text.expect(b'[')?;
        if text.eat(b']') {
            return Some(Self::new());
        }
        let mut values = Self::with_capacity(T::estimate_count(text.remaining_bytes()));
        loop {
            values.push(T::parse_fast(text)?);
            if !text.eat(b',') {
                text.expect(b']')?;
                // The history keeps this list, so release any spare capacity.
                values.shrink_to_fit();
                return Some(values);
            }
        }
    }
}

impl<A: FastParse, B: FastParse> FastParse for (A, B) {
    fn parse_fast(text: &mut FastJsonParser<'_>) -> Option<Self> {
        text.expect(b'[')?;
        let first = A::parse_fast(text)?;
        text.expect(b',')?;
        let second = B::parse_fast(text)?;
        text.expect(b']').map(|()| (first, second))
    }
}

impl FastParse for ReadObservation {
    fn parse_fast(text: &mut FastJsonParser<'_>) -> Option<Self> {
        text.skip_blanks();
        match text.peek()? {
            b'n' => text.remaining_bytes().starts_with(b"null").then(|| {
                text.skip_bytes(4);
                Self::Nothing
            }),
            b'[' => Vec::parse_fast(text).map(Self::List),
            _ => Scalar::parse_fast(text).map(Self::Value),
        }
    }
}

impl FastParse for MicroOp {
    fn parse_fast(text: &mut FastJsonParser<'_>) -> Option<Self> {
        text.expect(b'[')?;
        let (reads, appends) = match text.read_string()? {
            "r" => (true, false),
            "append" => (false, true),
            "w" => (false, false),
            _ => return None,
        };
        text.expect(b',')?;
        let key = Scalar::parse_fast(text)?;
        text.expect(b',')?;
        let micro = match (reads, appends) {
            (true, _) => Self::Read {
                key,
                seen: ReadObservation::parse_fast(text)?,
            },
            (_, true) => Self::Append {
                key,
                value: Scalar::parse_fast(text)?,
            },
            _ => Self::Write {
                key,
                value: Scalar::parse_fast(text)?,
            },
        };
        text.expect(b']').map(|()| micro)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_grant_answer(value: Json) -> Result<Answer, String> {
        let lock = "a".into();
        Operation::TryAcquire { lock }.parse_answer(Some(value))
    }

    #[test]
    fn grant_may_have_a_token_a_lease_both_or_neither() {
        let token = |lease_ms| Ok(Answer::Grant(LockGrant { token: 7, lease_ms }));
        assert_eq!(
            parse_grant_answer(json!({ "token": 7, "lease_ms": 500 })),
            token(500)
        );
        assert_eq!(
            parse_grant_answer(json!({ "token": 7 })),
            token(LockGrant::UNLIMITED)
        );
        let lease = Ok(Answer::Grant(LockGrant {
            token: LockGrant::NO_TOKEN,
            lease_ms: 500,
        }));
        assert_eq!(parse_grant_answer(json!({ "lease_ms": 500 })), lease);
        assert_eq!(
            parse_grant_answer(json!({ "token": null, "lease_ms": 500 })),
            lease
        );
        for nothing in [json!(null), json!({}), json!({ "token": null })] {
            assert_eq!(parse_grant_answer(nothing), Ok(Answer::Done));
        }
    }

    #[test]
    fn invalid_grant_is_rejected_with_a_hint() {
        for (value, fragment) in [
            (json!({ "lease": 500 }), "`lease_ms`"),
            (
                json!({ "token": "d5f1", "lease_ms": 500 }),
                "omit any other",
            ),
            (json!({ "lease_ms": "500" }), "value.lease_ms"),
            (json!(true), "value of a try-acquire"),
        ] {
            let error = parse_grant_answer(value.clone()).unwrap_err();
            assert!(error.contains(fragment), "{value}: {error}");
        }
    }

    #[test]
    fn release_may_omit_its_token() {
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
