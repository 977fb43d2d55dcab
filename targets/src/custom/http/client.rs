//! One HTTP/1.1 connection, and the client that sends the requests of the suite.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, header};
use hyper_util::rt::TokioIo;
use serde_json::Value as Json;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tribunal_results::{Operation, Outcome, Reason};

use super::fill::OperationVariables;
use super::{HttpApi, HttpOperation, HttpTls};
use crate::target::{Client, ClientSpec, Failure, Pending, unknown};

struct HttpClient {
    api: Arc<HttpApi>,
    connection: HttpConnection,
    process: u64,
}

/// Connects to a node. Sends nothing: a dead node behind a proxy shows with the first request.
///
/// # Errors
/// Why there is no connection.
pub async fn open(api: Arc<HttpApi>, spec: &ClientSpec) -> Result<Box<dyn Client>, Reason> {
    open_as(api, spec, None).await
}

/// Connects to a node that may have a `HOST:PORT` of its own, which HTTPS verifies.
pub(crate) async fn open_as(
    api: Arc<HttpApi>,
    spec: &ClientSpec,
    authority: Option<String>,
) -> Result<Box<dyn Client>, Reason> {
    let address = spec.address;
    let lost = |e| Reason::new("no-connection", format!("{} at {address}: {e}", spec.node));
    let authority = authority.unwrap_or_else(|| address.to_string());
    let connection = match &api.tls {
        Some(tls) => HttpConnection::open_secure(address, &authority, tls).await,
        None => HttpConnection::open(address).await,
    };
    Ok(Box::new(HttpClient {
        api,
        connection: connection.map_err(lost)?,
        process: spec.process,
    }))
}

impl HttpClient {
    async fn perform(&mut self, operation: &Operation) -> Outcome {
        let api = Arc::clone(&self.api);
        let Some(call) = api.operations.get(operation.kind().name()) else {
            let text = format!("the suite does not say how to {operation}");
            return Outcome::Fail(Reason::new("not-supported", text));
        };
        let sent = match self.request(call, operation) {
            Ok(request) => self.connection.send(request).await,
            Err(why) => Err(Failure::not_sent(why)),
        };
        match sent {
            Ok(reply) => call.outcome(operation, reply.status, &reply.body),
            Err(failure) => failure.outcome(operation),
        }
    }

    fn request(
        &self,
        call: &HttpOperation,
        operation: &Operation,
    ) -> Result<Request<Full<Bytes>>, String> {
        let asked = OperationVariables {
            operation,
            process: self.process,
        };
        let body = call.body.as_deref().map(|body| asked.body(body));
        let body = body.transpose()?;
        let request = self.connection.request().method(call.method.name());
        let mut request = request.uri(asked.path(&call.path)?);
        for (name, value) in &self.api.headers {
            request = request.header(name, asked.body(value)?);
        }
        let body = Full::new(Bytes::from(body.unwrap_or_default()));
        request.body(body).map_err(|e| e.to_string())
    }
}

impl Client for HttpClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(self.perform(operation))
    }

    fn is_usable(&mut self) -> bool {
        !self.connection.is_closed()
    }
}

impl HttpOperation {
    /// The outcome of an operation that got this answer.
    pub(super) fn outcome(&self, operation: &Operation, status: u16, body: &[u8]) -> Outcome {
        let text = || String::from_utf8_lossy(body).trim().to_owned();
        let said = || text().chars().take(200).collect::<String>();
        let reason = || Reason::new(format!("status-{status}"), said());
        if self.fail.contains(&status) {
            return Outcome::Fail(reason());
        }
        let value = match &self.value {
            _ if self.absent.contains(&status) => Some(match operation {
                // A counter that was never incremented is 0.
                Operation::Count { .. } => 0.into(),
                _ => Json::Null,
            }),
            _ if !self.ok.contains(&status) => return unknown(operation, reason()),
            None => self.answer.clone(),
            Some(pointer) => {
                let whole = serde_json::from_slice(body).unwrap_or_else(|_| Json::String(text()));
                match whole.pointer(pointer) {
                    Some(found) => Some(found.clone()),
                    None => {
                        let text = format!("the answer has nothing at {pointer}: {}", said());
                        return unknown(operation, Reason::new("bad-answer", text));
                    }
                }
            }
        };
        match operation.parse_answer(value) {
            Ok(answer) => Outcome::Ok(answer),
            Err(why) => unknown(operation, Reason::new("bad-answer", why)),
        }
    }
}

/// The longest body that is read, in bytes.
const BODY_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(crate) struct HttpConnection {
    sender: SendRequest<Full<Bytes>>,
    /// The task that transfers the bytes until the connection is closed.
    carrier: JoinHandle<()>,
    host: String,
}

#[derive(Debug)]
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    pub(crate) body: Bytes,
}

async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

impl HttpConnection {
    /// Connects. Sends nothing: a dead node behind a proxy shows with the first request.
    pub(crate) async fn open(address: SocketAddr) -> io::Result<Self> {
        Self::over(connect(address).await?, address.to_string()).await
    }

    /// Connects by TLS to the server that is known as `HOST:PORT`.
    pub(crate) async fn open_secure(
        address: SocketAddr,
        authority: &str,
        tls: &HttpTls,
    ) -> io::Result<Self> {
        let (host, port) = authority.rsplit_once(':').unwrap_or((authority, "443"));
        let host = tls.server_name.as_deref().unwrap_or(host);
        let stream = tls.secure(connect(address).await?, host).await?;
        let header = if port == "443" {
            host.to_owned()
        } else {
            format!("{host}:{port}")
        };
        Self::over(stream, header).await
    }

    async fn over(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        host: String,
    ) -> io::Result<Self> {
        let shaken = http1::handshake(TokioIo::new(stream)).await;
        let (sender, connection) = shaken.map_err(io::Error::other)?;
        let carrier = tokio::spawn(async move {
            // Errors reach the caller that waits for an answer.
            let _ = connection.await;
        });
        Ok(Self {
            sender,
            carrier,
            host,
        })
    }

    /// Begins a request. The caller adds method, path and further headers.
    pub(crate) fn request(&self) -> hyper::http::request::Builder {
        Request::builder().header(header::HOST, &self.host)
    }

    /// Sends a request, and waits for the whole answer.
    pub(crate) async fn send(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<HttpResponse, Failure> {
        self.sender.ready().await.map_err(Failure::not_sent)?;
        let answer = self.sender.send_request(request).await;
        let answer = answer.map_err(|e| match e.is_canceled() {
            // The connection was closed before any part of it was written.
            true => Failure::not_sent(e),
            false => Failure::lost(e),
        })?;
        let status = answer.status().as_u16();
        let body = Limited::new(answer.into_body(), BODY_MAX).collect().await;
        let body = body.map_err(|e| {
            if e.is::<LengthLimitError>() {
                Failure::bad_answer(format!("the body is longer than {BODY_MAX} bytes"))
            } else {
                Failure::lost(e)
            }
        });
        let body = body?.to_bytes();
        Ok(HttpResponse { status, body })
    }

    /// Sends a GET, and waits for the whole answer.
    pub(crate) async fn get(&mut self, path: &str) -> io::Result<HttpResponse> {
        let request = self.request().uri(path).body(Full::default());
        Ok(self.send(request.map_err(io::Error::other)?).await?)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}

impl Drop for HttpConnection {
    fn drop(&mut self) {
        self.carrier.abort();
    }
}
