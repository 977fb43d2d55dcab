//! When the services of a Compose project start, are ready, restart and stop.
//!
//! The image is a directory with a static busybox, so that no engine is needed.

use std::os::unix::fs::symlink;

use serde_json::{Value as Json, json};

use crate::common::{Run, text_of, tribunal};

/// An adapter for `unique-ids` that succeeds if the service answers by HTTP.
const CLIENT: &str = r#"
import http.client, json, sys, uuid
for line in sys.stdin:
    request, answer = json.loads(line), {"type": "ok"}
    if request["type"] == "open":
        address = request["addr"]
    elif request["type"] == "invoke":
        try:
            connection = http.client.HTTPConnection(address, timeout=0.5)
            connection.request("GET", "/")
            connection.getresponse()
            answer["value"] = uuid.uuid4().hex
        except (OSError, http.client.HTTPException) as error:
            answer = {"type": "fail", "error": str(error)}
    print(json.dumps({"id": request["id"], **answer}), flush=True)
"#;
const SERVE: &str = "exec httpd -f -p 8080";

struct Outcome {
    folder: Run,
    code: Option<i32>,
    text: String,
}

impl Outcome {
    fn assert(&self, code: i32, text: &str) {
        assert_eq!(self.code, Some(code), "{}", self.text);
        assert!(self.text.contains(text), "{}", self.text);
    }

    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.folder.only_run("life").join(file)).unwrap()
    }
}

/// Runs a project. The `command` of each service is a shell script, and clients use `web`. `fields`
/// are added to the plan, except that `leader` is an option of the target.
fn run(mut services: Json, fields: &Json) -> Outcome {
    let folder = Run::new();
    let (image, file) = (
        folder.folder().join("image"),
        folder.folder().join("compose.yaml"),
    );
    for name in ["bin", "etc", "tmp"] {
        std::fs::create_dir_all(image.join(name)).unwrap();
    }
    std::fs::copy("/bin/busybox", image.join("bin/busybox")).unwrap();
    for applet in ["sh", "httpd", "nc", "sleep", "touch", "rm", "grep"] {
        symlink("busybox", image.join("bin").join(applet)).unwrap();
    }
    for service in services.as_object_mut().unwrap().values_mut() {
        service["image"] = json!(image);
        service["environment"] = json!({ "PATH": "/bin" });
        service["command"] = json!(["/bin/sh", "-c", service["command"]]);
    }
    let project = json!({ "name": "life", "services": services });
    std::fs::write(&file, project.to_string()).unwrap();
    let client = folder.folder().join("client.py");
    std::fs::write(&client, CLIENT).unwrap();
    let mut plan = json!({
        "target": { "type": "compose", "options": {
            "file": file,
            "groups": { "web": { "volumes": ["data:/data"] } },
            "client": { "adapter": ["python3", client], "operations": ["generate"], "group": "web" },
        } },
        "workload": "unique-ids", "clients": 2, "rate": 20, "time": "1s", "nemesis": "none",
        "evidence": { "ok_operations": 1, "cross_observations": 0, "concurrency": 0, "final_reads": 0 },
    });
    let mut fields = fields.as_object().cloned().unwrap_or_default();
    if let Some(leader) = fields.remove("leader") {
        plan["target"]["options"]["leader"] = leader;
    }
    plan.as_object_mut().unwrap().extend(fields);
    let suite = folder.folder().join("suite.yaml");
    std::fs::write(
        &suite,
        json!({ "suite": "life", "runs": [plan] }).to_string(),
    )
    .unwrap();
    let output = tribunal(&["run", suite.to_str().unwrap(), "--out", &folder.out()]);
    let words: Vec<String> = text_of(&output)
        .split_whitespace()
        .map(Into::into)
        .collect();
    Outcome {
        folder,
        code: output.status.code(),
        text: words.join(" "),
    }
}

fn one_fault(fault: &str, nodes: &str) -> Json {
    let step = json!({ "at": "200ms", "hold": "1s", "type": fault, "nodes": nodes });
    json!({ "time": "2s", "nemesis": { "schedule": [step] } })
}

#[test]
#[ignore = "needs mount and network namespaces, docker-compose and a static busybox"]
fn a_service_that_exits_without_its_database_is_restarted_and_counted() {
    let web = "nc db 81 </dev/null || { echo 'FATAL no database' >&2; exit 1; }; httpd -p 8080; \
               while nc db 81 </dev/null; do sleep 0.1; done; exit 1";
    let services = json!({
        "db": { "command": "sleep 0.5; exec httpd -f -p 81", "ports": ["81"], "restart": "always" },
        "web": { "command": web, "ports": ["8080"], "restart": "on-failure", "depends_on": ["db"] },
    });
    let outcome = run(services, &one_fault("kill", "db"));
    outcome.assert(0, "web.n1 exited and was restarted");
    assert!(!outcome.text.contains("db.n1 exited"), "{}", outcome.text);
}

#[test]
#[ignore = "needs mount and network namespaces, docker-compose and a static busybox"]
fn crashes_and_restart_loops_do_not_pass() {
    for (command, restart, ports, expected) in [
        ("sleep 1; exit 139", "always", json!([]), "exit code 139"),
        (
            "trap 'exit 139' TERM; sleep 99 & wait",
            "no",
            json!([]),
            "exit code 139",
        ),
        ("sleep 0.8; exit 1", "always", json!([]), "does not stay up"),
        (
            "sleep 0.6; exit 1",
            "on-failure:1",
            json!([]),
            "attempts are used up",
        ),
        ("httpd -p 81; sleep 1", "no", json!(["81"]), "exit code 0"),
    ] {
        let services = json!({
            "web": { "command": SERVE, "ports": ["8080"] },
            "other": { "command": command, "restart": restart, "ports": ports },
        });
        run(services, &json!({ "recovery": "1s", "time": "1500ms" })).assert(1, expected);
    }
}

#[test]
#[ignore = "needs mount and network namespaces, docker-compose and a static busybox"]
fn services_that_run_once_are_awaited_and_left_alone_by_faults() {
    let project = |migration: &str| {
        let awaited = json!({ "migrate": { "condition": "service_completed_successfully" } });
        json!({
            "migrate": { "command": migration },
            "seed": { "command": "echo seeded", "expose": ["8080"] },
            "web": { "command": SERVE, "ports": ["8080"], "depends_on": awaited },
        })
    };
    let outcome = run(project("sleep 0.3; echo done"), &one_fault("kill", "all"));
    outcome.assert(0, "waiting for migrate.n1 to complete");
    assert_eq!(outcome.read("nodes/migrate.n1/stdout"), "done\n");
    assert_eq!(outcome.read("nodes/seed.n1/stdout"), "seeded\n");
    let failed = run(project("echo bad column >&2; exit 3"), &Json::Null);
    assert!(!matches!(failed.code, Some(0 | 1)), "{}", failed.text);
    assert!(failed.text.contains("bad column"), "{}", failed.text);
    // An exit with code 0 does not satisfy `service_healthy`.
    let healthy = json!({ "db": { "condition": "service_healthy" } });
    let services = json!({
        "db": { "command": "true", "healthcheck": { "test": "false", "interval": "1s" } },
        "web": { "command": SERVE, "ports": ["8080"], "depends_on": healthy },
    });
    let gone = run(services, &Json::Null);
    assert!(!matches!(gone.code, Some(0 | 1)), "{}", gone.text);
    // A setup job may exit once it has been healthy.
    let services = json!({
        "db": { "command": "sleep 1", "healthcheck": { "test": "true", "interval": "200ms" } },
        "web": { "command": SERVE, "ports": ["8080"], "depends_on": healthy },
    });
    let setup = run(services, &Json::Null);
    assert_eq!(setup.code, Some(0), "{}", setup.text);
}

#[test]
#[ignore = "needs mount and network namespaces, docker-compose and a static busybox"]
fn dependents_wait_for_docker_s_health_check_and_clients_find_the_port() {
    let db = "touch /tmp/ok; sleep 0.4; rm /tmp/ok; sleep 0.4; httpd -p 81; touch /tmp/ok; exec sleep 99";
    let services = json!({
        "db": { "command": db, "healthcheck": { "test": "test -e /tmp/ok", "interval": "1500ms" } },
        "proxy": {
            "command": "exec sleep 99",
            "healthcheck": { "test": "nc web 8080 </dev/null", "interval": "200ms" },
        },
        "web": {
            "command": format!("httpd -p 9229; nc db 81 </dev/null && {SERVE}"),
            "ports": ["9229", "53/udp", "7000-7001", "8080"],
            "depends_on": {
                "db": { "condition": "service_healthy" },
                "proxy": { "condition": "service_started" },
            },
        },
        "worker": { "command": "exec sleep 99", "expose": ["8080"] },
    });
    run(services, &Json::Null).assert(0, "waiting for db.n1 to be healthy");
}

#[test]
#[ignore = "needs mount and network namespaces, docker-compose and a static busybox"]
fn terminate_sends_the_stop_signal() {
    let web = "trap 'echo stopping; exit' 37; httpd -p 8080; while true; do sleep 0.1; done";
    let services =
        json!({ "web": { "command": web, "ports": ["8080"], "stop_signal": "SIGRTMIN+3" } });
    let outcome = run(services, &one_fault("terminate", "web"));
    outcome.assert(0, "");
    assert_eq!(outcome.read("nodes/web.n1/stdout"), "stopping\nstopping\n");
}

#[test]
#[ignore = "needs mount and network namespaces, FUSE, docker-compose and a static busybox"]
fn a_power_failure_keeps_the_setup_but_not_later_writes() {
    let web = "test -e /data/conf || echo allow > /data/conf; grep -q allow /data/conf || exit 1; \
               httpd -p 8080; while true; do echo more >> /data/log; sleep 0.05; done";
    let services = json!({ "web": { "command": web, "ports": ["8080"] } });
    let outcome = run(services, &one_fault("lose-unsynced", "web"));
    outcome.assert(0, "");
    assert!(outcome.read("history.jsonl").contains("data/log"));
}

#[test]
#[ignore = "needs mount and network namespaces, docker-compose and a static busybox"]
fn a_service_that_fails_soon_after_a_kill_or_never_listens_does_not_pass() {
    let web = json!({ "command": SERVE, "ports": ["8080"] });
    let worker = "[ -e /lock ] && { sleep 2; exit 1; }; touch /lock; exec sleep 99";
    let services = json!({ "web": web, "worker": { "command": worker } });
    run(services, &one_fault("kill", "worker")).assert(1, "worker.n1");
    let services = json!({ "web": web, "db": { "command": "true", "ports": ["81"] } });
    let gone = run(services, &Json::Null);
    assert!(!matches!(gone.code, Some(0 | 1)), "{}", gone.text);
}

#[test]
#[ignore = "needs mount and network namespaces, docker-compose and a static busybox"]
fn a_health_check_that_is_no_longer_awaited_is_not_killed() {
    // Queries for the leader run the health check first, and give up after 2 s.
    let check = "echo begin >> /data/checks; sleep 2.2; echo end >> /data/checks";
    let health = json!({ "test": check, "interval": "100ms" });
    let services = json!({ "web": { "command": SERVE, "ports": ["8080"], "healthcheck": health } });
    let mut fields = one_fault("pause", "web");
    fields["time"] = json!("6s");
    fields["leader"] = json!(["sh", "-c", "echo web.n1"]);
    let outcome = run(services, &fields);
    outcome.assert(0, "PASS");
    let checks = outcome.read("nodes/web.n1/data/data/checks");
    // Without the checks that were given up, only those for readiness would end.
    assert!(checks.matches("end").count() > 4, "{checks}");
}
