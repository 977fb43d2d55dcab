//! `tribunal replay`: repeats a recorded run, and counts how often it fails.

use std::io::{IsTerminal as _, stdin, stdout};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use nix::sys::termios::{self, SetArg, Termios};
use terminal_size::{Height, Width, terminal_size};
use tribunal_results::options::HumanDuration;
use tribunal_results::report::text::{clip, count, counted, instant, visible};
use tribunal_results::run::RunDir;
use tribunal_results::verdict::gap::{Gap, GapKind, classify};
use tribunal_results::{Nanos, ResultClass};
use tribunal_targets::custom::command::settings::VariedSettings;

use super::check::read_recorded_plan;
use super::result_format::{ReplayJson, ResultFormat};
use super::trials::EngineSettings;
use super::{CliError, CliResult, exit, futures, output, regression, run, stop};
use crate::campaign::engine::{
    Jobs, TrialOutcome, TrialResult, TrialTally, processor_count, write_plan,
};
use crate::campaign::regression::{FailureStore, is_failure_file, read_source};
use crate::campaign::replay::ReplayCase;
use crate::campaign::shrink::format_rate;
use crate::program::clock::nanos;
use crate::program::suspension::ActiveClock;
use crate::program::temporary::{SHARED, TemporaryName, TemporaryPath};
use crate::run::deterministic::{
    DeterministicReplay, HistoryComparison, InspectionSession, collect_shell_tools,
    compare_histories, was_interrupted,
};
use crate::run::status::StatusDisplay;
use crate::suite;
use crate::suite::plan::Plan;

/// The name of the replay's suite file, in the run directory.
const FILE: &str = "replay.yaml";
/// The default number of trials.
const DEFAULT_TRIALS: u64 = 10;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tribunal replay suite.failures/NAME.failure.yaml       decide whether its bug is fixed
  tribunal replay results/runs/planted/latest            replay ten times
  tribunal replay results/runs/planted/latest --until-fail 50
                                                         replay until it fails, at most 50 times
  tribunal replay results/runs/planted/latest --until contradiction --with gdb,curl
                                                         inspect a deterministic run
  tribunal replay results/runs/planted/latest --when
                                         find when its failure became inevitable

A saved failure is tried against its suite as it is now, until it STILL FAILS, FAILS DIFFERENTLY
(both exit code 1), is FIXED (0) or remains UNDECIDED (3). A run is repeated as it was recorded.

The same faults are injected at the same times into the same nodes and links, and clients send the
same operations. A fault that waited for an event waits for it again. Timing still varies, so the
result is a failure rate. Each trial ends at its first violation, and has its own run directory
inside that of the run. replay.yaml, also written there, is a suite for `tribunal run`.

A deterministic run (`tribunal run --deterministic`) is replayed once, and its history must be
identical, byte for byte. With --until, it stops at an instant, and you can inspect the nodes: their
files, sockets and processes. With --times or --until-fail, it is tried as any other run, each time
with another seed.

Exit codes: 0 it never failed · 1 it failed again · 2 or 3 the trials were undecided · 70 trials had
no verdict, or the replay of a deterministic run was not identical · 130 interrupted.")]
pub(super) struct ReplayArgs {
    /// Run directory, or saved failure
    run: PathBuf,
    /// Number of trials [default: 10; a deterministic run is replayed once]
    #[arg(long, visible_alias = "repeat", value_parser = clap::value_parser!(u64).range(1..=10_000))]
    times: Option<u64>,
    /// Replay until it fails again, at most N times (20 without N)
    #[arg(long, value_name = "N", conflicts_with = "times", num_args = 0..=1, default_missing_value = "20",
          value_parser = clap::value_parser!(u64).range(1..=10_000))]
    until_fail: Option<u64>,
    /// Replay a deterministic run until TIME (such as 4.36s, or `contradiction` for its first
    /// anomaly), then stop all processes and open a shell in the machine
    #[arg(long, value_name = "TIME", value_parser = StopInstant::parse, conflicts_with_all = ["times", "until_fail"])]
    until: Option<StopInstant>,
    /// Find when the failure of a deterministic run became inevitable: fork the run with other
    /// seeds at several instants, and count the failures
    #[arg(long, conflicts_with_all = ["times", "until_fail", "until"])]
    when: bool,
    /// Additional programs for the shell of --until: names, or paths of files and directories
    #[arg(
        long,
        value_name = "PROGRAMS",
        value_delimiter = ',',
        requires = "until"
    )]
    with: Vec<String>,
    /// Number of parallel trials [default: one per processor; for a saved failure, at most as many as
    /// measured its rate]
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    /// Output directory for the trials [default: `replays` in the run directory, which other commands
    /// ignore]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Format of the result
    #[arg(long, value_enum, default_value_t, conflicts_with_all = ["until", "when"])]
    format: ResultFormat,
}

/// Runs trials of the saved failure in `args.run` to decide whether its bug is fixed, and stores the seed and
/// the verdict in `result`. Unlike `tribunal run`, it does not let known issues excuse a failing trial.
fn verify_saved_failure(args: &ReplayArgs, result: &mut ReplayJson) -> CliResult {
    if args.times.is_some() || args.until_fail.is_some() || args.until.is_some() || args.when {
        return Err(usage!(
            "a saved failure takes only --jobs and --out: its rate decides the number of trials"
        ));
    }
    let (suite, failure) = FailureStore::open(&args.run).map_err(regression::to_usage_error)?;
    result.seed = failure.seed;
    let current = regression::load_current_plan(&suite, &failure.run)?;
    let prepared = regression::prepare_regression(args.run.clone(), failure, current.as_ref())?;
    let out = args
        .out
        .clone()
        .unwrap_or_else(super::run_args::default_out);
    run::ensure_writable(&out)?;
    let is_json = false;
    let (verdicts, is_interrupted) =
        EngineSettings::new(&out, Jobs::for_gates(args.jobs)).run(async |engine| {
            regression::verify_all(&suite, &out, vec![prepared], engine, is_json).await
        })?;
    let mut block = output::Block::default();
    for verdict in &verdicts {
        if let Some(step) = regression::next_step(verdict, &suite) {
            block.add_next_step(&step);
        }
    }
    block.print();
    result.saved_failure = verdicts.first().cloned();
    let mut classes: Vec<_> = verdicts.iter().map(|verdict| verdict.class()).collect();
    if is_interrupted {
        classes.push(ResultClass::Interrupted);
    }
    let (class, _) = classify(classes, &[]);
    Ok(class.exit_code())
}

/// A gap if the run's suite now describes another system or workload than the recorded plan.
fn find_suite_change(case: &ReplayCase) -> Option<Gap> {
    let suite = read_source(case.dir.path())?;
    let recorded = &case.plan;
    let mut current = regression::load_current_plan(&suite, &recorded.name).ok()??;
    // What a search has drawn is no change of the suite, so the current plan gets the same choices.
    current.workload = current
        .workload
        .with_options(&recorded.workload.drawn_options())
        .ok()?;
    VariedSettings::set_drawn(
        &mut current.target.options,
        &VariedSettings::of(&recorded.target.options).drawn(),
    );
    let workload_options = |plan: &Plan| {
        plan.workload
            .own_options()
            .as_object()
            .cloned()
            .unwrap_or_default()
    };
    let is_same = current.target == recorded.target
        && current.workload.workload == recorded.workload.workload
        && workload_options(&current) == workload_options(recorded);
    if is_same {
        return None;
    }
    let text = format!(
        "the trials used the recorded target and workload, which differ from those in {suite}"
    );
    Some(
        Gap::new(GapKind::Unchecked, text)
            .with_remedy("replay the failure that `shrink` has saved"),
    )
}

pub(super) fn run_replay(args: &ReplayArgs) -> CliResult {
    use ResultClass::{HarnessError, Inconclusive, Insufficient, Interrupted, Pass, Violation};
    args.format.begin();
    let (clock, mut result) = (
        ActiveClock::start(),
        ReplayJson {
            format: "tribunal-replay",
            version: 1,
            ..ReplayJson::default()
        },
    );
    let code = if is_failure_file(&args.run) {
        verify_saved_failure(args, &mut result)?
    } else {
        replay_run(args, &mut result)?
    };
    result.class = [
        Pass,
        Violation,
        Inconclusive,
        Insufficient,
        HarnessError,
        Interrupted,
    ]
    .into_iter()
    .find(|it| it.exit_code() == code);
    result.duration_ms = clock.now() / 1_000_000;
    args.format
        .print_json(&format!("{:#}", serde_json::json!(result)))?;
    Ok(code)
}

fn replay_run(args: &ReplayArgs, result: &mut ReplayJson) -> CliResult {
    let case = read_replay_case(&args.run)?;
    result.seed = case.info.seed;
    if let Some(until) = args.until {
        return inspect_at(&case, until, &args.with);
    }
    let inside = || case.dir.path().join(crate::record::data::REPLAYS);
    let out = args.out.clone().unwrap_or_else(inside);
    run::ensure_writable(&out)?;
    let settings = EngineSettings::new(&out, Jobs::fixed(args.jobs, processor_count()));
    if args.when {
        return futures::find_decisive_instant(&case, settings);
    }
    let max_trials = args.until_fail.or(args.times);
    if case.plan.deterministic.is_some() && max_trials.is_none() {
        return replay_exactly(&case, &out);
    }
    let file = write_suite(&case.dir, &case.again(), &out)?;
    print_replay_header(&case);
    let trials = (
        &*file,
        max_trials.unwrap_or(DEFAULT_TRIALS),
        args.until_fail.is_some(),
    );
    let (totals, interrupted) =
        settings.run(async |engine| case.replay(trials, engine, print_trial).await)?;
    print_summary(&case, &totals.tally);
    let mut gaps = totals.open_gaps(&case.info.plan);
    gaps.extend(find_suite_change(&case));
    output::print_gaps(&gaps);
    (result.trials, result.gaps) = (Some(totals.tally.clone()), gaps.clone());
    let has_anomaly = totals.tally.found + totals.tally.other > 0;
    if interrupted && !has_anomaly {
        return Ok(exit::INTERRUPTED);
    }
    Ok(
        classify(has_anomaly.then_some(ResultClass::Violation), &gaps)
            .0
            .exit_code(),
    )
}

/// Writes the suite of the trials into the run directory, or into `out` if that is read-only.
fn write_suite(dir: &RunDir, plan: &Plan, out: &Path) -> Result<PathBuf, CliError> {
    let write_in = |folder: &Path| -> anyhow::Result<TemporaryPath> {
        let name = TemporaryName {
            prefix: "replay-",
            suffix: ".yaml",
        };
        let (_, file) = TemporaryPath::create_file(folder, name, SHARED)
            .with_context(|| format!("cannot write to {}", folder.display()))?;
        write_plan(&file, plan)?;
        Ok(file)
    };
    // Replace the file atomically: the trials of another replay may be reading it.
    let file = dir.path().join(FILE);
    if write_in(dir.path()).is_ok_and(|written| written.rename(&file).is_ok()) {
        return Ok(file);
    }
    // Keep the unique name, so that a user's own `replay.yaml` in `out` is not overwritten.
    Ok(write_in(out)?.keep())
}

pub(super) fn read_replay_case(path: &Path) -> Result<ReplayCase, CliError> {
    let path = path
        .canonicalize()
        .with_context(|| format!("there is no run at {}", path.display()))
        .map_err(CliError::usage)?;
    let dir = RunDir::at(path);
    let recorded = read_recorded_plan(&dir)?;
    // Load the plan again with its secrets resolved. Otherwise a placeholder such as `{{env.NAME}}`
    // would be used as the password.
    let plan = suite::load_recorded_to_run(&dir.plan())?.unwrap_or(recorded);
    plan.check_target().map_err(CliError::usage)?;
    ReplayCase::read(dir, plan).map_err(CliError::usage)
}

fn print_replay_header(case: &ReplayCase) {
    let (faint, info) = (output::FAINT, &case.info);
    let bug = info.bug.as_ref();
    let bug = bug
        .map(|bug| format!(" with bug {bug}"))
        .unwrap_or_default();
    say!(
        "{faint}{}  seed {}: {}{bug}, with the {} recorded faults; looking for {}{faint:#}",
        info.plan,
        info.seed,
        info.target,
        case.executed.steps.len(),
        case.sought,
    );
}

fn print_trial(
    number: u64,
    (outcome, result): (&TrialOutcome, &TrialResult),
    doubt: Option<String>,
) {
    let (style, text) = match (outcome, doubt) {
        (TrialOutcome::Found(name, at), _) => (output::BAD, format!("{name} at {}", instant(*at))),
        (TrialOutcome::Other(claim), _) => {
            (output::UNSURE, format!("a different anomaly: {claim}"))
        }
        (TrialOutcome::Nothing, None) => (output::GOOD, "passed".into()),
        (TrialOutcome::Nothing, Some(doubt)) => (output::UNSURE, format!("passed, but {doubt}")),
        (TrialOutcome::Undecided(claim), _) => (output::UNSURE, format!("undecided: {claim}")),
        (TrialOutcome::Broken(reason), _) => (output::UNSURE, format!("no verdict: {reason}")),
    };
    let (faint, directory) = (
        output::FAINT,
        result.as_ref().map_or(Path::new(""), |it| &it.directory),
    );
    say!(
        "{number:>4}  {style}{}{style:#}  {faint}{}{faint:#}",
        visible(&text),
        directory.display()
    );
}

fn print_summary(case: &ReplayCase, tally: &TrialTally) {
    say!(
        "{} occurred again in {}",
        case.sought,
        format_rate(tally.rate())
    );
    if tally.other > 0 {
        say!(
            "  a different anomaly was found in {} of the trials",
            tally.other
        );
    }
    if tally.undecided > 0 {
        say!("  not counted: {} without a verdict", tally.undecided);
    }
}

/// Maximum length of a printed history line, in characters.
const LINE_MAX: usize = 400;

/// Replays a deterministic run, and checks that its history is identical.
fn replay_exactly(case: &ReplayCase, out: &Path) -> CliResult {
    let folder = TemporaryPath::create_directory(out, TemporaryName::starting_with("again-"));
    let folder = folder.context("cannot create a temporary directory")?;
    let again = RunDir::at(&*folder);
    let mut result = None;
    let interrupted = stop::block_on_with_stop("cancelling the replay", async |stop| {
        let mut unused = stop.clone();
        let status = StatusDisplay::new(&case.plan.name, false);
        let work = async {
            let machine =
                DeterministicReplay::from_recorded_run(&case.dir, &case.plan, &case.info, &status)
                    .await?;
            status.phase("replaying");
            machine.replay_into(&again, &mut unused, &status).await?;
            anyhow::Ok(machine.other_emulator)
        };
        result = tokio::select! {
            biased;
            // On a stop request the replay's future is dropped, which ends the replay.
            Ok(_) = stop.wait_for(|stopped| *stopped) => None,
            result = work => Some(result),
        };
    })?;
    if interrupted {
        return Ok(exit::INTERRUPTED);
    }
    let other_emulator = result.context("nothing was replayed")??;
    match compare_histories(&case.dir.history(), &again.history())? {
        HistoryComparison::Identical(events) => {
            say!("identical: {}", counted(events, "event"));
            Ok(report_repeated_anomaly(case, None))
        }
        HistoryComparison::Parted { event, .. } if was_interrupted(&case.info) => {
            let identical = event.saturating_sub(1);
            let events = counted(identical, "event");
            say!("identical up to where the run was interrupted: {events}");
            Ok(report_repeated_anomaly(case, Some(identical)))
        }
        HistoryComparison::Parted { event, lines } => {
            // Keep the directory, so that both records can be compared.
            let kept = folder.keep();
            print_divergence(event, &lines);
            match other_emulator {
                Some(other) => note!(
                    "a replay is only identical with the emulator that recorded the run: {other}"
                ),
                None => note!(
                    "this is a bug in Tribunal: a deterministic replay must give the same history. \
                     Please report it, with both records: {} and {}",
                    case.dir.path().display(),
                    kept.display()
                ),
            }
            Ok(exit::HARNESS_ERROR)
        }
    }
}

/// Returns the exit code of an exact replay. `identical` is the number of events that it has repeated,
/// unless that is all.
fn report_repeated_anomaly(case: &ReplayCase, identical: Option<u64>) -> u8 {
    let Some(anomaly) = case.first_anomaly() else {
        return exit::PASS;
    };
    if identical.is_some_and(|count| !case.has_anomaly_within(count)) {
        say!(
            "these events do not show the run's {}; try `--times 10`",
            anomaly.name
        );
        return exit::INSUFFICIENT;
    }
    let at = instant(case.shown_at(anomaly));
    say!("{} occurred again at {at}", anomaly.name);
    say!(
        "to inspect the nodes at that instant: tribunal replay {} --until contradiction",
        tribunal_results::run::quoted(&case.dir.path().display().to_string())
    );
    exit::VIOLATION
}

#[derive(Clone, Copy, Debug)]
enum StopInstant {
    /// A time in the history.
    Time(HumanDuration),
    /// When the run's first anomaly showed.
    Contradiction,
}

impl StopInstant {
    fn parse(text: &str) -> Result<Self, String> {
        match text {
            "contradiction" => Ok(Self::Contradiction),
            time => HumanDuration::parse(time)
                .map(Self::Time)
                .map_err(|error| format!("{error}; or write `contradiction`")),
        }
    }

    fn to_history_time(self, case: &ReplayCase) -> anyhow::Result<Nanos> {
        match self {
            Self::Time(time) => Ok(nanos(time.0)),
            Self::Contradiction => {
                let anomaly = case.first_anomaly();
                let anomaly =
                    anomaly.context("this run has no anomaly; give --until a time instead")?;
                Ok(case.shown_at(anomaly))
            }
        }
    }
}

/// Replays a deterministic run up to the instant `until`, and opens a shell in the machine.
/// `extra_programs` are made available in that shell.
fn inspect_at(case: &ReplayCase, until: StopInstant, extra_programs: &[String]) -> CliResult {
    if case.plan.deterministic.is_none() {
        let error = "--until needs a run that was recorded with --deterministic";
        return Err(usage!(error));
    }
    let until = until.to_history_time(case).map_err(CliError::usage)?;
    let tools = collect_shell_tools(extra_programs).map_err(CliError::usage)?;
    let status = StatusDisplay::new(&case.plan.name, false);
    status.phase(&format!("running until {}", instant(until)));
    let runtime = stop::new_runtime()?;
    runtime.block_on(async {
        let again = DeterministicReplay::from_recorded_run(&case.dir, &case.plan, &case.info, &status).await?;
        let stopped = InspectionSession::replay_until(&again, until, &status).await?;
        drop(status);
        let Some(session) = stopped else {
            note!("the run ended before {}", instant(until));
            return Ok(exit::INSUFFICIENT);
        };
        note!(
            "all processes are stopped at {}. `kill -CONT -1` resumes them; `exit` ends the session",
            instant(until)
        );
        let raw_mode = RawModeGuard::enter()?;
        session.open_shell(&tools, raw_mode.as_ref().and_then(|_| terminal_dimensions()))
            .await?;
        Ok(exit::PASS)
    })
}

fn terminal_dimensions() -> Option<(u16, u16)> {
    let (Width(columns), Height(rows)) = terminal_size()?;
    Some((rows, columns))
}

/// Puts the terminal into raw mode, until this is dropped.
struct RawModeGuard(Termios);

impl RawModeGuard {
    /// `None` if input or output is not a terminal.
    fn enter() -> anyhow::Result<Option<Self>> {
        if !stdin().is_terminal() || !stdout().is_terminal() {
            return Ok(None);
        }
        let before = termios::tcgetattr(stdin())?;
        let mut raw = before.clone();
        termios::cfmakeraw(&mut raw);
        termios::tcsetattr(stdin(), SetArg::TCSANOW, &raw)?;
        Ok(Some(Self(before)))
    }
}

impl Drop for RawModeGuard {
    fn drop(&mut self) {
        // The terminal may have been closed.
        let _ignored = termios::tcsetattr(stdin(), SetArg::TCSANOW, &self.0);
    }
}

fn print_divergence(event: u64, lines: &[Option<String>; 2]) {
    let position = match event {
        0 => "the header".to_owned(),
        event => format!("event {}", count(event)),
    };
    say!("not identical: the histories diverge at {position}");
    for (when, line) in ["then", "now"].iter().zip(lines) {
        let line = line.as_deref().unwrap_or("(the history has ended)");
        say!("  {when:<5} {}", visible(&clip(line, LINE_MAX)));
    }
}
