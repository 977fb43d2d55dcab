//! A replicated multi-version database with a configurable isolation level (option `level`). The
//! first node, the primary, certifies transactions.
//!
//! Multi-version concurrency control with optimistic certification: Kung and Robinson, *On
//! Optimistic Methods for Concurrency Control* (TODS 1981), over replicas as in Elnikety,
//! Zwaenepoel and Pedone, *Database Replication Using Generalized Snapshot Isolation* (SRDS 2005).
//! A transaction runs at its client's node, step by step; each step takes `step_ms`. Its writes are
//! private until the primary commits them as a new version, which it sends to every node. The
//! levels differ only in what a read sees and in what the primary checks:
//!
//! | level | reads see | the primary checks that no other transaction changed |
//! |---|---|---|
//! | `strict-serializable` | the version at the beginning | what was read or written; also for read-only transactions |
//! | `serializable` | the version at the beginning | what was read or written |
//! | `snapshot-isolation` | the version at the beginning | what is written |
//! | `read-atomic` | the version at the beginning | nothing |
//! | `read-committed` | the newest version here | nothing |
//! | `read-uncommitted` | also uncommitted writes at this node | what is written |
//!
//! At every level, it also checks values that a transaction wrote and then read itself. The primary
//! executes appends and transfers on the current values when they commit.
//!
//! | message | from, to | fields | meaning |
//! |---|---|---|---|
//! | `certify` | node, primary | `txn`, `unchanged`, `steps` | commit these steps, if these keys are unchanged |
//! | `certified` | back | `txn`, `version` | it has committed |
//! | `refused` | back | `txn`, `code`, `text` | it was aborted, and will never take effect |
//! | `commits` | primary, members | `after`, `commits`, `newest`, `life` | the writes of the next versions |
//! | `fetch` | node, primary | `after`, `life` | request the missing commits |
//! | `outsider` | back | | the receiver is not a member of the database |
//!
//! Nodes can be added and removed at runtime. The last `spares` nodes start as non-members. The
//! primary adds and removes members on the `custom` requests `add-node` and `remove-node`, with
//! `{"node": …}`. A new member fetches all commits before it serves clients.
//!
//! It tolerates lost, duplicated and reordered messages, since they are numbered and repeated, and
//! the primary remembers the outcomes of transactions. It tolerates crashes, since a commit is
//! durable at the primary before any message about it. While the primary is down, nothing can be
//! written; below `strict-serializable`, each node still answers read-only transactions.
//! Simplification: there is one primary, and it keeps every commit.
//!
//! | module | contents |
//! |---|---|
//! | `front` | isolation levels, and the open transactions of a node |
//! | `primary` | certification, members, and the versions of each key |
//! | `machine` | the node |

mod front;
mod machine;
mod primary;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use tribunal_results::OperationKind::{Balances, Cas, Custom, Read, Transfer, Txn, Write};
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_results::{Assumptions, Operation};

use self::front::DatabaseIsolation;
use self::machine::DatabaseNode;
use crate::node::wire::operation;
use crate::node::{
    Machine, MemberChange, NodeOptions, NodeSpec, ReferenceTarget, TopologyShape, configure,
};
use crate::reference::target::{
    CRASHES_AND_LOST_MESSAGES, MEMBER_CHANGES, UNLIMITED, faults, int_in_range, planted_bugs,
};
use crate::reference::transaction::{ACCOUNTS_MAX, Bank};

/// The `database` target.
pub static TARGET: ReferenceTarget = ReferenceTarget {
    name: "database",
    about: "replicated multi-version store with a configurable isolation level",
    claims: "isolation as set by the option `level`; writable while the first node is up",
    operations: &[Read, Write, Cas, Transfer, Balances, Txn, Custom],
    survives: faults!(CRASHES_AND_LOST_MESSAGES, MEMBER_CHANGES),
    shape: TopologyShape::Mesh,
    bugs: Bug::ALL,
    configure: configure::<Options>,
    change_members: Some(|change| {
        let (name, node) = match change {
            MemberChange::Add(node) => ("add-node", node),
            MemberChange::Remove(node) => ("remove-node", node),
        };
        operation::request(&Operation::custom(name, json!({ "node": node })))
    }),
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct Options {
    /// The isolation level that the database provides.
    level: DatabaseIsolation,
    /// How long each step of a transaction takes, in milliseconds.
    #[serde(deserialize_with = "int_in_range::<0, 1_000, _, _>")]
    step_ms: u64,
    /// The number of nodes, counted from the end of the list, that start as non-members.
    spares: usize,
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
        Self {
            level: DatabaseIsolation::StrictSerializable,
            step_ms: 2,
            spares: 0,
            accounts,
            balance,
        }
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
    { workload: "list-append", anomalies: &["lost-update"] }
    LostUpdate {
        name: "lost-update",
        about: "the primary does not check written keys for conflicts",
        workload: "rw-register",
    }
    DirtyRead {
        name: "dirty-read",
        about: "reads see uncommitted writes of other transactions on the same node",
        anomalies: &["G1a", "G1b", "G1c", "G1c-realtime", "internal"],
    }
    WriteSkew {
        name: "write-skew",
        about: "the primary does not check keys that were only read for conflicts",
        anomalies: &["G2-item", "G2-item-realtime", "G-nonadjacent"],
    }
    // This bug has no effect at isolation levels where the primary certifies read-only transactions.
    FracturedRead {
        name: "fractured-read",
        about: "a read-only transaction reads the newest version at each step, not one snapshot",
        anomalies: &["G-single", "internal"],
    }
}

impl NodeOptions for Options {
    fn assume(&self, assume: &mut Assumptions) {
        self.bank().assume(assume);
        assume.isolation = json!(self.level).as_str().map(str::to_owned);
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<Self>())
    }

    fn machine(&self, spec: &NodeSpec) -> Result<Box<dyn Machine>, OptionError> {
        let (id, nodes) = (spec.id.clone(), spec.nodes.clone());
        let node = DatabaseNode::new(id, nodes, self, Bug::from_spec(spec));
        Ok(Box::new(node))
    }
}
