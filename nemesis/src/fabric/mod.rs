//! The network between nodes, and from clients to nodes, with rules by which it can be broken: as
//! proxies, or as a packet [`switch`]. Both have the same links, rules and counters.
//!
//! Every node is told its own address of each peer ([`Router`](tribunal_targets::Router)). A
//! [`LinkRule`] belongs to a *directed pair* and governs the bytes that flow from the one to the other,
//! whichever side dialled. Without rules the fabric is transparent to bytes, half-closes and resets.
//!
//! | module | what it does |
//! |---|---|
//! | `control` | [`Fabric`]: opens every link of a cluster, and puts rules in force |
//! | `links` | one direction between two nodes: its rules, random stream and counters |
//! | `proxy` | carries bytes from socket to socket |
//! | [`switch`] | carries packets between network namespaces |
//! | `lines` | decides the fate of single lines that others carry |

mod control;
mod lines;
mod links;
mod proxy;
#[cfg_attr(not(target_os = "linux"), path = "switch/absent.rs")]
pub mod switch;

pub use control::{Fabric, FabricOptions, LinkSpec};
pub use links::link::Counters;
pub use links::rule::{
    Bandwidth, CorruptionKind, CorruptionKinds, LinkRule, MessageRule, PacketRule, StallRule,
};
pub use links::spread::{DelayDistribution, DelayRule};
pub use links::tap::{Tap, TapSetup};
pub use proxy::listener::SocketOwners;

earlier_names!(fabric);

use std::fmt;

use serde::{Deserialize, Serialize};

/// How the fabric carries traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FabricKind {
    /// As bytes of TCP connections, each of which ends at a proxy.
    #[default]
    Proxy,
    /// As packets between network namespaces.
    Switch,
}

impl fmt::Display for FabricKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Proxy => "proxy",
            Self::Switch => "switch",
        })
    }
}
