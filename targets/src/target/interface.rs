//! The trait that users implement for their own systems: how to start a node, know when it is
//! ready, and connect a client.

use std::io;
use std::net::SocketAddr;

use serde_json::Value as Json;
use tribunal_results::options::OptionError;
use tribunal_results::{Assumptions, OperationKind, Reason};

use super::{Client, ClientSpec, Pending};
use crate::node::{Launch, NodeSpec, Status};

/// A system of your own that can be tested. Options are passed as JSON, as the test has set them.
pub trait Target: Send + Sync {
    /// The target's name in suites.
    fn name(&self) -> &'static str;

    /// A one-line description.
    fn about(&self) -> &'static str;

    /// A one-line summary of the guarantees that the system claims to provide.
    fn claims(&self) -> &'static str;

    /// The operations that it supports.
    fn operations(&self) -> &'static [OperationKind];

    /// The names of the faults under which the system is expected to keep its guarantees.
    fn survives(&self) -> &'static [&'static str] {
        &[]
    }

    /// Checks its options before anything starts.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    fn check_options(&self, options: &Json) -> Result<(), OptionError>;

    /// Returns the program, arguments and files that start a node.
    fn launch(&self, spec: &NodeSpec) -> Launch;

    /// Requests the status of the node at `address`. The caller applies the timeout.
    fn status(&self, address: SocketAddr) -> Pending<'_, io::Result<Status>>;

    /// Opens a connection, with a handshake that the node itself answers: a proxy accepts
    /// connections even across a partition.
    ///
    /// # Errors
    /// The connection or the handshake failed. No operation has been sent.
    fn open<'a>(&'a self, spec: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>>;

    /// Updates the assumptions that checkers may make about the system.
    fn assume(&self, _options: &Json, _assume: &mut Assumptions) {}

    /// Whether its nodes report the leader in their status.
    fn names_leader(&self, _options: &Json) -> bool {
        true
    }

    /// Whether each node advertises a single address, which all other nodes and perhaps clients
    /// dial, as in etcd, Redis, ZooKeeper and NATS. It must then advertise [`NodeSpec::advertised`]
    /// and listen at [`NodeSpec::listen`]. The proxy identifies a caller by the process that owns
    /// its socket, which takes some milliseconds for each connection.
    /// Otherwise each node gets its own set of addresses for its peers.
    fn advertises_one_address(&self, _options: &Json) -> bool {
        false
    }

    /// Whether its nodes have no data when a run begins. Otherwise each run uses new names for its
    /// keys and locks, since data of earlier runs may still be there.
    fn starts_empty(&self, _options: &Json) -> bool {
        true
    }

    /// Whether the system tracks which client holds a lock or semaphore permit, and so rejects a
    /// release by any other client, even one that presents the holder's token.
    fn knows_holders(&self, _options: &Json) -> bool {
        true
    }
}
