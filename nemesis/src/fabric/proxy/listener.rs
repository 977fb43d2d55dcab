//! A listening address of the proxy, and the connections that it accepts.

use std::fmt;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tribunal_results::NodeId;
use tribunal_targets::target::network::CLIENTS;

use super::ConnectionReset;
use super::gate::{Gate, NodeGates};
use super::one_sided::{ProxiedSockets, wait_for_one_sided_close, wait_for_segment};
use super::pump::{CHUNK_BYTES, Pump, SharedConnection};
use crate::fabric::address::NetworkAddress;
use crate::fabric::decision::Ending;
use crate::fabric::links::answers::AnswerDetector;
use crate::fabric::links::link::{Link, Transport, add_count};
use crate::fabric::requests::{Conversation, RequestObserver, Speaker};
use crate::lock_mutex;
use crate::points::Site;

/// Maximum concurrent connections per address. Further ones wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 1024;

/// Back-off after a failed `accept`, for example when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// Identifies the owners of sockets.
pub trait SocketOwners: Send + Sync + fmt::Debug {
    /// Returns the owner of the socket that has the local address `local` and is connected to
    /// `peer`. The owner is a node, or `clients` if no node owns the socket. Returns `None` if the
    /// socket no longer exists. This method may block.
    fn owner(&self, local: SocketAddr, peer: SocketAddr) -> Option<NodeId>;
}

/// A listening address of the proxy. If several nodes share it, the owner of the connecting socket
/// selects the route.
#[derive(Debug, Default)]
pub(crate) struct ProxyListener {
    pub(crate) routes: Vec<(NodeId, Arc<ProxyRoute>)>,
    /// Identifies the connecting node if there are several routes.
    pub(crate) owners: Option<Arc<dyn SocketOwners>>,
}

impl ProxyListener {
    /// Adds this proxy's gate to those of the node to which all its routes lead.
    pub(crate) fn register_gate(&self, gate: &Arc<Gate>) {
        let links = self
            .routes
            .iter()
            .map(|(_, route)| [&route.forward, &route.reverse].map(Arc::clone));
        if let Some((_, route)) = self.routes.first() {
            route.gates.add(gate, links.collect());
        }
    }

    /// Accepts connections until `retired` is set or closed, and drops it once `listener` is dropped.
    /// Serves them until `stop` is set, then aborts them and waits for their tasks.
    pub(crate) async fn accept_connections(
        self: Arc<Self>,
        listener: Arc<Gate>,
        mut retired: watch::Receiver<bool>,
        mut stop: watch::Receiver<bool>,
    ) {
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        let mut connections = JoinSet::new();
        loop {
            let accept = async {
                // Take the permit first, so that excess connections stay in the backlog.
                let permit = Arc::clone(&permits).acquire_owned().await;
                (listener.accept().await, permit)
            };
            tokio::select! {
                biased;
                () = wait_for_stop(&mut stop) => break,
                () = wait_for_stop(&mut retired) => break,
                // Reap finished tasks, so that the set does not grow without bound.
                Some(_) = connections.join_next() => {}
                (accepted, permit) = accept => match accepted {
                    Ok((client, near)) => {
                        let proxy = Arc::clone(&self);
                        connections.spawn(async move {
                            proxy.handle_connection(client, near).await;
                            drop(permit);
                        });
                        // A node that connects in a tight loop must not delay the other links.
                        tokio::task::yield_now().await;
                    }
                    Err(e) => {
                        let address = listener.address;
                        tracing::warn!("the proxy at {address} cannot accept a connection: {e}");
                        sleep(ACCEPT_PAUSE).await;
                    }
                }
            }
        }
        drop((listener, retired));
        tokio::select! {
            biased;
            () = wait_for_stop(&mut stop) => {}
            () = async { while connections.join_next().await.is_some() {} } => {}
        }
        connections.shutdown().await;
    }

    /// Forwards one connection along the route of the node or client that opened it. Resets the
    /// connection if its origin is unknown.
    async fn handle_connection(&self, client: TcpStream, peer: SocketAddr) {
        if let Some(route) = self.find_route(&client, peer).await {
            route.serve_connection(client).await;
        } else {
            tracing::debug!(
                "resetting a connection from {peer}: it belongs to no known node or client"
            );
            // Setting zero linger fails only if the socket is already closed, so ignore errors.
            let _ = client.set_zero_linger();
        }
    }

    /// Returns the route of the node or client that opened the connection; `None` if it is unknown.
    async fn find_route(&self, client: &TcpStream, peer: SocketAddr) -> Option<&Arc<ProxyRoute>> {
        if let [(_, only)] = &self.routes[..] {
            return Some(only);
        }
        let local = client.local_addr().ok()?;
        let owners = Arc::clone(self.owners.as_ref()?);
        // The lookup may block, so keep it off the threads that forward bytes.
        let lookup = tokio::task::spawn_blocking(move || owners.owner(peer, local));
        let caller = lookup.await.ok()??;
        let mut routes = self.routes.iter();
        routes
            .find(|(from, _)| *from == caller)
            .map(|(_, route)| route)
    }
}

/// Waits until the fabric is closed or dropped.
pub(crate) async fn wait_for_stop(stop: &mut watch::Receiver<bool>) {
    // An error means that the fabric was dropped.
    let _ = stop.wait_for(|stopped| *stopped).await;
}

/// A client that sees the reset first may never read the bytes before it.
const RESET_DELAY: Duration = Duration::from_millis(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The destination of a connection, and the links for its two directions.
#[derive(Debug)]
pub(crate) struct ProxyRoute {
    /// The link for bytes from the connecting side to the accepting side.
    pub(crate) forward: Arc<Link>,
    /// The link for bytes from the accepting side back to the connecting side.
    pub(crate) reverse: Arc<Link>,
    /// They have the address at which the accepting side listens.
    pub(crate) gates: Arc<NodeGates>,
    /// The gates of the connecting side, if they must be probed to learn that it listens.
    pub(crate) caller_gates: Option<Arc<NodeGates>>,
    pub(crate) site: Site,
    pub(crate) requests: Arc<RequestObserver>,
}

impl ProxyRoute {
    /// Forwards one connection until it closes. Resets both ends on an error, or if a rule demands
    /// it.
    pub(crate) async fn serve_connection(&self, client: TcpStream) {
        // A node that has just begun to listen may ask its peer to call back.
        if let Some(caller) = self
            .caller_gates
            .as_ref()
            .filter(|gates| gates.is_refusing())
        {
            caller.probe();
        }
        let mut sockets = ProxiedSockets {
            client: Some(client),
            node: None,
        };
        let result = if self.forward.subscribe_to_rule().borrow().refuse {
            add_count(&self.forward.tally.refused, 1);
            Err(ConnectionReset)
        } else {
            self.proxy_unless_isolated(&mut sockets).await
        };
        if result.is_err() {
            // If the node is gone, the client's next attempt must be refused.
            self.gates.probe();
            sockets.reset_both();
        }
    }

    async fn proxy_unless_isolated(
        &self,
        sockets: &mut ProxiedSockets,
    ) -> Result<(), ConnectionReset> {
        let is_from_client = self.site.from.as_deref() == Some(CLIENTS);
        let client = sockets.client.as_ref().filter(|_| is_from_client);
        let Some(peer) = client.and_then(|it| it.peer_addr().ok()) else {
            return self.proxy_connection(sockets).await;
        };
        tokio::select! {
            biased;
            () = with_own_waker(self.requests.isolation.wait_until_isolated(peer.port())) => {}
            result = self.proxy_connection(sockets) => return result,
        }
        let _may_be_closed = sockets.node.take().map(|it| it.set_zero_linger());
        self.requests.isolation.wait_for_end().await;
        Err(ConnectionReset)
    }

    /// Connects to the node and forwards bytes until both ends have closed or a reset is due.
    async fn proxy_connection(&self, sockets: &mut ProxiedSockets) -> Result<(), ConnectionReset> {
        let client = sockets.client.as_mut().ok_or(ConnectionReset)?;
        let mut reset = pin!(with_own_waker(self.wait_for_reset()));
        // Subscribe before connecting, so that a rule that is set meanwhile is not missed.
        let one_sided = wait_for_one_sided_close(&self.forward, &self.reverse);
        let buffered = tokio::select! {
            biased;
            () = &mut reset => return Err(ConnectionReset),
            buffered = self.wait_while_cut(client) => buffered?,
        };
        let answers = AnswerDetector::new(&self.reverse.sender);
        // Do not cancel the connect call: dropping its socket would send the node a FIN instead of
        // an RST.
        let connected = timeout(CONNECT_TIMEOUT, self.destination_of(client).connect()).await;
        let node = sockets.node.insert(
            connected
                .map_err(|_| ConnectionReset)?
                .map_err(|_| ConnectionReset)?,
        );
        add_count(&self.forward.tally.opened, 1);
        self.forward
            .record_port(Transport::Tcp, self.gates.address.address.port());
        lock_mutex(&self.gates.source_ports).extend(node.local_addr().map(|it| it.port()));
        let close = tokio::select! {
            biased;
            () = &mut reset => return Err(ConnectionReset),
            close = with_own_waker(one_sided) => close,
            result = self.forward_bytes(client, node, buffered, answers) => return result,
        };
        // A half-open or slow-close rule closes one end of the connection. Forwarding has stopped,
        // but a reset rule still applies.
        tokio::select! {
            biased;
            () = reset => Err(ConnectionReset),
            result = close.close_one_end(sockets) => result,
        }
    }

    /// A node that listens on all addresses is reached at the one that the caller has dialled.
    fn destination_of(&self, client: &TcpStream) -> NetworkAddress {
        let mut destination = self.gates.address.clone();
        if destination.address.ip().is_unspecified()
            && let Ok(dialled) = client.local_addr()
        {
            destination.address = dialled;
        }
        destination
    }

    async fn forward_bytes(
        &self,
        client: &mut TcpStream,
        node: &mut TcpStream,
        buffered: Vec<u8>,
        answers: AnswerDetector,
    ) -> Result<(), ConnectionReset> {
        // Nagle's algorithm would add delays that no rule has set.
        for socket in [&*client, &*node] {
            socket.set_nodelay(true).map_err(|_| ConnectionReset)?;
        }
        let server = self.destination_of(client);
        let (client_reader, client_writer) = client.split();
        let (node_reader, node_writer) = node.split();
        let mut conversation = Conversation::new(&self.requests, self.site.clone(), server);
        conversation.hear(Speaker::Client, &buffered, false);
        let shared = SharedConnection {
            conversation: conversation.into(),
            closed_with: Default::default(),
            answers: answers.into(),
            wait: Default::default(),
            requests: Arc::clone(&self.forward),
            replies: Arc::clone(&self.reverse),
        };
        let (requests, replies) = ((&shared, Speaker::Client), (&shared, Speaker::Server));
        let forward = Pump::new(
            client_reader,
            node_writer,
            &self.forward,
            &self.reverse,
            requests,
        );
        let reverse = Pump::new(
            node_reader,
            client_writer,
            &self.reverse,
            &self.forward,
            replies,
        )
        .probing_on_close(&self.gates);
        // Each direction ends separately, which preserves half-closes. A reset ends both.
        let ended = tokio::try_join!(
            forward.forward_until_eof(buffered),
            reverse.forward_until_eof(Vec::new())
        );
        let Some(closing) = shared.closed_with.get() else {
            return ended.map(drop);
        };
        drop(tribunal_targets::custom::http::InjectedClose::begin());
        // The client may be gone, which is no error.
        let _ = client.write_all(&closing.last_bytes).await;
        match closing.ending {
            Ending::Close => return client.shutdown().await.or(Ok(())),
            Ending::Reset => sleep(RESET_DELAY).await,
            Ending::Silence => {
                let _ = node.shutdown().await;
                wait_for_segment(client).await;
            }
        }
        Err(ConnectionReset)
    }

    /// Waits until a rule of either direction resets this connection.
    async fn wait_for_reset(&self) {
        tokio::select! {
            biased;
            () = wait_for_reset(&self.forward) => {}
            () = wait_for_reset(&self.reverse) => {}
        }
    }

    /// Waits until no partition blocks either direction, and returns the bytes that the client sent
    /// meanwhile.
    /// If the client gives up first, the node never sees the attempt, as if its SYN had been lost.
    async fn wait_while_cut(&self, client: &mut TcpStream) -> Result<Vec<u8>, ConnectionReset> {
        let mut buffered = Vec::new();
        let (mut forward, mut reverse) = (
            self.forward.subscribe_to_rule(),
            self.reverse.subscribe_to_rule(),
        );
        if !forward.borrow().cut && !reverse.borrow().cut {
            return Ok(buffered);
        }
        add_count(&self.forward.tally.attempts_while_cut, 1);
        self.gates.note_cut_connection();
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            if !forward.borrow_and_update().cut && !reverse.borrow_and_update().cut {
                return Ok(buffered);
            }
            // Keep reading, to notice if the client disconnects. Buffer at most one chunk, so that
            // the client sees backpressure.
            let free = CHUNK_BYTES - buffered.len();
            tokio::select! {
                changed = forward.changed() => changed.map_err(|_| ConnectionReset)?,
                changed = reverse.changed() => changed.map_err(|_| ConnectionReset)?,
                read = client.read(&mut buffer[..free]), if free > 0 => match read {
                    Ok(n) if n > 0 => {
                        add_count(&self.forward.tally.bytes_held, n);
                        buffered.extend_from_slice(&buffer[..n]);
                    }
                    _ => return Err(ConnectionReset),
                },
            }
        }
    }
}

/// Waits until the link's rule resets this connection, or the link's connections are aborted.
async fn wait_for_reset(link: &Link) {
    let mut rule = link.subscribe_to_rule();
    // If a reset rule is already set, reset the connection when it reaches the rule's age. If one
    // is set later, reset the connection immediately.
    let mut age = rule.borrow_and_update().reset;
    let mut abort = link.subscribe_to_abort();
    loop {
        let old_enough = async {
            match age {
                Some(age) => sleep(age).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = abort.changed() => break,
            () = old_enough => break,
            changed = rule.changed() => {
                if changed.is_err() || rule.borrow_and_update().reset.is_some() {
                    break;
                }
                age = None;
            }
        }
    }
    add_count(&link.tally.reset, 1);
}

/// Polls a future only when it was woken itself, and not for each message that its task forwards.
async fn with_own_waker<F: Future>(future: F) -> F::Output {
    FuturesUnordered::from_iter([future])
        .select_next_some()
        .await
}
