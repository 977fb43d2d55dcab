//! The processes of one adapter, for the faults that strike a lock's holder.

use std::collections::{BTreeSet, HashSet};
use std::fmt;
use std::sync::Arc;

use nix::sys::signal::Signal;
use tribunal_nemesis::context::HolderAction;
use tribunal_nemesis::fabric::{Fabric, PortOwner};

use super::{procfs, socket_tables};

/// Freezes, kills and cuts off adapters.
pub(crate) trait Adapters: fmt::Debug + Send + Sync {
    fn impair(&self, action: HolderAction, pid: u32, fabric: &Arc<Fabric>) -> Impairment;
}

/// Dropping this undoes the fault.
pub(crate) struct Impairment(Option<Box<dyn FnOnce() + Send>>);

impl Impairment {
    pub(crate) fn undone_by(undo: impl FnOnce() + Send + 'static) -> Self {
        Self(Some(Box::new(undo)))
    }
}

impl Drop for Impairment {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(|undo| undo());
    }
}

impl fmt::Debug for Impairment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Impairment")
    }
}

#[derive(Debug)]
pub(crate) struct AdapterProcesses;

impl Adapters for AdapterProcesses {
    fn impair(&self, action: HolderAction, pid: u32, fabric: &Arc<Fabric>) -> Impairment {
        let (processes, fabric) = (ClientProcesses::find(pid), Arc::clone(fabric));
        match action {
            HolderAction::Pause => {
                processes.send(Signal::SIGSTOP);
                Impairment::undone_by(move || processes.send(Signal::SIGCONT))
            }
            HolderAction::Kill => {
                processes.send(Signal::SIGKILL);
                Impairment(None)
            }
            HolderAction::Partition => {
                fabric.isolate_client(Some(Arc::new(processes)));
                Impairment::undone_by(move || fabric.isolate_client(None))
            }
        }
    }
}

/// Each id, with the start time that detects its reuse.
#[derive(Clone, Debug)]
struct ClientProcesses(Vec<(u32, Option<u64>)>);

impl ClientProcesses {
    fn find(first: u32) -> Self {
        Self(
            procfs::node_members(first)
                .into_iter()
                .map(|pid| (pid, procfs::start_time(pid)))
                .collect(),
        )
    }

    fn send(&self, signal: Signal) {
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
