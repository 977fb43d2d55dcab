//! Logical clocks on every message between nodes, for a message journal.
//!
//! A stamping node treats each message that it sends or receives as an event, and keeps a Lamport
//! clock and a vector clock over these events (Lamport 1978; Fidge and Mattern 1988). Each message
//! to a peer carries its number and both clocks in the body's field `clocks`. The receiver removes
//! this stamp before its machine sees the message.
//!
//! Each event is appended to a file before the message leaves, or before the machine sees it. So
//! the files of all nodes contain every event of every node in order, and the clocks continue after
//! a restart. The file is not synced, since a process that dies loses nothing that it has written
//! to the kernel.

use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, Read as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tribunal_results::NodeId;

use crate::node::wire::MessageBody;

/// The name of the body field that holds the stamp.
pub const FIELD: &str = "clocks";
/// The name of the event file in a node's data directory.
const FILE_NAME: &str = "clocks";
/// An event is stored as 8-byte words: the message number and the Lamport clock (the header), then
/// the vector clock.
const HEADER_WORDS: usize = 2;
const WORD_BYTES: usize = size_of::<u64>();

/// The clocks that a message between nodes carries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageStamp {
    /// The message's number, unique among all messages of all nodes.
    pub message: u64,
    /// The sender's Lamport clock after sending it.
    pub lamport: u64,
    /// The sender's vector clock after sending it, in node order.
    pub vector: Vec<u64>,
}

/// An event of a node: it sent or received a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StampedEvent {
    /// The message's number and the node's clocks after the event.
    pub stamp: MessageStamp,
    /// True if the node sent the message, false if it received it.
    pub sent: bool,
    /// The event's position among the events of its node, starting at 1.
    pub step: u64,
}

/// Reads a node's send and receive events from its data directory, in order. If the last event was
/// only partly written because the node was killed, it is skipped.
///
/// # Errors
/// The file exists, but cannot be opened.
pub fn read_events(
    data_dir: &Path,
    node_count: usize,
    node_index: usize,
) -> io::Result<impl Iterator<Item = StampedEvent> + use<>> {
    let file = match File::open(data_dir.join(FILE_NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        opened => Some(BufReader::new(opened?)),
    };
    let mut bytes = vec![0; (HEADER_WORDS + node_count) * WORD_BYTES];
    let events = file.into_iter().flat_map(move |mut file| {
        let mut bytes = std::mem::take(&mut bytes);
        std::iter::from_fn(move || {
            file.read_exact(&mut bytes).ok()?;
            Some(decode_event(&bytes, node_count, node_index))
        })
    });
    Ok(events)
}

fn decode_event(bytes: &[u8], node_count: usize, node_index: usize) -> StampedEvent {
    let (words, _) = bytes.as_chunks::<WORD_BYTES>();
    let mut numbers = words.iter().map(|word| u64::from_le_bytes(*word));
    let message = numbers.next().unwrap_or_default();
    let lamport = numbers.next().unwrap_or_default();
    let mut vector: Vec<u64> = numbers.collect();
    vector.resize(node_count, 0);
    StampedEvent {
        step: vector.get(node_index).copied().unwrap_or_default(),
        sent: message % node_count.max(1) as u64 == node_index as u64,
        stamp: MessageStamp {
            message,
            lamport,
            vector,
        },
    }
}

#[derive(Debug)]
pub(super) struct Stamper {
    file: File,
    own: usize,
    lamport: u64,
    /// The vector clock. The entry at index `own` counts this node's send and receive events.
    vector: Vec<u64>,
}

impl Stamper {
    /// Opens the event file of node `id`, and resumes the clocks from its last event.
    pub(super) fn open(id: &NodeId, nodes: &[NodeId], data: &Path) -> io::Result<Self> {
        let file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .open(data.join(FILE_NAME))?;
        let (node_index, count) = (
            nodes.iter().position(|node| node == id).unwrap_or(0),
            nodes.len().max(1),
        );
        let event_size = ((HEADER_WORDS + count) * WORD_BYTES) as u64;
        // If the node was killed, its last event may be only partly written. Truncate that event,
        // so that new events start at a multiple of the event size.
        let valid_length = file.metadata()?.len() / event_size * event_size;
        file.set_len(valid_length)?;
        let (mut lamport, mut vector) = (0, vec![0; count]);
        if let Some(last) = valid_length.checked_sub(event_size) {
            let mut bytes = vec![0; event_size as usize];
            file.read_exact_at(&mut bytes, last)?;
            MessageStamp {
                lamport,
                vector,
                ..
            } = decode_event(&bytes, count, node_index).stamp;
        }
        Ok(Self {
            file,
            own: node_index,
            lamport,
            vector,
        })
    }

    /// Advances the clocks and appends the event to the file. `message` is the number of a received
    /// message, or `None` for a send. Returns the message's number, newly assigned for a send.
    fn record_event(&mut self, message: Option<u64>) -> io::Result<u64> {
        self.lamport += 1;
        self.vector[self.own] += 1;
        // A sent message gets the number `event count * cluster size + node index`. That number is
        // unique across nodes, and modulo the cluster size it gives the sender's index.
        let next = || self.vector[self.own] * self.vector.len() as u64 + self.own as u64;
        let message = message.unwrap_or_else(next);
        let numbers = [message, self.lamport];
        let numbers = numbers.iter().chain(&self.vector);
        let bytes: Vec<u8> = numbers.flat_map(|number| number.to_le_bytes()).collect();
        self.file.write_all(&bytes)?;
        Ok(message)
    }

    /// Adds a stamp to a message to a peer. After an error, the clocks must not be used any more.
    pub(super) fn stamp_outgoing(&mut self, body: MessageBody) -> io::Result<MessageBody> {
        let stamp = MessageStamp {
            message: self.record_event(None)?,
            lamport: self.lamport,
            vector: self.vector.clone(),
        };
        Ok(body.with(FIELD, json!(stamp)))
    }

    /// Removes the stamp from a received message and merges it into this node's clocks. An
    /// implausible stamp, such as one with huge clock values, is ignored. After an error, the
    /// clocks must not be used any more.
    pub(super) fn merge_incoming_stamp(&mut self, body: &mut MessageBody) -> io::Result<()> {
        let Some(stamp) = body.remove(FIELD) else {
            return Ok(());
        };
        let Ok(stamp) = serde_json::from_value::<MessageStamp>(stamp) else {
            return Ok(());
        };
        let sender = (stamp.message % self.vector.len() as u64) as usize;
        let clocks = stamp.vector.iter().chain([&stamp.lamport, &stamp.message]);
        // Ignore huge clock values, so that a faulty peer cannot make this node's clocks overflow.
        let is_plausible = clocks.copied().all(|clock| clock <= u64::MAX / 2);
        if stamp.vector.len() != self.vector.len() || sender == self.own || !is_plausible {
            return Ok(());
        }
        // The receive rule of both clocks: take the maximum, then count the receipt as an event.
        self.lamport = self.lamport.max(stamp.lamport);
        for (index, remote) in stamp.vector.into_iter().enumerate() {
            if index != self.own {
                self.vector[index] = self.vector[index].max(remote);
            }
        }
        self.record_event(Some(stamp.message)).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamper(id: &str, data: &Path) -> Stamper {
        let directory = data.join(id);
        std::fs::create_dir_all(&directory).unwrap();
        Stamper::open(&id.into(), &["n1".into(), "n2".into()], &directory).unwrap()
    }

    fn pair() -> (tempfile::TempDir, Stamper, Stamper) {
        let data = tempfile::tempdir().unwrap();
        let (a, b) = (stamper("n1", data.path()), stamper("n2", data.path()));
        (data, a, b)
    }

    fn stamped_body(stamper: &mut Stamper) -> MessageBody {
        stamper.stamp_outgoing(MessageBody::new("x")).unwrap()
    }

    fn stamp_of(body: &MessageBody) -> MessageStamp {
        body.field(FIELD).unwrap()
    }

    fn events_of(data: &Path, node_index: usize) -> Vec<StampedEvent> {
        let id = ["n1", "n2"][node_index];
        read_events(&data.join(id), 2, node_index)
            .unwrap()
            .collect()
    }

    #[test]
    fn a_receipt_is_logged_and_ordered_before_later_sends() {
        let (data, mut a, mut b) = pair();
        let mut first = stamped_body(&mut a);
        let stamp = stamp_of(&first);
        b.merge_incoming_stamp(&mut first).unwrap();
        assert_eq!(first, MessageBody::new("x"), "the machine sees no stamp");
        let answer = stamp_of(&stamped_body(&mut b));
        let [received, sent] = &events_of(data.path(), 1)[..] else {
            panic!("two events");
        };
        assert_eq!(received.stamp.message, stamp.message);
        assert_eq!((received.sent, received.step), (false, 1));
        assert_eq!((sent.sent, sent.step), (true, 2));
        assert_eq!(sent.stamp, answer);
        assert!(stamp.lamport < received.stamp.lamport && received.stamp.lamport < answer.lamport);
        assert_eq!(
            (&*stamp.vector, &*answer.vector),
            (&[1, 0][..], &[1, 2][..])
        );
        let none = tempfile::tempdir().unwrap();
        assert_eq!(read_events(none.path(), 2, 0).unwrap().count(), 0);
    }

    #[test]
    fn numbers_stay_unique_and_clocks_monotonic_across_a_restart() {
        let (data, mut a, mut b) = pair();
        // Received clocks count, too.
        b.lamport = 1_000_000;
        a.merge_incoming_stamp(&mut stamped_body(&mut b)).unwrap();
        let before = stamp_of(&stamped_body(&mut a));
        drop(a);
        // The node was killed while it wrote.
        let path = data.path().join("n1").join(FILE_NAME);
        let mut file = OpenOptions::new().append(true).open(path).unwrap();
        file.write_all(&[7; 5]).unwrap();
        let mut restarted = stamper("n1", data.path());
        let (after, other) = (
            stamp_of(&stamped_body(&mut restarted)),
            stamp_of(&stamped_body(&mut b)),
        );
        assert!(before.message < after.message && other.message != after.message);
        assert!(before.lamport < after.lamport);
        assert!(before.vector[0] < after.vector[0]);
        assert_eq!(before.vector[1], after.vector[1]);
        let steps: Vec<u64> = events_of(data.path(), 0)
            .iter()
            .map(|event| event.step)
            .collect();
        assert_eq!(steps, [1, 2, 3]);
    }

    #[test]
    fn an_invalid_stamp_is_removed_and_ignored() {
        let (data, mut a, _) = pair();
        let huge = json!({"message": 1, "lamport": u64::MAX, "vector": [0, 0]});
        let short = json!({"message": 1, "lamport": 1, "vector": [0]});
        let own = json!({"message": 2, "lamport": 1, "vector": [0, 0]});
        for invalid in [json!("soon"), huge, short, own] {
            let mut body = MessageBody::new("x").with(FIELD, invalid);
            a.merge_incoming_stamp(&mut body).unwrap();
            assert_eq!(body, MessageBody::new("x"));
        }
        assert_eq!(events_of(data.path(), 0), []);
        assert_eq!(stamp_of(&stamped_body(&mut a)).lamport, 1);
    }
}
