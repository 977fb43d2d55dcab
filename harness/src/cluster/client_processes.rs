//! The processes of one adapter, for the faults that strike a lock's holder.

use std::collections::{BTreeSet, HashSet};

use nix::sys::signal::Signal;
use tribunal_nemesis::fabric::PortOwner;

use super::{procfs, socket_tables};

/// Each id, with the start time that detects its reuse.
#[derive(Clone, Debug)]
pub(crate) struct ClientProcesses(Vec<(u32, Option<u64>)>);

impl ClientProcesses {
    pub(crate) fn find(first: u32) -> Self {
        Self(
            procfs::node_members(first)
                .into_iter()
                .map(|pid| (pid, procfs::start_time(pid)))
                .collect(),
        )
    }

    pub(crate) fn send(&self, signal: Signal) {
        for (pid, start) in &self.0 {
            if procfs::start_time(*pid) == *start {
                procfs::signal_process(*pid, signal);
            }
        }
    }
}

impl PortOwner for ClientProcesses {
    fn list_ports(&self) -> BTreeSet<u16> {
        let inodes: HashSet<u64> = self
            .0
            .iter()
            .flat_map(|it| procfs::socket_inodes(it.0))
            .collect();
        let sockets = socket_tables::read_open_tcp()
            .unwrap_or_default()
            .into_iter();
        sockets
            .filter(|it| inodes.contains(&it.inode))
            .map(|it| it.local.port())
            .collect()
    }
}
