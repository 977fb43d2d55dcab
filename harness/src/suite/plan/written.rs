//! A run as suites write it, and as `plan.yaml` stores it. Serde and schemars derive its parser, its
//! writer and its schema from [`WrittenPlan`], so the doc comments of its fields are the user's reference.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value as Json;
use tribunal_nemesis::fabric::FabricKind;
use tribunal_nemesis::schedule::NemesisPlan;
use tribunal_results::history::times::DEFAULT_RECOVERY;
use tribunal_results::options::HumanDuration;
use tribunal_results::options::forms::{As, IntegerFormat, PositiveDurationFormat, RateFormat};
use tribunal_results::verdict::EvidenceFloor;
use tribunal_results::verdict::gates::Gates;

use super::sections::{
    JudgePlan, MachinePlan, PublishedAnomaly, SystemVersions, TargetPlan, deserialize_options,
};
use crate::suite::name::NameFormat;
use crate::suite::topology::Topology;

/// The complete description of one run of a suite. Two runs with equal plans make the same random
/// choices.
///
/// The fields are in the order in which a matrix varies them: the last varies fastest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "Plan")]
pub(crate) struct WrittenPlan {
    /// The name of the run, unique within the suite.
    #[serde(with = "As::<NameFormat>")]
    pub(crate) name: String,
    /// The system under test.
    pub(crate) target: TargetPlan,
    /// An old and a new version of the system. The fault `upgrade` switches nodes between them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) versions: Option<SystemVersions>,
    /// The operations that clients invoke.
    pub(crate) workload: WrittenWorkload,
    /// The faults to inject: none, one, several, or a schedule.
    pub(crate) nemesis: NemesisPlan,
    /// The number of nodes.
    #[serde(with = "As::<IntegerFormat<1, 50>>")]
    pub(crate) nodes: usize,
    /// The number of concurrent clients.
    #[serde(with = "As::<IntegerFormat<1, 1000>>")]
    pub(crate) clients: usize,
    /// Operations per second, of all clients together.
    #[serde(with = "As::<RateFormat>")]
    pub(crate) rate: f64,
    /// How long operations are invoked. With `nemesis: auto`, the default is 30 s.
    #[serde(with = "As::<PositiveDurationFormat>")]
    pub(crate) time: HumanDuration,
    /// The timeout of one operation.
    #[serde(with = "As::<PositiveDurationFormat>")]
    pub(crate) timeout: HumanDuration,
    /// How long nodes may take to become ready at the start. With `nemesis: auto`, the default is 60 s.
    #[serde(with = "As::<PositiveDurationFormat>")]
    pub(crate) ready: HumanDuration,
    /// How long nodes may take to become ready after a fault, and operations to succeed again.
    #[serde(with = "As::<PositiveDurationFormat>")]
    pub(crate) recovery: HumanDuration,
    /// `valid`, or the anomalies of which at least one must be found.
    #[serde(serialize_with = "serialize_expect")]
    pub(crate) expect: Vec<String>,
    /// The minimum evidence; with less, the run's result is *insufficient*.
    pub(crate) evidence: EvidenceFloor,
    /// The limits and assumptions of the checkers.
    pub(crate) judge: JudgePlan,
    /// The seed of every random choice. By default, it is derived from the names of the suite and
    /// the run.
    pub(crate) seed: u64,
    /// The network between the nodes while no fault is active.
    pub(crate) topology: Topology,
    /// How traffic travels between nodes. By default, proxies unless the system needs the switch.
    pub(crate) fabric: FabricKind,
    /// Whether messages between nodes are recorded, with logical clocks.
    pub(crate) messages: bool,
    /// Whether the nodes' own assertions are collected and judged.
    #[serde(skip_serializing_if = "is_true")]
    #[schemars(!skip_serializing_if)]
    pub(crate) assertions: bool,
    /// Whether to run in the deterministic machine, where the same seed gives the same history.
    #[serde(
        skip_serializing_if = "Option::is_none",
        serialize_with = "serialize_machine",
        deserialize_with = "deserialize_machine"
    )]
    #[schemars(with = "MachineSetting")]
    pub(crate) deterministic: Option<MachinePlan>,
    /// Thresholds for the run's metrics. If a threshold is not met, the run's result is *regression*.
    #[serde(skip_serializing_if = "Gates::is_empty")]
    pub(crate) gates: Gates,
    /// The published finding that the report cites if the expected anomaly is found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) finding: Option<PublishedAnomaly>,
}

impl Default for WrittenPlan {
    /// The defaults of a run, without a target or a workload.
    fn default() -> Self {
        Self {
            name: String::new(),
            target: TargetPlan::default(),
            versions: None,
            workload: WrittenWorkload::default(),
            nemesis: NemesisPlan::default(),
            nodes: 5,
            clients: 10,
            rate: 400.0,
            time: HumanDuration::millis(6_000),
            timeout: HumanDuration::millis(800),
            ready: HumanDuration::millis(10_000),
            recovery: HumanDuration(Duration::from_nanos(DEFAULT_RECOVERY)),
            expect: Vec::new(),
            evidence: EvidenceFloor::default(),
            judge: JudgePlan::default(),
            seed: 0,
            topology: Topology::default(),
            fabric: FabricKind::default(),
            messages: false,
            assertions: true,
            deterministic: None,
            gates: Gates::new(),
            finding: None,
        }
    }
}

/// The operations that clients invoke.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(expecting = "a name or a mapping")]
#[schemars(rename = "WorkloadPlan")]
pub(crate) struct WrittenWorkload {
    /// The name of the workload.
    #[serde(rename = "type")]
    pub(crate) workload: String,
    /// The workload's own options and those that all workloads have, in one mapping.
    #[serde(
        flatten,
        skip_serializing_if = "Json::is_null",
        deserialize_with = "deserialize_options"
    )]
    #[schemars(skip)]
    pub(crate) options: Json,
}

const fn is_true(setting: &bool) -> bool {
    *setting
}

fn serialize_expect<S: Serializer>(anomalies: &[String], serializer: S) -> Result<S::Ok, S::Error> {
    if anomalies.is_empty() {
        serializer.serialize_str("valid")
    } else {
        anomalies.serialize(serializer)
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(
    untagged,
    expecting = "must be `true`, `false`, or a mapping with `files`, `speed`, `forks` and `ends`"
)]
enum MachineSetting {
    Enabled(bool),
    Configured(MachinePlan),
}

fn deserialize_machine<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<MachinePlan>, D::Error> {
    Ok(match MachineSetting::deserialize(deserializer)? {
        MachineSetting::Enabled(is_enabled) => is_enabled.then(MachinePlan::default),
        MachineSetting::Configured(machine) => Some(machine),
    })
}

/// Writes `deterministic` as a boolean, unless the machine has settings other than the defaults.
fn serialize_machine<S: Serializer>(
    machine: &Option<MachinePlan>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let setting = match machine {
        Some(machine) if *machine != MachinePlan::default() => {
            MachineSetting::Configured(machine.clone())
        }
        _ => MachineSetting::Enabled(machine.is_some()),
    };
    setting.serialize(serializer)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::super::sections::{Fork, ProcessorSpeed};
    use super::*;

    #[test]
    fn deterministic_is_a_boolean_or_a_mapping() {
        let files = vec![PathBuf::from("/opt/x")];
        for (text, machine, written) in [
            ("{}", None, None),
            ("deterministic: false", None, None),
            (
                "deterministic: true",
                Some(MachinePlan::default()),
                Some("true"),
            ),
            (
                "deterministic: { files: [/opt/x] }",
                Some(MachinePlan {
                    files,
                    ..MachinePlan::default()
                }),
                Some("{ files: [/opt/x] }"),
            ),
            (
                "deterministic: { speed: half }",
                Some(MachinePlan {
                    speed: ProcessorSpeed::Half,
                    ..MachinePlan::default()
                }),
                Some("{ speed: half }"),
            ),
            (
                "deterministic: { forks: [{ at: 4360ms, seed: 7 }] }",
                Some(MachinePlan {
                    forks: vec![Fork {
                        at: HumanDuration::millis(4360),
                        seed: 7,
                        nemesis: None,
                    }],
                    ..MachinePlan::default()
                }),
                Some("{ forks: [{ at: 4360ms, seed: 7 }] }"),
            ),
        ] {
            let plan: WrittenPlan = serde_yaml::from_str(text).unwrap();
            assert_eq!(plan.deterministic, machine, "{text}");
            let value = serde_yaml::to_value(&plan).unwrap();
            let written = written.map(|text| serde_yaml::from_str(text).unwrap());
            assert_eq!(value.get("deterministic").cloned(), written, "{text}");
        }
        let wrong =
            serde_yaml::from_str::<WrittenPlan>("deterministic: { file: [/x] }").unwrap_err();
        assert!(
            wrong
                .to_string()
                .contains("a mapping with `files`, `speed`, `forks` and `ends`"),
            "{wrong}"
        );
    }
}
