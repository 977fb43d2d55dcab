//! From a finding to a verdict on its fix.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value as Json;

use crate::common::{Run, assert_output, exit, text_of, tribunal};

const SECRET: &str = "correct-horse-battery";
const KILL: &str = "{ schedule: [{ after: { ok: add, count: 10 }, hold: 10ms, type: kill }] }";

/// A checkout with a server and its suite.
struct Project {
    run: Run,
    root: PathBuf,
}

impl Project {
    fn new(nemesis: &str, modes: &str) -> Self {
        let run = Run::new();
        let root = run.folder().join("first");
        fs::create_dir(&root).unwrap();
        fs::write(root.join("server.py"), include_str!("regressions.py")).unwrap();
        let suite = r#"
runs:
  - name: sets
    target:
      type: command
      options:
        command: [python3, "{{suite.dir}}/server.py", "{{node.addr}}", "{{suite.dir}}/modes"]
        env: { PASSWORD: SECRET }
        client:
          http:
            operations:
              add: { method: POST, path: "/{{key}}", body: "{{value}}" }
              members: { method: GET, path: "/{{key}}", value: "" }
    workload: set
    nodes: 1
    clients: 3
    rate: 60
    time: 3s
    timeout: 3s
    evidence: { ok_operations: 20, concurrency: 1, cross_observations: 1 }
    nemesis: "#;
        fs::write(
            root.join("suite.yaml"),
            suite.replace("SECRET", SECRET) + nemesis,
        )
        .unwrap();
        let project = Self { run, root };
        project.set_modes(modes);
        project
    }

    fn set_modes(&self, modes: &str) {
        fs::write(self.root.join("modes"), modes).unwrap();
    }

    fn tribunal(&self, command: &str, file: impl AsRef<Path>, options: &[&str]) -> Output {
        let (file, out) = (self.root.join(file), self.run.out());
        tribunal(&[&[command, file.to_str().unwrap(), "--out", &out], options].concat())
    }

    /// Expects a search to find a violation.
    fn assert_search(&self, time: &str, options: &[&str], parts: &[&str]) -> Output {
        let suite = self.root.join("suite.yaml");
        (self.run).assert_search(suite.to_str().unwrap(), time, options, exit(1, parts))
    }

    /// Returns the path of the failure within the project.
    fn find_and_save(&self) -> PathBuf {
        let suite = self.root.join("suite.yaml");
        self.run
            .assert_run(suite.to_str().unwrap(), &[], exit(1, &[]));
        let options = [
            "--within",
            "60s",
            "--trials",
            "1",
            "--confirm",
            "1",
            "--jobs",
            "4",
        ];
        assert_output(
            &self.tribunal("shrink", self.run.latest("suite"), &options),
            0,
            &["commit it"],
        );
        let mut files = fs::read_dir(self.root.join("suite.failures")).unwrap();
        Path::new("suite.failures").join(files.next().unwrap().unwrap().file_name())
    }

    /// Writes a failure of version 1, as a user has committed it.
    fn commit_failure(&self, step: &str, fallback: &str) -> &'static str {
        let text = format!(
            "version: 1\nsuite: ../suite.yaml\nrun: sets\nsymptoms: [{{checker: set, anomaly: lost-element}}, {{checker: set-full, anomaly: lost-element}}]\n\
             measured: {{failures: 48, trials: 48, jobs: 2, operations: 10, faults: []}}\n\
             seed: 1\nnodes: 1\nready: 30s\nrecovery: 10s\nload: {{clients: 3, rate: 60, time: 3s, timeout: 3s}}\n\
             schedule: [{{when: {{ok: add, count: 10}}, hold: 10ms, injection: {step}}}]\nfallback: [{fallback}]\n"
        );
        fs::create_dir_all(self.root.join("suite.failures")).unwrap();
        let file = "suite.failures/lost.failure.yaml";
        fs::write(self.root.join(file), text).unwrap();
        file
    }

    fn commit_kill(&self) -> &'static str {
        self.commit_failure("{fault: kill, nodes: [n1], detail: {pids: {n1: null}}}", "")
    }

    fn report(&self, extension: &str) -> String {
        fs::read_to_string(format!("{}/search-suite.{extension}", self.run.out())).unwrap()
    }
}

#[test]
#[ignore = "slow"]
fn a_saved_failure_has_no_path_or_secret_and_tests_another_checkout() {
    let mut project = Project::new("none", "drops");
    let file = project.find_and_save();
    let text = fs::read_to_string(project.root.join(&file)).unwrap();
    for private in [SECRET, "server.py", project.run.folder().to_str().unwrap()] {
        assert!(!text.contains(private), "{text}");
    }
    let moved = project.root.with_file_name("second one");
    fs::rename(&project.root, &moved).unwrap();
    project.root = moved;
    assert_output(&project.tribunal("replay", &file, &[]), 1, &["STILL FAILS"]);
    project.set_modes("");
    assert_output(
        &project.tribunal("replay", &file, &[]),
        0,
        &["FIXED", "below 1 %"],
    );
}

#[test]
fn a_search_without_time_left_still_saves_a_failure_that_turns_red() {
    let project = Project::new("none", "drops");
    project.assert_search("1s", &["--jobs", "1"], &["saved "]);
    let xml = project.report("xml");
    assert!(
        !xml.contains("seed: 0\n") && !xml.contains("evidence: 0 ok"),
        "{xml}"
    );
    assert_output(
        &project.tribunal("run", "suite.yaml", &[]),
        1,
        &["STILL FAILS"],
    );
}

#[test]
fn a_committed_failure_is_red_with_its_bug_and_green_without() {
    let project = Project::new(KILL, "forgets");
    let file = project.commit_kill();
    assert_output(&project.tribunal("replay", file, &[]), 1, &["STILL FAILS"]);
    project.set_modes("");
    assert_output(&project.tribunal("replay", file, &[]), 0, &["FIXED"]);
}

#[test]
#[ignore = "slow"]
fn only_effective_trials_without_any_violation_show_a_fix() {
    let project = Project::new(KILL, "");
    let file = project.commit_kill();
    for (modes, code, verdict) in [
        ("exits", 1, "FAILS DIFFERENTLY"),
        ("cannot-start", 3, "UNDECIDED"),
    ] {
        project.set_modes(modes);
        assert_output(&project.tribunal("replay", file, &[]), code, &[verdict]);
    }
    // The fault never strikes, so every trial passes although the bug is there.
    project.set_modes("forgets");
    let path = project.root.join(file);
    fs::write(
        &path,
        fs::read_to_string(&path)
            .unwrap()
            .replace("count: 10", "count: 99999")
            .replace("time: 3s", "time: 1s"),
    )
    .unwrap();
    assert_output(
        &project.tribunal("replay", file, &[]),
        3,
        &["UNDECIDED", "0 effective"],
    );
}

#[test]
#[ignore = "slow"]
fn a_saved_failure_requires_its_assertion_and_is_fixed_when_that_holds() {
    let project = Project::new("none", "asserts-false");
    let file = project.find_and_save();
    let text = fs::read_to_string(project.root.join(&file)).unwrap();
    let saved: Json = serde_yaml::from_str(&text).unwrap();
    assert_eq!(saved["measured"]["assertions"][0], "sets are sorted");
    assert_eq!(saved["symptoms"][0]["anomaly"], "sets are sorted");
    project.set_modes("asserts-true");
    assert_output(&project.tribunal("replay", &file, &[]), 0, &["FIXED"]);
}

#[test]
#[ignore = "slow"]
fn merged_shards_have_one_test_case_for_a_saved_failure() {
    let project = Project::new("none", "forgets");
    project.commit_kill();
    let options = ["--keep-going", "--shard", "1/2", "--for", "1s"];
    let output = project.tribunal("search", "suite.yaml", &options);
    assert_output(&output, 1, &["signature: \"set/lost-element/set/command\""]);
    let junit = project.root.join("merged.xml");
    let merge = [
        "report",
        "merge",
        &project.run.out(),
        "--junit",
        junit.to_str().unwrap(),
    ];
    assert_output(&tribunal(&merge), 1, &[]);
    let xml = fs::read_to_string(junit).unwrap();
    let names = xml.split("<testcase name=\"").skip(1);
    let names = Vec::from_iter(names.map(|case| case.split('"').next().unwrap()));
    assert_eq!(
        names,
        ["lost.failure.yaml", "sets", "search 1/2", "incomplete"],
        "{xml}"
    );
    let operations = |case| {
        let property = format!("\"{case}.operations.ok\" value=\"");
        xml.split(&property).nth(1)?.split('"').next()
    };
    assert!(operations("sets").is_some_and(|it| it != "0"), "{xml}");
    assert_eq!(operations("search 1/2"), operations("sets"), "{xml}");
    let summary = fs::read_to_string(project.run.latest("suite").join("summary.md")).unwrap();
    assert!(summary.contains("lost.failure.yaml"), "{summary}");
}

#[test]
#[ignore = "slow"]
fn run_and_search_try_saved_failures_first_and_refuse_damaged_ones() {
    let project = Project::new("none", "forgets");
    let file = project.root.join(project.commit_kill());
    for command in ["run", "search"] {
        assert_output(
            &project.tribunal(command, "suite.yaml", &[]),
            1,
            &["STILL FAILS"],
        );
    }
    assert!(project.report("xml").contains("lost.failure.yaml"));
    let text = fs::read_to_string(&file).unwrap();
    for (old, new, error) in [
        ("version: 1", "version: 2", "update Tribunal"),
        ("seed:", "sead:", "sead"),
        ("failures: 48", "failures: 49", "measured"),
        ("nodes: 1", "nodes: 4000000000", "`nodes` must be"),
        ("clients: 3", "clients: 0", "`clients` must be"),
        ("fault: kill", "fault: kil", "kil"),
    ] {
        fs::write(&file, text.replace(old, new)).unwrap();
        assert_output(&project.tribunal("run", "suite.yaml", &[]), 64, &[error]);
    }
}

#[test]
#[ignore = "long: waits for the missing point several times; needs FUSE"]
fn a_point_that_is_gone_is_replaced_by_the_current_ones() {
    let project = Project::new("[crash-point]", "renamed in-place");
    let file = project.commit_failure(
        "{fault: crash-point, nodes: [n1], detail: {points: [before write keys/sets]}}",
        "{type: crash-point, first_start: false}",
    );
    assert_output(
        &project.tribunal("replay", file, &[]),
        1,
        &["STILL FAILS", "exist now"],
    );
    project.set_modes("renamed");
    assert_output(
        &project.tribunal("replay", file, &[]),
        0,
        &["FIXED", "replace the recorded"],
    );
}

#[test]
#[ignore = "needs FUSE"]
fn new_points_are_struck_although_the_recorded_one_remains() {
    let project = Project::new("[crash-point]", "exports in-place");
    let file = project.commit_failure(
        "{fault: crash-point, nodes: [n1], detail: {points: [write(export) after truncate(export)]}}",
        "{type: crash-point, first_start: false}",
    );
    assert_output(
        &project.tribunal("replay", file, &[]),
        1,
        &["STILL FAILS", "points that are new"],
    );
}

#[test]
fn the_failures_of_a_renamed_suite_are_not_skipped() {
    let project = Project::new("none", "");
    project.commit_kill();
    fs::rename(
        project.root.join("suite.yaml"),
        project.root.join("new.yaml"),
    )
    .unwrap();
    assert_output(
        &project.tribunal("run", "new.yaml", &[]),
        64,
        &["suite.failures"],
    );
}

#[test]
#[ignore = "slow"]
fn a_search_saves_each_problem_although_no_time_is_left_for_trials() {
    let project = Project::new("none", "drops asserts-false");
    let output = project.assert_search("1s", &["--keep-going"], &["problem 2"]);
    assert!(!text_of(&output).contains("0 of 0"), "{}", text_of(&output));
    let files = fs::read_dir(project.root.join("suite.failures")).unwrap();
    let texts = Vec::from_iter(files.map(|it| fs::read_to_string(it.unwrap().path()).unwrap()));
    assert_eq!(texts.len(), 2);
    for anomaly in ["anomaly: lost-element", "checker: assertions"] {
        assert_eq!(
            texts.iter().filter(|it| it.contains(anomaly)).count(),
            1,
            "{texts:?}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_search_goes_on_and_writes_known_issues_that_match() {
    let project = Project::new("none", "drops");
    let options = ["--keep-going", "--no-shrink", "--jobs", "2"];
    let output = project.assert_search("5s", &options, &["problem 1", "needs no fault"]);
    let report: Json = serde_json::from_str(&project.report("json")).unwrap();
    assert_eq!(report["problems"][0]["needs"], "needs no fault");
    let html = project.report("html");
    let link = html
        .split("<a href=\"")
        .nth(1)
        .unwrap()
        .split('"')
        .next()
        .unwrap();
    assert!(Path::new(&project.run.out()).join(link).is_file(), "{link}");

    let (text, file) = (text_of(&output), project.root.join("known.yaml"));
    let entries = std::collections::BTreeSet::from_iter(
        text.lines().filter(|line| line.contains("- { signature")),
    );
    fs::write(
        &file,
        format!(
            "issues:\n{}",
            Vec::from_iter(entries).join("\n").replace("\"\"", "KV-1")
        ),
    )
    .unwrap();
    let merged = tribunal(&[
        "report",
        "merge",
        &project.run.out(),
        "--known-issues",
        file.to_str().unwrap(),
    ]);
    assert!(
        text_of(&merged).contains("known issue KV-1"),
        "{}",
        text_of(&merged)
    );
}

#[test]
#[ignore = "needs git"]
fn bisecting_skips_other_failures_and_finds_the_first_bad_commit() {
    let project = Project::new("none", "");
    let programs = Path::new(env!("CARGO_BIN_EXE_tribunal")).parent().unwrap();
    let script = r#"git init -q && git config user.name a && git config user.email a@example.org
        for modes in one two exits four forgets "forgets six"; do
            echo "$modes" > modes && git add modes && git commit -qm "$modes"
        done
        git bisect start HEAD HEAD~5 && PATH=$1:$PATH git bisect run sh "$2" "$3" true
        git log -1 --format='first bad: %s.' bisect/bad"#;
    let mut shell = Command::new("sh");
    shell.args(["-ec", script, "sh"]).arg(programs);
    shell.args([
        concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/ci/bisect.sh"),
        project.commit_kill(),
    ]);
    assert_output(
        &shell.current_dir(&project.root).output().unwrap(),
        0,
        &["first bad: forgets."],
    );
}
