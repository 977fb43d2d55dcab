//! The files to which assertions inside a program write: one for each start, since some SDKs begin
//! the file again.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// The folder with these files, in the directory of a node or of the clients.
pub const FOLDER: &str = "assertions";

/// Where a container has this folder.
pub const IN_CONTAINER: &str = "/run/tribunal.assertions";

/// The variable that names the program with which a test command suspends faults.
pub(crate) const STOP_FAULTS_VARIABLE: &str = "ANTITHESIS_STOP_FAULTS";
/// That program, below [`FOLDER`]. It leaves its requests beside itself.
pub(crate) const STOP_FAULTS_PROGRAM: &str = "stop-faults/stop-faults";

/// The file of a start of a program whose files are in `directory`.
pub fn path(directory: &Path, number: u32) -> PathBuf {
    directory.join(FOLDER).join(format!("{number}.jsonl"))
}

/// The numbers of the existing files, in order.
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

/// Returns the folder in which requests to stop faults appear, as `*.request` files with a number of
/// seconds. From now on, a command waits until its request is removed.
///
/// # Errors
/// The folder cannot be prepared.
pub fn accept_stop_requests(directory: &Path) -> io::Result<PathBuf> {
    let folder = install_stop_faults(directory)?;
    File::create_new(folder.join("accepting"))?;
    Ok(folder)
}

/// Makes the file for the next start of a program whose files are in `directory`.
///
/// # Errors
/// It cannot be made.
pub fn next(directory: &Path) -> io::Result<PathBuf> {
    std::fs::create_dir_all(directory.join(FOLDER))?;
    let mut number = numbers(directory)?.len() as u32;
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

/// The path of such a file in a container.
pub fn in_container(file: &Path) -> PathBuf {
    Path::new(IN_CONTAINER).join(file.file_name().unwrap_or_default())
}

/// The file of the last start; `None` if there was none.
pub(crate) fn last(directory: &Path) -> io::Result<Option<PathBuf>> {
    Ok(numbers(directory)?
        .last()
        .map(|last| path(directory, *last)))
}
