//! Exit codes when something cannot be written: standard output and error, a run's directory; and
//! when memory runs out.

use std::process::{Command, Stdio};

use crate::common::{Run, text_of, tribunal};

const HISTORIES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/histories");

/// Runs the binary by a shell, which can limit it and redirect what it prints.
fn by_shell(before: &str, arguments: &str, after: &str) -> (Option<i32>, String) {
    let program = env!("CARGO_BIN_EXE_tribunal");
    let line = format!("{before} {program} {arguments} {after}");
    let output = Command::new("sh").args(["-c", &line]).output().unwrap();
    (output.status.code(), text_of(&output))
}

#[test]
fn a_verdict_keeps_its_exit_code_whatever_can_be_printed() {
    let commands = [
        (format!("check {HISTORIES}/stale-read.edn"), 1),
        (format!("check {HISTORIES}/stale-read.edn --json"), 1),
        (format!("check {HISTORIES}/valid.edn"), 0),
        (format!("check {HISTORIES}/corrupt.edn"), 64),
        ("frobnicate".into(), 64),
    ];
    for (arguments, code) in &commands {
        for streams in [">&-", "2>&-", ">&- 2>&-", ">/dev/full", "2>/dev/full"] {
            let (came, text) = by_shell("", arguments, streams);
            assert_eq!(came, Some(*code), "{arguments} {streams}: {text}");
        }
    }
}

#[test]
fn a_command_that_only_prints_fails_where_its_output_is_lost() {
    for arguments in ["list", "schema verdict", "--help", "run demo --dry-run"] {
        let (code, text) = by_shell("", arguments, ">/dev/full");
        assert_eq!(code, Some(70), "{arguments}: {text}");
        assert!(text.contains("cannot write to standard output"), "{text}");
        // Whoever closes it wants nothing.
        assert_eq!(by_shell("", arguments, ">&-").0, Some(0), "{arguments}");
    }
}

#[test]
fn a_reader_may_go_when_it_has_had_enough() {
    for arguments in ["list", "man", "schema verdict"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tribunal"));
        command.args(arguments.split(' ')).stdout(Stdio::piped());
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        drop(child.stdout.take());
        let output = child.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(0), "{arguments}");
        assert_eq!(text_of(&output), "", "{arguments}");
    }
}

#[test]
fn a_run_that_cannot_be_written_to_is_judged_all_the_same() {
    let run = Run::new();
    let suite = run.folder().join("suite.yaml");
    let text =
        "{ suite: archive, runs: [{ target: quorum-register, workload: register, time: 1s }] }";
    std::fs::write(&suite, text).unwrap();
    let ran = tribunal(&["run", &suite.display().to_string(), "--out", &run.out()]);
    let latest = run.latest("archive");
    // No file can take the place of a directory, whoever asks.
    std::fs::remove_file(latest.join("verdict.json")).unwrap();
    std::fs::create_dir_all(latest.join("verdict.json/full")).unwrap();
    let judged = tribunal(&["check", &latest.display().to_string()]);
    assert_eq!(judged.status.code(), ran.status.code());
    let text = text_of(&judged);
    assert!(text.contains("linearizable"), "{text}");
    assert!(
        text.contains("cannot write the verdict and the reports: "),
        "{text}"
    );
}

#[test]
fn a_history_that_takes_all_memory_is_inconclusive() {
    let run = Run::new();
    let history = run.folder().join("history.edn");
    let line = |at: u32, how: &str| {
        let value = at / 2;
        format!(
            "{{:type :{how}, :f :write, :value {value}, :process 0, :time {at}, :index {at}}}\n"
        )
    };
    let pairs = (0..200_000).map(|n| line(2 * n, "invoke") + &line(2 * n + 1, "ok"));
    std::fs::write(&history, pairs.collect::<String>()).unwrap();
    let mut limits = (1..200).map(|n| format!("ulimit -v {};", n * 10_000));
    let small = format!("check {HISTORIES}/valid.edn");
    let enough = |limit: &String| by_shell(limit, &small, "").0 == Some(0);
    let limit = limits.find(enough).unwrap();
    let arguments = format!("check {}", history.display());
    let (code, text) = by_shell(&limit, &arguments, "");
    assert_eq!(code, Some(2), "{text}");
    assert!(text.contains("ran out of memory"), "{text}");
}

#[test]
fn bash_offers_suites_anomalies_and_files() {
    let bash = "source <(\"$0\" completions bash)
        offered() { COMP_WORDS=(tribunal \"$@\"); COMP_CWORD=$#; COMPREPLY=()
            _tribunal tribunal \"${@: -1}\" \"${@: -2:1}\"; echo \"${COMPREPLY[@]}\"; }
        offered run lock-s; offered explain stale-r; complete -p tribunal";
    let told = Command::new("bash")
        .args(["-c", bash, env!("CARGO_BIN_EXE_tribunal")])
        .output()
        .unwrap();
    let told = String::from_utf8(told.stdout).unwrap();
    let lines: Vec<&str> = told.lines().collect();
    assert_eq!(lines[..2], ["lock-safety", "stale-read"], "{told}");
    assert!(lines[2].contains("-o default"), "{told}");
}

/// What a shell says to a script that finds this program as `$TRIBUNAL`; `None` if there is no such
/// shell here.
fn said_by(shell: &str, script: &str) -> Option<String> {
    let told = Command::new(shell)
        .args(["-c", script])
        .env("TRIBUNAL", env!("CARGO_BIN_EXE_tribunal"))
        .output()
        .ok()?;
    assert_eq!(text_of(&told), String::from_utf8_lossy(&told.stdout));
    Some(text_of(&told))
}

#[test]
fn fish_offers_suites_anomalies_and_files() {
    let fish = "$TRIBUNAL completions fish | source; cd $(dirname $TRIBUNAL)
        for line in 'run lock-s' 'explain stale-r' 'run tribuna'
            complete -C \"tribunal $line\"
        end";
    if let Some(told) = said_by("fish", fish) {
        let lines: Vec<&str> = told.lines().collect();
        assert_eq!(lines[..2], ["lock-safety", "stale-read"], "{told}");
        assert!(lines[2..].contains(&"tribunal"), "{told}");
    }
}

#[test]
fn zsh_offers_suites_anomalies_and_files() {
    // Completion needs a terminal: what `_arguments` is told is looked at instead.
    let zsh = "compdef() { }; source <($TRIBUNAL completions zsh)
        _arguments() { print -rl -- $@; state=tribunal; line=($command) }
        for command in run explain; do _tribunal; done";
    if let Some(told) = said_by("zsh", zsh) {
        let of = |name: &str| told.lines().find(|line| line.contains(name)).unwrap();
        let suites = of("::suite -- Suite to run");
        assert!(
            suites.contains(" lock-safety ") && suites.ends_with(":_files\"}"),
            "{suites}"
        );
        assert!(of("::anomaly -- ").contains("(stale-read "), "{told}");
    }
}
