//! Pairs invocations with completions, and checks the rules of a [`History`].

use rustc_hash::FxHashMap;

use crate::NodeId;
use crate::history::event::{EventBody, HistoryEvent, Process};
use crate::history::long::{CompactCalls, LongHistory};
use crate::history::{Call, EventStamp, History, HistoryError};
use crate::operation::{Operation, OperationKind, Outcome, Reason};

/// How many calls are put into the compact form at once, after the first.
const COMPACTED_AT_ONCE: usize = 1 << 17;
/// Clients with smaller numbers are kept in a vector, others in a map.
const PLACES: u64 = 1 << 14;

/// Builds a [`History`] event by event.
#[derive(Debug, Default)]
pub struct HistoryBuilder {
    history: History,
    /// The least index of the next event, after ignored ones.
    next_index_min: u64,
    clients: ClientStates,
    /// Calls before those of `history`, in a long one.
    earlier: CompactCalls,
    /// Whether there is an operation on anything but a register, as far as that was looked for.
    has_other_objects: bool,
    /// The outcomes `open` of completed calls, which new calls use again.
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
        match self.clients.of(process) {
            ClientState::Waits(at) => match at.checked_sub(self.earlier.len()) {
                Some(at) => self.history.calls.get(at),
                None => self.earlier.pending(at),
            },
            ClientState::Free | ClientState::Retired => None,
        }
    }

    /// Replaces the outstanding operation of a client, if only its completion tells the arguments.
    pub(crate) fn amend_outstanding(&mut self, process: u64, operation: Operation) {
        if let ClientState::Waits(at) = self.clients.of(process)
            && let Some(at) = at.checked_sub(self.earlier.len())
            && let Some(call) = self.history.calls.get_mut(at)
        {
            call.operation = operation;
        }
    }

    /// Puts the calls so far into a compact form, if they are as many as make a `long` history, and all on
    /// registers. Then [`finish_long`](Self::finish_long) returns the history.
    pub(crate) fn compact(&mut self, long: usize) {
        let calls = &mut self.history.calls;
        let is_begun = self.earlier.len() > 0;
        let enough = if is_begun {
            long.min(COMPACTED_AT_ONCE)
        } else {
            long
        };
        if calls.len() < enough || self.has_other_objects {
            return;
        }
        self.has_other_objects = !is_begun && !calls.iter().all(is_on_register);
        if self.has_other_objects {
            return;
        }
        let next = Vec::with_capacity(COMPACTED_AT_ONCE + COMPACTED_AT_ONCE / 4);
        for call in std::mem::replace(calls, next) {
            self.earlier.push(call);
        }
    }

    /// The finished history. If it was put into a compact form and only has registers, it is the second
    /// one, and the first is empty.
    pub(crate) fn finish_long(mut self) -> (History, Option<LongHistory>) {
        if self.earlier.len() == 0 {
            return (self.history, None);
        }
        for call in std::mem::take(&mut self.history.calls) {
            self.earlier.push(call);
        }
        let has_others = !self.earlier.whole().all(is_on_register);
        let long = LongHistory {
            calls: self.earlier,
            rest: self.history,
        };
        match has_others {
            true => (long.whole(), None),
            false => (History::default(), Some(long)),
        }
    }

    /// Adds the next event.
    ///
    /// # Errors
    /// If the event breaks a rule. The builder does not change then.
    pub fn push(&mut self, event: HistoryEvent) -> Result<(), HistoryError> {
        let index = event.index;
        let time = event.time;
        let stamp = EventStamp { index, time };
        match (event.process, event.body) {
            (Process::Client(process), EventBody::Invoke(operation)) => {
                self.invoke(process, event.node, operation, stamp)
            }
            (Process::Client(process), EventBody::Complete(operation, outcome)) => {
                self.complete(process, Some(&operation), outcome, stamp)
            }
            (process, body) => self.add_nemesis_event(process, body, stamp),
        }
        .map_err(|reason| HistoryError { index, reason })
    }

    fn add_nemesis_event(
        &mut self,
        process: Process,
        body: EventBody,
        stamp: EventStamp,
    ) -> Result<(), String> {
        self.check_order(stamp)?;
        let history = &mut self.history;
        match (process, body) {
            (Process::Nemesis, EventBody::Fault(fault)) => {
                history.fault_times.push(stamp.time);
                history.faults.push(fault);
            }
            (Process::Nemesis, EventBody::Node(node)) => history.nodes.push((stamp.time, node)),
            (Process::Nemesis, EventBody::Machine(standstill)) => {
                history.standstills.push((stamp.time, standstill));
            }
            (Process::Nemesis, EventBody::Leader(leader)) => {
                history.leaders.push((stamp.time, leader));
            }
            (process, _) => return Err(format!("not an event that {process} can have")),
        }
        history.end = Some(stamp);
        Ok(())
    }

    /// Lets the next event have at least this index, and returns it, after ignored events.
    pub(crate) fn skip_to(&mut self, index: u64) -> u64 {
        self.next_index_min = self.next_index_min.max(index);
        self.next_index()
    }

    fn next_index(&self) -> u64 {
        let due = self.history.end.map_or(0, |end| end.index + 1);
        due.max(self.next_index_min)
    }

    /// Checks the index and the time of the next event.
    fn check_order(&self, stamp: EventStamp) -> Result<(), String> {
        let expected = self.next_index();
        if stamp.index != expected {
            return Err(format!("index {} where {expected} was due", stamp.index));
        }
        match self.history.end.filter(|end| end.time > stamp.time) {
            None => Ok(()),
            Some(end) => {
                let (was, is) = (end.time, stamp.time);
                Err(format!("time runs backwards, from {was} ns to {is} ns"))
            }
        }
    }

    /// The history so far. Outstanding operations have the outcome `open`.
    pub const fn history(&self) -> &History {
        &self.history
    }

    /// The finished history. Outstanding operations keep the outcome `open`.
    pub fn finish(self) -> History {
        self.history
    }

    pub(crate) fn invoke(
        &mut self,
        process: u64,
        node: Option<NodeId>,
        operation: Operation,
        invoked: EventStamp,
    ) -> Result<(), String> {
        self.check_order(invoked)?;
        match self.clients.of(process) {
            ClientState::Free => {}
            ClientState::Waits(_) => {
                return Err(format!(
                    "p{process} invokes while its last operation is outstanding"
                ));
            }
            ClientState::Retired => {
                return Err(format!(
                    "p{process} goes on after an operation whose end is unknown"
                ));
            }
        }
        let asks = ClientState::Waits(self.earlier.len() + self.history.calls.len());
        self.clients.set(process, asks);
        let open = || Reason::new("open", "the record ends before its completion");
        let outcome = self.open_outcomes.pop();
        let outcome = outcome.unwrap_or_else(|| Outcome::Info(open()));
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

    /// Completes a client's operation. If the event repeats the operation, it must be the same.
    pub(crate) fn complete(
        &mut self,
        process: u64,
        operation: Option<&Operation>,
        outcome: Outcome,
        completed: EventStamp,
    ) -> Result<(), String> {
        self.check_order(completed)?;
        let call = match self.clients.of(process) {
            ClientState::Waits(at) => match at.checked_sub(self.earlier.len()) {
                Some(at) => self.history.calls.get_mut(at),
                None => self.earlier.pending_mut(at),
            },
            ClientState::Free | ClientState::Retired => None,
        };
        let call = call.ok_or_else(|| format!("p{process} completes what it did not invoke"))?;
        if let Some(operation) = operation
            && call.operation != *operation
        {
            return Err(format!(
                "p{process} invoked {}, but {operation} completes",
                call.operation
            ));
        }
        self.clients.set(
            process,
            match outcome {
                Outcome::Info(_) => ClientState::Retired,
                Outcome::Ok(_) | Outcome::Fail(_) => ClientState::Free,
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
    Free,
    /// It has an outstanding operation, at this place among the calls.
    Waits(usize),
    /// Its last operation has an unknown outcome.
    Retired,
}

#[derive(Debug, Default)]
struct ClientStates {
    few: Vec<ClientState>,
    others: FxHashMap<u64, ClientState>,
}

impl ClientStates {
    #[inline]
    fn of(&self, process: u64) -> ClientState {
        let known = match process {
            ..PLACES => self.few.get(process as usize),
            _ => self.others.get(&process),
        };
        known.copied().unwrap_or_default()
    }

    #[inline]
    fn set(&mut self, process: u64, client: ClientState) {
        if process >= PLACES {
            match client {
                ClientState::Free => drop(self.others.remove(&process)),
                _ => drop(self.others.insert(process, client)),
            }
            return;
        }
        let at = process as usize;
        if self.few.len() <= at {
            self.few.resize(at + 1, ClientState::Free);
        }
        if let Some(known) = self.few.get_mut(at) {
            *known = client;
        }
    }
}
