//! A node's configuration, launch settings and status, and network topologies.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tribunal_results::NodeId;

/// Tells a node or a client which address to dial in order to reach a node. Different senders may
/// reach the same node at different addresses.
pub trait Router: Send + Sync {
    /// The address at which `from` (a node, or `clients`) reaches `to`.
    fn address(&self, from: &str, to: &str) -> Option<SocketAddr>;
}

/// The configuration that a node starts with.
#[derive(Clone, Debug)]
pub struct NodeSpec {
    /// The node's name.
    pub id: NodeId,
    /// The address that the node listens on.
    pub listen: SocketAddr,
    /// Every other node, in order, with the address at which *this* node reaches it.
    pub peers: Vec<(NodeId, SocketAddr)>,
    /// The address that the node must advertise, and that all other nodes dial. It is set only for
    /// targets that [advertise one address](crate::target::Target::advertises_one_address). With
    /// those targets, a given peer has the same address in every node's `peers` list.
    pub advertised: Option<SocketAddr>,
    /// All nodes of the cluster in order, including this one.
    pub nodes: Vec<NodeId>,
    /// The node's data directory, which survives restarts. The node's `stdout` and `stderr` log
    /// files are in the parent directory.
    pub data: PathBuf,
    /// The planted bug to enable, if any.
    pub bug: Option<String>,
    /// The target's options, as given in the suite file.
    pub options: Json,
}

impl NodeSpec {
    /// The names of all other nodes, in order.
    pub fn others(&self) -> Vec<NodeId> {
        self.peers.iter().map(|(id, _)| id.clone()).collect()
    }
}

#[cfg(test)]
impl NodeSpec {
    /// Creates a spec for tests: that of node number `own` (counted from 1) in a cluster of `count`
    /// nodes. Node `n1` listens on 10.0.0.1:21000, `n2` on 10.0.0.2:21000, and so on.
    pub(crate) fn example(own: u8, count: u8) -> Self {
        let name = |n: u8| NodeId::from(format!("n{n}"));
        let address = |n: u8| SocketAddr::from(([10, 0, 0, n], 21_000));
        let others = (1..=count).filter(|n| *n != own);
        Self {
            id: name(own),
            listen: address(own),
            peers: others.map(|n| (name(n), address(n))).collect(),
            advertised: None,
            nodes: (1..=count).map(name).collect(),
            data: format!("/run/n{own}").into(),
            bug: None,
            options: Json::Null,
        }
    }
}

/// How to stop a node's process at the end of the run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum StopMethod {
    /// Send SIGTERM to the process.
    #[default]
    Terminate,
    /// Send the signal with this number to the process.
    Signal(i32),
    /// Run this command line to stop the process.
    Command(Vec<String>),
}

/// What a node reads on its standard input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StandardInput {
    /// A file or a named pipe.
    File(PathBuf),
    /// This text. The input then stays open for as long as the node runs.
    Text(String),
}

/// How to start a node's process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Launch {
    /// The program to run. Defaults to the current executable.
    pub program: Option<PathBuf>,
    /// The program's arguments.
    pub args: Vec<String>,
    /// Environment variables to add for the process.
    pub env: Vec<(String, String)>,
    /// Files written before each start, with their contents.
    pub files: Vec<(PathBuf, String)>,
    /// How the process is stopped at the end of the run.
    #[doc(hidden)]
    pub stop: StopMethod,
    /// The working directory. Defaults to the node's own directory.
    pub cwd: Option<PathBuf>,
    /// The standard input. By default, it ends at once.
    #[doc(hidden)]
    pub stdin: Option<StandardInput>,
    /// The file that receives standard output. Defaults to the node's log.
    #[doc(hidden)]
    pub stdout: Option<PathBuf>,
    /// The container to run in. Without one, the process runs directly on the host.
    #[doc(hidden)]
    pub container: Option<Container>,
}

/// A container that isolates a node from the host's files, processes and host names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Container {
    /// The name of the image, or a directory with the root file system.
    pub image: String,
    /// Host files and directories to mount into the container.
    pub mounts: Vec<ContainerMount>,
    /// The content of the container's `/etc/hosts`.
    pub hosts: String,
    /// The container's host name.
    pub hostname: String,
    /// The user's name or id, optionally followed by `:` and a group. Empty means root.
    pub user: String,
    /// The working directory. Empty means `/`.
    pub cwd: PathBuf,
}

/// A host file or directory that is mounted into a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerMount {
    /// The path on the host.
    pub source: PathBuf,
    /// The path inside the container.
    pub path: PathBuf,
    /// Whether the mount is read-only.
    pub read_only: bool,
    /// Whether the mount is a volume. A missing volume is created and filled with the image's files
    /// at `path`.
    pub is_volume: bool,
}

/// The status that a node reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Whether the node can serve clients now.
    pub ready: bool,
    /// The node's role: `coordinator`, `replica`, `leader`, …
    pub role: String,
    /// The leader, as far as the node knows.
    pub leader: Option<NodeId>,
    /// Free text for logs, such as the reason why the node is not ready.
    pub detail: String,
    /// The members, as far as the node knows; `None` if the membership is fixed.
    pub members: Option<Vec<NodeId>>,
}

#[doc(hidden)]
impl Status {
    /// Creates a status without a leader or a member list.
    pub(crate) fn new(ready: bool, role: &str, detail: impl Into<String>) -> Self {
        Self {
            ready,
            role: role.to_owned(),
            detail: detail.into(),
            ..Self::default()
        }
    }

    /// Whether `node`, which reported this status, considers itself the leader. If the status names
    /// no `leader`, the answer is [`has_leading_role`](Self::has_leading_role).
    pub fn is_of_leader(&self, node: &NodeId) -> bool {
        match &self.leader {
            Some(leader) => leader == node,
            None => self.has_leading_role(),
        }
    }

    /// Whether the role is `leader`, `primary` or `master`.
    pub fn has_leading_role(&self) -> bool {
        let role = self.role.trim();
        let names = ["leader", "primary", "master"];
        names.iter().any(|name| role.eq_ignore_ascii_case(name))
    }
}

/// A change of the cluster's members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds this node to the cluster.
    Add(NodeId),
    /// Removes this node from the cluster.
    Remove(NodeId),
}

/// A named bug built into a reference target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlantedBug {
    /// The name that selects the bug with `bug:` in a suite.
    pub name: &'static str,
    /// A one-line description of the defect.
    pub about: &'static str,
    /// The workload that exposes the bug.
    pub workload: &'static str,
    /// The faults needed to expose the bug, if any.
    pub faults: &'static [&'static str],
    /// The anomalies that the bug causes. A checker must find at least one of them.
    pub anomalies: &'static [&'static str],
}

/// The network topology: which nodes are linked. Links are always bidirectional.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum TopologyShape {
    /// Every node is linked to every other.
    #[default]
    Mesh,
    /// Each node is linked to its neighbours in the list, and the last to the first.
    Ring,
    /// Every node is linked to the first one.
    Star,
    /// A binary tree: node `i` (counted from 1) is linked to its parent `i / 2`.
    Tree,
}

#[doc(hidden)]
impl TopologyShape {
    /// Whether the nodes with the zero-based indices `i` and `j` are linked, in a cluster of
    /// `count` nodes.
    pub const fn links(self, i: usize, j: usize, count: usize) -> bool {
        let (low, high) = if i < j { (i, j) } else { (j, i) };
        match self {
            Self::Mesh => low != high,
            Self::Ring => high == low + 1 || (low == 0 && high + 1 == count && high != low),
            Self::Star => low == 0 && high != 0,
            Self::Tree => low != high && high.div_ceil(2) == low + 1,
        }
    }
}

impl fmt::Display for TopologyShape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Mesh => "mesh",
            Self::Ring => "ring",
            Self::Star => "star",
            Self::Tree => "tree",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The links of five nodes, as pairs of positions, the smaller one first.
    fn links(shape: TopologyShape) -> Vec<(usize, usize)> {
        let pairs = (0..5).flat_map(|i| (i..5).map(move |j| (i, j)));
        let linked: Vec<_> = pairs.filter(|(i, j)| shape.links(*i, *j, 5)).collect();
        for i in 0..5 {
            for j in 0..5 {
                assert_eq!(shape.links(i, j, 5), shape.links(j, i, 5));
            }
        }
        linked
    }

    #[test]
    fn each_shape_has_its_links() {
        assert_eq!(links(TopologyShape::Mesh).len(), 10);
        assert_eq!(
            links(TopologyShape::Ring),
            [(0, 1), (0, 4), (1, 2), (2, 3), (3, 4)]
        );
        assert_eq!(links(TopologyShape::Star), [(0, 1), (0, 2), (0, 3), (0, 4)]);
        assert_eq!(links(TopologyShape::Tree), [(0, 1), (0, 2), (1, 3), (1, 4)]);
        assert!(!TopologyShape::Ring.links(0, 0, 1) && TopologyShape::Ring.links(0, 1, 2));
    }
}
