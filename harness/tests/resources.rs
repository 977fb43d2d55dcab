//! The workload `resource`, and operations without a model, against `resources.py`.

use crate::common::{Expected, Run, assert_output, exit, tribunal};

pub(crate) const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/resources.py");
const POSTED: &str = "path: /notes, body: { title: 'a{{value}}' }";
const UPDATE: &str = "update_body: { title: 'b1{{value}}' }";
const NAMED: &str = "path: '/files/{{id}}', body: { title: '{{value}}' }";
const KILL: &str = "{ faults: [kill], quiet: 1s, hold: 100ms }";

fn suite_of(variants: &str, http: &str, workload: &str, nemesis: &str) -> String {
    format!(
        "suite: s
runs:
  - target:
      type: command
      options:
        command: [python3, {SERVER}, '{{{{node.addr}}}}', '{{{{data_dir}}}}', {variants}]
        client: {{ http: {{ {http} }} }}
    workload: {workload}
    nemesis: {nemesis}
    rate: 300
    time: 4s"
    )
}

#[track_caller]
fn run_resource(variants: &str, resource: &str, nemesis: &str, expected: Expected<'_>) {
    let http = format!("resource: {{ {resource} }}");
    Run::new().assert_yaml(&suite_of(variants, &http, "resource", nemesis), expected);
}

fn run_operations(run: &Run, variants: &str, nemesis: &str, expected: Expected<'_>) {
    let http = r#"operations: { ping: { method: GET, path: /notes, answer: ok },
          create: { method: POST, path: /notes, body: '{"title": "a"}' },
          get: { method: GET, path: '/notes/{{args.id}}' }, drop: { method: DELETE, path: '/notes/{{args.id}}' } }"#;
    let workload = "{ type: custom, operations: { ping: {}, create: {}, drop: { args: &id { id: { from: create, value: /id } }, weight: 0.3 },
      get: { args: *id, read_only: true } } }";
    run.assert_yaml(&suite_of(variants, http, workload, nemesis), expected);
}

#[test]
#[ignore = "slow"]
fn a_correct_server_passes_and_the_claim_lists_the_operations() {
    run_resource(
        "",
        &format!("{POSTED}, idempotency_key: true, {UPDATE}"),
        KILL,
        exit(0, &["checked create, retry-create, read"]),
    );
    run_resource(
        "",
        NAMED,
        KILL,
        exit(0, &["checked put, put-if-absent, read"]),
    );
}

#[test]
#[ignore = "slow"]
fn a_correct_server_may_throttle_be_busy_or_redirect_after_a_write() {
    for variant in [
        "'429'",
        "'503'",
        "redirects",
        "redirects, flash",
        "gateway",
        "limiter",
    ] {
        let checked = "checked create, read, read-if-changed, update, update-if-match, delete,";
        run_resource(variant, POSTED, "none", exit(0, &[checked]));
    }
}

#[test]
#[ignore = "slow"]
fn races_and_lost_writes_are_violations() {
    for (bug, resource, nemesis, text) in [
        (
            "lost-update",
            // Only the first conflict on a resource is reported, so no other kind must be possible.
            format!("{POSTED}, except: [update, delete, delete-if-match, list]"),
            "none",
            "If-Match is not",
        ),
        (
            "duplicates",
            format!("{POSTED}, idempotency_key: true, except: [list]"),
            "none",
            "Idempotency-Key",
        ),
        ("no-commit", NAMED.into(), KILL, "not-linearizable"),
    ] {
        run_resource(bug, &resource, nemesis, exit(1, &[text]));
    }
}

#[test]
#[ignore = "slow"]
fn an_unsupported_operation_is_a_gap_unless_it_is_required() {
    run_resource(
        "unconditional",
        POSTED,
        "none",
        exit(0, &["did not check update-if-match"]),
    );
    run_resource(
        "unconditional",
        &format!("{POSTED}, require: [update-if-match]"),
        "none",
        exit(70, &["ignores the precondition"]),
    );
}

#[test]
fn a_disagreement_in_the_probe_shows_request_and_response() {
    run_resource(
        "",
        &POSTED.replace("title", "name"),
        "none",
        exit(
            70,
            &[
                "set-up error",
                "> POST /notes",
                "< 422",
                "title is required",
            ],
        ),
    );
    run_resource(
        "soft-delete",
        POSTED,
        "none",
        exit(70, &["> DELETE /notes/", "except: [delete]"]),
    );
    run_resource(
        "",
        "path: /notes, body: a",
        "none",
        exit(64, &["mark one field"]),
    );
}

#[test]
#[ignore = "slow"]
fn operations_without_a_model_must_keep_objects_and_cause_no_server_error() {
    let run = Run::new();
    run_operations(
        &run,
        "",
        KILL,
        exit(0, &["without a model, this shows only"]),
    );
    assert_output(
        &tribunal(&["check", run.latest("s").to_str().unwrap()]),
        0,
        &["can still be read"],
    );
    run_operations(
        &Run::new(),
        "no-commit",
        KILL,
        exit(1, &["its object is gone"]),
    );
    run_operations(&Run::new(), "errors", "none", exit(1, &["status-500"]));
}

#[test]
fn a_broken_operation_is_not_taken_for_an_unsupported_one() {
    run_resource(
        "broken-delete",
        POSTED,
        "none",
        exit(70, &["> DELETE /notes/", "< 500"]),
    );
}

#[test]
#[ignore = "long: saves a failure, and tries two changes of its server"]
fn a_server_that_ignores_if_match_has_not_fixed_its_if_match_race() {
    let (run, http) = (Run::new(), format!("resource: {{ {POSTED}, {UPDATE} }}"));
    let write = |variants| run.write_suite(&suite_of(variants, &http, "resource", "none"));
    let (suite, out) = (write("lost-update"), run.out());
    assert_output(
        &tribunal(&["search", &suite, "--for", "20s", "--out", &out]),
        1,
        &["commit it"],
    );
    let folder = std::path::Path::new(&suite).with_extension("failures");
    let file = std::fs::read_dir(folder)
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    for (variants, code, text) in [
        ("unconditional", 3, "if-match, which was not tested"),
        ("", 0, "FIXED"),
    ] {
        write(variants);
        assert_output(
            &tribunal(&["replay", file.to_str().unwrap(), "--out", &out]),
            code,
            &[text],
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_list_may_be_a_range() {
    run_resource(
        "ranges",
        &format!("{POSTED}, require: [list]"),
        "none",
        exit(0, &["checked create"]),
    );
}
