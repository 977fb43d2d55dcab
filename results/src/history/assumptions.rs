//! Facts about the system under test that checkers need but cannot infer from a history.

use std::collections::BTreeMap;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::Scalar;

/// What checkers assume about objects and clocks. It is stored in the history's header, so that a
/// history gets the same verdict wherever it is checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Assumptions {
    /// How many permits each semaphore has; a mutex has one.
    pub permits: u32,
    /// Whether only the client that holds permits may release them.
    pub owned: bool,
    /// How many times the owner may hold a reentrant lock at once. Default: unlimited.
    pub entries: Option<u32>,
    /// The maximum drift between any two clocks, in parts per million.
    pub clock_drift_ppm: u32,
    /// The total balance of all accounts of a bank. Default: the total of the first read.
    pub bank_total: Option<i64>,
    /// Whether an account may be overdrawn.
    pub overdraft: bool,
    /// The maximum staleness of a read, in milliseconds. Default: unbounded.
    pub staleness_ms: Option<u64>,
    /// How long replicas may take to converge, in milliseconds, once all faults are healed and all
    /// updates have completed.
    pub settle_ms: u64,
    /// The system may lose updates that it acknowledged up to this many milliseconds before a fault
    /// began, as when a leader crashes. It may also lose updates acknowledged during a fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub may_lose_ms: Option<u64>,
    /// Whether each node's reads of a grow-only set or counter are monotonic. This holds if a node
    /// answers from its own state and never loses it.
    pub monotone: bool,
    /// Whether logical clocks tick by exactly one at every recorded event: a Lamport clock to the
    /// maximum plus one, and a vector clock at the node's own entry.
    pub clocks_exact: bool,
    /// How long a request for permits waits in a FIFO queue, in milliseconds, before it fails as
    /// `temporarily-unavailable`. If absent, checkers infer nothing from such a failure.
    pub wait_ms: Option<u64>,
    /// How far a hybrid clock may be ahead of its node's physical clock, in milliseconds. Default:
    /// unbounded.
    pub hybrid_drift_ms: Option<u64>,
    /// The isolation level that transactions must satisfy, such as `snapshot-isolation`. Phenomena
    /// that it permits are not anomalies. Default: strict serializability.
    pub isolation: Option<String>,
    /// The initial state of the objects. Default: objects are empty, and counters are 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub initial: Option<InitialState>,
    /// Texts that indicate a crash in a node's log, in addition to the built-in patterns.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub crash_patterns: Vec<String>,
    /// Log lines that contain one of these texts are never treated as a crash.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub harmless_patterns: Vec<String>,
    /// How to treat a node that violates its protocol with the controller. Absent if there is no
    /// such protocol.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[doc(hidden)]
    pub protocol: Option<ProtocolErrorPolicy>,
}

/// The state of the objects before the history begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(
    untagged,
    expecting = "must be a value, a list of elements, or one of these for each key"
)]
pub enum InitialState {
    /// The same content for every object whose data type can hold it.
    All(InitialContent),
    /// The content of each key. Keys that are not listed are empty.
    Each(BTreeMap<String, InitialContent>),
}

/// The initial content of one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(untagged)]
pub enum InitialContent {
    /// The value of a register or a counter.
    #[serde(deserialize_with = "deserialize_plain_value")]
    Value(Scalar),
    /// The elements of a list, set, queue or stack, the oldest first.
    Elements(Vec<Scalar>),
}

/// Deserializes the initial value of a register or counter. Rejects null, and also JSON arrays and
/// objects: an array is a list of elements, and an object gives the content of each key.
fn deserialize_plain_value<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Scalar, D::Error> {
    let value = Scalar::deserialize(deserializer)?;
    if value.is_null()
        || value
            .document()
            .is_some_and(|json| json.starts_with(['[', '{']))
    {
        return Err(D::Error::custom("expected a number or a text"));
    }
    Ok(value)
}

#[doc(hidden)]
impl InitialState {
    /// The initial content of `key`; `None` if it starts empty.
    pub fn of(&self, key: &Scalar) -> Option<&InitialContent> {
        match self {
            Self::All(content) => Some(content),
            Self::Each(keys) => keys.get(&key.to_string()),
        }
    }
}

/// How to treat a node that violates its protocol with the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ProtocolErrorPolicy {
    /// Report protocol errors, but do not fail the run.
    Told,
    /// Treat protocol errors as violations.
    Strict,
}

impl Default for Assumptions {
    /// Locks are reentrant mutexes that only the holder may release. Clocks drift by at most 200
    /// ppm. Overdrafts are forbidden. Replicas converge within a second, lose nothing and are
    /// monotonic. Staleness, wait times and logical clocks are unconstrained.
    fn default() -> Self {
        Self {
            permits: 1,
            owned: true,
            entries: None,
            clock_drift_ppm: 200,
            bank_total: None,
            overdraft: false,
            staleness_ms: None,
            settle_ms: 1000,
            may_lose_ms: None,
            monotone: true,
            clocks_exact: false,
            wait_ms: None,
            hybrid_drift_ms: None,
            isolation: None,
            initial: None,
            crash_patterns: Vec::new(),
            harmless_patterns: Vec::new(),
            protocol: None,
        }
    }
}

#[doc(hidden)]
impl Assumptions {
    /// The names of all fields, including those that are not serialized when empty.
    pub fn fields() -> Vec<String> {
        let schema = schemars::schema_for!(Self);
        let fields = schema
            .get("properties")
            .and_then(|fields| fields.as_object());
        fields.map_or_else(Vec::new, |fields| fields.keys().cloned().collect())
    }

    /// Whether all assumptions have their default values.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
