//! What a search has left untested in one of its plans.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tribunal_results::Evidence;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::verdict::gap_tally::{FAULT_LIST, GapTally};

use super::settings::{MORE_TIME, TestedSettings};
use super::survival::FaultSurvival;
use super::{SearchOptions, SearchTrial};
use crate::campaign::engine::TrialOutcome;
use crate::judge::plan_gaps::{
    UNPROXIED_PORT, find_fixed_members, find_unavailable_faults, listed_disk_faults,
    local_traffic_gap, unproxied_gap, untried_command_gap,
};
use crate::suite::plan::Plan;
use crate::suite::system_profile::SystemProfile;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SearchedPlanGaps {
    pub(super) of_runs: GapTally,
    /// A run has only some of the plan's faults, and tries only some points. So the search finds the
    /// gaps of these two kinds itself.
    pub(super) of_plan: Vec<Gap>,
    pub(super) forbidden: Vec<GapKind>,
    /// Whether a run passed in which each fault had to take effect; `None` if the suite does not demand that.
    /// If none passed, other runs must test each fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) has_met_fault_minimum: Option<bool>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) skip_reasons: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) survival: FaultSurvival,
    #[serde(skip)]
    pub(super) settings: TestedSettings,
}

impl SearchedPlanGaps {
    /// Says why a fault that the suite demands could not be injected.
    pub(super) fn describe_skipped_fault(&self) -> Option<String> {
        let mut skipped = self.skip_reasons.iter();
        let (fault, reason) = skipped.find(|(fault, _)| !self.of_runs.has_tested(fault))?;
        (self.has_met_fault_minimum == Some(false))
            .then(|| format!("`{fault}` was skipped: {reason}"))
    }

    /// Adds gaps for traffic that network faults may have missed, according to the baseline: a local endpoint,
    /// unless a fault of links has been tested since, and a port without a proxy, unless a run has reported it
    /// already and the system does not need the switch fabric.
    pub(super) fn add_baseline_doubts(&mut self, plan: &Plan, profile: &SystemProfile) {
        let has_tested_links = plan
            .nemesis
            .kinds()
            .filter_map(tribunal_nemesis::find)
            .any(|fault| fault.profile().strikes_links() && self.of_runs.has_tested(fault.name()));
        if let Some(endpoint) = &profile.local_endpoint
            && !has_tested_links
        {
            let is_required = true;
            self.of_plan.push(local_traffic_gap(endpoint, is_required));
        }
        if let Some(port) = &profile.unproxied {
            let is_about_port = |gap: &Gap| gap.subject.as_deref() == Some(UNPROXIED_PORT);
            // Only the subjects matter here, so the gaps need neither the plan's name nor other tallies.
            let open_gaps = self.of_runs.open_gaps("", &[]);
            let is_reported = open_gaps.iter().any(is_about_port);
            if profile.needs_switch || !is_reported {
                self.of_plan.push(unproxied_gap(port, profile.needs_switch));
            }
        }
    }

    /// Gives the faults that this machine lacks a gap of their own, since more time would not test them.
    pub(super) fn add_unavailable_faults(&mut self, plan: &Plan) {
        let Some(gap) = find_unavailable_faults(plan, |fault| self.of_runs.has_tested(fault))
        else {
            return;
        };
        for fault in listed_disk_faults(plan) {
            if gap.is_required && !self.of_runs.has_tested(fault) {
                // The new gap covers this fault, so the runs must not report it as untested, too.
                self.of_runs.forget_fault(fault);
            }
        }
        self.of_plan.push(gap);
    }

    /// Adds a gap for each operator's command that no run has tried, and one if `auto` changes no members.
    pub(super) fn add_operator_work(&mut self, plan: &Plan) {
        let untried = plan
            .command_labels()
            .into_iter()
            .filter(|label| !self.of_runs.mentions(label));
        self.of_plan
            .extend(untried.map(|label| untried_command_gap(label).with_remedy(MORE_TIME)));
        self.of_plan.extend(find_fixed_members(plan));
    }

    /// Adds a gap if a plan with `auto` faults has gates, which a search does not check.
    pub(super) fn add_unchecked_gates(&mut self, plan: &Plan) {
        if !plan.gates.is_empty() && plan.nemesis.has_auto_faults() {
            let text = "a search checks no gates, since its load varies";
            let gap =
                Gap::new(GapKind::UnmeasuredGate, text).with_remedy("also use `tribunal run`");
            self.of_plan.push(gap);
        }
    }

    /// Counts the trial's values of `vary` as tested under the faults that took effect, provided that it has
    /// found a violation or has passed with full evidence.
    pub(super) fn add_settings(&mut self, trial: &SearchTrial, options: &SearchOptions) {
        if let Some(plan) = options.plans.iter().find(|plan| plan.name == trial.name)
            && let Some(run) = &trial.run
            && (trial.has_violation() || is_decisive(trial, options))
        {
            let faults: Vec<_> = run.verdict.evidence.faults_bitten.keys().cloned().collect();
            self.settings
                .add_run(&plan.target.options, &trial.settings, &faults);
        }
    }

    /// Makes the gap required if the suite asked for what it lacks.
    pub(super) fn apply_demands(&self, gap: Gap) -> Gap {
        if self.has_met_fault_minimum == Some(false) && gap.subject.as_deref() == Some(FAULT_LIST) {
            let remedy = "raise `--for`, or correct the options of these faults";
            let reason = self.describe_skipped_fault();
            return gap
                .with_remedy(reason.as_deref().unwrap_or(remedy))
                .required();
        }
        let lacks_majority =
            (gap.kind, gap.subject.as_deref()) == (GapKind::InsufficientEvidence, Some("majority"));
        let is_forbidden = self.forbidden.contains(&gap.kind);
        gap.required_if(is_forbidden || lacks_majority)
    }
}

/// Whether a run has the evidence that the suite demands. A run may pass with less,
/// since the search chooses its faults and clients.
pub(super) fn has_full_evidence(original: &Plan, evidence: &Evidence) -> bool {
    let needs_fault = original.nemesis.has_auto_faults()
        || (original.nemesis.kinds().next().is_some() && original.evidence.faults_of_each > 0);
    (!evidence.faults_bitten.is_empty() || !needs_fault)
        && evidence.concurrency_peak >= original.evidence.concurrency
        && evidence.cross_observations >= original.evidence.cross_observations
}

/// Whether the run suffices for its plan to pass.
pub(super) fn is_decisive(trial: &SearchTrial, options: &SearchOptions) -> bool {
    let (TrialOutcome::Nothing, false, Some(run)) =
        (&trial.outcome, trial.omits_faults, &trial.run)
    else {
        return false;
    };
    let mut plans = options.plans.iter().filter(|plan| plan.name == trial.name);
    plans.all(|plan| has_full_evidence(plan, &run.verdict.evidence))
}
