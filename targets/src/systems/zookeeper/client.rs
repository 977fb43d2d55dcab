//! One session of one client with one server, which answers requests in order.
//!
//! Each connection opens a new ZooKeeper session, so the client itself has to ensure that reads do
//! not go backwards across connections. It compares the zxid of the first response with the last
//! zxid that the previous connection saw, as a server would when a session reconnects.

use std::io;

use serde_json::{Value as Json, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tribunal_results::{Answer, Operation, Outcome, Reason, Scalar};

use super::ZooKeeperReadMode;
use crate::target::{Client, ClientSpec, Failure, Pending, write_request};

/// How long a server keeps a silent session, in milliseconds.
const SESSION_MS: i32 = 30_000;
/// How many times a write alternates between setting and creating a znode. Retries are needed when
/// another client creates the znode concurrently.
const CREATE_ATTEMPTS_MAX: usize = 3;

/// The body of a reply, or the server's error.
type ZooKeeperResponse = Result<Vec<u8>, Failure>;

struct ZooKeeperClient {
    stream: TcpStream,
    reads: ZooKeeperReadMode,
    next_xid: i32,
    /// The last transaction whose effect the session has seen.
    last_zxid: i64,
    context: Option<Json>,
    /// The last zxid that the session saw before this connection; `None` after the first answer.
    resumed_zxid: Option<i64>,
    is_broken: bool,
}

pub(super) async fn open_client(
    spec: &ClientSpec,
    reads: ZooKeeperReadMode,
) -> Result<Box<dyn Client>, Reason> {
    let opening = async {
        let mut stream = TcpStream::connect(spec.address).await?;
        stream.set_nodelay(true)?;
        // The connect request: protocol version, last zxid seen, session timeout, and an empty
        // session id and password.
        let hello = (JuteWriter::new()
            .put_i32(0)
            .put_i64(0)
            .put_i32(SESSION_MS)
            .put_i64(0))
        .put_bytes(&[0; 16])
        .put_bool(false);
        stream.write_all(&hello.into_frame()).await?;
        let answer = read_frame(&mut stream).await?;
        let mut answer = JuteReader(&answer);
        let granted = (|| {
            let (_, timeout, session) =
                (answer.read_i32()?, answer.read_i32()?, answer.read_i64()?);
            Ok::<_, String>(timeout > 0 && session != 0)
        })();
        match granted.map_err(io::Error::other)? {
            true => Ok(stream),
            false => Err(io::Error::other("the server granted no session")),
        }
    };
    let stream = opening.await.map_err(|e: io::Error| {
        let code = match e.kind() {
            io::ErrorKind::ConnectionRefused => "refused",
            _ => "no-connection",
        };
        Reason::new(code, format!("{} at {}: {e}", spec.node, spec.address))
    })?;
    Ok(Box::new(ZooKeeperClient {
        stream,
        reads,
        next_xid: 1,
        last_zxid: 0,
        context: None,
        resumed_zxid: None,
        is_broken: false,
    }))
}

async fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let length = stream.read_u32().await?;
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    if length > FRAME_MAX {
        return Err(io::Error::other(format!(
            "the response is too long: {length} bytes"
        )));
    }
    let mut frame = vec![0; length];
    stream.read_exact(&mut frame).await?;
    Ok(frame)
}

/// The znode of a register. Numbers and strings never share one.
fn znode_path(key: &Scalar) -> String {
    match key {
        Scalar::Int(number) => format!("/i{number}"),
        Scalar::Text(text) => {
            let mut path = "/t".to_owned();
            for byte in text.bytes() {
                match byte {
                    b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' => path.push(byte.into()),
                    other => path.push_str(&format!("_{other:02x}")),
                }
            }
            path
        }
    }
}

fn is_refused_with(response: &ZooKeeperResponse, code: &str) -> bool {
    matches!(response, Err(Failure::Refused(reason)) if reason.code == code)
}

impl ZooKeeperClient {
    /// Returns a writer with the header and path of a request. Assigns the next request id (xid).
    fn start_request(&mut self, code: ZooKeeperOpCode, path: &str) -> JuteWriter {
        let xid = self.next_xid;
        self.next_xid = self.next_xid.checked_add(1).unwrap_or(1);
        JuteWriter::with_request_header(xid, code).put_bytes(path.as_bytes())
    }

    /// Pipelines requests, and waits for all replies.
    async fn pipeline_requests<const N: usize>(
        &mut self,
        requests: [JuteWriter; N],
    ) -> Result<[ZooKeeperResponse; N], Failure> {
        let first = self.next_xid - N as i32;
        let bytes = requests.map(JuteWriter::into_frame).concat();
        // Until the answers have arrived, the connection cannot be used for another operation.
        self.is_broken = true;
        write_request(&mut self.stream, &bytes).await?;
        let mut replies = [const { Ok(Vec::new()) }; N];
        for (xid, reply) in (first..).zip(&mut replies) {
            *reply = self.read_reply(xid).await.map_err(Failure::lost)?;
        }
        self.is_broken = false;
        Ok(replies)
    }

    async fn read_reply(&mut self, expected: i32) -> io::Result<ZooKeeperResponse> {
        let frame = read_frame(&mut self.stream).await?;
        let mut reader = JuteReader(&frame);
        let header =
            (|| Ok::<_, String>((reader.read_i32()?, reader.read_i64()?, reader.read_i32()?)))();
        let (xid, zxid, error) = header.map_err(io::Error::other)?;
        if xid != expected {
            let text = format!("got the answer to request {xid} instead of {expected}");
            return Err(io::Error::other(text));
        }
        if zxid > self.last_zxid {
            self.last_zxid = zxid;
            self.context = Some(json!(zxid));
        }
        // This server is behind what the session has seen. The request was already sent, so the
        // caller treats this like a lost connection.
        if let Some(before) = self.resumed_zxid.take_if(|_| zxid > 0)
            && zxid < before
        {
            let text =
                format!("the server is at zxid {zxid:#x}, but the session has seen {before:#x}");
            return Err(io::Error::new(io::ErrorKind::NotConnected, text));
        }
        Ok(match (error, definite_error_name(error)) {
            (0, _) => Ok(reader.0.to_vec()),
            (_, Some(code)) => {
                let reason = Reason::new(code, "the server rejected the request");
                Err(Failure::Refused(reason))
            }
            (error, None) => {
                let reason = Reason::new("error", format!("ZooKeeper error code {error}"));
                Err(Failure::Unknown(reason))
            }
        })
    }

    async fn execute_operation(&mut self, operation: &Operation) -> Outcome {
        let result = match operation {
            Operation::Read { key } => self.read_register(&znode_path(key)).await,
            Operation::Write { key, value } => self.write_register(&znode_path(key), value).await,
            Operation::Cas { key, from, to } => {
                self.compare_and_set(&znode_path(key), (from, to)).await
            }
            _ => Err(Failure::unsupported(operation)),
        };
        result.map_or_else(|failure| failure.outcome(operation), Outcome::Ok)
    }

    async fn get_data(&mut self, path: &str, reads: ZooKeeperReadMode) -> ZooKeeperResponse {
        if reads == ZooKeeperReadMode::Plain {
            let get = self.start_request(ZooKeeperOpCode::GetData, path);
            let [data] = self.pipeline_requests([get.put_bool(false)]).await?;
            return data;
        }
        // Sent together: a server executes the requests of a session in order.
        let sync = self.start_request(ZooKeeperOpCode::Sync, path);
        let get = self.start_request(ZooKeeperOpCode::GetData, path);
        let [synced, data] = self.pipeline_requests([sync, get.put_bool(false)]).await?;
        // If `sync` failed, the read may be stale, so even a reply that the znode does not exist
        // cannot be trusted.
        synced.map_err(|failure| Failure::Unknown(failure.reason()))?;
        data
    }

    async fn read_register(&mut self, path: &str) -> Result<Answer, Failure> {
        let read = self.get_data(path, self.reads).await;
        if is_refused_with(&read, NO_NODE) {
            return Ok(Answer::Value(None));
        }
        let (value, _) = parse_znode(&read?)?;
        Ok(Answer::Value(Some(value)))
    }

    /// Sets the znode, or creates it.
    async fn write_register(&mut self, path: &str, value: &Scalar) -> Result<Answer, Failure> {
        let data = json!(value).to_string();
        let mut last = Ok(Vec::new());
        // `no-node` and `node-exists` are definite, so a retry cannot apply the write twice.
        for _ in 0..CREATE_ATTEMPTS_MAX {
            let set = self.start_request(ZooKeeperOpCode::SetData, path);
            // Version -1 matches any version.
            [last] = self
                .pipeline_requests([set.put_bytes(data.as_bytes()).put_i32(-1)])
                .await?;
            if !is_refused_with(&last, NO_NODE) {
                break;
            }
            // Create the znode with one ACL entry, which grants everyone all permissions, and with
            // no flags, which makes it persistent.
            let create = self.start_request(ZooKeeperOpCode::Create, path);
            let create = (create.put_bytes(data.as_bytes()).put_i32(1).put_i32(31))
                .put_bytes(b"world")
                .put_bytes(b"anyone")
                .put_i32(0);
            [last] = self.pipeline_requests([create]).await?;
            if !is_refused_with(&last, NODE_EXISTS) {
                break;
            }
        }
        last.map(|_| Answer::Done)
    }

    /// Sets the znode if no other client has changed it since it was read.
    async fn compare_and_set(
        &mut self,
        path: &str,
        (from, to): (&Scalar, &Scalar),
    ) -> Result<Answer, Failure> {
        let read = self.get_data(path, ZooKeeperReadMode::Plain).await;
        let is_absent = is_refused_with(&read, NO_NODE);
        let version = match read.and_then(|data| parse_znode(&data)) {
            Ok((value, version)) if value == *from => version,
            // Only a read was sent, so the failure is definite.
            Err(failure) if !is_absent => return Err(Failure::Refused(failure.reason())),
            // The read may be stale, so this must not be `precondition-failed`, which checkers
            // treat as proof that the register has another value now.
            _ => {
                let reason = Reason::new(
                    "other-value",
                    "this server returned a different value, which may be stale",
                );
                return Err(Failure::Refused(reason));
            }
        };
        let data = json!(to).to_string();
        let set = self.start_request(ZooKeeperOpCode::SetData, path);
        // The leader checks the version, so a stale read can only cause `bad-version`, which is
        // definite.
        let [reply] = self
            .pipeline_requests([set.put_bytes(data.as_bytes()).put_i32(version)])
            .await?;
        reply.map(|_| Answer::Done)
    }
}

/// The value and the version of a znode.
fn parse_znode(data: &[u8]) -> Result<(Scalar, i32), Failure> {
    let mut reader = JuteReader(data);
    let value = reader.read_bytes().map_err(Failure::bad_answer)?;
    let value = serde_json::from_slice(value).map_err(|e| {
        let text = String::from_utf8_lossy(value);
        let text = crate::target::quote_start(&text, 200);
        Failure::bad_answer(format!("the znode holds {text:?}: {e}"))
    })?;
    // The version follows four other fields: `czxid`, `mzxid`, `ctime` and `mtime`.
    let version = (0..4).try_for_each(|_| reader.read_i64().map(drop));
    let version = version.and_then(|()| reader.read_i32());
    Ok((value, version.map_err(Failure::bad_answer)?))
}

impl Client for ZooKeeperClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(self.execute_operation(operation))
    }

    fn context(&self) -> Option<&Json> {
        self.context.as_ref()
    }

    fn resume(&mut self, context: Json) {
        self.resumed_zxid = context.as_i64();
        self.last_zxid = self.resumed_zxid.unwrap_or_default();
        self.context = Some(context);
    }

    fn is_usable(&mut self) -> bool {
        // No reply is outstanding, so any input means that the connection is closing.
        let silent = self.stream.try_read(&mut [0]);
        !self.is_broken && silent.is_err_and(|e| e.kind() == io::ErrorKind::WouldBlock)
    }
}

/// The longest frame that is accepted, in bytes; ZooKeeper's own limit is 1 MiB.
pub(super) const FRAME_MAX: usize = 4 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ZooKeeperOpCode {
    Create = 1,
    GetData = 4,
    SetData = 5,
    Sync = 9,
}

const NO_NODE: &str = "no-node";
const NODE_EXISTS: &str = "node-exists";

/// The name of an error that guarantees that the request had no effect. Others, such as a lost
/// connection to the leader, are indeterminate.
const fn definite_error_name(error: i32) -> Option<&'static str> {
    Some(match error {
        -101 => NO_NODE,
        -103 => "bad-version",
        -110 => NODE_EXISTS,
        -112 => "session-expired",
        -118 => "session-moved",
        -127 => "throttled",
        _ => return None,
    })
}

/// A frame of ZooKeeper's wire format (`zookeeper.jute` in its sources).
#[derive(Debug)]
pub(super) struct JuteWriter(Vec<u8>);

impl JuteWriter {
    pub(super) fn new() -> Self {
        Self(vec![0; 4])
    }

    pub(super) fn with_request_header(xid: i32, code: ZooKeeperOpCode) -> Self {
        Self::new().put_i32(xid).put_i32(code as i32)
    }

    pub(super) fn put_i32(mut self, value: i32) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    pub(super) fn put_i64(mut self, value: i64) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    pub(super) fn put_bool(mut self, value: bool) -> Self {
        self.0.push(value.into());
        self
    }

    pub(super) fn put_bytes(self, bytes: &[u8]) -> Self {
        let length = i32::try_from(bytes.len()).unwrap_or(i32::MAX);
        let mut written = self.put_i32(length);
        written.0.extend(bytes);
        written
    }

    /// The frame, with its length in front.
    pub(super) fn into_frame(mut self) -> Vec<u8> {
        let length = u32::try_from(self.0.len().saturating_sub(4)).unwrap_or(u32::MAX);
        for (byte, length_byte) in self.0.iter_mut().zip(length.to_be_bytes()) {
            *byte = length_byte;
        }
        self.0
    }
}

/// The part of a frame that was not read yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct JuteReader<'a>(pub(super) &'a [u8]);

impl<'a> JuteReader<'a> {
    fn take_array<const N: usize>(&mut self) -> Result<[u8; N], String> {
        let (chunk, rest) = self
            .0
            .split_first_chunk()
            .ok_or("the response is truncated")?;
        self.0 = rest;
        Ok(*chunk)
    }

    pub(super) fn read_i32(&mut self) -> Result<i32, String> {
        self.take_array().map(i32::from_be_bytes)
    }

    pub(super) fn read_i64(&mut self) -> Result<i64, String> {
        self.take_array().map(i64::from_be_bytes)
    }

    /// Reads bytes with their length. A length of -1 means null, which is read as empty.
    pub(super) fn read_bytes(&mut self) -> Result<&'a [u8], String> {
        let length = match self.read_i32()? {
            -1 => 0,
            length => usize::try_from(length).map_err(|_| format!("invalid length {length}"))?,
        };
        let (chunk, rest) = (self.0.split_at_checked(length))
            .ok_or_else(|| format!("the response ends within a field of {length} bytes"))?;
        self.0 = rest;
        Ok(chunk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_that_lie_are_refused() {
        let none = (-1i32).to_be_bytes();
        assert_eq!(JuteReader(&none).read_bytes(), Ok(&b""[..]));
        for length in [-2i32, 5, i32::MAX] {
            let bytes = [&length.to_be_bytes()[..], b"1234"].concat();
            assert!(JuteReader(&bytes).read_bytes().is_err(), "{length}");
        }
        assert!(JuteReader(&[0, 0]).read_i32().is_err());
    }
}
