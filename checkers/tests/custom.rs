//! A user's model and rules, as functions in this process.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};
use tribunal_checkers::Budget;
use tribunal_checkers::custom::{CustomSpec, Program, ProgramError, check_model};
use tribunal_results::{Answer, Operation, Outcome, Reason, Scalar, Validity, Verdict};

use crate::random::{Lcg, Timed, failed, history, part, plan, rounds, told, unknown, verdict};

pub(crate) struct Function<F>(pub(crate) F);

impl<F: FnMut(&Json) -> Json> Program for Function<F> {
    fn ask(&mut self, questions: &[String]) -> Result<Vec<String>, ProgramError> {
        let answer = |line: &String| (self.0)(&serde_json::from_str(line).unwrap()).to_string();
        Ok(questions.iter().map(answer).collect())
    }
}

/// Gets the state, the name, the arguments and the result. `None` means that it needs the result.
pub(crate) type Step = fn(&Json, &str, &Json, Option<&Json>) -> Option<Json>;

pub(crate) fn judge(step: Step, initial: &Json, ops: &[Timed], spec: &CustomSpec) -> Verdict {
    judge_from(step, &json!({ "state": initial }), ops, spec)
}

/// `greeting` is the model's answer to `initial`.
fn judge_from(step: Step, greeting: &Json, ops: &[Timed], spec: &CustomSpec) -> Verdict {
    let mut program = Function(|question: &Json| {
        let Some(name) = question["name"].as_str() else {
            return greeting.clone();
        };
        match step(
            &question["state"],
            name,
            &question["args"],
            question.get("result"),
        ) {
            Some(Json::Array(outcomes)) => json!({ "outcomes": outcomes }),
            Some(outcome) => json!({ "outcomes": [outcome] }),
            None => json!({ "needs_result": true }),
        }
    });
    check_model(&mut program, &history(ops), spec, Budget::default()).unwrap()
}

pub(crate) fn ok(state: Json) -> Json {
    json!({ "type": "ok", "state": state })
}

pub(crate) fn returns(state: &Json, result: &Json) -> Json {
    json!({ "type": "ok", "state": state, "result": result })
}

pub(crate) fn refuse(reason: &str) -> Json {
    json!({ "type": "refuse", "reason": reason })
}

fn reject() -> Json {
    json!({ "type": "reject", "reason": "wrong" })
}

pub(crate) fn custom(name: &str, value: Json) -> Operation {
    let name = name.into();
    Operation::Custom { name, value }
}

pub(crate) fn answer(result: Json) -> Outcome {
    Outcome::Ok(Answer::Custom(result))
}

fn refusal() -> Outcome {
    Outcome::Fail(Reason::refusal(&Json::Null))
}

pub(crate) fn sequential(calls: Vec<(Operation, Outcome)>) -> Vec<Timed> {
    let timed = |(at, (operation, outcome)): (u64, _)| Timed {
        process: at,
        call: 2 * at,
        ret: 2 * at + 1,
        operation,
        outcome,
    };
    (0..).zip(calls).map(timed).collect()
}

/// A history of a correct system, in which a fifth of the calls time out.
pub(crate) fn simulate(
    rng: &mut Lcg,
    draw: impl FnMut(&mut Lcg, u64) -> Operation,
    mut system: impl FnMut(&Operation) -> Outcome,
) -> Vec<Timed> {
    let mut planned = plan(rng, (14, 3, 20), draw);
    for call in planned
        .iter_mut()
        .filter(|it| !it.is_lost || it.takes_effect)
    {
        let outcome = system(&call.op.operation);
        call.op.outcome = if call.is_lost { unknown() } else { outcome };
    }
    planned.into_iter().map(|call| call.op).collect()
}

pub(crate) fn register(value: &Json, name: &str, args: &Json, _: Option<&Json>) -> Option<Json> {
    Some(match name {
        "read" => returns(value, value),
        "write" => ok(args["value"].clone()),
        _ if args["from"] == *value => ok(args["to"].clone()),
        _ => refuse("another value"),
    })
}

#[test]
fn a_register_model_agrees_with_the_built_in_checker() {
    let mut seen = BTreeMap::new();
    for seed in 0..rounds(1500) {
        let mut rng = Lcg::new(seed);
        let draw = |rng: &mut Lcg, _| {
            let key: Scalar = "k".into();
            let [from, to] = [0; 2].map(|_| Scalar::Int(rng.below(3) as i64));
            match rng.below(3) {
                0 => Operation::Read { key },
                1 => Operation::Write { key, value: to },
                _ => Operation::Cas { key, from, to },
            }
        };
        let (mut value, mut defects) = (None, Lcg::new(!seed));
        let ops = simulate(&mut rng, draw, |operation| {
            if defects.percent(8) {
                value = Some(Scalar::Int(defects.below(3) as i64));
            }
            match operation {
                Operation::Cas { from, .. } if value.as_ref() != Some(from) => return failed(),
                Operation::Write { value: to, .. } | Operation::Cas { to, .. } => {
                    value = Some(to.clone())
                }
                _ => return Outcome::Ok(Answer::Value(value.clone())),
            }
            Outcome::Ok(Answer::Done)
        });
        let expected = verdict("linearizable", history(&ops)).validity;
        let found = judge(register, &Json::Null, &ops, &CustomSpec::default());
        if expected != Validity::Unknown {
            assert_eq!(found.validity, expected, "{found:#?}\n{}", told(&ops));
        }
        *seen.entry(expected).or_insert(0) += 1;
    }
    assert!(
        seen[&Validity::Valid] > part(100) && seen[&Validity::Invalid] > part(100),
        "{seen:?}"
    );
}

/// Stores the ids that the system chooses, in sorted order, and predicts the list of them.
pub(crate) fn collection(ids: &Json, name: &str, _: &Json, result: Option<&Json>) -> Option<Json> {
    let mut ids = ids.as_array().unwrap().clone();
    if name == "list" {
        return Some(returns(&ids.clone().into(), &ids.into()));
    }
    ids.push(result?["id"].clone());
    ids.sort_by_key(Json::to_string);
    Some(ok(ids.into()))
}

/// Compares results itself, so that it can judge no call without one.
fn counter(count: &Json, name: &str, _: &Json, result: Option<&Json>) -> Option<Json> {
    let next = json!(count.as_i64().unwrap() + i64::from(name == "create"));
    Some(if *result? == next { ok(next) } else { reject() })
}

/// Requires that versions grow.
fn versions(last: &Json, name: &str, _: &Json, result: Option<&Json>) -> Option<Json> {
    Some(match name {
        "list" => returns(last, last),
        _ if result?.as_i64() > last.as_i64() => ok(result?.clone()),
        _ => reject(),
    })
}

#[test]
fn guessed_results_never_cause_a_violation_and_usually_allow_a_pass() {
    type System = fn(&mut Vec<Json>, bool, u64) -> Json;
    fn ids(ids: &mut Vec<Json>, creates: bool, id: Json) -> Json {
        if !creates {
            return ids.clone().into();
        }
        ids.push(id.clone());
        ids.sort_by_key(Json::to_string);
        json!({ "id": id, "at": ids.len() })
    }
    fn grow(values: &mut Vec<Json>, creates: bool, by: u64) -> Json {
        let last = values.last().and_then(Json::as_u64).unwrap_or(0);
        values.extend(creates.then_some(json!(last + by)));
        values.last().cloned().unwrap_or(json!(0))
    }
    let cases: [(Step, Json, System, u64); 4] = [
        (
            collection,
            json!([]),
            |all, creates, n| ids(all, creates, format!("h{n}").into()),
            100,
        ),
        (
            collection,
            json!([]),
            |all, creates, n| ids(all, creates, n.into()),
            100,
        ),
        (
            counter,
            json!(0),
            |all, creates, _| grow(all, creates, 1),
            80,
        ),
        (
            versions,
            json!(0),
            |all, creates, n| grow(all, creates, 1 + n % 50),
            80,
        ),
    ];
    for (case, (step, initial, system, percent_decided)) in cases.into_iter().enumerate() {
        let (mut decided, mut total) = (0, 0);
        for seed in 0..rounds(300) {
            let (mut rng, mut choices, mut state) = (Lcg::new(seed), Lcg::new(!seed), Vec::new());
            let draw =
                |rng: &mut Lcg, _| custom(["create", "list"][rng.below(2) as usize], json!({}));
            let ops = simulate(&mut rng, draw, |operation| {
                let creates = *operation == custom("create", json!({}));
                answer(system(&mut state, creates, choices.below(1 << 30)))
            });
            let found = judge(step, &initial, &ops, &CustomSpec::default());
            assert_ne!(
                found.validity,
                Validity::Invalid,
                "{found:#?}\n{}",
                told(&ops)
            );
            total += u64::from(found.unknown.is_none_or(|it| it.code != "insufficient"));
            decided += u64::from(found.validity == Validity::Valid);
        }
        assert!(
            100 * decided >= percent_decided * total,
            "case {case}: {decided} of {total}"
        );
    }
}

#[test]
fn an_unknown_id_stands_for_one_value_and_hides_no_loss() {
    let create = |outcome| (custom("create", json!({})), outcome);
    let list = |ids| (custom("list", json!({})), answer(ids));
    for (lists, expected) in [
        ([json!(["a"]), json!(["a", "b"])], Validity::Valid),
        ([json!(["a", "b"]), json!(["a", "c"])], Validity::Invalid),
        ([json!(["a", "b"]), json!(["a"])], Validity::Invalid),
        ([json!(["a"]), json!(["b"])], Validity::Invalid),
        ([json!(["a"]), json!(["a", "b", "c"])], Validity::Invalid),
    ] {
        let mut calls = vec![create(answer(json!({ "id": "a" }))), create(unknown())];
        calls.extend(lists.clone().map(list));
        let (ops, spec) = (sequential(calls), CustomSpec::default());
        // Without the declaration, the model might drop or add ids for a result that no call returned.
        let undeclared = judge(collection, &json!([]), &ops, &spec).validity;
        let is_valid = expected == Validity::Valid;
        assert_eq!(
            undeclared,
            if is_valid {
                expected
            } else {
                Validity::Unknown
            }
        );
        let found = judge_from(
            collection,
            &json!({ "state": [], "opaque_ids": true }),
            &ops,
            &spec,
        );
        assert_eq!(found.validity, expected, "{lists:?}: {found:#?}");
    }
}

#[test]
fn a_guess_may_be_a_value_that_the_model_compares() {
    // `take` removes the element that it returns. `pick` adds one that the system chooses.
    let pool: Step = |state, name, args, result| {
        let mut items = state.as_array().unwrap().clone();
        match name {
            "list" => return Some(returns(state, state)),
            "put" if items.contains(&args["item"]) => return Some(refuse("it is there")),
            "put" => items.push(args["item"].clone()),
            "pick" => items.push(result?.clone()),
            _ => {
                let taken = result?;
                items.retain(|it| it != taken);
            }
        }
        Some(ok(items.into()))
    };
    let put = |item: &str, outcome| (custom("put", json!({ "item": item })), outcome);
    let call = |name: &str, outcome| (custom(name, json!({})), outcome);
    let done = || answer(Json::Null);
    let taken = vec![
        put("a", done()),
        call("take", answer(json!("a"))),
        put("b", done()),
        call("take", unknown()),
        call("list", answer(json!([]))),
    ];
    let picked = vec![
        put("a", done()),
        call("pick", unknown()),
        put("b", refusal()),
        call("pick", answer(json!("c"))),
    ];
    for (calls, expected) in [(taken, Validity::Valid), (picked, Validity::Unknown)] {
        let greeting = json!({ "state": [], "opaque_ids": true });
        let found = judge_from(pool, &greeting, &sequential(calls), &CustomSpec::default());
        assert_eq!(found.validity, expected, "{found:#?}");
    }
}

#[test]
fn a_revealed_value_must_satisfy_the_model() {
    let call = |name: &str, outcome| (custom(name, json!({})), outcome);
    for (seen, is_valid) in [(3, false), (900, true)] {
        let calls = vec![
            call("create", answer(json!(5))),
            call("create", unknown()),
            call("list", answer(json!(seen))),
        ];
        let found = judge(
            versions,
            &json!(0),
            &sequential(calls),
            &CustomSpec::default(),
        );
        assert_eq!(found.validity == Validity::Valid, is_valid, "{found:#?}");
    }
}

#[test]
fn a_read_settles_a_choice_of_the_model() {
    let coin: Step = |side, name, _, _| match name {
        "toss" => Some(json!([ok(json!("heads")), ok(json!("tails"))])),
        _ => Some(returns(side, side)),
    };
    let mut spec = CustomSpec::default();
    spec.read_only.insert("look".into());
    for (sides, expected) in [
        (["tails", "tails"], Validity::Valid),
        (["tails", "heads"], Validity::Invalid),
    ] {
        let mut calls = vec![(custom("toss", json!({})), answer(Json::Null))];
        calls.extend(sides.map(|side| (custom("look", json!({})), answer(side.into()))));
        assert_eq!(
            judge(coin, &Json::Null, &sequential(calls), &spec).validity,
            expected
        );
    }
}

fn seat(seat: &Json, name: &str, _: &Json, _: Option<&Json>) -> Option<Json> {
    Some(match (name, seat.as_str()) {
        ("hold", None) => ok(json!("held")),
        ("hold", _) => refuse("the seat is taken"),
        ("pay", Some(_)) => ok(json!("paid")),
        ("cancel", Some("held")) => ok(Json::Null),
        _ => refuse("a paid seat cannot be cancelled"),
    })
}

fn on_seat(name: &str, outcome: Outcome) -> (Operation, Outcome) {
    (custom(name, json!({ "seat": "s7" })), outcome)
}

#[test]
fn a_violation_names_the_calls_that_conflict_and_the_models_states() {
    let done = || answer(json!({}));
    let calls = [
        ("hold", done()),
        ("hold", refusal()),
        ("pay", done()),
        ("cancel", done()),
    ];
    let ops = sequential(calls.map(|(name, outcome)| on_seat(name, outcome)).into());
    let found = judge(seat, &Json::Null, &ops, &CustomSpec::default());
    assert_eq!(
        found.summary,
        "pay(s7) and cancel(s7) both succeeded, and no order allows that: a paid seat cannot be cancelled"
    );
    assert_eq!(found.anomalies[0].calls, [4, 6]);
    let facts = found.anomalies[0].facts.join("\n");
    assert!(
        facts.contains(r#"After p2's pay(s7) → {}, the state is "paid"."#),
        "{facts}"
    );
}

#[test]
fn the_sentence_leaves_out_earlier_refusals_and_counts_many_calls() {
    fn stock(left: &Json, _: &str, _: &Json, _: Option<&Json>) -> Option<Json> {
        Some(match left.as_u64()? {
            0 => refuse("sold out"),
            left => ok(json!(left - 1)),
        })
    }
    let judge_orders = |initial: u64, outcomes: Vec<Outcome>| {
        let calls = outcomes
            .into_iter()
            .map(|outcome| on_seat("order", outcome));
        judge(
            stock,
            &json!(initial),
            &sequential(calls.collect()),
            &CustomSpec::default(),
        )
    };
    let done = || answer(json!({}));
    assert_eq!(
        judge_orders(1, vec![done(), refusal(), done()]).summary,
        "order(s7) and order(s7) both succeeded, and no order allows that: sold out"
    );
    let found = judge_orders(2, vec![done(), done(), refusal(), done()]);
    assert_eq!(
        found.summary,
        "order(s7) succeeded, and no order allows that: sold out"
    );
    assert_eq!(found.anomalies[0].calls, [4, 6]);
    assert_eq!(
        judge_orders(4, vec![done(); 5]).summary,
        "order(s7) succeeded after 4 calls of order, and no order allows that: sold out"
    );
}

#[test]
fn a_wrong_refusal_is_a_violation_unless_the_operation_never_succeeded() {
    let mut calls = vec![on_seat("hold", refusal())];
    let found = judge(
        seat,
        &Json::Null,
        &sequential(calls.clone()),
        &CustomSpec::default(),
    );
    assert_eq!(found.unknown.unwrap().code, "insufficient");
    calls.push(on_seat("hold", answer(json!({}))));
    let found = judge(
        seat,
        &Json::Null,
        &sequential(calls),
        &CustomSpec::default(),
    );
    assert!(
        found.summary.starts_with("hold(s7) was refused"),
        "{found:#?}"
    );
}

#[test]
fn a_model_that_can_reject_nothing_proves_nothing() {
    let ops = sequential(vec![
        on_seat("hold", answer(json!(1))),
        on_seat("pay", answer(json!(2))),
    ]);
    let lenient: [Step; 3] = [
        |state, _, _, _| Some(ok(state.clone())),
        |state, _, _, result| Some(returns(state, result?)),
        |state, _, _, _| Some(json!([ok(state.clone()), refuse("or not")])),
    ];
    for step in lenient {
        let found = judge(step, &Json::Null, &ops, &CustomSpec::default());
        assert_eq!(found.unknown.unwrap().code, "vacuous");
    }
    // This history needs no rejection, but the model is capable of one.
    assert_eq!(
        judge(seat, &Json::Null, &ops, &CustomSpec::default()).validity,
        Validity::Valid
    );
}

#[test]
fn a_broken_model_is_an_error_and_never_a_violation() {
    let history = history(&sequential(vec![on_seat("hold", answer(json!(1)))]));
    let mut count = 0;
    type Answer = Box<dyn FnMut() -> Json>;
    let answers: [(Answer, &str); 4] = [
        (
            Box::new(|| json!({ "error": "line 3" })),
            "raised an exception\nline 3",
        ),
        (Box::new(|| json!({ "outcomes": [] })), "no `outcomes`"),
        (Box::new(|| json!("debugging")), "not a valid answer"),
        (
            Box::new(move || {
                count += 1;
                json!({ "outcomes": [if count == 1 { reject() } else { ok(Json::Null) }] })
            }),
            "different answers",
        ),
    ];
    for (mut answer, expected) in answers {
        let mut program = Function(|question: &Json| match question["type"] == "initial" {
            true => json!({ "state": null }),
            false => answer(),
        });
        let result = check_model(
            &mut program,
            &history,
            &CustomSpec::default(),
            Budget::default(),
        );
        let error = result.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn many_indeterminate_calls_that_store_numeric_ids_are_decided() {
    fn orders(state: &Json, name: &str, args: &Json, result: Option<&Json>) -> Option<Json> {
        if name == "count" {
            return Some(returns(state, &json!(state.as_object().unwrap().len())));
        }
        let mut next = state.clone();
        next[args["ref"].as_str().unwrap()] = result?["id"].clone();
        Some(ok(next))
    }
    let order = |number: u64| custom("order", json!({ "ref": format!("r{number}") }));
    let known = (0..4).map(|number| (order(number), answer(json!({ "id": 100 * number }))));
    let lost = (4..10).map(|number| (order(number), unknown()));
    let count = (custom("count", json!({})), answer(json!(10)));
    let ops = sequential(known.chain(lost).chain([count]).collect());
    let verdict = judge(orders, &json!({}), &ops, &CustomSpec::default());
    assert_eq!(verdict.validity, Validity::Valid, "{verdict:?}");
}

#[test]
fn operations_without_the_key_are_left_out_and_named() {
    let mut spec = CustomSpec::default();
    spec.key = Some("sku".into());
    spec.keyless.insert("export".into());
    let step: Step = |state, name, _, _| {
        assert_eq!(name, "price");
        Some(returns(state, state))
    };
    let [right, wrong] = [1, 2].map(|price| {
        let calls = sequential(vec![
            (custom("export", json!({})), unknown()),
            (custom("export", json!({})), answer(json!("/jobs/1"))),
            (custom("price", json!({ "sku": "a" })), answer(json!(price))),
        ]);
        judge(step, &json!(1), &calls, &spec)
    });
    let text = "the model did not judge export (no argument sku)";
    assert_eq!(right.validity, Validity::Valid);
    assert_eq!(json!(right)["figures"]["caveat"], text);
    assert!(wrong.anomalies[0].facts[0].contains(text));
}
