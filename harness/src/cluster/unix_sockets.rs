//! Finds the traffic between replicas over Unix sockets and named pipes, which no fabric carries.
//!
//! `/proc` does not show the other end of a connection. So its socket is duplicated for a moment, and asked
//! for the credentials of its peer. That misses datagrams and short connections, and the kernel may refuse
//! it. But any use of a socket updates the access time of its file, which shows that *someone* has used it.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::io::ErrorKind;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::libc::{SOCK_DGRAM, SYS_pidfd_getfd, SYS_pidfd_open, c_long, syscall};
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use nix::sys::statvfs::{FsFlags, statvfs};
use procfs_core::FromRead as _;
use procfs_core::net::{UnixNetEntries, UnixState};
use tribunal_results::NodeId;

use super::procfs;
use super::traffic::{LocalEndpoint, NodeProcesses};
use crate::suite::system_profile::group_name;

/// How often a node that listens on a Unix socket is looked at in a row. A connection may last for only
/// one message, and leaves no trace.
const LOOKS: usize = 100;

/// A listener, a datagram socket with a name, or a connection that a listener has accepted.
struct NamedSocket {
    pid: u32,
    descriptor: i32,
    name: PathBuf,
    is_datagram: bool,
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

/// Finds a Unix socket or a named pipe through which a replica may have heard from the others.
pub(super) fn find_local_endpoint(processes: &NodeProcesses) -> Option<LocalEndpoint> {
    let replicas = list_replicas(processes).map(|(node, pids)| (node, pids, list_pipes(pids)));
    let (replicas, mut endpoints) = (Vec::from_iter(replicas), Vec::new());
    for (node, pids, pipes) in &replicas {
        let mut add = |is_for_peers, kind: &str, name: &Path| {
            endpoints.push(LocalEndpoint {
                is_for_peers,
                description: format!("{node} uses the {kind} {}", name.display()),
            });
        };
        let sockets = find_named_sockets(pids, UnixState::UNCONNECTED);
        for socket in sockets.iter().filter(|it| it.may_have_been_used()) {
            // Clients and administrators use streams, whose peers `find_unix_connection` identifies.
            add(socket.is_datagram, "Unix socket", &socket.name);
        }
        for (id, name) in pipes {
            let mut others = replicas.iter();
            let is_shared = others.any(|it| are_peers(node, it.0) && it.2.contains_key(id));
            add(is_shared, "named pipe", name);
        }
    }
    endpoints.into_iter().max()
}

/// Describes a replica whose sockets and pipes this user may not list.
pub(super) fn find_hidden_replica(processes: &NodeProcesses) -> Option<String> {
    let is_hidden = |pid: &u32| {
        fs::read_dir(format!("/proc/{pid}/fd"))
            .is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    };
    let (node, _) = list_replicas(processes)
        .find(|(_, pids)| !pids.is_empty() && pids.iter().all(is_hidden))?;
    Some(format!("the Unix sockets of {node} cannot be inspected"))
}

/// The named pipes that the processes have open, by device and inode.
fn list_pipes(pids: &BTreeSet<u32>) -> HashMap<(u64, u64), PathBuf> {
    let open = pids
        .iter()
        .flat_map(|pid| fs::read_dir(format!("/proc/{pid}/fd")));
    let pipes = open.flatten().flatten().filter_map(|entry| {
        let name = fs::read_link(entry.path()).ok()?;
        let file = name
            .is_absolute()
            .then(|| fs::metadata(entry.path()))?
            .ok()?;
        (file.file_type().is_fifo()).then(|| ((file.dev(), file.ino()), name))
    });
    pipes.collect()
}

fn find_named_sockets(pids: &BTreeSet<u32>, state: UnixState) -> Vec<NamedSocket> {
    let table = pids
        .first()
        .and_then(|pid| UnixNetEntries::from_file(format!("/proc/{pid}/net/unix")).ok());
    let sockets = table.into_iter().flat_map(|table| table.0);
    let named = sockets.filter(|it| it.state == state && it.path.is_some());
    let names = HashMap::<u64, _>::from_iter(named.map(|it| (it.inode, it)));
    let of_process = |pid: &u32| {
        let (pid, names) = (*pid, &names);
        procfs::open_sockets(pid).filter_map(move |(descriptor, inode)| {
            let socket = names.get(&inode)?;
            Some(NamedSocket {
                pid,
                descriptor,
                name: socket.path.clone()?,
                is_datagram: i32::from(socket.socket_type) == SOCK_DGRAM,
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
