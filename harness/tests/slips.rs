//! Mistakes in the HTTP description of a correct server.

use crate::common::{Run, exit, text_of};

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/slips.py");
const SUITE: &str = r#"suite: slips
runs:
  - target:
      type: command
      options:
        command: [python3, "SERVER", "{{node.host}}", "{{node.port}}"]
        client:
          http:
            operations:
              read: { method: GET, path: '/raw/{{key}}', absent: [404] }
              write: { method: PUT, path: '/kv/{{key}}', body: '{"value": {{json:value}}}' }
              cas: { method: POST, path: '/swap/{{key}}', body: '{"from": {{json:from}}, "to": {{json:to}}}', value: /swapped }
    nodes: 1
    workload: register
    nemesis: none
    time: 2s
"#;

fn suite_with(right: &str, wrong: &str) -> String {
    SUITE.replace(right, wrong).replace("SERVER", SERVER)
}

#[test]
fn results_and_refusals_are_read_from_the_body() {
    Run::new().assert_yaml(&suite_with("", ""), exit(0, &[]));
}

#[test]
fn a_new_login_begins_a_new_causal_session() {
    let suite = suite_with("/raw/", "/private/")
        .replace(": register", ": causal")
        .replace(
            "http:",
            "http:\n            login: { method: PUT, path: /kv/login }",
        );
    let run = Run::new();
    run.assert_yaml(&suite, exit(0, &[]));
    let file = std::fs::read(run.latest("slips").join("history.jsonl")).unwrap();
    let history = tribunal_results::history::journal::read(&file[..])
        .unwrap()
        .history;
    let mut logged_out = Vec::new();
    for call in history.calls() {
        assert!(!logged_out.contains(&call.process), "{call}");
        let reason = call.outcome.reason();
        logged_out.extend(
            reason
                .filter(|it| it.code == "status-401")
                .map(|_| call.process),
        );
    }
    assert!(!logged_out.is_empty());
}

#[test]
fn a_wrong_path_recurs_with_one_client_and_shows_no_secret() {
    let (run, secret) = (Run::new(), "Zx81kQp0vLm27Rt5");
    let suite = suite_with("/raw/{{key}}", &["/row/{{key}}?password=", secret].concat());
    let parts = ["even with one client", ":10): GET /row/", "no such route"];
    let output = run.assert_yaml(&suite, exit(1, &parts));
    let verdict = std::fs::read_to_string(run.only_run("slips").join("verdict.json")).unwrap();
    assert!(!verdict.contains(secret) && !text_of(&output).contains(secret));
}

#[test]
fn a_search_names_the_line_of_a_wrong_path() {
    let run = Run::new();
    let file = run.write_suite(&suite_with("/raw/", "/row/").replace("none", "[pause]"));
    run.assert_search(&file, "1s", &["--no-shrink"], exit(1, &[":10): GET /row/"]));
}

#[test]
fn a_request_without_its_arguments_is_refused() {
    for (variable, error) in [
        ("{{key}}", "`read` never sends `{{key}}`"),
        ("{{json:from}}", "`cas` never sends `{{from}}`"),
    ] {
        Run::new().assert_yaml(&suite_with(variable, "1"), exit(64, &[error]));
    }
}

#[test]
fn a_fixed_key_works_until_the_workload_needs_a_second_one() {
    for (length, expected) in [
        (100_000, exit(0, &[])),
        (
            20,
            exit(3, &["`read` never sends `{{key}}`", "a second key"]),
        ),
    ] {
        let workload = format!("{{ type: register, keys: 1, operations_per_key: {length} }}");
        let suite = suite_with("{{key}}", "x").replace(": register", &format!(": {workload}"));
        let run = Run::new();
        run.assert_run(&run.write_suite(&suite), &["--fail-fast"], expected);
    }
}

#[test]
fn a_request_that_never_works_is_a_broken_setup() {
    let parts = ["serves no `cas`", ":12): POST /swap/"];
    Run::new().assert_yaml(&suite_with("/swapped", "/done"), exit(3, &parts));
}
