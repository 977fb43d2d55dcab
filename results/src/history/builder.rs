//! Pairs invocations with completions, and checks the rules of a [`History`].

use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::NodeId;
use crate::history::event::{EventBody, HistoryEvent, Process};
use crate::history::long::{CompactCalls, LongHistory};
use crate::history::notes::CallNotes;
use crate::history::{Call, EventStamp, History, HistoryError};
use crate::operation::{Operation, OperationKind, Outcome, Reason};

/// The number of calls that are converted to the compact form of a [`LongHistory`] at a time, after
/// the first conversion.
const COMPACTION_BATCH: usize = 1 << 17;
/// The states of clients with process numbers below this limit are kept in a vector. All others are
/// kept in a map.
const DENSE_CLIENTS: u64 = 1 << 14;

/// Builds a [`History`] event by event.
#[derive(Debug, Default)]
pub struct HistoryBuilder {
    history: History,
    /// The smallest index that the next event may have. It is raised when events of the input are
    /// skipped.
    next_index_min: u64,
    clients: ClientStates,
    /// The earlier calls of a long history, in compact form. They precede the calls in `history`.
    compacted: CompactCalls,
    /// Whether a call on something other than a register was found, which disables compaction.
    has_other_objects: bool,
    /// A pool of placeholder outcomes, which saves allocations. A call holds such a placeholder
    /// (with the code `open`) until it completes, and then returns it to this pool.
    open_outcomes: Vec<Outcome>,
}

impl HistoryBuilder {
    /// The outstanding operation of a client.
    pub fn outstanding(&self, process: Process) -> Option<&Operation> {
        match process {
            Process::Client(n) => self.outstanding_call(n).map(|call| &call.operation),
            Process::Nemesis => None,
        }
    }

    pub(crate) fn outstanding_call(&self, process: u64) -> Option<&Call> {
        match self.clients.get(process) {
            ClientState::Outstanding(position) => {
                match position.checked_sub(self.compacted.len()) {
                    Some(position) => self.history.calls.get(position),
                    None => self.compacted.uncompacted_at(position),
                }
            }
            ClientState::Idle | ClientState::Retired => None,
        }
    }

    /// Replaces a client's outstanding operation. This is for import formats in which an
    /// operation's arguments are known only from its completion.
    pub(crate) fn amend_outstanding(&mut self, process: u64, operation: Operation) {
        if let ClientState::Outstanding(position) = self.clients.get(process)
            && let Some(position) = position.checked_sub(self.compacted.len())
            && let Some(call) = self.history.calls.get_mut(position)
        {
            call.operation = operation;
        }
    }

    /// Converts the calls so far to a compact form that needs less memory. This happens only once
    /// there are `long_threshold` calls, and only if all are on registers. Afterwards, the history
    /// must be retrieved with [`finish_long`](Self::finish_long).
    pub(crate) fn compact_if_long(&mut self, long_threshold: usize) {
        let calls = &mut self.history.calls;
        let is_compacting = self.compacted.len() > 0;
        let threshold = if is_compacting {
            long_threshold.min(COMPACTION_BATCH)
        } else {
            long_threshold
        };
        if calls.len() < threshold || self.has_other_objects {
            return;
        }
        // Only the first batch is checked for operations on objects other than registers. In later
        // batches such calls are stored uncompacted, and `finish_long` detects them.
        self.has_other_objects = !is_compacting && !calls.iter().all(is_on_register);
        if self.has_other_objects {
            return;
        }
        // Compaction runs only after each chunk of input, so the list may grow beyond the batch
        // size. Reserve extra capacity for that.
        let next = Vec::with_capacity(COMPACTION_BATCH + COMPACTION_BATCH / 4);
        for call in std::mem::replace(calls, next) {
            self.compacted.push(call);
        }
    }

    /// Finishes the history. Normally returns the history and `None`. If its calls were compacted
    /// and are all on registers, returns an empty `History` and the calls as a `LongHistory`.
    pub(crate) fn finish_long(mut self) -> (History, Option<LongHistory>) {
        if self.compacted.len() == 0 {
            return (self.history, None);
        }
        for call in std::mem::take(&mut self.history.calls) {
            self.compacted.push(call);
        }
        let has_other_objects = !self.compacted.uncompacted_calls().all(is_on_register);
        let long = LongHistory {
            calls: self.compacted,
            rest: self.history,
        };
        match has_other_objects {
            true => (long.whole(), None),
            false => (History::default(), Some(long)),
        }
    }

    /// Adds the next event.
    ///
    /// # Errors
    /// If the event breaks a rule. The builder is then unchanged.
    pub fn push(&mut self, event: HistoryEvent) -> Result<(), HistoryError> {
        let index = event.index;
        let time = event.time;
        let stamp = EventStamp { index, time };
        match (event.process, event.body) {
            (Process::Client(process), EventBody::Invoke(operation)) => {
                self.add_invocation(process, event.node, operation, stamp)
            }
            (Process::Client(process), EventBody::Complete(operation, outcome)) => {
                self.add_completion(process, Some(&operation), outcome, stamp)
            }
            (process, body) => self.add_nemesis_event(process, body, stamp),
        }
        .map_err(|reason| HistoryError { index, reason })
    }

    /// Like [`push`](Self::push), for an event of a call with these notes.
    pub fn push_with_notes(
        &mut self,
        event: HistoryEvent,
        notes: CallNotes,
    ) -> Result<(), HistoryError> {
        let (Process::Client(process), false) = (event.process, notes.is_empty()) else {
            return self.push(event);
        };
        let CallNotes { usage, doubts } = notes;
        let (invocation, usage) = match self.outstanding_call(process) {
            Some(call) => (call.event(), usage.with_request(self.history.usage(call))),
            None => (event.index, usage.requested()),
        };
        self.push(event)?;
        if !usage.is_plain() {
            Arc::make_mut(&mut self.history.usages).insert(invocation, usage);
        }
        if !doubts.is_empty() {
            Arc::make_mut(&mut self.history.doubts).insert(invocation, doubts);
        }
        Ok(())
    }

    fn add_nemesis_event(
        &mut self,
        process: Process,
        body: EventBody,
        stamp: EventStamp,
    ) -> Result<(), String> {
        self.check_event_order(stamp)?;
        let history = &mut self.history;
        match (process, body) {
            (Process::Nemesis, EventBody::Fault(fault)) => {
                history.fault_times.push(stamp.time);
                history.faults.push(fault);
            }
            (Process::Nemesis, EventBody::Node(node)) => history.nodes.push((stamp.time, node)),
            (Process::Nemesis, EventBody::Machine(stall)) => {
                history.standstills.push((stamp.time, stall));
            }
            (Process::Nemesis, EventBody::Leader(leader)) => {
                history.leaders.push((stamp.time, leader));
            }
            (process, _) => {
                return Err(format!(
                    "process {process} cannot have this kind of event: only clients have operations, \
                     and only the nemesis has other events"
                ));
            }
        }
        history.end = Some(stamp);
        Ok(())
    }

    /// Raises the index of the next event to at least `index`, to account for events that were
    /// skipped. Returns the index that the next event must have.
    pub(crate) fn skip_to_index(&mut self, index: u64) -> u64 {
        self.next_index_min = self.next_index_min.max(index);
        self.next_index()
    }

    fn next_index(&self) -> u64 {
        let after_last = self.history.end.map_or(0, |end| end.index + 1);
        after_last.max(self.next_index_min)
    }

    /// Fails unless `stamp` has the next index, and its time is not before that of the previous
    /// event.
    fn check_event_order(&self, stamp: EventStamp) -> Result<(), String> {
        let expected = self.next_index();
        if stamp.index != expected {
            return Err(format!("expected index {expected}, found {}", stamp.index));
        }
        match self.history.end.filter(|end| end.time > stamp.time) {
            None => Ok(()),
            Some(end) => {
                let (previous, current) = (end.time, stamp.time);
                Err(format!(
                    "time runs backwards, from {previous} ns to {current} ns"
                ))
            }
        }
    }

    /// Returns the history so far. Operations that have not completed are indeterminate, with the
    /// reason code `open`.
    pub const fn history(&self) -> &History {
        &self.history
    }

    /// Returns the finished history. Operations that never completed stay indeterminate, with the
    /// reason code `open`.
    pub fn finish(self) -> History {
        self.history
    }

    pub(crate) fn add_invocation(
        &mut self,
        process: u64,
        node: Option<NodeId>,
        operation: Operation,
        invoked: EventStamp,
    ) -> Result<(), String> {
        self.check_event_order(invoked)?;
        match self.clients.get(process) {
            ClientState::Idle => {}
            ClientState::Outstanding(_) => {
                return Err(format!(
                    "p{process} invokes an operation while its previous one is still outstanding"
                ));
            }
            ClientState::Retired => {
                return Err(format!(
                    "p{process} continues after an indeterminate operation; use a new process number"
                ));
            }
        }
        let state = ClientState::Outstanding(self.compacted.len() + self.history.calls.len());
        self.clients.set(process, state);
        let outcome = self.open_outcomes.pop();
        let outcome = outcome.unwrap_or_else(|| Outcome::Info(Reason::open()));
        let call = Call {
            process,
            node,
            operation,
            invoked,
            completed: None,
            outcome,
            moved: 0,
        };
        self.history.calls.push(call);
        self.history.end = Some(invoked);
        Ok(())
    }

    /// Completes a client's outstanding operation. `operation`, if given, must equal the invoked one.
    pub(crate) fn add_completion(
        &mut self,
        process: u64,
        operation: Option<&Operation>,
        outcome: Outcome,
        completed: EventStamp,
    ) -> Result<(), String> {
        self.check_event_order(completed)?;
        let call = match self.clients.get(process) {
            ClientState::Outstanding(position) => {
                match position.checked_sub(self.compacted.len()) {
                    Some(position) => self.history.calls.get_mut(position),
                    None => self.compacted.uncompacted_at_mut(position),
                }
            }
            ClientState::Idle | ClientState::Retired => None,
        };
        let call =
            call.ok_or_else(|| format!("p{process} has a completion without an invocation"))?;
        if let Some(operation) = operation
            && call.operation != *operation
        {
            let invoked = &call.operation;
            return Err(format!(
                "p{process} invoked {invoked}, but the completion is for {operation}"
            ));
        }
        // An indeterminate operation may take effect at any later time, so it stays concurrent with
        // all later operations. A process runs one operation at a time, so this process must not
        // invoke another.
        self.clients.set(
            process,
            match outcome {
                Outcome::Info(_) => ClientState::Retired,
                Outcome::Ok(_) | Outcome::Fail(_) => ClientState::Idle,
            },
        );
        call.completed = Some(completed);
        let open = std::mem::replace(&mut call.outcome, outcome);
        self.open_outcomes.push(open);
        self.history.end = Some(completed);
        Ok(())
    }
}

fn is_on_register(call: &Call) -> bool {
    let kind = call.operation.kind();
    matches!(
        kind,
        OperationKind::Read | OperationKind::Write | OperationKind::Cas
    )
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ClientState {
    #[default]
    Idle,
    /// The client has an outstanding operation, at this position in the list of calls.
    Outstanding(usize),
    /// The client's last operation is indeterminate, so its process number must not be used again.
    Retired,
}

#[derive(Debug, Default)]
struct ClientStates {
    dense: Vec<ClientState>,
    sparse: FxHashMap<u64, ClientState>,
}

impl ClientStates {
    #[inline]
    fn get(&self, process: u64) -> ClientState {
        let state = match process {
            ..DENSE_CLIENTS => self.dense.get(process as usize),
            _ => self.sparse.get(&process),
        };
        state.copied().unwrap_or_default()
    }

    #[inline]
    fn set(&mut self, process: u64, client: ClientState) {
        if process >= DENSE_CLIENTS {
            match client {
                ClientState::Idle => drop(self.sparse.remove(&process)),
                _ => drop(self.sparse.insert(process, client)),
            }
            return;
        }
        let position = process as usize;
        if self.dense.len() <= position {
            self.dense.resize(position + 1, ClientState::Idle);
        }
        if let Some(state) = self.dense.get_mut(position) {
            *state = client;
        }
    }
}
