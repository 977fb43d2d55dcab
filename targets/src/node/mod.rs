//! Nodes: what each is told and says, and the runtime of reference nodes.
//!
//! | module | what it holds |
//! |---|---|
//! | `spec` | what a node gets when it starts, what it reports, and which nodes are linked |
//! | [`wire`] | the messages of reference nodes |
//! | [`machine`] | a reference node as a state machine, and a reference target as plain data |
//! | [`heartbeat`] | which peers answer |
//! | `run` | runs a reference node: its event loop |
//! | `wal` | records that survive a crash |
//! | `network` | sockets with bounded queues, and routes to peers and clients |
//! | [`stamp`] | logical clocks on every message between nodes |
//! | `stderr` | the node's log |

pub mod heartbeat;
pub mod machine;
mod network;
mod run;
mod spec;
pub mod stamp;
mod stderr;
mod wal;
pub mod wire;

pub use machine::{
    BodyHandler, Input, MILLISECOND, Machine, MessageHandler, Nanos, NodeOptions, Outbox,
    ReferenceTarget, configure, deliver, receive,
};
pub use run::{NO_FSYNC, NodeError, run};
pub use spec::{
    Container, ContainerMount, Launch, MemberChange, NodeSpec, PlantedBug, Router, Status,
    StopMethod, TopologyShape,
};

earlier_names!(node);
