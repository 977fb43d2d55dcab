//! The report of a search, or of its merged shards, as HTML, JSON, Markdown and JUnit.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::Path;

use askama::Template;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tribunal_results::ResultClass;
use tribunal_results::report::html::STYLE;
use tribunal_results::report::markdown;
use tribunal_results::report::text::{count, counted, describe_outages, duration, instant};
use tribunal_results::text::list_first;
use tribunal_results::verdict::active_faults::ACTIVE_AT_THE_END;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::verdict::gap_tally::FAULT_LIST;

use super::json::SearchJson;
use super::run_list::ListedRun;
use super::settings::MORE_TIME;
use super::summary::SearchSummary;
use super::tally::PointCount;
use crate::campaign::problem::Problem;
use crate::program::paths::relative_path;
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

/// The gaps in the order in which every format shows them.
#[derive(Default)]
pub(crate) struct GapSections<'a> {
    /// What the system did.
    pub(crate) observed: Vec<&'a Gap>,
    /// What the user can act on; first those that prevent a pass.
    pub(crate) open: Vec<&'a Gap>,
    pub(crate) need_time: Vec<&'a Gap>,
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
                "No {}, with {} under {}",
                self.summary.describe_absence(),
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
            (&self.gaps, self.list_all_facts()),
        );
        Ok(serde_json::to_string_pretty(&report)? + "\n")
    }

    /// What the runs have tested and measured, as names with their facts, for every format. Each list
    /// has up to `max` entries.
    pub(crate) fn list_facts(&self, max: usize) -> Vec<(&'static str, String)> {
        let (summary, tally) = (self.summary, &self.summary.tally);
        let faults = tally
            .faults
            .iter()
            .filter(|(name, _)| summary.has_tested(name));
        let faults = faults.map(|(name, groups)| (Reverse(groups.values().max()), name));
        let faults = BTreeSet::from_iter(faults)
            .into_iter()
            .map(|it| it.1.clone());
        let active = (tally.total().active_faults.into_iter())
            .filter(|name| summary.has_tested(name) && !tally.faults.contains_key(name))
            .map(|name| format!("{name} ({ACTIVE_AT_THE_END})"));
        let faults = list_first(active.chain(faults), max.saturating_mul(3));
        let faults = match (tally.faults.is_empty(), faults.is_empty()) {
            (true, true) => "none took effect".into(),
            (false, true) => "none took effect in a run that passed or failed".into(),
            _ => faults,
        };
        let mut facts = vec![("faults", faults)];
        facts.extend(describe_outages(&tally.outages, max));
        facts.extend(tally.timeouts.describe().map(|text| ("timeouts", text)));
        // A few writes are acknowledged while even a single server is being killed.
        if let missed @ 100.. = tally.outages.total().missed_writes {
            facts.push((
                "lag",
                format!("a node fell up to {} behind", counted(missed, "write")),
            ));
        }
        if !summary.undecided.is_empty() {
            let runs = counted(summary.undecided.len() as u64, "more run");
            let reason =
                (summary.undecided_reason.iter()).map(|reason| format!("; the first: {reason}"));
            facts.push((
                "undecided",
                format!(
                    "{runs}, which neither passed nor failed{}",
                    String::from_iter(reason)
                ),
            ));
        }
        if tally.stopped_runs > 0 {
            let runs = counted(tally.stopped_runs, "more run");
            facts.push((
                "unfinished",
                format!("{runs}, which the time limit stopped"),
            ));
        }
        facts
    }

    fn list_all_facts(&self) -> Vec<(&'static str, String)> {
        self.list_facts(usize::MAX)
    }

    pub(crate) fn sort_gaps(&self) -> GapSections<'_> {
        let mut sections = GapSections::default();
        for gap in &self.gaps {
            let needs_time = gap.kind == GapKind::UncoveredPoints
                || gap.subject.as_deref() == Some(FAULT_LIST)
                || gap.remedy.as_deref() == Some(MORE_TIME);
            match gap.kind {
                _ if gap.is_required => sections.open.push(gap),
                GapKind::Hazard | GapKind::NodeFailure | GapKind::Errors => {
                    sections.observed.push(gap)
                }
                _ if needs_time => sections.need_time.push(gap),
                _ => sections.open.push(gap),
            }
        }
        sections
    }

    /// The sections that have gaps, with their titles.
    fn list_sections(&self) -> Vec<(&'static str, Vec<&Gap>)> {
        let GapSections {
            observed,
            open,
            need_time,
        } = self.sort_gaps();
        let mut sections = vec![
            ("Hazards and errors of the system", observed),
            ("Not tested or not decided", open),
            ("Needs more time", need_time),
        ];
        sections.retain(|it| !it.1.is_empty());
        sections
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

    fn link_run(&self, run: &ListedRun) -> Option<String> {
        self.link(run.directory.as_ref()?)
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
