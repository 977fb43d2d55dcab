//! Writes drafted operations as suites: one for all of them, and one for the first resource.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value as Json, json};
use tribunal_results::text::join;

use super::operations::DraftOperation;
use super::recording::RecordedRequest;
use super::vary::VALUE;
use crate::init::model::fill_target;
use crate::init::{FOLDER, GeneratedFile, needs_escape, quote_for_yaml};

type Headers = BTreeMap<String, String>;

const SUITE: &str = "# yaml-language-server: $schema=suite.schema.json
# @ABOUT@: see docs/how-to/web-apps.md.
suite: @NAME@
defaults:
@TARGET@
        http:
@BODY@
@NODES@runs:
  - { name: load, nemesis: none }
  - { name: faults, nemesis: auto }
";

/// A value in YAML's flow style.
fn to_flow(value: &Json) -> String {
    match value {
        Json::String(text) if text.contains('"') && !text.contains(needs_escape) => {
            format!("'{}'", text.replace('\'', "''"))
        }
        Json::String(text) => quote_for_yaml(text),
        Json::Object(fields) => {
            let mut fields = Vec::from_iter(
                fields
                    .iter()
                    .filter(|(_, field)| !field.is_null() && **field != json!({})),
            );
            fields.sort_by_key(|(name, _)| !["method", "path", "from"].contains(&name.as_str()));
            let fields = fields
                .iter()
                .map(|(name, field)| format!("{}: {}", quote_for_yaml(name), to_flow(field)));
            format!("{{ {} }}", join(fields, ", "))
        }
        other => other.to_string(),
    }
}

fn describe_request(request: &RecordedRequest, common: &Headers) -> Json {
    let own: BTreeMap<_, _> = request
        .headers
        .iter()
        .filter(|(name, value)| common.get(*name) != Some(value))
        .collect();
    json!({ "method": request.method, "path": request.path_and_query(), "headers": own, "body": request.body })
}

/// The lines of `client.http` that both suites have.
fn render_session(login: &[RecordedRequest], common: &Headers) -> Vec<String> {
    let mut lines = Vec::from_iter(
        (!common.is_empty()).then(|| format!("          headers: {}", to_flow(&json!(common)))),
    );
    lines.extend((!login.is_empty()).then(|| "          login:".into()));
    for (request, number) in login.iter().zip(1..) {
        let mut step = describe_request(request, common);
        // Each client registers the same user, which succeeds only once.
        if number < login.len() && request.method != "GET" {
            step["ok"] = json!([200, 201, 204, 302, 303, 400, 409, 422]);
        }
        lines.push(format!("            - {}", to_flow(&step)));
    }
    lines
}

fn render_operations(login: &[RecordedRequest], operations: &[DraftOperation]) -> Vec<String> {
    let mut common = operations
        .first()
        .map(|first| first.request.headers.clone())
        .unwrap_or_default();
    common.retain(|name, value| {
        operations
            .iter()
            .all(|other| other.request.headers.get(name) == Some(value))
    });
    let mut lines = render_session(login, &common);
    lines.push("          operations:".into());
    let mut workload = vec!["  workload:\n    type: custom\n    operations:".to_owned()];
    for DraftOperation {
        name,
        request,
        arguments,
        returns_location,
        ..
    } in operations
    {
        let mut call = describe_request(request, &common);
        let unusual = request
            .response
            .status
            .filter(|status| ![200, 201, 204, 304].contains(status));
        call["ok"] = json!(unusual.map(|status| [status]));
        call["fail"] = json!([429]);
        call["answer"] = json!(returns_location.then(|| json!({ "url": "{{header.Location}}" })));
        // Tells `retention` that the write may have failed.
        if matches!(unusual, Some(300..400))
            && request.method != "GET"
            && !*returns_location
            && !request.response.body.is_object()
        {
            call["answer"] = json!({ "redirect": unusual });
        }
        // Pages would fill the history, and no operation uses them.
        if request.method == "GET"
            && request.response.status == Some(200)
            && request.response.body.is_null()
        {
            call["answer"] = "page".into();
        }
        lines.push(format!("            {name}: {}", to_flow(&call)));
        let (is_read, is_delete) = (request.method == "GET", request.method == "DELETE");
        let spec = json!({ "args": arguments, "read_only": is_read.then_some(true), "weight": is_delete.then_some(0.3) });
        workload.push(format!("      {name}: {}", to_flow(&spec)));
    }
    [lines, workload].concat()
}

/// `None` unless `read` returns an object that a request with a marked field creates.
fn render_resource(
    login: &[RecordedRequest],
    operations: &[DraftOperation],
    read: &DraftOperation,
) -> Option<Vec<String>> {
    let (id, source) = read
        .arguments
        .first_key_value()
        .filter(|_| read.request.method == "GET")?;
    let variable = format!("{{{{args.{id}}}}}");
    read.request
        .path
        .trim_end_matches('/')
        .rsplit('/')
        .next()
        .filter(|last| last.starts_with(&variable))?;
    let convert = |text: &str| {
        Some(
            text.replace(&variable[2..], "id}}")
                .replace(VALUE, "{{value}}"),
        )
        .filter(|it| !it.contains("{{args.") && !it.contains(":args."))
    };
    let mut writes = operations
        .iter()
        .filter(|it| it.arguments.contains_key("value"));
    let update = writes
        .clone()
        .find(|it| it.request.path == read.request.path);
    let creator = &if source == "$key" {
        update
    } else {
        writes.find(|it| source["from"] == it.name)
    }?
    .request;
    let (path, body) = (
        convert(&creator.path_and_query())?,
        convert(creator.body.as_ref()?)?,
    );
    let item = Some(convert(&read.request.path_and_query())?);
    let mut headers = creator.headers.clone();
    let resource = json!({
        "item": item.filter(|item| item.starts_with('/') && source != "$key" && *item != format!("{path}/{{{{id}}}}")),
        "update_body": update.and_then(|it| convert(it.request.body.as_ref()?)).filter(|it| *it != body),
        "idempotency_key": headers.remove("idempotency-key").map(|_| creator.method == "POST"),
        "require": update.filter(|it| it.has_if_match).map(|_| ["update-if-match"]),
        "path": path,
        "body": body,
    });
    headers.retain(|name, value| name != "content-type" || value != "application/json");
    let mut lines = render_session(login, &headers);
    // Each client makes sure that the collection exists.
    let collections = operations.iter().filter(|it| {
        let rest = creator.path.strip_prefix(&it.request.path);
        it.request.method == "PUT"
            && it.arguments.is_empty()
            && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    });
    for (collection, index) in collections.zip(login.len()..) {
        lines.extend((index == 0).then(|| "          login:".into()));
        let mut step = describe_request(&collection.request, &headers);
        step["ok"] = json!([200, 201, 204, 409, 412]);
        lines.push(format!("            - {}", to_flow(&step)));
    }
    lines.push(format!(
        "          resource: {}\n  workload: resource",
        to_flow(&resource)
    ));
    Some(lines)
}

pub(super) fn render_suites(
    login: &[RecordedRequest],
    operations: &[DraftOperation],
    others: &[GeneratedFile],
) -> Vec<GeneratedFile> {
    let suite =
        |(file, name): (&str, &str), about: &'static str, lines: Vec<String>| GeneratedFile {
            path: Path::new(FOLDER).join(file),
            about,
            text: fill_target(
                &SUITE.replace("@NAME@", name).replace("@ABOUT@", about),
                others,
            )
            .replace("@BODY@", &lines.join("\n")),
            executable: false,
        };
    let all = suite(
        ("suite.yaml", "requests"),
        "all requests: no crash, no server error, no lost object",
        render_operations(login, operations),
    );
    let resource = operations
        .iter()
        .find_map(|read| render_resource(login, operations, read));
    let resource = resource.map(|lines| {
        suite(
            ("resource.yaml", "resource"),
            "one resource: no lost update, no stale read",
            lines,
        )
    });
    [all].into_iter().chain(resource).collect()
}
