//! The interface of a target: how to start a node, know when it is ready, and connect a client.

use std::fmt;
use std::net::SocketAddr;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value as Json;
use tribunal_results::history::replica::ReplicaReport;
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_results::{Assumptions, NodeId, OperationKind, Reason};

use super::membership::MemberState;
use super::network::Network;
use super::shape::{Hosting, SystemShape};
use super::{Client, ClientSpec, Pending, Probe, numbered_node_names};
use crate::node::service::Service;
use crate::node::service::network::layout::NodeLayout;
use crate::node::{
    Launch, MemberChange, NodeSpec, PlantedBug, ReferenceTarget, Status, TopologyShape,
};

/// A system that can be tested.
///
/// The methods come in groups: the target's properties, its options, its nodes, its clients, and
/// the processes and messages that a few targets manage themselves. Options are passed as JSON, as
/// the suite has them.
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

    /// The name of the target option that sets the path of the system's executable or executables;
    /// `None` if there is no such option.
    fn binary(&self) -> Option<&'static str> {
        None
    }

    /// The network topology that its nodes need.
    fn shape(&self) -> TopologyShape {
        TopologyShape::Mesh
    }

    /// Its planted bugs; only reference targets have any.
    fn bugs(&self) -> &'static [PlantedBug] {
        &[]
    }

    /// Describes the options for editors and the reference. Every built-in target must do so.
    #[doc(hidden)]
    fn options_schema(&self) -> Option<OptionsSchema> {
        None
    }

    /// Checks its options before anything starts.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    fn check_options(&self, options: &Json) -> Result<(), OptionError>;

    /// The operations that it supports with these options, in a cluster of these nodes.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    fn understands(
        &self,
        options: &Json,
        _nodes: &[NodeId],
    ) -> Result<Vec<OperationKind>, OptionError> {
        self.check_options(options)?;
        Ok(self.operations().to_vec())
    }

    /// Creates a target for one run, which holds these options and may keep state. Returns `None`
    /// if no separate instance is needed, because this one can be used for every run.
    fn configured(&self, _options: &Json) -> Option<Result<Arc<dyn Target>, OptionError>> {
        None
    }

    /// Checks that the programs for its nodes are installed, and returns the system's name and
    /// version. Returns `None` if the target is built in, or if the version is unknown. May block
    /// while a program prints its version.
    ///
    /// # Errors
    /// A program is missing. The message says how to install it.
    fn installed(&self, _options: &Json) -> Result<Option<String>, String> {
        Ok(None)
    }

    /// Whether each node advertises a single address, which all other nodes and perhaps clients
    /// dial, as in etcd, Redis, ZooKeeper and NATS. It must then advertise [`NodeSpec::advertised`]
    /// and listen at [`NodeSpec::listen`]. The proxy identifies a caller by the process that owns
    /// its socket, which takes some milliseconds for each connection.
    /// Otherwise each node gets its own set of addresses for its peers.
    fn advertises_one_address(&self, _options: &Json) -> bool {
        false
    }

    /// Whether each node needs its own IP address with all ports, because it listens on several
    /// ports or advertises its address. Its runs then use `fabric: switch`, and clients reach it at
    /// [`NodeSpec::listen`].
    fn needs_own_address(&self, _options: &Json) -> bool {
        false
    }

    /// The number of its first node: 0 for n0, n1, …
    fn first_node(&self, _options: &Json) -> usize {
        1
    }

    /// The names of its nodes in a run with `count` nodes. A target with several kinds of nodes
    /// ignores `count`.
    fn node_names(&self, options: &Json, count: usize) -> Vec<String> {
        numbered_node_names(self.first_node(options), count)
    }

    /// The address of a node that the run does not start itself: `HOST:PORT`.
    fn runs_at(&self, _node: &NodeId) -> Option<String> {
        None
    }

    /// Whether clients connect to this node.
    fn serves_clients(&self, _options: &Json, _node: &NodeId) -> bool {
        true
    }

    /// Whether a node must wait until `other`, which precedes it in the list of nodes, is ready.
    fn starts_after(&self, _node: &NodeId, _other: &NodeId) -> bool {
        false
    }

    /// The settings of the Compose service that a node belongs to.
    #[doc(hidden)]
    fn service(&self, _node: &NodeId) -> Arc<Service> {
        Arc::default()
    }

    /// The addresses and host names of each node behind a switch; empty if all have the defaults.
    ///
    /// # Errors
    /// The nodes do not fit into their networks.
    #[doc(hidden)]
    fn network_layouts(&self, _nodes: &[NodeId]) -> Result<Vec<NodeLayout>, String> {
        Ok(Vec::new())
    }

    /// The container images of its nodes, which are unpacked before the run.
    fn images(&self, _options: &Json) -> Vec<String> {
        Vec::new()
    }

    /// Updates the assumptions that checkers may make about the system.
    fn assume(&self, _options: &Json, _assume: &mut Assumptions) {}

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

    /// Whether its nodes report the leader in their status.
    fn names_leader(&self, _options: &Json) -> bool {
        true
    }

    /// Removes the data of earlier runs. Called once for each node, one after the other, before any
    /// is started.
    fn reset<'a>(&'a self, _spec: &'a NodeSpec) -> Pending<'a, std::io::Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns the program, arguments and files that start a node.
    fn launch(&self, spec: &NodeSpec) -> Launch;

    /// Like [`launch`](Self::launch), for one of several versions of the system. By default,
    /// `version` is the path of another program, or of a directory with a program of the same name.
    fn launch_as(&self, spec: &NodeSpec, version: &str) -> Launch {
        replace_program(self.launch(spec), version)
    }

    /// Requests the status of the node at `address`. The caller applies the timeout.
    fn status(&self, address: SocketAddr) -> Pending<'_, std::io::Result<Status>>;

    /// Like [`status`](Self::status), for targets that need the node's name.
    fn status_of<'a>(
        &'a self,
        _node: &'a NodeId,
        address: SocketAddr,
    ) -> Pending<'a, std::io::Result<Status>> {
        self.status(address)
    }

    /// Requests the version of a node. Returns `None` if the node does not report one. The caller
    /// applies the timeout.
    fn told_version<'a>(
        &'a self,
        _node: &'a NodeId,
        _address: SocketAddr,
    ) -> Pending<'a, Option<String>> {
        Box::pin(async { None })
    }

    /// Whether the node is known by now to report its position in a replicated log, or a hash.
    #[doc(hidden)]
    fn has_replica_report(&self, _node: &NodeId) -> bool {
        false
    }

    /// Requests that position and hash; `None` if the node does not answer. The caller applies the
    /// timeout.
    #[doc(hidden)]
    fn replica_report<'a>(
        &'a self,
        _node: &'a NodeId,
        _address: SocketAddr,
    ) -> Pending<'a, Option<ReplicaReport>> {
        Box::pin(async { None })
    }

    /// Creates a probe that polls the status of the node at `address`; `None` if each request needs
    /// its own connection.
    fn probe(&self, _address: SocketAddr) -> Option<Box<dyn Probe>> {
        None
    }

    /// Asks a node, given by its name and address, to add or remove a member; `None` if the target
    /// does not support this. A failed or indeterminate change may be retried. [`Status::members`]
    /// shows when it has taken effect. The caller applies the timeout.
    fn change_members<'a>(
        &'a self,
        _node: (&'a NodeId, SocketAddr),
        _change: &'a MemberChange,
    ) -> Option<Pending<'a, Result<(), Reason>>> {
        None
    }

    /// Where the harness notes which nodes are members, if their commands depend on that.
    #[doc(hidden)]
    fn member_state(&self) -> Option<&MemberState> {
        None
    }

    /// Opens a connection, with a handshake that the node itself answers: a proxy accepts
    /// connections even across a partition.
    ///
    /// # Errors
    /// The connection or the handshake failed. No operation has been sent.
    fn open<'a>(&'a self, spec: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>>;

    /// The timeout for opening a connection, given the timeout of an operation.
    fn opens_within(&self, timeout: Duration) -> Duration {
        timeout
    }

    /// Sets an environment variable for every process that the target itself starts, so that the
    /// cleanup guard can identify these processes as part of the run. Called before the first node
    /// starts.
    fn mark(&self, _name: &str, _value: &str) {}

    /// Sets the directory for the output of client programs. If `asserts` is set, each program gets
    /// a [file](super::assertion_files) for its assertions. Called before the first node starts.
    fn keep_client_files(&self, _directory: &Path, _asserts: bool) {}

    /// Lists the names of the tested project's own test commands, if the target's clients run such
    /// commands. Called once the nodes are ready.
    ///
    /// # Errors
    /// The commands cannot be listed.
    fn test_commands(&self) -> std::io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Stops all processes that the target itself has started.
    fn close(&self) -> Pending<'_, ()> {
        Box::pin(async {})
    }

    /// If the target routes its nodes' messages itself through a [`Network`], returns the names of
    /// the built-in services that nodes can send messages to, such as Maelstrom's `lin-kv`. Returns
    /// `None` for all other targets.
    fn carries_lines(&self) -> Option<&'static [&'static str]> {
        None
    }

    /// Gives a target that [routes its own messages](Self::carries_lines) the network, and a seed
    /// for its random choices. Called before the first node starts.
    fn attach(&self, _network: Arc<dyn Network>, _seed: u64) {}

    #[doc(hidden)]
    fn hosting(&self) -> Hosting {
        Hosting::Native
    }

    #[doc(hidden)]
    fn system_shape(&self, options: &Json) -> SystemShape {
        SystemShape::read(self.hosting(), options)
    }

    /// The target itself, if it is a reference target.
    fn reference(&self) -> Option<&ReferenceTarget> {
        None
    }
}

/// Replaces the program of `launch` with another version. `version` is the path of the new program,
/// or of a directory that contains a program with the same name as the original.
pub(super) fn replace_program(launch: Launch, version: &str) -> Launch {
    let path = PathBuf::from(version);
    let name = launch
        .program
        .as_ref()
        .and_then(|program| program.file_name());
    let program = match name.filter(|_| path.is_dir()) {
        Some(name) => path.join(name),
        None => path,
    };
    Launch {
        program: Some(program),
        ..launch
    }
}

/// A target as one run uses it.
#[derive(Clone)]
pub enum System {
    /// The target in the catalogue.
    Registered(&'static dyn Target),
    /// A target that was created for this run, with its options.
    Configured(Arc<dyn Target>),
}

impl System {
    /// Returns the target with these options.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    pub fn new(target: &'static dyn Target, options: &Json) -> Result<Self, OptionError> {
        Ok(match target.configured(options) {
            Some(configured) => Self::Configured(configured?),
            None => Self::Registered(target),
        })
    }
}

impl Deref for System {
    type Target = dyn Target;

    fn deref(&self) -> &Self::Target {
        match self {
            Self::Registered(target) => *target,
            Self::Configured(target) => &**target,
        }
    }
}

impl From<&'static dyn Target> for System {
    fn from(target: &'static dyn Target) -> Self {
        Self::Registered(target)
    }
}

impl fmt::Debug for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
