//! The faults of the link between clients and a server that has no peers.

use tribunal_nemesis::faults::network::{CLIENTS, Direction};
use tribunal_nemesis::profile::{FaultClass, FaultScope};
use tribunal_nemesis::schedule::{FaultPlan, FaultSetting, Victims};
use tribunal_results::NodeId;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::holds::HeldUntil;

use crate::suite::plan::Plan;

pub(super) struct ClientLink {
    server: NodeId,
    has_adapter: bool,
    /// Whether the workload takes locks that need not outlast a connection.
    has_fragile_locks: bool,
    is_strict: bool,
}

impl Plan {
    /// Removes the outages of this link that `auto` has added for a lock with a lease.
    pub(in crate::suite) fn spare_client_link(&mut self) {
        self.nemesis.faults.retain(|entry| {
            let is_outage = tribunal_nemesis::find(&entry.fault)
                .is_some_and(|it| it.profile().class == FaultClass::Outage);
            !(is_outage && entry.is_on_client_link())
        });
    }
}

impl ClientLink {
    /// `None` unless an adapter or HTTP requests access a single server.
    pub(super) fn find(plan: &Plan, servers: &[NodeId], is_strict: bool) -> Option<Self> {
        let ([server], client) = (servers, plan.shape().client) else {
            return None;
        };
        let has_adapter = client.has_adapter;
        (has_adapter || client.http.is_some()).then(|| Self {
            server: server.clone(),
            has_adapter,
            has_fragile_locks: plan.takes_locks() && plan.held_until() != HeldUntil::Lease,
            is_strict,
        })
    }

    /// Aims a fault of links at this one, or fails with the reason to leave it out. Other faults stay
    /// as they are.
    pub(super) fn aim(
        &self,
        entry: &mut FaultPlan,
        is_excluded: impl Fn(FaultType) -> bool,
    ) -> Result<(), &'static str> {
        let profile = tribunal_nemesis::find(&entry.fault).map(|fault| fault.profile());
        let Some(profile) =
            profile.filter(|it| matches!(it.scope, FaultScope::Links | FaultScope::Cut))
        else {
            return Ok(());
        };
        let (fault, is_outage) = (entry.fault_type(), profile.class == FaultClass::Outage);
        // A stall also splits the requests that the server reads, and loses no byte.
        if !self.has_adapter && fault != FaultType::Stall {
            return Err("it would mainly test Tribunal's own HTTP client");
        }
        if fault == FaultType::SlowClose {
            return Err("a client may be unable to tell a reply that it cuts from a whole one");
        }
        if is_outage && self.has_fragile_locks {
            return Err("a lock may rightly end with its client's connection");
        }
        if is_excluded(FaultType::HoldRequest) || (is_outage && is_excluded(FaultType::LoseReply)) {
            return Err("`except` names a fault with the same effect on clients");
        }
        if self.is_strict {
            return Err("the suite forbids gaps that it may leave on the link to clients");
        }
        *entry = entry.aimed_at(&Victims::Between(self.server.to_string(), CLIENTS.into()));
        if fault == FaultType::Stall {
            entry.set_default(FaultSetting::Direction(Direction::Both));
        }
        Ok(())
    }
}
