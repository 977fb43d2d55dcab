//! Lists what a run sets up outside its own processes, so that it can be undone after a crash.
//!
//! While a run is active, its directory has a file `leftovers`. The first line identifies the
//! controller. Each further line describes a resource that neither the kernel nor the guard removes
//! if the controller is killed: a mount, a file in a system directory, a process of another user.
//! `note` writes the line before the resource is created. The file is removed at the end of the
//! run, after everything has been undone.
//!
//! So if the file exists and the controller is gone, the run was killed: [`find`] reads the file,
//! and [`undo`] executes its actions in reverse order. Actions are idempotent. They form a closed
//! list ([`CleanupAction`]), so that an untrusted run directory cannot execute a command. A copied
//! file undoes nothing: its paths and processes belong to another run, perhaps on another machine.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tribunal_results::run::RunDir;

use crate::cluster::pending_heals::{self, BrokenNode};
use crate::cluster::{OrphanProcess, hold, is_held, is_running, orphans, started};

const FILE: &str = "leftovers";
const BYTES_MAX: u64 = 1 << 20;

/// An action that removes a leftover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "undo")]
pub enum CleanupAction {
    /// Kills a process, unless its process id has since been reused.
    Kill {
        pid: u32,
        /// When it was started, in clock ticks since boot (`/proc/pid/stat`, field 22).
        started: u64,
    },
    /// Unmounts a file system, even if it is busy.
    Unmount { path: PathBuf },
    /// Removes a file or an empty directory.
    Remove { path: PathBuf },
}

/// A resource that could outlive a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leftover {
    pub what: String,
    #[serde(flatten)]
    pub undo: CleanupAction,
}

/// The first line of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ControllerProcess {
    controller: u32,
    started: u64,
    /// The inode of the run directory, which distinguishes the original file from a copy.
    #[serde(default)]
    inode: Option<u64>,
}

fn inode(directory: &Path) -> Option<u64> {
    fs::metadata(directory).ok().map(|metadata| metadata.ino())
}

/// The `leftovers` file of an active run. The run directory is locked until this is dropped.
#[derive(Debug)]
pub struct LeftoverRegister {
    file: PathBuf,
    _held: Option<File>,
}

impl LeftoverRegister {
    /// Creates the file. From now on the run counts as active.
    pub fn begin(dir: &RunDir) -> io::Result<Self> {
        let path = dir.path().join(FILE);
        let held = hold(dir.path());
        File::create_new(&path)?;
        let pid = std::process::id();
        let controller = ControllerProcess {
            controller: pid,
            started: started(pid).unwrap_or_default(),
            inode: inode(dir.path()),
        };
        append_json_line(&path, &controller)?;
        Ok(Self {
            file: path,
            _held: held,
        })
    }

    /// Removes the file, when the run has ended and everything was undone.
    pub fn end(self) -> io::Result<()> {
        fs::remove_file(self.file)
    }
}

/// Records a resource before it is created.
///
/// # Errors
/// If the run is not active, or the file cannot be written. The resource must then not be created.
pub fn note(dir: &RunDir, leftover: &Leftover) -> io::Result<()> {
    append_json_line(&dir.path().join(FILE), leftover)
}

fn append_json_line(path: &Path, line: &impl Serialize) -> io::Result<()> {
    let mut text = serde_json::to_string(line)?;
    text.push('\n');
    // A single write, so that a killed controller leaves complete lines.
    let mut file = OpenOptions::new().append(true).open(path)?;
    file.write_all(text.as_bytes())
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KilledRun {
    file: PathBuf,
    /// Its leftovers, in the order in which they were created.
    pub left: Vec<Leftover>,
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
    if file.parent().and_then(is_held) == Some(true) {
        return None;
    }
    let length = fs::metadata(file).ok()?.len();
    let text = match length {
        0..=BYTES_MAX => fs::read_to_string(file).ok()?,
        _ => return None,
    };
    let mut lines = text.lines();
    let controller: Option<ControllerProcess> = lines
        .next()
        .and_then(|line| serde_json::from_str(line).ok());
    // The fallback for file systems on which directories cannot be locked.
    if controller.is_some_and(|process| is_running(process.controller, process.started)) {
        return None;
    }
    // A file without a valid first line is treated as the user's own, unless it is an empty file in
    // a run directory: the controller was then killed before it wrote the first line.
    if controller.is_none() && !(text.is_empty() && file.with_file_name("run.json").exists()) {
        return None;
    }
    let recorded = controller.and_then(|controller| controller.inode);
    let is_original = recorded.is_some() && recorded == file.parent().and_then(inode);
    let lines = lines.filter(|_| is_original);
    // Skip lines that do not parse: those written by other Tribunal versions, and an incomplete
    // last line.
    let left = lines.filter_map(|line| serde_json::from_str(line).ok());
    Some(KilledRun {
        file: file.to_owned(),
        left: left.collect(),
    })
}

/// Removes all leftovers, and returns the errors. If one of a run's clean-up actions fails, its
/// `leftovers` file is kept for another attempt.
pub fn undo(scan: &LeftoverScan) -> Vec<String> {
    let mut problems = Vec::new();
    for orphan in &scan.processes {
        problems.extend(orphan.end().err());
    }
    for broken in &scan.broken {
        problems.extend(broken.heal().err());
    }
    for run in &scan.runs {
        let undone = run
            .left
            .iter()
            .rev()
            .map(|left| (left, left.undo.execute()));
        let failed = undone.filter_map(|(left, result)| Some((left, result.err()?)));
        let failed: Vec<String> = failed
            .map(|(left, reason)| format!("{}: {reason}", left.what))
            .collect();
        if failed.is_empty()
            && let Err(e) = fs::remove_file(&run.file)
        {
            problems.push(format!("cannot remove {}: {e}", run.file.display()));
        }
        problems.extend(failed);
    }
    problems
}

impl CleanupAction {
    /// Does nothing if the resource is already gone.
    fn execute(&self) -> Result<(), String> {
        match self {
            Self::Kill { pid, started } => {
                let orphan = OrphanProcess::known(*pid, *started);
                orphan.map_or(Ok(()), |orphan| orphan.end())
            }
            Self::Unmount { path } => unmount(path),
            Self::Remove { path } => remove_if_present(path),
        }
    }
}

fn remove_if_present(path: &Path) -> Result<(), String> {
    let removed = match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_dir() => fs::remove_dir(path),
        Ok(_) => fs::remove_file(path),
        Err(e) => Err(e),
    };
    match removed {
        Err(e) if e.kind() != io::ErrorKind::NotFound => {
            Err(format!("cannot remove {}: {e}", path.display()))
        }
        _ => Ok(()),
    }
}

fn unmount(path: &Path) -> Result<(), String> {
    use nix::errno::Errno;
    use nix::mount::{MntFlags, umount2};
    match umount2(path, MntFlags::MNT_DETACH) {
        // It is not mounted, or does not exist.
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        Err(Errno::EPERM) => unmount_as_user(path),
        Err(e) => Err(format!("cannot unmount {}: {e}", path.display())),
    }
}

/// Unmounts a user's FUSE mount through the setuid helper.
fn unmount_as_user(path: &Path) -> Result<(), String> {
    let results = ["fusermount3", "fusermount"].map(|program| {
        let output = std::process::Command::new(program)
            .arg("-uz")
            .arg(path)
            .output();
        output.is_ok_and(|output| output.status.success())
    });
    match results.contains(&true) {
        true => Ok(()),
        false => Err(format!("run `umount -l {}` as root", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(out: &Path, name: &str) -> RunDir {
        let path = out.join("suite").join(name);
        fs::create_dir_all(&path).unwrap();
        RunDir::at(path)
    }

    fn file(path: PathBuf) -> Leftover {
        Leftover {
            what: "a file".into(),
            undo: CleanupAction::Remove { path },
        }
    }

    /// Writes the list of a run whose controller is gone.
    fn killed_run(dir: &RunDir, left: &[Leftover]) {
        let exited = ControllerProcess {
            controller: u32::MAX,
            started: 1,
            inode: inode(dir.path()),
        };
        let mut text = serde_json::to_string(&exited).unwrap();
        for leftover in left {
            text += &format!("\n{}", serde_json::to_string(leftover).unwrap());
        }
        fs::write(dir.path().join(FILE), text + "\n{\"cut").unwrap();
    }

    #[test]
    fn an_active_or_finished_run_has_no_leftovers() {
        let out = tempfile::tempdir().unwrap();
        let dir = run(out.path(), "one");
        let register = LeftoverRegister::begin(&dir).unwrap();
        note(&dir, &file(out.path().join("x"))).unwrap();
        assert_eq!(find(out.path()).runs, []);
        register.end().unwrap();
        assert_eq!(find(out.path()).runs, []);
        assert!(!dir.path().join(FILE).exists());
        assert!(note(&dir, &file("x".into())).is_err(), "the run is not on");
    }

    #[test]
    fn a_run_is_active_while_its_directory_is_locked() {
        let out = tempfile::tempdir().unwrap();
        let dir = run(out.path(), "one");
        let held = hold(dir.path()).unwrap();
        killed_run(&dir, &[]);
        assert_eq!(find(out.path()).runs, []);
        assert!(is_on(&dir));
        drop(held);
        assert_eq!(find(out.path()).runs.len(), 1);
    }

    #[test]
    fn leftovers_are_undone_in_reverse_order() {
        let out = tempfile::tempdir().unwrap();
        let dir = run(out.path(), "one");
        let folder = out.path().join("folder");
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("inside"), "").unwrap();
        let left = [file(folder.clone()), file(folder.join("inside"))];
        killed_run(&dir, &left);
        let mut scan = find(out.path());
        scan.processes.clear();
        scan.broken.clear();
        assert_eq!(scan.runs[0].left, left);
        assert_eq!(scan.runs[0].dir(), dir.path());
        assert_eq!(undo(&scan), Vec::<String>::new());
        assert!(!folder.exists());
        assert_eq!(find(out.path()).runs, []);
        assert_eq!(undo(&scan).len(), 1, "only the register itself is missed");
    }

    #[test]
    fn a_run_whose_cleanup_failed_is_found_again() {
        let out = tempfile::tempdir().unwrap();
        let dir = run(out.path(), "one");
        fs::write(out.path().join("file"), "").unwrap();
        killed_run(&dir, &[file(out.path().join("suite"))]);
        let mut scan = find(out.path());
        scan.processes.clear();
        scan.broken.clear();
        let problems = undo(&scan);
        assert!(
            problems[0].starts_with("a file: cannot remove"),
            "{problems:?}"
        );
        assert_eq!(find(out.path()).runs.len(), 1);
    }

    #[test]
    fn a_copied_list_and_a_file_of_the_user_remove_nothing() {
        let (out, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let precious = out.path().join("precious");
        fs::write(&precious, "").unwrap();
        let original = run(elsewhere.path(), "one");
        killed_run(&original, &[file(precious.clone())]);
        let copy = run(out.path(), "copy").path().join(FILE);
        fs::copy(original.path().join(FILE), copy).unwrap();
        let notes = run(out.path(), "recipes").path().join(FILE);
        fs::write(&notes, "soup").unwrap();
        let scan = LeftoverScan {
            runs: find(out.path()).runs,
            ..LeftoverScan::default()
        };
        assert_eq!(undo(&scan), Vec::<String>::new());
        assert!(precious.exists() && notes.exists());
    }

    #[test]
    fn a_line_has_a_description_and_a_known_action() {
        let left = Leftover {
            what: "a mount".into(),
            undo: CleanupAction::Unmount { path: "/x".into() },
        };
        let line = r#"{"what":"a mount","undo":"unmount","path":"/x"}"#;
        assert_eq!(serde_json::to_string(&left).unwrap(), line);
        let unknown = r#"{"what":"all","undo":"run","command":"rm"}"#;
        assert!(serde_json::from_str::<Leftover>(unknown).is_err());
    }
}
