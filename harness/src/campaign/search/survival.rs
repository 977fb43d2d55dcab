//! The faults that a system has survived. A run with a known issue does not fail a search, but that issue
//! may have hidden another violation.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tribunal_results::RunVerdict;
use tribunal_results::text::join;
use tribunal_results::verdict::active_faults::ActiveFaults;
use tribunal_results::verdict::gap::{Gap, GapKind};

/// For the runs of one plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FaultSurvival {
    /// The faults that took effect in a run that passed.
    survived: BTreeSet<String>,
    /// Those of the runs that showed a known issue.
    with_known_issue: BTreeSet<String>,
}

impl FaultSurvival {
    pub(super) fn add_passed_run(&mut self, run: &RunVerdict) {
        self.survived
            .extend(run.evidence.faults_bitten.keys().cloned());
    }

    pub(super) fn add_run_with_known_issue(&mut self, run: &RunVerdict) {
        let effective = run.evidence.faults_bitten.keys().cloned();
        let active = ActiveFaults::of(run).into_names();
        self.with_known_issue.extend(effective.chain(active));
    }

    pub(super) fn has_survived(&self, fault: &str) -> bool {
        self.survived.contains(fault)
    }

    /// Lists the faults that only runs with a known issue have had, here and in the `shards`. It is never
    /// required.
    pub(super) fn find_gap(&self, plan: &str, shards: &[&Self]) -> Option<Gap> {
        let faults = self.with_known_issue.difference(&self.survived);
        let faults = faults.filter(|fault| !shards.iter().any(|shard| shard.has_survived(fault)));
        let faults = join(faults, ", ");
        let text = format!(
            "{plan}: no run with {faults} passed; a known issue occurred, and may hide other violations"
        );
        (!faults.is_empty()).then(|| Gap::new(GapKind::Unchecked, text))
    }
}
