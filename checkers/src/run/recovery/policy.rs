//! What a suite demands of a system after each fault.

use std::collections::BTreeMap;

use tribunal_results::{Nanos, NodeId};

/// The time limits and demands by which recovery is judged.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RecoveryPolicy {
    /// How long an operation may keep failing while there is no fault.
    pub limit: Nanos,
    /// Whether every kind of operation must work again after every fault. Otherwise one answer after
    /// the last fault is enough.
    pub demands_progress: bool,
    /// Whether calls are awaited beyond their timeout, to see if they ever return.
    pub demands_returns: bool,
    /// How long background work may stall; `None` if the workload has none.
    pub catch_up: Option<Nanos>,
    /// The timeout of an operation. A call that took longer spent the rest on starting its client.
    pub timeout: Nanos,
    /// Whether the run ends with a read-back, whose failures another checker judges.
    pub has_read_back: bool,
    /// The nodes that clients can use.
    pub nodes: Vec<NodeId>,
    /// The custom operations that go to other nodes than these.
    pub routes: BTreeMap<String, Vec<NodeId>>,
}

impl RecoveryPolicy {
    /// The policy for a run of which only the time limit is known.
    pub const fn new(limit: Nanos) -> Self {
        Self {
            limit,
            demands_progress: true,
            demands_returns: false,
            catch_up: None,
            timeout: Nanos::MAX,
            has_read_back: true,
            nodes: Vec::new(),
            routes: BTreeMap::new(),
        }
    }
}
