//! One connection to a server, for one batch of requests at a time.
//!
//! No client library is used, since it must be known for certain whether anything of a request was
//! sent: libraries that reconnect and repeat requests by themselves do not tell.

use std::net::SocketAddr;
use std::task::Poll;
use std::{fmt, io};

use serde_json::Value as Json;
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpStream;
use tribunal_results::Reason;

use crate::target::{Failure, peek, write_request};

/// The greeting of a client. It asks for an error if nobody receives a message.
const CONNECT: &str =
    r#"CONNECT {"verbose":false,"pedantic":false,"headers":true,"no_responders":true}"#;
/// The status that reports that nobody received a message.
const NO_RESPONDERS: u16 = 503;
/// The status that reports that a message does not exist.
const NOT_FOUND: u16 = 404;
/// The code of the reason for this.
pub(super) const MISSING: &str = "not-found";

#[derive(Debug)]
pub(super) struct NatsConnection {
    stream: BufReader<TcpStream>,
    server: String,
    /// The subject of answers, without the number of the request. No other connection has the same.
    inbox: String,
    asked: usize,
    /// An answer is missing or invalid. A late one could be taken for that of another request.
    is_lost: bool,
}

fn not_nats(said: &impl fmt::Debug) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("not a NATS server: {said:?}"),
    )
}

impl NatsConnection {
    /// Connects, and waits until the server has answered.
    pub(super) async fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let mut stream = BufReader::new(stream);
        let said = match frame(&mut stream).await? {
            NatsFrame::Info(said) => said,
            other => return Err(not_nats(&other)),
        };
        let inbox = inbox(&said).ok_or_else(|| not_nats(&said))?;
        let server = said.get("server_name").and_then(Json::as_str);
        let hello = format!("{CONNECT}\r\nSUB {inbox}.* 1\r\nPING\r\n");
        stream.get_mut().write_all(hello.as_bytes()).await?;
        let mut opened = Self {
            server: server.unwrap_or_default().to_owned(),
            stream,
            inbox,
            asked: 0,
            is_lost: false,
        };
        match opened.next().await? {
            NatsFrame::Pong => Ok(opened),
            other => Err(not_nats(&other)),
        }
    }

    /// The name of the server; empty if it has none.
    pub(super) fn server(&self) -> &str {
        &self.server
    }

    pub(super) async fn ask(&mut self, subject: &str, payload: &[u8]) -> Result<Vec<u8>, Failure> {
        self.ask_with(subject, "", payload).await
    }

    /// Like [`ask`](Self::ask), with a header.
    pub(super) async fn ask_with(
        &mut self,
        subject: &str,
        header: &str,
        payload: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        let mut answers = self.ask_all(subject, header, &[payload.to_vec()]).await?;
        let first = answers.pop();
        first.ok_or_else(|| Failure::bad_answer("nothing"))
    }

    /// Sends requests at once, and waits. If an answer is missing, all are unknown.
    pub(super) async fn ask_all(
        &mut self,
        subject: &str,
        header: &str,
        payloads: &[Vec<u8>],
    ) -> Result<Vec<Vec<u8>>, Failure> {
        let first = self.asked;
        self.asked += payloads.len();
        let numbered = payloads.iter().zip(first..);
        let bytes: Vec<u8> = numbered
            .flat_map(|(payload, n)| {
                publish(subject, &format!("{}.{n}", self.inbox), header, payload)
            })
            .collect();
        // This must also hold if the future is dropped.
        self.is_lost = true;
        write_request(self.stream.get_mut(), &bytes).await?;
        let answers = self.answers(first, payloads.len()).await?;
        self.is_lost = false;
        let answers = answers.into_iter().map(judge).collect::<Result<_, _>>()?;
        Ok(answers)
    }

    /// Reads the answers to `count` requests from `first` on, in this order.
    async fn answers(&mut self, first: usize, count: usize) -> Result<Vec<NatsMessage>, Failure> {
        let mut answers: Vec<Option<NatsMessage>> = vec![None; count];
        let mut missing = count;
        while missing > 0 {
            let message = match self.next().await.map_err(Failure::lost)? {
                NatsFrame::Message(message) => message,
                NatsFrame::Pong | NatsFrame::Done => continue,
                other => return Err(Failure::bad_answer(format!("{other:?}"))),
            };
            let number = message.subject.strip_prefix(&self.inbox);
            let number = number.and_then(|rest| rest.strip_prefix('.')?.parse::<usize>().ok());
            let place = number.and_then(|n| n.checked_sub(first));
            // The inbox belongs to this connection, and each request is answered once.
            let Some(place @ None) = place.and_then(|place| answers.get_mut(place)) else {
                return Err(Failure::bad_answer(&message));
            };
            *place = Some(message);
            missing -= 1;
        }
        Ok(answers.into_iter().flatten().collect())
    }

    /// Reads the next frame. Answers pings, and skips news about other servers.
    async fn next(&mut self) -> io::Result<NatsFrame> {
        loop {
            match frame(&mut self.stream).await? {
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
        let next = peek(self.stream.get_ref());
        !self.is_lost && !matches!(next, Poll::Ready(Ok(0) | Err(_)))
    }
}

/// An inbox that no other connection has, by the ids of server and client.
fn inbox(said: &Json) -> Option<String> {
    let server = said.get("server_id")?.as_str()?;
    let client = said.get("client_id")?.as_u64()?;
    let is_word = !server.is_empty() && server.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_word.then(|| format!("_INBOX.{server}.{client}"))
}

fn judge(message: NatsMessage) -> Result<Vec<u8>, Failure> {
    match message.status {
        None => Ok(message.payload),
        Some(NO_RESPONDERS) => {
            let text = "the server says that nobody listens to that subject";
            Err(Failure::Refused(Reason::new("no-responders", text)))
        }
        Some(NOT_FOUND) => Err(Failure::Refused(Reason::new(MISSING, "there is none"))),
        Some(_) => Err(Failure::bad_answer(&message)),
    }
}

/// The longest line that is read, in bytes. The greeting of a server names all others.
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
    /// Confirms everything that was sent before.
    Pong,
    /// Confirms a request. Only verbose clients get this.
    Done,
    /// An error, after which the server often closes the connection.
    Error(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NatsMessage {
    /// The subject: here, the inbox that was given with the request.
    pub(super) subject: String,
    /// A status from the server itself, such as 503: nobody receives that subject.
    pub(super) status: Option<u16>,
    pub(super) payload: Vec<u8>,
}

/// As JSON, or as a status.
impl fmt::Display for NatsMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(status) = self.status {
            write!(f, "status {status} ")?;
        }
        f.write_str(&String::from_utf8_lossy(&self.payload))
    }
}

/// Encodes a message, with the inbox for its answer, and a header if there is one.
pub(super) fn publish(subject: &str, inbox: &str, header: &str, payload: &[u8]) -> Vec<u8> {
    let length = payload.len();
    let mut sent = match header {
        "" => format!("PUB {subject} {inbox} {length}\r\n"),
        header => {
            let head = format!("NATS/1.0\r\n{header}\r\n\r\n");
            let lengths = format!("{} {}", head.len(), head.len() + length);
            format!("HPUB {subject} {inbox} {lengths}\r\n{head}")
        }
    }
    .into_bytes();
    sent.extend_from_slice(payload);
    sent.extend(b"\r\n");
    sent
}

fn bad(what: &str, line: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{what}: {line:?}"))
}

/// Reads the next frame. Fails if the source ends, or does not speak NATS.
pub(super) async fn frame<S: AsyncBufRead + Unpin + Send>(source: &mut S) -> io::Result<NatsFrame> {
    let line = line(source).await?;
    let (verb, rest) = line.split_once(' ').unwrap_or((&line, ""));
    Ok(match verb {
        "INFO" => {
            let said = serde_json::from_str(rest.trim());
            NatsFrame::Info(said.map_err(|_| bad("no JSON", &line))?)
        }
        "MSG" | "HMSG" => {
            let head = NatsMessageHeader::of(verb == "HMSG", rest)
                .ok_or_else(|| bad("no such message", &line))?;
            NatsFrame::Message(message(source, head).await?)
        }
        "PING" => NatsFrame::Ping,
        "PONG" => NatsFrame::Pong,
        "+OK" => NatsFrame::Done,
        "-ERR" => NatsFrame::Error(rest.trim_matches(['\'', ' ']).to_owned()),
        _ => return Err(bad("not what a NATS server says", &line)),
    })
}

/// The line in front of a message.
struct NatsMessageHeader {
    subject: String,
    /// How many of its bytes are headers.
    headers: usize,
    total: usize,
}

impl NatsMessageHeader {
    /// Parses the subject, the subscription, an optional inbox for the answer, an optional length
    /// of the headers, and the total length.
    fn of(has_headers: bool, rest: &str) -> Option<Self> {
        let words: Vec<&str> = rest.split_ascii_whitespace().collect();
        let lengths = if has_headers { 2 } else { 1 };
        if !(2 + lengths..=3 + lengths).contains(&words.len()) {
            return None;
        }
        let length = |from_end: usize| words.get(words.len() - from_end)?.parse().ok();
        let total = length(1).filter(|total| *total <= MESSAGE_MAX)?;
        let headers = if has_headers { length(2)? } else { 0 };
        (headers <= total).then(|| Self {
            subject: words.first().copied().unwrap_or_default().to_owned(),
            headers,
            total,
        })
    }
}

async fn message<S: AsyncBufRead + Unpin + Send>(
    source: &mut S,
    head: NatsMessageHeader,
) -> io::Result<NatsMessage> {
    let mut bytes = vec![0; head.total + 2];
    source.read_exact(&mut bytes).await?;
    let Some(body) = bytes.strip_suffix(b"\r\n") else {
        return Err(bad("a message does not end", &head.subject));
    };
    let (headers, payload) = body.split_at_checked(head.headers).unwrap_or_default();
    Ok(NatsMessage {
        status: status(headers),
        payload: payload.to_vec(),
        subject: head.subject,
    })
}

/// The status in the first line of headers: `NATS/1.0 503`.
fn status(headers: &[u8]) -> Option<u16> {
    let first = headers.split(|byte| *byte == b'\r').next()?;
    let said = std::str::from_utf8(first).ok()?.strip_prefix("NATS/1.0")?;
    said.split_ascii_whitespace().next()?.parse().ok()
}

async fn line<S: AsyncBufRead + Unpin + Send>(source: &mut S) -> io::Result<String> {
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
        let said = json!({ "server_id": "NA7", "client_id": 5 });
        assert_eq!(inbox(&said), Some("_INBOX.NA7.5".into()));
        for said in [
            json!({ "server_id": "NA7" }),
            json!({ "client_id": 5 }),
            json!({ "server_id": "a.>", "client_id": 5 }),
            json!({ "server_id": "", "client_id": 5 }),
        ] {
            assert_eq!(inbox(&said), None, "{said}");
        }
    }

    async fn read(bytes: &[u8]) -> io::Result<NatsFrame> {
        frame(&mut &bytes[..]).await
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
            (b"+OK\r\n", NatsFrame::Done),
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
            let said = String::from_utf8_lossy(bytes);
            assert_eq!(read(bytes).await.unwrap(), expected, "{said}");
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
            let said = String::from_utf8_lossy(bytes);
            assert!(read(bytes).await.is_err(), "{said}");
        }
    }
}
