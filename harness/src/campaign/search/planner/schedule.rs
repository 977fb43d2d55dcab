//! Draws schedules in which faults meet before the system has recovered, which random faults never do.
//!
//! ```text
//! reordering                ├───────────────────────────────────────┤
//! outage or crash           ├────────┤     ├────────┼─────┤    ├────┤
//! fault at an event             ├┤                 ├┤        ├──┤
//! transfer                   ├┤ ├┤  ├┤ ├┤├┤  ├┤ ├┤   ├┤ ├┤ ├┤  ├┤├┤
//! ```
//!
//! Rounds follow each other. Once the system was seen to replace its leader, they wait for that.
//! Slowdowns widen the windows of races, and actions repeat throughout.

use std::time::Duration;

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use tribunal_nemesis::faults::aim::NodeSelector;
use tribunal_nemesis::faults::network::Direction::{self, Both, In, Out};
use tribunal_nemesis::profile::FaultClass::{self, Crash, Outage, Slowdown};
use tribunal_nemesis::profile::FaultScope;
use tribunal_nemesis::schedule::{
    EventRole, FaultPlan, FaultSetting, ScheduleStep, StepEvent, SystemState, Victims,
};
use tribunal_results::history::times::REACTION_MAX;

use super::aim::{Intensity, Victim};
use super::kinds::{FaultChoice, FaultKind};
use super::rounds::{Aim, DRAWN_ROUNDS, Round, Theme};
use super::sampler::Sampler;
use super::space::{CALM_TIME, ScenarioSpace};
use super::trigger::Trigger;
use crate::campaign::shrink::start_time;
use crate::suite::HEADROOM;
use crate::suite::reactions::{BRIEF_HOLD, in_millis, step};

/// A node that is back this soon still gets the messages that were meant for its former self.
const BRIEF_DOWNTIME: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(80)];
/// The mean time between two occurrences of an action. Several must fit into one term.
const ACTION_PERIOD: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(500)];

/// Draws the steps of one run.
pub(super) struct ScheduleGenerator<'a> {
    pub(super) space: &'a ScenarioSpace<'a>,
    pub(super) sampler: &'a mut Sampler,
    /// How long the load runs before the system accepts writes.
    pub(super) start: Duration,
    /// How long the load lasts from then on, without the waits of the rounds so far.
    pub(super) time: Duration,
    /// How long a fault may last, unless it waits for the system.
    pub(super) horizon: Duration,
    /// How long the system takes to replace a node, as far as is known.
    pub(super) failover: Duration,
    /// How long a client or a peer waits for a node.
    pub(super) timeout: Duration,
    /// If set, local delays and brief outages last this long, which is near one of the system's timeouts.
    pub(super) exact: Option<Duration>,
}

/// A row of the table, with the kinds of its faults.
struct RoundKinds<'a> {
    aim: Aim,
    coarse: Option<&'a FaultKind>,
    precise: Option<(Trigger, &'a FaultKind)>,
}

/// Where the faults of a round meet.
struct Focus {
    node: Victim,
    peers: Victim,
    link: Victim,
    /// The direction of the node's links that is slow, and the one that is cut. Cutting only the slow
    /// direction would hide its late messages.
    directions: [Direction; 2],
}

impl<'a> ScheduleGenerator<'a> {
    pub(super) fn draw(&mut self, theme: Theme) -> Vec<ScheduleStep> {
        let (mut steps, mut slowdowns, mut end) = (Vec::new(), Vec::new(), self.time);
        let (classes, lengths): (&[FaultClass], _) = match theme {
            Theme::Strikes => {
                steps = self.draw_actions();
                // Actions after the last fault can bring out its damage, such as a node that fails when it leads.
                if !steps.is_empty() && self.sampler.one_in("early end", 2) {
                    end -= end / 5;
                }
                // Slowdowns can prevent elections, and then no leader is ever deposed.
                if !self.space.has_leader || self.sampler.one_in("slowed", 2) {
                    slowdowns = self.draw_slowdowns(end, &mut steps);
                }
                (
                    &[Outage, Outage, Crash],
                    [self.horizon / 16, self.horizon / 2],
                )
            }
            Theme::CatchUps => (&[Outage, Crash], [self.horizon / 2, self.horizon]),
            Theme::Failovers => (&[], [self.space.lease.unwrap_or_default() * 3 / 2; 2]),
            Theme::Retries => {
                steps.extend(self.draw_lag());
                // More frequent resets would let too few requests succeed.
                let longest = self.timeout.max(2 * ACTION_PERIOD[0]) * 4 / 5;
                (&[], [longest / 2, longest])
            }
            Theme::Slowdowns => {
                slowdowns = self.draw_slowdowns(end, &mut steps);
                (&[], [self.horizon / 8, self.horizon])
            }
        };
        let kinds = self.draw_kinds(classes);
        // A delay must last for several round trips.
        let exact_length =
            self.exact.unwrap_or_default() * if slowdowns.is_empty() { 1 } else { 2 };
        let length =
            (self.draw_duration(&format!("length of {theme:?}"), lengths)).max(exact_length);
        steps.extend(self.draw_rounds(theme, length.max(BRIEF_HOLD), &kinds, &slowdowns, end));
        steps.retain(|step| start_time(step) <= self.start + self.time);
        steps
    }

    fn draw_duration(&mut self, topic: &str, range: [Duration; 2]) -> Duration {
        let range = range.map(|it| in_millis(it).0.as_secs_f64());
        Duration::from_secs_f64(self.sampler.draw_seconds(topic, range.into()))
    }

    /// Slows all links throughout.
    pub(super) fn draw_lag(&mut self) -> Option<ScheduleStep> {
        let kinds = self.space.kinds.iter();
        let kinds = kinds.filter(|kind| (kind.class, kind.scope) == (Slowdown, FaultScope::Links));
        let kind = kinds.max_by_key(|kind| kind.priority)?;
        self.draw_step(kind, &Victim::All, Both, (CALM_TIME, self.time))
    }

    /// Schedules faults that provoke their own events one after another, each for `length`.
    /// The time before them shows the system's periodic messages, whose periods grow with its timeouts.
    pub(super) fn repeat_without_pause(
        &self,
        entries: &[FaultPlan],
        length: Duration,
    ) -> Vec<ScheduleStep> {
        let first = (length * 3 / 2).min(self.time / 4).max(3 * CALM_TIME);
        let starts = (0..).map(|number| first + length * number);
        let turns = starts
            .take_while(|start| *start < self.time)
            .zip(entries.iter().cycle());
        turns
            .map(|(start, entry)| self.step(entry.clone(), (start, start + length)))
            .collect()
    }

    /// Restarts all nodes from their disks when the other faults are over, and then deposes each leader, so
    /// that hidden damage shows. Also returns how long that takes.
    pub(super) fn draw_inspection(&mut self) -> (Vec<ScheduleStep>, Duration) {
        // The system first serves again, so that it has fresh updates to lose.
        let (mut steps, mut start) = (Vec::new(), self.time + self.failover);
        let terms = usize::from(self.space.has_leader) * (self.space.nodes.len() - 1);
        let depositions =
            std::iter::repeat_n((Outage, Victim::Leader, self.failover * 3 / 2), terms);
        for (class, victim, hold) in [(Crash, Victim::All, Duration::ZERO)]
            .into_iter()
            .chain(depositions)
        {
            if let Some(kind) = self.draw_kind(class) {
                steps.extend(self.draw_step(kind, &victim, Both, (start, start + hold)));
                start += hold + self.failover + self.restart_time([kind]);
            }
        }
        (steps, start - self.time)
    }

    /// Draws the next round from the `kinds` of its run.
    fn draw_row(&mut self, theme: Theme, kinds: &[&'a FaultKind]) -> RoundKinds<'a> {
        let rows = DRAWN_ROUNDS.map(|(of, aim, trigger, weights)| {
            let applies = of == theme && trigger.is_none_or(|it| it.is_possible(self.space));
            let weight = u8::from(applies) * weights[usize::from(self.space.has_leader)];
            ((aim, trigger), f64::from(weight))
        });
        let (aim, trigger) = self.sampler.pick(&format!("{theme:?}"), rows);
        let Some(trigger) = trigger else {
            let coarse = match aim {
                // A short search has only a few such rounds, so each draws its own fault.
                Aim::Leader => self.draw_kind(Outage).or_else(|| self.draw_kind(Crash)),
                Aim::Connections => self.space.find_reset(),
                _ => None,
            };
            return RoundKinds {
                aim,
                coarse,
                precise: None,
            };
        };
        let classes = trigger.draw_classes(self.sampler);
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
            let is_repeat = |other: &FaultKind| {
                (trigger.is_timed() || trigger == Trigger::CutOff) && kind.name == other.name
            };
            !coarse.is_some_and(|other| kind.conflicts_with(other) || is_repeat(other))
        });
        let precise = prefer(&kinds, classes.1).map(|kind| (trigger, kind));
        RoundKinds {
            aim,
            coarse,
            precise,
        }
    }

    /// How long a round lasts with this `failover`, and how long the system may then recover.
    fn draw_times(
        &mut self,
        row: &RoundKinds<'a>,
        length: Duration,
        failover: Duration,
    ) -> [Duration; 2] {
        let (length, terms) = match (row.aim, row.precise) {
            // The node catches up, is struck, and catches up again under the same leader.
            (Aim::OneNode, _) => (length.max(failover), 2),
            (Aim::Leader, None) => (length + failover, 1),
            (Aim::Leader, _) => (length.max(failover), self.sampler.one_in("pause", 3).into()),
            _ => (
                length,
                u32::from(row.precise.is_some() && self.sampler.one_in("pause", 3)),
            ),
        };
        let restart = self.restart_time(row.coarse.into_iter().chain(row.precise.map(|it| it.1)));
        let mut times = [length, self.failover * terms]
            .map(|it| it.mul_f64(self.sampler.rng.random_range(1.0..1.5)));
        times[usize::from(terms > 0)] += restart;
        times
    }

    /// The last round may leave no time for recovery.
    fn draw_rounds(
        &mut self,
        theme: Theme,
        usual: Duration,
        kinds: &[&'a FaultKind],
        slowdowns: &[&'a FaultKind],
        mut end: Duration,
    ) -> Vec<ScheduleStep> {
        let (mut steps, mut at, mut has_rested) = (Vec::new(), 2 * CALM_TIME, true);
        while at + BRIEF_HOLD < end {
            let row = self.draw_row(theme, kinds);
            let focus = self.draw_focus(row.aim);
            let coarse = row
                .coarse
                .and_then(|kind| self.draw_strike(kind, &focus, row.aim));
            let reaction = (coarse
                .as_ref()
                .filter(|it| row.aim == Aim::Leader && strikes_leader(it)))
            .and_then(|it| self.space.failovers.expect_reaction(it.fault_type()))
            .filter(|time| at + *time < end);
            let [length, rest] = self.draw_times(&row, usual, reaction.unwrap_or(self.failover));
            let (length, wait) = (length.min(end - at), reaction.unwrap_or_default());
            let mut round = Round {
                precise: self.draw_precise(&row, coarse.as_ref(), &focus, length),
                patience: reaction.map(|time| (time * HEADROOM).min(REACTION_MAX)),
                hold: match (row.aim, row.coarse) {
                    (Aim::Anywhere, Some(kind)) => self.draw_hold(kind, length),
                    (Aim::Connections, _) => BRIEF_HOLD,
                    _ => length.saturating_sub(wait),
                },
                coarse,
            };
            if let Some((fault, limit)) = round.coarse.as_mut().zip(round.patience)
                && (has_rested || self.space.reacts_slowly())
            {
                let within = Some(in_millis(limit + 2 * CALM_TIME));
                fault.set_event(
                    EventRole::Await,
                    &StepEvent::reaching(SystemState::Serves, within),
                );
            }
            steps.extend(round.into_steps(self.start + at));
            // Queues build up before the faults strike.
            let slow_from = at.saturating_sub(usual / 2).max(CALM_TIME);
            for kind in slowdowns {
                steps.extend(self.draw_local_slowdown(
                    kind,
                    &focus,
                    (slow_from, slow_from + length + rest),
                ));
            }
            (at, has_rested) = (at + length.saturating_sub(wait) + rest, !rest.is_zero());
            (end, self.time) = (end - wait, self.time - wait);
        }
        steps
    }

    fn draw_precise(
        &mut self,
        row: &RoundKinds<'a>,
        coarse: Option<&FaultPlan>,
        focus: &Focus,
        length: Duration,
    ) -> Option<(Trigger, FaultPlan, Duration)> {
        let (trigger, kind) = row.precise?;
        let fault = if trigger.is_timed() {
            self.draw_strike(kind, focus, row.aim)?
        } else {
            let choice = self.draw_choice(kind)?;
            let fault = self.draw_fault(choice, &Victim::Any, focus.directions[1]);
            trigger.attach_to(&fault, choice, coarse, &focus.node, self.sampler)?
        };
        let longest = match (trigger, row.aim) {
            // The leader is back before its links are.
            (Trigger::CutOff, _) => length * 4 / 5,
            // The next round needs this node for a majority.
            (_, Aim::OneNode) => self.failover,
            _ => length,
        };
        Some((trigger, fault, self.draw_hold(kind, longest)))
    }

    /// How long a round must wait for the nodes that these faults restart.
    fn restart_time(&self, kinds: impl IntoIterator<Item = &'a FaultKind>) -> Duration {
        let has_crash = kinds.into_iter().any(|kind| kind.class == Crash);
        Duration::from_secs_f64(f64::from(has_crash) * 2.0 * self.space.startup)
    }

    fn draw_hold(&mut self, kind: &FaultKind, length: Duration) -> Duration {
        if kind.class == Crash && !self.sampler.one_in("long downtime", 3) {
            self.draw_duration("downtime", BRIEF_DOWNTIME)
        } else if let Some(exact) = self.exact.filter(|_| kind.class == Outage) {
            exact.min(length)
        } else {
            length
                .saturating_sub(self.restart_time([kind]))
                .max(length / 4)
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
    fn draw_slowdowns(
        &mut self,
        end: Duration,
        steps: &mut Vec<ScheduleStep>,
    ) -> Vec<&'a FaultKind> {
        let mut kinds = self.draw_kinds(&[Slowdown; 2]);
        // A fault ends an earlier one of its type.
        kinds.dedup_by(|a, b| a.name == b.name);
        if let Some(kind) = kinds.pop_if(|_| self.sampler.one_in("background", 2)) {
            steps.extend(self.draw_step(kind, &Victim::All, Both, (CALM_TIME, end)));
        }
        kinds
    }

    fn draw_local_slowdown(
        &mut self,
        kind: &'a FaultKind,
        focus: &Focus,
        span: (Duration, Duration),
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
        self.draw_step(kind, victim, focus.directions[0], span)
    }

    fn draw_focus(&mut self, aim: Aim) -> Focus {
        let one_way = f64::from(aim == Aim::Anywhere);
        let directions = self.sampler.pick(
            "direction",
            [([Both; 2], 2.0), ([In, Out], one_way), ([Out, In], one_way)],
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
        } else if aim == Aim::Connections {
            &Victim::All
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
        Some(self.draw_fault(choice, victim, focus.directions[1]))
    }

    fn draw_fault(
        &mut self,
        choice: &FaultChoice,
        victim: &Victim,
        direction: Direction,
    ) -> FaultPlan {
        // If all nodes are slow, operations and elections of several round trips must still succeed.
        let limit = self.timeout.as_secs_f64() / if *victim == Victim::All { 8.0 } else { 1.5 };
        let latency = self.sampler.log_uniform(
            "latency",
            (
                limit / if *victim == Victim::All { 5.0 } else { 12.0 },
                limit,
            ),
        );
        let mut fault = choice.draw(
            victim,
            direction,
            Intensity {
                latency,
                timeout: self.horizon.as_secs_f64(),
                exact: self.exact.filter(|_| *victim != Victim::All),
            },
            self.sampler,
        );
        if (choice.profile.class, choice.profile.scope) == (Slowdown, FaultScope::Links) {
            fault.set_default(FaultSetting::Shared(true));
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
                steps.extend(self.repeat_briefly(&action.entry));
            }
        }
        steps
    }

    fn repeat_briefly(&mut self, fault: &FaultPlan) -> Vec<ScheduleStep> {
        let period = self.draw_duration("period", ACTION_PERIOD);
        let (mut steps, mut start) = (Vec::new(), CALM_TIME);
        while start < self.time {
            steps.push(self.step(fault.clone(), (start, start + BRIEF_HOLD)));
            start += period.mul_f64(self.sampler.rng.random_range(0.5..1.5));
        }
        steps
    }

    fn draw_step(
        &mut self,
        kind: &'a FaultKind,
        victim: &Victim,
        direction: Direction,
        span: (Duration, Duration),
    ) -> Option<ScheduleStep> {
        let choice = self.draw_choice(kind)?;
        let fault = self.draw_fault(choice, victim, direction);
        Some(self.step(fault, span))
    }

    /// Times count from when a new cluster accepts writes, as after its first election.
    fn step(&self, fault: FaultPlan, (start, end): (Duration, Duration)) -> ScheduleStep {
        step(fault, self.start + start, end.saturating_sub(start))
    }
}

fn strikes_leader(fault: &FaultPlan) -> bool {
    [
        Victims::Nodes(NodeSelector::Leader),
        Victims::IsolatedLeaders,
    ]
    .contains(&fault.victims())
}
