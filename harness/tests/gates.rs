//! What continuous integration sees: gates, profiles, GitHub's commands, and recipes that are true.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use crate::common::{Run, exit, text_of, tribunal};

const SUITE: &str = "
suite: gated
runs:
  - name: gated
    target: quorum-register
    workload: register
    nodes: 3
    clients: 6
    time: 1s
    gates:
      ok_operations: { min: LEAST }
      info_rate: { max: 50% }
    timeout: 30s
    evidence: { ok_operations: 1, cross_observations: 0, concurrency: 1, final_reads: 0 }
";

fn write(run: &Run, name: &str, text: &str) -> String {
    let path = run.folder().join(name);
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

/// Runs the binary in the test's folder, with these variables.
fn there(run: &Run, arguments: &[&str], variables: &[(&str, &str)]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tribunal"));
    command.args(arguments).current_dir(run.folder());
    command.stdin(Stdio::null()).env_remove("TRIBUNAL_OUT");
    command
        .env_remove("GITHUB_ACTIONS")
        .env_remove("GITHUB_STEP_SUMMARY");
    command.envs(variables.iter().copied());
    command.output().unwrap()
}

#[test]
#[ignore = "slow"]
fn a_missed_gate_exits_4_and_is_shown_everywhere() {
    let run = Run::new();
    let suite = write(&run, "gated.yaml", &SUITE.replace("LEAST", "1000000"));
    let output = run.assert_run(&suite, &[], exit(4, &[]));
    let text = text_of(&output);
    assert!(text.contains("REGRESSION gated"), "{text}");
    assert!(text.contains("✗ ok_operations"), "{text}");
    assert!(text.contains("✓ info_rate"), "{text}");
    let latest = run.latest("gated");
    let file = |name: &str| std::fs::read_to_string(latest.join(name)).unwrap();
    assert!(
        file("summary.md").contains("- gate: ✗ ok\\_operations"),
        "{}",
        file("summary.md")
    );
    assert!(file("report.html").contains("✗ ok_operations"));
    assert!(file("verdict.json").contains("gate-missed"));
    // Judged again, it comes to the same; the plan has the gates.
    let again = tribunal(&["check", &latest.display().to_string()]);
    assert_eq!(again.status.code(), Some(4), "{}", text_of(&again));

    let suite = write(&run, "gated.yaml", &SUITE.replace("LEAST", "1"));
    run.assert_run(&suite, &[], exit(0, &[]));
}

#[test]
fn a_gate_that_cannot_be_judged_is_never_green() {
    let run = Run::new();
    // Nothing is broken, so nothing recovers.
    let text = SUITE.replace("ok_operations: { min: LEAST }", "recovery_p99: { max: 1h }");
    let suite = write(&run, "gated.yaml", &text);
    let parts = ["a gate was not measured", "? recovery_p99 not measured"];
    run.assert_run(&suite, &[], exit(3, &parts));
}

#[test]
fn wrong_gates_are_shown_on_their_lines() {
    let run = Run::new();
    for (wrong, expected) in [
        ("ok_operation: { min: 1 }", "did you mean `ok_operations`?"),
        ("ok_operations: { least: 1 }", "unknown key `least`"),
        ("ok_operations: {}", "needs a `min` or a `max`"),
        ("ok_operations: { min: 5s }", "is not a whole number"),
        ("ok_operations: { min: 5, max: 4 }", "cannot be met"),
        ("ok_operations: 5", "must be a mapping"),
    ] {
        let text = SUITE.replace("ok_operations: { min: LEAST }", wrong);
        let suite = write(&run, "gated.yaml", &text);
        let output = tribunal(&["run", &suite, "--dry-run"]);
        let text = text_of(&output);
        assert_eq!(output.status.code(), Some(64), "{wrong}: {text}");
        assert!(text.contains("gated.yaml:11"), "{wrong}: {text}");
        assert!(text.contains(expected), "{wrong}: {text}");
    }
}

const PROFILES: &str = "
x-base: &base { time: 1s, quiet: true }
profiles:
  short: { <<: *base, suite: gated.yaml, nodes: 3 }
  many: { <<: *base, suite: gated.yaml, repeat: 2, until-fail: false }
";

#[test]
#[ignore = "slow"]
fn a_profile_gives_what_the_command_line_does_not() {
    let run = Run::new();
    write(&run, ".tribunal.yaml", PROFILES);
    write(
        &run,
        "gated.yaml",
        &SUITE.replace("LEAST", "1").replace("time: 1s", "time: 9s"),
    );
    let shown = there(&run, &["config", "show", "--resolved"], &[]);
    let text = text_of(&shown);
    assert_eq!(shown.status.code(), Some(0), "{text}");
    // Maps are kept in the order of their names or of the file: both are right.
    for words in [
        "gated.yaml",
        "--nodes=3",
        "--time=1s",
        "--repeat=2",
        "--quiet",
    ] {
        assert!(text.contains(words), "{words}: {text}");
    }
    assert!(
        !text.contains("until-fail"),
        "what is off is not said: {text}"
    );
    let dry = |more: &[&str]| {
        let arguments = [&["run", "--profile", "short", "--dry-run"], more].concat();
        text_of(&there(&run, &arguments, &[]))
    };
    assert!(dry(&[]).contains("time: 1s"), "{}", dry(&[]));
    assert!(
        dry(&["--time", "2s"]).contains("time: 2s"),
        "{}",
        dry(&["--time", "2s"])
    );
    assert!(dry(&["flp"]).contains("suite: flp"), "{}", dry(&["flp"]));
    let many = [
        "run",
        "--profile",
        "many",
        "--out",
        "runs",
        "--junit",
        "j.xml",
    ];
    let many = there(&run, &many, &[]);
    assert_eq!(many.status.code(), Some(0), "{}", text_of(&many));
    assert!(
        text_of(&many).contains("0 of 2 runs failed"),
        "{}",
        text_of(&many)
    );
    // Each run knows its profile, also those that a campaign did in other processes.
    let junit = std::fs::read_to_string(run.folder().join("j.xml")).unwrap();
    assert!(
        junit.contains("<testsuite name=\"register × many\""),
        "{junit}"
    );
    let merge = ["report", "merge", "runs", "--junit", "m.xml"];
    assert_eq!(there(&run, &merge, &[]).status.code(), Some(0));
    let merged = std::fs::read_to_string(run.folder().join("m.xml")).unwrap();
    assert!(
        merged.contains("<testsuite name=\"register × many\""),
        "{merged}"
    );
    let hidden = text_of(&tribunal(&["run", "--help"]));
    assert!(!hidden.contains("--of-profile"), "{hidden}");
}

#[test]
fn wrong_profiles_are_shown_on_their_lines() {
    let run = Run::new();
    for (wrong, expected) in [
        ("nodes: 3", "nodse: 3", "did you mean `nodes`?"),
        ("nodes: 3", "nodes: three", "invalid value"),
        (
            "nodes: 3",
            "nodes: [3]",
            "must be text, a number, true or false",
        ),
        (
            "short:",
            "short: &a\n  other: *a\n  more:",
            "must be a mapping",
        ),
    ]
    .map(|(right, wrong, expected)| (PROFILES.replace(right, wrong), expected))
    {
        write(&run, ".tribunal.yaml", &wrong);
        let output = there(&run, &["run", "--profile", "short"], &[]);
        let text = text_of(&output);
        assert_eq!(output.status.code(), Some(64), "{wrong}: {text}");
        assert!(text.contains(".tribunal.yaml:4"), "{wrong}: {text}");
        assert!(text.contains(expected), "{wrong}: {text}");
    }
    write(&run, ".tribunal.yaml", PROFILES);
    let output = there(&run, &["run", "--profile", "shrot"], &[]);
    assert_eq!(output.status.code(), Some(64));
    assert!(
        text_of(&output).contains("did you mean `short`?"),
        "{}",
        text_of(&output)
    );
}

#[test]
#[ignore = "slow"]
fn github_gets_groups_annotations_and_a_summary_and_nobody_else_does() {
    let run = Run::new();
    let suite = write(&run, "gated.yaml", &SUITE.replace("LEAST", "1000000"));
    let summary = run.folder().join("step.md");
    std::fs::write(&summary, "before\n").unwrap();
    let arguments = ["run", &suite, "--out", "runs"];
    let shown = summary.display().to_string();
    let here = [
        ("GITHUB_ACTIONS", "true"),
        ("GITHUB_STEP_SUMMARY", shown.as_str()),
    ];
    let text = text_of(&there(&run, &arguments, &here));
    assert!(text.contains("::group::gated\n"), "{text}");
    assert!(text.contains("::endgroup::\n"), "{text}");
    assert_eq!(text.matches("::error ").count(), 1, "{text}");
    let summary = std::fs::read_to_string(summary).unwrap();
    assert!(
        summary.starts_with("before\n## Tribunal: 1 regression"),
        "{summary}"
    );
    let text = text_of(&there(&run, &arguments, &[]));
    assert!(!text.contains("::"), "{text}");
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .unwrap()
        .to_owned()
}

/// The options of `run`, `search` and `report merge` that a recipe names.
fn options(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().filter(|line| {
        let line = line.trim_start();
        line.contains("tribunal run")
            || line.contains("tribunal search")
            || line.contains("report merge")
            || line.contains("arguments:")
    });
    let words = lines.flat_map(|line| line.split(|c: char| c.is_whitespace() || c == '`'));
    words.filter_map(|word| word.strip_prefix("--"))
}

#[test]
fn recipes_are_yaml_and_name_only_options_that_exist() {
    let help = [
        &["run", "--help"][..],
        &["search", "--help"],
        &["report", "merge", "--help"],
    ];
    let help: String = help.iter().map(|words| text_of(&tribunal(words))).collect();
    let mut named = 0;
    let recipes = std::fs::read_dir(root().join("docs/ci")).unwrap();
    let recipes = recipes.map(|entry| entry.unwrap().path());
    for path in recipes.chain([root().join("docs/how-to/ci.md")]) {
        let text = std::fs::read_to_string(&path).unwrap();
        if path.extension().is_some_and(|e| e == "yml" || e == "yaml") {
            let yaml: serde_yaml::Value = serde_yaml::from_str(&text).unwrap();
            assert!(yaml.is_mapping(), "{}", path.display());
        }
        for option in options(&text) {
            let option = option.trim_end_matches([',', ';', '.', ')', '"']);
            let known =
                help.contains(&format!("--{option} ")) || help.contains(&format!("--{option}\n"));
            assert!(known, "{} names --{option}", path.display());
            named += 1;
        }
    }
    assert!(named > 20, "only {named} options were found");
}

#[test]
fn sharded_searches_in_recipes_have_new_seeds_and_keep_going() {
    for name in [
        "github.yml",
        "gitlab.yml",
        "buildkite.yml",
        "kubernetes.yaml",
    ] {
        let text = std::fs::read_to_string(root().join("docs/ci").join(name)).unwrap();
        let line = text.lines().find(|line| line.contains("--shard")).unwrap();
        let has = |option: &str| options(line).any(|named| named == option);
        assert!(has("corpus") && !has("seed"), "{name}: {line}");
        assert!(has("keep-going"), "{name}: {line}");
    }
}

#[test]
fn the_reports_of_a_search_are_kept_even_without_runs() {
    let run = Run::new();
    std::fs::create_dir(run.folder().join("out")).unwrap();
    let names = ["html", "json", "md", "xml"].map(|kind| format!("search-mine-2-of-4.{kind}"));
    for name in &names {
        write(&run, &format!("out/{name}"), "{}");
    }
    let arguments = ["report", "artifacts", "out", "--small=small", "--full=full"];
    let output = there(&run, &arguments, &[]);
    assert_eq!(output.status.code(), Some(0), "{}", text_of(&output));
    for name in &names {
        assert!(run.folder().join("small").join(name).is_file(), "{name}");
    }
}

#[test]
#[ignore = "needs git"]
fn the_cache_of_the_github_recipe_has_a_key_for_each_commit_of_the_main_branch() {
    let text = std::fs::read_to_string(root().join("docs/ci/install.yml")).unwrap();
    let yaml: serde_yaml::Value = serde_yaml::from_str(&text).unwrap();
    let steps = yaml["runs"]["steps"].as_sequence().unwrap();
    let step = |id: &str| steps.iter().find(|step| step["id"] == id).unwrap();
    let key = step("built")["with"]["key"].as_str().unwrap();
    assert!(key.contains("steps.commit.outputs.revision"), "{key}");

    let run = Run::new();
    let folder = run.folder();
    let bash = |script: &str, revision: &str| {
        let output = Command::new("bash")
            .args(["--noprofile", "--norc", "-eo", "pipefail", "-c", script])
            .env("SOURCE", folder)
            .env("REVISION", revision)
            .env("GITHUB_OUTPUT", folder.join("output"))
            .current_dir(folder)
            .output()
            .unwrap();
        (output.status.success(), text_of(&output))
    };
    let resolve = step("commit")["run"].as_str().unwrap();
    let revision_of = |revision| {
        let _absent = std::fs::remove_file(folder.join("output"));
        let (succeeded, text) = bash(resolve, revision);
        assert!(succeeded, "{text}");
        std::fs::read_to_string(folder.join("output")).unwrap()
    };
    assert!(!bash(resolve, "").0, "there is no repository yet");
    assert!(bash("git init -q", "").0);
    assert!(!bash(resolve, "").0, "there is no commit yet");
    let mut known = std::collections::BTreeSet::new();
    for _ in 0..2 {
        let commit = "git -c user.name=a -c user.email=a@b commit -q --allow-empty -m \"$RANDOM\"; \
                      git rev-parse HEAD";
        let (succeeded, text) = bash(commit, "");
        assert!(succeeded, "{text}");
        assert_eq!(revision_of(""), format!("revision={}\n", text.trim()));
        known.insert(text);
    }
    assert_eq!(known.len(), 2);
    assert_eq!(revision_of("abc123"), "revision=abc123\n");
}

/// A repository with a release of its first commit, whose program prints `released`.
const REPOSITORY_WITH_RELEASE: &str = r#"
    git init -q source.git
    cd source.git
    for name in first second; do
        git -c user.name=a -c user.email=a@b commit -q --allow-empty -m "$name"
        git tag "$name"
    done
    git tag v0.1.0 first
    mkdir -p ../source/releases/download/v0.1.0
    cd ../source/releases/download/v0.1.0
    printf '#!/bin/sh\necho released\n' > tribunal
    chmod +x tribunal
    tar -czf "tribunal-$(uname -m)-linux.tar.gz" tribunal
    sha256sum *.tar.gz > SHA256SUMS
"#;

#[test]
#[ignore = "needs git and curl"]
fn recipes_install_a_release_only_if_it_is_of_the_commit_and_has_the_right_checksum() {
    let recipe = |name: &str| {
        let text = std::fs::read_to_string(root().join("docs/ci").join(name)).unwrap();
        serde_yaml::from_str::<serde_yaml::Value>(&text).unwrap()
    };
    let github = recipe("install.yml")["runs"]["steps"][0]["run"].clone();
    let gitlab = recipe("gitlab.yml")[".tribunal"]["before_script"][0].clone();
    let run = Run::new();
    let folder = run.folder();
    let bash = |script: &str, commit: &str| {
        let source = format!("file://{}/source.git", folder.display());
        let mut command = Command::new("bash");
        command
            .args(["--noprofile", "--norc", "-eo", "pipefail", "-c", script])
            .envs([("SOURCE", &source), ("TRIBUNAL_SOURCE", &source)])
            .envs([("REVISION", commit), ("TRIBUNAL_REVISION", commit)])
            .env("GITHUB_PATH", folder.join("path"))
            .env("GITHUB_OUTPUT", folder.join("output"))
            .env("TMPDIR", folder)
            .current_dir(folder);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{}", text_of(&output));
        String::from_utf8(output.stdout).unwrap()
    };
    bash(REPOSITORY_WITH_RELEASE, "");
    let commit = |name: &str| {
        let script = format!("git -C source.git rev-parse {name}");
        bash(&script, "").trim().to_owned()
    };
    let [first, second] = ["first", "second"].map(commit);
    for script in [github, gitlab] {
        let script = format!(
            "cargo() {{ :; }}; : > path; : > output\n{}\n\
             PATH=\"$(cat path):$PATH\"; tribunal --version || true",
            script.as_str().unwrap()
        );
        let is_released = |commit: &str| bash(&script, commit).contains("released");
        assert!(is_released(&first), "{script}");
        assert!(is_released(&first[..12]), "{script}");
        assert!(is_released(""), "the latest release: {script}");
        assert!(!is_released(&second), "another commit: {script}");
        let archive = "source/releases/download/v0.1.0/*.tar.gz";
        bash(&format!("cp {archive} kept; echo >> {archive}"), "");
        assert!(!is_released(&first), "a wrong checksum: {script}");
        bash(&format!("cp kept {archive}"), "");
    }
}

#[test]
fn the_profiles_of_this_repository_can_be_read() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tribunal"));
    command
        .args(["config", "show", "--resolved"])
        .current_dir(root());
    let output = command.output().unwrap();
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(0), "{text}");
    for name in ["smoke:", "pr:", "nightly:", "soak:"] {
        assert!(text.contains(name), "{name} {text}");
    }
}
