//! Reads an HTTP Archive (HAR 1.2). Browsers omit fields that the format requires, and the crate `har`
//! then rejects the whole file. So only the fields that a draft needs are declared here.

use anyhow::Context as _;
use base64::Engine as _;
use serde::Deserialize;
use serde_json::Value as Json;
use tribunal_results::text::join;
use tribunal_targets::custom::http::fill::percent_encode;

use super::recording::{RecordedRequest, RecordedResponse, RequestRecording, decode_percent};

#[derive(Default, Deserialize)]
#[serde(default)]
struct HarPair {
    name: String,
    value: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct HarContent {
    mime_type: Option<String>,
    text: Option<String>,
    encoding: Option<String>,
    params: Vec<HarPair>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct HarRequest {
    method: String,
    url: String,
    #[serde(default)]
    headers: Vec<HarPair>,
    post_data: Option<HarContent>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct HarResponse {
    status: Option<i32>,
    headers: Vec<HarPair>,
    content: HarContent,
}

#[derive(Deserialize)]
struct HarEntry {
    request: HarRequest,
    #[serde(default)]
    response: HarResponse,
}

impl HarContent {
    fn decoded_text(&self) -> Option<String> {
        let encode = |text: &str| percent_encode(&decode_percent(text));
        match (
            self.text.as_deref().unwrap_or_default(),
            self.encoding.as_deref(),
        ) {
            ("", _) if self.params.is_empty() => None,
            ("", _) => Some(join(
                self.params
                    .iter()
                    .map(|it| format!("{}={}", encode(&it.name), encode(&it.value))),
                "&",
            )),
            (text, Some("base64")) => String::from_utf8(
                base64::engine::general_purpose::STANDARD
                    .decode(text)
                    .ok()?,
            )
            .ok(),
            (text, _) => Some(text.into()),
        }
    }
}

fn convert_entry(position: usize, entry: &Json) -> Result<RecordedRequest, &'static str> {
    let HarEntry { request, response } =
        HarEntry::deserialize(entry).map_err(|_| "not a valid entry")?;
    let media_type = response.content.mime_type.as_deref().unwrap_or_default();
    if !request.url.starts_with("http")
        || response.status == Some(101)
        || media_type.starts_with("text/event-stream")
    {
        return Err("a WebSocket, an event stream, or no HTTP request");
    }
    if request.method == "GET"
        && ["image/", "font/", "css", "javascript"]
            .iter()
            .any(|it| media_type.contains(it))
    {
        return Err("a static file");
    }
    let mut recorded = RecordedRequest::new(position, &request.method, &request.url);
    if let Some(content) = &request.post_data {
        recorded.body = content.decoded_text();
        recorded.headers.extend(
            content
                .mime_type
                .clone()
                .map(|value| ("content-type".into(), value)),
        );
    }
    for header in &request.headers {
        recorded.add_header(&header.name, &header.value);
    }
    if recorded
        .headers
        .values()
        .chain(&recorded.body)
        .chain([&request.url])
        .any(|text| text.contains("{{"))
    {
        return Err("it contains `{{`, which begins a variable in a suite");
    }
    let find_header = |name: &str| {
        response
            .headers
            .iter()
            .find(|header| header.name.eq_ignore_ascii_case(name))
    };
    recorded.response = RecordedResponse {
        status: response
            .status
            .map(|status| u16::try_from(status).unwrap_or(0)),
        body: serde_json::from_str(&response.content.decoded_text().unwrap_or_default())
            .unwrap_or_default(),
        location: find_header("location").map(|header| header.value.clone()),
        sets_cookie: find_header("set-cookie").is_some(),
    };
    Ok(recorded)
}

pub(super) fn read_har(text: &str) -> anyhow::Result<RequestRecording> {
    let archive: Json = serde_json::from_str(text).context("it is not valid JSON")?;
    let entries = archive["log"]["entries"]
        .as_array()
        .context("it is no HAR file, since it lacks `log.entries`")?;
    let mut recording = RequestRecording::new("entry");
    for (entry, position) in entries.iter().zip(1..) {
        match convert_entry(position, entry) {
            Ok(request) => recording.requests.push(request),
            Err(reason) => recording.leave_out(position, reason),
        }
    }
    Ok(recording)
}
