//! Finds the files that nodes and clients need in the machine: those that a trial run opens.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, bail};
use serde_json::{Value as Json, json};
use tokio::process::Command;
use tribunal_nemesis::schedule::NemesisPlan;
use tribunal_results::options::HumanDuration;
use tribunal_results::run::RunDir;
use tribunal_results::text::list_first;
use tribunal_targets::files::normalize_path;

use super::{ENDING, GuestReport, LOOKUPS};
use crate::program::child::die_with_parent;
use crate::program::scratch::ScratchDirectory;
use crate::program::secrets;
use crate::run::context::RunContext;
use crate::run::context::environment::ActiveRun;
use crate::suite;
use crate::suite::plan::{MachinePlan, Plan};
use crate::vm::image::{ImageFiles, WorkEnvironment};
use crate::vm::selection::{FileLookups, FileSelection, resolve_parent_links};

const TRIAL_TIME: HumanDuration = HumanDuration::millis(1_500);
/// The maximum number of files that a message lists.
const NAMED_MAX: usize = 5;

/// The files and the environment that the nodes and clients of a plan need.
pub(super) struct GuestPrograms {
    environment: WorkEnvironment,
    option_paths: BTreeSet<PathBuf>,
    /// The files that the suite adds to its machine.
    suite_files: ImageFiles,
    /// The name under which the selection of files is stored in the cache.
    cache_key: String,
    selection: FileSelection,
}

impl GuestPrograms {
    /// Determines the needed files from the cache, or else by a trial run on the host.
    pub(super) async fn discover(run: ActiveRun<'_>) -> anyhow::Result<Self> {
        let plan = run.plan;
        let environment = work_environment()?;
        let mut option_paths = BTreeSet::new();
        collect_option_paths(&plan.target.options, &mut option_paths);
        let workload_options = plan.workload.written_options().into();
        collect_option_paths(&workload_options, &mut option_paths);
        // The key contains everything that affects which files the programs need.
        let cache_key = format!(
            "{:?} {} {workload_options} {option_paths:?} {environment:?}",
            plan.target, plan.workload.workload
        );
        let mut suite_files = ImageFiles::default();
        if let Some(machine) = &plan.deterministic {
            add_suite_files(machine, &mut suite_files)?;
        }
        let _lock = FileSelection::lock_cache_entry(&cache_key).await?;
        let selection = match FileSelection::load_cached(&cache_key)? {
            Some(cached) => cached,
            None => {
                run.status
                    .phase("finding the files that the nodes need, by a trial run");
                let lookups = run_trial(plan, &environment, run.context).await?;
                let chosen = FileSelection::from_lookups(lookups, &option_paths)?;
                chosen.save_to_cache(&cache_key)?;
                warn_about_withheld(&paths_not_in_image(&suite_files, chosen.withheld.clone()));
                chosen
            }
        };
        Ok(Self {
            environment,
            option_paths,
            suite_files,
            cache_key,
            selection,
        })
    }

    pub(super) fn add_to_image(&self, files: &mut ImageFiles) -> anyhow::Result<()> {
        files.extend(self.selection.files.clone());
        let mut environment = self.environment.clone();
        if let Some(path) = environment.variables.get_mut("PATH") {
            let folders = path
                .split(':')
                .filter(|folder| files.contains(Path::new(folder)));
            *path = folders.collect::<Vec<_>>().join(":");
        }
        files.set_environment(&environment)
    }

    /// Consumes the machine's list of file lookups, and returns the files that it lacked. They are added to
    /// the cached selection for later runs, with a warning about those that must be withheld.
    pub(super) fn add_missing_files(&mut self, dir: &RunDir) -> anyhow::Result<BTreeSet<PathBuf>> {
        let path = dir.path().join(LOOKUPS);
        let Ok(text) = fs::read(&path) else {
            return Ok(BTreeSet::new());
        };
        fs::remove_file(path)?;
        let lookups: FileLookups = serde_json::from_slice(&text)?;
        let missing = paths_not_in_image(&self.suite_files, self.selection.missing_files(&lookups));
        if !missing.is_empty() {
            let already_withheld = self.selection.withheld.clone();
            let selection = std::mem::take(&mut self.selection);
            self.selection = selection.with_lookups(lookups, &self.option_paths)?;
            self.selection.save_to_cache(&self.cache_key)?;
            let newly_withheld = &self.selection.withheld - &already_withheld;
            warn_about_withheld(&paths_not_in_image(&self.suite_files, newly_withheld));
        }
        Ok(missing)
    }
}

/// The working directory and environment variables for nodes and clients in the machine: this
/// process's directory, and only the variables that programs commonly need.
fn work_environment() -> anyhow::Result<WorkEnvironment> {
    let mut variables = BTreeMap::from([("LANG".to_owned(), "C.UTF-8".to_owned())]);
    for name in ["HOME", "PATH"] {
        variables.extend(std::env::var(name).map(|value| (name.to_owned(), value)));
    }
    let directory = std::env::current_dir().context("the working directory no longer exists")?;
    Ok(WorkEnvironment {
        directory,
        variables,
    })
}

fn paths_not_in_image(files: &ImageFiles, mut paths: BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
    paths.retain(|path| !files.contains(&resolve_parent_links(path)));
    paths
}

fn collect_option_paths(options: &Json, found: &mut BTreeSet<PathBuf>) {
    match options {
        Json::String(text) => {
            let words = text
                .split([' ', '=', ':', ','])
                .filter(|word| word.contains('/'));
            // Normalize the paths in the same way as recorded file lookups, so that equal paths
            // compare equal.
            let paths = words
                .filter_map(|word| std::path::absolute(word).ok().map(|it| normalize_path(&it)));
            found.extend(paths.filter(|path| path.exists() && path.parent().is_some()));
        }
        Json::Array(items) => items
            .iter()
            .for_each(|item| collect_option_paths(item, found)),
        Json::Object(map) => map
            .values()
            .for_each(|item| collect_option_paths(item, found)),
        _ => {}
    }
}

/// Runs the plan briefly, with one node restart. Returns the files that its processes accessed.
async fn run_trial(
    plan: &Plan,
    environment: &WorkEnvironment,
    context: &RunContext,
) -> anyhow::Result<FileLookups> {
    let kill =
        json!({ "schedule": [{ "at": "500ms", "hold": "100ms", "type": "kill", "nodes": "one" }] });
    let trial = Plan {
        name: "trial".into(),
        nemesis: serde_json::from_value::<NemesisPlan>(kill)?,
        time: TRIAL_TIME,
        deterministic: None,
        finding: None,
        ..plan.clone()
    };
    let scratch = ScratchDirectory::new("trial")?;
    let folder = scratch.path().canonicalize()?;
    let (suite, directory) = (folder.join("suite.yaml"), folder.join("run"));
    let yaml = suite::plan_to_yaml(&trial)?;
    fs::write(&suite, &yaml)?;
    fs::create_dir(&directory)?;
    let mut command = Command::new(plan.parts.program()?);
    command
        .arg("record")
        .arg(&directory)
        .arg("--trial")
        .arg(&suite)
        .env_clear()
        .envs(&environment.variables)
        .envs(secrets::variables_used_by(&yaml))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    die_with_parent(&mut command);
    let mut stop = context.stop.clone();
    let output = tokio::select! {
        output = command.output() => output.context("cannot start the trial run")?,
        Ok(_) = stop.wait_for(|stop| *stop) => bail!("stopped during the trial run"),
    };
    let read = |name: &str| fs::read(directory.join(name));
    let (Ok(ending), Ok(lookups)) = (read(ENDING), read(LOOKUPS)) else {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!(
            "the trial run to find the machine's files failed: {}",
            stderr.trim()
        );
    };
    let GuestReport { ending, .. } = serde_json::from_slice(&ending)?;
    if let Some(error) = ending.error {
        // Keep the scratch directory, since the error message refers to log files in it.
        scratch.persist();
        bail!(
            "the trial run to find the machine's files failed (its environment has only HOME, \
             LANG and PATH): {error}"
        );
    }
    Ok(serde_json::from_slice(&lookups)?)
}

/// Warns about the files that are withheld from the machine.
fn warn_about_withheld(withheld: &BTreeSet<PathBuf>) {
    if !withheld.is_empty() {
        note!(
            "these files are not in the machine, as they may be private: {}; if nodes need them, list \
             them in the run's `deterministic: {{ files: […] }}`",
            format_paths(withheld)
        );
    }
}

/// Formats paths for a message: `/a, /b and 3 more`.
pub(super) fn format_paths(paths: &BTreeSet<PathBuf>) -> String {
    list_first(paths.iter().map(|path| path.display()), NAMED_MAX)
}

/// Adds the files that the suite lists under `deterministic: files`.
pub(super) fn add_suite_files(plan: &MachinePlan, files: &mut ImageFiles) -> anyhow::Result<()> {
    let named = plan.files.iter().map(std::path::absolute);
    named
        .into_iter()
        .try_for_each(|path| files.add_recursively(&path?))
}
