//! The workload `custom`, in virtual time.

use std::collections::BTreeSet;

use serde_json::{Value as Json, json};
use tribunal_results::options::OptionError;
use tribunal_results::{Answer, Nanos, Operation, OperationKind, Outcome, Reason};
use tribunal_workloads::generator::simulate::{self, SimulatedRequest};
use tribunal_workloads::{SystemFacts, WorkloadContext, WorkloadGenerators, find};

fn context(seed: u64) -> WorkloadContext {
    WorkloadContext {
        clients: 6,
        nodes: 1,
        available: vec![OperationKind::Custom],
        time_limit: 2_000_000_000,
        rate: 500.0,
        seed,
    }
}

fn build(operations: Json, seed: u64) -> Result<WorkloadGenerators, OptionError> {
    let options = json!({ "model": ["true"], "key": "seat", "operations": operations });
    find("custom").unwrap().program(&options, &context(seed))
}

/// The time, name and arguments of each call of the main phase and of the final phase.
fn simulate_seats(seed: u64) -> [Vec<(Nanos, String, Json)>; 2] {
    let hold = json!({ "hold": { "from": "hold", "value": "/id" } });
    let operations = json!({
        "hold": { "args": { "seat": "$key", "n": "$unique", "row": "-1..1", "kind": ["a", "b"] } },
        "pay": { "args": hold, "weight": 2 },
        "cancel": { "args": hold },
        "show": { "args": { "seat": "$key", "page": "1..2" }, "final": true },
    });
    let WorkloadGenerators { main, finale } = build(operations, seed).unwrap();
    [(main, 100), (finale, 10)].map(|(mut generator, calls_per_timeout)| {
        let mut count = 0;
        let system = |request: &SimulatedRequest| {
            let arguments = &request.operation.value().unwrap()["value"];
            count += 1;
            let outcome = match count % calls_per_timeout {
                0 => Outcome::Info(Reason::new("timeout", "")),
                _ => Outcome::Ok(Answer::Custom(
                    json!({ "id": [arguments["seat"], arguments["n"]] }),
                )),
            };
            (1_000_000, outcome)
        };
        let steps = simulate::run(&mut *generator, 6, system).steps.into_iter();
        let calls = steps.map(|step| match step.asked.operation {
            Operation::Custom { name, value } => (step.asked.time, name, value),
            other => panic!("{other}"),
        });
        calls.collect()
    })
}

#[test]
fn clients_race_for_values_from_earlier_answers_at_the_given_rate() {
    let [main, _] = simulate_seats(1);
    assert!((850..1150).contains(&main.len()), "{} calls", main.len());
    let (holds, others): (Vec<_>, Vec<_>) = main.iter().partition(|(_, name, _)| name == "hold");
    let values = |name: &str| BTreeSet::from_iter(holds.iter().map(|it| it.2[name].to_string()));
    assert_eq!(
        [values("n").len(), values("row").len(), values("kind").len()],
        [holds.len(), 3, 2]
    );
    assert!(
        others.iter().all(|(.., it)| it["seat"] == it["hold"][0]),
        "the key is inherited"
    );
    let is_race = |pair: &&[&(Nanos, String, Json)]| {
        pair[0].0 == pair[1].0 && pair[0].1 != pair[1].1 && pair[0].2 == pair[1].2
    };
    assert!(others.windows(2).filter(is_race).count() > 30);
    assert_eq!(main, simulate_seats(1)[0]);
    assert_ne!(main, simulate_seats(2)[0]);
}

#[test]
fn final_operations_cover_every_key_and_are_retried() {
    let [main, finals] = simulate_seats(1);
    let seats = BTreeSet::from_iter(main.iter().map(|it| it.2["seat"].to_string()));
    let distinct = BTreeSet::from_iter(finals.iter().map(|it| it.2.to_string()));
    assert!(seats.len() > 30 && finals.iter().all(|it| it.1 == "show"));
    assert_eq!(distinct.len(), 2 * seats.len());
    assert_eq!(finals.len() - finals.len() / 10, distinct.len());
}

#[test]
fn a_wrong_operation_is_refused_with_its_place() {
    for (spec, path, text) in [
        (
            json!({ "args": { "seat": "5..1" } }),
            ".args.seat",
            "not a range",
        ),
        (
            json!({ "args": { "seat": "$keys" } }),
            ".args.seat",
            "no generator",
        ),
        (
            json!({ "args": { "seat": { "from": "hol" } } }),
            ".args.seat",
            "one of hold",
        ),
        (
            json!({ "args": { "seat": { "from": "hold", "arg": "x" } } }),
            ".args.seat",
            "no argument x",
        ),
        (
            json!({ "args": { "seat": { "from": "hold", "value": "id" } } }),
            ".args.seat",
            "pointer",
        ),
        (
            json!({ "args": { "user": "$client" } }),
            "",
            "no argument seat",
        ),
        (
            json!({ "args": { "seat": "$key", "to": "$key" } }),
            "",
            "to cannot be $key",
        ),
        (
            json!({ "args": { "seat": "$key", "at": "$node" } }),
            "",
            "$node must be",
        ),
        (
            json!({ "args": { "seat": "$key", "at": ["$node", 1] }, "final": true }),
            "",
            "$node must be",
        ),
        (
            json!({ "args": { "seat": "$id" }, "final": true }),
            "",
            "a final operation",
        ),
    ] {
        let operations = json!({ "hold": { "args": { "seat": "$key" } }, "other": spec });
        let error = build(operations, 1).err().unwrap();
        assert_eq!(error.path, format!("operations.other{path}"));
        assert!(error.message.contains(text), "{error}");
    }
}

#[test]
fn the_object_of_a_held_call_is_written_meanwhile_and_read_afterwards() {
    const HOLD: Nanos = 80_000_000;
    let rare = |is_read| json!({ "args": { "k": "$key" }, "weight": 1e-6, "read_only": is_read });
    let operations =
        json!({ "work": { "args": { "k": "$key" } }, "put": rare(false), "get": rare(true) });
    let options = json!({ "model": ["true"], "key": "k", "operations_per_key": 10_000, "operations": operations });
    for (seed, holds_requests) in (0..20).zip([true, false].into_iter().cycle()) {
        let mut facts = SystemFacts::new(true, Default::default());
        facts.holds_requests = holds_requests;
        let generators = find("custom")
            .unwrap()
            .program_for(&options, &context(seed), &facts);
        let mut count = 0;
        let system = |_: &SimulatedRequest| {
            count += 1;
            (
                if count == 1 { HOLD } else { 1_000_000 },
                Outcome::Ok(Answer::Custom(Json::Null)),
            )
        };
        let mut steps = simulate::run(&mut *generators.unwrap().main, 6, system).steps;
        steps.sort_by_key(|step| step.asked.time);
        let calls = Vec::from_iter(steps.iter().map(|step| {
            (
                step.asked.operation.value().unwrap(),
                step.asked.time < HOLD,
            )
        }));
        let on_held = |name| json!({ "name": name, "value": calls[0].0["value"] });
        let expected =
            holds_requests.then(|| vec![(on_held("put"), true), (on_held("get"), false)]);
        let steered = calls.iter().filter(|(call, _)| call["name"] != "work");
        assert_eq!(
            Vec::from_iter(steered.cloned()),
            expected.unwrap_or_default()
        );
    }
}

#[test]
fn a_replaced_object_is_read_after_its_last_write_if_replies_are_lost() {
    let get = json!({ "args": { "k": "$key" }, "weight": 0.2, "read_only": true });
    let operations = json!({ "put": { "args": { "k": "$key" } }, "get": get });
    let options = json!({ "model": ["true"], "key": "k", "operations": operations });
    for seed in 0..10 {
        let mut facts = SystemFacts::new(true, Default::default());
        facts.loses_replies = true;
        let generators = find("custom")
            .unwrap()
            .program_for(&options, &context(seed), &facts);
        let system = |_: &SimulatedRequest| (1_000_000, Outcome::Ok(Answer::Custom(Json::Null)));
        let mut steps = simulate::run(&mut *generators.unwrap().main, 6, system).steps;
        steps.sort_by_key(|step| std::cmp::Reverse(step.asked.time));
        let mut keys = BTreeSet::new();
        for step in steps {
            let call = step.asked.operation.value().unwrap();
            if keys.insert(call["value"].to_string()) && step.asked.time < 1_500_000_000 {
                assert_eq!(call["name"], "get", "seed {seed}");
            }
        }
        assert!(keys.len() > 30);
    }
}

#[test]
fn only_operations_that_concern_no_object_may_lack_the_key() {
    let is_valid = |key: &str, arguments: Json| {
        let options = json!({
            "model": ["true"], "rules": ["true"], "key": key,
            "operations": {
                "hold": { "args": { "seat": "1..3" } },
                "export": { "weight": 0.2 },
                "job": { "args": { "url": { "from": "export", "value": "" } }, "final": true },
                "other": { "args": arguments },
            },
        });
        find("custom")
            .unwrap()
            .program(&options, &context(1))
            .is_ok()
    };
    assert!(is_valid("seat", json!({ "page": "1..2" })));
    assert!(is_valid(
        "seat",
        json!({ "a": { "from": "export" }, "b": { "from": "hold" } })
    ));
    assert!(!is_valid("saet", json!({})));
    assert!(!is_valid("seat", json!({ "saet": "$key" })));
    assert!(!is_valid(
        "seat",
        json!({ "a": [null, { "from": "hold" }] })
    ));
    assert!(!is_valid(
        "seat",
        json!({ "a": { "from": ["export", "hold"] } })
    ));
}
