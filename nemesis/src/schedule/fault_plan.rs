//! A fault as plans store it, and its conversion to and from types.

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::history::endpoint::CLIENTS;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::options::{HumanDuration, OptionsSchema, decode};

use super::step_event::{EventRole, StepEvent, StepEvents, SystemState};
use crate::faults::aim::NodeSelector;
use crate::faults::network::Direction;
use crate::points::CoverageOptions;
use crate::profile::FaultScope;

/// A fault type with its options, and what a plan says about it besides.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "WrittenFault", into = "WrittenFault")]
pub struct FaultPlan {
    /// The fault's name.
    pub fault: String,
    /// The options that the fault itself parses, as a JSON object.
    pub options: Json,
    /// The faults that [`AUTO`] could not use on this machine. Only the first fault of a plan lists them.
    pub auto_lacks: Option<Vec<String>>,
    is_from_auto: bool,
    /// Only the fault of a step has events.
    pub(super) events: StepEvents,
}

/// In a file, the other fields of a [`FaultPlan`] are sorted in among its options.
#[derive(Serialize, Deserialize)]
#[serde(expecting = "struct FaultPlan")]
struct WrittenFault {
    #[serde(rename = "type")]
    fault: String,
    #[serde(flatten)]
    options: Json,
}

impl From<WrittenFault> for FaultPlan {
    /// Moves the keys that `auto` writes into stored plans out of the options and into their own
    /// fields. A key with an unexpected value stays among the options, so that the fault rejects
    /// it.
    fn from(written: WrittenFault) -> Self {
        let mut plan = Self::new(&written.fault, written.options);
        if plan.options[CHOSEN_BY] == AUTO {
            plan.is_from_auto = true;
            plan.remove([CHOSEN_BY]);
        }
        if let Ok(lacks) = Option::deserialize(&plan.options[AUTO_LACKS]) {
            plan.auto_lacks = lacks;
            plan.remove([AUTO_LACKS]);
        }
        plan
    }
}

impl From<FaultPlan> for WrittenFault {
    fn from(plan: FaultPlan) -> Self {
        Self {
            options: plan.written_options(),
            fault: plan.fault,
        }
    }
}

/// The entry of a suite that stands for all applicable faults.
pub const AUTO: &str = "auto";
/// The key that marks the faults which [`AUTO`] chose.
const CHOSEN_BY: &str = "chosen_by";
/// The key of [`FaultPlan::auto_lacks`].
const AUTO_LACKS: &str = "auto_lacks";

/// Whom a plan tells a fault to strike.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Victims {
    /// The fault chooses.
    Any,
    Nodes(NodeSelector),
    /// The links between each leader and the other nodes.
    IsolatedLeaders,
    /// The links between these nodes and the others.
    Isolated(Vec<String>),
    /// The link from one node to another.
    Link(String, String),
    /// The links between two nodes or groups.
    Between(String, String),
    /// A form that only the fault understands, such as a ring.
    Other,
}

impl Victims {
    /// How a fault of this scope strikes these nodes; `None` if it cannot be aimed at them.
    pub fn for_scope(scope: FaultScope, nodes: NodeSelector) -> Option<Self> {
        match (scope, nodes) {
            (FaultScope::Nodes | FaultScope::Disks | FaultScope::Links, it) => {
                Some(Self::Nodes(it))
            }
            (FaultScope::Cut, NodeSelector::Leader) => Some(Self::IsolatedLeaders),
            (FaultScope::Cut, NodeSelector::Given(nodes)) => Some(Self::Isolated(nodes)),
            _ => None,
        }
    }

    /// The group within which the nodes are chosen.
    pub fn group(&self) -> Option<&str> {
        match self {
            Self::Nodes(NodeSelector::Of(_, group)) => Some(group),
            _ => None,
        }
    }
}

/// An option that Tribunal may choose for a fault.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultSetting {
    Direction(Direction),
    Shared(bool),
    Gradual(bool),
    Stall(bool),
    By(HumanDuration),
    Connections(&'static str),
    How([&'static str; 1]),
    OutlastLease(bool),
    Startup(HumanDuration),
    Requests(&'static str),
    Waiter(bool),
    Down(bool),
    Logins(bool),
}

impl FaultPlan {
    /// A fault that a suite has listed, with the options that the fault itself parses.
    pub fn new(fault: &str, options: Json) -> Self {
        Self {
            fault: fault.to_owned(),
            options,
            auto_lacks: None,
            is_from_auto: false,
            events: StepEvents::default(),
        }
    }

    pub fn fault_type(&self) -> FaultType {
        FaultType::of(&self.fault)
    }

    /// The schema of the two keys that `auto` may add to any fault in a stored plan.
    pub fn marks_schema() -> OptionsSchema {
        let chosen_by = json!({
            "enum": [AUTO],
            "description": "Marks a fault that `auto` chose. Tribunal writes this in stored plans.",
            "readOnly": true,
        });
        let lacks = json!({
            "description": "The faults that `auto` could not use on the machine. Tribunal writes this in stored plans.",
            "readOnly": true,
        });
        let mut schema = OptionsSchema::default();
        schema
            .properties
            .extend([(CHOSEN_BY.into(), chosen_by), (AUTO_LACKS.into(), lacks)]);
        schema
    }

    /// A fault with its default options, marked as chosen by `auto`.
    pub fn from_auto(fault: &str) -> Self {
        Self {
            is_from_auto: true,
            ..Self::new(fault, json!({}))
        }
    }

    /// Whether `auto` chose this fault.
    pub fn is_from_auto(&self) -> bool {
        self.is_from_auto
    }

    /// All keys that a plan file stores besides `type`: options, marks of `auto`, and events.
    pub fn written_options(&self) -> Json {
        let mut written = self.options.clone();
        if self.is_from_auto {
            written[CHOSEN_BY] = json!(AUTO);
        }
        if let Some(lacks) = &self.auto_lacks {
            written[AUTO_LACKS] = json!(lacks);
        }
        for (role, events) in self.events.written() {
            written[role.key()] = events.clone();
        }
        written
    }

    /// Applies `edit` to what the user wrote, which may contain secrets: options and events.
    pub(super) fn edit_written_values(&mut self, mut edit: impl FnMut(&mut Json)) {
        edit(&mut self.options);
        for (role, written) in self.events.clone().written() {
            let mut edited = written.clone();
            edit(&mut edited);
            self.events.set(role, edited);
        }
    }

    fn has(&self, key: &str) -> bool {
        !self.options[key].is_null()
    }

    fn remove(&mut self, keys: impl IntoIterator<Item = &'static str>) {
        if let Some(options) = self.options.as_object_mut() {
            for key in keys {
                // `remove` may reorder the others, and a corpus hashes their text.
                options.retain(|name, _| name != key);
            }
        }
    }

    /// Sets an option, unless it is stated.
    pub fn set_default(&mut self, setting: FaultSetting) {
        for (key, value) in json!(setting).as_object().into_iter().flatten() {
            self.fill_parameter(key, || value.clone());
        }
    }

    /// Sets a parameter of the fault's profile, unless it is stated.
    pub fn fill_parameter(&mut self, key: &str, value: impl FnOnce() -> Json) {
        if !self.has(key) {
            self.options[key] = value();
        }
    }

    /// Removes what Tribunal adds by itself, depending on the release and the machine.
    pub fn remove_derived_settings(&mut self) {
        self.remove(["startup", "outlast_lease"]);
        self.auto_lacks = None;
    }

    pub fn remove_path_filter(&mut self) {
        self.remove(["paths"]);
    }

    /// The name that the suite gave to a command, or else the fault's type.
    pub fn label(&self) -> &str {
        self.options["name"].as_str().unwrap_or(&self.fault)
    }

    /// Whether the two have one label, and aim at the same requests or clients.
    pub fn is_same_kind(&self, other: &Self) -> bool {
        self.label() == other.label()
            && self.options["requests"] == other.options["requests"]
            && self.strikes_waiter() == other.strikes_waiter()
    }

    /// Whether `auto` has aimed it at the link between clients and their server.
    pub fn is_on_client_link(&self) -> bool {
        self.is_from_auto() && matches!(self.victims(), Victims::Between(_, end) if end == CLIENTS)
    }

    pub fn strikes_waiter(&self) -> bool {
        self.options["waiter"] == true
    }

    pub fn spares_logins(&self) -> bool {
        self.fault_type() == FaultType::LoseReply && self.options["logins"] == false
    }

    /// Whether it is a command that leaves nothing to heal, such as a leadership transfer.
    pub fn is_action(&self) -> bool {
        self.has("inject") && (!self.has("heal") || self.options["heal"] == json!(["true"]))
    }

    pub fn is_crash_at_requests(&self) -> bool {
        self.fault_type() == FaultType::CrashPoint && self.has("requests")
    }

    /// Whether it kills nodes as they start, but does not say when.
    pub fn needs_startup_time(&self) -> bool {
        self.fault_type() == FaultType::KillStarting && !self.has("after") && !self.has("startup")
    }

    pub fn has_direction(&self) -> bool {
        self.has("direction")
    }

    pub fn victims(&self) -> Victims {
        let mut keys = ["nodes", "between", "shape", "links"].into_iter();
        let Some(key) = keys.find(|it| self.has(it)) else {
            return Victims::Any;
        };
        let value = &self.options[key];
        let parsed = match key {
            "nodes" => decode(value).map(Victims::Nodes),
            "between" => decode(value).map(|(a, b)| Victims::Between(a, b)),
            "links" => decode(value).map(|((from, to),)| Victims::Link(from, to)),
            _ if value == "primaries" => Ok(Victims::IsolatedLeaders),
            _ => decode(value).map(|(side,)| Victims::Isolated(side)),
        };
        parsed.unwrap_or(Victims::Other)
    }

    /// Replaces its nodes or its shape. Links that the suite has listed stay.
    #[must_use]
    pub fn aimed_at(&self, victims: &Victims) -> Self {
        let mut aimed = self.clone();
        aimed.remove(["nodes", "shape"]);
        match victims {
            Victims::Any | Victims::Other => {}
            Victims::Nodes(selector) => aimed.options["nodes"] = selector.to_json(),
            Victims::IsolatedLeaders => aimed.options["shape"] = json!("primaries"),
            Victims::Isolated(nodes) => aimed.options["shape"] = json!([nodes]),
            Victims::Link(from, to) => aimed.options["links"] = json!([[from, to]]),
            Victims::Between(a, b) => aimed.options["between"] = json!([a, b]),
        }
        aimed
    }

    pub fn set_event(&mut self, role: EventRole, event: &StepEvent) {
        self.events.set(role, event.to_json());
    }

    pub fn set_events(&mut self, role: EventRole, events: &[StepEvent]) {
        let written = events.iter().map(StepEvent::to_json).collect();
        self.events.set(role, written);
    }

    /// Replaces the fault's `until` by a wait for a failover, with the default time limit. Returns
    /// `false`, and changes nothing, if `until` is invalid, or has events but awaits no system
    /// state.
    pub fn await_failover(&mut self) -> bool {
        let until = self.events.get(EventRole::Until);
        let can_wait = until.is_ok_and(|events| events.is_empty() || events.has_state());
        if can_wait {
            self.set_event(
                EventRole::Until,
                &StepEvent::reaching(SystemState::FailsOver, None),
            );
        }
        can_wait
    }

    pub(super) fn set_option(&mut self, name: &str, value: Json) {
        self.options[name] = value;
    }

    pub(super) fn without_events(&self) -> Self {
        Self {
            events: StepEvents::default(),
            ..self.clone()
        }
    }

    pub(super) fn coverage(&self) -> Option<CoverageOptions> {
        decode(&self.options["coverage"]).ok()
    }

    pub fn remove_coverage(&mut self) {
        self.remove(["coverage"]);
    }

    pub fn cover_within(&mut self, time: &str) {
        // Serde also accepts a list for a struct.
        if !self.options["coverage"].is_array() {
            self.options["coverage"]["within"] = time.into();
        }
    }

    /// Replaces `coverage` by the points that earlier runs have struck.
    pub fn set_earlier_points<'a>(
        &mut self,
        points: impl Iterator<Item = (&'a String, impl Serialize)>,
    ) {
        // The plan is read again as a suite, where braces would be a variable.
        let earlier = Vec::from_iter(points.filter(|(name, _)| !name.contains("{{")));
        self.options["coverage"] = json!({ "earlier": earlier });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn victims_are_written_as_they_are_read() {
        for (fault, options) in [
            ("kill", json!({})),
            ("kill", json!({ "nodes": "leader" })),
            ("kill", json!({ "nodes": "db" })),
            ("kill", json!({ "nodes": "one of db" })),
            ("kill", json!({ "nodes": "random of leader" })),
            ("kill", json!({ "nodes": ["n1", "db"] })),
            ("partition", json!({ "shape": "primaries" })),
            ("partition", json!({ "shape": [["n1"]] })),
            ("delay", json!({ "links": [["n1", "n2"]] })),
            ("delay", json!({ "between": ["n1", "clients"] })),
        ] {
            assert_eq!(
                crate::find(fault).unwrap().configure(&options).map(drop),
                Ok(())
            );
            let stated = FaultPlan::new(fault, options);
            let aimed = FaultPlan::from_auto(fault).aimed_at(&stated.victims());
            assert_eq!(aimed.options, stated.options);
        }
    }
}
