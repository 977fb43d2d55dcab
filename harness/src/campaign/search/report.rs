//! The report of a search, or of its merged shards, as HTML, JSON, Markdown and JUnit.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use askama::Template;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tribunal_results::report::html::STYLE;
use tribunal_results::report::text::{count, counted, duration, instant};
use tribunal_results::report::{junit, markdown};
use tribunal_results::run::RunInfo;
use tribunal_results::verdict::gap::Gap;
use tribunal_results::{ResultClass, RunVerdict, Verdict};

use super::json::SearchJson;
use super::summary::SearchSummary;
use super::tally::PointCount;
use crate::campaign::fix_verdict::read_run_or_default;
use crate::campaign::problem::Problem;
use crate::program::paths::{relative_path, write_atomically};
use crate::program::secrets::mask_secrets;
use crate::record;
use tribunal_results::run::RunDir;

const ESCAPED_IN_LINKS: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'.')
    .remove(b'-')
    .remove(b'_');
/// The size of the plot of points.
const PLOT: (u64, usize) = (800, 140);

pub(crate) struct SearchReport<'a> {
    pub(crate) suite: &'a str,
    pub(crate) class: ResultClass,
    /// Why the class is not a pass.
    pub(crate) reason: String,
    pub(crate) summary: &'a SearchSummary,
    pub(crate) gaps: Vec<Gap>,
}

#[derive(Template)]
#[template(path = "search.html")]
struct HtmlPage<'a> {
    report: &'a SearchReport<'a>,
    style: &'static str,
    file: &'a Path,
}

#[derive(Template)]
#[template(path = "search.md", escape = "none")]
struct MarkdownPage<'a> {
    report: &'a SearchReport<'a>,
}

impl SearchReport<'_> {
    /// What is broken, or what the pass proves.
    fn headline(&self) -> String {
        let SearchSummary {
            tally, problems, ..
        } = self.summary;
        match (self.class, &problems.0[..]) {
            (ResultClass::Pass, _) => format!(
                "No {}violation in {}, with {} under {}",
                if self.summary.tickets.is_empty() {
                    ""
                } else {
                    "new "
                },
                counted(self.summary.passed + self.summary.known, "run"),
                counted(tally.operations.values().sum(), "successful operation"),
                self.summary.describe_fault_coverage(),
            ),
            (ResultClass::Violation, found @ [_, ..]) => {
                format!(
                    "{} in {}",
                    counted(found.len() as u64, "problem"),
                    counted(tally.runs, "run")
                )
            }
            _ => self.reason.clone(),
        }
    }

    fn groups(&self) -> BTreeSet<&String> {
        self.summary
            .tally
            .faults
            .values()
            .flat_map(|groups| groups.keys())
            .collect()
    }

    /// For each fault, its count at each of the [groups](Self::groups).
    fn fault_rows(&self) -> Vec<(&String, Vec<String>)> {
        let (groups, faults) = (self.groups(), self.summary.tally.faults.iter());
        let cell = |hits: Option<&u64>| hits.map_or_else(|| "–".to_owned(), |hits| count(*hits));
        faults
            .map(|(fault, counts)| {
                (
                    fault,
                    groups.iter().map(|it| cell(counts.get(*it))).collect(),
                )
            })
            .collect()
    }

    /// For each fault, its failovers and its longest time without writes.
    fn outage_rows(&self) -> Vec<(String, u64, String)> {
        let rows = self.summary.tally.outages.ranked().into_iter();
        Vec::from_iter(rows.map(|(fault, it)| (fault, it.failovers, duration(it.unavailable_ns))))
    }

    fn describe_operations(&self) -> String {
        let operations = self.summary.tally.operations.iter();
        Vec::from_iter(operations.map(|(name, total)| format!("{} × {name}", count(*total))))
            .join(", ")
    }

    /// The final count of each shard.
    fn describe_points(&self) -> Option<String> {
        let counts = self
            .summary
            .tally
            .points
            .iter()
            .filter_map(|series| series.last());
        let texts = Vec::from_iter(
            counts
                .filter(|it| it.known > 0)
                .map(|it| format!("{} of {}", it.covered, it.known)),
        );
        (!texts.is_empty()).then(|| format!("{} points of aimed faults covered", texts.join(", ")))
    }

    /// The page links to runs by their path from `file`.
    pub(crate) fn to_html(&self, file: &Path) -> anyhow::Result<String> {
        Ok(HtmlPage {
            report: self,
            style: STYLE,
            file,
        }
        .render()?)
    }

    pub(crate) fn to_markdown(&self) -> anyhow::Result<String> {
        Ok(MarkdownPage { report: self }.render()?)
    }

    pub(crate) fn to_json(&self) -> anyhow::Result<String> {
        let report = SearchJson::new(
            self.suite,
            self.class,
            self.headline(),
            self.summary,
            &self.gaps,
        );
        Ok(serde_json::to_string_pretty(&report)? + "\n")
    }

    pub(crate) fn to_junit(&self) -> anyhow::Result<String> {
        let results = self.to_results();
        Ok(junit::render(&Vec::from_iter(
            results.iter().map(|(info, verdict)| (info, verdict)),
        ))?)
    }

    /// Writes all formats, to `stem` with their extensions.
    pub(super) fn write(&self, stem: &Path) -> anyhow::Result<()> {
        for (extension, text) in [
            ("html", self.to_html(stem)?),
            ("json", self.to_json()?),
            ("md", self.to_markdown()?),
            ("xml", self.to_junit()?),
        ] {
            let file = PathBuf::from(format!("{}.{extension}", stem.display()));
            write_atomically(&file, text)
                .with_context(|| format!("cannot write {}", file.display()))?;
        }
        Ok(())
    }

    /// A test case for each saved failure and each new problem. Without a problem, one is for the search.
    pub(crate) fn to_results(&self) -> Vec<(RunInfo, RunVerdict)> {
        let case = |plan: String, class, claim: String, run: Option<&PathBuf>| {
            let (mut info, mut verdict) = read_run_or_default(run);
            (info.plan, info.suite, info.workload) = (plan, self.suite.into(), "search".into());
            (verdict.class, verdict.reason, verdict.claim) = (class, claim.clone(), claim);
            verdict
                .verdicts
                .push(Verdict::valid("search", "").with_gaps(self.gaps.clone()));
            (info, verdict)
        };
        let of_problem = |problem: &Problem| {
            let symptom = problem.symptoms.first().map_or("", |it| &it.anomaly);
            let name = format!("{}: {symptom}, {}", problem.plan, problem.describe_needs());
            let (class, claim) = (ResultClass::Violation, problem.example.clone());
            let (mut info, mut verdict) = case(name, class, claim, problem.runs.first());
            info.reproduce = tribunal_results::run::replay(&info.directory);
            info.faults = Vec::from_iter(BTreeSet::from_iter(
                problem.triggers.iter().map(|it| it.fault.clone()),
            ));
            verdict.signatures = problem.signatures.iter().cloned().collect();
            (info, verdict)
        };
        let (problems, saved) = (&self.summary.problems.0, &self.summary.saved_failures);
        let is_new = |problem: &&Problem| {
            !saved
                .iter()
                .any(|it| Some(&it.file) == problem.saved_as.as_ref())
        };
        let mut results = Vec::from_iter(problems.iter().filter(is_new).map(of_problem));
        if problems.is_empty() {
            results.push(case("search".into(), self.class, self.headline(), None));
        }
        results.extend(saved.iter().map(|it| it.to_result(self.suite)));
        results
    }
}

impl HtmlPage<'_> {
    /// `None` if the run's report is gone.
    fn link(&self, run: &Path) -> Option<String> {
        let path = relative_path(&self.file.with_file_name("."), &run.join("report.html")).ok()?;
        Some(utf8_percent_encode(&path.to_string_lossy(), ESCAPED_IN_LINKS).to_string())
    }

    /// The events around the anomaly of its first run.
    fn describe_incident(&self, problem: &Problem) -> Option<String> {
        let dir = RunDir::at(problem.runs.first()?);
        let (info, _) = record::read(&dir).ok()?;
        let entries = record::read_account(&dir).entries.into_iter();
        let text = String::from_iter(entries.map(|it| format!("{:>9}  {it}\n", instant(it.time))));
        Some(mask_secrets(&record::without_key_suffix(&info, &text)))
    }

    fn replay_command(&self, problem: &Problem) -> Option<String> {
        let path = problem.saved_as.as_ref().or(problem.runs.first())?;
        Some(tribunal_results::run::replay(&path.display().to_string()))
    }

    /// The faults that were tested, and then the others.
    fn planned_faults(&self) -> Vec<&str> {
        let (tested, untested) = self.report.summary.split_faults();
        tested.into_iter().chain(untested).collect()
    }

    fn link_example(&self, gap: &Gap) -> Option<String> {
        self.link(gap.run.as_ref()?.as_ref())
    }

    fn about(&self, checker: &str) -> &'static str {
        tribunal_checkers::find(checker).map_or("", |checker| checker.about())
    }

    /// The ends of the axes: seconds and points.
    fn plot_limits(&self) -> (u64, usize) {
        let counts = self.report.summary.tally.points.iter().flatten();
        counts.fold((1, 1), |(seconds, known), it| {
            (seconds.max(it.seconds), known.max(it.known))
        })
    }

    /// The class and the SVG path of each line.
    fn plot_lines(&self) -> Vec<(&'static str, String)> {
        let (seconds, known) = self.plot_limits();
        let path = |series: &[PointCount], value: fn(&PointCount) -> usize| {
            let step = |it: &PointCount| {
                format!(
                    "H{}V{}",
                    it.seconds * PLOT.0 / seconds,
                    PLOT.1.saturating_sub(value(it) * PLOT.1 / known)
                )
            };
            format!(
                "M0 {}{}",
                PLOT.1,
                String::from_iter(series.iter().map(step))
            )
        };
        let shards = self.report.summary.tally.points.iter();
        shards
            .flat_map(|series| {
                [
                    ("known", path(series, |it| it.known)),
                    ("covered", path(series, |it| it.covered)),
                ]
            })
            .collect()
    }
}

impl MarkdownPage<'_> {
    fn text(&self, value: impl std::fmt::Display) -> String {
        markdown::cell(&value.to_string())
    }

    fn code(&self, value: impl std::fmt::Display) -> String {
        markdown::code(&value.to_string())
    }
}
