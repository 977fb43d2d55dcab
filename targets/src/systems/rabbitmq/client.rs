//! A client of one node. Each set is a queue.
//!
//! Reading a set does not remove its elements: messages are delivered but not acknowledged, and are
//! requeued when the channel is closed. While one client holds the unacknowledged messages, other
//! readers would find the queue empty. The queue therefore has a *single active consumer*, so that
//! readers take turns. A reader must also know when it has seen every element. When its turn comes,
//! it publishes a marker message (a *mark*), and reads until that mark is delivered back to it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tribunal_results::{Answer, Operation, Outcome, Reason, Scalar};

use super::QueueKind;
use super::connection::{
    self, AmqpConnection, AmqpMessage, AmqpMethod, MethodArguments, TableValue, unexpected_message,
};
use crate::systems::to_json_bytes;
use crate::target::{Client, ClientSpec, Failure, Pending};

pub(super) struct RabbitClient {
    connection: AmqpConnection,
    kind: QueueKind,
    /// Queues that are known to exist.
    known_queues: BTreeSet<RabbitQueue>,
    /// An operation is in progress, or has left the connection in an unknown state.
    is_lost: bool,
}

pub(super) async fn open_client(
    kind: QueueKind,
    spec: &ClientSpec,
) -> Result<Box<dyn Client>, Reason> {
    let mut connection = AmqpConnection::open(spec.address).await?;
    let prepared = open_publish_channel(&mut connection).await;
    prepared.map_err(Failure::reason)?;
    Ok(Box::new(RabbitClient {
        connection,
        kind,
        known_queues: BTreeSet::new(),
        is_lost: false,
    }))
}

impl RabbitClient {
    async fn execute_operation(&mut self, operation: &Operation) -> Outcome {
        // Set before the awaits, so that it stays set if the future is dropped.
        self.is_lost = true;
        let result = match operation {
            Operation::Add { key, value } => self.add_to_set(key, value).await,
            Operation::Members { key } => self.read_set(key).await,
            _ => Err(Failure::unsupported(operation)),
        };
        // After any failure, the state of the channels is unknown, so the connection is not reused.
        self.is_lost = result.is_err();
        result.map_or_else(|failure| failure.outcome(operation), Outcome::Ok)
    }

    async fn add_to_set(&mut self, key: &Scalar, value: &Scalar) -> Result<Answer, Failure> {
        // The value has not been published yet, so a failure to declare the queue is definite.
        let definite = |failure: Failure| Failure::Refused(failure.reason());
        let queue = self.ensure_queue(key).await.map_err(definite)?;
        // Only the server's publisher confirm makes this `ok`.
        queue.publish(&mut self.connection, value).await?;
        Ok(Answer::Done)
    }

    async fn read_set(&mut self, key: &Scalar) -> Result<Answer, Failure> {
        let queue = self.ensure_queue(key).await?;
        let values = queue.read_all(&mut self.connection).await?;
        Ok(Answer::Values(values))
    }

    /// Returns the queue of a set, and declares it on first use.
    async fn ensure_queue(&mut self, key: &Scalar) -> Result<RabbitQueue, Failure> {
        let queue = RabbitQueue::for_set(key)?;
        if !self.known_queues.contains(&queue) {
            queue.declare(&mut self.connection, self.kind).await?;
            self.known_queues.insert(queue.clone());
        }
        Ok(queue)
    }
}

impl Client for RabbitClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(self.execute_operation(operation))
    }

    fn is_usable(&mut self) -> bool {
        !self.is_lost && self.connection.is_idle()
    }
}

/// The channel for publishing, on which the server confirms messages.
const PUBLISH_CHANNEL: u16 = 1;
/// The channel for reading, which is open only during a read.
const CONSUME_CHANNEL: u16 = 2;
/// How many unacknowledged messages a reader may have: the protocol's maximum.
const PREFETCH: u16 = u16::MAX;
/// How many times a message may be redelivered. Every read of the set redelivers each message, so
/// the default limit of 20 in newer servers would be too low.
const DELIVERIES_MAX: u32 = 1_000_000_000;
/// The longest name of a queue, in bytes.
const NAME_MAX: usize = 255;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RabbitQueue(String);

/// A message in a queue: an element of the set, or a marker that a reader publishes to detect the
/// start of its turn or the end of the queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
enum QueueMessage {
    Mark {
        /// The reader, by a unique name that the server gave it.
        reader: String,
        /// Whether this mark ends the read. If not, it only signals the reader's turn.
        last: bool,
    },
    // This variant must come after `Mark`: serde tries untagged variants in order, and `Scalar`
    // accepts any JSON value.
    Element(Scalar),
}

/// Opens the channel for publishing, on which the server confirms messages.
pub(super) async fn open_publish_channel(connection: &mut AmqpConnection) -> Result<(), Failure> {
    let name = MethodArguments::default().put_short_string("");
    connection
        .call_method(PUBLISH_CHANNEL, AmqpMethod::CHANNEL_OPEN, &name)
        .await?;
    let arguments = MethodArguments::default().put_u8(0);
    connection
        .call_method(PUBLISH_CHANNEL, AmqpMethod::SELECT, &arguments)
        .await?;
    Ok(())
}

impl RabbitQueue {
    /// The queue of a set. Fails if the name would be too long.
    pub(super) fn for_set(key: &Scalar) -> Result<Self, Failure> {
        let name = format!("set {}", String::from_utf8_lossy(&to_json_bytes(key)));
        if name.len() > NAME_MAX {
            let text = format!("queue names have at most {NAME_MAX} bytes: {name}");
            return Err(Failure::Refused(Reason::new("not-supported", text)));
        }
        Ok(Self(name))
    }

    /// Creates the queue unless it exists.
    pub(super) async fn declare(
        &self,
        connection: &mut AmqpConnection,
        kind: QueueKind,
    ) -> Result<(), Failure> {
        const DURABLE: u8 = 2;
        let mut fields = vec![
            ("x-queue-type", TableValue::Text(kind.type_name())),
            ("x-single-active-consumer", TableValue::Flag(true)),
        ];
        if kind == QueueKind::Quorum {
            fields.push(("x-delivery-limit", TableValue::Count(DELIVERIES_MAX)));
        }
        let arguments = MethodArguments::default()
            .put_u16(0)
            .put_short_string(&self.0)
            .put_u8(DURABLE);
        connection
            .call_method(
                PUBLISH_CHANNEL,
                AmqpMethod::DECLARE,
                &arguments.put_table(&fields),
            )
            .await?;
        Ok(())
    }

    /// Publishes a value, and waits until the server confirms it.
    pub(super) async fn publish(
        &self,
        connection: &mut AmqpConnection,
        value: &Scalar,
    ) -> Result<(), Failure> {
        let message = connection::encode_publish(PUBLISH_CHANNEL, &self.0, &to_json_bytes(value));
        connection.send_bytes(&message).await?;
        let reply = connection.next_message().await?;
        match (reply.channel, reply.method) {
            // Only one publish is outstanding, so the confirmation is for this message.
            (PUBLISH_CHANNEL, AmqpMethod::ACK) => Ok(()),
            (PUBLISH_CHANNEL, AmqpMethod::RETURN) => {
                // A returned message reached no queue, so the failure is definite.
                connection
                    .expect_method(PUBLISH_CHANNEL, AmqpMethod::ACK)
                    .await?;
                let text = "the server returned the message: the queue no longer exists";
                Err(Failure::Refused(Reason::new("unroutable", text)))
            }
            // Anything else, including a nack, is indeterminate: a replica may hold the message.
            _ => Err(unexpected_message(&reply)),
        }
    }

    pub(super) async fn read_all(
        &self,
        connection: &mut AmqpConnection,
    ) -> Result<Vec<Scalar>, Failure> {
        let reader = self.subscribe(connection).await?;
        let mark = |last| {
            let reader = reader.clone();
            QueueMessage::Mark { reader, last }
        };
        // This first mark guarantees a delivery when our turn comes, even if the queue is empty.
        self.publish_mark(connection, &mark(false)).await?;
        let (mut elements, mut is_our_turn) = (BTreeSet::new(), false);
        loop {
            let (delivery_tag, message) = next_delivery(connection).await?;
            if !is_our_turn {
                // The first delivery shows that this reader is now the active consumer. Publish the
                // final mark: every element that has been confirmed so far precedes it in the
                // queue.
                is_our_turn = true;
                self.publish_mark(connection, &mark(true)).await?;
            }
            match message {
                // After a node failure, a message may be delivered twice. Inserting into a set
                // removes such duplicates.
                QueueMessage::Element(value) => drop(elements.insert(value)),
                message if message == mark(true) || message == mark(false) => {
                    // Acknowledge only our own marks, which removes them from the queue.
                    let only_this = MethodArguments::default().put_u64(delivery_tag).put_u8(0);
                    connection
                        .send_method(CONSUME_CHANNEL, AmqpMethod::ACK, &only_this)
                        .await?;
                    if message == mark(true) {
                        break;
                    }
                }
                QueueMessage::Mark { .. } => {}
            }
        }
        requeue_all(connection).await?;
        Ok(elements.into_iter().collect())
    }

    /// Joins the queue's consumers, and returns this reader's consumer tag.
    async fn subscribe(&self, connection: &mut AmqpConnection) -> Result<String, Failure> {
        let name = MethodArguments::default().put_short_string("");
        connection
            .call_method(CONSUME_CHANNEL, AmqpMethod::CHANNEL_OPEN, &name)
            .await?;
        let prefetch = MethodArguments::default()
            .put_u32(0)
            .put_u16(PREFETCH)
            .put_u8(0);
        connection
            .call_method(CONSUME_CHANNEL, AmqpMethod::QOS, &prefetch)
            .await?;
        let arguments = MethodArguments::default()
            .put_u16(0)
            .put_short_string(&self.0)
            .put_short_string("");
        let arguments = arguments.put_u8(0).put_table(&[]);
        let mut answer = connection
            .call_method(CONSUME_CHANNEL, AmqpMethod::CONSUME, &arguments)
            .await?;
        let name = answer.arguments.take_short_string();
        name.filter(|name| !name.is_empty())
            .ok_or_else(|| unexpected_message(&answer))
    }

    /// Publishes a mark, behind all messages in the queue.
    async fn publish_mark(
        &self,
        connection: &mut AmqpConnection,
        mark: &QueueMessage,
    ) -> Result<(), Failure> {
        let message = connection::encode_publish(CONSUME_CHANNEL, &self.0, &to_json_bytes(mark));
        connection.send_bytes(&message).await
    }
}

/// The next delivered message, with its delivery tag.
async fn next_delivery(connection: &mut AmqpConnection) -> Result<(u64, QueueMessage), Failure> {
    let message = connection
        .expect_method(CONSUME_CHANNEL, AmqpMethod::DELIVER)
        .await?;
    parse_delivery(&message).ok_or_else(|| unexpected_message(&message))
}

fn parse_delivery(message: &AmqpMessage) -> Option<(u64, QueueMessage)> {
    let mut arguments = message.arguments.clone();
    arguments.take_short_string()?;
    let delivery_tag = arguments.take_u64()?;
    Some((delivery_tag, serde_json::from_slice(&message.content).ok()?))
}

/// Closes the channel for reading, which returns all messages to the queue.
async fn requeue_all(connection: &mut AmqpConnection) -> Result<(), Failure> {
    let reason = MethodArguments::default().put_u16(200).put_short_string("");
    let reason = reason.put_u16(0).put_u16(0);
    let closed = connection.send_method(CONSUME_CHANNEL, AmqpMethod::CHANNEL_CLOSE, &reason);
    closed.await?;
    loop {
        let message = connection.next_message().await?;
        match (message.channel, message.method) {
            (CONSUME_CHANNEL, AmqpMethod::CHANNEL_CLOSE_OK) => return Ok(()),
            // A delivery that was in flight when the channel was closed.
            (CONSUME_CHANNEL, AmqpMethod::DELIVER) => {}
            _ => return Err(unexpected_message(&message)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_have_queues_of_their_own() {
        let keys: [Scalar; 4] = [1.into(), "1".into(), "".into(), "ü ".into()];
        let queues: Result<BTreeSet<_>, _> = keys.iter().map(RabbitQueue::for_set).collect();
        assert_eq!(queues.unwrap().len(), keys.len());
        let long: Scalar = "x".repeat(NAME_MAX).as_str().into();
        assert!(matches!(
            RabbitQueue::for_set(&long),
            Err(Failure::Refused(_))
        ));
    }

    #[test]
    fn no_element_is_taken_for_a_mark() {
        let mark = QueueMessage::Mark {
            reader: "amq.ctag-1".into(),
            last: true,
        };
        let text = String::from_utf8(to_json_bytes(&mark)).unwrap();
        let element = QueueMessage::Element(text.as_str().into());
        for message in [mark, element, QueueMessage::Element(5.into())] {
            let read: QueueMessage = serde_json::from_slice(&to_json_bytes(&message)).unwrap();
            assert_eq!(read, message);
        }
    }
}
