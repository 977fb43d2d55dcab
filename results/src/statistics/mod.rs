//! Measured rates and shifts with their confidence intervals. No other code computes intervals.
//!
//! The bounds of rates are exact (Clopper & Pearson, *The use of confidence or fiducial limits
//! illustrated in the case of the binomial*, 1934), also for few trials and for rates near 0 and 1.
//! Trials must be independent.

pub mod proof;
earlier_names!(statistics);

use serde::{Deserialize, Serialize};

/// The confidence level of all intervals.
pub const CONFIDENCE: f64 = 0.95;

/// The number of bisections for a bound, which reaches the precision of a double.
const HALVINGS: u32 = 60;

/// Up to this many pairs, the distribution is computed exactly. Beyond, the normal distribution is used.
const PAIRS_EXACT_MAX: usize = 2_500;
/// The 97.5 % quantile of the normal distribution.
const NORMAL: f64 = 1.959_963_984_540_054;

/// A measured rate with the confidence interval of the true one.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct MeasuredRate {
    /// The number of trials in which the event occurred.
    pub hits: u64,
    /// The number of all trials.
    pub trials: u64,
    /// The lower end of the 95 % interval.
    pub low: f64,
    /// The upper end of the 95 % interval.
    pub high: f64,
}

impl MeasuredRate {
    /// Computes the two-sided interval.
    pub fn of(hits: u64, trials: u64) -> Self {
        let tail = (1.0 - CONFIDENCE) / 2.0;
        Self {
            hits,
            trials,
            low: lower_bound(hits, trials, tail),
            high: upper_bound(hits, trials, tail),
        }
    }

    /// The measured share; 0 without trials.
    pub fn share(&self) -> f64 {
        self.hits as f64 / self.trials.max(1) as f64
    }

    /// The one-sided upper bound of the true rate at [`CONFIDENCE`]. Without a hit, it is the p for which
    /// (1 − p)ⁿ = 5 %, about 3/n: the "rule of three".
    pub fn below(&self) -> f64 {
        upper_bound(self.hits, self.trials, 1.0 - CONFIDENCE)
    }
}

/// The number of trials without a hit that show a true rate below `share`.
pub fn trials_for(share: f64) -> u64 {
    ((1.0 - CONFIDENCE).ln() / (-share).ln_1p()).ceil() as u64
}

/// The rate at which at most this many hits have the probability `tail`.
fn upper_bound(hits: u64, trials: u64, tail: f64) -> f64 {
    if hits >= trials {
        return 1.0;
    }
    let (a, b) = (hits as f64 + 1.0, (trials - hits) as f64);
    quantile(a, b, 1.0 - tail)
}

/// The rate at which at least this many hits have the probability `tail`.
fn lower_bound(hits: u64, trials: u64, tail: f64) -> f64 {
    if hits == 0 || trials == 0 {
        return 0.0;
    }
    let (a, b) = (hits as f64, trials.saturating_sub(hits) as f64 + 1.0);
    quantile(a, b, tail)
}

/// The quantile of the beta distribution at `share`, by bisection.
fn quantile(a: f64, b: f64, share: f64) -> f64 {
    let (mut low, mut high) = (0.0, 1.0);
    for _ in 0..HALVINGS {
        let middle = 0.5 * (low + high);
        if beta(a, b, middle) < share {
            low = middle;
        } else {
            high = middle;
        }
    }
    0.5 * (low + high)
}

/// The regularised incomplete beta function I_x(a, b), for a and b of at least 1.
fn beta(a: f64, b: f64, x: f64) -> f64 {
    // The fraction converges fast only on one side of the mean.
    if x <= (a + 1.0) / (a + b + 2.0) {
        beta_fraction(a, b, x)
    } else {
        1.0 - beta_fraction(b, a, 1.0 - x)
    }
}

/// [`beta`] as a continued fraction (DLMF 8.17.22), by the method of Lentz (1976).
fn beta_fraction(a: f64, b: f64, x: f64) -> f64 {
    const TINY: f64 = 1e-300;
    const STEPS_MAX: u32 = 100_000;
    if x <= 0.0 {
        return 0.0;
    }
    let log = ln_gamma(a + b) - ln_gamma(a) - ln_gamma(b) + a * x.ln() + b * (-x).ln_1p();
    let away = |value: f64| if value.abs() < TINY { TINY } else { value };
    let (mut fraction, mut c, mut d) = (1.0, 1.0, 0.0);
    for step in 0..STEPS_MAX {
        let m = f64::from(step / 2);
        let term = match step {
            0 => 1.0,
            _ if step % 2 == 0 => m * (b - m) * x / ((a + 2.0 * m - 1.0) * (a + 2.0 * m)),
            _ => -(a + m) * (a + b + m) * x / ((a + 2.0 * m) * (a + 2.0 * m + 1.0)),
        };
        d = away(1.0 + term * d).recip();
        c = away(1.0 + term / c);
        let change = c * d;
        fraction *= change;
        if step > 0 && (change - 1.0).abs() < 1e-14 {
            break;
        }
    }
    log.exp() * (fraction - 1.0) / a
}

/// The logarithm of the gamma function, by Stirling's series (DLMF 5.11.1) from 10 on.
fn ln_gamma(x: f64) -> f64 {
    let (mut x, mut below) = (x, 0.0);
    while x < 10.0 {
        below += x.ln();
        x += 1.0;
    }
    let inverse = x.recip();
    let square = inverse * inverse;
    let series =
        inverse * (1.0 / 12.0 - square * (1.0 / 360.0 - square * (1.0 / 1260.0 - square / 1680.0)));
    (x - 0.5) * x.ln() - x + 0.5 * std::f64::consts::TAU.ln() + series - below
}

/// The given percentile of an ascending list, by the nearest rank; `None` without values.
pub fn percentile<T: Copy>(sorted: &[T], percent: usize) -> Option<T> {
    let rank = (sorted.len() * percent).div_ceil(100);
    sorted.get(rank.checked_sub(1)?).copied()
}

/// The median; `None` without values.
pub fn median(values: &[f64]) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let upper = *sorted.get(sorted.len() / 2)?;
    let lower = *sorted.get((sorted.len() - 1) / 2)?;
    Some(f64::midpoint(lower, upper))
}

/// The 95 % confidence interval of the shift from `then` to `now`, for distributions of any shape
/// (Hodges & Lehmann 1963, from the rank sums of Mann & Whitney 1947). `None` if there are too few
/// values: there must be four on each side, or more on one.
pub fn interval(then: &[f64], now: &[f64]) -> Option<(f64, f64)> {
    let mut differences: Vec<f64> = then
        .iter()
        .flat_map(|then| now.iter().map(move |now| now - then))
        .collect();
    differences.sort_by(f64::total_cmp);
    let outside = outside(then.len(), now.len())?;
    let low = differences.get(outside)?;
    let high = differences.get(differences.len().checked_sub(outside + 1)?)?;
    Some((*low, *high))
}

/// The number of sorted differences outside the interval, at each end.
fn outside(m: usize, n: usize) -> Option<usize> {
    let tail = (1.0 - CONFIDENCE) / 2.0;
    let pairs = m * n;
    if pairs > PAIRS_EXACT_MAX {
        let (m, n) = (m as f64, n as f64);
        let bound = 0.5 * m * n - NORMAL * (m * n * (m + n + 1.0) / 12.0).sqrt();
        return Some((bound.floor() as usize).saturating_sub(1));
    }
    let ways = ways(m, n);
    let total: f64 = ways.iter().sum();
    let (mut sum, mut at_most) = (0.0, 0);
    for way in &ways {
        sum += way;
        if sum / total > tail {
            break;
        }
        at_most += 1;
    }
    // The lowest `at_most` values of the statistic have at most the probability `tail`.
    (at_most > 0).then(|| at_most - 1)
}

/// For each number of inversions, the number of orders of m and n things that have it: the
/// coefficients of the Gaussian binomial, by multiplying with (1 − qⁿ⁺ⁱ) and dividing by (1 − qⁱ) in
/// turn.
fn ways(m: usize, n: usize) -> Vec<f64> {
    let pairs = m * n;
    let mut ways = vec![0.0; pairs + 1];
    if let Some(first) = ways.first_mut() {
        *first = 1.0;
    }
    for i in 1..=m {
        for at in (n + i..=pairs).rev() {
            ways[at] -= ways[at - n - i];
        }
        for at in i..=pairs {
            ways[at] += ways[at - i];
        }
    }
    ways
}

#[cfg(test)]
mod tests {
    use super::*;

    fn close(a: f64, b: f64) -> bool {
        (a - b).abs() < 5e-5
    }

    /// The probability of at most this many hits, term by term.
    fn chance_of_at_most(hits: u64, trials: u64, p: f64) -> f64 {
        let (mut term, mut sum) = ((1.0 - p).powi(trials as i32), 0.0);
        for k in 0..=hits {
            sum += term;
            term *= (trials - k) as f64 / (k + 1) as f64 * p / (1.0 - p);
        }
        sum
    }

    #[test]
    fn the_interval_is_that_of_clopper_and_pearson() {
        // Where nothing or all hit, the bounds are powers.
        let all = MeasuredRate::of(20, 20);
        assert!(close(all.low, 0.025_f64.powf(1.0 / 20.0)), "{all:?}");
        assert_eq!(all.high, 1.0);
        let none = MeasuredRate::of(0, 60);
        assert!(
            close(none.high, 1.0 - 0.025_f64.powf(1.0 / 60.0)),
            "{none:?}"
        );
        assert_eq!(none.low, 0.0);
        // A value from tables: 10 of 100.
        let ten = MeasuredRate::of(10, 100);
        assert!(
            close(ten.low, 0.04900) && close(ten.high, 0.17622),
            "{ten:?}"
        );
        let nothing = MeasuredRate::of(0, 0);
        assert_eq!((nothing.low, nothing.high), (0.0, 1.0));
    }

    #[test]
    fn at_each_bound_what_was_seen_has_the_chance_of_its_tail() {
        for (hits, trials) in [(1, 1), (1, 7), (3, 20), (19, 20), (50, 400), (90, 100)] {
            let rate = MeasuredRate::of(hits, trials);
            let more = 1.0 - chance_of_at_most(hits - 1, trials, rate.low);
            assert!((more - 0.025).abs() < 1e-9, "{rate:?}: {more}");
            if hits < trials {
                let fewer = chance_of_at_most(hits, trials, rate.high);
                assert!((fewer - 0.025).abs() < 1e-9, "{rate:?}: {fewer}");
                let fewer = chance_of_at_most(hits, trials, rate.below());
                assert!((fewer - 0.05).abs() < 1e-9, "{rate:?}: {fewer}");
            }
        }
    }

    #[test]
    fn without_a_hit_the_rule_of_three_holds() {
        assert!(close(MeasuredRate::of(0, 1_000).below(), 0.002_991));
        assert!((MeasuredRate::of(0, 1_000_000).below() - 2.9957e-6).abs() < 1e-9);
        assert_eq!(trials_for(0.01), 299);
        let fewest = trials_for(0.01);
        assert!(MeasuredRate::of(0, fewest).below() < 0.01);
        assert!(MeasuredRate::of(0, fewest - 1).below() >= 0.01);
    }

    #[test]
    fn a_percentile_is_what_so_many_did_not_exceed() {
        let hundred: Vec<u64> = (1..=100).collect();
        let of = |sorted: &[u64]| [50, 95, 99].map(|percent| percentile(sorted, percent));
        assert_eq!(of(&hundred), [50, 95, 99].map(Some));
        assert_eq!(of(&[1, 2, 3]), [2, 3, 3].map(Some));
        assert_eq!(of(&[]), [None; 3]);
    }

    #[test]
    fn the_median_of_an_even_number_lies_between_two() {
        assert_eq!(median(&[]), None);
        assert_eq!(median(&[3.0]), Some(3.0));
        assert_eq!(median(&[9.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(&[9.0, 1.0, 2.0, 4.0]), Some(3.0));
    }

    #[test]
    fn the_ways_are_those_of_mann_and_whitney() {
        // 2 of 4: 0 1 2 2 3 4 inversions.
        assert_eq!(ways(2, 2), [1.0, 1.0, 2.0, 1.0, 1.0]);
        assert_eq!(ways(5, 5).iter().sum::<f64>(), 252.0);
        // Their table: at 5 % two-sided, U ≤ 2 for 5 and 5, U ≤ 0 for 4 and 4, U ≤ 23 for 10 and 10.
        assert_eq!(outside(5, 5), Some(2));
        assert_eq!(outside(4, 4), Some(0));
        assert_eq!(outside(10, 10), Some(23));
        assert_eq!(outside(3, 3), None);
        assert_eq!(outside(1, 1), None);
    }

    #[test]
    fn many_pairs_are_as_good_as_normal() {
        let (m, n) = (49, 49);
        let exact = outside(m, n).unwrap() as f64;
        let (m, n) = (m as f64, n as f64);
        let normal = 0.5 * m * n - NORMAL * (m * n * (m + n + 1.0) / 12.0).sqrt();
        assert!((exact - normal).abs() < 3.0, "{exact} {normal}");
    }

    #[test]
    fn an_interval_covers_no_change_where_there_is_none() {
        let then = [10.0, 11.0, 12.0, 13.0, 14.0];
        let (low, high) = interval(&then, &[12.0, 11.5, 10.5, 13.5, 12.5]).unwrap();
        assert!(low < 0.0 && high > 0.0, "{low} {high}");
        let (low, high) = interval(&then, &[20.0, 21.0, 22.0, 23.0, 24.0]).unwrap();
        assert!(low > 5.0 && high < 15.0, "{low} {high}");
        assert_eq!(interval(&then[..1], &then), None);
    }
}
