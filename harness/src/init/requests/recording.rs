//! Recorded requests, and the choice of those that a suite can use.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use serde_json::Value as Json;
use tribunal_results::text::join;

use crate::program::secrets::is_secret_name;

/// Headers that belong to a browser, a connection or one particular request.
const DROPPED_HEADERS: &str = "accept-encoding accept-language baggage cache-control connection content-length dnt \
    expect host origin pragma priority referer sentry-trace te traceparent transfer-encoding \
    upgrade-insecure-requests user-agent x-request-id";
const STATIC_EXTENSIONS: &str =
    "css gif ico jpeg jpg js map mjs png svg ttf webmanifest webp woff woff2";
pub(super) const FORM_TYPE: &str = "application/x-www-form-urlencoded";

pub(super) fn is_one_of(list: &str, word: &str) -> bool {
    list.split(' ')
        .any(|known| known.eq_ignore_ascii_case(word))
}

pub(super) fn decode_percent(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into()
}

#[derive(Clone, Debug, Default)]
pub(super) struct RecordedResponse {
    pub(super) status: Option<u16>,
    /// Null unless it was recorded, and is JSON.
    pub(super) body: Json,
    pub(super) location: Option<String>,
    pub(super) sets_cookie: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct RecordedRequest {
    /// The number of its line or entry.
    pub(super) position: usize,
    pub(super) method: String,
    pub(super) host: String,
    pub(super) path: String,
    pub(super) query: String,
    /// With names in lower case.
    pub(super) headers: BTreeMap<String, String>,
    pub(super) body: Option<String>,
    pub(super) response: RecordedResponse,
}

/// Gets the name and the value of a field, and returns its replacement.
type FieldEditor<'a> = dyn FnMut(&str, &Json) -> Option<String> + 'a;

fn edit_form(form: &str, edit: &mut FieldEditor<'_>) -> String {
    let mut edit_pair = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        Some(format!(
            "{name}={}",
            edit(&decode_percent(name), &value.into())?
        ))
    };
    join(
        form.split('&')
            .map(|pair| edit_pair(pair).unwrap_or_else(|| pair.into())),
        "&",
    )
}

/// Marks a string that stands for a number. Recorded text with `{{` is rejected, so it cannot clash.
const BARE: &str = "{{bare}}";

fn edit_json(name: &str, value: &mut Json, edit: &mut FieldEditor<'_>) {
    match value {
        Json::Object(fields) => fields.iter_mut().for_each(|(own, field)| {
            // All parts of a secret are secret.
            let is_inherited = is_secret_name(name)
                && !is_secret_name(own)
                && !is_one_of("type username email", own);
            edit_json(if is_inherited { name } else { own }, field, edit);
        }),
        Json::Array(items) => items
            .iter_mut()
            .for_each(|item| edit_json(name, item, edit)),
        Json::Null | Json::Bool(_) => {}
        _ => {
            let bare = value
                .as_str()
                .and_then(|text| text.strip_prefix(BARE)?.strip_suffix(BARE))
                .map(Json::from);
            let mark = if value.is_number() || bare.is_some() {
                BARE
            } else {
                ""
            };
            if let Some(text) = edit(name, bare.as_ref().unwrap_or(value)) {
                *value = format!("{mark}{text}{mark}").into();
            }
        }
    }
}

/// Parses JSON in which a variable may stand for a number.
fn parse_json_template(text: &str) -> Option<Json> {
    let (mut quoted, mut rest) = (String::new(), text);
    let (mut is_string, mut is_escaped) = (false, false);
    while let Some(next) = rest.chars().next() {
        if !is_string && rest.starts_with("{{") {
            let (variable, after) = rest.split_at(rest.find("}}")? + 2);
            quoted += &format!("\"{BARE}{variable}{BARE}\"");
            rest = after;
            continue;
        }
        is_string ^= next == '"' && !is_escaped;
        is_escaped = next == '\\' && !is_escaped;
        quoted.push(next);
        rest = &rest[next.len_utf8()..];
    }
    serde_json::from_str(&quoted).ok()
}

impl RecordedRequest {
    /// A URL of curl may lack its scheme, and a shell variable may stand for its start.
    pub(super) fn new(position: usize, method: &str, url: &str) -> Self {
        let url = url.split('#').next().unwrap_or_default();
        let (url, query) = url.split_once('?').unwrap_or((url, ""));
        let url = url.split(";jsessionid=").next().unwrap_or(url);
        let url = url.split_once("://").map_or(url, |(_, rest)| rest);
        let (authority, path) = url.split_once('/').unwrap_or((url, ""));
        let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
        let basic =
            (!user.is_empty()).then(|| ("authorization".into(), "Basic credentials".into()));
        Self {
            position,
            method: method.to_uppercase(),
            host: host.replace("127.0.0.1", "localhost"),
            path: format!("/{path}"),
            query: query.into(),
            headers: basic.into_iter().collect(),
            ..Self::default()
        }
    }

    pub(super) fn add_header(&mut self, name: &str, value: &str) {
        let (name, value) = (name.trim().to_lowercase(), value.trim());
        let value = if value.starts_with("text/html,") {
            "text/html"
        } else {
            value
        };
        if !(name.starts_with(':')
            || name.starts_with("sec-")
            || is_one_of(DROPPED_HEADERS, &name)
            || value == "*/*")
        {
            self.headers.insert(name, value.into());
        }
    }

    pub(super) fn path_and_query(&self) -> String {
        match self.query.as_str() {
            "" => self.path.clone(),
            query => format!("{}?{query}", self.path),
        }
    }

    pub(super) fn has_path_word(&self, list: &str) -> bool {
        self.path
            .split(['/', '.'])
            .any(|word| is_one_of(list, &word.replace(['-', '_'], "")))
    }

    fn has_content_type(&self, start: &str) -> bool {
        self.headers
            .get("content-type")
            .is_some_and(|it| it.starts_with(start))
    }

    /// Edits the fields of the query and the body.
    pub(super) fn edit_fields(&mut self, edit: &mut FieldEditor<'_>) {
        self.query = edit_form(&self.query, edit);
        self.edit_body(edit);
    }

    /// Returns whether the body has fields: it is JSON, or a form.
    pub(super) fn edit_body(&mut self, edit: &mut FieldEditor<'_>) -> bool {
        let body = self.body.as_deref().unwrap_or_default();
        if let Some(mut document) = parse_json_template(body) {
            edit_json("", &mut document, edit);
            self.body = Some(
                document
                    .to_string()
                    .replace(&format!("\"{BARE}"), "")
                    .replace(&format!("{BARE}\""), ""),
            );
        } else if self.has_content_type(FORM_TYPE)
            && body.contains('=')
            && !body.starts_with(['<', '{'])
        {
            self.body = Some(edit_form(body, edit));
        } else {
            return false;
        }
        true
    }

    fn find_obstacle(&self) -> Option<&'static str> {
        let extension = self
            .path
            .rsplit_once('.')
            .map_or("", |(_, extension)| extension);
        Some(match self.method.as_str() {
            "OPTIONS" | "HEAD" | "CONNECT" => "OPTIONS, HEAD and CONNECT test nothing",
            "GET" if is_one_of(STATIC_EXTENSIONS, extension) => "a static file",
            _ if self
                .response
                .status
                .is_some_and(|status| status == 0 || status >= 400) =>
            {
                "the request failed"
            }
            _ if self.has_content_type("multipart/") => "a multipart body needs an adapter",
            _ if self.has_path_word("logout signout") => {
                "a logout would end the session of a client"
            }
            _ => return None,
        })
    }
}

pub(super) struct RequestRecording {
    pub(super) requests: Vec<RecordedRequest>,
    /// `line` or `entry`.
    unit: &'static str,
    notes: BTreeMap<String, Vec<usize>>,
}

impl RequestRecording {
    pub(super) const fn new(unit: &'static str) -> Self {
        Self {
            requests: Vec::new(),
            unit,
            notes: BTreeMap::new(),
        }
    }

    /// A note must not quote the request, which may hold secrets.
    pub(super) fn add_note(&mut self, position: usize, text: impl Into<String>) {
        self.notes.entry(text.into()).or_default().push(position);
    }

    pub(super) fn leave_out(&mut self, position: usize, reason: &str) {
        self.add_note(position, format!("left out: {reason}"));
    }

    /// The application's host is the first of those with the most different requests.
    pub(super) fn keep_usable(&mut self) {
        let all = std::mem::take(&mut self.requests);
        let usable = all
            .iter()
            .filter(|request| request.find_obstacle().is_none());
        let distinct: BTreeMap<_, _> = usable
            .rev()
            .map(|it| ((&it.host, &it.method, &it.path), it.position))
            .collect();
        let mut scores: BTreeMap<&String, (usize, usize)> = BTreeMap::new();
        for ((host, ..), position) in distinct {
            let score = scores.entry(host).or_default();
            *score = (score.0 + 1, score.1.max(usize::MAX - position));
        }
        let host = scores
            .into_iter()
            .max_by_key(|(_, score)| *score)
            .map(|(host, _)| host.clone());
        for request in all {
            let is_foreign = Some(&request.host) != host.as_ref();
            match request
                .find_obstacle()
                .or(is_foreign.then_some("it goes to another host than most requests"))
            {
                Some(reason) => self.leave_out(request.position, reason),
                None => self.requests.push(request),
            }
        }
    }

    pub(super) fn into_notes(self) -> Vec<String> {
        let mut notes = Vec::from_iter(self.notes.into_iter().map(|(text, mut positions)| {
            positions.dedup();
            (positions, text)
        }));
        notes.sort();
        notes
            .iter()
            .map(|(positions, text)| format!("{} {}: {text}", self.unit, join(positions, ", ")))
            .collect()
    }
}
