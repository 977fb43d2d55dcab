//! One connection to a Redis or a Sentinel. It never reconnects, since that hides outcomes.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use tokio::io::BufReader;
use tokio::net::TcpStream;
use tribunal_results::{NodeId, Reason};

use super::protocol::{RedisReply, encode_request, read_reply};
use crate::target::{ClientSpec, Failure, peek, write_request};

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
    stream: BufReader<TcpStream>,
    /// An answer is missing or invalid. A late one could be taken for that of another request.
    is_lost: bool,
}

/// The failure if an answer does not fit the request.
pub(super) fn bad_answer(answer: &RedisReply) -> Failure {
    let RedisReply::Error { code, text } = answer else {
        return Failure::bad_answer(answer);
    };
    let reason = Reason::new(code.to_lowercase(), text);
    match DEFINITE.contains(&code.as_str()) {
        true => Failure::Refused(reason),
        false => Failure::Unknown(reason),
    }
}

impl RedisConnection {
    pub(super) async fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream: BufReader::new(stream),
            is_lost: false,
        })
    }

    /// Sends a request, and waits for its answer, which may be an error of Redis. Callers limit the
    /// time.
    pub(super) async fn ask(&mut self, words: &[&[u8]]) -> Result<RedisReply, Failure> {
        if !self.is_usable() {
            return Err(Failure::not_sent("the connection had ended"));
        }
        // This must also hold if the future is dropped.
        self.is_lost = true;
        write_request(self.stream.get_mut(), &encode_request(words)).await?;
        let reply = read_reply(&mut self.stream).await.map_err(Failure::lost)?;
        self.is_lost = false;
        Ok(reply)
    }

    /// Whether the connection can carry another request: no answer is missing, and the server has
    /// neither closed it nor sent bytes that would be taken for the next answer.
    pub(super) fn is_usable(&self) -> bool {
        let is_silent = self.stream.buffer().is_empty() && peek(self.stream.get_ref()).is_pending();
        !self.is_lost && is_silent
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
            .items()
            .and_then(|items| items.first()?.text()?.parse().ok());
        let at = |ip: IpAddr| self.nodes.iter().find(|(_, address)| address.ip() == ip);
        match ip.and_then(at) {
            Some((_, address)) => Ok(*address),
            None => Err(Reason::new("no-master", format!("Sentinel says {said}"))),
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
    pub(super) fn of(said: &RedisReply) -> Option<Self> {
        let items = said.items()?;
        let field = |name: &str| {
            let mut pairs = items.chunks(2);
            let pair = pairs.find(|pair| pair.first().and_then(RedisReply::text) == Some(name));
            pair?.get(1)?.text()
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
        let text = |text: &str| RedisReply::Bytes(text.into());
        let said = "name tribunal ip 10.0.0.3 port 21000 flags s_down,master num-slaves 4 \
                    num-other-sentinels 3";
        let words: Vec<RedisReply> = said.split(' ').map(text).collect();
        let view = SentinelView::of(&RedisReply::Array(words.clone())).unwrap();
        assert_eq!(view.master, IpAddr::from([10, 0, 0, 3]));
        assert_eq!(
            (view.flags.as_str(), view.replicas, view.others),
            ("s_down,master", 4, 3)
        );
        let cut_off = RedisReply::Array(words[..4].to_vec());
        assert_eq!(SentinelView::of(&cut_off), None);
        assert_eq!(SentinelView::of(&RedisReply::Nil), None);
    }
}
