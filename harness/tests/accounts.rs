//! A violation begins with its chronology, in the terminal and in the report.

use serde_json::json;

use crate::common::{Run, text_of, tribunal};

#[test]
#[ignore = "slow"]
fn lost_writes_are_one_incident_with_the_unusual_line_among_thousands() {
    let (run, secret) = (Run::new(), "kqzvhwmxbtrplsdnfgjc");
    let operations = json!({
        "add": { "method": "POST", "path": "/{{key}}/{{value}}" },
        "members": { "method": "GET", "path": "/{{key}}", "value": "" },
    });
    let command = [
        "python3",
        "-S",
        concat!(env!("CARGO_MANIFEST_DIR"), "/tests/accounts.py"),
        "{{node.host}}",
        "{{node.port}}",
    ];
    let options = json!({ "command": command, "env": { "API_TOKEN": secret }, "client": { "http": { "operations": operations } } });
    let plan = json!({
        "target": { "type": "command", "options": options }, "workload": "set", "nodes": 1, "clients": 2,
        "rate": 100, "time": "4s", "nemesis": { "schedule": [{ "at": "2s", "type": "kill" }] },
    });
    let file = run.folder().join("suite.yaml");
    std::fs::write(
        &file,
        json!({ "suite": "accounts", "runs": [plan] }).to_string(),
    )
    .unwrap();
    let text = text_of(&tribunal(&[
        "run",
        file.to_str().unwrap(),
        "--out",
        &run.out(),
    ]));
    let parts = [
        "writes are lost; n1 acknowledged all of them",
        "n1 acknowledges p",
        "kill n1",
        "n1 restarts",
        "n1 │ info no snapshot for <b>***",
        "n1 answers p",
        ", but without ",
    ];
    let places = parts.map(|part| text.find(part));
    assert!(places[0].is_some() && places.is_sorted(), "{text}");
    for absent in [
        "served a request",
        "starting up",
        "\x1b[2J",
        secret,
        "more anomalies",
    ] {
        assert!(!text.contains(absent), "{absent}: {text}");
    }
    let page = std::fs::read_to_string(run.latest("accounts").join("report.html")).unwrap();
    assert!(page.contains("href=\"#log-") && page.contains("lines of n1 are not shown"));
    assert!(!page.contains("<b>***") && !page.contains(secret));
}

#[test]
#[ignore = "slow"]
fn the_events_of_a_logged_crash_end_with_its_exit() {
    let serve = "exec python3 -Sm http.server -b {{node.host}} {{node.port}}";
    let crash = format!("mkdir started || {{ echo 'panic: no index'; exit 2; }}; {serve}");
    let groups = json!({ "db": { "command": ["sh", "-c", crash] }, "web": { "command": ["sh", "-c", serve] } });
    let operations = json!({
        "read": { "method": "GET", "path": "/{{key}}", "fail": [404] },
        "write": { "method": "GET", "path": "/?{{key}}={{value}}" },
    });
    let client = json!({ "group": "web", "http": { "operations": operations } });
    let schedule = json!([
        { "at": "500ms", "type": "kill", "nodes": ["db.n1"] },
        { "when": { "log": "panic:" }, "await": { "operation": "write", "after": "2s" }, "type": "pause" },
    ]);
    let plan = json!({
        "target": { "type": "command", "options": { "groups": groups, "client": client } }, "workload": "register",
        "clients": 2, "rate": 20, "time": "5s", "timeout": "5s", "nemesis": { "schedule": schedule },
    });
    let run = Run::new();
    let suite = run.write_suite(&json!({ "runs": [plan] }).to_string());
    let text = text_of(&tribunal(&["run", &suite, "-q", "--out", &run.out()]));
    assert!(
        text.contains("logged a crash") && text.contains("db.n1 exits"),
        "{text}"
    );
    assert!(!text.contains("pause web.n1"), "{text}");
}
