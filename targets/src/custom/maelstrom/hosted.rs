//! The target: unmodified Maelstrom nodes, connected through their standard input and output.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use serde_json::Value as Json;
use tokio::time::Instant;
use tribunal_results::OperationKind::{
    self, Add, Cas, Count, Custom, Generate, Increment, Members, Read, Txn, Write,
};
use tribunal_results::history::assumptions::ProtocolErrorPolicy;
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_results::{Assumptions, NodeId, Reason};

use super::board::{EndpointIndex, Switchboard};
use super::client::{self, Handshake, HandshakeState, MaelstromClient};
use super::envelope::{ProtocolErrorLog, WireLog};
use super::host::{self, NodePipes, SwitchboardThreads};
use super::options::Options;
use super::{WIRE_LOG, service};
use crate::node::{Launch, NodeSpec, StandardInput, Status};
use crate::target::network::Network;
use crate::target::{
    Client, ClientSpec, ParsingTarget, Pending, RegisteredTarget, System, TargetFacts, lock_mutex,
    numbered_node_names,
};

/// The target `maelstrom`.
pub static TARGET: ParsingTarget = ParsingTarget {
    facts: TargetFacts {
        name: "maelstrom",
        about: "any Maelstrom node binary, unmodified",
        claims: "the guarantees that its Maelstrom workload requires",
        operations: OPERATIONS,
        carries_lines: Some(&service::NAMES),
        ..TargetFacts::DEFAULT
    },
    options_schema: OptionsSchema::of::<Options>,
    parse: |options| Ok(Arc::new(Maelstrom::configure(options)?)),
};

const OPERATIONS: &[OperationKind] = &[
    Read, Write, Cas, Add, Members, Increment, Count, Generate, Txn, Custom,
];

#[derive(Debug)]
struct HostedNode {
    /// The pipes of the node's most recently launched process. Cleared once the process has opened
    /// them.
    pipes: Option<NodePipes>,
    incarnation: u64,
    handshake: Handshake,
}

/// The target `maelstrom`, in one run.
struct Maelstrom {
    options: Options,
    network: Mutex<Option<(Arc<dyn Network>, u64)>>,
    host: Mutex<Option<Arc<SwitchboardThreads>>>,
    nodes: Mutex<BTreeMap<NodeId, HostedNode>>,
}

/// Returns the directory that holds all files of a node, which is the parent of the node's data
/// directory.
fn node_directory(spec: &NodeSpec) -> &Path {
    spec.data.parent().unwrap_or(&spec.data)
}

impl Maelstrom {
    fn configure(options: &Json) -> Result<Self, OptionError> {
        Options::read(options).map(Self::new)
    }

    fn new(options: Options) -> Self {
        Self {
            options,
            network: Mutex::default(),
            host: Mutex::default(),
            nodes: Mutex::default(),
        }
    }

    /// Returns the switchboard's threads, and starts them on the first call.
    fn ensure_threads(&self, spec: &NodeSpec) -> io::Result<Arc<SwitchboardThreads>> {
        let mut host = lock_mutex(&self.host);
        if let Some(host) = &*host {
            return Ok(Arc::clone(host));
        }
        let network = lock_mutex(&self.network).clone();
        let (network, seed) =
            network.ok_or_else(|| io::Error::other("no network is attached to the target"))?;
        let since = Instant::now();
        let nodes_directory = node_directory(spec)
            .parent()
            .unwrap_or(node_directory(spec));
        let violations =
            |id: &NodeId| ProtocolErrorLog::new(&nodes_directory.join(&**id).join("stdout"), since);
        let nodes = spec.nodes.iter().map(|id| (id.clone(), violations(id)));
        let services = service::NAMES.into_iter().enumerate();
        let services = services.filter_map(|(nth, name)| {
            let service = service::create_service(name, seed.wrapping_add(nth as u64))?;
            Some((NodeId::from(name), service))
        });
        let (nodes, services) = (nodes.collect(), services.collect());
        let log = WireLog::new(
            &nodes_directory.with_file_name(WIRE_LOG),
            self.options.log_filter(),
            since,
        );
        let board = Switchboard::new(nodes, services, &*network, self.options.fifo, log);
        let started = Arc::new(SwitchboardThreads::start(board, spec.nodes.clone())?);
        *host = Some(Arc::clone(&started));
        Ok(started)
    }

    /// Registers the next incarnation of a node, and returns the paths of its new stdin and stdout pipes.
    fn begin_incarnation(&self, spec: &NodeSpec) -> io::Result<[PathBuf; 2]> {
        std::fs::create_dir_all(node_directory(spec))?;
        let host = self.ensure_threads(spec)?;
        let (pipes, ends) = {
            // The pipes must be registered with the host's runtime, which reads and writes them.
            let _runtime = host.handle.enter();
            host::create_pipes(node_directory(spec))?
        };
        let index = find_endpoint(&host, &spec.id)?;
        let paths = [pipes.stdin.clone(), pipes.stdout.clone()];
        let mut nodes = lock_mutex(&self.nodes);
        let incarnation = nodes.get(&spec.id).map_or(0, |known| known.incarnation) + 1;
        host.connect_pipes(index, ends, incarnation);
        let node = HostedNode {
            pipes: Some(pipes),
            incarnation,
            handshake: Handshake::default(),
        };
        nodes.insert(spec.id.clone(), node);
        Ok(paths)
    }

    /// The status of a node. Once all nodes have started, the first call begins the handshake.
    fn query_status(&self, node: &NodeId) -> io::Result<Status> {
        let host = lock_mutex(&self.host).clone();
        let host = host.ok_or_else(|| io::Error::other("no node was started"))?;
        let mut known = lock_mutex(&self.nodes);
        let node_ids: Vec<NodeId> = host.nodes();
        let missing = node_ids.iter().find(|id| !known.contains_key(*id)).cloned();
        let state = known.get_mut(node);
        let state = state.ok_or_else(|| io::Error::other(format!("{node} was never started")))?;
        // The process has been started before its status is requested, so it has opened both pipes.
        state.pipes = None;
        let handshake = state.handshake.clone();
        if let (HandshakeState::New, None) = (handshake.state(), &missing) {
            let parameters = client::HandshakeParameters {
                node: node.clone(),
                nodes: node_ids.clone(),
                neighbours: (self.options.speaks == super::MaelstromWorkload::Broadcast)
                    .then(|| self.options.neighbours.neighbour_lists(&node_ids)),
            };
            let index = find_endpoint(&host, node)?;
            handshake.set_state(HandshakeState::InitSent);
            let shared = Arc::clone(&host.shared);
            host.handle.spawn(client::run_handshake(
                shared,
                index,
                parameters,
                handshake.clone(),
            ));
        }
        let detail = match (handshake.state(), missing) {
            (HandshakeState::Ready, _) => String::new(),
            (HandshakeState::Failed(reason), _) => reason,
            (_, Some(id)) => format!("waiting for {id} to start"),
            (HandshakeState::New | HandshakeState::InitSent, None) => {
                "the node has not answered `init` yet".into()
            }
            (HandshakeState::TopologySent, None) => {
                "the node has not answered `topology` yet".into()
            }
        };
        Ok(Status {
            ready: handshake.state() == HandshakeState::Ready,
            detail,
            ..Status::default()
        })
    }

    fn open_client(&self, spec: &ClientSpec) -> Result<MaelstromClient, Reason> {
        let no_connection = |reason: String| Reason::new("no-connection", reason);
        let host = lock_mutex(&self.host).clone();
        let host = host.ok_or_else(|| no_connection("no node was started".into()))?;
        let index = find_endpoint(&host, &spec.node).map_err(|e| no_connection(e.to_string()))?;
        let known = lock_mutex(&self.nodes);
        let state = known.get(&spec.node).map(|known| known.handshake.state());
        if state != Some(HandshakeState::Ready) {
            return Err(no_connection(format!(
                "{} has not answered `init` yet",
                spec.node
            )));
        }
        let shared = Arc::clone(&host.shared);
        let client = MaelstromClient::open(shared, index, spec.node.clone(), self.options.speaks);
        client.ok_or_else(|| no_connection(format!("{}'s process is not running", spec.node)))
    }
}

fn find_endpoint(host: &SwitchboardThreads, node: &NodeId) -> io::Result<EndpointIndex> {
    let index = host.shared.lock_board().find_endpoint(node);
    index.ok_or_else(|| io::Error::other(format!("{node} is not a node of this cluster")))
}

impl System for Maelstrom {
    fn target(&self) -> &'static dyn RegisteredTarget {
        &TARGET
    }

    fn understands(&self, _: &[NodeId]) -> Result<Vec<OperationKind>, OptionError> {
        self.options.check()?;
        Ok(self.options.speaks.operations().to_vec())
    }

    fn node_names(&self, count: usize) -> Vec<String> {
        numbered_node_names(self.options.first_node, count)
    }

    fn assume(&self, assume: &mut Assumptions) {
        assume.protocol = Some(match self.options.strict_protocol {
            true => ProtocolErrorPolicy::Strict,
            false => ProtocolErrorPolicy::Told,
        });
    }

    fn attach(&self, network: Arc<dyn Network>, seed: u64) {
        *lock_mutex(&self.network) = Some((network, seed));
    }

    fn close(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            lock_mutex(&self.host).take();
            lock_mutex(&self.nodes).clear();
        })
    }

    /// If the node's pipes cannot be created, the returned launch has the error text in place of
    /// the pipe paths. Starting the process then fails with a message that shows the cause.
    fn launch(&self, spec: &NodeSpec) -> Launch {
        let [stdin, stdout] = match self.begin_incarnation(spec) {
            Ok(paths) => paths.map(Some),
            Err(reason) => {
                let reason = PathBuf::from(format!("(no pipes for {}: {reason})", spec.id));
                [Some(reason.clone()), Some(reason)]
            }
        };
        Launch {
            program: Some(self.options.program_path()),
            args: self.options.args.clone(),
            cwd: self.options.cwd.clone(),
            stdin: stdin.map(StandardInput::File),
            stdout,
            ..Launch::default()
        }
    }

    fn status<'a>(&'a self, node: &'a NodeId, _: SocketAddr) -> Pending<'a, io::Result<Status>> {
        Box::pin(async { self.query_status(node) })
    }

    fn open<'a>(&'a self, spec: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>> {
        Box::pin(async move { Ok(Box::new(self.open_client(spec)?) as Box<dyn Client>) })
    }
}
