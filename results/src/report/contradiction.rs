//! A contradiction as a small drawing of its calls.
//!
//! The layout is computed here, and the page's template draws it as SVG, so no script is needed.
//! The time axis shows the order of all events, but not their distances: the calls of a
//! contradiction may be microseconds or minutes apart. It is stretched where labels need room.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::RunReport;
use super::cycle;
use super::holding::{AnomalyHolds, PermitCurve};
use super::object::{self, ObjectStrip};
use super::orders::{self, OrdersDescription};
use super::scale::{
    AxisTick, LabelSpace, TimeAxis, as_pixels, fitting, text_width, ticks, wrapped,
};
use super::text::{clip, instant};
use super::totals::{self, TotalCurve};
use crate::{Anomaly, Answer, Call, FaultSpan, Nanos, Outcome, Scalar, Verdict};

const CALLS_MAX: usize = 40;
/// The most contradictions with the history of their object.
const WITH_OBJECT_MAX: usize = 3;
const FACTS_MAX: usize = 20;
/// The longest sentence, in characters.
const SENTENCE_MAX: usize = 1_000;
/// The longest title of a fault, in characters.
const TITLE_MAX: usize = 48;
/// The layouts: one for a page, one for a phone.
const LAYOUTS: [DrawingLayout; 2] = [
    DrawingLayout {
        class: "wide",
        lanes: (96.0, 820.0),
        node: 150.0,
        line: 215.0,
        lines: 4,
    },
    DrawingLayout {
        class: "narrow",
        lanes: (76.0, 290.0),
        node: 56.0,
        line: 100.0,
        lines: 6,
    },
];
/// The widest drawing that a page shows whole, since it may be scaled down a little.
const WIDTH_MAX: f64 = 1280.0;
/// The space on the right of the lanes, which half of a time takes.
const MARGIN: f64 = 42.0;
/// The space after the name of a process or a node.
const NAME_GAP: f64 = 8.0;
/// Heights in pixels: of a bar, of a row of labels, of a band's title, of the axis.
const BAR: f64 = 16.0;
const LABEL_ROW: f64 = 15.0;
const BAND_ROW: f64 = 18.0;
const AXIS: f64 = 26.0;

struct DrawingLayout {
    class: &'static str,
    /// Where the lanes begin and end, unless labels need more room.
    lanes: (f64, f64),
    /// How wide the name of a node is at most.
    node: f64,
    /// How wide the lines of a label are at most, and how many there are.
    line: f64,
    lines: usize,
}

pub(super) struct AnomalyView<'a> {
    pub number: usize,
    pub checker: &'a str,
    pub name: &'a str,
    pub is_unconfirmed: bool,
    pub sentence: String,
    pub facts: Vec<String>,
    pub facts_left_out: usize,
    pub cycle: Option<cycle::CycleDrawing>,
    /// The same in each layout; none if there is no call to draw.
    pub drawings: Vec<AnomalyDrawing>,
    pub calls_left_out: usize,
    pub orders: Option<OrdersDescription>,
    /// All calls on the same object around it, with its key.
    pub object: Option<ObjectStrip>,
    /// The course of a total that is wrong; only of the first contradiction.
    pub totals: Option<TotalCurve>,
}

/// Shapes with their places, in pixels.
pub(super) struct AnomalyDrawing {
    /// The name of its layout.
    pub class: &'static str,
    pub width: f64,
    pub height: f64,
    pub lanes: Vec<ProcessLane>,
    pub bars: Vec<OperationBar>,
    pub bands: Vec<FaultBand>,
    /// Where several clients held the same, and how wide that is.
    pub both: Option<(f64, f64)>,
    pub permits: Option<PermitCurve>,
    pub ticks: Vec<AxisTick>,
    /// Where the lanes begin and end, from left to right and from top to bottom.
    pub left: f64,
    /// Where the names of processes end. Those of their nodes follow.
    pub process_x: f64,
    pub right: f64,
    pub top: f64,
    pub bottom: f64,
}

/// What a drawing points out. Calls are given by the index of their invocation.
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

/// One call; or what it was granted, for as long as the client held it.
pub(super) struct OperationBar {
    /// Where the call begins whose grant is drawn.
    pub asked: Option<f64>,
    pub x: f64,
    pub y: f64,
    pub width: f64,
    pub height: f64,
    pub class: &'static str,
    /// The lines of its label, each with its height.
    pub label: Vec<(f64, String)>,
    /// Whether it may take effect after its completion.
    pub open: bool,
    /// Whether it is the call whose answer fits no order.
    pub culprit: bool,
    pub framed: bool,
    /// Index of its invocation.
    pub index: u64,
    pub title: String,
}

pub(super) struct FaultBand {
    pub x: f64,
    pub width: f64,
    pub y: f64,
    pub colour: String,
    pub label: String,
    pub label_x: f64,
}

/// Whether the drawings show how long something was held.
pub(super) fn shows_holds(all: &[AnomalyView<'_>]) -> bool {
    let drawn = all.iter().filter_map(|one| one.drawings.first());
    drawn
        .flat_map(|drawing| &drawing.bars)
        .any(|bar| bar.asked.is_some())
}

pub(super) fn all<'a>(report: &RunReport<'a>, spans: &[FaultSpan]) -> Vec<AnomalyView<'a>> {
    let verdicts = report.verdict.verdicts.iter();
    let found = verdicts.flat_map(|v| v.anomalies.iter().enumerate().map(move |a| (v, a)));
    found
        .take(super::ANOMALIES_MAX)
        .enumerate()
        .map(|(at, (verdict, (place, anomaly)))| {
            let calls = calls_of(report, anomaly);
            let object = anomaly.key.as_ref().filter(|_| at < WITH_OBJECT_MAX);
            let object = object.and_then(|key| strip(report, spans, (verdict, anomaly), key));
            let facts = anomaly.facts.iter().take(FACTS_MAX);
            let holding = AnomalyHolds::of(verdict, &calls);
            let orders = orders::of(report.history, &verdict.refuted_orders(place));
            let culprit = orders.as_ref().and_then(|orders| orders.culprit);
            let proof = verdict.proofs.get(place).and_then(Option::as_ref);
            let proof = proof.filter(|_| at == 0);
            AnomalyView {
                totals: proof.and_then(|proof| totals::curve(report.history, proof)),
                number: at + 1,
                checker: &verdict.checker,
                name: &anomaly.name,
                is_unconfirmed: anomaly.is_unconfirmed(),
                sentence: clip(&anomaly.sentence, SENTENCE_MAX).into_owned(),
                facts: facts.map(|f| clip(f, SENTENCE_MAX).into_owned()).collect(),
                facts_left_out: anomaly.facts.len().saturating_sub(FACTS_MAX),
                calls_left_out: anomaly.calls.len().saturating_sub(CALLS_MAX),
                cycle: cycle::of(report.history, &verdict.cycle(anomaly)),
                drawings: drawings(
                    report,
                    &calls,
                    spans,
                    &DrawingMarks {
                        culprit,
                        framed: culprit.as_slice(),
                        holding: &holding,
                    },
                ),
                orders,
                object,
            }
        })
        .collect()
}

/// What happened to the object of a contradiction around it; none if that is nothing else.
fn strip(
    report: &RunReport<'_>,
    spans: &[FaultSpan],
    (verdict, anomaly): (&Verdict, &Anomaly),
    key: &Scalar,
) -> Option<ObjectStrip> {
    let calls = calls_of(report, anomaly);
    let near = object::nearest(report, key, anomaly, &calls);
    let drawn = |most: usize| {
        let mut around: Vec<&Call> = near.iter().take(most).copied().collect();
        around.extend(&calls);
        around.sort_by_key(|call| call.invoked);
        let marks = DrawingMarks {
            culprit: None,
            framed: &anomaly.calls,
            holding: &AnomalyHolds::of(verdict, &around),
        };
        drawings(report, &around, spans, &marks)
    };
    let fits = |all: &[AnomalyDrawing]| all.iter().all(|it| it.width <= WIDTH_MAX);
    let mut sizes = object::AROUND.into_iter().map(drawn);
    let mut drawings = sizes.next().filter(|_| !near.is_empty())?;
    while !fits(&drawings)
        && let Some(smaller) = sizes.next()
    {
        drawings = smaller;
    }
    Some(ObjectStrip {
        key: clip(&key.to_string(), TITLE_MAX).into_owned(),
        drawings,
        answers: object::last_answers(report, key),
    })
}

/// How many contradictions come before one whose name was there already.
pub(super) fn kinds(report: &RunReport<'_>) -> usize {
    let verdicts = report.verdict.verdicts.iter();
    let names = verdicts.flat_map(|verdict| verdict.anomalies.iter().map(|it| &it.name));
    let mut met = BTreeSet::new();
    names.take_while(|name| met.insert(*name)).count()
}

pub(super) fn calls_of<'a>(report: &RunReport<'a>, anomaly: &Anomaly) -> Vec<&'a Call> {
    let mut calls: Vec<&Call> = anomaly
        .calls
        .iter()
        .take(CALLS_MAX)
        .filter_map(|&index| report.history.call_at(index))
        .collect();
    calls.sort_by_key(|call| call.invoked);
    calls.dedup_by_key(|call| call.invoked.index);
    calls
}

/// The same calls in each layout.
fn drawings(
    report: &RunReport<'_>,
    calls: &[&Call],
    spans: &[FaultSpan],
    marks: &DrawingMarks<'_>,
) -> Vec<AnomalyDrawing> {
    let layouts = LAYOUTS.iter().filter(|_| !calls.is_empty());
    layouts
        .map(|layout| draw(report, calls, spans, marks, layout))
        .collect()
}

fn draw(
    report: &RunReport<'_>,
    calls: &[&Call],
    spans: &[FaultSpan],
    marks: &DrawingMarks<'_>,
    layout: &DrawingLayout,
) -> AnomalyDrawing {
    let (culprit, holding) = (marks.culprit, marks.holding);
    let held_by = |call: &Call| holding.by(call);
    // A lease may last longer than the record.
    let end = report.history.end().map_or(0, |end| end.time);
    let times = calls.iter().flat_map(|call| {
        let completed = call.completed.map(|stamp| stamp.time);
        let held = held_by(call).map(|(from, until)| (from, until.min(end)));
        let (from, until) = held.unzip();
        [Some(call.invoked.time), completed, from, until]
            .into_iter()
            .flatten()
    });
    let mut lanes = lanes(calls, marks, layout);
    let start = |call: &Call| held_by(call).map_or(call.invoked.time, |(from, _)| from);
    for lane in &mut lanes {
        lane.sort_by_key(|(call, _)| start(call));
    }
    let labels: Vec<LabelSpace> = lanes.iter().flat_map(|lane| spaces(lane, start)).collect();
    let (process_x, left) = name_columns(calls, layout);
    let scale = TimeAxis::with_room(times.collect(), (left, layout.lanes.1), &labels);
    let mut bands = bands(report, calls, spans, &scale);
    let top = BAND_ROW * rows(&mut bands) + 8.0;
    let mut drawing = AnomalyDrawing {
        class: layout.class,
        width: scale.right() + MARGIN,
        height: 0.0,
        lanes: Vec::new(),
        bars: Vec::new(),
        bands,
        both: None,
        permits: None,
        ticks: Vec::new(),
        left,
        process_x,
        right: scale.right(),
        top,
        bottom: top,
    };
    for lane in lanes {
        let bars = lane.into_iter().map(|(call, lines)| {
            let mut bar = bar(call, held_by(call), &scale);
            bar.culprit = culprit == Some(call.invoked.index);
            bar.framed = marks.framed.contains(&call.invoked.index);
            (call, bar, lines)
        });
        add_lane(&mut drawing, bars.collect(), layout);
    }
    drawing.permits = PermitCurve::below(&mut drawing, holding, &scale);
    drawing.both = holding.too_much().map(|(from, until)| {
        let (from, until) = (scale.x(from), scale.x(until));
        (from, (until - from).max(2.0))
    });
    drawing.ticks = ticks(&scale);
    drawing.height = drawing.bottom + AXIS;
    drawing
}

fn process_name(call: &Call) -> String {
    clip(&format!("p{}", call.process), 8).into_owned()
}

/// Where the names of processes end and where the lanes begin, with the names of nodes between.
fn name_columns(calls: &[&Call], layout: &DrawingLayout) -> (f64, f64) {
    let widest = |name: &dyn Fn(&Call) -> String| {
        let widths = calls.iter().map(|call| text_width(&name(call)));
        widths.fold(0.0, f64::max).ceil()
    };
    let node = widest(&|call| fitting(call.node.as_deref().unwrap_or(""), layout.node));
    // Names of processes are drawn larger than `text_width` assumes.
    let process = (widest(&process_name) * 1.1).ceil();
    let left = layout.lanes.0.max(process + node + 2.0 * NAME_GAP + 2.0);
    (left - node - 2.0 * NAME_GAP, left)
}

/// A call, and the lines of its label.
type LabelledCall<'a> = (&'a Call, Vec<String>);

/// The room that the labels of a lane need, whose calls are in order of their beginning.
fn spaces(lane: &[LabelledCall<'_>], start: impl Fn(&Call) -> Nanos) -> Vec<LabelSpace> {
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

/// The calls of each process. Where several calls are framed, their processes come first.
fn lanes<'a>(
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
        let moved = node_of(calls, process).is_none();
        let labelled = of_process.map(move |call| {
            let node = call.node.as_deref().filter(|_| moved);
            let is_culprit = culprit == Some(call.invoked.index);
            (*call, label(call, node, is_culprit, layout))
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
fn node_of<'a>(calls: &[&'a Call], process: u64) -> Option<&'a str> {
    let mut nodes = calls.iter().filter(|call| call.process == process);
    let first = nodes.next()?.node.as_deref().unwrap_or("");
    let same = nodes.all(|call| call.node.as_deref().unwrap_or("") == first);
    same.then_some(first)
}

/// What a call asked and was answered, after the node that it went to if that is to be said.
fn label(call: &Call, node: Option<&str>, is_culprit: bool, layout: &DrawingLayout) -> Vec<String> {
    let asked = match &call.outcome {
        // The answer repeats each step.
        Outcome::Ok(answer @ (Answer::Txn(_) | Answer::TableTxn(_))) => format!("txn {answer}"),
        _ => call.to_string(),
    };
    let sign = if is_culprit { "✗ " } else { "" };
    let node = node.map(|node| format!("{}: ", clip(node, 12)));
    let text = format!(
        "{sign}{}{}",
        node.unwrap_or_default(),
        clip(&asked, SENTENCE_MAX)
    );
    wrapped(text.trim_end(), layout.line, layout.lines)
}

/// Adds the lane of one process: its labels above its bars.
fn add_lane(
    drawing: &mut AnomalyDrawing,
    calls: Vec<(&Call, OperationBar, Vec<String>)>,
    layout: &DrawingLayout,
) {
    // Of calls that begin at the same time by a coarse clock, one label is above the other.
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
        let all: Vec<&Call> = calls.iter().map(|(call, ..)| *call).collect();
        let node = node_of(&all, first.process).unwrap_or("");
        drawing.lanes.push(ProcessLane {
            y: bar_y + BAR / 2.0,
            label: process_name(first),
            node: fitting(node, layout.node),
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
    drawing.bottom = bar_y + BAR + 10.0;
}

fn bar(call: &Call, held: Option<(Nanos, Nanos)>, scale: &TimeAxis) -> OperationBar {
    let asked_at = scale.x(call.invoked.time);
    let end = call
        .completed
        .map_or(scale.right(), |stamp| scale.x(stamp.time));
    let (x, end) = held.map_or((asked_at, end), |(from, until)| {
        (scale.x(from), scale.x(until))
    });
    let asked = clip(&format!("{}", call.operation), SENTENCE_MAX).into_owned();
    let until = call
        .completed
        .map_or("the end of the record".into(), |s| instant(s.time));
    let mut title = format!(
        "{asked} {}, from {} to {until}",
        call.outcome,
        instant(call.invoked.time)
    );
    if let Some((from, until)) = held {
        let _infallible = write!(title, "; held from {} to {}", instant(from), instant(until));
    }
    OperationBar {
        asked: held.map(|_| asked_at),
        x,
        y: 0.0,
        width: (end - x).max(3.0),
        height: BAR,
        class: call.outcome.event_type().name(),
        label: Vec::new(),
        open: call.is_info(),
        culprit: false,
        framed: false,
        index: call.invoked.index,
        title,
    }
}

/// The faults that were active during the calls, without those that took no effect.
fn bands(
    report: &RunReport<'_>,
    calls: &[&Call],
    spans: &[FaultSpan],
    scale: &TimeAxis,
) -> Vec<FaultBand> {
    const BANDS_MAX: usize = 8;
    let from = calls.first().map_or(0, |call| call.invoked.time);
    let to = calls
        .iter()
        .map(|call| call.completed.map_or(Nanos::MAX, |s| s.time))
        .max();
    let active = spans.iter().filter(|span| {
        span.skipped.is_none()
            && span.bit != Some(false)
            && span.from <= to.unwrap_or(0)
            && span.to.is_none_or(|end| end >= from)
    });
    active
        .take(BANDS_MAX)
        .map(|span| {
            let x = scale.x(span.from);
            let end = span.to.map_or(scale.right(), |end| scale.x(end));
            let what = clip(span.description(), TITLE_MAX);
            let label = fitting(&what, scale.right() + MARGIN - 8.0);
            let last = scale.right() + MARGIN - text_width(&label);
            FaultBand {
                label_x: (x + 4.0).min(last).max(4.0),
                x,
                width: (end - x).max(2.0),
                y: 0.0,
                colour: report.colour(&span.fault).to_owned(),
                label,
            }
        })
        .collect()
}

/// Puts the titles of bands into rows so that they do not overlap; returns the number of rows.
fn rows(bands: &mut [FaultBand]) -> f64 {
    let mut ends: Vec<f64> = Vec::new();
    for band in bands {
        let row = ends
            .iter()
            .position(|end| *end <= band.x.min(band.label_x))
            .unwrap_or(ends.len());
        if row == ends.len() {
            ends.push(0.0);
        }
        let titled = band.label_x + text_width(&band.label) + 4.0;
        if let Some(end) = ends.get_mut(row) {
            *end = titled.max(band.x + band.width);
        }
        band.y = as_pixels(row) * BAND_ROW;
    }
    as_pixels(ends.len())
}
