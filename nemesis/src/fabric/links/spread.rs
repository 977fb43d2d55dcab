//! Random delays with a distribution and a correlation.
//!
//! Delays are sampled with a Gaussian copula. A first-order autoregressive process yields
//! correlated standard normal values, and each is mapped through the inverse CDF of the chosen
//! distribution. Successive delays are thus correlated, and each keeps its distribution.

use std::f64::consts::{SQRT_2, TAU};
use std::time::Duration;

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The probability distribution of delays within their range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DelayDistribution {
    /// Always the midpoint of the range.
    Constant,
    /// All delays in the range are equally likely.
    #[default]
    Uniform,
    /// A normal distribution around the midpoint. The range spans ±3 standard deviations; the 0.3 %
    /// of samples outside it are clamped.
    Normal,
    /// An exponential distribution whose mean lies at a fifth of the range. The 0.7 % of samples
    /// beyond the range are clamped.
    Exponential,
}

/// Delays bytes by `base` plus a random fraction of `jitter`, sampled for each chunk that is read.
/// Bytes of one connection never overtake each other.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct DelayRule {
    /// The minimum delay.
    pub base: Duration,
    /// The maximum that is added to `base`.
    pub jitter: Duration,
    /// The distribution of the random delay that is added to `base`.
    pub distribution: DelayDistribution,
    /// Correlation with the previous delay, from 0 (independent) to 1 (all equal).
    pub correlation: f64,
}

impl DelayRule {
    /// Whether there is no delay.
    pub fn is_zero(&self) -> bool {
        self.base.is_zero() && self.jitter.is_zero()
    }

    /// Combines two delay rules by adding their bases and their jitters. The rule with more jitter
    /// determines the distribution.
    pub(crate) fn combine(&self, other: &Self) -> Self {
        let wider = if self.jitter >= other.jitter {
            self
        } else {
            other
        };
        Self {
            base: self.base + other.base,
            jitter: self.jitter + other.jitter,
            ..*wider
        }
    }

    /// Maps a standard normal number to a delay.
    fn delay_from_z_score(&self, z: f64) -> Duration {
        let share = match self.distribution {
            DelayDistribution::Constant => 0.5,
            DelayDistribution::Uniform => normal_cdf(z),
            DelayDistribution::Normal => 0.5 + z / 6.0,
            // Inverse CDF: -ln(1 - u) / rate, where 1 - u = CDF(-z) by symmetry.
            DelayDistribution::Exponential => -normal_cdf(-z).ln() / 5.0,
        };
        self.base + self.jitter.mul_f64(share.clamp(0.0, 1.0))
    }
}

/// Samples standard normal values, each correlated with the previous one.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CorrelatedNormal {
    last: Option<f64>,
}

impl CorrelatedNormal {
    pub(crate) fn sample_delay(&mut self, delay: &DelayRule, rng: &mut Pcg64Mcg) -> Duration {
        if delay.jitter.is_zero() {
            return delay.base;
        }
        let innovation = sample_normal(rng);
        let rho = delay.correlation.clamp(0.0, 1.0);
        // The squares of the two weights sum to 1, so `z` keeps unit variance.
        let z = match self.last {
            Some(last) => rho * last + (1.0 - rho * rho).sqrt() * innovation,
            None => innovation,
        };
        self.last = Some(z);
        delay.delay_from_z_score(z)
    }
}

/// Samples a standard normal value with the Box–Muller transform (G. Box, M. Muller, "A Note on the
/// Generation of Random Normal Deviates", Annals of Mathematical Statistics 29, 1958).
fn sample_normal(rng: &mut Pcg64Mcg) -> f64 {
    // `1 - u` is never zero, so its logarithm is finite.
    let radius = (-2.0 * (1.0 - rng.random::<f64>()).ln()).sqrt();
    radius * (TAU * rng.random::<f64>()).cos()
}

/// Approximates the standard normal CDF to seven digits. The result is never zero (M. Abramowitz,
/// I. Stegun, "Handbook of Mathematical Functions", 1964, 7.1.26).
fn normal_cdf(z: f64) -> f64 {
    let x = z.abs() / SQRT_2;
    let t = 1.0 / (1.0 + 0.327_591_1 * x);
    let polynomial = [
        1.061_405_429,
        -1.453_152_027,
        1.421_413_741,
        -0.284_496_736,
        0.254_829_592,
    ]
    .into_iter()
    .fold(0.0, |sum, factor| (sum + factor) * t);
    let tail = (polynomial * (-x * x).exp() / 2.0).max(f64::MIN_POSITIVE);
    if z < 0.0 { tail } else { 1.0 - tail }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::stream;

    const DRAWS: usize = 20_000;

    /// Delays from 10 to 110 ms, in milliseconds.
    fn sample_delays_ms(distribution: DelayDistribution, correlation: f64) -> Vec<f64> {
        let delay = DelayRule {
            base: Duration::from_millis(10),
            jitter: Duration::from_millis(100),
            distribution,
            correlation,
        };
        let (mut sampler, mut rng) = (CorrelatedNormal::default(), stream(1, &["spread"]));
        let next = || sampler.sample_delay(&delay, &mut rng).as_secs_f64() * 1e3;
        std::iter::repeat_with(next).take(DRAWS).collect()
    }

    fn mean(values: &[f64]) -> f64 {
        values.iter().sum::<f64>() / values.len() as f64
    }

    fn deviation(values: &[f64]) -> f64 {
        let mean = mean(values);
        let squares: Vec<f64> = values.iter().map(|x| (x - mean).powi(2)).collect();
        self::mean(&squares).sqrt()
    }

    /// Pearson's correlation of successive values.
    fn autocorrelation(values: &[f64]) -> f64 {
        let (mean, deviation) = (mean(values), deviation(values));
        let products: Vec<f64> = values
            .windows(2)
            .map(|pair| (pair[0] - mean) * (pair[1] - mean))
            .collect();
        self::mean(&products) / deviation.powi(2)
    }

    #[test]
    fn every_distribution_has_its_mean_and_deviation_with_and_without_correlation() {
        let expected = [
            (DelayDistribution::Constant, 60.0, 0.0),
            (DelayDistribution::Uniform, 60.0, 28.9),
            (DelayDistribution::Normal, 60.0, 16.6),
            (DelayDistribution::Exponential, 29.9, 19.5),
        ];
        for (distribution, middle, width) in expected {
            for correlation in [0.0, 0.5] {
                let drawn = sample_delays_ms(distribution, correlation);
                assert!(drawn.iter().all(|ms| (10.0..=110.0).contains(ms)));
                let (mean, deviation) = (mean(&drawn), deviation(&drawn));
                assert!((mean - middle).abs() < 1.5, "{distribution:?}: {mean}");
                let off = (deviation - width).abs();
                assert!(off < 1.0, "{distribution:?}: {deviation}");
            }
        }
    }

    #[test]
    fn delays_have_the_configured_correlation() {
        for correlation in [0.0, 0.5, 0.9] {
            for distribution in [DelayDistribution::Uniform, DelayDistribution::Normal] {
                let autocorrelation = autocorrelation(&sample_delays_ms(distribution, correlation));
                assert!(
                    (autocorrelation - correlation).abs() < 0.06,
                    "{correlation}: {autocorrelation}"
                );
            }
        }
        let same = sample_delays_ms(DelayDistribution::Uniform, 1.0);
        assert!(same.iter().all(|ms| *ms == same[0]));
    }

    #[test]
    fn combined_delays_add_their_bounds() {
        let one = DelayRule {
            base: Duration::from_millis(1),
            jitter: Duration::from_millis(2),
            distribution: DelayDistribution::Normal,
            correlation: 0.5,
        };
        let other = DelayRule {
            base: Duration::from_millis(10),
            ..DelayRule::default()
        };
        for both in [one.combine(&other), other.combine(&one)] {
            let least = Duration::from_millis(11);
            assert_eq!(DelayRule { base: least, ..one }, both);
        }
    }
}
