//! The option `coverage` of aimed faults, and the outcomes of a power failure that a point still needs.
//!
//! A point gets the outcomes in turn, with random losses in between. After 8 observed strikes it is
//! covered in any case, since some appends never cross a sector.

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_results::history::points::{PointCoverage, PowerOutcome};
use tribunal_results::options::HumanDuration;

use super::table::{Hit, PointTable, TrapScope};
use crate::rng::stream;

/// The share of power failures that draw each loss at random although an outcome is due. Only they reach
/// all states, and short runs should have some.
const RANDOM_SHARE: f64 = 0.2;

/// The option `coverage`.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = "a mapping with `required` or `within`"
)]
pub(crate) struct CoverageOptions {
    /// Whether the run is *insufficient* unless all recurring points are covered.
    pub(crate) required: bool,
    /// The run continues after its `time` until all recurring points are covered, up to this total.
    /// Without `time`, the default is 60s if coverage is required or all random faults are aimed.
    pub(crate) within: Option<HumanDuration>,
    /// The points that earlier runs have covered. `tribunal search` writes this option.
    #[schemars(with = "Vec<serde_json::Value>", extend("readOnly" = true))]
    earlier: Vec<(String, PointCoverage)>,
}

/// The most that a disk can lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum UnsyncedState {
    Nothing,
    Names,
    /// An append within one sector. It cannot tear, but a later one at the same point may.
    SmallAppend,
    Data,
}

impl UnsyncedState {
    /// The outcomes that differ from each other now.
    const fn outcomes(self) -> &'static [PowerOutcome] {
        match self {
            Self::Nothing => &[],
            Self::Names | Self::SmallAppend => &[PowerOutcome::Lost, PowerOutcome::Kept],
            Self::Data => &[PowerOutcome::Lost, PowerOutcome::Torn, PowerOutcome::Kept],
        }
    }
}

impl<H> PointTable<H> {
    /// Lets a fault continue where earlier runs have ended. Call it before the fault's first trap.
    pub(crate) fn prime(&self, fault: &'static str, options: &CoverageOptions) {
        self.with_points(fault, |fault| {
            if fault.earlier.is_empty() {
                fault.earlier.extend(options.earlier.iter().cloned());
            }
        });
    }

    /// Whether a point recurs soon, and has not been torn. Every other strike leaves room for other outcomes.
    pub(crate) fn is_tear_due(&self, fault: &'static str, point: &str) -> bool {
        self.with_points(fault, |fault| {
            fault.points.get(point).is_some_and(|it| {
                it.is_frequent()
                    && !it.coverage.has_enough_strikes()
                    && it.tries % 2 == 1
                    && !it.coverage.tried.contains(&PowerOutcome::Torn)
            })
        })
    }

    /// The most frequent sync in the scope, if no run has struck it, and the hit at `instead_of` can wait.
    pub(crate) fn find_untried_sync(&self, scope: &TrapScope, instead_of: &str) -> Option<String> {
        self.with_points(scope.fault, |fault| {
            let syncs = fault.within(scope).filter(|it| it.0.starts_with("fsync("));
            let (point, record) = syncs.max_by_key(|it| it.1.sightings)?;
            let can_wait = fault.points.get(instead_of)?.is_frequent();
            // A hit counts as a strike until it is taken back.
            let is_untried = record.coverage.strikes == u32::from(point == instead_of);
            (can_wait && record.is_frequent() && is_untried).then(|| point.clone())
        })
    }

    /// Releases a hit, which then counts as no strike. Returns its point.
    pub(crate) fn take_back(&self, fault: &'static str, hit: Hit<H>) -> String {
        self.with_points(fault, |fault| {
            fault.strikes = fault.strikes.saturating_sub(1);
            if let Some(record) = fault.points.get_mut(&hit.point) {
                record.tries = record.tries.saturating_sub(1);
                for coverage in record.unreported.iter_mut().chain([&mut record.coverage]) {
                    coverage.strikes = coverage.strikes.saturating_sub(1);
                }
            }
        });
        hit.point
    }

    /// Chooses the outcome of a power failure at a point. `None` leaves each loss to chance.
    pub(crate) fn choose_outcome(
        &self,
        (fault, point): (&'static str, &str),
        state: UnsyncedState,
        seed: u64,
    ) -> Option<PowerOutcome> {
        let mut due = state.outcomes().to_vec();
        self.with_points(fault, |fault| {
            if let Some(record) = fault.points.get(point) {
                due.retain(|outcome| !record.coverage.tried.contains(outcome));
            }
        });
        let rng = &mut stream(seed, &["outcome"]);
        if due.len() > 1 {
            // Losses find more bugs, so they come first.
            due.retain(|outcome| *outcome != PowerOutcome::Kept);
        }
        let (choices, random_share) = if due.is_empty() {
            (state.outcomes(), 0.5)
        } else {
            (due.as_slice(), RANDOM_SHARE)
        };
        let chosen = choices.choose(rng).copied();
        chosen.filter(|_| !rng.random_bool(random_share))
    }

    pub(crate) fn note_outcome(
        &self,
        (fault, point): (&'static str, &str),
        state: UnsyncedState,
        outcome: Option<PowerOutcome>,
    ) {
        let mut change = PointCoverage::default();
        change.possible.extend(state.outcomes());
        change
            .tried
            .extend(outcome.filter(|outcome| state.outcomes().contains(outcome)));
        if state == UnsyncedState::SmallAppend {
            change.possible.insert(PowerOutcome::Torn);
        }
        self.with_points(fault, |fault| {
            if let Some(record) = fault.points.get_mut(point) {
                record.update_coverage(&change);
            }
        });
    }
}
