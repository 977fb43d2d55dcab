//! Makes a listening socket ignore attempts to connect, as a host behind a partition does.
//!
//! The kernel drops a SYN while the socket's accept queue is full. So the proxy shrinks that queue, fills it
//! with its own connections, and stops accepting. Unlike a socket filter, this needs no privileges.

use std::collections::VecDeque;
use std::io;
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use nix::libc;
use socket2::{SockAddr, Socket, Type};

use crate::fabric::address::NetworkAddress;

/// With a backlog of zero, some kernels log a SYN flood.
const SILENT_BACKLOG: i32 = 1;
/// Linux queues one connection more than the backlog.
const FILLERS: usize = SILENT_BACKLOG as usize + 1;
/// A handshake on loopback takes microseconds, unless another caller has taken the place in the queue.
const FILL_TIMEOUT: Duration = Duration::from_millis(5);
const FILL_ATTEMPTS_MAX: usize = 8;

/// The connections that wait at a listening socket.
#[derive(Debug, Default)]
pub(super) struct AcceptQueue {
    /// Real connections that were taken out of the kernel's queue to make room.
    accepted: VecDeque<(Socket, SockAddr)>,
    /// The source addresses of the connections that fill the kernel's queue.
    fillers: Vec<SockAddr>,
}

impl AcceptQueue {
    /// The next connection that was established before the queue was filled.
    pub(super) fn pop_accepted(&mut self) -> Option<(Socket, SockAddr)> {
        self.accepted.pop_front()
    }

    /// Makes the socket drop each SYN, until a connection is accepted or the backlog is raised.
    pub(super) fn fill(&mut self, listener: &Socket, address: &NetworkAddress) -> io::Result<()> {
        listener.listen(SILENT_BACKLOG)?;
        for _ in 0..FILL_ATTEMPTS_MAX {
            self.drain(listener)?;
            match (0..FILLERS).try_for_each(|_| self.add_filler(address)) {
                Err(e) if e.kind() == io::ErrorKind::TimedOut => {}
                result => return result,
            }
        }
        // Other callers have filled the queue. They wait there until the link is healed.
        Ok(())
    }

    /// Empties the kernel's queue, and discards the fillers.
    pub(super) fn drain(&mut self, listener: &Socket) -> io::Result<()> {
        // The bound is for callers that never pause.
        for _ in 0..libc::SOMAXCONN {
            match listener.accept() {
                Ok(connection) => match self.fillers.iter().position(|it| *it == connection.1) {
                    Some(index) => drop(self.fillers.swap_remove(index)),
                    None => self.accepted.push_back(connection),
                },
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => break,
                Err(e) => return Err(e),
            }
        }
        self.fillers.clear();
        Ok(())
    }

    /// A connection stays in the queue after a reset, and then uses no descriptor and no port.
    fn add_filler(&mut self, address: &NetworkAddress) -> io::Result<()> {
        let filler = address.new_socket(Type::STREAM)?;
        filler.set_linger(Some(Duration::ZERO))?;
        filler.connect_timeout(&address.address.into(), FILL_TIMEOUT)?;
        self.fillers.push(filler.local_addr()?);
        Ok(())
    }
}

/// How many segments the socket has dropped so far.
#[expect(unsafe_code, reason = "`SO_MEMINFO` has no safe wrapper")]
pub(super) fn count_drops(listener: &Socket) -> io::Result<u32> {
    const DROPS: usize = libc::SK_MEMINFO_DROPS as usize;
    let mut counters = [0_u32; DROPS + 1];
    let mut length = size_of_val(&counters) as libc::socklen_t;
    // SAFETY: the kernel writes at most `length` bytes to `counters`.
    let result = unsafe {
        libc::getsockopt(
            listener.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_MEMINFO,
            counters.as_mut_ptr().cast(),
            &raw mut length,
        )
    };
    nix::errno::Errno::result(result)?;
    Ok(counters[DROPS])
}
