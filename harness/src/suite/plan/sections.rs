//! The sections of a run that are the same in its written and its resolved form.

use std::path::PathBuf;

use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value as Json};
use tribunal_nemesis::schedule::NemesisPlan;
use tribunal_results::InitialState;
use tribunal_results::options::HumanDuration;
use tribunal_results::options::forms::{As, PositiveDurationFormat};

use crate::suite::size::MemoryFormat;

/// The system under test.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a name or a mapping")]
pub struct TargetPlan {
    /// The name of the target.
    #[serde(rename = "type")]
    pub target: String,
    /// The planted bug to enable. Only reference targets have any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bug: Option<String>,
    /// The options of the target, as a mapping.
    #[serde(
        default,
        skip_serializing_if = "Json::is_null",
        deserialize_with = "deserialize_options"
    )]
    #[schemars(with = "Option<Map<String, Json>>")]
    pub options: Json,
}

/// Two versions of a system: programs, or values for `{{version}}` in its command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SystemVersions {
    /// The version with which all nodes start.
    pub old: String,
    /// The version to which nodes are upgraded.
    pub new: String,
}

/// A published finding about a system, which a run reproduces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PublishedAnomaly {
    /// The sentence with which the report describes the finding. `{version}` is replaced by the
    /// name and version of the system.
    pub says: String,
    /// Where the finding was published.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
}

impl PublishedAnomaly {
    /// Returns the description of the finding, with `{version}` replaced by `version`.
    pub fn says_of(&self, version: &str) -> String {
        self.says.replace("{version}", version)
    }
}

/// The deterministic machine of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct MachinePlan {
    /// Additional files and directories for the machine. It already gets those that nodes and
    /// clients open in a short trial run; add those needed only after a fault, and all files with
    /// secrets.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<PathBuf>,
    /// The speed of the machine's processor. Bugs may show at one speed and not at another.
    #[serde(skip_serializing_if = "ProcessorSpeed::is_default")]
    #[schemars(!skip_serializing_if)]
    pub speed: ProcessorSpeed,
    /// Instants at which the run continues with another seed. `search` writes them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub forks: Vec<Fork>,
    /// Ends the run early, at this time of its history, without final operations.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<As<PositiveDurationFormat>>")]
    pub ends: Option<HumanDuration>,
}

/// An instant at which the run continues with another seed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Fork {
    /// The instant, in the time of the history.
    #[serde(with = "As::<PositiveDurationFormat>")]
    pub at: HumanDuration,
    /// The seed of every random choice from then on.
    pub seed: u64,
    /// Other faults to use from then on. They cannot have a schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nemesis: Option<NemesisPlan>,
}

/// `Eq` is sound although a fork may contain floats, because suites cannot contain NaN.
impl Eq for Fork {}

/// How fast the processor of the deterministic machine is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ProcessorSpeed {
    /// A billion instructions a second.
    Double,
    /// 500 million instructions a second.
    #[default]
    Usual,
    /// 250 million instructions a second.
    Half,
    /// 125 million instructions a second.
    Quarter,
}

impl ProcessorSpeed {
    #[expect(
        clippy::trivially_copy_pass_by_ref,
        reason = "serde's `skip_serializing_if` requires a reference argument"
    )]
    fn is_default(&self) -> bool {
        *self == Self::Usual
    }
}

/// The limits and assumptions of the checkers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(transform = add_memory_alias)]
pub struct JudgePlan {
    /// The time limit for checking; if it is exceeded, the verdict is *unknown*.
    #[serde(with = "As::<PositiveDurationFormat>")]
    pub time: HumanDuration,
    /// The memory limit for checking: a size such as `4GiB`, or a number of MiB.
    #[serde(alias = "memory", with = "As::<MemoryFormat>")]
    pub memory_mib: u64,
    /// The initial state of the objects, before the first operation: a value or a list for all
    /// keys, or a mapping from each key to a value or list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub initial: Option<InitialState>,
}

/// Adds `memory`, the other name of `memory_mib`, to the schema.
fn add_memory_alias(schema: &mut Schema) {
    let fields = schema.get_mut("properties").and_then(Json::as_object_mut);
    if let Some(fields) = fields
        && let Some(limit) = fields.get("memory_mib").cloned()
    {
        fields.insert("memory".to_owned(), limit);
    }
}

impl Default for JudgePlan {
    fn default() -> Self {
        Self {
            time: HumanDuration::millis(60_000),
            memory_mib: 2048,
            initial: None,
        }
    }
}

/// Deserializes a mapping of options. A missing or empty mapping becomes `null`.
pub(super) fn deserialize_options<'de, D: Deserializer<'de>>(d: D) -> Result<Json, D::Error> {
    let given = Option::<Map<String, Json>>::deserialize(d)?;
    let given = given.filter(|map| !map.is_empty());
    Ok(given.map_or(Json::Null, Json::Object))
}
