//! Locks that have no holder, but cannot be acquired.
//!
//! In a lock service, a client that crashed may hold a lock for ever. But if locks end with the process
//! of a node, the history shows who can still hold one.

use std::collections::BTreeMap;

use tribunal_results::{Anomaly, Call, Nanos, NodeState, Operation, RunRecord, Scalar};

use crate::findings::explain::{describe_ack, end_time, format_seconds, pluralize};
use crate::locks::holds::locks_end_with_nodes;
use crate::run::recovery;

#[derive(Default)]
struct LockUse<'h> {
    /// The permits of each client whose node has not restarted since. A lock has one permit.
    held: BTreeMap<u64, u32>,
    last_grant: Option<&'h Call>,
    /// When the last grant or release ended.
    changed_at: Nanos,
    /// The failed attempts since the last fault for which enough permits were free, each with the
    /// number that would have been in use. A grant that reaches this number removes the attempt.
    failures: Vec<(&'h Call, u32)>,
}

impl LockUse<'_> {
    fn count_held(&self) -> u32 {
        self.held.values().copied().fold(0, u32::saturating_add)
    }
}

/// Each anomaly spans the failed attempts, which may be too few to prove it.
pub(super) fn find_stuck_locks(record: &RunRecord) -> Vec<Anomaly> {
    let history = &record.history;
    if !locks_end_with_nodes(history) {
        return Vec::new();
    }
    let events = history.node_events().iter();
    let starts = events.filter(|(_, event)| event.state == NodeState::Starting);
    let started = BTreeMap::from_iter(starts.map(|(time, event)| (Some(&event.node), *time)));
    let recovered = recovery::last_heal_time(history)
        .flatten()
        .max(recovery::all_ready_time(history));
    let mut locks: BTreeMap<&Scalar, LockUse<'_>> = BTreeMap::new();
    let mut calls = Vec::from_iter(history.calls());
    calls.sort_by_key(|call| end_time(call));
    for call in calls {
        let (key, permits, capacity) = match &call.operation {
            Operation::TryAcquire { lock } => (lock, 1, Some(1)),
            Operation::AcquirePermits { key, permits } => {
                (key, *permits, Some(record.assume.permits))
            }
            Operation::Release { lock, .. } => (lock, 1, None),
            Operation::ReleasePermits { key, permits, .. } => (key, *permits, None),
            _ => continue,
        };
        let lock = locks.entry(key).or_default();
        match capacity {
            Some(capacity) if !call.is_ok() => {
                let needed = lock.count_held().saturating_add(permits);
                if needed <= capacity
                    && call.invoked.time > lock.changed_at.max(recovered.unwrap_or(0))
                {
                    lock.failures.push((call, needed));
                }
                continue;
            }
            Some(capacity) => {
                lock.held
                    .retain(|client, held| *held > 0 && (capacity > 1 || *client == call.process));
                if started
                    .get(&call.node.as_ref())
                    .is_none_or(|start| *start < end_time(call))
                {
                    let held = lock.held.entry(call.process).or_default();
                    *held = held.saturating_add(permits);
                }
                lock.last_grant = Some(call);
            }
            None if call.is_fail() => continue,
            // A release that timed out still reaches its node.
            None => {
                let held = lock.held.entry(call.process).or_default();
                *held = held.saturating_sub(permits);
            }
        }
        lock.changed_at = end_time(call);
        // A concurrent grant or release explains a failure, too.
        let in_use = lock.count_held();
        lock.failures
            .retain(|(failed, needed)| *needed > in_use && end_time(failed) < call.invoked.time);
    }
    locks
        .into_iter()
        .filter_map(|(key, lock)| describe_stuck_lock(key, &lock))
        .collect()
}

fn describe_stuck_lock(key: &Scalar, lock: &LockUse<'_>) -> Option<Anomaly> {
    let (first, last) = (lock.failures.first()?.0, lock.failures.last()?.0);
    let (since, until) = (first.invoked.time, end_time(last));
    let subject = match last.operation {
        Operation::TryAcquire { .. } => {
            format!("lock {key} stayed unavailable, although no running process held it")
        }
        _ => format!("semaphore {key} withheld permits that no running process held"),
    };
    Some(Anomaly {
        name: "unreadable".into(),
        sentence: format!(
            "{subject}: after all faults were healed, {} in {} failed, the last with {}",
            pluralize(lock.failures.len(), "attempt"),
            format_seconds(until.saturating_sub(since)),
            last.outcome.reason()?.code,
        ),
        key: Some(key.clone()),
        calls: Vec::new(),
        facts: vec![match lock.last_grant {
            Some(grant) => format!("The last grant: {}.", describe_ack(grant)),
            None => "It was never granted.".into(),
        }],
        span: (since, until),
    })
}
