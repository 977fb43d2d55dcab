//! Seeded random streams that a generator's `offer` method can use without changing any state, and
//! [`FromFn`], a generator that is built on them.

use const_fnv1a_hash::fnv1a_hash_str_64;
use rand_pcg::Pcg64Mcg;
use tribunal_results::Operation;
use tribunal_results::support::splitmix64;

use super::{Completion, Generator, GeneratorContext, Offer, Proposal};

/// The seed of a random stream. Each part of a workload derives its own seed by name or number, so
/// that adding a part does not change the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Seed(u64);

impl Seed {
    /// The seed of a whole run.
    pub const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Derives a seed from a name (FNV-1a of the name, mixed with this seed).
    #[must_use]
    pub fn named(self, name: &str) -> Self {
        self.numbered(fnv1a_hash_str_64(name))
    }

    /// Derives a seed from a number.
    #[must_use]
    pub const fn numbered(self, number: u64) -> Self {
        Self(splitmix64(splitmix64(self.0) ^ number))
    }

    /// Returns a new random number generator that is seeded with this seed.
    pub fn draws(self) -> Pcg64Mcg {
        let high = splitmix64(self.0) as u128;
        let low = splitmix64(self.0 ^ 0x5851_f42d_4c95_7f2d) as u128;
        Pcg64Mcg::new(high << 64 | low)
    }
}

/// Provides a separate, reproducible random stream for each *turn*, that is, for each operation of
/// a generator. A generator calls [`advance`](Self::advance) when its operation is invoked, so
/// repeated offers before that see the same random numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TurnRng {
    seed: Seed,
    turn: u64,
}

impl TurnRng {
    /// Creates the random streams for `seed`, positioned at the generator's first operation (turn 0).
    pub const fn new(seed: Seed) -> Self {
        Self { seed, turn: 0 }
    }

    /// Returns the random stream of the current turn. Every call starts that stream from its
    /// beginning.
    pub fn draws(&self) -> Pcg64Mcg {
        self.seed.numbered(self.turn).draws()
    }

    /// Returns the `n`th random number of the current turn. It is computed directly, without
    /// creating a random number generator.
    pub const fn number(&self, n: u64) -> u64 {
        self.seed.numbered(self.turn).numbered(n).0
    }

    /// Returns the number of the current turn, counting from 0.
    pub const fn turn(&self) -> u64 {
        self.turn
    }

    /// Switches to the random stream of the next operation.
    pub const fn advance(&mut self) {
        self.turn += 1;
    }
}

/// Proposes the operations that a function returns, on any free thread, until it returns `None`.
/// The function receives a random stream and the operation's sequence number (from 0). It must be
/// pure, because it may be called several times for the same operation.
pub struct FromFn<F> {
    make: F,
    rng: TurnRng,
}

impl<F> FromFn<F>
where
    F: Fn(&mut Pcg64Mcg, u64) -> Option<Operation> + Send,
{
    /// Creates a generator that calls `make` for the operation of each turn.
    pub const fn new(seed: Seed, make: F) -> Self {
        Self {
            make,
            rng: TurnRng::new(seed),
        }
    }
}

impl FromFn<()> {
    /// Proposes each operation of a list once, in order.
    pub fn list(operations: Vec<Operation>) -> impl Generator {
        FromFn::new(Seed::new(0), move |_: &mut Pcg64Mcg, turn| {
            operations.get(usize::try_from(turn).ok()?).cloned()
        })
    }

    /// Proposes the same operation forever.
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
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let Some(operation) = (self.make)(&mut self.rng.draws(), self.rng.turn()) else {
            return Offer::Exhausted;
        };
        context.propose_on_free_thread(context.time, |_| operation)
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, _: &Proposal, _: &[u32]) {
        self.rng.advance();
    }

    fn completed(&mut self, _: &GeneratorContext<'_>, _: &Completion<'_>, _: &[u32]) {}
}
