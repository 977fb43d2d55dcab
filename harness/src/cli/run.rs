//! `tribunal run`: runs a suite.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use tokio::sync::watch;
use tribunal_nemesis::fabric::FabricKind;
use tribunal_nemesis::fabric::switch::{self, PrivateNetwork};
use tribunal_results::options::HumanDuration;
use tribunal_results::run::RunInfo;
use tribunal_results::{ResultClass, RunVerdict};

use super::campaign::{self, CampaignArgs};
use super::known::{self, KnownIssuesArgs};
use super::output::{self, Failures, OutputDetail};
use super::select::{self, DEFAULT_SUITE};
use super::{CliError, CliResult, OutputArgs, exit, github, profile, quoted, stop};
use crate::campaign::CampaignOptions;
use crate::campaign::corpus::Corpus;
use crate::campaign::shard::ShardManifest;
use crate::program::terminal;
use crate::run::status::StatusDisplay;
use crate::run::{ControllerRuntimes, RunContext, RunOutcome, execute};
use crate::suite::known::KnownIssue;
use crate::suite::plan::Plan;
use crate::suite::{self, Overrides};

#[derive(Debug, Default, Args)]
#[command(after_help = "\
Examples:
  tribunal run                              run the demo
  tribunal run planted --only double-grant  run one test of a suite
  tribunal run lock --seed 7 --time 30s     use another seed, and run for longer
  tribunal run my-suite.yaml --dry-run      validate the suite and print its plans
  tribunal run my-suite.yaml --claim 1%     repeat until the failure rate is known to be below 1 %
  tribunal run my-suite.yaml --for 20m --jobs 4 --until-fail
                                            search for a failure, with 4 parallel runs

Each run prints the path of its report and the command that repeats it. `tribunal --help` lists
the exit codes.")]
pub(super) struct RunArgs {
    /// Suite to run: a YAML file, a built-in suite (see `tribunal list suites`), or `all`
    #[arg(default_value = DEFAULT_SUITE)]
    suite: String,
    /// Run only the test with this name; if there is none, every test whose name contains it (* is
    /// a wildcard). Several names are separated by commas, or each has its own --only
    #[arg(long, value_name = "NAME")]
    only: Vec<String>,
    /// Seed for all random choices [default: derived from the name of each run]
    #[arg(long)]
    pub(super) seed: Option<u64>,
    /// Duration of the workload in each run, such as 30s
    #[arg(long, visible_alias = "duration", value_parser = HumanDuration::parse)]
    time: Option<HumanDuration>,
    /// Number of nodes
    #[arg(long)]
    nodes: Option<usize>,
    /// Number of concurrent clients
    #[arg(long)]
    clients: Option<usize>,
    /// Operations per second, over all clients
    #[arg(long)]
    rate: Option<f64>,
    /// Read options from a profile of the nearest .tribunal.yaml; the command line has precedence
    /// (see `tribunal config show --resolved`)
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// The profile to record, whose options are given already: what a campaign tells its runs
    #[arg(long, hide = true, value_name = "NAME")]
    of_profile: Option<String>,
    /// Run in an emulated machine (QEMU) in which the same seed gives the same history, byte for byte
    #[arg(long)]
    deterministic: bool,
    #[command(flatten)]
    pub(super) campaign: CampaignArgs,
    #[command(flatten)]
    out: OutputArgs,
    /// Directory of failing runs: repeat those of this suite first, and add new failures
    #[arg(long, value_name = "DIR", conflicts_with_all = campaign::OPTIONS)]
    seed_corpus: Option<PathBuf>,
    #[command(flatten)]
    known: KnownIssuesArgs,
    /// Freeze all nodes (SIGSTOP) at the first anomaly, even an expected one; on a terminal, they
    /// stay frozen for inspection until Ctrl-C. After a violation, start no further run
    #[arg(long)]
    fail_fast: bool,
    /// Disable planted bugs; any anomaly is then a failure
    #[arg(long)]
    without_bug: bool,
    /// Run another version of an installed system: its program, such as `nats=./nats-server`, or its
    /// directory, for `mariadb`, `postgres` and `zookeeper`. Two, as in `nats=./old,./new`, are the
    /// versions between which the fault `upgrade` changes nodes
    #[arg(long, value_name = "TARGET=PATH")]
    binary: Vec<String>,
    /// Skip runs whose system is not installed
    #[arg(long)]
    skip_missing: bool,
    /// Validate the suite and print its plans, but run nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Fail as insufficient unless all runs together show that each `sometimes` and `reachable` in the
    /// system is met, and each `always` evaluated
    #[arg(long)]
    require_assertions: bool,
    /// Print results only
    #[arg(long, short)]
    pub(super) quiet: bool,
    /// Print evidence and time of failing runs, too, and each failure in full
    #[arg(long, short, conflicts_with = "quiet")]
    verbose: bool,
    /// Output format
    #[arg(long, value_enum, default_value = "human")]
    format: RunOutputFormat,
    /// Write the results of all runs to this file as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Write the results of all runs to this file as Markdown
    #[arg(long, value_name = "FILE")]
    summary: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
enum RunOutputFormat {
    /// Text
    #[default]
    Human,
    /// One JSON object per run
    Json,
}

impl RunArgs {
    /// The arguments of `tribunal` without a command.
    pub(super) fn demo() -> Self {
        let out = OutputArgs {
            out: std::env::var_os("TRIBUNAL_OUT")
                .map_or_else(|| PathBuf::from("results/runs"), PathBuf::from),
        };
        Self::of(DEFAULT_SUITE.into(), out)
    }

    /// Runs a suite without further options.
    pub(super) fn of(suite: String, out: OutputArgs) -> Self {
        Self {
            suite,
            out,
            ..Self::default()
        }
    }

    fn overrides(&self) -> Overrides {
        Overrides {
            seed: self.seed,
            time: self.time,
            only: select::only(&self.only),
            nodes: self.nodes,
            clients: self.clients,
            rate: self.rate,
        }
    }

    fn reproduce(&self, plan: &Plan) -> String {
        // The program as it was called, since it may not be in PATH.
        let program = std::env::args().next().unwrap_or_else(|| "tribunal".into());
        let mut command = vec![
            quoted(&program),
            "run".into(),
            quoted(select::suite_of(plan, &self.suite)),
        ];
        command.push(format!(
            "--only {} --seed {}",
            quoted(&plan.name),
            plan.seed
        ));
        command.extend(self.otherwise().iter().map(|word| quoted(word)));
        command.join(" ")
    }

    /// The arguments besides the seed that change a plan.
    fn otherwise(&self) -> Vec<String> {
        let mut words: Vec<String> = Vec::new();
        words.extend(self.without_bug.then(|| "--without-bug".into()));
        words.extend(self.deterministic.then(|| "--deterministic".into()));
        let binaries = self.binary.iter();
        words.extend(binaries.flat_map(|binary| ["--binary".into(), binary.clone()]));
        let mut add = |flag: &str, value: Option<String>| {
            words.extend(
                value
                    .into_iter()
                    .flat_map(|value| [format!("--{flag}"), value]),
            );
        };
        add("time", self.time.map(|time| time.to_string()));
        add("nodes", self.nodes.map(|nodes| nodes.to_string()));
        add("clients", self.clients.map(|clients| clients.to_string()));
        add("rate", self.rate.map(|rate| rate.to_string()));
        words
    }

    /// The options of a campaign, with the arguments for each of its runs.
    pub(super) fn ask(&self, plans: Vec<(String, Plan)>) -> CampaignOptions {
        let mut arguments: Vec<OsString> = self.otherwise().into_iter().map(Into::into).collect();
        arguments.extend(self.fail_fast.then(|| "--fail-fast".into()));
        let profile = self.of_profile.iter();
        arguments.extend(profile.map(|name| format!("--of-profile={name}").into()));
        self.campaign.ask(plans, arguments, self)
    }

    pub(super) fn out(&self) -> &std::path::Path {
        &self.out.out
    }

    pub(super) fn in_json(&self) -> bool {
        self.format == RunOutputFormat::Json
    }

    pub(super) const fn detail(&self) -> OutputDetail {
        match self.verbose {
            true => OutputDetail::Full,
            false => OutputDetail::Brief,
        }
    }
}

pub(super) fn run(mut args: RunArgs) -> CliResult {
    if let Some(name) = args.profile.take() {
        args = profile::apply(&name, std::env::args_os().skip(2).collect())?;
        args.of_profile = Some(name);
    }
    for file in args.junit.iter().chain(&args.summary) {
        output::check_not_input(file, args.suite.as_ref())?;
    }
    let mut named = load(&args)?;
    if args.skip_missing {
        named.retain(|(_, plan)| select::is_here(plan));
        if named.is_empty() {
            note!("nothing is left to run: install a system first (see `tribunal doctor`)");
            return Ok(exit::INSUFFICIENT);
        }
    }
    let known = args.known.read()?;
    if args.dry_run || !args.campaign.needs_processes() {
        return run_in_process(
            &args,
            named.into_iter().map(|(_, plan)| plan).collect(),
            &known,
        );
    }
    let mut ask = args.ask(named);
    ask.known = known::unexpired(&known);
    if ask.total() == Some(0) {
        return campaign::nothing(ask.shard);
    }
    writable(&args.out.out)?;
    let part = ShardManifest::begin(ask.shard, &args.suite);
    part.iter().try_for_each(|part| part.write(args.out()))?;
    let mut runs = Vec::new();
    let ended = campaign::run(&args, &ask, &mut runs)?;
    conclude(&args, runs, ended, part, &known)
}

/// Prints the plans, and once each why some of them cannot run on this machine.
fn show_plans(plans: &[Plan]) -> CliResult {
    let mut reasons = BTreeSet::new();
    for plan in plans {
        let yaml = suite::plan_to_yaml(plan).context("cannot write the plan as YAML")?;
        say!("# {}\n{yaml}", plan.name);
        let ready = plan.check_target().and_then(|()| plan.versions_told());
        if let Err(why) = ready
            && reasons.insert(why.to_string())
        {
            note!("{} cannot run on this machine: {why}", plan.name);
        }
    }
    Ok(exit::PASS)
}

#[derive(Default)]
pub(super) struct SuiteOutcome {
    pub(super) not_run: usize,
    pub(super) stopped: bool,
    pub(super) failed: Option<anyhow::Error>,
    /// Results besides those of the runs.
    pub(super) classes: Vec<ResultClass>,
}

fn run_in_process(args: &RunArgs, mut plans: Vec<Plan>, known: &[KnownIssue]) -> CliResult {
    let corpus = args.seed_corpus.as_deref().map(Corpus::at).transpose();
    let corpus = corpus.map_err(CliError::usage)?;
    if let Some(corpus) = &corpus {
        let mut kept = corpus.like(&plans).map_err(CliError::usage)?;
        kept.iter_mut()
            .filter(|_| args.without_bug)
            .for_each(without_bug);
        plans.retain(|plan| !kept.contains(plan));
        plans.splice(0..0, kept);
    }
    let plans: Vec<Plan> = args.campaign.shard.of(plans.into_iter()).collect();
    if plans.is_empty() {
        return campaign::nothing(args.campaign.shard);
    }
    if args.dry_run {
        return show_plans(&plans);
    }
    writable(&args.out.out)?;
    let part = ShardManifest::begin(args.campaign.shard, &args.suite);
    part.iter().try_for_each(|part| part.write(args.out()))?;
    #[cfg(target_os = "linux")]
    for plan in &plans {
        crate::run::cluster::unpack_images(&plan.images());
    }
    // Before other threads start, since they would stay in the old network.
    let private = enter_private_network(&plans);
    crate::run::logging::start();
    check_open_files(&plans)?;
    let ControllerRuntimes { fabric, scheduler } = ControllerRuntimes::start()?;
    // The thread of the fabric handles signals, since the scheduler may be busy.
    let stop = {
        let _entered = fabric.enter();
        stop::on_signal(
            "healing faults, stopping nodes, checking the history (press Ctrl-C again to quit at once)",
        )
        .context("cannot listen for signals")?
    };
    let mut runs = Vec::with_capacity(plans.len());
    let around = SuiteContext {
        fabric: fabric.handle(),
        stop: &stop,
        private,
        corpus: corpus.as_ref(),
    };
    let played = scheduler.block_on(run_all(args, &plans, around, &mut runs));
    let ended = SuiteOutcome {
        not_run: plans.len() - runs.len(),
        stopped: *stop.borrow(),
        failed: played.err(),
        classes: Vec::new(),
    };
    conclude(args, runs, ended, part, known)
}

/// Prints the totals, writes the requested files, and returns the exit code.
fn conclude(
    args: &RunArgs,
    mut runs: Vec<RunOutcome>,
    ended: SuiteOutcome,
    part: Option<ShardManifest>,
    issues: &[KnownIssue],
) -> CliResult {
    if args.format == RunOutputFormat::Human {
        if runs.len() > 1 {
            Failures::of(&runs).print();
        }
        output::print_parted(&runs);
        output::print_totals(&runs, ended.not_run);
    }
    let dirs = runs.iter().map(|run| &run.dir);
    let is_asserted = output::print_assertions(dirs, args.format == RunOutputFormat::Human);
    let pairs = runs.iter_mut().map(|run| (&run.info, &mut run.verdict));
    let (infos, mut verdicts): (Vec<_>, Vec<_>) = pairs.unzip();
    known::mark(issues, &infos, &mut verdicts, args.in_json());
    // If something failed, the results of the other runs are still reported and count.
    let written = write_combined(args, &runs).and_then(|()| match part {
        Some(part) if !ended.stopped => ShardManifest {
            ended: true,
            ..part
        }
        .write(args.out()),
        _ => Ok(()),
    });
    let failed = ended.failed.or(written.err());
    let mut classes = known::counted(runs.iter().map(|run| &run.verdict));
    classes.extend(ended.classes);
    classes.extend((ended.not_run > 0 && ended.stopped).then_some(ResultClass::Interrupted));
    classes.extend((args.require_assertions && !is_asserted).then_some(ResultClass::Insufficient));
    classes.extend(failed.as_ref().map(|_| ResultClass::HarnessError));
    let code = ResultClass::combine(classes).map_or(exit::INSUFFICIENT, ResultClass::exit_code);
    failed.map_or(Ok(code), |error| Err(CliError::new(code, error)))
}

struct SuiteContext<'a> {
    fabric: &'a tokio::runtime::Handle,
    stop: &'a watch::Receiver<bool>,
    private: Result<PrivateNetwork, String>,
    corpus: Option<&'a Corpus>,
}

/// Moves this process to its own network if a plan needs a switch.
fn enter_private_network(plans: &[Plan]) -> Result<PrivateNetwork, String> {
    if !plans.iter().any(|plan| plan.fabric == FabricKind::Switch) {
        return Err("the process was started without a network switch".into());
    }
    switch::enter().map_err(|refusal| refusal.to_string())
}

async fn run_all(
    args: &RunArgs,
    plans: &[Plan],
    around: SuiteContext<'_>,
    runs: &mut Vec<RunOutcome>,
) -> anyhow::Result<()> {
    let SuiteContext {
        fabric,
        stop,
        private,
        corpus,
    } = around;
    for plan in plans {
        if *stop.borrow() {
            break;
        }
        let circumstances = RunContext {
            out: args.out.out.clone(),
            command: std::env::args().collect(),
            reproduce: args.reproduce(plan),
            profile: args.of_profile.clone(),
            stop: stop.clone(),
            fail_fast: args.fail_fast,
            fabric: fabric.clone(),
            private: private.clone(),
        };
        let status = StatusDisplay::new(&plan.name, args.quiet);
        let talks = args.format == RunOutputFormat::Human;
        if talks {
            github::begin_group(&plan.name);
        }
        if !args.quiet && talks {
            announce(plan);
        }
        let finished = execute(plan, &circumstances, &status).await;
        drop(status);
        if talks {
            github::end_group();
        }
        let finished = finished?;
        match args.format {
            RunOutputFormat::Human => output::print_run(&finished, args.detail()),
            RunOutputFormat::Json => print_json(&finished)?,
        }
        if let (Some(corpus), ResultClass::Violation) = (corpus, finished.verdict.class) {
            corpus.keep(plan, &finished.verdict)?;
        }
        let failed = finished.frozen && finished.verdict.class != ResultClass::Pass;
        runs.push(finished);
        if failed {
            break;
        }
    }
    Ok(())
}

fn announce(plan: &Plan) {
    let faint = output::FAINT;
    let bug = plan
        .target
        .bug
        .as_ref()
        .map(|bug| format!(" with bug {bug}"))
        .unwrap_or_default();
    let faults: Vec<&str> = plan.nemesis.kinds().collect();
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

fn load(args: &RunArgs) -> Result<Vec<(String, Plan)>, CliError> {
    let mut plans = select::plans(&args.suite, &args.overrides())?;
    for (_, plan) in plans.iter_mut().filter(|_| args.without_bug) {
        without_bug(plan);
    }
    for (_, plan) in plans.iter_mut().filter(|_| args.deterministic) {
        plan.deterministic.get_or_insert_default();
    }
    for binary in &args.binary {
        select::with_binary(&mut plans, binary)?;
    }
    Ok(plans)
}

fn without_bug(plan: &mut Plan) {
    plan.target.bug = None;
    plan.expect.clear();
}

/// Checks before anything starts that results can be written.
pub(super) fn writable(out: &std::path::Path) -> Result<(), CliError> {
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

pub(super) fn print_json(run: &RunOutcome) -> anyhow::Result<()> {
    let object = serde_json::json!({
        "run": run.info,
        "verdict": run.verdict,
        "directory": run.dir.path(),
        "report": run.dir.report(),
    });
    terminal::unmasked_results(format_args!("{object}\n"));
    Ok(())
}

fn write_combined(args: &RunArgs, runs: &[RunOutcome]) -> anyhow::Result<()> {
    let runs: Vec<(&RunInfo, &RunVerdict)> =
        runs.iter().map(|run| (&run.info, &run.verdict)).collect();
    output::write_summaries(args.junit.as_deref(), args.summary.as_deref(), &runs)?;
    match args.format {
        RunOutputFormat::Human => github::conclude(&runs),
        // The program that reads the JSON reports the results itself.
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
    let Some(plan) = plans.iter().max_by_key(|plan| files_of(plan)) else {
        return Ok(());
    };
    let need = files_of(plan);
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

/// Estimates the open files of a run: listeners, both ends of connections, three per client.
fn files_of(plan: &Plan) -> u64 {
    let (nodes, clients) = (plan.nodes as u64, plan.clients as u64);
    nodes * nodes + 2 * nodes * nodes.saturating_sub(1) + 3 * clients + 64
}
