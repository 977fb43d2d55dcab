//! Runs with one fault, of a length or at a moment that random faults hardly ever have.

use std::num::NonZeroU64;
use std::time::Duration;

use serde_json::Value as Json;
use tribunal_nemesis::faults::aim::NodeSelector;
use tribunal_nemesis::schedule::{
    EventRole, EventSource, FaultPlan, FaultSetting, RARE, ScheduleStep, StepEvent, Victims,
};
use tribunal_results::history::endpoint::group_name;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::times::REACTION_MAX;
use tribunal_results::report::text::counted;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_targets::custom::command::settings::VariedSettings;

use super::generator::{ScenarioGenerator, TIME};
use super::space::{ScenarioSpace, duration};
use crate::campaign::scenario::Scenario;
use crate::campaign::shrink::start_time;
use crate::suite::plan::Plan;
use crate::suite::reactions::{
    BRIEF_HOLD, SERVICE_TIME, aim_at_event, aim_at_server, in_millis, step, when_serving,
};
use crate::suite::{AIMED_HOLD, AIMED_QUIET};

/// How many writes an absent node misses. After a snapshot, etcd keeps 5,000 entries of its log, and
/// HashiCorp's Raft 10,240.
const ABSENCES: [u64; 2] = [5_500, 11_000];

/// The lengths of stalls, relative to a lease and an election. No hold of a lock outlasts a much longer one.
/// There are several, because their effect depends on when the leases were last renewed.
const LEASE_STALLS: [f64; 4] = [1.0, 1.25, 0.8, 1.0];
/// How many file calls a catch-up gets between its rename and each crash. It repeats them after the crash.
const CALLS_AFTER_RENAME: [u64; 6] = [0, 1, 2, 3, 5, 8];

/// A gap if no replica has fallen far enough behind to need a snapshot. `missed_writes` is the most writes that
/// any node was seen to miss.
pub(in crate::campaign::search) fn find_lag_gap(plan: &Plan, missed_writes: u64) -> Option<Gap> {
    let expects_lag = plan.origin.is_auto
        && plan.origin.profile.is_some()
        && !plan.takes_locks()
        && ScenarioSpace::new(plan).is_replicated();
    let [_, longest_absence] = ABSENCES;
    if !expects_lag || missed_writes >= longest_absence {
        return None;
    }
    let lag = match missed_writes {
        0 => "no node was seen to fall behind".to_owned(),
        _ => format!(
            "no node fell more than {} behind",
            counted(missed_writes, "write")
        ),
    };
    let text = format!("{lag}, so none may have needed a snapshot");
    let remedy = if VariedSettings::of(&plan.target.options)
        .labels()
        .next()
        .is_some()
    {
        "raise `--for`, unless one of your varied settings makes snapshots frequent"
    } else {
        "raise `--for`, or `vary` a setting that makes snapshots frequent"
    };
    Some(
        Gap::new(GapKind::Other, text)
            .with_subject("lag")
            .with_remedy(remedy),
    )
}

impl ScenarioGenerator<'_> {
    /// The disk of the node that serves stalls for longer than an election and a lease.
    pub(super) fn draw_stuck_disk(&mut self) -> Option<Scenario> {
        let space = &self.space;
        let mut nodes = space.main_replicas().into_iter().chain(space.nodes.clone());
        let mut fault = nodes.find_map(|node| {
            Some(aim_at_server(
                &space.find_fault(FaultType::SlowFsync, &node)?.entry,
                group_name(&node),
            ))
        })?;
        fault.set_default(FaultSetting::Stall(true));
        let timers = space.failovers.slowest_reaction().unwrap_or_default()
            + space.lease.unwrap_or_default();
        let long = (2 * timers)
            .max(space.usual_horizon())
            .clamp(2 * SERVICE_TIME, REACTION_MAX);
        let mut holds = Vec::new();
        if let Some(lease) = space.lease {
            let timers = lease + space.expect_failover().unwrap_or_default();
            holds.extend(LEASE_STALLS.map(|it| timers.mul_f64(it).min(long)));
        }
        holds.push(long);
        let time = SERVICE_TIME + holds.iter().map(|it| *it + SERVICE_TIME).sum::<Duration>();
        let time = self.limit_time(time.as_secs_f64());
        let hold_max = duration(time).0.checked_sub(SERVICE_TIME)?;
        let (mut steps, mut at) = (Vec::new(), SERVICE_TIME / 2);
        for hold in holds.into_iter().map(|it| it.min(hold_max)) {
            if at + hold < duration(time).0 {
                steps.push(step(fault.clone(), at, hold));
                at += hold + SERVICE_TIME;
            }
        }
        let mut scenario = self.with_suite_workload(steps, space.rate_range().0, time);
        // Clients hold and renew their leases across the stall, and others wait for their locks.
        if let Some(Json::Object(options)) = space.failover_options(scenario.load?) {
            (scenario.shape, scenario.load.as_mut()?.rate) = (options, space.original.rate);
            return Some(scenario);
        }
        // Readers must stay with the keys whose writes are blocked.
        scenario
            .shape
            .insert("operations_per_key".into(), 1_000.into());
        // After a timeout, any effect of a call would be allowed.
        scenario.load.as_mut()?.timeout.0 += in_millis(long.min(hold_max)).0;
        Some(scenario)
    }

    /// A scenario that restarts each group while a paused client holds a lock, if the plan allows that.
    pub(super) fn draw_restarts_under_locks(&self) -> Option<Scenario> {
        let steps = self.space.original.build_restarts_under_locks();
        let last_heal = steps
            .iter()
            .map(|step| start_time(step) + step.hold.0)
            .max()?;
        let run_time = last_heal + SERVICE_TIME;
        Some(self.with_suite_workload(steps, self.moderate_rate(), run_time.as_secs_f64()))
    }

    /// Connections of a client library end within replies.
    pub(super) fn draw_cut_replies(&mut self) -> Option<Scenario> {
        let mut faults = self.space.original.nemesis.faults.iter();
        let mut fault = faults
            .find(|it| it.fault_type() == FaultType::LoseReply && it.is_from_auto())?
            .clone();
        fault.set_default(FaultSetting::How(["cut"]));
        let mut scenario = self.with_suite_workload(
            Vec::new(),
            self.moderate_rate(),
            self.limit_time(TIME.0 + self.space.warm_up),
        );
        let nemesis = &mut scenario.nemesis;
        (nemesis.faults, nemesis.quiet, nemesis.hold) = (vec![fault], AIMED_QUIET, AIMED_HOLD);
        Some(scenario)
    }

    /// A replica stays away until it has missed more writes than its peers keep for it.
    pub(super) fn draw_long_absence(&mut self) -> Option<Scenario> {
        let (space, plan) = (&self.space, self.space.original);
        let update = plan
            .parts
            .workload(&plan.workload.workload)?
            .needs()
            .iter()
            .find(|it| it.mutates())?;
        let (replica, rate) = (space.main_replicas().pop()?, space.rate_range().1);
        let limit = duration(self.time_left / 2.0).0.min(REACTION_MAX);
        // At most about half of all operations are writes.
        let reachable = (self.throughput.min(rate) / 2.0 * limit.as_secs_f64()) as u64;
        let mut missed = StepEvent::matching(EventSource::Ok, update.name());
        let count = ABSENCES[usize::from(limit == REACTION_MAX && reachable > 2 * ABSENCES[1])];
        (missed.count, missed.within) = (NonZeroU64::new(count), Some(in_millis(limit)));
        let kill = space
            .find_fault(FaultType::Kill, &replica)
            .filter(|_| reachable >= count)?;
        let cut = space.find_fault(FaultType::Partition, &replica);
        let mut cut = cut.filter(|_| space.has_files()).map(|it| it.entry.clone());
        cut.iter_mut()
            .for_each(|it| it.set_default(FaultSetting::Connections("reset")));
        let mut absence = match &cut {
            Some(cut) => cut.aimed_at(&Victims::Isolated(vec![replica])),
            None => (kill.entry).aimed_at(&Victims::Nodes(NodeSelector::Given(vec![replica]))),
        };
        absence.set_event(EventRole::Until, &missed);
        let mut steps = vec![step(when_serving(absence), SERVICE_TIME / 2, BRIEF_HOLD)];
        let restart = SERVICE_TIME / 2 + duration(2.0 * space.startup).0;
        steps.extend(
            cut.iter()
                .flat_map(|cut| crash_catch_up(cut, &kill.entry, restart)),
        );
        let crashes = (steps.len() / 2) as u32;
        let time = TIME.0 - 1.0 + ((restart + SERVICE_TIME) * crashes).as_secs_f64();
        let mut scenario = self.with_suite_workload(steps, rate, self.limit_time(time));
        let load = scenario.load.as_mut()?;
        load.clients *= 3;
        if let Some(Json::Object(options)) = space.update_options() {
            // The highest rate would take the processors of all other runs. This one should need a third of
            // the limit, which leaves room for writes that followers refuse.
            load.rate = rate.min(2.0 * count as f64 / (limit / 3).as_secs_f64());
            scenario.shape = options;
        }
        Some(scenario)
    }
}

/// Kills the node that returns from a `cut` as it installs a snapshot, each time a little later. It restarts
/// while it is cut off again, so that the calls of its start are not taken for those of its catch-up.
fn crash_catch_up(cut: &FaultPlan, kill: &FaultPlan, restart: Duration) -> Vec<ScheduleStep> {
    let call = |pattern, count| {
        let mut event = StepEvent::matching(EventSource::FileCall, pattern);
        event.count = NonZeroU64::new(count);
        event
    };
    let returns = StepEvent::matching(EventSource::Healed, &cut.fault);
    let cut = aim_at_event(cut, &StepEvent::matching(EventSource::Struck, &kill.fault));
    let steps = CALLS_AFTER_RENAME.into_iter().flat_map(|count| {
        let mut kill = kill.aimed_at(&Victims::Any);
        let events = [
            returns.clone(),
            call(RARE, 1),
            call("rename", 1),
            call("*", count),
        ];
        kill.set_events(EventRole::Await, &events[..3 + usize::from(count > 0)]);
        [
            step(kill, SERVICE_TIME / 2, BRIEF_HOLD),
            step(cut.clone(), SERVICE_TIME / 2, restart),
        ]
    });
    steps.collect()
}
