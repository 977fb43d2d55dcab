//! Prints the results of runs on the terminal.

use std::fmt::Display;
use std::path::Path;

use anstyle::{AnsiColor, Style};
use anyhow::Context as _;
use serde_json::Value as Json;
use tribunal_results::assertion::AssertionTally;
use tribunal_results::report::text::{counted, visible};
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::verdict::AnswerCounts;
use tribunal_results::{ResultClass, RunVerdict, Validity, Verdict, report};

use crate::judge::show;
use crate::record;
use crate::run::RunOutcome;

pub(super) const GOOD: Style = AnsiColor::Green.on_default().bold();
pub(super) const BAD: Style = AnsiColor::Red.on_default().bold();
pub(super) const UNSURE: Style = AnsiColor::Yellow.on_default().bold();
pub(super) const FAINT: Style = Style::new().dimmed();

/// The report has all facts of an anomaly.
const FACTS_SHOWN_MAX: usize = 6;
/// The verdict has all signatures of a run.
const SIGNATURES_SHOWN_MAX: usize = 4;

pub(super) const fn style_of(class: ResultClass) -> Style {
    match class {
        ResultClass::Pass => GOOD,
        ResultClass::Violation | ResultClass::HarnessError => BAD,
        ResultClass::Inconclusive
        | ResultClass::Insufficient
        | ResultClass::Regression
        | ResultClass::Interrupted => UNSURE,
    }
}

/// How much is printed about a run with a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutputDetail {
    /// The violation, and what to do next.
    Brief,
    /// The evidence and the duration, too.
    Full,
}

/// Pads a name to a column. Two blanks after a wider one mark the next column for wrapping.
pub(super) fn in_column(name: &str, width: usize) -> String {
    match name.chars().count() <= width {
        true => format!("{name:<width$} "),
        false => format!("{name}  "),
    }
}

/// The path as it is entered in the current directory.
pub(super) fn from_here(path: &Path) -> &Path {
    let here = std::env::current_dir().ok();
    let below = here.and_then(|here| path.strip_prefix(here).ok());
    // The current directory itself has no name there.
    let below = below.filter(|below| !below.as_os_str().is_empty());
    below.unwrap_or(path)
}

fn fact(name: &str, value: impl Display) {
    say!("  {FAINT}{name:<10}{FAINT:#} {value}");
}

/// Says what became of the assertions in the system over all runs, if there are any. Returns whether each
/// was met that must be.
pub(super) fn print_assertions<'a>(runs: impl Iterator<Item = &'a RunDir>, in_words: bool) -> bool {
    let mut tally = AssertionTally::default();
    runs.for_each(|dir| record::tally_assertions(dir, &mut tally));
    let missing = tally.never_met();
    if in_words && !tally.is_empty() {
        let (held, all) = (tally.held(), tally.len());
        let told = |what: &str, texts: &[&str]| match texts.is_empty() {
            true => String::new(),
            false => format!("; {what}: {}", visible(&texts.join(", "))),
        };
        let violated = told("violated", &tally.violated());
        let missing = told("never true, reached or evaluated", &missing);
        say!("{held} of {all} assertions in the system held{violated}{missing}");
    }
    !tally.is_empty() && missing.is_empty()
}

pub(super) fn print_run(run: &RunOutcome, detail: OutputDetail) {
    let RunOutcome {
        dir, info, verdict, ..
    } = run;
    let violation = verdict.class == ResultClass::Violation;
    let detail = if violation {
        detail
    } else {
        OutputDetail::Full
    };
    print_verdict(dir, info, verdict, detail);
    if detail == OutputDetail::Full {
        let phases = info.phases.iter();
        let times = phases.map(|(name, ms)| format!("{name} {:.2} s", ms / 1e3));
        let (times, overhead) = (times.collect::<Vec<_>>().join(", "), info.overhead_ms / 1e3);
        fact("time", format!("{times} ({overhead:.2} s overhead)"));
    }
    fact("report", from_here(&dir.report()).display());
    if let Some(anomaly) = verdict.headline().filter(|_| violation) {
        fact("explain", format!("tribunal explain {}", anomaly.name));
    }
    let place = from_here(dir.path()).display().to_string();
    if let Some(replay) = info.replay_of(&place) {
        fact("replay", &replay);
    }
    fact("reproduce", &info.reproduce);
    say!();
}

pub(super) fn print_verdict(
    dir: &RunDir,
    info: &RunInfo,
    verdict: &RunVerdict,
    detail: OutputDetail,
) {
    let style = style_of(verdict.class);
    let class = verdict.class.name().to_uppercase();
    // Further lines are output of a node. They are marked, since they could look like ours.
    let mut claim = verdict.claim.lines().map(visible);
    let first = claim.next().unwrap_or_default();
    say!("{style}{class}{style:#} {}  {first}", info.plan);
    claim.for_each(|line| say!("  {FAINT}│{FAINT:#} {}", line.trim()));
    if let Some(anomaly) = verdict.headline() {
        let once = verdict.once();
        if let Some(common) = show::common(dir, &once.verdict) {
            let common = record::without_key_suffix(info, &common);
            fact("in common", visible(&common));
        }
        for fact in anomaly.facts.iter().take(FACTS_SHOWN_MAX) {
            say!("  · {}", visible(fact));
        }
        let more = anomaly.facts.len().saturating_sub(FACTS_SHOWN_MAX);
        if more > 0 {
            say!("  · and {more} more in the report");
        }
        if let Some(finders) = once.finders() {
            fact("found by", visible(&finders));
        }
    }
    if let Some(finding) = &info.finding {
        fact("finding", format!("{GOOD}✓{GOOD:#} {}", visible(finding)));
    }
    let word = |validity| match validity {
        Validity::Valid => "held",
        Validity::Invalid => "broken",
        Validity::Unknown => "not shown",
    };
    let (safety, liveness) = (word(verdict.safety()), word(verdict.liveness()));
    fact("safety", format!("{safety} · liveness {liveness}"));
    if detail == OutputDetail::Full {
        fact("evidence", report::text::evidence_line(&verdict.evidence));
    }
    let mut checkers = verdict.verdicts.iter();
    let refused = checkers.find_map(|verdict| verdict.figures.get("bad-answers")?.as_str());
    if let Some(refused) = refused.filter(|refused| !verdict.claim.contains(refused)) {
        fact("refused", format!("{UNSURE}{}{UNSURE:#}", visible(refused)));
    }
    for signature in verdict.signatures.iter().take(SIGNATURES_SHOWN_MAX) {
        fact("signature", visible(signature));
    }
    for gate in &verdict.gates {
        let style = match gate.met {
            Some(true) => GOOD,
            Some(false) => BAD,
            None => UNSURE,
        };
        let (sign, words) = (gate.sign(), gate.words());
        fact("gate", format!("{style}{sign}{style:#} {words}"));
    }
}

/// Writes the results of several runs for CI: as JUnit XML, and as Markdown.
pub(super) fn write_summaries(
    junit: Option<&Path>,
    summary: Option<&Path>,
    runs: &[(&RunInfo, &RunVerdict)],
) -> anyhow::Result<()> {
    if let Some(path) = junit {
        save(
            path,
            &report::junit::render(runs).context("cannot write JUnit")?,
        )?;
    }
    summary.map_or(Ok(()), |path| save(path, &report::markdown::render(runs)))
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

pub(super) fn save(path: &Path, text: &str) -> anyhow::Result<()> {
    std::fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

pub(super) fn print_totals(runs: &[RunOutcome], not_run: usize) {
    if runs.len() + not_run >= 2 {
        print_counts(runs.iter().map(|run| run.verdict.class), not_run);
    }
}

/// Prints the number of runs in each class, the most severe first.
pub(super) fn print_counts(classes: impl Iterator<Item = ResultClass>, not_run: usize) {
    let runs: Vec<ResultClass> = classes.collect();
    let counts = ResultClass::BY_WEIGHT.into_iter().filter_map(|class| {
        let count = runs.iter().filter(|one| **one == class).count();
        let style = style_of(class);
        (count > 0).then(|| format!("{style}{}{style:#}", in_words(count as u64, class)))
    });
    let mut parts: Vec<String> = counts.collect();
    if not_run > 0 {
        parts.push(format!("{not_run} not run"));
    }
    let total = counted((runs.len() + not_run) as u64, "run");
    say!("{total}: {}", parts.join(", "));
}

/// `3 passed`, `2 violations`, `1 inconclusive`.
fn in_words(count: u64, class: ResultClass) -> String {
    match class {
        ResultClass::Pass => format!("{count} passed"),
        ResultClass::Violation | ResultClass::Regression => counted(count, class.name()),
        ResultClass::HarnessError => counted(count, "harness error"),
        _ => format!("{count} {}", class.name()),
    }
}

/// With a smaller share of answers, a side is not available.
const AVAILABLE: f64 = 0.5;

/// If these checkers find nothing, the system is consistent in the sense of the CAP theorem: no
/// answer ignores what was acknowledged before the request.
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
    /// The workload permits stale answers, or the run has no verdict.
    NotJudged,
}

/// Checkers that say nothing of the consistency of answers.
const OF_THE_RUN: [&str; 6] = [
    "recovery",
    "read-back",
    "crash-log",
    "assertions",
    "test-commands",
    "protocol",
];

impl MeasuredConsistency {
    fn of(run: &RunVerdict) -> Self {
        let demands_real_time = |verdict: &Verdict| {
            let level = verdict.figures.get("level").and_then(Json::as_str);
            verdict.validity == Validity::Valid
                && !verdict.figures.contains_key("undecided")
                && (REAL_TIME_CHECKERS.contains(&verdict.checker.as_str())
                    || level == Some("strict-serializable"))
        };
        let is_inconsistent = |verdict: &Verdict| {
            verdict.validity == Validity::Invalid && !OF_THE_RUN.contains(&verdict.checker.as_str())
        };
        if run.verdicts.iter().any(is_inconsistent) {
            Self::Inconsistent
        } else if run.class == ResultClass::Pass && run.verdicts.iter().any(demands_real_time) {
            Self::Consistent
        } else {
            Self::NotJudged
        }
    }

    const fn with_availability(self, available: bool) -> &'static str {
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

/// Prints what several systems gave up during partitions, as measured: availability or consistency
/// (Brewer's conjecture; Gilbert & Lynch 2002).
pub(super) fn print_parted(runs: &[RunOutcome]) {
    let parted =
        |run: &RunOutcome| Some((run.verdict.evidence.availability?, run.info.target.clone()));
    let right = runs.iter().filter(|run| run.info.bug.is_none());
    let rows: Vec<_> = right.filter_map(|run| Some((run, parted(run)?))).collect();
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
        let consistency = MeasuredConsistency::of(&run.verdict);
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
            .is_some_and(|share| share >= AVAILABLE);
        let measured = consistency.with_availability(available);
        say!(
            "{:<44} {:>9} {:>9}  {style}{answers:<22}{style:#} {measured}",
            format!("{target}, {}", run.info.workload),
            share(sides.majority),
            share(sides.minority),
        );
    }
}

/// In the order in which the failures were first seen.
#[derive(Debug, Default)]
pub(super) struct Failures(Vec<FailureGroup>);

#[derive(Debug)]
struct FailureGroup {
    class: ResultClass,
    plan: String,
    signatures: Vec<String>,
    /// What the first run found.
    found: String,
    /// Of the first run.
    seed: u64,
    reproduce: String,
    runs: u64,
}

impl Failures {
    pub(super) fn of(runs: &[RunOutcome]) -> Self {
        let mut failures = Self::default();
        for run in runs {
            let _told_before = failures.note(run);
        }
        failures
    }

    /// Records how a run ended. Returns the seed of an earlier run that failed in the same way.
    pub(super) fn note(&mut self, run: &RunOutcome) -> Option<u64> {
        let (info, verdict) = (&run.info, &run.verdict);
        if verdict.class == ResultClass::Pass {
            return None;
        }
        let alike = |kind: &&mut FailureGroup| {
            kind.class == verdict.class
                && kind.plan == info.plan
                && kind.signatures == verdict.signatures
        };
        if let Some(kind) = self.0.iter_mut().find(alike) {
            kind.runs += 1;
            return Some(kind.seed);
        }
        let headline = verdict.headline().map(|anomaly| anomaly.name.clone());
        let claim = || verdict.claim.lines().next().unwrap_or_default().to_owned();
        self.0.push(FailureGroup {
            class: verdict.class,
            plan: info.plan.clone(),
            signatures: verdict.signatures.clone(),
            found: headline.unwrap_or_else(claim),
            seed: info.seed,
            reproduce: info.reproduce.clone(),
            runs: 1,
        });
        None
    }

    pub(super) fn print(&self) {
        for kind in &self.0 {
            let (style, class) = (style_of(kind.class), kind.class.name().to_uppercase());
            let runs = match kind.runs {
                1 => String::new(),
                runs => format!("  {FAINT}{}{FAINT:#}", counted(runs, "run")),
            };
            let found = visible(&kind.found);
            say!("{style}{class}{style:#} {}  {found}{runs}", kind.plan);
            fact("reproduce", &kind.reproduce);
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
        let measured =
            |run: &RunVerdict, available| MeasuredConsistency::of(run).with_availability(available);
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
    fn a_path_is_told_from_the_current_directory_unless_it_is_that_or_elsewhere() {
        let here = std::env::current_dir().unwrap();
        assert_eq!(from_here(&here.join("runs/a")), Path::new("runs/a"));
        assert_eq!(from_here(&here), here);
        assert_eq!(from_here(Path::new("/elsewhere")), Path::new("/elsewhere"));
    }
}
