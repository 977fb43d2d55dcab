//! The faults of one run. [`NemesisPlan`] defines the `nemesis` section of a suite.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value as Json};
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::options::forms::{As, DurationRangeFormat, IntegerFormat, ShareFormat};
use tribunal_results::options::{DurationRange, HumanDuration, OptionError};

use super::admission::DisruptionBudget;
use super::fault_plan::{AUTO, FaultPlan};
use super::step::{ScheduleStep, StepAction, StepStart};
use super::step_event::EventRole;
use super::waiters::EventSource;
use crate::fault::{FaultRequirement, InjectionChooser, RegisteredFault};
use crate::faults::{ALL, find};

/// Maximum number of random faults that may be active at once.
pub const OVERLAP_MAX: usize = 50;
/// Maximum number of steps in a schedule.
pub const STEPS_MAX: usize = 1000;

/// The faults of one run, and their timing.
///
/// Each round injects every listed fault once, in random order, so that even a short run covers all
/// of them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "Nemesis")]
pub struct NemesisPlan {
    /// The faults to inject at random.
    #[schemars(with = "Vec<Json>")]
    pub faults: Vec<FaultPlan>,
    /// The fault-free time between two faults. The default is shorter if all faults are aimed.
    #[serde(with = "As::<DurationRangeFormat>")]
    pub quiet: DurationRange,
    /// How long a fault lasts. The default is shorter if all faults are aimed.
    #[serde(with = "As::<DurationRangeFormat>")]
    pub hold: DurationRange,
    /// The minimum time from the start of one fault to the start of the next.
    #[serde(
        with = "As::<DurationRangeFormat>",
        skip_serializing_if = "Option::is_none"
    )]
    pub interval: Option<DurationRange>,
    /// How many faults may be active at once.
    #[serde(
        with = "As::<IntegerFormat<1, { OVERLAP_MAX as u64 }>>",
        skip_serializing_if = "is_one"
    )]
    #[schemars(!skip_serializing_if)]
    pub overlap: usize,
    /// The probability that a fault is injected when it is due.
    #[serde(with = "As::<ShareFormat>", skip_serializing_if = "is_one")]
    #[schemars(!skip_serializing_if)]
    pub probability: f64,
    /// How many nodes may be unavailable at once.
    #[serde(skip_serializing_if = "DisruptionBudget::is_default")]
    #[schemars(!skip_serializing_if)]
    pub budget: DisruptionBudget,
    /// Faults that start at given times or on triggers.
    #[serde(
        deserialize_with = "deserialize_steps",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(with = "Vec<Map<String, Json>>")]
    pub schedule: Vec<ScheduleStep>,
    /// User-defined faults that the plan may use in addition to the built-in ones.
    #[serde(skip)]
    pub own: OwnFaults,
}

fn deserialize_steps<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<ScheduleStep>, D::Error> {
    let steps = Vec::deserialize(d)?;
    if steps.len() > STEPS_MAX {
        let message = format!("must have at most {STEPS_MAX} steps");
        return Err(D::Error::custom(message));
    }
    Ok(steps)
}

/// User-defined faults. Each overrides a built-in fault of the same name.
#[derive(Clone, Default)]
pub struct OwnFaults(pub Vec<&'static dyn RegisteredFault>);

impl std::fmt::Debug for OwnFaults {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names = self.0.iter().map(|fault| fault.name());
        f.debug_list().entries(names).finish()
    }
}

impl PartialEq for OwnFaults {
    fn eq(&self, other: &Self) -> bool {
        let names = |own: &Self| own.0.iter().map(|f| f.name()).collect::<Vec<_>>();
        names(self) == names(other)
    }
}

fn is_one<T: PartialEq + From<u8>>(value: &T) -> bool {
    *value == T::from(1)
}

impl NemesisPlan {
    /// The setup that the plan's faults need when nodes start.
    pub fn needs(&self) -> Vec<FaultRequirement> {
        let random = self.faults.iter().map(|plan| (&plan.fault, &plan.options));
        let scheduled = self.schedule.iter().map(|step| match &step.act {
            StepAction::Drawn(plan) => (&plan.fault, &plan.options),
            StepAction::Given { injection } => (&injection.fault, &injection.detail["options"]),
        });
        let fault_needs = random
            .chain(scheduled)
            .filter_map(|(name, options)| self.fault(name)?.needs(options));
        // File calls can only be observed through the disk layer.
        let event_need = self
            .awaits(EventSource::FileCall)
            .then_some(FaultRequirement::Disk);
        let mut needs = Vec::new();
        for need in fault_needs.chain(event_need) {
            if !needs.contains(&need) {
                needs.push(need);
            }
        }
        needs
    }

    /// Whether any step awaits an event from this source.
    pub fn awaits(&self, source: EventSource) -> bool {
        (self.schedule.iter()).any(|step| step.valid_events().sources().any(|it| it == source))
    }

    /// Reduces the plan to what matters for starting nodes: the built-in faults that
    /// [need](Self::needs) the same node setup (clock control, disk layer). Plans with the same
    /// setup give equal results.
    pub fn start(&self) -> Self {
        let needs = self.needs();
        let default_options = Json::Null;
        let has_same_need = |fault: &dyn RegisteredFault| {
            let need = fault.needs(&default_options);
            need.is_some_and(|need| needs.contains(&need))
        };
        let faults = ALL
            .iter()
            .filter(|fault| has_same_need(**fault))
            .map(|fault| FaultPlan::new(fault.name(), Map::new().into()));
        Self {
            faults: faults.collect(),
            ..Self::default()
        }
    }

    /// The random faults, and the scheduled ones whose choices are still to be drawn.
    pub fn entries_mut(&mut self) -> impl Iterator<Item = &mut FaultPlan> {
        let scheduled = self
            .schedule
            .iter_mut()
            .filter_map(|step| match &mut step.act {
                StepAction::Drawn(entry) => Some(entry),
                StepAction::Given { .. } => None,
            });
        self.faults.iter_mut().chain(scheduled)
    }

    /// Finds a fault by its name.
    pub fn fault(&self, name: &str) -> Option<&'static dyn RegisteredFault> {
        let own = self.own.0.iter().copied().find(|own| own.name() == name);
        own.or_else(|| find(name))
    }

    /// Finds a fault by its name, or fails with an error at `path`.
    pub(super) fn require_fault(
        &self,
        name: &str,
        path: &str,
    ) -> Result<&'static dyn RegisteredFault, OptionError> {
        self.fault(name).ok_or_else(|| {
            let names: Vec<&str> = ALL.iter().map(|fault| fault.name()).collect();
            let message = format!(
                "unknown fault {name:?}; expected one of {}",
                names.join(", ")
            );
            OptionError::new(path, message)
        })
    }

    /// Finds the fault, and parses its options.
    pub(super) fn configure_fault(
        &self,
        fault_plan: &FaultPlan,
    ) -> Result<(&'static dyn RegisteredFault, InjectionChooser), OptionError> {
        let fault = self.require_fault(&fault_plan.fault, "type")?;
        Ok((fault, fault.configure(&fault_plan.options)?))
    }

    /// Validates a step's hold time, trigger, events and fault.
    pub(super) fn check_step(&self, step: &ScheduleStep) -> Result<(), OptionError> {
        let HumanDuration(hold) = step.hold;
        if hold.is_zero() {
            let message = "must be greater than zero, such as 500ms";
            return Err(OptionError::new("hold", message));
        }
        if let StepStart::When(trigger) = &step.start {
            let checked = trigger.check();
            checked.map_err(|message| OptionError::new("when", message))?;
        }
        for role in EventRole::ALL {
            step.events(role)?;
        }
        match step.drawn_fault() {
            Some(entry) => self.configure_fault(&entry).map(drop),
            // A recorded injection has no options to validate, so its fault only has to exist.
            None => self
                .require_fault(step.act.fault(), "injection.fault")
                .map(drop),
        }
    }

    /// Whether `auto` chose any of the faults.
    pub fn has_auto_faults(&self) -> bool {
        let is_auto_step = |step: &ScheduleStep| matches!(&step.act, StepAction::Drawn(fault) if fault.is_from_auto());
        self.faults.iter().any(FaultPlan::is_from_auto) || self.schedule.iter().any(is_auto_step)
    }

    /// Like [`kinds`](Self::kinds), with `auto` in place of the faults that it chose. Those are too
    /// many for the name of a run, and differ between machines.
    pub fn listed_kinds(&self) -> Vec<String> {
        let mut listed = self.clone();
        for fault in listed
            .faults
            .iter_mut()
            .filter(|fault| fault.is_from_auto())
        {
            AUTO.clone_into(&mut fault.fault);
        }
        listed.kinds().map(str::to_owned).collect()
    }

    pub fn has_fault(&self, fault: FaultType) -> bool {
        self.kinds().any(|name| FaultType::of(name) == fault)
    }

    /// The distinct names of the plan's faults, in order.
    pub fn kinds(&self) -> impl Iterator<Item = &str> {
        let mut seen = BTreeSet::new();
        let mixed = self.faults.iter().map(|plan| plan.fault.as_str());
        let names = mixed.chain(self.schedule.iter().map(|step| step.act.fault()));
        names.filter(move |name| seen.insert(*name))
    }
}

impl Default for NemesisPlan {
    fn default() -> Self {
        Self {
            faults: Vec::new(),
            quiet: DurationRange::millis(200, 600),
            hold: DurationRange::millis(300, 900),
            interval: None,
            overlap: 1,
            probability: 1.0,
            budget: DisruptionBudget::default(),
            schedule: Vec::new(),
            own: OwnFaults::default(),
        }
    }
}

/// Checks a plan before anything starts.
///
/// # Errors
/// Returns the first problem and its path in the plan, such as `faults[1].nodes`. For an unknown
/// fault, the path ends in `.type`.
pub fn check(plan: &NemesisPlan) -> Result<(), OptionError> {
    for (i, fault_plan) in plan.faults.iter().enumerate() {
        let configured = plan.configure_fault(fault_plan);
        configured.map_err(|e| prefix_path(&format!("faults[{i}]"), e))?;
    }
    for (i, step) in plan.schedule.iter().enumerate() {
        let checked = match step.find_dangling_reference(&plan.schedule[..i]) {
            Some(fault) => Err(OptionError::new(
                "",
                format!("no earlier step has the type `{fault}`"),
            )),
            None => plan.check_step(step),
        };
        checked.map_err(|e| prefix_path(&format!("schedule[{i}]"), e))?;
    }
    if !plan.faults.is_empty() && plan.hold.to.0.is_zero() {
        return Err(OptionError::new(
            "hold",
            "must be greater than zero, such as 300ms..900ms",
        ));
    }
    Ok(())
}

fn prefix_path(path: &str, error: OptionError) -> OptionError {
    let dot = if error.path.is_empty() { "" } else { "." };
    OptionError::new(format!("{path}{dot}{}", error.path), error.message)
}

#[cfg(test)]
pub(super) fn plan_from_json(faults: serde_json::Value) -> NemesisPlan {
    NemesisPlan {
        faults: serde_json::from_value(faults).unwrap(),
        ..NemesisPlan::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn error(faults: Json) -> (String, String) {
        let e = check(&plan_from_json(faults)).unwrap_err();
        (e.path, e.message)
    }

    #[test]
    fn every_fault_but_commands_is_fine_without_options() {
        let all = ALL.iter().filter(|fault| fault.name() != "command");
        let all: Vec<Json> = all.map(|f| json!({ "type": f.name() })).collect();
        assert_eq!(check(&plan_from_json(json!(all))), Ok(()));
        assert_eq!(check(&NemesisPlan::default()), Ok(()));
    }

    #[test]
    fn an_unknown_fault_is_named_with_those_that_exist() {
        let (path, message) = error(json!([{"type": "kill"}, {"type": "partiton"}]));
        assert_eq!(path, "faults[1].type");
        assert!(message.contains("\"partiton\""), "{message}");
        let names: Vec<&str> = ALL.iter().map(|fault| fault.name()).collect();
        assert!(message.contains(&names.join(", ")), "{message}");
    }

    #[test]
    fn a_wrong_option_is_found_by_its_path() {
        let (path, _) = error(json!([{"type": "delay", "by": "soon"}]));
        assert_eq!(path, "faults[0].by");
        let (path, message) = error(json!([{"type": "kill", "node": "one"}]));
        assert_eq!(path, "faults[0].node");
        assert!(message.contains("nodes"), "{message}");
        let (path, _) = error(json!([{"type": "partition", "shape": "thirds"}]));
        assert_eq!(path, "faults[0].shape");
    }

    #[test]
    fn only_a_step_has_events() {
        let (path, _) = error(json!([{"type": "kill", "await": {"restart": "*"}}]));
        assert_eq!(path, "faults[0].await");
    }

    #[test]
    fn a_zero_hold_is_refused() {
        let mut plan = plan_from_json(json!([{"type": "kill"}]));
        plan.hold = DurationRange::millis(0, 0);
        assert_eq!(check(&plan).unwrap_err().path, "hold");
    }

    #[test]
    fn names_and_colours_are_unique() {
        let unique = |of: fn(&dyn RegisteredFault) -> &'static str| {
            let set: BTreeSet<_> = ALL.iter().map(|f| of(*f)).collect();
            set.len()
        };
        assert_eq!(unique(|f| f.name()), ALL.len());
        assert_eq!(unique(|f| f.colour()), ALL.len());
    }
}
