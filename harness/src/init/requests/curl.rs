//! Reads curl commands, as people write them and as browsers copy them. JSON after a command is its
//! response, and `NAME=$(curl … | jq .field)` names a part of it.

use std::collections::BTreeMap;

use clap::error::ContextKind;
use clap::{Arg, ArgAction, ArgMatches, Command};
use serde_json::{Value as Json, json};
use tribunal_targets::custom::http::fill::percent_encode;

use super::recording::{FORM_TYPE, RecordedRequest, RequestRecording};
use super::shell::{is_name_character, read_words};
use crate::program::secrets::is_secret_name;

/// Options with a value, and their short forms. Those from `output` on do not change the request.
const VALUE_OPTIONS: &str = "request/X header/H data/d data-raw data-binary data-ascii data-urlencode json \
    user/u cookie/b oauth2-bearer url output/o write-out/w max-time/m connect-timeout retry cookie-jar/c \
    dump-header/D user-agent/A referer/e cacert";
const FLAGS: &str = "get/G head/I silent/s show-error/S include/i verbose/v fail/f fail-with-body insecure/k \
    location/L globoff/g no-buffer/N compressed http1.1 http2 basic no-progress-meter path-as-is";

fn curl_syntax() -> Command {
    let declare = |names: &'static str| {
        let (long, short) = names.split_once('/').unwrap_or((names, ""));
        Arg::new(long).long(long).short(short.chars().next())
    };
    Command::new("curl")
        .args_override_self(true)
        .args(VALUE_OPTIONS.split(' ').map(|names| {
            declare(names)
                .action(ArgAction::Append)
                .allow_hyphen_values(true)
        }))
        .args(
            FLAGS
                .split(' ')
                .map(|names| declare(names).action(ArgAction::SetTrue)),
        )
        .arg(Arg::new("urls").action(ArgAction::Append))
}

fn values_of<'a>(matches: &'a ArgMatches, option: &str) -> Vec<&'a str> {
    matches
        .get_many::<String>(option)
        .into_iter()
        .flatten()
        .map(String::as_str)
        .collect()
}

fn collect_data(matches: &ArgMatches) -> Result<Option<String>, String> {
    let mut parts = Vec::new();
    for option in [
        "data",
        "data-raw",
        "data-binary",
        "data-ascii",
        "data-urlencode",
        "json",
    ] {
        for value in values_of(matches, option) {
            parts.push(match (option, value.split_once('=')) {
                _ if option != "data-raw" && value.starts_with('@') => {
                    return Err("its body is in a file; paste it into the command".into());
                }
                ("data-urlencode", Some((name, text))) if !text.contains("{{") => {
                    format!("{name}={}", percent_encode(text))
                }
                _ => value.to_owned(),
            });
        }
    }
    Ok((!parts.is_empty()).then(|| parts.join("&")))
}

fn add_headers(request: &mut RecordedRequest, matches: &ArgMatches) -> Result<(), String> {
    let last = |option: &str| values_of(matches, option).pop();
    // The values of credentials are replaced by variables later.
    let implied_headers = [
        (
            "accept",
            last("json").map(|_| "application/json".to_owned()),
        ),
        (
            "authorization",
            last("user").map(|_| "Basic credentials".to_owned()),
        ),
        (
            "authorization",
            last("oauth2-bearer").map(|token| format!("Bearer {token}")),
        ),
        ("cookie", last("cookie").map(str::to_owned)),
    ];
    request.headers.extend(
        implied_headers
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?))),
    );
    for header in values_of(matches, "header") {
        let (name, value) = header
            .split_once([':', ';'])
            .ok_or("a header must have the form `Name: value`")?;
        request.add_header(name, value);
    }
    Ok(())
}

fn parse_curl(line: usize, words: &[String]) -> Result<RecordedRequest, String> {
    let own = words
        .iter()
        .take_while(|word| *word != "|" && !word.starts_with('>') && !word.starts_with("2>"));
    let matches = curl_syntax().try_get_matches_from(own).map_err(|error| {
        let option = error.get(ContextKind::InvalidArg).map(ToString::to_string);
        format!("cannot use curl's option {}", option.unwrap_or_default())
    })?;
    let last = |option: &str| values_of(&matches, option).pop();
    let [url] = [values_of(&matches, "urls"), values_of(&matches, "url")].concat()[..] else {
        return Err("a command must have exactly one URL".into());
    };
    let (data, is_get) = (collect_data(&matches)?, matches.get_flag("get"));
    let implied = match data {
        _ if matches.get_flag("head") => "HEAD",
        Some(_) if !is_get => "POST",
        _ => "GET",
    };
    // Chrome escapes the brackets that curl would expand.
    let url = &url
        .replace("\\[", "[")
        .replace("\\]", "]")
        .replace("\\{", "%7B")
        .replace("\\}", "%7D");
    let mut request = RecordedRequest::new(line, last("request").unwrap_or(implied), url);
    match data {
        Some(data) if is_get => {
            request.query = format!("{}&{data}", request.query)
                .trim_start_matches('&')
                .into()
        }
        Some(data) => {
            request.add_header(
                "content-type",
                if last("json").is_some() {
                    "application/json"
                } else {
                    FORM_TYPE
                },
            );
            request.body = Some(data);
        }
        None => {}
    }
    add_headers(&mut request, &matches)?;
    request.response.sets_cookie = last("cookie-jar").is_some();
    Ok(request)
}

/// A response that has the variable at the place that `jq` selects.
fn infer_response(variable: &str, words: &[String]) -> Option<Json> {
    let filter = words
        .iter()
        .skip_while(|word| *word != "jq")
        .find_map(|word| word.strip_prefix('.'))?;
    let value = Json::from(format!("{{{{env.{variable}}}}}"));
    Some(
        filter
            .rsplit('.')
            .fold(value, |value, name| json!({ name: value })),
    )
}

struct ScriptReader {
    recording: RequestRecording,
    variables: BTreeMap<String, String>,
    /// Whether the last command was usable, so that a response may follow.
    awaits_response: bool,
}

impl ScriptReader {
    /// Reads a response, an assignment or a command, and returns the rest of the text.
    fn read_statement<'a>(&mut self, line: usize, text: &'a str) -> &'a str {
        let next_line = text.split_once('\n').map_or("", |(_, rest)| rest);
        let mut documents = serde_json::Deserializer::from_str(text).into_iter::<Json>();
        if text.starts_with(['{', '['])
            && let Some(Ok(body)) = documents.next()
        {
            if let Some(request) = self
                .recording
                .requests
                .last_mut()
                .filter(|_| self.awaits_response)
            {
                request.response.body = body;
            }
            return &text[documents.byte_offset()..];
        }
        let text = text.trim_start_matches("$ ").trim_start_matches("export ");
        let assignment = text
            .split_once('=')
            .filter(|(name, _)| name.chars().all(is_name_character));
        let command = assignment.map_or(text, |(_, value)| {
            value.trim_start_matches("\"$(").trim_start_matches("$(")
        });
        let is_curl = ["curl ", "curl.exe ", "curl\\"]
            .iter()
            .any(|start| command.starts_with(start));
        if !is_curl && assignment.is_none() {
            if !text.starts_with(['#', '`']) {
                self.recording.leave_out(line, "not a curl command");
            }
            return next_line;
        }
        let mut rest = command.chars();
        let words = read_words(&mut rest, &self.variables).map_err(str::to_owned);
        self.awaits_response = false;
        let result = words.and_then(|words| {
            if is_curl {
                let mut request = parse_curl(line, &words)?;
                request.response.body = assignment
                    .and_then(|(name, _)| infer_response(name, &words))
                    .unwrap_or_default();
                self.recording.requests.push(request);
                self.awaits_response = true;
            } else if let Some((name, value)) = assignment {
                let is_header = words.concat().contains(": ");
                if value == command && (is_header || !is_secret_name(name)) {
                    self.variables.insert(name.into(), words.concat());
                }
            }
            Ok(())
        });
        if let Err(reason) = result {
            self.recording.leave_out(line, &reason);
        }
        rest.as_str()
    }
}

pub(super) fn read_curl_commands(text: &str) -> RequestRecording {
    let text = text.replace("\r\n", "\n");
    let mut reader = ScriptReader {
        recording: RequestRecording::new("line"),
        variables: BTreeMap::new(),
        awaits_response: false,
    };
    let (mut counted, mut rest, mut line) = (0, text.as_str(), 1);
    loop {
        rest = rest.trim_start_matches(|c: char| c.is_whitespace() || ";&\"\\".contains(c));
        if rest.is_empty() {
            return reader.recording;
        }
        let start = text.len() - rest.len();
        line += text[counted..start].matches('\n').count();
        (counted, rest) = (start, reader.read_statement(line, rest));
    }
}
