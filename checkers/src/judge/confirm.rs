//! Verifies every anomaly independently before it is reported.

use serde_json::{Value as Json, json};
use tribunal_results::verdict::proof::{Proof, ProvenAnomaly};
use tribunal_results::{Anomaly, Call, RunRecord, Validity, Verdict};

use crate::findings::facts;
use crate::judge::cycle::cycle_for_report;
use crate::judge::types;
use crate::judge::verify::{self, VerificationError};

/// The keys of the verdict figures that list anomaly names. These lists must not include anomalies
/// that the verifier refuted.
const ANOMALY_NAME_FIGURES: [&str; 2] = ["names", "anomaly-types"];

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
    let results = verify::confirmed_proofs(record, &verdict);
    let (mut confirmed, mut kept, mut refuted) = (0, Vec::new(), Vec::new());
    for (mut anomaly, result) in std::mem::take(&mut verdict.anomalies)
        .into_iter()
        .zip(results)
    {
        match result {
            Ok(proof) => {
                confirmed += 1;
                apply_proof_description(record, &mut anomaly, &proof);
                let proof = Some(proof);
                kept.push(ProvenAnomaly { anomaly, proof });
            }
            Err(VerificationError::Refuted(reason)) => refuted.push((anomaly, reason)),
            Err(VerificationError::Unable(reason)) => {
                if !verify::is_direct_observation(&anomaly) {
                    anomaly.mark_unconfirmed(&reason);
                }
                kept.push(anomaly.into());
            }
        }
    }
    let total = verdict.anomalies_total.saturating_sub(refuted.len() as u64);
    let mut figures = std::mem::take(&mut verdict.figures);
    let cycles = kept
        .iter()
        .filter_map(|kept| cycle_for_report(record, kept));
    let cycles = cycles.collect();
    let mut checked = match (kept.is_empty(), refuted.first()) {
        (true, Some((anomaly, refutation))) => self_check_failure(&verdict, anomaly, refutation),
        // The checker reported a violation, but listed no anomaly.
        (true, None) => verdict,
        (false, _) => Verdict::proven(&verdict.checker, kept, total).with_cycles(cycles),
    };
    let has_name = |anomaly: &Anomaly, name: &Json| Some(anomaly.name.as_str()) == name.as_str();
    for figure in ANOMALY_NAME_FIGURES {
        if let Some(names) = figures.get_mut(figure).and_then(Json::as_array_mut) {
            names.retain(|name| {
                checked
                    .anomalies
                    .iter()
                    .any(|anomaly| has_name(anomaly, name))
                    || !refuted.iter().any(|(anomaly, _)| has_name(anomaly, name))
            });
        }
    }
    figures.append(&mut checked.figures);
    checked.figures = figures;
    let is_derivable = confirmed > 0 || checked.anomalies.iter().any(|a| !a.calls.is_empty());
    if checked.validity == Validity::Invalid && is_derivable && confirmed < total {
        checked = checked.figure("not-verified", total - confirmed);
    }
    let checked = types::add_type_mismatch_hints(record, checked);
    if refuted.is_empty() {
        return checked;
    }
    let refuted = refuted.into_iter();
    let refuted =
        refuted.map(|(anomaly, refutation)| json!({ "anomaly": anomaly, "refuted": refutation }));
    checked.figure("unconfirmed", refuted.collect::<Vec<_>>())
}

/// The verdict when the checker and the verifier disagree.
fn self_check_failure(verdict: &Verdict, anomaly: &Anomaly, refutation: &str) -> Verdict {
    let text = format!(
        "{checker} found {name}: {sentence}. But the independent verifier disagrees: {refutation}. \
         This is a bug in Tribunal: please report this with the history",
        checker = verdict.checker,
        name = anomaly.name,
        sentence = anomaly.sentence,
    );
    Verdict::unknown(&verdict.checker, "self-check", text)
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
