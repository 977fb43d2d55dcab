//! `tribunal explain`: describes an anomaly, and shows an example history with the checker's
//! verdict on it.

use anyhow::Context as _;
use clap::Args;
use tribunal_checkers::catalogue::glossary::{self, AnomalyEntry, AnomalyOrder};
use tribunal_checkers::{Budget, find};
use tribunal_results::report::{lanes, text};
use tribunal_results::{Anomaly, Call, RunRecord};

use super::{CliError, CliResult, exit, output};
use crate::program::terminal;
use crate::suite::closest_name;

/// Maximum width of the example's timeline, in columns.
const TIMELINE_WIDTH: usize = 110;
/// Column at which text is wrapped.
const TEXT_WIDTH: usize = 92;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tribunal explain                  list all anomalies
  tribunal explain stale-read       show its causes, an example, and the models that forbid it
  tribunal explain G-single-realtime
                                    explain a variant")]
pub(super) struct ExplainArgs {
    /// Name of the anomaly, as in verdicts and `expect:` [default: list all]
    anomaly: Option<String>,
}

pub(super) fn explain_anomaly(args: &ExplainArgs) -> CliResult {
    let Some(name) = &args.anomaly else {
        for entry in glossary::entries() {
            let first = entry.what.split_inclusive(". ").next();
            let first = first.unwrap_or(entry.what).trim_end();
            say!("{}{first}", output::pad_to_column(entry.name, 28));
        }
        return Ok(exit::PASS);
    };
    let Some((entry, order)) = glossary::find(name) else {
        return Err(CliError::usage(unknown_anomaly_error(name)));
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

fn unknown_anomaly_error(name: &str) -> anyhow::Error {
    let known: Vec<&str> = glossary::entries().map(|entry| entry.name).collect();
    let near = closest_name(name, &known);
    let hint = near.map_or(String::new(), |near| format!("; did you mean `{near}`?"));
    anyhow::anyhow!("unknown anomaly `{name}`{hint} (`tribunal explain` lists all)")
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
    let of_name = |anomaly: &&Anomaly| anomaly.name == entry.name;
    let anomaly = verdict.anomalies.iter().find(of_name);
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
