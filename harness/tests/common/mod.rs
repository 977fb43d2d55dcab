//! What tests of the binary share: a folder of their own, and a look at the processes in it.

mod expected;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

use nix::unistd::Pid;

pub(crate) use self::expected::{Expected, exit};

/// The longest that a test waits for something that must happen.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// The durations of the attempts at a run. The first is the suite's own.
const TIMES: [Option<&str>; 3] = [None, Some("12s"), Some("45s")];

/// A target whose nodes never listen. [`processes_of`] finds them by their data directory.
pub(crate) const NEVER_READY: &str = "{ type: command, options: { command: [sh, -c, 'sleep 1000; true', '{{data_dir}}'], \
    client: { adapter: [sh] } } }";

/// A `PATH` whose `python3` has only the standard library. Tests start thousands of interpreters, and the
/// shim of a version manager or the start-up hooks of packages can make each ten times as slow.
pub(crate) static PATH: LazyLock<String> = LazyLock::new(|| {
    let script = "import os, subprocess, sys
python = os.path.realpath(sys.executable)
home = sys.argv[1] + '/venv' + python.replace('/', '-')
if not os.path.exists(home + '/bin/python3'):
    subprocess.check_call([python, '-m', 'venv', '--without-pip', home])
print(home, end='')";
    let mut python = Command::new("python3");
    python.args(["-c", script, env!("CARGO_TARGET_TMPDIR")]);
    let output = python.output().expect("the tests need python3");
    assert_output(&output, 0, &[]);
    let home = String::from_utf8(output.stdout).unwrap();
    format!("{home}/bin:{}", std::env::var("PATH").unwrap())
});

/// Runs the binary to its end.
pub(crate) fn tribunal(arguments: &[&str]) -> Output {
    command(arguments).output().unwrap()
}

pub(crate) fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tribunal"));
    command
        .args(arguments)
        .stdin(Stdio::null())
        .env("PATH", &*PATH)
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

/// Runs the suite that `suite` returns for a recovery limit, and checks the exit code and parts of
/// the output.
///
/// Only an outage lasts until the limit, so a passing run gets a generous one. A failing run starts
/// with a short one, which grows if stalls of the machine leave the outage undecided.
#[track_caller]
pub(crate) fn assert_recovery_result(
    suite: impl Fn(&Run, &str) -> String,
    code: i32,
    parts: &[&str],
) {
    let run = Run::new();
    let limits = TIMES.into_iter().zip(["2s", "8s", "30s"]);
    exit(code, parts).check(run.folder(), limits, |(time, recovery)| {
        let yaml = suite(&run, if code == 0 { "30s" } else { recovery });
        run.run_for(time, &run.write_suite(&yaml), &[])
    });
}

/// A folder for one test's runs.
pub(crate) struct Run {
    folder: tempfile::TempDir,
    env: Vec<(&'static str, OsString)>,
}

impl Run {
    pub(crate) fn new() -> Self {
        Self {
            folder: tempfile::tempdir().unwrap(),
            env: Vec::new(),
        }
    }

    /// Sets an environment variable for [`Self::assert_run`].
    pub(crate) fn set_env(&mut self, name: &'static str, value: impl Into<OsString>) {
        self.env.push((name, value.into()));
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

    /// Writes a suite, and runs it as [`Self::assert_run`] does.
    #[track_caller]
    pub(crate) fn assert_yaml(&self, yaml: &str, expected: Expected<'_>) -> Output {
        self.assert_run(&self.write_suite(yaml), &[], expected)
    }

    /// Runs a suite into this folder, and checks the result with [`Expected::check`]. Only [`Self::out`] is
    /// emptied before a longer run, so files that it must not inherit belong there.
    #[track_caller]
    pub(crate) fn assert_run(
        &self,
        suite: &str,
        options: &[&str],
        expected: Expected<'_>,
    ) -> Output {
        expected.check(self.folder(), TIMES, |time| {
            self.run_for(time, suite, options)
        })
    }

    fn run_for(&self, time: Option<&str>, suite: &str, options: &[&str]) -> Output {
        let out = self.out();
        let mut arguments = [&["run", suite, "--out", &out], options].concat();
        if let Some(time) = time {
            self.remove_runs();
            // `--time` may be given only once.
            if let Some(index) = arguments.iter().position(|word| *word == "--time") {
                arguments.drain(index..index + 2);
            }
            arguments.extend(["--time", time]);
        }
        command(&arguments).envs(self.env.clone()).output().unwrap()
    }

    /// Like [`Self::assert_run`], for a search that first gets `time`.
    #[track_caller]
    pub(crate) fn assert_search(
        &self,
        suite: &str,
        time: &str,
        options: &[&str],
        expected: Expected<'_>,
    ) -> Output {
        expected.check(self.folder(), [time, "20s", "60s"], |time| {
            self.remove_runs();
            tribunal(
                &[
                    &["search", suite, "--for", time, "--out", &self.out()],
                    options,
                ]
                .concat(),
            )
        })
    }

    pub(crate) fn remove_runs(&self) {
        let _may_be_absent = std::fs::remove_dir_all(self.out());
    }

    /// Builds `interposed.c`, and returns the variable that loads it.
    pub(crate) fn interpose(&self) -> (&'static str, PathBuf) {
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/common/interposed.c");
        let library = self.folder().join("interposed.so");
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", source, "-ldl", "-o"]);
        assert_output(&compiler.arg(&library).output().unwrap(), 0, &[]);
        ("LD_PRELOAD", library)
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

/// A run of `shared_store.py` on one node, without faults.
pub(crate) fn shared_store_plan() -> serde_json::Value {
    let store = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/shared_store.py");
    serde_json::json!({
        "target": { "type": "command", "options": {
            "command": ["python3", "-S", store, "{{node.addr}}", "{{data_dir}}"],
            "client": { "adapter": ["python3", "-S", store], "operations": ["read", "write"] },
        } },
        "workload": "register", "nodes": 1, "clients": 2, "rate": 100, "nemesis": "none",
        "time": "2s", "timeout": "5s", "recovery": "10s", "ready": "30s",
    })
}
