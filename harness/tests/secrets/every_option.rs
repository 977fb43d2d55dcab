//! Puts a secret into each text option of the suite's schema, so that a new option is tested without a new test.

use std::collections::BTreeSet;
use std::sync::Mutex;

use serde_json::{Value as Json, json};

use super::{Project, SHORT, assert_no_secret_below};

const SCHEMA: &str = include_str!("../../../results/schema/suite.json");
const REFERENCE: &str = "{{env.LOGIN}}";
/// The name that stands for any entry of a mapping. It is also an operation.
const ENTRY: &str = "read";
const ITEM: &str = "[]";

/// The paths at which a schema allows free text.
fn list_text_paths(schema: &Json, root: &Json, path: &[String], found: &mut BTreeSet<Vec<String>>) {
    let is_free = ["enum", "const", "pattern"]
        .iter()
        .all(|it| schema.get(it).is_none());
    let is_any = *schema == true
        || schema.as_object().is_some_and(|it| {
            it.keys()
                .all(|key| key == "description" || key == "default")
        });
    if is_any || (is_free && schema["type"].to_string().contains("string")) {
        found.insert(path.to_vec());
    }
    let referenced = schema["$ref"]
        .as_str()
        .and_then(|it| root.pointer(&it[1..]));
    let lists = ["anyOf", "oneOf", "allOf"]
        .into_iter()
        .filter_map(|it| schema[it].as_array());
    for same in lists
        .flatten()
        .chain(referenced)
        .chain(schema.get("then"))
        .chain(schema.get("else"))
    {
        list_text_paths(same, root, path, found);
    }
    let named = schema["properties"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, it)| (name.as_str(), it));
    for (name, inner) in named.chain([
        (ENTRY, &schema["additionalProperties"]),
        (ITEM, &schema["items"]),
    ]) {
        // A group has the options of its target.
        if !inner.is_null() && name != "groups" {
            list_text_paths(inner, root, &[path, &[name.into()]].concat(), found);
        }
    }
}

/// Appends the reference to a list or a text, or else sets it.
fn insert_secret(value: &mut Json, path: &[String]) {
    match path {
        [] => *value = json!(format!("{}{REFERENCE}", value.as_str().unwrap_or_default())),
        [name, rest @ ..] if name == ITEM => {
            let (mut items, mut item) = (value.as_array().cloned().unwrap_or_default(), Json::Null);
            insert_secret(&mut item, rest);
            items.push(item);
            *value = items.into();
        }
        [name, rest @ ..] => {
            if !value.is_object() {
                *value = json!({});
            }
            insert_secret(&mut value[name], rest);
        }
    }
}

/// A run that has what the option at `path` needs. Most end in a violation, which writes the most.
fn build_run(part: &str, path: &[String]) -> Json {
    let has = |name: &str| path.iter().any(|it| it == name);
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/secrets/echo_store.py");
    let request = |method| json!({ "method": method, "path": "/{{key}}" });
    let mut options = json!({
        "command": ["python3", "-S", program, "{{node.addr}}"],
        "client": { "http": { "operations": { "read": request("GET"), "write": { "method": "PUT", "path": "/{{key}}/{{value}}" } } } },
    });
    options["client"]["http"]["operations"]["read"]["value"] = json!("");
    let mut workload = json!({ "type": "register", "overtime": "100ms" });
    match path.get(1).map_or("", String::as_str) {
        "client" if has("login") => {
            options["client"]["http"]["login"] = json!({ "method": "PUT", "path": "/login" })
        }
        "client" if has("resource") => {
            options["client"]["http"] =
                json!({ "resource": { "path": "/notes", "body": { "title": "{{value}}" } } });
            workload["type"] = json!("resource");
        }
        "client" if !has("http") => {
            options["client"] = json!({ "adapter": ["python3", "-S", program, "adapter"] })
        }
        "vary" | "drawn" | "vary_labels" => {
            (options["env"], options["vary"]) =
                (json!({ "A": "{{vary.read}}" }), json!({ ENTRY: ["first"] }));
        }
        name @ ("status" | "leader" | "reset" | "version" | "running") => {
            options[name] = json!(["echo"])
        }
        name @ ("status_http" | "leader_http") => {
            options[name] = json!({ "url": "http://{{node.addr}}/", "value": "/a" })
        }
        "members" => options["members"] = json!({ "add": ["echo"], "remove": ["echo"] }),
        _ => {}
    }
    let mut run = json!({
        "target": { "type": "command", "options": options }, "workload": workload, "nemesis": "none", "nodes": 1,
        "clients": 2, "rate": 50, "time": "300ms", "timeout": "1s", "recovery": "1s", "ready": "3s",
    });
    match part.split_once('.').unwrap() {
        ("fault", name) => {
            let mut fault = match name {
                "command" => {
                    json!({ "type": name, "inject": ["echo"], "heal": ["echo"], "shows": ["echo"] })
                }
                _ => json!({ "type": name }),
            };
            insert_secret(&mut fault, path);
            run["nemesis"] = json!({ "faults": [fault], "quiet": "10ms", "hold": "10ms" });
        }
        (_, name) => {
            let own = match name {
                "command" => options,
                "embedded" | "database" => {
                    json!({ "command": ["python3", "-S", program, "adapter"] })
                }
                "maelstrom" => json!({ "bin": "echo", "speaks": "lin-kv" }),
                _ => json!({}),
            };
            run["target"] = json!({ "type": name, "options": own });
            insert_secret(&mut run["target"], path);
        }
    }
    run
}

/// Returns whether the suite accepts the secret. A refusal must not show it either.
fn check_option(run: &Json) -> bool {
    let project = Project::new(&json!({ "runs": [run] }).to_string());
    let variables = [
        ("LOGIN", SHORT),
        ("GITHUB_ACTIONS", "true"),
        ("GITHUB_STEP_SUMMARY", "step.md"),
    ];
    let execute = |line: &str| project.run_with(&variables, line, &[0, 1, 2, 3, 64, 70]);
    let is_accepted = execute("run suite.yaml --dry-run").contains("\nruns:\n");
    // Runs of these targets would take the secret for the name of a host.
    if is_accepted && !["running", "sql"].contains(&run["target"]["type"].as_str().unwrap()) {
        execute("run suite.yaml --junit run.xml");
        execute(
            "search suite.yaml --for 1s --jobs 1 --no-shrink --keep-going --corpus corpus --junit search.xml --format json",
        );
        execute("report artifacts runs --small small --full full");
    }
    assert_no_secret_below(project.folder.path());
    is_accepted
}

#[test]
#[ignore = "long: needs the servers of the built-in targets"]
fn no_text_option_reveals_its_secret_in_a_run_or_a_search() {
    let schema: Json = serde_json::from_str(SCHEMA).unwrap();
    let mut options = Vec::new();
    for (part, definition) in schema["$defs"].as_object().unwrap() {
        // The rest of a suite accepts no variables.
        if part.starts_with("target.") || part.starts_with("fault.") {
            let mut paths = BTreeSet::new();
            list_text_paths(definition, &schema, &[], &mut paths);
            options.extend(
                paths
                    .iter()
                    .map(|path| (format!("{part}.{}", path.join(".")), build_run(part, path))),
            );
        }
    }
    let (options, results) = (Mutex::new(options), Mutex::new(Vec::new()));
    let next = || options.lock().unwrap().pop();
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while let Some((name, run)) = next() {
                    let result = std::panic::catch_unwind(|| check_option(&run)).ok();
                    results.lock().unwrap().push((name, result));
                }
            });
        }
    });
    let results = results.into_inner().unwrap();
    let select = |wanted| {
        Vec::from_iter(
            results
                .iter()
                .filter(|it| it.1 == wanted)
                .map(|it| it.0.as_str()),
        )
    };
    let accepted = select(Some(true));
    println!(
        "{} of {} options accept a secret: {accepted:?}",
        accepted.len(),
        results.len()
    );
    assert_eq!(select(None), [""; 0], "these options leak");
    for name in [
        "target.command.options.vary.read.[]",
        "target.command.options.client.http.login.path",
        "fault.command.heal.[]",
    ] {
        assert!(accepted.contains(&name), "{name}");
    }
}
