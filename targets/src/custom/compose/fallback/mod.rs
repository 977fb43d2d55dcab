//! Resolves a project where no Compose is installed.
//!
//! For every key that Tribunal reads, the result is that of `docker compose config --format json`,
//! or an error. Other keys are merged but not normalized. Unlike Compose, this reader accepts
//! volumes and networks that the project does not declare.
//!
//! | module | what it does |
//! |---|---|
//! | `document` | parses one file: merge keys, tags, variables |
//! | `expand` | expands the short forms of a service |
//! | `syntax` | the syntax of commands, ports, volumes, durations and sizes |
//! | `merge` | merges an override into a project or a service |
//! | `finish` | applies profiles, environment files and defaults to the merged project |

mod document;
mod expand;
mod finish;
mod merge;
mod syntax;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use serde_json::{Value as Json, json};

use self::document::ComposeDocument;
use self::syntax::{items, join_path, text_of};
use super::variables::{ComposeVariables, ProjectFiles};

/// The name of this reader in messages.
pub(super) const NAME: &str = "the built-in reader";
/// Follows every error of this reader.
pub(super) const ADVICE: &str = "Compose is not installed, so the built-in reader was used. If \
    Compose accepts this project, installing it (version 2 or later; no engine is needed) solves this";
/// The longest chain of `include` and `extends`. Only a cycle is expected to reach it.
const DEPTH_MAX: usize = 32;

/// Resolves a project. If `profiles` is empty, `COMPOSE_PROFILES` applies.
pub(super) fn resolve(mut project: ProjectFiles, profiles: &[String]) -> Result<Json, String> {
    let name = project_name(&project)?;
    let variables = &mut project.variables.0;
    variables.insert("COMPOSE_PROJECT_NAME".into(), name.clone());
    let mut model = ProjectLoader::default().load_project(&project, 0)?;
    model["name"] = json!(name);
    finish::finish_project(&mut model, &project.variables, profiles)?;
    Ok(model)
}

/// The Compose files of a project, with those that it includes and extends, as far as they can be
/// read.
pub(super) fn all_files(project: &ProjectFiles) -> Vec<PathBuf> {
    let mut loader = ProjectLoader::default();
    // After an error, the list is merely incomplete.
    let _ = loader.load_project(project, 0);
    loader.files.extend(project.files.clone());
    loader.files
}

fn project_name(project: &ProjectFiles) -> Result<String, String> {
    let directory = project.directory.file_name().unwrap_or_default();
    let mut name = directory.to_string_lossy().into_owned();
    for file in &project.files {
        let declared = document::declared_name(file)?.unwrap_or_default();
        let declared = project.variables.substitute(&declared)?;
        if !declared.is_empty() {
            name = declared;
        }
    }
    let explicit = project.variables.get("COMPOSE_PROJECT_NAME");
    let mut name = (explicit.filter(|it| !it.is_empty()).unwrap_or(&name)).to_lowercase();
    name.retain(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
    Ok(name.trim_start_matches(['-', '_']).to_owned())
}

#[derive(Default)]
struct ProjectLoader {
    /// The files that have been read.
    files: Vec<PathBuf>,
}

impl ProjectLoader {
    /// Merges the files of a project, each with what it extends and includes.
    fn load_project(&mut self, project: &ProjectFiles, depth: usize) -> Result<Json, String> {
        let mut model = json!({});
        for file in &project.files {
            let document = self.load_file(file, &project.directory, &project.variables, depth)?;
            let mut own = document.content.clone();
            let services = own.get_mut("services").and_then(Json::as_object_mut);
            for (name, service) in services.into_iter().flatten() {
                *service = self.extend_service(&document, name, &project.variables, depth)?;
            }
            let includes = own.as_object_mut().and_then(|own| own.remove("include"));
            let mut included = json!({});
            for include in items(&includes.unwrap_or_default()) {
                let other = included_project(include, project)?;
                let mut other = self.load_project(&other, depth + 1)?;
                document.remove_replaced(&mut other, &[]);
                merge::import(&mut included, other)?;
            }
            merge::merge(&mut included, own, &[])?;
            document.remove_replaced(&mut model, &[]);
            let merged = merge::merge(&mut model, included, &[]);
            merged.map_err(|reason| format!("{}: {reason}", file.display()))?;
        }
        Ok(model)
    }

    fn load_file(
        &mut self,
        file: &Path,
        directory: &Path,
        variables: &ComposeVariables,
        depth: usize,
    ) -> Result<ComposeDocument, String> {
        if depth > DEPTH_MAX {
            return Err(format!("{}: the file includes itself", file.display()));
        }
        if !self.files.iter().any(|known| known == file) {
            self.files.push(file.to_owned());
        }
        let mut document = ComposeDocument::read(file, variables)?;
        expand::expand_document(&mut document.content, file, directory, variables)?;
        Ok(document)
    }

    /// Returns a service of a document, merged into the service that it extends.
    fn extend_service(
        &mut self,
        document: &ComposeDocument,
        name: &str,
        variables: &ComposeVariables,
        depth: usize,
    ) -> Result<Json, String> {
        let fail =
            |reason: &str| format!("{}: service `{name}`: {reason}", document.file.display());
        let service = document.content["services"].get(name).cloned();
        let mut service = service.ok_or_else(|| fail("it is extended, but does not exist"))?;
        let Some(extends) = service.as_object_mut().and_then(|it| it.remove("extends")) else {
            return Ok(service);
        };
        if depth >= DEPTH_MAX {
            return Err(fail("it extends itself"));
        }
        let base_name = text_of(&extends["service"]).map_err(|reason| fail(&reason))?;
        let mut base = match extends["file"].as_str().map(Path::new) {
            Some(file) => {
                let directory = file.parent().unwrap_or(file);
                let other = self.load_file(file, directory, variables, depth)?;
                self.extend_service(&other, &base_name, variables, depth + 1)?
            }
            None => self.extend_service(document, &base_name, variables, depth + 1)?,
        };
        let path = ["services", name];
        document.remove_replaced(&mut base, &path);
        merge::merge(&mut base, service, &path).map_err(|reason| fail(&reason))?;
        Ok(base)
    }
}

/// The project that an entry of `include` names.
fn included_project(include: &Json, parent: &ProjectFiles) -> Result<ProjectFiles, String> {
    let paths = |value: &Json| -> Result<Vec<PathBuf>, String> {
        let path = |item| Ok(join_path(&parent.directory, &text_of(item)?));
        items(value).map(path).collect()
    };
    let files = paths(include.get("path").unwrap_or(include))?;
    let directory = paths(&include["project_directory"])?.pop();
    let directory = directory.or_else(|| Some(files.first()?.parent()?.to_owned()));
    let directory = directory.ok_or("an entry of `include` has no `path`")?;
    let mut env_files = paths(&include["env_file"])?;
    if env_files.is_empty() {
        env_files.extend(Some(directory.join(".env")).filter(|file| file.is_file()));
    }
    let mut variables = parent.variables.clone();
    variables.add_defaults(&env_files)?;
    Ok(ProjectFiles {
        directory,
        files,
        variables,
    })
}
