//! Which run, and which node, a process belongs to.
//!
//! The controller starts each process with the run's id in its environment ([`RUN_VARIABLE`]), and a node
//! also with its name ([`NODE_VARIABLE`]). Their descendants belong to the same run and node. Programs
//! may overwrite these variables, but their reaper keeps them.
//!
//! The run's id names the run's directory, which the controller locks. Unlike a process id, the lock means
//! the same in every container, and the kernel releases it however the controller exits.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tribunal_nemesis::fabric::SocketOwners;
use tribunal_results::NodeId;

use super::{AddressBlock, procfs};

/// The environment variable that holds the run's id.
pub(super) const RUN_VARIABLE: &str = "TRIBUNAL_RUN";
/// The environment variable that identifies a process's node. Its value is `block/node`: the
/// address of the run's address block, and the node's name.
const NODE_VARIABLE: &str = "TRIBUNAL_NODE";
/// How many times a process is sent SIGKILL before giving up, and the pause between attempts.
const KILL_ATTEMPTS: usize = 100;
const KILL_INTERVAL: Duration = Duration::from_millis(20);

/// Locks the directory of a run until the file is dropped. Returns `None` if directories cannot be
/// locked; the controller's process id then indicates whether the run is active.
pub fn hold(dir: &Path) -> Option<File> {
    let directory = File::open(dir).ok()?;
    // This may block briefly while another process checks whether the directory is locked.
    directory.lock().ok()?;
    Some(directory)
}

/// Whether an active run has locked the directory; `None` if that cannot be determined.
pub fn is_held(dir: &Path) -> Option<bool> {
    match File::open(dir).ok()?.try_lock_shared() {
        Ok(()) => Some(false),
        Err(TryLockError::WouldBlock) => Some(true),
        Err(TryLockError::Error(_)) => None,
    }
}

/// Returns a run id that no other active run has. If the run's directory is locked, the id starts
/// with the directory's path, so that [`orphans`] can use the lock to check whether the run is
/// active.
pub(super) fn new_run_id(block: &AddressBlock, dir: &Path) -> String {
    static RUNS: AtomicU64 = AtomicU64::new(0);
    let run = RUNS.fetch_add(1, Ordering::Relaxed);
    let id = format!("{}-{}-{run}", block.lock(), std::process::id());
    let held = dir.canonicalize().ok();
    let held = held.filter(|dir| is_held(dir) == Some(true));
    // The id is sent to the guard as one line of text, so it must not contain a newline.
    match held.as_deref().and_then(Path::to_str) {
        Some(dir) if !dir.contains('\n') => format!("{dir}/{id}"),
        _ => id,
    }
}

/// The variable that marks the processes of a node, and its value.
pub(super) fn node_mark(block: SocketAddr, node: &str) -> (&'static str, String) {
    (NODE_VARIABLE, format!("{block}/{node}"))
}

/// Finds the node that owns a connection, by looking for the process that has its socket open.
#[derive(Debug)]
pub struct ProcfsSocketOwners {
    block: SocketAddr,
    others: NodeId,
}

impl ProcfsSocketOwners {
    /// Creates the lookup for the run with this block. Sockets of non-node processes belong to
    /// `others`.
    pub fn of(block: &AddressBlock, others: NodeId) -> Self {
        Self {
            block: block.lock(),
            others,
        }
    }
}

impl SocketOwners for ProcfsSocketOwners {
    fn owner(&self, near: SocketAddr, far: SocketAddr) -> Option<NodeId> {
        let inode = procfs::connection_inode(near, far)?;
        let (_, prefix) = node_mark(self.block, "");
        let (marked, processes) = (
            procfs::env_values(NODE_VARIABLE),
            procfs::ProcessSnapshot::capture(),
        );
        let mut checked = BTreeSet::new();
        let mut owners = marked.into_iter().filter_map(|(pid, value)| {
            let node = value.strip_prefix(&prefix)?;
            let mut members = processes.with_descendants([pid]).into_iter();
            let is_owner = members.any(|pid| checked.insert(pid) && procfs::has_socket(pid, inode));
            is_owner.then(|| NodeId::from(node))
        });
        Some(owners.next().unwrap_or_else(|| self.others.clone()))
    }
}

/// A process of a run whose controller and guard have both exited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrphanProcess {
    pub pid: u32,
    /// The name of its program.
    pub name: String,
    /// Whether it is stopped (SIGSTOP).
    pub stopped: bool,
    started: u64,
}

/// When the process was started, in clock ticks since boot; `None` if it is gone.
pub fn started(pid: u32) -> Option<u64> {
    procfs::start_time(pid)
}

/// Whether the process with this id and start time is running. The start time detects a reused id.
pub fn is_running(pid: u32, started: u64) -> bool {
    procfs::start_time(pid) == Some(started) && procfs::is_alive(pid)
}

/// Every process of a run whose controller is gone.
pub fn orphans() -> Vec<OrphanProcess> {
    let marked = procfs::env_values(RUN_VARIABLE).into_iter();
    marked
        .filter(|(pid, run)| !may_run_be_active(*pid, run) && !procfs::is_reaper(*pid))
        .filter_map(|(pid, _)| OrphanProcess::known(pid, procfs::start_time(pid)?))
        .collect()
}

/// Whether the run with this id, to which process `pid` belongs, is still active. True if in doubt.
fn may_run_be_active(pid: u32, run: &str) -> bool {
    // The process may be in another mount namespace, so resolve the path below that process's root.
    let directory = run.rsplit_once('/').map(|(directory, _)| directory);
    let directory = directory.map(|path| PathBuf::from(format!("/proc/{pid}/root{path}")));
    if let Some(held) = directory.and_then(|dir| is_held(&dir)) {
        return held;
    }
    // In another PID namespace, the controller's process id would refer to a different process.
    if !procfs::shares_pid_namespace(pid) {
        return true;
    }
    let node = procfs::start_time(pid);
    // The controller's process id is the second to last part of the run's id.
    let controller = run.rsplit('-').nth(1).and_then(|id| id.parse().ok());
    let controller = controller.and_then(procfs::start_time);
    // A process that started after the node cannot be its controller; it only reuses the id.
    node.is_none() || controller.is_some_and(|controller| Some(controller) <= node)
}

impl OrphanProcess {
    /// Returns the process with this id and start time, if it is still running.
    pub fn known(pid: u32, started: u64) -> Option<Self> {
        is_running(pid, started).then(|| Self {
            pid,
            name: procfs::process_name(pid),
            stopped: procfs::is_stopped(pid),
            started,
        })
    }

    /// Kills the process and waits until it is gone.
    ///
    /// # Errors
    /// If the process survives SIGKILL.
    #[expect(
        clippy::disallowed_methods,
        reason = "polls with `thread::sleep`, since only a parent can wait for a process"
    )]
    pub fn end(&self) -> Result<(), String> {
        for _ in 0..KILL_ATTEMPTS {
            if !is_running(self.pid, self.started) {
                return Ok(());
            }
            procfs::kill_process(self.pid);
            std::thread::sleep(KILL_INTERVAL);
        }
        Err(format!(
            "process {} ({}) survived SIGKILL; kill it as the user who owns it",
            self.pid, self.name
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Child, Command};

    fn spawn_sleeper(run: &str) -> std::io::Result<Child> {
        Command::new("sleep")
            .arg("1000")
            .env(RUN_VARIABLE, run)
            .spawn()
    }

    fn find(pid: u32) -> Option<OrphanProcess> {
        orphans().into_iter().find(|orphan| orphan.pid == pid)
    }

    #[test]
    fn a_stopped_orphan_is_found_and_killed() {
        let mut exited = Command::new("true").spawn().unwrap();
        exited.wait().unwrap();
        let mut child = spawn_sleeper(&format!("a-lock-{}-0", exited.id())).unwrap();
        let pid = nix::unistd::Pid::from_raw(child.id().try_into().unwrap());
        nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGSTOP).unwrap();
        while !procfs::is_stopped(child.id()) {
            std::thread::yield_now();
        }
        let orphan = find(child.id()).unwrap();
        assert!(orphan.stopped);
        assert_eq!(orphan.name, "sleep");
        assert_eq!(orphan.end(), Ok(()));
        assert_eq!(find(child.id()), None);
        assert_eq!(orphan.end(), Ok(()), "it is gone already");
        child.wait().unwrap();
    }

    #[test]
    fn a_process_with_a_live_controller_is_no_orphan() {
        let mut child = spawn_sleeper(&format!("a-lock-{}-0", std::process::id())).unwrap();
        assert_eq!(find(child.id()), None);
        child.kill().unwrap();
        child.wait().unwrap();
    }

    #[test]
    fn a_process_of_a_locked_run_is_no_orphan() {
        let dir = tempfile::tempdir().unwrap();
        let held = hold(dir.path()).unwrap();
        let run = format!("{}/a-lock-{}-0", dir.path().display(), u32::MAX);
        let mut child = spawn_sleeper(&run).unwrap();
        assert_eq!(find(child.id()), None);
        drop(held);
        // A child that another test is spawning keeps the directory open until its exec.
        let orphan = loop {
            if let Some(orphan) = find(child.id()) {
                break orphan;
            }
        };
        assert_eq!(orphan.end(), Ok(()));
        child.wait().unwrap();
    }

    #[test]
    fn a_directory_is_held_until_its_holder_is_gone() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(is_held(dir.path()), Some(false));
        let held = hold(dir.path()).unwrap();
        assert_eq!(is_held(dir.path()), Some(true));
        drop(held);
        // A child that another test is spawning keeps the directory open until its exec.
        while is_held(dir.path()) == Some(true) {
            std::thread::yield_now();
        }
        assert_eq!(is_held(&dir.path().join("none")), None);
    }
}
