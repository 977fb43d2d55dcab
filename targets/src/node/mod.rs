//! Nodes as state machines without I/O, and the configuration and status of any node.

// | module | what it holds |
// |---|---|
// | `spec` | a node's configuration and status, and network topologies |
// | `service` | the settings of a Compose service |
// | `wire` | the wire protocol of reference nodes |
// | `machine` | a reference node as a state machine, and the description of a reference target |
// | `heartbeat` | a failure detector |
// | `run` | the event loop of a reference node |
// | `wal` | the write-ahead log |
// | `network` | sockets with bounded queues, and routes to peers and clients |
// | `stamp` | logical clocks on every message between nodes |
// | `stderr` | diagnostic logging |

#[doc(hidden)]
pub mod heartbeat;
#[doc(hidden)]
pub mod machine;
mod network;
mod run;
#[doc(hidden)]
pub mod service;
mod spec;
#[doc(hidden)]
pub mod stamp;
pub(crate) mod stderr;
mod wal;
pub mod wire;

pub(crate) use machine::HandlerResult;
pub use machine::{Input, MILLISECOND, Machine, Nanos, NodeOptions, Outbox, ReferenceTarget};
pub use spec::{Launch, MemberChange, NodeSpec, PlantedBug, Status, TopologyShape};
#[doc(hidden)]
pub use {
    machine::{BodyHandler, MessageHandler, configure, deliver, receive},
    run::{NO_FSYNC, NodeError, run},
    spec::{Container, ContainerMount, Router, StandardInput, StopMethod},
};

/// Splits a table of test cases into rows, and each row into `N` cells separated by `|`.
#[cfg(test)]
pub(crate) fn table_rows<const N: usize>(table: &str) -> Vec<[&str; N]> {
    let rows = table.trim().lines().map(|row| {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        cells.try_into().unwrap()
    });
    rows.collect()
}
