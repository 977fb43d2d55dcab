//! `tribunal check`, which checks recorded runs and histories, and the internal `tribunal judge`.

mod file;
mod follow;
pub(super) mod judge_process;
mod limits;
mod locks;
mod long;
pub(super) mod options;
mod programs;

use std::cell::RefCell;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser};
use tribunal_checkers::{Budget, Checker, IsolationJudge, ModelStatus, ModelVerdict};
use tribunal_results::report::text::visible;
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::verdict::gap::{Gap, classify};
use tribunal_results::{
    Assumptions, History, MessageJournal, OperationKind, ResultClass, RunRecord, Validity, Verdict,
    import,
};

use super::history_input::{self, CheckProgress};
use super::run_result::RunResult;
use super::{CliError, CliResult, exit, output, stop};
use crate::judge::child::Trust;
use crate::judge::{self, child};
use crate::program::{abort, pages};
use crate::record;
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
  tribunal check history.jsonl --custom-model 'python3 seats.py' --key seat
                                                    a history, with your own model
  tribunal check etcd.txt --format porcupine        specify a format that is not detected
  cat history.jsonl | tribunal check -              read standard input

The format is detected from the content or the name of a file. docs/how-to/histories.md shows the command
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
    #[arg(long, value_parser = format_parser())]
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
    /// Data type of the objects in the history. Needed if the type cannot be inferred from the
    /// operations. With `custom`, operations keep their names and values, for your own model
    #[arg(long, value_parser = object_parser())]
    object: Option<String>,
    /// Journal of the messages between nodes, with their clocks. In run directories it is found
    /// automatically
    #[arg(long, value_name = "FILE", conflicts_with_all = ["isolation", "strongest"])]
    pub(super) messages: Option<PathBuf>,
    /// Give a verdict even if operations of an unknown type were skipped, assuming that they
    /// changed nothing
    #[arg(long)]
    ignore_unknown: bool,
    /// Print one JSON object per verdict; with several records, each has the field `record`
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) limits: limits::CheckLimits,
    #[command(flatten)]
    programs: programs::ProgramArgs,
    /// Follow a history while it is being written, until the run ends or Ctrl-C
    #[arg(long)]
    follow: bool,
    /// With --follow: stop at the first violation
    #[arg(long, requires = "follow")]
    pub(super) fail_fast: bool,
}

fn format_parser() -> PossibleValuesParser {
    import::FORMATS
        .map(|format| PossibleValue::new(format.name).help(format.about))
        .into()
}

fn object_parser() -> PossibleValuesParser {
    let kinds = import::ImportedObjectKind::ALL.map(|object| object.name());
    PossibleValuesParser::new(kinds.into_iter().chain([file::CUSTOM_OBJECT]))
}

/// Exit codes, the most severe first. If several records are checked, a violation in one takes
/// precedence over an error in another.
const CODES_BY_SEVERITY: [u8; 7] = [
    1,
    exit::HARNESS_ERROR,
    exit::USAGE,
    exit::INTERRUPTED,
    exit::INSUFFICIENT,
    2,
    exit::PASS,
];

pub(super) fn run_check(args: &CheckArgs) -> CliResult {
    if args.follow && args.records.len() > 1 {
        let error = anyhow::anyhow!("--follow works with one record only");
        return Err(CliError::usage(error));
    }
    if args.messages.is_some() && args.records.len() > 1 {
        let error = anyhow::anyhow!("--messages works with one record only");
        return Err(CliError::usage(error));
    }
    args.limits.limit_memory()?;
    if args.records.iter().any(|record| is_large_record(record)) {
        pages::use_huge_pages();
    }
    // The program aborts if memory runs out, so set the exit code for that case now.
    abort::set_abort_exit_code(ResultClass::Inconclusive.exit_code());
    if let [record] = args.records.as_slice() {
        if args.follow {
            return follow::check_while_following(args, record);
        }
        return check_record(args, record);
    }
    let mut codes = Vec::new();
    for record in &args.records {
        // A record that cannot be read does not prevent the check of the others.
        codes.push(
            check_record(args, record).unwrap_or_else(|failure| failure.print_and_exit_code()),
        );
        // If the process aborts while checking the next record, its exit code must still report a
        // violation found in this one.
        let unknown = ResultClass::Inconclusive.exit_code();
        abort::set_abort_exit_code(most_severe_code(&[&codes[..], &[unknown]].concat()));
    }
    Ok(most_severe_code(&codes))
}

/// Whether the history at `record` (a file or a run directory) is large enough that huge memory
/// pages speed up the check.
fn is_large_record(record: &Path) -> bool {
    const BYTES: u64 = 8 << 20;
    let files = [record.to_owned(), record.join("history.jsonl")];
    let sizes = files.iter().filter_map(|file| file.metadata().ok());
    sizes
        .map(|metadata| metadata.len())
        .any(|length| length >= BYTES)
}

fn most_severe_code(codes: &[u8]) -> u8 {
    let code = CODES_BY_SEVERITY
        .into_iter()
        .find(|code| codes.contains(code));
    code.unwrap_or(exit::INSUFFICIENT)
}

fn check_record(args: &CheckArgs, record: &Path) -> CliResult {
    let history_file = match record.is_dir() {
        true => history_input::find_history_in(record).map_err(CliError::usage)?,
        false => Some(record.to_owned()),
    };
    match history_file {
        Some(file) => file::check_file(args, record, file),
        None => check_run(args, record),
    }
}

fn result_class_for(verdict: &Verdict) -> ResultClass {
    let found = (verdict.validity == Validity::Invalid).then_some(ResultClass::Violation);
    match classify(found, &verdict.all_gaps()).0 {
        // Without a plan, no minimum of evidence applies.
        ResultClass::Insufficient => ResultClass::Inconclusive,
        class => class,
    }
}

/// Reads the messages from the file given by --messages, or else from the run.
pub(super) fn read_messages(
    args: &CheckArgs,
    run: Option<&RunDir>,
) -> Result<MessageJournal, CliError> {
    let read = match (&args.messages, run) {
        (Some(path), _) => record::messages(path),
        (None, Some(dir)) => record::messages_of(dir),
        (None, None) => return Ok(MessageJournal::default()),
    };
    read.map_err(CliError::usage)
}

pub(super) enum CheckMethod {
    Applicable,
    Models(Vec<&'static dyn Checker>),
    /// Checks transactions at this isolation level.
    Isolation(String),
    /// Checks every consistency model.
    Strongest,
}

impl CheckMethod {
    /// Chooses how to check the history from the arguments. If the history has no timestamps, the
    /// default is to check serializability.
    pub(super) fn from_args(args: &CheckArgs, has_timestamps: bool) -> Result<Self, CliError> {
        if args.strongest {
            return Ok(Self::Strongest);
        }
        if let Some(level) = &args.isolation {
            return options::resolve_level(level).map(Self::Isolation);
        }
        if !args.models.is_empty() {
            let checkers = args.models.iter().map(|name| find_checker(name));
            return Ok(Self::Models(checkers.collect::<Result<_, _>>()?));
        }
        match has_timestamps {
            true => Ok(Self::Applicable),
            false => Ok(Self::Isolation("serializable".to_owned())),
        }
    }

    /// The recorded assumptions, overridden by those of the command line.
    pub(super) fn merged_assumptions(
        &self,
        recorded: Assumptions,
        args: &CheckArgs,
    ) -> Result<Assumptions, CliError> {
        let mut assume = options::apply_assume_options(recorded, &args.assume)?;
        if matches!(self, Self::Isolation(_)) {
            assume.isolation = None;
        }
        Ok(assume)
    }

    pub(super) const fn is_default(&self) -> bool {
        matches!(self, Self::Applicable)
    }
}

fn record_display_name(record: &Path) -> String {
    if record == Path::new("-") {
        "standard input".into()
    } else {
        record.display().to_string()
    }
}

/// Checks a history by `method`, prints the verdicts, and returns the exit code. `has_skipped` is
/// whether the importer skipped unknown operations.
pub(super) fn judge_history(
    args: &CheckArgs,
    path: &Path,
    method: &CheckMethod,
    record: &RunRecord,
    has_skipped: bool,
    progress: &CheckProgress,
) -> CliResult {
    child::audit_faults(&record.history)?;
    let _deadline = args.limits.start_deadline()?;
    let budget = args.limits.search_budget();
    // Print each verdict immediately, since the next checker may run out of memory.
    let reported = RefCell::new(Vec::new());
    let report = |verdict: Verdict| {
        let mut verdict = child::add_budget_hint(verdict, "--time and --memory");
        if has_skipped {
            verdict = downgrade_to_unknown(verdict);
        }
        let class = result_class_for(&verdict);
        let mut reported = reported.borrow_mut();
        reported.push(verdict);
        print_verdicts(&reported, reported.len() - 1, args, path)?;
        if class == ResultClass::Violation {
            abort::set_abort_exit_code(ResultClass::Violation.exit_code());
        }
        anyhow::Ok(class)
    };
    let run_checkers = |checkers: &[&dyn Checker], gaps: &[Gap]| {
        let judge = |checker: &&dyn Checker| {
            progress.set_phase(&format!("checking: {}", checker.name()));
            let mut verdict = tribunal_checkers::judge(*checker, record, budget);
            if checker.name() == "linearizable" {
                verdict = verdict.with_gaps(gaps.to_vec());
            }
            // A checker that the user named always reports its verdict. An automatically chosen
            // checker is omitted if it had nothing to check, and another one has already decided.
            let is_moot = method.is_default()
                && tribunal_checkers::is_moot(&verdict, &reported.borrow(), &record.history);
            (!is_moot).then(|| report(verdict))
        };
        let classes = checkers.iter().filter_map(judge);
        classes.collect::<Result<Vec<_>, _>>()
    };
    let classes = match method {
        CheckMethod::Applicable => {
            let mut checkers = tribunal_checkers::applicable(&record.history);
            checkers.extend(tribunal_checkers::of_messages(&record.messages));
            let (decided, gaps) = tribunal_checkers::judge_without_final_reads(record, budget);
            let classes = run_checkers(&checkers, &gaps)?.into_iter().map(Ok);
            let decided = decided.into_iter().map(report);
            classes.chain(decided).collect::<Result<_, _>>()?
        }
        CheckMethod::Models(checkers) => run_checkers(checkers, &[])?,
        CheckMethod::Isolation(level) => {
            progress.set_phase("checking the transactions");
            let judge = IsolationJudge::new(record, budget);
            let verdicts = judge.verdicts(level).into_iter();
            verdicts.map(report).collect::<Result<_, _>>()?
        }
        CheckMethod::Strongest => {
            progress.set_phase("checking every consistency model");
            return options::print_models(&judge_models(record, has_skipped, budget), args, path);
        }
    };
    if classes.is_empty() {
        print_verdicts(&[], 0, args, path)?;
    }
    Ok(ResultClass::combine(classes).map_or(exit::INSUFFICIENT, ResultClass::exit_code))
}

/// Checks every model. If operations were skipped, every status is unknown.
fn judge_models(record: &RunRecord, has_skipped: bool, budget: Budget) -> Vec<ModelVerdict> {
    let strongest = match is_transactional(&record.history) {
        true => tribunal_checkers::strongest_isolation,
        false => tribunal_checkers::strongest,
    };
    let with_initial = tribunal_checkers::with_initial(record);
    let mut models = strongest(&with_initial.history, budget);
    for model in models.iter_mut().filter(|_| has_skipped) {
        model.standing = ModelStatus::Unknown;
        model.why = "unknown operations were skipped; --ignore-unknown assumes that they changed \
                     nothing"
            .into();
    }
    models
}

/// Turns a verdict into unknown, because skipped operations may have had any effect.
fn downgrade_to_unknown(verdict: Verdict) -> Verdict {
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

/// Whether the history has transactions, and so is checked against isolation levels rather than
/// against consistency models for single operations.
fn is_transactional(history: &History) -> bool {
    let mut calls = history.calls().iter();
    calls.any(|call| {
        matches!(
            call.operation.kind(),
            OperationKind::Txn | OperationKind::Append
        )
    })
}

pub(super) fn find_checker(name: &str) -> Result<&'static dyn Checker, CliError> {
    tribunal_checkers::find(name).ok_or_else(|| {
        let names: Vec<&str> = tribunal_checkers::ALL.iter().map(|c| c.name()).collect();
        usage!(
            "unknown checker `{name}`; the checkers are {}",
            names.join(", ")
        )
    })
}

/// Checks a recorded run, by default with the checkers that its plan specifies.
pub(super) fn check_run(args: &CheckArgs, record: &Path) -> CliResult {
    let dir = RunDir::at(record);
    let plan = read_recorded_plan(&dir)?;
    let info: RunInfo = record::read_json(&dir.info()).map_err(CliError::usage)?;
    let journal = record::history(&dir.history()).map_err(CliError::usage)?;
    if journal.truncated {
        note!("the last line of the history is incomplete, and was skipped");
    }
    if args.programs.is_given() {
        return programs::check_with_programs(
            args,
            record,
            &journal.history,
            Some(&plan),
            journal.truncated,
        );
    }
    let method = CheckMethod::from_args(args, true)?;
    if !method.is_default() {
        let run_record = RunRecord {
            assume: method.merged_assumptions(journal.header.assume, args)?,
            history: journal.history,
            messages: read_messages(args, Some(&dir))?,
            ..RunRecord::default()
        };
        let progress = CheckProgress::start("checking");
        return judge_history(args, record, &method, &run_record, false, &progress);
    }
    judge_as_planned(args, record, (&dir, &plan), info)
}

/// Checks a run with the checkers of its plan, and rewrites its verdict and reports.
fn judge_as_planned(
    args: &CheckArgs,
    record: &Path,
    (dir, plan): (&RunDir, &Plan),
    mut info: RunInfo,
) -> CliResult {
    let given = [
        ("--assume", !args.assume.is_empty()),
        ("--messages", args.messages.is_some()),
    ];
    if let Some((option, _)) = given.iter().find(|(_, given)| *given) {
        return Err(usage!(
            "{option} needs --model for a run directory; without --model, the run is checked as its plan specifies"
        ));
    }
    let runtime = stop::new_runtime()?;
    let limited = Plan {
        judge: args.limits.apply_to(plan.judge.clone()),
        ..plan.clone()
    };
    let trust = Trust::given(args.programs.trust);
    let is_partial = trust == Trust::Untrusted && programs::note_untrusted_programs(plan);
    let judgement = runtime.block_on(child::judge_in_child(dir, &limited, trust));
    let ending = ExecutionOutcome::read(dir, &info);
    let mut verdict = judge::conclude(plan, &judgement, &ending);
    crate::run::use_display_names(plan, &info, &mut verdict);
    if !ending.interrupted {
        info.class = verdict.class;
    }
    if args.json {
        print_json(&verdict, args, record)?;
    } else {
        let result = RunResult {
            dir,
            info: &info,
            verdict: &verdict,
            detail: output::OutputDetail::Full,
        };
        result.describe_verdict().print();
        let (shown, mut verdicts) = (result.list_shown_gaps(), verdict.verdicts.clone());
        for verdict in &mut verdicts {
            verdict.gaps.retain(|gap| !shown.contains(gap));
        }
        print_verdicts(&verdicts, 0, args, record)?;
    }
    let code = verdict.class.exit_code();
    abort::set_abort_exit_code(code);
    if is_partial {
        // The stored verdict, which the user's programs gave, says more than this one.
        return Ok(code);
    }
    // Failing to write is not an error, since the directory may be a read-only archive.
    match record::write_all(dir, &info, &verdict, plan) {
        Ok(()) if args.json => {}
        Ok(()) => say!(
            "report  {}",
            output::relative_to_cwd(&dir.report()).display()
        ),
        Err(e) => note!("cannot write the verdict and the reports: {e:#}"),
    }
    Ok(code)
}

#[derive(serde::Serialize)]
struct RecordVerdict<'a, T> {
    record: &'a str,
    #[serde(flatten)]
    verdict: &'a T,
}

/// Prints a verdict as one line of JSON. With several records, it adds the field `record`.
fn print_json(
    verdict: &impl serde::Serialize,
    args: &CheckArgs,
    record: &Path,
) -> anyhow::Result<()> {
    let name = record_display_name(record);
    let line = match args.records.len() {
        1 => serde_json::to_string(verdict),
        _ => serde_json::to_string(&RecordVerdict {
            record: &name,
            verdict,
        }),
    };
    crate::program::terminal::print_json(&line.context("cannot serialize the verdict")?);
    Ok(())
}

/// Prints the verdicts from index `first_new` on. The earlier ones have already been printed.
fn print_verdicts(
    verdicts: &[Verdict],
    first_new: usize,
    args: &CheckArgs,
    record: &Path,
) -> anyhow::Result<()> {
    let prefix = match args.records.len() {
        1 => String::new(),
        _ => format!("{}: ", record_display_name(record)),
    };
    if verdicts.is_empty() {
        note!(
            "{prefix}no checker applies automatically; choose one with --model (see `tribunal list checkers`), or your own with --custom-model"
        );
    }
    for (at, verdict) in verdicts.iter().enumerate().skip(first_new) {
        // Several checkers often report an anomaly in the same operations. Print the explanation
        // only for the first of them.
        let calls = |verdict: &Verdict| Some(verdict.anomalies.first()?.calls.clone());
        let first_calls = calls(verdict).filter(|calls| !calls.is_empty());
        let mut before = verdicts.iter().take(at);
        let same = before.find(|other| first_calls.is_some() && calls(other) == first_calls);
        if args.json {
            print_json(verdict, args, record)?;
        } else {
            print_verdict(verdict, &prefix, same);
        }
    }
    Ok(())
}

/// Prints a verdict. `duplicate_of` is an earlier verdict whose anomaly involves the same
/// operations; if given, the explanation is not repeated.
pub(super) fn print_verdict(verdict: &Verdict, prefix: &str, duplicate_of: Option<&Verdict>) {
    let (style, word) = match verdict.validity {
        Validity::Valid => (output::GOOD, "valid"),
        Validity::Unknown => (output::UNSURE, "unknown"),
        Validity::Invalid => (output::BAD, "invalid"),
    };
    let checker = &verdict.checker;
    let summary = match duplicate_of {
        Some(other) => format!("the same anomaly that {} found", other.checker),
        None => visible(&verdict.summary).into_owned(),
    };
    say!("{style}{word:<8}{style:#} {checker:<17} {prefix}{summary}");
    output::print_gaps(&verdict.gaps);
    if let Some(anomaly) = verdict.anomalies.first() {
        if duplicate_of.is_none() {
            for fact in &anomaly.facts {
                say!("  · {}", visible(fact));
            }
        }
        let name = visible(&anomaly.name);
        say!("  {name} (see `tribunal explain {name}`)");
        let more = verdict.anomalies_total.saturating_sub(1);
        if more > 0 {
            say!("  and {more} more found by {checker}");
        }
    }
}

pub(super) fn read_recorded_plan(dir: &RunDir) -> Result<Plan, CliError> {
    if !dir.plan().is_file() {
        return Err(usage!(
            "{} is not the directory of a run: it has no plan.yaml",
            dir.path().display()
        ));
    }
    suite::load_recorded(&dir.plan())?
        .ok_or_else(|| usage!("{} contains no plan", dir.plan().display()))
}
