//! The steps of a schedule, written by hand or recorded by an earlier run. A step starts at a given
//! time or when a [`StepTrigger`] fires: on an operation, a new leader, a status or a log line.

use std::time::Duration;

use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value as Json, json};
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::times::REACTION_MAX;
use tribunal_results::options::forms::{As, DurationFormat, PositiveDurationFormat};
use tribunal_results::options::{HumanDuration, OptionError, OptionsSchema};

use super::fault_plan::{FaultPlan, Victims};
use super::step_event::{
    AwaitFormat, AwaitedEvent, AwaitedEvents, EventCondition, EventRole, StepEvent, StepEvents,
    SystemState,
};
use crate::fault::Injection;
use crate::faults::aim::NodeSelector;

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
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum StepStart {
    /// This long after the workload began.
    At(HumanDuration),
    /// When this trigger fires.
    When(StepTrigger),
}

/// What a step does.
#[derive(Clone, Debug, PartialEq, Serialize)]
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

impl ScheduleStep {
    /// Whether it has any event in this role, even an invalid one.
    fn has_event(&self, role: EventRole) -> bool {
        !self.events(role).is_ok_and(|events| events.is_empty())
    }

    /// # Errors
    /// Describes the first invalid event.
    pub fn events(&self, role: EventRole) -> Result<AwaitedEvents, OptionError> {
        match &self.act {
            StepAction::Drawn(entry) => entry.events.get(role),
            StepAction::Given { .. } => Ok(AwaitedEvents::default()),
        }
    }

    /// The nodes and groups among which it strikes; empty if it names none.
    pub fn list_targets(&self) -> Vec<String> {
        let victims = match &self.act {
            StepAction::Given { injection } => {
                return injection.nodes.iter().map(ToString::to_string).collect();
            }
            StepAction::Drawn(entry) => entry.victims(),
        };
        match victims {
            Victims::Nodes(NodeSelector::Given(names)) => names,
            Victims::Nodes(NodeSelector::Of(_, group)) => vec![group],
            // It strikes the node at which its event occurs.
            Victims::Any => {
                let AwaitedEvents(events) = self.events(EventRole::Await).unwrap_or_default();
                events.into_iter().filter_map(|event| event.node).collect()
            }
            _ => Vec::new(),
        }
    }

    /// The events to prepare for. A step with an invalid one is never run.
    pub(super) fn valid_events(&self) -> AwaitedEvents {
        let lists = EventRole::ALL.into_iter().flat_map(|it| self.events(it));
        AwaitedEvents(lists.flat_map(|list| list.0).collect())
    }

    /// Whether it waits for events besides its `start`.
    pub fn has_events(&self) -> bool {
        EventRole::ALL.into_iter().any(|role| self.has_event(role))
    }

    /// Whether its fault strikes at an event.
    pub fn has_await(&self) -> bool {
        self.has_event(EventRole::Await)
    }

    /// Whether its fault lasts until another node has taken over.
    pub fn awaits_failover(&self) -> bool {
        let failover = EventCondition::Reaches(SystemState::FailsOver);
        let until = self.events(EventRole::Until).unwrap_or_default();
        until.0.iter().any(|event| event.condition == failover)
    }

    /// If it awaits a failover, lets its fault last for the whole wait instead.
    pub fn replace_failover_by_hold(&mut self) {
        let wait = self.until_limit();
        if self.awaits_failover()
            && let StepAction::Drawn(fault) = &mut self.act
        {
            fault.events.remove(EventRole::Until);
            self.hold.0 = self.hold.0.saturating_add(wait);
        }
    }

    /// Whether its fault lasts until an event.
    pub fn has_until(&self) -> bool {
        self.has_event(EventRole::Until)
    }

    /// A type of fault whose victim it names, although none of the `earlier` steps has that type.
    pub fn find_dangling_reference(&self, earlier: &[Self]) -> Option<String> {
        let events = self.valid_events();
        let mut faults = events.references().map(|(_, fault)| fault.to_owned());
        faults.find(|name| earlier.iter().all(|it| it.act.fault() != name))
    }

    /// Whether the schedule is paused while this step waits.
    pub fn stops_schedule(&self) -> bool {
        self.has_until() || self.valid_events().has_state()
    }

    /// How long its fault may last before `hold` begins.
    pub fn until_limit(&self) -> Duration {
        if !self.has_until() {
            return Duration::ZERO;
        }
        let until = self.events(EventRole::Until).unwrap_or_default();
        until.time_limit().unwrap_or(REACTION_MAX)
    }

    /// The fault without its events, unless it is a recorded injection.
    pub fn drawn_fault(&self) -> Option<FaultPlan> {
        match &self.act {
            StepAction::Drawn(entry) => Some(entry.without_events()),
            StepAction::Given { .. } => None,
        }
    }

    /// Applies `edit` to each value of the step that a suite has written, and that may therefore
    /// contain a secret.
    pub fn edit_written_values(&mut self, mut edit: impl FnMut(&mut Json)) {
        if let StepStart::When(
            StepTrigger::Log { log: pattern, .. }
            | StepTrigger::Status {
                status: pattern, ..
            },
        ) = &mut self.start
        {
            let mut edited = json!(pattern);
            edit(&mut edited);
            *pattern = edited.as_str().unwrap_or_default().to_owned();
        }
        match &mut self.act {
            StepAction::Drawn(fault) => fault.edit_written_values(edit),
            StepAction::Given { injection } => edit(&mut injection.detail),
        }
    }

    /// Describes the keys of a step, besides the type and the options of its fault.
    pub fn options_schema() -> OptionsSchema {
        OptionsSchema::of::<StepFields>().with_alias("when", "after")
    }
}

impl TryFrom<StepFields> for ScheduleStep {
    type Error = String;

    fn try_from(fields: StepFields) -> Result<Self, String> {
        let mut events = StepEvents::default();
        let start = parse_start(fields.at, fields.when, &mut events)?;
        if let Some(awaited) = fields.events {
            events.set(EventRole::Await, awaited);
        }
        if let Some(until) = fields.until {
            events.set(EventRole::Until, until);
        }
        Ok(Self {
            start,
            hold: fields.hold,
            act: parse_action(fields.injection, fields.fault, events)?,
        })
    }
}

/// Parses the keys `at` and `when` of a step. A `when` that is not a [`StepTrigger`] is added to
/// `events`, and the step waits for it from the time `at` on.
fn parse_start(
    at: Option<HumanDuration>,
    when: Option<Json>,
    events: &mut StepEvents,
) -> Result<StepStart, String> {
    const EXACTLY_ONE_START: &str =
        "a step needs exactly one of `at`, `after` and `when`, such as `at: 1.5s`";
    let Some(when) = when else {
        return at
            .map(StepStart::At)
            .ok_or_else(|| EXACTLY_ONE_START.into());
    };
    let Ok(trigger) = StepTrigger::deserialize(&when) else {
        events.set(EventRole::When, when);
        return Ok(StepStart::At(at.unwrap_or_default()));
    };
    // A trigger counts from the start of the run, so it cannot be combined with `at`.
    if at.is_some() {
        return Err(EXACTLY_ONE_START.into());
    }
    Ok(StepStart::When(trigger))
}

/// Parses what a step does: either a recorded `injection`, or a fault with its options and events.
fn parse_action(
    injection: Option<Injection>,
    fault_fields: Map<String, Json>,
    events: StepEvents,
) -> Result<StepAction, String> {
    if let Some(injection) = injection {
        if !fault_fields.is_empty() || events != StepEvents::default() {
            return Err(
                "a step with an `injection` cannot also specify a fault `type` or options".into(),
            );
        }
        return Ok(StepAction::Given { injection });
    }
    let mut fault =
        FaultPlan::deserialize(Json::Object(fault_fields)).map_err(|e| e.to_string())?;
    fault.events = events;
    Ok(StepAction::Drawn(fault))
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
    use crate::schedule::NemesisPlan;

    fn check_step(step: &ScheduleStep) -> Result<(), OptionError> {
        NemesisPlan::default().check_step(step)
    }

    /// A corpus hashes this text, so even the order of the keys and the spelling of events must stay.
    #[test]
    fn events_and_marks_keep_their_text_and_are_no_options() {
        let text = concat!(
            r#"{"at":"0s","hold":"2s","type":"delay","auto_lacks":["lose-unsynced"],"#,
            r#""await":[{"after":"0.5s","count":1,"restart":"*"}],"by":"5ms","chosen_by":"auto","#,
            r#""nodes":"one","until":{"system":"fails-over"},"when":{"role":"leader"}}"#,
        );
        let step: ScheduleStep = serde_json::from_str(text).unwrap();
        assert_eq!(check_step(&step), Ok(()));
        assert_eq!(serde_json::to_string(&step).unwrap(), text);
        assert!(step.has_await() && step.awaits_failover());
        let fault = step.drawn_fault().unwrap();
        assert_eq!(fault.options, json!({"by": "5ms", "nodes": "one"}));
        assert_eq!(fault.auto_lacks, Some(vec!["lose-unsynced".into()]));
        assert!(fault.is_from_auto());
    }

    #[test]
    fn a_secret_in_an_event_can_be_replaced() {
        let step = json!({"at": "1s", "type": "kill", "await": {"log": "hunter2"}});
        let mut step: ScheduleStep = serde_json::from_value(step).unwrap();
        step.edit_written_values(|value| {
            *value = value
                .to_string()
                .replace("hunter2", "hidden")
                .parse()
                .unwrap();
        });
        assert_eq!(json!(step)["await"], json!({"log": "hidden"}));
        assert!(!format!("{step:?}").contains("hunter2"));
    }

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
        for key in ["await", "until", "chosen_by"] {
            let step = json!({"at": "1s", "type": "kill", key: {"sistem": "serves"}});
            assert_eq!(path(step), key);
        }
        let no_time = json!({"at": "1s", "hold": "0s", "type": "kill"});
        let error = serde_json::from_value::<ScheduleStep>(no_time).unwrap_err();
        assert_eq!(error.to_string(), "must be greater than zero");
    }

    #[test]
    fn an_invalid_event_does_not_count_as_none() {
        let step = json!({"at": "1s", "type": "kill", "until": {"sistem": "serves"}});
        let step: ScheduleStep = serde_json::from_value(step).unwrap();
        assert!(step.has_until() && step.stops_schedule() && check_step(&step).is_err());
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
