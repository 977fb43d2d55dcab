//! Encodes operations as requests, and parses replies into outcomes, for Maelstrom's ten workloads.
//!
//! Keys are sent as small integers, because third-party nodes expect that type: the key `k3` is
//! sent as the number 3.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value as Json, json};
use tribunal_results::{Answer, MicroOp, Operation, OperationKind, Outcome, Reason, Scalar};

use super::envelope::line_excerpt;
use crate::node::wire::MessageBody;
use crate::target::{error_reply_to_outcome, unknown};

/// One of Maelstrom's workloads, under its Maelstrom name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MaelstromWorkload {
    /// Nodes return what they receive.
    Echo,
    /// Nodes generate unique identifiers.
    UniqueIds,
    /// Nodes spread messages until each has all of them.
    Broadcast,
    /// A grow-only set.
    GSet,
    /// A grow-only counter.
    GCounter,
    /// A counter that can also decrease.
    PnCounter,
    /// Registers.
    LinKv,
    /// Transactions on lists.
    TxnListAppend,
    /// Transactions on registers.
    TxnRwRegister,
    /// Kafka-style append-only logs.
    Kafka,
}

impl MaelstromWorkload {
    /// Every workload.
    pub const ALL: [Self; 10] = [
        Self::Echo,
        Self::UniqueIds,
        Self::Broadcast,
        Self::GSet,
        Self::GCounter,
        Self::PnCounter,
        Self::LinKv,
        Self::TxnListAppend,
        Self::TxnRwRegister,
        Self::Kafka,
    ];

    /// The workload's name in Maelstrom.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Echo => "echo",
            Self::UniqueIds => "unique-ids",
            Self::Broadcast => "broadcast",
            Self::GSet => "g-set",
            Self::GCounter => "g-counter",
            Self::PnCounter => "pn-counter",
            Self::LinKv => "lin-kv",
            Self::TxnListAppend => "txn-list-append",
            Self::TxnRwRegister => "txn-rw-register",
            Self::Kafka => "kafka",
        }
    }

    /// The operations that the workload supports.
    pub const fn operations(self) -> &'static [OperationKind] {
        match self {
            Self::Echo | Self::Kafka => &[OperationKind::Custom],
            Self::UniqueIds => &[OperationKind::Generate],
            Self::Broadcast | Self::GSet => &[OperationKind::Add, OperationKind::Members],
            Self::GCounter | Self::PnCounter => &[OperationKind::Increment, OperationKind::Count],
            Self::LinKv => &[
                OperationKind::Read,
                OperationKind::Write,
                OperationKind::Cas,
            ],
            Self::TxnListAppend | Self::TxnRwRegister => &[OperationKind::Txn],
        }
    }

    /// The request for an operation; `None` if the workload does not support it.
    pub(super) fn encode_request(self, operation: &Operation) -> Option<MessageBody> {
        let body = MessageBody::new;
        Some(match (self, operation) {
            (Self::Echo, Operation::Custom { name, value }) if name == "echo" => {
                body("echo").with("echo", value.clone())
            }
            (Self::Kafka, Operation::Custom { name, value }) => {
                let fields = value.as_object()?.clone().into_iter();
                fields.fold(body(&name.replace('-', "_")), |body, (name, value)| {
                    body.with(&name, value)
                })
            }
            (Self::UniqueIds, Operation::Generate { .. }) => body("generate"),
            (Self::Broadcast, Operation::Add { value, .. }) => {
                body("broadcast").with("message", json!(value))
            }
            (Self::GSet, Operation::Add { value, .. }) => body("add").with("element", json!(value)),
            (Self::Broadcast | Self::GSet, Operation::Members { .. }) => body("read"),
            (Self::GCounter | Self::PnCounter, Operation::Increment { by, .. }) => {
                body("add").with("delta", *by)
            }
            (Self::GCounter | Self::PnCounter, Operation::Count { .. }) => body("read"),
            (Self::LinKv, Operation::Read { key }) => body("read").with("key", numeric_key(key)),
            (Self::LinKv, Operation::Write { key, value }) => body("write")
                .with("key", numeric_key(key))
                .with("value", json!(value)),
            (Self::LinKv, Operation::Cas { key, from, to }) => body("cas")
                .with("key", numeric_key(key))
                .with("from", json!(from))
                .with("to", json!(to)),
            (Self::TxnListAppend | Self::TxnRwRegister, Operation::Txn { micros }) => {
                body("txn").with("txn", encode_txn_steps(micros))
            }
            _ => return None,
        })
    }

    /// Parses the body of a reply into the outcome of `operation`.
    pub(super) fn parse_outcome(self, operation: &Operation, text: &str) -> Outcome {
        let bad_answer = |reason: String| {
            let text = format!("{reason}: {}", line_excerpt(text.as_bytes()));
            unknown(operation, Reason::new("bad-answer", text))
        };
        let body: MessageBody = match serde_json::from_str(text) {
            Ok(body) => body,
            Err(e) => return bad_answer(e.to_string()),
        };
        // The error code decides between `fail` and `info`: Maelstrom's protocol defines which
        // codes are definite.
        if body.kind() == "error" {
            return error_reply_to_outcome(operation, &body);
        }
        let request = self.encode_request(operation).unwrap_or_default();
        let expected = format!("{}_ok", request.kind());
        if body.kind() != expected {
            return bad_answer(format!(
                "the reply has type {:?} instead of {expected:?}",
                body.kind()
            ));
        }
        self.parse_answer(operation, &body, text)
            .map_or_else(bad_answer, Outcome::Ok)
    }

    fn parse_answer(
        self,
        operation: &Operation,
        body: &MessageBody,
        text: &str,
    ) -> Result<Answer, String> {
        let value = |name: &str| operation.parse_answer(Some(required_field(body, name)?));
        match operation {
            Operation::Custom { .. } if self == Self::Echo => {
                Ok(Answer::Custom(required_field(body, "echo")?))
            }
            Operation::Custom { .. } => operation.parse_answer(Some(payload_fields(body))),
            Operation::Generate { .. } => parse_identifier(text).map(|id| Answer::Value(Some(id))),
            Operation::Members { .. } if self == Self::Broadcast => value("messages"),
            Operation::Members { .. } | Operation::Count { .. } => value("value"),
            Operation::Read { .. } => operation.parse_answer(body.json("value").cloned()),
            Operation::Txn { micros } => {
                parse_transaction(operation, micros, &required_field(body, "txn")?)
            }
            _ => Ok(Answer::Done),
        }
    }
}

fn required_field(body: &MessageBody, name: &str) -> Result<Json, String> {
    let missing = || format!("got a {:?} reply without {name:?}", body.kind());
    body.get(name).cloned().ok_or_else(missing)
}

/// Converts a key such as `k3` to the number 3. Other keys are left unchanged.
fn numeric_key(key: &Scalar) -> Json {
    let Scalar::Text(name) = key else {
        return json!(key);
    };
    let digits = name.trim_start_matches(|c: char| !c.is_ascii_digit());
    digits
        .parse::<u64>()
        .map_or_else(|_| json!(key), Json::from)
}

fn encode_txn_steps(micros: &[MicroOp]) -> Json {
    let step = |micro: &MicroOp| match micro {
        MicroOp::Read { key, .. } => json!(["r", numeric_key(key), null]),
        MicroOp::Append { key, value } => json!(["append", numeric_key(key), value]),
        MicroOp::Write { key, value } => json!(["w", numeric_key(key), value]),
    };
    micros.iter().map(step).collect()
}

/// Parses the steps that a node `returned` for a transaction. The result is the requested steps,
/// with the observed value filled in for each read.
fn parse_transaction(
    operation: &Operation,
    micros: &[MicroOp],
    returned: &Json,
) -> Result<Answer, String> {
    let requested = encode_txn_steps(micros);
    let (Some(requested), Some(returned)) = (requested.as_array(), returned.as_array()) else {
        return Err("the returned transaction is not a list of steps".into());
    };
    if requested.len() != returned.len() {
        let (actual, expected) = (returned.len(), requested.len());
        return Err(format!(
            "the reply has {actual} steps instead of {expected}"
        ));
    }
    let mut renamed = Vec::with_capacity(micros.len());
    // Each returned step must echo the requested one, except for the value that a read returns.
    // Keys were sent as numbers, so the result uses the operation's original keys instead.
    for ((micro, requested), returned) in micros.iter().zip(requested).zip(returned) {
        let is_same = |index: usize| requested.get(index) == returned.get(index);
        let is_read = matches!(micro, MicroOp::Read { .. });
        if !is_same(0) || !is_same(1) || !(is_read || is_same(2)) {
            return Err(format!("got {returned} as the answer to {requested}"));
        }
        renamed.push(json!([returned.get(0), micro.key(), returned.get(2)]));
    }
    operation.parse_answer(Some(Json::Array(renamed)))
}

/// Returns the fields of a body without `type`, `msg_id` and `in_reply_to`.
fn payload_fields(body: &MessageBody) -> Json {
    let mut body = body.clone();
    for name in ["type", "msg_id", "in_reply_to"] {
        body.remove(name);
    }
    match Json::from(body) {
        Json::Object(fields) => Json::Object(fields),
        _ => Json::Object(Map::new()),
    }
}

/// Parses a generated id. Integers and strings are kept; other values are identified by their JSON
/// text.
fn parse_identifier(text: &str) -> Result<Scalar, String> {
    #[derive(Deserialize)]
    struct IdField<'a> {
        #[serde(borrow)]
        id: &'a RawValue,
    }
    let parsed: IdField<'_> = serde_json::from_str(text).map_err(|e| e.to_string())?;
    match (
        parsed.id.get(),
        serde_json::from_str::<Scalar>(parsed.id.get()),
    ) {
        ("null", _) => Err("the generated id is null".into()),
        (_, Ok(scalar)) if scalar.document().is_none() => Ok(scalar),
        (other, _) => Ok(Scalar::Text(format!("json:{other}").into())),
    }
}

#[cfg(test)]
#[path = "dialect_tests.rs"]
mod tests;
