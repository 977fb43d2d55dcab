//! `tribunal run`: runs a suite.

use std::collections::BTreeSet;

use anyhow::Context as _;
use tokio::sync::watch;
use tribunal_nemesis::fabric::switch::PrivateNetwork;
use tribunal_results::run::RunInfo;
use tribunal_results::verdict::gap::classify;
use tribunal_results::{ResultClass, RunVerdict};

use super::campaign::{self, SuiteOutcome};
use super::known;
use super::namespaces::{check_namespaces, enter_private_network, permit_views};
use super::output::{self, Failures};
use super::run_args::{RunArgs, RunOutputFormat, attach_round_limit};
use super::trials::EngineSettings;
use super::{CliError, CliResult, exit, github, profile, regression, run_result, select, stop};
use crate::campaign::corpus::Corpus;
use crate::campaign::engine::{Jobs, TrialEngine};
use crate::campaign::fix_verdict::FixVerdict;
use crate::campaign::regression::{FailureStore, is_failure_file, write_source};
use crate::campaign::shard::ShardManifest;
use crate::judge::Diagnosis;
use crate::judge::programs::probe_programs;
use crate::program::pages::map_large_allocations;
use crate::run::status::StatusDisplay;
use crate::run::{
    ControllerRuntimes, LocalMachine, Measuring, RunContext, RunOutcome, execute_with,
};
use crate::suite;
use crate::suite::known::KnownIssue;
use crate::suite::plan::{Plan, Setting};

/// Runs `tribunal run`: loads the suite's plans, tries its saved failures, and then executes the plans.
pub(super) fn run_suite(args: RunArgs) -> CliResult {
    let args = resolve_profile(args)?;
    check_files(&args)?;
    let mut plans = select::load_checked_plans(&args.suite, &args.overrides(), args.deterministic)?;
    let explanations: Vec<String> = plans
        .iter()
        .filter_map(|(_, plan)| explain_auto(plan))
        .collect();
    apply_target_options(&args, &mut plans)?;
    if args.skip_missing {
        plans.retain(|(_, plan)| select::check_installed(plan));
        if plans.is_empty() {
            note!("all runs were skipped; install a system first (see `tribunal doctor`)");
            return Ok(exit::INSUFFICIENT);
        }
    }
    let known = args.known.load_issues()?;
    let (fix_verdicts, stopped) = try_saved_failures(&args, &plans, &known)?;
    if stopped {
        let outcome = SuiteOutcome {
            not_run: plans.len(),
            stopped,
            ..SuiteOutcome::default()
        };
        return report_suite_results(&args, Vec::new(), &fix_verdicts, outcome, None, &known);
    }
    // Plain runs execute in this process; a campaign starts a child process for each.
    if args.dry_run || !args.campaign.needs_child_processes() {
        let code = run_in_process(
            &args,
            plans.into_iter().map(|(_, plan)| plan).collect(),
            &known,
            &fix_verdicts,
        )?;
        if args.dry_run && !explanations.is_empty() {
            say!("{}", explanations.join("\n\n"));
        }
        return Ok(code);
    }
    let options = args.campaign_options(plans);
    let unexpired = known::unexpired_issues(&known);
    if options.total() == Some(0) {
        return campaign::report_empty_shard(options.shard);
    }
    let manifest = prepare_output(&args)?;
    let mut runs = Vec::new();
    let outcome = campaign::run_campaign(&args, &options, &unexpired, &mut runs)?;
    report_suite_results(&args, runs, &fix_verdicts, outcome, manifest, &known)
}

fn check_files(args: &RunArgs) -> Result<(), CliError> {
    for file in args.junit.iter().chain(&args.summary) {
        output::check_not_input(file, args.suite.as_ref())?;
    }
    if is_failure_file(args.suite.as_ref()) {
        return Err(usage!(
            "this is a saved failure; try it with `tribunal replay {}`",
            super::quoted(&args.suite)
        ));
    }
    Ok(())
}

/// With `--profile`, parses the command line again together with the options of that profile.
fn resolve_profile(args: RunArgs) -> Result<RunArgs, CliError> {
    let Some(name) = args.profile else {
        return Ok(args);
    };
    let words = attach_round_limit(std::env::args_os());
    // The first two words are `tribunal run`.
    let given_arguments = words.into_iter().skip(2).collect();
    let mut resolved = profile::apply_profile(&name, given_arguments)?;
    resolved.of_profile = Some(name);
    Ok(resolved)
}

/// Creates the output directory, and writes the manifest if this is a shard. That happens before the runs,
/// so that a killed shard shows as unfinished.
fn prepare_output(args: &RunArgs) -> Result<Option<ShardManifest>, CliError> {
    ensure_writable(args.out_dir())?;
    let manifest = ShardManifest::begin(args.campaign.shard, &args.suite);
    if let Some(manifest) = &manifest {
        manifest.write(args.out_dir())?;
    }
    Ok(manifest)
}

/// Checks whether the saved failures of these plans are fixed. Returns the verdicts, and whether the user has
/// stopped the command.
fn try_saved_failures(
    args: &RunArgs,
    plans: &[(String, Plan)],
    known: &[KnownIssue],
) -> Result<(Vec<FixVerdict>, bool), CliError> {
    // `--seed` asks for one particular run and nothing else; a campaign passes it to its child processes.
    // Of several shards, the first tries all failures.
    let should_try = args.seed.is_none() && args.campaign.shard.is_first();
    let store = FailureStore::of(&args.suite, args.seed_corpus.as_deref()).filter(|_| should_try);
    let selected: Vec<Plan> = plans.iter().map(|(_, plan)| plan.clone()).collect();
    let regressions = regression::load_regressions(store.as_ref(), &selected)?;
    let known = &known::unexpired_issues(known);
    if regressions.is_empty() || args.dry_run {
        return Ok((Vec::new(), false));
    }
    prepare_output(args)?;
    let settings = EngineSettings::new(args.out_dir(), Jobs::for_gates(args.campaign.jobs));
    Ok(settings.run(async |engine| {
        let engine = TrialEngine { known, ..engine };
        regression::verify_all(
            &args.suite,
            args.out_dir(),
            regressions,
            engine,
            args.is_json(),
        )
        .await
    })?)
}

/// Prints the output of --dry-run: the plans as YAML, their Compose projects, and each distinct reason why one
/// cannot run on this machine. Also starts the user's model and rule programs, and fails if one crashes.
fn print_plans(plans: &[Plan]) -> CliResult {
    let mut printed_reasons = BTreeSet::new();
    let mut printed_projects = BTreeSet::new();
    for plan in plans {
        let open_settings = plan.list_open_settings();
        let comment = if open_settings.is_empty() {
            "The settings of this run, with all defaults.".into()
        } else {
            format!(
                "The baseline may still change these settings: {}.",
                open_settings.join(", ")
            )
        };
        let mut shown = plan.clone();
        shown.allow_for_unknown_timers();
        let yaml =
            suite::plan_to_yaml_with(&shown, &comment).context("cannot write the plan as YAML")?;
        say!("# {}\n{yaml}", plan.name);
        // The project is printed as comments, so that the output remains YAML.
        if let Some(project) = suite::compose::describe(plan)
            && printed_projects.insert(project.clone())
        {
            say!("# {}\n", project.replace('\n', "\n# "));
        }
        let ready = plan.check_target().and_then(|()| check_namespaces(plan));
        let ready = ready.and_then(|()| plan.reported_versions());
        if let Err(reason) = ready
            && printed_reasons.insert(reason.to_string())
        {
            note!("{} cannot run on this machine: {reason}", plan.name);
        }
    }
    let workloads: Vec<_> = plans.iter().filter_map(Plan::custom_options).collect();
    probe_programs(&workloads).map_err(CliError::usage)?;
    Ok(exit::PASS)
}

/// Inserts the plans of the corpus's failing runs at the front of `plans`, and removes their duplicates from
/// the rest. Returns the inserted plans.
fn prepend_stored_plans(
    args: &RunArgs,
    corpus: Option<&Corpus>,
    plans: &mut Vec<Plan>,
) -> anyhow::Result<Vec<Plan>> {
    let mut stored = match corpus {
        Some(corpus) => corpus.like(plans)?,
        None => Vec::new(),
    };
    if args.without_bug {
        stored.iter_mut().for_each(remove_bug);
    }
    plans.retain(|plan| {
        // The corpus stores a plan as it was executed, with the settings that a run derives.
        let mut derived = plan.clone();
        derived.derive_settings();
        derived.allow_for_unknown_timers();
        !stored.contains(plan) && !stored.contains(&derived)
    });
    plans.splice(0..0, stored.clone());
    Ok(stored)
}

/// Executes this shard's plans one after another in this process, the corpus's failing runs first, and reports
/// them along with `fix_verdicts`, the verdicts on the saved failures. With --dry-run, only prints the plans.
fn run_in_process(
    args: &RunArgs,
    mut plans: Vec<Plan>,
    known: &[KnownIssue],
    fix_verdicts: &[FixVerdict],
) -> CliResult {
    let corpus = args.seed_corpus.as_deref().map(Corpus::at).transpose();
    let corpus = corpus.map_err(CliError::usage)?;
    let stored =
        prepend_stored_plans(args, corpus.as_ref(), &mut plans).map_err(CliError::usage)?;
    let plans: Vec<Plan> = args.campaign.shard.of(plans.into_iter()).collect();
    if plans.is_empty() {
        return campaign::report_empty_shard(args.campaign.shard);
    }
    if args.dry_run {
        return print_plans(&plans);
    }
    let manifest = prepare_output(args)?;
    for plan in &plans {
        crate::cluster::unpack_images(&plan.container_images());
    }
    // Enter the new network namespace before any other thread starts, since existing threads would
    // stay in the old one.
    let private_network = enter_private_network(&plans, &stored);
    permit_views(&plans)?;
    crate::run::logging::start();
    check_open_files(&plans)?;
    map_large_allocations();
    let ControllerRuntimes { fabric, scheduler } = ControllerRuntimes::start()?;
    // Handle signals on the network fabric's thread, since the thread that schedules operations may
    // be busy.
    let stop = {
        let _entered = fabric.enter();
        stop::watch_stop_signals(
            "healing faults, stopping nodes, checking the history (press Ctrl-C again to quit at once)",
        )
        .context("cannot listen for signals")?
    };
    let mut runs = Vec::with_capacity(plans.len());
    let context = SuiteContext {
        fabric: fabric.handle(),
        stop: &stop,
        private: private_network,
        corpus: corpus.as_ref(),
        stored: &stored,
    };
    let result = scheduler.block_on(execute_plans(args, &plans, context, &mut runs));
    let outcome = SuiteOutcome {
        not_run: plans.len() - runs.len(),
        stopped: *stop.borrow(),
        failed: result.err(),
        ..SuiteOutcome::default()
    };
    report_suite_results(args, runs, fix_verdicts, outcome, manifest, known)
}

/// Prints the totals, writes the requested files, and returns the exit code.
fn report_suite_results(
    args: &RunArgs,
    mut runs: Vec<RunOutcome>,
    fix_verdicts: &[FixVerdict],
    outcome: SuiteOutcome,
    manifest: Option<ShardManifest>,
    issues: &[KnownIssue],
) -> CliResult {
    if args.format == RunOutputFormat::Human {
        print_totals(&runs, fix_verdicts, outcome.not_run);
    }
    let dirs = runs.iter().map(|run| &run.dir);
    let assertions_met = output::print_assertions(dirs, args.format == RunOutputFormat::Human);
    let pairs = runs.iter_mut().map(|run| (&run.info, &mut run.verdict));
    let (infos, mut verdicts): (Vec<_>, Vec<_>) = pairs.unzip();
    known::mark_known_violations(issues, &infos, &mut verdicts, args.is_json());
    // `report merge` must not pass a shard that has left a saved failure undecided.
    let has_undecided_failure = fix_verdicts
        .iter()
        .any(|verdict| verdict.class() == ResultClass::Insufficient);
    let has_ended = !outcome.stopped && !has_undecided_failure;
    // Even after an error, the results of the finished runs are reported and count.
    let written = write_combined_reports(args, &runs, fix_verdicts).and_then(|()| match manifest {
        Some(manifest) if has_ended => ShardManifest {
            ended: true,
            ..manifest
        }
        .write(args.out_dir()),
        _ => Ok(()),
    });
    let error = outcome.failed.or(written.err());
    let mut classes = known::effective_classes(runs.iter().map(|run| &run.verdict));
    classes.extend(outcome.classes);
    classes.extend(fix_verdicts.iter().map(FixVerdict::class));
    if outcome.not_run > 0 && outcome.stopped {
        classes.push(ResultClass::Interrupted);
    }
    if error.is_some() {
        classes.push(ResultClass::HarnessError);
    }
    let mut gaps = outcome.gaps;
    if args.require_assertions && !assertions_met {
        gaps.push(output::unmet_option("--require-assertions"));
    }
    let code = if classes.is_empty() {
        exit::INSUFFICIENT
    } else {
        let (class, _) = classify(classes, &gaps);
        class.exit_code()
    };
    error.map_or(Ok(code), |error| Err(CliError::new(code, error)))
}

/// Prints the summary of a suite's runs, and the saved failures that have not passed.
fn print_totals(runs: &[RunOutcome], fix_verdicts: &[FixVerdict], not_run: usize) {
    if runs.len() > 1 {
        Failures::from_runs(runs).print_groups();
    }
    output::print_cap_table(runs);
    output::print_suite_totals(runs, not_run);
    for verdict in fix_verdicts {
        if verdict.class() != ResultClass::Pass {
            say!("saved failure {}: {}", verdict.name(), verdict.label());
        }
    }
}

struct SuiteContext<'a> {
    fabric: &'a tokio::runtime::Handle,
    stop: &'a watch::Receiver<bool>,
    private: Result<PrivateNetwork, String>,
    corpus: Option<&'a Corpus>,
    /// The plans from the corpus, which are repeated as they are.
    stored: &'a [Plan],
}

/// Executes and prints the plans in order, and appends their outcomes to `runs`, which keeps them even after an
/// error. Stores the runs with a violation in the corpus, if there is one.
async fn execute_plans(
    args: &RunArgs,
    plans: &[Plan],
    context: SuiteContext<'_>,
    runs: &mut Vec<RunOutcome>,
) -> anyhow::Result<()> {
    // The plans whose nodes no client could reach.
    let mut unreachable: Vec<&Plan> = Vec::new();
    for plan in plans {
        if *context.stop.borrow() {
            break;
        }
        if let Some(first) = unreachable.iter().find(|earlier| earlier.starts_like(plan)) {
            note!(
                "{}: not run, since it starts like {}",
                plan.name,
                first.name
            );
            continue;
        }
        let mut executed = plan.clone();
        let finished = execute_plan(args, &mut executed, &context).await?;
        if Diagnosis::of(&finished.verdict) == Some(Diagnosis::WrongAddress) {
            unreachable.push(plan);
        }
        report_run(args, &finished)?;
        if let Some(corpus) = context.corpus
            && finished.verdict.class == ResultClass::Violation
        {
            corpus.keep(&executed, &finished.verdict)?;
        }
        // With --fail-fast, an expected anomaly freezes the nodes but does not end the suite.
        let ends_suite = finished.frozen && finished.verdict.class != ResultClass::Pass;
        runs.push(finished);
        if ends_suite {
            break;
        }
    }
    Ok(())
}

/// Executes one plan, with its header and its progress. Leaves the derived settings in `plan`.
async fn execute_plan(
    args: &RunArgs,
    plan: &mut Plan,
    suite: &SuiteContext<'_>,
) -> anyhow::Result<RunOutcome> {
    let context = RunContext {
        out: args.out.out.clone(),
        command: std::env::args().collect(),
        reproduce: args.reproduce_command(plan),
        profile: args.of_profile.clone(),
        stop: suite.stop.clone(),
        fail_fast: args.fail_fast,
        fabric: suite.fabric.clone(),
        private: suite.private.clone(),
    };
    let mut status = StatusDisplay::new(&plan.name, args.quiet);
    status.warning_file.clone_from(&args.warning_file);
    let is_human = args.format == RunOutputFormat::Human;
    if is_human {
        github::begin_group(&plan.name);
    }
    if !args.quiet && is_human {
        print_run_header(plan);
    }
    let measuring = if suite.stored.contains(plan) {
        Measuring::StoredPlan
    } else if args.only_baseline {
        restore_origin(args, plan);
        Measuring::OnlyBaseline
    } else {
        Measuring::OpenSettings
    };
    let finished = execute_with(&LocalMachine, plan, measuring, &context, &status).await;
    drop(status);
    if is_human {
        github::end_group();
    }
    finished
}

fn report_run(args: &RunArgs, finished: &RunOutcome) -> anyhow::Result<()> {
    if finished.verdict.class == ResultClass::Violation {
        write_source(finished.dir.path(), &args.suite);
    }
    match args.format {
        RunOutputFormat::Human => run_result::print_run(finished, args.output_detail()),
        RunOutputFormat::Json => output::print_json(finished)?,
    }
    Ok(())
}

/// Restores what was lost when a search passed its baseline to this process as a file: that the fabric is still
/// open, and at which line the user's suite defines each operation. Both arrive as command-line options.
fn restore_origin(args: &RunArgs, plan: &mut Plan) {
    if args.choose_fabric {
        plan.origin.stated.remove(&Setting::Fabric);
    }
    plan.origin.operation_lines = args
        .operation_line
        .iter()
        .filter_map(|argument| argument.split_once('='))
        .map(|(operation, line)| (operation.into(), line.into()))
        .collect();
}

fn print_run_header(plan: &Plan) {
    let faint = output::FAINT;
    let bug = plan
        .target
        .bug
        .as_ref()
        .map(|bug| format!(" with bug {bug}"))
        .unwrap_or_default();
    let faults = plan.nemesis.listed_kinds();
    let faults = if faults.is_empty() {
        "no faults".into()
    } else {
        faults.join(", ")
    };
    say!(
        "{faint}{}  seed {}: {}{bug}, {}, workload {}, {faults}, {}{faint:#}",
        plan.name,
        plan.seed,
        plan.target.target,
        tribunal_results::report::text::counted(plan.nodes as u64, "node"),
        plan.workload.workload,
        plan.time,
    );
}

/// The choices of `auto` as comments, so that the output remains YAML.
fn explain_auto(plan: &Plan) -> Option<String> {
    let lines = plan
        .origin
        .auto_explanation
        .as_ref()?
        .replace('\n', "\n#   ");
    Some(format!("# `auto` in {}:\n#   {lines}", plan.name))
}

fn apply_target_options(args: &RunArgs, plans: &mut [(String, Plan)]) -> Result<(), CliError> {
    for (_, plan) in plans.iter_mut().filter(|_| args.without_bug) {
        remove_bug(plan);
    }
    for binary in &args.binary {
        select::apply_binary_option(plans, binary)?;
    }
    Ok(())
}

fn remove_bug(plan: &mut Plan) {
    plan.target.bug = None;
    plan.expect.clear();
}

/// Checks before anything starts that results can be written.
pub(super) fn ensure_writable(out: &std::path::Path) -> Result<(), CliError> {
    std::fs::create_dir_all(out)
        .and_then(|()| tempfile::tempfile_in(out))
        .map(drop)
        .with_context(|| {
            format!(
                "cannot write to {}; choose another directory with --out",
                out.display()
            )
        })
        .map_err(CliError::usage)
}

fn write_combined_reports(
    args: &RunArgs,
    runs: &[RunOutcome],
    saved: &[FixVerdict],
) -> anyhow::Result<()> {
    let saved = Vec::from_iter(saved.iter().map(|it| it.to_result(&args.suite)));
    let mut runs: Vec<(&RunInfo, &RunVerdict)> =
        runs.iter().map(|run| (&run.info, &run.verdict)).collect();
    runs.extend(saved.iter().map(|(info, verdict)| (info, verdict)));
    output::write_summaries(args.junit.as_deref(), args.summary.as_deref(), &runs)?;
    match args.format {
        RunOutputFormat::Human => github::report_runs(&runs),
        // With JSON output, the calling program (such as a campaign) reports the results to GitHub
        // itself.
        RunOutputFormat::Json => Ok(()),
    }
}

/// Raises the limit of open files as far as allowed, and checks that it suffices.
fn check_open_files(plans: &[Plan]) -> Result<(), CliError> {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else {
        return Ok(());
    };
    if soft < hard
        && let Err(e) = setrlimit(Resource::RLIMIT_NOFILE, hard, hard)
    {
        tracing::warn!("cannot raise the limit of open files: {e}");
    }
    let Some(plan) = plans.iter().max_by_key(|plan| estimate_open_files(plan)) else {
        return Ok(());
    };
    let need = estimate_open_files(plan);
    if need <= hard {
        return Ok(());
    }
    Err(usage!(
        "{} needs about {need} open files for its {} nodes and {} clients, but at most {hard} are \
         allowed; raise the limit with `ulimit -n {need}`, or use fewer nodes or clients",
        plan.name,
        plan.nodes,
        plan.clients,
    ))
}

/// Estimates how many file descriptors a run needs: one per listener, one for each end of a
/// connection, and three per client.
fn estimate_open_files(plan: &Plan) -> u64 {
    let (nodes, clients) = (plan.nodes as u64, plan.count_all_clients() as u64);
    nodes * nodes + 2 * nodes * nodes.saturating_sub(1) + 3 * clients + 64
}
