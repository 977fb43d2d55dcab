//! Lays out rows: as a sequence diagram for the page, and in two columns for a terminal.

use std::collections::BTreeMap;

use super::index::is_client_http;
use super::rows::RequestRow;
use crate::history::endpoint::CLIENTS;
use crate::report::text::{clip, counted, instant, visible};
use crate::report::{NODE_MAX, TEXT_MAX};

/// So many rows fit below a headline on a screen of 900 pixels.
const ROWS_MAX: usize = 24;
/// The number of colours that the style sheet has for connections.
const COLOURS: usize = 5;
/// Sizes in pixels.
const ROW_HEIGHT: usize = 17;
const HEAD_HEIGHT: usize = 30;
const TIME_WIDTH: usize = 64;
const CONNECTION_WIDTH: usize = 72;
const COLUMN_INDENT: usize = 48;
const CHARACTER_WIDTH: usize = 7;

const LINES_MAX: usize = 9;
/// The width of the terminal's left column, in characters.
const COLUMN_WIDTH: usize = 46;

/// A sequence diagram. Labels stand beside the lifelines, so that a row needs only one line.
pub(in crate::report) struct RequestDiagram {
    /// The number of its anomaly, from 1.
    pub(in crate::report) number: usize,
    pub(in crate::report) width: usize,
    pub(in crate::report) height: usize,
    /// The name and the x coordinate of each node.
    pub(in crate::report) lifelines: Vec<(String, usize)>,
    pub(in crate::report) connection_x: usize,
    pub(in crate::report) rows: Vec<DrawnRequestRow>,
    pub(in crate::report) caption: String,
}

pub(in crate::report) struct DrawnRequestRow {
    pub(in crate::report) y: usize,
    pub(in crate::report) time: String,
    pub(in crate::report) class: String,
    /// An arrow, or the cross of a note.
    pub(in crate::report) path: String,
    pub(in crate::report) connection: String,
    pub(in crate::report) label_x: usize,
    pub(in crate::report) label: String,
    pub(in crate::report) alert: String,
}

impl RequestDiagram {
    pub(super) fn new(number: usize, mut rows: Vec<RequestRow<'_>>, caption: String) -> Self {
        let caption = match shorten(&mut rows, |rows| rows.len() <= ROWS_MAX) {
            0 => caption,
            omitted => format!("{caption}; {} not drawn", counted(omitted, "more row")),
        };
        let mut diagram = Self {
            number,
            width: 0,
            height: HEAD_HEIGHT + rows.len() * ROW_HEIGHT,
            lifelines: Vec::new(),
            connection_x: TIME_WIDTH,
            rows: Vec::new(),
            caption,
        };
        let mut x_of: BTreeMap<&str, usize> = BTreeMap::new();
        for node in list_nodes(&rows) {
            let name = clip(node, NODE_MAX).into_owned();
            let width = (name.chars().count() + 3) * CHARACTER_WIDTH;
            let x = diagram.connection_x + width / 2;
            x_of.insert(node, x);
            diagram.lifelines.push((name, x));
            diagram.connection_x += width;
        }
        for (at, (row, lane)) in rows.iter().zip(assign_lanes(&rows)).enumerate() {
            let x = |node: &str| x_of.get(node).copied().unwrap_or(TIME_WIDTH);
            let from = x(row.node);
            let path = match row.server().map(x) {
                Some(to) if to > from => format!("M{from} 0H{to}m-6 -3l6 3l-6 3"),
                Some(to) => format!("M{from} 0H{to}m6 -3l-6 3l6 3"),
                None => format!("M{from} 0m-4 -4l8 8m0 -8l-8 8"),
            };
            let colour = lane.map_or_else(String::new, |lane| {
                format!("connection{}", lane.number % COLOURS)
            });
            let state = if row.alert.is_empty() { "" } else { " struck" };
            let indent = COLUMN_INDENT * usize::from(lane.is_some_and(|lane| lane.is_right));
            let drawn = DrawnRequestRow {
                y: HEAD_HEIGHT + at * ROW_HEIGHT,
                time: instant(row.time),
                class: colour + state,
                path,
                connection: describe_connection(row),
                label_x: diagram.connection_x + CONNECTION_WIDTH + indent,
                label: visible(&row.label()).into_owned(),
                alert: visible(&describe_alert(row)).into_owned(),
            };
            let length = drawn.label.chars().count() + drawn.alert.chars().count() + 2;
            diagram.width = diagram.width.max(drawn.label_x + length * CHARACTER_WIDTH);
            diagram.rows.push(drawn);
        }
        diagram
    }
}

/// The colour and the column of a connection.
#[derive(Clone, Copy)]
struct ConnectionLane {
    number: usize,
    is_right: bool,
}

/// The lane of each row. A new connection takes the column that the previous one does not use, so
/// that interleaved transactions stand side by side.
fn assign_lanes(rows: &[RequestRow<'_>]) -> Vec<Option<ConnectionLane>> {
    let mut lanes: BTreeMap<u32, ConnectionLane> = BTreeMap::new();
    let mut is_right = false;
    let assigned = rows.iter().map(|row| {
        let connection = row.connection.filter(|_| !is_operation(row))?;
        let number = lanes.len();
        let lane = *lanes
            .entry(connection)
            .or_insert(ConnectionLane { number, is_right });
        is_right = !lane.is_right;
        Some(lane)
    });
    assigned.collect()
}

fn is_operation(row: &RequestRow<'_>) -> bool {
    row.request.is_some_and(is_client_http)
}

/// The clients, then the nodes in the order of their appearance.
fn list_nodes<'a>(rows: &[RequestRow<'a>]) -> Vec<&'a str> {
    let mut nodes: Vec<&'a str> = Vec::new();
    for node in rows
        .iter()
        .flat_map(|row| [Some(row.node), row.server()])
        .flatten()
    {
        if !nodes.contains(&node) {
            nodes.push(node);
        }
    }
    nodes.sort_by_key(|node| *node != CLIENTS);
    nodes
}

/// Removes rows until the rest fits, and returns their number. Ordinary requests go first: those
/// furthest from a fault or an error, or else the last.
fn shorten(rows: &mut Vec<RequestRow<'_>>, fits: impl Fn(&[RequestRow<'_>]) -> bool) -> u64 {
    let mut omitted = 0;
    while !rows.is_empty() && !fits(rows.as_slice()) {
        let alerts = rows.iter().filter(|row| !row.alert.is_empty());
        let alerts: Vec<_> = alerts.map(|row| row.time).take(ROWS_MAX).collect();
        let at = (0..rows.len())
            .filter(|at| rows[*at].connection.is_some() && rows[*at].alert.is_empty())
            .max_by_key(|at| {
                alerts
                    .iter()
                    .map(|time| time.abs_diff(rows[*at].time))
                    .min()
            })
            .unwrap_or(rows.len() - 1);
        rows.remove(at);
        omitted += 1;
    }
    omitted
}

fn describe_connection(row: &RequestRow<'_>) -> String {
    row.connection
        .map_or_else(String::new, |connection| format!("conn {connection}"))
}

fn describe_alert(row: &RequestRow<'_>) -> String {
    match row.alert.as_str() {
        "" => String::new(),
        alert => format!("✗ {}", clip(alert, TEXT_MAX)),
    }
}

/// Draws rows as lines that are read from left to right, then downwards.
pub(super) fn terminal_lines(mut rows: Vec<RequestRow<'_>>) -> Vec<String> {
    // The terminal has just listed the operations.
    if rows
        .iter()
        .any(|row| row.request.is_some() && !is_operation(row))
    {
        rows.retain(|row| !is_operation(row) || !row.alert.is_empty());
    }
    let omitted = shorten(&mut rows, |rows| {
        rows.len() <= 2 * LINES_MAX && fill_columns(rows).len() <= LINES_MAX
    });
    let mut lines = fill_columns(&rows);
    lines.extend((omitted > 0).then(|| format!("and {omitted} more in the report")));
    lines
}

fn fill_columns(rows: &[RequestRow<'_>]) -> Vec<String> {
    // `api.n1` is shortened to `api`, unless another node's number has to be shown.
    let is_short = list_nodes(rows)
        .iter()
        .all(|node| *node == CLIENTS || node.ends_with(".n1"));
    let name = |node: &str| {
        let group = node.strip_suffix(".n1").filter(|_| is_short);
        clip(group.unwrap_or(node), NODE_MAX).into_owned()
    };
    let mut lines: Vec<String> = Vec::new();
    let mut has_room = false;
    for (row, lane) in rows.iter().zip(assign_lanes(rows)) {
        let link = row
            .server()
            .map(|server| format!("{} → {}", name(row.node), name(server)));
        let mut parts = vec![
            link.unwrap_or_default(),
            describe_connection(row),
            row.label(),
            describe_alert(row),
        ];
        parts.retain(|part| !part.is_empty());
        let mut line = visible(&parts.join("  ")).into_owned();
        if lane.is_some_and(|lane| lane.is_right) {
            let left = lines.pop_if(|_| has_room).unwrap_or_default();
            line = format!("{left:<COLUMN_WIDTH$}  {line}");
        }
        has_room = lane.is_some() && line.chars().count() <= COLUMN_WIDTH;
        lines.push(line);
    }
    lines
}
