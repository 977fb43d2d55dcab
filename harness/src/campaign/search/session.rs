//! The steps of a search: look for failures, save each at once, shrink and improve them, and report.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use tribunal_results::ResultClass;
use tribunal_results::run::RunDir;
use tribunal_results::text::join;

use super::baseline::LatePort;
use super::{
    BehaviourCoverage, FOLDER, SearchCorpus, SearchOptions, SearchPolicy, SearchReport,
    SearchShard, SearchState, SearchSummary, SearchTally, SearchTrial, TrialResponse,
};
use crate::campaign::engine::{
    Jobs, RunOutput, TrialEngine, TrialEvent, TrialOutcome, processor_count,
};
use crate::campaign::known::is_known_anomaly;
use crate::campaign::problem::{Problem, TestSetup, Trigger};
use crate::campaign::regression::{
    FailureSaver, FailureStore, Measurement, time_for_shrinking, write_source,
};
use crate::campaign::replay::ReplayCase;
use crate::campaign::scenario::Scenario;
use crate::campaign::shard::ShardManifest;
use crate::campaign::shrink::{self, ShrinkOptions, ShrinkOutcome};
use crate::program::paths::write_atomically;
use crate::program::suspension::ActiveClock;
use crate::run::directory::link_latest;

pub(crate) enum SearchEvent<'a> {
    /// With the time since the start.
    Trial(&'a SearchTrial, &'a BehaviourCoverage, Duration),
    /// The run that ends the search, or a baseline that shows a broken set-up.
    DecisiveRun(&'a RunOutput),
    NewProblem(&'a Problem),
    Shrunk(&'a ReplayCase, &'a ShrinkOutcome),
    /// The file of a failure, its last measurement, and its run.
    Saved(&'a Path, &'a Measurement, &'a Path),
    /// The report of a finding, in case the search is killed.
    InterimReport(&'a SearchReport<'a>),
    /// The violation counts even if shrinking or saving fails.
    Warning(&'a anyhow::Error),
}

/// Why a search has no result of its own.
pub(crate) struct Ending {
    pub(crate) class: ResultClass,
    pub(crate) reason: String,
}

impl Ending {
    pub(crate) fn unfinished() -> Self {
        Self {
            class: ResultClass::Interrupted,
            reason: "The search did not finish".into(),
        }
    }
}

pub(crate) struct SearchSession<'a> {
    suite: &'a str,
    out: &'a Path,
    pub(crate) manifest: Option<ShardManifest>,
    pub(crate) store: Option<FailureStore>,
    pub(crate) summary: SearchSummary,
    pub(crate) coverage: BehaviourCoverage,
    /// The paths of the reports, without extensions: this search's own, and those of the suite's latest.
    pub(crate) reports: [PathBuf; 2],
    /// The failures that are saved, but not yet improved. A milder problem may still replace them.
    provisional: BTreeSet<PathBuf>,
    /// The runs that passed, but are kept to show a gap.
    examples: Vec<RunOutput>,
    clock: ActiveClock,
    on_event: &'a dyn Fn(SearchEvent<'_>),
}

/// The options before any baseline has changed them, and the engine.
type Context<'a> = (&'a SearchOptions, TrialEngine<'a>);

/// The problems of a failed run, without those that known issues explain, unless that leaves none.
fn list_new_problems(run: &RunOutput, engine: TrialEngine<'_>) -> Vec<Problem> {
    let problems = Problem::of_run(run, |symptom, anomaly| {
        !is_known_anomaly(engine.known, (symptom, anomaly), &run.run)
    });
    if problems.is_empty() {
        // All listed anomalies are known, so the run has failed for unlisted ones, which may be new.
        return Problem::of_run(run, |_, _| true);
    }
    problems
}

impl<'a> SearchSession<'a> {
    /// Creates the folder for searches in `out`, and chooses the paths of the reports.
    pub(crate) fn new(
        suite: &'a str,
        out: &'a Path,
        manifest: Option<ShardManifest>,
        store: Option<FailureStore>,
        on_event: &'a dyn Fn(SearchEvent<'_>),
    ) -> anyhow::Result<Self> {
        let folder = out.join(FOLDER);
        std::fs::create_dir_all(&folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
        let shard_suffix = manifest
            .as_ref()
            .map(|shard| format!("-{}-of-{}", shard.index, shard.of));
        let stem = Path::new(suite).file_stem().unwrap_or_default().display();
        let name = format!("{stem}{}", shard_suffix.unwrap_or_default());
        let start = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ");
        let own_report = folder.join(format!("{start}-{name}-{}", std::process::id()));
        let latest_report = out.join(format!("search-{name}"));
        Ok(Self {
            suite,
            out,
            manifest,
            store,
            summary: SearchSummary::default(),
            coverage: BehaviourCoverage::default(),
            reports: [own_report, latest_report],
            provisional: BTreeSet::new(),
            examples: Vec::new(),
            clock: ActiveClock::start(),
            on_event,
        })
    }

    /// Whether to stop drawing trials, and shrink what was found. With `keeps_going`, the first half of the
    /// time only searches, since it often finds milder runs that need no shrinking.
    fn should_pause(&self, context: Context<'_>) -> bool {
        let (options, engine) = context;
        if !options.keeps_going {
            return self.summary.has_violation();
        }
        let has_pending = options.shrinks && self.summary.problems.pending_count() > 0;
        has_pending && engine.time_left() <= options.time_limit / 2
    }

    /// Measures the baselines, runs trials until the search is over, and completes the summary. `stated` are
    /// the options as the user gave them; the baselines adjust a copy.
    pub(crate) async fn run(
        &mut self,
        stated: &SearchOptions,
        mut corpus: Option<&mut SearchCorpus>,
        engine: TrialEngine<'_>,
    ) -> anyhow::Result<()> {
        let mut options = stated.clone();
        self.clock = ActiveClock::start();
        self.summary.seed = Some(options.seed);
        engine.report_phase("measuring the system without faults");
        engine.within(options.time_limit).report_deadline();
        let failed_baselines = options.apply_baselines(engine).await?;
        // `apply_baselines` has deducted its time from the limit.
        let engine = engine.within(options.time_limit);
        let context = (stated, engine);
        engine.report_deadline();
        self.record_failed_baselines(failed_baselines, &mut options, context);
        let mut tally = SearchTally::default();
        let search_clock = ActiveClock::start();
        // A trial may show a port that bypasses the fault proxies. Its plan then tries the switch fabric,
        // and the search begins again, with the coverage and the clock carried over.
        loop {
            let mut search = SearchState::new(&options, corpus.as_deref_mut());
            search.coverage = std::mem::take(&mut self.coverage);
            search.clock = search_clock;
            search.read_corpus()?;
            let late_port = self.run_trials(&mut search, context).await;
            tally.merge(&search.tally);
            self.coverage = search.coverage;
            let Some(port) = late_port else {
                self.summary
                    .finish(&self.coverage, &tally, search.planners, &options);
                self.clean_up_examples();
                self.summary.duration_ms =
                    Duration::from_nanos(self.clock.now()).as_millis() as u64;
                return search.error.map_or(Ok(()), Err);
            };
            let name = options.plans[port.plan_index].name.clone();
            if options.try_switch(port, engine).await? {
                self.summary.forget_passes(&name);
            }
        }
    }

    /// Records the trials, and drops each plan whose baseline had no verdict, since every further run of it
    /// would end in the same way.
    fn record_failed_baselines(
        &mut self,
        trials: Vec<SearchTrial>,
        options: &mut SearchOptions,
        context: Context<'_>,
    ) {
        for trial in trials {
            self.record_trial(&trial, options, &BehaviourCoverage::default(), context);
            if let TrialOutcome::Undecided(_) | TrialOutcome::Broken(_) = trial.outcome {
                if let Some(run) = &trial.run {
                    (self.on_event)(SearchEvent::DecisiveRun(run));
                }
                options.drop_plan(&trial.name);
            }
        }
    }

    /// Runs trials, and pauses them to improve the failures found. Returns `None` when the search is over, or
    /// earlier a port that bypasses the fault proxies, so that its plan can move to the switch fabric.
    async fn run_trials(
        &mut self,
        search: &mut SearchState<'_>,
        context: Context<'_>,
    ) -> Option<LatePort> {
        let (_, engine) = context;
        let options = search.options;
        let mut late_port = None;
        loop {
            if self.should_pause(context) {
                self.improve_pending(context).await;
            }
            let is_decided = self.summary.has_violation() && !options.keeps_going;
            let is_over = engine.is_over() || search.is_out_of_time;
            if is_decided || search.error.is_some() || is_over || options.plans.is_empty() {
                return None;
            }
            if late_port.is_some() {
                return late_port;
            }
            let record = |trial: &_, coverage: &_| {
                let mut response = self.record_trial(trial, options, coverage, context);
                late_port = late_port.take().or_else(|| options.find_late_port(trial));
                response.should_pause |= late_port.is_some();
                response
            };
            engine.report_runs("searching");
            engine.run(&mut SearchPolicy(search, record)).await;
        }
    }

    /// Removes the examples of gaps that were closed. The others must not keep `latest` from a failure.
    fn clean_up_examples(&mut self) {
        self.summary.drop_closed_examples();
        let closed = self
            .examples
            .iter()
            .filter(|run| !self.summary.is_example(&run.directory));
        closed.for_each(RunOutput::remove);
        let failure = self
            .summary
            .problems
            .0
            .first()
            .and_then(|problem| problem.runs.first());
        failure.iter().for_each(|run| link_latest(&RunDir::at(run)));
    }

    /// Adds a trial to the summary, and saves and reports its violation, if any. Returns what the search should
    /// do next: keep or delete the run, avoid the faults of problems that it has seen, or pause.
    fn record_trial(
        &mut self,
        trial: &SearchTrial,
        options: &SearchOptions,
        coverage: &BehaviourCoverage,
        context: Context<'_>,
    ) -> TrialResponse {
        let (_, engine) = context;
        (self.on_event)(SearchEvent::Trial(
            trial,
            coverage,
            Duration::from_nanos(self.clock.now()),
        ));
        let is_first_violation = !self.summary.has_violation();
        let mut response = TrialResponse::default();
        self.summary.count(trial, options, engine.known);
        if let Some(run) = &trial.run
            && self.summary.is_example(&run.directory)
        {
            response.is_example = true;
            self.examples.push(run.clone());
        }
        if let Some(run) = &trial.run
            && trial.has_violation()
        {
            write_source(&run.directory, self.suite);
            let problems = list_new_problems(run, engine);
            if is_first_violation && !options.keeps_going {
                (self.on_event)(SearchEvent::DecisiveRun(run));
            }
            for mut problem in problems {
                problem.settings.clone_from(&trial.settings);
                let plan = options.plans.iter().find(|plan| plan.name == problem.plan);
                problem.setup = plan.map(TestSetup::from_plan);
                problem.find_likely_cause(options.plans.iter());
                if let Some(earlier) = self.summary.problems.find_explanation(&problem) {
                    let faults = earlier.triggers.iter().map(|trigger| trigger.fault.clone());
                    response.avoided_faults.extend(faults);
                } else if options.keeps_going {
                    (self.on_event)(SearchEvent::NewProblem(&problem));
                }
                self.summary.problems.add(problem);
            }
            // Save and report at once, so that the finding survives if the search is killed. An error is
            // ignored here, since writing the final reports will show it.
            self.save_pending(context);
            let report = self.report(Some(Ending::unfinished()));
            let _written = self.write_reports(&report, false);
            (self.on_event)(SearchEvent::InterimReport(&report));
            response.is_redundant = options.keeps_going && !self.summary.lists_run(&run.directory);
        }
        (engine.on_event)(TrialEvent::Achieved(self.describe_achievement(options)));
        response.should_pause = self.should_pause(context);
        response
    }

    fn describe_achievement(&self, options: &SearchOptions) -> String {
        if self.summary.has_violation() {
            return "found a violation; Ctrl-C keeps the result".into();
        }
        let planned = BTreeSet::from_iter(options.plans.iter().flat_map(|it| it.nemesis.kinds()));
        let mut text = match Vec::from_iter(
            planned
                .iter()
                .copied()
                .filter(|it| self.summary.has_survived(it)),
        ) {
            survived if survived.is_empty() => "no fault survived yet".into(),
            survived => format!(
                "survived {} of {} kinds of faults: {}",
                survived.len(),
                planned.len(),
                survived.join(", ")
            ),
        };
        if !self.summary.tickets.is_empty() {
            text += &format!("; known issues: {}", join(&self.summary.tickets, ", "));
        }
        text
    }

    fn open_case(problem: &Problem) -> anyhow::Result<ReplayCase> {
        let mut case = ReplayCase::open(problem.runs.first().context("the failure has no run")?)?;
        if case.plan.expect.is_empty() {
            case.seek(&problem.symptoms);
        }
        Ok(case)
    }

    /// Prepares to save `problem`. `None` if the suite has no place for failures, or expects this anomaly.
    fn saver<'b>(
        &'b self,
        problem: &'b Problem,
        case: &'b ReplayCase,
        options: &'b SearchOptions,
    ) -> Option<FailureSaver<'b>> {
        let expects_anomaly = !case.plan.expect.is_empty();
        if expects_anomaly {
            return None;
        }
        let store = self.store.as_ref()?;
        let current = options
            .plans
            .iter()
            .find(|plan| plan.name == problem.plan)?;
        Some(FailureSaver {
            store,
            problem,
            case,
            current,
        })
    }

    /// Saves the new problems as they were recorded.
    fn save_pending(&mut self, (options, engine): Context<'_>) {
        let mut problems = std::mem::take(&mut self.summary.problems);
        let pending = problems
            .0
            .iter_mut()
            .filter(|it| it.is_pending && options.shrinks);
        for problem in pending {
            if problem.saved_as.is_none() {
                let saved = Self::open_case(problem).and_then(|case| {
                    let saver = self.saver(problem, &case, options);
                    saver
                        .map(|it| it.save_recorded(engine.with_jobs(Jobs::for_gates(options.jobs))))
                        .transpose()
                });
                // If this fails, so does the next write, which says why.
                problem.saved_as = saved.ok().flatten();
                self.provisional.extend(problem.saved_as.clone());
            }
        }
        self.summary.problems = problems;
        self.remove_replaced_files();
    }

    fn remove_replaced_files(&mut self) {
        let problems = &self.summary.problems.0;
        self.provisional.retain(|file| {
            let is_used = problems.iter().any(|it| it.saved_as.as_ref() == Some(file));
            is_used || std::fs::remove_file(file).is_err()
        });
    }

    /// The problems share the remaining time.
    async fn improve_pending(&mut self, (options, engine): Context<'_>) {
        while options.shrinks
            && let Some(mut problem) = self.summary.problems.take_pending()
        {
            let others = self.summary.problems.pending_count() as u32;
            // Finding the triggers takes about as long again as measuring the rate.
            let shares = 1 + u32::from(!problem.is_shrunk);
            let engine = engine.within(engine.time_left() / (shares + others) * shares);
            if let Err(error) = self.improve(&mut problem, (options, engine)).await {
                (self.on_event)(SearchEvent::Warning(
                    &error.context("cannot save the failure"),
                ));
            }
            self.summary.problems.add(problem);
            self.remove_replaced_files();
        }
    }

    async fn improve(&mut self, problem: &mut Problem, context: Context<'_>) -> anyhow::Result<()> {
        let ((options, engine), case) = (context, Self::open_case(problem)?);
        // There are no faults to remove, so shrinking must not take the time that a gate needs.
        if problem.needs_no_fault()
            && let Some(saver) = self.saver(problem, &case, options)
        {
            let engine = engine.with_jobs(Jobs::for_gates(options.jobs));
            saver.measure_recorded(engine).await?;
        }
        let shrunk = self.shrink(problem, &case, context).await;
        let known = self.summary.problems.find_explanation(problem);
        let saver = self.saver(problem, &case, options);
        if let Some(saver) = saver.filter(|_| known.is_none_or(|it| it.saved_as.is_none())) {
            let engine = engine.with_jobs(Jobs::for_gates(options.jobs));
            let (file, measured) = (saver.file(), saver.improve(shrunk.as_ref(), engine).await?);
            (self.on_event)(SearchEvent::Saved(&file, &measured, case.dir.path()));
            self.provisional.remove(&file);
            problem.saved_as = Some(file);
        }
        Ok(())
    }

    /// Also narrows down the problem's triggers.
    async fn shrink(
        &self,
        problem: &mut Problem,
        case: &ReplayCase,
        (options, engine): Context<'_>,
    ) -> Option<ShrinkOutcome> {
        let limit = match self.saver(problem, case, options) {
            Some(_) => time_for_shrinking(engine.time_left(), case),
            None => engine.time_left(),
        };
        // No candidate could be decided in less time.
        let is_hopeless = engine.is_stopped() || limit < case.trial_time();
        if is_hopeless || (options.keeps_going && problem.is_shrunk) {
            return None;
        }
        let (rules, jobs) = match options.keeps_going {
            // With little time, a few trials that finish are worth more than many that have begun.
            true => (
                ShrinkOptions::TRIAGE,
                Jobs::fixed(options.jobs, processor_count()),
            ),
            false => (
                ShrinkOptions::DEFAULT,
                shrink::default_jobs(options.jobs, case),
            ),
        };
        let engine = engine.with_jobs(jobs).within(limit.min(shrink::TIME_LIMIT));
        let result = shrink::shrink(
            case,
            (rules, case.dir.path().join(shrink::SNAPSHOT_FILE)),
            engine,
        )
        .await;
        let shrunk = result
            .map_err(|error| (self.on_event)(SearchEvent::Warning(&error)))
            .ok()?;
        (self.on_event)(SearchEvent::Shrunk(case, &shrunk));
        problem.settings = Scenario::of(&shrunk.plan).settings;
        problem.client_uses = shrunk.list_needed_uses();
        if shrunk.rate.hits > 0 {
            let steps = &shrunk.plan.nemesis.schedule;
            problem.is_shrunk = steps.len() < case.executed.steps.len().max(2);
            // The steps of a run that was not reduced include those without effect.
            if problem.is_shrunk {
                problem.triggers = Trigger::of_steps(steps, &shrunk.plan);
                problem.find_likely_cause(options.plans.iter());
            }
        }
        Some(shrunk)
    }

    /// Builds the report of the search so far. An early `ending` replaces the result of the runs, unless they
    /// have found a violation.
    pub(crate) fn report(&self, ending: Option<Ending>) -> SearchReport<'_> {
        let (suite, summary) = (self.suite, &self.summary);
        let gaps = summary.gaps(self.manifest.is_none().then_some(summary).as_slice());
        let (class, reason) = match ending.filter(|_| !summary.has_violation()) {
            Some(Ending { class, reason }) => (class, reason),
            None => summary.result_with(&gaps),
        };
        SearchReport {
            suite,
            class,
            reason,
            summary,
            gaps,
        }
    }

    pub(crate) fn write_reports(
        &self,
        report: &SearchReport<'_>,
        ended: bool,
    ) -> anyhow::Result<()> {
        if let Some(manifest) = self.manifest.clone() {
            let (manifest, summary) = (ShardManifest { ended, ..manifest }, self.summary.clone());
            SearchShard { manifest, summary }.write(self.out)?;
        }
        for stem in &self.reports {
            for (extension, text) in [
                ("html", report.to_html(stem)?),
                ("json", report.to_json()?),
                ("md", report.to_markdown()?),
                ("xml", report.to_junit()?),
            ] {
                let file = PathBuf::from(format!("{}.{extension}", stem.display()));
                write_atomically(&file, text)
                    .with_context(|| format!("cannot write {}", file.display()))?;
            }
        }
        Ok(())
    }
}
