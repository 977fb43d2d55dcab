//! Selects the files of the host for the machine: those that programs looked up, with the packages
//! that they are from, but none that may contain a secret.
//!
//! A run without faults does not look up files that are only needed after a failure. These are
//! mostly in the same packages.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize};

use super::image::ImageFiles;
use crate::program::cache;

/// Files at the top of a project: its repository, or else the manifest of its build tool.
const PROJECTS: [&[&str]; 2] = [
    &[".git", ".hg", ".jj"],
    &[
        "Cargo.toml",
        "build.gradle",
        "build.gradle.kts",
        "go.mod",
        "package.json",
        "pom.xml",
        "pyproject.toml",
        "setup.py",
    ],
];
/// Directories that the kernel or the machine itself fills.
const MADE_INSIDE: [&str; 4] = ["/proc", "/sys", "/dev", "/run"];
/// Parts of packages, below `/usr/share`, that no program reads.
const FOR_PEOPLE: [&str; 7] = ["bug", "doc", "i18n", "info", "lintian", "locale", "man"];
/// Names of folders that contain libraries.
const LIBRARIES: [&str; 6] = ["lib", "lib64", "libs", "libexec", "node_modules", "share"];
/// Files in one folder of a library, at most.
const LIBRARY_MAX: usize = 1000;
/// In bytes. Larger files are only taken if they were looked up.
const LARGE: u64 = 16 << 20;
/// Names of files with passwords, tokens and keys.
const SECRETS: [&str; 9] = [
    ".env",
    ".git-credentials",
    ".my.cnf",
    ".netrc",
    ".npmrc",
    ".pgpass",
    ".pypirc",
    "credentials",
    "token",
];

/// Files that were looked up, whether or not they exist.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FileLookups {
    pub(crate) files: BTreeSet<PathBuf>,
    /// Those that were to be executed.
    pub(crate) programs: BTreeSet<PathBuf>,
}

/// The files of the host that some work needs, as the cache stores them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct FileSelection {
    lookups: FileLookups,
    pub(crate) files: ImageFiles,
    /// Files that were looked up, but are personal or may contain a secret.
    pub(crate) withheld: BTreeSet<PathBuf>,
    /// The [`ImageFiles::key`] when the files were selected.
    key: String,
}

impl FileSelection {
    /// Selects from the files that were looked up. The `named` ones are taken in any case.
    pub(crate) fn of(lookups: FileLookups, named: &BTreeSet<PathBuf>) -> anyhow::Result<Self> {
        let is_taken = |path: &PathBuf| named.contains(path) || lookups.programs.contains(path);
        let folders = named
            .iter()
            .chain(&lookups.programs)
            .filter(|path| path.exists());
        let folders: BTreeSet<PathBuf> = folders.filter_map(|path| own_folder(path)).collect();
        let is_near = |path: &Path| path.ancestors().any(|above| folders.contains(above));
        let is_free = |path: &Path| personal(path).is_none() || is_near(path);
        let (mut chosen, mut withheld) = (BTreeSet::new(), BTreeSet::new());
        for path in lookups
            .files
            .iter()
            .chain(named)
            .filter(|path| is_here(path))
        {
            if is_taken(path) || is_free(path) && !is_secret(path) {
                chosen.insert(path.clone());
            } else if is_read(path) {
                withheld.insert(path.clone());
            }
        }
        chosen.extend(companions(&chosen));
        let mut files = ImageFiles::system()?;
        chosen.iter().try_for_each(|path| files.add(path))?;
        withheld.retain(|path| !files.has(&real(path)));
        let key = files.key();
        Ok(Self {
            lookups,
            files,
            withheld,
            key,
        })
    }

    /// Waits until no other process selects files under this name, and returns a lock.
    pub(crate) async fn lock(name: &str) -> anyhow::Result<File> {
        let lock = File::create(Self::path(name)?.with_extension("lock"))?;
        Ok(tokio::task::spawn_blocking(move || lock.lock().map(|()| lock)).await??)
    }

    /// The selection in the cache, unless any of its files has changed.
    pub(crate) fn kept(name: &str) -> anyhow::Result<Option<Self>> {
        let kept = fs::read(Self::path(name)?).ok();
        let kept = kept.and_then(|text| serde_json::from_slice::<Self>(&text).ok());
        Ok(kept.filter(|kept| kept.files.key() == kept.key))
    }

    pub(crate) fn keep(&self, name: &str) -> anyhow::Result<()> {
        let path = Self::path(name)?;
        let mut new = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(Path::new(".")))?;
        serde_json::to_writer(&mut new, self)?;
        new.persist(path)?;
        Ok(())
    }

    fn path(name: &str) -> anyhow::Result<PathBuf> {
        let name = format!("{}.json", cache::hash(name.as_bytes()));
        Ok(cache::directory("files")?.join(name))
    }

    /// Files of the host that were looked up in the machine, but were missing there.
    pub(crate) fn missing(&self, inside: &FileLookups) -> BTreeSet<PathBuf> {
        let unknown = inside.files.difference(&self.lookups.files);
        let missing = unknown.filter(|path| is_here(path) && !self.files.has(&real(path)));
        missing.cloned().collect()
    }

    /// Adds the files that were looked up in the machine.
    pub(crate) fn with(
        mut self,
        inside: FileLookups,
        named: &BTreeSet<PathBuf>,
    ) -> anyhow::Result<Self> {
        let here = |paths: BTreeSet<PathBuf>| paths.into_iter().filter(|path| is_here(path));
        self.lookups.files.extend(here(inside.files));
        self.lookups.programs.extend(here(inside.programs));
        Self::of(self.lookups, named)
    }
}

/// Whether the host has this file, and the machine could need it.
fn is_here(path: &Path) -> bool {
    !MADE_INSIDE.iter().any(|made| path.starts_with(made)) && path.exists()
}

/// Whether it is a file, but not a program: programs were only looked up, not started.
fn is_read(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|about| about.is_file() && about.mode() & 0o111 == 0)
}

/// Resolves the links to folders in a path.
pub(crate) fn real(path: &Path) -> PathBuf {
    let folder = path.parent().and_then(|folder| folder.canonicalize().ok());
    match (folder, path.file_name()) {
        (Some(folder), Some(name)) => folder.join(name),
        _ => path.to_owned(),
    }
}

/// All files of the packages that these belong to, or else of the same library.
fn companions(chosen: &BTreeSet<PathBuf>) -> Vec<PathBuf> {
    let files = chosen.iter().filter(|path| !path.is_dir());
    let files: BTreeSet<PathBuf> = files.map(|path| real(path)).collect();
    let mut found = packaged(&files);
    let folders: BTreeSet<&Path> = files
        .difference(&found)
        .filter_map(|path| path.parent())
        .collect();
    let siblings: Vec<PathBuf> = folders.into_iter().flat_map(library).collect();
    found.extend(siblings);
    let is_wanted = |path: &PathBuf| {
        let about = fs::metadata(path);
        about.is_ok_and(|about| about.is_file() && about.len() <= LARGE) && !is_secret(path)
    };
    found.into_iter().filter(is_wanted).collect()
}

/// The files of a folder, if it belongs to a library.
fn library(folder: &Path) -> Vec<PathBuf> {
    let is_library = |part: Component<'_>| LIBRARIES.iter().any(|name| part.as_os_str() == *name);
    let entries = fs::read_dir(folder)
        .ok()
        .filter(|_| folder.components().any(is_library));
    let files: Vec<_> = entries.into_iter().flatten().flatten().collect();
    match files.len() <= LIBRARY_MAX {
        true => files.iter().map(fs::DirEntry::path).collect(),
        false => Vec::new(),
    }
}

/// The home, or the folder for temporary files, that contains the path.
fn personal(path: &Path) -> Option<PathBuf> {
    let home = std::env::var_os("HOME").map(PathBuf::from);
    let home = home.filter(|home| home.parent().is_some());
    let fixed = ["/root", "/tmp", "/var/tmp"].map(PathBuf::from);
    let mut roots = home.into_iter().chain(fixed);
    roots.find(|root| path.starts_with(root)).or_else(|| {
        let user = path.strip_prefix("/home").ok()?.components().next()?;
        Some(Path::new("/home").join(user))
    })
}

/// The folder with the other files of a personal program, never a whole home.
fn own_folder(path: &Path) -> Option<PathBuf> {
    let home = personal(path)?;
    let above = path.ancestors().skip(usize::from(!path.is_dir()));
    let inside = above.take_while(|folder| *folder != home);
    let inside = Vec::from_iter(inside);
    let has_one =
        |folder: &Path, marks: &[&str]| marks.iter().any(|mark| folder.join(mark).exists());
    let project = PROJECTS.iter().find_map(|marks| {
        let mut folders = inside.iter();
        folders.find(|folder| has_one(folder, marks))
    });
    let folder = project.or(inside.get(1)).or(inside.first());
    folder.map(|folder| (*folder).to_owned())
}

/// Whether only its owner may read it, or its name or content suggest a secret.
fn is_secret(path: &Path) -> bool {
    let Ok(about) = fs::metadata(path) else {
        return false;
    };
    if about.is_dir() {
        return false;
    }
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_key = || {
        let extension = path.extension().unwrap_or_default();
        let may_be = extension == "pem" || extension == "key";
        may_be
            && fs::read(path)
                .is_ok_and(|text| memchr::memmem::find(&text, b"PRIVATE KEY").is_some())
    };
    about.mode() & 0o004 == 0 || SECRETS.contains(&&*name) || name.starts_with(".env.") || is_key()
}

/// All files of the packages that these belong to. Empty without `dpkg`.
fn packaged(files: &BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
    // Packages may list a file in /lib that is now in /usr/lib.
    let older = files
        .iter()
        .filter_map(|path| path.strip_prefix("/usr").ok());
    let older = older.map(|path| Path::new("/").join(path));
    let owners = output_of(Command::new("dpkg").arg("-S").args(files).args(older));
    let owners = owners
        .lines()
        .filter(|line| !line.starts_with("diversion "));
    let owners = owners.filter_map(|line| line.split_once(": "));
    let packages: BTreeSet<&str> = owners.flat_map(|(names, _)| names.split(", ")).collect();
    if packages.is_empty() {
        return BTreeSet::new();
    }
    let listed = output_of(Command::new("dpkg").arg("-L").args(packages));
    let paths = listed
        .lines()
        .map(Path::new)
        .filter(|path| path.is_absolute());
    let is_used = |path: &&Path| {
        let share = path.strip_prefix("/usr/share").unwrap_or(Path::new(""));
        !FOR_PEOPLE.iter().any(|part| share.starts_with(part))
    };
    paths.filter(is_used).map(real).collect()
}

/// The output of a command, even if it failed for some of its arguments.
fn output_of(command: &mut Command) -> String {
    let output = command.env("LC_ALL", "C").output();
    output.map_or_else(
        |_| String::new(),
        |output| String::from_utf8_lossy(&output.stdout).into_owned(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(lookups: &FileLookups, named: &[&Path]) -> FileSelection {
        let named = named.iter().map(|path| path.to_path_buf()).collect();
        FileSelection::of(lookups.clone(), &named).unwrap()
    }

    /// Writes files below a temporary directory, which counts as personal.
    fn write<const N: usize>(files: [(&str, &str); N]) -> (tempfile::TempDir, [PathBuf; N]) {
        let home = tempfile::tempdir().unwrap();
        let real = home.path().canonicalize().unwrap();
        let files = files.map(|(name, text)| {
            let path = real.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text).unwrap();
            path
        });
        (home, files)
    }

    #[test]
    fn personal_files_and_secrets_stay_outside_unless_named() {
        let (_home, files) = write([
            ("app/bin/server.py", "import lib"),
            ("app/lib.py", ""),
            ("app/.env", "PASSWORD=x"),
            ("app/server.key", "-----BEGIN PRIVATE KEY-----"),
            ("app/server.pem", "-----BEGIN CERTIFICATE-----"),
            ("notes/diary", "x"),
        ]);
        let [server, lib, env, key, certificate, diary] = &files;
        let lookups = FileLookups {
            files: files.iter().cloned().collect(),
            programs: BTreeSet::new(),
        };
        let by_server = chosen(&lookups, &[server]);
        for path in [server, lib, certificate] {
            assert!(by_server.files.has(path), "{}", path.display());
        }
        assert_eq!(
            by_server.withheld,
            [env, key, diary].map(Clone::clone).into()
        );
        assert!(!by_server.files.has(env) && !by_server.files.has(key));
        let with_key = chosen(&lookups, &[server, key]);
        assert!(with_key.files.has(key));
    }

    #[test]
    fn a_project_is_no_personal_file_wherever_its_program_lies() {
        let names = [
            "kv/package.json",
            "kv/dist/src/server.js",
            "kv/config/default.json",
            "kv/node_modules/.bin/x/y.json",
            "other/notes.json",
        ];
        let (_home, files) = write(names.map(|name| (name, "{}")));
        let lookups = FileLookups {
            files: files.iter().cloned().collect(),
            programs: BTreeSet::new(),
        };
        let by_server = chosen(&lookups, &[&files[1]]);
        assert_eq!(by_server.withheld, [files[4].clone()].into());
    }

    #[test]
    fn what_only_the_machine_looked_for_is_missing_once() {
        let known = chosen(&FileLookups::default(), &[]);
        let inside = FileLookups {
            files: ["/usr/bin/id", "/no/such/file", "/proc/self"]
                .map(PathBuf::from)
                .into(),
            programs: BTreeSet::new(),
        };
        assert_eq!(known.missing(&inside), ["/usr/bin/id".into()].into());
        let learned = known.with(inside.clone(), &BTreeSet::new()).unwrap();
        assert_eq!(learned.missing(&inside), BTreeSet::new());
        assert!(learned.files.has(Path::new("/usr/bin/id")));
    }
}
