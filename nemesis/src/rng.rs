//! Named random streams. Drawing from one stream does not affect any other.

use const_fnv1a_hash::fnv1a_hash_64;
use rand::SeedableRng;
use rand_pcg::Pcg64Mcg;

/// Returns the random stream for a seed and a path of names. Equal seeds and paths give equal
/// streams on every machine and in every version (64-bit FNV-1a over seed and names).
pub fn stream(seed: u64, path: &[&str]) -> Pcg64Mcg {
    let names = path
        .iter()
        // End each name with 0xff, which never occurs in UTF-8, so that the paths ["ab", "c"] and
        // ["a", "bc"] hash differently.
        .flat_map(|name| name.bytes().chain(std::iter::once(0xff)));
    let bytes: Vec<u8> = seed.to_le_bytes().into_iter().chain(names).collect();
    Pcg64Mcg::seed_from_u64(fnv1a_hash_64(&bytes, None))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::RngExt;

    fn first_draw(seed: u64, path: &[&str]) -> u64 {
        stream(seed, path).random()
    }

    #[test]
    fn streams_repeat_by_seed_and_path_and_differ_otherwise() {
        assert_eq!(first_draw(1, &["a", "b"]), first_draw(1, &["a", "b"]));
        assert_ne!(first_draw(1, &["a", "b"]), first_draw(2, &["a", "b"]));
        assert_ne!(first_draw(1, &["ab", "c"]), first_draw(1, &["a", "bc"]));
        assert_ne!(first_draw(1, &["a"]), first_draw(1, &["a", ""]));
    }
}
