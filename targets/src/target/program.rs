//! Finds installed programs and their versions, before a run starts.

use std::env;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::short_command::{CommandOutput, ShortCommand, block_within};

/// How long a program may take to print its version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(5);

/// An installed program that nodes need.
#[derive(Clone, Copy, Debug)]
pub struct Program {
    /// The alternative names of the program, or its paths if packages install it outside of `PATH`.
    /// The first one that is found is used.
    pub names: &'static [&'static str],
    /// The arguments with which it prints its version.
    pub version: &'static [&'static str],
    /// How to install it, such as `apt-get install etcd-server`.
    pub install: &'static str,
}

/// The end of the message about a missing [`Program`].
pub(crate) const PATH_ADVICE: &str = ", or give its path in the target's options";

impl Program {
    /// Finds the program at the given path, or by the first of its names that exists.
    ///
    /// # Errors
    /// The program is not found. The message says how to install it.
    pub fn find(&self, explicit_path: Option<&str>) -> Result<PathBuf, String> {
        if let Some(explicit_path) = explicit_path {
            return find(explicit_path);
        }
        let found = self.names.iter().find_map(|name| find(name).ok());
        found.ok_or_else(|| {
            let names = self.names.join(", ");
            format!(
                "program not found: {names}; install it (Debian: `{}`){PATH_ADVICE}",
                self.install
            )
        })
    }

    /// Like [`find`](Self::find), but never fails, for use when launching a node. Falls back to the
    /// program's bare name, since a missing program was already reported before the run.
    pub fn path(&self, explicit_path: Option<&str>) -> PathBuf {
        let name = explicit_path
            .or(self.names.first().copied())
            .unwrap_or_default();
        self.find(explicit_path).unwrap_or_else(|_| name.into())
    }

    /// The first line that the program prints about its version.
    ///
    /// # Errors
    /// It cannot be started, or prints nothing in time.
    pub fn version(&self, path: &Path) -> Result<String, String> {
        let mut command = Command::new(path);
        command.args(self.version);
        let text = run_with_timeout(command.into())?.combined_text();
        let line = text.lines().map(str::trim).find(|line| !line.is_empty());
        line.map(str::to_owned)
            .ok_or_else(|| format!("{} does not print its version", path.display()))
    }
}

/// Runs a command that prints a version, for at most [`VERSION_TIMEOUT`].
pub(crate) fn run_with_timeout(command: ShortCommand) -> Result<CommandOutput, String> {
    block_within(VERSION_TIMEOUT, command.output()).map_err(|error| error.to_string())
}

/// Finds a program by its path, or by its name in `PATH`.
///
/// # Errors
/// The program is not found or not executable. The message says what to do.
pub fn find(program: &str) -> Result<PathBuf, String> {
    if program.is_empty() {
        return Err("the program's name is empty".into());
    }
    if program.contains('/') {
        let path = PathBuf::from(program);
        return check_executable(&path).map(|()| path);
    }
    let search_path = env::var_os("PATH").unwrap_or_default();
    let folders: Vec<PathBuf> = env::split_paths(&search_path).collect();
    let mut first_error = None;
    for folder in &folders {
        let path = folder.join(program);
        match check_executable(&path) {
            Ok(()) => return Ok(path),
            // Keep searching, as a shell does, but remember why an existing file was unusable.
            Err(reason) if path.exists() => first_error = first_error.or(Some(reason)),
            Err(_) => {}
        }
    }
    Err(first_error.unwrap_or_else(|| {
        format!(
            "program not found: `{program}` is not in PATH ({}); install it, or give its path",
            search_path.display()
        )
    }))
}

fn check_executable(path: &Path) -> Result<(), String> {
    let shown = path.display();
    let meta = path.metadata().map_err(|e| match e.kind() {
        std::io::ErrorKind::NotFound => format!(
            "program not found: {shown}; correct the path (relative paths start where `tribunal` \
             was started; {{{{suite.dir}}}} is the folder of the suite)"
        ),
        _ => format!("cannot access {shown}: {e}"),
    })?;
    if meta.is_dir() {
        return Err(format!("{shown} is a folder, not a program"));
    }
    if meta.permissions().mode() & 0o111 == 0 {
        return Err(format!(
            "{shown} is not executable: `chmod +x {shown}`, or put its interpreter first in the command"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_program_is_reported_with_how_to_install_it() {
        let shell = Program {
            names: &["no-such-shell", "sh"],
            version: &["-c", "echo; echo shell 5; echo more"],
            install: "apt-get install dash",
        };
        let path = shell.find(None).unwrap();
        assert_eq!(shell.version(&path).unwrap(), "shell 5");
        assert!(shell.find(Some("/no/sh")).unwrap_err().contains("/no/sh"));
        let missing = Program {
            names: &["no-such-shell"],
            version: &["-c", ""],
            ..shell
        };
        let error = missing.find(None).unwrap_err();
        assert!(error.contains("apt-get install dash"), "{error}");
        assert!(missing.version(&path).unwrap_err().contains("version"));
    }

    #[test]
    fn a_program_is_found_by_name_or_path_or_the_error_explains_why() {
        assert!(find("sh").unwrap().ends_with("sh"));
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("server");
        let path = file.display().to_string();
        assert!(find(&path).unwrap_err().contains("program not found"));
        std::fs::write(&file, "").unwrap();
        assert!(find(&path).unwrap_err().contains("chmod +x"));
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755)).unwrap();
        assert_eq!(find(&path), Ok(file));
        assert!(
            find(&dir.path().display().to_string())
                .unwrap_err()
                .contains("folder")
        );
        let error = find("no-such-program-anywhere").unwrap_err();
        assert!(
            error.contains("PATH") && error.contains("install"),
            "{error}"
        );
        assert!(find("").is_err());
    }
}
