//! Simulates a power failure: nodes are killed and lose their unsynced writes.

use serde_json::{Value as Json, json};

use super::TIER;
use crate::fault::FaultRequirement;
use crate::faults::NoOptions;
use crate::faults::process::{AffectedNode, ProcessFault};

/// The fault `lose-unsynced`.
#[derive(Debug)]
pub struct LoseUnsynced;

impl ProcessFault for LoseUnsynced {
    const NAME: &'static str = "lose-unsynced";
    const ABOUT: &'static str =
        "kills nodes and drops writes that were not synced; heals by restarting them";
    const COLOUR: &'static str = "#6b4f3a";
    const NEEDS: Option<FaultRequirement> = Some(FaultRequirement::Disk);
    type Options = NoOptions;

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        // Check for the FUSE layer before killing the node. Without that layer no writes can be
        // discarded, so the fault must fail without a kill.
        let disk = node.disk()?;
        let exit = node.kill().await?;
        disk.released().await?;
        let lost = disk.lose_unsynced().map_err(|e| e.to_string())?;
        Ok(json!({ "tier": TIER, "exit": exit, "lost": lost, "disk": disk.tally() }))
    }
}
