//! The result of a search for programs.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::Serialize;
use tribunal_results::ResultClass;
use tribunal_results::verdict::gap::Gap;
use tribunal_results::verdict::outages::Outages;

use super::run_list::ListedRun;
use super::summary::SearchSummary;
use super::tally::{PointCount, PromiseTally};
use crate::campaign::fix_verdict::FixVerdict;
use crate::campaign::problem::Problem;

/// The result of a search.
#[derive(Serialize, JsonSchema)]
#[schemars(title = "Tribunal search")]
pub(crate) struct SearchJson<'a> {
    /// Always `tribunal-search`.
    format: &'static str,
    version: u32,
    suite: &'a str,
    class: ResultClass,
    /// The result in one sentence.
    claim: String,
    /// Null for merged shards, and if the search did not start.
    seed: Option<u64>,
    duration_ms: u64,
    runs: RunCounts,
    /// The latest runs, at most 300.
    run_list: &'a [ListedRun],
    problems: Vec<ProblemJson<'a>>,
    saved_failures: &'a [FixVerdict],
    /// The tickets of the known issues that occurred.
    known_issues: BTreeSet<String>,
    /// How many runs showed each of them; 0 if only a saved failure did.
    known_issue_runs: BTreeMap<String, u64>,
    /// By checker.
    promises: &'a BTreeMap<String, PromiseTally>,
    /// The successful operations, by name.
    operations: &'a BTreeMap<String, u64>,
    outages: &'a Outages,
    /// How often each fault took effect at each group.
    faults: &'a BTreeMap<String, BTreeMap<String, u64>>,
    /// The planned faults that took effect in no run that passed or failed, and were active at no violation.
    untested_faults: BTreeSet<&'a str>,
    /// One series for each shard.
    points: &'a [Vec<PointCount>],
    gaps: &'a [Gap],
    /// What the other formats say about the faults and their effects, by name.
    facts: BTreeMap<&'static str, String>,
}

#[derive(Serialize, JsonSchema)]
struct RunCounts {
    total: u64,
    passed: u64,
    /// The runs that showed only known issues.
    known: u64,
    undecided: usize,
}

#[derive(Serialize, JsonSchema)]
struct ProblemJson<'a> {
    #[serde(flatten)]
    problem: &'a Problem,
    /// `triggers` and `settings`, in words.
    needs: String,
}

impl<'a> SearchJson<'a> {
    pub(super) fn new(
        suite: &'a str,
        class: ResultClass,
        claim: String,
        summary: &'a SearchSummary,
        (gaps, facts): (&'a [Gap], Vec<(&'static str, String)>),
    ) -> Self {
        let (tally, problems) = (&summary.tally, summary.problems.0.iter());
        let known_issue_runs = summary.count_known_issues().0;
        Self {
            format: "tribunal-search",
            version: 1,
            suite,
            class,
            claim,
            seed: summary.seed,
            duration_ms: summary.duration_ms,
            runs: RunCounts {
                total: tally.runs,
                passed: summary.passed,
                known: summary.known,
                undecided: summary.undecided.len(),
            },
            run_list: &tally.listed_runs,
            problems: problems
                .map(|problem| ProblemJson {
                    problem,
                    needs: problem.describe_needs(),
                })
                .collect(),
            saved_failures: &summary.saved_failures,
            known_issues: known_issue_runs.keys().cloned().collect(),
            known_issue_runs,
            promises: &tally.promises,
            operations: &tally.operations,
            outages: &tally.outages,
            faults: &tally.faults,
            untested_faults: summary.split_faults().1,
            points: &tally.points,
            gaps,
            facts: facts.into_iter().collect(),
        }
    }
}
