//! Repeats a recorded run in the same machine, with the same input.
//!
//! The replay can be compared with the record, or paused at an instant to inspect the machine with
//! a shell.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Lines};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use tokio::sync::watch;
use tribunal_results::Nanos;
use tribunal_results::run::{DETERMINISTIC_MACHINE, RunDir, RunInfo};
use tribunal_targets::target::program;

use super::host::{EMULATOR, INTERRUPTED_KEY, PreparedMachine};
use crate::program::scratch::ScratchDirectory;
use crate::record;
use crate::record::data::CONSOLE;
use crate::run::context::status::StatusDisplay;
use crate::suite::plan::Plan;
use crate::vm::emulator::Emulator;
use crate::vm::image::ImageFiles;
use crate::vm::session::MachineSession;
use crate::vm::snapshot::MachineSnapshot;

/// A recorded run whose machine is available.
#[derive(Debug)]
pub(crate) struct DeterministicReplay {
    machine: PreparedMachine,
    plan: Plan,
    /// The plan, exactly as the machine received it.
    yaml: String,
    /// The time of the last node event before the first invocation.
    started: Nanos,
    /// Describes the recorded and the current emulator if they differ, since the history may then
    /// differ too.
    pub(crate) other_emulator: Option<String>,
}

impl DeterministicReplay {
    /// Finds the cached machine of a recorded run, and prepares it for a replay.
    pub(crate) async fn from_recorded_run(
        dir: &RunDir,
        plan: &Plan,
        info: &RunInfo,
        status: &StatusDisplay,
    ) -> anyhow::Result<Self> {
        let key = info.machine.get(DETERMINISTIC_MACHINE);
        let key = key.context("run.json does not record which machine this run used")?;
        let emulator = Emulator::find()?;
        let version = Some(&emulator.version);
        let recorded = info
            .machine
            .get(EMULATOR)
            .filter(|recorded| Some(*recorded) != version);
        let difference = recorded.map(|recorded| {
            format!(
                "the run used {recorded}, but this host has {}",
                emulator.version
            )
        });
        let Some(snapshot) = MachineSnapshot::find_cached(key)? else {
            bail!(
                "the machine of this run ({key}) is no longer cached{}. If the programs are unchanged, \
                 this command rebuilds it and gives the same history:\n  {}\nTo repeat the same faults in another machine, \
                 give a count: --times 10",
                difference
                    .map(|difference| format!("; {difference}"))
                    .unwrap_or_default(),
                info.reproduce
            );
        };
        let machine_type = snapshot.metadata.machine_type();
        if !emulator.has_machine_type(machine_type) {
            bail!(
                "this run needs the machine type {machine_type}, which the installed QEMU lacks: the run used {}, but this \
                 host has {}. Install a QEMU version that supports it, or repeat the same faults in another \
                 machine with --times 10",
                snapshot.metadata.emulator,
                emulator.version
            );
        }
        if let Some(difference) = &difference {
            note!("the history may differ: {difference}");
        }
        let history = record::history(&dir.history())?.history;
        let first_invocation = history.calls().first().map_or(0, |call| call.invoked.time);
        let started = history.node_events().iter().map(|(time, _)| *time);
        Ok(Self {
            machine: PreparedMachine::start_nodes(emulator, snapshot, plan, status).await?,
            plan: plan.clone(),
            yaml: std::fs::read_to_string(dir.plan()).context("cannot read the plan")?,
            started: started
                .filter(|time| *time < first_invocation)
                .max()
                .unwrap_or(0),
            other_emulator: difference,
        })
    }

    pub(crate) async fn replay_into(
        &self,
        into: &RunDir,
        stop: &mut watch::Receiver<bool>,
        status: &StatusDisplay,
    ) -> anyhow::Result<()> {
        let console = into.path().join(CONSOLE);
        let mut session = self.start_session(Nanos::MAX, &console, status).await?;
        session
            .wait_for_exit(stop, |line| status.relay_line(line))
            .await?;
        session.extract_files(into.path())
    }

    async fn start_session(
        &self,
        until: Nanos,
        console: &Path,
        status: &StatusDisplay,
    ) -> anyhow::Result<MachineSession> {
        if until <= self.started {
            return self.machine.replay_startup_until(until, console).await;
        }
        let yaml = self.yaml.clone();
        self.machine
            .start_run(&self.plan, yaml, until, console, status)
            .await
    }
}

/// Whether the user stopped the run, at an instant that a replay cannot repeat.
pub(crate) fn was_interrupted(info: &RunInfo) -> bool {
    info.machine.contains_key(INTERRUPTED_KEY)
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum HistoryComparison {
    /// The histories have the same bytes, and this many events.
    Identical(u64),
    /// The histories diverge at this event, counted from 1. A line is `None` if its history has
    /// ended.
    Parted {
        event: u64,
        lines: [Option<String>; 2],
    },
}

pub(crate) fn compare_histories(first: &Path, other: &Path) -> anyhow::Result<HistoryComparison> {
    let lines = |path: &Path| -> anyhow::Result<Lines<BufReader<File>>> {
        let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
        Ok(BufReader::new(file).lines())
    };
    let (mut first, mut other) = (lines(first)?, lines(other)?);
    // The first line is the header.
    for event in 0.. {
        match [first.next().transpose()?, other.next().transpose()?] {
            [None, None] => return Ok(HistoryComparison::Identical(u64::saturating_sub(event, 1))),
            [a, b] if a == b => {}
            lines => return Ok(HistoryComparison::Parted { event, lines }),
        }
    }
    unreachable!("the unbounded loop must return once either history file has ended")
}

/// Programs that the shell in a machine offers, if this host has them.
const DEFAULT_TOOLS: &[&str] = &[
    "awk", "bash", "busybox", "cat", "cp", "cut", "date", "df", "diff", "du", "echo", "env",
    "find", "grep", "head", "hexdump", "id", "kill", "less", "ls", "lsof", "mount", "nsenter",
    "od", "ps", "pstree", "readlink", "sed", "setsid", "sleep", "timeout", "sh", "sort", "ss",
    "stat", "strings", "stty", "tail", "top", "tr", "uniq", "wc", "xargs", "xxd",
];
const TERMINFO_DIRS: [&str; 3] = ["/etc/terminfo", "/lib/terminfo", "/usr/share/terminfo"];
const SHELL_SCRIPT: &str = include_str!("shell.sh");

/// A recorded run that was replayed up to an instant, where its machine is paused.
#[derive(Debug)]
pub(crate) struct InspectionSession {
    session: MachineSession,
    /// Holds the output of the machine's console.
    folder: ScratchDirectory,
}

impl InspectionSession {
    /// Replays a run up to an instant. Returns `None` if the run ends earlier.
    pub(crate) async fn replay_until(
        replay: &DeterministicReplay,
        until: Nanos,
        status: &StatusDisplay,
    ) -> anyhow::Result<Option<Self>> {
        let folder = ScratchDirectory::new("console")?;
        let console = folder.path().join(CONSOLE);
        let mut session = replay.start_session(until, &console, status).await?;
        let is_paused = session.wait_until_paused().await?;
        Ok(is_paused.then_some(Self { session, folder }))
    }

    /// Opens a shell in the machine, until the user leaves it. `size` is the terminal's, in rows
    /// and columns, if there is one.
    pub(crate) async fn open_shell(
        mut self,
        tools: &ImageFiles,
        size: Option<(u16, u16)>,
    ) -> anyhow::Result<()> {
        let mut script = "#!/bin/sh\n".to_owned();
        let mut export = |name: &str, value: &str| {
            let value = tribunal_results::run::quoted(value);
            let _never_fails = writeln!(script, "export {name}={value}");
        };
        for name in ["PATH", "TERM"] {
            export(name, &std::env::var(name).unwrap_or_default());
        }
        export("HOME", "/root");
        export("LANG", "C.UTF-8");
        if let Some((rows, columns)) = size {
            export("ROWS", &rows.to_string());
            export("COLS", &columns.to_string());
        }
        script.push_str(SHELL_SCRIPT);
        self.session.open_shell(&script, tools).await?;
        let console = std::fs::read(self.folder.path().join(CONSOLE))?;
        let console = String::from_utf8_lossy(&console);
        match console
            .lines()
            .find_map(|line| line.strip_prefix("error: "))
        {
            Some(error) => bail!("cannot open a shell in the machine: {}", error.trim()),
            None => Ok(()),
        }
    }
}

/// Collects this host's default shell tools, and `extra_tools`, which are names on `PATH` or paths.
/// A directory is added with its contents.
pub(crate) fn collect_shell_tools(extra_tools: &[String]) -> anyhow::Result<ImageFiles> {
    let mut files = ImageFiles::default();
    let defaults = DEFAULT_TOOLS
        .iter()
        .filter_map(|name| program::find(name).ok());
    let terminal = std::env::var("TERM").unwrap_or_default();
    let terminals = TERMINFO_DIRS.iter().map(|folder| {
        let letter = terminal.chars().take(1).collect::<String>();
        Path::new(folder).join(letter).join(&terminal)
    });
    // Scripts expect the shell at this path.
    let shell = PathBuf::from("/bin/sh");
    for path in defaults
        .chain([shell])
        .chain(terminals.filter(|path| path.is_file()))
    {
        files.add_path(&path)?;
    }
    for name in extra_tools {
        let path = match name.contains('/') {
            true => PathBuf::from(name),
            false => program::find(name).map_err(anyhow::Error::msg)?,
        };
        let path = std::path::absolute(path)?;
        files
            .add_recursively(&path)
            .with_context(|| format!("cannot add {name} to the machine"))?;
        // Some programs, such as gdb, need their data files in `/usr/share`.
        let shared = Path::new("/usr/share").join(name);
        if shared.is_dir() {
            files.add_recursively(&shared)?;
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_event_that_differs_is_named_with_both_lines() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).unwrap();
            path
        };
        let original = write("whole", "header\na\nb\n");
        assert_eq!(
            compare_histories(&original, &original).unwrap(),
            HistoryComparison::Identical(2)
        );
        let parted = |event, lines: [Option<&str>; 2]| HistoryComparison::Parted {
            event,
            lines: lines.map(|line| line.map(str::to_owned)),
        };
        let other = write("other", "header\na\nc\n");
        let differ = parted(2, [Some("b"), Some("c")]);
        assert_eq!(compare_histories(&original, &other).unwrap(), differ);
        let short = write("short", "header\na\n");
        assert_eq!(
            compare_histories(&original, &short).unwrap(),
            parted(2, [Some("b"), None])
        );
    }
}
