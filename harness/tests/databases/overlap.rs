//! `tribunal isolation` must not credit a database with what its connection did. The database here
//! has no isolation at all.

use std::path::Path;
use std::process::Output;

use super::{answers_with, stdout, tribunal_in};
use crate::common::text_of;

/// Checks the exit code, the cells of the first row, and a part of the output.
pub(super) fn check_row(output: &Output, code: i32, row: &str, message: &str) {
    let (table, text) = (stdout(output), text_of(output));
    println!("{text}");
    let cells: Vec<&str> = table.lines().nth(1).unwrap().split_whitespace().collect();
    assert!(cells.join(" ").ends_with(row), "{text}");
    assert_eq!(output.status.code(), Some(code), "{text}");
    assert!(text.contains(message), "{text}");
}

fn isolation_with(defect: &str) -> Output {
    let folder = tempfile::tempdir().unwrap();
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/unisolated_database.py");
    let program = format!("python3 '{}' {defect}", program.display());
    let mut command = tribunal_in(folder.path(), &["isolation", &program]);
    command.output().unwrap()
}

#[test]
fn a_delay_that_occurs_only_under_concurrency_changes_no_cell() {
    let plain = stdout(&isolation_with("none"));
    let row: Vec<&str> = plain.lines().nth(1).unwrap().split_whitespace().collect();
    check_row(&isolation_with("delay"), 0, &row.join(" "), "possible");
}

#[test]
fn a_session_that_is_disconnected_or_turned_away_decides_nothing() {
    for (defect, message) in [
        ("disconnect", "connection lost"),
        ("full", "too many clients"),
    ] {
        check_row(&isolation_with(defect), 2, "? ? ? ? ? ? ? ? ? ?", message);
    }
}

#[test]
fn a_table_that_the_load_cannot_create_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let answer = r#"{"session": session, "error": "no varchar"} if "varchar" in asked["sql"] else {"session": session, "rows": rows}"#;
    let program = answers_with(answer, folder.path());
    let mut command = tribunal_in(folder.path(), &["isolation", &program, "--load"]);
    let output = command.output().unwrap();
    check_row(&output, 70, "", "cannot create the table");
    assert!(text_of(&output).contains("no varchar"));
}
