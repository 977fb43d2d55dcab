//! A distributed cache: each key is replicated on a few nodes, with limits on age and size.
//!
//! A consistent-hash ring with virtual nodes determines the owners of a key (Karger et al.,
//! "Consistent hashing and random trees", STOC 1997). Clients may use any node, which forwards
//! their requests. Writes and deletes go to the first owner of the key. It numbers them, and
//! answers when every other owner has applied them. Any owner answers reads. So a deleted or
//! overwritten value is gone when the answer arrives. Entries expire after a time to live (TTL). If
//! there is no room, the least recently used entries are evicted.
//!
//! A key may be missing because it expired, was evicted, or its node restarted and lost all
//! entries. The keys of an unreachable owner cannot be written. But every returned value was
//! written, has not been deleted since, and is no older than the TTL. Nodes remember the stamp of
//! each key's last write, so that a delayed message on an old connection cannot restore an old
//! value.
//!
//! | message | fields | meaning |
//! |---|---|---|
//! | `fetch` | `number`, `key` | a client of the sender reads a key |
//! | `fetched` | `number`, `value` | the owner's value |
//! | `change` | `number`, `key`, `value` | a client writes a key, or deletes it if there is no value |
//! | `put` | `number`, `stamp`, `key`, `value` | the first owner sends the change to the others |
//! | `put_ok` | `number` | the owner has applied it |
//! | `changed` | `number` | all owners have applied it |
//!
//! There are two `custom` operations: `delete {key}`, and `inspect {key}`. The latter returns the
//! owners of the key according to the node, the required number of replicas, the size and the
//! capacity of the node in bytes, and its last eviction.
//!
//! | module | contents |
//! |---|---|
//! | `entries` | the entries of one node, and their eviction |
//! | `machine` | the node, and the owners of each key |

mod entries;
mod machine;

use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_results::Assumptions;
use tribunal_results::OperationKind::{Custom, Read, Write};
use tribunal_results::options::{OptionError, OptionsSchema};

use self::machine::CacheNode;
use crate::node::{Machine, NodeOptions, NodeSpec, ReferenceTarget, TopologyShape, configure};
use crate::reference::target::{CRASHES, UNLIMITED, int_in_range, planted_bugs};

/// The `cache` target.
pub static TARGET: ReferenceTarget = ReferenceTarget {
    name: "cache",
    about: "consistent-hash ring with virtual nodes, replicas, TTL, and LRU by bytes",
    claims: "no unwritten, deleted or expired value is returned; every key is fully replicated; \
             capacity is never exceeded; the least recently used entry is evicted first",
    operations: &[Read, Write, Custom],
    survives: CRASHES,
    shape: TopologyShape::Mesh,
    bugs: Bug::ALL,
    configure: configure::<Options>,
    change_members: None,
};

#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct Options {
    /// How long an entry is kept, in milliseconds.
    #[serde(deserialize_with = "int_in_range::<1, UNLIMITED, _, _>")]
    ttl_ms: u64,
    /// The capacity of each node, in bytes.
    #[serde(deserialize_with = "int_in_range::<1, UNLIMITED, _, _>")]
    capacity: usize,
    /// The number of nodes that store each key.
    #[serde(deserialize_with = "int_in_range::<1, UNLIMITED, _, _>")]
    replicas: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            ttl_ms: 200,
            capacity: 600,
            replicas: 2,
        }
    }
}

planted_bugs! {
    { workload: "cache", anomalies: &["too-few-replicas"] }
    RingNoWrap {
        name: "ring-no-wrap",
        about: "keys that hash past the ring's last virtual node do not wrap around to the first",
    }
    ReplicasCollapse {
        name: "replicas-collapse",
        about: "two virtual nodes of one node count as two replicas",
    }
    TtlIgnored {
        name: "ttl-ignored",
        about: "entries never expire",
        anomalies: &["expired-value"],
    }
    StaleAfterDelete {
        name: "stale-after-delete",
        about: "a delete is not sent to the other replicas",
        anomalies: &["deleted-value"],
    }
    FifoEviction {
        name: "fifo-eviction",
        about: "the oldest entry is evicted first, however recently it was used",
        anomalies: &["not-least-recently-used"],
    }
    SizeLeak {
        name: "size-leak",
        about: "the size of a value that overwrites an entry is not counted towards the capacity",
        anomalies: &["over-capacity"],
    }
}

impl NodeOptions for Options {
    fn assume(&self, assume: &mut Assumptions) {
        assume.staleness_ms = Some(self.ttl_ms);
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<Self>())
    }

    fn machine(&self, spec: &NodeSpec) -> Result<Box<dyn Machine>, OptionError> {
        let (id, nodes) = (spec.id.clone(), spec.nodes.clone());
        let node = CacheNode::new(id, nodes, *self, Bug::from_spec(spec));
        Ok(Box::new(node))
    }
}
