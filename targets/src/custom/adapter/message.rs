//! Messages to and from an adapter: one JSON object per line.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tribunal_results::history::usage::CallUsage;
use tribunal_results::operation::reply::ReplySource;
use tribunal_results::{Operation, Outcome, Reason, Scalar};

use crate::target::uses::{ClientUse, ClientUses};
use crate::target::{ClientSpec, quote_start, unknown};

/// The maximum number of characters of an invalid response line that an error message quotes.
const QUOTED_MAX: usize = 200;
pub(super) const TOO_LONG: &str = "the adapter wrote a line that is too long";

/// A request to an adapter, without its id.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub enum AdapterRequest {
    /// Connect to a node, as a new client.
    Open {
        /// The client's number.
        process: u64,
        /// The node's name.
        node: String,
        /// The address of the node, as `host:port`.
        addr: String,
        /// The host of that address.
        host: String,
        /// The port of that address.
        port: u16,
        /// The timeout of an operation, in milliseconds. An operation that times out must return
        /// `info`.
        timeout_ms: u64,
    },
    /// Perform an operation.
    Invoke {
        /// The kind of operation.
        f: String,
        /// The key that the operation acts on; null if the operation has no key.
        key: Option<Scalar>,
        /// The argument of the operation; null if it has none.
        value: Json,
    },
    /// Close the connection.
    Close,
}

impl AdapterRequest {
    /// Builds the `open` request that tells the adapter to connect as the client described by `spec`.
    pub fn open(spec: &ClientSpec) -> Self {
        // Give the adapter a shorter timeout than the harness uses. The adapter then reports a
        // timeout itself, before the harness would have to kill it.
        let timeout_ms = spec.timeout.mul_f64(0.8).as_millis();
        Self::Open {
            process: spec.process,
            node: spec.node.to_string(),
            addr: spec.address.to_string(),
            host: spec.address.ip().to_string(),
            port: spec.address.port(),
            timeout_ms: u64::try_from(timeout_ms).unwrap_or(u64::MAX),
        }
    }

    /// The request for an operation.
    pub fn invoke(operation: &Operation) -> Self {
        Self::Invoke {
            f: operation.kind().name().to_owned(),
            key: operation.key().cloned(),
            value: operation.value().unwrap_or_default(),
        }
    }

    /// Encodes the request as a line with this id.
    ///
    /// # Errors
    /// The request cannot be serialized.
    pub fn line(&self, id: u64) -> serde_json::Result<Vec<u8>> {
        Request::from(self.clone()).line(id)
    }
}

/// A request, with the fields that only some adapters get. Others may reject unknown fields.
#[derive(Debug, Serialize)]
pub(crate) struct Request<'a> {
    #[serde(flatten)]
    plain: AdapterRequest,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    supports: Vec<ClientUse>,
    #[serde(skip_serializing_if = "Option::is_none")]
    process: Option<u64>,
    #[serde(flatten)]
    usage: CallUsage,
    /// What the last answer in this session has returned under that name.
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<&'a Json>,
}

impl From<AdapterRequest> for Request<'_> {
    fn from(plain: AdapterRequest) -> Self {
        Self {
            plain,
            supports: Vec::new(),
            process: None,
            usage: CallUsage::default(),
            session: None,
        }
    }
}

impl<'a> Request<'a> {
    pub(crate) fn open(spec: &ClientSpec, supports: &ClientUses) -> Self {
        Self {
            supports: supports.words().collect(),
            ..AdapterRequest::open(spec).into()
        }
    }

    pub(crate) fn invoke(
        operation: &Operation,
        usage: &CallUsage,
        session: Option<&'a Json>,
    ) -> Self {
        Self {
            usage: usage.requested(),
            session,
            ..AdapterRequest::invoke(operation).into()
        }
    }

    /// Ends one process, and keeps the client.
    pub(crate) fn close_process(process: u64) -> Self {
        Self::from(AdapterRequest::Close).of_process(process)
    }

    pub(crate) fn of_process(self, process: u64) -> Self {
        Self {
            process: Some(process),
            ..self
        }
    }

    pub(crate) fn line(&self, id: u64) -> serde_json::Result<Vec<u8>> {
        #[derive(Serialize)]
        struct NumberedRequest<'a> {
            id: u64,
            #[serde(flatten)]
            request: &'a Request<'a>,
        }
        let mut line = serde_json::to_vec(&NumberedRequest { id, request: self })?;
        line.push(b'\n');
        Ok(line)
    }
}

/// The outcome of a request in the adapter protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AdapterOutcome {
    /// The operation succeeded.
    Ok,
    /// The operation had no effect and never will.
    Fail,
    /// The operation may have had an effect.
    Info,
}

/// A response of an adapter.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdapterResponse {
    /// The id of the request.
    pub id: u64,
    /// The outcome of the request.
    #[serde(rename = "type")]
    pub ending: AdapterOutcome,
    /// The operation's result; `None` if the field is absent. An explicit JSON `null` is `Some`.
    #[serde(default, deserialize_with = "tribunal_results::history::event::given")]
    pub value: Option<Json>,
    /// Why the outcome is not `ok`: a text, or an object with `code` and `text`.
    #[serde(default)]
    pub error: Json,
}

impl AdapterResponse {
    /// Parses a line.
    ///
    /// # Errors
    /// The line is not a valid response. The message describes the expected format.
    pub fn read(line: &[u8]) -> Result<Self, String> {
        let parsed = serde_json::from_slice(line);
        parsed.or_else(|e| Self::read_refusal(line).ok_or(e)).map_err(|e| {
            let text = String::from_utf8_lossy(line);
            let quoted = quote_start(&text, QUOTED_MAX);
            format!(
                "the adapter wrote {quoted:?}, which is not a valid response ({e}); a response is one line \
                 like {{\"id\":1,\"type\":\"ok\"}}, and all other output belongs on standard error"
            )
        })
    }

    /// Parses `{"type": "refused"}`: a failure that is also a result.
    fn read_refusal(line: &[u8]) -> Option<Self> {
        let mut response: Json = serde_json::from_slice(line).ok()?;
        let ending = response.get_mut("type").filter(|it| *it == "refused")?;
        *ending = "fail".into();
        let mut response = Self::deserialize(response).ok()?;
        let answer = response.value.take().unwrap_or(response.error);
        response.error = serde_json::to_value(Reason::refusal(&answer)).ok()?;
        Some(response)
    }

    /// The error code and text of a response that is not `ok`.
    pub fn reason(&self) -> Reason {
        let default_code = match self.ending {
            AdapterOutcome::Info => "unknown",
            _ => "failed",
        };
        match &self.error {
            Json::String(text) => Reason::new(as_error_code(text).unwrap_or(default_code), text),
            Json::Object(fields) => {
                let text = |name| fields.get(name).and_then(Json::as_str);
                Reason::new(
                    text("code").unwrap_or(default_code),
                    text("text").unwrap_or_default(),
                )
            }
            _ => Reason::new(default_code, ""),
        }
    }

    /// Converts this response to the outcome of `operation`.
    pub fn outcome(&self, operation: &Operation) -> Outcome {
        match self.ending {
            // The protocol lets an adapter answer `fail` only if the operation had no effect;
            // `tribunal adapter test` checks this.
            AdapterOutcome::Fail => Outcome::Fail(self.reason()),
            AdapterOutcome::Info => unknown(operation, self.reason()),
            AdapterOutcome::Ok => {
                operation.read_reply(self.value.clone(), ReplySource::Acknowledged)
            }
        }
    }
}

/// A response, with the fields that only some adapters return.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) plain: AdapterResponse,
    pub(crate) is_cancelled: bool,
    session: Option<Json>,
}

impl Response {
    /// See [`AdapterResponse::read`].
    pub(crate) fn read(line: &[u8]) -> Result<Self, String> {
        let plain = AdapterResponse::read(line).map(|plain| Self {
            plain,
            is_cancelled: false,
            session: None,
        });
        plain.or_else(|error| Self::read_extended(line).ok_or(error))
    }

    fn read_extended(line: &[u8]) -> Option<Self> {
        let mut fields: serde_json::Map<String, Json> = serde_json::from_slice(line).ok()?;
        Some(Self {
            is_cancelled: (fields.remove("cancelled")).map_or(Some(false), |it| it.as_bool())?,
            session: fields.remove("session"),
            plain: AdapterResponse::read(&serde_json::to_vec(&fields).ok()?).ok()?,
        })
    }

    /// Also updates the call's usage, and the state of its session.
    pub(crate) fn into_outcome(
        self,
        operation: &Operation,
        usage: &mut CallUsage,
        session: &mut Option<Json>,
    ) -> Outcome {
        usage.is_cancelled = self.is_cancelled && usage.cancel.is_some();
        *session = self.session.or_else(|| session.take());
        self.plain.outcome(operation)
    }
}

/// Whether the line is blank, or is the greeting that the Python assertion SDK prints on standard
/// output.
pub(super) fn is_sdk_greeting(line: &[u8]) -> bool {
    let line = line.trim_ascii();
    line.is_empty() || line.starts_with(b"Assertion output will be sent to: ")
}

/// Returns the text if it is one short word, which can serve as an error code.
fn as_error_code(text: &str) -> Option<&str> {
    let is_code_char = |c: char| c.is_ascii_alphanumeric() || c == '-';
    (!text.is_empty() && text.len() <= 40 && text.chars().all(is_code_char)).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::table_rows;
    use crate::target::{example_operation, outcome_matches};

    #[test]
    fn requests_are_lines_with_their_number() {
        let (read, write) = (
            example_operation("read k1"),
            example_operation("write k1 5"),
        );
        let line = |request: AdapterRequest| String::from_utf8(request.line(7).unwrap()).unwrap();
        assert_eq!(
            line(AdapterRequest::invoke(&write)),
            "{\"id\":7,\"type\":\"invoke\",\"f\":\"write\",\"key\":\"k1\",\"value\":5}\n"
        );
        assert_eq!(
            line(AdapterRequest::invoke(&read)),
            "{\"id\":7,\"type\":\"invoke\",\"f\":\"read\",\"key\":\"k1\",\"value\":null}\n"
        );
        assert_eq!(
            line(AdapterRequest::Close),
            "{\"id\":7,\"type\":\"close\"}\n"
        );
        let spec = ClientSpec {
            process: 3,
            node: "n1".into(),
            address: ([127, 0, 0, 1], 80).into(),
            nodes: [].into(),
            timeout: std::time::Duration::from_secs(1),
        };
        assert_eq!(
            line(AdapterRequest::open(&spec)),
            "{\"id\":7,\"type\":\"open\",\"process\":3,\"node\":\"n1\",\"addr\":\"127.0.0.1:80\",\
             \"host\":\"127.0.0.1\",\"port\":80,\"timeout_ms\":800}\n"
        );
    }

    #[test]
    fn answers_say_how_an_operation_ended_and_why() {
        let table = r#"
            read k1 | "ok","value":5 | ok 5
            read k1 | "ok","value":null | ok nothing
            read k1 | "ok","value":{"no":"value"} | fail bad-answer
            read k1 | "info","error":"timeout" | fail timeout
            write k1 5 | "info","error":"timeout" | info timeout
            write k1 5 | "ok" | ok
            write k1 5 | "fail","error":{"code":"precondition-failed","text":"was 4"} | fail precondition-failed: was 4
            write k1 5 | "fail","error":"it was 4" | fail failed: it was 4
            members s1 | "ok","value":null | ok []
            members s1 | "ok" | fail bad-answer"#;
        for [operation, response, expected] in table_rows(table) {
            let line = format!(r#"{{"id":1,"type":{response}}}"#);
            let answer = AdapterResponse::read(line.as_bytes()).unwrap();
            let outcome = answer.outcome(&example_operation(operation));
            assert!(outcome_matches(&outcome, expected), "{line}: {outcome:?}");
        }
    }

    #[test]
    fn an_invalid_response_is_reported_with_advice() {
        for line in [
            "connected!",
            "{}",
            r#"{"id":1,"type":"maybe"}"#,
            "",
            r#"{"id":1,"type":"ok","val":1}"#,
        ] {
            let error = AdapterResponse::read(line.as_bytes()).unwrap_err();
            assert!(error.contains("standard error"), "{error}");
        }
    }
}
