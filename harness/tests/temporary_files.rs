//! A SIGKILL leaves no temporary file.

use std::io::Write as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::PathBuf;
use std::process::Stdio;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::json;
use walkdir::WalkDir;

use crate::common::{Run, command, shared_store_plan, text_of, wait_until};

/// The hidden files below the test's folder, and the parts of files.
fn list_temporary_files(run: &Run) -> Vec<PathBuf> {
    let entries = WalkDir::new(run.folder())
        .min_depth(1)
        .into_iter()
        .flatten();
    let temporary = entries.filter(|entry| {
        let name = entry.file_name().to_string_lossy();
        (name.starts_with('.') && name != ".gitignore") || name.ends_with(".part")
    });
    temporary.map(walkdir::DirEntry::into_path).collect()
}

#[test]
fn a_search_whose_process_group_is_killed_leaves_nothing_of_its_trials() {
    let run = Run::new();
    let mut plan = shared_store_plan();
    plan["time"] = json!("10m");
    let suite = run.write_suite(&json!({ "runs": [plan] }).to_string());
    let mut search = command(&["search", &suite, "--out", &run.out()]);
    search.stdout(Stdio::null()).stderr(Stdio::null());
    let mut search = search.process_group(0).spawn().unwrap();
    wait_until("a trial runs", || run.recorded("suite") > 0);
    assert!(!list_temporary_files(&run).is_empty());
    killpg(Pid::from_raw(search.id().cast_signed()), Signal::SIGKILL).unwrap();
    search.wait().unwrap();
    let suites = run.folder().join("runs/searches");
    wait_until("the temporary files are gone", || {
        let mut files = suites.read_dir().unwrap().flatten();
        let has_suite = files.any(|file| file.path().extension() == Some("yaml".as_ref()));
        !has_suite && list_temporary_files(&run).is_empty()
    });
}

/// A search's guard may find a trial before the kernel has killed it.
#[test]
fn a_trial_that_the_guard_of_its_search_kills_is_cleaned_up() {
    let run = Run::new();
    let mut plan = shared_store_plan();
    plan["time"] = json!("10m");
    let suite = run.write_suite(&json!({ "runs": [plan] }).to_string());
    let id = format!("command-{}-1", std::process::id());
    let mut trial = command(&["run", &suite, "--out", &run.out()]);
    trial.stdout(Stdio::null()).stderr(Stdio::null());
    let mut trial = trial.env("TRIBUNAL_RUN", &id).spawn().unwrap();
    wait_until("the trial runs", || run.recorded("suite") > 0);
    let marker = run.only_run("suite").join("unmasked");
    wait_until("its guard knows of its logs", || marker.exists());

    let mut guard = command(&["guard"]).stdin(Stdio::piped()).spawn().unwrap();
    writeln!(guard.stdin.take().unwrap(), "run TRIBUNAL_RUN={id}").unwrap();
    assert!(guard.wait().unwrap().success());
    assert_eq!(trial.wait().unwrap().signal(), Some(9));
    wait_until("its own guard has masked its logs", || !marker.exists());
}

#[test]
#[ignore = "slow"]
fn a_kill_just_before_a_file_gets_its_name_leaves_nothing() {
    let export = ["export", "history.edn", "--output", "exported"];
    let search = ["search", "suite.yaml", "--corpus", "corpus"];
    for (arguments, destination, loses_writes) in [
        (&["run", "suite.yaml"][..], "/plan.yaml", false),
        (&["run", "suite.yaml"], "/verdict.json", false),
        (&["run", "suite.yaml"], "/latest", false),
        (&export, "exported", false),
        (&search, "corpus/", false),
        (&search, "/searches/", true),
        (&search, ".failures/", true),
    ] {
        let (run, mut plan) = (Run::new(), shared_store_plan());
        if loses_writes {
            plan["target"]["options"]["env"] = json!({ "LOSES_WRITES": "1" });
        }
        run.write_suite(&json!({ "runs": [plan] }).to_string());
        let history = "{:process 0 :type :invoke :f :read :value nil}\n{:process 0 :type :ok :f :read :value nil}\n";
        std::fs::write(run.folder().join("history.edn"), history).unwrap();
        let output = command(arguments)
            .current_dir(run.folder())
            .envs([run.interpose()])
            .env("KILL_BEFORE_RENAME", destination)
            .output()
            .unwrap();
        let signal = output.status.signal();
        assert_eq!(signal, Some(9), "{destination}: {}", text_of(&output));
        let mut left = Vec::new();
        wait_until(&format!("nothing is left of {destination}"), || {
            let files = list_temporary_files(&run);
            if files != left {
                eprintln!("left of {destination}: {files:?}");
                left = files;
            }
            left.is_empty()
        });
    }
}
