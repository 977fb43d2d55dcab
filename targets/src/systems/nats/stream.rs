//! JetStream: one stream for each set, and the requests for them.
//!
//! A stream is read from its leader, message by message. The client does not confirm with the other
//! nodes that this leader still leads.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Value as Json, json};
use tribunal_results::{Reason, Scalar};

use super::connection::NatsConnection;
use crate::systems::to_json_bytes;
use crate::target::Failure;

/// How many messages are requested at once.
const BATCH_SIZE: u64 = 256;
/// Publish errors that guarantee that nothing was stored: JetStream is not enabled, the message is
/// too long, or the expected sequence number did not match.
const DEFINITE_CODES: [u64; 5] = [10_039, 10_076, 10_054, 10_071, 10_164];
const NO_STREAM: &str = "jetstream-10059";
/// The reason code when a stream already exists with different settings. This happens after a
/// membership change has altered its number of replicas.
const OTHER_SETTINGS: &str = "jetstream-10058";
/// The reason code when a stream does not contain the requested message.
pub(super) const NO_MESSAGE: &str = "jetstream-10037";

/// A stream: its name, and the subject whose messages it holds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NatsStream {
    name: String,
    subject: String,
}

/// Sends a request to JetStream, and returns the content of a successful answer.
pub(super) async fn api_request(
    connection: &mut NatsConnection,
    subject: &str,
    payload: &str,
) -> Result<Json, Failure> {
    parse_api_response(&connection.request(subject, payload.as_bytes()).await?)
}

/// Parses an answer. The reason code of an error contains JetStream's code, or 0 if there is none.
fn parse_api_response(answer: &[u8]) -> Result<Json, Failure> {
    let bad_answer = || Failure::bad_answer(String::from_utf8_lossy(answer));
    let response: Json = serde_json::from_slice(answer).map_err(|_| bad_answer())?;
    let Some(error) = response.get("error") else {
        return response
            .is_object()
            .then_some(response)
            .ok_or_else(bad_answer);
    };
    let code = error.get("err_code").and_then(Json::as_u64);
    let code = code.unwrap_or_default();
    let reason = Reason::new(format!("jetstream-{code}"), error.to_string());
    // Any other error, such as a timeout or a lost leader, may follow a proposal that commits.
    Err(match DEFINITE_CODES.contains(&code) {
        true => Failure::Refused(reason),
        false => Failure::Unknown(reason),
    })
}

impl NatsStream {
    /// The stream of a set. The key is encoded, since names and subjects allow only some characters.
    pub(super) fn for_set(key: &Scalar) -> Self {
        let key = URL_SAFE_NO_PAD.encode(to_json_bytes(key));
        Self {
            name: format!("set_{key}"),
            subject: format!("set.{key}"),
        }
    }

    /// Creates the stream unless it exists. The stream retains all messages, and is replicated on
    /// `replicas` nodes.
    pub(super) async fn create(
        &self,
        connection: &mut NatsConnection,
        replicas: usize,
    ) -> Result<(), Reason> {
        let config = json!({
            "name": self.name,
            "subjects": [self.subject],
            "num_replicas": replicas,
            "storage": "file",
            "retention": "limits",
        });
        create_stream(connection, &self.name, &config).await
    }

    /// Publishes a value, and waits until the stream confirms it.
    pub(super) async fn publish(
        &self,
        connection: &mut NatsConnection,
        value: &Scalar,
    ) -> Result<(), Failure> {
        let answer = connection
            .request(&self.subject, &to_json_bytes(value))
            .await?;
        check_ack(&answer, &self.name)
    }

    /// All values in the stream; none if the stream does not exist.
    pub(super) async fn read_all(
        &self,
        connection: &mut NatsConnection,
    ) -> Result<Vec<Scalar>, Failure> {
        let response = match query_stream_info(connection, &self.name).await {
            Err(failure) if failure.code() == NO_STREAM => return Ok(Vec::new()),
            response => response?,
        };
        if !has_leader(&response) {
            let text = "the stream has no leader, so its content is unknown";
            return Err(Failure::Unknown(Reason::new("no-leader", text)));
        }
        let state = StreamState::parse(&response).ok_or_else(|| Failure::bad_answer(&response))?;
        let mut values = Vec::new();
        let mut next = state.first;
        while state.count > 0 && next <= state.last {
            let end = (next + BATCH_SIZE).min(state.last + 1);
            values.extend(self.read_range(connection, next..end).await?);
            next = end;
        }
        // An incomplete read must not be reported as `ok`: it would look like lost writes.
        match values.len() as u64 == state.count {
            true => Ok(values),
            false => {
                let text = format!(
                    "only {} of the stream's {} messages were read",
                    values.len(),
                    state.count
                );
                Err(Failure::Unknown(Reason::new("not-whole", text)))
            }
        }
    }

    /// The values of the existing messages with these sequence numbers.
    async fn read_range(
        &self,
        connection: &mut NatsConnection,
        sequences: std::ops::Range<u64>,
    ) -> Result<Vec<Scalar>, Failure> {
        let payloads = sequences
            .clone()
            .map(|seq| json!({ "seq": seq }).to_string());
        let payloads: Vec<_> = payloads.map(String::into_bytes).collect();
        let subject = format!("$JS.API.STREAM.MSG.GET.{}", self.name);
        let answers = connection
            .pipeline_requests(&subject, "", &payloads)
            .await?;
        let mut values = Vec::new();
        for (answer, sequence) in answers.iter().zip(sequences) {
            let response = match parse_api_response(answer) {
                // Sequence numbers may have gaps. The caller compares the total count.
                Err(failure) if failure.code() == NO_MESSAGE => continue,
                response => response?,
            };
            values.push(
                parse_message_value(&response, sequence)
                    .ok_or_else(|| Failure::bad_answer(&response))?,
            );
        }
        Ok(values)
    }
}

/// Creates a stream unless it exists. An existing stream with a different number of replicas is
/// left unchanged.
pub(super) async fn create_stream(
    connection: &mut NatsConnection,
    name: &str,
    config: &Json,
) -> Result<(), Reason> {
    let subject = format!("$JS.API.STREAM.CREATE.{name}");
    match api_request(connection, &subject, &config.to_string()).await {
        Ok(response) if response.get("config").is_some() => Ok(()),
        Ok(response) => Err(Failure::bad_answer(&response).reason()),
        Err(failure) if failure.code() == OTHER_SETTINGS => Ok(()),
        Err(failure) => Err(failure.reason()),
    }
}

/// Checks that the answer to a publish acknowledges that this stream stored the message.
pub(super) fn check_ack(answer: &[u8], name: &str) -> Result<(), Failure> {
    let response = parse_api_response(answer)?;
    let is_same_stream = response.get("stream").and_then(Json::as_str) == Some(name);
    let sequence = response.get("seq").and_then(Json::as_u64);
    match is_same_stream && sequence.is_some_and(|sequence| sequence > 0) {
        true => Ok(()),
        false => Err(Failure::bad_answer(&response)),
    }
}

/// The state of a stream, from its leader, or from the cluster's leader if the stream has none.
pub(super) async fn query_stream_info(
    connection: &mut NatsConnection,
    name: &str,
) -> Result<Json, Failure> {
    let subject = format!("$JS.API.STREAM.INFO.{name}");
    api_request(connection, &subject, "").await
}

/// Whether this stream info comes from the stream's leader. For a leaderless stream, the cluster's
/// leader responds instead, and wrongly reports it as empty.
fn has_leader(response: &Json) -> bool {
    let Some(cluster) = response.get("cluster") else {
        return true;
    };
    let leader = cluster.get("leader").and_then(Json::as_str);
    leader.is_some_and(|name| !name.is_empty())
}

/// The first of these streams that has no leader, if there is one.
pub(super) async fn find_leaderless_stream<'a>(
    connection: &mut NatsConnection,
    names: &[&'a str],
) -> Result<Option<&'a str>, Reason> {
    for name in names {
        let response = query_stream_info(connection, name)
            .await
            .map_err(Failure::reason)?;
        if !has_leader(&response) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StreamState {
    first: u64,
    last: u64,
    count: u64,
}

impl StreamState {
    fn parse(response: &Json) -> Option<Self> {
        let field = |name| response.get("state")?.get(name)?.as_u64();
        let state = Self {
            first: field("first_seq")?,
            last: field("last_seq")?,
            count: field("messages")?,
        };
        let sequences = (state.last + 1).saturating_sub(state.first);
        (state.count <= sequences).then_some(state)
    }
}

/// Extracts the value from a response; `None` unless it is the message with this sequence number.
fn parse_message_value(response: &Json, sequence: u64) -> Option<Scalar> {
    let message = response.get("message")?;
    let is_requested = message.get("seq")?.as_u64() == Some(sequence);
    let bytes = STANDARD.decode(message.get("data")?.as_str()?).ok()?;
    is_requested.then(|| serde_json::from_slice(&bytes).ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_have_streams_of_their_own_whatever_their_keys_are() {
        let keys: [Scalar; 5] = [
            1.into(),
            "1".into(),
            "a.b >*".into(),
            "".into(),
            "ü/".into(),
        ];
        let streams: std::collections::BTreeSet<_> = keys.iter().map(NatsStream::for_set).collect();
        assert_eq!(streams.len(), keys.len());
        for stream in streams {
            let is_fine = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
            assert!(stream.subject.chars().all(is_fine), "{stream:?}");
            assert!(!stream.name.contains('.'), "{stream:?}");
        }
    }

    #[test]
    fn a_stream_that_says_that_it_holds_more_than_it_can_is_not_believed() {
        let state = |first: u64, last: u64, messages: u64| {
            let state = json!({ "first_seq": first, "last_seq": last, "messages": messages });
            StreamState::parse(&json!({ "state": state }))
        };
        assert!(state(0, 0, 0).is_some());
        assert!(state(1, 3, 3).is_some());
        assert!(state(5, 9, 2).is_some());
        assert!(state(8, 7, 0).is_some());
        assert_eq!(state(1, 3, 4), None);
        assert_eq!(StreamState::parse(&json!({})), None);
    }

    #[test]
    fn a_message_is_of_the_place_that_was_asked_for() {
        let response = json!({ "message": { "seq": 3, "data": "NQ==" } });
        assert_eq!(parse_message_value(&response, 3), Some(5.into()));
        assert_eq!(parse_message_value(&response, 4), None);
        let response = json!({ "message": { "seq": 3, "data": "?" } });
        assert_eq!(parse_message_value(&response, 3), None);
    }
}
