//! Chooses between a project's Compose file and its program, so that the test runs the checkout.

use std::fs;
use std::path::{Path, PathBuf};

use serde_yaml::Value as Yaml;

use super::find::NodeProgram;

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
