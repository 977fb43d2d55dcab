//! The page and the table about how reliably the checkers find bugs.

use askama::Template;

use super::ReportError;
use super::html::STYLE;
use super::markdown::cell;
use super::text::{count, counted, percent};
use crate::statistics::proof::{
    ControlResult, Detection, MeasuredRate, ProofReport, UnexpectedTrial,
};

const MISSES_MAX: usize = 200;

#[expect(
    missing_docs,
    reason = "fields with self-explanatory names need no docs"
)]
pub struct DetectionRow {
    pub target: String,
    pub bug: String,
    pub sign: &'static str,
    /// In how many trials the bug was found, such as `19 of 20`.
    pub rate: String,
    /// The 95 % confidence interval of the detection rate, such as `76–99 %`.
    pub interval: String,
    pub median: String,
    pub slowest: String,
    pub operations: String,
    pub anomalies: String,
}

#[expect(
    missing_docs,
    reason = "fields with self-explanatory names need no docs"
)]
pub struct ControlRow {
    pub target: String,
    pub run: String,
    pub sign: &'static str,
    /// In how many trials a false alarm occurred, such as `0 of 20`.
    pub rate: String,
    /// The 95 % confidence interval of the false alarm rate, such as `0–16 %`.
    pub interval: String,
}

#[derive(Template)]
#[template(path = "proof.html")]
struct ProofPage<'a> {
    style: &'a str,
    proof: &'a ProofReport,
    class: &'static str,
    sign: &'static str,
    word: &'static str,
    headline: String,
    note: String,
    detections: Vec<DetectionRow>,
    controls: Vec<ControlRow>,
    /// The unexpected trials, each with the name of its run.
    misses: Vec<(&'a str, &'a UnexpectedTrial)>,
}

/// Renders the results of `tribunal prove` as an HTML page.
pub fn render(proof: &ProofReport) -> Result<String, ReportError> {
    let (class, sign, word) = match (proof.holds(), proof.broken()) {
        (true, 0) => ("pass", "✓", "proven"),
        (true, _) => ("insufficient", "!", "not all trials had a verdict"),
        (false, _) => ("violation", "✗", "not proven"),
    };
    let detections = proof.detections.iter();
    let page = ProofPage {
        style: STYLE,
        proof,
        class,
        sign,
        word,
        headline: headline(proof),
        note: format!(
            "{} · {} · {} per bug, {} s in total",
            proof.version,
            proof.started,
            counted(proof.seeds, "seed"),
            count(proof.took_s.round() as u64)
        ),
        detections: detections.map(|d| detection_row(proof, d)).collect(),
        controls: proof.controls.iter().map(control_row).collect(),
        misses: unexpected_trials(proof).take(MISSES_MAX).collect(),
    };
    Ok(page.render()?)
}

/// Summarizes in one sentence how many bugs were found and how many false alarms occurred.
pub fn headline(proof: &ProofReport) -> String {
    let detected = proof.detections.iter().filter(|d| proof.is_found(d));
    let alarms: u64 = proof.controls.iter().map(|c| c.alarms.hits).sum();
    let trials: u64 = proof.controls.iter().map(|c| c.alarms.trials).sum();
    let mut text = format!(
        "{} of {} {} were found in at least {} of their trials within {} s each; {} in {}",
        detected.count(),
        proof.detections.len(),
        detection_noun(proof),
        percent(proof.at_least),
        proof.within_s,
        counted(alarms, "false alarm"),
        counted(trials, "control run"),
    );
    if proof.broken() > 0 {
        text += &format!(
            "; {} had no verdict",
            counted(proof.broken() as u64, "trial")
        );
    }
    text
}

fn detection_noun(proof: &ProofReport) -> &'static str {
    match proof.detections.iter().any(|d| d.finding.is_some()) {
        true => "published findings",
        false => "planted bugs",
    }
}

/// Renders the results of `tribunal prove` as Markdown: a table of bugs, a table of control runs,
/// and a description of the published findings.
pub fn markdown(proof: &ProofReport) -> String {
    let mut text = format!(
        "{}.\n\n`tribunal prove {}`, {}, version {}, {}.\n\n",
        cell(&headline(proof)),
        cell(&proof.suite),
        proof.started.get(..10).unwrap_or(&proof.started),
        cell(&proof.version),
        counted(proof.seeds, "trial") + " each",
    );
    text += "| target | shown by | published | found | 95 % | median | slowest | found as |\n";
    text += "|---|---|---|--:|--:|--:|--:|---|\n";
    for detection in &proof.detections {
        let row = detection_row(proof, detection);
        let source = detection.source.as_deref().unwrap_or("planted");
        let cells = [&*row.target, &*row.bug, source].map(cell);
        let figures = [
            row.rate,
            row.interval,
            row.median,
            row.slowest,
            row.anomalies,
        ];
        let cells = cells.iter().chain(&figures).map(String::as_str);
        text += &format!("| {} |\n", cells.collect::<Vec<_>>().join(" | "));
    }
    if !proof.controls.is_empty() {
        text += "\n| target | control run | false alarms | 95 % |\n|---|---|--:|--:|\n";
    }
    for control in &proof.controls {
        let row = control_row(control);
        let cells = [cell(&row.target), cell(&row.run), row.rate, row.interval];
        text += &format!("| {} |\n", cells.join(" | "));
    }
    let detected = proof.detections.iter().filter(|d| proof.is_found(d));
    let findings: Vec<&str> = detected.filter_map(|d| d.finding.as_deref()).collect();
    if !findings.is_empty() {
        text += "\nWhat was found:\n\n";
    }
    for finding in findings {
        text += &format!("- {}\n", cell(finding));
    }
    text
}

/// Formats the table row of a planted bug.
pub fn detection_row(proof: &ProofReport, detection: &Detection) -> DetectionRow {
    let seconds = |s: Option<f64>| s.map_or_else(|| "–".to_owned(), |s| format!("{s:.2} s"));
    let mut anomalies: Vec<(&String, &u64)> = detection.anomalies.iter().collect();
    anomalies.sort_by_key(|(_, n)| std::cmp::Reverse(**n));
    let anomalies = anomalies.iter().map(|(name, n)| format!("{name} ({n})"));
    DetectionRow {
        target: detection.target.clone(),
        bug: detection.bug.clone(),
        sign: if proof.is_found(detection) {
            "✓"
        } else {
            "✗"
        },
        rate: format_count_of_trials(detection.rate),
        interval: format_interval(detection.rate),
        median: seconds(detection.median_s),
        slowest: seconds(detection.slowest_s),
        operations: detection.median_operations.map_or("–".into(), count),
        anomalies: anomalies.collect::<Vec<_>>().join(", "),
    }
}

/// Formats the table row of a control run, which has no planted bug.
pub fn control_row(control: &ControlResult) -> ControlRow {
    ControlRow {
        target: control.target.clone(),
        run: control.run.clone(),
        sign: if control.alarms.hits == 0 {
            "✓"
        } else {
            "✗"
        },
        rate: format_count_of_trials(control.alarms),
        interval: format_interval(control.alarms),
    }
}

fn format_count_of_trials(rate: MeasuredRate) -> String {
    format!("{} of {}", rate.hits, rate.trials)
}

fn format_interval(rate: MeasuredRate) -> String {
    format!("{:.0}–{:.0} %", rate.low * 100.0, rate.high * 100.0)
}

fn unexpected_trials(proof: &ProofReport) -> impl Iterator<Item = (&str, &UnexpectedTrial)> {
    let detections = proof.detections.iter();
    let detections = detections.map(|d| (&*d.run, [&d.missed, &d.broken]));
    let controls = proof.controls.iter();
    let controls = controls.map(|c| (&*c.run, [&c.false_alarms, &c.broken]));
    let lists_by_run = detections.chain(controls);
    lists_by_run.flat_map(|(run, lists)| lists.into_iter().flatten().map(move |miss| (run, miss)))
}
