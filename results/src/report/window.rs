//! Serves a timeline that is too long to embed in one page. The browser first loads everything
//! except the operations (the *frame*), and then the operations of one time range (a *window*) at a
//! time. The JavaScript code and the data format are the same as for short runs.

use serde::Serialize;
use serde_json::Value as Json;

use super::columns::{self, CallColumns};
pub use super::columns::{LANES_MAX, TimelineOperation, kind_number, lane_count, split_words};
use super::{ReportError, RunReport, logs, performance};
use crate::history::journal::index::NameInterner;

/// The scripts that draw a timeline, in dependency order. The last script connects it to its
/// page. It starts automatically only on a page with embedded data.
pub const SCRIPTS: [&str; 10] = super::html::SCRIPTS;

/// The markup of the timeline's controls, and of the dialog that explains them.
pub const CONTROLS: &str = include_str!("../../templates/controls.html");

/// The operations of one time range, in the form that the timeline's JavaScript code expects.
#[derive(Debug, Serialize)]
pub struct TimelineWindow {
    texts: NameInterner,
    calls: CallColumns,
}

/// Converts operations to the script's format. They must be in the order of their invocations.
pub fn window<'a>(entries: impl IntoIterator<Item = TimelineOperation<'a>>) -> TimelineWindow {
    let (mut calls, mut texts) = (CallColumns::default(), NameInterner::default());
    for entry in entries {
        calls.push(&entry, &mut texts);
    }
    TimelineWindow { texts, calls }
}

/// Returns the timeline data without operations: faults, links, nodes, anomalies and logs.
pub fn frame(report: &RunReport<'_>) -> Result<Json, ReportError> {
    let spans = report.history.fault_spans();
    let series = performance::series_over_time(report.history);
    let logs = logs::node_log_tails(report);
    let data = columns::build_page_data(report, &spans, &[], &series, &logs);
    Ok(serde_json::to_value(&data)?)
}
