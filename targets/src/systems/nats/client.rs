//! A client of one node: sets, each of which is a stream, and registers.
//!
//! Registers are the keys of a bucket in the key-value store of NATS, which is a stream that keeps
//! the last message of each subject.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::{Answer, Operation, Outcome, Reason, Scalar};

use super::connection::{MISSING, NatsConnection};
use super::stream::{self, NO_MESSAGE, NatsStream};
use crate::systems::to_json_bytes;
use crate::target::{Client, ClientSpec, Failure, Pending};

pub(super) struct NatsClient {
    connection: NatsConnection,
    replicas: usize,
    reads: NatsReadMode,
    has_bucket: bool,
    /// Streams that are known to exist.
    known_streams: BTreeSet<NatsStream>,
}

pub(super) async fn open_client(
    replicas: usize,
    reads: NatsReadMode,
    spec: &ClientSpec,
) -> Result<Box<dyn Client>, Reason> {
    let no_connection = |e| Reason::new("no-connection", format!("{}: {e}", spec.address));
    Ok(Box::new(NatsClient {
        connection: NatsConnection::open(spec.address)
            .await
            .map_err(no_connection)?,
        replicas,
        reads,
        has_bucket: false,
        known_streams: BTreeSet::new(),
    }))
}

impl NatsClient {
    async fn execute_operation(&mut self, operation: &Operation) -> Outcome {
        let result = match operation {
            Operation::Add { key, value } => self.add_to_set(key, value).await,
            Operation::Members { key } => {
                let values = NatsStream::for_set(key)
                    .read_all(&mut self.connection)
                    .await;
                values.map(Answer::Values)
            }
            Operation::Read { key } => self.read_register(key).await,
            Operation::Write { key, value } => self.write_register(key, value, None).await,
            Operation::Cas { key, from, to } => self.compare_and_set(key, (from, to)).await,
            _ => Err(Failure::unsupported(operation)),
        };
        result.map_or_else(|failure| failure.outcome(operation), Outcome::Ok)
    }

    /// Adds to a set. Creates its stream first, as applications do at startup.
    async fn add_to_set(&mut self, key: &Scalar, value: &Scalar) -> Result<Answer, Failure> {
        let stream = NatsStream::for_set(key);
        if !self.known_streams.contains(&stream) {
            let created = stream.create(&mut self.connection, self.replicas).await;
            // The value has not been published yet, so the failure is definite.
            created.map_err(Failure::Refused)?;
            self.known_streams.insert(stream.clone());
        }
        stream.publish(&mut self.connection, value).await?;
        Ok(Answer::Done)
    }
}

/// Operations on registers, which are the keys of a key-value bucket.
impl NatsClient {
    /// Creates the bucket, unless it is known to exist.
    async fn ensure_bucket(&mut self) -> Result<&mut NatsConnection, Failure> {
        if !self.has_bucket {
            let created = create_bucket(&mut self.connection, self.replicas).await;
            // The operation itself has not been sent yet, so the failure is definite.
            created.map_err(Failure::Refused)?;
            self.has_bucket = true;
        }
        Ok(&mut self.connection)
    }

    /// Reads a key; it has no value if it was never written.
    async fn read_register(&mut self, key: &Scalar) -> Result<Answer, Failure> {
        if self.reads == NatsReadMode::Leader {
            let last = self.read_from_leader(key).await?;
            return Ok(Answer::Value(last.map(|(value, _)| value)));
        }
        let subject = format!("$JS.API.DIRECT.GET.{STREAM}.{}", key_subject(key));
        match self.ensure_bucket().await?.request(&subject, b"").await {
            Ok(value) => {
                let read = serde_json::from_slice(&value);
                let bad_answer = |_| Failure::bad_answer(String::from_utf8_lossy(&value));
                read.map(Answer::Value).map_err(bad_answer)
            }
            Err(failure) if failure.code() == MISSING => Ok(Answer::Value(None)),
            Err(failure) => Err(failure),
        }
    }

    /// Writes a register. If `revision` is given, the write succeeds only if that is still the
    /// key's latest revision.
    async fn write_register(
        &mut self,
        key: &Scalar,
        value: &Scalar,
        revision: Option<u64>,
    ) -> Result<Answer, Failure> {
        let header = revision.map(|last| format!("Nats-Expected-Last-Subject-Sequence: {last}"));
        let header = header.unwrap_or_default();
        let (subject, value) = (key_subject(key), to_json_bytes(value));
        let reply = self
            .ensure_bucket()
            .await?
            .request_with_header(&subject, &header, &value);
        stream::check_ack(&reply.await?, STREAM).map(|()| Answer::Done)
    }

    /// Reads the value, and if it is the expected one, writes on condition that the revision is
    /// unchanged.
    async fn compare_and_set(
        &mut self,
        key: &Scalar,
        (from, to): (&Scalar, &Scalar),
    ) -> Result<Answer, Failure> {
        match self.read_from_leader(key).await? {
            Some((value, revision)) if value == *from => {
                self.write_register(key, to, Some(revision)).await
            }
            other => {
                // No write was sent, so the failure is definite.
                let current =
                    other.map_or_else(|| "absent".to_owned(), |(value, _)| value.to_string());
                let text = format!("the value of {key} is {current}, not {from}");
                Err(Failure::Refused(Reason::new("precondition-failed", text)))
            }
        }
    }

    /// The value of a key according to the stream's leader, and its revision.
    async fn read_from_leader(&mut self, key: &Scalar) -> Result<Option<(Scalar, u64)>, Failure> {
        let payload = json!({ "last_by_subj": key_subject(key) }).to_string();
        let subject = format!("$JS.API.STREAM.MSG.GET.{STREAM}");
        let response =
            match stream::api_request(self.ensure_bucket().await?, &subject, &payload).await {
                Err(failure) if failure.code() == NO_MESSAGE => return Ok(None),
                response => response?,
            };
        let entry = parse_entry(&response).ok_or_else(|| Failure::bad_answer(&response))?;
        Ok(Some(entry))
    }
}

impl Client for NatsClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(self.execute_operation(operation))
    }

    fn is_usable(&mut self) -> bool {
        self.connection.is_usable()
    }
}

/// The name of the JetStream stream that stores the key-value bucket of the registers.
const STREAM: &str = "KV_registers";

/// Which node answers reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum NatsReadMode {
    /// The leader of the stream.
    #[default]
    Leader,
    /// Whichever replica responds first. This is how NATS clients usually read key-value buckets.
    Direct,
}

fn key_subject(key: &Scalar) -> String {
    format!(
        "$KV.registers.{}",
        URL_SAFE_NO_PAD.encode(to_json_bytes(key))
    )
}

/// Creates the bucket unless it exists, with the usual settings of a key-value bucket.
async fn create_bucket(connection: &mut NatsConnection, replicas: usize) -> Result<(), Reason> {
    let config = json!({
        "name": STREAM,
        "subjects": ["$KV.registers.>"],
        "num_replicas": replicas,
        "storage": "file",
        "max_msgs_per_subject": 1,
        "discard": "new",
        "allow_rollup_hdrs": true,
        "deny_delete": true,
        "allow_direct": true,
    });
    stream::create_stream(connection, STREAM, &config).await
}

fn parse_entry(response: &Json) -> Option<(Scalar, u64)> {
    let message = response.get("message")?;
    let bytes = STANDARD.decode(message.get("data")?.as_str()?).ok()?;
    let value = serde_json::from_slice(&bytes).ok()?;
    Some((value, message.get("seq")?.as_u64()?))
}
