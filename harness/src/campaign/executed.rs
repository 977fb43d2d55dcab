//! Reads from a history which faults a run has begun, and which steps of a schedule a trial has repeated.
//!
//! A fault belongs to the schedule from its first event on, since it may act long before its injection
//! ends. So it does not matter how a run has ended, or where its history stops.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tribunal_nemesis::faults::aim::NodeSelector;
use tribunal_nemesis::schedule::{
    FaultPlan, NemesisPlan, ScheduleStep, StepAction, StepStart, Victims,
};
use tribunal_nemesis::{Injection, Requirement};
use tribunal_results::history::operator::Attempt;
use tribunal_results::options::HumanDuration;
use tribunal_results::{FaultPhase, FaultSpan, History, Nanos};

use crate::program::clock::nanos;

/// A fault that was still active when the recorded history ended lasts this much longer in the
/// replay.
const UNHEALED_EXTRA_HOLD: Duration = Duration::from_millis(500);

/// Identifies how an injection that may have acted has missed its goal. Saved failures store it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct InjectionFailure(u32);

impl InjectionFailure {
    /// Hashes what is the same whenever the fault fails in this way. Times, addresses, paths and the quoted
    /// command line are not, but an exit code is.
    fn new(fault: &str, reason: &str) -> Self {
        let unquoted: String = reason.split('`').step_by(2).collect();
        let (mut kept, mut previous) = (vec![fault], "");
        for word in unquoted.split_whitespace() {
            if previous == "status:" || !word.contains(|c: char| c.is_ascii_digit() || c == '/') {
                kept.push(word);
            }
            previous = word;
        }
        Self(const_fnv1a_hash::fnv1a_hash_str_32(&kept.join(" ")))
    }
}

/// A fault that may have acted.
struct BegunFault {
    span: FaultSpan,
    /// The latest choices in the history. Earlier releases recorded them only after the injection.
    injection: Option<Injection>,
    /// `None` if the history ends during the injection.
    injected_at: Option<Nanos>,
    heal_at: Option<Nanos>,
    failure: Option<InjectionFailure>,
}

/// In the order of their beginnings.
fn list_begun_faults(history: &History) -> Vec<BegunFault> {
    let begin = |span: FaultSpan| {
        let reason = span.shortfall().filter(|_| span.is_abandoned());
        let fault = BegunFault {
            failure: reason.map(|reason| InjectionFailure::new(&span.fault, reason)),
            injection: None,
            injected_at: None,
            heal_at: None,
            span,
        };
        (fault.span.id, fault)
    };
    let mut faults: BTreeMap<_, _> = history.fault_spans().into_iter().map(begin).collect();
    for (time, event) in history.fault_events() {
        let Some(fault) = faults.get_mut(&event.id) else {
            continue;
        };
        if !event.injection.is_null() {
            fault.injection = Injection::deserialize(&event.injection).ok();
        }
        match event.phase {
            FaultPhase::Injected => fault.injected_at = Some(time),
            FaultPhase::Heal => fault.heal_at = Some(time),
            FaultPhase::Inject | FaultPhase::Healed => {}
        }
        // The history calls a command that has run and failed skipped, since it tests nothing.
        if let Some(reason) = &event.skipped
            && !Attempt::list(event).is_empty()
        {
            fault.failure = Some(InjectionFailure::new(&fault.span.fault, reason));
        }
    }
    let mut faults: Vec<_> = faults.into_values().collect();
    faults.retain(|fault| fault.span.skipped.is_none() || fault.failure.is_some());
    faults.sort_by_key(|fault| fault.span.from);
    faults
}

impl BegunFault {
    /// The step of the plan that began it.
    fn find_step<'a>(&self, plan: &'a NemesisPlan) -> Option<&'a ScheduleStep> {
        plan.schedule.get(usize::try_from(self.span.id).ok()?)
    }

    /// Whether the history and the plan have all that is needed to repeat it.
    fn is_fully_recorded(&self, plan: &NemesisPlan) -> bool {
        let fault = plan.fault(&self.span.fault);
        // An aimed fault goes on choosing while it strikes, and a killed controller cannot report that.
        if self.injected_at.is_none() && fault.is_some_and(|fault| fault.as_aimed().is_some()) {
            return false;
        }
        self.injection.is_some()
            || self
                .find_step(plan)
                .is_some_and(|step| step.has_events() || step.drawn_fault().is_none())
    }

    /// What repeats it. Without its choices, that is the entry of the plan, aimed at the same nodes.
    fn to_action(&self, plan: &NemesisPlan) -> Option<StepAction> {
        if let Some(injection) = &self.injection {
            let injection = without_pids(injection.clone());
            return Some(StepAction::Given { injection });
        }
        let entry = match self.find_step(plan).map(|step| &step.act) {
            Some(StepAction::Drawn(entry)) => entry,
            Some(given) => return Some(given.clone()),
            None => self.find_entry(plan)?,
        };
        let fault = plan.fault(&entry.fault)?;
        let nodes = NodeSelector::Given(self.span.nodes.iter().map(ToString::to_string).collect());
        let victims = if fault.requires() == Some(Requirement::Members) {
            Some(Victims::Nodes(nodes))
        } else {
            Victims::for_scope(fault.profile().scope, nodes)
        };
        // The nodes of a fault on links are only the ends of those.
        let victims = victims.filter(|_| !self.span.nodes.is_empty() && self.span.links.is_empty());
        let aimed = victims.map(|victims| entry.aimed_at(&victims));
        Some(StepAction::Drawn(aimed.unwrap_or_else(|| entry.clone())))
    }

    /// The random fault of the plan that it has come from. The description of a command begins with its name.
    fn find_entry<'a>(&self, plan: &'a NemesisPlan) -> Option<&'a FaultPlan> {
        let entries = plan.faults.iter();
        entries
            .filter(|entry| entry.fault == self.span.fault)
            .min_by_key(|entry| !self.span.what.starts_with(entry.label()))
    }
}

/// The faults that a run has begun.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExecutedSchedule {
    /// The steps that repeat them.
    pub(crate) steps: Vec<ScheduleStep>,
    /// For each step, how it has failed in the run.
    failures: Vec<Option<InjectionFailure>>,
    /// The description of a fault that the steps repeat at most in part.
    partly_recorded: Option<String>,
}

impl ExecutedSchedule {
    /// Triggered steps keep their triggers. Times are relative to `load_start`, since startup takes
    /// longer in some runs.
    pub(super) fn read(history: &History, plan: &NemesisPlan, load_start: Nanos) -> Self {
        let end = history.end().map_or(0, |end| end.time) + nanos(UNHEALED_EXTRA_HOLD);
        let has_stops = plan.schedule.iter().any(ScheduleStep::stops_schedule);
        let mut executed = Self::default();
        // The clock of the replay is paused during the waits for reactions.
        let mut waited = 0;
        for fault in list_begun_faults(history) {
            let action = fault.to_action(plan);
            if action.is_none() || !fault.is_fully_recorded(plan) {
                executed.partly_recorded = Some(fault.span.description().to_owned());
            }
            let Some(act) = action else { continue };
            let at = truncate_to_micros(fault.span.from.saturating_sub(load_start + waited));
            let held_from = fault.injected_at.unwrap_or(fault.span.from);
            let hold = fault.heal_at.unwrap_or(end).saturating_sub(held_from);
            let planned = fault.find_step(plan);
            executed.failures.push(fault.failure);
            // Its events and their node may differ in a replay, and the fault must follow them.
            if let Some(step) = planned.filter(|step| step.has_events()) {
                let mut step = step.clone();
                // It has waited for the random faults before it, which are steps now.
                if step.stops_schedule()
                    && !plan.faults.is_empty()
                    && matches!(step.start, StepStart::At(_))
                {
                    step.start = StepStart::At(at);
                    waited += hold.saturating_sub(nanos(step.hold.0));
                }
                executed.steps.push(step);
                continue;
            }
            let start = match planned.map(|step| &step.start) {
                Some(StepStart::When(trigger)) => StepStart::When(trigger.clone()),
                // Its recorded time includes the waits of other steps.
                Some(start) if has_stops && plan.faults.is_empty() => start.clone(),
                _ => StepStart::At(at),
            };
            let hold = truncate_to_micros(hold.max(1000));
            executed.steps.push(ScheduleStep { start, hold, act });
        }
        executed
    }

    /// The description of a fault that no trial is known to repeat.
    pub(super) fn find_partly_recorded(&self) -> Option<&str> {
        self.partly_recorded.as_deref()
    }

    /// Counts the steps that a trial has neither completed, nor seen fail as they did in the run.
    pub(super) fn count_missed_in(&self, trial: &History) -> usize {
        let repetitions = list_repetitions(&self.steps, trial).into_iter();
        let missed = repetitions
            .zip(&self.failures)
            .filter(|(repetition, recorded)| match repetition {
                Repetition::Full => false,
                Repetition::Short(failure) => recorded.as_ref() != Some(failure),
                Repetition::Missed => true,
            });
        missed.count()
    }
}

/// What a trial has made of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Repetition {
    Full,
    Short(InjectionFailure),
    /// It was skipped or not finished, or struck other points.
    Missed,
}

/// The result of each step in the history of a trial. No other fault can stand in for a step.
pub(super) fn list_repetitions(steps: &[ScheduleStep], trial: &History) -> Vec<Repetition> {
    let mut faults = list_begun_faults(trial);
    faults.retain(|fault| fault.injected_at.is_some());
    let mut repetitions = Vec::new();
    for (id, step) in (0..).zip(steps) {
        let is_repetition = |fault: &BegunFault| {
            let StepAction::Given { injection } = &step.act else {
                return fault.span.id == id;
            };
            // The id of a scheduled fault is the index of its step, except before the load.
            let is_same_step = if injection.is_at_first_start() {
                (fault.injection.as_ref()).is_some_and(Injection::is_at_first_start)
            } else {
                fault.span.id == id
            };
            let wanted = find_points(injection);
            is_same_step
                && fault.span.fault == injection.fault
                && (wanted.is_none() || wanted == fault.injection.as_ref().and_then(find_points))
        };
        let index = faults.iter().position(is_repetition);
        repetitions.push(match index.map(|index| faults.remove(index).failure) {
            Some(None) => Repetition::Full,
            Some(Some(failure)) => Repetition::Short(failure),
            None => Repetition::Missed,
        });
    }
    repetitions
}

/// The points that an aimed fault has struck, and the retries and the login that it has struck there.
fn find_points(Injection { detail, .. }: &Injection) -> Option<[&Json; 3]> {
    let points = detail.get("points").or(detail.get("point"))?;
    Some([points, &detail["retries"], &detail["login"]])
}

/// For each step whose `until` has occurred, its fault and the time until then. A step during which the
/// run was frozen counts, with no time.
pub(super) fn list_reactions(steps: &[ScheduleStep], history: &History) -> Vec<(String, Duration)> {
    let spans = history.fault_spans().into_iter();
    let complete = spans.filter(|span| span.skipped.is_none() && span.shortfall().is_none());
    let reactions = complete.filter_map(|span| {
        let step = steps
            .get(span.id as usize)
            .filter(|step| step.has_until())?;
        let length = Duration::from_nanos(span.to.unwrap_or(span.from).saturating_sub(span.from));
        Some((span.fault, length.saturating_sub(step.hold.0)))
    });
    reactions.collect()
}

/// Clears the process ids, which are set anew when the fault is injected again.
fn without_pids(mut injection: Injection) -> Injection {
    if let Some(Json::Object(pids)) = injection.detail.get_mut("pids") {
        pids.values_mut().for_each(|pid| *pid = Json::Null);
    }
    injection
}

/// Rounds a time down to microseconds, the resolution of plans.
fn truncate_to_micros(nanos: Nanos) -> HumanDuration {
    HumanDuration(Duration::from_micros(nanos / 1000))
}

#[cfg(test)]
mod tests;
