//! The requests and answers of each workload.

use super::*;
use crate::target::{example_operation, outcome_matches};

/// Parses a workload's name, followed by an operation.
fn parse_case(text: &str) -> (MaelstromWorkload, Operation) {
    let (dialect, operation) = text.split_once(' ').unwrap();
    let dialect = serde_json::from_value(json!(dialect)).unwrap();
    (dialect, example_operation(operation))
}

/// The lines of a table, each of whose rows has `N` lines.
fn rows<const N: usize>(table: &str) -> Vec<[&str; N]> {
    let lines: Vec<&str> = table.trim().lines().map(str::trim).collect();
    let rows = lines.chunks(N).map(|row| row.try_into().unwrap());
    rows.collect()
}

#[test]
fn requests_are_those_of_the_documentation() {
    let table = r#"
        echo custom - {"name":"echo","value":"hi"}
        {"echo":"hi","type":"echo"}
        unique-ids generate ids
        {"type":"generate"}
        broadcast add s0 3
        {"message":3,"type":"broadcast"}
        g-set add s0 3
        {"element":3,"type":"add"}
        pn-counter increment c0 -2
        {"delta":-2,"type":"add"}
        lin-kv cas k12 [1,2]
        {"from":1,"key":12,"to":2,"type":"cas"}
        txn-list-append txn - [["r","k1",null],["append","k2",7]]
        {"txn":[["r",1,null],["append",2,7]],"type":"txn"}
        kafka custom - {"name":"commit-offsets","value":{"offsets":{"1":5}}}
        {"offsets":{"1":5},"type":"commit_offsets"}"#;
    for [operation, expected] in rows(table) {
        let (dialect, operation) = parse_case(operation);
        let request = dialect.encode_request(&operation).unwrap();
        assert_eq!(Json::from(request).to_string(), expected);
    }
}

#[test]
fn each_workload_encodes_only_its_own_operations() {
    for dialect in MaelstromWorkload::ALL {
        assert_eq!(json!(dialect), dialect.name());
        let is_supported = dialect.operations().contains(&OperationKind::Generate);
        let request = dialect.encode_request(&example_operation("generate ids"));
        assert_eq!(request.is_some(), is_supported, "{dialect:?}");
    }
}

#[test]
fn a_read_of_nothing_is_an_answer_and_a_refused_swap_a_failure() {
    let table = r#"
        read k1 | {"type":"error","code":20} | ok nothing
        read k1 | {"type":"read_ok","value":null} | ok nothing
        cas k1 [1,2] | {"type":"error","code":20} | fail key-does-not-exist
        cas k1 [1,2] | {"type":"error","code":22} | fail precondition-failed
        write k1 1 | {"type":"error","code":1000} | info error-1000
        write k1 1 | {"type":"cas_ok"} | info bad-answer"#;
    for [operation, answer, expected] in crate::node::table_rows(table) {
        let outcome = MaelstromWorkload::LinKv.parse_outcome(&example_operation(operation), answer);
        assert!(outcome_matches(&outcome, expected), "{answer}: {outcome:?}");
    }
}

#[test]
fn a_transaction_is_answered_by_its_own_steps_only() {
    let operation = example_operation(r#"txn - [["r","k1",null],["append","k2",7]]"#);
    let outcome = |steps: &str| {
        let text = format!(r#"{{"type":"txn_ok","txn":{steps}}}"#);
        MaelstromWorkload::TxnListAppend.parse_outcome(&operation, &text)
    };
    let steps = json!([["r", "k1", [1, 2]], ["append", "k2", 7]]);
    let steps: Vec<MicroOp> = serde_json::from_value(steps).unwrap();
    let right = outcome(r#"[["r",1,[1,2]],["append",2,7]]"#);
    assert_eq!(right, Outcome::Ok(Answer::Txn(steps)));
    for other in [
        r#"[["r",1,[1,2]]]"#,
        r#"[["r",2,[1,2]],["append",2,7]]"#,
        r#"[["r",1,[1,2]],["append",2,8]]"#,
        r#"[["append",2,7],["r",1,[1,2]]]"#,
        "7",
    ] {
        assert!(matches!(outcome(other), Outcome::Info(_)), "{other}");
    }
}

#[test]
fn identifiers_may_be_anything_and_large_numbers_stay_apart() {
    let id = |text: &str| {
        let text = format!(r#"{{"type":"generate_ok","id":{text}}}"#);
        match MaelstromWorkload::UniqueIds.parse_outcome(&example_operation("generate ids"), &text)
        {
            Outcome::Ok(Answer::Value(Some(id))) => id,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(id("9007199254740993"), Scalar::Int(9_007_199_254_740_993));
    assert_ne!(id("18446744073709551616"), id("18446744073709551617"));
    assert_ne!(id("18446744073709551615"), id("18446744073709551614"));
    assert_ne!(id("[1]"), id("\"[1]\""));
    assert_eq!(id("\"a-1\""), Scalar::Text("a-1".into()));
    assert_ne!(id("1.5"), id("\"1.5\""));
}

#[test]
fn null_is_an_empty_list_or_map_wherever_one_is_due() {
    let table = r#"
        g-set members s0
        {"type":"read_ok","value":null}
        broadcast members s0
        {"type":"read_ok","messages":null}
        kafka custom - {"name":"poll","value":{}}
        {"type":"poll_ok","msgs":null}
        kafka custom - {"name":"poll","value":{}}
        {"type":"poll_ok","msgs":{"1":null,"2":[[0,5]]}}
        kafka custom - {"name":"list-committed-offsets","value":{}}
        {"type":"list_committed_offsets_ok","offsets":null}"#;
    for [operation, answer] in rows(table) {
        let (dialect, operation) = parse_case(operation);
        match dialect.parse_outcome(&operation, answer) {
            Outcome::Ok(Answer::Values(list)) => assert!(list.is_empty(), "{answer}"),
            outcome => {
                let is_map = matches!(outcome, Outcome::Ok(Answer::Custom(_)));
                assert!(is_map, "{answer}: {outcome:?}");
            }
        }
    }
}

#[test]
fn a_malformed_answer_is_quoted_verbatim() {
    let table = r#"
        g-counter count c0
        {"type":"read_ok","value":[]}
        expected i64
        g-set members s0
        {"type":"read_ok"}
        without "value"
        txn-list-append txn - [["r","k9",null]]
        {"type":"txn_ok","txn":[["append",9,[1]]]}
        ["append",9,[1]] as the answer to ["r",9,null]
        kafka custom - {"name":"send","value":{"key":"1","msg":7}}
        {"type":"send_ok","offset":"1"}
        {"offset": NUMBER}
        kafka custom - {"name":"poll","value":{"offsets":{}}}
        {"type":"poll_ok","msgs":{"1":[1]}}
        [OFFSET, MESSAGE]
        kafka custom - {"name":"poll","value":{"offsets":{}}}
        {"type":"poll_ok"}
        expected {"msgs""#;
    for [operation, answer, expected] in rows(table) {
        let (dialect, operation) = parse_case(operation);
        let outcome = dialect.parse_outcome(&operation, answer);
        let (Outcome::Fail(reason) | Outcome::Info(reason)) = &outcome else {
            panic!("{answer}: {outcome:?}");
        };
        assert_eq!(reason.code, "bad-answer");
        assert!(reason.text.contains(expected), "{}", reason.text);
        assert!(reason.text.ends_with(answer), "{}", reason.text);
    }
}
