//! Closes only one end of a connection. The other end learns of the close late (`slow-close`) or
//! not at all (`half-open`).

use std::sync::Arc;
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::ConnectionReset;
use super::pump::CHUNK_BYTES;
use super::queue::{LineFramer, StreamPiece};
use super::silence::count_drops;
use crate::fabric::links::link::{Link, add_count};
use crate::fabric::links::rule::LinkRule;

/// How often a silent connection is checked for keepalive probes, which come a second apart at least.
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(crate) struct ProxiedSockets {
    /// The socket of the connecting side.
    pub(crate) client: Option<TcpStream>,
    /// The socket of the accepting side.
    pub(crate) node: Option<TcpStream>,
}

impl ProxiedSockets {
    /// Resets the sockets that are still open.
    pub(crate) fn reset_both(&mut self) {
        for socket in [self.client.take(), self.node.take()].into_iter().flatten() {
            // Setting zero linger fails only if the socket is already closed, so ignore errors.
            let _ = socket.set_zero_linger();
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CloseMode {
    /// The receiver is reset, and the sender does not learn of it.
    HalfOpen,
    /// The sender's end is closed immediately, and the receiver's end after this delay.
    SlowClose(Duration),
}

impl CloseMode {
    fn from_rule(rule: &LinkRule) -> Option<Self> {
        let half_open = rule.half_open.then_some(Self::HalfOpen);
        half_open.or(rule.slow_close.map(Self::SlowClose))
    }
}

#[derive(Debug)]
pub(crate) struct OneSidedClose {
    mode: CloseMode,
    /// The link whose rule caused the close.
    cause: Arc<Link>,
    /// The link on which the end that is still open sends. The bytes on this link are discarded.
    discarding: Arc<Link>,
    client_stays: bool,
}

/// Waits until a half-open or slow-close rule is set on either link after this call.
pub(crate) fn wait_for_one_sided_close(
    forward: &Arc<Link>,
    reverse: &Arc<Link>,
) -> impl Future<Output = OneSidedClose> {
    let (forward, reverse) = (Arc::clone(forward), Arc::clone(reverse));
    let (by_forth, by_back) = (
        wait_for_close_mode(forward.subscribe_to_rule()),
        wait_for_close_mode(reverse.subscribe_to_rule()),
    );
    async move {
        let (mode, is_forth) = tokio::select! {
            biased;
            mode = by_forth => (mode, true),
            mode = by_back => (mode, false),
        };
        let (cause, other) = if is_forth {
            (forward, reverse)
        } else {
            (reverse, forward)
        };
        // With a half-open rule, the socket of the link's sender stays open. With a slow-close
        // rule, the socket of the link's receiver does.
        let sender_stays = mode == CloseMode::HalfOpen;
        OneSidedClose {
            mode,
            discarding: if sender_stays {
                Arc::clone(&cause)
            } else {
                other
            },
            cause,
            client_stays: is_forth == sender_stays,
        }
    }
}

/// Waits until the rule changes to a new close mode. The mode at the time of the call is ignored,
/// so that connections opened during the fault are not affected.
fn wait_for_close_mode(mut rule: watch::Receiver<LinkRule>) -> impl Future<Output = CloseMode> {
    let mut before = CloseMode::from_rule(&rule.borrow_and_update());
    async move {
        while rule.changed().await.is_ok() {
            let now = CloseMode::from_rule(&rule.borrow_and_update());
            if let Some(mode) = now.filter(|_| now != before) {
                return mode;
            }
            before = now;
        }
        std::future::pending().await
    }
}

impl OneSidedClose {
    /// Closes one end of the connection, and discards whatever the other end sends until that end
    /// is closed too.
    pub(crate) async fn close_one_end(
        self,
        sockets: &mut ProxiedSockets,
    ) -> Result<(), ConnectionReset> {
        drop(tribunal_targets::custom::http::InjectedClose::begin());
        let tally = &self.cause.tally;
        add_count(
            match self.mode {
                CloseMode::HalfOpen => &tally.half_opened,
                CloseMode::SlowClose(_) => &tally.slowly_closed,
            },
            1,
        );
        let (remaining, closing) = if self.client_stays {
            (&mut sockets.client, &mut sockets.node)
        } else {
            (&mut sockets.node, &mut sockets.client)
        };
        // Dropping the socket closes it. With zero linger, that sends RST instead of FIN.
        if let Some(socket) = closing.take()
            && self.mode == CloseMode::HalfOpen
        {
            // Setting zero linger fails only if the socket is already closed, so ignore errors.
            let _ = socket.set_zero_linger();
        }
        let remaining = remaining.as_mut().ok_or(ConnectionReset)?;
        let mut rule = self.cause.subscribe_to_rule();
        // An error means that the fabric was dropped, which also ends the connection.
        let cleared = rule.wait_for(|rule| CloseMode::from_rule(rule) != Some(self.mode));
        let discarded = discard_input(remaining, &self.discarding);
        match self.mode {
            CloseMode::HalfOpen => {
                tokio::select! {
                    _ = cleared => {}
                    () = discarded => {}
                }
                Err(ConnectionReset)
            }
            CloseMode::SlowClose(delay) => {
                // If the fault is healed before the delay is over, close the remaining end
                // immediately.
                let delay_over = timeout(delay, cleared);
                tokio::select! {
                    _ = delay_over => {}
                    () = discarded => {}
                }
                remaining.shutdown().await.map_err(|_| ConnectionReset)
            }
        }
    }
}

/// Waits until the peer sends anything that a restarted host would answer with a reset: data, a close, or a
/// keepalive probe. The kernel answers a probe itself, but counts it as dropped.
pub(super) async fn wait_for_segment(socket: &TcpStream) {
    let count_probes = || count_drops(&SockRef::from(socket)).ok();
    let (before, mut byte) = (count_probes(), [0]);
    while count_probes() == before {
        tokio::select! {
            _ = socket.peek(&mut byte) => return,
            () = sleep(PROBE_POLL_INTERVAL) => {}
        }
    }
}

/// Reads and discards bytes until the socket closes. Reports each discarded message to the tap as
/// lost.
async fn discard_input(socket: &mut TcpStream, link: &Link) {
    let (mut buffer, mut framer) = (vec![0; CHUNK_BYTES], LineFramer::default());
    while let Ok(n @ 1..) = socket.read(&mut buffer).await {
        add_count(&link.tally.bytes_swallowed, n);
        let Some(observer) = &link.setup.tapped else {
            continue;
        };
        for piece in framer.split_lines(buffer.get(..n).unwrap_or_default()) {
            if let StreamPiece::Line(line) = piece
                && let Some(number) = observer.report_sent(line.trim_ascii_end())
            {
                observer
                    .tap
                    .lost(number, "it was sent on a half-open connection");
            }
        }
    }
}
