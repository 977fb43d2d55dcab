//! A socket that could bypass the proxies moves a run to the switch, or is a gap.

use std::net::TcpListener;

use serde_json::{Value as Json, json};

use crate::common::{Run, assert_output, exit, text_of, tribunal};
use crate::first_try::{SWITCH, execute, plan, write_suite};

const UDP: &str = "s = socket.socket(type=socket.SOCK_DGRAM); s.bind((host, 0))";

/// A short run whose nodes execute `code` at an event.
fn plan_with(run: &Run, mode: &str, event: &str, code: &str) -> Json {
    let mut plan = plan(run, mode);
    plan["target"]["options"]["env"][event] = code.into();
    if event == "ON_START" {
        (plan["time"], plan["evidence"]) = ("1500ms".into(), json!({ "faults_of_each": 0 }));
    }
    plan["timeout"] = "1s".into();
    plan
}

#[test]
#[ignore = "slow"]
fn an_unused_socket_is_a_gap_if_the_suite_needs_proxies() {
    let wildcard = "s = socket.create_server(('::', 0), family=socket.AF_INET6)";
    let connected =
        "s = socket.socket(type=socket.SOCK_DGRAM); s.connect((primary[0].split(':')[0], 7946))";
    for (code, text) in [
        (wildcard, "which has no proxy"),
        (connected, "has UDP port"),
    ] {
        let run = Run::new();
        let mut plan = plan_with(&run, "plain", "ON_START", code);
        plan["fabric"] = "proxy".into();
        execute(&run, &plan, exit(0, &[text]));
        let check = ["check", &run.latest("cluster").display().to_string()];
        assert_output(&tribunal(&check), 0, &[text]);
    }
}

#[test]
#[ignore = "needs network namespaces"]
fn a_socket_that_appears_during_a_fault_moves_a_run() {
    let run = Run::new();
    let plan = plan_with(&run, "plain", "ON_TIMEOUT", UDP);
    execute(&run, &plan, exit(0, &[SWITCH, "has UDP port"]));
}

#[test]
#[ignore = "needs network namespaces"]
fn a_socket_that_appears_during_a_fault_moves_a_search() {
    let run = Run::new();
    // Only a run on the switch can fail, which ends the search.
    let code = format!("{UDP}; host.startswith('127.') or os._exit(1)");
    let suite = write_suite(&run, &plan_with(&run, "plain", "ON_TIMEOUT", &code));
    let search = [
        "search",
        &suite,
        "-v",
        "--for",
        "2m",
        "--no-shrink",
        "--out",
        &run.out(),
    ];
    assert_output(&tribunal(&search), 1, &[SWITCH]);
}

#[test]
#[ignore = "needs network namespaces"]
fn a_setup_step_that_hangs_with_proxies_is_not_awaited() {
    let run = Run::new();
    let mut plan = plan_with(
        &run,
        "bootstrap",
        "ON_START",
        "s = socket.create_server((host, 31000))",
    );
    let step = &mut plan["target"]["options"]["groups"]["form"]["command"][2];
    let await_bus = "import socket, time
while socket.socket().connect_ex((c.host, c.port + 10000)): time.sleep(0.1)";
    *step = format!("{}\n{await_bus}", step.as_str().unwrap()).into();
    execute(
        &run,
        &plan,
        exit(0, &[SWITCH, "also listens on port 31000"]),
    );
}

#[test]
#[ignore = "slow"]
fn a_slow_start_that_needs_this_machine_returns_to_proxies() {
    let (run, server) = (Run::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    // Only the first start hangs.
    let code = format!(
        "{UDP}
marker = os.environ['ANNOUNCEMENT']
if name == 'n1' and not os.path.exists(marker): os.mkdir(marker); time.sleep(600)"
    );
    let code = code.replace("(host, 0)", "('', 0)");
    let mut plan = plan_with(&run, "plain", "ON_START", &code);
    let port = server.local_addr().unwrap().port();
    plan["target"]["options"]["env"]["HOST_PORT"] = port.to_string().into();
    let output = execute(
        &run,
        &plan,
        exit(0, &["trying proxies again", "if nodes talk that way"]),
    );
    assert!(!text_of(&output).contains(SWITCH));
}

#[test]
#[ignore = "needs network namespaces"]
fn a_unix_connection_between_the_networks_of_replicas_is_an_error() {
    for kind in ["SOCK_STREAM", "SOCK_DGRAM"] {
        let code = format!(
            r"odd = socket.socket(socket.AF_UNIX); odd.bind(b'\0\xff\n')
s, path = socket.socket(socket.AF_UNIX, socket.{kind}), os.environ['ANNOUNCEMENT']
if name == 'n1': s.bind(path)
if name == 'n1' and s.type == socket.SOCK_STREAM: s.listen(); accepted = s.accept()
while name == 'n2' and s.connect_ex(path): time.sleep(0.01)"
        );
        let run = Run::new();
        let mut plan = plan_with(&run, "plain", "ON_START", &code);
        plan["fabric"] = "switch".into();
        execute(
            &run,
            &plan,
            exit(70, &["n1 and n2 are connected over a Unix socket"]),
        );
    }
}

/// Code that opens a short connection to `address` 50 times a second.
fn connect_repeatedly(address: &str) -> String {
    format!(
        "def ping():
    while not time.sleep(0.02):
        with socket.socket() as s: s.connect_ex({address})
threading.Thread(target=ping, daemon=True).start()"
    )
}

#[test]
#[ignore = "slow"]
fn short_connections_that_begin_after_the_baseline_are_noticed() {
    let run = Run::new();
    let mut plan = plan_with(
        &run,
        "plain",
        "ON_TIMEOUT",
        &connect_repeatedly("(host, int(port))"),
    );
    plan["fabric"] = "proxy".into();
    execute(&run, &plan, exit(0, &["without a proxy"]));
}

#[test]
#[ignore = "needs network namespaces"]
fn short_connections_to_this_machine_keep_the_proxies() {
    let (run, server) = (Run::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let address = format!("('127.0.0.1', {})", server.local_addr().unwrap().port());
    std::thread::spawn(move || server.incoming().for_each(drop));
    let output = execute(
        &run,
        &plan_with(
            &run,
            "admin-port",
            "ON_START",
            &connect_repeatedly(&address),
        ),
        exit(0, &["which has no proxy"]),
    );
    assert!(!text_of(&output).contains(SWITCH));
}
