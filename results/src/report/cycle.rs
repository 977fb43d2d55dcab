//! Draws a dependency cycle: a box for each transaction, with an arrow to the next.
//!
//! This module computes the layout and the page's template renders it as SVG. There are two
//! layouts: two columns, and one column for narrow windows.

use super::scale::{text_width, truncate_to_width};
use super::text::instant;
use crate::verdict::cycle::{DependencyEdge, Kind};
use crate::{Answer, Call, History, MicroOp, Operation, Outcome, ReadObservation, Scalar};

const NODES_MAX: usize = 40;
const STEPS_MAX: usize = 5;
/// Sizes in pixels, in this order: the width of a transaction's box, the gap between columns, the
/// gap between rows, and the height of a line of text.
const BOX_WIDTH: f64 = 270.0;
const COLUMN_GAP: f64 = 180.0;
const ROW_GAP: f64 = 50.0;
const LINE_HEIGHT: f64 = 17.0;
/// The space between a box and its text, and between a drawing and its margin.
const PADDING: f64 = 11.0;
const MARGIN: f64 = 2.0;
/// The distance of a vertical arrow from the left edge of its boxes.
const INSET: f64 = 34.0;
/// The width available for the key and the versions beside a vertical arrow.
const LABEL_WIDTH: f64 = 165.0;
/// The row height for a cycle of two transactions, whose arrows run both ways.
const TWO_CYCLE_HEIGHT: f64 = 124.0;

pub(super) struct CycleDrawing {
    pub layouts: [CycleLayout; 2],
    /// Each kind of edge in the cycle, with its meaning.
    pub legend: Vec<(&'static str, &'static str)>,
}

/// One layout: shapes with their positions, in pixels.
pub(super) struct CycleLayout {
    pub class: &'static str,
    pub width: f64,
    pub height: f64,
    pub nodes: Vec<TransactionBox>,
    pub arrows: Vec<DependencyArrow>,
}

#[derive(Clone)]
pub(super) struct TransactionBox {
    pub x: f64,
    pub y: f64,
    pub width: f64,
    pub height: f64,
    pub class: &'static str,
    /// The process and the node that it called.
    pub client: String,
    /// The time of the invocation.
    pub time: String,
    pub steps: Vec<String>,
    /// Index of its invocation.
    pub index: u64,
    pub title: String,
}

pub(super) struct DependencyArrow {
    pub kind: &'static str,
    /// The arrow's label: the key and the versions that cause the dependency.
    pub label: String,
    pub line: String,
    pub head: String,
    /// The x position of the label; `y` is its vertical position. If the label is centred on two
    /// rows, `second_y` is the position of the second row.
    pub x: f64,
    pub y: f64,
    pub second_y: Option<f64>,
    pub title: String,
}

type PixelPoint = (f64, f64);

impl TransactionBox {
    fn new(call: &Call, keys: &[&Scalar]) -> Self {
        let node = call.node.as_deref().map(|node| format!(" on {node}"));
        let client = format!("p{}{}", call.process, node.unwrap_or_default());
        let time = instant(call.invoked.time);
        let max_width = BOX_WIDTH - 2.0 * PADDING;
        let steps = format_step_lines(call, keys, max_width);
        Self {
            x: 0.0,
            y: 0.0,
            width: BOX_WIDTH,
            height: PADDING + LINE_HEIGHT * (steps.len() as f64 + 1.0) + 6.0,
            class: call.outcome.event_type().name(),
            client: truncate_to_width(&client, max_width - text_width(&time) - 10.0),
            time,
            steps,
            index: call.invoked.index,
            title: super::text::clip(&call.to_string(), 1_000).into_owned(),
        }
    }

    fn middle_y(&self) -> f64 {
        self.y + self.height / 2.0
    }

    fn bottom_y(&self) -> f64 {
        self.y + self.height
    }

    fn right_x(&self) -> f64 {
        self.x + self.width
    }
}

/// Formats the steps of a transaction, one per line. If there are too many, prefers those on `keys`.
fn format_step_lines(call: &Call, keys: &[&Scalar], max_width: f64) -> Vec<String> {
    let micros = match (&call.operation, &call.outcome) {
        (Operation::Txn { .. }, Outcome::Ok(Answer::Txn(micros))) => micros,
        (Operation::Txn { micros }, _) => micros,
        _ => return vec![truncate_to_width(&call.to_string(), max_width)],
    };
    let mut positions: Vec<usize> = (0..micros.len()).collect();
    if micros.len() > STEPS_MAX {
        let is_relevant = |i: &usize| micros.get(*i).is_some_and(|m| keys.contains(&m.key()));
        positions.sort_by_key(|i| !is_relevant(i));
        positions.truncate(STEPS_MAX - 1);
        positions.sort_unstable();
    }
    let shown = positions.iter().filter_map(|i| micros.get(*i));
    let mut lines: Vec<String> = shown
        .map(|micro| format_step(micro, call.is_ok(), max_width))
        .collect();
    if micros.len() > positions.len() {
        lines.push(format!("and {} more", micros.len() - positions.len()));
    }
    lines
}

fn format_step(micro: &MicroOp, has_result: bool, max_width: f64) -> String {
    // Truncate a long key, since the value matters more.
    let key = truncate_to_width(&micro.key().to_string(), max_width / 2.0);
    let line = match micro {
        MicroOp::Read { seen, .. } => match seen {
            ReadObservation::Nothing if !has_result => format!("r {key}"),
            ReadObservation::List(list) => {
                let before = format!("r {key} → ");
                let list = format_list_tail(list, max_width - text_width(&before));
                format!("{before}{list}")
            }
            seen => format!("r {key} → {seen}"),
        },
        MicroOp::Append { value, .. } => format!("append {key} {value}"),
        MicroOp::Write { value, .. } => format!("w {key} = {value}"),
    };
    truncate_to_width(&line, max_width)
}

/// Formats as much of a list's tail as fits. The tail matters most, since appends go there.
fn format_list_tail(list: &[Scalar], max_width: f64) -> String {
    let mut remaining = max_width - text_width("[…, ]");
    let fits = |element: &&Scalar| {
        remaining -= text_width(&element.to_string()) + text_width(", ");
        remaining >= 0.0
    };
    let shown = list.iter().rev().take_while(fits).count().max(1);
    let from = list.len().saturating_sub(shown);
    let elements = list.get(from..).unwrap_or_default().iter();
    let elements: Vec<String> = elements.map(Scalar::to_string).collect();
    let before = if from > 0 { "…, " } else { "" };
    format!("[{before}{}]", elements.join(", "))
}

/// Draws a cycle; `None` if the edges do not form a cycle in this history.
pub(super) fn draw_cycle(history: &History, edges: &[DependencyEdge]) -> Option<CycleDrawing> {
    let next = edges.iter().cycle().skip(1);
    let is_closed = edges
        .iter()
        .zip(next)
        .all(|(edge, next)| edge.to == next.from);
    if !is_closed || !(2..=NODES_MAX).contains(&edges.len()) {
        return None;
    }
    // Pair each edge with its predecessor: a box should show the keys of both its incoming and its
    // outgoing edge.
    let before = edges.iter().cycle().skip(edges.len() - 1);
    let nodes = edges.iter().zip(before).map(|(edge, before)| {
        let keys: Vec<&Scalar> = edge.key.iter().chain(&before.key).collect();
        Some(TransactionBox::new(history.call_at(edge.from)?, &keys))
    });
    let nodes: Vec<TransactionBox> = nodes.collect::<Option<_>>()?;
    let kinds = [Kind::Ww, Kind::Wr, Kind::Rw, Kind::Process, Kind::Realtime].into_iter();
    let kinds = kinds.filter(|kind| edges.iter().any(|edge| edge.kind == *kind));
    Some(CycleDrawing {
        layouts: [
            two_column_layout(nodes.clone(), edges),
            one_column_layout(nodes, edges),
        ],
        legend: kinds
            .map(|kind| (kind.name(), describe_edge_kind(kind)))
            .collect(),
    })
}

const fn describe_edge_kind(kind: Kind) -> &'static str {
    match kind {
        Kind::Ww => "wrote an earlier version than the other",
        Kind::Wr => "wrote what the other read",
        Kind::Rw => "read a version that the other replaced",
        Kind::Process => "was invoked earlier by the same client",
        Kind::Realtime => "completed before the other was invoked",
    }
}

/// Lays out the boxes clockwise: the first at the top left, then down the right column and up the
/// left.
fn two_column_layout(mut nodes: Vec<TransactionBox>, edges: &[DependencyEdge]) -> CycleLayout {
    let on_left = nodes.len() / 2;
    let rows = nodes.len() - on_left;
    let cell = |i: usize| match i {
        0 => (0, 0.0),
        i if i <= rows => (i - 1, BOX_WIDTH + COLUMN_GAP),
        i => (left_column_row(i, rows, on_left), 0.0),
    };
    // Each row is as high as its tallest box, and boxes are centred in it.
    let mut heights = vec![
        if edges.len() == 2 {
            TWO_CYCLE_HEIGHT
        } else {
            0.0
        };
        rows
    ];
    for (i, node) in nodes.iter().enumerate() {
        if let Some(height) = heights.get_mut(cell(i).0) {
            *height = height.max(node.height);
        }
    }
    for (i, node) in nodes.iter_mut().enumerate() {
        let (row, x) = cell(i);
        let above = heights.iter().take(row).map(|height| height + ROW_GAP);
        let slack = heights.get(row).copied().unwrap_or_default() - node.height;
        node.x = MARGIN + x;
        node.y = MARGIN + above.sum::<f64>() + slack / 2.0;
    }
    let height = heights.iter().sum::<f64>() + ROW_GAP * (rows as f64 - 1.0);
    let next = nodes.iter().cycle().skip(1);
    let pairs = edges.iter().zip(nodes.iter().zip(next));
    let arrows = pairs.map(|(edge, (from, to))| match edges.len() {
        2 => curved_arrow(edge, from, to),
        _ if from.x == to.x => vertical_arrow(edge, from, to),
        _ => arrow_between_columns(edge, from, to),
    });
    CycleLayout {
        class: "wide",
        width: 2.0 * (BOX_WIDTH + MARGIN) + COLUMN_GAP,
        height: height + 2.0 * MARGIN,
        arrows: arrows.collect(),
        nodes,
    }
}

/// Returns the row of the box at position `box_index` in the cycle, which must be in the left
/// column. The left column has `left_count` boxes.
const fn left_column_row(box_index: usize, rows: usize, left_count: usize) -> usize {
    (left_count + rows).saturating_sub(box_index)
}

/// All boxes in a column, with an arrow beside them from the last to the first.
fn one_column_layout(mut nodes: Vec<TransactionBox>, edges: &[DependencyEdge]) -> CycleLayout {
    const RETURN_OFFSET: f64 = 26.0;
    let mut y = MARGIN;
    for node in &mut nodes {
        (node.x, node.y) = (MARGIN, y);
        y += node.height + ROW_GAP;
    }
    let pairs = edges.iter().zip(nodes.iter().zip(nodes.iter().skip(1)));
    let mut arrows: Vec<DependencyArrow> = pairs
        .map(|(edge, (from, to))| vertical_arrow(edge, from, to))
        .collect();
    if let (Some(edge), Some(first), Some(last)) = (edges.last(), nodes.first(), nodes.last()) {
        let (x, below) = (last.x + INSET, last.bottom_y() + 32.0);
        let beside = first.right_x() + RETURN_OFFSET;
        let line = [
            (x, last.bottom_y()),
            (x, below),
            (beside, below),
            (beside, first.middle_y()),
            (first.right_x(), first.middle_y()),
        ];
        let label = (x + 10.0, last.bottom_y() + 20.0);
        arrows.push(arrow_along_points(edge, &line, label, LABEL_WIDTH));
    }
    CycleLayout {
        class: "narrow",
        width: BOX_WIDTH + RETURN_OFFSET + 2.0 * MARGIN,
        height: y - ROW_GAP + 36.0,
        nodes,
        arrows,
    }
}

/// An arrow between boxes of one column, with its label on the right.
fn vertical_arrow(
    edge: &DependencyEdge,
    from: &TransactionBox,
    to: &TransactionBox,
) -> DependencyArrow {
    let x = from.x + INSET;
    let (start, end) = match from.y < to.y {
        true => (from.bottom_y(), to.y),
        false => (from.y, to.bottom_y()),
    };
    let label = (x + 10.0, f64::midpoint(start, end) + 4.0);
    arrow_along_points(edge, &[(x, start), (x, end)], label, LABEL_WIDTH)
}

/// Draws an arrow from a box in one column to a box in the other. It is either horizontal, or turns
/// a corner and ends at the bottom of a box.
fn arrow_between_columns(
    edge: &DependencyEdge,
    from: &TransactionBox,
    to: &TransactionBox,
) -> DependencyArrow {
    let to_right = from.x < to.x;
    let start = if to_right { from.right_x() } else { from.x };
    let y = from.middle_y();
    let is_level = (to.y..=to.bottom_y()).contains(&y);
    let corner = to.x + INSET;
    let (line, end) = match (is_level, to_right) {
        (true, true) => (vec![(start, y), (to.x, y)], to.x),
        (true, false) => (vec![(start, y), (to.right_x(), y)], to.right_x()),
        (false, _) => (
            vec![(start, y), (corner, y), (corner, to.bottom_y())],
            corner,
        ),
    };
    let max_width = (end - start).abs() - 24.0;
    let label = (f64::midpoint(start, end), y - 7.0);
    DependencyArrow {
        second_y: Some(y + 16.0),
        ..arrow_along_points(edge, &line, label, max_width)
    }
}

/// One of the two arrows of a two-transaction cycle: curved up if it points right, and down
/// otherwise.
fn curved_arrow(
    edge: &DependencyEdge,
    from: &TransactionBox,
    to: &TransactionBox,
) -> DependencyArrow {
    let (start, end, side) = match from.x < to.x {
        true => (from.right_x(), to.x, -1.0),
        false => (from.x, to.right_x(), 1.0),
    };
    let (y, middle) = (from.middle_y() + 10.0 * side, f64::midpoint(start, end));
    let peak = (middle, y + 24.0 * side);
    // Place the label outside the curve.
    let (first, second_y) = if side < 0.0 {
        (-35.0, -20.0)
    } else {
        (27.0, 42.0)
    };
    let label = (middle, y + first);
    DependencyArrow {
        second_y: Some(y + second_y),
        line: format!(
            "M{start:.1} {y:.1}Q{:.1} {:.1} {end:.1} {y:.1}",
            peak.0, peak.1
        ),
        head: arrowhead_path(peak, (end, y)),
        ..arrow_along_points(edge, &[], label, COLUMN_GAP - 16.0)
    }
}

/// An arrow along these points. The key and the versions in its label must fit into `max_width` pixels.
fn arrow_along_points(
    edge: &DependencyEdge,
    line: &[PixelPoint],
    (x, y): PixelPoint,
    max_width: f64,
) -> DependencyArrow {
    let values = edge.values.iter().map(|value| match value {
        Some(value) => value.to_string(),
        None => "nothing".to_owned(),
    });
    let values: Vec<String> = values.collect();
    let values = values.join(" → ");
    let key = edge.key.as_ref().map(Scalar::to_string).unwrap_or_default();
    let kind = edge.kind.name();
    // Truncate a long key, since the versions matter more.
    let key_width = (max_width - text_width(&values) - 5.0).max(max_width / 3.0);
    let label = format!("{} {values}", truncate_to_width(&key, key_width));
    let ends = line
        .iter()
        .rev()
        .take(2)
        .copied()
        .collect::<Vec<PixelPoint>>();
    let title = format!(
        "{kind} {key} {values}: the first {}",
        describe_edge_kind(edge.kind)
    );
    DependencyArrow {
        kind,
        label: truncate_to_width(label.trim(), max_width),
        line: rounded_path(line),
        head: match ends[..] {
            [end, before] => arrowhead_path(before, end),
            _ => String::new(),
        },
        second_y: None,
        x,
        y,
        title: super::text::clip(&title, 1_000).into_owned(),
    }
}

/// A line through these points, with round corners.
fn rounded_path(points: &[PixelPoint]) -> String {
    const RADIUS: f64 = 9.0;
    let towards = |(x, y): PixelPoint, (to_x, to_y): PixelPoint| {
        let length = (to_x - x).hypot(to_y - y).max(1.0);
        // Use at most half of a segment, so that adjacent corners do not overlap.
        let fraction = (RADIUS / length).min(0.5);
        (x + (to_x - x) * fraction, y + (to_y - y) * fraction)
    };
    let mut path = String::new();
    for (i, &(x, y)) in points.iter().enumerate() {
        let before = i.checked_sub(1).and_then(|i| points.get(i));
        path += &match (before, points.get(i + 1)) {
            (None, _) => format!("M{x:.1} {y:.1}"),
            (_, None) => format!("L{x:.1} {y:.1}"),
            (Some(&before), Some(&after)) => {
                let (from, to) = (towards((x, y), before), towards((x, y), after));
                format!(
                    "L{:.1} {:.1}Q{x:.1} {y:.1} {:.1} {:.1}",
                    from.0, from.1, to.0, to.1
                )
            }
        };
    }
    path
}

/// The head of an arrow, as an SVG path.
fn arrowhead_path(from: PixelPoint, (x, y): PixelPoint) -> String {
    const LENGTH: f64 = 9.0;
    const HALF_WIDTH: f64 = 4.5;
    let length = (x - from.0).hypot(y - from.1).max(1.0);
    let (along, up) = ((x - from.0) / length, (y - from.1) / length);
    let (back_x, back_y) = (x - LENGTH * along, y - LENGTH * up);
    let side = (HALF_WIDTH * up, -HALF_WIDTH * along);
    format!(
        "M{x:.1} {y:.1}L{:.1} {:.1}L{:.1} {:.1}Z",
        back_x + side.0,
        back_y + side.1,
        back_x - side.0,
        back_y - side.1
    )
}
