//! Ctrl-Z during commands that run trials, and a sleep of the machine.
#![expect(
    clippy::disallowed_methods,
    reason = "the tests stop another process for longer than its time limit"
)]

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value as Json, json};
use walkdir::WalkDir;

use crate::common::{Run, assert_output, command, processes, shared_store_plan, wait_until};

const REPEATED: &str = "repeating a run that was suspended";

/// Starts a subcommand. The machine seems to sleep when the test creates the file `slept`.
fn start(run: &Run, plan: &Json, subcommand: &str, options: &[&str]) -> Child {
    let suite = run.write_suite(&json!({ "runs": [plan] }).to_string());
    command(&[subcommand, &suite, "--out", &run.out()])
        .args(options)
        .envs([run.interpose(), ("SLEPT_FILE", run.folder().join("slept"))])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        // As in a shell. SIGTSTP does not stop a process whose group has no parent in its session.
        .process_group(0)
        .spawn()
        .unwrap()
}

/// Waits until a run has had a fault, so that it is no baseline.
fn wait_for_fault(run: &Run) {
    wait_until("a run has a fault", || {
        let mut files = WalkDir::new(run.out()).into_iter().flatten();
        files.any(|file| {
            file.file_name() == "history.jsonl"
                && !file.path().with_file_name("verdict.json").exists()
                && fs::read_to_string(file.path()).is_ok_and(|text| text.contains("\"healed\""))
        })
    });
}

fn plan_with_pauses() -> Json {
    let mut plan = shared_store_plan();
    plan["nemesis"] = json!({ "faults": ["pause"], "quiet": "200ms", "hold": "100ms" });
    plan["time"] = json!("4s");
    plan
}

fn is_stopped(pid: Pid) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| stat.contains(") T "))
}

#[test]
#[ignore = "slow"]
fn a_stop_does_not_use_up_the_time_of_a_search() {
    const LIMIT: Duration = Duration::from_secs(12);
    for signal in [Signal::SIGTSTP, Signal::SIGSTOP] {
        let (run, started_at) = (Run::new(), Instant::now());
        let options = ["--for", "12s", "--jobs", "1", "--format", "json"];
        let search = start(&run, &plan_with_pauses(), "search", &options);
        let pid = Pid::from_raw(search.id().cast_signed());
        wait_for_fault(&run);
        kill(pid, signal).unwrap();
        wait_until("the search has stopped", || is_stopped(pid));
        std::thread::sleep(LIMIT);
        kill(pid, Signal::SIGCONT).unwrap();
        let output = search.wait_with_output().unwrap();
        assert_output(&output, 0, &[]);
        // However slow the machine is, the search has had its time besides the stop, and counts no more.
        let active = started_at.elapsed() - LIMIT;
        let report: Json = serde_json::from_slice(&output.stdout).unwrap();
        let duration_of =
            |json: &Json| Duration::from_millis(json["duration_ms"].as_u64().unwrap());
        let counted = duration_of(&report);
        // It ends early only if another run would end more than 5 s late.
        let runs = report["run_list"].as_array().unwrap();
        let next_end = counted + runs.iter().map(duration_of).max().unwrap();
        let is_used_up = LIMIT <= counted || LIMIT + Duration::from_secs(5) <= next_end;
        assert!(is_used_up && counted <= active, "{counted:?} of {active:?}");
    }
}

#[test]
#[ignore = "slow"]
fn trials_stop_and_continue_with_their_command() {
    let (run, options) = (Run::new(), ["--repeat", "2", "--jobs", "2"]);
    let campaign = start(&run, &plan_with_pauses(), "run", &options);
    let pid = Pid::from_raw(campaign.id().cast_signed());
    wait_for_fault(&run);
    kill(pid, Signal::SIGTSTP).unwrap();
    wait_until("the command and both trials have stopped", || {
        let mut controllers = processes(&run);
        controllers.retain(|(pid, line)| line.contains("tribunal run ") && is_stopped(*pid));
        controllers.len() == 3
    });
    // The load of both trials would have ended by now.
    std::thread::sleep(Duration::from_secs(5));
    kill(pid, Signal::SIGCONT).unwrap();
    assert_output(&campaign.wait_with_output().unwrap(), 0, &[REPEATED]);
    let runs = fs::read_dir(run.folder().join("runs/suite")).unwrap();
    let runs = runs.filter(|entry| entry.as_ref().unwrap().file_name() != "latest");
    assert_eq!(runs.count(), 2);
}

#[test]
#[ignore = "slow"]
fn a_sleep_is_a_stall_which_excuses_an_expired_lease_but_no_wrong_answer() {
    for (env, code, part) in [
        (json!({}), 0, "under half of the planned operations"),
        (json!({ "LEASE": "600" }), 2, "Tribunal was suspended"),
        (
            json!({ "LEASE": "600", "LOSES_WRITES": "1" }),
            1,
            "VIOLATION",
        ),
    ] {
        let (run, mut plan) = (Run::new(), shared_store_plan());
        plan["target"]["options"]["env"] = env;
        plan["time"] = json!("30s");
        let controller = start(&run, &plan, "run", &[]);
        run.wait_for_events("suite", "\"ok\"", 300);
        fs::write(run.folder().join("slept"), "").unwrap();
        assert_output(&controller.wait_with_output().unwrap(), code, &[part]);
    }
}

#[test]
#[ignore = "slow"]
fn a_search_repeats_the_run_in_which_the_machine_slept() {
    let (run, mut plan) = (Run::new(), plan_with_pauses());
    plan["target"]["options"]["env"] = json!({ "LEASE": "600" });
    let options = ["--for", "10s", "--jobs", "1", "--format", "json"];
    let search = start(&run, &plan, "search", &options);
    wait_for_fault(&run);
    fs::write(run.folder().join("slept"), "").unwrap();
    let output = search.wait_with_output().unwrap();
    assert_output(&output, 0, &[REPEATED]);
    let report: Json = serde_json::from_slice(&output.stdout).unwrap();
    assert!(report["duration_ms"].as_u64().unwrap() < 3_600_000);
}
