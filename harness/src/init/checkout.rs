//! Chooses between a project's Compose file and its program, so that the test runs the checkout.

use std::fs;
use std::path::Path;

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

/// Finds what to run, and says so if a Compose file has only published images.
pub(crate) fn find_in_checkout(project: &Path) -> Option<NodeProgram> {
    let own = NodeProgram::several(project).or_else(|| NodeProgram::find(project));
    let Some(composed) = NodeProgram::composed(project) else {
        return own;
    };
    let file = project.join(&composed.file);
    let files = [
        file.with_extension("override.yaml"),
        file.with_extension("override.yml"),
        file,
    ];
    if files.iter().any(|file| runs_checkout(file, own.as_ref())) {
        return Some(composed);
    }
    // Beside a Compose file, a shell script usually deploys it.
    let own = own.filter(|program| program.interpreter != ["bash"]);
    let consequence = match own {
        Some(_) => "it is not used; add the servers that your program needs as `groups`",
        None => "the test does not run this checkout; add `build:`, or use --bin",
    };
    note!(
        "{} runs only published images, so {consequence}",
        composed.file.display()
    );
    own.or(Some(composed))
}
