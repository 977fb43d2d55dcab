//! `tribunal isolation` and the target `sql` on SQLite, which Python brings along. `external` has the
//! tests with servers.

mod external;
mod overlap;

use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value as Json, json};

use crate::common::{text_of, tribunal, wait_until};

fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Runs a statement on a SQLite file, and returns the rows as Python prints them.
fn sqlite(file: &Path, statement: &str) -> String {
    let script = "import sqlite3, sys\nc = sqlite3.connect(sys.argv[1], timeout=30)\n\
                  print(c.execute(sys.argv[2]).fetchall())\nc.commit()";
    let mut python = Command::new("python3");
    let output = python
        .args(["-c", script])
        .arg(file)
        .arg(statement)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", stderr(&output));
    stdout(&output)
}

/// Prepares the program to run in a folder, without the user's database settings.
fn tribunal_in(folder: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tribunal"));
    command.args(arguments).current_dir(folder).env_clear();
    command
        .env("HOME", folder)
        .env("PATH", std::env::var_os("PATH").unwrap());
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// Starts a run of the target `sql`.
fn start_run(folder: &Path, name: &str, options: &Json, time: &str) -> Child {
    let suite = json!({ "suite": name, "runs": [{
        "target": { "type": "sql", "options": options },
        "workload": "list-append", "nodes": 1, "clients": 2, "nemesis": "none", "time": time,
    }] });
    let file = format!("{name}.yaml");
    std::fs::write(folder.join(&file), suite.to_string()).unwrap();
    tribunal_in(folder, &["run", &file, "--seed", "1"])
        .spawn()
        .unwrap()
}

fn send_signal(child: &Child, signal: Signal) {
    kill(Pid::from_raw(child.id().try_into().unwrap()), signal).unwrap();
}

fn interrupt(child: Child) {
    send_signal(&child, Signal::SIGINT);
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(130), "{}", text_of(&output));
}

const TABLES: &str = "select name from sqlite_master where type = 'table' order by name";

fn dirty_database() -> String {
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/dirty_database.py");
    format!("python3 '{}'", program.display())
}

#[test]
#[ignore = "slow"]
fn sqlite_prevents_everything_and_nothing_is_left_of_a_new_file() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("new.db");
    let out = folder.path().join("out");
    let (file, out) = (file.to_str().unwrap(), out.to_str().unwrap());
    let told = tribunal(&["isolation", file, "--expect", "serializable", "--out", out]);
    assert_eq!(told.status.code(), Some(0), "{}", stderr(&told));
    let text = stdout(&told);
    let mut lines = text.lines();
    assert!(lines.next().unwrap().starts_with("SQLite 3."), "{text}");
    let row: Vec<&str> = lines.next().unwrap().split_whitespace().collect();
    assert_eq!(row, [&["serializable"][..], &["✓"; 10][..]].concat());
    assert!(!Path::new(file).exists(), "{}", stderr(&told));
    let report = text
        .lines()
        .find_map(|line| line.strip_prefix("report  "))
        .unwrap();
    let page = std::fs::read_to_string(report).unwrap();
    assert!(page.contains("database is locked") && page.contains("session 3"));
}

#[test]
#[ignore = "slow"]
fn a_table_that_exists_stays_as_it_is() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("old.db");
    let sql = |statement: &str| sqlite(&file, statement);
    sql("create table t as select 7 as id");
    let out = folder.path().join("out");
    let told = tribunal(&[
        "isolation",
        file.to_str().unwrap(),
        "--out",
        out.to_str().unwrap(),
    ]);
    assert_eq!(told.status.code(), Some(0), "{}", stderr(&told));
    assert_eq!(sql("select name from sqlite_master"), "[('t',)]\n");
    assert_eq!(sql("select id from t"), "[(7,)]\n");
}

#[test]
fn a_database_with_dirty_reads_is_found_out() {
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().to_str().unwrap();
    let program = dirty_database();
    let told = tribunal(&[
        "isolation",
        &program,
        "--name",
        "dirty",
        "--expect",
        "read-committed",
        "--json",
        "--out",
        out,
    ]);
    assert_eq!(told.status.code(), Some(1), "{}", stderr(&told));
    assert!(
        stderr(&told).contains("allows G1a, which read-committed forbids"),
        "{}",
        stderr(&told)
    );
    let result: Json = serde_json::from_str(&stdout(&told)).unwrap();
    let anomalies = &result["levels"][0]["anomalies"];
    assert_eq!(
        (&anomalies["G1a"], &anomalies["G0"]),
        (&"possible".into(), &"prevented".into())
    );
}

/// A program that answers every statement with this expression, of `asked` and `rows`, which has the
/// right rows.
fn answers_with(expression: &str, folder: &Path) -> String {
    let program = format!(
        r#"
import json, sqlite3, sys
connections = {{}}
for line in sys.stdin:
    asked = json.loads(line)
    session = asked["session"]
    if asked["sql"] is None:
        if session in connections:
            connections.pop(session).close()
        continue
    if session not in connections:
        connections[session] = sqlite3.connect("answers.db", isolation_level=None, timeout=0)
    try:
        rows = connections[session].execute(asked["sql"]).fetchall()
    except sqlite3.Error as error:
        print(json.dumps({{"session": session, "error": str(error)}}), flush=True)
        continue
    answer = {expression}
    if answer:
        print(json.dumps(answer), flush=True)
"#
    );
    std::fs::write(folder.join("answers.py"), program).unwrap();
    "python3 answers.py".to_owned()
}

#[test]
#[ignore = "slow"]
fn what_was_not_tried_is_no_pass() {
    let right = r#"{"session": session, "rows": rows}"#;
    for (answer, level, code, expected) in [
        (
            right,
            "default",
            0,
            "prevents the anomalies that serializable forbids",
        ),
        (right, "typo=begin foo", 2, "near \"foo\": syntax error"),
        (
            r#"{"session": session, "rows": []}"#,
            "default",
            70,
            "two rows were inserted",
        ),
        (
            r#"{"session": session}"#,
            "default",
            64,
            "neither `rows` nor `error`",
        ),
        (
            r#"{"session": str(session), "rows": rows}"#,
            "default",
            64,
            "the program answered `{",
        ),
        (
            r#"None if "where v = 30" in asked["sql"] else {"session": session, "rows": rows}"#,
            "default",
            2,
            "got no answer to `select",
        ),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let program = answers_with(answer, folder.path());
        let told = Command::new(env!("CARGO_BIN_EXE_tribunal"))
            .args(["isolation", &program, "--level", level])
            .args(["--expect", "serializable"])
            .current_dir(folder.path())
            .output()
            .unwrap();
        let said = stdout(&told) + &stderr(&told);
        assert_eq!(told.status.code(), Some(code), "{answer}: {said}");
        assert!(said.contains(expected), "{answer}: {said}");
    }
}

#[test]
fn what_cannot_be_asked_is_told_in_one_sentence() {
    for (address, expected) in [
        ("postgres://127.0.0.1:1/x", "Connection refused"),
        (
            "mysql://u:secret@127.0.0.1:1/x",
            "mysql://u:***@127.0.0.1:1/x",
        ),
        (
            "postgres://127.0.0.1:1/x?password=secret",
            "Connection refused",
        ),
        (
            "postgres://127.0.0.1:1/x?password=a@secret",
            "Connection refused",
        ),
        (
            "postgres://127.0.0.1:1/x?pasword=secret",
            "unknown URL parameter `pasword`",
        ),
        (
            "mysql://127.0.0.1:1/x?pasword=secret",
            "unknown URL parameter `pasword`",
        ),
        (
            "postgres://127.0.0.1:1/x?sslmode=require&sslrootcert=no.pem",
            "cannot read no.pem",
        ),
        ("password=secret host=127.0.0.1", "write a URL"),
        ("oracle://x", "unknown database scheme `oracle://`"),
        ("true", "the database program has exited"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let told = tribunal_in(folder.path(), &["isolation", address])
            .output()
            .unwrap();
        assert_eq!(told.status.code(), Some(64), "{address}");
        let said = stderr(&told);
        assert!(
            said.contains(expected) && !said.contains("secret"),
            "{said}"
        );
        assert_eq!(said.lines().count(), 1, "{said}");
    }
}

#[test]
fn connecting_to_a_silent_server_times_out() {
    let folder = tempfile::tempdir().unwrap();
    // The kernel completes connections that nobody accepts, as it does for a stopped server.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    for scheme in ["postgres", "mysql"] {
        let url = format!(
            "{scheme}://{}/x?connect_timeout=1",
            listener.local_addr().unwrap()
        );
        let output = tribunal_in(folder.path(), &["isolation", &url])
            .output()
            .unwrap();
        assert!(
            stderr(&output).contains("did not answer within 1s"),
            "{}",
            stderr(&output)
        );
    }
}

#[test]
fn a_run_drops_only_the_tables_that_it_created() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("user.db");
    sqlite(&file, "create table tribunal_lists as select 7 as id");
    // `tribunal_registers` is created before `tribunal_lists` is refused.
    let options = json!({ "database": file, "tables": "tribunal_" });
    let output = start_run(folder.path(), "taken", &options, "1s")
        .wait_with_output()
        .unwrap();
    assert_eq!(output.status.code(), Some(70), "{}", text_of(&output));
    assert!(
        text_of(&output).contains("already exists"),
        "{}",
        text_of(&output)
    );
    assert_eq!(sqlite(&file, TABLES), "[('tribunal_lists',)]\n");
    assert_eq!(sqlite(&file, "select id from tribunal_lists"), "[(7,)]\n");
}

#[test]
#[ignore = "slow"]
fn two_runs_with_the_same_seed_share_a_database() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("user.db");
    sqlite(&file, "pragma journal_mode = wal");
    sqlite(&file, "create table tribunal_lists as select 7 as id");
    let options = json!({ "database": file });
    let count = || sqlite(&file, TABLES).matches("tribunal_").count();
    let first = start_run(folder.path(), "first", &options, "10m");
    wait_until("the first run has its tables", || count() == 4);
    let before = sqlite(&file, TABLES);
    let second = start_run(folder.path(), "second", &options, "10m");
    wait_until("the second run has its tables", || count() == 7);
    interrupt(second);
    let after = sqlite(&file, TABLES);
    interrupt(first);
    assert_eq!(after, before);
    assert_eq!(sqlite(&file, TABLES), "[('tribunal_lists',)]\n");
}

#[test]
#[ignore = "slow"]
fn an_interrupted_load_drops_its_tables_and_keeps_a_file_that_others_use() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("new.db");
    let arguments = [
        "isolation",
        "new.db",
        "--load",
        "--time",
        "10m",
        "--clients",
        "1",
    ];
    let child = tribunal_in(folder.path(), &arguments).spawn().unwrap();
    wait_until("the file exists", || file.exists());
    sqlite(&file, "create table mine (id integer)");
    wait_until("the load has its tables", || {
        sqlite(&file, TABLES).matches("tribunal_").count() == 3
    });
    interrupt(child);
    assert_eq!(sqlite(&file, TABLES), "[('mine',)]\n");
}

#[test]
fn isolation_never_drops_a_table_that_it_could_not_create() {
    for (taken, arguments) in [("create table", &[][..]), ("_lists (", &["--load"][..])] {
        let folder = tempfile::tempdir().unwrap();
        // The table exists afterwards, as if somebody else had created it first.
        let answer = format!(
            r#"{{"session": session, "error": "exists"}} if "{taken}" in asked["sql"] else {{"session": session, "rows": rows}}"#
        );
        let program = answers_with(&answer, folder.path());
        let mut command = tribunal_in(folder.path(), &["isolation", &program]);
        let output = command.args(arguments).output().unwrap();
        assert!(stderr(&output).contains("exists"), "{}", text_of(&output));
        let tables = sqlite(&folder.path().join("answers.db"), TABLES);
        assert_eq!(tables.matches("tribunal_").count(), 1, "{tables}");
    }
}
