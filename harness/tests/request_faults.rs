//! The faults at requests do exactly what the history says, through proxies and across the switch.

use crate::common::{Run, exit};

const SUITE: &str = r#"
suite: requests
runs:
  - target:
      type: command
      options:
        groups:
          store: { command: [python3, -S, SCRIPT, "{{node.host}}", "{{node.port}}"] }
          api: { command: [python3, -S, SCRIPT, "{{node.host}}", "{{node.port}}", "{{store.addr}}"] }
        client: { group: api, http: { operations: { generate: { method: POST, path: /, value: "" } } } }
    workload: unique-ids
    fabric: FABRIC
    clients: 1
    rate: 50
    time: 10s
    timeout: 30s
    recovery: 30s
    nemesis:
      - { type: crash-point, nodes: api, requests: [/second], moment: before }
      - { type: crash-point, nodes: api, requests: [/second], moment: after }
      - { type: lose-reply, between: [api, store], requests: [/second], how: [http-error] }
      - { type: lose-reply, between: [api, store], requests: [/second], how: [resend], delay: 1ms..2ms }
      - { type: hold-request, between: [api, store], delay: 100ms..150ms }
"#;

const FAULTS: [&str; 6] = [
    "crash of api.n1 before POST /second",
    "crash of api.n1 after POST /second",
    "HTTP 504 instead",
    "delivered again",
    "held request POST /first",
    "held request POST /second",
];

fn assert_faults_match_their_effects(fabric: &str) {
    let (run, script) = (
        Run::new(),
        concat!(env!("CARGO_MANIFEST_DIR"), "/tests/two_requests.py"),
    );
    let suite = run.write_suite(&SUITE.replace("SCRIPT", script).replace("FABRIC", fabric));
    let count = |file: &str, parts: &[&str]| {
        let text = std::fs::read_to_string(run.latest("requests").join(file)).unwrap_or_default();
        text.lines()
            .filter(|line| parts.iter().all(|part| line.contains(part)))
            .count()
    };
    let events = FAULTS.map(|fault| format!("\"bit\":true*{fault}"));
    let events = events.each_ref().map(String::as_str);
    run.assert_run(&suite, &[], exit(0, &[]).after(&events));
    let [before, after, errors, resent, held_first, held_second] =
        FAULTS.map(|fault| count("history.jsonl", &[fault, "\"bit\":true"]));
    // On a busy machine, the store may answer a resend too late.
    let resent = resent + count("history.jsonl", &["resend unanswered", "\"bit\":true"]);
    // A busy machine can only make more requests late.
    for (path, held) in [("/first", held_first), ("/second", held_second)] {
        let late = count("nodes/store.n1/stdout", &[path, "late"]);
        assert!(late >= held, "{path}: {held} held, but {late} arrived late");
    }
    let [first, second] = ["/first", "/second"].map(|path| count("nodes/store.n1/stdout", &[path]));
    assert_eq!(second, first - before + resent);
    let seen =
        ["200 200", "200 504", "200 closed"].map(|line| count("nodes/api.n1/stdout", &[line]));
    assert_eq!(
        seen,
        [first - before - after - errors - resent, errors, resent]
    );
}

#[test]
#[ignore = "slow"]
fn requests_are_struck_in_proxies() {
    assert_faults_match_their_effects("proxy");
}

#[test]
#[ignore = "needs network namespaces"]
fn requests_are_struck_in_the_switch() {
    assert_faults_match_their_effects("switch");
}
