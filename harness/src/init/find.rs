//! Finds the program that a project builds, to run it as a node.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tribunal_targets::custom::compose::FILES;
use tribunal_targets::target::program;

use super::Language;
use super::procfile::{self, ProcfileEntry};
use super::python::find_application;

/// Maximum number of entries that are examined per folder.
const ENTRIES_MAX: usize = 1000;
/// Conventional names of server scripts, the most common first.
const SERVER_STEMS: [&str; 4] = ["server", "main", "app", "index"];
/// Conventional names of scripts that are not servers.
const NON_SERVER_STEMS: [&str; 5] = ["setup", "conftest", "noxfile", "fabfile", "gulpfile"];
/// File extensions of scripts that Node can run. TypeScript needs Node 22.18, or one of
/// `TYPESCRIPT_RUNNERS`.
const NODE_EXTENSIONS: [&str; 6] = ["js", "mjs", "cjs", "ts", "mts", "cts"];
const TYPESCRIPT_RUNNERS: [&str; 2] = ["tsx", "ts-node"];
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

/// Lists what [`NodeProgram::find`] looks for, for the error message.
pub(crate) const LOOKED_FOR: &str = "a Compose file, Procfile, Cargo.toml, go.mod, package.json, a .jar in target/ or build/libs/, \
                              server.py (main, app, index; .py or .js), a Python package with \
                              __main__.py or server.py, here or in src/, a single script, a single \
                              executable file here or in bin/";

impl NodeProgram {
    /// Finds the program given by `--bin`: a path, or a name in `PATH`.
    pub(crate) fn named(project: &Path, name: &str) -> Result<Self, String> {
        let given = Path::new(name);
        let found_by = format!("--bin {name}");
        let candidates = [given.to_owned(), project.join(given)];
        let Some(path) = candidates.iter().find(|path| path.is_file()) else {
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
        Ok(Self::from_file(file, found_by).with_local_interpreter(&project))
    }

    /// The programs of a project's Procfile and the servers that they need. A single program
    /// counts only if [`Self::find`] finds none.
    pub(crate) fn several(project: &Path) -> Option<Self> {
        let processes = procfile::read_entries(project);
        let application = find_application(project).map(|(file, _)| file);
        if processes.len() == 1 && application.is_none() && Self::find(project).is_some() {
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
            program.build = find_node_script(project).and_then(|script| script.build);
        }
        (!processes.is_empty()).then_some(Self {
            processes,
            interpreter: Vec::new(),
            ..program
        })
    }

    /// Detects the project's server program; see [`LOOKED_FOR`].
    pub(crate) fn find(project: &Path) -> Option<Self> {
        // Build manifests are the strongest evidence, so they come before guesses by file name.
        let finders = [
            find_cargo_binary,
            find_go_program,
            find_node_script,
            find_jar,
            find_conventional_script,
            find_python_package,
            find_only_script,
            find_only_executable,
        ];
        let found = finders.iter().find_map(|finder| finder(project))?;
        Some(found.with_local_interpreter(project))
    }

    /// Uses the interpreter that is installed in the project: the Python of a virtual environment,
    /// which has the required packages, or a program that runs TypeScript.
    fn with_local_interpreter(mut self, project: &Path) -> Self {
        let extension = self.file.extension().and_then(OsStr::to_str).unwrap_or("");
        let installed = match self.interpreter.first().map(String::as_str) {
            Some("python3") => VIRTUAL_ENVIRONMENTS
                .map(|folder| format!("{folder}/bin/python"))
                .to_vec(),
            Some("node") if extension.ends_with("ts") => TYPESCRIPT_RUNNERS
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

/// Says why a project of a known kind has no program for [`NodeProgram::find`], and what to do.
pub(crate) fn explain_missing_program(project: &Path) -> Option<String> {
    const PROCFILE: &str = "list the programs in a Procfile, such as `web: COMMAND --port $PORT`";
    const NO_JAR: &str = "has no .jar in target/ or build/libs/ yet";
    const NO_SERVER: &str = "does not say how the server starts";
    if !procfile::read_entries(project).is_empty() {
        return Some("the project has its own start command: omit the arguments after `--`".into());
    }
    let hints = [
        (
            "Procfile",
            "has no long-running process",
            "add `web: COMMAND`",
        ),
        ("manage.py", NO_SERVER, PROCFILE),
        (
            "package.json",
            "has no start script",
            "add `scripts.start`, or list the programs in a Procfile",
        ),
        (
            "Cargo.toml",
            "has no binary of its own",
            "run `tribunal init` in the server's package",
        ),
        (
            "go.mod",
            "has no package `main` beside it or in cmd/",
            PROCFILE,
        ),
        ("pom.xml", NO_JAR, "run `mvn package`"),
        ("build.gradle", NO_JAR, "run `gradle build`"),
        ("build.gradle.kts", NO_JAR, "run `gradle build`"),
        ("pyproject.toml", NO_SERVER, PROCFILE),
        ("requirements.txt", NO_SERVER, PROCFILE),
    ];
    let (name, problem, remedy) = hints
        .into_iter()
        .find(|(name, ..)| project.join(name).is_file())?;
    let path = project.join(name);
    if name == "package.json"
        && let Err(error) = serde_json::from_slice::<serde_json::Value>(&fs::read(&path).ok()?)
    {
        return Some(format!("{} is not valid JSON: {error}", path.display()));
    }
    Some(format!("{} {problem}: {remedy}", path.display()))
}

/// Finds the first binary of a Rust package. Prefers the release build, and uses the debug build
/// only if no release build exists.
fn find_cargo_binary(project: &Path) -> Option<NodeProgram> {
    let manifest = fs::read_to_string(project.join("Cargo.toml")).ok()?;
    // A line-based scan is enough to find `name`, and avoids a dependency on a TOML parser.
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
    let in_bin = || first_file_stem(&project.join("src/bin"), "rs");
    let in_main = || {
        let main = project.join("src/main.rs").exists();
        main.then(|| name_in("[package]")).flatten()
    };
    let name = name_in("[[bin]]").or_else(in_main).or_else(in_bin)?;
    let path_for = |profile: &str| Path::new("target").join(profile).join(&name);
    let debug_only =
        !project.join(path_for("release")).exists() && project.join(path_for("debug")).exists();
    let file = path_for(if debug_only { "debug" } else { "release" });
    let build = "cargo build --release".to_owned();
    Some(NodeProgram::with_build_command(
        project,
        file,
        format!("Cargo.toml, binary {name}"),
        build,
    ))
}

/// Finds the name and package of a Go module's program: the module's root if that holds the package
/// `main`, or else the first folder in `cmd`.
pub(super) fn find_go_package(project: &Path) -> Option<(String, String)> {
    let module = fs::read_to_string(project.join("go.mod")).ok()?;
    let path = module
        .lines()
        .find_map(|line| line.strip_prefix("module "))?;
    Some(if is_go_program(project) {
        (path.trim().rsplit('/').next()?.to_owned(), ".".to_owned())
    } else {
        let mut folders = sorted_entries(&project.join("cmd")).into_iter();
        let folder = folders.find(|folder| is_go_program(folder))?;
        let name = folder.file_name()?.to_str()?.to_owned();
        (name.clone(), format!("./cmd/{name}"))
    })
}

fn find_go_program(project: &Path) -> Option<NodeProgram> {
    let (name, package) = find_go_package(project)?;
    // The built program needs another file name if a package folder already has its name.
    let file = match project.join(&name).is_dir() {
        true => Path::new("bin").join(&name),
        false => PathBuf::from(&name),
    };
    let build = format!("go build -o {} {package}", file.display());
    let program =
        NodeProgram::with_build_command(project, file, format!("go.mod, program {name}"), build);
    Some(NodeProgram {
        language: Language::Go,
        ..program
    })
}

/// Whether a folder holds the package `main`.
fn is_go_program(folder: &Path) -> bool {
    sorted_entries(folder).iter().any(|file| {
        let is_source = file.extension() == Some(OsStr::new("go"));
        let text = is_source.then(|| fs::read_to_string(file).unwrap_or_default());
        text.is_some_and(|text| text.lines().any(|line| line.trim_end() == "package main"))
    })
}

/// Finds a Node package's script: the one that `start` runs, its `bin` or `main`, or a usual name. If
/// the file does not exist yet, sets `npm run build` as the build command.
fn find_node_script(project: &Path) -> Option<NodeProgram> {
    let text = fs::read_to_string(project.join("package.json")).ok()?;
    let package: serde_json::Value = serde_json::from_str(&text).ok()?;
    let text_at = |pointer| package.pointer(pointer).and_then(|text| text.as_str());
    let started = text_at("/scripts/start").and_then(|start| {
        let is_script = |word: &&str| {
            let extension = word.rsplit_once('.').map(|(_, extension)| extension);
            extension.is_some_and(|extension| NODE_EXTENSIONS.contains(&extension))
        };
        let mut words = start.split_whitespace().skip_while(|word| *word == "npx");
        let runs_node = words
            .next()
            .is_some_and(|word| word == "node" || TYPESCRIPT_RUNNERS.contains(&word));
        runs_node.then(|| words.find(is_script))?
    });
    // `main` is what other packages import.
    let name = text_at("/name")
        .and_then(|name| name.rsplit('/').next())
        .unwrap_or_default();
    let programs = package["bin"].as_object();
    let program = programs.and_then(|all| all.get(name).or_else(|| all.values().next()));
    let program = program.unwrap_or(&package["bin"]).as_str();
    let named = [started, program.or_else(|| text_at("/main"))]
        .into_iter()
        .flatten();
    let named = named.map(|name| PathBuf::from(name.trim_start_matches("./")));
    let named = Vec::from_iter(named);
    let usual = |extension: &str| {
        let files = ["", "src"].into_iter().flat_map(|folder| {
            SERVER_STEMS.map(|stem| Path::new(folder).join(format!("{stem}.{extension}")))
        });
        Vec::from_iter(files)
    };
    let exists = |file: &&PathBuf| project.join(file).is_file();
    let is_built = text_at("/scripts/build").is_some();
    let file = (named.iter().find(exists).cloned())
        .or_else(|| {
            named
                .first()
                .filter(|_| is_built && program.is_some())
                .cloned()
        })
        .or_else(|| usual("js").iter().find(exists).cloned())
        .or_else(|| named.first().filter(|_| is_built).cloned())
        .or_else(|| usual("ts").iter().find(exists).cloned())?;
    let found_by = format!("package.json, {}", file.display());
    let program =
        NodeProgram::with_build_command(project, file, found_by, "npm run build".to_owned());
    Some(NodeProgram {
        interpreter: vec!["node".into()],
        language: Language::Node,
        ..program
    })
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

fn find_conventional_script(project: &Path) -> Option<NodeProgram> {
    let names = SERVER_STEMS
        .iter()
        .flat_map(|stem| ["py", "js"].map(|kind| format!("{stem}.{kind}")));
    let mut names = names.map(PathBuf::from);
    let file = names.find(|name| project.join(name).is_file())?;
    let found_by = file.display().to_string();
    Some(NodeProgram::from_file(file, found_by))
}

fn find_only_script(project: &Path) -> Option<NodeProgram> {
    let is_script = |file: &PathBuf| {
        let extension = file.extension().and_then(OsStr::to_str);
        let stem = file.file_stem().and_then(OsStr::to_str).unwrap_or_default();
        let is_server = !NON_SERVER_STEMS.contains(&stem) && !stem.ends_with(".config");
        matches!(extension, Some("py" | "js")) && is_server && file.is_file()
    };
    let mut scripts = sorted_entries(project).into_iter().filter(is_script);
    // If there are several scripts, it is unclear which is the server, so choose none.
    let (only, None) = (scripts.next()?, scripts.next()) else {
        return None;
    };
    let file = PathBuf::from(only.file_name()?);
    let found_by = file.display().to_string();
    Some(NodeProgram::from_file(file, found_by))
}

/// Finds a Python package to run as a module. Run as a file, it could not import its siblings.
fn find_python_package(project: &Path) -> Option<NodeProgram> {
    ["src", ""].iter().find_map(|folder| {
        let packages = sorted_entries(&project.join(folder)).into_iter();
        packages.filter(|it| it.is_dir()).find_map(|package| {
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
            let found_by = Path::new(folder).join(name).join(format!("{stem}.py"));
            let script = NodeProgram::from_file(found_by.clone(), found_by.display().to_string());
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
fn find_only_executable(project: &Path) -> Option<NodeProgram> {
    ["", "bin"].iter().find_map(|folder| {
        let mut files = sorted_entries(&project.join(folder))
            .into_iter()
            .filter(|file| {
                let meta = file.metadata();
                meta.is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
            });
        let (file, None) = (files.next()?, files.next()) else {
            return None;
        };
        let file = Path::new(folder).join(file.file_name()?);
        Some(NodeProgram::from_file(
            file.clone(),
            format!("the only executable, {}", file.display()),
        ))
    })
}

fn first_file_stem(folder: &Path, extension: &str) -> Option<String> {
    let mut files = sorted_entries(folder).into_iter();
    let first = files.find(|file| file.extension() == Some(OsStr::new(extension)))?;
    first.file_stem()?.to_str().map(str::to_owned)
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
        // Two scripts are ambiguous.
        assert_eq!(find_in(&[("one.py", ""), ("two.py", "")]), None);
        assert_eq!(find_in(&[("one", "#!"), ("two", "#!")]), None);
        assert_eq!(find_in(&[("README", "")]), None);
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
        for (text, expected) in [("{}", "has no start script"), ("{", "not valid JSON")] {
            write(text);
            let message = explain_missing_program(dir.path()).unwrap();
            assert!(message.contains(expected), "{message}");
        }
        write(r#"{"scripts":{"start":"next start"}}"#);
        assert!(NodeProgram::several(dir.path()).is_some());
        fs::write(dir.path().join("server.js"), "").unwrap();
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
