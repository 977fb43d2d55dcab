//! Tries a failure with longer faults before it counts as fixed. A longer timeout is a common false fix: the
//! saved faults then end before the system reacts, and the bug stays.

use std::time::Duration;

use tribunal_nemesis::schedule::StretchedPlan;
use tribunal_results::history::times::REACTION_MAX;
use tribunal_results::options::HumanDuration;
use tribunal_results::{ResultClass, RunVerdict, Validity};

use super::super::failure::SavedFailure;
use crate::campaign::engine::{Flow, RunOutput, TrialPolicy, TrialRequest, TrialResult};
use crate::campaign::shrink::without_dangling_steps;
use crate::suite::plan::Plan;

/// One for each trial. The longest run first, so that the others fit beside them.
const FACTORS: [f64; 4] = [25.0, 25.0, 5.0, 5.0];

/// How long the faults of a trial were.
#[derive(Clone, Copy, Debug)]
pub(super) struct FaultLength {
    longest: Duration,
    factor: f64,
    /// Whether the last steps did not fit into the trial.
    lacks_steps: bool,
}

impl FaultLength {
    pub(super) fn describe(self) -> String {
        let (factor, longest) = (self.factor, self.longest.as_secs_f64());
        let cut = if self.lacks_steps {
            ", without the last steps"
        } else {
            ""
        };
        format!("faults {factor:.0} times as long (up to {longest:.1} s{cut})")
    }
}

pub(super) struct LongerFaults<'a> {
    failure: &'a SavedFailure,
    trial_count: u64,
    /// The trials that have not begun, the next one last.
    pending: Vec<(FaultLength, TrialRequest)>,
    /// The longest faults after which the failure's checkers found nothing.
    survived: Option<FaultLength>,
    /// Why the last trial that shows nothing does not count.
    doubt: Option<String>,
    /// A trial with the saved symptom.
    pub(super) recurrence: Option<(FaultLength, RunOutput)>,
    /// A trial with another violation.
    pub(super) new_problem: Option<(FaultLength, RunOutput)>,
}

fn stretch(recorded: &Plan, factor: f64, limit: Duration) -> Option<(FaultLength, Plan)> {
    let StretchedPlan {
        mut nemesis,
        time,
        factor,
        longest,
    } = recorded.nemesis.stretch(recorded.time.0, factor, limit)?;
    nemesis.schedule = without_dangling_steps(&nemesis.schedule);
    let lacks_steps = nemesis.schedule.len() < recorded.nemesis.schedule.len();
    let mut plan = Plan {
        nemesis,
        time: HumanDuration(time),
        ..recorded.clone()
    };
    // Clients that gave up as early as before would not see what the system does later.
    plan.raise_timeout(recorded.timeout.0.mul_f64(factor).min(REACTION_MAX));
    // A correct system may back off for as long as the fault has lasted.
    plan.allow_recovery(longest);
    Some((
        FaultLength {
            longest,
            factor,
            lacks_steps,
        },
        plan,
    ))
}

impl<'a> LongerFaults<'a> {
    /// `request` turns a plan and a number into a trial.
    pub(super) fn new(
        failure: &'a SavedFailure,
        recorded: &Plan,
        request: impl Fn(&Plan, u64) -> TrialRequest,
    ) -> Self {
        let limit = (failure.longest_fault).map_or(REACTION_MAX, |limit| limit.0.min(REACTION_MAX));
        let plans = FACTORS
            .iter()
            .rev()
            .filter_map(|factor| stretch(recorded, *factor, limit));
        let trials = plans
            .zip(0..)
            .map(|((length, plan), number)| (length, request(&plan, number)));
        let pending = Vec::from_iter(trials);
        let is_at_limit = pending.is_empty() && recorded.nemesis.kinds().next().is_some();
        Self {
            failure,
            trial_count: pending.len() as u64,
            pending,
            survived: None,
            doubt: is_at_limit
                .then(|| format!("the limit for a fault is {}", HumanDuration(limit))),
            recurrence: None,
            new_problem: None,
        }
    }

    pub(super) const fn has_trials(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Says how far the trials went; `None` for a failure without faults.
    pub(super) fn describe_reach(&self) -> Option<String> {
        match (self.survived, &self.doubt) {
            (Some(length), _) => Some(format!(
                "it did not return with {}, but a longer timeout could still hide it",
                length.describe()
            )),
            (None, Some(doubt)) => Some(format!(
                "a longer timeout could hide it, since no trial with longer faults could show it: {doubt}"
            )),
            (None, None) => None,
        }
    }

    /// Whether the trial's faults took effect, and the checkers of the symptoms found nothing.
    fn has_survived(&self, verdict: &RunVerdict) -> bool {
        let is_of_symptom = |checker: &str| {
            (self.failure.symptoms.iter()).any(|symptom| symptom.checker == checker)
        };
        let mut verdicts = verdict
            .verdicts
            .iter()
            .filter(|own| is_of_symptom(&own.checker));
        let mut faults = self.failure.measured.faults.iter();
        !matches!(
            verdict.class,
            ResultClass::HarnessError | ResultClass::Interrupted
        ) && verdicts.all(|own| own.validity == Validity::Valid)
            && faults.all(|fault| verdict.evidence.faults_bitten.contains_key(fault))
    }
}

impl TrialPolicy for LongerFaults<'_> {
    type Tag = FaultLength;

    fn next_trial(&mut self, _: Duration) -> Option<(FaultLength, TrialRequest)> {
        self.pending.pop()
    }

    fn expected_trials(&self) -> Option<u64> {
        Some(self.trial_count)
    }

    fn describe(&self, length: &FaultLength) -> Option<String> {
        Some(length.describe())
    }

    fn record(&mut self, length: FaultLength, result: TrialResult) -> Flow {
        let Ok(run) = result.map_err(|reason| self.doubt = Some(reason)) else {
            return Flow::Continue;
        };
        if self.recurrence.is_none() && !self.failure.find_anomalies(&run.verdict).is_empty() {
            self.recurrence = Some((length, run));
            return Flow::Cancel;
        }
        if !self.has_survived(&run.verdict) {
            self.doubt = Some(run.verdict.claim.clone());
        } else if self
            .survived
            .is_none_or(|best| best.longest < length.longest)
        {
            self.survived = Some(length);
        }
        let is_new = run.verdict.class == ResultClass::Violation && run.verdict.known.is_empty();
        if is_new && self.new_problem.is_none() {
            self.new_problem = Some((length, run));
        } else {
            run.remove();
        }
        Flow::Continue
    }
}
