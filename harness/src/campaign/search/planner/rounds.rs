//! Draws schedules in which faults meet before the system has recovered, which random faults never do.
//!
//! ```text
//! reordering                ├───────────────────────────────────────┤
//! outage or crash           ├────────┤     ├────────┼─────┤    ├────┤
//! fault at an event             ├┤                 ├┤        ├──┤
//! transfer                   ├┤ ├┤  ├┤ ├┤├┤  ├┤ ├┤   ├┤ ├┤ ├┤  ├┤├┤
//! ```
//!
//! A *round* has a coarse fault, and usually a precise one at a [`Trigger`]. The coarse fault
//! provokes what the warm-up does not show: an election while it lasts, and a catch-up when it ends.
//! Slowdowns widen the windows of races, and actions repeat throughout.

use std::time::Duration;

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use tribunal_nemesis::profile::FaultClass::{self, Crash, Outage, Slowdown};
use tribunal_nemesis::profile::FaultScope;
use tribunal_nemesis::schedule::{FaultPlan, ScheduleStep, StepAction, StepStart};

use super::aim::{Intensity, Victim};
use super::kinds::{FaultChoice, FaultKind};
use super::sampler::Sampler;
use super::space::{ScenarioSpace, duration};
use super::trigger::{Aim, Trigger};

/// The load runs for this many seconds first, so that the checkers learn what works without faults.
const WARM_UP: f64 = 0.5;
/// A node that is back within this many seconds still gets the messages that were meant for its former self.
const BRIEF_DOWNTIME: (f64, f64) = (0.001, 0.08);
/// A fault that is healed sooner may never be noticed by a busy proxy.
const BRIEF_HOLD: f64 = 0.02;
/// The mean time between two occurrences of an action, in seconds. Several must fit into one term.
const ACTION_PERIOD: (f64, f64) = (0.1, 0.5);

/// Draws the steps of one run. Times are in seconds.
pub(super) struct ScheduleGenerator<'a> {
    pub(super) space: &'a ScenarioSpace<'a>,
    pub(super) sampler: &'a mut Sampler,
    /// How long the load runs before the system accepts writes.
    pub(super) start: Duration,
    /// How long the load lasts from then on.
    pub(super) time: f64,
    /// How long a fault may last.
    pub(super) horizon: f64,
    /// How long the system takes to replace a node, as far as is known.
    pub(super) failover: f64,
    /// How long a client or a peer waits for a node.
    pub(super) timeout: f64,
}

#[derive(Default)]
struct Round<'a> {
    coarse: Option<&'a FaultKind>,
    aim: Aim,
    precise: Option<(Trigger, &'a FaultKind)>,
    /// How long the coarse fault lasts at least.
    length: f64,
    /// How many failovers fit between its end and the next round.
    pause: f64,
}

/// Where the faults of a round meet.
struct Focus {
    node: Victim,
    peers: Victim,
    link: Victim,
    /// The direction of the node's links that is slow, and the one that is cut. Cutting only the slow
    /// direction would hide its late messages.
    directions: [&'static str; 2],
}

impl<'a> ScheduleGenerator<'a> {
    /// Draws rounds of two faults, among slowdowns and actions.
    pub(super) fn draw_strikes(&mut self) -> Vec<ScheduleStep> {
        let mut steps = self.draw_actions();
        // Actions after the last fault can bring out its damage, such as a node that fails when it leads.
        let ends_early = !steps.is_empty() && self.sampler.one_in("early end", 2);
        let end = if ends_early { 0.8 } else { 1.0 } * self.time;
        // Slowdowns can prevent elections, and then no leader is ever deposed.
        let slowdowns = match !self.space.has_leader || self.sampler.one_in("slowed", 2) {
            true => self.draw_slowdowns(end, &mut steps),
            false => Vec::new(),
        };
        let kinds = self.draw_kinds(&[Outage, Outage, Crash]);
        let lengths = (self.horizon / 16.0, self.horizon / 2.0);
        let length = self.sampler.log_uniform("length", lengths);
        // A short search has only a few such runs, so each tries several triggers.
        steps.extend(self.repeat(&slowdowns, end, |it| {
            let trigger = Trigger::draw(it.space, it.sampler);
            it.draw_round(trigger, &kinds, length)
        }));
        steps
    }

    /// One node after another falls so far behind that it needs a snapshot, and is struck as it catches up.
    pub(super) fn draw_catch_ups(&mut self) -> Vec<ScheduleStep> {
        let kinds = self.draw_kinds(&[Outage, Crash]);
        let lengths = (self.horizon / 2.0, self.horizon);
        let length = self.sampler.log_uniform("absence", lengths);
        self.repeat(&[], self.time, |it| {
            let trigger = Trigger::draw_catch_up(it.space, it.sampler);
            it.draw_round(trigger, &kinds, length)
        })
    }

    /// Breaks all connections again and again, while slow links keep requests in flight. Their senders
    /// cannot know whether they took effect.
    pub(super) fn draw_resets(&mut self) -> Vec<ScheduleStep> {
        let mut steps = Vec::from_iter(self.draw_lag());
        let reset = self.space.find_reset();
        if let Some(choice) = reset.and_then(|kind| self.draw_choice(kind)) {
            let fault = self.draw_fault(choice, (&Victim::All, "both"));
            // More frequent resets would let too few requests succeed.
            let longest = self.timeout.max(2.0 * ACTION_PERIOD.0);
            steps.extend(self.repeat_briefly(&fault, (longest / 2.0, longest)));
        }
        steps
    }

    /// Draws rounds of slowdowns alone.
    pub(super) fn draw_slow_rounds(&mut self) -> Vec<ScheduleStep> {
        let mut steps = Vec::new();
        let slowdowns = self.draw_slowdowns(self.time, &mut steps);
        let lengths = (self.horizon / 8.0, self.horizon);
        let length = self.sampler.log_uniform("slow length", lengths);
        steps.extend(self.repeat(&slowdowns, self.time, |_| Round {
            length,
            ..Round::default()
        }));
        steps
    }

    /// The next leader lets a lease run out, while the deposed one may still renew it.
    pub(super) fn draw_long_outages(&mut self, lease: f64) -> Vec<ScheduleStep> {
        // A short search has only a few such rounds, so each draws its own fault.
        self.repeat(&[], self.time, |it| Round {
            coarse: it.draw_kind(Outage).or_else(|| it.draw_kind(Crash)),
            aim: Aim::Leader,
            precise: None,
            length: it.failover + 1.5 * lease,
            pause: 1.0,
        })
    }

    /// Slows all links throughout.
    pub(super) fn draw_lag(&mut self) -> Option<ScheduleStep> {
        let kinds = self.space.kinds.iter();
        let kinds = kinds.filter(|kind| (kind.class, kind.scope) == (Slowdown, FaultScope::Links));
        let kind = kinds.max_by_key(|kind| kind.priority)?;
        self.draw_step(kind, (&Victim::All, "both"), (WARM_UP, self.time))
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
        turns
            .map(|(start, entry)| self.step(entry.clone(), (start, start + length)))
            .collect()
    }

    /// Restarts all nodes from their disks when the other faults are over, and then deposes each leader, so
    /// that hidden damage shows. Also returns how many seconds that takes.
    pub(super) fn draw_inspection(&mut self) -> (Vec<ScheduleStep>, f64) {
        // The system first serves again, so that it has fresh updates to lose.
        let (mut steps, mut start) = (Vec::new(), self.time + self.failover);
        let terms = usize::from(self.space.has_leader) * (self.space.nodes.len() - 1);
        let depositions = std::iter::repeat_n((Outage, Victim::Leader, 1.5 * self.failover), terms);
        for (class, victim, hold) in [(Crash, Victim::All, 0.0)].into_iter().chain(depositions) {
            if let Some(kind) = self.draw_kind(class) {
                steps.extend(self.draw_step(kind, (&victim, "both"), (start, start + hold)));
                start += hold + self.failover + self.restart_time([kind]);
            }
        }
        (steps, start - self.time)
    }

    /// Draws the next round from the `kinds` of its run.
    fn draw_round(&mut self, trigger: Trigger, kinds: &[&'a FaultKind], length: f64) -> Round<'a> {
        let (aim, classes) = (trigger.aim(), trigger.draw_classes(self.sampler));
        let mut kinds = kinds.to_vec();
        kinds.shuffle(&mut self.sampler.rng);
        if trigger == Trigger::CutOff {
            kinds.sort_by_key(|kind| kind.scope == FaultScope::Nodes);
        }
        let prefer = |kinds: &[&'a FaultKind], class: FaultClass| {
            kinds.iter().copied().min_by_key(|kind| kind.class != class)
        };
        let coarse = prefer(&kinds, classes.0);
        kinds.retain(|kind| {
            let is_repeat = |other: &FaultKind| trigger.is_timed() && kind.name == other.name;
            !coarse.is_some_and(|other| kind.conflicts_with(other) || is_repeat(other))
        });
        Round {
            coarse,
            aim,
            precise: prefer(&kinds, classes.1).map(|kind| (trigger, kind)),
            length: length.max(f64::from(aim != Aim::Anywhere) * self.failover),
            pause: match aim {
                // The node catches up, is struck, and catches up again under the same leader.
                Aim::OneNode => 2.0,
                _ => f64::from(self.sampler.one_in("pause", 3)),
            },
        }
    }

    /// Rounds are drawn backwards from `end`, so that the last one may leave no time for recovery.
    fn repeat(
        &mut self,
        slowdowns: &[&'a FaultKind],
        mut end: f64,
        mut draw_round: impl FnMut(&mut Self) -> Round<'a>,
    ) -> Vec<ScheduleStep> {
        let (mut steps, mut slow_until) = (Vec::new(), end);
        loop {
            let round = draw_round(self);
            let precise = round.precise.map(|(_, kind)| kind);
            let restart = self.restart_time(round.coarse.into_iter().chain(precise));
            let [stretch, rest] = [(); 2].map(|()| self.sampler.rng.random_range(1.0..1.5));
            let (length, pause) = match round.pause > 0.0 {
                true => (
                    round.length * stretch,
                    round.pause * self.failover * rest + restart,
                ),
                false => (round.length * stretch + restart, 0.0),
            };
            let available = end - 2.0 * WARM_UP;
            // The first round may have to be short, and then loses its pause first.
            if available <= 0.0 || (available < length / 4.0 && !steps.is_empty()) {
                return steps;
            }
            let start = (end - length - pause).max(2.0 * WARM_UP);
            let focus = self.draw_focus(round.aim);
            steps.extend(self.draw_steps(&round, &focus, (start, start + length.min(available))));
            // Queues build up before the faults strike.
            let slow_from = (start - round.length / 2.0).clamp(WARM_UP, slow_until);
            for kind in slowdowns.iter().filter(|_| slow_from < slow_until) {
                steps.extend(self.draw_local_slowdown(kind, &focus, (slow_from, slow_until)));
            }
            (end, slow_until) = (start, slow_from);
        }
    }

    fn draw_steps(
        &mut self,
        round: &Round<'a>,
        focus: &Focus,
        (start, mut end): (f64, f64),
    ) -> Vec<ScheduleStep> {
        let (mut steps, length) = (Vec::new(), end - start);
        if let Some(kind) = round.coarse {
            if round.aim == Aim::Anywhere {
                end = start + self.draw_hold(kind, length);
            }
            let fault = self.draw_strike(kind, focus, round.aim);
            steps.extend(fault.map(|fault| self.step(fault, (start, end))));
        }
        if let Some((trigger, kind)) = round.precise {
            let fault = match trigger {
                _ if trigger.is_timed() => self.draw_strike(kind, focus, round.aim),
                _ => self.draw_choice(kind).and_then(|choice| {
                    let fault = self.draw_fault(choice, (&Victim::Any, focus.directions[1]));
                    trigger.attach_to(fault, (choice, &focus.node), self.sampler)
                }),
            };
            let start = trigger.start_time((start, end));
            let longest = match (trigger, round.aim) {
                // The leader is back before its links are.
                (Trigger::CutOff, _) => 0.8 * length,
                // The next round needs this node for a majority.
                (_, Aim::OneNode) => self.failover,
                _ => length,
            };
            let end = start + self.draw_hold(kind, longest);
            steps.extend(fault.map(|fault| self.step(fault, (start, end))));
        }
        steps
    }

    /// How long a round must wait for the nodes that these faults restart.
    fn restart_time(&self, kinds: impl IntoIterator<Item = &'a FaultKind>) -> f64 {
        let has_crash = kinds.into_iter().any(|kind| kind.class == Crash);
        f64::from(has_crash) * 2.0 * self.space.startup
    }

    fn draw_hold(&mut self, kind: &FaultKind, length: f64) -> f64 {
        if kind.class == Crash && !self.sampler.one_in("long downtime", 3) {
            self.sampler.log_uniform("downtime", BRIEF_DOWNTIME)
        } else {
            (length - self.restart_time([kind])).max(length / 4.0)
        }
    }

    fn draw_kinds(&mut self, classes: &[FaultClass]) -> Vec<&'a FaultKind> {
        Vec::from_iter(classes.iter().filter_map(|class| self.draw_kind(*class)))
    }

    fn draw_kind(&mut self, class: FaultClass) -> Option<&'a FaultKind> {
        let kinds = &self.space.kinds;
        let weight = |kind: &FaultKind| {
            let is_eligible = kind.class == class && kind.is_combinable() && !kind.is_action;
            // A partition has many shapes and directions, and a loss of unsynced data includes a kill.
            let is_general = matches!(
                (kind.class, kind.scope),
                (_, FaultScope::Cut) | (Crash, FaultScope::Disks)
            );
            // Unlike an isolated leader, a paused one cannot step down in time.
            let deposes = self.space.failovers.median().is_some()
                && (kind.class, kind.scope) == (Outage, FaultScope::Nodes);
            f64::from(is_eligible)
                * kind.weight(true)
                * if is_general || deposes { 5.0 } else { 1.0 }
        };
        kinds.get(self.sampler.pick_index(
            &format!("{class:?}"),
            &Vec::from_iter(kinds.iter().map(weight)),
        )?)
    }

    fn draw_choice(&mut self, kind: &'a FaultKind) -> Option<&'a FaultChoice> {
        kind.choices
            .choose_weighted(&mut self.sampler.rng, |choice| {
                usize::from(!choice.is_exclusive) * choice.victims.len().max(1)
            })
            .ok()
    }

    /// Draws the slowdowns of each round. Adds a milder one of all nodes to `steps` in half of the runs.
    fn draw_slowdowns(&mut self, end: f64, steps: &mut Vec<ScheduleStep>) -> Vec<&'a FaultKind> {
        let mut kinds = self.draw_kinds(&[Slowdown; 2]);
        // A fault ends an earlier one of its type.
        kinds.dedup_by(|a, b| a.name == b.name);
        if let Some(kind) = kinds.pop_if(|_| self.sampler.one_in("background", 2)) {
            steps.extend(self.draw_step(kind, (&Victim::All, "both"), (WARM_UP, end)));
        }
        kinds
    }

    fn draw_local_slowdown(
        &mut self,
        kind: &'a FaultKind,
        focus: &Focus,
        span: (f64, f64),
    ) -> Option<ScheduleStep> {
        let is_link = kind.scope == FaultScope::Links;
        let victim = self.sampler.pick(
            "slowed victim",
            [
                (&focus.node, 2.0),
                (if is_link { &focus.link } else { &focus.peers }, 2.0),
                (&Victim::All, 1.0),
            ],
        );
        self.draw_step(kind, (victim, focus.directions[0]), span)
    }

    fn draw_focus(&mut self, aim: Aim) -> Focus {
        let one_way = f64::from(aim == Aim::Anywhere);
        let directions = self.sampler.pick(
            "direction",
            [
                (["both"; 2], 2.0),
                (["in", "out"], one_way),
                (["out", "in"], one_way),
            ],
        );
        let is_leader = self.space.has_leader
            && match aim {
                Aim::Anywhere => !self.sampler.one_in("any node", 3),
                _ => aim == Aim::Leader,
            };
        if is_leader {
            return Focus {
                node: Victim::Leader,
                peers: Victim::Followers,
                link: Victim::Leader,
                directions,
            };
        }
        let node = self.sampler.one_of("focus", &self.space.nodes);
        let node = node.cloned().unwrap_or_default();
        Focus {
            peers: Victim::Nodes(self.space.peers_of(&node)),
            link: (self.space.neighbours_of(&node))
                .choose(&mut self.sampler.rng)
                .map_or(Victim::Any, |peer| Victim::Link(node.clone(), peer.clone())),
            node: Victim::Nodes(vec![node]),
            directions,
        }
    }

    /// Draws an outage or a crash whose victims the schedule names.
    fn draw_strike(&mut self, kind: &'a FaultKind, focus: &Focus, aim: Aim) -> Option<FaultPlan> {
        let choice = self.draw_choice(kind)?;
        let wide = f64::from(choice.profile.strikes_nodes() && self.space.may_lose_majority());
        let victim = if kind.class == Crash && !self.space.may_lose_majority() {
            // A node that has restarted may still lack its data when the next one crashes.
            &Victim::Nodes(choice.victims.iter().take(1).cloned().collect())
        } else if aim == Aim::Anywhere {
            self.sampler.pick(
                &kind.name,
                [
                    (&focus.node, 4.0),
                    (&focus.link, 1.0),
                    (&Victim::Any, 3.0),
                    (&focus.peers, wide / 2.0),
                    (&Victim::All, wide),
                ],
            )
        } else {
            &focus.node
        };
        Some(self.draw_fault(choice, (victim, focus.directions[1])))
    }

    fn draw_fault(&mut self, choice: &FaultChoice, aim: (&Victim, &str)) -> FaultPlan {
        // If all nodes are slow, operations and elections of several round trips must still succeed.
        let limit = self.timeout / if *aim.0 == Victim::All { 8.0 } else { 1.5 };
        let latency = self.sampler.log_uniform(
            "latency",
            (
                limit / if *aim.0 == Victim::All { 5.0 } else { 12.0 },
                limit,
            ),
        );
        let mut fault = choice.draw(
            aim,
            Intensity {
                latency,
                timeout: self.horizon,
            },
            self.sampler,
        );
        if (choice.profile.class, choice.profile.scope) == (Slowdown, FaultScope::Links)
            && fault.options["shared"].is_null()
        {
            fault.options["shared"] = true.into();
        }
        fault
    }

    /// Actions are ordinary work, and suppress no fault.
    fn draw_actions(&mut self) -> Vec<ScheduleStep> {
        let mut steps = Vec::new();
        for action in self
            .space
            .kinds
            .iter()
            .filter(|kind| kind.is_action && kind.is_combinable())
            .flat_map(|kind| &kind.choices)
        {
            if self.sampler.rng.random_ratio(2, 3) {
                steps.extend(self.repeat_briefly(&action.entry, ACTION_PERIOD));
            }
        }
        steps
    }

    /// Repeats a fault that acts at once. The mean time between two lies within `periods`.
    fn repeat_briefly(&mut self, fault: &FaultPlan, periods: (f64, f64)) -> Vec<ScheduleStep> {
        let period = self.sampler.log_uniform("period", periods);
        let (mut steps, mut start) = (Vec::new(), WARM_UP);
        while start < self.time {
            steps.push(self.step(fault.clone(), (start, start + BRIEF_HOLD)));
            start += period * self.sampler.rng.random_range(0.5..1.5);
        }
        steps
    }

    fn draw_step(
        &mut self,
        kind: &'a FaultKind,
        aim: (&Victim, &str),
        span: (f64, f64),
    ) -> Option<ScheduleStep> {
        let choice = self.draw_choice(kind)?;
        let fault = self.draw_fault(choice, aim);
        Some(self.step(fault, span))
    }

    /// Times count from when a new cluster accepts writes, as after its first election.
    fn step(&self, fault: FaultPlan, (start, end): (f64, f64)) -> ScheduleStep {
        ScheduleStep {
            start: StepStart::At(duration(self.start.as_secs_f64() + start)),
            hold: duration(end - start),
            act: StepAction::Drawn(fault),
        }
    }
}
