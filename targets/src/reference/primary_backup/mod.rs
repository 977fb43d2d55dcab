//! Asynchronous replication: a primary updates its backups later, and a backup takes over when the
//! primary is silent.
//!
//! The primary-backup approach of Alsberg and Day, "A principle for resilient sharing of
//! distributed resources" (ICSE 1976), in the form that most databases use by default: replication
//! is asynchronous, and reads are local. All writes go to the primary. It numbers them, answers its
//! own clients at once, and sends each write to all backups. A backup that forwarded a client's
//! write answers when it gets the write back. So every node applies the same writes in the same
//! order, some later than others, and sessions that stay at one node are sequentially consistent.
//!
//! Views are numbered, and node `v mod n` is the primary of view `v`. A backup without messages
//! from the primary moves to the next view that it leads itself, after a timeout that is shortest
//! for the next node in order. A node that learns of a higher view drops its state and adopts the
//! state of that view's primary. This is correct only in a synchronous system, where silence means
//! that a node is down. A primary that notices that it was paused has all backups confirm its view
//! before it accepts another write. A new primary does the same, but skips the primary that it
//! replaces. The target tolerates pauses, but no other lasting fault. Delayed or blocked messages
//! lead to two primaries, and if a primary dies, acknowledged writes that were not yet replicated
//! are lost.
//!
//! | message | fields | meaning |
//! |---|---|---|
//! | `beat` | `view`, `seq`, `round` | the sender is the primary of the view, and has `seq` writes |
//! | `beat_ok` | `view`, `round` | the sender is a backup of the view |
//! | `forward` | `number`, `key`, `value` | a client of the sender wants to write |
//! | `refused` | `number` | the write had no effect |
//! | `entry` | `entry {view, seq, key, value}`, `by`, `number` | a write, with the node that forwarded it and its number there |
//! | `sync` | | the sender lacks writes |
//! | `state` | `state {view, seq, registers}` | the whole state of the primary |

mod machine;

use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_results::OperationKind;
use tribunal_results::options::{OptionError, OptionsSchema};

use self::machine::PrimaryBackupNode;
use crate::node::{
    MILLISECOND, Machine, NodeOptions, NodeSpec, ReferenceTarget, TopologyShape, configure,
};
use crate::reference::target::{int_in_range, planted_bugs};

/// The `primary-backup` target.
pub static TARGET: ReferenceTarget = ReferenceTarget {
    name: "primary-backup",
    about: "asynchronous replication by a primary, local reads, failover by timeout",
    claims: "sequential consistency for sessions that stay at one node, if the only faults are \
             pauses; other faults can lose acknowledged writes on failover",
    operations: &[OperationKind::Read, OperationKind::Write],
    survives: &["pause"],
    shape: TopologyShape::Mesh,
    bugs: Bug::ALL,
    configure: configure::<Options>,
    change_members: None,
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct Options {
    /// The failover timeout in milliseconds: if the primary is silent for this long, the next node
    /// takes over. Longer delays can lead to two primaries.
    #[serde(deserialize_with = "int_in_range::<100, 60_000, _, _>")]
    silence_ms: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { silence_ms: 600 }
    }
}

planted_bugs! {
    { workload: "causal", anomalies: &["write-co-read", "write-co-init-read", "lost-own-write", "non-monotonic-read"] }
    Resurrect {
        name: "resurrect",
        about: "a returning old primary overwrites newer values with its old ones",
        faults: &["pause"],
    }
}

impl NodeOptions for Options {
    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<Self>())
    }

    fn machine(&self, spec: &NodeSpec) -> Result<Box<dyn Machine>, OptionError> {
        let silence = self.silence_ms * MILLISECOND;
        let (id, nodes) = (spec.id.clone(), spec.nodes.clone());
        let node = PrimaryBackupNode::new(id, nodes, silence, Bug::from_spec(spec));
        Ok(Box::new(node))
    }
}
