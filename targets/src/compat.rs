//! Names and paths of earlier releases. Nothing in this workspace uses them.
//!
//! Rust ignores `#[deprecated]` on a re-export, and a type alias cannot stand for a trait, a tuple or
//! unit struct, or the variants of an enum in `use`. So only some names are deprecated.

/// Expands to the earlier names of the calling module, since an alias has to be declared there.
macro_rules! earlier_names {
    (crate) => {
        #[doc(hidden)]
        pub use {
            earlier::*,
            node::{StopMethod as Stop, TopologyShape as Shape},
        };
        #[doc(hidden)]
        mod earlier {
            pub use crate::custom::{adapter, command, http, maelstrom};
            pub use crate::node::{shape, wire};
            pub use crate::reference::{
                cache, causal_kv, clock, database, eventual_kv, lock_lamport, lock_manager,
                lock_quorum, lock_ring, paxos_kv, primary_backup, quorum_register, semaphore,
                transaction, twophase_kv,
            };
            #[cfg(feature = "etcd")]
            pub use crate::systems::etcd;
            #[cfg(feature = "mariadb")]
            pub use crate::systems::mariadb;
            #[cfg(feature = "nats")]
            pub use crate::systems::nats;
            #[cfg(feature = "postgres")]
            pub use crate::systems::postgres;
            #[cfg(feature = "rabbitmq")]
            pub use crate::systems::rabbitmq;
            #[cfg(feature = "redis")]
            pub use crate::systems::redis;
            #[cfg(feature = "zookeeper")]
            pub use crate::systems::zookeeper;
            pub use crate::target::{network, program};

            /// Clients of reference nodes, and sessions of all clients.
            pub mod client {
                pub use crate::reference::client::{translate, wire_client};
                pub use crate::target::{Session, unknown};
            }
        }
    };
    (custom::maelstrom) => {
        #[doc(hidden)]
        pub mod neighbours {
            pub use super::options::BroadcastTopology;
        }
    };
    (node) => {
        #[doc(hidden)]
        pub use self::{
            BodyHandler as Handler, MessageHandler as Part, StopMethod as Stop,
            TopologyShape as Shape,
        };
        #[doc(hidden)]
        #[deprecated = "use `ReferenceTarget`"]
        pub type Reference = ReferenceTarget;
        #[doc(hidden)]
        pub mod reference {
            pub use super::{NodeOptions, Reference, ReferenceTarget, configure};
        }
        #[doc(hidden)]
        pub mod shape {
            pub use super::{Shape, TopologyShape};
        }
    };
    (node::machine) => {
        #[doc(hidden)]
        pub use self::{BodyHandler as Handler, MessageHandler as Part};
    };
    (node::stamp) => {
        #[doc(hidden)]
        #[deprecated = "use `MessageStamp`"]
        pub type Stamp = MessageStamp;
        #[doc(hidden)]
        #[deprecated = "use `StampedEvent`"]
        pub type Kept = StampedEvent;
    };
    (node::wire) => {
        #[doc(hidden)]
        pub use self::{ErrorCode as Code, MessageBody as Body, NextLine as Line};
    };
    (node::wire::error) => {
        #[doc(hidden)]
        pub use self::ErrorCode as Code;
    };
    (node::wire::lines) => {
        #[doc(hidden)]
        pub use self::NextLine as Line;
    };
    (reference::client) => {
        #[doc(hidden)]
        pub mod translate {
            pub use super::{CONTEXT, in_context, outcome, request};
        }
        #[doc(hidden)]
        pub mod wire_client {
            pub use super::{demand, open, status};
        }
    };
    (systems::etcd) => {
        #[doc(hidden)]
        pub mod options {
            pub use super::{EtcdReadMode, LockProof, Options, SetUpdateMode};
        }
    };
    (systems::nats) => {
        #[doc(hidden)]
        pub mod options {
            pub use super::Options;
        }
    };
    (systems::rabbitmq) => {
        #[doc(hidden)]
        pub mod options {
            pub use super::{Options, PartitionHandling, QueueKind};
        }
    };
    (systems::redis) => {
        #[doc(hidden)]
        pub mod options {
            pub use super::{AppendFsync, MasterLookup, Options, RedisDeployment};
        }
    };
}
