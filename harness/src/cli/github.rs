//! Output for GitHub Actions: groups, annotations and the step summary. Does nothing elsewhere.

use std::io::Write as _;
use std::path::Path;

use anyhow::Context as _;
use tribunal_results::report::markdown;
use tribunal_results::report::text::clip;
use tribunal_results::run::RunInfo;
use tribunal_results::text::join;
use tribunal_results::verdict::gap::Gap;
use tribunal_results::verdict::gap_tally::tally_runs;
use tribunal_results::verdict::known_issues::KnownIssueCounts;
use tribunal_results::{ResultClass, RunVerdict};

use crate::campaign::search::SearchReport;
use crate::program::terminal::{note_workflow_command, print_workflow_command};

/// Maximum number of annotations that a command emits. GitHub shows only ten per step, and hides
/// the rest.
const ANNOTATIONS_MAX: usize = 3;
/// Maximum length of an annotation, in characters.
const TEXT_MAX: usize = 400;

pub(super) fn is_in_actions() -> bool {
    std::env::var_os("GITHUB_ACTIONS").is_some_and(|value| value == "true")
}

/// Starts a collapsible group in the log, which lasts until [`end_group`].
pub(super) fn begin_group(title: &str) {
    if is_in_actions() {
        print_workflow_command(&format!("::group::{}", escape_data(title)));
    }
}

pub(super) fn end_group() {
    if is_in_actions() {
        print_workflow_command("::endgroup::");
    }
}

/// Annotates the most severe runs, and adds all runs to the summary of the step.
pub(super) fn report_runs(runs: &[(&RunInfo, &RunVerdict)]) -> anyhow::Result<()> {
    if !is_in_actions() {
        return Ok(());
    }
    for line in error_annotations(runs) {
        print_workflow_command(&line);
    }
    annotate_known_issues(&KnownIssueCounts::of(
        runs.iter().map(|(_, verdict)| *verdict),
    ));
    annotate_gaps(&tally_runs(runs.iter().copied()));
    append_to_step_summary(&markdown::render(runs))
}

/// Like [`report_runs`], for the problems of a search.
pub(super) fn report_search(report: &SearchReport<'_>) -> anyhow::Result<()> {
    if !is_in_actions() {
        return Ok(());
    }
    let cases = report.list_cases();
    for line in error_annotations(&Vec::from_iter(
        cases.iter().map(|it| (&it.info, &it.verdict)),
    )) {
        print_workflow_command(&line);
    }
    annotate_known_issues(&report.summary.count_known_issues());
    annotate_gaps(&report.gaps);
    append_to_step_summary(&report.to_markdown()?)
}

pub(super) fn annotate_gaps(gaps: &[Gap]) {
    warn("Not tested or not decided", &join(gaps, "\n"));
}

pub(super) fn annotate_known_issues(counts: &KnownIssueCounts) {
    warn("Known issues", &counts.describe().join("\n"));
}

/// Emits one warning, unless the text is empty. It goes to standard error, which GitHub reads, too, since
/// standard output may be JSON.
fn warn(title: &str, text: &str) {
    const WARNING_TEXT_MAX: usize = 4_000;
    if is_in_actions() && !text.is_empty() {
        let text = escape_data(&clip(text, WARNING_TEXT_MAX));
        note_workflow_command(&format!("::warning title={title}::{text}"));
    }
}

pub(super) fn append_to_step_summary(text: &str) -> anyhow::Result<()> {
    let path = std::env::var_os("GITHUB_STEP_SUMMARY").filter(|path| !path.is_empty());
    let Some(path) = path.filter(|_| is_in_actions()) else {
        return Ok(());
    };
    let path = Path::new(&path);
    let options = std::fs::OpenOptions::new()
        .create(true)
        .append(true)
        .open(path);
    options
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .with_context(|| format!("cannot write the step's summary to {}", path.display()))
}

/// Returns GitHub error annotations for the runs with the most severe results. The last annotation
/// also says how many other runs failed.
fn error_annotations(runs: &[(&RunInfo, &RunVerdict)]) -> Vec<String> {
    let of_class = |class| {
        runs.iter()
            .filter(move |(_, verdict)| verdict.class == class && verdict.known.is_empty())
    };
    let failing: Vec<_> = ResultClass::BY_WEIGHT
        .into_iter()
        .filter(|class| *class != ResultClass::Pass)
        .flat_map(of_class)
        .collect();
    let shown = failing.iter().take(ANNOTATIONS_MAX).enumerate();
    let more = failing.len().saturating_sub(ANNOTATIONS_MAX);
    shown
        .map(|(index, (info, verdict))| {
            let title = format!("{}: {}", verdict.class.name(), info.plan);
            let mut text = clip(&verdict.claim, TEXT_MAX).into_owned();
            text.push_str(&format!("\nreproduce: {}", clip(&info.reproduce, TEXT_MAX)));
            if index + 1 == ANNOTATIONS_MAX && more > 0 {
                text.push_str(&format!("\nand {more} more runs that did not pass"));
            }
            format!(
                "::error title={}::{}",
                escape_property(&title),
                escape_data(&text)
            )
        })
        .collect()
}

/// Escapes the text of a workflow command.
fn escape_data(text: &str) -> String {
    // Escape `%` first, or the other escapes would be escaped again.
    text.replace('%', "%25")
        .replace('\r', "%0D")
        .replace('\n', "%0A")
}

/// Escapes a property of a workflow command.
fn escape_property(text: &str) -> String {
    escape_data(text).replace(':', "%3A").replace(',', "%2C")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(plan: &str) -> RunInfo {
        RunInfo {
            plan: plan.into(),
            ..RunInfo::default()
        }
    }

    fn verdict(class: ResultClass, claim: &str) -> RunVerdict {
        RunVerdict {
            class,
            claim: claim.into(),
            ..RunVerdict::default()
        }
    }

    #[test]
    fn at_most_three_annotations_the_gravest_first_say_how_many_more() {
        let info = info("one");
        let (pass, bad) = (
            verdict(ResultClass::Pass, ""),
            verdict(ResultClass::Violation, "it was wrong"),
        );
        let little = verdict(ResultClass::Insufficient, "too little");
        let mut runs = vec![(&info, &pass), (&info, &little)];
        runs.extend(vec![(&info, &bad); 10_000]);
        let lines = error_annotations(&runs);
        assert_eq!(lines.len(), 3);
        assert!(
            lines.iter().all(|line| line.contains("it was wrong")),
            "{lines:?}"
        );
        assert!(lines[2].contains("and 9998 more runs"), "{}", lines[2]);
        assert!(error_annotations(&runs[..1]).is_empty());
        assert!(markdown::render(&runs).len() < 200_000);
    }

    #[test]
    fn no_text_begins_a_command_of_its_own() {
        let info = info("a,b::c");
        let hostile = verdict(ResultClass::Violation, "x\n::stop-commands::y\r%0A");
        let lines = error_annotations(&[(&info, &hostile)]);
        assert!(!lines[0].contains(['\n', '\r']), "{}", lines[0]);
        let title = "::error title=violation%3A a%2Cb%3A%3Ac::x%0A";
        assert!(lines[0].starts_with(title), "{}", lines[0]);
        assert!(lines[0].contains("%250A"), "{}", lines[0]);
    }
}
