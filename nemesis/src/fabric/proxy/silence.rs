//! Makes a listening socket ignore attempts to connect, as a host behind a partition does.

use std::io;
use std::os::fd::AsRawFd as _;

use nix::libc;
use socket2::{SockFilter, Socket};

/// Starts or stops dropping SYN segments. That needs no privileges, and affects no open connection.
pub(super) fn set_silent(listener: &Socket, is_silent: bool) -> io::Result<()> {
    /// The offset of the flags in a TCP header, at which the filter's input begins.
    const FLAGS: u32 = 13;
    const SYN: u32 = 2;
    if !is_silent {
        return listener.detach_filter();
    }
    let instruction =
        |code: u32, skip_if_false, operand| SockFilter::new(code as u16, 0, skip_if_false, operand);
    listener.attach_filter(&[
        instruction(libc::BPF_LD | libc::BPF_B | libc::BPF_ABS, 0, FLAGS),
        instruction(libc::BPF_JMP | libc::BPF_JSET, 1, SYN),
        instruction(libc::BPF_RET, 0, 0),
        instruction(libc::BPF_RET, 0, u32::MAX),
    ])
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
