//! Finds the files of a Compose project, and resolves the project once per process.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use serde_json::{Value as Json, json};

use super::variables::{ComposeVariables, ProjectFiles};
use super::{fallback, installed};
use crate::target::lock_mutex;

/// The names of Compose files, in the order in which Compose looks for them.
pub const FILES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];
/// The names of override files. Compose merges the first one that exists.
const OVERRIDE_FILES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// What a suite says about a project: the arguments of `docker compose`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ProjectSource {
    /// The directory in which Compose runs.
    pub(super) directory: PathBuf,
    /// Absolute paths. If there are none, Compose finds the files itself.
    pub(super) files: Vec<PathBuf>,
    /// If there are none, `COMPOSE_PROFILES` applies.
    pub(super) profiles: Vec<String>,
}

impl ProjectSource {
    /// The project of one file. If Compose would pick this file by default, the project includes
    /// whatever else Compose would find.
    pub(super) fn from_file(file: &Path, profiles: Vec<String>) -> Result<Self, String> {
        let mut source = Self::from_files(&[file.to_owned()], profiles)?;
        if source.files.first() == first_existing(&source.directory, &FILES).as_ref() {
            source.files.clear();
        }
        Ok(source)
    }

    /// The project of exactly these files.
    pub(super) fn from_files(files: &[PathBuf], profiles: Vec<String>) -> Result<Self, String> {
        let files: Result<Vec<_>, _> = files.iter().map(|file| absolute_file(file)).collect();
        let files = files?;
        let directory = files.first().and_then(|file| file.parent());
        Ok(Self {
            directory: directory.ok_or("the list of files is empty")?.to_owned(),
            files,
            profiles,
        })
    }

    /// Finds the files and variables of the project, as Compose does.
    pub(super) fn discover(&self) -> Result<ProjectFiles, String> {
        let mut variables = ComposeVariables::from_process();
        variables.add_project_defaults(&self.directory)?;
        let listed = variables.get("COMPOSE_FILE").filter(|it| !it.is_empty());
        let files: Vec<PathBuf> = match listed {
            _ if !self.files.is_empty() => self.files.clone(),
            Some(list) => {
                let separator = variables.get("COMPOSE_PATH_SEPARATOR");
                let names = list.split(separator.filter(|it| !it.is_empty()).unwrap_or(":"));
                let files = names.map(|name| absolute_file(&self.directory.join(name)));
                files.collect::<Result<_, _>>()?
            }
            None => [FILES, OVERRIDE_FILES]
                .iter()
                .filter_map(|names| first_existing(&self.directory, names))
                .collect(),
        };
        let directory = files.first().and_then(|file| file.parent());
        let directory = directory.unwrap_or(&self.directory).to_owned();
        if directory != self.directory {
            variables.add_project_defaults(&directory)?;
        }
        Ok(ProjectFiles {
            directory,
            files,
            variables,
        })
    }

    /// Resolves the project. The result is cached, so all runs of a process see the same project.
    pub(super) fn resolve(&self) -> Result<Arc<ResolvedProject>, String> {
        type Resolution = Result<Arc<ResolvedProject>, String>;
        static CACHE: Mutex<BTreeMap<ProjectSource, Resolution>> = Mutex::new(BTreeMap::new());
        if let Some(cached) = lock_mutex(&CACHE).get(self) {
            return cached.clone();
        }
        let resolved = self.resolve_uncached().map(Arc::new);
        let mut cache = lock_mutex(&CACHE);
        cache.entry(self.clone()).or_insert(resolved).clone()
    }

    fn resolve_uncached(&self) -> Result<ResolvedProject, String> {
        let discovered = self.discover();
        let (mut model, reader) =
            match installed::resolve(&self.directory, &self.files, &self.profiles)? {
                Some(resolved) => resolved,
                None => {
                    let files = discovered.clone();
                    let model = files.and_then(|files| fallback::resolve(files, &self.profiles));
                    let advice = |reason| format!("{reason}\n{}", fallback::ADVICE);
                    (model.map_err(advice)?, fallback::NAME)
                }
            };
        if let Ok(files) = discovered {
            add_contents_from_variables(&mut model, &files.variables);
        }
        Ok(ResolvedProject { model, reader })
    }
}

/// A project with all files merged, all variables substituted, and all short forms expanded.
#[derive(Debug)]
pub(super) struct ResolvedProject {
    /// The format is that of `docker compose config --format json`, with `$$` unescaped.
    pub(super) model: Json,
    /// The program that resolved it.
    pub(super) reader: &'static str,
}

/// Sets the `content` of secrets and configs that come from a variable. Compose prints only the
/// variable's name, although its value may be in `.env`.
fn add_contents_from_variables(model: &mut Json, variables: &ComposeVariables) {
    for section in ["secrets", "configs"] {
        let definitions = model.get_mut(section).and_then(Json::as_object_mut);
        for (_, definition) in definitions.into_iter().flatten() {
            let name = definition["environment"].as_str();
            if let Some(value) = name.and_then(|name| variables.get(name)) {
                definition["content"] = json!(value);
            }
        }
    }
}

/// The number of containers of a resolved service.
pub(super) fn replicas(service: &Json) -> u64 {
    let count = service["scale"].as_u64();
    count
        .or(service["deploy"]["replicas"].as_u64())
        .unwrap_or(1)
}

fn first_existing(directory: &Path, names: &[&str]) -> Option<PathBuf> {
    let mut paths = names.iter().map(|name| directory.join(name));
    paths.find(|path| path.is_file())
}

/// Resolves the directory of a file, but not the file itself: if it is a symbolic link, the project
/// is where the link is.
fn absolute_file(file: &Path) -> Result<PathBuf, String> {
    let describe = |error| format!("{}: {error}", file.display());
    let absolute = std::path::absolute(file).map_err(describe)?;
    let is_file = absolute.metadata().map_err(describe)?.is_file();
    match (absolute.parent(), absolute.file_name()) {
        (Some(parent), Some(name)) if is_file => {
            Ok(parent.canonicalize().map_err(describe)?.join(name))
        }
        _ => Err(format!("{} is not a file", file.display())),
    }
}
