//! Tracks whether a fault or a failover is in progress.

use std::collections::BTreeSet;

use tribunal_results::history::fault_type::FaultReach;
use tribunal_results::{EventBody, FaultPhase, HistoryEvent, Nanos};

/// When faults or leaders last changed.
#[derive(Debug, Default)]
pub(super) struct Turmoil {
    active_faults: BTreeSet<u64>,
    changed_at: Option<Nanos>,
}

impl Turmoil {
    pub(super) fn observe(&mut self, event: &HistoryEvent) {
        match &event.body {
            // Such a fault waits for the workload's own clients to take over a lock.
            EventBody::Fault(fault) if fault.fault_type().reach() == FaultReach::Holders => return,
            EventBody::Fault(fault) if fault.skipped.is_some() => return,
            EventBody::Fault(fault) if fault.phase == FaultPhase::Injected => {
                self.active_faults.insert(fault.id);
            }
            EventBody::Fault(fault)
                if fault.phase == FaultPhase::Healed && self.active_faults.remove(&fault.id) => {}
            EventBody::Leader(_) if self.changed_at.is_some() => {}
            _ => return,
        }
        self.changed_at = Some(event.time);
    }

    /// The last change, if a fault is active, or that change is no older than `grace`.
    pub(super) fn since(&self, now: Nanos, grace: Nanos) -> Option<Nanos> {
        let is_current = |time: &Nanos| !self.active_faults.is_empty() || now < time + grace;
        self.changed_at.filter(is_current)
    }
}
