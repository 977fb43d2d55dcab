//! The operations of the workload `resource`. In a history, they are custom operations.
//!
//! Arguments and results have these fields: the resource's `id`; a `value` that no other write has;
//! an `etag`, with the `old` value that it stood for.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// An operation on an HTTP resource.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum ResourceOperation {
    /// POST creates a resource, and the server chooses its id.
    Create,
    /// The same POST again, with the same `Idempotency-Key`.
    RetryCreate,
    /// Creates or replaces the resource with a given id.
    Put,
    /// PUT with `If-None-Match: *`.
    PutIfAbsent,
    /// GET. The value of a missing resource is null.
    Read,
    /// GET with `If-None-Match`.
    ReadIfChanged,
    /// PUT or PATCH, which changes only an existing resource.
    Update,
    /// PUT or PATCH with `If-Match`.
    UpdateIfMatch,
    /// DELETE.
    Delete,
    /// DELETE with `If-Match`.
    DeleteIfMatch,
    /// Looks for one resource in the list of all.
    List,
}

impl ResourceOperation {
    /// The operation that finds out what the server supports. It returns a [`ResourceSupport`], and
    /// is not recorded.
    pub const PROBE: &str = "probe";

    /// How many resources the probe deletes, at most.
    pub const PROBE_DELETIONS: u64 = 3;

    /// Finds an operation by its name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::deserialize(Json::from(name)).ok()
    }

    /// Whether it never changes a resource.
    pub const fn is_read_only(self) -> bool {
        matches!(self, Self::Read | Self::ReadIfChanged | Self::List)
    }
}

impl fmt::Display for ResourceOperation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

/// The result of the probe.
#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ResourceSupport {
    /// The operations that the server supports.
    pub operations: Vec<ResourceOperation>,
    /// Those that it lacks, each with the reason.
    pub missing: Vec<(ResourceOperation, String)>,
    /// The id of a resource that the probe has left.
    pub sample_id: String,
}
