//! Values that a user's model cannot simply compare: unknown results, wildcards and large numbers.

use serde_json::{Value as Json, json};
use tribunal_checkers::Budget;
use tribunal_checkers::custom::{CustomSpec, check_model};
use tribunal_results::Validity;

use crate::custom::{
    Function, Step, answer, collection, custom, judge, ok, refuse, register, returns, sequential,
    simulate,
};
use crate::random::{Lcg, history, rounds, told, unknown};

const STYLES: [&str; 11] = [
    "derived",
    "copied and derived",
    "derived later",
    "derived from the id",
    "threshold",
    "conditional",
    "optional",
    "optional element",
    "variable length",
    "length",
    "whole",
];

/// The argument `style` selects what the model makes of the result of `create`.
fn deriving(state: &Json, name: &str, args: &Json, result: Option<&Json>) -> Option<Json> {
    let style = args["style"].as_str().unwrap();
    if name == "get" {
        return Some(match style {
            "derived later" => returns(state, &json!(state == "pending")),
            _ => returns(state, state),
        });
    }
    let result = result?;
    let (id, status, tags) = (&result["id"], &result["status"], result["tags"].as_array());
    Some(ok(match style {
        "derived" => json!({ "id": id, "active": status != "pending" }),
        "copied and derived" => json!([id, status, status == "pending"]),
        "derived later" => status.clone(),
        "derived from the id" => json!([id, id.as_str().unwrap().ends_with('7')]),
        "threshold" => json!([id, result["size"].as_i64() < Some(2)]),
        "conditional" if status == "pending" => json!("waiting"),
        "conditional" => id.clone(),
        "optional" => json!({ "id": id, "note": result["note"] }),
        "optional element" => [id]
            .into_iter()
            .chain(result.get("note"))
            .cloned()
            .collect(),
        "variable length" => json!({ "id": id, "tags": tags }),
        "length" => json!([id, tags.map(Vec::len)]),
        _ => result.clone(),
    }))
}

fn draw_result(rng: &mut Lcg) -> Json {
    let status = if rng.percent(20) { "pending" } else { "active" };
    let tags = Vec::from_iter((0..rng.below(4)).map(|_| format!("t{}", rng.below(1000))));
    let id = format!("h{}", rng.below(1 << 30));
    let mut result = json!({ "id": id, "status": status, "size": rng.below(10), "tags": tags });
    if rng.percent(20) {
        result["note"] = json!(format!("n{}", rng.below(1000)));
    }
    result
}

#[test]
#[ignore = "slow"]
fn derived_optional_and_variable_length_results_never_cause_a_violation() {
    for style in STYLES {
        let args = json!({ "style": style });
        let (mut passed, total) = (0, rounds(40));
        for seed in 0..total {
            let (mut choices, mut state) = (Lcg::new(!seed), Json::Null);
            let draw =
                |rng: &mut Lcg, _| custom(["create", "get"][rng.below(2) as usize], args.clone());
            // The system executes the model, so each history is correct.
            let ops = simulate(&mut Lcg::new(seed), draw, |operation| {
                if *operation == custom("get", args.clone()) {
                    return answer(deriving(&state, "get", &args, None).unwrap()["result"].take());
                }
                let result = draw_result(&mut choices);
                state = deriving(&state, "create", &args, Some(&result)).unwrap()["state"].take();
                answer(result)
            });
            let found = judge(deriving, &Json::Null, &ops, &CustomSpec::default());
            assert_ne!(
                found.validity,
                Validity::Invalid,
                "{found:#?}\n{}",
                told(&ops)
            );
            passed += u64::from(found.validity == Validity::Valid);
        }
        assert!(4 * passed >= 3 * total, "{style}: {passed} of {total}");
    }
}

#[test]
fn a_violation_counts_if_no_unknown_result_can_precede_it() {
    let once: Step = |id, name, _, result| {
        Some(match name {
            "get" => returns(id, id),
            _ if id.is_null() => ok(result?.clone()),
            _ => refuse("it exists"),
        })
    };
    let calls = [
        ("create", answer(json!("a"))),
        ("create", unknown()),
        ("get", answer(json!("b"))),
    ];
    let calls = calls.map(|(name, outcome)| (custom(name, json!({})), outcome));
    let found = judge(
        once,
        &Json::Null,
        &sequential(calls.into()),
        &CustomSpec::default(),
    );
    assert_eq!(found.validity, Validity::Invalid, "{found:#?}");
}

/// Judges many calls of `create` that return only an id, one that times out, and a read.
fn judge_after_plain_ids(step: Step, args: &Json, (name, read): (&str, Json)) -> Validity {
    let outcomes = (10..40).map(|number| answer(json!({ "id": format!("h{number}0") })));
    let outcomes = outcomes.chain([unknown()]);
    let mut calls =
        Vec::from_iter(outcomes.map(|outcome| (custom("create", args.clone()), outcome)));
    calls.push((custom(name, args.clone()), answer(read)));
    let found = judge(step, &json!([]), &sequential(calls), &CustomSpec::default());
    for anomaly in &found.anomalies {
        assert!(anomaly.facts.concat().contains("assumes `opaque_ids`"));
    }
    found.validity
}

#[test]
fn a_lost_id_is_a_violation_once_many_results_were_plain_ids() {
    let found = judge_after_plain_ids(collection, &json!({}), ("list", json!(["h100"])));
    assert_eq!(found, Validity::Invalid);
    // The only result with further fields may be the unknown one.
    let result = json!({ "id": "h7", "status": "pending", "size": 5, "note": "n", "tags": ["t"] });
    for style in STYLES {
        let args = json!({ "style": style });
        let created = deriving(&Json::Null, "create", &args, Some(&result)).unwrap();
        let read = deriving(&created["state"], "get", &args, None).unwrap()["result"].take();
        assert_ne!(
            judge_after_plain_ids(deriving, &args, ("get", read)),
            Validity::Invalid,
            "{style}"
        );
    }
}

fn judge_write_and_read(step: Step, written: &Json, read: &Json) -> Validity {
    let ops = sequential(vec![
        (
            custom("write", json!({ "value": written })),
            answer(Json::Null),
        ),
        (custom("read", json!({})), answer(read.clone())),
    ]);
    judge(step, &Json::Null, &ops, &CustomSpec::default()).validity
}

#[test]
fn data_that_looks_like_a_wildcard_or_a_placeholder_equals_only_itself() {
    let values = json!([
        "<any>", ["<any>"], { "<any>": "<any>" }, { "<any>": 1 }, "a <any>", "a", ["a"],
        "<unknown 1>", ["<unknown 1>", "a"], ["a", "<unknown 1>"], 8_675_309_000_000_001_i64,
        u64::MAX, u64::MAX - 1, i64::MIN,
    ]);
    for written in values.as_array().unwrap() {
        for read in values.as_array().unwrap() {
            let expected = if written == read {
                Validity::Valid
            } else {
                Validity::Invalid
            };
            assert_eq!(
                judge_write_and_read(register, written, read),
                expected,
                "{written} {read}"
            );
        }
    }
}

#[test]
fn a_wildcard_works_beside_equal_data_unless_the_model_examines_that() {
    let stamped: Step = |value, name, args, _| match name {
        "read" => Some(returns(value, &json!([value, "<any>"]))),
        _ => Some(ok(args["value"].clone())),
    };
    let uppercase: Step = |value, name, args, _| match name {
        "read" => Some(returns(value, value)),
        _ => Some(ok(args["value"].as_str()?.to_uppercase().into())),
    };
    for (step, read, expected) in [
        (stamped, json!(["<any>", 7]), Validity::Valid),
        (stamped, json!(["a", 7]), Validity::Invalid),
        (uppercase, json!("<ANY>"), Validity::Unknown),
    ] {
        assert_eq!(judge_write_and_read(step, &json!("<any>"), &read), expected);
    }
}

#[test]
fn numbers_beyond_64_bits_are_not_judged() {
    for number in [1_i128 << 64, 1 << 70, i128::from(i64::MIN) - 2] {
        let [written, read] =
            [number, number + 1].map(|number| number.to_string().parse().unwrap());
        assert_eq!(
            judge_write_and_read(register, &written, &read),
            Validity::Unknown
        );
    }
}

#[test]
fn a_model_may_list_its_outcomes_in_any_order() {
    let mut outcomes = [1, 2].map(|side| returns(&Json::Null, &json!(side)));
    let mut program = Function(|question: &Json| {
        outcomes.reverse();
        match question.get("name") {
            Some(_) => json!({ "outcomes": outcomes }),
            None => json!({}),
        }
    });
    let history = history(&sequential(vec![(
        custom("toss", json!({})),
        answer(json!(1)),
    )]));
    let found = check_model(
        &mut program,
        &history,
        &CustomSpec::default(),
        Budget::default(),
    );
    assert_eq!(found.unwrap().validity, Validity::Valid);
}

#[test]
fn a_large_double_does_not_hide_a_violation_among_other_calls() {
    let write = |value: Json| {
        (
            custom("write", json!({ "value": value })),
            answer(Json::Null),
        )
    };
    let read = (custom("read", json!({})), answer(json!(2)));
    let ops = sequential(vec![write(json!(1e30)), write(json!(1)), read]);
    let found = judge(register, &Json::Null, &ops, &CustomSpec::default());
    assert_eq!(found.validity, Validity::Invalid);
}
