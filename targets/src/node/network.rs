//! The sockets of a node: one listener for clients and peers, and one outgoing connection per peer.
//! All socket activity goes into one bounded inbox as [`SocketEvent`]s, so a busy node applies
//! backpressure instead of filling memory. [`Routes`] chooses the connection for each message.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tribunal_results::NodeId;

use super::stderr::log_line;
use super::wire::{LineReader, Message, MessageBody, NextLine, WireError};

pub(super) type LineSender = mpsc::Sender<Vec<u8>>;
/// The capacity of a connection's send queue, in messages (one line of JSON each). Messages that do
/// not fit are dropped.
const LINES_MAX: usize = 1024;
/// The maximum number of open incoming connections. Further connections are closed immediately.
const CONNECTIONS_MAX: usize = 1024;
const LINES_PER_WRITE: usize = 128;
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
const REDIAL_DELAY: Duration = Duration::from_millis(100);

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
    /// The outgoing connection to a peer came up or went down. `lines` is the connection's send
    /// queue, or `None` if the connection is down.
    Link {
        peer: NodeId,
        lines: Option<LineSender>,
    },
}

/// Accepts connections forever, and serves each in a task of its own.
pub(super) async fn accept_connections(listener: TcpListener, inbox: mpsc::Sender<SocketEvent>) {
    let mut connections = JoinSet::new();
    let mut last_id = 0;
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) if connections.len() < CONNECTIONS_MAX => {
                    last_id += 1;
                    connections.spawn(serve_connection(stream, last_id, inbox.clone()));
                }
                Ok(_) => log_line("too many connections: one more was closed"),
                Err(e) => {
                    log_line(&format!("can't accept a connection: {e}"));
                    sleep(REDIAL_DELAY).await;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Reads and writes one accepted connection until it closes. Reports both its opening and its
/// closing to the inbox.
async fn serve_connection(stream: TcpStream, connection: u64, inbox: mpsc::Sender<SocketEvent>) {
    // Messages are small and latency matters, so disable Nagle's algorithm.
    let _ = stream.set_nodelay(true);
    let (read, write) = stream.into_split();
    let (lines, outgoing) = mpsc::channel(LINES_MAX);
    let opened = SocketEvent::Opened {
        connection,
        lines: lines.clone(),
    };
    if inbox.send(opened).await.is_err() {
        return;
    }
    tokio::select! {
        () = read_messages(read, connection, lines, &inbox) => {}
        () = write_lines(write, outgoing) => {}
    }
    let _ = inbox.send(SocketEvent::Closed { connection }).await;
}

/// Forwards incoming messages to the inbox, and answers malformed lines with an error.
async fn read_messages(
    read: impl AsyncRead + Unpin,
    connection: u64,
    lines: LineSender,
    inbox: &mpsc::Sender<SocketEvent>,
) {
    let mut reader = LineReader::new(read);
    let mut has_logged = false;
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
                log_line(&format!(
                    "connection {connection} closed: its line is too long"
                ));
                return;
            }
            Ok(NextLine::End) | Err(_) => return,
        };
        // Log only the first malformed line of each connection, so that a misbehaving sender cannot
        // flood the node's log.
        if !std::mem::replace(&mut has_logged, true) {
            log_line(&format!("connection {connection}: {error}"));
        }
        reject_line(&lines, &error).await;
    }
}

/// Answers a malformed line with an error. Blocks while the send queue is full, so the node stops
/// reading from a client that does not read its replies.
async fn reject_line(lines: &LineSender, error: &WireError) {
    let message = Message::new("?", "?", error.body());
    if let Ok(line) = message.encode() {
        let _ = lines.send(line).await;
    }
}

/// Writes queued lines in batches until the connection fails.
async fn write_lines(mut write: impl AsyncWrite + Unpin, mut outgoing: mpsc::Receiver<Vec<u8>>) {
    let mut batch = Vec::with_capacity(LINES_PER_WRITE);
    while outgoing.recv_many(&mut batch, LINES_PER_WRITE).await > 0 {
        if write.write_all(&batch.concat()).await.is_err() {
            return;
        }
        batch.clear();
    }
}

/// Keeps an outgoing connection to a peer open, and reconnects whenever it closes. Messages that
/// were still queued for the closed connection are dropped.
pub(super) async fn keep_peer_connected(
    peer: NodeId,
    address: SocketAddr,
    inbox: mpsc::Sender<SocketEvent>,
) {
    loop {
        if let Ok(Ok(stream)) = timeout(DIAL_TIMEOUT, TcpStream::connect(address)).await {
            let _ = stream.set_nodelay(true);
            let (read, write) = stream.into_split();
            let (lines, outgoing) = mpsc::channel(LINES_MAX);
            let link = |lines| SocketEvent::Link {
                peer: peer.clone(),
                lines,
            };
            let _ = inbox.send(link(Some(lines))).await;
            tokio::select! {
                () = wait_for_close(read) => {}
                () = write_lines(write, outgoing) => {}
            }
            let _ = inbox.send(link(None)).await;
        }
        sleep(REDIAL_DELAY).await;
    }
}

/// Waits until the peer closes the connection. Peers reply on their own outgoing connections, so
/// any input is discarded.
async fn wait_for_close(mut read: impl AsyncRead + Unpin) {
    let mut discard = [0; 256];
    while matches!(read.read(&mut discard).await, Ok(1..)) {}
}

#[derive(Debug)]
struct AcceptedConnection {
    lines: LineSender,
    /// The client name that was used last on this connection. Only one name is kept, so that a
    /// single connection cannot fill the table of clients.
    name: Option<NodeId>,
}

#[derive(Debug)]
pub(super) struct Routes {
    node_id: NodeId,
    /// Each peer, with the send queue of the outgoing connection if it is up.
    peers: HashMap<NodeId, Option<LineSender>>,
    connections: HashMap<u64, AcceptedConnection>,
    clients: HashMap<NodeId, u64>,
}

impl Routes {
    pub(super) fn new(node_id: NodeId, peers: impl Iterator<Item = NodeId>) -> Self {
        Self {
            node_id,
            peers: peers.map(|peer| (peer, None)).collect(),
            connections: HashMap::new(),
            clients: HashMap::new(),
        }
    }

    pub(super) fn add_connection(&mut self, connection: u64, send_queue: LineSender) {
        self.connections.insert(
            connection,
            AcceptedConnection {
                lines: send_queue,
                name: None,
            },
        );
    }

    pub(super) fn remove_connection(&mut self, connection: u64) {
        self.set_client_name(connection, None);
        self.connections.remove(&connection);
    }

    pub(super) fn set_link(&mut self, peer: &NodeId, send_queue: Option<LineSender>) {
        if let Some(link) = self.peers.get_mut(peer) {
            *link = send_queue;
        }
    }

    /// Whether `name` is a peer with an open connection.
    pub(super) fn is_connected_peer(&self, name: &NodeId) -> bool {
        self.peers.get(name).is_some_and(Option::is_some)
    }

    /// Records which connection a client used last, so that replies go there.
    pub(super) fn record_sender(&mut self, connection: u64, name: &NodeId) {
        if !self.peers.contains_key(name) && self.clients.get(name) != Some(&connection) {
            self.set_client_name(connection, Some(name.clone()));
            self.clients.insert(name.clone(), connection);
        }
    }

    fn set_client_name(&mut self, connection: u64, name: Option<NodeId>) {
        let Some(entry) = self.connections.get_mut(&connection) else {
            return;
        };
        let previous = std::mem::replace(&mut entry.name, name);
        // Remove the previous client's route only if it still points to this connection. That
        // client may have reconnected since, and its new route must stay.
        if let Some(previous) = previous.filter(|n| self.clients.get(n) == Some(&connection)) {
            self.clients.remove(&previous);
        }
    }

    /// Sends to a peer or a client. Drops the message if there is no connection or its queue is full.
    pub(super) fn send(&self, dest: &NodeId, body: MessageBody) {
        let lines = match self.peers.get(dest) {
            Some(link) => link.as_ref(),
            None => self.clients.get(dest).and_then(|c| self.send_queue(*c)),
        };
        self.enqueue_message(lines, dest, body);
    }

    /// Replies on the connection on which the request arrived.
    pub(super) fn send_reply(&self, connection: u64, request: &Message, body: MessageBody) {
        let body = body.in_reply(request.body.msg_id());
        self.enqueue_message(self.send_queue(connection), &request.src, body);
    }

    fn send_queue(&self, connection: u64) -> Option<&LineSender> {
        self.connections.get(&connection).map(|entry| &entry.lines)
    }

    /// Puts a message into the send queue `lines`. Drops it if there is no queue or the queue is
    /// full.
    fn enqueue_message(&self, lines: Option<&LineSender>, dest: &NodeId, body: MessageBody) {
        let Some(lines) = lines else { return };
        let message = Message::new(self.node_id.clone(), dest.clone(), body);
        match message.encode() {
            // Never block the event loop on a slow receiver: drop the message if the queue is full.
            // The protocols tolerate lost messages.
            Ok(line) => drop(lines.try_send(line)),
            Err(e) => log_line(&format!("message to {dest} dropped: {e}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn replies_go_to_the_latest_connection_of_a_client() {
        let mut routes = Routes::new("n1".into(), std::iter::once("n2".into()));
        let (first, mut at_first) = mpsc::channel(4);
        let (second, mut at_second) = mpsc::channel(4);
        routes.add_connection(1, first);
        routes.add_connection(2, second);
        let client: NodeId = "c1".into();
        routes.record_sender(1, &client);
        routes.record_sender(2, &client);
        routes.remove_connection(1);
        routes.send(&client, MessageBody::new("x"));
        assert!(at_first.try_recv().is_err());
        assert!(at_second.try_recv().is_ok());
        routes.remove_connection(2);
        routes.send(&client, MessageBody::new("x"));
        assert!(at_second.try_recv().is_err());
        assert!(routes.clients.is_empty() && routes.connections.is_empty());
    }

    #[test]
    fn one_connection_under_many_names_keeps_one_entry() {
        let mut routes = Routes::new("n1".into(), std::iter::empty());
        let (lines, _at) = mpsc::channel(4);
        routes.add_connection(1, lines);
        for n in 0..100 {
            routes.record_sender(1, &format!("c{n}").into());
        }
        assert_eq!(routes.clients.len(), 1);
    }

    #[test]
    fn a_peer_is_reached_over_our_own_connection_only() {
        let peer: NodeId = "n2".into();
        let mut routes = Routes::new("n1".into(), std::iter::once(peer.clone()));
        let (accepted, mut at_accepted) = mpsc::channel(4);
        routes.add_connection(1, accepted);
        routes.record_sender(1, &peer);
        routes.send(&peer, MessageBody::new("x"));
        assert!(at_accepted.try_recv().is_err());
        let (own, mut at_own) = mpsc::channel(4);
        routes.set_link(&peer, Some(own));
        routes.send(&peer, MessageBody::new("x"));
        assert!(at_own.try_recv().is_ok());
    }
}
