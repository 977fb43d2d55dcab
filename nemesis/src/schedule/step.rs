//! The steps of a schedule, written by hand or recorded by an earlier run. A step starts at a given
//! time or when a [`StepTrigger`] fires: on an operation, a new leader, a status or a log line.

use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value as Json, json};
use tribunal_results::OperationKind;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::times::REACTION_MAX;
use tribunal_results::options::forms::{As, DurationFormat, PositiveDurationFormat};
use tribunal_results::options::{HumanDuration, OptionError, OptionsSchema};

use super::fault_plan::FaultPlan;
use super::step_event::{
    AwaitFormat, AwaitedEvent, AwaitedEvents, EventCondition, EventRole, StepEvent, SystemState,
};
use crate::fault::Injection;

/// One fault of a schedule: `{at: 1.5s, hold: 500ms, type: kill, nodes: [n1]}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "StepFields")]
pub struct ScheduleStep {
    /// When the step starts.
    #[serde(flatten)]
    pub start: StepStart,
    /// How long the fault lasts.
    pub hold: HumanDuration,
    /// The fault to inject.
    #[serde(flatten)]
    pub act: StepAction,
}

/// When a step begins.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StepStart {
    /// This long after the workload began.
    At(HumanDuration),
    /// When this trigger fires.
    #[serde(alias = "after")]
    When(StepTrigger),
}

/// What a step does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum StepAction {
    /// A recorded injection, with all choices already made.
    Given {
        /// The injection.
        injection: Injection,
    },
    /// A fault whose targets are chosen when the step starts.
    Drawn(FaultPlan),
}

impl StepAction {
    /// The name of its fault.
    pub fn fault(&self) -> &str {
        match self {
            Self::Given { injection } => &injection.fault,
            Self::Drawn(plan) => &plan.fault,
        }
    }

    /// Lets a `hold` last for the whole lease. Returns `false` for other faults.
    #[doc(hidden)]
    pub fn outlast_lease(&mut self) -> bool {
        let is_hold = FaultType::of(self.fault()) == FaultType::Hold;
        let options = match self {
            Self::Given { injection } => &mut injection.detail,
            Self::Drawn(plan) => &mut plan.options,
        };
        let options = options.as_object_mut().filter(|_| is_hold);
        options
            .map(|it| it.insert("outlast_lease".into(), true.into()))
            .is_some()
    }
}

#[derive(Deserialize, JsonSchema)]
struct StepFields {
    /// When the fault starts, measured from the start of the workload.
    #[serde(default, deserialize_with = "As::<DurationFormat>::deserialize")]
    at: Option<HumanDuration>,
    /// The event that starts the fault, instead of `at`.
    #[serde(default, alias = "after", deserialize_with = "deserialize_trigger")]
    #[schemars(with = "Option<AwaitedEvent>")]
    when: Option<Json>,
    /// The event at which the fault strikes once the step has begun, or several in a row at one node.
    /// Unless the fault selects nodes, it strikes that node.
    #[serde(rename = "await")]
    #[schemars(with = "Option<AwaitFormat>")]
    events: Option<Json>,
    /// The event until which the fault lasts, or several in a row, as in `await`. The schedule is paused
    /// meanwhile, and `hold` begins afterwards.
    #[schemars(with = "Option<AwaitFormat>")]
    until: Option<Json>,
    /// How long the fault lasts.
    #[serde(
        default = "default_hold",
        deserialize_with = "As::<PositiveDurationFormat>::deserialize"
    )]
    hold: HumanDuration,
    /// A recorded fault with all its choices, instead of `type` and options. `tribunal shrink`
    /// writes it.
    injection: Option<Injection>,
    #[serde(flatten)]
    #[schemars(skip)]
    fault: Map<String, Json>,
}

const fn default_hold() -> HumanDuration {
    HumanDuration::millis(500)
}

pub(super) struct StepEvents {
    pub(super) when: AwaitedEvents,
    pub(super) strike_at: AwaitedEvents,
    pub(super) until: AwaitedEvents,
}

impl ScheduleStep {
    fn written_events(&self, role: EventRole) -> &[Json] {
        match &self.act {
            StepAction::Drawn(entry) => entry.written_events(role),
            StepAction::Given { .. } => &[],
        }
    }

    /// # Errors
    /// Describes the first invalid event.
    #[doc(hidden)]
    pub fn events(&self, role: EventRole) -> Result<AwaitedEvents, OptionError> {
        AwaitedEvents::parse(role, self.written_events(role))
    }

    pub(super) fn parse_events(&self) -> Result<StepEvents, OptionError> {
        Ok(StepEvents {
            when: self.events(EventRole::When)?,
            strike_at: self.events(EventRole::Await)?,
            until: self.events(EventRole::Until)?,
        })
    }

    /// The events to prepare for. A step with an invalid one is never run.
    pub(super) fn valid_events(&self) -> AwaitedEvents {
        let lists = EventRole::ALL.into_iter().flat_map(|it| self.events(it));
        AwaitedEvents(lists.flat_map(|list| list.0).collect())
    }

    /// Whether it waits for events besides its `start`.
    #[doc(hidden)]
    pub fn has_events(&self) -> bool {
        self.has_await() || self.has_until() || !self.written_events(EventRole::When).is_empty()
    }

    /// Whether its fault strikes at an event.
    #[doc(hidden)]
    pub fn has_await(&self) -> bool {
        !self.written_events(EventRole::Await).is_empty()
    }

    /// Whether its fault lasts until another node has taken over.
    #[doc(hidden)]
    pub fn awaits_failover(&self) -> bool {
        let is_failover =
            |it: &StepEvent| it.condition == EventCondition::Reaches(SystemState::FailsOver);
        self.parse_events()
            .is_ok_and(|events| events.until.0.iter().any(is_failover))
    }

    /// If it awaits a failover, lets its fault last for the whole wait instead.
    #[doc(hidden)]
    pub fn replace_failover_by_hold(&mut self) {
        let wait = self.awaits_failover().then(|| self.until_limit());
        if let (Some(wait), StepAction::Drawn(fault)) = (wait, &mut self.act) {
            fault.remove([EventRole::Until.key()]);
            self.hold.0 = self.hold.0.saturating_add(wait);
        }
    }

    /// Whether its fault lasts until an event.
    #[doc(hidden)]
    pub fn has_until(&self) -> bool {
        !self.written_events(EventRole::Until).is_empty()
    }

    /// A type of fault whose victim it names, although none of the `earlier` steps has that type.
    #[doc(hidden)]
    pub fn find_dangling_reference(&self, earlier: &[Self]) -> Option<String> {
        let events = self.valid_events();
        let mut faults = events.references().map(|(_, fault)| fault.to_owned());
        faults.find(|name| earlier.iter().all(|it| it.act.fault() != name))
    }

    /// Whether the schedule is paused while this step waits.
    #[doc(hidden)]
    pub fn stops_schedule(&self) -> bool {
        self.has_until() || self.valid_events().has_state()
    }

    /// How long its fault may last before `hold` begins.
    #[doc(hidden)]
    pub fn until_limit(&self) -> std::time::Duration {
        let events = self.events(EventRole::Until).ok();
        let stated = events.and_then(|it| it.time_limit());
        stated.unwrap_or(REACTION_MAX) * u32::from(self.has_until())
    }

    /// The fault without its events, unless it is a recorded injection.
    #[doc(hidden)]
    pub fn drawn_fault(&self) -> Option<FaultPlan> {
        match &self.act {
            StepAction::Drawn(entry) => Some(entry.without_events()),
            StepAction::Given { .. } => None,
        }
    }

    /// Describes the keys of a step, besides the type and the options of its fault.
    #[doc(hidden)]
    pub fn options_schema() -> OptionsSchema {
        OptionsSchema::of::<StepFields>().with_alias("when", "after")
    }
}

impl TryFrom<StepFields> for ScheduleStep {
    type Error = String;

    fn try_from(mut fields: StepFields) -> Result<Self, String> {
        let trigger = fields
            .when
            .as_ref()
            .and_then(|it| StepTrigger::deserialize(it).ok());
        let start = match (fields.at, fields.when, trigger) {
            (Some(at), None, _) => StepStart::At(at),
            (None, _, Some(trigger)) => StepStart::When(trigger),
            // That public type cannot get further variants.
            (at, Some(event), None) => {
                fields.fault.insert(EventRole::When.key().into(), event);
                StepStart::At(at.unwrap_or_default())
            }
            _ => {
                return Err(
                    "a step needs exactly one of `at`, `after` and `when`, such as `at: 1.5s`"
                        .into(),
                );
            }
        };
        fields.fault.extend(
            fields
                .events
                .map(|events| (EventRole::Await.key().into(), events)),
        );
        (fields.fault).extend(
            fields
                .until
                .map(|events| (EventRole::Until.key().into(), events)),
        );
        let act = match fields.injection {
            Some(injection) if fields.fault.is_empty() => StepAction::Given { injection },
            Some(_) => {
                return Err(
                    "a step with an `injection` cannot also specify a fault `type` or options"
                        .into(),
                );
            }
            None => {
                let fault = FaultPlan::deserialize(Json::Object(fields.fault));
                StepAction::Drawn(fault.map_err(|e| e.to_string())?)
            }
        };
        let hold = fields.hold;
        Ok(Self { start, hold, act })
    }
}

/// An event that a step waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, deny_unknown_fields)]
pub enum StepTrigger {
    /// Fires when `count` operations of one kind have been acknowledged.
    Ok {
        /// Waits until operations of this kind, such as `write`, have been acknowledged.
        ok: String,
        /// The number of operations or log lines to wait for.
        #[serde(default = "default_count")]
        count: u64,
    },
    /// Fires when a node becomes the leader: the node reports that role, but did not at the
    /// previous status poll.
    Leader {
        /// Waits until this node becomes the leader.
        leader: String,
    },
    /// Fires when a node's status, formatted as `role: detail`, changes so that it matches a pattern.
    Status {
        /// Waits until a node's status contains this text. `*` matches any characters.
        status: String,
        /// The node to watch. If it is not given, all nodes are watched.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        node: Option<String>,
    },
    /// A node prints a line that matches a pattern.
    Log {
        /// Waits for a log line that contains this text. `*` matches any characters.
        log: String,
        /// The node to watch. If it is not given, all nodes are watched.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        node: Option<String>,
        /// The number of matching log lines after which the trigger fires.
        #[serde(default = "default_count")]
        count: u64,
    },
}

const fn default_count() -> u64 {
    1
}

/// Examples of triggers, for error messages.
pub const CUES: &str = "{ok: write, count: 412}, {leader: n2}, {log: \"some * text\", node: n1} \
                        or {status: \"some * text\", node: n1}";

fn deserialize_trigger<'de, D: Deserializer<'de>>(d: D) -> Result<Option<Json>, D::Error> {
    let value = Json::deserialize(d)?;
    if StepTrigger::deserialize(&value).is_err() {
        let event = AwaitedEvent::deserialize(&value)
            .ok()
            .filter(|_| value.is_object());
        let checked = event.map_or_else(
            || Err(format!("must be one event, such as {CUES}")),
            |it| it.parse(EventRole::When),
        );
        checked.map_err(D::Error::custom)?;
    }
    Ok(Some(value))
}

/// An event that may trigger steps.
#[derive(Clone, Copy, Debug)]
pub enum TriggerEvent<'a> {
    /// An operation of that kind was acknowledged.
    Ok(OperationKind),
    /// A node became the leader.
    Leader(&'a str),
    /// A node has a new status.
    Status(&'a str, &'a str),
    /// A node printed a line.
    Line(&'a str, &'a str),
}

impl StepTrigger {
    /// The node that the trigger is restricted to, if any.
    pub fn node(&self) -> Option<&str> {
        match self {
            Self::Ok { .. } => None,
            Self::Leader { leader } => Some(leader),
            Self::Status { node, .. } | Self::Log { node, .. } => node.as_deref(),
        }
    }

    /// Checks the trigger before anything starts.
    ///
    /// # Errors
    /// Describes the problem with the trigger.
    pub fn check(&self) -> Result<(), String> {
        self.to_event().map(drop)
    }

    /// Every trigger is written like the event that it stands for.
    pub(super) fn to_event(&self) -> Result<StepEvent, String> {
        let written = AwaitedEvent::deserialize(json!(self)).or(Err("`count` must be at least 1"));
        written?.parse(EventRole::When)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::check_step;

    #[test]
    fn a_step_is_written_as_it_is_read() {
        for written in [
            json!({"at": "1500ms", "hold": "2s", "type": "kill", "nodes": ["n1"]}),
            json!({"when": {"ok": "write", "count": 412}, "hold": "2s", "type": "pause"}),
            json!({"when": {"leader": "n2"}, "hold": "2s", "type": "pause"}),
            json!({"at": "1s", "hold": "20ms", "injection": {
                "fault": "partition", "nodes": ["n1"], "links": [["n1", "n2"]],
                "what": "partition", "detail": null,
            }}),
        ] {
            let step: ScheduleStep = serde_json::from_value(written.clone()).unwrap();
            assert_eq!(check_step(&step), Ok(()));
            assert_eq!(json!(step), written);
        }
    }

    #[test]
    fn what_is_wrong_with_a_step_is_found_by_its_path() {
        let path = |step: serde_json::Value| {
            let step: ScheduleStep = serde_json::from_value(step).unwrap();
            check_step(&step).unwrap_err().path
        };
        let unknown = json!({"at": "1s", "hold": "1s", "type": "kil"});
        assert_eq!(path(unknown), "type");
        let option = json!({"at": "1s", "hold": "1s", "type": "kill", "node": "n1"});
        assert_eq!(path(option), "node");
        let trigger = json!({"when": {"ok": "wrote"}, "hold": "1s", "type": "kill"});
        assert_eq!(path(trigger), "when");
        let no_time = json!({"at": "1s", "hold": "0s", "type": "kill"});
        let error = serde_json::from_value::<ScheduleStep>(no_time).unwrap_err();
        assert_eq!(error.to_string(), "must be greater than zero");
    }

    #[test]
    fn an_invalid_event_does_not_count_as_none() {
        let step = json!({"at": "1s", "type": "kill", "until": {"sistem": "serves"}});
        let step: ScheduleStep = serde_json::from_value(step).unwrap();
        assert!(step.has_until() && step.stops_schedule() && step.parse_events().is_err());
    }

    #[test]
    fn meaningless_triggers_are_refused() {
        let check = |trigger| {
            serde_json::from_value::<StepTrigger>(trigger)
                .unwrap()
                .check()
        };
        assert!(check(json!({"ok": "write", "count": 0})).is_err());
        assert!(check(json!({"ok": "wrote"})).is_err());
        assert!(check(json!({"log": "**"})).is_err());
        assert_eq!(check(json!({"status": "leader*ballot 3"})), Ok(()));
        assert!(serde_json::from_value::<StepTrigger>(json!({"log": "a", "nod": "n1"})).is_err());
    }
}
