//! The command line. Each subcommand has its own file.
//!
//! Exit codes are decided here and nowhere else; they are documented in [`exit`].

/// An error that the user can fix: wrong arguments, or a wrong file.
macro_rules! usage {
    ($($message:tt)+) => {
        crate::cli::CliError::usage(anyhow::anyhow!($($message)+))
    };
}

mod adapter;
mod campaign;
mod check;
mod compare;
mod completions;
mod doctor;
pub mod exit;
mod explain;
mod export;
mod futures;
mod github;
mod help;
mod history_input;
mod init;
mod isolation;
mod known;
mod list;
mod maelstrom;
mod merge;
mod namespaces;
mod node;
mod output;
mod profile;
mod progress;
mod prove;
mod regression;
mod replay;
mod report;
mod result_format;
mod run;
mod run_args;
mod run_result;
mod schema;
mod search;
mod select;
#[cfg(feature = "serve")]
mod serve;
mod shrink;
#[cfg(test)]
mod snapshot_tests;
mod stop;
mod triage;
mod trials;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;

use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use tribunal_results::ResultClass;
pub(crate) use tribunal_results::run::quoted;

use crate::cluster::guard;
use crate::program::{abort, escape, name_service, secrets, temporary, terminal};
use crate::suite::SuiteError;

const AFTER_HELP: &str = "\
Examples:
  tribunal                          run the demo: a correct system passes, a planted bug is found
  tribunal init                     create a test for your own system
  tribunal search tribunal/suite.yaml
                                    search for failures in it, here or in CI
  tribunal run tribunal/suite.yaml  run the suite once, as it is written
  tribunal help search              show the options of a command

Exit codes:
  0    pass
  1    violation
  2    inconclusive: a checker could not decide
  3    insufficient evidence, or no run selected
  4    regression: a metric fails a gate of the suite, or is worse than the saved metrics
  64   usage error: the command line, a suite or an input file is wrong
  70   harness error: Tribunal could not execute the run
  130  interrupted
If several runs end differently, the most severe result decides: 1, 70, 130, 3, 2, 4, 0.";

/// Test a distributed system with fault injection, on one machine.
///
/// Tribunal starts real node processes on loopback addresses. It kills, pauses and partitions them
/// while clients use them, and checks the recorded history: linearizability, transactions, locks
/// and more. It needs no SSH, no JVM and no containers. Disk faults need FUSE.
#[derive(Debug, Parser)]
#[command(name = "tribunal", version = crate::run::version(), after_help = AFTER_HELP)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a test for your own system: a suite, an adapter and a CI file
    Init(init::InitArgs),
    /// Search for a failing run by varying the faults of a suite, guided by coverage
    Search(search::SearchArgs),
    /// Run a test suite: a YAML file or a built-in suite
    Run(Box<run_args::RunArgs>),
    /// Measure how reliably and how fast the checkers find planted bugs
    Prove(prove::ProveArgs),
    /// Replay a recorded run with the same faults, and count how often it fails
    Replay(replay::ReplayArgs),
    /// Shrink a failing run to a minimal suite that still fails
    Shrink(shrink::ShrinkArgs),
    /// Check a recorded run or a history file
    Check(check::CheckArgs),
    /// Regenerate the reports of a run, merge results, or collect CI artifacts
    Report(report::ReportArgs),
    /// Show which anomalies the isolation levels of a SQL database prevent
    Isolation(Box<isolation::IsolationArgs>),
    /// Group the violations of many runs, and show how to reproduce each group
    Triage(triage::TriageArgs),
    /// Compare the metrics of runs with saved ones, or save them
    Compare(compare::CompareArgs),
    /// Export a history as a trace, as EDN for Jepsen's tools, or as JSON
    Export(export::ExportArgs),
    /// Print the JSON schemas of suites, histories and verdicts
    Schema(schema::SchemaArgs),
    /// Browse recorded and live runs in a web browser
    #[cfg(feature = "serve")]
    Serve(serve::ServeArgs),
    /// List the suites, targets, planted bugs, workloads, faults and checkers
    List(list::ListArgs),
    /// Explain an anomaly, a fault or a term
    Explain(explain::ExplainArgs),
    /// Show the profiles of .tribunal.yaml
    Config(profile::ConfigArgs),
    /// Check this machine and suggest fixes
    Doctor(doctor::DoctorArgs),
    /// Print a completion script for a shell
    Completions(completions::CompletionsArgs),
    /// Print the manual page, or write the pages of all commands
    Man(completions::ManArgs),
    /// Test an adapter (a client in any language) for conformance
    Adapter(adapter::AdapterArgs),
    /// Test an unmodified node program written for Maelstrom
    Maelstrom(maelstrom::MaelstromArgs),
    /// Run one node of a reference target by hand
    Node(node::NodeArgs),
    /// Print the version
    #[command(hide = true)]
    Version,
    /// Kill the processes that a run leaves behind (internal)
    #[command(hide = true)]
    Guard,
    /// Remove the temporary files that a command leaves behind (internal)
    #[command(hide = true)]
    Sweep,
    /// Run as the first process of the deterministic machine (internal)
    #[command(hide = true)]
    Guest(node::GuestArgs),
    /// Record a run in the deterministic machine (internal)
    #[command(hide = true)]
    Record(node::GuestRecordArgs),
    /// Record a run in a private network (internal)
    #[command(hide = true)]
    RecordInChild(node::ChildRecordArgs),
    /// Delay threads of a run in the deterministic machine (internal)
    #[command(hide = true)]
    HoldUp { seed: u64, spared: u32 },
    /// Serve the script of an embedded store (internal)
    #[command(hide = true)]
    HostScript(node::HostScriptArgs),
    /// Judge a run directory and print findings (internal)
    #[command(hide = true)]
    Judge(check::judge_process::JudgeArgs),
}

/// The `--out` option, shared by the commands that execute runs.
#[derive(Debug, Clone, Default, Args)]
struct OutputArgs {
    /// Output directory for runs; created if missing
    #[arg(
        long,
        value_name = "DIR",
        default_value = "results/runs",
        env = "TRIBUNAL_OUT"
    )]
    out: std::path::PathBuf,
}

fn parse_command() -> Result<Option<Command>, clap::Error> {
    let mut arguments = std::env::args_os().skip(1);
    // Fast path: nodes start often, and building the parser for all commands takes time.
    if arguments.next().is_some_and(|word| word == "node")
        && let Some(node) = node::NodeArgs::parse(arguments)
    {
        return Ok(Some(Command::Node(node)));
    }
    let mut parser = definition();
    let mut matches =
        parser.try_get_matches_from_mut(run_args::attach_round_limit(std::env::args_os()))?;
    let cli = Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut parser))?;
    Ok(cli.command)
}

/// The definition of the command line. A test generates the reference from it.
pub fn definition() -> clap::Command {
    help::group_commands(help::group_options(Cli::command()))
}

/// Runs the command line, and returns the documented [exit code](exit).
pub fn main() -> ExitCode {
    if let Some(code) = crate::cluster::run_if_reaper() {
        return code;
    }
    name_service::use_built_in_sources();
    secrets::mask_all_cuts();
    let command = match parse_command() {
        Ok(command) => command,
        Err(e) => {
            let code = if e.use_stderr() {
                exit::USAGE
            } else {
                exit::PASS
            };
            let text = escape::mark_styles(&e.render().ansi().to_string());
            if e.use_stderr() {
                note!("{}", text.trim_end());
            } else {
                terminal::print_results(format_args!("{text}"));
            }
            return ExitCode::from(exit_code_after_output(code, true));
        }
    };
    let only_prints = command.as_ref().is_some_and(Command::is_print_only);
    if !command.as_ref().is_some_and(Command::is_supervised)
        && let Err(e) = abort::install_abort_handler()
    {
        note!(
            "cannot install the abort handler, so running out of memory gives an undocumented exit code: {e}"
        );
    }
    // The deterministic machine ends as a whole, and a further process would change what it replays.
    if !matches!(
        command,
        Some(Command::Guest(_) | Command::Record(_) | Command::Guard)
    ) && let Ok(program) = std::env::current_exe()
    {
        temporary::enable_sweeper(program);
    }
    // The panic hook has already printed the message.
    let code = catch_unwind(AssertUnwindSafe(|| run_command(command))).unwrap_or_else(|_| {
        let bad = output::BAD;
        note!(
            "{bad}error: {bad:#}this is a bug in Tribunal; please report it with the lines above"
        );
        exit::HARNESS_ERROR
    });
    temporary::dismiss_sweeper();
    ExitCode::from(exit_code_after_output(code, only_prints))
}

/// Adjusts the exit code if writing to standard output failed. Such a failure is an error only for
/// commands whose sole purpose is to print (`is_print_only`).
fn exit_code_after_output(code: u8, is_print_only: bool) -> u8 {
    let Some(reason) = terminal::stdout_error() else {
        return code;
    };
    let bad = output::BAD;
    note!("{bad}error: {bad:#}cannot write to standard output: {reason}");
    match (code, is_print_only) {
        (exit::PASS, true) => exit::HARNESS_ERROR,
        _ => code,
    }
}

impl Command {
    fn is_print_only(&self) -> bool {
        match self {
            Self::Run(args) => args.dry_run,
            Self::Man(args) => args.dir.is_none(),
            Self::Schema(_)
            | Self::List(_)
            | Self::Explain(_)
            | Self::Config(_)
            | Self::Version
            | Self::Completions(_) => true,
            _ => false,
        }
    }

    /// Whether this is an internal command whose parent process interprets its exit status,
    /// including an abort.
    const fn is_supervised(&self) -> bool {
        matches!(
            self,
            Self::Node(_) | Self::Guard | Self::Judge(_) | Self::Guest(_) | Self::HoldUp { .. }
        )
    }
}

fn run_command(command: Option<Command>) -> u8 {
    let result = match command {
        None => run::run_suite(run_args::RunArgs::demo()),
        Some(Command::Init(args)) => init::run_init(&args),
        Some(Command::Run(args)) => run::run_suite(*args),
        Some(Command::Prove(args)) => prove::run_prove(&args),
        Some(Command::Replay(args)) => replay::run_replay(&args),
        Some(Command::Search(args)) => search::run_search(&args),
        Some(Command::Shrink(args)) => shrink::run_shrink(&args),
        Some(Command::Check(args)) => check::run_check(&args),
        Some(Command::Report(args)) => report::run_report(&args),
        Some(Command::Isolation(args)) => isolation::run_isolation_test(&args),
        Some(Command::Triage(args)) => triage::run_triage(&args),
        Some(Command::Compare(args)) => compare::run_compare(&args),
        Some(Command::Export(args)) => export::run_export(&args),
        Some(Command::Schema(args)) => schema::print_schema(&args),
        #[cfg(feature = "serve")]
        Some(Command::Serve(args)) => serve::run_server(&args),
        Some(Command::List(args)) => list::run_list(&args),
        Some(Command::Explain(args)) => explain::explain_anomaly(&args),
        Some(Command::Config(args)) => profile::show_config(&args),
        Some(Command::Doctor(args)) => doctor::run_doctor(&args),
        Some(Command::Completions(args)) => completions::print_completions(&args),
        Some(Command::Man(args)) => completions::write_man_pages(&args),
        Some(Command::Adapter(args)) => adapter::run_adapter_test(&args),
        Some(Command::Maelstrom(args)) => maelstrom::run_maelstrom(&args),
        Some(Command::Node(args)) => node::run_node(args),
        Some(Command::Version) => {
            say!("tribunal {}", crate::run::version());
            Ok(exit::PASS)
        }
        Some(Command::Guard) => Ok(u8::from(guard::guard_main() != ExitCode::SUCCESS)),
        Some(Command::Sweep) => {
            temporary::run_sweeper();
            Ok(exit::PASS)
        }
        Some(Command::Judge(args)) => check::judge_process::run_judge_process(&args),
        Some(Command::HostScript(args)) => node::host_script(&args),
        Some(Command::Guest(_)) => Ok(node::run_guest_init()),
        Some(Command::Record(args)) => node::record_in_guest(&args),
        Some(Command::RecordInChild(args)) => node::record_in_child(args),
        Some(Command::HoldUp { seed, spared }) => node::delay_threads(seed, spared),
    };
    result.unwrap_or_else(|failure| failure.print_and_exit_code())
}

/// Returns the exit code for a result class, given whether the output files could be `written`. A
/// write error is a harness error, unless the class is a violation, which takes precedence.
fn exit_code_after_writing(class: ResultClass, written: anyhow::Result<()>) -> CliResult {
    let Err(error) = written else {
        return Ok(class.exit_code());
    };
    let class = ResultClass::combine([class, ResultClass::HarnessError]);
    let code = class.map_or(exit::HARNESS_ERROR, ResultClass::exit_code);
    Err(CliError::new(code, error))
}

#[derive(Debug)]
struct CliError {
    code: u8,
    error: anyhow::Error,
    /// Whether the message already has its `error:` label.
    rendered: bool,
}

impl CliError {
    fn new(code: u8, error: impl Into<anyhow::Error>) -> Self {
        Self {
            code,
            error: error.into(),
            rendered: false,
        }
    }

    /// An error that the user can fix, such as wrong arguments or a wrong file.
    fn usage(error: impl Into<anyhow::Error>) -> Self {
        Self::new(exit::USAGE, error)
    }

    /// Prints the error, and returns the exit code.
    fn print_and_exit_code(&self) -> u8 {
        let (bad, label) = (output::BAD, if self.rendered { "" } else { "error: " });
        note!("{bad}{label}{bad:#}{:#}", self.error);
        self.code
    }
}

impl From<SuiteError> for CliError {
    fn from(error: SuiteError) -> Self {
        Self {
            code: match error.nothing_selected() {
                true => exit::INSUFFICIENT,
                false => exit::USAGE,
            },
            // Colours are removed if there is no terminal.
            error: anyhow::anyhow!(escape::mark_styles(&error.render(true))),
            rendered: true,
        }
    }
}

impl From<anyhow::Error> for CliError {
    fn from(error: anyhow::Error) -> Self {
        Self::new(exit::HARNESS_ERROR, error)
    }
}

/// An exit code, or why the command failed.
type CliResult = Result<u8, CliError>;
