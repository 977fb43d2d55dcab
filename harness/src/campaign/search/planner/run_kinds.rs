//! The kinds of runs: when each applies, how it is drawn, and its share of the time.
//!
//! The comment of each names a bug that it is for. `harness/benches/systems` has those with a system's name.

use super::generator::ScenarioGenerator;
use super::kinds::FaultKind;
use super::reactions::ReactionPlanner;
use super::rounds::Theme;
use super::space::{ChangeStatus, ScenarioSpace};
use crate::campaign::scenario::Scenario;
use crate::suite::plan::WorkloadType;

pub(super) struct RunKind {
    pub(super) name: &'static str,
    /// Whether a search reports that it has had no such run. The list of tested faults cannot vouch for it.
    pub(super) is_reported: bool,
    /// Whether a second run would only repeat the first.
    pub(super) is_once: bool,
    pub(super) applies_to: fn(&ScenarioSpace<'_>) -> bool,
    /// `None` if the run does not fit into the time, the suite excludes its faults, or its work is done.
    pub(super) draw: fn(&mut ScenarioGenerator<'_>, &mut ReactionPlanner) -> Option<Scenario>,
    /// Among kinds that are equally far behind, the one that comes first in [`RUN_KINDS`] is due.
    pub(super) share: fn(&ScenarioSpace<'_>) -> f64,
}

/// The shares of the kinds that find few bugs, of those that find most, and of those that must come first.
const MINOR: f64 = 1.0;
const MAJOR: f64 = 4.0;
const URGENT: f64 = 12.0;

pub(super) const FIRST_TURNS: &str = "faults that have had no turn";
pub(super) const OVERTAKING: &str = "overtaking messages";
pub(super) const RANDOM_FAULTS: &str = "random faults";

const DEFAULT: RunKind = RunKind {
    name: "",
    is_reported: false,
    is_once: false,
    applies_to: |_| true,
    draw: |_, _| None,
    share: |_| MAJOR,
};

const AT_FIRST: RunKind = RunKind {
    is_once: true,
    share: |_| URGENT,
    ..DEFAULT
};

pub(super) static RUN_KINDS: [RunKind; 20] = [
    // shop: `cache_fill`.
    RunKind {
        name: "a high load",
        // A slow system has too few runs to begin with one that has no fault.
        applies_to: |space| {
            space.original.origin.is_auto && (!space.is_slow() || space.has_finished_run)
        },
        draw: |generator, _| Some(generator.stress()),
        ..AT_FIRST
    },
    // redis-py 4.5.3, which gave the reply to a cancelled call to the next one.
    RunKind {
        name: "uses of the client",
        applies_to: |space| {
            space.original.origin.is_auto && !space.original.client_uses().is_empty()
        },
        draw: |generator, _| Some(generator.draw_uses_of_client()),
        share: |_| URGENT,
        ..DEFAULT
    },
    // A waiter that keeps its place in the queue after its session has ended.
    RunKind {
        name: "faults of holders and waiters",
        // Otherwise the fixed rounds come first, and strike holders, too.
        applies_to: |space| {
            space.may_await_reactions()
                && (space.original.has_only_ready_made_servers()
                    || space.original.strikes_waiters())
        },
        draw: |generator, _| generator.draw_struck_clients(),
        ..AT_FIRST
    },
    // A watch that resumes at the wrong revision if it has had no event.
    RunKind {
        name: "a feed that is idle across a fault",
        is_reported: true,
        applies_to: |space| {
            space.may_schedule() && space.original.workload.kind() == WorkloadType::Watch
        },
        draw: |generator, _| generator.draw_idle_feed(),
        ..AT_FIRST
    },
    // caspaxos: `relies-on-peers-for-durability`.
    RunKind {
        name: "a round that measures the system's timers",
        applies_to: |space| space.may_await_reactions(),
        draw: |generator, reactions| generator.draw_fixed_round(reactions),
        share: |_| URGENT,
        ..DEFAULT
    },
    // minikv: `torn-wal`.
    RunKind {
        name: FIRST_TURNS,
        applies_to: |space| space.original.origin.is_auto,
        draw: |generator, _| generator.draw_first_turns(),
        share: |_| URGENT,
        ..DEFAULT
    },
    // etcd-raft-members: `members-from-flags`.
    RunKind {
        name: "an operator's work during faults",
        is_reported: true,
        // During a trial, these runs would have no changes.
        applies_to: |space| space.has_operator_rounds() && space.changes != ChangeStatus::OnTrial,
        draw: |generator, _| generator.draw_operator_rounds(),
        share: |space| {
            if space.kinds.iter().any(FaultKind::changes_members) {
                // No other kind finds the bugs of these changes, and each run has only a few of its rounds.
                2.0 * URGENT
            } else if space.is_replicated() {
                URGENT
            } else {
                MAJOR
            }
        },
        ..DEFAULT
    },
    // lockd: `lease-forgotten-at-restart`.
    RunKind {
        name: "restarts under locks",
        applies_to: |space| space.may_await_reactions(),
        draw: |generator, _| generator.draw_restarts_under_locks(),
        ..AT_FIRST
    },
    // omnipaxos: `lease-from-ack`.
    RunKind {
        name: "late messages to a deposed leader",
        is_reported: true,
        applies_to: |space| {
            (space.has_leader || space.has_primary())
                && space.may_schedule()
                && space.expect_failover().is_some()
        },
        draw: |generator, _| generator.draw_late_messages(),
        ..DEFAULT
    },
    // etcd-raft: `commit-old-term`.
    RunKind {
        name: "a partition that follows the leader",
        is_reported: true,
        applies_to: |space| {
            space.has_leader && space.may_schedule() && space.expect_failover().is_some()
        },
        draw: |generator, _| generator.draw_relay(),
        // In the benchmark, it finds the most bugs that a first run has missed.
        share: |_| URGENT,
        ..DEFAULT
    },
    // chubby: `stale-leader-renews`.
    RunKind {
        name: "failovers under leases",
        applies_to: |space| {
            space.may_strike_anywhere()
                && space.lease.is_some()
                && (space.has_leader || space.has_primary())
        },
        draw: |generator, _| Some(generator.draw_rounds(Theme::Failovers)),
        ..DEFAULT
    },
    // A parser that takes the start of a reply for all of it.
    RunKind {
        name: "truncated replies",
        is_reported: true,
        is_once: true,
        applies_to: |space| {
            space.may_schedule()
                && space.original.shape().client.has_adapter
                && !space.original.takes_locks()
        },
        draw: |generator, _| generator.draw_cut_replies(),
        ..DEFAULT
    },
    // logstore: `delete-before-snapshot`.
    RunKind {
        name: RANDOM_FAULTS,
        draw: |generator, _| Some(generator.draw_sequential(|_| true)),
        // Replicas survive single faults; their bugs lie in unfinished recoveries.
        share: |space| if space.is_replicated() { MAJOR } else { URGENT },
        ..DEFAULT
    },
    // caspaxos: `promise-not-logged`.
    RunKind {
        name: "faults that meet",
        applies_to: |space| {
            space.can_combine(false) && (space.original.origin.is_auto || space.nodes.len() > 2)
        },
        draw: |generator, _| Some(generator.draw_rounds(Theme::Strikes)),
        share: |space| if space.is_replicated() { MAJOR } else { MINOR },
        ..DEFAULT
    },
    // chubby: `snap-sync-not-saved`.
    RunKind {
        name: "faults during catch-ups",
        applies_to: |space| space.may_strike_anywhere() && space.can_combine(false),
        draw: |generator, _| Some(generator.draw_catch_ups()),
        ..DEFAULT
    },
    // etcd 3.4.23, which revoked leases after such a stall.
    RunKind {
        name: "a stalled disk",
        is_reported: true,
        applies_to: |space| space.may_schedule() && space.has_files() && space.has_finished_run,
        // The stall must outlast a failover.
        draw: |generator, reactions| {
            (!reactions.is_measuring_failover(&generator.space))
                .then(|| generator.draw_stuck_disk())?
        },
        // Replicas hide the stall from clients, unless leases run out meanwhile.
        share: |space| {
            if space.is_replicated() && space.lease.is_none() {
                MINOR
            } else {
                MAJOR
            }
        },
        ..DEFAULT
    },
    // chubby: `forward-retried`.
    RunKind {
        name: "retries",
        applies_to: |space| space.may_strike_anywhere() && space.find_reset().is_some(),
        draw: |generator, _| Some(generator.draw_rounds(Theme::Retries)),
        share: |space| MINOR * space.find_reset().map_or(0.0, FaultKind::success),
        ..DEFAULT
    },
    // causalkv: `transitive-dependency-missing`.
    RunKind {
        name: "slowdowns",
        applies_to: |space| space.can_combine(true),
        draw: |generator, _| Some(generator.draw_rounds(Theme::Slowdowns)),
        share: |_| MINOR,
        ..DEFAULT
    },
    // HashiCorp Raft, whose logs diverged. After the first turn of its fault, this kind gets turns by the
    // clock instead of a share.
    RunKind {
        name: OVERTAKING,
        applies_to: |space| space.may_strike_anywhere() && space.find_overtaking().is_some(),
        draw: |generator, _| generator.draw_overtaking(),
        share: |_| 0.0,
        ..DEFAULT
    },
    // etcd 3.4.7, whose member could not start after a crash during a snapshot.
    RunKind {
        name: "a long absence",
        applies_to: |space| {
            space.may_await_reactions()
                && space.is_replicated()
                && !space.original.takes_locks()
                && space.has_finished_run
                && !space.kinds.iter().any(FaultKind::needs_turn)
        },
        draw: |generator, _| generator.draw_long_absence(),
        // Its load leaves little processor time to other runs, so the cheaper kinds and all first turns go first.
        share: |_| MINOR,
        ..DEFAULT
    },
];
