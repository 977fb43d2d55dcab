//! What a search has done, and the result that follows from it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};
use tribunal_results::report::text::counted;
use tribunal_results::run::RunInfo;
use tribunal_results::text::summarize_output;
use tribunal_results::verdict::gap::{Gap, GapKind, classify, sort_gaps};
use tribunal_results::verdict::known_issues::KnownIssueCounts;
use tribunal_results::{Evidence, ResultClass};

use super::plan_gaps::{SearchedPlanGaps, is_decisive};
use super::planner::{Planner, find_lag_gap};
use super::settings::MORE_TIME;
use super::tally::SearchTally;
use super::{BehaviourCoverage, SearchOptions, SearchTrial, demands_each_fault};
use crate::campaign::engine::{RunOutput, TrialOutcome};
use crate::campaign::fix_verdict::{FixStatus, FixVerdict};
use crate::campaign::problem::{Problem, Problems};
use crate::campaign::symptom::Symptom;
use crate::judge::plan_gaps::FIXED_MEMBERS;
use crate::program::paths::relative_to_cwd;
use crate::suite::known::KnownIssue;
use crate::suite::plan::Plan;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SearchSummary {
    pub(crate) passed: u64,
    /// The number of runs that showed only known issues, and the tickets of those.
    pub(crate) known: u64,
    pub(crate) tickets: BTreeSet<String>,
    /// The names of the directories of runs that neither passed nor failed.
    pub(crate) undecided: BTreeSet<String>,
    /// Why the first of them did neither.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) undecided_reason: Option<String>,
    /// The names of the directories of runs that passed, and are kept to show a gap.
    #[serde(default)]
    examples: BTreeSet<String>,
    /// For each plan that was run, whether any of its runs passed or showed a known issue.
    decided: BTreeMap<String, bool>,
    /// For each plan with `nemesis: auto`, the faults that must take effect in a run that passed or showed
    /// a known issue, and whether they have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    survived: BTreeMap<String, BTreeMap<String, bool>>,
    /// The claim of the first run that failed.
    violation: Option<String>,
    pub(crate) behaviours: BTreeSet<String>,
    /// Says which required coverage the runs together have not reached.
    #[serde(skip_serializing_if = "Option::is_none")]
    missing_coverage: Option<String>,
    #[serde(default)]
    gaps: BTreeMap<String, SearchedPlanGaps>,
    /// In the total of shards: the gaps that each plan has in any of them.
    #[serde(skip)]
    shard_gaps: BTreeMap<String, Vec<Gap>>,
    /// The total time of the runs in each of their phases.
    #[serde(default)]
    phase_ms: BTreeMap<String, u64>,
    #[serde(default)]
    pub(crate) problems: Problems,
    #[serde(default)]
    pub(crate) saved_failures: Vec<FixVerdict>,
    #[serde(default)]
    pub(crate) tally: SearchTally,
    #[serde(default)]
    pub(crate) seed: Option<u64>,
    #[serde(default)]
    pub(crate) duration_ms: u64,
}

fn directory_name(run: &Path) -> String {
    run.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}

/// Replaces advice on what the search has chosen itself.
fn adapt_remedy(mut gap: Gap) -> Gap {
    if std::mem::take(&mut gap.has_scenario_remedy) {
        gap.remedy = match gap.kind {
            GapKind::ShortHold => Some("shorten the lease".into()),
            _ => gap.is_required.then(|| MORE_TIME.into()),
        };
    }
    gap
}

fn auto_plans(options: &SearchOptions) -> impl Iterator<Item = &Plan> {
    options.plans.iter().filter(|plan| plan.origin.is_auto)
}

impl SearchSummary {
    pub(crate) const fn has_violation(&self) -> bool {
        self.violation.is_some()
    }

    /// Whether the fault took effect in a run that was decided.
    pub(crate) fn has_tested(&self, fault: &str) -> bool {
        self.gaps.values().any(|it| it.of_runs.has_tested(fault))
    }

    /// Whether the fault took effect in a run that passed.
    pub(crate) fn has_survived(&self, fault: &str) -> bool {
        self.gaps
            .values()
            .any(|plan| plan.survival.has_survived(fault))
    }

    /// The known issues of the runs and of the saved failures.
    pub(crate) fn count_known_issues(&self) -> KnownIssueCounts {
        self.tally.total().known_issues.with_tickets(&self.tickets)
    }

    /// The planned faults that were tested, and the others.
    pub(crate) fn split_faults(&self) -> (BTreeSet<&str>, BTreeSet<&str>) {
        self.gaps
            .values()
            .flat_map(|it| it.of_runs.faults())
            .partition(|it| self.has_tested(it))
    }

    pub(crate) fn describe_fault_coverage(&self) -> String {
        let (tested, untested) = self.split_faults();
        match tested.len() + untested.len() {
            0 => "no faults".into(),
            all => format!(
                "{} of {} of faults",
                tested.len(),
                counted(all as u64, "kind")
            ),
        }
    }

    pub(crate) fn has_skipped_fault(&self) -> bool {
        self.gaps
            .values()
            .any(|it| it.describe_skipped_fault().is_some())
    }

    /// Whether a problem or a saved failure refers to this run, which may have been moved since.
    pub(crate) fn lists_run(&self, directory: &Path) -> bool {
        let saved = self.saved_failures.iter().flat_map(|it| &it.run);
        let mut runs = self.problems.0.iter().flat_map(|it| &it.runs).chain(saved);
        runs.any(|run| run.file_name() == directory.file_name())
    }

    /// Whether this run has passed, and is kept to show a gap.
    pub(crate) fn is_example(&self, directory: &Path) -> bool {
        self.examples.contains(&directory_name(directory))
    }

    /// Forgets the examples of gaps that later runs have closed.
    pub(super) fn drop_closed_examples(&mut self) {
        let open = self.gaps(&[]).into_iter().filter_map(|gap| gap.run);
        let open = BTreeSet::from_iter(open.map(|run| directory_name(run.as_ref())));
        self.examples.retain(|name| open.contains(name));
    }

    /// Adds the verdict on a saved failure, which once showed `problem`.
    pub(crate) fn add_saved_failure(&mut self, verdict: FixVerdict, problem: Option<Problem>) {
        if verdict.class() == ResultClass::Violation {
            self.violation.get_or_insert(verdict.describe());
            if let Some(problem) = problem.filter(|_| verdict.status == FixStatus::StillFails) {
                let runs = Vec::from_iter(verdict.run.clone());
                // Only the trial tells with which message it crashes.
                let trial = verdict.read_run();
                let is_saved = |symptom: &Symptom, _: &_| problem.symptoms.contains(symptom);
                let shown = Problem::of_run(&trial, is_saved)
                    .into_iter()
                    .next()
                    .unwrap_or_default();
                self.problems.add(Problem {
                    example: verdict.explanation.clone(),
                    crash: shown.crash,
                    narrow_signatures: shown.narrow_signatures,
                    runs,
                    ..problem
                });
            }
        }
        self.tickets.extend(verdict.tickets.iter().cloned());
        self.saved_failures.push(verdict);
    }

    /// Adds a trial to the summary: what it has tested of its plan, its totals, and its outcome.
    pub(crate) fn count(
        &mut self,
        trial: &SearchTrial,
        options: &SearchOptions,
        issues: &[KnownIssue],
    ) {
        let found_nothing_new = matches!(trial.outcome, TrialOutcome::Nothing);
        *self.decided.entry(trial.name.clone()).or_default() |= is_decisive(trial, options);
        let gaps = self.gaps.entry(trial.name.clone()).or_default();
        let mut plans = options.plans.iter().filter(|plan| plan.name == trial.name);
        if !trial.omits_faults && plans.any(demands_each_fault) {
            let is_met = found_nothing_new && trial.has_fault_minimum;
            *gaps.has_met_fault_minimum.get_or_insert(false) |= is_met;
        }
        gaps.add_settings(trial, options);
        let gap_tally = &mut gaps.of_runs;
        let Some(run) = &trial.run else {
            if let TrialOutcome::Broken(reason) = &trial.outcome {
                gap_tally.add_missing_verdict(reason, false);
            }
            return;
        };
        // The gaps must not name a run with a violation as their example: it may be deleted, and otherwise
        // it would count when shards are merged.
        let has_violation = run.verdict.class == ResultClass::Violation || trial.has_violation();
        let directory = if has_violation {
            String::new()
        } else {
            relative_to_cwd(&run.directory).display().to_string()
        };
        let info = RunInfo {
            directory,
            ..run.run.clone()
        };
        gap_tally.add_run(&info, &run.verdict);
        // Only runs of the unchanged suite count here. Others may skip a fault merely because of the victim
        // that the search has chosen.
        if trial.has_fault_minimum {
            let reasons = run.verdict.evidence.skip_reasons.clone();
            gaps.skip_reasons.extend(reasons);
        }
        if found_nothing_new && gap_tally.has_example(&info.directory) {
            self.examples.insert(directory_name(&run.directory));
        }
        self.tally.add_verdict(&run.run, &run.verdict, issues);
        for (phase, millis) in &run.run.phases {
            *self.phase_ms.entry(phase.clone()).or_default() += *millis as u64;
        }
        if auto_plans(options).any(|plan| plan.name == trial.name) {
            let class = if found_nothing_new {
                ResultClass::Pass
            } else {
                run.verdict.class
            };
            self.count_faults(
                &trial.name,
                trial.listed_fault.as_ref(),
                class,
                &run.verdict.evidence,
            );
        }
        self.count_outcome(trial, run);
    }

    /// Counts a run as a violation, a known issue, a pass or undecided.
    fn count_outcome(&mut self, trial: &SearchTrial, run: &RunOutput) {
        let survival = &mut self.gaps.entry(trial.name.clone()).or_default().survival;
        if trial.has_violation() {
            self.violation.get_or_insert(run.verdict.claim.clone());
        } else if !run.verdict.known.is_empty() {
            self.known += 1;
            self.tickets.extend(run.verdict.known.iter().cloned());
            survival.add_run_with_known_issue(&run.verdict);
        } else if trial.outcome == TrialOutcome::Nothing {
            self.passed += 1;
            survival.add_passed_run(&run.verdict);
        } else {
            self.undecided.insert(directory_name(&run.directory));
            self.undecided_reason.get_or_insert_with(|| {
                let directory = relative_to_cwd(&run.directory).display();
                format!("{} ({directory})", summarize_output(&run.verdict.claim))
            });
        }
    }

    /// Passes under other faults must neither hide a fault that always leaves the checkers undecided,
    /// nor a `listed` one that never works.
    fn count_faults(
        &mut self,
        plan: &str,
        listed: Option<&String>,
        class: ResultClass,
        evidence: &Evidence,
    ) {
        let (effective, is_pass) = (&evidence.faults_bitten, class == ResultClass::Pass);
        let judged = effective
            .keys()
            .filter(|_| is_pass || class == ResultClass::Inconclusive);
        let survived = self.survived.entry(plan.to_owned()).or_default();
        for fault in judged.chain(listed) {
            *survived.entry(fault.clone()).or_default() |= is_pass && !effective.is_empty();
        }
    }

    fn describe_unproven_fault(&self) -> Option<String> {
        self.survived.iter().find_map(|(plan, faults)| {
            let (fault, _) = faults.iter().find(|(_, has_survived)| !**has_survived)?;
            Some(format!(
                "{plan}: each run with {fault} was undecided, or that fault had no effect"
            ))
        })
    }

    /// Discards what the runs of a plan have tested, since their faults may have missed traffic.
    pub(super) fn forget_passes(&mut self, plan: &str) {
        self.gaps.remove(plan);
        self.survived.remove(plan);
        self.decided.insert(plan.to_owned(), false);
    }

    /// Completes the summary after the last run: adds the totals and the coverage, and for each plan the gaps
    /// that only the search as a whole can show. `planners` has one planner for each plan, in the same order.
    pub(super) fn finish(
        &mut self,
        coverage: &BehaviourCoverage,
        tally: &SearchTally,
        planners: Vec<Planner<'_>>,
        options: &SearchOptions,
    ) {
        self.tally.merge(tally);
        self.behaviours = coverage.names();
        self.missing_coverage = options
            .plans
            .iter()
            .find_map(|plan| coverage.points.describe_missing_coverage(plan));
        for (plan, planner) in options.plans.iter().zip(planners) {
            let gaps = self.gaps.entry(plan.name.clone()).or_default();
            gaps.forbidden.clone_from(&plan.workload.common.forbid_gaps);
            gaps.of_runs.expect_faults(plan.nemesis.kinds());
            gaps.add_unavailable_faults(plan);
            gaps.add_operator_work(plan);
            gaps.of_plan.extend(planner.find_failover_gap());
            gaps.of_plan.extend(planner.into_gap());
            gaps.of_plan
                .extend(gaps.settings.find_gap(&plan.target.options));
            gaps.of_plan
                .extend(find_lag_gap(plan, gaps.of_runs.missed_writes()));
            gaps.of_plan.extend(coverage.points.find_gap(&plan.name));
            if let Some(profile) = &plan.origin.profile {
                gaps.add_baseline_doubts(plan, profile);
            }
            gaps.add_unchecked_gates(plan);
            for gap in &mut gaps.of_plan {
                gap.text = format!("{}: {}", plan.name, gap.text);
            }
        }
    }

    /// The gaps that no run has closed. `shards` are all parts of the search, or none if the others are
    /// not known.
    pub(crate) fn gaps(&self, shards: &[&Self]) -> Vec<Gap> {
        let too_little = |text: String| Gap::new(GapKind::InsufficientEvidence, text);
        let undecided = self.decided.iter().filter(|(_, is_decided)| !**is_decided);
        let missing = undecided
            .map(|(name, _)| {
                format!(
                    "no run of {name} passed with the faults and evidence that the suite demands"
                )
            })
            .chain(self.decided.is_empty().then(|| "no run ended".into()))
            .chain(self.describe_unproven_fault())
            // After a violation, nobody misses a pass.
            .filter(|_| !self.has_violation());
        let saved = self
            .saved_failures
            .iter()
            .filter(|it| it.status == FixStatus::Undecided);
        let missing = saved.map(FixVerdict::describe).chain(missing);
        let uncovered = self
            .missing_coverage
            .iter()
            .map(|text| Gap::new(GapKind::UncoveredPoints, text));
        let mut gaps = Vec::from_iter(missing.map(too_little).chain(uncovered).map(Gap::required));
        for (name, plan) in &self.gaps {
            let others = shards
                .iter()
                .filter_map(|shard| Some(&shard.gaps.get(name)?.of_runs));
            let mut open = plan.of_runs.open_gaps(name, &Vec::from_iter(others));
            open.retain(|gap| {
                !matches!(
                    gap.kind,
                    GapKind::UnavailableFault | GapKind::UncoveredPoints
                ) && (gap.kind, gap.subject.as_deref())
                    != (GapKind::UnusedFault, Some(FIXED_MEMBERS))
            });
            if !shards
                .iter()
                .chain([&self])
                .any(|shard| shard.decided.contains_key(name))
            {
                // A single shard may leave a plan to the others.
                let gap = too_little(format!("{name} was never run")).with_remedy(MORE_TIME);
                open = vec![gap.required_if(!shards.is_empty())];
            }
            for gap in open.into_iter().chain(plan.of_plan.iter().cloned()) {
                gaps.push(adapt_remedy(plan.apply_demands(gap)));
            }
            let others = shards.iter().filter_map(|shard| shard.gaps.get(name));
            let others: Vec<_> = others.map(|other| &other.survival).collect();
            gaps.extend(plan.survival.find_gap(name, &others));
        }
        sort_gaps(&mut gaps);
        gaps
    }

    fn select_plan(&self, plan: &str) -> Self {
        fn select<T: Clone>(all: &BTreeMap<String, T>, plan: &str) -> BTreeMap<String, T> {
            BTreeMap::from_iter(all.get(plan).map(|it| (plan.to_owned(), it.clone())))
        }
        Self {
            decided: select(&self.decided, plan),
            survived: select(&self.survived, plan),
            gaps: select(&self.gaps, plan),
            ..Self::default()
        }
    }

    /// The gaps that this plan alone has; `None` if it has had no run.
    pub(super) fn gaps_of_plan(&self, plan: &str) -> Option<Vec<Gap>> {
        let own = (self.decided.contains_key(plan)).then(|| self.select_plan(plan).gaps(&[]));
        own.or_else(|| self.shard_gaps.get(plan).cloned())
    }

    /// The result of the search with these [gaps](Self::gaps), and a sentence about it.
    pub(crate) fn result_with(&self, gaps: &[Gap]) -> (ResultClass, String) {
        let (class, gap) = classify(
            self.violation.as_ref().map(|_| ResultClass::Violation),
            gaps,
        );
        let sentence = self.violation.clone().or(gap.map(Gap::to_string));
        (class, sentence.unwrap_or_else(|| self.describe()))
    }

    pub(crate) fn describe(&self) -> String {
        let tickets = Vec::from_iter(self.tickets.iter().map(String::as_str)).join(", ");
        let known = match self.known {
            0 => String::new(),
            count => format!(", {count} showed only known issues ({tickets})"),
        };
        format!(
            "{} passed{known}, {} undecided, {}",
            counted(self.passed, "run"),
            self.undecided.len(),
            counted(self.behaviours.len() as u64, "behaviour")
        )
    }

    /// What a search without a violation has not found, such as `new violation in 5 runs`.
    pub(crate) fn describe_absence(&self) -> String {
        let runs = counted(self.passed + self.known, "run");
        match self.known {
            0 if self.tickets.is_empty() => format!("violation in {runs}"),
            0 => format!("new violation in {runs}"),
            known => format!("new violation in {runs}, {known} of them with a known issue"),
        }
    }

    /// Says where the time went, so that a slow start or recovery can be seen.
    pub(crate) fn describe_phases(&self) -> Option<String> {
        let total = std::num::NonZero::new(self.phase_ms.values().sum::<u64>())?;
        let mut shares = Vec::from_iter(
            self.phase_ms
                .iter()
                .map(|(phase, millis)| (100 * millis / total, phase)),
        );
        shares.sort_unstable();
        let shown = shares.iter().rev().filter(|(share, _)| *share > 1);
        Some(Vec::from_iter(shown.map(|(share, phase)| format!("{phase} {share} %"))).join(", "))
    }

    /// Adds up the counts of several searches.
    pub(crate) fn total<'a>(parts: impl Iterator<Item = &'a Self>) -> Self {
        let (mut total, parts) = (Self::default(), Vec::from_iter(parts));
        for (index, part) in parts.iter().enumerate() {
            total.duration_ms = total.duration_ms.max(part.duration_ms);
            for plan in part.decided.keys() {
                let gaps = total.shard_gaps.entry(plan.clone()).or_default();
                gaps.extend(part.select_plan(plan).gaps(&parts));
                sort_gaps(gaps);
                gaps.dedup();
            }
            total.gaps.extend(
                part.gaps
                    .iter()
                    .map(|(plan, it)| (format!("{plan} {index}"), it.clone())),
            );
            total.passed += part.passed;
            total.known += part.known;
            total.tally.merge(&part.tally);
            total
                .saved_failures
                .extend(part.saved_failures.iter().cloned());
            part.problems
                .0
                .iter()
                .for_each(|it| total.problems.add(it.clone()));
            total.tickets.extend(part.tickets.iter().cloned());
            total.undecided.extend(part.undecided.iter().cloned());
            total.undecided_reason = total
                .undecided_reason
                .take()
                .or(part.undecided_reason.clone());
            total.examples.extend(part.examples.iter().cloned());
            total.behaviours.extend(part.behaviours.iter().cloned());
        }
        total
    }
}

#[cfg(test)]
mod tests {
    use super::super::plan_gaps::has_full_evidence;
    use super::*;

    fn class_of(summary: &SearchSummary) -> ResultClass {
        summary.result_with(&summary.gaps(&[])).0
    }

    #[test]
    fn full_evidence_needs_an_effective_fault_and_several_clients() {
        for (fault, concurrency_peak, cross_observations, expected) in [
            (Some("kill"), 2, 5, true),
            (None, 2, 5, false),
            (Some("kill"), 1, 5, false),
            (Some("kill"), 2, 0, false),
        ] {
            let evidence = Evidence {
                faults_bitten: fault.map(|name| (name.to_owned(), 1)).into_iter().collect(),
                concurrency_peak,
                cross_observations,
                ..Evidence::default()
            };
            let mut plan = Plan::default();
            plan.nemesis
                .faults
                .push(tribunal_nemesis::schedule::FaultPlan::from_auto("kill"));
            assert_eq!(has_full_evidence(&plan, &evidence), expected);
        }
    }

    #[test]
    fn a_fault_that_is_always_undecided_or_never_works_prevents_a_pass() {
        use ResultClass::{Inconclusive, Insufficient, Pass};
        let mut summary = SearchSummary {
            decided: [("a".to_owned(), true)].into(),
            ..SearchSummary::default()
        };
        for (listed, effective, class, expected) in [
            (None, Some("pause"), Insufficient, Pass),
            (None, Some("kill"), Inconclusive, Insufficient),
            (None, Some("pause"), Pass, Insufficient),
            (None, Some("kill"), Pass, Pass),
            (Some("transfer"), None, Pass, Insufficient),
            (Some("snapshot"), Some("command"), Pass, Insufficient),
            (Some("transfer"), Some("command"), Pass, Pass),
        ] {
            let mut evidence = Evidence::default();
            evidence
                .faults_bitten
                .extend(effective.map(|name| (name.to_owned(), 1)));
            summary.count_faults("a", listed.map(String::from).as_ref(), class, &evidence);
            assert_eq!(class_of(&summary), expected, "{summary:?}");
        }
    }

    #[test]
    fn the_first_undecided_run_gives_its_reason() {
        let mut summary = SearchSummary::default();
        for name in ["first", "second"] {
            let mut run = crate::campaign::engine::fake::trial_with(ResultClass::Inconclusive);
            (run.verdict.claim, run.directory) = (format!("{name} reason"), name.into());
            let trial = SearchTrial::new(&Plan::default(), String::new(), Ok(run));
            summary.count_outcome(&trial, trial.run.as_ref().unwrap());
        }
        assert_eq!(summary.undecided.len(), 2);
        assert_eq!(summary.undecided_reason.unwrap(), "first reason (first)");
    }

    #[test]
    fn advice_is_only_about_what_the_user_has_chosen() {
        let gap = Gap::new(GapKind::Unchecked, "");
        let remedy = |gap: Gap| adapt_remedy(gap).remedy;
        assert_eq!(
            remedy(gap.clone().with_scenario_remedy("raise `hold`")),
            None
        );
        assert_eq!(
            remedy(gap.clone().with_scenario_remedy("raise `time`").required()).unwrap(),
            "raise `--for`"
        );
        assert_eq!(remedy(gap.with_remedy("use TCP")).unwrap(), "use TCP");
    }

    #[test]
    fn missing_coverage_prevents_only_a_pass() {
        let stored = r#"{"passed":1,"known":0,"tickets":[],"undecided":[],"decided":{"a":true},"behaviours":[]}"#;
        let mut summary: SearchSummary = serde_json::from_str(stored).unwrap();
        assert_eq!(class_of(&summary), ResultClass::Pass);
        summary.missing_coverage = Some("crash-point".into());
        assert_eq!(class_of(&summary), ResultClass::Insufficient);
        summary.violation = Some("a stale read".into());
        assert_eq!(class_of(&summary), ResultClass::Violation);
    }
}
