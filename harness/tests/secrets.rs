//! No command prints or stores a secret, and stored plans still run.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use serde_json::{Value as Json, json};

use crate::common::{text_of, wait_until};

mod artifacts;
mod every_option;

/// Every secret has these letters, which no encoding changes.
const PLANTED: &str = "Pl4nted";
/// A password that only letters make up, and too short to be told from a word by its length.
const SHORT: &str = "xkqzvbnm";
const FROM_ENVIRONMENT: &str = "Pl4nted-env \"q\"/ü@";

const SUITE: &str = r#"
suite: leaky
runs:
  - target:
      type: command
      options:
        command: [python3, PROGRAM, node, --password, Pl4nted-flag, "--api-key=Pl4nted key",
                  "postgres://app:Pl4nted%40u/r@l@db/app?sslpassword=Pl4nted-query",
                  "host=db password='Pl4nted quoted'", "Authorization: Bearer Pl4nted-header",
                  --id, "1", --db-pass, "1"]
        env: { DB_PASSWORD: "Pl4nted-p@ss'#:" }
        files: { node.conf: "requirepass Pl4nted-file\n" }
        ready: { log: serving }
        client:
          adapter: [python3, PROGRAM, adapter]
          env: { DB_PASSWORD: "{{env.LOGIN}}" }
          operations: [read, write]
    # No client ever sees another's write, so more time would bring no evidence.
    workload: { type: register, overtime: 1s }
    nemesis:
      schedule:
        - at: 1ms
          hold: 10ms
          type: command
          inject: [sh, -c, 'PGPASSWORD=Pl4nted-inject printenv PGPASSWORD']
          heal: [echo, --token, "{{env.LOGIN}}"]
    nodes: 1
    clients: 2
    rate: 50
    time: 2s
    timeout: 30s
    ready: 60s
    recovery: 60s
"#;

fn has_secret(text: &str) -> bool {
    text.contains(PLANTED) || text.contains(SHORT)
}

/// A folder with a suite, in which commands run and leave all their files.
struct Project {
    folder: tempfile::TempDir,
}

impl Project {
    fn new(suite: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let program = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/systems/indiscreet.py");
        fs::write(
            folder.path().join("suite.yaml"),
            suite.replace("PROGRAM", program),
        )
        .unwrap();
        Self { folder }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Runs a command, which must end with one of `codes` and print no secret.
    #[track_caller]
    fn run_with(&self, variables: &[(&str, &str)], line: &str, codes: &[i32]) -> String {
        let output = Command::new(env!("CARGO_BIN_EXE_tribunal"))
            .args(line.split(' '))
            .current_dir(self.folder.path())
            .env_remove("LOGIN")
            .env("TRIBUNAL_OUT", "runs")
            .envs(variables.iter().copied())
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let text = text_of(&output);
        assert!(!has_secret(&text), "{line}: {text}");
        let code = output.status.code();
        assert!(codes.contains(&code.unwrap()), "{line}: {code:?}: {text}");
        text
    }

    #[track_caller]
    fn run(&self, line: &str, codes: &[i32]) -> String {
        self.run_with(&[("LOGIN", FROM_ENVIRONMENT)], line, codes)
    }
}

/// Searches all files but the suite. The data that a report embeds is decoded first.
fn assert_no_secret_below(path: &Path) {
    if path.is_symlink() || !(path.is_dir() || path.is_file()) || path.ends_with("suite.yaml") {
        return;
    }
    assert!(!has_secret(&path.to_string_lossy()), "{}", path.display());
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            assert_no_secret_below(&entry.unwrap().path());
        }
        return;
    }
    let bytes = fs::read(path).unwrap();
    let text = String::from_utf8_lossy(&bytes);
    let leak = text.lines().find(|line| has_secret(line));
    assert_eq!(leak, None, "{}", path.display());
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"+/=".contains(c));
    let mut is_unpacked = false;
    for mut data in words.filter_map(|word| STANDARD.decode(word).ok()) {
        let mut unpacked = Vec::new();
        if GzDecoder::new(&data[..]).read_to_end(&mut unpacked).is_ok() && !unpacked.is_empty() {
            (data, is_unpacked) = (unpacked, true);
        }
        let text = String::from_utf8_lossy(&data);
        assert!(!has_secret(&text), "{}", path.display());
    }
    let is_report = path.ends_with("report.html");
    assert!(
        is_unpacked || !is_report,
        "{} was not decoded",
        path.display()
    );
}

#[test]
#[ignore = "slow"]
fn no_output_of_any_command_has_a_planted_secret() {
    let project = Project::new(SUITE);
    let plan = project.run("run suite.yaml --dry-run", &[0]);
    assert!(
        plan.contains("{{env.LOGIN}}") && plan.contains("- --id\n      - '1'"),
        "{plan}"
    );
    project.run(
        "run suite.yaml --junit j.xml --summary s.md --seed-corpus corpus",
        &[1],
    );
    let run = fs::canonicalize(project.path("runs/leaky/latest")).unwrap();
    let history = fs::read_to_string(run.join("history.jsonl")).unwrap();
    assert!(history.contains("cannot log in with ***"), "{history}");
    let adapters = fs::read_to_string(run.join("clients/adapters.log")).unwrap();
    assert!(adapters.contains("adapter ***"), "{adapters}");
    let report = fs::read_to_string(run.join("report.html")).unwrap();
    assert!(report.contains("adapter ***"));
    let run = run.display();
    for (line, codes) in [
        (
            "run suite.yaml --repeat 2 --jobs 2 --format json".to_owned(),
            &[1][..],
        ),
        (format!("run {run}/plan.yaml"), &[1]),
        (format!("replay {run} --times 1"), &[1]),
        (
            format!("shrink {run} --trials 1 --confirm 1 --within 10s"),
            &[0, 70],
        ),
        ("search suite.yaml --for 2s --jobs 1".to_owned(), &[1]),
        ("triage runs".to_owned(), &[0, 1]),
        ("compare --save baseline.json runs".to_owned(), &[0, 1, 3]),
        (
            "report artifacts runs --small small --full full".to_owned(),
            &[0, 1],
        ),
        (
            "report merge runs --junit all.xml --summary all.md".to_owned(),
            &[1],
        ),
        ("doctor".to_owned(), &[0, 70]),
    ] {
        project.run(&line, codes);
    }
    let suite = fs::read_to_string(project.path("suite.yaml")).unwrap();
    let finding = "    expect: [phantom-read]\n    finding: { says: it lies }\n";
    fs::write(project.path("suite.yaml"), suite + finding).unwrap();
    project.run(
        "prove suite.yaml --seeds 1 --json p.json --html p.html",
        &[0],
    );
    // A downloaded run is judged and shown without its secrets.
    fs::remove_file(project.path("suite.yaml")).unwrap();
    project.run_with(&[], &format!("check {run}"), &[1]);
    project.run_with(&[], &format!("report {run}"), &[0, 1]);
    for format in ["trace", "jepsen-edn", "jsonl"] {
        project.run_with(&[], &format!("export {run} --format {format}"), &[0]);
    }
    assert_no_secret_below(project.folder.path());
}

#[test]
#[ignore = "slow"]
fn a_replay_without_a_secret_names_the_variable_to_set() {
    let project = Project::new(SUITE);
    project.run("run suite.yaml", &[1]);
    let replay = "replay runs/leaky/latest --times 1";
    let text = project.run_with(&[], replay, &[64]);
    assert!(text.contains("export LOGIN="), "{text}");

    fs::remove_file(project.path("suite.yaml")).unwrap();
    let text = project.run(replay, &[64]);
    assert!(text.contains("export TRIBUNAL_SECRET_"), "{text}");
    let plan = fs::read_to_string(project.path("runs/leaky/latest/plan.yaml")).unwrap();
    let names = tribunal::results::template::variables(&plan);
    let names = names.filter_map(|name| name.strip_prefix("env."));
    let variables: Vec<_> = names.map(|name| (name, "Pl4nted-rotated")).collect();
    project.run_with(&variables, replay, &[1]);
    assert_no_secret_below(project.folder.path());
}

#[test]
fn logs_are_masked_after_the_controller_is_killed() {
    let project = Project::new(
        &SUITE
            .replace("time: 2s", "time: 10m")
            .replace("log: serving", "log: never"),
    );
    let mut controller = Command::new(env!("CARGO_BIN_EXE_tribunal"))
        .args(["run", "suite.yaml", "--out", "runs"])
        .current_dir(project.folder.path())
        .env("LOGIN", FROM_ENVIRONMENT)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let log = || {
        let mut files = walkdir::WalkDir::new(project.path("runs"))
            .into_iter()
            .flatten();
        let file = files.find(|file| file.path().ends_with("n1/stderr"))?;
        fs::read_to_string(file.path()).ok()
    };
    wait_until("the node logs its secrets", || {
        log().is_some_and(|log| log.contains(PLANTED))
    });
    controller.kill().unwrap();
    controller.wait().unwrap();
    wait_until("the log is masked", || {
        log().is_some_and(|log| log.contains("***") && !log.contains(PLANTED))
    });
}

#[test]
fn errors_show_no_secret() {
    for (right, wrong) in [
        ("env: { DB", "evn: { DB"),
        ("--id, ", "--id, ]["),
        ("node.conf: ", "node.conf: [1], x: "),
        (
            "env: { DB_PASSWORD: \"Pl4nted-p@ss'#:\" }",
            "env: DB_PASSWORD=Pl4nted-text",
        ),
        (
            "operations: [read, write]",
            "supports: [{ cancel: [\"{{env.LOGIN}}\"] }]",
        ),
        ("nodes: 1", "name: \"{{env.LOGIN}}\""),
    ] {
        Project::new(&SUITE.replacen(right, wrong, 1)).run("run suite.yaml", &[64]);
    }
    // Nothing listens at the port of a socket that was closed.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    drop(listener);
    let project = Project::new("");
    for url in [
        format!("postgres://app:Pl4nted%2F1@{address}/app"),
        format!("postgres://app@{address}/app?password=Pl4nted&unknown=1"),
    ] {
        project.run(&format!("isolation {url}"), &[64]);
        project.run(&format!("isolation app.db {url}"), &[64]);
    }
    assert_no_secret_below(project.folder.path());
}

#[test]
fn a_secret_in_any_event_of_a_step_is_stored_as_its_variable() {
    for event in ["when", "await", "until"] {
        for source in ["log", "status"] {
            let start = if event == "when" { "" } else { "at: 1ms, " };
            let step = format!(
                "{{ {start}type: kill, {event}: {{ {source}: 'a {{{{env.DB_TOKEN}}}}' }} }}"
            );
            let project = Project::new(&format!(
                "runs: [{{ target: raft-kv, workload: register, nemesis: {{ schedule: [{step}] }} }}]"
            ));
            let variables = [("DB_TOKEN", FROM_ENVIRONMENT)];
            let plan = project.run_with(&variables, "run suite.yaml --dry-run", &[0]);
            assert!(plan.contains("a {{env.DB_TOKEN}}"), "{step}: {plan}");
        }
    }
}

mod external {
    use super::*;

    #[test]
    #[ignore = "long: needs QEMU"]
    fn a_deterministic_run_gets_its_secrets_and_replays_identically() {
        let project = Project::new(SUITE);
        project.run("run suite.yaml --deterministic", &[1]);
        let text = project.run("replay runs/leaky/latest", &[0, 1]);
        assert!(text.contains("identical"), "{text}");
        assert_no_secret_below(project.folder.path());
    }
}

#[test]
fn the_output_of_a_node_is_masked_and_escaped() {
    // The last 4096 bytes of standard output begin within the token.
    const NOISY_SUITE: &str = r#"
suite: noisy
runs:
  - name: exits
    workload: resource
    nemesis: none
    time: 1s
    target:
      type: command
      options:
        command: [sh, -c, 'printf "%s %04075d\n" "$API_TOKEN" 0; printf "a\n::error::b\n##[error]c\033[8m\n" >&2; exit 1']
        env: { API_TOKEN: made-up-token-1234-Pl4nted }
        client: { http: { resource: { path: /notes, body: { title: "{{value}}" } } } }
"#;
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("suite.yaml"), NOISY_SUITE).unwrap();
    for arguments in ["run suite.yaml", "search suite.yaml --for 60s --no-shrink"] {
        let output = Command::new(env!("CARGO_BIN_EXE_tribunal"))
            .args(arguments.split(' '))
            .current_dir(folder.path())
            .env("CLICOLOR_FORCE", "1")
            .env_remove("NO_COLOR")
            .env_remove("GITHUB_ACTIONS")
            .output()
            .unwrap();
        let text = text_of(&output);
        assert_eq!(output.status.code(), Some(70), "{text}");
        assert!(text.contains("\u{1b}[0m"), "{text}");
        for forbidden in [PLANTED, "##[", "\u{1b}[8m"] {
            assert!(!text.contains(forbidden), "{text}");
        }
        assert!(
            !text.lines().any(|line| line.trim().starts_with("::")),
            "{text}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_saved_failure_identifies_its_settings_without_secrets_or_paths() {
    // The bug needs the second value of each setting.
    let script = r#"[ -f "${URL##*@}" ] && [ "${DB_PASSWORD#*-}" = second ] && bug=drops-writes
        exec python3 -S "$0" "${bug:-none}" "$@""#;
    let store = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/rare_paths.py");
    let options = json!({
        "command": ["sh", "-c", script, store, "{{node.host}}", "{{node.port}}"],
        "env": { "DB_PASSWORD": "{{vary.word}}", "URL": "{{vary.url}}" },
        "vary": {
            "word": ["Pl4nted-first", "Pl4nted-second"],
            "url": ["db://a:{{env.LOGIN}}@db/1", "db://a:{{env.LOGIN}}@{{suite.dir}}/suite.yaml"],
        },
        "drawn": { "word": "Pl4nted-second", "url": "db://a:{{env.LOGIN}}@{{suite.dir}}/suite.yaml" },
        "client": { "adapter": ["python3", "-S", store, "none"], "operations": ["read", "write"] },
    });
    let mut suite = json!({ "runs": [{
        "target": { "type": "command", "options": options }, "nodes": 1, "nemesis": "none",
        "workload": { "type": "register", "overtime": "1s" },
        "clients": 2, "rate": 200, "time": "500ms", "timeout": "30s", "recovery": "30s", "ready": "60s",
    }] });
    let project = Project::new(&suite.to_string());
    project.run("run suite.yaml", &[1]);
    project.run("shrink runs/suite/latest --trials 1 --confirm 1", &[0]);
    assert_no_secret_below(project.folder.path());

    let file = fs::read_dir(project.path("suite.failures"))
        .unwrap()
        .next()
        .unwrap()
        .unwrap();
    let saved = fs::read_to_string(file.path()).unwrap();
    assert_eq!(
        serde_yaml::from_str::<Json>(&saved).unwrap()["settings"],
        json!({ "word": "*** #2", "url": "db://a:{{env.LOGIN}}@{{suite.dir}}/suite.yaml" })
    );
    drop(project);
    suite["runs"][0]["target"]["options"]["drawn"] = json!({});
    for (words, code, part) in [(2, 1, "STILL FAILS"), (1, 3, "no longer lists word")] {
        suite["runs"][0]["target"]["options"]["vary"]["word"]
            .as_array_mut()
            .unwrap()
            .truncate(words);
        let checkout = Project::new(&suite.to_string());
        fs::create_dir(checkout.path("suite.failures")).unwrap();
        fs::write(checkout.path("suite.failures/a.failure.yaml"), &saved).unwrap();
        let text = checkout.run("replay suite.failures/a.failure.yaml", &[code]);
        assert!(text.contains(part), "{text}");
        assert_no_secret_below(checkout.folder.path());
    }
}
