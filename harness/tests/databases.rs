//! `tribunal isolation` on real databases: SQLite, which Python brings along.

use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value as Json;

use crate::common::tribunal;

/// Whether there is Python, and so SQLite.
fn has_python() -> bool {
    let found = Command::new("python3").arg("--version").output().is_ok();
    if !found {
        eprintln!("skipped: python3 is not installed");
    }
    found
}

fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn dirty_database() -> String {
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/dirty_database.py");
    format!("python3 '{}'", program.display())
}

#[test]
fn sqlite_prevents_everything_and_nothing_is_left_of_a_new_file() {
    if !has_python() {
        return;
    }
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
    assert!(!Path::new(file).exists());
    let report = text
        .lines()
        .find_map(|line| line.strip_prefix("report  "))
        .unwrap();
    let page = std::fs::read_to_string(report).unwrap();
    assert!(page.contains("database is locked") && page.contains("session 3"));
}

#[test]
fn a_table_that_exists_stays_as_it_is() {
    if !has_python() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("old.db");
    let sql = |statement: &str| {
        let script = format!(
            "import sqlite3, sys\nc = sqlite3.connect(sys.argv[1])\nprint(c.execute({statement:?}).fetchall())\nc.commit()"
        );
        let output = Command::new("python3")
            .args(["-c", &script])
            .arg(&file)
            .output()
            .unwrap();
        stdout(&output)
    };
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
    if !has_python() {
        return;
    }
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
fn what_was_not_tried_is_no_pass() {
    if !has_python() {
        return;
    }
    let right = r#"{"session": session, "rows": rows}"#;
    for (answer, level, code, expected) in [
        (right, "default", 0, "prevents what serializable forbids"),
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
        ("oracle://x", "no database is known at `oracle://`"),
        ("true", "the program has ended"),
    ] {
        let told = tribunal(&["isolation", address]);
        assert_eq!(told.status.code(), Some(64), "{address}");
        let said = stderr(&told);
        assert!(
            said.contains(expected) && !said.contains("secret"),
            "{said}"
        );
        assert_eq!(said.lines().count(), 1, "{said}");
    }
}
