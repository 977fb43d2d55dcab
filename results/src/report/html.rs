//! One self-contained page about one run.
//!
//! The page needs no network, and its content security policy forbids any. The summary,
//! anomalies and tables work without scripts. Scripts add the timeline and the charts, from
//! data in the page. All text from outside is escaped by the template, and limited in length.

use askama::Template;
use serde_json::Value;

use super::account::{Account, AccountEntry, EntryKind};
use super::contradiction::AnomalyView;
use super::effects;
use super::faults::{EffectRow, FaultRow, effect_row, fault_row};
use super::futures::{self, FutureCurve};
use super::message_diagram::{self, MessageDiagram};
use super::nodes::{self, NodeView};
use super::performance::{self, KindLatency};
use super::requests::{RequestDiagram, draw_diagrams};
use super::text::{clip, count, duration, instant, listed, percent, run_evidence_line};
use super::{CELL_MAX, ReportError, RunReport, claim, columns, common, contradiction, text};
use crate::history::request::RequestLog;
use crate::verdict::active_faults::ActiveFaults;
use crate::verdict::gap::Gap;
use crate::verdict::once::DeduplicatedVerdict;
use crate::verdict::outages::{Outage, Outages};
use crate::{FaultSpan, Validity, Verdict};

const ROWS_MAX: usize = 500;
/// The maximum number of checkers that the page lists, and also of statistics that it lists for
/// each checker.
const CHECKERS_MAX: usize = 60;
const FIGURES_MAX: usize = 30;
/// The minimum number of anomalies that are expanded initially.
const EXPANDED_MIN: usize = 3;
/// The maximum length of the plan, in characters.
const PLAN_MAX: usize = 60_000;

/// The style sheet of all pages.
pub const STYLE: &str = include_str!("../../templates/report.css");
/// The page's scripts, in dependency order.
pub(super) const SCRIPTS: [&str; 10] = [
    include_str!("../../templates/script/data.js"),
    include_str!("../../templates/script/view.js"),
    include_str!("../../templates/script/head.js"),
    include_str!("../../templates/script/lanes.js"),
    include_str!("../../templates/script/timeline.js"),
    include_str!("../../templates/script/messages.js"),
    include_str!("../../templates/script/charts.js"),
    include_str!("../../templates/script/details.js"),
    include_str!("../../templates/script/address.js"),
    include_str!("../../templates/script/main.js"),
];

/// Renders the HTML report of a run.
pub fn render(report: &RunReport<'_>) -> Result<String, ReportError> {
    render_with_requests(report, &RequestLog::default())
}

/// Like [`render`], with diagrams of the requests around the anomalies.
pub fn render_with_requests(
    report: &RunReport<'_>,
    requests: &RequestLog,
) -> Result<String, ReportError> {
    render_with_logs(
        report,
        requests,
        (&Account::new(report.verdict, report.history), &[]),
    )
}

/// Like [`render_with_requests`], with an account that has log lines, and the logs of all nodes in one order.
pub fn render_with_logs(
    report: &RunReport<'_>,
    requests: &RequestLog,
    (account, logs): (&Account, &[AccountEntry]),
) -> Result<String, ReportError> {
    let spans = report.history.fault_spans();
    let once = report.verdict.once();
    let deduplicated = RunReport {
        verdict: &once.verdict,
        ..*report
    };
    let embedded = columns::encode_page_data(&deduplicated, &spans)?;
    let total = report.history.calls().len();
    let gaps = report.verdict.gaps();
    let views = contradiction::anomaly_views(&deduplicated, &spans);
    let page = ReportPage {
        style: STYLE,
        scripts: SCRIPTS,
        report,
        account,
        logs,
        class: report.verdict.class.name(),
        sign: text::sign(report.verdict.class),
        headline: format_headline(&report.verdict.claim),
        gaps: render_gaps(&gaps)?,
        claim: claim::describe_run(report.verdict),
        run: run_summary_fields(report),
        tiles: evidence_tiles(report),
        evidence: clip(&run_evidence_line(report.verdict), 2_000).into_owned(),
        phases: phase_bars(report),
        overhead: format_milliseconds(report.info.overhead_ms),
        open: contradiction::distinct_name_prefix_len(&deduplicated).max(EXPANDED_MIN),
        anomalies_listed: views.len(),
        contradictions: contradiction::merge_equal_crashes(views),
        common: common::of(&once.verdict, report.history)
            .map(|line| capitalize(&clip(&line, CELL_MAX))),
        anomalies_total: report.verdict.count_anomalies_once(),
        once: &once,
        shown: count(embedded.shown as u64),
        total: count(total as u64),
        sampled: embedded.shown < total,
        futures: futures::layout_fork_curve(report.futures),
        exchanges: message_diagram::message_diagrams(&deduplicated),
        request_diagrams: draw_diagrams(&deduplicated, requests),
        traffic: describe_traffic(report),
        effects: effects::measure_fault_effects(report.history, &spans)
            .iter()
            .take(ROWS_MAX)
            .filter_map(|effect| Some(effect_row(report, spans.get(effect.span)?, effect)))
            .collect(),
        latencies: performance::latencies_by_kind(report.history)?,
        faults: spans
            .iter()
            .take(ROWS_MAX)
            .map(|s| fault_row(report, s))
            .collect(),
        outages: Outages::of(report.verdict).ranked(),
        faults_left_out: spans.len().saturating_sub(ROWS_MAX),
        legend: fault_legend(report, &spans),
        has_leaders: !report.history.leader_events().is_empty(),
        nodes: nodes::node_views(report, account.anomaly_time),
        plan: &clip(report.plan_yaml, PLAN_MAX),
        data: &embedded.base64,
    };
    Ok(page.render()?)
}

/// Renders the section that lists gaps; it is empty if there are none.
pub fn render_gaps(gaps: &[Gap]) -> Result<String, askama::Error> {
    #[derive(Template)]
    #[template(path = "gaps.html")]
    struct GapSection<'a> {
        gaps: &'a [Gap],
    }
    GapSection {
        gaps: &gaps[..gaps.len().min(ROWS_MAX)],
    }
    .render()
}

#[derive(Template)]
#[template(path = "report.html")]
struct ReportPage<'a> {
    style: &'static str,
    gaps: String,
    scripts: [&'static str; 10],
    report: &'a RunReport<'a>,
    account: &'a Account,
    logs: &'a [AccountEntry],
    class: &'static str,
    sign: &'static str,
    headline: String,
    claim: Option<String>,
    run: Vec<(&'static str, String)>,
    /// The summary tiles that show how thoroughly the run exercised the system. Each has a label, a
    /// value and a note.
    tiles: Vec<(&'static str, String, String)>,
    evidence: String,
    phases: Vec<PhaseBar>,
    overhead: String,
    /// The number of anomalies that are expanded initially.
    open: usize,
    contradictions: Vec<AnomalyView<'a>>,
    once: &'a DeduplicatedVerdict,
    common: Option<String>,
    anomalies_total: u64,
    anomalies_listed: usize,
    shown: String,
    total: String,
    sampled: bool,
    futures: Option<FutureCurve>,
    exchanges: Vec<MessageDiagram>,
    request_diagrams: Vec<RequestDiagram>,
    traffic: Option<String>,
    latencies: Vec<KindLatency>,
    effects: Vec<EffectRow<'a>>,
    faults: Vec<FaultRow<'a>>,
    faults_left_out: usize,
    outages: Vec<(String, Outage)>,
    legend: Vec<(&'a str, &'a str)>,
    has_leaders: bool,
    nodes: Vec<NodeView<'a>>,
    plan: &'a str,
    data: &'a str,
}

impl ReportPage<'_> {
    fn find_log_row(&self, entry: &AccountEntry) -> usize {
        self.logs.partition_point(|it| it.time < entry.time)
    }
}

fn format_headline(claim: &str) -> String {
    let claim = crate::text::output::strip_colours(claim);
    let lines = Vec::from_iter(crate::text::headline_lines(&claim));
    capitalize(&clip(&lines.join("\n"), 2_000))
}

/// Capitalizes a sentence, unless it starts with a name such as `paxos-kv`.
fn capitalize(text: &str) -> String {
    let word = text.split(' ').next().unwrap_or_default();
    let is_name = !word.chars().all(char::is_alphabetic);
    let mut chars = text.chars();
    match chars.next() {
        Some(_) if is_name => text.to_owned(),
        Some(first) => first.to_uppercase().chain(chars).collect(),
        None => String::new(),
    }
}

/// The name and value of each fact in the run's summary.
fn run_summary_fields(report: &RunReport<'_>) -> Vec<(&'static str, String)> {
    let info = report.info;
    let target = match &info.bug {
        Some(bug) => format!("{} with planted bug {bug}", info.target),
        None => info.target.clone(),
    };
    let end = report.history.end().map_or(0, |stamp| stamp.time);
    let facts = [
        ("Target", target),
        ("Workload", info.workload.clone()),
        ("Faults", listed(&info.faults, ", ")),
        ("Nodes", info.nodes.len().to_string()),
        ("Clients", info.clients.to_string()),
        ("Seed", info.seed.to_string()),
        ("Started", format_timestamp(&info.started)),
        ("Recorded", instant(end)),
    ];
    facts
        .map(|(name, value)| (name, clip(&value, CELL_MAX).into_owned()))
        .into()
}

/// Formats `2026-03-01T09:30:00.123Z` as `2026-03-01 09:30:00 UTC`. Other texts are unchanged.
fn format_timestamp(instant: &str) -> String {
    match instant.split_once('T') {
        Some((day, time)) if time.ends_with('Z') => {
            let end = |c: char| c == '.' || c == 'Z';
            let time = time.split(end).next().unwrap_or(time);
            format!("{day} {time} UTC")
        }
        _ => instant.to_owned(),
    }
}

fn evidence_tiles(report: &RunReport<'_>) -> Vec<(&'static str, String, String)> {
    let evidence = &report.verdict.evidence;
    let tile =
        |label, figure: String, note: String| (label, figure, clip(&note, CELL_MAX).into_owned());
    let total = evidence.total;
    let effective: u64 = evidence.faults_bitten.values().sum();
    let active = ActiveFaults::of(report.verdict);
    let counts = text::describe_fault_counts(evidence, &active);
    let mut faults: Vec<String> = counts.map(|(_, text)| text).collect();
    let effective = match effective {
        0 if !active.0.is_empty() => "unknown".into(),
        _ => count(effective),
    };
    if report.info.faults.is_empty() && faults.is_empty() {
        faults.push("no faults planned".into());
    }
    let failures = text::describe_failures(total.fail, text::count_refusals(report.verdict));
    let other_outcomes = format!("{failures} · {} info", count(total.info));
    vec![
        tile("Operations ok", count(total.ok), other_outcomes),
        tile("Faults that took effect", effective, faults.join(" · ")),
        tile(
            "Overlapped a fault",
            percent(evidence.overlap),
            "of all operations".into(),
        ),
        tile(
            "Peak concurrency",
            count(evidence.concurrency_peak),
            "concurrent operations".into(),
        ),
        tile(
            "Cross-client reads",
            count(evidence.cross_observations),
            "results that show another client’s effect".into(),
        ),
        tile(
            "Final reads",
            count(evidence.final_reads),
            "after all faults were healed".into(),
        ),
    ]
}

/// One phase of the run, drawn as a bar whose width is proportional to the phase's duration.
struct PhaseBar {
    name: String,
    time: String,
    x: f64,
    width: f64,
}

fn phase_bars(report: &RunReport<'_>) -> Vec<PhaseBar> {
    let sanitize = |ms: f64| if ms.is_finite() { ms.max(0.0) } else { 0.0 };
    let phases = report.info.phases.iter().take(20);
    let total: f64 = phases.clone().map(|(_, ms)| sanitize(*ms)).sum();
    let mut x = 0.0;
    phases
        .map(|(name, ms)| {
            let width = sanitize(*ms) / total.max(1e-9) * 100.0;
            x += width;
            PhaseBar {
                name: clip(name, 40).into_owned(),
                time: format_milliseconds(*ms),
                x: x - width,
                width,
            }
        })
        .collect()
}

fn format_milliseconds(ms: f64) -> String {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a lossy cast is fine: it saturates, and only three digits are shown"
    )]
    let ns = (ms * 1e6).max(0.0) as u64;
    duration(ns)
}

/// Describes how many messages were sent and lost; `None` if messages were not recorded.
fn describe_traffic(report: &RunReport<'_>) -> Option<String> {
    use crate::history::message::MessageAction;
    let messages = report.messages?;
    let sent = messages.events.iter();
    let sent = sent
        .filter(|event| matches!(event.act, MessageAction::Send { .. }))
        .count();
    Some(format!(
        "{} between {}, {} lost.",
        text::counted(sent as u64, "message"),
        text::counted(messages.nodes.len() as u64, "node"),
        count(messages.losses.len() as u64)
    ))
}

fn fault_legend<'a>(report: &RunReport<'a>, spans: &'a [FaultSpan]) -> Vec<(&'a str, &'a str)> {
    let mut legend: Vec<(&str, &str)> = Vec::new();
    for span in spans.iter().take(columns::FAULTS_MAX) {
        let entry = (span.fault.as_str(), report.fault_colour(&span.fault));
        if !legend.contains(&entry) && legend.len() < 32 {
            legend.push(entry);
        }
    }
    legend
}

/// `valid`, `unknown` or `invalid`.
const fn validity_name(verdict: &Verdict) -> &'static str {
    match verdict.validity {
        Validity::Valid => "valid",
        Validity::Unknown => "unknown",
        Validity::Invalid => "invalid",
    }
}

/// The names and formatted values of a checker's statistics, for its table.
fn table_figures(verdict: &Verdict) -> impl Iterator<Item = (String, String)> {
    let figures = verdict.plain_figures().into_iter().take(FIGURES_MAX);
    figures.map(|(name, value)| format_figure(&name, &value))
}

/// Formats one of a checker's statistics according to its name and type. Returns the label and the
/// value to display.
fn format_figure(name: &str, value: &Value) -> (String, String) {
    if let Some(formatted) = text::quantity(name, value) {
        return formatted;
    }
    let is_share = name == "overlap" || name.ends_with("-fraction");
    let shown = match (value, value.as_f64(), value.as_u64()) {
        (_, Some(share), _) if is_share => percent(share),
        (_, _, Some(n)) => count(n),
        (Value::String(text), ..) => clip(text, 120).into_owned(),
        _ => clip(&value.to_string(), 120).into_owned(),
    };
    (name.to_owned(), shown)
}
