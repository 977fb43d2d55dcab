//! Random streams that an offer can read without changing them, and operations drawn from them.

use const_fnv1a_hash::fnv1a_hash_str_64;
use rand_pcg::Pcg64Mcg;
use tribunal_results::Operation;

use super::{Completion, Generator, GeneratorContext, Offer, Proposal};

/// The seed of a random stream. Parts of a workload derive their own by name or number, so that a
/// new part does not change the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Seed(u64);

impl Seed {
    /// The seed of a whole run.
    pub const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// The seed of the part of that name (FNV-1a over the name, then mixed with this seed).
    #[must_use]
    pub fn named(self, name: &str) -> Self {
        self.numbered(fnv1a_hash_str_64(name))
    }

    /// The seed of the part of that number.
    #[must_use]
    pub const fn numbered(self, number: u64) -> Self {
        Self(scramble(scramble(self.0) ^ number))
    }

    /// The random stream of this seed.
    pub fn draws(self) -> Pcg64Mcg {
        let high = scramble(self.0) as u128;
        let low = scramble(self.0 ^ 0x5851_f42d_4c95_7f2d) as u128;
        Pcg64Mcg::new(high << 64 | low)
    }
}

/// The output function of SplitMix64 (Steele, Lea, Flood: *Fast splittable pseudorandom number
/// generators*, OOPSLA 2014): neighbouring numbers come out unrelated.
const fn scramble(number: u64) -> u64 {
    let z = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// A random stream for each turn, which always draws the same numbers. Generators
/// [`advance`](Self::advance) when an offer is taken, never when they make one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TurnRng {
    seed: Seed,
    turn: u64,
}

impl TurnRng {
    /// The first turn.
    pub const fn new(seed: Seed) -> Self {
        Self { seed, turn: 0 }
    }

    /// This turn's stream, from its beginning.
    pub fn draws(&self) -> Pcg64Mcg {
        self.seed.numbered(self.turn).draws()
    }

    /// One random number of this turn, without a stream.
    pub const fn number(&self, n: u64) -> u64 {
        self.seed.numbered(self.turn).numbered(n).0
    }

    /// The turn, from 0.
    pub const fn turn(&self) -> u64 {
        self.turn
    }

    /// Begins the next turn.
    pub const fn advance(&mut self) {
        self.turn += 1;
    }
}

/// Proposes what a function makes of a turn's random stream and number (from 0), on any free
/// thread, until it returns `None`. It must depend on nothing else: it may be called again.
pub struct FromFn<F> {
    make: F,
    chance: TurnRng,
}

impl<F> FromFn<F>
where
    F: Fn(&mut Pcg64Mcg, u64) -> Option<Operation> + Send,
{
    /// `make` makes the operation of each turn.
    pub const fn new(seed: Seed, make: F) -> Self {
        Self {
            make,
            chance: TurnRng::new(seed),
        }
    }
}

impl FromFn<()> {
    /// The operations of a list, in order, each once.
    pub fn list(operations: Vec<Operation>) -> impl Generator {
        FromFn::new(Seed::new(0), move |_: &mut Pcg64Mcg, turn| {
            operations.get(usize::try_from(turn).ok()?).cloned()
        })
    }

    /// The same operation for ever.
    pub fn repeat(operation: Operation) -> impl Generator {
        FromFn::new(Seed::new(0), move |_: &mut Pcg64Mcg, _| {
            Some(operation.clone())
        })
    }
}

impl<F> Generator for FromFn<F>
where
    F: Fn(&mut Pcg64Mcg, u64) -> Option<Operation> + Send,
{
    fn offer(&self, view: &GeneratorContext<'_>) -> Offer {
        let Some(operation) = (self.make)(&mut self.chance.draws(), self.chance.turn()) else {
            return Offer::Exhausted;
        };
        view.propose(view.time, |_| operation)
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, _: &Proposal, _: &[u32]) {
        self.chance.advance();
    }

    fn completed(&mut self, _: &GeneratorContext<'_>, _: &Completion<'_>, _: &[u32]) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::RngExt;

    #[test]
    fn a_turn_draws_the_same_until_the_next_begins() {
        let mut chance = TurnRng::new(Seed::new(1));
        let first: u64 = chance.draws().random();
        assert_eq!(first, chance.draws().random::<u64>());
        chance.advance();
        assert_ne!(first, chance.draws().random::<u64>());
    }

    #[test]
    fn parts_have_streams_of_their_own() {
        let seed = Seed::new(7);
        let all = [
            seed,
            seed.named("a"),
            seed.named("b"),
            seed.numbered(0),
            seed.numbered(1),
            Seed::new(8).named("a"),
        ];
        let firsts: std::collections::HashSet<u64> =
            all.iter().map(|seed| seed.draws().random()).collect();
        assert_eq!(firsts.len(), all.len());
    }
}
