//! Writes histories in the formats of other tools.
//!
//! To add a format, write a file with an [`ExportFormat`] and add a row to [`FORMATS`]. Events are
//! written one by one, so besides the history only outstanding operations take memory. If a format
//! cannot express an operation, nothing is written, and the error names the operation.
//!
//! | format | for |
//! |---|---|
//! | `trace` | Perfetto, `chrome://tracing`: operations, faults, states of nodes |
//! | `jepsen-edn` | Jepsen, Elle, Knossos |
//! | `elle-json` | elle-cli, and whatever reads the same as JSON |
//! | `jsonl` | Tribunal itself: also imported histories |

mod jepsen;
mod trace;
mod words;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::{self, Write};

use crate::history::event::{EventBody, HistoryEvent, Process};
use crate::history::journal::{JournalHeader, JournalWriter};
use crate::{Call, FaultEvent, History, LeaderEvent, Nanos, NodeEvent};

earlier_names!(export);

/// A file format for histories.
#[derive(Debug)]
pub struct ExportFormat {
    /// The name on the command line.
    pub name: &'static str,
    /// A description in one line.
    pub about: &'static str,
    /// Whether other tools ignore keys in this format, and so take all operations to be on one object.
    pub one_object: bool,
    write: fn(&mut dyn Write, &ExportedHistory<'_>) -> Result<(), ExportError>,
}

/// Every format.
pub static FORMATS: [&ExportFormat; 4] = [&trace::FORMAT, &jepsen::EDN, &jepsen::JSON, &JSONL];

/// Finds a format by its name.
pub fn find(name: &str) -> Option<&'static ExportFormat> {
    FORMATS.into_iter().find(|format| format.name == name)
}

/// A history with what the formats need besides.
#[derive(Clone, Copy, Debug)]
pub struct ExportedHistory<'a> {
    /// The header of the history file.
    pub header: &'a JournalHeader,
    /// The events to write.
    pub history: &'a History,
    /// The number of clients, if known. After an unknown outcome, *n* continues as *n* plus it.
    pub clients: Option<u64>,
}

#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say what happened")]
pub enum ExportError {
    #[error("cannot write: {0}")]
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
    fn of(call: &Call, format: &'static str, reason: impl Into<String>) -> Self {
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
    (format.write)(output, exported)
}

const PENDING_MAX: usize = 1 << 18;

static JSONL: ExportFormat = ExportFormat {
    name: "jsonl",
    about: "Tribunal's own, one JSON object a line: also of a history from elsewhere",
    one_object: false,
    write: write_jsonl,
};

fn write_jsonl(output: &mut dyn Write, exported: &ExportedHistory<'_>) -> Result<(), ExportError> {
    let mut journal = JournalWriter::new(exported.header)?;
    for event in ExportEvents::of(exported.history) {
        journal.append(&history_event(journal.next_index(), event))?;
        if journal.pending_bytes() > PENDING_MAX {
            output.write_all(&journal.take())?;
        }
    }
    Ok(output.write_all(&journal.take())?)
}

fn history_event(index: u64, event: ExportEvent<'_>) -> HistoryEvent {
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
#[expect(missing_docs, reason = "the types say what happens")]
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
    /// The completions of outstanding calls: the index of the event and the place of the call.
    outstanding: BinaryHeap<Reverse<(u64, usize)>>,
    invoked: usize,
    faults: Vec<(Nanos, &'a FaultEvent)>,
    nodes: &'a [(Nanos, NodeEvent)],
    leaders: &'a [(Nanos, LeaderEvent)],
    index: u64,
}

impl<'a> ExportEvents<'a> {
    /// Begins with the first event.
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

    /// The next event of a client, with its index.
    fn next_of_client(&self) -> Option<(u64, ExportEvent<'a>)> {
        let invoke = self.calls.get(self.invoked);
        let invoke = invoke.map(|call| (call.invoked.index, ExportEvent::Invoke(call)));
        let complete = self.outstanding.peek().and_then(|Reverse((index, at))| {
            Some((*index, ExportEvent::Complete(self.calls.get(*at)?)))
        });
        match (invoke, complete) {
            (Some(invoke), Some(complete)) if complete.0 < invoke.0 => Some(complete),
            (Some(invoke), _) => Some(invoke),
            (None, complete) => complete,
        }
    }

    /// The times of the next fault, change of a node, and change of a leader.
    fn nemesis_times(&self) -> [Option<Nanos>; 3] {
        [
            self.faults.last().map(|(time, _)| *time),
            self.nodes.first().map(|(time, _)| *time),
            self.leaders.first().map(|(time, _)| *time),
        ]
    }

    /// The next event of the nemesis. At the same time, faults come first.
    fn next_of_nemesis(&mut self) -> Option<ExportEvent<'a>> {
        let times = self.nemesis_times();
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

    fn take(&mut self, event: ExportEvent<'a>) -> ExportEvent<'a> {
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
        let client = self.next_of_client();
        let due = self.nemesis_times().into_iter().flatten().min();
        // At the same time, the index of the client's event decides.
        let is_client = |(index, event): &(u64, ExportEvent<'_>)| match due {
            Some(due) => (event.time(), *index) <= (due, self.index),
            None => true,
        };
        let nemesis = match client.as_ref().is_some_and(is_client) {
            true => None,
            false => self.next_of_nemesis(),
        };
        self.index += 1;
        match (nemesis, client) {
            (Some(event), _) => Some(event),
            (None, Some((_, event))) => Some(self.take(event)),
            (None, None) => None,
        }
    }
}
