//! Finds the moment at which a run's failure became likely. A *fork* repeats the run up to a given
//! instant and then diverges from it. The failure became likely where the fraction of forks that
//! fail rises sharply. Names in this module call a fork a *future*.

use serde::{Deserialize, Serialize};

use super::text::{instant, percent};
use crate::Nanos;
use crate::statistics::MeasuredRate;

/// Width and height of the curve, without its labels.
const SIZE: (f64, f64) = (960.0, 160.0);
/// The interval between two fork instants counts as decisive for the failure if the fraction of
/// forks that fail rises by at least this much across it.
const DECISIVE_RISE: f64 = 0.4;

/// How many of the forks made at one instant fail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FutureShare {
    /// The instant, in nanoseconds since the run's origin.
    pub at: Nanos,
    /// The number of forks that failed in the same way as the run.
    pub failed: u64,
    /// The total number of forks.
    pub futures: u64,
}

impl FutureShare {
    /// Creates the final data point, for the time `at` of the run's own failure. It counts as one
    /// fork that failed, so its failure rate is 1.
    pub const fn failure(at: Nanos) -> Self {
        Self {
            at,
            failed: 1,
            futures: 1,
        }
    }

    /// The fraction of the forks that failed, with its confidence interval.
    pub fn rate(&self) -> MeasuredRate {
        MeasuredRate::of(self.failed, self.futures)
    }

    /// The fraction of the forks that failed, from 0 to 1.
    pub fn share(&self) -> f64 {
        self.failed as f64 / self.futures.max(1) as f64
    }
}

/// The message that is shown if the fraction of failing forks does not rise sharply at any instant.
pub const NOWHERE: &str =
    "No decisive instant was found: the share of failing forks never rises sharply.";

/// Returns the two consecutive data points between which the fraction of failing forks rises most.
pub fn steepest(shares: &[FutureShare]) -> Option<(FutureShare, FutureShare)> {
    let pairs = shares.windows(2).filter_map(|pair| match pair {
        [before, after] => Some((*before, *after)),
        _ => None,
    });
    let rise = |(before, after): &(FutureShare, FutureShare)| after.share() - before.share();
    pairs.max_by(|a, b| rise(a).total_cmp(&rise(b)))
}

/// The two adjacent points between which the failure became likely; `None` if no rise is steep
/// enough.
pub fn decisive(shares: &[FutureShare]) -> Option<(FutureShare, FutureShare)> {
    steepest(shares).filter(|(before, after)| after.share() - before.share() >= DECISIVE_RISE)
}

/// A plot of the fraction of failing forks over time, laid out for the report page.
pub(super) struct FutureCurve {
    pub(super) line: String,
    pub(super) points: Vec<CurvePoint>,
    pub(super) sentence: String,
}

pub(super) struct CurvePoint {
    pub(super) x: f64,
    pub(super) y: f64,
    /// The ends of the 95 % interval.
    pub(super) low: f64,
    pub(super) high: f64,
    pub(super) label: String,
}

/// Lays out the plot of failing forks over time. The last element of `shares` must be the data
/// point of the run's own failure. Returns `None` if `shares` is empty.
pub(super) fn layout_fork_curve(shares: &[FutureShare]) -> Option<FutureCurve> {
    let (first, last) = (shares.first()?, shares.last()?);
    let length = last.at.saturating_sub(first.at).max(1) as f64;
    let height = |share: f64| SIZE.1 * (1.0 - share);
    let point = |share: &FutureShare| {
        let rate = share.rate();
        CurvePoint {
            x: SIZE.0 * (share.at - first.at) as f64 / length,
            y: height(share.share()),
            low: height(rate.low),
            high: height(rate.high),
            label: match share.at == last.at {
                true => format!("{}: the failure", instant(share.at)),
                false => format!(
                    "{}: {} of {}",
                    instant(share.at),
                    share.failed,
                    share.futures
                ),
            },
        }
    };
    let points: Vec<CurvePoint> = shares.iter().map(point).collect();
    let line = points
        .iter()
        .map(|point| format!("{:.1},{:.1}", point.x, point.y));
    Some(FutureCurve {
        line: line.collect::<Vec<_>>().join(" "),
        points,
        sentence: match decisive(shares) {
            Some((before, after)) => format!(
                "Of the forks made at {}, {} failed; of those made at {}, {} failed.",
                instant(before.at),
                percent(before.share()),
                instant(after.at),
                percent(after.share())
            ),
            None => NOWHERE.to_owned(),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_curve_rises_where_most_futures_begin_to_fail() {
        let share = |at: Nanos, failed| FutureShare {
            at: at * 1_000_000,
            failed,
            futures: 10,
        };
        let shares = [share(0, 1), share(500, 2), share(750, 9), share(1_000, 10)];
        assert_eq!(steepest(&shares), Some((shares[1], shares[2])));
        let curve = layout_fork_curve(&shares).unwrap();
        assert_eq!(curve.line, "0.0,144.0 480.0,128.0 720.0,16.0 960.0,0.0");
        assert!(
            curve.sentence.contains("0.500 s, 20 %"),
            "{}",
            curve.sentence
        );
        assert_eq!(layout_fork_curve(&shares[2..]).unwrap().sentence, NOWHERE);
    }
}
