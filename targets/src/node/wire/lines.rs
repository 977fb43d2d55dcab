//! Reads lines of limited length from a stream of bytes.

use std::io;

use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};

/// The maximum length of a line in bytes, including the newline. A longer line closes the connection.
pub const LINE_BYTES_MAX: usize = 1 << 20;

/// The result of reading a line.
#[derive(Debug, PartialEq, Eq)]
pub enum NextLine<'a> {
    /// A complete line, without the newline.
    Whole(&'a [u8]),
    /// A line longer than [`LINE_BYTES_MAX`]. Nothing can be read after it.
    TooLong,
    /// The other side closed the connection. An incomplete last line is dropped.
    End,
}

/// Reads lines. [`next`](Self::next) is cancel-safe: dropping its future loses no data.
#[derive(Debug)]
pub struct LineReader<R> {
    source: BufReader<R>,
    line: Vec<u8>,
    is_complete: bool,
}

impl<R: AsyncRead + Unpin> LineReader<R> {
    /// Creates a buffered line reader over `source`.
    pub fn new(source: R) -> Self {
        Self {
            source: BufReader::with_capacity(16 << 10, source),
            line: Vec::new(),
            is_complete: false,
        }
    }

    /// The underlying stream.
    pub fn source_mut(&mut self) -> &mut R {
        self.source.get_mut()
    }

    /// Reads the next line.
    ///
    /// # Errors
    /// Reading from the stream fails.
    pub async fn next(&mut self) -> io::Result<NextLine<'_>> {
        if self.is_complete {
            self.line.clear();
            self.is_complete = false;
        }
        loop {
            // The only await point. A partial line is kept in `self.line`, so cancelling is safe.
            let chunk = self.source.fill_buf().await?;
            if chunk.is_empty() {
                return Ok(NextLine::End);
            }
            let end = chunk.iter().position(|&byte| byte == b'\n');
            let consumed = end.map_or(chunk.len(), |end| end + 1);
            if self.line.len() + consumed > LINE_BYTES_MAX {
                self.line = Vec::new();
                return Ok(NextLine::TooLong);
            }
            self.line
                .extend_from_slice(chunk.get(..end.unwrap_or(consumed)).unwrap_or_default());
            self.source.consume(consumed);
            if end.is_some() {
                self.is_complete = true;
                return Ok(NextLine::Whole(&self.line));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lines_are_reassembled_from_small_chunks() {
        let (mut near, far) = tokio::io::duplex(3);
        let writer = tokio::spawn(async move {
            tokio::io::AsyncWriteExt::write_all(&mut near, b"first\n\nthird\ncut off").await
        });
        let mut lines = LineReader::new(far);
        assert_eq!(lines.next().await.unwrap(), NextLine::Whole(b"first"));
        assert_eq!(lines.next().await.unwrap(), NextLine::Whole(b""));
        assert_eq!(lines.next().await.unwrap(), NextLine::Whole(b"third"));
        assert_eq!(lines.next().await.unwrap(), NextLine::End);
        writer.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn lines_over_the_length_limit_are_rejected() {
        let mut longest = vec![b'x'; LINE_BYTES_MAX - 1];
        longest.push(b'\n');
        let mut lines = LineReader::new(longest.as_slice());
        assert!(matches!(lines.next().await.unwrap(), NextLine::Whole(_)));

        longest.insert(0, b'x');
        let mut lines = LineReader::new(longest.as_slice());
        assert_eq!(lines.next().await.unwrap(), NextLine::TooLong);
    }
}
