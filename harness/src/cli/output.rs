//! The styles and the layout of results on the terminal, and the totals of several runs.
//!
//! `run_result` and `search::result` render typed results into a `Block`. Snapshot tests pin the text
//! for the results in `harness/tests/recorded`.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;

use anstyle::{AnsiColor, Style};
use anyhow::Context as _;
use serde_json::Value as Json;
use tribunal_results::assertion::AssertionTally;
use tribunal_results::report::text::{clip, counted, visible};
use tribunal_results::run::{RunDir, RunInfo, quoted, shrink};
use tribunal_results::text::output::{find_own_frame, is_frame, strip_colours};
use tribunal_results::text::{LOGGED_ERROR, headline_lines};
use tribunal_results::verdict::AnswerCounts;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{ResultClass, RunVerdict, Signature, Validity, Verdict, report};

use crate::campaign::symptom::list_narrow_signatures;
use crate::program::escape::OutputStyle;
pub(super) use crate::program::paths::relative_to_cwd;
use crate::program::terminal;
use crate::record;
use crate::run::RunOutcome;

pub(super) const GOOD: OutputStyle = OutputStyle(AnsiColor::Green.on_default().bold());
pub(super) const BAD: OutputStyle = OutputStyle(AnsiColor::Red.on_default().bold());
pub(super) const UNSURE: OutputStyle = OutputStyle(AnsiColor::Yellow.on_default().bold());
pub(super) const FAINT: OutputStyle = OutputStyle(Style::new().dimmed());

/// The width of the names of fields.
const FIELD_WIDTH: usize = 10;
/// Unless all details are asked for, a gap that allows a pass is cut to this many characters,
const GAP_CHARS_MAX: usize = 240;
/// and the output of a node to this many lines.
const QUOTED_LINES_MAX: usize = 8;
/// How many last lines remain of a longer output whose error is quoted.
const LINES_AFTER_ERROR: usize = 3;

pub(super) const fn style_for_class(class: ResultClass) -> OutputStyle {
    match class {
        ResultClass::Pass => GOOD,
        ResultClass::Violation | ResultClass::HarnessError => BAD,
        ResultClass::Inconclusive
        | ResultClass::Insufficient
        | ResultClass::Regression
        | ResultClass::Interrupted => UNSURE,
    }
}

/// How much is printed about a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutputDetail {
    /// What happened, what was not tested, and what to do next.
    Brief,
    /// Also the evidence, the timings, and everything that is otherwise cut.
    Full,
}

impl OutputDetail {
    pub(super) const fn from_verbose(is_verbose: bool) -> Self {
        if is_verbose { Self::Full } else { Self::Brief }
    }

    /// `max` for a brief result, and otherwise no limit.
    pub(super) const fn limit(self, max: usize) -> usize {
        match self {
            Self::Brief => max,
            Self::Full => usize::MAX,
        }
    }
}

/// The styled lines of one result. The terminal wraps them.
#[derive(Debug, Default)]
pub(super) struct Block(pub(super) Vec<String>);

impl Block {
    pub(super) fn add_line(&mut self, line: impl Display) {
        self.0.push(line.to_string());
    }

    /// Any lines of `text` after the first are output of a node. They are marked, since they could be
    /// mistaken for Tribunal's own.
    pub(super) fn add_headline(
        &mut self,
        (class, label): (ResultClass, &str),
        name: &str,
        text: &str,
        detail: OutputDetail,
    ) {
        let (style, label) = (style_for_class(class), label.to_uppercase());
        let text = strip_colours(text);
        let mut lines = headline_lines(&text).map(str::trim);
        let first = visible(lines.next().unwrap_or_default());
        self.add_line(format!(
            "{style}{label}{style:#} {}  {first}",
            visible(name)
        ));
        let mut quoted = Vec::from_iter(lines);
        // Other results end with advice, or begin with a request.
        if class == ResultClass::Violation && quoted.len() > detail.limit(QUOTED_LINES_MAX) {
            quoted = shorten_output(&quoted);
        }
        self.0.extend(
            quoted
                .iter()
                .map(|line| format!("  {FAINT}│{FAINT:#} {}", visible(line))),
        );
    }

    pub(super) fn add_field(&mut self, name: &str, value: impl Display) {
        self.add_line(format!("  {FAINT}{name:<FIELD_WIDTH$}{FAINT:#} {value}"));
    }

    pub(super) fn add_path(&mut self, name: &str, path: &Path) {
        self.add_field(name, visible(&relative_to_cwd(path).display().to_string()));
    }

    pub(super) fn add_gap(&mut self, gap: &Gap, detail: OutputDetail) {
        let (style, mut shown) = (
            if gap.is_required {
                UNSURE
            } else {
                OutputStyle(Style::new())
            },
            gap.clone(),
        );
        if !gap.is_required {
            shown.text = clip(&gap.text, detail.limit(GAP_CHARS_MAX)).into_owned();
        }
        let kind = if gap.kind == GapKind::Hazard {
            "hazard: "
        } else {
            ""
        };
        self.add_field(
            "gap",
            format!("{style}{kind}{}{style:#}", visible(&shown.to_string())),
        );
        gap.run
            .iter()
            .for_each(|run| self.add_path("  as in", run.as_ref()));
    }

    pub(super) fn add_next_step(&mut self, step: &NextStep) {
        self.add_field("next", format!("{}:", step.purpose));
        self.add_field("", visible(&step.command));
    }

    pub(super) fn print(&self) {
        self.0.iter().for_each(|line| say!("{line}"));
    }
}

/// Keeps the error, the user's own stack frame, and the last lines.
fn shorten_output<'a>(lines: &[&'a str]) -> Vec<&'a str> {
    let has_error = lines.first().is_some_and(|it| it.starts_with(LOGGED_ERROR));
    let tail = if has_error {
        LINES_AFTER_ERROR
    } else {
        QUOTED_LINES_MAX - 1
    };
    let frame = find_own_frame(lines);
    let mut kept = Vec::new();
    for (at, &line) in lines.iter().enumerate() {
        let is_last = at + tail >= lines.len() && !(frame.is_some() && is_frame(line));
        if is_last || Some(at) == frame || (at == 0 && has_error) {
            kept.push(line);
        } else if kept.last() != Some(&"…") {
            kept.push("…");
        }
    }
    kept
}

/// The one command that a result suggests.
#[derive(Clone, Debug)]
pub(super) struct NextStep {
    purpose: &'static str,
    command: String,
}

impl NextStep {
    pub(super) const fn new(purpose: &'static str, command: String) -> Self {
        Self { purpose, command }
    }

    pub(super) fn on_path(purpose: &'static str, subcommand: &str, path: &Path) -> Self {
        let path = quoted(&relative_to_cwd(path).display().to_string());
        Self::new(purpose, format!("tribunal {subcommand} {path}"))
    }

    pub(super) fn with_option(self, name: &str, value: impl Display) -> Self {
        Self::new(self.purpose, format!("{} {name} {value}", self.command))
    }

    pub(super) fn shrink(run: &Path) -> Self {
        let directory = relative_to_cwd(run).display().to_string();
        Self::new(
            "reduce the run to a small regression test",
            shrink(&directory),
        )
    }
}

/// Pads a name to `width` characters, plus a space. A longer name is followed by two spaces
/// instead, so that the line wrapper can still recognise where the next column begins.
pub(super) fn pad_to_column(name: &str, width: usize) -> String {
    match name.chars().count() <= width {
        true => format!("{name:<width$} "),
        false => format!("{name}  "),
    }
}

pub(super) fn print_field(name: &str, value: impl Display) {
    let mut block = Block::default();
    block.add_field(name, value);
    block.print();
}

pub(super) fn print_gaps<'a>(gaps: impl IntoIterator<Item = &'a Gap>) {
    let mut block = Block::default();
    gaps.into_iter()
        .for_each(|gap| block.add_gap(gap, OutputDetail::Full));
    block.print();
}

/// The gap for an option of the command line that the runs did not satisfy.
pub(super) fn unmet_option(option: &str) -> Gap {
    Gap::new(
        GapKind::InsufficientEvidence,
        format!("the runs do not satisfy {option}"),
    )
    .required()
}

/// Prints a summary of the system's assertions over all runs. Returns true if there is at least one
/// assertion, and all required ones were met.
pub(super) fn print_assertions<'a>(
    runs: impl Iterator<Item = &'a RunDir>,
    should_print: bool,
) -> bool {
    let mut tally = AssertionTally::default();
    runs.for_each(|dir| record::tally_assertions(dir, &mut tally));
    let missing = tally.never_met();
    if should_print && !tally.is_empty() {
        let (held, total) = (tally.held(), tally.len());
        let list = |label: &str, texts: &[&str]| match texts.is_empty() {
            true => String::new(),
            false => format!("; {label}: {}", visible(&texts.join(", "))),
        };
        let violated = list("violated", &tally.violated());
        let missing = list("never true, reached or evaluated", &missing);
        say!("{held} of {total} assertions in the system held{violated}{missing}");
    }
    !tally.is_empty() && missing.is_empty()
}

pub(super) fn print_json(run: &RunOutcome) -> anyhow::Result<()> {
    let object = serde_json::json!({
        "run": run.info,
        "verdict": run.verdict,
        "directory": run.dir.path(),
        "report": run.dir.report(),
    });
    terminal::print_unmasked(format_args!("{object}\n"));
    Ok(())
}

/// Writes the results of several runs for CI: as JUnit XML, and as Markdown.
pub(super) fn write_summaries(
    junit: Option<&Path>,
    summary: Option<&Path>,
    runs: &[(&RunInfo, &RunVerdict)],
) -> anyhow::Result<()> {
    if let Some(path) = junit {
        write_file(
            path,
            &report::junit::render(runs).context("cannot render the JUnit report")?,
        )?;
    }
    summary.map_or(Ok(()), |path| {
        write_file(path, &report::markdown::render(runs))
    })
}

/// Refuses to overwrite a file that the command reads.
pub(super) fn check_not_input(output: &Path, input: &Path) -> Result<(), super::CliError> {
    match (output.canonicalize(), input.canonicalize()) {
        (Ok(real), Ok(input)) if real == input && real.is_file() => {
            let message = anyhow::anyhow!(
                "{} is an input of this command; choose another output file",
                output.display()
            );
            Err(super::CliError::usage(message))
        }
        _ => Ok(()),
    }
}

pub(super) fn write_file(path: &Path, text: &str) -> anyhow::Result<()> {
    std::fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

pub(super) fn print_suite_totals(runs: &[RunOutcome], not_run: usize) {
    if runs.len() + not_run >= 2 {
        print_class_counts(runs.iter().map(|run| run.verdict.class), not_run);
    }
}

/// Prints the number of runs in each class, the most severe first.
pub(super) fn print_class_counts(classes: impl Iterator<Item = ResultClass>, not_run: usize) {
    let runs: Vec<ResultClass> = classes.collect();
    let counts = ResultClass::BY_WEIGHT.into_iter().filter_map(|class| {
        let count = runs.iter().filter(|one| **one == class).count();
        let style = style_for_class(class);
        (count > 0).then(|| format!("{style}{}{style:#}", describe_count(count as u64, class)))
    });
    let mut parts: Vec<String> = counts.collect();
    if not_run > 0 {
        parts.push(format!("{not_run} not run"));
    }
    let total = counted((runs.len() + not_run) as u64, "run");
    say!("{total}: {}", parts.join(", "));
}

/// Formats a number of runs of one class: `3 passed`, `2 violations`, `1 inconclusive`.
fn describe_count(count: u64, class: ResultClass) -> String {
    match class {
        ResultClass::Pass => format!("{count} passed"),
        ResultClass::Violation | ResultClass::Regression => counted(count, class.name()),
        ResultClass::HarnessError => counted(count, "harness error"),
        _ => format!("{count} {}", class.name()),
    }
}

/// A side of a partition counts as available if it answers at least this fraction of requests.
const AVAILABLE_SHARE_MIN: f64 = 0.5;

/// If these checkers find nothing, the system is consistent in the sense of the CAP theorem: every
/// response reflects all writes that were acknowledged before its request.
const REAL_TIME_CHECKERS: [&str; 5] = [
    "linearizable",
    "strict-serializable",
    "counter",
    "mutual-exclusion",
    "semaphore",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MeasuredConsistency {
    Consistent,
    Inconsistent,
    /// The workload permits stale reads, or the run has no verdict.
    NotJudged,
}

/// Checkers whose verdicts say nothing about consistency.
const NON_CONSISTENCY_CHECKERS: [&str; 8] = [
    "errors",
    "recovery",
    "replica-progress",
    "read-back",
    "crash-log",
    "assertions",
    "test-commands",
    "protocol",
];

impl MeasuredConsistency {
    fn from_verdict(run: &RunVerdict) -> Self {
        let demands_real_time = |verdict: &Verdict| {
            let level = verdict.figures.get("level").and_then(Json::as_str);
            verdict.validity == Validity::Valid
                && !verdict.figures.contains_key("undecided")
                && (REAL_TIME_CHECKERS.contains(&verdict.checker.as_str())
                    || level == Some("strict-serializable"))
        };
        let is_inconsistent = |verdict: &Verdict| {
            verdict.validity == Validity::Invalid
                && !NON_CONSISTENCY_CHECKERS.contains(&verdict.checker.as_str())
        };
        if run.verdicts.iter().any(is_inconsistent) {
            Self::Inconsistent
        } else if run.class == ResultClass::Pass && run.verdicts.iter().any(demands_real_time) {
            Self::Consistent
        } else {
            Self::NotJudged
        }
    }

    /// Classifies the system in terms of the CAP theorem, such as `CP` or `AP`.
    const fn cap_label(self, available: bool) -> &'static str {
        match (self, available) {
            (Self::Consistent, false) => "CP",
            (Self::Inconsistent, true) => "AP",
            (Self::Consistent, true) => "both, for this workload",
            (Self::Inconsistent, false) => "neither",
            (Self::NotJudged, true) => "available; linearizability not judged",
            (Self::NotJudged, false) => "linearizability not judged",
        }
    }
}

/// Prints whether each system gave up availability or consistency during partitions (Brewer's
/// conjecture; Gilbert & Lynch 2002).
pub(super) fn print_cap_table(runs: &[RunOutcome]) {
    let availability =
        |run: &RunOutcome| Some((run.verdict.evidence.availability?, run.info.target.clone()));
    // Leave out runs with a planted bug: they do not show which trade-off the system's design makes.
    let without_bug = runs.iter().filter(|run| run.info.bug.is_none());
    let rows: Vec<_> = without_bug
        .filter_map(|run| Some((run, availability(run)?)))
        .collect();
    if rows.len() < 2 {
        return;
    }
    let faint = FAINT;
    say!(
        "{faint}{:<44} {:>9} {:>9}  {:<22} measured as{faint:#}",
        "during partitions",
        "majority",
        "minority",
        "result"
    );
    for (run, (sides, target)) in rows {
        let share = |side: AnswerCounts| side.share().map_or("–".into(), report::text::percent);
        let consistency = MeasuredConsistency::from_verdict(&run.verdict);
        let (style, answers) = match (run.verdict.headline(), run.verdict.class) {
            (Some(anomaly), _) => (UNSURE, anomaly.name.as_str()),
            (None, ResultClass::Pass) if consistency == MeasuredConsistency::Consistent => {
                (GOOD, "consistent")
            }
            (None, ResultClass::Pass) => (GOOD, "no violation"),
            (None, class) => (UNSURE, class.name()),
        };
        let available = sides
            .minority
            .share()
            .is_some_and(|share| share >= AVAILABLE_SHARE_MIN);
        let measured = consistency.cap_label(available);
        say!(
            "{:<44} {:>9} {:>9}  {style}{answers:<22}{style:#} {measured}",
            format!("{target}, {}", run.info.workload),
            share(sides.majority),
            share(sides.minority),
        );
    }
}

/// Failed runs, grouped by result class, plan and violation signatures, in order of first occurrence.
#[derive(Debug, Default)]
pub(super) struct Failures(Vec<FailureGroup>);

#[derive(Debug)]
struct FailureGroup {
    class: ResultClass,
    plan: String,
    signatures: Vec<String>,
    symptoms: BTreeSet<Signature>,
    /// The anomaly or claim of the first run.
    headline: String,
    /// The seed of the first run.
    seed: u64,
    reproduce: String,
    runs: u64,
}

impl Failures {
    pub(super) fn from_runs(runs: &[RunOutcome]) -> Self {
        let mut failures = Self::default();
        for run in runs {
            let _earlier_seed = failures.record_run(run);
        }
        failures
    }

    /// Records how a run ended. Returns the seed of an earlier run that failed in the same way.
    pub(super) fn record_run(&mut self, run: &RunOutcome) -> Option<u64> {
        let (info, verdict) = (&run.info, &run.verdict);
        if verdict.class == ResultClass::Pass {
            return None;
        }
        let symptoms = list_narrow_signatures(info, verdict);
        let is_same = |group: &&mut FailureGroup| {
            group.class == verdict.class
                && group.plan == info.plan
                && group.signatures == verdict.signatures
                && symptoms.is_subset(&group.symptoms)
        };
        if let Some(group) = self.0.iter_mut().find(is_same) {
            group.runs += 1;
            return Some(group.seed);
        }
        let headline = verdict.headline().map(|anomaly| anomaly.name.clone());
        let claim = || verdict.claim.lines().next().unwrap_or_default().to_owned();
        self.0.push(FailureGroup {
            class: verdict.class,
            plan: info.plan.clone(),
            signatures: verdict.signatures.clone(),
            symptoms,
            headline: headline.unwrap_or_else(claim),
            seed: info.seed,
            reproduce: info.reproduce.clone(),
            runs: 1,
        });
        None
    }

    pub(super) fn print_groups(&self) {
        for group in &self.0 {
            let (style, class) = (
                style_for_class(group.class),
                group.class.name().to_uppercase(),
            );
            let runs = match group.runs {
                1 => String::new(),
                runs => format!("  {FAINT}{}{FAINT:#}", counted(runs, "run")),
            };
            let headline = visible(&group.headline);
            say!("{style}{class}{style:#} {}  {headline}{runs}", group.plan);
            print_field("reproduce", &group.reproduce);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribunal_results::Anomaly;

    #[test]
    fn only_checkers_that_demand_fresh_answers_call_a_system_consistent() {
        let run = |class, verdicts| RunVerdict {
            class,
            verdicts,
            ..RunVerdict::default()
        };
        let measured = |run: &RunVerdict, available| {
            MeasuredConsistency::from_verdict(run).cap_label(available)
        };
        let held = |checker| run(ResultClass::Pass, vec![Verdict::valid(checker, "")]);
        assert_eq!(measured(&held("linearizable"), false), "CP");
        assert_eq!(measured(&held("counter"), true), "both, for this workload");
        for checker in ["convergence", "causal", "unique-ids", "list-append"] {
            assert_eq!(
                measured(&held(checker), false),
                "linearizability not judged"
            );
        }
        let at_level = |level| {
            let verdict = Verdict::valid("list-append", "").figure("level", level);
            run(ResultClass::Pass, vec![verdict])
        };
        assert_eq!(measured(&at_level("strict-serializable"), false), "CP");
        let weaker = measured(&at_level("serializable"), true);
        assert_eq!(weaker, "available; linearizability not judged");
        let mut partly = at_level("strict-serializable");
        let strictest = "strict-serializable".into();
        let figures = &mut partly.verdicts[0].figures;
        figures.insert("undecided".into(), strictest);
        assert_eq!(measured(&partly, false), "linearizability not judged");

        let undecided = Verdict::unknown("linearizable", "budget", "");
        let undecided = run(ResultClass::Inconclusive, vec![undecided]);
        assert_eq!(measured(&undecided, false), "linearizability not judged");
        let anomaly = Anomaly {
            name: "stale-read".into(),
            ..Anomaly::default()
        };
        let stale = Verdict::invalid("linearizable", vec![anomaly], 1);
        let stale = run(ResultClass::Violation, vec![stale]);
        assert_eq!(measured(&stale, true), "AP");
        assert_eq!(measured(&stale, false), "neither");
    }

    #[test]
    fn paths_below_the_current_directory_become_relative() {
        let here = std::env::current_dir().unwrap();
        assert_eq!(relative_to_cwd(&here.join("runs/a")), Path::new("runs/a"));
        assert_eq!(relative_to_cwd(&here), here);
        assert_eq!(
            relative_to_cwd(Path::new("/elsewhere")),
            Path::new("/elsewhere")
        );
    }
}
