//! Derives a separate seed for each component of a run, so that a change in one component does not
//! alter the random choices of another.

use const_fnv1a_hash::fnv1a_hash_str_64;
use tribunal_results::support::splitmix64;

/// Derives the seed of the random stream called `name` from the run's `seed`.
///
/// Hashes the name with FNV-1a, then mixes the hash and the seed with the finalizer of SplitMix64
/// (Steele, Lea and Flood 2014).
pub fn stream(seed: u64, name: &str) -> u64 {
    splitmix64(seed.wrapping_add(fnv1a_hash_str_64(name)))
}

/// Like [`stream`], for a seed that users see. It is below 2^53, so that `jq` and JavaScript keep it exact.
pub(crate) fn draw(seed: u64, name: &str) -> u64 {
    stream(seed, name) >> (u64::BITS - f64::MANTISSA_DIGITS)
}

#[cfg(test)]
mod tests {
    use super::stream;

    #[test]
    fn parts_and_seeds_get_streams_of_their_own() {
        assert_ne!(stream(1, "clients"), stream(1, "nemesis"));
        assert_ne!(stream(1, "clients"), stream(2, "clients"));
        assert_eq!(stream(7, "links"), stream(7, "links"));
    }
}
