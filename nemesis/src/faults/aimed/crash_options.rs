//! The options of `crash-point` and `power-failure`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::requests::RequestPatterns;
use crate::context::disk::Guarantees;
use crate::context::disk::points::FileCall;
use crate::faults::aim::NodeSelector;
use crate::points::{CoverageOptions, Moment};

/// The options that an injection does not record.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct CrashSelection {
    /// The nodes that crash together when one of them reaches a point. The default is one node; at
    /// requests, one of each group that sends any.
    pub(super) nodes: Option<NodeSelector>,
    /// How completely the fault must cover its points.
    pub(super) coverage: CoverageOptions,
}

/// The other options.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct CrashOptions {
    /// The file calls at which nodes crash. By default, all are included.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) calls: Vec<FileCall>,
    /// Patterns of paths in the data directory, such as `["wal/*"]`. By default, all files are
    /// included.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) paths: Vec<String>,
    /// Crashes the sender at these requests, instead of at file calls: `all`, or patterns such as
    /// `["POST /charges*", COMMIT]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) requests: Option<RequestPatterns>,
    // Not called `when`, which is the trigger of a step.
    /// When the node crashes. The default is `before` at file calls, and both at requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) moment: Option<Moment>,
    /// The durability guarantees of the simulated file system.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("default" = "linux"))]
    pub(super) guarantees: Option<Guarantees>,
    /// Whether appended data can read as zeros after the power failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("default" = true))]
    pub(super) zeros: Option<bool>,
    /// Whether the node also crashes during its first start. Disable this if it keeps state outside
    /// of its data directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("default" = true))]
    pub(super) first_start: Option<bool>,
}
