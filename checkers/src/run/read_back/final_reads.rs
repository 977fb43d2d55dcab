//! Collects the final reads of each object: those that came after all faults and all writes.

use std::collections::BTreeMap;

use tribunal_results::{Call, History, Nanos, NodeState, RunRecord, Verdict};

use super::ledger::{ReadAttempt, ReadBackGoal, WriteLedger, WrittenObject};
use crate::findings::explain;
use crate::run::recovery;

/// A final read, with its result for one object.
pub(crate) type FinalRead<'h> = (&'h Call, ReadAttempt);

/// The final reads of every object with an acknowledged write.
pub(crate) struct FinalReads<'h> {
    history: &'h History,
    ledger: WriteLedger,
    /// For each object, its reads in order of completion.
    reads: Vec<Vec<FinalRead<'h>>>,
}

impl<'h> FinalReads<'h> {
    /// Collects the final reads. Returns `None` if a fault was never healed or a node never came
    /// back. The system then need not respond, and the checker `recovery` reports the problem.
    pub(crate) fn from_history(history: &'h History, goal: ReadBackGoal) -> Option<Self> {
        let healed = recovery::last_heal_time(history)?.unwrap_or(0);
        let mut states = history.node_events().iter().map(|(_, event)| event.state);
        if states.any(|state| matches!(state, NodeState::Died | NodeState::Unresponsive)) {
            return None;
        }
        let recovered = recovery::all_ready_time(history).unwrap_or(0);
        let mut calls: Vec<&Call> = history.calls().iter().filter(|c| c.is_recorded()).collect();
        // The ledger expects operations in order of completion.
        calls.sort_by_key(|call| call.completed.map_or(u64::MAX, |stamp| stamp.index));

        let mut ledger = WriteLedger::new(goal);
        let mut last_write = 0;
        for call in &calls {
            if ledger.record(call.event(), call.process, &call.operation, &call.outcome) {
                last_write = last_write.max(call.invoked.index);
            }
        }
        let mut reads: Vec<Vec<FinalRead<'h>>> = vec![Vec::new(); ledger.objects().len()];
        let is_final = |call: &&Call| {
            call.invoked.time >= healed && call.completed.is_some_and(|at| at.index > last_write)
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
        // Reads may fail or lag until all nodes are ready. But a service may restart by its own
        // policy after the final reads; the last answer before that then stands for them.
        for reads in &mut reads {
            let last_answer = reads
                .iter()
                .rfind(|read| read.1 != ReadAttempt::Failed)
                .copied();
            reads.retain(|(call, _)| call.invoked.time >= recovered);
            if reads.is_empty() {
                reads.extend(last_answer);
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

    /// Describes an acknowledged write by its client, operation, time and node, for example `p1's
    /// write k7 = 5 was acknowledged at 11.980 s (n1)`.
    pub(crate) fn describe_write(&self, write: u64) -> String {
        let call = self.history.call_at(write);
        call.map(explain::describe_ack).unwrap_or_default()
    }
}

/// The verdict if the record has no final reads to judge.
pub(crate) fn no_final_reads_verdict(checker: &str, record: &RunRecord) -> Verdict {
    match record.recovery {
        Some(_) => Verdict::valid(checker, "nothing to check: see the checker `recovery`"),
        None => Verdict::unknown(
            checker,
            "vacuous",
            "this check needs a recovery time limit, which is unknown if only a history is given",
        ),
    }
}

pub(crate) fn group_by_node<'h>(reads: &[FinalRead<'h>]) -> BTreeMap<&'h str, Vec<FinalRead<'h>>> {
    let mut nodes: BTreeMap<&str, Vec<FinalRead<'h>>> = BTreeMap::new();
    for read in reads {
        let node = read.0.node.as_deref().unwrap_or_default();
        nodes.entry(node).or_default().push(*read);
    }
    nodes
}

/// Whether the time from `from` to `to` reaches the time limit for recovery. Periods in which the
/// machine that ran the test was stalled are not counted.
pub(crate) fn exceeds_recovery_limit(record: &RunRecord, (from, to): (Nanos, Nanos)) -> bool {
    let waited = to.saturating_sub(from);
    let waited = waited.saturating_sub(record.history.stood_still(from, to));
    record.recovery.is_some_and(|limit| waited >= limit)
}
