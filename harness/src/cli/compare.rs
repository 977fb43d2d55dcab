//! `tribunal compare`: compares the metrics of runs with a saved baseline.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use tribunal_results::ResultClass;
use tribunal_results::gates::{self, FIGURES};
use tribunal_results::report::markdown::cell;
use tribunal_results::report::text::counted;

use super::campaign::fraction;
use super::{CliError, CliResult, concluded, exit, github, output};
use crate::campaign::baseline::{
    self, Baseline, ComparisonOutcome, MetricComparison, NoiseTolerance, PlanMetrics,
};
use crate::campaign::recorded::{self, RecordedRun};
use crate::suite::nearest;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tribunal run suite.yaml --repeat 5 --out runs/main
  tribunal compare --save baseline.json runs/main
  tribunal compare baseline.json runs/mine --noise 15% --noise latency_p99=30%

The medians of each plan's runs are compared. With four or more runs on each side, a metric is
worse only if the 95 % confidence interval shows it, too. Shares that differ by less than half a
percentage point count as equal, unless --noise names the metric. Metrics of the load (faults,
overlap, cross_observations, concurrency, final_reads) are shown, but compared only if --noise
names them.

Exit codes: 0 no metric is worse · 1 a run found a violation · 3 nothing to compare, or a metric
was not measured · 4 a metric is worse.")]
pub(super) struct CompareArgs {
    /// Saved baseline, then directories that contain runs (up to six levels deep)
    #[arg(required = true, value_name = "BASELINE> <RUN")]
    paths: Vec<PathBuf>,
    /// Save the metrics of the runs to this file as a baseline; all paths are then runs
    #[arg(long, value_name = "FILE", conflicts_with_all = ["noise", "summary"])]
    save: Option<PathBuf>,
    /// Tolerated change for the worse, relative to the baseline; `METRIC=SHARE` sets it for one
    /// metric. May be repeated [default: 10%]
    #[arg(long, visible_alias = "tolerance", value_name = "[METRIC=]SHARE", value_parser = noise)]
    noise: Vec<(Option<String>, f64)>,
    /// Write the comparison to this file as Markdown
    #[arg(long, value_name = "FILE")]
    summary: Option<PathBuf>,
}

/// The default tolerance.
const NOISE: f64 = 0.1;

/// Parses `10%`, `0.1` or `latency_p99=30%`.
fn noise(text: &str) -> Result<(Option<String>, f64), String> {
    let (figure, share) = match text.split_once('=') {
        Some((figure, share)) => (Some(figure.trim()), share),
        None => (None, text),
    };
    if let Some(name) = figure.filter(|name| gates::find(name).is_none()) {
        let known: Vec<&str> = FIGURES.iter().map(|figure| figure.name).collect();
        let near = nearest(name, &known);
        let near = near.map_or(String::new(), |near| format!("did you mean `{near}`? "));
        let all = known.join(", ");
        return Err(format!("unknown metric `{name}`; {near}there are: {all}"));
    }
    let parsed = fraction(share).filter(|share| *share >= 0.0 && share.is_finite());
    let parsed = parsed.ok_or_else(|| format!("{share:?} is not a share; write 10% or 0.1"))?;
    Ok((figure.map(str::to_owned), parsed))
}

pub(super) fn compare(args: &CompareArgs) -> CliResult {
    if let Some(file) = &args.save {
        return save(file, &args.paths);
    }
    let [file, folders @ ..] = args.paths.as_slice() else {
        return Err(usage!("name a baseline"));
    };
    if folders.is_empty() {
        return Err(usage!(
            "name the runs to compare with the baseline. To save a baseline: \
             tribunal compare --save {} RUN…",
            file.display()
        ));
    }
    let then = Baseline::read(file).map_err(CliError::usage)?;
    let runs = recorded::find(folders).map_err(CliError::usage)?.runs;
    let now = Baseline::of(&runs);
    let mut classes = left_out(&runs);
    let compared = tables(&then, &now, &args.noise());
    for table in &compared {
        print(table);
        classes.push(table.class());
    }
    print_differences(&then, &now);
    if then.plans.is_empty() {
        say!("the baseline contains no metrics");
        classes.push(ResultClass::Insufficient);
    }
    let text = markdown(&compared);
    let written = args
        .summary
        .as_ref()
        .map_or(Ok(()), |path| output::save(path, &text));
    let written = written.and(github::add_to_summary(&text));
    let class = ResultClass::combine(classes).unwrap_or(ResultClass::Insufficient);
    let (style, words) = (output::style_of(class), conclusion(class));
    say!("{style}{}{style:#} {words}", class.name().to_uppercase());
    concluded(class, written)
}

const fn conclusion(class: ResultClass) -> &'static str {
    match class {
        ResultClass::Pass => "no metric is worse than the baseline by more than the tolerance",
        ResultClass::Regression => "a metric is worse than the baseline by more than the tolerance",
        ResultClass::Insufficient => "a metric of the baseline was not measured now",
        ResultClass::Violation => "a run found a violation; fix it before you compare metrics",
        ResultClass::Inconclusive | ResultClass::HarnessError | ResultClass::Interrupted => {
            "some runs did not finish"
        }
    }
}

impl CompareArgs {
    fn noise(&self) -> NoiseTolerance {
        let all = self.noise.iter().rev().find(|(figure, _)| figure.is_none());
        let of = self.noise.iter();
        NoiseTolerance {
            all: all.map_or(NOISE, |(_, share)| *share),
            of: of
                .filter_map(|(figure, share)| Some((figure.clone()?, *share)))
                .collect(),
        }
    }
}

fn save(file: &Path, folders: &[PathBuf]) -> CliResult {
    let runs = recorded::find(folders).map_err(CliError::usage)?.runs;
    let baseline = Baseline::of(&runs);
    let classes = left_out(&runs);
    if baseline.plans.is_empty() {
        note!("nothing was saved: a baseline needs runs that pass and expect no anomaly");
        return Ok(exit::INSUFFICIENT);
    }
    baseline.write(file)?;
    for plan in &baseline.plans {
        let runs = counted(plan.runs, "run");
        say!("{}  {runs}", plan.what.name());
    }
    say!("saved to {}", file.display());
    Ok(ResultClass::combine(classes).map_or(exit::PASS, ResultClass::exit_code))
}

/// Prints how many runs cannot be compared, and returns their classes.
fn left_out(runs: &[RecordedRun]) -> Vec<ResultClass> {
    let mut out: BTreeMap<&str, usize> = BTreeMap::new();
    let mut classes = Vec::new();
    for run in runs.iter().filter(|run| !baseline::counts(run)) {
        let class = run.class();
        let why = match class {
            ResultClass::Pass | ResultClass::Regression => "expects an anomaly, so it ends early",
            other => other.name(),
        };
        *out.entry(why).or_default() += 1;
        classes.extend((class != ResultClass::Pass).then_some(class));
    }
    for (why, count) in out {
        let unsure = output::UNSURE;
        let runs = counted(count as u64, "run");
        say!("{unsure}left out{unsure:#}  {runs}: {why}");
    }
    classes
}

struct PlanComparison {
    name: String,
    then: u64,
    now: u64,
    changes: Vec<MetricComparison>,
    /// Why the plan cannot be compared.
    not: Option<String>,
}

impl PlanComparison {
    fn class(&self) -> ResultClass {
        let any = |fate| self.changes.iter().any(|change| change.fate == fate);
        match self.not {
            Some(_) => ResultClass::Insufficient,
            // A metric that was not measured must not hide one that is worse.
            None if any(ComparisonOutcome::Worse) => ResultClass::Regression,
            None if any(ComparisonOutcome::Lost) => ResultClass::Insufficient,
            None => ResultClass::Pass,
        }
    }

    /// Whether there are too few runs for confidence intervals.
    fn few(&self) -> bool {
        self.changes.iter().all(|change| change.interval.is_none())
    }
}

fn tables(then: &Baseline, now: &Baseline, noise: &NoiseTolerance) -> Vec<PlanComparison> {
    let one = |old: &PlanMetrics| {
        let namesakes = now.plans.iter();
        let namesakes = namesakes.filter(|new| new.what.name() == old.what.name());
        let changes = namesakes.map(|new| (new, old.what.changes(&new.what)));
        let nearest = changes.min_by_key(|(_, changes)| changes.len());
        let (new, not) = match nearest {
            Some((new, changes)) if changes.is_empty() => (Some(new), None),
            Some((_, changes)) => (None, Some(describe_changed_plan(&changes))),
            None => {
                let not = "it is in the baseline, but none of these runs can be compared with it";
                (None, Some(not.to_owned()))
            }
        };
        PlanComparison {
            name: old.what.name(),
            then: old.runs,
            now: new.map_or(0, |new| new.runs),
            changes: new.map_or_else(Vec::new, |new| baseline::compare(old, new, noise)),
            not,
        }
    };
    then.plans.iter().map(one).collect()
}

fn describe_changed_plan(changes: &[String]) -> String {
    let changes = changes.join("; ");
    format!("the plan has changed ({changes}), so metrics cannot be compared; save a new baseline")
}

fn print(table: &PlanComparison) {
    let faint = output::FAINT;
    let (then, now) = (counted(table.then, "run"), table.now);
    say!("{}  {faint}{then} then, {now} now{faint:#}", table.name);
    if let Some(not) = &table.not {
        let unsure = output::UNSURE;
        say!("  {unsure}?{unsure:#} {not}");
        return;
    }
    for change in &table.changes {
        let style = match change.fate {
            ComparisonOutcome::Held => output::GOOD,
            ComparisonOutcome::Worse => output::BAD,
            ComparisonOutcome::Lost => output::UNSURE,
            ComparisonOutcome::Told => output::FAINT,
        };
        let (sign, name, unit) = (change.sign(), change.figure.name, change.figure.unit);
        let (was, is, by) = (unit.show(change.then), change.now(), change.words());
        say!("  {style}{sign}{style:#} {name:<19}{was:>12} → {is:<12} {by}");
    }
    if table.few() {
        say!(
            "  {faint}too few runs for an interval: only medians are compared; use five runs on each \
             side{faint:#}"
        );
    }
}

/// Prints which plans have no baseline, and whether the machine is another one.
fn print_differences(then: &Baseline, now: &Baseline) {
    let faint = output::FAINT;
    let names: Vec<String> = then.plans.iter().map(|plan| plan.what.name()).collect();
    let new = now.plans.iter().map(|plan| plan.what.name());
    for name in new.filter(|name| !names.contains(name)) {
        say!("{name}  {faint}is not in the baseline{faint:#}");
    }
    let of = |machine: &BTreeMap<String, String>, key| machine.get(key).cloned();
    let differ: Vec<&str> = ["architecture", "processors", "memory"]
        .into_iter()
        .filter(|key| of(&now.machine, *key) != of(&then.machine, *key))
        .collect();
    if !differ.is_empty() && !now.plans.is_empty() {
        let unsure = output::UNSURE;
        say!(
            "{unsure}another machine{unsure:#}  {} differ from the baseline",
            differ.join(", ")
        );
    }
}

fn markdown(tables: &[PlanComparison]) -> String {
    let mut out = String::from("## Tribunal: compared with the baseline\n");
    for table in tables {
        let (name, then, now) = (cell(&table.name), counted(table.then, "run"), table.now);
        out.push_str(&format!("\n### {name} ({then} then, {now} now)\n\n"));
        if let Some(not) = &table.not {
            out.push_str(&format!("? {not}\n"));
            continue;
        }
        out.push_str("| | metric | baseline | now | change |\n|---|---|---|---|---|\n");
        for change in &table.changes {
            let (sign, name) = (change.sign(), cell(change.figure.name));
            let was = change.figure.unit.show(change.then);
            let (is, by) = (change.now(), change.words());
            out.push_str(&format!("| {sign} | {name} | {was} | {is} | {by} |\n"));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::noise;

    #[test]
    fn noise_is_a_share_of_all_or_of_one_figure() {
        assert_eq!(noise("10%"), Ok((None, 0.1)));
        assert_eq!(
            noise("latency_p99=150 %"),
            Ok((Some("latency_p99".into()), 1.5))
        );
        for wrong in ["", "x", "-1%", "nan", "inf"] {
            assert!(noise(wrong).is_err(), "{wrong}");
        }
        assert!(
            noise("latency_p9=1%")
                .unwrap_err()
                .contains("`latency_p99`")
        );
    }
}
