//! The messages of Maelstrom's ten workloads: operations as requests, and answers as outcomes.
//!
//! Keys are small integers on the wire, as the types of third-party nodes expect: `k3` is 3.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value as Json, json};
use tribunal_results::{Answer, MicroOp, Operation, OperationKind, Outcome, Reason, Scalar};

use super::envelope::quoted;
use crate::node::wire::MessageBody;
use crate::target::{error_outcome, unknown};

/// One of Maelstrom's workloads, by its name there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    /// Logs.
    Kafka,
}

impl MaelstromWorkload {
    /// All of them.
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

    /// Its name.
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
    pub(super) fn request(self, operation: &Operation) -> Option<MessageBody> {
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
            (Self::LinKv, Operation::Read { key }) => body("read").with("key", number(key)),
            (Self::LinKv, Operation::Write { key, value }) => body("write")
                .with("key", number(key))
                .with("value", json!(value)),
            (Self::LinKv, Operation::Cas { key, from, to }) => body("cas")
                .with("key", number(key))
                .with("from", json!(from))
                .with("to", json!(to)),
            (Self::TxnListAppend | Self::TxnRwRegister, Operation::Txn { micros }) => {
                body("txn").with("txn", steps(micros))
            }
            _ => return None,
        })
    }

    /// The outcome of an operation, from the body of the answer.
    pub(super) fn outcome(self, operation: &Operation, text: &str) -> Outcome {
        let bad = |why: String| {
            let text = format!("{why}: {}", quoted(text.as_bytes()));
            unknown(operation, Reason::new("bad-answer", text))
        };
        let body: MessageBody = match serde_json::from_str(text) {
            Ok(body) => body,
            Err(e) => return bad(e.to_string()),
        };
        if body.kind() == "error" {
            return error_outcome(operation, &body);
        }
        let asked = self.request(operation).unwrap_or_default();
        let expected = format!("{}_ok", asked.kind());
        if body.kind() != expected {
            return bad(format!("a {:?} instead of {expected:?}", body.kind()));
        }
        self.answer(operation, &body, text)
            .map_or_else(bad, Outcome::Ok)
    }

    fn answer(
        self,
        operation: &Operation,
        body: &MessageBody,
        text: &str,
    ) -> Result<Answer, String> {
        let value = |name: &str| operation.parse_answer(Some(field(body, name)?));
        match operation {
            Operation::Custom { .. } if self == Self::Echo => {
                Ok(Answer::Custom(field(body, "echo")?))
            }
            Operation::Custom { .. } => operation.parse_answer(Some(said(body))),
            Operation::Generate { .. } => identifier(text).map(|id| Answer::Value(Some(id))),
            Operation::Members { .. } if self == Self::Broadcast => value("messages"),
            Operation::Members { .. } | Operation::Count { .. } => value("value"),
            Operation::Read { .. } => operation.parse_answer(body.json("value").cloned()),
            Operation::Txn { micros } => transaction(operation, micros, &field(body, "txn")?),
            _ => Ok(Answer::Done),
        }
    }
}

fn field(body: &MessageBody, name: &str) -> Result<Json, String> {
    let missing = || format!("a {:?} without {name:?}", body.kind());
    body.get(name).cloned().ok_or_else(missing)
}

/// A key as a number, if its name ends with one.
fn number(key: &Scalar) -> Json {
    let Scalar::Text(name) = key else {
        return json!(key);
    };
    let digits = name.trim_start_matches(|c: char| !c.is_ascii_digit());
    digits
        .parse::<u64>()
        .map_or_else(|_| json!(key), Json::from)
}

fn steps(micros: &[MicroOp]) -> Json {
    let step = |micro: &MicroOp| match micro {
        MicroOp::Read { key, .. } => json!(["r", number(key), null]),
        MicroOp::Append { key, value } => json!(["append", number(key), value]),
        MicroOp::Write { key, value } => json!(["w", number(key), value]),
    };
    micros.iter().map(step).collect()
}

/// The result of a transaction: the requested steps, with what the reads saw.
fn transaction(operation: &Operation, micros: &[MicroOp], done: &Json) -> Result<Answer, String> {
    let asked = steps(micros);
    let (Some(asked), Some(done)) = (asked.as_array(), done.as_array()) else {
        return Err("a transaction that is no list of steps".into());
    };
    if asked.len() != done.len() {
        let (some, all) = (done.len(), asked.len());
        return Err(format!("{some} steps instead of {all}"));
    }
    let mut named = Vec::with_capacity(micros.len());
    for ((micro, asked), done) in micros.iter().zip(asked).zip(done) {
        let same = |at: usize| asked.get(at) == done.get(at);
        let is_read = matches!(micro, MicroOp::Read { .. });
        if !same(0) || !same(1) || !(is_read || same(2)) {
            return Err(format!("{done} as the answer to {asked}"));
        }
        named.push(json!([done.get(0), micro.key(), done.get(2)]));
    }
    operation.parse_answer(Some(Json::Array(named)))
}

/// All fields of a body except those that every body has.
fn said(body: &MessageBody) -> Json {
    let mut body = body.clone();
    for name in ["type", "msg_id", "in_reply_to"] {
        body.remove(name);
    }
    match Json::from(body) {
        Json::Object(fields) => Json::Object(fields),
        _ => Json::Object(Map::new()),
    }
}

/// Integers and texts are identifiers as they are, other values by their JSON text.
fn identifier(text: &str) -> Result<Scalar, String> {
    #[derive(Deserialize)]
    struct IdField<'a> {
        #[serde(borrow)]
        id: &'a RawValue,
    }
    let read: IdField<'_> = serde_json::from_str(text).map_err(|e| e.to_string())?;
    match (read.id.get(), serde_json::from_str::<Scalar>(read.id.get())) {
        ("null", _) => Err("an identifier that is null".into()),
        (_, Ok(scalar)) if scalar.document().is_none() => Ok(scalar),
        (other, _) => Ok(Scalar::Text(format!("json:{other}").into())),
    }
}

#[cfg(test)]
#[path = "dialect_tests.rs"]
mod tests;
