//! Moves bulk data from socket to socket without copying it out of the kernel (`splice(2)`).

use std::fs::File;
use std::io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
use std::io::{self, Read};

use nix::fcntl::{FcntlArg, OFlag, SpliceFFlags, fcntl, splice};
use nix::unistd::pipe2;
use tokio::io::Interest;
use tokio::net::TcpStream;

/// The requested size of a pipe, in bytes. It equals Linux's usual limit for unprivileged users.
const PIPE_BYTES: usize = 1024 * 1024;

const FLAGS: SpliceFFlags = SpliceFFlags::SPLICE_F_MOVE.union(SpliceFFlags::SPLICE_F_NONBLOCK);

#[derive(Debug)]
pub(crate) enum SpliceOutcome {
    /// Bytes entered the pipe.
    Filled,
    /// This many bytes left the pipe.
    Drained(usize),
    /// The sender has ended its stream.
    Eof,
    /// Reading from the sender failed, so its connection was reset.
    Reset,
    /// Writing to the receiver failed, so it has disconnected.
    ReceiverGone,
    /// This system cannot splice sockets.
    Impossible,
}

#[derive(Debug)]
pub(crate) struct SplicePipe {
    write_end: File,
    read_end: File,
    buffered: usize,
}

impl SplicePipe {
    /// Returns `None` if no pipe can be created.
    pub(crate) fn open() -> Option<Self> {
        let (read_end, write_end) = pipe2(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK).ok()?;
        // This may exceed the user's limit; a smaller pipe works, too.
        let _ = fcntl(&write_end, FcntlArg::F_SETPIPE_SZ(PIPE_BYTES as i32));
        let (read_end, write_end) = (File::from(read_end), File::from(write_end));
        Some(Self {
            write_end,
            read_end,
            buffered: 0,
        })
    }

    /// Fills the pipe if it is empty, and drains it otherwise. Cancel-safe.
    ///
    /// The pipe is filled only when it is empty. Otherwise `EAGAIN` could mean either that the pipe
    /// is full or that the sender is idle.
    pub(crate) async fn fill_or_drain(
        &mut self,
        from: &TcpStream,
        to: &TcpStream,
    ) -> SpliceOutcome {
        let result = match self.buffered {
            0 => self.fill_from_socket(from).await,
            _ => self.drain_to_socket(to).await,
        };
        result.unwrap_or_else(|error| match error.kind() {
            InvalidInput | PermissionDenied | Unsupported => SpliceOutcome::Impossible,
            // With an empty pipe the failed call was the read, otherwise the write.
            _ if self.buffered == 0 => SpliceOutcome::Reset,
            _ => SpliceOutcome::ReceiverGone,
        })
    }

    async fn fill_from_socket(&mut self, from: &TcpStream) -> io::Result<SpliceOutcome> {
        let write_end = &self.write_end;
        let fill = || Ok(splice(from, None, write_end, None, PIPE_BYTES, FLAGS)?);
        self.buffered = from.async_io(Interest::READABLE, fill).await?;
        Ok(match self.buffered {
            0 => SpliceOutcome::Eof,
            _ => SpliceOutcome::Filled,
        })
    }

    async fn drain_to_socket(&mut self, to: &TcpStream) -> io::Result<SpliceOutcome> {
        let (read_end, buffered) = (&self.read_end, self.buffered);
        let drain = || Ok(splice(read_end, None, to, None, buffered, FLAGS)?);
        let written = to.async_io(Interest::WRITABLE, drain).await?;
        self.buffered -= written;
        Ok(SpliceOutcome::Drained(written))
    }

    pub(crate) fn into_buffered_bytes(mut self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.buffered];
        self.read_end.read_exact(&mut bytes)?;
        Ok(bytes)
    }
}
