//! The events at which a step begins, its fault strikes, and that fault ends, and how suites write them.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tribunal_results::OperationKind;
use tribunal_results::options::forms::{As, PositiveDurationFormat};
use tribunal_results::options::{HumanDuration, OptionError, decode};

use super::waiters::{EventSource, EventWaiter};

/// The pattern for the messages and file calls that did not occur before the first fault.
pub const RARE: &str = "rare";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventRole {
    /// The step begins.
    When,
    /// Its fault strikes.
    Await,
    /// Its fault has lasted long enough.
    Until,
}

impl EventRole {
    pub const ALL: [Self; 3] = [Self::When, Self::Await, Self::Until];

    pub const fn key(self) -> &'static str {
        match self {
            Self::When => "when",
            Self::Await => "await",
            Self::Until => "until",
        }
    }
}

/// A state of the system as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SystemState {
    /// It has recovered from earlier faults, and acknowledges a new write.
    Serves,
    /// Another node has replaced the step's victim.
    FailsOver,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum EventCondition {
    Matches(EventSource, String),
    Reaches(SystemState),
}

#[derive(Clone, Debug, PartialEq)]
pub struct StepEvent {
    pub(super) condition: EventCondition,
    /// The node or group to watch, or else all nodes.
    pub node: Option<String>,
    /// Which occurrence counts, or else the first.
    pub count: Option<NonZeroU64>,
    pub within: Option<HumanDuration>,
    /// The delay that follows it.
    pub after: Option<HumanDuration>,
}

impl StepEvent {
    const fn new(condition: EventCondition, within: Option<HumanDuration>) -> Self {
        Self {
            condition,
            node: None,
            count: None,
            within,
            after: None,
        }
    }

    pub fn matching(source: EventSource, pattern: &str) -> Self {
        Self::new(EventCondition::Matches(source, pattern.to_owned()), None)
    }

    pub const fn reaching(state: SystemState, within: Option<HumanDuration>) -> Self {
        Self::new(EventCondition::Reaches(state), within)
    }

    pub(super) fn pattern(&self) -> Option<(EventSource, &str)> {
        match &self.condition {
            EventCondition::Matches(source, pattern) => Some((*source, pattern)),
            EventCondition::Reaches(_) => None,
        }
    }

    /// The nodes and groups that it names.
    pub fn watched(&self) -> impl Iterator<Item = &str> {
        let leader = self.pattern().filter(|it| it.0 == EventSource::Leader);
        (self.node.as_deref().into_iter()).chain(leader.map(|(_, node)| node))
    }

    pub(super) fn count(&self) -> u64 {
        self.count.map_or(1, NonZeroU64::get)
    }

    /// Counts its occurrences from now on, beside all other waiters. The harness must report them.
    pub(super) fn to_waiter(&self) -> Option<EventWaiter> {
        let (source, pattern) = self.pattern()?;
        Some(EventWaiter {
            source,
            pattern: pattern.to_owned(),
            nodes: self.node.as_deref().map(|node| vec![node.into()]),
            remaining: self.count(),
            is_exclusive: false,
        })
    }

    pub(super) fn to_json(&self) -> Json {
        let mut written = match &self.condition {
            EventCondition::Matches(source, pattern) => json!(BTreeMap::from([(source, pattern)])),
            EventCondition::Reaches(SystemState::Serves) => json!({ "system": "serves" }),
            EventCondition::Reaches(SystemState::FailsOver) => json!({ "system": "fails-over" }),
        };
        let limits = [
            ("node", json!(self.node)),
            ("count", json!(self.count)),
            ("within", json!(self.within)),
            ("after", json!(self.after)),
        ];
        for (key, value) in limits.into_iter().filter(|(_, it)| !it.is_null()) {
            written[key] = value;
        }
        written
    }
}

/// Events that must occur in a row; empty if a step has none in that role.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AwaitedEvents(pub Vec<StepEvent>);

impl AwaitedEvents {
    /// Parses one event, or a list of them.
    fn parse(role: EventRole, written: &Json) -> Result<Self, OptionError> {
        let items = match written {
            Json::Array(items) => items,
            single => std::slice::from_ref(single),
        };
        let parse_item = |item| {
            let event: AwaitedEvent = decode(item).map_err(|error| error.to_string())?;
            event.parse(role)
        };
        let events = items
            .iter()
            .map(parse_item)
            .collect::<Result<_, String>>()
            .map_err(|message| OptionError::new(role.key(), message))?;
        Ok(Self(events))
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has_state(&self) -> bool {
        self.0.iter().any(|event| event.pattern().is_none())
    }

    pub(super) fn time_limit(&self) -> Option<Duration> {
        self.0.iter().filter_map(|it| Some(it.within?.0)).max()
    }

    pub(super) fn sources(&self) -> impl Iterator<Item = EventSource> {
        self.0.iter().filter_map(|it| Some(it.pattern()?.0))
    }

    /// The events that refer to earlier steps.
    pub(super) fn references(&self) -> impl Iterator<Item = (EventSource, &str)> {
        let patterns = self.0.iter().filter_map(StepEvent::pattern);
        patterns.filter(|it| matches!(it.0, EventSource::Struck | EventSource::Healed))
    }
}

/// The events of a step, by their role.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct StepEvents(BTreeMap<EventRole, StatedEvents>);

#[derive(Clone, Debug, PartialEq)]
struct StatedEvents {
    /// Plans are stored in the spelling in which they were read, since a corpus hashes their text.
    written: Json,
    /// An invalid event is reported when the plan is checked, together with its other problems.
    parsed: Result<AwaitedEvents, OptionError>,
}

impl StepEvents {
    /// Sets the events of a role from their written form.
    pub(super) fn set(&mut self, role: EventRole, written: Json) {
        let parsed = AwaitedEvents::parse(role, &written);
        self.0.insert(role, StatedEvents { written, parsed });
    }

    pub(super) fn remove(&mut self, role: EventRole) {
        self.0.remove(&role);
    }

    pub(super) fn get(&self, role: EventRole) -> Result<AwaitedEvents, OptionError> {
        match self.0.get(&role) {
            Some(stated) => stated.parsed.clone(),
            None => Ok(AwaitedEvents::default()),
        }
    }

    pub(super) fn written(&self) -> impl Iterator<Item = (EventRole, &Json)> {
        self.0.iter().map(|(role, stated)| (*role, &stated.written))
    }
}

/// An event of the system. Exactly one of the patterns, or `system`, must be given; `*` matches any characters.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct AwaitedEvent {
    /// A node sends a message to another: `rare`, or a pattern such as `POST /vote`.
    sends: Option<String>,
    /// A message of another node is about to arrive: `rare`, or a pattern.
    receives: Option<String>,
    /// A node is about to change a file: `rare`, or a pattern for the call, such as `fsync`.
    file_call: Option<String>,
    /// A node has acknowledged an operation whose name matches.
    operation: Option<String>,
    /// A node reports a new role that matches, such as `leader`.
    role: Option<String>,
    /// A node whose name matches is started again.
    restart: Option<String>,
    /// An operation of this kind, such as `write`, has been acknowledged.
    ok: Option<String>,
    /// This node becomes the leader.
    leader: Option<String>,
    /// A node's status changes, and contains this text.
    status: Option<String>,
    /// A node prints a line that contains this text.
    log: Option<String>,
    /// The nearest earlier step with this type of fault has struck. The event's node is its victim.
    struck: Option<String>,
    /// Like `struck`, once that fault is healed.
    healed: Option<String>,
    /// The system as a whole reaches this state. The schedule is paused meanwhile.
    system: Option<SystemState>,
    /// The node or group to watch. By default, all nodes are watched.
    node: Option<String>,
    /// Which occurrence to wait for. The default is the first.
    count: Option<NonZeroU64>,
    /// How long to wait for all events of the list. The default is 75 s with `system` or in `until`, and
    /// otherwise `recovery`.
    #[serde(deserialize_with = "As::<PositiveDurationFormat>::deserialize")]
    within: Option<HumanDuration>,
    /// How long to wait after the event. The node runs on meanwhile.
    after: Option<HumanDuration>,
}

/// The forms of `await`, for the schema.
#[derive(JsonSchema)]
#[serde(untagged)]
#[expect(
    dead_code,
    reason = "`AwaitedEvents::parse` reads both forms, with better errors"
)]
pub(super) enum AwaitFormat {
    One(Box<AwaitedEvent>),
    Sequence(Vec<AwaitedEvent>),
}

impl AwaitedEvent {
    fn patterns(&self) -> impl Iterator<Item = (EventSource, &str)> {
        let patterns = [
            (EventSource::Sends, &self.sends),
            (EventSource::Receives, &self.receives),
            (EventSource::FileCall, &self.file_call),
            (EventSource::Operation, &self.operation),
            (EventSource::Role, &self.role),
            (EventSource::Restart, &self.restart),
            (EventSource::Ok, &self.ok),
            (EventSource::Leader, &self.leader),
            (EventSource::Status, &self.status),
            (EventSource::Log, &self.log),
            (EventSource::Struck, &self.struck),
            (EventSource::Healed, &self.healed),
        ];
        (patterns.into_iter()).filter_map(|(source, pattern)| Some((source, pattern.as_deref()?)))
    }

    pub(super) fn parse(&self, role: EventRole) -> Result<StepEvent, String> {
        use EventSource::{
            FileCall, Healed, Log, Operation, Receives, Restart, Role, Sends, Status, Struck,
        };
        let event = |condition| StepEvent {
            node: self.node.clone(),
            count: self.count,
            after: self.after,
            ..StepEvent::new(condition, self.within)
        };
        let problem = match (&Vec::from_iter(self.patterns())[..], self.system) {
            ([(Operation | Role | Restart, RARE)], _) => {
                "only messages and file calls can be `rare`"
            }
            ([(Sends | Receives | FileCall, RARE)], _) if role == EventRole::When => {
                "a run must first show what is usual, so `rare` belongs in `await`, with `at`"
            }
            ([(EventSource::Ok, kind)], _) if OperationKind::from_name(kind).is_none() => {
                return Err(format!("unknown operation `{kind}`"));
            }
            ([(Status | Log, text)], _) if text.trim_matches('*').is_empty() => {
                "the pattern matches everything; add some text to match"
            }
            ([(Struck | Healed, _)], _) if self.node.is_some() || self.count.is_some() => {
                "`struck` and `healed` refer to one step, so they take no `node` or `count`"
            }
            ([], Some(SystemState::FailsOver))
                if role != EventRole::Until || self.node.is_some() =>
            {
                "`fails-over` refers to the step's own victim, so it belongs in `until`, without `node`"
            }
            _ if role == EventRole::When && (self.system.is_some() || self.within.is_some()) => {
                "`system` and `within` belong in `await`, with `at`"
            }
            ([], Some(state)) => return Ok(event(EventCondition::Reaches(state))),
            (&[(source, pattern)], None) => {
                return Ok(event(EventCondition::Matches(source, pattern.into())));
            }
            _ => {
                "needs exactly one of `sends`, `receives`, `file_call`, `operation`, `ok`, `role`, `leader`, \
                 `status`, `log`, `restart`, `struck`, `healed` and `system`"
            }
        };
        Err(problem.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_written_as_it_is_read() {
        let sources =
            "sends receives file_call operation role restart ok leader status log struck healed";
        let others = [
            json!({ "system": "serves", "node": "db", "count": 2 }),
            json!({ "system": "fails-over", "within": "3s" }),
        ];
        let written: Vec<_> = sources
            .split(' ')
            .map(|source| json!({ source: "write" }))
            .chain(others)
            .collect();
        let events = AwaitedEvents::parse(EventRole::Until, &json!(written)).unwrap();
        assert_eq!(
            events.0.iter().map(StepEvent::to_json).collect::<Vec<_>>(),
            written
        );
    }
}
