//! Random choices that keep close to their probabilities from the first draws on.
//!
//! A short search has a few dozen runs. Independent draws would leave out many choices by chance.

use std::collections::BTreeMap;

use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_pcg::Pcg64Mcg;

pub(super) struct Sampler {
    pub(super) rng: Pcg64Mcg,
    /// The factor by which [`draw_seconds`](Self::draw_seconds) extends a range at both ends.
    pub(super) widening: f64,
    /// For each topic and option: how often it should have been chosen, minus how often it was.
    deficits: BTreeMap<String, Vec<f64>>,
}

impl Sampler {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: Pcg64Mcg::seed_from_u64(seed),
            widening: 1.0,
            deficits: BTreeMap::new(),
        }
    }

    /// Chooses an index, preferring those that are behind their share of the draws on this topic.
    /// `None` if all weights are zero.
    pub(super) fn pick_index(&mut self, topic: &str, weights: &[f64]) -> Option<usize> {
        let total: f64 = weights.iter().sum();
        let deficits = self.deficits.entry(topic.to_owned()).or_default();
        deficits.resize(deficits.len().max(weights.len()), 0.0);
        let eligible = Vec::from_iter((0..weights.len()).filter(|index| weights[*index] > 0.0));
        for index in &eligible {
            deficits[*index] += weights[*index] / total;
        }
        // If weights have changed, all eligible options may be ahead.
        let urgency = |index: &usize| deficits[*index].max(1e-6).powi(2);
        let index = *eligible.choose_weighted(&mut self.rng, urgency).ok()?;
        deficits[index] -= 1.0;
        Some(index)
    }

    /// Chooses one of the weighted options; the first if all weights are zero.
    pub(super) fn pick<T: Clone, const N: usize>(
        &mut self,
        topic: &str,
        options: [(T, f64); N],
    ) -> T {
        let index = self.pick_index(topic, &options.each_ref().map(|(_, weight)| *weight));
        options[index.unwrap_or_default()].0.clone()
    }

    pub(super) fn one_of<'a, T>(&mut self, topic: &str, options: &'a [T]) -> Option<&'a T> {
        options.get(self.pick_index(topic, &vec![1.0; options.len()])?)
    }

    pub(super) fn one_in(&mut self, topic: &str, count: u32) -> bool {
        self.pick(topic, [(true, 1.0), (false, f64::from(count - 1))])
    }

    /// Draws a time of a fault. The range is only a guess, which is widened while it shows nothing new.
    pub(super) fn draw_seconds(&mut self, topic: &str, range: (f64, f64)) -> f64 {
        let (low, high) = range;
        self.log_uniform(topic, (low / self.widening, high * self.widening))
    }

    /// Draws a number between the bounds, such that each order of magnitude is equally likely.
    pub(super) fn log_uniform(&mut self, topic: &str, (low, high): (f64, f64)) -> f64 {
        let quarter = self.pick_index(topic, &[1.0; 4]).unwrap_or_default() as f64;
        let low = low.min(high);
        low * (high / low).powf((quarter + self.rng.random::<f64>()) / 4.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_option_is_ever_a_whole_draw_ahead_of_its_share() {
        let weights = [12.0, 0.0, 4.0, 1.0, 3.0];
        for seed in 0..20 {
            let (mut sampler, mut counts) = (Sampler::new(seed), [0.0; 5]);
            for draws in 1..100 {
                counts[sampler.pick_index("topic", &weights).unwrap()] += 1.0;
                for (count, weight) in counts.iter().zip(weights) {
                    assert!(*count < f64::from(draws) * weight / 20.0 + 1.0);
                }
            }
        }
    }
}
