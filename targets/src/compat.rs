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
    (custom::command::groups) => {
        pub use super::compat::NodeGroup;
    };
    (custom::command::options) => {
        pub use super::compat::{ClientOptions, Options};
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
            pub use super::{
                NodeOptions, ReferenceTarget, ReferenceTarget as Reference, configure,
            };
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
        #[doc(hidden)]
        pub use self::read_events as kept;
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
        pub use self::send_admin_request as demand;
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

use std::io;

use tribunal_results::Reason;

use crate::custom::adapter::exam::{AdapterCheck, AdapterTestOptions};
use crate::custom::adapter::message::{AdapterRequest, AdapterResponse};
use crate::custom::adapter::process::Adapter;

impl Adapter {
    #[doc(hidden)]
    #[deprecated = "use `call`"]
    pub async fn ask(&mut self, request: &AdapterRequest) -> Result<AdapterResponse, Reason> {
        self.call(request).await
    }

    #[doc(hidden)]
    #[deprecated = "use `call_all`"]
    pub async fn ask_all(&mut self, requests: &[AdapterRequest]) -> Result<(), Reason> {
        self.call_all(requests).await
    }
}

impl AdapterTestOptions {
    #[doc(hidden)]
    #[deprecated = "use `run`"]
    pub async fn hold(&self, on_check: impl FnMut(&AdapterCheck)) -> io::Result<Vec<AdapterCheck>> {
        self.run(on_check).await
    }

    #[doc(hidden)]
    #[deprecated = "use `run_with_env`"]
    pub async fn hold_marked(
        &self,
        env: &[(String, String)],
        on_check: impl FnMut(&AdapterCheck),
    ) -> io::Result<Vec<AdapterCheck>> {
        self.run_with_env(env, on_check).await
    }
}

impl crate::node::heartbeat::Heartbeat {
    #[doc(hidden)]
    #[deprecated = "use `record_pong`"]
    pub fn heard(&mut self, peer: &tribunal_results::NodeId, now: crate::node::Nanos) {
        self.record_pong(peer, now);
    }
}

impl crate::node::wire::MessageBody {
    #[doc(hidden)]
    #[deprecated = "use `from_typed`"]
    pub fn say<T>(message: T) -> Self
    where
        T: serde::Serialize + std::any::Any + std::fmt::Debug + Send + Sync,
        T: std::panic::UnwindSafe + std::panic::RefUnwindSafe,
    {
        Self::from_typed(message)
    }

    #[doc(hidden)]
    #[deprecated = "use `into_typed`"]
    pub fn hear<T: serde::de::DeserializeOwned + std::any::Any + Clone>(self) -> Option<T> {
        self.into_typed()
    }
}
