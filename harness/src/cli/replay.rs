//! `tribunal replay`: repeats a recorded run, and counts how often it fails.

use std::io::{IsTerminal as _, stdin, stdout};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use nix::sys::termios::{self, SetArg, Termios};
use terminal_size::{Height, Width, terminal_size};
use tribunal_results::options::HumanDuration;
use tribunal_results::proof::MeasuredRate;
use tribunal_results::report::text::{clip, count, counted, instant, visible};
use tribunal_results::run::RunDir;
use tribunal_results::{Nanos, ResultClass};

use super::check::plan_of;
use super::{CliError, CliResult, exit, output, run, stop, when};
use crate::campaign::replay::{ReplayBatch, ReplayCase, ReplayOutcome, ReplayTrial};
use crate::campaign::shrink;
use crate::program::clock::nanos;
use crate::run::deterministic::{
    DeterministicReplay, HistoryComparison, InspectionSession, compare, tools, was_ended_by_hand,
};
use crate::run::status::StatusDisplay;
use crate::suite;

/// The plan of the replay, in the run directory.
const FILE: &str = "replay.yaml";
/// Holds the trials, in the run directory.
const REPLAYS: &str = "replays";
/// The default number of trials.
const TIMES: u64 = 10;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tribunal replay results/runs/planted/latest            replay ten times
  tribunal replay results/runs/planted/latest --until-fail 50
                                                         replay until it fails, at most 50 times
  tribunal replay results/runs/planted/latest --until contradiction --with gdb,curl
                                                         look at a deterministic run
  tribunal replay results/runs/planted/latest --when
                                         find when its failure became inevitable

The same faults are injected at the same times into the same nodes and links, and clients send the
same operations. Timing still varies, so the result is a failure rate. Each trial ends at its
first violation, and has its own run directory inside that of the run. replay.yaml, also written
there, is a suite for `tribunal run`.

A deterministic run (`tribunal run --deterministic`) is replayed once, and its history must be
identical, byte for byte. With --until, it stops at an instant, and you can look at the nodes: their
files, sockets and processes. With --times or --until-fail, it is tried as any other run, each time
with another seed.

Exit codes: 0 it never failed · 1 it failed again · 70 no trial had a verdict, or the replay of a
deterministic run was not identical · 130 interrupted.")]
pub(super) struct ReplayArgs {
    /// Run directory
    run: PathBuf,
    /// Number of trials [default: 10; a deterministic run is replayed once]
    #[arg(long, visible_alias = "repeat", value_parser = clap::value_parser!(u64).range(1..=10_000))]
    times: Option<u64>,
    /// Replay until it fails again, at most N times
    #[arg(long, value_name = "N", conflicts_with = "times",
          value_parser = clap::value_parser!(u64).range(1..=10_000))]
    until_fail: Option<u64>,
    /// Replay a deterministic run until this time of its history, such as 4.36s, or until its first
    /// `contradiction`; stop all processes there, and open a shell in the machine
    #[arg(long, value_name = "TIME", value_parser = StopInstant::parse, conflicts_with_all = ["times", "until_fail"])]
    until: Option<StopInstant>,
    /// Find when the failure of a deterministic run became inevitable: start other futures at several
    /// instants, and count which fail
    #[arg(long, conflicts_with_all = ["times", "until_fail", "until"])]
    when: bool,
    /// Programs to use in that shell besides the usual ones: names, or paths of files and directories
    #[arg(
        long,
        value_name = "PROGRAMS",
        value_delimiter = ',',
        requires = "until"
    )]
    with: Vec<String>,
    /// Number of parallel trials [default: one per processor]
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    /// Output directory for the trials [default: `replays` in the run directory, which other commands
    /// ignore]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

#[derive(Default)]
struct ReplayTotals {
    same: u64,
    other: u64,
    nothing: u64,
    broken: u64,
}

impl ReplayTotals {
    fn add(&mut self, shown: &ReplayOutcome) {
        let count = match shown {
            ReplayOutcome::Same(..) => &mut self.same,
            ReplayOutcome::Other(_) => &mut self.other,
            ReplayOutcome::Nothing => &mut self.nothing,
            ReplayOutcome::Broken(_) => &mut self.broken,
        };
        *count += 1;
    }

    /// The rate of the anomaly. Trials without a verdict do not count.
    fn rate(&self) -> MeasuredRate {
        MeasuredRate::of(self.same, self.same + self.other + self.nothing)
    }
}

pub(super) fn replay(args: &ReplayArgs) -> CliResult {
    let case = read(&args.run)?;
    if let Some(until) = args.until {
        return stop_and_look(&case, until, &args.with);
    }
    let inside = || case.dir.path().join(REPLAYS);
    let out = args.out.clone().unwrap_or_else(inside);
    run::writable(&out)?;
    if args.when {
        return when::when(&case, jobs(args.jobs), &out);
    }
    let most = args.until_fail.or(args.times);
    if case.plan.deterministic.is_some() && most.is_none() {
        return replay_exactly(&case, &out);
    }
    let plan = case.again();
    let file = case.dir.path().join(FILE);
    // The run directory may be read-only, and --out somewhere else.
    let file = match shrink::write(&file, &plan) {
        Ok(()) => file,
        Err(_) => {
            // A file of that name in --out may be the user's.
            let mut builder = tempfile::Builder::new();
            let file = builder.prefix("replay-").suffix(".yaml").tempfile_in(&out);
            let file = file.and_then(|file| Ok(file.keep()?.1));
            let file = file.with_context(|| format!("cannot write to {}", out.display()))?;
            shrink::write(&file, &plan).map_err(CliError::usage)?;
            file
        }
    };
    let batch = ReplayBatch {
        file,
        out,
        sought: case.sought.clone(),
        jobs: jobs(args.jobs),
        forget: false,
    };
    announce(&case);
    let most = most.unwrap_or(TIMES);
    let mut tally = ReplayTotals::default();
    let interrupted = stop::block_on("ending the trials", async |stop| {
        batch
            .with_seeds(ReplayCase::seeds(&plan, most), stop, |_, tried| {
                tally.add(&tried.shown);
                print(&tally, &tried);
                args.until_fail.is_none() || tally.same == 0
            })
            .await;
    })?;
    conclude(&case, &tally);
    let class = match (tally.same + tally.other, tally.rate().trials, interrupted) {
        (1.., ..) => ResultClass::Violation,
        (_, _, true) => ResultClass::Interrupted,
        (_, 0, _) => ResultClass::HarnessError,
        _ => ResultClass::Pass,
    };
    Ok(class.exit_code())
}

pub(super) fn read(path: &Path) -> Result<ReplayCase, CliError> {
    let path = path
        .canonicalize()
        .with_context(|| format!("there is no run at {}", path.display()))
        .map_err(CliError::usage)?;
    let dir = RunDir::at(path);
    let recorded = plan_of(&dir)?;
    // A reference without a value must never be used as a password.
    let plan = suite::load_recorded_to_run(&dir.plan())?.unwrap_or(recorded);
    plan.check_target().map_err(CliError::usage)?;
    ReplayCase::read(dir, plan).map_err(CliError::usage)
}

/// The number of parallel trials, by default one for each processor.
pub(super) fn jobs(given: Option<NonZeroUsize>) -> usize {
    let processors = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    given.map_or(processors, NonZeroUsize::get)
}

fn announce(case: &ReplayCase) {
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
        case.executed.len(),
        case.sought,
    );
}

fn print(tally: &ReplayTotals, tried: &ReplayTrial) {
    let (faint, number) = (output::FAINT, tally.rate().trials + tally.broken);
    let (style, words) = match &tried.shown {
        ReplayOutcome::Same(name, at) => {
            (output::BAD, format!("{name} at {:.3} s", at.as_secs_f64()))
        }
        ReplayOutcome::Other(name) => (output::UNSURE, format!("{name}, a different anomaly")),
        ReplayOutcome::Nothing => (output::GOOD, "passed".into()),
        ReplayOutcome::Broken(why) => (output::UNSURE, format!("no verdict: {why}")),
    };
    let directory = tried.directory.as_ref();
    let directory = directory
        .map(|d| d.display().to_string())
        .unwrap_or_default();
    say!("{number:>4}  {style}{words}{style:#}  {faint}{directory}{faint:#}");
}

fn conclude(case: &ReplayCase, tally: &ReplayTotals) {
    say!("{} occurred again in {}", case.sought, rate(tally.rate()));
    if tally.other > 0 {
        say!("  a different anomaly was found in {} of them", tally.other);
    }
    if tally.broken > 0 {
        say!("  not counted: {} without a verdict", tally.broken);
    }
}

pub(super) fn rate(rate: MeasuredRate) -> String {
    if rate.trials == 0 {
        return "no trial".into();
    }
    let share = rate.hits as f64 / rate.trials.max(1) as f64;
    let percent = |share: f64| format!("{:.0}", 100.0 * share);
    format!(
        "{} of {} trials ({} %, 95 % interval {}–{} %)",
        rate.hits,
        rate.trials,
        percent(share),
        percent(rate.low),
        percent(rate.high)
    )
}

/// In characters; the rest of a longer line is cut off.
const LINE_MAX: usize = 400;

/// Replays a deterministic run, and checks that its history is identical.
fn replay_exactly(case: &ReplayCase, out: &Path) -> CliResult {
    let folder = tempfile::Builder::new().prefix("again-").tempdir_in(out);
    let folder = folder.context("cannot make a directory")?;
    let again = RunDir::at(folder.path());
    let mut done = None;
    let interrupted = stop::block_on("ending the replay", async |stop| {
        let mut unused = stop.clone();
        let status = StatusDisplay::new(&case.plan.name, false);
        let work = async {
            let machine =
                DeterministicReplay::of(&case.dir, &case.plan, &case.info, &status).await?;
            status.phase("replaying");
            machine.record(&again, &mut unused, &status).await?;
            anyhow::Ok(machine.other_emulator)
        };
        done = tokio::select! {
            biased;
            // Dropping the replay ends it.
            Ok(_) = stop.wait_for(|stopped| *stopped) => None,
            done = work => Some(done),
        };
    })?;
    if interrupted {
        return Ok(exit::INTERRUPTED);
    }
    let other_emulator = done.context("nothing was replayed")??;
    match compare(&case.dir.history(), &again.history())? {
        HistoryComparison::Identical(events) => identical(case, events),
        HistoryComparison::Parted { event, .. } if was_ended_by_hand(&case.info) => {
            let events = counted(event.saturating_sub(1), "event");
            say!("identical up to where the run was ended by hand: {events}");
            Ok(exit::PASS)
        }
        HistoryComparison::Parted { event, lines } => {
            let kept = folder.keep();
            parted(event, &lines);
            match other_emulator {
                Some(other) => note!("only the same emulator gives the same history: {other}"),
                None => note!(
                    "this is a bug in Tribunal: the same machine with the same input must do the same. \
                     Please report it, with both records: {} and {}",
                    case.dir.path().display(),
                    kept.display()
                ),
            }
            Ok(exit::HARNESS_ERROR)
        }
    }
}

fn identical(case: &ReplayCase, events: u64) -> CliResult {
    say!("identical: {}", counted(events, "event"));
    let Some(found) = case.first_anomaly()? else {
        return Ok(exit::PASS);
    };
    let at = instant(found.span.1);
    say!("{} occurred again at {at}", found.name);
    say!(
        "to look at the nodes at that instant: tribunal replay {} --until contradiction",
        tribunal_results::run::quoted(&case.dir.path().display().to_string())
    );
    Ok(exit::VIOLATION)
}

#[derive(Clone, Copy, Debug)]
enum StopInstant {
    /// In the time of the history.
    Time(HumanDuration),
    /// When the anomaly was complete.
    Contradiction,
}

impl StopInstant {
    fn parse(text: &str) -> Result<Self, String> {
        match text {
            "contradiction" => Ok(Self::Contradiction),
            time => HumanDuration::parse(time)
                .map(Self::Time)
                .map_err(|error| format!("{error}; or say `contradiction`")),
        }
    }

    fn of(self, case: &ReplayCase) -> anyhow::Result<Nanos> {
        match self {
            Self::Time(time) => Ok(nanos(time.0)),
            Self::Contradiction => {
                let found = case.first_anomaly()?;
                let found = found.context("this run has no contradiction: name a time")?;
                Ok(found.span.1)
            }
        }
    }
}

/// Replays a run until an instant, and opens a shell there.
fn stop_and_look(case: &ReplayCase, until: StopInstant, with: &[String]) -> CliResult {
    if case.plan.deterministic.is_none() {
        let error = "only a run that was done with --deterministic can be stopped at an instant";
        return Err(usage!(error));
    }
    let until = until.of(case).map_err(CliError::usage)?;
    let tools = tools(with).map_err(CliError::usage)?;
    let status = StatusDisplay::new(&case.plan.name, false);
    status.phase(&format!("running until {}", instant(until)));
    let runtime = stop::runtime()?;
    runtime.block_on(async {
        let again = DeterministicReplay::of(&case.dir, &case.plan, &case.info, &status).await?;
        let stopped = InspectionSession::at(&again, until, &status).await?;
        drop(status);
        let Some(look) = stopped else {
            note!("the run ended before {}", instant(until));
            return Ok(exit::INSUFFICIENT);
        };
        note!(
            "everything stands still at {}. `kill -CONT -1` lets it go on; `exit` ends this",
            instant(until)
        );
        let person = RawModeGuard::begin()?;
        look.shell(&tools, person.as_ref().and_then(|_| size()))
            .await?;
        Ok(exit::PASS)
    })
}

fn size() -> Option<(u16, u16)> {
    let (Width(columns), Height(rows)) = terminal_size()?;
    Some((rows, columns))
}

/// Puts the terminal into raw mode, until this is dropped.
struct RawModeGuard(Termios);

impl RawModeGuard {
    /// `None` if input or output is not a terminal.
    fn begin() -> anyhow::Result<Option<Self>> {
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
        let _gone = termios::tcsetattr(stdin(), SetArg::TCSANOW, &self.0);
    }
}

fn parted(event: u64, lines: &[Option<String>; 2]) {
    let what = match event {
        0 => "the header".to_owned(),
        event => format!("event {}", count(event)),
    };
    say!("not identical: the histories part at {what}");
    for (when, line) in ["then", "now"].iter().zip(lines) {
        let line = line.as_deref().unwrap_or("(the history has ended)");
        say!("  {when:<5} {}", visible(&clip(line, LINE_MAX)));
    }
}
