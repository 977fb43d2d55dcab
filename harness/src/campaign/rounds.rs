//! A campaign: repeats the runs of a suite in parallel, until a stop condition is met.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::watch;
use tribunal_results::ResultClass;
use tribunal_results::statistics::{MeasuredRate, trials_for};

use super::pool::{self, NOT_BEGUN, PoolControl, RunOutput, run_tribunal};
use super::shard::Shard;
use super::{failed, known};
use crate::program::clock::RunClock;
use crate::run::directory;
use crate::suite::known::KnownIssue;
use crate::suite::plan::Plan;
use crate::suite::seed;

#[derive(Clone, Debug)]
pub struct CampaignOptions {
    /// The plans of a round, each with the name or file of its suite.
    pub plans: Vec<(String, Plan)>,
    /// Maximum number of rounds. If `None`, only `lasts`, `until_fail` or `claim` ends the campaign.
    pub rounds: Option<u64>,
    /// Time limit of the campaign. No run starts after it has elapsed.
    pub lasts: Option<Duration>,
    /// Whether the first failure ends the campaign. Known issues do not.
    pub until_fail: bool,
    /// An upper bound on the failure rate, as a fraction of runs. The campaign ends when enough
    /// runs have passed to show this bound at 95 % confidence, or when a run fails other than by a
    /// known issue.
    pub claim: Option<f64>,
    pub jobs: usize,
    /// Maximum number of times that a run is retried after a harness error.
    pub retries: u32,
    pub same_seeds: bool,
    pub shard: Shard,
    /// Known issues. Violations that match them do not count as failures.
    pub known: Vec<KnownIssue>,
    /// Arguments for each run, in addition to its suite, name and seed.
    pub arguments: Vec<OsString>,
    pub out: PathBuf,
}

#[derive(Clone, Debug)]
pub struct CampaignRun {
    pub name: String,
    pub seed: u64,
    /// Number of retries after harness errors.
    pub retried: u32,
    /// The run's output, or the reason why there is none.
    pub told: Result<RunOutput, String>,
    /// The tickets of known issues, if they explain all anomalies of the run.
    pub known: Vec<String>,
}

impl CampaignRun {
    pub fn class(&self) -> ResultClass {
        match &self.told {
            Ok(output) => output.verdict.class,
            Err(reason) if reason == NOT_BEGUN => ResultClass::Interrupted,
            Err(_) => ResultClass::HarnessError,
        }
    }

    fn remove_directory(self) {
        if let Ok(RunOutput { directory, .. }) = self.told {
            // Failing to remove the directory is harmless.
            let _ignored = std::fs::remove_dir_all(&directory);
            directory
                .parent()
                .into_iter()
                .for_each(directory::repair_latest_link);
        }
    }
}

impl CampaignOptions {
    /// Runs the campaign, and reports each run with the totals so far. When `stop` turns true or a
    /// failure ends the campaign, the running processes are asked to stop.
    pub async fn run(
        &self,
        stop: &watch::Receiver<bool>,
        mut on_run: impl FnMut(CampaignRun, &CampaignTotals),
    ) -> CampaignTotals {
        let mut totals = CampaignTotals::default();
        let (clock, time_limit) = (RunClock::start(), self.lasts);
        let in_time = move || {
            let elapsed = Duration::from_nanos(clock.now());
            time_limit.is_none_or(|time_limit| elapsed < time_limit)
        };
        let (end, ending) = watch::channel(false);
        let runs = self
            .scheduled_runs()
            .take_while(|_| in_time())
            .map(|(round, plan)| self.start_run(round, plan, in_time, ending.clone()));
        let on_result = |run: Result<CampaignRun, String>| {
            let mut run = run.unwrap_or_else(|reason| CampaignRun {
                name: String::new(),
                seed: 0,
                retried: 0,
                told: Err(reason),
                known: Vec::new(),
            });
            if let Ok(output) = &run.told {
                run.known = known::tickets_alone(&self.known, &output.run, &output.verdict);
            }
            // Discard a run that was interrupted because the campaign ended. Report a run that the
            // user interrupted.
            let is_over = *ending.borrow() && !*stop.borrow();
            if is_over && run.class() == ResultClass::Interrupted {
                run.remove_directory();
                return PoolControl::Finish;
            }
            totals.add_run(&run);
            let next = totals.next_pool_action(self);
            on_run(run, &totals);
            if next == PoolControl::End {
                // Signal the other runs to stop, but wait for them (`Finish` rather than `End`), so
                // that they can clean up.
                end.send_replace(true);
                return PoolControl::Finish;
            }
            next
        };
        tokio::select! {
            () = pool::run(runs, self.jobs, &ending, on_result) => {}
            () = pool::pass_on(stop.clone(), &end) => {}
        }
        totals
    }

    /// The runs of this shard, round by round.
    fn scheduled_runs(&self) -> impl Iterator<Item = (u64, &(String, Plan))> {
        let rounds = 0..self.rounds.unwrap_or(u64::MAX);
        let runs = rounds.flat_map(|round| self.plans.iter().map(move |plan| (round, plan)));
        // Without plans, `flat_map` would loop through the empty rounds forever.
        let runs = runs.take(if self.plans.is_empty() { 0 } else { usize::MAX });
        self.shard.of(runs)
    }

    /// The number of runs of this shard, if the rounds are limited.
    pub fn total(&self) -> Option<u64> {
        let total = self.rounds?.checked_mul(self.plans.len() as u64)?;
        Some(self.shard.share_of(total))
    }

    fn start_run(
        &self,
        round: u64,
        (suite, plan): &(String, Plan),
        has_time_left: impl Fn() -> bool + Send + 'static,
        stop: watch::Receiver<bool>,
    ) -> impl Future<Output = CampaignRun> + Send + 'static {
        // The first round keeps the plan's seed, so that it equals a plain `tribunal run`.
        let seed = match (round, self.same_seeds) {
            (0, _) | (_, true) => plan.seed,
            _ => round_seed(plan.seed, round),
        };
        let mut arguments: Vec<OsString> = vec!["run".into(), suite.into()];
        arguments.extend(["--only".into(), OsString::from(&plan.name)]);
        arguments.extend(["--seed".into(), OsString::from(seed.to_string())]);
        arguments.extend(self.arguments.iter().cloned());
        let (name, out, retries) = (plan.name.clone(), self.out.clone(), self.retries);
        async move {
            let mut run = CampaignRun {
                name,
                seed,
                retried: 0,
                told: run_tribunal(arguments.clone(), &out, Some(stop.clone())).await,
                known: Vec::new(),
            };
            // Only harness errors are retried: retrying a violation could hide it.
            while run.class() == ResultClass::HarnessError
                && run.retried < retries
                && has_time_left()
                && !*stop.borrow()
            {
                run.retried += 1;
                run.told = run_tribunal(arguments.clone(), &out, Some(stop.clone())).await;
            }
            run
        }
    }
}

/// Derives the seed of a run in a later round from its seed in the first round. The result has only
/// 32 bits, so that it is short enough to type.
fn round_seed(first_seed: u64, round: u64) -> u64 {
    seed::stream(first_seed, &format!("round {round}")) >> 32
}

impl CampaignTotals {
    /// Decides from the totals so far whether the campaign starts more runs.
    fn next_pool_action(&self, options: &CampaignOptions) -> PoolControl {
        let failed = self.rate().hits > 0;
        // One failure also ends a campaign with `--claim`: the bound on the failure rate can only
        // be shown if no run failed (see `excludes`).
        if failed && (options.until_fail || options.claim.is_some()) {
            return PoolControl::End;
        }
        match options.claim {
            // Enough runs have passed, but those in progress may still fail, so wait for them and
            // count them.
            Some(claim) if self.rate().below() < claim => PoolControl::Finish,
            _ => PoolControl::Begin,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CampaignTotals {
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
    pub(super) fn add_run(&mut self, run: &CampaignRun) {
        self.retried += u64::from(run.retried);
        self.count(run.class(), !run.known.is_empty());
    }

    pub fn count(&mut self, class: ResultClass, known: bool) {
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

    pub const fn total(&self) -> u64 {
        self.passed + self.failed + self.known + self.undecided
    }

    /// The failure rate of the runs that passed or failed.
    pub fn rate(&self) -> MeasuredRate {
        MeasuredRate::of(self.failed, self.failed + self.passed)
    }

    /// Whether the runs so far show, at 95 % confidence, that the failure rate is below `max_rate`.
    /// If no run fails, this turns true after a fixed number of runs, so calling it after each run
    /// does not bias the test.
    pub fn excludes(&self, max_rate: f64) -> bool {
        self.failed == 0 && self.rate().below() < max_rate
    }

    /// How many more runs must pass to show that the failure rate is below `max_rate`.
    pub fn lacks(&self, max_rate: f64) -> u64 {
        // At least one more run is needed: the confidence bound must be strictly below `max_rate`.
        trials_for(max_rate).saturating_sub(self.passed).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
