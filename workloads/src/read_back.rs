//! The final probes of objects and locks as a [`Generator`], for callers that drive clients themselves.
//!
//! Thread `t` must use node `t % nodes`. The harness uses the [`Prober`] directly.

use tribunal_checkers::run::obligations::{Probe, ProbeOptions, ProbeScope, Prober};
use tribunal_checkers::run::read_back::ReadBackGoal;
use tribunal_checkers::run::recovery::RecoveryPolicy;
use tribunal_results::{EventBody, HistoryEvent, Nanos, NodeId, Process};

use crate::generator::{Completion, Generator, GeneratorContext, Offer, Proposal};

/// Not a limit: every object is read. Kept for compatibility.
pub const OBJECTS_MAX: usize = 10_000;

fn new_event(time: Nanos, process: u64, node: usize, body: EventBody) -> HistoryEvent {
    HistoryEvent {
        index: 0,
        time,
        process: Process::Client(process),
        node: Some(node.to_string().into()),
        body,
    }
}

/// Observes all operations of a run, to determine which objects must be read back at its end.
#[derive(Debug)]
pub struct ReadBackTracker {
    goal: ReadBackGoal,
    /// The position of an event stands for its time.
    events: Vec<HistoryEvent>,
    final_phase: Option<Nanos>,
}

impl ReadBackTracker {
    /// A tracker that has seen no operation.
    pub fn new(goal: ReadBackGoal) -> Self {
        Self {
            goal,
            events: Vec::new(),
            final_phase: None,
        }
    }

    const fn now(&self) -> Nanos {
        self.events.len() as Nanos
    }

    /// Records that all faults are healed. Successful reads after this point need not be repeated.
    pub const fn begin_final_phase(&mut self) {
        self.final_phase = Some(self.now());
    }

    /// Records an operation that completed at the node with this index.
    pub fn observe(&mut self, node: usize, completion: &Completion<'_>) {
        let (operation, outcome) = (completion.operation.clone(), completion.outcome.clone());
        for body in [
            EventBody::Invoke(operation.clone()),
            EventBody::Complete(operation, outcome),
        ] {
            self.events
                .push(new_event(self.now(), completion.process, node, body));
        }
    }

    /// Like [`into_reads`](Self::into_reads), but only for the registers that were written last.
    pub fn into_recent_reads(self, node_count: usize, limit: Nanos) -> ReadBackGenerator {
        self.into_round(ProbeScope::Recent, node_count, limit)
    }

    /// Returns a generator of the reads that are still needed, in a cluster of `node_count` nodes.
    /// Each node must have a client thread. Reads of an object may fail or be stale for up to
    /// `limit` nanoseconds.
    pub fn into_reads(self, node_count: usize, limit: Nanos) -> ReadBackGenerator {
        self.into_round(ProbeScope::All, node_count, limit)
    }

    fn into_round(
        mut self,
        scope: ProbeScope,
        node_count: usize,
        limit: Nanos,
    ) -> ReadBackGenerator {
        let nodes: Vec<NodeId> = (0..node_count.max(1))
            .map(|node| node.to_string().into())
            .collect();
        let mut policy = RecoveryPolicy::new(limit);
        (policy.goal, policy.nodes) = (self.goal, nodes.clone());
        let mut prober = Prober::new(policy, ProbeOptions::default());
        self.events.iter().for_each(|event| prober.observe(event));
        prober.begin_round(scope, self.final_phase.take().unwrap_or(self.now()));
        prober.resume_round(0);
        ReadBackGenerator {
            tracker: self,
            prober,
            nodes,
            limit,
            extension: 0,
        }
    }
}

/// The reads of the last phase; see [`ReadBackTracker::into_reads`].
#[derive(Debug)]
pub struct ReadBackGenerator {
    /// The prober's clock is ahead by the time of this tracker.
    tracker: ReadBackTracker,
    prober: Prober,
    nodes: Vec<NodeId>,
    limit: Nanos,
    extension: Nanos,
}

impl ReadBackGenerator {
    /// If an object exceeded the time limit, returns when its reads began to fail or be stale.
    pub const fn overdue_since(&self) -> Option<Nanos> {
        match self.prober.overdue_since() {
            Some(time) => Some(time - self.tracker.now()),
            None => None,
        }
    }

    /// Resumes the retries with a longer time limit.
    pub const fn extend_limit(&mut self, by: Nanos) {
        self.extension = self.extension.saturating_add(by);
        self.prober.resume_round(self.extension);
    }

    /// Whether any object to read back is something other than a lock.
    pub fn has_data(&self) -> bool {
        self.prober.has_objects()
    }

    /// Returns a generator that repeats the read-back from the start. Call this only after all
    /// outstanding reads have completed.
    #[must_use]
    pub fn again(self) -> Self {
        self.tracker
            .into_reads(self.nodes.len(), self.limit.saturating_add(self.extension))
    }

    /// Ends the reads, to observe further operations.
    pub fn into_tracker(self) -> ReadBackTracker {
        self.tracker
    }

    /// Starts the same reads over for threads that have moved to other nodes. Reads of objects that
    /// a node has already returned get only a few attempts.
    #[must_use]
    pub fn at_other_nodes(mut self) -> Self {
        self.nodes
            .iter_mut()
            .for_each(|node| *node = format!("{node}'").into());
        self.prober.repeat_round_at(self.nodes.clone());
        self
    }

    fn next_probe(&self, time: Nanos, threads: &[usize]) -> Option<Probe> {
        self.prober.next_probe(time + self.tracker.now(), |node| {
            threads.iter().any(|thread| self.node_of(*thread) == node)
        })
    }

    fn node_of(&self, thread: usize) -> &NodeId {
        &self.nodes[thread % self.nodes.len()]
    }

    fn record(&mut self, context: &GeneratorContext<'_>, thread: usize, body: EventBody) {
        let event = new_event(
            context.time + self.tracker.now(),
            context.threads.process(thread),
            0,
            body,
        );
        self.prober.observe(&HistoryEvent {
            node: Some(self.node_of(thread).clone()),
            ..event
        });
    }
}

impl Generator for ReadBackGenerator {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let proposal = self
            .next_probe(context.time, &Vec::from_iter(context.free()))
            .and_then(|probe| {
                let thread = context.free().find(|thread| {
                    *self.node_of(*thread) == probe.node
                        && probe
                            .process
                            .is_none_or(|process| process == context.threads.process(*thread))
                })?;
                let at = probe.not_before.saturating_sub(self.tracker.now());
                Some(Proposal::new(thread, at.max(context.time), probe.operation))
            });
        match proposal {
            Some(proposal) => Offer::Invoke(proposal),
            None if context.all_free() => Offer::Exhausted,
            None => Offer::Pending,
        }
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, _: &[u32]) {
        if let Some(probe) = self.next_probe(proposal.at, &[proposal.thread]) {
            self.prober
                .begin_probe(&probe, context.threads.process(proposal.thread));
        }
        self.record(
            context,
            proposal.thread,
            EventBody::Invoke(proposal.operation.clone()),
        );
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        _: &[u32],
    ) {
        let body = EventBody::Complete(completion.operation.clone(), completion.outcome.clone());
        self.record(context, completion.thread, body);
    }
}
