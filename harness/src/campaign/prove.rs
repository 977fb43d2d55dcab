//! Measures how reliably the checkers find planted bugs and published anomalies, and how often they
//! raise false alarms on the same systems without the bugs (the *controls*).
//!
//! Each trial stops at its first violation, if a streaming checker is available.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use tribunal_results::run::{RunDir, quoted};
use tribunal_results::statistics::proof::{
    ControlResult, Detection, MeasuredRate, UnexpectedTrial,
};
use tribunal_results::{Nanos, ResultClass};

use super::engine::{Flow, TrialEngine, TrialOutcome, TrialPolicy, TrialRequest, TrialResult};
use crate::program::clock::nanos;
use crate::record;
use crate::suite::plan::{Plan, PublishedAnomaly};

#[derive(Clone, Debug)]
pub(crate) struct ProveOptions {
    /// Each plan with the name or file of its suite.
    pub plans: Vec<(String, Plan)>,
    /// Each plan is tested with the seeds from 1 to this.
    pub seeds: u64,
    /// Whether to stop testing a bug after the first seed that finds it.
    pub until_found: bool,
    /// Whether to test the targets without their bugs, too.
    pub controls: bool,
    /// Time limit for finding an anomaly, measured from the start of its run. An anomaly whose last
    /// operation completes later does not count as found.
    pub within: Duration,
}

#[derive(Clone, Debug)]
pub(crate) enum ProofOutcome {
    Detection(Detection),
    Control(ControlResult),
}

/// Runs all trials. Calls `on_outcome` once for each bug and each control (a target without its
/// bug), with its result, the number of results so far, and the total number.
pub(crate) async fn prove(
    options: &ProveOptions,
    engine: TrialEngine<'_>,
    on_outcome: impl FnMut(ProofOutcome, usize, usize),
) {
    let subjects = list_subjects(options);
    engine
        .run(&mut Proof {
            options,
            subjects,
            on_outcome,
        })
        .await;
}

struct Proof<'a, F> {
    options: &'a ProveOptions,
    subjects: Vec<TrialSubject<'a>>,
    on_outcome: F,
}

/// A plan under test: either with its planted bug, or without it as a control for false alarms.
struct TrialSubject<'a> {
    suite: &'a str,
    plan: &'a Plan,
    is_control: bool,
    started: u64,
    /// By seed, with the number of operations until the anomaly.
    trials: BTreeMap<u64, (TrialOutcome, u64)>,
    is_complete: bool,
}

impl<F: FnMut(ProofOutcome, usize, usize)> TrialPolicy for Proof<'_, F> {
    /// The index of the subject, and the seed.
    type Tag = (usize, u64);

    fn next_trial(&mut self, _: Duration) -> Option<(Self::Tag, TrialRequest)> {
        let options = self.options;
        let (index, subject) = self.subjects.iter_mut().enumerate().find(|(_, it)| {
            // With `until_found`, a trial runs only if the previous seed has missed the bug.
            let must_wait = options.until_found && it.started > it.trials.len() as u64;
            !it.is_complete && it.started < options.seeds && !must_wait
        })?;
        subject.started += 1;
        let request = TrialRequest::default().with(subject.arguments(subject.started));
        let fail_fast = subject
            .plan
            .deterministic
            .is_none()
            .then_some("--fail-fast");
        Some(((index, subject.started), request.with(fail_fast)))
    }

    fn record(&mut self, (index, seed): Self::Tag, result: TrialResult) -> Flow {
        let (options, subject) = (self.options, &mut self.subjects[index]);
        let (outcome, mut operations) = (TrialOutcome::of_expectation(&result), 0);
        // After another outcome, the data is needed for debugging.
        if let Some(run) = result
            .ok()
            .filter(|it| it.verdict.class == ResultClass::Pass)
        {
            record::data::remove_data(&RunDir::at(&run.directory));
            if let TrialOutcome::Found(_, at) = outcome {
                operations = count_completions_until(&run.directory, at);
            }
        }
        let is_found = matches!(outcome, TrialOutcome::Found(_, at) if at <= nanos(options.within));
        subject.trials.insert(seed, (outcome, operations));
        subject.is_complete =
            subject.trials.len() as u64 == options.seeds || (options.until_found && is_found);
        if subject.is_complete {
            let outcome = match subject.is_control {
                true => ProofOutcome::Control(subject.summarize_control()),
                false => ProofOutcome::Detection(subject.summarize_detection(options.within)),
            };
            let done = self.subjects.iter().filter(|it| it.is_complete).count();
            (self.on_outcome)(outcome, done, self.subjects.len());
        }
        Flow::Continue
    }

    fn expected_trials(&self) -> Option<u64> {
        (!self.options.until_found).then(|| self.subjects.len() as u64 * self.options.seeds)
    }
}

/// Whether the plan has a planted bug, or expects the anomaly of a published finding.
pub(crate) fn has_something_to_find(plan: &Plan) -> bool {
    plan.target.bug.is_some() || (plan.finding.is_some() && !plan.expect.is_empty())
}

/// Lists all plans that expect an anomaly, followed by their controls.
fn list_subjects(options: &ProveOptions) -> Vec<TrialSubject<'_>> {
    let mut seen = Vec::new();
    let controls = options.plans.iter().filter(|(_, plan)| {
        // Plans that differ only in bug, name, seed and expectations share one control.
        let mut bare = plan.clone();
        (bare.target.bug, bare.name, bare.seed) = (None, String::new(), 0);
        bare.expect.clear();
        let can_be_control = plan.target.bug.is_some() || plan.expect.is_empty();
        let is_new = options.controls && can_be_control && !seen.contains(&bare);
        seen.extend(is_new.then_some(bare));
        is_new
    });
    let bugs = options
        .plans
        .iter()
        .filter(|it| has_something_to_find(&it.1));
    let plans = (bugs.map(|it| (it, false))).chain(controls.map(|it| (it, true)));
    let subjects = plans.map(|((suite, plan), is_control)| TrialSubject {
        suite,
        plan,
        is_control,
        started: 0,
        trials: BTreeMap::new(),
        is_complete: false,
    });
    subjects.collect()
}

fn count_completions_until(directory: &Path, time: Nanos) -> u64 {
    record::history(&RunDir::at(directory).history()).map_or(0, |journal| {
        let ends = journal
            .history
            .calls()
            .iter()
            .flat_map(|call| &call.completed);
        ends.filter(|end| end.time <= time).count() as u64
    })
}

impl TrialSubject<'_> {
    /// The arguments of `tribunal run`.
    fn arguments(&self, seed: u64) -> Vec<String> {
        let (plan, seed) = (self.plan, seed.to_string());
        let mut words = vec![self.suite, "--only", &plan.name, "--seed", &seed];
        words.extend((self.is_control && plan.target.bug.is_some()).then_some("--without-bug"));
        words.extend(plan.deterministic.as_ref().map(|_| "--deterministic"));
        let words = words.into_iter().map(str::to_owned);
        words.chain(self.binary_argument()).collect()
    }

    /// The `--binary` argument for the plan's version of the system, if the plan specifies one.
    fn binary_argument(&self) -> Option<String> {
        let name = &self.plan.target.target;
        let path = self.plan.program()?;
        let new = self.plan.versions.as_ref().map(|it| format!(",{}", it.new));
        Some(format!("--binary={name}={path}{}", new.unwrap_or_default()))
    }

    fn describe_unexpected(&self, seed: u64, reason: &str) -> UnexpectedTrial {
        let words = Vec::from_iter(self.arguments(seed).iter().map(|word| quoted(word)));
        UnexpectedTrial {
            seed,
            why: reason.to_owned(),
            reproduce: format!("tribunal run {}", words.join(" ")),
        }
    }

    fn summarize_detection(&self, within: Duration) -> Detection {
        let (mut times, mut operations) = (Vec::new(), Vec::new());
        let (mut missed, mut broken) = (Vec::new(), Vec::new());
        let mut anomalies: BTreeMap<String, u64> = BTreeMap::new();
        for (seed, (outcome, completed)) in &self.trials {
            let miss = |reason: &str| self.describe_unexpected(*seed, reason);
            match outcome {
                TrialOutcome::Found(anomaly, at) if *at <= nanos(within) => {
                    times.push(*at as f64 / 1e9);
                    operations.push(*completed);
                    *anomalies.entry(anomaly.clone()).or_default() += 1;
                }
                TrialOutcome::Found(anomaly, at) => {
                    let seconds = *at as f64 / 1e9;
                    missed.push(miss(&format!(
                        "{anomaly} found too late, after {seconds:.2} s"
                    )));
                }
                TrialOutcome::Nothing => missed.push(miss("no checker found a violation")),
                // The checkers are under test here, and an undecided one has missed the bug.
                TrialOutcome::Other(reason) | TrialOutcome::Undecided(reason) => {
                    missed.push(miss(reason));
                }
                TrialOutcome::Broken(reason) => broken.push(miss(reason)),
            }
        }
        times.sort_by(f64::total_cmp);
        operations.sort_unstable();
        let (hits, plan) = (times.len() as u64, self.plan);
        let (finding, bug) = (plan.finding.as_ref(), plan.target.bug.clone());
        Detection {
            target: plan.target.target.clone(),
            bug: bug.unwrap_or_else(|| format!("{}/{}", plan.suite, plan.name)),
            finding: finding.map(|finding| describe_finding(finding, plan)),
            source: finding.and_then(|finding| finding.source.clone()),
            run: plan.name.clone(),
            rate: MeasuredRate::of(hits, hits + missed.len() as u64),
            median_s: times.get(times.len() / 2).copied(),
            slowest_s: times.last().copied(),
            median_operations: operations.get(operations.len() / 2).copied(),
            anomalies,
            missed,
            broken,
        }
    }

    fn summarize_control(&self) -> ControlResult {
        let (mut false_alarms, mut broken) = (Vec::new(), Vec::new());
        for (seed, (outcome, _)) in &self.trials {
            let (list, text) = match outcome {
                TrialOutcome::Nothing => continue,
                TrialOutcome::Found(text, _) | TrialOutcome::Other(text) => {
                    (&mut false_alarms, text)
                }
                TrialOutcome::Undecided(text) | TrialOutcome::Broken(text) => (&mut broken, text),
            };
            list.push(self.describe_unexpected(*seed, text));
        }
        let decided = self.trials.len() - broken.len();
        ControlResult {
            target: self.plan.target.target.clone(),
            run: self.plan.name.clone(),
            alarms: MeasuredRate::of(false_alarms.len() as u64, decided as u64),
            false_alarms,
            broken,
        }
    }
}

/// Describes a published anomaly, naming the installed version of the system.
fn describe_finding(finding: &PublishedAnomaly, plan: &Plan) -> String {
    let installed = plan.system().and_then(|system| system.installed().ok()?);
    finding.says_of(&installed.unwrap_or_else(|| plan.target.target.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::campaign::engine::fake::{FakeExecutor, trial_with};

    #[tokio::test(start_paused = true)]
    async fn a_bug_gets_further_seeds_only_until_it_is_found() {
        let mut plan = Plan::default();
        plan.target.bug = Some("planted".into());
        for (until_found, expected) in [(true, (1, 3)), (false, (3, 5))] {
            let executor = FakeExecutor::new(|number, _| {
                let mut run = trial_with(if number < 2 {
                    ResultClass::Pass
                } else {
                    ResultClass::Violation
                });
                (run.verdict.class, run.verdict.expected) =
                    (ResultClass::Pass, vec!["lost-write".into()]);
                (1, run)
            });
            let (plans, within) = (vec![(String::new(), plan.clone())], Duration::from_secs(9));
            let options = ProveOptions {
                plans,
                seeds: 5,
                until_found,
                controls: false,
                within,
            };
            let mut rates = Vec::new();
            prove(
                &options,
                executor.engine(4),
                |outcome, _, _| match outcome {
                    ProofOutcome::Detection(it) => rates.push((it.rate.hits, it.rate.trials)),
                    ProofOutcome::Control(it) => panic!("{it:?}"),
                },
            )
            .await;
            assert_eq!(rates, [expected]);
        }
    }
}
