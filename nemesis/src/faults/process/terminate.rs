//! Stops nodes with SIGTERM. Healing restarts them.

use serde_json::{Value as Json, json};

use super::{AffectedNode, ProcessFault};
use crate::faults::NoOptions;
use crate::profile::FaultProfile;

/// The fault `terminate`.
#[derive(Debug)]
pub struct Terminate;

impl ProcessFault for Terminate {
    const NAME: &'static str = "terminate";
    const ABOUT: &'static str = "stops nodes with SIGTERM; heals by restarting them";
    const COLOUR: &'static str = "#c98a6b";
    const PROFILE: FaultProfile = FaultProfile::CRASH;
    type Options = NoOptions;

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        let mut proof = json!({ "pid": node.pid() });
        node.terminate_with_proof(&mut proof).await?;
        Ok(proof)
    }
}
