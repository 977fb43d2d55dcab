//! The steps of a search: try the saved failures, look for new ones, shrink and save those, and report.

use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::watch;
use tribunal_results::ResultClass;
use tribunal_results::report::junit;
use tribunal_results::report::text::visible;

use super::{SearchArgs, print};
use crate::campaign::known::is_known_anomaly;
use crate::campaign::problem::{Problem, Trigger};
use crate::campaign::regression::{FailureStore, TrialPool, write_source};
use crate::campaign::replay::read_executed_steps;
use crate::campaign::search::{
    BehaviourCoverage, SearchCorpus, SearchOptions, SearchReport, SearchShard, SearchState,
    SearchSummary, SearchTrial, TrialResponse,
};
use crate::campaign::shard::ShardManifest;
use crate::cli::output::{self, OutputDetail};
use crate::cli::regression::{self, Regression};
use crate::cli::{quoted, replay, shrink};
use crate::program::clock::RunClock;

/// A failing run is not shrunk in less than this time, since no trial could finish.
const SHRINK_MIN: Duration = Duration::from_secs(5);
/// A scenario without faults lasts this much longer than the recorded anomaly took to appear.
const MARGIN: Duration = Duration::from_secs(2);

pub(super) struct SearchSession<'a> {
    args: &'a SearchArgs,
    pub(super) manifest: Option<ShardManifest>,
    pub(super) store: Option<FailureStore>,
    pub(super) summary: SearchSummary,
    pub(super) coverage: BehaviourCoverage,
    clock: RunClock,
    /// The name of the reports, without an extension.
    report_stem: String,
}

impl<'a> SearchSession<'a> {
    pub(super) fn new(args: &'a SearchArgs) -> Self {
        let manifest = ShardManifest::begin(args.shard, &args.suite);
        let name = std::path::Path::new(&args.suite)
            .file_stem()
            .unwrap_or_default()
            .display();
        let part = manifest
            .as_ref()
            .map(|it| format!("-{}-of-{}", it.index, it.of));
        Self {
            args,
            report_stem: format!("search-{name}{}", part.unwrap_or_default()),
            manifest,
            store: FailureStore::of(&args.suite, args.seed_corpus.as_deref()),
            summary: SearchSummary::default(),
            coverage: BehaviourCoverage::default(),
            clock: RunClock::start(),
        }
    }

    fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.clock.now())
    }

    fn is_over(&self, stop: &watch::Receiver<bool>) -> bool {
        *stop.borrow() || (self.summary.has_violation() && !self.args.keep_going)
    }

    /// With `--keep-going`, the first half only searches. Milder runs then make most shrinking needless.
    fn should_pause(&self) -> bool {
        match self.args.keep_going {
            true => {
                !self.args.no_shrink
                    && self.summary.problems.pending_count() > 0
                    && self.elapsed() >= self.args.lasts.0 / 2
            }
            false => self.summary.has_violation(),
        }
    }

    fn trial_pool<'b>(&self, stop: &'b watch::Receiver<bool>) -> TrialPool<'b>
    where
        'a: 'b,
    {
        TrialPool {
            jobs: regression::trial_jobs(self.args.jobs),
            out: &self.args.out.out,
            stop,
        }
    }

    pub(super) async fn run(
        &mut self,
        (options, regressions): (&mut SearchOptions, Vec<Regression>),
        corpus: Option<&mut SearchCorpus>,
        stop: &watch::Receiver<bool>,
    ) -> anyhow::Result<()> {
        let trials = (self.trial_pool(stop), &options.known[..]);
        let saved = Vec::from_iter(regressions.iter().map(|(file, failure, plan)| {
            let plan = plan.as_ref().filter(|_| self.args.keep_going)?;
            Some(failure.to_problem(file, plan))
        }));
        let verdicts = regression::verify_all((&self.args.suite, regressions), trials, false).await;
        for (verdict, problem) in verdicts.into_iter().zip(saved) {
            self.summary.add_saved_failure(verdict, problem);
        }
        if self.is_over(stop) {
            say!("the search did not start; --keep-going searches although a saved failure fails");
            return Ok(());
        }
        print::print_header(self.args, options);
        self.clock = RunClock::start();
        for trial in options.apply_baselines(stop).await? {
            self.record_trial(&trial, &BehaviourCoverage::default(), options);
            if print::print_broken_setup(&trial) {
                options.drop_plan(&trial.name);
            }
        }
        let (mut search, mut result) = (SearchState::new(options, corpus)?, Ok(()));
        loop {
            if self.should_pause() {
                self.shrink_pending(stop).await;
            }
            if result.is_err() || self.is_over(stop) || search.is_out_of_time() {
                break;
            }
            result = search
                .run(stop, |trial, coverage| {
                    self.record_trial(trial, coverage, options)
                })
                .await;
        }
        let tally;
        (self.coverage, tally) = search.finish();
        self.summary.finish((&self.coverage, &tally), options);
        result
    }

    fn record_trial(
        &mut self,
        trial: &SearchTrial,
        coverage: &BehaviourCoverage,
        options: &SearchOptions,
    ) -> TrialResponse {
        print::print_trial(trial, coverage, self.elapsed());
        let is_first = !self.summary.has_violation();
        self.summary.count(trial, options);
        let mut response = TrialResponse::default();
        let Some(run) = trial.told.as_ref().filter(|_| trial.is_found()) else {
            return TrialResponse {
                should_pause: self.should_pause(),
                ..response
            };
        };
        write_source(&run.directory, &self.args.suite);
        let steps = read_executed_steps(&run.directory);
        let mut failures = Problem::of_run(run, &steps, |symptom, anomaly| {
            !is_known_anomaly(&options.known, (symptom, anomaly), &run.run)
        });
        if failures.is_empty() {
            // The run has unlisted anomalies, which may be new.
            failures = Problem::of_run(run, &steps, |_, _| true);
        }
        if is_first && !self.args.keep_going {
            output::print_run(&run.clone().into(), OutputDetail::Brief);
        }
        for failure in failures {
            if let Some(known) = self.summary.problems.find_explanation(&failure) {
                response
                    .avoided_faults
                    .extend(known.triggers.iter().map(|it| it.fault.clone()));
            } else if self.args.keep_going {
                say!("      new problem: {}", visible(&failure.example));
            }
            self.summary.problems.add(failure);
        }
        // A kill must not lose the finding. If this fails, the last write says why.
        let _written = self.write_reports(&self.report(Some(Ending::unfinished())), false);
        let is_kept = self
            .summary
            .problems
            .0
            .iter()
            .any(|it| it.runs.contains(&run.directory));
        TrialResponse {
            should_pause: self.should_pause(),
            is_redundant: self.args.keep_going && !is_kept,
            ..response
        }
    }

    /// The problems share the remaining time. Without `--keep-going`, one gets all of it.
    async fn shrink_pending(&mut self, stop: &watch::Receiver<bool>) {
        while !self.args.no_shrink
            && !*stop.borrow()
            && let Some(mut problem) = self.summary.problems.take_pending()
        {
            let others =
                u32::from(self.args.keep_going) * self.summary.problems.pending_count() as u32;
            let left = self.args.lasts.0.saturating_sub(self.elapsed());
            // Finding the triggers takes about as long again as measuring the rate.
            let shares = 1 + u32::from(!problem.is_shrunk);
            let limit = (left / (shares + others) * shares).max(left.min(SHRINK_MIN));
            if let Some(run) = problem.runs.first().cloned() {
                self.shrink(&mut problem, (run, limit), stop).await;
            }
            self.summary.problems.add(problem);
            if !self.args.keep_going {
                break;
            }
        }
    }

    async fn shrink(
        &self,
        problem: &mut Problem,
        (run, limit): (PathBuf, Duration),
        stop: &watch::Receiver<bool>,
    ) {
        let args = self.args;
        if limit < SHRINK_MIN {
            let run = quoted(&run.display().to_string());
            return say!(
                "no time is left to shrink and save the failure; use `tribunal shrink {run}`"
            );
        }
        // The violation counts even if shrinking fails.
        let Ok(mut case) =
            replay::read_replay_case(&run).map_err(|error| error.print_and_exit_code())
        else {
            return;
        };
        let start = self.elapsed();
        let store = self.store.as_ref().filter(|_| case.plan.expect.is_empty());
        if case.plan.expect.is_empty() {
            case.seek(&problem.symptoms);
        }
        let shrunk = if args.keep_going && problem.is_shrunk {
            let mut plan = case.again();
            plan.time.0 = plan
                .time
                .0
                .min(Duration::from_secs(case.found_at.unwrap_or_default().as_secs() + 1) + MARGIN);
            Some(plan)
        } else {
            let shrinking = shrink::ShrinkArgs::for_search(
                run,
                args.out.clone(),
                (args.jobs, limit),
                args.keep_going,
            );
            let result = shrink::shrink_to_suite(&shrinking, &case, store.is_some(), stop).await;
            result
                .map_err(|error| error.print_and_exit_code())
                .ok()
                .flatten()
        };
        if let Some(steps) = shrunk.as_ref().map(|plan| &plan.nemesis.schedule) {
            problem.is_shrunk = steps.len() < case.executed.len().max(2);
            problem.triggers = Trigger::of_steps(steps);
        }
        let known = self.summary.problems.find_explanation(problem);
        if let Some(store) =
            store.filter(|_| known.is_none_or(|it| it.saved_as.is_none()) && !*stop.borrow())
        {
            let trials = (
                self.trial_pool(stop),
                limit.saturating_sub(self.elapsed() - start),
            );
            problem.saved_as =
                regression::save_failure((store, problem), (shrunk.as_ref(), &case), trials).await;
        }
    }

    /// A violation counts even if the search has had another `ending` since.
    pub(super) fn report(&self, ending: Option<Ending>) -> SearchReport<'_> {
        let summary = &self.summary;
        let gaps = summary.gaps(self.manifest.is_none().then_some(summary).as_slice());
        let (class, reason) = match ending.filter(|_| !summary.has_violation()) {
            Some(Ending(class, reason)) => (class, reason),
            None => summary.result_with(&gaps),
        };
        SearchReport {
            suite: &self.args.suite,
            class,
            reason,
            summary,
            gaps,
        }
    }

    pub(super) fn report_path(&self, extension: &str) -> PathBuf {
        self.args
            .out
            .out
            .join(format!("{}.{extension}", self.report_stem))
    }

    pub(super) fn write_reports(
        &self,
        report: &SearchReport<'_>,
        ended: bool,
    ) -> anyhow::Result<()> {
        if let Some(manifest) = self.manifest.clone() {
            let manifest = ShardManifest { ended, ..manifest };
            SearchShard {
                manifest,
                summary: self.summary.clone(),
            }
            .write(&self.args.out.out)?;
        }
        let results = report.to_results();
        let results = Vec::from_iter(results.iter().map(|(info, verdict)| (info, verdict)));
        for (extension, copy, text) in [
            ("html", &None, report.to_html(&self.report_path("html"))?),
            ("json", &None, report.to_json()?),
            ("md", &self.args.summary, report.to_markdown()?),
            ("xml", &self.args.junit, junit::render(&results)?),
        ] {
            for path in [&self.report_path(extension)].into_iter().chain(copy) {
                output::write_file(path, &text)?;
            }
        }
        Ok(())
    }
}

/// Why a search has no result of its own.
pub(super) struct Ending(pub(super) ResultClass, pub(super) String);

impl Ending {
    pub(super) fn unfinished() -> Self {
        Self(ResultClass::Interrupted, "The search did not finish".into())
    }
}
