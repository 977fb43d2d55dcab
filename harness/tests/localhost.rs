//! Nodes keep the commands, ports and relative paths with which a README starts them.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Output;

use serde_json::{Value as Json, json};
use walkdir::WalkDir;

use crate::common::{
    Expected, Run, assert_output, exit, processes_of, tribunal, unwrapped_text_of, wait_until,
};
use crate::switch::without_namespaces;

const BASE_PORT: u16 = 8000;

fn project_of(run: &Run) -> PathBuf {
    run.folder().join("project")
}

/// Creates a project, and a plan without faults for nodes that serve clients at the ports after `base_port`.
fn plan_at(run: &Run, nodes: u16, base_port: u16) -> Json {
    fs::create_dir_all(project_of(run)).unwrap();
    fs::write(
        project_of(run).join("node.py"),
        include_str!("localhost_node.py"),
    )
    .unwrap();
    let commands = (1..=nodes).map(|number| format!("python3 -S node.py {number} {base_port}"));
    json!({
        "target": { "type": "command", "options": {
            "working_dir": "project",
            "commands": Vec::from_iter(commands),
            "client_ports": Vec::from_iter((1..=nodes).map(|number| base_port + number)),
            "client": { "http": { "operations": {
                "read": { "method": "GET", "path": "/{{key}}", "value": "" },
                "write": { "method": "PUT", "path": "/{{key}}={{value}}" },
            } } },
        } },
        "workload": "register", "clients": 6, "rate": 100, "nemesis": "none", "time": "1500ms", "ready": "30s",
    })
}

fn plan_with(run: &Run, nodes: u16, env: Json) -> Json {
    let mut plan = plan_at(run, nodes, BASE_PORT);
    plan["target"]["options"]["env"] = env;
    plan
}

fn with_fault(mut plan: Json, fault: Json) -> Json {
    plan["nemesis"] = json!({ "faults": [fault], "quiet": "500ms", "hold": "1s" });
    plan["time"] = "3500ms".into();
    plan
}

fn write_suite(run: &Run, plan: &Json) -> String {
    run.write_suite(&json!({ "suite": "localhost", "runs": [plan] }).to_string())
}

#[track_caller]
fn execute(run: &Run, plan: &Json, expected: Expected<'_>) -> Output {
    let before = read_files(&project_of(run));
    let output = run.assert_run(&write_suite(run, plan), &[], expected);
    assert_eq!(
        read_files(&project_of(run)),
        before,
        "the project has changed"
    );
    output
}

fn read_files(directory: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let paths = WalkDir::new(directory)
        .into_iter()
        .map(|entry| entry.unwrap().into_path());
    paths
        .map(|path| (path.clone(), fs::read(path).ok()))
        .collect()
}

/// The bug shows only if the nodes reach each other at first, and a partition then separates them.
fn assert_partitions_reach(transport: &str) {
    for (bind, dial, port) in [
        ("127.0.0.1", "127.0.0.1", "50051"),
        ("0.0.0.0", "127.0.0.1", "0"),
        ("127.0.0.2", "127.0.0.2", "7000"),
        ("::", "127.0.0.1", "7000"),
        ("::1", "::1", "7000"),
    ] {
        let run = Run::new();
        let env = json!({ "TRANSPORT": transport, "BIND": bind, "DIAL": dial, "PEER_PORT": port, "STALE": "1" });
        let plan = with_fault(plan_with(&run, 2, env), "partition".into());
        execute(&run, &plan, exit(1, &["read the old value", "partition"]));
    }
}

#[test]
#[ignore = "needs user namespaces"]
fn partitions_reach_every_kind_of_tcp_address() {
    assert_partitions_reach("tcp");
}

#[test]
#[ignore = "needs user namespaces"]
fn partitions_reach_every_kind_of_udp_address() {
    assert_partitions_reach("udp");
}

#[test]
#[ignore = "needs user namespaces"]
fn a_correct_store_passes_although_all_nodes_have_one_port_for_metrics() {
    for transport in ["tcp", "udp"] {
        let run = Run::new();
        let metrics = "metrics = socket.create_server(('', 9100))";
        let plan = plan_with(
            &run,
            3,
            json!({ "TRANSPORT": transport, "ON_START": metrics }),
        );
        execute(
            &run,
            &with_fault(plan, "partition".into()),
            exit(0, &["PASS"]),
        );
    }
}

#[test]
#[ignore = "needs user namespaces"]
fn steps_queries_and_actions_reach_the_run_and_not_the_users_own_cluster() {
    let (run, own_node) = (Run::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let port = own_node.local_addr().unwrap().port();
    let query = |port: &str| {
        let code = format!(
            "import http.client as http; link = http.HTTPConnection('localhost', {port}, timeout=5); \
             link.request('GET', '/role'); print(link.getresponse().read().decode())"
        );
        json!(["python3", "-Sc", code])
    };
    let action = json!({ "type": "command", "name": "ask", "inject": query(&port.to_string()) });
    let mut plan = with_fault(plan_at(&run, 2, port - 1), action);
    let mut store = plan["target"]["options"].take();
    let mut client = store.as_object_mut().unwrap().remove("client").unwrap();
    client["group"] = "store".into();
    store["status"] = query("{{node.port}}");
    let step = json!({ "once": true, "needs": ["store"], "command": query(&port.to_string()) });
    plan["target"]["options"] =
        json!({ "groups": { "store": store, "form": step }, "client": client });
    execute(&run, &plan, exit(0, &["PASS"]));

    let history = fs::read_to_string(run.latest("localhost").join("history.jsonl")).unwrap();
    assert!(history.contains("leader"), "no status was recorded");
    own_node.set_nonblocking(true).unwrap();
    assert_eq!(own_node.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
#[ignore = "needs user namespaces"]
fn a_procfile_gives_each_node_its_command_and_its_port() {
    let run = Run::new();
    let mut plan = plan_at(&run, 2, BASE_PORT);
    let entries = "# The store.\r\none: python3 -S node.py 1 8000 '{{ OwnTemplate }}'\r\ntwo: python3 -S node.py $((PORT - 8000)) 8000\r\n";
    fs::write(project_of(&run).join("Procfile"), entries).unwrap();
    let options = plan["target"]["options"].as_object_mut().unwrap();
    options.retain(|name, _| name.starts_with("client"));
    options.insert("procfile".into(), "project/Procfile".into());
    execute(&run, &plan, exit(0, &["PASS"]));
}

#[test]
#[ignore = "needs user namespaces"]
fn ports_in_the_wrong_order_are_a_harness_error() {
    let run = Run::new();
    let mut plan = plan_at(&run, 2, BASE_PORT);
    plan["target"]["options"]["client_ports"] = json!([8002, 8001]);
    plan["ready"] = "3s".into();
    let message = "n1 listens on port 8001, but `client_ports` gives it to n2";
    execute(&run, &plan, exit(70, &[message]));
}

#[test]
#[ignore = "needs user namespaces"]
fn each_node_has_its_own_files_and_keeps_them_across_restarts() {
    let run = Run::new();
    let in_tmp = format!("{}.private", run.folder().display());
    let code = format!(
        "assert open('../neighbour').read() == 'visible'
for path in ['owner', '{in_tmp}']:
    print(number, file=open(path, 'a'), flush=True)
    assert set(open(path).read().split()) == {{str(number)}}"
    );
    fs::write(run.folder().join("neighbour"), "visible").unwrap();
    let mut plan = plan_with(&run, 2, json!({ "ON_START": code, "LOG": "log" }));
    plan = with_fault(plan, json!({ "type": "kill", "nodes": ["n2"] }));
    let output = execute(&run, &plan, exit(0, &["PASS"]));
    assert!(!unwrapped_text_of(&output).contains("faults miss"));
    assert!(!Path::new(&in_tmp).exists());
    let starts = run.latest("localhost").join("nodes/n2/data/project/owner");
    assert!(fs::read_to_string(starts).unwrap().starts_with("2\n2\n"));
}

#[test]
#[ignore = "needs user namespaces"]
fn old_data_and_files_outside_of_the_view_are_named() {
    let run = Run::new();
    let plan = plan_with(
        &run,
        1,
        json!({ "LOG": "log", "ON_START": "open('../state', 'w').close()" }),
    );
    fs::write(project_of(&run).join("log"), "/old=1;\n").unwrap();
    let outside = format!("n1 wrote {}/state", run.folder().display());
    execute(
        &run,
        &plan,
        exit(
            0,
            &[
                "old data of a cluster",
                "n1 wrote log",
                "faults miss",
                &outside,
            ],
        ),
    );
}

#[test]
#[ignore = "needs user namespaces"]
fn short_commands_work_in_the_view_of_their_node() {
    let run = Run::new();
    let mut plan = plan_with(
        &run,
        1,
        json!({ "ON_START": "open('/tmp/role', 'w').write('from-the-view')" }),
    );
    fs::write(project_of(&run).join("mine"), "").unwrap();
    plan["target"]["options"]["reset"] = json!(["rm", project_of(&run).join("mine")]);
    plan["target"]["options"]["ready"] =
        json!({ "command": ["grep", "from-the-view", "/tmp/role"] });
    execute(&run, &plan, exit(0, &["PASS"]));
}

#[test]
#[ignore = "needs user namespaces"]
fn a_program_in_tmp_stays_visible_to_a_shell() {
    let (run, script) = (
        Run::new(),
        tempfile::Builder::new()
            .suffix(".py")
            .tempfile_in("/tmp")
            .unwrap(),
    );
    let mut plan = plan_at(&run, 1, BASE_PORT);
    fs::copy(project_of(&run).join("node.py"), script.path()).unwrap();
    let command = format!(
        "A=1 python3 -S {} 1 8000 &> log & # the first",
        script.path().display()
    );
    plan["target"]["options"]["commands"][0] = command.into();
    execute(&run, &plan, exit(0, &["PASS"]));
}

#[test]
#[ignore = "needs user namespaces"]
fn what_private_ports_and_views_may_have_caused_is_no_violation() {
    // Both nodes take the port for their own, and so each believes that it is the first.
    let alone = "first = socket.create_server(('', 7100)); base_port += number - 1; number = 1";
    let rename = "def rotate():
    try: os.rename('a', 'b')
    except OSError as error: print(error, flush=True); os.abort()
threading.Timer(1.5, rotate).start()";
    let rename_at_end = "import signal
def rotate(*_):
    try: os.rename('a', 'b')
    except OSError as error: print('panic:', error, flush=True); os._exit(0)
signal.signal(signal.SIGTERM, rotate)";
    let refused = exit(3, &["may have refused a call of n1"]).at_once();
    for (code, expected) in [
        (alone, exit(70, &["several listen on port 7100"])),
        (rename, refused),
        (rename_at_end, refused),
    ] {
        let run = Run::new();
        let mut plan = plan_with(&run, 2, json!({ "ON_START": code, "PEER_PORT": "0" }));
        plan["time"] = "3s".into();
        fs::create_dir(project_of(&run).join("a")).unwrap();
        execute(&run, &plan, expected);
    }
}

#[test]
#[ignore = "needs user namespaces"]
fn a_node_may_try_the_wildcard_address_before_it_listens_on_one_host() {
    let run = Run::new();
    let probe = "number == 1 and socket.create_server(('', 7000)).close()";
    let plan = plan_with(
        &run,
        2,
        json!({ "ON_START": probe, "BIND": "127.0.0.2", "DIAL": "127.0.0.2" }),
    );
    execute(&run, &plan, exit(0, &["PASS"]));
    let history = fs::read_to_string(run.latest("localhost").join("history.jsonl")).unwrap();
    let is_served_by_n2 = |line: &str| line.contains(r#""node":"n2","type":"ok""#);
    assert!(history.lines().any(is_served_by_n2));
}

#[test]
#[ignore = "needs FUSE"]
fn a_power_failure_reaches_what_a_node_writes_in_its_view() {
    let replace = "os.path.exists('log.old') or os.rename('old', 'log.old'); os.path.exists('node.py') or sys.exit(1)";
    for (log, code) in [("new", ""), ("old", ""), ("/tmp/log", ""), ("old", replace)] {
        for (no_sync, expected) in [("", exit(0, &["PASS"])), ("1", exit(1, &["VIOLATION"]))] {
            let run = Run::new();
            let plan = plan_with(
                &run,
                1,
                json!({ "LOG": log, "NO_SYNC": no_sync, "ON_START": code }),
            );
            fs::write(project_of(&run).join("old"), "/old=1;\n").unwrap();
            execute(&run, &with_fault(plan, "lose-unsynced".into()), expected);
        }
    }
}

#[test]
#[ignore = "needs FUSE"]
fn an_emptied_node_keeps_its_program_but_never_sees_old_data_again() {
    let run = Run::new();
    let code = "state = open('state', 'a+'); state.seek(0); print('found:', repr(state.read()), flush=True)";
    let plan = plan_with(&run, 2, json!({ "ON_START": code }));
    fs::write(project_of(&run).join("state"), "old").unwrap();
    execute(
        &run,
        &with_fault(plan, json!({ "type": "wipe", "nodes": ["n2"] })),
        exit(0, &["PASS"]),
    );
    let log = fs::read_to_string(run.latest("localhost").join("nodes/n2/stdout")).unwrap();
    assert_eq!(log.matches("found: 'old'").count(), 1, "{log}");
    assert!(log.contains("found: ''"), "{log}");
}

#[test]
#[ignore = "needs user namespaces"]
fn a_killed_controller_leaves_no_process() {
    let run = Run::new();
    let mut plan = plan_at(&run, 1, BASE_PORT);
    plan["target"]["options"]["commands"][0] = "python3 -S node.py 1 8000 {{data_dir}}".into();
    plan["time"] = "10m".into();
    let mut controller = run.start(&["run", &write_suite(&run, &plan), "--out", &run.out()]);
    wait_until("the node runs", || {
        processes_of(&run)
            .iter()
            .any(|line| line.contains("node.py"))
    });
    controller.kill().unwrap();
    controller.wait().unwrap();
    wait_until("no process is left", || processes_of(&run).is_empty());
}

#[test]
#[ignore = "needs user namespaces"]
fn without_namespaces_every_command_gives_the_remedy() {
    let run = Run::new();
    let (suite, out) = (write_suite(&run, &plan_at(&run, 1, BASE_PORT)), run.out());
    for arguments in [
        &["doctor"][..],
        &["run", &suite, "--dry-run"],
        &["run", &suite],
    ] {
        let text = unwrapped_text_of(&without_namespaces(&[arguments, &["--out", &out]].concat()));
        let (_, reason) = text
            .split_once("`client_ports` and `working_dir` are unavailable")
            .expect(&text);
        assert!(reason.contains("max_user_namespaces"), "{text}");
    }
}

#[test]
fn settings_that_cannot_work_with_literal_ports_are_refused() {
    for (name, value, message) in [
        (
            "fabric",
            json!("switch"),
            "cannot be combined with `fabric: switch`",
        ),
        ("nemesis", json!(["packet-loss"]), "needs the switch"),
        ("nodes", json!(5), "the target has 2 nodes, not 5"),
    ] {
        let run = Run::new();
        let mut plan = plan_at(&run, 2, BASE_PORT);
        plan[name] = value;
        assert_output(
            &tribunal(&["run", &write_suite(&run, &plan), "--dry-run"]),
            64,
            &[message],
        );
    }
}
