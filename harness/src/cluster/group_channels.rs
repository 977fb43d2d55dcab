//! Looks for the sockets and files through which a group could matter to the others, without any traffic in
//! the fabric. What cannot be inspected counts as shared.

use std::collections::{BTreeSet, HashMap};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::sys::stat::Mode;
use tribunal_results::history::endpoint::group_of;

use super::channels::{NodeProcesses, OpenChannels};
use super::node::ClusterNode;
use super::processes::Cluster;
use super::socket_tables::{self, UnixRole};

impl Cluster {
    pub(super) fn shares_channel(&self, group: &str) -> io::Result<bool> {
        let is_own = |node: &str| group_of(node) == Some(group);
        let processes = self.node_processes();
        let nodes = self.nodes.iter().map(|node| &**node);
        let (own, others): (Vec<_>, Vec<_>) = nodes.partition(|node| is_own(node.id()));
        let pids = |is_wanted: bool| {
            let wanted = processes
                .iter()
                .filter(move |(node, _)| is_own(node) == is_wanted);
            wanted.flat_map(|(_, pids)| pids.iter().copied())
        };
        let (own_files, other_files) = (list_open_files(pids(true)), list_open_files(pids(false)));
        let inherited = list_open_files([std::process::id()].into_iter());
        let shares_file = own_files.iter().any(|(id, is_written)| {
            !inherited.contains_key(id)
                && other_files
                    .get(id)
                    .is_some_and(|other| *other || *is_written)
        });
        let serves_clients = own.iter().any(|node| node.serves_clients);
        Ok(serves_clients
            || shares_file
            || names_common_path(&own, &others)
            || self.may_share_socket(&processes, is_own)?)
    }

    fn may_share_socket(
        &self,
        processes: &NodeProcesses,
        is_own: impl Fn(&str) -> bool,
    ) -> io::Result<bool> {
        let mut open = OpenChannels::default();
        open.update(processes, &OpenChannels::of_controller());
        let own = self.nodes.iter().filter(|node| is_own(node.id()));
        let addresses = Vec::from_iter(own.map(|node| node.location.listen));
        for node in &self.nodes {
            let network = &node.location.network;
            let is_held = |inode: u64| open.owner(inode) == Some(node.id());
            let inet = socket_tables::read_tcp_and_udp(network)?;
            let mut inet = inet.iter().filter(|socket| is_held(socket.inode));
            let has_other_port = inet.any(|socket| match is_own(node.id()) {
                true => socket.local.port() != node.location.listen.port(),
                false => addresses.contains(&socket.remote),
            });
            let unix = socket_tables::read_named_unix(network)?;
            // The others do not know the names in a node's own directory, unless their commands have them.
            let is_public = |name: &Path| {
                name.to_string_lossy().starts_with('@')
                    || (name.is_absolute() && !name.starts_with(&node.spec.data))
            };
            let mut unix = unix.iter().filter(|socket| is_held(socket.inode));
            if has_other_port
                || unix.any(|socket| socket.role == UnixRole::Connection || is_public(&socket.name))
            {
                return Ok(true);
            }
        }
        Ok(!open.hidden.is_empty())
    }
}

/// The files and named pipes that these processes have open, by device and inode, and whether for writing.
fn list_open_files(processes: impl Iterator<Item = u32>) -> HashMap<[u64; 2], bool> {
    let mut files = HashMap::new();
    let descriptors = processes.flat_map(|pid| {
        fs::read_dir(format!("/proc/{pid}/fd"))
            .into_iter()
            .flatten()
    });
    for descriptor in descriptors.flatten() {
        let is_named = fs::read_link(descriptor.path())
            .is_ok_and(|name| name.is_absolute() && !name.starts_with("/dev/null"));
        if let (true, Ok(link), Ok(file)) = (
            is_named,
            descriptor.metadata(),
            fs::metadata(descriptor.path()),
        ) {
            *files.entry([file.dev(), file.ino()]).or_default() |=
                link.mode() & Mode::S_IWUSR.bits() != 0;
        }
    }
    files
}

impl ClusterNode {
    /// The existing paths in the node's arguments and environment.
    fn list_named_paths(&self) -> BTreeSet<PathBuf> {
        let launch = self.context.target.launch(&self.spec);
        let texts = launch
            .args
            .iter()
            .chain(launch.env.iter().map(|(_, value)| value));
        let words = texts.flat_map(|text| text.split([' ', '=', ':', ',', '?', '\'', '"']));
        let paths = words
            .filter(|word| word.contains('/'))
            .map(|word| self.spec.data.join(word));
        paths
            .chain(launch.cwd)
            .flat_map(|path| resolve(&path))
            .collect()
    }
}

/// The file at this path, or else those whose names begin with it, as `jobs.log` does with `jobs`.
fn resolve(path: &Path) -> Vec<PathBuf> {
    if let Ok(file) = path.canonicalize() {
        return vec![file];
    }
    let (Some(folder), Some(stem)) = (path.parent(), path.file_name()) else {
        return Vec::new();
    };
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_name().as_bytes().starts_with(stem.as_bytes()))
        .filter_map(|entry| entry.path().canonicalize().ok())
        .collect()
}

/// Whether both sides name a path that has changed during the run, or one names the other's data. Programs may
/// open such a file only for a moment.
fn names_common_path(own: &[&ClusterNode], others: &[&ClusterNode]) -> bool {
    let list = |nodes: &[&ClusterNode]| {
        BTreeSet::from_iter(nodes.iter().flat_map(|node| node.list_named_paths()))
    };
    let (own_paths, other_paths) = (list(own), list(others));
    let is_inside = |paths: &BTreeSet<PathBuf>, nodes: &[&ClusterNode]| {
        let mut directories = nodes
            .iter()
            .filter_map(|node| node.dir().canonicalize().ok());
        directories.any(|directory| paths.iter().any(|path| path.starts_with(&directory)))
    };
    let start = own
        .first()
        .and_then(|node| node.dir().metadata().ok()?.created().ok());
    let has_changed =
        |path: &PathBuf| path.metadata().and_then(|file| file.modified()).ok() >= start;
    is_inside(&own_paths, others)
        || is_inside(&other_paths, own)
        || own_paths.intersection(&other_paths).any(has_changed)
}
