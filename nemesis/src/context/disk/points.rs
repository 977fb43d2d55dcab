//! Reports the mutating file calls of a node as points, and holds the call at which it will crash.
//!
//! A point is a call together with the previous call of the same process. Paths are reduced to
//! patterns.

use std::collections::HashMap;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tribunal_results::NodeId;
use tribunal_results::history::request::RequestKind;

use crate::lock_mutex;
use crate::points::{Moment, Occurrence, PointTable, Site};

/// How long a call is held if no kill follows.
const HOLD_TIMEOUT: Duration = Duration::from_secs(5);
/// Repetitions of a call beyond this number are one point.
const REPETITIONS_MAX: u32 = 3;
/// The number of processes whose previous call is remembered.
pub(super) const PROCESSES_MAX: usize = 4096;
/// How many ancestors of a process are searched for its node.
pub(super) const ANCESTORS_MAX: usize = 32;

/// The file points of all nodes in a run.
pub(crate) type FilePoints = PointTable<HeldCall>;

/// A kind of call that changes files or makes them durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum FileCall {
    Create,
    Write,
    Truncate,
    Fallocate,
    /// `fsync` or `fdatasync` of a file or a directory.
    Fsync,
    Rename,
    Link,
    Symlink,
    Unlink,
    Mkdir,
    Rmdir,
}

impl FileCall {
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// The place of a request among those into which the kernel has split a call.
#[derive(Clone, Copy, Debug)]
pub(super) struct CallPart {
    pub(super) is_first: bool,
    pub(super) is_last: bool,
    /// Whether other nodes can already read its data, so that a crash must not prevent it.
    pub(super) is_visible: bool,
}

/// A call that waits for its process to be killed. If this is dropped first, the call continues.
#[derive(Debug)]
pub(crate) struct HeldCall(SyncSender<Release>);

impl Drop for HeldCall {
    fn drop(&mut self) {
        // This fails if the call was already released.
        let _ = self.0.try_send(Release::Continue);
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Release {
    Continue,
    Killed,
}

#[derive(Debug)]
struct PreviousCall {
    name: String,
    pattern: String,
    text: String,
    repetitions: u32,
}

/// Observes the calls on one disk, once a fault has asked for that.
#[derive(Debug, Default)]
pub(super) struct CallObserver {
    table: OnceLock<(Weak<FilePoints>, Site)>,
    previous: Mutex<HashMap<u32, PreviousCall>>,
    /// The same calls, as earlier releases named them.
    previous_by_earlier_name: Mutex<HashMap<u32, PreviousCall>>,
    held: Mutex<Option<(NodeId, SyncSender<Release>)>>,
    /// The process group of each node, if several share the disk.
    groups: Mutex<HashMap<NodeId, u32>>,
}

/// The process of a held call was killed.
#[derive(Debug)]
pub(super) struct Killed;

impl CallObserver {
    pub(super) fn attach(&self, node: &NodeId, table: &Arc<FilePoints>) {
        (self.table).get_or_init(|| (Arc::downgrade(table), Site::disk(node)));
    }

    pub(super) fn is_attached(&self) -> bool {
        self.table.get().is_some()
    }

    pub(super) fn share_with(&self, node: &NodeId, group: u32) {
        lock_mutex(&self.groups).insert(node.clone(), group);
    }

    pub(super) fn is_shared(&self) -> bool {
        !lock_mutex(&self.groups).is_empty()
    }

    /// The site of a process's calls. On a shared disk, it is that of the node whose process group has
    /// the process or an ancestor. The environment also names the node, but reading it can block until
    /// this layer has answered.
    fn site_of(&self, mut process: u32, sole_site: &Site) -> Option<Site> {
        if !self.is_shared() {
            return Some(sole_site.clone());
        }
        for _ in 0..ANCESTORS_MAX {
            let stat = Stat::from_file(format!("/proc/{process}/stat")).ok()?;
            let groups = lock_mutex(&self.groups);
            if let Some((node, _)) = groups
                .iter()
                .find(|(_, group)| **group == stat.pgrp.cast_unsigned())
            {
                return Some(Site::disk(node));
            }
            process = stat.ppid.cast_unsigned();
        }
        None
    }

    /// Ends the call that is held, if it is one of this killed node.
    pub(super) fn release_call_of(&self, node: &NodeId) {
        if let Some((_, held)) = lock_mutex(&self.held).take_if(|(caller, _)| *caller == *node) {
            // This fails if the call was already released.
            let _ = held.try_send(Release::Killed);
        }
    }

    /// Notes that the node's processes were killed, and ends the call that is held, if any.
    pub(super) fn release_killed(&self) {
        lock_mutex(&self.previous).clear();
        lock_mutex(&self.previous_by_earlier_name).clear();
        if let Some((_, held)) = lock_mutex(&self.held).take() {
            // This fails if the call was already released.
            let _ = held.try_send(Release::Killed);
        }
    }

    /// Offers the moments before and after a call to the faults, and performs one of its requests in
    /// between.
    pub(super) fn observe<T>(
        &self,
        process: u32,
        (call, paths): (FileCall, Vec<String>),
        part: CallPart,
        perform: impl FnOnce() -> T,
    ) -> Result<T, Killed> {
        let attached = self.table.get();
        let Some((table, site)) = attached
            .and_then(|(table, site)| Some((table.upgrade()?, self.site_of(process, site)?)))
        else {
            return Ok(perform());
        };
        let (patterns, ambiguities): (Vec<_>, Vec<_>) =
            paths.iter().map(|path| table.pattern_of(path)).unzip();
        let earlier = Vec::from_iter(paths.iter().map(|path| table.earlier_pattern_of(path)));
        let call = call.name();
        let text = format!("{call}({})", paths.join(", "));
        let name_with = |calls, patterns: &[String]| {
            let pattern = format!("{call}({})", patterns.join(", "));
            if part.is_first {
                Self::name_point(calls, process, pattern, &text)
            } else {
                let name = lock_mutex(calls)
                    .get(&process)
                    .map(|call| call.name.clone());
                (name.unwrap_or(pattern), String::new())
            }
        };
        let (name, before) = name_with(&self.previous, &patterns);
        let mut occurrence = Occurrence {
            site,
            name,
            earlier_name: Some(name_with(&self.previous_by_earlier_name, &earlier).0),
            is_ambiguous: ambiguities.contains(&true),
            text: if part.is_visible {
                format!("during {text}")
            } else {
                before
            },
            actions: vec![call],
            paths,
            moment: Moment::Before,
            kind: RequestKind::Write,
        };
        if part.is_first && self.offer(&table, &occurrence).is_err() {
            return part.is_visible.then(perform).ok_or(Killed);
        }
        let result = perform();
        if !part.is_last {
            return Ok(result);
        }
        for name in occurrence
            .earlier_name
            .iter_mut()
            .chain([&mut occurrence.name])
        {
            name.insert_str(0, "the end of ");
        }
        (occurrence.text, occurrence.moment) = (format!("at the end of {text}"), Moment::After);
        match self.offer(&table, &occurrence) {
            Err(killed) if !self.is_shared() => Err(killed),
            // A shared mount outlives the node, so the kernel's caches must learn the true result.
            _ => Ok(result),
        }
    }

    /// Returns the name of a call's point, and a description of the moment before the call.
    fn name_point(
        calls: &Mutex<HashMap<u32, PreviousCall>>,
        process: u32,
        pattern: String,
        text: &str,
    ) -> (String, String) {
        let mut calls = lock_mutex(calls);
        if calls.len() >= PROCESSES_MAX {
            calls.clear();
        }
        let (name, before, repetitions) = match calls.get(&process) {
            None => (
                format!("{pattern} as the first call"),
                format!("before {text}"),
                1,
            ),
            Some(previous) => {
                let before = format!("between {} and {text}", previous.text);
                match (previous.pattern == pattern, previous.repetitions) {
                    (false, _) => (format!("{pattern} after {}", previous.pattern), before, 1),
                    (true, REPETITIONS_MAX..) => (
                        format!("{pattern} many times in a row"),
                        before,
                        REPETITIONS_MAX,
                    ),
                    (true, n) => (format!("{pattern} {} times in a row", n + 1), before, n + 1),
                }
            }
        };
        let text = text.to_owned();
        calls.insert(
            process,
            PreviousCall {
                name: name.clone(),
                pattern,
                text,
                repetitions,
            },
        );
        (name, before)
    }

    /// Blocks if the occurrence hits a trap.
    fn offer(&self, table: &FilePoints, occurrence: &Occurrence) -> Result<(), Killed> {
        let mut waiting: Option<Receiver<Release>> = None;
        table.offer(occurrence, || {
            let (sender, receiver) = sync_channel(1);
            waiting = Some(receiver);
            *lock_mutex(&self.held) = Some((occurrence.site.node.clone(), sender.clone()));
            HeldCall(sender)
        });
        match waiting.map(|receiver| receiver.recv_timeout(HOLD_TIMEOUT)) {
            Some(Ok(Release::Killed)) => Err(Killed),
            _ => Ok(()),
        }
    }
}
