//! Request templates with the variables of an operation: `/kv/{{key}}`, `{"v":{{json:value}}}`.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value as Json;
use tribunal_results::Operation;
use tribunal_results::template::{self, TemplateError};

/// The list of template variables that error messages show.
const KNOWN: &str = "key, value, from and to (of a cas), value.FIELD (of a value with fields), \
    args and args.NAME (of your own operations), process; prefix a name with json: to get its value as JSON";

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
        render_template(text, |name| self.lookup_variable(name))
    }

    /// Fills in the variables of a path. Values are percent-encoded, so that they cannot change its
    /// structure.
    ///
    /// # Errors
    /// A variable that the operation does not have.
    pub fn path(&self, text: &str) -> Result<String, String> {
        let value = |name: &str| {
            self.lookup_variable(name)
                .map(|value| percent_encode(&value))
        };
        render_template(text, value)
    }

    /// Fills in the variables of a header. Returns `None` if it uses an argument that the operation
    /// does not have, or that is null: the header then does not apply to this operation.
    pub(super) fn header(&self, text: &str) -> Result<Option<String>, String> {
        let is_missing = |name: &str| {
            let name = name.strip_prefix("json:").unwrap_or(name).trim();
            name.starts_with("args.") && self.find_argument(name).is_none_or(Json::is_null)
        };
        match template::render(text, |name| (!is_missing(name)).then(String::new)) {
            Err(TemplateError::UnknownVariable(_)) => Ok(None),
            _ => self.body(text).map(Some),
        }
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

    fn lookup_variable(&self, name: &str) -> Option<String> {
        let (is_json, name) = match name.strip_prefix("json:") {
            Some(name) => (true, name.trim()),
            None => (false, name),
        };
        let argument = self.operation.value();
        let value = match name {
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
        };
        Some(match value {
            Json::String(text) if !is_json => text,
            other => other.to_string(),
        })
    }
}

/// Checks that all variables of a text exist.
///
/// # Errors
/// The first unknown variable, with a list of the valid ones.
pub fn check(text: &str) -> Result<(), String> {
    let known = |name: &str| {
        let name = name.strip_prefix("json:").unwrap_or(name).trim();
        let is_known = ["key", "value", "from", "to", "args", "process"].contains(&name);
        (is_known || name.starts_with("value.") || name.starts_with("args.")).then(String::new)
    };
    render_template(text, known).map(drop)
}

fn render_template(text: &str, lookup: impl Fn(&str) -> Option<String>) -> Result<String, String> {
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
