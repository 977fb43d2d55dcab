//! The workload `resource`, and operations without a model, against `resources.py`.

use std::process::Output;

use crate::common::{Run, assert_output, is_starved, tribunal, unwrapped_text_of};

pub(crate) const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/resources.py");
const POSTED: &str = "path: /notes, body: { title: 'a{{value}}' }";
const UPDATE: &str = "update_body: { title: 'b1{{value}}' }";
const NAMED: &str = "path: '/files/{{id}}', body: { title: '{{value}}' }";
const KILL: &str = "{ faults: [kill], quiet: 1s, hold: 100ms }";

fn run_server(run: &Run, variants: &str, http: &str, workload: &str, nemesis: &str) -> Output {
    run.run_yaml(&suite_of(variants, http, workload, nemesis))
}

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

fn run_resource(variants: &str, resource: &str, nemesis: &str) -> Output {
    run_server(
        &Run::new(),
        variants,
        &format!("resource: {{ {resource} }}"),
        "resource",
        nemesis,
    )
}

fn run_operations(run: &Run, variants: &str, nemesis: &str) -> Output {
    let http = r#"operations: { ping: { method: GET, path: /notes, answer: ok },
          create: { method: POST, path: /notes, body: '{"title": "a"}' },
          get: { method: GET, path: '/notes/{{args.id}}' }, drop: { method: DELETE, path: '/notes/{{args.id}}' } }"#;
    let workload = "{ type: custom, operations: { ping: {}, create: {}, drop: { args: &id { id: { from: create, value: /id } }, weight: 0.3 },
      get: { args: *id, read_only: true } } }";
    run_server(run, variants, http, workload, nemesis)
}

#[test]
fn a_correct_server_passes_and_the_claim_lists_the_operations() {
    let posted = run_resource(
        "",
        &format!("{POSTED}, idempotency_key: true, {UPDATE}"),
        KILL,
    );
    assert_output(&posted, 0, &["checked create, retry-create, read"]);
    assert_output(
        &run_resource("", NAMED, KILL),
        0,
        &["checked put, put-if-absent, read"],
    );
}

#[test]
fn a_correct_server_may_throttle_be_busy_or_redirect_after_a_write() {
    for variant in ["'429'", "'503'", "redirects"] {
        let checked = "checked create, read, read-if-changed, update, update-if-match, delete";
        assert_output(&run_resource(variant, POSTED, "none"), 0, &[checked]);
    }
}

#[test]
fn races_and_lost_writes_are_violations() {
    for (bug, resource, nemesis, text) in [
        (
            "lost-update",
            format!("{NAMED}, except: [put-if-absent, delete, delete-if-match]"),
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
        // Only the first conflict on each resource is reported, and all of a short run's may be others.
        let (run, http) = (Run::new(), format!("resource: {{ {resource} }}"));
        let suite = run.write_suite(&suite_of(bug, &http, "resource", nemesis));
        let output = run.lengthen_until(&suite, &[], |output| match output.status.code() {
            Some(1) => unwrapped_text_of(output).contains(text),
            _ => !is_starved(output),
        });
        assert_output(&output, 1, &[text]);
    }
}

#[test]
fn an_unsupported_operation_is_a_gap_unless_it_is_required() {
    assert_output(
        &run_resource("unconditional", POSTED, "none"),
        0,
        &["did not check update-if-match"],
    );
    let required = run_resource(
        "unconditional",
        &format!("{POSTED}, require: [update-if-match]"),
        "none",
    );
    assert_output(&required, 70, &["ignores the precondition"]);
}

#[test]
fn a_disagreement_in_the_probe_shows_request_and_response() {
    let rejected = run_resource("", &POSTED.replace("title", "name"), "none");
    assert_output(
        &rejected,
        70,
        &[
            "set-up error",
            "> POST /notes",
            "< 422",
            "title is required",
        ],
    );
    assert_output(
        &run_resource("soft-delete", POSTED, "none"),
        70,
        &["> DELETE /notes/", "except: [delete]"],
    );
    assert_output(
        &run_resource("", "path: /notes, body: a", "none"),
        64,
        &["mark one field"],
    );
}

#[test]
fn operations_without_a_model_must_keep_objects_and_cause_no_server_error() {
    let run = Run::new();
    assert_output(
        &run_operations(&run, "", KILL),
        0,
        &["without a model, this shows only"],
    );
    assert_output(
        &tribunal(&["check", run.latest("s").to_str().unwrap()]),
        0,
        &["can still be read"],
    );
    assert_output(
        &run_operations(&Run::new(), "no-commit", KILL),
        1,
        &["its object is gone"],
    );
    assert_output(
        &run_operations(&Run::new(), "errors", "none"),
        1,
        &["status-500"],
    );
}

#[test]
fn a_broken_operation_is_not_taken_for_an_unsupported_one() {
    assert_output(
        &run_resource("broken-delete", POSTED, "none"),
        70,
        &["> DELETE /notes/", "< 500"],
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
