//! Reads processes and sockets from Linux's `/proc`, and sends signals to processes.
//!
//! Processes may exit while they are listed, so unreadable ones are skipped.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use procfs_core::FromRead;
use procfs_core::net::TcpState;
use procfs_core::process::{FDTarget, Schedstat};

use super::socket_tables::{InetSocket, read_listeners, read_open_tcp};
use super::trace_stops::untraced_state;

const LINE_MAX: usize = 1024;

/// The few fields of `/proc/PID/stat` that are needed. Only these are parsed, since they are read
/// often.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProcessStat {
    /// The state letter, such as `R` for a process that is running or waiting for a CPU.
    pub(crate) state: char,
    pub(crate) parent: u32,
    pub(crate) group: u32,
    /// When it was started, in clock ticks since boot.
    pub(crate) start_time: u64,
}

impl ProcessStat {
    fn from_path(path: &str) -> Option<Self> {
        Self::from_file(&File::open(path).ok()?)
    }

    /// Parses an open `stat` file from its start; `None` if the process or thread has exited.
    pub(crate) fn from_file(file: &File) -> Option<Self> {
        let mut line = [0; LINE_MAX];
        let read = file.read_at(&mut line, 0).ok()?;
        Self::parse(&String::from_utf8_lossy(&line[..read]))
    }

    fn parse(line: &str) -> Option<Self> {
        // The second field is the program's name in parentheses, which may contain parentheses and
        // spaces.
        let mut fields = line.rsplit_once(") ")?.1.split(' ');
        Some(Self {
            state: fields.next()?.chars().next()?,
            parent: fields.next()?.parse().ok()?,
            group: fields.next()?.parse().ok()?,
            start_time: fields.nth(16)?.parse().ok()?,
        })
    }
}

fn all_processes() -> impl Iterator<Item = u32> {
    numeric_entries("/proc")
}

/// The entries of a directory whose names are numbers, such as process or thread ids.
pub(crate) fn numeric_entries(dir: &str) -> impl Iterator<Item = u32> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn read_stat(pid: u32) -> Option<ProcessStat> {
    ProcessStat::from_path(&format!("/proc/{pid}/stat"))
}

/// The state letters of a process's live threads. Zombie and dead threads are left out.
fn thread_states(pid: u32) -> Vec<char> {
    let tasks = format!("/proc/{pid}/task");
    numeric_entries(&tasks)
        .filter_map(|thread| {
            let stat = ProcessStat::from_path(&format!("{tasks}/{thread}/stat"))?;
            Some(untraced_state(thread, stat.state))
        })
        .filter(|state| !matches!(state, 'Z' | 'X'))
        .collect()
}

/// Each thread id of a process, with its CPU time and its time waiting for a CPU, in nanoseconds.
pub(super) fn thread_cpu_times(pid: u32) -> Vec<(u32, (u64, u64))> {
    let tasks = format!("/proc/{pid}/task");
    let time = |thread| {
        let stat = Schedstat::from_file(format!("{tasks}/{thread}/schedstat")).ok()?;
        Some((thread, (stat.sum_exec_runtime, stat.run_delay)))
    };
    numeric_entries(&tasks).filter_map(time).collect()
}

pub(super) fn group_members(group: u32) -> Vec<u32> {
    all_processes()
        .filter(|&pid| read_stat(pid).is_some_and(|stat| stat.group == group))
        .filter(|&pid| is_alive(pid))
        .collect()
}

pub(super) fn parent(pid: u32) -> Option<u32> {
    read_stat(pid).map(|stat| stat.parent)
}

fn ancestors(pid: u32) -> impl Iterator<Item = u32> {
    std::iter::successors(parent(pid), |pid| parent(*pid))
}

pub(super) fn descends_from(pid: u32, ancestor: u32) -> bool {
    ancestors(pid).any(|pid| pid == ancestor)
}

pub(super) fn sort_children_first(pids: &BTreeSet<u32>) -> Vec<u32> {
    let mut sorted = Vec::from_iter(pids.iter().copied());
    sorted.sort_by_cached_key(|pid| std::cmp::Reverse(ancestors(*pid).count()));
    sorted
}

/// A reaper's command line begins with these, and ends with the id of the first process. Its name differs
/// from the controller's, so that killing Tribunal by name leaves the reapers to clean up.
pub(super) const REAPER_ARGUMENTS: [&std::ffi::CStr; 2] = [c"subreaper", c"reap"];

pub(crate) fn is_reaper(pid: u32) -> bool {
    let start = REAPER_ARGUMENTS.map(|it| it.to_bytes_with_nul()).concat();
    fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.starts_with(&start))
}

/// Whether it is the guard or the sweeper of another process of this program.
pub(super) fn is_cleanup_process(pid: u32) -> bool {
    let program = |process: &str| fs::read_link(format!("/proc/{process}/exe")).ok();
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    // For a moment after it has started, a process has no arguments.
    let subcommand = line.split(|&byte| byte == 0).nth(1);
    matches!(subcommand, None | Some(b"guard" | b"sweep"))
        && program(&pid.to_string()).is_some_and(|theirs| program("self") == Some(theirs))
}

/// See [`ProcessSnapshot::node_members`].
pub(super) fn node_members(first: u32) -> BTreeSet<u32> {
    ProcessSnapshot::capture().node_members(first)
}

/// The children of each process.
pub(super) struct ProcessSnapshot(BTreeMap<u32, Vec<u32>>);

impl ProcessSnapshot {
    pub(super) fn capture() -> Self {
        let mut children = BTreeMap::<u32, Vec<u32>>::new();
        for (pid, parent) in all_processes().filter_map(|pid| Some((pid, parent(pid)?))) {
            children.entry(parent).or_default().push(pid);
        }
        Self(children)
    }

    /// The live processes of the node whose first process is `first`; none once that has been reaped.
    /// Orphans stay below the node's reaper, or in a container below its first process.
    pub(super) fn node_members(&self, first: u32) -> BTreeSet<u32> {
        let controller = Some(std::process::id());
        match parent(first) {
            direct if direct == controller => self.with_descendants([first]),
            Some(reaper) if parent(reaper) == controller => self.descendants(reaper),
            _ => BTreeSet::new(),
        }
    }

    pub(super) fn children(&self, parent: u32) -> impl Iterator<Item = u32> {
        self.0.get(&parent).into_iter().flatten().copied()
    }

    pub(super) fn descendants(&self, root: u32) -> BTreeSet<u32> {
        self.with_descendants(self.children(root))
    }

    /// The live processes among `roots` and their descendants.
    pub(super) fn with_descendants(&self, roots: impl IntoIterator<Item = u32>) -> BTreeSet<u32> {
        let (mut members, mut pending) = (BTreeSet::new(), Vec::from_iter(roots));
        while let Some(pid) = pending.pop() {
            if members.insert(pid) {
                pending.extend(self.children(pid));
            }
        }
        members.retain(|&pid| is_alive(pid));
        members
    }
}

pub(super) fn is_stopped(pid: u32) -> bool {
    thread_states(pid)
        .iter()
        .all(|state| matches!(state, 'T' | 't'))
}

pub(super) fn has_stopped_thread(pid: u32) -> bool {
    thread_states(pid)
        .iter()
        .any(|state| matches!(state, 'T' | 't'))
}

/// How many threads of this process's descendants run, or wait for a processor.
pub(crate) fn count_runnable_threads() -> usize {
    let descendants = ProcessSnapshot::capture().descendants(std::process::id());
    let states = descendants.into_iter().flat_map(thread_states);
    states.filter(|state| *state == 'R').count()
}

/// The live processes that have this `NAME=value` in their environment, and their descendants.
pub(super) fn processes_with_env(variable: &str) -> BTreeSet<u32> {
    let marked = all_processes().filter(|pid| {
        let environ = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        environ
            .split(|&byte| byte == 0)
            // Every environment ends with an empty entry.
            .any(|entry| !entry.is_empty() && entry == variable.as_bytes())
    });
    ProcessSnapshot::capture().with_descendants(marked)
}

/// The live processes that were started with this environment variable, each with its value.
pub(super) fn env_values(name: &str) -> Vec<(u32, String)> {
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
pub(super) fn start_time(pid: u32) -> Option<u64> {
    read_stat(pid).map(|stat| stat.start_time)
}

/// Whether the process is in the same PID namespace as this one; false if unknown.
pub(super) fn shares_pid_namespace(pid: u32) -> bool {
    let namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/pid")).ok();
    namespace(&pid.to_string()).is_some_and(|theirs| namespace("self") == Some(theirs))
}

/// Whether the process has a handler for a signal; true if unknown.
pub(super) fn has_signal_handler(pid: u32, signal: Signal) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let mut lines = status.lines();
    let handled = lines.find_map(|line| line.strip_prefix("SigCgt:"));
    let handled = handled.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    handled.is_none_or(|mask| mask >> (signal as u32 - 1) & 1 == 1)
}

pub(super) fn is_alive(pid: u32) -> bool {
    !thread_states(pid).is_empty()
}

pub(super) fn process_name(pid: u32) -> String {
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    name.trim().to_owned()
}

fn tcp_socket_table() -> Vec<InetSocket> {
    read_open_tcp().unwrap_or_default()
}

/// The inode of the socket that listens at `address`, or at the wildcard address with that port.
/// `network` is a directory such as `/proc/net`.
pub(super) fn find_listener_inode(network: &Path, address: SocketAddr) -> Option<u64> {
    let mut listeners = read_listeners(network).ok()?.into_iter();
    let listens = |&InetSocket { local, .. }: &InetSocket| {
        local == address || local.ip().is_unspecified() && local.port() == address.port()
    };
    listeners.find(listens).map(|socket| socket.inode)
}

/// Whether any socket listens in `network`, a directory such as `/proc/net`.
pub(super) fn has_listener(network: &Path) -> bool {
    read_listeners(network).is_ok_and(|listeners| !listeners.is_empty())
}

/// The inode of the socket at `near` that is connected to `far`, while a process has it open.
pub(super) fn connection_inode(near: SocketAddr, far: SocketAddr) -> Option<u64> {
    let mut sockets = tcp_socket_table().into_iter();
    let found = sockets.find(|socket| (socket.local, socket.remote) == (near, far))?;
    (found.inode != 0).then_some(found.inode)
}

/// The established connections to these addresses: the remote address and the client socket's inode.
pub(super) fn connections_to(addresses: &[SocketAddr]) -> Vec<(SocketAddr, u64)> {
    let sockets = tcp_socket_table().into_iter();
    let open = sockets.filter(|socket| socket.state == TcpState::Established);
    let targets = open.map(|socket| (socket.remote, socket.inode));
    // The kernel may list a row twice if the table changes meanwhile.
    let found: BTreeSet<_> = targets.filter(|(to, _)| addresses.contains(to)).collect();
    found.into_iter().collect()
}

pub(super) fn socket_inodes(pid: u32) -> HashSet<u64> {
    let open = fs::read_dir(format!("/proc/{pid}/fd"));
    let inodes = open.into_iter().flatten().flatten().filter_map(|entry| {
        match fs::read_link(entry.path()).ok()?.to_str()?.parse() {
            Ok(FDTarget::Socket(inode)) => Some(inode),
            _ => None,
        }
    });
    inodes.collect()
}

pub(super) fn has_hidden_files(pid: u32) -> bool {
    // This link is guarded like those of the descriptors.
    fs::read_link(format!("/proc/{pid}/cwd"))
        .is_err_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied)
}

pub(super) fn has_socket(pid: u32, inode: u64) -> bool {
    socket_inodes(pid).contains(&inode)
}

/// A process that has the socket open. Processes of other users are not found.
pub(super) fn find_socket_owner(inode: u64) -> Option<u32> {
    all_processes().find(|&pid| has_socket(pid, inode))
}

/// Kills a process group; does nothing if it is gone.
pub(super) fn kill_group(group: u32) {
    let _ = signal_group(group, Signal::SIGKILL);
}

/// Kills processes as if at one instant: they are stopped first, so that none reacts to another's death.
/// Returns whether this user may kill them all.
pub(super) fn kill_together(pids: &BTreeSet<u32>) -> bool {
    pids.iter()
        .for_each(|pid| signal_process(*pid, Signal::SIGSTOP));
    // Children go first, because the kernel continues a stopped process group that loses its parent.
    let results = sort_children_first(pids)
        .into_iter()
        .map(|pid| kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL));
    results
        .filter(|result| *result == Err(Errno::EPERM))
        .count()
        == 0
}

pub(super) fn kill_process(pid: u32) {
    signal_process(pid, Signal::SIGKILL);
}

/// Sends a signal to a process; does nothing if it is gone.
pub(super) fn signal_process(pid: u32, signal: Signal) {
    if let Ok(pid) = i32::try_from(pid) {
        let _ = kill(Pid::from_raw(pid), signal);
    }
}

/// Sends a signal to a process group. Rejects the group ids 0 and 1, which `killpg` interprets as
/// the caller's own group and as all processes.
pub(super) fn signal_group(group: u32, signal: Signal) -> Result<(), Errno> {
    let group = i32::try_from(group).ok().filter(|&group| group > 1);
    let group = group.ok_or(Errno::EINVAL)?;
    killpg(Pid::from_raw(group), signal)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    fn net() -> &'static Path {
        Path::new("/proc/net")
    }

    #[test]
    fn an_empty_marker_matches_no_process() {
        assert_eq!(processes_with_env(""), BTreeSet::new());
    }

    #[test]
    fn a_listener_is_traced_to_this_process() {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let inode = find_listener_inode(net(), socket.local_addr().unwrap()).unwrap();
        assert!(has_socket(std::process::id(), inode));
        assert_eq!(find_socket_owner(inode), Some(std::process::id()));
    }

    #[test]
    fn a_process_handles_only_signals_for_which_it_has_a_handler() {
        // Rust installs a SIGSEGV handler, to report stack overflows.
        let own = std::process::id();
        assert!(
            has_signal_handler(own, Signal::SIGSEGV) && !has_signal_handler(own, Signal::SIGUSR2)
        );
    }

    #[test]
    fn a_listener_on_every_address_is_found_at_each() {
        for everywhere in ["0.0.0.0:0", "[::]:0"] {
            let socket = TcpListener::bind(everywhere).unwrap();
            let port = socket.local_addr().unwrap().port();
            let inode =
                find_listener_inode(net(), SocketAddr::from(([127, 70, 1, 2], port))).unwrap();
            assert!(has_socket(std::process::id(), inode), "{everywhere}");
        }
    }

    #[test]
    fn connections_are_found_by_their_remote_address() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let near = std::net::TcpStream::connect(server).unwrap();
        let (far, _) = listener.accept().unwrap();
        let found = connections_to(&[server]);
        let [(address, inode)] = found[..] else {
            panic!("{found:?}");
        };
        assert_eq!(address, server);
        assert!(socket_inodes(std::process::id()).contains(&inode));
        // A child that another test is spawning briefly shares this socket, so closing it is not
        // enough.
        near.shutdown(std::net::Shutdown::Both).unwrap();
        drop((near, far));
        assert_eq!(connections_to(&[server]), []);
    }

    #[test]
    fn nothing_listens_at_a_closed_address() {
        use nix::sys::socket::{Shutdown, shutdown};
        use std::os::fd::AsRawFd as _;

        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        // As above, a child of another test may share the socket, so closing it is not enough.
        shutdown(socket.as_raw_fd(), Shutdown::Both).unwrap();
        assert_eq!(find_listener_inode(net(), address), None);
    }

    #[test]
    fn this_process_is_in_its_own_group_and_runs() {
        let pid = std::process::id();
        let own_group = read_stat(pid).unwrap().group;
        assert!(group_members(own_group).contains(&pid));
        assert!(descends_from(pid, std::os::unix::process::parent_id()));
        assert!(!is_stopped(pid));
        assert!(!has_stopped_thread(pid));
    }

    #[test]
    fn descendants_that_left_the_group_are_found() {
        use std::io::Read as _;
        use std::os::unix::process::CommandExt as _;
        use std::process::{Command, Stdio};

        let mut parent = Command::new("sh")
            .args(["-c", "setsid sleep 60 & echo $!; exec sleep 60"])
            .process_group(0)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut output = [0; 16];
        let length = parent.stdout.take().unwrap().read(&mut output).unwrap();
        let child = String::from_utf8_lossy(&output[..length]);
        let child: u32 = child.trim().parse().unwrap();
        while group_members(parent.id()).contains(&child) {
            std::thread::yield_now();
        }
        let found = node_members(parent.id());
        [child, parent.id()].into_iter().for_each(kill_process);
        parent.wait().unwrap();
        assert_eq!(found, BTreeSet::from([child, parent.id()]));
    }

    #[test]
    fn a_program_name_may_contain_brackets_and_spaces() {
        let line = "9 (a) R 1 (b) S 7 8 9 0 -1 4194304 1 2 3 4 5 6 7 8 20 -5 1 0 33 44";
        let stat = ProcessStat {
            state: 'S',
            parent: 7,
            group: 8,
            start_time: 33,
        };
        assert_eq!(ProcessStat::parse(line), Some(stat));
        assert_eq!(ProcessStat::parse(""), None);
    }

    #[test]
    fn this_process_has_running_state() {
        let stat = ProcessStat::from_path("/proc/thread-self/stat").unwrap();
        assert_eq!(
            (stat.state, stat.parent),
            ('R', std::os::unix::process::parent_id())
        );
        assert!(stat.start_time > 0);
    }
}
