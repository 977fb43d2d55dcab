//! The wire protocol of the reference nodes: one JSON message per line, `{src, dest, body}`, in the
//! format that Maelstrom documents (<https://github.com/jepsen-io/maelstrom>, `doc/protocol.md`).

// | module | what it holds |
// |---|---|
// | `error` | error codes, and which of them are definite |
// | `lines` | reads lines of bounded length from a byte stream |
// | `operation` | converts operations to requests, and answers to replies |

#[doc(hidden)]
pub mod error;
#[doc(hidden)]
pub mod lines;
pub mod operation;

pub use error::{ErrorCode, WireError};
#[doc(hidden)]
pub use lines::{LINE_BYTES_MAX, LineReader, NextLine};
use std::any::Any;
use std::fmt::Debug;
use std::sync::{Arc, OnceLock};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value as Json, json};
use tribunal_results::NodeId;

/// One message between two nodes, or between a client and a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Message {
    /// The sender: a node (`n1`) or a client (`c7`).
    pub src: NodeId,
    /// The receiver.
    pub dest: NodeId,
    /// The message's type and fields.
    pub body: MessageBody,
}

#[doc(hidden)]
impl Message {
    pub(crate) fn new(src: impl Into<NodeId>, dest: impl Into<NodeId>, body: MessageBody) -> Self {
        let (src, dest) = (src.into(), dest.into());
        Self { src, dest, body }
    }

    /// Parses a line without its newline.
    ///
    /// # Errors
    /// [`ErrorCode::MalformedRequest`] if it is not a message.
    pub fn decode(line: &[u8]) -> Result<Self, WireError> {
        serde_json::from_slice(line).map_err(|e| {
            WireError::malformed(format!("expected a JSON message {{src, dest, body}}: {e}"))
        })
    }

    /// Encodes the message as a line, including the newline.
    ///
    /// # Errors
    /// [`ErrorCode::MalformedRequest`] if the line would be longer than [`LINE_BYTES_MAX`].
    pub fn encode(&self) -> Result<Vec<u8>, WireError> {
        let mut line = serde_json::to_vec(self).map_err(|e| WireError::malformed(e.to_string()))?;
        line.push(b'\n');
        if line.len() > LINE_BYTES_MAX {
            return Err(WireError::malformed(format!(
                "a message of {} bytes exceeds the line limit of {LINE_BYTES_MAX} bytes",
                line.len()
            )));
        }
        Ok(line)
    }
}

/// The content of a message: its `type`, and fields by name.
#[derive(Clone, Debug)]
pub struct MessageBody(BodyContent);

#[derive(Clone, Debug)]
enum BodyContent {
    Fields(Map<String, Json>),
    /// A Rust value, serialized lazily when its fields are first needed. A receiver in the same
    /// process takes the value directly and skips JSON.
    Typed(Arc<dyn TypedMessage>, OnceLock<Map<String, Json>>),
}

trait TypedMessage: Any + Debug + Send + Sync {
    fn fields(&self) -> Map<String, Json>;
}

impl<T: Serialize + Any + Debug + Send + Sync> TypedMessage for T {
    fn fields(&self) -> Map<String, Json> {
        match json!(self) {
            Json::Object(fields) => fields,
            _ => Map::new(),
        }
    }
}

impl MessageBody {
    /// Creates a body with a type and no other fields.
    pub fn new(kind: &str) -> Self {
        Map::from_iter([("type".to_owned(), Json::from(kind))]).into()
    }

    /// Creates a body by serializing `message`, which must include the `type` field. If `message`
    /// does not serialize to a JSON object, the body is empty.
    pub fn of(message: &impl Serialize) -> Self {
        match json!(message) {
            Json::Object(fields) => fields.into(),
            _ => Self::default(),
        }
    }

    /// Creates a body that holds `message` as a Rust value and serializes it only on demand. Within
    /// one process, [`into_typed`](Self::into_typed) can then return the value without a round trip
    /// through JSON.
    pub fn from_typed<T>(message: T) -> Self
    where
        T: Serialize + Any + Debug + Send + Sync,
    {
        Self(BodyContent::Typed(Arc::new(message), OnceLock::new()))
    }

    /// Returns the message as a `T`; `None` if it is of another type.
    pub fn into_typed<T: DeserializeOwned + Any + Clone>(self) -> Option<T> {
        if let BodyContent::Typed(message, _) = &self.0 {
            let message: &dyn Any = message.as_ref();
            if let Some(message) = message.downcast_ref::<T>() {
                return Some(message.clone());
            }
        }
        serde_json::from_value(self.into()).ok()
    }

    fn fields(&self) -> &Map<String, Json> {
        match &self.0 {
            BodyContent::Fields(fields) => fields,
            BodyContent::Typed(message, fields) => fields.get_or_init(|| message.fields()),
        }
    }

    fn into_fields(self) -> Map<String, Json> {
        match self.0 {
            BodyContent::Fields(fields) => fields,
            BodyContent::Typed(message, fields) => {
                fields.into_inner().unwrap_or_else(|| message.fields())
            }
        }
    }

    /// Returns the body with the field `name` set to `value`.
    #[must_use]
    pub fn with(self, name: &str, value: impl Into<Json>) -> Self {
        let mut fields = self.into_fields();
        fields.insert(name.to_owned(), value.into());
        fields.into()
    }

    /// Removes a field and returns it.
    pub fn remove(&mut self, name: &str) -> Option<Json> {
        let mut fields = std::mem::take(self).into_fields();
        let removed = fields.remove(name);
        *self = fields.into();
        removed
    }

    /// Marks the body as the reply to the request `msg_id`.
    #[must_use]
    pub fn in_reply(self, msg_id: Option<u64>) -> Self {
        match msg_id {
            Some(msg_id) => self.with("in_reply_to", msg_id),
            None => self,
        }
    }

    /// The message type, or an empty string if there is none.
    pub fn kind(&self) -> &str {
        let kind = self.fields().get("type").and_then(Json::as_str);
        kind.unwrap_or("")
    }

    /// The id that the sender gave the message.
    pub fn msg_id(&self) -> Option<u64> {
        self.fields().get("msg_id").and_then(Json::as_u64)
    }

    /// The id of the request that this message answers.
    pub fn in_reply_to(&self) -> Option<u64> {
        self.fields().get("in_reply_to").and_then(Json::as_u64)
    }

    /// Returns a field, or `None` if it is missing. Unlike [`json`](Self::json), this returns
    /// `Some` for a field whose value is `null`.
    pub fn get(&self, name: &str) -> Option<&Json> {
        self.fields().get(name)
    }

    /// Returns a field, or `None` if it is missing or `null`.
    pub fn json(&self, name: &str) -> Option<&Json> {
        self.get(name).filter(|value| !value.is_null())
    }

    /// Parses a field as a `T`. A missing field is read as `null`, so use an `Option` for an
    /// optional one.
    ///
    /// # Errors
    /// [`ErrorCode::MalformedRequest`] if the field is missing or has another type.
    pub fn field<'a, T: Deserialize<'a>>(&'a self, name: &str) -> Result<T, WireError> {
        T::deserialize(self.fields().get(name).unwrap_or(&Json::Null)).map_err(|e| {
            WireError::malformed(format!("invalid field {name:?} of {:?}: {e}", self.kind()))
        })
    }
}

impl Default for MessageBody {
    fn default() -> Self {
        Map::new().into()
    }
}

impl PartialEq for MessageBody {
    fn eq(&self, other: &Self) -> bool {
        self.fields() == other.fields()
    }
}

impl Serialize for MessageBody {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.fields().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for MessageBody {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Map::deserialize(deserializer).map(Self::from)
    }
}

impl From<Map<String, Json>> for MessageBody {
    fn from(fields: Map<String, Json>) -> Self {
        Self(BodyContent::Fields(fields))
    }
}

impl From<MessageBody> for Json {
    fn from(body: MessageBody) -> Self {
        Self::Object(body.into_fields())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_read_back_as_it_was_written() {
        let message = Message {
            src: "c1".into(),
            dest: "n1".into(),
            body: MessageBody::new("read")
                .with("key", u64::MAX)
                .with("msg_id", 3),
        };
        let line = message.encode().unwrap();
        assert_eq!(line.last(), Some(&b'\n'));
        assert_eq!(Message::decode(&line).unwrap(), message);
    }

    #[test]
    fn typed_and_untyped_bodies_are_equivalent() {
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        #[serde(tag = "type", rename_all = "lowercase")]
        enum PeerMessage {
            Vote { term: u64 },
        }
        let vote = PeerMessage::Vote { term: 7 };
        let fields = MessageBody::new("vote").with("term", 7);
        for body in [MessageBody::from_typed(vote.clone()), fields.clone()] {
            assert_eq!(body, fields);
            assert_eq!(body.kind(), "vote");
            assert_eq!(body.clone().into_typed(), Some(vote.clone()));
            let changed = body.with("term", 8);
            assert_eq!(changed.into_typed(), Some(PeerMessage::Vote { term: 8 }));
        }
        assert_eq!(MessageBody::new("vote").into_typed::<PeerMessage>(), None);
    }

    #[test]
    fn unknown_keys_of_the_envelope_are_ignored() {
        let line = br#"{"id":7,"src":"c1","dest":"n1","body":{"type":"read"}}"#;
        assert_eq!(Message::decode(line).unwrap().body.kind(), "read");
    }

    #[test]
    fn lines_that_are_not_messages_are_malformed() {
        for line in ["", "x", "[]", "{}", r#"{"src":"a","dest":"b","body":3}"#] {
            let error = Message::decode(line.as_bytes()).unwrap_err();
            assert_eq!(error.code, ErrorCode::MalformedRequest, "{line}");
        }
    }

    #[test]
    fn an_oversized_message_is_not_encoded() {
        let body = MessageBody::new("write").with("value", "x".repeat(LINE_BYTES_MAX));
        let message = Message::new("c1", "n1", body);
        assert!(message.encode().is_err());
    }

    #[test]
    fn a_field_error_names_the_field_and_the_message_type() {
        let body = MessageBody::new("renew").with("token", "seven");
        let error = body.field::<u64>("token").unwrap_err();
        assert!(error.text.contains("\"token\" of \"renew\""), "{error}");
        assert_eq!(body.field::<Option<u64>>("ticket").unwrap(), None);
    }
}
