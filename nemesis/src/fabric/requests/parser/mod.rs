//! Finds the requests in the bytes of a connection, and names them.
//!
//! A name separates points, and is stored. Arguments and headers are never part of it, and of a body
//! only the name of its operation.
//!
//! | module | what it holds |
//! |---|---|
//! | [`framing`] | cuts a stream into messages |
//! | [`namer`] | masks the secrets in URLs and keys |
//! | [`values`] | the hashes of a request's values |
//! | [`statement`] | the verb and the tables of an SQL statement |
//! | [`session`] | the transaction of an SQL connection |
//! | [`operation`] | the operation in a JSON message, such as GraphQL or JSON-RPC |
//! | [`http`], [`websocket`], [`redis`], [`postgres`], [`mysql`] | one protocol each |
//! | [`unknown`] | all other protocols |

mod framing;
mod http;
mod mysql;
mod namer;
mod operation;
mod postgres;
mod redis;
mod session;
mod statement;
#[cfg(test)]
mod tests;
mod unknown;
mod values;
mod websocket;

use std::collections::HashSet;
use std::sync::LazyLock;

use tribunal_results::history::request::RequestKind;

use framing::Framer;
pub(super) use namer::{PathNamer, SecretMask};

/// The number of commands that a name lists.
const LISTED_MAX: usize = 4;
/// The number of distinct commands, tables or types of messages that are remembered.
const PARTS_MAX: usize = 64;
/// Longer words are not taken for commands or types of messages.
const WORD_MAX: usize = 32;

type WordSet = LazyLock<HashSet<&'static str>>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Protocol {
    Http,
    Redis,
    Postgres,
    Mysql,
    #[default]
    Unknown,
}

/// What a piece from the server means for the requests that await a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplyStart {
    /// It comes before their effect: `100 Continue` and its relatives, PostgreSQL's messages before
    /// `ReadyForQuery`, or MySQL's `LOCAL INFILE` request.
    Interim,
    Ok,
    Error,
}

#[derive(Debug)]
pub(super) struct ParsedRequest {
    pub(super) name: String,
    /// The name that earlier releases gave it, if that may differ.
    pub(super) earlier_name: Option<String>,
    /// Whether requests of other kinds may have the same name.
    pub(super) is_ambiguous: bool,
    pub(super) kind: RequestKind,
    pub(super) value_hashes: Vec<u32>,
    /// The method and the actual path of an HTTP request. It may hold secrets, so it only selects
    /// requests, and is never stored.
    text: Option<String>,
    /// The names of the commands in a batch, or a shorter form of the name.
    aliases: Vec<String>,
    /// The first words of commands, where the name and the aliases may lack them.
    verbs: Vec<String>,
    /// The position in the connection, for logins and unknown protocols.
    position: Option<u32>,
}

impl ParsedRequest {
    fn new(name: impl Into<String>, kind: RequestKind) -> Self {
        Self {
            name: name.into(),
            earlier_name: None,
            is_ambiguous: false,
            kind,
            value_hashes: Vec::new(),
            text: None,
            aliases: Vec::new(),
            verbs: Vec::new(),
            position: None,
        }
    }

    fn earlier_name(&self) -> &str {
        self.earlier_name.as_ref().unwrap_or(&self.name)
    }

    fn login(position: u32) -> Self {
        Self {
            position: Some(position),
            ..Self::new("login", RequestKind::Handshake)
        }
    }

    /// The names by which a suite can select the request, including those of earlier releases.
    pub(super) fn actions(&self) -> Vec<String> {
        let mut actions = vec![self.name.clone()];
        actions.extend(self.earlier_name.clone());
        actions.extend(self.text.clone());
        actions.extend(self.aliases.iter().chain(&self.verbs).cloned());
        if let Some(position) = self.position {
            actions.push(unknown::name_position(position));
        } else {
            let names = self.aliases.iter().chain([&self.name]);
            let verbs = names.filter_map(|name| name.split([' ', ',']).next());
            actions.extend(verbs.map(str::to_owned));
        }
        actions.sort();
        actions.dedup();
        actions
    }
}

#[derive(Debug)]
enum ProtocolReader {
    Http(http::HttpReader),
    Redis(redis::RedisReader),
    Postgres(postgres::PostgresReader),
    Mysql(mysql::MysqlReader),
    WebSocket(websocket::WebSocketReader),
}

impl ProtocolReader {
    fn detect(request: &[u8]) -> Option<Self> {
        (http::HttpReader::detect(request).map(Self::Http))
            .or_else(|| redis::RedisReader::detect(request).map(Self::Redis))
            .or_else(|| mysql::MysqlReader::detect(request).map(Self::Mysql))
            .or_else(|| postgres::PostgresReader::detect(request).map(Self::Postgres))
    }
}

/// Reads both directions of one connection. It may start between any two requests.
#[derive(Debug, Default)]
pub(super) struct RequestParser {
    reader: Option<ProtocolReader>,
    unknown: unknown::UnknownReader,
    requests: Framer,
    replies: Framer,
    /// The number of the current exchange: what the client sends until the server next answers.
    position: u32,
    awaits_reply: bool,
}

impl RequestParser {
    pub(super) fn protocol(&self) -> Protocol {
        match self.reader {
            Some(ProtocolReader::Http(_)) => Protocol::Http,
            Some(ProtocolReader::Redis(_)) => Protocol::Redis,
            Some(ProtocolReader::Postgres(_)) => Protocol::Postgres,
            Some(ProtocolReader::Mysql(_)) => Protocol::Mysql,
            Some(ProtocolReader::WebSocket(_)) | None => Protocol::Unknown,
        }
    }

    /// Whether the names of requests come from their protocol, and are no guesses.
    pub(super) const fn has_names(&self) -> bool {
        self.reader.is_some() || self.unknown.has_json_lines
    }

    /// Whether the next byte of an HTTP client begins a request.
    pub(super) fn is_between_requests(&self) -> bool {
        !self.requests.is_within_message()
            && !matches!(&self.reader, Some(ProtocolReader::Http(reader)) if reader.expects_body())
    }

    /// Reads a piece from the client. Adds each request to `pending`, at the latest with the piece
    /// that completes it. The values of an HTTP body go to the last entry.
    pub(super) fn read_request(
        &mut self,
        bytes: &[u8],
        namer: &PathNamer<'_>,
        pending: &mut Vec<ParsedRequest>,
    ) {
        if bytes.is_empty() {
            return;
        }
        let begins_exchange = !std::mem::replace(&mut self.awaits_reply, true);
        self.position = self.position.saturating_add(begins_exchange.into());
        let position = self.position;
        if self.reader.is_none() && !self.unknown.is_opaque {
            self.reader = ProtocolReader::detect(bytes);
        }
        let Some(reader) = &mut self.reader else {
            return self.unknown.read(bytes, position, begins_exchange, pending);
        };
        self.requests.feed(bytes, |bytes| match reader {
            ProtocolReader::Http(reader) => reader.read(bytes, namer, pending),
            ProtocolReader::Redis(reader) => reader.read(bytes, namer, pending),
            ProtocolReader::Postgres(reader) => reader.read(bytes, position, pending),
            ProtocolReader::WebSocket(reader) => reader.read(bytes, position, namer, pending),
            ProtocolReader::Mysql(reader) => reader.read(bytes, position, pending),
        });
        self.follow_protocol_switch();
    }

    /// Reads a piece from the server. The result only matters while a request is pending.
    pub(super) fn read_reply(&mut self, bytes: &[u8]) -> ReplyStart {
        if bytes.is_empty() {
            return ReplyStart::Interim;
        }
        if self.position == 0 && self.reader.is_none() {
            self.reader = mysql::MysqlReader::from_greeting(bytes).map(ProtocolReader::Mysql);
        }
        let start = match &mut self.reader {
            Some(ProtocolReader::Http(reader)) => reader.read_reply(bytes),
            Some(ProtocolReader::Postgres(reader)) => reader.read_reply(bytes, &mut self.replies),
            Some(ProtocolReader::Mysql(reader)) => reader.read_reply(bytes, &mut self.replies),
            Some(ProtocolReader::Redis(_)) if matches!(bytes[0], b'-' | b'!') => ReplyStart::Error,
            // The request line came in pieces, so the protocol was not detected.
            None if bytes.starts_with(b"HTTP/1.") && precedes_final_response(bytes) => {
                ReplyStart::Interim
            }
            Some(ProtocolReader::Redis(_) | ProtocolReader::WebSocket(_)) | None => ReplyStart::Ok,
        };
        self.awaits_reply &= start == ReplyStart::Interim;
        self.follow_protocol_switch();
        start
    }

    fn follow_protocol_switch(&mut self) {
        self.unknown.is_opaque = match &self.reader {
            Some(ProtocolReader::Http(reader)) if reader.is_upgraded => false,
            Some(ProtocolReader::Postgres(reader)) if reader.is_opaque => true,
            Some(ProtocolReader::Mysql(reader)) if reader.is_opaque => true,
            _ => return,
        };
        let is_websocket =
            matches!(&self.reader, Some(ProtocolReader::Http(reader)) if reader.asks_for_websocket);
        self.reader =
            is_websocket.then(|| ProtocolReader::WebSocket(websocket::WebSocketReader::new()));
        (self.requests, self.replies) = Default::default();
    }
}

/// Whether an HTTP server has sent no final status yet, only interim responses or parts of them.
pub(super) fn precedes_final_response(bytes: &[u8]) -> bool {
    http::find_final_status(bytes).is_none()
}

/// Whether a client begins a TLS handshake (RFC 8446, section 5.1). MySQL's `SSLRequest` has no
/// reply, so it may come in the same read.
pub(super) fn is_client_hello(bytes: &[u8]) -> bool {
    let record = match bytes {
        [32, 0, 0, 1, rest @ ..] => rest.get(32..).unwrap_or_default(),
        _ => bytes,
    };
    matches!(record, [0x16, 3, 0..=4, _, _, 1, ..])
}

fn add_distinct(parts: &mut Vec<String>, part: &str) {
    if parts.len() < PARTS_MAX && !parts.iter().any(|known| known == part) {
        parts.push(part.to_owned());
    }
}

fn list_first(parts: &[String], count: usize) -> String {
    match parts.split_at_checked(count) {
        Some((listed, [_, ..])) => listed.join(", ") + ", …",
        _ => parts.join(", "),
    }
}

/// Whether text can be a command or the type of a message.
fn is_word(text: &[u8]) -> bool {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
    text.first().is_some_and(u8::is_ascii_alphabetic)
        && text.len() <= WORD_MAX
        && text.iter().all(is_allowed)
}
