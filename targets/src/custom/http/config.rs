//! The options of `client.http`, and their validation.

use std::collections::BTreeMap;
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value as Json;
use tribunal_results::operation::reply::{ReplyShape, ReplySource};
use tribunal_results::options::OptionError;
use tribunal_results::{Operation, OperationKind, Outcome, template};

use super::fill::{self, TemplateScope};
use super::resource_config::ResourceConfig;
use super::response_list::ResponseList;
use super::tls::HttpTls;

/// The error if this build has no HTTP client.
pub(crate) const NO_HTTP: &str = "this build has no HTTP client; build with the feature `http`";

pub(crate) fn check_json_pointer(pointer: &str) -> Result<(), String> {
    match pointer.is_empty() || pointer.starts_with('/') {
        true => Ok(()),
        false => Err("a JSON pointer must be empty or start with /, such as /kv/value".into()),
    }
}

pub(super) type HeaderTemplates = BTreeMap<String, String>;

/// Any method, such as `PROPFIND`.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
pub(super) struct MethodName(pub(super) String);

impl TryFrom<String> for MethodName {
    type Error = &'static str;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        let is_allowed = |c: char| matches!(c, 'A'..='Z' | '0'..='9' | '-' | '_');
        if name.is_empty() || !name.chars().all(is_allowed) {
            Err("a method is one word in upper case, such as GET, POST or PROPFIND")
        } else if name == "CONNECT" {
            Err("CONNECT opens a tunnel, which needs an adapter")
        } else {
            Ok(Self(name))
        }
    }
}

/// One request of a login.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LoginRequest {
    /// The HTTP method, such as `GET` or `POST`.
    pub(super) method: MethodName,
    /// The path and query. They may contain variables.
    pub(super) path: String,
    /// The request body. It may contain variables.
    pub(super) body: Option<String>,
    /// Headers of this request.
    #[serde(default)]
    pub(super) headers: HeaderTemplates,
    /// Statuses that mean success; by default 200 to 399, unless a redirect asks to repeat the request.
    pub(super) ok: Option<Vec<u16>>,
}

/// The request for one kind of operation, and how to interpret the answer.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RequestConfig {
    /// The HTTP method, such as `GET` or `POST`.
    pub(super) method: MethodName,
    /// The path and query. They may contain variables.
    pub(super) path: String,
    /// The request body. It may contain variables.
    pub(super) body: Option<String>,
    /// Statuses that mean success.
    #[serde(default = "default_ok_statuses")]
    pub(super) ok: Vec<u16>,
    /// Responses that mean success without a value: the result is null. Each is a status, or a body
    /// such as `{ at: /value, is: "" }`. For `cas` and the operations of locks, an error status or a
    /// body here is a refusal.
    #[serde(default)]
    pub(super) absent: ResponseList,
    /// Statuses and bodies that guarantee that the operation had no effect. Unlisted statuses are
    /// indeterminate.
    #[serde(default)]
    pub(super) fail: ResponseList,
    /// Statuses and bodies that mean that the object's state did not allow the operation: a `cas` found
    /// another value, or a lock is taken or not held. Checkers verify that of a `cas`, and of a lease.
    #[serde(default)]
    pub(super) refused: ResponseList,
    /// Statuses and bodies of errors after which the operation may or may not take effect, such as
    /// `{ contains: timed out }`.
    #[serde(default)]
    pub(super) info: ResponseList,
    /// A JSON pointer to the value in the answer's body, such as `/value` or `/{{key}}`; `""` is the
    /// whole body, which reads return by default. For an update, `true` or `false` there says whether
    /// it took effect.
    pub(super) value: Option<String>,
    /// A fixed result to report when the operation succeeds, for results that the response body
    /// does not contain, such as the lease duration of a lock. A string in it may be a variable of the
    /// response, such as `{{header.Location}}`.
    pub(super) answer: Option<Json>,
    /// Headers of this request. They replace the common ones of the same name.
    #[serde(default)]
    pub(super) headers: HeaderTemplates,
    /// The path of the next page of a list, with variables of the response.
    pub(super) next: Option<String>,
}

pub(super) fn default_ok_statuses() -> Vec<u16> {
    vec![200, 201, 204]
}

/// The description of a system's HTTP interface in a suite.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct HttpConfig {
    /// Headers of every request, with variables.
    pub(super) headers: HeaderTemplates,
    /// The request for each operation, by the name of its kind, or by that of a custom operation.
    pub(super) operations: BTreeMap<String, RequestConfig>,
    /// The kind of resource that the workload `resource` tests.
    pub(super) resource: Option<ResourceConfig>,
    /// If present, requests use HTTPS.
    #[serde(deserialize_with = "deserialize_tls")]
    pub(crate) tls: Option<HttpTls>,
    /// The requests before a client's first operation. Without this option, clients keep no cookies.
    #[serde(deserialize_with = "deserialize_login")]
    #[schemars(schema_with = "login_schema")]
    pub(super) login: Option<Vec<LoginRequest>>,
}

/// Deserializes a `tls:` key without a value as `tls: {}`, so that it enables HTTPS instead of
/// silently selecting plain HTTP.
pub(super) fn deserialize_tls<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<HttpTls>, D::Error> {
    Ok(Some(Option::deserialize(deserializer)?.unwrap_or_default()))
}

/// Accepts one request or a list. An untagged enum would lose the path of an error.
fn deserialize_login<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<LoginRequest>>, D::Error> {
    struct LoginVisitor;

    impl<'de> Visitor<'de> for LoginVisitor {
        type Value = Vec<LoginRequest>;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str("a request, or a list of requests")
        }

        fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
            Ok(vec![Deserialize::deserialize(MapAccessDeserializer::new(
                map,
            ))?])
        }

        fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Self::Value, A::Error> {
            Deserialize::deserialize(SeqAccessDeserializer::new(list))
        }
    }

    deserializer.deserialize_any(LoginVisitor).map(Some)
}

fn login_schema(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({ "anyOf": [generator.subschema_for::<LoginRequest>(), generator.subschema_for::<Vec<LoginRequest>>()] })
}

impl HttpConfig {
    /// The kinds of operations for which a request is defined.
    pub(crate) fn kinds(&self) -> Vec<OperationKind> {
        let names = self.operations.keys();
        names
            .filter_map(|name| OperationKind::from_name(name))
            .collect()
    }

    /// The path and text of each template that is filled in after the login.
    pub(super) fn operation_templates(&self) -> Vec<(String, &str)> {
        let mut templates = Vec::from_iter(header_templates("", &self.headers));
        for (name, call) in &self.operations {
            let prefix = format!("operations.{name}.");
            templates.push((format!("{prefix}path"), &call.path));
            templates.extend(
                call.body
                    .as_deref()
                    .map(|body| (format!("{prefix}body"), body)),
            );
            templates.extend(header_templates(&prefix, &call.headers));
        }
        templates.extend(self.resource.iter().flat_map(ResourceConfig::templates));
        templates
    }

    /// All templates, including those of the login and of further pages.
    pub(super) fn all_templates(&self) -> impl Iterator<Item = &str> {
        let login = self.login.iter().flatten();
        let login =
            login.flat_map(|step| step.headers.values().chain(&step.body).chain([&step.path]));
        let operations = self.operation_templates().into_iter().map(|(_, text)| text);
        let pages = self.operations.values().flat_map(|call| &call.next);
        operations.chain(login.chain(pages).map(String::as_str))
    }

    pub(crate) fn check(&self) -> Result<(), OptionError> {
        self.check_requests()?;
        let at = |path: String| move |text: String| OptionError::new(path, text);
        for (path, text) in self.operation_templates() {
            let of_login = template::variables(text).find(|name| fill::is_from_login(name));
            match of_login.filter(|_| self.login.is_none()) {
                Some(name) => Err(format!(
                    "`{{{{{name}}}}}` needs the option `login` beside `operations`"
                )),
                None => fill::check(text),
            }
            .map_err(at(path))?;
        }
        for (name, call) in &self.operations {
            let Some(next) = &call.next else { continue };
            if !template::variables(next).any(fill::is_from_response) {
                Err("use a part of the response, such as \"/items?after={{body.next}}\", \"{{body.next}}\" or \"{{header.Link}}\"".into())
            } else if call.answer.is_some() {
                Err("give either `answer` or `next`, not both".into())
            } else {
                TemplateScope::NextPage.check_path(next)
            }
            .map_err(at(format!("operations.{name}.next")))?;
        }
        for (index, request) in self.login.iter().flatten().enumerate() {
            let (prefix, scope) = (format!("login[{index}]."), TemplateScope::Login);
            scope
                .check_path(&request.path)
                .map_err(at(format!("{prefix}path")))?;
            let body = request
                .body
                .as_deref()
                .map(|body| (format!("{prefix}body"), body));
            for (path, text) in header_templates(&prefix, &request.headers).chain(body) {
                scope.check_template(text).map_err(at(path))?;
            }
        }
        Ok(())
    }

    /// Checks each request by itself, and that this build includes an HTTP client.
    pub(super) fn check_requests(&self) -> Result<(), OptionError> {
        if !cfg!(feature = "http") {
            return Err(OptionError::new("", NO_HTTP));
        }
        if let Some(resource) = &self.resource {
            resource.check()?;
            if !self.operations.is_empty() {
                return Err(OptionError::new(
                    "resource",
                    "give either `operations` or `resource`, not both",
                ));
            }
        } else if self.operations.is_empty() {
            return Err(OptionError::new(
                "operations",
                "define at least one operation, or `resource`",
            ));
        }
        for (name, value) in &self.headers {
            fill::check(value)
                .map_err(|reason| OptionError::new(format!("headers.{name}"), reason))?;
        }
        for (kind, call) in &self.operations {
            let path_of = |field: &str| format!("operations.{kind}.{field}");
            let refuse = |field: &str, reason: String| OptionError::new(path_of(field), reason);
            TemplateScope::Operation
                .check_path(&call.path)
                .map_err(|reason| refuse("path", reason))?;
            fill::check(call.body.as_deref().unwrap_or_default())
                .map_err(|reason| refuse("body", reason))?;
            call.check_pointers()
                .map_err(|(field, reason)| refuse(field, reason))?;
            call.check_answer(kind)
                .map_err(|reason| refuse("answer", reason))?;
            call.check_statuses(kind)
                .map_err(|(field, reason)| refuse(field, reason))?;
        }
        Ok(())
    }
}

/// `None` for a custom operation.
fn reply_shape(name: &str) -> Option<ReplyShape> {
    OperationKind::from_name(name).map(ReplyShape::of)
}

impl RequestConfig {
    /// The lists that give responses another meaning than success, with their names.
    pub(super) const fn response_lists(&self) -> [(&'static str, &ResponseList); 4] {
        [
            ("absent", &self.absent),
            ("fail", &self.fail),
            ("refused", &self.refused),
            ("info", &self.info),
        ]
    }

    /// Returns the first option with an invalid JSON pointer, and the reason.
    fn check_pointers(&self) -> Result<(), (&'static str, String)> {
        let check = |field: &'static str, pointer: &str| {
            check_json_pointer(pointer)
                .and_then(|()| fill::check_pointer_variables(pointer))
                .map_err(|reason| (field, reason))
        };
        for (field, list) in self.response_lists() {
            for pointer in list.bodies().map(|rule| rule.pattern.pointer()) {
                check(field, pointer)?;
                if let Some((list, _)) = pointer.split_once("/*") {
                    return Err((
                        field,
                        format!("`*` works only in `value`; name the list itself: \"{list}\""),
                    ));
                }
            }
        }
        check("value", self.value.as_deref().unwrap_or_default())
    }

    /// Returns the first invalid list of statuses, and the reason.
    fn check_statuses(&self, kind: &str) -> Result<(), (&'static str, String)> {
        let [_, errors @ ..] = self.response_lists();
        for (field, list) in errors {
            if let Some(status) = list.statuses().find(|status| self.ok.contains(status)) {
                return Err((
                    field,
                    format!("status {status} is listed in both `ok` and `{field}`"),
                ));
            }
        }
        if !self.refused.is_empty() && reply_shape(kind).is_some_and(|it| !it.is_refusable()) {
            return Err((
                "refused",
                format!("`{kind}` has no precondition; list these responses in `fail`"),
            ));
        }
        Ok(())
    }

    /// Checks that the fixed result in the option `answer` is valid for operations of this kind.
    pub(super) fn check_answer(&self, kind: &str) -> Result<(), String> {
        let Some(answer) = &self.answer else {
            return Ok(());
        };
        if self.value.is_some() && !reply_shape(kind).is_some_and(ReplyShape::is_refusable) {
            return Err("give either `answer` or `value`, not both".into());
        }
        if answer.to_string().contains("{{") {
            return fill::visit_strings(&mut answer.clone(), &mut |value| {
                let text = value.as_str().unwrap_or_default();
                match !text.contains("{{") || fill::sole_variable(text).is_some_and(fill::is_from_response) {
                    true => Ok(()),
                    false => Err("the variables here are header.NAME, body and body.FIELD, each as a whole string".into()),
                }
            });
        }
        // For some operations, the form of the answer depends on the argument.
        let operation = OperationKind::from_name(kind)
            .and_then(|kind| Operation::parse(kind, Some("k".into()), None).ok());
        let outcome =
            operation.map(|it| it.read_reply(Some(answer.clone()), ReplySource::Acknowledged));
        match outcome.as_ref().and_then(Outcome::reason) {
            Some(reason) => Err(reason.to_string()),
            None => Ok(()),
        }
    }
}

fn header_templates<'a>(
    prefix: &str,
    headers: &'a HeaderTemplates,
) -> impl Iterator<Item = (String, &'a str)> {
    headers
        .iter()
        .map(move |(name, text)| (format!("{prefix}headers.{name}"), text.as_str()))
}
