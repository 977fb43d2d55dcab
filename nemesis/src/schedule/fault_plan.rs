//! A fault as plans store it, and its conversion to and from types.
//!
//! A new field would break users' struct literals, so victims, events and the marks of `auto` are stored
//! among the fault's options.

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::history::endpoint::CLIENTS;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::options::{HumanDuration, OptionsSchema, decode};

use super::step_event::{AwaitedEvents, EventRole, StepEvent, SystemState};
use crate::faults::aim::NodeSelector;
use crate::faults::network::Direction;
use crate::points::CoverageOptions;
use crate::profile::FaultScope;

/// A fault type and its options, as written in a plan.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FaultPlan {
    /// The fault's name.
    #[serde(rename = "type")]
    pub fault: String,
    /// The fault's options, as a JSON object.
    #[serde(flatten)]
    pub options: Json,
}

/// The entry of a suite that stands for all applicable faults.
#[doc(hidden)]
pub const AUTO: &str = "auto";
/// The option that marks the faults which [`AUTO`] chose, also in a stored plan.
const CHOSEN_BY: &str = "chosen_by";
/// The option in which the first fault of a plan lists those that [`AUTO`] could not use on this machine.
const AUTO_LACKS: &str = "auto_lacks";

/// Whom a plan tells a fault to strike.
#[doc(hidden)]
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
#[doc(hidden)]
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
    AutoLacks(Vec<&'static str>),
}

#[doc(hidden)]
impl FaultPlan {
    pub fn fault_type(&self) -> FaultType {
        FaultType::of(&self.fault)
    }

    /// Describes the marks of `auto`, which every fault may have.
    pub fn marks_schema() -> OptionsSchema {
        let chosen_by = json!({
            "enum": [AUTO],
            "description": "Marks a fault that `auto` chose. Tribunal writes this in stored plans.",
        });
        let lacks = json!({
            "description": "The faults that `auto` could not use on the machine. Tribunal writes this in stored plans.",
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
            fault: fault.to_owned(),
            options: json!({ CHOSEN_BY: AUTO }),
        }
    }

    /// Whether `auto` chose this fault.
    pub fn is_from_auto(&self) -> bool {
        self.options[CHOSEN_BY] == AUTO
    }

    /// The faults that `auto` could not use on this machine, if this entry lists them.
    pub fn unavailable_faults(&self) -> Option<impl Iterator<Item = &str>> {
        Some((self.options[AUTO_LACKS].as_array()?.iter()).filter_map(Json::as_str))
    }

    /// The options that the fault itself parses: all but the marks of `auto`.
    pub fn own_options(&self) -> Json {
        let mut own = self.clone();
        own.remove([AUTO_LACKS]);
        own.remove(self.is_from_auto().then_some(CHOSEN_BY));
        own.options
    }

    fn has(&self, key: &str) -> bool {
        !self.options[key].is_null()
    }

    pub(super) fn remove(&mut self, keys: impl IntoIterator<Item = &'static str>) {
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
        self.remove(["startup", "outlast_lease", AUTO_LACKS]);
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

    pub(super) fn written_events(&self, role: EventRole) -> &[Json] {
        match &self.options[role.key()] {
            Json::Null => &[],
            Json::Array(items) => items,
            single => std::slice::from_ref(single),
        }
    }

    pub fn set_event(&mut self, role: EventRole, event: &StepEvent) {
        self.options[role.key()] = event.to_json();
    }

    pub fn set_events(&mut self, role: EventRole, events: &[StepEvent]) {
        self.options[role.key()] = events.iter().map(StepEvent::to_json).collect();
    }

    /// Lets the fault wait for a failover as long as any may take. Returns `false` if it awaits another event.
    pub fn await_failover(&mut self) -> bool {
        let until = AwaitedEvents::parse(EventRole::Until, self.written_events(EventRole::Until));
        let can_wait = until.is_ok_and(|it| it.is_empty() || it.has_state());
        if can_wait {
            self.set_event(
                EventRole::Until,
                &StepEvent::reaching(SystemState::FailsOver, None),
            );
        }
        can_wait
    }

    pub(super) fn without_events(&self) -> Self {
        let mut plain = self.clone();
        plain.remove(EventRole::ALL.map(EventRole::key));
        plain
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
            assert_eq!(crate::find(fault).unwrap().check_options(&options), Ok(()));
            let stated = FaultPlan {
                fault: fault.into(),
                options,
            };
            let aimed = FaultPlan::from_auto(fault).aimed_at(&stated.victims());
            assert_eq!(aimed.own_options(), stated.options);
        }
    }
}
