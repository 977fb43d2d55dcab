//! Looks for a deposed leader that still answers.
//!
//! Its window is short, and the clients that stay with it may be stuck in writes. So when a node
//! acknowledges an update during a fault or a failover, extra clients read that object at the other nodes,
//! or ask them for that lock. While no node acknowledges anything, they keep reading at each, and send an
//! update to one that answers, so that the successor's first one comes early.

use tokio::sync::mpsc;
use tribunal_results::history::notes::CallNotes;
use tribunal_results::history::usage::CallUsage;
use tribunal_results::{Answer, EventBody, LockGrant, Nanos, NodeId, Operation, Outcome, Process};
use tribunal_workloads::generator::{Generator, Proposal};

use super::ClientDriver;
use super::worker::{WorkerReport, WorkerRequest, spawn_worker};
use crate::suite::cross_node::{CLIENTS_PER_NODE, READERS_PER_NODE};

/// The shortest pause between two calls of one kind at a node.
const PAUSE_MIN: Nanos = 10_000_000;
/// The pause is this fraction of the time since the last change, so a long fault gets few calls.
const BACKOFF_DIVISOR: u64 = 8;
/// After this long without an acknowledged update, the system may be electing a leader.
const SILENCE: Nanos = 100_000_000;

/// It connects at its first call.
struct ExtraClient {
    process: u64,
    requests: Option<mpsc::Sender<WorkerRequest>>,
    outstanding: Option<Operation>,
}

impl ExtraClient {
    const fn is_free(&self) -> bool {
        self.outstanding.is_none()
    }
}

/// An update from the workload. It is sent only once, since even a refusal may have had an effect.
struct WaitingUpdate {
    operation: Operation,
    /// The read that the node must answer first. Otherwise the update could overwrite the proof of a loss.
    read: Option<Operation>,
}

#[derive(Default)]
struct NodeCalls {
    id: NodeId,
    /// The read that follows the last update at another node.
    read: Option<Operation>,
    update: Option<WaitingUpdate>,
    read_at: Option<Nanos>,
    updated_at: Option<Nanos>,
}

/// The extra clients. Client `i` belongs to node `i % nodes`; the first of each node sends the updates.
#[derive(Default)]
pub(in crate::run) struct CrossNodeCalls {
    nodes: Vec<NodeCalls>,
    clients: Vec<ExtraClient>,
    /// The number of the workload's threads, which the extra clients follow.
    first_thread: usize,
    timeout: Nanos,
    /// Whether the workload has idle periods, which updates would end.
    pub(in crate::run) has_idle_periods: bool,
    /// The last acknowledgement of an update, and the first that followed a silence.
    acknowledged_at: Nanos,
    resumed_at: Nanos,
}

impl CrossNodeCalls {
    /// The `nodes` are in the order of their indexes for sessions.
    pub(in crate::run) fn new(nodes: Vec<NodeId>, first_thread: usize, timeout: Nanos) -> Self {
        let threads = first_thread..first_thread + CLIENTS_PER_NODE * nodes.len();
        let clients = threads.map(|thread| ExtraClient {
            process: thread as u64,
            requests: None,
            outstanding: None,
        });
        let nodes = nodes.into_iter().map(|id| NodeCalls {
            id,
            ..NodeCalls::default()
        });
        Self {
            clients: clients.collect(),
            nodes: nodes.collect(),
            first_thread,
            timeout,
            ..Self::default()
        }
    }

    pub(super) const fn client_count(&self) -> usize {
        self.clients.len()
    }

    fn observe_update(&mut self, node: &NodeId, read: &Operation, now: Nanos) {
        let has_resumed = now >= self.acknowledged_at + SILENCE;
        self.acknowledged_at = now;
        if has_resumed {
            self.resumed_at = now;
        }
        for other in &mut self.nodes {
            other.read = (other.id != *node).then(|| read.clone());
            other.read_at.take_if(|_| has_resumed);
        }
    }

    fn forget_calls(&mut self) {
        for node in &mut self.nodes {
            (node.read, node.update) = (None, None);
        }
    }

    /// Each call that waits: when it is due, its client, and its operation.
    fn list_waiting(&self, changed_at: Nanos, now: Nanos) -> Vec<(Nanos, usize, &Operation)> {
        // At a node that does not answer, the reads take turns, so that one is always outstanding.
        let turn = self.timeout / READERS_PER_NODE as u64;
        let age = now.saturating_sub(changed_at.max(self.resumed_at));
        let pause = (age / BACKOFF_DIVISOR).min(turn).max(PAUSE_MIN);
        let mut waiting = Vec::new();
        for (index, node) in self.nodes.iter().enumerate() {
            let is_free = |client: &usize| self.clients[*client].is_free();
            let mut readers = (1..CLIENTS_PER_NODE).map(|it| index + it * self.nodes.len());
            let is_idle = readers.clone().all(|it| is_free(&it));
            let due = (node.read_at).map_or(0, |it| it + if is_idle { pause } else { turn });
            let read = readers.find(is_free).zip(node.read.as_ref());
            waiting.extend(read.map(|(client, read)| (due, client, read)));
            let due = node.updated_at.map_or(0, |it| it + pause);
            let update = node.update.as_ref().filter(|_| is_free(&index));
            let silent_at = self.acknowledged_at.max(changed_at) + SILENCE;
            waiting.extend(update.map(|update| match &update.read {
                Some(read) => (due.max(silent_at), index, read),
                None => (0, index, &update.operation),
            }));
        }
        waiting
    }

    fn begin_call(&mut self, client: usize, operation: &Operation, now: Nanos) {
        let count = self.nodes.len();
        let node = &mut self.nodes[client % count];
        match operation {
            Operation::Release { .. } => {}
            _ if client < count => {
                node.update.take_if(|it| it.read.is_none());
                node.updated_at = Some(now);
            }
            _ => (node.read, node.read_at) = (None, Some(now)),
        }
        self.clients[client].outstanding = Some(operation.clone());
    }

    /// Returns the release of a lock that the client was granted.
    fn end_call(
        &mut self,
        index: usize,
        operation: Operation,
        outcome: &Outcome,
    ) -> Option<Operation> {
        let (stride, count) = (self.first_thread + self.clients.len(), self.nodes.len());
        let client = &mut self.clients[index];
        match (operation, outcome) {
            // A client that lives on could keep renewing its lock.
            (_, Outcome::Info(_)) | (Operation::Release { .. }, Outcome::Fail(_)) => {
                (client.process, client.requests) = (client.process + stride as u64, None);
            }
            (Operation::TryAcquire { lock }, Outcome::Ok(answer)) => {
                let token = match answer {
                    Answer::Grant(grant) => grant.token,
                    _ => LockGrant::NO_TOKEN,
                };
                return Some(Operation::Release { lock, token });
            }
            (read, Outcome::Ok(_)) if index < count => {
                if let Some(update) = &mut self.nodes[index].update {
                    update.read.take_if(|it| *it == read);
                }
            }
            _ => {}
        }
        None
    }
}

impl ClientDriver {
    fn turmoil_since(&self, now: Nanos) -> Option<Nanos> {
        let calls = Some(&self.cross_node).filter(|it| !it.nodes.is_empty())?;
        self.load_steering()?.turmoil_since(now, calls.timeout)
    }

    fn find_read(&self, operation: &Operation, outcome: &Outcome) -> Option<Operation> {
        (self.steering.as_ref()?.prober()).find_read(operation, outcome)
    }

    /// Lets the other nodes be asked for what this call has changed.
    pub(super) fn follow_update(
        &mut self,
        node: Option<&NodeId>,
        (operation, outcome): (&Operation, &Outcome),
        now: Nanos,
    ) {
        if outcome.reason().is_some() || self.turmoil_since(now).is_none() {
            return;
        }
        let read = match (operation, outcome) {
            // Without a lease, a request that times out could keep the lock for the rest of the run.
            (
                Operation::TryAcquire { lock } | Operation::Acquire { lock, .. },
                Outcome::Ok(Answer::Grant(grant)),
            ) => (grant.lease_ms != LockGrant::UNLIMITED)
                .then(|| Operation::TryAcquire { lock: lock.clone() }),
            _ => self.find_read(operation, outcome),
        };
        let read = read.filter(|it| !self.routing.has_fixed_node(it));
        if let Some((node, read)) = node.zip(read) {
            self.cross_node.observe_update(node, &read, now);
        }
    }

    /// Takes the update from the workload, which alone knows unused values, if a node lacks one.
    pub(super) fn set_update_aside(
        &mut self,
        proposal: &Proposal,
        generator: &mut dyn Generator,
        now: Nanos,
    ) -> bool {
        use Operation::{Add, Increment, Write};
        let is_blind = matches!(
            proposal.operation,
            Write { .. } | Add { .. } | Increment { .. }
        );
        if !is_blind || self.cross_node.has_idle_periods || self.turmoil_since(now).is_none() {
            return false;
        }
        let read = self.find_read(&proposal.operation, &Outcome::Ok(Answer::Done));
        let calls = &mut self.cross_node;
        let mut nodes = calls.nodes.iter_mut().zip(&calls.clients);
        let Some((node, _)) =
            nodes.find(|(node, client)| node.update.is_none() && client.is_free())
        else {
            return false;
        };
        let operation = proposal.operation.clone();
        node.update = Some(WaitingUpdate { operation, read });
        self.skip(proposal, generator, now);
        true
    }

    /// Sends the calls that are due, and returns when the next one is.
    pub(super) fn send_cross_node_calls(&mut self, now: Nanos, is_invoking: bool) -> Nanos {
        let Some(changed_at) = self.turmoil_since(now).filter(|_| is_invoking) else {
            self.cross_node.forget_calls();
            return Nanos::MAX;
        };
        let (mut due, mut next) = (Vec::new(), Nanos::MAX);
        for (time, client, operation) in self.cross_node.list_waiting(changed_at, now) {
            if time > now {
                next = next.min(time);
            } else if self.may_send(client, operation, now) {
                due.push((client, operation.clone()));
            }
        }
        for (client, operation) in due {
            self.send_extra_call(client, operation, now);
        }
        next
    }

    fn may_send(&self, client: usize, operation: &Operation, now: Nanos) -> bool {
        let node = &self.cross_node.nodes[client % self.cross_node.nodes.len()].id;
        let could_hide_loss = (self.steering.as_ref())
            .is_some_and(|it| it.prober().find_replacement(operation, now).is_some());
        !could_hide_loss
            && !self.is_reserved(operation, now)
            && (self.cluster.as_ref()).is_none_or(|it| it.lifecycle().absence(node).is_none())
    }

    fn send_extra_call(&mut self, index: usize, operation: Operation, now: Nanos) {
        let calls = &mut self.cross_node;
        calls.begin_call(index, &operation, now);
        let (node, client) = (index % calls.nodes.len(), &mut calls.clients[index]);
        let (thread, process) = (calls.first_thread + index, client.process);
        let body = EventBody::Invoke(operation.clone());
        let id = Some(calls.nodes[node].id.clone());
        self.recorder.record(Process::Client(process), id, body);
        let requests = client.requests.get_or_insert_with(|| {
            let (open, sections) = (self.open.clone(), self.sections.clone());
            let report = self.report.clone();
            spawn_worker((thread, None), process, node, open, sections, report, None)
        });
        self.outstanding_count += 1;
        let request = WorkerRequest {
            node,
            process,
            operation,
            usage: CallUsage::default(),
            client_change: None,
            steering: self.steering.clone(),
        };
        // A worker exits only during a call, whose indeterminate outcome then replaces it.
        if requests.try_send(request).is_err() {
            self.record_extra_completion(WorkerReport::without_worker(thread));
        }
    }

    pub(super) fn record_extra_completion(&mut self, report: WorkerReport) {
        let calls = &mut self.cross_node;
        let index = report.thread - calls.first_thread;
        let client = &mut calls.clients[index];
        let Some(operation) = client.outstanding.take() else {
            return;
        };
        self.outstanding_count -= 1;
        let (Ok(outcome) | Err(outcome)) = report.outcome;
        let node = calls.nodes[index % calls.nodes.len()].id.clone();
        let body = EventBody::Complete(operation.clone(), outcome.clone());
        let notes = CallNotes {
            doubts: report.doubts,
            ..CallNotes::default()
        };
        let process = Process::Client(client.process);
        let now = self
            .recorder
            .record_with_notes(process, Some(node.clone()), body, notes);
        // Otherwise the extra clients would pass a free lock around for ever.
        if index < calls.nodes.len() {
            self.follow_update(Some(&node), (&operation, &outcome), now);
        }
        if let Some(release) = self.cross_node.end_call(index, operation, &outcome) {
            self.send_extra_call(index, release, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use tribunal_results::Reason;

    use super::*;

    const MILLISECOND: Nanos = 1_000_000;
    const TIMEOUT: Nanos = 900 * MILLISECOND;

    fn pool() -> CrossNodeCalls {
        CrossNodeCalls::new(vec!["n1".into(), "n2".into()], 10, TIMEOUT)
    }

    #[test]
    fn a_node_that_never_answers_always_has_a_read_with_most_of_its_timeout_left() {
        let (mut calls, read) = (pool(), Operation::Read { key: "k".into() });
        let mut sent = Vec::new();
        for now in (1_000..5_000).map(|it| it * MILLISECOND) {
            for (client, _) in sent.extract_if(.., |it: &mut (_, _)| it.1 + TIMEOUT <= now) {
                calls.clients[client as usize].outstanding = None;
            }
            calls.observe_update(&"n2".into(), &read, now);
            let waiting = calls.list_waiting(0, now).into_iter();
            for client in Vec::from_iter(waiting.filter(|it| it.0 <= now).map(|it| it.1)) {
                assert_eq!(client % 2, 0, "n2 has acknowledged the update");
                calls.begin_call(client, &read, now);
                sent.push((client as u64, now));
            }
            assert!(sent.iter().any(|it| now <= it.1 + TIMEOUT / 3), "{now}");
        }
    }

    #[test]
    fn an_update_follows_an_answered_read_of_its_key_and_is_sent_once() {
        let (mut calls, read) = (pool(), Operation::Read { key: "k".into() });
        let write = Operation::Write {
            key: "k".into(),
            value: 1.into(),
        };
        calls.nodes[0].update = Some(WaitingUpdate {
            operation: write.clone(),
            read: Some(read.clone()),
        });
        let refused = Outcome::Fail(Reason::new("status-421", ""));
        for (expected, outcome) in [
            (&read, &refused),
            (&read, &Outcome::Ok(Answer::Value(None))),
            (&write, &refused),
        ] {
            let waiting = calls.list_waiting(0, TIMEOUT).into_iter();
            assert_eq!(Vec::from_iter(waiting.map(|it| it.2)), [expected]);
            calls.begin_call(0, expected, TIMEOUT);
            calls.clients[0].outstanding = None;
            calls.end_call(0, expected.clone(), outcome);
        }
        assert_eq!(calls.list_waiting(0, TIMEOUT), []);
    }

    #[test]
    fn a_client_becomes_a_new_process_after_an_indeterminate_outcome() {
        let (mut calls, read) = (pool(), Operation::Read { key: "k".into() });
        calls.end_call(0, read, &Outcome::Info(Reason::new("timeout", "")));
        assert_eq!(calls.clients[0].process, 28);
    }
}
