//! Kills nodes with SIGKILL. Healing restarts them.

use serde_json::{Value as Json, json};

use super::{AffectedNode, ProcessFault};
use crate::faults::NoOptions;
use crate::profile::{FaultPriority, FaultProfile};

/// The fault `kill`.
#[derive(Debug)]
pub struct Kill;

impl ProcessFault for Kill {
    const NAME: &'static str = "kill";
    const ABOUT: &'static str = "kills nodes with SIGKILL; heals by restarting them";
    const COLOUR: &'static str = "#e07a7a";
    const PROFILE: FaultProfile = FaultProfile::CRASH.with_priority(FaultPriority::High);
    type Options = NoOptions;

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        let pid = node.pid();
        let status = node.kill().await?;
        Ok(json!({ "pid": pid, "status": status }))
    }
}
