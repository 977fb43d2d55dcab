//! Verifies every anomaly independently before it is reported.

use serde::Serialize;
use serde_json::{Value as Json, json};
use tribunal_results::verdict::proof::{Proof, ProvenAnomaly};
use tribunal_results::{Anomaly, Call, Reason, RunRecord, Validity, Verdict};

use crate::findings::facts;
use crate::judge::cycle::cycle_for_report;
use crate::judge::types;
use crate::judge::verify::{self, VerificationError};

/// Removes from a verdict the anomalies that the independent verifier refutes. If no anomaly
/// remains, the verdict becomes unknown and quotes both the checker and the verifier, because one
/// of them has a bug.
///
/// An anomaly that `verify` can neither confirm nor refute is kept, and labelled as unconfirmed.
///
/// The figure `unconfirmed` lists the refuted anomalies with the reasons. The figure `not-verified`
/// counts the anomalies that the verdict does not list, or that the verifier could not decide.
pub fn confirmed(record: &RunRecord, mut verdict: Verdict) -> Verdict {
    if verdict.validity != Validity::Invalid {
        return verdict;
    }
    let Verification { kept, refuted } = take_and_verify_anomalies(record, &mut verdict);
    let proven_count = kept.iter().filter(|listed| listed.proof.is_some()).count() as u64;
    let total = verdict.anomalies_total.saturating_sub(refuted.len() as u64);
    remove_refuted_names(&mut verdict, &kept, &refuted);
    if !kept.is_empty() {
        verdict.cycles = kept
            .iter()
            .filter_map(|listed| cycle_for_report(record, listed))
            .collect();
        verdict.set_anomalies(kept, total);
    } else if let Some(first) = refuted.first() {
        report_self_check_failure(&mut verdict, first);
    }
    // An anomaly with neither a proof nor calls, such as a crash, was observed directly. A verdict
    // that has only such anomalies gets no figure `not-verified`.
    let has_calls = |anomaly: &ProvenAnomaly| !anomaly.calls.is_empty();
    let is_verifiable = proven_count > 0 || verdict.anomalies.iter().any(has_calls);
    if verdict.validity == Validity::Invalid && is_verifiable && proven_count < total {
        verdict = verdict.figure("not-verified", total - proven_count);
    }
    let verdict = types::add_type_mismatch_hints(record, verdict);
    if refuted.is_empty() {
        return verdict;
    }
    verdict.figure("unconfirmed", json!(refuted))
}

/// The anomalies of a verdict, divided by the verifier's result.
struct Verification {
    /// The anomalies that were confirmed, which have a proof, and those that could not be decided.
    kept: Vec<ProvenAnomaly>,
    refuted: Vec<Refutation>,
}

/// Moves the anomalies out of `verdict`, and separates those that the verifier refutes from the
/// rest. A kept anomaly has a proof only if the verifier has confirmed it.
fn take_and_verify_anomalies(record: &RunRecord, verdict: &mut Verdict) -> Verification {
    let results = verify::confirmed_proofs(record, verdict);
    let anomalies = std::mem::take(&mut verdict.anomalies);
    let mut kept = Vec::new();
    let mut refuted = Vec::new();
    for (mut listed, result) in anomalies.into_iter().zip(results) {
        match result {
            Ok(proof) => {
                apply_proof_description(record, &mut listed, &proof);
                listed.proof = Some(proof);
                kept.push(listed);
            }
            Err(VerificationError::Refuted(reason)) => refuted.push(Refutation {
                anomaly: listed.anomaly,
                reason,
            }),
            Err(VerificationError::Unable(reason)) => {
                if !verify::is_direct_observation(&listed) {
                    listed.mark_unconfirmed(&reason);
                }
                listed.proof = None;
                kept.push(listed);
            }
        }
    }
    Verification { kept, refuted }
}

/// An anomaly that the verifier refuted.
#[derive(Serialize)]
struct Refutation {
    anomaly: Anomaly,
    #[serde(rename = "refuted")]
    reason: String,
}

/// Removes from the verdict's lists of names those that only refuted anomalies have.
fn remove_refuted_names(verdict: &mut Verdict, kept: &[ProvenAnomaly], refuted: &[Refutation]) {
    let is_refuted = |name: &str| {
        refuted
            .iter()
            .any(|refutation| refutation.anomaly.name == name)
            && !kept.iter().any(|anomaly| anomaly.name == name)
    };
    if let Some(names) = &mut verdict.all_names {
        names.retain(|name| !is_refuted(name));
    }
    if let Some(Json::Array(names)) = verdict.figures.get_mut("anomaly-types") {
        names.retain(|name| !name.as_str().is_some_and(is_refuted));
    }
}

/// Makes the result unknown, because the checker and the verifier disagree.
fn report_self_check_failure(verdict: &mut Verdict, refutation: &Refutation) {
    verdict.summary = format!(
        "{checker} found {name}: {sentence}. But the independent verifier disagrees: {reason}. \
         This is a bug in Tribunal: please report this with the history",
        checker = verdict.checker,
        name = refutation.anomaly.name,
        sentence = refutation.anomaly.sentence,
        reason = refutation.reason,
    );
    verdict.validity = Validity::Unknown;
    verdict.unknown = Some(Reason::new("self-check", verdict.summary.clone()));
    verdict.anomalies_total = 0;
}

/// Replaces the plain description of an anomaly's calls with the sentences of its proof.
fn apply_proof_description(record: &RunRecord, anomaly: &mut Anomaly, proof: &Proof) {
    let find = |event| record.history.call_at(event);
    let calls: Vec<&Call> = anomaly.calls.iter().copied().filter_map(find).collect();
    let descriptions = facts::describe_calls(&calls);
    // If the anomaly's facts start with the default descriptions of its calls, replace only those,
    // and keep the remarks that follow them. Otherwise the checker wrote its own facts, which stay
    // unchanged.
    let remarks = match anomaly.facts.strip_prefix(descriptions.as_slice()) {
        Some(remarks) if !calls.is_empty() => remarks.to_vec(),
        _ if anomaly.facts.is_empty() => Vec::new(),
        _ => return,
    };
    // A proof whose facts name no calls applies to all calls of the anomaly, so keep the
    // descriptions of these calls.
    let is_about_all_calls = proof.facts.iter().all(|fact| fact.calls.is_empty());
    let descriptions = descriptions.into_iter().filter(|_| is_about_all_calls);
    let sentences = facts::describe_proof(proof, find);
    anomaly.facts = descriptions.chain(sentences).chain(remarks).collect();
}
