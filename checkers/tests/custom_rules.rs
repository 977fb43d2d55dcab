//! A user's rules, as functions in this process.

use serde_json::{Value as Json, json};
use tribunal_checkers::custom::{CustomSpec, ProgramError, check_rules};
use tribunal_results::{Outcome, Reason, Validity, Verdict};

use crate::custom::{Function, answer, custom, sequential};
use crate::random::{history, unknown};

/// Judges calls of `list` with these outcomes by a rule that returns its reasons.
fn judge(
    outcomes: &[Outcome],
    spec: &CustomSpec,
    mut rule: impl FnMut(&[Json]) -> Vec<String>,
) -> Result<Verdict, ProgramError> {
    let mut program = Function(|question: &Json| {
        let reasons = rule(question["history"].as_array().unwrap()).into_iter();
        let violations = Vec::from_iter(reasons.map(|reason| json!({ "reason": reason })));
        json!({ "rules": [{ "name": "mine", "violations": violations }] })
    });
    let calls = outcomes
        .iter()
        .map(|outcome| (custom("list", json!({})), outcome.clone()));
    check_rules(&mut program, &history(&sequential(calls.collect())), spec)
}

#[test]
fn rules_name_their_calls_and_wait_for_the_final_reads() {
    let history = history(&sequential(vec![
        (custom("pay", json!({})), answer(json!(1))),
        (custom("pay", json!({})), unknown()),
    ]));
    let mut program = Function(|question: &Json| {
        let last = &question["history"][1];
        let violation = json!({ "reason": last["outcome"], "calls": [last["id"]] });
        json!({ "rules": [{ "name": "known", "violations": [violation] }] })
    });
    let mut spec = CustomSpec::default();
    let found = check_rules(&mut program, &history, &spec).unwrap();
    assert_eq!(
        (&*found.summary, &*found.anomalies[0].calls),
        ("unknown (rule known)", &[2][..])
    );
    spec.unanswered.push(custom("statement", json!({})));
    let found = check_rules(&mut program, &history, &spec).unwrap();
    assert_eq!(found.unknown.unwrap().code, "insufficient");
}

#[test]
fn violations_may_come_in_any_order_but_must_not_vanish() {
    let (outcomes, spec) = ([answer(json!(1))], CustomSpec::default());
    let mut reasons = ["a", "b", "c"].map(String::from).to_vec();
    for _ in 0..3 {
        let found = judge(&outcomes, &spec, |_| {
            reasons.rotate_left(1);
            reasons.clone()
        });
        assert!(found.unwrap().summary.starts_with("a (rule mine)"));
    }
    let error = judge(&outcomes, &spec, |_| std::mem::take(&mut reasons)).unwrap_err();
    assert!(error.0.contains("different answers"), "{error}");
}

#[test]
fn rules_see_the_last_answer_of_a_final_read_and_all_effects_of_a_final_write() {
    let failure = Outcome::Fail(Reason::new("unavailable", ""));
    let outcomes = [answer(json!(1)), failure, unknown(), answer(json!(2))];
    let list_ids = |calls: &[Json]| {
        vec![Json::from_iter(calls.iter().map(|call| call["id"].clone())).to_string()]
    };
    let seen = |spec: &CustomSpec| judge(&outcomes, spec, list_ids).unwrap().summary;
    let mut spec = CustomSpec::default();
    assert_eq!(seen(&spec), "[0,2,4,6] (rule mine)");
    spec.finals.insert("list".into());
    assert_eq!(seen(&spec), "[6] (rule mine)");
    spec.mutating_finals.insert("list".into());
    assert_eq!(seen(&spec), "[0,4,6] (rule mine)");
}

#[test]
fn a_rule_that_accepts_every_damaged_history_is_named() {
    let result =
        json!({ "ids": ["a", "b"], "left": 3, "state": "done", "paid": true, "errors": [] });
    let conditions: [fn(&Json) -> bool; 8] = [
        |result| result["ids"] == json!([]),
        |result| result["ids"][2] == "a",
        |result| result["ids"][0] == "b",
        |result| result["left"].as_i64() < Some(0),
        |result| result["left"].as_i64() > Some(100),
        |result| result["state"] != "done",
        |result| result["paid"] == false,
        |result| result["errors"] != json!([]),
    ];
    for is_broken in conditions {
        for name in ["list", "lsit"] {
            let found = judge(&[answer(result.clone())], &CustomSpec::default(), |calls| {
                let broken = calls
                    .iter()
                    .filter(|call| call["name"] == name && is_broken(&call["result"]));
                broken.map(Json::to_string).collect()
            })
            .unwrap();
            assert_eq!(found.validity, Validity::Valid);
            assert_eq!(
                found
                    .gaps
                    .iter()
                    .any(|gap| gap.text.contains("mine never objected")),
                name == "lsit"
            );
            assert_eq!(!found.gaps.is_empty(), name == "lsit");
        }
    }
}

#[test]
fn with_rounded_numbers_only_violations_among_other_calls_count() {
    let results: [Json; 2] = ["[18446744073709551617]".parse().unwrap(), json!(1)];
    let calls = results.map(|result| (custom("list", json!({})), answer(result)));
    let history = history(&sequential(calls.into()));
    for (violations, expected) in [
        (json!([]), Validity::Unknown),
        (json!([{ "reason": "r" }]), Validity::Unknown),
        (
            json!([{ "reason": "r", "calls": [0, 2] }]),
            Validity::Unknown,
        ),
        (json!([{ "reason": "r", "calls": [2] }]), Validity::Invalid),
    ] {
        let mut program =
            Function(|_: &Json| json!({ "rules": [{ "name": "mine", "violations": violations }] }));
        let found = check_rules(&mut program, &history, &CustomSpec::default()).unwrap();
        assert_eq!(found.validity, expected, "{violations}");
        assert!(
            found
                .unknown
                .is_none_or(|reason| reason.code == "unsupported")
        );
    }
}

#[test]
fn a_final_answer_that_looks_consumed_needs_read_only() {
    let page = |ids: &[u64]| json!({ "status": "ok", "ids": ids });
    for (rounds, expected) in [
        (json!([["a", "a"], []]), Validity::Unknown),
        (json!([2, 0, 0]), Validity::Unknown),
        (json!([page(&[1]), page(&[]), page(&[])]), Validity::Unknown),
        (json!([[], ["a"], ["a", "b"]]), Validity::Valid),
        (json!([["a"], ["a"], []]), Validity::Valid),
        (
            json!([[{ "done": false }], [{ "done": true }]]),
            Validity::Valid,
        ),
    ] {
        let outcomes = Vec::from_iter(rounds.as_array().unwrap().iter().cloned().map(answer));
        let validity = |spec: &CustomSpec| judge(&outcomes, spec, |_| Vec::new()).unwrap().validity;
        let mut spec = CustomSpec::default();
        spec.finals.insert("list".into());
        assert_eq!(validity(&spec), expected, "{rounds}");
        spec.read_only.insert("list".into());
        assert_eq!(validity(&spec), Validity::Valid, "{rounds}");
    }
}
