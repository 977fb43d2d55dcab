//! The options of `client.http.resource`.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value as Json;
use tribunal_results::operation::resource::ResourceOperation;
use tribunal_results::options::OptionError;
use tribunal_results::template;

use super::fill::{is_from_login, plain_name};

pub(super) const ID: &str = "{{args.id}}";
pub(super) const VALUE: &str = "{{args.value}}";

/// Text with the variables `{{id}}` and `{{value}}`. A mapping or list stands for its JSON.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(try_from = "Json")]
pub(super) struct ResourceTemplate(pub(super) String);

impl TryFrom<Json> for ResourceTemplate {
    type Error = String;

    fn try_from(value: Json) -> Result<Self, String> {
        let text = value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned);
        let translate = |variable: &str| match plain_name(variable) {
            name @ ("id" | "value") => Some(variable.replace(name, &format!("args.{name}"))),
            _ => is_from_login(variable).then(|| variable.to_owned()),
        };
        template::render(&text, |variable| {
            Some(format!("{{{{{}}}}}", translate(variable)?))
        })
        .map(|text| Self(text.replace("{{json:args.value}}", VALUE)))
        .map_err(|error| format!("{error}; the variables are: id, value, login.FIELD, cookie.NAME"))
    }
}

/// One kind of resource of a web application.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ResourceConfig {
    /// Where a resource is created: with PUT if the path has `{{id}}`, and otherwise with POST.
    #[schemars(with = "String")]
    pub(super) path: ResourceTemplate,
    /// A valid body, with `{{value}}` in one field that can hold a number of nine digits.
    pub(super) body: ResourceTemplate,
    /// The body of an update, if it differs.
    pub(super) update_body: Option<ResourceTemplate>,
    /// The path of one resource, with `{{id}}`. The default is the `Location` of a POST, or the id below `path`.
    #[schemars(with = "Option<String>")]
    pub(super) item: Option<ResourceTemplate>,
    /// The path of the list. The default is `path` without the id.
    #[schemars(with = "Option<String>")]
    pub(super) list: Option<ResourceTemplate>,
    /// Whether a POST that is repeated with the same `Idempotency-Key` must create only one resource.
    #[serde(default)]
    pub(super) idempotency_key: bool,
    /// Operations that are not tested.
    #[serde(default)]
    pub(super) except: Vec<ResourceOperation>,
    /// Operations that the server must support. Others are tested only if it does.
    #[serde(default)]
    pub(super) require: Vec<ResourceOperation>,
}

impl ResourceConfig {
    /// The operation that creates a resource.
    pub(super) fn creation(&self) -> ResourceOperation {
        match self.path.0.contains(ID) {
            true => ResourceOperation::Put,
            false => ResourceOperation::Create,
        }
    }

    /// Each template, with the path of its option.
    pub(super) fn templates(&self) -> impl Iterator<Item = (String, &str)> {
        let all = [
            ("path", Some(&self.path)),
            ("body", Some(&self.body)),
            ("update_body", self.update_body.as_ref()),
            ("item", self.item.as_ref()),
            ("list", self.list.as_ref()),
        ];
        all.into_iter()
            .filter_map(|(name, text)| Some((format!("resource.{name}"), text?.0.as_str())))
    }

    pub(super) fn check(&self) -> Result<(), OptionError> {
        let is_posted = self.creation() == ResourceOperation::Create;
        for (path, text) in self.templates() {
            let message = match path.trim_start_matches("resource.") {
                "path" | "item" | "list" if !text.starts_with('/') => {
                    "the path must start with /; the node supplies the host"
                }
                "path" | "item" | "list" if text.contains(VALUE) => {
                    "`{{value}}` belongs in the body"
                }
                "body" | "update_body" if !text.contains(VALUE) => {
                    "mark one field with `{{value}}`, as in { title: \"{{value}}\" }"
                }
                "body" if is_posted && text.contains("args.id}}") => {
                    "a POST has no `{{id}}` yet; use it in `update_body`, or add it to `path` to create with PUT"
                }
                "item" if !is_posted => "`path` is already that of one resource; remove `item`",
                "item" if !text.contains(ID) => "mark the place of the id with `{{id}}`",
                _ => continue,
            };
            return Err(OptionError::new(path, message));
        }
        if self.idempotency_key && !is_posted {
            return Err(OptionError::new(
                "resource.idempotency_key",
                "this applies to POST, but `path` has `{{id}}`, which means PUT",
            ));
        }
        let essential = [self.creation(), ResourceOperation::Read];
        match essential
            .iter()
            .chain(&self.require)
            .find(|it| self.except.contains(it))
        {
            Some(operation) => Err(OptionError::new(
                "resource.except",
                format!("the test needs `{operation}`"),
            )),
            None => Ok(()),
        }
    }
}
