//! Describes the result of a search for the terminal.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::PathBuf;

use tribunal_results::ResultClass;
use tribunal_results::report::text::{count, counted, small_percent, visible};
use tribunal_results::text::{join, list_first};
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::verdict::gap_tally::FAULT_LIST;

use crate::campaign::search::{BehaviourCoverage, SearchOptions, SearchReport, SearchSummary};
use crate::cli::output::{BAD, Block, FAINT, NextStep, OutputDetail, style_for_class};
use crate::cli::run_result::{add_outages, is_broken_setup};
use crate::judge::pass::describe_gap_count;

/// A brief result names this many kinds of faults,
const FAULTS_MAX: usize = 8;
/// and this many of the gaps that single runs showed, unless they are required or show a hazard.
const RUN_GAPS_MAX: usize = 3;
/// A search is still learning while this share of its runs shows a new behaviour.
const LEARNING_SHARE_MIN: f64 = 0.05;

/// What only the process that has searched knows.
#[derive(Debug, Default)]
pub(in crate::cli) struct SearchOutlook {
    /// The checkers of the workloads.
    pub(in crate::cli) properties: BTreeSet<&'static str>,
    /// The probability that the next run shows a new behaviour.
    pub(in crate::cli) novelty: f64,
    pub(in crate::cli) unusual_runs: Vec<(PathBuf, String)>,
    /// The coverage of each aimed fault.
    pub(in crate::cli) points: Vec<String>,
}

impl SearchOutlook {
    pub(super) fn new(options: &SearchOptions, coverage: &BehaviourCoverage) -> Self {
        let workloads = options
            .plans
            .iter()
            .filter_map(|plan| plan.parts.workload(&plan.workload.workload));
        Self {
            properties: workloads
                .flat_map(|it| it.checkers().iter().copied())
                .collect(),
            // A few runs without a new behaviour do not make one impossible (Laplace's rule of succession).
            novelty: coverage.more().max(1.0 / (coverage.runs() + 2) as f64),
            unusual_runs: coverage.unusual_runs(),
            points: coverage.points.describe(),
        }
    }
}

pub(in crate::cli) struct SearchResult<'a> {
    pub(in crate::cli) report: &'a SearchReport<'a>,
    pub(in crate::cli) outlook: SearchOutlook,
    /// The HTML report.
    pub(in crate::cli) file: PathBuf,
    pub(in crate::cli) keeps_going: bool,
    /// That of a saved failure.
    pub(in crate::cli) next_step: Option<NextStep>,
    pub(in crate::cli) detail: OutputDetail,
}

impl SearchResult<'_> {
    pub(in crate::cli) fn describe(&self) -> Block {
        let SearchReport { class, summary, .. } = self.report;
        let (mut block, next_step) = if *class == ResultClass::Violation {
            // Otherwise the run of the only problem has been printed.
            let is_listed = self.keeps_going || summary.problems.0.len() > 1;
            let detail = if is_listed {
                OutputDetail::Full
            } else {
                self.detail
            };
            let run = summary
                .problems
                .0
                .first()
                .and_then(|problem| problem.runs.first());
            let shrink = run.map(|run| NextStep::shrink(run));
            (
                describe_problems(summary, detail),
                self.next_step.clone().or(shrink),
            )
        } else {
            (self.describe_coverage(), None)
        };
        block.add_path("report", &self.file);
        next_step.iter().for_each(|step| block.add_next_step(step));
        block
    }

    /// What was tried, what was not, and whether more time would help.
    fn describe_coverage(&self) -> Block {
        let (mut block, report) = (Block::default(), self.report);
        let (summary, class) = (report.summary, report.class);
        if class != ResultClass::Interrupted && (class != ResultClass::Pass || summary.known > 0) {
            let (style, name) = (style_for_class(class), class.name().to_uppercase());
            block.add_line(format!(
                "{style}{name}{style:#}  {}",
                visible(&report.reason)
            ));
            let decisive = report.gaps.first().filter(|gap| gap.is_required);
            decisive
                .and_then(|gap| gap.run.as_ref())
                .iter()
                .for_each(|run| block.add_path("  as in", run.as_ref()));
        }
        let decided = summary.passed + summary.known;
        if decided == 0 && is_broken_setup(&report.gaps) && self.detail == OutputDetail::Brief {
            block.add_field(
                "next",
                "correct the suite's requests or the system, and search again",
            );
            return block;
        }
        let gaps = describe_gap_count(report.gaps.len() as u64);
        block.add_line(if decided == 0 {
            format!("no run passed or failed; {gaps}")
        } else {
            format!(
                "no {}violation in {} under {}, with {}; {gaps}",
                if summary.known > 0 { "new " } else { "" },
                counted(decided, "run"),
                summary.describe_fault_coverage(),
                counted(
                    summary.tally.operations.values().sum(),
                    "acknowledged operation"
                ),
            )
        });
        self.add_tried(&mut block);
        self.add_gaps(&mut block);
        self.add_unusual_runs(&mut block);
        let is_unavailable = |it: &Gap| it.is_required && it.kind == GapKind::UnavailableFault;
        if decided > 0 && !report.gaps.iter().any(is_unavailable) && !summary.has_skipped_fault() {
            block.add_field("more time", self.describe_outlook());
        }
        block
    }

    fn add_tried(&self, block: &mut Block) {
        let (summary, tally) = (self.report.summary, &self.report.summary.tally);
        let held = self.outlook.properties.iter();
        let held = join(
            held.filter(|name| tally.promises.get(**name).is_some_and(|it| it.held > 0)),
            ", ",
        );
        if !held.is_empty() {
            block.add_field("checked", held);
        }
        let faults = tally
            .faults
            .iter()
            .filter(|(name, _)| summary.has_tested(name))
            .map(|(name, groups)| (Reverse(groups.values().max().copied().unwrap_or(0)), name));
        let faults = BTreeSet::from_iter(faults)
            .into_iter()
            .map(|(_, name)| visible(name));
        let faults = list_first(faults, self.detail.limit(FAULTS_MAX));
        block.add_field(
            "faults",
            if tally.faults.is_empty() {
                "none took effect"
            } else if faults.is_empty() {
                "none took effect in a run that passed or failed"
            } else {
                &faults
            },
        );
        add_outages(block, &tally.outages, self.detail);
        // A few writes are acknowledged while even a single server is being killed.
        if let missed @ 100.. = tally.outages.total().missed_writes {
            block.add_field(
                "lag",
                format!("a node fell up to {} behind", counted(missed, "write")),
            );
        }
        if !summary.undecided.is_empty() {
            let runs = counted(summary.undecided.len() as u64, "more run");
            block.add_field(
                "undecided",
                format!("{runs}, which neither passed nor failed"),
            );
        }
        if self.detail == OutputDetail::Full {
            self.outlook
                .points
                .iter()
                .for_each(|line| block.add_field("points", visible(line)));
            block.add_field("behaviours", count(summary.behaviours.len() as u64));
            summary
                .describe_phases()
                .iter()
                .for_each(|phases| block.add_field("time", phases));
        }
    }

    fn add_gaps(&self, block: &mut Block) {
        let (mut of_runs, max) = (0_usize, self.detail.limit(RUN_GAPS_MAX));
        let is_decided_by_gap = !matches!(
            self.report.class,
            ResultClass::Pass | ResultClass::Interrupted
        );
        for (index, gap) in self.report.gaps.iter().enumerate() {
            let is_limited = gap.run.is_some() && !gap.is_required && !gap.kind.is_observation();
            of_runs += usize::from(is_limited);
            // The first line has the gap that decides.
            if !(index == 0 && is_decided_by_gap) && (!is_limited || of_runs <= max) {
                block.add_gap(gap, self.detail);
            }
        }
        if of_runs > max {
            block.add_field("gap", format!("{} more in the report", of_runs - max));
        }
    }

    fn add_unusual_runs(&self, block: &mut Block) {
        let (runs, max) = (&self.outlook.unusual_runs, self.detail.limit(1));
        let others = match runs.len().saturating_sub(max) as u64 {
            0 => String::new(),
            count => format!(
                "; {} of this kind kept beside it",
                counted(count, "more run")
            ),
        };
        for (run, behaviour) in runs.iter().rev().take(max) {
            block.add_field(
                "unusual",
                format!(
                    "{}, far more often than in earlier runs{others}",
                    visible(behaviour)
                ),
            );
            block.add_path("  as in", run);
        }
    }

    fn describe_outlook(&self) -> String {
        let chance = small_percent(self.outlook.novelty);
        let has_untried = self.report.gaps.iter().any(|gap| {
            gap.kind == GapKind::UncoveredPoints || gap.subject.as_deref() == Some(FAULT_LIST)
        });
        let verdict = match (self.outlook.novelty >= LEARNING_SHARE_MIN, has_untried) {
            (true, _) => "would help, so raise `--for`",
            (false, true) => "may reach the untested faults and points",
            (false, false) => "would help only against rare races",
        };
        format!("{verdict}: the next run has a {chance} chance of a new behaviour")
    }
}

/// In brief, only the faults that each problem needs.
pub(in crate::cli) fn describe_problems(summary: &SearchSummary, detail: OutputDetail) -> Block {
    let mut block = Block::default();
    for (number, problem) in (1..).zip(&summary.problems.0) {
        let (triggers, runs) = (
            problem.describe_needs(),
            counted(problem.failure_count, "run"),
        );
        block.add_line(format!(
            "{BAD}problem {number}{BAD:#}  {}, in {runs} of {}",
            visible(&triggers),
            problem.plan
        ));
        if detail == OutputDetail::Brief {
            continue;
        }
        block.add_line(format!("  {}", visible(&problem.example)));
        problem
            .runs
            .first()
            .iter()
            .for_each(|run| block.add_path("run", run));
        problem
            .saved_as
            .iter()
            .for_each(|file| block.add_path("saved as", file));
        let entries = problem.known_issue_entries();
        let heading = (!entries.is_empty())
            .then_some("to accept it, fill this in under `issues:` in known-issues.yaml:");
        for line in heading.into_iter().chain(entries.lines()) {
            block.add_line(format!("  {FAINT}{}{FAINT:#}", visible(line)));
        }
    }
    block
}
