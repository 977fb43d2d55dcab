//! An HTTP client that a suite describes: a request for each operation, and what its answer means.
//!
//! | module | what it does |
//! |---|---|
//! | [`fill`] | substitutes variables in requests |
//! | `client` | the client that sends the suite's requests (feature `http`) |
//! | `closes` | tracks when faults close connections |
//! | `coding` | decompresses response bodies, and converts them to UTF-8 |
//! | `config` | the options, and their validation |
//! | `connection` | one HTTP/1.1 connection |
//! | `events` | subscriptions to server-sent events |
//! | `login` | the requests before a client's first operation |
//! | `pages` | follows the pages of a list |
//! | `ranges` | recognizes partial lists |
//! | `released` | the public subset of the options |
//! | `resource`, `resource_config` | the client of the workload `resource`, and its options |
//! | `sender` | builds and sends requests, with cookies |
//! | `tls` | HTTPS |
//! | `variables` | the values of variables, including those of logins and responses |

#[cfg(feature = "http")]
pub(crate) mod client;
mod closes;
#[cfg(feature = "http")]
mod coding;
#[cfg_attr(
    not(feature = "http"),
    allow(dead_code, reason = "only the client reads some options")
)]
pub(crate) mod config;
#[cfg(feature = "http")]
pub(crate) mod connection;
#[cfg(feature = "http")]
pub(crate) mod events;
pub mod fill;
#[cfg(feature = "http")]
mod login;
#[cfg(feature = "http")]
mod pages;
#[cfg(feature = "http")]
mod ranges;
mod released;
#[cfg(feature = "http")]
mod resource;
#[cfg_attr(
    not(feature = "http"),
    allow(dead_code, reason = "only the client reads some options")
)]
mod resource_config;
#[cfg(feature = "http")]
pub(crate) mod sender;
mod tls;
#[cfg(feature = "http")]
mod variables;

#[cfg(feature = "http")]
pub use client::open;
#[doc(hidden)]
pub use closes::InjectedClose;
pub(crate) use config::{NO_HTTP, check_json_pointer};
pub use released::{HttpApi, HttpMethod, HttpOperation};
pub use tls::HttpTls;

#[cfg(test)]
#[cfg(feature = "http")]
mod tests {
    use super::*;
    use crate::node::table_rows;
    use crate::target::{example_operation, outcome_matches};
    use serde_json::{Value as Json, json};
    use tribunal_results::options::decode;

    fn call(more: Json) -> config::RequestConfig {
        let mut call = json!({ "method": "GET", "path": "/{{key}}" });
        if let (Some(call), Some(more)) = (call.as_object_mut(), more.as_object()) {
            call.extend(more.clone());
        }
        decode(&call).unwrap()
    }

    #[test]
    fn statuses_and_bodies_mean_what_the_suite_says() {
        let table = r#"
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
            {"value":"","answer":{"lease_ms":500}} | try-acquire a | 200 null | info bad-answer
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
            {} | release a | 204 | ok"#;
        for [options, operation, answer, expected] in table_rows(table) {
            let (status, body) = answer.split_once(' ').unwrap_or((answer, ""));
            let outcome = call(serde_json::from_str(options).unwrap()).response_to_outcome(
                &example_operation(operation),
                status.parse().unwrap(),
                format!("{body}\n").as_bytes(),
            );
            assert!(outcome_matches(&outcome, expected), "{answer}: {outcome:?}");
        }
    }

    #[test]
    fn an_answer_in_the_suite_is_checked() {
        let leased = call(json!({ "answer": { "lease_ms": 500 } }));
        assert_eq!(leased.check_answer("try-acquire"), Ok(()));
        let typo = call(json!({ "answer": { "lease": 500 } })).check_answer("try-acquire");
        assert!(typo.unwrap_err().contains("`lease_ms`"));
        let twice = call(json!({ "answer": { "lease_ms": 500 }, "value": "" }));
        assert_eq!(twice.check_answer("try-acquire"), Ok(()));
        assert!(twice.check_answer("read").unwrap_err().contains("not both"));
    }

    #[test]
    fn errors_have_their_path() {
        let check = |call: Json| {
            let api: HttpApi = decode(&json!({ "operations": { "read": call } }))?;
            api.check()
        };
        let good = json!({ "method": "GET", "path": "/{{key}}", "value": "" });
        assert_eq!(check(good.clone()), Ok(()));
        for (field, value, path) in [
            ("path", json!("{{key}}"), "operations.read.path"),
            ("path", json!("/{{kee}}"), "operations.read.path"),
            ("body", json!("{{"), "operations.read.body"),
            ("value", json!("v"), "operations.read.value"),
            ("fail", json!([200]), "operations.read.fail"),
            ("method", json!("FETCH"), "operations.read.method"),
        ] {
            let mut call = good.clone();
            call[field] = value;
            assert_eq!(check(call).unwrap_err().path, path);
        }
        assert!(
            decode::<HttpApi>(&json!({ "operations": {} }))
                .unwrap()
                .check()
                .is_err()
        );
    }
}
