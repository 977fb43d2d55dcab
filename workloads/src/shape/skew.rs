//! The option `skew`, which makes some keys hotter than others.

use rand::RngExt as _;
use rand_distr::Zipf;
use rand_pcg::Pcg64Mcg;

/// How unevenly a workload uses its keys: the key with index `i` has the weight `(i + 1)^-exponent`,
/// as in Zipf's law. With 0, all keys are equally likely.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    serde::Serialize,
    serde::Deserialize,
    schemars::JsonSchema,
)]
#[serde(try_from = "f64")]
pub(crate) struct KeySkew(f64);

impl TryFrom<f64> for KeySkew {
    type Error = &'static str;

    fn try_from(exponent: f64) -> Result<Self, Self::Error> {
        let is_valid = (0.0..=10.0).contains(&exponent);
        is_valid
            .then_some(Self(exponent))
            .ok_or("must be between 0 and 10")
    }
}

impl KeySkew {
    /// Draws an index below `count`. Returns `None`, and draws nothing, if there is no skew.
    pub(crate) fn draw_if_skewed(self, count: u64, rng: &mut Pcg64Mcg) -> Option<u64> {
        let zipf = Zipf::new(count as f64, self.0)
            .ok()
            .filter(|_| self.0 > 0.0)?;
        Some((rng.sample(zipf) as u64).clamp(1, count) - 1)
    }

    /// Draws an index below `count`.
    pub(crate) fn draw_index(self, count: usize, rng: &mut Pcg64Mcg) -> usize {
        match self.draw_if_skewed(count as u64, rng) {
            Some(index) => index as usize,
            None => rng.random_range(0..count.max(1)),
        }
    }

    /// Divides `threads` among `keys` by their weights, so that each key gets at least one. Returns
    /// `None` if there is no skew.
    pub(crate) fn divide_if_skewed(self, threads: usize, keys: usize) -> Option<Vec<usize>> {
        let mut sizes = (self.0 > 0.0).then(|| vec![1; keys])?;
        for _ in keys..threads {
            // The next thread goes to the key that has the fewest for its weight.
            let load = |i: usize| (sizes[i] as f64 + 0.5) * (i as f64 + 1.0).powf(self.0);
            let key = (0..keys).min_by(|a, b| load(*a).total_cmp(&load(*b)))?;
            sizes[key] += 1;
        }
        Some(sizes)
    }
}
