//! Stored verdicts are read into typed fields, and written back without any loss.

use std::path::Path;

use serde_json::{Value as Json, json};
use tribunal_results::verdict::diagnosis::Diagnosis;
use tribunal_results::verdict::gap::{Gap, GapKind, classify};
use tribunal_results::verdict::symptom::SymptomDetail;
use tribunal_results::{Anomaly, FaultSpan, ResultClass, RunVerdict, Verdict};

fn read(stored: &Json) -> Verdict {
    serde_json::from_value(stored.clone()).unwrap()
}

fn class_of(verdict: &Verdict) -> ResultClass {
    classify([], &verdict.all_gaps()).0
}

fn valid_with(figures: Json) -> Json {
    json!({
        "checker": "c", "validity": "valid", "summary": "", "anomalies_total": 0, "figures": figures,
    })
}

/// A verdict with three anomalies, named `a`, `b` and `a`.
fn invalid_with(figures: Json) -> Json {
    let anomaly = |name: &str, call: u64| json!({ "name": name, "sentence": "", "calls": [call], "facts": [], "span": [0, 0] });
    json!({
        "checker": "c", "validity": "invalid", "summary": "", "anomalies_total": 20,
        "anomalies": [anomaly("a", 1), anomaly("b", 2), anomaly("a", 3)],
        "figures": figures,
    })
}

/// Every figure that stands for a typed field, except those of gaps.
fn typed_figures() -> Json {
    let exit = |node: &str| json!({ "kind": "exit", "node": node });
    json!({
        "applies": false,
        "names": ["a", "b", "unlisted"],
        "cycles": [
            { "name": "allowed", "calls": [9], "edges": [] },
            { "name": "b", "calls": [2], "edges": [{ "from": 2, "to": 4, "kind": "wr" }] },
        ],
        "held": { "1": [10, 20] },
        "permits-held": { "limit": 2, "steps": { "1": [[10, 3]] } },
        "optional-checks": [["list", "values"]],
        "outages": { "kill": {
            "faults": 2, "failovers": 1, "unavailable_ns": 5, "recovery_ns": 0, "missed_writes": 0,
        } },
        "served-without-leader": true,
        "operator": { "snapshot": { "ok": 1, "failed": 0, "last_ok": 7, "last_error": null } },
        "faults-active": { "pause": 1 },
        "diagnosis": "one-client",
        "refuted-orders": [[], [], [{ "calls": [3], "why": "it would have read 1" }]],
        "candidate-faults": { "a": [[], [5, 4]], "b": [[4]] },
        "symptoms": { "a": [null, exit("n2"), exit("n3")], "b": [exit("n1")] },
    })
}

/// The verdicts of checkers anywhere in a document.
fn find_verdicts(document: &Json) -> Vec<&Json> {
    match document {
        Json::Object(fields) if fields.contains_key("validity") => vec![document],
        Json::Object(fields) => fields.values().flat_map(find_verdicts).collect(),
        Json::Array(items) => items.iter().flat_map(find_verdicts).collect(),
        _ => Vec::new(),
    }
}

#[test]
fn recorded_verdicts_are_written_back_unchanged() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../harness/tests/recorded");
    let mut count = 0;
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let document: Json = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        for stored in find_verdicts(&document) {
            assert_eq!(json!(read(stored)), *stored, "{}", path.display());
            count += 1;
        }
    }
    assert!(count >= 40, "only {count} verdicts were found");
}

#[test]
fn typed_figures_become_fields_and_are_written_from_them() {
    let stored = invalid_with(typed_figures());
    let verdict = read(&stored);
    assert_eq!(json!(verdict.figures), json!({}));
    assert_eq!(json!(verdict), stored);

    assert!(!verdict.applies());
    assert!(verdict.names_are_complete() && verdict.names().any(|name| name == "unlisted"));
    assert_eq!(verdict.cycle(&verdict.anomalies[1])[0].to, 4);
    assert_eq!(
        verdict.optional_checks.as_ref().unwrap()[0].operation,
        "list"
    );
    let last = &verdict.anomalies[2];
    assert_eq!(last.refuted_orders[0].calls, [3]);
    assert_eq!(
        last.symptom,
        Some(SymptomDetail::Exit {
            node: "n2".into(),
            message: String::new()
        })
    );
    let faults = [4, 5].map(|id| FaultSpan {
        id,
        ..FaultSpan::default()
    });
    assert_eq!(last.candidates(&faults), [&faults[1], &faults[0]]);
    let run = RunVerdict {
        verdicts: vec![verdict],
        ..RunVerdict::default()
    };
    assert_eq!(Diagnosis::of(&run), Some(Diagnosis::OneClient));
}

#[test]
fn a_figure_that_does_not_fit_its_field_is_kept() {
    let misfits = [
        json!(null),
        json!(true),
        json!(3),
        json!("text"),
        json!([]),
        json!([3, 7]),
        json!([[{ "kind": "new" }]]),
        json!({}),
        json!({ "a": [{ "kind": "new" }] }),
        json!({ "kill": { "faults": 1, "new": 2 } }),
    ];
    for key in typed_figures().as_object().unwrap().keys() {
        for misfit in &misfits {
            let mut figures = typed_figures();
            figures[key] = misfit.clone();
            let stored = invalid_with(figures);
            assert_eq!(json!(read(&stored)), stored, "{key}: {misfit}");
        }
    }
}

#[test]
fn a_figure_with_missing_or_unknown_parts_still_fills_its_field() {
    let verdict = read(&invalid_with(json!({
        "outages": { "kill": { "failovers": 1, "new": 2 } },
        "symptoms": { "a": [{ "kind": "new" }, { "kind": "exit", "node": "n2" }] },
    })));
    assert_eq!(verdict.outages.unwrap().total().failovers, 1);
    assert_eq!(verdict.anomalies[0].symptom, None);
    assert!(verdict.anomalies[2].symptom.is_some());
}

#[test]
fn unparsable_names_are_not_complete() {
    assert!(!read(&invalid_with(json!({ "names": 3 }))).names_are_complete());
}

#[test]
fn details_stay_with_their_anomaly_when_another_is_removed() {
    let mut verdict = read(&invalid_with(typed_figures()));
    verdict.anomalies.remove(0);
    assert_eq!(read(&json!(verdict)), verdict);
}

#[test]
fn the_symptoms_of_unlisted_anomalies_are_stored() {
    let crashes = (0..40).map(|number| {
        let anomaly = Anomaly {
            name: ["crash", "unexpected-exit"][number % 2].into(),
            sentence: format!("n{number}"),
            ..Anomaly::default()
        };
        let node = format!("n{number}").into();
        (
            anomaly,
            Some(SymptomDetail::Exit {
                node,
                message: String::new(),
            }),
        )
    });
    let verdict = Verdict::with_symptoms("crash-log", crashes.collect(), 40);
    for anomaly in &verdict.anomalies {
        let node = anomaly.symptom.as_ref().and_then(SymptomDetail::node);
        assert_eq!(**node.unwrap(), anomaly.sentence);
    }
    let stored = json!(verdict);
    let crashes = stored["figures"]["symptoms"]["crash"].as_array().unwrap();
    assert_eq!(crashes.len(), 16);
    assert_eq!(crashes[15]["node"], "n30");
    assert_eq!(read(&stored), verdict);
}

#[test]
fn gaps_that_were_stored_as_a_figure_are_read() {
    let gap = Gap::new(GapKind::UnusedFault, "no kill").required();
    let verdict = read(&valid_with(json!({ "gaps": [gap], "caveat": "no kill" })));
    assert_eq!(verdict.gaps, [gap]);
    assert_eq!(read(&json!(verdict)), verdict);
}

#[test]
fn unparsable_gaps_are_kept_and_prevent_a_pass() {
    let unparsable = json!([{ "required": true }]);
    let broken = read(&valid_with(json!({ "gaps": unparsable })));
    let rewritten = read(&json!(broken));
    let edited = broken.clone().with_gap(Gap::new(GapKind::Errors, "a"));
    for verdict in [broken, rewritten, edited] {
        assert_eq!(class_of(&verdict), ResultClass::Inconclusive);
        assert_eq!(json!(verdict)["figures"]["gaps"], unparsable);
    }
    for statistic in [json!(3), json!([3, 7]), json!("none")] {
        let stored = valid_with(json!({ "gaps": statistic }));
        assert_eq!(class_of(&read(&stored)), ResultClass::Pass);
        assert_eq!(json!(read(&stored)), stored);
    }
}

#[test]
fn a_required_gap_with_a_code_is_not_lost_from_a_valid_verdict() {
    let mut stored = valid_with(json!({}));
    stored["gaps"] =
        json!([{ "kind": "undecided", "text": "", "required": true, "code": "budget" }]);
    assert_eq!(class_of(&read(&stored)), ResultClass::Inconclusive);
}
