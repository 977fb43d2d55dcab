//! Named streams of random numbers: drawing from one does not shift another.

use const_fnv1a_hash::fnv1a_hash_64;
use rand::SeedableRng;
use rand_pcg::Pcg64Mcg;

/// Returns the random stream for a seed and a path of names. Equal seeds and paths give equal
/// streams on every machine and in every version (64-bit FNV-1a over seed and names).
pub fn stream(seed: u64, path: &[&str]) -> Pcg64Mcg {
    let names = path
        .iter()
        // 0xff never occurs in UTF-8: ["ab", "c"] and ["a", "bc"] differ.
        .flat_map(|name| name.bytes().chain(std::iter::once(0xff)));
    let bytes: Vec<u8> = seed.to_le_bytes().into_iter().chain(names).collect();
    Pcg64Mcg::seed_from_u64(fnv1a_hash_64(&bytes, None))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::RngExt;

    fn first(seed: u64, path: &[&str]) -> u64 {
        stream(seed, path).random()
    }

    #[test]
    fn streams_repeat_by_seed_and_path_and_differ_otherwise() {
        assert_eq!(first(1, &["a", "b"]), first(1, &["a", "b"]));
        assert_ne!(first(1, &["a", "b"]), first(2, &["a", "b"]));
        assert_ne!(first(1, &["ab", "c"]), first(1, &["a", "bc"]));
        assert_ne!(first(1, &["a"]), first(1, &["a", ""]));
    }
}
