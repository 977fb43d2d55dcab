//! Faults of files and disks. They either make a running node's disk calls fail or slow down
//! ([`DiskFault`]), or damage a node's files while the node is down (`DamageFault`).

pub mod bit_flip;
pub(super) mod damage;
pub mod disk_error;
pub mod disk_full;
pub mod files;
pub mod lose_unsynced;
mod repair;
pub mod slow_fsync;
pub mod tear;
pub mod truncate;
pub mod wipe;
mod written;

use std::time::Duration;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json, json};
use tribunal_results::options::OptionError;

use super::process::{AffectedNode, ProcessFault};
use crate::context::disk::{DiskCounters, DiskRules};
use crate::context::{FaultContext, NodeResults};
use crate::fault::{FaultRequirement, Injection};
use crate::profile::FaultProfile;

/// The value of the evidence field `tier`, which names the mechanism that injected the disk fault.
pub(crate) const TIER: &str = "FUSE layer over the data directory";

/// After a stall, syncs stay slow for this long. The writes that have queued up would otherwise replace each
/// other before any client could read them.
const BACKLOG_TIME: Duration = Duration::from_secs(1);

/// A fault that sets a rule on the disks of some nodes.
pub trait DiskFault: Send + Sync + 'static {
    /// See [`crate::RegisteredFault::name`].
    const NAME: &'static str;
    /// See [`crate::RegisteredFault::about`].
    const ABOUT: &'static str;
    /// See [`crate::RegisteredFault::colour`].
    const COLOUR: &'static str;
    /// See [`crate::RegisteredFault::profile`].
    const PROFILE: FaultProfile;
    /// Whether calls are only delayed. Other faults may then strike the node meanwhile.
    const ONLY_DELAYS: bool = false;
    /// The fault's options besides `nodes`.
    type Options: DeserializeOwned + JsonSchema + Send + Sync + 'static;

    /// Checks the values of the options.
    ///
    /// # Errors
    /// Returns the path of the first invalid option, and the problem with it.
    fn check(_options: &Self::Options) -> Result<(), OptionError> {
        Ok(())
    }

    /// The values to record in the injection, so that it can be replayed.
    fn keep(_options: &Self::Options) -> Map<String, Json> {
        Map::new()
    }

    /// Returns a function that sets the fault's rule.
    ///
    /// # Errors
    /// Fails if the recorded injection lacks a value.
    fn rule(node: &AffectedNode) -> Result<impl FnOnce(&mut DiskRules) + Send, String>;

    /// Clears the fault's rule.
    fn heal(rules: &mut DiskRules);

    /// Returns the number of disk calls that the fault's rule affected, according to `counters`.
    fn effect(counters: &DiskCounters) -> u64;
}

impl<F: DiskFault> ProcessFault for F {
    const NAME: &'static str = F::NAME;
    const ABOUT: &'static str = F::ABOUT;
    const COLOUR: &'static str = F::COLOUR;
    const PROFILE: FaultProfile = F::PROFILE;
    const NEEDS: Option<FaultRequirement> = Some(FaultRequirement::Disk);
    const SHARES_NODES: bool = F::ONLY_DELAYS;
    type Options = F::Options;

    fn check(options: &Self::Options) -> Result<(), OptionError> {
        F::check(options)
    }

    fn draw(options: &Self::Options, _: &mut rand_pcg::Pcg64Mcg) -> Map<String, Json> {
        F::keep(options)
    }

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        let rule = F::rule(&node)?;
        let disk = node.disk()?;
        disk.begin(F::NAME, rule);
        Ok(json!({ "tier": TIER, "rules": disk.rules() }))
    }

    /// Clears the fault's rule. Also restarts the node if it has exited, because exiting is a valid
    /// reaction to a failing disk.
    async fn heal(node: AffectedNode) -> Result<Json, String> {
        let disk = node.disk()?;
        if F::ONLY_DELAYS && disk.end_stall() {
            tokio::time::sleep(BACKLOG_TIME).await;
        }
        disk.change(<F as DiskFault>::heal);
        // A node that another fault has killed stays down until that one is healed.
        let pid = if F::ONLY_DELAYS {
            node.pid()
        } else {
            node.revive().await?
        };
        let affected = disk.since(F::NAME, F::effect);
        let refused = disk.since(F::NAME, |counters| counters.refused);
        Ok(
            json!({ "tier": TIER, "calls_affected": affected, "calls_refused": refused, "rules": disk.rules(), "pid": pid }),
        )
    }

    /// Whether at least one disk call met a full disk, failed, or was delayed.
    fn took_effect(_: &Injection, _: &FaultContext, healed: &NodeResults<Json>) -> bool {
        let affected = |proof: &Json| proof["calls_affected"].as_u64().unwrap_or(0) > 0;
        healed.values().flatten().any(affected)
    }
}
