//! Reads the output of other programs with bounded memory and processor time.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _};
use tribunal_results::text::cut;

/// The default for how much of a stream is kept, in bytes.
pub(crate) const OUTPUT_MAX: usize = 1 << 20;
/// How much of the kept part of a longer stream comes from its end, in bytes.
const TAIL_BYTES: usize = 64 << 10;
/// The capacity of a pipe.
const CHUNK_BYTES: usize = 64 << 10;
/// A reader pauses after this many bytes, which limits a stream to about 50 MB/s. A program that prints
/// without end would otherwise take a processor from the nodes, and another from the clients.
const BURST_BYTES: usize = 1 << 20;
const BURST_PAUSE: Duration = Duration::from_millis(20);

/// Reads a stream in chunks, at a limited rate.
#[derive(Debug)]
pub(crate) struct PacedReader<R> {
    source: R,
    chunk: Vec<u8>,
    bytes_since_pause: usize,
}

impl<R: AsyncRead + Unpin> PacedReader<R> {
    pub(crate) fn new(source: R) -> Self {
        Self {
            source,
            chunk: vec![0; CHUNK_BYTES],
            bytes_since_pause: 0,
        }
    }

    /// Returns `None` at the end of the stream. Dropping the future loses no data.
    pub(crate) async fn read_chunk(&mut self) -> io::Result<Option<&[u8]>> {
        if self.bytes_since_pause >= BURST_BYTES {
            tokio::time::sleep(BURST_PAUSE).await;
            self.bytes_since_pause = 0;
        }
        let length = self.source.read(&mut self.chunk).await?;
        self.bytes_since_pause += length;
        Ok(self.chunk.get(..length).filter(|chunk| !chunk.is_empty()))
    }

    pub(crate) const fn source(&self) -> &R {
        &self.source
    }
}

/// What a program has written to one stream: all of it up to a limit, or else its beginning and its end.
#[derive(Debug)]
pub(crate) struct BoundedOutput {
    /// The first `limit` bytes, followed by enough of the last ones to mask the tail.
    bytes: Vec<u8>,
    limit: usize,
    total: u64,
}

impl BoundedOutput {
    /// `limit` is at least [`OUTPUT_MAX`].
    pub(crate) const fn new(limit: usize) -> Self {
        Self {
            bytes: Vec::new(),
            limit,
            total: 0,
        }
    }

    /// Reads a stream to its end.
    pub(crate) async fn read(source: impl AsyncRead + Unpin) -> io::Result<Self> {
        let (mut reader, mut output) = (PacedReader::new(source), Self::new(OUTPUT_MAX));
        while let Some(chunk) = reader.read_chunk().await? {
            output.append(chunk);
        }
        Ok(output)
    }

    pub(crate) fn append(&mut self, chunk: &[u8]) {
        self.total += chunk.len() as u64;
        self.bytes.extend_from_slice(chunk);
        let tail_start = self.bytes.len().saturating_sub(TAIL_BYTES + cut::MARGIN);
        if tail_start > self.limit {
            self.bytes.drain(self.limit..tail_start);
        }
    }

    pub(crate) const fn is_truncated(&self) -> bool {
        self.total > self.limit as u64
    }

    /// The output as text. If it is truncated, a line marks the cut, and secrets are masked.
    pub(crate) fn text(&self) -> String {
        if !self.is_truncated() {
            return String::from_utf8_lossy(&self.bytes).into_owned();
        }
        format!(
            "{}\n… {} bytes left out …\n{}",
            cut::keep_head(&self.bytes, self.limit - TAIL_BYTES),
            self.total - self.limit as u64,
            cut::keep_tail(&self.bytes, TAIL_BYTES)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_whole_up_to_the_limit_and_then_keeps_both_ends() {
        for (length, chunk_bytes) in [
            (OUTPUT_MAX, 1000),
            (OUTPUT_MAX + 1, 1000),
            (5 * OUTPUT_MAX, 999),
            (5 * OUTPUT_MAX, 5 * OUTPUT_MAX),
        ] {
            let numbers = (0..).flat_map(|number: u32| format!("{number} ").into_bytes());
            let printed = String::from_utf8(numbers.take(length).collect()).unwrap();
            let mut output = BoundedOutput::new(OUTPUT_MAX);
            for chunk in printed.as_bytes().chunks(chunk_bytes) {
                output.append(chunk);
                assert!(output.bytes.len() <= OUTPUT_MAX + TAIL_BYTES + cut::MARGIN);
            }
            let expected = match length - OUTPUT_MAX {
                0 => printed,
                excess => format!(
                    "{}\n… {excess} bytes left out …\n{}",
                    &printed[..OUTPUT_MAX - TAIL_BYTES],
                    &printed[length - TAIL_BYTES..]
                ),
            };
            assert!(output.text() == expected, "{length} bytes");
        }
    }
}
