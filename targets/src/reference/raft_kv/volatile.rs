//! The state that a restart loses: the role, the leader's view of its followers, and pending reads.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use tribunal_results::{NodeId, Scalar};

use super::log::LogId;
use crate::node::Nanos;
use crate::reference::replicated::state::SnapshotRow;

#[derive(Debug, Default)]
pub(super) enum RaftRole {
    #[default]
    Follower,
    Candidate(RaftCandidate),
    Leader(RaftLeader),
}

#[derive(Debug)]
pub(super) struct RaftCandidate {
    /// Whether this is the pre-vote, which changes neither terms nor votes.
    pub(super) pre: bool,
    pub(super) votes: BTreeSet<NodeId>,
}

#[derive(Debug)]
pub(super) struct RaftLeader {
    /// The index of the first entry of the leader's own term.
    pub(super) first: u64,
    pub(super) followers: BTreeMap<NodeId, FollowerProgress>,
    /// The number of the latest heartbeat round. Replies from a majority prove that this node was
    /// still the leader when the round began.
    pub(super) round: u64,
    /// The rounds that a majority has not answered yet, and when they began.
    pub(super) open_rounds: VecDeque<(u64, Nanos)>,
    /// The end of the read lease. No other node can be elected before then.
    pub(super) lease_until: Nanos,
    /// Reads that wait for a majority to confirm the leadership.
    pub(super) read_requests: Vec<ReadIndexRequest>,
}

#[derive(Clone, Debug)]
pub(super) struct FollowerProgress {
    /// The index of the next entry to send (`nextIndex`).
    pub(super) next: u64,
    /// The highest index known to be replicated on the follower (`matchIndex`).
    pub(super) matched: u64,
    /// The latest heartbeat round that the follower has answered.
    pub(super) round: u64,
    pub(super) last_contact: Nanos,
    /// The snapshot being sent, and the part that the follower needs next.
    pub(super) part: (LogId, usize),
}

impl RaftLeader {
    pub(super) fn new(peers: &[NodeId], first: u64, now: Nanos) -> Self {
        let follower = FollowerProgress {
            next: first,
            matched: 0,
            round: 0,
            last_contact: now,
            part: Default::default(),
        };
        Self {
            first,
            followers: peers
                .iter()
                .map(|id| (id.clone(), follower.clone()))
                .collect(),
            round: 0,
            open_rounds: VecDeque::new(),
            lease_until: 0,
            read_requests: Vec::new(),
        }
    }
}

#[derive(Debug)]
pub(super) struct ReadIndexRequest {
    pub(super) src: NodeId,
    pub(super) number: u64,
    pub(super) index: u64,
    /// The heartbeat round that a majority must answer before the leader may send the read index.
    pub(super) round: u64,
}

#[derive(Debug)]
pub(super) struct PendingRead {
    pub(super) client: NodeId,
    pub(super) msg_id: Option<u64>,
    pub(super) key: Scalar,
    pub(super) deadline: Nanos,
    /// The read index, once the leader has sent it. The read waits until that entry is applied.
    pub(super) index: Option<u64>,
}

/// Linearizable reads without log entries. The leader returns its commit index once a majority has
/// confirmed that it still leads (read index), or at once while its lease lasts. Any node that has
/// applied the entries up to this index may answer.
#[derive(Debug, Default)]
pub(super) struct PendingReads {
    pub(super) next: u64,
    pub(super) open: BTreeMap<u64, PendingRead>,
}

impl PendingReads {
    /// Sets the next read number from the node's start count, so that read numbers are never reused
    /// after a restart.
    pub(super) const fn init_numbering(&mut self, start_count: u64) {
        self.next = start_count << 40;
    }
}

#[derive(Debug, Default)]
pub(super) struct IncomingSnapshot {
    pub(super) last: LogId,
    pub(super) parts: Vec<Arc<Vec<SnapshotRow>>>,
}
