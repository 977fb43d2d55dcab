//! Temporary files and directories, which are removed however this process ends.
//!
//! The *sweeper* is a small process that starts with the first of them. It learns each path through a pipe
//! before the path is created, and removes the remaining ones when the pipe closes.
//!
//! Each message is `+PATH` or `-PATH`, and ends with a NUL byte. An empty message ends the list.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead, Write as _};
use std::ops::Deref;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, OnceLock};

use nix::sys::signal::SigSet;

use super::lock;

/// The mode of a file that may be renamed to a result. The umask applies.
pub(crate) const SHARED: u32 = 0o666;
/// The mode of a file that may contain secrets.
pub(crate) const PRIVATE: u32 = 0o600;

/// The children of a killed process may write for a moment longer. So the sweeper goes on until it has
/// found nothing in this many rounds.
const CLEAN_ROUNDS: usize = 25;
const ROUNDS_MAX: usize = 500;
const PAUSE_MS: u16 = 20;

/// The `tribunal` program, and the sweeper once it runs.
static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
static SWEEPER: Mutex<Option<Child>> = Mutex::new(None);

/// The parts of a temporary name before and after its random characters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TemporaryName<'a> {
    pub(crate) prefix: &'a str,
    pub(crate) suffix: &'a str,
}

impl<'a> TemporaryName<'a> {
    pub(crate) const HIDDEN: Self = Self::starting_with(".tmp");
    pub(crate) const RANDOM_LENGTH: usize = 6;

    pub(crate) const fn starting_with(prefix: &'a str) -> Self {
        Self { prefix, suffix: "" }
    }
}

/// The absolute path of a file, link or directory that is removed when this is dropped.
#[derive(Debug)]
pub(crate) struct TemporaryPath {
    path: PathBuf,
    is_kept: bool,
}

impl TemporaryPath {
    /// Creates an empty file, with the mode [`SHARED`] or [`PRIVATE`].
    pub(crate) fn create_file(
        folder: &Path,
        name: TemporaryName<'_>,
        mode: u32,
    ) -> io::Result<(File, Self)> {
        let mut options = File::options();
        options.write(true).create_new(true).mode(mode);
        Self::create_with(folder, name, |path| options.open(path))
    }

    /// Creates a directory to which only its owner has access.
    pub(crate) fn create_directory(folder: &Path, name: TemporaryName<'_>) -> io::Result<Self> {
        let create = |path: &Path| DirBuilder::new().mode(0o700).create(path);
        Ok(Self::create_with(folder, name, create)?.1)
    }

    /// Calls `create` with an unused path. It must fail if that exists.
    pub(crate) fn create_with<T>(
        folder: &Path,
        name: TemporaryName<'_>,
        create: impl Fn(&Path) -> io::Result<T>,
    ) -> io::Result<(T, Self)> {
        let announce_and_create = |path: &Path| {
            send_path(b'+', path);
            create(path).inspect_err(|_| send_path(b'-', path))
        };
        let (created, path) = tempfile::Builder::new()
            .prefix(name.prefix)
            .suffix(name.suffix)
            .rand_bytes(TemporaryName::RANDOM_LENGTH)
            .disable_cleanup(true)
            .make_in(std::path::absolute(folder.join("."))?, announce_and_create)?
            .into_parts();
        let temporary = Self {
            path: path.to_path_buf(),
            is_kept: false,
        };
        Ok((created, temporary))
    }

    /// Atomically replaces `target`, which must be on the same file system.
    pub(crate) fn rename(self, target: &Path) -> io::Result<()> {
        fs::rename(&self.path, target)
    }

    /// Makes it permanent under its current name.
    pub(crate) fn keep(mut self) -> PathBuf {
        self.is_kept = true;
        self.path.clone()
    }
}

impl Deref for TemporaryPath {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.path
    }
}

impl Drop for TemporaryPath {
    fn drop(&mut self) {
        if !self.is_kept {
            remove_path(&self.path);
        }
        // Otherwise a process still writes to it, and the sweeper tries again.
        if self.is_kept || self.path.symlink_metadata().is_err() {
            send_path(b'-', &self.path);
        }
    }
}

/// Returns whether the path existed. No symbolic link is followed.
fn remove_path(path: &Path) -> bool {
    let Ok(metadata) = path.symlink_metadata() else {
        return false;
    };
    let _may_fail = if metadata.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    true
}

/// Lets this process start `program`, which is `tribunal`, as its sweeper. Only the first call counts.
pub(crate) fn enable_sweeper(program: PathBuf) {
    PROGRAM.get_or_init(|| program);
}

/// Ends the sweeper and waits for it, since a container may have no process that reaps orphans.
pub(crate) fn dismiss_sweeper() {
    if let Some(mut sweeper) = lock(&SWEEPER).take() {
        send_message(&sweeper, b"\0");
        let _exited = sweeper.wait();
    }
}

/// Work goes on without a sweeper, since only a kill would then leave files behind.
fn send_path(sign: u8, path: &Path) {
    let mut sweeper = lock(&SWEEPER);
    if sweeper.is_none() {
        *sweeper = PROGRAM
            .get()
            .and_then(|program| spawn_sweeper(program).ok());
    }
    if let Some(sweeper) = &*sweeper {
        send_message(
            sweeper,
            &[&[sign], path.as_os_str().as_bytes(), b"\0"].concat(),
        );
    }
}

fn send_message(sweeper: &Child, message: &[u8]) {
    if let Some(mut pipe) = sweeper.stdin.as_ref() {
        let _may_have_exited = pipe.write_all(message);
    }
}

fn spawn_sweeper(program: &Path) -> io::Result<Child> {
    let mut command = Command::new(program);
    // A guard kills the processes that have inherited its mark.
    let names = std::env::vars_os().map(|(name, _)| name);
    for mark in names.filter(|name| name.as_bytes().starts_with(b"TRIBUNAL_")) {
        command.env_remove(mark);
    }
    command
        .arg("sweep")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // It must survive a signal to the process group of its parent.
        .process_group(0)
        .spawn()
}

/// Runs the sweeper: `tribunal sweep`.
pub(crate) fn run_sweeper() {
    // A service manager sends its SIGTERM to every process.
    let _unblocked_at_worst = SigSet::all().thread_block();
    let paths = read_paths(io::stdin().lock());
    let mut clean_rounds = 0;
    for _ in (0..ROUNDS_MAX).take_while(|_| !paths.is_empty()) {
        let found = paths.iter().filter(|path| remove_path(path)).count();
        clean_rounds = if found == 0 { clean_rounds + 1 } else { 0 };
        if clean_rounds == CLEAN_ROUNDS {
            break;
        }
        let _interrupted = nix::poll::poll(&mut [], PAUSE_MS);
    }
}

/// The paths that remain at the end of the messages. A part of a path could name its parent, so an
/// incomplete message is ignored.
fn read_paths(mut input: impl BufRead) -> BTreeSet<PathBuf> {
    let (mut paths, mut message) = (BTreeSet::new(), Vec::new());
    let to_path = |bytes: &[u8]| PathBuf::from(OsStr::from_bytes(bytes));
    while input.read_until(0, &mut message).is_ok() {
        match message.as_slice() {
            [b'+', path @ .., 0] => paths.insert(to_path(path)),
            [b'-', path @ .., 0] => paths.remove(&to_path(path)),
            _ => break,
        };
        message.clear();
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_paths_that_were_not_withdrawn_remain() {
        for (messages, expected) in [
            (&b"+/a\0+/b\n\0-/a\0"[..], vec!["/b\n"]),
            (b"+/a\0+/results", vec!["/a"]),
            (b"+/a\0\0+/b\0", vec!["/a"]),
            (b"", vec![]),
        ] {
            let expected: BTreeSet<PathBuf> = expected.into_iter().map(PathBuf::from).collect();
            assert_eq!(read_paths(messages), expected);
        }
    }

    #[test]
    fn only_kept_and_renamed_paths_outlive_their_owner() {
        let folder = tempfile::tempdir().unwrap();
        let (folder, name) = (folder.path(), TemporaryName::HIDDEN);
        let file = || TemporaryPath::create_file(folder, name, SHARED).unwrap().1;
        let directory = TemporaryPath::create_directory(folder, name).unwrap();
        fs::write(directory.join("inside"), "").unwrap();
        let link = |path: &Path| std::os::unix::fs::symlink(folder, path);
        let link = TemporaryPath::create_with(folder, name, link).unwrap();
        let (kept, renamed) = (file().keep(), folder.join("renamed"));
        file().rename(&renamed).unwrap();
        file().rename(&folder.join("no/folder")).unwrap_err();
        drop((file(), directory, link));
        let entries = fs::read_dir(folder).unwrap();
        let left: BTreeSet<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
        assert_eq!(left, BTreeSet::from([kept, renamed]));
    }
}
