//! `tribunal init`: writes the first files for a test of your own system.
//!
//! The adapters, models and CI files are those under `docs/`, adapted to the project.

mod checkout;
mod ci;
mod cluster;
mod existing;
mod files;
mod find;
mod interface;
mod language;
mod lock;
mod model;
mod ports;
mod procfile;
mod python;
mod requests;
mod servers;
mod setup;
mod start_script;

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use tribunal_targets::custom::command::template::stray_variable;

pub(crate) use checkout::{explain_missing_program, find_in_checkout};
pub(crate) use ci::{adapt_ci_files, github_secret_name, list_suites};
pub(crate) use cluster::{Cluster, NodeCommands, has_cluster_procfile};
pub(crate) use existing::{back_up, extend_gitignore, find_omitted_suites, read_suites};
pub(crate) use files::{CiProvider, InitOptions, generate_files};
pub(crate) use find::{LOOKED_FOR, NodeProgram};
pub(crate) use interface::{AdapterDraft, Interface};
pub(crate) use language::Language;
pub(crate) use lock::{library_program, lock_files};
pub(crate) use model::model_files;
pub(crate) use procfile::ProcfileEntry;
pub(crate) use requests::draft_suites;
pub(crate) use servers::note_missing_servers;
pub(crate) use setup::setup_file;

/// The folder of the test within a project.
pub(crate) const FOLDER: &str = "tribunal";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GeneratedFile {
    /// Relative to the project.
    pub path: PathBuf,
    /// A one-line description for the user.
    pub about: &'static str,
    pub text: String,
    pub executable: bool,
}

/// The variables of the environment that the suites among `files` need.
pub(crate) fn list_variables(files: &[GeneratedFile]) -> BTreeSet<&str> {
    let suites = files.iter().filter(|file| is_suite(file));
    suites
        .flat_map(|file| crate::program::secrets::referenced_variables(&file.text))
        .collect()
}

/// The CI files put the name of a suite into commands and the names of artifacts, and append `.yaml`.
fn is_suite(file: &GeneratedFile) -> bool {
    let is_plain = |name: &str| {
        name.chars()
            .all(|c| c.is_alphanumeric() || "-_.+".contains(c))
    };
    let name = file
        .path
        .file_name()
        .and_then(|it| it.to_str()?.strip_suffix(".yaml"));
    file.path.starts_with(FOLDER) && name.is_some_and(is_plain)
}

/// Writes the files; replaces existing ones only with `force`. An error names the failing path.
pub(crate) fn write(
    project: &Path,
    files: &[GeneratedFile],
    force: bool,
) -> Result<(), (PathBuf, io::Error)> {
    files.iter().try_for_each(|file| {
        let path = project.join(&file.path);
        write_file(&path, file, force).map_err(|error| (path, error))
    })
}

fn write_file(path: &Path, file: &GeneratedFile, force: bool) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    if force && path.exists() {
        fs::remove_file(path)?;
    }
    let mode = if file.executable { 0o755 } else { 0o644 };
    let mut options = OpenOptions::new();
    // `create_new` never overwrites a file that appeared after the check for conflicts.
    let mut opened = options.write(true).create_new(true).mode(mode).open(path)?;
    opened.write_all(file.text.as_bytes())
}

/// The placeholder for the repository's URL in the CI files.
pub(crate) const EXAMPLE: &str = "https://git.example/tribunal.git";

/// The repository that CI installs Tribunal from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GitSource {
    /// The URL of the repository, without credentials.
    pub url: String,
    /// The commit from which this executable was built, if the repository is known to contain it.
    pub revision: Option<String>,
}

impl GitSource {
    /// Finds the repository of this program: from the release build, from the record of `cargo
    /// install`, or from the remote of its clone.
    pub(crate) fn find() -> Option<Self> {
        if let Some(url) = option_env!("TRIBUNAL_REPOSITORY").filter(|url| !url.is_empty()) {
            return Some(Self {
                url: url.to_owned(),
                revision: option_env!("TRIBUNAL_REVISION").map(str::to_owned),
            });
        }
        let program = std::env::current_exe().ok()?;
        let folder = program.parent()?;
        let installed = fs::read_to_string(folder.parent()?.join(".crates.toml"));
        Self::from_crates_toml(&installed.unwrap_or_default()).or_else(|| Self::from_clone(folder))
    }

    /// Parses Cargo's install record: `"tribunal VERSION (git+URL?QUERY#COMMIT)" = […]`.
    fn from_crates_toml(crates: &str) -> Option<Self> {
        let mut lines = crates.lines();
        let line = lines.find(|line| line.starts_with("\"tribunal "))?;
        let (_, from) = line.split_once("(git+")?;
        let (url, revision) = from.split_once(')')?.0.rsplit_once('#')?;
        Some(Self {
            url: strip_credentials(url.split('?').next().unwrap_or(url)),
            revision: Some(revision.to_owned()),
        })
    }

    fn from_clone(folder: &Path) -> Option<Self> {
        let git = |arguments: &[&str]| {
            let mut command = Command::new("git");
            let output = command.current_dir(folder).args(arguments).output().ok()?;
            let text = String::from_utf8(output.stdout).ok()?;
            output.status.success().then(|| text.trim().to_owned())
        };
        let top = git(&["rev-parse", "--show-toplevel"])?;
        // This executable may be located in the clone of another project, so check that the clone
        // is Tribunal's.
        let is_tribunal = Path::new(&top).join("harness/src/init/mod.rs").exists();
        let url = git(&["config", "--get", "remote.origin.url"]).filter(|_| is_tribunal)?;
        Some(Self {
            url: strip_credentials(&url),
            revision: None,
        })
    }

    fn substitute_into(&self, text: &str) -> String {
        let revision = self.revision.as_deref().unwrap_or("");
        text.replace(EXAMPLE, &self.url)
            .replace("default: \"\"", &format!("default: \"{revision}\""))
            .replace(
                "TRIBUNAL_REVISION: \"\"",
                &format!("TRIBUNAL_REVISION: \"{revision}\""),
            )
    }
}

/// Removes name and password from `https://name:password@host/path`.
fn strip_credentials(url: &str) -> String {
    match url.split_once("://") {
        Some((scheme @ ("http" | "https"), rest)) => {
            let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
            let host = host.rsplit('@').next().unwrap_or(host);
            format!("{scheme}://{host}/{path}")
        }
        _ => url.to_owned(),
    }
}

/// Converts a path in the project to one that starts at `{{suite.dir}}`.
fn suite_relative_path(path: &str) -> String {
    format!("{{{{suite.dir}}}}/../{path}")
}

/// Escapes each `{{` that does not begin one of Tribunal's variables, as in a template of Go.
fn escape_foreign_templates(text: &str) -> String {
    let mut parts = text.split("{{");
    let mut escaped = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let name = part.trim_start();
        let is_variable = stray_variable(&["{{", part].concat()).is_some()
            || (part.contains("}}") && (name.starts_with("env.") || name.starts_with("vary.")));
        escaped += if is_variable { "{{" } else { "{{'{'}}{{'{'}}" };
        escaped += part;
    }
    escaped
}

/// Quotes a word for YAML as a JSON string, unless it is a simple identifier.
fn quote_for_yaml(word: &str) -> String {
    let letters = |c: char| c.is_ascii_alphabetic() || c == '_';
    let plain = word.starts_with(letters) && word.chars().all(|c| letters(c) || c.is_ascii_digit());
    let keywords = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];
    if plain && !keywords.contains(&&*word.to_lowercase()) {
        return word.to_owned();
    }
    let escape = |c: char| match needs_escape(c) {
        true => format!("\\u{:04x}", u32::from(c)),
        false => c.to_string(),
    };
    serde_json::Value::from(word)
        .to_string()
        .chars()
        .map(escape)
        .collect()
}

/// Whether YAML forbids the character, or takes it for a line break. JSON allows some of these.
fn needs_escape(c: char) -> bool {
    c.is_control()
        || matches!(
            c,
            '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_from_cargo_is_read_without_credentials() {
        let installed = |from: &str| {
            let line = format!(
                "[v1]\n\"other 1.0.0 (git+https://x#1)\" = []\n\"tribunal 0.1.0 ({from})\" = [\"tribunal\"]\n"
            );
            GitSource::from_crates_toml(&line)
        };
        let source =
            installed("git+https://me:secret@git.example/a/b.git?branch=main#abc123").unwrap();
        assert_eq!(source.url, "https://git.example/a/b.git");
        assert_eq!(source.revision.as_deref(), Some("abc123"));
        assert_eq!(
            installed("git+file:///srv/t#1").unwrap().url,
            "file:///srv/t"
        );
        assert_eq!(
            installed("registry+https://github.com/rust-lang/crates.io-index"),
            None
        );
        assert_eq!(installed("path+file:///srv/t"), None);
    }
}
