//! Finds the login among recorded requests, and replaces each secret by a variable.

use std::collections::BTreeMap;

use serde_json::Value as Json;
use tribunal_results::text::{join, unquoted};

use super::recording::{RecordedRequest, RequestRecording, decode_percent, is_one_of};
use crate::program::secrets::{is_secret_name, mask_source};

const LOGIN_WORDS: &str = "login signin authenticate authwithpassword";
/// These name a login only if the request has a secret.
const SESSION_WORDS: &str = "auth jwt oauth session sessions token tokens";
/// The last words of further names of secrets. In a body, `key` and `code` are usually data.
const SECRET_WORDS: &str = "csrf xsrf otp totp pin cvv cvc sid session sig signature ticket";
const TOKEN_FIELDS: &str = "token access_token accessToken access jwt key";
/// A shorter value may be equal to a token by chance.
const TOKEN_LENGTH_MIN: usize = 8;

fn is_secret(name: &str, value: &str) -> bool {
    let last = name.rsplit(['-', '_']).next().unwrap_or_default();
    let is_long_key = is_one_of("key code", last) && value.len() >= 2 * TOKEN_LENGTH_MIN;
    let joined = name.to_lowercase().replace(['-', '_'], "");
    let is_token = value.starts_with("eyJ")
        || value.starts_with("Bearer ")
        || ["sessid", "sessionid", "otpcode", "authentication"]
            .iter()
            .any(|end| joined.ends_with(end));
    let has_password = name.to_lowercase().contains("password")
        || (value.contains('@') && mask_source(value) != value);
    !value.is_empty()
        && (is_secret_name(name)
            || is_one_of(SECRET_WORDS, last)
            || is_long_key
            || is_token
            || has_password)
}

fn has_password(request: &RecordedRequest) -> bool {
    let mut is_found = false;
    request.clone().edit_body(&mut |name, _| {
        is_found |= is_secret_name(name) && !name.to_lowercase().ends_with("token");
        None
    });
    is_found
}

fn find_login(requests: &[RecordedRequest]) -> Option<usize> {
    let rank = |request: &RecordedRequest| {
        let returns_token = TOKEN_FIELDS
            .split(' ')
            .any(|name| request.response.body[name].is_string());
        // The strongest sign comes first.
        let signs = [
            request.has_path_word(LOGIN_WORDS),
            has_password(request)
                && request.has_path_word(SESSION_WORDS)
                && !request.has_path_word("users"),
            has_password(request) && (request.has_path_word(SESSION_WORDS) || returns_token),
        ];
        let is_possible = request.method == "POST" && !request.has_path_word("register signup");
        signs.iter().position(|holds| *holds && is_possible)
    };
    let ranked = requests
        .iter()
        .enumerate()
        .filter_map(|(index, request)| Some((rank(request)?, index)));
    ranked.min().map(|(_, index)| index)
}

/// The variable for each secret value.
#[derive(Default)]
struct SecretVariables {
    by_value: BTreeMap<String, String>,
    notes: Vec<String>,
}

impl SecretVariables {
    fn learn_response(&mut self, variable: &str, value: &Json) {
        for (name, field) in value.as_object().into_iter().flatten() {
            self.learn_response(&format!("{variable}.{name}"), field);
        }
        if let Some(text) = value.as_str().filter(|text| text.len() >= TOKEN_LENGTH_MIN) {
            self.by_value
                .entry(text.into())
                .or_insert_with(|| format!("{{{{{variable}}}}}"));
        }
    }

    fn replace_value(&mut self, name: &str, value: &str, is_secret: bool) -> Option<String> {
        let known = self.by_value.get(&decode_percent(value));
        if let Some(variable) = known.filter(|_| is_secret || value.len() >= TOKEN_LENGTH_MIN) {
            return Some(variable.clone());
        }
        if !is_secret || (value.starts_with("{{") && value.ends_with("}}")) {
            return None;
        }
        let words = name
            .split(|c: char| !c.is_ascii_alphanumeric())
            .filter(|word| !["", "x"].contains(word));
        let stem = format!("APP_{}", join(words, "_").to_uppercase());
        let reference = |name: &str| format!("{{{{env.{name}}}}}");
        let mut names = (1..usize::MAX).map(|number| {
            if number == 1 {
                stem.clone()
            } else {
                stem.replacen('_', &format!("{number}_"), 1)
            }
        });
        let variable = names.find(|name| {
            !self
                .by_value
                .values()
                .any(|known| *known == reference(name))
        })?;
        let content = if name == "basic-auth" {
            "USER:PASSWORD in Base64".into()
        } else {
            format!("the value of `{name}`")
        };
        self.notes.push(format!("set {variable} to {content}"));
        self.by_value
            .insert(decode_percent(value), reference(&variable));
        Some(reference(&variable))
    }

    fn conceal_request(&mut self, request: &mut RecordedRequest) {
        for (name, value) in &mut request.headers {
            let parts = value
                .split_once(' ')
                .filter(|_| name.ends_with("authorization"));
            let replaced = match parts {
                Some((scheme, token)) => {
                    let name = if is_one_of("basic", scheme) {
                        "basic-auth"
                    } else {
                        "token"
                    };
                    self.replace_value(name, token, true)
                        .map(|variable| format!("{scheme} {variable}"))
                }
                None if name == "idempotency-key" => None,
                None => {
                    self.replace_value(name, value, is_secret(name, value) || name.ends_with("key"))
                }
            };
            *value = replaced.unwrap_or_else(|| value.clone());
        }
        request.edit_fields(&mut |name, value| {
            self.replace_value(name, &unquoted(value), is_secret(name, &unquoted(value)))
        });
        let segments = request.path.split('/');
        request.path = join(
            segments.map(|part| {
                self.replace_value("token", part, is_secret("", part))
                    .unwrap_or_else(|| part.into())
            }),
            "/",
        );
    }
}

/// Whether a body without fields, such as XML, seems to hold a secret.
fn has_opaque_secret(request: &RecordedRequest) -> bool {
    let mut is_found = false;
    let mentions_secret = |text: &str| {
        text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
            .any(is_secret_name)
    };
    let has_fields = request.clone().edit_body(&mut |_, _| None);
    request.clone().edit_fields(&mut |_, value| {
        // A GraphQL query, or JSON within a string.
        is_found |= value
            .as_str()
            .map(decode_percent)
            .is_some_and(|text| text.contains('"') && mentions_secret(&text));
        None
    });
    is_found || (!has_fields && request.body.as_deref().is_some_and(mentions_secret))
}

/// Removes the requests of the login from the recording, and returns them.
pub(super) fn extract_login(recording: &mut RequestRecording) -> Vec<RecordedRequest> {
    let all = std::mem::take(&mut recording.requests);
    let last_step = find_login(&all);
    let (mut login, mut variables) = (Vec::<RecordedRequest>::new(), SecretVariables::default());
    for (index, mut request) in all.into_iter().enumerate() {
        let position = request.position;
        if has_opaque_secret(&request) {
            recording.leave_out(
                position,
                "it may hold a secret that cannot be moved to a variable",
            );
            continue;
        }
        // A registration, or a page that sets the cookie against forged requests.
        let prepares =
            has_password(&request) || (request.method == "GET" && request.response.sets_cookie);
        if last_step.is_some() {
            let cookies = request.headers.remove("cookie").unwrap_or_default();
            for (name, value) in cookies
                .split("; ")
                .filter_map(|cookie| cookie.split_once('='))
            {
                variables.learn_response(&format!("cookie.{name}"), &decode_percent(value).into());
            }
        }
        if let Some(step) = login.last().filter(|_| Some(index) > last_step) {
            variables
                .notes
                .extend(guess_authorization(&mut request, step));
        }
        variables.conceal_request(&mut request);
        variables
            .notes
            .drain(..)
            .for_each(|note| recording.add_note(position, note));
        if Some(index) == last_step {
            variables.learn_response("login", &request.response.body);
        }
        if Some(index) == last_step || (Some(index) < last_step && prepares) {
            login.push(request);
        } else if login
            .iter()
            .any(|step| step.path == request.path && step.method == request.method)
        {
            recording.leave_out(position, "the login again");
        } else {
            recording.requests.push(request);
        }
    }
    login
}

/// Completes a request whose token was not recorded: curl commands have no responses, and browsers
/// remove `Authorization` from a HAR file. Returns a note about the guess.
fn guess_authorization(request: &mut RecordedRequest, login: &RecordedRequest) -> Option<String> {
    let body = &login.response.body;
    let (scheme, field) = match request.headers.get("authorization") {
        Some(value) if body.is_null() && !value.starts_with("Basic") => {
            (value.split_once(' ')?.0, "token")
        }
        None if request.response.status.is_some() => (
            "Bearer",
            TOKEN_FIELDS
                .split(' ')
                .find(|name| body[name].is_string())?,
        ),
        _ => return None,
    };
    let value = format!("{scheme} {{{{login.{field}}}}}");
    request
        .headers
        .insert("authorization".into(), value.clone());
    Some(format!("guessed `authorization: {value}`"))
}
