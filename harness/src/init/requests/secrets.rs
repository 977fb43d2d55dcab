//! Replaces each secret by a variable. A value is secret because of its name or place in any request or
//! response, and is then replaced wherever it occurs.

use std::collections::{BTreeMap, BTreeSet};

use aho_corasick::{AhoCorasick, MatchKind};
use anyhow::ensure;
use base64::Engine as _;
use heck::{ToShoutySnakeCase as _, ToSnakeCase as _};
use serde_json::Value as Json;
use tribunal_results::text::{join, unquoted};
use tribunal_targets::custom::http::fill::percent_encode;

use super::fields::{
    decode_percent, edit_document, edit_form, has_secret_name, is_one_of, map_literals,
};
use super::recording::{RecordedRequest, RequestRecording};
use crate::program::secrets::mask_source;

pub(super) const LOGIN_WORDS: &str = "login signin authenticate authwithpassword";
/// The last words of further names of secrets. In a body, `key` and `code` are usually data.
const SECRET_WORDS: &str = "csrf xsrf otp totp pin cvv cvc sid session sig signature ticket";
/// These name a login only if the request has a secret.
pub(super) const SESSION_WORDS: &str = "auth jwt oauth session sessions token tokens";
pub(super) const TOKEN_FIELDS: &str = "token access_token accessToken access jwt key";
/// The fields and headers of a login that hold no secret, without `-` and `_`.
const PUBLIC_FIELDS: &str = "user username email login identity identifier name id type jsonrpc \
    method action op granttype responsetype scope next redirecturi locale lang language submit commit \
    host origin referer useragent acceptlanguage acceptencoding xrequestedwith";
const PUBLIC_VALUES: &str = "true false on off yes no 0 1";
/// Any other first word of an `Authorization` header may be a part of the secret.
const SCHEMES: &str = "basic bearer digest token apikey api-key key jwt oauth dpop negotiate ntlm \
    hawk bot ssws aws4-hmac-sha256";
/// A shorter value may be equal to a token by chance.
const TOKEN_LENGTH_MIN: usize = 8;
/// A shorter secret is replaced only as the value of a field with a secret name.
const WORD_LENGTH_MIN: usize = 4;
/// The total length of all different secrets.
const SECRET_BYTES_MAX: usize = 8 << 20;

fn is_secret(name: &str, value: &str) -> bool {
    let words = name.to_snake_case();
    let (last, joined) = (
        words.rsplit('_').next().unwrap_or_default(),
        words.replace('_', ""),
    );
    let is_long_key = is_one_of("key code", last) && value.len() >= 2 * TOKEN_LENGTH_MIN;
    let is_token = value.starts_with("eyJ")
        || value.starts_with("Bearer ")
        || ["sessid", "sessionid", "otpcode", "authentication"]
            .iter()
            .any(|end| joined.ends_with(end));
    let has_password =
        joined.contains("passw") || (value.contains('@') && mask_source(value) != value);
    !value.is_empty()
        && (has_secret_name(name)
            || is_one_of(SECRET_WORDS, last)
            || is_long_key
            || is_token
            || has_password)
}

pub(super) fn has_password(request: &RecordedRequest) -> bool {
    let mut is_found = false;
    request.clone().edit_body(&mut |name, _| {
        is_found |= has_secret_name(name) && !name.to_lowercase().ends_with("token");
        None
    });
    is_found
}

/// Whether it sends credentials, so that any of its values may be secret, whatever its name.
fn sends_credentials(request: &RecordedRequest) -> bool {
    let is_login = |word: &str| is_one_of(LOGIN_WORDS, word) || word.ends_with("password");
    let last_word = |text: &str| {
        text.trim_end_matches('/')
            .rsplit(['.', '/'])
            .next()
            .unwrap_or_default()
            .to_lowercase()
            .replace(['-', '_'], "")
    };
    let has_login_path = request.has_path_word(LOGIN_WORDS) || is_login(&last_word(&request.path));
    let opens_session = request.has_path_word(SESSION_WORDS)
        || request.has_path_word("register signup")
        || returns_token(request);
    let mut is_found = has_login_path
        || (opens_session && has_password(request))
        || (request.method == "POST" && is_one_of("auth token", &last_word(&request.path)));
    request.clone().edit_fields(&mut |name, value| {
        is_found |= is_one_of("method action op", name) && is_login(&last_word(&unquoted(value)));
        None
    });
    is_found
}

pub(super) fn returns_token(request: &RecordedRequest) -> bool {
    TOKEN_FIELDS
        .split(' ')
        .any(|name| request.response.body[name].is_string())
}

/// Whether a value of a login may stay in a draft.
fn is_harmless(name: &str, value: &str) -> bool {
    // A form may nest its fields: `user[email]`.
    let field = name
        .rsplit('[')
        .next()
        .unwrap_or_default()
        .replace([']', '-', '_'], "");
    value.is_empty() || is_one_of(PUBLIC_FIELDS, &field) || is_one_of(PUBLIC_VALUES, value)
}

fn is_variable(value: &str) -> bool {
    value.starts_with("{{") && map_literals(value, |_| String::new()) == value
}

fn has_letters_and_digits(text: &str) -> bool {
    text.contains(char::is_alphabetic) && text.contains(char::is_numeric)
}

/// The scheme and the credentials of an `Authorization` header, if it has a scheme.
pub(super) fn split_scheme(value: &str) -> Option<(&str, &str)> {
    value.split_once(' ').filter(|(word, rest)| {
        is_one_of(SCHEMES, word) || (word.chars().all(char::is_alphabetic) && is_variable(rest))
    })
}

/// The names and values of the secrets in the URLs within a text.
fn find_url_secrets(text: &str) -> Vec<(String, String)> {
    let (text, mut secrets) = (decode_percent(text), Vec::<(&str, &str)>::new());
    for url in text.split(|c: char| c.is_whitespace() || "\"'<>()".contains(c)) {
        let (address, parameters) = url.split_once(['?', '#']).unwrap_or((url, ""));
        let pairs = parameters
            .split(['?', '#', '&', ';'])
            .filter_map(|pair| pair.split_once('='));
        secrets.extend(pairs.filter(|(name, value)| {
            let is_key = is_one_of("key code", name) && value.len() >= TOKEN_LENGTH_MIN;
            is_secret(name, value) || is_key || is_random_token(value)
        }));
        let Some((_, address)) = address.split_once("://") else {
            continue;
        };
        let (authority, path) = address.split_once('/').unwrap_or((address, ""));
        // Some services take a token as the name of the user, and webhooks have one in their path.
        let user = authority
            .rsplit_once('@')
            .and_then(|(user, _)| user.rsplit(':').next());
        let user = user.filter(|user| user.len() >= TOKEN_LENGTH_MIN);
        let segments = path
            .split('/')
            .filter(|part| is_secret("", part) || is_random_token(part));
        secrets.extend(segments.chain(user).map(|token| ("token", token)));
    }
    let literals = secrets
        .into_iter()
        .filter(|(_, value)| !value.contains("{{"));
    literals
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

/// Ids are usually shorter, or have letters of only one case.
fn is_random_token(text: &str) -> bool {
    text.len() >= 3 * TOKEN_LENGTH_MIN
        && !text.contains(['/', '.'])
        && text.contains(char::is_uppercase)
        && text.contains(char::is_lowercase)
        && text.contains(char::is_numeric)
}

/// Whether a URL has a secret that is too short, or too deeply encoded, to be replaced on its own.
fn has_inseparable_secret(text: &str) -> bool {
    find_url_secrets(text)
        .iter()
        .any(|(_, secret)| secret.len() < TOKEN_LENGTH_MIN || !text.contains(secret.as_str()))
}

/// Edits each value of a request. The editor gets its name, its text, and whether its place makes it secret.
fn edit_values(
    request: &mut RecordedRequest,
    edit: &mut dyn FnMut(&str, &str, bool) -> Option<String>,
) {
    let is_login = sends_credentials(request);
    let is_concealed = |name: &str, value: &str| {
        is_secret(name, value)
            || (is_login && !is_harmless(name, value))
            || has_inseparable_secret(value)
    };
    for (name, value) in &mut request.headers {
        let replaced = match split_scheme(value) {
            Some((scheme, token)) if name.ends_with("authorization") => {
                let name = if is_one_of("basic", scheme) {
                    "basic-auth"
                } else {
                    "token"
                };
                edit(name, token, true).map(|variable| format!("{scheme} {variable}"))
            }
            _ if is_one_of("idempotency-key content-type accept", name) => None,
            _ => edit(
                name,
                value,
                is_concealed(name, value) || (name.ends_with("key") && !value.is_empty()),
            ),
        };
        *value = replaced.unwrap_or_else(|| value.clone());
    }
    let mut edit_field = |name: &str, value: &Json, is_key: bool| {
        let text = unquoted(value);
        edit(name, &text, is_key || is_concealed(name, &text))
    };
    request.query = edit_form(&request.query, &mut |name, value| {
        let is_key = name == "key" && unquoted(value).len() >= TOKEN_LENGTH_MIN;
        edit_field(name, value, is_key)
    });
    if !request.edit_body(&mut |name, value| edit_field(name, value, false))
        && let Some(body) = &mut request.body
    {
        *body = edit("body", body, is_login).unwrap_or_else(|| body.clone());
    }
    let segments = request.path.split('/');
    request.path = join(
        segments
            .map(|part| edit("token", part, is_secret("", part)).unwrap_or_else(|| part.into())),
        "/",
    );
}

/// The name of each secret value.
#[derive(Default)]
struct SecretNames(BTreeMap<String, String>);

impl SecretNames {
    fn add(&mut self, name: &str, value: &str) {
        if name == "cookie" {
            for (name, value) in value
                .split(';')
                .filter_map(|cookie| cookie.trim().split_once('='))
            {
                if name != "cookie"
                    && (is_secret(name, value) || value.len() >= 2 * TOKEN_LENGTH_MIN)
                {
                    self.add(name, value);
                }
            }
            return;
        }
        if name == "basic-auth"
            && let Ok(decoded) = base64::engine::general_purpose::STANDARD.decode(value)
            && let Some((user, password)) = String::from_utf8_lossy(&decoded).split_once(':')
        {
            // Some services take a key as the name of the user.
            self.add(
                "password",
                if password.is_empty() { user } else { password },
            );
        }
        if name.ends_with("authorization") && value.contains(' ') {
            // Without a known scheme, any part may be a token that other requests send, too.
            for part in value.split([' ', ',', ':', '=', '"']) {
                if has_letters_and_digits(part) || part.len() >= 2 * TOKEN_LENGTH_MIN {
                    self.add("token", part);
                }
            }
        }
        let value = value.strip_prefix("Bearer ").unwrap_or(value);
        if value.len() >= WORD_LENGTH_MIN && !value.contains("{{") {
            self.0.entry(value.into()).or_insert_with(|| name.into());
        }
    }

    fn add_request(&mut self, request: &RecordedRequest) {
        edit_values(&mut request.clone(), &mut |name, value, is_secret| {
            is_secret.then(|| self.add(name, value));
            for (name, secret) in find_url_secrets(value) {
                self.add(&name, &secret);
            }
            None
        });
        edit_document(&request.response.body.to_string(), &mut |name, value| {
            let text = value
                .as_str()
                .filter(|text| text.len() >= TOKEN_LENGTH_MIN)?;
            (has_secret_name(name) || is_secret("", text)).then(|| self.add(name, text));
            None
        });
    }
}

/// The variable for each secret value.
pub(super) struct SecretVariables {
    /// Finds each spelling of a secret.
    finder: AhoCorasick,
    /// The name and the value of each of its patterns.
    patterns: Vec<(String, String)>,
    by_value: BTreeMap<String, String>,
    counts: BTreeMap<String, usize>,
    /// The position, the name and the content of each new variable.
    created: Vec<(usize, String, String)>,
    /// The requests in which a secret was replaced that may also be an ordinary word.
    doubtful: Vec<usize>,
}

impl SecretVariables {
    /// Learns the secrets of all requests, including those that will be left out.
    pub(super) fn new(recording: &RequestRecording) -> anyhow::Result<Self> {
        let mut names = SecretNames::default();
        recording
            .secrets
            .iter()
            .for_each(|(name, value)| names.add(name, value));
        recording
            .requests
            .iter()
            .for_each(|request| names.add_request(request));
        let mut spellings = BTreeMap::new();
        for (value, name) in names.0 {
            let decoded = decode_percent(&value);
            let encoded = percent_encode(&decoded);
            for spelling in [encoded.replace("%20", "+"), encoded, value, decoded.clone()] {
                spellings.insert(spelling, (name.clone(), decoded.clone()));
            }
        }
        ensure!(
            spellings.keys().map(String::len).sum::<usize>() <= SECRET_BYTES_MAX,
            "it has more than 8 MiB of different secrets; record a shorter session"
        );
        Ok(Self {
            finder: AhoCorasick::builder()
                .match_kind(MatchKind::LeftmostLongest)
                .build(spellings.keys())?,
            patterns: spellings.into_values().collect(),
            by_value: BTreeMap::new(),
            counts: BTreeMap::new(),
            created: Vec::new(),
            doubtful: Vec::new(),
        })
    }

    /// Later requests take these values from the login, or from a cookie.
    pub(super) fn learn_response(&mut self, variable: &str, value: &Json) {
        for (name, field) in value.as_object().into_iter().flatten() {
            self.learn_response(&format!("{variable}.{name}"), field);
        }
        if let Some(text) = value.as_str().filter(|text| text.len() >= TOKEN_LENGTH_MIN)
            && variable
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
        {
            self.by_value
                .entry(decode_percent(text))
                .or_insert_with(|| format!("{{{{{variable}}}}}"));
        }
    }

    fn variable_for(&mut self, position: usize, name: &str, value: String) -> String {
        if let Some(variable) = self.by_value.get(&value) {
            return variable.clone();
        }
        let words = name.to_shouty_snake_case();
        let words = words
            .split(|c: char| !c.is_ascii_alphanumeric())
            .filter(|word| !["", "X"].contains(word));
        let stem = join(words, "_");
        let count = self.counts.entry(stem.clone()).or_default();
        *count += 1;
        let variable = match count {
            1 => format!("APP_{stem}"),
            _ => format!("APP{count}_{stem}"),
        };
        let content = match name {
            "basic-auth" => "USER:PASSWORD in Base64".into(),
            _ => format!("the value of `{}`", name.escape_debug()),
        };
        let reference = format!("{{{{env.{variable}}}}}");
        self.created.push((position, variable, content));
        self.by_value.insert(value, reference.clone());
        reference
    }

    /// Replaces the known secrets within a text. A short one must be a whole word.
    fn replace_within(&mut self, position: usize, text: &str) -> String {
        let (mut replaced, mut copied) = (String::new(), 0);
        for found in Vec::from_iter(self.finder.find_iter(text)) {
            let is_word = !text[..found.start()].ends_with(char::is_alphanumeric)
                && !text[found.end()..].starts_with(char::is_alphanumeric);
            if found.len() >= TOKEN_LENGTH_MIN || (is_word && found.len() >= WORD_LENGTH_MIN) {
                let (name, value) = self.patterns[found.pattern()].clone();
                self.doubtful
                    .extend(value.chars().all(char::is_alphabetic).then_some(position));
                replaced += &text[copied..found.start()];
                replaced += &self.variable_for(position, &name, value);
                copied = found.end();
            }
        }
        replaced + &text[copied..]
    }

    fn replace_value(
        &mut self,
        position: usize,
        (name, value, is_secret): (&str, &str, bool),
    ) -> Option<String> {
        let decoded = decode_percent(value);
        if (self.by_value.contains_key(&decoded) && value.len() >= TOKEN_LENGTH_MIN)
            || (is_secret && !is_variable(value))
        {
            return Some(self.variable_for(position, name, decoded));
        }
        Some(map_literals(value, |text| {
            self.replace_within(position, text)
        }))
        .filter(|it| it != value)
    }

    /// Returns false if the request may still hold a secret.
    pub(super) fn conceal_request(&mut self, request: &mut RecordedRequest) -> bool {
        let position = request.position;
        if has_opaque_secret(request) {
            return false;
        }
        edit_values(request, &mut |name, value, is_secret| {
            self.replace_value(position, (name, value, is_secret))
        });
        // It may be in the name of a field. A password such as `password` is there by chance.
        let text = request.to_text();
        let mut rest = self
            .finder
            .find_iter(&text)
            .map(|found| &text[found.range()]);
        !rest.any(|secret| {
            secret.len() >= TOKEN_LENGTH_MIN && !secret.chars().all(char::is_alphabetic)
        })
    }

    /// A secret that a response provides can then be linked like an id.
    pub(super) fn conceal_response(&mut self, request: &mut RecordedRequest) {
        let doubtful = self.doubtful.len();
        let concealed = edit_document(&request.response.body.to_string(), &mut |_, value| {
            let text = value.as_str()?;
            Some(map_literals(text, |text| {
                self.replace_within(request.position, text)
            }))
        });
        self.doubtful.truncate(doubtful);
        if let Some(body) = concealed.and_then(|text| serde_json::from_str(&text).ok()) {
            request.response.body = body;
        }
    }

    pub(super) fn add_notes(self, recording: &mut RequestRecording, used: &BTreeSet<&str>) {
        for position in self.doubtful {
            recording.add_note(
                position,
                "replaced a word that is also a secret; its variable must have the recorded value",
            );
        }
        for (position, variable, content) in self.created {
            if used.contains(&*variable) {
                recording.add_note(position, format!("set {variable} to {content}"));
            }
        }
    }
}

/// Whether a body without fields, such as XML, seems to hold a secret.
fn has_opaque_secret(request: &RecordedRequest) -> bool {
    let mut is_found = false;
    let mentions_secret = |text: &str| {
        text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
            .any(has_secret_name)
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
