//! `tribunal report merge`: combines the results of several directories, such as shards.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use clap::Args;
use tribunal_results::report::junit::{JunitCase, render_cases};
use tribunal_results::report::text::visible;
use tribunal_results::run::RunInfo;
use tribunal_results::verdict::gap::{Gap, GapKind, classify};
use tribunal_results::verdict::gap_tally::tally_runs;
use tribunal_results::{ResultClass, RunVerdict, Verdict};

use super::known::{self, KnownIssuesArgs};
use super::output::OutputDetail;
use super::run_args::parse_share;
use super::{CliError, CliResult, exit, exit_code_after_writing, github, output};
use crate::campaign::CampaignTotals;
use crate::campaign::recorded::{self, RecordedRun};
use crate::campaign::search::{SearchReport, SearchShard, SearchSummary};
use crate::campaign::shard::ShardManifest;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tribunal report merge shard-1 shard-2 shard-3 --junit junit.xml --summary summary.md
  tribunal report merge results/runs --claim 1%

Nothing is run or checked again. The exit code covers all runs. If a shard is missing,
incomplete or unreadable, it is 3, unless a run has a more severe result.")]
pub(super) struct MergeArgs {
    /// Directories that contain runs (up to six levels deep)
    #[arg(required = true, value_name = "DIR")]
    folders: Vec<PathBuf>,
    /// Write the results of all runs to this file as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Write the results of all runs to this file as Markdown
    #[arg(long, value_name = "FILE")]
    summary: Option<PathBuf>,
    /// Write the report of a search's shards to this file as HTML
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Write the report of a search's shards to this file as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Require that the failure rate of all runs is shown to be below SHARE, at 95 % confidence (not
    /// for searches)
    #[arg(long, visible_alias = "max-failure-rate", value_name = "SHARE", value_parser = parse_share)]
    claim: Option<f64>,
    /// Fail as insufficient unless, over all runs, every `sometimes` and `reachable` assertion was
    /// met and every `always` assertion was evaluated
    #[arg(long)]
    require_assertions: bool,
    #[command(flatten)]
    known: KnownIssuesArgs,
}

/// A result that has no run directory: that of a shard of a search, or the absence of a shard.
type ShardResult = (RunInfo, RunVerdict);
/// Stands for the workload in such a result.
const SHARDS: &str = "shards";

pub(super) fn merge_results(args: &MergeArgs) -> CliResult {
    let issues = args.known.load_issues()?;
    let mut recorded = recorded::find_readable(&args.folders).map_err(CliError::usage)?;
    let searches = SearchShard::find(&args.folders, &mut recorded).map_err(CliError::usage)?;
    let search = total_of_searches(&searches, &recorded.runs);
    let mut shards = search_results(&searches, &recorded.runs);
    let runs = runs_that_count(recorded.runs, &search);
    if runs.is_empty() && searches.is_empty() && recorded.unreadable.is_empty() {
        note!("there are no runs in these directories");
        return Ok(exit::INSUFFICIENT);
    }
    print_failing_runs(&runs);
    if !runs.is_empty() {
        output::print_class_counts(runs.iter().map(RecordedRun::class), 0);
    }
    let assertions_met = output::print_assertions(runs.iter().map(|run| &run.dir), true);
    let mut verdicts: Vec<RunVerdict> = runs.iter().map(verdict_or_interrupted).collect();
    let infos: Vec<&RunInfo> = runs.iter().map(|run| &run.info).collect();
    let mut marked: Vec<&mut RunVerdict> = verdicts.iter_mut().collect();
    known::mark_known_violations(&issues, &infos, &mut marked, false);
    let mut totals = CampaignTotals::default();
    for verdict in &verdicts {
        totals.count(verdict.class, !verdict.known.is_empty());
    }
    match searches.is_empty() {
        true => super::campaign::print_failure_rate(&totals),
        false => say!("search: {}", visible(&search.describe())),
    }
    super::search::describe_problems(&search, OutputDetail::Full).print();
    shards.extend(missing_shards(&recorded.parts));
    shards.extend(
        recorded
            .unreadable
            .into_iter()
            .map(|text| incomplete_result("", text)),
    );
    let mut gaps = Vec::new();
    let classes = known::effective_classes(verdicts.iter().chain(shards.iter().map(|it| &it.1)));
    for (info, verdict) in shards.iter().filter(|it| it.1.class != ResultClass::Pass) {
        let style = output::style_for_class(verdict.class);
        say!("{style}{}{style:#}  {}", info.plan, visible(&verdict.claim));
    }
    if let Some(claim) = args.claim {
        if !searches.is_empty() {
            return Err(usage!(
                "--claim needs runs of `tribunal run`: a search chooses its runs, so they show no failure rate"
            ));
        }
        let held = super::campaign::print_claim(&totals, claim);
        gaps.extend((!held).then(|| output::unmet_option("--claim")));
    }
    gaps.extend(
        (args.require_assertions && !assertions_met)
            .then(|| output::unmet_option("--require-assertions")),
    );
    let (class, _) = classify(classes, &gaps);
    let shards = shards.iter().map(|(info, verdict)| (info, verdict));
    let results = Vec::from_iter(infos.into_iter().zip(&verdicts).chain(shards));
    output::print_gaps(tally_runs(results.iter().copied()).iter().chain(&gaps));
    exit_code_after_writing(
        class,
        write_reports(args, (class, &results), (&searches, &search)),
    )
}

/// Adds up the shards. Their runs have moved since, as from the machines of a pipeline.
fn total_of_searches(shards: &[SearchShard], runs: &[RecordedRun]) -> SearchSummary {
    let mut total = SearchSummary::total(shards.iter().map(|it| &it.summary));
    let saved = total
        .saved_failures
        .iter_mut()
        .filter_map(|it| it.run.as_mut());
    for path in total
        .problems
        .0
        .iter_mut()
        .flat_map(|it| &mut it.runs)
        .chain(saved)
    {
        if let Some(moved) = locate_run(path, runs) {
            moved.clone_into(path);
        }
    }
    total
}

/// Where the run that was once at `path` is now.
fn locate_run<'a>(path: &Path, runs: &'a [RecordedRun]) -> Option<&'a Path> {
    let copies = runs
        .iter()
        .filter(|run| run.dir.path().file_name() == path.file_name());
    let run = copies.max_by_key(|run| run.dir.report().exists())?;
    Some(output::relative_to_cwd(run.dir.path()))
}

fn write_reports(
    args: &MergeArgs,
    (class, results): (ResultClass, &[(&RunInfo, &RunVerdict)]),
    (shards, summary): (&[SearchShard], &SearchSummary),
) -> anyhow::Result<()> {
    let Some(first) = shards.first() else {
        output::write_summaries(args.junit.as_deref(), args.summary.as_deref(), results)?;
        if args.html.is_some() || args.json.is_some() {
            note!("--html and --json are not written: no search ran here with --shard");
        }
        return github::report_runs(results);
    };
    let worst = results.iter().find(|(_, verdict)| verdict.class == class);
    let of_shards = results.iter().filter(|(info, _)| info.workload == SHARDS);
    let mut gaps = Vec::from_iter(of_shards.flat_map(|(_, verdict)| verdict.gaps()));
    gaps.sort_by_key(|gap| (!gap.is_required, gap.text.clone()));
    gaps.dedup_by_key(|gap| (gap.is_required, gap.text.clone()));
    let reason = worst
        .map_or(class.name(), |(_, verdict)| &verdict.claim)
        .to_owned();
    let report = SearchReport {
        suite: &first.manifest.suite,
        class,
        reason,
        summary,
        gaps,
    };
    // The cases of the report stand for the runs that showed its problems. Each shard has its own case.
    let mut cases = report.list_cases();
    let others = results.iter().filter(|(info, verdict)| {
        !verdict.known.is_empty() || !summary.lists_run(Path::new(&info.directory))
    });
    let mut counts = BTreeMap::<_, usize>::new();
    for (info, verdict) in others {
        let mut case = JunitCase::of_run(info, verdict);
        // GitLab shows only the first case of each name.
        let count = counts.entry((&info.suite, &info.plan)).or_default();
        *count += 1;
        match (&*info.workload, *count) {
            (SHARDS, 1) => case.name.clone_from(&info.plan),
            (SHARDS, count) => case.name = format!("{} {count}", info.plan),
            _ => {}
        }
        cases.push(case);
    }
    if let Some(file) = &args.junit {
        output::write_file(file, &render_cases(&cases)?)?;
    }
    if let Some(file) = &args.html {
        output::write_file(file, &report.to_html(file)?)?;
    }
    if let Some(file) = &args.json {
        output::write_file(file, &report.to_json()?)?;
    }
    let markdown = report.to_markdown()? + "\n";
    if let Some(file) = &args.summary {
        output::write_file(
            file,
            &(markdown.clone() + &tribunal_results::report::markdown::render(results)),
        )?;
    }
    github::annotate_known_issues(&summary.count_known_issues());
    github::append_to_step_summary(&markdown)?;
    github::report_runs(results)
}

/// Leaves out copies of a run, and the runs without a violation that a search has counted.
fn runs_that_count(mut runs: Vec<RecordedRun>, search: &SearchSummary) -> Vec<RecordedRun> {
    let mut seen = BTreeSet::new();
    runs.retain(|run| {
        let name = run.dir.path().file_name().unwrap_or_default();
        let content = serde_json::json!([run.info, run.class()]).to_string();
        // Names can repeat in other directories, and a violation must never be left out.
        let is_counted = run.class() != ResultClass::Violation
            && (search.undecided.contains(&*name.to_string_lossy())
                || search.is_example(run.dir.path()));
        !is_counted && seen.insert(content)
    });
    runs
}

fn shard_result(
    name: String,
    suite: &str,
    (class, claim): (ResultClass, String),
    gaps: Vec<Gap>,
) -> ShardResult {
    let info = RunInfo {
        plan: name,
        suite: suite.into(),
        workload: SHARDS.into(),
        ..RunInfo::default()
    };
    (
        info,
        RunVerdict {
            class,
            reason: claim.clone(),
            claim,
            verdicts: vec![Verdict::valid("shard", "").with_gaps(gaps)],
            ..RunVerdict::default()
        },
    )
}

/// The result of each shard that has ended or found a violation, and of those that are missing.
fn search_results(shards: &[SearchShard], runs: &[RecordedRun]) -> Vec<ShardResult> {
    let (mut results, mut by_suite) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for SearchShard { manifest, summary } in shards {
        let peers = shards
            .iter()
            .filter(|shard| shard.manifest.suite == manifest.suite);
        let mut gaps = summary.gaps(&Vec::from_iter(peers.map(|shard| &shard.summary)));
        for gap in &mut gaps {
            let moved = gap
                .run
                .as_ref()
                .and_then(|run| locate_run(run.as_ref(), runs));
            gap.run = moved.map(|path| path.display().to_string());
        }
        let result = summary.result_with(&gaps);
        if manifest.ended || result.0 == ResultClass::Violation {
            let name = format!("search {}/{}", manifest.index, manifest.of);
            let (mut info, mut verdict) = shard_result(name, &manifest.suite, result, gaps);
            let total = summary.tally.total();
            (verdict.evidence, info.faults) = (total.to_evidence(), total.list_faults());
            info.seed = summary.seed.unwrap_or_default();
            info.phases = vec![("search".into(), summary.duration_ms as f64)];
            results.push((info, verdict));
        }
        by_suite
            .entry(&manifest.suite)
            .or_default()
            .push(manifest.clone());
    }
    results.extend(by_suite.values().flat_map(|it| missing_shards(it)));
    results
}

/// What is missing could hide a violation, so its result is insufficient.
fn incomplete_result(suite: &str, text: String) -> ShardResult {
    let gaps = vec![Gap::new(GapKind::InsufficientEvidence, &text).required()];
    shard_result(
        "incomplete".into(),
        suite,
        (classify([], &gaps).0, text),
        gaps,
    )
}

fn missing_shards(manifests: &[ShardManifest]) -> Vec<ShardResult> {
    let suite = manifests.first().map_or("", |it| &it.suite);
    let result = |text| incomplete_result(suite, format!("{text} ({suite})"));
    ShardManifest::missing(manifests)
        .into_iter()
        .map(result)
        .collect()
}

/// Maximum number of runs that are listed.
const LISTED_MAX: usize = 20;

fn print_failing_runs(runs: &[RecordedRun]) {
    let failing: Vec<&RecordedRun> = runs
        .iter()
        .filter(|run| run.class() != ResultClass::Pass)
        .collect();
    for run in failing.iter().take(LISTED_MAX) {
        let (faint, mut block) = (output::FAINT, output::Block::default());
        let claim = run
            .verdict
            .as_ref()
            .map_or("the run ended without a verdict", |v| &v.claim);
        block.add_headline(
            (run.class(), run.class().name()),
            &run.info.plan,
            claim,
            OutputDetail::Brief,
        );
        block.print();
        say!("  {faint}{}{faint:#}", run.dir.path().display());
    }
    let more = failing.len().saturating_sub(LISTED_MAX);
    if more > 0 {
        say!("and {more} more that did not pass");
    }
}

/// The verdict of a run, or a placeholder if it ended before it was judged.
fn verdict_or_interrupted(run: &RecordedRun) -> RunVerdict {
    run.verdict.clone().unwrap_or_else(|| RunVerdict {
        class: ResultClass::Interrupted,
        reason: "cut-off".into(),
        claim: "the run ended without a verdict; `tribunal check` can still check its history"
            .into(),
        ..RunVerdict::default()
    })
}

#[cfg(test)]
mod tests {
    use tribunal_results::run::RunDir;

    use super::*;

    #[test]
    fn a_violation_counts_even_if_an_undecided_run_of_a_search_has_its_name() {
        let run = |path, class| RecordedRun {
            dir: RunDir::at(path),
            info: RunInfo::default(),
            verdict: Some(RunVerdict {
                class,
                ..RunVerdict::default()
            }),
        };
        let mut search = SearchSummary::default();
        search.undecided.insert("same".into());
        let runs = vec![
            run("one/same", ResultClass::Insufficient),
            run("two/same", ResultClass::Violation),
        ];
        let classes = Vec::from_iter(
            runs_that_count(runs, &search)
                .iter()
                .map(RecordedRun::class),
        );
        assert_eq!(classes, [ResultClass::Violation]);
    }
}
