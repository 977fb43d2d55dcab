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
//! | `resource`, `resource_config` | the client of the workload `resource`, and its options |
//! | `response` | finds the outcome of an operation in a response |
//! | `response_list` | the statuses and bodies that the suite gives a meaning |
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
#[cfg(feature = "http")]
mod resource;
#[cfg_attr(
    not(feature = "http"),
    allow(dead_code, reason = "only the client reads some options")
)]
mod resource_config;
#[cfg(feature = "http")]
mod response;
#[cfg_attr(
    not(feature = "http"),
    allow(dead_code, reason = "only the client reads some options")
)]
mod response_list;
#[cfg(test)]
#[cfg(feature = "http")]
mod response_tests;
#[cfg(feature = "http")]
pub(crate) mod sender;
mod tls;
#[cfg(feature = "http")]
mod variables;

pub use closes::InjectedClose;
pub(crate) use config::{NO_HTTP, check_json_pointer};
pub use tls::HttpTls;

#[cfg(test)]
#[cfg(feature = "http")]
mod tests {
    use super::*;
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
    fn only_an_operation_with_a_precondition_can_be_refused() {
        for (name, status, is_valid) in [
            ("cas", 409, true),
            ("pay", 503, true),
            ("cas", 200, false),
            ("write", 409, false),
        ] {
            let call = json!({ "method": "PUT", "path": "/", "refused": [status] });
            let api: config::HttpConfig = decode(&json!({ "operations": { name: call } })).unwrap();
            assert_eq!(api.check().is_ok(), is_valid, "{name} {status}");
        }
    }

    #[test]
    fn errors_have_their_path() {
        let check = |call: Json| {
            let api: config::HttpConfig = decode(&json!({ "operations": { "read": call } }))?;
            api.check()
        };
        let good = json!({ "method": "GET", "path": "/{{key}}", "value": "" });
        assert_eq!(check(good.clone()), Ok(()));
        for (field, value, path) in [
            ("path", json!("{{key}}"), "operations.read.path"),
            ("path", json!("/{{kee}}"), "operations.read.path"),
            ("body", json!("{{"), "operations.read.body"),
            ("value", json!("v"), "operations.read.value"),
            ("value", json!("/{{kee}}"), "operations.read.value"),
            ("value", json!("/{{process}}"), "operations.read.value"),
            ("fail", json!([200]), "operations.read.fail"),
            ("info", json!([200]), "operations.read.info"),
            (
                "absent",
                json!([{ "missing": "v" }]),
                "operations.read.absent",
            ),
            (
                "absent",
                json!([{ "at": "/v" }]),
                "operations.read.absent[0]",
            ),
            (
                "fail",
                json!([{ "contains": "" }]),
                "operations.read.fail[0]",
            ),
            (
                "refused",
                json!([{ "is": false }]),
                "operations.read.refused",
            ),
            ("method", json!("fetch"), "operations.read.method"),
        ] {
            let mut call = good.clone();
            call[field] = value;
            assert_eq!(check(call).unwrap_err().path, path);
        }
        assert!(
            decode::<config::HttpConfig>(&json!({ "operations": {} }))
                .unwrap()
                .check()
                .is_err()
        );
    }
}
