//! A store partitioned by hash, with transactions across nodes: two-phase commit over strict
//! two-phase locking.
//!
//! After Gray, *Notes on Data Base Operating Systems* (1978), with presumed abort after Mohan,
//! Lindsay and Obermarck, *Transaction Management in the R\* Distributed Database Management
//! System* (TODS 1986). The client's node is the coordinator. Each step concerns a single key, so
//! one message contains the steps of a participant and the request for its vote:
//!
//! | message | from, to | fields | meaning |
//! |---|---|---|---|
//! | `prepare` | coordinator, participant | `txn`, `steps` | lock these keys, and vote on these steps |
//! | `prepared` | back | `txn`, `seen` | a durable vote to commit, with the value that each step observed |
//! | `refused` | back | `txn`, `code`, `text` | a key is locked, or a condition does not hold |
//! | `commit`, `abort` | coordinator, participant | `txn` | the decision |
//! | `committed` | back | `txn` | the decision is durable: the coordinator may forget the transaction |
//! | `inquire` | participant, coordinator | `txn` | asks for the decision on a prepared transaction |
//!
//! A transaction has committed once the coordinator's commit record is durable; its client then
//! gets the reply. Aborts are not logged: if a participant inquires about an unknown transaction,
//! the answer is that it aborted. Locks are held from the vote to the decision, even across a
//! crash. So transactions are strictly serializable, and take effect at the last vote. No
//! transaction waits for a lock: it aborts if a key is locked (error 30), so there are no deadlocks.
//!
//! Messages may be lost, duplicated and reordered: each is repeated until it is answered, and a
//! participant that has executed a transaction refuses to prepare it again.
//!
//! It blocks, as two-phase commit must: a prepared participant keeps its locks while the
//! coordinator is down. Simplifications: a transaction has all its steps from the beginning,
//! read-only transactions are recorded, too, and there is one copy of each key.
//!
//! | module | contents |
//! |---|---|
//! | `participant` | keys, locks and prepared transactions |
//! | `machine` | the node, and the transactions that it coordinates |

mod machine;
mod participant;

use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_results::Assumptions;
use tribunal_results::options::{OptionError, OptionsSchema};

use self::machine::TwoPhaseNode;
use crate::node::{Machine, NodeOptions, NodeSpec, ReferenceTarget, TopologyShape, configure};
use crate::reference::target::{CRASHES_AND_LOST_MESSAGES, UNLIMITED, int_in_range, planted_bugs};
use crate::reference::transaction::{ACCOUNTS_MAX, Bank, OPERATIONS};

/// The `twophase-kv` target.
pub static TARGET: ReferenceTarget = ReferenceTarget {
    name: "twophase-kv",
    about: "partitioned store with two-phase commit over strict two-phase locking",
    claims: "strictly serializable transactions; blocks while a coordinator is down",
    operations: &OPERATIONS,
    survives: CRASHES_AND_LOST_MESSAGES,
    shape: TopologyShape::Mesh,
    bugs: Bug::ALL,
    configure: configure::<Options>,
    change_members: None,
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct Options {
    /// The number of accounts, for the workload `bank`.
    #[serde(deserialize_with = "int_in_range::<1, ACCOUNTS_MAX, _, _>")]
    accounts: i64,
    /// The initial balance of each account.
    #[serde(deserialize_with = "int_in_range::<0, UNLIMITED, _, _>")]
    balance: i64,
}

impl Default for Options {
    fn default() -> Self {
        let Bank { accounts, balance } = Bank::default();
        Self { accounts, balance }
    }
}

impl Options {
    const fn bank(&self) -> Bank {
        Bank {
            accounts: self.accounts,
            balance: self.balance,
        }
    }
}

planted_bugs! {
    { workload: "bank", anomalies: &["wrong-total"] }
    CommitBeforeVotes {
        name: "commit-before-votes",
        about: "a coordinator commits without waiting for the votes of write-only participants",
    }
    NoWal {
        name: "no-wal",
        about: "nothing is logged, so a crash undoes votes and commits",
        faults: &["kill"],
    }
    DirtyRead {
        name: "dirty-read",
        about: "reads ignore locks and see prepared, uncommitted writes",
        workload: "list-append",
        anomalies: &["G1a", "G1c", "G-single", "G-single-realtime", "G1c-realtime"],
    }
    PartialCommit {
        name: "partial-commit",
        about: "only the first participant learns of a commit; the others assume an abort",
    }
}

impl NodeOptions for Options {
    fn assume(&self, assume: &mut Assumptions) {
        self.bank().assume(assume);
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<Self>())
    }

    fn machine(&self, spec: &NodeSpec) -> Result<Box<dyn Machine>, OptionError> {
        let (id, nodes) = (spec.id.clone(), spec.nodes.clone());
        let node = TwoPhaseNode::new(id, nodes, self.bank(), Bug::from_spec(spec));
        Ok(Box::new(node))
    }
}
