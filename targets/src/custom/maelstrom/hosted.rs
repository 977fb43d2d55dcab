//! The system that the options describe: unmodified nodes, reached by standard streams.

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
use tribunal_results::assumptions::ProtocolErrorPolicy;
use tribunal_results::options::OptionError;
use tribunal_results::{Assumptions, NodeId, Reason};

use super::board::{EndpointIndex, Switchboard};
use super::client::{self, Handshake, HandshakeState, MaelstromClient};
use super::envelope::{ProtocolErrorLog, WireLog};
use super::host::{self, NodePipes, SwitchboardThreads};
use super::options::Options;
use super::{WIRE_LOG, service};
use crate::node::{Launch, NodeSpec, Status};
use crate::target::network::Network;
use crate::target::{Client, ClientSpec, Configured, Facts, locked};

const OPERATIONS: &[OperationKind] = &[
    Read, Write, Cas, Add, Members, Increment, Count, Generate, Txn, Custom,
];

#[derive(Debug)]
struct HostedNode {
    listen: SocketAddr,
    /// The pipes of its last process, until the process has opened them.
    pipes: Option<NodePipes>,
    lives: u64,
    greeting: Handshake,
}

/// The target `maelstrom`, in one run.
pub struct Maelstrom {
    options: Options,
    network: Mutex<Option<(Arc<dyn Network>, u64)>>,
    host: Mutex<Option<Arc<SwitchboardThreads>>>,
    nodes: Mutex<BTreeMap<NodeId, HostedNode>>,
}

/// The directory with all files of a node, above its data directory.
fn folder(spec: &NodeSpec) -> &Path {
    spec.data.parent().unwrap_or(&spec.data)
}

impl Maelstrom {
    fn new(options: Options) -> Self {
        Self {
            options,
            network: Mutex::default(),
            host: Mutex::default(),
            nodes: Mutex::default(),
        }
    }

    /// The threads, which are started with the first node.
    fn host(&self, spec: &NodeSpec) -> io::Result<Arc<SwitchboardThreads>> {
        let mut host = locked(&self.host);
        if let Some(host) = &*host {
            return Ok(Arc::clone(host));
        }
        let network = locked(&self.network).clone();
        let (network, seed) = network.ok_or_else(|| io::Error::other("there is no network"))?;
        let since = Instant::now();
        let above = folder(spec).parent().unwrap_or(folder(spec));
        let violations =
            |id: &NodeId| ProtocolErrorLog::at(&above.join(&**id).join("stdout"), since);
        let nodes = spec.nodes.iter().map(|id| (id.clone(), violations(id)));
        let services = service::NAMES.into_iter().enumerate();
        let services = services.filter_map(|(nth, name)| {
            let made = service::make(name, seed.wrapping_add(nth as u64))?;
            Some((NodeId::from(name), made))
        });
        let (nodes, services) = (nodes.collect(), services.collect());
        let log = WireLog::at(&above.with_file_name(WIRE_LOG), self.options.log(), since);
        let board = Switchboard::new(nodes, services, &*network, self.options.fifo, log);
        let started = Arc::new(SwitchboardThreads::start(board, spec.nodes.clone())?);
        *host = Some(Arc::clone(&started));
        Ok(started)
    }

    /// Creates the pipes of a node's next process, and returns their paths.
    fn create_pipes(&self, spec: &NodeSpec) -> io::Result<[PathBuf; 2]> {
        std::fs::create_dir_all(folder(spec))?;
        let host = self.host(spec)?;
        let (pipes, ends) = {
            let _entered = host.handle.enter();
            host::create_pipes(folder(spec))?
        };
        let at = find(&host, &spec.id)?;
        let paths = [pipes.stdin.clone(), pipes.stdout.clone()];
        let mut nodes = locked(&self.nodes);
        let lives = nodes.get(&spec.id).map_or(0, |known| known.lives) + 1;
        host.connect(at, ends, lives);
        let known = HostedNode {
            listen: spec.listen,
            pipes: Some(pipes),
            lives,
            greeting: Handshake::default(),
        };
        nodes.insert(spec.id.clone(), known);
        Ok(paths)
    }

    fn listening_at(&self, address: SocketAddr) -> io::Result<NodeId> {
        let nodes = locked(&self.nodes);
        let node = nodes.iter().find(|(_, known)| known.listen == address);
        let node = node.map(|(id, _)| id.clone());
        node.ok_or_else(|| io::Error::other(format!("no node at {address}")))
    }

    /// The status of a node. Once all were started, the first request begins the handshake.
    fn how_is(&self, node: &NodeId) -> io::Result<Status> {
        let host = locked(&self.host).clone();
        let host = host.ok_or_else(|| io::Error::other("no node was started"))?;
        let mut known = locked(&self.nodes);
        let all: Vec<NodeId> = host.nodes();
        let missing = all.iter().find(|id| !known.contains_key(*id)).cloned();
        let own = known.get_mut(node);
        let own = own.ok_or_else(|| io::Error::other(format!("{node} was never started")))?;
        // The process has been started before its status is requested, so it has opened both pipes.
        own.pipes = None;
        let greeting = own.greeting.clone();
        if let (HandshakeState::New, None) = (greeting.state(), &missing) {
            let words = client::HandshakeParameters {
                node: node.clone(),
                nodes: all.clone(),
                neighbours: (self.options.speaks == super::MaelstromWorkload::Broadcast)
                    .then(|| self.options.neighbours.of(&all)),
            };
            let at = find(&host, node)?;
            greeting.set(HandshakeState::Greeted);
            let shared = Arc::clone(&host.shared);
            host.handle
                .spawn(client::greet(shared, at, words, greeting.clone()));
        }
        let detail = match (greeting.state(), missing) {
            (HandshakeState::Ready, _) => String::new(),
            (HandshakeState::Refused(why), _) => why,
            (_, Some(id)) => format!("it waits until {id} has been started"),
            (HandshakeState::New | HandshakeState::Greeted, None) => {
                "it has not answered `init` yet".into()
            }
            (HandshakeState::SetUp, None) => "it has not answered `topology` yet".into(),
        };
        Ok(Status {
            ready: greeting.state() == HandshakeState::Ready,
            detail,
            ..Status::default()
        })
    }

    fn dialogue(&self, spec: &ClientSpec) -> Result<MaelstromClient, Reason> {
        let no = |why: String| Reason::new("no-connection", why);
        let host = locked(&self.host).clone();
        let host = host.ok_or_else(|| no("no node was started".into()))?;
        let at = find(&host, &spec.node).map_err(|e| no(e.to_string()))?;
        let known = locked(&self.nodes);
        let state = known.get(&spec.node).map(|known| known.greeting.state());
        if state != Some(HandshakeState::Ready) {
            return Err(no(format!("{} has not answered `init` yet", spec.node)));
        }
        let shared = Arc::clone(&host.shared);
        let dialogue = MaelstromClient::open(shared, at, spec.node.clone(), self.options.speaks);
        dialogue.ok_or_else(|| no(format!("{}'s process does not run", spec.node)))
    }
}

fn find(host: &SwitchboardThreads, node: &NodeId) -> io::Result<EndpointIndex> {
    let at = host.shared.board().find(node);
    at.ok_or_else(|| io::Error::other(format!("{node} is no node of this cluster")))
}

impl Configured for Maelstrom {
    const FACTS: Facts = Facts {
        name: "maelstrom",
        about: "any Maelstrom node binary, unmodified",
        claims: "whatever its workload requires",
        operations: OPERATIONS,
        carries_lines: Some(&service::NAMES),
        ..Facts::DEFAULT
    };

    fn configure(options: &Json) -> Result<Self, OptionError> {
        Options::read(options).map(Self::new)
    }

    fn understands(&self, _: &[NodeId]) -> Result<Vec<OperationKind>, OptionError> {
        self.options.check()?;
        Ok(self.options.speaks.operations().to_vec())
    }

    fn first_node(&self) -> usize {
        self.options.first_node
    }

    fn assume(&self, assume: &mut Assumptions) {
        assume.protocol = Some(match self.options.strict_protocol {
            true => ProtocolErrorPolicy::Strict,
            false => ProtocolErrorPolicy::Told,
        });
    }

    fn attach(&self, network: Arc<dyn Network>, seed: u64) {
        *locked(&self.network) = Some((network, seed));
    }

    async fn close(&self) {
        locked(&self.host).take();
        locked(&self.nodes).clear();
    }

    /// If the pipes cannot be created, the process cannot be started, and the error says why.
    fn launch(&self, spec: &NodeSpec) -> Launch {
        let [stdin, stdout] = match self.create_pipes(spec) {
            Ok(paths) => paths.map(Some),
            Err(why) => {
                let why = PathBuf::from(format!("(no pipes for {}: {why})", spec.id));
                [Some(why.clone()), Some(why)]
            }
        };
        Launch {
            program: Some(self.options.program()),
            args: self.options.args.clone(),
            cwd: self.options.cwd.clone(),
            stdin,
            stdout,
            ..Launch::default()
        }
    }

    async fn status(&self, node: Option<&NodeId>, address: SocketAddr) -> io::Result<Status> {
        match node {
            Some(node) => self.how_is(node),
            None => self.how_is(&self.listening_at(address)?),
        }
    }

    async fn open(&self, spec: &ClientSpec) -> Result<Box<dyn Client>, Reason> {
        Ok(Box::new(self.dialogue(spec)?))
    }
}
