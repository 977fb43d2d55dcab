//! Draws schedules in which faults meet before the system has recovered, which random faults never do.
//!
//! ```text
//! reordering  ├─────────────────────────────────────────────┤
//! delay       ├─────────────┤                ├──────────────┤
//! slow-fsync                ├────────────────┤
//! partition      ├────┼─────┤     ├─────┤             ├─────┤
//! kill                ├┤          ├──┤            ├───┤
//! transfer     ├┤ ├┤  ├┤ ├┤├┤  ├┤ ├┤   ├┤ ├┤ ├┤  ├┤├┤  ├┤ ├┤
//! load     ─────────────────────────────────────────────────┤
//! ```
//!
//! In each *episode*, slowdowns widen the windows of races, and other faults strike inside them, most
//! at the same victim. A crash comes just before one outage gives way to the next: the node then has
//! unsent work, and comes back to other peers. In most runs, episodes follow each other without a pause,
//! since hidden damage shows only after further failovers. A milder slowdown may affect all nodes.

use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use tribunal_nemesis::profile::{FaultClass, FaultScope};
use tribunal_nemesis::schedule::{FaultPlan, ScheduleStep, StepAction, StepStart};

use super::aim::{Intensity, Victim};
use super::kinds::{FaultChoice, FaultKind};
use super::sampler::Sampler;
use super::space::{ScenarioSpace, duration};

/// The load runs for this many seconds first, so that the checkers learn what works without faults.
pub(super) const WARM_UP: f64 = 0.5;
/// A crash precedes the end of an outage by this many seconds, so that it strikes first on a busy machine.
const CRASH_LEAD: f64 = 0.08;
/// A node that is back within this many seconds still gets the messages that were meant for its former self.
pub(super) const BRIEF_DOWNTIME: (f64, f64) = (0.001, CRASH_LEAD);
/// The mean time between two occurrences of an action, in seconds. Several must fit into one term.
const ACTION_PERIOD: (f64, f64) = (0.1, 0.5);

/// Draws the steps of one run. Times are in seconds.
pub(super) struct EpisodeGenerator<'a> {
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

impl<'a> EpisodeGenerator<'a> {
    pub(super) fn draw_kind(&mut self, class: FaultClass) -> Option<&'a FaultKind> {
        let kinds = &self.space.kinds;
        let weight = |kind: &FaultKind| {
            let is_eligible = kind.class == class && kind.is_combinable() && !kind.is_action;
            // A partition has many shapes and directions, and a loss of unsynced data includes a kill.
            let is_general = matches!(
                (kind.class, kind.scope),
                (_, FaultScope::Cut) | (FaultClass::Crash, FaultScope::Disks)
            );
            // Unlike an isolated leader, a paused one cannot step down in time.
            let deposes = self.space.failovers.median().is_some()
                && (kind.class, kind.scope) == (FaultClass::Outage, FaultScope::Nodes);
            f64::from(is_eligible)
                * kind.weight(true)
                * if is_general || deposes { 5.0 } else { 1.0 }
        };
        kinds.get(self.sampler.pick_index(
            &format!("{class:?}"),
            &Vec::from_iter(kinds.iter().map(weight)),
        )?)
    }

    pub(super) fn draw_choice(&mut self, kind: &'a FaultKind) -> Option<&'a FaultChoice> {
        kind.choices
            .choose_weighted(&mut self.sampler.rng, |choice| {
                usize::from(!choice.is_exclusive) * choice.victims.len().max(1)
            })
            .ok()
    }

    /// Slows all links throughout.
    pub(super) fn draw_lag(&mut self) -> Option<ScheduleStep> {
        let kinds =
            self.space.kinds.iter().filter(|kind| {
                (kind.class, kind.scope) == (FaultClass::Slowdown, FaultScope::Links)
            });
        let choice = self.draw_choice(kinds.max_by_key(|kind| kind.priority)?)?;
        let fault = self.draw_fault(choice, (&Victim::All, "both"));
        Some(self.postpone(step(fault, (WARM_UP, self.time))))
    }

    /// Moves a step past the time in which a new cluster accepts no writes, as before its first election.
    pub(super) fn postpone(&self, mut step: ScheduleStep) -> ScheduleStep {
        if let StepStart::At(start) = &mut step.start {
            start.0 += self.start;
        }
        step
    }

    /// Draws slowdowns, and one kind of fault for each of `classes`.
    pub(super) fn draw_steps(&mut self, classes: &[FaultClass]) -> Vec<ScheduleStep> {
        let mut strikes = Vec::from_iter(classes.iter().filter_map(|class| self.draw_kind(*class)));
        strikes.dedup_by(|a, b| a.name == b.name);
        let mut slowdowns = Vec::from_iter(
            [(); 2]
                .into_iter()
                .filter_map(|()| self.draw_kind(FaultClass::Slowdown)),
        );
        // Slowdowns can prevent elections, and then no leader is ever deposed.
        if self.space.failovers.median().is_some()
            && !strikes.is_empty()
            && self.sampler.one_in("full speed", 3)
        {
            slowdowns.clear();
        }
        let background = slowdowns.pop_if(|_| self.sampler.one_in("background", 2));
        // A fault ends an earlier one of its type.
        slowdowns.retain(|kind| background.is_none_or(|other| other.name != kind.name));
        slowdowns.dedup_by(|a, b| a.name == b.name);
        let mut steps = if classes.is_empty() {
            Vec::new()
        } else {
            self.draw_actions()
        };
        // Actions after the last fault can bring out its damage, such as a node that fails when it leads.
        let mut end = if !steps.is_empty() && self.sampler.one_in("early end", 2) {
            0.8 * self.time
        } else {
            self.time
        };
        if let Some(choice) = background.and_then(|kind| self.draw_choice(kind)) {
            let fault = self.draw_fault(choice, (&Victim::All, "both"));
            steps.push(step(fault, (WARM_UP, end)));
        }
        // Episodes are drawn backwards, so that the last one leaves no time for recovery.
        let pace = Pace {
            phase: self
                .sampler
                .log_uniform("phase", (self.horizon / 16.0, 0.6 * self.horizon)),
            has_pauses: self.sampler.one_in("pauses", 4),
        };
        while end > 2.0 * WARM_UP {
            end = self.draw_episode((&slowdowns, &strikes), (pace, end), &mut steps);
        }
        steps.into_iter().map(|step| self.postpone(step)).collect()
    }

    pub(super) fn draw_fault(&mut self, choice: &FaultChoice, aim: (&Victim, &str)) -> FaultPlan {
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
        if (choice.profile.class, choice.profile.scope) == (FaultClass::Slowdown, FaultScope::Links)
            && fault.options["shared"].is_null()
        {
            fault.options["shared"] = true.into();
        }
        fault
    }

    /// Adds the steps of an episode that ends at `end`, and returns its start.
    fn draw_episode(
        &mut self,
        (slowdowns, strikes): (&[&'a FaultKind], &[&'a FaultKind]),
        (pace, end): (Pace, f64),
        steps: &mut Vec<ScheduleStep>,
    ) -> f64 {
        let focus = self.draw_focus();
        let length = pace.phase * self.sampler.log_uniform("length", (0.5, 2.0));
        let mut start = end;
        // If the node's peers fail in turn, it is the only one that successive quorums have in common.
        let in_turn = match &focus.peers {
            Victim::Nodes(peers) if peers.len() > 1 && self.sampler.one_in("peers in turn", 3) => {
                &peers[..]
            }
            _ => &[],
        };
        let phases = self
            .sampler
            .rng
            .random_range(1..=3)
            .max(in_turn.len().min(2));
        for phase in 0..phases {
            let peer = in_turn
                .iter()
                .cycle()
                .nth(phase)
                .map(|peer| Victim::Nodes(vec![peer.clone()]));
            let mut struck = strikes.to_vec();
            struck.retain(|kind| match peer {
                Some(_) => kind.class != FaultClass::Crash || phase + 1 < phases,
                None => strikes.len() == 1 || !self.sampler.one_in("omitted", 4),
            });
            let has_crash = struck.iter().any(|kind| kind.class == FaultClass::Crash);
            let phase_end = start;
            start -= length + f64::from(has_crash) * 3.0 * self.space.startup;
            // The first phase of a run may be cut short.
            start = start.max(2.0 * WARM_UP).min(phase_end);
            for kind in struck.into_iter().filter(|_| start < phase_end) {
                steps.extend(self.draw_strike(kind, (&focus, peer.as_ref()), (start, phase_end)));
            }
        }
        if pace.has_pauses {
            // First the system recovers from the previous episode, and queues build up.
            start = (start - length.max(self.horizon / 8.0)).max(WARM_UP);
        }
        for kind in slowdowns {
            let Some(choice) = self.draw_choice(kind) else {
                continue;
            };
            let is_link = choice.profile.scope == FaultScope::Links;
            let victim = self.sampler.pick(
                "slowed",
                [
                    (&focus.node, 2.0),
                    (if is_link { &focus.link } else { &focus.peers }, 2.0),
                    (&Victim::All, 1.0),
                ],
            );
            let fault = self.draw_fault(choice, (victim, focus.directions[0]));
            steps.push(step(fault, (start, end)));
        }
        start
    }

    fn draw_focus(&mut self) -> Focus {
        let directions = self.sampler.pick(
            "direction",
            [
                (["in", "out"], 1.0),
                (["out", "in"], 1.0),
                (["both"; 2], 2.0),
            ],
        );
        let node = self
            .space
            .nodes
            .choose(&mut self.sampler.rng)
            .cloned()
            .unwrap_or_default();
        let peers = self.space.peers_of(&node);
        let link = (self.space.neighbours_of(&node))
            .choose(&mut self.sampler.rng)
            .map_or(Victim::Any, |peer| Victim::Link(node.clone(), peer.clone()));
        if self.space.has_leader && !self.sampler.one_in("any node", 3) {
            return Focus {
                node: Victim::Leader,
                peers: Victim::Followers,
                link: Victim::Leader,
                directions,
            };
        }
        Focus {
            node: Victim::Nodes(vec![node]),
            peers: Victim::Nodes(peers),
            link,
            directions,
        }
    }

    fn draw_strike(
        &mut self,
        kind: &'a FaultKind,
        (focus, peer): (&Focus, Option<&Victim>),
        (mut start, mut end): (f64, f64),
    ) -> Option<ScheduleStep> {
        let (choice, is_crash) = (self.draw_choice(kind)?, kind.class == FaultClass::Crash);
        let wide = f64::from(choice.profile.strikes_nodes() && self.space.may_lose_majority());
        let first_node = Victim::Nodes(choice.victims.iter().take(1).cloned().collect());
        let mut victim = self.sampler.pick(
            &kind.name,
            [
                (&focus.node, 4.0),
                (&focus.link, 1.0),
                (&Victim::Any, 3.0),
                (&focus.peers, wide / 2.0),
                (&Victim::All, wide),
            ],
        );
        if let Some(peer) = peer {
            victim = if is_crash { &focus.node } else { peer };
        }
        if is_crash && !self.space.may_lose_majority() {
            // A node that has restarted may still lack its data when the next one crashes.
            victim = &first_node;
        }
        if is_crash {
            start -= CRASH_LEAD;
            // A node that stays away is replaced.
            end -= 2.0 * self.space.startup + CRASH_LEAD;
            if !self.sampler.one_in("long downtime", 3) {
                end = start + self.sampler.log_uniform("downtime", BRIEF_DOWNTIME);
            }
        }
        Some(step(
            self.draw_fault(
                choice,
                (victim, peer.map_or(focus.directions[1], |_| "both")),
            ),
            (start, end),
        ))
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
            if self.sampler.rng.random_ratio(1, 3) {
                continue;
            }
            let (mut start, period) = (WARM_UP, self.sampler.log_uniform("period", ACTION_PERIOD));
            while start < self.time {
                steps.push(step(action.entry.clone(), (start, start)));
                start += period * self.sampler.rng.random_range(0.5..1.5);
            }
        }
        steps
    }
}

#[derive(Clone, Copy)]
struct Pace {
    /// The typical time between two changes of the faults.
    phase: f64,
    has_pauses: bool,
}

/// Where the faults of an episode meet.
struct Focus {
    node: Victim,
    peers: Victim,
    link: Victim,
    /// The direction of the node's links that is slow, and the one that is cut. Cutting only the slow
    /// direction would hide its late messages.
    directions: [&'static str; 2],
}

pub(super) fn step(fault: FaultPlan, (start, end): (f64, f64)) -> ScheduleStep {
    ScheduleStep {
        start: StepStart::At(duration(start)),
        hold: duration(end - start),
        act: StepAction::Drawn(fault),
    }
}
