//! A cluster works without options for its network, and a broken set-up ends before the first fault.

use std::net::TcpListener;
use std::process::Output;

use serde_json::{Value as Json, json};
use tribunal_results::verdict::gap_tally::GapTally;
use tribunal_results::{History, RunVerdict};

use crate::common::{
    Expected, Run, assert_output, exit, processes_of, text_of, tribunal, wait_until,
};

const NODE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/small_cluster.py");
pub(crate) const SWITCH: &str = "using `fabric: switch`";
const FORM_CLUSTER: &str = "import sys, http.client as h
for node in sys.argv[1].split(','):
    c = h.HTTPConnection(node); c.request('PUT', '/members', sys.argv[1]); c.getresponse()";

/// Three nodes under partitions.
pub(crate) fn plan(run: &Run, mode: &str) -> Json {
    let mut options = json!({
        "command": ["python3", NODE, mode, "{{node.id}}", "{{node.addr}}", "{{peer.n1.addr}}"],
        "env": { "ANNOUNCEMENT": run.folder().join("announcement") },
        "client": { "http": { "operations": {
            "read": { "method": "GET", "path": "/{{key}}", "value": "", "fail": [503] },
            "write": { "method": "PUT", "path": "/{{key}}", "body": "{{value}}", "fail": [503] },
        } } },
    });
    let mut plan = json!({ "workload": "register", "nemesis": ["partition"], "rate": 100, "time": "3s", "ready": "60s" });
    if mode == "bootstrap" {
        let mut command = options.as_object_mut().unwrap().remove("command").unwrap();
        command.as_array_mut().unwrap().pop();
        options["groups"] = json!({
            "db": { "count": 3, "command": command },
            "form": { "once": true, "needs": ["db"], "command": ["python3", "-c", FORM_CLUSTER, "{{db}}"] },
        });
    } else {
        plan["nodes"] = 3.into();
    }
    plan["target"] = json!({ "type": "command", "options": options });
    plan
}

pub(crate) fn write_suite(run: &Run, plan: &Json) -> String {
    run.write_suite(&json!({ "suite": "cluster", "runs": [plan] }).to_string())
}

#[track_caller]
pub(crate) fn execute(run: &Run, plan: &Json, expected: Expected<'_>) -> Output {
    run.assert_run(&write_suite(run, plan), &[], expected)
}

fn read(run: &Run, file: &str) -> String {
    std::fs::read_to_string(run.latest("cluster").join(file)).unwrap()
}

fn history(run: &Run) -> History {
    let text = read(run, "history.jsonl");
    let journal = tribunal_results::history::journal::read(text.as_bytes());
    journal.unwrap().history
}

#[test]
#[ignore = "needs network namespaces"]
fn traffic_that_proxies_cannot_carry_moves_a_run_to_the_switch() {
    for (mode, port) in [
        (
            "second-port",
            json!({ "transport": "tcp", "number": 31000 }),
        ),
        ("next-port", json!({ "transport": "tcp", "number": 21001 })),
        ("udp", json!({ "transport": "udp", "number": 21000 })),
        ("announced", json!({ "transport": "tcp", "number": 21000 })),
        ("bootstrap", json!({ "transport": "tcp", "number": 21000 })),
    ] {
        let run = Run::new();
        execute(&run, &plan(&run, mode), exit(0, &[SWITCH]));
        assert!(read(&run, "plan.yaml").contains("fabric: switch"), "{mode}");
        let profile: Json = serde_json::from_str(&read(&run, "measured.json")).unwrap();
        let mut links = profile["links"].as_array().unwrap().iter();
        let link = links.find(|link| link["from"].as_str().unwrap().ends_with("n2"));
        assert_eq!(link.unwrap()["ports"], json!([port]), "{mode}");
    }
}

#[test]
#[ignore = "needs network namespaces"]
fn a_search_chooses_the_switch_once_and_its_faults_with_it() {
    let run = Run::new();
    let mut plan = plan(&run, "udp");
    plan["nemesis"] = json!({ "type": "auto", "except": ["kill", "kill-starting", "terminate", "restart", "crash-point", "power-failure", "lose-unsynced", "packet-duplication", "packet-reordering", "delay", "throttle", "pause", "slow-cpu"] });
    let suite = write_suite(&run, &plan);
    let output = tribunal(&["search", &suite, "-v", "--for", "15s", "--out", &run.out()]);
    let text = text_of(&output);
    assert_eq!(text.matches(SWITCH).count(), 1, "{text}");
    assert!(
        text.contains("packet-loss") && !text.contains("half-open"),
        "{text}"
    );
    assert!(!text.contains("no verdict ("), "{text}");
}

#[test]
#[ignore = "needs network namespaces"]
fn nothing_of_a_run_on_the_switch_outlives_its_controller() {
    let run = Run::new();
    let mut plan = plan(&run, "udp");
    plan["time"] = "10m".into();
    // The folder marks the processes of this test.
    plan["target"]["options"]["command"]
        .as_array_mut()
        .unwrap()
        .push(json!(run.folder()));
    let mut controller = run.start(&["run", &write_suite(&run, &plan), "--out", &run.out()]);
    run.wait_for_events("cluster", "\"healed\"", 1);
    controller.kill().unwrap();
    controller.wait().unwrap();
    wait_until("all processes have exited", || {
        processes_of(&run).is_empty()
    });
}

#[test]
#[ignore = "slow"]
fn a_cluster_that_reaches_this_machine_keeps_its_proxies() {
    let (run, server) = (Run::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let mut plan = plan(&run, "admin-port");
    let port = server.local_addr().unwrap().port();
    plan["target"]["options"]["env"]["HOST_PORT"] = port.to_string().into();
    execute(&run, &plan, exit(0, &[]));
    assert!(read(&run, "plan.yaml").contains("fabric: proxy"));
}

#[test]
#[ignore = "slow"]
fn peer_traffic_that_no_fault_can_reach_never_passes() {
    // The first needs this machine, so the switch cannot help. The second insists on proxies.
    for (mode, cause) in [
        ("announced", "does not help"),
        ("bootstrap", "form.n1 has passed on"),
    ] {
        let (run, server) = (Run::new(), TcpListener::bind("127.0.0.1:0").unwrap());
        let mut plan = plan(&run, mode);
        let port = server.local_addr().unwrap().port();
        plan["target"]["options"]["env"]["HOST_PORT"] = port.to_string().into();
        plan["evidence"] = json!({ "faults_of_each": 0 });
        if mode == "bootstrap" {
            (plan["fabric"], plan["timeout"]) = ("proxy".into(), "1s".into());
        }
        let output = execute(
            &run,
            &plan,
            exit(70, &["network faults cannot affect this traffic"]),
        );
        assert!(
            text_of(&output).contains(cause) || text_of(&output).contains("own proxy"),
            "{}",
            text_of(&output)
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_system_that_never_works_gets_no_fault() {
    let sealed = [
        "accepts no write",
        "request: write k",
        "response: status-503: sealed",
        "the log is sealed",
    ];
    let wrong_path = ["serves no call", "status-404: no such route"];
    // With `timeout`, there is no baseline.
    for (mode, timeout, texts) in [
        ("read-only", Some("1s"), &sealed[..]),
        ("wrong-path", None, &wrong_path),
    ] {
        let run = Run::new();
        let mut plan = plan(&run, mode);
        (plan["nodes"], plan["nemesis"], plan["recovery"]) =
            (1.into(), json!(["pause"]), "2s".into());
        if let Some(timeout) = timeout {
            plan["timeout"] = timeout.into();
        }
        let suite = write_suite(&run, &plan);
        assert_output(&tribunal(&["run", &suite, "--out", &run.out()]), 3, texts);
        assert_eq!(history(&run).fault_events().count(), 0, "{mode}");
    }
}

#[test]
#[ignore = "slow"]
fn a_search_ends_with_a_broken_baseline() {
    let run = Run::new();
    let suite = write_suite(&run, &plan(&run, "wrong-path"));
    let output = tribunal(&["search", &suite, "--for", "1h", "--out", &run.out()]);
    assert_output(&output, 3, &["serves no call", "no such route"]);
}

#[test]
#[ignore = "slow"]
fn a_restart_policy_does_not_hide_that_a_node_cannot_start() {
    let run = Run::new();
    let mut plan = plan(&run, "import-error");
    (plan["nodes"], plan["nemesis"], plan["ready"]) = (1.into(), "none".into(), "4s".into());
    plan["target"]["options"]["restart"] = "always".into();
    let texts = [
        "died before it was ready",
        "ImportError: no module named storage",
    ];
    execute(&run, &plan, exit(70, &texts));
}

#[test]
#[ignore = "slow"]
fn the_baseline_leaves_the_address_of_the_run_unused() {
    let run = Run::new();
    let mut plan = plan(&run, "no-reuse");
    (plan["nodes"], plan["nemesis"]) = (1.into(), "none".into());
    let output = execute(&run, &plan, exit(0, &["measuring the baseline"]));
    assert!(!text_of(&output).contains(SWITCH));
}

#[test]
#[ignore = "slow"]
fn most_clients_follow_the_primary_and_some_stay_behind() {
    let run = Run::new();
    let mut plan = plan(&run, "refusing");
    (plan["nemesis"], plan["time"]) = ("none".into(), "6s".into());
    execute(&run, &plan, exit(0, &[]));
    let history = history(&run);
    let writes = history
        .calls()
        .iter()
        .filter(|call| !call.operation.is_read_only());
    let (served, refused): (Vec<_>, Vec<_>) = writes.partition(|call| call.is_ok());
    assert!(
        served.len() > refused.len(),
        "{} and {}",
        served.len(),
        refused.len()
    );
    let last = &history.calls()[history.calls().len() / 2..];
    for follower in ["n2", "n3"] {
        assert!(
            last.iter()
                .any(|call| call.node.as_deref() == Some(follower))
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_wrong_result_with_proxies_is_not_lost_by_a_move_to_the_switch() {
    let run = Run::new();
    let mut plan = plan(&run, "udp");
    plan["target"]["options"]["env"]["LIES_ONCE"] = json!(run.folder().join("has-lied"));
    execute(&run, &plan, exit(1, &["never written"]));
}

#[test]
#[ignore = "slow"]
fn idle_links_are_a_gap_which_is_required_if_the_nodes_may_talk_in_another_way() {
    for (mode, code, text) in [
        ("refusing", 0, "never talked to each other"),
        ("refusing-with-control-socket", 0, "never talked"),
        ("refusing-with-pipe", 3, "uses the named pipe"),
        ("unix-datagrams", 3, "uses the Unix socket"),
        ("unix-beside-tcp", 3, "uses the Unix socket"),
    ] {
        let run = Run::new();
        let mut plan = plan(&run, mode);
        plan["evidence"] = json!({ "faults_of_each": 0 });
        execute(&run, &plan, exit(code, &[text]));
        // A search forgives other kinds of required gaps in a minority of its runs.
        let verdict: RunVerdict = serde_json::from_str(&read(&run, "verdict.json")).unwrap();
        let mut tally = GapTally::default();
        tally.add_run(&Default::default(), &verdict);
        (0..9).for_each(|_| tally.add_run(&Default::default(), &RunVerdict::default()));
        let gaps = tally.open_gaps("cluster", &[]);
        let gap = gaps.iter().find(|gap| gap.text.contains(text)).unwrap();
        assert_eq!(gap.is_required, code != 0, "{mode}");
        let check = ["check", &run.latest("cluster").display().to_string()];
        assert_output(&tribunal(&check), code, &[]);
    }
}

#[test]
#[ignore = "slow"]
fn a_search_that_tests_no_link_cannot_pass_if_replicas_use_unix_datagrams() {
    let run = Run::new();
    let mut plan = plan(&run, "unix-datagrams");
    plan["nemesis"] = "auto".into();
    let (suite, out) = (write_suite(&run, &plan), run.out());
    // The only run has no faults.
    let search = [
        "search", &suite, "--for", "1s", "--jobs", "1", "--out", &out,
    ];
    assert_output(&tribunal(&search), 3, &["uses the Unix socket"]);
}

#[test]
#[ignore = "slow"]
fn replicas_that_talk_over_unix_sockets_cannot_pass() {
    let run = Run::new();
    let mut plan = plan(&run, "unix");
    plan["evidence"] = json!({ "faults_of_each": 0 });
    execute(&run, &plan, exit(70, &["over a Unix socket"]));
}
