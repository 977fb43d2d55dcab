//! What a short run without faults shows of a system.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tribunal_nemesis::fabric::UsedLink;
use tribunal_nemesis::faults::network::CLIENTS;
use tribunal_results::NodeId;
use tribunal_results::history::endpoint::group_name;
use tribunal_results::options::HumanDuration;

/// Fewer operations per second would leave a run without evidence.
const RATE_MIN: f64 = 15.0;

pub(crate) fn is_peer_link(link: &UsedLink) -> bool {
    ![&*link.from, &*link.to].contains(&CLIENTS)
}

/// The measurements, as stored in a run's `measured.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct SystemProfile {
    /// The longest start of a node, for each group. Nodes without a group have the name "".
    pub(crate) startup: BTreeMap<String, HumanDuration>,
    /// How long the nodes were ready before the system served, as until its first election.
    pub(crate) warm_up: HumanDuration,
    /// The number of clients, and how long they took to start.
    pub(crate) clients: usize,
    pub(crate) connect_seconds: f64,
    /// The mean number of outstanding calls.
    pub(crate) concurrency: f64,
    pub(crate) operations: BTreeMap<String, OperationProfile>,
    /// The slowest call, without the first of each client, which may have had to connect.
    #[serde(default)]
    pub(crate) slowest_call: HumanDuration,
    /// How long the load lasted, and how long after it the replicas agreed, if they must.
    pub(crate) load_seconds: f64,
    pub(crate) agreement: Option<HumanDuration>,
    pub(crate) lease: Option<HumanDuration>,
    /// The line that explains the move to the switch, if the system needed one.
    pub(crate) fabric_choice: Option<String>,
    /// A port that faults of links cannot reach, if it keeps its proxies.
    pub(crate) unproxied: Option<String>,
    /// Whether that port prevents a pass.
    #[serde(default)]
    pub(crate) needs_switch: bool,
    /// Whether a node seems to use a server outside of the run.
    #[serde(default)]
    pub(crate) reaches_host: bool,
    /// A Unix socket or a named pipe through which replicas may talk.
    pub(crate) local_endpoint: Option<String>,
    pub(crate) links: Vec<UsedLink>,
    /// The groups that have files, and those that get requests in a protocol that Tribunal parses.
    pub(crate) writing_groups: BTreeSet<String>,
    pub(crate) parsed_groups: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct OperationProfile {
    /// The 90th percentile.
    pub(crate) latency: HumanDuration,
    /// Calls per second.
    pub(crate) rate: f64,
    /// The nodes at which it succeeded.
    pub(crate) servers: BTreeSet<NodeId>,
    /// Whether several nodes were asked, and only one served it, too often for that to be chance.
    #[serde(default)]
    pub(crate) has_primary: bool,
}

impl SystemProfile {
    pub(super) fn latency(&self) -> Duration {
        self.operations
            .values()
            .map(|operation| operation.latency.0)
            .max()
            .unwrap_or_default()
    }

    pub(crate) fn rate(&self) -> f64 {
        self.operations
            .values()
            .map(|operation| operation.rate)
            .sum()
    }

    /// The highest rate that leaves no backlog, if the replicas fell behind in the baseline. They worked
    /// until they agreed. Half of that speed is left for a mix with more writes, and to catch up after faults.
    pub(crate) fn replicable_rate(&self) -> Option<f64> {
        let (load, lag) = (self.load_seconds, self.agreement?.0.as_secs_f64());
        (lag > load / 4.0).then(|| {
            (self.rate() * load / (load + lag) / 2.0)
                .ceil()
                .max(RATE_MIN)
        })
    }

    /// Whether these nodes may talk to each other. That is decided by their groups, since a link between
    /// two replicas may be idle only until a failover.
    pub(crate) fn are_linked(&self, a: &str, b: &str) -> bool {
        let groups = [group_name(a), group_name(b)];
        let mut between_nodes = self.links.iter().filter(|link| &*link.from != CLIENTS);
        a != b
            && between_nodes.any(|link| {
                let (from, to) = (group_name(&link.from), group_name(&link.to));
                link.from != link.to && ([from, to] == groups || [to, from] == groups)
            })
    }

    /// Those of the nodes that may talk to any other.
    pub(crate) fn find_talkers(&self, nodes: &[String]) -> Vec<String> {
        let talks = |node: &&String| nodes.iter().any(|other| self.are_linked(node, other));
        nodes.iter().filter(talks).cloned().collect()
    }

    /// Whether the baseline has shown that the system must keep its proxies.
    pub(crate) const fn rules_out_switch(&self) -> bool {
        self.reaches_host || self.unproxied.is_some()
    }

    /// Whether a node has served none of its clients.
    pub(crate) fn has_failing_node(&self) -> bool {
        let serves = |node: &NodeId| self.operations.values().any(|it| it.servers.contains(node));
        let mut client_links = self.links.iter().filter(|link| &*link.from == CLIENTS);
        client_links.any(|link| !serves(&link.to))
    }

    /// Whether a single one of several nodes serves some operation.
    pub(crate) fn has_primary(&self) -> bool {
        self.operations.values().any(|it| it.has_primary)
    }

    /// The longest start in this group, or else of any node.
    pub(crate) fn startup_of(&self, group: Option<&str>) -> Duration {
        let own = group.and_then(|group| self.startup.get(group));
        let longest = own.or(self.startup.values().max());
        longest.map(|time| time.0).unwrap_or_default()
    }

    /// How many busy clients keep the latency within `limit`, if the system serves one call at a time.
    pub(super) fn clients_within(&self, limit: Duration) -> usize {
        (self.concurrency.max(1.0)
            * limit.div_duration_f64(self.latency().max(Duration::from_micros(1)))) as usize
    }
}
