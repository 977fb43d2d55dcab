//! Draws the calls of an anomaly.
//!
//! This module computes the layout and the page's template renders it as SVG, so no script is
//! needed. The time axis preserves the order of events but not their distances, since the calls of
//! an anomaly may be microseconds or minutes apart. It is stretched where labels need room.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::account::is_in_headline;
use super::bands::{BAND_ROW, FaultBand, assign_band_rows, layout_fault_bands};
use super::cycle;
use super::extent::{CALLS_MAX, anomaly_calls};
use super::faults::format_timeline_range;
use super::holds::{AnomalyHolds, PermitCurve};
use super::object::{self, LastAnswer};
use super::orders::{self, OrdersDescription};
use super::scale::{
    AxisTick, LabelSpace, TimeAxis, as_pixels, axis_ticks, text_width, truncate_to_width, wrap_text,
};
use super::text::{clip, instant};
use super::totals::{self, TotalCurve};
use super::{RunReport, TEXT_MAX};
use crate::text::LOGGED_ERROR;
use crate::text::output::strip_colours;
use crate::verdict::proof::ProvenAnomaly;
use crate::verdict::symptom::SymptomDetail;
use crate::{Anomaly, Answer, Call, FaultSpan, Nanos, OperationKind, Outcome, Scalar, Verdict};

/// The maximum number of anomalies that are shown with the history of their object.
const OBJECT_HISTORIES_MAX: usize = 3;
const FACTS_MAX: usize = 20;
/// The maximum number of characters shown of the sentence that describes an anomaly.
const SENTENCE_MAX: usize = 1_000;
/// The two layouts in which each anomaly is drawn: one for wide screens and one for phones.
const LAYOUTS: [DrawingLayout; 2] = [
    DrawingLayout {
        class: "wide",
        lanes: (96.0, 820.0),
        node_width: 150.0,
        line_width: 215.0,
        max_lines: 4,
    },
    DrawingLayout {
        class: "narrow",
        lanes: (76.0, 290.0),
        node_width: 56.0,
        line_width: 100.0,
        max_lines: 6,
    },
];
/// The maximum width of a drawing, in pixels. The browser may scale it down slightly to fit.
const WIDTH_MAX: f64 = 1280.0;
/// The pixels to the right of the lanes, which leave room for half of the last time label.
const MARGIN: f64 = 42.0;
/// The space after the name of a process or a node.
const NAME_GAP: f64 = 8.0;
/// Heights in pixels of a call's bar, a row of labels, and the time axis.
const BAR_HEIGHT: f64 = 16.0;
const LABEL_ROW: f64 = 15.0;
const AXIS_HEIGHT: f64 = 26.0;

struct DrawingLayout {
    class: &'static str,
    /// The left and right edges of the lanes, unless labels need more room.
    lanes: (f64, f64),
    /// The maximum width of a node's name.
    node_width: f64,
    /// The maximum width of a line of a label.
    line_width: f64,
    /// The maximum number of lines in a label.
    max_lines: usize,
}

pub(super) struct AnomalyView<'a> {
    pub number: usize,
    pub checker: &'a str,
    pub name: &'a str,
    pub is_unconfirmed: bool,
    pub sentence: String,
    pub is_headline: bool,
    /// Equal for crashes that differ only in numbers, such as those of nodes and times.
    crash_pattern: Option<String>,
    /// The number and the sentence of each later crash with the same pattern.
    pub repeats: Vec<(usize, String)>,
    pub candidate_heading: Option<String>,
    pub candidate_faults: Vec<String>,
    pub facts: Vec<String>,
    pub facts_left_out: usize,
    pub cycle: Option<cycle::CycleDrawing>,
    /// One drawing per layout; empty if there are no calls to draw.
    pub drawings: Vec<AnomalyDrawing>,
    pub calls_left_out: usize,
    pub orders: Option<OrdersDescription>,
    /// The nearby calls on the same object.
    pub object: Option<ObjectStrip>,
    /// A plot of a bank's total balance, if a read saw a wrong total. Only the first anomaly has it.
    pub totals: Option<TotalCurve>,
}

/// A drawing of the calls on an anomaly's object shortly before and after the anomaly.
pub(super) struct ObjectStrip {
    pub key: String,
    /// How many calls are drawn, and how many the object has.
    pub shown: usize,
    pub total: usize,
    /// The anomaly's time range, for a link to the timeline.
    pub range: String,
    pub drawings: Vec<AnomalyDrawing>,
    /// Each node's last answer; empty if fewer than two nodes answered.
    pub answers: Vec<LastAnswer>,
}

/// The shapes of a drawing with their positions, in pixels.
pub(super) struct AnomalyDrawing {
    /// The name of its layout.
    pub class: &'static str,
    pub width: f64,
    pub height: f64,
    pub lanes: Vec<ProcessLane>,
    pub bars: Vec<OperationBar>,
    pub bands: Vec<FaultBand>,
    /// The x position and width of the period in which too many clients held a lock or permits.
    pub overlap: Option<(f64, f64)>,
    pub permits: Option<PermitCurve>,
    pub ticks: Vec<AxisTick>,
    /// The left edge of the lanes. `right`, `top` and `bottom` are their other edges.
    pub left: f64,
    /// The right edge of the process names. The node names follow.
    pub process_x: f64,
    pub right: f64,
    pub top: f64,
    pub bottom: f64,
}

/// The calls that a drawing highlights, by invocation index.
struct DrawingMarks<'a> {
    culprit: Option<u64>,
    framed: &'a [u64],
    holding: &'a AnomalyHolds,
}

pub(super) struct ProcessLane {
    pub y: f64,
    pub label: String,
    pub node: String,
}

/// The bar of one call. If the call acquired a lock or permits, the bar spans the time they were
/// held.
pub(super) struct OperationBar {
    /// The x position of the invocation; set only if the bar shows how long something was held.
    pub invoked_x: Option<f64>,
    pub x: f64,
    pub y: f64,
    pub width: f64,
    pub height: f64,
    pub class: &'static str,
    /// The lines of the label, each with its y position.
    pub label: Vec<(f64, String)>,
    /// Whether the operation may still take effect after its completion.
    pub open: bool,
    /// Whether this is the call whose result cannot be explained by any order of the calls.
    pub culprit: bool,
    pub framed: bool,
    /// Index of its invocation.
    pub index: u64,
    pub title: String,
}

/// Whether any drawing shows how long a lock or permits were held.
pub(super) fn shows_holds(views: &[AnomalyView<'_>]) -> bool {
    let drawn = views.iter().filter_map(|view| view.drawings.first());
    drawn
        .flat_map(|drawing| &drawing.bars)
        .any(|bar| bar.invoked_x.is_some())
}

pub(super) fn anomaly_views<'a>(
    report: &RunReport<'a>,
    spans: &[FaultSpan],
) -> Vec<AnomalyView<'a>> {
    report
        .shown_anomalies()
        .enumerate()
        .map(|(position, (verdict, anomaly))| build_view(report, spans, verdict, anomaly, position))
        .collect()
}

/// Builds the texts and drawings of one anomaly. `position` is its index among those that the report shows;
/// only the first few get the history of their object, and only the first a plot of the total balance.
fn build_view<'a>(
    report: &RunReport<'a>,
    spans: &[FaultSpan],
    verdict: &'a Verdict,
    anomaly: &'a ProvenAnomaly,
    position: usize,
) -> AnomalyView<'a> {
    let calls = anomaly_calls(report, anomaly);
    let object = match &anomaly.key {
        Some(key) if position < OBJECT_HISTORIES_MAX => {
            draw_object_history(report, spans, verdict, anomaly, key)
        }
        _ => None,
    };
    let totals = match &anomaly.proof {
        Some(proof) if position == 0 => totals::plot_total_balance(report.history, proof),
        _ => None,
    };
    let orders = orders::describe_orders(report.history, &anomaly.refuted_orders);
    // The culprit is the call whose result no order of the calls can explain.
    let culprit = orders
        .as_ref()
        .and_then(|orders| orders.culprit)
        .or_else(|| find_wrong_read(anomaly, &calls));
    let marks = DrawingMarks {
        culprit,
        framed: culprit.as_slice(),
        holding: &AnomalyHolds::new(verdict, &calls),
    };
    let facts = anomaly.own_facts();
    let candidates = anomaly.candidate_text();
    let shorten = |line: &String| clip(&strip_colours(line), SENTENCE_MAX).into_owned();
    AnomalyView {
        totals,
        number: position + 1,
        checker: &verdict.checker,
        name: &anomaly.name,
        is_unconfirmed: anomaly.is_unconfirmed(),
        sentence: shorten(&anomaly.sentence),
        is_headline: report.verdict.claim.starts_with(&anomaly.sentence),
        crash_pattern: crash_pattern(anomaly),
        repeats: Vec::new(),
        candidate_heading: candidates.heading.map(shorten),
        candidate_faults: candidates.lines.iter().map(shorten).collect(),
        facts: facts.iter().take(FACTS_MAX).map(shorten).collect(),
        facts_left_out: facts.len().saturating_sub(FACTS_MAX),
        calls_left_out: anomaly.calls.len().saturating_sub(CALLS_MAX),
        cycle: cycle::draw_cycle(report.history, verdict.cycle(anomaly)),
        drawings: draw_layouts(report, &calls, spans, &marks),
        orders,
        object,
    }
}

/// The last call of the headline, if it reads or compares: its answer contradicts the earlier calls.
fn find_wrong_read(anomaly: &Anomaly, calls: &[&Call]) -> Option<u64> {
    let named = calls
        .iter()
        .filter(|it| it.is_ok() && is_in_headline(anomaly, it));
    let last = named.max_by_key(|it| it.completed)?;
    let kind = last.operation.kind();
    (!kind.mutates() || kind == OperationKind::Cas).then_some(last.invoked.index)
}

/// The error text of a crash without its digits, so that the same crash compares equal at other
/// nodes and times. Returns `None` if the anomaly is not a crash.
fn crash_pattern(anomaly: &ProvenAnomaly) -> Option<String> {
    let Some(SymptomDetail::Exit { .. } | SymptomDetail::LoggedCrash { .. }) = anomaly.symptom
    else {
        return None;
    };
    let mut lines = anomaly.sentence.lines();
    let logged_error = lines.find(|line| line.starts_with(LOGGED_ERROR));
    let text = logged_error.unwrap_or(&anomaly.sentence);
    Some(text.replace(char::is_numeric, ""))
}

pub(super) fn merge_equal_crashes(views: Vec<AnomalyView<'_>>) -> Vec<AnomalyView<'_>> {
    let mut cards: Vec<AnomalyView<'_>> = Vec::new();
    for view in views {
        let mut crashes = cards.iter_mut().filter(|it| it.crash_pattern.is_some());
        match crashes.find(|it| it.crash_pattern == view.crash_pattern) {
            Some(first) => first.repeats.push((view.number, view.sentence)),
            None => cards.push(view),
        }
    }
    cards
}

/// Draws an anomaly together with nearby calls on the same object; `None` if there are none.
fn draw_object_history(
    report: &RunReport<'_>,
    spans: &[FaultSpan],
    verdict: &Verdict,
    anomaly: &Anomaly,
    key: &Scalar,
) -> Option<ObjectStrip> {
    let calls = anomaly_calls(report, anomaly);
    let nearest = object::nearest_calls(report, key, anomaly, &calls);
    let draw_with = |count: usize| {
        let mut around: Vec<&Call> = nearest.iter().take(count).copied().collect();
        around.extend(&calls);
        around.sort_by_key(|call| call.invoked);
        let marks = DrawingMarks {
            culprit: None,
            framed: &anomaly.calls,
            holding: &AnomalyHolds::new(verdict, &around),
        };
        draw_layouts(report, &around, spans, &marks)
    };
    let fits = |layouts: &[AnomalyDrawing]| layouts.iter().all(|item| item.width <= WIDTH_MAX);
    // Draw fewer and fewer neighboring calls until the drawing fits the page.
    let mut sizes = object::NEIGHBOR_COUNTS.into_iter().map(draw_with);
    let mut drawings = sizes.next().filter(|_| !nearest.is_empty())?;
    while !fits(&drawings)
        && let Some(smaller) = sizes.next()
    {
        drawings = smaller;
    }
    Some(ObjectStrip {
        key: clip(&key.to_string(), TEXT_MAX).into_owned(),
        shown: drawings.first().map_or(0, |drawing| drawing.bars.len()),
        total: object::count_calls(report, key),
        range: format_timeline_range(anomaly.span.0, anomaly.span.1),
        drawings,
        answers: object::last_reads_by_node(report, key),
    })
}

/// The length of the longest prefix of the run's anomalies in which no two have the same name.
pub(super) fn distinct_name_prefix_len(report: &RunReport<'_>) -> usize {
    let verdicts = report.verdict.verdicts.iter();
    let names = verdicts.flat_map(|verdict| verdict.anomalies.iter().map(|item| &item.name));
    let mut seen = BTreeSet::new();
    names.take_while(|name| seen.insert(*name)).count()
}

/// Draws the calls once for each layout.
fn draw_layouts(
    report: &RunReport<'_>,
    calls: &[&Call],
    spans: &[FaultSpan],
    marks: &DrawingMarks<'_>,
) -> Vec<AnomalyDrawing> {
    let layouts = LAYOUTS.iter().filter(|_| !calls.is_empty());
    layouts
        .map(|layout| draw_calls(report, calls, spans, marks, layout))
        .collect()
}

fn draw_calls(
    report: &RunReport<'_>,
    calls: &[&Call],
    spans: &[FaultSpan],
    marks: &DrawingMarks<'_>,
    layout: &DrawingLayout,
) -> AnomalyDrawing {
    let (culprit, holds) = (marks.culprit, marks.holding);
    let held_by = |call: &Call| holds.hold_interval(call);
    // A lease may expire after the history ends, so holds are clipped to the last event.
    let end = report.history.end().map_or(0, |end| end.time);
    let times = calls.iter().flat_map(|call| {
        let completed = call.completed.map(|stamp| stamp.time);
        let held = held_by(call).map(|(from, until)| (from, until.min(end)));
        let (from, until) = held.unzip();
        [Some(call.invoked.time), completed, from, until]
            .into_iter()
            .flatten()
    });
    let mut lanes = group_into_lanes(calls, marks, layout);
    let start = |call: &Call| held_by(call).map_or(call.invoked.time, |(from, _)| from);
    for lane in &mut lanes {
        lane.sort_by_key(|(call, _)| start(call));
    }
    // The labels determine the time axis, so measure them before placing anything.
    let labels: Vec<LabelSpace> = lanes
        .iter()
        .flat_map(|lane| measure_label_spaces(lane, start))
        .collect();
    let (process_x, left) = name_column_edges(calls, layout);
    let scale = TimeAxis::with_label_room(times.collect(), (left, layout.lanes.1), &labels);
    let mut bands = layout_fault_bands(report, calls, spans, &scale, scale.right_edge() + MARGIN);
    let top = BAND_ROW * assign_band_rows(&mut bands) + 8.0;
    let mut drawing = AnomalyDrawing {
        class: layout.class,
        width: scale.right_edge() + MARGIN,
        height: 0.0,
        lanes: Vec::new(),
        bars: Vec::new(),
        bands,
        overlap: None,
        permits: None,
        ticks: Vec::new(),
        left,
        process_x,
        right: scale.right_edge(),
        top,
        bottom: top,
    };
    for lane in lanes {
        let bars = lane.into_iter().map(|(call, lines)| {
            let mut bar = operation_bar(call, held_by(call), &scale);
            bar.culprit = culprit == Some(call.invoked.index);
            bar.framed = marks.framed.contains(&call.invoked.index);
            (call, bar, lines)
        });
        add_lane(&mut drawing, bars.collect(), layout);
    }
    drawing.permits = PermitCurve::draw_below_lanes(&mut drawing.bottom, holds, &scale);
    drawing.overlap = holds.violation_span().map(|(from, until)| {
        let (from, until) = (scale.time_to_x(from), scale.time_to_x(until));
        // Keep even a very short overlap visible.
        (from, (until - from).max(2.0))
    });
    drawing.ticks = axis_ticks(&scale);
    drawing.height = drawing.bottom + AXIS_HEIGHT;
    drawing
}

fn process_name(call: &Call) -> String {
    clip(&format!("p{}", call.process), 8).into_owned()
}

/// Returns the right edge of the process names and the left edge of the lanes. Node names go between.
fn name_column_edges(calls: &[&Call], layout: &DrawingLayout) -> (f64, f64) {
    let widest = |name: &dyn Fn(&Call) -> String| {
        let widths = calls.iter().map(|call| text_width(&name(call)));
        widths.fold(0.0, f64::max).ceil()
    };
    let node =
        widest(&|call| truncate_to_width(call.node.as_deref().unwrap_or(""), layout.node_width));
    // Names of processes are drawn larger than `text_width` assumes.
    let process = (widest(&process_name) * 1.1).ceil();
    let left = layout.lanes.0.max(process + node + 2.0 * NAME_GAP + 2.0);
    (left - node - 2.0 * NAME_GAP, left)
}

/// A call, and the lines of its label.
type LabelledCall<'a> = (&'a Call, Vec<String>);

/// The space that each label of a lane needs. The calls must be sorted by `start`.
fn measure_label_spaces(
    lane: &[LabelledCall<'_>],
    start: impl Fn(&Call) -> Nanos,
) -> Vec<LabelSpace> {
    let space = |(call, lines): &LabelledCall<'_>| {
        let width = lines.iter().map(|line| text_width(line));
        let mut later = lane.iter().map(|(other, _)| start(other));
        LabelSpace {
            from: start(call),
            to: later.find(|later| *later > start(call)),
            width: width.fold(0.0, f64::max) + 12.0,
        }
    };
    lane.iter().map(space).collect()
}

/// Groups the calls by process. If no call is marked as the cause, highlighted lanes come first.
fn group_into_lanes<'a>(
    calls: &[&'a Call],
    marks: &DrawingMarks<'_>,
    layout: &DrawingLayout,
) -> Vec<Vec<LabelledCall<'a>>> {
    let culprit = marks.culprit;
    let mut processes: Vec<u64> = Vec::new();
    for call in calls {
        if !processes.contains(&call.process) {
            processes.push(call.process);
        }
    }
    let lane = |process: u64| {
        let of_process = calls.iter().filter(move |call| call.process == process);
        let has_several_nodes = sole_node(calls, process).is_none();
        let labelled = of_process.map(move |call| {
            let node = call.node.as_deref().filter(|_| has_several_nodes);
            let is_culprit = culprit == Some(call.invoked.index);
            (*call, label_lines(call, node, is_culprit, layout))
        });
        labelled.collect()
    };
    let mut lanes: Vec<Vec<LabelledCall<'a>>> = processes.into_iter().map(lane).collect();
    if culprit.is_none() {
        let is_framed = |call: &Call| marks.framed.contains(&call.invoked.index);
        lanes.sort_by_key(|lane| !lane.iter().any(|(call, _)| is_framed(call)));
    }
    lanes
}

/// The node to which all of a client's calls went; `None` if they went to several.
fn sole_node<'a>(calls: &[&'a Call], process: u64) -> Option<&'a str> {
    let mut nodes = calls.iter().filter(|call| call.process == process);
    let first = nodes.next()?.node.as_deref().unwrap_or("");
    let same = nodes.all(|call| call.node.as_deref().unwrap_or("") == first);
    same.then_some(first)
}

/// Formats a call and its outcome as wrapped lines, prefixed by `node` if given.
fn label_lines(
    call: &Call,
    node: Option<&str>,
    is_culprit: bool,
    layout: &DrawingLayout,
) -> Vec<String> {
    let description = match &call.outcome {
        // A transaction's answer repeats all of its steps, so show only the answer.
        Outcome::Ok(answer @ (Answer::Txn(_) | Answer::TableTxn(_))) => format!("txn {answer}"),
        _ => call.to_string(),
    };
    let marker = if is_culprit { "✗ " } else { "" };
    let node = node.map(|node| format!("{}: ", truncate_to_width(node, layout.line_width)));
    let text = format!("{marker}{}{description}", node.unwrap_or_default());
    wrap_text(text.trim_end(), layout.line_width, layout.max_lines)
}

/// Adds the lane of one process: its labels above its bars.
fn add_lane(
    drawing: &mut AnomalyDrawing,
    calls: Vec<(&Call, OperationBar, Vec<String>)>,
    layout: &DrawingLayout,
) {
    // With a coarse clock, calls may start at the same position. Stack their labels.
    let mut above: Vec<usize> = Vec::new();
    let mut before: Option<(f64, usize)> = None;
    for (_, bar, lines) in &calls {
        let stacked = before.filter(|(x, _)| *x >= bar.x);
        above.push(stacked.map_or(0, |(_, top)| top));
        before = Some((bar.x, stacked.map_or(0, |(_, top)| top) + lines.len()));
    }
    let tops = above.iter().zip(&calls);
    let rows = tops.map(|(above, (.., lines))| above + lines.len()).max();
    let bar_y = drawing.bottom + as_pixels(rows.unwrap_or(0)) * LABEL_ROW + 8.0;
    if let Some((first, ..)) = calls.first() {
        let lane_calls: Vec<&Call> = calls.iter().map(|(call, ..)| *call).collect();
        let node = sole_node(&lane_calls, first.process).unwrap_or("");
        drawing.lanes.push(ProcessLane {
            y: bar_y + BAR_HEIGHT / 2.0,
            label: process_name(first),
            node: truncate_to_width(node, layout.node_width),
        });
    }
    for ((_, mut bar, lines), above) in calls.into_iter().zip(above) {
        bar.y = bar_y;
        // The last line is the one next to the bar.
        let rows = (above..above + lines.len()).rev().map(as_pixels);
        let heights = rows.map(|row| bar_y - 5.0 - row * LABEL_ROW);
        bar.label = heights.zip(lines).collect();
        drawing.bars.push(bar);
    }
    drawing.bottom = bar_y + BAR_HEIGHT + 10.0;
}

fn operation_bar(call: &Call, held: Option<(Nanos, Nanos)>, scale: &TimeAxis) -> OperationBar {
    let invocation_x = scale.time_to_x(call.invoked.time);
    let end = call
        .completed
        .map_or(scale.right_edge(), |stamp| scale.time_to_x(stamp.time));
    let (x, end) = held.map_or((invocation_x, end), |(from, until)| {
        (scale.time_to_x(from), scale.time_to_x(until))
    });
    let operation = clip(&format!("{}", call.operation), SENTENCE_MAX).into_owned();
    let until = call
        .completed
        .map_or("the end of the record".into(), |s| instant(s.time));
    let mut title = format!(
        "{operation} {}, from {} to {until}",
        call.outcome,
        instant(call.invoked.time)
    );
    if let Some((from, until)) = held {
        let _infallible = write!(title, "; held from {} to {}", instant(from), instant(until));
    }
    OperationBar {
        invoked_x: held.map(|_| invocation_x),
        x,
        y: 0.0,
        width: (end - x).max(3.0),
        height: BAR_HEIGHT,
        class: call.outcome.event_type().name(),
        label: Vec::new(),
        open: call.is_info(),
        culprit: false,
        framed: false,
        index: call.invoked.index,
        title,
    }
}
