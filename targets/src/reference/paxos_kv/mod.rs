//! Registers on a replicated log (Multi-Paxos): linearizable, and available while a majority is up.
//!
//! Multi-Paxos, after Lamport ("Paxos Made Simple", 2001; "The Part-Time Parliament", TOCS 1998)
//! and van Renesse and Altinbuken ("Paxos Made Moderately Complex", ACM Computing Surveys 2015).
//! Each slot of the log is one instance of the synod protocol. A candidate runs phase 1 once for
//! all slots that it does not know to be chosen (`prepare`, `promise`). Once it leads, it proposes
//! again the values that the promises reported, fills gaps with no-ops, and then runs only phase 2,
//! for several slots at once (`accept`, `accepted`). A slot contains a batch of commands.
//!
//! - **Reads** go through the log like writes: there are no leases, and clocks matter for
//!   liveness only.
//! - **Leaders** send heartbeats. A follower that gets none for some time, which differs from node
//!   to node, becomes a candidate. A leader without answers from a majority resigns. A candidate
//!   keeps its ballot until it sees a higher one.
//! - **Clients** may use any node. It numbers their commands, and sends them to the leader until
//!   they are chosen. It answers when it has applied them to its own copy of the state. The state
//!   remembers the numbers, so a command in several slots is applied only once. Without a leader
//!   that a majority follows, requests are refused.
//! - **Catching up**: a node that learns that it lacks chosen slots requests them (`learn`). It
//!   gets the slots (`learned`) or, if they were compacted, a snapshot in parts (`fetch`,
//!   `snapshot`). A candidate that lacks slots gets `behind` instead of a promise, and catches up
//!   first; a leader that gets `behind` resigns. So a leader announces a slot as chosen only if its
//!   own ballot chose it.
//! - **Members** change by a command, one at a time (`add_node {node}`, `remove_node {node}` from
//!   any client). A leader proposes nothing beyond such a command until it is chosen, and then runs
//!   phase 1 again with the new members. So in both phases, each slot is decided by the membership
//!   that results from all earlier slots. Non-members also learn chosen slots and serve clients.
//!
//! Promises, accepted values (with the first slot not known to be chosen), learned values and
//! snapshots are durable before any message about them is sent. After a restart, a node relearns
//! the slots that were chosen after its last acceptance.
//!
//! The target tolerates all faults except forged messages and lost disks: messages may be lost,
//! duplicated and reordered, and nodes may crash and pause at any time. It makes progress while a
//! majority of the members is connected and messages are faster than the election timeouts. No
//! deterministic algorithm can guarantee progress without such a timing assumption (Fischer, Lynch
//! and Paterson, 1985), as `harness/src/explore/adversary.rs` demonstrates.
//!
//! The commands and the state machine are shared with [`raft_kv`](super::raft_kv).
//!
//! Simplifications: a command fits into one slot, the whole state fits into memory, and after a
//! leader is removed, the others wait for the election timeout.
//!
//! | module | contents |
//! |---|---|
//! | `message` | slots, ballots, and the messages between replicas |
//! | `log` | the durable state: promise, votes, chosen slots, snapshot |
//! | `role` | the volatile state of a candidate and a leader |
//! | `replica` | the machine: dispatch, clients, timers, status |
//! | `acceptor` | phases 1b and 2b, following a leader, and catching up |
//! | `leader` | phases 1a and 2a |

mod acceptor;
mod leader;
mod log;
mod message;
mod replica;
mod role;

use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_results::NodeId;
use tribunal_results::OperationKind::{Cas, Read, Write};
use tribunal_results::options::{OptionError, OptionsSchema};

use self::replica::PaxosReplica;
use crate::node::{Machine, NodeOptions, NodeSpec, ReferenceTarget, TopologyShape, configure};
use crate::reference::replicated::member_change_request;
use crate::reference::target::{
    CRASHES_AND_LOST_MESSAGES, DISK_FAULTS, MEMBER_CHANGES, distinct_nodes, faults, int_in_range,
    planted_bugs,
};

/// The `paxos-kv` target.
pub static TARGET: ReferenceTarget = ReferenceTarget {
    name: "paxos-kv",
    about: "registers on a Multi-Paxos log, with a leader, snapshots and membership changes",
    claims: "linearizable reads, writes and compare-and-sets; available while a majority is up",
    operations: &[Read, Write, Cas],
    survives: faults!(
        CRASHES_AND_LOST_MESSAGES,
        &["terminate", "kill-starting", "tear"],
        MEMBER_CHANGES,
        DISK_FAULTS
    ),
    shape: TopologyShape::Mesh,
    bugs: Bug::ALL,
    configure: configure::<Options>,
    change_members: Some(member_change_request),
};

planted_bugs! {
    { workload: "register", anomalies: &["stale-read", "not-linearizable", "replica-diverged"] }
    StaleRead {
        name: "stale-read",
        about: "a leader answers reads from its own state, without checking that it still leads",
        faults: &["partition"],
    }
    ForgetPromise {
        name: "forget-promise",
        about: "an acceptor forgets its promises and accepted values when it restarts",
        faults: &["kill"],
    }
    MinorityCommit {
        name: "minority-commit",
        about: "a slot counts as chosen with one acceptor fewer than a majority",
        faults: &["partition"],
    }
    LeaseClock {
        name: "lease-clock",
        about: "a leader's read lease is longer than the election timeout",
        faults: &["partition"],
    }
    ApplyTwice {
        name: "apply-twice",
        about: "a command that is proposed twice is applied twice",
        faults: &["delay"],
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
    /// The number of slots between snapshots.
    #[serde(deserialize_with = "int_in_range::<1, 1_000_000, _, _>")]
    snapshot_every: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            members: None,
            election_ms: 300,
            snapshot_every: 1_000,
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
        Ok(Box::new(PaxosReplica::new(spec, self)?))
    }
}
