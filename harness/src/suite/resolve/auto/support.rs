//! Whether a fault applies to a plan's target, fabric and machine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::{Mutex, PoisonError};

use tribunal_nemesis::profile::FaultTolerance;
use tribunal_nemesis::schedule::{Conditions, FaultPlan};
use tribunal_nemesis::{FaultRequirement, Requirement};
use tribunal_results::NodeId;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::holds::HeldUntil;
use tribunal_results::verdict::gap::GapKind;
use tribunal_targets::System;
use tribunal_targets::node::service::lifecycle::StartCondition;
use tribunal_targets::target::shape::Hosting;
use tribunal_targets::target::uses::ClientUse;

use super::candidates::FaultCandidate;
use super::client_link::ClientLink;
use crate::suite::catalogue::WorkloadEntry;
use crate::suite::overrides::LoadSettings;
use crate::suite::plan::{Plan, WorkloadType, node_names, nodes_of_group};
use crate::suite::resolve::faults::check_sharing;

/// The faults for nodes that were written for Maelstrom. Those may keep all state in memory, and
/// have no connections.
const MAELSTROM_FAULTS: [FaultType; 7] = [
    FaultType::Pause,
    FaultType::SlowCpu,
    FaultType::Partition,
    FaultType::Delay,
    FaultType::Throttle,
    FaultType::Omission,
    FaultType::Reordering,
];

/// The facts about a run that decide which faults apply.
pub(super) struct FaultSupport<'a> {
    plan: &'a Plan,
    system: Arc<dyn System>,
    conditions: Conditions,
    client_link: Option<ClientLink>,
    /// Whether a run fails if a fault has no effect, or leaves a gap such as a logged traceback.
    is_strict: bool,
    settings: LoadSettings<'a>,
}

impl<'a> FaultSupport<'a> {
    /// Returns `None` if the target or its options are invalid. `states_minimum` says whether the
    /// suite states `evidence.faults_of_each`.
    pub(super) fn new(
        plan: &'a Plan,
        workload: &WorkloadEntry,
        settings: LoadSettings<'a>,
        states_minimum: bool,
    ) -> Option<Self> {
        let system = plan.find_target()?.configure(&plan.target.options).ok()?;
        let nodes: Vec<NodeId> = node_names(plan).into_iter().map(NodeId::from).collect();
        let mut servers = nodes.clone();
        servers.retain(|node| !is_job(&*system, node));
        let mut lacks = plan.unmet_requirements();
        if !workload.takes_locks() {
            lacks.push(Requirement::Locks);
        }
        let demands_each_fault = states_minimum && plan.evidence.faults_of_each > 0;
        // A gap for an unavailable fault does not count here, since no injected fault can cause it.
        let forbidden_gaps = &plan.workload.common.forbid_gaps;
        let forbids_gaps = forbidden_gaps
            .iter()
            .any(|kind| *kind != GapKind::UnavailableFault);
        let is_strict = demands_each_fault || forbids_gaps;
        Some(Self {
            is_strict,
            plan,
            system,
            client_link: ClientLink::find(plan, &servers, is_strict),
            conditions: Conditions { nodes, lacks },
            settings,
        })
    }

    /// Checks whether `auto` may choose the candidate, and fails with the first reason to leave it out. If
    /// the system is a single server, also aims an `entry` that strikes links at the link between it and
    /// its clients.
    pub(super) fn check_fault(
        &self,
        candidate: &FaultCandidate,
        entry: &mut FaultPlan,
        is_excluded: impl Fn(FaultType) -> bool,
    ) -> Result<(), String> {
        let plan = self.plan;
        let name = candidate.name;
        let fault = plan.nemesis.fault(name).ok_or("it is unknown")?;
        if plan
            .nemesis
            .faults
            .iter()
            .any(|listed| candidate.is_replaced_by(listed))
        {
            return Err("the suite lists it itself".into());
        }
        if self.conditions.lacks.contains(&Requirement::OwnNodes) && !fault.works_elsewhere() {
            return Err(Requirement::OwnNodes.lack().into());
        }
        self.check_tolerance(candidate)?;
        if self.conditions.nodes.len() == 1 && !self.can_affect_single_node(candidate) {
            return Err("it cannot matter for this single node".into());
        }
        check_sharing(plan, name)?;
        if candidate.is_crash_at_requests() && plan.hosting() == Hosting::Embedded {
            return Err("the nodes send no requests".into());
        }
        if entry.fault_type() == FaultType::HoldFileCall && !plan.container_images().is_empty() {
            return Err("it cannot hold processes in containers".into());
        }
        if !fault.works_on(plan.fabric) {
            return Err(format!("`fabric: {}` does not support it", plan.fabric));
        }
        let liveness = plan.workload.common.liveness;
        if liveness.calls_return == Some(true) && entry.fault_type() == FaultType::HalfOpen {
            return Err("it swallows replies, and the workload has `calls_return`".into());
        }
        if let Some(link) = &self.client_link {
            link.aim(entry, is_excluded)?;
        }
        if let Err(reason) = plan.nemesis.rehearse(entry, &self.conditions) {
            // The explanation of `auto` names the fault already.
            return Err(reason.replacen(&format!("`{name}` cannot happen: "), "", 1));
        }
        if fault.waits_for_effect() {
            self.check_holder_fault(entry.fault_type())?;
        }
        Ok(())
    }

    fn check_holder_fault(&self, fault: FaultType) -> Result<(), &'static str> {
        match self.plan.held_until() {
            _ if !self.plan.shape().client.has_adapter => Err("the clients are not adapters"),
            _ if self.plan.workload.kind() == WorkloadType::Semaphore => {
                Err("it does not support semaphores")
            }
            HeldUntil::Session => Ok(()),
            // The checker `leases` would demand that a library refuses the late release.
            HeldUntil::Lease
                if fault != FaultType::PartitionHolder
                    && !self.is_strict
                    && !self.plan.is_judged_by("leases") =>
            {
                Ok(())
            }
            _ => Err("the workload does not have `held_until: session`"),
        }
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.plan.client_uses().has(ClientUse::Wait)
    }

    /// Whether other services wait until this one has completed, as for a migration.
    pub(super) fn is_setup_job(&self, group: &str) -> bool {
        nodes_of_group(self.plan, group)
            .iter()
            .all(|node| is_job(&*self.system, node))
    }

    /// Whether the fault may damage a ready-made server, for which the application would be blamed.
    pub(super) fn may_damage(&self, group: &str, fault: &str) -> bool {
        let is_unsafe = |node: &NodeId| {
            self.system
                .service(node)
                .lifecycle
                .unsafe_faults
                .contains(&fault)
        };
        nodes_of_group(self.plan, group).iter().any(is_unsafe)
    }

    /// Fails if the system need not tolerate the fault.
    fn check_tolerance(&self, candidate: &FaultCandidate) -> Result<(), &'static str> {
        let is_declared = self
            .system
            .target()
            .facts()
            .survives
            .contains(&candidate.name);
        match candidate.tolerance {
            FaultTolerance::OnRequest(reason) => Err(reason),
            FaultTolerance::Declared(_) | FaultTolerance::Expected(_) if is_declared => Ok(()),
            FaultTolerance::Declared(reason) => {
                // A suite that describes how to change the members thereby declares those changes.
                let fault = self.plan.nemesis.fault(candidate.name);
                let changes_members =
                    fault.and_then(|fault| fault.requires()) == Some(Requirement::Members);
                if changes_members && self.plan.shape().members.is_some() {
                    self.plan.check_member_changes()
                } else {
                    Err(reason)
                }
            }
            FaultTolerance::Expected(general_fault) => {
                self.check_expected_tolerance(candidate, general_fault)
            }
        }
    }

    /// Checks a fault that systems usually tolerate, and that is a special case of `general_fault`.
    fn check_expected_tolerance(
        &self,
        candidate: &FaultCandidate,
        general_fault: &'static str,
    ) -> Result<(), &'static str> {
        let target = self.system.target();
        let declared = target.facts().survives;
        // For the systems that Tribunal knows, an empty list means that they tolerate nothing, or
        // that it depends on their options. For a user's system, it means no objection.
        let has_declaration = !declared.is_empty()
            || target.reference().is_some()
            || self.plan.hosting() == Hosting::Installed;
        if has_declaration && !declared.contains(&general_fault) {
            return Err("the target does not declare that it tolerates it");
        }
        let is_maelstrom = target.facts().carries_lines.is_some();
        if is_maelstrom && !MAELSTROM_FAULTS.contains(&FaultType::of(candidate.name)) {
            return Err("nodes for Maelstrom need only tolerate pauses, and late or lost messages");
        }
        Ok(())
    }

    /// Whether the fault can matter in a system with one node. That node sends no requests to peers. Faults
    /// on its clients' requests matter only if a client may retry, or send several requests for one
    /// operation.
    fn can_affect_single_node(&self, candidate: &FaultCandidate) -> bool {
        let sends_each_request_once = self.system.target().reference().is_some()
            || self.plan.hosting() == Hosting::Embedded
            || self.plan.shape().client.http.is_some();
        match FaultType::of(candidate.name) {
            FaultType::HoldRequest | FaultType::LoseReply => !sends_each_request_once,
            _ => !candidate.is_crash_at_requests(),
        }
    }

    /// Fails if this machine cannot inject the fault. Only disk faults depend on the machine; it is probed
    /// once for each path of `tribunal`, and the result is cached.
    pub(super) fn check_machine(&self, entry: &FaultPlan) -> Result<(), String> {
        static PROBED: Mutex<BTreeMap<PathBuf, Result<(), String>>> = Mutex::new(BTreeMap::new());
        let fault = self.plan.nemesis.fault(&entry.fault);
        if fault.and_then(|fault| fault.needs(&entry.options)) != Some(FaultRequirement::Disk) {
            return Ok(());
        }
        if self.plan.deterministic.is_some() {
            // The deterministic machine has its own FUSE, so it needs no probe. But under disk faults it
            // cannot tell a node that lacks a file from one that has crashed, so only reference targets get
            // them.
            if self.system.target().reference().is_some() {
                return Ok(());
            }
            return Err(
                "the deterministic machine cannot detect missing files under disk faults".into(),
            );
        }
        let program = (self.settings.find_program)().map_err(|error| format!("{error:#}"))?;
        let mut probed = PROBED.lock().unwrap_or_else(PoisonError::into_inner);
        probed
            .entry(program)
            .or_insert_with_key(|program| probe_disk_layer(program))
            .clone()
    }
}

fn is_job(system: &dyn System, node: &NodeId) -> bool {
    system
        .service(node)
        .lifecycle
        .is_awaited(StartCondition::Completed)
}

/// Runs doctor's probe, which has its own time limit. It needs threads and a runtime, so it gets its
/// own process: this one may be inside a runtime, or about to enter a user namespace, which requires
/// a single thread.
fn probe_disk_layer(program: &Path) -> Result<(), String> {
    match Command::new(program)
        .args(["doctor", "--probe-disk-faults"])
        .output()
    {
        Ok(output) if output.status.success() => Ok(()),
        Ok(_) => Err("disk faults do not work on this machine (see `tribunal doctor`)".into()),
        Err(error) => Err(format!("disk faults could not be probed ({error})")),
    }
}
