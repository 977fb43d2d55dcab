//! Kills nodes and empties their directories. Healing restarts them without their data, or replaces
//! them if the suite has `members.join`.

use serde_json::{Value as Json, json};

use super::damage::DamageFault;
use super::files;
use super::repair;
use crate::context::members::Damage;
use crate::faults::NoOptions;
use crate::faults::process::AffectedNode;

/// The fault `wipe`.
#[derive(Debug)]
pub struct Wipe;

impl DamageFault for Wipe {
    const NAME: &'static str = "wipe";
    const ABOUT: &'static str = "kills nodes and empties their directory; heals by restarting them";
    const COLOUR: &'static str = "#9c6b4f";
    type Options = NoOptions;

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        let data = node.data()?;
        let pid = node.pid();
        let status = node.kill_to_damage().await?;
        let before = files::content(&data)?;
        match node.context.lifecycle().project_view(&node.name) {
            Some(view) => view.empty()?,
            None => files::empty(&data)?,
        }
        if let Ok(disk) = node.disk() {
            disk.forget_names();
        }
        let after = files::content(&data)?;
        if before.files == 0 {
            return Err("the node's directory was empty: there was nothing to wipe".into());
        }
        repair::record(&node, Damage::Loss);
        Ok(json!({ "pid": pid, "status": status, "before": before, "after": after }))
    }

    async fn heal(node: AffectedNode) -> Result<Json, String> {
        repair::heal_wiped(&node).await
    }
}
