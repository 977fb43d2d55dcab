//! Converts between operations and requests, and between answers and replies. Clients and nodes
//! share this mapping.
//!
//! The type of a request is the operation's name, with each `-` replaced by `_`. The field `key`
//! (for locks, `lock`) names the object. A single argument is in the field `value`. If there are
//! several arguments, each has a named field (`from` and `to`, `token`, `permits`, …). The steps of
//! a transaction are in `txn`. A reply has the request's type with `_ok` appended, and encodes its
//! results in the same way as arguments. As a result, the messages for registers and transactions
//! are compatible with Maelstrom's.

use serde_json::{Map, Value as Json, json};
use tribunal_results::{Answer, Operation, OperationKind, Scalar};

use super::{ErrorCode, MessageBody, WireError};

/// Builds the request for an operation.
pub fn request(operation: &Operation) -> MessageBody {
    let kind = operation.kind();
    let body = MessageBody::new(&message_type(kind));
    let body = match operation.key() {
        Some(key) => body.with(key_field_name(kind), json!(key)),
        None => body,
    };
    match (operation, operation.value()) {
        (Operation::Cas { from, to, .. }, _) => {
            body.with("from", json!(from)).with("to", json!(to))
        }
        (Operation::Txn { .. } | Operation::TableTxn { .. }, Some(steps)) => {
            body.with("txn", steps)
        }
        (_, Some(Json::Object(fields))) => body.with_fields(fields),
        (_, Some(value)) => body.with("value", value),
        (_, None) => body,
    }
}

/// Parses the operation of a request: the inverse of [`request`].
///
/// # Errors
/// [`ErrorCode::NotSupported`] if there is no such operation, [`ErrorCode::MalformedRequest`] if
/// its form is wrong.
pub fn parse(body: &MessageBody) -> Result<Operation, WireError> {
    let kind = OperationKind::from_name(&body.kind().replace('_', "-"))
        .ok_or_else(|| WireError::not_supported(body.kind()))?;
    let key: Option<Scalar> = body.field(key_field_name(kind))?;
    let value = match kind {
        OperationKind::Cas => Some(json!([body.json("from"), body.json("to")])),
        OperationKind::Txn | OperationKind::TableTxn => body.json("txn").cloned(),
        OperationKind::Acquire if body.json("ticket").is_none() => None,
        _ if has_named_arguments(kind) => Some(body.clone().into()),
        _ => body.json("value").cloned(),
    };
    Operation::parse(kind, key, value).map_err(WireError::malformed)
}

/// Builds the reply to a successful request. A read of a missing key gets an error, as in Maelstrom.
pub fn reply(operation: &Operation, answer: &Answer) -> MessageBody {
    let kind = operation.kind();
    if (kind, answer) == (OperationKind::Read, &Answer::Value(None)) {
        return WireError::new(ErrorCode::KeyDoesNotExist, "the key has no value").body();
    }
    let body = MessageBody::new(&(message_type(kind) + "_ok"));
    let value = match answer {
        Answer::Done => return body,
        _ => operation.answer_value(answer),
    };
    match value {
        Some(steps) if kind.is_transaction() => body.with("txn", steps),
        Some(Json::Object(fields)) if has_named_results(kind) => body.with_fields(fields),
        Some(value) => body.with("value", value),
        None => body,
    }
}

/// Parses a reply that is not an error: the inverse of [`reply`].
///
/// # Errors
/// The reply has the wrong type for this operation, or is malformed.
pub fn answer(operation: &Operation, reply: &MessageBody) -> Result<Answer, String> {
    let kind = operation.kind();
    let expected = message_type(kind) + "_ok";
    if reply.kind() != expected {
        return Err(format!("expected {expected:?}, got {:?}", reply.kind()));
    }
    let value = match kind {
        OperationKind::Txn | OperationKind::TableTxn => reply.json("txn").cloned(),
        _ if has_named_results(kind) => Some(reply.clone().into()),
        _ => reply.json("value").cloned(),
    };
    operation.parse_answer(value)
}

/// Checks that an operation's key and value are small enough to be sent between nodes. The value is
/// checked only for writes, adds and removes.
///
/// # Errors
/// [`ErrorCode::PreconditionFailed`] if the key or the value is longer than `bytes_max` bytes.
#[doc(hidden)]
pub fn check_size(operation: &Operation, bytes_max: usize) -> Result<(), WireError> {
    let bytes = |scalar: Option<&Scalar>| match scalar {
        Some(Scalar::Text(text)) => text.len(),
        _ => 0,
    };
    let value = match operation {
        Operation::Write { value, .. }
        | Operation::Add { value, .. }
        | Operation::Remove { value, .. } => Some(value),
        _ => None,
    };
    match bytes(operation.key()).max(bytes(value)) > bytes_max {
        true => Err(WireError::precondition(format!(
            "keys and values must not exceed {bytes_max} bytes"
        ))),
        false => Ok(()),
    }
}

fn message_type(kind: OperationKind) -> String {
    kind.name().replace('-', "_")
}

const fn key_field_name(kind: OperationKind) -> &'static str {
    match kind {
        OperationKind::Request
        | OperationKind::Acquire
        | OperationKind::TryAcquire
        | OperationKind::Renew
        | OperationKind::Release => "lock",
        _ => "key",
    }
}

/// Whether a request of this kind has its arguments in named fields instead of in `value`.
const fn has_named_arguments(kind: OperationKind) -> bool {
    matches!(
        kind,
        OperationKind::Acquire
            | OperationKind::Renew
            | OperationKind::Release
            | OperationKind::GuardedWrite
            | OperationKind::AcquirePermits
            | OperationKind::ReleasePermits
            | OperationKind::Transfer
            | OperationKind::Custom
    )
}

/// Whether the reply to an operation of this kind has its results in named fields instead of in
/// `value`.
const fn has_named_results(kind: OperationKind) -> bool {
    matches!(
        kind,
        OperationKind::Request
            | OperationKind::Acquire
            | OperationKind::TryAcquire
            | OperationKind::Renew
            | OperationKind::AcquirePermits
            | OperationKind::Advance
    )
}

impl MessageBody {
    fn with_fields(self, fields: Map<String, Json>) -> Self {
        let with = |body: Self, (name, value): (String, Json)| body.with(&name, value);
        fields.into_iter().fold(self, with)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribunal_results::{LockGrant, MicroOp, ReadObservation, TableRow, TableStep};

    fn scalar(text: &str) -> Scalar {
        text.into()
    }

    #[rustfmt::skip]
    fn operations() -> Vec<(Operation, Answer)> {
        let (key, value) = (scalar("k"), Scalar::Int(7));
        let token = Some(4);
        let grant = Answer::Grant(LockGrant { token: 4, lease_ms: 100 });
        let read = |seen| MicroOp::Read { key: scalar("x"), seen };
        let select = |rows| TableStep::Select { class: scalar("x"), rows };
        let write = MicroOp::Append { key: scalar("x"), value: value.clone() };
        let values = Answer::Values(vec![value.clone(), scalar("a")]);
        let single = Answer::Value(Some(value.clone()));
        vec![
            (Operation::Read { key: key.clone() }, single.clone()),
            (Operation::Write { key: key.clone(), value: value.clone() }, Answer::Done),
            (Operation::Cas { key: key.clone(), from: scalar("a"), to: value.clone() }, Answer::Done),
            (Operation::Request { lock: key.clone() }, Answer::Ticket(3)),
            (Operation::Acquire { lock: key.clone(), ticket: Some(3) }, grant.clone()),
            (Operation::Acquire { lock: key.clone(), ticket: None }, grant.clone()),
            (Operation::TryAcquire { lock: key.clone() }, grant.clone()),
            (Operation::Renew { lock: key.clone(), token: 4 }, grant.clone()),
            (Operation::Release { lock: key.clone(), token: 4 }, Answer::Done),
            (Operation::GuardedWrite { key: key.clone(), value: value.clone(), token: 4 }, Answer::Done),
            (Operation::Append { key: key.clone(), value: value.clone() }, Answer::Done),
            (Operation::Elements { key: key.clone() }, values.clone()),
            (Operation::Add { key: key.clone(), value: value.clone() }, Answer::Flag(true)),
            (Operation::Remove { key: key.clone(), value: value.clone() }, Answer::Done),
            (Operation::Contains { key: key.clone(), value: value.clone() }, Answer::Flag(false)),
            (Operation::Members { key: key.clone() }, values.clone()),
            (Operation::Increment { key: key.clone(), by: -2 }, Answer::Done),
            (Operation::Count { key: key.clone() }, single.clone()),
            (Operation::Enqueue { key: key.clone(), value: value.clone() }, Answer::Done),
            (Operation::Dequeue { key: key.clone() }, Answer::Value(None)),
            (Operation::Drain { key: key.clone() }, values),
            (Operation::Push { key: key.clone(), value: value.clone() }, Answer::Done),
            (Operation::Pop { key: key.clone() }, single.clone()),
            (Operation::AcquirePermits { key: key.clone(), permits: 2 }, grant),
            (Operation::AcquirePermits { key: key.clone(), permits: 2 }, Answer::Done),
            (Operation::ReleasePermits { key: key.clone(), permits: 2, token }, Answer::Done),
            (Operation::Generate { key: key.clone() }, single),
            (
                Operation::Transfer { key: key.clone(), from: 1.into(), to: 2.into(), amount: 5 },
                Answer::Done,
            ),
            (
                Operation::Balances { key: key.clone() },
                Answer::Balances(vec![(1.into(), Some(5)), (2.into(), None)]),
            ),
            (Operation::Advance { key: key.clone() }, Answer::Row(TableRow { value: 1, timestamp: 9 })),
            (Operation::Rows { key }, Answer::Rows(vec![TableRow { value: 1, timestamp: 9 }])),
            (
                Operation::Txn { micros: vec![read(ReadObservation::Nothing), write.clone()] },
                Answer::Txn(vec![read(ReadObservation::List(vec![value])), write]),
            ),
            (
                Operation::TableTxn { steps: vec![select(None)] },
                Answer::TableTxn(vec![select(Some(vec![Scalar::Int(7)]))]),
            ),
            (
                Operation::Custom { name: "poke".into(), value: json!({ "hard": true }) },
                Answer::Custom(json!([1, 2])),
            ),
        ]
    }

    #[test]
    fn every_operation_and_answer_survives_a_round_trip() {
        let examples = operations();
        for kind in OperationKind::ALL {
            assert!(
                examples.iter().any(|(example, _)| example.kind() == kind),
                "{kind}"
            );
        }
        for (operation, expected) in examples {
            let body = request(&operation).with("msg_id", 5).with("wait_ms", 9);
            assert_eq!(parse(&body).unwrap(), operation);
            let reply_body = reply(&operation, &expected).in_reply(Some(5));
            assert_eq!(
                answer(&operation, &reply_body).unwrap(),
                expected,
                "{reply_body:?}"
            );
        }
    }

    #[test]
    fn registers_and_transactions_use_the_maelstrom_format() {
        let encode = |operation| Json::from(request(&operation)).to_string();
        let cas = Operation::Cas {
            key: 1.into(),
            from: 2.into(),
            to: 3.into(),
        };
        assert_eq!(encode(cas), r#"{"from":2,"key":1,"to":3,"type":"cas"}"#);
        let micros = vec![MicroOp::Read {
            key: 1.into(),
            seen: ReadObservation::Nothing,
        }];
        let txn = Operation::Txn { micros };
        assert_eq!(encode(txn), r#"{"txn":[["r",1,null]],"type":"txn"}"#);
    }

    #[test]
    fn invalid_requests_are_rejected_with_a_reason() {
        let unknown = parse(&MessageBody::new("explode")).unwrap_err();
        assert_eq!(unknown.code, ErrorCode::NotSupported);
        let partial = parse(&MessageBody::new("write").with("key", 1)).unwrap_err();
        assert_eq!(partial.code, ErrorCode::MalformedRequest);
        assert!(partial.text.contains("needs a value"), "{partial}");
    }
}
