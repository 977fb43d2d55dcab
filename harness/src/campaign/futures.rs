//! Finds when the failure of a deterministic run became inevitable.
//!
//! A *fork* (a "future" in the API) repeats the run up to an instant, and continues from there with
//! another seed. Few forks fail if they start before the decisive event, and nearly all if they
//! start after it.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::watch;
use tribunal_results::options::HumanDuration;
use tribunal_results::report::futures::{FutureShare, steepest};
use tribunal_results::{Nanos, ResultClass};

use super::pool::{self, PoolControl, run_tribunal};
use super::replay::ReplayCase;
use super::shrink;
use crate::program::clock::{RunClock, nanos};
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

/// Result classes that carry no information about the system.
const WITHOUT_VERDICT: [ResultClass; 2] = [ResultClass::HarnessError, ResultClass::Interrupted];

/// Forks a failing run at several instants, to locate its decisive event.
#[derive(Debug)]
pub struct FutureSearch<'a> {
    /// The run that failed.
    pub case: &'a ReplayCase,
    /// The end time of the run's anomaly.
    pub failed_at: Nanos,
    /// A directory for plans and runs.
    pub folder: PathBuf,
    /// Number of forks that run in parallel.
    pub jobs: usize,
    /// Measures how long the search takes.
    pub clock: RunClock,
}

impl FutureSearch<'_> {
    /// Forks the run at ever earlier instants, but not before `from`, until at most half of the
    /// forks fail. Then bisects the interval in which the failure rate rises most. Stops at the
    /// time limit. `on_probe` receives the failure count of each probed instant.
    ///
    /// # Errors
    /// Fails if a plan cannot be written, or if no fork has a verdict.
    pub async fn narrow(
        &self,
        from: Nanos,
        stop: &watch::Receiver<bool>,
        mut on_probe: impl FnMut(&FutureShare),
    ) -> anyhow::Result<Vec<FutureShare>> {
        let mut shares = vec![FutureShare::failure(self.failed_at)];
        while let Some((at, futures)) = next_probe(&shares, from) {
            let index = shares.partition_point(|known| known.at < at);
            let known = shares.get(index).filter(|known| known.at == at).copied();
            let new = FutureShare {
                at,
                ..FutureShare::default()
            };
            let share = self
                .run_forks_at(known.unwrap_or(new), futures, stop)
                .await?;
            // Discard the result for this instant if a stop request interrupted its forks, or if
            // none of them had a verdict.
            if share.futures == 0 || *stop.borrow() {
                break;
            }
            shares.splice(index..index + usize::from(known.is_some()), [share]);
            on_probe(&share);
            if self.is_out_of_time() {
                break;
            }
        }
        Ok(shares)
    }

    /// Runs more forks at the instant `probe.at`, until `total_forks` have run there. Returns the
    /// updated counts.
    async fn run_forks_at(
        &self,
        mut probe: FutureShare,
        total_forks: u64,
        stop: &watch::Receiver<bool>,
    ) -> anyhow::Result<FutureShare> {
        let (mut work, at) = (Vec::new(), probe.at);
        // Seeds continue after those that an earlier probe of this instant used.
        for seed in probe.futures..total_forks {
            let file = self.folder.join(format!("{}-{seed}.yaml", at / RESOLUTION));
            shrink::write(&file, &self.forked_plan(at, seed))?;
            let (out, stop) = (self.folder.join("runs"), stop.clone());
            work.push(async move {
                let args = ["run".into(), file.into_os_string()];
                run_tribunal(args, &out, Some(stop)).await
            });
        }
        let mut last_error = None;
        pool::run(work, self.jobs, stop, |output| {
            match output.and_then(|output| output) {
                Ok(output) if !WITHOUT_VERDICT.contains(&output.verdict.class) => {
                    probe.futures += 1;
                    probe.failed += u64::from(self.case.sought.find(&output.verdict).is_some());
                }
                Ok(output) => last_error = Some(output.verdict.claim),
                Err(reason) => last_error = Some(reason),
            }
            match self.is_out_of_time() {
                true => PoolControl::End,
                false => PoolControl::Begin,
            }
        })
        .await;
        let is_known = probe.futures > 0 || *stop.borrow() || self.is_out_of_time();
        is_known.then_some(probe).with_context(|| {
            format!(
                "no forked run had a verdict; last error: {}",
                last_error.unwrap_or_default()
            )
        })
    }

    fn is_out_of_time(&self) -> bool {
        Duration::from_nanos(self.clock.now()) > TIME_LIMIT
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
