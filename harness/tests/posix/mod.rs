//! A node's directory is a file system like any other, also where it can be broken: each call comes
//! to the same with the layer and without it.

mod calls;

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

use tribunal_nemesis::FaultRequirement;

use crate::broken_machines::Ground;

const CASES: &str = include_str!("cases.txt");

/// What each step of each case came to, in a folder of its own below this one.
fn tried() -> String {
    let cases = CASES.lines().filter(|line| !line.starts_with('#'));
    let mut all = String::new();
    for (number, case) in cases.filter(|line| !line.is_empty()).enumerate() {
        let (name, steps) = case.split_once(": ").unwrap();
        let folder = format!("case{number}");
        std::fs::create_dir(&folder).unwrap();
        std::env::set_current_dir(&folder).unwrap();
        let mut program = calls::Program::default();
        for step in steps.split("; ") {
            writeln!(all, "{name}: {step}: {}", program.step(step)).unwrap();
        }
        program.step("as 0 0");
        program.step("umask 022");
        std::env::set_current_dir("..").unwrap();
    }
    all
}

/// It changes its user and its directory, so it has a process of its own.
#[test]
#[ignore = "subprocess of another test"]
fn subprocess_makes_file_calls() {
    let out = std::env::var_os("POSIX_OUT").unwrap();
    let (said, part) = (tried(), Path::new(&out).with_extension("part"));
    std::fs::write(&part, said).unwrap();
    std::fs::rename(part, out).unwrap();
}

#[tokio::test]
#[ignore = "needs FUSE"]
async fn every_call_comes_to_the_same_with_the_layer_and_without_it() {
    let program = std::env::current_exe().unwrap();
    let words = ["--ignored", "--exact", "posix::subprocess_makes_file_calls"];
    let plain = tempfile::tempdir().unwrap();
    let folder = plain.path().join("files");
    std::fs::create_dir(&folder).unwrap();
    let mut command = Command::new(&program);
    command.args(words).current_dir(&folder);
    command.env("POSIX_OUT", plain.path().join("out"));
    assert!(command.output().unwrap().status.success());
    let expected = std::fs::read_to_string(plain.path().join("out")).unwrap();

    let words = words.join(" ");
    let script = format!(
        "POSIX_OUT=$OUT/out '{}' {words}; exec sleep 1000",
        program.display()
    );
    let ground = Ground::start(&script, &[FaultRequirement::Disk]).await;
    ground.until_made("out").await;
    let found = std::fs::read_to_string(ground.out("out")).unwrap();
    ground.stop().await;
    let both = expected.lines().zip(found.lines());
    let differing: Vec<_> = both
        .filter(|(expected, found)| expected != found)
        .map(|(expected, found)| format!("{expected}\n  but with the layer: {found}"))
        .collect();
    assert!(differing.is_empty(), "{}", differing.join("\n"));
    assert_eq!(expected.lines().count(), found.lines().count());
    assert!(!expected.contains("no such step"), "{expected}");
}
