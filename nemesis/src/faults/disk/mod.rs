//! Faults of files and disks: rules for a node's disk ([`DiskFault`]), or damage while it is down.

pub mod bit_flip;
pub mod disk_error;
pub mod disk_full;
pub mod files;
pub mod lose_unsynced;
pub mod slow_fsync;
pub mod tear;
pub mod truncate;
pub mod wipe;

earlier_names!(faults::disk);

use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json, json};
use tribunal_results::options::OptionError;

use super::process::{AffectedNode, ProcessFault};
use crate::fault::{FaultRequirement, Injection};
use crate::field::disk::{DiskCounters, DiskRules};
use crate::field::{FaultContext, NodeResults};

/// The `tier` in the proof: how the disk was reached.
pub(crate) const TIER: &str = "FUSE layer over the data directory";

/// A fault that is a rule for the disks of some nodes.
pub trait DiskFault: Send + Sync + 'static {
    /// See [`crate::Fault::name`].
    const NAME: &'static str;
    /// See [`crate::Fault::about`].
    const ABOUT: &'static str;
    /// See [`crate::Fault::colour`].
    const COLOUR: &'static str;
    /// Its options, besides `nodes`.
    type Options: DeserializeOwned + Send + Sync + 'static;

    /// Checks the values of the options.
    ///
    /// # Errors
    /// The path and nature of the first wrong option.
    fn check(_options: &Self::Options) -> Result<(), OptionError> {
        Ok(())
    }

    /// The values that an injection keeps, so that it can be repeated.
    fn keep(_options: &Self::Options) -> Map<String, Json> {
        Map::new()
    }

    /// Builds the change that breaks a disk.
    ///
    /// # Errors
    /// The recorded injection lacks a value.
    fn rule(node: &AffectedNode) -> Result<impl FnOnce(&mut DiskRules) + Send, String>;

    /// Undoes the change.
    fn heal(rules: &mut DiskRules);

    /// How often the rule took effect, according to the disk's counters.
    fn effect(did: &DiskCounters) -> u64;
}

impl<F: DiskFault> ProcessFault for F {
    const NAME: &'static str = F::NAME;
    const ABOUT: &'static str = F::ABOUT;
    const COLOUR: &'static str = F::COLOUR;
    const NEEDS: Option<FaultRequirement> = Some(FaultRequirement::Disk);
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

    /// Also starts the node if it has stopped: that is right with a failing disk.
    async fn heal(node: AffectedNode) -> Result<Json, String> {
        let disk = node.disk()?;
        disk.change(<F as DiskFault>::heal);
        let pid = node.revive().await?;
        let affected = disk.since(F::NAME, F::effect);
        Ok(json!({ "tier": TIER, "calls_affected": affected, "rules": disk.rules(), "pid": pid }))
    }

    /// At least one call was refused, failed or delayed.
    fn took_effect(_: &Injection, _: &FaultContext, healed: &NodeResults<Json>) -> bool {
        let affected = |proof: &Json| proof["calls_affected"].as_u64().unwrap_or(0) > 0;
        healed.values().flatten().any(affected)
    }
}
