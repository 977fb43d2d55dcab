//! The options `--assume`, `--isolation` and `--strongest`.

use std::path::Path;

use serde_json::Value as Json;
use tribunal_checkers::{ModelStatus, ModelVerdict, find, level_called, levels, other_names};
use tribunal_results::{Assumptions, ResultClass};

use super::{CheckArgs, print_json, record_display_name};
use crate::cli::{CliError, CliResult, exit, output};

/// Applies the `--assume` options. Each value is parsed as JSON, or else taken as a string.
pub(in crate::cli) fn apply_assume_options(
    assume: Assumptions,
    given: &[String],
) -> Result<Assumptions, CliError> {
    if given.is_empty() {
        return Ok(assume);
    }
    let mut fields = serde_json::to_value(assume).map_err(CliError::usage)?;
    for assignment in given {
        let (name, value) = assignment.split_once('=').unwrap_or((assignment, ""));
        let known = Assumptions::fields();
        if !known.iter().any(|field| field == name) || !assignment.contains('=') {
            return Err(usage!(
                "--assume {assignment}: write FIELD=VALUE, where FIELD is one of {}",
                known.join(", ")
            ));
        }
        let value = serde_json::from_str(value).unwrap_or_else(|_| Json::from(value));
        fields[name] = value;
        // Validate after each option, so that the error names the wrong one.
        serde_json::from_value::<Assumptions>(fields.clone())
            .map_err(|e| usage!("--assume {assignment}: {e}"))?;
    }
    serde_json::from_value(fields).map_err(CliError::usage)
}

/// Resolves the name of an isolation level, or one of its aliases.
pub(in crate::cli) fn resolve_level(name: &str) -> Result<String, CliError> {
    level_called(name).ok_or_else(|| {
        let hint = match find(name) {
            Some(_) => format!("`{name}` is a checker, so use --model {name}"),
            None => {
                let others = other_names().map(|(name, _)| name.to_owned());
                let names: Vec<String> = levels().chain(others).collect();
                format!("the levels are {}", names.join(", "))
            }
        };
        usage!("unknown isolation level `{name}`; {hint}")
    })
}

/// Prints for each consistency model whether the history satisfies it. Returns the exit code, which
/// is that of an inconclusive result if this is unknown for any model.
pub(super) fn print_models(models: &[ModelVerdict], args: &CheckArgs, record: &Path) -> CliResult {
    let standing = |standing: ModelStatus| match standing {
        ModelStatus::Holds => (output::GOOD, "holds"),
        ModelStatus::Unknown => (output::UNSURE, "unknown"),
        ModelStatus::Violated => (output::BAD, "violated"),
    };
    if args.json {
        let model = |m: &ModelVerdict| {
            let (_, word) = standing(m.standing);
            serde_json::json!({ "model": m.model, "standing": word, "why": m.why })
        };
        let models: Vec<_> = models.iter().map(model).collect();
        print_json(&serde_json::json!({ "models": models }), args, record)?;
    } else {
        if args.records.len() > 1 {
            say!("{}:", record_display_name(record));
        }
        let width = models.iter().map(|m| m.model.len()).max().unwrap_or(0);
        for m in models {
            let (style, word) = standing(m.standing);
            say!("{style}{word:<8}{style:#} {:<width$} {}", m.model, m.why);
        }
    }
    let unknown = models.iter().any(|m| m.standing == ModelStatus::Unknown);
    Ok(if unknown {
        ResultClass::Inconclusive.exit_code()
    } else {
        exit::PASS
    })
}
