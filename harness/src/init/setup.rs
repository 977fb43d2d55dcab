//! The script that prepares a CI machine: it installs servers and runtimes, and builds the project.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::find::{VIRTUAL_ENVIRONMENTS, find_go_packages};
use super::{FOLDER, GeneratedFile, Language, NodeProgram};

const TEMPLATE: &str = include_str!("../../templates/ci/setup.sh");

/// Programs and their Debian packages. A CI image often has a newer version, which is kept.
const RUNTIMES: [(&str, &str); 10] = [
    ("bundle", "bundler"),
    ("cargo", "cargo"),
    ("curl", "curl"),
    ("go", "golang-go"),
    ("gradle", "gradle"),
    ("java", "default-jdk-headless"),
    ("mvn", "maven"),
    ("node", "nodejs"),
    ("npm", "npm"),
    ("python3", "python3"),
];

pub(crate) fn setup_file(project: &Path, node: &NodeProgram, adapter: Language) -> GeneratedFile {
    let commands = build_commands(project, node);
    let mut programs: BTreeSet<&str> = commands
        .iter()
        .chain(&node.interpreter)
        .chain(node.processes.iter().map(|entry| &entry.command))
        .flat_map(|command| command.split_whitespace())
        .collect();
    programs.extend(node.file.to_str().filter(|_| node.in_path));
    programs.extend(adapter.starter().iter().copied());
    if adapter == Language::Shell {
        programs.insert("curl");
    }
    let servers = node.processes.iter().filter_map(|entry| entry.server);
    let mut packages: Vec<&str> = servers.map(|server| server.package).collect();
    if programs.contains("venv") {
        packages.push("python3-venv");
    }
    let mut lines = vec![format!("packages=({})", packages.join(" "))];
    for (program, package) in RUNTIMES {
        if programs.contains(program) {
            lines.push(format!(
                "command -v {program} >/dev/null || packages+=({package})"
            ));
        }
    }
    let mut text = TEMPLATE.replace("packages=()", &lines.join("\n"));
    for command in &commands {
        text.push_str(command);
        text.push('\n');
    }
    GeneratedFile {
        path: Path::new(FOLDER).join("setup.sh"),
        about: "installs servers and builds your project in CI; check it",
        text,
        executable: true,
    }
}

/// The commands that a fresh checkout needs, even if the program is already built here.
fn build_commands(project: &Path, node: &NodeProgram) -> Vec<String> {
    if node.is_compose {
        return vec![
            "docker compose build".to_owned(),
            "docker compose pull --ignore-buildable --policy missing".to_owned(),
        ];
    }
    let cargo = if node.file.starts_with("target/debug") {
        "cargo build"
    } else {
        "cargo build --release"
    };
    // For each language, the first file that exists decides.
    let languages: [&[(&str, &str)]; 4] = [
        &[("Cargo.toml", cargo)],
        &[(
            "Gemfile",
            "bundle config set --local path vendor/bundle\nbundle install",
        )],
        &[
            ("pnpm-lock.yaml", "npx --yes pnpm install"),
            ("yarn.lock", "npx --yes corepack yarn install"),
            ("package-lock.json", "npm ci"),
            ("package.json", "npm install"),
        ],
        &[
            ("pom.xml", "mvn --batch-mode -DskipTests package"),
            ("gradlew", "./gradlew assemble"),
            ("build.gradle", "gradle assemble"),
            ("build.gradle.kts", "gradle assemble"),
        ],
    ];
    let has = |name: &str| project.join(name).is_file();
    let mut commands = python_commands(project);
    for choices in languages {
        if let Some(&(_, command)) = choices.iter().find(|choice| has(choice.0)) {
            commands.push(command.to_owned());
        }
    }
    if has("package.json") {
        commands.push("npm run build --if-present".to_owned());
    }
    commands.extend(go_command(project, node));
    commands
}

/// Creates the virtual environment that the suite refers to, or else `.venv`.
fn python_commands(project: &Path) -> Vec<String> {
    let manifest = fs::read_to_string(project.join("pyproject.toml")).unwrap_or_default();
    let is_package = manifest.contains("[project]") || manifest.contains("[build-system]");
    let requirements = ["requirements.txt", "requirements/base.txt"]
        .into_iter()
        .find(|name| project.join(name).is_file())
        .map(|name| format!("-r {name}"))
        .or_else(|| is_package.then(|| ".".to_owned()));
    let existing = VIRTUAL_ENVIRONMENTS
        .into_iter()
        .find(|folder| project.join(folder).join("bin").is_dir());
    if requirements.is_none() && existing.is_none() {
        return Vec::new();
    }
    let folder = existing.unwrap_or(".venv");
    let mut commands = vec![format!("python3 -m venv {folder}")];
    commands.extend(requirements.map(|source| format!("{folder}/bin/pip install {source}")));
    commands
}

fn go_command(project: &Path, node: &NodeProgram) -> Option<String> {
    let (_, first) = find_go_packages(project).into_iter().next()?;
    let is_binary = node.processes.is_empty() && node.interpreter.is_empty() && !node.in_path;
    if !is_binary || node.file.is_absolute() || node.file == project {
        let packages = if first == "." { "." } else { "./cmd/..." };
        return Some(format!("go build -o bin/ {packages}"));
    }
    // `--bin` may name another program than the module's first.
    let named = format!("./cmd/{}", node.file.file_name()?.to_str()?);
    let package = if project.join(&named).is_dir() {
        named
    } else {
        first
    };
    Some(format!(
        "go build -o \"{}\" \"{package}\"",
        node.file.display()
    ))
}
