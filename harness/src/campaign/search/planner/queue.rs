//! The order in which the kinds of runs are due.
//!
//! The next run is of the kind that is furthest behind its share of the time. While the runs of a kind show
//! nothing new, their time counts several times, and their parameters are drawn from wider ranges.

use std::time::Duration;

use super::generator::{ScenarioGenerator, TIME};
use super::reactions::ReactionPlanner;
use super::run_kinds::{FIRST_TURNS, OVERTAKING, RANDOM_FAULTS, RUN_KINDS, RunKind};
use crate::campaign::scenario::Scenario;

/// Overtaking needs hundreds of tries in many light runs at once, whose timing a heavy run beside them
/// would spoil. So it gets turns of this length to itself, in seconds, with four times as long between them.
const OVERTAKING_TURN: f64 = 120.0;
/// After this many runs without anything new, a kind loses no more time. A rare race needs many equal runs.
const STALE_RUNS_MAX: u32 = 3;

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

/// What a kind of run has had so far.
struct Account {
    kind: &'static RunKind,
    has_started: bool,
    has_finished_run: bool,
    /// The seconds of its runs, each multiplied by one more than `stale_runs` was at its start.
    charged: f64,
    /// The number of its last runs that have shown no new behaviour.
    stale_runs: u32,
}

pub(super) struct RunQueue {
    accounts: Vec<Account>,
    pub(super) reactions: ReactionPlanner,
    /// The time that will be left when the next turn of overtaking begins.
    next_turn: Option<f64>,
}

impl RunQueue {
    pub(super) fn new() -> Self {
        let accounts = RUN_KINDS.iter().map(|kind| Account {
            kind,
            has_started: false,
            has_finished_run: false,
            charged: 0.0,
            stale_runs: 0,
        });
        Self {
            accounts: accounts.collect(),
            reactions: ReactionPlanner::default(),
            next_turn: None,
        }
    }

    /// Names the reported kinds that could have a run now, but have finished none.
    pub(super) fn list_missed(&self, generator: &mut ScenarioGenerator<'_>) -> Vec<&'static str> {
        let mut reactions = ReactionPlanner::default();
        let missed = self.accounts.iter().filter(|account| {
            account.kind.is_reported
                && !account.has_finished_run
                && account.kind.try_draw(generator, &mut reactions).is_some()
        });
        missed.map(|account| account.kind.name).collect()
    }

    /// Learns from a finished run, which has lasted `overtime` longer than its planned load.
    pub(super) fn record_run(&mut self, kind: &str, overtime: Duration, is_novel: bool) {
        let mut accounts = self.accounts.iter_mut();
        if let Some(account) = accounts.find(|account| account.kind.name == kind) {
            account.has_finished_run = true;
            account.charged += overtime.as_secs_f64();
            // That one fault has shown nothing new says nothing about the untried ones.
            account.stale_runs = if is_novel || kind == FIRST_TURNS {
                0
            } else {
                STALE_RUNS_MAX.min(account.stale_runs + 1)
            };
        }
    }

    pub(super) fn draw(&mut self, generator: &mut ScenarioGenerator<'_>) -> DrawnRun {
        let has_turn = self.is_overtaking_due(generator);
        // Half a run in advance makes the kinds with large shares begin.
        let find_backlog = |account: &Account| match account.kind.name {
            OVERTAKING if has_turn => 0.0,
            _ => (account.charged + TIME.1 / 2.0) / (account.kind.share)(&generator.space),
        };
        let is_open = |account: &&mut Account| !account.has_started || !account.kind.is_once;
        let mut due = Vec::from_iter(self.accounts.iter_mut().filter(is_open));
        due.sort_by(|first, second| find_backlog(first).total_cmp(&find_backlog(second)));
        for account in due {
            generator.sampler.widening = 1.0 + f64::from(account.stale_runs) / 3.0;
            if let Some(scenario) = account.kind.try_draw(generator, &mut self.reactions) {
                let seconds = scenario.load.map_or(0.0, |load| load.time.0.as_secs_f64());
                account.has_started = true;
                account.charged += seconds * f64::from(1 + account.stale_runs);
                let kind = account.kind.name;
                return DrawnRun { kind, scenario };
            }
        }
        DrawnRun {
            kind: RANDOM_FAULTS,
            scenario: generator.draw_sequential(|_| true),
        }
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
}
