//! A test in virtual time: a target under a workload.

use serde_json::{Value as Json, json};
use tribunal_checkers::Budget;
use tribunal_results::options::OptionError;
use tribunal_results::{Nanos, NodeId, RunRecord, Verdict};
use tribunal_targets::node::MILLISECOND;
use tribunal_targets::{NodeSpec, PlantedBug, RegisteredTarget};
use tribunal_workloads::Workload;

use super::faults;

/// A target under a workload.
#[derive(Clone)]
#[expect(missing_docs, reason = "self-explanatory fields need no documentation")]
pub struct Case {
    /// The target: a [`ReferenceTarget`](tribunal_targets::node::ReferenceTarget), of your own or built in.
    pub target: &'static dyn RegisteredTarget,
    pub options: Json,
    /// The planted bug of its nodes, if any.
    pub bug: Option<&'static PlantedBug>,
    pub workload: &'static dyn Workload,
    /// The options of the workload.
    pub load: Json,
    pub nodes: usize,
    pub clients: usize,
    /// The duration of the phase in which clients invoke operations, in virtual nanoseconds.
    pub time: Nanos,
    /// Operations per virtual second, of all clients together.
    pub rate: f64,
    /// The timeout of one operation, in virtual nanoseconds.
    pub timeout: Nanos,
    /// Whether single nodes are sometimes isolated from all others, but not from clients.
    pub isolates: bool,
}

impl Case {
    /// Combines a target and a workload, with options that suit virtual time.
    pub fn new(target: &'static dyn RegisteredTarget, workload: &'static dyn Workload) -> Self {
        let mut case = Self {
            target,
            options: json!({}),
            bug: None,
            workload,
            load: json!({}),
            nodes: 3,
            clients: 6,
            time: 1_500 * MILLISECOND,
            rate: 250.0,
            timeout: 250 * MILLISECOND,
            isolates: false,
        };
        apply_presets(&mut case);
        case
    }

    /// Creates the case that runs a planted bug under the workload that exposes it. Returns `None`
    /// if there is no such workload.
    #[doc(hidden)]
    pub fn of_bug(target: &'static dyn RegisteredTarget, bug: &'static PlantedBug) -> Option<Self> {
        let workload = tribunal_workloads::find(bug.workload)?;
        let mut case = Self::new(target, workload);
        case.bug = Some(bug);
        apply_presets(&mut case);
        Some(case)
    }

    /// Runs the workload's checkers on a record.
    pub fn judge(&self, record: &RunRecord) -> Vec<Verdict> {
        let checkers = self.workload.judges(&self.load).iter();
        let checkers = checkers.filter_map(|name| tribunal_checkers::find(name));
        checkers
            .map(|checker| checker.check(record, Budget::default()))
            .collect()
    }

    /// Whether any verdict reports an anomaly that the planted bug is expected to cause.
    #[doc(hidden)]
    pub fn shown(&self, verdicts: &[Verdict]) -> bool {
        let mut anomalies = verdicts.iter().flat_map(|verdict| &verdict.anomalies);
        self.bug
            .is_some_and(|bug| anomalies.any(|anomaly| bug.anomalies.contains(&&*anomaly.name)))
    }

    /// The number of operations after which a client moves to the next node.
    pub(super) fn ops_before_node_switch(&self) -> Option<u64> {
        self.workload.moves_after(&self.load)
    }

    /// The names of the faults that a schedule may contain: those that the target tolerates, and
    /// those that are needed to trigger its planted bug.
    pub(super) fn allowed_faults(&self) -> Vec<&'static str> {
        let mut names = self.target.facts().survives.to_vec();
        names.extend(self.bug.iter().flat_map(|bug| bug.faults));
        names.extend(self.isolates.then_some(faults::ISOLATE));
        names
    }
}

/// Describes a node whose messages are delivered by the simulation.
pub(super) fn node_spec(id: &NodeId, nodes: &[NodeId], options: &Json) -> NodeSpec {
    let address = ([127, 0, 0, 1], 1).into();
    let others = nodes.iter().filter(|other| *other != id);
    NodeSpec {
        id: id.clone(),
        listen: address,
        peers: others.map(|other| (other.clone(), address)).collect(),
        advertised: None,
        nodes: nodes.to_vec(),
        data: "unused".into(),
        bug: None,
        options: options.clone(),
    }
}

pub(super) fn option_error(error: OptionError) -> anyhow::Error {
    anyhow::anyhow!("option {:?}: {}", error.path, error.message)
}

/// Overrides the defaults for particular targets and bugs.
fn apply_presets(case: &mut Case) {
    match case.target.name() {
        "lock-lamport" | "lock-manager" | "lock-ring" => {
            case.options = json!({ "lease_ms": 150 });
        }
        "lock-quorum" => case.options = json!({ "lease_ms": 300, "ttl_ms": 250 }),
        "semaphore" => case.options = json!({ "lease_ms": 150, "wait_ms": 80 }),
        "paxos-kv" | "raft-kv" => {
            case.options = json!({ "election_ms": 60, "snapshot_every": 20 });
            case.isolates = true;
        }
        "primary-backup" => {
            case.options = json!({ "silence_ms": 150 });
            // This target guarantees nothing to clients that change nodes.
            case.load = json!({ "moves_after": 0 });
        }
        _ => {}
    }
    match case.bug.map(|bug| bug.name) {
        // With a single acceptor, no other node remembers the forgotten promise.
        Some("forget-promise") => case.options["members"] = json!(["n1"]),
        // With more concurrent operations, each fault affects more of them, which exposes these
        // bugs sooner.
        Some("minority-commit" | "stale-read") => (case.clients, case.rate) = (12, 800.0),
        Some("learner-counts" | "removed-disrupts") => {
            case.nodes = 5;
            case.options["members"] = json!(["n1", "n2", "n3"]);
        }
        Some("commit-old-term") => case.nodes = 5,
        Some("early-change") => {
            case.nodes = 5;
            case.options["members"] = json!(["n1", "n2", "n3", "n4"]);
        }
        // At the default isolation level, the primary also certifies read-only transactions. It
        // would reject the fractured read and so hide the bug.
        Some("fractured-read") => case.options = json!({ "level": "serializable" }),
        _ => {}
    }
}
