//! Processes and sockets, as `/proc` of Linux shows them, and signals to processes.
//!
//! On systems without `/proc`, lists are empty and answers `None`, and callers do without them.
//! Processes end while they are listed, so those that cannot be read are left out.

use std::collections::{BTreeSet, HashSet};
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use procfs_core::net::{TcpNetEntries, TcpNetEntry, TcpState};
use procfs_core::process::{FDTarget, Schedstat};
use procfs_core::{ExplicitSystemInfo, FromBufReadSI, FromRead};

/// The state of a listening socket in a table of sockets.
const LISTENS: &str = "0A";
const LINE_MAX: usize = 1024;

/// The fields of `/proc/PID/stat` that are used: they are read often during a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::run) struct ProcessStat {
    /// `R` if it runs or waits for a processor.
    pub(in crate::run) state: char,
    pub(in crate::run) parent: u32,
    pub(in crate::run) group: u32,
    /// When it was started, in clock ticks since boot.
    pub(in crate::run) since: u64,
}

impl ProcessStat {
    fn of(path: &str) -> Option<Self> {
        Self::read(&File::open(path).ok()?)
    }

    /// Reads an open file again; `None` if the process or thread has ended.
    pub(in crate::run) fn read(file: &File) -> Option<Self> {
        let mut line = [0; LINE_MAX];
        let read = file.read_at(&mut line, 0).ok()?;
        Self::parse(&String::from_utf8_lossy(&line[..read]))
    }

    fn parse(line: &str) -> Option<Self> {
        // The second field is the program's name in brackets, which may hold brackets and blanks.
        let mut fields = line.rsplit_once(") ")?.1.split(' ');
        Some(Self {
            state: fields.next()?.chars().next()?,
            parent: fields.next()?.parse().ok()?,
            group: fields.next()?.parse().ok()?,
            since: fields.nth(16)?.parse().ok()?,
        })
    }
}

fn all_processes() -> impl Iterator<Item = u32> {
    numbered("/proc")
}

pub(in crate::run) fn numbered(dir: &str) -> impl Iterator<Item = u32> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn stat(pid: u32) -> Option<ProcessStat> {
    ProcessStat::of(&format!("/proc/{pid}/stat"))
}

fn thread_states(pid: u32) -> Vec<char> {
    let tasks = format!("/proc/{pid}/task");
    numbered(&tasks)
        .filter_map(|thread| ProcessStat::of(&format!("{tasks}/{thread}/stat")))
        .map(|stat| stat.state)
        .filter(|state| !matches!(state, 'Z' | 'X'))
        .collect()
}

/// For each thread of a process, how many nanoseconds it has run, and waited to run.
pub(super) fn processor_time(pid: u32) -> Vec<(u32, (u64, u64))> {
    let tasks = format!("/proc/{pid}/task");
    let time = |thread| {
        let stat = Schedstat::from_file(format!("{tasks}/{thread}/schedstat")).ok()?;
        Some((thread, (stat.sum_exec_runtime, stat.run_delay)))
    };
    numbered(&tasks).filter_map(time).collect()
}

pub(super) fn group(group: u32) -> Vec<u32> {
    all_processes()
        .filter(|&pid| stat(pid).is_some_and(|stat| stat.group == group))
        .filter(|&pid| is_alive(pid))
        .collect()
}

pub(super) fn group_of(pid: u32) -> Option<u32> {
    stat(pid).map(|stat| stat.group)
}

/// The live processes of a group and all their descendants, whatever groups those have.
pub(super) fn family(group: u32) -> BTreeSet<u32> {
    ProcessSnapshot::now().family(group)
}

pub(super) struct ProcessSnapshot(Vec<(u32, ProcessStat)>);

impl ProcessSnapshot {
    pub(super) fn now() -> Self {
        let known = |pid| Some((pid, stat(pid)?));
        Self(all_processes().filter_map(known).collect())
    }

    pub(super) fn family(&self, group: u32) -> BTreeSet<u32> {
        let mut found = BTreeSet::new();
        loop {
            let before = found.len();
            let belongs = |stat: &ProcessStat| stat.group == group || found.contains(&stat.parent);
            let all = self.0.iter();
            let more: Vec<u32> = all
                .filter_map(|(pid, stat)| belongs(stat).then_some(*pid))
                .collect();
            found.extend(more);
            if found.len() == before {
                found.retain(|&pid| is_alive(pid));
                return found;
            }
        }
    }
}

pub(super) fn is_stopped(pid: u32) -> bool {
    thread_states(pid)
        .iter()
        .all(|state| matches!(state, 'T' | 't'))
}

pub(super) fn is_any_stopped(pid: u32) -> bool {
    thread_states(pid)
        .iter()
        .any(|state| matches!(state, 'T' | 't'))
}

/// The live processes that were started with this `NAME=value` in their environment.
pub(super) fn marked(variable: &str) -> Vec<u32> {
    all_processes()
        .filter(|pid| {
            let environ = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            environ
                .split(|&byte| byte == 0)
                .any(|entry| entry == variable.as_bytes())
        })
        .collect()
}

/// The live processes that were started with this name in their environment, and its value.
pub(super) fn values_of(name: &str) -> Vec<(u32, String)> {
    let prefix = format!("{name}=");
    let value = |pid| {
        let environ = fs::read(format!("/proc/{pid}/environ")).ok()?;
        let mut entries = environ.split(|&byte| byte == 0);
        let value = entries.find_map(|entry| entry.strip_prefix(prefix.as_bytes()))?;
        Some((pid, String::from_utf8_lossy(value).into_owned()))
    };
    all_processes().filter_map(value).collect()
}

/// When a process was started, in clock ticks since boot.
pub(super) fn started(pid: u32) -> Option<u64> {
    stat(pid).map(|stat| stat.since)
}

/// Whether the process is in the same PID namespace as this one; false if unknown.
pub(super) fn shares_ids(pid: u32) -> bool {
    let namespace = |of: &str| fs::read_link(format!("/proc/{of}/ns/pid")).ok();
    namespace(&pid.to_string()).is_some_and(|its| namespace("self") == Some(its))
}

/// Whether the process has a handler for a signal; true if unknown.
pub(super) fn handles(pid: u32, signal: Signal) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let mut lines = status.lines();
    let handled = lines.find_map(|line| line.strip_prefix("SigCgt:"));
    let handled = handled.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    handled.is_none_or(|mask| mask >> (signal as u32 - 1) & 1 == 1)
}

pub(super) fn is_alive(pid: u32) -> bool {
    !thread_states(pid).is_empty()
}

pub(super) fn name(pid: u32) -> String {
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    name.trim().to_owned()
}

fn sockets_in(table: &Path) -> Vec<TcpNetEntry> {
    let table = File::open(table).map(BufReader::new);
    table.map_or_else(|_| Vec::new(), rows)
}

/// The rows of listening sockets: the kernel lists them first, and takes long for the others.
fn listeners_in(table: &Path) -> Vec<TcpNetEntry> {
    const ROWS: usize = 600;
    let Ok(table) = File::open(table) else {
        return Vec::new();
    };
    let lines = BufReader::with_capacity(ROWS, table).lines();
    let mut text = String::new();
    for (nth, line) in lines.map_while(Result::ok).enumerate() {
        let state = line.split_whitespace().nth(3);
        if nth > 0 && state != Some(LISTENS) {
            break;
        }
        text.push_str(&line);
        text.push('\n');
    }
    rows(text.as_bytes())
}

fn rows(table: impl BufRead) -> Vec<TcpNetEntry> {
    // Only the byte order matters for addresses.
    let machine = ExplicitSystemInfo {
        boot_time_secs: 0,
        ticks_per_second: 0,
        page_size: 0,
        is_little_endian: cfg!(target_endian = "little"),
    };
    let entries = TcpNetEntries::from_buf_read(table, &machine);
    entries.map_or_else(|_| Vec::new(), |entries| entries.0)
}

fn own_sockets() -> impl Iterator<Item = TcpNetEntry> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"];
    tables
        .into_iter()
        .flat_map(|table| sockets_in(Path::new(table)))
}

/// Converts an IPv4-mapped IPv6 address to IPv4.
fn plain(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// The inode of the socket that listens at `address`, or at all, by a network's tables.
pub(super) fn listener(network: &Path, address: SocketAddr) -> Option<u64> {
    let tables = ["tcp", "tcp6"].map(|table| network.join(table));
    let mut all = tables.iter().flat_map(|table| listeners_in(table));
    let listens = |socket: &TcpNetEntry| {
        let at = plain(socket.local_address);
        at == address || at.ip().is_unspecified() && at.port() == address.port()
    };
    all.find(listens).map(|socket| socket.inode)
}

/// The inode of the socket at `near` that is connected to `far`, while a process has it open.
pub(super) fn connected(near: SocketAddr, far: SocketAddr) -> Option<u64> {
    let ends = |socket: &TcpNetEntry| {
        (plain(socket.local_address), plain(socket.remote_address)) == (near, far)
    };
    let found = own_sockets().find(ends)?;
    (found.inode != 0).then_some(found.inode)
}

/// The connections to these addresses: each address, and the inode that connected to it.
pub(super) fn connections_to(addresses: &[SocketAddr]) -> Vec<(SocketAddr, u64)> {
    let open = own_sockets().filter(|socket| socket.state == TcpState::Established);
    let targets = open.map(|socket| (plain(socket.remote_address), socket.inode));
    // The kernel may list a row twice if the table changes meanwhile.
    let found: BTreeSet<_> = targets.filter(|(to, _)| addresses.contains(to)).collect();
    found.into_iter().collect()
}

pub(super) fn sockets(pid: u32) -> HashSet<u64> {
    let open = fs::read_dir(format!("/proc/{pid}/fd"));
    let links = open.into_iter().flatten().flatten();
    let targets = links.filter_map(|entry| fs::read_link(entry.path()).ok());
    let socket = |target: std::path::PathBuf| match target.to_str()?.parse() {
        Ok(FDTarget::Socket(inode)) => Some(inode),
        _ => None,
    };
    targets.filter_map(socket).collect()
}

pub(super) fn holds(pid: u32, inode: u64) -> bool {
    sockets(pid).contains(&inode)
}

/// A process that has the socket open; `None` also if it is another user's.
pub(super) fn owner(inode: u64) -> Option<u32> {
    all_processes().find(|&pid| holds(pid, inode))
}

/// Kills a process group; does nothing if it is gone.
pub(super) fn kill_group(group: u32) {
    let _ = signal_group(group, Signal::SIGKILL);
}

pub(super) fn kill_one(pid: u32) {
    signal_one(pid, Signal::SIGKILL);
}

/// Sends a signal to a process; does nothing if it is gone.
pub(super) fn signal_one(pid: u32, signal: Signal) {
    if let Ok(pid) = i32::try_from(pid) {
        let _ = kill(Pid::from_raw(pid), signal);
    }
}

/// Sends a signal to a process group. Refuses 0 and 1, which mean the own group and all processes.
pub(super) fn signal_group(group: u32, signal: Signal) -> Result<(), Errno> {
    let group = i32::try_from(group).ok().filter(|&group| group > 1);
    let group = group.ok_or(Errno::EINVAL)?;
    killpg(Pid::from_raw(group), signal)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::TcpListener;

    use super::*;

    fn net() -> &'static Path {
        Path::new("/proc/net")
    }

    #[test]
    fn a_listener_is_traced_to_this_process() {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let inode = listener(net(), socket.local_addr().unwrap()).unwrap();
        assert!(holds(std::process::id(), inode));
        assert_eq!(owner(inode), Some(std::process::id()));
    }

    #[test]
    fn a_process_handles_only_signals_for_which_it_has_a_handler() {
        // Rust handles a fault of memory, to report a stack overflow.
        let own = std::process::id();
        assert!(handles(own, Signal::SIGSEGV) && !handles(own, Signal::SIGUSR2));
    }

    #[test]
    fn a_listener_on_every_address_is_found_at_each() {
        for everywhere in ["0.0.0.0:0", "[::]:0"] {
            let socket = TcpListener::bind(everywhere).unwrap();
            let port = socket.local_addr().unwrap().port();
            let inode = listener(net(), SocketAddr::from(([127, 70, 1, 2], port))).unwrap();
            assert!(holds(std::process::id(), inode), "{everywhere}");
        }
    }

    #[test]
    fn connections_are_found_by_where_they_lead_and_by_their_own_end() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let there = listener.local_addr().unwrap();
        let near = std::net::TcpStream::connect(there).unwrap();
        let (far, _) = listener.accept().unwrap();
        let found = connections_to(&[there]);
        let [(address, inode)] = found[..] else {
            panic!("{found:?}");
        };
        assert_eq!(address, there);
        assert!(sockets(std::process::id()).contains(&inode));
        // A process that another test starts just now has it open, too, for a moment.
        near.shutdown(std::net::Shutdown::Both).unwrap();
        drop((near, far));
        assert_eq!(connections_to(&[there]), []);
    }

    #[test]
    fn nothing_listens_at_a_closed_address() {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        drop(socket);
        assert_eq!(listener(net(), address), None);
    }

    #[test]
    fn this_process_is_in_its_own_group_and_runs() {
        let me = std::process::id();
        let of = group_of(me).unwrap();
        assert!(group(of).contains(&me));
        assert!(family(of).contains(&me));
        assert!(!is_stopped(me));
        assert!(!is_any_stopped(me));
    }

    #[test]
    fn a_family_holds_the_descendants_that_have_left_the_group() {
        use std::io::Read as _;
        use std::os::unix::process::CommandExt as _;
        use std::process::{Command, Stdio};

        let mut parent = Command::new("sh")
            .args(["-c", "setsid sleep 60 & echo $!; exec sleep 60"])
            .process_group(0)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut said = [0; 16];
        let length = parent.stdout.take().unwrap().read(&mut said).unwrap();
        let child = String::from_utf8_lossy(&said[..length]);
        let child: u32 = child.trim().parse().unwrap();
        while group(parent.id()).contains(&child) {
            std::thread::yield_now();
        }
        let found = family(parent.id());
        [child, parent.id()].into_iter().for_each(kill_one);
        parent.wait().unwrap();
        assert_eq!(found, BTreeSet::from([child, parent.id()]));
    }

    #[test]
    fn a_name_may_look_like_the_rest() {
        let line = "9 (a) R 1 (b) S 7 8 9 0 -1 4194304 1 2 3 4 5 6 7 8 20 -5 1 0 33 44";
        let stat = ProcessStat {
            state: 'S',
            parent: 7,
            group: 8,
            since: 33,
        };
        assert_eq!(ProcessStat::parse(line), Some(stat));
        assert_eq!(ProcessStat::parse(""), None);
    }

    #[test]
    fn this_process_runs() {
        let stat = ProcessStat::of("/proc/thread-self/stat").unwrap();
        assert_eq!(
            (stat.state, stat.parent),
            ('R', std::os::unix::process::parent_id())
        );
        assert!(stat.since > 0);
    }
}
