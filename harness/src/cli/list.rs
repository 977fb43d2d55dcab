//! `tribunal list`: lists everything that suites can name.

use clap::{Args, ValueEnum};
use serde::Serialize;
use serde_json::json;
use tribunal_results::OperationKind;

use super::{CliResult, exit, output};
use crate::suite;

/// Width of the overview, in columns.
const WIDTH: usize = 78;

#[derive(Debug, Args)]
pub(super) struct ListArgs {
    /// Category to describe [default: the names of all]
    #[arg(value_enum)]
    what: Option<ListCategory>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ListCategory {
    /// Built-in suites
    Suites,
    /// Systems to test, with their planted bugs
    Targets,
    /// Operations that clients perform
    Workloads,
    /// Faults to inject
    Faults,
    /// Checkers, and the anomalies that each finds (the names for `expect`)
    Checkers,
}

#[derive(Serialize)]
struct ListItem {
    name: String,
    about: String,
    details: Vec<String>,
}

pub(super) fn run_list(args: &ListArgs) -> CliResult {
    if args.what.is_none() && !args.json {
        print_overview();
        return Ok(exit::PASS);
    }
    let is_selected = |category: &&ListCategory| args.what.is_none_or(|only| only == **category);
    for category in ListCategory::value_variants().iter().filter(is_selected) {
        let items = category_items(*category);
        let title = category
            .to_possible_value()
            .map(|v| v.get_name().to_owned())
            .unwrap_or_default();
        if args.json {
            say!("{}", json!({ title: items }));
            continue;
        }
        say!("{}{title}{:#}", output::GOOD, output::GOOD);
        for item in items {
            say!("  {}{}", output::pad_to_column(&item.name, 18), item.about);
            for detail in item.details {
                say!("  {:<18} {}{detail}{:#}", "", output::FAINT, output::FAINT);
            }
        }
        say!();
    }
    Ok(exit::PASS)
}

/// Prints the item names of each category, without descriptions.
fn print_overview() {
    for category in ListCategory::value_variants() {
        let value = category.to_possible_value();
        let title = value.as_ref().map_or("", |value| value.get_name());
        let names: Vec<String> = category_items(*category)
            .into_iter()
            .map(|item| item.name)
            .collect();
        say!("{}{title}{:#}", output::GOOD, output::GOOD);
        let options = textwrap::Options::new(WIDTH)
            .initial_indent("  ")
            .subsequent_indent("  ")
            .word_splitter(textwrap::WordSplitter::NoHyphenation);
        // Never break a name at a hyphen.
        let options = options.word_separator(textwrap::WordSeparator::AsciiSpace);
        say!("{}\n", textwrap::fill(&names.join("  "), options));
    }
    say!("For details, specify a category, such as `tribunal list targets`.");
}

fn category_items(category: ListCategory) -> Vec<ListItem> {
    let item = |name: &str, about: &str, details: Vec<String>| ListItem {
        name: name.into(),
        about: about.into(),
        details,
    };
    match category {
        ListCategory::Suites => suite::built_in()
            .iter()
            .map(|suite| item(suite.name, &suite.about(), Vec::new()))
            .collect(),
        ListCategory::Targets => tribunal_targets::ALL
            .iter()
            .map(|target| {
                item(
                    target.name(),
                    target.facts().about,
                    target_details(target.facts()),
                )
            })
            .collect(),
        ListCategory::Workloads => tribunal_workloads::ALL
            .iter()
            .map(|workload| {
                let judged = format!("checked by {}", workload.checkers().join(", "));
                let mut details = vec![
                    judged,
                    format!("needs {}", join_operations(workload.needs())),
                ];
                if !workload.instead().is_empty() {
                    details.push(format!("or only {}", join_operations(workload.instead())));
                }
                if !workload.uses().is_empty() {
                    details.push(format!("also uses {}", join_operations(workload.uses())));
                }
                item(workload.name(), workload.about(), details)
            })
            .collect(),
        ListCategory::Faults => tribunal_nemesis::ALL
            .iter()
            .map(|fault| item(fault.name(), fault.about(), Vec::new()))
            .collect(),
        ListCategory::Checkers => tribunal_checkers::ALL
            .iter()
            .map(|checker| {
                let finds = match checker.anomalies() {
                    [] => Vec::new(),
                    anomalies => vec![format!("finds {}", anomalies.join(", "))],
                };
                item(checker.name(), checker.about(), finds)
            })
            .collect(),
    }
}

fn join_operations(kinds: &[OperationKind]) -> String {
    let names: Vec<&str> = kinds.iter().map(|kind| kind.name()).collect();
    names.join(", ")
}

fn target_details(target: tribunal_targets::target::TargetFacts) -> Vec<String> {
    let mut details = vec![
        format!("claims {}", target.claims),
        match target.survives {
            [] => "tolerates no faults".to_owned(),
            faults => format!("tolerates {}", faults.join(", ")),
        },
        format!("operations {}", join_operations(target.operations)),
    ];
    for bug in target.bugs {
        let anomalies = bug.anomalies.join(" or ");
        details.push(format!("bug {}: {} → {anomalies}", bug.name, bug.about));
    }
    details
}
