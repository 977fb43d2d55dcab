//! Finds and removes what killed runs have left behind.
//!
//! While a run is active, its directory has a file `leftovers`, which identifies the controller. If the
//! file exists and the controller is gone, the run was killed. [`find`] lists such runs, the processes
//! that have outlived their controller, and the faults that were never healed. [`undo`] removes them.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tribunal_results::run::RunDir;

use crate::cluster::pending_heals::{self, BrokenNode};
use crate::cluster::{OrphanProcess, hold, is_held, is_running, orphans, started};

const FILE: &str = "leftovers";
const BYTES_MAX: u64 = 1 << 20;

/// The content of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ControllerProcess {
    #[serde(rename = "controller")]
    pid: u32,
    started: u64,
}

/// The `leftovers` file of an active run. The run directory is locked until this is dropped.
#[derive(Debug)]
pub struct LeftoverRegister {
    file: PathBuf,
    _directory_lock: Option<File>,
}

impl LeftoverRegister {
    /// Marks the run as active: locks its directory, and writes this process's id and start time to the
    /// `leftovers` file.
    pub fn begin(dir: &RunDir) -> io::Result<Self> {
        let path = dir.path().join(FILE);
        let directory_lock = hold(dir.path());
        let mut file = File::create_new(&path)?;
        let pid = std::process::id();
        let controller = ControllerProcess {
            pid,
            started: started(pid).unwrap_or_default(),
        };
        file.write_all(format!("{}\n", serde_json::to_string(&controller)?).as_bytes())?;
        Ok(Self {
            file: path,
            _directory_lock: directory_lock,
        })
    }

    /// Removes the file, when the run has ended and everything was undone.
    pub fn end(self) -> io::Result<()> {
        fs::remove_file(self.file)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KilledRun {
    file: PathBuf,
}

impl KilledRun {
    pub fn dir(&self) -> &Path {
        self.file.parent().unwrap_or(&self.file)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeftoverScan {
    /// Killed runs below the searched directory.
    pub runs: Vec<KilledRun>,
    /// Processes of any run whose controller is gone.
    pub processes: Vec<OrphanProcess>,
    /// Nodes on which a killed run injected a fault with a suite's command, and did not heal it.
    pub broken: Vec<BrokenNode>,
}

impl LeftoverScan {
    pub const fn is_empty(&self) -> bool {
        self.runs.is_empty() && self.processes.is_empty() && self.broken.is_empty()
    }
}

/// Searches the runs below `out`, and this machine, for leftovers of killed runs.
pub fn find(out: &Path) -> LeftoverScan {
    let suites = list_subdirectories(out).into_iter();
    let runs = suites.flat_map(|suite| list_subdirectories(&suite));
    LeftoverScan {
        runs: runs
            .filter_map(|run| read_killed_run(&run.join(FILE)))
            .collect(),
        processes: orphans(),
        broken: pending_heals::find_abandoned(),
    }
}

/// The directories in a directory, without links such as `latest`.
pub(crate) fn list_subdirectories(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
        .collect();
    paths.sort();
    paths
}

/// Whether the run in this directory is still active.
pub fn is_on(dir: &RunDir) -> bool {
    let file = dir.path().join(FILE);
    file.exists() && read_killed_run(&file).is_none()
}

/// Reads a run's `leftovers` file; `None` if there is none, or the run's controller is still alive.
fn read_killed_run(file: &Path) -> Option<KilledRun> {
    // A live controller holds a lock on its run directory.
    if file.parent().and_then(is_held) == Some(true) {
        return None;
    }
    if fs::metadata(file).ok()?.len() > BYTES_MAX {
        return None;
    }
    let text = fs::read_to_string(file).ok()?;
    let controller: Option<ControllerProcess> = text
        .lines()
        .next()
        .and_then(|line| serde_json::from_str(line).ok());
    let was_killed = match controller {
        // Some file systems cannot lock directories, so the process itself is checked, too.
        Some(process) => !is_running(process.pid, process.started),
        // A file without a valid first line is treated as the user's own, unless it is an empty file
        // in a run directory: the controller was then killed before it wrote the first line.
        None => text.is_empty() && file.with_file_name("run.json").exists(),
    };
    was_killed.then(|| KilledRun {
        file: file.to_owned(),
    })
}

/// Cleans up after killed runs: ends their processes, heals their faults, and removes their `leftovers`
/// files. Returns the errors.
pub fn undo(scan: &LeftoverScan) -> Vec<String> {
    let mut problems = Vec::new();
    for orphan in &scan.processes {
        problems.extend(orphan.end().err());
    }
    for broken in &scan.broken {
        problems.extend(broken.heal().err());
    }
    for run in &scan.runs {
        if let Err(error) = fs::remove_file(&run.file) {
            problems.push(format!("cannot remove {}: {error}", run.file.display()));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(out: &Path, name: &str) -> RunDir {
        let path = out.join("suite").join(name);
        fs::create_dir_all(&path).unwrap();
        RunDir::at(path)
    }

    /// Writes the file of a run whose controller is gone.
    fn killed_run(dir: &RunDir) {
        let exited = r#"{"controller":4294967295,"started":1,"inode":7}"#;
        fs::write(dir.path().join(FILE), exited).unwrap();
    }

    #[test]
    fn an_active_or_finished_run_has_no_leftovers() {
        let out = tempfile::tempdir().unwrap();
        let dir = run(out.path(), "one");
        let register = LeftoverRegister::begin(&dir).unwrap();
        assert_eq!(find(out.path()).runs, []);
        register.end().unwrap();
        assert_eq!(find(out.path()).runs, []);
        assert!(!dir.path().join(FILE).exists());
    }

    #[test]
    fn a_run_is_active_while_its_directory_is_locked() {
        let out = tempfile::tempdir().unwrap();
        let dir = run(out.path(), "one");
        let held = hold(dir.path()).unwrap();
        killed_run(&dir);
        assert_eq!(find(out.path()).runs, []);
        assert!(is_on(&dir));
        drop(held);
        assert_eq!(find(out.path()).runs.len(), 1);
    }

    #[test]
    fn the_file_of_a_killed_run_is_removed_and_a_file_of_the_user_stays() {
        let out = tempfile::tempdir().unwrap();
        let dir = run(out.path(), "one");
        killed_run(&dir);
        let notes = run(out.path(), "recipes").path().join(FILE);
        fs::write(&notes, "soup").unwrap();
        let scan = LeftoverScan {
            runs: find(out.path()).runs,
            ..LeftoverScan::default()
        };
        assert_eq!(scan.runs[0].dir(), dir.path());
        assert_eq!(undo(&scan), Vec::<String>::new());
        assert_eq!(find(out.path()).runs, []);
        assert!(notes.exists());
        assert_eq!(undo(&scan).len(), 1, "a failed removal is reported");
    }
}
