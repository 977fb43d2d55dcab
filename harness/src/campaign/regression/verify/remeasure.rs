//! Measures the rate of a failure again, once implausibly few trials have failed. With the old rate, the next
//! replay could pass its few trials by luck.

use std::path::Path;
use std::time::Duration;

use tribunal_results::report::text::counted;

use super::super::failure::{Measurement, SavedFailure};
use super::super::store;
use crate::campaign::engine::{Flow, TrialEngine, TrialOutcome, TrialRequest};

/// So few failures are implausible if they have less than this probability, even at the lower bound of the
/// rate. A needless measurement is short, while a missed one can lead to a wrong verdict.
const IMPLAUSIBLE: f64 = 0.2;
/// No trial starts after this time.
const TIME_LIMIT: Duration = Duration::from_secs(180);

/// The probability of at most as many failures as the `sample` has, if each trial fails at this `rate`.
fn chance_of_so_few(sample: &Measurement, rate: f64) -> f64 {
    let trials = sample.trials as f64;
    let mut exactly = (1.0 - rate).powf(trials);
    let mut at_most = exactly;
    for failures in (0..sample.failures).map(|count| count as f64) {
        exactly *= (trials - failures) / (failures + 1.0) * rate / (1.0 - rate);
        at_most += exactly;
    }
    at_most
}

/// Does nothing if the trials so far, `now`, are plausible. If the failure has become rarer, saves its new
/// rate in `file`, and returns a sentence about that.
pub(super) async fn remeasure_if_rarer(
    file: &Path,
    failure: &SavedFailure,
    mut now: Measurement,
    requests: impl Iterator<Item = TrialRequest>,
    engine: TrialEngine<'_>,
) -> Option<String> {
    let (before, lowest_rate) = (&failure.measured, failure.measured.rate().low);
    if chance_of_so_few(&now, lowest_rate) >= IMPLAUSIBLE {
        return None;
    }
    engine.report_phase("the failure seems rarer, so its rate is measured again");
    let is_rarer = |now: &Measurement| (now.failures as f64) < lowest_rate * now.trials as f64;
    let add = |result| {
        match TrialOutcome::of(&result, |verdict| failure.find_anomalies(verdict).pop()) {
            TrialOutcome::Found(..) => {
                (now.failures, now.trials) = (now.failures + 1, now.trials + 1)
            }
            TrialOutcome::Nothing | TrialOutcome::Other(_) => now.trials += 1,
            TrialOutcome::Undecided(_) | TrialOutcome::Broken(_) => {}
        }
        if is_rarer(&now) && now.is_worth_refining() {
            Flow::Continue
        } else {
            Flow::Drain
        }
    };
    let requests = requests.map(TrialRequest::disposable);
    engine.within(TIME_LIMIT).run_each(requests, add).await;
    now.jobs = engine.job_count();
    if !is_rarer(&now) {
        return None;
    }
    let consequence = match store::update_measurement(file, &now) {
        Err(error) => format!("{error:#}, so the next replay may pass by luck"),
        Ok(()) if now.can_prove_fix() => format!(
            "commit the updated file, by which a fix must pass {}",
            counted(now.trials_needed(), "trial")
        ),
        Ok(()) => "commit the updated file, although this is too rare to prove a fix".into(),
    };
    Some(format!(
        "the bug has become rarer, or this is another one: it struck in {} of {}, and before in {} of {}; {consequence}",
        now.failures,
        counted(now.trials, "trial"),
        before.failures,
        before.trials
    ))
}
