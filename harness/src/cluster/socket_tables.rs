//! Reads the kernel's tables of sockets from `network`, a directory such as `/proc/net`.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use nix::libc::SOCK_DGRAM;
use procfs_core::net::{TcpNetEntries, TcpState};
use procfs_core::{ExplicitSystemInfo, FromBufReadSI as _};
use tribunal_nemesis::fabric::switch::NodeNetwork;

/// The network of this process.
pub(super) const OWN_NETWORK: &str = "/proc/net";
/// The state code of a listening socket in `tcp`.
const LISTEN_STATE: &str = "0A";
/// The flag of a listening socket in `unix`.
const ACCEPTS_CONNECTIONS: u64 = 1 << 16;
/// The state code of a connected socket in `unix`.
const CONNECTED_STATE: u64 = 3;

/// Parsing addresses needs only the byte order, so the other fields can be 0.
const SYSTEM_INFO: ExplicitSystemInfo = ExplicitSystemInfo {
    boot_time_secs: 0,
    ticks_per_second: 0,
    page_size: 0,
    is_little_endian: cfg!(target_endian = "little"),
};

/// Runs `work` on a thread in a node's network, with the directory of that network's tables.
pub(super) fn in_network<T: Send>(
    home: &NodeNetwork,
    work: fn(&Path) -> io::Result<T>,
) -> io::Result<T> {
    std::thread::scope(|scope| {
        let work =
            || (home.namespace.enter()).and_then(|()| work(Path::new("/proc/thread-self/net")));
        let result = std::thread::Builder::new()
            .spawn_scoped(scope, work)?
            .join();
        result.map_err(|_| io::Error::other("the thread in a node's network has panicked"))?
    })
}

/// A TCP or UDP socket. The kernel lists both in one format, and with the states of TCP.
pub(super) struct InetSocket {
    pub(super) local: SocketAddr,
    pub(super) remote: SocketAddr,
    pub(super) state: TcpState,
    /// 0 if no process has the socket open.
    pub(super) inode: u64,
}

fn unmap(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Reads the tables of a protocol for IPv4 and IPv6.
fn read_inet(
    network: &Path,
    protocol: &str,
    read: fn(File) -> io::Result<String>,
) -> io::Result<Vec<InetSocket>> {
    let mut sockets = Vec::new();
    for version in ["", "6"] {
        let text = match File::open(network.join(format!("{protocol}{version}"))) {
            Err(error) if error.kind() == ErrorKind::NotFound && version == "6" => continue,
            file => read(file?)?,
        };
        if text.is_empty() {
            return Err(io::Error::other(format!("the {protocol} table is blank")));
        }
        let entries = TcpNetEntries::from_buf_read(text.as_bytes(), &SYSTEM_INFO)
            .map_err(|_| io::Error::other(format!("cannot parse the {protocol} table")))?;
        sockets.extend(entries.0.into_iter().map(|entry| InetSocket {
            local: unmap(entry.local_address),
            remote: unmap(entry.remote_address),
            state: entry.state,
            inode: entry.inode,
        }));
    }
    Ok(sockets)
}

/// The TCP sockets of this process's network. The table is the fallback for kernels without `tcp_diag`.
fn read_tcp(states: u32) -> io::Result<Vec<InetSocket>> {
    query_tcp(states).or_else(|_| read_inet(Path::new(OWN_NETWORK), "tcp", io::read_to_string))
}

pub(super) fn read_all_tcp() -> io::Result<Vec<InetSocket>> {
    read_tcp(u32::MAX)
}

/// Skips the sockets in `TIME_WAIT` if it can. Short connections leave thousands of these.
pub(super) fn read_open_tcp() -> io::Result<Vec<InetSocket>> {
    read_tcp(!(1 << TcpState::TimeWait.to_u8()))
}

fn query_tcp(states: u32) -> io::Result<Vec<InetSocket>> {
    let headers = super::socket_query::SocketQuery::open()?.list_tcp(states)?;
    let sockets = headers.into_iter().map(|header| {
        let id = header.socket_id;
        Ok(InetSocket {
            local: unmap((id.source_address, id.source_port).into()),
            remote: unmap((id.destination_address, id.destination_port).into()),
            state: TcpState::from_u8(header.state).ok_or(ErrorKind::InvalidData)?,
            inode: header.inode.into(),
        })
    });
    sockets.collect()
}

pub(super) fn read_udp(network: &Path) -> io::Result<Vec<InetSocket>> {
    read_inet(network, "udp", io::read_to_string)
}

pub(super) fn read_tcp_and_udp(network: &Path) -> io::Result<Vec<InetSocket>> {
    let mut sockets = read_inet(network, "tcp", io::read_to_string)?;
    sockets.extend(read_udp(network)?);
    Ok(sockets)
}

/// Reads only the listening TCP sockets. The kernel lists them first, and is slow to list the others.
pub(super) fn read_listeners(network: &Path) -> io::Result<Vec<InetSocket>> {
    const BUFFER_BYTES: usize = 600;
    if network == Path::new(OWN_NETWORK)
        && let Ok(listeners) = query_tcp(1 << TcpState::Listen.to_u8())
    {
        return Ok(listeners);
    }
    read_inet(network, "tcp", |table| {
        let mut text = String::new();
        for line in BufReader::with_capacity(BUFFER_BYTES, table).lines() {
            let line = line?;
            if !text.is_empty() && line.split_whitespace().nth(3) != Some(LISTEN_STATE) {
                break;
            }
            text.extend([&line, "\n"]);
        }
        Ok(text)
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnixRole {
    Datagrams,
    Listener,
    /// An accepted connection has the name of its listener.
    Connection,
    Unconnected,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct UnixSocket {
    pub(super) inode: u64,
    pub(super) role: UnixRole,
    pub(super) name: PathBuf,
}

/// Reads the Unix sockets that have a name. That may be any bytes, which `procfs_core` cannot parse.
pub(super) fn read_named_unix(network: &Path) -> io::Result<Vec<UnixSocket>> {
    let table = fs::read(network.join("unix"))?;
    let invalid = || io::Error::other("cannot parse the unix table");
    let rows = table.strip_suffix(b"\n").ok_or_else(invalid)?;
    let is_named = |socket: &UnixSocket| !socket.name.as_os_str().is_empty();
    let mut sockets = Vec::new();
    for row in rows.split(|byte| *byte == b'\n').skip(1) {
        match parse_unix_row(row) {
            Some(socket) => sockets.push(socket),
            // The rest of a name with a line break.
            None if sockets.last().is_some_and(is_named) => {}
            None => return Err(invalid()),
        }
    }
    sockets.retain(is_named);
    Ok(sockets)
}

/// Parses `Num RefCount Protocol Flags Type St Inode Path`.
fn parse_unix_row(mut row: &[u8]) -> Option<UnixSocket> {
    let [_, _, _, flags, kind, state, inode] = [16, 16, 16, 16, 16, 16, 10].map(|radix| {
        let mut parts = row.trim_ascii_start().splitn(2, |byte| *byte == b' ');
        let field = parts.next()?;
        row = parts.next().unwrap_or_default();
        u64::from_str_radix(std::str::from_utf8(field).ok()?, radix).ok()
    });
    let role = match state? {
        _ if kind? == SOCK_DGRAM as u64 => UnixRole::Datagrams,
        _ if flags? & ACCEPTS_CONNECTIONS != 0 => UnixRole::Listener,
        CONNECTED_STATE => UnixRole::Connection,
        _ => UnixRole::Unconnected,
    };
    Some(UnixSocket {
        inode: inode?,
        role,
        name: OsStr::from_bytes(row).into(),
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn a_query_finds_a_connection_also_at_a_dual_stack_listener() {
        for host in ["127.0.0.1:0", "[::]:0"] {
            let listener = std::net::TcpListener::bind(host).unwrap();
            let port = listener.local_addr().unwrap().port();
            let _client = std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
            let (server, remote) = listener.accept().unwrap();
            let inode = nix::sys::stat::fstat(&server).unwrap().st_ino;
            let socket = read_open_tcp()
                .unwrap()
                .into_iter()
                .find(|it| it.inode == inode)
                .unwrap();
            let expected = (
                ([127, 0, 0, 1], port).into(),
                unmap(remote),
                TcpState::Established,
            );
            assert_eq!((socket.local, socket.remote, socket.state), expected);
        }
    }

    #[test]
    fn the_name_of_a_unix_socket_may_be_any_bytes() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &[u8]| folder.path().join(OsStr::from_bytes(name));
        let _listeners = [b"a \xff", b"b\nc"].map(|it| UnixListener::bind(path(it)).unwrap());
        let sockets = read_named_unix(Path::new(OWN_NETWORK)).unwrap();
        for name in [path(b"a \xff"), path(b"b")] {
            let socket = sockets.iter().find(|it| it.name == name).unwrap();
            assert_eq!(socket.role, UnixRole::Listener);
        }
    }

    #[test]
    fn a_missing_or_damaged_table_is_not_an_empty_one() {
        let folder = tempfile::tempdir().unwrap();
        let network = folder.path();
        assert!(read_udp(network).is_err() && read_named_unix(network).is_err());
        for (text, is_valid) in [("", false), ("head\nrow\n", false), ("head\n", true)] {
            for table in ["udp", "unix"] {
                fs::write(network.join(table), text).unwrap();
            }
            assert_eq!(read_udp(network).is_ok(), is_valid, "{text}");
            assert_eq!(read_named_unix(network).is_ok(), is_valid, "{text}");
        }
    }
}
