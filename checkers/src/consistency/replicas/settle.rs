//! When an object is settled, and what its nodes showed then.
//!
//! An object is settled from `settle_ms` after the latest of: the cure of the last fault that was
//! injected, and the end of the object's last update that did not fail. An update of unknown end
//! is over, for this, when its client gave up; that it may land later all the same is allowed for
//! where final reads are compared. A fault that is never cured, or an update that is still open
//! at the record's end, leaves nothing settled. The final read of a node is the last that was
//! answered by it and invoked when the object was settled.
//!
//! Histories of other tools do not name nodes. There each client stands for a replica, and only its
//! last attempt to read is final: an earlier one may be from before the pause.

use std::collections::BTreeMap;

use tribunal_results::{Call, History, Nanos};

use super::{ReplicaObservation, ReplicatedObject, replica};

/// When all faults were over; 0 if there was none.
///
/// # Errors
/// The first fault that never was.
pub(crate) fn last_heal_time(history: &History) -> Result<Nanos, String> {
    let mut last = 0;
    for span in history.fault_spans() {
        match span.to {
            _ if span.skipped.is_some() => {}
            Some(to) => last = last.max(to),
            None => {
                return Err(format!(
                    "the fault {} of {} was never healed",
                    span.fault,
                    crate::findings::explain::seconds(span.from)
                ));
            }
        }
    }
    Ok(last)
}

/// When a system may lose what it acknowledged: from so many milliseconds before each fault on.
pub(crate) fn lossy_spans(history: &History, may_lose_ms: Option<u64>) -> Vec<(Nanos, Nanos)> {
    let Some(ms) = may_lose_ms else {
        return Vec::new();
    };
    let spans = history.fault_spans().into_iter();
    let spans = spans.filter(|span| span.skipped.is_none());
    let before = ms.saturating_mul(1_000_000);
    spans
        .map(|span| {
            (
                span.from.saturating_sub(before),
                span.to.unwrap_or(Nanos::MAX),
            )
        })
        .collect()
}

/// The time from which the object is settled; `None` if it never is.
pub(crate) fn settled(object: &ReplicatedObject<'_>, cured: Nanos, settle: Nanos) -> Option<Nanos> {
    let mut last = cured;
    for update in object.updates.iter().filter(|update| !update.is_fail()) {
        last = last.max(update.completed?.time);
    }
    Some(last.saturating_add(settle))
}

pub(crate) fn finals<'o, 'a>(
    object: &'o ReplicatedObject<'a>,
    settled: Nanos,
) -> BTreeMap<String, (&'a Call, &'o ReplicaObservation<'a>)> {
    let mut finals = BTreeMap::new();
    let updated = object.updates.iter().filter(|update| !update.is_fail());
    let last = updated
        .filter_map(|update| update.completed.map(|stamp| stamp.index))
        .max();
    for (call, state) in &object.reads {
        let after = last.is_none_or(|last| call.invoked.index > last);
        let may_be_final = call.node.is_some()
            || object.last_reads.get(&call.process) == Some(&call.invoked.index);
        if may_be_final && call.invoked.time >= settled && after {
            finals.insert(replica(call), (*call, state));
        }
    }
    finals
}
