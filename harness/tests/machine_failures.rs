//! The deterministic machine: what it finds, and what goes wrong around it, such as programs that are missing,
//! a cache that cannot be written to, a controller that is stopped or killed.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value as Json;
use tribunal_results::run::RunInfo;
use tribunal_results::{ResultClass, RunVerdict};

use crate::common::{Run, text_of, wait_until};

const EMULATOR: &str = "qemu-system-x86_64";
const SUITE: &str = "
suite: emulated
runs:
  - target: lock-manager
    workload: lock
    nodes: 3
    rate: 50
    nemesis: [kill, pause]
    evidence: { ok_operations: 1, cross_observations: 0, concurrency: 0, faults_of_each: 0 }
";

/// A run in the machine, for so long.
fn command(run: &Run, time: &str) -> Command {
    let suite = run.folder().join("suite.yaml");
    std::fs::write(&suite, SUITE).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_tribunal"));
    command.args([
        "run",
        "--deterministic",
        "--time",
        time,
        "--out",
        &run.out(),
    ]);
    command.arg(suite).stdin(Stdio::null());
    command
}

/// Why a run cannot begin, in one line.
fn refusal(run: &Run, variables: &[(&str, &Path)]) -> String {
    let mut command = command(run, "1s");
    let output = command.envs(variables.iter().copied()).output().unwrap();
    assert_eq!(output.status.code(), Some(70), "{}", text_of(&output));
    let verdict = std::fs::read(run.latest("emulated").join("verdict.json")).unwrap();
    let claim = serde_json::from_slice::<RunVerdict>(&verdict)
        .unwrap()
        .claim;
    assert_eq!(claim.lines().count(), 1, "{claim}");
    claim
}

#[test]
fn what_is_missing_is_named_with_what_to_install() {
    let run = Run::new();
    let programs = run.folder().join("programs");
    std::fs::create_dir(&programs).unwrap();
    let claim = refusal(&run, &[("PATH", &programs)]);
    assert!(claim.contains("apt-get install qemu-system-x86"), "{claim}");
}

#[test]
#[ignore = "needs QEMU, and no kernel in /boot"]
fn a_missing_kernel_is_named_with_what_to_install() {
    let run = Run::new();
    let programs = run.folder().join("programs");
    std::fs::create_dir(&programs).unwrap();
    let emulator = tribunal_targets::target::program::find(EMULATOR).unwrap();
    symlink(emulator, programs.join(EMULATOR)).unwrap();
    let cache = run.folder().join("cache");
    let claim = refusal(&run, &[("PATH", &programs), ("TRIBUNAL_CACHE", &cache)]);
    assert!(claim.contains("apt-get install linux-image"), "{claim}");
}

#[test]
#[ignore = "needs QEMU"]
fn a_cache_that_cannot_be_written_to_is_named() {
    let run = Run::new();
    let file = run.folder().join("file");
    std::fs::write(&file, "").unwrap();
    let claim = refusal(&run, &[("TRIBUNAL_CACHE", &file)]);
    assert!(claim.contains(&file.display().to_string()), "{claim}");
    assert!(claim.contains("set TRIBUNAL_CACHE"), "{claim}");
}

/// Starts a long run in the machine, and waits until its clients ask, however long the machine takes.
fn begin(run: &Run) -> Child {
    begin_until(run, "  running  ")
}

/// Starts a long run in the machine, and waits until it says that.
fn begin_until(run: &Run, said: &str) -> Child {
    let mut command = command(run, "1h");
    command.env("TMPDIR", run.folder()).stdout(Stdio::null());
    let mut started = command.stderr(Stdio::piped()).spawn().unwrap();
    let says = BufReader::new(started.stderr.as_mut().unwrap());
    let mut lines = says.lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains(said)));
    started
}

/// Whether a machine runs that this process started.
fn emulates(controller: u32) -> bool {
    // The machine's console is a file of the controller.
    let console = format!("path=/proc/{controller}/fd/");
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    let lines = processes.filter_map(|entry| std::fs::read(entry.path().join("cmdline")).ok());
    lines
        .into_iter()
        .any(|line| String::from_utf8_lossy(&line).contains(&console))
}

#[test]
#[ignore = "long: needs QEMU"]
fn no_machine_outlives_the_controller() {
    let run = Run::new();
    let mut controller = begin(&run);
    assert!(emulates(controller.id()));
    controller.kill().unwrap();
    controller.wait().unwrap();
    wait_until("no machine is left", || !emulates(controller.id()));
    let left = std::fs::read_dir(run.folder()).unwrap();
    let left = left.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let left: BTreeSet<String> = left.collect();
    assert_eq!(left, ["runs", "suite.yaml"].map(str::to_owned).into());
}

/// What is said of a run that is stopped as by Ctrl-C.
fn interrupted(run: &Run, mut controller: Child) -> RunVerdict {
    let pid = Pid::from_raw(i32::try_from(controller.id()).unwrap());
    kill(pid, Signal::SIGINT).unwrap();
    assert_eq!(controller.wait().unwrap().code(), Some(130));
    let verdict = std::fs::read(run.latest("emulated").join("verdict.json")).unwrap();
    let verdict: RunVerdict = serde_json::from_slice(&verdict).unwrap();
    assert_eq!(verdict.class, ResultClass::Interrupted);
    verdict
}

#[test]
#[ignore = "long: needs QEMU"]
fn a_run_that_is_stopped_is_judged_until_there() {
    let run = Run::new();
    let verdict = interrupted(&run, begin(&run));
    assert!(verdict.verdicts.len() > 1, "{verdict:?}");
}

#[test]
#[ignore = "long: needs QEMU"]
fn a_run_that_is_stopped_before_it_began_is_interrupted_too() {
    let run = Run::new();
    interrupted(&run, begin_until(&run, "starting the machine"));
}

#[test]
#[ignore = "long: needs QEMU"]
fn runs_that_begin_at_once_share_a_machine_that_booted_once() {
    let run = Run::new();
    let mut command = command(&run, "1s");
    let done = command
        .args(["--repeat", "4", "--jobs", "2"])
        .output()
        .unwrap();
    // So short a run may show too little; that it is done is what counts here.
    let is_done = matches!(done.status.code(), Some(0 | 3));
    assert!(is_done, "{}", text_of(&done));
    let machines = each(&run, "run.json").map(|info| {
        let info: RunInfo = serde_json::from_slice(&info).unwrap();
        info.machine["deterministic machine"].clone()
    });
    let machines: Vec<String> = machines.collect();
    assert_eq!(machines.len(), 4);
    assert_eq!(BTreeSet::from_iter(machines).len(), 1);
}

#[test]
#[ignore = "long: needs QEMU"]
fn one_seed_gives_one_history_on_a_busy_host_also_in_a_machine_made_anew() {
    let processors = std::thread::available_parallelism().unwrap().get();
    let run = Run::new();
    let is_over = AtomicBool::new(false);
    let done = std::thread::scope(|scope| {
        for _ in 0..2 * processors {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    std::hint::spin_loop()
                }
            });
        }
        let done = ["one", "another"].map(|cache| {
            let mut command = command(&run, "3s");
            command.env("TRIBUNAL_CACHE", run.folder().join(cache));
            command.args(["--seed", "11", "--repeat", "3", "--jobs"]);
            command.arg(processors.to_string()).output().unwrap()
        });
        is_over.store(true, Ordering::Relaxed);
        done
    });
    for done in &done {
        let is_done = matches!(done.status.code(), Some(0 | 3));
        assert!(is_done, "{}", text_of(done));
    }
    let histories: Vec<Vec<u8>> = each(&run, "history.jsonl").collect();
    assert_eq!(histories.len(), 6);
    assert!(histories.iter().all(|history| *history == histories[0]));
}

#[test]
#[ignore = "long: needs QEMU"]
fn a_fork_changes_nothing_before_it_and_everything_after_it() {
    let run = Run::new();
    let history = |cache: &str, forks: &str| {
        let mut command = command(&run, "2s");
        let suite = SUITE.replace(
            "nodes: 3",
            &format!("deterministic: {{ forks: [{forks}] }}"),
        );
        std::fs::write(run.folder().join("suite.yaml"), suite).unwrap();
        command.env("TRIBUNAL_CACHE", run.folder().join(cache));
        let done = command.args(["--seed", "3"]).output().unwrap();
        assert!(
            matches!(done.status.code(), Some(0 | 3)),
            "{}",
            text_of(&done)
        );
        std::fs::read_to_string(run.latest("emulated").join("history.jsonl")).unwrap()
    };
    let whole = history("one", "");
    let fork = "{ at: 1s, seed: 4, nemesis: { faults: [{ type: restart }], quiet: 1ms..9ms } }";
    let forked = history("one", fork);
    let time = |line: &str| serde_json::from_str::<Json>(line).unwrap()["time"].as_u64();
    // A fork happens at the first event from its instant on; the next ones may be under way already.
    let parts_at = |one: &str, other: &str, instant: u64| {
        let is_before = |line: &&str| time(line).is_none_or(|time| time < instant);
        let before = one.lines().take_while(is_before).count();
        let common = one.lines().zip(other.lines());
        let common = common.take_while(|(one, other)| one == other).count();
        assert!(
            (before + 1..before + 10).contains(&common),
            "{before}, {common}"
        );
    };
    parts_at(&whole, &forked, 1_000_000_000);
    assert!(!whole.contains("restart") && forked.contains("restart"));
    assert_eq!(forked, history("another", fork));
    let twice = history("one", &format!("{fork}, {{ at: 1500ms, seed: 5 }}"));
    parts_at(&forked, &twice, 1_500_000_000);
}

#[test]
#[ignore = "long: needs QEMU"]
fn a_race_that_an_idle_host_does_not_show_is_found() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut compiler = Command::new("rustc");
    compiler.args(["-O", "docs/deterministic/hurry.rs", "--out-dir", "target"]);
    let compiled = compiler.current_dir(&root).output().unwrap();
    assert!(compiled.status.success(), "{}", text_of(&compiled));
    let run = Run::new();
    let mut search = Command::new(env!("CARGO_BIN_EXE_tribunal"));
    search.args(["run", "docs/deterministic/hurry.yaml", "--deterministic"]);
    search.args(["--repeat", "20", "--until-fail", "--out", &run.out()]);
    let done = search.current_dir(&root).output().unwrap();
    assert_eq!(done.status.code(), Some(1), "{}", text_of(&done));
}

/// A file of each run.
fn each(run: &Run, name: &str) -> impl Iterator<Item = Vec<u8>> {
    let runs = std::fs::read_dir(run.folder().join("runs/emulated")).unwrap();
    let runs = runs.flatten().filter(|run| !run.path().is_symlink());
    runs.filter_map(move |run| std::fs::read(run.path().join(name)).ok())
}
