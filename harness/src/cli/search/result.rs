//! Describes the result of a search for the terminal.

use std::collections::BTreeSet;
use std::path::PathBuf;

use tribunal_results::ResultClass;
use tribunal_results::report::text::{count, counted, small_percent, visible};
use tribunal_results::text::join;
use tribunal_results::verdict::gap::{Gap, GapKind};

use crate::campaign::search::{
    BehaviourCoverage, GapSections, SearchOptions, SearchReport, SearchSummary,
};
use crate::cli::output::{BAD, Block, FAINT, NextStep, OutputDetail, UNSURE, style_for_class};
use crate::cli::run_result::{OUTAGES_MAX, is_broken_setup};
use crate::judge::pass::describe_gap_count;

/// A brief result shows this many of the gaps that the user can act on.
const OPEN_GAPS_MAX: usize = 3;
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
            let mut block = describe_problems(summary, detail);
            let hazards = self
                .report
                .gaps
                .iter()
                .filter(|it| it.kind == GapKind::Hazard);
            hazards.for_each(|gap| block.add_gap(gap, self.detail));
            (block, self.next_step.clone().or(shrink))
        } else {
            (self.describe_coverage(), None)
        };
        block.add_path("report", &self.file);
        next_step.iter().for_each(|step| block.add_next_step(step));
        block
    }

    /// What the system did and what was tried; then the verdict, and what is most worth doing.
    fn describe_coverage(&self) -> Block {
        let (mut block, report) = (Block::default(), self.report);
        let (summary, gaps) = (report.summary, report.sort_gaps());
        let decided = summary.passed + summary.known;
        if decided == 0 && is_broken_setup(&report.gaps) && self.detail == OutputDetail::Brief {
            self.add_verdict(&mut block);
            block.add_field(
                "next",
                "correct the suite's requests or the system, and search again",
            );
            return block;
        }
        let operations = summary.tally.operations.values().sum();
        block.add_line(format!(
            "{} under {}, with {}",
            counted(summary.tally.runs, "run"),
            summary.describe_fault_coverage(),
            counted(operations, "acknowledged operation"),
        ));
        gaps.observed
            .iter()
            .for_each(|gap| block.add_gap(gap, self.detail));
        self.add_tried(&mut block);
        self.add_unusual_runs(&mut block);
        add_known_issues(&mut block, summary);
        self.add_verdict(&mut block);
        self.add_open_gaps(&mut block, &gaps);
        let is_unavailable = |it: &Gap| it.is_required && it.kind == GapKind::UnavailableFault;
        if decided > 0 && !report.gaps.iter().any(is_unavailable) && !summary.has_skipped_fault() {
            block.add_field("more time", self.describe_outlook(gaps.need_time.len()));
        }
        block
    }

    fn add_verdict(&self, block: &mut Block) {
        let SearchReport {
            class,
            summary,
            gaps,
            reason,
            ..
        } = self.report;
        let reason = match class {
            ResultClass::Pass | ResultClass::Interrupted => format!(
                "no {}; {}",
                summary.describe_absence(),
                describe_gap_count(gaps.len() as u64)
            ),
            _ => reason.clone(),
        };
        let (style, name) = (style_for_class(*class), class.name().to_uppercase());
        block.add_line(format!("{style}{name}{style:#}  {}", visible(&reason)));
        let decisive = gaps
            .first()
            .filter(|gap| gap.is_required && *class != ResultClass::Interrupted);
        if let Some(run) = decisive.and_then(|gap| gap.run.as_ref()) {
            block.add_path("  as in", run.as_ref());
        }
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
        for (name, text) in self.report.list_facts(self.detail.limit(OUTAGES_MAX)) {
            block.add_field(name, visible(&text));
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

    fn add_open_gaps(&self, block: &mut Block, gaps: &GapSections<'_>) {
        // The verdict quotes the gap that decides.
        let is_decided_by_gap = !matches!(
            self.report.class,
            ResultClass::Pass | ResultClass::Interrupted
        );
        let mut open = Vec::from_iter(gaps.open.iter().skip(usize::from(is_decided_by_gap)));
        open.extend(
            gaps.need_time
                .iter()
                .filter(|_| self.detail == OutputDetail::Full),
        );
        let max = self.detail.limit(OPEN_GAPS_MAX);
        open.iter()
            .take(max)
            .for_each(|gap| block.add_gap(gap, self.detail));
        if open.len() > max {
            block.add_field("gap", format!("{} more in the report", open.len() - max));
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

    fn describe_outlook(&self, gaps: usize) -> String {
        let chance = small_percent(self.outlook.novelty);
        let verdict = match (self.outlook.novelty >= LEARNING_SHARE_MIN, gaps) {
            (_, 1..) => format!(
                "may close {}, so raise `--for`",
                counted(gaps as u64, "gap")
            ),
            (true, 0) => "would help, so raise `--for`".into(),
            (false, 0) => "would help only against rare races".into(),
        };
        format!("{verdict}: the next run has a {chance} chance of a new behaviour")
    }
}

fn add_known_issues(block: &mut Block, summary: &SearchSummary) {
    for line in summary.count_known_issues().describe() {
        block.add_line(format!("{UNSURE}{}{UNSURE:#}", visible(&line)));
    }
}

/// The known issues, and then the problems. In brief, only the faults that each problem needs.
pub(in crate::cli) fn describe_problems(summary: &SearchSummary, detail: OutputDetail) -> Block {
    let mut block = Block::default();
    add_known_issues(&mut block, summary);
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
        if let Some(cause) = &problem.likely_cause {
            block.add_field("likely cause", visible(cause));
        }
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
