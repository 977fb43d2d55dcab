//! Queues the undelivered bytes of one direction of a connection, and splits the bytes into
//! newline-delimited messages for per-message rules.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use tribunal_targets::node::wire::LINE_BYTES_MAX;

/// The number of bytes that each queued chunk counts for in addition to its length. This bounds the
/// number of tiny chunks in a queue.
const CHUNK_OVERHEAD: usize = 64;

#[derive(Debug)]
pub(crate) enum ChunkContent {
    Bytes(Vec<u8>),
    /// A whole message, and its id if a tap tracks the message.
    Message(Vec<u8>, Option<u64>),
    Fin,
    Reset,
}

#[derive(Debug)]
pub(crate) struct DelayedChunk {
    pub(crate) content: ChunkContent,
    pub(crate) queued_at: Instant,
    /// The time at which the chunk may be delivered, or `None` if it may be delivered immediately.
    pub(crate) due: Option<Instant>,
    /// Whether later chunks may overtake this chunk.
    pub(crate) is_held: bool,
    /// The offset at which delivery pauses, and the length of the pause.
    pub(crate) stall: Option<(usize, Duration)>,
    sent: usize,
}

impl DelayedChunk {
    pub(crate) fn new(content: ChunkContent) -> Self {
        Self {
            content,
            queued_at: Instant::now(),
            due: None,
            is_held: false,
            stall: None,
            sent: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes().len()
    }

    fn bytes(&self) -> &[u8] {
        match &self.content {
            ChunkContent::Bytes(bytes) | ChunkContent::Message(bytes, _) => bytes,
            ChunkContent::Fin | ChunkContent::Reset => &[],
        }
    }

    pub(crate) fn writable_bytes(&self) -> &[u8] {
        let end = self.stall.map_or(self.len(), |(at, _)| at);
        self.bytes().get(self.sent..end).unwrap_or_default()
    }

    fn can_be_overtaken_by(&self, due: Option<Instant>) -> bool {
        // A partly written message cannot be overtaken: that would interleave two lines.
        self.is_held && self.sent == 0 && self.due > due
    }
}

/// Chunks in the order of delivery.
#[derive(Debug, Default)]
pub(crate) struct ChunkQueue {
    chunks: VecDeque<DelayedChunk>,
    cost: usize,
}

impl ChunkQueue {
    pub(crate) fn head(&self) -> Option<&DelayedChunk> {
        self.chunks.front()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// The size of the queue in bytes, including a fixed overhead for each chunk.
    pub(crate) const fn memory_cost(&self) -> usize {
        self.cost
    }

    pub(crate) fn unsent_bytes(&self) -> usize {
        self.chunks
            .iter()
            .map(|chunk| chunk.len() - chunk.sent)
            .sum()
    }

    pub(crate) fn push(&mut self, chunk: DelayedChunk) {
        self.cost += chunk.len() + CHUNK_OVERHEAD;
        self.chunks.push_back(chunk);
    }

    /// Queues a message ahead of any held-back messages at the tail that are due later. Returns the
    /// number of messages that it overtook.
    pub(crate) fn insert_overtaking(&mut self, chunk: DelayedChunk) -> usize {
        let overtaken = |other: &&DelayedChunk| other.can_be_overtaken_by(chunk.due);
        let overtaken = self.chunks.iter().rev().take_while(overtaken).count();
        self.cost += chunk.len() + CHUNK_OVERHEAD;
        self.chunks.insert(self.chunks.len() - overtaken, chunk);
        overtaken
    }

    /// Records that `n` bytes of the first chunk were delivered. Returns two things: the chunk, if
    /// it is now fully delivered, and whether a stall has just started.
    pub(crate) fn record_sent(&mut self, n: usize) -> (Option<DelayedChunk>, bool) {
        let Some(head) = self.chunks.front_mut() else {
            return (None, false);
        };
        head.sent += n;
        self.cost -= n;
        // A chunk stalls only once: remove the stall, and give the rest of the chunk a later due
        // time.
        if let Some((_, time)) = head.stall.take_if(|(at, _)| *at == head.sent) {
            head.due = Some(Instant::now() + time);
            return (None, true);
        }
        if head.sent < head.len() {
            return (None, false);
        }
        self.cost -= CHUNK_OVERHEAD;
        (self.chunks.pop_front(), false)
    }

    pub(crate) fn message_numbers(&self) -> impl Iterator<Item = u64> {
        self.chunks.iter().filter_map(|chunk| match chunk.content {
            ChunkContent::Message(_, number) => number,
            _ => None,
        })
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum StreamPiece {
    /// Bytes that cannot be treated as a message: their line is too long, or began before the
    /// stream was being split into lines.
    Bytes(Vec<u8>),
    /// A whole line, including its newline.
    Line(Vec<u8>),
}

#[derive(Debug, Default)]
pub(crate) struct LineFramer {
    /// The start of the current line, buffered until its newline arrives.
    partial_line: Vec<u8>,
    /// Whether part of the current line has already been forwarded.
    in_line: bool,
}

impl LineFramer {
    /// Tracks the line boundary across bytes that were forwarded without splitting.
    pub(crate) fn track_unframed(&mut self, bytes: &[u8]) {
        if let Some(last) = bytes.last() {
            self.in_line = *last != b'\n';
        }
    }

    /// Splits bytes into lines, and buffers an incomplete last line.
    pub(crate) fn split_lines(&mut self, bytes: &[u8]) -> Vec<StreamPiece> {
        let mut pieces = Vec::new();
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            let is_end = part.ends_with(b"\n");
            // The start of this line is already forwarded, so the rest cannot be a message.
            if self.in_line {
                self.in_line = !is_end;
                pieces.push(StreamPiece::Bytes(part.to_vec()));
                continue;
            }
            self.partial_line.extend_from_slice(part);
            if is_end {
                pieces.push(StreamPiece::Line(std::mem::take(&mut self.partial_line)));
            } else if self.partial_line.len() > LINE_BYTES_MAX {
                // The line exceeds the protocol's maximum length, so forward it as plain bytes.
                self.in_line = true;
                pieces.push(StreamPiece::Bytes(std::mem::take(&mut self.partial_line)));
            }
        }
        pieces
    }

    /// Takes the buffered start of a line, so that it can be forwarded as plain bytes.
    pub(crate) fn take_partial_line(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.partial_line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &str) -> StreamPiece {
        StreamPiece::Line(text.as_bytes().to_vec())
    }

    fn bytes(text: &str) -> StreamPiece {
        StreamPiece::Bytes(text.as_bytes().to_vec())
    }

    #[test]
    fn lines_are_framed_except_one_that_is_partly_forwarded() {
        let mut framer = LineFramer::default();
        framer.track_unframed(b"whole\nbeg");
        assert_eq!(framer.split_lines(b"un"), [bytes("un")]);
        assert_eq!(framer.split_lines(b" before\na"), [bytes(" before\n")]);
        assert_eq!(framer.split_lines(b"b\nc\nd"), [line("ab\n"), line("c\n")]);
        assert_eq!(framer.take_partial_line(), b"d");
        framer.track_unframed(b"d");
        assert_eq!(framer.split_lines(b"e\n"), [bytes("e\n")]);
    }

    #[test]
    fn a_line_that_is_too_long_is_not_kept() {
        let mut framer = LineFramer::default();
        let long = vec![b'x'; LINE_BYTES_MAX + 1];
        assert_eq!(framer.split_lines(&long), [StreamPiece::Bytes(long)]);
        assert_eq!(framer.split_lines(b"y\nz\n"), [bytes("y\n"), line("z\n")]);
    }
}
