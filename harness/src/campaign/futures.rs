//! Finds when the failure of a deterministic run became inevitable.
//!
//! A *fork* (a "future" in the API) repeats the run up to an instant, and continues from there with
//! another seed. Few forks fail if they start before the decisive event, and nearly all if they
//! start after it.

use std::time::Duration;

use tribunal_results::Nanos;
use tribunal_results::options::HumanDuration;
use tribunal_results::report::futures::{FutureShare, steepest};

use super::engine::{Flow, TrialEngine, TrialOutcome, TrialRequest};
use super::replay::ReplayCase;
use crate::program::clock::nanos;
use crate::suite::plan::{Fork, Plan};

/// Number of forks that are run at each probed instant while the decisive event is being located.
const PROBE_FUTURES: u64 = 4;
/// Number of forks at each of the two instants between which the failure rate jumps.
const CONFIRM_FUTURES: u64 = 12;
/// Bisection stops at an interval of this length.
const INTERVAL_MIN: Nanos = 40_000_000;
/// The first probed instant is this long before the failure. Each further step back multiplies the
/// distance from the failure by `DISTANCE_FACTOR`.
const FIRST_DISTANCE: Nanos = 50_000_000;
const DISTANCE_FACTOR: Nanos = 3;
/// Forked runs continue this long past the time of the original failure, since the same failure may
/// occur later in them.
const EXTRA_TIME: Nanos = 500_000_000;
/// Time limit of the whole search. No new fork starts after it has elapsed.
const TIME_LIMIT: Duration = Duration::from_secs(270);
/// Fork times are rounded to multiples of this many nanoseconds (one millisecond).
const RESOLUTION: Nanos = 1_000_000;

/// Forks a failing run at several instants, to locate its decisive event.
#[derive(Debug)]
pub(crate) struct FutureSearch<'a> {
    /// The run that failed.
    pub(crate) case: &'a ReplayCase,
    /// The end time of the run's anomaly.
    pub(crate) failed_at: Nanos,
}

impl FutureSearch<'_> {
    /// Forks the run at ever earlier instants, but not before `from`, until at most half of the
    /// forks fail. Then bisects the interval in which the failure rate rises most. `on_probe` receives
    /// the failure count of each probed instant. Fails if no fork of an instant has a verdict.
    pub(crate) async fn narrow(
        &self,
        from: Nanos,
        engine: TrialEngine<'_>,
        mut on_probe: impl FnMut(&FutureShare),
    ) -> anyhow::Result<Vec<FutureShare>> {
        let engine = engine.within(TIME_LIMIT);
        let mut shares = vec![FutureShare::failure(self.failed_at)];
        while let Some((at, total)) = next_probe(&shares, from).filter(|_| !engine.is_over()) {
            let index = shares.partition_point(|known| known.at < at);
            let known = shares.get(index).filter(|known| known.at == at).copied();
            let mut probe = known.unwrap_or(FutureShare {
                at,
                ..FutureShare::default()
            });
            // Seeds continue after those that an earlier probe of this instant used.
            let forks = (probe.futures..total)
                .map(|seed| TrialRequest::of_plan(&self.forked_plan(at, seed), 0).disposable());
            let mut last_error = String::new();
            let count = |result| {
                match self.case.sought.classify(&result) {
                    TrialOutcome::Broken(reason) => last_error = reason,
                    // A fork ends too early for a pass, so an undecided one counts.
                    outcome => {
                        probe.futures += 1;
                        probe.failed += u64::from(matches!(outcome, TrialOutcome::Found(..)));
                    }
                }
                Flow::Continue
            };
            engine.run_each(forks, count).await;
            if engine.is_stopped() || (probe.futures == 0 && engine.is_over()) {
                break;
            }
            anyhow::ensure!(
                probe.futures > 0,
                "no forked run had a verdict; last error: {last_error}"
            );
            shares.splice(index..index + usize::from(known.is_some()), [probe]);
            on_probe(&probe);
        }
        Ok(shares)
    }

    /// The plan that repeats the run until `at`, and continues with `seed`.
    fn forked_plan(&self, at: Nanos, seed: u64) -> Plan {
        let mut plan = self.case.plan.clone();
        let machine = plan.deterministic.get_or_insert_default();
        // Drop the plan's forks at or after `at`: they belong to the part of the run that the new
        // fork replaces.
        machine.forks.retain(|fork| nanos(fork.at.0) < at);
        machine.forks.push(Fork {
            at: HumanDuration(Duration::from_nanos(at)),
            seed,
            nemesis: None,
        });
        machine.ends = Some(HumanDuration(Duration::from_nanos(
            self.failed_at + EXTRA_TIME,
        )));
        plan
    }
}

/// Returns the next instant to probe, and the total number of forks to run there; `None` when the
/// search is done. `probes` holds the results so far, sorted by time; its last entry stands for the
/// original failure.
fn next_probe(probes: &[FutureShare], from: Nanos) -> Option<(Nanos, u64)> {
    let (first, last) = (probes.first()?, probes.last()?);
    let earliest = from / RESOLUTION * RESOLUTION + RESOLUTION;
    // Phase 1: step back exponentially until at most half of the forks fail.
    if first.share() > 0.5 {
        if first.at == earliest {
            // Most forks fail even from the start, so no single event is decisive.
            return None;
        }
        let distance = (DISTANCE_FACTOR * (last.at - first.at)).max(FIRST_DISTANCE);
        let at = last.at.saturating_sub(distance) / RESOLUTION * RESOLUTION;
        return Some((at.max(earliest), PROBE_FUTURES));
    }
    // Phase 2: bisect the interval in which the failure rate increases most.
    let (before, after) = steepest(probes)?;
    if after.at - before.at > INTERVAL_MIN {
        return Some((
            (before.at + after.at) / 2 / RESOLUTION * RESOLUTION,
            PROBE_FUTURES,
        ));
    }
    // Phase 3: run more forks at both ends of that interval. With the new samples, the largest
    // increase may turn out to be in another interval.
    let mut ends = [after, before]
        .into_iter()
        .filter(|share| share.at != last.at);
    let undersampled = ends.find(|share| share.futures < CONFIRM_FUTURES);
    undersampled.map(|share| (share.at, CONFIRM_FUTURES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_decisive_instant_is_found_in_few_steps() {
        const START: Nanos = 210_500_000;
        const FAILED: Nanos = 5_904_321_000;
        for decisive in [1, 300, 2_345, 5_700, 5_890].map(|ms| ms * 1_000_000) {
            let all = |at, futures| FutureShare {
                at,
                failed: if at < decisive { futures / 4 } else { futures },
                futures,
            };
            let (mut shares, mut steps) = (vec![FutureShare::failure(FAILED)], 0);
            while let Some((at, futures)) = next_probe(&shares, START) {
                shares.retain(|known| known.at != at);
                shares.push(all(at, futures));
                shares.sort_by_key(|known| known.at);
                steps += 1;
            }
            let (before, after) = steepest(&shares).unwrap();
            assert!(steps <= 16, "{steps}");
            if decisive > START {
                assert!(before.at < decisive && decisive <= after.at, "{shares:?}");
                assert!(after.at - before.at <= INTERVAL_MIN && before.futures == CONFIRM_FUTURES);
            }
        }
    }
}
