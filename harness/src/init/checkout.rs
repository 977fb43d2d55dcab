//! Chooses between a project's Compose file and its program, so that the test runs the checkout.
//! Explains why a project has neither.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value as Json;
use serde_yaml::Value as Yaml;

use super::find::NodeProgram;
use super::procfile;

/// Whether a service builds an image, or mounts the program. If that is unknown, it is assumed.
fn runs_checkout(file: &Path, program: Option<&NodeProgram>) -> bool {
    let Ok(text) = fs::read_to_string(file) else {
        return false;
    };
    let Ok(mut project) = tribunal_targets::yaml::parse(&text) else {
        return true;
    };
    let holds_program = |volume: &Yaml| {
        let source = volume
            .as_str()
            .or_else(|| volume["source"].as_str())
            .unwrap_or_default();
        let source = source.split(':').next().unwrap_or_default();
        let folder = source.strip_prefix("./").or((source == ".").then_some(""));
        let path = program.map(|it| it.python_path.clone().unwrap_or_default().join(&it.file));
        folder.is_some_and(|folder| path.unwrap_or_default().starts_with(folder))
    };
    let is_local = |service: &Yaml| {
        let mut volumes = service["volumes"].as_sequence().into_iter().flatten();
        !service["build"].is_null() || !service["extends"].is_null() || volumes.any(holds_program)
    };
    project.apply_merge().is_err()
        || !project["include"].is_null()
        || project["services"]
            .as_mapping()
            .is_some_and(|services| services.values().any(is_local))
}

/// Finds what to run, and says so if a Compose file has only published images. Returns several
/// programs if the user must choose.
pub(crate) fn find_in_checkout(project: &Path) -> Vec<NodeProgram> {
    let mut own = NodeProgram::several(project)
        .map_or_else(|| NodeProgram::find_all(project), |program| vec![program]);
    let Some(composed) = NodeProgram::composed(project) else {
        return own;
    };
    let file = project.join(&composed.file);
    let files = [
        file.with_extension("override.yaml"),
        file.with_extension("override.yml"),
        file,
    ];
    let is_run = |file: &PathBuf| match own.as_slice() {
        [] => runs_checkout(file, None),
        programs => programs
            .iter()
            .any(|program| runs_checkout(file, Some(program))),
    };
    if files.iter().any(is_run) {
        return vec![composed];
    }
    // Beside a Compose file, a shell script usually deploys it.
    own.retain(|program| program.interpreter != ["bash"]);
    let consequence = if own.is_empty() {
        "the test does not run this checkout; add `build:`, or use --bin"
    } else {
        "it is not used; add the servers that your program needs as `groups`"
    };
    note!(
        "{} runs only published images, so {consequence}",
        composed.file.display()
    );
    if own.is_empty() { vec![composed] } else { own }
}

/// Says why a project of a known kind has no program for [`NodeProgram::find_all`], and what to do.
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
        && let Err(error) = serde_json::from_slice::<Json>(&fs::read(&path).ok()?)
    {
        return Some(format!("{} is not valid JSON: {error}", path.display()));
    }
    Some(format!("{} {problem}: {remedy}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_package_without_a_start_script_is_explained() {
        let dir = tempfile::tempdir().unwrap();
        for (text, expected) in [("{}", "has no start script"), ("{", "not valid JSON")] {
            fs::write(dir.path().join("package.json"), text).unwrap();
            let message = explain_missing_program(dir.path()).unwrap();
            assert!(message.contains(expected), "{message}");
        }
    }
}
