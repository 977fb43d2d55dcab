//! Finds the program that a project builds, to run it as a node.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tribunal_targets::custom::compose::FILES;
use tribunal_targets::program;

use super::Language;
use super::procfile::{self, ProcfileEntry};

/// Entries of a folder that are examined, at most.
const ENTRIES_MAX: usize = 1000;
/// Usual names of servers in scripting languages, the most usual first.
const STEMS: [&str; 4] = ["server", "main", "app", "index"];
/// Usual names of scripts that are no servers.
const NO_SERVERS: [&str; 5] = ["setup", "conftest", "noxfile", "fabfile", "gulpfile"];
/// Extensions that Node runs (TypeScript since 22.18), or one of the programs below.
const SCRIPTS_OF_NODE: [&str; 6] = ["js", "mjs", "cjs", "ts", "mts", "cts"];
const TYPESCRIPT: [&str; 2] = ["tsx", "ts-node"];
/// Usual folders of virtual environments for Python.
const VIRTUAL: [&str; 3] = [".venv", "venv", "env"];
/// Parts of the names of archives that are not the program.
const NO_PROGRAMS: [&str; 5] = ["-sources", "-javadoc", "-tests", "-plain", "original-"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeProgram {
    /// The interpreter and its options. A path is relative to the project.
    pub interpreter: Vec<String>,
    /// The folder with the Python modules, relative to the project.
    pub python_path: Option<PathBuf>,
    /// Relative to the project if it lies within it.
    pub file: PathBuf,
    /// Whether `file` is a name in `PATH`, or a Python module.
    pub in_path: bool,
    /// For messages.
    pub found_by: String,
    /// The command that builds it, if it does not exist yet.
    pub build: Option<String>,
    /// The processes of its Procfile, which run instead, if there are several.
    pub processes: Vec<ProcfileEntry>,
    /// Whether `file` is a Compose file, whose services run instead.
    pub is_compose: bool,
    pub language: Language,
}

/// For the error message.
pub const LOOKED_FOR: &str = "a Compose file, Procfile, Cargo.toml, go.mod, package.json, a .jar in target/ or build/libs/, \
                              server.py (main, app, index; .py or .js), a Python package with \
                              __main__.py or server.py, here or in src/, a single script, a single \
                              executable file here or in bin/";

impl NodeProgram {
    /// The program with the given path, or name in `PATH`.
    pub fn named(project: &Path, name: &str) -> Result<Self, String> {
        let given = Path::new(name);
        let found_by = format!("--bin {name}");
        let near = [given.to_owned(), project.join(given)];
        let Some(path) = near.iter().find(|path| path.is_file()) else {
            if name.contains('/') {
                return Err(format!(
                    "there is no {name}; build it first, or correct --bin"
                ));
            }
            program::find(name)?;
            let bare = Self::of_file(given.to_owned(), found_by);
            return Ok(Self {
                in_path: true,
                interpreter: Vec::new(),
                ..bare
            });
        };
        let whole = |path: &Path| path.canonicalize().map_err(|e| format!("{name}: {e}"));
        let (path, project) = (whole(path)?, whole(project)?);
        let file = path
            .strip_prefix(&project)
            .map_or(path.clone(), Path::to_owned);
        Ok(Self::of_file(file, found_by).with_environment(&project))
    }

    /// The programs of a project's Procfile, if there are several.
    pub fn several(project: &Path) -> Option<Self> {
        let processes = procfile::entries(project);
        let names: Vec<&str> = processes.iter().map(|it| it.name.as_str()).collect();
        let program = Self::of_file("Procfile".into(), names.join(", "));
        (!processes.is_empty()).then_some(Self {
            processes,
            ..program
        })
    }

    pub fn find(project: &Path) -> Option<Self> {
        let ways = [
            cargo,
            go,
            node,
            jar,
            usual_script,
            python_package,
            only_script,
            executable,
        ];
        let found = ways.iter().find_map(|way| way(project))?;
        Some(found.with_environment(project))
    }

    /// Uses the interpreter that is installed in the project: the Python of a virtual environment,
    /// which has the required packages, or a program that runs TypeScript.
    fn with_environment(mut self, project: &Path) -> Self {
        let extension = self.file.extension().and_then(OsStr::to_str).unwrap_or("");
        let installed = match self.interpreter.first().map(String::as_str) {
            Some("python3") => VIRTUAL
                .map(|folder| format!("{folder}/bin/python"))
                .to_vec(),
            Some("node") if extension.ends_with("ts") => TYPESCRIPT
                .map(|name| format!("node_modules/.bin/{name}"))
                .to_vec(),
            _ => Vec::new(),
        };
        let installed = installed
            .into_iter()
            .find(|path| project.join(path).exists());
        if let (Some(first), Some(installed)) = (self.interpreter.first_mut(), installed) {
            *first = installed;
        }
        self
    }

    fn of_file(file: PathBuf, found_by: String) -> Self {
        let extension = file.extension().and_then(OsStr::to_str).unwrap_or("");
        let (interpreter, language): (&[&str], _) = match extension {
            "py" => (&["python3"], Language::Python),
            _ if SCRIPTS_OF_NODE.contains(&extension) => (&["node"], Language::Node),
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
    pub fn composed(project: &Path) -> Option<Self> {
        let name = FILES.iter().find(|name| project.join(name).is_file())?;
        let text = fs::read_to_string(project.join(name)).ok()?;
        let build = match text.contains("build:") {
            true => "docker compose build",
            false => "docker compose pull",
        };
        let program = Self::of_file(name.into(), "a Compose project".to_owned());
        Some(Self {
            is_compose: true,
            build: Some(build.to_owned()),
            ..program
        })
    }

    fn built_by(project: &Path, file: PathBuf, found_by: String, build: String) -> Self {
        let missing = !project.join(&file).exists();
        Self {
            build: missing.then_some(build),
            ..Self::of_file(file, found_by)
        }
    }
}

/// A Rust package: its first binary, of the debug build only if there is no release build.
fn cargo(project: &Path) -> Option<NodeProgram> {
    let manifest = fs::read_to_string(project.join("Cargo.toml")).ok()?;
    let name_in = |section: &str| {
        let mut lines = manifest
            .lines()
            .skip_while(|line| line.trim() != section)
            .skip(1);
        let within = lines.by_ref().take_while(|line| !line.starts_with('['));
        let mut names = within.filter_map(|line| {
            let (key, value) = line.split_once('=')?;
            (key.trim() == "name").then(|| value.trim().trim_matches('"').to_owned())
        });
        names.next()
    };
    let in_bin = || stem_of_first(&project.join("src/bin"), "rs");
    let in_main = || {
        let main = project.join("src/main.rs").exists();
        main.then(|| name_in("[package]")).flatten()
    };
    let name = name_in("[[bin]]").or_else(in_main).or_else(in_bin)?;
    let of = |profile: &str| Path::new("target").join(profile).join(&name);
    let debug_only = !project.join(of("release")).exists() && project.join(of("debug")).exists();
    let file = of(if debug_only { "debug" } else { "release" });
    let build = "cargo build --release".to_owned();
    Some(NodeProgram::built_by(
        project,
        file,
        format!("Cargo.toml, binary {name}"),
        build,
    ))
}

/// A Go module: its root if that is a program, else the first folder in `cmd`.
fn go(project: &Path) -> Option<NodeProgram> {
    let module = fs::read_to_string(project.join("go.mod")).ok()?;
    let path = module
        .lines()
        .find_map(|line| line.strip_prefix("module "))?;
    let (name, package) = if is_go_program(project) {
        (path.trim().rsplit('/').next()?.to_owned(), ".".to_owned())
    } else {
        let mut folders = entries(&project.join("cmd")).into_iter();
        let folder = folders.find(|folder| is_go_program(folder))?;
        let name = folder.file_name()?.to_str()?.to_owned();
        (name.clone(), format!("./cmd/{name}"))
    };
    // The name of the program may be taken by a package.
    let file = match project.join(&name).is_dir() {
        true => Path::new("bin").join(&name),
        false => PathBuf::from(&name),
    };
    let build = format!("go build -o {} {package}", file.display());
    let program = NodeProgram::built_by(project, file, format!("go.mod, program {name}"), build);
    Some(NodeProgram {
        language: Language::Go,
        ..program
    })
}

/// Whether a folder holds the package `main`.
fn is_go_program(folder: &Path) -> bool {
    entries(folder).iter().any(|file| {
        let is_source = file.extension() == Some(OsStr::new("go"));
        let text = is_source.then(|| fs::read_to_string(file).unwrap_or_default());
        text.is_some_and(|text| text.lines().any(|line| line.trim_end() == "package main"))
    })
}

/// A Node package: the script that `start` runs, its `main`, or a file with a usual name. If the
/// file is missing, such as JavaScript made from TypeScript, the script `build` makes it.
fn node(project: &Path) -> Option<NodeProgram> {
    let text = fs::read_to_string(project.join("package.json")).ok()?;
    let package: serde_json::Value = serde_json::from_str(&text).ok()?;
    let text_at = |pointer| package.pointer(pointer).and_then(|text| text.as_str());
    let started = text_at("/scripts/start").and_then(|start| {
        let is_script = |word: &&str| {
            let extension = word.rsplit_once('.').map(|(_, extension)| extension);
            extension.is_some_and(|extension| SCRIPTS_OF_NODE.contains(&extension))
        };
        let mut words = start.split_whitespace().skip_while(|word| *word == "npx");
        let runs_node = words
            .next()
            .is_some_and(|word| word == "node" || TYPESCRIPT.contains(&word));
        runs_node.then(|| words.find(is_script))?
    });
    let named = [started, text_at("/main")].into_iter().flatten();
    let named = named.map(|name| PathBuf::from(name.trim_start_matches("./")));
    let named = Vec::from_iter(named);
    let usual = |extension: &str| {
        let files = ["", "src"].into_iter().flat_map(|folder| {
            STEMS.map(|stem| Path::new(folder).join(format!("{stem}.{extension}")))
        });
        Vec::from_iter(files)
    };
    let is_here = |file: &&PathBuf| project.join(file).is_file();
    let is_built = text_at("/scripts/build").is_some();
    let file = (named.iter().find(is_here).cloned())
        .or_else(|| usual("js").iter().find(is_here).cloned())
        .or_else(|| named.first().filter(|_| is_built).cloned())
        .or_else(|| usual("ts").iter().find(is_here).cloned())?;
    let found_by = format!("package.json, {}", file.display());
    let program = NodeProgram::built_by(project, file, found_by, "npm run build".to_owned());
    Some(NodeProgram {
        interpreter: vec!["node".into()],
        language: Language::Node,
        ..program
    })
}

/// An archive of Maven or Gradle: the largest one, since it contains the dependencies.
fn jar(project: &Path) -> Option<NodeProgram> {
    let is_program = |file: &PathBuf| {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        name.ends_with(".jar") && !NO_PROGRAMS.iter().any(|part| name.contains(part))
    };
    ["target", "build/libs"].iter().find_map(|folder| {
        let files = entries(&project.join(folder)).into_iter();
        let size = |file: &PathBuf| file.metadata().map_or(0, |file| file.len());
        let largest = files.filter(is_program).max_by_key(size)?;
        let file = Path::new(folder).join(largest.file_name()?);
        Some(NodeProgram::of_file(
            file.clone(),
            file.display().to_string(),
        ))
    })
}

fn usual_script(project: &Path) -> Option<NodeProgram> {
    let names = STEMS
        .iter()
        .flat_map(|stem| ["py", "js"].map(|kind| format!("{stem}.{kind}")));
    let mut names = names.map(PathBuf::from);
    let file = names.find(|name| project.join(name).is_file())?;
    let found_by = file.display().to_string();
    Some(NodeProgram::of_file(file, found_by))
}

fn only_script(project: &Path) -> Option<NodeProgram> {
    let is_script = |file: &PathBuf| {
        let extension = file.extension().and_then(OsStr::to_str);
        let stem = file.file_stem().and_then(OsStr::to_str).unwrap_or_default();
        let is_server = !NO_SERVERS.contains(&stem) && !stem.ends_with(".config");
        matches!(extension, Some("py" | "js")) && is_server && file.is_file()
    };
    let mut scripts = entries(project).into_iter().filter(is_script);
    let (only, None) = (scripts.next()?, scripts.next()) else {
        return None;
    };
    let file = PathBuf::from(only.file_name()?);
    let found_by = file.display().to_string();
    Some(NodeProgram::of_file(file, found_by))
}

/// A Python package that can be run as a module. As a file, it could not import the others.
fn python_package(project: &Path) -> Option<NodeProgram> {
    ["src", ""].iter().find_map(|folder| {
        let packages = entries(&project.join(folder)).into_iter();
        packages.filter(|it| it.is_dir()).find_map(|package| {
            let name = package.file_name()?.to_str()?;
            let is_package = package.join("__init__.py").is_file();
            let stems = ["__main__"].into_iter().chain(STEMS);
            let mut stems = stems.filter(|stem| package.join(format!("{stem}.py")).is_file());
            let stem = stems
                .next()
                .filter(|stem| is_package || *stem == "__main__")?;
            let module = match stem {
                "__main__" => name.to_owned(),
                _ => format!("{name}.{stem}"),
            };
            let found_by = Path::new(folder).join(name).join(format!("{stem}.py"));
            let script = NodeProgram::of_file(found_by.clone(), found_by.display().to_string());
            Some(NodeProgram {
                interpreter: vec!["python3".into(), "-m".into()],
                python_path: Some(folder.into()),
                file: module.into(),
                in_path: true,
                ..script
            })
        })
    })
}

/// The only executable file of the directory, or of its `bin`.
fn executable(project: &Path) -> Option<NodeProgram> {
    ["", "bin"].iter().find_map(|folder| {
        let mut files = entries(&project.join(folder)).into_iter().filter(|file| {
            let meta = file.metadata();
            meta.is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
        });
        let (file, None) = (files.next()?, files.next()) else {
            return None;
        };
        let file = Path::new(folder).join(file.file_name()?);
        Some(NodeProgram::of_file(
            file.clone(),
            format!("the only executable, {}", file.display()),
        ))
    })
}

fn stem_of_first(folder: &Path, extension: &str) -> Option<String> {
    let mut files = entries(folder).into_iter();
    let first = files.find(|file| file.extension() == Some(OsStr::new(extension)))?;
    first.file_stem()?.to_str().map(str::to_owned)
}

/// Sorted; empty if the folder cannot be read.
fn entries(folder: &Path) -> Vec<PathBuf> {
    let all = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut all: Vec<PathBuf> = all.take(ENTRIES_MAX).map(|entry| entry.path()).collect();
    all.sort();
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The program that is found in a project with these files.
    fn found(files: &[(&str, &str)]) -> Option<NodeProgram> {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let file = dir.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(&file, text).unwrap();
            let mode = if text.starts_with("#!") { 0o755 } else { 0o644 };
            fs::set_permissions(&file, fs::Permissions::from_mode(mode)).unwrap();
        }
        NodeProgram::find(dir.path())
    }

    const PACKAGE: (&str, &str) = ("Cargo.toml", "[package]\nname = \"kv\"\n\n[dependencies]\n");

    #[test]
    fn a_rust_packages_binary_is_found_built_or_not() {
        let main = ("src/main.rs", "");
        let program = found(&[PACKAGE, main]).unwrap();
        assert_eq!(program.file, Path::new("target/release/kv"));
        assert_eq!(program.build.as_deref(), Some("cargo build --release"));
        let program = found(&[PACKAGE, main, ("target/debug/kv", "#!")]).unwrap();
        assert_eq!(
            (program.file.to_str(), program.build),
            (Some("target/debug/kv"), None)
        );
        let program = found(&[PACKAGE, ("src/bin/node.rs", ""), ("src/lib.rs", "")]).unwrap();
        assert_eq!(program.file, Path::new("target/release/node"));
        let named = (
            "Cargo.toml",
            "[package]\nname = \"kv\"\n[[bin]]\nname = \"kvd\"\n",
        );
        assert_eq!(
            found(&[named]).unwrap().file,
            Path::new("target/release/kvd")
        );
        // A library is no server.
        assert_eq!(found(&[PACKAGE, ("src/lib.rs", "")]), None);
    }

    #[test]
    fn a_go_modules_program_is_found_at_its_root_or_in_cmd() {
        let module = ("go.mod", "module example.org/x/kv\n\ngo 1.24\n");
        let main = "// A server.\npackage main\n";
        let program = found(&[module, ("serve.go", main)]).unwrap();
        assert_eq!(program.file, Path::new("kv"));
        assert_eq!(program.language, Language::Go);
        let library = ("kv.go", "package kv\n");
        let program = found(&[module, library, ("cmd/kvd/main.go", main)]).unwrap();
        assert_eq!(program.build.as_deref(), Some("go build -o kvd ./cmd/kvd"));
        let package = ("kv/store.go", "package kv\n");
        let program = found(&[module, package, ("main.go", main)]).unwrap();
        assert_eq!(program.build.as_deref(), Some("go build -o bin/kv ."));
    }

    #[test]
    fn scripts_archives_and_executables_are_found_with_what_starts_them() {
        let program = found(&[
            ("package.json", r#"{"main":"lib/kv.js"}"#),
            ("lib/kv.js", ""),
        ]);
        let program = program.unwrap();
        assert_eq!(program.interpreter, ["node"]);
        assert_eq!(program.file, Path::new("lib/kv.js"));
        assert_eq!(found(&[("app.py", "")]).unwrap().interpreter, ["python3"]);
        let program = found(&[
            ("target/kv-1.0.jar", "classes"),
            ("target/kv-1.0-sources.jar", "many sources"),
            ("target/kv-1.0-all.jar", "classes and more"),
        ]);
        let program = program.unwrap();
        assert_eq!(program.file, Path::new("target/kv-1.0-all.jar"));
        assert_eq!(program.interpreter, ["java", "-jar"]);
        assert_eq!(
            found(&[("bin/kv", "#!")]).unwrap().file,
            Path::new("bin/kv")
        );
        let only = found(&[("minikv.py", ""), ("README", "")]);
        assert_eq!(only.unwrap().file, Path::new("minikv.py"));
        // Two scripts are ambiguous.
        assert_eq!(found(&[("one.py", ""), ("two.py", "")]), None);
        assert_eq!(found(&[("one", "#!"), ("two", "#!")]), None);
        assert_eq!(found(&[("README", "")]), None);
    }

    #[test]
    fn a_node_package_is_what_it_starts_built_or_not() {
        let typescript = r#"{"main":"./dist/kv.js","scripts":{"build":"tsc"}}"#;
        let program = found(&[("package.json", typescript), ("src/kv.ts", "")]).unwrap();
        assert_eq!(program.file, Path::new("dist/kv.js"));
        assert_eq!(program.build.as_deref(), Some("npm run build"));
        let starts =
            r#"{"main":"index.js","scripts":{"start":"node --enable-source-maps bin/kv.mjs"}}"#;
        let program = found(&[
            ("package.json", starts),
            ("bin/kv.mjs", ""),
            ("index.js", ""),
        ]);
        assert_eq!(program.unwrap().file, Path::new("bin/kv.mjs"));
        let starts = r#"{"scripts":{"start":"npx tsx watch src/kv.ts"}}"#;
        let tsx = ("node_modules/.bin/tsx", "#!");
        let program = found(&[("package.json", starts), ("src/kv.ts", ""), tsx]).unwrap();
        assert_eq!(program.interpreter, ["node_modules/.bin/tsx"]);
        assert_eq!(program.file, Path::new("src/kv.ts"));
        // Nothing says what to run.
        assert_eq!(
            found(&[("package.json", "{}"), ("jest.config.js", "")]),
            None
        );
    }

    #[test]
    fn a_python_package_is_run_as_a_module_by_the_projects_python() {
        let setup = ("setup.py", "");
        let package = ("src/kv/__init__.py", "");
        let program = found(&[setup, package, ("src/kv/server.py", "")]).unwrap();
        assert_eq!(program.interpreter, ["python3", "-m"]);
        assert_eq!(program.file, Path::new("kv.server"));
        assert_eq!(program.python_path.as_deref(), Some(Path::new("src")));
        let python = (".venv/bin/python", "#!");
        let program = found(&[setup, python, ("kv/__main__.py", "")]).unwrap();
        assert_eq!(program.interpreter, [".venv/bin/python", "-m"]);
        assert_eq!(program.file, Path::new("kv"));
        let program = found(&[python, ("server.py", "")]).unwrap();
        assert_eq!(program.interpreter, [".venv/bin/python"]);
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
