//! Notes in the runs that showed a failure that it has been proved fixed. The trials of that proof are
//! not kept, so nothing else tells `serve`.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tribunal_results::ResultClass;
use tribunal_results::run::{RunDir, RunInfo};

use crate::campaign::engine::RunOutput;
use crate::campaign::fix_verdict::{FixStatus, FixVerdict};
use crate::campaign::problem::Problem;
use crate::record;
use crate::run::leftovers::list_subdirectories;

/// A saved failure that was tried.
pub(crate) struct TriedFailure {
    /// The name of its suite.
    pub(crate) suite: String,
    pub(crate) problem: Problem,
    pub(crate) verdict: FixVerdict,
}

/// Stores the proof of a fix in each run below `out` whose first problem a fixed failure explains. A run
/// that is also explained by one that still fails gets none, and loses an earlier one.
pub(crate) fn mark_fixed_runs(out: &Path, tried: &[TriedFailure]) -> anyhow::Result<()> {
    let suites = list_subdirectories(out).into_iter();
    for directory in suites.flat_map(|suite| list_subdirectories(&suite)) {
        let file = record::fix_file(&RunDir::at(&directory));
        let verdicts = find_verdicts(directory, tried).unwrap_or_default();
        let find = |status| verdicts.iter().find(|verdict| verdict.status == status);
        match (find(FixStatus::Fixed), find(FixStatus::StillFails)) {
            (Some(fixed), None) => record::write_json(&file, fixed)?,
            (_, Some(_)) if file.exists() => std::fs::remove_file(&file)
                .with_context(|| format!("cannot remove {}", file.display()))?,
            _ => {}
        }
    }
    Ok(())
}

/// The verdicts of the failures that explain a run's first problem; `None` if it has none.
fn find_verdicts(directory: PathBuf, tried: &[TriedFailure]) -> Option<Vec<&FixVerdict>> {
    let dir = RunDir::at(&directory);
    let run: RunInfo = record::read_json(&dir.info()).ok()?;
    let own = Vec::from_iter(tried.iter().filter(|failure| failure.suite == run.suite));
    if run.class != ResultClass::Violation || own.is_empty() {
        return None;
    }
    let verdict = record::read_json(&dir.verdict()).ok()?;
    let output = RunOutput {
        run,
        verdict,
        directory,
    };
    let first = Problem::of_run(&output, |_, _| true).into_iter().next()?;
    let explaining = own
        .into_iter()
        .filter(|failure| failure.problem.explains(&first));
    Some(explaining.map(|failure| &failure.verdict).collect())
}
