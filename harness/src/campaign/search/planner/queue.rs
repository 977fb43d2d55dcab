//! The order in which the kinds of runs are due.

use std::collections::VecDeque;

use super::generator::ScenarioGenerator;
use super::reactions::ReactionPlanner;
use super::run_kinds::{CHANCE_TURNS, OVERTAKING, RUN_KINDS, RunKind, Turn};
use crate::campaign::scenario::Scenario;

/// Overtaking needs hundreds of tries in many light runs at once, whose timing a heavy run beside them
/// would spoil. So it gets turns of this length to itself, in seconds, with four times as long between them.
const OVERTAKING_TURN: f64 = 120.0;

impl RunKind {
    fn try_draw(
        &self,
        generator: &mut ScenarioGenerator<'_>,
        reactions: &mut ReactionPlanner,
    ) -> Option<Scenario> {
        (self.applies_to)(&generator.space).then(|| (self.draw)(generator, reactions))?
    }
}

pub(super) struct DrawnRun {
    pub(super) kind: &'static str,
    pub(super) scenario: Scenario,
}

pub(super) struct RunQueue {
    /// `None` leaves the choice to the weights.
    due: VecDeque<(Option<&'static RunKind>, Turn)>,
    pub(super) reactions: ReactionPlanner,
    /// The time that will be left when the next turn of overtaking begins.
    next_turn: Option<f64>,
    /// The names of the kinds that have had a run, in the order of their first ones.
    pub(super) tried: Vec<&'static str>,
}

impl RunQueue {
    pub(super) fn new() -> Self {
        let turns = RUN_KINDS
            .iter()
            .flat_map(|kind| kind.turns.iter().map(move |turn| (Some(kind), *turn)));
        let mut due = Vec::from_iter(turns.chain(CHANCE_TURNS.map(|turn| (None, turn))));
        due.sort_by_key(|(_, Turn::Once(stage) | Turn::Recurring(stage))| *stage);
        Self {
            due: due.into(),
            reactions: ReactionPlanner::default(),
            next_turn: None,
            tried: Vec::new(),
        }
    }

    /// Names the reported kinds that could have a run now, but have had none.
    pub(super) fn list_missed(&self, generator: &mut ScenarioGenerator<'_>) -> Vec<&'static str> {
        let mut reactions = ReactionPlanner::default();
        let missed = RUN_KINDS.iter().filter(|kind| {
            kind.is_reported
                && !self.tried.contains(&kind.name)
                && kind.try_draw(generator, &mut reactions).is_some()
        });
        missed.map(|kind| kind.name).collect()
    }

    fn draw(&mut self, kind: &RunKind, generator: &mut ScenarioGenerator<'_>) -> Option<DrawnRun> {
        let scenario = kind.try_draw(generator, &mut self.reactions)?;
        if !self.tried.contains(&kind.name) {
            self.tried.push(kind.name);
        }
        Some(DrawnRun {
            kind: kind.name,
            scenario,
        })
    }

    /// `None` if the next run is left to chance.
    pub(super) fn draw_due(&mut self, generator: &mut ScenarioGenerator<'_>) -> Option<DrawnRun> {
        if self.is_overtaking_due(generator)
            && let Some(scenario) = self.draw(&OVERTAKING, generator)
        {
            return Some(scenario);
        }
        let (index, scenario) = (0..self.due.len()).find_map(|index| match self.due[index].0 {
            Some(kind) => Some((index, Some(self.draw(kind, generator)?))),
            None => Some((index, None)),
        })?;
        let entry = self.due.remove(index);
        self.due
            .extend(entry.filter(|(_, turn)| matches!(turn, Turn::Recurring(_))));
        scenario
    }

    fn is_overtaking_due(
        &mut self,
        ScenarioGenerator {
            space, time_left, ..
        }: &ScenarioGenerator<'_>,
    ) -> bool {
        let turn = self
            .next_turn
            .get_or_insert(time_left - 0.75 * OVERTAKING_TURN);
        if *time_left < *turn - OVERTAKING_TURN {
            *turn -= 5.0 * OVERTAKING_TURN;
        }
        let is_promising =
            |it: usize| space.kinds[it].has_effect() || space.kinds[it].run_count < 2;
        *time_left <= *turn
            && *turn > OVERTAKING_TURN
            && space.has_leader
            && !space.reacts_slowly()
            && space.find_overtaking().is_some_and(is_promising)
    }

    pub(super) fn draw_weighted(&mut self, generator: &mut ScenarioGenerator<'_>) -> DrawnRun {
        let space = &generator.space;
        let weights = RUN_KINDS.each_ref().map(|kind| {
            let weight = match (space.has_leader, space.is_replicated()) {
                _ if !(kind.applies_to)(space) => 0.0,
                (true, _) => kind.weights.with_leader,
                (false, true) => kind.weights.without_leader,
                (false, false) => kind.weights.one_server,
            };
            (kind, weight * (kind.promise)(space))
        });
        let kind = generator.sampler.pick("kind of run", weights);
        self.draw(kind, generator).unwrap_or_else(|| DrawnRun {
            kind: "random faults",
            scenario: generator.draw_sequential(),
        })
    }
}
