//! Reads that are wrong by themselves: of nothing written or committed, or against own steps.

use tribunal_results::verdict::proof::Proof;
use tribunal_results::{Call, Scalar};

use super::AnomalyClaim;
use super::accesses::{Access, accesses};
use super::facts::FactCheck;

/// What such reads are called.
pub(super) const ANOMALIES: [&str; 14] = [
    "internal",
    "future-read",
    "not-own-write",
    "not-last-own-write",
    "phantom-value",
    "thin-air-read",
    "G1a",
    "aborted-read",
    "dirty-update",
    "G1b",
    "intermediate-read",
    "duplicate-elements",
    "incompatible-order",
    "phantom-read",
];

/// Derives that a named transaction read what the anomaly's name says; `None` if it did not.
pub(super) fn contradiction(claim: &AnomalyClaim<'_>) -> Option<Proof> {
    let mut candidates: Vec<(&Scalar, Proof)> = Vec::new();
    for call in claim.calls.iter().copied().filter(|call| call.is_ok()) {
        for access in accesses(call) {
            let (key, seen) = match access {
                Access::Wrote(..) => continue,
                Access::Read(key, seen) => (key, seen.map_or(&[][..], std::slice::from_ref)),
                Access::ReadList(key, list) => (key, list),
            };
            let values = || seen.iter();
            match claim.name() {
                "internal" | "future-read" | "not-own-write" | "not-last-own-write" => {
                    candidates.push((key, Proof::differ([call])));
                }
                "phantom-value" | "thin-air-read" | "phantom-read" => {
                    let proofs = values().map(|value| Proof::unwritten(call, value, None));
                    candidates.extend(proofs.map(|proof| (key, proof)));
                }
                "G1a" | "aborted-read" | "dirty-update" => {
                    let proofs =
                        values().filter_map(|value| aborted_read(claim, call, key, seen, value));
                    candidates.extend(proofs.map(|proof| (key, proof)));
                }
                "duplicate-elements" => {
                    let proofs = values().map(|value| Proof::repeated([call], value));
                    candidates.extend(proofs.map(|proof| (key, proof)));
                }
                "incompatible-order" | "G1b" | "intermediate-read" => {
                    let others = claim
                        .calls
                        .iter()
                        .filter(|other| !std::ptr::eq(**other, call));
                    let proofs = others.map(|other| Proof::differ([call, *other]));
                    candidates.extend(proofs.map(|proof| (key, proof)));
                }
                _ => return None,
            }
        }
    }
    let about = |(key, mut proof): (&Scalar, Proof)| {
        proof
            .facts
            .iter_mut()
            .for_each(|fact| fact.key = Some(key.clone()));
        proof
    };
    let holds = |proof: &Proof| {
        FactCheck::new(claim.record, claim.index)
            .check(proof)
            .is_ok()
    };
    candidates.into_iter().map(about).find(holds)
}

/// A candidate proof that `value`, which `reader` saw among `seen`, is from a failed transaction.
fn aborted_read(
    claim: &AnomalyClaim<'_>,
    reader: &Call,
    key: &Scalar,
    seen: &[Scalar],
    value: &Scalar,
) -> Option<Proof> {
    let wrote = |call: &Call, value: &Scalar| accesses(call).contains(&Access::Wrote(key, value));
    let calls = || claim.calls.iter().copied();
    let failed = calls().find(|call| call.is_fail() && wrote(call, value))?;
    // A later element shows that the version was built upon.
    let mut later = seen.iter().skip_while(|other| *other != value);
    let is_alive = later.any(|later| calls().any(|call| !call.is_fail() && wrote(call, later)));
    if claim.name() == "dirty-update" && !is_alive {
        return None;
    }
    // If the value was also written successfully, the failed write shows as one copy too many.
    Some(match seen.iter().filter(|other| *other == value).count() {
        1 => Proof::unwritten(reader, value, Some(failed)),
        _ => Proof::repeated([reader], value),
    })
}
