//! The line that marks a cut in a log.
//!
//! While a node runs, the offsets in its log must not change. So a cut begins as its marker, a zero
//! byte, and a hole in the file. [`close_cuts`] removes the holes when the node has stopped.

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::Path;

use crate::program::paths::rewrite_file;

const PREFIX: &str = "[tribunal] cut here: ";
const EXAMINED: &str = "without a crash";
const UNEXAMINED: &str = "that were not checked for crashes";
/// No marker is longer, with the line ends and the zero byte around it.
pub(super) const MARKER_BYTES_MAX: u64 = 128;

/// A part of a log that was removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogCut {
    /// Readers count the marker as this many lines, so that later lines keep their numbers and times.
    pub(crate) lines: usize,
    pub(crate) bytes: u64,
    /// Whether the part is known to have no line that a checker would report.
    pub(crate) is_examined: bool,
}

impl LogCut {
    /// `None` if the line is no marker.
    pub(crate) fn parse(line: &[u8]) -> Option<Self> {
        let text = str::from_utf8(line.strip_prefix(PREFIX.as_bytes())?).ok()?;
        let mut words = text.split(' ');
        Some(Self {
            lines: words.next()?.parse().ok()?,
            bytes: words.nth(1)?.strip_prefix('(')?.parse().ok()?,
            is_examined: text.trim_end().ends_with(EXAMINED),
        })
    }
}

impl fmt::Display for LogCut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lines, bytes, .. } = self;
        let content = if self.is_examined {
            EXAMINED
        } else {
            UNEXAMINED
        };
        write!(f, "{PREFIX}{lines} lines ({bytes} bytes) {content}")
    }
}

/// Removes the holes from a log whose node has stopped.
pub(crate) fn close_cuts(path: &Path) -> io::Result<()> {
    const PIECE_BYTES_MAX: u64 = 64 << 10;
    let (mut input, mut line) = (BufReader::new(File::open(path)?), Vec::new());
    rewrite_file(path, |output| {
        while (&mut input)
            .take(PIECE_BYTES_MAX)
            .read_until(b'\n', &mut line)?
            > 0
        {
            output.write_all(&line)?;
            if let Some(cut) = LogCut::parse(&line)
                && input.fill_buf()?.first() == Some(&0)
            {
                let hole = cut.bytes.saturating_sub(line.len() as u64);
                input.seek_relative(i64::try_from(hole).map_err(io::Error::other)?)?;
            }
            line.clear();
        }
        Ok(())
    })
}
