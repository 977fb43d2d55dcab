//! Reports the requests of a connection as points, and loses the reply to one.
//!
//! A request is what the client sends until the server next answers. The decision is made when the
//! first bytes of the reply arrive, so the request has taken effect by then.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::ConnectionReset;
use super::requests::{
    Protocol, RequestNamer, is_client_hello, is_interim_reply, precedes_final_response,
};
use crate::lock_mutex;
use crate::points::{Occurrence, PointTable, Site};

/// The number of bytes of a request that are kept. A longer one cannot be sent again.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// How long a repeated request may wait for its reply.
const RESEND_TIMEOUT: Duration = Duration::from_secs(2);
/// The first bytes of an HTTP/2 connection (RFC 9113, section 3.4).
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0";
/// The number of reads in which a TLS handshake is looked for. Many protocols negotiate it first.
const HANDSHAKE_READS_MAX: usize = 8;
const TLS_LIMITATION: &str = "TLS hides the requests, except by their position in a connection; \
                              turn TLS off, as with PostgreSQL's `sslmode=disable`";
/// The number of bytes of interim HTTP responses that are kept for one request.
const INTERIM_BYTES_MAX: usize = 16 << 10;
const GATEWAY_TIMEOUT: &[u8] =
    b"HTTP/1.1 504 Gateway Timeout\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

/// The request points of all links in a run.
#[derive(Debug, Default)]
pub(crate) struct ReplyPoints {
    pub(crate) table: PointTable<HeldReply>,
    is_observed: AtomicBool,
}

impl ReplyPoints {
    /// Starts to report requests.
    pub(crate) fn observe(&self) {
        self.is_observed.store(true, Ordering::Relaxed);
    }
}

/// What the client gets instead of its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ReplyLoss {
    /// The connection is closed at once.
    Close,
    /// The connection is closed after a delay.
    LateClose,
    /// An HTTP 504 arrives.
    HttpError,
    /// The connection is closed, and the request is delivered again after a delay.
    Resend,
}

/// A reply that waits for a fault. If this is dropped, the reply is delivered.
#[derive(Debug)]
pub(crate) struct HeldReply {
    is_http: bool,
    can_resend: bool,
    verdict: oneshot::Sender<LossOrder>,
}

#[derive(Debug)]
struct LossOrder {
    loss: ReplyLoss,
    delay: Duration,
    /// Dropped when the connection has ended.
    _done: oneshot::Sender<()>,
}

impl HeldReply {
    pub(crate) const fn supports(&self, loss: ReplyLoss) -> bool {
        match loss {
            ReplyLoss::Close | ReplyLoss::LateClose => true,
            ReplyLoss::HttpError => self.is_http,
            ReplyLoss::Resend => self.can_resend,
        }
    }

    /// Loses the reply, and waits until its connection has ended. Returns `false` if the connection
    /// had ended already.
    pub(crate) async fn lose(self, loss: ReplyLoss, delay: Duration) -> bool {
        let (_done, ended) = oneshot::channel();
        let is_lost = self.verdict.send(LossOrder { loss, delay, _done }).is_ok();
        let _closed = ended.await;
        is_lost
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Speaker {
    Client,
    Server,
}

#[derive(Debug, Default)]
struct ConversationState {
    client_reads: usize,
    is_http2: bool,
    request: Vec<u8>,
    /// The interim HTTP responses to `request` so far. The last may be incomplete.
    interim: Vec<u8>,
    namer: RequestNamer,
    lost: Option<LostReply>,
}

/// The requests and replies of one connection.
#[derive(Debug)]
pub(crate) struct Conversation<'a> {
    site: &'a Site,
    points: &'a ReplyPoints,
    state: Mutex<ConversationState>,
}

impl<'a> Conversation<'a> {
    pub(super) fn new(site: &'a Site, points: &'a ReplyPoints) -> Self {
        let state = Mutex::default();
        Self {
            site,
            points,
            state,
        }
    }

    pub(super) fn is_observed(&self) -> bool {
        self.points.is_observed.load(Ordering::Relaxed)
    }

    pub(super) fn hear_request(&self, bytes: &[u8]) {
        let mut state = lock_mutex(&self.state);
        if state.client_reads == 0 && bytes.starts_with(HTTP2_PREFACE) {
            state.is_http2 = true;
            (self.points.table).mark_unsupported(self.site, "HTTP/2 is not supported");
        }
        if state.client_reads < HANDSHAKE_READS_MAX && !bytes.is_empty() {
            state.client_reads += 1;
            if is_client_hello(bytes) {
                self.points
                    .table
                    .mark_unsupported(self.site, TLS_LIMITATION);
            }
        }
        if self.is_observed() && !state.is_http2 {
            let room = REQUEST_BYTES_MAX - state.request.len();
            state.request.extend(bytes.get(..room).unwrap_or(bytes));
        }
    }

    /// Handles bytes from the server. Fails if they begin a reply that must be lost.
    pub(super) async fn hear_reply(
        &self,
        bytes: &[u8],
        may_lose: bool,
    ) -> Result<(), ConnectionReset> {
        if !self.is_observed() {
            return Ok(());
        }
        let Some((verdict, request)) = self.offer_reply(bytes, may_lose) else {
            return Ok(());
        };
        let Ok(order) = verdict.await else {
            return Ok(());
        };
        lock_mutex(&self.state).lost = Some(LostReply { order, request });
        Err(ConnectionReset)
    }

    /// If `reply` begins a reply that hits a trap, returns the fault's verdict and the request.
    fn offer_reply(
        &self,
        reply: &[u8],
        may_lose: bool,
    ) -> Option<(oneshot::Receiver<LossOrder>, Vec<u8>)> {
        let mut state = lock_mutex(&self.state);
        if state.request.is_empty() {
            return None;
        }
        let reply = [&std::mem::take(&mut state.interim), reply].concat();
        if is_interim_reply(&reply) {
            if reply.starts_with(b"HTTP/1.") && reply.len() < INTERIM_BYTES_MAX {
                state.interim = reply;
            }
            return None;
        }
        let request = std::mem::take(&mut state.request);
        let table = &self.points.table;
        let named = state
            .namer
            .name(&request, &reply, |path| table.pattern_of(path));
        let named = named.filter(|_| may_lose)?;
        let occurrence = Occurrence {
            site: self.site.clone(),
            name: named.pattern,
            text: named.text,
            actions: named.actions,
            paths: Vec::new(),
            is_after: false,
        };
        let (verdict, receiver) = oneshot::channel();
        // In other protocols, a request depends on earlier ones, which a new connection lacks.
        let is_http = named.protocol == Protocol::Http;
        let hold = || HeldReply {
            is_http,
            can_resend: is_http && request.len() < REQUEST_BYTES_MAX,
            verdict,
        };
        table
            .offer(&occurrence, hold)
            .then_some((receiver, request))
    }

    pub(super) fn take_lost_reply(&self) -> Option<LostReply> {
        lock_mutex(&self.state).lost.take()
    }
}

/// A reply that was dropped, and the request that it answered.
#[derive(Debug)]
pub(super) struct LostReply {
    order: LossOrder,
    request: Vec<u8>,
}

impl LostReply {
    /// Ends the client's connection as the fault has ordered. The client may be gone, which is no
    /// error.
    pub(super) async fn end_connection(self, client: &mut TcpStream, server: SocketAddr) {
        let LossOrder { loss, delay, .. } = self.order;
        match loss {
            ReplyLoss::LateClose => sleep(delay).await,
            ReplyLoss::HttpError => drop(client.write_all(GATEWAY_TIMEOUT).await),
            ReplyLoss::Close | ReplyLoss::Resend => {}
        }
        let _ = client.shutdown().await;
        if loss == ReplyLoss::Resend {
            sleep(delay).await;
            let resend = resend_request(&self.request, server);
            if let Ok(Err(e)) = timeout(RESEND_TIMEOUT, resend).await {
                tracing::warn!("cannot deliver a request to {server} again: {e}");
            }
        }
    }
}

/// Sends an HTTP request, and waits for its final status. Closing after a `100 Continue` would
/// reset the connection before the server has read the body.
async fn resend_request(request: &[u8], server: SocketAddr) -> std::io::Result<()> {
    let mut connection = TcpStream::connect(server).await?;
    connection.write_all(request).await?;
    let mut reply = Vec::new();
    while reply.len() < INTERIM_BYTES_MAX && precedes_final_response(&reply) {
        if connection.read_buf(&mut reply).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUEST: &[u8] = b"PUT /a HTTP/1.1\r\nExpect: 100-continue\r\n\r\n";
    const INTERIM: &[u8] =
        b"HTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\nHTTP/1.1 100 Continue\r\n\r\n";
    const FINAL: &[u8] = b"HTTP/1.1 200 OK\r\n\r\n";

    fn site() -> Site {
        Site {
            from: Some("a".into()),
            node: "b".into(),
        }
    }

    #[test]
    fn tls_is_reported_however_it_is_negotiated() {
        let hello = &b"\x16\x03\x01\x02\0\x01\0"[..];
        let postgres = &b"\0\0\0\x08\x04\xd2\x16\x2f"[..];
        let mysql = [&[32, 0, 0, 1][..], &[0; 32], hello].concat();
        for (reads, is_tls) in [
            (vec![hello], true),
            (vec![postgres, hello], true),
            (vec![&mysql[..]], true),
            (vec![&mysql[..36], hello], true),
            (vec![postgres, b"\0\0\0\x09\0\x03\0\0\0"], false),
        ] {
            let (sites, points) = ([site()], ReplyPoints::default());
            let conversation = Conversation::new(&sites[0], &points);
            reads
                .iter()
                .for_each(|read| conversation.hear_request(read));
            let reasons = points.table.describe_unsupported(&sites);
            assert_eq!(
                reasons.iter().any(|reason| reason.contains("TLS")),
                is_tls,
                "{reads:?}"
            );
        }
    }

    #[test]
    fn interim_responses_in_pieces_do_not_end_a_request() {
        let (site, points) = (site(), ReplyPoints::default());
        points.observe();
        let conversation = Conversation::new(&site, &points);
        for at in "HTTP/1.".len()..INTERIM.len() {
            conversation.hear_request(REQUEST);
            for piece in [&INTERIM[..at], &INTERIM[at..], FINAL] {
                assert_eq!(lock_mutex(&conversation.state).request, REQUEST, "{at}");
                conversation.offer_reply(piece, true);
            }
        }
    }

    #[tokio::test]
    async fn only_a_final_status_completes_a_repeated_request() {
        let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        for last in [FINAL, b""] {
            let serve = async {
                let (mut connection, _) = server.accept().await.unwrap();
                connection
                    .read_exact(&mut [0; REQUEST.len()])
                    .await
                    .unwrap();
                connection
                    .write_all(&[INTERIM, last].concat())
                    .await
                    .unwrap();
            };
            let (result, ()) =
                tokio::join!(resend_request(REQUEST, server.local_addr().unwrap()), serve);
            assert_eq!(result.is_ok(), last == FINAL);
        }
    }
}
