//! Starts a switch: a network namespace for each node, and the thread that carries packets between them.
//! If the machine does not permit that, a [`Refusal`] suggests a fix.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::{io, thread};

use nix::errno::Errno;
use nix::sched::{CloneFlags, setns, unshare};
use nix::unistd::{getegid, geteuid};
use tribunal_results::NodeId;

use super::device::{Tun, loopback_up};
use super::engine::SwitchEngine;
use super::refusal::{Refusal, SwitchSetupStep};
use super::subnet::{NODES_MAX, Subnet};
use crate::fabric::links::link::Link;
use crate::lock_mutex;

/// The maximum number of attempts to call `unshare`, which fails while the kernel still counts
/// threads that have just exited. All attempts together take about a second.
const UNSHARE_ATTEMPTS: u32 = 1_000_000;

/// The network of a node behind a switch.
#[derive(Clone, Debug)]
pub struct NodeNetwork {
    /// Where the node listens, and other nodes reach it.
    pub listen: SocketAddr,
    /// The address at which the controller reaches the node, bypassing all rules.
    pub probe: SocketAddr,
    /// The node's network namespace.
    pub namespace: Arc<NetworkNamespace>,
}

/// A running switch. Dropping it stops its thread.
#[derive(Debug)]
pub(in crate::fabric) struct Switch {
    pub(in crate::fabric) networks: BTreeMap<NodeId, NodeNetwork>,
    /// Writing to this socket wakes the switch thread, and closing the socket stops that thread.
    waker: Mutex<Option<UnixStream>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Switch {
    /// Creates the nodes' networks and starts the switch thread. `link` returns the link from one
    /// endpoint to another, where the endpoint `None` stands for the clients.
    pub(in crate::fabric) fn start(
        _: PrivateNetwork,
        nodes: &[NodeId],
        link: impl Fn(Option<&NodeId>, Option<&NodeId>) -> Option<Arc<Link>>,
    ) -> io::Result<Self> {
        if nodes.len() > NODES_MAX {
            let message = format!(
                "a switch supports at most {NODES_MAX} nodes, but the run has {}",
                nodes.len()
            );
            return Err(io::Error::new(ErrorKind::InvalidInput, message));
        }
        let subnet = Subnet::allocate();
        let mut tuns =
            vec![Tun::open(subnet.port_address(0), Subnet::netmask()).map_err(io::Error::other)?];
        let mut networks = BTreeMap::new();
        for (i, node) in (1..).zip(nodes) {
            let (namespace, tun) = create_node_network(subnet, i).map_err(io::Error::other)?;
            tuns.push(tun);
            let network = NodeNetwork {
                listen: subnet.listen_address(i),
                probe: subnet.probe_address(i),
                namespace: Arc::new(namespace),
            };
            networks.insert(Arc::clone(node), network);
        }
        // Port 0 belongs to the controller and its clients, port `i` to node `i`.
        let name = |port: usize| port.checked_sub(1).and_then(|i| nodes.get(i));
        let engine = SwitchEngine::new(subnet, tuns, |from, to| {
            (from != to).then(|| link(name(from), name(to)))?
        });
        let (waker, wake) = UnixStream::pair()?;
        waker.set_nonblocking(true)?;
        wake.set_nonblocking(true)?;
        let thread = thread::Builder::new()
            .name("switch".into())
            .spawn(move || engine.run_event_loop(&wake))?;
        Ok(Self {
            networks,
            waker: Mutex::new(Some(waker)),
            thread: Mutex::new(Some(thread)),
        })
    }

    /// Notifies the thread that rules have changed.
    pub(in crate::fabric) fn notify_rule_change(&self) {
        let waker = lock_mutex(&self.waker);
        if let Some(Err(e)) = waker.as_ref().map(|mut waker| waker.write(&[1]))
            // If the socket's buffer is full, a wake-up is already pending.
            && e.kind() != ErrorKind::WouldBlock
        {
            tracing::error!("cannot notify the switch thread of a rule change: {e}");
        }
    }

    /// Stops the thread and waits for it. Idempotent.
    pub(in crate::fabric) async fn close(&self) {
        drop(lock_mutex(&self.waker).take());
        let thread = lock_mutex(&self.thread).take();
        if let Some(thread) = thread {
            let joined = tokio::task::spawn_blocking(|| thread.join()).await;
            if !matches!(joined, Ok(Ok(()))) {
                tracing::error!("the switch thread panicked");
            }
        }
    }
}

/// Creates the network namespace and the TUN device of a node. This runs on a temporary thread,
/// because `unshare` moves the calling thread into the new namespace.
fn create_node_network(subnet: Subnet, port: usize) -> Result<(NetworkNamespace, Tun), Refusal> {
    let make = move || {
        let namespace = NetworkNamespace::create_for_this_thread()?;
        let tun = Tun::open(subnet.port_address(port), Subnet::netmask())?;
        Ok((namespace, tun))
    };
    let result = thread::Builder::new()
        .name("network".into())
        .spawn(make)
        .map(|thread| thread.join());
    let error_mapper = SwitchSetupStep::NodeNamespace.error_mapper();
    match result {
        Ok(Ok(result)) => result,
        Ok(Err(_)) => Err(error_mapper(io::Error::other(
            "the thread that sets up the node's network panicked",
        ))),
        Err(e) => Err(error_mapper(e)),
    }
}

/// Proof that this process is in a private network namespace, which is destroyed when it exits.
#[derive(Clone, Copy, Debug)]
pub struct PrivateNetwork(());

/// Moves this process to its own network namespace, which has only loopback addresses. An
/// unprivileged process also enters a user namespace, with the same user and group ids. Call this
/// while the process has one thread: other threads would stay behind.
///
/// # Errors
/// Fails if the machine does not permit namespaces or TUN devices. Both are tested here.
pub fn enter() -> Result<PrivateNetwork, Refusal> {
    match unshare(CloneFlags::CLONE_NEWNET) {
        // A new user namespace grants the capability that this process lacks.
        Err(Errno::EPERM) => enter_user_namespace(),
        done => done.map_err(io::Error::from),
    }
    .and_then(|()| loopback_up())
    .map_err(SwitchSetupStep::Enter.error_mapper())?;
    // Create a throwaway node network, so that a missing permission shows up now.
    create_node_network(Subnet::allocate(), 1)?;
    Ok(PrivateNetwork(()))
}

fn enter_user_namespace() -> io::Result<()> {
    // Read the ids first: in the new namespace they are unmapped.
    let (user, group) = (geteuid(), getegid());
    // `unshare` fails with EINVAL while the process has several threads, and a thread that has
    // exited may still count for a moment.
    let mut attempts_left = UNSHARE_ATTEMPTS;
    while let Err(error) = unshare(CloneFlags::CLONE_NEWUSER | CloneFlags::CLONE_NEWNET) {
        attempts_left -= 1;
        if error != Errno::EINVAL || attempts_left == 0 {
            return Err(error.into());
        }
        thread::yield_now();
    }
    // The kernel allows an unprivileged process to write `gid_map` only after `setgroups` is denied.
    std::fs::write("/proc/self/setgroups", "deny")?;
    std::fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
    std::fs::write("/proc/self/gid_map", format!("{group} {group} 1"))
}

/// The network namespace of a node. It is destroyed once this handle and its processes are gone.
#[derive(Debug)]
pub struct NetworkNamespace(File);

impl NetworkNamespace {
    /// Moves this thread to a new namespace with loopback addresses.
    pub(super) fn create_for_this_thread() -> Result<Self, Refusal> {
        unshare(CloneFlags::CLONE_NEWNET)
            .map_err(io::Error::from)
            .and_then(|()| loopback_up())
            .and_then(|()| File::open("/proc/thread-self/ns/net"))
            .map(Self)
            .map_err(SwitchSetupStep::NodeNamespace.error_mapper())
    }

    /// Moves this thread into the namespace. Threads and processes that it starts inherit it, so
    /// use a dedicated thread.
    ///
    /// # Errors
    /// Fails if the kernel refuses.
    pub fn enter(&self) -> io::Result<()> {
        Ok(setns(&self.0, CloneFlags::CLONE_NEWNET)?)
    }
}
