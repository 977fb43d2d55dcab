//! Runs the trials of several candidate plans at once, until the evidence decides for one.

use std::time::Duration;

use crate::campaign::engine::{
    Flow, TrialOutcome, TrialPolicy, TrialRequest, TrialResult, TrialTally, trial_seed,
};
use crate::campaign::replay::SoughtAnomalies;
use crate::suite::plan::Plan;

/// When the trials of a candidate decide.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Threshold {
    pub(crate) trials_max: u64,
    pub(crate) hits_min: u64,
    pub(crate) misses_max: u64,
}

impl Threshold {
    /// The anomaly must show in the fraction `share` of `trials`, and at least once.
    pub(crate) fn of(trials: u64, share: f64) -> Self {
        // The epsilon absorbs rounding errors in the product.
        let hits_min = ((share * trials as f64 - 1e-9).ceil() as u64).clamp(1, trials.max(1));
        Self {
            trials_max: trials,
            hits_min,
            misses_max: trials.saturating_sub(hits_min),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Candidate {
    pub(crate) label: String,
    /// If its trials have seeds of their own, the seed becomes one that showed the anomaly.
    pub(crate) plan: Plan,
    pub(crate) tally: TrialTally,
    /// No trial begins with less time left, since it could not finish.
    pub(crate) time_min: Duration,
    /// Whether the plan shows the anomaly often enough; `None` until that is decided.
    pub(crate) holds: Option<bool>,
}

impl Candidate {
    pub(crate) fn new(label: impl Into<String>, plan: Plan) -> Self {
        Self {
            label: label.into(),
            plan,
            ..Self::default()
        }
    }

    /// A trial without a verdict is in no rate, but it uses up one of the candidate's trials.
    const fn misses(&self) -> u64 {
        self.tally.total() - self.tally.found
    }
}

/// Ends when one candidate holds, or all are decided. Earlier candidates go first.
pub(crate) struct Race<'a> {
    pub(crate) candidates: &'a mut [Candidate],
    pub(crate) threshold: Threshold,
    pub(crate) sought: &'a SoughtAnomalies,
    /// Whether a trial ends at its first violation.
    pub(crate) fails_fast: bool,
    pub(crate) on_decided: &'a dyn Fn(&Candidate),
    /// The tags of the trials that run.
    pub(crate) running: Vec<(usize, u64)>,
}

impl Race<'_> {
    fn running_count(&self, index: usize) -> u64 {
        self.running.iter().filter(|tag| tag.0 == index).count() as u64
    }

    /// Whether another trial could matter. Among several candidates, one without a hit gets only
    /// the trials that would reject it.
    fn wants_trial(&self, index: usize) -> bool {
        let (candidate, threshold) = (&self.candidates[index], self.threshold);
        let is_alone = self
            .candidates
            .iter()
            .filter(|it| it.holds.is_none())
            .count()
            == 1;
        let to_reject = (threshold.misses_max + 1).saturating_sub(candidate.misses());
        let to_accept = threshold.hits_min.saturating_sub(candidate.tally.found);
        let wanted = to_reject.max(u64::from(candidate.tally.found > 0 || is_alone) * to_accept);
        let left = threshold.trials_max.saturating_sub(candidate.tally.total());
        candidate.holds.is_none() && self.running_count(index) < wanted.min(left)
    }
}

impl TrialPolicy for Race<'_> {
    /// The index of the candidate, and the seed.
    type Tag = (usize, u64);
    const AT_TIME_LIMIT: Flow = Flow::Cancel;

    fn describe(&self, (index, _): &Self::Tag) -> Option<String> {
        Some(self.candidates[*index].label.clone()).filter(|it| !it.is_empty())
    }

    fn next_trial(&mut self, time_left: Duration) -> Option<(Self::Tag, TrialRequest)> {
        let wanting = (0..self.candidates.len()).filter(|index| {
            self.wants_trial(*index) && self.candidates[*index].time_min <= time_left
        });
        let index = wanting.min_by_key(|index| self.candidates[*index].tally.found == 0)?;
        let Candidate { plan, tally, .. } = &self.candidates[index];
        let number = tally.total() + self.running_count(index);
        let tag = (index, trial_seed(plan, number));
        let request = TrialRequest::of_plan(plan, number).disposable();
        self.running.push(tag);
        Some((tag, request.with(self.fails_fast.then_some("--fail-fast"))))
    }

    fn record(&mut self, tag @ (index, seed): Self::Tag, result: TrialResult) -> Flow {
        if let Some(position) = self.running.iter().position(|it| *it == tag) {
            self.running.swap_remove(position);
        }
        // A trial may finish before it is cancelled. Its result must not change a decision.
        if !self.is_wanted(&tag) {
            return Flow::Continue;
        }
        let (candidate, threshold) = (&mut self.candidates[index], self.threshold);
        let outcome = self.sought.classify(&result);
        if let TrialOutcome::Found(..) = outcome {
            candidate.plan.seed = seed;
        }
        candidate.tally.add(&outcome);
        let holds = candidate.tally.found >= threshold.hits_min;
        let is_exhausted = candidate.tally.total() >= threshold.trials_max;
        if holds || is_exhausted || candidate.misses() > threshold.misses_max {
            candidate.holds = Some(holds);
            (self.on_decided)(candidate);
        }
        if holds { Flow::Cancel } else { Flow::Continue }
    }

    fn is_wanted(&self, (index, _): &Self::Tag) -> bool {
        self.candidates[*index].holds.is_none()
            && self.candidates.iter().all(|it| it.holds != Some(true))
    }
}

#[cfg(test)]
mod tests {
    use tribunal_results::ResultClass::{Insufficient, Pass, Violation};

    use super::*;
    use crate::campaign::engine::fake::{FakeExecutor, trial_with};

    #[test]
    fn a_share_of_trials_is_rounded_up() {
        let cases = [(5, 0.8), (5, 0.81), (10, 0.8), (3, 0.0), (1, 1.0)];
        assert_eq!(
            cases.map(|(trials, share)| Threshold::of(trials, share).hits_min),
            [4, 5, 8, 1, 1]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_candidate_gets_only_the_trials_that_can_decide_it() {
        let executor = FakeExecutor::new(|_, request| {
            let index = request.plan.as_ref().unwrap().clients;
            (
                1,
                trial_with([Pass, Insufficient, Violation, Violation][index]),
            )
        });
        let mut candidates = [0, 1, 2, 3].map(|clients| {
            Candidate::new(
                "",
                Plan {
                    clients,
                    ..Plan::default()
                },
            )
        });
        let mut race = Race {
            candidates: &mut candidates,
            threshold: Threshold::of(5, 0.8),
            sought: &SoughtAnomalies::default(),
            fails_fast: true,
            on_decided: &|_| {},
            running: Vec::new(),
        };
        executor.engine(1).run(&mut race).await;
        assert_eq!(
            candidates.map(|it| (it.holds, it.tally.total(), it.tally.rate().trials)),
            [
                (Some(false), 2, 2),
                (Some(false), 2, 0),
                (Some(true), 4, 4),
                (None, 0, 0)
            ]
        );
    }
}
