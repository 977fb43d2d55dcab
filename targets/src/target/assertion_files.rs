//! The files to which assertions inside a program write. Each start of the program gets a new one,
//! since some SDKs truncate the file.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// The folder with these files, in the directory of a node or of the clients.
pub const FOLDER: &str = "assertions";
const REDIRECTED: &str = "redirected";

/// The path of this folder inside a container.
pub const IN_CONTAINER: &str = "/run/tribunal.assertions";

/// The environment variable with the path of the program that a test command runs to suspend faults.
pub(crate) const STOP_FAULTS_VARIABLE: &str = "ANTITHESIS_STOP_FAULTS";
/// The path of that program, relative to [`FOLDER`]. It writes its requests next to itself.
pub(crate) const STOP_FAULTS_PROGRAM: &str = "stop-faults/stop-faults";

/// Returns the path of the assertion file for the `number`-th start of the program whose files are
/// in `directory`.
pub fn path(directory: &Path, number: u32) -> PathBuf {
    directory.join(FOLDER).join(format!("{number}.jsonl"))
}

/// Returns the start numbers of the assertion files that exist in `directory`, in ascending order.
///
/// # Errors
/// The folder exists, but cannot be read.
pub fn numbers(directory: &Path) -> io::Result<Vec<u32>> {
    let entries = match std::fs::read_dir(directory.join(FOLDER)) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut numbers = Vec::new();
    for entry in entries {
        let name = entry?.file_name();
        let stem = name.to_str().and_then(|name| name.strip_suffix(".jsonl"));
        numbers.extend(stem.and_then(|stem| stem.parse::<u32>().ok()));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// Installs [`STOP_FAULTS_PROGRAM`] unless it exists, and returns its folder.
pub(crate) fn install_stop_faults(directory: &Path) -> io::Result<PathBuf> {
    let program = directory.join(FOLDER).join(STOP_FAULTS_PROGRAM);
    let folder = program.with_file_name("");
    if program.symlink_metadata().is_err() {
        std::fs::create_dir_all(&folder)?;
        // The command may run as another user.
        std::fs::set_permissions(&folder, Permissions::from_mode(0o1777))?;
        std::fs::write(&program, include_str!("stop_faults.sh"))?;
        std::fs::set_permissions(&program, Permissions::from_mode(0o755))?;
    }
    Ok(folder)
}

/// Starts accepting requests from test commands to suspend faults, and returns the folder in which
/// the requests appear. Each request is a `*.request` file that contains a duration in seconds.
/// From now on, a command that makes a request waits until the request file is removed.
///
/// # Errors
/// The folder cannot be prepared.
pub fn accept_stop_requests(directory: &Path) -> io::Result<PathBuf> {
    let folder = install_stop_faults(directory)?;
    File::create_new(folder.join("accepting"))?;
    Ok(folder)
}

/// Creates the file for the next start of the program whose files are in `directory`.
///
/// # Errors
/// The file cannot be created.
pub fn next(directory: &Path) -> io::Result<PathBuf> {
    std::fs::create_dir_all(directory.join(FOLDER))?;
    let mut number = numbers(directory)?.len() as u32;
    // `create_new` is atomic, so concurrent callers never get the same file.
    loop {
        number += 1;
        let path = path(directory, number);
        match File::create_new(&path) {
            // The program may run as another user.
            Ok(file) => {
                return file
                    .set_permissions(Permissions::from_mode(0o666))
                    .map(|()| path);
            }
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {}
            Err(e) => return Err(e),
        }
    }
}

/// Notes that the program whose files are in `directory` writes to a file of the suite's choice.
///
/// # Errors
/// The note cannot be written.
pub fn mark_redirected(directory: &Path) -> io::Result<()> {
    std::fs::create_dir_all(directory.join(FOLDER).join(REDIRECTED))
}

/// Whether [`mark_redirected`] was called for `directory`.
pub fn is_redirected(directory: &Path) -> bool {
    directory.join(FOLDER).join(REDIRECTED).exists()
}

/// The path of an assertion file inside a container.
pub fn in_container(file: &Path) -> PathBuf {
    Path::new(IN_CONTAINER).join(file.file_name().unwrap_or_default())
}

/// Returns the assertion file of the program's most recent start; `None` if the program was never
/// started.
pub(crate) fn latest_file(directory: &Path) -> io::Result<Option<PathBuf>> {
    Ok(numbers(directory)?
        .last()
        .map(|last| path(directory, *last)))
}
