//! Reports a run in which no two updates could race.

use rustc_hash::FxHashMap;
use tribunal_results::History;
use tribunal_results::history::timeline::is_served;
use tribunal_results::operation::OperationKind;
use tribunal_results::verdict::gap::{Gap, GapKind};

use crate::findings::explain::end_time;

/// Operations without a key, such as transactions, count as updates of one object.
pub(super) fn find_gap(history: &History) -> Option<Gap> {
    let mut ends = FxHashMap::default();
    let mut updates = history
        .calls()
        .iter()
        .filter(|it| !it.operation.is_read_only())
        // A follower that refuses an update has not run it. A busy lock has many names.
        .filter(|it| {
            !it.is_fail()
                || is_served(&it.outcome)
                || it.operation.kind() == OperationKind::TryAcquire
        });
    let has_race = updates
        .any(|call| ends.insert(call.operation.key(), end_time(call)) > Some(call.invoked.time));
    (!has_race && !ends.is_empty()).then(|| {
        Gap::new(
            GapKind::InsufficientEvidence,
            "no two updates of one key overlapped, so no race was tested",
        )
        .with_subject("races")
        .with_scenario_remedy("raise `rate` or `clients`")
    })
}
