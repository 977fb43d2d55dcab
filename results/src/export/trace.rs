//! Chrome's trace event format, which Perfetto also reads: <https://ui.perfetto.dev>.
//!
//! The trace groups its rows into three "processes", as the format calls them: one for the
//! operations of clients, one for the states and leadership of nodes, and one for faults. Times are
//! in microseconds with three decimals.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use serde_json::{Value as Json, json};

use super::{ExportError, ExportFormat, ExportedHistory};
use crate::history::timeline::LeaderClaims;
use crate::text::clip;
use crate::{Call, FaultSpan, Nanos, Outcome};

pub(super) static FORMAT: ExportFormat = ExportFormat {
    name: "trace",
    about: "Chrome's trace event format, for ui.perfetto.dev: operations, faults, states of nodes",
    one_object: false,
    write: write_trace,
};

const CLIENTS: u64 = 1;
const NODES: u64 = 2;
const FAULTS: u64 = 3;
/// The maximum number of characters of a text that is attached to a slice (a bar in the trace
/// viewer).
const TEXT_CHARS_MAX: usize = 1_000;

struct TraceWriter<'a> {
    output: &'a mut dyn Write,
    first: bool,
}

impl TraceWriter<'_> {
    fn write_event(&mut self, event: &Json) -> Result<(), ExportError> {
        let separator: &[u8] = if self.first { b"\n" } else { b",\n" };
        self.first = false;
        self.output.write_all(separator)?;
        Ok(serde_json::to_writer(&mut *self.output, event)?)
    }

    /// Writes the metadata events that label a process or, given a `tid`, one of its threads.
    fn write_track_name(
        &mut self,
        pid: u64,
        tid: Option<u64>,
        name: &str,
    ) -> Result<(), ExportError> {
        let (scope, sort_index) = tid.map_or(("process", pid), |tid| ("thread", tid));
        let tid = tid.unwrap_or(0);
        let mut write_metadata = |field: String, args: Json| {
            self.write_event(
                &json!({"ph": "M", "name": field, "pid": pid, "tid": tid, "args": args}),
            )
        };
        write_metadata(
            format!("{scope}_name"),
            json!({"name": truncate_text(name)}),
        )?;
        write_metadata(
            format!("{scope}_sort_index"),
            json!({"sort_index": sort_index}),
        )
    }
}

fn write_trace(output: &mut dyn Write, exported: &ExportedHistory<'_>) -> Result<(), ExportError> {
    output.write_all(b"{\"displayTimeUnit\":\"ns\",\"traceEvents\":[")?;
    let mut writer = TraceWriter {
        output,
        first: true,
    };
    write_operations(&mut writer, exported)?;
    write_node_states(&mut writer, exported)?;
    writer.write_track_name(FAULTS, None, "faults")?;
    for span in exported.history.fault_spans() {
        write_fault(&mut writer, &span, history_end_time(exported))?;
    }
    Ok(writer.output.write_all(b"\n]}\n")?)
}

fn history_end_time(exported: &ExportedHistory<'_>) -> Nanos {
    exported.history.end().map_or(0, |stamp| stamp.time)
}

/// Writes the operations, one row per client. A client keeps its row when its process number
/// changes after an indeterminate outcome.
fn write_operations(
    writer: &mut TraceWriter<'_>,
    exported: &ExportedHistory<'_>,
) -> Result<(), ExportError> {
    let row = |call: &Call| match exported.clients {
        Some(clients) if clients > 0 => call.process % clients,
        _ => call.process,
    };
    writer.write_track_name(CLIENTS, None, "clients")?;
    let calls = exported.history.calls();
    let rows: BTreeSet<u64> = calls.iter().map(row).collect();
    for tid in rows {
        writer.write_track_name(CLIENTS, Some(tid), &format!("p{tid}"))?;
    }
    let end = history_end_time(exported);
    for call in calls {
        writer.write_event(&operation_slice_json(call, row(call), end))?;
    }
    Ok(())
}

fn operation_slice_json(call: &Call, tid: u64, history_end: Nanos) -> Json {
    let (marker, result) = match &call.outcome {
        Outcome::Ok(answer) => ("", answer.to_string()),
        Outcome::Fail(reason) => ("✗ ", reason.to_string()),
        Outcome::Info(reason) => ("? ", reason.to_string()),
    };
    let outcome = call.outcome.event_type();
    let to = call.completed.map_or(history_end, |stamp| stamp.time);
    let label = call.operation.to_string();
    json!({
        "ph": "X",
        "name": format!("{marker}{}", truncate_text(&label)),
        "cat": outcome,
        "pid": CLIENTS,
        "tid": tid,
        "ts": to_micros(call.invoked.time),
        "dur": to_micros(to.saturating_sub(call.invoked.time)),
        "args": {
            "outcome": outcome,
            "answer": truncate_text(&result),
            "process": call.process,
            "node": call.node.as_deref().map(truncate_text),
            "event": call.invoked.index,
        },
    })
}

/// Writes one row for each node that shows its states. A node that was leader at any time gets a
/// second row, which shows when it led.
fn write_node_states(
    writer: &mut TraceWriter<'_>,
    exported: &ExportedHistory<'_>,
) -> Result<(), ExportError> {
    writer.write_track_name(NODES, None, "nodes")?;
    let mut rows: BTreeMap<&str, Vec<(Nanos, String, &str)>> = BTreeMap::new();
    for (time, event) in exported.history.node_events() {
        let states = rows.entry(&event.node).or_default();
        states.push((*time, event.state.to_string(), &event.detail));
    }
    let claims = LeaderClaims::of(exported.history);
    for term in &claims.terms {
        rows.entry(&term.node).or_default();
    }
    let end = history_end_time(exported);
    for (node_index, (node, states)) in rows.iter().enumerate() {
        // Each node has two rows: an even one for its states, and the next for its leadership.
        let tid = 2 * node_index as u64;
        writer.write_track_name(NODES, Some(tid), node)?;
        for (i, (from, state, detail)) in states.iter().enumerate() {
            let to = states.get(i + 1).map_or(end, |next| next.0);
            writer.write_event(&node_slice_json(NODES, tid, state, (*from, to), detail))?;
        }
        let terms = claims.terms_of(node);
        if terms.is_empty() {
            continue;
        }
        writer.write_track_name(NODES, Some(tid + 1), &format!("{node} leads"))?;
        for term in terms {
            let period = (term.from, term.to.unwrap_or(end));
            writer.write_event(&node_slice_json(NODES, tid + 1, "leader", period, ""))?;
        }
    }
    Ok(())
}

fn node_slice_json(
    pid: u64,
    tid: u64,
    name: &str,
    (from, to): (Nanos, Nanos),
    detail: &str,
) -> Json {
    json!({
        "ph": "X",
        "name": name,
        "pid": pid,
        "tid": tid,
        "ts": to_micros(from),
        "dur": to_micros(to.saturating_sub(from)),
        "args": {"detail": truncate_text(detail)},
    })
}

/// Writes a fault as a pair of asynchronous begin and end events. Unlike ordinary slices, these may
/// overlap with those of other faults.
fn write_fault(
    writer: &mut TraceWriter<'_>,
    span: &FaultSpan,
    history_end: Nanos,
) -> Result<(), ExportError> {
    let name = truncate_text(span.description());
    let event = |phase: &str, time: Nanos, args: Json| {
        json!({
            "ph": phase,
            "name": name,
            "cat": truncate_text(&span.fault),
            "id": span.id,
            "pid": FAULTS,
            "tid": 0,
            "ts": to_micros(time),
            "args": args,
        })
    };
    let effect = match (&span.skipped, span.bit) {
        (Some(_), _) => "skipped",
        (None, Some(true)) => "bit",
        (None, Some(false)) => "had no effect",
        (None, None) => "unknown",
    };
    let args = json!({"fault": truncate_text(&span.fault), "nodes": span.nodes, "effect": effect});
    writer.write_event(&event("b", span.from, args))?;
    let healed = json!({"healed": span.to.is_some()});
    writer.write_event(&event("e", span.to.unwrap_or(history_end), healed))
}

fn truncate_text(text: &str) -> Cow<'_, str> {
    clip(text, TEXT_CHARS_MAX)
}

/// Converts nanoseconds to microseconds. Exact below 2^53 ns (104 days).
fn to_micros(time: Nanos) -> f64 {
    time as f64 / 1e3
}
