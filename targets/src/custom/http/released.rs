//! The public types of the HTTP options. They cannot gain fields, so they are converted from and to
//! [`HttpConfig`], which all other code uses.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value as Json;
use tribunal_results::OperationKind;
use tribunal_results::options::OptionError;

use super::config::{HttpConfig, MethodName, RequestConfig, default_ok_statuses, deserialize_tls};
use super::tls::HttpTls;

/// The common HTTP methods. Suites can use others, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
#[expect(
    missing_docs,
    reason = "the variants need no docs: they are named after HTTP methods"
)]
pub enum HttpMethod {
    Get,
    Put,
    Post,
    Patch,
    Delete,
    Head,
}

impl HttpMethod {
    /// The name of the method in a request.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Put => "PUT",
            Self::Post => "POST",
            Self::Patch => "PATCH",
            Self::Delete => "DELETE",
            Self::Head => "HEAD",
        }
    }
}

/// The request for one kind of operation, and how to interpret the answer.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HttpOperation {
    /// The method.
    pub method: HttpMethod,
    /// Path and query, with variables.
    pub path: String,
    /// The body, with variables; none if absent.
    pub body: Option<String>,
    /// Statuses that mean success.
    #[serde(default = "default_ok_statuses")]
    pub ok: Vec<u16>,
    /// Statuses that mean success without a value: the result is null. For `release` and `renew`,
    /// they mean that the client does not hold the lock.
    #[serde(default)]
    pub absent: Vec<u16>,
    /// Statuses that guarantee that the operation had no effect. Unlisted ones are indeterminate.
    #[serde(default)]
    pub fail: Vec<u16>,
    /// A JSON pointer to the value in the answer's body; `""` is the whole body.
    pub value: Option<String>,
    /// A fixed result to report when the operation succeeds, for results that the response body
    /// does not contain, such as the lease duration of a lock. A string in it may be a variable of the
    /// response, such as `{{header.Location}}`.
    pub answer: Option<Json>,
}

/// The description of a system's HTTP interface in a suite.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HttpApi {
    /// Headers of every request, with variables.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// The request for each operation, by the name of its kind, or by that of a custom operation.
    pub operations: BTreeMap<String, HttpOperation>,
    /// If present, requests use HTTPS.
    #[serde(default, deserialize_with = "deserialize_tls")]
    pub tls: Option<HttpTls>,
}

impl HttpApi {
    /// The kinds of operations for which a request is defined.
    pub fn kinds(&self) -> Vec<OperationKind> {
        HttpConfig::from(self.clone()).kinds()
    }

    /// Validates this HTTP interface description, and checks that this build includes an HTTP client.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    pub fn check(&self) -> Result<(), OptionError> {
        HttpConfig::from(self.clone()).check_requests()
    }
}

impl From<HttpApi> for HttpConfig {
    fn from(api: HttpApi) -> Self {
        let convert = |(name, call): (String, HttpOperation)| {
            let HttpOperation {
                method,
                path,
                body,
                ok,
                absent,
                fail,
                value,
                answer,
            } = call;
            let (method, headers) = (MethodName(method.name().into()), BTreeMap::new());
            (
                name,
                RequestConfig {
                    method,
                    path,
                    body,
                    ok,
                    absent,
                    fail,
                    value,
                    answer,
                    headers,
                    next: None,
                    refused: Vec::new(),
                },
            )
        };
        Self {
            headers: api.headers,
            operations: api.operations.into_iter().map(convert).collect(),
            tls: api.tls,
            ..Self::default()
        }
    }
}

impl From<HttpConfig> for HttpApi {
    fn from(config: HttpConfig) -> Self {
        let convert = |(name, call): (String, RequestConfig)| {
            let RequestConfig {
                method,
                path,
                body,
                ok,
                absent,
                mut fail,
                refused,
                value,
                answer,
                ..
            } = call;
            fail.extend(refused);
            // Of the common methods, POST promises the least.
            let method = HttpMethod::deserialize(Json::from(method.0)).unwrap_or(HttpMethod::Post);
            (
                name,
                HttpOperation {
                    method,
                    path,
                    body,
                    ok,
                    absent,
                    fail,
                    value,
                    answer,
                },
            )
        };
        Self {
            headers: config.headers,
            operations: config.operations.into_iter().map(convert).collect(),
            tls: config.tls,
        }
    }
}
