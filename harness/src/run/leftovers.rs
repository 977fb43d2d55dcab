//! Lists what a run sets up outside its own processes, so that it can be undone after a crash.
//!
//! While a run is active, its directory has a file `leftovers`. The first line names the
//! controller. Each further line describes a thing that neither the kernel nor the guard removes if
//! the controller is killed: a mount, a file in a system directory, a process of another user. It
//! is written before the thing is set up (`note`). The file is removed at the end of the run,
//! when everything was undone.
//!
//! So if the file exists and the controller is gone, the run was killed: [`find`] reads the file,
//! and [`undo`] performs its actions, the last first. An action does nothing if its thing is
//! already gone. The actions are a closed list ([`CleanupAction`]), so that a run directory from
//! elsewhere cannot execute a command. A copy of a list undoes nothing: its paths and processes
//! belong to another run, perhaps of another machine.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tribunal_results::run::RunDir;

use super::cluster::{OrphanProcess, hold, is_held, is_running, orphans, started};
use super::debts::{self, BrokenNode};

const FILE: &str = "leftovers";
const BYTES_MAX: u64 = 1 << 20;

/// An action that removes a leftover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "undo")]
pub enum CleanupAction {
    /// Kills a process, unless its id belongs to another one by now.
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

/// One thing that could outlive a run.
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
    /// The inode of the run directory, which tells the original list from a copy.
    #[serde(default)]
    inode: Option<u64>,
}

fn inode(directory: &Path) -> Option<u64> {
    fs::metadata(directory).ok().map(|metadata| metadata.ino())
}

/// The list of an active run. The run directory is locked until this is dropped.
#[derive(Debug)]
pub struct LeftoverRegister {
    file: PathBuf,
    _held: Option<File>,
}

impl LeftoverRegister {
    /// Makes the file. From now on the run counts as active.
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
        write_line(&path, &controller)?;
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

/// Notes a thing before it is set up.
///
/// # Errors
/// If the run is not active, or the file cannot be written: then the thing must not be set up.
pub fn note(dir: &RunDir, leftover: &Leftover) -> io::Result<()> {
    write_line(&dir.path().join(FILE), leftover)
}

fn write_line(path: &Path, line: &impl Serialize) -> io::Result<()> {
    let mut text = serde_json::to_string(line)?;
    text.push('\n');
    // A single write, so that a killed controller leaves complete lines.
    let mut file = OpenOptions::new().append(true).open(path)?;
    file.write_all(text.as_bytes())
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KilledRun {
    file: PathBuf,
    /// What it left, in the order in which things were set up.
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
    /// Nodes that killed runs broke by commands.
    pub broken: Vec<BrokenNode>,
}

impl LeftoverScan {
    pub const fn is_empty(&self) -> bool {
        self.runs.is_empty() && self.processes.is_empty() && self.broken.is_empty()
    }
}

/// Searches the runs below `out`, and this machine, for leftovers of killed runs.
pub fn find(out: &Path) -> LeftoverScan {
    let suites = directories(out).into_iter();
    let runs = suites.flat_map(|suite| directories(&suite));
    LeftoverScan {
        runs: runs
            .filter_map(|run| read_killed(&run.join(FILE)))
            .collect(),
        processes: orphans(),
        broken: debts::find(),
    }
}

/// The directories in a directory, without links such as `latest`.
pub(crate) fn directories(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut found: Vec<PathBuf> = entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
        .collect();
    found.sort();
    found
}

pub fn is_on(dir: &RunDir) -> bool {
    let file = dir.path().join(FILE);
    file.exists() && read_killed(&file).is_none()
}

/// Reads the list of a run; `None` if there is none, or its controller is alive.
fn read_killed(file: &Path) -> Option<KilledRun> {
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
    // Decides if directories cannot be locked.
    if controller.is_some_and(|of| is_running(of.controller, of.started)) {
        return None;
    }
    // Any other file of this name is the user's. A list is empty until its first line is written.
    if controller.is_none() && !(text.is_empty() && file.with_file_name("run.json").exists()) {
        return None;
    }
    let recorded = controller.and_then(|controller| controller.inode);
    let is_original = recorded.is_some() && recorded == file.parent().and_then(inode);
    let lines = lines.filter(|_| is_original);
    // Skips lines of other versions, and a last line that is incomplete.
    let left = lines.filter_map(|line| serde_json::from_str(line).ok());
    Some(KilledRun {
        file: file.to_owned(),
        left: left.collect(),
    })
}

/// Removes all leftovers, and returns what failed, which a run keeps in its list.
pub fn undo(found: &LeftoverScan) -> Vec<String> {
    let mut problems = Vec::new();
    for orphan in &found.processes {
        problems.extend(orphan.end().err());
    }
    for broken in &found.broken {
        problems.extend(broken.heal().err());
    }
    for run in &found.runs {
        let undone = run
            .left
            .iter()
            .rev()
            .map(|left| (left, left.undo.perform()));
        let failed = undone.filter_map(|(left, done)| Some((left, done.err()?)));
        let failed: Vec<String> = failed
            .map(|(left, why)| format!("{}: {why}", left.what))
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
    /// Does nothing if the thing is already gone.
    fn perform(&self) -> Result<(), String> {
        match self {
            Self::Kill { pid, started } => {
                let orphan = OrphanProcess::known(*pid, *started);
                orphan.map_or(Ok(()), |orphan| orphan.end())
            }
            Self::Unmount { path } => unmount(path),
            Self::Remove { path } => remove(path),
        }
    }
}

fn remove(path: &Path) -> Result<(), String> {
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

#[cfg(target_os = "linux")]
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

#[cfg(not(target_os = "linux"))]
fn unmount(path: &Path) -> Result<(), String> {
    Err(format!("unmount {} by hand", path.display()))
}

/// FUSE mounts belong to their user, who unmounts them by a setuid program.
#[cfg(target_os = "linux")]
fn unmount_as_user(path: &Path) -> Result<(), String> {
    let tried = ["fusermount3", "fusermount"].map(|program| {
        let output = std::process::Command::new(program)
            .arg("-uz")
            .arg(path)
            .output();
        output.is_ok_and(|output| output.status.success())
    });
    match tried.contains(&true) {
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
        let gone = ControllerProcess {
            controller: u32::MAX,
            started: 1,
            inode: inode(dir.path()),
        };
        let mut text = serde_json::to_string(&gone).unwrap();
        for each in left {
            text += &format!("\n{}", serde_json::to_string(each).unwrap());
        }
        fs::write(dir.path().join(FILE), text + "\n{\"cut").unwrap();
    }

    #[test]
    fn a_run_that_is_on_or_has_ended_left_nothing() {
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
    fn a_run_is_on_while_its_directory_is_held_whatever_number_its_controller_has() {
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
    fn what_a_killed_run_left_is_undone_the_last_first() {
        let out = tempfile::tempdir().unwrap();
        let dir = run(out.path(), "one");
        let folder = out.path().join("folder");
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("inside"), "").unwrap();
        let left = [file(folder.clone()), file(folder.join("inside"))];
        killed_run(&dir, &left);
        let mut found = find(out.path());
        found.processes.clear();
        found.broken.clear();
        assert_eq!(found.runs[0].left, left);
        assert_eq!(found.runs[0].dir(), dir.path());
        assert_eq!(undo(&found), Vec::<String>::new());
        assert!(!folder.exists());
        assert_eq!(find(out.path()).runs, []);
        assert_eq!(undo(&found).len(), 1, "only the register itself is missed");
    }

    #[test]
    fn a_run_of_which_something_is_left_is_found_again() {
        let out = tempfile::tempdir().unwrap();
        let dir = run(out.path(), "one");
        fs::write(out.path().join("file"), "").unwrap();
        killed_run(&dir, &[file(out.path().join("suite"))]);
        let mut found = find(out.path());
        found.processes.clear();
        found.broken.clear();
        let problems = undo(&found);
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
        let found = LeftoverScan {
            runs: find(out.path()).runs,
            ..LeftoverScan::default()
        };
        assert_eq!(undo(&found), Vec::<String>::new());
        assert!(precious.exists() && notes.exists());
    }

    #[test]
    fn lines_say_what_and_how_to_undo_it() {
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
