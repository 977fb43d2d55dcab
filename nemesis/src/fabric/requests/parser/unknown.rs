//! Names the messages of other protocols, such as those between the nodes of a cluster. Except for
//! JSON lines, their boundaries are unknown, so each piece counts as one message.

use std::io::BufRead as _;

use serde::Deserialize;
use tribunal_results::history::request::RequestKind;

use super::framing::{Frame, Framer, WINDOW};
use super::operation::is_operation_name;
use super::{ParsedRequest, add_distinct, is_client_hello, is_word};

/// Requests are told apart up to this position, since the first ones are often a handshake.
const POSITIONS_MAX: u32 = 4;

/// A JSON message has its type at the top or, as in Maelstrom's protocol, in its body.
#[derive(Deserialize)]
struct JsonEnvelope<'a> {
    r#type: Option<&'a str>,
    #[serde(borrow)]
    body: Option<JsonType<'a>>,
}

#[derive(Deserialize)]
struct JsonType<'a> {
    r#type: Option<&'a str>,
}

#[derive(Debug, Default)]
pub(super) struct UnknownReader {
    /// Whether the bytes are encrypted or compressed, so that only positions mean something.
    pub(super) is_opaque: bool,
    /// Whether a whole JSON line was seen. From then on, only the end of a line is a message.
    pub(super) has_json_lines: bool,
    /// Whether the start of the current line was dropped because of its length.
    is_line_cut: bool,
    lines: Framer,
    /// The names so far. Their number is bounded.
    names: Vec<String>,
}

impl UnknownReader {
    pub(super) fn read(
        &mut self,
        bytes: &[u8],
        position: u32,
        begins_exchange: bool,
        pending: &mut Vec<ParsedRequest>,
    ) {
        let is_hello = is_client_hello(bytes);
        self.is_opaque |= is_hello;
        let kind = if is_hello {
            RequestKind::Handshake
        } else {
            RequestKind::Write
        };
        let first = pending.len();
        let mut push = |name: Option<&str>, is_certain: bool| {
            if let (Some(name), true) = (name, is_certain) {
                add_distinct(&mut self.names, name);
            }
            let name = name.filter(|name| self.names.iter().any(|known| known == name));
            let is_ambiguous = name.is_none() && !is_hello;
            let name = name.map_or_else(|| name_position(position), str::to_owned);
            if !pending[first..].iter().any(|request| request.name == name) {
                let mut request = ParsedRequest::new(name, kind);
                request.position = Some(position);
                request.is_ambiguous = is_ambiguous;
                pending.push(request);
            }
        };
        if self.is_opaque {
            return push(None, false);
        }
        if begins_exchange && !self.has_json_lines {
            (self.lines, self.is_line_cut) = Default::default();
        }
        if !self.has_json_lines && !self.lines.is_within_message() && !bytes.starts_with(b"{\"") {
            // A later piece may begin within a body, which must not become a name.
            push(name_message(bytes).as_deref(), begins_exchange);
            // Saved failures may know a command that ends with a bare LF by its position.
            if bytes.first().is_some_and(u8::is_ascii_alphabetic) && !bytes.ends_with(b"\r\n") {
                for request in pending[first..].iter_mut().filter(|it| !it.is_ambiguous) {
                    request.earlier_name = Some(name_position(position));
                }
            }
            return;
        }
        let mut has_method = false;
        self.lines.feed(bytes, |bytes| {
            let length = { bytes }.skip_until(b'\n').unwrap_or(bytes.len());
            let is_whole = bytes[..length].ends_with(b"\n");
            if !is_whole && length < WINDOW {
                return Frame::Incomplete;
            }
            if !std::mem::replace(&mut self.is_line_cut, !is_whole) {
                let line = &bytes[..length];
                let name = find_json_type(line)
                    .or_else(|| find_json_method(line).inspect(|_| has_method = true));
                self.has_json_lines |= name.is_some();
                push(name, true);
            }
            Frame::Read(length)
        });
        if !self.has_json_lines {
            push(None, false);
        }
        for request in pending[first..].iter_mut().filter(|_| has_method) {
            request.earlier_name = Some(name_position(position));
        }
    }
}

fn find_json_method(line: &[u8]) -> Option<&str> {
    #[derive(Deserialize)]
    struct JsonRpcCall<'a> {
        method: &'a str,
    }
    let call: JsonRpcCall = serde_json::from_slice(line).ok()?;
    Some(call.method).filter(|name| is_operation_name(name))
}

fn find_json_type(line: &[u8]) -> Option<&str> {
    let name = match serde_json::from_slice::<JsonEnvelope>(line) {
        Ok(message) => message.r#type.or_else(|| message.body?.r#type),
        // The body may be something other than an object.
        Err(_) => serde_json::from_slice::<JsonType>(line).ok()?.r#type,
    };
    name.filter(|name| is_word(name.as_bytes()))
}

/// The type byte of a binary message, or the command of a text protocol such as NATS or memcached.
fn name_message(bytes: &[u8]) -> Option<String> {
    // Further small bytes indicate a length instead of a type.
    if let [code @ 0..16, b' '..=255, rest @ ..] = bytes {
        return (!rest.starts_with(&[0, 0])).then(|| format!("message type {code}"));
    }
    let word = &bytes[..bytes.iter().take(13).position(u8::is_ascii_whitespace)?];
    // Mixed case indicates data, such as an encoded password.
    let is_command = word.len() >= 3
        && bytes.ends_with(b"\n")
        && (word.iter().all(u8::is_ascii_uppercase) || word.iter().all(u8::is_ascii_lowercase));
    is_command.then(|| String::from_utf8_lossy(word).to_ascii_uppercase())
}

pub(super) fn name_position(position: u32) -> String {
    if position <= POSITIONS_MAX {
        format!("request {position} of a connection")
    } else {
        "a later request of a connection".into()
    }
}
