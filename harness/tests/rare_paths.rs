//! Bugs that need a stalled disk, half a reply, or a certain setting.

use serde_json::{Value as Json, json};

use crate::common::{Run, assert_output, exit, tribunal};
use crate::schema::assert_conforms;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/rare_paths.py");

fn build_suite(bugs: &[&str], fabric: &str, nemesis: &Json) -> String {
    let options = json!({
        "command": ["python3", "-S", SCRIPT, "{{vary.mode}}", "{{node.host}}", "{{node.port}}"],
        "vary": { "mode": bugs },
        "client": { "adapter": ["python3", "-S", SCRIPT, bugs[0]], "operations": ["read", "write"] },
    });
    let plan = json!({
        "target": { "type": "command", "options": options }, "workload": "register", "nodes": 1,
        "fabric": fabric, "nemesis": nemesis, "clients": 4, "rate": 100, "time": "5s",
        "timeout": "30s", "recovery": "30s",
    });
    json!({ "runs": [plan] }).to_string()
}

fn assert_reveals(bug: &str, fabric: &str, nemesis: &Json) {
    for (bug, code) in [(bug, 1), ("none", 0)] {
        Run::new().assert_yaml(&build_suite(&[bug], fabric, nemesis), exit(code, &[]));
    }
}

#[test]
#[ignore = "needs network namespaces"]
fn half_a_reply_stays_in_a_buffer_that_is_not_cleared() {
    for (fabric, how) in [
        ("proxy", "cut"),
        ("proxy", "cut-and-close"),
        ("switch", "cut"),
    ] {
        assert_reveals(
            "keeps-buffer",
            fabric,
            &json!([{ "type": "lose-reply", "how": [how] }]),
        );
    }
    let whole = json!([{ "type": "lose-reply", "how": ["close"] }]);
    Run::new().assert_yaml(
        &build_suite(&["keeps-buffer"], "proxy", &whole),
        exit(0, &[]),
    );
}

#[test]
#[ignore = "needs FUSE"]
fn a_sync_waits_until_a_stalled_disk_is_healed() {
    let step = json!({
        "at": "500ms", "await": { "operation": "write", "after": "100ms" },
        "hold": "3s", "type": "slow-fsync", "stall": true,
    });
    assert_reveals("gives-up", "proxy", &json!({ "schedule": [step] }));
}

#[test]
#[ignore = "needs FUSE"]
fn a_stalled_disk_excuses_only_a_deliberate_exit() {
    let nemesis =
        json!({ "schedule": [{ "at": "1s", "hold": "3s", "type": "slow-fsync", "stall": true }] });
    for (end, code, text) in [
        ("SIGABRT", 0, "exited after its disk stalled"),
        ("SIGSEGV", 1, "exited unexpectedly"),
        ("exit 139 as a shell", 1, "exited unexpectedly"),
        (
            "exit 2 panic: disk stalled",
            0,
            "exited after its disk stalled",
        ),
        ("exit 2 panic: index out of range", 1, "logged a crash"),
        (
            "exit 2 FATAL: storage is unresponsive",
            0,
            "exited after its disk stalled",
        ),
        (
            "exit 2 after an earlier error",
            1,
            "crash: FATAL: bad checksum",
        ),
        ("exit 1 with a typo", 1, "exited unexpectedly"),
        ("exit 2 and panic later", 1, "crash: panic: lock timeout"),
    ] {
        Run::new().assert_yaml(&build_suite(&[end], "proxy", &nemesis), exit(code, &[text]));
    }
}

#[test]
#[ignore = "needs FUSE"]
fn each_stall_excuses_its_own_exit() {
    let stall = |at| json!({ "at": at, "hold": "3s", "type": "slow-fsync", "stall": true });
    let kill = json!({ "at": "8s", "hold": "200ms", "type": "kill" });
    let nemesis = json!({ "schedule": [stall("1s"), kill, stall("12s")] });
    let run = Run::new();
    let suite = run.write_suite(&build_suite(&["exit 2 FATAL"], "proxy", &nemesis));
    run.assert_run(&suite, &["--time", "16s"], exit(0, &["2 fatal messages"]));
}

#[test]
#[ignore = "slow"]
fn a_search_names_the_setting_that_a_bug_needs_and_saves_it() {
    let run = Run::new();
    let suite = run.write_suite(&build_suite(
        &["none", "drops-writes"],
        "proxy",
        &json!("none"),
    ));
    let output = run.assert_search(
        &suite,
        "60s",
        &["--jobs", "2", "--format", "json"],
        exit(1, &[]),
    );
    let result: Json = serde_json::from_slice(&output.stdout).unwrap();
    assert_conforms(&result, "search");
    assert_eq!(
        result["problems"][0]["settings"],
        json!({ "mode": "drops-writes" })
    );

    let saved = run
        .folder()
        .join("suite.failures")
        .read_dir()
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    let output = tribunal(&[
        "replay",
        saved.to_str().unwrap(),
        "--format",
        "json",
        "--out",
        &run.out(),
    ]);
    assert_output(&output, 1, &[]);
    assert_conforms(&serde_json::from_slice(&output.stdout).unwrap(), "replay");
}

#[test]
#[ignore = "long: shrinks a run with two settings"]
fn shrinking_resets_only_the_setting_that_a_bug_does_not_need() {
    let mut suite: Json = serde_json::from_str(&build_suite(
        &["none", "drops-writes"],
        "proxy",
        &json!("none"),
    ))
    .unwrap();
    let plan = &mut suite["runs"][0];
    (plan["time"], plan["timeout"], plan["recovery"]) = (json!("1s"), json!("2s"), json!("5s"));
    let options = &mut plan["target"]["options"];
    options["env"] = json!({ "UNUSED": "{{vary.other}}" });
    options["vary"]["other"] = json!([1, 2]);
    options["drawn"] = json!({ "mode": "drops-writes", "other": 2 });

    let run = Run::new();
    run.assert_yaml(&suite.to_string(), exit(1, &[]));
    let failed = run.latest("suite").canonicalize().unwrap();
    let output = tribunal(&[
        "shrink",
        failed.to_str().unwrap(),
        "--trials=2",
        "--at-least=0.5",
        "--confirm=2",
        "--out",
        &run.out(),
    ]);
    assert_output(&output, 0, &[]);
    let shrunk = std::fs::read_to_string(failed.join("shrunk.yaml")).unwrap();
    assert!(
        shrunk.contains("mode: drops-writes") && !shrunk.contains("other: 2"),
        "{shrunk}"
    );
}
