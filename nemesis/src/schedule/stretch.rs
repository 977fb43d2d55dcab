//! Makes the faults of a plan last longer, and delay for longer, in the same order.

use std::time::Duration;

use serde::Deserialize as _;
use serde_json::json;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::times::REACTION_MAX;
use tribunal_results::options::{DurationRange, HumanDuration};

use super::{FaultPlan, NemesisPlan, ScheduleStep, StepAction, StepStart};
use crate::faults::aimed::DELAY_MAX;
use crate::faults::process::restart::DOWN_MAX;

/// A smaller factor would try nothing new.
const FACTOR_MIN: f64 = 1.5;

/// A plan whose faults are longer than they were written.
#[derive(Clone, Debug, PartialEq)]
pub struct StretchedPlan {
    pub nemesis: NemesisPlan,
    /// How long the load must run for these faults.
    pub time: Duration,
    pub factor: f64,
    /// The longest time for which a fault lasts or delays.
    pub longest: Duration,
}

/// The option that says for how long a fault delays something, and its greatest value.
fn delay_option(fault: &str) -> Option<(&'static str, Duration)> {
    use FaultType::{
        Delay, Duplication, HoldFileCall, HoldRequest, LoseReply, Reordering, Restart, SlowClose,
        SlowFsync, Stall,
    };
    match FaultType::of(fault) {
        Delay | Duplication | Reordering | SlowClose | SlowFsync => Some(("by", Duration::MAX)),
        Stall => Some(("time", Duration::MAX)),
        Restart => Some(("down", DOWN_MAX)),
        HoldFileCall | HoldRequest | LoseReply => Some(("delay", DELAY_MAX)),
        _ => None,
    }
}

fn read_delay(action: &StepAction) -> Option<DurationRange> {
    let (name, _) = delay_option(action.fault())?;
    let value = match action {
        StepAction::Given { injection } => injection.detail.get(name)?.clone(),
        StepAction::Drawn(entry) => entry.options.get(name).cloned().or_else(|| {
            let schema = crate::find(&entry.fault)?.options_schema()?;
            schema.properties.get(name)?.get("default").cloned()
        })?,
    };
    DurationRange::deserialize(value).ok()
}

fn scale(range: DurationRange, factor: f64, limit: Duration) -> DurationRange {
    let [from, to] = [range.from, range.to]
        .map(|time| HumanDuration::millis(time.0.mul_f64(factor).min(limit).as_millis() as u64));
    DurationRange { from, to }
}

fn stretch_delay(action: &mut StepAction, factor: f64) {
    let Some(((name, limit), delay)) = delay_option(action.fault()).zip(read_delay(action)) else {
        return;
    };
    let delay = scale(delay, factor, limit);
    // Some options are no ranges.
    let value = if delay.from == delay.to {
        json!(delay.to)
    } else {
        json!(delay)
    };
    match action {
        StepAction::Given { injection } => {
            injection.detail[name] = value;
            injection.what += &format!(", lengthened to {delay}");
        }
        StepAction::Drawn(entry) => entry.set_option(name, value),
    }
}

/// For how long a fault lasts or delays.
fn length_of(action: &StepAction, hold: HumanDuration) -> Duration {
    read_delay(action)
        .map_or(hold, |delay| delay.to.max(hold))
        .0
}

/// When a step with a fixed start is active.
fn span_of(step: &ScheduleStep) -> Option<(Duration, Duration)> {
    let StepStart::At(start) = step.start else {
        return None;
    };
    let length = length_of(&step.act, step.hold);
    Some((start.0, start.0.saturating_add(length)))
}

/// For how long any of the sorted `spans` has been active by `time`.
fn active_time(spans: &[(Duration, Duration)], time: Duration) -> Duration {
    let (mut total, mut counted_until) = (Duration::ZERO, Duration::ZERO);
    for &(start, end) in spans {
        let end = end.min(time);
        total += end.saturating_sub(start.max(counted_until));
        counted_until = counted_until.max(end);
    }
    total
}

impl NemesisPlan {
    /// The lengths of the faults that have no fixed start.
    fn untimed_lengths(&self) -> impl Iterator<Item = Duration> {
        let as_action = |entry: &FaultPlan| StepAction::Drawn(entry.clone());
        let random =
            (self.faults.iter()).map(move |entry| length_of(&as_action(entry), self.hold.to));
        let triggered = self.schedule.iter().filter(|step| span_of(step).is_none());
        random.chain(triggered.map(|step| length_of(&step.act, step.hold)))
    }

    fn longest_fault(&self) -> Option<Duration> {
        let steps = self
            .schedule
            .iter()
            .map(|step| length_of(&step.act, step.hold));
        steps.chain(self.untimed_lengths()).max()
    }

    /// Multiplies the faults' durations and delays by `factor`, or by less if one would exceed `limit`. The
    /// quiet times stay as they are. Steps that would end more than [`REACTION_MAX`] after the first start are left
    /// out. `time` is that of the load. `None` if there is no fault, or if the limit leaves no room.
    pub fn stretch(&self, time: Duration, factor: f64, limit: Duration) -> Option<StretchedPlan> {
        let factor = factor.min(limit.div_duration_f64(self.longest_fault()?));
        if factor < FACTOR_MIN {
            return None;
        }
        let mut spans: Vec<_> = self.schedule.iter().filter_map(span_of).collect();
        spans.sort_unstable();
        let shift = |moment: Duration| moment + active_time(&spans, moment).mul_f64(factor - 1.0);
        let in_millis = |time: Duration| HumanDuration::millis(time.as_millis() as u64);
        let first_start = spans.first().map_or(Duration::ZERO, |(start, _)| *start);
        let is_late = |(start, end): &&(Duration, Duration)| {
            *start > first_start && shift(*end) > first_start + REACTION_MAX
        };
        let cut = spans.iter().find(is_late).map(|(start, _)| *start);

        let mut nemesis = self.clone();
        let is_kept = |start: Duration| cut.is_none_or(|cut| start < cut);
        (nemesis.schedule).retain(|step| span_of(step).is_none_or(|(start, _)| is_kept(start)));
        for step in &mut nemesis.schedule {
            if let StepStart::At(start) = &mut step.start {
                *start = in_millis(shift(start.0));
            }
            step.hold = in_millis(step.hold.0.mul_f64(factor)).max(step.hold);
            stretch_delay(&mut step.act, factor);
        }
        for entry in &mut nemesis.faults {
            let mut action = StepAction::Drawn(entry.clone());
            stretch_delay(&mut action, factor);
            if let StepAction::Drawn(stretched) = action {
                *entry = stretched;
            }
            nemesis.hold = scale(self.hold, factor, limit);
        }

        // The load goes on after the last fault for as long as it did.
        let last_end = spans.iter().map(|(_, end)| *end).max().unwrap_or_default();
        let ends = nemesis.schedule.iter().filter_map(span_of);
        let time = ends.map(|(_, end)| end).max().unwrap_or_default()
            + time.saturating_sub(last_end)
            + nemesis.untimed_lengths().max().unwrap_or_default();
        Some(StretchedPlan {
            longest: nemesis.longest_fault()?,
            nemesis,
            time,
            factor,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value as Json;

    use super::*;
    use crate::profile::FaultParameter;

    const LIMIT: Duration = Duration::from_secs(75);

    fn stretch(plan: Json, factor: f64) -> Option<StretchedPlan> {
        let plan: NemesisPlan = serde_json::from_value(plan).unwrap();
        plan.stretch(Duration::from_secs(10), factor, LIMIT)
    }

    #[test]
    fn faults_grow_in_their_order_and_quiet_times_stay() {
        let plan = json!({ "schedule": [
            { "at": "1s", "hold": "2s", "type": "pause" },
            { "at": "2s", "hold": "2s", "type": "kill" },
            { "at": "5s", "hold": "1s", "type": "partition" },
        ] });
        for (factor, expected, time) in [
            (5.0, &[(1.0, 10.0), (6.0, 10.0), (17.0, 5.0)][..], 26.0),
            (25.0, &[(1.0, 50.0), (26.0, 50.0)], 80.0),
            (100.0, &[(1.0, 75.0)], 80.0),
        ] {
            let stretched = stretch(plan.clone(), factor).unwrap();
            let steps = stretched.nemesis.schedule.iter().filter_map(span_of);
            let steps =
                steps.map(|(start, end)| (start.as_secs_f64(), (end - start).as_secs_f64()));
            assert_eq!(Vec::from_iter(steps), expected);
            assert_eq!(stretched.time.as_secs_f64(), time);
        }
        let long = json!({ "schedule": [{ "at": "1s", "hold": "60s", "type": "kill" }] });
        assert_eq!([stretch(long, 5.0), stretch(json!({}), 5.0)], [None, None]);
    }

    #[test]
    fn every_delay_grows_even_if_it_is_a_default_and_stays_valid() {
        use FaultParameter::{Latency, LatencyRange, TimeoutRange};
        for fault in crate::ALL {
            let entry = FaultPlan::new(fault.name(), json!({}));
            let before = read_delay(&StepAction::Drawn(entry.clone()));
            let mut parameters = fault.profile().parameters.iter();
            let is_drawn = parameters
                .any(|(_, kind)| matches!(kind, Latency | LatencyRange | TimeoutRange(_)));
            assert!(before.is_some() || !is_drawn, "{}", fault.name());
            let Some(before) = before else { continue };
            let stretched = stretch(json!({ "faults": [entry] }), 25.0).unwrap();
            let after = read_delay(&StepAction::Drawn(stretched.nemesis.faults[0].clone()));
            assert!(after.unwrap().to.0 >= 10 * before.to.0, "{}", fault.name());
            super::super::check(&stretched.nemesis).unwrap();
        }
        let restart = json!({ "faults": [{ "type": "restart", "down": "500ms" }] });
        super::super::check(&stretch(restart, 25.0).unwrap().nemesis).unwrap();
    }

    #[test]
    fn a_recorded_delay_grows_and_the_load_outlasts_it() {
        let injection =
            json!({ "fault": "hold-request", "nodes": [], "detail": { "delay": "1s" } });
        let step = json!({ "at": "9s", "hold": "1ms", "injection": injection });
        let stretched = stretch(json!({ "schedule": [step] }), 25.0).unwrap();
        assert_eq!(
            (stretched.longest, stretched.time.as_secs()),
            (DELAY_MAX, 16)
        );
    }
}
