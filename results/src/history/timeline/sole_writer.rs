//! Decides whether only one node accepts writes, from the times between faults.
//!
//! One writer is not enough: the other nodes may forward requests, and only not have been asked since the
//! election. They must have refused writes between two that the writer acknowledged, and with an
//! error that the writer does not give, as it would for a lock that is taken.

use std::collections::{BTreeMap, BTreeSet};

use super::recovery::is_served;
use crate::history::usage::CANCELLED;
use crate::{Nanos, NodeId, Operation, OperationKind, Outcome};

/// How many such refusals it takes, from nodes that no fault has struck.
const REFUSALS_MIN: usize = 2;

#[derive(Clone, Copy, Debug)]
pub(super) struct PendingWrite {
    pub(super) invoked: Nanos,
    takes_lock: bool,
}

impl PendingWrite {
    pub(super) const fn new(invoked: Nanos, operation: &Operation) -> Self {
        use OperationKind::{Acquire, AcquirePermits, TryAcquire};
        Self {
            invoked,
            takes_lock: matches!(operation.kind(), Acquire | AcquirePermits | TryAcquire),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct SoleWriter {
    period: CalmPeriod,
    has_seen_fault: bool,
    has_several_writers: bool,
}

#[derive(Debug, Default)]
struct CalmPeriod {
    /// The latest writer, and when it acknowledged its first write.
    writer: Option<(NodeId, Nanos)>,
    writer_changes: usize,
    /// The errors that it has given since.
    writer_errors: BTreeSet<String>,
    /// For each other node that was sent a write, its refusals since then.
    refusals: BTreeMap<NodeId, Refusals>,
}

#[derive(Debug, Default)]
struct Refusals {
    total: usize,
    /// Those that a write of the writer has followed.
    confirmed: usize,
    errors: BTreeSet<String>,
    /// Whether one of them has refused something other than a lock.
    has_plain_refusal: bool,
}

impl SoleWriter {
    /// Records the end of a write while no fault is active.
    pub(super) fn observe(
        &mut self,
        node: &NodeId,
        PendingWrite {
            invoked,
            takes_lock,
        }: PendingWrite,
        completed: Nanos,
        outcome: &Outcome,
    ) {
        let period = &mut self.period;
        let is_writer = (period.writer.as_ref()).is_some_and(|(writer, _)| writer == node);
        match outcome {
            Outcome::Ok(_) if is_writer => {
                (period.refusals.values_mut())
                    .for_each(|refusals| refusals.confirmed = refusals.total);
            }
            Outcome::Ok(_) => {
                period.writer_changes += usize::from(period.writer.is_some());
                period.writer = Some((node.clone(), completed));
                period.writer_errors.clear();
                period.refusals.remove(node);
                (period.refusals.values_mut()).for_each(|refusals| *refusals = Refusals::default());
            }
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                let is_later = (period.writer.as_ref()).is_some_and(|(_, since)| *since <= invoked);
                let error = format!(
                    "{} {}",
                    reason.code,
                    reason.text.replace(char::is_numeric, "")
                );
                if is_writer {
                    period.writer_errors.extend(is_later.then_some(error));
                    return;
                }
                let refusals = period.refusals.entry(node.clone()).or_default();
                if is_later && !is_served(outcome) && reason.code != CANCELLED {
                    refusals.total += 1;
                    refusals.errors.insert(error);
                    refusals.has_plain_refusal |= !takes_lock;
                }
            }
        }
    }

    /// Ends a period without faults, and returns its writer if it is proven to be the only one.
    pub(super) fn end_period(&mut self, was_struck: impl Fn(&NodeId) -> bool) -> Option<NodeId> {
        let period = std::mem::take(&mut self.period);
        // A failover may be completed only after the heal.
        let changes_max = usize::from(std::mem::replace(&mut self.has_seen_fault, true));
        self.has_several_writers |= period.writer_changes > changes_max;
        let sound = period.refusals.iter().filter(|(node, _)| !was_struck(node));
        let is_proven = !self.has_several_writers
            && period.refusals.values().all(|refusals| {
                // Until the writer has refused a lock, any error may mean that one is taken.
                refusals.confirmed > 0
                    && !refusals.errors.is_subset(&period.writer_errors)
                    && (refusals.has_plain_refusal || !period.writer_errors.is_empty())
            })
            && sound.map(|(_, refusals)| refusals.confirmed).sum::<usize>() >= REFUSALS_MIN;
        period
            .writer
            .map(|(writer, _)| writer)
            .filter(|_| is_proven)
    }
}
