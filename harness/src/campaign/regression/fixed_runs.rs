//! Notes in the runs that showed a failure that it has been proved fixed. The trials of that proof are
//! not kept, so nothing else tells `serve`.

use std::path::Path;

use tribunal_results::ResultClass;
use tribunal_results::run::{RunDir, RunInfo};

use super::failure::SavedFailure;
use crate::campaign::fix_verdict::FixVerdict;
use crate::record;
use crate::run::leftovers::list_subdirectories;
use crate::suite::plan::Plan;

/// Stores `verdict` in each run of `plan` below `out` whose first anomaly is that of `failure`.
pub(crate) fn mark_fixed_runs(
    out: &Path,
    plan: &Plan,
    failure: &SavedFailure,
    verdict: &FixVerdict,
) -> anyhow::Result<()> {
    let is_failed_run = |dir: &RunDir| {
        record::read_json::<RunInfo>(&dir.info()).is_ok_and(|info| {
            info.class == ResultClass::Violation
                && (&info.suite, &info.plan) == (&plan.suite, &plan.name)
        })
    };
    let shows_failure = |dir: &RunDir| {
        record::read(dir).is_ok_and(|(_, run)| {
            (run.headline()).is_some_and(|first| failure.find_anomalies(&run).contains(&first))
        })
    };
    let suites = list_subdirectories(out).into_iter();
    let runs = suites.flat_map(|suite| list_subdirectories(&suite));
    runs.map(RunDir::at)
        .filter(|dir| is_failed_run(dir) && shows_failure(dir))
        .try_for_each(|dir| record::write_json(&record::fix_file(&dir), verdict))
}
