//! Selects the host's files for the machine: those that programs looked up, and the rest of their
//! packages, except for files that may contain a secret.
//!
//! A trial with one restart does not look up files that only other failures need. These are
//! mostly in the same packages.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize};

use super::image::ImageFiles;
use crate::program::cache;
use crate::program::paths::write_atomically;

/// File names that mark the root directory of a project. Those of a repository are tried first,
/// then the manifests of build tools.
const PROJECT_MARKERS: [&[&str]; 2] = [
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
const VIRTUAL_DIRS: [&str; 4] = ["/proc", "/sys", "/dev", "/run"];
/// Parts of packages, below `/usr/share`, that no program reads.
const DOCUMENTATION_DIRS: [&str; 7] = ["bug", "doc", "i18n", "info", "lintian", "locale", "man"];
/// Names of folders that contain libraries.
const LIBRARIES: [&str; 6] = ["lib", "lib64", "libs", "libexec", "node_modules", "share"];
/// A library folder with more files than this is not added as a whole.
const LIBRARY_MAX: usize = 1000;
/// Larger files are only added if they were looked up.
const FILE_BYTES_MAX: u64 = 16 << 20;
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
    /// The looked-up files that a process tried to execute.
    pub(crate) programs: BTreeSet<PathBuf>,
}

/// The files of the host that some work needs, as the cache stores them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct FileSelection {
    lookups: FileLookups,
    pub(crate) files: ImageFiles,
    /// Files that were looked up, but are personal or may contain a secret.
    pub(crate) withheld: BTreeSet<PathBuf>,
    /// The fingerprint of the files at the time when they were selected.
    key: String,
}

impl FileSelection {
    /// Chooses the machine's files from those that were looked up, and adds the rest of their
    /// packages. Private files are withheld, but `required` ones are always included.
    pub(crate) fn from_lookups(
        lookups: FileLookups,
        required: &BTreeSet<PathBuf>,
    ) -> anyhow::Result<Self> {
        let is_required =
            |path: &PathBuf| required.contains(path) || lookups.programs.contains(path);
        let folders = required
            .iter()
            .chain(&lookups.programs)
            .filter(|path| path.exists());
        let folders: BTreeSet<PathBuf> = folders.filter_map(|path| project_folder(path)).collect();
        let is_in_project = |path: &Path| path.ancestors().any(|above| folders.contains(above));
        // A file in a home or temporary directory is personal, unless it belongs to the project of
        // a program that the suite names or runs.
        let is_public = |path: &Path| personal_root(path).is_none() || is_in_project(path);
        let (mut chosen, mut withheld) = (BTreeSet::new(), BTreeSet::new());
        for path in lookups
            .files
            .iter()
            .chain(required)
            .filter(|path| exists_on_host(path))
        {
            if is_required(path) || is_public(path) && !is_secret(path) {
                chosen.insert(path.clone());
            } else if is_data_file(path) {
                withheld.insert(path.clone());
            }
        }
        chosen.extend(related_files(&chosen));
        let mut files = ImageFiles::system_files()?;
        chosen.iter().try_for_each(|path| files.add_path(path))?;
        withheld.retain(|path| !files.contains(&resolve_parent_links(path)));
        let key = files.fingerprint();
        Ok(Self {
            lookups,
            files,
            withheld,
            key,
        })
    }

    /// Locks the cache entry `name`, waiting while another process selects files for it. The lock
    /// is held until the returned file is dropped.
    pub(crate) async fn lock_cache_entry(name: &str) -> anyhow::Result<File> {
        let lock = File::create(Self::cache_path(name)?.with_extension("lock"))?;
        Ok(tokio::task::spawn_blocking(move || lock.lock().map(|()| lock)).await??)
    }

    /// The selection in the cache, unless any of its files has changed.
    pub(crate) fn load_cached(name: &str) -> anyhow::Result<Option<Self>> {
        let cached = fs::read(Self::cache_path(name)?).ok();
        let cached = cached.and_then(|text| serde_json::from_slice::<Self>(&text).ok());
        Ok(cached.filter(|cached| cached.files.fingerprint() == cached.key))
    }

    pub(crate) fn save_to_cache(&self, name: &str) -> anyhow::Result<()> {
        Ok(write_atomically(
            &Self::cache_path(name)?,
            serde_json::to_vec(self)?,
        )?)
    }

    fn cache_path(name: &str) -> anyhow::Result<PathBuf> {
        let name = format!("{}.json", cache::hash_bytes(name.as_bytes()));
        Ok(cache::ensure_directory("files")?.join(name))
    }

    /// Files of the host that were looked up in the machine, but were missing there.
    pub(crate) fn missing_files(&self, guest_lookups: &FileLookups) -> BTreeSet<PathBuf> {
        let unknown = guest_lookups.files.difference(&self.lookups.files);
        let missing = unknown.filter(|path| {
            exists_on_host(path) && !self.files.contains(&resolve_parent_links(path))
        });
        missing.cloned().collect()
    }

    /// Adds the files that were looked up in the machine.
    pub(crate) fn with_lookups(
        mut self,
        guest_lookups: FileLookups,
        required: &BTreeSet<PathBuf>,
    ) -> anyhow::Result<Self> {
        let existing =
            |paths: BTreeSet<PathBuf>| paths.into_iter().filter(|path| exists_on_host(path));
        self.lookups.files.extend(existing(guest_lookups.files));
        self.lookups
            .programs
            .extend(existing(guest_lookups.programs));
        Self::from_lookups(self.lookups, required)
    }
}

/// Whether the host has this file, and the machine could need it.
fn exists_on_host(path: &Path) -> bool {
    !VIRTUAL_DIRS
        .iter()
        .any(|directory| path.starts_with(directory))
        && path.exists()
}

/// Whether the path is a regular file that is not executable.
fn is_data_file(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.is_file() && metadata.mode() & 0o111 == 0)
}

/// Resolves the symbolic links in a path's directory, but not in its last component.
pub(crate) fn resolve_parent_links(path: &Path) -> PathBuf {
    let folder = path.parent().and_then(|folder| folder.canonicalize().ok());
    match (folder, path.file_name()) {
        (Some(folder), Some(name)) => folder.join(name),
        _ => path.to_owned(),
    }
}

/// The other files of the packages that contain the `chosen` files. For an unpackaged library file,
/// the other files in its folder.
fn related_files(chosen: &BTreeSet<PathBuf>) -> Vec<PathBuf> {
    let files = chosen.iter().filter(|path| !path.is_dir());
    let files: BTreeSet<PathBuf> = files.map(|path| resolve_parent_links(path)).collect();
    let mut related = package_files(&files);
    let folders: BTreeSet<&Path> = files
        .difference(&related)
        .filter_map(|path| path.parent())
        .collect();
    let siblings: Vec<PathBuf> = folders.into_iter().flat_map(library_files).collect();
    related.extend(siblings);
    let is_wanted = |path: &PathBuf| {
        let metadata = fs::metadata(path);
        metadata.is_ok_and(|metadata| metadata.is_file() && metadata.len() <= FILE_BYTES_MAX)
            && !is_secret(path)
    };
    related.into_iter().filter(is_wanted).collect()
}

/// The files of a folder, if it belongs to a library.
fn library_files(folder: &Path) -> Vec<PathBuf> {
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

/// The home or temporary directory that contains the path, if any.
fn personal_root(path: &Path) -> Option<PathBuf> {
    let home = std::env::var_os("HOME").map(PathBuf::from);
    let home = home.filter(|home| home.parent().is_some());
    let fixed = ["/root", "/tmp", "/var/tmp"].map(PathBuf::from);
    let mut roots = home.into_iter().chain(fixed);
    roots.find(|root| path.starts_with(root)).or_else(|| {
        let user = path.strip_prefix("/home").ok()?.components().next()?;
        Some(Path::new("/home").join(user))
    })
}

/// The project folder of a program in a personal directory. It is never the whole home directory.
fn project_folder(path: &Path) -> Option<PathBuf> {
    let home = personal_root(path)?;
    let ancestors = path.ancestors().skip(usize::from(!path.is_dir()));
    let inside = ancestors.take_while(|folder| *folder != home);
    let inside = Vec::from_iter(inside);
    let has_one =
        |folder: &Path, marks: &[&str]| marks.iter().any(|mark| folder.join(mark).exists());
    let project = PROJECT_MARKERS.iter().find_map(|marks| {
        let mut folders = inside.iter();
        folders.find(|folder| has_one(folder, marks))
    });
    let folder = project.or(inside.get(1)).or(inside.first());
    folder.map(|folder| (*folder).to_owned())
}

/// Whether a file is not world-readable, or its name or content suggests a secret.
fn is_secret(path: &Path) -> bool {
    let Ok(metadata) = fs::metadata(path) else {
        return false;
    };
    if metadata.is_dir() {
        return false;
    }
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_key = || {
        let extension = path.extension().unwrap_or_default();
        let has_key_extension = extension == "pem" || extension == "key";
        has_key_extension
            && fs::read(path)
                .is_ok_and(|text| memchr::memmem::find(&text, b"PRIVATE KEY").is_some())
    };
    metadata.mode() & 0o004 == 0
        || SECRETS.contains(&&*name)
        || name.starts_with(".env.")
        || is_key()
}

/// All files of the Debian packages that contain any of `files`. Empty if `dpkg` is not installed.
fn package_files(files: &BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
    // Packages may list a file in /lib that is now in /usr/lib.
    let unmerged = files
        .iter()
        .filter_map(|path| path.strip_prefix("/usr").ok());
    let unmerged = unmerged.map(|path| Path::new("/").join(path));
    let owners = read_output(Command::new("dpkg").arg("-S").args(files).args(unmerged));
    let owners = owners
        .lines()
        .filter(|line| !line.starts_with("diversion "));
    let owners = owners.filter_map(|line| line.split_once(": "));
    let packages: BTreeSet<&str> = owners.flat_map(|(names, _)| names.split(", ")).collect();
    if packages.is_empty() {
        return BTreeSet::new();
    }
    let listed = read_output(Command::new("dpkg").arg("-L").args(packages));
    let paths = listed
        .lines()
        .map(Path::new)
        .filter(|path| path.is_absolute());
    let is_used = |path: &&Path| {
        let share = path.strip_prefix("/usr/share").unwrap_or(Path::new(""));
        !DOCUMENTATION_DIRS
            .iter()
            .any(|part| share.starts_with(part))
    };
    paths.filter(is_used).map(resolve_parent_links).collect()
}

/// The output of a command, even if it failed for some of its arguments.
fn read_output(command: &mut Command) -> String {
    let output = command.env("LC_ALL", "C").output();
    output.map_or_else(
        |_| String::new(),
        |output| String::from_utf8_lossy(&output.stdout).into_owned(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(lookups: &FileLookups, named: &[&Path]) -> FileSelection {
        let named = named.iter().map(|path| path.to_path_buf()).collect();
        FileSelection::from_lookups(lookups.clone(), &named).unwrap()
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
        let by_server = select(&lookups, &[server]);
        for path in [server, lib, certificate] {
            assert!(by_server.files.contains(path), "{}", path.display());
        }
        assert_eq!(
            by_server.withheld,
            [env, key, diary].map(Clone::clone).into()
        );
        assert!(!by_server.files.contains(env) && !by_server.files.contains(key));
        let with_key = select(&lookups, &[server, key]);
        assert!(with_key.files.contains(key));
    }

    #[test]
    fn all_files_of_a_programs_project_are_selected() {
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
        let by_server = select(&lookups, &[&files[1]]);
        assert_eq!(by_server.withheld, [files[4].clone()].into());
    }

    #[test]
    fn a_file_accessed_only_in_the_machine_is_missing_once() {
        let known = select(&FileLookups::default(), &[]);
        let inside = FileLookups {
            files: ["/usr/bin/id", "/no/such/file", "/proc/self"]
                .map(PathBuf::from)
                .into(),
            programs: BTreeSet::new(),
        };
        assert_eq!(known.missing_files(&inside), ["/usr/bin/id".into()].into());
        let learned = known
            .with_lookups(inside.clone(), &BTreeSet::new())
            .unwrap();
        assert_eq!(learned.missing_files(&inside), BTreeSet::new());
        assert!(learned.files.contains(Path::new("/usr/bin/id")));
    }
}
