//! Recovers the details of symptoms from the verdicts of releases up to `e82ffffc`, which stored only
//! sentences. The wording below is theirs, and does not follow that of today's checkers.

use tribunal_checkers::custom::{MODEL, RESOURCE};
use tribunal_results::Verdict;
use tribunal_results::verdict::proof::ProvenAnomaly;
use tribunal_results::verdict::symptom::SymptomDetail;

/// The symptom detail of one of the verdict's anomalies. Earlier releases stored no details, so for their
/// verdicts it is parsed from the anomaly's sentence.
pub(super) fn read_detail(verdict: &Verdict, anomaly: &ProvenAnomaly) -> Option<SymptomDetail> {
    if verdict.has_symptoms() {
        return anomaly.symptom.clone();
    }
    match verdict.checker.as_str() {
        MODEL | RESOURCE => parse_rejection(&anomaly.sentence),
        "crash-log" => {
            // These sentences begin with the name of the node.
            let (node, message) = (anomaly.sentence.split(' ').next()?.into(), String::new());
            Some(match &*anomaly.name {
                "crash" => SymptomDetail::LoggedCrash { node, message },
                _ => SymptomDetail::Exit { node, message },
            })
        }
        _ => None,
    }
}

fn parse_rejection(sentence: &str) -> Option<SymptomDetail> {
    let (calls, reason) = sentence.split_once("no order allows that: ")?;
    let (names, reason) = (list_operations(calls), reason.to_owned());
    let operation = (*names.last()?).to_owned();
    let operations = names.into_iter().map(str::to_owned).collect();
    Some(match reason.starts_with("the model expects") {
        true => SymptomDetail::Mismatch {
            operation,
            operations,
        },
        false => SymptomDetail::Rejection { operation, reason },
    })
}

/// The names before the parentheses that are not within an argument or a result.
fn list_operations(calls: &str) -> Vec<&str> {
    let (mut names, mut depth, mut is_quoted) = (Vec::new(), 0_usize, false);
    for (index, character) in calls.char_indices() {
        match character {
            '"' => is_quoted ^= true,
            '(' if !is_quoted => {
                let word = calls[..index].rsplit(' ').next();
                names.extend(word.filter(|word| depth == 0 && !word.is_empty()));
                depth += 1;
            }
            ')' if !is_quoted => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tribunal_results::Anomaly;

    use super::*;

    #[test]
    fn the_sentences_of_earlier_releases_give_their_details() {
        for (checker, sentence, expected) in [
            (
                MODEL,
                "pay(s7) and cancel(s7) both succeeded, and no order allows that: it is paid",
                json!({ "kind": "rejection", "operation": "cancel", "reason": "it is paid" }),
            ),
            (
                MODEL,
                "put(k=f(1)) succeeded and get(k=1) returned \"x(\", and no order allows that: the model expects 2",
                json!({ "kind": "mismatch", "operation": "get", "operations": ["get", "put"] }),
            ),
            (
                "crash-log",
                "api.n2 exited at 1.5 s",
                json!({ "kind": "exit", "node": "api.n2" }),
            ),
        ] {
            let anomaly = Anomaly {
                sentence: sentence.into(),
                ..Anomaly::default()
            };
            let verdict = Verdict::invalid(checker, vec![anomaly], 1);
            assert_eq!(
                json!(read_detail(&verdict, &verdict.anomalies[0])),
                expected
            );
        }
    }
}
