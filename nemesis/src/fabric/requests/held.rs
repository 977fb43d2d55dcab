//! A request or reply that the fabric holds for a fault.

use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::log::RequestLog;
use super::parser::precedes_final_response;
use crate::fabric::address::NetworkAddress;
use crate::fabric::decision::{Closing, Ending};
use crate::points::Site;

/// How long a repeated request may wait for its reply.
const RESEND_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of bytes of interim HTTP responses that are read for a repeated request.
const INTERIM_BYTES_MAX: usize = 16 << 10;
const GATEWAY_TIMEOUT: &[u8] =
    b"HTTP/1.1 504 Gateway Timeout\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

/// What the client gets instead of its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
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
    /// Half of the reply arrives, and the connection is reset.
    Cut,
    /// Half of the reply arrives, and the connection is closed. It may then look complete.
    CutAndClose,
}

/// What a request has in common with its retries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequestIdentity {
    pub(super) site: Site,
    pub(super) name: String,
    pub(super) value_hashes: Vec<u32>,
}

/// A request or reply that waits for a fault. If this is dropped, it is delivered.
#[derive(Debug)]
pub(crate) struct HeldMessage {
    pub(crate) request: RequestIdentity,
    /// Whether the held bytes are the start of an HTTP response.
    pub(super) begins_response: bool,
    /// The start of the reply; empty for a request.
    pub(super) first_half: Vec<u8>,
    /// The server and the bytes of the request, if it can be sent again.
    pub(super) repeatable: Option<(NetworkAddress, Vec<u8>)>,
    pub(super) log: Option<Arc<RequestLog>>,
    pub(super) log_numbers: Vec<u64>,
    pub(super) decision: oneshot::Sender<Closing>,
}

impl HeldMessage {
    pub(crate) const fn supports(&self, loss: ReplyLoss) -> bool {
        match loss {
            ReplyLoss::Close | ReplyLoss::LateClose => true,
            ReplyLoss::HttpError => self.begins_response,
            ReplyLoss::Cut | ReplyLoss::CutAndClose => !self.first_half.is_empty(),
            ReplyLoss::Resend => self.repeatable.is_some(),
        }
    }

    pub(crate) fn has_connection(&self) -> bool {
        !self.decision.is_closed()
    }

    /// Writes into the log what a fault does to the request.
    pub(crate) fn annotate(&self, fault: String) {
        self.annotator()(fault);
    }

    /// Like [`Self::annotate`], for an outcome that is known only after the message is gone.
    pub(crate) fn annotator(&self) -> impl Fn(String) + use<> {
        let (log, numbers) = (self.log.clone(), self.log_numbers.clone());
        move |fault: String| {
            let Some(log) = &log else { return };
            for number in &numbers {
                log.update(*number, |request| request.fault = Some(fault.clone()));
            }
        }
    }

    /// Discards the message, and ends its connection without the client's knowledge.
    pub(crate) fn silence(self) {
        let _ = self.decision.send(Closing {
            last_bytes: Vec::new(),
            ending: Ending::Silence,
        });
    }

    /// Discards the message, and closes its connection, unless that has ended already. Returns
    /// whether the request was sent again and answered.
    pub(crate) async fn lose(self, loss: ReplyLoss, delay: Duration) -> bool {
        if loss == ReplyLoss::LateClose {
            sleep(delay).await;
        }
        let last_bytes = match loss {
            ReplyLoss::HttpError => GATEWAY_TIMEOUT.to_vec(),
            ReplyLoss::Cut | ReplyLoss::CutAndClose => self.first_half,
            _ => Vec::new(),
        };
        let ending = match loss {
            ReplyLoss::Cut => Ending::Reset,
            _ => Ending::Close,
        };
        let _ = self.decision.send(Closing { last_bytes, ending });
        let (ReplyLoss::Resend, Some((server, request))) = (loss, self.repeatable) else {
            return false;
        };
        sleep(delay).await;
        let result = timeout(RESEND_TIMEOUT, resend_request(&request, &server)).await;
        if let Ok(Err(e)) = &result {
            tracing::warn!("cannot deliver a request to {} again: {e}", server.address);
        }
        matches!(result, Ok(Ok(())))
    }
}

/// Sends an HTTP request, and waits for its final status. Closing after a `100 Continue` would
/// reset the connection before the server has read the body.
async fn resend_request(request: &[u8], server: &NetworkAddress) -> std::io::Result<()> {
    let mut connection = server.connect().await?;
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
            let address = server.local_addr().unwrap().into();
            let (result, ()) = tokio::join!(resend_request(REQUEST, &address), serve);
            assert_eq!(result.is_ok(), last == FINAL);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_unanswered_resend_is_not_reported_as_delivered() {
        let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let held = HeldMessage {
            request: RequestIdentity {
                site: Site::disk(&"n1".into()),
                name: String::new(),
                value_hashes: Vec::new(),
            },
            begins_response: true,
            first_half: Vec::new(),
            repeatable: Some((server.local_addr().unwrap().into(), REQUEST.to_vec())),
            log: None,
            log_numbers: Vec::new(),
            decision: oneshot::channel().0,
        };
        assert!(!held.lose(ReplyLoss::Resend, Duration::ZERO).await);
    }
}
