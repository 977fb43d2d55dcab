//! What CI uploads has no secret, and still opens.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value as Json, json};

use super::{Project, SHORT, assert_no_secret_below};
use crate::common::{text_of, tribunal};

const INHERITED: (&str, &str) = ("DEPLOY_TOKEN", "Pl4nted-inherited");

fn leaky_project(line: &str) -> Project {
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/secrets/leaky_store.py");
    let options = json!({
        "command": ["python3", "-S", program, "{{node.addr}}", line],
        "env": { "DB_PASSWORD": "{{env.DB_PASSWORD}}" },
        "client": { "http": { "operations": {
            "read": { "method": "GET", "path": "/{{key}}" },
            "write": { "method": "PUT", "path": "/{{key}}/{{value}}" },
        } } },
    });
    let suite = json!({ "runs": [{
        "target": { "type": "command", "options": options }, "nodes": 1, "nemesis": "none",
        "workload": { "type": "register", "overtime": "100ms" },
        "clients": 2, "rate": 50, "time": "500ms", "timeout": "1s", "recovery": "1s", "ready": "60s",
    }] });
    Project::new(&suite.to_string())
}

/// The directory of the project's only run, relative to the output directory.
fn find_run(project: &Project) -> PathBuf {
    Path::new("suite").join(fs::read_link(project.path("runs/suite/latest")).unwrap())
}

#[test]
fn artifacts_lack_data_and_core_dumps_unless_asked_and_still_open() {
    let project = leaky_project("started");
    let variables = [("DB_PASSWORD", SHORT), INHERITED];
    project.run_with(&variables, "run suite.yaml", &[1]);
    let run = find_run(&project);
    let run_name = run.display();
    // The replays of a run are inside of it, and have data as well.
    project.run_with(
        &variables,
        &format!("replay runs/{run_name} --times 1"),
        &[1],
    );

    let text = project.run_with(&[], "report artifacts runs --small small --full full", &[0]);
    assert!(
        text.contains("--with-data") && text.contains("--with-core-dumps"),
        "{text}"
    );
    assert_no_secret_below(&project.path("small"));
    assert_no_secret_below(&project.path("full"));
    let log = fs::read_to_string(project.path("full").join(&run).join("nodes/n1/stderr")).unwrap();
    assert!(log.contains("logging in with ***"), "{log}");
    assert!(project.path("full").join(&run).join("replays").is_dir());
    let notes = fs::read_to_string(project.path("full/left-out.txt")).unwrap();
    assert!(
        notes.contains(&format!("{run_name} (violation) lacks")),
        "{notes}"
    );

    for (folder, flags, has_data, has_dump) in [
        ("plain", "", false, false),
        ("data", " --with-data", true, false),
        ("dumps", " --with-core-dumps", false, true),
        ("both", " --with-data --with-core-dumps", true, true),
    ] {
        let line = format!("report artifacts runs --small {folder} --full {folder}{flags}");
        project.run_with(&[], &line, &[0]);
        let data = project.path(folder).join(&run).join("nodes/n1/data");
        assert_eq!(data.join("settings.bin").exists(), has_data, "{line}");
        assert_eq!(data.join("dump.1").exists(), has_dump, "{line}");
    }
    for folder in ["plain", "both"] {
        project.run_with(&[], &format!("report {folder}/{run_name}"), &[0]);
        project.run_with(&[], &format!("check {folder}/{run_name}"), &[1]);
        project.run_with(
            &variables,
            &format!("replay {folder}/{run_name} --times 1"),
            &[1],
        );
    }
}

#[test]
fn a_log_that_was_never_masked_is_left_out_and_its_run_cannot_pass() {
    let project = Project::new(
        "runs: [{ target: quorum-register, workload: register, nodes: 3, nemesis: none, time: 500ms, timeout: 30s,
                  evidence: { ok_operations: 1, cross_observations: 0, concurrency: 1, final_reads: 0 } }]",
    );
    project.run("run suite.yaml", &[0, 2]);
    let run = find_run(&project);
    // This is what remains if the guard is killed, too.
    let original = project.path("runs").join(&run);
    assert!(!original.join("unmasked").exists());
    fs::write(original.join("unmasked"), "").unwrap();
    fs::write(original.join("nodes/n1/stderr"), format!("panic: {SHORT}")).unwrap();
    fs::write(original.join("console.log"), SHORT).unwrap();
    // A later check quotes the log, and does not know the secret.
    assert_eq!(
        tribunal(&["check", original.to_str().unwrap()])
            .status
            .code(),
        Some(1)
    );

    let text = project.run(
        "report artifacts runs --small small --full full --with-data",
        &[0],
    );
    assert!(text.contains("logs that were not masked"), "{text}");
    assert_no_secret_below(&project.path("small"));
    assert_no_secret_below(&project.path("full"));
    let text = project.run(&format!("check full/{}", run.display()), &[2]);
    assert!(text.contains("the artifact leaves out"), "{text}");
}

#[test]
#[ignore = "slow"]
fn a_password_that_is_an_ordinary_word_changes_no_verdict() {
    for password in ["panic", "exit", "postgres", "1"] {
        let project = leaky_project("panic: postgres did not exit with code 1");
        project.run_with(&[("DB_PASSWORD", password)], "run suite.yaml", &[1]);
        let text = project.run_with(&[], "check runs/suite/latest", &[1]);
        let verdict = fs::read_to_string(project.path("runs/suite/latest/verdict.json")).unwrap();
        let crash = "n1 logged a crash: panic: postgres did not exit with code 1";
        assert!(verdict.contains(crash), "{password}: {text}");
    }
}

/// Runs the commands of a job as its CI system would, but for a short time. Returns the exit code.
fn run_job(project: &Project, commands: &Json) -> Option<i32> {
    let commands = commands.as_array().unwrap().iter().filter_map(Json::as_str);
    let mut script = commands.collect::<Vec<_>>().join("\n").replace("$$", "$");
    for (old, new) in [
        ("--for 5m", "--for 3s --jobs 1"),
        ("--for 30m", "--for 3s --jobs 1"),
        ("--for 1h", "--for 3s --jobs 1"),
        (" /corpus", " corpus"),
        ("=/runs", "=artifacts"),
        ("/tmp/runs", "runs"),
    ] {
        script = script.replace(old, new);
    }
    fs::create_dir(project.path("tribunal")).unwrap();
    fs::rename(
        project.path("suite.yaml"),
        project.path("tribunal/suite.yaml"),
    )
    .unwrap();
    fs::write(project.path("tribunal/setup.sh"), "").unwrap();
    let programs = Path::new(env!("CARGO_BIN_EXE_tribunal")).with_file_name("");
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    let output = Command::new("sh")
        .args(["-ec", &script])
        .current_dir(project.path(""))
        .envs([("PATH", &*path), ("DB_PASSWORD", SHORT), INHERITED])
        .env("HOME", project.path(""))
        .envs([
            ("SUITE", "suite"),
            ("SHARD", "1"),
            ("JOB_COMPLETION_INDEX", "0"),
        ])
        .envs([
            ("BUILDKITE_PARALLEL_JOB", "0"),
            ("BUILDKITE_PARALLEL_JOB_COUNT", "4"),
        ])
        .output()
        .unwrap();
    println!("{}", text_of(&output));
    output.status.code()
}

#[test]
#[ignore = "slow"]
fn every_recipe_fails_with_its_search_and_uploads_only_artifacts() {
    let pod = "/spec/jobTemplate/spec/template/spec/containers/0/args";
    for (recipe, commands, uploads) in [
        (
            "gitlab.yml",
            "/tribunal-gate/script",
            Some("/tribunal-gate/artifacts/paths"),
        ),
        (
            "gitlab.yml",
            "/tribunal/script",
            Some("/tribunal/artifacts/paths"),
        ),
        (
            "buildkite.yml",
            "/steps/0/command",
            Some("/steps/0/artifact_paths"),
        ),
        (
            "buildkite.yml",
            "/steps/1/command",
            Some("/steps/1/artifact_paths"),
        ),
        ("kubernetes.yaml", pod, None),
    ] {
        let file = format!("{}/../docs/ci/{recipe}", env!("CARGO_MANIFEST_DIR"));
        let pipeline: Json = serde_yaml::from_str(&fs::read_to_string(file).unwrap()).unwrap();
        if let Some(uploads) = uploads {
            let paths = pipeline.pointer(uploads).unwrap().to_string();
            assert!(
                paths.contains("artifacts/") && paths.contains(".failures/"),
                "{paths}"
            );
            assert!(!paths.contains("runs"), "{paths}");
        }
        let project = leaky_project("started");
        let code = run_job(&project, pipeline.pointer(commands).unwrap());
        assert_eq!(code, Some(1), "{recipe} {commands}");
        assert_no_secret_below(&project.path("artifacts"));
        project.run_with(&[], "report merge artifacts", &[1]);
    }
}
