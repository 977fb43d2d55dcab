//! The network between nodes, and from clients to nodes, into which faults are injected. It
//! consists of TCP proxies or of a packet [`switch`]. Both have the same links, rules and counters.
//!
//! Each node gets a separate address for each peer ([`Router`](tribunal_targets::Router)). A
//! [`LinkRule`] belongs to a *directed pair* and governs the bytes that flow in that direction,
//! whichever side opened the connection. Without rules the fabric is transparent to bytes,
//! half-closes and resets.
//!
//! | module | what it does |
//! |---|---|
//! | `control` | [`Fabric`]: the links of a cluster and their rules |
//! | `open` | opens each kind of fabric |
//! | `links` | directed links: their rules, random streams and counters |
//! | `proxy` | carries bytes from socket to socket |
//! | [`mirror`] | puts proxies at the literal ports of nodes that have private networks |
//! | `address` | an address in one of these networks |
//! | [`switch`] | carries packets between network namespaces |
//! | `requests` | follows the requests on connections, for aimed faults and reports |
//! | `messages` | learns the kinds of messages between nodes, and holds them for faults |
//! | `decision` | what a fault decides about a held message |
//! | `isolation` | cuts off a single client |
//! | `lines` | applies rules to individual messages that the caller transports |
//! | `audit` | counts the traffic that faults should prevent |
//! | `usage` | which links the system has used, and how long it has waited on them |

mod address;
mod audit;
mod control;
mod decision;
mod isolation;
mod lines;
mod links;
pub(crate) mod messages;
pub mod mirror;
mod open;
mod proxy;
mod requests;
pub mod switch;
mod usage;

pub use control::{Fabric, FabricOptions};
pub use isolation::PortOwner;
pub use links::link::Counters;
pub use links::link::{Port, Transport};
pub use links::rule::{
    Bandwidth, CorruptionKind, CorruptionKinds, LinkRule, MessageRule, PacketRule, StallRule,
};
pub use links::spread::{DelayDistribution, DelayRule};
pub use links::tap::{Tap, TapSetup};
pub use links::waits::{EndedWait, LinkWaits, WaitEnd};
pub(crate) use messages::MessagePair;
pub use open::LinkSpec;
pub use proxy::listener::SocketOwners;
pub(crate) use requests::{HeldMessage, RETRY_DELAY_MAX, ReplyLoss, RequestObserver};
pub use usage::UsedLink;

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How the fabric carries traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FabricKind {
    /// TCP connections pass through proxies.
    #[default]
    Proxy,
    /// A switch moves packets between network namespaces.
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
