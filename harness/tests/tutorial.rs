//! Runs the examples of the manual. A page's commands must give the exit codes that it states, and
//! lines of output that begin like those that it shows.

use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Command, ExitStatus};

use crate::common::{PATH, Run, exit, processes_of, text_of};

const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs");

/// Words at the beginning of a line of output that must be as shown; the rest is another run's.
const WORDS_COMPARED: usize = 2;

/// A command of the tutorial.
#[derive(Debug)]
struct Step {
    command: String,
    /// What its comment says, `# exit 1`; otherwise 0.
    code: i32,
    /// The output that is shown below it.
    shown: Vec<String>,
}

impl Step {
    /// The first line that the page shows, but the output lacks.
    fn find_missing_line(&self, text: &str) -> Option<&String> {
        self.shown.iter().find(|shown| {
            !text
                .lines()
                .any(|line| first_words(line) == first_words(shown))
        })
    }
}

/// The commands of all blocks of console lines, in order.
fn steps(page: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for block in page.split("\n```console\n").skip(1) {
        for line in block.split("\n```").next().unwrap().lines() {
            if let Some(line) = line.strip_prefix("$ ") {
                let code = line.split("# exit ").nth(1);
                let code = code.map_or(0, |code| code.trim().parse().unwrap());
                steps.push(Step {
                    command: line.split("# exit ").next().unwrap().to_owned(),
                    code,
                    shown: Vec::new(),
                });
            } else if line.trim() != "…" {
                steps.last_mut().unwrap().shown.push(line.to_owned());
            }
        }
    }
    steps
}

/// The first words of a line; what has digits in it is another in each run.
fn first_words(line: &str) -> Vec<&str> {
    let words = line.split_whitespace().take(WORDS_COMPARED);
    let varies = |word: &str| word.contains(|c: char| c.is_ascii_digit());
    words
        .map(|word| if varies(word) { "#" } else { word })
        .collect()
}

fn read_doc(file: &str) -> String {
    std::fs::read_to_string(Path::new(DOCS).join(file)).unwrap()
}

#[test]
#[ignore = "slow"]
fn the_quick_steps_of_the_tutorial_do_what_they_say() {
    follow("tutorial/README.md", 4, &["search", "replay"]);
    follow("tutorial/faults.md", 3, &["harder", "locks.yaml"]);
}

#[test]
#[ignore = "long: searches one more example"]
fn a_search_finds_the_lost_order_of_the_shop() {
    // Among all faults, the search needs minutes of both processors to reach this one.
    let suite = read_doc("tutorial/shop/shop.yaml")
        .replace(
            "nemesis: auto",
            "nemesis: [{ type: crash-point, nodes: worker, requests: ['*'] }]",
        )
        .replace("[python3,", "[/usr/bin/python3,")
        .replace("{{suite.dir}}", &format!("{DOCS}/tutorial/shop"));
    let (run, options) = (Run::new(), ["--no-shrink", "--jobs", "1"]);
    let output = run.assert_search(&run.write_suite(&suite), "5m", &options, exit(1, &[]));
    let (page, text) = (
        steps(&read_doc("tutorial/application.md")),
        text_of(&output),
    );
    assert_eq!(page[0].find_missing_line(&text), None, "{text}");
}

#[test]
#[ignore = "long: four minutes"]
fn the_tutorial_leads_from_init_to_a_proven_fix() {
    follow("tutorial/README.md", 9, &[]);
}

#[test]
#[ignore = "long: five minutes"]
fn the_later_chapters_of_the_tutorial_do_what_they_say() {
    follow("tutorial/application.md", 2, &[]);
    follow("tutorial/faults.md", 9, &[]);
}

#[test]
#[ignore = "long: half a minute"]
fn every_command_of_the_page_on_locks_does_what_it_says() {
    follow("how-to/locks.md", 3, &[]);
}

#[test]
#[ignore = "long: four minutes"]
fn searches_find_the_bugs_of_the_lock_service_and_the_causal_store() {
    follow("how-to/lock-service.md", 2, &[]);
    follow("how-to/causal-store.md", 2, &[]);
}

#[test]
fn pages_quote_their_examples_exactly() {
    for (page, example) in [
        ("how-to/lock-service.md", "locks/service.yaml"),
        ("how-to/lock-service.md", "locks/client.py"),
        ("how-to/causal-store.md", "causal/suite.yaml"),
        ("how-to/members.md", "members/etcd.yaml"),
        ("how-to/test-runners.md", "recipes/test_tribunal.py"),
        ("how-to/test-runners.md", "recipes/tribunal_test.go"),
    ] {
        let text = read_doc(example);
        let (_header, code) = text.split_once('\n').unwrap();
        assert!(read_doc(page).contains(code.trim()), "{page}: {example}");
    }
}

#[test]
#[ignore = "long: runs one more example"]
fn the_lock_service_reuses_tokens_until_it_is_fixed() {
    let settings = [
        "workload: lock",
        "nodes: 1",
        "timeout: 5s",
        "nemesis: { faults: [kill], quiet: 1500ms, hold: 100ms }",
    ];
    assert_fails_until_fixed("locks", "service.yaml", &settings);
}

#[test]
fn the_causal_store_breaks_sessions_until_it_is_fixed() {
    let workload = "workload: { type: causal, moves_after: 1, read_share: 0.9 }";
    // Without a fault, updates may always arrive before a client has moved.
    let nemesis = "nemesis: { schedule: [{ at: 1s, hold: 1s, type: partition }] }";
    assert_fails_until_fixed("causal", "suite.yaml", &[workload, nemesis, "nodes: 3"]);
}

/// Runs the target of an example with and without `FIXED`, in a scenario that shows its bug.
fn assert_fails_until_fixed(folder: &str, file: &str, settings: &[&str]) {
    let suite = read_doc(&format!("{folder}/{file}"));
    let (target, _) = suite.split_once("workload:").unwrap();
    let settings = settings.join("\n    ");
    let example = format!("{target}{settings}\n    time: 4s\n    recovery: 60s\n")
        .replace("{{suite.dir}}", &format!("{DOCS}/{folder}"));
    let run = Run::new();
    run.assert_yaml(&example, exit(1, &["VIOLATION"]));
    let fixed = run.write_suite(&example.replace("[python3,", "[env, FIXED=1, python3,"));
    run.assert_run(&fixed, &[], exit(0, &["PASS"]));
}

#[test]
#[ignore = "needs pytest"]
fn the_recipe_for_pytest_reports_the_verdict() {
    assert_recipe_reports_verdict("test_tribunal.py", "pytest");
}

#[test]
#[ignore = "needs Go"]
fn the_recipe_for_go_reports_the_verdict() {
    assert_recipe_reports_verdict("tribunal_test.go", "go test -count=1");
}

fn assert_recipe_reports_verdict(file: &str, runner: &str) {
    let binary = Path::new(env!("CARGO_BIN_EXE_tribunal")).parent().unwrap();
    let path = format!("{}:{}", binary.display(), std::env::var("PATH").unwrap());
    // Registers begin empty, so the first read contradicts an initial value.
    for (judge, expected) in [
        ("{}", exit(0, &[])),
        ("{ initial: -1 }", exit(1, &["VIOLATION"])),
    ] {
        let run = Run::new();
        let project = run.folder();
        let suite = format!(
            "suite: recipe
runs:
  - {{ target: quorum-register, workload: {{ type: register, read_share: 0.9 }}, nodes: 3, judge: {judge} }}"
        );
        std::fs::create_dir(project.join("tribunal")).unwrap();
        std::fs::write(project.join("tribunal/suite.yaml"), suite).unwrap();
        std::fs::write(project.join(file), read_doc(&format!("recipes/{file}"))).unwrap();
        let attempt = |duration: &str| {
            let mut shell = Command::new("sh");
            shell.args(["-c", &format!("{runner} {file}")]);
            shell.env("PATH", &path).env("SEARCH_FOR", duration);
            shell.env_remove("TRIBUNAL_OUT");
            let mut output = shell.current_dir(project).output().unwrap();
            // A test runner has one exit code for all failures.
            if !output.status.success() && text_of(&output).contains("INSUFFICIENT") {
                output.status = ExitStatus::from_raw(3 << 8);
            }
            output
        };
        expected.check(project, ["5s", "20s", "60s"], attempt);
    }
}

/// Runs the commands of a page, except those that contain an `omitted` text. At least `least` remain.
fn follow(page: &str, least: usize, omitted: &[&str]) {
    let docs = Path::new(DOCS);
    let mut steps = steps(&read_doc(page));
    steps.retain(|step| !omitted.iter().any(|text| step.command.contains(text)));
    assert!(steps.len() >= least, "{steps:?}");
    let run = Run::new();
    std::os::unix::fs::symlink(docs.canonicalize().unwrap(), run.folder().join("docs")).unwrap();
    let binary = Path::new(env!("CARGO_BIN_EXE_tribunal")).parent().unwrap();
    for step in steps {
        // Only the distribution's Python has the shop's libraries.
        let system = if step.command.contains("shop") {
            "/usr/bin:"
        } else {
            ""
        };
        let path = format!("{}:{system}{}", binary.display(), *PATH);
        let attempt = |options: &str| {
            let mut shell = Command::new("sh");
            shell.args(["-c", &format!("{} {options}", step.command)]);
            shell.env("PATH", &path).env_remove("TRIBUNAL_OUT");
            shell.current_dir(run.folder()).output().unwrap()
        };
        let options = match step.command.starts_with("tribunal run ") {
            true => vec!["", "--time 20s", "--time 60s"],
            false => vec![""],
        };
        println!("$ {}", step.command);
        let text = text_of(&exit(step.code, &[]).check(run.folder(), options, attempt));
        assert_eq!(
            step.find_missing_line(&text),
            None,
            "{}\n{text}",
            step.command
        );
    }
    assert_eq!(processes_of(&run), [""; 0]);
}
