//! `tribunal explain`: describes an anomaly, and shows an example history with the checker's
//! verdict on it. Also defines the faults, and the terms of the manual's glossary.

use anyhow::Context as _;
use clap::Args;
use tribunal_checkers::catalogue::glossary::{self, AnomalyEntry, AnomalyOrder};
use tribunal_checkers::{Budget, find};
use tribunal_results::report::{lanes, text};
use tribunal_results::{Call, RunRecord};

use super::{CliError, CliResult, exit, output};
use crate::program::terminal;
use crate::suite::closest_name;

/// Maximum width of the example's timeline, in columns.
const TIMELINE_WIDTH: usize = 110;
/// Column at which text is wrapped.
const TEXT_WIDTH: usize = 92;
/// A link to the manual's page, since a packaged crate has no files outside its own folder.
const GLOSSARY_PAGE: &str = include_str!("../../templates/glossary.md");

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tribunal explain                  list all anomalies, faults and terms
  tribunal explain gap              define a term
  tribunal explain power-failure    describe a fault
  tribunal explain stale-read       show its causes, an example, and the models that forbid it
  tribunal explain G-single-realtime
                                    explain a variant")]
pub(super) struct ExplainArgs {
    /// Name of an anomaly, a fault or a term [default: list all]
    #[arg(value_name = "NAME")]
    anomaly: Option<String>,
}

pub(super) fn explain_anomaly(args: &ExplainArgs) -> CliResult {
    let Some(name) = &args.anomaly else {
        print_list("Anomalies", anomalies());
        print_list("\nFaults", faults());
        print_list("\nTerms", terms());
        return Ok(exit::PASS);
    };
    let Some((entry, order)) = glossary::find(name) else {
        return explain_fault_or_term(name);
    };
    let (good, faint) = (output::GOOD, output::FAINT);
    say!("{good}{name}{good:#}\n");
    print_wrapped(entry.what);
    if let Some(rest) = describe_order(order) {
        print_wrapped(rest);
    }
    say!("{faint}Causes{faint:#}");
    print_wrapped(entry.cause);
    print_example(entry)?;
    let finders: Vec<&str> = glossary::finders(name)
        .map(|checker| checker.name())
        .collect();
    say!("{faint}found by{faint:#}      {}", finders.join(", "));
    let models = glossary::forbidden_by(name);
    if !models.is_empty() {
        let models = models.join(" and ");
        say!("{faint}forbidden by{faint:#}  {models}, and all stronger models");
    }
    Ok(exit::PASS)
}

/// A name and its description.
type Definition = (&'static str, &'static str);

fn anomalies() -> impl Iterator<Item = Definition> {
    glossary::entries().map(|entry| (entry.name, entry.what))
}

fn faults() -> impl Iterator<Item = Definition> {
    tribunal_nemesis::ALL
        .iter()
        .map(|fault| (fault.name(), fault.about()))
}

fn terms() -> impl Iterator<Item = Definition> {
    GLOSSARY_PAGE
        .lines()
        .filter_map(|line| line.strip_prefix("- **")?.split_once("**: "))
}

pub(super) fn known_names() -> Vec<&'static str> {
    let definitions = anomalies().chain(faults()).chain(terms());
    definitions.map(|(name, _)| name).collect()
}

fn print_list(heading: &str, definitions: impl Iterator<Item = Definition>) {
    let faint = output::FAINT;
    say!("{faint}{heading}{faint:#}");
    for (name, text) in definitions {
        let first = text.split_inclusive(". ").next().unwrap_or(text).trim_end();
        say!("{}{first}", output::pad_to_column(name, 28));
    }
}

fn explain_fault_or_term(name: &str) -> CliResult {
    let text = if let Some(fault) = tribunal_nemesis::find(name) {
        format!(
            "A fault: {}. docs/reference/generated/faults.md lists its options.",
            fault.about()
        )
    } else if let Some((_, text)) = terms().find(|(term, _)| *term == name) {
        text.to_owned()
    } else {
        return Err(CliError::usage(unknown_name_error(name)));
    };
    let good = output::GOOD;
    say!("{good}{name}{good:#}\n");
    print_wrapped(&text);
    Ok(exit::PASS)
}

fn unknown_name_error(name: &str) -> anyhow::Error {
    let known = known_names();
    let near = closest_name(name, &known);
    let hint = near.map_or(String::new(), |near| format!("; did you mean `{near}`?"));
    anyhow::anyhow!("unknown anomaly, fault or term `{name}`{hint} (`tribunal explain` lists all)")
}

fn describe_order(order: AnomalyOrder) -> Option<&'static str> {
    match order {
        AnomalyOrder::Data => None,
        AnomalyOrder::Sessions => Some(
            "This variant depends on the order of each client's own transactions, too. Models that \
             do not preserve this order allow it.",
        ),
        AnomalyOrder::RealTime => Some(
            "This variant depends on real time, too: one transaction had completed before another \
             began. Models that do not preserve real-time order allow it.",
        ),
    }
}

/// Shows the example, and the verdict of its checker.
fn print_example(entry: &AnomalyEntry) -> Result<(), CliError> {
    let example = &entry.example;
    let record = example.record().context("the example cannot be read")?;
    let checker = find(example.checker).context("the example has no checker")?;
    let verdict = checker.check(&record, Budget::default());
    let anomaly = verdict
        .anomalies
        .iter()
        .find(|anomaly| anomaly.name == entry.name);
    let (bad, faint) = (output::BAD, output::FAINT);
    say!("{faint}Example{faint:#}");
    print_timeline(&record);
    if let Some(anomaly) = anomaly {
        say!("  {bad}✗{bad:#} {}", anomaly.sentence);
        for fact in &anomaly.facts {
            say!("    · {fact}");
        }
    }
    say!();
    Ok(())
}

/// Draws the operations as a timeline, or lists them if they are too many.
fn print_timeline(record: &RunRecord) {
    let calls: Vec<&Call> = record.history.calls().iter().collect();
    let lines = lanes::draw(&calls, fit_to_terminal(TIMELINE_WIDTH)).unwrap_or_else(|| {
        let line = |call: &&Call| {
            let from = text::instant(call.invoked.time);
            let to = call
                .completed
                .map_or("?".into(), |at| text::instant(at.time));
            format!("p{} {from} – {to}  {call}", call.process)
        };
        calls.iter().map(line).collect()
    });
    for line in &lines {
        say!("  {line}");
    }
    let lines = record.logs.iter().flat_map(|log| &log.lines);
    for line in lines {
        say!("  {line}");
    }
    if !(record.history.calls().is_empty() && record.logs.is_empty()) {
        say!();
    }
}

/// Limits a width to that of the terminal, minus the indentation.
fn fit_to_terminal(max: usize) -> usize {
    terminal::stdout_columns().map_or(max, |columns| max.min(columns.saturating_sub(2)))
}

fn print_wrapped(text: &str) {
    let margin = fit_to_terminal(TEXT_WIDTH);
    let mut line = String::from(" ");
    for word in text.split_whitespace() {
        if line.chars().count() + 1 + word.chars().count() > margin {
            say!("{line}");
            line = String::from(" ");
        }
        line.push(' ');
        line.push_str(word);
    }
    say!("{line}\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_term_is_parsed_and_no_name_hides_another() {
        assert_eq!(terms().count(), GLOSSARY_PAGE.matches("\n- ").count());
        let names = known_names();
        for (name, text) in faults().chain(terms()) {
            assert_eq!(names.iter().filter(|it| **it == name).count(), 1, "{name}");
            assert!(!text.contains("]("), "{name} has a link");
        }
    }
}
