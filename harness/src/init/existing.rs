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
        (path.ends_with("suite.yaml") || file.text.lines().any(|it| it.starts_with("runs:")))
            .then_some(file)
    };
    sorted_entries(&project.join(FOLDER))
        .into_iter()
        .filter_map(read)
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
