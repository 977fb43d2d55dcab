//! Stores failing runs as single-run suites, so that the next campaign runs them first.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tribunal_results::RunVerdict;

use crate::suite::plan::Plan;
use crate::suite::{self, Catalogue, Overrides, SuiteSource};

#[derive(Clone, Debug)]
pub(crate) struct Corpus {
    folder: PathBuf,
}

impl Corpus {
    /// Opens the corpus, and creates its folder if it is missing.
    pub(crate) fn at(folder: &Path) -> anyhow::Result<Self> {
        std::fs::create_dir_all(folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
        Ok(Self {
            folder: folder.to_owned(),
        })
    }

    /// Loads the stored plans whose suite and run name equal those of one of `plans`. The result is
    /// ordered by file name.
    pub(crate) fn like(&self, plans: &[Plan]) -> anyhow::Result<Vec<Plan>> {
        let entries = std::fs::read_dir(&self.folder);
        let files = entries.and_then(|all| all.map(|entry| Ok(entry?.path())).collect());
        let mut files: Vec<PathBuf> =
            files.with_context(|| format!("cannot read {}", self.folder.display()))?;
        files.retain(|path| {
            path.extension()
                .is_some_and(|extension| extension == "yaml")
                && !super::regression::is_failure_file(path)
        });
        files.sort();
        let mut stored = Vec::new();
        for file in files {
            let loaded = suite::load(
                &SuiteSource::File(file.clone()),
                &Catalogue::built_in(),
                &Overrides::default(),
            );
            let advice = || format!("remove {} or fix it", file.display());
            stored.extend(loaded.map_err(anyhow::Error::from).with_context(advice)?);
        }
        stored.retain(|candidate: &Plan| {
            let mut plans = plans.iter();
            plans.any(|plan| plan.suite == candidate.suite && plan.name == candidate.name)
        });
        Ok(stored)
    }

    /// Stores a failing run. Replaces an earlier one with the same suite, name and seed.
    pub(crate) fn keep(&self, plan: &Plan, verdict: &RunVerdict) -> anyhow::Result<PathBuf> {
        let name = format!("{}.{}.{}.yaml", plan.suite, plan.name, plan.seed);
        let file = self.folder.join(name);
        let yaml = suite::plan_to_yaml(plan).context("cannot serialize the plan as YAML")?;
        // A line break would end the YAML comment.
        let claim = verdict.claim.replace(['\n', '\r'], " ");
        let text = format!("# This run failed: {claim}\n{yaml}");
        std::fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
        Ok(file)
    }
}
