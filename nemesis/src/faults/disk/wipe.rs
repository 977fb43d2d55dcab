//! Kills nodes and empties their directories. Healing restarts them, without their data.

use serde_json::{Value as Json, json};
use tribunal_results::options::OptionsSchema;

use super::files;
use crate::faults::NoOptions;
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
        Ok(json!({ "pid": pid, "status": status, "before": before, "after": after }))
    }
}
