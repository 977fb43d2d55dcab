//! Keeps failing runs, as suites of one run each, so that they run first next time.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tribunal_results::RunVerdict;

use crate::suite::plan::Plan;
use crate::suite::{self, Catalogue, Overrides, SuiteSource};

#[derive(Clone, Debug)]
pub struct Corpus {
    folder: PathBuf,
}

impl Corpus {
    /// Creates the folder if it is missing.
    pub fn at(folder: &Path) -> anyhow::Result<Self> {
        std::fs::create_dir_all(folder)
            .with_context(|| format!("cannot make {}", folder.display()))?;
        Ok(Self {
            folder: folder.to_owned(),
        })
    }

    /// The recorded runs with the suite and name of one of these plans, in the order of their files.
    pub fn like(&self, plans: &[Plan]) -> anyhow::Result<Vec<Plan>> {
        let entries = std::fs::read_dir(&self.folder);
        let files = entries.and_then(|all| all.map(|entry| Ok(entry?.path())).collect());
        let mut files: Vec<PathBuf> =
            files.with_context(|| format!("cannot read {}", self.folder.display()))?;
        files.retain(|path| path.extension().is_some_and(|ending| ending == "yaml"));
        files.sort();
        let mut kept = Vec::new();
        for file in files {
            let loaded = suite::load(
                &SuiteSource::File(file.clone()),
                &Catalogue::built_in(),
                &Overrides::default(),
            );
            let advice = || format!("remove {} or mend it", file.display());
            kept.extend(loaded.map_err(anyhow::Error::from).with_context(advice)?);
        }
        kept.retain(|one: &Plan| {
            let mut plans = plans.iter();
            plans.any(|plan| plan.suite == one.suite && plan.name == one.name)
        });
        Ok(kept)
    }

    /// Records a failing run, in place of an earlier one with the same suite, name and seed.
    pub fn keep(&self, plan: &Plan, verdict: &RunVerdict) -> anyhow::Result<PathBuf> {
        let name = format!("{}.{}.{}.yaml", plan.suite, plan.name, plan.seed);
        let file = self.folder.join(name);
        let yaml = suite::plan_to_yaml(plan).context("cannot put the plan into YAML")?;
        let claim = verdict.claim.replace(['\n', '\r'], " ");
        let text = format!("# It failed: {claim}\n{yaml}");
        std::fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
        Ok(file)
    }
}
