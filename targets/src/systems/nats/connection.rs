//! One connection to a server, for one batch of requests at a time.
//!
//! No client library is used, because the client must know for certain whether any part of a
//! request was sent. Libraries that reconnect and retry by themselves hide that.

use std::net::SocketAddr;
use std::task::Poll;
use std::{fmt, io};

use serde_json::Value as Json;
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpStream;
use tribunal_results::Reason;

use crate::target::{Failure, peek_readable, write_request};

/// The client's greeting. `no_responders` requests an error if a message has no subscriber.
const CONNECT: &str =
    r#"CONNECT {"verbose":false,"pedantic":false,"headers":true,"no_responders":true}"#;
/// The status of a message that had no subscriber.
const NO_RESPONDERS: u16 = 503;
/// The status for a message that does not exist.
const NOT_FOUND: u16 = 404;
/// The reason code for [`NOT_FOUND`].
pub(super) const MISSING: &str = "not-found";

#[derive(Debug)]
pub(super) struct NatsConnection {
    stream: BufReader<TcpStream>,
    server: String,
    /// The prefix of the reply subjects, which is unique to this connection.
    inbox: String,
    next_request: usize,
    /// Whether a response is missing or was invalid. If so, the connection must not be reused,
    /// since a late response could be mistaken for that of another request.
    is_lost: bool,
}

fn not_nats_error(received: &impl fmt::Debug) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("not a NATS server: {received:?}"),
    )
}

impl NatsConnection {
    /// Connects, and waits until the server has answered.
    pub(super) async fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let mut stream = BufReader::new(stream);
        let info = match read_frame(&mut stream).await? {
            NatsFrame::Info(info) => info,
            other => return Err(not_nats_error(&other)),
        };
        let inbox = unique_inbox(&info).ok_or_else(|| not_nats_error(&info))?;
        let server = info.get("server_name").and_then(Json::as_str);
        // The PONG confirms that the server has processed the greeting and the subscription.
        let hello = format!("{CONNECT}\r\nSUB {inbox}.* 1\r\nPING\r\n");
        stream.get_mut().write_all(hello.as_bytes()).await?;
        let mut connection = Self {
            server: server.unwrap_or_default().to_owned(),
            stream,
            inbox,
            next_request: 0,
            is_lost: false,
        };
        match connection.next_frame().await? {
            NatsFrame::Pong => Ok(connection),
            other => Err(not_nats_error(&other)),
        }
    }

    /// The name of the server; empty if it has none.
    pub(super) fn server_name(&self) -> &str {
        &self.server
    }

    pub(super) async fn request(
        &mut self,
        subject: &str,
        payload: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        self.request_with_header(subject, "", payload).await
    }

    /// Like [`request`](Self::request), with a header.
    pub(super) async fn request_with_header(
        &mut self,
        subject: &str,
        header: &str,
        payload: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        let mut answers = self
            .pipeline_requests(subject, header, &[payload.to_vec()])
            .await?;
        let first = answers.pop();
        first.ok_or_else(|| Failure::bad_answer("the server sent no response"))
    }

    /// Sends one request for each payload without waiting in between, and then waits for all
    /// responses. If any response is missing, the whole batch is indeterminate.
    pub(super) async fn pipeline_requests(
        &mut self,
        subject: &str,
        header: &str,
        payloads: &[Vec<u8>],
    ) -> Result<Vec<Vec<u8>>, Failure> {
        let first = self.next_request;
        self.next_request += payloads.len();
        let numbered = payloads.iter().zip(first..);
        let bytes: Vec<u8> = numbered
            .flat_map(|(payload, n)| {
                encode_publish(subject, &format!("{}.{n}", self.inbox), header, payload)
            })
            .collect();
        // Set before the await, so that it stays set if the future is dropped.
        self.is_lost = true;
        // The failure is definite only if not a single byte was written.
        write_request(self.stream.get_mut(), &bytes).await?;
        let answers = self.read_responses(first, payloads.len()).await?;
        self.is_lost = false;
        let answers = answers
            .into_iter()
            .map(into_payload)
            .collect::<Result<_, _>>()?;
        Ok(answers)
    }

    /// Reads the answers to the `count` requests numbered from `first`, and returns them in request
    /// order.
    async fn read_responses(
        &mut self,
        first: usize,
        count: usize,
    ) -> Result<Vec<NatsMessage>, Failure> {
        let mut answers: Vec<Option<NatsMessage>> = vec![None; count];
        let mut missing = count;
        while missing > 0 {
            let message = match self.next_frame().await.map_err(Failure::lost)? {
                NatsFrame::Message(message) => message,
                NatsFrame::Pong | NatsFrame::Ok => continue,
                other => return Err(Failure::bad_answer(format!("{other:?}"))),
            };
            // Answers may arrive in any order; the last token of the subject identifies the
            // request.
            let number = message.subject.strip_prefix(&self.inbox);
            let number = number.and_then(|rest| rest.strip_prefix('.')?.parse::<usize>().ok());
            let slot = number.and_then(|n| n.checked_sub(first));
            // The inbox is private and each request is answered once, so anything else is invalid.
            let Some(slot @ None) = slot.and_then(|slot| answers.get_mut(slot)) else {
                return Err(Failure::bad_answer(&message));
            };
            *slot = Some(message);
            missing -= 1;
        }
        Ok(answers.into_iter().flatten().collect())
    }

    /// Reads the next frame. Answers pings, and skips `INFO` updates about other servers.
    async fn next_frame(&mut self) -> io::Result<NatsFrame> {
        loop {
            match read_frame(&mut self.stream).await? {
                NatsFrame::Ping => self.stream.get_mut().write_all(b"PONG\r\n").await?,
                NatsFrame::Info(_) => {}
                NatsFrame::Error(text) => return Err(io::Error::other(text)),
                other => return Ok(other),
            }
        }
    }

    /// Whether the connection can carry another request: no answer is missing, and it is not known
    /// to be closed. Unread bytes do not matter, since servers also send unrequested messages.
    pub(super) fn is_usable(&mut self) -> bool {
        let next = peek_readable(self.stream.get_ref());
        !self.is_lost && !matches!(next, Poll::Ready(Ok(0) | Err(_)))
    }
}

/// An inbox that is unique to this connection, built from the server and client ids.
fn unique_inbox(info: &Json) -> Option<String> {
    let server = info.get("server_id")?.as_str()?;
    let client = info.get("client_id")?.as_u64()?;
    let is_word = !server.is_empty() && server.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_word.then(|| format!("_INBOX.{server}.{client}"))
}

fn into_payload(message: NatsMessage) -> Result<Vec<u8>, Failure> {
    match message.status {
        None => Ok(message.payload),
        Some(NO_RESPONDERS) => {
            // No subscriber received the message, so no stream can have stored it.
            let text = "the server reports no responders for that subject";
            Err(Failure::Refused(Reason::new("no-responders", text)))
        }
        Some(NOT_FOUND) => Err(Failure::Refused(Reason::new(
            MISSING,
            "the message does not exist",
        ))),
        Some(_) => Err(Failure::bad_answer(&message)),
    }
}

/// The maximum length of a line, in bytes. It is large because a server's greeting lists all other
/// servers.
const LINE_MAX: u64 = 1 << 18;
/// The longest message that is read, in bytes.
const MESSAGE_MAX: usize = 1 << 24;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NatsFrame {
    Info(Json),
    /// A message for a subscription.
    Message(NatsMessage),
    /// Asks whether the client is alive.
    Ping,
    /// Confirms that the server has processed everything that was sent before the client's `PING`.
    Pong,
    /// Confirms a request. Only verbose clients get this.
    Ok,
    /// An error, after which the server often closes the connection.
    Error(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NatsMessage {
    /// The subject: here, the inbox that was given with the request.
    pub(super) subject: String,
    /// A status from the server itself, such as 503 (no responders).
    pub(super) status: Option<u16>,
    pub(super) payload: Vec<u8>,
}

/// Formats the status, if there is one, and the payload.
impl fmt::Display for NatsMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(status) = self.status {
            write!(f, "status {status} ")?;
        }
        f.write_str(&String::from_utf8_lossy(&self.payload))
    }
}

/// Encodes a message, with the inbox for its answer, and a header if there is one.
pub(super) fn encode_publish(subject: &str, inbox: &str, header: &str, payload: &[u8]) -> Vec<u8> {
    let length = payload.len();
    let mut bytes = match header {
        "" => format!("PUB {subject} {inbox} {length}\r\n"),
        header => {
            let head = format!("NATS/1.0\r\n{header}\r\n\r\n");
            let lengths = format!("{} {}", head.len(), head.len() + length);
            format!("HPUB {subject} {inbox} {lengths}\r\n{head}")
        }
    }
    .into_bytes();
    bytes.extend_from_slice(payload);
    bytes.extend(b"\r\n");
    bytes
}

fn invalid_data_error(problem: &str, line: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{problem}: {line:?}"))
}

/// Reads the next frame. Fails if the source ends, or does not speak NATS.
pub(super) async fn read_frame<S: AsyncBufRead + Unpin + Send>(
    source: &mut S,
) -> io::Result<NatsFrame> {
    let line = read_line(source).await?;
    let (verb, rest) = line.split_once(' ').unwrap_or((&line, ""));
    Ok(match verb {
        "INFO" => {
            let info = serde_json::from_str(rest.trim());
            NatsFrame::Info(info.map_err(|_| invalid_data_error("invalid JSON", &line))?)
        }
        "MSG" | "HMSG" => {
            let head = NatsMessageHeader::parse(verb == "HMSG", rest)
                .ok_or_else(|| invalid_data_error("invalid message header", &line))?;
            NatsFrame::Message(read_message(source, head).await?)
        }
        "PING" => NatsFrame::Ping,
        "PONG" => NatsFrame::Pong,
        "+OK" => NatsFrame::Ok,
        "-ERR" => NatsFrame::Error(rest.trim_matches(['\'', ' ']).to_owned()),
        _ => return Err(invalid_data_error("not a NATS protocol line", &line)),
    })
}

/// The control line that precedes a message.
struct NatsMessageHeader {
    subject: String,
    /// How many bytes at the start of the message are NATS headers rather than payload.
    headers: usize,
    total: usize,
}

impl NatsMessageHeader {
    /// Parses the arguments of a `MSG` or `HMSG` line: the subject, the subscription id, an
    /// optional reply subject, the length of the headers if `has_headers` is set, and the total
    /// length.
    fn parse(has_headers: bool, rest: &str) -> Option<Self> {
        let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
        let lengths = if has_headers { 2 } else { 1 };
        if !(2 + lengths..=3 + lengths).contains(&fields.len()) {
            return None;
        }
        let length = |from_end: usize| fields.get(fields.len() - from_end)?.parse().ok();
        let total = length(1).filter(|total| *total <= MESSAGE_MAX)?;
        let headers = if has_headers { length(2)? } else { 0 };
        (headers <= total).then(|| Self {
            subject: fields.first().copied().unwrap_or_default().to_owned(),
            headers,
            total,
        })
    }
}

async fn read_message<S: AsyncBufRead + Unpin + Send>(
    source: &mut S,
    head: NatsMessageHeader,
) -> io::Result<NatsMessage> {
    // The payload is followed by CRLF, which the length does not include.
    let mut bytes = vec![0; head.total + 2];
    source.read_exact(&mut bytes).await?;
    let Some(body) = bytes.strip_suffix(b"\r\n") else {
        return Err(invalid_data_error(
            "a message does not end with CRLF",
            &head.subject,
        ));
    };
    let (headers, payload) = body.split_at_checked(head.headers).unwrap_or_default();
    Ok(NatsMessage {
        status: parse_status(headers),
        payload: payload.to_vec(),
        subject: head.subject,
    })
}

/// The status in the first line of headers: `NATS/1.0 503`.
fn parse_status(headers: &[u8]) -> Option<u16> {
    let first = headers.split(|byte| *byte == b'\r').next()?;
    let status = std::str::from_utf8(first).ok()?.strip_prefix("NATS/1.0")?;
    status.split_ascii_whitespace().next()?.parse().ok()
}

async fn read_line<S: AsyncBufRead + Unpin + Send>(source: &mut S) -> io::Result<String> {
    let mut bytes = Vec::new();
    source.take(LINE_MAX).read_until(b'\n', &mut bytes).await?;
    let line = bytes.strip_suffix(b"\r\n");
    let line = line.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
    Ok(String::from_utf8_lossy(line).into_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_inbox_is_of_one_connection_of_one_start_of_a_server() {
        let info = json!({ "server_id": "NA7", "client_id": 5 });
        assert_eq!(unique_inbox(&info), Some("_INBOX.NA7.5".into()));
        for info in [
            json!({ "server_id": "NA7" }),
            json!({ "client_id": 5 }),
            json!({ "server_id": "a.>", "client_id": 5 }),
            json!({ "server_id": "", "client_id": 5 }),
        ] {
            assert_eq!(unique_inbox(&info), None, "{info}");
        }
    }

    async fn read(bytes: &[u8]) -> io::Result<NatsFrame> {
        read_frame(&mut &bytes[..]).await
    }

    fn message(status: Option<u16>, payload: &str) -> NatsFrame {
        NatsFrame::Message(NatsMessage {
            subject: "_INBOX.1".into(),
            status,
            payload: payload.into(),
        })
    }

    #[test]
    fn a_message_is_shown_as_it_was_written() {
        let message = NatsMessage {
            status: Some(503),
            payload: br#"{"error":"no"}"#.to_vec(),
            ..NatsMessage::default()
        };
        assert_eq!(message.to_string(), r#"status 503 {"error":"no"}"#);
    }

    #[tokio::test]
    async fn everything_that_a_server_sends_is_read() {
        for (bytes, expected) in [
            (
                &b"INFO {\"a\":1} \r\n"[..],
                NatsFrame::Info(json!({ "a": 1 })),
            ),
            (b"PING\r\n", NatsFrame::Ping),
            (b"PONG\r\n", NatsFrame::Pong),
            (b"+OK\r\n", NatsFrame::Ok),
            (
                b"-ERR 'Stale Connection'\r\n",
                NatsFrame::Error("Stale Connection".into()),
            ),
            (b"MSG _INBOX.1 1 4\r\na\r\nb\r\n", message(None, "a\r\nb")),
            (b"MSG _INBOX.1 1 reply 0\r\n\r\n", message(None, "")),
            (
                b"HMSG _INBOX.1 1 16 16\r\nNATS/1.0 503\r\n\r\n\r\n",
                message(Some(503), ""),
            ),
            (
                b"HMSG _INBOX.1 1 r 18 20\r\nNATS/1.0\r\nA: 1\r\n\r\nhi\r\n",
                message(None, "hi"),
            ),
        ] {
            let text = String::from_utf8_lossy(bytes);
            assert_eq!(read(bytes).await.unwrap(), expected, "{text}");
        }
    }

    #[tokio::test]
    async fn what_is_cut_off_or_does_not_speak_nats_is_an_error() {
        for bytes in [
            &b""[..],
            b"PIN",
            b"PONG\n",
            b"HTTP/1.1 400 Bad Request\r\n",
            b"INFO {\r\n",
            b"MSG\r\n",
            b"MSG a 1\r\n",
            b"MSG a 1 5\r\nab",
            b"MSG a 1 2\r\nabcd",
            b"MSG a 1 -1\r\n",
            b"MSG a 1 99999999999\r\n",
            b"HMSG a 1 5 4\r\nabcd\r\n",
            b"HMSG a 1 4\r\nabcd\r\n",
        ] {
            let text = String::from_utf8_lossy(bytes);
            assert!(read(bytes).await.is_err(), "{text}");
        }
    }
}
