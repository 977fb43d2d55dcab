//! What was not tested or not decided is shown everywhere, and does not pass if the suite asked for it.

use std::process::{Command, Output};

use crate::common::{Expected, Run, assert_output, exit, text_of, tribunal};

/// Registers and locks. Arguments: a defect, the address, and a file that counts the starts.
const SERVER: &str = r#"
import itertools, json, sys, threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
defect, host, port, starts = sys.argv[1:]
with open(starts, "a") as file:
    file.write("x")
    if defect == "flaky-start" and file.tell() % 2 == 0:
        sys.exit("lost a race")
values, guard, count = {}, threading.Lock(), itertools.count(1)
def answer(name, key, value=None):
    number = next(count)
    if defect == "errors" and number % 5 == 0:
        return 500, "NullPointerException"
    if name == "write":
        values[key] = int(value)
    if name in ("request", "acquire", "release"):
        queue = values.setdefault(key, {})
        if name == "request":
            queue.pop(value, None)
            return 200, {"ticket": queue.setdefault(value, number)}
        if next(iter(queue), None) != value:
            return 409, None
        token = queue.pop(value) if name == "release" else queue[value]
        return 200, {"token": token, "lease_ms": 600000}
    return 200, values.get(key)
class Handler(BaseHTTPRequestHandler):
    protocol_version, wbufsize, log_message = "HTTP/1.1", -1, lambda *_: None
    def do_POST(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with guard:
            status, body = answer(*self.path.split("/")[1:])
        body = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)
ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
"#;

const SUITE: &str = r#"suite: gaps
runs:
  - name: server
    nodes: 1
    clients: 3
    time: 1s
    timeout: 30s
    ready: 60s
    evidence: { ok_operations: 20, cross_observations: 0, concurrency: 1, final_reads: 0 }
    workload: { WORKLOAD }
    target:
      type: command
      options:
        command: [python3, -S, "{{suite.dir}}/server.py", DEFECT, "{{node.host}}", "{{node.port}}", "{{suite.dir}}/fixture.log"]
        client:
          http:
            operations:"#;
const REGISTER: &str = r#"
              read: { method: POST, path: "/read/{{key}}", value: "" }
              write: { method: POST, path: "/write/{{key}}/{{value}}" }"#;
/// A re-entry has no value for the body.
const LOCK: &str = r#"
              request: { method: POST, path: "/request/{{key}}/{{process}}", value: "" }
              acquire: { method: POST, path: "/acquire/{{key}}/{{process}}", body: "{{json:value}}", value: "", fail: [409] }
              release: { method: POST, path: "/release/{{key}}/{{process}}", fail: [409] }"#;

fn write_suite(run: &Run, defect: &str, workload: &str, operations: &str) -> String {
    std::fs::write(run.folder().join("server.py"), SERVER).unwrap();
    run.write_suite(
        &(SUITE
            .replace("DEFECT", defect)
            .replace("WORKLOAD", workload)
            + operations),
    )
}

fn assert_search(run: &Run, suite: &str, expected: Expected<'_>) -> Output {
    run.assert_search(suite, "3s", &["-v", "--jobs", "1"], expected)
}

#[test]
#[ignore = "slow"]
fn errors_outside_faults_pass_and_are_in_every_format() {
    let run = Run::new();
    let suite = write_suite(&run, "errors", "type: register", REGISTER);
    let parts = [
        "errors outside faults",
        "status-500",
        "NullPointerException",
    ];
    run.assert_run(&suite, &[], exit(0, &parts));
    let dir = run.latest("gaps").canonicalize().unwrap();
    for (file, part) in [
        ("verdict.json", r#""kind": "errors""#),
        ("report.html", "<code>errors</code>"),
        ("junit.xml", "gaps: [errors]"),
        ("summary.md", "**errors**"),
    ] {
        let text = std::fs::read_to_string(dir.join(file)).unwrap();
        assert!(text.contains(part) && text.contains(parts[2]), "{file}");
    }
    assert_output(&tribunal(&["check", dir.to_str().unwrap()]), 0, &parts);
    let mut merge = Command::new(env!("CARGO_BIN_EXE_tribunal"));
    merge
        .args(["report", "merge"])
        .arg(&dir)
        .env("GITHUB_ACTIONS", "true")
        .env_remove("GITHUB_STEP_SUMMARY");
    assert_output(
        &merge.output().unwrap(),
        0,
        &["gap server:", "::warning title=", parts[2]],
    );
    let searched = assert_search(&run, &suite, exit(0, &parts));
    // Runs that pass are deleted, but not the one that a gap names.
    let text = text_of(&searched);
    let example = text
        .lines()
        .find_map(|line| line.trim().strip_prefix("as in "))
        .unwrap();
    assert_output(&tribunal(&["report", example.trim()]), 0, &[]);
}

#[test]
#[ignore = "slow"]
fn a_suite_can_forbid_errors() {
    for (defect, option, code, part) in [
        ("errors", "errors: violation", 1, "unexpected-error"),
        ("none", "errors: violation", 0, "nothing wrong"),
        ("none", "errors: fatal", 64, "violation"),
        ("none", "forbid_gaps: [erors]", 64, "unknown kind of gap"),
    ] {
        let run = Run::new();
        let suite = write_suite(&run, defect, &format!("type: register, {option}"), REGISTER);
        run.assert_run(&suite, &[], exit(code, &[part]));
    }
}

#[test]
#[ignore = "slow"]
fn re_entries_that_are_never_sent_pass_neither_a_run_nor_its_replay() {
    let run = Run::new();
    let suite = write_suite(
        &run,
        "none",
        "type: lock, locks: 1, long_share: 0, abandon_share: 0",
        LOCK,
    );
    // A trial with this many operations has a re-entry.
    let yaml = std::fs::read_to_string(suite).unwrap();
    let suite = run.write_suite(&yaml.replace("ok_operations: 20", "ok_operations: 150"));
    let parts = [
        "no violation was found, but",
        "could not be sent",
        "acquire",
    ];
    run.assert_run(&suite, &[], exit(3, &parts));
    let dir = run.latest("gaps").display().to_string();
    assert_output(
        &tribunal(&["replay", &dir, "--times", "1"]),
        3,
        &["undecided"],
    );
}

#[test]
#[ignore = "slow"]
fn a_search_does_not_pass_if_a_node_dies_at_every_other_start() {
    let run = Run::new();
    let suite = write_suite(&run, "flaky-start", "type: register", REGISTER);
    let expected = exit(70, &[" pass ", "runs: no verdict", "lost a race"]);
    // The first run must not be the only one that can pass.
    run.assert_search(
        &suite,
        "15s",
        &["-v", "--jobs", "1"],
        expected.after(&["xx"]),
    );
}

#[test]
#[ignore = "slow"]
fn a_search_does_not_pass_if_a_listed_fault_never_takes_effect() {
    let nemesis = r#"
    nemesis: [pause, { type: lose-reply, requests: ["GET /missing"] }]"#;
    let run = Run::new();
    let suite = write_suite(
        &run,
        "none",
        "type: register",
        &[REGISTER, nemesis].concat(),
    );
    let gap = "faults that were not tested: lose-reply (";
    assert_search(&run, &suite, exit(3, &[" pass pause", gap]));
}

#[test]
#[ignore = "slow"]
fn a_rule_that_cannot_fail_is_a_gap_of_a_search_and_can_be_forbidden() {
    let rules = r#"import sys
for _ in sys.stdin: print('{"rules":[{"name":"idle","violations":[]}]}', flush=True)"#;
    let operations = "\n              look: { method: POST, path: /read/k }";
    let workload =
        r#"type: custom, operations: { look: {} }, rules: [python3, -S, "{{suite.dir}}/rules.py"]"#;
    for (forbidden, code, awaited) in [("", 0, " pass "), ("vacuous-rule", 3, "but idle")] {
        let run = Run::new();
        std::fs::write(run.folder().join("rules.py"), rules).unwrap();
        let suite = write_suite(
            &run,
            "none",
            &format!("{workload}, forbid_gaps: [{forbidden}]"),
            operations,
        );
        assert_search(&run, &suite, exit(code, &[awaited, "idle never objected"]));
    }
}
