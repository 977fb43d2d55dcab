//! The values of all variables: those of the operation, the login and a response.

use hyper::header::{self, HeaderMap};
use percent_encoding::percent_decode_str;
use serde_json::Value as Json;
use tribunal_results::text::unquoted;
use tribunal_results::{Operation, template};
use url::{Position, Url};

use super::connection::HttpResponse;
use super::fill::{self, OperationVariables};
use crate::target::LoginState;

/// The base of relative URLs, and the host of all cookies. Requests always go to the client's node,
/// since another connection would bypass the faults and take the credentials along.
const ORIGIN: &str = "https://node.invalid";

/// Resolves a URL or relative reference against the path of a request.
pub(super) fn resolve_url(path: &str, reference: &str) -> Option<Url> {
    Url::parse(&format!("{ORIGIN}{path}"))
        .ok()?
        .join(reference)
        .ok()
}

fn resolve_path(path: &str, reference: &str) -> Option<String> {
    Some(resolve_url(path, reference)?[Position::BeforePath..Position::AfterQuery].to_owned())
}

/// A response, with the path of its request.
pub(super) struct ResponseVariables<'a> {
    pub(super) path: &'a str,
    pub(super) headers: &'a HeaderMap,
    pub(super) body: Json,
}

impl<'a> ResponseVariables<'a> {
    pub(super) fn new(path: &'a str, response: &'a HttpResponse) -> Self {
        Self {
            path,
            headers: &response.headers,
            body: parse_body(&response.body),
        }
    }

    pub(super) fn find_value(&self, variable: &str) -> Option<Json> {
        let Some(name) = variable.strip_prefix("header.") else {
            return find_field(&self.body, variable).cloned();
        };
        let values = self.headers.get_all(name).iter();
        let values = Vec::from_iter(values.map(|value| String::from_utf8_lossy(value.as_bytes())));
        let text = (!values.is_empty()).then(|| values.join(", "))?;
        if header::LOCATION == name {
            resolve_path(self.path, &text).map(Json::from)
        } else if header::LINK == name {
            find_next_link(&text).map(Json::from)
        } else {
            Some(text.into())
        }
    }

    /// Replaces each string of the option `answer` that is a variable with its value.
    pub(super) fn fill_answer(&self, answer: &mut Json) -> Result<(), String> {
        fill::visit_strings(answer, &mut |value| {
            if let Some(name) = value.as_str().and_then(fill::sole_variable) {
                let found = self.find_value(fill::plain_name(name));
                *value = found.ok_or_else(|| format!("the response has no {name}"))?;
            }
            Ok(())
        })
    }
}

/// A body as JSON, or else as text.
pub(super) fn parse_body(body: &[u8]) -> Json {
    match String::from_utf8_lossy(body).trim() {
        "" => Json::Null,
        text => serde_json::from_str(text).unwrap_or_else(|_| text.into()),
    }
}

/// The value at a JSON pointer, in which `*` stands for each item of a list or value of an object, and
/// a final `*~` for each key. `None` if an item lacks the value.
pub(super) fn select_value(document: &Json, pointer: &str) -> Option<Json> {
    if let Some(value) = document.pointer(pointer) {
        return Some(value.clone());
    }
    let (list, rest) = pointer.split_once("/*")?;
    match document.pointer(list)? {
        Json::Array(items) => items.iter().map(|item| select_value(item, rest)).collect(),
        Json::Object(fields) if rest == "~" => Some(fields.keys().cloned().collect()),
        Json::Object(fields) => fields
            .values()
            .map(|item| select_value(item, rest))
            .collect(),
        Json::Null => Some(Json::Null),
        _ => None,
    }
}

/// The part of `root` that a variable such as `body.links.next` names.
pub(super) fn find_field<'a>(root: &'a Json, variable: &str) -> Option<&'a Json> {
    let Some((_, path)) = variable.split_once('.') else {
        return Some(root);
    };
    // A name may contain dots itself, as `@odata.nextLink` does.
    root.get(path)
        .or_else(|| root.pointer(&format!("/{}", path.replace('.', "/"))))
}

/// The target of the link with the relation `next` (RFC 8288).
fn find_next_link(mut header: &str) -> Option<&str> {
    loop {
        let (target, rest) = header.split_once('<')?.1.split_once('>')?;
        let (mut is_quoted, mut is_escaped) = (false, false);
        let is_separator = |c: char| {
            is_quoted ^= c == '"' && !is_escaped;
            is_escaped = c == '\\' && !is_escaped;
            !is_quoted && (c == ';' || c == ',')
        };
        header = rest;
        for parameter in rest.split_inclusive(is_separator) {
            header = &header[parameter.len()..];
            let (name, value) = parameter.split_once('=').unwrap_or_default();
            let mut words = value.split([' ', '\t', '"', ';', ',']);
            if name.trim().eq_ignore_ascii_case("rel")
                && words.any(|word| word.eq_ignore_ascii_case("next"))
            {
                return Some(target);
            } else if parameter.ends_with(',') {
                break;
            }
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct RequestVariables<'a> {
    /// `None` during the login.
    pub(super) operation: Option<&'a Operation>,
    pub(super) process: u64,
    pub(super) login: &'a LoginState,
    /// The previous page.
    pub(super) response: Option<&'a ResponseVariables<'a>>,
}

impl RequestVariables<'_> {
    fn find_value(&self, name: &str) -> Option<Json> {
        if let Some(wanted) = name.strip_prefix("cookie.") {
            let mut cookies = self.login.cookies.iter_unexpired();
            let value = cookies.find(|cookie| cookie.name() == wanted)?.value();
            // Scripts in browsers decode a cookie before they copy it.
            Some(percent_decode_str(value).decode_utf8_lossy().into())
        } else if fill::is_from_login(name) {
            find_field(&self.login.fields, name).cloned()
        } else if fill::is_from_response(name) {
            self.response?.find_value(name)
        } else if name == "process" {
            Some(self.process.into())
        } else {
            OperationVariables {
                operation: self.operation?,
                process: self.process,
            }
            .find_value(name)
        }
    }

    pub(super) fn fill_body(&self, text: &str) -> Result<String, String> {
        fill::render_values(text, |name| self.find_value(name), str::to_owned)
    }

    /// Values are percent-encoded. A single variable holds the whole form, as text or as an object.
    pub(super) fn fill_form(&self, text: &str) -> Result<String, String> {
        // `curl -d` sends JSON and XML with this content type, too.
        if text
            .split_once('=')
            .is_some_and(|(name, _)| !name.contains(['"', '<']))
        {
            return fill::render_values(text, |name| self.find_value(name), fill::percent_encode);
        }
        let name = fill::sole_variable(text).filter(|name| !name.starts_with("json:"));
        let Some(Json::Object(fields)) = name.and_then(|name| self.find_value(name)) else {
            return self.fill_body(text);
        };
        let mut form = url::form_urlencoded::Serializer::new(String::new());
        for (name, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
            for item in value
                .as_array()
                .map_or(std::slice::from_ref(value), Vec::as_slice)
            {
                form.append_pair(name, &unquoted(item));
            }
        }
        Ok(form.finish())
    }

    /// Values are percent-encoded, unless a single variable holds the whole URL.
    pub(super) fn fill_path(&self, text: &str) -> Result<String, String> {
        let Some(name) = fill::sole_variable(text) else {
            return fill::render_values(text, |name| self.find_value(name), fill::percent_encode);
        };
        let (base, url) = (
            self.response.map_or("/", |response| response.path),
            self.fill_body(text)?,
        );
        let path = resolve_path(base, &url).filter(|_| url.contains(['/', '?']));
        path.ok_or_else(|| format!("{name} is {url}, which is neither a URL nor a path"))
    }

    /// `None` if the header does not apply: it uses an argument, a cookie or a field of the login
    /// that is absent or null.
    pub(super) fn fill_header(&self, text: &str) -> Result<Option<String>, String> {
        let is_missing = |name: &str| {
            let is_optional =
                name.starts_with("args.") || fill::is_from_login(name) || self.operation.is_none();
            is_optional && self.find_value(name).is_none_or(|value| value.is_null())
        };
        match template::variables(text)
            .map(fill::plain_name)
            .any(is_missing)
        {
            true => Ok(None),
            false => self.fill_body(text).map(Some),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_link_is_found_among_others() {
        for (header, next) in [
            (r#"</a?x=1,2;3>; rel="next""#, Some("/a?x=1,2;3")),
            (
                "</a>; rel=prev, </b>;REL = Next, </c>; rel=last",
                Some("/b"),
            ),
            (
                r#"</a>; title="\", <x>; rel=next", </b>; rel="last next""#,
                Some("/b"),
            ),
            (r#"</next>; rel="next-archive"; title=next"#, None),
            ("", None),
        ] {
            assert_eq!(find_next_link(header), next, "{header}");
        }
    }
}
