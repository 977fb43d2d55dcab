//! Kills nodes, and drops all their unsynced writes. The names of their files stay.

use std::path::Path;

use serde_json::{Value as Json, json};
use tribunal_results::history::fault::LOST_SETUP;

use super::{TIER, files};
use crate::context::{FaultContext, NodeResults};
use crate::fault::{FaultRequirement, Injection};
use crate::faults::NoOptions;
use crate::faults::process::{AffectedNode, ProcessFault, replaced};
use crate::profile::{FaultPriority, FaultProfile};

/// The fault `lose-unsynced`.
#[derive(Debug)]
pub struct LoseUnsynced;

impl ProcessFault for LoseUnsynced {
    const NAME: &'static str = "lose-unsynced";
    const ABOUT: &'static str =
        "kills nodes and drops writes that were not synced; heals by restarting them";
    const COLOUR: &'static str = "#6b4f3a";
    const PROFILE: FaultProfile = FaultProfile::POWER_LOSS.with_priority(FaultPriority::High);
    const NEEDS: Option<FaultRequirement> = Some(FaultRequirement::Disk);
    type Options = NoOptions;

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        // Check for the FUSE layer before killing the node. Without that layer no writes can be
        // discarded, so the fault must fail without a kill.
        let disk = node.disk()?;
        let exit = node.kill().await?;
        node.context.fabric.discard_undelivered(&node.name).await;
        disk.released().await?;
        let mut setup = disk.first_start_files();
        let lost = disk.lose_unsynced().map_err(|e| e.to_string())?;
        setup.retain(|file| lost.contains_key(Path::new(file)));
        Ok(
            json!({ "tier": TIER, "exit": exit, "lost": lost, LOST_SETUP: setup, "disk": disk.tally() }),
        )
    }

    async fn heal(node: AffectedNode) -> Result<Json, String> {
        let uses_disk = node.disk().is_ok_and(|disk| {
            let has_files = || files::content(disk.root()).is_ok_and(|size| size.files > 0);
            disk.tally().writes > 0 || has_files()
        });
        let pid = node.revive().await?;
        Ok(json!({ "old_pid": node.chosen_pid, "pid": pid, "uses_disk": uses_disk }))
    }

    /// Whether a node was restarted that keeps files on its disk. For any other node, such as one
    /// whose only volume is shared, the fault was no more than a kill.
    fn took_effect(
        injection: &Injection,
        context: &FaultContext,
        healed: &NodeResults<Json>,
    ) -> bool {
        let uses_disk = |proof: &Json| proof["uses_disk"] == true;
        replaced(injection, context) && healed.values().flatten().any(uses_disk)
    }
}
