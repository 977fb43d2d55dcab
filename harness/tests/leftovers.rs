//! SIGKILL of the controller in the middle of each fault: no process is left, none stopped, and
//! `doctor --clean` finds the run and removes its mark.

use tribunal_nemesis::fabric::FabricKind;
use tribunal_nemesis::{ALL, RegisteredFault};

use crate::common::{Run, processes_of, text_of, tribunal, wait_until};

/// Most faults get a lock, because some need clients with a critical section.
fn suite(fault: &str) -> String {
    let system = match fault {
        "upgrade" => {
            "target: { type: quorum-register, options: { format: '{{version}}' } }
    versions: { old: '1', new: '2' }
    workload: register
    nodes: 3"
        }
        "add-node" | "remove-node" | "replace-node" => {
            "target: { type: paxos-kv, options: { members: [n1, n2, n3] } }\n    workload: register\n    nodes: 5"
        }
        _ => "target: lock-manager\n    workload: lock\n    nodes: 3",
    };
    format!(
        "
suite: killed
runs:
  - {system}
    clients: 6
    rate: 300
    nemesis: {{ faults: [{{ type: {fault} }}], quiet: 1ms..1ms, hold: 60s..60s }}
    time: 60s
"
    )
}

#[test]
#[ignore = "long: runs `doctor` three times for each fault"]
fn nothing_is_left_of_a_controller_that_is_killed_in_the_middle_of_any_fault() {
    // What only a switch can do leaves what a switch leaves: see `switch.rs`.
    // `command` breaks nodes that Tribunal did not start: see `running.rs`.
    let proxied = |fault: &&&dyn RegisteredFault| {
        fault.works_on(FabricKind::Proxy) && fault.name() != "command"
    };
    for fault in ALL.iter().filter(proxied) {
        kill_during(fault.name());
    }
}

fn kill_during(fault: &str) {
    let run = Run::new();
    let file = run.folder().join("killed.yaml");
    std::fs::write(&file, suite(fault)).unwrap();
    let mut controller = run.start(&["run", &file.display().to_string(), "--out", &run.out()]);
    wait_until(&format!("{fault} is injected"), || {
        let Ok(mut runs) = std::fs::read_dir(run.folder().join("runs/killed")) else {
            return false;
        };
        let history = |entry: std::fs::DirEntry| {
            std::fs::read_to_string(entry.path().join("history.jsonl")).ok()
        };
        runs.any(|entry| {
            let history = entry.ok().and_then(history).unwrap_or_default();
            history.contains(r#""phase":"injected""#)
        })
    });
    controller.kill().unwrap();
    controller.wait().unwrap();
    wait_until("no process is left", || processes_of(&run).is_empty());
    let found = doctor(&run, &[]);
    assert!(found.contains("killed run "), "{fault}: {found}");
    assert!(found.contains("--clean"), "{fault}: {found}");
    let removed = doctor(&run, &["--clean"]);
    assert!(removed.contains("removed: "), "{fault}: {removed}");
    let then = doctor(&run, &[]);
    assert!(
        !then.contains(&run.out().replace("/runs", "/runs/killed")),
        "{then}"
    );
}

fn doctor(run: &Run, arguments: &[&str]) -> String {
    let out = run.out();
    let output = tribunal(&[&["doctor", "--out", &out], arguments].concat());
    assert_eq!(output.status.code(), Some(0), "{}", text_of(&output));
    text_of(&output)
}
