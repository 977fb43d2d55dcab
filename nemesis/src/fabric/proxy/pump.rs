//! Forwards the bytes of one connection in one direction.
//!
//! Without a rule, a chunk is written as soon as it is read. Chunks that cannot be written yet
//! (because of a delay, a partition, a bandwidth limit or a slow receiver) wait in a bounded queue.
//! FIN and RST are queued too, so that rules apply to them as they do to bytes. While a per-message
//! rule or a tap is active, each whole message is one chunk.
//!
//! Bulk data takes a fast path: once a read fills the whole buffer, the kernel splices bytes from
//! socket to socket through a pipe, until the rule changes. Any bytes that remain in the pipe then
//! become the first chunk of the queue.

use std::io::ErrorKind;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::watch;
use tokio::time::Instant;

use super::ConnectionReset;
use super::gate::NodeGates;
use super::queue::{ChunkContent, ChunkQueue, DelayedChunk, LineFramer, StreamPiece};
use crate::fabric::decision::Closing;

use super::splice::{SpliceOutcome, SplicePipe};
use crate::fabric::links::answers::AnswerDetector;
use crate::fabric::links::link::{Link, add_count};
use crate::fabric::links::reply_wait::ReplyWait;
use crate::fabric::links::rule::{Bandwidth, LinkRule};
use crate::fabric::links::tap::LinkTap;
use crate::fabric::links::timer::Alarm;
use crate::fabric::requests::{Conversation, Speaker};
use crate::lock_mutex;

/// Maximum size of one read, in bytes.
pub(crate) const CHUNK_BYTES: usize = 64 * 1024;

/// Reading stops at this queue size, so that the sender sees backpressure.
const QUEUE_BYTES_MAX: usize = 1024 * 1024;

/// What the two pumps of a connection share.
#[derive(Debug)]
pub(crate) struct SharedConnection {
    pub(super) conversation: Mutex<Conversation>,
    /// Set if a fault has ended the connection.
    pub(super) closed_with: OnceLock<Closing>,
    pub(super) answers: Mutex<AnswerDetector>,
    pub(super) wait: Mutex<ReplyWait>,
    /// The links to and from the node that has accepted the connection.
    pub(super) requests: Arc<Link>,
    pub(super) replies: Arc<Link>,
}

impl SharedConnection {
    /// The conversation must have heard these bytes of the client.
    fn record_request(&self, bytes: &[u8]) {
        let name = || lock_mutex(&self.conversation).name_pending_request();
        lock_mutex(&self.wait).record_request(&self.requests, &self.replies, bytes, name);
    }

    fn record_read(&self, speaker: Speaker, length: usize, reader: &ReadHalf<'_>) {
        let (mut answers, node) = (lock_mutex(&self.answers), &self.replies.sender);
        match speaker {
            Speaker::Client => answers.record_request(node),
            Speaker::Server => answers.record_reply(node, length, || {
                let (theirs, ours) = (
                    reader.peer_addr().ok()?.port(),
                    reader.local_addr().ok()?.port(),
                );
                // Bytes move from the first queue to the second, so this order misses none.
                let unacknowledged = node.read_queues(theirs, ours)?.unacknowledged;
                Some(unacknowledged + node.read_queues(ours, theirs)?.unread)
            }),
        }
    }
}

/// Carries bytes from one socket to another under the rule of their link.
#[derive(Debug)]
pub(crate) struct Pump<'a> {
    reader: ReadHalf<'a>,
    writer: WriteHalf<'a>,
    link: Arc<Link>,
    rule: watch::Receiver<LinkRule>,
    /// The rule of the opposite direction. It governs an RST that the receiver sends back.
    reverse: watch::Receiver<LinkRule>,
    queue: ChunkQueue,
    /// Whether the reader may still yield bytes.
    is_open: bool,
    /// Whether bytes may be spliced in the kernel, because no tap or message rule needs to see them.
    may_splice: bool,
    /// Whether the last read filled the whole buffer, which indicates bulk data.
    is_bulk: bool,
    tapped: Option<LinkTap>,
    /// Splits the stream into lines, if the link carries a line protocol.
    framer: Option<LineFramer>,
    alarm: Alarm,
    shared: &'a SharedConnection,
    /// The end whose bytes this pump carries.
    speaker: Speaker,
    sender_gates: Option<&'a NodeGates>,
}

impl<'a> Pump<'a> {
    pub(crate) fn new(
        reader: ReadHalf<'a>,
        writer: WriteHalf<'a>,
        link: &Arc<Link>,
        reverse: &Link,
        (shared, speaker): (&'a SharedConnection, Speaker),
    ) -> Self {
        let has_lines = link.setup.is_framed || link.setup.tapped.is_some();
        Self {
            reader,
            writer,
            rule: link.subscribe_to_rule(),
            reverse: reverse.subscribe_to_rule(),
            link: Arc::clone(link),
            queue: ChunkQueue::default(),
            is_open: true,
            may_splice: !has_lines,
            is_bulk: false,
            tapped: link.setup.tapped.clone(),
            framer: has_lines.then(LineFramer::default),
            alarm: Alarm::new(&link.setup.timer),
            shared,
            speaker,
            sender_gates: None,
        }
    }

    /// Probes the sending node before its close is forwarded. If it has exited, a client that
    /// reconnects at once is then refused.
    pub(super) fn probing_on_close(mut self, gates: &'a NodeGates) -> Self {
        self.sender_gates = Some(gates);
        self
    }

    /// Forwards `buffered` and then the stream, until the sender's FIN or RST is delivered.
    pub(crate) async fn forward_until_eof(
        mut self,
        buffered: Vec<u8>,
    ) -> Result<(), ConnectionReset> {
        if !buffered.is_empty() {
            let rule = *self.rule.borrow();
            self.enqueue_input(&rule, &buffered);
        }
        let mut buffer = vec![0; CHUNK_BYTES];
        let mut was_cut = false;
        loop {
            let rule = *self.rule.borrow_and_update();
            // When a partition begins, it also holds back the bytes that are already queued.
            if rule.cut && !was_cut {
                add_count(&self.link.tally.bytes_held, self.queue.unsent_bytes());
            }
            was_cut = rule.cut;
            // Splicing bypasses the queue, so the queue must be empty to keep bytes in order.
            if self.is_open && self.is_bulk && rule.is_transparent() && self.queue.is_empty() {
                self.splice_bytes().await?;
                continue;
            }
            let wait = self.next_delivery(&rule);
            match (wait, self.queue.head().map(|head| &head.content)) {
                (NextDelivery::Ready, Some(ChunkContent::Reset)) => return Err(ConnectionReset),
                (NextDelivery::Ready, Some(ChunkContent::Fin)) => {
                    return self.writer.shutdown().await.map_err(|_| ConnectionReset);
                }
                _ => {}
            }
            let next = self
                .queue
                .head()
                .map(DelayedChunk::writable_bytes)
                .unwrap_or_default();
            let (read_bytes_max, queue_bytes_max) = buffer_limits(rule.bandwidth.as_ref());
            // Biased: a rule change must take effect before the next write, and writing before
            // reading keeps the queue short.
            tokio::select! {
                biased;
                changed = self.rule.changed() => changed.map_err(|_| ConnectionReset)?,
                sent = self.writer.write(next), if wait == NextDelivery::Ready => match sent {
                    Ok(n) if n > 0 => self.record_sent(n),
                    _ => return self.reset_after_partition().await,
                },
                () = self.alarm.wait_until(wait.deadline()) => {}
                result = self.reader.read(buffer.get_mut(..read_bytes_max).unwrap_or_default()),
                    if self.is_open && self.queue.memory_cost() < queue_bytes_max =>
                {
                    if let Ok(length @ 1..) = result {
                        self.shared.record_read(self.speaker, length, &self.reader);
                    }
                    // A full buffer suggests bulk data, for which splicing pays off.
                    self.is_bulk = self.may_splice
                        && matches!(result, Ok(CHUNK_BYTES))
                        && !lock_mutex(&self.shared.conversation).is_observed();
                    self.forward_read_result(result, &buffer).await?;
                }
            }
        }
    }

    fn next_delivery(&self, rule: &LinkRule) -> NextDelivery {
        match self.queue.head() {
            None => NextDelivery::Forever,
            Some(_) if rule.cut => NextDelivery::Forever,
            // Ignore the chunk's due time if the current rule no longer delays anything, so that
            // healing flushes the queue.
            Some(DelayedChunk { due: Some(due), .. })
                if rule.may_delay() && *due > Instant::now() =>
            {
                NextDelivery::Until(*due)
            }
            Some(_) => NextDelivery::Ready,
        }
    }

    /// Forwards the result of a read: directly if possible, otherwise through the queue.
    async fn forward_read_result(
        &mut self,
        result: std::io::Result<usize>,
        buffer: &[u8],
    ) -> Result<(), ConnectionReset> {
        // Reload the rule, which may have changed during the read.
        let mut rule = *self.rule.borrow();
        let bytes = match result {
            Ok(0) => return self.enqueue_close(&rule, ChunkContent::Fin),
            Err(_) => return self.enqueue_close(&rule, ChunkContent::Reset),
            Ok(n) => buffer.get(..n).unwrap_or_default(),
        };
        // A fault may end the connection, so earlier bytes must have been delivered.
        let may_hold = self.queue.is_empty();
        let held = lock_mutex(&self.shared.conversation).hear(self.speaker, bytes, may_hold);
        if self.speaker == Speaker::Client {
            self.shared.record_request(bytes);
        }
        if let Some(decision) = held {
            if let Ok(replacement) = decision.await {
                self.shared.closed_with.get_or_init(|| replacement);
                return Err(ConnectionReset);
            }
            lock_mutex(&self.shared.conversation).resume(self.speaker);
            rule = *self.rule.borrow();
        }
        // A direct write would overtake queued bytes, and hide them from rules and taps.
        if !rule.is_transparent() || !self.queue.is_empty() || self.tapped.is_some() {
            self.enqueue_input(&rule, bytes);
            return Ok(());
        }
        // If a message rule was just cleared, an incomplete message may still be buffered. It must
        // be sent before the new bytes.
        self.flush_partial_line(&rule);
        if !self.queue.is_empty() {
            self.enqueue_unframed(&rule, bytes.to_vec());
            return Ok(());
        }
        self.track_unframed(bytes);
        // Fast path: write without waiting, and queue whatever the socket does not accept.
        let written = match self.writer.try_write(bytes) {
            Ok(n) => n,
            Err(e) if e.kind() == ErrorKind::WouldBlock => 0,
            Err(_) => return self.reset_after_partition().await,
        };
        self.record_delivery(written);
        self.enqueue_undelayed(bytes.get(written..).unwrap_or_default().to_vec());
        Ok(())
    }

    /// Queues bytes that no rule affects.
    fn enqueue_undelayed(&mut self, bytes: Vec<u8>) {
        if !bytes.is_empty() {
            self.queue
                .push(DelayedChunk::new(ChunkContent::Bytes(bytes)));
        }
    }

    /// Moves bytes inside the kernel until the rule changes or the stream ends.
    async fn splice_bytes(&mut self) -> Result<(), ConnectionReset> {
        self.is_bulk = false;
        let Some(mut pipe) = SplicePipe::open() else {
            return Ok(());
        };
        let ended = loop {
            tokio::select! {
                biased;
                changed = self.rule.changed() => {
                    changed.map_err(|_| ConnectionReset)?;
                    break None;
                }
                outcome = pipe.fill_or_drain(self.reader.as_ref(), self.writer.as_ref()) => match outcome {
                    SpliceOutcome::Filled => {}
                    SpliceOutcome::Drained(n) => self.record_delivery(n),
                    SpliceOutcome::Eof => break Some(ChunkContent::Fin),
                    SpliceOutcome::Reset => break Some(ChunkContent::Reset),
                    SpliceOutcome::ReceiverGone => return self.reset_after_partition().await,
                    SpliceOutcome::Impossible => {
                        self.may_splice = false;
                        break None;
                    }
                },
            }
        };
        // Bytes that remain in the pipe precede all later input, so queue them first.
        self.enqueue_undelayed(pipe.into_buffered_bytes().map_err(|_| ConnectionReset)?);
        let rule = *self.rule.borrow();
        ended.map_or(Ok(()), |content| self.enqueue_close(&rule, content))
    }

    fn enqueue_close(
        &mut self,
        rule: &LinkRule,
        content: ChunkContent,
    ) -> Result<(), ConnectionReset> {
        self.is_open = false;
        match self.speaker {
            Speaker::Client => lock_mutex(&self.shared.wait).record_close(&self.link),
            Speaker::Server => lock_mutex(&self.shared.wait).cancel(),
        }
        if let Some(gates) = self.sender_gates {
            gates.probe();
        }
        self.flush_partial_line(rule);
        // The FIN or RST goes to the back of the queue, so it never overtakes data.
        let mut chunk = DelayedChunk::new(content);
        chunk.due = self.due_time(rule, 0, chunk.queued_at);
        if let Some(late) = rule.slow_close {
            add_count(&self.link.tally.slowly_closed, 1);
            chunk.due = Some(chunk.due.unwrap_or(chunk.queued_at) + late);
        }
        self.queue.push(chunk);
        Ok(())
    }

    /// Queues bytes that were read. Splits them into messages if the rule or a tap needs whole lines.
    fn enqueue_input(&mut self, rule: &LinkRule, bytes: &[u8]) {
        let is_split = self.tapped.is_some() || !rule.messages.is_none();
        if !is_split || self.framer.is_none() {
            self.flush_partial_line(rule);
            self.enqueue_unframed(rule, bytes.to_vec());
            return;
        }
        let pieces = self.framer.as_mut().map(|framer| framer.split_lines(bytes));
        for piece in pieces.unwrap_or_default() {
            match piece {
                StreamPiece::Bytes(bytes) => self.enqueue_chunk(rule, ChunkContent::Bytes(bytes)),
                StreamPiece::Line(line) => self.enqueue_message(rule, line),
            }
        }
    }

    /// Queues the buffered start of an incomplete line as plain bytes.
    fn flush_partial_line(&mut self, rule: &LinkRule) {
        let rest = self
            .framer
            .as_mut()
            .map(LineFramer::take_partial_line)
            .unwrap_or_default();
        if !rest.is_empty() {
            self.enqueue_unframed(rule, rest);
        }
    }

    fn enqueue_unframed(&mut self, rule: &LinkRule, bytes: Vec<u8>) {
        self.track_unframed(&bytes);
        self.enqueue_chunk(rule, ChunkContent::Bytes(bytes));
    }

    fn track_unframed(&mut self, bytes: &[u8]) {
        if let Some(framer) = &mut self.framer {
            framer.track_unframed(bytes);
        }
    }

    /// Draws the faults for a message, and queues the resulting copies (zero, one or two).
    fn enqueue_message(&mut self, rule: &LinkRule, mut line: Vec<u8>) {
        let tapped = self.tapped.as_ref();
        let number = tapped.and_then(|observer| observer.report_sent(line.trim_ascii_end()));
        let faults = self.link.draw_message_faults(rule, &line);
        self.link.record_message_faults(&faults, number);
        if faults.is_dropped {
            return;
        }
        if let Some((changed, _)) = faults.corruption {
            line = changed;
        }
        let copy = faults.again.map(|after| (line.clone(), after));
        self.enqueue_with_extra_delay(rule, ChunkContent::Message(line, number), faults.held);
        if let Some((line, after)) = copy {
            // The duplicate has no message id, so the tap sees only one delivery.
            self.enqueue_with_extra_delay(rule, ChunkContent::Message(line, None), Some(after));
        }
    }

    /// Queues a message. If `extra_delay` is set, the message waits that much longer, and later
    /// messages may overtake it.
    fn enqueue_with_extra_delay(
        &mut self,
        rule: &LinkRule,
        content: ChunkContent,
        extra_delay: Option<Duration>,
    ) {
        let mut chunk = self.make_delayed_chunk(rule, content);
        if let Some(time) = extra_delay {
            chunk.due = Some(chunk.due.unwrap_or(chunk.queued_at) + time);
            chunk.is_held = true;
        }
        let overtaken = self.queue.insert_overtaking(chunk);
        add_count(&self.link.tally.overtook, usize::from(overtaken > 0));
    }

    fn enqueue_chunk(&mut self, rule: &LinkRule, content: ChunkContent) {
        let chunk = self.make_delayed_chunk(rule, content);
        self.queue.push(chunk);
    }

    fn make_delayed_chunk(&self, rule: &LinkRule, content: ChunkContent) -> DelayedChunk {
        let mut chunk = DelayedChunk::new(content);
        let bytes = chunk.len();
        if rule.cut {
            add_count(&self.link.tally.bytes_held, bytes);
        }
        chunk.due = self.due_time(rule, bytes, chunk.queued_at);
        // A stall splits the chunk in the middle, which takes at least two bytes.
        if let Some(stall) = rule.stall.filter(|_| bytes > 1)
            && self.link.sample_bool(stall.probability)
        {
            chunk.stall = Some((bytes / 2, stall.time));
        }
        chunk
    }

    /// Returns the time at which `byte_count` bytes that arrive `now` may be delivered, or `None`
    /// if they may be delivered immediately.
    fn due_time(&self, rule: &LinkRule, byte_count: usize, now: Instant) -> Option<Instant> {
        let tally = &self.link.tally;
        let bandwidth = rule.bandwidth.filter(|_| byte_count > 0);
        let paced = bandwidth
            .and_then(|bandwidth| self.link.reserve_bandwidth(&bandwidth, byte_count, now));
        if paced.is_some() {
            add_count(&tally.bytes_throttled, byte_count);
        }
        if rule.delay.is_zero() {
            return paced;
        }
        add_count(&tally.bytes_delayed, byte_count);
        // Latency starts once the bytes have passed the bandwidth limit, as on a real link.
        Some(paced.unwrap_or(now) + self.link.draw_delay(&rule.delay))
    }

    fn record_delivery(&self, byte_count: usize) {
        self.link.record_delivery(byte_count);
        lock_mutex(&self.link.waits).record_arrival();
        if self.speaker == Speaker::Server {
            lock_mutex(&self.shared.wait).record_reply();
        }
    }

    /// Records that `n` bytes of the first chunk were delivered.
    fn record_sent(&mut self, n: usize) {
        self.record_delivery(n);
        let (delivered, has_stalled) = self.queue.record_sent(n);
        add_count(&self.link.tally.stalls, usize::from(has_stalled));
        let Some(chunk) = delivered else { return };
        if chunk.due.is_some() {
            add_count(&self.link.tally.late, 1);
            let late = chunk.queued_at.elapsed().as_micros();
            add_count(&self.link.tally.late_us, late as usize);
        }
        if let (ChunkContent::Message(_, Some(number)), Some(observer)) =
            (chunk.content, &self.tapped)
        {
            observer.tap.delivered(number);
        }
    }

    /// Resets the connection after the receiver has disconnected. The RST travels in the reverse
    /// direction, so this first waits until no partition blocks that direction.
    async fn reset_after_partition(&mut self) -> Result<(), ConnectionReset> {
        // An error means that the fabric was dropped. The connection is reset in that case too.
        let _ = self.reverse.wait_for(|rule| !rule.cut).await;
        Err(ConnectionReset)
    }
}

/// Reports queued messages as lost.
impl Drop for Pump<'_> {
    fn drop(&mut self) {
        let Some(observer) = &self.tapped else { return };
        let rule = *self.rule.borrow();
        let reason = if rule.cut {
            "its connection closed while the link was cut"
        } else if rule.reset.is_some() {
            "its connection was reset"
        } else {
            "its connection closed"
        };
        for number in self.queue.message_numbers() {
            observer.tap.lost(number, reason);
        }
    }
}

/// Returns the maximum size of one read and the maximum size of the queue, in bytes.
fn buffer_limits(bandwidth: Option<&Bandwidth>) -> (usize, usize) {
    match bandwidth {
        None => (CHUNK_BYTES, QUEUE_BYTES_MAX),
        Some(limited) => (
            limited.read_bytes_max().min(CHUNK_BYTES),
            limited.queue_bytes_max().min(QUEUE_BYTES_MAX),
        ),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NextDelivery {
    Ready,
    Until(Instant),
    Forever,
}

impl NextDelivery {
    /// The deadline for which a timer is needed, if any.
    const fn deadline(self) -> Option<Instant> {
        match self {
            Self::Until(due) => Some(due),
            Self::Ready | Self::Forever => None,
        }
    }
}
