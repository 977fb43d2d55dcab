//! One HTTP/1.1 connection.

use std::io;
use std::net::SocketAddr;

use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::{Body as _, Bytes, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, Response, header};
use hyper_util::rt::TokioIo;
use serde::de::IgnoredAny;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use super::closes::watch_closes;
use super::coding::{BODY_MAX, decode_body};
use super::tls::HttpTls;
use crate::target::Failure;

#[derive(Debug)]
pub(crate) struct HttpConnection {
    sender: SendRequest<Full<Bytes>>,
    /// The background task that performs the connection's I/O until the connection is closed.
    driver: JoinHandle<()>,
    host: String,
}

#[derive(Debug)]
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    pub(crate) headers: header::HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) body_state: BodyState,
}

/// Whether all of a body has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyState {
    Complete,
    Truncated,
}

impl HttpResponse {
    /// Fails if a fault may have truncated the body. Call it only if the body is needed: the status
    /// of such a response is still valid.
    pub(super) fn confirm_body(&self) -> Result<(), Failure> {
        match self.body_state {
            BodyState::Complete => Ok(()),
            BodyState::Truncated => Err(Failure::lost(
                "the body has no Content-Length, and may have been truncated",
            )),
        }
    }
}

impl BodyState {
    /// For a body that ended with its connection, as it also does if the server dies (RFC 9112, 6.3).
    fn from_close_delimited(body: &[u8], has_injected_close: bool) -> Self {
        let text = body.trim_ascii();
        let has_delimiters = matches!(text.first(), Some(b'{' | b'[' | b'"'));
        match serde_json::from_slice::<IgnoredAny>(text) {
            Ok(_) if has_delimiters || matches!(text, b"true" | b"false" | b"null") => {
                Self::Complete
            }
            Err(error) if has_delimiters && error.is_eof() => Self::Truncated,
            // An empty body, a number or a text may be the start of a longer one.
            _ if has_injected_close => Self::Truncated,
            _ => Self::Complete,
        }
    }
}

async fn connect_tcp(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

impl HttpConnection {
    /// Connects without sending anything.
    pub(crate) async fn open(address: SocketAddr) -> io::Result<Self> {
        Self::from_stream(connect_tcp(address).await?, address.to_string()).await
    }

    /// Connects with TLS to the server whose name is in `authority` (`HOST:PORT`).
    pub(crate) async fn open_tls(
        address: SocketAddr,
        authority: &str,
        tls: &HttpTls,
    ) -> io::Result<Self> {
        let (host, port) = authority.rsplit_once(':').unwrap_or((authority, "443"));
        let host = tls.server_name.as_deref().unwrap_or(host);
        let stream = tls.handshake_tls(connect_tcp(address).await?, host).await?;
        let header = if port == "443" {
            host.to_owned()
        } else {
            format!("{host}:{port}")
        };
        Self::from_stream(stream, header).await
    }

    async fn from_stream(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        host: String,
    ) -> io::Result<Self> {
        let handshake = http1::handshake(TokioIo::new(stream)).await;
        let (sender, connection) = handshake.map_err(io::Error::other)?;
        let driver = tokio::spawn(async move {
            // The error can be ignored here, since the caller that waits for a response receives
            // it, too.
            let _ = connection.await;
        });
        Ok(Self {
            sender,
            driver,
            host,
        })
    }

    /// Returns a request builder with the `Host` header. The caller adds the method, path and other
    /// headers.
    pub(crate) fn request_builder(&self) -> hyper::http::request::Builder {
        Request::builder().header(header::HOST, &self.host)
    }

    /// Sends a request, and waits for the head of the response.
    pub(crate) async fn begin_request(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, Failure> {
        self.sender.ready().await.map_err(Failure::not_sent)?;
        let response = self.sender.send_request(request).await;
        response.map_err(|e| match e.is_canceled() {
            // hyper cancels a request only if it has not started to write it.
            true => Failure::not_sent(e),
            // Any other error may come after the server received the request.
            false => Failure::lost(e),
        })
    }

    /// Sends a request, and waits for the complete response.
    pub(crate) async fn send_request(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<HttpResponse, Failure> {
        let has_injected_close = watch_closes();
        let (head, body) = self.begin_request(request).await?.into_parts();
        let mut codings = head.headers.get_all(header::TRANSFER_ENCODING).iter();
        let is_chunked =
            codings.any(|value| value.as_bytes().to_ascii_lowercase().ends_with(b"chunked"));
        let is_close_delimited = !is_chunked && body.size_hint().exact().is_none();
        // The server has received the request by now, so every later error is indeterminate.
        let body = Limited::new(body, BODY_MAX).collect().await;
        let body = body.map_err(|e| {
            if e.is::<LengthLimitError>() {
                Failure::bad_answer(format!("the body is longer than {BODY_MAX} bytes"))
            } else {
                Failure::lost(e)
            }
        });
        let body = decode_body(&head.headers, body?.to_bytes()).map_err(Failure::bad_answer)?;
        let body_state = if is_close_delimited {
            BodyState::from_close_delimited(&body, has_injected_close())
        } else {
            BodyState::Complete
        };
        Ok(HttpResponse {
            status: head.status.as_u16(),
            headers: head.headers,
            body,
            body_state,
        })
    }

    /// Sends a GET, and waits for the complete response.
    pub(crate) async fn send_get(&mut self, path: &str) -> io::Result<HttpResponse> {
        let request = self.request_builder().uri(path).body(Full::default());
        Ok(self
            .send_request(request.map_err(io::Error::other)?)
            .await?)
    }

    /// Waits until the connection is ready for a request; false if it has been closed.
    pub(super) async fn can_send(&mut self) -> bool {
        self.sender.ready().await.is_ok()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}

impl Drop for HttpConnection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_json_survives_an_injected_close() {
        for (body, expected) in [
            ("[1]", BodyState::Complete),
            ("12", BodyState::Truncated),
            ("", BodyState::Truncated),
        ] {
            assert_eq!(
                BodyState::from_close_delimited(body.as_bytes(), true),
                expected
            );
        }
    }
}
