//! Runs on a machine that people also use: with shared memory, an HTTP proxy, and Ctrl-Z.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value as Json, json};

use crate::common::{Run, assert_output, exit, text_of, wait_until};

const STORE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/rare_paths.py");
/// Python for a node. It exchanges events with the test through files beside the suite.
const PRELUDE: &str = r#"
import mmap, os, runpy, sys, threading, time
def tell(name): open("{{suite.dir}}/" + name, "w").close()
def wait(name):
    while not os.path.exists("{{suite.dir}}/" + name): time.sleep(0.01)
"#;

/// A store that first runs `script`.
fn build_suite(script: &str, bug: &str, time: &str) -> Json {
    let node = format!("{PRELUDE}{script}\nrunpy.run_path({STORE:?})");
    let options = json!({
        "command": ["python3", "-Sc", node, bug, "{{node.host}}", "{{node.port}}"],
        "client": { "adapter": ["python3", "-S", STORE, "none"], "operations": ["read", "write"] },
    });
    json!({ "runs": [{
        "target": { "type": "command", "options": options }, "workload": "register", "nodes": 1, "nemesis": "none",
        "clients": 2, "rate": 100, "time": time, "timeout": "30s", "recovery": "30s", "ready": "60s",
    }] })
}

fn start(run: &Run, suite: &Json) -> std::process::Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tribunal"));
    command.args([
        "run",
        &run.write_suite(&suite.to_string()),
        "--out",
        &run.out(),
    ]);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

fn signal(child: &std::process::Child, signal: Signal) {
    kill(Pid::from_raw(child.id().cast_signed()), signal).unwrap();
}

#[test]
fn a_file_in_shared_memory_is_removed_only_if_a_node_created_it() {
    const FOREIGN: [&str; 4] = ["closed", "held", "linked", "moved"];
    for ending in [Signal::SIGINT, Signal::SIGKILL] {
        let (run, older) = (
            Run::new(),
            tempfile::NamedTempFile::new_in("/dev/shm").unwrap(),
        );
        let base = older.path().display().to_string();
        let path = |name: &str| format!("{base}{name}");
        let script = format!(
            "tell('started'); wait('created')\n\
             files = [os.open({base:?} + it, os.O_RDWR | os.O_CREAT) for it in ['', 'own'] + {FOREIGN:?}]\n\
             maps = [os.ftruncate(it, 1) or mmap.mmap(it, 1) for it in files]"
        );
        let controller = start(&run, &build_suite(&script, "none", "10m"));
        wait_until("the node starts", || run.folder().join("started").exists());
        for name in ["closed", "a", "b"] {
            fs::write(path(name), "x").unwrap();
        }
        let held = fs::File::create(path("held")).unwrap();
        fs::rename(path("a"), path("moved")).unwrap();
        fs::hard_link(path("b"), path("linked")).unwrap();
        fs::remove_file(path("b")).unwrap();
        fs::write(run.folder().join("created"), "").unwrap();
        run.wait_for_events("suite", "invoke", 100);
        drop(held);
        assert!(Path::new(&path("own")).exists());
        signal(&controller, ending);
        let text = text_of(&controller.wait_with_output().unwrap());
        // The guard goes through the files in the order of their names.
        wait_until("the node's file is removed", || {
            !Path::new(&path("own")).exists()
        });
        assert_eq!(
            FOREIGN.map(|it| fs::remove_file(path(it)).is_ok()),
            [true; 4]
        );
        assert!(older.path().exists());
        assert!(
            ending == Signal::SIGKILL || FOREIGN.iter().all(|it| text.contains(&path(it))),
            "{text}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_suspension_leaves_a_crash_in_it_undecided_but_no_earlier_crash_and_no_wrong_answer() {
    const PANIC: &str = "print('panic: no heartbeat', flush=True)";
    for (before, during, bug, code, part) in [
        ("", "os._exit(1)", "none", 2, "Tribunal was suspended"),
        ("", PANIC, "none", 2, "panic: no heartbeat"),
        (PANIC, "os._exit(1)", "none", 1, "logged a crash"),
        ("", "os._exit(1)", "drops-writes", 1, "VIOLATION"),
    ] {
        let script = format!(
            "{before}\ndef watchdog(): wait('stopped'); time.sleep(2); tell('expired'); {during}\n\
             threading.Thread(target=watchdog).start()"
        );
        let run = Run::new();
        let controller = start(&run, &build_suite(&script, bug, "5s"));
        run.wait_for_events("suite", "invoke", 60);
        signal(&controller, Signal::SIGSTOP);
        fs::write(run.folder().join("stopped"), "").unwrap();
        wait_until("the watchdog expires", || {
            run.folder().join("expired").exists()
        });
        signal(&controller, Signal::SIGCONT);
        assert_output(&controller.wait_with_output().unwrap(), code, &[part]);
    }
}

#[test]
fn nodes_adapters_and_commands_reach_nodes_without_the_users_proxy() {
    let check = |address: &str| {
        format!(
            "import os, runpy; from urllib.request import proxy_bypass as is_direct\n\
             assert is_direct({address}) and is_direct('listed.test') and not is_direct('other.test')"
        )
    };
    let of_node = check("'{{node.addr}}'");
    let of_adapter = format!(
        "{}\nrunpy.run_path({STORE:?})",
        check("os.environ['TRIBUNAL_ADDRS']")
    );
    let mut suite = build_suite(&of_node, "none", "2s");
    let plan = &mut suite["runs"][0];
    plan["target"]["options"]["client"]["adapter"] = json!(["python3", "-Sc", of_adapter, "none"]);
    plan["nemesis"] = json!({ "schedule": [{ "at": "1ms", "hold": "1ms", "type": "command", "inject": ["python3", "-Sc", of_node] }] });
    let (mut run, proxy) = (
        Run::new(),
        std::net::TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    run.set_env(
        "http_proxy",
        format!("http://{}", proxy.local_addr().unwrap()),
    );
    run.set_env("no_proxy", "listed.test");
    run.assert_yaml(&suite.to_string(), exit(0, &["1 fault"]));
}
