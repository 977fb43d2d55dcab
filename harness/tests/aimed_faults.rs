//! Aimed faults on real programs, and the target `embedded`.

use crate::common::{Run, assert_output, exit, text_of, tribunal};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/aimed-faults");

/// Runs one run of an example until it fails, and returns the output. On a busy machine, a run has time
/// for only a few strikes.
fn find_bug(run: &Run, suite: &str, name: &str) -> String {
    let options = [
        "--only",
        name,
        "--time",
        "10s",
        "--repeat",
        "12",
        "--until-fail",
    ];
    let output = run.assert_run(&format!("{EXAMPLES}/{suite}.yaml"), &options, exit(1, &[]));
    text_of(&output)
}

fn assert_passes(suite: &str, name: &str) -> String {
    let output = Run::new().assert_run(
        &format!("{EXAMPLES}/{suite}.yaml"),
        &["--only", name, "--time", "6s"],
        exit(0, &[]),
    );
    text_of(&output)
}

fn run_suite(run: &Run, suite: &str) -> (Option<i32>, String) {
    let file = run.folder().join("suite.yaml");
    std::fs::write(&file, suite).unwrap();
    let output = tribunal(&["run", file.to_str().unwrap(), "--out", &run.out()]);
    (output.status.code(), text_of(&output))
}

#[test]
#[ignore = "needs FUSE"]
fn a_store_that_syncs_everything_passes_and_the_coverage_is_shown() {
    let text = assert_passes("store", "right-bank");
    assert!(
        text.contains("power-failure: ") && text.contains(" points tried and "),
        "{text}"
    );
}

#[test]
#[ignore = "needs FUSE"]
fn a_power_failure_undoes_a_rename_that_was_not_synced() {
    let text = find_bug(&Run::new(), "store", "no-dir-sync");
    assert!(text.contains(" s  power failure of n1 "), "{text}");
}

#[test]
#[ignore = "long: finds and replays one more crash point"]
fn a_crash_between_two_renames_is_found_and_replayed() {
    let run = Run::new();
    assert!(find_bug(&run, "store", "no-journal").contains(" s  crash of n1 "));
    let failed = run.latest("store");
    let output = tribunal(&[
        "replay",
        failed.to_str().unwrap(),
        "--until-fail",
        "5",
        "--jobs",
        "1",
        "--out",
        &run.out(),
    ]);
    assert!(
        text_of(&output).contains("wrong-total"),
        "{}",
        text_of(&output)
    );
    assert_eq!(output.status.code(), Some(1), "{}", text_of(&output));
}

#[test]
#[ignore = "needs FUSE"]
fn recorded_points_are_struck_although_the_node_is_slower_and_skips_one() {
    let harmless = "write(bank*.tmp) after create(bank*.tmp)";
    let step = |at: &str, points: &[&str]| {
        let detail = format!("{{ options: {{}}, seed: 1, points: {points:?} }}");
        format!(
            "{{ at: {at}, hold: 1ms, injection: {{ fault: crash-point, nodes: [n1], detail: {detail} }} }}"
        )
    };
    // The restart after the first crash lasts beyond the run's time.
    let steps = [
        step("9s", &[harmless]),
        step(
            "9500ms",
            &[
                harmless,
                "unlink(absent)",
                "rename(bank*.tmp, bank*) 2 times in a row",
            ],
        ),
    ];
    let suite = format!(
        "suite: slow
runs:
  - target:
      type: embedded
      options:
        command: [sh, -c, 'sleep 1.5; exec python3 {EXAMPLES}/store.py no-journal']
        operations: [transfer, balances]
    workload: bank
    nemesis: {{ schedule: [{}] }}
    time: 10s",
        steps.join(", ")
    );
    let (code, text) = run_suite(&Run::new(), &suite);
    assert!(code == Some(1) && text.contains("wrong-total"), "{text}");
}

#[test]
#[ignore = "long: runs real nodes for a while"]
fn the_other_bugs_of_the_store_are_found_and_sqlite_behaves_as_documented() {
    find_bug(&Run::new(), "store", "no-file-sync");
    let options = ["--only", "unsafe-recovery", "--repeat", "8", "--until-fail"];
    Run::new().assert_run(&format!("{EXAMPLES}/store.yaml"), &options, exit(1, &[]));
    Run::new().assert_run(&format!("{EXAMPLES}/sqlite.yaml"), &[], exit(0, &[]));
}

/// `models` tests the version whose retry is not idempotent.
#[test]
#[ignore = "slow"]
fn an_idempotent_retry_survives_lost_replies() {
    assert!(assert_passes("../models/payments", "right").contains("lose-reply: "));
}

#[test]
fn a_script_that_cannot_open_its_store_is_reported_with_its_error() {
    let (code, text) = run_suite(
        &Run::new(),
        r#"
suite: s
runs:
  - workload: register
    target:
      type: embedded
      options:
        command: [sh, -c, 'read line; echo starting; echo "{\"id\":1,\"type\":\"fail\",\"error\":\"no such table\"}"; read line']
"#,
    );
    assert!(
        code != Some(0) && text.contains("cannot open its store: \"no such table\""),
        "{text}"
    );
}

#[test]
fn only_a_run_without_a_time_goes_on_for_coverage() {
    use tribunal::suite::{Catalogue, Overrides, SuiteSource, load};
    let run = Run::new();
    for (fields, seconds) in [
        ("nemesis: [lose-reply]", Some(60)),
        ("nemesis: [lose-reply], time: 6s", None),
        ("nemesis: [lose-reply, kill]", None),
        (
            "nemesis: [{ type: lose-reply, coverage: { required: true } }, kill]",
            Some(60),
        ),
    ] {
        let suite = format!(
            "suite: s\nruns: [{{ workload: register, target: quorum-register, {fields} }}]"
        );
        let source = SuiteSource::File(run.write_suite(&suite).into());
        let plans = load(&source, &Catalogue::built_in(), &Overrides::default()).unwrap();
        let within = plans[0].nemesis.coverage_goals()[0].within;
        assert_eq!(within.map(|time| time.as_secs()), seconds, "{fields}");
    }
}

#[test]
fn wrong_options_are_refused_with_a_remedy() {
    for (fields, expected) in [
        (
            "nemesis: [{ type: crash-point, zeros: false }]",
            "an option of `power-failure`",
        ),
        (
            "nemesis: [{ type: power-failure, paths: [/var/x] }]",
            "relative to the data directory",
        ),
        ("nemesis: [{ type: crash-point, calls: [read] }]", "rename"),
        (
            "nemesis: [{ type: lose-reply, delay: 1s..20s }]",
            "at most 7s",
        ),
        (
            "nemesis: [{ type: lose-reply, between: [n1, api] }]",
            "no node or group `api`",
        ),
        (
            "nemesis: [{ type: lose-reply, coverage: all }]",
            "`required`",
        ),
        ("nodes: 2, nemesis: [power-failure]", "share one directory"),
        (
            "nodes: 2, nemesis: [wipe], evidence: { faults_of_each: 0 }",
            "share one directory",
        ),
    ] {
        let suite = format!(
            "suite: s\nruns: [{{ workload: register, target: {{ type: embedded, options: {{ command: [cat] }} }}, {fields} }}]"
        );
        let (code, text) = run_suite(&Run::new(), &suite);
        assert!(
            code == Some(64) && text.contains(expected),
            "{fields}: {text}"
        );
    }
}

#[test]
#[ignore = "needs FUSE"]
fn a_power_failure_changes_the_boot_id() {
    let run = Run::new();
    let script = format!(
        "cat /proc/sys/kernel/random/boot_id >&2; exec python3 {EXAMPLES}/sqlite.py WAL FULL"
    );
    let suite = format!(
        "suite: boots
runs:
  - target: {{ type: embedded, options: {{ command: [sh, -c, '{script}'], operations: [read, write, cas] }} }}
    workload: register
    nemesis: [power-failure]
    time: 4s"
    );
    let (_, text) = run_suite(&run, &suite);
    let log = std::fs::read_to_string(run.latest("boots").join("nodes/n1/stderr")).unwrap();
    let ids = std::collections::BTreeSet::from_iter(log.lines().filter(|line| line.len() == 36));
    assert!(ids.len() > 1, "{log}{text}");
}

#[test]
#[ignore = "slow"]
fn file_locks_stay_exclusive_and_available_when_holders_are_killed_or_paused() {
    assert_passes("shared", "flock");
}

#[test]
#[ignore = "slow"]
fn a_lock_that_outlives_its_holder_is_found() {
    let run = Run::new();
    find_bug(&run, "shared", "stale-file");
    let verdict = std::fs::read_to_string(run.latest("shared").join("verdict.json")).unwrap();
    assert!(verdict.contains("no running process held it"), "{verdict}");
}

#[test]
#[ignore = "slow"]
fn two_live_holders_of_a_file_lock_are_found() {
    let text = find_bug(&Run::new(), "shared", "not-exclusive");
    assert!(text.contains("both held lock"), "{text}");
}

#[test]
#[ignore = "needs FUSE"]
fn nodes_share_locks_and_mapped_files_while_they_crash_at_their_points() {
    assert_passes("shared", "sqlite");
}

#[test]
#[ignore = "needs FUSE"]
fn a_race_between_two_file_calls_is_found_and_replayed() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/file_lock.py");
    let run = Run::new();
    let suite = run.write_suite(&format!(
        "suite: race
runs:
  - target:
      type: embedded
      options: {{ command: [python3, {script}, check-first], operations: [try-acquire, release] }}
    workload: mutex
    nodes: 3
    time: 6s
    nemesis: [{{ type: hold-file-call, calls: [stat], delay: 300ms..400ms }}]"
    ));
    run.assert_run(
        &suite,
        &["--repeat", "12", "--until-fail"],
        exit(1, &["both held", " after stat("]),
    );
    let failed = run.latest("race");
    let replay = [
        "replay",
        failed.to_str().unwrap(),
        "--until-fail",
        "12",
        "--out",
        &run.out(),
    ];
    assert_output(&tribunal(&replay), 1, &[]);
}
