//! One connection to a Redis or a Sentinel. It never reconnects, since that hides outcomes.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, RedisConnectionInfo, ServerError, Value};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tribunal_results::{NodeId, Reason};

use crate::target::{ClientSpec, Failure};

/// The codes of errors after which a request had no effect, for certain.
const DEFINITE: [&str; 9] = [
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
    /// The task that transfers the bytes. It ends with the connection.
    carrier: JoinHandle<()>,
    /// An answer is missing or invalid. A late one could be taken for that of another request.
    is_lost: bool,
}

impl Drop for RedisConnection {
    fn drop(&mut self) {
        self.carrier.abort();
    }
}

/// The failure if an answer does not fit the request.
pub(super) fn bad_answer(answer: &Value) -> Failure {
    match answer {
        Value::ServerError(error) => of_error(error),
        Value::BulkString(said) => Failure::bad_answer(String::from_utf8_lossy(said)),
        other => Failure::bad_answer(format!("{other:?}")),
    }
}

fn of_error(error: &ServerError) -> Failure {
    let (code, text) = (error.code(), error.details().unwrap_or_default());
    let reason = Reason::new(code.to_lowercase(), text);
    match DEFINITE.contains(&code) {
        true => Failure::Refused(reason),
        false => Failure::Unknown(reason),
    }
}

impl RedisConnection {
    pub(super) async fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let plain = RedisConnectionInfo::default().set_skip_set_lib_name();
        // Callers limit the time.
        let patient = AsyncConnectionConfig::new().set_response_timeout(None);
        let opened = MultiplexedConnection::new_with_config(&plain, stream, patient).await;
        let (requests, carrier) = opened.map_err(io::Error::other)?;
        Ok(Self {
            requests,
            carrier: tokio::spawn(carrier),
            is_lost: false,
        })
    }

    /// Sends a request, and waits for its answer, which may be an error of Redis.
    pub(super) async fn ask(&mut self, words: &[&[u8]]) -> Result<Value, Failure> {
        if self.carrier.is_finished() {
            return Err(Failure::not_sent("the connection had ended"));
        }
        let mut request = Cmd::new();
        for word in words {
            request.arg(*word);
        }
        // This must also hold if the future is dropped.
        self.is_lost = true;
        let said = self.requests.send_packed_command(&request).await;
        let said = said.map_err(Failure::lost)?;
        self.is_lost = false;
        Ok(said)
    }

    pub(super) fn is_usable(&self) -> bool {
        !self.is_lost && !self.carrier.is_finished()
    }
}

/// The text of an answer, if it is a word or a string in UTF-8.
pub(super) fn text(said: &Value) -> Option<&str> {
    match said {
        Value::Okay => Some("OK"),
        Value::SimpleString(word) => Some(word),
        Value::BulkString(bytes) => std::str::from_utf8(bytes).ok(),
        _ => None,
    }
}

/// The port of Sentinels.
pub(super) const PORT: u16 = 26_379;
/// The name of the master in their configuration.
pub(super) const NAME: &str = "tribunal";

#[derive(Debug)]
pub(super) struct SentinelClient {
    connection: RedisConnection,
    nodes: Arc<[(NodeId, SocketAddr)]>,
}

impl SentinelClient {
    /// Connects to the Sentinel next to the client's node.
    pub(super) async fn open(spec: &ClientSpec) -> Result<Self, Reason> {
        let address = SocketAddr::new(spec.address.ip(), PORT);
        let lost = |e| Reason::new("no-connection", format!("Sentinel at {address}: {e}"));
        Ok(Self {
            connection: RedisConnection::open(address).await.map_err(lost)?,
            nodes: Arc::clone(&spec.nodes),
        })
    }

    /// The address of the master, as this Sentinel sees it.
    pub(super) async fn master(&mut self) -> Result<SocketAddr, Reason> {
        let words = [
            b"SENTINEL".as_slice(),
            b"GET-MASTER-ADDR-BY-NAME",
            NAME.as_bytes(),
        ];
        let said = self.connection.ask(&words).await.map_err(Failure::reason)?;
        let ip = said
            .as_sequence()
            .and_then(|items| text(items.first()?)?.parse().ok());
        let at = |ip: IpAddr| self.nodes.iter().find(|(_, address)| address.ip() == ip);
        match ip.and_then(at) {
            Some((_, address)) => Ok(*address),
            None => Err(Reason::new("no-master", format!("Sentinel says {said:?}"))),
        }
    }

    pub(super) fn is_usable(&self) -> bool {
        self.connection.is_usable()
    }
}

/// How a Sentinel sees the master, and the others that watch it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SentinelView {
    pub(super) master: IpAddr,
    /// The state of the master: just `master` if nothing is wrong.
    pub(super) flags: String,
    pub(super) replicas: usize,
    pub(super) others: usize,
}

impl SentinelView {
    /// Parses the answer to `SENTINEL MASTER`: names and values in turn.
    pub(super) fn of(said: &Value) -> Option<Self> {
        let items = said.as_sequence()?;
        let field = |name: &str| {
            let mut pairs = items.chunks(2);
            let pair = pairs.find(|pair| pair.first().and_then(text) == Some(name));
            text(pair?.get(1)?)
        };
        Some(Self {
            master: field("ip")?.parse().ok()?,
            flags: field("flags")?.to_owned(),
            replicas: field("num-slaves")?.parse().ok()?,
            others: field("num-other-sentinels")?.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_is_read_from_names_and_values_in_turn() {
        let text = |text: &str| Value::BulkString(text.into());
        let said = "name tribunal ip 10.0.0.3 port 21000 flags s_down,master num-slaves 4 \
                    num-other-sentinels 3";
        let words: Vec<Value> = said.split(' ').map(text).collect();
        let view = SentinelView::of(&Value::Array(words.clone())).unwrap();
        assert_eq!(view.master, IpAddr::from([10, 0, 0, 3]));
        assert_eq!(
            (view.flags.as_str(), view.replicas, view.others),
            ("s_down,master", 4, 3)
        );
        let cut_off = Value::Array(words[..4].to_vec());
        assert_eq!(SentinelView::of(&cut_off), None);
        assert_eq!(SentinelView::of(&Value::Nil), None);
    }
}
