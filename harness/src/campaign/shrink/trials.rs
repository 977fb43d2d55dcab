//! Runs the trials of several candidate plans at once, until the evidence decides for one.
//!
//! A trial ends at its first violation. Four trials run per processor, and fewer if nodes are
//! starved; for containers, installed systems and the deterministic machine, one.

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tribunal_results::statistics::proof::MeasuredRate;

use super::write;
use crate::campaign::pool::run_tribunal;
use crate::campaign::replay::{ReplayCase, ReplayOutcome, SoughtAnomalies, classify_replay};
use crate::suite::plan::Plan;

/// A trial whose nodes waited this long for a processor, in nanoseconds, was starved.
const STARVED_MIN: u64 = 500_000_000;

/// When the trials of a candidate decide.
#[derive(Clone, Copy, Debug)]
pub(super) struct Threshold {
    pub(super) trials_max: u64,
    pub(super) hits_min: u64,
    pub(super) misses_max: u64,
}

impl Threshold {
    /// The anomaly must show in the fraction `share` of `trials`, and at least once.
    pub(super) fn of(trials: u64, share: f64) -> Self {
        // The epsilon absorbs rounding errors in the product.
        let hits_min = ((share * trials as f64 - 1e-9).ceil() as u64).clamp(1, trials.max(1));
        Self {
            trials_max: trials,
            hits_min,
            misses_max: trials.saturating_sub(hits_min),
        }
    }
}

#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) label: String,
    /// For a deterministic plan, the seed becomes one that showed the anomaly.
    pub(super) plan: Plan,
    pub(super) rate: MeasuredRate,
    /// The error of the last trial that ended without a verdict. Such trials are not in the rate.
    pub(super) last_error: Option<String>,
    /// Whether the plan shows the anomaly often enough; `None` until that is decided.
    pub(super) holds: Option<bool>,
    started: u64,
    running: u64,
}

impl Candidate {
    pub(super) fn new(label: impl Into<String>, plan: Plan) -> Self {
        Self {
            label: label.into(),
            plan,
            rate: MeasuredRate::of(0, 0),
            last_error: None,
            holds: None,
            started: 0,
            running: 0,
        }
    }

    const fn misses(&self) -> u64 {
        self.rate.trials - self.rate.hits
    }

    /// Whether another trial could matter. Among several candidates, one without a hit gets only
    /// the trials that would reject it.
    fn wants_trial(&self, threshold: Threshold, is_alone: bool) -> bool {
        let to_reject = (threshold.misses_max + 1).saturating_sub(self.misses());
        let to_accept = threshold.hits_min.saturating_sub(self.rate.hits);
        let wanted = match self.rate.hits > 0 || is_alone {
            true => to_accept.max(to_reject),
            false => to_reject,
        };
        self.holds.is_none() && self.running < wanted && self.started < threshold.trials_max
    }

    fn count(&mut self, outcome: ReplayOutcome, seed: Option<u64>, threshold: Threshold) {
        self.running -= 1;
        let MeasuredRate { hits, trials, .. } = self.rate;
        match outcome {
            ReplayOutcome::Same(..) => {
                self.rate = MeasuredRate::of(hits + 1, trials + 1);
                self.plan.seed = seed.unwrap_or(self.plan.seed);
            }
            // A trial without a verdict says nothing about the plan, so it is not a miss.
            ReplayOutcome::Broken(reason) => self.last_error = Some(reason),
            ReplayOutcome::Other(_) | ReplayOutcome::Nothing => {
                self.rate = MeasuredRate::of(hits, trials + 1)
            }
        }
        let is_exhausted = self.started == threshold.trials_max && self.running == 0;
        if self.rate.hits >= threshold.hits_min {
            self.holds = Some(true);
        } else if self.misses() > threshold.misses_max || is_exhausted {
            self.holds = Some(false);
        }
    }
}

struct TrialResult {
    candidate: usize,
    seed: Option<u64>,
    outcome: ReplayOutcome,
    was_starved: bool,
}

pub(super) struct TrialRunner<'a> {
    /// Holds the suites and runs of the trials.
    pub(super) folder: &'a Path,
    pub(super) sought: &'a SoughtAnomalies,
    pub(super) stop: watch::Receiver<bool>,
    /// The number of trials at once. It falls towards the number of processors if nodes are starved.
    pub(super) jobs: usize,
    /// The number of trials that have had a verdict.
    pub(super) trials: u64,
    pub(super) fails_fast: bool,
}

impl TrialRunner<'_> {
    /// Runs trials until one candidate holds, all are decided, `limit` expires or the user stops.
    /// Earlier candidates go first. Calls `on_decided` for each decision.
    pub(super) async fn race(
        &mut self,
        candidates: &mut [Candidate],
        (threshold, limit): (Threshold, Duration),
        mut on_decided: impl FnMut(&Candidate),
    ) -> anyhow::Result<()> {
        let deadline = tokio::time::Instant::now() + limit;
        let (mut running, mut handles) = (JoinSet::new(), Vec::<(usize, AbortHandle)>::new());
        let mut stop = self.stop.clone();
        loop {
            while running.len() < self.jobs.max(1)
                && let Some(index) = choose_next(candidates, threshold)
            {
                handles.push((
                    index,
                    running.spawn(self.start_trial(index, &mut candidates[index])?),
                ));
            }
            let joined = tokio::select! {
                biased;
                Ok(_) = stop.wait_for(|stopped| *stopped) => None,
                () = tokio::time::sleep_until(deadline) => None,
                joined = running.join_next() => joined,
            };
            let result = match joined {
                Some(Ok(result)) => result,
                Some(Err(e)) if e.is_cancelled() => continue,
                Some(Err(e)) => return Err(e).context("a trial failed"),
                None => break,
            };
            // A trial may finish before it is aborted. Its result must not change a decision.
            let Some(candidate) = candidates
                .get_mut(result.candidate)
                .filter(|candidate| candidate.holds.is_none())
            else {
                continue;
            };
            self.note_result(&result);
            candidate.count(result.outcome, result.seed, threshold);
            let Some(holds) = candidate.holds else {
                continue;
            };
            on_decided(candidate);
            if holds {
                break;
            }
            let useless = handles
                .iter()
                .filter(|(index, _)| *index == result.candidate);
            useless.for_each(|(_, handle)| handle.abort());
        }
        // This kills the trials that still run. A later race starts them anew.
        running.shutdown().await;
        for candidate in candidates {
            candidate.started -= std::mem::take(&mut candidate.running);
        }
        Ok(())
    }

    fn note_result(&mut self, result: &TrialResult) {
        self.trials += u64::from(!matches!(result.outcome, ReplayOutcome::Broken(_)));
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        if result.was_starved && self.jobs > processors {
            self.jobs -= 1;
        }
    }

    fn start_trial(
        &self,
        index: usize,
        candidate: &mut Candidate,
    ) -> anyhow::Result<impl Future<Output = TrialResult> + use<>> {
        let folder = TempDir::new_in(self.folder).context("cannot create a temporary directory")?;
        let file = folder.path().join("candidate.yaml");
        write(&file, &candidate.plan)?;
        let seed = ReplayCase::trial_seeds(&candidate.plan, candidate.started + 1)
            .last()
            .flatten();
        let mut arguments = vec!["run".into(), file.into_os_string()];
        arguments.extend(self.fails_fast.then(|| "--fail-fast".into()));
        arguments.extend(seed.map(|seed| format!("--seed={seed}").into()));
        (candidate.started, candidate.running) = (candidate.started + 1, candidate.running + 1);
        let sought = self.sought.clone();
        Ok(async move {
            let output = run_tribunal(arguments, &folder.path().join("runs"), None).await;
            let was_starved = (output.as_ref())
                .is_ok_and(|run| run.verdict.evidence.waited_for_processor >= STARVED_MIN);
            let outcome =
                output.map_or_else(ReplayOutcome::Broken, |run| classify_replay(&sought, &run));
            TrialResult {
                candidate: index,
                seed,
                outcome,
                was_starved,
            }
        })
    }
}

/// The candidate that gets the next trial: the first that has had a hit, or else the first.
fn choose_next(candidates: &[Candidate], threshold: Threshold) -> Option<usize> {
    let is_alone = candidates
        .iter()
        .filter(|candidate| candidate.holds.is_none())
        .count()
        == 1;
    let wanting = candidates
        .iter()
        .enumerate()
        .filter(|(_, candidate)| candidate.wants_trial(threshold, is_alone));
    wanting
        .min_by_key(|(index, candidate)| (candidate.rate.hits == 0, *index))
        .map(|(index, _)| index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_of_trials_is_rounded_up() {
        let cases = [(5, 0.8), (5, 0.81), (10, 0.8), (3, 0.0), (1, 1.0)];
        assert_eq!(
            cases.map(|(trials, share)| Threshold::of(trials, share).hits_min),
            [4, 5, 8, 1, 1]
        );
    }

    #[test]
    fn a_candidate_gets_only_the_trials_that_can_decide_it() {
        let threshold = Threshold::of(5, 0.8);
        let mut candidates = [(); 2].map(|()| Candidate::new("", Plan::default()));
        let start_all = |candidates: &mut [Candidate]| {
            let start = || {
                let index = choose_next(candidates, threshold)?;
                candidates[index].started += 1;
                candidates[index].running += 1;
                Some(index)
            };
            Vec::from_iter(std::iter::from_fn(start))
        };
        assert_eq!(start_all(&mut candidates), [0, 0, 1, 1]);
        candidates[1].count(
            ReplayOutcome::Same(String::new(), Duration::ZERO),
            None,
            threshold,
        );
        assert_eq!(start_all(&mut candidates), [1, 1]);
        candidates[0].count(ReplayOutcome::Nothing, None, threshold);
        candidates[0].count(ReplayOutcome::Nothing, None, threshold);
        assert_eq!(
            candidates.map(|candidate| candidate.holds),
            [Some(false), None]
        );
    }
}
