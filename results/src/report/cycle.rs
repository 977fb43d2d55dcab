//! A cycle of transactions as a drawing: a box for each transaction, and an arrow to the next, round
//! until the first.
//!
//! The layout is computed here, and the page's template draws it as SVG. There are two: two columns,
//! and one for narrow windows.

use super::scale::{fitting, text_width};
use super::text::instant;
use crate::verdict::cycle::{DependencyEdge, Kind};
use crate::{Answer, Call, History, MicroOp, Operation, Outcome, ReadObservation, Scalar};

const NODES_MAX: usize = 40;
const STEPS_MAX: usize = 5;
/// Sizes in pixels: of a box, of the space between columns and between rows, of a line of text.
const BOX: f64 = 270.0;
const COLUMN_GAP: f64 = 180.0;
const ROW_GAP: f64 = 50.0;
const LINE: f64 = 17.0;
/// The space between a box and its text, and between a drawing and its margin.
const PADDING: f64 = 11.0;
const MARGIN: f64 = 2.0;
/// How far from the left of its boxes an arrow between rows is.
const INSET: f64 = 34.0;
/// The room for the key and the versions beside such an arrow, after the kind.
const LABEL: f64 = 165.0;
/// The height of a row of two boxes between which arrows lead both ways.
const BOTH_WAYS: f64 = 124.0;

pub(super) struct CycleDrawing {
    pub rings: [CycleLayout; 2],
    /// Each kind of edge in it, and what that means.
    pub legend: Vec<(&'static str, &'static str)>,
}

/// One layout: shapes with their places, in pixels.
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
    /// The client and the node that it asked.
    pub who: String,
    /// When it was called.
    pub when: String,
    pub steps: Vec<String>,
    /// Index of its invocation.
    pub index: u64,
    pub title: String,
}

pub(super) struct DependencyArrow {
    pub kind: &'static str,
    /// The key and the versions.
    pub why: String,
    pub line: String,
    pub head: String,
    /// The position of the label, and the height of its second row if it is centred in two rows.
    pub x: f64,
    pub y: f64,
    pub second: Option<f64>,
    pub title: String,
}

type PixelPoint = (f64, f64);

impl TransactionBox {
    fn of(call: &Call, keys: &[&Scalar]) -> Self {
        let node = call.node.as_deref().map(|node| format!(" on {node}"));
        let who = format!("p{}{}", call.process, node.unwrap_or_default());
        let when = instant(call.invoked.time);
        let room = BOX - 2.0 * PADDING;
        let steps = steps(call, keys, room);
        Self {
            x: 0.0,
            y: 0.0,
            width: BOX,
            height: PADDING + LINE * (steps.len() as f64 + 1.0) + 6.0,
            class: call.outcome.event_type().name(),
            who: fitting(&who, room - text_width(&when) - 10.0),
            when,
            steps,
            index: call.invoked.index,
            title: super::text::clip(&call.to_string(), 1_000).into_owned(),
        }
    }

    fn middle(&self) -> f64 {
        self.y + self.height / 2.0
    }

    fn bottom(&self) -> f64 {
        self.y + self.height
    }

    fn right(&self) -> f64 {
        self.x + self.width
    }
}

/// The steps of a transaction, a line each; if there are many, those on these keys first.
fn steps(call: &Call, keys: &[&Scalar], room: f64) -> Vec<String> {
    let micros = match (&call.operation, &call.outcome) {
        (Operation::Txn { .. }, Outcome::Ok(Answer::Txn(micros))) => micros,
        (Operation::Txn { micros }, _) => micros,
        _ => return vec![fitting(&call.to_string(), room)],
    };
    let mut places: Vec<usize> = (0..micros.len()).collect();
    if micros.len() > STEPS_MAX {
        let matters = |at: &usize| micros.get(*at).is_some_and(|m| keys.contains(&m.key()));
        places.sort_by_key(|at| !matters(at));
        places.truncate(STEPS_MAX - 1);
        places.sort_unstable();
    }
    let shown = places.iter().filter_map(|at| micros.get(*at));
    let mut lines: Vec<String> = shown.map(|micro| step(micro, call.is_ok(), room)).collect();
    if micros.len() > places.len() {
        lines.push(format!("and {} more", micros.len() - places.len()));
    }
    lines
}

fn step(micro: &MicroOp, is_known: bool, room: f64) -> String {
    // What was read or written says more than the end of a long key.
    let key = fitting(&micro.key().to_string(), room / 2.0);
    let line = match micro {
        MicroOp::Read { seen, .. } => match seen {
            ReadObservation::Nothing if !is_known => format!("r {key}"),
            ReadObservation::List(list) => {
                let before = format!("r {key} → ");
                let list = end_of(list, room - text_width(&before));
                format!("{before}{list}")
            }
            seen => format!("r {key} → {seen}"),
        },
        MicroOp::Append { value, .. } => format!("append {key} {value}"),
        MicroOp::Write { value, .. } => format!("w {key} = {value}"),
    };
    fitting(&line, room)
}

/// A list, or as much of its end as fits: there it grows.
fn end_of(list: &[Scalar], room: f64) -> String {
    let mut left = room - text_width("[…, ]");
    let fits = |element: &&Scalar| {
        left -= text_width(&element.to_string()) + text_width(", ");
        left >= 0.0
    };
    let shown = list.iter().rev().take_while(fits).count().max(1);
    let from = list.len().saturating_sub(shown);
    let elements = list.get(from..).unwrap_or_default().iter();
    let elements: Vec<String> = elements.map(Scalar::to_string).collect();
    let before = if from > 0 { "…, " } else { "" };
    format!("[{before}{}]", elements.join(", "))
}

/// Draws a cycle; `None` if these edges are not one of this history.
pub(super) fn of(history: &History, edges: &[DependencyEdge]) -> Option<CycleDrawing> {
    let next = edges.iter().cycle().skip(1);
    let closes = edges
        .iter()
        .zip(next)
        .all(|(edge, next)| edge.to == next.from);
    if !closes || !(2..=NODES_MAX).contains(&edges.len()) {
        return None;
    }
    let before = edges.iter().cycle().skip(edges.len() - 1);
    let nodes = edges.iter().zip(before).map(|(edge, before)| {
        let keys: Vec<&Scalar> = edge.key.iter().chain(&before.key).collect();
        Some(TransactionBox::of(history.call_at(edge.from)?, &keys))
    });
    let nodes: Vec<TransactionBox> = nodes.collect::<Option<_>>()?;
    let kinds = [Kind::Ww, Kind::Wr, Kind::Rw, Kind::Process, Kind::Realtime].into_iter();
    let kinds = kinds.filter(|kind| edges.iter().any(|edge| edge.kind == *kind));
    Some(CycleDrawing {
        rings: [two_columns(nodes.clone(), edges), one_column(nodes, edges)],
        legend: kinds.map(|kind| (kind.name(), meaning(kind))).collect(),
    })
}

const fn meaning(kind: Kind) -> &'static str {
    match kind {
        Kind::Ww => "wrote a version before the other’s",
        Kind::Wr => "wrote what the other read",
        Kind::Rw => "read a version that the other replaced",
        Kind::Process => "was called before by the same client",
        Kind::Realtime => "returned before the other was called",
    }
}

/// The first box on the left, the next ones down on the right, and the others up on the left.
fn two_columns(mut nodes: Vec<TransactionBox>, edges: &[DependencyEdge]) -> CycleLayout {
    let on_left = nodes.len() / 2;
    let rows = nodes.len() - on_left;
    let place = |at: usize| match at {
        0 => (0, 0.0),
        at if at <= rows => (at - 1, BOX + COLUMN_GAP),
        at => (nodes_up(at, rows, on_left), 0.0),
    };
    let mut heights = vec![if edges.len() == 2 { BOTH_WAYS } else { 0.0 }; rows];
    for (at, node) in nodes.iter().enumerate() {
        if let Some(height) = heights.get_mut(place(at).0) {
            *height = height.max(node.height);
        }
    }
    for (at, node) in nodes.iter_mut().enumerate() {
        let (row, x) = place(at);
        let above = heights.iter().take(row).map(|height| height + ROW_GAP);
        let room = heights.get(row).copied().unwrap_or_default() - node.height;
        node.x = MARGIN + x;
        node.y = MARGIN + above.sum::<f64>() + room / 2.0;
    }
    let height = heights.iter().sum::<f64>() + ROW_GAP * (rows as f64 - 1.0);
    let next = nodes.iter().cycle().skip(1);
    let pairs = edges.iter().zip(nodes.iter().zip(next));
    let arrows = pairs.map(|(edge, (from, to))| match edges.len() {
        2 => bent(edge, from, to),
        _ if from.x == to.x => upright(edge, from, to),
        _ => across(edge, from, to),
    });
    CycleLayout {
        class: "wide",
        width: 2.0 * (BOX + MARGIN) + COLUMN_GAP,
        height: height + 2.0 * MARGIN,
        arrows: arrows.collect(),
        nodes,
    }
}

/// The row of a box on the way up on the left.
const fn nodes_up(at: usize, rows: usize, on_left: usize) -> usize {
    (on_left + rows).saturating_sub(at)
}

/// All boxes in a column, with an arrow beside them from the last to the first.
fn one_column(mut nodes: Vec<TransactionBox>, edges: &[DependencyEdge]) -> CycleLayout {
    const BESIDE: f64 = 26.0;
    let mut y = MARGIN;
    for node in &mut nodes {
        (node.x, node.y) = (MARGIN, y);
        y += node.height + ROW_GAP;
    }
    let pairs = edges.iter().zip(nodes.iter().zip(nodes.iter().skip(1)));
    let mut arrows: Vec<DependencyArrow> = pairs
        .map(|(edge, (from, to))| upright(edge, from, to))
        .collect();
    if let (Some(edge), Some(first), Some(last)) = (edges.last(), nodes.first(), nodes.last()) {
        let (x, below) = (last.x + INSET, last.bottom() + 32.0);
        let beside = first.right() + BESIDE;
        let line = [
            (x, last.bottom()),
            (x, below),
            (beside, below),
            (beside, first.middle()),
            (first.right(), first.middle()),
        ];
        let label = (x + 10.0, last.bottom() + 20.0);
        arrows.push(arrow(edge, &line, label, LABEL));
    }
    CycleLayout {
        class: "narrow",
        width: BOX + BESIDE + 2.0 * MARGIN,
        height: y - ROW_GAP + 36.0,
        nodes,
        arrows,
    }
}

/// An arrow between boxes of one column, with its label on the right.
fn upright(edge: &DependencyEdge, from: &TransactionBox, to: &TransactionBox) -> DependencyArrow {
    let x = from.x + INSET;
    let (start, end) = match from.y < to.y {
        true => (from.bottom(), to.y),
        false => (from.y, to.bottom()),
    };
    let label = (x + 10.0, f64::midpoint(start, end) + 4.0);
    arrow(edge, &[(x, start), (x, end)], label, LABEL)
}

/// An arrow from one column to the other, level or round a corner up to a box.
fn across(edge: &DependencyEdge, from: &TransactionBox, to: &TransactionBox) -> DependencyArrow {
    let to_right = from.x < to.x;
    let start = if to_right { from.right() } else { from.x };
    let y = from.middle();
    let is_level = (to.y..=to.bottom()).contains(&y);
    let corner = to.x + INSET;
    let (line, end) = match (is_level, to_right) {
        (true, true) => (vec![(start, y), (to.x, y)], to.x),
        (true, false) => (vec![(start, y), (to.right(), y)], to.right()),
        (false, _) => (vec![(start, y), (corner, y), (corner, to.bottom())], corner),
    };
    let room = (end - start).abs() - 24.0;
    let label = (f64::midpoint(start, end), y - 7.0);
    DependencyArrow {
        second: Some(y + 16.0),
        ..arrow(edge, &line, label, room)
    }
}

/// One of two arrows between two boxes: bent up to the right, down to the left.
fn bent(edge: &DependencyEdge, from: &TransactionBox, to: &TransactionBox) -> DependencyArrow {
    let (start, end, side) = match from.x < to.x {
        true => (from.right(), to.x, -1.0),
        false => (from.x, to.right(), 1.0),
    };
    let (y, middle) = (from.middle() + 10.0 * side, f64::midpoint(start, end));
    let peak = (middle, y + 24.0 * side);
    // The label is outside the bow.
    let (first, second) = if side < 0.0 {
        (-35.0, -20.0)
    } else {
        (27.0, 42.0)
    };
    let label = (middle, y + first);
    DependencyArrow {
        second: Some(y + second),
        line: format!(
            "M{start:.1} {y:.1}Q{:.1} {:.1} {end:.1} {y:.1}",
            peak.0, peak.1
        ),
        head: head(peak, (end, y)),
        ..arrow(edge, &[], label, COLUMN_GAP - 16.0)
    }
}

/// An arrow along these points. The key and the versions in its label must fit into `room` pixels.
fn arrow(
    edge: &DependencyEdge,
    line: &[PixelPoint],
    (x, y): PixelPoint,
    room: f64,
) -> DependencyArrow {
    let values = edge.values.iter().map(|value| match value {
        Some(value) => value.to_string(),
        None => "nothing".to_owned(),
    });
    let values: Vec<String> = values.collect();
    let values = values.join(" → ");
    let key = edge.key.as_ref().map(Scalar::to_string).unwrap_or_default();
    let kind = edge.kind.name();
    // The versions say more than the end of a long key.
    let room_of_key = (room - text_width(&values) - 5.0).max(room / 3.0);
    let why = format!("{} {values}", fitting(&key, room_of_key));
    let ends = line
        .iter()
        .rev()
        .take(2)
        .copied()
        .collect::<Vec<PixelPoint>>();
    let title = format!("{kind} {key} {values}: the first {}", meaning(edge.kind));
    DependencyArrow {
        kind,
        why: fitting(why.trim(), room),
        line: path(line),
        head: match ends[..] {
            [end, before] => head(before, end),
            _ => String::new(),
        },
        second: None,
        x,
        y,
        title: super::text::clip(&title, 1_000).into_owned(),
    }
}

/// A line through these points, with round corners.
fn path(points: &[PixelPoint]) -> String {
    const ROUND: f64 = 9.0;
    let near = |(x, y): PixelPoint, (to_x, to_y): PixelPoint| {
        let length = (to_x - x).hypot(to_y - y).max(1.0);
        let part = (ROUND / length).min(0.5);
        (x + (to_x - x) * part, y + (to_y - y) * part)
    };
    let mut path = String::new();
    for (at, &(x, y)) in points.iter().enumerate() {
        let before = at.checked_sub(1).and_then(|at| points.get(at));
        path += &match (before, points.get(at + 1)) {
            (None, _) => format!("M{x:.1} {y:.1}"),
            (_, None) => format!("L{x:.1} {y:.1}"),
            (Some(&before), Some(&after)) => {
                let (from, to) = (near((x, y), before), near((x, y), after));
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
fn head(from: PixelPoint, (x, y): PixelPoint) -> String {
    const LENGTH: f64 = 9.0;
    const HALF: f64 = 4.5;
    let length = (x - from.0).hypot(y - from.1).max(1.0);
    let (along, up) = ((x - from.0) / length, (y - from.1) / length);
    let (back_x, back_y) = (x - LENGTH * along, y - LENGTH * up);
    let side = (HALF * up, -HALF * along);
    format!(
        "M{x:.1} {y:.1}L{:.1} {:.1}L{:.1} {:.1}Z",
        back_x + side.0,
        back_y + side.1,
        back_x - side.0,
        back_y - side.1
    )
}
