//! Restarts nodes with another version on the same data.
//!
//! Nodes are upgraded one at a time, or all at once with `nodes: all`. Once all but `left_behind`
//! of them are upgraded, they are downgraded again. Occasionally a node is downgraded earlier.

use rand::RngExt;
use rand::seq::SliceRandom as _;
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use tokio::time::timeout;
use tribunal_results::NodeId;

use super::{AffectedNode, ProcessFault, add_shortfall, choose_running_nodes};
use crate::context::FaultContext;
use crate::fault::{Injection, Requirement};
use crate::faults::aim::{NodeSelector, running};
use crate::profile::{FaultClass, FaultProfile, FaultScope, FaultTolerance};

/// While the cluster runs both versions, a version change is a downgrade with probability 1 /
/// `DOWNGRADE_ONE_IN`.
const DOWNGRADE_ONE_IN: u32 = 4;

/// The fault `upgrade`.
#[derive(Debug)]
pub struct Upgrade;

/// Options besides `nodes`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// Whether nodes are also downgraded.
    downgrade: bool,
    /// How many nodes keep the old version.
    left_behind: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            downgrade: true,
            left_behind: 0,
        }
    }
}

impl ProcessFault for Upgrade {
    const NAME: &'static str = "upgrade";
    const ABOUT: &'static str = "restarts a node with another version, keeping its data";
    const COLOUR: &'static str = "#4f8f6b";
    const PROFILE: FaultProfile = FaultProfile::new(
        FaultClass::Damage,
        FaultScope::Nodes,
        FaultTolerance::OnRequest("not every system supports mixed versions and downgrades"),
    );
    const REQUIRES: Option<Requirement> = Some(Requirement::Versions);
    const NODES: NodeSelector = NodeSelector::One;
    type Options = Options;

    fn choose(
        options: &Options,
        nodes: &NodeSelector,
        context: &FaultContext,
        rng: &mut Pcg64Mcg,
    ) -> Result<Injection, String> {
        let mut changeable = nodes.retain_candidates(&running(context));
        changeable.retain(|node| context.processes.has_new_version(node).is_some());
        if changeable.is_empty() {
            return Err("no running node has both an old and a new version configured".into());
        }
        let is_new = |node: &NodeId| context.processes.has_new_version(node) == Some(true);
        let (new, mut old): (Vec<NodeId>, Vec<NodeId>) = changeable.into_iter().partition(is_new);
        let upgradable = old.len().saturating_sub(options.left_behind);
        // Downgrade when nothing is left to upgrade, and occasionally in a mixed cluster.
        let upgrades = match (upgradable, options.downgrade) {
            (0, false) => return Err("all eligible nodes are already upgraded".into()),
            (0, true) if new.is_empty() => return Err("`left_behind` excludes every node".into()),
            (0, true) => false,
            (_, downgrade) => {
                !downgrade || new.is_empty() || !rng.random_ratio(1, DOWNGRADE_ONE_IN)
            }
        };
        // Offer the selector only the nodes that can be upgraded, or only those that can be
        // downgraded.
        let mut eligible = context.clone();
        eligible.nodes = new;
        if upgrades {
            if upgradable < old.len() {
                old.shuffle(rng);
                old.truncate(upgradable);
            }
            eligible.nodes = context
                .nodes
                .iter()
                .filter(|node| old.contains(node))
                .cloned()
                .collect();
        }
        let drawn = Map::from_iter([("upgrades".to_owned(), json!(upgrades))]);
        let mut injection = choose_running_nodes(Self::NAME, nodes, drawn, &eligible, rng)?;
        if !upgrades {
            injection.what = format!("downgrade {}", injection.nodes.join(","));
        }
        Ok(injection)
    }

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        let upgrades: bool = node.drawn("upgrades")?;
        let mut proof = json!({ "old_pid": node.pid() });
        let reported_before = query_version(&node, &mut proof).await;
        // `choose_version` returns the description of the selected version. Select the node's
        // current version first, to get its description for the comparison below.
        let before = node.choose_version(!upgrades)?;
        let version = node.choose_version(upgrades)?;
        node.terminate_with_proof(&mut proof).await?;
        proof["new_pid"] = node.start().await?.into();
        node.await_ready_with_proof(&mut proof).await;
        let reported = query_version(&node, &mut proof).await;
        // A node that still reports its old version was not really changed.
        if let Some(reported) = reported
            .as_ref()
            .filter(|_| before != version && reported == reported_before)
        {
            let name = &node.name;
            return Err(format!(
                "{name} was started with {version}, but still reports version {reported}"
            ));
        }
        proof["version"] = version.into();
        proof["told"] = reported.into();
        Ok(proof)
    }
}

async fn query_version(node: &AffectedNode, proof: &mut Json) -> Option<String> {
    let limit = node.context.wait_limit();
    let version = timeout(limit, node.reported_version()).await;
    version.unwrap_or_else(|_| {
        add_shortfall(
            proof,
            &format!("it did not report its version within {limit:?}"),
        );
        None
    })
}
