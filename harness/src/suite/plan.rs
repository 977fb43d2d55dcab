//! The plan of one run, in two forms.
//!
//! `WrittenPlan` is what suites and `plan.yaml` contain. It is converted once, into the resolved
//! [`Plan`], which all other code uses: every setting is a typed field, and its source is known.
//!
//! | module | what it does |
//! |---|---|
//! | `written` | the written form, with the defaults and the reference of each field |
//! | `sections` | the types of the fields that both forms share |
//! | `workload` | the resolved workload |
//! | `common_options` | the options that every workload has |
//! | `origin` | where the value of each setting comes from |

mod common_options;
mod origin;
mod sections;
mod workload;
mod written;

use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use tribunal_nemesis::Requirement;
use tribunal_nemesis::fabric::FabricKind;
use tribunal_nemesis::schedule::NemesisPlan;
use tribunal_results::history::endpoint::group_of;
use tribunal_results::options::{HumanDuration, OptionError};
use tribunal_results::verdict::EvidenceFloor;
use tribunal_results::verdict::gates::Gates;
use tribunal_results::{Assumptions, NodeId, OperationKind};
use tribunal_targets::target::shape::{Hosting, SystemShape};
use tribunal_targets::{MemberChange, RegisteredTarget, System};
use tribunal_workloads::WorkloadContext;
use tribunal_workloads::custom::CustomOptions;

#[cfg(test)]
pub(crate) use self::common_options::Liveness;
pub(crate) use self::common_options::{Bursts, CLIENT_USES, CommonOptions, ErrorPolicy};
pub use self::origin::PlanOrigin;
pub(crate) use self::origin::{Setting, SettingSource};
pub use self::sections::{
    Fork, JudgePlan, MachinePlan, ProcessorSpeed, PublishedAnomaly, SystemVersions, TargetPlan,
};
pub use self::workload::WorkloadPlan;
pub(crate) use self::workload::{WorkloadSettings, WorkloadType};
pub(crate) use self::written::WrittenPlan;
use super::catalogue::PlanParts;
use super::topology::Topology;

/// One run, resolved. `WrittenPlan` describes the settings.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The suite that it comes from.
    pub suite: String,
    pub name: String,
    pub target: TargetPlan,
    pub versions: Option<SystemVersions>,
    pub workload: WorkloadPlan,
    pub nemesis: NemesisPlan,
    pub nodes: usize,
    pub clients: usize,
    pub rate: f64,
    pub time: HumanDuration,
    pub timeout: HumanDuration,
    pub ready: HumanDuration,
    pub recovery: HumanDuration,
    pub expect: Vec<String>,
    pub evidence: EvidenceFloor,
    pub judge: JudgePlan,
    pub seed: u64,
    pub topology: Topology,
    pub fabric: FabricKind,
    pub messages: bool,
    pub assertions: bool,
    pub deterministic: Option<MachinePlan>,
    pub gates: Gates,
    pub finding: Option<PublishedAnomaly>,
    /// Resolves the names of the target, the workload, checkers and faults.
    pub parts: PlanParts,
    /// Which settings are stated, measured or drawn.
    pub origin: PlanOrigin,
}

impl Plan {
    /// Converts the written form. The result has no suite and no origin yet.
    pub(crate) fn from_written(mut written: WrittenPlan) -> Result<Self, OptionError> {
        let workload = std::mem::take(&mut written.workload);
        let workload = WorkloadPlan::parse(workload.workload, workload.options)
            .map_err(|error| OptionError::new(format!("workload.{}", error.path), error.message))?;
        Ok(Self::from_parts(written, workload))
    }

    fn from_parts(written: WrittenPlan, workload: WorkloadPlan) -> Self {
        Self {
            suite: String::new(),
            name: written.name,
            target: written.target,
            versions: written.versions,
            workload,
            nemesis: written.nemesis,
            nodes: written.nodes,
            clients: written.clients,
            rate: written.rate,
            time: written.time,
            timeout: written.timeout,
            ready: written.ready,
            recovery: written.recovery,
            expect: written.expect,
            evidence: written.evidence,
            judge: written.judge,
            seed: written.seed,
            topology: written.topology,
            fabric: written.fabric,
            messages: written.messages,
            assertions: written.assertions,
            deterministic: written.deterministic,
            gates: written.gates,
            finding: written.finding,
            parts: PlanParts::default(),
            origin: PlanOrigin::default(),
        }
    }

    /// The form in which the plan is stored. It states every setting.
    pub(crate) fn to_written(&self) -> WrittenPlan {
        WrittenPlan {
            name: self.name.clone(),
            target: self.target.clone(),
            versions: self.versions.clone(),
            workload: self.workload.to_written(),
            nemesis: self.nemesis.clone(),
            nodes: self.nodes,
            clients: self.clients,
            rate: self.rate,
            time: self.time,
            timeout: self.timeout,
            ready: self.ready,
            recovery: self.recovery,
            expect: self.expect.clone(),
            evidence: self.evidence.clone(),
            judge: self.judge.clone(),
            seed: self.seed,
            topology: self.topology.clone(),
            fabric: self.fabric,
            messages: self.messages,
            assertions: self.assertions,
            deterministic: self.deterministic.clone(),
            gates: self.gates.clone(),
            finding: self.finding.clone(),
        }
    }

    /// Parses the written form, without the short forms and the checks of a suite.
    #[cfg(test)]
    pub(crate) fn from_yaml(text: &str) -> Self {
        Self::from_written(serde_yaml::from_str(text).unwrap()).unwrap()
    }
}

impl Default for Plan {
    fn default() -> Self {
        Self::from_parts(WrittenPlan::default(), WorkloadPlan::default())
    }
}

/// Plans are equal if they do the same, wherever their settings come from.
impl PartialEq for Plan {
    fn eq(&self, other: &Self) -> bool {
        self.suite == other.suite
            && self.parts == other.parts
            && self.to_written() == other.to_written()
    }
}

impl Plan {
    /// The target that the plan names; `None` if it is unknown.
    pub(crate) fn find_target(&self) -> Option<&'static dyn RegisteredTarget> {
        self.parts.target(&self.target.target)
    }

    /// The target with its options, for questions about it. Invalid options give default answers.
    pub(crate) fn system(&self) -> Option<Arc<dyn System>> {
        Some(self.find_target()?.with_options(&self.target.options))
    }

    /// Whether the nodes are reference nodes, which are built into Tribunal.
    pub(crate) fn has_reference_target(&self) -> bool {
        self.find_target()
            .is_some_and(|target| target.reference().is_some())
    }

    pub(crate) fn hosting(&self) -> Hosting {
        let target = self.find_target();
        target
            .map(|target| target.facts().hosting)
            .unwrap_or_default()
    }

    pub(crate) fn shape(&self) -> SystemShape {
        let target = self.find_target();
        target
            .map(|target| target.system_shape(&self.target.options))
            .unwrap_or_default()
    }

    /// The operations that the target supports; none if its options are invalid.
    pub(crate) fn supported_operations(&self) -> Vec<OperationKind> {
        let nodes: Vec<NodeId> = node_names(self).into_iter().map(NodeId::from).collect();
        let operations = self
            .system()
            .and_then(|system| system.understands(&nodes).ok());
        operations.unwrap_or_default()
    }

    /// Raises `recovery` to at least this time.
    pub(crate) fn allow_recovery(&mut self, time: Duration) {
        self.recovery.0 = self.recovery.0.max(time);
    }

    /// Raises `timeout` to at least this time, and `recovery` with it.
    pub(crate) fn raise_timeout(&mut self, time: Duration) {
        // It takes several failed calls to prove an outage.
        const TIMEOUTS_PER_RECOVERY: u32 = 3;
        if time > self.timeout.0 {
            self.timeout.0 = time;
            self.allow_recovery(time.saturating_mul(TIMEOUTS_PER_RECOVERY));
        }
    }

    /// The target with its options, for a run. Fails if it is not installed, or an option is wrong.
    pub(crate) fn configured_system(&self) -> anyhow::Result<Arc<dyn System>> {
        let target = self
            .find_target()
            .ok_or_else(|| anyhow!("unknown target {}", self.target.target))?;
        let system = target
            .configure(&self.target.options)
            .map_err(invalid_target_options)?;
        system.installed().map_err(anyhow::Error::msg)?;
        Ok(system)
    }

    /// Checks that the target can be started on this machine.
    pub(crate) fn check_target(&self) -> anyhow::Result<()> {
        let nodes: Vec<NodeId> = node_names(self).into_iter().map(Into::into).collect();
        self.configured_system()?
            .understands(&nodes)
            .map_err(invalid_target_options)?;
        Ok(())
    }

    /// The requirements of faults that the target does not meet.
    pub(crate) fn unmet_requirements(&self) -> Vec<Requirement> {
        let Some(system) = self
            .system()
            .filter(|system| system.option_error().is_none())
        else {
            return Vec::new();
        };
        let target = system.target();
        let has_messages = target.reference().is_some() || target.facts().carries_lines.is_some();
        // The system shows whether it can change members by returning a future for a sample change. The
        // future is never polled, so nothing happens.
        let sample_node: NodeId = "n1".into();
        let dummy_address = ([127, 0, 0, 1], 1).into();
        let change = MemberChange::Add(sample_node.clone());
        let can_change_members = system
            .change_members(&sample_node, dummy_address, &change)
            .is_some();
        let starts_own_nodes = system.runs_at(&sample_node).is_none();
        let requirements = [
            (Requirement::Leader, system.names_leader()),
            (Requirement::Messages, has_messages),
            (Requirement::Members, can_change_members),
            (Requirement::Versions, self.versions.is_some()),
            (Requirement::OwnNodes, starts_own_nodes),
        ];
        let unmet = requirements.into_iter().filter(|(_, is_met)| !is_met);
        unmet.map(|(requirement, _)| requirement).collect()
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
        let mut options = self.workload.custom_options()?.clone();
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
        if let Some(system) = self.system() {
            system.assume(&mut assume);
        }
        if let Some(workload) = self.parts.workload(&self.workload.workload) {
            workload.assume(self.workload.own_options(), &mut assume);
        }
        assume.initial.clone_from(&self.judge.initial);
        // If messages are recorded with logical clocks, every event of a node is recorded, so the
        // clocks are exact.
        assume.clocks_exact |= self.messages;
        assume
    }
}

fn invalid_target_options(error: OptionError) -> anyhow::Error {
    anyhow!("invalid target options: {}: {error}", error.path)
}

/// The names of the nodes: `n1`, `n2`, …. Some targets start at `n0`, or have named groups.
pub fn node_names(plan: &Plan) -> Vec<String> {
    let names = plan.system().map(|system| system.node_names(plan.nodes));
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
    let mut nodes: Vec<NodeId> = node_names(plan).into_iter().map(NodeId::from).collect();
    if let Some(system) = plan.system() {
        nodes.retain(|node| system.serves_clients(node));
    }
    nodes
}

#[cfg(test)]
mod tests {
    use tribunal_nemesis::schedule::FaultPlan;

    use super::*;

    #[test]
    fn plans_start_alike_unless_nodes_need_something_else() {
        let start = |faults: &[&str], seed| {
            let fault = |name: &&str| FaultPlan::new(name, serde_json::Value::Null);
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
        let plan = Plan::from_yaml(&text);
        assert_eq!(
            plan.faults_including_forks().kinds().collect::<Vec<_>>(),
            ["kill", "clock-jump"]
        );
        let clocks = "{ nemesis: { faults: [{ type: clock-jump }] } }";
        let clocks = Plan::from_yaml(clocks);
        assert_eq!(plan.startup_plan(), clocks.startup_plan());
    }
}
