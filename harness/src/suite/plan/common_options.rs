//! The options that every workload has. A suite writes them among the workload's own options, but the
//! harness applies them.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tribunal_results::options::forms::{As, PositiveDurationFormat};
use tribunal_results::options::{HumanDuration, OptionError, decode};
use tribunal_results::verdict::gap::GapKind;
use tribunal_targets::target::uses::ClientUses;

/// The names of the options that scenarios set.
pub(crate) const CLIENT_USES: &str = "client_uses";
pub(super) const CROSS_NODE_READS: &str = "cross_node_reads";

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct CommonOptions {
    /// What an error counts as if it occurs while no fault is active. For `resource`, and for `custom`
    /// without a model or rules, the default is `violation`.
    pub(crate) errors: ErrorPolicy,
    /// The kinds of gaps with which a run must not pass.
    pub(crate) forbid_gaps: Vec<GapKind>,
    /// How much longer than `time` the workload may last while evidence is missing.
    pub(crate) overtime: Option<HumanDuration>,
    /// Makes clients alternate between busy and idle periods.
    pub(crate) bursts: Option<Bursts>,
    /// Limits the run to some of the uses that the client `supports`.
    pub(crate) client_uses: Option<ClientUses>,
    /// Whether extra clients read at the other nodes when one acknowledges an update during a fault. This is
    /// the default with `nemesis: auto`, unless the suite states `clients`, `rate` or `gates`.
    pub(crate) cross_node_reads: Option<bool>,
    /// The liveness properties to check.
    #[schemars(extend("default" = {}))]
    pub(crate) liveness: Liveness,
    /// The names of the options that a search has chosen.
    #[schemars(extend("readOnly" = true))]
    pub(super) drawn: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ErrorPolicy {
    #[default]
    Gap,
    Violation,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a mapping with `busy` and `idle`")]
pub(crate) struct Bursts {
    /// How long clients work at the run's `rate`.
    #[serde(with = "As::<PositiveDurationFormat>")]
    pub(crate) busy: HumanDuration,
    /// How long clients invoke nothing.
    #[serde(with = "As::<PositiveDurationFormat>")]
    pub(crate) idle: HumanDuration,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = "a mapping with `progress`, `calls_return`, `majority` or `wake_within`"
)]
pub(crate) struct Liveness {
    /// Whether everything that worked before a fault must work again after it.
    pub(crate) progress: bool,
    /// Whether every call must return.
    #[schemars(with = "bool", extend("default" = false))]
    pub(crate) calls_return: Option<bool>,
    /// Whether the connected majority must serve within `recovery` while only a minority is down or
    /// cut off.
    pub(crate) majority: bool,
    /// Whether a run may pass although its faults left no majority to judge. A search sets this,
    /// and demands that another of its runs judges one.
    #[schemars(extend("readOnly" = true))]
    pub(crate) may_lack_majority: bool,
    /// How long a request may wait for a lock that is free, without faults. The default is `recovery`.
    pub(crate) wake_within: Option<HumanDuration>,
}

impl Default for Liveness {
    fn default() -> Self {
        Self {
            progress: true,
            calls_return: None,
            majority: false,
            may_lack_majority: false,
            wake_within: None,
        }
    }
}

impl CommonOptions {
    /// Finds the options among those of a workload.
    pub(super) fn parse(options: &Json) -> Result<Self, OptionError> {
        let parsed: Self = decode(options)?;
        let Some(index) = parsed
            .forbid_gaps
            .iter()
            .position(|kind| *kind == GapKind::Other)
        else {
            return Ok(parsed);
        };
        let message = format!(
            "unknown kind of gap {}; `tribunal schema verdict` lists the kinds",
            options["forbid_gaps"][index]
        );
        Err(OptionError::new(format!("forbid_gaps[{index}]"), message))
    }
}
