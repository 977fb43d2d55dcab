//! Finds the programs that a project builds, to run one as a node.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use serde_json::Value as Json;
use tribunal_targets::custom::compose::FILES;
use tribunal_targets::target::program;

use super::Language;
use super::procfile::{self, ProcfileEntry};
use super::python::find_application;
use super::start_script::{NODE_EXTENSIONS, StartScript, TYPESCRIPT_RUNNERS};

/// Maximum number of entries that are examined per folder.
const ENTRIES_MAX: usize = 1000;
/// A larger file is not examined as a shell script.
const SCRIPT_BYTES_MAX: u64 = 1 << 20;
/// Conventional names of server scripts, the most common first.
const SERVER_STEMS: [&str; 4] = ["server", "main", "app", "index"];
/// Conventional names of scripts that are not servers.
const NON_SERVER_STEMS: [&str; 5] = ["setup", "conftest", "noxfile", "fabfile", "gulpfile"];
/// Usual folders of virtual environments for Python.
pub(super) const VIRTUAL_ENVIRONMENTS: [&str; 3] = [".venv", "venv", "env"];
/// Name fragments of JAR files that do not contain the program.
const NON_PROGRAM_JARS: [&str; 5] = ["-sources", "-javadoc", "-tests", "-plain", "original-"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeProgram {
    /// The interpreter and its options. A path is relative to the project.
    pub interpreter: Vec<String>,
    /// The folder with the Python modules, relative to the project.
    pub python_path: Option<PathBuf>,
    /// The path of the program, relative to the project if it lies within the project.
    pub file: PathBuf,
    /// Whether `file` is not a path, but the name of a program in `PATH` or of a Python module.
    pub in_path: bool,
    /// How the program was found, for messages.
    pub found_by: String,
    /// The command that builds it, if it does not exist yet.
    pub build: Option<String>,
    /// The processes of the project's Procfile, if it has several. They are then run instead of
    /// `file`.
    pub processes: Vec<ProcfileEntry>,
    /// Whether `file` is a Compose file rather than a program. Its services are then run as the
    /// nodes.
    pub is_compose: bool,
    pub language: Language,
}

/// Lists what [`NodeProgram::find_all`] looks for, for the error message.
pub(crate) const LOOKED_FOR: &str = "a Compose file, Procfile, Cargo.toml, go.mod, package.json, a .jar in target/ or build/libs/, \
                              server.py (main, app, index; .py or .js), a Python package with \
                              __main__.py or server.py, here or in src/, a single script, a single \
                              executable file here or in bin/";

impl NodeProgram {
    /// Finds the program given by `--bin`: a path, a name in `PATH`, or one of [`Self::find_all`].
    pub(crate) fn named(project: &Path, name: &str) -> Result<Self, String> {
        let given = Path::new(name);
        let found_by = format!("--bin {name}");
        let find_known = |file: &Path| {
            let mut programs = Self::find_all(project).into_iter();
            programs.find(|program| program.file == file)
        };
        let candidates = [given.to_owned(), project.join(given)];
        let Some(path) = candidates.iter().find(|path| path.is_file()) else {
            if let Some(known) = find_known(given.strip_prefix(".").unwrap_or(given)) {
                return Ok(known);
            }
            if name.contains('/') {
                return Err(format!(
                    "{name} does not exist; build it first, or correct --bin"
                ));
            }
            program::find(name)?;
            let bare = Self::from_file(given.to_owned(), found_by);
            return Ok(Self {
                in_path: true,
                interpreter: Vec::new(),
                ..bare
            });
        };
        let canonical = |path: &Path| path.canonicalize().map_err(|e| format!("{name}: {e}"));
        let (path, project) = (canonical(path)?, canonical(project)?);
        let file = path
            .strip_prefix(&project)
            .map_or(path.clone(), Path::to_owned);
        let known = find_known(&file);
        Ok(known
            .unwrap_or_else(|| Self::from_file(file, found_by).with_local_interpreter(&project)))
    }

    /// The programs of a project's Procfile and the servers that they need. A single program
    /// counts only if the project's other files do not say enough.
    pub(crate) fn several(project: &Path) -> Option<Self> {
        let processes = procfile::read_entries(project);
        let application = find_application(project).map(|(file, _)| file);
        if processes.len() == 1 && application.is_none() && !needs_own_command(project) {
            return None;
        }
        let names: Vec<&str> = processes.iter().map(|it| it.name.as_str()).collect();
        let file = [
            Some("Procfile"),
            application.as_deref(),
            Some("package.json"),
        ]
        .into_iter()
        .flatten()
        .find(|name| project.join(name).is_file())?;
        let mut program = Self::from_file(file.into(), names.join(", "));
        if file == "package.json" {
            program.language = Language::Node;
            program.build = find_node_scripts(project)
                .into_iter()
                .find_map(|script| script.build);
        }
        (!processes.is_empty()).then_some(Self {
            processes,
            interpreter: Vec::new(),
            ..program
        })
    }

    /// Finds the programs that may be the project's server; see [`LOOKED_FOR`].
    pub(crate) fn find_all(project: &Path) -> Vec<Self> {
        // Build manifests are the strongest evidence, so they come before guesses by file name.
        let built = [
            find_cargo_binaries(project),
            find_go_programs(project),
            find_node_scripts(project),
            Vec::from_iter(find_jar(project)),
        ]
        .concat();
        if !built.is_empty() {
            return built;
        }
        let finders = [
            find_conventional_scripts,
            find_python_packages,
            find_other_programs,
        ];
        let mut found = finders.iter().map(|finder| finder(project));
        let programs = found
            .find(|programs| !programs.is_empty())
            .unwrap_or_default();
        let programs = programs.into_iter();
        programs
            .map(|program| program.with_local_interpreter(project))
            .collect()
    }

    /// Whether a suite has the path of this program.
    pub(crate) fn is_named_in(&self, suite: &str) -> bool {
        let mut words =
            suite.split(|letter: char| letter.is_whitespace() || "\"',[]".contains(letter));
        words.any(|word| word.contains('/') && Path::new(word).ends_with(&self.file))
    }

    /// Uses the interpreter that is installed in the project: the Python of a virtual environment,
    /// which has the required packages, or a program that runs TypeScript.
    fn with_local_interpreter(mut self, project: &Path) -> Self {
        let extension = self.file.extension().and_then(OsStr::to_str).unwrap_or("");
        let installed = match self.interpreter.first().map(String::as_str) {
            Some("python3") => find_local_python(project),
            Some("node") if extension.ends_with("ts") => TYPESCRIPT_RUNNERS
                .map(|name| format!("node_modules/.bin/{name}"))
                .into_iter()
                .find(|path| project.join(path).exists()),
            _ => None,
        };
        if let (Some(first), Some(installed)) = (self.interpreter.first_mut(), installed) {
            *first = installed;
        }
        self
    }

    pub(super) fn from_file(file: PathBuf, found_by: String) -> Self {
        let extension = file.extension().and_then(OsStr::to_str).unwrap_or("");
        let (interpreter, language): (&[&str], _) = match extension {
            "py" => (&["python3"], Language::Python),
            _ if NODE_EXTENSIONS.contains(&extension) => (&["node"], Language::Node),
            "jar" => (&["java", "-jar"], Language::Java),
            "sh" => (&["bash"], Language::Shell),
            _ => (&[], Language::Python),
        };
        Self {
            interpreter: interpreter.iter().map(|word| (*word).to_owned()).collect(),
            python_path: None,
            file,
            in_path: false,
            found_by,
            build: None,
            processes: Vec::new(),
            is_compose: false,
            language,
        }
    }

    /// The services of a Compose file.
    pub(crate) fn composed(project: &Path) -> Option<Self> {
        let name = FILES.iter().find(|name| project.join(name).is_file())?;
        let text = fs::read_to_string(project.join(name)).ok()?;
        let build = match text.contains("build:") {
            true => "docker compose build",
            false => "docker compose pull",
        };
        let program = Self::from_file(name.into(), "a Compose project".to_owned());
        Some(Self {
            is_compose: true,
            build: Some(build.to_owned()),
            ..program
        })
    }

    fn with_build_command(project: &Path, file: PathBuf, found_by: String, build: String) -> Self {
        let missing = !project.join(&file).exists();
        Self {
            build: missing.then_some(build),
            ..Self::from_file(file, found_by)
        }
    }
}

/// The Python of the project's virtual environment, relative to the project.
pub(super) fn find_local_python(project: &Path) -> Option<String> {
    let paths = VIRTUAL_ENVIRONMENTS.map(|folder| format!("{folder}/bin/python"));
    paths.into_iter().find(|path| project.join(path).exists())
}

/// Whether the only command of the Procfile, or else the start script, must be run as it is.
fn needs_own_command(project: &Path) -> bool {
    let programs = NodeProgram::find_all(project);
    if project.join("Procfile").is_file() {
        return programs.len() != 1;
    }
    let start = read_node_package(project)
        .as_ref()
        .and_then(parse_start_script);
    // In a project of another language, the script usually starts a front end.
    let is_node = programs
        .iter()
        .all(|program| program.language == Language::Node);
    let is_found = |start: StartScript| {
        start.is_complete
            && programs
                .iter()
                .all(|program| program.file == Path::new(&start.file))
    };
    programs.is_empty() || (is_node && !start.is_some_and(is_found))
}

/// The text that `key` has in each `section` of a Cargo manifest.
fn read_manifest_values<'a>(manifest: &'a str, section: &str, key: &str) -> Vec<&'a str> {
    // A line-based scan is enough for names, and avoids a dependency on a TOML parser.
    let mut is_within = false;
    let mut values = Vec::new();
    for line in manifest.lines().map(str::trim) {
        if line.starts_with('[') {
            is_within = line.starts_with(section);
        } else if let Some((name, value)) = line.split_once('=')
            && is_within
            && name.trim() == key
        {
            values.extend(value.split(['"', '\'']).nth(1));
        }
    }
    values
}

/// The names of a Rust package's binaries, or only the one that `cargo run` starts by default.
fn list_cargo_binaries(project: &Path) -> BTreeSet<String> {
    let Ok(manifest) = fs::read_to_string(project.join("Cargo.toml")) else {
        return BTreeSet::new();
    };
    let values = |section, key| read_manifest_values(&manifest, section, key);
    if let [default] = values("[package]", "default-run")[..] {
        return BTreeSet::from([default.to_owned()]);
    }
    let declared_paths = values("[[bin]]", "path");
    let is_undeclared_source = |file: &Path| {
        file.is_file() && declared_paths.iter().all(|path| project.join(path) != file)
    };
    let mut names = values("[[bin]]", "name");
    if is_undeclared_source(&project.join("src/main.rs")) {
        names.extend(values("[package]", "name"));
    }
    let entries = sorted_entries(&project.join("src/bin"));
    let binaries = entries.iter().filter(|entry| {
        let is_source = entry.extension() == Some(OsStr::new("rs"));
        (is_source && is_undeclared_source(entry)) || is_undeclared_source(&entry.join("main.rs"))
    });
    names.extend(binaries.filter_map(|entry| entry.file_stem()?.to_str()));
    names.into_iter().map(str::to_owned).collect()
}

/// Prefers the release build of a binary, and uses the debug build only if no release build exists.
fn find_cargo_binaries(project: &Path) -> Vec<NodeProgram> {
    let locate = |name: String| {
        let path_for = |profile: &str| Path::new("target").join(profile).join(&name);
        let is_built = |profile: &str| project.join(path_for(profile)).exists();
        let debug_only = !is_built("release") && is_built("debug");
        let file = path_for(if debug_only { "debug" } else { "release" });
        let found_by = format!("Cargo.toml, binary {name}");
        NodeProgram::with_build_command(project, file, found_by, "cargo build --release".into())
    };
    list_cargo_binaries(project)
        .into_iter()
        .map(locate)
        .collect()
}

/// Finds the name and package of each program of a Go module: at its root, and in `cmd`.
pub(super) fn find_go_packages(project: &Path) -> Vec<(String, String)> {
    let module = fs::read_to_string(project.join("go.mod")).unwrap_or_default();
    let Some(path) = module.lines().find_map(|line| line.strip_prefix("module ")) else {
        return Vec::new();
    };
    let module_name = path.trim().rsplit('/').next().unwrap_or_default();
    let mut packages = Vec::new();
    if is_go_program(project) {
        packages.push((module_name.to_owned(), ".".to_owned()));
    }
    for folder in sorted_entries(&project.join("cmd")) {
        if let Some(name) = folder.file_name().and_then(OsStr::to_str)
            && is_go_program(&folder)
        {
            packages.push((name.to_owned(), format!("./cmd/{name}")));
        }
    }
    packages
}

fn find_go_programs(project: &Path) -> Vec<NodeProgram> {
    let mut programs = Vec::new();
    for (name, package) in find_go_packages(project) {
        // The built program needs another file name if a package folder already has its name.
        let file = match project.join(&name).is_dir() {
            true => Path::new("bin").join(&name),
            false => PathBuf::from(&name),
        };
        let build = format!("go build -o {} {package}", file.display());
        let found_by = format!("go.mod, program {name}");
        programs.push(NodeProgram {
            language: Language::Go,
            ..NodeProgram::with_build_command(project, file, found_by, build)
        });
    }
    programs
}

/// Whether a folder holds the package `main`.
fn is_go_program(folder: &Path) -> bool {
    sorted_entries(folder).iter().any(|file| {
        let is_source = file.extension() == Some(OsStr::new("go"));
        let text = is_source.then(|| fs::read_to_string(file).unwrap_or_default());
        let has_line = |wanted| {
            text.iter()
                .flat_map(|text| text.lines())
                .any(|line| line.trim_end() == wanted)
        };
        has_line("package main") && !has_line("//go:build ignore")
    })
}

fn read_node_package(project: &Path) -> Option<Json> {
    serde_json::from_slice(&fs::read(project.join("package.json")).ok()?).ok()
}

fn parse_start_script(package: &Json) -> Option<StartScript> {
    StartScript::parse(package["scripts"]["start"].as_str()?)
}

/// The files in a Node package's `bin`, or only the one that has the package's name.
fn list_node_binaries(package: &Json) -> Vec<&str> {
    let name = package["name"].as_str().unwrap_or_default();
    let name = name.rsplit('/').next().unwrap_or_default();
    let binaries = &package["bin"];
    if let Some(file) = binaries.as_str().or_else(|| binaries[name].as_str()) {
        return vec![file];
    }
    let files = binaries
        .as_object()
        .into_iter()
        .flat_map(|all| all.values());
    Vec::from_iter(BTreeSet::from_iter(files.filter_map(Json::as_str)))
}

/// Finds a Node package's scripts: the one that `start` runs, or else those of `bin`, `main`, or a
/// usual name. If a file does not exist yet, sets `npm run build` as the build command.
fn find_node_scripts(project: &Path) -> Vec<NodeProgram> {
    let Some(package) = read_node_package(project) else {
        return Vec::new();
    };
    let to_program = |file: &str| {
        let file = file.trim_start_matches("./");
        let found_by = format!("package.json, {file}");
        NodeProgram {
            interpreter: vec!["node".into()],
            language: Language::Node,
            ..NodeProgram::with_build_command(
                project,
                file.into(),
                found_by,
                "npm run build".into(),
            )
        }
    };
    let is_built = package["scripts"]["build"].is_string();
    let exists = |file: &&str| project.join(file).is_file();
    let will_exist = |file: &&str| is_built || exists(file);
    if let Some(start) = parse_start_script(&package).filter(|start| will_exist(&&*start.file)) {
        return vec![NodeProgram {
            interpreter: start.interpreter(project),
            ..to_program(&start.file)
        }];
    }
    let usual = |extension: &str| {
        ["", "src/"].map(|folder| SERVER_STEMS.map(|stem| format!("{folder}{stem}.{extension}")))
    };
    let (scripts, sources) = (usual("js").concat(), usual("ts").concat());
    // `main` is what other packages import.
    let main = package["main"].as_str();
    let choices: [Vec<&str>; 5] = [
        list_node_binaries(&package)
            .into_iter()
            .filter(will_exist)
            .collect(),
        main.into_iter().filter(exists).collect(),
        scripts.iter().map(String::as_str).filter(exists).collect(),
        main.into_iter().filter(will_exist).collect(),
        sources.iter().map(String::as_str).filter(exists).collect(),
    ];
    let files = choices.into_iter().find(|files| !files.is_empty());
    let programs = files.into_iter().flatten().map(to_program);
    programs
        .map(|program| program.with_local_interpreter(project))
        .collect()
}

/// Finds the largest JAR of Maven or Gradle, which is the one that contains the dependencies.
fn find_jar(project: &Path) -> Option<NodeProgram> {
    let is_program = |file: &PathBuf| {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        name.ends_with(".jar") && !NON_PROGRAM_JARS.iter().any(|part| name.contains(part))
    };
    ["target", "build/libs"].iter().find_map(|folder| {
        let files = sorted_entries(&project.join(folder)).into_iter();
        let size = |file: &PathBuf| file.metadata().map_or(0, |file| file.len());
        let largest = files.filter(is_program).max_by_key(size)?;
        let file = Path::new(folder).join(largest.file_name()?);
        Some(NodeProgram::from_file(
            file.clone(),
            file.display().to_string(),
        ))
    })
}

fn program_at(file: PathBuf) -> NodeProgram {
    let found_by = file.display().to_string();
    NodeProgram::from_file(file, found_by)
}

fn find_conventional_scripts(project: &Path) -> Vec<NodeProgram> {
    let names = SERVER_STEMS
        .iter()
        .flat_map(|stem| ["py", "js"].map(|kind| PathBuf::from(format!("{stem}.{kind}"))));
    let files = names.filter(|name| project.join(name).is_file());
    files.map(program_at).collect()
}

/// Finds the Python packages to run as modules. Run as a file, one could not import its siblings.
fn find_python_packages(project: &Path) -> Vec<NodeProgram> {
    let find_module = |folder: &str, package: &Path| {
        let name = package.file_name()?.to_str()?;
        let is_package = package.join("__init__.py").is_file();
        let stems = ["__main__"].into_iter().chain(SERVER_STEMS);
        let mut stems = stems.filter(|stem| package.join(format!("{stem}.py")).is_file());
        let stem = stems
            .next()
            .filter(|stem| is_package || *stem == "__main__")?;
        let module = match stem {
            "__main__" => name.to_owned(),
            _ => format!("{name}.{stem}"),
        };
        Some(NodeProgram {
            interpreter: vec!["python3".into(), "-m".into()],
            python_path: Some(folder.into()),
            file: module.into(),
            in_path: true,
            ..program_at(Path::new(folder).join(name).join(format!("{stem}.py")))
        })
    };
    let mut programs = Vec::new();
    for folder in ["src", ""] {
        let packages = sorted_entries(&project.join(folder));
        programs.extend(
            packages
                .iter()
                .filter_map(|package| find_module(folder, package)),
        );
    }
    programs
}

/// Finds the only script of the directory, or else all its scripts, and the executable files of the
/// directory and of its `bin`.
fn find_other_programs(project: &Path) -> Vec<NodeProgram> {
    let is_script = |file: &PathBuf| {
        let extension = file.extension().and_then(OsStr::to_str);
        let stem = file.file_stem().and_then(OsStr::to_str).unwrap_or_default();
        let is_server = !NON_SERVER_STEMS.contains(&stem) && !stem.ends_with(".config");
        matches!(extension, Some("py" | "js")) && is_server && file.is_file()
    };
    let is_executable = |file: &PathBuf| {
        let meta = file.metadata();
        meta.is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
    };
    let entries = sorted_entries(project);
    let mut files: BTreeSet<PathBuf> = entries
        .iter()
        .filter(|file| is_script(file))
        .cloned()
        .collect();
    if files.len() != 1 {
        let entries = entries
            .into_iter()
            .chain(sorted_entries(&project.join("bin")));
        files.extend(entries.filter(|file| is_executable(file) && !is_cluster_script(file)));
    }
    let files = files
        .iter()
        .filter_map(|file| file.strip_prefix(project).ok());
    files.map(|file| program_at(file.to_owned())).collect()
}

/// Whether a shell script starts several processes in the background, or kills some by name. Such a
/// script manages a whole cluster, and may erase its data, so it must not become the command of a node.
fn is_cluster_script(file: &Path) -> bool {
    let is_small = file
        .metadata()
        .is_ok_and(|meta| meta.len() <= SCRIPT_BYTES_MAX);
    let Some(text) = is_small.then(|| fs::read_to_string(file).ok()).flatten() else {
        return false;
    };
    let is_shell = text
        .lines()
        .next()
        .is_some_and(|line| line.starts_with("#!") && line.contains("sh"));
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    let words: Vec<&str> = lines.flat_map(str::split_whitespace).collect();
    let jobs = words.iter().filter(|word| **word == "&").count();
    let has_several_jobs = jobs > 1 || (jobs == 1 && words.contains(&"done"));
    (is_shell || file.extension() == Some(OsStr::new("sh")))
        && (has_several_jobs || words.contains(&"pkill") || words.contains(&"killall"))
}

/// Lists a folder in sorted order; empty if it cannot be read.
pub(super) fn sorted_entries(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = paths.take(ENTRIES_MAX).map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The program that is found in a project with these files.
    fn find_in(files: &[(&str, &str)]) -> Option<NodeProgram> {
        let mut programs = find_all_in(files);
        assert!(programs.len() <= 1, "{programs:?}");
        programs.pop()
    }

    fn find_all_in(files: &[(&str, &str)]) -> Vec<NodeProgram> {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let file = dir.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(&file, text).unwrap();
            let mode = if text.starts_with("#!") { 0o755 } else { 0o644 };
            fs::set_permissions(&file, fs::Permissions::from_mode(mode)).unwrap();
        }
        NodeProgram::find_all(dir.path())
    }

    const PACKAGE: (&str, &str) = ("Cargo.toml", "[package]\nname = \"kv\"\n\n[dependencies]\n");

    #[test]
    fn a_rust_packages_binary_is_found_built_or_not() {
        let main = ("src/main.rs", "");
        let program = find_in(&[PACKAGE, main]).unwrap();
        assert_eq!(program.file, Path::new("target/release/kv"));
        assert_eq!(program.build.as_deref(), Some("cargo build --release"));
        let program = find_in(&[PACKAGE, main, ("target/debug/kv", "#!")]).unwrap();
        assert_eq!(
            (program.file.to_str(), program.build),
            (Some("target/debug/kv"), None)
        );
        let program = find_in(&[PACKAGE, ("src/bin/node.rs", ""), ("src/lib.rs", "")]).unwrap();
        assert_eq!(program.file, Path::new("target/release/node"));
        let named = (
            "Cargo.toml",
            "[package]\nname = \"kv\"\n[[bin]]\nname = \"kvd\"\n",
        );
        assert_eq!(
            find_in(&[named]).unwrap().file,
            Path::new("target/release/kvd")
        );
        // A library is no server.
        assert_eq!(find_in(&[PACKAGE, ("src/lib.rs", "")]), None);
    }

    #[test]
    fn a_go_modules_program_is_found_at_its_root_or_in_cmd() {
        let module = ("go.mod", "module example.org/x/kv\n\ngo 1.24\n");
        let main = "// A server.\npackage main\n";
        let program = find_in(&[module, ("serve.go", main)]).unwrap();
        assert_eq!(program.file, Path::new("kv"));
        assert_eq!(program.language, Language::Go);
        let library = ("kv.go", "package kv\n");
        let program = find_in(&[module, library, ("cmd/kvd/main.go", main)]).unwrap();
        assert_eq!(program.build.as_deref(), Some("go build -o kvd ./cmd/kvd"));
        let package = ("kv/store.go", "package kv\n");
        let program = find_in(&[module, package, ("main.go", main)]).unwrap();
        assert_eq!(program.build.as_deref(), Some("go build -o bin/kv ."));
    }

    #[test]
    fn scripts_archives_and_executables_are_found_with_what_starts_them() {
        let program = find_in(&[
            ("package.json", r#"{"main":"lib/kv.js"}"#),
            ("lib/kv.js", ""),
        ]);
        let program = program.unwrap();
        assert_eq!(program.interpreter, ["node"]);
        assert_eq!(program.file, Path::new("lib/kv.js"));
        assert_eq!(find_in(&[("app.py", "")]).unwrap().interpreter, ["python3"]);
        let program = find_in(&[
            ("target/kv-1.0.jar", "classes"),
            ("target/kv-1.0-sources.jar", "many sources"),
            ("target/kv-1.0-all.jar", "classes and more"),
        ]);
        let program = program.unwrap();
        assert_eq!(program.file, Path::new("target/kv-1.0-all.jar"));
        assert_eq!(program.interpreter, ["java", "-jar"]);
        assert_eq!(
            find_in(&[("bin/kv", "#!")]).unwrap().file,
            Path::new("bin/kv")
        );
        let only = find_in(&[("minikv.py", ""), ("README", "")]);
        assert_eq!(only.unwrap().file, Path::new("minikv.py"));
        assert_eq!(find_in(&[("README", "")]), None);
    }

    #[test]
    fn all_programs_are_listed_unless_the_project_names_one() {
        let list = |files: &[(&str, &str)]| {
            let programs = find_all_in(files);
            let names = programs.iter().map(|program| program.file.display());
            tribunal_results::text::join(names, " ").replace("target/release/", "")
        };
        assert_eq!(list(&[("one.py", ""), ("two.py", "")]), "one.py two.py");
        assert_eq!(
            list(&[("main.py", ""), ("server.py", "")]),
            "server.py main.py"
        );
        assert_eq!(list(&[("build", "#!"), ("bin/kv", "#!")]), "bin/kv build");
        assert_eq!(list(&[("a/__main__.py", ""), ("b/__main__.py", "")]), "a b");
        let (module, go) = (("go.mod", "module kv"), "package main");
        assert_eq!(
            list(&[module, ("cmd/bench/a.go", go), ("cmd/kvd/a.go", go)]),
            "bench kvd"
        );
        let binaries = ("package.json", r#"{"bin": {"a": "a.js", "b": "b.js"}}"#);
        assert_eq!(list(&[binaries, ("a.js", ""), ("b.js", "")]), "a.js b.js");
        let (main, tool) = (("src/main.rs", ""), ("src/bin/ctl/main.rs", ""));
        assert_eq!(list(&[PACKAGE, main, tool]), "ctl kv");
        for (more, expected) in [
            ("default-run = 'kv' # the server", "kv"),
            ("[[bin]]\nname = 'kvd'\npath = 'src/main.rs'", "ctl kvd"),
        ] {
            let manifest = format!("[package]\nname = 'kv'\n{more}");
            assert_eq!(list(&[("Cargo.toml", &manifest), main, tool]), expected);
        }
    }

    #[test]
    fn a_script_that_manages_a_cluster_is_no_node() {
        for (script, is_node) in [
            ("#!/bin/sh\n# Stop it with pkill\nexec kv \"$@\"", true),
            ("#!/bin/sh\nkv 1 &\nkv 2 &\nwait", false),
            ("#!/bin/bash\nfor id in 1 2; do\n  kv $id &\ndone", false),
            ("#!/bin/sh\npkill kv\nkv", false),
        ] {
            assert_eq!(find_in(&[("start", script)]).is_some(), is_node, "{script}");
        }
    }

    #[test]
    fn a_node_package_is_what_it_starts_built_or_not() {
        let typescript = r#"{"main":"./dist/kv.js","scripts":{"build":"tsc"}}"#;
        let program = find_in(&[("package.json", typescript), ("src/kv.ts", "")]).unwrap();
        assert_eq!(program.file, Path::new("dist/kv.js"));
        assert_eq!(program.build.as_deref(), Some("npm run build"));
        let starts =
            r#"{"main":"index.js","scripts":{"start":"node --enable-source-maps bin/kv.mjs"}}"#;
        let program = find_in(&[
            ("package.json", starts),
            ("bin/kv.mjs", ""),
            ("index.js", ""),
        ]);
        assert_eq!(program.unwrap().file, Path::new("bin/kv.mjs"));
        let starts = r#"{"scripts":{"start":"npx tsx watch src/kv.ts"}}"#;
        let tsx = ("node_modules/.bin/tsx", "#!");
        let program = find_in(&[("package.json", starts), ("src/kv.ts", ""), tsx]).unwrap();
        assert_eq!(program.interpreter, ["node_modules/.bin/tsx"]);
        assert_eq!(program.file, Path::new("src/kv.ts"));
        let ts_node = ("node_modules/.bin/ts-node", "#!");
        for (start, installed, expected) in [
            (
                "ts-node ./src/main.ts",
                ts_node,
                "node_modules/.bin/ts-node",
            ),
            ("ts-node src/main.ts", tsx, "ts-node"),
            ("node src/main.ts", ts_node, "node"),
            ("next start", ts_node, "node_modules/.bin/tsx"),
        ] {
            let package = format!(r#"{{"scripts":{{"start":"{start}"}}}}"#);
            let files = [
                ("package.json", &*package),
                ("src/main.ts", ""),
                tsx,
                installed,
            ];
            assert_eq!(find_in(&files).unwrap().interpreter, [expected], "{start}");
        }
        // Nothing says what to run.
        assert_eq!(
            find_in(&[("package.json", "{}"), ("jest.config.js", "")]),
            None
        );
    }

    #[test]
    fn a_python_package_is_run_as_a_module_by_the_projects_python() {
        let setup = ("setup.py", "");
        let package = ("src/kv/__init__.py", "");
        let program = find_in(&[setup, package, ("src/kv/server.py", "")]).unwrap();
        assert_eq!(program.interpreter, ["python3", "-m"]);
        assert_eq!(program.file, Path::new("kv.server"));
        assert_eq!(program.python_path.as_deref(), Some(Path::new("src")));
        let python = (".venv/bin/python", "#!");
        let program = find_in(&[setup, python, ("kv/__main__.py", "")]).unwrap();
        assert_eq!(program.interpreter, [".venv/bin/python", "-m"]);
        assert_eq!(program.file, Path::new("kv"));
        let program = find_in(&[python, ("server.py", "")]).unwrap();
        assert_eq!(program.interpreter, [".venv/bin/python"]);
    }

    #[test]
    fn a_package_needs_a_start_script_of_any_kind() {
        let dir = tempfile::tempdir().unwrap();
        let write = |text: &str| fs::write(dir.path().join("package.json"), text).unwrap();
        write(r#"{"scripts":{"start":"next start"}}"#);
        assert!(NodeProgram::several(dir.path()).is_some());
        fs::write(dir.path().join("server.js"), "").unwrap();
        assert!(NodeProgram::several(dir.path()).is_some());
        write(r#"{"scripts":{"start":"node --import tsx server.js"}}"#);
        assert!(NodeProgram::several(dir.path()).is_some());
        write(r#"{"scripts":{"start":"node server.js"}}"#);
        assert_eq!(NodeProgram::several(dir.path()), None);
    }

    #[test]
    fn a_named_program_may_be_in_the_project_outside_or_in_path() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("kv.py");
        fs::write(&file, "").unwrap();
        let whole = NodeProgram::named(dir.path(), file.to_str().unwrap()).unwrap();
        assert_eq!(whole.file, Path::new("kv.py"));
        assert_eq!(
            NodeProgram::named(dir.path(), "kv.py").unwrap().file,
            Path::new("kv.py")
        );
        let shell = NodeProgram::named(dir.path(), "sh").unwrap();
        assert!(shell.in_path && !whole.in_path);
        assert!(
            NodeProgram::named(dir.path(), "./no/server")
                .unwrap_err()
                .contains("build it first")
        );
        assert!(
            NodeProgram::named(dir.path(), "no-such-server")
                .unwrap_err()
                .contains("PATH")
        );
    }
}
