//! Slots, ballots, and the messages between replicas.

use serde::{Deserialize, Serialize};
use tribunal_results::NodeId;

use crate::node::wire::MessageBody;
use crate::reference::replicated::command::{CommandBatch, ReplicatedCommand};
use crate::reference::replicated::state::SnapshotRow;

/// A position in the log, starting at 0.
pub(super) type Slot = u64;

/// A ballot number: a round, and the proposer as a tie-breaker. The default is lower than all real
/// ballots.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Ballot(pub(super) u64, pub(super) NodeId);

impl Ballot {
    pub(super) const fn proposer(&self) -> &NodeId {
        &self.1
    }
}

/// An acceptor's vote: the slot, the ballot and the value.
pub(super) type AcceptedValue = (Slot, Ballot, CommandBatch);

/// A message between replicas. Its `type` on the wire is the variant's name in snake case.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum PaxosMessage {
    /// Phase 1a: the sender wants to lead all slots from `from` on.
    Prepare { ballot: Ballot, from: Slot },
    /// Phase 1b: the sender will accept no lower ballots. It has accepted these values so far.
    Promise {
        ballot: Ballot,
        votes: Vec<AcceptedValue>,
    },
    /// Phase 2a: the receiver should accept this value. All slots below `chosen` are chosen.
    Accept {
        ballot: Ballot,
        slot: Slot,
        batch: CommandBatch,
        chosen: Slot,
    },
    /// Phase 2b: the sender has accepted this ballot's value for the slot.
    Accepted { ballot: Ballot, slot: Slot },
    /// The values that the leader of `ballot` proposed for the slots below `chosen` are chosen.
    Chosen { ballot: Ballot, chosen: Slot },
    /// The leader's heartbeat. It announces chosen slots like `Chosen`, but expects a reply.
    /// `followed` says whether a majority follows the leader.
    Heartbeat {
        ballot: Ballot,
        chosen: Slot,
        followed: bool,
    },
    /// The sender follows this ballot's leader.
    HeartbeatOk { ballot: Ballot },
    /// Rejects a message with a stale ballot: the sender has already promised the higher `ballot`.
    Reject { ballot: Ballot },
    /// The receiver is behind: all slots below `chosen` are chosen, and the sender has them.
    Behind { chosen: Slot },
    /// Requests the values of the chosen slots, starting at slot `from`.
    Learn { from: Slot },
    /// The chosen values of consecutive slots, starting at slot `from`.
    Learned {
        from: Slot,
        batches: Vec<CommandBatch>,
    },
    /// Requests part number `part` of the snapshot taken at `slot`. If the receiver does not have
    /// that snapshot, it answers as for `Learn { from }`.
    Fetch { slot: Slot, part: usize, from: Slot },
    /// One part of the snapshot that covers all slots below `slot`.
    Snapshot {
        slot: Slot,
        part: usize,
        last: bool,
        rows: Vec<SnapshotRow>,
    },
    /// Commands for the leader to propose.
    Propose { commands: Vec<ReplicatedCommand> },
}

impl PaxosMessage {
    pub(super) fn into_body(self) -> MessageBody {
        MessageBody::from_typed(self)
    }
}
