//! A listening address of the proxy, and the connections that it accepts.

use std::fmt;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tribunal_results::NodeId;

use super::one_sided::{ProxiedSockets, parted};
use super::pump::{CHUNK_BYTES, ConnectionReset, Pump};
use crate::fabric::links::link::{Link, count};

/// The most connections of one address at once; more wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 1024;

/// How long to wait after the machine could not accept (no more file descriptors, say).
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// Identifies the owners of sockets.
pub trait SocketOwners: Send + Sync + fmt::Debug {
    /// The owner of the socket at `near` that is connected to `far`: a node, or `clients` if no
    /// node has it; `None` if the socket is gone. May block.
    fn owner(&self, near: SocketAddr, far: SocketAddr) -> Option<NodeId>;
}

/// A listening address of the proxy. If several nodes dial it, the owner of the socket decides.
#[derive(Debug, Default)]
pub(crate) struct ProxyListener {
    pub(crate) dials: Vec<(NodeId, Arc<ProxyRoute>)>,
    /// Identifies the caller, if there are several dials.
    pub(crate) owners: Option<Arc<dyn SocketOwners>>,
}

impl ProxyListener {
    /// Accepts until `stop` says so; ends when every connection has ended.
    pub(crate) async fn serve(
        self: Arc<Self>,
        listener: TcpListener,
        mut stop: watch::Receiver<bool>,
    ) {
        let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        let mut connections = JoinSet::new();
        loop {
            let accept = async {
                let permit = Arc::clone(&room).acquire_owned().await;
                (listener.accept().await, permit)
            };
            tokio::select! {
                biased;
                () = stopped(&mut stop) => break,
                Some(_) = connections.join_next() => {}
                (accepted, permit) = accept => match accepted {
                    Ok((client, near)) => {
                        let door = Arc::clone(&self);
                        connections.spawn(async move {
                            door.lead(client, near).await;
                            drop(permit);
                        });
                    }
                    Err(e) => {
                        let to = self.dials.first().map(|(_, dial)| dial.to);
                        tracing::warn!("fabric could not accept a connection to {to:?}: {e}");
                        sleep(ACCEPT_PAUSE).await;
                    }
                }
            }
        }
        drop(listener);
        connections.shutdown().await;
    }

    /// Serves one connection; resets it if its caller is unknown.
    async fn lead(&self, client: TcpStream, near: SocketAddr) {
        if let Some(dial) = self.dial(&client, near).await {
            dial.admit(client).await;
        } else {
            tracing::debug!(
                "the fabric resets a connection from {near}: no node or client owns it"
            );
            // Fails only if the socket is dead already.
            let _ = client.set_zero_linger();
        }
    }

    /// The route that belongs to the caller.
    async fn dial(&self, client: &TcpStream, near: SocketAddr) -> Option<&Arc<ProxyRoute>> {
        if let [(_, only)] = &self.dials[..] {
            return Some(only);
        }
        let far = client.local_addr().ok()?;
        let owners = Arc::clone(self.owners.as_ref()?);
        let asked = tokio::task::spawn_blocking(move || owners.owner(near, far));
        let dialled = asked.await.ok()??;
        let mut dials = self.dials.iter();
        dials
            .find(|(from, _)| *from == dialled)
            .map(|(_, dial)| dial)
    }
}

/// Ends when the fabric is closed or dropped.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    // An error means that it was dropped.
    let _ = stop.wait_for(|stopped| *stopped).await;
}

const DIAL_MAX: Duration = Duration::from_secs(5);

/// The destination of a dial, and the links of its two directions.
#[derive(Debug)]
pub(crate) struct ProxyRoute {
    pub(crate) to: SocketAddr,
    /// Carries the bytes of the dialling side.
    pub(crate) forth: Arc<Link>,
    /// Carries the bytes of the accepting side.
    pub(crate) back: Arc<Link>,
}

impl ProxyRoute {
    /// Serves one connection until it ends.
    pub(crate) async fn admit(&self, client: TcpStream) {
        let mut ends = ProxiedSockets {
            client: Some(client),
            node: None,
        };
        let ended = if self.forth.rule().borrow().refuse {
            count(&self.forth.tally.refused, 1);
            Err(ConnectionReset)
        } else {
            self.live(&mut ends).await
        };
        if ended.is_err() {
            ends.reset();
        }
    }

    /// Attempt, dial, carry: until both ends have closed, or either is to be reset.
    async fn live(&self, ends: &mut ProxiedSockets) -> Result<(), ConnectionReset> {
        let client = ends.client.as_mut().ok_or(ConnectionReset)?;
        let mut doomed = pin!(self.doomed());
        let parted = parted(&self.forth, &self.back);
        let early = tokio::select! {
            biased;
            () = &mut doomed => return Err(ConnectionReset),
            early = self.attempt(client) => early?,
        };
        // Nothing interrupts the dial: a socket dropped meanwhile would be closed, not reset.
        let dialled = timeout(DIAL_MAX, TcpStream::connect(self.to)).await;
        let node = ends.node.insert(
            dialled
                .map_err(|_| ConnectionReset)?
                .map_err(|_| ConnectionReset)?,
        );
        count(&self.forth.tally.opened, 1);
        let parting = tokio::select! {
            biased;
            () = &mut doomed => return Err(ConnectionReset),
            parting = parted => parting,
            ended = self.carry(client, node, early) => return ended,
        };
        tokio::select! {
            biased;
            () = doomed => Err(ConnectionReset),
            ended = parting.close_one_end(ends) => ended,
        }
    }

    async fn carry(
        &self,
        client: &mut TcpStream,
        node: &mut TcpStream,
        early: Vec<u8>,
    ) -> Result<(), ConnectionReset> {
        for socket in [&*client, &*node] {
            socket.set_nodelay(true).map_err(|_| ConnectionReset)?;
        }
        let (client_reader, client_writer) = client.split();
        let (node_reader, node_writer) = node.split();
        let forth = Pump::new(client_reader, node_writer, &self.forth, &self.back);
        let back = Pump::new(node_reader, client_writer, &self.back, &self.forth);
        tokio::try_join!(forth.run(early), back.run(Vec::new()))?;
        Ok(())
    }

    /// Returns when a rule of either direction resets this connection.
    async fn doomed(&self) {
        tokio::select! {
            biased;
            () = doomed(&self.forth) => {}
            () = doomed(&self.back) => {}
        }
    }

    /// Waits until neither direction is cut; returns what the client sent meanwhile. An attempt
    /// that the client gives up meanwhile never reaches the node, just as its SYN would not have.
    async fn attempt(&self, client: &mut TcpStream) -> Result<Vec<u8>, ConnectionReset> {
        let mut early = Vec::new();
        let (mut forth, mut back) = (self.forth.rule(), self.back.rule());
        if !forth.borrow().cut && !back.borrow().cut {
            return Ok(early);
        }
        count(&self.forth.tally.attempts_while_cut, 1);
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            if !forth.borrow_and_update().cut && !back.borrow_and_update().cut {
                return Ok(early);
            }
            let free = CHUNK_BYTES - early.len();
            tokio::select! {
                changed = forth.changed() => changed.map_err(|_| ConnectionReset)?,
                changed = back.changed() => changed.map_err(|_| ConnectionReset)?,
                got = client.read(&mut buffer[..free]), if free > 0 => match got {
                    Ok(n) if n > 0 => {
                        count(&self.forth.tally.bytes_held, n);
                        early.extend_from_slice(&buffer[..n]);
                    }
                    _ => return Err(ConnectionReset),
                },
            }
        }
    }
}

/// Returns when the link's rule resets this connection.
async fn doomed(link: &Link) {
    let mut rule = link.rule();
    let mut age = rule.borrow_and_update().reset;
    loop {
        let old_enough = async {
            match age {
                Some(age) => sleep(age).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = old_enough => break,
            changed = rule.changed() => {
                if changed.is_err() || rule.borrow_and_update().reset.is_some() {
                    break;
                }
                age = None;
            }
        }
    }
    count(&link.tally.reset, 1);
}
