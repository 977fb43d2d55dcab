//! Each program that a suite can name prints without end, while Tribunal may use 500 MB of memory.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use serde_json::{Value as Json, json};
use walkdir::WalkDir;

use crate::common::{PATH, Run, processes_of, shared_store_plan, unwrapped_text_of, wait_until};

/// With lines, and without any line end.
const FLOODS: [&str; 2] = ["yes", "cat /dev/zero"];
const FILE_BYTES_MAX: u64 = 20 << 20;

/// The exit code of a run, and a part of its output.
#[derive(Clone, Copy)]
struct Ending {
    code: i32,
    text: &'static str,
}

const fn ends(code: i32, text: &'static str) -> Ending {
    Ending { code, text }
}

/// Runs a plan for each flood on one stream. `change` gets the path of a program that floods.
fn assert_floods(redirection: &str, expected: Ending, change: &(impl Fn(&mut Json, &str) + Sync)) {
    let check = |flood: &str| {
        let (run, mut plan) = (Run::new(), shared_store_plan());
        let program = run.folder().join("parallel_driver_flood");
        let source = format!("#!/bin/sh\n{flood} {redirection}\n");
        // A file that this process has had open for writing may be busy in the fork of another thread.
        let mut writer = Command::new("sh");
        writer.args(["-c", r#"printf %s "$0" > "$1""#, &source]);
        assert!(writer.arg(&program).status().unwrap().success());
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        change(&mut plan, program.to_str().unwrap());
        let suite = run.write_suite(&json!({ "runs": [plan] }).to_string());
        let output = Command::new("sh")
            .args(["-c", r#"ulimit -d 500000 && exec "$@""#, "sh"])
            .args([
                env!("CARGO_BIN_EXE_tribunal"),
                "run",
                &suite,
                "--out",
                &run.out(),
            ])
            .env("PATH", &*PATH)
            .env("TRIBUNAL_CACHE", run.folder().join("cache"))
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let text = unwrapped_text_of(&output).replace("y y ", "");
        let summary: String = text.chars().take(3000).collect();
        let summary = format!("{flood} {redirection}: {summary}");
        assert_eq!(output.status.code(), Some(expected.code), "{summary}");
        assert!(text.contains(expected.text), "{summary}");
        assert!(output.stderr.len() as u64 <= FILE_BYTES_MAX, "{summary}");
        // Running out of memory has the exit code of a harness error, but leaves no verdict.
        assert!(
            run.latest("suite").join("verdict.json").exists(),
            "{summary}"
        );
        for file in WalkDir::new(run.folder()) {
            let file = file.unwrap();
            assert!(file.metadata().unwrap().len() <= FILE_BYTES_MAX, "{file:?}");
        }
        wait_until("no process is left", || processes_of(&run).is_empty());
    };
    std::thread::scope(|scope| {
        for flood in FLOODS {
            scope.spawn(move || check(flood));
        }
    });
}

/// Defines a test for each program: how a flood of standard output ends, and how one of standard error does.
macro_rules! programs {
    ($($name:ident: $stdout:expr, $stderr:expr, $change:expr;)*) => {$(
        #[test]
        #[ignore = "slow"]
        fn $name() {
            let endings: [Option<Ending>; 2] = [$stdout.into(), $stderr.into()];
            std::thread::scope(|scope| {
                for (redirection, ending) in ["", ">&2"].into_iter().zip(endings) {
                    if let Some(ending) = ending {
                        scope.spawn(move || assert_floods(redirection, ending, &$change));
                    }
                }
            });
        }
    )*};
}

/// A stream that goes to a node's log, which is a file and no pipe.
const NODE_LOG: Option<Ending> = None;

fn options(plan: &mut Json) -> &mut Json {
    &mut plan["target"]["options"]
}

fn set_probe(plan: &mut Json, option: &str, value: Json) {
    options(plan)[option] = value;
    plan["ready"] = json!("10s");
}

/// The status lists the same members whatever the commands do.
fn set_member_command(plan: &mut Json, option: &str, program: &str, fault: &str) {
    let status = json!({ "leader": "n1", "members": ["n1", "n2", "n3"] });
    let join = options(plan)["command"].clone();
    options(plan)["status"] = json!(["echo", status.to_string()]);
    options(plan)["members"] = json!({ "add": ["true"], "remove": ["true"], "join": join });
    options(plan)["members"][option] = json!([program]);
    plan["nodes"] = json!(3);
    plan["recovery"] = json!("5s");
    plan["ready"] = json!("10s");
    plan["nemesis"] = json!({ "schedule": [{ "at": "100ms", "hold": "100ms", "type": fault }] });
}

fn set_fault_command(plan: &mut Json, option: &str, command: Json) {
    let mut step = json!({
        "at": "100ms", "hold": "100ms", "type": "command", "inject": ["true"], "heal": ["true"],
    });
    step[option] = command;
    plan["ready"] = json!("10s");
    plan["nemesis"] = json!({ "schedule": [step] });
}

/// Runs a program only the first time, since it takes a minute. The run passes by trying again.
fn once(program: &str) -> Json {
    json!(["sh", "-c", r#"! mkdir "$0.ran" 2>&- || "$0""#, program])
}

fn set_checker(plan: &mut Json, option: &str, program: &str) {
    let adapter = r#"import json, sys
for line in sys.stdin: print(json.dumps({"id": json.loads(line)["id"], "type": "ok", "value": 1}), flush=True)"#;
    options(plan)["client"] = json!({ "adapter": ["python3", "-Sc", adapter] });
    plan["workload"] = json!({ "type": "custom", option: [program], "operations": { "get": {} } });
}

programs! {
    version:
        ends(70, "flood) printed more than 1 MiB"), ends(70, "flood) did not finish within 5s"),
        |plan, program| options(plan)["version"] = json!([program]);
    reset:
        ends(70, "the `reset` command"), ends(70, "the `reset` command"),
        |plan, program| options(plan)["reset"] = json!([program]);
    ready:
        ends(70, "n1 (the `ready` command"), ends(70, "n1 (the `ready` command"),
        |plan, program| set_probe(plan, "ready", json!({ "command": [program] }));
    status:
        ends(70, "printed more than 1 MiB); make that command exit"), ends(70, "s); make that command exit"),
        |plan, program| set_probe(plan, "status", json!([program]));
    status_after_the_start:
        ends(70, "printed more than 1 MiB"), None,
        |plan, program| {
            let script = r#"if grep -qs '"invoke"' "$1/../../../history.jsonl"; then exec "$0"; fi"#;
            set_probe(plan, "status", json!(["sh", "-c", script, program, "{{data_dir}}"]));
            plan["recovery"] = json!("3s");
        };
    leader:
        ends(70, "n1 (the `leader` command"), ends(70, "n1 (the `leader` command"),
        |plan, program| set_probe(plan, "leader", json!([program]));
    stop:
        ends(0, "PASS"), ends(0, "PASS"),
        |plan, program| options(plan)["stop"] = json!({ "command": [program] });
    members_add:
        ends(3, "the `members.add` command"), ends(3, "the `members.add` command"),
        |plan, program| set_member_command(plan, "add", program, "add-node");
    members_remove:
        ends(3, "the `members.remove` command"), ends(3, "the `members.remove` command"),
        |plan, program| set_member_command(plan, "remove", program, "remove-node");
    inject:
        ends(0, "PASS"), ends(0, "PASS"),
        |plan, program| set_fault_command(plan, "inject", once(program));
    shows:
        ends(3, "the `shows` command"), ends(3, "the `shows` command"),
        |plan, program| set_fault_command(plan, "shows", json!([program]));
    heal:
        ends(0, "PASS"), ends(0, "PASS"),
        |plan, program| set_fault_command(plan, "heal", once(program));
    status_of_a_running_system:
        ends(70, "n1 (the `status` command"), ends(70, "n1 (the `status` command"),
        |plan, program| {
            let client = options(plan)["client"].clone();
            plan["target"] = json!({ "type": "running", "options": {
                "nodes": [reserve_address()], "client": client,
            } });
            set_probe(plan, "status", json!([program]));
        };
    adapter:
        ends(70, "adapter"), ends(70, "adapter"),
        |plan, program| {
            options(plan)["client"]["adapter"] = json!([program]);
            plan["ready"] = json!("5s");
        };
    test_command:
        ends(3, "killed"), ends(3, "killed"),
        |plan, program| {
            options(plan)["client"] = json!({ "test_template": program.rsplit_once('/').unwrap().0 });
            plan["workload"] = json!("test-template");
        };
    embedded_script:
        ends(70, "n1"), NODE_LOG,
        |plan, program| {
            plan["target"] = json!({ "type": "embedded", "options": { "command": [program] } });
            plan["ready"] = json!("3s");
        };
    maelstrom_node:
        ends(70, "not ready"), NODE_LOG,
        |plan, program| {
            plan["target"] = json!({ "type": "maelstrom", "options": { "bin": program, "speaks": "lin-kv" } });
            plan["ready"] = json!("3s");
        };
    database_program:
        ends(70, ""), ends(70, ""),
        |plan, program| {
            plan["target"] = json!({ "type": "sql", "options": { "database": program } });
            plan["workload"] = json!("list-append");
            plan["ready"] = json!("5s");
        };
    model:
        ends(70, "error in the model"), ends(70, "error in the model"),
        |plan, program| set_checker(plan, "model", program);
    rules:
        ends(70, "error in the rules"), ends(70, "error in the rules"),
        |plan, program| set_checker(plan, "rules", program);
}

/// The address of a listener that lives as long as this process.
fn reserve_address() -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    Box::leak(Box::new(listener))
        .local_addr()
        .unwrap()
        .to_string()
}
