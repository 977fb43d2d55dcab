//! Reports the ends of a node's file calls as points, and stops the process that hits a trap.
//!
//! A delayed FUSE reply would keep the kernel's directory and inode locks, and so block the other
//! processes, too. Instead, the caller gets SIGSTOP before the reply. It completes its system call,
//! and stops before its next instruction.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use procfs_core::FromRead as _;
use procfs_core::process::Status;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tribunal_results::NodeId;
use tribunal_results::history::request::RequestKind;

use super::points::{ANCESTORS_MAX, PROCESSES_MAX};
use crate::lock_mutex;
use crate::points::{Moment, Occurrence, PointTable, Site};

/// How long the kernel may cache names and attributes. Caching is safe because every change to a file
/// passes through the kernel.
const CACHE_TIME: Duration = Duration::from_secs(1);

pub(crate) type HoldPoints = PointTable<io::Result<HeldProcess>>;

/// A family of system calls on files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SystemCall {
    Create,
    Open,
    Close,
    Stat,
    Read,
    Readdir,
    Readlink,
    Write,
    Truncate,
    Fallocate,
    Fsync,
    Chmod,
    Utime,
    Rename,
    Link,
    Symlink,
    Unlink,
    Mkdir,
    Rmdir,
}

impl SystemCall {
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// A FUSE request, and the system call that caused it.
#[derive(Debug)]
pub(super) struct CallStep {
    pub(super) call: SystemCall,
    /// The caller's registers, which are the same for all requests of one call.
    pub(super) registers: String,
    pub(super) path: String,
    /// For a lookup: whether the name exists.
    pub(super) exists: Option<bool>,
}

impl CallStep {
    fn repeats(&self, last: &Self) -> bool {
        let is_same_file =
            self.path == last.path && (self.exists.is_none() || self.exists == last.exists);
        let has_two_paths = matches!(self.call, SystemCall::Rename | SystemCall::Link);
        self.registers == last.registers && (is_same_file || has_two_paths)
    }

    /// The call's effect, and a word for its path if the call fails.
    fn classify(&self) -> (RequestKind, &'static str) {
        use SystemCall::{
            Close, Create, Mkdir, Open, Read, Readdir, Readlink, Rename, Stat, Symlink,
        };
        match (self.call, self.exists) {
            (Create | Mkdir | Symlink, Some(true)) => (RequestKind::Read, "existing "),
            (Create | Mkdir | Symlink | Rename, _) => (RequestKind::Write, ""),
            (_, Some(false)) => (RequestKind::Read, "missing "),
            (Open | Close | Stat | Read | Readdir | Readlink, _) => (RequestKind::Read, ""),
            _ => (RequestKind::Write, ""),
        }
    }
}

/// The faults that wait for calls on one disk.
#[derive(Debug, Default)]
pub(crate) struct CallWatches {
    cache_expiry: OnceLock<Instant>,
    watches: Mutex<Vec<Weak<CallWatch>>>,
}

impl CallWatches {
    pub(super) fn cache_time(&self) -> Duration {
        self.cache_expiry
            .get()
            .map_or(CACHE_TIME, |_| Duration::ZERO)
    }

    /// Makes calls such as `stat` reach the disk layer, from the returned time on.
    pub(crate) fn disable_cache(&self) -> Instant {
        *self
            .cache_expiry
            .get_or_init(|| Instant::now() + CACHE_TIME)
    }

    /// Reports the calls of the node whose first process is `pid`, until the result is dropped.
    pub(crate) async fn watch(
        &self,
        node: &NodeId,
        pid: u32,
        table: &Arc<HoldPoints>,
    ) -> Result<Arc<CallWatch>, String> {
        // FUSE would report the ids that threads have inside the container.
        let namespace = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/pid")).ok();
        if namespace(&pid.to_string()).is_some_and(|theirs| Some(theirs) != namespace("self")) {
            let reason = "processes in a container cannot be held";
            table.mark_unsupported(&Site::disk(node), reason);
            return Err(reason.into());
        }
        tokio::time::sleep_until(self.disable_cache()).await;
        // The node's daemons are children of its reaper, which is a child of this process.
        let parent = |id: u32| {
            Some(
                Status::from_file(format!("/proc/{id}/status"))
                    .ok()?
                    .ppid
                    .cast_unsigned(),
            )
        };
        let reaper = parent(pid).filter(|id| parent(*id) == Some(std::process::id()));
        let watch = Arc::new(CallWatch {
            table: Arc::clone(table),
            site: Site::disk(node),
            pid: reaper.unwrap_or(pid),
            last_steps: Mutex::default(),
        });
        lock_mutex(&self.watches).push(Arc::downgrade(&watch));
        Ok(watch)
    }

    /// The watch that covers a thread, and the thread's process.
    pub(super) fn find(&self, thread: u32) -> Option<(Arc<CallWatch>, u32)> {
        let mut watches = lock_mutex(&self.watches);
        watches.retain(|watch| watch.strong_count() > 0);
        if watches.is_empty() {
            return None;
        }
        // Unlike `stat`, this file can be read while its process closes files in `exec`.
        let read = |id: u32| Status::from_file(format!("/proc/{id}/status")).ok();
        let mut status = read(thread)?;
        let process = status.tgid.cast_unsigned();
        for _ in 0..ANCESTORS_MAX {
            let ids = [status.tgid, status.ppid].map(i32::cast_unsigned);
            let mut active = watches.iter().filter_map(Weak::upgrade);
            if let Some(watch) = active.find(|watch| ids.contains(&watch.pid)) {
                return Some((watch, process));
            }
            status = Some(ids[1])
                .filter(|parent| *parent != std::process::id())
                .and_then(read)?;
        }
        None
    }
}

/// Follows the calls of one node.
#[derive(Debug)]
pub(crate) struct CallWatch {
    table: Arc<HoldPoints>,
    site: Site,
    pid: u32,
    /// The last step of each process, and the call before it.
    last_steps: Mutex<HashMap<u32, (CallStep, Option<SystemCall>)>>,
}

impl CallWatch {
    pub(super) fn offer(&self, process: u32, thread: u32, step: CallStep) {
        let mut last_steps = lock_mutex(&self.last_steps);
        if last_steps.len() >= PROCESSES_MAX {
            last_steps.clear();
        }
        let previous = match last_steps.get(&process) {
            Some((last, _)) if step.repeats(last) => return,
            // The kernel looks up each directory of a path.
            Some((last, previous))
                if last.registers == step.registers
                    && step.path.starts_with(&format!("{}/", last.path)) =>
            {
                *previous
            }
            last => last.map(|(last, _)| last.call),
        };
        let (call, (kind, state)) = (step.call.name(), step.classify());
        let (pattern, is_ambiguous) = self.table.pattern_of(&step.path);
        // The call before the first one that is seen is unknown.
        if let Some(previous) = previous {
            let occurrence = Occurrence {
                site: self.site.clone(),
                name: format!("{call}({state}{pattern}) after {}", previous.name()),
                earlier_name: None,
                is_ambiguous,
                text: format!("after {call}({state}{})", step.path),
                actions: vec![call],
                paths: vec![step.path.clone()],
                moment: Moment::After,
                kind,
            };
            self.table
                .offer(&occurrence, || HeldProcess::stop(process, thread));
        }
        last_steps.insert(process, (step, previous));
    }
}

/// A stopped process, which continues when this is dropped.
#[derive(Debug)]
pub(crate) struct HeldProcess(u32);

impl HeldProcess {
    /// If another thread got the signal, the caller could run on for a moment.
    #[expect(unsafe_code, reason = "`tgkill(2)` has no safe wrapper")]
    fn stop(process: u32, thread: u32) -> io::Result<Self> {
        use nix::libc::{SIGSTOP, SYS_tgkill, syscall};
        // SAFETY: the call takes only integers.
        nix::errno::Errno::result(unsafe { syscall(SYS_tgkill, process, thread, SIGSTOP) })?;
        Ok(Self(process))
    }
}

impl Drop for HeldProcess {
    fn drop(&mut self) {
        use nix::sys::signal::{Signal, kill};
        // This fails if the process was killed meanwhile.
        let _ = kill(
            nix::unistd::Pid::from_raw(self.0.cast_signed()),
            Signal::SIGCONT,
        );
    }
}
