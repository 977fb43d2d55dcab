//! The events of a history and their JSON form, one per line. `FORMAT.md` documents it.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value as Json;

use crate::history::fault::{FaultEvent, FaultPhase, LeaderEvent, MachineStall, NodeEvent};
use crate::operation::{Answer, EventValue, Operation, OperationKind, Outcome, Reason};
use crate::{Nanos, NodeId, Scalar};

/// The process that an event belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Process {
    /// One logical client. Its number is never reused after an indeterminate outcome.
    Client(u64),
    /// The part of the controller that injects faults, heals them and watches the nodes.
    Nemesis,
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client(n) => write!(f, "p{n}"),
            Self::Nemesis => f.write_str("nemesis"),
        }
    }
}

/// The content of an event.
#[derive(Clone, Debug, PartialEq)]
#[expect(
    missing_docs,
    reason = "variants need no docs: their payload types are documented"
)]
pub enum EventBody {
    Invoke(Operation),
    Complete(Operation, Outcome),
    Fault(FaultEvent),
    Node(NodeEvent),
    Machine(MachineStall),
    Leader(LeaderEvent),
}

/// An event of a history.
#[derive(Clone, Debug, PartialEq)]
pub struct HistoryEvent {
    /// Position in the history, from 0.
    pub index: u64,
    /// When it was recorded.
    pub time: Nanos,
    /// The client or the nemesis.
    pub process: Process,
    /// The node to which the client is bound, if any.
    pub node: Option<NodeId>,
    /// What happened.
    pub body: EventBody,
}

/// The JSON object of an event, field by field.
#[derive(Clone, Debug, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(title = "Tribunal history event")]
pub struct EventLine {
    /// Position in the history, from 0.
    pub index: u64,
    /// Nanoseconds since the run's origin, on one monotonic clock.
    pub time: u64,
    /// A client's number, or `"nemesis"`.
    #[schemars(schema_with = "process_schema")]
    pub process: Json,
    /// The node that the client is bound to, or that changed state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// `invoke`, `ok`, `fail` or `info`.
    #[serde(rename = "type")]
    pub kind: EventType,
    /// The operation's kind, the fault's name, `node`, `leader` or `machine`.
    pub f: String,
    /// The object of the operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "scalar_schema")]
    pub key: Option<Scalar>,
    /// Argument or answer; its form depends on `f`.
    #[serde(
        default,
        deserialize_with = "given",
        skip_serializing_if = "Option::is_none"
    )]
    pub value: Option<Json>,
    /// Why the operation failed or is indeterminate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<ErrorForm>")]
    pub error: Option<Reason>,
}

impl EventLine {
    pub(super) const FIELDS: [&str; 9] = [
        "index", "time", "process", "node", "type", "f", "key", "value", "error",
    ];
}

/// Deserializes an optional field, for `deserialize_with`. An explicit null becomes `Some(Null)`.
pub fn given<'de, D: Deserializer<'de>>(value: D) -> Result<Option<Json>, D::Error> {
    Json::deserialize(value).map(Some)
}

/// Why an operation failed or is indeterminate.
#[derive(schemars::JsonSchema)]
#[expect(
    dead_code,
    reason = "fields are never read: the type only generates a JSON schema"
)]
struct ErrorForm {
    /// A short, stable code by which errors are grouped.
    code: String,
    /// A human-readable description.
    text: Option<String>,
}

fn process_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({"anyOf": [{"type": "integer", "minimum": 0}, {"const": "nemesis"}]})
}

fn scalar_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({"type": ["integer", "string"]})
}

/// The `type` of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum EventType {
    /// A client invokes an operation, or the nemesis starts an action.
    Invoke,
    /// The operation took effect.
    Ok,
    /// The operation definitely had no effect.
    Fail,
    /// The outcome is indeterminate. For the nemesis: an informational event.
    Info,
}

impl EventType {
    /// The name in histories.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Invoke => "invoke",
            Self::Ok => "ok",
            Self::Fail => "fail",
            Self::Info => "info",
        }
    }

    /// Encodes this event type as a number for the timeline in the HTML report: 0 for ok, 1 for
    /// fail and 2 for info.
    pub const fn outcome_number(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::Fail => 1,
            Self::Info | Self::Invoke => 2,
        }
    }

    /// Finds a type by its name.
    pub fn from_name(name: &str) -> Option<Self> {
        let mut types = [Self::Invoke, Self::Ok, Self::Fail, Self::Info].into_iter();
        types.find(|kind| kind.name() == name)
    }
}

#[doc(hidden)]
impl Outcome {
    /// The type of the event that records this outcome.
    pub const fn event_type(&self) -> EventType {
        match self {
            Self::Ok(_) => EventType::Ok,
            Self::Fail(_) => EventType::Fail,
            Self::Info(_) => EventType::Info,
        }
    }
}

impl FaultPhase {
    const fn event_type(self) -> EventType {
        match self {
            Self::Inject | Self::Heal => EventType::Invoke,
            Self::Injected | Self::Healed => EventType::Info,
        }
    }
}

// The values of the field `f` for nemesis events that are not faults.
const NODE: &str = "node";
const MACHINE: &str = "machine";
const LEADER: &str = "leader";

impl HistoryEvent {
    /// Converts the event to the fields of its JSON object.
    pub fn to_line(&self) -> EventLine {
        let mut line = EventLine {
            index: self.index,
            time: self.time,
            process: match self.process {
                Process::Client(n) => Json::from(n),
                Process::Nemesis => Json::from("nemesis"),
            },
            node: self.node.as_deref().map(str::to_owned),
            kind: EventType::Info,
            f: String::new(),
            key: None,
            value: None,
            error: None,
        };
        match &self.body {
            EventBody::Invoke(operation) => {
                line.kind = EventType::Invoke;
                line.f = operation.kind().name().into();
                line.key = operation.key().cloned();
                line.value = operation.value();
            }
            EventBody::Complete(operation, outcome) => {
                line.f = operation.kind().name().into();
                line.key = operation.key().cloned();
                line.kind = outcome.event_type();
                line.value = match outcome {
                    Outcome::Ok(answer) => operation.answer_value(answer),
                    _ => operation.value(),
                };
                line.error = outcome.reason().cloned();
            }
            EventBody::Fault(fault) => {
                line.kind = fault.phase.event_type();
                line.f.clone_from(&fault.fault);
                line.value = serde_json::to_value(fault).ok();
            }
            EventBody::Node(node) => {
                line.node = Some(node.node.to_string());
                line.f = NODE.into();
                line.value = serde_json::to_value(node).ok();
            }
            EventBody::Machine(stall) => {
                line.f = MACHINE.into();
                line.value = serde_json::to_value(stall).ok();
            }
            EventBody::Leader(leader) => {
                line.node = Some(leader.node.to_string());
                line.f = LEADER.into();
                line.value = serde_json::to_value(leader).ok();
            }
        }
        line
    }

    /// Parses the fields of an event. `invoked` is the outstanding operation of its process.
    pub fn from_line(line: EventLine, invoked: Option<&Operation>) -> Result<Self, String> {
        let process = process_of(&line.process)?;
        let node = line.node.as_deref().map(NodeId::from);
        let (index, time) = (line.index, line.time);
        let (node, body) = match process {
            Process::Nemesis => parse_nemesis_body(line, node)?,
            Process::Client(_) => (node, parse_client_body(line, invoked)?),
        };
        Ok(Self {
            index,
            time,
            process,
            node,
            body,
        })
    }
}

/// Parses the field `process` of an event: a client number or `"nemesis"`.
pub fn process_of(field: &Json) -> Result<Process, String> {
    match field {
        Json::String(s) if s == "nemesis" => Ok(Process::Nemesis),
        other => other
            .as_u64()
            .map(Process::Client)
            .ok_or_else(|| format!("process must be a number or \"nemesis\", not {other}")),
    }
}

fn parse_nemesis_body(
    line: EventLine,
    node: Option<NodeId>,
) -> Result<(Option<NodeId>, EventBody), String> {
    let value = line.value.unwrap_or(Json::Null);
    let invalid_value =
        |e: serde_json::Error| format!("invalid `value` in the nemesis event {:?}: {e}", line.f);
    if line.f == NODE {
        let mut event = NodeEvent::deserialize(&value).map_err(invalid_value)?;
        event.node = node.ok_or("a node event needs the field `node`")?;
        return Ok((None, EventBody::Node(event)));
    }
    if line.f == MACHINE {
        let stall = MachineStall::deserialize(&value).map_err(invalid_value)?;
        return Ok((None, EventBody::Machine(stall)));
    }
    if line.f == LEADER {
        let mut event = LeaderEvent::deserialize(&value).map_err(invalid_value)?;
        event.node = node.ok_or("a leader event needs the field `node`")?;
        return Ok((None, EventBody::Leader(event)));
    }
    let mut event = FaultEvent::deserialize(&value).map_err(invalid_value)?;
    event.fault = line.f;
    if event.phase.event_type() != line.kind {
        return Err(
            "`type` must be invoke for a fault event in the phase `inject` or `heal`, and info in \
             all other phases"
                .into(),
        );
    }
    Ok((node, EventBody::Fault(event)))
}

fn parse_client_body(
    mut line: EventLine,
    invoked: Option<&Operation>,
) -> Result<EventBody, String> {
    if line.kind != EventType::Ok && line.f != OperationKind::Write.name() {
        // A null `value` is meaningful only in an answer or a write, where it means that the object
        // is absent or empty. Here, treat it like a missing field.
        line.value = line.value.filter(|value| !value.is_null());
    }
    let kind = OperationKind::from_name(&line.f)
        .ok_or_else(|| format!("unknown operation {:?}", line.f))?;
    if line.error.is_some() && matches!(line.kind, EventType::Invoke | EventType::Ok) {
        return Err("`error` is allowed only in events of type fail or info".into());
    }
    if line.kind == EventType::Invoke {
        let has_value = line.value.is_some();
        let operation = Operation::parse(kind, line.key, line.value)?;
        if has_value && operation.value().is_none() {
            return Err(format!("the invocation of a {kind} must not have a value"));
        }
        return Ok(EventBody::Invoke(operation));
    }
    // A completion takes its operation from the invocation. The completion's own `f`, `key` and
    // `value` are only checked against that operation.
    let operation = invoked
        .ok_or("found a completion without an invocation")?
        .clone();
    if operation.kind() != kind {
        let invoked_kind = operation.kind();
        return Err(format!(
            "a {invoked_kind} was invoked, but the completion is for a {kind}"
        ));
    }
    if operation.key() != line.key.as_ref() {
        return Err("the completion has a different key than its invocation".into());
    }
    let reason = || line.error.clone().unwrap_or_else(Reason::unspecified);
    // A completion without an answer may omit the invocation's argument, but must not change it.
    let is_none = line.value.as_ref().is_none_or(Json::is_null);
    let repeats_argument = is_none || line.value == operation.value();
    let mismatch = || "the completion has a different value than its invocation".to_owned();
    let outcome = match line.kind {
        EventType::Ok => {
            match operation.parse_event_answer(line.value.as_ref().map(EventValue::Tree))? {
                Answer::Done if !repeats_argument => return Err(mismatch()),
                answer => Outcome::Ok(answer),
            }
        }
        _ if !repeats_argument => return Err(mismatch()),
        EventType::Fail => Outcome::Fail(reason()),
        EventType::Info | EventType::Invoke => Outcome::Info(reason()),
    };
    Ok(EventBody::Complete(operation, outcome))
}
