//! One of the user's operations, as a suite declares it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_results::NodeId;

use super::argument::Argument;

#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct OperationSpec {
    /// The arguments, by name. Each is a constant, a range such as `1..5`, a list of choices,
    /// `$key`, `$client`, `$node`, `$id`, `$unique`, or a mapping.
    pub(super) args: BTreeMap<String, Argument>,
    /// How often the operation is chosen, relative to the others.
    pub(super) weight: f64,
    /// Whether the operation changes nothing. If absent, a final operation is assumed to be safe to
    /// repeat, but a model may change its state.
    read_only: Option<bool>,
    /// Whether the operation runs only after all faults are healed.
    #[serde(rename = "final")]
    pub(super) is_final: bool,
    /// The group of nodes that receives the operation, instead of `client.group`.
    pub(super) group: Option<String>,
    /// The values of `$node`, which only the harness knows.
    #[serde(skip)]
    pub(super) nodes: Vec<NodeId>,
}

impl Default for OperationSpec {
    fn default() -> Self {
        Self {
            args: BTreeMap::new(),
            weight: 1.0,
            read_only: None,
            is_final: false,
            group: None,
            nodes: Vec::new(),
        }
    }
}

impl OperationSpec {
    /// The name of the argument that is `$node`.
    pub(super) fn node_argument(&self) -> Option<&str> {
        let (name, _) = self
            .args
            .iter()
            .find(|(_, argument)| **argument == Argument::Node)?;
        Some(name)
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.read_only == Some(true)
    }

    pub(super) fn is_repeatable_final(&self) -> bool {
        self.is_final && self.read_only != Some(false)
    }
}
