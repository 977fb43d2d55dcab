//! The sockets of a node: one listener for clients and peers, and one outgoing connection per peer.
//! Everything that happens on them becomes a [`SocketEvent`] in one bounded inbox, so that a busy
//! node slows its senders down instead of filling memory. [`Routes`] chooses the connection for
//! each message.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tribunal_results::NodeId;

use super::stderr::note;
use super::wire::{LineReader, Message, MessageBody, NextLine, WireError};

pub(super) type LineSender = mpsc::Sender<Vec<u8>>;
/// The most lines that may wait for one connection; further ones are dropped.
const LINES_MAX: usize = 1024;
/// The most connections served at once; further ones are closed.
const CONNECTIONS_MAX: usize = 1024;
const LINES_PER_WRITE: usize = 128;
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
const REDIAL_AFTER: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) enum SocketEvent {
    Opened {
        connection: u64,
        lines: LineSender,
    },
    Message {
        connection: u64,
        message: Message,
    },
    Closed {
        connection: u64,
    },
    /// The outgoing connection to a peer is up, and `lines` is its queue; or it is down.
    Link {
        peer: NodeId,
        lines: Option<LineSender>,
    },
}

pub(super) async fn listen(listener: TcpListener, inbox: mpsc::Sender<SocketEvent>) {
    let mut connections = JoinSet::new();
    let mut next = 0;
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) if connections.len() < CONNECTIONS_MAX => {
                    next += 1;
                    connections.spawn(serve(stream, next, inbox.clone()));
                }
                Ok(_) => note("too many connections: one more was closed"),
                Err(e) => {
                    note(&format!("can't accept a connection: {e}"));
                    sleep(REDIAL_AFTER).await;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn serve(stream: TcpStream, connection: u64, inbox: mpsc::Sender<SocketEvent>) {
    let _ = stream.set_nodelay(true);
    let (read, write) = stream.into_split();
    let (lines, waiting) = mpsc::channel(LINES_MAX);
    let opened = SocketEvent::Opened {
        connection,
        lines: lines.clone(),
    };
    if inbox.send(opened).await.is_err() {
        return;
    }
    tokio::select! {
        () = receive(read, connection, lines, &inbox) => {}
        () = transmit(write, waiting) => {}
    }
    let _ = inbox.send(SocketEvent::Closed { connection }).await;
}

/// Passes on every message that arrives, and answers malformed lines with an error.
async fn receive(
    read: impl AsyncRead + Unpin,
    connection: u64,
    lines: LineSender,
    inbox: &mpsc::Sender<SocketEvent>,
) {
    let mut reader = LineReader::new(read);
    let mut noted = false;
    loop {
        let error = match reader.next().await {
            Ok(NextLine::Whole(line)) => match Message::decode(line) {
                Ok(message) => {
                    let event = SocketEvent::Message {
                        connection,
                        message,
                    };
                    if inbox.send(event).await.is_err() {
                        return;
                    }
                    continue;
                }
                Err(error) => error,
            },
            Ok(NextLine::TooLong) => {
                note(&format!(
                    "connection {connection} closed: its line is too long"
                ));
                return;
            }
            Ok(NextLine::End) | Err(_) => return,
        };
        // Logged once per connection, so that garbage cannot fill the log.
        if !std::mem::replace(&mut noted, true) {
            note(&format!("connection {connection}: {error}"));
        }
        refuse(&lines, &error).await;
    }
}

/// Answers a malformed line, and waits for room: who reads no answer is not read, either.
async fn refuse(lines: &LineSender, error: &WireError) {
    let message = Message::new("?", "?", error.body());
    if let Ok(line) = message.encode() {
        let _ = lines.send(line).await;
    }
}

/// Writes waiting lines, several with one system call, until the connection fails.
async fn transmit(mut write: impl AsyncWrite + Unpin, mut waiting: mpsc::Receiver<Vec<u8>>) {
    let mut batch = Vec::with_capacity(LINES_PER_WRITE);
    while waiting.recv_many(&mut batch, LINES_PER_WRITE).await > 0 {
        if write.write_all(&batch.concat()).await.is_err() {
            return;
        }
        batch.clear();
    }
}

/// Keeps a connection to a peer, and dials again when it ends, without the old lines.
pub(super) async fn dial(peer: NodeId, address: SocketAddr, inbox: mpsc::Sender<SocketEvent>) {
    loop {
        if let Ok(Ok(stream)) = timeout(DIAL_TIMEOUT, TcpStream::connect(address)).await {
            let _ = stream.set_nodelay(true);
            let (read, write) = stream.into_split();
            let (lines, waiting) = mpsc::channel(LINES_MAX);
            let link = |lines| SocketEvent::Link {
                peer: peer.clone(),
                lines,
            };
            let _ = inbox.send(link(Some(lines))).await;
            tokio::select! {
                () = until_closed(read) => {}
                () = transmit(write, waiting) => {}
            }
            let _ = inbox.send(link(None)).await;
        }
        sleep(REDIAL_AFTER).await;
    }
}

/// Waits until the peer closes. Peers answer on connections of their own.
async fn until_closed(mut read: impl AsyncRead + Unpin) {
    let mut scrap = [0; 256];
    while matches!(read.read(&mut scrap).await, Ok(1..)) {}
}

#[derive(Debug)]
struct AcceptedConnection {
    lines: LineSender,
    /// The sender's name: only the latest one, so that no connection can fill the table of names.
    name: Option<NodeId>,
}

#[derive(Debug)]
pub(super) struct Routes {
    own: NodeId,
    /// Each peer, with the connection to it, if there is one.
    peers: HashMap<NodeId, Option<LineSender>>,
    connections: HashMap<u64, AcceptedConnection>,
    clients: HashMap<NodeId, u64>,
}

impl Routes {
    pub(super) fn new(own: NodeId, peers: impl Iterator<Item = NodeId>) -> Self {
        Self {
            own,
            peers: peers.map(|peer| (peer, None)).collect(),
            connections: HashMap::new(),
            clients: HashMap::new(),
        }
    }

    pub(super) fn opened(&mut self, connection: u64, lines: LineSender) {
        self.connections
            .insert(connection, AcceptedConnection { lines, name: None });
    }

    pub(super) fn closed(&mut self, connection: u64) {
        self.rename(connection, None);
        self.connections.remove(&connection);
    }

    pub(super) fn linked(&mut self, peer: &NodeId, lines: Option<LineSender>) {
        if let Some(link) = self.peers.get_mut(peer) {
            *link = lines;
        }
    }

    /// Whether `name` is a peer with an open connection.
    pub(super) fn reaches_peer(&self, name: &NodeId) -> bool {
        self.peers.get(name).is_some_and(Option::is_some)
    }

    /// Records on which connection a client spoke last: its answers go there.
    pub(super) fn heard(&mut self, connection: u64, name: &NodeId) {
        if !self.peers.contains_key(name) && self.clients.get(name) != Some(&connection) {
            self.rename(connection, Some(name.clone()));
            self.clients.insert(name.clone(), connection);
        }
    }

    fn rename(&mut self, connection: u64, name: Option<NodeId>) {
        let Some(entry) = self.connections.get_mut(&connection) else {
            return;
        };
        let former = std::mem::replace(&mut entry.name, name);
        if let Some(former) = former.filter(|n| self.clients.get(n) == Some(&connection)) {
            self.clients.remove(&former);
        }
    }

    /// Sends to a peer or a client. Drops the message without a connection, or room.
    pub(super) fn send(&self, dest: &NodeId, body: MessageBody) {
        let lines = match self.peers.get(dest) {
            Some(link) => link.as_ref(),
            None => self.clients.get(dest).and_then(|c| self.lines_of(*c)),
        };
        self.write(lines, dest, body);
    }

    /// Answers on the connection on which the request came.
    pub(super) fn answer(&self, connection: u64, request: &Message, body: MessageBody) {
        let body = body.in_reply(request.body.msg_id());
        self.write(self.lines_of(connection), &request.src, body);
    }

    fn lines_of(&self, connection: u64) -> Option<&LineSender> {
        self.connections.get(&connection).map(|entry| &entry.lines)
    }

    fn write(&self, lines: Option<&LineSender>, dest: &NodeId, body: MessageBody) {
        let Some(lines) = lines else { return };
        let message = Message::new(self.own.clone(), dest.clone(), body);
        match message.encode() {
            Ok(line) => drop(lines.try_send(line)),
            Err(e) => note(&format!("message to {dest} dropped: {e}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn a_client_is_answered_where_it_spoke_last_and_nowhere_once_that_is_closed() {
        let mut routes = Routes::new("n1".into(), std::iter::once("n2".into()));
        let (first, mut at_first) = mpsc::channel(4);
        let (second, mut at_second) = mpsc::channel(4);
        routes.opened(1, first);
        routes.opened(2, second);
        let client: NodeId = "c1".into();
        routes.heard(1, &client);
        routes.heard(2, &client);
        routes.closed(1);
        routes.send(&client, MessageBody::new("x"));
        assert!(at_first.try_recv().is_err());
        assert!(at_second.try_recv().is_ok());
        routes.closed(2);
        routes.send(&client, MessageBody::new("x"));
        assert!(at_second.try_recv().is_err());
        assert!(routes.clients.is_empty() && routes.connections.is_empty());
    }

    #[test]
    fn one_connection_under_many_names_keeps_one_entry() {
        let mut routes = Routes::new("n1".into(), std::iter::empty());
        let (lines, _at) = mpsc::channel(4);
        routes.opened(1, lines);
        for n in 0..100 {
            routes.heard(1, &format!("c{n}").into());
        }
        assert_eq!(routes.clients.len(), 1);
    }

    #[test]
    fn a_peer_is_reached_over_our_own_connection_only() {
        let peer: NodeId = "n2".into();
        let mut routes = Routes::new("n1".into(), std::iter::once(peer.clone()));
        let (accepted, mut at_accepted) = mpsc::channel(4);
        routes.opened(1, accepted);
        routes.heard(1, &peer);
        routes.send(&peer, MessageBody::new("x"));
        assert!(at_accepted.try_recv().is_err());
        let (own, mut at_own) = mpsc::channel(4);
        routes.linked(&peer, Some(own));
        routes.send(&peer, MessageBody::new("x"));
        assert!(at_own.try_recv().is_ok());
    }
}
