//! The disk of one node: a fault-injecting layer between its process and its data directory.
//!
//! | module | what it does |
//! |---|---|
//! | [`unsynced`], `torn`, `extents` | track unsynced writes, and undo all or some of them |
//! | `syncs` | makes changes durable, late, or never |
//! | `first_start` | exempts what setup scripts write |
//! | `directory_log`, `undo_names` | track unsynced directory operations, and undo them |
//! | `power` | leaves the state of a power failure |
//! | `calls`, `split_writes`, `points` | report calls to aimed faults, and hold the call at which a node crashes |
//! | `holds`, `system_calls` | stop a process between two calls |
//! | `mappings` | finds the memory-mapped pages, to which no write may fail |
//! | `tree` | maps inode numbers to file names |
//! | `session` | tracks the kernel's open file handles while a process runs |
//! | `names`, `attributes`, `files` | perform each call on the real files, or inject an error |
//! | `passthrough` | the FUSE file system, which replies to the kernel's calls |
//!
//! Writes reach the real directory at once, so they are visible outside the layer. A power failure
//! is simulated after the process has exited, by undoing changes that no sync has covered.

mod attributes;
mod calls;
mod directory_log;
pub(crate) mod extents;
mod files;
mod first_start;
pub(crate) mod holds;
mod mappings;
mod names;
mod passthrough;
pub(crate) mod points;
mod power;
mod session;
mod split_writes;
mod syncs;
mod system_calls;
mod torn;
mod tree;
mod undo_names;
pub mod unsynced;

pub use session::PassThrough;
pub use unsynced::LostWrites;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;
use tribunal_results::NodeId;
use tribunal_results::history::points::PowerOutcome;
use tribunal_results::history::times::STALL_EXIT_DELAY;
use tribunal_results::options::DurationRange;

use super::view::ProjectView;
use crate::lock_mutex;
use crate::points::UnsyncedState;

/// How long the kernel may take to release the files of an exited process.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// A kind of call that a rule can make fail.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum DiskCall {
    /// Reading from a file.
    Read,
    /// Creating a file, or writing to it.
    Write,
    /// Making written data durable.
    Fsync,
}

/// The faults that are active on a disk. The default value has no faults.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct DiskRules {
    /// Whether the disk acts as full, so that calls that need space fail with `ENOSPC`.
    pub full: bool,
    /// Calls that fail with `EIO`.
    pub failing: Vec<DiskCall>,
    /// Time added to each fsync.
    pub fsync_takes: Option<DurationRange>,
}

/// Counts of the calls that a disk has handled since it was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct DiskCounters {
    /// Completed writes.
    pub writes: u64,
    /// Completed fsync calls.
    pub fsyncs: u64,
    /// Calls that failed with `ENOSPC`.
    pub refused: u64,
    /// Calls that failed with `EIO`.
    pub failed: u64,
    /// Delayed fsync calls.
    pub slowed: u64,
}

/// The promises of a file system about a power failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Guarantees {
    /// Those that ext4, xfs and btrfs have in common.
    #[default]
    Linux,
    /// Only those of POSIX.
    Posix,
}

/// The choices of one power failure.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PowerFailure {
    pub(crate) guarantees: Guarantees,
    /// Whether a file may keep its new length without the appended data.
    pub(crate) has_zeros: bool,
    pub(crate) seed: u64,
    /// `None` leaves each loss to the seed.
    pub(crate) outcome: Option<PowerOutcome>,
}

/// What a power failure has destroyed.
#[derive(Debug, Default)]
pub(crate) struct PowerLosses {
    /// The damage to each file's content, in words.
    pub(crate) files: Vec<String>,
    /// The directory operations that were undone.
    pub(crate) undone: Vec<String>,
}

impl PowerLosses {
    /// Whether a file that existed below `root` has lost content or its name.
    pub(crate) fn has_damaged(&self, root: &Path, file: &str) -> bool {
        let subject = format!("{file} ");
        self.files.iter().any(|it| it.starts_with(&subject)) || !root.join(file).exists()
    }
}

/// The disk of one node, or of all that share a directory. It outlives their processes.
#[derive(Debug)]
pub struct Disk {
    root: PathBuf,
    /// The directory that the layer serves: `root`, or the same with the user's project in it.
    served: PathBuf,
    pub(super) rules: Mutex<DiskRules>,
    pub(super) tally: Mutex<DiskCounters>,
    /// The counters when each fault began, by the fault's name.
    counters_at_start: Mutex<BTreeMap<String, DiskCounters>>,
    content: Mutex<files::DiskContent>,
    first_start: Mutex<first_start::FirstStart>,
    /// Whether the processes of the current mount were killed.
    is_killed: watch::Sender<bool>,
    /// Whether syncs wait until their rule is cleared.
    is_stalled: watch::Sender<bool>,
    /// When the last stall ended, and how many syncs had been slowed by then.
    last_stall: Mutex<Option<(Instant, u64)>>,
    /// Whether the node runs without its files on trial, so that its exit is no crash.
    pub(crate) is_on_trial: AtomicBool,
    users: watch::Sender<usize>,
    observer: points::CallObserver,
    pub(crate) watches: holds::CallWatches,
    boot_id: Mutex<Option<String>>,
}

impl Disk {
    /// A disk without faults, whose files are in `root`.
    pub fn new(root: PathBuf) -> Self {
        Self {
            content: Mutex::new(files::DiskContent::default()),
            first_start: Mutex::default(),
            is_killed: watch::Sender::default(),
            is_stalled: watch::Sender::default(),
            last_stall: Mutex::default(),
            is_on_trial: AtomicBool::default(),
            served: root.clone(),
            root,
            rules: Mutex::default(),
            tally: Mutex::default(),
            counters_at_start: Mutex::default(),
            users: watch::Sender::new(0),
            observer: points::CallObserver::default(),
            watches: holds::CallWatches::default(),
            boot_id: Mutex::default(),
        }
    }

    /// A disk that also shows the files of the user's project, as `view` does.
    pub fn with_view(root: PathBuf, view: &ProjectView) -> Self {
        let mut disk = Self::new(root);
        disk.served = view.merged_root();
        disk.content = Mutex::new(files::DiskContent::on_overlay());
        disk
    }

    /// The real directory that holds the disk's files, beneath the FUSE layer.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the fault rules that currently apply to the disk.
    pub fn rules(&self) -> DiskRules {
        lock_mutex(&self.rules).clone()
    }

    /// Updates the disk's fault rules by applying `change` to them.
    pub fn change(&self, change: impl FnOnce(&mut DiskRules)) {
        change(&mut lock_mutex(&self.rules));
        if self.rules().fsync_takes.is_none() {
            self.end_stall();
        }
    }

    /// Returns whether the disk was stalled.
    pub(crate) fn end_stall(&self) -> bool {
        let was_stalled = self.is_stalled.send_replace(false);
        if was_stalled {
            *lock_mutex(&self.last_stall) = Some((Instant::now(), self.tally().slowed));
        }
        was_stalled
    }

    pub(crate) fn begin_stall(&self) {
        self.is_stalled.send_replace(true);
    }

    /// Waits until the disk stalls.
    pub async fn await_stall(&self) {
        let mut is_stalled = self.is_stalled.subscribe();
        let _never_closed = is_stalled.wait_for(|it| *it).await;
    }

    /// Whether the disk stalls, or has just held a sync that way since the counters were `before`. A
    /// process that gives up on such a sync can exit only once it has returned.
    pub fn has_stalled_since(&self, before: DiskCounters) -> bool {
        *self.is_stalled.borrow()
            || lock_mutex(&self.last_stall).is_some_and(|(end, slowed)| {
                slowed > before.slowed && end.elapsed() < STALL_EXIT_DELAY
            })
    }

    /// Changes the rules at the start of a fault, and snapshots the counters for [`Self::since`].
    pub fn begin(&self, fault: &str, change: impl FnOnce(&mut DiskRules)) {
        let tally = self.tally();
        lock_mutex(&self.counters_at_start).insert(fault.to_owned(), tally);
        self.change(change);
    }

    /// Returns how much a counter has increased since [`Self::begin`] was called for the fault.
    pub fn since(&self, fault: &str, counter: fn(&DiskCounters) -> u64) -> u64 {
        let before = lock_mutex(&self.counters_at_start)
            .get(fault)
            .map_or(0, counter);
        counter(&self.tally()).saturating_sub(before)
    }

    /// Returns a snapshot of the disk's counters.
    pub fn tally(&self) -> DiskCounters {
        *lock_mutex(&self.tally)
    }

    /// Marks the disk as in use until the returned guard is dropped.
    pub fn in_use(self: &Arc<Self>) -> DiskUseGuard {
        self.users.send_modify(|users| *users += 1);
        DiskUseGuard(Arc::clone(self))
    }

    /// Waits until no process uses the disk. Returns `false` if `limit` expires first.
    pub async fn idle(&self, limit: Duration) -> bool {
        let mut users = self.users.subscribe();
        let idle = users.wait_for(|users| *users == 0);
        tokio::time::timeout(limit, idle).await.is_ok()
    }

    /// Waits until the kernel has released the files of an exited process.
    ///
    /// # Errors
    /// Fails if the files are still in use after five seconds.
    pub async fn released(&self) -> Result<(), String> {
        if self.idle(RELEASE_TIMEOUT).await {
            return Ok(());
        }
        Err(format!(
            "the node's files are still in use {RELEASE_TIMEOUT:?} after the node exited"
        ))
    }

    /// Marks all files as synced. Call it before changing files outside of the FUSE layer.
    pub fn settle(&self) {
        self.evict_failed_pages();
        lock_mutex(&self.content).mark_all_synced();
    }

    /// Whether a fault is trying out if the node can start again in an empty directory. It need not.
    pub fn is_on_trial(&self) -> bool {
        self.is_on_trial.load(Ordering::Relaxed)
    }

    /// Call this when files were removed outside of the layer.
    pub fn forget_names(&self) {
        lock_mutex(&self.content).tree.forget_names();
    }

    /// Call this when the directory was replaced, and no process uses the disk.
    pub(crate) fn forget_files(&self) {
        drop(std::mem::take(&mut *lock_mutex(&self.content)));
    }

    /// Restores every file to its last synced content. No process may be using the disk.
    ///
    /// # Errors
    /// Fails if a file cannot be restored.
    pub fn lose_unsynced(&self) -> io::Result<BTreeMap<PathBuf, LostWrites>> {
        self.renew_boot_id();
        self.protect_durable_setup();
        lock_mutex(&self.content).discard_unsynced(&self.served)
    }

    /// What a power failure could destroy now.
    pub(crate) fn unsynced_state(&self, guarantees: Guarantees) -> io::Result<UnsyncedState> {
        lock_mutex(&self.content).unsynced_state(&self.served, guarantees)
    }

    /// Leaves a state that a power failure can leave. No process may be using the disk.
    pub(crate) fn fail_power(&self, failure: PowerFailure) -> io::Result<PowerLosses> {
        self.renew_boot_id();
        self.protect_durable_setup();
        lock_mutex(&self.content).fail_power(&self.served, failure)
    }

    /// The boot id that the node should see, if it has lost power. Some stores trust their unsynced
    /// data as long as the id stays the same.
    pub fn boot_id(&self) -> Option<String> {
        lock_mutex(&self.boot_id).clone()
    }

    fn renew_boot_id(&self) {
        *lock_mutex(&self.boot_id) = std::fs::read_to_string("/proc/sys/kernel/random/uuid").ok();
    }

    /// From now on, reports the calls of `node` to `table`.
    pub(crate) fn observe(&self, node: &NodeId, table: &Arc<points::FilePoints>) {
        self.observer.attach(node, table);
    }

    /// Call this when SIGKILL has been sent to all processes that use the disk. A process cannot
    /// exit while a fault holds one of its calls.
    pub fn note_kill(&self) {
        self.observer.release_killed();
        self.is_killed.send_replace(true);
    }

    /// As [`Self::note_kill`], for the processes of one node.
    pub fn note_kill_of(&self, node: &NodeId) {
        if self.is_shared() {
            self.observer.release_call_of(node);
        } else {
            self.note_kill();
        }
    }

    /// Notes that `node` is one of several on this disk, and now runs below this process group.
    pub fn share_with(&self, node: &NodeId, group: u32) {
        self.observer.share_with(node, group);
    }

    /// Whether several nodes use the disk, through one mount that lasts for the whole run.
    pub(crate) fn is_shared(&self) -> bool {
        self.observer.is_shared()
    }

    pub(super) fn update_counters(&self, update: impl FnOnce(&mut DiskCounters)) {
        update(&mut lock_mutex(&self.tally));
    }
}

/// A guard that marks a disk as in use until the guard is dropped.
#[derive(Debug)]
pub struct DiskUseGuard(Arc<Disk>);

impl Drop for DiskUseGuard {
    fn drop(&mut self) {
        self.0.users.send_modify(|users| *users -= 1);
    }
}
