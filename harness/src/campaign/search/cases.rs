//! The test cases of a search: one for each run of the suite, and one for each saved failure. Their names
//! stay the same, so that a dashboard sees them turn green.

use tribunal_results::report::junit::{JunitCase, render_cases};
use tribunal_results::report::text::{counted, describe_outages};
use tribunal_results::run::{RunInfo, quoted};
use tribunal_results::text::join;
use tribunal_results::verdict::gap::{Gap, classify};
use tribunal_results::{ResultClass, RunVerdict, Verdict};

use super::report::SearchReport;
use super::tally::PlanTally;
use crate::campaign::fix_verdict::read_run_or_default;
use crate::campaign::problem::Problem;

impl SearchReport<'_> {
    pub(crate) fn to_junit(&self) -> anyhow::Result<String> {
        Ok(render_cases(&self.list_cases())?)
    }

    pub(crate) fn list_cases(&self) -> Vec<JunitCase> {
        let plans = self.summary.tally.plans.iter();
        let mut cases = Vec::from_iter(plans.map(|(name, tally)| self.describe_plan(name, tally)));
        for saved in &self.summary.saved_failures {
            let (info, verdict) = saved.to_result(self.suite);
            let name = saved.name();
            cases.push(JunitCase {
                name,
                ..JunitCase::of_run(&info, &verdict)
            });
        }
        // Until the suite is read, its runs are unknown.
        if cases.iter().all(|it| it.verdict.class != self.class) && self.class != ResultClass::Pass
        {
            cases.push(self.describe_plan("search", &PlanTally::default()));
        }
        cases
    }

    /// The problems that no saved failure has shown.
    pub(crate) fn list_new_problems(&self) -> impl Iterator<Item = &Problem> {
        let saved = &self.summary.saved_failures;
        let problems = self.summary.problems.0.iter();
        problems.filter(|problem| {
            saved
                .iter()
                .all(|it| Some(&it.file) != problem.saved_as.as_ref())
        })
    }

    /// The result of a plan without a violation. It fails with the search, unless another plan is to blame.
    fn judge_plan(&self, name: &str, gaps: &[Gap]) -> (ResultClass, Option<String>) {
        let judge = |gaps: &[Gap]| {
            classify([], gaps)
                .1
                .map(|gap| (classify([], gaps).0, gap.to_string()))
        };
        let mut others = self.summary.tally.plans.keys().filter(|it| *it != name);
        let is_other_failing = others.any(|it| {
            self.summary
                .gaps_of_plan(it)
                .is_some_and(|it| judge(&it).is_some())
        });
        let is_saved_failing = self
            .summary
            .saved_failures
            .iter()
            .any(|it| it.class() == self.class);
        match (self.class, judge(gaps)) {
            (ResultClass::Pass | ResultClass::Violation, _) => (ResultClass::Pass, None),
            (ResultClass::Interrupted | ResultClass::HarnessError, _) => {
                (self.class, Some(self.reason.clone()))
            }
            (_, Some((class, claim))) => (class, Some(claim)),
            (_, None) if is_other_failing || is_saved_failing => (ResultClass::Pass, None),
            (class, None) => (class, Some(self.reason.clone())),
        }
    }

    fn describe_plan(&self, name: &str, tally: &PlanTally) -> JunitCase {
        let problems = Vec::from_iter(self.list_new_problems().filter(|it| it.plan == name));
        let (mut info, mut verdict) =
            read_run_or_default(problems.first().and_then(|it| it.runs.first()));
        let gaps = self.summary.gaps_of_plan(name);
        let gaps = gaps.unwrap_or_else(|| self.gaps.clone());
        let runs = counted(tally.runs, "run");
        let (class, claim) = match &problems[..] {
            [] if tally.failed > 0 => (
                ResultClass::Violation,
                Some(format!(
                    "{} of {runs} repeated a saved failure",
                    tally.failed
                )),
            ),
            [] => self.judge_plan(name, &gaps),
            _ => (
                ResultClass::Violation,
                Some(join(
                    problems
                        .iter()
                        .map(|it| format!("{} ({})", it.example, it.describe_needs())),
                    "\n",
                )),
            ),
        };
        let new = if tally.tickets.is_empty() { "" } else { "new " };
        let claim = claim.unwrap_or_else(|| format!("no {new}violation in {runs}"));
        let is_unproven = tally.runs == 0 || gaps.iter().any(|it| it.is_required);
        let known_issues = tally.known_issues.clone().with_tickets(&tally.tickets);
        let known_issues = known_issues.describe().join(", ");
        let skipped = match class {
            ResultClass::Pass if !known_issues.is_empty() => Some(known_issues.clone()),
            ResultClass::Pass if is_unproven => {
                Some("the search ended before it had tested this run".to_owned())
            }
            _ => None,
        };
        verdict
            .verdicts
            .push(Verdict::valid("search", "").with_gaps(gaps));
        verdict.signatures = problems
            .iter()
            .flat_map(|it| it.signatures.clone())
            .collect();
        (verdict.class, verdict.reason, verdict.claim) = (class, class.name().into(), claim);
        self.set_totals((&mut info, &mut verdict), name, tally);
        if let Some(command) = problems.first().and_then(|first| first.replay_command()) {
            info.reproduce = command;
        }
        let mut facts = vec![("runs", tally.runs.to_string())];
        facts.extend((!known_issues.is_empty()).then_some(("known-issues", known_issues)));
        facts.extend(describe_outages(&tally.outages, usize::MAX));
        JunitCase {
            name: name.to_owned(),
            info,
            verdict,
            skipped,
            facts,
        }
    }

    fn set_totals(
        &self,
        (info, verdict): (&mut RunInfo, &mut RunVerdict),
        name: &str,
        tally: &PlanTally,
    ) {
        (info.plan, info.suite, info.workload) = (name.into(), self.suite.into(), "search".into());
        (info.target, info.profile) = (tally.target.clone(), None);
        info.seed = self.summary.seed.unwrap_or_default();
        info.faults = tally.list_faults();
        info.phases = vec![("search".into(), tally.duration_ms as f64)];
        info.reproduce = format!(
            "tribunal search {} --only {}",
            quoted(self.suite),
            quoted(name)
        );
        verdict.evidence = tally.to_evidence();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::campaign::search::SearchSummary;

    fn summary_of(verdict: &RunVerdict) -> SearchSummary {
        let (mut summary, mut info) = (SearchSummary::default(), RunInfo::default());
        info.plan = "kv".into();
        summary.tally.add_verdict(&info, verdict, &[]);
        summary
    }

    #[test]
    fn a_run_that_shows_no_new_problem_is_not_plain_green() {
        use ResultClass::{Pass, Violation};
        for (known, class, skipped) in [
            (vec![], Violation, None),
            (vec!["BUG-1".into()], Pass, Some("known issue BUG-1")),
        ] {
            let summary = &summary_of(&RunVerdict {
                class: Violation,
                known,
                ..RunVerdict::default()
            });
            let report = SearchReport {
                suite: "suite",
                class,
                reason: String::new(),
                summary,
                gaps: Vec::new(),
            };
            let case = report.list_cases().remove(0);
            assert_eq!(
                (case.verdict.class, case.skipped.as_deref()),
                (class, skipped)
            );
        }
    }

    #[test]
    fn a_checker_with_nothing_to_check_has_not_held() {
        let summary = summary_of(&RunVerdict {
            verdicts: vec![Verdict::valid("a", ""), Verdict::inapplicable("b", "")],
            ..RunVerdict::default()
        });
        assert_eq!(Vec::from_iter(summary.tally.promises.keys()), ["a"]);
    }
}
