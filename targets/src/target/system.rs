//! What the harness sees of a system under test: a [`RegisteredTarget`] that suites can name, and
//! the [`System`] that it creates from a suite's options.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use serde_json::Value as Json;
use tribunal_results::history::replica::ReplicaReport;
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_results::{Assumptions, NodeId, OperationKind, Reason};

use super::membership::MemberState;
use super::network::Network;
use super::shape::{Hosting, SystemShape};
use super::short_command::CommandView;
use super::{Client, ClientSpec, Pending, Probe, numbered_node_names};
use crate::node::service::Service;
use crate::node::service::network::layout::NodeLayout;
use crate::node::{
    Launch, MemberChange, NodeSpec, PlantedBug, ReferenceTarget, Status, TopologyShape,
};

/// The properties of a target that do not depend on its options.
#[derive(Clone, Copy, Debug)]
pub struct TargetFacts {
    /// The target's name in suites.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// A one-line summary of the guarantees that the system claims to provide.
    pub claims: &'static str,
    /// The operations that it supports with any of its options.
    pub operations: &'static [OperationKind],
    /// The names of the faults under which the system is expected to keep its guarantees.
    pub survives: &'static [&'static str],
    /// Where its nodes come from.
    pub hosting: Hosting,
    /// The network topology that its nodes need.
    pub shape: TopologyShape,
    /// Its planted bugs; only reference targets have any.
    pub bugs: &'static [PlantedBug],
    /// The default of [`System::needs_own_address`].
    pub needs_own_address: bool,
    /// The name of the option that sets the path of the system's executable or executables.
    pub binary: Option<&'static str>,
    /// If the target routes its nodes' messages itself through a [`Network`], the names of the
    /// built-in services that nodes can send messages to, such as Maelstrom's `lin-kv`.
    pub carries_lines: Option<&'static [&'static str]>,
}

impl TargetFacts {
    /// The default values.
    pub const DEFAULT: Self = Self {
        name: "",
        about: "",
        claims: "",
        operations: &[],
        survives: &[],
        hosting: Hosting::Native,
        shape: TopologyShape::Mesh,
        bugs: &[],
        needs_own_address: false,
        binary: None,
        carries_lines: None,
    };
}

/// A target that suites can name: a built-in one, or a user's [`Target`](super::Target) in an
/// [`OwnTarget`](super::OwnTarget).
pub trait RegisteredTarget: Send + Sync {
    /// Its properties that do not depend on its options.
    fn facts(&self) -> TargetFacts;

    /// The target's name in suites.
    fn name(&self) -> &'static str {
        self.facts().name
    }

    /// Describes the options for editors and the reference. Every built-in target must do so.
    fn options_schema(&self) -> Option<OptionsSchema> {
        None
    }

    /// Creates the system with these options, to answer questions about it. This never fails,
    /// because a stored plan must be described even if a file that its options name is gone. With
    /// invalid options, [`System::understands`] fails, and the other questions get their defaults.
    fn with_options(&'static self, options: &Json) -> Arc<dyn System>;

    /// Creates the system with these options, for one run.
    ///
    /// # Errors
    /// The first option that cannot be parsed, with its path. A target whose nodes parse their own
    /// options checks them in [`System::understands`] instead.
    fn configure(&'static self, options: &Json) -> Result<Arc<dyn System>, OptionError> {
        let system = self.with_options(options);
        match system.option_error() {
            Some(error) => Err(error.clone()),
            None => Ok(system),
        }
    }

    /// The groups and the client that these options describe.
    fn system_shape(&self, options: &Json) -> SystemShape {
        SystemShape::read(self.facts().hosting, options)
    }

    /// The target itself, if it is a reference target.
    fn reference(&self) -> Option<&ReferenceTarget> {
        None
    }
}

/// A target with its options. Each run has its own, which may keep state.
///
/// The methods come in groups: its properties, its nodes, its clients, and the processes and
/// messages that a few systems manage themselves.
pub trait System: Send + Sync {
    /// The target that has created this system. That is `command` for `compose` and `running`.
    fn target(&self) -> &'static dyn RegisteredTarget;

    /// Where its nodes come from.
    fn hosting(&self) -> Hosting {
        self.target().facts().hosting
    }

    /// The reason why its options could not be parsed. Such a system cannot run.
    fn option_error(&self) -> Option<&OptionError> {
        None
    }

    /// The operations that it supports in a cluster of these nodes.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    fn understands(&self, _nodes: &[NodeId]) -> Result<Vec<OperationKind>, OptionError> {
        Ok(self.target().facts().operations.to_vec())
    }

    /// Checks that the programs for its nodes are installed, and returns the system's name and
    /// version. Returns `None` if the target is built in, or if the version is unknown. May block
    /// while a program prints its version.
    ///
    /// # Errors
    /// A program is missing. The message says how to install it.
    fn installed(&self) -> Result<Option<String>, String> {
        Ok(None)
    }

    /// See [`Target::advertises_one_address`](super::Target::advertises_one_address).
    fn advertises_one_address(&self) -> bool {
        false
    }

    /// Whether each node needs its own IP address with all ports, because it listens on several
    /// ports or advertises its address. Its runs then use `fabric: switch`, and clients reach it at
    /// [`NodeSpec::listen`].
    fn needs_own_address(&self) -> bool {
        self.target().facts().needs_own_address
    }

    /// The port of localhost at which a node serves clients, if the node chooses its own ports.
    fn client_port(&self, _node: &NodeId) -> Option<u16> {
        None
    }

    /// The numbers in the commands of its nodes that may be ports.
    fn mentioned_ports(&self) -> Vec<u16> {
        Vec::new()
    }

    /// The directory of the user's project, if the node works in a private view of it.
    fn project_directory(&self, _node: &NodeId) -> Option<PathBuf> {
        None
    }

    /// Gives the system that view, for the node's short commands. Called before the first of them.
    fn attach_view(&self, _node: &NodeId, _view: Arc<dyn CommandView>) {}

    /// Whether the next node of its group starts only when this one is ready or idle.
    fn has_head_start(&self, _node: &NodeId) -> bool {
        false
    }

    /// The names of its nodes in a run with `count` nodes. A target with several kinds of nodes
    /// ignores `count`.
    fn node_names(&self, count: usize) -> Vec<String> {
        numbered_node_names(1, count)
    }

    /// The address of a node that the run does not start itself: `HOST:PORT`.
    fn runs_at(&self, _node: &NodeId) -> Option<String> {
        None
    }

    /// Whether clients connect to this node.
    fn serves_clients(&self, _node: &NodeId) -> bool {
        true
    }

    /// Whether a node must wait until `other`, which precedes it in the list of nodes, is ready.
    fn starts_after(&self, _node: &NodeId, _other: &NodeId) -> bool {
        false
    }

    /// The settings of the Compose service that a node belongs to.
    fn service(&self, _node: &NodeId) -> Arc<Service> {
        Arc::default()
    }

    /// The addresses and host names of each node behind a switch; empty if all have the defaults.
    ///
    /// # Errors
    /// The nodes do not fit into their networks.
    fn network_layouts(&self, _nodes: &[NodeId]) -> Result<Vec<NodeLayout>, String> {
        Ok(Vec::new())
    }

    /// The container images of its nodes, which are unpacked before the run.
    fn images(&self) -> Vec<String> {
        Vec::new()
    }

    /// See [`Target::assume`](super::Target::assume).
    fn assume(&self, _assume: &mut Assumptions) {}

    /// See [`Target::starts_empty`](super::Target::starts_empty).
    fn starts_empty(&self) -> bool {
        true
    }

    /// See [`Target::knows_holders`](super::Target::knows_holders).
    fn knows_holders(&self) -> bool {
        true
    }

    /// See [`Target::names_leader`](super::Target::names_leader).
    fn names_leader(&self) -> bool {
        true
    }

    /// Removes the data of earlier runs. Called once for each node, one after the other, before any
    /// is started.
    fn reset<'a>(&'a self, _spec: &'a NodeSpec) -> Pending<'a, io::Result<()>> {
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
    fn status<'a>(
        &'a self,
        node: &'a NodeId,
        address: SocketAddr,
    ) -> Pending<'a, io::Result<Status>>;

    /// Whether a status request costs so little that it may be polled often.
    fn has_cheap_status(&self) -> bool {
        false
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
    fn has_replica_report(&self, _node: &NodeId) -> bool {
        false
    }

    /// Requests that position and hash; `None` if the node does not answer. The caller applies the
    /// timeout.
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
        _node: &'a NodeId,
        _address: SocketAddr,
        _change: &'a MemberChange,
    ) -> Option<Pending<'a, Result<(), Reason>>> {
        None
    }

    /// Where the harness notes which nodes are members, if their commands depend on that.
    fn member_state(&self) -> Option<&MemberState> {
        None
    }

    /// See [`Target::open`](super::Target::open).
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
    fn test_commands(&self) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Stops all processes that the target itself has started.
    fn close(&self) -> Pending<'_, ()> {
        Box::pin(async {})
    }

    /// Gives the system the network, and a seed for its random choices if it
    /// [routes its own messages](TargetFacts::carries_lines). Called before the first node starts.
    fn attach(&self, _network: Arc<dyn Network>, _seed: u64) {}
}

impl fmt::Debug for dyn System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.target().name())
    }
}

/// Replaces the program of `launch` with another version. `version` is the path of the new program,
/// or of a directory that contains a program with the same name as the original.
fn replace_program(launch: Launch, version: &str) -> Launch {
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
