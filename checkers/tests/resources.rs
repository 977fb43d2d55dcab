//! `http-resource` and `retention` on histories with known verdicts, and on those of a simulated server.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use serde_json::{Value as Json, json};
use tribunal_checkers::Budget;
use tribunal_checkers::custom::{CustomSpec, ResourceReads, check_resources, check_retention};
use tribunal_results::{History, Validity, Verdict, history::journal};

/// The calls run one after another. A result is a status for a refusal, and null if unknown.
fn to_history(calls: &[(&str, Json, Json)]) -> History {
    let mut lines = vec![json!({ "format": "tribunal-history", "version": 1 }).to_string()];
    for (process, (name, arguments, result)) in calls.iter().enumerate() {
        let end = match result {
            Json::Null => json!({ "type": "info" }),
            Json::Number(_) => {
                json!({ "type": "fail", "error": { "code": "refusal", "text": json!({ "status": result }).to_string() } })
            }
            _ => json!({ "type": "ok", "value": result }),
        };
        for mut event in [
            json!({ "type": "invoke", "value": { "name": name, "value": arguments } }),
            end,
        ] {
            (event["index"], event["time"]) = (json!(lines.len() - 1), json!(lines.len()));
            (event["process"], event["f"]) = (json!(process), json!("custom"));
            lines.push(event.to_string());
        }
    }
    let text = lines.join("\n") + "\n";
    journal::read(text.as_bytes()).unwrap().history
}

fn judge(calls: &[(&str, Json, Json)]) -> Verdict {
    check_resources(&to_history(calls), Budget::default())
}

#[test]
fn each_rule_of_the_model_has_its_reason() {
    let table = r#"
        update {"value":2} {}; read {} {"value":1} | the current value is 2
        read {} {"value":null} | the resource exists
        read {} {"value":""} | no client has written
        update {"value":2} 404 | expects it to succeed
        delete {} {}; read {} {"value":1} | does not exist
        delete {} {}; update-if-match {"old":1,"value":2} {} | does not exist
        update {"value":2} {}; update-if-match {"old":1,"value":3} {} | If-Match is not
        update {"value":2} {}; delete-if-match {"old":1} {} | If-Match is not
        update {"value":2} {"etag":"e","value":2}; delete-if-match {"etag":"e","old":1} {} | had this ETag
        put-if-absent {"value":2} {} | If-None-Match is false
        update-if-match {"etag":"e","old":1,"value":2} 412; read {} {"etag":"e","value":1} | expects it to succeed
        update-if-match {"etag":"e","old":1,"value":2} 412; read {} {"etag":"f","value":1} | allows
        update {"value":2} {}; read-if-changed {"etag":"e"} {"status":304,"value":1} | has been modified
        update {"value":2} {}; read-if-changed {"etag":"W/e"} {"status":304,"value":1} | allows
        update {"value":2} {}; read-if-changed {"etag":"W/e"} {"status":304,"value":1,"current_etag":"W/f"} | has been modified
        update {"value":2} {}; read-if-changed {"etag":"W/e"} {"status":304,"value":1}; read {} {"etag":"W/f","value":2} | has been modified
        update {"value":2} {}; read-if-changed {"etag":"W/e"} {"status":304,"value":1}; read {} {"etag":"W/e","value":2} | allows
        read-if-changed {"etag":"W/e"} {"status":304,"value":1,"current_etag":"W/f"} | allows
        retry-create {"value":1} {"id":"b"} | Idempotency-Key
        delete {} {}; retry-create {"value":1} {"id":"b"} | allows
        create {"value":2} {"id":"a"} | another resource has this id
        list {} {"listed":true,"length":2,"value":1,"copy":"b"} | two resources
        list {} {"listed":true,"length":9}; list {} {"listed":false,"length":5} | the list lacks
        list {} {"listed":true,"length":9}; list {} {"listed":false,"length":6} | allows
        list {} {"listed":true,"length":9}; list {} {"listed":false,"length":5,"more":true} | allows
        list {} {"listed":true,"length":9}; list {} {"listed":false,"length":9} | allows"#;
    for row in table.trim().lines() {
        let (calls, expected) = row.trim().split_once(" | ").unwrap();
        let start = [
            r#"create {"value":1} {"id":"a"}"#,
            r#"read {} {"etag":"e","value":1}"#,
        ];
        let calls = start.into_iter().chain(calls.split("; ")).map(|call| {
            let parts = Vec::from_iter(call.split(' '));
            let mut arguments: Json = parts[1].parse().unwrap();
            if !parts[0].ends_with("create") {
                arguments["id"] = json!("a");
            }
            (parts[0], arguments, parts[2].parse().unwrap())
        });
        let verdict = judge(&Vec::from_iter(calls));
        let text = verdict
            .anomalies
            .first()
            .map_or(&verdict.summary, |anomaly| &anomaly.sentence);
        assert!(text.contains(expected), "{row}: {text}");
        assert_eq!(
            verdict.validity == Validity::Valid,
            expected == "allows",
            "{row}: {text}"
        );
    }
}

/// The calls of a correct server that reuses ids. A step has a kind, a choice, and whether its reply is lost.
fn simulate(steps: &[(u8, usize, bool)]) -> Vec<(&'static str, Json, Json)> {
    let (mut stored, mut seen, mut calls) =
        (BTreeMap::<usize, usize>::new(), Vec::new(), Vec::new());
    for (value, (kind, choice, is_lost)) in [(0, 0, false), (1, 0, false)]
        .iter()
        .chain(steps)
        .enumerate()
    {
        let (key, old): (usize, usize) = seen
            .iter()
            .rev()
            .cycle()
            .nth(*choice)
            .copied()
            .unwrap_or_default();
        let (id, current) = (key.to_string(), stored.get(&key).copied());
        let (name, arguments, result) = match kind {
            0 => {
                let key = stored.keys().max().unwrap_or(&0) + 1;
                stored.insert(key, value);
                seen.extend((!is_lost).then_some((key, value)));
                (
                    "create",
                    json!({ "value": value }),
                    json!({ "id": key.to_string() }),
                )
            }
            1 => {
                seen.extend(current.map(|current| (key, current)));
                ("read", json!({ "id": id }), json!({ "value": current }))
            }
            2 => (
                "delete",
                json!({ "id": id }),
                stored.remove(&key).map_or(json!(404), |_| json!({})),
            ),
            3 => {
                stored.extend(current.map(|_| (key, value)));
                (
                    "update",
                    json!({ "id": id, "value": value }),
                    current.map_or(json!(404), |_| json!({})),
                )
            }
            _ => {
                let matched = current.filter(|current| *current == old);
                stored.extend(matched.map(|_| (key, value)));
                (
                    "update-if-match",
                    json!({ "id": id, "old": old, "value": value }),
                    matched.map_or(json!(412), |_| json!({})),
                )
            }
        };
        calls.push((name, arguments, if *is_lost { Json::Null } else { result }));
    }
    calls
}

#[test]
fn a_correct_server_passes_until_a_read_is_changed() {
    let steps = prop::collection::vec((0..5_u8, 0..4_usize, prop::bool::weighted(0.2)), 0..25);
    let property = |mut steps: Vec<(u8, usize, bool)>| {
        let verdict = judge(&simulate(&steps));
        prop_assert_eq!(verdict.validity, Validity::Valid, "{:?}", verdict);
        steps.iter_mut().for_each(|step| step.2 = false);
        let mut calls = simulate(&steps);
        let value = &mut calls.iter_mut().rfind(|call| call.0 == "read").unwrap().2["value"];
        *value = if *value == 0 { Json::Null } else { json!(0) };
        prop_assert_eq!(judge(&calls).validity, Validity::Invalid);
        Ok(())
    };
    TestRunner::deterministic().run(&steps, property).unwrap();
}

/// The calls of a server that cuts its rows to a page before it hides the deleted ones. A step creates,
/// deletes or lists. With `drops`, the list also lacks the first resource that is looked for.
fn simulate_pages(
    steps: &[(u8, usize)],
    (size, order): (usize, u64),
    mut drops: bool,
) -> Vec<(&'static str, Json, Json)> {
    // The probe has left three deleted rows.
    let (mut is_live, mut calls) = (vec![false; 3], Vec::new());
    for (kind, choice) in [(0, 0), (3, 0)].iter().chain(steps) {
        let key = is_live.len() - 1 - choice % (is_live.len() - 3).max(1);
        let id = json!({ "id": format!("r{key}") });
        match kind {
            0 | 1 => {
                let key = is_live.len();
                let id = json!({ "id": format!("r{key}") });
                calls.push(("create", json!({ "value": key }), id.clone()));
                calls.push(("read", id, json!({ "value": key })));
                is_live.push(true);
            }
            2 if std::mem::take(&mut is_live[key]) => calls.push(("delete", id, json!({}))),
            _ => {
                let mut rows = Vec::from_iter(0..is_live.len());
                rows.sort_by_key(|row| (*row as u64 + 1).wrapping_mul(order));
                rows.truncate(size);
                let dropped = std::mem::take(&mut drops).then_some(key);
                rows.retain(|row| is_live[*row] && Some(*row) != dropped);
                calls.push((
                    "list",
                    id,
                    json!({ "listed": rows.contains(&key), "length": rows.len() }),
                ));
            }
        }
    }
    calls
}

#[test]
#[ignore = "slow"]
fn short_pages_in_any_order_pass_but_a_list_that_is_known_to_be_complete_must_have_each_resource() {
    let steps = prop::collection::vec((0..5_u8, 0..6_usize), 0..60);
    let orders = prop_oneof![Just(1), Just(u64::MAX), any::<u64>()];
    let property = |(steps, page): (Vec<(u8, usize)>, (usize, u64))| {
        let verdict = judge(&simulate_pages(&steps, page, false));
        prop_assert_eq!(verdict.validity, Validity::Valid, "{:?}", verdict);
        let steps = [steps, vec![(0, 0); 4], vec![(3, 0)]].concat();
        let verdict = judge(&simulate_pages(&steps, (usize::MAX, page.1), true));
        prop_assert_eq!(verdict.validity, Validity::Invalid, "{:?}", verdict);
        Ok(())
    };
    TestRunner::deterministic()
        .run(&(steps, (1..20_usize, orders)), property)
        .unwrap();
}

#[test]
fn only_an_unanswered_post_at_the_same_time_excuses_a_resource_that_returns() {
    for (position, expected) in [(2, Validity::Valid), (4, Validity::Invalid)] {
        let mut calls = vec![
            ("create", json!({ "value": 1 }), json!({ "id": "7" })),
            ("delete", json!({ "id": "7" }), json!({})),
            ("update", json!({ "id": "7", "value": 2 }), json!({})),
            ("read", json!({ "id": "7" }), json!({ "value": 2 })),
        ];
        calls.insert(position, ("create", json!({ "value": 3 }), Json::Null));
        assert_eq!(judge(&calls).validity, expected);
    }
}

#[test]
fn without_a_model_an_object_is_lost_only_if_nothing_may_have_removed_it() {
    for (name, arguments, status, expected) in [
        ("read", json!({ "id": 0 }), 404, Validity::Invalid),
        ("read", json!({ "id": 0 }), 403, Validity::Unknown),
        ("remove", json!({ "id": 0 }), 403, Validity::Valid),
        ("ping", json!({}), 404, Validity::Unknown),
        ("remove", json!({ "id": 0 }), 404, Validity::Valid),
        ("remove", json!({ "id": 1 }), 404, Validity::Invalid),
        (
            "remove-parent",
            json!({ "parent": "p" }),
            404,
            Validity::Valid,
        ),
        ("edit", json!({ "id": 0 }), 404, Validity::Unknown),
    ] {
        let mut calls = Vec::new();
        for id in 0..9 {
            calls.push(("add", json!({ "parent": "p" }), json!({ "id": id })));
            let later = &["read", "edit", "read"][..if id == 0 { 1 } else { 3 }];
            calls.extend(
                later
                    .iter()
                    .map(|name| (*name, json!({ "id": id }), json!({}))),
            );
        }
        calls.extend([
            (name, arguments, json!({})),
            ("read", json!({ "id": 0 }), json!(status)),
        ]);
        let mut spec = CustomSpec::default();
        spec.declared = calls.iter().map(|call| call.0.into()).collect();
        (spec.creators, spec.read_only) = (["add".into()].into(), ["read".into()].into());
        let verdict = check_retention(&to_history(&calls), &spec, Some(&ResourceReads));
        assert_eq!(verdict.validity, expected, "{name}: {verdict:?}");
    }
}

#[test]
fn a_redirect_does_not_prove_that_an_object_existed() {
    for (missing, expected) in [(0, true), (1, false)] {
        let calls = [
            ("add", json!({ "id": 0 }), json!({ "redirect": 302 })),
            ("read", json!({ "id": 0 }), json!({})),
            ("add", json!({ "id": 1 }), json!({ "redirect": 302 })),
            ("read", json!({ "id": missing }), json!(404)),
        ];
        let mut spec = CustomSpec::default();
        spec.declared = calls.iter().map(|call| call.0.into()).collect();
        (spec.creators, spec.read_only) = (["add".into()].into(), ["read".into()].into());
        let verdict = check_retention(&to_history(&calls), &spec, Some(&ResourceReads));
        let is_lost = verdict.validity == Validity::Invalid;
        assert_eq!(is_lost, expected, "{verdict:?}");
    }
}
