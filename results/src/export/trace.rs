//! Chrome's trace event format, which Perfetto also reads: <https://ui.perfetto.dev>.
//!
//! There are three processes: the clients with their operations, the nodes with their states and
//! leaders, and the faults. Times are microseconds with three decimals.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use serde_json::{Value as Json, json};

use super::{ExportError, ExportFormat, ExportedHistory};
use crate::{Call, FaultSpan, Nanos, Outcome};

pub(super) static FORMAT: ExportFormat = ExportFormat {
    name: "trace",
    about: "Chrome's trace event format, for ui.perfetto.dev: operations, faults, states of nodes",
    one_object: false,
    write,
};

const CLIENTS: u64 = 1;
const NODES: u64 = 2;
const FAULTS: u64 = 3;
/// The longest text of a slice, in characters.
const TEXT_MAX: usize = 1_000;

struct TraceWriter<'a> {
    output: &'a mut dyn Write,
    first: bool,
}

impl TraceWriter<'_> {
    fn put(&mut self, event: &Json) -> Result<(), ExportError> {
        let before: &[u8] = if self.first { b"\n" } else { b",\n" };
        self.first = false;
        self.output.write_all(before)?;
        Ok(serde_json::to_writer(&mut *self.output, event)?)
    }

    /// Names a process, or a thread of it.
    fn name(&mut self, pid: u64, tid: Option<u64>, name: &str) -> Result<(), ExportError> {
        let (what, at) = tid.map_or(("process", pid), |tid| ("thread", tid));
        let tid = tid.unwrap_or(0);
        let mut tell = |what: String, args: Json| {
            self.put(&json!({"ph": "M", "name": what, "pid": pid, "tid": tid, "args": args}))
        };
        tell(format!("{what}_name"), json!({"name": clip(name)}))?;
        tell(format!("{what}_sort_index"), json!({"sort_index": at}))
    }
}

fn write(output: &mut dyn Write, exported: &ExportedHistory<'_>) -> Result<(), ExportError> {
    output.write_all(b"{\"displayTimeUnit\":\"ns\",\"traceEvents\":[")?;
    let mut writer = TraceWriter {
        output,
        first: true,
    };
    clients(&mut writer, exported)?;
    nodes(&mut writer, exported)?;
    writer.name(FAULTS, None, "faults")?;
    for span in exported.history.fault_spans() {
        fault(&mut writer, &span, end_of(exported))?;
    }
    Ok(writer.output.write_all(b"\n]}\n")?)
}

fn end_of(exported: &ExportedHistory<'_>) -> Nanos {
    exported.history.end().map_or(0, |stamp| stamp.time)
}

/// Writes the operations. A client has one row, although its number changes after an unknown outcome.
fn clients(
    writer: &mut TraceWriter<'_>,
    exported: &ExportedHistory<'_>,
) -> Result<(), ExportError> {
    let row = |call: &Call| match exported.clients {
        Some(clients) if clients > 0 => call.process % clients,
        _ => call.process,
    };
    writer.name(CLIENTS, None, "clients")?;
    let calls = exported.history.calls();
    let rows: BTreeSet<u64> = calls.iter().map(row).collect();
    for tid in rows {
        writer.name(CLIENTS, Some(tid), &format!("p{tid}"))?;
    }
    let end = end_of(exported);
    for call in calls {
        writer.put(&operation(call, row(call), end))?;
    }
    Ok(())
}

fn operation(call: &Call, tid: u64, end: Nanos) -> Json {
    let (sign, said) = match &call.outcome {
        Outcome::Ok(answer) => ("", answer.to_string()),
        Outcome::Fail(reason) => ("✗ ", reason.to_string()),
        Outcome::Info(reason) => ("? ", reason.to_string()),
    };
    let outcome = call.outcome.event_type();
    let to = call.completed.map_or(end, |stamp| stamp.time);
    let asked = call.operation.to_string();
    json!({
        "ph": "X",
        "name": format!("{sign}{}", clip(&asked)),
        "cat": outcome,
        "pid": CLIENTS,
        "tid": tid,
        "ts": micros(call.invoked.time),
        "dur": micros(to.saturating_sub(call.invoked.time)),
        "args": {
            "outcome": outcome,
            "answer": clip(&said),
            "process": call.process,
            "node": call.node.as_deref().map(clip),
            "event": call.invoked.index,
        },
    })
}

/// Writes a row of states for each node, and another one if it ever was leader.
fn nodes(writer: &mut TraceWriter<'_>, exported: &ExportedHistory<'_>) -> Result<(), ExportError> {
    writer.name(NODES, None, "nodes")?;
    let mut rows: BTreeMap<&str, Vec<(Nanos, String, &str)>> = BTreeMap::new();
    for (time, event) in exported.history.node_events() {
        let states = rows.entry(&event.node).or_default();
        states.push((*time, event.state.to_string(), &event.detail));
    }
    let mut leads: BTreeMap<&str, Vec<(Nanos, bool)>> = BTreeMap::new();
    for (time, event) in exported.history.leader_events() {
        rows.entry(&event.node).or_default();
        leads
            .entry(&event.node)
            .or_default()
            .push((*time, event.leads));
    }
    let end = end_of(exported);
    for (at, (node, states)) in rows.iter().enumerate() {
        let tid = 2 * at as u64;
        writer.name(NODES, Some(tid), node)?;
        for (nth, (from, state, detail)) in states.iter().enumerate() {
            let to = states.get(nth + 1).map_or(end, |next| next.0);
            writer.put(&slice(NODES, tid, state, (*from, to), detail))?;
        }
        let Some(leads) = leads.get(node) else {
            continue;
        };
        writer.name(NODES, Some(tid + 1), &format!("{node} leads"))?;
        for (nth, (from, _)) in leads.iter().enumerate().filter(|(_, lead)| lead.1) {
            let to = leads.get(nth + 1).map_or(end, |next| next.0);
            writer.put(&slice(NODES, tid + 1, "leader", (*from, to), ""))?;
        }
    }
    Ok(())
}

fn slice(pid: u64, tid: u64, name: &str, (from, to): (Nanos, Nanos), detail: &str) -> Json {
    json!({
        "ph": "X",
        "name": name,
        "pid": pid,
        "tid": tid,
        "ts": micros(from),
        "dur": micros(to.saturating_sub(from)),
        "args": {"detail": clip(detail)},
    })
}

/// Writes a fault as a pair of asynchronous events, which may overlap.
fn fault(writer: &mut TraceWriter<'_>, span: &FaultSpan, end: Nanos) -> Result<(), ExportError> {
    let name = clip(span.description());
    let event = |phase: &str, time: Nanos, args: Json| {
        json!({
            "ph": phase,
            "name": name,
            "cat": clip(&span.fault),
            "id": span.id,
            "pid": FAULTS,
            "tid": 0,
            "ts": micros(time),
            "args": args,
        })
    };
    let effect = match (&span.skipped, span.bit) {
        (Some(_), _) => "skipped",
        (None, Some(true)) => "bit",
        (None, Some(false)) => "had no effect",
        (None, None) => "unknown",
    };
    let args = json!({"fault": clip(&span.fault), "nodes": span.nodes, "effect": effect});
    writer.put(&event("b", span.from, args))?;
    let healed = json!({"healed": span.to.is_some()});
    writer.put(&event("e", span.to.unwrap_or(end), healed))
}

fn clip(text: &str) -> Cow<'_, str> {
    match text.char_indices().nth(TEXT_MAX) {
        None => Cow::Borrowed(text),
        Some((end, _)) => Cow::Owned(format!("{}…", text.get(..end).unwrap_or_default())),
    }
}

/// Converts nanoseconds to microseconds. Exact below 2^53 ns, which are 104 days.
fn micros(time: Nanos) -> f64 {
    time as f64 / 1e3
}
