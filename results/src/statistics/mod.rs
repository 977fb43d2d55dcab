//! Statistics with confidence intervals: measured rates, and shifts between two samples. All
//! confidence intervals in Tribunal are computed here.
//!
//! The bounds of rates are exact (Clopper & Pearson, *The use of confidence or fiducial limits
//! illustrated in the case of the binomial*, 1934), also for few trials and for rates near 0 and 1.
//! Trials must be independent.

pub mod proof;

use serde::{Deserialize, Serialize};

/// The confidence level of all intervals.
pub const CONFIDENCE: f64 = 0.95;

/// The number of bisection steps used to find a confidence bound. This many steps reach the
/// precision of an `f64`.
const BISECTIONS: u32 = 60;

/// The exact distribution of the Mann–Whitney U statistic is used if the product of the two sample
/// sizes is at most this. For larger samples, the normal approximation is used.
const PAIRS_EXACT_MAX: usize = 2_500;
/// The 97.5 % quantile of the normal distribution.
const Z_975: f64 = 1.959_963_984_540_054;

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
    /// Creates the rate of `hits` in `trials`, with its two-sided 95 % confidence interval.
    pub fn of(hits: u64, trials: u64) -> Self {
        let tail = (1.0 - CONFIDENCE) / 2.0;
        Self {
            hits,
            trials,
            low: rate_lower_bound(hits, trials, tail),
            high: rate_upper_bound(hits, trials, tail),
        }
    }

    /// The fraction of trials in which the event occurred; 0 if there were no trials.
    pub fn share(&self) -> f64 {
        self.hits as f64 / self.trials.max(1) as f64
    }

    /// The one-sided upper bound of the true rate at [`CONFIDENCE`]. If the event occurred in none
    /// of n trials, this is the p for which (1 − p)ⁿ = 5 %, which is about 3/n (the "rule of
    /// three").
    pub fn below(&self) -> f64 {
        rate_upper_bound(self.hits, self.trials, 1.0 - CONFIDENCE)
    }
}

/// Returns how many trials must pass without the event occurring to show, at [`CONFIDENCE`], that
/// its true rate is below `max_rate`.
pub fn trials_for(max_rate: f64) -> u64 {
    // Solve (1 − p)ⁿ ≤ 1 − CONFIDENCE for n. `ln_1p` stays accurate for small p.
    ((1.0 - CONFIDENCE).ln() / (-max_rate).ln_1p()).ceil() as u64
}

/// Returns the upper confidence bound of a rate: the rate at which the event occurs at most `hits`
/// times in `trials` with probability `tail`.
fn rate_upper_bound(hits: u64, trials: u64, tail: f64) -> f64 {
    if hits >= trials {
        return 1.0;
    }
    // The binomial tail is a beta distribution: P(X ≤ k) = 1 − I_p(k + 1, n − k).
    let (a, b) = (hits as f64 + 1.0, (trials - hits) as f64);
    beta_quantile(a, b, 1.0 - tail)
}

/// Returns the lower confidence bound of a rate: the rate at which the event occurs at least `hits`
/// times in `trials` with probability `tail`.
fn rate_lower_bound(hits: u64, trials: u64, tail: f64) -> f64 {
    if hits == 0 || trials == 0 {
        return 0.0;
    }
    // P(X ≥ k) = I_p(k, n − k + 1).
    let (a, b) = (hits as f64, trials.saturating_sub(hits) as f64 + 1.0);
    beta_quantile(a, b, tail)
}

/// The quantile of the beta distribution at `probability`, by bisection.
fn beta_quantile(a: f64, b: f64, probability: f64) -> f64 {
    // The distribution function increases on [0, 1], so the quantile stays between `low` and
    // `high`.
    let (mut low, mut high) = (0.0, 1.0);
    for _ in 0..BISECTIONS {
        let middle = 0.5 * (low + high);
        if incomplete_beta(a, b, middle) < probability {
            low = middle;
        } else {
            high = middle;
        }
    }
    0.5 * (low + high)
}

/// The regularised incomplete beta function I_x(a, b), for a and b of at least 1.
fn incomplete_beta(a: f64, b: f64, x: f64) -> f64 {
    // The continued fraction converges quickly only below about the mean. Above it, use the
    // symmetry I_x(a, b) = 1 − I_{1−x}(b, a).
    if x <= (a + 1.0) / (a + b + 2.0) {
        beta_continued_fraction(a, b, x)
    } else {
        1.0 - beta_continued_fraction(b, a, 1.0 - x)
    }
}

/// [`incomplete_beta`] as a continued fraction (DLMF 8.17.22), by the method of Lentz (1976).
fn beta_continued_fraction(a: f64, b: f64, x: f64) -> f64 {
    const TINY: f64 = 1e-300;
    const STEPS_MAX: u32 = 100_000;
    if x <= 0.0 {
        return 0.0;
    }
    // The prefactor is xᵃ(1 − x)ᵇ / B(a, b). Logarithms keep it from overflowing.
    let log_prefactor = ln_gamma(a + b) - ln_gamma(a) - ln_gamma(b) + a * x.ln() + b * (-x).ln_1p();
    // Lentz's method replaces a zero denominator with a tiny number.
    let nonzero = |value: f64| if value.abs() < TINY { TINY } else { value };
    let (mut fraction, mut c, mut d) = (1.0, 1.0, 0.0);
    for step in 0..STEPS_MAX {
        let m = f64::from(step / 2);
        let term = match step {
            0 => 1.0,
            _ if step % 2 == 0 => m * (b - m) * x / ((a + 2.0 * m - 1.0) * (a + 2.0 * m)),
            _ => -(a + m) * (a + b + m) * x / ((a + 2.0 * m) * (a + 2.0 * m + 1.0)),
        };
        d = nonzero(1.0 + term * d).recip();
        c = nonzero(1.0 + term / c);
        let change = c * d;
        fraction *= change;
        if step > 0 && (change - 1.0).abs() < 1e-14 {
            break;
        }
    }
    // The loop evaluates 1 + 1/(1 + d₁/(1 + …)), so subtract the leading 1.
    log_prefactor.exp() * (fraction - 1.0) / a
}

/// The logarithm of the gamma function, by Stirling's series (DLMF 5.11.1).
fn ln_gamma(x: f64) -> f64 {
    // The series is accurate only for large x, so shift x up by Γ(x) = Γ(x + 1) / x.
    let (mut x, mut log_shift) = (x, 0.0);
    while x < 10.0 {
        log_shift += x.ln();
        x += 1.0;
    }
    let inverse = x.recip();
    let square = inverse * inverse;
    let series =
        inverse * (1.0 / 12.0 - square * (1.0 / 360.0 - square * (1.0 / 1260.0 - square / 1680.0)));
    (x - 0.5) * x.ln() - x + 0.5 * std::f64::consts::TAU.ln() + series - log_shift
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

/// The 95 % confidence interval of the shift from `before` to `after`, for distributions of any
/// shape (Hodges & Lehmann 1963, from the rank sums of Mann & Whitney 1947). Returns `None` if
/// there are too few values: four on each side suffice, and fewer on one side need more on the
/// other.
pub fn interval(before: &[f64], after: &[f64]) -> Option<(f64, f64)> {
    let mut differences: Vec<f64> = before
        .iter()
        .flat_map(|before| after.iter().map(move |after| after - before))
        .collect();
    differences.sort_by(f64::total_cmp);
    // The interval holds all shifts that the U test does not reject. Its ends are order statistics
    // of the pairwise differences.
    let trimmed = critical_u(before.len(), after.len())?;
    let low = differences.get(trimmed)?;
    let high = differences.get(differences.len().checked_sub(trimmed + 1)?)?;
    Some((*low, *high))
}

/// The critical value of the Mann–Whitney U statistic for samples of `m` and `n` values. The
/// interval excludes this many sorted differences at each end.
fn critical_u(m: usize, n: usize) -> Option<usize> {
    let tail = (1.0 - CONFIDENCE) / 2.0;
    let pairs = m * n;
    if pairs > PAIRS_EXACT_MAX {
        let (m, n) = (m as f64, n as f64);
        // U has the mean mn/2 and the variance mn(m + n + 1)/12.
        let bound = 0.5 * m * n - Z_975 * (m * n * (m + n + 1.0) / 12.0).sqrt();
        return Some((bound.floor() as usize).saturating_sub(1));
    }
    let counts = u_distribution(m, n);
    let total: f64 = counts.iter().sum();
    let (mut sum, mut at_most) = (0.0, 0);
    for count in &counts {
        sum += count;
        if sum / total > tail {
            break;
        }
        at_most += 1;
    }
    // Together, the values of U from 0 to `at_most - 1` have a probability of at most `tail`. The
    // largest of them is the critical value.
    (at_most > 0).then(|| at_most - 1)
}

/// For each value of U, the number of interleavings of m and n items with that many inversions.
/// These are the coefficients of the Gaussian binomial, computed by multiplying by (1 − qⁿ⁺ⁱ) and
/// dividing by (1 − qⁱ) in turn.
fn u_distribution(m: usize, n: usize) -> Vec<f64> {
    let pairs = m * n;
    let mut counts = vec![0.0; pairs + 1];
    if let Some(first) = counts.first_mut() {
        *first = 1.0;
    }
    for i in 1..=m {
        // Multiplication needs the old lower coefficients, so it runs downwards. Division needs the
        // new ones, so it runs upwards.
        for k in (n + i..=pairs).rev() {
            counts[k] -= counts[k - n - i];
        }
        for k in i..=pairs {
            counts[k] += counts[k - i];
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_close(a: f64, b: f64) -> bool {
        (a - b).abs() < 5e-5
    }

    /// The probability of at most this many hits, term by term.
    fn binomial_cdf(hits: u64, trials: u64, p: f64) -> f64 {
        let (mut term, mut sum) = ((1.0 - p).powi(trials as i32), 0.0);
        for k in 0..=hits {
            sum += term;
            term *= (trials - k) as f64 / (k + 1) as f64 * p / (1.0 - p);
        }
        sum
    }

    #[test]
    fn the_interval_is_that_of_clopper_and_pearson() {
        // With no hits or only hits, the bounds have a closed form.
        let all = MeasuredRate::of(20, 20);
        assert!(is_close(all.low, 0.025_f64.powf(1.0 / 20.0)), "{all:?}");
        assert_eq!(all.high, 1.0);
        let none = MeasuredRate::of(0, 60);
        assert!(
            is_close(none.high, 1.0 - 0.025_f64.powf(1.0 / 60.0)),
            "{none:?}"
        );
        assert_eq!(none.low, 0.0);
        // A value from tables: 10 of 100.
        let ten = MeasuredRate::of(10, 100);
        assert!(
            is_close(ten.low, 0.04900) && is_close(ten.high, 0.17622),
            "{ten:?}"
        );
        let nothing = MeasuredRate::of(0, 0);
        assert_eq!((nothing.low, nothing.high), (0.0, 1.0));
    }

    #[test]
    fn each_bound_has_its_tail_probability() {
        for (hits, trials) in [(1, 1), (1, 7), (3, 20), (19, 20), (50, 400), (90, 100)] {
            let rate = MeasuredRate::of(hits, trials);
            let more = 1.0 - binomial_cdf(hits - 1, trials, rate.low);
            assert!((more - 0.025).abs() < 1e-9, "{rate:?}: {more}");
            if hits < trials {
                let fewer = binomial_cdf(hits, trials, rate.high);
                assert!((fewer - 0.025).abs() < 1e-9, "{rate:?}: {fewer}");
                let fewer = binomial_cdf(hits, trials, rate.below());
                assert!((fewer - 0.05).abs() < 1e-9, "{rate:?}: {fewer}");
            }
        }
    }

    #[test]
    fn without_a_hit_the_rule_of_three_holds() {
        assert!(is_close(MeasuredRate::of(0, 1_000).below(), 0.002_991));
        assert!((MeasuredRate::of(0, 1_000_000).below() - 2.9957e-6).abs() < 1e-9);
        assert_eq!(trials_for(0.01), 299);
        let fewest = trials_for(0.01);
        assert!(MeasuredRate::of(0, fewest).below() < 0.01);
        assert!(MeasuredRate::of(0, fewest - 1).below() >= 0.01);
    }

    #[test]
    fn percentile_uses_the_nearest_rank() {
        let hundred: Vec<u64> = (1..=100).collect();
        let percentiles = |sorted: &[u64]| [50, 95, 99].map(|percent| percentile(sorted, percent));
        assert_eq!(percentiles(&hundred), [50, 95, 99].map(Some));
        assert_eq!(percentiles(&[1, 2, 3]), [2, 3, 3].map(Some));
        assert_eq!(percentiles(&[]), [None; 3]);
    }

    #[test]
    fn the_median_of_an_even_number_lies_between_two() {
        assert_eq!(median(&[]), None);
        assert_eq!(median(&[3.0]), Some(3.0));
        assert_eq!(median(&[9.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(&[9.0, 1.0, 2.0, 4.0]), Some(3.0));
    }

    #[test]
    fn u_distribution_matches_mann_and_whitney() {
        // 2 of 4: 0 1 2 2 3 4 inversions.
        assert_eq!(u_distribution(2, 2), [1.0, 1.0, 2.0, 1.0, 1.0]);
        assert_eq!(u_distribution(5, 5).iter().sum::<f64>(), 252.0);
        // Their table: at 5 % two-sided, U ≤ 2 for 5 and 5, U ≤ 0 for 4 and 4, U ≤ 23 for 10 and 10.
        assert_eq!(critical_u(5, 5), Some(2));
        assert_eq!(critical_u(4, 4), Some(0));
        assert_eq!(critical_u(10, 10), Some(23));
        assert_eq!(critical_u(3, 3), None);
        assert_eq!(critical_u(1, 1), None);
    }

    #[test]
    fn normal_approximation_is_close_for_many_pairs() {
        let (m, n) = (49, 49);
        let exact = critical_u(m, n).unwrap() as f64;
        let (m, n) = (m as f64, n as f64);
        let normal = 0.5 * m * n - Z_975 * (m * n * (m + n + 1.0) / 12.0).sqrt();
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
