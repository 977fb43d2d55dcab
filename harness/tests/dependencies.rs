//! Groups with `system` and `once`.

use std::fs;

use serde_json::{Value as Json, json};

use crate::common::{Run, text_of, tribunal};

const CLIENT: &str = r#"
import json, sys, uuid
for line in sys.stdin:
    request, answer = json.loads(line), {"type": "ok"}
    if request["type"] == "invoke":
        answer["value"] = uuid.uuid4().hex
    print(json.dumps({"id": request["id"], **answer}), flush=True)
"#;

/// Runs the groups beside an idle program, and kills all nodes once.
fn run_groups(run: &Run, mut groups: Json) -> (Option<i32>, String) {
    groups["app"] = json!({ "command": ["sleep", "1000"], "ready": "started" });
    let client = json!({ "adapter": ["python3", "-c", CLIENT], "operations": ["generate"] });
    let plan = json!({
        "target": { "type": "command", "options": { "groups": groups, "client": client } },
        "workload": "unique-ids", "clients": 2, "rate": 20, "time": "1s",
        "ready": "60s", "recovery": "60s",
        "nemesis": { "schedule": [{ "at": "200ms", "hold": "300ms", "type": "kill", "nodes": "all" }] },
        "evidence": { "ok_operations": 1, "cross_observations": 0, "concurrency": 0, "final_reads": 0 },
    });
    let suite = run.folder().join("suite.yaml");
    fs::write(
        &suite,
        json!({ "suite": "app", "runs": [plan] }).to_string(),
    )
    .unwrap();
    let output = tribunal(&["run", suite.to_str().unwrap(), "--out", &run.out()]);
    (output.status.code(), text_of(&output))
}

#[test]
fn a_step_runs_once_and_its_failure_is_no_violation() {
    let step = |script: &str| json!({ "step": { "command": ["sh", "-c", script], "once": true } });
    let run = Run::new();
    let (code, text) = run_groups(&run, step("echo begun; sleep 0.5; echo done"));
    assert_eq!(code, Some(0), "{text}");
    let log = fs::read_to_string(run.only_run("app").join("nodes/step.n1/stdout"));
    assert_eq!(log.unwrap(), "begun\ndone\n");
    let (code, text) = run_groups(&Run::new(), step("echo FATAL bad_column >&2; exit 3"));
    assert!(
        !matches!(code, Some(0 | 1)) && text.contains("bad_column"),
        "{text}"
    );
}

#[test]
#[ignore = "needs PostgreSQL and Redis"]
fn programs_reach_servers_by_their_urls() {
    let script = "psql {{db.url}} -c 'create table t ()' -c 'show work_mem' | grep 7MB && \
                  redis-cli -u {{cache.url}} config get appendfsync | grep always";
    let groups = json!({
        "db": { "system": "postgres", "settings": { "work_mem": "7MB" } },
        "cache": { "system": "redis" },
        "step": { "command": ["sh", "-c", script], "once": true, "needs": ["db", "cache"] },
    });
    let (code, text) = run_groups(&Run::new(), groups);
    assert_eq!(code, Some(0), "{text}");
}

#[test]
#[ignore = "needs MariaDB, etcd, NATS, RabbitMQ and network namespaces"]
fn the_other_servers_start_and_restart() {
    let groups =
        ["mariadb", "etcd", "nats", "rabbitmq"].map(|name| (name, json!({ "system": name })));
    let (code, text) = run_groups(&Run::new(), Json::from_iter(groups));
    assert_eq!(code, Some(0), "{text}");
}
