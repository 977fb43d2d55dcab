//! Makes the proxies of a node refuse connections while the node does, and ignore them across a partition.
//!
//! The kernel completes a handshake before the proxy sees it, so a proxy can refuse only by not
//! listening. It stops only after the node itself has refused a probe; in any doubt, it listens.

use std::collections::HashSet;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use socket2::{SockAddr, Socket, Type};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tribunal_targets::target::namespace::NetworkNamespace;

use super::silence::{AcceptQueue, count_drops};
use crate::fabric::address::NetworkAddress;
use crate::fabric::links::link::{Link, add_count};
use crate::lock_mutex;

const BACKLOG: i32 = 1024;
/// The pauses between probes. They matter only if no exit, readiness or traffic reveals a change.
const INTERVAL_WHILE_LISTENING: Duration = Duration::from_millis(50);
const INTERVAL_WHILE_REFUSING: Duration = Duration::from_millis(5);

/// What happens to an attempt to connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GateMode {
    Accept,
    Refuse,
    Ignore,
}

/// A listening socket that can stop listening without giving up its address.
#[derive(Debug)]
pub(crate) struct Gate {
    socket: Socket,
    pub(crate) address: SocketAddr,
    namespace: Option<Arc<NetworkNamespace>>,
    /// Changes only while `queue` is locked.
    mode: watch::Sender<GateMode>,
    queue: Mutex<AcceptQueue>,
}

impl Gate {
    /// Listens in the network of this process.
    pub(crate) fn bind(address: SocketAddr) -> io::Result<Self> {
        Self::bind_in_network(address.into())
    }

    pub(crate) fn bind_in_network(place: NetworkAddress) -> io::Result<Self> {
        let socket = place.new_socket(Type::STREAM)?;
        let NetworkAddress { address, namespace } = place;
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        if address.port() == 0 {
            // A socket that stops listening keeps its port only if it has asked for that port.
            let chosen = socket.local_addr()?.as_socket();
            let address = chosen.ok_or(io::ErrorKind::AddrNotAvailable)?;
            return Self::bind_in_network(NetworkAddress { address, namespace });
        }
        socket.listen(BACKLOG)?;
        Ok(Self {
            socket,
            address,
            namespace,
            mode: watch::Sender::new(GateMode::Accept),
            queue: Mutex::default(),
        })
    }

    /// A gate that cannot enter the mode accepts connections.
    fn set_mode(&self, mode: GateMode) -> io::Result<()> {
        let mut queue = lock_mutex(&self.queue);
        let previous = *self.mode.borrow();
        if previous == mode {
            return Ok(());
        }
        // Without `SO_REUSEADDR`, no other socket can take the address of a gate that refuses.
        self.socket.set_reuse_address(mode != GateMode::Refuse)?;
        let result = match (previous, mode) {
            (_, GateMode::Refuse) => {
                *queue = AcceptQueue::default();
                self.socket.shutdown(std::net::Shutdown::Read)
            }
            (_, GateMode::Ignore) => {
                let (address, namespace) = (self.address, self.namespace.clone());
                queue.fill(&self.socket, &NetworkAddress { address, namespace })
            }
            (GateMode::Ignore, GateMode::Accept) => queue.drain(&self.socket),
            (_, GateMode::Accept) => Ok(()),
        };
        let mode = if result.is_ok() {
            mode
        } else {
            GateMode::Accept
        };
        if mode == GateMode::Accept {
            self.socket.listen(BACKLOG)?;
        }
        self.mode.send_replace(mode);
        result
    }

    /// `None` if no connection can arrive in the current mode.
    fn try_accept(&self) -> io::Result<Option<(Socket, SockAddr)>> {
        let mut queue = lock_mutex(&self.queue);
        match queue.pop_accepted() {
            None if *self.mode.borrow() == GateMode::Accept => self.socket.accept().map(Some),
            earlier => Ok(earlier),
        }
    }

    /// Waits for a connection. Only one task may do so at a time.
    pub(super) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let mut mode = self.mode.subscribe();
        loop {
            match self.try_accept() {
                Ok(Some((socket, peer))) => {
                    socket.set_nonblocking(true)?;
                    let peer = peer.as_socket().ok_or(io::ErrorKind::InvalidData)?;
                    return Ok((TcpStream::from_std(socket.into())?, peer));
                }
                // The sender is a field of `self`, so this cannot fail.
                Ok(None) => drop(mode.changed().await),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                    // Register anew for each wait, because tokio treats a shutdown as permanent.
                    let descriptor = std::os::fd::AsFd::as_fd(&self.socket);
                    #[expect(unsafe_code, reason = "a registered descriptor must stay open")]
                    // SAFETY: the borrow keeps the descriptor open while it is registered.
                    let registered =
                        unsafe { AsyncFd::register_with_interest(descriptor, Interest::READABLE) }?;
                    tokio::select! {
                        ready = registered.readable() => ready?.retain_ready(),
                        _ = mode.changed() => {}
                    }
                }
                Err(e) => return Err(e),
            }
        }
    }
}

/// Whether a local address refuses connections. A listening program does not see the probe: the
/// last ACK of the handshake is delayed, and an RST is sent first. This takes microseconds, whereas
/// reading `/proc/net/tcp` takes milliseconds and can skip rows.
fn is_refused(server: &NetworkAddress) -> bool {
    /// A probe gets no answer if the backlog is full, but also if a closed connection from the same
    /// port is still in `TIME_WAIT`. Each further probe has another port.
    const PROBES_MAX: usize = 16;
    let probe = || -> io::Result<Option<bool>> {
        let socket = server.new_socket(Type::STREAM)?;
        socket.set_tcp_quickack(false)?;
        socket.set_linger(Some(Duration::ZERO))?;
        let started = socket.connect(&server.address.into());
        // On loopback, the answer arrives during the call.
        let result = socket.take_error()?.map_or(started, Err);
        let is_refused = result.is_err_and(|e| e.kind() == io::ErrorKind::ConnectionRefused);
        Ok((is_refused || socket.peer_addr().is_ok()).then_some(is_refused))
    };
    (0..PROBES_MAX).find_map(|_| probe().unwrap_or(Some(false))) == Some(true)
}

/// The gates of all proxies that lead to one address of a node.
#[derive(Debug)]
pub(crate) struct NodeGates {
    /// The address on which the node itself listens.
    pub(crate) address: NetworkAddress,
    state: Mutex<GatesState>,
    changed: Notify,
    /// The ports from which proxies have connected to the node.
    pub(crate) source_ports: Mutex<HashSet<u16>>,
}

#[derive(Debug, Default)]
struct GatesState {
    is_following: bool,
    is_refusing: bool,
    has_accepted_across_cut: bool,
    gates: Vec<RoutedGate>,
}

#[derive(Debug)]
struct RoutedGate {
    /// The task that accepts connections owns the gate.
    gate: std::sync::Weak<Gate>,
    /// Both directions of each route.
    routes: Vec<[Arc<Link>; 2]>,
    /// While it ignores connections: a cut link, and the socket's drops that are already counted.
    silence: Option<(Arc<Link>, u32)>,
}

impl RoutedGate {
    /// For each route, a direction that is cut.
    fn cuts(&self) -> impl Iterator<Item = Option<&Arc<Link>>> {
        self.routes
            .iter()
            .map(|links| links.iter().find(|it| it.current_rule().cut))
    }

    fn update_mode(&mut self, gate: &Gate, is_node_refusing: bool) -> io::Result<()> {
        let cut = self.cuts().reduce(Option::and).flatten().cloned();
        if let Some((link, counted)) = self.silence.take() {
            let attempts = count_drops(&gate.socket)?.wrapping_sub(counted);
            add_count(&link.tally.attempts_while_cut, attempts as usize);
        }
        match cut {
            Some(link) => {
                gate.set_mode(GateMode::Ignore)?;
                self.silence = Some((link, count_drops(&gate.socket)?));
                Ok(())
            }
            // A refusal cannot cross a partition.
            None if is_node_refusing && self.cuts().all(|it| it.is_none()) => {
                gate.set_mode(GateMode::Refuse)
            }
            None => gate.set_mode(GateMode::Accept),
        }
    }
}

impl GatesState {
    fn update_gates(&mut self) {
        for routed in self.gates.iter_mut().filter(|_| self.is_following) {
            if let Some(gate) = routed.gate.upgrade()
                && let Err(e) = routed.update_mode(&gate, self.is_refusing)
            {
                tracing::error!(
                    "the proxy at {} cannot start or stop accepting connections: {e}",
                    gate.address
                );
            }
        }
    }
}

impl NodeGates {
    pub(crate) fn new(address: NetworkAddress) -> Self {
        Self {
            address,
            state: Mutex::default(),
            changed: Notify::new(),
            source_ports: Mutex::default(),
        }
    }

    pub(crate) fn add(&self, gate: &Arc<Gate>, routes: Vec<[Arc<Link>; 2]>) {
        let gate = Arc::downgrade(gate);
        lock_mutex(&self.state).gates.push(RoutedGate {
            gate,
            routes,
            silence: None,
        });
    }

    /// Notes a connection on a cut link. If its gate is silent, the handshake came just before the cut.
    pub(super) fn note_cut_connection(&self) {
        let mut state = lock_mutex(&self.state);
        state.has_accepted_across_cut |= state
            .gates
            .iter()
            .any(|it| it.silence.is_none() && it.cuts().any(|cut| cut.is_some()));
    }

    pub(crate) fn has_accepted_across_cut(&self) -> bool {
        lock_mutex(&self.state).has_accepted_across_cut
    }

    /// Probes the node now, and returns a future that keeps doing so.
    pub(crate) fn follow(self: Arc<Self>) -> impl Future<Output = ()> {
        lock_mutex(&self.state).is_following = true;
        self.probe();
        async move {
            loop {
                let interval = match self.is_refusing() {
                    true => INTERVAL_WHILE_REFUSING,
                    false => INTERVAL_WHILE_LISTENING,
                };
                if timeout(interval, self.changed.notified()).await.is_err() {
                    self.probe();
                }
            }
        }
    }

    pub(crate) fn is_refusing(&self) -> bool {
        lock_mutex(&self.state).is_refusing
    }

    /// Probes the node, and opens or closes its gates before returning.
    pub(crate) fn probe(&self) {
        // Probe under the lock, so that an older answer never replaces a newer one.
        let mut state = lock_mutex(&self.state);
        let is_refusing = state.is_following && is_refused(&self.address);
        if std::mem::replace(&mut state.is_refusing, is_refusing) != is_refusing {
            state.update_gates();
            self.changed.notify_one();
        }
    }

    /// Must be called after the rule of a link from or to the node has changed.
    pub(crate) fn apply_rules(&self) {
        lock_mutex(&self.state).update_gates();
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;
    use tribunal_targets::Router as _;

    use super::*;
    use crate::fabric::{Fabric, LinkRule, LinkSpec};

    const PATIENCE: Duration = Duration::from_secs(20);

    fn is_refused(address: SocketAddr) -> bool {
        super::is_refused(&address.into())
    }

    impl Gate {
        fn set_open(&self, is_open: bool) -> io::Result<()> {
            self.set_mode(if is_open {
                GateMode::Accept
            } else {
                GateMode::Refuse
            })
        }
    }

    /// The links from `a` and `c` to `b`, and the socket of `b`.
    async fn open_fabric() -> (Arc<Fabric>, Gate) {
        let listen = SocketAddr::from(([127, 0, 0, 2], 0));
        let node = Gate::bind(listen).unwrap();
        let link = |from: &str| LinkSpec {
            from: from.into(),
            to: "b".into(),
            listen,
            dial: node.address,
        };
        let fabric = Fabric::open(Default::default(), vec![link("a"), link("c")], 1)
            .await
            .unwrap();
        fabric.follow_listeners();
        (fabric, node)
    }

    #[tokio::test]
    async fn a_proxy_ignores_connections_across_a_cut_and_otherwise_refuses_as_its_node_does() {
        let (fabric, node) = open_fabric().await;
        let rng = &mut crate::rng::stream(1, &[]);
        let (mut is_listening, mut cuts) = (true, [false; 2]);
        let mut ignored = 0;
        for step in 0..200 {
            if let side @ 0..2 = rng.random_range(0..3) {
                let (from, to) = [("a", "b"), ("b", "a")][side];
                cuts[side] ^= true;
                match cuts[side] {
                    true => assert!(fabric.set(from, to, LinkRule::cut())),
                    false => fabric.clear(from, to),
                }
            } else {
                is_listening ^= true;
                node.set_open(is_listening).unwrap();
                fabric.probe_listener("b");
            }
            for (from, is_cut) in [("a", cuts.contains(&true)), ("c", false)] {
                let address = fabric.address(from, "b").unwrap();
                if is_cut {
                    // On loopback, an answer would arrive during the call.
                    let socket = NetworkAddress::from(address)
                        .new_socket(Type::STREAM)
                        .unwrap();
                    socket.connect(&address.into()).unwrap_err();
                    assert!(
                        socket.peer_addr().is_err() && socket.take_error().unwrap().is_none(),
                        "step {step}"
                    );
                    ignored += 1;
                    continue;
                }
                let connected = TcpStream::connect(address).await;
                let expected = (!is_listening).then_some(io::ErrorKind::ConnectionRefused);
                assert_eq!(
                    connected.as_ref().err().map(io::Error::kind),
                    expected,
                    "step {step}"
                );
                assert!(Gate::bind(address).is_err(), "the address stays reserved");
                if is_listening {
                    timeout(PATIENCE, node.accept()).await.unwrap().unwrap();
                }
            }
        }
        fabric.clear_all();
        assert!(
            fabric.counters("a", "b").attempts_while_cut
                + fabric.counters("b", "a").attempts_while_cut
                >= ignored
        );
        assert!(!fabric.has_connected_across_cut());
    }

    #[tokio::test]
    async fn a_node_is_followed_without_hints_and_sees_no_probe() {
        let (fabric, node) = open_fabric().await;
        for is_listening in [false, true] {
            node.set_open(is_listening).unwrap();
            let followed = async {
                while is_refused(fabric.address("a", "b").unwrap()) == is_listening {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            };
            timeout(PATIENCE, followed).await.unwrap();
        }
        assert_eq!(
            node.socket.accept().unwrap_err().kind(),
            io::ErrorKind::WouldBlock
        );
    }

    #[tokio::test]
    async fn a_client_that_sees_its_node_exit_is_refused_at_once() {
        let (fabric, node) = open_fabric().await;
        let address = fabric.address("a", "b").unwrap();
        let client = TcpStream::connect(address).await.unwrap();
        let accepted = node.accept().await.unwrap();
        node.set_open(false).unwrap();
        drop(accepted);
        client.readable().await.unwrap();
        assert!(is_refused(address));
    }

    #[test]
    fn connections_in_time_wait_do_not_hide_a_refusal() {
        let node = Gate::bind(([127, 0, 0, 2], 0).into()).unwrap();
        node.socket.set_nonblocking(false).unwrap();
        for _ in 0..500 {
            let _client = std::net::TcpStream::connect(node.address).unwrap();
            drop(node.socket.accept().unwrap());
        }
        node.set_open(false).unwrap();
        assert!((0..5_000).all(|_| is_refused(node.address)));
    }

    #[tokio::test]
    async fn a_power_failure_loses_the_bytes_that_a_cut_holds_back() {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        for (victim, is_delivered) in [("a", false), ("c", true)] {
            let (fabric, node) = open_fabric().await;
            let mut sender = TcpStream::connect(fabric.address("a", "b").unwrap())
                .await
                .unwrap();
            let (mut receiver, _) = node.accept().await.unwrap();
            assert!(fabric.set("a", "b", LinkRule::cut()));
            sender.write_u8(7).await.unwrap();
            fabric.discard_undelivered(victim).await;
            fabric.clear("a", "b");
            assert_eq!(receiver.read_u8().await.is_ok(), is_delivered);
        }
    }

    #[test]
    fn a_full_backlog_as_of_a_paused_node_is_no_refusal() {
        let node = Gate::bind(([127, 0, 0, 2], 0).into()).unwrap();
        node.socket.listen(0).unwrap();
        let _waiting = std::net::TcpStream::connect(node.address).unwrap();
        assert!(!is_refused(node.address));
    }

    #[tokio::test]
    async fn ignoring_connections_neither_loses_nor_invents_one() {
        let gate = Gate::bind(([127, 0, 0, 2], 0).into()).unwrap();
        for waiting in 0..5 {
            let callers = Vec::from_iter(
                (0..waiting).map(|_| std::net::TcpStream::connect(gate.address).unwrap()),
            );
            gate.set_mode(GateMode::Ignore).unwrap();
            for caller in &callers {
                let (_, peer) = timeout(PATIENCE, gate.accept()).await.unwrap().unwrap();
                assert_eq!(peer, caller.local_addr().unwrap());
            }
            assert!(gate.try_accept().unwrap().is_none());
            let late =
                std::net::TcpStream::connect_timeout(&gate.address, Duration::from_millis(10));
            assert_eq!(late.unwrap_err().kind(), io::ErrorKind::TimedOut);
            gate.set_mode(GateMode::Accept).unwrap();
            assert_eq!(
                gate.try_accept().unwrap_err().kind(),
                io::ErrorKind::WouldBlock
            );
        }
    }
}
