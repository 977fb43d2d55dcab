//! Relays the datagrams that arrive at the mirror of a UDP port, under the rule of their link.
//!
//! Each is sent from the mirror of its source, so that the receiver sees the sender's own address and can
//! reply to it. A closed port does not answer with ICMP; its datagrams are lost.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use socket2::Type;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::time::Instant;
use tribunal_targets::target::network::{Fate, Way as _};

use super::hosts::Host;
use super::table::{Carrier, DatagramSocket, Mirror, SharedMirrors, SocketName};
use crate::fabric::links::link::{Link, Transport};
use crate::fabric::links::timer::{Alarm, DelayQueue};
use crate::fabric::links::way::MessageWay;
use crate::fabric::proxy::listener::wait_for_stop;
use crate::lock_mutex;

/// No datagram is longer.
const DATAGRAM_BYTES_MAX: usize = 1 << 16;
/// How many bytes a mirror delays at once. Like a router, it drops further datagrams.
const QUEUE_BYTES_MAX: usize = 4 << 20;
/// The kernel lowers this to its own limit.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

struct Datagram {
    payload: Vec<u8>,
    source: SocketAddr,
    fate: Fate,
}

impl Datagram {
    fn queued_bytes(&self) -> usize {
        size_of::<Self>() + self.payload.len()
    }
}

/// Opens a mirror on `host` for the UDP socket `name` of `owner`.
pub(super) fn open_mirror(
    shared: &Arc<SharedMirrors>,
    name: SocketName,
    host: &Arc<Host>,
    owner: &Arc<Host>,
    is_ephemeral: bool,
) -> io::Result<Mirror> {
    let socket = host.address(name.address).new_socket(Type::DGRAM)?;
    socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
    socket.bind(&name.address.into())?;
    let socket = Arc::new(DatagramSocket {
        socket: UdpSocket::from_std(socket.into())?,
        has_received: AtomicBool::new(false),
    });
    let mut destination = name.address;
    if name.is_wildcard() {
        destination.set_ip(match destination {
            SocketAddr::V4(_) => IpAddr::V4(Ipv4Addr::LOCALHOST),
            SocketAddr::V6(_) => IpAddr::V6(Ipv6Addr::LOCALHOST),
        });
    }
    let link = shared.link(host, owner);
    let relay = DatagramRelay {
        shared: Arc::clone(shared),
        sender: Arc::clone(host),
        receiver: Arc::clone(owner),
        destination,
        way: MessageWay::new(&link),
        link,
    };
    let retired = watch::Sender::new(false);
    shared.spawn(relay.run(Arc::clone(&socket), retired.subscribe()));
    Ok(Mirror {
        name,
        host: Arc::clone(host),
        owner: Arc::clone(owner),
        is_ephemeral,
        carrier: Carrier::Datagrams(socket),
        retired,
    })
}

struct DatagramRelay {
    shared: Arc<SharedMirrors>,
    sender: Arc<Host>,
    receiver: Arc<Host>,
    destination: SocketAddr,
    link: Arc<Link>,
    way: MessageWay,
}

impl DatagramRelay {
    async fn run(self, mirror: Arc<DatagramSocket>, mut retired: watch::Receiver<bool>) {
        tokio::select! {
            biased;
            () = wait_for_stop(&mut retired) => {}
            error = self.relay(&mirror) => {
                let (sender, destination) = (&self.sender.name, self.destination);
                let problem = format!("the datagrams of {sender} to {destination} cannot be read: {error}");
                self.shared.report_problem(problem);
            }
        }
        // The address must be free when `retired` is dropped.
        drop(mirror);
        drop(retired);
    }

    /// Returns only after an error.
    async fn relay(&self, mirror: &DatagramSocket) -> io::Error {
        let mut alarm = Alarm::new(&self.link.setup.timer);
        let (mut queue, mut queued_bytes) = (DelayQueue::<Datagram>::default(), 0);
        let mut buffer = Vec::with_capacity(DATAGRAM_BYTES_MAX);
        loop {
            while let Some(datagram) = queue.pop_due(Instant::now()) {
                queued_bytes -= datagram.queued_bytes();
                self.deliver(&datagram).await;
            }
            buffer.clear();
            let received = tokio::select! {
                biased;
                () = alarm.wait_until(queue.next_due()) => continue,
                received = mirror.socket.recv_buf_from(&mut buffer) => received,
            };
            let source = match received {
                Ok((_, source)) => source,
                Err(error) => return error,
            };
            mirror.has_received.store(true, Ordering::Relaxed);
            if queued_bytes >= QUEUE_BYTES_MAX {
                continue;
            }
            let fate = self.way.enter(&buffer);
            if let Some(delay) = fate.arrives {
                let payload = buffer.clone();
                let datagram = Datagram {
                    payload,
                    source,
                    fate,
                };
                queued_bytes += datagram.queued_bytes();
                queue.push(Instant::now() + delay, datagram);
            }
        }
    }

    async fn deliver(&self, datagram: &Datagram) {
        let source = SocketName {
            transport: Transport::Udp,
            address: datagram.source,
        };
        let outlet = match self.find_or_open_outlet(source) {
            Ok(outlet) => outlet,
            Err(error) => {
                return (self.shared).report_collision(
                    source,
                    &self.sender,
                    &self.receiver,
                    &error,
                );
            }
        };
        // A new socket becomes writable only after a turn of the runtime, in which a cut may begin.
        if outlet.socket.writable().await.is_ok()
            && self.way.leave(&datagram.fate, datagram.payload.len())
        {
            self.link
                .record_port(Transport::Udp, self.destination.port());
            let _may_be_lost = outlet
                .socket
                .try_send_to(&datagram.payload, self.destination);
        }
    }

    /// The mirror of the sender's socket on the receiver's host. A socket that was never bound has none yet.
    fn find_or_open_outlet(&self, source: SocketName) -> io::Result<Arc<DatagramSocket>> {
        let mut table = lock_mutex(&self.shared.table);
        if table.find(&self.receiver, &self.sender, source).is_none() {
            table.insert(open_mirror(
                &self.shared,
                source,
                &self.receiver,
                &self.sender,
                true,
            )?);
        }
        match table
            .find(&self.receiver, &self.sender, source)
            .map(|mirror| &mirror.carrier)
        {
            Some(Carrier::Datagrams(socket)) => Ok(Arc::clone(socket)),
            _ => Err(io::ErrorKind::NotFound.into()),
        }
    }
}
