//! The result of a test's run.

use std::fmt;
use std::path::{Path, PathBuf};

use tribunal_results::report::text::{run_evidence_line, visible};
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::{Anomaly, Evidence, ResultClass, RunVerdict};

/// Maximum number of facts (steps of the explanation) that are printed for a violation. The report
/// has all of them.
const FACTS_SHOWN_MAX: usize = 6;

/// The result of a run, and its record.
#[derive(Clone, Debug)]
pub struct TestOutcome {
    /// The settings of the run.
    pub info: RunInfo,
    /// The result class, and what the checkers found.
    pub verdict: RunVerdict,
    /// The run directory, with the record and the reports.
    #[doc(hidden)]
    pub directory: RunDir,
}

impl TestOutcome {
    /// The result class.
    pub const fn class(&self) -> ResultClass {
        self.verdict.class
    }

    /// The anomalies, expected or not. Checkers list a limited number.
    pub fn violations(&self) -> impl Iterator<Item = &Anomaly> {
        self.verdict.anomalies()
    }

    /// Measurements of how thoroughly the run exercised the system, such as the number of
    /// successful operations.
    pub const fn evidence(&self) -> &Evidence {
        &self.verdict.evidence
    }

    /// The path of the report.
    pub fn report(&self) -> PathBuf {
        self.directory.report()
    }

    /// The path of the run directory.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// The command that repeats the run.
    pub fn reproduce(&self) -> &str {
        &self.info.reproduce
    }

    /// Fails the test unless the run passed.
    ///
    /// # Panics
    /// If it did not. The message names the anomaly, the report and the command that repeats the
    /// run.
    #[track_caller]
    #[expect(
        clippy::panic,
        reason = "an assertion helper must panic to fail the test"
    )]
    pub fn assert_pass(&self) -> &Self {
        if self.class() != ResultClass::Pass {
            panic!("{self}");
        }
        self
    }

    /// Fails the test unless the anomaly was found, expected or not.
    ///
    /// # Panics
    /// If it was not, with the same message as [`assert_pass`](Self::assert_pass).
    #[track_caller]
    #[expect(
        clippy::panic,
        reason = "an assertion helper must panic to fail the test"
    )]
    pub fn assert_finds(&self, anomaly: &str) -> &Self {
        if !self.violations().any(|found| found.name == anomaly) {
            panic!("{anomaly} was not found\n{self}");
        }
        self
    }
}

impl fmt::Display for TestOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let class = self.class().name().to_uppercase();
        writeln!(f, "{class} {}  {}", self.info.plan, self.verdict.claim)?;
        let headline = self.verdict.headline().into_iter();
        for fact in headline.flat_map(|anomaly| anomaly.abridged_facts(FACTS_SHOWN_MAX)) {
            writeln!(f, "  · {fact}")?;
        }
        for gap in self.verdict.gaps() {
            writeln!(f, "  gap        {}", visible(&gap.to_string()))?;
        }
        let evidence = run_evidence_line(&self.verdict);
        writeln!(f, "  evidence   {evidence}")?;
        writeln!(f, "  report     {}", self.report().display())?;
        write!(f, "  reproduce  {}", self.reproduce())
    }
}
