//! One connection to a Redis or a Sentinel. It never reconnects, since that would hide whether a
//! request was sent.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, RedisConnectionInfo, ServerError, Value};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tribunal_results::{NodeId, Reason};

use crate::target::{ClientSpec, Failure};

/// The codes of errors with which Redis rejects a command without executing it. Other errors, such
/// as those of a script that fails halfway, are indeterminate.
const DEFINITE_CODES: [&str; 9] = [
    "READONLY",
    "NOREPLICAS",
    "MASTERDOWN",
    "LOADING",
    "MISCONF",
    "OOM",
    "WRONGTYPE",
    "NOAUTH",
    "NOPERM",
];

#[derive(Debug)]
pub(super) struct RedisConnection {
    requests: MultiplexedConnection,
    /// The background task that performs the connection's I/O. It ends when the connection is closed.
    driver: JoinHandle<()>,
    /// Whether a response is missing or was invalid. If so, the connection must not be reused,
    /// since a late response could be mistaken for that of another request.
    is_lost: bool,
}

impl Drop for RedisConnection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// The failure for an error reply, or for a reply that does not match the request.
pub(super) fn unexpected_reply(answer: &Value) -> Failure {
    match answer {
        Value::ServerError(error) => classify_error(error),
        Value::BulkString(reply) => Failure::bad_answer(String::from_utf8_lossy(reply)),
        other => Failure::bad_answer(format!("{other:?}")),
    }
}

fn classify_error(error: &ServerError) -> Failure {
    let (code, text) = (error.code(), error.details().unwrap_or_default());
    let reason = Reason::new(code.to_lowercase(), text);
    match DEFINITE_CODES.contains(&code) {
        true => Failure::Refused(reason),
        false => Failure::Unknown(reason),
    }
}

impl RedisConnection {
    pub(super) async fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let info = RedisConnectionInfo::default().set_skip_set_lib_name();
        // Callers apply the timeout.
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let opened = MultiplexedConnection::new_with_config(&info, stream, config).await;
        let (requests, driver) = opened.map_err(io::Error::other)?;
        Ok(Self {
            requests,
            driver: tokio::spawn(driver),
            is_lost: false,
        })
    }

    /// Sends a request, and waits for its answer, which may be an error of Redis.
    pub(super) async fn request(&mut self, command: &[&[u8]]) -> Result<Value, Failure> {
        if self.driver.is_finished() {
            return Err(Failure::not_sent("the connection was already closed"));
        }
        let mut request = Cmd::new();
        for argument in command {
            request.arg(*argument);
        }
        // Set before the await, so that it stays set if the future is dropped.
        self.is_lost = true;
        let reply = self.requests.send_packed_command(&request).await;
        // The library does not say how much was written, so any error is indeterminate.
        let reply = reply.map_err(Failure::lost)?;
        self.is_lost = false;
        Ok(reply)
    }

    pub(super) fn is_usable(&self) -> bool {
        !self.is_lost && !self.driver.is_finished()
    }
}

/// Returns the text of a reply; `None` unless it is a simple string or a UTF-8 bulk string.
pub(super) fn reply_text(reply: &Value) -> Option<&str> {
    match reply {
        Value::Okay => Some("OK"),
        Value::SimpleString(argument) => Some(argument),
        Value::BulkString(bytes) => std::str::from_utf8(bytes).ok(),
        _ => None,
    }
}

pub(super) const SENTINEL_PORT: u16 = 26_379;
/// The name of the master in the Sentinels' configuration.
pub(super) const MASTER_NAME: &str = "tribunal";

#[derive(Debug)]
pub(super) struct SentinelClient {
    connection: RedisConnection,
    nodes: Arc<[(NodeId, SocketAddr)]>,
}

impl SentinelClient {
    /// Connects to the Sentinel next to the client's node.
    pub(super) async fn open(spec: &ClientSpec) -> Result<Self, Reason> {
        let address = SocketAddr::new(spec.address.ip(), SENTINEL_PORT);
        let no_connection = |e| Reason::new("no-connection", format!("Sentinel at {address}: {e}"));
        Ok(Self {
            connection: RedisConnection::open(address)
                .await
                .map_err(no_connection)?,
            nodes: Arc::clone(&spec.nodes),
        })
    }

    /// The address of the master, as this Sentinel sees it.
    pub(super) async fn query_master_address(&mut self) -> Result<SocketAddr, Reason> {
        let command = [
            b"SENTINEL".as_slice(),
            b"GET-MASTER-ADDR-BY-NAME",
            MASTER_NAME.as_bytes(),
        ];
        let reply = self
            .connection
            .request(&command)
            .await
            .map_err(Failure::reason)?;
        let ip = reply
            .as_sequence()
            .and_then(|items| reply_text(items.first()?)?.parse().ok());
        let node_at = |ip: IpAddr| self.nodes.iter().find(|(_, address)| address.ip() == ip);
        match ip.and_then(node_at) {
            Some((_, address)) => Ok(*address),
            None => Err(Reason::new(
                "no-master",
                format!("Sentinel reported no known node as the master: {reply:?}"),
            )),
        }
    }

    pub(super) fn is_usable(&self) -> bool {
        self.connection.is_usable()
    }
}

/// A Sentinel's view of the master, its replicas and the other Sentinels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SentinelView {
    pub(super) master: IpAddr,
    /// The state of the master: just `master` if nothing is wrong.
    pub(super) flags: String,
    pub(super) replicas: usize,
    pub(super) other_sentinels: usize,
}

impl SentinelView {
    /// Parses the answer to `SENTINEL MASTER`: alternating names and values.
    pub(super) fn parse(reply: &Value) -> Option<Self> {
        let items = reply.as_sequence()?;
        let field = |name: &str| {
            let mut pairs = items.chunks(2);
            let pair = pairs.find(|pair| pair.first().and_then(reply_text) == Some(name));
            reply_text(pair?.get(1)?)
        };
        Some(Self {
            master: field("ip")?.parse().ok()?,
            flags: field("flags")?.to_owned(),
            replicas: field("num-slaves")?.parse().ok()?,
            other_sentinels: field("num-other-sentinels")?.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_is_read_from_names_and_values_in_turn() {
        let text = |text: &str| Value::BulkString(text.into());
        let reply = "name tribunal ip 10.0.0.3 port 21000 flags s_down,master num-slaves 4 \
                    num-other-sentinels 3";
        let command: Vec<Value> = reply.split(' ').map(text).collect();
        let view = SentinelView::parse(&Value::Array(command.clone())).unwrap();
        assert_eq!(view.master, IpAddr::from([10, 0, 0, 3]));
        assert_eq!(
            (view.flags.as_str(), view.replicas, view.other_sentinels),
            ("s_down,master", 4, 3)
        );
        let cut_off = Value::Array(command[..4].to_vec());
        assert_eq!(SentinelView::parse(&cut_off), None);
        assert_eq!(SentinelView::parse(&Value::Nil), None);
    }
}
