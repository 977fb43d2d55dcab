//! Builds an adapter whose command is `go run`.
//!
//! Each client has its own process, and each `go run` compiles all that Go's cache lacks, and links.
//! Ten of them at once starve the nodes, and are killed before any has filled the cache.

use std::fs::{self, File, TryLockError};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::sleep;

use crate::files::cache_directory;
use crate::target::short_command::{ShortCommand, within};

/// How long a build may take, with an empty cache on a busy machine.
pub(super) const BUILD_WITHIN: Duration = Duration::from_secs(300);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Flags of both `go run` and `go build` that take no value.
const SWITCHES: [&str; 4] = ["-race", "-trimpath", "-v", "-buildvcs"];
/// Flags of both that take a value.
const VALUE_FLAGS: [&str; 6] = [
    "-buildvcs",
    "-gcflags",
    "-ldflags",
    "-mod",
    "-modfile",
    "-tags",
];

/// The parts of `go run FLAGS SOURCES ARGUMENTS`.
#[derive(Debug, PartialEq, Eq)]
struct GoRun<'a> {
    go: &'a str,
    /// The flags, and then the files or the package.
    inputs: &'a [String],
    arguments: &'a [String],
}

impl<'a> GoRun<'a> {
    /// Returns `None` for another command, or one that `go build` cannot replace.
    fn parse(command: &'a [String]) -> Option<Self> {
        let [go, subcommand, words @ ..] = command else {
            return None;
        };
        if !Path::new(go).ends_with("go") || subcommand != "run" {
            return None;
        }
        let mut flags = 0;
        while let Some(flag) = words.get(flags).filter(|word| word.starts_with('-')) {
            flags += match flag.split_once('=') {
                Some((name, _)) if VALUE_FLAGS.contains(&name) => 1,
                None if SWITCHES.contains(&flag.as_str()) => 1,
                None if VALUE_FLAGS.contains(&flag.as_str()) => 2,
                _ => return None,
            };
        }
        let is_file = |word: &&String| Path::new(word).extension().is_some_and(|end| end == "go");
        let files = words.get(flags..)?.iter().take_while(is_file).count();
        // Only `go run` accepts `PACKAGE@VERSION`.
        if files == 0 && words.get(flags)?.contains('@') {
            return None;
        }
        let (inputs, arguments) = words.split_at_checked(flags + files.max(1))?;
        Some(Self {
            go,
            inputs,
            arguments,
        })
    }

    /// Opens the folder that all runs with this command share, and its lock file.
    fn open_folder(&self, env: &[(String, String)]) -> Option<(PathBuf, File)> {
        let mut hasher = DefaultHasher::new();
        (self.go, self.inputs, env, std::env::current_dir().ok()).hash(&mut hasher);
        let name = format!("adapters/{:016x}", hasher.finish());
        let folder = std::path::absolute(cache_directory()?.join(name)).ok()?;
        fs::create_dir_all(&folder).ok()?;
        let lock = File::create(folder.join("lock")).ok()?;
        Some((folder, lock))
    }

    /// Returns the path of the program. Go itself decides whether it is up to date.
    async fn build_in(&self, folder: &Path, env: &[(String, String)]) -> io::Result<String> {
        let program = folder.join("adapter").display().to_string();
        // A killed build leaves its temporary files, which the next one removes.
        let temporary = folder.join("tmp");
        let _absent = fs::remove_dir_all(&temporary);
        fs::create_dir_all(&temporary)?;
        let mut env = env.to_vec();
        env.push(("GOTMPDIR".into(), temporary.display().to_string()));
        // Like `go run`, this does not ask Git about the checkout.
        let start = [self.go, "build", "-buildvcs=false", "-o", &program].map(str::to_owned);
        let command = ShortCommand::new(&[&start, self.inputs].concat(), &env)?;
        command.perform().await?;
        Ok(program)
    }
}

/// Returns the command that starts the adapter: the built program for `go run`, or else `command`.
/// Without a writable cache directory, `go run` stays as it is. `mark` identifies the processes of
/// this run.
pub(super) async fn build_if_needed(
    command: &[String],
    env: &[(String, String)],
    mark: &[(String, String)],
) -> io::Result<Vec<String>> {
    let Some(run) = GoRun::parse(command) else {
        return Ok(command.to_vec());
    };
    let Some((folder, lock)) = run.open_folder(env) else {
        return Ok(command.to_vec());
    };
    let build = async {
        // The other jobs of a search wait for the first. On a file system without locks, each builds.
        while matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
            sleep(LOCK_POLL_INTERVAL).await;
        }
        run.build_in(&folder, &[env, mark].concat()).await
    };
    let built = within(BUILD_WITHIN, build).await.map_err(io::Error::other);
    let program = built
        .flatten()
        .map_err(|error| io::Error::other(format!("cannot build the adapter: {error}")))?;
    Ok([&[program], run.arguments].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_split_where_go_splits_it() {
        for (command, expected) in [
            ("go run a.go b.go", Some("a.go b.go | ")),
            ("/opt/go run a.go -x b.go", Some("a.go | -x b.go")),
            ("go run ./client a.go", Some("./client | a.go")),
            (
                "go run -race -tags x -mod=vendor . 1",
                Some("-race -tags x -mod=vendor . | 1"),
            ),
            ("go run -exec sudo .", None),
            ("go run example.org/client@v1", None),
            ("go run -tags", None),
            ("go run", None),
            ("cargo run client", None),
        ] {
            let words: Vec<String> = command.split(' ').map(str::to_owned).collect();
            let parts = GoRun::parse(&words)
                .map(|run| format!("{} | {}", run.inputs.join(" "), run.arguments.join(" ")));
            assert_eq!(parts.as_deref(), expected, "{command}");
        }
    }
}
