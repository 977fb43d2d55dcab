//! Prints the results of runs on the terminal.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;

use anstyle::{AnsiColor, Style};
use anyhow::Context as _;
use serde_json::Value as Json;
use tribunal_results::assertion::AssertionTally;
use tribunal_results::report::text::{counted, visible};
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::verdict::AnswerCounts;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{Anomaly, ResultClass, RunVerdict, Signature, Validity, Verdict, report};

use crate::campaign::symptom::list_model_signatures;
pub(super) use crate::program::paths::relative_to_cwd;
use crate::program::terminal;
use crate::record;
use crate::run::RunOutcome;

pub(super) const GOOD: Style = AnsiColor::Green.on_default().bold();
pub(super) const BAD: Style = AnsiColor::Red.on_default().bold();
pub(super) const UNSURE: Style = AnsiColor::Yellow.on_default().bold();
pub(super) const FAINT: Style = Style::new().dimmed();

/// Maximum number of facts (steps of the explanation) that are printed per anomaly. The report has
/// all of them.
const FACTS_SHOWN_MAX: usize = 6;
/// Maximum number of signatures printed per run. The verdict has all of them.
const SIGNATURES_SHOWN_MAX: usize = 4;

pub(super) const fn style_for_class(class: ResultClass) -> Style {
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
    /// Print the violation, and what to do next.
    Brief,
    /// Also print the run's evidence and duration.
    Full,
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
    say!("  {FAINT}{name:<10}{FAINT:#} {value}");
}

pub(super) fn print_gaps<'a>(gaps: impl IntoIterator<Item = &'a Gap>) {
    for gap in gaps {
        let style = if gap.is_required {
            UNSURE
        } else {
            Style::new()
        };
        print_field(
            "gap",
            format!("{style}{}{style:#}", visible(&gap.to_string())),
        );
    }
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
        print_field("time", format!("{times} ({overhead:.2} s overhead)"));
    }
    print_field("report", relative_to_cwd(&dir.report()).display());
    if let Some(anomaly) = verdict.headline().filter(|_| violation) {
        print_field("explain", format!("tribunal explain {}", anomaly.name));
    }
    let directory = relative_to_cwd(dir.path()).display().to_string();
    if let Some(replay) = info.replay_of(&directory) {
        print_field("replay", &replay);
    }
    print_field("reproduce", &info.reproduce);
    say!();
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

fn print_signatures(info: &RunInfo, verdict: &RunVerdict) {
    for signature in verdict.signatures.iter().take(SIGNATURES_SHOWN_MAX) {
        print_field("signature", visible(signature));
    }
    for signature in list_model_signatures(info, verdict)
        .iter()
        .take(SIGNATURES_SHOWN_MAX)
    {
        print_field("symptom", visible(&signature.to_string()));
    }
}

pub(super) fn print_verdict(
    dir: &RunDir,
    info: &RunInfo,
    verdict: &RunVerdict,
    detail: OutputDetail,
) {
    let style = style_for_class(verdict.class);
    let class = verdict.class.name().to_uppercase();
    // Any lines of the claim after the first are output of a node. Mark them, since they could be
    // mistaken for Tribunal's own output.
    let mut claim = verdict.claim.lines().map(visible);
    let first = claim.next().unwrap_or_default();
    say!("{style}{class}{style:#} {}  {first}", info.plan);
    claim.for_each(|line| say!("  {FAINT}│{FAINT:#} {}", line.trim()));
    if let Some(anomaly) = verdict.headline() {
        let once = verdict.once();
        if let Some(common) = record::common(dir, &once.verdict) {
            let common = record::without_key_suffix(info, &common);
            print_field("in common", visible(&common));
        }
        print_facts(anomaly);
        if let Some(finders) = once.finders() {
            print_field("found by", visible(&finders));
        }
        print_requests(dir, info, anomaly);
    }
    if let Some(finding) = &info.finding {
        print_field("finding", format!("{GOOD}✓{GOOD:#} {}", visible(finding)));
    }
    let word = |validity| match validity {
        Validity::Valid => "held",
        Validity::Invalid => "broken",
        Validity::Unknown => "not shown",
    };
    let (safety, liveness) = (word(verdict.safety()), word(verdict.liveness()));
    print_field("safety", format!("{safety} · liveness {liveness}"));
    if detail == OutputDetail::Full {
        print_field("evidence", report::text::run_evidence_line(verdict));
    }
    if detail == OutputDetail::Full && verdict.class != ResultClass::HarnessError {
        print_gaps(
            verdict
                .gaps()
                .iter()
                .filter(|gap| !verdict.claim.contains(&gap.text)),
        );
    }
    let has_compared = |verdict: &&Verdict| verdict.figures.contains_key("positions-compared");
    if let Some(hashes) = verdict.verdicts.iter().find(has_compared) {
        print_field("replicas", visible(&hashes.summary));
    }
    let mut checkers = verdict.verdicts.iter();
    let refused = checkers.find_map(|verdict| verdict.figures.get("bad-answers")?.as_str());
    if let Some(refused) = refused.filter(|refused| !verdict.claim.contains(refused)) {
        print_field("refused", format!("{UNSURE}{}{UNSURE:#}", visible(refused)));
    }
    print_signatures(info, verdict);
    for gate in &verdict.gates {
        let style = match gate.met {
            Some(true) => GOOD,
            Some(false) => BAD,
            None => UNSURE,
        };
        let (sign, words) = (gate.sign(), gate.words());
        print_field("gate", format!("{style}{sign}{style:#} {words}"));
    }
}

fn print_facts(anomaly: &Anomaly) {
    for fact in anomaly.own_facts().iter().take(FACTS_SHOWN_MAX) {
        say!("  · {}", visible(fact));
    }
    let more = anomaly.own_facts().len().saturating_sub(FACTS_SHOWN_MAX);
    if more > 0 {
        say!("  · and {more} more in the report");
    }
    if let Some((heading, faults)) = anomaly.candidate_faults().split_first() {
        say!("  {}", visible(heading));
        for fault in faults {
            say!("  · {}", visible(fault));
        }
    }
}

fn print_requests(dir: &RunDir, info: &RunInfo, anomaly: &Anomaly) {
    if let Some((caption, lines)) = record::draw_requests(dir, info, anomaly) {
        print_field("requests", caption);
        lines.iter().for_each(|line| say!("    {line}"));
    }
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
        let symptoms = list_model_signatures(info, verdict);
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
