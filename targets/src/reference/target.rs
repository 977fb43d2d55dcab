//! The code that all reference targets share. Their nodes are processes of the `tribunal`
//! executable itself.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value as Json;
use tribunal_results::history::replica::ReplicaReport;
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_results::text::join;
use tribunal_results::{Assumptions, NodeId, OperationKind, Reason};

use super::{ALL, client};
use crate::node::{
    self, Launch, Machine, MemberChange, NodeError, NodeSpec, ReferenceTarget, Status,
};
use crate::target::{Client, ClientSpec, Pending, Probe, RegisteredTarget, System, TargetFacts};

impl RegisteredTarget for ReferenceTarget {
    fn facts(&self) -> TargetFacts {
        TargetFacts {
            name: self.name,
            about: self.about,
            claims: self.claims,
            operations: self.operations,
            survives: self.survives,
            shape: self.shape,
            bugs: self.bugs,
            ..TargetFacts::DEFAULT
        }
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        (self.configure)(&Json::Null).ok()?.options_schema()
    }

    fn with_options(&'static self, options: &Json) -> Arc<dyn System> {
        Arc::new(ReferenceSystem {
            target: self,
            options: options.clone(),
        })
    }

    fn reference(&self) -> Option<&Self> {
        Some(self)
    }
}

/// A reference target with its options. They stay JSON, because each node parses them itself.
struct ReferenceSystem {
    target: &'static ReferenceTarget,
    options: Json,
}

impl System for ReferenceSystem {
    fn target(&self) -> &'static dyn RegisteredTarget {
        self.target
    }

    fn understands(&self, _: &[NodeId]) -> Result<Vec<OperationKind>, OptionError> {
        (self.target.configure)(&self.options)?;
        Ok(self.target.operations.to_vec())
    }

    fn assume(&self, assume: &mut Assumptions) {
        // A reference node answers from its own state and persists that state, so its reads are
        // monotonic.
        assume.monotone = true;
        // Ignore invalid options here, since `understands` reports them.
        if let Ok(options) = (self.target.configure)(&self.options) {
            options.assume(assume);
        }
    }

    fn launch(&self, spec: &NodeSpec) -> Launch {
        let mut args = vec!["node".to_owned(), self.target.name.to_owned()];
        let mut option = |name: &str, value: String| args.extend([name.to_owned(), value]);
        option("--id", spec.id.to_string());
        option("--listen", spec.listen.to_string());
        for (peer, address) in &spec.peers {
            option("--peer", format!("{peer}={address}"));
        }
        option("--nodes", spec.nodes.join(","));
        option("--data", spec.data.display().to_string());
        if let Some(bug) = &spec.bug {
            option("--bug", bug.clone());
        }
        if !spec.options.is_null() {
            option("--options", spec.options.to_string());
        }
        Launch {
            program: None,
            args,
            ..Launch::default()
        }
    }

    /// Substitutes the version for `{{version}}` in the options.
    fn launch_as(&self, spec: &NodeSpec, version: &str) -> Launch {
        let options = spec.options.to_string().replace("{{version}}", version);
        self.launch(&NodeSpec {
            options: serde_json::from_str(&options).unwrap_or_else(|_| spec.options.clone()),
            ..spec.clone()
        })
    }

    fn status<'a>(&'a self, _: &'a NodeId, address: SocketAddr) -> Pending<'a, io::Result<Status>> {
        Box::pin(client::status(address))
    }

    fn has_cheap_status(&self) -> bool {
        true
    }

    fn has_replica_report(&self, _: &NodeId) -> bool {
        (self.target.configure)(&Json::Null).is_ok_and(|options| options.has_replica_report())
    }

    fn replica_report<'a>(
        &'a self,
        _: &'a NodeId,
        address: SocketAddr,
    ) -> Pending<'a, Option<ReplicaReport>> {
        Box::pin(client::query_replica(address))
    }

    fn probe(&self, address: SocketAddr) -> Option<Box<dyn Probe>> {
        Some(Box::new(client::StatusClient::new(address)))
    }

    fn open<'a>(&'a self, spec: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>> {
        Box::pin(client::open(spec))
    }

    fn change_members<'a>(
        &'a self,
        node: &'a NodeId,
        address: SocketAddr,
        change: &'a MemberChange,
    ) -> Option<Pending<'a, Result<(), Reason>>> {
        let request = self.target.change_members?(change);
        Some(Box::pin(client::send_admin_request(node, address, request)))
    }
}

/// Runs a node of the target until SIGTERM. If `stamp_messages` is set, messages between nodes
/// carry [logical clocks](node::stamp).
///
/// # Errors
/// The node cannot start, or a write to its log fails.
pub async fn run(target: &str, spec: NodeSpec, stamp_messages: bool) -> Result<(), NodeError> {
    let machine = machine(target, &spec)?;
    node::run(target, machine, spec, stamp_messages).await
}

/// Creates the machine of a node, after checking all arguments.
///
/// # Errors
/// The target, the node names, the bug or an option is invalid.
pub fn machine(target: &str, spec: &NodeSpec) -> Result<Box<dyn Machine>, NodeError> {
    let target_row = ALL.iter().find(|row| row.name() == target);
    let reference = target_row
        .and_then(|row| row.reference())
        .ok_or_else(|| unknown_target_error(target))?;
    check_peer_list(spec)?;
    if let Some(bug) = &spec.bug
        && !reference.bugs.iter().any(|row| row.name == bug)
    {
        return Err(NodeError::UnknownBug {
            target: target.to_owned(),
            bug: bug.clone(),
            known: join(reference.bugs.iter().map(|row| row.name), ", "),
        });
    }
    let machine = (reference.configure)(&spec.options).and_then(|options| options.machine(spec));
    machine.map_err(|error| NodeError::Option {
        target: target.to_owned(),
        error,
    })
}

fn unknown_target_error(name: &str) -> NodeError {
    NodeError::UnknownTarget {
        name: name.to_owned(),
        known: join(ALL.iter().map(|target| target.name()), ", "),
    }
}

/// Checks that the node is in the node list once, and that its peers are all other nodes in order.
fn check_peer_list(spec: &NodeSpec) -> Result<(), NodeError> {
    let others: Vec<&NodeId> = spec.nodes.iter().filter(|id| **id != spec.id).collect();
    let peers: Vec<&NodeId> = spec.peers.iter().map(|(id, _)| id).collect();
    if others.len() + 1 == spec.nodes.len() && others == peers {
        return Ok(());
    }
    Err(NodeError::Spec(format!(
        "node {} must be in the node list {:?}, and its peers must be all other nodes in that order; got {peers:?}",
        spec.id, spec.nodes
    )))
}

/// One day in milliseconds: the upper limit for options that set a lease or a wait time.
pub(super) const DAY_MS: i64 = 24 * 60 * 60 * 1_000;
/// The `MAX` of an integer option that has no upper limit.
pub(super) const UNLIMITED: i64 = i64::MAX;

/// Deserializes an integer between `MIN` and `MAX`, inclusive.
pub(super) fn int_in_range<'de, const MIN: i64, const MAX: i64, D, N>(
    deserializer: D,
) -> Result<N, D::Error>
where
    D: Deserializer<'de>,
    N: TryFrom<i64>,
{
    let number = i64::deserialize(deserializer)?;
    let is_in_range = (MIN..=MAX).contains(&number);
    let converted = is_in_range.then(|| N::try_from(number).ok()).flatten();
    converted.ok_or_else(|| match MAX {
        UNLIMITED => D::Error::custom(format!("must be at least {MIN}")),
        _ => D::Error::custom(format!("must be from {MIN} to {MAX}")),
    })
}

/// Deserializes an optional list of nodes that is not empty and has no duplicates.
pub(super) fn distinct_nodes<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<NodeId>>, D::Error> {
    let members = Option::<Vec<NodeId>>::deserialize(deserializer)?;
    let nodes = members.as_deref().unwrap_or_default();
    let distinct: BTreeSet<&NodeId> = nodes.iter().collect();
    if distinct.len() < nodes.len() || members.as_ref().is_some_and(Vec::is_empty) {
        let text = "must list at least one node, without duplicates";
        return Err(D::Error::custom(text));
    }
    Ok(members)
}

/// Declares a target's `enum Bug` of planted bugs. The first block sets the default `workload` and
/// `anomalies`, and `faults` defaults to none. Each following block has a variant's name and the
/// fields of its [`PlantedBug`](crate::node::PlantedBug). The target implements a bug as a branch
/// on that variant, next to the correct code.
macro_rules! planted_bugs {
    ({ $($defaults:tt)* } $($(#[$meta:meta])* $bug:ident { $($fields:tt)* })*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Bug {
            $($(#[$meta])* $bug,)*
        }

        impl Bug {
            const DEFAULTS: $crate::node::PlantedBug =
                $crate::node::PlantedBug { name: "", about: "", faults: &[], $($defaults)* };

            #[allow(clippy::needless_update, reason = "`..DEFAULTS` is redundant for bugs that set every field, but the macro needs it for the rest")]
            pub(crate) const ALL: &'static [$crate::node::PlantedBug] =
                &[$($crate::node::PlantedBug { $($fields)* ..Self::DEFAULTS }),*];

            pub(crate) fn from_spec(spec: &$crate::node::NodeSpec) -> Option<Self> {
                let name = spec.bug.as_deref()?;
                let mut rows = Self::ALL.iter().zip([$(Self::$bug),*]);
                rows.find_map(|(row, bug)| (row.name == name).then_some(bug))
            }
        }
    };
}

pub(super) use planted_bugs;

/// Concatenates constant lists of fault names.
macro_rules! faults {
    ($first:expr $(, $list:expr)*) => {
        &$crate::concat_lists::<&str, { $first.len() $(+ $list.len())* }>(&[$first $(, $list)*])
    };
}

pub(super) use faults;

/// The names of the faults that crash or pause nodes, or that delay, partition, reset or refuse
/// connections.
pub(super) const CRASHES: &[&str] = &[
    "kill",
    "restart",
    "pause",
    "delay",
    "partition",
    "reset",
    "refuse",
];

/// The faults in [`CRASHES`], plus lost, duplicated and reordered messages.
pub(super) const CRASHES_AND_LOST_MESSAGES: &[&str] =
    faults!(CRASHES, &["omission", "duplication", "reordering"]);

pub(super) const MEMBER_CHANGES: &[&str] = &["add-node", "remove-node", "replace-node"];
pub(super) const DISK_FAULTS: &[&str] = &["disk-full", "disk-error", "slow-fsync", "lose-unsynced"];

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tribunal_results::options::decode;

    use super::*;

    #[test]
    fn launch_passes_the_whole_spec_as_arguments() {
        let spec = NodeSpec {
            id: "n1".into(),
            listen: ([127, 0, 0, 1], 4000).into(),
            peers: vec![("n2".into(), ([127, 0, 0, 2], 4001).into())],
            advertised: None,
            nodes: vec!["n1".into(), "n2".into()],
            data: "/tmp/n1".into(),
            bug: Some("read-one".into()),
            options: serde_json::json!({ "a": 1 }),
        };
        let launch = crate::reference::quorum_register::TARGET
            .with_options(&spec.options)
            .launch(&spec);
        let expected = "node quorum-register --id n1 --listen 127.0.0.1:4000 --peer \
                        n2=127.0.0.2:4001 --nodes n1,n2 --data /tmp/n1 --bug read-one --options \
                        {\"a\":1}";
        assert_eq!(launch.args.join(" "), expected);
        assert_eq!(launch.program, None);
    }

    #[derive(Debug, Deserialize)]
    struct Options {
        #[serde(deserialize_with = "int_in_range::<2, DAY_MS, _, _>")]
        ms: u64,
        #[serde(deserialize_with = "int_in_range::<0, UNLIMITED, _, _>")]
        count: u32,
    }

    #[test]
    fn out_of_range_numbers_are_rejected_with_their_path() {
        let read = |ms: i64, count: i64| {
            let read = decode::<Options>(&json!({ "ms": ms, "count": count }));
            read.map(|read| (read.ms, read.count))
                .map_err(|e| (e.path, e.message))
        };
        assert_eq!(read(2, 0), Ok((2, 0)));
        let error = |path: &str, text: &str| Err((path.to_owned(), text.to_owned()));
        assert_eq!(read(1, 0), error("ms", "must be from 2 to 86400000"));
        assert_eq!(read(2, -1), error("count", "must be at least 0"));
        assert!(read(2, i64::MAX).is_err());
    }

    #[test]
    fn invalid_options_are_rejected_with_their_name() {
        for (target, name, value) in [
            ("lock-manager", "lease_ms", json!(0)),
            ("lock-quorum", "ttl_ms", json!(0)),
            ("lock-quorum", "lease_ms", json!(0)),
            ("semaphore", "permits", json!(0)),
            ("semaphore", "lease_ms", json!(0)),
            ("semaphore", "wait_ms", json!(0)),
            ("paxos-kv", "election_ms", json!(1)),
            ("paxos-kv", "snapshot_every", json!(0)),
            ("paxos-kv", "members", json!([])),
            ("paxos-kv", "members", json!(["n1", "n1"])),
            ("database", "level", json!("best")),
            ("database", "step_ms", json!(1_001)),
            ("database", "accounts", json!(0)),
            ("database", "balance", json!(-1)),
        ] {
            let row = ALL.iter().find(|row| row.name() == target).unwrap();
            let error = row
                .with_options(&json!({ name: value }))
                .understands(&[])
                .unwrap_err();
            assert_eq!(error.path, name, "{target}");
        }
    }
}
