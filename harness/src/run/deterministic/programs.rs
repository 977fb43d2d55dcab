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

use super::{ENDING, GuestReport, LOOKUPS};
use crate::program::child::die_with_parent;
use crate::program::scratch::ScratchDirectory;
use crate::program::secrets;
use crate::run::context::{ActiveRun, RunContext};
use crate::suite;
use crate::suite::plan::{MachinePlan, Plan};
use crate::vm::image::{ImageFiles, WorkEnvironment, plain};
use crate::vm::selection::{FileLookups, FileSelection, real};

const TRIAL_TIME: HumanDuration = HumanDuration::millis(1_500);
/// How many files a message names; the others are counted.
const NAMED_MAX: usize = 5;

/// The files and the environment that the nodes and clients of a plan need.
pub(super) struct GuestPrograms {
    place: WorkEnvironment,
    named: BTreeSet<PathBuf>,
    /// The files that the suite adds to its machine.
    added: ImageFiles,
    /// The name of the selection in the cache.
    name: String,
    selection: FileSelection,
}

impl GuestPrograms {
    /// Finds them in the cache, or by a trial run.
    pub(super) async fn find(run: ActiveRun<'_>) -> anyhow::Result<Self> {
        let plan = run.plan;
        let place = work_environment()?;
        let mut named = BTreeSet::new();
        add_named_in(&plan.target.options, &mut named);
        add_named_in(&plan.workload.options, &mut named);
        let name = format!("{:?} {:?} {named:?} {place:?}", plan.target, plan.workload);
        let mut added = ImageFiles::default();
        if let Some(machine) = &plan.deterministic {
            add_named(machine, &mut added)?;
        }
        let _lock = FileSelection::lock(&name).await?;
        let selection = match FileSelection::kept(&name)? {
            Some(kept) => kept,
            None => {
                run.status
                    .phase("finding the files that the nodes need, by a trial run");
                let lookups = run_trial(plan, &place, run.context).await?;
                let chosen = FileSelection::of(lookups, &named)?;
                chosen.keep(&name)?;
                report_withheld(&missing_from(&added, chosen.withheld.clone()));
                chosen
            }
        };
        Ok(Self {
            place,
            named,
            added,
            name,
            selection,
        })
    }

    pub(super) fn add_to(&self, files: &mut ImageFiles) -> anyhow::Result<()> {
        files.extend(self.selection.files.clone());
        let mut place = self.place.clone();
        if let Some(path) = place.variables.get_mut("PATH") {
            let folders = path
                .split(':')
                .filter(|folder| files.has(Path::new(folder)));
            *path = folders.collect::<Vec<_>>().join(":");
        }
        files.set_place(&place)
    }

    /// Reads which files the machine looked for. It will have the missing ones from now on.
    pub(super) fn learn(&mut self, dir: &RunDir) -> anyhow::Result<BTreeSet<PathBuf>> {
        let path = dir.path().join(LOOKUPS);
        let Ok(text) = fs::read(&path) else {
            return Ok(BTreeSet::new());
        };
        fs::remove_file(path)?;
        let inside: FileLookups = serde_json::from_slice(&text)?;
        let missing = missing_from(&self.added, self.selection.missing(&inside));
        if !missing.is_empty() {
            let before = std::mem::take(&mut self.selection);
            let known = before.withheld.clone();
            self.selection = before.with(inside, &self.named)?;
            self.selection.keep(&self.name)?;
            let withheld = &self.selection.withheld - &known;
            report_withheld(&missing_from(&self.added, withheld));
        }
        Ok(missing)
    }
}

/// Nodes and clients run in this process's directory, with the variables that programs need.
fn work_environment() -> anyhow::Result<WorkEnvironment> {
    let mut variables = BTreeMap::from([("LANG".to_owned(), "C.UTF-8".to_owned())]);
    for name in ["HOME", "PATH"] {
        variables.extend(std::env::var(name).map(|value| (name.to_owned(), value)));
    }
    let directory = std::env::current_dir().context("this directory is gone")?;
    Ok(WorkEnvironment {
        directory,
        variables,
    })
}

fn missing_from(files: &ImageFiles, mut paths: BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
    paths.retain(|path| !files.has(&real(path)));
    paths
}

fn add_named_in(options: &Json, named: &mut BTreeSet<PathBuf>) {
    match options {
        Json::String(text) => {
            let words = text
                .split([' ', '=', ':', ','])
                .filter(|word| word.contains('/'));
            // In the form in which lookups of programs are noted.
            let paths =
                words.filter_map(|word| std::path::absolute(word).ok().map(|it| plain(&it)));
            named.extend(paths.filter(|path| path.exists() && path.parent().is_some()));
        }
        Json::Array(items) => items.iter().for_each(|item| add_named_in(item, named)),
        Json::Object(map) => map.values().for_each(|item| add_named_in(item, named)),
        _ => {}
    }
}

/// Runs the plan for a moment, and restarts a node. Returns the files that processes looked for.
async fn run_trial(
    plan: &Plan,
    place: &WorkEnvironment,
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
        .envs(&place.variables)
        .envs(secrets::variables_of(&yaml))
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
        let said = String::from_utf8_lossy(&output.stderr);
        bail!(
            "the trial run that finds the files of the machine failed: {}",
            said.trim()
        );
    };
    let GuestReport { ending, .. } = serde_json::from_slice(&ending)?;
    if let Some(error) = ending.error {
        // The error names log files in this directory.
        scratch.keep();
        bail!(
            "the trial run that finds the files of the machine failed, with no variables but HOME, \
             LANG and PATH: {error}"
        );
    }
    Ok(serde_json::from_slice(&lookups)?)
}

/// Tells the user which files are not given to the machine.
fn report_withheld(withheld: &BTreeSet<PathBuf>) {
    if !withheld.is_empty() {
        note!(
            "not in the machine, as they are personal or may hold secrets: {}; if nodes need them, name \
             them in the run's `deterministic: {{ files: […] }}`",
            list(withheld)
        );
    }
}

/// `/a, /b and 3 more`
pub(super) fn list(paths: &BTreeSet<PathBuf>) -> String {
    let shown = paths
        .iter()
        .take(NAMED_MAX)
        .map(|path| path.display().to_string());
    let shown = shown.collect::<Vec<_>>().join(", ");
    match paths.len().saturating_sub(NAMED_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Adds the files that a suite names for its machine.
pub(super) fn add_named(plan: &MachinePlan, files: &mut ImageFiles) -> anyhow::Result<()> {
    let named = plan.files.iter().map(std::path::absolute);
    named.into_iter().try_for_each(|path| files.add_all(&path?))
}
