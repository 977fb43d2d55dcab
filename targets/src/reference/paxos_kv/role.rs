//! The volatile state of a candidate and of a leader. A restarted replica is a follower.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::NodeId;

use super::message::{AcceptedValue, Ballot, Slot};
use crate::node::Nanos;

#[derive(Debug, Default)]
pub(super) enum PaxosRole {
    #[default]
    Follower,
    Candidate(PaxosCandidate),
    Leader(PaxosLeader),
}

impl PaxosRole {
    pub(super) const fn ballot(&self) -> Option<&Ballot> {
        match self {
            Self::Follower => None,
            Self::Candidate(candidate) => Some(&candidate.ballot),
            Self::Leader(leader) => Some(&leader.ballot),
        }
    }
}

/// A candidate in phase 1. `promises` holds the votes that each acceptor reported.
#[derive(Debug)]
pub(super) struct PaxosCandidate {
    pub(super) ballot: Ballot,
    pub(super) promises: BTreeMap<NodeId, Vec<AcceptedValue>>,
}

#[derive(Debug)]
pub(super) struct PaxosLeader {
    pub(super) ballot: Ballot,
    /// The next slot to propose in.
    pub(super) next: Slot,
    /// Proposed slots that are not chosen yet.
    pub(super) proposals: BTreeMap<Slot, OpenProposal>,
    /// When each acceptor last answered.
    pub(super) last_contact: BTreeMap<NodeId, Nanos>,
}

/// A proposal that is not chosen yet: the nodes that have accepted it, and when it was last sent.
#[derive(Debug)]
pub(super) struct OpenProposal {
    pub(super) accepted: BTreeSet<NodeId>,
    pub(super) sent_at: Nanos,
}
