//! `tribunal compare`: compares the metrics of runs with a saved reference.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use tribunal_results::ResultClass;
use tribunal_results::report::markdown::cell;
use tribunal_results::report::text::counted;
use tribunal_results::verdict::gates::{self, FIGURES};

use super::run_args::parse_fraction;
use super::{CliError, CliResult, exit, exit_code_after_writing, github, output};
use crate::campaign::baseline::{
    self, Baseline, ComparisonOutcome, MetricComparison, NoiseTolerance, PlanMetrics,
};
use crate::campaign::recorded::{self, RecordedRun};
use crate::suite::closest_name;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tribunal run suite.yaml --repeat 5 --out runs/main
  tribunal compare --save metrics.json runs/main
  tribunal compare metrics.json runs/mine --noise 15% --noise latency_p99=30%

The medians of each plan's runs are compared. With four or more runs on each side, a metric is
worse only if the 95 % confidence interval shows it, too. Fractions that differ by less than half a
percentage point count as equal, unless --noise names the metric. Metrics of the load (faults,
overlap, cross_observations, concurrency, final_reads) are shown, but compared only if --noise
names them.

Exit codes: 0 no metric is worse · 1 a run found a violation · 3 nothing to compare, or a metric
was not measured · 4 a metric is worse.")]
pub(super) struct CompareArgs {
    /// Saved reference, then directories that contain runs (up to six levels deep)
    #[arg(required = true, value_name = "REFERENCE> <RUN")]
    paths: Vec<PathBuf>,
    /// Save the metrics of the runs to this file as a reference; all paths are then runs
    #[arg(long, value_name = "FILE", conflicts_with_all = ["noise", "summary"])]
    save: Option<PathBuf>,
    /// Tolerated change for the worse, relative to the reference; `METRIC=SHARE` sets it for one
    /// metric. May be repeated [default: 10%]
    #[arg(long, visible_alias = "tolerance", value_name = "[METRIC=]SHARE", value_parser = parse_noise)]
    noise: Vec<(Option<String>, f64)>,
    /// Write the comparison to this file as Markdown
    #[arg(long, value_name = "FILE")]
    summary: Option<PathBuf>,
}

/// The fraction of its reference value by which a metric may get worse if --noise is not given.
const DEFAULT_TOLERANCE: f64 = 0.1;

/// Parses `10%`, `0.1` or `latency_p99=30%`.
fn parse_noise(text: &str) -> Result<(Option<String>, f64), String> {
    let (figure, share) = match text.split_once('=') {
        Some((figure, share)) => (Some(figure.trim()), share),
        None => (None, text),
    };
    if let Some(name) = figure.filter(|name| gates::find(name).is_none()) {
        let known: Vec<&str> = FIGURES.iter().map(|figure| figure.name).collect();
        let near = closest_name(name, &known);
        let near = near.map_or(String::new(), |near| format!("did you mean `{near}`? "));
        let all = known.join(", ");
        return Err(format!("unknown metric `{name}`; {near}available: {all}"));
    }
    let parsed = parse_fraction(share).filter(|share| *share >= 0.0 && share.is_finite());
    let parsed = parsed
        .ok_or_else(|| format!("{share:?} is not a percentage or a fraction; write 10% or 0.1"))?;
    Ok((figure.map(str::to_owned), parsed))
}

pub(super) fn run_compare(args: &CompareArgs) -> CliResult {
    if let Some(file) = &args.save {
        return save_reference(file, &args.paths);
    }
    let [file, folders @ ..] = args.paths.as_slice() else {
        return Err(usage!("specify a reference file"));
    };
    if folders.is_empty() {
        return Err(usage!(
            "specify the runs to compare with the reference. To save one: \
             tribunal compare --save {} RUN…",
            file.display()
        ));
    }
    let then = Baseline::read(file).map_err(CliError::usage)?;
    let runs = recorded::find(folders).map_err(CliError::usage)?.runs;
    let now = Baseline::of(&runs);
    let mut classes = report_excluded_runs(&runs);
    let compared = compare_plans(&then, &now, &args.noise_tolerance());
    for table in &compared {
        print_table(table);
        classes.push(table.result_class());
    }
    print_differences(&then, &now);
    if then.plans.is_empty() {
        say!("the reference contains no metrics");
        classes.push(ResultClass::Insufficient);
    }
    let text = render_markdown(&compared);
    let written = args
        .summary
        .as_ref()
        .map_or(Ok(()), |path| output::write_file(path, &text));
    let written = written.and(github::append_to_step_summary(&text));
    let class = ResultClass::combine(classes).unwrap_or(ResultClass::Insufficient);
    let (style, words) = (output::style_for_class(class), conclusion_text(class));
    say!("{style}{}{style:#} {words}", class.name().to_uppercase());
    exit_code_after_writing(class, written)
}

const fn conclusion_text(class: ResultClass) -> &'static str {
    match class {
        ResultClass::Pass => "no metric is worse than the reference by more than the tolerance",
        ResultClass::Regression => {
            "a metric is worse than the reference by more than the tolerance"
        }
        ResultClass::Insufficient => "a metric of the reference was not measured in these runs",
        ResultClass::Violation => "a run found a violation; fix it before you compare metrics",
        ResultClass::Inconclusive | ResultClass::HarnessError | ResultClass::Interrupted => {
            "some runs did not finish"
        }
    }
}

impl CompareArgs {
    fn noise_tolerance(&self) -> NoiseTolerance {
        // If the general tolerance is given several times, the last one counts.
        let all = self.noise.iter().rev().find(|(figure, _)| figure.is_none());
        let of = self.noise.iter();
        NoiseTolerance {
            all: all.map_or(DEFAULT_TOLERANCE, |(_, share)| *share),
            of: of
                .filter_map(|(figure, share)| Some((figure.clone()?, *share)))
                .collect(),
        }
    }
}

fn save_reference(file: &Path, folders: &[PathBuf]) -> CliResult {
    let runs = recorded::find(folders).map_err(CliError::usage)?.runs;
    let reference = Baseline::of(&runs);
    let classes = report_excluded_runs(&runs);
    if reference.plans.is_empty() {
        note!("nothing was saved: a reference needs runs that pass and expect no anomaly");
        return Ok(exit::INSUFFICIENT);
    }
    reference.write(file)?;
    for plan in &reference.plans {
        let runs = counted(plan.runs, "run");
        say!("{}  {runs}", plan.what.name());
    }
    say!("saved to {}", file.display());
    Ok(ResultClass::combine(classes).map_or(exit::PASS, ResultClass::exit_code))
}

/// Prints how many runs cannot be compared with the reference, and returns their result classes.
fn report_excluded_runs(runs: &[RecordedRun]) -> Vec<ResultClass> {
    let mut excluded: BTreeMap<&str, usize> = BTreeMap::new();
    let mut classes = Vec::new();
    for run in runs.iter().filter(|run| !baseline::counts(run)) {
        let class = run.class();
        let reason = match class {
            ResultClass::Pass | ResultClass::Regression => "expects an anomaly, so it ends early",
            other => other.name(),
        };
        *excluded.entry(reason).or_default() += 1;
        classes.extend((class != ResultClass::Pass).then_some(class));
    }
    for (reason, count) in excluded {
        let unsure = output::UNSURE;
        let runs = counted(count as u64, "run");
        say!("{unsure}left out{unsure:#}  {runs}: {reason}");
    }
    classes
}

struct PlanComparison {
    name: String,
    then: u64,
    now: u64,
    changes: Vec<MetricComparison>,
    /// Why the plan cannot be compared.
    incomparable: Option<String>,
}

impl PlanComparison {
    fn result_class(&self) -> ResultClass {
        let any = |fate| self.changes.iter().any(|change| change.fate == fate);
        match self.incomparable {
            Some(_) => ResultClass::Insufficient,
            // A metric that was not measured must not hide one that is worse.
            None if any(ComparisonOutcome::Worse) => ResultClass::Regression,
            None if any(ComparisonOutcome::Lost) => ResultClass::Insufficient,
            None => ResultClass::Pass,
        }
    }

    /// Whether there are too few runs for confidence intervals.
    fn has_no_intervals(&self) -> bool {
        self.changes.iter().all(|change| change.interval.is_none())
    }
}

fn compare_plans(
    reference_runs: &Baseline,
    current_runs: &Baseline,
    noise: &NoiseTolerance,
) -> Vec<PlanComparison> {
    let compare_plan = |old: &PlanMetrics| {
        let same_name = current_runs.plans.iter();
        let same_name = same_name.filter(|new| new.what.name() == old.what.name());
        let changes = same_name.map(|new| (new, old.what.changes(&new.what)));
        // The reference may have this plan under several sets of conditions. Report the differences
        // from the most similar set.
        let nearest = changes.min_by_key(|(_, changes)| changes.len());
        let (new, incomparable) = match nearest {
            Some((new, changes)) if changes.is_empty() => (Some(new), None),
            Some((_, changes)) => (None, Some(describe_changed_plan(&changes))),
            None => {
                let incomparable = "this plan is in the reference, but has no comparable run";
                (None, Some(incomparable.to_owned()))
            }
        };
        PlanComparison {
            name: old.what.name(),
            then: old.runs,
            now: new.map_or(0, |new| new.runs),
            changes: new.map_or_else(Vec::new, |new| baseline::compare(old, new, noise)),
            incomparable,
        }
    };
    reference_runs.plans.iter().map(compare_plan).collect()
}

fn describe_changed_plan(changes: &[String]) -> String {
    let changes = changes.join("; ");
    format!("the plan has changed ({changes}), so metrics cannot be compared; save a new reference")
}

fn print_table(table: &PlanComparison) {
    let faint = output::FAINT;
    let (then, now) = (counted(table.then, "run"), table.now);
    say!("{}  {faint}{then} then, {now} now{faint:#}", table.name);
    if let Some(incomparable) = &table.incomparable {
        let unsure = output::UNSURE;
        say!("  {unsure}?{unsure:#} {incomparable}");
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
        let (old_value, new_value, difference) =
            (unit.show(change.then), change.now(), change.words());
        say!("  {style}{sign}{style:#} {name:<19}{old_value:>12} → {new_value:<12} {difference}");
    }
    if table.has_no_intervals() {
        say!(
            "  {faint}too few runs for a confidence interval: only medians are compared; use five runs on each \
             side{faint:#}"
        );
    }
}

/// Prints which plans have no reference, and whether the machine differs.
fn print_differences(reference_runs: &Baseline, current_runs: &Baseline) {
    let faint = output::FAINT;
    let names: Vec<String> = reference_runs
        .plans
        .iter()
        .map(|plan| plan.what.name())
        .collect();
    let new = current_runs.plans.iter().map(|plan| plan.what.name());
    for name in new.filter(|name| !names.contains(name)) {
        say!("{name}  {faint}is not in the reference{faint:#}");
    }
    let property = |machine: &BTreeMap<String, String>, key| machine.get(key).cloned();
    let differ: Vec<&str> = ["architecture", "processors", "memory"]
        .into_iter()
        .filter(|key| {
            property(&current_runs.machine, *key) != property(&reference_runs.machine, *key)
        })
        .collect();
    if !differ.is_empty() && !current_runs.plans.is_empty() {
        let unsure = output::UNSURE;
        say!(
            "{unsure}different machine{unsure:#}  {} differ from the reference",
            differ.join(", ")
        );
    }
}

fn render_markdown(tables: &[PlanComparison]) -> String {
    let mut out = String::from("## Tribunal: compared with the reference\n");
    for table in tables {
        let (name, then, now) = (cell(&table.name), counted(table.then, "run"), table.now);
        out.push_str(&format!("\n### {name} ({then} then, {now} now)\n\n"));
        if let Some(incomparable) = &table.incomparable {
            out.push_str(&format!("? {incomparable}\n"));
            continue;
        }
        out.push_str("| | metric | reference | now | change |\n|---|---|---|---|---|\n");
        for change in &table.changes {
            let (sign, name) = (change.sign(), cell(change.figure.name));
            let old_value = change.figure.unit.show(change.then);
            let (new_value, difference) = (change.now(), change.words());
            out.push_str(&format!(
                "| {sign} | {name} | {old_value} | {new_value} | {difference} |\n"
            ));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::parse_noise;

    #[test]
    fn noise_is_a_share_of_all_or_of_one_figure() {
        assert_eq!(parse_noise("10%"), Ok((None, 0.1)));
        assert_eq!(
            parse_noise("latency_p99=150 %"),
            Ok((Some("latency_p99".into()), 1.5))
        );
        for wrong in ["", "x", "-1%", "nan", "inf"] {
            assert!(parse_noise(wrong).is_err(), "{wrong}");
        }
        assert!(
            parse_noise("latency_p9=1%")
                .unwrap_err()
                .contains("`latency_p99`")
        );
    }
}
