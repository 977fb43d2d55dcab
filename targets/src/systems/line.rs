//! Reads the lines of protocols that end them with CR LF.

use std::io;

use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _};

/// The longest line that is read, in bytes. The greeting of a NATS server names all other servers.
const LINE_MAX: u64 = 1 << 18;

/// Reads a line, without its end. Fails if the source ends first, or if the line is too long.
pub(super) async fn read_line(source: &mut (impl AsyncBufRead + Unpin)) -> io::Result<String> {
    let mut bytes = Vec::new();
    source.take(LINE_MAX).read_until(b'\n', &mut bytes).await?;
    let line = bytes.strip_suffix(b"\r\n");
    let line = line.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
    Ok(String::from_utf8_lossy(line).into_owned())
}
