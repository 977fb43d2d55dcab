//! A Markdown summary of many runs, for a pull request or a job's page.

use std::fmt::{self, Write as _};

use super::text::{clip, counted, listed, run_evidence_line};
use crate::run::RunInfo;
use crate::verdict::gap_tally::tally_runs;
use crate::verdict::known_issues::KnownIssueCounts;
use crate::{ResultClass, RunVerdict};

/// The maximum length of a summary, in bytes. GitHub Actions allows 1 MiB of summary per job step.
const BYTES_MAX: usize = 190_000;
const TABLE_BYTES_MAX: usize = 90_000;
/// The longest quoted text, in characters.
const QUOTE_MAX: usize = 600;
/// The maximum number of signatures listed per run.
const SIGNATURES_MAX: usize = 8;

/// Renders a table of the runs, a section for each that did not pass, and the gaps. Items beyond the
/// size limit are only counted.
pub fn render(runs: &[(&RunInfo, &RunVerdict)]) -> String {
    let mut out = format!("## Tribunal: {}\n\n", describe_class_counts(runs));
    if runs.is_empty() {
        return out;
    }
    out.push_str("| | run | seed | target | faults | result |\n|---|---|---|---|---|---|\n");
    let omitted_rows =
        write_items_within(&mut out, TABLE_BYTES_MAX, runs, |row, (info, verdict)| {
            write!(row, "{}", SummaryRow(info, verdict))
        });
    write_omitted_count(&mut out, omitted_rows, "runs");
    write_known_issues(&mut out, runs);
    let failing: Vec<_> = runs
        .iter()
        .filter(|(_, verdict)| verdict.class != ResultClass::Pass)
        .copied()
        .collect();
    let omitted_sections =
        write_items_within(&mut out, BYTES_MAX, &failing, |part, (info, verdict)| {
            write!(part, "{}", FailedRunSection(info, verdict))
        });
    write_omitted_count(&mut out, omitted_sections, "runs that did not pass");
    write_gaps(&mut out, runs);
    out
}

fn write_known_issues(out: &mut String, runs: &[(&RunInfo, &RunVerdict)]) {
    let lines = KnownIssueCounts::of(runs.iter().map(|(_, verdict)| *verdict)).describe();
    if lines.is_empty() {
        return;
    }
    out.push_str("\n### Known issues\n\n");
    let lines: Vec<&String> = lines.iter().collect();
    let omitted = write_items_within(out, BYTES_MAX, &lines, |out, line| {
        writeln!(out, "- {}", cell(line))
    });
    write_omitted_count(out, omitted, "known issues");
}

fn write_gaps(out: &mut String, runs: &[(&RunInfo, &RunVerdict)]) {
    let gaps = tally_runs(runs.iter().copied());
    if gaps.is_empty() {
        return;
    }
    out.push_str("\n### Not tested or not decided\n\n");
    let omitted = write_items_within(out, BYTES_MAX, &Vec::from_iter(&gaps), |out, gap| {
        writeln!(out, "- **{}**: {}", gap.kind, cell(&gap.to_string()))
    });
    write_omitted_count(out, omitted, "gaps");
}

/// Writes items while the text stays within `max` bytes; returns how many were left out.
fn write_items_within<T: Copy>(
    out: &mut String,
    max: usize,
    items: &[T],
    write: impl Fn(&mut String, T) -> fmt::Result,
) -> usize {
    for (i, item) in items.iter().enumerate() {
        let length = out.len();
        if write(out, *item).is_err() || out.len() > max {
            // Roll back the partial item, so that the Markdown stays well-formed.
            out.truncate(length);
            return items.len() - i;
        }
    }
    0
}

fn write_omitted_count(out: &mut String, count: usize, noun: &str) {
    if count > 0 {
        out.push_str(&format!("\n… and {count} more {noun}\n"));
    }
}

/// The number of runs in each result class, the most severe first.
fn describe_class_counts(runs: &[(&RunInfo, &RunVerdict)]) -> String {
    let count_class = |class| runs.iter().filter(|(_, v)| v.class == class).count();
    let parts: Vec<String> = ResultClass::BY_WEIGHT
        .into_iter()
        .filter_map(|class| match count_class(class) {
            0 => None,
            n => Some(format!("{n} {}", class.name())),
        })
        .collect();
    match parts.as_slice() {
        [] => "no runs".into(),
        parts => parts.join(", "),
    }
}

const fn class_emoji(class: ResultClass) -> &'static str {
    match class {
        ResultClass::Pass => "✅",
        ResultClass::Violation => "❌",
        ResultClass::Inconclusive => "❔",
        ResultClass::Insufficient => "⚪",
        ResultClass::Regression => "🔻",
        ResultClass::HarnessError => "⚠️",
        ResultClass::Interrupted => "⏹️",
    }
}

struct SummaryRow<'a>(&'a RunInfo, &'a RunVerdict);

impl fmt::Display for SummaryRow<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(info, verdict) = self;
        let bug = info
            .bug
            .as_deref()
            .map_or(String::new(), |bug| format!(" ({bug})"));
        let reason = match verdict.known.as_slice() {
            [] => verdict.reason.clone(),
            known => format!("{} (known: {})", verdict.reason, known.join(", ")),
        };
        let result = match verdict.class.name() {
            class if class == reason => reason,
            class => format!("{class}: {reason}"),
        };
        let sign = match verdict.known.is_empty() {
            true => class_emoji(verdict.class),
            false => "🔕",
        };
        writeln!(
            f,
            "| {} | {} / {} | {} | {}{} | {} | {} |",
            sign,
            cell(&info.suite),
            cell(&info.plan),
            info.seed,
            cell(&info.target),
            cell(&bug),
            cell(&listed(&info.faults, ", ")),
            cell(&result),
        )
    }
}

struct FailedRunSection<'a>(&'a RunInfo, &'a RunVerdict);

impl fmt::Display for FailedRunSection<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(info, verdict) = self;
        let (suite, plan) = (cell(&info.suite), cell(&info.plan));
        let sign = class_emoji(verdict.class);
        writeln!(f, "\n### {sign} {suite} / {plan} @ {}\n", info.seed)?;
        writeln!(f, "{}\n", cell(&verdict.claim))?;
        if let Some(anomaly) = verdict.headline() {
            let (name, sentence) = (cell(&anomaly.name), cell(&anomaly.sentence));
            let label = if anomaly.is_unconfirmed() {
                " (unconfirmed)"
            } else {
                ""
            };
            writeln!(f, "- **{name}**{label}: {sentence}")?;
            let candidates = anomaly.candidate_text();
            if let Some(heading) = candidates.heading {
                writeln!(f, "  - {}", cell(heading))?;
                for fault in candidates.lines {
                    writeln!(f, "    - {}", cell(fault))?;
                }
            }
        }
        let totals = verdict
            .verdicts
            .iter()
            .map(|verdict| verdict.anomalies_total);
        let more = totals.fold(0, u64::saturating_add).saturating_sub(1);
        if more > 0 {
            writeln!(f, "- and {}", counted(more, "more violation"))?;
        }
        if let Some(error) = &info.error {
            writeln!(f, "- **error**: {}", cell(error))?;
        }
        if !info.directory.is_empty() {
            writeln!(f, "- bundle: {}", code(&info.directory))?;
        }
        for signature in verdict.signatures.iter().take(SIGNATURES_MAX) {
            writeln!(f, "- signature: {}", code(signature))?;
        }
        if !verdict.known.is_empty() {
            writeln!(f, "- known issue: {}", cell(&verdict.known.join(", ")))?;
        }
        // A result that belongs to no run, such as that of a missing shard, ends here.
        if info.target.is_empty()
            && verdict
                .verdicts
                .iter()
                .all(|verdict| verdict.checker == "shard")
        {
            return Ok(());
        }
        writeln!(f, "- evidence: {}", cell(&run_evidence_line(verdict)))?;
        for gate in &verdict.gates {
            writeln!(f, "- gate: {} {}", gate.sign(), cell(&gate.words()))?;
        }
        if let Some(replay) = info.replay() {
            writeln!(f, "- replay: {}", code(&replay))?;
        }
        writeln!(f, "- reproduce: {}", code(&info.reproduce))
    }
}

/// Escapes a text as one line that Markdown and HTML show literally, even in a table.
pub fn cell(text: &str) -> String {
    let mut out = String::new();
    for c in clip(text, QUOTE_MAX).chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '\\' | '`' | '*' | '_' | '[' | ']' | '|' | '#' | '~' | '!' => {
                out.push('\\');
                out.push(c);
            }
            // A zero-width word joiner keeps `@name` from notifying a user.
            '@' => out.push_str("@\u{2060}"),
            c if c.is_control() => out.push(' '),
            c => out.push(c),
        }
    }
    out
}

/// Formats a text as a code span, with a fence longer than any run of backticks in it.
pub fn code(text: &str) -> String {
    let line: String = clip(text, QUOTE_MAX)
        .chars()
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect();
    let longest = line.split(|c| c != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(longest + 1);
    format!("{fence} {line} {fence}")
}
