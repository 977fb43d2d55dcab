//! Finds the connections between replicas over Unix sockets, which no fabric carries.
//!
//! `/proc` does not show the other end of such a socket. So it is duplicated for a moment, and asked for
//! the credentials of its peer. Where the kernel refuses that, nothing is found.

use std::collections::{BTreeSet, HashSet};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};

use nix::libc::{SYS_pidfd_getfd, SYS_pidfd_open, c_long, syscall};
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use procfs_core::FromRead as _;
use procfs_core::net::{UnixNetEntries, UnixState};
use tribunal_results::NodeId;

use super::procfs;
use super::traffic::NodeProcesses;
use crate::suite::system_profile::group_name;

/// How often a node that listens on a Unix socket is looked at in a row. A connection may last for only
/// one message, and leaves no trace.
const LOOKS: usize = 100;

/// Describes a connection between two nodes of one group.
pub(super) fn find_unix_connection(processes: &NodeProcesses) -> Option<String> {
    processes.iter().find_map(|(server, pids)| {
        let mut peers = processes.iter();
        let is_peer = |node: &NodeId| node != server && group_name(node) == group_name(server);
        peers.find(|(node, _)| is_peer(node))?;
        find_named_sockets(pids, UnixState::UNCONNECTED).first()?;
        let accepted = (0..LOOKS).flat_map(|_| find_named_sockets(pids, UnixState::CONNECTED));
        accepted.filter_map(find_peer_process).find_map(|peer| {
            let (client, _) = processes.iter().find(|(_, pids)| pids.contains(&peer))?;
            is_peer(client)
                .then(|| format!("{client} connects to {server} over a Unix socket instead of TCP"))
        })
    })
}

/// The process and the descriptor of each Unix socket that has a name: listeners, and the connections that
/// they have accepted.
fn find_named_sockets(pids: &BTreeSet<u32>, state: UnixState) -> Vec<(u32, i32)> {
    let table = pids
        .first()
        .and_then(|pid| UnixNetEntries::from_file(format!("/proc/{pid}/net/unix")).ok());
    let sockets = table.into_iter().flat_map(|table| table.0);
    let named = sockets.filter(|it| it.state == state && it.path.is_some());
    let inodes = HashSet::<u64>::from_iter(named.map(|socket| socket.inode));
    let of_process = |pid: &u32| {
        let open = procfs::open_sockets(*pid).filter(|(_, inode)| inodes.contains(inode));
        Vec::from_iter(open.map(|(descriptor, _)| (*pid, descriptor)))
    };
    pids.iter()
        .filter(|_| !inodes.is_empty())
        .flat_map(of_process)
        .collect()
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
