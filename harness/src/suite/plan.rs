//! One run to do. [`Plan`] declares the fields of a run in a suite. Serde reads and writes it, and
//! editors get its schema, with descriptions, defaults and limits.

use std::path::PathBuf;

use anyhow::anyhow;
use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value as Json};
use tribunal_nemesis::Requirement;
use tribunal_nemesis::fabric::FabricKind;
use tribunal_nemesis::schedule::NemesisPlan;
use tribunal_results::gates::Gates;
use tribunal_results::options::HumanDuration;
use tribunal_results::options::forms::{
    As, FileNameFormat, IntegerFormat, PositiveDurationFormat, RateFormat,
};
use tribunal_results::verdict::EvidenceFloor;
use tribunal_results::{Assumptions, InitialState, NodeId};
use tribunal_targets::{MemberChange, System, Target};
use tribunal_workloads::ReadBackGoal;

use super::catalogue::PlanParts;
use super::size::MemoryFormat;
use super::topology::Topology;
pub use super::versions::SystemVersions;

earlier_names!(suite::plan);

/// One run of a suite. Two runs of equal plans make the same choices.
///
/// Fields stand in the order in which a matrix varies them: the last varies fastest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Plan {
    /// The suite that it comes from.
    #[serde(skip)]
    pub suite: String,
    /// The name of the run, unique within the suite.
    #[serde(with = "As::<FileNameFormat>")]
    pub name: String,
    /// The system under test.
    pub target: TargetPlan,
    /// Two versions of the system, between which the fault `upgrade` changes nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub versions: Option<SystemVersions>,
    /// The operations that clients invoke.
    pub workload: WorkloadPlan,
    /// The faults to inject: none, one, several, or a schedule.
    pub nemesis: NemesisPlan,
    /// The number of nodes.
    #[serde(with = "As::<IntegerFormat<1, 50>>")]
    pub nodes: usize,
    /// The number of concurrent clients.
    #[serde(with = "As::<IntegerFormat<1, 1000>>")]
    pub clients: usize,
    /// Operations per second, of all clients together.
    #[serde(with = "As::<RateFormat>")]
    pub rate: f64,
    /// How long operations are invoked.
    #[serde(with = "As::<PositiveDurationFormat>")]
    pub time: HumanDuration,
    /// The timeout of one operation.
    #[serde(with = "As::<PositiveDurationFormat>")]
    pub timeout: HumanDuration,
    /// How long nodes may take to become ready at the start.
    #[serde(with = "As::<PositiveDurationFormat>")]
    pub ready: HumanDuration,
    /// How long nodes may take to become ready again after all faults are healed.
    #[serde(with = "As::<PositiveDurationFormat>")]
    pub recovery: HumanDuration,
    /// `valid`, or the anomalies of which at least one must be found.
    #[serde(serialize_with = "expected")]
    pub expect: Vec<String>,
    /// The least that the run must show; with less, its result is *insufficient*.
    pub evidence: EvidenceFloor,
    /// Limits of the checkers, and what they must know.
    pub judge: JudgePlan,
    /// The seed of every random choice.
    pub seed: u64,
    /// The network between the nodes while no fault is in force.
    pub topology: Topology,
    /// How messages are carried: by proxies, or by a network of its own.
    #[schemars(with = "String", extend("enum" = ["proxy", "switch"]))]
    pub fabric: FabricKind,
    /// Whether messages between nodes are recorded, with logical clocks.
    pub messages: bool,
    /// Whether the nodes' own assertions are collected and judged.
    #[serde(skip_serializing_if = "is_usual")]
    pub assertions: bool,
    /// Whether it runs in the deterministic machine, where the same seed gives the same history: `true`, or
    /// a mapping that adds files to the machine.
    #[serde(
        skip_serializing_if = "Option::is_none",
        serialize_with = "machine::write",
        deserialize_with = "machine::read"
    )]
    #[schemars(with = "machine::MachineSetting")]
    pub deterministic: Option<MachinePlan>,
    /// Thresholds for what the run measures; missing one is a *regression*.
    #[serde(skip_serializing_if = "Gates::is_empty")]
    pub gates: Gates,
    /// What a report says if the expected anomaly is found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finding: Option<PublishedAnomaly>,
    /// Where what it names is found.
    #[serde(skip)]
    pub parts: PlanParts,
}

impl Default for Plan {
    /// A run that says nothing; it has neither target nor workload yet.
    fn default() -> Self {
        Self {
            suite: String::new(),
            name: String::new(),
            target: TargetPlan::default(),
            versions: None,
            workload: WorkloadPlan::default(),
            nemesis: NemesisPlan::default(),
            nodes: 5,
            clients: 10,
            rate: 400.0,
            time: HumanDuration::millis(6_000),
            timeout: HumanDuration::millis(800),
            ready: HumanDuration::millis(10_000),
            recovery: HumanDuration::millis(10_000),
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
            parts: PlanParts::default(),
        }
    }
}

/// The system under test.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a name or a mapping")]
pub struct TargetPlan {
    /// The name of the target.
    #[serde(rename = "type")]
    pub target: String,
    /// The planted bug that its nodes have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bug: Option<String>,
    /// Its options, an object.
    #[serde(
        default,
        skip_serializing_if = "Json::is_null",
        deserialize_with = "options"
    )]
    #[schemars(with = "Option<Map<String, Json>>")]
    pub options: Json,
}

/// The operations that clients invoke.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(expecting = "a name or a mapping")]
pub struct WorkloadPlan {
    /// The name of the workload.
    #[serde(rename = "type")]
    pub workload: String,
    /// Its options, an object.
    #[serde(
        flatten,
        skip_serializing_if = "Json::is_null",
        deserialize_with = "options"
    )]
    #[schemars(skip)]
    pub options: Json,
}

/// Something published about a system, which a run shows again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PublishedAnomaly {
    /// The sentence of the report; `{version}` stands for the system and its version.
    pub says: String,
    /// Where it was published.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
}

impl PublishedAnomaly {
    /// The sentence for an installed system and version.
    pub fn says_of(&self, version: &str) -> String {
        self.says.replace("{version}", version)
    }
}

/// Whether a setting is on, as it usually is.
const fn is_usual(setting: &bool) -> bool {
    *setting
}

/// The deterministic machine of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct MachinePlan {
    /// Files and directories that the machine gets besides those that the nodes and clients open in a short
    /// trial run, such as what they need only after a fault. Files with secrets must be named here.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<PathBuf>,
    /// How fast its processor is. Bugs may show at one speed and not at another.
    #[serde(skip_serializing_if = "ProcessorSpeed::is_usual")]
    pub speed: ProcessorSpeed,
    /// Instants from which on other seeds decide. `search` writes them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub forks: Vec<Fork>,
    /// Ends the run early, at this time of its history, without final operations.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<As<PositiveDurationFormat>>")]
    pub ends: Option<HumanDuration>,
}

/// An instant from which on another seed decides what happens.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Fork {
    /// The instant, in the time of the history.
    #[serde(with = "As::<PositiveDurationFormat>")]
    pub at: HumanDuration,
    /// The seed of every random choice from then on.
    pub seed: u64,
    /// The faults that begin from then on, if they are others. They have no schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nemesis: Option<NemesisPlan>,
}

/// Suites contain no NaN, which would differ from itself.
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
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks so")]
    fn is_usual(&self) -> bool {
        *self == Self::Usual
    }
}

/// Reads and writes `deterministic`: a boolean, or a mapping.
mod machine {
    use schemars::JsonSchema;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::MachinePlan;

    #[derive(Serialize, Deserialize, JsonSchema)]
    #[serde(
        untagged,
        expecting = "must be `true`, `false`, or a mapping with `files`, `speed`, `forks` and `ends`"
    )]
    pub(super) enum MachineSetting {
        Whether(bool),
        With(MachinePlan),
    }

    pub(super) fn read<'de, D: Deserializer<'de>>(d: D) -> Result<Option<MachinePlan>, D::Error> {
        Ok(match MachineSetting::deserialize(d)? {
            MachineSetting::Whether(is_wanted) => is_wanted.then(MachinePlan::default),
            MachineSetting::With(plan) => Some(plan),
        })
    }

    pub(super) fn write<S: Serializer>(
        plan: &Option<MachinePlan>,
        s: S,
    ) -> Result<S::Ok, S::Error> {
        let with = plan.clone().filter(|plan| *plan != MachinePlan::default());
        with.map_or(
            MachineSetting::Whether(plan.is_some()),
            MachineSetting::With,
        )
        .serialize(s)
    }
}

/// Limits of the checkers, and what they must know.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(transform = add_memory)]
pub struct JudgePlan {
    /// The longest that checking may take; beyond it the verdict is *unknown*.
    #[serde(with = "As::<PositiveDurationFormat>")]
    pub time: HumanDuration,
    /// The most memory that checking may use: a size such as `4GiB`, or a number of MiB.
    #[serde(alias = "memory", with = "As::<MemoryFormat>")]
    pub memory_mib: u64,
    /// What objects hold before the first operation: a value, a list, or one of these for each key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub initial: Option<InitialState>,
}

/// Adds `memory`, the other name of `memory_mib`, to the schema.
fn add_memory(schema: &mut Schema) {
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

/// A missing mapping equals an empty one.
fn options<'de, D: Deserializer<'de>>(d: D) -> Result<Json, D::Error> {
    let given = Option::<Map<String, Json>>::deserialize(d)?;
    let given = given.filter(|map| !map.is_empty());
    Ok(given.map_or(Json::Null, Json::Object))
}

fn expected<S: Serializer>(anomalies: &[String], s: S) -> Result<S::Ok, S::Error> {
    match anomalies {
        [] => s.serialize_str("valid"),
        some => some.serialize(s),
    }
}

impl Plan {
    /// Calls `question` with the target and its options; `None` if the target is unknown.
    pub(crate) fn ask<R>(
        &self,
        question: impl FnOnce(&'static dyn Target, &Json) -> R,
    ) -> Option<R> {
        let target = self.parts.target(&self.target.target)?;
        Some(question(target, &self.target.options))
    }

    /// The target with its options. Fails if it is not installed, or an option is wrong.
    pub(crate) fn system(&self) -> anyhow::Result<System> {
        let system = self.ask(System::new);
        let system = system.ok_or_else(|| anyhow!("unknown target {}", self.target.target))?;
        let system = system.map_err(|e| anyhow!("options of the target: {}: {e}", e.path))?;
        let installed = system.installed(&self.target.options);
        installed.map_err(anyhow::Error::msg)?;
        Ok(system)
    }

    /// Checks that the target can be started on this machine.
    pub(crate) fn check_target(&self) -> anyhow::Result<()> {
        self.system()?;
        let nodes: Vec<NodeId> = node_names(self).into_iter().map(Into::into).collect();
        let understood = self.ask(|target, options| target.understands(options, &nodes));
        let understood = understood.transpose().map(drop);
        understood.map_err(|e| anyhow!("options of the target: {}: {e}", e.path))
    }

    /// What faults may need, but the target does not provide.
    pub(crate) fn lacks(&self) -> Vec<Requirement> {
        let options = &self.target.options;
        let system = self.ask(System::new).and_then(Result::ok);
        let Some(system) = system else {
            return Vec::new();
        };
        let member: NodeId = "n1".into();
        let nowhere = ([127, 0, 0, 1], 1).into();
        let change = MemberChange::Add(member.clone());
        let has = [
            (Requirement::Leader, system.names_leader(options)),
            (
                Requirement::Messages,
                system.reference().is_some() || system.carries_lines().is_some(),
            ),
            (
                // This only asks whether it is possible: the future is never polled.
                Requirement::Members,
                system.change_members((&member, nowhere), &change).is_some(),
            ),
            (Requirement::Versions, self.versions.is_some()),
            (Requirement::OwnNodes, system.runs_at(&member).is_none()),
        ];
        let lacks = has.into_iter().filter(|(_, has)| !has);
        lacks.map(|(requirement, _)| requirement).collect()
    }

    /// All faults that it names, including those after a fork.
    pub(crate) fn faults(&self) -> NemesisPlan {
        let machine = self.deterministic.iter();
        let forks = machine.flat_map(|machine| &machine.forks);
        let later = forks.filter_map(|fork| fork.nemesis.as_ref());
        let mut all = self.nemesis.clone();
        all.faults.extend(later.flat_map(|it| it.faults.clone()));
        all
    }

    /// The parts on which the start of the nodes depends. Plans with the same ones share it.
    pub(crate) fn start(&self) -> Self {
        Self {
            suite: "start".into(),
            name: "start".into(),
            target: self.target.clone(),
            versions: self.versions.clone(),
            workload: self.workload.clone(),
            nemesis: self.faults().start(),
            nodes: self.nodes,
            ready: self.ready,
            judge: JudgePlan {
                initial: self.judge.initial.clone(),
                ..JudgePlan::default()
            },
            topology: self.topology.clone(),
            fabric: self.fabric,
            messages: self.messages,
            assertions: self.assertions,
            ..Self::default()
        }
    }

    /// What checkers may assume about the target and the workload.
    pub fn assume(&self) -> Assumptions {
        // Systems with caches or several replicas may correctly return older values later.
        let mut assume = Assumptions {
            monotone: false,
            ..Assumptions::default()
        };
        self.ask(|target, options| target.assume(options, &mut assume));
        if let Some(workload) = self.parts.workload(&self.workload.workload) {
            workload.assume(&self.workload.options, &mut assume);
        }
        assume.initial.clone_from(&self.judge.initial);
        // With stamped messages, every event of a node is recorded.
        assume.clocks_exact |= self.messages;
        assume
    }

    /// What reading back all written objects has to show; `None` if the run does not end with that.
    pub fn read_back_goal(&self) -> Option<ReadBackGoal> {
        let workload = self.parts.workload(&self.workload.workload)?;
        let assume = self.assume();
        let goal = workload.read_back(&assume, node_names(self).len());
        let goal = goal.filter(|_| self.evidence.final_reads > 0)?;
        Some(match assume.may_lose_ms {
            Some(_) => ReadBackGoal::Readable,
            None => goal,
        })
    }
}

/// `n1`, `n2`, …; some targets start at `n0`, or have groups of nodes with names of their own.
pub fn node_names(plan: &Plan) -> Vec<String> {
    let names = plan.ask(|target, options| target.node_names(options, plan.nodes));
    names.unwrap_or_else(|| (1..=plan.nodes).map(|n| format!("n{n}")).collect())
}

pub(crate) fn client_nodes(plan: &Plan) -> Vec<NodeId> {
    let nodes = node_names(plan).into_iter().map(NodeId::from);
    let serves = |node: &NodeId| plan.ask(|target, options| target.serves_clients(options, node));
    nodes.filter(|node| serves(node) != Some(false)).collect()
}

#[cfg(test)]
mod tests {
    use tribunal_nemesis::schedule::FaultPlan;

    use super::*;

    #[test]
    fn plans_start_alike_unless_nodes_need_something_else() {
        let start = |faults: &[&str], seed| {
            let fault = |name: &&str| FaultPlan {
                fault: (*name).into(),
                options: Json::Null,
            };
            let nemesis = NemesisPlan {
                faults: faults.iter().map(fault).collect(),
                ..NemesisPlan::default()
            };
            let plan = Plan {
                nemesis,
                seed,
                clients: 3,
                ..Plan::default()
            };
            plan.start()
        };
        assert_eq!(start(&["kill"], 1), start(&["pause", "partition"], 2));
        let of_clocks = start(&["clock-jump"], 1);
        assert_eq!(of_clocks, start(&["kill", "clock-drift"], 1));
        assert_ne!(of_clocks, start(&["kill"], 1));
        assert_ne!(of_clocks, start(&["disk-error"], 1));
        assert_eq!(of_clocks.start(), of_clocks);
    }

    #[test]
    fn the_faults_after_a_fork_are_known_from_the_start() {
        let fork = "{ at: 1s, seed: 2, nemesis: { faults: [{ type: clock-jump }] } }";
        let text = format!(
            "{{ nemesis: {{ faults: [{{ type: kill }}] }}, deterministic: {{ forks: [{fork}] }} }}"
        );
        let plan: Plan = serde_yaml::from_str(&text).unwrap();
        assert_eq!(
            Vec::from_iter(plan.faults().kinds()),
            ["kill", "clock-jump"]
        );
        let clocks = "{ nemesis: { faults: [{ type: clock-jump }] } }";
        let clocks: Plan = serde_yaml::from_str(clocks).unwrap();
        assert_eq!(plan.start(), clocks.start());
    }

    #[test]
    fn a_machine_is_wanted_or_described() {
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
            let plan: Plan = serde_yaml::from_str(text).unwrap();
            assert_eq!(plan.deterministic, machine, "{text}");
            let value = serde_yaml::to_value(&plan).unwrap();
            let written = written.map(|text| serde_yaml::from_str(text).unwrap());
            assert_eq!(value.get("deterministic").cloned(), written, "{text}");
        }
        let wrong = serde_yaml::from_str::<Plan>("deterministic: { file: [/x] }").unwrap_err();
        assert!(
            wrong
                .to_string()
                .contains("a mapping with `files`, `speed`, `forks` and `ends`"),
            "{wrong}"
        );
    }
}
