//! Systems of others, described in suites, from the command line: the tutorial, and each mistake.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use crate::common::{Run, exit, processes_of, text_of, tribunal, unwrapped_text_of, wait_until};

fn docs(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../docs")
        .join(file)
}

/// Runs a suite of one run whose target has those options, in YAML flow style.
fn run_with(run: &Run, options: &str, more: &str) -> Output {
    run_ready_within(run, "30s", options, more)
}

fn run_ready_within(run: &Run, ready: &str, options: &str, more: &str) -> Output {
    let suite = run.folder().join("mine.yaml");
    let text = format!(
        "suite: mine\nruns:\n  - name: one\n    workload: register\n    nodes: 2\n    clients: 2\n    \
         time: 1s\n    ready: {ready}\n{more}    target:\n      type: command\n      options:\n{options}"
    );
    std::fs::write(&suite, text).unwrap();
    tribunal(&["run", suite.to_str().unwrap(), "--out", &run.out()])
}

#[test]
#[ignore = "long: runs real nodes for a while"]
fn the_tutorials_bug_is_found_and_its_mended_server_passes() {
    let run = Run::new();
    let suite = docs("tutorial/suite.yaml").display().to_string();
    let output = tribunal(&["run", &suite, "--out", &run.out()]);
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(0), "{text}");
    assert_eq!(processes_of(&run), [""; 0]);
}

#[test]
fn an_unknown_variable_is_refused_with_its_line_and_those_that_exist() {
    let run = Run::new();
    let options =
        "        command: [sh, -c, \"{{node.adress}}\"]\n        client: {adapter: [sh]}\n";
    let output = run_with(&run, options, "");
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(64), "{text}");
    assert!(text.contains("mine.yaml:12:27"), "{text}");
    assert!(
        text.contains("unknown variable `{{node.adress}}`"),
        "{text}"
    );
    assert!(text.contains("node.addr"), "{text}");
}

#[test]
fn a_program_that_is_missing_or_not_executable_is_refused_before_anything_starts() {
    let run = Run::new();
    let options = "        command: [no-such-server]\n        client: {adapter: [sh]}\n";
    let text = text_of(&run_with(&run, options, ""));
    assert!(
        text.contains("no-such-server") && text.contains("PATH ("),
        "{text}"
    );
    std::fs::write(run.folder().join("server"), "").unwrap();
    let options = "        command: [\"{{suite.dir}}/server\"]\n        client: {adapter: [sh]}\n";
    let output = run_with(&run, options, "");
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(64), "{text}");
    assert!(text.contains("chmod +x"), "{text}");
}

#[test]
#[ignore = "slow"]
fn a_node_that_never_becomes_ready_is_told_with_its_last_line() {
    let run = Run::new();
    let options = "        command: [sh, -c, \"echo waiting for {{node.id}}; exec sleep 1000\"]\n        \
                   client: {adapter: [sh]}\n";
    let output = run_ready_within(&run, "2s", options, "");
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(70), "{text}");
    assert!(text.contains("not ready within 2s"), "{text}");
    assert!(
        text.contains("the last line that it printed: waiting for n1"),
        "{text}"
    );
    assert!(text.contains("nodes/n1/stdout"), "{text}");
    assert_eq!(processes_of(&run), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn a_node_that_advertises_one_address_is_told_it_and_seen_there_by_all() {
    let run = Run::new();
    let options = "        command: [sh, -c, \"echo {{node.id}} {{node.addr}} {{node.advertised}} {{cluster[ ]:$addr}}; exec sleep 1000\"]\n        \
                   client: {adapter: [sh]}\n";
    let printed = |options: &str| -> Vec<Vec<String>> {
        let text = text_of(&run_ready_within(&run, "2s", options, ""));
        let said = text.split("it printed: ").skip(1);
        said.map(|said| said.split([' ', ';']).map(str::to_owned).collect())
            .collect()
    };
    let advertised = printed(&format!("{options}        advertises: true\n"));
    let [n1, n2] = &advertised[..] else {
        panic!("{advertised:?}");
    };
    assert_ne!(n1[1], n1[2], "it is dialled through the fabric");
    assert_eq!(n2[3], n1[2], "n2 sees n1 where n1 says that it is");
    assert_eq!(n1[4], n2[2]);
    let plain = printed(options);
    assert_eq!(plain[0][1], plain[0][2], "{plain:?}");
}

#[test]
fn a_program_that_forks_children_and_leaves_is_told_and_leaves_nothing_behind() {
    let run = Run::new();
    let marker = run.folder().display();
    let options = format!(
        "        command: [sh, -c, \"setsid sh -c 'sleep 1000; : {marker}' & echo gone\"]\n        \
         client: {{adapter: [sh]}}\n"
    );
    let output = run_with(&run, &options, "");
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(70), "{text}");
    // Either node may be the first to exit.
    let has_died =
        |node: &str| text.contains(&format!("{node} died before it was ready: exit code 0"));
    assert!(has_died("n1") || has_died("n2"), "{text}");
    assert_eq!(processes_of(&run), [""; 0]);
}

/// A server of the tutorial, told by files, environment and templates, with all that a suite can
/// say of it.
#[test]
#[ignore = "slow"]
fn all_that_a_suite_can_say_is_done() {
    let run = Run::new();
    let (server, client) = (docs("tutorial/server.py"), docs("adapters/client.py"));
    let (server, client) = (server.display(), client.display());
    let stopped = run.folder().join("stopped").display().to_string();
    let options = format!(
        r#"        command: [sh, -c, ". ./etc/node.env; echo INVARIANT broken at $WHO of $ALL; exec python3 {server} $ADDR . --fixed"]
        env: {{ WHO: "{{{{node.id}}}}", ALL: "{{{{cluster:$id}}}}" }}
        files:
          etc/node.env: |
            ADDR={{{{node.addr}}}}
        ready: {{ log: "listening on {{{{node.addr}}}}" }}
        stop: {{ command: [sh, -c, "echo {{{{node.id}}}} >> {stopped}; exit 1"] }}
        status: [echo, '{{"role":"leader","leader":"{{{{node.id}}}}"}}']
        crash: {{ patterns: [INVARIANT] }}
        client: {{ adapter: [python3, {client}], operations: [read, write, cas] }}
"#
    );
    let output = run_with(
        &run,
        &options,
        "    nemesis: [{type: pause, nodes: leader}]\n    expect: [crash]\n",
    );
    let text = text_of(&output);
    assert!(text.contains("INVARIANT broken at n1 of n1,n2"), "{text}");
    let stopped = std::fs::read_to_string(run.folder().join("stopped")).unwrap();
    assert!(
        stopped.contains("n1") && stopped.contains("n2"),
        "{stopped}"
    );
    assert_eq!(processes_of(&run), [""; 0]);
}

/// Checks its input, and serves only if that does not end.
const CONSOLE_NODE: &str = r#"
import json, os, select, sys
ordinal, address, server = sys.argv[1:]
lines = open(0, "rb", buffering=0, closefd=False)
greeting = json.loads(lines.readline())
assert greeting == {"me": int(ordinal), "all": [{"n": 0}]}, greeting
assert len(lines.readline()) == 100_001
assert not select.select([0], [], [], 0)[0], "the input has ended"
os.execvp("python3", ["python3", server, address, ".", "--fixed"])
"#;

#[test]
fn a_node_reads_its_text_at_each_start_and_sees_no_end_of_file() {
    let run = Run::new();
    let greeting = r#"{"me": {{node.ordinal}}, "all": [{{cluster:{"n": $ordinal}}}]}"#;
    let options = serde_json::json!({
        "command": ["python3", "-c", CONSOLE_NODE, "{{node.ordinal}}", "{{node.addr}}", docs("tutorial/server.py")],
        // This is more than a new pipe can hold.
        "stdin": format!("{greeting}\n{}\n", "x".repeat(100_000)),
        "client": { "adapter": ["python3", docs("adapters/client.py")], "operations": ["read", "write"] },
    });
    let suite = serde_json::json!({ "runs": [{
        "target": { "type": "command", "options": options },
        "workload": "register",
        "nemesis": { "schedule": [{ "at": "300ms", "hold": "10ms", "type": "kill" }] },
        "nodes": 1, "clients": 2, "time": "2s", "ready": "60s", "recovery": "60s",
    }] });
    let path = run.folder().join("console.yaml");
    std::fs::write(&path, suite.to_string()).unwrap();
    run.assert_run(path.to_str().unwrap(), &[], exit(0, &[]));
}

/// The run has one second, its adapter needs more than that to start.
#[test]
#[ignore = "long: runs real nodes for a while"]
fn an_adapter_that_starts_slowly_does_not_take_the_runs_time() {
    let run = Run::new();
    let adapter = run.folder().join("client.sh");
    let script = r#"sleep 1.5
while read -r line; do
  id=${line#*'"id":'}
  case $line in
    *'"f":"read"'*) echo "{\"id\":${id%%,*},\"type\":\"fail\",\"error\":\"not-supported\"}" ;;
    *) echo "{\"id\":${id%%,*},\"type\":\"ok\"}" ;;
  esac
done
"#;
    std::fs::write(&adapter, script).unwrap();
    let options = format!(
        "        command: [sleep, \"1000\"]\n        ready: {{command: [\"true\"]}}\n        \
         client: {{adapter: [sh, {}]}}\n",
        adapter.display()
    );
    let text = text_of(&run_with(&run, &options, "    rate: 200\n"));
    let history = std::fs::read_to_string(run.only_run("mine").join("history.jsonl")).unwrap();
    let done = history.matches(r#""type":"ok","f":"write""#).count();
    assert!(done >= 10, "only {done} of some hundred: {text}");
}

#[test]
#[ignore = "slow"]
fn an_adapter_is_examined_with_clear_lines_and_an_exit_code() {
    let fails = "while read -r line; do id=${line#*:}; id=${id%%,*}
        case \"$line\" in *invoke*) echo \"{\\\"id\\\":$id,\\\"type\\\":\\\"fail\\\",\\\"error\\\":\\\"timeout\\\"}\" ;;
        *) echo \"{\\\"id\\\":$id,\\\"type\\\":\\\"ok\\\"}\" ;; esac; done";
    let output = tribunal(&[
        "adapter",
        "test",
        "--timeout",
        "30s",
        "--",
        "sh",
        "-c",
        fails,
    ]);
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(
        text.contains("write returned fail although the server never answers"),
        "{text}"
    );
    assert!(
        text.contains("Return info for every error after sending"),
        "{text}"
    );
    let output = tribunal(&["adapter", "test", "no-such-adapter"]);
    assert_eq!(output.status.code(), Some(64));
    assert!(text_of(&output).contains("PATH"));
    let client = docs("adapters/client.py").display().to_string();
    let output = tribunal(&["adapter", "test", "--", "python3", &client]);
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(0), "{text}");
    // The time to exit includes Python's start, which can take seconds on a busy machine. So that
    // warning is allowed, and the exit is awaited here.
    let is_slow = unwrapped_text_of(&output).contains("after its standard input was closed");
    let summary = format!("10 checks: 0 failed, {} warning", u8::from(is_slow));
    assert!(text.contains(&summary), "{text}");
    if is_slow {
        let mut python = Command::new("python3");
        let mut adapter = python.arg(&client).stdin(Stdio::null()).spawn().unwrap();
        wait_until("the adapter exits", || {
            adapter.try_wait().unwrap().is_some()
        });
        assert!(adapter.wait().unwrap().success());
    }
}

#[test]
fn an_adapter_that_never_begins_ends_the_run_with_its_last_words() {
    let run = Run::new();
    let options = "        command: [sleep, \"1000\"]\n        ready: {command: [\"true\"]}\n        \
                   client: {adapter: [sh, ./no-such-file]}\n";
    let output = run_with(&run, options, "");
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(70), "{text}");
    assert!(
        text.contains("no client could start: the adapter exited") && text.contains("no-such-file"),
        "{text}"
    );
    assert_eq!(processes_of(&run), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn groups_of_nodes_start_in_order_and_clients_ask_only_theirs() {
    let run = Run::new();
    let suite = docs("tutorial/groups.yaml").display().to_string();
    // The run ends as soon as the race shows.
    let only = ["--only", "lost-update", "--time", "5m", "--fail-fast"];
    let output = tribunal(&[&["run", &suite, "--out", &run.out()][..], &only].concat());
    assert_eq!(output.status.code(), Some(0), "{}", text_of(&output));
    let history = run.only_run("tutorial-groups").join("history.jsonl");
    let history = std::fs::read_to_string(history).unwrap();
    let place = |words: &str| history.find(words).unwrap_or_else(|| panic!("no {words}"));
    let node = |name: &str, state: &str| {
        let lines = history.lines().enumerate();
        let mut lines = lines.filter(|(_, line)| line.contains(&format!("\"{name}\"")));
        let found = lines.find(|(_, line)| line.contains(state));
        found
            .unwrap_or_else(|| panic!("{name} was never {state}"))
            .0
    };
    assert!(node("store.n1", "\"ready\"") < node("api.n1", "\"starting\""));
    assert!(place("\"node\":\"api.n2\"") > 0);
    let asked = history.lines().filter(|line| line.contains("\"invoke\""));
    assert!(asked.clone().count() > 0);
    assert!(asked.into_iter().all(|line| !line.contains("store.n1")));
    assert_eq!(processes_of(&run), [""; 0]);
}

#[test]
fn a_group_that_does_not_exist_is_told_with_those_that_do() {
    let run = Run::new();
    let groups = "        groups: {api: {command: [sh]}, store: {command: [sh], count: 2}}\n";
    let refused = |client: &str, more: &str| {
        let options = format!("{groups}        client: {{adapter: [sh]{client}}}\n");
        let output = run_with(&run, &options, more);
        assert_eq!(output.status.code(), Some(64), "{}", text_of(&output));
        text_of(&output)
    };
    let text = refused("", "");
    assert!(
        text.contains("specify the group that clients connect to: one of api, store"),
        "{text}"
    );
    assert!(text.contains("the target has 3 nodes, not 2"), "{text}");
    let text = refused(
        ", group: api",
        "    nemesis: [{type: kill, nodes: cache}]\n",
    );
    assert!(text.contains("no node or group `cache`"), "{text}");
}

#[test]
#[ignore = "slow"]
fn nodes_change_their_version_and_the_history_says_which_they_have() {
    let run = Run::new();
    let suite = docs("tutorial/upgrade.yaml").display().to_string();
    run.assert_run(&suite, &["--only", "upgrade", "--time", "3s"], exit(0, &[]));
    let history = run.only_run("tutorial-upgrade").join("history.jsonl");
    let history = std::fs::read_to_string(history).unwrap();
    let starts = history.lines().filter(|line| line.contains("\"starting\""));
    let versions: Vec<bool> = starts
        .map(|line| line.contains("\"detail\":\"2\""))
        .collect();
    assert_eq!(versions, [false, true], "{history}");
    // Only the new version begins its files in this way.
    let data = run.only_run("tutorial-upgrade").join("nodes/n1/data");
    let files = std::fs::read_dir(data)
        .unwrap()
        .map(|file| file.unwrap().path());
    let mut texts = files.map(|file| std::fs::read_to_string(file).unwrap());
    assert!(texts.any(|text| text.starts_with("v2 ")));
}

#[test]
fn versions_that_change_nothing_are_refused() {
    let run = Run::new();
    let refused = |command: &str, more: &str| {
        let options = format!("        command: [{command}]\n        client: {{adapter: [sh]}}\n");
        let output = run_with(&run, &options, more);
        assert_eq!(output.status.code(), Some(64), "{}", text_of(&output));
        text_of(&output)
    };
    let versions = "    versions: {old: a, new: b}\n    nemesis: [upgrade]\n";
    let text = refused("sh", versions);
    assert!(
        text.contains("the same program with both versions"),
        "{text}"
    );
    let text = refused("sh, \"{{version}}\"", "    nemesis: [upgrade]\n");
    assert!(text.contains("the run has no `versions`"), "{text}");
    assert!(text.contains("`upgrade` cannot happen"), "{text}");
}
