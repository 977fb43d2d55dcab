//! The files of a suite's saved failures, and the file by which a run remembers its suite.

use std::fmt::Write as _;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use serde_json::{Value as Json, json};

use super::failure::{Measurement, SavedFailure, VERSION};
use crate::campaign::problem::Problem;
use crate::program::paths::{real_path, relative_path, write_atomically};
use crate::{record, suite};

const SUFFIX: &str = ".failure.yaml";
const FOLDER_EXTENSION: &str = "failures";
const SOURCE_FILE: &str = "source.json";
const NAME_LENGTH_MAX: usize = 40;

pub(crate) fn is_failure_file(path: &Path) -> bool {
    path.to_string_lossy().ends_with(SUFFIX)
}

/// The absolute path of a suite; `None` if it is built in.
fn suite_file(suite: &str) -> Option<PathBuf> {
    let is_built_in = suite::built_in().iter().any(|it| it.name == suite);
    std::path::absolute(suite)
        .ok()
        .filter(|path| !is_built_in && path.is_file())
}

/// Notes in a run's directory which suite the user gave.
pub(crate) fn write_source(run: &Path, suite: &str) {
    // A suite in the directory of another run is a snapshot of that run's suite.
    let inherited = |file: PathBuf| {
        file.parent()
            .and_then(read_source)
            .unwrap_or_else(|| file.display().to_string())
    };
    let suite = suite_file(suite).map_or_else(|| suite.to_owned(), inherited);
    // Without this file, `shrink` says that it cannot save the failure.
    let _ignored = std::fs::write(run.join(SOURCE_FILE), json!({ "suite": suite }).to_string());
}

pub(crate) fn read_source(run: &Path) -> Option<String> {
    let source: Json = record::read_json(&run.join(SOURCE_FILE)).ok()?;
    source["suite"].as_str().map(str::to_owned)
}

#[derive(Clone, Debug)]
pub(crate) struct FailureStore {
    /// As on the command line.
    pub(crate) suite: String,
    folder: PathBuf,
    /// Whether other suites may use the folder, too.
    is_shared: bool,
}

impl FailureStore {
    /// The `given` folder, or the one beside the suite. `None` for a built-in suite without one.
    pub(crate) fn of(suite: &str, given: Option<&Path>) -> Option<Self> {
        let beside =
            || suite_file(suite).map(|_| Path::new(suite).with_extension(FOLDER_EXTENSION));
        Some(Self {
            suite: suite.to_owned(),
            folder: given.map(Path::to_owned).or_else(beside)?,
            is_shared: given.is_some(),
        })
    }

    /// Reads one file, and returns the suite that it refers to, too.
    pub(crate) fn open(file: &Path) -> anyhow::Result<(String, SavedFailure)> {
        let failure = parse(file)?;
        // The file may have been saved elsewhere, or copied together with its suite.
        let folder = file.with_file_name(".").canonicalize()?;
        let extension = Path::new(&failure.suite).extension().unwrap_or_default();
        let beside = Some(folder.with_extension(extension)).filter(|suite| {
            suite.is_file() && folder.extension().is_some_and(|it| it == FOLDER_EXTENSION)
        });
        let suite = match failure.suite.starts_with('.') {
            true => real_path(&beside.unwrap_or_else(|| folder.join(&failure.suite)))
                .with_context(|| {
                    format!(
                        "{}: cannot find its suite {}; correct `suite` in the file",
                        file.display(),
                        failure.suite
                    )
                })?
                .display()
                .to_string(),
            false => failure.suite.clone(),
        };
        let failure = with_suite_dir(failure, &suite)?;
        Ok((suite, failure))
    }

    /// The suite's failures, in the order of their names.
    pub(crate) fn load(&self) -> anyhow::Result<Vec<(PathBuf, SavedFailure)>> {
        let entries = std::fs::read_dir(&self.folder);
        let mut files: Vec<PathBuf> =
            match entries.and_then(|all| all.map(|it| Ok(it?.path())).collect()) {
                Err(e) if e.kind() == ErrorKind::NotFound => {
                    if self.is_shared {
                        note!(
                            "there are no saved failures: {} does not exist",
                            self.folder.display()
                        );
                    }
                    Vec::new()
                }
                files => files.with_context(|| format!("cannot read {}", self.folder.display()))?,
            };
        let is_yaml = |file: &Path| {
            file.extension()
                .is_some_and(|it| it == "yaml" || it == "yml")
        };
        files.retain(|file| is_failure_file(file) || (!self.is_shared && is_yaml(file)));
        files.sort();
        let mut failures = Vec::new();
        for file in files {
            let failure = parse(&file)?;
            // Its suite may be this one under another name.
            let is_orphan =
                failure.suite.starts_with('.') && !self.folder.join(&failure.suite).exists();
            if !self.is_shared
                || is_orphan
                || Path::new(&failure.suite).file_name() == Path::new(&self.suite).file_name()
            {
                failures.push((file, with_suite_dir(failure, &self.suite)?));
            }
        }
        Ok(failures)
    }

    /// The folders beside the suite whose own suite is gone, as after a rename.
    pub(crate) fn find_orphans(&self) -> Vec<PathBuf> {
        let entries =
            suite_file(&self.suite).and_then(|file| std::fs::read_dir(file.parent()?).ok());
        let paths = Vec::from_iter(
            entries
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path()),
        );
        let is_orphan = |folder: &&PathBuf| {
            folder.extension().is_some_and(|it| it == FOLDER_EXTENSION)
                && std::fs::read_dir(folder)
                    .is_ok_and(|files| files.flatten().any(|it| is_failure_file(&it.path())))
                && !(self.is_shared && real_path(&self.folder).ok() == real_path(folder).ok())
                && !paths
                    .iter()
                    .any(|path| path.file_stem() == folder.file_stem() && path.is_file())
        };
        paths.iter().filter(is_orphan).cloned().collect()
    }

    /// The file for a problem of this run. It is named after the symptom.
    pub(super) fn file_for(&self, problem: &Problem, run: &Path) -> PathBuf {
        let symptom = problem.symptoms.first().map_or("", |it| &it.anomaly);
        let words = symptom.split(|c: char| !c.is_ascii_alphanumeric());
        let mut name = Vec::from_iter(words.filter(|word| !word.is_empty())).join("-");
        name.truncate(NAME_LENGTH_MAX);
        let run = run.file_name().unwrap_or_default().display();
        let crash = problem.crash.as_deref().unwrap_or_default();
        let hash = const_fnv1a_hash::fnv1a_hash_str_32(&format!("{run} {symptom}{crash}"));
        let name = format!("{}-{hash:08x}{SUFFIX}", name.trim_end_matches('-'));
        self.folder.join(name.trim_start_matches('-'))
    }

    pub(super) fn save(&self, path: &Path, failure: &SavedFailure) -> anyhow::Result<()> {
        let advice = || {
            format!(
                "cannot write to {}; choose a directory with --failures",
                self.folder.display()
            )
        };
        std::fs::create_dir_all(&self.folder).with_context(advice)?;
        let (mut fields, file) = (serde_json::to_value(failure)?, suite_file(&self.suite));
        fields["suite"] = match &file {
            Some(file) => json!(relative_path(&self.folder, file)?.to_string_lossy()),
            None => json!(self.suite),
        };
        if let Some(dir) = file.as_deref().and_then(Path::parent) {
            for key in ["nemesis", "schedule"] {
                fields
                    .get_mut(key)
                    .into_iter()
                    .for_each(|faults| hide_suite_dir(faults, &dir.to_string_lossy()));
            }
        }
        let text = render(&fields, &serde_yaml::to_value(failure)?);
        // A file that is cut off after a line would be valid, with fewer faults.
        write_atomically(path, text).with_context(advice)
    }
}

pub(super) fn parse(file: &Path) -> anyhow::Result<SavedFailure> {
    let failure: Option<SavedFailure> = suite::read_versioned_file(file, "saved failure", VERSION)?;
    let failure = failure.context("the saved failure is empty")?;
    ensure!(
        failure.measured.failures <= failure.measured.trials
            && failure.measured.trials <= 1_000_000,
        "{}: `measured.failures` must be at most `measured.trials`, and that at most a million",
        file.display()
    );
    Ok(failure)
}

/// Replaces the field `measured` of a file.
pub(super) fn update_measurement(file: &Path, measured: &Measurement) -> anyhow::Result<()> {
    let mut failure = parse(file)?;
    failure.measured = measured.clone();
    let text = render(
        &serde_json::to_value(&failure)?,
        &serde_yaml::to_value(&failure)?,
    );
    write_atomically(file, text).with_context(|| format!("cannot update {}", file.display()))
}

fn with_suite_dir(mut failure: SavedFailure, suite: &str) -> anyhow::Result<SavedFailure> {
    // Labels stay as the suite wrote them.
    let settings = std::mem::take(&mut failure.settings);
    let mut fields = serde_json::to_value(failure)?;
    if let Some(dir) = suite_file(suite).as_deref().and_then(Path::parent) {
        suite::substitute_suite_dir(&mut fields, dir);
    }
    let mut failure: SavedFailure = serde_json::from_value(fields)?;
    failure.settings = settings;
    Ok(failure)
}

/// Turns the suite's directory back into its variable, as in the command of a fault.
fn hide_suite_dir(value: &mut Json, dir: &str) {
    match value {
        // A short directory such as `/app` may also be the path of a request.
        Json::Object(fields) if fields.contains_key("point") || fields.contains_key("points") => {}
        Json::Object(fields) => fields.values_mut().for_each(|it| hide_suite_dir(it, dir)),
        Json::Array(items) => items.iter_mut().for_each(|it| hide_suite_dir(it, dir)),
        Json::String(text) if dir != "/" => *text = replace_whole_path(text, dir),
        _ => {}
    }
}

/// Leaves `dir` where it is only a part of another name, as `/app` is of `/apple` and `host/app`.
fn replace_whole_path(text: &str, dir: &str) -> String {
    let is_in_name = |c: char| c.is_alphanumeric() || "._-".contains(c);
    let (mut replaced, mut end) = (String::new(), 0);
    for (start, _) in text.match_indices(dir) {
        if !text[..start].ends_with(is_in_name)
            && !text[start + dir.len()..].starts_with(is_in_name)
        {
            replaced += &text[end..start];
            replaced += "{{suite.dir}}";
            end = start + dir.len();
        }
    }
    replaced + &text[end..]
}

/// One line for each field, and for each item of a list. Only the YAML value keeps the `order` of fields.
fn render(fields: &Json, order: &serde_yaml::Value) -> String {
    let mut text =
        "# Commit this file: `tribunal run` and `tribunal search` try it before its suite.\n"
            .to_owned();
    for key in order
        .as_mapping()
        .into_iter()
        .flatten()
        .filter_map(|(key, _)| key.as_str())
    {
        let value = &fields[key];
        let value: String = match value.as_array().filter(|items| !items.is_empty()) {
            Some(items) => items
                .iter()
                .map(|it| "\n  - ".to_owned() + &suite::render_inline(it))
                .collect(),
            None => format!(" {}", suite::render_inline(value)),
        };
        let _ = writeln!(text, "{key}:{value}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_directory_of_the_suite_becomes_its_variable() {
        let others = "/apple /srv/app http://host:80/app";
        assert_eq!(
            replace_whole_path(&format!("/app/stop.sh --in=/app {others}"), "/app"),
            format!("{{{{suite.dir}}}}/stop.sh --in={{{{suite.dir}}}} {others}")
        );
    }
}
