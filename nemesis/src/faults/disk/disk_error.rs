//! Fails reads, writes or fsync calls of some nodes.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use tribunal_results::options::OptionError;

use super::DiskFault;
use crate::context::disk::{DiskCall, DiskCounters, DiskRules};
use crate::faults::process::AffectedNode;
use crate::profile::FaultProfile;

/// The fault `disk-error`.
#[derive(Debug)]
pub struct DiskError;

/// Options besides `nodes`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The calls that fail with `EIO`.
    calls: Vec<DiskCall>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            calls: vec![DiskCall::Write, DiskCall::Fsync],
        }
    }
}

impl DiskFault for DiskError {
    const NAME: &'static str = "disk-error";
    const ABOUT: &'static str = "fails reads, writes or fsync calls of nodes (EIO)";
    const COLOUR: &'static str = "#a0522d";
    const PROFILE: FaultProfile = FaultProfile::DISK_ERROR;
    type Options = Options;

    fn check(options: &Options) -> Result<(), OptionError> {
        if options.calls.is_empty() {
            let text = "must list at least one of `read`, `write` and `fsync`";
            return Err(OptionError::new("calls", text));
        }
        Ok(())
    }

    fn keep(options: &Options) -> Map<String, Json> {
        Map::from_iter([("calls".to_owned(), json!(options.calls))])
    }

    fn rule(node: &AffectedNode) -> Result<impl FnOnce(&mut DiskRules) + Send, String> {
        let calls = node.drawn("calls")?;
        Ok(|rules: &mut DiskRules| rules.failing = calls)
    }

    fn heal(rules: &mut DiskRules) {
        rules.failing.clear();
    }

    fn effect(counters: &DiskCounters) -> u64 {
        counters.failed
    }
}
