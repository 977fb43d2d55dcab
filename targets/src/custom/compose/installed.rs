//! Has an installed Compose resolve a project. This needs no container engine.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value as Json;

use crate::target::program;
use crate::target::short_command::{CommandOutput, ShortCommand, block_within};

/// The commands that may be Compose, in order of preference.
const COMMANDS: [&str; 3] = ["docker compose", "docker-compose", "podman compose"];
/// Compose usually needs a fraction of a second, but `include` may download files.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A resolved project includes the content of its `configs` and its environment files.
const PROJECT_BYTES_MAX: usize = 32 << 20;
/// How Compose 2 and later introduce themselves. Version 1 and `podman-compose` cannot print JSON.
const VERSION_PREFIX: &str = "Docker Compose version";

/// Returns the resolved project and the command that printed it; `None` if no Compose is installed.
///
/// # Errors
/// Compose rejects the project, or does not finish in time.
pub(super) fn resolve(
    directory: &Path,
    files: &[PathBuf],
    profiles: &[String],
) -> Result<Option<(Json, &'static str)>, String> {
    let mut arguments: Vec<OsString> = Vec::new();
    for file in files {
        arguments.extend([OsString::from("--file"), file.into()]);
    }
    arguments.extend(
        profiles
            .iter()
            .map(|it| OsString::from(format!("--profile={it}"))),
    );
    arguments.extend(["config", "--format", "json"].map(OsString::from));
    for command in COMMANDS {
        let Some(output) = run(command, directory, &arguments)? else {
            continue;
        };
        // Compose doubles every `$`, so that its output can be read as a Compose file again.
        let text = output.stdout.replace("$$", "$");
        if let (true, Ok(model @ Json::Object(_))) =
            (output.status.success(), serde_json::from_str(&text))
        {
            return Ok(Some((model, command)));
        }
        // Either the project is invalid, or the command is not Compose.
        let version = run(command, directory, &["version".into()])?;
        if version.is_some_and(|version| version.stdout.contains(VERSION_PREFIX)) {
            let is_error = |line: &&str| !line.is_empty() && !line.contains("level=warning");
            let errors: Vec<&str> = output.stderr.lines().filter(is_error).collect();
            let (status, errors) = (output.status, errors.join("\n"));
            return Err(format!("`{command} config` failed ({status}): {errors}"));
        }
    }
    Ok(None)
}

/// Runs one of [`COMMANDS`]. Returns `None` if its program is not installed.
fn run(
    command: &str,
    directory: &Path,
    arguments: &[OsString],
) -> Result<Option<CommandOutput>, String> {
    let mut words = command.split(' ');
    let Some(path) = words.next().and_then(|name| program::find(name).ok()) else {
        return Ok(None);
    };
    let describe = |error| format!("cannot run `{command}`: {error}");
    let mut process = Command::new(std::path::absolute(path).map_err(describe)?);
    process.args(words).args(arguments).current_dir(directory);
    let process = ShortCommand::from(process).with_output_max(PROJECT_BYTES_MAX);
    block_within(TIMEOUT, process.output())
        .map(Some)
        .map_err(describe)
}
