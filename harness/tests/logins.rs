//! A connection that dies silently during its login, and the timeouts that a search sees on a client's link.

use serde_json::{Value as Json, json};

use crate::common::{Run, assert_output, exit, text_of, tribunal};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/logins.py");

fn build_suite(guard: &str, fabric: &str, nemesis: &Json) -> String {
    let client = json!({ "adapter": ["python3", "-B", SCRIPT, guard], "operations": ["read", "write"], "supports": ["share"] });
    let command = ["python3", "-B", SCRIPT, "{{node.host}}", "{{node.port}}"];
    let plan = json!({
        "target": { "type": "command", "options": { "command": command, "client": client } },
        "workload": "register", "nemesis": nemesis, "fabric": fabric,
        "nodes": 1, "clients": 8, "rate": 100, "time": "6s", "timeout": "1s", "recovery": "4s",
    });
    json!({ "runs": [plan] }).to_string()
}

fn assert_only_an_unguarded_login_hangs(fabric: &str) {
    let detail = json!({
        "how": ["close"], "delay": "50ms", "point": "PUT (clients → nodes)", "exact": true,
        "login": { "how": "silence", "skipped": 0 },
    });
    let injection = json!({ "fault": "lose-reply", "nodes": ["n1"], "links": [["clients", "n1"]], "detail": detail });
    let nemesis = json!({ "schedule": [{ "at": "1s", "hold": "20ms", "injection": injection }] });
    for (guard, expected) in [
        ("nothing", exit(1, &["stuck-client"])),
        ("timeout", exit(0, &[])),
        ("keepalive", exit(0, &[])),
    ] {
        let run = Run::new();
        run.assert_yaml(&build_suite(guard, fabric, &nemesis), expected);
        let history = std::fs::read_to_string(run.only_run("suite").join("history.jsonl")).unwrap();
        assert!(
            history.contains("died silently during its login"),
            "{guard}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_login_dies_silently_in_a_proxy() {
    assert_only_an_unguarded_login_hangs("proxy");
}

#[test]
#[ignore = "needs network namespaces"]
fn a_login_dies_silently_in_the_switch() {
    assert_only_an_unguarded_login_hangs("switch");
}

fn assert_search_shows_timeout(fabric: &str) {
    let run = Run::new();
    let nemesis = json!({ "faults": ["pause"], "hold": "1500ms", "quiet": "500ms" });
    let suite = run.write_suite(&build_suite("timeout", fabric, &nemesis));
    let output = tribunal(&[
        "search",
        &suite,
        "--for",
        "1s",
        "--jobs",
        "1",
        "--out",
        &run.out(),
    ]);
    assert_output(&output, 0, &["clients → nodes: gives up after "]);
    assert!(!text_of(&output).contains("unmeasured"));
}

#[test]
#[ignore = "slow"]
fn a_search_measures_the_timeout_of_a_client_in_a_proxy() {
    assert_search_shows_timeout("proxy");
}

#[test]
#[ignore = "needs network namespaces"]
fn a_search_measures_the_timeout_of_a_client_in_the_switch() {
    assert_search_shows_timeout("switch");
}
