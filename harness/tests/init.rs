//! `tribunal init`, through the binary: what it finds, what it writes, and that this runs.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use tribunal_workloads::CHOICES;

use crate::common::{Run, exit, processes_of, text_of, tribunal};

fn has(program: &str) -> bool {
    Command::new(program).arg("--version").output().is_ok()
}

/// A project with the tutorial's server.
fn project(run: &Run) -> String {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/tutorial/server.py");
    let project = run.folder().join("project");
    fs::create_dir(&project).unwrap();
    fs::copy(docs, project.join("server.py")).unwrap();
    project.display().to_string()
}

fn init(project: &str, more: &[&str]) -> Output {
    tribunal(&[&["init", project], more].concat())
}

#[test]
#[ignore = "long: runs real nodes for a while"]
fn what_it_writes_for_the_tutorials_server_finds_its_bug_and_passes_when_it_is_mended() {
    let run = Run::new();
    let project = project(&run);
    let text = text_of(&init(&project, &[]));
    assert!(text.contains("found  server.py"), "{text}");
    assert!(text.contains("started by python3"), "{text}");
    let next = "tribunal adapter test -- python3 tribunal/client.py\n  \
                tribunal run tribunal/suite.yaml";
    assert!(text.contains(next), "{text}");
    let suite = format!("{project}/tribunal/suite.yaml");
    let output = tribunal(&["run", &suite, "--only", "load", "--out", &run.out()]);
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("VIOLATION load"), "{text}");
    assert!(text.contains("tribunal shrink "), "{text}");

    let fixed = ["--force", "--", "{{node.addr}}", "{{data_dir}}", "--fixed"];
    assert_eq!(init(&project, &fixed).status.code(), Some(0));
    let output = run.assert_run(&suite, &["--time", "10s", "-v"], exit(0, &[]));
    let text = text_of(&output);
    assert!(text.contains("kill") && text.contains("pause"), "{text}");
    assert_eq!(processes_of(&run), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn every_language_and_ci_yields_a_suite_that_is_valid_and_profiles_that_are() {
    for (language, starter) in [
        ("python", "python3"),
        ("go", "go"),
        ("node", "node"),
        ("java", "java"),
        ("shell", "bash"),
    ] {
        for ci in ["github", "gitlab", "none"] {
            let run = Run::new();
            let project = project(&run);
            let output = init(&project, &["--lang", language, "--ci", ci]);
            let text = text_of(&output);
            assert_eq!(output.status.code(), Some(0), "{text}");
            // What is missing here is told by both.
            let missing = !has(starter);
            assert_eq!(text.contains("not in PATH"), missing, "{text}");
            let suite = format!("{project}/tribunal/suite.yaml");
            let output = tribunal(&["run", &suite, "--dry-run"]);
            let expected = if missing { 64 } else { 0 };
            assert_eq!(output.status.code(), Some(expected), "{}", text_of(&output));
            if ci == "none" || missing {
                continue;
            }
            let mut profile = Command::new(env!("CARGO_BIN_EXE_tribunal"));
            profile.args(["run", "--profile", "pr", "--dry-run"]);
            let output = profile.current_dir(&project).output().unwrap();
            assert_eq!(output.status.code(), Some(0), "{}", text_of(&output));
        }
    }
}

fn generate_pipeline(ci: &str, file: &str) -> serde_yaml::Value {
    let run = Run::new();
    let project = project(&run);
    let output = init(&project, &["--ci", ci]);
    assert_eq!(output.status.code(), Some(0), "{}", text_of(&output));
    let text = fs::read_to_string(format!("{project}/{file}")).unwrap();
    serde_yaml::from_str(&text).unwrap()
}

#[test]
fn github_jobs_allow_user_namespaces_before_they_start_nodes() {
    let workflow = generate_pipeline("github", ".github/workflows/tribunal.yml");
    for job in ["gate", "nightly"] {
        let steps = serde_yaml::to_string(&workflow["jobs"][job]["steps"]).unwrap();
        let (before, _) = steps.split_once("command: search").unwrap();
        assert!(before.contains("tribunal/setup.sh"), "{steps}");
        assert!(before.contains("unprivileged_userns=0"), "{steps}");
    }
}

#[test]
fn gitlab_jobs_have_a_stage_and_run_the_long_search_only_on_a_schedule() {
    let pipeline = generate_pipeline("gitlab", "tribunal/gitlab-ci.yml");
    for (name, command, source) in [
        ("tribunal-gate", "--for 5m", "merge_request_event"),
        ("tribunal", "--corpus", "schedule"),
        ("tribunal-merge", "report merge", "schedule"),
    ] {
        let job = &pipeline[name];
        assert!(job["stage"].is_string(), "{name}");
        let script = serde_yaml::to_string(&job["script"]).unwrap();
        assert!(script.contains(command), "{script}");
        let rules = job["rules"].as_sequence().unwrap();
        let condition = format!("$CI_PIPELINE_SOURCE == \"{source}\"");
        assert_eq!(rules.len(), 1, "{name}");
        assert_eq!(rules[0]["if"].as_str(), Some(condition.as_str()));
    }
}

fn assert_setup_contains(files: &[(&str, &str)], expected: &[&str]) {
    let run = Run::new();
    let project = project(&run);
    for (name, text) in files {
        let path = Path::new(&project).join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let output = init(&project, &["--ci", "gitlab"]);
    assert_eq!(output.status.code(), Some(0), "{}", text_of(&output));
    let path = format!("{project}/tribunal/setup.sh");
    let script = fs::read_to_string(&path).unwrap();
    for text in expected {
        assert!(script.contains(*text), "{text}: {script}");
    }
    let syntax = Command::new("bash").arg("-n").arg(path).output().unwrap();
    assert!(syntax.status.success(), "{}", text_of(&syntax));
}

#[test]
fn ci_installs_the_servers_runtimes_and_libraries_of_the_project() {
    assert_setup_contains(
        &[
            ("Procfile", "web: python3 server.py"),
            ("requirements.txt", "psycopg\nredis\n"),
            ("venv/bin/python", ""),
        ],
        &[
            "packages=(postgresql redis-server python3-venv)",
            "\nvenv/bin/pip install -r requirements.txt\n",
        ],
    );
    let package = r#"{"scripts": {"start": "node app.js"}, "dependencies": {"nats": "2"}}"#;
    assert_setup_contains(
        &[("package.json", package), ("package-lock.json", "{}")],
        &["packages=(nats-server)", "packages+=(nodejs)", "\nnpm ci\n"],
    );
}

#[test]
fn ci_builds_a_program_that_is_already_built_here() {
    assert_setup_contains(
        &[
            ("go.mod", "module kv"),
            ("cmd/kv/main.go", "package main"),
            ("kv", ""),
        ],
        &["packages+=(golang-go)", r#"go build -o "kv" "./cmd/kv""#],
    );
    assert_setup_contains(
        &[
            ("Cargo.toml", "[[bin]]\nname = \"kv\""),
            ("target/debug/kv", ""),
        ],
        &["\ncargo build\n"],
    );
}

#[test]
fn nothing_is_overwritten_unless_forced() {
    let run = Run::new();
    let project = project(&run);
    let suite = format!("{project}/tribunal/suite.yaml");
    fs::create_dir(format!("{project}/tribunal")).unwrap();
    fs::write(&suite, "mine").unwrap();
    let output = init(&project, &["--ci", "github"]);
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(0), "{text}");
    assert!(
        text.contains("kept   tribunal/suite.yaml") && text.contains("wrote  .github/"),
        "{text}"
    );
    assert_eq!(fs::read_to_string(&suite).unwrap(), "mine");
    assert!(!text.contains("client.py"), "{text}");
    assert_eq!(init(&project, &[]).status.code(), Some(64));
    let adapter = format!("{project}/tribunal/client.py");
    fs::write(&adapter, "mine").unwrap();
    let forced = init(&project, &["--force"]);
    assert_eq!(forced.status.code(), Some(0));
    assert!(
        fs::read_to_string(&suite)
            .unwrap()
            .contains("# yaml-language-server:")
    );
    fs::write(&suite, "later").unwrap();
    assert!(init(&project, &["--force"]).status.success());
    for (ending, text) in [("bak", "mine"), ("2.bak", "later")] {
        assert_eq!(
            fs::read_to_string(format!("{suite}.{ending}")).unwrap(),
            text
        );
    }
    let ignored = fs::read_to_string(format!("{project}/.gitignore")).unwrap();
    assert_eq!(ignored.matches("/results/runs/").count(), 1);
    // Who wrote an adapter has work in it.
    assert_eq!(fs::read_to_string(&adapter).unwrap(), "mine");
    assert!(text_of(&forced).contains("kept   tribunal/client.py"));
}

#[test]
fn a_directory_without_a_program_is_told_what_was_looked_for() {
    let run = Run::new();
    let output = init(&run.folder().display().to_string(), &[]);
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(64), "{text}");
    assert!(
        text.contains("Cargo.toml") && text.contains("--bin FILE"),
        "{text}"
    );
    assert_eq!(fs::read_dir(run.folder()).unwrap().count(), 0);
}

#[test]
#[ignore = "slow"]
fn a_server_that_listens_elsewhere_is_told_where_it_must() {
    let run = Run::new();
    let project = project(&run);
    let elsewhere = ["--", "127.0.0.1:{{node.port}}", "{{data_dir}}"];
    assert_eq!(init(&project, &elsewhere).status.code(), Some(0));
    let suite = format!("{project}/tribunal/suite.yaml");
    let output = tribunal(&["run", &suite, "--out", &run.out()]);
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(70), "{text}");
    assert!(text.contains("both its host and its port"), "{text}");
    assert!(text.contains("1 harness error, 1 not run"), "{text}");
    let searched = text_of(&tribunal(&["search", &suite, "--out", &run.out()]));
    assert!(searched.contains("faults: not searched"), "{searched}");
    for text in [text, searched] {
        assert!(
            text.contains("so far, it listens only on 127.0.0.1:"),
            "{text}"
        );
    }
    assert_eq!(processes_of(&run), [""; 0]);
}

/// One list says which workload fits which system: that of `tribunal_workloads`.
#[test]
fn the_page_says_which_workload_fits() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/how-to/your-system.md");
    let page = fs::read_to_string(docs).unwrap();
    for choice in CHOICES {
        let operations: Vec<_> = (choice.operations.iter())
            .map(|operation| format!("`{operation}`"))
            .collect();
        let (system, workload, operations) =
            (choice.system, choice.workload, operations.join(", "));
        let row = format!(
            "| {system} | `{workload}` | {operations} | {} |",
            choice.means
        );
        assert!(page.contains(&row), "{row}");
    }
}

/// A project of ES modules, as `npm init` and most tools make it now.
#[test]
#[ignore = "needs Node.js"]
fn the_adapter_for_node_runs_in_projects_of_both_kinds_of_modules() {
    for kind in ["module", "commonjs"] {
        let run = Run::new();
        let project = project(&run);
        let package = format!(r#"{{"type": "{kind}", "main": "server.js"}}"#);
        fs::write(format!("{project}/package.json"), package).unwrap();
        fs::write(format!("{project}/server.js"), "").unwrap();
        assert_eq!(init(&project, &[]).status.code(), Some(0));
        let adapter = format!("{project}/tribunal/client.js");
        let output = tribunal(&["adapter", "test", "--", "node", &adapter]);
        assert_eq!(
            output.status.code(),
            Some(0),
            "{kind}: {}",
            text_of(&output)
        );
    }
}

#[test]
fn the_schema_beside_the_suite_is_that_of_this_program() {
    let run = Run::new();
    let project = project(&run);
    assert_eq!(init(&project, &[]).status.code(), Some(0));
    let written = fs::read_to_string(format!("{project}/tribunal/suite.schema.json")).unwrap();
    let published = String::from_utf8(tribunal(&["schema", "suite"]).stdout).unwrap();
    let parse = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
    assert_eq!(parse(&written), parse(&published));
}

#[test]
#[ignore = "slow"]
fn the_programs_of_a_procfile_become_groups() {
    let run = Run::new();
    let project = project(&run);
    let procfile = "web: python3 server.py $HOST:$PORT . --fixed\nworker: sleep 1000\n";
    fs::write(format!("{project}/Procfile"), procfile).unwrap();
    let text = text_of(&init(&project, &[]));
    assert!(text.contains("found  Procfile (web, worker)"), "{text}");
    let suite = format!("{project}/tribunal/suite.yaml");
    let output = run.assert_run(&suite, &["--only", "load", "--rate", "100"], exit(0, &[]));
    let text = text_of(&output);
    assert!(text.contains("2 nodes"), "{text}");
    let single = init(&project, &["--force", "--", "{{node.addr}}", "."]);
    assert!(text_of(&single).contains("found  server.py"));
}

#[test]
fn a_lock_library_needs_no_program_and_gets_its_server_in_ci() {
    let run = Run::new();
    let project = run.folder().to_str().unwrap();
    assert!(init(project, &["--lock"]).status.success());
    assert!(init(project, &["--ci", "github"]).status.success());
    let read = |name| fs::read_to_string(format!("{project}/tribunal/{name}"));
    assert!(read("suite.yaml").unwrap().contains("type: mutex"));
    assert!(read("setup.sh").unwrap().contains("redis-server"));
    assert!(read("lock_client.py").is_ok() && read("client.py").is_err());
}

#[test]
fn ci_files_follow_a_renamed_suite_and_a_draft_is_never_dropped() {
    let run = Run::new();
    let project = run.folder().to_str().unwrap();
    let file = |name| run.folder().join("tribunal").join(name);
    assert!(init(project, &["--lock"]).status.success());
    assert_eq!(
        init(project, &["--lock", "--ci", "github"]).status.code(),
        Some(64)
    );
    fs::rename(file("suite.yaml"), file("locks.yaml")).unwrap();
    assert!(init(project, &["--ci", "github"]).status.success());
    assert!(!file("suite.yaml").exists());
    assert!(
        fs::read_to_string(file("setup.sh"))
            .unwrap()
            .contains("redis-server")
    );
}

#[test]
fn each_suite_is_in_the_pipeline_or_named_as_missing() {
    let run = Run::new();
    let project = run.folder().to_str().unwrap();
    assert!(init(project, &["--lock"]).status.success());
    fs::create_dir(run.folder().join("tribunal/more")).unwrap();
    let included: [(&str, &[u8]); 3] = [
        ("1.10.yaml", b"runs: []"),
        ("bom.yaml", b"\xef\xbb\xbfruns: []"),
        ("flow.yaml", b"{\"runs\": []}"),
    ];
    let omitted: [(&str, &[u8]); 4] = [
        ("short.yml", b"runs: []"),
        ("a b.yaml", b"runs: []"),
        ("more/deep.yaml", b"runs: []"),
        ("wide.yaml", b"\xff\xfer\0"),
    ];
    for (name, text) in [&included[..], &omitted, &[("config.yml", b"port: 1")]].concat() {
        fs::write(run.folder().join("tribunal").join(name), text).unwrap();
    }
    let text = text_of(&init(project, &["--ci", "github"]));
    let workflow = fs::read_to_string(run.folder().join(".github/workflows/tribunal.yml")).unwrap();
    assert!(
        workflow.contains(r#"suite: ["1.10", bom, flow, suite]"#),
        "{workflow}"
    );
    assert_eq!(
        text.matches("CI does not run").count(),
        omitted.len(),
        "{text}"
    );
    assert!(
        omitted.iter().all(|(name, _)| text.contains(name)),
        "{text}"
    );
}
