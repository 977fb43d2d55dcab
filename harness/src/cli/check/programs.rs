//! The options that run a user's model or rules: `--trust`, `--custom-model` and `--custom-rules`.

use std::path::Path;

use clap::Args;
use tribunal_checkers::custom::{self, CustomSpec};
use tribunal_results::{History, ResultClass, Verdict};

use super::{CheckArgs, downgrade_to_unknown, print_verdicts, result_class_for};
use crate::cli::{CliError, CliResult, exit};
use crate::judge::{child, programs};
use crate::suite::plan::Plan;

#[derive(Debug, Args)]
pub(in crate::cli) struct ProgramArgs {
    /// Run the model and the rules that a run directory names. Without this, no program from a
    /// run directory is executed
    #[arg(long)]
    pub(super) trust: bool,
    /// Check linearizability against your own model, which this command runs (see docs/how-to/models.md)
    #[arg(long, value_name = "COMMAND", value_parser = parse_command, conflicts_with_all = EXCLUDED)]
    custom_model: Option<UserCommand>,
    /// Check your own rules, which this command runs
    #[arg(long, value_name = "COMMAND", value_parser = parse_command, conflicts_with_all = EXCLUDED)]
    custom_rules: Option<UserCommand>,
    /// With --custom-model: the argument that partitions the history [default: as in the run's plan]
    #[arg(long, value_name = "ARGUMENT", requires = "custom_model")]
    key: Option<String>,
}

/// The options that choose other checkers, or their input.
const EXCLUDED: [&str; 6] = [
    "models",
    "isolation",
    "strongest",
    "follow",
    "assume",
    "messages",
];

#[derive(Clone, Debug)]
struct UserCommand(Vec<String>);

fn parse_command(text: &str) -> Result<UserCommand, String> {
    let words = shlex::split(text).filter(|words| !words.is_empty());
    let expected = || "expected a command, such as \"python3 model.py\"".to_owned();
    words.map(UserCommand).ok_or_else(expected)
}

impl ProgramArgs {
    pub(super) const fn is_given(&self) -> bool {
        self.custom_model.is_some() || self.custom_rules.is_some()
    }
}

/// Checks a history with the programs of the command line, prints the verdicts, and returns the exit
/// code. `plan` is that of the run which recorded it, if any.
pub(super) fn check_with_programs(
    args: &CheckArgs,
    path: &Path,
    history: &History,
    plan: Option<&Plan>,
    has_skipped: bool,
) -> CliResult {
    child::audit_faults(history)?;
    let _deadline = args.limits.start_deadline()?;
    let ProgramArgs {
        custom_model,
        custom_rules,
        key,
        ..
    } = &args.programs;
    let options = plan.and_then(Plan::custom_options);
    let mut spec = options.map_or_else(CustomSpec::default, |it| it.spec(history));
    spec.key = key.clone().or(spec.key);
    let mut verdicts: Vec<Verdict> = Vec::new();
    let mut failure = None;
    for (checker, command) in [(custom::MODEL, custom_model), (custom::RULES, custom_rules)] {
        let Some(UserCommand(command)) = command else {
            continue;
        };
        let budget = args.limits.search_budget();
        match programs::judge_by_program(checker, command, history, &spec, budget) {
            Ok(verdict) if has_skipped => verdicts.push(downgrade_to_unknown(verdict)),
            Ok(verdict) => verdicts.push(child::add_budget_hint(verdict, "--time and --memory")),
            Err(error) => {
                failure = Some(CliError::from(error).print_and_exit_code());
                continue;
            }
        }
        print_verdicts(&verdicts, verdicts.len() - 1, args, path)?;
    }
    let classes = verdicts.iter().map(result_class_for);
    let classes = classes.chain(failure.map(|_| ResultClass::HarnessError));
    Ok(ResultClass::combine(classes).map_or(exit::INSUFFICIENT, ResultClass::exit_code))
}

/// Says which programs of a run's plan were not executed. Returns whether there are any.
pub(super) fn note_untrusted_programs(plan: &Plan) -> bool {
    let Some(options) = plan
        .custom_options()
        .filter(|options| options.has_programs())
    else {
        return false;
    };
    for command in options.model().into_iter().chain(options.rules()) {
        let command = programs::describe_command(command);
        let command = tribunal_results::report::text::visible(&command);
        note!("this run is judged by `{command}`, which was not executed; add --trust to run it");
    }
    true
}
