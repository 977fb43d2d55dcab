//! Request templates with the variables of an operation: `/kv/{{key}}`, `{"v":{{json:value}}}`.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value as Json;
use tribunal_results::Operation;
#[cfg(feature = "http")]
use tribunal_results::operation::body_pattern::escape_step;
use tribunal_results::template::{self, TemplateError};

/// The list of template variables that error messages show.
const KNOWN: &str = "key, value, from and to (of a cas), value.FIELD (of a value with fields), \
    args and args.NAME (of your own operations), process, login.FIELD and cookie.NAME (with `login`); \
    prefix a name with json: to get its value as JSON";

/// The values of the variables for an operation.
#[derive(Clone, Copy, Debug)]
pub struct OperationVariables<'a> {
    /// The operation.
    pub operation: &'a Operation,
    /// The number of the client.
    pub process: u64,
}

impl OperationVariables<'_> {
    /// Fills in the variables of a body.
    ///
    /// # Errors
    /// A variable that the operation does not have.
    pub fn body(&self, text: &str) -> Result<String, String> {
        render_values(text, |name| self.find_value(name), str::to_owned)
    }

    /// Fills in the variables of a path. Values are percent-encoded, so that they cannot change its
    /// structure.
    ///
    /// # Errors
    /// A variable that the operation does not have.
    pub fn path(&self, text: &str) -> Result<String, String> {
        render_values(text, |name| self.find_value(name), percent_encode)
    }

    /// The value of `args` or `args.NAME`.
    fn find_argument(&self, variable: &str) -> Option<&Json> {
        let Operation::Custom { value, .. } = self.operation else {
            return None;
        };
        match variable.strip_prefix("args")? {
            "" => Some(value),
            rest => value.get(rest.strip_prefix('.')?),
        }
    }

    pub(super) fn find_value(&self, name: &str) -> Option<Json> {
        let argument = self.operation.value();
        Some(match name {
            "key" if self.operation.name() == "delete" => self.find_argument("args.key")?.clone(),
            "key" => serde_json::to_value(self.operation.key()?).ok()?,
            "process" => self.process.into(),
            "value" => argument?,
            "from" | "to" => {
                let argument = argument?;
                let index = usize::from(name == "to");
                argument.get(name).or_else(|| argument.get(index))?.clone()
            }
            _ if name.starts_with("args") => self.find_argument(name)?.clone(),
            _ => argument?.get(name.strip_prefix("value.")?)?.clone(),
        })
    }
}

/// Checks that all variables of a text exist.
///
/// # Errors
/// The first unknown variable, with a list of the valid ones.
pub fn check(text: &str) -> Result<(), String> {
    TemplateScope::Operation.check_template(text)
}

/// Fills in the variables of a JSON pointer, such as `/{{key}}`.
#[cfg(feature = "http")]
pub(super) fn fill_pointer(pointer: &str, operation: &Operation) -> Result<String, String> {
    // `check_pointer_variables` refuses the number of the process.
    let variables = OperationVariables {
        operation,
        process: 0,
    };
    render_values(pointer, |name| variables.find_value(name), escape_step)
}

/// Checks that a JSON pointer has only variables of the operation.
pub(super) fn check_pointer_variables(pointer: &str) -> Result<(), String> {
    let is_foreign = |name: &str| plain_name(name) == "process" || is_from_login(name);
    match template::variables(pointer).find(|name| is_foreign(name)) {
        Some(name) => Err(format!(
            "a pointer can use the key and the arguments, but not `{{{{{name}}}}}`"
        )),
        None => check(pointer),
    }
}

/// Where a template stands, which determines its variables.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TemplateScope {
    Login,
    Operation,
    NextPage,
}

impl TemplateScope {
    pub(super) fn check_template(self, text: &str) -> Result<(), String> {
        let is_always_known = |name: &str| plain_name(name) == "process" || is_from_login(name);
        if self == Self::Login
            && let Some(name) = template::variables(text).find(|name| !is_always_known(name))
        {
            return Err(format!(
                "the variable `{{{{{name}}}}}` is not available in `login`; the variables are: process, login.FIELD, cookie.NAME"
            ));
        }
        let known = |name: &str| {
            let is_known = ["key", "value", "from", "to", "args"].contains(&name)
                || name.starts_with("value.")
                || name.starts_with("args.")
                || is_always_known(name)
                || (self == Self::NextPage && is_from_response(name));
            is_known.then_some(Json::Null)
        };
        render_values(text, known, str::to_owned).map(drop)
    }

    pub(super) fn check_path(self, path: &str) -> Result<(), String> {
        self.check_template(path)?;
        // Of the variables, only a field can hold a URL.
        match path.starts_with('/') || sole_variable(path).is_some_and(|name| name.contains('.')) {
            true => Ok(()),
            false => Err(
                "the path must start with /, or be one variable with a URL, such as {{args.url}}"
                    .into(),
            ),
        }
    }
}

/// The name of a variable without `json:`.
pub(super) fn plain_name(variable: &str) -> &str {
    variable.strip_prefix("json:").unwrap_or(variable).trim()
}

pub fn is_from_login(variable: &str) -> bool {
    matches!(
        plain_name(variable).split_once('.'),
        Some(("login" | "cookie", _))
    )
}

pub fn is_from_response(variable: &str) -> bool {
    let name = plain_name(variable);
    name == "body" || matches!(name.split_once('.'), Some(("body" | "header", _)))
}

/// The name of the variable, if the text consists of nothing else.
pub(super) fn sole_variable(text: &str) -> Option<&str> {
    let name = text.strip_prefix("{{")?.strip_suffix("}}")?;
    (!name.contains(['{', '}'])).then(|| name.trim())
}

pub(super) fn visit_strings(
    value: &mut Json,
    visit: &mut impl FnMut(&mut Json) -> Result<(), String>,
) -> Result<(), String> {
    match value {
        Json::String(_) => visit(value),
        Json::Array(items) => items
            .iter_mut()
            .try_for_each(|item| visit_strings(item, visit)),
        Json::Object(fields) => fields
            .values_mut()
            .try_for_each(|field| visit_strings(field, visit)),
        _ => Ok(()),
    }
}

pub(super) fn render_values(
    text: &str,
    find: impl Fn(&str) -> Option<Json>,
    encode: fn(&str) -> String,
) -> Result<String, String> {
    let lookup = |variable: &str| {
        Some(match find(plain_name(variable))? {
            Json::String(text) if !variable.starts_with("json:") => encode(&text),
            other => encode(&other.to_string()),
        })
    };
    template::render(text, lookup).map_err(|error| match error {
        TemplateError::UnknownVariable(name) => {
            format!("the variable `{{{{{name}}}}}` is not available; the variables are: {KNOWN}")
        }
        TemplateError::Unclosed(_) => error.to_string(),
    })
}

/// Percent-encoding of all but unreserved characters (RFC 3986, 2.3).
pub fn percent_encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::example_operation;

    #[test]
    fn variables_are_those_of_the_operation() {
        let operation = example_operation(r#"cas a/b ["x",2]"#);
        let variables = OperationVariables {
            operation: &operation,
            process: 7,
        };
        assert_eq!(
            variables.path("/kv/{{key}}?p={{process}}").unwrap(),
            "/kv/a%2Fb?p=7"
        );
        assert_eq!(variables.body("{{from}} {{ to }}").unwrap(), "x 2");
        assert_eq!(
            variables.body(r#"{"from":{{json:from}}}"#).unwrap(),
            r#"{"from":"x"}"#
        );
        assert_eq!(variables.body("{{json:value}}").unwrap(), r#"["x",2]"#);
        let renew = example_operation(r#"renew a {"token":9}"#);
        let variables = OperationVariables {
            operation: &renew,
            process: 7,
        };
        assert_eq!(variables.body("{{value.token}}").unwrap(), "9");
        assert!(
            variables
                .body("{{from}}")
                .unwrap_err()
                .contains("value.FIELD")
        );
    }
}
