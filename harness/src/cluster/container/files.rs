//! Resolves paths below a root, and makes private copies of the host's files.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, ensure};
use tribunal_targets::files::copy_attributes;
use walkdir::{DirEntry, WalkDir};

/// A directory with more entries or bytes is not copied. These limits keep a copy below about a
/// second, and still admit a small database.
const COPIED_ENTRIES_MAX: usize = 5_000;
const COPIED_BYTES_MAX: u64 = 256 << 20;

/// Resolves the symbolic links of a path as if `root` were `/`. The result is relative to `root`,
/// and never leaves it.
pub(super) fn resolve_below(root: &Path, path: &Path) -> io::Result<PathBuf> {
    const LINKS_MAX: usize = 40;
    let mut remaining: Vec<PathBuf> = vec![path.to_owned()];
    let (mut real, mut links) = (PathBuf::new(), 0);
    while let Some(next) = remaining.pop() {
        let mut parts = next.components();
        let Some(part) = parts.next() else { continue };
        remaining.push(parts.as_path().to_owned());
        match part {
            Component::Normal(name) => match fs::read_link(root.join(&real).join(name)) {
                Ok(_) if links == LINKS_MAX => {
                    return Err(io::Error::other("too many symbolic links"));
                }
                Ok(to) => {
                    links += 1;
                    remaining.push(to);
                }
                Err(_) => real.push(name),
            },
            Component::ParentDir => drop(real.pop()),
            Component::RootDir => real.clear(),
            Component::CurDir | Component::Prefix(_) => {}
        }
    }
    Ok(real)
}

/// Like [`resolve_below`], but the result includes `root`.
pub(super) fn join_below(root: &Path, path: impl AsRef<Path>) -> io::Result<PathBuf> {
    let mut joined = root.to_owned();
    // `join` would append a slash for an empty path, which is an error if `root` is a file.
    joined.extend(resolve_below(root, path.as_ref())?.components());
    Ok(joined)
}

/// The absolute path without symbolic links. The path need not exist.
pub(super) fn canonical(path: &Path) -> io::Result<PathBuf> {
    join_below(Path::new("/"), std::path::absolute(path)?)
}

/// Walks a tree without the directories of runs. These may hold copies of the tree, so each copy
/// would be larger than the one before.
fn walk_without_runs(
    source: &Path,
    run: &Path,
) -> impl Iterator<Item = Result<DirEntry, walkdir::Error>> {
    let is_run = move |path: &Path| {
        path == run || (path.join("nodes").is_dir() && path.join("history.jsonl").is_file())
    };
    WalkDir::new(source).into_iter().filter_entry(move |entry| {
        entry.depth() == 0 || !entry.file_type().is_dir() || !is_run(entry.path())
    })
}

/// Why a file or directory must not be copied into the run, if it must not.
pub(super) fn find_copy_obstacle(
    source: &Path,
    run: &Path,
    secrets: &[PathBuf],
) -> Option<&'static str> {
    let mut bytes = 0;
    for (count, entry) in walk_without_runs(source, run).enumerate() {
        let Ok(entry) = entry else {
            return Some("it has unreadable files");
        };
        let name = entry.file_name().to_string_lossy();
        let is_env_file = name.starts_with(".env") || name.ends_with(".env");
        let has_credentials = matches!(&*name, ".git" | ".ssh" | ".aws");
        let is_secret = secrets.iter().any(|it| entry.path().starts_with(it));
        if is_env_file || has_credentials || is_secret {
            return Some("it may hold secrets, so it is not copied");
        }
        bytes += entry.metadata().map_or(0, |metadata| metadata.len());
        if count > COPIED_ENTRIES_MAX || bytes > COPIED_BYTES_MAX {
            return Some("it is too large to copy");
        }
    }
    None
}

/// Copies a file or a tree with its owners, modes and modification times. Sockets and devices are
/// left out.
pub(super) fn copy_from_host(source: &Path, copy: &Path, run: &Path) -> anyhow::Result<()> {
    let mut directories = Vec::new();
    for entry in walk_without_runs(source, run) {
        let entry = entry?;
        let (from, metadata) = (entry.path(), entry.path().symlink_metadata()?);
        let mut to = copy.to_owned();
        to.extend(from.strip_prefix(source)?.components());
        if metadata.is_dir() {
            fs::create_dir(&to)?;
            directories.push((metadata, to));
        } else if metadata.is_symlink() {
            symlink(fs::read_link(from)?, &to)?;
            copy_attributes(&metadata, &to)?;
        } else if metadata.is_file() {
            fs::copy(from, &to).with_context(|| format!("cannot copy {}", from.display()))?;
            File::open(&to)?.set_modified(metadata.modified()?)?;
            copy_attributes(&metadata, &to)?;
        }
    }
    // A directory gets its mode last, because that mode may forbid writing.
    for (metadata, directory) in directories.iter().rev() {
        copy_attributes(metadata, directory)?;
    }
    Ok(())
}

/// As in Docker, an empty volume starts with the image's files at its mount point.
pub(super) fn fill_if_empty(volume: &Path, initial: &Path) -> anyhow::Result<()> {
    if !initial.is_dir() || !volume.is_dir() || fs::read_dir(volume)?.next().is_some() {
        return Ok(());
    }
    let result = std::process::Command::new("cp")
        .arg("--archive")
        .arg(initial.join("."))
        .arg(volume)
        .output()?;
    let reason = String::from_utf8_lossy(&result.stderr);
    ensure!(
        result.status.success(),
        "cannot copy {}: {}",
        initial.display(),
        reason.trim()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_never_lead_out_of_the_root() {
        let image = tempfile::tempdir().unwrap();
        let root = image.path();
        fs::create_dir_all(root.join("etc")).unwrap();
        symlink("/run", root.join("var")).unwrap();
        symlink("../srv/x", root.join("etc/x")).unwrap();
        for (path, real) in [
            ("/var/kv", "run/kv"),
            ("/etc/x/../y", "srv/y"),
            ("/../etc/./hosts", "etc/hosts"),
        ] {
            assert_eq!(join_below(root, path).unwrap(), root.join(real));
        }
    }

    #[test]
    fn a_copy_has_neither_runs_nor_secrets() {
        let project = tempfile::tempdir().unwrap();
        let (source, run) = (project.path(), project.path().join("runs/2"));
        fs::create_dir_all(&run).unwrap();
        fs::create_dir_all(source.join("runs/1/nodes")).unwrap();
        fs::write(source.join("runs/1/history.jsonl"), "").unwrap();
        fs::write(source.join("key"), "x").unwrap();
        assert_eq!(find_copy_obstacle(source, &run, &[]), None);
        assert!(find_copy_obstacle(source, &run, &[source.join("key")]).is_some());
        copy_from_host(source, &run.join("copy"), &run).unwrap();
        assert!(run.join("copy/key").is_file());
        assert_eq!(run.join("copy/runs").read_dir().unwrap().count(), 0);
    }
}
