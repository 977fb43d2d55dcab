//! Delays the fsync calls of some nodes.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use tribunal_results::options::{DurationRange, OptionError};

use super::DiskFault;
use crate::context::disk::{DiskCounters, DiskRules};
use crate::faults::process::AffectedNode;
use crate::profile::{FaultParameter, FaultPriority, FaultProfile, FaultScope};

/// The fault `slow-fsync`.
#[derive(Debug)]
pub struct SlowFsync;

/// Options besides `nodes`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// Time added to each fsync.
    by: DurationRange,
    /// Whether the disk stalls: each fsync waits for the heal, and a node may exit on purpose.
    stall: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            by: DurationRange::millis(50, 200),
            stall: false,
        }
    }
}

impl DiskFault for SlowFsync {
    const NAME: &'static str = "slow-fsync";
    const ABOUT: &'static str = "delays the fsync calls of nodes";
    const COLOUR: &'static str = "#d2a679";
    const PROFILE: FaultProfile = FaultProfile::slowdown(FaultScope::Disks, "pause")
        .with_priority(FaultPriority::Medium)
        .with_parameters(&[("by", FaultParameter::LatencyRange)]);
    const ONLY_DELAYS: bool = true;
    type Options = Options;

    fn check(options: &Options) -> Result<(), OptionError> {
        if options.by.to.0.is_zero() {
            let text = "must be greater than zero, such as 50ms..200ms";
            return Err(OptionError::new("by", text));
        }
        Ok(())
    }

    fn keep(options: &Options) -> Map<String, Json> {
        let mut kept = Map::from_iter([("by".to_owned(), json!(options.by))]);
        kept.extend(options.stall.then(|| ("stall".to_owned(), json!(true))));
        kept
    }

    fn rule(node: &AffectedNode) -> Result<impl FnOnce(&mut DiskRules) + Send, String> {
        let by = node.drawn("by")?;
        if node.drawn("stall") == Ok(true) {
            node.disk()?.begin_stall();
        }
        Ok(move |rules: &mut DiskRules| rules.fsync_takes = Some(by))
    }

    fn heal(rules: &mut DiskRules) {
        rules.fsync_takes = None;
    }

    fn effect(counters: &DiskCounters) -> u64 {
        counters.slowed
    }
}
