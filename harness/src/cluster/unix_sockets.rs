//! Finds the traffic between nodes over Unix sockets and named pipes, which no fabric carries.
//!
//! The kernel names the other end of an open connection. That misses datagrams and short connections. But
//! any use of a socket updates the access time of its file, which shows that *someone* has used it.

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::{fs, io};

use nix::sys::statvfs::{FsFlags, statvfs};
use tribunal_nemesis::fabric::Fabric;
use tribunal_nemesis::fabric::switch::NodeNetwork;
use tribunal_results::NodeId;
use tribunal_results::history::endpoint::group_name;

use super::channels::{ChannelFindings, OpenChannels, Suspicion};
use super::socket_query::SocketQuery;
use super::socket_tables::{self, OWN_NETWORK, UnixRole, UnixSocket, in_network};

/// How often the connections are listed in a row, if the listener of a replica is in use. A connection may
/// last for only one message, and leaves no trace.
const LOOKS: usize = 200;

pub(super) struct UnixInspector {
    nodes: Vec<NodeId>,
    /// Empty with proxies. An accepted socket is listed in the network of its *client*.
    homes: Vec<NodeNetwork>,
    queries: io::Result<Vec<SocketQuery>>,
    /// The named sockets that are older than the nodes.
    earlier: HashSet<u64>,
}

/// Only a file whose access time has never changed proves the opposite.
fn may_have_been_used(name: &Path, pid: u32) -> bool {
    let file = match name.strip_prefix("/") {
        Ok(path) => Path::new(&format!("/proc/{pid}/root")).join(path),
        Err(_) => Path::new(&format!("/proc/{pid}/cwd")).join(name),
    };
    let has_access_times = statvfs(&file).is_ok_and(|it| !it.flags().contains(FsFlags::ST_NOATIME));
    let is_unused = |it: fs::Metadata| it.accessed().ok() == it.modified().ok();
    // A fault may just have killed the process.
    let is_alive = || Path::new(&format!("/proc/{pid}/root")).exists();
    !(has_access_times && fs::metadata(&file).is_ok_and(is_unused)) && is_alive()
}

/// Whether the kernel has chosen the name (`unix(7)`), as it does for clients such as Go's for journald.
fn is_autobound(name: &Path) -> bool {
    let digits = name.to_str().and_then(|name| name.strip_prefix('@'));
    digits.is_some_and(|it| it.len() == 5 && it.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

fn are_replicas(a: &NodeId, b: &NodeId) -> bool {
    a != b && group_name(a) == group_name(b)
}

fn describe_use(node: &NodeId, kind: &str, name: &Path) -> String {
    format!(
        "{node} uses the {kind} {}",
        name.to_string_lossy().escape_debug()
    )
}

fn in_each_network<T: Send>(
    homes: &[NodeNetwork],
    work: fn(&Path) -> io::Result<T>,
) -> io::Result<Vec<T>> {
    if homes.is_empty() {
        return Ok(vec![work(Path::new(OWN_NETWORK))?]);
    }
    homes.iter().map(|home| in_network(home, work)).collect()
}

impl UnixInspector {
    pub(super) fn new(nodes: Vec<NodeId>, fabric: &Fabric) -> Self {
        let homes = Vec::from_iter(nodes.iter().filter_map(|node| fabric.home(node).cloned()));
        let earlier = socket_tables::read_named_unix(Path::new(OWN_NETWORK));
        Self {
            nodes,
            queries: in_each_network(&homes, |_| SocketQuery::open()),
            homes,
            earlier: earlier.iter().flatten().map(|it| it.inode).collect(),
        }
    }

    pub(super) fn read_sockets(&self) -> io::Result<Vec<UnixSocket>> {
        let tables = in_each_network(&self.homes, socket_tables::read_named_unix)?;
        let mut sockets = Vec::from_iter(tables.into_iter().flatten());
        sockets.retain(|it| it.role != UnixRole::Unconnected && !self.earlier.contains(&it.inode));
        Ok(sockets)
    }

    fn list_peers(&self) -> Result<HashMap<u64, u64>, String> {
        let mut peers = HashMap::new();
        for query in self.queries.as_ref().map_err(ToString::to_string)? {
            peers.extend(query.list_peers().map_err(|error| error.to_string())?);
        }
        Ok(peers)
    }

    fn is_replica(&self, node: &NodeId) -> bool {
        self.nodes.iter().any(|other| are_replicas(node, other))
    }

    /// The channel of a node without replicas is one to a dependency, which a suite may intend.
    fn limit(&self, node: &NodeId, suspicion: Suspicion) -> Suspicion {
        if self.is_replica(node) {
            suspicion
        } else {
            Suspicion::Low
        }
    }

    /// `update` adds the channels that nodes have opened since.
    pub(super) fn inspect(
        &self,
        open: &mut OpenChannels,
        update: impl Fn(&mut OpenChannels),
        findings: &mut ChannelFindings,
    ) {
        self.inspect_pipes(open, findings);
        let sockets = match self.read_sockets() {
            Ok(sockets) => sockets,
            Err(error) => {
                let text = format!("the Unix sockets of the nodes cannot be listed ({error})");
                return findings.add_local(Suspicion::High, text);
            }
        };
        let owned = sockets
            .iter()
            .filter_map(|it| Some((it, open.sockets.get(&it.inode)?)));
        let owned = Vec::from_iter(owned);
        self.report_hidden_processes(&sockets, open, findings);
        if owned.is_empty() {
            return;
        }
        let (peers, mut looks) = (self.list_peers(), 1);
        for (socket, (node, pid)) in owned {
            let mut text = describe_use(node, "Unix socket", &socket.name);
            let suspicion = match (socket.role, &peers) {
                (UnixRole::Connection, Ok(_)) => continue,
                (UnixRole::Connection, Err(error)) => {
                    text += &format!(", whose clients cannot be identified ({error})");
                    Suspicion::High
                }
                // It receives only from its peer.
                (UnixRole::Datagrams, Ok(peers)) if peers.contains_key(&socket.inode) => continue,
                _ if !may_have_been_used(&socket.name, *pid) => continue,
                (UnixRole::Datagrams, _) if is_autobound(&socket.name) => {
                    if !self.is_replica(node) {
                        continue;
                    }
                    Suspicion::Medium
                }
                // Clients and administrators use streams.
                (UnixRole::Datagrams, _) => Suspicion::High,
                _ if !self.is_replica(node) => Suspicion::Low,
                _ => {
                    looks = LOOKS;
                    Suspicion::Medium
                }
            };
            findings.add_local(self.limit(node, suspicion), text);
        }
        let mut known = HashMap::new();
        for peers in peers
            .into_iter()
            .chain((1..looks).flat_map(|_| self.list_peers()))
        {
            if peers != known && findings.local_bypass.is_none() {
                update(open);
                inspect_connections(&peers, open, findings);
                known = peers;
            }
        }
    }

    fn report_hidden_processes(
        &self,
        sockets: &[UnixSocket],
        open: &OpenChannels,
        findings: &mut ChannelFindings,
    ) {
        for (node, text) in &open.hidden {
            // Any new listener or datagram socket without a known owner may belong to the hidden process.
            let is_unclaimed =
                |it: &UnixSocket| it.role != UnixRole::Connection && open.owner(it.inode).is_none();
            let suspicion = if sockets.iter().any(is_unclaimed) {
                Suspicion::High
            } else {
                Suspicion::Medium
            };
            findings.add_local(self.limit(node, suspicion), text.clone());
        }
    }

    fn inspect_pipes(&self, open: &OpenChannels, findings: &mut ChannelFindings) {
        for (name, nodes) in open.pipes.values() {
            for node in nodes
                .iter()
                .filter(|it| nodes.len() > 1 || self.is_replica(it))
            {
                let is_shared = nodes.iter().any(|other| are_replicas(node, other));
                let suspicion = if is_shared {
                    Suspicion::High
                } else {
                    Suspicion::Medium
                };
                findings.add_local(
                    self.limit(node, suspicion),
                    describe_use(node, "named pipe", name),
                );
            }
        }
    }
}

fn inspect_connections(
    peers: &HashMap<u64, u64>,
    open: &OpenChannels,
    findings: &mut ChannelFindings,
) {
    let ends = peers
        .iter()
        .filter_map(|(a, b)| open.owner(*a).zip(open.owner(*b)));
    for (a, b) in ends.filter(|(a, b)| a != b) {
        let text = format!(
            "{} and {} are connected over a Unix socket",
            a.min(b),
            a.max(b)
        );
        if are_replicas(a, b) {
            findings.local_bypass.get_or_insert(text);
        } else {
            findings.add_local(Suspicion::Low, text);
        }
    }
}
