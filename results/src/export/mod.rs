//! Writes histories in the formats of other tools.
//!
//! To add a format, write a file with an [`ExportFormat`] and add a row to [`FORMATS`]. Events are
//! streamed, so only outstanding operations need memory in addition to the history. If a format
//! cannot express an operation, nothing is written, and the error names the operation.
//!
//! | format | for |
//! |---|---|
//! | `trace` | Perfetto, `chrome://tracing`: operations, faults, states of nodes |
//! | `jepsen-edn` | Jepsen, Elle, Knossos |
//! | `elle-json` | elle-cli, and other tools that read Jepsen histories as JSON |
//! | `jsonl` | Tribunal itself: also imported histories |

mod jepsen;
mod trace;
mod translate;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::{self, Write};

use crate::history::event::{EventBody, HistoryEvent, Process};
use crate::history::journal::{JournalHeader, JournalWriter};
use crate::history::notes::CallNotes;
use crate::{Call, FaultEvent, History, LeaderEvent, Nanos, NodeEvent};

/// A file format for histories.
#[derive(Debug)]
pub struct ExportFormat {
    /// The name on the command line.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// Whether the tools that read this format ignore keys, and so treat all operations as acting
    /// on a single object.
    pub one_object: bool,
    write: fn(&mut dyn Write, &ExportedHistory<'_>) -> Result<(), ExportError>,
}

/// All export formats.
pub static FORMATS: [&ExportFormat; 4] = [&trace::FORMAT, &jepsen::EDN, &jepsen::JSON, &JSONL];

/// Finds a format by its name.
pub fn find(name: &str) -> Option<&'static ExportFormat> {
    FORMATS.into_iter().find(|format| format.name == name)
}

/// A history with the metadata that export formats need.
#[derive(Clone, Copy, Debug)]
pub struct ExportedHistory<'a> {
    /// The header of the history file.
    pub header: &'a JournalHeader,
    /// The events to write.
    pub history: &'a History,
    /// The number of concurrent clients, if known. As in Jepsen, the client with process number *n*
    /// continues as process *n* + `clients` after an indeterminate outcome.
    pub clients: Option<u64>,
}

#[derive(Debug, thiserror::Error)]
#[expect(
    missing_docs,
    reason = "variants need no docs: their error messages describe them"
)]
pub enum ExportError {
    #[error("cannot write the history: {0}")]
    Io(#[from] io::Error),
    #[error("the operation of event {index} ({operation}) cannot be written as {format}: {reason}")]
    Inexpressible {
        index: u64,
        operation: String,
        format: &'static str,
        reason: String,
    },
}

impl ExportError {
    fn inexpressible(call: &Call, format: &'static str, reason: impl Into<String>) -> Self {
        Self::Inexpressible {
            index: call.invoked.index,
            operation: call.operation.to_string(),
            format,
            reason: reason.into(),
        }
    }
}

impl From<serde_json::Error> for ExportError {
    fn from(error: serde_json::Error) -> Self {
        Self::Io(error.into())
    }
}

/// Writes a history. The caller must buffer and flush the output.
///
/// # Errors
/// If the format cannot express an operation (then nothing is written), or the output fails.
pub fn write(
    format: &ExportFormat,
    output: &mut dyn Write,
    exported: &ExportedHistory<'_>,
) -> Result<(), ExportError> {
    let history = exported.history;
    let mut calls = history.calls().iter();
    match calls.find(|it| history.usage(it).is_shared && format.name != JSONL.name) {
        Some(call) => Err(ExportError::inexpressible(
            call,
            format.name,
            "it has no shared holds",
        )),
        None => (format.write)(output, exported),
    }
}

const FLUSH_THRESHOLD_BYTES: usize = 1 << 18;

static JSONL: ExportFormat = ExportFormat {
    name: "jsonl",
    about: "Tribunal's own format, one JSON object per line; also converts imported histories",
    one_object: false,
    write: write_jsonl,
};

fn write_jsonl(output: &mut dyn Write, exported: &ExportedHistory<'_>) -> Result<(), ExportError> {
    let mut journal = JournalWriter::new(exported.header)?;
    for event in ExportEvents::of(exported.history) {
        let notes = match event {
            ExportEvent::Invoke(call) | ExportEvent::Complete(call) => exported.history.notes(call),
            _ => CallNotes::default(),
        };
        journal.append_with_notes(&to_history_event(journal.next_index(), event), notes)?;
        if journal.pending_bytes() > FLUSH_THRESHOLD_BYTES {
            output.write_all(&journal.take())?;
        }
    }
    Ok(output.write_all(&journal.take())?)
}

fn to_history_event(index: u64, event: ExportEvent<'_>) -> HistoryEvent {
    let (call, body) = match event {
        ExportEvent::Invoke(call) => (Some(call), EventBody::Invoke(call.operation.clone())),
        ExportEvent::Complete(call) => {
            let (operation, outcome) = (call.operation.clone(), call.outcome.clone());
            (Some(call), EventBody::Complete(operation, outcome))
        }
        ExportEvent::Fault(_, fault) => (None, EventBody::Fault(fault.clone())),
        ExportEvent::Node(_, node) => (None, EventBody::Node(node.clone())),
        ExportEvent::Leader(_, leader) => (None, EventBody::Leader(leader.clone())),
    };
    HistoryEvent {
        index,
        time: event.time(),
        process: call.map_or(Process::Nemesis, |call| Process::Client(call.process)),
        node: call.and_then(|call| call.node.clone()),
        body,
    }
}

/// An event of a history.
#[derive(Clone, Copy, Debug)]
#[expect(
    missing_docs,
    reason = "variants need no docs: their payload types are documented"
)]
pub enum ExportEvent<'a> {
    Invoke(&'a Call),
    Complete(&'a Call),
    Fault(Nanos, &'a FaultEvent),
    Node(Nanos, &'a NodeEvent),
    Leader(Nanos, &'a LeaderEvent),
}

impl ExportEvent<'_> {
    fn time(&self) -> Nanos {
        match self {
            Self::Invoke(call) => call.invoked.time,
            Self::Complete(call) => call.completed.map_or(Nanos::MAX, |end| end.time),
            Self::Fault(time, _) | Self::Node(time, _) | Self::Leader(time, _) => *time,
        }
    }
}

/// Iterates over the events of a history in their order.
#[derive(Debug)]
pub struct ExportEvents<'a> {
    calls: &'a [Call],
    /// A min-heap of pending completions: the event index, and the position of the call in `calls`.
    outstanding: BinaryHeap<Reverse<(u64, usize)>>,
    /// The number of calls whose invocation was already returned.
    invoked: usize,
    /// The remaining fault events with their times, latest first, so that `pop` returns the earliest.
    faults: Vec<(Nanos, &'a FaultEvent)>,
    nodes: &'a [(Nanos, NodeEvent)],
    leaders: &'a [(Nanos, LeaderEvent)],
    index: u64,
}

impl<'a> ExportEvents<'a> {
    /// Creates an iterator that starts at the first event of `history`.
    pub fn of(history: &'a History) -> Self {
        let mut faults: Vec<_> = history.fault_events().collect();
        faults.reverse();
        Self {
            calls: history.calls(),
            outstanding: BinaryHeap::new(),
            invoked: 0,
            faults,
            nodes: history.node_events(),
            leaders: history.leader_events(),
            index: 0,
        }
    }

    /// Returns the next client event and its index, without consuming it.
    fn peek_client_event(&self) -> Option<(u64, ExportEvent<'a>)> {
        let invoke = self.calls.get(self.invoked);
        let invoke = invoke.map(|call| (call.invoked.index, ExportEvent::Invoke(call)));
        let complete = self
            .outstanding
            .peek()
            .and_then(|Reverse((index, position))| {
                Some((*index, ExportEvent::Complete(self.calls.get(*position)?)))
            });
        // Calls are sorted by invocation, and the heap by completion: this merges two sorted
        // streams.
        match (invoke, complete) {
            (Some(invoke), Some(complete)) if complete.0 < invoke.0 => Some(complete),
            (Some(invoke), _) => Some(invoke),
            (None, complete) => complete,
        }
    }

    /// The times of the next fault event, node event and leader event.
    fn next_nemesis_times(&self) -> [Option<Nanos>; 3] {
        [
            self.faults.last().map(|(time, _)| *time),
            self.nodes.first().map(|(time, _)| *time),
            self.leaders.first().map(|(time, _)| *time),
        ]
    }

    /// Removes and returns the earliest remaining nemesis event. If times are equal, fault events
    /// come first, then node events, then leader events.
    fn pop_nemesis_event(&mut self) -> Option<ExportEvent<'a>> {
        let times = self.next_nemesis_times();
        let [fault, node, _] = times;
        let first = times.into_iter().flatten().min()?;
        if fault == Some(first) {
            let (time, fault) = self.faults.pop()?;
            return Some(ExportEvent::Fault(time, fault));
        }
        if node == Some(first) {
            let ((time, node), rest) = self.nodes.split_first()?;
            self.nodes = rest;
            return Some(ExportEvent::Node(*time, node));
        }
        let ((time, leader), rest) = self.leaders.split_first()?;
        self.leaders = rest;
        Some(ExportEvent::Leader(*time, leader))
    }

    /// Advances past `event`, which must come from `peek_client_event`, and returns it.
    fn consume_client_event(&mut self, event: ExportEvent<'a>) -> ExportEvent<'a> {
        match event {
            ExportEvent::Invoke(call) => {
                if let Some(completed) = call.completed {
                    self.outstanding
                        .push(Reverse((completed.index, self.invoked)));
                }
                self.invoked += 1;
            }
            ExportEvent::Complete(_) => {
                self.outstanding.pop();
            }
            ExportEvent::Fault(..) | ExportEvent::Node(..) | ExportEvent::Leader(..) => {}
        }
        event
    }
}

impl<'a> Iterator for ExportEvents<'a> {
    type Item = ExportEvent<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        let client = self.peek_client_event();
        let nemesis_time = self.next_nemesis_times().into_iter().flatten().min();
        // Merge client events and nemesis events by time. Nemesis events have no stored index, so
        // break a tie with the client event's index: if it is greater than the index of the next
        // output event, a nemesis event must have come first.
        let is_client_first = |(index, event): &(u64, ExportEvent<'_>)| match nemesis_time {
            Some(nemesis_time) => (event.time(), *index) <= (nemesis_time, self.index),
            None => true,
        };
        let nemesis = match client.as_ref().is_some_and(is_client_first) {
            true => None,
            false => self.pop_nemesis_event(),
        };
        self.index += 1;
        match (nemesis, client) {
            (Some(event), _) => Some(event),
            (None, Some((_, event))) => Some(self.consume_client_event(event)),
            (None, None) => None,
        }
    }
}
