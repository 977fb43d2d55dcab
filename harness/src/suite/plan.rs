//! The plan of one run. [`Plan`] declares the fields of a run in a suite, and serde and schemars
//! derive its parser, its writer and its schema from that.

mod workload;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::anyhow;
use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value as Json};
use tribunal_nemesis::Requirement;
use tribunal_nemesis::fabric::FabricKind;
use tribunal_nemesis::schedule::NemesisPlan;
use tribunal_results::history::endpoint::group_of;
use tribunal_results::history::times::DEFAULT_RECOVERY;
use tribunal_results::options::forms::{As, IntegerFormat, PositiveDurationFormat, RateFormat};
use tribunal_results::options::{HumanDuration, decode};
use tribunal_results::verdict::EvidenceFloor;
use tribunal_results::verdict::gates::Gates;
use tribunal_results::{Assumptions, InitialState, NodeId, OperationKind};
use tribunal_targets::target::shape::{Hosting, SystemShape};
use tribunal_targets::{MemberChange, System, Target};
use tribunal_workloads::WorkloadContext;
use tribunal_workloads::custom::CustomOptions;

pub(crate) use self::workload::{
    CLIENT_USES, CROSS_NODE_READS, DRAWN_OPTIONS, WorkloadSettings, WorkloadType,
};
use super::catalogue::PlanParts;
use super::name::NameFormat;
use super::size::MemoryFormat;
use super::topology::Topology;

/// The complete description of one run of a suite. Two runs with equal plans make the same random
/// choices.
///
/// The fields are in the order in which a matrix varies them: the last varies fastest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Plan {
    /// The suite that it comes from.
    #[serde(skip)]
    pub suite: String,
    /// The name of the run, unique within the suite.
    #[serde(with = "As::<NameFormat>")]
    pub name: String,
    /// The system under test.
    pub target: TargetPlan,
    /// An old and a new version of the system. The fault `upgrade` switches nodes between them.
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
    /// How long operations are invoked. With `nemesis: auto`, the default is 30 s.
    #[serde(with = "As::<PositiveDurationFormat>")]
    pub time: HumanDuration,
    /// The timeout of one operation.
    #[serde(with = "As::<PositiveDurationFormat>")]
    pub timeout: HumanDuration,
    /// How long nodes may take to become ready at the start. With `nemesis: auto`, the default is 60 s.
    #[serde(with = "As::<PositiveDurationFormat>")]
    pub ready: HumanDuration,
    /// How long nodes may take to become ready after a fault, and operations to succeed again.
    #[serde(with = "As::<PositiveDurationFormat>")]
    pub recovery: HumanDuration,
    /// `valid`, or the anomalies of which at least one must be found.
    #[serde(serialize_with = "serialize_expect")]
    pub expect: Vec<String>,
    /// The minimum evidence; with less, the run's result is *insufficient*.
    pub evidence: EvidenceFloor,
    /// The limits and assumptions of the checkers.
    pub judge: JudgePlan,
    /// The seed of every random choice. By default, it is derived from the names of the suite and
    /// the run.
    pub seed: u64,
    /// The network between the nodes while no fault is active.
    pub topology: Topology,
    /// How traffic travels between nodes. By default, proxies unless the system needs the switch.
    pub fabric: FabricKind,
    /// Whether messages between nodes are recorded, with logical clocks.
    pub messages: bool,
    /// Whether the nodes' own assertions are collected and judged.
    #[serde(skip_serializing_if = "is_true")]
    #[schemars(!skip_serializing_if)]
    pub assertions: bool,
    /// Whether to run in the deterministic machine, where the same seed gives the same history.
    #[serde(
        skip_serializing_if = "Option::is_none",
        serialize_with = "machine::write",
        deserialize_with = "machine::read"
    )]
    #[schemars(with = "machine::MachineSetting")]
    pub deterministic: Option<MachinePlan>,
    /// Thresholds for the run's metrics. If a threshold is not met, the run's result is *regression*.
    #[serde(skip_serializing_if = "Gates::is_empty")]
    pub gates: Gates,
    /// The published finding that the report cites if the expected anomaly is found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finding: Option<PublishedAnomaly>,
    /// Resolves the names of the target, the workload, checkers and faults.
    #[serde(skip)]
    pub parts: PlanParts,
}

impl Default for Plan {
    /// The defaults of a run, without a target or a workload.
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

/// The operations that clients invoke.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(expecting = "a name or a mapping")]
pub struct WorkloadPlan {
    /// The name of the workload.
    #[serde(rename = "type")]
    pub workload: String,
    /// The options of the workload, as a mapping.
    #[serde(
        flatten,
        skip_serializing_if = "Json::is_null",
        deserialize_with = "deserialize_options"
    )]
    #[schemars(skip)]
    pub options: Json,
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

const fn is_true(setting: &bool) -> bool {
    *setting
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
fn deserialize_options<'de, D: Deserializer<'de>>(d: D) -> Result<Json, D::Error> {
    let given = Option::<Map<String, Json>>::deserialize(d)?;
    let given = given.filter(|map| !map.is_empty());
    Ok(given.map_or(Json::Null, Json::Object))
}

fn serialize_expect<S: Serializer>(anomalies: &[String], s: S) -> Result<S::Ok, S::Error> {
    match anomalies {
        [] => s.serialize_str("valid"),
        anomalies_list => anomalies_list.serialize(s),
    }
}

impl Plan {
    /// Calls `query` with the target and its options; `None` if the target is unknown.
    pub(crate) fn with_target<R>(
        &self,
        query: impl FnOnce(&'static dyn Target, &Json) -> R,
    ) -> Option<R> {
        let target = self.parts.target(&self.target.target)?;
        Some(query(target, &self.target.options))
    }

    pub(crate) fn hosting(&self) -> Hosting {
        self.with_target(|it, _| it.hosting()).unwrap_or_default()
    }

    pub(crate) fn shape(&self) -> SystemShape {
        self.with_target(Target::system_shape).unwrap_or_default()
    }

    /// Raises `recovery` to at least this time.
    pub(crate) fn allow_recovery(&mut self, time: Duration) {
        self.recovery.0 = self.recovery.0.max(time);
    }

    /// The target with its options. Fails if it is not installed, or an option is wrong.
    pub(crate) fn configured_system(&self) -> anyhow::Result<System> {
        let system = self.with_target(System::new);
        let system = system.ok_or_else(|| anyhow!("unknown target {}", self.target.target))?;
        let system = system.map_err(|e| anyhow!("invalid target options: {}: {e}", e.path))?;
        let installed = system.installed(&self.target.options);
        installed.map_err(anyhow::Error::msg)?;
        Ok(system)
    }

    /// Checks that the target can be started on this machine.
    pub(crate) fn check_target(&self) -> anyhow::Result<()> {
        self.configured_system()?;
        let nodes: Vec<NodeId> = node_names(self).into_iter().map(Into::into).collect();
        let supported = self.with_target(|target, options| target.understands(options, &nodes));
        let supported = supported.transpose().map(drop);
        supported.map_err(|e| anyhow!("invalid target options: {}: {e}", e.path))
    }

    /// The requirements of faults that the target does not meet.
    pub(crate) fn unmet_requirements(&self) -> Vec<Requirement> {
        let options = &self.target.options;
        let system = self.with_target(System::new).and_then(Result::ok);
        let Some(system) = system else {
            return Vec::new();
        };
        let member: NodeId = "n1".into();
        let dummy_address = ([127, 0, 0, 1], 1).into();
        let change = MemberChange::Add(member.clone());
        let has = [
            (Requirement::Leader, system.names_leader(options)),
            (
                Requirement::Messages,
                system.reference().is_some() || system.carries_lines().is_some(),
            ),
            (
                // Only check whether the target supports membership changes. The returned future is
                // never polled, so nothing is changed.
                Requirement::Members,
                system
                    .change_members((&member, dummy_address), &change)
                    .is_some(),
            ),
            (Requirement::Versions, self.versions.is_some()),
            (Requirement::OwnNodes, system.runs_at(&member).is_none()),
        ];
        let lacks = has.into_iter().filter(|(_, has)| !has);
        lacks.map(|(requirement, _)| requirement).collect()
    }

    /// Returns the plan's nemesis, extended by the faults that its forks use.
    pub(crate) fn faults_including_forks(&self) -> NemesisPlan {
        let machine = self.deterministic.iter();
        let forks = machine.flat_map(|machine| &machine.forks);
        let later = forks.filter_map(|fork| fork.nemesis.as_ref());
        let mut nemesis = self.nemesis.clone();
        nemesis
            .faults
            .extend(later.flat_map(|it| it.faults.clone()));
        nemesis
    }

    /// Returns a copy of the plan with only the settings that affect how nodes start. Plans for
    /// which these copies are equal can share one startup of the cluster.
    pub(crate) fn startup_plan(&self) -> Self {
        Self {
            suite: "start".into(),
            name: "start".into(),
            target: self.target.clone(),
            versions: self.versions.clone(),
            workload: self.workload.clone(),
            nemesis: self.faults_including_forks().start(),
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

    /// The options of the workload `custom`; `None` for another workload, or if they are invalid.
    pub(crate) fn custom_options(&self) -> Option<CustomOptions> {
        let is_custom = self.workload.kind() == WorkloadType::Custom;
        let mut options: CustomOptions =
            is_custom.then(|| decode(&self.workload.own_options()).ok())??;
        if !options.node_arguments().is_empty() {
            let nodes: Vec<NodeId> = node_names(self).into_iter().map(NodeId::from).collect();
            options.bind_nodes(&nodes, &client_nodes(self));
        }
        Some(options)
    }

    pub(crate) fn tests_resource(&self) -> bool {
        self.workload.kind() == WorkloadType::Resource && self.parts.workloads.is_empty()
    }

    /// The node at which each operation on a resource is tried before the load.
    pub(crate) fn probed_node(&self) -> Option<NodeId> {
        self.tests_resource()
            .then(|| client_nodes(self).into_iter().next())?
    }

    /// Whether operations take their arguments from earlier calls, and a model may judge them.
    pub(crate) fn has_linked_operations(&self) -> bool {
        self.tests_resource() || self.custom_options().is_some()
    }

    /// What checkers may assume about the target and the workload.
    pub fn assume(&self) -> Assumptions {
        // Do not assume monotonic reads by default: a system with caches or several replicas may
        // legitimately return an older value after a newer one.
        let mut assume = Assumptions {
            monotone: false,
            ..Assumptions::default()
        };
        self.with_target(|target, options| target.assume(options, &mut assume));
        if let Some(workload) = self.parts.workload(&self.workload.workload) {
            workload.assume(&self.workload.own_options(), &mut assume);
        }
        assume.initial.clone_from(&self.judge.initial);
        // If messages are recorded with logical clocks, every event of a node is recorded, so the
        // clocks are exact.
        assume.clocks_exact |= self.messages;
        assume
    }
}

/// The names of the nodes: `n1`, `n2`, …. Some targets start at `n0`, or have named groups.
pub fn node_names(plan: &Plan) -> Vec<String> {
    let names = plan.with_target(|target, options| target.node_names(options, plan.nodes));
    names.unwrap_or_else(|| (1..=plan.nodes).map(|n| format!("n{n}")).collect())
}

/// The node that stays stopped until a fault adds it to the members.
pub(crate) fn spare_node(plan: &Plan) -> Option<String> {
    plan.shape().members?.spare(&node_names(plan))
}

/// [`node_names`], followed by the spare.
pub(crate) fn all_node_names(plan: &Plan) -> Vec<String> {
    node_names(plan)
        .into_iter()
        .chain(spare_node(plan))
        .collect()
}

pub(super) fn workload_context(plan: &Plan, available: Vec<OperationKind>) -> WorkloadContext {
    WorkloadContext {
        clients: plan.clients,
        nodes: client_nodes(plan).len(),
        available,
        time_limit: u64::try_from(plan.time.0.as_nanos()).unwrap_or(u64::MAX),
        rate: plan.rate,
        seed: plan.seed,
    }
}

/// The nodes of a group: `store.n1`, `store.n2`, ….
pub(crate) fn nodes_of_group(plan: &Plan, group: &str) -> Vec<NodeId> {
    let is_member = |node: &String| group_of(node) == Some(group);
    node_names(plan)
        .into_iter()
        .filter(is_member)
        .map(NodeId::from)
        .collect()
}

pub(crate) fn client_nodes(plan: &Plan) -> Vec<NodeId> {
    let nodes = node_names(plan).into_iter().map(NodeId::from);
    let serves =
        |node: &NodeId| plan.with_target(|target, options| target.serves_clients(options, node));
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
            plan.startup_plan()
        };
        assert_eq!(start(&["kill"], 1), start(&["pause", "partition"], 2));
        let of_clocks = start(&["clock-jump"], 1);
        assert_eq!(of_clocks, start(&["kill", "clock-drift"], 1));
        assert_ne!(of_clocks, start(&["kill"], 1));
        assert_ne!(of_clocks, start(&["disk-error"], 1));
        assert_eq!(of_clocks.startup_plan(), of_clocks);
    }

    #[test]
    fn the_faults_after_a_fork_are_known_from_the_start() {
        let fork = "{ at: 1s, seed: 2, nemesis: { faults: [{ type: clock-jump }] } }";
        let text = format!(
            "{{ nemesis: {{ faults: [{{ type: kill }}] }}, deterministic: {{ forks: [{fork}] }} }}"
        );
        let plan: Plan = serde_yaml::from_str(&text).unwrap();
        assert_eq!(
            Vec::from_iter(plan.faults_including_forks().kinds()),
            ["kill", "clock-jump"]
        );
        let clocks = "{ nemesis: { faults: [{ type: clock-jump }] } }";
        let clocks: Plan = serde_yaml::from_str(clocks).unwrap();
        assert_eq!(plan.startup_plan(), clocks.startup_plan());
    }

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
