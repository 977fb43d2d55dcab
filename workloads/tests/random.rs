//! Seeds, and the random choices of a turn.

use rand::RngExt;
use tribunal_workloads::generator::{Seed, TurnRng};

#[test]
fn a_turn_draws_the_same_until_the_next_begins() {
    let mut rng = TurnRng::new(Seed::new(1));
    let first: u64 = rng.draws().random();
    assert_eq!(first, rng.draws().random::<u64>());
    rng.advance();
    assert_ne!(first, rng.draws().random::<u64>());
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
