//! A campaign: repeats the runs of a suite in parallel, until a stop condition is met.

use std::ffi::OsString;
use std::time::Duration;

use tribunal_results::ResultClass;
use tribunal_results::statistics::{MeasuredRate, trials_for};

use super::engine::{
    Flow, TrialEngine, TrialPolicy, TrialRequest, TrialResult, class_of, round_seed,
};
use super::failed;
use super::shard::Shard;
use crate::suite::plan::Plan;

#[derive(Clone, Debug, Default)]
pub(crate) struct CampaignOptions {
    /// The plans of a round, each with the name or file of its suite.
    pub(crate) plans: Vec<(String, Plan)>,
    /// Maximum number of rounds. If `None`, only the time limit, `until_fail` or `claim` ends the campaign.
    pub(crate) rounds: Option<u64>,
    /// Whether the first failure ends the campaign. Known issues do not.
    pub(crate) until_fail: bool,
    /// An upper bound on the failure rate, as a fraction of runs. The campaign ends when enough
    /// runs have passed to show this bound at 95 % confidence, or when a run fails other than by a
    /// known issue.
    pub(crate) claim: Option<f64>,
    /// Maximum number of times that a run is retried after a harness error.
    pub(crate) retries: u32,
    pub(crate) same_seeds: bool,
    pub(crate) shard: Shard,
    /// Arguments for each run, in addition to its suite, name and seed.
    pub(crate) arguments: Vec<OsString>,
}

#[derive(Clone, Debug)]
pub(crate) struct CampaignRun {
    pub(crate) name: String,
    pub(crate) seed: u64,
    /// Number of retries after harness errors.
    pub(crate) retried: u32,
    pub(crate) result: TrialResult,
    /// The tickets of known issues, if they explain all anomalies of the run.
    pub(crate) known: Vec<String>,
}

/// A plan with its suite, a seed, and the number of retries so far.
type Attempt<'a> = (&'a (String, Plan), u64, u32);

struct Rounds<'a, I, F> {
    options: &'a CampaignOptions,
    attempts: I,
    /// The runs that wait for a retry.
    harness_errors: Vec<(Attempt<'a>, TrialResult)>,
    totals: CampaignTotals,
    on_run: F,
}

impl CampaignOptions {
    /// Runs the campaign, and reports each run with the totals so far.
    pub(crate) async fn run(
        &self,
        engine: TrialEngine<'_>,
        on_run: impl FnMut(CampaignRun, &CampaignTotals),
    ) -> CampaignTotals {
        let rounds = (0..self.rounds.unwrap_or(u64::MAX)).take_while(|_| !self.plans.is_empty());
        let attempts = rounds.flat_map(|round| {
            let round = if self.same_seeds { 0 } else { round };
            self.plans
                .iter()
                .map(move |it| (it, round_seed(&it.1, round), 0))
        });
        let mut rounds = Rounds {
            options: self,
            attempts: self.shard.of(attempts),
            harness_errors: Vec::new(),
            totals: CampaignTotals::default(),
            on_run,
        };
        engine.run(&mut rounds).await;
        for (attempt, result) in std::mem::take(&mut rounds.harness_errors) {
            rounds.count(attempt, result);
        }
        rounds.totals
    }

    /// The number of runs of this shard, if the rounds are limited.
    pub(crate) fn total(&self) -> Option<u64> {
        let total = self.rounds?.checked_mul(self.plans.len() as u64)?;
        Some(self.shard.share_of(total))
    }
}

impl<I, F: FnMut(CampaignRun, &CampaignTotals)> Rounds<'_, I, F> {
    fn count(&mut self, ((_, plan), seed, retried): Attempt<'_>, mut result: TrialResult) {
        // At the end, the rates of known issues decide whether they excuse the run.
        let known = result
            .as_mut()
            .map(|run| std::mem::take(&mut run.verdict.known));
        let (name, known) = (plan.name.clone(), known.unwrap_or_default());
        self.totals.retried += u64::from(retried);
        self.totals.count(class_of(&result), !known.is_empty());
        (self.on_run)(
            CampaignRun {
                name,
                seed,
                retried,
                result,
                known,
            },
            &self.totals,
        );
    }
}

impl<'a, I, F> TrialPolicy for Rounds<'a, I, F>
where
    I: Iterator<Item = Attempt<'a>>,
    F: FnMut(CampaignRun, &CampaignTotals),
{
    type Tag = Attempt<'a>;
    const KEEPS_INTERRUPTED: bool = true;

    fn next_trial(&mut self, _: Duration) -> Option<(Self::Tag, TrialRequest)> {
        let retry = self.harness_errors.pop();
        let retry = retry.map(|((plan, seed, retried), _)| (plan, seed, retried + 1));
        let attempt @ ((suite, plan), seed, _) = retry.or_else(|| self.attempts.next())?;
        let request =
            TrialRequest::of_suite(suite).with(["--only", &plan.name, "--seed", &seed.to_string()]);
        Some((attempt, request.with(&self.options.arguments)))
    }

    fn record(&mut self, attempt: Self::Tag, result: TrialResult) -> Flow {
        let options = self.options;
        // Only harness errors are retried: retrying a violation could hide it.
        let may_retry = class_of(&result) == ResultClass::HarnessError
            && !result.iter().any(|run| run.has_failed_audit());
        if may_retry && attempt.2 < options.retries {
            self.harness_errors.push((attempt, result));
            return Flow::Continue;
        }
        self.count(attempt, result);
        match options.claim {
            // A claim can only be shown if no run fails.
            claim if self.totals.failed > 0 && (options.until_fail || claim.is_some()) => {
                Flow::Cancel
            }
            // The runs in progress may still fail.
            Some(claim) if self.totals.excludes(claim) => Flow::Drain,
            _ => Flow::Continue,
        }
    }

    fn expected_trials(&self) -> Option<u64> {
        let for_claim = self.options.claim.map(trials_for);
        self.options.total().into_iter().chain(for_claim).min()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CampaignTotals {
    pub passed: u64,
    pub failed: u64,
    /// Number of runs whose violations are all known issues. They are excluded from the failure
    /// rate, since a known issue may hide a new one.
    pub known: u64,
    /// Runs without a verdict. Excluded from the rate.
    pub undecided: u64,
    /// Runs that were repeated after a harness error.
    pub retried: u64,
}

impl CampaignTotals {
    pub(crate) fn count(&mut self, class: ResultClass, known: bool) {
        if known {
            self.known += 1;
            return;
        }
        let count = match failed(class) {
            Some(true) => &mut self.failed,
            Some(false) => &mut self.passed,
            None => &mut self.undecided,
        };
        *count += 1;
    }

    pub(crate) const fn total(&self) -> u64 {
        self.passed + self.failed + self.known + self.undecided
    }

    /// The failure rate of the runs that passed or failed.
    pub(crate) fn rate(&self) -> MeasuredRate {
        MeasuredRate::of(self.failed, self.failed + self.passed)
    }

    /// Whether the runs so far show, at 95 % confidence, that the failure rate is below `max_rate`.
    /// If no run fails, this turns true after a fixed number of runs, so calling it after each run
    /// does not bias the test.
    pub(crate) fn excludes(&self, max_rate: f64) -> bool {
        self.failed == 0 && self.rate().below() < max_rate
    }

    /// How many more runs must pass to show that the failure rate is below `max_rate`.
    pub(crate) fn lacks(&self, max_rate: f64) -> u64 {
        // At least one more run is needed: the confidence bound must be strictly below `max_rate`.
        trials_for(max_rate).saturating_sub(self.passed).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::campaign::engine::fake::{FakeExecutor, trial_with};

    /// Runs of a second each, whose classes are `classes` and then passes.
    async fn run(options: CampaignOptions, limit: u64, classes: &[ResultClass]) -> CampaignTotals {
        let executor = FakeExecutor::new(|number, _| {
            (
                1,
                trial_with(*classes.get(number).unwrap_or(&ResultClass::Pass)),
            )
        });
        let plans = vec![(String::new(), Plan::default())];
        let engine = executor.engine(2).within(Duration::from_secs(limit));
        CampaignOptions { plans, ..options }
            .run(engine, |_, _| {})
            .await
    }

    #[tokio::test(start_paused = true)]
    async fn a_claim_ends_with_enough_passes_or_with_a_failure() {
        let options = || CampaignOptions {
            claim: Some(0.1),
            ..CampaignOptions::default()
        };
        let totals = run(options(), 999, &[]).await;
        assert!(totals.excludes(0.1) && totals.total() <= trials_for(0.1) + 1);
        let totals = run(options(), 999, &[ResultClass::Pass, ResultClass::Violation]).await;
        assert!(totals.failed == 1 && totals.total() <= 2 && !totals.excludes(0.1));
    }

    #[tokio::test(start_paused = true)]
    async fn only_harness_errors_are_retried_and_none_is_lost_when_the_time_is_up() {
        use ResultClass::{HarnessError, Violation};
        let options = || CampaignOptions {
            rounds: Some(2),
            retries: 1,
            ..CampaignOptions::default()
        };
        let totals = run(options(), 999, &[HarnessError, Violation]).await;
        assert_eq!((totals.passed, totals.failed, totals.retried), (1, 1, 1));
        let totals = run(options(), 1, &[HarnessError]).await;
        assert_eq!((totals.passed, totals.undecided, totals.retried), (1, 1, 0));
    }

    #[test]
    fn a_claim_needs_the_runs_of_the_rule_of_three_and_no_failure() {
        let mut totals = CampaignTotals::default();
        for _ in 0..298 {
            totals.count(ResultClass::Pass, false);
        }
        assert!(!totals.excludes(0.01));
        assert_eq!(totals.lacks(0.01), 1);
        for class in [
            ResultClass::Inconclusive,
            ResultClass::Insufficient,
            ResultClass::HarnessError,
            ResultClass::Interrupted,
        ] {
            totals.count(class, false);
            assert!(!totals.excludes(0.01), "{class:?} proves nothing");
        }
        totals.count(ResultClass::Pass, false);
        assert!(totals.excludes(0.01));
        totals.count(ResultClass::Violation, true);
        assert!(totals.excludes(0.01), "a known issue is no failure");
        totals.count(ResultClass::Violation, false);
        assert!(!totals.excludes(0.01));
        assert_eq!(totals.total(), 305);
    }

    #[test]
    fn a_run_with_a_known_issue_shows_nothing_about_others() {
        let mut totals = CampaignTotals::default();
        (0..1_000).for_each(|_| totals.count(ResultClass::Violation, true));
        assert!(!totals.excludes(0.01));
        assert_eq!((totals.lacks(0.01), totals.rate().trials), (299, 0));
    }
}
