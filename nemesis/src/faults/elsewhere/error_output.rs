//! Recognizes the errors that programs such as `redis-cli` and `curl` print, although they exit with code 0.

use serde_json::Value as Json;

/// The words with which errors begin, in any case.
const ERROR_WORDS: [&str; 7] = [
    "err",
    "error",
    "fatal",
    "failed",
    "failure",
    "exception",
    "traceback",
];
/// The other error codes of the protocols of Redis, memcached and beanstalkd.
#[rustfmt::skip]
const PROTOCOL_CODES: [&str; 19] = [
    "ASK", "BAD_FORMAT", "BUSY", "CLUSTERDOWN", "IDONTKNOW", "INPROG", "LOADING", "MASTERDOWN", "MISCONF", "MOVED",
    "NOAUTH", "NOGOODSLAVE", "NOPERM", "NOT_FOUND", "NOT_STORED", "OUT_OF_MEMORY", "READONLY", "UNKNOWN_COMMAND",
    "WRONGPASS",
];
/// How the names of errors end, as in `CLIENT_ERROR` and `MongoServerError`.
const ERROR_SUFFIXES: [&str; 3] = ["_ERROR", "Error", "Exception"];

pub(super) fn begins_with_error(output: &str) -> bool {
    if let Ok(Json::Object(fields)) = serde_json::from_str(output) {
        let is_set = |value: &Json| match value {
            Json::String(text) => !text.is_empty(),
            Json::Array(errors) => !errors.is_empty(),
            other => other.is_object() || *other == true,
        };
        return ["error", "errors"]
            .iter()
            .filter_map(|name| fields.get(*name))
            .any(is_set);
    }
    let mut words = output
        .split(|letter: char| !letter.is_alphanumeric() && letter != '_')
        .filter(|word| !word.is_empty());
    let Some(first) = words.next() else {
        return false;
    };
    let is_error_status = |word: &str| word.len() == 3 && matches!(word.parse(), Ok(400..600));
    let status_line = output.trim_start().strip_prefix("HTTP/");
    ERROR_WORDS.contains(&first.to_lowercase().as_str())
        || PROTOCOL_CODES.contains(&first)
        || ERROR_SUFFIXES.iter().any(|suffix| first.ends_with(suffix))
        || output.trim_start().starts_with("404 page not found")
        || status_line
            .and_then(|line| line.split_whitespace().nth(1))
            .is_some_and(is_error_status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_beginning_of_the_output_counts() {
        let errors = "ERR FAILOVER requires connected replicas.|(error) NOAUTH Authentication required.|\
            CLIENT_ERROR flush_all not allowed|NOT_FOUND|MongoServerError: not primary|\
            READONLY You can't write|ERROR:  permission denied|Error: no leader|404 page not found|\
            HTTP/1.1 503 Service Unavailable|{\"ok\":0,\"error\":\"no leader\"}|{\"errors\":[\"sealed\"]}";
        let others = "|OK|Background saving started|done, 0 errors|errors: 0|Loading the snapshot|NO_ERRORS|error_count 0|404|\
            HTTP/2 204|{\"error\":null}|{\"error\":\"\",\"errors\":[]}|{\"errors\":false}";
        for (outputs, expected) in [(errors, true), (others, false)] {
            for output in outputs.split('|') {
                assert_eq!(begins_with_error(output), expected, "{output}");
            }
        }
    }
}
