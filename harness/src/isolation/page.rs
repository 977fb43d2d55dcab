//! Renders the result as an HTML page, in which each cell links to its statements and results.

use std::path::Path;

use anyhow::Context as _;
use askama::Template;
use tribunal_results::report::html::STYLE;

use super::cases::ANOMALIES;
use super::trace::{StepEnd, StepTrace};
use super::{IsolationResult, LevelResult, PlayedCase, Protection, table};

#[derive(Template)]
#[template(path = "isolation.html")]
struct IsolationPage<'a> {
    style: &'static str,
    result: &'a IsolationResult,
    legend: String,
    columns: Vec<&'static str>,
    levels: Vec<LevelSection<'a>>,
}

struct LevelSection<'a> {
    level: &'a LevelResult,
    id: String,
    cells: Vec<Cell>,
    cases: Vec<CaseDrawing<'a>>,
}

struct Cell {
    anomaly: &'static str,
    /// Whether the level prevents this anomaly. `None` if the anomaly's cases were not played.
    protection: Option<Protection>,
}

struct CaseDrawing<'a> {
    case: &'a PlayedCase,
    verdict: &'static str,
    sessions: Vec<usize>,
    steps: Vec<StepBox<'a>>,
    script: String,
    last: String,
}

/// The statements that set up a case, for users who replay it by hand.
const SETUP_SQL: &str = "create table {t} (id integer not null primary key, v integer);
insert into {t} (id, v) values (1, 10);
insert into {t} (id, v) values (2, 20);
";

/// A statement as it is drawn in its session's column. The box extends down past all statements
/// that other sessions sent while this statement was waiting.
struct StepBox<'a> {
    step: &'a StepTrace,
    column: usize,
    from: usize,
    to: usize,
    class: &'static str,
    answer: String,
}

impl Protection {
    const fn class(self) -> &'static str {
        match self {
            Self::Prevented => "prevented",
            Self::FoundUnderLoad => "found",
            Self::Unknown => "unknown",
            Self::Possible | Self::ForReads | Self::Partly => "possible",
        }
    }
}

impl<'a> StepBox<'a> {
    fn new((index, step): (usize, &'a StepTrace), steps: &[StepTrace]) -> Self {
        let (class, answer) = match &step.end {
            StepEnd::Refused(reason) | StepEnd::Failed(reason) => ("refused", reason.clone()),
            StepEnd::Skipped => ("skipped", "not sent: its transaction had ended".to_owned()),
            StepEnd::Unanswered => (
                "refused",
                "still waiting when the case timed out".to_owned(),
            ),
            StepEnd::Rows(rows) if step.sql.starts_with("select") => {
                let cell = |cell: &Option<String>| cell.clone().unwrap_or_else(|| "null".into());
                let row = |row: &Vec<Option<String>>| {
                    row.iter().map(cell).collect::<Vec<_>>().join(" → ")
                };
                let rows: Vec<String> = rows.iter().map(row).collect();
                let none = || "no row".to_owned();
                let rows = Some(rows.join(", ")).filter(|rows| !rows.is_empty());
                ("answered", rows.unwrap_or_else(none))
            }
            StepEnd::Rows(_) => ("answered", "done".to_owned()),
        };
        // The box ends at the session's next statement, which was queued behind this one.
        let mut later = steps.iter().skip(index + 1);
        let next = later.position(|later| later.session == step.session);
        let next = next.map_or(steps.len(), |next| index + 1 + next);
        let end = match step.waited {
            true => step.ended_after.map_or(next, |end| end.min(next)),
            false => index + 1,
        };
        Self {
            step,
            column: step.session,
            from: index + 2,
            to: end.max(index + 1) + 2,
            class,
            answer,
        }
    }
}

impl<'a> CaseDrawing<'a> {
    fn new(case: &'a PlayedCase, begin: &[String], table: &str) -> Self {
        let traces = &case.trace.steps;
        let count = traces.iter().map(|step| step.session).max().unwrap_or(0);
        let mut has_started = vec![false; count + 1];
        let mut script = format!("{}\n", SETUP_SQL.replace("{t}", table));
        for step in traces {
            let is_first = has_started
                .get_mut(step.session)
                .is_some_and(|started| !std::mem::replace(started, true));
            for sql in begin.iter().filter(|_| is_first).chain([&step.sql]) {
                script += &format!("{sql}; -- session {}\n", step.session);
            }
        }
        script += &format!("\ndrop table {table};\n");
        let last = case.trace.last.iter().map(|(id, v)| format!("{id} → {v}"));
        Self {
            case,
            verdict: match case.occurred {
                Some(true) => "The anomaly occurred",
                Some(false) => "The anomaly did not occur",
                None => "The result is undecided",
            },
            sessions: (1..=count).collect(),
            steps: traces
                .iter()
                .enumerate()
                .map(|step| StepBox::new(step, traces))
                .collect(),
            script,
            last: last.collect::<Vec<_>>().join(", "),
        }
    }
}

/// Writes `report.html` and `isolation.json` to a directory.
///
/// # Errors
/// If a file cannot be written.
pub(crate) fn write_report(result: &IsolationResult, directory: &Path) -> anyhow::Result<()> {
    let level = |level| LevelSection::new(level, &result.table);
    let page = IsolationPage {
        style: STYLE,
        result,
        legend: table::format_legend(result),
        columns: ANOMALIES.iter().map(|(anomaly, _)| *anomaly).collect(),
        levels: result.levels.iter().map(level).collect(),
    };
    let context = || format!("cannot write to {}", directory.display());
    std::fs::create_dir_all(directory).with_context(context)?;
    std::fs::write(directory.join("report.html"), page.render()?).with_context(context)?;
    let json = serde_json::to_string_pretty(result)?;
    std::fs::write(directory.join("isolation.json"), json).with_context(context)
}

impl<'a> LevelSection<'a> {
    fn new(level: &'a LevelResult, table: &str) -> Self {
        let cells = ANOMALIES.iter().map(|(anomaly, _)| Cell {
            anomaly,
            protection: level.anomalies.get(anomaly).copied(),
        });
        let cases = level.cases.iter();
        Self {
            level,
            id: level
                .level
                .replace(|c: char| !c.is_ascii_alphanumeric(), "-"),
            cells: cells.collect(),
            cases: cases
                .map(|case| CaseDrawing::new(case, &level.begin, table))
                .collect(),
        }
    }
}
