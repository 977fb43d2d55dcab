//! The kinds of runs: when each applies, how it is drawn, and how often.

use tribunal_targets::target::uses::ClientUse;

use self::Turn::{Once, Recurring};
use super::generator::{ScenarioGenerator, TIME};
use super::kinds::FaultKind;
use super::reactions::ReactionPlanner;
use super::rounds::Theme;
use super::space::ScenarioSpace;
use crate::campaign::scenario::Scenario;
use crate::suite::plan::WorkloadType;

/// A place in the queue, by its stage. Within a stage, the kinds follow the order of [`RUN_KINDS`].
#[derive(Clone, Copy)]
pub(super) enum Turn {
    Once(u8),
    /// It returns to the end of the queue.
    Recurring(u8),
}

/// The weights of a kind among the runs that are left to chance. Replicas survive single faults; their bugs
/// lie in unfinished recoveries.
pub(super) struct Weights {
    pub(super) one_server: f64,
    pub(super) without_leader: f64,
    pub(super) with_leader: f64,
}

pub(super) struct RunKind {
    pub(super) name: &'static str,
    /// Whether a search reports that it has had no such run. The list of tested faults cannot vouch for it.
    pub(super) is_reported: bool,
    /// A turn waits until this holds.
    pub(super) applies_to: fn(&ScenarioSpace<'_>) -> bool,
    /// `None` if the run does not fit into the time, or the suite excludes its faults.
    pub(super) draw: fn(&mut ScenarioGenerator<'_>, &mut ReactionPlanner) -> Option<Scenario>,
    pub(super) turns: &'static [Turn],
    pub(super) weights: Weights,
    /// Scales the weight by what runs have shown, such as that its fault has no effect.
    pub(super) promise: fn(&ScenarioSpace<'_>) -> f64,
}

/// The stages that end with a run which is left to chance.
pub(super) const CHANCE_TURNS: [Turn; 2] = [Recurring(3), Recurring(4)];

const DEFAULT: RunKind = RunKind {
    name: "",
    is_reported: false,
    applies_to: |_| true,
    draw: |generator, _| Some(generator.draw_sequential()),
    turns: &[],
    weights: Weights {
        one_server: 0.0,
        without_leader: 0.0,
        with_leader: 0.0,
    },
    promise: |_| 1.0,
};

/// It also has turns of its own, by the clock.
pub(super) const OVERTAKING: RunKind = RunKind {
    name: "overtaking messages",
    applies_to: |space| space.may_strike_anywhere() && space.find_overtaking().is_some(),
    // A shorter run would end before it has learned the kinds of messages.
    draw: |generator, _| {
        let kind = (generator.space.find_overtaking()).filter(|_| generator.time_left >= TIME.1)?;
        Some(generator.draw_overtaking(kind))
    },
    weights: Weights {
        one_server: 0.0,
        without_leader: 0.06,
        with_leader: 0.15,
    },
    promise: |space| (space.find_overtaking()).map_or(0.0, |it| space.kinds[it].success().powi(2)),
    ..DEFAULT
};

pub(super) static RUN_KINDS: [RunKind; 27] = [
    RunKind {
        name: "a high load",
        applies_to: |space| space.original.origin.is_auto,
        draw: |generator, _| Some(generator.stress()),
        turns: &[Once(0)],
        ..DEFAULT
    },
    RunKind {
        name: "uses of the client",
        applies_to: |space| {
            space.original.origin.is_auto && !space.original.client_uses().is_empty()
        },
        draw: |generator, _| Some(generator.draw_calm_uses()),
        turns: &[Recurring(0)],
        ..DEFAULT
    },
    RunKind {
        name: "slow replies",
        applies_to: |space| {
            space.may_schedule() && space.original.client_uses().has(ClientUse::Cancel)
        },
        draw: |generator, _| generator.draw_slow_replies(),
        turns: &[Recurring(0)],
        ..DEFAULT
    },
    RunKind {
        name: "faults of holders and waiters",
        // Otherwise the fixed rounds come first, and strike holders, too.
        applies_to: |space| {
            space.may_await_reactions()
                && (space.original.has_only_ready_made_servers()
                    || space.original.strikes_waiters())
        },
        draw: |generator, _| generator.draw_struck_clients(),
        turns: &[Once(0)],
        ..DEFAULT
    },
    RunKind {
        name: "replies after a timeout",
        is_reported: true,
        applies_to: |space| {
            space.may_schedule() && space.original.client_uses().has(ClientUse::Reuse)
        },
        draw: |generator, _| generator.draw_late_replies(),
        turns: &[Once(0)],
        ..DEFAULT
    },
    RunKind {
        name: "outages of the clients' link",
        applies_to: |space| space.may_schedule() && space.original.has_only_ready_made_servers(),
        draw: |generator, _| generator.draw_client_link_outages(),
        turns: &[Once(0)],
        ..DEFAULT
    },
    RunKind {
        name: "a feed that is idle across a fault",
        is_reported: true,
        applies_to: |space| {
            space.may_schedule() && space.original.workload.kind() == WorkloadType::Watch
        },
        draw: |generator, _| generator.draw_idle_feed(),
        turns: &[Once(0)],
        ..DEFAULT
    },
    RunKind {
        name: "a round that measures the system's timers",
        applies_to: |space| space.may_await_reactions(),
        draw: |generator, reactions| generator.draw_fixed_round(reactions),
        turns: &[Recurring(0), Recurring(1)],
        ..DEFAULT
    },
    RunKind {
        name: "plain faults",
        applies_to: |space| space.may_schedule(),
        draw: |generator, _| generator.draw_plain_faults(),
        turns: &[Once(0), Once(1), Once(2)],
        ..DEFAULT
    },
    RunKind {
        name: "a listed fault",
        applies_to: |space| {
            space.original.origin.is_auto && space.kinds.iter().any(FaultKind::needs_own_run)
        },
        turns: &[Once(0), Once(1), Recurring(2)],
        ..DEFAULT
    },
    RunKind {
        name: "late messages to a deposed leader",
        is_reported: true,
        applies_to: |space| {
            (space.has_leader || space.has_primary())
                && space.may_schedule()
                && space.expect_failover().is_some()
        },
        draw: |generator, _| generator.draw_late_messages(),
        turns: &[Recurring(1)],
        weights: Weights {
            one_server: 0.0,
            without_leader: 0.0,
            with_leader: 0.3,
        },
        ..DEFAULT
    },
    RunKind {
        name: "an operator's work during faults",
        is_reported: true,
        applies_to: |space| space.has_operator_rounds(),
        draw: |generator, _| generator.draw_operator_rounds(),
        turns: &[Recurring(0), Recurring(1), Recurring(2)],
        weights: Weights {
            one_server: 0.3,
            without_leader: 1.0,
            with_leader: 3.0,
        },
        ..DEFAULT
    },
    RunKind {
        name: "another failover of a slow system",
        applies_to: |space| space.may_await_reactions() && space.is_slow(),
        draw: |generator, reactions| {
            (reactions.needs_failovers()).then(|| generator.draw_fixed_round(reactions))?
        },
        turns: &[Recurring(1)],
        ..DEFAULT
    },
    RunKind {
        name: "restarts under locks",
        applies_to: |space| space.may_await_reactions(),
        draw: |generator, _| generator.draw_restarts_under_locks(),
        turns: &[Once(1)],
        ..DEFAULT
    },
    RunKind {
        name: "faults of a new class",
        // A slow system has too few runs to leave the points of aimed faults to chance.
        applies_to: |space| space.is_slow() || !space.list_overdue_kinds().is_empty(),
        turns: &[Recurring(1), Once(3), Once(4)],
        ..DEFAULT
    },
    RunKind {
        name: "a partition that follows the leader",
        is_reported: true,
        applies_to: |space| {
            space.has_leader && space.may_schedule() && space.expect_failover().is_some()
        },
        draw: |generator, _| generator.draw_relay(),
        turns: &[Recurring(1), Once(2)],
        ..DEFAULT
    },
    RunKind {
        name: "failovers under leases",
        applies_to: |space| {
            space.may_strike_anywhere()
                && space.lease.is_some()
                && (space.has_leader || space.has_primary())
        },
        draw: |generator, _| Some(generator.draw_rounds(Theme::Failovers)),
        turns: &[Recurring(2)],
        ..DEFAULT
    },
    RunKind {
        name: "truncated replies",
        is_reported: true,
        applies_to: |space| {
            space.may_schedule()
                && space.original.shape().client.has_adapter
                && !space.original.takes_locks()
        },
        draw: |generator, _| generator.draw_cut_replies(),
        turns: &[Once(2)],
        ..DEFAULT
    },
    RunKind {
        name: "brief power failures",
        is_reported: true,
        applies_to: |space| space.may_strike_anywhere() && space.has_files() && !space.is_slow(),
        draw: |generator, _| generator.draw_brief_power_failures(),
        turns: &[Once(3)],
        weights: Weights {
            one_server: 0.0,
            without_leader: 0.1,
            with_leader: 0.5,
        },
        ..DEFAULT
    },
    RunKind {
        name: "a stalled disk",
        is_reported: true,
        applies_to: |space| space.may_schedule() && space.has_files() && space.has_finished_run,
        // The stall must outlast a failover.
        draw: |generator, reactions| {
            (!reactions.is_measuring_failover(&generator.space))
                .then(|| generator.draw_stuck_disk())?
        },
        turns: &[Once(4)],
        weights: Weights {
            one_server: 0.01,
            without_leader: 0.02,
            with_leader: 0.05,
        },
        // Leases give it more ways to do harm.
        promise: |space| if space.lease.is_some() { 20.0 } else { 1.0 },
    },
    RunKind {
        name: "a long absence",
        applies_to: |space| {
            space.may_await_reactions()
                && space.is_replicated()
                && !space.original.takes_locks()
                && space.has_finished_run
        },
        draw: |generator, _| generator.draw_long_absence(),
        // Its load leaves no processor to other runs, so the cheaper ones go first.
        turns: &[Once(5)],
        weights: Weights {
            one_server: 0.0,
            without_leader: 0.01,
            with_leader: 0.1,
        },
        ..DEFAULT
    },
    RunKind {
        name: "random faults",
        weights: Weights {
            one_server: 1.0,
            without_leader: 1.0,
            with_leader: 1.0,
        },
        ..DEFAULT
    },
    RunKind {
        name: "faults that meet",
        applies_to: |space| {
            space.can_combine(false) && (space.original.origin.is_auto || space.nodes.len() > 2)
        },
        draw: |generator, _| Some(generator.draw_rounds(Theme::Strikes)),
        weights: Weights {
            one_server: 0.15,
            without_leader: 1.6,
            with_leader: 3.0,
        },
        ..DEFAULT
    },
    RunKind {
        name: "faults during catch-ups",
        applies_to: |space| space.may_strike_anywhere() && space.can_combine(false),
        draw: |generator, _| Some(generator.draw_rounds(Theme::CatchUps)),
        weights: Weights {
            one_server: 0.0,
            without_leader: 0.2,
            with_leader: 1.3,
        },
        ..DEFAULT
    },
    RunKind {
        name: "retries",
        applies_to: |space| space.may_strike_anywhere() && space.find_reset().is_some(),
        draw: |generator, _| Some(generator.draw_rounds(Theme::Retries)),
        weights: Weights {
            one_server: 0.0,
            without_leader: 0.2,
            with_leader: 0.7,
        },
        promise: |space| space.find_reset().map_or(0.0, FaultKind::success),
        ..DEFAULT
    },
    RunKind {
        name: "slowdowns",
        applies_to: |space| space.can_combine(true),
        draw: |generator, _| Some(generator.draw_rounds(Theme::Slowdowns)),
        weights: Weights {
            one_server: 0.02,
            without_leader: 0.2,
            with_leader: 0.2,
        },
        ..DEFAULT
    },
    OVERTAKING,
];
