//! The reads of a history that came after all faults and writes, by object.

use std::collections::BTreeMap;

use tribunal_results::{Call, History, Nanos, NodeState, RunRecord, Verdict};

use super::ledger::{ReadAttempt, ReadBackGoal, WriteLedger, WrittenObject};
use crate::findings::explain;
use crate::run::recovery;

/// A final read, and what it showed of one object.
pub(crate) type FinalRead<'h> = (&'h Call, ReadAttempt);

/// The final reads of every object with an acknowledged write.
pub(crate) struct FinalReads<'h> {
    history: &'h History,
    ledger: WriteLedger,
    /// By the index of the object, in the order of completion.
    reads: Vec<Vec<FinalRead<'h>>>,
}

impl<'h> FinalReads<'h> {
    /// `None` if a fault was never healed or a node never came back: the system then owes no answer,
    /// and the checker `recovery` reports it.
    pub(crate) fn of(history: &'h History, goal: ReadBackGoal) -> Option<Self> {
        recovery::healed(history)?;
        let mut states = history.node_events().iter().map(|(_, event)| event.state);
        if states.any(|state| matches!(state, NodeState::Died | NodeState::Unresponsive)) {
            return None;
        }
        let recovered = recovery::whole(history).unwrap_or(0);
        let mut calls: Vec<&Call> = history.calls().iter().filter(|c| c.is_recorded()).collect();
        calls.sort_by_key(|call| call.completed.map_or(u64::MAX, |stamp| stamp.index));

        let mut ledger = WriteLedger::new(goal);
        let mut last_write = 0;
        for call in &calls {
            if ledger.record(call.event(), call.process, &call.operation, &call.outcome) {
                last_write = last_write.max(call.invoked.index);
            }
        }
        let mut reads = vec![Vec::new(); ledger.objects().len()];
        let is_final = |call: &&Call| {
            call.invoked.time >= recovered && call.completed.is_some_and(|at| at.index > last_write)
        };
        for call in calls.into_iter().filter(is_final) {
            for (index, attempt) in ledger.assess(&call.operation, &call.outcome) {
                // A read that overlaps the object's last write need not show it.
                let is_concurrent = |object: &WrittenObject| {
                    let write = history.call_at(object.last_write());
                    let acknowledged = write.and_then(|write| write.completed);
                    !object.is_lock()
                        && acknowledged.is_some_and(|at| call.invoked.index < at.index)
                };
                if !ledger.objects().get(index).is_some_and(is_concurrent)
                    && let Some(reads) = reads.get_mut(index)
                {
                    reads.push((call, attempt));
                }
            }
        }
        Some(Self {
            history,
            ledger,
            reads,
        })
    }

    pub(crate) fn objects(&self) -> impl Iterator<Item = (&WrittenObject, &[FinalRead<'h>])> {
        let reads = self.reads.iter().map(Vec::as_slice);
        self.ledger.objects().iter().zip(reads)
    }

    /// `p1's write k7 = 5 was acknowledged at 11.980 s (n1)`.
    pub(crate) fn describe_write(&self, write: u64) -> String {
        let call = self.history.call_at(write);
        call.map(explain::acknowledged).unwrap_or_default()
    }
}

/// The verdict if the record has no final reads to judge.
pub(crate) fn without_final_reads(checker: &str, record: &RunRecord) -> Verdict {
    match record.recovery {
        Some(_) => Verdict::valid(checker, "nothing to check: see the checker `recovery`"),
        None => Verdict::unknown(
            checker,
            "vacuous",
            "only a run has a time limit for recovery",
        ),
    }
}

pub(crate) fn by_node<'h>(reads: &[FinalRead<'h>]) -> BTreeMap<&'h str, Vec<FinalRead<'h>>> {
    let mut nodes: BTreeMap<&str, Vec<FinalRead<'h>>> = BTreeMap::new();
    for read in reads {
        let node = read.0.node.as_deref().unwrap_or_default();
        nodes.entry(node).or_default().push(*read);
    }
    nodes
}

/// Whether the time limit for recovery passed within a span, not counting stalls of this machine.
pub(crate) fn exceeds_limit(record: &RunRecord, (from, to): (Nanos, Nanos)) -> bool {
    let waited = to.saturating_sub(from);
    let waited = waited.saturating_sub(record.history.stood_still(from, to));
    record.recovery.is_some_and(|limit| waited >= limit)
}
