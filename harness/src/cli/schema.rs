//! `tribunal schema`: prints the JSON schemas of suites and of the files of a run.

use clap::Args;
use tribunal_results::schema::{self, PublishedSchema};

use super::result_format::ReplayJson;
use super::{CliError, CliResult, exit};
use crate::campaign::search::SearchJson;
use crate::suite::{self, closest_name};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tribunal schema                   list all schemas
  tribunal schema verdict           print the schema of verdict.json, with all reason codes
  tribunal schema suite > suite.schema.json
                                    for completion in editors; then begin your suites with
                                    # yaml-language-server: $schema=suite.schema.json")]
pub(super) struct SchemaArgs {
    /// Schema to print [default: list all]
    name: Option<String>,
}

/// All published schemas. They include the anomaly names that the checkers report.
fn published_schemas() -> anyhow::Result<Vec<PublishedSchema>> {
    let checkers = tribunal_checkers::ALL.iter();
    let anomalies: Vec<&str> = checkers
        .flat_map(|checker| checker.anomalies())
        .copied()
        .collect();
    let mut schemas = schema::published(&anomalies);
    schemas.push(PublishedSchema {
        name: "suite",
        file: "suite.json",
        about: "a suite, for completion in editors",
        schema: suite::schema(&suite::Catalogue::built_in()).try_into()?,
    });
    schemas.push(PublishedSchema {
        name: "search",
        file: "search.json",
        about: "the result of `search --format json`, and its JSON report",
        schema: schemars::schema_for!(SearchJson<'_>),
    });
    schemas.push(PublishedSchema {
        name: "replay",
        file: "replay.json",
        about: "the result of `replay --format json`",
        schema: schemars::schema_for!(ReplayJson),
    });
    Ok(schemas)
}

pub(super) fn print_schema(args: &SchemaArgs) -> CliResult {
    let schemas = published_schemas()?;
    let Some(name) = &args.name else {
        for entry in &schemas {
            say!("{:<18} {}", entry.name, entry.about);
        }
        return Ok(exit::PASS);
    };
    let Some(selected) = schemas.iter().find(|entry| entry.name == name) else {
        let known: Vec<&str> = schemas.iter().map(|entry| entry.name).collect();
        let hint = closest_name(name, &known);
        let hint = hint.map_or(String::new(), |near| format!("; did you mean `{near}`?"));
        let error = anyhow::anyhow!("unknown schema `{name}`{hint} (`tribunal schema` lists all)");
        return Err(CliError::usage(error));
    };
    let text = serde_json::to_string_pretty(&selected.schema).map_err(anyhow::Error::new)?;
    say!("{text}");
    Ok(exit::PASS)
}
