//! Finds the connections between replicas over Unix sockets, which no fabric carries.
//!
//! `/proc` does not show the other end of such a socket. So it is duplicated for a moment, and asked for
//! the credentials of its peer. Where the kernel refuses that, nothing is found.

use std::collections::HashSet;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};

use nix::libc::{SYS_pidfd_getfd, SYS_pidfd_open, c_long, syscall};
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use procfs_core::FromRead as _;
use procfs_core::net::{UnixNetEntries, UnixState};

use super::procfs;
use super::traffic::NodeProcesses;
use crate::suite::system_profile::group_name;

/// Describes a connection between two nodes of one group.
pub(super) fn find_unix_connection(processes: &NodeProcesses) -> Option<String> {
    processes.iter().find_map(|(server, pids)| {
        let accepted = list_accepted_sockets(*pids.first()?);
        let sockets = pids
            .iter()
            .filter(|_| !accepted.is_empty())
            .flat_map(|pid| {
                let open = procfs::open_sockets(*pid).filter(|(_, inode)| accepted.contains(inode));
                open.map(|(descriptor, _)| (*pid, descriptor))
            });
        sockets.filter_map(find_peer_process).find_map(|peer| {
            let (client, _) = processes.iter().find(|(_, pids)| pids.contains(&peer))?;
            (client != server && group_name(client) == group_name(server))
                .then(|| format!("{client} connects to {server} over a Unix socket instead of TCP"))
        })
    })
}

/// The inodes of the connections that were accepted in the network namespace of a process.
fn list_accepted_sockets(pid: u32) -> HashSet<u64> {
    let table = UnixNetEntries::from_file(format!("/proc/{pid}/net/unix"));
    let sockets = table.into_iter().flat_map(|table| table.0);
    let accepted = sockets.filter(|it| it.state == UnixState::CONNECTED && it.path.is_some());
    accepted.map(|socket| socket.inode).collect()
}

#[expect(unsafe_code, reason = "`pidfd_getfd(2)` has no safe wrapper in `nix`")]
fn find_peer_process((pid, descriptor): (u32, i32)) -> Option<u32> {
    let open = |call: c_long, first: c_long, second: c_long| {
        // SAFETY: both calls take only integers, and return -1 or a new descriptor that nothing else owns.
        unsafe {
            let result = syscall(call, first, second, 0 as c_long);
            (result >= 0).then(|| OwnedFd::from_raw_fd(result as i32))
        }
    };
    let process = open(SYS_pidfd_open, pid.into(), 0)?;
    let socket = open(
        SYS_pidfd_getfd,
        process.as_raw_fd().into(),
        descriptor.into(),
    )?;
    u32::try_from(getsockopt(&socket, PeerCredentials).ok()?.pid()).ok()
}
