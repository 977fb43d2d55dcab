//! Removes what a counterexample does not need.

/// Tries once to remove each chunk of `size` members, which must be at least 1. `refute` receives the
/// other members. If they are still a counterexample, it returns those to keep, which may be fewer.
pub(crate) fn remove_chunks(
    members: &mut Vec<u32>,
    size: usize,
    mut refute: impl FnMut(Vec<u32>) -> Option<Vec<u32>>,
) {
    let mut at = 0;
    while at < members.len() {
        let mut fewer = members.clone();
        fewer.drain(at..(at + size).min(members.len()));
        match refute(fewer) {
            Some(kept) => *members = kept,
            None => at += size,
        }
    }
}
