//! What tests of the binary share: a folder of their own, and a look at the processes in it.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use nix::unistd::Pid;

/// The longest that a test waits for something that must happen.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// A target whose nodes never listen. [`processes_of`] finds them by their data directory.
pub(crate) const NEVER_READY: &str = "{ type: command, options: { command: [sh, -c, 'sleep 1000; true', '{{data_dir}}'], \
    client: { adapter: [sh] } } }";

/// Runs the binary to its end.
pub(crate) fn tribunal(arguments: &[&str]) -> Output {
    command(arguments).output().unwrap()
}

fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tribunal"));
    command
        .args(arguments)
        .stdin(Stdio::null())
        .env_remove("TRIBUNAL_OUT");
    command
}

/// Everything that a process printed.
pub(crate) fn text_of(output: &Output) -> String {
    let text = [&output.stdout[..], &output.stderr[..]].concat();
    String::from_utf8_lossy(&text).into_owned()
}

/// Everything that a process printed, with one space between words, wherever it wrapped its lines.
pub(crate) fn unwrapped_text_of(output: &Output) -> String {
    Vec::from_iter(text_of(output).split_whitespace()).join(" ")
}

/// Checks the exit code and parts of the output.
#[track_caller]
pub(crate) fn assert_output(output: &Output, code: i32, parts: &[&str]) {
    let text = unwrapped_text_of(output);
    assert_eq!(output.status.code(), Some(code), "{text}");
    for part in parts {
        assert!(text.contains(part), "{part}: {text}");
    }
}

/// Makes an attempt with each of some growing limits, and returns the first final result, or else
/// the last one. An idle machine pays only for the first limit.
pub(crate) fn escalate<L, T>(
    limits: impl IntoIterator<Item = L>,
    mut attempt: impl FnMut(L) -> T,
    is_final: impl Fn(&T) -> bool,
) -> T {
    let mut last = None;
    for limit in limits {
        let result = attempt(limit);
        if is_final(&result) {
            return result;
        }
        last = Some(result);
    }
    last.unwrap()
}

/// Whether a run ended as it may on a busy machine: insufficient, or inconclusive because of a stall.
pub(crate) fn is_starved(output: &Output) -> bool {
    match output.status.code() {
        Some(2) => {
            let text = unwrapped_text_of(output);
            text.contains("stalled or was busy") || text.contains("stalls of this machine")
        }
        code => code == Some(3),
    }
}

/// Runs the suite that `suite` returns for a recovery limit, and checks the exit code and parts of
/// the output.
///
/// Only an outage lasts until the limit, so a passing run gets a generous one. A failing run starts
/// with a short one, which grows if a slow restart hides the expected outage. A pass is never retried.
#[track_caller]
pub(crate) fn assert_recovery_result(
    suite: impl Fn(&Run, &str) -> String,
    code: i32,
    parts: &[&str],
) {
    let limits: &[&str] = if code == 0 {
        &["30s"]
    } else {
        &["2s", "8s", "30s"]
    };
    let output = escalate(
        limits.iter().copied(),
        |limit| {
            let run = Run::new();
            run.run_yaml(&suite(&run, limit))
        },
        |output| {
            let text = unwrapped_text_of(output);
            let has_parts = parts.iter().all(|part| text.contains(part));
            output.status.success() || (output.status.code() == Some(code) && has_parts)
        },
    );
    assert_output(&output, code, parts);
}

/// A folder for one test's runs.
pub(crate) struct Run {
    folder: tempfile::TempDir,
}

impl Run {
    pub(crate) fn new() -> Self {
        Self {
            folder: tempfile::tempdir().unwrap(),
        }
    }

    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Where run directories go.
    pub(crate) fn out(&self) -> String {
        self.folder().join("runs").display().to_string()
    }

    /// The latest run of a suite.
    pub(crate) fn latest(&self, suite: &str) -> PathBuf {
        self.folder().join("runs").join(suite).join("latest")
    }

    /// The only run of a suite, linked as latest or not.
    pub(crate) fn only_run(&self, suite: &str) -> PathBuf {
        let entries = std::fs::read_dir(self.folder().join("runs").join(suite)).unwrap();
        let mut runs = entries
            .map(|entry| entry.unwrap().path())
            .filter(|path| !path.is_symlink());
        let run = runs.next().unwrap();
        assert_eq!(runs.next(), None);
        run
    }

    /// Bytes of history that the only run of a suite has written so far.
    pub(crate) fn recorded(&self, suite: &str) -> u64 {
        let folder = self.folder().join("runs").join(suite);
        let Ok(entries) = std::fs::read_dir(folder) else {
            return 0;
        };
        entries
            .filter_map(|entry| std::fs::metadata(entry.ok()?.path().join("history.jsonl")).ok())
            .map(|file| file.len())
            .max()
            .unwrap_or(0)
    }

    /// Waits until the history of the only run of a suite contains a text `count` times.
    pub(crate) fn wait_for_events(&self, suite: &str, text: &str, count: usize) {
        wait_until("the history exists", || self.recorded(suite) > 0);
        let file = self.only_run(suite).join("history.jsonl");
        wait_until(&format!("the history has {text}"), || {
            std::fs::read_to_string(&file)
                .is_ok_and(|history| history.matches(text).count() >= count)
        });
    }

    /// Writes `suite.yaml`, and returns its path.
    pub(crate) fn write_suite(&self, yaml: &str) -> String {
        let path = self.folder().join("suite.yaml");
        std::fs::write(&path, yaml).unwrap();
        path.display().to_string()
    }

    /// Writes a suite, and runs it as [`Self::until_evidence`] does.
    pub(crate) fn run_yaml(&self, yaml: &str) -> Output {
        self.until_evidence(&self.write_suite(yaml), &[])
    }

    /// Runs a suite into this folder. A busy machine may complete too few operations in a short run,
    /// so a run that [`is_starved`] is replaced by a longer one. Any other result is returned.
    pub(crate) fn until_evidence(&self, suite: &str, options: &[&str]) -> Output {
        self.lengthen_until(suite, options, |output| !is_starved(output))
    }

    /// Runs a suite into this folder, and again for longer until its result is final. Only
    /// [`Self::out`] is emptied in between, so files that a run must not inherit belong there.
    pub(crate) fn lengthen_until(
        &self,
        suite: &str,
        options: &[&str],
        is_final: impl Fn(&Output) -> bool,
    ) -> Output {
        let out = self.out();
        let attempt = |time: Option<&str>| {
            let mut arguments = [&["run", suite, "--out", &out], options].concat();
            if let Some(time) = time {
                // A command that was refused has created nothing.
                let _absent = std::fs::remove_dir_all(&out);
                // `--time` may be given only once.
                if let Some(index) = arguments.iter().position(|word| *word == "--time") {
                    arguments.drain(index..index + 2);
                }
                arguments.extend(["--time", time]);
            }
            tribunal(&arguments)
        };
        escalate(
            [None, Some("5s"), Some("15s"), Some("45s")],
            attempt,
            is_final,
        )
    }

    /// Starts the binary.
    pub(crate) fn start(&self, arguments: &[&str]) -> Child {
        command(arguments)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap()
    }
}

/// The command lines of all processes that have this test's folder in theirs.
pub(crate) fn processes_of(run: &Run) -> Vec<String> {
    processes(run).into_iter().map(|(_, line)| line).collect()
}

/// The nodes of this test's runs.
pub(crate) fn nodes_of(run: &Run) -> Vec<Pid> {
    let mut all = processes(run);
    all.retain(|(_, line)| line.contains(" node ") && line.contains(" --id "));
    all.into_iter().map(|(pid, _)| pid).collect()
}

pub(crate) fn processes(run: &Run) -> Vec<(Pid, String)> {
    let folder = run.folder().display().to_string();
    let entries = std::fs::read_dir("/proc").unwrap();
    let lines = entries.filter_map(|entry| {
        let entry = entry.ok()?;
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let line = std::fs::read(entry.path().join("cmdline")).ok()?;
        let line = String::from_utf8_lossy(&line).replace('\0', " ");
        Some((Pid::from_raw(pid), line))
    });
    lines.filter(|(_, line)| line.contains(&folder)).collect()
}

/// Waits until something is so; fails the test if it does not become so.
#[expect(
    clippy::disallowed_methods,
    reason = "a test watches another process from outside"
)]
pub(crate) fn wait_until(what: &str, mut so: impl FnMut() -> bool) {
    let step = Duration::from_millis(20);
    let mut waited = Duration::ZERO;
    while !so() {
        assert!(waited < PATIENCE, "waited in vain until {what}");
        std::thread::sleep(step);
        waited += step;
    }
}
