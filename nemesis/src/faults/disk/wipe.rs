//! Kills nodes and empties their directories. Healing restarts them without their data, or replaces
//! them if the suite has `members.join`.

use rand_pcg::Pcg64Mcg;
use serde_json::{Value as Json, json};
use tribunal_results::options::OptionsSchema;

use super::files;
use super::repair;
use crate::context::members::Damage;
use crate::context::{FaultContext, NodeResults};
use crate::fault::Injection;
use crate::faults::NoOptions;
use crate::faults::aim::NodeSelector;
use crate::faults::process::{AffectedNode, ProcessFault};
use crate::profile::FaultProfile;

/// The fault `wipe`.
#[derive(Debug)]
pub struct Wipe;

impl ProcessFault for Wipe {
    const NAME: &'static str = "wipe";
    const ABOUT: &'static str = "kills nodes and empties their directory; heals by restarting them";
    const COLOUR: &'static str = "#9c6b4f";
    const PROFILE: FaultProfile = FaultProfile::DATA_DAMAGE;
    type Options = NoOptions;

    fn options_schema() -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<Self::Options>())
    }

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        let data = node.data()?;
        let pid = node.pid();
        let status = node.kill_to_damage().await?;
        let before = files::content(&data)?;
        files::empty(&data)?;
        let after = files::content(&data)?;
        if before.files == 0 {
            return Err("the node's directory was empty: there was nothing to wipe".into());
        }
        repair::record(&node, Damage::Loss);
        Ok(json!({ "pid": pid, "status": status, "before": before, "after": after }))
    }

    fn choose(
        options: &Self::Options,
        nodes: &NodeSelector,
        context: &FaultContext,
        rng: &mut Pcg64Mcg,
    ) -> Result<Injection, String> {
        repair::choose_nodes(Self::NAME, nodes, Self::draw(options, rng), context, rng)
    }

    async fn heal(node: AffectedNode) -> Result<Json, String> {
        repair::heal_wiped(&node).await
    }

    /// A node that has refused to start has no new process.
    fn took_effect(injection: &Injection, context: &FaultContext, _: &NodeResults<Json>) -> bool {
        repair::took_effect(injection, context)
    }
}
