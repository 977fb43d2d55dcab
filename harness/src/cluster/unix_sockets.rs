//! Finds the traffic between replicas over Unix sockets and named pipes, which no fabric carries.
//!
//! `/proc` does not show the other end of a connection. So its socket is duplicated for a moment, and asked
//! for the credentials of its peer. That misses datagrams and short connections, and the kernel may refuse
//! it. But any use of a socket updates the access time of its file, which shows that *someone* has used it.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use nix::libc::{SYS_pidfd_getfd, SYS_pidfd_open, c_long, syscall};
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use nix::sys::statvfs::{FsFlags, statvfs};
use procfs_core::FromRead as _;
use procfs_core::net::{UnixNetEntries, UnixState};
use tribunal_results::NodeId;

use super::procfs;
use super::traffic::NodeProcesses;
use crate::suite::system_profile::group_name;

/// How often a node that listens on a Unix socket is looked at in a row. A connection may last for only
/// one message, and leaves no trace.
const LOOKS: usize = 100;

/// A listener, a datagram socket with a name, or a connection that a listener has accepted.
struct NamedSocket {
    pid: u32,
    descriptor: i32,
    name: PathBuf,
}

impl NamedSocket {
    /// Only a file whose access time has never changed proves the opposite.
    fn may_have_been_used(&self) -> bool {
        let file = match self.name.strip_prefix("/") {
            Ok(path) => Path::new(&format!("/proc/{}/root", self.pid)).join(path),
            Err(_) => Path::new(&format!("/proc/{}/cwd", self.pid)).join(&self.name),
        };
        let has_access_times =
            statvfs(&file).is_ok_and(|it| !it.flags().contains(FsFlags::ST_NOATIME));
        let is_unused = |it: fs::Metadata| it.accessed().ok() == it.modified().ok();
        !(has_access_times && fs::metadata(&file).is_ok_and(is_unused))
    }
}

fn are_peers(a: &NodeId, b: &NodeId) -> bool {
    a != b && group_name(a) == group_name(b)
}

/// The nodes whose group has other nodes.
fn list_replicas(processes: &NodeProcesses) -> impl Iterator<Item = &(NodeId, BTreeSet<u32>)> {
    let has_peer = |node: &NodeId| processes.iter().any(|(other, _)| are_peers(node, other));
    processes.iter().filter(move |(node, _)| has_peer(node))
}

/// Describes a connection between two nodes of one group.
pub(super) fn find_unix_connection(processes: &NodeProcesses) -> Option<String> {
    list_replicas(processes).find_map(|(server, pids)| {
        find_named_sockets(pids, UnixState::UNCONNECTED).first()?;
        let accepted = (0..LOOKS).flat_map(|_| find_named_sockets(pids, UnixState::CONNECTED));
        accepted.filter_map(find_peer_process).find_map(|peer| {
            let (client, _) = processes.iter().find(|(_, pids)| pids.contains(&peer))?;
            are_peers(client, server)
                .then(|| format!("{client} connects to {server} over a Unix socket instead of TCP"))
        })
    })
}

/// Describes a Unix socket or a named pipe through which a replica may have heard from the others.
pub(super) fn find_local_endpoint(processes: &NodeProcesses) -> Option<String> {
    list_replicas(processes).find_map(|(node, pids)| {
        let sockets = find_named_sockets(pids, UnixState::UNCONNECTED);
        let socket = sockets.into_iter().find(NamedSocket::may_have_been_used);
        let (kind, name) = (socket.map(|socket| ("Unix socket", socket.name)))
            .or_else(|| Some(("named pipe", pids.iter().find_map(find_named_pipe)?)))?;
        Some(format!("{node} uses the {kind} {}", name.display()))
    })
}

fn find_named_pipe(pid: &u32) -> Option<PathBuf> {
    let mut open = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten();
    open.find_map(|entry| {
        let name = fs::read_link(entry.path()).ok()?;
        let is_pipe = || fs::metadata(entry.path()).is_ok_and(|it| it.file_type().is_fifo());
        (name.is_absolute() && is_pipe()).then_some(name)
    })
}

fn find_named_sockets(pids: &BTreeSet<u32>, state: UnixState) -> Vec<NamedSocket> {
    let table = pids
        .first()
        .and_then(|pid| UnixNetEntries::from_file(format!("/proc/{pid}/net/unix")).ok());
    let sockets = table.into_iter().flat_map(|table| table.0);
    let named = sockets.filter_map(|it| Some((it.inode, it.path.filter(|_| it.state == state)?)));
    let names = HashMap::<u64, PathBuf>::from_iter(named);
    let of_process = |pid: &u32| {
        let (pid, names) = (*pid, &names);
        procfs::open_sockets(pid).filter_map(move |(descriptor, inode)| {
            Some(NamedSocket {
                pid,
                descriptor,
                name: names.get(&inode)?.clone(),
            })
        })
    };
    pids.iter()
        .filter(|_| !names.is_empty())
        .flat_map(of_process)
        .collect()
}

#[expect(unsafe_code, reason = "`pidfd_getfd(2)` has no safe wrapper in `nix`")]
fn find_peer_process(socket: NamedSocket) -> Option<u32> {
    let open = |call: c_long, first: c_long, second: c_long| {
        // SAFETY: both calls take only integers, and return -1 or a new descriptor that nothing else owns.
        unsafe {
            let result = syscall(call, first, second, 0 as c_long);
            (result >= 0).then(|| OwnedFd::from_raw_fd(result as i32))
        }
    };
    let process = open(SYS_pidfd_open, socket.pid.into(), 0)?;
    let socket = open(
        SYS_pidfd_getfd,
        process.as_raw_fd().into(),
        socket.descriptor.into(),
    )?;
    u32::try_from(getsockopt(&socket, PeerCredentials).ok()?.pid()).ok()
}
