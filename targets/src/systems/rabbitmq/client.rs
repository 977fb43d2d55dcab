//! A client of one node: sets, each of which is a queue.
//!
//! Reading removes nothing: messages are delivered, but not acknowledged, and return to their
//! places when the channel is closed. While one client has them, others would find the queue empty.
//! So the queue has a *single active consumer*: readers wait in a line that the queue itself keeps.
//! A reader must also know when it has everything. So it publishes a mark when its turn comes, and
//! the queue delivers everything that was there before the mark.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tribunal_results::{Answer, Operation, Outcome, Reason, Scalar};

use super::QueueKind;
use super::connection::{
    self, AmqpConnection, AmqpMessage, AmqpMethod, MethodArguments, TableValue, bad_answer,
};
use crate::systems::stored;
use crate::target::{Client, ClientSpec, Failure, Pending};

pub(super) struct RabbitClient {
    connection: AmqpConnection,
    kind: QueueKind,
    /// Queues that are known to exist.
    known: BTreeSet<RabbitQueue>,
    /// An operation is in progress, or has left the connection in an unknown state.
    is_lost: bool,
}

pub(super) async fn open(kind: QueueKind, spec: &ClientSpec) -> Result<Box<dyn Client>, Reason> {
    let mut connection = AmqpConnection::open(spec.address).await?;
    let prepared = prepare(&mut connection).await;
    prepared.map_err(Failure::reason)?;
    Ok(Box::new(RabbitClient {
        connection,
        kind,
        known: BTreeSet::new(),
        is_lost: false,
    }))
}

impl RabbitClient {
    async fn perform(&mut self, operation: &Operation) -> Outcome {
        // This must also hold if the future is dropped.
        self.is_lost = true;
        let ended = match operation {
            Operation::Add { key, value } => self.add(key, value).await,
            Operation::Members { key } => self.members(key).await,
            _ => Err(Failure::unsupported(operation)),
        };
        self.is_lost = ended.is_err();
        ended.map_or_else(|failure| failure.outcome(operation), Outcome::Ok)
    }

    async fn add(&mut self, key: &Scalar, value: &Scalar) -> Result<Answer, Failure> {
        // Without a queue, nothing was published.
        let refused = |failure: Failure| Failure::Refused(failure.reason());
        let queue = self.queue(key).await.map_err(refused)?;
        queue.publish(&mut self.connection, value).await?;
        Ok(Answer::Done)
    }

    async fn members(&mut self, key: &Scalar) -> Result<Answer, Failure> {
        let queue = self.queue(key).await?;
        let values = queue.values(&mut self.connection).await?;
        Ok(Answer::Values(values))
    }

    /// The queue of a set. Declares it before, as programs do when they start.
    async fn queue(&mut self, key: &Scalar) -> Result<RabbitQueue, Failure> {
        let queue = RabbitQueue::of(key)?;
        if !self.known.contains(&queue) {
            queue.declare(&mut self.connection, self.kind).await?;
            self.known.insert(queue.clone());
        }
        Ok(queue)
    }
}

impl Client for RabbitClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(self.perform(operation))
    }

    fn is_usable(&mut self) -> bool {
        !self.is_lost && self.connection.is_quiet()
    }
}

/// The channel for publishing, on which the server confirms messages.
const WRITING: u16 = 1;
/// The channel for reading, which is open only meanwhile.
const READING: u16 = 2;
/// How many messages a reader gets without acknowledging any: the maximum.
const AT_ONCE: u16 = u16::MAX;
/// How often a message may be delivered, which newer servers limit to 20.
const DELIVERIES_MAX: u32 = 1_000_000_000;
/// The longest name of a queue, in bytes.
const NAME_MAX: usize = 255;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RabbitQueue(String);

/// A message in a queue: an element of the set, or the mark of a reader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
enum QueueMessage {
    Mark {
        /// The reader, by a unique name that the server gave it.
        reader: String,
        /// Whether the reader has everything that precedes this mark.
        last: bool,
    },
    // After `Mark`, since any JSON value is a scalar.
    Element(Scalar),
}

/// Opens the channel for publishing, on which the server confirms messages.
pub(super) async fn prepare(connection: &mut AmqpConnection) -> Result<(), Failure> {
    let name = MethodArguments::default().name("");
    connection
        .ask(WRITING, AmqpMethod::CHANNEL_OPEN, &name)
        .await?;
    let answered = MethodArguments::default().byte(0);
    connection
        .ask(WRITING, AmqpMethod::SELECT, &answered)
        .await?;
    Ok(())
}

impl RabbitQueue {
    /// The queue of a set. Fails if the name would be too long.
    pub(super) fn of(key: &Scalar) -> Result<Self, Failure> {
        let name = format!("set {}", String::from_utf8_lossy(&stored(key)));
        if name.len() > NAME_MAX {
            let text = format!("names of queues have at most {NAME_MAX} bytes: {name}");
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
        let asked = MethodArguments::default()
            .short(0)
            .name(&self.0)
            .byte(DURABLE);
        connection
            .ask(WRITING, AmqpMethod::DECLARE, &asked.table(&fields))
            .await?;
        Ok(())
    }

    /// Publishes a value, and waits until the server confirms it.
    pub(super) async fn publish(
        &self,
        connection: &mut AmqpConnection,
        value: &Scalar,
    ) -> Result<(), Failure> {
        let message = connection::publish(WRITING, &self.0, &stored(value));
        connection.send(&message).await?;
        let said = connection.next().await?;
        match (said.channel, said.method) {
            // No other message waits for a confirmation.
            (WRITING, AmqpMethod::ACK) => Ok(()),
            (WRITING, AmqpMethod::RETURN) => {
                connection.hear(WRITING, AmqpMethod::ACK).await?;
                let text = "there is no such queue any more: the message came back";
                Err(Failure::Refused(Reason::new("unroutable", text)))
            }
            _ => Err(bad_answer(&said)),
        }
    }

    pub(super) async fn values(
        &self,
        connection: &mut AmqpConnection,
    ) -> Result<Vec<Scalar>, Failure> {
        let reader = self.wait_in_line(connection).await?;
        let mark = |last| {
            let reader = reader.clone();
            QueueMessage::Mark { reader, last }
        };
        self.leave(connection, &mark(false)).await?;
        let (mut elements, mut is_our_turn) = (BTreeSet::new(), false);
        loop {
            let (place, held) = delivered(connection).await?;
            if !is_our_turn {
                // Messages are only delivered to the reader whose turn it is.
                is_our_turn = true;
                self.leave(connection, &mark(true)).await?;
            }
            match held {
                // A message whose delivery was in doubt when a node failed can be delivered twice.
                QueueMessage::Element(value) => drop(elements.insert(value)),
                held if held == mark(true) || held == mark(false) => {
                    let only_this = MethodArguments::default().longlong(place).byte(0);
                    connection
                        .tell(READING, AmqpMethod::ACK, &only_this)
                        .await?;
                    if held == mark(true) {
                        break;
                    }
                }
                QueueMessage::Mark { .. } => {}
            }
        }
        give_back(connection).await?;
        Ok(elements.into_iter().collect())
    }

    /// Begins to consume when no other client does. Returns this reader's name.
    async fn wait_in_line(&self, connection: &mut AmqpConnection) -> Result<String, Failure> {
        let name = MethodArguments::default().name("");
        connection
            .ask(READING, AmqpMethod::CHANNEL_OPEN, &name)
            .await?;
        let amount = MethodArguments::default().long(0).short(AT_ONCE).byte(0);
        connection.ask(READING, AmqpMethod::QOS, &amount).await?;
        let asked = MethodArguments::default().short(0).name(&self.0).name("");
        let asked = asked.byte(0).table(&[]);
        let mut answer = connection.ask(READING, AmqpMethod::CONSUME, &asked).await?;
        let name = answer.arguments.take_name();
        name.filter(|name| !name.is_empty())
            .ok_or_else(|| bad_answer(&answer))
    }

    /// Publishes a mark, behind all messages in the queue.
    async fn leave(
        &self,
        connection: &mut AmqpConnection,
        mark: &QueueMessage,
    ) -> Result<(), Failure> {
        let message = connection::publish(READING, &self.0, &stored(mark));
        connection.send(&message).await
    }
}

/// The next message that is delivered, with its delivery number.
async fn delivered(connection: &mut AmqpConnection) -> Result<(u64, QueueMessage), Failure> {
    let said = connection.hear(READING, AmqpMethod::DELIVER).await?;
    read(&said).ok_or_else(|| bad_answer(&said))
}

fn read(said: &AmqpMessage) -> Option<(u64, QueueMessage)> {
    let mut arguments = said.arguments.clone();
    arguments.take_name()?;
    let place = arguments.take_longlong()?;
    Some((place, serde_json::from_slice(&said.content).ok()?))
}

/// Closes the channel for reading, which returns all messages to the queue.
async fn give_back(connection: &mut AmqpConnection) -> Result<(), Failure> {
    let reason = MethodArguments::default().short(200).name("");
    let reason = reason.short(0).short(0);
    let closed = connection.tell(READING, AmqpMethod::CHANNEL_CLOSE, &reason);
    closed.await?;
    loop {
        let said = connection.next().await?;
        match (said.channel, said.method) {
            (READING, AmqpMethod::CHANNEL_CLOSE_OK) => return Ok(()),
            // It was sent before the channel was closed.
            (READING, AmqpMethod::DELIVER) => {}
            _ => return Err(bad_answer(&said)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_have_queues_of_their_own() {
        let keys: [Scalar; 4] = [1.into(), "1".into(), "".into(), "ü ".into()];
        let queues: Result<BTreeSet<_>, _> = keys.iter().map(RabbitQueue::of).collect();
        assert_eq!(queues.unwrap().len(), keys.len());
        let long: Scalar = "x".repeat(NAME_MAX).as_str().into();
        assert!(matches!(RabbitQueue::of(&long), Err(Failure::Refused(_))));
    }

    #[test]
    fn no_element_is_taken_for_a_mark() {
        let mark = QueueMessage::Mark {
            reader: "amq.ctag-1".into(),
            last: true,
        };
        let text = String::from_utf8(stored(&mark)).unwrap();
        let element = QueueMessage::Element(text.as_str().into());
        for held in [mark, element, QueueMessage::Element(5.into())] {
            let read: QueueMessage = serde_json::from_slice(&stored(&held)).unwrap();
            assert_eq!(read, held);
        }
    }
}
