//! Groups with `system`, `once` and `restart`.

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
    let client =
        json!({ "adapter": ["python3", "-c", CLIENT], "operations": ["generate"], "group": "app" });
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
#[ignore = "slow"]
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
                  psql {{db.url}} -Atc \"select 'Ä' ilike 'ä' and 'a' < 'B'\" | grep -x t && \
                  test $PGSSLMODE = disable && \
                  redis-cli -u {{cache.url}} config get appendfsync | grep always";
    let groups = json!({
        "db": { "system": "postgres", "settings": { "work_mem": "7MB" } },
        "cache": { "system": "redis", "settings": { "requirepass": "p@ss/word" } },
        "step": { "command": ["sh", "-c", script], "once": true, "needs": ["db", "cache"] },
    });
    let (code, text) = run_groups(&Run::new(), groups);
    assert_eq!(code, Some(0), "{text}");
}

#[test]
#[ignore = "long: restarts four more ready-made servers"]
fn the_other_servers_start_and_restart() {
    let groups =
        ["mariadb", "etcd", "nats", "rabbitmq"].map(|name| (name, json!({ "system": name })));
    let (code, text) = run_groups(&Run::new(), Json::from_iter(groups));
    assert_eq!(code, Some(0), "{text}");
}

#[test]
#[ignore = "slow"]
fn a_restart_policy_excuses_an_exit_but_no_crash() {
    for (restart, exit, is_excused) in [
        ("on-failure", "exit 1", true),
        ("no", "exit 1", false),
        ("always", "kill -SEGV $$", false),
    ] {
        // Only the second process exits, which starts after the kill.
        let script = format!(
            "cd {{{{data_dir}}}}; echo >>starts; [ $(wc -l <starts) != 2 ] || {exit}; echo up; exec sleep 1000"
        );
        let leader = json!({ "command": ["sh", "-c", script], "ready": { "log": "up" }, "restart": restart });
        let (code, text) = run_groups(&Run::new(), json!({ "worker": leader }));
        assert_eq!(code, Some(i32::from(!is_excused)), "{text}");
        assert_eq!(text.contains("was restarted 1 time"), is_excused, "{text}");
    }
}

#[test]
#[ignore = "slow"]
fn a_crash_on_a_full_disk_is_a_harness_error() {
    let script = "echo 'PANIC:  No space left on device'; echo SIGABRT; exec sleep 1000";
    let store = json!({ "command": ["sh", "-c", script], "ready": { "log": "SIGABRT" } });
    let (code, text) = run_groups(&Run::new(), json!({ "store": store }));
    assert!(
        code == Some(70) && text.contains("free some space"),
        "{text}"
    );
}

#[test]
fn a_damaged_cached_directory_is_named_and_replaced() {
    let script = concat!(
        include_str!("../../targets/src/systems/set_up.sh"),
        r#"set -eu
        data=data TRIBUNAL_TEMPLATE=cache/db
        create() { mkdir -p "$data/empty"; echo good >"$data/file"; }
        create_or_copy true
        for damage in true 'rm file' 'rmdir empty' 'truncate -s 1 file'; do
            (cd "$template" && $damage)
            create_or_copy true
            grep good data/file
            test -d data/empty
        done"#
    );
    let run = Run::new();
    let output = std::process::Command::new("sh")
        .args(["-c", script])
        .current_dir(run.folder())
        .output()
        .unwrap();
    let text = text_of(&output);
    assert!(output.status.success(), "{text}");
    assert_eq!(text.matches("directory cache/db-").count(), 3, "{text}");
}
