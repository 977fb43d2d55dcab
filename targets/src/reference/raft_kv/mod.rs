//! Registers on a replicated log (Raft): linearizable, and available while a majority is up.
//!
//! Raft as in Ongaro's dissertation ("Consensus: Bridging Theory and Practice", Stanford 2014):
//!
//! - **Terms and votes** (`election`): time is divided into terms, each with at most one leader. A
//!   node votes once per term, and only for a candidate whose log is at least as up to date as its
//!   own. A node that hears no leader first asks whether it would win (pre-vote), so that a node
//!   that was partitioned does not depose a working leader.
//! - **Log replication** (`leader`, `follower`): only the leader creates entries. A message names
//!   the entry before the new ones, and a follower accepts them only if it has that entry. So two
//!   logs that share an entry are identical up to it (Log Matching). Where they differ, the
//!   leader's log replaces the follower's.
//! - **Commitment**: an entry of the leader's own term is committed once a majority has it,
//!   together with all earlier entries. So a new leader first appends an empty entry.
//! - **Reads** (`leader`) need no entry. The leader notes its commit index, and makes sure that it
//!   still leads: a majority answers a round of messages, or has recently promised not to elect
//!   another node (`reads: lease`). Then any node that has applied the entries up to that index may
//!   answer.
//! - **Clients** may use any node. It numbers their commands, and sends them to the leader until
//!   they are applied. The state remembers the numbers, so a command that is in the log twice is
//!   applied once.
//! - **Snapshots** replace old entries. A follower that needs compacted entries gets the snapshot,
//!   in parts.
//! - **Members** change one at a time (`add_node {node}`, `remove_node {node}` from any client). A
//!   change takes effect as soon as it is in a log, and is appended only after the leader has
//!   committed an entry of its term. Non-members (learners) get all entries and serve clients, but
//!   do not count towards majorities.
//!
//! Terms, votes, entries and snapshots are durable before any message about them is sent. The
//! target tolerates all faults except forged messages and lost disks. Clocks matter only for
//! liveness and for leases, which assume that clock rates differ by at most a tenth.
//!
//! The planted bugs are mistakes that were made in published systems or proofs. Most need several
//! steps in the right order.
//!
//! | module | contents |
//! |---|---|
//! | `log` | the durable state: term, vote, entries, snapshot |
//! | `volatile` | the state that a restart loses: roles, follower progress, pending reads |
//! | `node` | the machine: messages, clients, timers, status |
//! | `election` | pre-vote and RequestVote |
//! | `follower` | AppendEntries and InstallSnapshot at the receiver |
//! | `leader` | replication, commitment, and reads |

mod election;
mod follower;
mod leader;
mod log;
mod node;
mod volatile;

use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_results::NodeId;
use tribunal_results::OperationKind::{Cas, Read, Write};
use tribunal_results::options::{OptionError, OptionsSchema};

use self::node::{RaftNode, ReadConfirmation};
use crate::node::{Machine, NodeOptions, NodeSpec, ReferenceTarget, TopologyShape, configure};
use crate::reference::replicated::member_change_request;
use crate::reference::target::{distinct_nodes, int_in_range, planted_bugs};

/// The `raft-kv` target.
pub static TARGET: ReferenceTarget = ReferenceTarget {
    name: "raft-kv",
    about: "registers on a Raft log, with snapshots, membership changes and read-index reads",
    claims: "linearizable reads, writes and compare-and-sets; available while a majority is up",
    operations: &[Read, Write, Cas],
    survives: super::paxos_kv::TARGET.survives,
    shape: TopologyShape::Mesh,
    bugs: Bug::ALL,
    configure: configure::<Options>,
    change_members: Some(member_change_request),
};

/// The anomalies that any of this target's planted bugs may cause.
const ANOMALIES: &[&str] = &["stale-read", "not-linearizable", "replica-diverged"];

planted_bugs! {
    { workload: "register", anomalies: ANOMALIES }
    /// Figure 8 of Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm" (2014).
    CommitOldTerm {
        name: "commit-old-term",
        about: "a leader commits entries of earlier terms as soon as a majority has them",
        faults: &["kill", "partition"],
    }
    /// Ongaro, "bug in single-server membership changes" (raft-dev, 2015).
    EarlyChange {
        name: "early-change",
        about: "a new leader changes the members before it has committed an entry of its term",
        faults: &["partition", "add-node", "remove-node"],
    }
    /// Section 5.3 of the Raft paper forbids truncating entries that match the leader's, but
    /// several implementations have had this bug.
    LateTruncate {
        name: "late-truncate",
        about: "a delayed AppendEntries truncates newer entries that already matched",
        faults: &["kill", "reordering"],
    }
    ForgetVote {
        name: "forget-vote",
        about: "a node forgets its vote when it restarts, and may vote twice in a term",
        faults: &["kill"],
    }
    /// Violates the rule for read-only queries in section 6.4 of Ongaro's dissertation.
    EarlyRead {
        name: "early-read",
        about: "a new leader answers reads before it has committed an entry of its term",
        faults: &["kill", "partition"],
    }
    LongLease {
        name: "long-lease",
        about: "a leader's read lease is longer than the election timeout",
        faults: &["partition"],
    }
    UnconfirmedRead {
        name: "unconfirmed-read",
        about: "a leader answers reads without confirming that it still leads",
        faults: &["partition"],
    }
    /// Found by Tribunal in PySyncObj 0.3.17.
    SnapshotCommits {
        name: "snapshot-commits",
        about: "receiving a snapshot part commits entries that may not match the leader's log",
        faults: &["pause", "partition"],
    }
    /// Found by Tribunal in PySyncObj 0.3.17.
    DropJournal {
        name: "drop-journal",
        about: "a restart drops all log entries if the log still overlaps the snapshot",
        faults: &["kill"],
    }
    LearnerCounts {
        name: "learner-counts",
        about: "non-members (learners) count towards majorities",
        faults: &["partition"],
    }
    /// The problem of disruptive servers, from section 4.2.3 of Ongaro's dissertation.
    RemovedDisrupts {
        name: "removed-disrupts",
        about: "removed nodes request and win votes while the leader's lease is still valid",
        faults: &["partition"],
    }
    ApplyTwice {
        name: "apply-twice",
        about: "a command that is retried is applied twice",
        faults: &["delay"],
    }
    OldSnapshot {
        name: "old-snapshot",
        about: "a delayed snapshot overwrites a newer log",
        faults: &["kill", "duplication", "reordering"],
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct Options {
    /// The initial members. Defaults to all nodes.
    #[serde(deserialize_with = "distinct_nodes")]
    members: Option<Vec<NodeId>>,
    /// The shortest election timeout, in milliseconds.
    #[serde(deserialize_with = "int_in_range::<10, 60_000, _, _>")]
    election_ms: u64,
    /// The number of entries between snapshots.
    #[serde(deserialize_with = "int_in_range::<2, 1_000_000, _, _>")]
    snapshot_every: u64,
    /// How a leader confirms its leadership before a read.
    reads: ReadConfirmation,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            members: None,
            election_ms: 300,
            snapshot_every: 1_000,
            reads: ReadConfirmation::Index,
        }
    }
}

impl NodeOptions for Options {
    fn has_replica_report(&self) -> bool {
        true
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<Self>())
    }

    fn machine(&self, spec: &NodeSpec) -> Result<Box<dyn Machine>, OptionError> {
        Ok(Box::new(RaftNode::new(spec, self)?))
    }
}
