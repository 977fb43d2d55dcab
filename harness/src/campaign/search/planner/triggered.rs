//! Draws schedules that repeat one coarse fault, each time followed by a fault at one precise event.
//!
//! ```text
//! partition of the leader   ├────────┤     ├────────┤     ├────────┤
//! kill, at the nth vote         ├┤              ├┤           ├┤
//! ```
//!
//! The coarse fault provokes what the warm-up does not show: an election while it lasts, and a catch-up
//! when it ends. It repeats as soon as the system can have recovered.

use rand::RngExt as _;
use serde_json::{Value as Json, json};
use tribunal_nemesis::FaultRequirement;
use tribunal_nemesis::profile::FaultClass::{self, Crash, Outage};
use tribunal_nemesis::schedule::{AWAIT, FaultPlan, ScheduleStep};
use tribunal_targets::custom::command::groups::group_of;

use super::aim::Victim;
use super::episodes::{BRIEF_DOWNTIME, EpisodeGenerator, WARM_UP, step};
use super::kinds::FaultKind;

/// The last occurrence of an event that is awaited, if it is rare, and if it is not.
const RARE_COUNT_MAX: f64 = 5.0;
const COMMON_COUNT_MAX: f64 = 24.0;

/// The precise event of a run.
#[derive(Clone, Copy)]
enum Moment {
    /// A node sends or receives a rare message.
    RareMessage(&'static str),
    /// It writes files after a rare message.
    RareUpdate,
    /// It begins to lead, or then acknowledges an operation.
    NewLeader(bool),
    /// The victim of the coarse fault is back, and receives a message or changes a file.
    CatchUp(&'static str),
}

impl<'a> EpisodeGenerator<'a> {
    pub(super) fn draw_triggered_steps(&mut self) -> Vec<ScheduleStep> {
        let coarse = self.sampler.pick("coarse", [(Outage, 4.0), (Crash, 1.0)]);
        let precise = self.sampler.pick("precise", [(Crash, 2.0), (Outage, 1.0)]);
        let precise = self
            .draw_kind(precise)
            .map(|kind| (kind, self.draw_moment()));
        let length = self
            .sampler
            .log_uniform("outage", (self.failover, self.horizon / 2.0));
        self.repeat_coarse_fault((coarse, length), precise)
    }

    /// The next leader lets a lease run out, while the deposed one may still renew it.
    pub(super) fn draw_long_outages(&mut self, lease: f64) -> Vec<ScheduleStep> {
        self.repeat_coarse_fault((Outage, self.failover + 1.5 * lease), None)
    }

    fn repeat_coarse_fault(
        &mut self,
        (class, length): (FaultClass, f64),
        precise: Option<(&'a FaultKind, Moment)>,
    ) -> Vec<ScheduleStep> {
        let Some(coarse) = self.draw_kind(class).or_else(|| self.draw_kind(Outage)) else {
            return self.draw_steps(&[Crash]);
        };
        // A second fault on the same links would end the first.
        let precise = match precise {
            Some((kind, moment)) if !coarse.strikes_nodes() && !kind.strikes_nodes() => {
                self.draw_kind(Crash).map(|kind| (kind, moment))
            }
            other => other,
        };
        let is_catch_up = matches!(precise, Some((_, Moment::CatchUp(_))));
        let (mut steps, mut start) = (Vec::new(), 2.0 * WARM_UP);
        while start < self.time - self.failover {
            let node = self
                .sampler
                .one_of("victim", &self.space.nodes)
                .cloned()
                .unwrap_or_default();
            let victim = match self.space.has_leader && !is_catch_up {
                true => Victim::Leader,
                false => Victim::Nodes(vec![node.clone()]),
            };
            let end = start + length;
            if let Some(choice) = self.draw_choice(coarse) {
                steps.push(step(
                    self.draw_fault(choice, (&victim, "both")),
                    (start, end),
                ));
            }
            let armed = if is_catch_up { end } else { start };
            steps.extend(precise.and_then(|(kind, moment)| {
                self.draw_triggered_step(kind, (moment, &node), (armed, length))
            }));
            start =
                end + self.space.startup + self.failover * self.sampler.rng.random_range(0.5..1.5);
        }
        steps.into_iter().map(|step| self.postpone(step)).collect()
    }

    /// Schedules faults that provoke their own events one after another, each for `length`.
    /// The time before them shows the system's periodic messages, whose periods grow with its timeouts.
    pub(super) fn repeat_without_pause(
        &self,
        entries: &[FaultPlan],
        length: f64,
    ) -> Vec<ScheduleStep> {
        let first = (1.5 * length).min(self.time / 4.0).max(3.0 * WARM_UP);
        let starts = (0..).map(|number| first + f64::from(number) * length);
        let turns = starts
            .take_while(|start| *start < self.time)
            .zip(entries.iter().cycle());
        let step = |(start, entry): (f64, &FaultPlan)| step(entry.clone(), (start, start + length));
        turns.map(|turn| self.postpone(step(turn))).collect()
    }

    fn draw_moment(&mut self) -> Moment {
        let mut kinds = self.space.kinds.iter();
        let files = f64::from(kinds.any(|kind| kind.requirement == Some(FaultRequirement::Disk)));
        let leader = f64::from(self.space.has_leader);
        self.sampler.pick(
            "moment",
            [
                (Moment::RareMessage("sends"), leader),
                (Moment::RareMessage("receives"), leader),
                (Moment::RareUpdate, leader * files),
                (Moment::NewLeader(false), leader),
                (Moment::NewLeader(true), leader),
                (Moment::CatchUp("receives"), 2.0),
                (Moment::CatchUp("file_call"), 2.0 * files),
            ],
        )
    }

    fn draw_event(&mut self, source: &str, pattern: &str) -> Json {
        let max = if pattern == "rare" {
            RARE_COUNT_MAX
        } else {
            COMMON_COUNT_MAX
        };
        json!({ source: pattern, "count": self.sampler.log_uniform(pattern, (1.0, max)) as u32 })
    }

    /// The step that strikes the node of `moment`. `node` is the victim of the coarse fault.
    fn draw_triggered_step(
        &mut self,
        kind: &'a FaultKind,
        (moment, node): (Moment, &str),
        (start, length): (f64, f64),
    ) -> Option<ScheduleStep> {
        let mut events = match moment {
            Moment::RareMessage(source) => json!([self.draw_event(source, "rare")]),
            Moment::RareUpdate => {
                json!([
                    self.draw_event("receives", "rare"),
                    self.draw_event("file_call", "*")
                ])
            }
            Moment::NewLeader(false) => json!([{ "role": "leader" }]),
            Moment::NewLeader(true) => json!([{ "role": "leader" }, { "operation": "*" }]),
            Moment::CatchUp(source) => json!([self.draw_event(source, "*")]),
        };
        let choice = self.draw_choice(kind)?;
        let mut fault = self.draw_fault(choice, (&Victim::Any, "both"));
        // The events select the victim, among those that the fault may strike.
        if let Some(victim) = choice.victims.first() {
            let is_eligible = choice.victims.iter().any(|victim| victim == node);
            events[0]["node"] = match moment {
                Moment::CatchUp(_) => json!(is_eligible.then_some(node)?),
                _ => json!(group_of(victim)),
            };
            fault
                .options
                .as_object_mut()?
                .retain(|name, _| name != "nodes");
        }
        events[0]
            .as_object_mut()?
            .retain(|_, value| !value.is_null());
        fault.options[AWAIT] = events;
        let hold = if kind.class == Crash && !self.sampler.one_in("long downtime", 3) {
            self.sampler.log_uniform("downtime", BRIEF_DOWNTIME)
        } else {
            length
        };
        Some(step(fault, (start, start + hold)))
    }

    /// Restarts all nodes from their disks when the other faults are over, and then deposes each leader, so
    /// that hidden damage shows. Also returns how many seconds that takes.
    pub(super) fn draw_inspection(&mut self) -> (Vec<ScheduleStep>, f64) {
        let (mut steps, mut start) = (Vec::new(), self.time);
        let terms = usize::from(self.space.has_leader) * (self.space.nodes.len() - 1);
        let depositions = std::iter::repeat_n((Outage, Victim::Leader, 1.5 * self.failover), terms);
        for (class, victim, hold) in [(Crash, Victim::All, 0.0)].into_iter().chain(depositions) {
            let choice = self
                .draw_kind(class)
                .and_then(|kind| self.draw_choice(kind));
            if let Some(choice) = choice {
                let fault = self.draw_fault(choice, (&victim, "both"));
                steps.push(self.postpone(step(fault, (start, start + hold))));
                start +=
                    hold + self.failover + f64::from(class == Crash) * 2.0 * self.space.startup;
            }
        }
        (steps, start - self.time)
    }
}
