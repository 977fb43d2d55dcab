//! Every operation, with every way to describe its answer, against every kind of value.

use hyper::header::HeaderMap;
use serde_json::{Value as Json, json};
use tribunal_results::operation::reply::ReplyShape;
use tribunal_results::options::decode;
use tribunal_results::{EventBody, HistoryEvent, Operation, OperationKind, Outcome, Process};

use super::config::RequestConfig;
use super::response::HttpReply;
use crate::custom::adapter::message::AdapterResponse;
use crate::node::table_rows;
use crate::target::{example_operation, outcome_matches};

fn respond(mut options: Json, operation: &Operation, status: u16, body: &str) -> Outcome {
    (options["method"], options["path"]) = ("GET".into(), "/".into());
    let headers = HeaderMap::from_iter([("x-token".parse().unwrap(), 7.into())]);
    let reply = HttpReply {
        status,
        path: "/",
        headers: &headers,
        body: body.as_bytes(),
    };
    let is_custom = operation.kind() == OperationKind::Custom;
    let outcome = decode::<RequestConfig>(&options)
        .unwrap()
        .read_response(operation, is_custom, &reply)
        .outcome;
    assert_is_stored(operation, &outcome);
    outcome
}

fn assert_is_stored(operation: &Operation, outcome: &Outcome) {
    let body = EventBody::Complete(operation.clone(), outcome.clone());
    let event = HistoryEvent {
        index: 0,
        time: 0,
        process: Process::Client(0),
        node: None,
        body,
    };
    assert_eq!(
        HistoryEvent::from_line(event.to_line(), Some(operation)),
        Ok(event)
    );
}

/// `+` confirmed, `-` refused, `?` ambiguous, `!` malformed.
fn symbol(outcome: &Outcome) -> char {
    match (outcome, outcome.reason().map(|it| it.code.as_str())) {
        (Outcome::Ok(_), _) => '+',
        (Outcome::Fail(_), Some("precondition-failed")) => '-',
        (Outcome::Info(_), Some("ambiguous-answer")) => '?',
        (_, Some("bad-answer")) => '!',
        _ => panic!("{outcome:?}"),
    }
}

const VALUES: [&str; 8] = ["true", "false", "0", "1", "\"1\"", "null", "[]", "{}"];

/// The outcomes of the `VALUES`, and then of no value. The columns: `value: /v`; the same with `fail: [409]`;
/// the value as the whole body of a request without options; an adapter's `ok`.
const TABLE: &str = r#"
    write k 5; append k 5; increment k 5; enqueue k 5; push k 5   | +??++??+! | +??++??+! | +++++++++ | +?+++++++
    add k 5; remove k 5                                           | +??++??+! | +??++??+! | +++++++++ | +++++++++
    cas k [2,3]; release a; release a {"token":7}                 | +--++???! | +--++??+! | +++++++++ | +-?+++?++
    guarded-write a {"value":5,"token":7}                         | +--++???! | +--++??+! | +++++++++ | +-?+++?++
    cas k [2,0]; transfer k {"from":1,"to":2,"amount":5}          | +-?++???! | +-?++??+! | +++++++++ | +-?+++?++
    acquire-permits s {"permits":1}; release-permits s {"permits":1} | +-?++???! | +-?++??+! | +++++++++ | +-?+++?++
    try-acquire a; acquire a; acquire a {"ticket":3}              | +--++???! | +--++??+! | +++++++++ | +--+++?++
    renew a; renew a {"token":7}                                  | +--++???! | +--++??+! | +++++++++ | +--+++?++
    read k; dequeue k; pop k                                      | !!++++!!! | !!++++!!! | !!++++!!+ | !!++++!!+
    elements k; members k; drain k; balances k; rows k            | !!!!!++!! | !!!!!++!! | !!!!!++!+ | !!!!!++!!
    contains k 5                                                  | +++++!!!! | +++++!!!! | +++++!!!! | +++++!!!!
    count k                                                       | !!+++!!!! | !!+++!!!! | !!+++!!!! | !!+++!!!!
    generate k                                                    | +++++!++! | +++++!++! | +++++!++! | +++++!++!
    request a; advance k; txn k [["r","k",null]]                  | !!!!!!!!! | !!!!!!!!! | !!!!!!!!! | !!!!!!!!!
    table-txn k [["insert","c",3]]                                | !!!!!!!!! | !!!!!!!!! | !!!!!!!!! | !!!!!!!!!
    custom k {"name":"pay"}                                       | ++++++++! | ++++++++! | +++++++++ | +++++++++"#;

fn read_each_value(read: impl Fn(Option<&str>) -> Outcome) -> String {
    VALUES
        .map(Some)
        .into_iter()
        .chain([None])
        .map(|it| symbol(&read(it)))
        .collect()
}

#[test]
fn each_operation_reads_each_value_as_the_table_says() {
    let mut untested = Vec::from(OperationKind::ALL);
    for [operations, flag, beside_status, whole, adapter] in table_rows(TABLE) {
        for operation in operations
            .split("; ")
            .map(|it| example_operation(it.trim()))
        {
            untested.retain(|it| *it != operation.kind());
            let mut descriptions = vec![
                (json!({ "value": "/v" }), flag),
                (json!({ "value": "/v", "fail": [400, 403, 421, 503] }), flag),
                (json!({ "answer": "{{body.v}}" }), flag),
                (json!({ "value": "/v", "fail": [409] }), beside_status),
            ];
            if flag != beside_status {
                descriptions.push((json!({ "value": "/v", "refused": [409] }), beside_status));
                descriptions.push((
                    json!({ "value": "/v", "answer": { "lease_ms": 5 }, "fail": [409] }),
                    flag,
                ));
            }
            for (options, expected) in descriptions {
                let read = |body: &str| respond(options.clone(), &operation, 200, body);
                let found = read_each_value(|it| {
                    read(&it.map_or("{}".into(), |it| format!(r#"{{"v":{it}}}"#)))
                });
                assert_eq!(found, expected, "{operation} with {options}");
                assert_eq!(symbol(&read("")), '!', "{operation} with {options}");
            }
            let found =
                read_each_value(|it| respond(json!({}), &operation, 200, it.unwrap_or_default()));
            assert_eq!(found, whole, "{operation} without options");
            let found = read_each_value(|it| {
                let value = it.map(|it| format!(r#","value":{it}"#)).unwrap_or_default();
                let line = format!(r#"{{"id":1,"type":"ok"{value}}}"#);
                AdapterResponse::read(line.as_bytes())
                    .unwrap()
                    .outcome(&operation)
            });
            assert_eq!(found, adapter, "{operation} of an adapter");
        }
    }
    assert_eq!(untested, []);
}

#[test]
fn a_reply_that_reports_its_failure_confirms_no_update() {
    let operations = table_rows::<5>(TABLE)
        .into_iter()
        .flat_map(|[it, ..]| it.split("; "));
    for operation in operations.map(|it| example_operation(it.trim())) {
        let shape = ReplyShape::of(operation.kind());
        for (field, is_failure) in [
            (r#""ok":false"#, true),
            (r#""ok":0"#, true),
            (r#""Success":"false""#, true),
            (r#""ok":null"#, true),
            (r#""error":"busy""#, true),
            (r#""errors":[1]"#, true),
            (r#""locked":false"#, shape == ReplyShape::Grant),
            (r#""ok":true,"error":null,"errors":[]"#, false),
        ] {
            let body = format!(r#"{{{field},"lease_ms":5}}"#);
            let line = format!(r#"{{"id":1,"type":"ok","value":{body}}}"#);
            let adapter = AdapterResponse::read(line.as_bytes()).unwrap();
            let http = json!({ "value": "", "fail": [409] });
            let outcomes = [
                adapter.outcome(&operation),
                respond(http, &operation, 200, &body),
            ];
            let is_unclear = outcomes.map(|it| symbol(&it) == '?');
            assert_eq!(
                is_unclear[1],
                is_failure && shape != ReplyShape::Data,
                "{operation}: {body}"
            );
            // A false field of any name may be the flag of a conditional update.
            assert!(is_unclear[0] || !is_unclear[1], "{operation}: {body}");
        }
    }
}

const EXAMPLES: &str = r#"
    {"absent":[404],"value":"/v"} | read k1 | 200 {"v":5} | ok 5
    {"absent":[404],"value":"/v"} | read k1 | 404 no | ok nothing
    {"value":"/v"} | read k1 | 200 {} | fail bad-answer
    {"value":"/*/id"} | members k1 | 200 [{"id":1},{"id":2}] | ok [1, 2]
    {"value":"/*/id"} | members k1 | 200 [{"id":1},{}] | fail bad-answer
    {"value":"/*/id"} | members k1 | 200 {"a":{"id":1},"b":{"id":2}} | ok [1, 2]
    {"value":"/*~"} | members k1 | 200 {"a":0,"b":0} | ok [a, b]
    {"value":""} | read k1 | 200 5 | ok 5
    {"value":""} | read k1 | 200 x y | ok x y
    {"fail":[409]} | write k1 5 | 204 | ok
    {"fail":[409]} | write k1 5 | 409 no | fail status-409
    {} | read k1 | 200 5 | ok 5
    {} | read k1 | 204 | ok nothing
    {} | members k1 | 200 [1,2] | ok [1, 2]
    {"value":"/v"} | cas k1 [1,2] | 200 {"v":true} | ok
    {"value":"/v"} | cas k1 [1,2] | 200 {"v":1} | ok
    {"value":"/v"} | cas k1 [1,2] | 200 {"v":0} | fail precondition-failed
    {"value":"/v"} | cas k1 [1,2] | 200 {"v":"False"} | fail precondition-failed
    {"value":"/v"} | cas k1 [1,0] | 200 {"v":0} | info ambiguous-answer
    {"value":"/v"} | cas k1 [1,2] | 200 {"v":false} | fail precondition-failed
    {"value":""} | try-acquire a | 200 true | ok
    {"value":"","answer":{"lease_ms":500}} | try-acquire a | 200 true | ok lease 500 ms
    {"value":"","answer":{"lease_ms":500}} | try-acquire a | 200 false | fail precondition-failed
    {"value":"","answer":{"lease_ms":500}} | try-acquire a | 200 null | info ambiguous-answer
    {} | write k1 5 | 500 | info status-500
    {} | write k1 5 | 404 | info status-404
    {} | write k1 5 | 302 | info status-302
    {"answer":{"lease_ms":500},"fail":[409]} | try-acquire a | 201 | ok lease 500 ms
    {"answer":{"lease_ms":500},"fail":[409]} | try-acquire a | 409 | fail status-409
    {} | try-acquire a | 201 | ok
    {"fail":[409,503]} | release a | 409 | fail precondition-failed
    {"fail":[409,503]} | release a | 503 | fail status-503
    {"fail":[412]} | renew a | 412 | fail precondition-failed
    {"absent":[404],"fail":[409]} | renew a | 404 | fail precondition-failed
    {"absent":[404],"fail":[409]} | release a | 409 | fail status-409
    {} | release a | 409 | info status-409
    {} | release a | 204 | ok
    {"value":""} | write k1 5 | 200 [false,"full"] | info ambiguous-answer
    {"value":"/status"} | write k1 5 | 200 {"status":"rejected"} | info ambiguous-answer
    {"value":""} | add k1 5 | 200 {"result":"rejected"} | info ambiguous-answer
    {"value":""} | write k1 5 | 200 -1 | info ambiguous-answer
    {"value":""} | increment k1 5 | 200 -1 | ok
    {"value":""} | write k1 5 | 200 OK | ok
    {"value":"/etag"} | write k1 5 | 200 {"etag":"a7f"} | ok
    {"value":"","fail":[409]} | write k1 5 | 200 written | ok
    {"value":"","fail":[409]} | try-acquire a | 200 {"token":null} | info ambiguous-answer
    {"refused":[409]} | cas k1 [1,2] | 409 | fail precondition-failed
    {"fail":[409]} | cas k1 [1,2] | 409 | fail status-409
    {"absent":[404]} | cas k1 [1,2] | 404 | fail precondition-failed
    {"absent":[404]} | try-acquire a | 404 | fail precondition-failed
    {"absent":[404]} | contains k 5 | 404 | ok no
    {"refused":[403],"fail":[409]} | release a | 409 | fail status-409
    {"value":""} | cas k1 [1,2] | 200 {"ok":false} | info ambiguous-answer
    {"value":""} | write k1 5 | 200 {"ok":false} | info ambiguous-answer
    {"value":"","fail":[409]} | cas k1 [1,2] | 200 {"value":2,"deleted":false} | ok
    {"value":""} | cas k1 [1,2] | 204 | info ambiguous-answer
    {"value":""} | try-acquire a | 200 {"token":"7","lease_ms":"500"} | ok token 7, lease 500 ms
    {"value":""} | try-acquire a | 200 {"ok":false,"token":7} | info ambiguous-answer
    {"answer":{"token":"{{body.t}}","lease_ms":5}} | try-acquire a | 200 {"t":null} | info ambiguous-answer
    {"answer":{"token":"{{header.X-Token}}"}} | try-acquire a | 204 | ok token 7
    {"value":"/ok","answer":{"token":"{{body.t}}"}} | try-acquire a | 200 {"ok":1,"t":7} | ok token 7
    {"answer":{"ticket":"{{header.X-Token}}"}} | request a | 204 | ok ticket 7
    {"answer":{"lease_ms":500}} | renew a {"token":7} | 204 | ok token 7, lease 500 ms
    {"value":""} | renew a {"token":7} | 200 {"token":7} | ok
    {"answer":{"lease_ms":500}} | acquire-permits s {"permits":1} | 204 | ok lease 500 ms
    {"value":""} | acquire-permits s {"permits":1} | 200 {"token":7} | ok token 7
    {} | balances k | 200 [["1","95"]] | ok {1: 95}"#;

#[test]
fn statuses_and_bodies_mean_what_the_suite_says() {
    for [options, operation, answer, expected] in
        [EXAMPLES, LISTED_BODIES].into_iter().flat_map(table_rows)
    {
        let (status, body) = answer.split_once(' ').unwrap_or((answer, ""));
        let outcome = respond(
            serde_json::from_str(options).unwrap(),
            &example_operation(operation),
            status.parse().unwrap(),
            &format!("{body}\n"),
        );
        assert!(
            outcome_matches(&outcome, expected),
            "{options} {answer}: {outcome:?}"
        );
    }
}

const LISTED_BODIES: &str = r#"
    {"value":"/v","absent":[{"at":"/v","is":""}]} | read k1 | 200 {"v":""} | ok nothing
    {"value":"/v","absent":[{"at":"/v","is":""}]} | read k1 | 200 {"v":5} | ok 5
    {"value":"/v","absent":[{"at":"/v","is":""}]} | read k1 | 500 {"v":""} | fail status-500
    {"value":"/v","absent":[{"at":"/v","is":""}]} | read k1 | 200 {"v":"","error":"busy"} | fail bad-answer
    {"value":"/v","absent":[{"at":"/v","is":""}]} | read k1 | 200 {"v":"","error":"no such key"} | ok nothing
    {"value":"/v","absent":[{"missing":"/v"}]} | read k1 | 200 {} | ok nothing
    {"value":"/v","absent":[{"missing":"/v"}]} | read k1 | 200 {"ok":false} | fail bad-answer
    {"value":"/v","absent":[{"missing":"/v"}]} | read k1 | 200 {"code":503} | fail bad-answer
    {"value":"/v","absent":[{"missing":"/v"}]} | read k1 | 200 {"x":1, | fail bad-answer
    {"value":"/v","absent":[{"missing":"/v"}]} | read k1 | 200 | fail bad-answer
    {"value":"/v","absent":[{"missing":"/v"}]} | read k1 | 200 not the leader | fail bad-answer
    {"value":"/v","absent":[{"at":"/ok","is":false}]} | read k1 | 200 {"ok":false} | ok nothing
    {"value":"/r/v","absent":[{"missing":"/r/v"}]} | read k1 | 200 {"r":{"error":"not the leader"}} | fail bad-answer
    {"value":"/v","absent":[{"missing":"/v"}]} | read k1 | 200 {"error":"peer not found"} | fail bad-answer
    {"value":"/v","absent":[{"missing":"/v"}]} | read k1 | 200 {"state":"follower"} | ok nothing
    {"absent":[{"contains":"not found"}]} | read k1 | 200 k1 not found | ok nothing
    {"absent":[{"contains":"not found"}]} | read k1 | 200 leader not found | fail bad-answer
    {"absent":[{"status":500,"contains":"no key"}]} | read k1 | 500 no key | ok nothing
    {"absent":[{"status":500,"contains":"no key"}]} | read k1 | 500 panic | fail status-500
    {"absent":[404],"fail":[{"status":404,"contains":"route"}]} | read k1 | 404 no route | fail status-404
    {"value":"/{{key}}"} | read k1 | 200 {"k0":6,"k1":7} | ok 7
    {"value":"/{{key}}"} | read a/b | 200 {"a/b":7} | ok 7
    {"value":"/{{key}}"} | read k1 | 200 {"k0":6} | fail bad-answer
    {"value":"/{{key}}","absent":[{"missing":"/{{key}}"}]} | read k1 | 200 {"k0":6} | ok nothing
    {"value":"/m/0/body","absent":[{"at":"/m","is":[]}]} | dequeue k | 200 {"m":[]} | ok nothing
    {"value":"/m/0/body","absent":[{"at":"/m","is":[]}]} | dequeue k | 200 {"m":[],"error":"busy"} | info bad-answer
    {"absent":[{"is":""}]} | pop k | 200 "" | ok nothing
    {"absent":[{"is":null}]} | count k | 200 null | ok 0
    {"absent":[{"is":{}}]} | members k | 200 {} | ok []
    {"absent":[{"is":""}]} | contains k 5 | 200 | ok no
    {"absent":[{"is":null}]} | cas k1 [1,2] | 200 null | fail precondition-failed
    {"refused":[{"is":false}]} | cas k1 [1,2] | 200 true | ok
    {"refused":[{"is":false}],"answer":{"lease_ms":5}} | try-acquire a | 200 true | ok lease 5 ms
    {"fail":[{"contains":"leader"}],"refused":[{"at":"/ok","is":false}]} | cas k1 [1,2] | 200 {"ok":false,"e":"no leader"} | fail status-200
    {"fail":[503],"info":[{"status":503,"contains":"timed out"}]} | write k1 5 | 503 timed out | info status-503
    {"fail":[503],"info":[{"status":503,"contains":"timed out"}]} | write k1 5 | 503 no leader | fail status-503
    {"fail":[{"at":"/ok","is":false}],"info":[{"contains":"lost"}]} | write k1 5 | 200 {"ok":false,"e":"lost"} | info status-200"#;

#[test]
fn every_operation_obeys_the_bodies_that_the_suite_lists() {
    let rows = table_rows::<5>(TABLE).into_iter();
    for operation in rows.flat_map(|[operations, ..]| operations.split("; ")) {
        let operation = example_operation(operation.trim());
        let read = |list: &str| {
            let bodies = json!([{ "at": "/ok", "is": false }]);
            let options = json!({ "method": "GET", "path": "/", list: bodies });
            let call = decode::<RequestConfig>(&options).unwrap();
            assert!(call.needs_body(&operation, false, 200), "{operation}");
            respond(options, &operation, 200, r#"{"ok":false}"#)
        };
        assert!(outcome_matches(&read("fail"), "fail status-200"));
        let is_indeterminate = matches!(read("info"), Outcome::Info(_));
        assert_eq!(is_indeterminate, operation.kind().mutates(), "{operation}");
        if ReplyShape::of(operation.kind()).is_refusable() {
            assert_eq!(symbol(&read("refused")), '-', "{operation}");
        }
    }
}

#[test]
fn an_unreadable_result_suggests_the_line_that_would_explain_it() {
    const SUGGESTIONS: &str = r#"
        /{{key}} | read k1 | {} | `absent: [{ missing: "/{{key}}" }]` to `read`
        /m/0 | dequeue k | {"m":[]} | `absent: [{ missing: /m/0 }]` to `dequeue`
        /v | count k | {"v":""} | `absent: [{ at: /v, is: "" }]` to `count`
        /v | read k1 | {"error":"busy"} | `fail: [{ at: /error, is: "busy" }]` to `read`"#;
    for [pointer, operation, body, line] in table_rows(SUGGESTIONS) {
        let options = json!({ "value": pointer });
        let outcome = respond(options, &example_operation(operation), 200, body);
        assert!(outcome.reason().unwrap().text.contains(line), "{outcome:?}");
    }
}
