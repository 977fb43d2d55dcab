//! `tribunal check`: checks recorded runs and histories; and the internal command that judges.

mod file;
mod limits;
mod long;
pub(super) mod options;

use std::cell::RefCell;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser};
use tribunal_checkers::{Budget, Checker, IsolationJudge, ModelStatus, ModelVerdict};
use tribunal_results::report::text::visible;
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::{
    Assumptions, History, MessageJournal, OperationKind, ResultClass, RunRecord, Validity, Verdict,
    import,
};

use super::outside::{self, CheckProgress};
use super::{CliError, CliResult, exit, follow, output, stop};
use crate::judge::{self, child, show};
use crate::program::{abort, pages, terminal};
use crate::run::ExecutionOutcome;
use crate::suite;
use crate::suite::plan::Plan;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tribunal check results/runs/demo/latest           a run, with the checkers of its plan
  tribunal check history.jsonl                      a history, with all checkers that apply
  tribunal check history.jsonl --model linearizable
                                                    a history, with one checker
  tribunal check store/etcd/*                       several Jepsen runs
  tribunal check elle.json --isolation snapshot-isolation
                                                    transactions, at one isolation level
  tribunal check history.edn --strongest            find the models that a history satisfies
  tribunal check bank.edn --assume bank_total=100 --assume overdraft=true
                                                    add facts that the history does not contain
  tribunal check cas.edn --assume initial=0         set the initial value of registers
  tribunal check adds.edn --object counter          read :add and :read as operations of counters
  tribunal check history.jsonl --messages messages.jsonl --model vector-clocks
                                                    check the clocks in messages between nodes
  tribunal check etcd.txt --format porcupine        name a format that is not detected
  cat history.jsonl | tribunal check -              read standard input

The format is detected from the content or the name of a file. docs/histories.md shows the command
for each tool. Parts of a history that are skipped are reported.

Exit codes: 0 valid · 1 invalid · 2 unknown · 3 nothing to check · 64 not a history.
For several records, the most severe result decides: 1, 70, 64, 130, 3, 2, 0.")]
pub(super) struct CheckArgs {
    /// Run directories, Jepsen store directories, history files, or - for standard input
    #[arg(required = true, value_name = "RECORD")]
    records: Vec<PathBuf>,
    /// Use only this checker; may be repeated (see `tribunal list checkers`)
    #[arg(long = "model", visible_alias = "checker", value_name = "CHECKER")]
    pub(super) models: Vec<String>,
    /// Format of the history files [default: detected]
    #[arg(long, value_parser = formats())]
    format: Option<String>,
    /// Check transactions at this isolation level. Anomalies that it allows do not count
    #[arg(long, value_name = "LEVEL", conflicts_with = "models")]
    isolation: Option<String>,
    /// Report for each consistency model or isolation level whether the history satisfies it
    #[arg(long, conflicts_with_all = ["models", "isolation"])]
    strongest: bool,
    /// Set a checker's assumption, such as `permits=3`; may be repeated
    #[arg(long = "assume", value_name = "FIELD=VALUE")]
    pub(super) assume: Vec<String>,
    /// Type of the objects in the history, if its operations are ambiguous
    #[arg(long, value_parser = objects())]
    object: Option<String>,
    /// Journal of the messages between nodes, with their clocks. In run directories it is found
    /// automatically
    #[arg(long, value_name = "FILE", conflicts_with_all = ["isolation", "strongest"])]
    pub(super) messages: Option<PathBuf>,
    /// Check even if unknown operations were skipped, assuming that they changed nothing
    #[arg(long)]
    ignore_unknown: bool,
    /// Print one JSON object per verdict; with several records, each has the field `record`
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) limits: limits::CheckLimits,
    /// Follow a history while it is being written, until the run ends or Ctrl-C
    #[arg(long)]
    follow: bool,
    /// With --follow: stop at the first violation
    #[arg(long, requires = "follow")]
    pub(super) fail_fast: bool,
}

fn formats() -> PossibleValuesParser {
    import::FORMATS
        .map(|format| PossibleValue::new(format.name).help(format.about))
        .into()
}

fn objects() -> PossibleValuesParser {
    import::ImportedObjectKind::ALL
        .map(|object| object.name())
        .into()
}

/// Exit codes of records, the most severe first. A violation counts whatever happens to others.
const BY_WEIGHT: [u8; 7] = [
    1,
    exit::HARNESS_ERROR,
    exit::USAGE,
    exit::INTERRUPTED,
    exit::INSUFFICIENT,
    2,
    exit::PASS,
];

pub(super) fn check(args: &CheckArgs) -> CliResult {
    if args.follow && args.records.len() > 1 {
        let error = anyhow::anyhow!("--follow works with one record only");
        return Err(CliError::usage(error));
    }
    if args.messages.is_some() && args.records.len() > 1 {
        let error = anyhow::anyhow!("--messages works with one record only");
        return Err(CliError::usage(error));
    }
    args.limits.limit_memory()?;
    if args.records.iter().any(|record| is_large(record)) {
        pages::use_large();
    }
    // If memory runs out, the program aborts. So set the exit code now: inconclusive.
    abort::set_abort_code(ResultClass::Inconclusive.exit_code());
    if let [record] = args.records.as_slice() {
        if args.follow {
            return follow::follow(args, record);
        }
        return check_record(args, record);
    }
    let mut codes = Vec::new();
    for record in &args.records {
        // A record that cannot be read does not prevent the check of the others.
        codes.push(check_record(args, record).unwrap_or_else(|failure| failure.say()));
        let unknown = ResultClass::Inconclusive.exit_code();
        abort::set_abort_code(most_severe_code(&[&codes[..], &[unknown]].concat()));
    }
    Ok(most_severe_code(&codes))
}

/// Whether a file, or the history of a run, is large enough for large pages to pay off.
fn is_large(record: &Path) -> bool {
    const BYTES: u64 = 8 << 20;
    let files = [record.to_owned(), record.join("history.jsonl")];
    let sizes = files.iter().filter_map(|file| file.metadata().ok());
    sizes.map(|it| it.len()).any(|length| length >= BYTES)
}

fn most_severe_code(codes: &[u8]) -> u8 {
    let code = BY_WEIGHT.into_iter().find(|code| codes.contains(code));
    code.unwrap_or(exit::INSUFFICIENT)
}

fn check_record(args: &CheckArgs, record: &Path) -> CliResult {
    let within = match record.is_dir() {
        true => outside::history_in(record).map_err(CliError::usage)?,
        false => Some(record.to_owned()),
    };
    match within {
        Some(file) => file::check_file(args, record, file),
        None => check_run(args, record),
    }
}

fn class_of(validity: Validity) -> ResultClass {
    match validity {
        Validity::Valid => ResultClass::Pass,
        Validity::Unknown => ResultClass::Inconclusive,
        Validity::Invalid => ResultClass::Violation,
    }
}

/// The messages of the given file, or else of the run.
pub(super) fn messages(args: &CheckArgs, run: Option<&RunDir>) -> Result<MessageJournal, CliError> {
    let read = match (&args.messages, run) {
        (Some(path), _) => child::messages(path),
        (None, Some(dir)) => child::messages_of(dir),
        (None, None) => return Ok(MessageJournal::default()),
    };
    read.map_err(CliError::usage)
}

pub(super) enum CheckMethod {
    Applicable,
    Models(Vec<&'static dyn Checker>),
    /// As transactions, at this isolation level.
    Isolation(String),
    /// By every consistency model.
    Strongest,
}

impl CheckMethod {
    /// Without times, only an isolation level that needs none can be checked.
    pub(super) fn of(args: &CheckArgs, timed: bool) -> Result<Self, CliError> {
        if args.strongest {
            return Ok(Self::Strongest);
        }
        if let Some(level) = &args.isolation {
            return options::level(level).map(Self::Isolation);
        }
        if !args.models.is_empty() {
            let checkers = args.models.iter().map(|name| checker(name));
            return Ok(Self::Models(checkers.collect::<Result<_, _>>()?));
        }
        match timed {
            true => Ok(Self::Applicable),
            false => Ok(Self::Isolation("serializable".to_owned())),
        }
    }

    /// The assumptions of the record, with those of the command line, which has precedence.
    pub(super) fn assume(
        &self,
        of: Assumptions,
        args: &CheckArgs,
    ) -> Result<Assumptions, CliError> {
        let mut assume = options::assume(of, &args.assume)?;
        if matches!(self, Self::Isolation(_)) {
            assume.isolation = None;
        }
        Ok(assume)
    }

    pub(super) const fn are_usual(&self) -> bool {
        matches!(self, Self::Applicable)
    }
}

fn name_of(record: &Path) -> String {
    if record == Path::new("-") {
        "standard input".into()
    } else {
        record.display().to_string()
    }
}

pub(super) fn judge_history(
    args: &CheckArgs,
    of: &Path,
    ways: &CheckMethod,
    record: &RunRecord,
    doubt: bool,
    progress: &CheckProgress,
) -> CliResult {
    let _deadline = args.limits.start_time()?;
    let budget = args.limits.budget();
    // Print each verdict at once: the next checker may run out of memory.
    let told = RefCell::new(Vec::new());
    let tell = |verdict: Verdict| {
        let verdict = child::with_options(verdict, "--time and --memory");
        let verdict = if doubt { doubted(verdict) } else { verdict };
        let validity = verdict.validity;
        let mut told = told.borrow_mut();
        told.push(verdict);
        print_verdicts(&told, told.len() - 1, args, of)?;
        if validity == Validity::Invalid {
            abort::set_abort_code(ResultClass::Violation.exit_code());
        }
        anyhow::Ok(validity)
    };
    let by = |checkers: &[&dyn Checker]| {
        let judge = |checker: &&dyn Checker| {
            progress.now(&format!("checking: {}", checker.name()));
            let verdict = tribunal_checkers::judge(*checker, record, budget);
            let is_moot = ways.are_usual()
                && tribunal_checkers::is_moot(&verdict, &told.borrow(), &record.history);
            (!is_moot).then(|| tell(verdict))
        };
        let verdicts = checkers.iter().filter_map(judge);
        verdicts.collect::<Result<Vec<_>, _>>()
    };
    let validities = match ways {
        CheckMethod::Applicable => {
            let mut checkers = tribunal_checkers::applicable(&record.history);
            checkers.extend(tribunal_checkers::of_messages(&record.messages));
            by(&checkers)?
        }
        CheckMethod::Models(checkers) => by(checkers)?,
        CheckMethod::Isolation(level) => {
            progress.now("checking the transactions");
            let judge = IsolationJudge::new(record, budget);
            let verdicts = judge.verdicts(level).into_iter();
            verdicts.map(tell).collect::<Result<_, _>>()?
        }
        CheckMethod::Strongest => {
            progress.now("checking every model");
            return options::print_models(&judge_models(record, doubt, budget), args, of);
        }
    };
    if validities.is_empty() {
        print_verdicts(&[], 0, args, of)?;
    }
    let classes = validities.into_iter().map(class_of);
    Ok(ResultClass::combine(classes).map_or(exit::INSUFFICIENT, ResultClass::exit_code))
}

/// The status of every model; unknown if operations were skipped, whose effects are unknown.
fn judge_models(record: &RunRecord, doubt: bool, budget: Budget) -> Vec<ModelVerdict> {
    let strongest = match is_transactional(&record.history) {
        true => tribunal_checkers::strongest_isolation,
        false => tribunal_checkers::strongest,
    };
    let whole = tribunal_checkers::with_initial(record);
    let mut models = strongest(&whole.history, budget);
    for model in models.iter_mut().filter(|_| doubt) {
        model.standing = ModelStatus::Unknown;
        model.why = "unknown operations were skipped; --ignore-unknown assumes that they changed \
                     nothing"
            .into();
    }
    models
}

/// The verdict if operations were skipped, whose effects are unknown.
fn doubted(verdict: Verdict) -> Verdict {
    let word = match verdict.validity {
        Validity::Valid => "valid",
        Validity::Invalid => "invalid",
        Validity::Unknown => return verdict,
    };
    let text = format!(
        "{word} if the skipped operations changed nothing (--ignore-unknown assumes this): {}",
        verdict.summary
    );
    Verdict::unknown(&verdict.checker, "partial", text)
}

/// Whether to check isolation levels, rather than models of single operations.
fn is_transactional(history: &History) -> bool {
    let mut calls = history.calls().iter();
    calls.any(|call| {
        matches!(
            call.operation.kind(),
            OperationKind::Txn | OperationKind::Append
        )
    })
}

pub(super) fn checker(name: &str) -> Result<&'static dyn Checker, CliError> {
    tribunal_checkers::find(name).ok_or_else(|| {
        let names: Vec<&str> = tribunal_checkers::ALL.iter().map(|c| c.name()).collect();
        usage!(
            "unknown checker `{name}`; the checkers are {}",
            names.join(", ")
        )
    })
}

/// Checks a run as its plan says, and writes its verdict and reports again.
pub(super) fn check_run(args: &CheckArgs, record: &Path) -> CliResult {
    let dir = RunDir::at(record);
    let plan = plan_of(&dir)?;
    let mut info: RunInfo = show::read_json(&dir.info()).map_err(CliError::usage)?;
    let journal = child::history(&dir.history()).map_err(CliError::usage)?;
    if journal.truncated {
        note!("the last line of the history is incomplete, and was skipped");
    }
    let ways = CheckMethod::of(args, true)?;
    if !ways.are_usual() {
        let judged = RunRecord {
            assume: ways.assume(journal.header.assume, args)?,
            history: journal.history,
            messages: messages(args, Some(&dir))?,
            ..RunRecord::default()
        };
        let progress = CheckProgress::of("checking");
        return judge_history(args, record, &ways, &judged, false, &progress);
    }
    let given = [
        ("--assume", !args.assume.is_empty()),
        ("--messages", args.messages.is_some()),
    ];
    if let Some((option, _)) = given.iter().find(|(_, given)| *given) {
        return Err(usage!(
            "{option} needs --model here: without it, a run is checked as its plan says"
        ));
    }
    let runtime = stop::runtime()?;
    let limited = Plan {
        judge: args.limits.within(plan.judge.clone()),
        ..plan.clone()
    };
    let judgement = runtime.block_on(judge::in_child(&dir, &limited));
    // A run that was interrupted or killed keeps that class.
    let interrupted = info.class == ResultClass::Interrupted;
    let ending = ExecutionOutcome {
        error: info.error.clone(),
        interrupted,
        frozen: None,
    };
    let mut verdict = judge::conclude(&plan, &judgement, &ending);
    crate::run::use_display_names(&info, &mut verdict);
    if !interrupted {
        info.class = verdict.class;
    }
    if args.json {
        print_json(&verdict, args, record)?;
    } else {
        output::print_verdict(&dir, &info, &verdict, output::OutputDetail::Full);
        print_verdicts(&verdict.verdicts, 0, args, record)?;
    }
    let code = verdict.class.exit_code();
    abort::set_abort_code(code);
    // The directory may be a read-only archive.
    match show::write_all(&dir, &info, &verdict, &plan) {
        Ok(()) if args.json => {}
        Ok(()) => say!("report  {}", output::from_here(&dir.report()).display()),
        Err(e) => note!("the verdict and the reports are not written: {e:#}"),
    }
    Ok(code)
}

#[derive(serde::Serialize)]
struct RecordVerdict<'a, T> {
    record: &'a str,
    #[serde(flatten)]
    verdict: &'a T,
}

/// Prints one line of JSON. With several records, it names the record.
fn print_json(
    verdict: &impl serde::Serialize,
    args: &CheckArgs,
    record: &Path,
) -> anyhow::Result<()> {
    let name = name_of(record);
    let line = match args.records.len() {
        1 => serde_json::to_string(verdict),
        _ => serde_json::to_string(&RecordVerdict {
            record: &name,
            verdict,
        }),
    };
    say!("{}", line.context("no JSON")?);
    Ok(())
}

/// Prints the verdicts from index `from` on. The earlier ones were printed before.
fn print_verdicts(
    verdicts: &[Verdict],
    from: usize,
    args: &CheckArgs,
    record: &Path,
) -> anyhow::Result<()> {
    let of = match args.records.len() {
        1 => String::new(),
        _ => format!("{}: ", name_of(record)),
    };
    if verdicts.is_empty() {
        note!(
            "{of}no checker applies automatically; choose one with --model (see `tribunal list checkers`)"
        );
    }
    for (at, verdict) in verdicts.iter().enumerate().skip(from) {
        let calls = |verdict: &Verdict| Some(verdict.anomalies.first()?.calls.clone());
        let found = calls(verdict).filter(|calls| !calls.is_empty());
        let mut before = verdicts.iter().take(at);
        let same = before.find(|other| found.is_some() && calls(other) == found);
        if args.json {
            print_json(verdict, args, record)?;
        } else {
            print_verdict(verdict, &of, same);
        }
    }
    Ok(())
}

/// Prints a verdict. `same` is an earlier one about the same operations.
pub(super) fn print_verdict(verdict: &Verdict, of: &str, same: Option<&Verdict>) {
    let (style, word) = match verdict.validity {
        Validity::Valid => (output::GOOD, "valid"),
        Validity::Unknown => (output::UNSURE, "unknown"),
        Validity::Invalid => (output::BAD, "invalid"),
    };
    let checker = &verdict.checker;
    let summary = match same {
        Some(other) => format!("the contradiction that {} found", other.checker),
        None => visible(&verdict.summary).into_owned(),
    };
    say!("{style}{word:<8}{style:#} {checker:<17} {of}{summary}");
    if let Some(anomaly) = verdict.anomalies.first() {
        for fact in anomaly.facts.iter().filter(|_| same.is_none()) {
            say!("  · {}", visible(fact));
        }
        let name = visible(&anomaly.name);
        say!("  {name} (see `tribunal explain {name}`)");
        let more = verdict.anomalies_total.saturating_sub(1);
        if more > 0 {
            say!("  and {more} more found by {checker}");
        }
    }
}

pub(super) fn plan_of(dir: &RunDir) -> Result<Plan, CliError> {
    if !dir.plan().is_file() {
        return Err(usage!(
            "{} is not the directory of a run: it has no plan.yaml",
            dir.path().display()
        ));
    }
    suite::load_recorded(&dir.plan())?
        .ok_or_else(|| usage!("{} contains no plan", dir.plan().display()))
}

#[derive(Debug, Args)]
pub(super) struct JudgeArgs {
    /// Run directory
    run: PathBuf,
    /// Follow the run, and stop at its first violation
    #[arg(long)]
    follow: bool,
    /// Memory limit in MiB
    #[arg(long, value_name = "MIB", env = judge::MEMORY_VARIABLE)]
    memory: Option<u64>,
}

/// Runs in a child process with limited memory, and prints what it finds.
pub(super) fn judge(args: &JudgeArgs) -> CliResult {
    if let Some(mib) = args.memory {
        limits::limit_memory(mib)?;
    }
    let dir = RunDir::at(&args.run);
    let plan = plan_of(&dir)?;
    let mut output = terminal::RawStdout;
    if args.follow {
        let runtime = stop::runtime()?;
        runtime.block_on(judge::follow(&dir, &plan, &mut output))?;
    } else {
        child::judge(&dir, &plan, &mut output)?;
    }
    Ok(exit::PASS)
}
