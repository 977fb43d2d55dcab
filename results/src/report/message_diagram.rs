//! Draws the messages around an anomaly as a space-time diagram: a line for each node, time from
//! left to right, an arrow for each message, and the calls on top.

use super::causal_past::{
    self, AnomalyMessages, DeliveryOutcome, MessageTransmission, NodeInterval,
};
use super::scale::{AxisTick, TimeAxis, as_pixels, axis_ticks, text_width};
use super::text::clip;
use super::{RunReport, extent};
use crate::Call;
use crate::history::message::MessageJournal;

/// The maximum number of anomalies whose messages are drawn.
const DIAGRAMS_MAX: usize = 3;
/// The maximum number of calls in a diagram.
const CALLS_MAX: usize = 8;
/// The left edge of the lanes, and the minimum and maximum width of a diagram, in pixels.
const LEFT: f64 = 96.0;
const WIDTH_RANGE: (f64, f64) = (1_100.0, 1_600.0);
/// The horizontal space per event, in pixels.
const EVENT_WIDTH: f64 = 7.0;
/// Heights of a call's row, of a node's lane and of the axis, in pixels.
const CALL_HEIGHT: f64 = 24.0;
const LANE_HEIGHT: f64 = 66.0;
const AXIS_HEIGHT: f64 = 26.0;

pub(super) struct MessageDiagram {
    pub number: usize,
    pub sentence: String,
    pub width: f64,
    pub height: f64,
    pub left: f64,
    pub right: f64,
    pub top: f64,
    pub bottom: f64,
    pub nodes: Vec<(String, f64)>,
    pub calls: Vec<CallBar>,
    pub arrows: Vec<MessageArrow>,
    pub ticks: Vec<AxisTick>,
    /// The number of messages with each outcome, as text.
    pub counts: String,
    pub left_out: usize,
}

pub(super) struct CallBar {
    pub x: f64,
    pub y: f64,
    pub width: f64,
    pub class: &'static str,
    pub label: String,
    pub label_x: f64,
    pub process: String,
    pub node_y: Option<f64>,
}

pub(super) struct MessageArrow {
    pub x1: f64,
    pub y1: f64,
    pub x2: f64,
    pub y2: f64,
    pub class: &'static str,
    pub is_heartbeat: bool,
    /// The SVG path of the arrowhead, or of a cross for a lost message.
    pub head: String,
    pub label: Option<(String, f64, f64)>,
    pub title: String,
}

/// Draws a diagram for each of the first anomalies that have messages in their causal past.
pub(super) fn message_diagrams(report: &RunReport<'_>) -> Vec<MessageDiagram> {
    let Some(messages) = report.messages else {
        return Vec::new();
    };
    let numbered = report
        .shown_anomalies()
        .map(|(_, listed)| listed)
        .enumerate();
    numbered
        .filter_map(|(index, anomaly)| {
            let calls = extent::anomaly_calls(report, anomaly);
            let seeds = causal_past::seed_intervals(messages, anomaly, &calls);
            let past = causal_past::find_causal_past(messages, &seeds)?;
            let drawing = draw_diagram(messages, &past, &calls, &seeds)?;
            Some(MessageDiagram {
                number: index + 1,
                sentence: clip(&anomaly.sentence, 1_000).into_owned(),
                ..drawing
            })
        })
        .take(DIAGRAMS_MAX)
        .collect()
}

struct NodeLanes {
    nodes: Vec<u32>,
    top: f64,
}

impl NodeLanes {
    fn new(past: &AnomalyMessages<'_>, seeds: &[NodeInterval], top: f64) -> Self {
        let endpoints = past.transmissions.iter().flat_map(|p| [Some(p.from), p.to]);
        let seeds = seeds.iter().map(|seed| seed.node);
        let mut nodes: Vec<u32> = endpoints.flatten().chain(seeds).collect();
        nodes.sort_unstable();
        nodes.dedup();
        Self { nodes, top }
    }

    /// The index of the node's lane, from the top.
    fn lane_index(&self, node: u32) -> Option<usize> {
        self.nodes.binary_search(&node).ok()
    }

    fn lane_center_y(&self, node: u32) -> Option<f64> {
        let row = as_pixels(self.lane_index(node)?);
        Some(self.top + row * LANE_HEIGHT + LANE_HEIGHT / 2.0)
    }

    fn bottom_y(&self) -> f64 {
        self.top + as_pixels(self.nodes.len()) * LANE_HEIGHT
    }
}

fn draw_diagram(
    messages: &MessageJournal,
    past: &AnomalyMessages<'_>,
    calls: &[&Call],
    seeds: &[NodeInterval],
) -> Option<MessageDiagram> {
    if past.transmissions.is_empty() {
        return None;
    }
    let calls = calls.get(..calls.len().min(CALLS_MAX)).unwrap_or(calls);
    let ends = |p: &MessageTransmission<'_>| [Some(p.sent), p.ended].into_iter().flatten();
    let call_stamps = calls
        .iter()
        .flat_map(|c| [Some(c.invoked), c.completed].into_iter().flatten());
    let mut times: Vec<_> = call_stamps.map(|stamp| stamp.time).collect();
    times.extend(past.transmissions.iter().flat_map(ends));
    let width = (LEFT + as_pixels(times.len()) * EVENT_WIDTH).clamp(WIDTH_RANGE.0, WIDTH_RANGE.1);
    let right = width - 30.0;
    let scale = TimeAxis::new(times, (LEFT, right));
    let lanes = NodeLanes::new(past, seeds, as_pixels(calls.len()) * CALL_HEIGHT + 14.0);
    let node_index = |name: &str| messages.nodes.iter().position(|node| &**node == name);
    let call_bars = calls.iter().enumerate().map(|(row, call)| {
        let node = call.node.as_deref().and_then(node_index);
        let node = node.and_then(|index| u32::try_from(index).ok());
        layout_call_bar(
            call,
            row,
            node.and_then(|index| lanes.lane_center_y(index)),
            &scale,
            right,
        )
    });
    let nodes = lanes.nodes.iter().filter_map(|&index| {
        let node = messages.nodes.get(index as usize)?;
        Some((clip(node, 12).into_owned(), lanes.lane_center_y(index)?))
    });
    Some(MessageDiagram {
        number: 0,
        sentence: String::new(),
        width,
        height: lanes.bottom_y() + AXIS_HEIGHT,
        left: LEFT,
        right,
        top: lanes.top,
        bottom: lanes.bottom_y(),
        calls: call_bars.collect(),
        arrows: layout_message_arrows(messages, past, &lanes, &scale, right),
        nodes: nodes.collect(),
        ticks: axis_ticks(&scale),
        counts: describe_delivery_counts(&past.transmissions),
        left_out: past.left_out,
    })
}

fn layout_message_arrows(
    messages: &MessageJournal,
    past: &AnomalyMessages<'_>,
    lanes: &NodeLanes,
    scale: &TimeAxis,
    right: f64,
) -> Vec<MessageArrow> {
    // For each lane, the x positions at which the last label above it and the last label below it
    // end.
    let mut free_from = vec![[LEFT; 2]; lanes.nodes.len()];
    let transmissions = past.transmissions.iter();
    transmissions
        .filter_map(|transmission| {
            let from = lanes.lane_center_y(transmission.from)?;
            let to = transmission.to.and_then(|to| lanes.lane_center_y(to));
            let mut arrow = layout_message_arrow(transmission, from, to, scale, right);
            let points_down = arrow.y2 > arrow.y1;
            let free_from = free_from.get_mut(lanes.lane_index(transmission.from)?)?;
            arrow.label = place_label(
                transmission,
                &arrow,
                &mut free_from[usize::from(points_down)],
                points_down,
            );
            arrow.title = causal_past::describe_transmission(messages, transmission);
            Some(arrow)
        })
        .collect()
}

fn layout_call_bar(
    call: &Call,
    row: usize,
    node_y: Option<f64>,
    scale: &TimeAxis,
    right: f64,
) -> CallBar {
    let x = scale.time_to_x(call.invoked.time);
    let end = call
        .completed
        .map_or(right, |stamp| scale.time_to_x(stamp.time));
    let label = clip(&call.to_string(), 48).into_owned();
    let width = (end - x).max(3.0);
    let room = right - x - width;
    let label_width = text_width(&label) + 10.0;
    CallBar {
        x,
        y: as_pixels(row) * CALL_HEIGHT + 4.0,
        width,
        class: call.outcome.event_type().name(),
        // The label is beside the bar, on the side with enough room.
        label_x: match room > label_width {
            true => x + width + 6.0,
            false => (x - label_width + 4.0).max(LEFT),
        },
        label,
        process: clip(&format!("p{}", call.process), 12).into_owned(),
        node_y,
    }
}

fn layout_message_arrow(
    transmission: &MessageTransmission<'_>,
    from_y: f64,
    to_y: Option<f64>,
    scale: &TimeAxis,
    right_edge: f64,
) -> MessageArrow {
    let to_y = to_y.unwrap_or(from_y + LANE_HEIGHT * 0.4);
    let x1 = scale.time_to_x(transmission.sent);
    let end = transmission
        .ended
        .map_or(right_edge, |time| scale.time_to_x(time));
    let (x2, y2) = match transmission.fate {
        // The arrow of a lost message ends about halfway.
        DeliveryOutcome::Lost => (end.max(x1 + 10.0), from_y + (to_y - from_y) * 0.55),
        _ => (end.max(x1 + 1.0), to_y),
    };
    MessageArrow {
        x1,
        y1: from_y,
        x2,
        y2,
        class: match transmission.fate {
            DeliveryOutcome::Arrived => "arrived",
            DeliveryOutcome::Late => "late",
            DeliveryOutcome::Duplicate => "twice",
            DeliveryOutcome::Lost => "lost",
        },
        is_heartbeat: transmission.is_heartbeat(),
        head: match transmission.fate {
            DeliveryOutcome::Lost => format!("M{:.1} {:.1}l8 8m0 -8l-8 8", x2 - 4.0, y2 - 4.0),
            _ => arrowhead_path((x1, from_y), (x2, y2)),
        },
        label: None,
        title: String::new(),
    }
}

/// The two strokes of an arrow's head.
fn arrowhead_path((x1, y1): (f64, f64), (x2, y2): (f64, f64)) -> String {
    const LENGTH: f64 = 7.0;
    let angle = (y2 - y1).atan2(x2 - x1);
    let stroke = |turn: f64| {
        let (sin, cos) = (angle + turn).sin_cos();
        (x2 - LENGTH * cos, y2 - LENGTH * sin)
    };
    let ((ax, ay), (bx, by)) = (stroke(0.4), stroke(-0.4));
    format!("M{ax:.1} {ay:.1}L{x2:.1} {y2:.1}L{bx:.1} {by:.1}")
}

/// Places a message's label at the start of its arrow, and returns the label's text, x and y.
/// Returns `None` if the label is empty or would overlap the previous one, which ends at
/// `free_from_x`.
fn place_label(
    transmission: &MessageTransmission<'_>,
    arrow: &MessageArrow,
    free_from_x: &mut f64,
    points_down: bool,
) -> Option<(String, f64, f64)> {
    let text = clip(&transmission.description(), 24).into_owned();
    let x = arrow.x1 + 4.0;
    if text.is_empty() || x < *free_from_x {
        return None;
    }
    *free_from_x = x + text_width(&text) * 0.92 + 6.0;
    Some((text, x, arrow.y1 + if points_down { 12.0 } else { -5.0 }))
}

fn describe_delivery_counts(transmissions: &[MessageTransmission<'_>]) -> String {
    let names = [
        (DeliveryOutcome::Arrived, "arrived"),
        (DeliveryOutcome::Late, "late"),
        (DeliveryOutcome::Duplicate, "duplicate"),
        (DeliveryOutcome::Lost, "lost"),
    ];
    let parts = names.iter().filter_map(|(delivery, name)| {
        let n = transmissions.iter().filter(|p| p.fate == *delivery).count();
        (n > 0).then(|| format!("{n} {name}"))
    });
    parts.collect::<Vec<_>>().join(" · ")
}
