//! The files that a project already has: its suites, their backups, and its `.gitignore`.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use super::find::sorted_entries;
use super::{FOLDER, GeneratedFile, is_suite};

const IGNORED: [&str; 4] = [
    "/results/runs/",
    "/tribunal/suite.schema.json",
    "/tribunal/__pycache__/",
    "/tribunal/*.bak",
];

pub(crate) fn read_suites(project: &Path) -> Vec<GeneratedFile> {
    let read = |path: PathBuf| {
        let mut file = GeneratedFile {
            path: Path::new(FOLDER).join(path.file_name()?),
            about: "",
            text: String::new(),
            executable: false,
        };
        file.text = is_suite(&file).then(|| fs::read_to_string(&path).ok())??;
        (path.ends_with("suite.yaml") || has_runs(&file.text)).then_some(file)
    };
    sorted_entries(&project.join(FOLDER))
        .into_iter()
        .filter_map(read)
        .collect()
}

/// A suite with a syntax error still belongs in CI, which then reports it.
fn has_runs(text: &str) -> bool {
    let text = text.trim_start_matches('\u{feff}');
    match tribunal_targets::yaml::parse(text) {
        Ok(document) => document.get("runs").is_some(),
        Err(_) => text.lines().any(|it| it.starts_with("runs:")),
    }
}

/// The files in the folder that may be suites, but are not among the `listed` ones.
pub(crate) fn find_omitted_suites(project: &Path, listed: &[GeneratedFile]) -> Vec<PathBuf> {
    /// Deeper files are recorded runs or dependencies.
    const DEPTH_MAX: usize = 3;
    let may_be_suite = |path: &PathBuf| {
        let extension = path.extension().unwrap_or_default();
        ["yaml", "yml", "json"]
            .iter()
            .any(|it| extension.eq_ignore_ascii_case(it))
            && path.is_file()
            && fs::read_to_string(path).map_or(true, |text| has_runs(&text))
    };
    let walk = walkdir::WalkDir::new(project.join(FOLDER))
        .max_depth(DEPTH_MAX)
        .sort_by_file_name();
    walk.into_iter()
        .flatten()
        .map(walkdir::DirEntry::into_path)
        .filter(may_be_suite)
        .filter_map(|path| Some(path.strip_prefix(project).ok()?.to_owned()))
        .filter(|path| listed.iter().all(|it| it.path != *path))
        .collect()
}

/// Copies the file that `file` would replace, if it differs. Earlier backups stay.
pub(crate) fn back_up(project: &Path, file: &GeneratedFile) -> io::Result<Option<PathBuf>> {
    let path = project.join(&file.path);
    if !path.exists() || fs::read(&path)? == file.text.as_bytes() {
        return Ok(None);
    }
    let (mut backup, mut number) = (format!("{}.bak", file.path.display()), 1);
    while project.join(&backup).symlink_metadata().is_ok() {
        number += 1;
        backup = format!("{}.{number}.bak", file.path.display());
    }
    fs::copy(path, project.join(&backup))?;
    Ok(Some(backup.into()))
}

/// Appends the missing patterns, and returns whether there were any.
pub(crate) fn extend_gitignore(project: &Path) -> io::Result<bool> {
    let path = project.join(".gitignore");
    let mut file = OpenOptions::new().create(true).append(true).open(&path)?;
    let text = String::from_utf8_lossy(&fs::read(path)?).into_owned();
    let missing = Vec::from_iter(
        IGNORED
            .into_iter()
            .filter(|it| text.lines().all(|line| line != *it)),
    );
    if !missing.is_empty() {
        let separator = if text.is_empty() { "" } else { "\n" };
        writeln!(file, "{separator}# Tribunal\n{}", missing.join("\n"))?;
    }
    Ok(!missing.is_empty())
}
