//! Every command that the terminal or a page proposes works.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use super::project::Project;
use crate::common::{assert_output, text_of};

const PROGRAM: &str = env!("CARGO_BIN_EXE_tribunal");

fn interrupt(child: &Child) {
    kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGINT).unwrap();
}

/// The commands in the terminal's text, in all reports, and on the served page of each run.
fn list_commands(project: &Project, terminal: &str) -> BTreeSet<String> {
    let mut text = terminal.to_owned();
    for entry in walkdir::WalkDir::new(project.site.out()).max_depth(3) {
        let path = entry.unwrap().into_path();
        let extension = path.extension().and_then(|name| name.to_str());
        if matches!(extension, Some("html" | "md" | "xml")) {
            text += &std::fs::read_to_string(&path).unwrap();
        } else if path.ends_with("run.json") {
            let page = project.page_of(path.parent().unwrap());
            text += &project.site.get(&page).body;
        }
    }
    let text = text.replace("&#39;", "'").replace("&apos;", "'");
    // The report also quotes the command line that was used.
    let lines = text
        .lines()
        .filter(|line| !line.contains("<dt>Command line"));
    let commands = lines
        .flat_map(|line| line.split(['<', '`', '"', '\\']))
        .filter_map(|part| Some(part[part.find("tribunal ")?..].trim().to_owned()));
    // Without arguments, it only names a subcommand.
    commands
        .filter(|command| command.split(' ').count() > 2)
        .collect()
}

/// Runs each command as a shell would, and returns their subcommands. Those that would take minutes are
/// interrupted once they are at work.
fn run_commands(project: &Project, terminal: &str, codes: &[i32]) -> BTreeSet<String> {
    let folder = Path::new(PROGRAM).parent().unwrap().display();
    let mut subcommands = BTreeSet::new();
    for command in list_commands(project, terminal) {
        let mut child = Command::new("sh")
            .args(["-c", &format!("exec {command} 2>&1")])
            .current_dir(&project.folder)
            .env(
                "PATH",
                format!("{folder}:{}", std::env::var("PATH").unwrap()),
            )
            .env("TRIBUNAL_OUT", project.folder.join("later runs"))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (mut output, mut is_interrupted) = (String::new(), false);
        for line in BufReader::new(child.stdout.take().unwrap()).lines() {
            let line = line.unwrap();
            if !is_interrupted && (line.starts_with("shrinking") || line.starts_with("searching")) {
                interrupt(&child);
                is_interrupted = true;
            }
            output += &(line + "\n");
        }
        let code = child.wait().unwrap().code().unwrap();
        let is_expected = codes.contains(&code) || (is_interrupted && code == 130);
        assert!(is_expected, "`{command}` exited with {code}:\n{output}");
        subcommands.extend(command.split(' ').nth(1).map(str::to_owned));
    }
    subcommands
}

#[test]
#[ignore = "slow"]
fn the_commands_after_each_kind_of_run_work() {
    let gate = json!({ "gates": { "ok_operations": { "min": 1_000_000 } } });
    let no_load = json!({ "evidence": { "concurrency": 1_000 } });
    let no_time = json!({ "judge": { "time": "1ms" } });
    let no_program = json!({ "target": { "type": "command", "options": {
        "command": ["false"], "client": { "adapter": ["true"] },
    } } });
    for (flag, settings, class, code, expected) in [
        ("--fixed", json!({}), "PASS", 0, &["run"][..]),
        ("", json!({}), "VIOLATION", 1, &["replay", "run", "shrink"]),
        ("--fixed", no_time, "INCONCLUSIVE", 2, &["check", "run"]),
        ("--fixed", no_load, "INSUFFICIENT", 3, &["run"]),
        ("--fixed", gate, "REGRESSION", 4, &["run"]),
        ("", no_program, "HARNESS", 70, &["run"]),
    ] {
        let project = Project::new();
        let output = project.run(&["run", &project.write_suite("s", flag, settings)]);
        assert_output(&output, code, &[class]);
        let report = std::fs::read_to_string(project.runs("s")[0].join("report.html")).unwrap();
        assert_eq!(
            report.contains("<code>tribunal shrink"),
            text_of(&output).contains("tribunal shrink"),
            "{class}"
        );
        let subcommands = run_commands(&project, &text_of(&output), &[0, code]);
        assert_eq!(Vec::from_iter(&subcommands), expected, "{class}");
    }
}

#[test]
#[ignore = "slow"]
fn the_commands_after_an_interrupted_or_killed_run_work() {
    for (is_killed, expected) in [(false, "run"), (true, "check")] {
        let project = Project::new();
        let suite = project.write_suite("s", "--fixed", json!({ "time": "5s" }));
        let mut command = project.command(&["run", &suite]);
        let piped = command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = piped.spawn().unwrap();
        project.await_operations("s");
        match is_killed {
            true => child.kill().unwrap(),
            false => interrupt(&child),
        }
        let terminal = text_of(&child.wait_with_output().unwrap());
        // The part that was recorded is judged as interrupted.
        let subcommands = run_commands(&project, &terminal, &[0, 130]);
        assert!(subcommands.contains(expected), "{subcommands:?}");
    }
}

#[test]
#[ignore = "slow"]
fn the_commands_from_a_search_to_a_fix_work_and_the_list_shows_the_fix() {
    let project = Project::new();
    let suite = project.write_suite("s", "", json!({}));
    let unsaved = project.run(&["search", &suite, "--no-shrink"]);
    assert_output(&unsaved, 1, &[]);
    assert!(run_commands(&project, &text_of(&unsaved), &[0, 1]).contains("replay"));

    let project = Project::new();
    let suite = project.write_suite("s", "", json!({}));
    let search = project.run(&["search", &suite, "--for", "150s"]);
    assert_output(&search, 1, &["a fix must pass"]);
    let saved = std::fs::read_dir(project.folder.join("s.failures")).unwrap();
    let saved = saved.last().unwrap().unwrap().path().display().to_string();
    let page = std::fs::read_to_string(project.site.out().join("search-s.html")).unwrap();
    assert!(page.contains("Replay it: <code>tribunal replay"), "{page}");
    let failed = project.run(&["replay", &saved]);
    assert_output(&failed, 1, &["STILL FAILS"]);
    let terminal = text_of(&search) + &text_of(&failed);
    assert!(run_commands(&project, &terminal, &[0, 1]).contains("replay"));
    assert!(!project.site.get("/").body.contains("<b>fixed</b>"));

    project.write_suite("s", "--fixed", json!({}));
    let fixed = project.run(&["replay", &saved]);
    assert_output(&fixed, 0, &["FIXED"]);
    let list = project.site.get("/").body;
    assert!(
        list.contains("<b>fixed</b>") && !list.contains("<b>ongoing</b>"),
        "{list}"
    );
    project.write_suite("s", "", json!({}));
    assert_output(&project.run(&["replay", &saved]), 1, &["STILL FAILS"]);
    assert!(!project.site.get("/").body.contains("fixed"));

    project.write_suite("s", "--fixed", json!({}));
    std::fs::remove_dir_all(project.site.out()).unwrap();
    std::fs::create_dir(project.site.out()).unwrap();
    assert!(run_commands(&project, &text_of(&fixed), &[0]).contains("search"));
}
