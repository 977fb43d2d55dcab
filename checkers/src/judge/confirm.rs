//! A second opinion on every anomaly before it is reported.

use serde_json::{Value as Json, json};
use tribunal_results::verdict::proof::{Proof, ProvenAnomaly};
use tribunal_results::{Anomaly, Call, RunRecord, Validity, Verdict};

use crate::findings::facts;
use crate::judge::cycle::drawn_cycle;
use crate::judge::types;
use crate::judge::verify::{self, VerificationError};

/// Figures that name what was found.
const NAMES: [&str; 2] = ["names", "anomaly-types"];

/// The verdict without the anomalies that `verify` refutes. If none is left, the verdict is
/// unknown and states both opinions, since one of them is wrong.
///
/// An anomaly that `verify` can neither confirm nor refute stays, and is labelled as unconfirmed.
///
/// The figure `unconfirmed` lists the refuted anomalies with the reasons; `not-verified` counts
/// those that are not listed, or cannot be decided.
pub fn confirmed(record: &RunRecord, mut verdict: Verdict) -> Verdict {
    if verdict.validity != Validity::Invalid {
        return verdict;
    }
    let opinions = verify::confirmed_proofs(record, &verdict);
    let (mut confirmed, mut kept, mut refuted) = (0, Vec::new(), Vec::new());
    for (mut anomaly, opinion) in std::mem::take(&mut verdict.anomalies)
        .into_iter()
        .zip(opinions)
    {
        match opinion {
            Ok(proof) => {
                confirmed += 1;
                describe_anomaly(record, &mut anomaly, &proof);
                let proof = Some(proof);
                kept.push(ProvenAnomaly { anomaly, proof });
            }
            Err(VerificationError::Refuted(reason)) => refuted.push((anomaly, reason)),
            Err(VerificationError::Unable(reason)) => {
                if !verify::is_observation(&anomaly) {
                    anomaly.mark_unconfirmed(&reason);
                }
                kept.push(anomaly.into());
            }
        }
    }
    let total = verdict.anomalies_total.saturating_sub(refuted.len() as u64);
    let mut figures = std::mem::take(&mut verdict.figures);
    let cycles = kept.iter().filter_map(|kept| drawn_cycle(record, kept));
    let cycles = cycles.collect();
    let mut told = match (kept.is_empty(), refuted.first()) {
        (true, Some((anomaly, why))) => doubted(&verdict, anomaly, why),
        // The checker said that something is wrong, but named no calls.
        (true, None) => verdict,
        (false, _) => Verdict::proven(&verdict.checker, kept, total).with_cycles(cycles),
    };
    let is = |anomaly: &Anomaly, name: &Json| Some(anomaly.name.as_str()) == name.as_str();
    for figure in NAMES {
        if let Some(names) = figures.get_mut(figure).and_then(Json::as_array_mut) {
            names.retain(|name| {
                told.anomalies.iter().any(|anomaly| is(anomaly, name))
                    || !refuted.iter().any(|(anomaly, _)| is(anomaly, name))
            });
        }
    }
    figures.append(&mut told.figures);
    told.figures = figures;
    let is_derivable = confirmed > 0 || told.anomalies.iter().any(|a| !a.calls.is_empty());
    if told.validity == Validity::Invalid && is_derivable && confirmed < total {
        told = told.figure("not-verified", total - confirmed);
    }
    let told = types::noted(record, told);
    if refuted.is_empty() {
        return told;
    }
    let refuted = refuted.into_iter();
    let refuted = refuted.map(|(anomaly, why)| json!({ "anomaly": anomaly, "refuted": why }));
    told.figure("unconfirmed", refuted.collect::<Vec<_>>())
}

/// The verdict where the checker and the second opinion differ.
fn doubted(verdict: &Verdict, anomaly: &Anomaly, why: &str) -> Verdict {
    let text = format!(
        "{} found {}: {}. But a second check of the same operations says: {why}. One of them is \
         wrong: please report this with the history",
        verdict.checker, anomaly.name, anomaly.sentence
    );
    Verdict::unknown(&verdict.checker, "self-check", text)
}

/// Puts the proof of an anomaly in the place of what its calls did.
fn describe_anomaly(record: &RunRecord, anomaly: &mut Anomaly, proof: &Proof) {
    let find = |event| record.history.call_at(event);
    let calls: Vec<&Call> = anomaly.calls.iter().copied().filter_map(find).collect();
    let told = facts::describe_calls(&calls);
    let remarks = match anomaly.facts.strip_prefix(told.as_slice()) {
        Some(remarks) if !calls.is_empty() => remarks.to_vec(),
        _ if anomaly.facts.is_empty() => Vec::new(),
        _ => return,
    };
    // An order of all calls says nothing without them.
    let is_of_all = proof.facts.iter().all(|fact| fact.calls.is_empty());
    let told = told.into_iter().filter(|_| is_of_all);
    let sentences = facts::sentences(proof, find);
    anomaly.facts = told.chain(sentences).chain(remarks).collect();
}
