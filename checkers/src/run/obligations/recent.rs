//! The objects that were used last. After a crash, they are read before a new write can hide a loss.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tribunal_results::history::times::RECONNECT_TIME;
use tribunal_results::{Answer, Nanos, NodeEvent, NodeId, NodeState, Operation, Outcome};

use super::obligation::CompletedCall;
use super::policy::{ProbeOptions, RecoveryPolicy};

const OBJECTS_MAX: usize = 64;

#[derive(Debug)]
struct RecentObject {
    /// The operation that reads the object, and identifies it.
    read: Operation,
    /// Every second object is *cautious*: it shows losses best. The others keep the writes that
    /// overlap or go to a cluster without a quorum, which other bugs need.
    is_cautious: bool,
    outstanding_writes: u32,
    /// Whether a write was acknowledged or indeterminate.
    is_written: bool,
    /// Whether no read was answered since the last kill, and whether one has failed.
    is_unread: bool,
    has_failed_read: bool,
    /// When the last write ended, unless a read has followed.
    unread_write: Option<Nanos>,
}

#[derive(Debug)]
pub(super) struct RecentObjects {
    policy: Arc<RecoveryPolicy>,
    options: ProbeOptions,
    /// The most recently used comes first.
    objects: VecDeque<RecentObject>,
    is_last_cautious: bool,
    /// The nodes that were killed, and are not ready again.
    absent: BTreeMap<NodeId, NodeState>,
    killed_at: Nanos,
    changed_at: Nanos,
    /// Whether all nodes were down. Then all writes wait, because one to another object could sync what
    /// the recovery has left unsynced.
    is_full_restart: bool,
    pub(super) reads_each_write: bool,
}

impl RecentObjects {
    pub(super) const fn new(policy: Arc<RecoveryPolicy>, options: ProbeOptions) -> Self {
        Self {
            policy,
            options,
            objects: VecDeque::new(),
            is_last_cautious: false,
            absent: BTreeMap::new(),
            killed_at: 0,
            changed_at: 0,
            is_full_restart: false,
            reads_each_write: false,
        }
    }

    pub(super) fn reads(&self) -> impl Iterator<Item = &Operation> + Clone {
        self.objects.iter().map(|object| &object.read)
    }

    /// The reads of the objects whose content an operation replaces.
    fn reads_before(&self, operation: &Operation) -> impl Iterator<Item = Operation> + use<> {
        let written = self
            .policy
            .objects_written_by(operation, &Outcome::Ok(Answer::Done));
        let replaced = written
            .into_iter()
            .filter(|(_, object)| object.as_ref().is_none_or(|object| object.is_register()));
        replaced.map(|(read, _)| read)
    }

    fn remove(&mut self, read: &Operation) -> Option<RecentObject> {
        let index = self.reads().position(|known| known == read)?;
        self.objects.remove(index)
    }

    fn remove_or_create(&mut self, read: Operation) -> RecentObject {
        let known = self.remove(&read);
        self.is_last_cautious ^= known.is_none();
        self.objects.truncate(OBJECTS_MAX - 1);
        known.unwrap_or(RecentObject {
            read,
            is_cautious: self.is_last_cautious,
            outstanding_writes: 0,
            is_written: false,
            is_unread: false,
            has_failed_read: false,
            unread_write: None,
        })
    }

    pub(super) fn begin_call(&mut self, operation: &Operation) {
        for read in self.reads_before(operation) {
            let mut object = self.remove_or_create(read);
            object.outstanding_writes += 1;
            self.objects.push_front(object);
        }
    }

    pub(super) fn end_call(&mut self, call: &CompletedCall<'_>) {
        for (read, _) in self.policy.objects_written_by(call.operation, call.outcome) {
            let mut object = self.remove_or_create(read);
            object.outstanding_writes = object.outstanding_writes.saturating_sub(1);
            if !matches!(call.outcome, Outcome::Fail(_)) {
                (object.is_written, object.unread_write) = (true, Some(call.completed));
            }
            // The failed writes of an outage must not displace the objects that matter.
            if object.is_written || object.outstanding_writes > 0 {
                self.objects.push_front(object);
            }
        }
        if call.invoked > self.killed_at
            && !call.is_given_up()
            && let Some(mut object) = self.remove(call.operation)
        {
            object.unread_write.take_if(|end| *end <= call.invoked);
            if call
                .outcome
                .reason()
                .is_none_or(|reason| reason.refusal_answer().is_some())
            {
                object.is_unread = false;
            } else {
                object.has_failed_read = true;
                // One unreadable object must not keep the others from being written.
                self.is_full_restart &=
                    !self.absent.is_empty() || call.invoked < self.changed_at + RECONNECT_TIME;
            }
            // What a client has seen must survive the next crash, too.
            self.objects.push_front(object);
        }
    }

    pub(super) fn observe_node(&mut self, time: Nanos, event: &NodeEvent) {
        let is_kill = event.state == NodeState::Killed;
        if self.absent.remove(&event.node).is_none() && !is_kill {
            return;
        }
        self.changed_at = time;
        if is_kill || event.state == NodeState::Starting {
            self.absent.insert(event.node.clone(), event.state);
        }
        if is_kill {
            (self.killed_at, self.is_full_restart) =
                (time, self.absent.len() >= self.options.node_count);
            for object in &mut self.objects {
                (object.is_unread, object.has_failed_read) = (true, false);
            }
        }
    }

    /// When writes go on in any case. A system may need one to recover, and must be able to do so in time.
    pub(super) fn deadline(&self) -> Nanos {
        self.changed_at.saturating_add(self.policy.limit / 2)
    }

    /// The read to invoke instead of this operation, if it comes too early. `is_probing` says whether
    /// the probes after a crash are unfinished.
    pub(super) fn find_replacement(
        &self,
        operation: &Operation,
        is_probing: bool,
        now: Nanos,
    ) -> Option<Operation> {
        let is_degraded = self.absent.len() < self.options.node_count
            && self
                .absent
                .values()
                .any(|state| *state == NodeState::Killed);
        let is_single = !matches!(operation, Operation::Txn { .. });
        let (is_separated, is_checked) = (
            is_single && self.options.separates_writes,
            is_single && self.reads_each_write,
        );
        let is_protected = |object: &RecentObject| {
            let is_exposed = is_degraded && !object.is_cautious && object.has_failed_read;
            (object.is_unread && now < self.deadline() && !is_exposed)
                || (is_separated && object.is_cautious && object.outstanding_writes > 0)
                || (is_checked && (object.outstanding_writes > 0 || object.unread_write.is_some()))
        };
        self.reads_before(operation).find(|read| {
            (self.is_full_restart && is_probing && now < self.deadline())
                || self
                    .objects
                    .iter()
                    .any(|object| object.read == *read && is_protected(object))
        })
    }

    /// Whether an operation that cannot be replaced waits for the probes after a crash. All others wait
    /// behind it, so that is brief while any node could serve them.
    pub(super) fn delays(&self, operation: &Operation, now: Nanos) -> bool {
        (self.is_full_restart || now < self.changed_at + RECONNECT_TIME)
            && now < self.deadline()
            && self.reads_before(operation).next().is_some()
    }
}
