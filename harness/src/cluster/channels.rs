//! The side channels of nodes: sockets and pipes through which they could talk beside the fabric.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use procfs_core::process::FDTarget;
use serde::{Deserialize, Serialize};
use tribunal_results::NodeId;

/// The processes of each running node.
pub(super) type NodeProcesses = Vec<(NodeId, BTreeSet<u32>)>;

/// How much suggests that nodes talk through a side channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Suspicion {
    /// It exists.
    Low,
    /// It may be in use, also by clients or for monitoring.
    Medium,
    /// It is in use, and probably by peers.
    High,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SideChannel {
    pub(crate) suspicion: Suspicion,
    pub(crate) description: String,
}

/// What all inspections of a recording have found. A restart of a node erases none of it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ChannelFindings {
    /// A connection that was seen to bypass the proxies.
    pub(crate) bypass: Option<String>,
    /// A connection between replicas that no fabric can carry.
    pub(crate) local_bypass: Option<String>,
    /// The most suspicious side channel that the switch would carry.
    pub(crate) port: Option<SideChannel>,
    /// The most suspicious one that it would not.
    pub(crate) local: Option<SideChannel>,
    /// Whether a node has connected to a server outside of the run, or on the switch may have tried to.
    pub(crate) reaches_host: bool,
    /// Whether any peers have talked through the fabric.
    pub(crate) has_peer_traffic: bool,
}

impl ChannelFindings {
    /// Why proxies may not suffice.
    pub(crate) fn reason_for_switch(&self) -> Option<&String> {
        (self.bypass.as_ref()).or(self.port.as_ref().map(|it| &it.description))
    }

    pub(super) fn add_port(&mut self, suspicion: Suspicion, description: String) {
        keep_worst(&mut self.port, suspicion, description);
    }

    pub(super) fn add_local(&mut self, suspicion: Suspicion, description: String) {
        keep_worst(&mut self.local, suspicion, description);
    }
}

fn keep_worst(worst: &mut Option<SideChannel>, suspicion: Suspicion, description: String) {
    if worst.as_ref().is_none_or(|it| it.suspicion < suspicion) {
        *worst = Some(SideChannel {
            suspicion,
            description,
        });
    }
}

/// The sockets and named pipes that nodes have open.
#[derive(Default)]
pub(super) struct OpenChannels {
    /// The node and a process of each socket, by inode.
    pub(super) sockets: HashMap<u64, (NodeId, u32)>,
    /// The name and the nodes of each pipe, by device and inode.
    pub(super) pipes: HashMap<(u64, u64), (PathBuf, BTreeSet<NodeId>)>,
    /// Whether pipes are listed. That takes a call of the file system for each open file.
    pub(super) lists_pipes: bool,
    /// The nodes with a process that could not be inspected, each with a description.
    pub(super) hidden: Vec<(NodeId, String)>,
}

impl OpenChannels {
    /// What the nodes may have inherited from this process, and so did not open to talk.
    pub(super) fn of_controller() -> Self {
        let mut open = Self {
            lists_pipes: true,
            ..Self::default()
        };
        // Without this list, more channels count, not fewer.
        let _ignored = open.add_process(&"".into(), std::process::id());
        open
    }

    pub(super) fn owner(&self, inode: u64) -> Option<&NodeId> {
        self.sockets.get(&inode).map(|(node, _)| node)
    }

    /// Adds what the processes have open now, except for `inherited`.
    pub(super) fn update(&mut self, processes: &NodeProcesses, inherited: &Self) {
        self.hidden.clear();
        for (node, pids) in processes {
            for &pid in pids {
                if let Err(error) = self.add_process(node, pid)
                    && !is_exiting(pid)
                {
                    let text = format!(
                        "the sockets of {node} cannot be inspected ({})",
                        error.kind()
                    );
                    self.hidden.push((node.clone(), text));
                }
            }
        }
        self.sockets
            .retain(|id, _| !inherited.sockets.contains_key(id));
        self.pipes.retain(|id, _| !inherited.pipes.contains_key(id));
    }

    fn add_process(&mut self, node: &NodeId, pid: u32) -> io::Result<()> {
        for entry in fs::read_dir(format!("/proc/{pid}/fd"))? {
            let descriptor = entry?.path();
            let name = match fs::read_link(&descriptor) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                name => name?,
            };
            if name.is_absolute() {
                if self.lists_pipes
                    && let Some(id) = identify_pipe(&descriptor)
                {
                    let (_, nodes) = self.pipes.entry(id).or_insert((name, BTreeSet::new()));
                    nodes.insert(node.clone());
                }
            } else if let Ok(FDTarget::Socket(inode)) = name.to_string_lossy().parse() {
                self.sockets.insert(inode, (node.clone(), pid));
            }
        }
        Ok(())
    }
}

fn identify_pipe(descriptor: &Path) -> Option<(u64, u64)> {
    let file = fs::metadata(descriptor).ok()?;
    file.file_type().is_fifo().then(|| (file.dev(), file.ino()))
}

/// Once a process has released its memory, only root may list its files.
fn is_exiting(pid: u32) -> bool {
    match fs::read_to_string(format!("/proc/{pid}/statm")) {
        Ok(sizes) => sizes.starts_with("0 "),
        Err(_) => !Path::new(&format!("/proc/{pid}")).exists(),
    }
}
