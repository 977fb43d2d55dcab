//! Verifies anomalies that consist of a single wrong read: one that returned an unwritten or
//! uncommitted value, or that contradicts the other steps of its own transaction.

use tribunal_results::verdict::proof::Proof;
use tribunal_results::{Answer, Call, Operation, Outcome, Scalar};

use super::AnomalyClaim;
use super::accesses::{Access, list_accesses};
use super::facts::FactCheck;

/// The anomalies that this module proves.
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

/// Proves that one of the anomaly's transactions made the invalid read that the anomaly claims;
/// `None` if none did.
pub(super) fn prove_invalid_read(claim: &AnomalyClaim<'_>) -> Option<Proof> {
    // Build a candidate proof for every read without checking it. `FactCheck` then picks a
    // candidate that the record confirms.
    let mut candidates: Vec<(&Scalar, Proof)> = Vec::new();
    for call in claim.calls.iter().copied().filter(|call| call.is_ok()) {
        for access in list_accesses(call) {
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
                    let proofs = values()
                        .filter_map(|value| aborted_read_proof(claim, call, key, seen, value));
                    candidates.extend(proofs.map(|proof| (key, proof)));
                }
                "duplicate-elements" => {
                    let proofs = values().map(|value| Proof::repeated([call], value));
                    candidates.extend(proofs.map(|proof| (key, proof)));
                }
                "incompatible-order" | "G1b" | "intermediate-read" => {
                    // Two reads of one transaction may disagree, too.
                    let others = claim.calls.iter();
                    let is_alone = others.clone().all(|other| std::ptr::eq(*other, call));
                    let others = others.filter(|other| is_alone || !std::ptr::eq(**other, call));
                    let proofs = others.map(|other| Proof::differ([call, *other]));
                    candidates.extend(proofs.map(|proof| (key, proof)));
                }
                _ => return None,
            }
        }
    }
    let with_key = |(key, mut proof): (&Scalar, Proof)| {
        proof
            .facts
            .iter_mut()
            .for_each(|fact| fact.key = Some(key.clone()));
        proof
    };
    let holds = |proof: &Proof| {
        FactCheck::new(claim.record, claim.index)
            .check_proof(proof)
            .is_ok()
    };
    candidates.into_iter().map(with_key).find(holds)
}

/// Whether the anomaly is three reads of one key by one client: of a value that has a single source,
/// of no value, and of the first value again.
pub(super) fn is_resurrection(claim: &AnomalyClaim<'_>) -> bool {
    let mut calls = claim.calls.clone();
    calls.sort_by_key(|call| call.invoked.index);
    let [first, absent, again] = calls[..] else {
        return false;
    };
    let (Operation::Read { key }, Outcome::Ok(Answer::Value(Some(value)))) =
        (&first.operation, &first.outcome)
    else {
        return false;
    };
    calls
        .iter()
        .all(|call| call.process == first.process && call.operation == first.operation)
        && !value.is_null()
        && absent.outcome == Outcome::Ok(Answer::Value(Some(Scalar::null())))
        && again.outcome == first.outcome
        && FactCheck::new(claim.record, claim.index)
            .possible_sources(key, value)
            .len()
            == 1
}

/// Builds a proof, still to be checked, that `reader` read a value that a failed transaction wrote.
/// `seen` holds all values that the read returned for `key`, including `value`.
fn aborted_read_proof(
    claim: &AnomalyClaim<'_>,
    reader: &Call,
    key: &Scalar,
    seen: &[Scalar],
    value: &Scalar,
) -> Option<Proof> {
    let wrote =
        |call: &Call, value: &Scalar| list_accesses(call).contains(&Access::Wrote(key, value));
    let calls = || claim.calls.iter().copied();
    let failed = calls().find(|call| call.is_fail() && wrote(call, value))?;
    // For the anomaly `dirty-update`, the list must also contain a later element that was appended
    // by a transaction that did not fail.
    let mut later = seen.iter().skip_while(|other| *other != value);
    let is_built_upon =
        later.any(|later| calls().any(|call| !call.is_fail() && wrote(call, later)));
    if claim.name() == "dirty-update" && !is_built_upon {
        return None;
    }
    // If another transaction wrote the same value successfully, the evidence for the aborted read
    // is that the value occurs more often than it was successfully written.
    Some(match seen.iter().filter(|other| *other == value).count() {
        1 => Proof::unwritten(reader, value, Some(failed)),
        _ => Proof::repeated([reader], value),
    })
}
