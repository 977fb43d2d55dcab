//! Schedules, `tribunal replay`, `tribunal shrink`, the corpus and liveness, over real processes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::common::{Run, assert_output, exit, processes_of, text_of, tribunal, wait_until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value as Json, json};
use tribunal_results::history::journal;
use tribunal_results::{FaultPhase, RunVerdict, Validity};

fn history(dir: &Path) -> journal::Journal {
    let file = std::fs::File::open(dir.join("history.jsonl")).unwrap();
    journal::read(std::io::BufReader::new(file)).unwrap()
}

/// When each fault was in force, since the first operation, in milliseconds; by its number.
fn faults(dir: &Path) -> BTreeMap<u64, (String, u64, u64)> {
    let journal = history(dir);
    let calls = journal.history.calls().iter();
    let begun = calls.map(|call| call.invoked.time).min().unwrap();
    let mut found = BTreeMap::new();
    for (time, event) in journal.history.fault_events() {
        let at = time.saturating_sub(begun) / 1_000_000;
        match event.phase {
            FaultPhase::Inject => drop(found.insert(event.id, (event.what.clone(), at, 0))),
            FaultPhase::Heal => found.get_mut(&event.id).unwrap().2 = at,
            FaultPhase::Injected | FaultPhase::Healed => {}
        }
    }
    found
}

const BY_HAND: &str = "
suite: hand
runs:
  - name: hand
    target: paxos-kv
    workload: register
    nodes: 3
    clients: 6
    time: 4s
    evidence: { ok_operations: 10, cross_observations: 0 }
    nemesis:
      schedule:
        - { at: 1s, hold: 1s, type: pause, nodes: [n1] }
        - { after: { ok: write, count: 100 }, hold: 300ms, type: kill, nodes: [n2] }
        - { when: { log: 'n2 of paxos-kv listens*', node: n2 }, hold: 200ms, type: kill, nodes: [n3] }
";

#[test]
#[ignore = "long: runs real nodes for a while"]
fn steps_come_at_their_times_and_cues_and_are_replayed_so() {
    let run = Run::new();
    let suite = run.write_suite(BY_HAND);
    run.assert_run(&suite, &[], exit(0, &[]));
    let dir = run.only_run("hand");
    let first = faults(&dir);
    let (what, at, until) = &first[&0];
    assert_eq!(what, "pause n1");
    assert!((990..1500).contains(at), "{first:?}");
    assert!((900..2000).contains(&(until - at)), "{first:?}");
    // n3 is killed when n2 is back and says so: never before n2 was killed.
    let (kill, next) = (&first[&1], &first[&2]);
    assert_eq!((&*kill.0, &*next.0), ("kill n2", "kill n3"));
    assert!(next.1 >= kill.2, "{first:?}");
    let journal = history(&dir);
    let events = journal.history;
    let killed = events.fault_events().find(|(_, e)| e.id == 1).unwrap().0;
    let writes = events.calls().iter().filter(|call| {
        let is_write = matches!(call.operation, tribunal_results::Operation::Write { .. });
        is_write && call.is_ok() && call.completed.unwrap().time <= killed
    });
    let writes = writes.count();
    assert!((100..140).contains(&writes), "after {writes} writes");

    let again = run.folder().join("again").display().to_string();
    let dir = dir.display().to_string();
    let replayed = tribunal(&["replay", &dir, "--times", "1", "--out", &again]);
    assert_eq!(replayed.status.code(), Some(0), "{}", text_of(&replayed));
    let second = std::fs::read_dir(Path::new(&again).join("hand")).unwrap();
    let second: Vec<PathBuf> = second.map(|entry| entry.unwrap().path()).collect();
    let second = second.iter().find(|path| !path.is_symlink()).unwrap();
    let second = faults(second);
    // In the order in which they were executed.
    for (what, at, _) in first.values() {
        let again = second.values().find(|again| again.0 == *what).unwrap();
        let is_timed = what == "pause n1";
        assert!(
            !is_timed || again.1.abs_diff(*at) < 500,
            "{first:?} {second:?}"
        );
    }
}

/// A bug that shows at once, under faults that have nothing to do with it.
const FAILING: &str = "
suite: failing
runs:
  - name: failing
    target: { type: quorum-register, bug: read-one }
    workload: register
    nodes: 3
    clients: 6
    time: 4s
    nemesis: { faults: [kill, delay], quiet: 100ms..200ms, hold: 200ms..300ms }
    expect: valid
  - name: sound
    target: quorum-register
    workload: register
    nodes: 3
    clients: 6
    time: 3s
";

/// Every read returns a value that nobody wrote, whatever the faults and the timing are.
const ALWAYS_FAILING: &str = r#"
suite: failing
runs:
  - name: failing
    target:
      type: command
      options:
        command: [sleep, "1000"]
        ready: { command: ["true"] }
        client:
          adapter: [sh, -c, 'while read -r line; do id=${line#*:}; echo "{\"id\":${id%%,*},\"type\":\"ok\",\"value\":-7}"; done']
          operations: [read, write]
    # No client ever sees another's write, so more time would bring no evidence.
    workload: { type: register, cas_share: 0, overtime: 1s }
    nodes: 1
    clients: 6
    rate: 30
    time: 1s
    timeout: 30s
    nemesis: { schedule: [{ at: 1ms, hold: 20ms, type: pause }] }
"#;

#[test]
#[ignore = "slow"]
fn a_failing_run_is_replayed_and_shrunk_to_a_suite_that_still_fails() {
    assert_replays_and_shrinks(ALWAYS_FAILING, "phantom-read");
}

#[test]
#[ignore = "long: needs a race to show in every trial"]
fn a_frequent_race_is_replayed_and_shrunk_to_no_faults() {
    assert_replays_and_shrinks(FAILING, "stale-read");
}

fn assert_replays_and_shrinks(body: &str, anomaly: &str) {
    let run = Run::new();
    let suite = run.write_suite(body);
    let done = tribunal(&["run", &suite, "--only", "failing", "--out", &run.out()]);
    assert_eq!(done.status.code(), Some(1), "{}", text_of(&done));
    let dir = run.only_run("failing").display().to_string();
    let again = run.folder().join("again").display().to_string();
    let replayed = tribunal(&["replay", &dir, "--times", "3", "--out", &again]);
    let text = text_of(&replayed);
    assert_eq!(replayed.status.code(), Some(1), "{text}");
    assert!(
        text.contains(&format!("{anomaly} occurred again in 3 of 3 trials (100 %")),
        "{text}"
    );
    let until = tribunal(&["replay", &dir, "--until-fail", "9", "--jobs", "1"]);
    assert!(
        text_of(&until).contains("in 1 of 1 trials"),
        "{}",
        text_of(&until)
    );
    // Trials are no runs of their own.
    assert!(Path::new(&dir).join("replays/failing/latest").exists());
    let latest = run.latest("failing").canonicalize().unwrap();
    assert_eq!(latest, Path::new(&dir).canonicalize().unwrap());

    // Of parallel candidates the fastest wins, which need not be the one without faults.
    let shrunk = tribunal(&[
        "shrink",
        &dir,
        "--trials",
        "2",
        "--jobs",
        "1",
        "--confirm",
        "2",
        "--out",
        &again,
    ]);
    let text = text_of(&shrunk);
    assert_eq!(shrunk.status.code(), Some(0), "{text}");
    assert!(text.contains(" to 0 after"), "{text}");
    let file = Path::new(&dir).join("shrunk.yaml");
    let yaml = std::fs::read_to_string(&file).unwrap();
    assert!(
        yaml.starts_with("# Made from ") && yaml.contains("in 2 of 2 trials"),
        "{yaml}"
    );
    let small: Json = serde_yaml::from_str(&yaml).unwrap();
    let small = &small["runs"][0];
    assert!(small["clients"].as_u64().unwrap() < 6, "{yaml}");
    let once_more = tribunal(&["run", file.to_str().unwrap(), "--out", &again]);
    assert_eq!(once_more.status.code(), Some(1), "{}", text_of(&once_more));
}

#[test]
#[ignore = "slow"]
fn a_trial_that_misses_a_fault_says_so() {
    let run = Run::new();
    let body = "suite: cut
runs:
  - { target: quorum-register, workload: register, time: 3s, nemesis: { schedule: [{ at: 2s, type: pause }] },
      nodes: 3, evidence: { faults_of_each: 0, ok_operations: 1, cross_observations: 0, concurrency: 1, final_reads: 0 } }";
    tribunal(&["run", &run.write_suite(body), "--out", &run.out()]);
    let dir = run.only_run("cut");
    let plan = std::fs::read_to_string(dir.join("plan.yaml")).unwrap();
    let replay_for = |time: &str| {
        let shortened = plan.replace("time: 3s", &format!("time: {time}"));
        std::fs::write(dir.join("plan.yaml"), shortened).unwrap();
        tribunal(&["replay", dir.to_str().unwrap(), "--times", "1"])
    };
    let parts = [
        "passed, but 1 of the 1 faults could not be repeated",
        "1 of the trials passed without repeating every fault",
    ];
    // The trial must end before the fault, but needs some operations to pass.
    exit(3, &parts).check(run.folder(), ["200ms", "700ms", "1500ms"], replay_for);
}

/// Records a run that ends during a removal which has caused an anomaly: by `signal`, or else at that anomaly.
/// Later removals end.
fn record_unfinished_removal(run: &Run, signal: Option<Signal>) -> String {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/slow_removal.py");
    let command = |action, node| {
        json!([
            "python3",
            script,
            run.folder(),
            action,
            "{{data_dir}}",
            node,
            "{{node.addr}}"
        ])
    };
    let options = json!({
        "command": command("serve", "{{node.id}}"),
        "status": command("status", "{{node.id}}"),
        "members": {
            "add": command("add", "{{member.id}}"),
            "remove": command("remove", "{{member.id}}"),
            "join": command("serve", "{{node.id}}"),
        },
        "client": { "http": { "operations": {
            "read": { "method": "GET", "path": "/{{key}}", "value": "" },
            "write": { "method": "PUT", "path": "/{{key}}", "body": "{{value}}" },
        } } },
    });
    let plan = json!({
        "target": { "type": "command", "options": options }, "workload": "register", "fabric": "proxy",
        "nodes": 3, "clients": 4, "rate": 60, "time": "60s", "recovery": "60s",
        "nemesis": { "faults": [{ "type": "remove-node", "nodes": ["n3"] }], "quiet": "1s" },
    });
    let suite = run.write_suite(&json!({ "suite": "removal", "runs": [plan] }).to_string());
    for flag in ["bug", "stuck"] {
        std::fs::write(run.folder().join(flag), "").unwrap();
    }
    let out = run.out();
    let mut arguments = vec!["run", &suite, "--out", &out];
    arguments.extend(signal.is_none().then_some("--fail-fast"));
    let mut controller = run.start(&arguments);
    if let Some(signal) = signal {
        wait_until("the anomaly is recorded", || {
            let history = || std::fs::read_to_string(run.only_run("removal").join("history.jsonl"));
            run.recorded("removal") > 0 && history().is_ok_and(|text| text.contains(":-7"))
        });
        kill(Pid::from_raw(controller.id() as i32), signal).unwrap();
    }
    let (code, dir) = (controller.wait().unwrap().code(), run.only_run("removal"));
    wait_until("no process is left", || processes_of(run).is_empty());
    if signal == Some(Signal::SIGKILL) {
        assert_output(&tribunal(&["check", dir.to_str().unwrap()]), 1, &[]);
    } else {
        assert_eq!(code, Some(1), "{signal:?}");
    }
    std::fs::remove_file(run.folder().join("stuck")).unwrap();
    let plan = std::fs::read_to_string(dir.join("plan.yaml")).unwrap();
    // On a busy machine, the removal begins late.
    let history = std::fs::read_to_string(dir.join("history.jsonl")).unwrap();
    let removal = history
        .lines()
        .find(|line| line.contains(r#""f":"remove-node""#));
    let removal: Json = serde_json::from_str(removal.unwrap()).unwrap();
    let time = format!(
        "time: {}s",
        removal["time"].as_u64().unwrap() / 1_000_000_000 + 5
    );
    let shorter = plan.replace("time: 1m", &time).replace("time: 60s", &time);
    assert_ne!(plan, shorter);
    std::fs::write(dir.join("plan.yaml"), shorter).unwrap();
    dir.display().to_string()
}

#[test]
#[ignore = "slow"]
fn a_change_of_members_is_replayed_however_the_run_has_ended_during_it() {
    for signal in [None, Some(Signal::SIGINT), Some(Signal::SIGKILL)] {
        let run = Run::new();
        let dir = record_unfinished_removal(&run, signal);
        let replay = || tribunal(&["replay", &dir, "--times", "1"]);
        assert_output(
            &replay(),
            1,
            &["with the 1 recorded faults", "in 1 of 1 trials"],
        );
        std::fs::remove_file(run.folder().join("bug")).unwrap();
        assert_output(&replay(), 0, &[]);
    }
}

#[test]
#[ignore = "slow"]
fn a_begun_change_of_an_earlier_release_can_fail_a_replay_but_not_pass_it() {
    let run = Run::new();
    let dir = record_unfinished_removal(&run, None);
    let file = Path::new(&dir).join("history.jsonl");
    let text = std::fs::read_to_string(&file).unwrap();
    let without_injection = |line: &str| {
        let mut event: Json = serde_json::from_str(line).unwrap();
        if let Some(value) = event.get_mut("value").and_then(Json::as_object_mut) {
            value.remove("injection");
        }
        format!("{event}\n")
    };
    std::fs::write(
        &file,
        text.lines().map(without_injection).collect::<String>(),
    )
    .unwrap();
    let replay = || tribunal(&["replay", &dir, "--times", "1"]);
    assert_output(&replay(), 1, &["in 1 of 1 trials"]);
    std::fs::remove_file(run.folder().join("bug")).unwrap();
    assert_output(
        &replay(),
        3,
        &["passed, but the run ended during `remove n3`"],
    );
}

#[test]
#[ignore = "slow"]
fn what_found_nothing_is_not_shrunk_and_replays_to_nothing() {
    let run = Run::new();
    let suite = run.write_suite(FAILING);
    run.assert_run(&suite, &["--only", "sound"], exit(0, &[]));
    let dir = run.only_run("failing").display().to_string();
    let shrunk = tribunal(&["shrink", &dir, "--out", &run.out()]);
    assert_eq!(shrunk.status.code(), Some(3), "{}", text_of(&shrunk));
    let replayed = tribunal(&["replay", &dir, "--times", "1", "--out", &run.out()]);
    assert_eq!(replayed.status.code(), Some(0), "{}", text_of(&replayed));
    let missing = tribunal(&["replay", "nowhere", "--out", &run.out()]);
    assert_eq!(missing.status.code(), Some(64), "{}", text_of(&missing));
}

#[test]
#[ignore = "long: runs real nodes for a while"]
fn a_failing_run_is_kept_in_the_corpus_and_run_first_next_time() {
    let run = Run::new();
    let suite = run.write_suite(FAILING);
    let corpus = run.folder().join("corpus");
    let corpus = corpus.to_str().unwrap();
    let with = |seed: &str, only: &str| {
        let more = ["--seed-corpus", corpus, "--time", "2s", "--out", &run.out()];
        let arguments = [&["run", &suite, "--seed", seed, "--only", only][..], &more].concat();
        text_of(&tribunal(&arguments))
    };
    with("77", "*");
    let kept: Vec<_> = std::fs::read_dir(corpus).unwrap().collect();
    assert_eq!(kept.len(), 1, "{kept:?}");
    let name = kept[0].as_ref().unwrap().file_name();
    assert_eq!(name, "failing.failing.77.yaml");
    let next = with("78", "*");
    let at = |seed: &str| next.find(&format!("failing  seed {seed}:"));
    assert!(at("77").unwrap() < at("78").unwrap(), "{next}");
    assert_eq!(std::fs::read_dir(corpus).unwrap().count(), 2);
    // Nothing of other runs.
    let sound = with("79", "sound");
    assert!(
        !sound.contains("seed 77") && sound.contains("seed 79"),
        "{sound}"
    );
}

/// Nobody gets an answer in time, although every node is ready: links take longer than clients wait.
const NOT_SERVING: &str = "
suite: slow
runs:
  - name: slow
    target: quorum-register
    workload: register
    nodes: 3
    clients: 4
    rate: 50
    time: 2s
    timeout: 150ms
    topology: { latency: 400ms }
    recovery: { within: 2s }
    nemesis: { faults: [pause], quiet: 100ms, hold: 200ms }
";

#[test]
#[ignore = "slow"]
fn a_system_that_does_not_serve_when_all_is_healed_fails_in_liveness_alone() {
    let run = Run::new();
    let suite = run.write_suite(NOT_SERVING);
    let done = tribunal(&["run", &suite, "--out", &run.out()]);
    let text = text_of(&done);
    assert_eq!(done.status.code(), Some(1), "{text}");
    assert!(text.contains("liveness, not safety: none of "), "{text}");
    let verdict = std::fs::read(run.only_run("slow").join("verdict.json")).unwrap();
    let verdict: RunVerdict = serde_json::from_slice(&verdict).unwrap();
    assert_eq!(verdict.reason, "not-serving");
    assert_ne!(verdict.safety(), Validity::Invalid);
    assert_eq!(verdict.liveness(), Validity::Invalid);
}

const BACK: &str = "
suite: back
runs:
  - name: back
    target: paxos-kv
    workload: register
    nodes: 3
    time: 5s
    recovery: { within: 5s }
    nemesis: { faults: [kill, pause], quiet: 400ms..600ms, hold: 200ms..300ms }
";

#[test]
#[ignore = "long: runs real nodes for a while"]
fn recovery_is_measured_for_each_kind_of_fault_and_is_no_failure_in_time() {
    let run = Run::new();
    let suite = run.write_suite(BACK);
    let done = tribunal(&["run", &suite, "-v", "--out", &run.out()]);
    let text = text_of(&done);
    assert_eq!(done.status.code(), Some(0), "{text}");
    assert!(
        text.contains("liveness held") && text.contains("recovery after kill"),
        "{text}"
    );
    let verdict = std::fs::read(run.only_run("back").join("verdict.json")).unwrap();
    let verdict: RunVerdict = serde_json::from_slice(&verdict).unwrap();
    for fault in ["kill", "pause"] {
        let recovery = verdict.evidence.recoveries[fault];
        assert!(recovery.measured > 0, "{fault} {recovery:?}");
        assert!(recovery.slowest < 5_000_000_000, "{fault} {recovery:?}");
    }
}

/// The names of the runs of a suite.
fn names(suite: &str) -> Vec<String> {
    let plans = tribunal(&["run", suite, "--dry-run"]);
    let text = String::from_utf8(plans.stdout).unwrap();
    let heads = text.lines().filter_map(|line| line.strip_prefix("# "));
    let names = heads.filter(|head| !head.contains(' '));
    names.map(str::to_owned).collect()
}

#[test]
#[ignore = "long: replays every planted bug five times"]
fn a_failing_run_of_each_planted_bug_fails_again_in_four_of_five_replays() {
    let mut failed = Vec::new();
    for name in names("planted") {
        // A single run can miss its bug.
        let run = Run::new();
        let prove = ["prove", "planted", "--only", &name, "--out", &run.out()];
        let options = ["--seeds=3", "--jobs=1", "--until-found", "--bugs-only"];
        assert_output(&tribunal(&[&prove[..], &options].concat()), 0, &[]);
        let dir = run.latest("planted").display().to_string();
        let again = run.folder().join("again").display().to_string();
        let replayed = tribunal(&["replay", &dir, "--times", "5", "--out", &again]);
        let text = text_of(&replayed);
        let rate = text.lines().find(|line| line.contains("occurred again in"));
        let rate = rate.unwrap_or(&text).to_owned();
        if !rate.contains(" 5 of 5 ") && !rate.contains(" 4 of 5 ") {
            failed.push(format!("{name}: {rate}"));
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

const MINUTE: &str = "
suite: minute
runs:
  - name: minute
    target: { type: paxos-kv, bug: stale-read, options: { election_ms: 60 } }
    workload: { type: register, group: 4, read_share: 0.7 }
    clients: 24
    rate: 600
    time: 60s
    nemesis:
      faults: [kill, pause, delay, reset, { type: partition, shape: majority }]
      quiet: 800ms..1600ms
      hold: 400ms..900ms
";

#[test]
#[ignore = "long: up to fifteen minutes"]
fn a_minute_of_twenty_faults_shrinks_to_three_that_show_it_in_four_of_five_trials() {
    let run = Run::new();
    let suite = run.write_suite(MINUTE);
    run.assert_run(&suite, &[], exit(0, &[]));
    let dir = run.only_run("minute");
    assert!(faults(&dir).len() >= 20);
    let again = run.folder().join("again").display().to_string();
    let shrunk = tribunal(&["shrink", dir.to_str().unwrap(), "--out", &again]);
    let text = text_of(&shrunk);
    assert_eq!(shrunk.status.code(), Some(0), "{text}");
    let yaml = std::fs::read_to_string(dir.join("shrunk.yaml")).unwrap();
    let small: Json = serde_yaml::from_str(&yaml).unwrap();
    let steps = small["runs"][0]["nemesis"]["schedule"].as_array();
    assert!(
        steps.is_some_and(|steps| steps.len() <= 3),
        "{text}\n{yaml}"
    );
    let file = dir.join("shrunk.yaml").display().to_string();
    let mut shown = 0;
    for _ in 0..10 {
        let once = ["run", &file, "--fail-fast", "--out", &again];
        shown += u64::from(tribunal(&once).status.code() == Some(0));
    }
    // At a true rate of four in five, ten trials show fewer than 8 a third of the time, and fewer than
    // 5 once in 150 times.
    assert!(shown >= 5, "{shown} of 10\n{text}\n{yaml}");
}
